//! Faults on real clients and processes, judged by the history that they leave.

use crate::common::{Run, text_of, tribunal};
use crate::suite::plans::faults_without_suite;
use serde_json::Value as Json;

/// Runs a suite of one run; returns its exit code and the lines of its history.
fn history(suite: &str) -> (Option<i32>, Vec<Json>) {
    let run = Run::new();
    let file = run.folder().join("suite.yaml");
    std::fs::write(&file, suite).unwrap();
    let out = run.out();
    let output = tribunal(&["run", &file.display().to_string(), "--out", &out, "-q"]);
    let text = std::fs::read_to_string(run.latest("faults").join("history.jsonl"));
    let text = text.unwrap_or_else(|e| panic!("{e}: {}", text_of(&output)));
    let lines = text
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok());
    (output.status.code(), lines.collect())
}

/// The events of a phase of any fault.
fn phase<'a>(lines: &'a [Json], phase: &str) -> Vec<&'a Json> {
    let is_meant = |line: &&Json| line["value"]["phase"] == phase;
    lines.iter().filter(is_meant).collect()
}

#[test]
#[ignore = "slow"]
fn a_client_that_is_held_begins_nothing_before_it_is_healed() {
    let (_, lines) = history(
        "
suite: faults
runs:
  - target: lock-manager
    workload: lock
    nodes: 3
    clients: 6
    nemesis: { faults: [hold], quiet: 100ms..200ms, hold: 700ms..900ms }
    time: 4s
",
    );
    let mut kept = 0;
    for injected in phase(&lines, "injected") {
        let value = &injected["value"];
        let is_heal =
            |line: &&Json| line["value"]["phase"] == "heal" && line["value"]["id"] == value["id"];
        let healed = lines.iter().find(is_heal).unwrap();
        let times = injected["time"].as_u64()..healed["time"].as_u64();
        let process = &value["proof"]["clients"][0]["process"];
        let begun = lines.iter().filter(|line| {
            let within = times.contains(&line["time"].as_u64());
            line["process"] == *process && line["type"] == "invoke" && within
        });
        // At the end of the load all clients go on, a moment before the fault is healed.
        let begun: Vec<&Json> = begun.collect();
        let is_last = phase(&lines, "injected").last() == Some(&injected);
        assert!(begun.is_empty() || is_last, "{injected} {begun:?}");
        kept += usize::from(!is_last);
    }
    assert!(kept > 0, "nobody was held");
    let bit = |healed: &&Json| {
        let client = &healed["value"]["proof"]["clients"][0];
        healed["value"]["bit"] == true && client["kept_ms"].as_u64() > Some(0)
    };
    assert!(phase(&lines, "healed").iter().any(bit));
}

/// Such a run is refused unless it may pass without the fault.
#[test]
#[ignore = "slow"]
fn where_no_client_has_a_critical_section_a_hold_is_skipped() {
    let (code, lines) = history(
        "
suite: faults
runs:
  - target: quorum-register
    workload: register
    nodes: 3
    nemesis: [hold]
    time: 2s
    evidence: { faults_of_each: 0, ok_operations: 1, cross_observations: 0, concurrency: 1, final_reads: 0 }
",
    );
    assert_eq!(code, Some(0));
    for injected in phase(&lines, "injected") {
        let why = injected["value"]["skipped"].as_str().unwrap();
        assert!(why.contains("no client entered"), "{why}");
    }
}

#[test]
#[ignore = "long: runs real nodes for a while"]
fn a_node_with_a_slow_processor_is_stopped_for_the_rest_of_the_time() {
    let (code, lines) = history(
        "
suite: faults
runs:
  - target: paxos-kv
    workload: register
    nodes: 3
    nemesis:
      faults: [{ type: slow-cpu, nodes: one, share: 0.1 }]
      quiet: 100ms..200ms
      hold: 1s..1200ms
    time: 4s
",
    );
    assert_eq!(code, Some(0));
    let time = |line: &Json| line["time"].as_u64().unwrap();
    let (mut stopped, mut all) = (0, 0);
    let healing = phase(&lines, "heal");
    for (injected, healing) in phase(&lines, "injected").into_iter().zip(healing) {
        let node = &injected["value"]["injection"]["nodes"][0];
        let states = lines.iter().filter(|line| {
            let is_meant = line["f"] == "node" && line["node"] == *node;
            is_meant && (time(injected)..time(healing)).contains(&time(line))
        });
        for states in states.collect::<Vec<_>>().windows(2) {
            let lasted = time(states[1]) - time(states[0]);
            all += lasted;
            stopped += lasted * u64::from(states[0]["value"]["state"] == "paused");
        }
    }
    let share = 1.0 - stopped as f64 / all as f64;
    assert!(
        (0.05..0.3).contains(&share),
        "it ran for {share} of the time"
    );
}

/// Built-in suites meet all others.
#[test]
#[ignore = "long: runs real nodes for a while"]
fn a_fault_that_no_built_in_suite_has_takes_effect() {
    // `command` needs commands of the suite: `running.rs` tests it.
    let faults = faults_without_suite().into_iter();
    // `session_locks` has the adapters that the faults of holders need.
    for fault in faults.filter(|fault| *fault != "command" && !fault.ends_with("-holder")) {
        let run = format!(
            "
suite: faults
runs:
  - {{ target: paxos-kv, workload: register, nodes: 3, nemesis: [{fault}], time: 4s }}
"
        );
        let (code, lines) = history(&run);
        let healed = phase(&lines, "healed");
        assert_eq!(code, Some(0), "{fault}: {healed:?}");
        let bit = healed.iter().any(|healed| healed["value"]["bit"] == true);
        assert!(bit, "{fault}: {healed:?}");
    }
}
