//! Correct embedded stores and locks, which must not be blamed for what Tribunal does to them.

use serde_json::{Value as Json, json};

use crate::common::{Run, exit};

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");

#[track_caller]
fn assert_pass(mut plan: Json, [script, mode]: [&str; 2], mut options: Json) {
    options["command"] = json!(["python3", "-S", format!("{TESTS}/{script}"), mode]);
    plan["target"] = json!({ "type": "embedded", "options": options });
    plan["evidence"] = json!({ "ok_operations": 1, "cross_observations": 0, "concurrency": 1 });
    (plan["time"], plan["ready"]) = ("3s".into(), "60s".into());
    (plan["clients"], plan["rate"]) = (4.into(), 100.into());
    let run = Run::new();
    let suite = run.write_suite(&json!({ "runs": [plan] }).to_string());
    run.assert_run(&suite, &[], exit(0, &["nothing wrong"]));
}

#[test]
#[ignore = "slow"]
fn the_locks_of_a_single_node_end_with_its_process() {
    let plan = json!({ "workload": { "type": "mutex", "hold": "200ms" }, "nemesis": ["kill"] });
    let options = json!({ "operations": ["try-acquire", "release"] });
    assert_pass(plan, ["embedded.py", "locks"], options);
}

#[test]
#[ignore = "needs FUSE"]
fn correct_file_locks_survive_held_processes() {
    for mode in ["flock", "exclusive"] {
        let plan = json!({ "workload": "mutex", "nodes": 3, "nemesis": ["hold-file-call"] });
        assert_pass(
            plan,
            ["file_lock.py", mode],
            json!({ "operations": ["try-acquire", "release"] }),
        );
    }
}

#[test]
#[ignore = "needs FUSE"]
fn a_refused_write_erases_no_store_to_a_mapped_page() {
    for (nodes, fault) in [(1, "disk-error"), (3, "crash-point")] {
        let nemesis = json!([{ "type": fault, "calls": ["write"] }]);
        let plan = json!({ "workload": "set", "nodes": nodes, "nemesis": nemesis });
        assert_pass(
            plan,
            ["embedded.py", "sets"],
            json!({ "operations": ["add", "members"] }),
        );
    }
}

#[test]
#[ignore = "needs FUSE"]
fn a_durable_setup_is_neither_lost_nor_struck() {
    for (bug, fault) in [
        ("created-unsynced", "lose-unsynced"),
        ("created-in-place", "crash-point"),
    ] {
        let plan = json!({ "workload": "set", "nemesis": [fault] });
        let options = json!({ "operations": ["add", "members"], "durable_setup": true });
        assert_pass(plan, ["careless_store.py", bug], options);
    }
}
