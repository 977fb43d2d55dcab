//! Builds the scenarios that repeat a recorded run up to its anomaly.

use std::time::Duration;

use tribunal_nemesis::schedule::ScheduleStep;

use crate::campaign::replay::ReplayCase;
use crate::campaign::shrink::{start_time, steps_in_roles, without_dangling_steps};
use crate::suite::plan::Plan;

/// A scenario lasts up to this much longer than the recorded anomaly took to appear.
const MARGIN: Duration = Duration::from_secs(3);

const fn with_margin(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs()).saturating_add(MARGIN)
}

/// Ends a plan soon after `end`, and leaves out its later steps.
fn cut_at(mut plan: Plan, end: Duration) -> Plan {
    let steps = &mut plan.nemesis.schedule;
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
}

/// Drops the time after the anomaly from a shrunk plan whose faults still have their recorded times.
/// Shrinking may have had no time to shorten it, and then it would be too long to be repeated.
pub(super) fn trim_shrunk(
    plan: &Plan,
    recorded: &[ScheduleStep],
    found_at: Option<Duration>,
) -> Plan {
    let steps = &plan.nemesis.schedule;
    let has_recorded_times = !steps.is_empty() && steps.iter().all(|step| recorded.contains(step));
    match found_at {
        Some(end) if has_recorded_times && with_margin(end) < plan.time.0 => {
            cut_at(plan.clone(), end)
        }
        _ => plan.clone(),
    }
}

/// The scenarios that repeat a run up to its anomaly, the most promising first: with the faults that it has
/// injected, and with those that it has planned.
pub(super) fn list_recorded(case: &ReplayCase) -> Vec<Plan> {
    let cut = |plan| cut_at(plan, case.found_at().unwrap_or(Duration::MAX));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shrunk_plan_ends_after_the_anomaly_only_if_its_faults_have_not_moved() {
        let plan_with_kill = |at| {
            Plan::from_yaml(&format!(
                "{{ target: {{ type: raft-kv }}, workload: {{ type: register }}, time: 35s,
                    nemesis: {{ schedule: [{{ at: {at}, hold: 1s, type: kill }}] }} }}"
            ))
        };
        let recorded = plan_with_kill("4s").nemesis.schedule;
        for (at, found_at, expected) in [
            ("4s", Some(6), 9),
            ("4s", Some(34), 35),
            ("4s", None, 35),
            ("20s", Some(6), 35),
        ] {
            let found_at = found_at.map(Duration::from_secs);
            let trimmed = trim_shrunk(&plan_with_kill(at), &recorded, found_at);
            assert_eq!(trimmed.time.0.as_secs(), expected, "{at} {found_at:?}");
        }
    }
}
