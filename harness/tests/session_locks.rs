//! Faults that strike the holder of a lock which ends with its session.

use serde_json::{Value as Json, json};

use crate::common::{Run, exit};

fn plan(flaw: &str, nemesis: Json) -> Json {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/session_locks.py");
    let client = json!({ "adapter": ["python3", "-SB", script, flaw], "operations": ["try-acquire", "renew", "release"] });
    let command = [
        "python3",
        "-SB",
        script,
        flaw,
        "{{node.host}}",
        "{{node.port}}",
    ];
    json!({
        "target": { "type": "command", "options": { "command": command, "client": client } },
        "workload": { "type": "mutex", "held_until": "session", "locks": 1 },
        "nodes": 1, "clients": 4, "rate": 100, "time": "4s", "timeout": "3s", "recovery": "6s",
        "nemesis": { "faults": nemesis, "quiet": "300ms..500ms" },
    })
}

fn assert_plan(plan: &Json, code: i32, parts: &[&str]) {
    Run::new().assert_yaml(&json!({ "runs": [plan] }).to_string(), exit(code, parts));
}

#[test]
#[ignore = "slow"]
fn a_correct_lock_passes_with_its_times() {
    let plan = plan(
        "none",
        json!(["pause-holder", "kill-holder", "partition-holder"]),
    );
    assert_plan(
        &plan,
        0,
        &[
            "longest until another client got the lock",
            "two running clients both claimed",
        ],
    );
}

#[test]
#[ignore = "slow"]
fn the_lock_of_a_dead_holder_must_become_available() {
    assert_plan(
        &plan("never-expires", json!(["kill-holder"])),
        1,
        &["liveness, not safety", "last error: held"],
    );
}

#[test]
#[ignore = "slow"]
fn a_frozen_holder_must_not_release_the_lock_of_its_successor() {
    assert_plan(
        &plan("frees-any", json!(["pause-holder"])),
        1,
        &["both held lock"],
    );
}

#[test]
#[ignore = "slow"]
fn a_holder_without_renewals_must_report_its_loss_at_the_release() {
    let mut plan = plan("ignores-loss", json!(["partition-holder"]));
    plan["target"]["options"]["client"]["operations"] = json!(["try-acquire", "release"]);
    assert_plan(&plan, 1, &["was cut off", "Its release"]);
}

#[test]
#[ignore = "needs network namespaces"]
fn a_suite_can_limit_the_overlap_on_either_fabric() {
    for fabric in ["proxy", "switch"] {
        let mut plan = plan(
            "none",
            json!([{ "type": "partition-holder", "overlap_max": "500ms" }]),
        );
        plan["fabric"] = fabric.into();
        assert_plan(&plan, 1, &["was cut off"]);
    }
}
