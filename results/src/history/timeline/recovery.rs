//! The milestones of a recovery. A system can reach any of them without the later ones.
//!
//! | milestone | defined by | what depends on it |
//! |---|---|---|
//! | the victims are ready | [`NodeRecovery::ready`] | the next random fault |
//! | a victim answers | [`NodeRecovery::answered`] | the recovery times in the evidence |
//! | a write is served | [`WriteOutage::after_heal`] | the outages in the verdict |
//! | a new write is acknowledged | [`Timeline::find_server`](super::Timeline::find_server) | steps that await `serves` |
//! | the obligations are met | the checker `recovery` | the verdict; the next random fault |
//! | all nodes stay ready | the cluster's readiness probes | the final operations |
//! | the throughput is back | `report::effects` | the report |

use crate::history::endpoint::CLIENTS;
use crate::{Call, FaultSpan, History, Nanos, NodeId, NodeState, Outcome, Reason};

/// The codes of errors that result from the stored data and not from an outage. An operation that
/// fails with one of them counts as answered.
const DATA_DEPENDENT_ERRORS: [&str; 6] = [
    Reason::REFUSAL,
    Reason::LOCK_LOST,
    "precondition-failed",
    "key-does-not-exist",
    "key-already-exists",
    "txn-conflict",
];

/// Whether the system served the operation: it succeeded, or failed because of the data.
pub fn is_served(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok(_) => true,
        Outcome::Fail(reason) => DATA_DEPENDENT_ERRORS.contains(&&*reason.code),
        Outcome::Info(_) => false,
    }
}

/// What a fault did to the writes of all clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteOutage {
    /// The longest time for which clients tried to write, and none was served.
    pub length: Nanos,
    /// How long that lasted once all faults were healed.
    pub after_heal: Nanos,
    /// Failovers are not counted, since two nodes may serve in turns after a single one.
    pub has_failover: bool,
    /// The writes that were acknowledged while its nodes were down or cut off.
    pub missed_writes: u64,
}

/// When the victims of a fault came back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeRecovery {
    pub ready: Nanos,
    /// When a client first waited for one of them from then on.
    pub requested: Option<Nanos>,
    pub answered: Option<Nanos>,
}

impl NodeRecovery {
    /// `None` if the fault was never healed.
    pub fn after(fault: &FaultSpan, history: &History) -> Option<Self> {
        let mut victims = Vec::from_iter(fault.endpoints().filter(|it| ***it != *CLIENTS));
        victims.sort_unstable();
        victims.dedup();
        let ready = ready_time(history, &victims, fault.to?);
        let requested = first_pending_call_time(history, &victims, ready);
        let answered = first_answer_time(history, &victims, requested.unwrap_or(ready));
        Some(Self {
            ready,
            requested,
            answered,
        })
    }
}

/// The time at which all `affected` nodes were ready again after a fault that was healed at the
/// time `healed`. If none of them was still starting at that time, the result is `healed`.
fn ready_time(history: &History, affected: &[&NodeId], healed: Nanos) -> Nanos {
    let mut ready = healed;
    for node in affected {
        let events = history.node_events().iter();
        let own: Vec<_> = events.filter(|(_, event)| event.node == **node).collect();
        let split = own.partition_point(|(time, _)| *time <= healed);
        let before = split.checked_sub(1).and_then(|at| own.get(at));
        let waited_for = before.is_some_and(|(_, event)| event.state == NodeState::Starting);
        let next = own
            .get(split)
            .filter(|(_, event)| event.state == NodeState::Ready);
        if let (true, Some((time, _))) = (waited_for, next) {
            ready = ready.max(*time);
        }
    }
    ready
}

/// The calls that clients sent to these nodes.
fn calls_to_nodes<'a>(
    history: &'a History,
    nodes: &'a [&NodeId],
) -> impl Iterator<Item = &'a Call> {
    let is_to_nodes = move |call: &&Call| call.node.as_ref().is_some_and(|n| nodes.contains(&n));
    history.calls().iter().filter(is_to_nodes)
}

/// The earliest time at or after `from` at which a client waited for one of these nodes.
fn first_pending_call_time(history: &History, nodes: &[&NodeId], from: Nanos) -> Option<Nanos> {
    let is_open = |call: &&Call| call.completed.is_none_or(|end| end.time >= from);
    let unanswered = calls_to_nodes(history, nodes).filter(is_open);
    unanswered.map(|call| call.invoked.time.max(from)).min()
}

/// The time of the first answer from one of these nodes at or after `from`.
fn first_answer_time(history: &History, nodes: &[&NodeId], from: Nanos) -> Option<Nanos> {
    let answers = calls_to_nodes(history, nodes).filter(|call| is_served(&call.outcome));
    let times = answers.filter_map(|call| Some(call.completed?.time));
    times.filter(|time| *time >= from).min()
}
