//! Suites that say nothing but `target`, `workload` and `time`: correct systems pass, at once and again.

use std::process::{Child, Command, Stdio};

use tribunal::suite::Catalogue;

use crate::common::{Run, exit, wait_until};

/// Runs a suite of such runs, each in flow style, and expects all to pass.
fn pass(run: &Run, runs: &[String]) {
    let suite = run.folder().join("plain.yaml");
    std::fs::write(&suite, format!("runs:\n{}", runs.join(""))).unwrap();
    run.assert_run(&suite.display().to_string(), &[], exit(0, &[]));
}

/// Systems that understand the operations of these workloads, and promise less than they ask.
const PROMISES_LESS: [(&str, &[&str]); 8] = [
    ("cache", &["register", "causal", "convergence"]),
    ("causal-kv", &["register"]),
    ("eventual-kv", &["register", "counter", "causal"]),
    ("lock-quorum", &["lock", "fenced-mutex"]),
    ("lock-ring", &["lock"]),
    // Both document stale reads (docs/findings.md).
    ("nats", &["register", "causal"]),
    ("zookeeper", &["register"]),
    // Its default mode has no locks.
    ("redis", &["lock", "mutex", "fenced-mutex"]),
];

/// Whether a system is right under a workload. What custom operations mean only one of them knows.
fn fits(workload: &str, target: &str) -> bool {
    let less = PROMISES_LESS.iter().find(|(name, _)| *name == target);
    match workload {
        "echo" | "log" | "watch" | "test-template" | "resource" | "custom" => false,
        "cache" => target == "cache",
        _ => less.is_none_or(|(_, workloads)| !workloads.contains(&workload)),
    }
}

/// Each workload with each reference system that it fits.
fn pairs() -> Vec<(&'static str, &'static str)> {
    pairs_with(|name| tribunal_targets::find(name).is_some_and(|it| it.reference().is_some()))
}

fn pairs_with(is_chosen: impl Fn(&str) -> bool) -> Vec<(&'static str, &'static str)> {
    let catalogue = Catalogue::built_in();
    let mut pairs = Vec::new();
    for workload in &catalogue.workloads {
        let targets = catalogue.targets.iter().filter(|it| is_chosen(it.name));
        let fit = targets.filter(|target| workload.lacks(&target.operations).is_empty());
        let fit = fit.filter(|target| fits(workload.name, target.name));
        pairs.extend(fit.map(|target| (workload.name, target.name)));
    }
    pairs
}

fn plain(pairs: &[(&str, &str)], time: &str) -> Vec<String> {
    let line = |(workload, target): &(&str, &str)| {
        format!("  - {{ target: {target}, workload: {workload}, time: {time} }}\n")
    };
    pairs.iter().map(line).collect()
}

#[test]
#[ignore = "slow"]
fn a_workload_needs_no_more_than_a_target_and_a_time() {
    let chosen = [
        ("bank", "database"),
        ("mutex", "lock-manager"),
        ("unique-ids", "eventual-kv"),
    ];
    assert!(chosen.iter().all(|pair| pairs().contains(pair)));
    pass(&Run::new(), &plain(&chosen, "3s"));
}

#[test]
#[ignore = "long: runs each workload on each reference system that fits it"]
fn each_workload_passes_on_each_system_that_fits_it() {
    let pairs = pairs();
    assert!(pairs.len() > 30, "{pairs:?}");
    pass(&Run::new(), &plain(&pairs, "3s"));
}

#[test]
#[ignore = "long: runs each workload on each installed system that fits it"]
fn each_installed_system_passes_each_of_its_workloads() {
    let mut runs = Vec::new();
    for (name, options, nodes) in [
        ("etcd", "", 3),
        ("redis", "", 1),
        ("zookeeper", "", 3),
        ("nats", "", 3),
        ("postgres", "", 3),
        // Its default level loses updates (findings/mariadb-lost-update).
        ("mariadb", "isolation: serializable", 1),
        ("rabbitmq", "", 3),
    ] {
        let target =
            format!("{{ type: {name}, options: {{ {options} }} }}, nodes: {nodes}, ready: 2min");
        for (workload, _) in pairs_with(|it| it == name) {
            runs.extend(plain(&[(workload, &target)], "3s"));
        }
    }
    pass(&Run::new(), &runs);
}

/// A database that is there before and after all runs.
struct Database(Child);

impl Database {
    /// Starts it; returns its port, too.
    fn start(run: &Run) -> (Self, String) {
        let file = run.folder().join("port");
        let mut command = Command::new("python3");
        command.args([DATABASE, "serve"]).arg(&file);
        let database = Self(command.stdout(Stdio::null()).spawn().unwrap());
        wait_until("the database listens", || file.exists());
        (database, std::fs::read_to_string(file).unwrap())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

pub(crate) const DATABASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lasting_database.py");

/// What it understands, besides the queue of a lock.
pub(crate) const OPERATIONS: &str = "read, write, cas, add, remove, members, increment, count, generate, transfer, \
                          balances, txn, table-txn, custom, try-acquire, release, renew, guarded-write, \
                          acquire-permits, release-permits, enqueue, dequeue";

/// Runs workloads twice against one database, whose five nodes do nothing themselves. With `resets`, it
/// is emptied before each run.
fn pass_twice(workloads: &[&str], resets: bool) -> Run {
    let run = Run::new();
    let (_database, port) = Database::start(&run);
    let reset = match resets {
        true => format!("        reset: [python3, {DATABASE}, reset, \"{port}\"]\n"),
        false => String::new(),
    };
    let line = |workload: &&str| {
        format!(
            "  - workload: {workload}\n    time: 1s\n    target:\n      type: command\n      \
             options:\n        command: [sleep, \"1000\"]\n        ready: {{ command: [\"true\"] }}\n        \
             client: {{ adapter: [python3, {DATABASE}], env: {{ DATABASE: \"{port}\" }}, operations: [{OPERATIONS}] }}\n{reset}"
        )
    };
    let runs: Vec<String> = workloads.iter().map(line).collect();
    pass(&run, &runs);
    pass(&run, &runs);
    run
}

#[test]
#[ignore = "slow"]
fn a_second_run_does_not_see_the_data_of_the_first() {
    pass_twice(&["register", "bank", "mutex"], false);
}

#[test]
#[ignore = "slow"]
fn a_system_that_is_emptied_has_the_same_names_in_each_run() {
    let run = pass_twice(&["register"], true);
    let history = std::fs::read_to_string(run.latest("plain").join("history.jsonl")).unwrap();
    assert!(history.contains(r#""key":"k1""#), "{history}");
}

/// This database has no queue for `lock`, no node inspection for `cache`, and no test commands or
/// operations of its own.
#[test]
#[ignore = "long: runs every other workload twice"]
fn no_workload_sees_the_data_of_an_earlier_run() {
    let all = tribunal_workloads::ALL
        .iter()
        .map(|workload| workload.name());
    let runs: Vec<&str> = all
        .filter(|name| !["lock", "cache", "test-template", "resource", "custom"].contains(name))
        .collect();
    pass_twice(&runs, false);
}
