//! Every reference target in virtual time: whatever the schedule, a correct one must never be
//! flagged, and each planted bug must be, with an anomaly that its row names.

use std::collections::{BTreeMap, BTreeSet};

use tribunal::explore::Case;
use tribunal_results::Validity;
use tribunal_targets::{PlantedBug, RegisteredTarget};

/// Schedules that a correct target goes through, unless `TRIBUNAL_SCHEDULES` says otherwise. Without
/// optimisation there is time for a few.
const SCHEDULES: u64 = if cfg!(debug_assertions) { 2 } else { 300 };
/// Schedules within which a planted bug must have shown.
const SCHEDULES_FOR_BUG: u64 = 100;

fn schedules() -> u64 {
    let wanted = std::env::var("TRIBUNAL_SCHEDULES").ok();
    wanted.map_or(SCHEDULES, |n| n.parse().unwrap())
}

/// Planted bugs that chance hardly ever finds in so many schedules: those of the suite `hard`, and one
/// that needs several nodes to end at once.
const HARD: [&str; 9] = [
    "removed-disrupts",
    "commit-old-term",
    "early-change",
    "forget-vote",
    "early-read",
    "unconfirmed-read",
    "snapshot-commits",
    "old-snapshot",
    "drop-journal",
];

/// Every target, or those whose name contains `TRIBUNAL_TARGET`.
fn targets() -> impl Iterator<Item = &'static dyn RegisteredTarget> {
    let wanted = std::env::var("TRIBUNAL_TARGET").unwrap_or_default();
    let all = tribunal_targets::ALL.iter().copied();
    all.filter(move |target| target.name().contains(&wanted))
}

/// A correct target under one of its workloads.
fn is_never_flagged(target: &'static dyn RegisteredTarget, workload: &str) {
    case_is_never_flagged(&Case::new(
        target,
        tribunal_workloads::find(workload).unwrap(),
    ));
}

fn case_is_never_flagged(case: &Case) {
    let (name, workload) = (case.target.name(), case.workload.name());
    let mut valid: BTreeMap<String, u64> = BTreeMap::new();
    for seed in 0..schedules() {
        for verdict in case.judge(&case.explore(seed).unwrap()) {
            assert_ne!(
                verdict.validity,
                Validity::Invalid,
                "{name} under {workload}, seed {seed}: {verdict:#?}"
            );
            *valid.entry(verdict.checker).or_default() +=
                u64::from(verdict.validity == Validity::Valid);
        }
    }
    // Nothing is shown by runs in which there was nothing to find.
    for (checker, valid) in valid {
        assert!(
            valid * 10 >= schedules() * 9,
            "{name} under {workload}: {checker} was valid in {valid} of {} schedules only",
            schedules()
        );
    }
}

/// The workloads that show its bugs are those that must find none in the target itself.
#[test]
#[ignore = "slow"]
fn no_correct_target_is_ever_flagged() {
    for target in targets() {
        let workloads = target.facts().bugs.iter().map(|bug| bug.workload);
        for workload in workloads.collect::<BTreeSet<_>>() {
            is_never_flagged(target, workload);
        }
    }
}

/// Workloads that show no bug of a target and must find none in it either, with their options.
const FURTHER: [(&str, &str, &str); 5] = [
    ("twophase-kv", "rw-register", "strict-serializable"),
    ("twophase-kv", "register", ""),
    ("database", "rw-register", "strict-serializable"),
    ("database", "register", ""),
    ("database", "bank", ""),
];

#[test]
fn no_correct_target_is_flagged_by_further_workloads_and_exact_checkers() {
    for (name, workload, level) in FURTHER {
        for target in targets().filter(|target| target.name() == name) {
            let mut case = Case::new(target, tribunal_workloads::find(workload).unwrap());
            if !level.is_empty() {
                case.load = serde_json::json!({ "level": level });
            }
            case_is_never_flagged(&case);
        }
    }
}

#[test]
fn no_correct_target_is_flagged_by_a_hunt() {
    for target in targets() {
        let workload = tribunal_workloads::find("register").unwrap();
        let case = Case::new(target, workload);
        for seed in (0..schedules()).filter(|_| case.isolates) {
            for verdict in case.judge(&case.hunt(seed).unwrap()) {
                let name = target.name();
                assert_ne!(
                    verdict.validity,
                    Validity::Invalid,
                    "{name}, seed {seed}: {verdict:#?}"
                );
            }
        }
    }
}

/// Of random schedules, one in forty shows this bug.
#[test]
#[ignore = "slow"]
fn a_hunt_finds_a_majority_of_the_wrong_nodes_at_once() {
    let target = tribunal_targets::find("raft-kv").unwrap();
    let mut bugs = target.facts().bugs.iter();
    let bug = bugs.find(|bug| bug.name == "learner-counts").unwrap();
    let case = Case::of_bug(target, bug).unwrap();
    let shows = |seed: &u64| case.shown(&case.judge(&case.hunt(*seed).unwrap()));
    assert_eq!((0..20).filter(shows).take(5).count(), 5);
}

/// The first schedule that shows the bug.
fn shows(target: &'static dyn RegisteredTarget, bug: &'static PlantedBug) -> Option<u64> {
    let case = Case::of_bug(target, bug)?;
    (0..SCHEDULES_FOR_BUG).find(|&seed| case.shown(&case.judge(&case.explore(seed).unwrap())))
}

#[test]
#[ignore = "long: `.ci/run` finds them with real nodes"]
fn every_planted_bug_shows_in_some_schedule() {
    let mut hidden = Vec::new();
    for target in targets() {
        // Schedules have nodes of one version only.
        let can_show =
            |bug: &&PlantedBug| !HARD.contains(&bug.name) && !bug.faults.contains(&"upgrade");
        for bug in target.facts().bugs.iter().filter(can_show) {
            let first = shows(target, bug);
            let name = (bug.name, target.name());
            println!("{name:?} shows first in schedule {first:?}");
            hidden.extend(first.is_none().then_some(name));
        }
    }
    assert_eq!(hidden, []);
}

#[test]
#[ignore = "slow"]
fn a_seed_repeats_its_schedule() {
    for target in targets() {
        let workload = target.facts().bugs.first().map(|bug| bug.workload);
        let workload = workload.and_then(tribunal_workloads::find);
        let Some(workload) = workload else { continue };
        let case = Case::new(target, workload);
        let [once, again] = [case.explore(7).unwrap(), case.explore(7).unwrap()];
        assert!(once.history == again.history, "{}", target.name());
        let other = case.explore(8).unwrap();
        assert!(once.history != other.history, "{}", target.name());
    }
}
