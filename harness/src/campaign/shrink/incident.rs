//! Starts from the anomaly: the faults that struck a leader around its calls, aimed at that role.

use std::time::Duration;

use tribunal_nemesis::profile::FaultScope;
use tribunal_nemesis::schedule::{
    EventRole, FaultPlan, ScheduleStep, StepEvent, SystemState, Victims,
};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::FaultEffect;
use tribunal_results::history::timeline::Timeline;
use tribunal_results::{FaultSpan, Nanos};

use super::race::Candidate;
use super::{focus, reduce};
use crate::campaign::replay::ReplayCase;
use crate::record;
use crate::suite::plan::Plan;
use crate::suite::reactions::{SERVICE_TIME, aim_at_server, in_millis, step};

/// How many failovers before the end of the anomaly are suspected.
const SUSPECTS_MAX: usize = 2;
/// A trial repeats its failover for about this long. It ends at its first anomaly.
const TRIAL_TIME: Duration = Duration::from_secs(12);

/// Suspects the last faults that deposed a leader before the anomaly ended. For each, lists a plan that only
/// repeats this failover, preceded by a variant with the load on few keys or locks, if there is one.
pub(super) fn list_candidates(case: &ReplayCase) -> anyhow::Result<Vec<Candidate>> {
    let timeline = Timeline::of(&record::history(&case.dir.history())?.history);
    let (_, anomaly_end) = case
        .first_anomaly()
        .map(|anomaly| anomaly.span)
        .unwrap_or_default();
    let mut deposing: Vec<_> = timeline
        .list_deposing_faults()
        .filter(|(_, failover_at)| *failover_at <= anomaly_end)
        .collect();
    // The latest faults are the likeliest causes.
    deposing.reverse();
    deposing.dedup_by_key(|(fault, _)| &fault.fault);
    let operations = focus::list_operations(case);
    let mut candidates = Vec::new();
    for (fault, failover_at) in deposing.into_iter().take(SUSPECTS_MAX) {
        let time_to_failover = failover_at - fault.from;
        let Some(plan) = repeat_failover(case, fault, time_to_failover) else {
            continue;
        };
        let label = format!("only {} of the leader, repeated", fault.fault);
        // `concentrate` needs the suite's own plan, to keep the options that it states. Resetting the drawn
        // options gives that plan.
        let drawn = plan.workload.drawn_options();
        let drawn_names: Vec<&str> = drawn.keys().map(String::as_str).collect();
        let focused = reduce::with_default_options(&plan, &drawn_names)
            .and_then(|suite_plan| focus::concentrate(&plan, &suite_plan, &operations));
        if let Some(focused) = focused {
            candidates.push(Candidate::new(format!("{label}, on few objects"), focused));
        }
        candidates.push(Candidate::new(label, plan));
    }
    Ok(candidates)
}

/// `None` if the fault has options that only its recorded injection knows.
fn repeat_failover(case: &ReplayCase, fault: &FaultSpan, wait: Nanos) -> Option<Plan> {
    let planned = case.plan.nemesis.schedule.get(fault.id as usize);
    let is_plain = [FaultEffect::CutsLinks, FaultEffect::KeepsNodesDown]
        .iter()
        .any(|it| fault.fault_type().has(*it));
    let entry = (planned.and_then(ScheduleStep::drawn_fault))
        .or_else(|| is_plain.then(|| FaultPlan::from_auto(&fault.fault)))?;
    let scope = tribunal_nemesis::find(&entry.fault)?.profile().scope;
    let can_aim = matches!(
        scope,
        FaultScope::Nodes | FaultScope::Cut | FaultScope::Links | FaultScope::Disks
    ) && entry.aimed_at(&Victims::Any).victims() == Victims::Any;
    let mut entry = can_aim.then_some(aim_at_server(&entry, group_name(fault.nodes.first()?)))?;
    let wait = Duration::from_nanos(wait);
    let within = Some(in_millis(4 * wait + SERVICE_TIME));
    entry.set_event(
        EventRole::Until,
        &StepEvent::reaching(SystemState::FailsOver, within),
    );
    let hold = Duration::from_nanos(fault.end().saturating_sub(fault.from))
        .saturating_sub(wait)
        .clamp(SERVICE_TIME / 2, SERVICE_TIME);
    let mut plan = case.again();
    plan.nemesis.schedule = vec![step(entry, SERVICE_TIME / 4, hold)];
    plan.time = in_millis(SERVICE_TIME / 2 + hold);
    let times = TRIAL_TIME.div_duration_f64(plan.time.0 + wait) as u32;
    Some(focus::repeat(&plan, times.max(1)))
}
