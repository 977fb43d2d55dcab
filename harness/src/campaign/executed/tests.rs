//! Tests with written histories.

use serde_json::json;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::journal;

use super::*;

const HISTORY: &str = r#"{"format":"tribunal-history","version":1,"nodes":["n1","n2"]}
{"index":0,"time":100000000,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
{"index":1,"time":600000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":1,"phase":"inject"}}
{"index":2,"time":610000000,"process":"nemesis","type":"info","f":"kill","value":{"id":1,"phase":"injected","injection":{"fault":"kill","nodes":["n1"],"links":[],"what":"kill n1","detail":{"pids":{"n1":7}}}}}
{"index":3,"time":700000000,"process":"nemesis","type":"invoke","f":"delay","value":{"id":0,"phase":"inject"}}
{"index":4,"time":700000000,"process":"nemesis","type":"info","f":"delay","value":{"id":0,"phase":"injected","skipped":"no node"}}
{"index":5,"time":910000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":1,"phase":"heal"}}
{"index":6,"time":950000000,"process":"nemesis","type":"invoke","f":"pause","value":{"id":2,"phase":"inject"}}
{"index":7,"time":960000000,"process":"nemesis","type":"info","f":"pause","value":{"id":2,"phase":"injected","injection":{"fault":"pause","nodes":["n2"],"links":[],"what":"pause n2","detail":{}}}}
{"index":8,"time":1160000000,"process":0,"node":"n1","type":"info","f":"read","key":1}
"#;

fn history() -> History {
    journal::read(HISTORY.as_bytes()).unwrap().history
}

/// A history with these events of one type of fault, a millisecond apart.
fn history_of(fault: &str, events: &[Json]) -> History {
    let mut text = HISTORY.lines().next().unwrap().to_owned() + "\n";
    for (index, value) in events.iter().enumerate() {
        let kind = if value["phase"] == "inject" {
            "invoke"
        } else {
            "info"
        };
        let event = json!({
            "index": index, "time": index * 1_000_000, "process": "nemesis",
            "type": kind, "f": fault, "value": value,
        });
        text += &format!("{event}\n");
    }
    journal::read(text.as_bytes()).unwrap().history
}

fn event(fault: &str, id: u64, phase: &str, detail: Json) -> Json {
    let injection = json!({ "fault": fault, "nodes": ["n2"], "what": "it", "detail": detail });
    json!({ "id": id, "phase": phase, "nodes": ["n2"], "what": "it", "injection": injection })
}

fn read(history: &History) -> ExecutedSchedule {
    ExecutedSchedule::read(history, &NemesisPlan::default(), 0)
}

#[test]
fn executed_steps_are_relative_to_the_load_and_omit_skipped_faults() {
    let executed = ExecutedSchedule::read(&history(), &NemesisPlan::default(), 100_000_000);
    let steps = json!(executed.steps);
    assert_eq!(steps.as_array().unwrap().len(), 2, "{steps}");
    assert_eq!(
        (&steps[0]["at"], &steps[0]["hold"]),
        (&json!("500ms"), &json!("300ms"))
    );
    assert_eq!(steps[0]["injection"]["what"], "kill n1");
    // In force until the end, and a little longer.
    assert_eq!(
        (&steps[1]["at"], &steps[1]["hold"]),
        (&json!("850ms"), &json!("700ms"))
    );
}

#[test]
fn triggered_steps_keep_their_trigger() {
    let delay = json!({"at": "1s", "hold": "1s", "type": "delay"});
    let kill = json!({"when": {"ok": "read", "count": 9}, "hold": "1s", "type": "kill"});
    let plan = NemesisPlan {
        schedule: serde_json::from_value(json!([delay, kill])).unwrap(),
        ..NemesisPlan::default()
    };
    let steps = json!(ExecutedSchedule::read(&history(), &plan, 0).steps);
    assert_eq!(steps[0]["when"], json!({"ok": "read", "count": 9}));
    assert_eq!(steps[0]["injection"]["nodes"], json!(["n1"]));
}

#[test]
fn a_fault_is_missing_unless_all_its_points_were_struck() {
    let crashes = |sequences: &[&[&str]]| {
        let crash =
            |(id, points)| event("crash-point", id, "injected", json!({ "points": points }));
        let events: Vec<_> = (0..).zip(sequences).map(crash).collect();
        history_of("crash-point", &events)
    };
    let recorded = crashes(&[&["a"], &["a"], &["a", "b"]]);
    let executed = read(&recorded);
    assert_eq!(executed.count_missed_in(&recorded), 0);
    assert_eq!(
        executed.count_missed_in(&crashes(&[&["a"], &["a"], &["a"]])),
        1
    );
    assert_eq!(executed.count_missed_in(&crashes(&[&["a"]])), 2);
}

#[test]
fn a_crash_at_the_first_start_is_recognized_without_its_id() {
    let crash = |point| {
        let detail = json!({ "points": [point], "first_start_points": 2 });
        history_of(
            "crash-point",
            &[event("crash-point", 1 << 32, "injected", detail)],
        )
    };
    let executed = read(&crash("a"));
    assert_eq!(executed.count_missed_in(&crash("a")), 0);
    assert_eq!(executed.count_missed_in(&crash("b")), 1);
}

#[test]
fn a_begun_fault_of_any_type_must_be_completed_by_a_trial() {
    for fault in FaultType::ALL.iter().map(|kind| kind.name()) {
        let [begun, done] = ["inject", "injected"].map(|phase| event(fault, 0, phase, Json::Null));
        let executed = read(&history_of(fault, std::slice::from_ref(&begun)));
        assert_eq!(json!(executed.steps)[0]["injection"]["fault"], fault);
        let is_aimed = tribunal_nemesis::find(fault).unwrap().as_aimed().is_some();
        assert_eq!(
            executed.find_partly_recorded().is_some(),
            is_aimed,
            "{fault}"
        );
        let done_with = |key: &str, value: Json| {
            let mut changed = done.clone();
            changed[key] = value;
            changed
        };
        let abandoned = json!({ "abandoned": true, "incomplete": "it hung" });
        for (outcome, missed) in [
            (done.clone(), 0),
            (begun.clone(), 1),
            (done_with("skipped", json!("it failed")), 1),
            (done_with("proof", abandoned), 1),
            // Such as the restoration of the members at the end of the trial.
            (done_with("id", json!(1)), 1),
        ] {
            let trial = history_of(fault, &[begun.clone(), outcome.clone()]);
            assert_eq!(executed.count_missed_in(&trial), missed, "{outcome}");
        }
    }
}

#[test]
fn a_step_may_fail_in_a_trial_only_as_it_did_in_the_run() {
    let outcome = |change: &Json| {
        let mut outcome = event("command", 0, "injected", json!({ "inject": ["compact"] }));
        let fields = change.as_object().unwrap().clone();
        outcome.as_object_mut().unwrap().extend(fields);
        history_of("command", &[outcome])
    };
    let abandoned = |reason| json!({ "proof": { "abandoned": true, "incomplete": reason } });
    let (done, failed) = (json!({}), json!({ "skipped": "exit code 1" }));
    let never_ran = json!({ "skipped": "no eligible node", "injection": null });
    let (hung, interrupted) = (abandoned("it hung"), abandoned("it was interrupted"));
    assert!(read(&outcome(&never_ran)).steps.is_empty());
    for (run, trial, missed) in [
        (&failed, &done, 0),
        (&failed, &failed, 0),
        (&failed, &never_ran, 1),
        (&done, &failed, 1),
        (&hung, &hung, 0),
        (&done, &hung, 1),
        (&interrupted, &done, 0),
        (&interrupted, &hung, 1),
    ] {
        let executed = read(&outcome(run));
        assert_eq!(executed.steps.len(), 1, "{run}");
        assert_eq!(
            executed.count_missed_in(&outcome(trial)),
            missed,
            "{run}, then {trial}"
        );
    }
}

#[test]
fn a_begun_fault_of_an_earlier_release_is_taken_from_the_plan() {
    let injection =
        json!({ "fault": "remove-node", "nodes": ["n2"], "links": [], "what": "", "detail": 7 });
    let drawn = json!({ "type": "remove-node", "down": true });
    let aimed = json!({ "type": "remove-node", "down": true, "nodes": ["n2"] });
    let step = |mut action: Json| {
        (action["at"], action["hold"]) = (json!("0s"), json!("500ms"));
        serde_json::from_value::<ScheduleStep>(action).unwrap()
    };
    let given = step(json!({ "injection": injection }));
    let begun = json!({ "id": 0, "phase": "inject", "nodes": ["n2"], "what": "remove n2" });
    let history = history_of("remove-node", &[begun]);
    for (plan, steps, is_complete) in [
        (
            json!({ "faults": [drawn] }),
            vec![step(aimed.clone())],
            false,
        ),
        (
            json!({ "schedule": [step(drawn.clone())] }),
            vec![step(aimed)],
            false,
        ),
        (json!({ "schedule": [given] }), vec![given.clone()], true),
        (json!({}), Vec::new(), false),
    ] {
        let nemesis = serde_json::from_value(plan.clone()).unwrap();
        let executed = ExecutedSchedule::read(&history, &nemesis, 0);
        assert_eq!(executed.steps, steps, "{plan}");
        let expected = (!is_complete).then_some("remove n2");
        assert_eq!(executed.find_partly_recorded(), expected, "{plan}");
    }
}

#[test]
fn a_failure_is_the_same_only_with_the_same_exit_code_and_words() {
    let failure = |reason| InjectionFailure::new("command", reason);
    let recorded = failure("`/a/ctl 127.0.0.2:80` ended with exit status: 1: no leader at 10:04");
    for (reason, is_same) in [
        (
            "`/b/c/ctl 127.9.0.2:80` ended with exit status: 1: no leader at 11:30",
            true,
        ),
        (
            "`/a/ctl 127.0.0.2:80` ended with exit status: 127: no leader at 10:04",
            false,
        ),
        (
            "`/a/ctl 127.0.0.2:80` ended with exit status: 1: No module named etcd",
            false,
        ),
        (
            "cannot start `/a/ctl 127.0.0.2:80`: No such file or directory",
            false,
        ),
        ("`/a/ctl 127.0.0.2:80` did not finish within 60s", false),
    ] {
        assert_eq!(failure(reason) == recorded, is_same, "{reason}");
    }
}
