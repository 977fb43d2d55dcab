//! Systems that do nothing wrong, on machines and in suites where that is easily misjudged.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::common::{Run, exit, text_of, tribunal};

/// Writes a suite with one node of the tutorial's correct server, started by a shell that does `first`.
fn write_suite(run: &Run, first: &str, target: &str, more: &str) -> String {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let (server, client) = (
        docs.join("tutorial/server.py"),
        docs.join("adapters/client.py"),
    );
    let (server, client) = (server.display(), client.display());
    let text = format!(
        r#"
suite: correct
runs:
  - name: one
    target:
      type: command
      options:
        command: [bash, -c, "{first}; exec python3 {server} {{{{node.addr}}}} . --fixed"]
        client: {{ adapter: [python3, "{client}"], operations: [read, write] }}
        {target}
    workload: register
    nodes: 1
    clients: 3
    time: 2s
    timeout: 4s
    ready: 60s
    {more}
"#
    );
    run.write_suite(&text)
}

#[test]
fn a_store_and_a_lock_service_pass_under_kills_pauses_and_partitions() {
    for (target, workload, claim) in [
        ("quorum-register", "register", "linearizable"),
        ("lock-manager", "lock", "mutual-exclusion"),
    ] {
        let suite = format!(
            "runs: [{{ target: {target}, workload: {workload}, nodes: 3, time: 4s, rate: 150,
              nemesis: {{ faults: [kill, pause, partition], quiet: 400ms, hold: 300ms }} }}]"
        );
        Run::new().assert_yaml(&suite, exit(0, &[claim]));
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn an_adapter_may_talk_to_a_node_behind_a_switch() {
    let run = Run::new();
    run.assert_run(
        &write_suite(&run, "true", "", "fabric: switch"),
        &[],
        exit(0, &[]),
    );
}

/// Connections that are held for longer than it is between two looks for such as bypass the fabric.
#[test]
#[ignore = "slow"]
fn commands_that_ask_a_node_how_it_is_do_not_bypass_the_fabric() {
    let run = Run::new();
    let ask = "ready: { command: [bash, -c, \"exec 3<>/dev/tcp/{{node.host}}/{{node.port}} && sleep 0.6\"] }";
    run.assert_run(&write_suite(&run, "true", ask, ""), &[], exit(0, &[]));
}

/// Processes that keep the first processor busy.
struct Hogs(Vec<Child>);

impl Hogs {
    fn start(count: usize) -> Self {
        let hog = |_| {
            let mut command = Command::new("taskset");
            command.args(["-c", "0", "sh", "-c", "while :; do :; done"]);
            command.stdout(Stdio::null()).spawn().unwrap()
        };
        Self((0..count).map(hog).collect())
    }
}

impl Drop for Hogs {
    fn drop(&mut self) {
        for hog in &mut self.0 {
            hog.kill().unwrap();
            hog.wait().unwrap();
        }
    }
}

/// The node computes for two seconds when it is started again, where four others do so all the time:
/// that takes some ten seconds, and it is given five.
#[test]
#[ignore = "long: runs real nodes for a while"]
fn a_node_that_others_leave_no_processor_is_not_blamed_for_being_late() {
    let run = Run::new();
    let _hogs = Hogs::start(4);
    let first = "if test -e again; then taskset -p -c 0 $$ > taskset; python3 -c \
                 'import time\\nwhile time.process_time() < 2: pass'; fi; touch again";
    let more = "recovery: 5s\n    nemesis: { schedule: [{ at: 1500ms, hold: 400ms, type: kill }] }";
    let output = tribunal(&[
        "run",
        &write_suite(&run, first, "", more),
        "--out",
        &run.out(),
    ]);
    let text = text_of(&output);
    let history = std::fs::read_to_string(run.latest("correct").join("history.jsonl")).unwrap();
    assert!(history.contains(r#""what":"nodes""#), "{text}");
    // How much it gets of this machine is not ours to say; but never is it to blame.
    assert_ne!(output.status.code(), Some(1), "{text}");
}
