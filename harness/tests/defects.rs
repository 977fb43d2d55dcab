//! Every workload against a store with generic defects. The table in `defects.md` says which
//! workload finds which defect, and these tests hold it to that.

use std::collections::BTreeSet;
use std::sync::Mutex;

use crate::common::{Run, assert_recovery_result, exit};
use crate::defaults::{DATABASE, OPERATIONS};

const STORE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/defective_store.py");
const PAGE: &str = include_str!("defects.md");
const RUNS_AT_ONCE: usize = 3;

/// A suite that runs a workload against the store, which is killed once.
fn store_suite(workload: &str, defect: &str, recovery: &str) -> String {
    let (name, level) = workload.split_once(' ').unwrap_or((workload, ""));
    let options = match (name, level) {
        ("semaphore", _) => ", queue: false".to_owned(),
        (_, "") => String::new(),
        (_, level) => format!(", level: {level}"),
    };
    let queue = if name == "lock" {
        ", request, acquire"
    } else {
        ""
    };
    // Most dropped writes only stall a lock until its lease ends, so it takes many to see a violation.
    let is_lock = ["mutex", "fenced-mutex", "lock", "semaphore"].contains(&name);
    let time = match is_lock && defect == "dropped-writes" {
        true => "24s",
        false => "4s",
    };
    format!(
        r#"
runs:
  - target:
      type: command
      options:
        command: [python3, -B, {STORE}, "{{{{node.host}}}}", "{{{{node.port}}}}", {defect}]
        client: {{ adapter: [python3, {DATABASE}], operations: [{OPERATIONS}{queue}] }}
    workload: {{ type: {name}{options} }}
    nodes: 1
    clients: 4
    rate: 200
    time: {time}
    timeout: 3s
    ready: 60s
    recovery: {recovery}
    nemesis: {{ schedule: [{{ at: 2s, hold: 100ms, type: kill }}] }}
"#
    )
}

fn assert_result(workload: &str, defect: &str, code: i32, parts: &[&str]) {
    assert_recovery_result(
        |_, recovery| store_suite(workload, defect, recovery),
        code,
        parts,
    );
}

/// The rows of the table: each workload with the defects that it finds.
fn documented() -> Vec<(String, Vec<String>)> {
    let cells = |line: &str| -> Vec<String> {
        let cells = line.trim_matches('|').split('|');
        cells.map(|cell| cell.trim().replace('`', "")).collect()
    };
    let lines = PAGE
        .lines()
        .skip_while(|line| !line.starts_with("| workload |"));
    let mut rows = lines.take_while(|line| line.starts_with('|')).map(cells);
    let defects = rows.next().unwrap();
    let found = |row: Vec<String>| {
        let found = defects.iter().zip(&row).filter(|(_, cell)| *cell == "✓");
        (
            row[0].replace(" at ", " "),
            found.map(|it| it.0.clone()).collect(),
        )
    };
    rows.skip(1).map(found).collect()
}

#[test]
fn the_table_has_every_workload() {
    let documented: BTreeSet<String> = documented().into_iter().map(|row| row.0).collect();
    for workload in tribunal_workloads::ALL {
        // Their operations and checks are the user's own.
        let name = workload.name();
        assert!(
            ["test-template", "resource", "custom"].contains(&name) || documented.contains(name),
            "{name}"
        );
    }
}

#[test]
#[ignore = "long: about a hundred runs"]
fn each_workload_finds_the_documented_defects_and_passes_without_one() {
    let mut cases = Vec::new();
    for (workload, defects) in documented() {
        cases.push((workload.clone(), "none".to_owned(), 0));
        cases.extend(defects.into_iter().map(|it| (workload.clone(), it, 1)));
    }
    let cases = Mutex::new(cases);
    let next = || cases.lock().unwrap().pop();
    std::thread::scope(|scope| {
        for _ in 0..RUNS_AT_ONCE {
            scope.spawn(|| {
                while let Some((workload, defect, expected)) = next() {
                    println!("{workload} with {defect}");
                    let suite = store_suite(&workload, &defect, "3s");
                    Run::new().assert_yaml(&suite, exit(expected, &[]));
                }
            });
        }
    });
}

#[test]
#[ignore = "slow"]
fn one_unreadable_key_is_a_violation_that_names_its_last_write_and_the_error() {
    let parts = [
        "liveness, not safety: register k1",
        "stayed unreadable",
        "was acknowledged at",
        "corrupt file",
    ];
    assert_result("register", "one-key-errors", 1, &parts);
}

#[test]
#[ignore = "slow"]
fn data_that_vanishes_is_found_at_a_level_that_allows_stale_reads() {
    assert_result(
        "rw-register read-committed",
        "idle-keys-vanish",
        1,
        &["never-visible"],
    );
}

#[test]
#[ignore = "slow"]
fn a_queue_passes_unless_it_drops_elements() {
    assert_result("queue", "none", 0, &[]);
    assert_result("queue", "dropped-writes", 1, &["lost-element"]);
}

#[test]
#[ignore = "slow"]
fn a_bank_passes_unless_it_loses_its_transfers() {
    assert_result("bank", "none", 0, &[]);
    assert_result("bank", "restart-loses-all", 1, &["wrong-balance"]);
}
