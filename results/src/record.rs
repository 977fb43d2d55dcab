//! The input of the checkers.

use std::fmt;

use crate::verdict::EvidenceFloor;
use crate::{Assumptions, History, MessageJournal, Nanos, NodeId};

/// The prefix of a log line that reports a violation of the protocol between node and controller.
pub const VIOLATION: &str = "protocol violation:";

/// The figure of the checker `evidence` that describes the coverage of aimed faults, if it has no gap.
pub const FULL_COVERAGE: &str = "coverage";

/// The figure of the checker `stats` that counts the refusals among the failed operations.
pub const REFUSALS: &str = "refusals";

/// A placeholder in a [`NodeLog`] for lines that were omitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogGap {
    /// This many lines were scanned and showed no crash.
    Uneventful(usize),
    /// Some of the node's output was omitted without being scanned for crashes. The string gives
    /// the reason.
    Unchecked(String),
}

impl LogGap {
    const UNEVENTFUL: &str = "[tribunal] uneventful lines: ";
    const UNCHECKED: &str = "[tribunal] not checked: ";

    /// Parses a placeholder line of a log; `None` if it is an ordinary log line.
    pub fn parse(line: &str) -> Option<Self> {
        match line.strip_prefix(Self::UNEVENTFUL) {
            Some(count) => count.parse().ok().map(Self::Uneventful),
            None => Some(Self::Unchecked(line.strip_prefix(Self::UNCHECKED)?.into())),
        }
    }
}

impl fmt::Display for LogGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uneventful(count) => write!(f, "{}{count}", Self::UNEVENTFUL),
            Self::Unchecked(reason) => write!(f, "{}{reason}", Self::UNCHECKED),
        }
    }
}

/// An excerpt of a node's log: its last lines. The excerpt for the checkers also includes earlier
/// lines that report a failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeLog {
    /// The name of the node.
    pub node: NodeId,
    /// Lines of its standard error and output, the oldest first. Their number is limited.
    pub lines: Vec<String>,
}

/// Everything that a checker may use.
#[derive(Clone, Debug, Default)]
pub struct RunRecord {
    /// The operations and the events of the nemesis.
    pub history: History,
    /// The assumptions about objects and clocks.
    pub assume: Assumptions,
    /// The logs of the nodes. Empty if only a history file is judged.
    pub logs: Vec<NodeLog>,
    /// The messages between nodes. Empty if they were not recorded.
    #[doc(hidden)]
    pub messages: MessageJournal,
    /// The minimum evidence that the run must provide.
    #[doc(hidden)]
    pub floor: EvidenceFloor,
    /// The names of the planned faults.
    #[doc(hidden)]
    pub faults: Vec<String>,
    /// The maximum time, in nanoseconds, that the system may take to answer requests again after
    /// all faults are healed; `None` if there is no limit.
    #[doc(hidden)]
    pub recovery: Option<Nanos>,
    /// Whether this is a complete run with nodes, faults and logs, and not only a history.
    #[doc(hidden)]
    pub is_run: bool,
}

impl From<History> for RunRecord {
    fn from(history: History) -> Self {
        Self {
            history,
            ..Self::default()
        }
    }
}
