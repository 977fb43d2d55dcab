//! The workloads that are named for kinds of systems: small systems of each kind pass if they are right, and
//! fail if they are wrong.

use std::path::Path;

use tribunal_workloads::{CHOICES, Choice};

use crate::common::{Run, text_of, tribunal};

/// What `systems/server.py` calls the system of each workload, and how many nodes it has.
const SYSTEMS: [(&str, &str, u32); 15] = [
    ("register", "store", 1),
    ("{ type: convergence, may_lose_ms: 1000 }", "replicas", 3),
    ("cache", "cache", 1),
    ("queue", "store", 1),
    ("watch", "feed", 1),
    ("{ type: set, eventual: true }", "jobs", 1),
    ("{ type: counter, eventual: true }", "jobs", 1),
    ("counter", "store", 1),
    ("bank", "store", 1),
    ("set", "store", 1),
    ("list-append", "store", 1),
    ("log", "stream", 1),
    ("mutex", "store", 1),
    ("{ type: semaphore, permits: 5, queue: false }", "store", 1),
    ("unique-ids", "store", 1),
];

/// Runs a system with a workload, while its nodes are killed and paused.
fn try_out(choice: &Choice, more: &str) -> (Option<i32>, String) {
    let of_workload = |(name, ..): &&(&str, &str, u32)| *name == choice.workload;
    let (_, kind, nodes) = SYSTEMS.iter().find(of_workload).expect(choice.workload);
    let run = Run::new();
    let systems = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/systems");
    let systems = systems.display();
    let (workload, operations) = (choice.workload, choice.operations.join(", "));
    let text = format!(
        r#"
suite: choice
runs:
  - name: one
    target:
      type: command
      options:
        command: [python3, "{systems}/server.py", {kind}, "{{{{node.addr}}}}", "{{{{data_dir}}}}", "{{{{peers}}}}"{more}]
        client: {{ adapter: [python3, "{systems}/adapter.py"], operations: [{operations}] }}
    workload: {workload}
    nodes: {nodes}
    clients: 6
    rate: 200
    time: 6s
    nemesis: [kill, pause]
    evidence: {{ cross_observations: 0 }}
"#
    );
    let suite = run.folder().join("choice.yaml");
    std::fs::write(&suite, text).unwrap();
    let output = tribunal(&["run", &suite.display().to_string(), "--out", &run.out()]);
    let text = text_of(&output);
    (output.status.code(), text)
}

#[test]
#[ignore = "long: runs real nodes for a while"]
fn each_workload_accepts_right_systems_of_its_kind_and_no_wrong_ones() {
    let eventual_counter = Choice {
        system: "a counter that workers increment",
        workload: "{ type: counter, eventual: true }",
        operations: &["increment", "count"],
        means: "",
    };
    for choice in CHOICES.iter().chain([&eventual_counter]) {
        let (code, text) = try_out(choice, "");
        assert_eq!(code, Some(0), "{}: {text}", choice.system);
        let (code, text) = try_out(choice, ", --wrong");
        assert_eq!(code, Some(1), "{}, but wrong: {text}", choice.system);
    }
}
