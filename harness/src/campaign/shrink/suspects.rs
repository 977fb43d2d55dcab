//! Guesses from the record which one or two faults have caused the anomaly.

use std::time::Duration;

use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::faults::network::cut_off;
use tribunal_nemesis::schedule::{FaultPlan, ScheduleStep, StepAction, StepStart, Victims};
use tribunal_results::history::timeline::LeaderClaims;
use tribunal_results::options::HumanDuration;
use tribunal_results::{History, Nanos, NodeId};

use super::GAP;
use super::race::Candidate;
use super::reduce::{is_overtaking, start_time, with_steps};
use crate::campaign::replay::ReplayCase;
use crate::program::clock::nanos;
use crate::record;
use crate::suite::plan::{Plan, node_names};

/// The number of different faults that are tried alone, and how many of them also in other forms.
const SINGLES_MAX: usize = 6;
const VARIED_MAX: usize = 2;
/// A fault that came later than this is not tried at its recorded time.
const RECORDED_START_MAX: Duration = Duration::from_secs(8);
/// The run time of a plan without faults, beyond the time of the recorded anomaly.
const MARGIN: Duration = Duration::from_secs(1);
const FAULTLESS_TIME_MAX: Duration = Duration::from_secs(3);

/// A recorded fault that may have caused the anomaly.
struct Suspect {
    /// Its index among the recorded steps.
    index: usize,
    /// The step that repeats it, in its role: if it hit the leader, it hits the leader again.
    step: ScheduleStep,
    label: String,
}

/// Returns small plans that may show the anomaly, the most promising first.
pub(super) fn guess_candidates(case: &ReplayCase) -> anyhow::Result<Vec<Candidate>> {
    let (base, found_at) = (case.again(), case.found_at().unwrap_or(case.plan.time.0));
    let suspects = rank_suspects(case)?;
    let compact = |steps: &[ScheduleStep]| with_time_for(&base, steps);
    let mut singles = suspects.iter().map(|suspect| {
        Candidate::new(
            format!("only {}", suspect.label),
            compact(std::slice::from_ref(&suspect.step)),
        )
    });
    let time = match suspects.is_empty() {
        true => found_at + MARGIN,
        false => FAULTLESS_TIME_MAX,
    };
    let time = HumanDuration::millis(time.min(base.time.0).as_millis() as u64);
    let mut candidates = vec![Candidate::new(
        "no faults",
        with_steps(
            &Plan {
                time,
                ..base.clone()
            },
            &[],
            GAP,
        ),
    )];
    candidates.extend(singles.by_ref().take(VARIED_MAX));
    for Suspect { index, step, label } in suspects.iter().take(VARIED_MAX) {
        let longer = ScheduleStep {
            hold: HumanDuration(2 * step.hold.0),
            ..step.clone()
        };
        let again = ScheduleStep {
            start: StepStart::At(HumanDuration(end_time(&longer) + GAP)),
            ..longer.clone()
        };
        candidates.push(Candidate::new(
            format!("{label}, twice and for longer"),
            compact(&[longer, again]),
        ));
        if let Some(before) = index
            .checked_sub(1)
            .and_then(|previous| case.executed.steps.get(previous))
        {
            let label = format!("{label}, and the {} before it", before.act.fault());
            candidates.push(Candidate::new(
                label,
                compact(&[before.clone(), step.clone()]),
            ));
        }
        // The anomaly may need state that builds up before the fault.
        if (2 * GAP..RECORDED_START_MAX).contains(&start_time(step)) {
            let plan = with_steps(&base, std::slice::from_ref(step), Duration::MAX);
            candidates.push(Candidate::new(
                format!("only {label}, at its recorded time"),
                plan,
            ));
        }
    }
    candidates.extend(singles);
    // A guess is worth its trials only if it has fewer faults than the recorded run.
    candidates.retain(|candidate| {
        candidate.plan.nemesis.schedule.len() < case.executed.steps.len().max(1)
    });
    candidates.splice(..0, prolong_overtakings(case, &suspects));
    Ok(candidates)
}

/// An overtaking has its effect only now and then, so it is tried for the whole time of the run.
fn prolong_overtakings(case: &ReplayCase, suspects: &[Suspect]) -> Vec<Candidate> {
    let base = case.again();
    let first = case
        .executed
        .steps
        .first()
        .map(start_time)
        .unwrap_or_default();
    let prolong = |Suspect { step, label, .. }: &Suspect| {
        let step = ScheduleStep {
            start: StepStart::At(HumanDuration(first)),
            hold: HumanDuration(base.time.0.saturating_sub(first).max(step.hold.0)),
            ..step.clone()
        };
        Candidate::new(
            format!("only {label}, throughout"),
            with_time_for(&base, &[step]),
        )
    };
    let has_pair = |step: &ScheduleStep| match &step.act {
        StepAction::Given { injection } => !injection.detail["pair"].is_null(),
        StepAction::Drawn(_) => false,
    };
    let overtakings = (suspects.iter()).filter(|it| is_overtaking(&it.step) && has_pair(&it.step));
    overtakings.take(VARIED_MAX).map(prolong).collect()
}

/// Returns the plan with only these steps, close together, even if they last longer than it does.
fn with_time_for(base: &Plan, steps: &[ScheduleStep]) -> Plan {
    let end = steps.iter().map(end_time).max().unwrap_or_default();
    let mut plan = base.clone();
    plan.time.0 = plan.time.0.max(end + MARGIN);
    with_steps(&plan, steps, GAP)
}

fn end_time(step: &ScheduleStep) -> Duration {
    start_time(step) + step.hold.0
}

/// The different faults before the anomaly, those nearest to its operations first.
fn rank_suspects(case: &ReplayCase) -> anyhow::Result<Vec<Suspect>> {
    let history = record::history(&case.dir.history())?.history;
    let origin = case.load_start;
    let since_origin = |time: Nanos| Duration::from_nanos(time.saturating_sub(origin));
    let events = case.first_anomaly().into_iter().flat_map(|it| &it.calls);
    let calls = events.filter_map(|event| history.call_at(*event));
    let interval = |call: &tribunal_results::Call| {
        (
            since_origin(call.invoked.time),
            since_origin(call.completed.unwrap_or(call.invoked).time),
        )
    };
    let found_at = case.found_at().unwrap_or(Duration::MAX);
    let mut intervals: Vec<_> = calls.map(interval).collect();
    if intervals.is_empty() {
        intervals.push((found_at, found_at));
    }
    let distance = |step: &ScheduleStep| {
        let gap = |(from, to): &(Duration, Duration)| {
            start_time(step)
                .saturating_sub(*to)
                .max(from.saturating_sub(end_time(step)))
        };
        intervals.iter().map(gap).min()
    };
    let mut steps: Vec<_> = case
        .executed
        .steps
        .iter()
        .enumerate()
        .filter(|(_, step)| start_time(step) < found_at)
        .collect();
    steps.sort_by_key(|(index, step)| (distance(step), std::cmp::Reverse(*index)));
    let (mut suspects, mut kinds) = (Vec::new(), Vec::new());
    for (index, step) in steps {
        let suspect = in_its_role(index, step, case, &history);
        // Repeats of one fault would give nearly the same plan, so only the nearest is kept.
        let kind = match &suspect.step.act {
            StepAction::Given { injection } => (injection
                .detail
                .get("points")
                .or(injection.detail.get("point")))
            .map_or_else(|| suspect.label.clone(), ToString::to_string),
            StepAction::Drawn(_) => suspect.label.clone(),
        };
        if !kinds.contains(&kind) && suspects.len() < SINGLES_MAX {
            kinds.push(kind);
            suspects.push(suspect);
        }
    }
    Ok(suspects)
}

/// The recorded faults, each [in its role](in_its_role).
pub(crate) fn steps_in_roles(case: &ReplayCase) -> anyhow::Result<Vec<ScheduleStep>> {
    let history = record::history(&case.dir.history())?.history;
    let steps = case.executed.steps.iter().enumerate();
    Ok(steps
        .map(|(index, step)| in_its_role(index, step, case, &history).step)
        .collect())
}

/// Another node may lead in a trial, so a fault that hit the leader is aimed at that role.
fn in_its_role(index: usize, step: &ScheduleStep, case: &ReplayCase, history: &History) -> Suspect {
    let claims = LeaderClaims::of(history);
    let mut leaders = claims.at(case.load_start + nanos(start_time(step)));
    let (mut step, mut label) = (step.clone(), step.act.fault().to_owned());
    if let StepAction::Given { injection } = &step.act {
        label.clone_from(&injection.what);
        let nodes: Vec<NodeId> = node_names(&case.plan)
            .into_iter()
            .map(NodeId::from)
            .collect();
        let isolated = cut_off(&injection.links, &nodes);
        let victims = if isolated.is_empty() {
            &injection.nodes
        } else {
            &isolated
        };
        let hits_leader = leaders.any(|term| victims.contains(&term.node))
            && (victims.len() == 1 || !isolated.is_empty());
        let listed = case
            .plan
            .nemesis
            .faults
            .iter()
            .find(|spec| spec.fault == injection.fault);
        // Drawing the fault anew would lose its recorded point.
        let has_point = ["points", "point"]
            .iter()
            .any(|field| injection.detail.get(field).is_some());
        if let Some(fault) = listed
            .filter(|_| hits_leader && !has_point)
            .and_then(aim_at_leader)
        {
            label = format!("{} of the leader", fault.fault);
            step.act = StepAction::Drawn(fault);
        }
    }
    Suspect { index, step, label }
}

/// `None` if the fault cannot be aimed.
fn aim_at_leader(entry: &FaultPlan) -> Option<FaultPlan> {
    let scope = tribunal_nemesis::find(&entry.fault)?.profile().scope;
    Some(entry.aimed_at(&Victims::for_scope(scope, NodeSelector::Leader)?))
}
