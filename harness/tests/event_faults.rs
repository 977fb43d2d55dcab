//! Faults strike at the system's own events, and messages overtake each other, with both fabrics.

use serde_json::{Value as Json, json};

use crate::common::{Run, assert_output, exit};

const NODE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/heartbeats.py");

fn write_suite(run: &Run, fabric: &str, nemesis: Json) -> String {
    let generate = json!({ "method": "POST", "path": "/", "value": "" });
    let options = json!({
        "command": ["python3", "-S", NODE, "{{node.host}}", "{{node.port}}", "{{peers}}"],
        "client": { "http": { "operations": { "generate": generate } } },
    });
    let plan = json!({
        "target": { "type": "command", "options": options },
        "workload": "unique-ids", "nodes": 3, "fabric": fabric, "nemesis": nemesis,
        "clients": 1, "rate": 10, "time": "8s", "timeout": "30s", "recovery": "30s",
    });
    run.write_suite(&json!({ "suite": "events", "runs": [plan] }).to_string())
}

fn read(run: &Run, file: &str) -> String {
    std::fs::read_to_string(run.latest("events").join(file)).unwrap_or_default()
}

/// Runs until the history has `text`, and checks that the run passes.
fn run_until(run: &Run, suite: &str, text: &str) {
    run.assert_run(suite, &[], exit(0, &[]).after(&[text]));
}

/// A node exits if the messages of a connection are out of order.
fn assert_heartbeats_overtake_votes(fabric: &str) {
    let run = Run::new();
    let suite = write_suite(&run, fabric, json!(["overtake"]));
    run_until(&run, &suite, "overtook request [24 B, type 02]");
    assert!(read(&run, "report.html").contains("request [24 B] overtakes request [24 B, type 02]"));
}

#[test]
#[ignore = "slow"]
fn a_heartbeat_overtakes_a_vote_through_proxies() {
    assert_heartbeats_overtake_votes("proxy");
}

#[test]
#[ignore = "needs network namespaces"]
fn a_heartbeat_overtakes_a_vote_across_the_switch() {
    assert_heartbeats_overtake_votes("switch");
}

#[test]
#[ignore = "slow"]
fn a_step_strikes_the_node_that_sends_a_rare_message() {
    let run = Run::new();
    let steps = json!({ "schedule": [
        { "at": "2s", "hold": "3s", "type": "pause", "nodes": ["n1", "n3"] },
        { "at": "2s", "await": { "sends": "rare" }, "type": "kill" },
    ] });
    let suite = write_suite(&run, "proxy", steps);
    let strike = "kill n2, as n2 sends request to n";
    run_until(&run, &suite, strike);
    let recorded = run.latest("events");
    crate::common::tribunal(&["replay", recorded.to_str().unwrap(), "--times", "1"]);
    let replayed = read(&run, "replay.yaml");
    assert!(replayed.contains("sends: rare"), "{replayed}");
    let files = walkdir::WalkDir::new(&recorded).into_iter().flatten();
    let histories = files.filter(|file| file.file_name() == "history.jsonl");
    let texts = histories.map(|file| std::fs::read_to_string(file.path()).unwrap());
    assert_eq!(texts.filter(|text| text.contains(strike)).count(), 2);
}

#[test]
#[ignore = "needs FUSE"]
fn a_node_crashes_between_two_writes_while_another_is_cut_off() {
    let run = Run::new();
    let steps = json!({ "schedule": [
        { "at": "1s", "hold": "4s", "type": "partition", "shape": [["n3"]] },
        { "at": "2s", "await": { "file_call": "write", "count": 5 }, "type": "kill" },
    ] });
    run_until(
        &run,
        &write_suite(&run, "proxy", steps),
        "kill n1, as n1 is between write(log) and write(log)",
    );
}

#[test]
fn a_wrong_event_is_refused_before_the_run() {
    for (event, message) in [
        (json!({ "role": "rare" }), "only messages and file calls"),
        (json!({ "system": "fails-over" }), "belongs in `until`"),
        (
            json!({ "healed": "pause" }),
            "no earlier step has the type `pause`",
        ),
        (json!({ "count": 2 }), "exactly one of `sends`"),
        (json!([{ "sends": "*", "node": "n4" }]), "unknown node"),
    ] {
        let run = Run::new();
        let steps = json!({ "schedule": [{ "at": "1s", "await": event, "type": "kill" }] });
        let suite = write_suite(&run, "proxy", steps);
        run.assert_run(&suite, &[], exit(64, &[message]));
    }
}

#[test]
#[ignore = "slow"]
fn an_event_that_never_occurs_is_no_pass() {
    let run = Run::new();
    let steps = json!({ "schedule": [
        { "at": "1s", "type": "pause" },
        { "at": "2s", "await": { "operation": "wirte" }, "type": "pause" },
    ] });
    let output = crate::common::tribunal(&[
        "run",
        &write_suite(&run, "proxy", steps),
        "--out",
        run.folder().to_str().unwrap(),
    ]);
    assert_output(&output, 3, &["the awaited event did not occur"]);
}

#[test]
#[ignore = "slow"]
fn a_fault_outlasts_the_time_of_its_run_until_the_leader_is_replaced() {
    for (within, expected) in [
        (
            "75s",
            exit(0, &["failovers 1 (kill 1)", "longest without writes: kill"]),
        ),
        ("10ms", exit(3, &["without the awaited reaction"])),
    ] {
        let step = json!({
            "at": "1s", "hold": "10ms", "type": "kill",
            "await": { "system": "serves" }, "until": { "system": "fails-over", "within": within },
        });
        let plan = json!({
            "target": { "type": "raft-kv", "options": { "election_ms": 2000 } }, "workload": "register",
            "nodes": 3, "rate": 100, "time": "2s", "recovery": "60s", "nemesis": { "schedule": [step] },
        });
        Run::new().assert_yaml(&json!({ "runs": [plan] }).to_string(), expected);
    }
}
