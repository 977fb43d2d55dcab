//! When each fault was active, and whom it could reach.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use crate::history::endpoint::CLIENTS;
use crate::history::fault_type::FaultReach;
use crate::{FaultEvent, FaultPhase, FaultSpan, History, Nanos, NodeId};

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

    /// The faults that could affect a node, or the [`CLIENTS`], at any of these times. Clients are not told
    /// apart: each may talk to any node, and wait for the lock of any other.
    pub fn reaching(
        &self,
        endpoint: &str,
        during: RangeInclusive<Nanos>,
    ) -> impl Iterator<Item = &FaultSpan> {
        self.injected().filter(move |span| {
            span.from <= *during.end() && *during.start() <= span.end() && span.can_reach(endpoint)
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

    /// What happens to a node also affects its peers, the nodes that depend on it, and their clients.
    fn can_reach(&self, endpoint: &str) -> bool {
        let is_client_link = |(from, to): &(NodeId, NodeId)| [&**from, &**to].contains(&CLIENTS);
        match self.fault_type().reach() {
            FaultReach::Holders => endpoint == CLIENTS,
            FaultReach::Links
                if !self.links.is_empty() && self.links.iter().all(is_client_link) =>
            {
                self.strikes(endpoint)
            }
            FaultReach::Nodes | FaultReach::Links | FaultReach::Anything => true,
        }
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
    if !event.proof.is_null() {
        span.proof.push(event.proof.clone());
    }
    span.bit = event.bit.or(span.bit);
    if event.phase == FaultPhase::Healed {
        span.to = Some(time);
    }
}
