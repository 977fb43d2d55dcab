//! Faults reach detached processes, and a fault that did not act as recorded is a harness error.

use std::process::{Command, Stdio};

use serde_json::{Value as Json, json};

use crate::common::{Run, assert_output, exit, processes_of, tribunal, wait_until};

/// Copies the server into the test's folder, by which its processes are found.
fn write_server(run: &Run) -> String {
    let path = run.folder().join("detached.py");
    std::fs::write(&path, include_str!("detached.py")).unwrap();
    path.display().to_string()
}

fn suite(run: &Run, argument: &str, settings: &str) -> String {
    let server = write_server(run);
    run.write_suite(&format!(
        r#"
suite: audit
runs:
  - {{ name: ids, workload: unique-ids, nodes: 1, clients: 2, rate: 200, timeout: 5s, {settings},
      target: {{ type: command, options: {{
        command: [python3, {server}, "{{{{node.host}}}}", "{{{{node.port}}}}", {argument}],
        client: {{ http: {{ operations: {{ generate: {{ method: GET, path: /, value: "" }} }} }} }} }} }} }}
"#
    ))
}

#[test]
fn faults_reach_the_backends_of_a_daemon_and_none_outlives_the_run() {
    let run = Run::new();
    let settings = "time: 2s, nemesis: { schedule: [{ at: 200ms, type: pause },
        { when: { healed: pause, after: 300ms }, type: kill }] }";
    run.assert_run(&suite(&run, "", settings), &[], exit(0, &[]));
    assert_eq!(processes_of(&run), [""; 0]);
}

#[test]
fn the_daemon_of_an_adapter_dies_with_the_controller() {
    let run = Run::new();
    let server = write_server(&run);
    let suite = run.write_suite(&format!(
        r#"
suite: audit
runs:
  - {{ name: ids, workload: unique-ids, nodes: 1, clients: 1, target: {{ type: command, options: {{
        command: [python3, {server}, "{{{{node.host}}}}", "{{{{node.port}}}}"],
        client: {{ adapter: [sh, -c, "(env -i setsid tail -f {server} >/dev/null &); sleep 1000"] }} }} }} }}
"#
    ));
    let mut controller = run.start(&["run", &suite, "--out", &run.out()]);
    wait_until("the daemon runs", || {
        processes_of(&run)
            .iter()
            .any(|line| line.starts_with("tail"))
    });
    controller.kill().unwrap();
    controller.wait().unwrap();
    wait_until("all processes are gone", || processes_of(&run).is_empty());
}

#[test]
fn a_killed_reaper_is_a_harness_error_and_no_crash_of_its_node() {
    let run = Run::new();
    let suite = run.write_suite(
        "{ suite: audit, runs: [{ name: ids, workload: unique-ids, nodes: 1, target: { type: command,
           options: { command: [sh, -c, 'kill -KILL $PPID; sleep 1000'], client: { adapter: [sh] } } } }] }",
    );
    let output = tribunal(&["run", &suite, "--out", &run.out()]);
    assert_output(&output, 70, &["some of its processes may have survived"]);
}

fn assert_escape_is_an_error(command: &str, fault: &str, fabric: &str) {
    let run = Run::new();
    let socket = run.folder().join("service");
    let mut service = Command::new("python3");
    service.arg(write_server(&run)).arg(&socket);
    let mut service = service
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    wait_until("the service listens", || socket.exists());
    let step = format!("{{ when: {{ ok: generate, count: 10 }}, hold: 2s, type: {fault} }}");
    let settings = format!("time: 2s, fabric: {fabric}, nemesis: {{ schedule: [{step}] }}");
    let suite = suite(&run, socket.to_str().unwrap(), &settings);
    let parts = [
        &format!("the fault `{fault} n1` at"),
        "n1 answered at least",
    ];
    assert_output(
        &tribunal(&[command, &suite, "--out", &run.out()]),
        70,
        &parts,
    );
    service.wait().unwrap();
}

#[test]
fn answers_of_a_killed_node_are_a_harness_error() {
    assert_escape_is_an_error("run", "kill", "proxy");
}

#[test]
fn answers_of_a_paused_node_end_a_search() {
    assert_escape_is_an_error("search", "pause", "proxy");
}

#[test]
#[ignore = "needs network namespaces"]
fn the_switch_also_sees_the_answers_of_a_paused_node() {
    assert_escape_is_an_error("run", "pause", "switch");
}

#[test]
fn a_leaking_partition_is_neither_a_pass_nor_a_violation() {
    let run = Run::new();
    let step = "{ at: 200ms, hold: 200ms, type: partition, between: [clients, n1] }";
    let suite = suite(
        &run,
        "",
        &format!("time: 1s, nemesis: {{ schedule: [{step}] }}"),
    );
    run.assert_run(&suite, &[], exit(0, &[]));
    let dir = run.latest("audit").display().to_string();
    let file = format!("{dir}/history.jsonl");
    let history = std::fs::read_to_string(&file).unwrap();
    for (deliveries, has_duplicates, code) in
        [(2, false, 0), (2, true, 1), (3, false, 70), (3, true, 70)]
    {
        let lines = history.lines().map(|line| {
            let mut event: Json = serde_json::from_str(line).unwrap();
            if event["value"]["phase"] == "heal" {
                event["value"]["proof"] =
                    json!({ "deliveries_while_cut": { "n1→clients": deliveries } });
            } else if event["type"] == "ok" && has_duplicates {
                event["value"] = "same".into();
            } else {
                return format!("{line}\n");
            }
            format!("{event}\n")
        });
        std::fs::write(&file, String::from_iter(lines)).unwrap();
        let parts = Vec::from_iter((code == 70).then_some("the cut link n1→clients delivered"));
        for path in [&dir, &file] {
            assert_output(&tribunal(&["check", path]), code, &parts);
        }
    }
}
