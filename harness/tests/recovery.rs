//! Systems that recover only in part, or only through the next fault.

use crate::common::{Run, assert_recovery_result};

const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/half_dead.py");
const RANDOM_KILLS: &str = "{ faults: [kill], quiet: 700ms, hold: 50ms }";
const KILL_AT_THE_END: &str =
    "{ schedule: [{ after: { ok: write, count: 30 }, hold: 1m, type: kill, nodes: [n1] }] }";

/// Runs the store in this mode, and checks the exit code and a part of the output.
fn assert_result(mode: &str, liveness: &str, nemesis: &str, (code, expected): (i32, &str)) {
    let suite =
        |run: &Run, recovery: &str| store_suite(&run.out(), mode, liveness, nemesis, recovery);
    assert_recovery_result(suite, code, &[expected]);
}

fn store_suite(folder: &str, mode: &str, liveness: &str, nemesis: &str, recovery: &str) -> String {
    let nodes = if mode.starts_with("leader") { 4 } else { 1 };
    let time = if nemesis == KILL_AT_THE_END {
        "2s"
    } else {
        "3s"
    };
    format!(
        r#"
runs:
  - target:
      type: command
      options:
        command: [python3, {STORE}, {folder}, {mode}, "{{{{node.host}}}}", "{{{{node.port}}}}"]
        client: {{ adapter: [python3, {STORE}, {folder}, {mode}], operations: [read, write] }}
    workload: {{ type: register, liveness: {{ {liveness} }} }}
    nodes: {nodes}
    clients: 3
    time: {time}
    ready: 60s
    recovery: {recovery}
    evidence: {{ ok_operations: 1, cross_observations: 0, concurrency: 1 }}
    nemesis: {nemesis}
"#
    )
}

#[test]
#[ignore = "slow"]
fn writes_are_tried_after_the_last_fault_unless_the_system_needs_an_operator() {
    assert_result(
        "read-only",
        "",
        KILL_AT_THE_END,
        (1, "last error: read-only"),
    );
    assert_result(
        "read-only",
        "progress: false",
        KILL_AT_THE_END,
        (0, "nothing wrong"),
    );
}

#[test]
#[ignore = "slow"]
fn a_write_is_asked_for_if_the_workload_hardly_sends_any() {
    let nemesis = "{ schedule: [{ after: { ok: write, count: 1 }, hold: 1m, type: kill }] }";
    for (mode, code, expected) in [
        ("read-only", 1, "`write` stopped working at n1"),
        ("correct", 0, "nothing wrong"),
    ] {
        let suite = |run: &Run, recovery: &str| {
            store_suite(&run.out(), mode, "", nemesis, recovery)
                .replace("type: register,", "type: register, read_share: 0.995,")
                .replace("clients: 3", "clients: 3\n    rate: 20\n    seed: 1")
        };
        assert_recovery_result(suite, code, &[expected]);
    }
}

#[test]
#[ignore = "slow"]
fn a_stuck_client_is_replaced_and_named() {
    let suite =
        |run: &Run, _: &str| store_suite(&run.out(), "stuck-client", "", KILL_AT_THE_END, "8s");
    assert_recovery_result(suite, 0, &["worked from a newly opened client"]);
}

#[test]
#[ignore = "long: repeats a rule of the checkers with processes"]
fn a_replica_may_catch_up_for_longer_than_the_settling_time_but_must_not_stop() {
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/slow_replica.py");
    for (limit, code, expected) in [(1_000, 0, "nothing wrong"), (5, 1, "diverged")] {
        let suite = |run: &Run, recovery: &str| {
            let folder = run.out();
            format!(
                r#"
runs:
  - target:
      type: command
      options:
        command: [python3, {store}, {folder}, "{limit}", "{{{{node.host}}}}", "{{{{node.port}}}}"]
        client: {{ adapter: [python3, {store}, {folder}, "{limit}"], operations: [add, members] }}
    workload: {{ type: set, settle_ms: 100 }}
    nodes: 2
    clients: 4
    rate: 60
    time: 2s
    ready: 60s
    recovery: {recovery}
    evidence: {{ ok_operations: 1, cross_observations: 0, concurrency: 1 }}
    nemesis: []
"#
            )
        };
        assert_recovery_result(suite, code, &[expected]);
    }
}

#[test]
#[ignore = "slow"]
fn a_leader_may_move_to_a_node_without_clients() {
    assert_result("leader-moves", "", KILL_AT_THE_END, (0, "nothing wrong"));
}

#[test]
#[ignore = "slow"]
fn final_reads_find_a_leader_that_has_no_client() {
    assert_result("leader-reads", "", KILL_AT_THE_END, (0, "nothing wrong"));
}

#[test]
#[ignore = "slow"]
fn a_call_that_hangs_is_mentioned_or_on_request_a_violation() {
    assert_result("hangs", "", RANDOM_KILLS, (0, "had to be killed"));
    assert_result(
        "hangs",
        "calls_return: true",
        RANDOM_KILLS,
        (1, "at n1 did not return"),
    );
}

fn majority_suite(target: &str, is_demanded: bool, fault: &str, recovery: &str) -> String {
    format!(
        r#"
runs:
  - target: {target}
    workload: {{ type: register, liveness: {{ majority: {is_demanded} }} }}
    nodes: 3
    clients: 3
    time: 3s
    ready: 60s
    recovery: {recovery}
    evidence: {{ ok_operations: 1, cross_observations: 0, concurrency: 1 }}
    nemesis: {{ faults: [{fault}], quiet: 500ms, hold: 800ms }}
"#
    )
}

#[test]
#[ignore = "slow"]
fn a_heal_does_not_hide_that_the_majority_has_stalled() {
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/needs_all_peers.py");
    for (is_demanded, code, expected) in [(true, 1, "served nothing"), (false, 0, "nothing wrong")]
    {
        let suite = |run: &Run, recovery: &str| {
            let folder = run.out();
            let target = format!(
                r#"
      type: command
      options:
        command: [python3, {store}, {folder}, "{{{{node.id}}}}", "{{{{node.host}}}}", "{{{{node.port}}}}", "{{{{peers}}}}"]
        client: {{ adapter: [python3, {store}, {folder}], operations: [read, write] }}"#
            );
            majority_suite(
                &target,
                is_demanded,
                "{ type: partition, shape: one }",
                recovery,
            )
        };
        assert_recovery_result(suite, code, &[expected]);
    }
}

#[test]
#[ignore = "slow"]
fn the_majority_of_raft_serves_without_its_leader() {
    let faults = "{ type: kill, nodes: leader }, { type: partition, shape: primaries }";
    let suite = |_: &Run, recovery: &str| majority_suite("raft-kv", true, faults, recovery);
    assert_recovery_result(suite, 0, &["nothing wrong"]);
}

/// Runs `forgetful_server.py`, and kills it once after 30 successes of `trigger`.
fn assert_forgetful(
    defect: &str,
    (requests, workload, trigger): (&str, &str, &str),
    code: i32,
    parts: &[&str],
) {
    let server = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/forgetful_server.py");
    let suite = |_: &Run, recovery: &str| {
        format!(
            r#"
runs:
  - target:
      type: command
      options:
        command: [python3, {server}, {defect}, "{{{{node.host}}}}", "{{{{node.port}}}}"]
        client: {{ http: {{ operations: {{ {requests} }} }} }}
    workload: {workload}
    nodes: 1
    clients: 4
    time: 4s
    timeout: 10s
    ready: 60s
    recovery: {recovery}
    nemesis: {{ schedule: [{{ after: {{ ok: {trigger}, count: 30 }}, hold: 50ms, type: kill }}] }}
"#
        )
    };
    assert_recovery_result(suite, code, parts);
}

#[test]
#[ignore = "long: repeats a rule of the checkers with processes"]
fn each_leased_lock_must_be_granted_again() {
    let requests = r#"try-acquire: { method: POST, path: "/lock/{{key}}/{{process}}", value: "", fail: [409] },
            release: { method: POST, path: "/unlock/{{key}}/{{process}}", fail: [409] }"#;
    let test = (requests, "mutex", "try-acquire");
    assert_forgetful("none", test, 0, &[]);
    assert_forgetful("one-lock-stuck", test, 1, &["lock b", "stayed unavailable"]);
}

#[test]
#[ignore = "slow"]
fn objects_of_custom_operations_are_read_back_without_a_final_operation() {
    let requests = r#"create: { method: POST, path: /create }, get: { method: POST, path: "/get/{{args.id}}" }"#;
    let model = concat!(
        "import sys; sys.path.append('",
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/models'); from tribunal import *; ",
        "serve(lambda note, op: ok(True) if note or op.name == 'create' else refuse('no note'), initial=None)"
    );
    let workload = |is_read_only| {
        format!(
            r#"{{ type: custom, key: id, model: [python3, -Bc, "{model}"], operations: {{ create: {{ weight: 5 }},
        get: {{ args: {{ id: {{ from: create, value: /id }} }}, read_only: {is_read_only} }} }} }}"#
        )
    };
    assert_forgetful("none", (requests, &workload(true), "custom"), 0, &[]);
    assert_forgetful(
        "loses-oldest-note",
        (requests, &workload(true), "custom"),
        1,
        &["not-linearizable"],
    );
    assert_forgetful(
        "none",
        (requests, &workload(false), "custom"),
        0,
        &["nothing reads back"],
    );
}
