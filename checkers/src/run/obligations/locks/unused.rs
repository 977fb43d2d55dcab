//! The workload retires a semaphore after some calls, so one outage can span many that were never granted.

use crate::run::obligations::attempt::is_throttled;
use crate::run::obligations::obligation::{CompletedCall, SECOND};
use crate::run::obligations::outage::{Outage, Subject};
use crate::run::obligations::periods::{QuietPeriod, Stalls};
use crate::run::obligations::policy::RecoveryPolicy;
use crate::run::obligations::streak::Streak;
use tribunal_results::history::times::DEADLINE_MARGIN;

/// The unexplained denials of such semaphores, since the last grant of any.
#[derive(Debug, Default)]
pub(super) struct UnusedSemaphores {
    denials: Option<Streak>,
    was_throttled: bool,
}

impl UnusedSemaphores {
    pub(super) fn record_denial(&mut self, call: &CompletedCall<'_>) {
        self.denials
            .take_if(|it| call.invoked > it.span.1 + 2 * SECOND);
        self.was_throttled |= call.outcome.reason().is_some_and(is_throttled);
        if call.period.is_some_and(QuietPeriod::follows_fault) {
            Streak::record(&mut self.denials, call, call.invoked);
        }
    }

    pub(super) fn is_overdue(&self, policy: &RecoveryPolicy, stalls: &Stalls) -> bool {
        self.denials
            .iter()
            .any(|it| stalls.running_time(it.span) >= policy.limit.saturating_add(DEADLINE_MARGIN))
    }

    pub(super) fn is_violated(&self, policy: &RecoveryPolicy, stalls: &Stalls) -> bool {
        self.find_proven(policy).is_some() && self.is_overdue(policy, stalls)
    }

    pub(super) fn into_outage(
        self,
        policy: &RecoveryPolicy,
        period: &QuietPeriod,
    ) -> Option<Outage> {
        let symptom = "no permit was granted, even of unused semaphores";
        Some(
            self.find_proven(policy)?
                .to_outage(Subject::Operation, symptom, policy.limit, period),
        )
    }

    fn find_proven(&self, policy: &RecoveryPolicy) -> Option<&Streak> {
        self.denials.as_ref().filter(|it| {
            policy.demands_progress
                && !self.was_throttled
                && it.duration() >= policy.limit
                && it.has_tried(&policy.nodes)
        })
    }
}
