//! What is still being written is judged all the same, and a run stands still when asked to.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::common::{Run, assert_output, exit, processes_of, text_of, tribunal};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Appends one event.
fn event(file: &mut File, index: u64, process: u64, kind: &str, f: &str, value: &str) {
    let time = index * 1_000_000;
    writeln!(
        file,
        r#"{{"index":{index},"time":{time},"process":{process},"type":"{kind}","f":"{f}","key":"k","value":{value}}}"#
    )
    .unwrap();
}

fn begin(path: &Path) -> File {
    let mut file = File::create(path).unwrap();
    writeln!(file, r#"{{"format":"tribunal-history","version":1}}"#).unwrap();
    file
}

fn follow(path: &Path, flags: &[&str]) -> Child {
    Command::new(env!("CARGO_BIN_EXE_tribunal"))
        .args(["check", "--follow"])
        .args(flags)
        .arg(path)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// A write of 1, one of 2, and then a read of 1.
fn stale_read(file: &mut File) {
    for (at, (kind, f, value)) in [
        ("invoke", "write", "1"),
        ("ok", "write", "1"),
        ("invoke", "write", "2"),
        ("ok", "write", "2"),
        ("invoke", "read", "null"),
        ("ok", "read", "1"),
    ]
    .into_iter()
    .enumerate()
    {
        event(file, at as u64, 0, kind, f, value);
    }
}

#[test]
fn a_contradiction_is_told_while_the_history_is_still_written() {
    let run = Run::new();
    let path = run.folder().join("history.jsonl");
    let mut file = begin(&path);
    let mut following = follow(&path, &[]);
    let mut lines = BufReader::new(following.stdout.take().unwrap()).lines();
    stale_read(&mut file);
    // Nothing ends the file: the line comes while it is open.
    let told = lines.next().unwrap().unwrap();
    assert!(told.contains("invalid"), "{told}");
    event(&mut file, 6, 1, "invoke", "read", "null");
    kill(Pid::from_raw(following.id() as i32), Signal::SIGINT).unwrap();
    assert_eq!(following.wait().unwrap().code(), Some(1));
}

#[test]
fn fail_fast_ends_with_the_first_contradiction() {
    let run = Run::new();
    let path = run.folder().join("history.jsonl");
    let mut file = begin(&path);
    let following = follow(&path, &["--fail-fast", "--model", "linearizable"]);
    stale_read(&mut file);
    let output = following.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", text_of(&output));
}

#[test]
fn following_that_is_stopped_says_what_there_is_and_exits_130() {
    let run = Run::new();
    let path = run.folder().join("history.jsonl");
    let mut file = begin(&path);
    event(&mut file, 0, 0, "invoke", "write", "1");
    event(&mut file, 1, 0, "ok", "write", "1");
    let mut following = follow(&path, &["--model", "linearizable"]);
    let mut errors = BufReader::new(following.stderr.take().unwrap()).lines();
    let ready = errors.next().unwrap().unwrap();
    assert!(ready.contains("following"), "{ready}");
    kill(Pid::from_raw(following.id() as i32), Signal::SIGINT).unwrap();
    let output = following.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{}", text_of(&output));
}

#[test]
fn a_run_is_frozen_at_its_first_contradiction_and_leaves_nothing_behind() {
    let run = Run::new();
    let path = run.folder().join("suite.yaml");
    let suite = "
suite: frozen
runs:
  - name: frozen
    target: { type: quorum-register, bug: read-one }
    workload: register
    nodes: 5
    clients: 10
    nemesis: [partition, delay]
    time: 60s
";
    std::fs::write(&path, suite).unwrap();
    let path = path.display().to_string();
    let output = tribunal(&["run", &path, "--fail-fast", "--out", &run.out()]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(0), "{text}");
    assert!(text.contains("frozen at the first anomaly"), "{text}");
    let history = std::fs::read_to_string(run.latest("frozen").join("history.jsonl")).unwrap();
    let paused = history
        .lines()
        .filter(|l| l.contains(r#""state":"paused""#));
    assert!(paused.count() >= 5, "not every node was stopped");
    assert_eq!(processes_of(&run), Vec::<String>::new());
}

#[test]
fn a_checker_of_whole_histories_freezes_a_run_too() {
    let run = Run::new();
    let path = run.folder().join("suite.yaml");
    let suite = "runs: [{ target: { type: database, bug: lost-update }, workload: rw-register, time: 60s }]";
    std::fs::write(&path, suite).unwrap();
    let path = path.display().to_string();
    let text = text_of(&tribunal(&[
        "run",
        &path,
        "--fail-fast",
        "--out",
        &run.out(),
    ]));
    assert!(text.contains("frozen at the first anomaly"), "{text}");
}

/// A set that shows no element. Until the final reads, that may be the lag of a replica.
const LAGGING_SET: &str = r#"
import json, sys
for line in sys.stdin:
    request = json.loads(line)
    value = [] if request.get("f") == "members" else None
    print(json.dumps({"id": request["id"], "type": "ok", "value": value}), flush=True)
"#;
const IDLE_NODE: &str = r#"command: [sleep, "1000"]"#;

/// Two nodes with these options, for far longer than any test may take.
fn write_lagging_suite(run: &Run, node_options: &str) -> String {
    let script = run.folder().join("lagging_set.py");
    std::fs::write(&script, LAGGING_SET).unwrap();
    run.write_suite(&format!(
        r#"
suite: lagging
runs:
  - target:
      type: command
      options:
        {node_options}
        ready: started
        client: {{ adapter: [python3, {}], operations: [add, members] }}
    workload: set
    nodes: 2
    clients: 2
    time: 10m
    timeout: 30s
    recovery: 2s
    nemesis: none
"#,
        script.display()
    ))
}

fn assert_frozen_by(node_options: &str, finding: &str) -> String {
    let run = Run::new();
    let suite = write_lagging_suite(&run, node_options);
    let parts = ["frozen at the first anomaly", finding];
    let text = text_of(&run.assert_run(&suite, &["--fail-fast"], exit(1, &parts)));
    assert!(!text.contains("lost-element"), "{text}");
    text
}

#[test]
fn only_a_run_with_final_reads_can_show_that_an_element_is_lost() {
    for signal in [Signal::SIGINT, Signal::SIGKILL] {
        let run = Run::new();
        let suite = write_lagging_suite(&run, IDLE_NODE);
        let mut controller = run.start(&["run", &suite, "--out", &run.out()]);
        run.wait_for_events("lagging", r#""type":"ok","f":"members""#, 200);
        kill(Pid::from_raw(controller.id() as i32), signal).unwrap();
        assert_ne!(controller.wait().unwrap().code(), Some(1));
        let check = tribunal(&["check", &run.only_run("lagging").display().to_string()]);
        assert_output(&check, 130, &["ended before its final reads"]);
    }
    let run = Run::new();
    let suite = write_lagging_suite(&run, IDLE_NODE);
    run.assert_run(&suite, &["--time", "3s"], exit(1, &["lost-element"]));
}

#[test]
fn the_exit_of_a_node_freezes_the_others() {
    let node = r#"command: [sh, -c, "[ {{node.id}} = n1 ] && exec sleep 1000; sleep 3; exit 7"]"#;
    let text = assert_frozen_by(node, "n2 exited unexpectedly");
    assert!(
        text.contains("n1 (pid") && !text.contains("n2 (pid"),
        "{text}"
    );
}

#[test]
fn replicas_that_have_diverged_are_frozen() {
    let status = r#"status: [echo, '{"applied": 7, "hash": "{{node.id}}"}']"#;
    assert_frozen_by(
        &format!("{IDLE_NODE}\n        {status}"),
        "n1 and n2 reported different states",
    );
}
