//! Errors in starting a cluster, each with its cause and a suggested fix.

use std::fmt::Write;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use tribunal_results::{NodeId, NodeState};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadyNode {
    pub node: NodeId,
    /// The response to the last readiness probe.
    pub detail: String,
    /// The log file to look at first.
    pub log: PathBuf,
    /// The line of the node's log that reports "address already in use", if there is one.
    pub taken: Option<String>,
    /// Whether it listens, but not where it is probed.
    pub listens_elsewhere: bool,
    /// Whether it chooses its own ports of localhost.
    pub has_literal_ports: bool,
    /// Set if the last probe failed because of a command of the suite.
    pub probe_fault: Option<ProbeFault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeFault {
    /// The command may have waited for the node.
    Hung,
    /// Its answer exceeds our limit, so it says nothing about the node.
    AnswerTooLong,
}

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("cannot prepare {path}: {cause}", path = path.display())]
    Prepare { path: PathBuf, cause: io::Error },
    #[error(
        "the guard process ({program} guard) did not start: {reason}; no node was started, \
         because only the guard stops the nodes if Tribunal is killed", program = program.display()
    )]
    Guard { program: PathBuf, reason: String },
    #[error("{node}: `reset` failed: {cause}")]
    Reset { node: NodeId, cause: io::Error },
    #[error(
        "{node}: program not found: {program}; install it, or correct its path in the suite",
        program = program.display()
    )]
    ProgramNotFound { node: NodeId, program: PathBuf },
    #[error("{node}: cannot start {program}: {cause}", program = program.display())]
    Spawn {
        node: NodeId,
        program: PathBuf,
        cause: io::Error,
    },
    #[error(
        "{node} died before it was ready: {exit}; see {log}{}{}", quote_last_lines(last),
        taken.as_deref().map(|line| format!("\n{}", address_in_use_advice(line))).unwrap_or_default(),
        log = log.display()
    )]
    Died {
        node: NodeId,
        exit: String,
        last: String,
        log: PathBuf,
        taken: Option<String>,
    },
    #[error(
        "not ready within {:?}: {}; {}", Duration::from_millis(within.as_millis() as u64), describe_unready_nodes(nodes),
        not_ready_advice(nodes)
    )]
    NotReady {
        within: Duration,
        nodes: Vec<UnreadyNode>,
    },
    #[error("{node} is not running ({state:?}); it must be started before it can become ready")]
    NotRunning { node: NodeId, state: NodeState },
    #[error("{node}: its address {address} is taken by {by}; stop that process and run again")]
    AddressTaken {
        node: NodeId,
        address: SocketAddr,
        by: String,
    },
    #[error("unknown node {0}")]
    UnknownNode(String),
    #[error("the cluster is shutting down; {0} cannot be restarted")]
    ShuttingDown(NodeId),
    #[error("the probe of a node panicked: {0}; this is a bug in the target's adapter")]
    Probe(String),
}

impl ClusterError {
    pub(crate) fn is_wrong_address(&self) -> bool {
        matches!(self, Self::NotReady { nodes, .. } if nodes.iter().any(|it| it.listens_elsewhere))
    }

    /// Builds the error for a spawn that failed with "not found". The missing file is either the
    /// program or `/dev/null`, its standard input.
    pub(super) fn file_not_found(node: NodeId, program: PathBuf) -> Self {
        if Path::new("/dev/null").exists() {
            return Self::ProgramNotFound { node, program };
        }
        Self::Spawn {
            node,
            program,
            cause: io::Error::other("there is no /dev/null; mount /dev"),
        }
    }
}

fn quote_last_lines(last_lines: &str) -> String {
    if last_lines.is_empty() {
        return "; it printed nothing".into();
    }
    let mut text = String::from("; its last lines:");
    for line in last_lines.lines() {
        let _ = write!(text, "\n    {line}");
    }
    text
}

/// The advice for a server whose log reports that its address is in use.
fn address_in_use_advice(line: &str) -> String {
    format!(
        "its log says {line:?}: all nodes use the same port on this machine, each on its own host \
         address. Make the server listen on `{{{{node.host}}}}`, not on all addresses; or set `fabric: switch` \
         in the run, which gives each node a network of its own"
    )
}

/// The advice for nodes that are not ready. A common cause is listening on the wrong address.
fn not_ready_advice(nodes: &[UnreadyNode]) -> String {
    if let Some(line) = nodes.iter().find_map(|node| node.taken.as_deref()) {
        return address_in_use_advice(line);
    }
    let refused = |node: &UnreadyNode| node.detail.contains(Errno::ECONNREFUSED.desc());
    let advice = if nodes
        .iter()
        .any(|node| refused(node) && node.has_literal_ports)
    {
        "nothing listens there: `client_ports` must list the port at which each node serves clients, in \
         the order of the nodes. If a node just needs longer, raise `ready:` or `recovery:` in the suite"
    } else if nodes.iter().any(refused) {
        "nothing listens there: pass the node both its host and its port, and make it listen \
         on that host, not on 127.0.0.1. Or keep its ports of localhost, and list each node's command and \
         port instead: `commands: [./kv 8001, ./kv 8002]` and `client_ports: [8001, 8002]`. If the node just needs longer, raise `ready:` or `recovery:` in \
         the suite"
    } else if nodes.iter().any(|node| node.probe_fault.is_some()) {
        "make that command exit by itself, with a short answer. If it waits for nodes that need longer, \
         raise `ready:` or `recovery:` in the suite"
    } else {
        "raise `ready:` or `recovery:` in the suite if the nodes need longer"
    };
    advice.into()
}

fn describe_unready_nodes(nodes: &[UnreadyNode]) -> String {
    let descriptions = nodes.iter().map(|unready| {
        let detail = match unready.detail.as_str() {
            "" => "no probe was answered",
            detail => detail,
        };
        if unready.probe_fault.is_some() {
            return format!("{} ({detail})", unready.node);
        }
        format!("{} ({detail}; see {})", unready.node, unready.log.display())
    });
    descriptions.collect::<Vec<_>>().join(", ")
}
