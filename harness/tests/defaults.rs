//! Suites that say nothing but `target`, `workload` and `time`: correct systems pass, at once and again.

use std::process::{Child, Command, Stdio};

use serde_json::{Value as Json, json};
use tribunal::suite::Catalogue;
use tribunal_targets::target::shape::Hosting;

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
    // Redlock has neither a queue nor fencing tokens.
    ("redis", &["lock", "fenced-mutex"]),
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

/// Modes that promise less than these workloads ask.
#[rustfmt::skip]
const WEAKER_MODES: &[(&str, &str, &[&str])] = &[
    ("database", "read-uncommitted", &["register", "causal", "bank"]),
    ("database", "read-committed", &["register", "causal", "bank"]),
    ("etcd", "serializable", &["register", "causal"]),
    ("mariadb", "read-uncommitted", &["bank", "phantoms"]),
    ("mariadb", "read-committed", &["bank"]),
    ("postgres", "read-committed", &["bank"]),
    // Their repeatable read is weaker than its name (docs/findings.md).
    ("mariadb", "{}", &["list-append", "rw-register", "phantoms", "bank"]),
    ("postgres", "repeatable-read", &["list-append", "rw-register", "phantoms"]),
];

/// The default options of a target, and each other value of an option that is a flag or a choice.
fn list_modes(target: &str) -> Vec<Json> {
    fn list_choices(option: &Json, root: &Json) -> Vec<Json> {
        if let Some(path) = option["$ref"].as_str() {
            return list_choices(root.pointer(&path[1..]).unwrap(), root);
        }
        let items = |key: &str| option[key].as_array().into_iter().flatten();
        let flags = [json!(true), json!(false)]
            .into_iter()
            .filter(|_| option["type"] == "boolean");
        let nested = items("oneOf")
            .chain(items("anyOf"))
            .flat_map(|it| list_choices(it, root));
        items("enum")
            .chain(option.get("const"))
            .cloned()
            .chain(flags)
            .chain(nested)
            .collect()
    }
    let mut definitions = serde_json::Map::new();
    let schema = tribunal_targets::find(target)
        .unwrap()
        .options_schema()
        .unwrap_or_default();
    let options = schema.properties.clone();
    schema.into_json(&mut definitions);
    let root = json!({ "$defs": definitions });
    let mut modes = vec![json!({})];
    for (name, option) in options {
        let others = list_choices(&option, &root)
            .into_iter()
            .filter(|it| *it != option["default"]);
        modes.extend(others.map(|it| json!({ &name: it })));
    }
    modes
}

/// Expects each workload to pass in each mode of these targets, unless the suite is refused.
fn pass_in_each_mode(hosting: Hosting) {
    let (run, mut wrong, mut passed) = (Run::new(), Vec::new(), 0);
    let suite = run.folder().join("mode.yaml");
    for (workload, target) in pairs_with(|it| {
        tribunal_targets::find(it)
            .map(|target| target.facts())
            .is_some_and(|facts| facts.hosting == hosting && facts.carries_lines.is_none())
    }) {
        for mode in list_modes(target) {
            let text = mode.to_string();
            if WEAKER_MODES
                .iter()
                .any(|it| it.0 == target && text.contains(it.1) && it.2.contains(&workload))
            {
                continue;
            }
            let mut plan = json!({ "target": { "type": target, "options": mode }, "workload": workload, "time": "2s", "ready": "2min" });
            if hosting == Hosting::Installed {
                let is_single =
                    target == "mariadb" || (target == "redis" && mode.get("mode").is_none());
                plan["nodes"] = json!(if is_single { 1 } else { 3 });
            }
            std::fs::write(&suite, json!({ "runs": [plan] }).to_string()).unwrap();
            let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
            let output = command
                .args(["run", "-q", "--out"])
                .arg(run.folder())
                .arg(&suite)
                .output()
                .unwrap();
            passed += usize::from(output.status.success());
            if !matches!(output.status.code(), Some(0 | 64)) {
                let text = String::from_utf8_lossy(&output.stdout);
                wrong.push(format!(
                    "{workload} on {target} {mode}: {}",
                    text.trim().lines().next().unwrap_or_default()
                ));
            }
        }
    }
    assert!(
        wrong.is_empty() && passed > 30,
        "{passed} passed\n{}",
        wrong.join("\n")
    );
}

#[test]
#[ignore = "long: runs each workload in each mode of each reference system"]
fn each_reference_system_passes_its_workloads_in_each_mode() {
    pass_in_each_mode(Hosting::Native);
}

#[test]
#[ignore = "long: runs each workload in each mode of each installed system"]
fn each_installed_system_passes_its_workloads_in_each_mode() {
    pass_in_each_mode(Hosting::Installed);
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
