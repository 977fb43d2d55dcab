//! Replicas whose defects the clients of a leader cannot see.

use crate::common::{Run, assert_output, assert_recovery_result, exit, tribunal};

const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/half_dead.py");

/// A correct store whose two nodes print this status.
fn suite(status: &str, run: &Run, recovery: &str) -> String {
    let folder = run.out();
    format!(
        r#"
runs:
  - target:
      type: command
      options:
        command: [sleep, "1000"]
        ready: started
        status: [echo, '{status}']
        client: {{ adapter: [python3, {STORE}, {folder}, right], operations: [read, write] }}
    workload: register
    nodes: 2
    clients: 2
    time: 1s
    timeout: 30s
    recovery: {recovery}
    evidence: {{ ok_operations: 1, cross_observations: 0, concurrency: 1, final_reads: 0 }}
    nemesis: none
"#
    )
}

fn assert_result(status: &str, code: i32, expected: &str) {
    assert_recovery_result(
        |run, recovery| suite(status, run, recovery),
        code,
        &[expected],
    );
}

#[test]
fn a_search_warns_of_a_hash_without_a_position() {
    let run = Run::new();
    let file = run.folder().join("suite.yaml");
    std::fs::write(&file, suite(r#"{"index": 7, "hash": 1}"#, &run, "30s")).unwrap();
    let (file, out) = (file.to_str().unwrap(), run.out());
    let output = tribunal(&["search", file, "--out", &out, "--for", "1s", "--jobs", "1"]);
    assert_output(&output, 0, &["their status has no `applied`"]);
}

#[test]
#[ignore = "slow"]
fn hashes_in_the_status_are_compared() {
    assert_result(
        r#"{"applied": 7, "hash": 1}"#,
        0,
        "equal hashes at 1 compared position",
    );
    assert_result(
        r#"{"applied": 7, "hash": "{{node.id}}"}"#,
        1,
        "n1 and n2 reported different states",
    );
}

#[test]
#[ignore = "slow"]
fn the_end_of_the_run_waits_for_a_replica_that_is_behind() {
    assert_result(
        r#"{"applied": "{{node.index}}", "members": ["http://a"]}"#,
        1,
        "n1 stayed at 1",
    );
}

#[test]
#[ignore = "slow"]
fn a_replica_that_stops_reporting_its_position_does_not_pass() {
    let run = Run::new();
    let status = format!(
        r#"[ -s {}/*/2*/replicas.jsonl ] && echo {{}} || echo {{\"applied\":7}}"#,
        run.out()
    );
    let suite = suite(&status, &run, "1s").replace("[echo,", "[sh, -c,");
    run.assert_yaml(&suite, exit(2, &["did not report its position at the end"]));
}

/// An adapter that answers with the node to which it is connected, and rules that check the answers.
const NODE_ECHO: &str = r#"
import json, sys
for line in sys.stdin:
    request = json.loads(line)
    if sys.argv[1] == "rules":
        seen = sorted((str(call["args"].get("at")), str(call.get("result"))) for call in request["history"] if call["final"])
        is_right = seen == [(node, node) for node in ["a.n1", "a.n2", "b.n1", "b.n2"]]
        answer = {"rules": [{"name": "each", "violations": [] if is_right else [{"reason": str(seen)}]}]}
    else:
        if request["type"] == "open":
            node = request["node"]
        answer = {"id": request["id"], "type": "ok", "value": node}
    print(json.dumps(answer), flush=True)
"#;

#[test]
fn a_final_operation_goes_to_every_node_of_its_group() {
    let run = Run::new();
    let script = run.folder().join("node_echo.py");
    std::fs::write(&script, NODE_ECHO).unwrap();
    let script = script.display();
    let suite = format!(
        r#"
runs:
  - target:
      type: command
      options:
        command: [sleep, "1000"]
        ready: started
        groups: {{ a: {{ count: 2 }}, b: {{ count: 2 }} }}
        client: {{ group: a, adapter: [python3, {script}, adapter], operations: [poke, near, far] }}
    workload:
      type: custom
      rules: [python3, {script}, rules]
      catch_up_ms: 0
      operations:
        poke:
        near: {{ args: {{ at: $node }}, final: true }}
        far: {{ args: {{ at: $node }}, final: true, group: b }}
    clients: 1
    time: 1s
    timeout: 30s
    evidence: {{ ok_operations: 1, concurrency: 1 }}
    nemesis: none
"#
    );
    run.assert_yaml(&suite, exit(0, &["nothing wrong"]));
}
