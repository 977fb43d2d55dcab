//! The events of the nemesis: faults, and changes of nodes and of the machine.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::{Nanos, NodeId};

earlier_names!(history::fault);

/// The four events of a fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultPhase {
    /// The nemesis begins to inject it.
    #[default]
    Inject,
    /// It is active, or was skipped for a reason.
    Injected,
    /// The nemesis begins to heal it.
    Heal,
    /// It is healed; the proof says what effect it had.
    Healed,
}

impl fmt::Display for FaultPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// An event of a fault. Its process is `nemesis`, and its `f` is the fault's name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FaultEvent {
    /// The fault's name, as in suites.
    #[serde(skip)]
    pub fault: String,
    /// Numbers the faults of a run from 0; the events of one fault share it.
    pub id: u64,
    /// Which of the four events this is.
    pub phase: FaultPhase,
    /// The nodes it was aimed at.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeId>,
    /// The directed links that it hit, by their ends. `clients` stands for all clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<(NodeId, NodeId)>,
    /// What is done, in a short phrase: `partition {n1} | {n2,n3}`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub what: String,
    /// With [`FaultPhase::Injected`]: why the fault was skipped, if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
    /// Evidence that the fault took effect, or is [healed](FaultPhase::Healed): ids, bytes, counts.
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub proof: Json,
    /// With [`FaultPhase::Healed`]: whether the proof shows an effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bit: Option<bool>,
    /// All choices of the injection, which `replay` repeats.
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub injection: Json,
}

impl FaultEvent {
    /// What is done, or else the fault's name.
    pub fn description(&self) -> &str {
        described(&self.what, &self.fault)
    }
}

fn described<'a>(what: &'a str, fault: &'a str) -> &'a str {
    if what.is_empty() { fault } else { what }
}

/// The state of a node, as the controller sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// Its process was started, but does not answer yet.
    Starting,
    /// It answered the readiness probe.
    Ready,
    /// A signal stopped it; it can continue.
    Paused,
    /// The controller killed it.
    Killed,
    /// It ended by itself, which is a violation.
    Died,
    /// It did not become ready after everything was healed, which is a violation.
    Unresponsive,
    /// The controller stopped it at the end of the run.
    Stopped,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A node changed its state: an event of the process `nemesis` with the `f` `node`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say what they are")]
pub struct NodeEvent {
    #[serde(skip)]
    pub node: NodeId,
    pub state: NodeState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// The exit status or the last output, if there is any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// With [`NodeState::Unresponsive`]: how long the controller waited for the node, in nanoseconds,
    /// without the time in which the machine stalled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub had: Option<Nanos>,
}

/// The machine stalled, or was too busy to run the nodes: an event of the process `nemesis` with the `f`
/// `machine`, recorded at the end of the stall. The system under test is not to blame for delays
/// meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineStall {
    /// `disk`, `processor` or [`MachineStall::NODES`].
    pub what: String,
    /// The duration until this event, in nanoseconds.
    pub lasted: Nanos,
}

impl MachineStall {
    /// Nodes waited for a processor that other processes used. `lasted` is an upper bound of the sum
    /// over all nodes. The machine itself did not stall.
    pub const NODES: &str = "nodes";

    /// Whether the machine itself stalled, and not only the nodes.
    pub fn is_of_machine(&self) -> bool {
        self.what != Self::NODES
    }
}

/// How much of the time between `from` and `to` the spans cover together.
pub fn covered(mut spans: Vec<(Nanos, Nanos)>, from: Nanos, to: Nanos) -> Nanos {
    spans.sort_unstable();
    let (mut sum, mut counted) = (0, from);
    for (start, end) in spans {
        let end = end.min(to);
        sum += end.saturating_sub(start.max(counted));
        counted = counted.max(end);
    }
    sum
}

/// A node became leader or stopped being one, by its own status: an event of the process `nemesis` with
/// the `f` `leader`. Several nodes may claim to be leader at the same time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LeaderEvent {
    /// The name of the node.
    #[serde(skip)]
    pub node: NodeId,
    /// Whether it is leader from now on.
    pub leads: bool,
    /// The status that it reported, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// A fault from its injection to its healing, built from its events.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say what they are")]
pub struct FaultSpan {
    pub fault: String,
    pub id: u64,
    /// When the nemesis began to inject it.
    pub from: Nanos,
    /// When it was healed; `None` if the record ends before.
    pub to: Option<Nanos>,
    pub nodes: Vec<NodeId>,
    pub links: Vec<(NodeId, NodeId)>,
    /// What was done, in a short phrase.
    pub what: String,
    /// Why the fault was skipped, if it was.
    pub skipped: Option<String>,
    /// Whether the proof shows an effect; `None` if the record ends before it was known.
    pub bit: Option<bool>,
    /// The proofs of the injection and the healing.
    pub proof: Vec<Json>,
}

impl FaultSpan {
    /// What was done, or else the fault's name.
    pub fn description(&self) -> &str {
        described(&self.what, &self.fault)
    }
}

#[cfg(test)]
mod tests {
    use super::covered;

    #[test]
    fn what_several_spans_cover_counts_once_and_within_the_moments_only() {
        let spans = || vec![(40, 60), (0, 10), (5, 20), (45, 50), (90, 200)];
        assert_eq!(covered(spans(), 0, 100), 20 + 20 + 10);
        assert_eq!(covered(spans(), 15, 55), 5 + 15);
        assert_eq!(covered(spans(), 60, 90), 0);
        assert_eq!(covered(Vec::new(), 0, 100), 0);
    }
}
