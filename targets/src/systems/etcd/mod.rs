//! `etcd`: the installed etcd, unmodified, with our own client for its JSON gateway.
//!
//! Each node is one unmodified process with an address of its own; peers are at port 2380. The
//! requests of each operation:
//!
//! | operation | requests |
//! |---|---|
//! | `read`, `write`, `cas` | range, put, and a transaction that compares the value |
//! | `request` | a lease grant, and a put of the lock's key |
//! | `acquire`, `renew`, `release` | the Lock RPC; a lease keepalive; the Unlock RPC and a lease revocation |
//! | `add` | lock, range, put (or a transaction that compares the lock's key), unlock |
//! | `members` | range |
//!
//! | module | what it does |
//! |---|---|
//! | `gateway` | requests, what their failures mean, and the Lock RPC |
//! | `client` | operations |
//! | `replica` | the revision and hash of a member |
//! | `watch` | writes to a feed, and watches |

mod client;
mod gateway;
mod replica;
mod watch;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::OnceLock;
use std::time::Duration;

use nix::sys::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::OperationKind::{
    Acquire, Add, Cas, Custom, Members, Read, Release, Renew, Request, Write,
};
use tribunal_results::history::replica::ReplicaReport;
use tribunal_results::options::{HumanDuration, OptionError, OptionsSchema, decode};
use tribunal_results::{NodeId, Reason};

use self::gateway::{Gateway, parse_integer};
use crate::node::{Launch, NodeSpec, Status, StopMethod};
use crate::systems::setting_flags;
use crate::target::dependency::{DependencyServer, ServerSettings};
use crate::target::program::Program;
use crate::target::shape::Hosting;
use crate::target::{
    Client, ClientSpec, Failure, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts,
};

/// The target `etcd`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "etcd",
        about: "etcd, unmodified: registers, sets, watches, and locks through its Lock RPC",
        claims: "linearizable reads, writes and compare-and-sets; locks with leases, which are \
                 safe only if each write checks the lock in a transaction",
        operations: &[
            Read, Write, Cas, Request, Acquire, Renew, Release, Add, Members, Custom,
        ],
        survives: &["kill", "pause", "partition", "delay"],
        needs_own_address: true,
        binary: Some("binary"),
        hosting: Hosting::Installed,
        ..TargetFacts::DEFAULT
    },
    options_schema: OptionsSchema::of::<EtcdOptions>,
    parse: |options| Ok(Arc::new(Etcd::configure(options)?)),
};

/// The target `etcd` with its options.
#[derive(Clone, Debug)]
pub struct Etcd {
    options: EtcdOptions,
    /// The server's version line. It is cached so that asking for it does not delay restarts.
    version: OnceLock<String>,
}

const PROGRAM: Program = Program {
    names: &["etcd"],
    version: &["--version"],
    install: "apt-get install etcd-server",
};

const PEER_PORT: u16 = 2380;

/// Flags that need the prefix `experimental-` before etcd 3.6, and must not have it from 3.7 on.
const GRADUATED_FLAGS: [&str; 3] = [
    "compaction-batch-limit",
    "corrupt-check-time",
    "watch-progress-notify-interval",
];

impl Etcd {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        EtcdOptions::parse(options).map(|options| Self {
            options,
            version: OnceLock::new(),
        })
    }

    /// Spells a flag as the server expects it, so that one suite works with old and new releases.
    fn flag_for_release(&self, flag: &str) -> String {
        let setting = flag.strip_prefix("--").unwrap_or_default();
        let setting = setting.strip_prefix("experimental-").unwrap_or(setting);
        let name = setting.split_once('=').map_or(setting, |(name, _)| name);
        if !GRADUATED_FLAGS.contains(&name) {
            return flag.to_owned();
        }
        match self.release() {
            Some(release) if release < (3, 6) => format!("--experimental-{setting}"),
            Some(release) if release >= (3, 7) => format!("--{setting}"),
            _ => flag.to_owned(),
        }
    }

    /// The major and minor version of the server, if it prints them.
    fn release(&self) -> Option<(u32, u32)> {
        let version = self.version.get_or_init(|| {
            let path = PROGRAM.path(self.options.binary.as_deref());
            PROGRAM.version(&path).unwrap_or_default()
        });
        let mut numbers = version.strip_prefix("etcd Version:")?.trim().split('.');
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    }
}

pub(crate) static DEPENDENCY: DependencyServer = DependencyServer {
    name: "etcd",
    url: "http://$addr",
    stop_signal: Signal::SIGTERM,
    needs_own_address: false,
    unsafe_faults: &[],
    check_installed: || PROGRAM.find(None).map(drop),
    launch: launch_dependency,
    status: |address, _| Box::pin(query_status(address)),
};

fn launch_dependency(spec: &NodeSpec, settings: &ServerSettings) -> Launch {
    // The last value of a flag counts, so these replace the wildcard addresses.
    let mut flags = vec![
        format!("--listen-client-urls=http://{}", spec.listen),
        format!("--listen-peer-urls=http://{}:{PEER_PORT}", spec.listen.ip()),
    ];
    flags.extend(setting_flags(settings));
    let server = Etcd {
        options: EtcdOptions {
            flags,
            ..EtcdOptions::default()
        },
        version: OnceLock::new(),
    };
    server.launch(spec)
}

impl System for Etcd {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn installed(&self) -> Result<Option<String>, String> {
        let path = PROGRAM.find(self.options.binary.as_deref())?;
        let version = PROGRAM.version(&path)?;
        let number = version.strip_prefix("etcd Version:").unwrap_or(&version);
        Ok(Some(format!("etcd {}", number.trim())))
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        let clients = spec.listen;
        let peer = |address: SocketAddr| format!("http://{}:{PEER_PORT}", address.ip());
        let others = spec.peers.iter().map(|(id, address)| (id, *address));
        let mut members: Vec<_> = others.chain([(&spec.id, clients)]).collect();
        members.sort();
        let members = members.iter().map(|(id, at)| format!("{id}={}", peer(*at)));
        let members = members.collect::<Vec<_>>().join(",");
        let flags = [
            ("--name", spec.id.to_string()),
            ("--data-dir", spec.data.join("etcd").display().to_string()),
            (
                "--listen-client-urls",
                format!("http://0.0.0.0:{}", clients.port()),
            ),
            ("--advertise-client-urls", format!("http://{clients}")),
            ("--listen-peer-urls", format!("http://0.0.0.0:{PEER_PORT}")),
            ("--initial-advertise-peer-urls", peer(clients)),
            ("--initial-cluster", members),
            ("--initial-cluster-state", "new".into()),
            ("--heartbeat-interval", "100".into()),
            ("--election-timeout", "1000".into()),
            ("--logger", "zap".into()),
        ];
        Launch {
            program: Some(PROGRAM.path(self.options.binary.as_deref())),
            args: flags
                .into_iter()
                .flat_map(|(k, v)| [k.into(), v])
                .chain(
                    self.options
                        .flags
                        .iter()
                        .map(|flag| self.flag_for_release(flag)),
                )
                .collect(),
            // On SIGTERM, etcd first spends seconds trying to transfer its leadership.
            stop: StopMethod::Signal(Signal::SIGKILL as i32),
            ..Launch::default()
        }
    }

    fn status<'a>(&'a self, _: &'a NodeId, address: SocketAddr) -> Pending<'a, io::Result<Status>> {
        Box::pin(query_status(address))
    }

    fn has_replica_report(&self, _: &NodeId) -> bool {
        true
    }

    fn replica_report<'a>(
        &'a self,
        _: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, Option<ReplicaReport>> {
        Box::pin(replica::query_replica(address))
    }

    fn told_version<'a>(
        &'a self,
        _: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, Option<String>> {
        Box::pin(async move {
            let mut gateway = Gateway::open(address).await.ok()?;
            let response = gateway.get_json("/version").await.ok()?;
            Some(response.get("etcdserver")?.as_str()?.to_owned())
        })
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(client::open_client(self.options.clone(), spec))
    }

    /// Whoever names the key of a lock may delete it.
    fn knows_holders(&self) -> bool {
        false
    }
}

/// Queries a node's role and, if there is a leader, its health, which requires a quorum.
async fn query_status(address: SocketAddr) -> io::Result<Status> {
    let mut gateway = Gateway::open(address).await?;
    let failed = |failure: Failure| io::Error::other(failure.reason().to_string());
    let result = gateway
        .post_json("/v3/maintenance/status", &json!({}))
        .await;
    let response = result.map_err(failed)?;
    let member_id = parse_integer(response.pointer("/header/member_id"));
    let leader = parse_integer(response.get("leader")).filter(|leader| *leader != 0);
    let term = parse_integer(response.get("raftTerm")).unwrap_or_default();
    let Some(leader) = leader else {
        let detail = format!("the node knows no leader in term {term}");
        return Ok(Status::new(false, "candidate", detail));
    };
    let member_list = gateway
        .post_json("/v3/cluster/member/list", &json!({}))
        .await;
    let members = member_list.map_err(failed)?;
    let members = members.get("members").and_then(Json::as_array);
    let mut members = members.into_iter().flatten();
    let leader_name = members.find(|member| parse_integer(member.get("ID")) == Some(leader));
    let leader_name = leader_name.and_then(|member| Some(member.get("name")?.as_str()?.into()));
    let health = gateway.get_json("/health").await?;
    let healthy = health
        .get("health")
        .is_some_and(|it| *it == "true" || *it == true);
    Ok(Status {
        ready: healthy,
        role: match member_id == Some(leader) {
            true => "leader".into(),
            false => "follower".into(),
        },
        leader: leader_name,
        detail: match healthy {
            true => format!("term {term}"),
            false => format!("the node is not healthy: {health}"),
        },
        members: None,
    })
}

/// The valid lease durations, in seconds. etcd would silently raise a shorter duration to its own
/// minimum.
const TTL_RANGE: std::ops::RangeInclusive<u64> = 2..=3_600;
/// The longest pause of a client in the middle of a critical section.
const THINK_MAX: Duration = Duration::from_secs(60);

/// How registers are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum EtcdReadMode {
    /// Through a quorum, which is etcd's default.
    #[default]
    Linearizable,
    /// From the node's own data.
    Serializable,
}

/// What a client accepts as proof that it holds a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LockProof {
    /// The response to the Lock RPC, as etcd's documentation promises.
    #[default]
    Answer,
    /// A successful renewal of the lease after the Lock RPC has returned.
    Lease,
}

/// How an element is added to a set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SetUpdateMode {
    /// Lock, read, write, unlock.
    #[default]
    Lock,
    /// Lock, read, write, unlock, where the write is a transaction that succeeds only if the lock
    /// is still held.
    Fenced,
}

/// The options of the target.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct EtcdOptions {
    /// The path of the server; searched in `PATH` if absent.
    binary: Option<String>,
    /// How registers are read.
    reads: EtcdReadMode,
    /// How long a lease lasts unless it is extended, in seconds.
    lease_ttl: u64,
    /// What clients accept as proof that they hold a lock.
    trust: LockProof,
    /// How elements are added to sets.
    guard: SetUpdateMode,
    /// How long a client waits between reading a set and writing it.
    think: HumanDuration,
    /// Additional command-line arguments of the server.
    flags: Vec<String>,
}

impl EtcdOptions {
    fn parse(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(options)?;
        if !TTL_RANGE.contains(&options.lease_ttl) {
            let text = format!(
                "must be from {} to {} seconds",
                TTL_RANGE.start(),
                TTL_RANGE.end()
            );
            return Err(OptionError::new("lease_ttl", text));
        }
        if options.think.0 > THINK_MAX {
            return Err(OptionError::new(
                "think",
                format!("must be at most {THINK_MAX:?}"),
            ));
        }
        Ok(options)
    }
}

impl Default for EtcdOptions {
    fn default() -> Self {
        Self {
            binary: None,
            reads: EtcdReadMode::Linearizable,
            lease_ttl: 2,
            trust: LockProof::Answer,
            guard: SetUpdateMode::Lock,
            think: HumanDuration(Duration::ZERO),
            flags: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn graduated_flags_are_spelled_for_the_release() {
        let old = "--experimental-compaction-batch-limit=4";
        let new = "--compaction-batch-limit=4";
        for (version, expected) in [
            ("3.4.23", [old, old]),
            ("3.5.30", [old, old]),
            ("3.6.0", [old, new]),
            ("3.7.0-rc.0", [new, new]),
            ("3.10.1", [new, new]),
            ("unknown", [old, new]),
        ] {
            let etcd = Etcd {
                options: EtcdOptions::default(),
                version: OnceLock::from(format!("etcd Version: {version}")),
            };
            let spelled = [old, new].map(|flag| etcd.flag_for_release(flag));
            assert_eq!(spelled, expected, "{version}");
            for other in ["--pre-vote", "--experimental-other=1", "4"] {
                assert_eq!(etcd.flag_for_release(other), other);
            }
        }
    }
}
