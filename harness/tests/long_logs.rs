//! A node that logs far more than is kept gets the verdict that its whole log deserves.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::common::{Run, assert_output, exit, tribunal, wait_until};

/// The node prints this many lines of 1,000 bytes before its own line, and again after it.
const FLOOD_LINES: usize = 20_000;
const LOG_BYTES_MAX: usize = 16 << 20;

fn flooding_suite(line: &str, time: &str) -> String {
    let flood = format!("yes $(printf %0999d 0) | head -n {FLOOD_LINES}");
    let script = format!(r#"{flood}; echo "$0 with $TOKEN"; {flood}; exec python3 -S "$@""#);
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rare_paths.py");
    let options = json!({
        "command": ["sh", "-c", script, line, store, "none", "{{node.host}}", "{{node.port}}"],
        "env": { "TOKEN": "Pl4nted-in-log" },
        "client": { "adapter": ["python3", "-S", store, "none"], "operations": ["read", "write"] },
    });
    let run = json!({
        "target": { "type": "command", "options": options }, "nodes": 1, "nemesis": "none",
        "workload": "register", "clients": 2, "rate": 200, "time": time,
        "timeout": "30s", "recovery": "30s", "ready": "60s",
    });
    json!({ "suite": "flood", "runs": [run] }).to_string()
}

fn read_log(run: &Path) -> String {
    fs::read_to_string(run.join("nodes/n1/stdout")).unwrap()
}

#[test]
#[ignore = "slow"]
fn a_crash_in_the_middle_of_a_long_log_stays_and_a_log_without_one_passes() {
    for (line, code, cuts) in [("panic: boom", 1, 2), ("all is well", 0, 1)] {
        let run = Run::new();
        run.assert_yaml(&flooding_suite(line, "1s"), exit(code, &[]));
        let directory = run.latest("flood");
        let log = read_log(&directory);
        assert!(log.len() < LOG_BYTES_MAX && !log.contains(['\0', 'P']));
        assert_eq!(log.matches("\n[tribunal] cut here").count(), cuts);

        assert_output(
            &tribunal(&["check", directory.to_str().unwrap()]),
            code,
            &[],
        );
        let verdict = fs::read_to_string(directory.join("verdict.json")).unwrap();
        let fact = match code {
            0 => "no crash in 40001 lines",
            _ => "Line 20001 of the output of n1",
        };
        assert!(verdict.replace(',', "").contains(fact), "{verdict}");
    }
}

#[test]
#[ignore = "slow"]
fn the_guard_finishes_a_long_log_after_the_controller_is_killed() {
    let run = Run::new();
    let suite = run.write_suite(&flooding_suite("panic: boom", "10m"));
    let mut controller = run.start(&["run", &suite, "--out", &run.out()]);
    run.wait_for_events("flood", r#""type":"ok""#, 20);
    let directory = run.only_run("flood");
    wait_until("the log is cut while the node runs", || {
        read_log(&directory).matches("[tribunal] cut here").count() == 2
    });
    controller.kill().unwrap();
    controller.wait().unwrap();
    wait_until("the log is finished", || {
        !directory.join("unmasked").exists()
    });
    let log = read_log(&directory);
    assert!(log.len() < LOG_BYTES_MAX + (1 << 20) && !log.contains('\0'));
    let output = tribunal(&["check", directory.to_str().unwrap()]);
    assert_output(&output, 1, &["panic: boom with ***"]);
}
