//! Rounds that wait for the system, and the runs between them.

use serde_json::{Value as Json, json};
use tribunal_nemesis::schedule::{FaultPlan, ScheduleStep, check};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::options::HumanDuration;

use super::tests::{SECOND, auto_plan, draw_runs, options_of, raft};
use super::*;
use crate::suite::plan::{Setting, WorkloadPlan};
use crate::suite::system_profile::SystemProfile;

/// A run in which the first step waits this long, and then ends with this proof.
fn history_of_wait(run: &Plan, seconds: u64, proof: &Json) -> History {
    let (step, mut text) = (
        &run.nemesis.schedule[0],
        json!({"format": "tribunal-history", "version": 2}).to_string(),
    );
    for (index, (kind, phase)) in (0..).zip([("invoke", "inject"), ("info", "healed")]) {
        let (time, value) = (
            index * (seconds + step.hold.0.as_secs()) * SECOND,
            json!({"id": 0, "phase": phase, "proof": proof}),
        );
        let event = json!({"index": index, "time": time, "process": "nemesis", "type": kind, "f": step.act.fault(), "value": value});
        text += &format!("\n{event}");
    }
    tribunal_results::history::journal::read((text + "\n").as_bytes())
        .unwrap()
        .history
}

#[test]
fn rounds_keep_waiting_for_failovers_unless_the_system_has_none() {
    let mut plan = raft(3);
    plan.origin.profile = Some(SystemProfile::default());
    for (seconds, proof, waiting_runs, recovery) in [
        (1, Json::Null, 10..27, 75),
        (30, Json::Null, 12..27, 120),
        (75, json!({ "incomplete": "" }), 2..3, 75),
    ] {
        let (mut planner, mut limits, mut waiting) =
            (Planner::new(&plan, 1), Vec::new(), Vec::new());
        for number in 0..40 {
            let run = planner
                .next_run(&BehaviourCoverage::default(), Duration::MAX)
                .plan;
            assert_eq!(check(&run.nemesis), Ok(()));
            planner.record_verdict(&run, &RunVerdict::default());
            if !run.nemesis.schedule.is_empty() {
                planner.record_history(&run, &history_of_wait(&run, seconds, &proof));
            }
            let is_long = |step: &ScheduleStep| step.until_limit() > 3 * plan.timeout.0;
            if run.nemesis.schedule.iter().any(is_long) {
                waiting.push(number);
            }
            limits.push(run.recovery.0.as_secs());
        }
        assert!(
            waiting[0] == 1 && waiting_runs.contains(&waiting.len()),
            "{waiting:?}"
        );
        assert_eq!(
            (limits[1], limits[10..].iter().min()),
            (75, Some(&recovery))
        );
    }
    plan.origin.stated.insert(Setting::Recovery);
    assert!(
        draw_runs(&plan)
            .iter()
            .all(|run| run.recovery == plan.recovery)
    );
}

#[test]
fn each_group_of_replicas_fails_over_early_and_one_with_roles_first() {
    let target = "{ type: command, options: { groups: { db: { command: [db], count: 3, status: [role] }, monitor: { command: [monitor], count: 3 } }, client: { group: monitor, adapter: [client] } } }";
    let mut suite = auto_plan(target, 6);
    suite.origin.profile = Some(SystemProfile::default());
    let kills = options_of(&draw_runs(&suite)[..12], "kill");
    let waiting = kills.iter().filter(|kill| !kill["until"].is_null());
    assert_eq!(
        waiting
            .map(|kill| &kill["await"]["node"])
            .collect::<Vec<_>>(),
        ["db", "monitor"]
    );
}

#[test]
fn a_slow_system_gets_every_class_of_fault_and_crashes_that_spare_its_leader() {
    let mut plan = raft(3);
    plan.origin.profile = Some(SystemProfile {
        warm_up: HumanDuration::millis(10_000),
        writing_groups: [group_name("n1").to_owned()].into(),
        ..SystemProfile::default()
    });
    for seed in 0..5 {
        let (mut planner, mut runs) = (Planner::new(&plan, seed), Vec::new());
        for _ in 0..24 {
            let run = planner
                .next_run(&BehaviourCoverage::default(), Duration::MAX)
                .plan;
            assert!(run.nemesis.schedule.is_empty() || run.nemesis.faults.is_empty());
            if !run.nemesis.schedule.is_empty() {
                planner.record_history(&run, &history_of_wait(&run, 30, &Json::Null));
            }
            runs.push(run);
        }
        assert!(
            !planner
                .generator
                .space
                .kinds
                .iter()
                .any(FaultKind::needs_turn)
        );
        assert_eq!(options_of(&runs, "power-failure")[0]["nodes"], "followers");
    }
}

#[test]
fn fixed_rounds_crash_a_quick_cluster_repeatedly() {
    let mut plan = raft(3);
    plan.origin.profile = Some(SystemProfile::default());
    let mut planner = Planner::new(&plan, 1);
    let runs = [(); 5].map(|()| {
        planner
            .next_run(&BehaviourCoverage::default(), Duration::MAX)
            .plan
    });
    let mut crashes = options_of(&runs, "kill");
    crashes.retain(|crash| !crash["nodes"].is_null());
    assert_eq!(crashes.len(), 3);
    for crash in crashes {
        assert_eq!(crash["nodes"], json!(["n1", "n2", "n3"]));
        assert_eq!(crash["await"]["system"], "serves");
    }
}

#[test]
fn a_cut_follows_the_leader_as_soon_as_a_failover_is_measured() {
    let mut plan = raft(3);
    plan.origin.profile = Some(SystemProfile::default());
    for excluded in ["", "kill", "delay", "partition"] {
        let mut plan = plan.clone();
        plan.nemesis.faults.retain(|entry| entry.fault != excluded);
        let mut planner = Planner::new(&plan, 1);
        let runs = [(); 12].map(|()| {
            let run = planner
                .next_run(&BehaviourCoverage::default(), Duration::MAX)
                .plan;
            assert_eq!(check(&run.nemesis), Ok(()));
            if !run.nemesis.schedule.is_empty() {
                planner.record_history(&run, &history_of_wait(&run, 1, &Json::Null));
            }
            run
        });
        assert_eq!(options_of(&runs, excluded).len(), 0);
        let cuts = options_of(&runs, "partition");
        let has_move = cuts
            .iter()
            .any(|cut| cut["await"][0]["role"] == "leader" && cut["connections"] == "reset");
        assert_eq!(has_move, excluded != "partition", "without {excluded}");
    }
}

#[test]
fn a_lock_service_restarts_early_while_a_holder_is_paused() {
    let mut plan = auto_plan("{ type: lock-manager }", 3);
    plan.origin.profile = Some(SystemProfile::default());
    plan.workload = WorkloadPlan::parse("lock".into(), Json::Null).unwrap();
    plan.nemesis.faults.push(FaultPlan::from_auto("hold"));
    let runs = draw_runs(&plan);
    let has_steps = |run: &Plan| {
        run.nemesis
            .schedule
            .iter()
            .map(|step| step.act.fault())
            .eq(["hold", "kill"])
    };
    let index = runs[..6].iter().position(has_steps).unwrap();
    assert_eq!(
        options_of(&runs[index..=index], "kill")[0]["nodes"],
        json!(["n1", "n2", "n3"])
    );
}

#[test]
fn a_disk_stalls_only_once_the_failover_that_it_must_outlast_is_measured() {
    let mut plan = raft(3);
    plan.origin.profile = Some(SystemProfile {
        writing_groups: [group_name("n1").to_owned()].into(),
        ..SystemProfile::default()
    });

    let mut planner = Planner::new(&plan, 1);
    planner.record_verdict(&plan, &RunVerdict::default());
    let draw = |planner: &mut Planner<'_>| {
        [(); 20].map(|()| {
            planner
                .next_run(&BehaviourCoverage::default(), Duration::MAX)
                .plan
        })
    };
    let find_stall = |runs: &[Plan]| {
        let mut steps = runs.iter().flat_map(|run| &run.nemesis.schedule);
        steps
            .find(|step| {
                step.drawn_fault()
                    .is_some_and(|fault| fault.options["stall"] == true)
            })
            .map(|step| step.hold.0)
    };

    let early = draw(&mut planner);
    assert_eq!(find_stall(&early), None);
    planner.record_history(&early[1], &history_of_wait(&early[1], 30, &Json::Null));
    assert!(find_stall(&draw(&mut planner)) > Some(Duration::from_secs(30)));
}

#[test]
fn the_leader_is_cut_off_early_with_each_value_of_a_setting() {
    let target = "{ type: command, options: { command: [db, '{{vary.reads}}'], status: [role],
        vary: { reads: [quorum, local] }, client: { adapter: [client] } } }";
    let mut plan = auto_plan(target, 3);
    plan.origin.profile = Some(SystemProfile::default());
    for seed in 0..10 {
        let mut planner = Planner::new(&plan, seed);
        let mut settings = Vec::new();
        for _ in 0..5 {
            let run = planner
                .next_run(&BehaviourCoverage::default(), Duration::MAX)
                .plan;
            if run.nemesis.kinds().eq(["partition"]) {
                planner.record_history(&run, &history_of_wait(&run, 1, &Json::Null));
                settings.push(Scenario::of(&run).settings);
            }
        }
        assert_ne!(settings[0], settings[1]);
    }
}

#[test]
fn a_slow_cluster_does_not_pass_until_a_run_has_waited_for_its_failover() {
    let target = "{ type: command, options: { command: [db], status: [role], client: { adapter: [client] } } }";
    let mut plan = auto_plan(target, 3);
    plan.origin.profile = Some(SystemProfile::default());
    let mut planner = Planner::new(&plan, 1);
    planner.generator.space.startup = 60.0;
    let run = planner
        .next_run(&BehaviourCoverage::default(), Duration::from_secs(60))
        .plan;
    assert!(planner.needs_result_of(&run) && planner.find_failover_gap().is_some());
    planner.record_history(&run, &history_of_wait(&run, 30, &Json::Null));
    assert!(!planner.needs_result_of(&run) && planner.find_failover_gap().is_none());
}

#[test]
fn a_scenario_that_applies_is_a_gap_until_it_has_had_a_run() {
    let find_gap = |has_files: bool, runs: usize, seconds: u64, stopped_kind: &str| {
        let target = "{ type: command, options: { command: [db], status: [role],
            client: { adapter: [client] } } }";
        let mut plan = auto_plan(target, 3);
        plan.nemesis
            .faults
            .extend(["lose-unsynced", "lose-reply"].map(FaultPlan::from_auto));
        plan.origin.profile = Some(SystemProfile {
            writing_groups: has_files
                .then(|| group_name("n1").to_owned())
                .into_iter()
                .collect(),
            ..SystemProfile::default()
        });
        let mut planner = Planner::new(&plan, 1);
        for _ in 0..runs {
            let PlannedRun {
                plan: run, kind, ..
            } = planner.next_run(&BehaviourCoverage::default(), Duration::from_secs(60));
            planner.record_verdict(&run, &RunVerdict::default());
            if kind != stopped_kind {
                planner.record_cost(kind, &run, Duration::ZERO, true);
            }
            if !run.nemesis.schedule.is_empty() {
                planner.record_history(&run, &history_of_wait(&run, seconds, &Json::Null));
            }
        }
        planner.into_gap().map(|gap| gap.text).unwrap_or_default()
    };
    let prefix = "scenarios that were not tested: late messages to a deposed leader, \
        a partition that follows the leader";
    assert_eq!(
        find_gap(true, 2, 1, ""),
        format!("{prefix}, truncated replies, a stalled disk")
    );
    assert_eq!(
        find_gap(false, 2, 1, ""),
        format!("{prefix}, truncated replies")
    );
    assert_eq!(find_gap(true, 30, 1, ""), "");
    assert_eq!(
        find_gap(true, 30, 1, "a stalled disk"),
        "scenarios that were not tested: a stalled disk"
    );
    // Not even one move fits into the time.
    assert_eq!(find_gap(true, 30, 30, ""), prefix);
}

/// A run in which n2 is elected after 0.5 s, but acknowledges its first write only after 3 s.
fn history_of_slow_takeover() -> History {
    let write = |millis: u64, node, kind| json!({"time": millis, "process": 0, "node": node, "type": kind, "f": "write", "key": 1, "value": millis / 100});
    let leads = |millis: u64, node| json!({"time": millis, "process": "nemesis", "node": node, "type": "info", "f": "leader", "value": {"leads": true}});
    let fault = |millis: u64, kind, phase| json!({"time": millis, "process": "nemesis", "type": kind, "f": "pause", "value": {"id": 0, "phase": phase, "nodes": ["n1"], "bit": true}});
    let mut events = vec![
        leads(0, "n1"),
        write(900, "n1", "invoke"),
        write(990, "n1", "ok"),
        fault(1_000, "invoke", "inject"),
        fault(1_001, "info", "injected"),
        leads(1_500, "n2"),
        fault(5_000, "info", "healed"),
    ];
    for start in (1_010..4_200).step_by(100) {
        let outcome = if start < 4_000 { "fail" } else { "ok" };
        events.extend([
            write(start, "n2", "invoke"),
            write(start + 5, "n2", outcome),
        ]);
    }
    events.sort_by_key(|it| it["time"].as_u64());
    let mut text = json!({"format": "tribunal-history", "version": 2}).to_string() + "\n";
    for (index, mut event) in events.into_iter().enumerate() {
        let time = event["time"].as_u64().unwrap() * 1_000_000;
        (event["index"], event["time"]) = (index.into(), time.into());
        text += &format!("{event}\n");
    }
    let journal = tribunal_results::history::journal::read(text.as_bytes());
    journal.unwrap().history
}

#[test]
fn late_messages_outlast_the_first_write_of_the_successor() {
    let plan = raft(3);
    let mut planner = Planner::new(&plan, 1);
    let history = history_of_slow_takeover();
    planner.record_history(&plan, &history);
    (planner.generator.space.failovers).add_write_outages(&history);
    let steps = planner.generator.draw_late_messages().unwrap();
    for fault in ["delay", "pause"] {
        let steps = steps.nemesis.schedule.iter();
        let holds = steps
            .filter(|step| step.act.fault() == fault)
            .map(|step| step.hold.0);
        assert!(holds.max() > Some(Duration::from_secs(2)), "{fault}");
    }
}

#[test]
fn most_stalls_of_a_disk_end_while_a_lease_is_still_being_renewed() {
    let mut plan = raft(3);
    plan.origin.profile = Some(SystemProfile {
        lease: Some(HumanDuration::millis(2_000)),
        writing_groups: [group_name("n1").to_owned()].into(),
        ..SystemProfile::default()
    });
    let mut planner = Planner::new(&plan, 1);
    planner.record_history(&plan, &history_of_slow_takeover());
    planner.generator.time_left = 600.0;
    let steps = planner
        .generator
        .draw_stuck_disk()
        .unwrap()
        .nemesis
        .schedule;
    let holds: Vec<_> = steps.iter().map(|step| step.hold.0.as_millis()).collect();
    assert_eq!(holds, [2_500, 3_125, 2_000, 2_500, 4_000]);
}
