//! Builds the scenarios that repeat a recorded run up to its anomaly.

use std::time::Duration;

use crate::campaign::replay::ReplayCase;
use crate::campaign::shrink::{start_time, steps_in_roles, without_dangling_steps};
use crate::suite::plan::Plan;

/// A scenario lasts up to this much longer than the recorded anomaly took to appear.
const MARGIN: Duration = Duration::from_secs(3);

const fn with_margin(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs()).saturating_add(MARGIN)
}

/// The scenarios that repeat a run up to its anomaly, the most promising first: with the faults that it has
/// injected, and with those that it has planned.
pub(super) fn list_recorded(case: &ReplayCase) -> Vec<Plan> {
    let cut = |mut plan: Plan| {
        let (end, steps) = (
            case.found_at().unwrap_or(Duration::MAX),
            &mut plan.nemesis.schedule,
        );
        steps.retain(|step| start_time(step) <= end);
        *steps = without_dangling_steps(steps);
        // The run may have lasted longer than its time.
        let last = steps.iter().map(start_time).max().map(with_margin);
        plan.time.0 = plan
            .time
            .0
            .max(last.unwrap_or_default())
            .min(with_margin(end));
        plan
    };
    let mut injected = case.again();
    injected.nemesis.schedule =
        steps_in_roles(case).unwrap_or_else(|_| case.executed.steps.clone());
    match [cut(injected), cut(case.plan.clone())] {
        [injected, _] if injected.nemesis.schedule.is_empty() => vec![injected],
        // A planned schedule follows the roles of nodes, which differ from trial to trial.
        [injected, planned] if planned.nemesis.faults.is_empty() => vec![planned, injected],
        both => both.into(),
    }
}
