//! Finds requests that waited for a free lock, and gave up.

use tribunal_results::history::times::REPORTED_OUTAGE_MIN;
use tribunal_results::{Nanos, Outcome};

use crate::run::obligations::obligation::CompletedCall;

/// When one lock was free.
#[derive(Debug, Default)]
pub(super) struct FreeTimes {
    since: Option<Nanos>,
    /// The last long period that has ended. The next client may get the lock before a waiter's failure
    /// is recorded.
    last: (Nanos, Nanos),
    /// The longest time for which a failed request waited although the lock was free.
    pub(super) longest_wait: Option<Nanos>,
}

impl FreeTimes {
    pub(super) const fn begin(&mut self, time: Nanos) {
        self.since = Some(time);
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

    pub(super) fn record_denial(&mut self, call: &CompletedCall<'_>) {
        // Such a request may have got the lock.
        if matches!(call.outcome, Outcome::Info(_)) {
            return self.end(call.invoked);
        }
        let start = call.invoked.max(call.quiet_since.unwrap_or(Nanos::MAX));
        let periods = self
            .since
            .map(|it| (it, call.completed))
            .into_iter()
            .chain([self.last]);
        let wait = periods
            .map(|(from, to)| to.saturating_sub(from.max(start)))
            .max();
        self.longest_wait = self
            .longest_wait
            .max(wait.filter(|it| *it >= REPORTED_OUTAGE_MIN));
    }
}
