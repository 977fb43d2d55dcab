//! Finds locks that became free only when a client was replaced. Its library had probably leaked them.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::history::holds::is_loss;
use tribunal_results::history::times::OFFER_TIME;
use tribunal_results::{Nanos, NodeId, OperationKind, Outcome};

use crate::run::obligations::attempt::{is_outage, is_throttled};
use crate::run::obligations::obligation::{CompletedCall, Invocation};

#[derive(Debug, Default)]
pub(super) struct Cures {
    clients: FxHashSet<u64>,
    /// Whether new processes use the clients of earlier ones.
    keeps_clients: bool,
    /// When the newest client made its first call, or else when the last kept one was closed.
    replaced_at: Nanos,
    /// When a client last ended or lost its lock, so that its session may have to expire.
    pub(super) lost_at: Option<Nanos>,
    /// For each lock, the code of each node's last denial since the last grant.
    denials: FxHashMap<usize, FxHashMap<NodeId, String>>,
    /// The nodes at which a call has succeeded in this period.
    serving: FxHashSet<NodeId>,
    /// The codes that mean that a lock is taken, and not that a node is out of service.
    busy_codes: FxHashSet<String>,
    /// For each lock, the first and the last such denial that nothing explains.
    streaks: FxHashMap<usize, (Nanos, Nanos)>,
    /// The first cured lock, with its streak.
    pub(super) first: Option<(usize, (Nanos, Nanos))>,
}

impl Cures {
    pub(super) fn begin_call(&mut self, call: &Invocation<'_>) {
        if !self.keeps_clients && self.clients.insert(call.process) {
            self.replaced_at = call.time;
        }
    }

    pub(super) fn end_call(&mut self, lock: usize, call: &CompletedCall<'_>) {
        let is_release = matches!(
            call.operation.kind(),
            OperationKind::Release | OperationKind::ReleasePermits
        );
        self.keeps_clients |= call.usage.client.is_some();
        if call.usage.is_closed {
            self.replaced_at = call.completed;
        }
        if call.usage.is_interrupted(call.outcome) {
            return;
        }
        if matches!(call.outcome, Outcome::Info(_)) || is_loss(call.outcome) {
            self.lost_at = Some(call.completed);
        } else if call.outcome.reason().is_none() && call.period.is_some() {
            self.serving.insert(call.node.clone());
            let denials = is_release.then(|| self.denials.remove(&lock)).flatten();
            self.busy_codes.extend(
                denials
                    .into_iter()
                    .flatten()
                    .filter(|it| self.serving.contains(&it.0))
                    .map(|it| it.1),
            );
        }
    }

    pub(super) fn record_denial(
        &mut self,
        lock: usize,
        call: &CompletedCall<'_>,
        is_explained: bool,
        patience: Nanos,
    ) {
        if is_explained {
            // An indeterminate request explains the denials after it, but not those before.
            let is_hidden = |(from, to): &(Nanos, Nanos)| {
                to.saturating_sub(*from) >= patience && self.lost_at > Some(*from)
            };
            self.first = self
                .first
                .or(Some(lock).zip(self.streaks.remove(&lock).filter(is_hidden)));
        }
        match call.outcome {
            Outcome::Fail(reason) if self.busy_codes.contains(&reason.code) && !is_explained => {
                self.streaks.entry(lock).or_insert((call.invoked, 0)).1 = call.invoked;
            }
            Outcome::Fail(reason)
                if call.period.is_some() && !is_outage(reason) && !is_throttled(reason) =>
            {
                self.denials
                    .entry(lock)
                    .or_default()
                    .insert(call.node.clone(), reason.code.clone());
            }
            _ => {}
        }
    }

    /// `patience` is how long the system may take to free the lock by itself. A closed client may keep it for `lease`.
    pub(super) fn record_grant(&mut self, lock: usize, patience: Nanos, lease: Nanos) {
        self.denials.remove(&lock);
        let is_cured = |(from, to): &(Nanos, Nanos)| {
            to.saturating_sub(*from) >= patience
                && *from < self.replaced_at
                && *to <= self.replaced_at + lease + OFFER_TIME
        };
        self.first = self
            .first
            .or(Some(lock).zip(self.streaks.remove(&lock).filter(is_cured)));
    }

    pub(super) fn end_period(&mut self) {
        self.denials.clear();
        self.serving.clear();
        self.streaks.clear();
    }
}
