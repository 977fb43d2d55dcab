//! `rabbitmq`: the installed RabbitMQ, unmodified, with a client of ours.
//!
//! Each node is one unmodified server with an address of its own, and the port mapper by which
//! servers find each other. Port 15672 is for the status. A set is a queue:
//!
//! | operation | requests |
//! |---|---|
//! | `add` | the queue is declared unless this connection has used it; a message is published, and confirmed by the server |
//! | `members` | all messages in the queue are delivered, and returned |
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
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::Full;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::options::{OptionError, decode};
use tribunal_results::{NodeId, OperationKind, Reason};

use self::connection::USER;
use crate::custom::http::client::HttpConnection;
use crate::node::{Launch, NodeSpec, Status};
use crate::systems::name_of;
use crate::target::program::Program;
use crate::target::{Client, ClientSpec, Configured, Facts, Typed};

earlier_names!(systems::rabbitmq);

/// The target.
pub static TARGET: Typed<RabbitMq> = Typed::unconfigured();

/// The target `rabbitmq` with its options.
#[derive(Debug)]
pub struct RabbitMq {
    options: Options,
    /// The number of nodes, known once the first one was started.
    nodes: AtomicUsize,
}

/// The script that becomes the server. The script with the same name in `PATH` would change to a
/// user of its own, and to the directories of the machine's service.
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

/// The server's version, from its directory, since it prints it only when it runs.
fn version(script: &Path) -> Option<String> {
    let path = script.canonicalize().ok()?;
    let folders = path.iter().filter_map(|folder| folder.to_str());
    let mut versions = folders.filter_map(|folder| folder.strip_prefix("rabbitmq_server-"));
    versions.next().map(str::to_owned)
}

/// The error if the server has no mirrored queues.
const NO_MIRRORS: &str = "RabbitMQ has no mirrored queues since version 4; use `queues: quorum`, or \
                          name a server of version 3 with `--binary rabbitmq=PATH`";

fn lacks_mirrors(version: Option<&str>) -> bool {
    let major = version.and_then(|version| version.split('.').next()?.parse::<u32>().ok());
    major.is_some_and(|major| major >= 4)
}

impl Configured for RabbitMq {
    const FACTS: Facts = Facts {
        name: "rabbitmq",
        about: "RabbitMQ, unmodified: sets, each one a quorum queue or a mirrored queue",
        claims: "confirmed messages are kept in quorum queues; mirrored queues may lose them in a \
                 partition",
        operations: &[OperationKind::Add, OperationKind::Members],
        survives: &["partition"],
        needs_own_address: true,
        binary: Some("binary"),
        ..Facts::DEFAULT
    };

    fn configure(options: &Json) -> Result<Self, OptionError> {
        let options = Options::read(options)?;
        Ok(Self {
            options,
            nodes: AtomicUsize::new(0),
        })
    }

    fn installed(&self) -> Result<Option<String>, String> {
        let script = SERVER.find(self.options.binary.as_deref())?;
        PORT_MAPPER.find(None)?;
        let version = version(&script);
        if self.options.queues == QueueKind::Mirrored && lacks_mirrors(version.as_deref()) {
            return Err(NO_MIRRORS.into());
        }
        let version = version.unwrap_or_else(|| "of unknown version".into());
        Ok(Some(format!("RabbitMQ {version}")))
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        self.nodes.store(spec.nodes.len(), Relaxed);
        let script = SERVER.path(self.options.binary.as_deref());
        launch(&self.options, script, spec)
    }

    async fn status(&self, _: Option<&NodeId>, address: SocketAddr) -> io::Result<Status> {
        ask(address, self.nodes.load(Relaxed)).await
    }

    async fn open(&self, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
        client::open(self.options.queues, spec).await
    }
}

/// The state of a virtual host, which contains all queues.
#[derive(Debug, Deserialize)]
struct VirtualHost {
    /// Its state at each node that is in one cluster with the node that was asked.
    cluster_state: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize)]
struct QueueStatus {
    name: String,
    /// For a mirrored queue: its mirrors, and those that have everything.
    slave_nodes: Option<Vec<String>>,
    synchronised_slave_nodes: Option<Vec<String>>,
    /// For a quorum queue: the nodes that hold it, and those of them that are online.
    members: Option<Vec<String>>,
    online: Option<Vec<String>>,
}

/// The status of the node that serves clients at `address`, in a cluster of `nodes` nodes.
///
/// The API's information about nodes and partitions is not used: that answer can take a minute
/// while `autoheal` waits, although clients are served.
async fn ask(address: SocketAddr, nodes: usize) -> io::Result<Status> {
    let management = SocketAddr::new(address.ip(), MANAGEMENT_PORT);
    let mut connection = HttpConnection::open(management).await?;
    let hosts: Vec<VirtualHost> = get(&mut connection, "vhosts?columns=cluster_state").await?;
    let what = "name,slave_nodes,synchronised_slave_nodes,members,online";
    let queues: Vec<QueueStatus> = get(&mut connection, &format!("queues?columns={what}")).await?;
    let missing = missing(&hosts, &queues, nodes);
    if missing.is_none() {
        // A node accepts clients last.
        let opened = connection::AmqpConnection::open(address).await;
        opened.map_err(|reason| io::Error::other(reason.to_string()))?;
    }
    let ready = missing.is_none();
    Ok(Status::new(ready, "node", missing.unwrap_or_default()))
}

async fn get<T: DeserializeOwned>(connection: &mut HttpConnection, what: &str) -> io::Result<T> {
    let (user, password) = USER;
    let secret = STANDARD.encode(format!("{user}:{password}"));
    let request = connection
        .request()
        .uri(format!("/api/{what}"))
        .header("Authorization", format!("Basic {secret}"))
        .body(Full::default());
    let reply = connection.send(request.map_err(io::Error::other)?).await?;
    match reply.status {
        200 => Ok(serde_json::from_slice(&reply.body)?),
        status => Err(io::Error::other(format!("status {status}"))),
    }
}

/// Why the cluster is incomplete, if it is: the virtual host must run at all nodes, and every queue
/// must be on all nodes that should hold it.
fn missing(hosts: &[VirtualHost], queues: &[QueueStatus], nodes: usize) -> Option<String> {
    let running = |host: &VirtualHost| {
        let states = host.cluster_state.values();
        states.filter(|state| *state == "running").count()
    };
    let least = hosts.iter().map(running).min().unwrap_or_default();
    if least != nodes {
        return Some(format!("{least} of {nodes} nodes are in its cluster"));
    }
    let behind = queues.iter().find(|queue| !queue.is_whole(nodes))?;
    Some(format!("not all nodes have the queue {}", behind.name))
}

impl QueueStatus {
    fn is_whole(&self, nodes: usize) -> bool {
        let count = |names: &Option<Vec<String>>| names.as_ref().map_or(0, Vec::len);
        match &self.members {
            Some(members) => !members.is_empty() && count(&self.online) == members.len(),
            None => {
                count(&self.slave_nodes) + 1 == nodes
                    && count(&self.synchronised_slave_nodes) + 1 == nodes
            }
        }
    }
}

/// The port for the status, by HTTP.
const MANAGEMENT_PORT: u16 = 15_672;

/// Nodes find each other through the port mapper. It is started here, in the node's process group:
/// the server's would be a daemon that outlives the run.
const SCRIPT: &str = r#"epmd -address "$2" &
until epmd -names > /dev/null 2>&1; do :; done
exec "$1""#;

/// Keeps a server small: few threads, which sleep when there is nothing to do. The server uses the
/// port mapper that was started for it.
const ARGUMENTS: &str = "+S 1:1 +SDcpu 1:1 +SDio 2 +A 2 +sbwt none +sbwtdcpu none +sbwtdio none \
                         -start_epmd false -setcookie tribunal";

fn launch(options: &Options, program: PathBuf, spec: &NodeSpec) -> Launch {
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
        ("RABBITMQ_NODENAME", name(spec.id.as_ref(), ip)),
        ("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS", arguments(ip)),
        ("RABBITMQ_USE_LONGNAME", "true".into()),
        // With this, the script becomes the server instead of waiting for it.
        ("RUNNING_UNDER_SYSTEMD", "true".into()),
    ];
    let words = ["-c", SCRIPT, "sh"].map(String::from);
    let given = [program.display().to_string(), ip.to_string()];
    Launch {
        program: Some("/bin/sh".into()),
        args: words.into_iter().chain(given).collect(),
        env: env.map(|(name, value)| (name.into(), value)).into(),
        files: vec![
            (file("rabbitmq.conf"), configuration(options, spec)),
            (file("definitions.json"), definitions(options.queues)),
            (file("enabled_plugins"), "[rabbitmq_management].\n".into()),
        ],
        ..Launch::default()
    }
}

/// The Erlang name of a node.
fn name(id: &str, ip: IpAddr) -> String {
    format!("{id}@{ip}")
}

fn arguments(ip: IpAddr) -> String {
    match ip {
        // Servers accept connections of each other at this address only.
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            format!("{ARGUMENTS} -kernel inet_dist_use_interface {{{a},{b},{c},{d}}}")
        }
        IpAddr::V6(_) => ARGUMENTS.into(),
    }
}

fn configuration(options: &Options, spec: &NodeSpec) -> String {
    let ip = spec.listen.ip();
    let peers = spec.peers.iter().map(|(id, at)| (id, at.ip()));
    let mut all: Vec<_> = peers.chain([(&spec.id, ip)]).collect();
    all.sort();
    let nodes = all.iter().zip(1..).map(|((id, ip), number)| {
        let name = name(id.as_ref(), *ip);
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
        // A node that finds no cluster looks twice, half a second apart, and then creates one.
        ("cluster_formation.discovery_retry_limit", "2".into()),
        ("cluster_partition_handling", name_of(&options.partitions)),
        // A silent node is given up after four to six seconds instead of a minute.
        ("net_ticktime", "5".into()),
        ("log.console", "true".into()),
        ("log.file", "false".into()),
    ];
    let settings = settings.map(|(name, value)| format!("{name} = {value}\n"));
    settings.into_iter().chain(nodes).collect()
}

/// The definitions of the first node: the cluster's user, and the policies of queues.
fn definitions(queues: QueueKind) -> String {
    let policies = match queues {
        QueueKind::Quorum => json!([]),
        QueueKind::Mirrored => json!([{
            "vhost": "/", "name": "mirrored", "pattern": "", "apply-to": "queues", "priority": 0,
            "definition": { "ha-mode": "all", "ha-sync-mode": "automatic" },
        }]),
    };
    let (user, password) = USER;
    let all = ".*";
    let said = json!({
        "vhosts": [{ "name": "/" }],
        "users": [{ "name": user, "password": password, "tags": ["administrator"] }],
        "permissions": [{
            "user": user, "vhost": "/", "configure": all, "write": all, "read": all,
        }],
        "policies": policies,
    });
    said.to_string()
}

/// The type of the queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum QueueKind {
    /// Replicated by a consensus of most nodes.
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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionHandling {
    /// Nothing, which is RabbitMQ's default.
    #[default]
    Ignore,
    /// One side wins, and the nodes of the others restart with its data.
    Autoheal,
    /// Nodes without a majority stop until they have one.
    PauseMinority,
}

/// The options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The path of the script that starts the server; where packages install it if absent.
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
    /// The path and nature of the first wrong option.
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
        assert_eq!(version(&link).as_deref(), Some("3.10.8"));
        assert_eq!(version(dir.path()), None);
        let lacks = [None, Some("3.13.7"), Some("4.2.0")].map(lacks_mirrors);
        assert_eq!(lacks, [false, false, true]);
    }

    fn missing_of(states: &[&str], queues: Json) -> Option<String> {
        let states = (0..).zip(states).map(|(n, state)| (format!("n{n}"), state));
        let states: BTreeMap<_, _> = states.collect();
        let hosts = serde_json::from_value(json!([{ "cluster_state": states }])).unwrap();
        let hosts: Vec<VirtualHost> = hosts;
        let queues: Vec<QueueStatus> = serde_json::from_value(queues).unwrap();
        missing(&hosts, &queues, 2)
    }

    #[test]
    fn a_node_is_ready_if_it_is_in_one_cluster_with_all_others() {
        let ready = |states: &[&str]| missing_of(states, json!([])).is_none();
        assert!(ready(&["running", "running"]));
        assert!(!ready(&["running"]), "one is not there");
        assert!(!ready(&["running", "stopped"]));
        assert!(missing(&[], &[], 2).is_some(), "nothing is known");
    }

    #[test]
    fn a_node_is_ready_if_every_queue_is_where_it_should_be() {
        let ready = |queue: Json| missing_of(&["running"; 2], json!([queue])).is_none();
        let mirrored = |there: Json, synchronised: Json| json!({ "name": "q", "slave_nodes": there, "synchronised_slave_nodes": synchronised });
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
    fn all_nodes_are_told_the_same_names() {
        let told = |own: u8| {
            let spec = NodeSpec::example(own, 3);
            let launch = launch(&Options::default(), "/bin/rabbitmq-server".into(), &spec);
            let name = ("RABBITMQ_NODENAME".into(), format!("n{own}@10.0.0.{own}"));
            assert!(launch.env.contains(&name), "{:?}", launch.env);
            let (_, configuration) = &launch.files[0];
            let nodes = configuration
                .lines()
                .filter(|line| line.contains(".nodes."));
            nodes.map(String::from).collect::<Vec<_>>()
        };
        assert_eq!(told(1).len(), 3);
        assert!(told(1)[1].ends_with(".nodes.2 = n2@10.0.0.2"));
        assert_eq!(told(1), told(2));
        assert_eq!(told(1), told(3));
    }

    #[test]
    fn only_mirrored_queues_need_a_policy() {
        let policies = |queues| {
            let said: Json = serde_json::from_str(&definitions(queues)).unwrap();
            said["policies"].as_array().unwrap().len()
        };
        assert_eq!(policies(QueueKind::Quorum), 0);
        assert_eq!(policies(QueueKind::Mirrored), 1);
    }

    #[test]
    fn options_are_called_as_rabbitmq_calls_them() {
        assert_eq!(Options::read(&Json::Null), Ok(Options::default()));
        for handling in ["ignore", "autoheal", "pause_minority"] {
            let options = Options::read(&json!({ "partitions": handling })).unwrap();
            assert_eq!(name_of(&options.partitions), handling);
        }
    }
}
