//! A client that supports `reuse` works whenever another one does at the same node.
//!
//! A failing client is replaced, so that the system is not blamed for it. It stays open, and is tried again
//! until it works or its deadline has passed. Many lock libraries answer "busy" after any error, so the denial
//! of a free lock is a failure, too, if another client then gets that lock.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribunal_results::history::times::{CLIENT_FAILING_MIN, DEADLINE_MARGIN, REPORTED_OUTAGE_MIN};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Nanos, NodeId, Operation, OperationKind, Outcome, Scalar};

use super::attempt::Attempt;
use super::obligation::{CompletedCall, Obligations, Wait};
use super::outage::{Outage, Subject};
use super::periods::{QuietPeriod, Stalls};
use super::policy::RecoveryPolicy;
use super::roles::{is_acquisition, is_transferable, kind_name};
use super::streak::AttemptSeries;

/// The calls of one kind through one client.
#[derive(Debug, Default)]
struct Calls {
    node: NodeId,
    requests_locks: bool,
    series: AttemptSeries,
    /// Whether the last failure could count towards an outage of the system.
    may_be_blamed: bool,
    /// The first and the last success of another client, in this period and since this one last worked.
    witnessed: Option<(Nanos, Nanos)>,
    /// Whether any of them was acknowledged, and not just denied.
    has_succeeded: bool,
    /// The free lock that it was last denied, unless it has worked since.
    denied_lock: Option<Scalar>,
    /// Its outage in the last period. Few denials can be shown to be needless, so an outage of denials is
    /// kept until the client works.
    interrupted: Option<Outage>,
}

impl Calls {
    /// What a call says about its client.
    fn assess<'a>(&mut self, call: &CompletedCall<'a>) -> Attempt<'a> {
        let attempt = match (call.attempt, call.outcome) {
            (_, Outcome::Fail(reason)) if call.is_needless_denial && self.has_succeeded => {
                // The answers that others have got so far may have been the same denials.
                self.witnessed = self.witnessed.filter(|_| self.denied_lock.is_some());
                self.denied_lock = call.operation.key().cloned();
                return Attempt::Failed(reason);
            }
            (Attempt::Succeeded, Outcome::Fail(_)) if self.denied_lock.is_some() => {
                Attempt::Uninformative
            }
            // A refusal is an answer of the server, which shows that the client works.
            (Attempt::Declined, _) => Attempt::Succeeded,
            (attempt, _) => attempt,
        };
        if matches!(call.outcome, Outcome::Ok(_)) {
            (self.has_succeeded, self.denied_lock) = (true, None);
        }
        attempt
    }

    /// Records that the same kind of call has worked for another client at this node.
    fn witness(&mut self, call: &CompletedCall<'_>) {
        if let Some(lock) = &self.denied_lock {
            if call.outcome.reason().is_some() || call.operation.key() != Some(lock) {
                return;
            }
            // Until now, the lock may have been denied to all, as while a session expires.
            if let (None, Some(streak)) = (self.witnessed, &mut self.series.streak) {
                streak.failures = 0;
            }
        }
        self.witnessed.get_or_insert((call.completed, 0)).1 = call.completed;
    }

    /// The time in which this client failed, and others worked.
    fn proven_span(&self) -> Option<(Nanos, Nanos)> {
        let (streak, (from, to)) = (self.series.streak.as_ref()?.span, self.witnessed?);
        Some((from.max(streak.0), to.min(streak.1)))
            .filter(|(from, to)| from < to && self.series.is_failing())
    }

    const fn is_suspect(&self) -> bool {
        let has_failed_alone =
            self.witnessed.is_some() || (self.interrupted.is_some() && self.denied_lock.is_some());
        self.series.has_failed_last && self.series.answers > 0 && has_failed_alone
    }

    fn to_outage(
        &self,
        (client, kind): &(u64, String),
        limit: Nanos,
        period: &QuietPeriod,
    ) -> Option<Outage> {
        let symptom = format!(
            "client {client} stayed broken while `{kind}` worked for others at {}",
            self.node
        );
        let (streak, span) = (self.series.streak.as_ref()?, self.proven_span()?);
        Some(Outage {
            span,
            proven: Some(span),
            ..streak.to_outage(Subject::Client, &symptom, limit, period)
        })
    }
}

#[derive(Debug)]
pub(super) struct KeptClients {
    policy: Arc<RecoveryPolicy>,
    /// By client and kind of operation, while their last call has succeeded.
    working: BTreeMap<(u64, String), Calls>,
    /// The others.
    failing: BTreeMap<(u64, String), Calls>,
}

impl KeptClients {
    pub(super) const fn new(policy: Arc<RecoveryPolicy>) -> Self {
        Self {
            policy,
            working: BTreeMap::new(),
            failing: BTreeMap::new(),
        }
    }

    pub(super) fn is_due_for_replacement(&self, client: u64) -> bool {
        // One new client is enough to show whether a lock works. Replacing all might close one that leaked it.
        let mut denied = self
            .failing
            .iter()
            .filter(|(_, calls)| calls.denied_lock.is_some() && calls.series.streak.is_some());
        let is_first_denied = denied.next().is_some_and(|(key, _)| key.0 == client);
        let mut own = self.failing.iter().filter(|(key, _)| key.0 == client);
        own.any(|(_, calls)| {
            let time = calls.series.streak.as_ref().map_or(0, |it| it.duration());
            let may_hide_system =
                calls.may_be_blamed && (calls.denied_lock.is_none() || is_first_denied);
            // During an outage of the system, the next client may break, too.
            (may_hide_system && time >= (self.policy.limit / 8).max(CLIENT_FAILING_MIN))
                || (calls.witnessed.is_some() && time >= REPORTED_OUTAGE_MIN)
        })
    }

    pub(super) fn list_retries(&self, node: &NodeId, operation: &Operation) -> Vec<u64> {
        let suspects = self.failing.iter().filter(|((_, kind), calls)| {
            calls.is_suspect() && calls.node == *node && kind == kind_name(operation)
        });
        suspects.map(|(key, _)| key.0).collect()
    }

    fn is_overdue(&self, outage: &Outage) -> bool {
        self.policy.demands_progress && outage.duration() >= outage.limit.max(REPORTED_OUTAGE_MIN)
    }
}

impl Obligations for KeptClients {
    fn find_gap(&self, _: &Stalls) -> Option<Gap> {
        let outages = self
            .failing
            .values()
            .filter_map(|calls| calls.interrupted.as_ref());
        let longest = outages.max_by_key(|outage| outage.duration());
        let outage =
            longest.filter(|outage| self.policy.demands_progress && !self.is_overdue(outage))?;
        let gap =
            Gap::new(GapKind::UnprovenObligation, outage.describe()).with_subject("stuck client");
        let remedy = "check that the client library or the adapter reconnects after an error";
        Some(gap.with_remedy(remedy).required())
    }

    fn list_open_outages(&self, _: &QuietPeriod) -> Vec<(Nanos, String)> {
        let broken = self.failing.iter().filter_map(|((client, kind), calls)| {
            let (since, _) = calls.proven_span()?;
            Some((since, format!("`{kind}` has failed for client {client}")))
        });
        broken.collect()
    }

    fn end_call(&mut self, call: &CompletedCall<'_>) -> Vec<Outage> {
        let Some(client) = call.usage.client else {
            return Vec::new();
        };
        if call.usage.is_closed {
            self.working.retain(|key, _| key.0 != client);
            self.failing.retain(|key, _| key.0 != client);
        }
        if call.usage.is_closed || !is_transferable(call.operation) {
            return Vec::new();
        }
        let key = (client, kind_name(call.operation).to_owned());
        let known = self
            .working
            .remove(&key)
            .or_else(|| self.failing.remove(&key));
        let mut calls = known.unwrap_or_else(|| Calls {
            node: call.node.clone(),
            requests_locks: is_acquisition(call.operation.kind()),
            ..Calls::default()
        });
        let attempt = calls.assess(call);
        let mut ended = None;
        if matches!(attempt, Attempt::Succeeded) {
            ended = call
                .period
                .and_then(|it| calls.to_outage(&key, self.policy.limit, it));
            (calls.witnessed, calls.interrupted) = (None, None);
            let others = self
                .failing
                .iter_mut()
                .filter(|(other, it)| other.1 == key.1 && it.node == *call.node);
            for (_, other) in others.filter(|_| call.period.is_some()) {
                other.witness(call);
            }
        }
        calls.may_be_blamed =
            call.may_be_blamed || call.operation.kind() == OperationKind::AcquirePermits;
        calls
            .series
            .end_attempt(call.period.map(|_| call.invoked), call.completed, attempt);
        match calls.series.has_failed_last {
            true => self.failing.insert(key, calls),
            false => self.working.insert(key, calls),
        };
        let late = ended.filter(|outage| self.is_overdue(outage));
        Vec::from_iter(late.map(|outage| Outage {
            has_recovered: true,
            ..outage
        }))
    }

    fn end_period(&mut self, period: &QuietPeriod) -> Vec<Outage> {
        let mut outages = Vec::new();
        for (key, calls) in &mut self.failing {
            let outage = calls.to_outage(key, self.policy.limit, period);
            let outage = outage.filter(|outage| outage.duration() >= REPORTED_OUTAGE_MIN);
            let earlier = calls.interrupted.take();
            calls.interrupted = outage
                .clone()
                .or(earlier.filter(|_| calls.denied_lock.is_some()));
            outages.extend(outage);
        }
        for calls in self.working.values_mut().chain(self.failing.values_mut()) {
            calls.series.end_period();
            calls.witnessed = None;
        }
        let longest = outages.into_iter().max_by_key(Outage::duration);
        Vec::from_iter(longest.filter(|outage| self.is_overdue(outage)))
    }

    fn is_awaited(&self, wait: &Wait<'_>) -> bool {
        let mut suspects = self.failing.values().filter(|it| it.is_suspect());
        self.policy.demands_progress
            && suspects.any(|calls| match calls.requests_locks {
                // Its retries may keep finding the lock taken, or every thread waiting for it.
                true => wait.is_before_deadline(calls.series.last_failure, self.policy.limit),
                // A retry may take until its timeout.
                false => wait.expects_attempt(
                    calls
                        .series
                        .last_completion
                        .saturating_add(self.policy.timeout),
                ),
            })
    }

    fn is_violated(&self, stalls: &Stalls) -> bool {
        let mut spans = self.failing.values().filter_map(Calls::proven_span);
        self.policy.demands_progress
            && spans.any(|it| {
                stalls.running_time(it) >= self.policy.limit.saturating_add(DEADLINE_MARGIN)
            })
    }
}
