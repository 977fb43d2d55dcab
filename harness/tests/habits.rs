//! A server that reports absence, refusals and errors in the bodies of responses with status 200.

use crate::common::{Run, exit};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/habits.py");
const DECLINED: &str = r#"fail: [{ at: /error, is: "not the leader" }]"#;
/// What Tribunal suggests for that error, since it cannot know whether the update had an effect.
const MAYBE_DECLINED: &str = r#"info: [{ at: /error, is: "not the leader" }]"#;
const REFUSED: &str = "refused: [{ is: false }]";
const EMPTY_TEXT: &str = r#"absent: [{ at: "/{{key}}", is: "" }]"#;
const EMPTY_LIST: &str = "absent: [{ missing: /messages/0/body }]";

/// The suite for a workload. `is_stated` says whether it states the meaning of the bodies.
fn suite(workload: &str, is_stated: bool, flag: &str) -> String {
    let request = |name: &str, rest: &str, value: &str, lines: &[&str]| {
        let lines = if is_stated { lines } else { &[] }.join(", ");
        format!("{name}: {{ method: POST, path: '/{name}/{{{{key}}}}{rest}', {value} {lines} }}")
    };
    let update = |name: &str| request(name, "/{{value}}", "", &[DECLINED]);
    let operations = [
        request("read", "", "value: '/{{key}}',", &[EMPTY_TEXT]),
        request("count", "", "value: /result,", &[]),
        request("members", "", "value: /result,", &[]),
        request("dequeue", "", "value: /messages/0/body,", &[EMPTY_LIST]),
        request("cas", "/{{from}}/{{to}}", "", &[DECLINED, REFUSED]),
        request("try-acquire", "/{{process}}", "", &[DECLINED, REFUSED]),
        request("release", "/{{process}}", "", &[REFUSED]),
        update("write"),
        update("add"),
        update("increment"),
        update("enqueue"),
    ]
    .join(", ");
    format!(
        "suite: habits
runs:
  - target:
      type: command
      options:
        command: [python3, '{SERVER}', '{{{{node.host}}}}', '{{{{node.port}}}}', {flag}]
        client: {{ http: {{ operations: {{ {operations} }} }} }}
    nodes: 1
    workload: {workload}
    nemesis: none
    time: 2s
    recovery: 3s
"
    )
}

/// `line` is the one that is suggested for the suite that states nothing.
fn assert_verdicts(workload: &str, line: &str) {
    Run::new().assert_yaml(&suite(workload, false, "correct"), exit(3, &[line]));
    Run::new().assert_yaml(&suite(workload, true, "correct"), exit(0, &[]));
    Run::new().assert_yaml(&suite(workload, true, "forgets"), exit(1, &[]));
}

#[test]
fn a_doubtful_answer_stops_no_run_and_is_shown_with_its_line() {
    let run = Run::new();
    let file = run.write_suite(&suite("register", false, "correct"));
    let parts = ["whose meaning the suite does not state", "): POST /"];
    run.assert_run(&file, &["--fail-fast"], exit(3, &parts));
}

#[test]
#[ignore = "slow"]
fn a_lost_update_is_a_violation_whatever_the_answers_mean() {
    for workload in ["register", "set", "counter"] {
        Run::new().assert_yaml(&suite(workload, false, "forgets"), exit(1, &[]));
    }
}

#[test]
#[ignore = "slow"]
fn registers_sets_and_counters_are_judged_as_the_suite_says() {
    assert_verdicts("register", EMPTY_TEXT);
    assert_verdicts("set", MAYBE_DECLINED);
    assert_verdicts("counter", MAYBE_DECLINED);
}

#[test]
#[ignore = "slow"]
fn queues_and_locks_are_judged_as_the_suite_says() {
    assert_verdicts("{ type: queue, catch_up_ms: 1000 }", EMPTY_LIST);
    assert_verdicts("{ type: mutex, abandon_share: 0 }", REFUSED);
}
