//! `nats`: the installed NATS server with JetStream, unmodified, with our own client.
//!
//! Each node is one unmodified process with an address of its own; port 6222 is for the other
//! servers, port 8222 for the status. A set is a stream:
//!
//! | operation | requests |
//! |---|---|
//! | `add` | the stream is created unless this connection has used it; a message is published, and confirmed by the stream |
//! | `members` | the state of the stream, and each of its messages, from the stream's leader |
//! | `read`, `write`, `cas` | the last message of a key in a bucket, from the stream's leader or any replica; a new message; a new message if the last one is still the same |
//!
//! | module | what it does |
//! |---|---|
//! | `connection` | the protocol, requests, and what their failures mean |
//! | `stream` | JetStream's requests |
//! | `members` | which nodes hold the streams |
//! | `client` | operations, and the bucket of registers |

mod client;
mod connection;
mod members;
mod stream;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use nix::sys::signal::Signal;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::time::timeout;
use tribunal_results::OperationKind::{self, Add, Cas, Members, Read, Write};
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_results::{Assumptions, NodeId, Reason};

use self::client::NatsReadMode;
use self::members::NatsMembership;
use crate::custom::http::connection::HttpConnection;
use crate::node::{Launch, MemberChange, NodeSpec, Status};
use crate::target::dependency::{CRASH_FAULTS, DependencyServer, ServerSettings};
use crate::target::program::Program;
use crate::target::shape::Hosting;
use crate::target::{
    Client, ClientSpec, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts,
};

/// The target `nats`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "nats",
        about: "NATS JetStream, unmodified: sets, each one a replicated stream, and registers in a \
                key-value bucket",
        claims: "acknowledged messages are kept unless most nodes lose power at once, since \
            messages are \
                 not synced to disk",
        operations: &[Add, Members, Read, Write, Cas],
        survives: &["kill"],
        needs_own_address: true,
        binary: Some("binary"),
        hosting: Hosting::Installed,
        ..TargetFacts::DEFAULT
    },
    options_schema: OptionsSchema::of::<Options>,
    parse: |options| Ok(Arc::new(Nats::configure(options)?)),
};

/// The target `nats` with its options.
#[derive(Clone, Debug)]
pub struct Nats {
    options: Options,
    members: Arc<NatsMembership>,
}

/// How long a status query of the leader may wait to learn which nodes hold each stream. The
/// timeout is short, because a node must report within a second whether it is ready.
const PLACEMENT_TIMEOUT: Duration = Duration::from_millis(400);

const PROGRAM: Program = Program {
    names: &["nats-server", "/usr/sbin/nats-server"],
    version: &["--version"],
    install: "apt-get install nats-server",
};

pub(crate) static DEPENDENCY: DependencyServer = DependencyServer {
    name: "nats",
    url: "nats://$addr",
    stop_signal: Signal::SIGINT,
    needs_own_address: false,
    // Before 2.10, it cannot sync a message before it acknowledges it.
    unsafe_faults: CRASH_FAULTS,
    check_installed: || PROGRAM.find(None).map(drop),
    launch: launch_dependency,
    status: |address, _| Box::pin(query_dependency_status(address)),
};

fn launch_dependency(spec: &NodeSpec, settings: &ServerSettings) -> Launch {
    // Cached, so that asking for the version does not delay restarts.
    static CAN_SYNC: LazyLock<bool> = LazyLock::new(|| {
        let version = PROGRAM.version(&PROGRAM.path(None));
        version.is_ok_and(|line| !is_before_2_10(line.trim_start_matches("nats-server: v")))
    });
    let options = Options {
        sync_interval: (*CAN_SYNC).then(|| "always".into()),
        ..Options::default()
    };
    let mut launch = build_launch(&options, PROGRAM.path(None), spec);
    for (_, text) in &mut launch.files {
        let mut config: ServerSettings = serde_json::from_str(text).unwrap_or_default();
        for (name, value) in settings {
            let jetstream = config.get_mut("jetstream").and_then(Json::as_object_mut);
            match name.strip_prefix("jetstream.").zip(jetstream) {
                Some((name, section)) => section.insert(name.to_owned(), value.clone()),
                None => config.insert(name.clone(), value.clone()),
            };
        }
        *text = json!(config).to_string();
    }
    launch
}

/// A single server greets clients only after it has restored its streams.
async fn query_dependency_status(address: SocketAddr) -> io::Result<Status> {
    connection::NatsConnection::open(address).await?;
    Ok(Status::new(true, "alone", ""))
}

impl Nats {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        Options::read(options).map(|options| Self {
            options,
            members: Arc::default(),
        })
    }
}

impl System for Nats {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    /// Reads may go backwards: a newly elected stream leader may not have caught up yet.
    fn assume(&self, assume: &mut Assumptions) {
        assume.monotone = false;
    }

    fn installed(&self) -> Result<Option<String>, String> {
        let path = PROGRAM.find(self.options.binary.as_deref())?;
        let version = PROGRAM.version(&path)?;
        let number = version.strip_prefix("nats-server:").unwrap_or(&version);
        let number = number.trim().trim_start_matches('v');
        if self.options.sync_interval.is_some() && is_before_2_10(number) {
            return Err(format!(
                "NATS {number} has no `sync_interval`; use version 2.10 or later, such as with \
                 `--binary nats=./nats-server`"
            ));
        }
        Ok(Some(format!("NATS {number}")))
    }

    fn understands(&self, nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.options.check(nodes)?;
        Ok(TARGET.facts.operations.to_vec())
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        let program = PROGRAM.path(self.options.binary.as_deref());
        build_launch(&self.options, program, spec)
    }

    fn status<'a>(&'a self, _: &'a NodeId, address: SocketAddr) -> Pending<'a, io::Result<Status>> {
        Box::pin(async move {
            let monitor = SocketAddr::new(address.ip(), MONITOR_PORT);
            let mut http = HttpConnection::open(monitor).await?;
            let (health_code, health) = get_json(&mut http, "/healthz").await?;
            let (_, jetstream) = get_json(&mut http, "/jsz?accounts=true&streams=true").await?;
            let mut nats = connection::NatsConnection::open(address).await?;
            let mut status = parse_status(nats.server_name(), health_code, &health, &jetstream);
            // A server can report itself healthy while one of its streams has no leader, so check the
            // streams, too.
            let leaderless = stream::find_leaderless_stream(&mut nats, &stream_names(&jetstream))
                .await
                .map_err(|reason| io::Error::other(reason.to_string()))?;
            if let Some(name) = leaderless {
                status.ready = false;
                status.detail = format!("the stream {name} has no leader; {}", status.detail);
            }
            if status.role == LEADER {
                let query = self.members.query_members(&mut nats);
                status.members = timeout(PLACEMENT_TIMEOUT, query).await.ok().flatten();
            }
            Ok(status)
        })
    }

    fn told_version<'a>(
        &'a self,
        _: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, Option<String>> {
        Box::pin(async move {
            let monitor = SocketAddr::new(address.ip(), MONITOR_PORT);
            let mut connection = HttpConnection::open(monitor).await.ok()?;
            let (_, response) = get_json(&mut connection, "/varz").await.ok()?;
            Some(response.get("version")?.as_str()?.to_owned())
        })
    }

    /// Reads the cluster size from the monitoring port, and advances the change for each stream.
    fn change_members<'a>(
        &'a self,
        _: &'a NodeId,
        address: SocketAddr,
        change: &'a MemberChange,
    ) -> Option<Pending<'a, Result<(), Reason>>> {
        Some(Box::pin(async move {
            let no_connection = |e: io::Error| Reason::new("no-connection", e.to_string());
            let monitor = SocketAddr::new(address.ip(), MONITOR_PORT);
            let mut http = HttpConnection::open(monitor).await.map_err(no_connection)?;
            let (_, jetstream) = get_json(&mut http, "/jsz").await.map_err(no_connection)?;
            let cluster_size = jetstream["meta_cluster"]["cluster_size"].as_u64();
            let node_count = usize::try_from(cluster_size.unwrap_or(1)).unwrap_or(usize::MAX);
            let mut nats = connection::NatsConnection::open(address)
                .await
                .map_err(no_connection)?;
            self.members
                .advance_change(&mut nats, node_count, change)
                .await
        }))
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(client::open_client(
            self.options.replicas,
            self.options.reads,
            spec,
        ))
    }
}

fn is_before_2_10(version: &str) -> bool {
    let mut parts = version.split('.').map(str::parse::<u32>);
    match (parts.next(), parts.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) < (2, 10),
        _ => false,
    }
}

/// The role of the server that leads the cluster.
const LEADER: &str = "leader";

/// Sends a GET, and returns the status and the JSON body of the answer.
async fn get_json(connection: &mut HttpConnection, path: &str) -> io::Result<(u16, Json)> {
    let reply = connection.send_get(path).await?;
    Ok((reply.status, serde_json::from_slice(&reply.body)?))
}

fn stream_names(jetstream: &Json) -> Vec<&str> {
    let accounts = jetstream.get("account_details").and_then(Json::as_array);
    let streams = (accounts.into_iter().flatten())
        .filter_map(|account| account.get("stream_detail")?.as_array());
    let names = streams.flatten().map(|stream| stream.get("name"));
    names.filter_map(|name| name?.as_str()).collect()
}

/// Parses the status of the node `name`. It is ready if it reports itself healthy. In a cluster,
/// there must also be a leader, and the leader is ready only if all other nodes are up to date.
fn parse_status(name: &str, code: u16, health: &Json, jetstream: &Json) -> Status {
    let meta = jetstream.get("meta_cluster");
    let leader = meta.and_then(|meta| meta.get("leader")?.as_str());
    let leader = leader.filter(|name| !name.is_empty());
    let size = meta.and_then(|meta| meta.get("cluster_size")?.as_u64());
    let others = meta.and_then(|meta| meta.get("replicas")?.as_array());
    let is_current = |other: &&Json| other.get("current") == Some(&Json::Bool(true));
    let (current, behind): (Vec<&Json>, Vec<&Json>) =
        others.into_iter().flatten().partition(is_current);
    let role = match (meta, leader) {
        (None, _) => "alone",
        (Some(_), Some(leader)) if leader == name => LEADER,
        (Some(_), _) => "follower",
    };
    // Check the other nodes only on the leader. Followers in newer NATS versions also list the
    // other nodes, but only the leader's list is accurate.
    let sees_all = match (role, others, size) {
        (LEADER, Some(_), Some(size)) => current.len() as u64 + 1 == size,
        _ => true,
    };
    let behind = behind
        .into_iter()
        .filter_map(|other| other.get("name")?.as_str());
    let waiting = match behind.collect::<Vec<_>>().join(", ") {
        names if sees_all || names.is_empty() => String::new(),
        names => format!("the leader {name} waits for {names} to catch up; "),
    };
    Status {
        ready: code == 200 && (meta.is_none() || leader.is_some()) && sees_all,
        role: role.into(),
        leader: leader.map(NodeId::from),
        detail: match meta {
            Some(meta) => format!("{waiting}{health}; {meta}"),
            None => health.to_string(),
        },
        members: None,
    }
}

const CLUSTER_PORT: u16 = 6222;
/// The port for the status, by HTTP.
const MONITOR_PORT: u16 = 8222;

fn build_launch(options: &Options, program: PathBuf, spec: &NodeSpec) -> Launch {
    let path = spec.data.join("nats.conf");
    Launch {
        program: Some(program),
        args: vec!["-c".into(), path.display().to_string()],
        files: vec![(path, render_config(options, spec))],
        ..Launch::default()
    }
}

/// The configuration file. NATS also accepts JSON.
fn render_config(options: &Options, spec: &NodeSpec) -> String {
    let ip = spec.listen.ip();
    let mut config = json!({
        "listen": spec.listen.to_string(),
        "server_name": spec.id.to_string(),
        "http": format!("{ip}:{MONITOR_PORT}"),
        "jetstream": { "store_dir": spec.data.display().to_string() },
    });
    if let Some(interval) = &options.sync_interval {
        config["jetstream"]["sync_interval"] = json!(interval);
    }
    if !spec.peers.is_empty() {
        let others = spec.peers.iter().map(|(_, address)| address.ip());
        let routes = others.map(|ip| format!("nats://{ip}:{CLUSTER_PORT}"));
        config["cluster"] = json!({
            "name": "tribunal",
            "listen": format!("{ip}:{CLUSTER_PORT}"),
            "routes": routes.collect::<Vec<_>>(),
        });
    }
    config.to_string()
}

/// The maximum number of replicas of a JetStream stream.
const REPLICAS_MAX: usize = 5;

/// The options of the target.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The path of the server; searched in `PATH` if absent.
    pub binary: Option<String>,
    /// How many nodes hold each stream.
    pub replicas: usize,
    /// How long after a write the server syncs it to disk: a duration such as `10s`, or `always`.
    /// Requires NATS 2.10 or later. If absent, the server's default applies.
    pub sync_interval: Option<String>,
    /// Which node answers reads of registers.
    pub reads: NatsReadMode,
}

impl Options {
    /// Parses and checks the options.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn read(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(options)?;
        if !(1..=REPLICAS_MAX).contains(&options.replicas) {
            let text = format!("must be from 1 to {REPLICAS_MAX}");
            return Err(OptionError::new("replicas", text));
        }
        Ok(options)
    }

    /// Checks the options for a cluster of these nodes.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn check(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        let count = nodes.len();
        if count == 2 {
            let text = "NATS needs 1 node, or at least 3: a cluster of two loses its majority \
                if either node fails";
            return Err(OptionError::new("", text));
        }
        if self.replicas > count {
            let text = format!(
                "more replicas than the {count} nodes: set `replicas: {count}`, or add nodes"
            );
            return Err(OptionError::new("replicas", text));
        }
        Ok(())
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            binary: None,
            replicas: 3,
            sync_interval: None,
            reads: NatsReadMode::Leader,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    #[test]
    fn versions_are_compared_by_number() {
        for (version, is_before) in [("2.9.10", true), ("2.10.0", false), ("2.15.1", false)] {
            assert_eq!(is_before_2_10(version), is_before, "{version}");
        }
        assert!(!is_before_2_10("dev"));
    }

    #[test]
    fn streams_are_found_in_all_accounts() {
        let streams_of = |names: &[&str]| {
            let named = names.iter().map(|name| json!({ "name": name }));
            json!({ "stream_detail": named.collect::<Vec<_>>() })
        };
        let response =
            json!({ "account_details": [streams_of(&["a", "b"]), {}, streams_of(&["c"])] });
        assert_eq!(stream_names(&response), ["a", "b", "c"]);
        assert!(stream_names(&json!({})).is_empty());
    }

    #[test]
    fn a_node_is_ready_if_it_is_healthy_and_the_leader_sees_all() {
        let health = json!({ "status": "ok" });
        let ready = |code, meta: Json| {
            parse_status("n1", code, &health, &json!({ "meta_cluster": meta })).ready
        };
        let replica = |current: bool| json!({ "name": "n2", "current": current });
        let leader = |replicas: Vec<Json>| json!({ "leader": "n1", "cluster_size": 3, "replicas": replicas });
        let follower = || json!({ "leader": "n2", "cluster_size": 3 });
        assert!(ready(200, follower()));
        assert!(ready(200, leader(vec![replica(true), replica(true)])));
        assert!(!ready(503, follower()), "it is not healthy");
        assert!(
            !ready(200, json!({ "cluster_size": 3 })),
            "there is no leader"
        );
        assert!(!ready(200, json!({ "leader": "", "cluster_size": 3 })));
        assert!(!ready(200, leader(vec![replica(true)])), "one is missing");
        assert!(!ready(200, leader(vec![replica(true), replica(false)])));
        let alone = parse_status("n1", 200, &health, &json!({}));
        assert!(alone.ready && alone.leader.is_none());
    }

    /// The answers of NATS 2.15.1, at a follower of a healthy cluster.
    #[test]
    fn a_followers_view_of_the_others_is_ignored() {
        let replica = |name: &str, current: bool| json!({ "name": name, "current": current });
        let meta = json!({ "leader": "n3", "cluster_size": 3,
            "replicas": [replica("n2", false), replica("n3", true)] });
        let status_at =
            |name| parse_status(name, 200, &json!({}), &json!({ "meta_cluster": meta }));
        let follower = status_at("n1");
        assert!(follower.ready);
        assert_eq!(follower.role, "follower");
        let leader = status_at("n3");
        assert!(!leader.ready, "the leader does not see n2");
        assert!(
            leader
                .detail
                .starts_with("the leader n3 waits for n2 to catch up; ")
        );
        assert_eq!(leader.role, "leader");
    }

    #[test]
    fn a_node_knows_the_way_to_all_others_and_keeps_its_data_to_itself() {
        let spec = NodeSpec::example(2, 3);
        let config: Json =
            serde_json::from_str(&render_config(&Options::default(), &spec)).unwrap();
        assert_eq!(config["server_name"], "n2");
        assert_eq!(config["jetstream"]["store_dir"], "/run/n2");
        let routes = json!(["nats://10.0.0.1:6222", "nats://10.0.0.3:6222"]);
        assert_eq!(config["cluster"]["routes"], routes);
        assert_eq!(config["cluster"]["listen"], "10.0.0.2:6222");
        let alone = NodeSpec {
            peers: Vec::new(),
            ..spec
        };
        let config: Json =
            serde_json::from_str(&render_config(&Options::default(), &alone)).unwrap();
        assert!(config.get("cluster").is_none());
    }
}
