//! Which runs come first, and how they share the time.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value as Json, json};
use tribunal_nemesis::schedule::FaultPlan;
use tribunal_results::options::DurationRange;

use super::tests::{auto_plan, draw_runs, options_of, raft};
use super::*;

#[test]
fn every_fault_has_its_turn_among_the_first_runs() {
    let mut plan = raft(3);
    let others = "kill-starting terminate restart slow-cpu crash-point lose-unsynced hold-file-call hold-request \
                  lose-reply overtake reset refuse half-open slow-close stall throttle";
    (plan.nemesis.faults).extend(others.split(' ').map(FaultPlan::from_auto));
    let mut planner = Planner::new(&plan, 1);
    let mut missing = BTreeSet::from_iter(
        planner
            .generator
            .space
            .kinds
            .iter()
            .map(|kind| kind.name.clone()),
    );
    for _ in 0..missing.len() {
        let run = planner
            .next_run(&BehaviourCoverage::default(), Duration::MAX)
            .plan;
        missing.retain(|name| run.nemesis.kinds().all(|kind| kind != name));
    }
    assert_eq!(missing, BTreeSet::new());
}

#[test]
fn a_listed_fault_without_effect_in_its_round_is_tried_alone() {
    let mut plan = raft(3);
    let listed = serde_json::from_value(json!({ "type": "throttle" })).unwrap();
    plan.nemesis.faults.push(listed);
    let mut planner = Planner::new(&plan, 1);
    let mut verdict = RunVerdict::default();
    verdict.evidence.faults_idle.insert("throttle".into(), 1);
    let has_own_run = (0..8).any(|_| {
        let run = planner.next_run(&BehaviourCoverage::default(), Duration::MAX);
        if run.plan.nemesis.kinds().any(|name| name == "throttle") {
            planner.record_verdict(&run.plan, &verdict);
        }
        run.plan.nemesis.schedule.is_empty() && run.plan.nemesis.kinds().eq(["throttle"])
    });
    assert!(has_own_run);
}

#[test]
fn a_kind_of_run_that_shows_nothing_new_gets_less_time() {
    let plan = raft(3);
    let mut planner = Planner::new(&plan, 1);
    let mut seconds = BTreeMap::<_, f64>::new();
    for _ in 0..300 {
        let run = planner.next_run(&BehaviourCoverage::default(), Duration::MAX);
        planner.record_cost(
            run.kind,
            &run.plan,
            run.plan.time.0,
            run.kind != "faults that meet",
        );
        *seconds.entry(run.kind).or_default() += run.plan.time.0.as_secs_f64();
    }
    let ratio = seconds["random faults"] / seconds["faults that meet"];
    assert!((3.0..5.0).contains(&ratio), "{seconds:?}");
}

#[test]
fn faults_inside_a_ready_made_server_come_last_despite_a_step_of_the_set_up() {
    for (api, struck_first) in [("", None), (", api: { command: [api] }", Some("api"))] {
        let target = format!(
            "{{ type: command, options: {{ groups: {{ db: {{ system: postgres }}, \
             schema: {{ command: [migrate], once: true }}{api} }}, client: {{ group: db, adapter: [client] }} }} }}"
        );
        let runs = draw_runs(&auto_plan(&target, 3));
        let find_power_failures = |runs: &[Plan]| options_of(runs, "power-failure");
        let has_all_others = |count: &usize| {
            let others = ["delay", "kill", "partition", "pause"].iter();
            others
                .clone()
                .all(|fault| !options_of(&runs[..*count], fault).is_empty())
        };
        let early = &runs[..(0..runs.len()).find(has_all_others).unwrap()];
        for options in find_power_failures(early) {
            assert!(
                options["nodes"].to_string().contains(struck_first.unwrap()),
                "{options}"
            );
        }
        let may_strike_server = |options: &Json| !options["nodes"].to_string().contains("api");
        assert!(find_power_failures(&runs).iter().any(may_strike_server));
    }
}

#[test]
fn delays_are_just_below_or_above_a_measured_timeout_or_wide() {
    let plan = raft(3);
    let mut planner = Planner::new(&plan, 1);
    let link = json!({ "from": "nodes", "to": "nodes" });
    let series = json!({ "link": link, "reaction": "gives-up", "times": [700, 701, 702] });
    planner.record_timeouts(
        &serde_json::from_value(json!({ "links": [], "series": [series] })).unwrap(),
    );
    let runs = (0..300).map(|_| planner.next_run(&BehaviourCoverage::default(), Duration::MAX));
    let runs = Vec::from_iter(
        runs.filter(|run| run.kind == "slowdowns")
            .map(|run| run.plan),
    );
    let mut sides = BTreeMap::<_, usize>::new();
    for options in options_of(&runs, "delay") {
        let by: DurationRange = serde_json::from_value(options["by"].clone()).unwrap();
        let side = match (by.from.0.as_millis(), by.to.0.as_millis()) {
            (630..700, 630..700) => "below",
            (703..=772, 703..=772) => "above",
            _ => "wide",
        };
        assert!(
            side == "wide" || options["direction"] != "both",
            "{options}"
        );
        *sides.entry(side).or_default() += 1;
    }
    assert_eq!(sides.len(), 3, "{sides:?}");
}

#[test]
fn a_long_absence_has_a_moderate_rate_unless_the_suite_states_the_mix() {
    for (workload, read_share, rates) in [
        ("{ type: register }", 0.0, 400.0..=1000.0),
        ("{ type: register, read_share: 0.9 }", 0.9, 4000.0..=4000.0),
    ] {
        let mut plan = raft(3);
        plan.workload = Plan::from_yaml(&format!("{{ workload: {workload} }}")).workload;
        let mut generator = Planner::new(&plan, 1).generator;
        (generator.throughput, generator.time_left) = (3000.0, 100.0);
        let scenario = generator.draw_long_absence().unwrap();
        let run = generator.space.build_plan(scenario);
        assert_eq!(run.workload.own_options()["read_share"], read_share);
        assert!(rates.contains(&run.rate), "{}", run.rate);
    }
}

#[test]
fn overtaking_has_the_last_of_the_first_turns_although_none_shows_anything_new() {
    let mut plan = raft(3);
    let others = [
        "overtake",
        "terminate",
        "crash-point",
        "hold-request",
        "throttle",
    ];
    plan.nemesis.faults.extend(others.map(FaultPlan::from_auto));
    let list_first_turns = |is_novel| {
        let mut planner = Planner::new(&plan, 1);
        let mut tried = Vec::new();
        for number in 0..30 {
            let run = planner.next_run(&BehaviourCoverage::default(), Duration::from_mins(2));
            let is_first_turn = run.kind == run_kinds::FIRST_TURNS;
            planner.record_cost(
                run.kind,
                &run.plan,
                run.plan.time.0,
                is_novel || !is_first_turn,
            );
            for fault in run.plan.nemesis.kinds() {
                if tried.iter().all(|(_, earlier)| earlier != fault) {
                    tried.push((number, fault.to_owned()));
                }
            }
        }
        tried
    };
    let tried = list_first_turns(false);
    assert_eq!(tried.last().unwrap().1, "overtake", "{tried:?}");
    assert_eq!(tried, list_first_turns(true));
}

#[test]
fn a_suite_that_varies_settings_gets_no_advice_to_vary_one() {
    for (vary, suggests_vary) in [("", true), (", vary: { snapshots: [100, 10] }", false)] {
        let target = format!(
            "{{ type: command, options: {{ command: [db], status: [role], client: {{ adapter: [client] }}{vary} }} }}"
        );
        let mut plan = auto_plan(&target, 3);
        plan.origin.profile = Some(Default::default());
        let remedy = find_lag_gap(&plan, 0).unwrap().remedy.unwrap();
        assert_eq!(remedy.contains("`vary`"), suggests_vary, "{remedy}");
    }
}
