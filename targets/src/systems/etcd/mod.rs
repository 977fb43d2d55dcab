//! `etcd`: the installed etcd, unmodified, with a client of ours for its JSON gateway.
//!
//! Each node is one unmodified process with an address of its own; peers are at port 2380. The
//! requests of each operation:
//!
//! | operation | requests |
//! |---|---|
//! | `read`, `write`, `cas` | range, put, and a transaction that compares the value |
//! | `acquire`, `renew`, `release` | a lease and the Lock RPC; keepalive; Unlock, and the lease revoked |
//! | `add` | lock, range, put (or a transaction that compares the lock's key), unlock |
//! | `members` | range |
//!
//! | module | what it does |
//! |---|---|
//! | `gateway` | requests, what their failures mean, and the Lock RPC |
//! | `client` | operations |

mod client;
mod gateway;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::OperationKind::{
    Acquire, Add, Cas, Members, Read, Release, Renew, Request, Write,
};
use tribunal_results::options::{HumanDuration, OptionError, decode};
use tribunal_results::{NodeId, Reason};

use self::gateway::{Gateway, integer};
use crate::node::{Launch, NodeSpec, Status, StopMethod};
use crate::target::program::Program;
use crate::target::{Client, ClientSpec, Configured, Facts, Failure, Typed};

earlier_names!(systems::etcd);

/// The target.
pub static TARGET: Typed<Etcd> = Typed::unconfigured();

/// The target `etcd` with its options.
#[derive(Clone, Debug)]
pub struct Etcd {
    options: Options,
}

const PROGRAM: Program = Program {
    names: &["etcd"],
    version: &["--version"],
    install: "apt-get install etcd-server",
};

const PEER_PORT: u16 = 2380;

impl Configured for Etcd {
    const FACTS: Facts = Facts {
        name: "etcd",
        about: "etcd, unmodified: registers, sets, and locks through its Lock RPC",
        claims: "linearizable reads, writes and compare-and-sets; locks with leases, which are \
                 safe only if a transaction checks them",
        operations: &[
            Read, Write, Cas, Request, Acquire, Renew, Release, Add, Members,
        ],
        survives: &["kill", "pause", "partition", "delay"],
        needs_own_address: true,
        binary: Some("binary"),
        ..Facts::DEFAULT
    };

    fn configure(options: &Json) -> Result<Self, OptionError> {
        Options::read(options).map(|options| Self { options })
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
        let said = [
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
            args: said.into_iter().flat_map(|(k, v)| [k.into(), v]).collect(),
            // After SIGTERM, it would first look for another leader, for seconds.
            stop: StopMethod::Signal(Signal::SIGKILL as i32),
            ..Launch::default()
        }
    }

    async fn status(&self, _: Option<&NodeId>, address: SocketAddr) -> io::Result<Status> {
        status(address).await
    }

    async fn told_version(&self, _: &NodeId, address: SocketAddr) -> Option<String> {
        let mut gateway = Gateway::open(address).await.ok()?;
        let said = gateway.get("/version").await.ok()?;
        Some(said.get("etcdserver")?.as_str()?.to_owned())
    }

    async fn open(&self, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
        client::open(self.options.clone(), spec).await
    }
}

/// Asks a node for its role, and if there is a leader also for its health, which requires a quorum.
async fn status(address: SocketAddr) -> io::Result<Status> {
    let mut gateway = Gateway::open(address).await?;
    let failed = |failure: Failure| io::Error::other(failure.reason().to_string());
    let asked = gateway.call("/v3/maintenance/status", &json!({})).await;
    let said = asked.map_err(failed)?;
    let own = integer(said.pointer("/header/member_id"));
    let leader = integer(said.get("leader")).filter(|leader| *leader != 0);
    let term = integer(said.get("raftTerm")).unwrap_or_default();
    let Some(leader) = leader else {
        let detail = format!("it knows of no leader in term {term}");
        return Ok(Status::new(false, "candidate", detail));
    };
    let listed = gateway.call("/v3/cluster/member/list", &json!({})).await;
    let members = listed.map_err(failed)?;
    let members = members.get("members").and_then(Json::as_array);
    let mut members = members.into_iter().flatten();
    let named = members.find(|member| integer(member.get("ID")) == Some(leader));
    let named = named.and_then(|member| Some(member.get("name")?.as_str()?.into()));
    let health = gateway.get("/health").await?;
    let healthy = health
        .get("health")
        .is_some_and(|it| *it == "true" || *it == true);
    Ok(Status {
        ready: healthy,
        role: match own == Some(leader) {
            true => "leader".into(),
            false => "follower".into(),
        },
        leader: named,
        detail: match healthy {
            true => format!("term {term}"),
            false => format!("it is not healthy: {health}"),
        },
        members: None,
    })
}

/// The shortest and the longest lease, in seconds. etcd extends shorter ones.
const TTL: std::ops::RangeInclusive<u64> = 2..=3_600;
/// The longest pause of a client in the middle of a critical section.
const THINK_MAX: Duration = Duration::from_secs(60);

/// How registers are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EtcdReadMode {
    /// Through a quorum, which is etcd's default.
    #[default]
    Linearizable,
    /// From the node's own data.
    Serializable,
}

/// What a client accepts as proof that it holds a lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LockProof {
    /// The answer to the Lock RPC, as its documentation says.
    #[default]
    Answer,
    /// That its lease still existed when it was extended after that answer.
    Lease,
}

/// How an element is added to a set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SetUpdateMode {
    /// Lock, read, write, unlock.
    #[default]
    Lock,
    /// The same, but the write is a transaction that checks whether the lock is still held.
    Fenced,
}

/// The options.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The path of the server; searched in `PATH` if absent.
    pub binary: Option<String>,
    /// How registers are read.
    pub reads: EtcdReadMode,
    /// How long a lease lasts unless it is extended, in seconds.
    pub lease_ttl: u64,
    /// What clients accept as proof that they hold a lock.
    pub trust: LockProof,
    /// How elements are added to sets.
    pub guard: SetUpdateMode,
    /// How long a client waits between reading a set and writing it.
    pub think: HumanDuration,
}

impl Options {
    /// Parses and checks the options.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    pub fn read(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(options)?;
        if !TTL.contains(&options.lease_ttl) {
            let text = format!("from {} to {} seconds", TTL.start(), TTL.end());
            return Err(OptionError::new("lease_ttl", text));
        }
        if options.think.0 > THINK_MAX {
            return Err(OptionError::new("think", format!("at most {THINK_MAX:?}")));
        }
        Ok(options)
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            binary: None,
            reads: EtcdReadMode::Linearizable,
            lease_ttl: 2,
            trust: LockProof::Answer,
            guard: SetUpdateMode::Lock,
            think: HumanDuration(Duration::ZERO),
        }
    }
}
