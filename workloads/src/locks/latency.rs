//! Makes holds outlast an acquisition. Otherwise two wrong grants of a slow lock would rarely overlap.

use std::collections::BTreeMap;

use tribunal_results::options::DurationRange;
use tribunal_results::{Nanos, OperationKind};

use crate::generator::Completion;

pub(super) const DEFAULT_HOLD: DurationRange = DurationRange::millis(5, 60);

#[derive(Clone, Debug, Default)]
pub(super) struct GrantLatency {
    hold_max: Nanos,
    /// The last invocation of each thread.
    invoked: BTreeMap<usize, Nanos>,
    /// When the first grant arrived, and the least latency of any. The others may have waited for a holder.
    grants: Option<(Nanos, Nanos)>,
    /// The first calls may all have waited for the system to start.
    has_later_grant: bool,
}

impl GrantLatency {
    /// A `hold` that the suite has changed stays as it is.
    pub(super) fn new(hold: DurationRange, time_limit: Nanos) -> Self {
        Self {
            hold_max: if hold == DEFAULT_HOLD {
                time_limit / 4
            } else {
                0
            },
            ..Self::default()
        }
    }

    pub(super) fn record_invocation(&mut self, thread: usize, now: Nanos) {
        self.invoked.insert(thread, now);
    }

    pub(super) fn record_completion(&mut self, completion: &Completion<'_>, now: Nanos) {
        use OperationKind::{Acquire, AcquirePermits, TryAcquire};
        if matches!(
            completion.operation.kind(),
            Acquire | TryAcquire | AcquirePermits
        ) && completion.outcome.reason().is_none()
            && let Some(&invoked) = self.invoked.get(&completion.thread)
        {
            let (first, fastest) = self.grants.get_or_insert((now, Nanos::MAX));
            *fastest = now.saturating_sub(invoked).min(*fastest);
            self.has_later_grant |= invoked >= *first;
        }
    }

    /// The least length of a hold.
    pub(super) fn hold_min(&self) -> Nanos {
        let fastest = self
            .grants
            .filter(|_| self.has_later_grant)
            .map_or(0, |it| it.1);
        fastest.saturating_mul(3).min(self.hold_max)
    }
}
