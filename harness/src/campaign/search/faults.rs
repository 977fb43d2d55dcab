//! Varies the faults of a suite in three ways: by drawing a new *tactic* (fault types, target
//! nodes, hold and quiet times), by mutating the schedule of an earlier run, or by forking an
//! earlier run.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_pcg::Pcg64Mcg;
use tribunal_nemesis::Requirement;
use tribunal_nemesis::schedule::{
    DisruptionBudget, FaultPlan, NemesisPlan, STEPS_MAX, ScheduleStep, StepAction, StepStart,
    StepTrigger,
};
use tribunal_results::options::{DurationRange, HumanDuration};
use tribunal_results::report::text::instant;
use tribunal_results::{History, Nanos, NodeId};

use super::behaviour::Behaviours;
use crate::campaign::selectors::{NODE_SELECTORS, aimed_at_leader, with_node_selector};
use crate::campaign::shrink::{rotate_nodes, start_time};
use crate::program::clock::nanos;
use crate::suite::plan::{Fork, Plan, node_names};

/// Lower and upper bound on how long a fault lasts, in seconds.
pub(super) const HOLD: (f64, f64) = (0.03, 8.0);
/// Lower and upper bound on the time between faults, in seconds.
pub(super) const QUIET: (f64, f64) = (0.01, 2.0);
/// Fault durations and pauses are limited so that about this many faults fit into a run.
const FAULTS_MIN: u32 = 4;
/// Maximum ratio between the upper and the lower end of a randomly drawn range of durations.
const RANGE_RATIO_MAX: f64 = 3.0;
/// Probability with which each fault type of the suite is included in a random tactic.
const FAULT_PROBABILITY: f64 = 0.6;
/// Probability that a random tactic lets faults overlap, if the suite itself does not.
const OVERLAP_PROBABILITY: f64 = 0.3;
/// Probability that a random tactic injects a fault into each new leader immediately after its
/// election.
const ELECTION_PROBABILITY: f64 = 0.3;

/// Draws a random tactic: a choice of fault types, target nodes, fault durations and pauses. It
/// uses only fault types that the suite lists.
pub(super) fn draw_tactic(
    original: &NemesisPlan,
    nodes: &[NodeId],
    time: Duration,
    rng: &mut Pcg64Mcg,
) -> NemesisPlan {
    let mut faults: Vec<FaultPlan> = original.faults.clone();
    faults.retain(|_| rng.random_bool(FAULT_PROBABILITY));
    if faults.is_empty() {
        faults.extend(original.faults.choose(rng).cloned());
    }
    for fault in &mut faults {
        let selector = NODE_SELECTORS.choose(rng);
        if let Some(aimed) = selector.and_then(|selector| with_node_selector(fault, *selector)) {
            *fault = aimed;
        }
    }
    let mut plan = NemesisPlan {
        faults,
        interval: None,
        probability: 1.0,
        hold: random_duration_range(HOLD, time, rng),
        quiet: random_duration_range(QUIET, time, rng),
        ..original.clone()
    };
    if plan.overlap == 1 && plan.faults.len() > 1 && rng.random_bool(OVERLAP_PROBABILITY) {
        plan.overlap = 2;
        // Together, the overlapping faults must leave a majority unaffected.
        plan.budget = DisruptionBudget::Minority;
    }
    if rng.random_bool(ELECTION_PROBABILITY) {
        plan.schedule
            .extend(leader_election_steps(original, nodes, &plan, rng));
    }
    plan
}

/// Returns schedule steps that inject a fault into each node as soon as it becomes the leader, when
/// it may have writes that the other nodes lack.
fn leader_election_steps(
    original: &NemesisPlan,
    nodes: &[NodeId],
    plan: &NemesisPlan,
    rng: &mut Pcg64Mcg,
) -> Vec<ScheduleStep> {
    let faults: Vec<FaultPlan> = original.faults.iter().filter_map(aimed_at_leader).collect();
    let Some(fault) = faults.choose(rng) else {
        return Vec::new();
    };
    let step = |node: &NodeId| ScheduleStep {
        start: StepStart::When(StepTrigger::Leader {
            leader: node.to_string(),
        }),
        hold: HumanDuration(plan.hold.at(rng.random())),
        act: StepAction::Drawn(fault.clone()),
    };
    nodes.iter().map(step).collect()
}

pub(super) fn has_leader(plan: &Plan) -> bool {
    node_names(plan).len() > 1 && !plan.unmet_requirements().contains(&Requirement::Leader)
}

/// Whether nodes keep working under the fault, only more slowly.
pub(super) fn is_degrading(fault: &str) -> bool {
    matches!(
        fault,
        "delay"
            | "stall"
            | "throttle"
            | "slow-fsync"
            | "slow-cpu"
            | "omission"
            | "duplication"
            | "reordering"
    )
}

/// Whether the fault is a command that leaves nothing to heal, such as a leadership transfer.
pub(super) fn is_action(fault: &FaultPlan) -> bool {
    let heal = &fault.options["heal"];
    fault.fault == "command" && (heal.is_null() || *heal == serde_json::json!(["true"]))
}

/// Whether the fault may restart a node that needs others in order to start. Such a node may rightly
/// exit if another fault keeps it from them, as when its migration cannot reach the database.
pub(super) fn may_restart_dependent(fault: &FaultPlan, plan: &Plan) -> bool {
    let is_restart = matches!(
        &*fault.fault,
        "kill"
            | "kill-starting"
            | "terminate"
            | "restart"
            | "upgrade"
            | "crash-point"
            | "power-failure"
            | "lose-unsynced"
            | "wipe"
            | "tear"
            | "truncate"
            | "bit-flip"
            | "disk-full"
            | "disk-error"
    );
    let Some(groups) = plan.target.options["groups"].as_object() else {
        return is_restart && plan.target.target == "compose";
    };
    let has_needs = |group: &serde_json::Value| !group["needs"][0].is_null();
    let victim = fault.options["nodes"]
        .as_str()
        .and_then(|name| groups.get(name));
    is_restart && victim.map_or_else(|| groups.values().any(has_needs), has_needs)
}

/// Aims a fault at a role, or leaves it as it is.
pub(super) fn draw_victims(fault: &FaultPlan, plan: &Plan, rng: &mut Pcg64Mcg) -> FaultPlan {
    // A majority is only slowed down.
    let only_slows = is_degrading(&fault.fault) && has_leader(plan);
    let aimed = match rng.random_range(0..4) {
        0 if only_slows => with_node_selector(fault, ("nodes", "all")),
        0 | 1 if has_leader(plan) => aimed_at_leader(fault),
        2 if only_slows => with_node_selector(fault, ("nodes", "followers")),
        2 => with_node_selector(fault, ("shape", "one-way")),
        _ => None,
    };
    aimed.unwrap_or_else(|| fault.clone())
}

/// Draws a number between the bounds, such that each order of magnitude is equally likely.
pub(super) fn log_uniform((low, high): (f64, f64), rng: &mut Pcg64Mcg) -> f64 {
    low * (high / low).powf(rng.random())
}

/// Draws a range of durations whose lower end is log-uniform between the bounds, in seconds.
pub(super) fn random_duration_range(
    (low, high): (f64, f64),
    run: Duration,
    rng: &mut Pcg64Mcg,
) -> DurationRange {
    // Leave time for several faults per run, but keep the range non-empty.
    let high = high.min((run / FAULTS_MIN).as_secs_f64()).max(2.0 * low);
    let from = log_uniform((low, high), rng);
    let time = |seconds: f64| HumanDuration::millis((1000.0 * seconds) as u64);
    DurationRange {
        from: time(from),
        to: time((RANGE_RATIO_MAX * from).min(high)),
    }
}

/// The name that the suite gave to a command, or else the fault's type.
pub(super) fn fault_name(fault: &FaultPlan) -> &str {
    fault.options["name"].as_str().unwrap_or(&fault.fault)
}

pub(super) fn describe_fault(fault: &FaultPlan) -> String {
    let options = fault.own_options();
    // Commands are long, and may hold secrets.
    let is_shown = |(name, _): &(&String, _)| {
        !["coverage", "shared", "inject", "heal", "shows", "name"].contains(&name.as_str())
    };
    let describe = |(name, value): (&String, &serde_json::Value)| match value.as_str() {
        Some(text) => format!("{name} {text}"),
        None => format!("{name} {value}"),
    };
    let shown = Vec::from_iter(
        options
            .as_object()
            .into_iter()
            .flatten()
            .filter(is_shown)
            .map(describe),
    );
    if shown.is_empty() {
        return fault_name(fault).to_owned();
    }
    format!("{} ({})", fault_name(fault), shown.join(", "))
}

pub(super) fn describe_tactic(plan: &NemesisPlan) -> String {
    let faults = Vec::from_iter(plan.faults.iter().map(describe_fault)).join(", ");
    let overlap = if plan.overlap > 1 {
        ", overlapping"
    } else {
        ""
    };
    let is_at_election =
        |step: &&ScheduleStep| matches!(step.start, StepStart::When(StepTrigger::Leader { .. }));
    let elected = plan.schedule.iter().find(is_at_election);
    let elected = elected.map(|step| format!("; {} of each new leader", step.act.fault()));
    let elected = elected.unwrap_or_default();
    let (hold, quiet) = (plan.hold, plan.quiet);
    format!("{faults} for {hold}, after {quiet}{overlap}{elected}")
}

const CHANGES_MAX: usize = 3;
/// Maximum time by which a mutation moves the start of a fault, in either direction.
const SHIFT_MAX: Duration = Duration::from_millis(500);
/// Maximum factor by which a mutation lengthens or shortens a fault.
const STRETCH_MAX: f64 = 3.0;

/// Applies one to three mutations: a fault is shifted, stretched, aimed at other nodes, repeated or
/// swapped with another; or the schedule is crossed over with `others`.
pub(super) fn mutate_schedule(
    steps: &[ScheduleStep],
    others: &[ScheduleStep],
    nodes: &[NodeId],
    rng: &mut Pcg64Mcg,
) -> Vec<ScheduleStep> {
    let mut steps = steps.to_vec();
    for _ in 0..rng.random_range(1..=CHANGES_MAX) {
        mutate_once(&mut steps, others, nodes, rng);
    }
    steps.truncate(STEPS_MAX);
    steps
}

fn mutate_once(
    steps: &mut Vec<ScheduleStep>,
    others: &[ScheduleStep],
    nodes: &[NodeId],
    rng: &mut Pcg64Mcg,
) {
    if steps.is_empty() {
        steps.extend(others.choose(rng).cloned());
        return;
    }
    let at = rng.random_range(0..steps.len());
    let other = rng.random_range(0..steps.len());
    let Some(mut step) = steps.get(at).cloned() else {
        return;
    };
    match rng.random_range(0..6) {
        0 => shift_step(&mut step, rng),
        1 => {
            // Log-uniform, so that longer and shorter are equally likely.
            let by = STRETCH_MAX.powf(rng.random_range(-1.0..1.0));
            step.hold = HumanDuration(step.hold.0.mul_f64(by).max(Duration::from_millis(1)));
        }
        2 => {
            if let StepAction::Given { injection } = &mut step.act {
                let by = rng.random_range(1..nodes.len().max(2));
                *injection = rotate_nodes(injection, nodes, by);
            }
        }
        3 => {
            // Duplicate the step at a nearby time.
            shift_step(&mut step, rng);
            return steps.push(step);
        }
        4 => {
            if let Some(other) = steps.get_mut(other) {
                std::mem::swap(&mut other.act, &mut step.act);
            }
        }
        _ => {
            // One-point crossover: from this step's time on, use the other run's steps.
            let from = start_time(&step);
            steps.retain(|step| start_time(step) < from);
            steps.extend(others.iter().filter(|it| start_time(it) >= from).cloned());
            return;
        }
    }
    if let Some(place) = steps.get_mut(at) {
        *place = step;
    }
}

/// Makes a step begin earlier or later, unless it has a trigger.
fn shift_step(step: &mut ScheduleStep, rng: &mut Pcg64Mcg) {
    if let StepStart::At(at) = &mut step.start {
        let later = at.0 + SHIFT_MAX.mul_f64(rng.random_range(0.0..2.0));
        at.0 = later.saturating_sub(SHIFT_MAX);
    }
}

/// Number of runs that continue from each fork point. They all start from the same snapshot.
const RUNS_PER_FORK: usize = 6;
/// Lower and upper bound on how long before a rare behaviour a run is forked, in seconds.
const FORK_LEAD: (f64, f64) = (0.005, 0.5);
const FORKS_MAX: usize = 4;
/// Probability that a forked run keeps the faults of the original run, and changes only the seed.
const SAME_FAULTS_PROBABILITY: f64 = 0.25;

/// An instant of an earlier run at which several new runs branch off: they repeat that run up to
/// the instant, and differ from then on.
#[derive(Clone, Debug)]
pub(super) struct ForkPoint {
    plan: Plan,
    at: HumanDuration,
    left: usize,
}

/// Returns the time at which the run first showed each behaviour in `new`. Omits behaviours without
/// a time, and those that first appeared before the workload started.
pub(super) fn first_occurrences(
    history: &History,
    shown: &Behaviours,
    new: &[String],
) -> Vec<(String, Nanos)> {
    let load_start = history.calls().iter().map(|call| call.invoked.time);
    let load_start = load_start.min().unwrap_or(Nanos::MAX);
    let first = new
        .iter()
        .filter_map(|behaviour| Some((behaviour.clone(), (*shown.get(behaviour)?)?)));
    first.filter(|(_, time)| *time > load_start).collect()
}

impl ForkPoint {
    /// Picks a random fork point shortly before `moment`. Returns `None` if the plan already has
    /// `FORKS_MAX` earlier forks, or if the fork point would be at time zero.
    pub(super) fn shortly_before(
        mut plan: Plan,
        moment: Nanos,
        rng: &mut Pcg64Mcg,
    ) -> Option<Self> {
        let before = log_uniform(FORK_LEAD, rng);
        let at = Duration::from_nanos(moment).saturating_sub(Duration::from_secs_f64(before));
        // Suites have a resolution of microseconds.
        let at = HumanDuration(Duration::from_micros(at.as_micros() as u64));
        let forks = &mut plan.deterministic.get_or_insert_default().forks;
        // Drop the plan's forks at or after `at`: they belong to the part of the run that the new
        // fork replaces.
        forks.retain(|fork| fork.at < at);
        (!at.0.is_zero() && forks.len() < FORKS_MAX).then_some(Self {
            plan,
            at,
            left: RUNS_PER_FORK,
        })
    }

    /// Returns the next forked run with its description; `None` after the last.
    pub(super) fn next_forked_run(
        &mut self,
        original: &Plan,
        rng: &mut Pcg64Mcg,
    ) -> Option<(Plan, String)> {
        self.left = self.left.checked_sub(1)?;
        let mut nemesis = original.nemesis.clone();
        // Drop faults that need the nodes to be started differently, since that would change the
        // history before the fork.
        let needs = self.plan.faults_including_forks().needs();
        nemesis.faults.retain(|entry| {
            let fault = original.nemesis.fault(&entry.fault);
            let need = fault.and_then(|fault| fault.needs_with(&entry.options));
            need.is_none_or(|need| needs.contains(&need))
        });
        let tactic = !nemesis.faults.is_empty() && !rng.random_bool(SAME_FAULTS_PROBABILITY);
        let tactic = tactic.then(|| NemesisPlan {
            // The faults of a fork cannot have a schedule, so steps that wait for an event are
            // dropped.
            schedule: Vec::new(),
            ..draw_tactic(&nemesis, &[] as &[NodeId], original.time.0, rng)
        });
        let faults = tactic.as_ref().map(describe_tactic);
        let fork = Fork {
            at: self.at,
            seed: u64::from(rng.random::<u32>()),
            nemesis: tactic,
        };
        let mut plan = self.plan.clone();
        let machine = plan.deterministic.get_or_insert_default();
        machine.forks.push(fork);
        let faults = faults.unwrap_or_else(|| "the same faults with a new seed".to_owned());
        let at = instant(nanos(self.at.0));
        Some((plan, format!("forked at {at}: {faults}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;
    use serde_json::json;
    use tribunal_nemesis::schedule::{check, check_step};

    #[test]
    fn tactics_are_valid_and_hit_no_more_than_the_suite_does() {
        let faults = json!([
            {"type": "kill"}, {"type": "pause", "nodes": "all"}, {"type": "partition"},
            {"type": "delay", "by": "20ms"}, {"type": "clock-jump"},
        ]);
        let original = NemesisPlan {
            faults: serde_json::from_value(faults).unwrap(),
            ..NemesisPlan::default()
        };
        let mut rng = Pcg64Mcg::seed_from_u64(7);
        let nodes = ["n1", "n2", "n3"].map(NodeId::from);
        let (mut aimed, mut whole, mut elected) = (0, 0, 0);
        for _ in 0..200 {
            let plan = draw_tactic(&original, &nodes, Duration::from_secs(20), &mut rng);
            assert_eq!(check(&plan), Ok(()), "{plan:?}");
            assert!(!plan.faults.is_empty() && plan.hold.from <= plan.hold.to);
            elected += plan.schedule.len();
            for fault in &plan.faults {
                let all = fault.options["nodes"] == "all";
                assert_eq!(all, fault.fault == "pause", "{fault:?}");
                whole += usize::from(all);
                aimed += usize::from(fault.options["nodes"] == "leader");
            }
        }
        assert!(aimed > 50 && whole > 50, "{aimed} {whole}");
        assert!(elected > 90 && elected % nodes.len() == 0, "{elected}");
    }

    fn step(at: u64, node: &str) -> ScheduleStep {
        let injection = json!({"fault": "kill", "nodes": [node], "links": [],
            "what": format!("kill {node}"), "detail": {"pids": {node: null}}});
        let step = json!({"at": format!("{at}ms"), "hold": "200ms", "injection": injection});
        serde_json::from_value(step).unwrap()
    }

    #[test]
    fn mutations_are_valid_and_diverse() {
        let nodes = ["n1", "n2", "n3"].map(NodeId::from);
        let steps = [step(100, "n1"), step(900, "n2")];
        let others = [step(400, "n3"), step(1200, "n3")];
        let mut rng = Pcg64Mcg::seed_from_u64(3);
        let mut seen = std::collections::HashSet::new();
        for _ in 0..300 {
            let changed = mutate_schedule(&steps, &others, &nodes, &mut rng);
            for step in &changed {
                assert_eq!(check_step(step), Ok(()));
            }
            seen.insert(json!(changed).to_string());
        }
        assert!(seen.len() > 150, "{}", seen.len());
        assert!(mutate_schedule(&[], &[], &nodes, &mut rng).is_empty());
    }

    const SECOND: Nanos = 1_000_000_000;

    #[test]
    fn the_runs_of_a_branch_differ_only_after_its_instant() {
        let yaml = "{ nemesis: { faults: [{ type: kill }, { type: partition }] }, seed: 9 }";
        let original: Plan = serde_yaml::from_str(yaml).unwrap();
        let mut rng = Pcg64Mcg::seed_from_u64(4);
        let mut fork_point =
            ForkPoint::shortly_before(original.clone(), 3 * SECOND, &mut rng).unwrap();
        let runs = std::iter::from_fn(|| fork_point.next_forked_run(&original, &mut rng));
        let runs: Vec<Plan> = runs.map(|(plan, _)| plan).collect();
        assert_eq!(runs.len(), RUNS_PER_FORK);
        let mut seeds = Vec::new();
        for mut plan in runs.clone() {
            let forks = plan.deterministic.take().unwrap().forks;
            assert_eq!(plan, original);
            let [fork] = &*forks else { panic!("{forks:?}") };
            assert!(
                fork.at < HumanDuration::millis(3_000) && fork.at >= HumanDuration::millis(2_500)
            );
            assert_eq!(fork.nemesis.as_ref().map_or(Ok(()), check), Ok(()));
            seeds.push(fork.seed);
        }
        seeds.sort_unstable();
        seeds.dedup();
        assert_eq!(seeds.len(), RUNS_PER_FORK);

        // Clock faults need nodes that are started in another way.
        let clocks = "{ nemesis: { faults: [{ type: kill }, { type: clock-jump }] } }";
        let clocks: Plan = serde_yaml::from_str(clocks).unwrap();
        let mut fork_point = ForkPoint::shortly_before(original.clone(), SECOND, &mut rng).unwrap();
        while let Some((plan, _)) = fork_point.next_forked_run(&clocks, &mut rng) {
            assert_eq!(plan.startup_plan(), original.startup_plan());
        }

        // A new fork removes all later ones.
        let forks = |moment, rng: &mut Pcg64Mcg| {
            let mut fork_point = ForkPoint::shortly_before(runs[0].clone(), moment, rng).unwrap();
            let (plan, _) = fork_point.next_forked_run(&original, rng).unwrap();
            plan.deterministic.unwrap().forks.len()
        };
        assert_eq!(forks(5 * SECOND, &mut rng), 2);
        assert_eq!(forks(2 * SECOND, &mut rng), 1);
    }
}
