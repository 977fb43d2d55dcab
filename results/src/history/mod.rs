//! What happened in a run: the operations of clients, and the actions of the nemesis.
//!
//! A [`History`] is well-formed by construction, and checkers rely on it: indexes increase from 0,
//! with gaps where events of an imported file were ignored; time never runs backwards; a process has
//! at most one outstanding operation; each completion has an invocation; and a process does nothing
//! after an operation with an unknown outcome.

pub mod assumptions;
mod builder;
pub mod event;
pub mod fault;
pub(crate) mod ignored;
pub mod journal;
pub mod long;
pub mod message;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use crate::history::event::HistoryEvent;
use crate::history::fault::{
    FaultEvent, FaultPhase, FaultSpan, LeaderEvent, MachineStall, NodeEvent, covered,
};
use crate::operation::{Answer, Operation, Outcome};
use crate::{Nanos, NodeId, Scalar};
pub use builder::HistoryBuilder;

earlier_names!(history);

/// Higher times are positions of events. As a time, this is the 146th year of a run.
const EVENTS: Nanos = 1 << 62;
/// Higher times are numbers of lines.
const LINES: Nanos = EVENTS | 1 << 61;

/// The index and the time of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EventStamp {
    /// Defines the order of events. Checkers compare indexes, never times.
    pub index: u64,
    /// Nanoseconds since the run's origin.
    pub time: Nanos,
}

/// The place of an event in a file without times.
///
/// Checkers order events by index, but name them by time. In such a history, positions are stored as
/// very high times ([`as_time`](Self::as_time)), so that verdicts name lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventPosition {
    /// The line on which it begins, from 1.
    Line(u64),
    /// The number of events before it.
    Event(u64),
}

impl EventPosition {
    /// Converts a time back; `None` if it is a real time.
    pub const fn of(time: Nanos) -> Option<Self> {
        match time {
            LINES.. => Some(Self::Line(time - LINES)),
            EVENTS.. => Some(Self::Event(time - EVENTS)),
            _ => None,
        }
    }

    /// The time that represents this position.
    pub const fn as_time(self) -> Nanos {
        match self {
            Self::Line(line) => LINES.saturating_add(line),
            Self::Event(event) => EVENTS | event & (LINES - EVENTS - 1),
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
    /// The client, or [`Call::BEFORE`].
    pub process: u64,
    /// The node to which the client is bound, if any.
    pub node: Option<NodeId>,
    /// What the client invoked.
    pub operation: Operation,
    /// The event of the invocation.
    pub invoked: EventStamp,
    /// The event of the completion; `None` if the record ends first.
    pub completed: Option<EventStamp>,
    /// [`Outcome::Info`] with the code `open` if the record ends before the completion.
    pub outcome: Outcome,
    /// How many events [`History::preceded_by`] put before the record, which indexes include.
    pub moved: u64,
}

impl Call {
    /// The process of the operations that create the initial state.
    pub const BEFORE: u64 = u64::MAX;

    /// The index of the invocation in the record, by which verdicts name a call. Checkers compare
    /// `invoked` instead, which also counts events before the record.
    pub const fn event(&self) -> u64 {
        self.invoked.index.saturating_sub(self.moved)
    }

    /// Whether the record has this call, so that it does not only create the initial state.
    pub const fn is_recorded(&self) -> bool {
        self.invoked.index >= self.moved
    }

    /// The index of the event after which the operation can no longer take effect: its completion.
    /// `None` if the outcome is unknown, since it may still take effect at any time.
    pub fn returned(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Info(_) => None,
            Outcome::Ok(_) | Outcome::Fail(_) => self.completed.map(|stamp| stamp.index),
        }
    }

    /// Whether it certainly took effect.
    pub const fn is_ok(&self) -> bool {
        matches!(self.outcome, Outcome::Ok(_))
    }

    /// Whether it certainly had no effect.
    pub const fn is_fail(&self) -> bool {
        matches!(self.outcome, Outcome::Fail(_))
    }

    /// Whether it is unknown if it took effect.
    pub const fn is_info(&self) -> bool {
        matches!(self.outcome, Outcome::Info(_))
    }
}

impl fmt::Display for Call {
    /// The operation and its outcome: `read k1 → 5`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{} {}", self.operation, self.outcome);
        f.write_str(text.trim_end())
    }
}

/// An event breaks a rule of the [module's description](self).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("event {index}: {reason}")]
pub struct HistoryError {
    /// The index of the event.
    pub index: u64,
    /// The broken rule, in a phrase.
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
}

impl History {
    /// Builds a history of these events.
    ///
    /// # Errors
    /// The first event that breaks a rule of the [module's description](self).
    pub fn from_events(
        events: impl IntoIterator<Item = HistoryEvent>,
    ) -> Result<Self, HistoryError> {
        let mut builder = HistoryBuilder::default();
        for event in events {
            builder.push(event)?;
        }
        Ok(builder.finish())
    }

    /// Every call, in the order of invocation.
    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    /// Puts operations of [`Call::BEFORE`] before this history, one after the other, to create an
    /// initial state. The indexes of all other events increase by two for each of them;
    /// [`Call::event`] returns the original ones.
    #[must_use]
    pub fn preceded_by(&self, operations: Vec<Operation>) -> Self {
        let moved = 2 * operations.len() as u64;
        let stamp = |index: u64| EventStamp { index, time: 0 };
        let before = (0..)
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
        let move_on = |stamp: &mut EventStamp| stamp.index += moved;
        let own = self.calls.iter().cloned().map(|mut call| {
            move_on(&mut call.invoked);
            call.completed.as_mut().map(move_on);
            call.moved += moved;
            call
        });
        let mut whole = self.with_calls(before.chain(own).collect());
        whole.end.as_mut().map(move_on);
        whole
    }

    /// The call whose invocation has this index in the record.
    pub fn call_at(&self, event: u64) -> Option<&Call> {
        let moved = self.calls.last()?.moved;
        let index = event.checked_add(moved)?;
        let at = self
            .calls
            .binary_search_by_key(&index, |call| call.invoked.index)
            .ok()?;
        self.calls.get(at)
    }

    /// A history of some of the calls, which keep their indexes and times.
    #[must_use]
    pub fn only(&self, keep: impl Fn(&Call) -> bool) -> Self {
        let calls = self.calls.iter().filter(|call| keep(call));
        self.with_calls(calls.cloned().collect())
    }

    /// A copy in which `change` was applied to each call. It must keep their indexes.
    #[must_use]
    pub fn map_calls(&self, change: impl FnMut(&mut Call)) -> Self {
        let mut copy = self.clone();
        copy.calls.iter_mut().for_each(change);
        copy
    }

    /// Replaces the calls, and keeps the events of the nemesis.
    fn with_calls(&self, calls: Vec<Call>) -> Self {
        Self {
            calls,
            faults: self.faults.clone(),
            fault_times: self.fault_times.clone(),
            nodes: self.nodes.clone(),
            standstills: self.standstills.clone(),
            leaders: self.leaders.clone(),
            end: self.end,
        }
    }

    /// Changes every call by what an imported file tells only at its end.
    pub(crate) fn settle(&mut self, timed: bool, mut settle: impl FnMut(&mut Call)) {
        let position = |stamp: &mut EventStamp| stamp.time = stamp.index;
        for call in &mut self.calls {
            settle(call);
            if !timed {
                position(&mut call.invoked);
                call.completed.as_mut().map(position);
            }
        }
        if !timed {
            self.end.as_mut().map(position);
        }
    }

    /// The keys of all single operations, which transactions are not.
    pub fn keys(&self) -> BTreeSet<&Scalar> {
        let keys = self.calls.iter().filter_map(|call| call.operation.key());
        keys.collect()
    }

    /// A history for each key of a single operation. Each has all events of the nemesis.
    pub fn by_key(&self) -> impl Iterator<Item = (&Scalar, Self)> {
        let mut objects: BTreeMap<&Scalar, Vec<&Call>> = BTreeMap::new();
        for call in &self.calls {
            if let Some(key) = call.operation.key() {
                objects.entry(key).or_default().push(call);
            }
        }
        objects
            .into_iter()
            .map(|(key, calls)| (key, self.with_calls(calls.into_iter().cloned().collect())))
    }

    /// Replaces the times of events by their indexes. If `time` returns `None`, an event keeps its own.
    pub(crate) fn set_times(&mut self, time: impl Fn(u64) -> Option<Nanos>) {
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

    /// All stalls with the times at which they ended, in order.
    pub fn standstills(&self) -> &[(Nanos, MachineStall)] {
        &self.standstills
    }

    /// The stalls of the machine itself, without those in which only nodes waited.
    pub fn machine_stalls(&self) -> impl Iterator<Item = &(Nanos, MachineStall)> {
        self.standstills
            .iter()
            .filter(|(_, still)| still.is_of_machine())
    }

    /// How long the machine stalled or kept nodes waiting between two times.
    pub fn stood_still(&self, from: Nanos, to: Nanos) -> Nanos {
        self.standstills_covered(from, to, |_| true)
    }

    /// Like [`stood_still`](Self::stood_still), for some kinds of stalls only.
    pub fn standstills_covered(
        &self,
        from: Nanos,
        to: Nanos,
        is_counted: impl Fn(&MachineStall) -> bool,
    ) -> Nanos {
        let spans = self
            .standstills
            .iter()
            .filter(|(_, still)| is_counted(still));
        let spans = spans.map(|(end, still)| (end.saturating_sub(still.lasted), *end));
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

    /// All faults from their injection to their healing, in the order of injection.
    pub fn fault_spans(&self) -> Vec<FaultSpan> {
        let mut spans: Vec<FaultSpan> = Vec::new();
        let mut by_id: HashMap<u64, usize> = HashMap::new();
        for (time, event) in self.fault_events() {
            let at = *by_id.entry(event.id).or_insert_with(|| {
                spans.push(FaultSpan {
                    fault: event.fault.clone(),
                    id: event.id,
                    from: time,
                    ..FaultSpan::default()
                });
                spans.len() - 1
            });
            if let Some(span) = spans.get_mut(at) {
                extend_span(span, time, event);
            }
        }
        spans
    }
}

/// Adds an event to a span. Healing is repeated at the end, so only the first one counts.
fn extend_span(span: &mut FaultSpan, time: Nanos, event: &FaultEvent) {
    if span.to.is_some() {
        return;
    }
    if !event.nodes.is_empty() {
        span.nodes.clone_from(&event.nodes);
    }
    if !event.links.is_empty() {
        span.links.clone_from(&event.links);
    }
    if !event.what.is_empty() {
        span.what.clone_from(&event.what);
    }
    if event.skipped.is_some() {
        span.skipped.clone_from(&event.skipped);
    }
    if !event.proof.is_null() {
        span.proof.push(event.proof.clone());
    }
    span.bit = event.bit.or(span.bit);
    if event.phase == FaultPhase::Healed {
        span.to = Some(time);
    }
}
