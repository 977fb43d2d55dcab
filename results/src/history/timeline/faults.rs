//! When each fault was active, and whom it could reach.

use std::collections::HashMap;

use crate::history::fault::{Action, HOLDER};
use crate::history::fault_type::FaultReach;
use crate::history::operator::KnownMembers;
use crate::{Call, FaultEvent, FaultPhase, FaultSpan, History, Nanos, NodeId};

#[derive(Debug, Default)]
pub struct FaultLog {
    /// In the order of injection.
    spans: Vec<FaultSpan>,
    positions: HashMap<u64, usize>,
}

impl FaultLog {
    pub fn of(history: &History) -> Self {
        let mut log = Self::default();
        for (time, event) in history.fault_events() {
            log.observe(time, event);
        }
        log
    }

    /// Returns the position of the fault in [`spans`](Self::spans).
    pub(super) fn observe(&mut self, time: Nanos, event: &FaultEvent) -> usize {
        let position = *self.positions.entry(event.id).or_insert_with(|| {
            self.spans.push(FaultSpan {
                fault: event.fault.clone(),
                id: event.id,
                from: time,
                ..FaultSpan::default()
            });
            self.spans.len() - 1
        });
        merge_into_span(&mut self.spans[position], time, event);
        position
    }

    pub fn spans(&self) -> &[FaultSpan] {
        &self.spans
    }

    pub(crate) fn into_spans(self) -> Vec<FaultSpan> {
        self.spans
    }

    /// The faults that were not skipped.
    pub fn injected(&self) -> impl Iterator<Item = &FaultSpan> {
        self.spans.iter().filter(|span| span.skipped.is_none())
    }

    /// The periods of those faults.
    pub fn periods(&self) -> impl Iterator<Item = (Nanos, Nanos)> {
        self.injected().map(FaultSpan::period)
    }

    /// The faults that were active during a call, and could reach its client.
    pub fn reaching(&self, call: &Call) -> impl Iterator<Item = &FaultSpan> {
        self.injected().filter(move |span| {
            call.completed.is_none_or(|it| span.from <= it.time)
                && call.invoked.time <= span.end()
                && span
                    .list_struck_clients()
                    .is_none_or(|it| it.contains(&call.process))
        })
    }
}

#[doc(hidden)]
impl FaultSpan {
    /// When it was healed, or else the end of time.
    pub fn end(&self) -> Nanos {
        self.to.unwrap_or(Nanos::MAX)
    }

    pub fn period(&self) -> (Nanos, Nanos) {
        (self.from, self.end())
    }

    /// Its nodes, and the ends of its links.
    pub fn endpoints(&self) -> impl Iterator<Item = &NodeId> {
        let ends = self.links.iter().flat_map(|(from, to)| [from, to]);
        self.nodes.iter().chain(ends)
    }

    pub fn strikes(&self, endpoint: &str) -> bool {
        self.endpoints().any(|it| **it == *endpoint)
    }

    /// The only clients that it could reach; `None` for all. What happens to a node or a link also affects the
    /// peers and dependants, and a library may talk to any of them.
    pub(super) fn list_struck_clients(&self) -> Option<Vec<u64>> {
        let paused = self
            .proof
            .iter()
            .filter_map(|it| it["clients"].as_array())
            .flatten();
        let holders = paused.chain(self.proof.iter().map(|it| &it[HOLDER]));
        let clients = Vec::from_iter(holders.filter_map(|it| it["process"].as_u64()));
        (self.fault_type().reach() == FaultReach::Holders && !clients.is_empty()).then_some(clients)
    }
}

/// Updates the span of a fault with one of that fault's events. All faults are healed once more at
/// the end of a run, so only a fault's first healing is recorded.
fn merge_into_span(span: &mut FaultSpan, time: Nanos, event: &FaultEvent) {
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
    if !event.proof.is_null() && KnownMembers::of(event).is_none() {
        span.proof.push(event.proof.clone());
    }
    span.action = Action::of(event).or(span.action.take());
    span.bit = event.bit.or(span.bit);
    if event.phase == FaultPhase::Healed {
        span.to = Some(time);
    }
}
