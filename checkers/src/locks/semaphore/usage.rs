//! Data for drawing an over-grant in reports: each client's hold, and the number of held permits
//! over time.

use tribunal_results::verdict::held::{HoldTimes, PermitUsage};
use tribunal_results::{Assumptions, History, Nanos};

use super::{PermitPool, SemaphoreFold, SemaphoreViolation};
use crate::history::stream::{self, HistoryFold as _};
use crate::locks::holds;

/// The maximum number of changes in the number of held permits that a report draws around one
/// excessive grant.
const STEPS_MAX: usize = 200;

impl SemaphoreFold {
    /// For each violation in which too many permits were granted: the intervals during which the
    /// clients held their grants, and the number of held permits over that time. If any client may
    /// release permits, grants have no owner, so no intervals are returned.
    pub(super) fn usage_for_report(&self, history: &History) -> (HoldTimes, PermitUsage) {
        let (mut held, mut usage) = (HoldTimes::new(), PermitUsage::default());
        if !self
            .findings
            .iter()
            .any(|finding| matches!(finding.violation, SemaphoreViolation::OverGrant { .. }))
        {
            return (held, usage);
        }
        let recorded = self.replay_with_recording(history);
        usage.limit = self.permits;
        for finding in &self.findings {
            let SemaphoreViolation::OverGrant { acquires, .. } = &finding.violation else {
                continue;
            };
            let Some(pool) = recorded
                .ids
                .get(&finding.key)
                .and_then(|id| recorded.pools.get(*id))
            else {
                continue;
            };
            let mut span = (Nanos::MAX, 0);
            let mut last = (0, 0);
            for at in acquires {
                // Grants are sorted by completion.
                let ended =
                    |at: usize| holds::call_by_index(history, at).map(holds::completion_point);
                let index = pool
                    .grants
                    .binary_search_by_key(&ended(*at), |grant| ended(grant.call));
                let (Ok(index), Some(call)) = (index, holds::call_by_index(history, *at)) else {
                    continue;
                };
                let from = holds::completion_point(call);
                let until = pool.held_until(index);
                last = last.max((from.1, call.event()));
                span = (span.0.min(from.0), span.1.max(until));
                if self.owned {
                    held.insert(call.event(), (from.0, until.max(from.0)));
                }
            }
            usage.steps.insert(last.1, pool.usage_over_time(span));
        }
        (held, usage)
    }

    /// Checks the history again, this time recording every change in the number of held permits.
    /// Doing this in a second pass keeps valid histories fast.
    fn replay_with_recording(&self, history: &History) -> Self {
        let mut replay = Self {
            permits: self.permits,
            owned: self.owned,
            clocks: self.clocks,
            is_recording: true,
            ..Self::new(&Assumptions::default())
        };
        for event in stream::moments(history) {
            replay.step(history, event);
        }
        replay
    }
}

impl PermitPool {
    /// The time until which a client held some of the permits of a grant.
    fn held_until(&self, index: usize) -> Nanos {
        let grant = self.grants.get(index);
        let Some(grant) = grant.filter(|grant| grant.certain == 0) else {
            return grant.map_or(0, |grant| grant.until);
        };
        let changes = self.changes.iter().flatten().rev();
        let last = changes
            .clone()
            .find(|(.., grant_index)| *grant_index == index);
        last.map_or(grant.until, |(time, ..)| *time)
    }

    /// The number of held permits as a step function over a time span.
    fn usage_over_time(&self, (from, until): (Nanos, Nanos)) -> Vec<(Nanos, u64)> {
        let known = self.changes.iter().flatten();
        let known = known.filter(|(time, ..)| *time <= until);
        let (before, since): (Vec<_>, Vec<_>) = known
            .map(|(time, by, _)| (*time, *by))
            .partition(|(time, _)| *time < from);
        let (sum, mut since) = (before.iter().map(|(_, by)| by).sum::<i64>(), since);
        let mut depth = u64::try_from(sum).unwrap_or_default();
        let mut steps = vec![(from, depth)];
        // At equal times, releases sort before acquires, so that they do not appear to overlap.
        since.sort_unstable();
        for (time, by) in since {
            depth = depth.saturating_add_signed(by);
            match steps.last_mut() {
                Some(step) if step.0 == time => step.1 = depth,
                _ => steps.push((time, depth)),
            }
        }
        steps.truncate(STEPS_MAX);
        steps
    }
}
