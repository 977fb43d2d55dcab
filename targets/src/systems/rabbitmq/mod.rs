//! `rabbitmq`: the installed RabbitMQ, unmodified, with our own client.
//!
//! Each node is one unmodified server with its own address, plus the Erlang port mapper (`epmd`)
//! through which servers find each other. The status is queried on port 15672. A set is stored as a
//! queue:
//!
//! | operation | requests |
//! |---|---|
//! | `add` | the queue is declared unless this connection has used it; a message is published, and confirmed by the server |
//! | `members` | all messages in the queue are delivered, and then requeued |
//!
//! | module | what it does |
//! |---|---|
//! | `connection` | the protocol AMQP, requests, and what their failures mean |
//! | `client` | how sets are written to queues, and read |

mod client;
mod connection;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::Full;
use nix::sys::signal::Signal;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_results::text::unquoted;
use tribunal_results::{NodeId, OperationKind, Reason};

use self::connection::USER;
use crate::custom::http::connection::HttpConnection;
use crate::node::{Launch, NodeSpec, Status};
use crate::systems::serialized_name;
use crate::target::dependency::{CRASH_FAULTS, DependencyServer, ServerSettings};
use crate::target::program::Program;
use crate::target::shape::Hosting;
use crate::target::{
    Client, ClientSpec, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts,
};

/// The target `rabbitmq`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "rabbitmq",
        about: "RabbitMQ, unmodified: sets, each one a quorum queue or a mirrored queue",
        claims: "confirmed messages are kept in quorum queues; mirrored queues may lose them in a \
                 partition",
        operations: &[OperationKind::Add, OperationKind::Members],
        survives: &["partition"],
        needs_own_address: true,
        binary: Some("binary"),
        hosting: Hosting::Installed,
        ..TargetFacts::DEFAULT
    },
    options_schema: OptionsSchema::of::<Options>,
    parse: |options| Ok(Arc::new(RabbitMq::configure(options)?)),
};

/// The target `rabbitmq` with its options.
#[derive(Debug)]
pub struct RabbitMq {
    options: Options,
    /// The number of nodes, known once the first one was started.
    nodes: AtomicUsize,
}

/// The internal script that execs the server. The wrapper of the same name in `PATH` is avoided,
/// because it would switch to the `rabbitmq` user and use the directories of the system-wide
/// service.
const SERVER: Program = Program {
    names: &["/usr/lib/rabbitmq/bin/rabbitmq-server"],
    version: &[],
    install: "apt-get install rabbitmq-server",
};
/// The program by which servers find each other. It is part of Erlang, which RabbitMQ needs.
const PORT_MAPPER: Program = Program {
    names: &["epmd"],
    version: &[],
    install: "apt-get install erlang-base",
};

/// Extracts the server's version from the name of its installation directory, since the server
/// itself reports its version only while it is running.
fn version_from_path(script: &Path) -> Option<String> {
    let path = script.canonicalize().ok()?;
    let folders = path.iter().filter_map(|folder| folder.to_str());
    let mut versions = folders.filter_map(|folder| folder.strip_prefix("rabbitmq_server-"));
    versions.next().map(str::to_owned)
}

/// The error if the server has no mirrored queues.
const NO_MIRRORS: &str = "RabbitMQ has no mirrored queues since version 4; use `queues: quorum`, or \
                          select a server of version 3 with `--binary rabbitmq=PATH`";

fn lacks_mirrored_queues(version: Option<&str>) -> bool {
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    major.is_some_and(|major| major >= 4)
}

pub(crate) static DEPENDENCY: DependencyServer = DependencyServer {
    name: "rabbitmq",
    url: "amqp://guest:guest@$addr/%2F",
    stop_signal: Signal::SIGTERM,
    // The port mapper always listens on 127.0.0.1, too, where concurrent runs would collide.
    needs_own_address: true,
    // Its own target does not claim this either.
    unsafe_faults: CRASH_FAULTS,
    check_installed: || SERVER.find(None).and(PORT_MAPPER.find(None)).map(drop),
    launch: launch_dependency,
    status: |address, _| Box::pin(query_dependency_status(address)),
};

fn launch_dependency(spec: &NodeSpec, settings: &ServerSettings) -> Launch {
    let mut launch = build_launch(&Options::default(), SERVER.path(None), spec);
    for (path, text) in &mut launch.files {
        if path.ends_with("rabbitmq.conf") {
            text.extend(
                settings
                    .iter()
                    .map(|(name, value)| format!("{name} = {}\n", unquoted(value))),
            );
        }
    }
    launch
}

/// The AMQP listener is the last part of a node to start.
async fn query_dependency_status(address: SocketAddr) -> io::Result<Status> {
    let opened = connection::AmqpConnection::open(address).await;
    opened.map_err(|reason| io::Error::other(reason.to_string()))?;
    Ok(Status::new(true, "node", ""))
}

impl RabbitMq {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        let options = Options::read(options)?;
        Ok(Self {
            options,
            nodes: AtomicUsize::new(0),
        })
    }
}

impl System for RabbitMq {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn installed(&self) -> Result<Option<String>, String> {
        let script = SERVER.find(self.options.binary.as_deref())?;
        PORT_MAPPER.find(None)?;
        let version = version_from_path(&script);
        if self.options.queues == QueueKind::Mirrored && lacks_mirrored_queues(version.as_deref()) {
            return Err(NO_MIRRORS.into());
        }
        let version = version.unwrap_or_else(|| "of unknown version".into());
        Ok(Some(format!("RabbitMQ {version}")))
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        self.nodes.store(spec.nodes.len(), Relaxed);
        let script = SERVER.path(self.options.binary.as_deref());
        build_launch(&self.options, script, spec)
    }

    fn status<'a>(&'a self, _: &'a NodeId, address: SocketAddr) -> Pending<'a, io::Result<Status>> {
        Box::pin(query_status(address, self.nodes.load(Relaxed)))
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(client::open_client(self.options.queues, spec))
    }
}

/// The state of a virtual host, which contains all queues.
#[derive(Debug, Deserialize)]
struct VirtualHost {
    /// The virtual host's state on each node that is in the same cluster as the queried node.
    cluster_state: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
struct QueueStatus {
    name: String,
    /// For a mirrored queue: its mirrors, and those that are synchronised.
    slave_nodes: Option<Vec<String>>,
    synchronised_slave_nodes: Option<Vec<String>>,
    /// For a quorum queue: the nodes that hold it, and those of them that are online.
    members: Option<Vec<String>>,
    online: Option<Vec<String>>,
}

/// The status of the node that serves clients at `address`, in a cluster of `nodes` nodes.
///
/// The management API's information about nodes and partitions is not used. While `autoheal` is
/// waiting, that request can take a minute, even though the node still serves clients.
async fn query_status(address: SocketAddr, nodes: usize) -> io::Result<Status> {
    let management = SocketAddr::new(address.ip(), MANAGEMENT_PORT);
    let mut connection = HttpConnection::open(management).await?;
    let hosts: Vec<VirtualHost> = get_json(&mut connection, "vhosts?columns=cluster_state").await?;
    let columns = "name,slave_nodes,synchronised_slave_nodes,members,online";
    let queues: Vec<QueueStatus> =
        get_json(&mut connection, &format!("queues?columns={columns}")).await?;
    let missing = describe_unready_cluster(&hosts, &queues, nodes);
    if missing.is_none() {
        // The AMQP listener is the last part of a node to start.
        let opened = connection::AmqpConnection::open(address).await;
        opened.map_err(|reason| io::Error::other(reason.to_string()))?;
    }
    let ready = missing.is_none();
    Ok(Status::new(ready, "node", missing.unwrap_or_default()))
}

async fn get_json<T: DeserializeOwned>(
    connection: &mut HttpConnection,
    path: &str,
) -> io::Result<T> {
    let (user, password) = USER;
    let secret = STANDARD.encode(format!("{user}:{password}"));
    let request = connection
        .request_builder()
        .uri(format!("/api/{path}"))
        .header("Authorization", format!("Basic {secret}"))
        .body(Full::default());
    let reply = connection
        .send_request(request.map_err(io::Error::other)?)
        .await?;
    match reply.status {
        200 => Ok(serde_json::from_slice(&reply.body)?),
        status => Err(io::Error::other(format!(
            "the management API returned status {status}"
        ))),
    }
}

/// Returns why the cluster is not ready; `None` if it is. The virtual host must run on all nodes,
/// and every queue must be fully replicated.
fn describe_unready_cluster(
    hosts: &[VirtualHost],
    queues: &[QueueStatus],
    node_count: usize,
) -> Option<String> {
    let running = |host: &VirtualHost| {
        let states = host.cluster_state.values();
        states.filter(|state| *state == "running").count()
    };
    let running_nodes = hosts.iter().map(running).min().unwrap_or_default();
    if running_nodes != node_count {
        return Some(format!(
            "{running_nodes} of {node_count} nodes are running in this node's cluster"
        ));
    }
    let behind = queues
        .iter()
        .find(|queue| !queue.is_fully_replicated(node_count))?;
    Some(format!("the queue {} is not fully replicated", behind.name))
}

impl QueueStatus {
    fn is_fully_replicated(&self, node_count: usize) -> bool {
        let count = |names: &Option<Vec<String>>| names.as_ref().map_or(0, Vec::len);
        match &self.members {
            Some(members) => !members.is_empty() && count(&self.online) == members.len(),
            None => {
                count(&self.slave_nodes) + 1 == node_count
                    && count(&self.synchronised_slave_nodes) + 1 == node_count
            }
        }
    }
}

/// The port for the status, by HTTP.
const MANAGEMENT_PORT: u16 = 15_672;

/// The shell script that starts the port mapper `epmd` and then the server. Starting `epmd` here
/// keeps it in the node's process group, which gets the stop signal.
const SCRIPT: &str = r#"epmd -address "$2" &
until epmd -names > /dev/null 2>&1; do :; done
exec "$1""#;

/// Erlang VM arguments that limit a server's resource use: few threads, which sleep instead of
/// busy-waiting. They also stop the server from starting its own port mapper.
const ARGUMENTS: &str = "+S 1:1 +SDcpu 1:1 +SDio 2 +A 2 +sbwt none +sbwtdcpu none +sbwtdio none \
                         -start_epmd false -setcookie tribunal";

fn build_launch(options: &Options, program: PathBuf, spec: &NodeSpec) -> Launch {
    let ip = spec.listen.ip();
    let file = |name: &str| spec.data.join(name);
    let path = |name: &str| file(name).display().to_string();
    let env = [
        ("HOME", spec.data.display().to_string()),
        ("ERL_EPMD_ADDRESS", ip.to_string()),
        ("RABBITMQ_CONF_ENV_FILE", "/dev/null".into()),
        ("RABBITMQ_CONFIG_FILE", path("rabbitmq.conf")),
        ("RABBITMQ_ENABLED_PLUGINS_FILE", path("enabled_plugins")),
        ("RABBITMQ_LOG_BASE", path("log")),
        ("RABBITMQ_MNESIA_BASE", path("mnesia")),
        ("RABBITMQ_NODENAME", erlang_node_name(spec.id.as_ref(), ip)),
        ("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", erlang_arguments(ip)),
        ("RABBITMQ_USE_LONGNAME", "true".into()),
        // This makes the script exec the server instead of waiting for it.
        ("RUNNING_UNDER_SYSTEMD", "true".into()),
    ];
    let script = ["-c", SCRIPT, "sh"].map(String::from);
    let parameters = [program.display().to_string(), ip.to_string()];
    Launch {
        program: Some("/bin/sh".into()),
        args: script.into_iter().chain(parameters).collect(),
        env: env.map(|(name, value)| (name.into(), value)).into(),
        files: vec![
            (file("rabbitmq.conf"), render_config(options, spec)),
            (file("definitions.json"), render_definitions(options.queues)),
            (file("enabled_plugins"), "[rabbitmq_management].\n".into()),
        ],
        ..Launch::default()
    }
}

/// The Erlang name of a node.
fn erlang_node_name(id: &str, ip: IpAddr) -> String {
    format!("{id}@{ip}")
}

fn erlang_arguments(ip: IpAddr) -> String {
    match ip {
        // Bind the connections between servers to this address only.
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            format!("{ARGUMENTS} -kernel inet_dist_use_interface {{{a},{b},{c},{d}}}")
        }
        IpAddr::V6(_) => ARGUMENTS.into(),
    }
}

fn render_config(options: &Options, spec: &NodeSpec) -> String {
    let ip = spec.listen.ip();
    let peers = spec.peers.iter().map(|(id, at)| (id, at.ip()));
    let mut all: Vec<_> = peers.chain([(&spec.id, ip)]).collect();
    all.sort();
    let nodes = all.iter().zip(1..).map(|((id, ip), number)| {
        let name = erlang_node_name(id.as_ref(), *ip);
        format!("cluster_formation.classic_config.nodes.{number} = {name}\n")
    });
    let settings = [
        ("listeners.tcp.1", spec.listen.to_string()),
        ("management.tcp.ip", ip.to_string()),
        ("management.tcp.port", MANAGEMENT_PORT.to_string()),
        ("loopback_users", "none".into()),
        (
            "load_definitions",
            spec.data.join("definitions.json").display().to_string(),
        ),
        (
            "cluster_formation.peer_discovery_backend",
            "classic_config".into(),
        ),
        // A node that finds no cluster tries peer discovery twice, half a second apart, and then
        // creates a new cluster.
        ("cluster_formation.discovery_retry_limit", "2".into()),
        (
            "cluster_partition_handling",
            serialized_name(&options.partitions),
        ),
        // Declare a silent node down after four to six seconds instead of a minute.
        ("net_ticktime", "5".into()),
        ("log.console", "true".into()),
        ("log.file", "false".into()),
    ];
    let settings = settings.map(|(name, value)| format!("{name} = {value}\n"));
    settings.into_iter().chain(nodes).collect()
}

/// Renders the RabbitMQ definitions file that the first node imports. It defines the user account
/// and the queue policies.
fn render_definitions(queues: QueueKind) -> String {
    let policies = match queues {
        QueueKind::Quorum => json!([]),
        QueueKind::Mirrored => json!([{
            "vhost": "/", "name": "mirrored", "pattern": "", "apply-to": "queues", "priority": 0,
            "definition": { "ha-mode": "all", "ha-sync-mode": "automatic" },
        }]),
    };
    let (user, password) = USER;
    let all = ".*";
    let definitions = json!({
        "vhosts": [{ "name": "/" }],
        "users": [{ "name": user, "password": password, "tags": ["administrator"] }],
        "permissions": [{
            "user": user, "vhost": "/", "configure": all, "write": all, "read": all,
        }],
        "policies": policies,
    });
    definitions.to_string()
}

/// The type of the queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum QueueKind {
    /// Replicated by majority consensus.
    #[default]
    Quorum,
    /// One node leads, and mirrors on all others follow it.
    Mirrored,
}

impl QueueKind {
    /// RabbitMQ's name for the type. Mirroring is a policy, not a type.
    const fn type_name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Mirrored => "classic",
        }
    }
}

/// What nodes do after they have detected a network partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PartitionHandling {
    /// Nothing, which is RabbitMQ's default.
    #[default]
    Ignore,
    /// One side of the partition is chosen as the winner. The nodes on the other sides restart, and
    /// adopt the winner's data.
    Autoheal,
    /// Nodes without a majority stop until they have one.
    PauseMinority,
}

/// The options of the target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The path of the script that starts the server. If absent, the usual installation paths are
    /// searched.
    pub binary: Option<String>,
    /// The type of the queues.
    pub queues: QueueKind,
    /// What nodes do after they have detected a network partition.
    pub partitions: PartitionHandling,
}

impl Options {
    /// Parses the options.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn read(options: &Json) -> Result<Self, OptionError> {
        decode(options)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    #[test]
    fn the_version_is_that_of_the_folder() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("rabbitmq_server-3.10.8/sbin");
        std::fs::create_dir_all(&folder).unwrap();
        let script = folder.join("rabbitmq-server");
        std::fs::write(&script, "").unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&script, &link).unwrap();
        assert_eq!(version_from_path(&link).as_deref(), Some("3.10.8"));
        assert_eq!(version_from_path(dir.path()), None);
        let lacks = [None, Some("3.13.7"), Some("4.2.0")].map(lacks_mirrored_queues);
        assert_eq!(lacks, [false, false, true]);
    }

    fn describe_with(states: &[&str], queues: Json) -> Option<String> {
        let states = (0..).zip(states).map(|(n, state)| (format!("n{n}"), state));
        let states: BTreeMap<_, _> = states.collect();
        let hosts = serde_json::from_value(json!([{ "cluster_state": states }])).unwrap();
        let hosts: Vec<VirtualHost> = hosts;
        let queues: Vec<QueueStatus> = serde_json::from_value(queues).unwrap();
        describe_unready_cluster(&hosts, &queues, 2)
    }

    #[test]
    fn a_node_is_ready_if_it_is_in_one_cluster_with_all_others() {
        let ready = |states: &[&str]| describe_with(states, json!([])).is_none();
        assert!(ready(&["running", "running"]));
        assert!(!ready(&["running"]), "one is not there");
        assert!(!ready(&["running", "stopped"]));
        assert!(
            describe_unready_cluster(&[], &[], 2).is_some(),
            "nothing is known"
        );
    }

    #[test]
    fn a_node_is_ready_if_every_queue_is_where_it_should_be() {
        let ready = |queue: Json| describe_with(&["running"; 2], json!([queue])).is_none();
        let mirrored = |mirrors: Json, synchronised: Json| json!({ "name": "q", "slave_nodes": mirrors, "synchronised_slave_nodes": synchronised });
        assert!(ready(mirrored(json!(["n2"]), json!(["n2"]))));
        assert!(!ready(mirrored(json!(["n2"]), json!([]))));
        assert!(!ready(mirrored(json!([]), json!([]))));
        let quorum =
            |online: Json| json!({ "name": "q", "members": ["n1", "n2"], "online": online });
        assert!(ready(quorum(json!(["n1", "n2"]))));
        assert!(!ready(quorum(json!(["n1"]))));
        assert!(!ready(json!({ "name": "q" })), "nothing is known of it");
    }

    #[test]
    fn all_nodes_get_the_same_names() {
        let names_at = |own: u8| {
            let spec = NodeSpec::example(own, 3);
            let launch = build_launch(&Options::default(), "/bin/rabbitmq-server".into(), &spec);
            let name = ("RABBITMQ_NODENAME".into(), format!("n{own}@10.0.0.{own}"));
            assert!(launch.env.contains(&name), "{:?}", launch.env);
            let (_, configuration) = &launch.files[0];
            let nodes = configuration
                .lines()
                .filter(|line| line.contains(".nodes."));
            nodes.map(String::from).collect::<Vec<_>>()
        };
        assert_eq!(names_at(1).len(), 3);
        assert!(names_at(1)[1].ends_with(".nodes.2 = n2@10.0.0.2"));
        assert_eq!(names_at(1), names_at(2));
        assert_eq!(names_at(1), names_at(3));
    }

    #[test]
    fn only_mirrored_queues_need_a_policy() {
        let policies = |queues| {
            let definitions: Json = serde_json::from_str(&render_definitions(queues)).unwrap();
            definitions["policies"].as_array().unwrap().len()
        };
        assert_eq!(policies(QueueKind::Quorum), 0);
        assert_eq!(policies(QueueKind::Mirrored), 1);
    }

    #[test]
    fn options_are_called_as_rabbitmq_calls_them() {
        assert_eq!(Options::read(&Json::Null), Ok(Options::default()));
        for handling in ["ignore", "autoheal", "pause_minority"] {
            let options = Options::read(&json!({ "partitions": handling })).unwrap();
            assert_eq!(serialized_name(&options.partitions), handling);
        }
    }
}
