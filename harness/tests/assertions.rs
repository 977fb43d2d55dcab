//! Assertions inside nodes: what they say is collected, judged and counted over all runs.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use crate::common::{Expected, Run, exit};

/// A server that says something of itself before it serves.
fn suite(said: &str, more: &str) -> String {
    let server = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/tutorial/server.py");
    format!(
        r#"
suite: asserting
runs:
  - target:
      type: command
      options:
        command: [sh, -c, 'cat said >> "$ANTITHESIS_SDK_LOCAL_OUTPUT"; exec python3 {server} {{{{node.addr}}}} . --fixed']
        files: {{ said: '{said}' }}
        ready: assertions
        client: {{ http: {{ operations: {{
          read: {{ method: GET, path: "/{{{{key}}}}", absent: [404], value: "" }},
          write: {{ method: PUT, path: "/{{{{key}}}}", body: "{{{{value}}}}" }} }} }} }}
    workload: register
    nodes: 1
    time: 2s
    nemesis: none
    {more}
"#
    )
}

fn assertion(kind: &str, condition: bool) -> String {
    format!(
        r#"{{"antithesis_assert":{{"id":"{kind}","message":"{kind} it holds","assert_type":"{kind}","must_hit":true,"hit":true,"condition":{condition},"location":{{"file":"kv.py","function":"put","begin_line":7}}}}}}"#
    )
}

#[test]
#[ignore = "slow"]
fn a_violated_assertion_is_a_violation_and_all_runs_count_together() {
    const SET_UP: &str = r#"{"antithesis_setup":{"status":"complete"}}"#;
    let sometimes = assertion("sometimes", false);
    let test = |lines: &[&str], options: &[&str], expected: Expected<'_>| {
        // A line break in a text in single quotes is an empty line.
        let (run, yaml) = (Run::new(), suite(&lines.join("\n\n"), ""));
        run.assert_run(&run.write_suite(&yaml), options, expected);
    };
    let (violated, held) = (assertion("always", false), assertion("always", true));
    let parts = [
        "n1 violated its assertion",
        "always it holds",
        "kv.py:7, in `put`",
    ];
    test(&[SET_UP, &violated, "no JSON"], &[], exit(1, &parts));
    // The last line has no end, and so is read only when the run is over.
    let frozen = "frozen at the first anomaly: n1 violated its assertion";
    test(&[&violated, SET_UP], &["--fail-fast"], exit(1, &[frozen]));
    let gap = "1 of 2 assertions in the system held; never true, reached or evaluated: sometimes it holds";
    test(
        &[SET_UP, &held, &sometimes],
        &["--require-assertions"],
        exit(3, &[gap]),
    );
}

#[test]
#[ignore = "slow"]
fn an_adapter_has_assertions_too_and_its_sdk_may_greet_on_standard_output() {
    let folder = Run::new();
    let docs = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");
    let said = folder.folder().join("said");
    std::fs::write(&said, assertion("always", false) + "\n").unwrap();
    let suite = format!(
        r#"
suite: asserting-clients
runs:
  - target:
      type: command
      options:
        command: [python3, {docs}/tutorial/server.py, "{{{{node.addr}}}}", ., --fixed]
        client:
          adapter: [sh, -c, 'echo "Assertion output will be sent to: \"x\""; echo; cat {said} >> $ANTITHESIS_SDK_LOCAL_OUTPUT; exec python3 {docs}/adapters/client.py']
          operations: [read, write, cas]
    workload: register
    nodes: 1
    clients: 2
    time: 1s
    timeout: 30s
    nemesis: none
"#,
        said = said.display()
    );
    folder.assert_yaml(&suite, exit(1, &["a client violated its assertion"]));
    let history = folder.only_run("asserting-clients").join("history.jsonl");
    let history = std::fs::read_to_string(history).unwrap();
    assert!(history.contains(r#""type":"ok","f":"write""#), "{history}");
}

/// A run whose clients are the project's own tests. Returns what they have written to `seen`.
fn own_tests(commands: &[(&str, &str)], expected: Expected<'_>) -> String {
    own_tests_with("test-template", "none", commands, expected)
}

fn own_tests_with(
    workload: &str,
    nemesis: &str,
    commands: &[(&str, &str)],
    expected: Expected<'_>,
) -> String {
    let folder = Run::new();
    let tests = folder.folder().join("tests");
    std::fs::create_dir(&tests).unwrap();
    for (name, script) in commands {
        let file = tests.join(name);
        std::fs::write(&file, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&file, Permissions::from_mode(0o755)).unwrap();
    }
    let server = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/tutorial/server.py");
    let suite = format!(
        r#"
suite: own-tests
runs:
  - target:
      type: command
      options:
        command: [python3, {server}, "{{{{node.addr}}}}", ., --fixed]
        client: {{ test_template: {tests} }}
    workload: {workload}
    nodes: 1
    clients: 2
    time: 1s
    nemesis: {nemesis}
"#,
        tests = tests.display()
    );
    folder.assert_yaml(&suite, expected);
    std::fs::read_to_string(folder.folder().join("seen")).unwrap_or_default()
}

#[test]
#[ignore = "slow"]
fn the_commands_of_a_test_template_run_in_their_order_and_must_succeed() {
    const NOTE: &str =
        r#"echo "$(basename "$0") ${TRIBUNAL_NODES%%=*}" >> "$(dirname "$0")/../seen""#;
    let all = [
        ("first_prepare", NOTE),
        ("parallel_driver_write.sh", NOTE),
        ("finally_check", NOTE),
        ("helper_library", "exit 1"),
    ];
    let seen = own_tests(&all, exit(0, &[]));
    let seen: Vec<&str> = seen.lines().collect();
    assert_eq!(seen.first(), Some(&"first_prepare n1"), "{seen:?}");
    assert_eq!(seen.last(), Some(&"finally_check n1"), "{seen:?}");
    assert!(seen.contains(&"parallel_driver_write.sh n1"), "{seen:?}");
    let broken = [
        ("parallel_driver_write.sh", "true"),
        ("anytime_read", "echo read 3 instead of 5; exit 4"),
    ];
    let parts = ["anytime_read exited with code 4", "read 3 instead of 5"];
    own_tests(&broken, exit(1, &parts));
    own_tests(
        &[("write.sh", "true")],
        exit(64, &["begins with `parallel_driver_`"]),
    );
}

#[test]
#[ignore = "slow"]
fn a_torn_assertion_makes_the_run_inconclusive() {
    let lines = format!(
        "{}\n\n{{\"antithesis_setup\":{{}}}}\n\n{}",
        assertion("always", true),
        &assertion("always", false)[..60]
    );
    Run::new().assert_yaml(
        &suite(&lines, ""),
        exit(2, &["could be failed assertions (1)"]),
    );
}

#[test]
fn finally_does_not_run_after_a_command_was_killed_and_the_run_does_not_pass() {
    let hang_once = r#"mkdir "$(dirname "$0")/../hung-$PPID" && sleep 60; true"#;
    let commands = [
        ("parallel_driver_a", hang_once),
        ("finally_check", "exit 1"),
    ];
    own_tests_with(
        "{ type: test-template, limit: 4s }",
        "none",
        &commands,
        exit(3, &["finally_check did not complete"]),
    );
}

#[test]
#[ignore = "slow"]
fn a_slow_driver_may_complete_so_that_finally_runs() {
    let commands = [
        ("parallel_driver_a", "sleep 5"),
        ("finally_check", "exit 1"),
    ];
    own_tests(&commands, exit(1, &[]).at_once());
}

#[test]
#[ignore = "slow"]
fn no_driver_runs_after_the_first_command_was_killed() {
    let commands = [("first_a", "sleep 60"), ("parallel_driver_a", "exit 1")];
    own_tests_with(
        "{ type: test-template, limit: 1s }",
        "none",
        &commands,
        exit(3, &[]),
    );
}

#[test]
fn a_driver_stops_faults_and_a_template_needs_no_last_command() {
    // Without the request, the fault would outlast the driver.
    let driver = r#"history=${ANTITHESIS_SDK_LOCAL_OUTPUT%/clients/*}/history.jsonl
until grep -q injected "$history"; do sleep 0.1; done
"$ANTITHESIS_STOP_FAULTS" 30 || exit 3
until grep -q healed "$history"; do sleep 0.1; done"#;
    let nemesis = "{ budget: any, schedule: [{ at: 1ms, hold: 60s, type: pause }] }";
    own_tests_with(
        "test-template",
        nemesis,
        &[("singleton_driver_a", driver)],
        exit(0, &[]),
    );
}
