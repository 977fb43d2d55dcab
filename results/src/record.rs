//! The input of the checkers.

use std::fmt;

use crate::verdict::EvidenceFloor;
use crate::{Anomaly, Assumptions, History, MessageJournal, Nanos, NodeId, RunVerdict};

earlier_names!(record);

/// The beginning of a log line that reports a violation of the protocol between node and controller.
pub const VIOLATION: &str = "protocol violation:";

impl RunVerdict {
    /// The anomalies that the checkers list, by checker.
    pub fn anomalies(&self) -> impl Iterator<Item = &Anomaly> {
        self.verdicts.iter().flat_map(|verdict| &verdict.anomalies)
    }
}

/// The figure of a verdict that the claim of a pass repeats: something that the user should know.
pub const CAVEAT: &str = "caveat";

/// A line of a [`NodeLog`] that stands for lines that are not in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogGap {
    /// This many lines were examined, and report no crash.
    Uneventful(usize),
    /// Output was not checked, for this reason.
    Unchecked(String),
}

impl LogGap {
    const UNEVENTFUL: &str = "[tribunal] uneventful lines: ";
    const UNCHECKED: &str = "[tribunal] not checked: ";

    /// Parses a line; `None` if it is an ordinary one.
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

/// A node's log: its last lines, and for the checkers also earlier lines that report a failure.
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
    pub messages: MessageJournal,
    /// The evidence that the run must provide.
    pub floor: EvidenceFloor,
    /// The names of the planned faults.
    pub faults: Vec<String>,
    /// How long the system may take to serve again after everything is healed, if there is a limit.
    pub recovery: Option<Nanos>,
    /// Whether this is a complete run with nodes, faults and logs, and not only a history.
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
