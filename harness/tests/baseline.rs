//! The settings that a suite leaves open follow from the system.

use serde_json::{Value as Json, json};

use crate::common::{Run, assert_output, exit, text_of, tribunal};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/forgetful_server.py");

fn write_suite(run: &Run, defect: &str, settings: &Json) -> String {
    let options = json!({
        "command": ["python3", SERVER, defect, "{{node.host}}", "{{node.port}}"],
        "env": { "MARKER": run.folder().join("started") },
        "client": { "http": { "operations": {
            "read": { "method": "POST", "path": "/read/{{key}}", "value": "" },
            "write": { "method": "POST", "path": "/write/{{key}}/{{value}}" },
        } } },
    });
    let defaults = json!({ "target": { "type": "command", "options": options }, "workload": "register", "nodes": 1, "ready": "60s" });
    run.write_suite(
        &json!({ "suite": "measured", "defaults": defaults, "runs": [settings] }).to_string(),
    )
}

#[test]
#[ignore = "slow"]
fn a_slow_server_passes_and_its_stored_plan_is_not_measured_again() {
    let run = Run::new();
    // The server cannot do this many operations in the default time.
    let settings = json!({ "nemesis": ["pause"], "evidence": { "ok_operations": 150 } });
    let suite = write_suite(&run, "slow-writes", &settings);
    assert_output(
        &tribunal(&["run", &suite, "--out", &run.out()]),
        0,
        &["derived from the baseline", "timeout"],
    );
    let first = run.latest("measured").canonicalize().unwrap();
    assert!(first.join("measured.json").exists() && !first.join("unsettled").exists());

    let plan = first.join("plan.yaml");
    assert_output(
        &tribunal(&["run", plan.to_str().unwrap(), "--out", &run.out()]),
        0,
        &[],
    );
    let second = run.latest("measured");
    assert!(!second.join("measured.json").exists());
    assert_eq!(
        std::fs::read(plan).unwrap(),
        std::fs::read(second.join("plan.yaml")).unwrap()
    );
}

#[test]
#[ignore = "slow"]
fn a_search_measures_once() {
    let run = Run::new();
    let suite = write_suite(&run, "slow-writes", &json!({ "nemesis": ["pause"] }));
    let output = tribunal(&[
        "search",
        &suite,
        "--for",
        "4s",
        "--jobs",
        "2",
        "--out",
        &run.out(),
    ]);
    assert_output(&output, 0, &[]);
    assert_eq!(
        text_of(&output)
            .matches("derived from the baseline")
            .count(),
        1
    );
}

#[test]
#[ignore = "slow"]
fn kill_starting_reaches_the_whole_start() {
    let run = Run::new();
    let suite = write_suite(
        &run,
        "fragile-start",
        &json!({ "nemesis": ["kill-starting"], "recovery": "5s", "time": "8s" }),
    );
    let verdict = || std::fs::read_to_string(run.latest("measured").join("verdict.json")).unwrap();
    run.assert_run(&suite, &[], exit(1, &[]).after(&["FileExistsError"]));
    assert!(verdict().contains("unexpected-exit"));
}

#[test]
#[ignore = "slow"]
fn the_calls_and_logs_of_a_baseline_are_judged() {
    for (defect, text) in [("first-lies", "-1"), ("first-panics", "panicked")] {
        let run = Run::new();
        let suite = write_suite(&run, defect, &json!({}));
        assert_output(&tribunal(&["run", &suite, "--out", &run.out()]), 1, &[text]);
    }
}

#[test]
#[ignore = "slow"]
fn a_corpus_stores_the_derived_settings_and_is_not_measured_again() {
    let run = Run::new();
    let settings = json!({ "expect": ["crash"], "time": "2s", "workload": { "type": "register", "overtime": "60s" } });
    let suite = write_suite(&run, "slow-writes", &settings);
    let (corpus, out) = (run.folder().join("corpus"), run.out());
    let arguments = [
        "run",
        &suite,
        "--out",
        &out,
        "--seed-corpus",
        corpus.to_str().unwrap(),
    ];
    assert_output(&tribunal(&arguments), 1, &["derived from the baseline"]);
    let plan = || std::fs::read_to_string(run.latest("measured").join("plan.yaml")).unwrap();
    let first = plan();
    // The stored plan comes first.
    assert_output(
        &tribunal(&[&arguments[..], &["--shard", "1/2"]].concat()),
        1,
        &[],
    );
    assert!(!run.latest("measured").join("measured.json").exists());
    assert_eq!(plan(), first);
}
