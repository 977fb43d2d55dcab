//! The events of the nemesis: faults, and changes of nodes and of the machine.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::fault_type::FaultType;
use crate::{Nanos, NodeId};

/// The phases of a fault, in order. The history has one event for each phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultPhase {
    /// The nemesis starts to inject the fault.
    #[default]
    Inject,
    /// The fault is active, or was skipped.
    Injected,
    /// The nemesis starts to heal the fault.
    Heal,
    /// The fault is healed. The event's `proof` field holds the evidence of the effect that the
    /// fault had, such as counters.
    Healed,
}

impl fmt::Display for FaultPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// An event that records one phase of a fault. In the history file, its `process` is `nemesis`, and
/// its field `f` holds the fault's name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FaultEvent {
    /// The fault's name, as in suites.
    #[serde(skip)]
    pub fault: String,
    /// The fault's sequence number in the run, from 0. All events of one fault share it.
    pub id: u64,
    /// The phase of the fault that this event records.
    pub phase: FaultPhase,
    /// The nodes that the fault targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeId>,
    /// The affected directed links, as pairs of endpoints. `clients` stands for all clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<(NodeId, NodeId)>,
    /// A short description, such as `partition {n1} | {n2,n3}`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub what: String,
    /// The reason why the fault was skipped, if it was. Set only in the phase
    /// [`FaultPhase::Injected`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
    /// Evidence that the fault took effect, or that it was [healed](FaultPhase::Healed), such as
    /// process ids, byte counts or other counters.
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub proof: Json,
    /// Whether the fault took effect, according to the evidence in the field `proof`. Set only in
    /// the phase [`FaultPhase::Healed`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bit: Option<bool>,
    /// The choices that the nemesis has made for the fault, up to this event. `tribunal replay` repeats
    /// them. Set only in the phases [`FaultPhase::Inject`] and [`FaultPhase::Injected`].
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub injection: Json,
}

impl FaultEvent {
    pub fn fault_type(&self) -> FaultType {
        FaultType::of(&self.fault)
    }

    /// The description, or the fault's name if there is none.
    pub fn description(&self) -> &str {
        description_or_name(&self.what, &self.fault)
    }
}

/// The traffic that the fabric saw although a fault should have prevented it. If there was any, this is
/// the `proof` of the phase [`FaultPhase::Heal`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObservedTraffic {
    /// How many new requests each killed or paused node answered.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub answers_while_down: BTreeMap<NodeId, u64>,
    /// How many chunks, packets or messages each cut link delivered. Keys have the form `n1→n2`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub deliveries_while_cut: BTreeMap<String, u64>,
}

impl ObservedTraffic {
    /// The traffic that an event records, if any.
    pub fn from_event(event: &FaultEvent) -> Option<Self> {
        (event.phase == FaultPhase::Heal).then(|| Self::deserialize(&event.proof).ok())?
    }
}

fn description_or_name<'a>(description: &'a str, fault: &'a str) -> &'a str {
    if description.is_empty() {
        fault
    } else {
        description
    }
}

/// The state of a node, as the controller sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// The node's process was started, but does not respond yet.
    Starting,
    /// The node passed the readiness probe.
    Ready,
    /// A signal stopped the process; it can be resumed.
    Paused,
    /// The controller killed the node.
    Killed,
    /// The process exited by itself, which is a violation.
    Died,
    /// The node did not become ready after all faults were healed, which is a violation.
    Unresponsive,
    /// The controller stopped the node at the end of the run, or the node exited as its settings
    /// or a change of members allow. The event's detail then says so.
    Stopped,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A state change of a node, recorded with process `nemesis` and `f` = `node`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct NodeEvent {
    #[serde(skip)]
    pub node: NodeId,
    pub state: NodeState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// The exit status or the last output, if there is any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
    /// How long the controller waited for the node to become ready, in nanoseconds, excluding
    /// machine stalls. Set only for [`NodeState::Unresponsive`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub had: Option<Nanos>,
}

impl NodeEvent {
    #[doc(hidden)]
    pub fn is_freeze(&self) -> bool {
        self.state == NodeState::Paused && self.detail == FROZEN
    }
}

/// The detail of a [`NodeState::Paused`] event that is no fault: the run has stopped at its first anomaly.
pub const FROZEN: &str = "frozen by Tribunal";

/// The detail of a [`NodeState::Starting`] event ends with this if the node's process holds the locks
/// of its clients, so that its exit may release them.
pub const HOLDS_CLIENT_LOCKS: &str = "its clients' locks end with this process";

/// An exit at which the controller lost track of the node's processes. It is recorded as
/// [`NodeState::Killed`] with its text as the detail, so that earlier releases can read the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UntrackedExit<'a> {
    pub error: &'a str,
}

impl<'a> UntrackedExit<'a> {
    const PREFIX: &'static str = "some of its processes may have survived: ";

    pub fn of(event: &'a NodeEvent) -> Option<Self> {
        let error = event.detail.strip_prefix(Self::PREFIX)?;
        (event.state == NodeState::Killed).then_some(Self { error })
    }
}

impl fmt::Display for UntrackedExit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, self.error)
    }
}

/// An exit that may be deliberate, because the node's disk stalled. It is recorded as
/// [`NodeState::Killed`], with its text after the exit status in the detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StallExit<'a> {
    /// The crash lines that the process logged after the stall began.
    pub crash_lines: &'a str,
}

impl<'a> StallExit<'a> {
    const PREFIX: &'static str = "exited after its disk stalled\n";

    pub fn of(event: &'a NodeEvent) -> Option<Self> {
        let crash_lines = event
            .detail
            .split_once('\n')?
            .1
            .strip_prefix(Self::PREFIX)?;
        (event.state == NodeState::Killed).then_some(Self { crash_lines })
    }
}

impl fmt::Display for StallExit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", Self::PREFIX, self.crash_lines)
    }
}

/// An exit that a service's settings or a fault allow. It is recorded as [`NodeState::Stopped`] with
/// a prefix in the detail, so that earlier releases can read the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelfExit {
    /// The service is restarted by its policy.
    Restart,
    /// The service has done its work, and stays down.
    Completion,
    /// The service has done its work, and its policy runs it again.
    Repetition,
    /// The service has failed to do work that no other service requires, and stays down.
    OptionalFailure,
    /// The node was asked to leave the cluster, or is no member.
    Removal,
    /// The node has not managed to join the cluster.
    FailedJoin,
    /// The node does not run with its damaged files.
    Refusal,
}

impl SelfExit {
    const fn prefix(self) -> &'static str {
        match self {
            Self::Restart => "will restart: ",
            Self::Completion => "completed: ",
            Self::Repetition => "completed, will restart: ",
            Self::OptionalFailure => "failed, but is optional: ",
            Self::Removal => "left the cluster: ",
            Self::FailedJoin => "did not join: ",
            Self::Refusal => "refused its damaged files: ",
        }
    }

    /// The kind of exit that an event records, if it records one.
    pub fn of(event: &NodeEvent) -> Option<Self> {
        let all = [
            Self::Restart,
            Self::Completion,
            Self::Repetition,
            Self::OptionalFailure,
            Self::Removal,
            Self::FailedJoin,
            Self::Refusal,
        ];
        let kind = all
            .into_iter()
            .find(|it| event.detail.starts_with(it.prefix()));
        kind.filter(|_| event.state == NodeState::Stopped)
    }

    /// The start of the event's detail, given the exit status.
    pub fn describe(self, exit_status: &str) -> String {
        format!("{}{exit_status}", self.prefix())
    }

    /// Whether the node is *absent*: it owes nothing until the nemesis starts it again.
    pub fn is_absence(self) -> bool {
        matches!(self, Self::Removal | Self::FailedJoin | Self::Refusal)
    }

    /// Whether the service is started again.
    pub fn is_restarted(self) -> bool {
        matches!(self, Self::Restart | Self::Repetition)
    }
}

/// A period in which the machine stalled or was too busy to run the nodes. The system under test is
/// not to blame for delays in it. Recorded at the end of the stall, with process `nemesis` and `f`
/// = `machine`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineStall {
    /// The resource that stalled: `disk`, `processor` or [`MachineStall::NODES`].
    pub what: String,
    /// The duration of the stall, in nanoseconds.
    pub lasted: Nanos,
}

impl MachineStall {
    /// The value of `what` if the machine kept running, but other processes starved the nodes of
    /// CPU. `lasted` is then an upper bound on the total time that all nodes waited.
    pub const NODES: &str = "nodes";

    /// The value of `what` if the controller did not run, as after Ctrl-Z.
    pub const PROCESSOR: &str = "processor";

    /// Whether the machine itself stalled, and not only the nodes.
    pub fn is_of_machine(&self) -> bool {
        self.what != Self::NODES
    }
}

/// Returns how many nanoseconds between `from` and `to` are covered by at least one of `spans`.
/// Each span is a start time and an end time.
pub fn covered(mut spans: Vec<(Nanos, Nanos)>, from: Nanos, to: Nanos) -> Nanos {
    spans.sort_unstable();
    // Visit the spans in order of their start. Skip any time before `covered_until`, because it was
    // already counted or lies before `from`.
    let (mut sum, mut covered_until) = (0, from);
    for (start, end) in spans {
        let end = end.min(to);
        sum += end.saturating_sub(start.max(covered_until));
        covered_until = covered_until.max(end);
    }
    sum
}

/// A node gained or lost leadership, according to its own status. Several nodes may claim it at the
/// same time. Recorded with process `nemesis` and `f` = `leader`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LeaderEvent {
    /// The name of the node.
    #[serde(skip)]
    pub node: NodeId,
    /// Whether the node is leader from now on.
    pub leads: bool,
    /// The status that the node reported; empty if it reported none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// The period from a fault's injection to its healing, assembled from the fault's events.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct FaultSpan {
    pub fault: String,
    pub id: u64,
    /// When the nemesis started to inject the fault.
    pub from: Nanos,
    /// When the fault was healed; `None` if it was still active at the end of the history.
    pub to: Option<Nanos>,
    pub nodes: Vec<NodeId>,
    pub links: Vec<(NodeId, NodeId)>,
    /// A short description, such as `partition {n1} | {n2,n3}`.
    pub what: String,
    /// Why the fault was skipped, if it was.
    pub skipped: Option<String>,
    /// Whether the evidence in `proof` shows that the fault took effect; `None` if the history ends
    /// before that is known.
    pub bit: Option<bool>,
    /// The evidence that was recorded when the fault was injected and when it was healed.
    pub proof: Vec<Json>,
    #[doc(hidden)]
    #[serde(skip)]
    pub action: Option<Action>,
}

/// What a suite says that an action may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ActionImpact {
    /// It may interrupt the service, but must end no session and lose no update.
    Routine,
    /// Like a crash, it may end sessions, and lose what `may_lose_ms` allows.
    Destructive,
}

/// A command that has no `heal`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Action {
    pub label: String,
    pub impact: Option<ActionImpact>,
}

/// The key in a proof for the holder of a lock that the fault has struck.
pub const HOLDER: &str = "holder";

/// The key in a proof that says how the fault fell short of its description, as when a wait ran out.
pub const INCOMPLETE: &str = "incomplete";
/// The key in a proof that is true if the injection was given up after it may have acted. Such a fault
/// disturbs the system, but does not count as tested.
pub const ABANDONED: &str = "abandoned";
/// The key in a proof that is true if the fault had no effect, because nothing uses the group of its nodes.
pub const UNUSED_GROUP: &str = "unused_group";
/// The key in the proof of a clock fault that says why a node's timed waits may not have followed its clocks.
pub const UNTRANSLATED_DEADLINES: &str = "untranslated_deadlines";

/// How a fault fell short of its description.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortfall {
    /// See [`ABANDONED`].
    Abandoned,
    /// See [`INCOMPLETE`].
    Incomplete,
    /// See [`UNUSED_GROUP`].
    WithoutEffect,
}

impl Shortfall {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Abandoned => ABANDONED,
            Self::Incomplete => INCOMPLETE,
            Self::WithoutEffect => "without effect",
        }
    }

    /// The subject of the gap for a type of fault.
    pub fn subject(self, fault: &str) -> String {
        format!("{} {fault}", self.name())
    }
}

/// The key in a proof for the damaged files that a node had not changed since its first start.
pub const LOST_SETUP: &str = "lost_setup";

#[doc(hidden)]
impl FaultSpan {
    pub fn fault_type(&self) -> FaultType {
        FaultType::of(&self.fault)
    }

    /// See [`INCOMPLETE`].
    pub fn shortfall(&self) -> Option<&str> {
        self.proof.iter().find_map(|it| it[INCOMPLETE].as_str())
    }

    /// Describes what a power failure destroyed, with a space before each sentence. Of a long series,
    /// it describes the first failure with losses, which hit the running node, and the last two,
    /// which left the files of the final restart.
    pub fn describe_losses(&self) -> String {
        let series = self.proof.iter().filter_map(|it| it["crashes"].as_array());
        let mut sentences = Vec::from_iter(self.describe_unsynced_files());
        for (restarts, crash) in series.flatten().enumerate() {
            let losses = crash["losses"].as_array().into_iter().flatten();
            let losses = crate::text::join(losses.filter_map(Json::as_str), "; ");
            match restarts {
                _ if losses.is_empty() => {}
                0 => sentences.push(format!(" Losses: {losses}.")),
                _ => sentences.push(format!(" Losses after restart {restarts}: {losses}.")),
            }
        }
        if let omitted @ 1.. = sentences.len().saturating_sub(3) {
            let plural = if omitted == 1 { "" } else { "s" };
            let count = format!(" {omitted} more power failure{plural} had losses.");
            sentences.splice(1..=omitted, [count]);
        }
        sentences.concat()
    }

    /// The files that `lose-unsynced` has changed, the emptied ones first.
    fn describe_unsynced_files(&self) -> Option<String> {
        let mut files = Vec::new();
        for (node, proof) in self.proof.iter().filter_map(Json::as_object).flatten() {
            let place = if self.nodes.len() > 1 {
                format!(" on {node}")
            } else {
                String::new()
            };
            for (file, lost) in proof["lost"].as_object().into_iter().flatten() {
                let (before, after) = (lost["length_before"].as_u64()?, lost["length"].as_u64()?);
                let change = if before != after {
                    format!("went from {before} to {after} bytes")
                } else if lost["pages"] != 0 {
                    "lost its unsynced writes".to_owned()
                } else {
                    continue;
                };
                files.push((after > 0, format!("`{file}`{place} {change}")));
            }
        }
        files.sort();
        let list = crate::text::list_first(files.iter().map(|it| &it.1), 3);
        (!files.is_empty()).then(|| format!(" Losses: {list}."))
    }

    /// See [`UNUSED_GROUP`].
    pub fn has_unused_group(&self) -> bool {
        self.proof.iter().any(|proof| proof[UNUSED_GROUP] == true)
    }

    /// See [`ABANDONED`].
    pub fn is_abandoned(&self) -> bool {
        self.proof.iter().any(|it| it[ABANDONED] == true)
    }

    /// The description, or the fault's name if there is none.
    pub fn description(&self) -> &str {
        description_or_name(&self.what, &self.fault)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn covered_counts_overlaps_once_and_clips_to_the_interval() {
        let spans = || vec![(40, 60), (0, 10), (5, 20), (45, 50), (90, 200)];
        assert_eq!(covered(spans(), 0, 100), 20 + 20 + 10);
        assert_eq!(covered(spans(), 15, 55), 5 + 15);
        assert_eq!(covered(spans(), 60, 90), 0);
        assert_eq!(covered(Vec::new(), 0, 100), 0);
    }

    #[test]
    fn the_losses_of_a_series_of_power_failures_are_bounded() {
        let describe = |series: &[&[&str]]| {
            let crashes = series.iter().map(|losses| json!({ "losses": losses }));
            let crashes: Vec<_> = crashes.collect();
            FaultSpan::describe_losses(&FaultSpan {
                proof: vec![json!({ "crashes": crashes })],
                ..FaultSpan::default()
            })
        };
        assert_eq!(
            describe(&[&[], &["a", "b"]]),
            " Losses after restart 1: a; b."
        );
        assert_eq!(
            describe(&[&["a"], &["b"], &["c"], &["d"], &["e"]]),
            " Losses: a. 2 more power failures had losses. Losses after restart 3: d. \
             Losses after restart 4: e."
        );
    }

    #[test]
    fn an_untracked_exit_is_read_from_its_event() {
        let exit = UntrackedExit { error: "no reaper" };
        let event = |state, detail: &str| NodeEvent {
            node: "n1".into(),
            state,
            pid: None,
            detail: detail.into(),
            had: None,
        };
        let detail = exit.to_string();
        assert_eq!(
            UntrackedExit::of(&event(NodeState::Killed, &detail)),
            Some(exit)
        );
        assert_eq!(UntrackedExit::of(&event(NodeState::Died, &detail)), None);
        assert_eq!(
            UntrackedExit::of(&event(NodeState::Killed, "signal 9")),
            None
        );
    }
}
