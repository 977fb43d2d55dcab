//! Disk faults on a real mount, against a store with one mistake at a time.

use crate::common::{Run, exit, text_of, tribunal, unwrapped_text_of};

const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/careless_store.py");
const POWER_CUT: &str = "{ at: 2s, hold: 10ms, type: lose-unsynced }";

/// Runs the store after a shell command, and checks the exit code. Returns the run and its output.
fn run_store(setup: &str, bug: &str, nemesis: &str, code: i32) -> (Run, String) {
    let run = Run::new();
    let suite = format!(
        r#"
suite: disks
runs:
  - target:
      type: embedded
      options: {{ command: [sh, -c, "{setup} exec python3 -S {STORE} {bug}"], operations: [add, members] }}
    workload: set
    clients: 4
    rate: 100
    time: 3s
    evidence: {{ ok_operations: 1, cross_observations: 0, concurrency: 1 }}
    nemesis: {nemesis}
"#
    );
    let output = run.assert_yaml(&suite, exit(code, &[]));
    let text = unwrapped_text_of(&output);
    (run, text)
}

#[test]
#[ignore = "needs FUSE"]
fn only_a_complete_and_successful_sync_of_the_data_makes_it_durable() {
    let error = "{ at: 200ms, hold: 1s, type: disk-error, calls: [fsync] },";
    let delay = "{ at: 500ms, hold: 2s, type: slow-fsync, by: 2s },";
    for (bug, fault, code) in [
        ("ignores-errors", error, 1),
        ("none", error, 0),
        ("impatient", delay, 1),
        ("syncs-the-header", "", 1),
    ] {
        run_store(
            "",
            bug,
            &format!("{{ schedule: [{fault} {POWER_CUT}] }}"),
            code,
        );
    }
}

#[test]
#[ignore = "needs FUSE"]
fn a_program_must_sync_what_it_creates_but_a_setup_script_need_not() {
    let nemesis = format!("{{ schedule: [{POWER_CUT}] }}");
    run_store("", "created-unsynced", &nemesis, 1);
    run_store("mkdir -p logs;", "created-unsynced", &nemesis, 1);
    run_store("[ -e format ] || printf 1 > format;", "none", &nemesis, 0);
}

#[test]
#[ignore = "needs FUSE"]
fn the_first_start_is_struck_and_replayed() {
    let (run, text) = run_store(
        "",
        "created-in-place",
        "[{ type: crash-point, calls: [write] }]",
        1,
    );
    assert!(
        text.contains("at its first start, between create(format) and write(format)"),
        "{text}"
    );
    let replay = tribunal(&[
        "replay",
        &format!("{}/disks/latest", run.out()),
        "--until-fail",
        "1",
    ]);
    assert_eq!(replay.status.code(), Some(1), "{}", text_of(&replay));
}

#[test]
#[ignore = "needs FUSE"]
fn a_write_that_the_kernel_splits_is_one_point() {
    let (run, _) = run_store(
        "",
        "none",
        "[{ type: crash-point, calls: [write], paths: [data] }]",
        0,
    );
    let history =
        std::fs::read_to_string(format!("{}/disks/latest/history.jsonl", run.out())).unwrap();
    assert!(
        history.contains("write(data) after fsync(data)") && !history.contains("times in a row")
    );
}

#[test]
#[ignore = "needs FUSE"]
fn a_store_with_state_outside_of_its_directory_keeps_its_files() {
    run_store("", "state-elsewhere", "[crash-point]", 0);
}
