//! What happened in a run: the operations of clients, and the actions of the nemesis.
//!
//! A [`History`] is well-formed by construction, and checkers rely on these rules:
//!
//! - Indexes increase from 0. They have gaps only where events of an imported file were ignored.
//! - Time never runs backwards.
//! - A process has at most one outstanding operation.
//! - Each completion has an invocation.
//! - A process invokes nothing after an operation with an unknown outcome.

pub mod assumptions;
mod builder;
pub mod endpoint;
pub mod event;
pub mod fault;
pub mod fault_type;
pub mod holds;
pub(crate) mod ignored;
pub mod journal;
pub mod long;
pub mod message;
pub mod notes;
pub mod operator;
pub mod points;
pub mod replica;
pub mod request;
pub mod suspensions;
pub mod timeline;
pub mod times;
pub mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::history::event::HistoryEvent;
use crate::history::fault::{
    Action, ActionImpact, FaultEvent, FaultSpan, LeaderEvent, MachineStall, NodeEvent, covered,
};
use crate::operation::doubt::Doubt;
use crate::operation::{Answer, Operation, Outcome};
use crate::{Nanos, NodeId, Scalar};
pub use builder::HistoryBuilder;

/// In a history without timestamps, the time `EVENT_BASE + n` stands for event number `n`; see
/// [`EventPosition`]. Real times never get this large, since that would take 146 years.
const EVENT_BASE: Nanos = 1 << 62;
/// In a history without timestamps, the time `LINE_BASE + n` stands for line `n` of the file.
const LINE_BASE: Nanos = EVENT_BASE | 1 << 61;

/// The index and the time of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EventStamp {
    /// The event's position in the history, which defines the order of events. Checkers order
    /// events by index, never by time.
    pub index: u64,
    /// Nanoseconds since the run's origin.
    pub time: Nanos,
}

/// The position of an event in a file that has no timestamps.
///
/// Verdicts refer to events by their time. If a file has no timestamps, each event's position is
/// encoded as a very large time ([`as_time`](Self::as_time)), so that verdicts can print a line or
/// event number instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventPosition {
    /// The line on which the event starts, from 1.
    Line(u64),
    /// The number of preceding events in the file.
    Event(u64),
}

impl EventPosition {
    /// Decodes a position from a time; `None` if it is a real time.
    pub const fn of(time: Nanos) -> Option<Self> {
        match time {
            LINE_BASE.. => Some(Self::Line(time - LINE_BASE)),
            EVENT_BASE.. => Some(Self::Event(time - EVENT_BASE)),
            _ => None,
        }
    }

    /// The time that represents this position.
    pub const fn as_time(self) -> Nanos {
        match self {
            Self::Line(line) => LINE_BASE.saturating_add(line),
            Self::Event(event) => EVENT_BASE | event & (LINE_BASE - EVENT_BASE - 1),
        }
    }
}

impl fmt::Display for EventPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(f, "line {line}"),
            Self::Event(event) => write!(f, "event {event}"),
        }
    }
}

/// One operation of one client from invocation to completion.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// The client's process number, or [`Call::BEFORE`] for a call that creates the initial state.
    pub process: u64,
    /// The node to which the client is bound, if any.
    pub node: Option<NodeId>,
    /// What the client invoked.
    pub operation: Operation,
    /// The event of the invocation.
    pub invoked: EventStamp,
    /// The event of the completion; `None` if the record ends first.
    pub completed: Option<EventStamp>,
    /// The outcome of the operation. If the history ends before the completion, this is
    /// [`Outcome::Info`] with the code `open`.
    pub outcome: Outcome,
    /// The number of events that [`History::preceded_by`] inserted at the start of the history. The
    /// indexes in `invoked` and `completed` are shifted by this amount.
    #[doc(hidden)]
    pub moved: u64,
}

impl Call {
    /// Whether the operation definitely took effect.
    pub const fn is_ok(&self) -> bool {
        matches!(self.outcome, Outcome::Ok(_))
    }

    /// Whether the operation definitely had no effect.
    pub const fn is_fail(&self) -> bool {
        matches!(self.outcome, Outcome::Fail(_))
    }

    /// Whether the outcome is indeterminate.
    pub const fn is_info(&self) -> bool {
        matches!(self.outcome, Outcome::Info(_))
    }
}

#[doc(hidden)]
impl Call {
    /// The process number of the synthetic operations that create the initial state, before the
    /// recorded history begins.
    pub const BEFORE: u64 = u64::MAX;

    /// The index of the invocation event in the recorded history. Verdicts identify a call by this
    /// index. To order calls, checkers use `invoked.index` instead, which also counts the synthetic
    /// events that create the initial state.
    pub const fn event(&self) -> u64 {
        self.invoked.index.saturating_sub(self.moved)
    }

    /// Whether this call is part of the record, as opposed to one that creates the initial state.
    pub const fn is_recorded(&self) -> bool {
        self.invoked.index >= self.moved
    }

    /// Returns the index of the completion event, after which the operation can no longer take
    /// effect. Returns `None` if the outcome is indeterminate, since the operation may then take
    /// effect at any later time.
    pub fn returned(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Info(_) => None,
            Outcome::Ok(_) | Outcome::Fail(_) => self.completed.map(|stamp| stamp.index),
        }
    }
}

impl fmt::Display for Call {
    /// Writes the operation followed by its outcome, for example `read k1 → 5`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{} {}", self.operation, self.outcome);
        f.write_str(text.trim_end())
    }
}

/// An event violates the [well-formedness rules](self) of a history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("event {index}: {reason}")]
pub struct HistoryError {
    /// The index of the event.
    pub index: u64,
    /// A short description of the rule that the event violates.
    pub reason: String,
}

/// The calls of all clients and the events of the nemesis, in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    calls: Vec<Call>,
    faults: Vec<FaultEvent>,
    fault_times: Vec<Nanos>,
    nodes: Vec<(Nanos, NodeEvent)>,
    standstills: Vec<(Nanos, MachineStall)>,
    leaders: Vec<(Nanos, LeaderEvent)>,
    end: Option<EventStamp>,
    probed_node: Option<NodeId>,
    /// By the index of the call's invocation.
    usages: Arc<BTreeMap<u64, usage::CallUsage>>,
    /// By the same index.
    doubts: Arc<BTreeMap<u64, Vec<Doubt>>>,
}

impl History {
    /// Every call, in the order of invocation.
    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    /// The call whose invocation has this index in the record.
    pub fn call_at(&self, event: u64) -> Option<&Call> {
        let moved = self.calls.last()?.moved;
        let index = event.checked_add(moved)?;
        // Calls are sorted by invocation index.
        let position = self
            .calls
            .binary_search_by_key(&index, |call| call.invoked.index)
            .ok()?;
        self.calls.get(position)
    }

    /// The keys of all operations except transactions.
    pub fn keys(&self) -> BTreeSet<&Scalar> {
        let keys = self.calls.iter().filter_map(|call| call.operation.key());
        keys.collect()
    }

    /// Splits the history into one history per key. Transactions are left out, and each part
    /// includes all events of the nemesis.
    pub fn by_key(&self) -> impl Iterator<Item = (&Scalar, Self)> {
        let mut objects: BTreeMap<&Scalar, Vec<&Call>> = BTreeMap::new();
        for call in &self.calls {
            if let Some(key) = call.operation.key() {
                objects.entry(key).or_default().push(call);
            }
        }
        objects.into_iter().map(|(key, calls)| {
            (
                key,
                self.clone_with_calls(calls.into_iter().cloned().collect()),
            )
        })
    }

    /// All faults from their injection to their healing, in the order of injection.
    pub fn fault_spans(&self) -> Vec<FaultSpan> {
        timeline::FaultLog::of(self).into_spans()
    }
}

#[doc(hidden)]
impl History {
    /// Builds a history from events.
    ///
    /// # Errors
    /// The first event that violates the [well-formedness rules](self).
    pub fn from_events(
        events: impl IntoIterator<Item = HistoryEvent>,
    ) -> Result<Self, HistoryError> {
        let mut builder = HistoryBuilder::default();
        for event in events {
            builder.push(event)?;
        }
        Ok(builder.finish())
    }

    /// Notes that every kind of operation succeeded at this node before the first recorded call.
    #[must_use]
    pub fn with_probed_node(mut self, node: Option<NodeId>) -> Self {
        self.probed_node = node;
        self
    }

    /// See [`with_probed_node`](Self::with_probed_node).
    pub const fn probed_node(&self) -> Option<&NodeId> {
        self.probed_node.as_ref()
    }

    /// Returns a copy of the history that begins with `operations`, to create an initial state.
    /// They run one after another in the process [`Call::BEFORE`]. Each adds two events, and so
    /// shifts the indexes of all recorded events by two; [`Call::event`] returns the original
    /// index.
    #[must_use]
    pub fn preceded_by(&self, operations: Vec<Operation>) -> Self {
        let moved = 2 * operations.len() as u64;
        let stamp = |index: u64| EventStamp { index, time: 0 };
        let setup = (0..)
            .step_by(2)
            .zip(operations)
            .map(|(at, operation)| Call {
                process: Call::BEFORE,
                node: None,
                operation,
                invoked: stamp(at),
                completed: Some(stamp(at + 1)),
                outcome: Outcome::Ok(Answer::Done),
                moved,
            });
        let shift = |stamp: &mut EventStamp| stamp.index += moved;
        let recorded = self.calls.iter().cloned().map(|mut call| {
            shift(&mut call.invoked);
            call.completed.as_mut().map(shift);
            call.moved += moved;
            call
        });
        let mut history = self.clone_with_calls(setup.chain(recorded).collect());
        history.end.as_mut().map(shift);
        history
    }

    /// A history of the calls that `keep` accepts. They keep their indexes and times.
    #[must_use]
    pub fn only(&self, keep: impl Fn(&Call) -> bool) -> Self {
        let calls = self.calls.iter().filter(|call| keep(call));
        self.clone_with_calls(calls.cloned().collect())
    }

    /// Returns a copy with `change` applied to each call. `change` must not alter indexes.
    #[must_use]
    pub fn map_calls(&self, change: impl FnMut(&mut Call)) -> Self {
        let mut copy = self.clone();
        copy.calls.iter_mut().for_each(change);
        copy
    }

    /// Returns a copy in which the actions that state no impact have this one.
    #[must_use]
    pub fn with_default_impact(&self, impact: ActionImpact) -> Self {
        let mut copy = self.clone();
        for event in &mut copy.faults {
            if Action::of(event).is_some_and(|action| action.impact.is_none()) {
                event.injection["detail"]["impact"] = serde_json::json!(impact);
            }
        }
        copy
    }

    /// Returns a new history with these calls and a copy of this history's nemesis events.
    fn clone_with_calls(&self, calls: Vec<Call>) -> Self {
        Self {
            calls,
            faults: self.faults.clone(),
            fault_times: self.fault_times.clone(),
            nodes: self.nodes.clone(),
            standstills: self.standstills.clone(),
            leaders: self.leaders.clone(),
            end: self.end,
            probed_node: self.probed_node.clone(),
            usages: Arc::clone(&self.usages),
            doubts: Arc::clone(&self.doubts),
        }
    }

    /// Applies `finalize` to every call, once an import has read its entire file. If
    /// `has_timestamps` is false, also sets the time of each client event to its index.
    pub(crate) fn finalize_calls(
        &mut self,
        has_timestamps: bool,
        mut finalize: impl FnMut(&mut Call),
    ) {
        let use_index_as_time = |stamp: &mut EventStamp| stamp.time = stamp.index;
        for call in &mut self.calls {
            finalize(call);
            if !has_timestamps {
                use_index_as_time(&mut call.invoked);
                call.completed.as_mut().map(use_index_as_time);
            }
        }
        if !has_timestamps {
            self.end.as_mut().map(use_index_as_time);
        }
    }

    /// Sets the time of each event to `time(index)`. If that is `None`, the event keeps its time.
    pub(crate) fn set_event_times(&mut self, time: impl Fn(u64) -> Option<Nanos>) {
        let calls = self.calls.iter_mut();
        let stamps = calls.flat_map(|call| [Some(&mut call.invoked), call.completed.as_mut()]);
        for stamp in stamps.chain([self.end.as_mut()]).flatten() {
            stamp.time = time(stamp.index).unwrap_or(stamp.time);
        }
    }

    /// The events of all faults with their times, in order.
    pub fn fault_events(&self) -> impl Iterator<Item = (Nanos, &FaultEvent)> {
        self.fault_times.iter().copied().zip(&self.faults)
    }

    /// The changes of nodes' states with their times, in order.
    pub fn node_events(&self) -> &[(Nanos, NodeEvent)] {
        &self.nodes
    }

    /// Returns the periods in which the machine stalled or the nodes waited for a CPU, in order.
    /// Each comes with the time at which it ended.
    pub fn standstills(&self) -> &[(Nanos, MachineStall)] {
        &self.standstills
    }

    /// The stalls of the whole machine, with their end times. Excludes periods in which the machine
    /// kept running but the nodes waited for a CPU.
    pub fn machine_stalls(&self) -> impl Iterator<Item = &(Nanos, MachineStall)> {
        self.standstills
            .iter()
            .filter(|(_, stall)| stall.is_of_machine())
    }

    /// Returns for how many nanoseconds between `from` and `to` the machine was stalled or the
    /// nodes were waiting for a CPU.
    pub fn stood_still(&self, from: Nanos, to: Nanos) -> Nanos {
        self.standstills_covered(from, to, |_| true)
    }

    /// The time between `from` and `to`, without the stalls of the whole machine.
    pub fn running_time(&self, from: Nanos, to: Nanos) -> Nanos {
        to.saturating_sub(from) - self.standstills_covered(from, to, MachineStall::is_of_machine)
    }

    /// Like [`stood_still`](Self::stood_still), but only for the stalls that `is_counted` accepts.
    pub fn standstills_covered(
        &self,
        from: Nanos,
        to: Nanos,
        is_counted: impl Fn(&MachineStall) -> bool,
    ) -> Nanos {
        let spans = self
            .standstills
            .iter()
            .filter(|(_, stall)| is_counted(stall));
        let spans = spans.map(|(end, stall)| (end.saturating_sub(stall.lasted), *end));
        covered(spans.collect(), from, to)
    }

    /// The changes of leaders with their times, in order.
    pub fn leader_events(&self) -> &[(Nanos, LeaderEvent)] {
        &self.leaders
    }

    /// The last event; `None` if the history is empty.
    pub const fn end(&self) -> Option<EventStamp> {
        self.end
    }
}
