//! Fixed seeds for each change, and fresh ones for the nightly job.

use std::ops::Range;

use super::case::{Case, Defect};
use super::machine::Simulation;
use crate::program::clock::RunClock;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::holds::HolderStrike;
use tribunal_results::{ResultClass, RunVerdict};
use tribunal_targets::target::membership::JoinOrder;
use tribunal_targets::target::uses::ClientUse;

/// Above those of the first samples, every other seed has a client that supports uses, and every fourth
/// has an operator. Above all fixed seeds, two in three draw their workload and its options.
fn draw_case(seed: u64) -> Case {
    if seed > 3_000_000 && !seed.is_multiple_of(3) {
        Case::draw_with_options(seed)
    } else if seed > 10_000 && seed % 2 == 1 {
        Case::draw_with_uses(seed)
    } else if seed > 10_000 && seed.is_multiple_of(4) {
        Case::draw_with_operator(seed)
    } else {
        Case::draw(seed)
    }
}

fn check_seeds(seeds: Range<u64>) {
    let (clock, mut simulated) = (RunClock::start(), 0);
    let mut mistakes = 0;
    for seed in seeds.clone() {
        let run = Simulation::new(draw_case(seed)).run_suite();
        simulated += run.history.end().unwrap().time;
        let (Case { defect, stalls, .. }, class) = (&run.case, run.verdict.class);
        println!(
            "{seed}: {}, {defect:?}, stalls {stalls:?}: {:?} -> {class:?}",
            run.case.workload(),
            run.expectation()
        );
        mistakes += run
            .find_mistake(false)
            .inspect(|it| println!("{it}"))
            .into_iter()
            .count();
    }
    let rate = (seeds.end - seeds.start) as f64 * 1e9 / clock.now() as f64;
    println!(
        "seeds {seeds:?}: {rate:.1} runs per second, {} times real time",
        simulated / clock.now()
    );
    assert_eq!(mistakes, 0, "to repeat a seed, see CONTRIBUTING.md");
}

/// A new trait must be drawn after the others, so that these seeds keep their meaning.
fn assert_results(cases: &[(u64, ResultClass, &str)]) {
    for (seed, class, words) in cases {
        let run = Simulation::new(draw_case(*seed)).run_suite();
        let RunVerdict { reason, claim, .. } = &run.verdict;
        assert!(
            run.verdict.class == *class && format!("{reason}: {claim}").contains(words),
            "seed {seed}: {reason}: {claim}"
        );
        assert_eq!(run.find_mistake(false), None);
    }
}

#[test]
fn a_sample_of_defects_is_found() {
    use ResultClass::{Insufficient, Violation};
    assert_results(&[
        (11, Violation, "not-recovered"),
        (21, Violation, "liveness"),
        (62, Violation, "read"),
        (198, Violation, "double-hold"),
        (966, Violation, "liveness"),
        (1118, Violation, "not-serving"),
        (2742, Violation, "double-hold"),
        (100, Insufficient, "no fault could reach"),
        (1136, Insufficient, "worked before a fault"),
        (1878, Insufficient, "until a client was replaced"),
        (4285, Insufficient, "worked before a fault"),
    ]);
}

#[test]
fn a_sample_of_defects_of_clients_is_found() {
    let cases = [
        (20027, "client-crash"),
        (20113, "stuck-client"),
        (20057, "double-hold"),
        (20039, "leaked-lock"),
        (20043, "sleeping-waiter"),
        (20093, "double-hold"),
    ];
    assert_results(&cases.map(|(seed, name)| (seed, ResultClass::Violation, name)));
}

#[test]
fn a_broken_client_of_a_semaphore_is_tried_until_its_deadline() {
    assert_results(&[(1_300_615, ResultClass::Violation, "stuck-client")]);
}

/// In the first, every client is broken, so the system would get the blame. The second has leases of 20 s.
#[test]
fn a_cancellation_does_not_hide_a_client_that_says_busy() {
    let seeds = [6_000_323, 5_000_345];
    assert_results(&seeds.map(|seed| (seed, ResultClass::Violation, "stuck-client")));
}

#[test]
fn a_broken_client_is_awaited_while_all_threads_wait_for_the_lock() {
    assert_results(&[(9_000_005, ResultClass::Violation, "stuck-client")]);
}

#[test]
fn a_jammed_log_is_tried_again_although_the_workload_rarely_uses_it() {
    assert_results(&[(11_000_026, ResultClass::Violation, "stopped working")]);
}

#[test]
fn an_operation_gets_a_chance_after_an_early_fault() {
    assert_results(&[(4_000_037, ResultClass::Pass, "nothing wrong")]);
}

#[test]
fn an_object_that_the_workload_has_left_in_an_outage_is_read_before_the_next_fault() {
    assert_results(&[(14_000_149, ResultClass::Pass, "nothing wrong")]);
}

/// Its first fault follows the first write, and its followers forward requests.
#[test]
fn a_slow_first_election_leads_to_no_invented_failover() {
    assert_results(&[(15_000_146, ResultClass::Pass, "nothing wrong")]);
}

#[test]
fn the_baseline_awaits_a_cluster_that_serves_reads_but_holds_writes_until_its_first_election() {
    let seeds = [16_000_406, 16_000_529];
    assert_results(&seeds.map(|seed| (seed, ResultClass::Pass, "nothing wrong")));
}

#[test]
fn a_lock_that_is_taken_is_no_refusal_of_a_follower() {
    let run = Simulation::new(draw_case(16_001_031)).run_suite();
    assert_eq!(run.find_false_statement(), None);
}

#[test]
fn followers_are_not_asked_for_hundreds_of_objects_in_a_row() {
    assert_results(&[(16_000_922, ResultClass::Pass, "nothing wrong")]);
}

#[test]
fn a_sample_of_defects_that_need_an_operator_is_found() {
    assert_results(&[
        (2_700_012, ResultClass::Insufficient, "snapshot"),
        (
            2_700_064,
            ResultClass::Insufficient,
            "add n4: internal error",
        ),
        (2_701_920, ResultClass::Violation, "stale-element"),
    ]);
}

#[test]
fn a_slow_change_of_members_leaves_time_for_the_other_faults() {
    assert_results(&[(2_700_252, ResultClass::Pass, "nothing wrong")]);
}

#[test]
fn a_member_that_the_system_drops_keeps_its_data_and_is_added_again_if_need_be() {
    for (delay, is_added_again) in [(1_000, false), (u64::MAX, true)] {
        for faults in [
            vec![FaultType::Kill],
            vec![FaultType::ReplaceNode, FaultType::Kill],
        ] {
            let case = Case {
                join: Some(JoinOrder::StartFirst),
                rejoin_delay: Some(delay),
                recovery: Some(15_000),
                spares_majority: true,
                faults,
                ..Case::draw_cluster_with_action()
            };
            let run = Simulation::new(case).run_suite();
            let record = format!("{:?}", run.history.fault_spans());
            assert_eq!(
                record.contains("which the system has dropped"),
                is_added_again,
                "{record}"
            );
            assert_eq!(run.find_mistake(false), None);
        }
    }
}

/// Between them, their clients support each use.
#[test]
fn a_sample_of_correct_clients_passes() {
    assert_results(&[20015, 20063].map(|it| (it, ResultClass::Pass, "nothing wrong")));
}

/// Other readers get the lock meanwhile, which does not show that the holder has lost it.
#[test]
fn a_struck_holder_of_a_correct_read_write_lock_gets_a_successor() {
    for fault in [FaultType::PartitionHolder, FaultType::KillHolder] {
        let case = Case {
            supports: [ClientUse::Share, ClientUse::Readers].into_iter().collect(),
            faults: vec![fault],
            has_faults: true,
            lease: 6_000,
            ..draw_case(20015)
        };
        let run = Simulation::new(case).run_suite();
        let faults = run.history.fault_spans();
        let strikes = faults.iter().filter_map(HolderStrike::of);
        let shortest = strikes.map(|it| it.taken_at.unwrap() - it.at).min();
        assert!(shortest > Some(3_000_000_000), "{fault:?}: {shortest:?}");
        assert_eq!(run.find_mistake(false), None);
    }
}

#[test]
fn a_cluster_that_never_serves_without_its_leader_is_a_hazard() {
    for (election, is_hazard) in [(1_500, false), (1_000_000, true)] {
        let case = Case {
            election,
            has_faults: true,
            join: None,
            ..Case::draw_cluster_with_action()
        };
        let gaps = Simulation::new(case).run_suite().verdict.gaps();
        let is_found = (gaps.iter()).any(|it| it.text.contains("may need all of its nodes"));
        assert_eq!(is_found, is_hazard, "{gaps:?}");
    }
}

/// With one client at each node, those at the deposed leader are stuck in writes.
#[test]
fn extra_clients_find_a_deposed_leader_that_answers_reads() {
    let count_failures = |has_cross_node_reads| {
        let runs = (0..6).map(|seed| {
            let case = Case {
                seed,
                defect: Some(Defect::StaleReads),
                queues: true,
                election: 200,
                has_faults: true,
                clients: Some(3),
                faults: vec![FaultType::Partition],
                join: None,
                has_cross_node_reads,
                ..Case::draw_cluster_with_action()
            };
            Simulation::new(case).run_suite().verdict.class
        });
        runs.filter(|it| *it == ResultClass::Violation).count()
    };
    let [with, without] = [true, false].map(count_failures);
    assert!(with > without, "{with} with them, {without} without");
}

/// These start slowly, throttle, elect for 30 s, or have followers that refuse requests.
#[test]
fn a_sample_of_correct_models_passes() {
    assert_results(
        &[153, 449, 1226, 1325, 1471, 5321].map(|it| (it, ResultClass::Pass, "nothing wrong")),
    );
}

/// Each once ended undecided, because no client tried the leader, or no follower was recognized.
#[test]
fn followers_that_refuse_requests_do_not_hide_the_leader() {
    let seeds = [900_041, 2_701_940, 2_701_990, 6_000_833, 9_000_219];
    assert_results(&seeds.map(|seed| (seed, ResultClass::Pass, "nothing wrong")));
}

#[test]
#[ignore = "long: simulates 2,000 runs"]
fn fresh_seeds_are_judged_correctly() {
    let variable = |name| {
        std::env::var(name)
            .ok()
            .map(|it| it.parse::<u64>().unwrap())
    };
    let first = variable("SIMULATION_SEED")
        .unwrap_or_else(|| jiff::Timestamp::now().as_second().unsigned_abs());
    check_seeds(first..first + variable("SIMULATION_RUNS").unwrap_or(2_000));
}

#[test]
fn a_seed_repeats_its_calls_and_faults() {
    for seed in [21, 100] {
        let [first, second] =
            [seed; 2].map(|it| Simulation::new(Case::draw(it)).run_suite().history);
        assert!(first.calls() == second.calls(), "seed {seed}");
        let [first, second] = [first, second]
            .map(|it| Vec::from_iter(it.fault_spans().iter().map(|it| (it.from, it.end()))));
        assert!(!first.is_empty());
        assert_eq!(first, second);
    }
}
