//! `redis`: the installed Redis, unmodified, with our own clients: a single server, replicas with
//! Sentinel, or independent instances for Redlock.
//!
//! Each node has its own address; Sentinels listen on port 26379.
//!
//! | mode | operations |
//! |---|---|
//! | `single` | registers (SET, GET, EVAL) and sets (SADD, SMEMBERS) of one Redis |
//! | `sentinel` | the same, at the master that the Sentinel of the client's node reports |
//! | `redlock` | locks on a majority of instances |
//!
//! | module | what it does |
//! |---|---|
//! | `connection` | requests, what their failures mean, and Sentinel |
//! | `client` | registers and sets |
//! | `redlock` | locks |
//! | `repair.sh` | starts the server that an application depends on |

mod client;
mod connection;
mod redlock;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::Mutex;
use std::time::Duration;

use nix::sys::signal::Signal;
use redis::Value;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_results::OperationKind::{
    self, Acquire, Add, Cas, Members, Read, Release, Renew, Request, Write,
};
use tribunal_results::options::{HumanDuration, OptionError, OptionsSchema, decode};
use tribunal_results::text::unquoted;
use tribunal_results::{NodeId, Reason};

use self::connection::{MASTER_NAME, RedisConnection, SENTINEL_PORT, SentinelView};
use crate::node::{Launch, NodeSpec, Status};
use crate::target::dependency::{DependencyServer, ServerSettings};
use crate::target::program::Program;
use crate::target::shape::Hosting;
use crate::target::{
    Client, ClientSpec, Failure, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts,
    lock_mutex,
};

/// The target `redis`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "redis",
        about: "Redis, unmodified: a single server, replicas with Sentinel, or instances for \
                Redlock",
        claims: "acknowledged writes may be lost on failover; locks hold only without clock \
                 jumps, long delays and lost data",
        operations: OPERATIONS,
        needs_own_address: true,
        binary: Some("binary"),
        hosting: Hosting::Installed,
        ..TargetFacts::DEFAULT
    },
    options_schema: OptionsSchema::of::<Options>,
    parse: |options| Ok(Arc::new(Redis::configure(options)?)),
};

/// The target `redis` with its options.
#[derive(Debug)]
pub struct Redis {
    options: Options,
    /// The nodes that were started, by their addresses.
    nodes: Mutex<BTreeMap<IpAddr, NodeId>>,
}

const PROGRAM: Program = Program {
    names: &["redis-server"],
    version: &["--version"],
    install: "apt-get install redis-server",
};

const AOF_CHECKER: Program = Program {
    names: &["redis-check-aof"],
    version: &[],
    install: "apt-get install redis-tools",
};

/// All supported operations: first those on registers and sets, then those on locks.
const OPERATIONS: &[OperationKind] = &[
    Read, Write, Cas, Add, Members, Request, Acquire, Renew, Release,
];

async fn ping(address: SocketAddr, password: Option<String>) -> io::Result<Status> {
    let failed = |failure: Failure| io::Error::other(failure.reason().to_string());
    let mut redis = RedisConnection::open(address).await?;
    if let Some(password) = password {
        // If this is refused, so is the ping.
        redis
            .request(&[b"AUTH", password.as_bytes()])
            .await
            .map_err(failed)?;
    }
    let reply = redis.request(&[b"PING"]).await.map_err(failed)?;
    let ready = connection::reply_text(&reply) == Some("PONG");
    Ok(Status::new(ready, "instance", format!("{reply:?}")))
}

impl Redis {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        let options = Options::read(options)?;
        Ok(Self {
            options,
            nodes: Mutex::default(),
        })
    }

    /// Queries a node, and in Sentinel mode also the Sentinel next to it.
    async fn query_status(&self, address: SocketAddr) -> io::Result<Status> {
        if self.options.mode != RedisDeployment::Sentinel {
            return ping(address, None).await;
        }
        let failed = |failure: Failure| io::Error::other(failure.reason().to_string());
        let mut redis = RedisConnection::open(address).await?;
        let reply = redis.request(&[b"ROLE"]).await.map_err(failed)?;
        let role =
            RedisRole::parse(&reply).ok_or_else(|| io::Error::other(format!("{reply:?}")))?;
        let sentinel_address = SocketAddr::new(address.ip(), SENTINEL_PORT);
        let mut sentinel = RedisConnection::open(sentinel_address).await?;
        let words = [b"SENTINEL".as_slice(), b"MASTER", MASTER_NAME.as_bytes()];
        let reply = sentinel.request(&words).await.map_err(failed)?;
        let view =
            SentinelView::parse(&reply).ok_or_else(|| io::Error::other(format!("{reply:?}")))?;
        let nodes = lock_mutex(&self.nodes);
        Ok(sentinel_status(&role, &view, &nodes))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum RedisRole {
    /// The node is a master. Holds the number of its replicas.
    Master(usize),
    /// The node is a replica. Holds the address of its master, and whether the replica is connected
    /// to it.
    Replica(IpAddr, bool),
}

impl RedisRole {
    fn parse(reply: &Value) -> Option<Self> {
        let items = reply.as_sequence()?;
        let text = |index: usize| connection::reply_text(items.get(index)?);
        match text(0)? {
            "master" => Some(Self::Master(items.get(2)?.as_sequence()?.len())),
            "slave" => {
                let connected = text(3)? == "connected";
                Some(Self::Replica(text(1)?.parse().ok()?, connected))
            }
            _ => None,
        }
    }
}

/// Builds the status of a node in Sentinel mode. The node is ready if the server and its Sentinel
/// both see all their peers, and agree on which node is the master.
fn sentinel_status(
    role: &RedisRole,
    view: &SentinelView,
    nodes: &BTreeMap<IpAddr, NodeId>,
) -> Status {
    let others = nodes.len().saturating_sub(1);
    let is_monitored =
        view.flags == "master" && view.replicas == others && view.other_sentinels == others;
    let leader = nodes.get(&view.master).cloned();
    let (name, agreed) = match role {
        RedisRole::Master(replicas) => ("master", *replicas == others),
        RedisRole::Replica(master, connected) => ("replica", *connected && *master == view.master),
    };
    let ready = is_monitored && agreed && leader.is_some();
    let detail = format!("{role:?}; its Sentinel: {view:?}");
    Status {
        leader,
        ..Status::new(ready, name, detail)
    }
}

/// Extracts `Redis 7.0.15` from a text like `Redis server v=7.0.15 …`. Also works for Valkey.
fn parse_name_and_version(version: &str) -> Option<String> {
    let (name, rest) = version.split_once(" server v=")?;
    let number = rest.split_whitespace().next()?;
    Some(format!("{name} {number}"))
}

/// Extracts the version from a server's reply to `INFO`. Valkey's own version field is preferred,
/// since Valkey also reports the Redis version that it is compatible with.
fn parse_info_version(info: &str) -> Option<String> {
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name));
    let version = field("valkey_version:").or_else(|| field("redis_version:"))?;
    Some(version.trim().to_owned())
}

pub(crate) static DEPENDENCY: DependencyServer = DependencyServer {
    name: "redis",
    url: "redis://$login$addr",
    stop_signal: Signal::SIGTERM,
    needs_own_address: false,
    // Its log has no checksums, so it would serve a value with a torn sector.
    unsafe_faults: &["power-failure"],
    check_installed: || PROGRAM.find(None).and(AOF_CHECKER.find(None)).map(drop),
    launch: launch_dependency,
    status: |address, settings| Box::pin(ping(address, settings.get("requirepass").map(unquoted))),
};

fn launch_dependency(spec: &NodeSpec, settings: &ServerSettings) -> Launch {
    let options = Options {
        appendonly: true,
        fsync: AppendFsync::Always,
        ..Options::default()
    };
    let mut args = Vec::from(["-c", include_str!("repair.sh"), "start-redis"].map(String::from));
    args.extend([AOF_CHECKER, PROGRAM].map(|program| program.path(None).display().to_string()));
    args.extend(build_launch(&options, PathBuf::new(), spec).args);
    args.extend(["--bind".to_owned(), spec.listen.ip().to_string()]);
    for (name, value) in settings {
        let value = match value {
            Json::Bool(true) => "yes".into(),
            Json::Bool(false) => "no".into(),
            other => unquoted(other),
        };
        args.extend([format!("--{name}"), value]);
    }
    Launch {
        program: Some("sh".into()),
        args,
        ..Launch::default()
    }
}

impl System for Redis {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn installed(&self) -> Result<Option<String>, String> {
        let path = PROGRAM.find(self.options.binary.as_deref())?;
        let version = PROGRAM.version(&path)?;
        Ok(Some(parse_name_and_version(&version).unwrap_or(version)))
    }

    /// Whoever knows the value of a key can delete it.
    fn knows_holders(&self) -> bool {
        false
    }

    fn understands(&self, nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.options.check(nodes)?;
        let (store, locks) = OPERATIONS.split_at(5);
        Ok(match self.options.mode {
            RedisDeployment::Single | RedisDeployment::Sentinel => store.into(),
            RedisDeployment::Redlock => locks.into(),
        })
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        let peers = spec.peers.iter().map(|(id, at)| (at.ip(), id.clone()));
        let all = peers.chain([(spec.listen.ip(), spec.id.clone())]);
        let mut nodes = lock_mutex(&self.nodes);
        nodes.extend(all);
        let program = PROGRAM.path(self.options.binary.as_deref());
        build_launch(&self.options, program, spec)
    }

    fn status<'a>(&'a self, _: &'a NodeId, address: SocketAddr) -> Pending<'a, io::Result<Status>> {
        Box::pin(self.query_status(address))
    }

    fn told_version<'a>(
        &'a self,
        _: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, Option<String>> {
        Box::pin(async move {
            let mut redis = RedisConnection::open(address).await.ok()?;
            let reply = redis.request(&[b"INFO", b"server"]).await.ok()?;
            parse_info_version(connection::reply_text(&reply)?)
        })
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async move {
            match self.options.mode {
                RedisDeployment::Redlock => {
                    let HumanDuration(lock_ttl) = self.options.lock_ttl;
                    let client = redlock::Redlock::new(spec, lock_ttl);
                    Ok(Box::new(client) as Box<dyn Client>)
                }
                RedisDeployment::Single | RedisDeployment::Sentinel => {
                    client::open_client(self.options.clone(), spec).await
                }
            }
        })
    }
}

/// The shell script that starts a node. Redis and Sentinel store their state in their configuration
/// files, which must therefore survive restarts. The script copies the initial configuration files
/// only before the first start.
const SCRIPT: &str = concat!(
    include_str!("../set_up.sh"),
    r#"set -e
cd "$2"
if [ ! -e ready-to-start ]; then
    for name in redis sentinel; do cp $name.initial.conf $name.conf; done
    complete .
fi
"$1" sentinel.conf --sentinel &
exec "$1" redis.conf"#
);

/// Builds the launch of a Redis server. In Sentinel mode, a Sentinel starts in the same process
/// group.
fn build_launch(options: &Options, program: PathBuf, spec: &NodeSpec) -> Launch {
    let settings = redis_settings(options, spec);
    if options.mode != RedisDeployment::Sentinel {
        let words = settings
            .into_iter()
            .flat_map(|(name, values)| [format!("--{name}")].into_iter().chain(values));
        return Launch {
            program: Some(program),
            args: words.collect(),
            ..Launch::default()
        };
    }
    let data = spec.data.display().to_string();
    let script = ["-c", SCRIPT, "sh"].map(String::from);
    Launch {
        program: Some("/bin/sh".into()),
        args: script
            .into_iter()
            .chain([program.display().to_string(), data])
            .collect(),
        files: vec![
            (
                spec.data.join("redis.initial.conf"),
                render_config(settings),
            ),
            (
                spec.data.join("sentinel.initial.conf"),
                render_config(sentinel_settings(spec)),
            ),
        ],
        ..Launch::default()
    }
}

type RedisSettings = Vec<(&'static str, Vec<String>)>;

fn render_config(settings: RedisSettings) -> String {
    let line = |(name, values): (&str, Vec<String>)| {
        let values = values.iter().map(|value| format!(" \"{value}\""));
        format!("{name}{}\n", values.collect::<String>())
    };
    settings.into_iter().map(line).collect()
}

/// The IP address of the first node, which starts as the master.
fn initial_master_ip(spec: &NodeSpec) -> String {
    let first = spec.nodes.first();
    let found = spec.peers.iter().find(|(id, _)| Some(id) == first);
    found.map_or(spec.listen, |(_, at)| *at).ip().to_string()
}

fn redis_settings(options: &Options, spec: &NodeSpec) -> RedisSettings {
    let one = |value: &str| vec![value.to_owned()];
    let mut settings = vec![
        ("port", one(&spec.listen.port().to_string())),
        ("bind", one("0.0.0.0")),
        ("protected-mode", one("no")),
        ("dir", one(&spec.data.display().to_string())),
        ("save", one("")),
        (
            "appendonly",
            one(if options.appendonly { "yes" } else { "no" }),
        ),
        ("appendfsync", one(options.fsync.name())),
    ];
    if options.mode == RedisDeployment::Sentinel {
        settings.extend([
            ("repl-diskless-sync-delay", one("0")),
            ("repl-timeout", one("10")),
            ("repl-ping-replica-period", one("1")),
            (
                "min-replicas-to-write",
                one(&options.min_replicas.to_string()),
            ),
            ("min-replicas-max-lag", one("10")),
        ]);
        if spec.nodes.first() != Some(&spec.id) {
            let port = spec.listen.port().to_string();
            settings.push(("replicaof", vec![initial_master_ip(spec), port]));
        }
    }
    settings
}

/// The configuration of a Sentinel: a majority declares the master down after one second.
fn sentinel_settings(spec: &NodeSpec) -> RedisSettings {
    let words = |words: &[&str]| words.iter().map(ToString::to_string).collect();
    let (quorum, port) = (spec.nodes.len() / 2 + 1, spec.listen.port());
    let (quorum, port) = (quorum.to_string(), port.to_string());
    vec![
        ("port", words(&[&SENTINEL_PORT.to_string()])),
        ("bind", words(&["0.0.0.0"])),
        ("protected-mode", words(&["no"])),
        ("dir", words(&[&spec.data.display().to_string()])),
        (
            "sentinel",
            words(&[
                "monitor",
                MASTER_NAME,
                &initial_master_ip(spec),
                &port,
                &quorum,
            ]),
        ),
        (
            "sentinel",
            words(&["down-after-milliseconds", MASTER_NAME, "1000"]),
        ),
        (
            "sentinel",
            words(&["failover-timeout", MASTER_NAME, "3000"]),
        ),
        ("sentinel", words(&["parallel-syncs", MASTER_NAME, "5"])),
    ]
}

/// The valid values of `lock_ttl`.
const LOCK_TTL: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(3_600);

/// How the Redis nodes are deployed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RedisDeployment {
    /// One Redis.
    #[default]
    Single,
    /// A master and its replicas, with a Sentinel beside each.
    Sentinel,
    /// Independent instances, on which clients acquire locks by Redlock.
    Redlock,
}

/// When a client asks its Sentinel for the master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MasterLookup {
    /// Before each operation.
    #[default]
    Resolve,
    /// Only when they need a new connection.
    Sticky,
}

/// When a node syncs its log to disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AppendFsync {
    /// Before each answer.
    Always,
    /// Once a second, which is Redis' default.
    #[default]
    Everysec,
    /// When the kernel decides.
    No,
}

impl AppendFsync {
    /// The name in the server's configuration.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Everysec => "everysec",
            Self::No => "no",
        }
    }
}

/// The options of the target.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The path of the server; searched in `PATH` if absent.
    pub binary: Option<String>,
    /// How the Redis nodes are deployed.
    pub mode: RedisDeployment,
    /// When clients ask for the master.
    pub client: MasterLookup,
    /// How many replicas must confirm what is written or read, by `WAIT`; 0 for none.
    pub wait: usize,
    /// The minimum number of connected replicas that a master needs to accept writes
    /// (`min-replicas-to-write`).
    pub min_replicas: usize,
    /// Whether nodes persist writes to an append-only file (`appendonly`).
    pub appendonly: bool,
    /// When the append-only file is synced to disk.
    pub fsync: AppendFsync,
    /// The duration of a lock.
    pub lock_ttl: HumanDuration,
}

impl Options {
    /// Parses and checks the options.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn read(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(options)?;
        if !LOCK_TTL.contains(&options.lock_ttl.0) {
            let (least, most) = (LOCK_TTL.start(), LOCK_TTL.end());
            let text = format!("must be from {least:?} to {most:?}");
            return Err(OptionError::new("lock_ttl", text));
        }
        Ok(options)
    }

    /// Checks the options for a cluster of these nodes.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn check(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        let refuse = |path: &str, text: String| Err(OptionError::new(path, text));
        let count = nodes.len();
        match self.mode {
            RedisDeployment::Single if count != 1 => {
                let text = "the mode `single` supports only one node: set `nodes: 1`, or choose another mode";
                refuse("mode", text.into())
            }
            RedisDeployment::Sentinel | RedisDeployment::Redlock if count < 3 => {
                let text = "this mode needs at least 3 nodes: a smaller cluster loses its \
                    majority if one node fails";
                refuse("mode", text.into())
            }
            _ if self.wait >= count => refuse(
                "wait",
                format!("must be at most {}, the number of replicas", count - 1),
            ),
            _ if self.min_replicas >= count => refuse(
                "min_replicas",
                format!("must be at most {}, the number of replicas", count - 1),
            ),
            _ => Ok(()),
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            binary: None,
            mode: RedisDeployment::Single,
            client: MasterLookup::Resolve,
            wait: 0,
            min_replicas: 0,
            appendonly: false,
            fsync: AppendFsync::Everysec,
            lock_ttl: HumanDuration(Duration::from_secs(2)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RedisRole::{Master, Replica};
    use super::*;

    #[test]
    fn a_server_is_called_what_it_calls_itself() {
        let redis = "Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0 bits=64";
        assert_eq!(
            parse_name_and_version(redis).as_deref(),
            Some("Redis 7.0.15")
        );
        let valkey = "Valkey server v=9.1.2 sha=00000000:1 malloc=libc bits=64";
        assert_eq!(
            parse_name_and_version(valkey).as_deref(),
            Some("Valkey 9.1.2")
        );
        assert_eq!(parse_name_and_version("KeyDB 6"), None);
    }

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    fn view(master: u8) -> SentinelView {
        SentinelView {
            master: ip(master),
            flags: "master".into(),
            replicas: 2,
            other_sentinels: 2,
        }
    }

    #[test]
    fn a_node_is_ready_only_if_all_see_each_other_and_agree_on_the_master() {
        let nodes: BTreeMap<IpAddr, NodeId> = [(1, "n1"), (2, "n2"), (3, "n3")]
            .map(|(last, id)| (ip(last), id.into()))
            .into();
        let ready =
            |role: RedisRole, view: SentinelView| sentinel_status(&role, &view, &nodes).ready;
        assert!(ready(Master(2), view(1)));
        assert!(ready(Replica(ip(1), true), view(1)));
        let refused = |case: &str, role, view| assert!(!ready(role, view), "{case}");
        refused("a replica is missing", Master(1), view(1));
        refused("they disagree", Replica(ip(2), true), view(1));
        refused("it is cut off", Replica(ip(1), false), view(1));
        refused("the master is unknown", Master(2), view(9));
        for (flags, replicas, other_sentinels) in [
            ("s_down,master", 2, 2),
            ("o_down,master,failover_in_progress", 2, 2),
            ("master", 2, 1),
            ("master", 3, 2),
        ] {
            let view = SentinelView {
                master: ip(1),
                flags: flags.into(),
                replicas,
                other_sentinels,
            };
            refused(flags, Master(2), view);
        }
    }

    #[test]
    fn roles_are_parsed() {
        let text = |text: &str| Value::BulkString(text.into());
        let array = |items: Vec<Value>| Value::Array(items);
        let replica = array(vec![text("10.0.0.2"), text("21000"), text("7")]);
        let master = array(vec![text("master"), Value::Int(7), array(vec![replica])]);
        assert_eq!(RedisRole::parse(&master), Some(Master(1)));
        let slave = |state: &str| {
            let port = Value::Int(21_000);
            array(vec![
                text("slave"),
                text("10.0.0.1"),
                port,
                text(state),
                Value::Int(7),
            ])
        };
        assert_eq!(
            RedisRole::parse(&slave("connected")),
            Some(Replica(ip(1), true))
        );
        assert_eq!(
            RedisRole::parse(&slave("connecting")),
            Some(Replica(ip(1), false))
        );
        assert_eq!(RedisRole::parse(&array(vec![text("sentinel")])), None);
    }
}
