//! What a node sees of the nodes that it needs.

use crate::common::{Run, exit};

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests");

#[test]
#[ignore = "slow"]
fn a_needed_node_refuses_only_while_it_is_down_and_stops_last() {
    let run = Run::new();
    let (folder, file) = (run.out(), run.folder().join("suite.yaml"));
    let node = |name| {
        format!(r#"python3, {TESTS}/dependent_nodes.py, {folder}/log, {name}, "{{{{node.addr}}}}""#)
    };
    let (store, api) = (node("store"), node("api"));
    let suite = format!(
        r#"
runs:
  - name: 696
    target:
      type: command
      options:
        groups:
          store: {{ command: [{store}] }}
          api: {{ command: [{api}, "{{{{store}}}}"], needs: [store] }}
        client: {{ group: api, adapter: [python3, {TESTS}/half_dead.py, {folder}, sound], operations: [read, write] }}
    workload: register
    clients: 1
    time: 2s
    timeout: 800ms  # no baseline, whose nodes would write to the same log
    evidence: {{ ok_operations: 1, cross_observations: 0, concurrency: 1 }}
    nemesis: {{ schedule: [{{ after: {{ ok: write, count: 5 }}, hold: 1s, type: kill, nodes: store }}] }}
"#
    );
    std::fs::write(&file, suite).unwrap();
    run.assert_run(file.to_str().unwrap(), &[], exit(0, &[]));
    let log = std::fs::read_to_string(format!("{folder}/log")).unwrap();
    let mut events: Vec<&str> = log.lines().collect();
    events.dedup();
    let expected = [
        "api connected",
        "api refused",
        "api connected",
        "api stopped",
        "store stopped",
    ];
    assert_eq!(events, expected);
}
