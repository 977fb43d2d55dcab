//! Bugs that show only after a lease has expired, in runs that are shorter than the lease.

use serde_json::{Value as Json, json};

use crate::common::{Run, exit};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/late_effects.py");
const MODELS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/models");
const CARELESS: [&str; 2] = ["3000", "careless"];
const CAREFUL: [&str; 2] = ["3000", "careful"];

/// `load` has the workload, and the requests for its operations.
#[track_caller]
fn assert_result(
    load: &(Json, Json),
    [lease_ms, mode]: [&str; 2],
    nemesis: &Json,
    code: i32,
    text: &str,
) {
    let options = json!({
        "command": ["python3", "-B", SERVER, "{{node.addr}}", lease_ms, mode],
        "client": { "http": { "operations": load.1 } },
    });
    let plan = json!({
        "target": { "type": "command", "options": options }, "workload": load.0, "nemesis": nemesis,
        "nodes": 1, "clients": 4, "time": "2s", "timeout": "10s", "ready": "60s",
    });
    let run = Run::new();
    let suite = run.write_suite(&json!({ "runs": [plan] }).to_string());
    run.assert_run(&suite, &[], exit(code, &[text]));
}

fn lock_requests(acquire: &str, release: &str) -> Json {
    json!({
        acquire: { "method": "POST", "path": "/acquire/{{key}}/{{process}}", "value": "", "fail": [409] },
        release: { "method": "POST", "path": "/release/{{key}}/{{process}}", "fail": [409] },
    })
}

fn mutex() -> (Json, Json) {
    (
        json!({ "type": "mutex", "abandon_share": 0 }),
        lock_requests("try-acquire", "release"),
    )
}

#[test]
#[ignore = "long: repeats a defect of the simulation with processes"]
fn a_hold_finds_a_release_that_ignores_the_owner() {
    let step = json!({ "schedule": [{ "at": "200ms", "type": "hold" }] });
    assert_result(&mutex(), CARELESS, &json!(["hold"]), 1, "both held lock");
    assert_result(&mutex(), CARELESS, &step, 1, "both held lock");
    assert_result(&mutex(), CAREFUL, &json!(["hold"]), 0, "nothing wrong");
}

#[test]
#[ignore = "slow"]
fn a_hold_finds_a_late_release_of_permits() {
    let workload =
        json!({ "type": "semaphore", "queue": false, "permits_at_once": 1, "abandon_share": 0 });
    let load = (
        workload,
        lock_requests("acquire-permits", "release-permits"),
    );
    assert_result(&load, CARELESS, &json!(["hold"]), 1, "over-grant");
    assert_result(&load, CAREFUL, &json!(["hold"]), 0, "nothing wrong");
}

#[test]
fn holds_within_the_lease_are_a_gap() {
    let nemesis = json!({ "faults": ["hold"], "hold": "200ms" });
    assert_result(
        &mutex(),
        ["60000", "careless"],
        &nemesis,
        0,
        "no `hold` outlasted the lease of 60000 ms",
    );
}

#[test]
#[ignore = "slow"]
fn a_queue_waits_for_a_redelivery() {
    let workload =
        json!({ "type": "queue", "keys": 1, "delivery": "exactly-once", "catch_up_ms": 4000 });
    let requests = json!({
        "enqueue": { "method": "POST", "path": "/submit/{{value}}" },
        "dequeue": { "method": "POST", "path": "/take", "value": "" },
    });
    let load = (workload, requests);
    assert_result(&load, CARELESS, &json!([]), 1, "dequeued twice");
    assert_result(&load, CAREFUL, &json!([]), 0, "nothing wrong");
}

#[test]
#[ignore = "slow"]
fn rules_wait_for_a_second_charge() {
    let rules = format!(
        "import sys; sys.path.append('{MODELS}')
from tribunal import serve, violation
def once(history):
    for call in history:
        if call.final and len(set(call.result)) < len(call.result): yield violation('charged twice', call)
serve(rules=[once])"
    );
    let workload = json!({
        "type": "custom", "rules": ["python3", "-Bc", rules], "catch_up_ms": 4000,
        "operations": { "pay": { "args": { "order": "$unique" } }, "charges": { "final": true } },
    });
    let requests = json!({
        "pay": { "method": "POST", "path": "/submit/{{args.order}}" },
        "charges": { "method": "POST", "path": "/list" },
    });
    let load = (workload, requests);
    assert_result(&load, CARELESS, &json!([]), 1, "charged twice");
    assert_result(&load, CAREFUL, &json!([]), 0, "nothing wrong");
}
