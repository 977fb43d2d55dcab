//! Each call returns.
//!
//! A suite can demand that of all calls. Otherwise it holds for a kept client that makes one call at a time.
//! Its adapter is killed after a timeout, which would hide a library that hangs for good, as when its pool is
//! exhausted. So one such call at a time is awaited beyond its timeout, while the other clients show whether
//! the system works.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use tribunal_results::history::fault_type::{FaultEffect, FaultReach, FaultType};
use tribunal_results::history::times::{DEADLINE_MARGIN, OFFER_TIME};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{
    FaultEvent, FaultPhase, Nanos, NodeEvent, NodeId, NodeState, Operation, Outcome, Reason, Scalar,
};

use super::attempt::is_timeout;
use super::obligation::{CompletedCall, Invocation, Obligations, Wait, Waiter};
use super::outage::{Outage, Subject};
use super::periods::{QuietPeriod, Stalls};
use super::policy::RecoveryPolicy;
use super::roles::{is_acquisition, kind_name, may_block};
use crate::findings::explain::format_seconds;

/// The calls that can stand in for each other: those of one kind, at one node, and for one lock.
#[derive(Debug, PartialEq, Eq)]
struct CallClass {
    node: NodeId,
    kind: String,
    lock: Option<Scalar>,
}

impl CallClass {
    fn of(node: &NodeId, operation: &Operation) -> Self {
        let lock = operation.key().filter(|_| is_acquisition(operation.kind()));
        Self {
            node: node.clone(),
            kind: kind_name(operation).to_owned(),
            lock: lock.cloned(),
        }
    }
}

/// An outstanding call that no fault can have swallowed.
#[derive(Debug)]
struct DueCall {
    class: CallClass,
    invoked: Nanos,
    /// From the first success of its class in this quiet period to the last one that shows its node to work.
    witnessed: Option<(Nanos, Nanos)>,
}

#[derive(Debug)]
pub(super) struct Calls {
    policy: Arc<RecoveryPolicy>,
    /// By process.
    due: BTreeMap<u64, DueCall>,
    /// The kinds of operations that have succeeded at each node in this quiet period.
    serving: BTreeMap<NodeId, BTreeSet<String>>,
    /// The nodes that were ever killed, and whether each is still down.
    killed_nodes: BTreeMap<NodeId, bool>,
    /// The active faults that do more than stop nodes or close connections.
    swallowing_faults: BTreeSet<u64>,
    /// When the last fault ended that may have left dead connections. A library without timeouts hangs on those.
    stranded_at: Nanos,
    /// The first invocation of each kept client, and of the client of each process.
    clients_opened: FxHashMap<u64, Nanos>,
    opened_for_process: FxHashMap<u64, Nanos>,
    last_invocations: BTreeMap<NodeId, Nanos>,
    /// Describes the first call that was awaited beyond its timeout, but proved nothing.
    undecided: Option<String>,
}

impl Calls {
    pub(super) fn new(policy: Arc<RecoveryPolicy>) -> Self {
        Self {
            policy,
            due: BTreeMap::new(),
            serving: BTreeMap::new(),
            killed_nodes: BTreeMap::new(),
            swallowing_faults: BTreeSet::new(),
            stranded_at: 0,
            clients_opened: FxHashMap::default(),
            opened_for_process: FxHashMap::default(),
            last_invocations: BTreeMap::new(),
            undecided: None,
        }
    }

    /// Whether the call of this process must be awaited beyond its timeout. `quiet_since` is the start of
    /// the current quiet period.
    pub(super) fn is_watched(
        &self,
        process: u64,
        quiet_since: Option<Nanos>,
        stalls: &Stalls,
        now: Nanos,
    ) -> bool {
        // The other clients may all be waiting for their timeouts, too.
        let pause_max = self.policy.timeout.saturating_add(OFFER_TIME);
        let has_load =
            |node| self.last_invocations.get(node) > Some(&now.saturating_sub(pause_max));
        let oldest = self.due.iter().min_by_key(|(_, call)| call.invoked);
        oldest.is_some_and(|(oldest, call)| {
            *oldest == process
                && has_load(&call.class.node)
                && quiet_since.is_none_or(|start| self.is_undecided(call, start, stalls, now))
        })
    }

    /// Whether a fault can explain that a call which begins now is never answered.
    fn may_be_swallowed(&self, process: u64, CallClass { node, kind, .. }: &CallClass) -> bool {
        let opened = self.opened_for_process.get(&process).copied().unwrap_or(0);
        let is_served = (self.serving.get(node)).is_some_and(|kinds| kinds.contains(kind));
        let is_down = self.killed_nodes.get(node) == Some(&true);
        // Until it serves again, a node may pass the request on to another one that is gone.
        let is_alone =
            self.policy.nodes.len() == 1 && self.killed_nodes.keys().all(|other| other == node);
        opened < self.stranded_at
            || !self.swallowing_faults.is_empty()
            || !(is_served || is_down || is_alone)
    }

    /// Whether a call from before the wait may yet turn out to hang.
    pub(super) fn has_undecided_call(&self, wait: &Wait<'_>) -> bool {
        self.due.values().any(|call| {
            call.invoked < wait.since
                && self.is_undecided(call, wait.period.start, wait.stalls, wait.now)
        })
    }

    fn is_undecided(&self, call: &DueCall, start: Nanos, stalls: &Stalls, now: Nanos) -> bool {
        let deadline = self.policy.limit.saturating_add(DEADLINE_MARGIN);
        let proven = call.witnessed.map_or(0, |span| stalls.running_time(span));
        // Other clients may begin to work late, or never.
        proven < deadline && stalls.running_time((call.invoked.max(start), now)) / 2 < deadline
    }

    fn find_hung_client(&mut self, call: &CompletedCall<'_>) -> Option<Outage> {
        let span = self
            .due
            .remove(&call.process)?
            .witnessed
            .unwrap_or_default();
        let client = call.usage.client.filter(|_| call.usage.is_closed)?;
        call.outcome.reason().filter(|reason| is_timeout(reason))?;
        if span.1 - span.0 < self.policy.limit {
            let waited = call.completed - call.invoked;
            if waited > self.policy.timeout.saturating_add(OFFER_TIME / 2) {
                let (name, waited) = (call.operation.name(), format_seconds(waited));
                let text =
                    format!("client {client} was killed after its `{name}` had hung for {waited}");
                self.undecided.get_or_insert(text);
            }
            return None;
        }
        let symptom = format!(
            "client {client} stayed broken while `{}` worked for others at {}: p{}'s {} did not return",
            kind_name(call.operation),
            call.node,
            call.process,
            call.operation,
        );
        let period = QuietPeriod::starting_at(call.completed, call.last_heal);
        let limit = self.policy.limit;
        Some(Outage::new(Subject::Client, symptom, span, limit, &period))
    }

    fn find_unreturned_call(&self, call: &CompletedCall<'_>) -> Option<Outage> {
        let reason = call.outcome.reason()?;
        if reason.code != Reason::NEVER_RETURNED {
            return None;
        }
        let symptom = format!(
            "p{}'s {} at {} did not return",
            call.process, call.operation, call.node
        );
        let span = (
            call.invoked.saturating_add(call.usage.wait()),
            call.completed,
        );
        let period = QuietPeriod::starting_at(call.completed, call.last_heal);
        Some(Outage {
            proven: call.quiet_since.map(|start| (span.0.max(start), span.1)),
            ..Outage::new(Subject::Call, symptom, span, self.policy.limit, &period)
        })
    }

    fn record_success(&mut self, call: &CompletedCall<'_>) {
        let class = CallClass::of(call.node, call.operation);
        // Some kinds are rare. But only grants of its own lock show that a request need not wait.
        let is_witnessed = |other: &&mut DueCall| {
            other.class == class
                || (other.witnessed.is_some()
                    && other.class.lock.is_none()
                    && other.class.node == class.node)
        };
        for other in self.due.values_mut().filter(is_witnessed) {
            other.witnessed.get_or_insert((call.completed, 0)).1 = call.completed;
        }
        self.serving
            .entry(class.node)
            .or_default()
            .insert(class.kind);
    }
}

impl Obligations for Calls {
    fn find_gap(&self, _: &Stalls) -> Option<Gap> {
        let gap = Gap::new(GapKind::UnprovenObligation, self.undecided.clone()?);
        let remedy = "only another client at the same node can show whether the library hangs";
        Some(gap.with_subject("hanging client").with_remedy(remedy))
    }

    fn list_open_outages(&self, _: &QuietPeriod) -> Vec<(Nanos, String)> {
        let hanging = self.due.iter().filter_map(|(process, call)| {
            let (since, _) = call.witnessed?;
            Some((
                since,
                format!("p{process}'s `{}` has hung", call.class.kind),
            ))
        });
        hanging.collect()
    }

    fn observe_fault(&mut self, event: &FaultEvent, _: Nanos) {
        if event.phase == FaultPhase::Inject {
            self.due.clear();
        }
        let fault = event.fault_type();
        if fault.has(FaultEffect::StrandsConnections)
            || fault.has(FaultEffect::CorruptsMessages)
            || fault.reach() == FaultReach::Anything
        {
            self.stranded_at = self
                .last_invocations
                .values()
                .max()
                .map_or(0, |last| last + 1);
        }
        let only_stops = fault.reach() == FaultReach::Nodes && fault.has(FaultEffect::StopsVictims);
        let only_closes = matches!(fault, FaultType::Reset | FaultType::Refuse);
        if only_stops || only_closes || event.phase == FaultPhase::Healed || event.skipped.is_some()
        {
            self.swallowing_faults.remove(&event.id);
        } else {
            self.swallowing_faults.insert(event.id);
        }
    }

    fn observe_node(&mut self, event: &NodeEvent, _: Nanos) {
        let is_down = event.state == NodeState::Killed;
        if is_down || self.killed_nodes.contains_key(&event.node) {
            self.killed_nodes.insert(event.node.clone(), is_down);
        }
    }

    fn begin_call(&mut self, call: &Invocation<'_>) {
        if !(self.policy.keeps_clients && self.policy.demands_progress) {
            return;
        }
        self.last_invocations.insert(call.node.clone(), call.time);
        // A waiter may starve. Whether it sleeps is an obligation of its lock.
        if may_block(call.operation.kind()) || call.usage.wait_ms > 0 {
            return;
        }
        let class = CallClass::of(call.node, call.operation);
        if !self.may_be_swallowed(call.process, &class) {
            let due = DueCall {
                class,
                invoked: call.time,
                witnessed: None,
            };
            self.due.insert(call.process, due);
        }
    }

    fn end_call(&mut self, call: &CompletedCall<'_>) -> Vec<Outage> {
        let hung = self.find_hung_client(call);
        if let Some(client) = call.usage.kept_client() {
            let opened = *self.clients_opened.entry(client).or_insert(call.invoked);
            self.opened_for_process.insert(call.process, opened);
        }
        let is_success = call.period.is_some() && matches!(call.outcome, Outcome::Ok(_));
        if self.policy.keeps_clients && is_success {
            self.record_success(call);
        }
        Vec::from_iter(hung.or_else(|| self.find_unreturned_call(call)))
    }

    fn end_period(&mut self, _: &QuietPeriod) -> Vec<Outage> {
        self.due.clear();
        self.serving.clear();
        Vec::new()
    }

    fn is_awaited(&self, wait: &Wait<'_>) -> bool {
        let must_return = self.policy.demands_returns
            && wait.waiter == Waiter::NextFault
            && wait.period.follows_fault()
            && wait.has_earlier_call;
        must_return || self.has_undecided_call(wait)
    }
}
