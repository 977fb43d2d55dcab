//! Finds requests that waited for a free lock.
//!
//! A lock is known to be free only from a release until the next grant, so starvation is allowed.

use std::collections::BTreeMap;

use tribunal_results::history::times::{REPORTED_OUTAGE_MIN, REPORTED_SLEEP_MIN};
use tribunal_results::{Nanos, Outcome};

use super::Lock;
use super::cancellations::Cancellations;
use crate::run::obligations::obligation::{CompletedCall, Invocation};
use crate::run::obligations::outage::{Outage, Subject};
use crate::run::obligations::periods::{QuietPeriod, Stalls};
use crate::run::obligations::policy::RecoveryPolicy;

/// A time in which a request that was told to wait did so, although its lock was free.
#[derive(Debug)]
struct Sleep {
    process: u64,
    span: (Nanos, Nanos),
    /// Whether faults and lost clients had been over for the time that the system has to recover.
    is_calm: bool,
    /// The last cancellation before it, with its time, if the request was never granted.
    cancellation: Option<(String, Nanos)>,
    period: QuietPeriod,
}

/// When one lock was free.
#[derive(Debug, Default)]
pub(super) struct FreeTimes {
    since: Option<Nanos>,
    released_at: Nanos,
    /// When each outstanding request that was told to wait began, by process.
    waiters: BTreeMap<u64, Nanos>,
    /// The sleeps that have not been judged, and the spans of all that may be a hazard.
    sleeps: Vec<Sleep>,
    hazards: Vec<(Nanos, Nanos)>,
    /// The last long period that has ended. The next client may get the lock before a waiter's failure
    /// is recorded.
    last: (Nanos, Nanos),
    /// The latest invocation of a request that was denied.
    last_denied: Nanos,
    /// Whether the last request had to start its kept client.
    is_starting_client: bool,
    /// The spans in which other requests waited for long, and failed, although the lock was free.
    failed_waits: Vec<(Nanos, Nanos)>,
}

impl FreeTimes {
    pub(super) const fn begin(&mut self, time: Nanos) {
        (self.since, self.released_at) = (Some(time), time);
    }

    /// Records that somebody may have the lock, or that a fault may keep it from being granted.
    pub(super) fn end(&mut self, time: Nanos) {
        if let Some(since) = self
            .since
            .take()
            .filter(|it| time >= it + REPORTED_OUTAGE_MIN)
        {
            self.last = (since, time);
        }
    }

    /// The longest part of a call in which the lock was free, and no fault active.
    fn find_free_time(&self, call: &CompletedCall<'_>) -> Option<(Nanos, Nanos)> {
        let start = call.invoked.max(call.quiet_since?);
        let periods = self
            .since
            .map(|it| (it, call.completed))
            .into_iter()
            .chain([self.last]);
        let parts = periods.map(|(from, to)| (from.max(start), to));
        parts
            .filter(|(from, to)| from < to)
            .max_by_key(|(from, to)| to - from)
    }

    pub(super) fn record_denial(&mut self, call: &CompletedCall<'_>) {
        // Such a request may have got the lock.
        if matches!(call.outcome, Outcome::Info(_)) {
            return self.end(call.invoked);
        }
        self.last_denied = self.last_denied.max(call.invoked);
        let wait = self.find_free_time(call);
        if call.usage.wait_ms == 0 && !self.is_starting_client {
            (self.failed_waits).extend(wait.filter(|(from, to)| to - from >= REPORTED_OUTAGE_MIN));
        }
    }

    pub(super) fn begin_call(&mut self, call: &Invocation<'_>) {
        self.waiters
            .extend((call.usage.wait_ms > 0).then_some((call.process, call.time)));
    }

    /// Records the end of a request, and returns whether it has slept. The first call of a client includes
    /// the time that it takes to start.
    pub(super) fn end_call(
        &mut self,
        call: &CompletedCall<'_>,
        is_first: bool,
        cancellations: &Cancellations,
        is_calm: impl Fn(Nanos) -> bool,
    ) -> bool {
        self.is_starting_client = is_first && call.usage.client.is_some();
        if call.usage.wait_ms == 0 {
            return false;
        }
        self.waiters.remove(&call.process);
        // After an error, the request may have had the lock all along.
        let is_answered =
            !matches!(call.outcome, Outcome::Info(_)) || call.usage.is_interrupted(call.outcome);
        let span = self
            .find_free_time(call)
            .filter(|(from, to)| to - from >= REPORTED_OUTAGE_MIN);
        let span = span.filter(|_| is_answered && !is_first);
        if let Some(span) = span {
            let is_calm = is_calm(span.0);
            self.hazards.extend(is_calm.then_some(span));
            self.sleeps.push(Sleep {
                process: call.process,
                span,
                is_calm,
                cancellation: (cancellations.suspect.clone())
                    .filter(|_| call.outcome.reason().is_some()),
                period: QuietPeriod {
                    start: span.0,
                    last_heal: call.last_heal,
                    ..QuietPeriod::default()
                },
            });
        }
        span.is_some_and(|(from, to)| to - from >= REPORTED_SLEEP_MIN)
    }

    /// Whether a request may be sleeping, which a fault could wake.
    pub(super) fn has_sleeper(&self, now: Nanos) -> bool {
        !self.waiters.is_empty() && self.since.is_some_and(|it| now >= it + REPORTED_OUTAGE_MIN)
    }

    /// Whether a request has waited for long, although the lock was released meanwhile.
    pub(super) fn has_passed_over_waiter(&self, now: Nanos) -> bool {
        self.waiters
            .values()
            .any(|it| *it < self.released_at && it + REPORTED_OUTAGE_MIN / 2 <= now)
    }

    pub(super) fn find_longest_wait(&self, stalls: &Stalls) -> Option<Nanos> {
        let times = (self.failed_waits.iter()).map(|span| stalls.running_time(*span));
        times.max().filter(|time| *time >= REPORTED_OUTAGE_MIN)
    }

    pub(super) fn find_longest_sleep(&self, stalls: &Stalls) -> Option<Nanos> {
        let times = self.hazards.iter().map(|span| stalls.running_time(*span));
        times.max().filter(|it| *it >= REPORTED_SLEEP_MIN)
    }
}

impl Lock {
    /// Removes the sleeps so far, and returns the longest if it may exceed its deadline.
    pub(super) fn take_sleeping_waiters(&mut self, policy: &RecoveryPolicy) -> Vec<Outage> {
        let sleeps = std::mem::take(&mut self.free.sleeps);
        let outages = sleeps.into_iter().map(|sleep| {
            let limit = policy
                .wake_limit
                .filter(|_| sleep.is_calm)
                .unwrap_or(policy.limit);
            let symptom = format!(
                "p{} waited for {} while no client held it",
                sleep.process,
                self.name()
            );
            let (subject, symptom) = match sleep.cancellation {
                // A lost wake-up would not affect later requests.
                Some((call, time)) if time <= self.free.last_denied => {
                    (Subject::Leak, format!("after {call}, {symptom}"))
                }
                Some((call, _)) => (Subject::Waiter, format!("after {call}, {symptom}")),
                None => (Subject::Waiter, symptom),
            };
            Outage {
                key: Some(self.key.clone()),
                ..Outage::new(subject, symptom, sleep.span, limit, &sleep.period)
            }
        });
        let overdue = outages.filter(|it| policy.demands_progress && it.duration() >= it.limit);
        Vec::from_iter(overdue.max_by_key(|it| (it.subject == Subject::Leak, it.duration())))
    }
}
