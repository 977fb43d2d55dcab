//! Systems of others, etcd and Redis, through the real binary: that short runs of them pass where they
//! are installed, and what is said where they are not.

use std::process::{Command, Output, Stdio};

use serde_json::Value as Json;

use crate::common::{Run, exit, text_of, tribunal};

const SUITE: &str = "
suite: stores
defaults: { time: 3s, nodes: 3, clients: 6, rate: 60, timeout: 2s, ready: 30s }
runs:
  - { name: etcd-registers, target: etcd, workload: register, nemesis: none }
  - { name: etcd-sets, target: etcd, workload: set, nemesis: none }
  - name: redis-sets
    target: { type: redis, options: { mode: sentinel, wait: 2 } }
    workload: set
    nemesis: none
  # Its first node has to join the others again instead of founding another cluster.
  - name: mariadb-galera
    target: { type: mariadb, options: { galera: { sync_wait: 7 }, snapshot_isolation: true } }
    workload: { type: list-append, level: snapshot-isolation }
    ready: 120s
    recovery: 120s
    time: 5s
    nemesis: { schedule: [{ at: 1s, hold: 1s, type: kill, nodes: [n1] }] }
  # The queues of a node that is killed are led by others meanwhile.
  - name: rabbitmq-sets
    target: { type: rabbitmq, options: { partitions: pause_minority } }
    workload: set
    ready: 120s
    recovery: 120s
    time: 12s
    nemesis: { schedule: [{ at: 1s, hold: 1s, type: kill, nodes: [n3] }] }
  - name: postgres-sets
    target: { type: postgres, options: { failover: 2s, synchronous_standby_names: 'ANY 1 (*)' } }
    nodes: 2
    workload: set
    nemesis: { schedule: [{ at: 1s, hold: 500ms, type: pause, nodes: [n2] }] }
";

fn assert_passes(system: &str, name: &str) {
    let run = Run::new();
    run.assert_run(&run.write_suite(SUITE), &["--only", name], exit(0, &[]));
    let info = std::fs::read_to_string(run.latest("stores").join("run.json")).unwrap();
    let info: Json = serde_json::from_str(&info).unwrap();
    let tested = info["machine"]["tested system"].as_str().unwrap();
    assert!(tested.to_lowercase().starts_with(system), "{tested}");
    assert!(tested.contains(|c: char| c.is_ascii_digit()), "{tested}");
}

#[test]
#[ignore = "needs etcd"]
fn a_healthy_etcd_is_linearizable() {
    assert_passes("etcd", "etcd-registers");
}

#[test]
#[ignore = "needs etcd"]
fn a_set_guarded_by_locks_of_a_healthy_etcd_loses_nothing() {
    assert_passes("etcd", "etcd-sets");
}

/// The removed member exits, the wiped one could not start again, and the torn one refuses to.
#[test]
#[ignore = "needs etcd"]
fn members_of_etcd_are_replaced_without_a_wrapper() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/members");
    let example = std::fs::read_to_string(format!("{folder}/etcd.yaml")).unwrap();
    let (system, _) = example.split_once("    nemesis:").unwrap();
    // A removed member can panic (etcd#21966).
    let crash = "        crash: { harmless: [failed to find local ID] }\n        install:";
    let system = system.replace("        install:", crash);
    for (fault, steps) in [
        ("remove-node", r#"["add n2"]"#),
        ("wipe", r#"["remove n2","add n2"]"#),
        // Rarely, etcd repairs its log.
        ("tear", ""),
    ] {
        let step = format!("at: 1s, type: {fault}, nodes: [n2], await: {{ system: serves }}");
        let faults = format!(
            "    time: 3s\n    recovery: 60s\n    nemesis: {{ schedule: [{{ {step} }}] }}\n"
        );
        let run = Run::new();
        let suite = system.replace("{{suite.dir}}", folder) + &faults;
        run.assert_yaml(&suite, exit(0, &[]));
        let history = run.latest("etcd-members").join("history.jsonl");
        let history = std::fs::read_to_string(history).unwrap();
        assert!(history.contains(steps), "{fault}");
        assert!(!history.contains(r#""incomplete""#), "{fault}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_healthy_redis_with_sentinel_loses_nothing() {
    assert_passes("redis", "redis-sets");
}

#[cfg(feature = "mariadb")]
#[test]
#[ignore = "long: needs MariaDB with Galera"]
fn a_node_of_a_galera_cluster_that_is_killed_joins_it_again() {
    assert_passes("mariadb", "mariadb-galera");
}

#[cfg(feature = "postgres")]
#[test]
#[ignore = "needs PostgreSQL"]
fn a_postgres_whose_standby_pauses_loses_nothing() {
    assert_passes("postgres", "postgres-sets");
}

#[cfg(feature = "rabbitmq")]
#[test]
#[ignore = "long: needs RabbitMQ"]
fn a_rabbitmq_node_that_is_killed_joins_its_cluster_again() {
    assert_passes("rabbitmq", "rabbitmq-sets");
}

/// Runs the binary where no program is installed.
fn with_empty_path(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command
        .args(arguments)
        .env("PATH", "/nowhere")
        .stdin(Stdio::null());
    command.output().unwrap()
}

#[test]
fn a_system_that_is_missing_is_told_with_how_to_install_it() {
    let run = Run::new();
    for (suite, package) in [
        (
            "findings/etcd-serializable-reads",
            "apt-get install etcd-server",
        ),
        ("findings/redis-redlock", "apt-get install redis-server"),
        ("findings/pysyncobj-lost-writes", "pip install pysyncobj"),
        ("findings/pycrdt-reordered-updates", "pip install pycrdt"),
        ("findings/yjs-reordered-updates", "npm install -g yjs"),
        ("findings/nomad-node-id", "conda-forge nomad"),
    ] {
        let output = with_empty_path(&["run", suite, "--out", &run.out()]);
        let said = text_of(&output);
        assert_eq!(output.status.code(), Some(70), "{said}");
        assert!(said.contains(package), "{said}");
        let skipping = ["run", suite, "--skip-missing", "--out", &run.out()];
        let output = with_empty_path(&skipping);
        let said = text_of(&output);
        assert_eq!(output.status.code(), Some(3), "nothing was shown: {said}");
        assert!(said.contains("skipped") && said.contains(package), "{said}");
        assert!(said.contains("all runs were skipped"), "{said}");
    }
}

/// The command of `version` succeeds, but the program of one group is missing.
#[test]
fn a_missing_program_of_a_suite_with_install_is_not_an_error_in_the_suite() {
    let run = Run::new();
    let path = run.folder().join("missing.yaml");
    let suite = "
runs:
  - workload: register
    target:
      type: command
      options:
        version: [/bin/sh, -c, echo 1.0]
        install: get-the-store
        client: { adapter: [/bin/sh] }
        groups:
          store: { command: [no-such-store] }
";
    std::fs::write(&path, suite).unwrap();
    let output = tribunal(&["run", path.to_str().unwrap(), "--out", &run.out()]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(70), "{text}");
    assert!(
        text.contains("no-such-store") && text.contains("`get-the-store`"),
        "{text}"
    );
}

#[cfg(feature = "nats")]
#[test]
fn a_suite_runs_with_another_version_of_its_system() {
    let run = |binary: &str| {
        let suite = "findings/nats-power-failure";
        tribunal(&["run", suite, "--dry-run", "--binary", binary])
    };
    let output = run("nats=/opt/nats/server");
    let plans = text_of(&output);
    assert_eq!(output.status.code(), Some(0), "{plans}");
    assert_eq!(plans.matches("binary: /opt/nats/server").count(), 4);
    for (binary, said) in [
        ("nats", "TARGET=PATH"),
        ("etcd=/opt/etcd", "no run of this suite"),
    ] {
        let output = run(binary);
        assert_eq!(output.status.code(), Some(64), "{}", text_of(&output));
        assert!(text_of(&output).contains(said), "{}", text_of(&output));
    }
}

#[test]
fn options_that_make_no_sense_are_refused_before_anything_starts() {
    let run = Run::new();
    let path = run.folder().join("wrong.yaml");
    for (target, said) in [
        ("{ type: etcd, options: { reads: dirty } }", "reads"),
        ("{ type: etcd, options: { lease_ttl: 0 } }", "lease_ttl"),
        ("{ type: redis, options: { mode: single } }", "nodes: 1"),
        (
            "{ type: redis, options: { mode: sentinel, wait: 7 } }",
            "replicas",
        ),
        ("{ type: redis, options: { mode: redlock } }", "add"),
    ] {
        let suite = format!("runs: [{{ nodes: 3, target: {target}, workload: set }}]");
        std::fs::write(&path, suite).unwrap();
        let path = path.display().to_string();
        let output = tribunal(&["run", &path, "--out", &run.out()]);
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(64), "{target}: {text}");
        assert!(text.contains(said), "{target}: {text}");
    }
}
