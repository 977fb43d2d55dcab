//! Properties of the runs that the planner draws.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};
use tribunal_nemesis::schedule::{DisruptionBudget, FaultPlan, StepAction, check};
use tribunal_results::options::HumanDuration;

use super::rounds::Theme;
use super::*;
use crate::campaign::shrink::start_time;
use crate::suite::plan::{Setting, WorkloadPlan};
use crate::suite::system_profile::SystemProfile;

const FAULTS: [&str; 6] = [
    "delay",
    "kill",
    "partition",
    "pause",
    "power-failure",
    "slow-fsync",
];
pub(super) const SECOND: Nanos = 1_000_000_000;

pub(super) fn auto_plan(target: &str, nodes: usize) -> Plan {
    let text = format!("{{ target: {target}, workload: {{ type: register }} }}");
    let mut plan = Plan::from_yaml(&text);
    plan.nodes = nodes;
    plan.nemesis.faults = FAULTS.map(FaultPlan::from_auto).into();
    plan.origin.is_auto = true;
    plan
}

pub(super) fn raft(nodes: usize) -> Plan {
    auto_plan("{ type: raft-kv }", nodes)
}

pub(super) fn draw_runs(plan: &Plan) -> Vec<Plan> {
    let mut planner = Planner::new(plan, 1);
    let draw = |_| {
        let plan = planner
            .next_run(&BehaviourCoverage::default(), Duration::MAX)
            .plan;
        assert_eq!(check(&plan.nemesis), Ok(()), "{:?}", plan.nemesis);
        plan
    };
    (0..200).map(draw).collect()
}

pub(super) fn options_of(runs: &[Plan], fault: &str) -> Vec<Json> {
    let mut options = Vec::new();
    for run in runs {
        let mut nemesis = run.nemesis.clone();
        let entries = nemesis.entries_mut().filter(|entry| entry.fault == fault);
        options.extend(entries.map(|entry| entry.written_options()));
    }
    options
}

fn kills_several(runs: &[Plan]) -> bool {
    options_of(runs, "kill")
        .iter()
        .any(|options| !options["nodes"][1].is_null() || options["nodes"] == "followers")
}

#[test]
fn runs_begin_without_faults_combine_them_early_and_vary_the_load() {
    let runs = draw_runs(&raft(3));
    assert_eq!(runs[0].nemesis.kinds().count(), 0);
    assert!(runs[..4].iter().any(|run| run.nemesis.kinds().count() > 1));
    for fault in FAULTS {
        assert!(!options_of(&runs[..12], fault).is_empty(), "{fault}");
    }
    assert!(kills_several(&runs[..12]));
    let clients = BTreeSet::from_iter(runs.iter().map(|run| run.clients));
    assert!(
        clients.first() == Some(&3) && clients.last() > Some(&100),
        "{clients:?}"
    );
}

#[test]
#[ignore = "slow"]
fn every_fault_accepts_what_is_drawn_from_its_profile() {
    for fault in tribunal_nemesis::ALL
        .iter()
        .filter(|fault| fault.name() != "command")
    {
        let mut suite = raft(3);
        suite.nemesis.faults = vec![FaultPlan::from_auto(fault.name())];
        assert!(!options_of(&draw_runs(&suite), fault.name()).is_empty());
    }
}

#[test]
fn a_node_restarts_while_it_is_cut_off_and_loses_power_behind_a_slow_link() {
    let runs = &draw_runs(&auto_plan("{ type: quorum-register }", 3))[..20];
    let restarts_alone = |run: &Plan| {
        let steps = || run.nemesis.schedule.iter();
        steps().any(|kill| {
            steps().any(|cut| match (&kill.act, &cut.act) {
                (StepAction::Drawn(a), StepAction::Drawn(b)) => {
                    let follows_restart = b.fault == "partition"
                        && b.written_options()["await"] == json!([{ "restart": "*" }]);
                    a.fault == "kill"
                        && (follows_restart || b.options["shape"] == json!([a.options["nodes"]]))
                        && start_time(kill) + Duration::from_millis(100) > start_time(cut)
                        && start_time(kill) + kill.hold.0 < start_time(cut) + cut.hold.0
                }
                _ => false,
            })
        })
    };
    assert!(runs.iter().any(restarts_alone));
    assert!(runs.iter().any(|run| {
        ["power-failure", "delay"]
            .iter()
            .all(|fault| run.nemesis.kinds().any(|kind| kind == *fault))
    }));
}

#[test]
fn a_majority_is_spared_under_a_budget_or_a_list_of_faults() {
    let (mut limited, mut listed) = (raft(3), raft(3));
    limited.nemesis.budget = DisruptionBudget::Minority;
    listed.origin.is_auto = false;
    listed.nemesis.faults = serde_json::from_value(json!([{"type": "kill"}, {"type": "pause", "nodes": "all"}, {"type": "delay", "by": "20ms"}])).unwrap();
    let [limited, listed] = [limited, listed].each_ref().map(draw_runs);
    assert!(!kills_several(&limited) && !kills_several(&listed));
    let mut steps = limited
        .iter()
        .chain(&listed)
        .flat_map(|run| &run.nemesis.schedule);
    assert!(steps.all(|step| !step.has_await() || step.stops_schedule()));
    assert!(listed.iter().all(|run| {
        run.nemesis
            .schedule
            .iter()
            .all(|step| step.act.fault() == "delay")
            || run.nemesis.budget == DisruptionBudget::Minority
    }));
    assert!(
        options_of(&listed, "pause")
            .iter()
            .all(|options| options["nodes"] == "all")
    );
    assert!(
        options_of(&listed, "delay")
            .iter()
            .all(|options| options["by"] == "20ms")
    );
}

#[test]
fn pauses_last_from_far_below_to_beyond_the_lease() {
    for lease in [500, 5_000, 30_000].map(HumanDuration::millis) {
        let mut suite = raft(1);
        suite.nemesis.faults = vec![FaultPlan::from_auto("pause")];
        suite.origin.profile = Some(SystemProfile {
            lease: Some(lease),
            ..SystemProfile::default()
        });
        let runs = &draw_runs(&suite)[1..12];
        assert!(
            runs.iter()
                .any(|run| run.nemesis.hold.to > lease && run.time > run.nemesis.hold.to)
        );
        assert!(runs.iter().any(|run| run.nemesis.hold.from.0 < lease.0 / 5));
    }
}

#[test]
fn a_node_that_needs_others_never_restarts_during_another_fault() {
    for (needs, is_combined) in [("[]", true), ("[db]", false)] {
        let target = format!(
            "{{ type: command, options: {{ groups: {{ db: {{ command: [db] }}, api: {{ command: [api], needs: {needs} }} }}, client: {{ group: api, adapter: [client] }} }} }}"
        );
        let mut runs = draw_runs(&auto_plan(&target, 2));
        runs.retain(|run| {
            let mut pairs = run.nemesis.schedule.windows(2);
            pairs.any(|it| start_time(&it[1]) < start_time(&it[0]) + it[0].hold.0)
        });
        let has = |fault| !options_of(&runs, fault).is_empty();
        assert_eq!((has("partition"), has("kill")), (true, is_combined));
    }
}

#[test]
fn replicas_that_need_others_restart_only_during_faults_within_their_group() {
    let target = "{ type: command, options: { groups: { db: { command: [db] }, api: { command: [api], count: 3, needs: [db] } }, client: { group: api, adapter: [client] } } }";
    let mut runs = draw_runs(&auto_plan(target, 4));
    runs.retain(|run| {
        run.nemesis
            .schedule
            .iter()
            .any(|step| step.act.fault() == "kill")
    });
    assert!(!options_of(&runs, "partition").is_empty());
    for options in FAULTS.iter().flat_map(|fault| options_of(&runs, fault)) {
        let text = options.to_string();
        assert!(
            text.contains("api") && !text.contains("db") && options["shape"].is_null(),
            "{text}"
        );
        assert!(
            options["direction"].is_null() || options["nodes"].is_null(),
            "{text}"
        );
    }
}

#[test]
fn what_the_suite_states_stays_fixed() {
    let mut suite = raft(3);
    suite.workload = WorkloadPlan::parse("register".into(), json!({ "read_share": 0.25 })).unwrap();
    suite.origin.stated = [
        Setting::Clients,
        Setting::Rate,
        Setting::Time,
        Setting::Hold,
    ]
    .into();
    for run in draw_runs(&suite) {
        assert_eq!(Scenario::of(&run).load, Scenario::of(&suite).load);
        assert_eq!(run.workload.own_options()["read_share"], 0.25);
        assert!(run.nemesis.hold == suite.nemesis.hold && run.nemesis.schedule.is_empty());
    }
}

#[test]
fn a_stored_scenario_sets_only_options_that_the_workload_lets_vary() {
    let plan = raft(3);
    let mut scenario = Scenario::of(&plan);
    scenario
        .shape
        .insert("liveness".into(), json!({ "progress": false }));
    assert_eq!(
        ScenarioSpace::new(&plan).build_plan(scenario).workload,
        plan.workload
    );
}

#[test]
fn a_single_node_gets_aimed_faults_while_their_first_runs_are_still_going() {
    let plan = raft(1);
    let mut generator = Planner::new(&plan, 1).generator;
    let firsts = [(); 12].map(|()| generator.draw_kinds(|_| true)[0]);
    let count = |name| {
        firsts
            .iter()
            .filter(|index| generator.space.kinds[**index].name == name)
            .count()
    };
    assert!(count("power-failure") >= 6, "{firsts:?}");
}

#[test]
fn a_single_node_gets_no_faults_that_aim_at_roles() {
    for run in draw_runs(&raft(1)) {
        assert!(!json!(run.nemesis).to_string().contains("leader"));
    }
}

#[test]
fn forks_differ_only_after_their_instant() {
    let suite = raft(3);
    let mut generator = Planner::new(&suite, 4).generator;
    // The suite's disk faults need nodes that are started in another way.
    let mut parent = suite.clone();
    parent.nemesis.faults.truncate(2);
    let runs = fork::draw_forks(parent.clone(), 3 * SECOND, &mut generator);
    let mut seeds = BTreeSet::new();
    for (mut plan, _) in runs.clone() {
        assert_eq!(plan.startup_plan(), parent.startup_plan());
        let forks = plan.deterministic.take().unwrap().forks;
        assert_eq!(plan, parent);
        let [fork] = &*forks else { panic!("{forks:?}") };
        assert!((2_500..3_000).contains(&fork.at.0.as_millis()));
        assert_eq!(fork.nemesis.as_ref().map_or(Ok(()), check), Ok(()));
        seeds.insert(fork.seed);
    }
    assert_eq!(seeds.len(), fork::RUNS_PER_FORK);

    // A new fork removes all later ones.
    for (moment, count) in [(5, 2), (2, 1)] {
        let (plan, _) =
            fork::draw_forks(runs[0].0.clone(), moment * SECOND, &mut generator).remove(0);
        assert_eq!(plan.deterministic.unwrap().forks.len(), count);
    }
}

#[test]
fn quick_failovers_make_rounds_denser_but_leadership_transfers_do_not() {
    let count_steps = |fault: &str, election: &str| {
        let text = r#"{"format":"tribunal-history","version":2,"nodes":["n1","n2","n3"]}
{"index":0,"time":0,"process":"nemesis","type":"invoke","f":"FAULT","value":{"id":0,"phase":"inject"}}
{"index":1,"time":1,"process":"nemesis","type":"info","f":"FAULT","value":{"id":0,"phase":"injected","nodes":["n1"]}}
{"index":2,"time":ELECTION,"process":"nemesis","node":"n2","type":"info","f":"leader","value":{"leads":true}}
{"index":3,"time":900000000,"process":"nemesis","type":"info","f":"FAULT","value":{"id":0,"phase":"healed"}}
"#.replace("FAULT", fault).replace("ELECTION", election);
        let history = tribunal_results::history::journal::read(text.as_bytes())
            .unwrap()
            .history;
        let plan = raft(3);
        let mut planner = Planner::new(&plan, 1);
        planner.record_history(&plan, &history);
        (0..50)
            .map(|_| {
                planner
                    .generator
                    .draw_rounds(Theme::Strikes)
                    .nemesis
                    .schedule
                    .len()
            })
            .sum::<usize>()
    };
    let quick = count_steps("pause", "80000000");
    assert!(quick > 2 * count_steps("command", "80000000"));
    assert!(count_steps("pause", "1000000") < 3 * quick);
}

#[test]
fn a_coarse_fault_recurs_and_any_other_strikes_at_each_kind_of_event() {
    let runs = draw_runs(&raft(3));
    let awaits = |run: &Plan| {
        json!(Vec::from_iter(
            run.nemesis
                .schedule
                .iter()
                .map(|it| json!(it)["await"].take())
        ))
        .to_string()
    };
    for event in [
        "sends",
        "receives",
        "file_call",
        "role",
        "operation",
        "restart",
    ] {
        assert!(
            runs[..20].iter().any(|run| awaits(run).contains(event)),
            "{event}"
        );
    }
    for fault in ["kill", "partition", "pause"] {
        let options = options_of(&runs, fault);
        // A fault that follows another may name its victims.
        let mut triggered = options
            .iter()
            .filter(|it| !it["await"].is_null() && it["await"]["struck"].is_null());
        assert!(
            triggered.clone().count() > 0 && triggered.all(|it| it["nodes"].is_null()),
            "{fault}"
        );
    }
}

#[test]
fn no_drawn_step_begins_before_the_system_serves() {
    let mut suite = raft(3);
    let warm_up = HumanDuration::millis(3_000);
    suite.origin.profile = Some(SystemProfile {
        warm_up,
        ..SystemProfile::default()
    });
    let mut generator = Planner::new(&suite, 1).generator;
    for _ in 0..20 {
        for scenario in [Theme::Strikes, Theme::Slowdowns].map(|theme| generator.draw_rounds(theme))
        {
            let starts = scenario.nemesis.schedule.iter().map(start_time);
            assert!(starts.min() > Some(warm_up.0));
        }
    }
}

#[test]
fn overtaking_has_a_turn_of_its_own_in_a_long_search() {
    let mut plan = raft(3);
    plan.nemesis.faults.push(FaultPlan::from_auto("overtake"));
    for (duration, elapsed, has_effect, has_turn) in [
        (300, 30, true, false),
        (300, 100, true, true),
        (300, 100, false, false),
        (300, 220, true, false),
        (180, 100, true, false),
        (900, 400, true, false),
        (900, 700, true, true),
    ] {
        let mut planner = Planner::new(&plan, 1);

        planner.next_run(&BehaviourCoverage::default(), Duration::from_secs(duration));
        let mut verdict = RunVerdict::default();
        verdict
            .evidence
            .faults_bitten
            .extend(has_effect.then(|| ("overtake".into(), 1)));
        planner.record_verdict(&plan, &verdict);
        let time_left = Duration::from_secs(duration - elapsed);
        let runs = [(); 60].map(|()| {
            planner
                .next_run(&BehaviourCoverage::default(), time_left)
                .plan
        });
        let is_overtaking = |run: &&Plan| run.nemesis.kinds().any(|kind| kind == "overtake");
        let count = runs[20..].iter().filter(is_overtaking).count();
        let expected = if has_turn { 36..=40 } else { 0..=4 };
        assert!(expected.contains(&count), "{duration} {elapsed}: {count}");
    }
}

#[test]
fn a_round_has_at_most_one_change_of_members_and_awaits_no_restart_without_a_crash() {
    let mut suite = raft(3);
    suite.nemesis.faults = ["remove-node", "add-node"].map(FaultPlan::from_auto).into();
    let mut generator = Planner::new(&suite, 1).generator;
    let runs = [(); 50].map(|()| generator.draw_rounds(Theme::Strikes));
    assert!(runs.iter().any(|run| !run.nemesis.schedule.is_empty()));
    let mut steps = runs.iter().flat_map(|run| &run.nemesis.schedule);
    assert!(steps.all(|step| !step.has_await()));

    suite.nemesis.faults = ["pause", "partition"].map(FaultPlan::from_auto).into();
    let schedules = json!(
        draw_runs(&suite)
            .into_iter()
            .map(|run| run.nemesis)
            .collect::<Vec<_>>()
    )
    .to_string();
    assert!(schedules.contains("await") && !schedules.contains("restart"));
}

struct DrawnStep {
    fault: String,
    options: Json,
    start_ms: u128,
    end_ms: u128,
}

fn steps_of(scenario: &Scenario) -> Vec<DrawnStep> {
    let steps = scenario.nemesis.schedule.iter().map(|step| {
        let StepAction::Drawn(fault) = &step.act else {
            panic!("{step:?}");
        };
        let start = start_time(step);
        DrawnStep {
            fault: fault.fault.clone(),
            options: fault.written_options(),
            start_ms: start.as_millis(),
            end_ms: (start + step.hold.0).as_millis(),
        }
    });
    steps.collect()
}

#[test]
fn a_node_that_fell_behind_under_the_full_load_restarts_while_its_peers_are_well() {
    let mut plan = raft(3);
    plan.nemesis.faults = ["partition", "kill"].map(FaultPlan::from_auto).into();
    let mut generator = Planner::new(&plan, 1).generator;
    let has_restart = |scenario: &Scenario| {
        assert_eq!(scenario.load.unwrap().rate, plan.rate);
        let steps = steps_of(scenario);
        steps.windows(2).any(|pair| {
            let (cut, kill) = (&pair[0], &pair[1]);
            let overlaps_kill =
                |step: &&DrawnStep| step.start_ms < kill.end_ms && kill.start_ms < step.end_ms;
            let is_alone = steps.iter().filter(overlaps_kill).count() == 1;
            cut.options["shape"] == json!([kill.options["nodes"]])
                && kill.start_ms > cut.end_ms
                && is_alone
        })
    };
    let runs = [(); 20].map(|()| generator.draw_rounds(Theme::CatchUps));
    let count = runs.iter().filter(|run| has_restart(run)).count();
    assert!(count >= 12, "{count}");
}

#[test]
fn a_leader_is_paused_after_it_is_cut_off_and_wakes_up_before_the_heal() {
    let mut plan = raft(3);
    plan.nemesis.faults = ["partition", "pause"].map(FaultPlan::from_auto).into();
    let mut generator = Planner::new(&plan, 1).generator;
    let runs = [(); 20].map(|()| generator.draw_rounds(Theme::Strikes));
    assert!(runs.iter().map(steps_of).any(|steps| {
        steps.windows(2).any(|pair| {
            let (cut, pause) = (&pair[0], &pair[1]);
            let is_within = pause.start_ms == cut.start_ms && pause.end_ms < cut.end_ms;
            cut.options["shape"] == "primaries"
                && pause.options["await"][0]["struck"] == "partition"
                && is_within
        })
    }));
}

#[test]
fn connections_break_repeatedly_behind_slow_links_unless_the_suite_forbids_it() {
    let count_runs = |fault: FaultPlan, budget| {
        let mut suite = raft(3);
        suite.nemesis.faults = vec![FaultPlan::from_auto("delay"), fault];
        suite.nemesis.budget = budget;
        let is_retries = |run: &&Plan| {
            let scenario = Scenario::of(run);
            let steps = steps_of(&scenario);
            steps.len() > 3
                && steps[0].fault == "delay"
                && steps[1..].iter().all(|step| {
                    step.fault == "reset"
                        && !step.options["nodes"][2].is_null()
                        && step.end_ms - step.start_ms < 50
                })
        };
        draw_runs(&suite)[..20].iter().filter(is_retries).count()
    };
    let reset = || FaultPlan::from_auto("reset");
    assert!(count_runs(reset(), DisruptionBudget::Any) > 0);
    assert_eq!(count_runs(reset(), DisruptionBudget::Minority), 0);
}

#[test]
fn the_replies_of_a_single_server_are_split_early() {
    let target = "{ type: command, options: { command: [sh], client: { adapter: [sh] } } }";
    let mut suite = auto_plan(target, 1);
    let (mut stall, link) = (FaultPlan::from_auto("stall"), json!(["n1", "clients"]));
    stall.options["between"] = link.clone();
    suite.nemesis.faults.push(stall);
    let runs = draw_runs(&suite);
    assert!(
        runs[..4]
            .iter()
            .any(|run| run.nemesis.kinds().eq(["stall"]))
    );
    assert!(
        options_of(&runs, "stall")
            .iter()
            .all(|options| options["between"] == link)
    );
}
