//! The runs that a search plans, against the model in virtual time.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use tribunal_results::history::fault_type::FaultType;
use tribunal_results::verdict::outages::Outages;

use super::{PlannedRun, Planner};
use crate::campaign::search::behaviour::BehaviourCoverage;
use crate::run::Measuring;
use crate::run::simulation::{Case, Simulation};

/// Searches each model for this long, or until the first violation.
fn check_searches(draw: fn(u64) -> Case, seeds: Range<u64>, time: Duration) {
    let mut mistakes = Vec::new();
    for seed in seeds {
        let simulation = Simulation::new(draw(seed));
        let plan = simulation.measure();
        let (mut planner, mut left) = (Planner::new(&plan, seed), time);
        while !left.is_zero() {
            let PlannedRun {
                plan: trial,
                description,
                ..
            } = planner.next_run(&BehaviourCoverage::default(), left);
            let run = simulation.run(trial, Measuring::Nothing);
            planner.record_history(&run.plan, &run.history);
            planner.record_changes(&run.plan, Some(&run.history));
            planner.record_verdict(&run.plan, &run.verdict);
            let spent = Duration::from_nanos(run.history.end().unwrap().time);
            left = left.saturating_sub(if run.verdict.headline().is_some() {
                left
            } else {
                spent
            });
            mistakes.extend(
                run.find_mistake(true)
                    .map(|mistake| format!("{mistake}\n  {description}")),
            );
        }
    }
    assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
}

#[test]
fn the_runs_of_a_search_are_judged_correctly() {
    check_searches(Case::draw, 0..3, Duration::from_secs(60));
    check_searches(Case::draw_with_operator, 0..2, Duration::from_secs(60));
}

#[test]
fn the_listed_and_the_plain_faults_come_first() {
    use FaultType::{Command, Kill, Partition, Pause};
    let simulation = Simulation::new(Case::draw_cluster_with_action());
    let plan = simulation.measure();
    let mut planner = Planner::new(&plan, 1);
    let (mut tested, mut kinds, mut failovers) = (BTreeSet::new(), BTreeSet::new(), 0);
    for number in 0..12 {
        let trial = planner.next_run(&BehaviourCoverage::default(), Duration::from_secs(120));
        kinds.insert(trial.kind);
        let trial = trial.plan;
        let run = simulation.run(trial, Measuring::Nothing);
        planner.record_history(&run.plan, &run.history);
        planner.record_changes(&run.plan, Some(&run.history));
        planner.record_verdict(&run.plan, &run.verdict);
        let faults = run.verdict.evidence.faults_bitten.keys();
        tested.extend(
            faults
                .filter(|_| number < 4)
                .map(|name| FaultType::of(name)),
        );
        failovers += Outages::of(&run.verdict).total().failovers;
    }
    assert!(
        tested.is_superset(&[Kill, Pause, Partition, Command].into()),
        "{tested:?}"
    );
    assert!(
        failovers > 3 && kinds.contains("late messages to a deposed leader"),
        "{kinds:?}"
    );
}

fn check_hopeless_change(time_left: Duration, expected_runs: u32) {
    let simulation = Simulation::new(Case::draw_cluster_that_never_adds());
    let plan = simulation.measure();
    let mut planner = Planner::new(&plan, 1);
    let (mut failed_runs, mut longest) = (0, 0);
    for _ in 0..15 {
        let trial = planner.next_run(&BehaviourCoverage::default(), time_left);
        let run = simulation.run(trial.plan, Measuring::Nothing);
        planner.record_changes(&run.plan, Some(&run.history));
        planner.record_verdict(&run.plan, &run.verdict);
        if format!("{:?}", run.verdict.gaps()).contains("internal error") {
            failed_runs += 1;
            // Only the first try may take the whole of `recovery`. The final reads follow the last one.
            let (last_time, _) = run.history.fault_events().last().unwrap();
            longest = longest.max(last_time / 1_000_000_000);
        }
    }
    assert!(
        failed_runs == expected_runs && longest < 120,
        "{failed_runs} runs with faults for up to {longest} s"
    );
}

#[test]
fn a_change_of_members_that_never_works_is_given_up_after_two_runs() {
    check_hopeless_change(Duration::from_secs(180), 2);
}

#[test]
fn a_change_of_members_that_has_failed_is_not_repeated_beyond_the_time_limit() {
    check_hopeless_change(Duration::from_secs(60), 1);
}

#[test]
#[ignore = "long: simulates 100 searches"]
fn the_runs_of_many_searches_are_judged_correctly() {
    check_searches(Case::draw, 3..73, Duration::from_secs(120));
    check_searches(Case::draw_with_operator, 2..32, Duration::from_secs(120));
}

#[test]
fn no_run_of_an_operator_begins_while_another_tries_the_first_change() {
    let plan = Simulation::new(Case::draw_cluster_that_never_adds()).measure();
    let mut planner = Planner::new(&plan, 1);
    let runs = (0..20).map(|_| planner.next_run(&BehaviourCoverage::default(), Duration::MAX));
    let of_operator = runs.filter(|run| run.kind == "an operator's work during faults");
    assert_eq!(of_operator.count(), 1);
}
