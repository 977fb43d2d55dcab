//! Nodes written for Maelstrom, from the command line: every workload with a correct node and with
//! broken ones, and nodes that behave badly. The nodes are one Python file, so this needs python3.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Output;

use crate::common::{Expected, Run, exit, processes_of, text_of, tribunal};
use serde_json::Value as Json;

fn node() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/maelstrom/node.py")
}

/// What came of a run: all that it printed, and the anomalies found.
struct Outcome {
    text: String,
    anomalies: BTreeSet<String>,
    run: Run,
}

impl Outcome {
    fn file(&self, path: &str) -> String {
        let file = self.run.latest("maelstrom").join(path);
        std::fs::read_to_string(&file)
            .unwrap_or_else(|e| panic!("{}: {e}\n{}", file.display(), self.text))
    }
}

const PASS: Expected<'_> = exit(0, &[]);
const VIOLATION: Expected<'_> = exit(1, &[]);

/// Runs `tribunal maelstrom test` with more arguments.
fn test_for(run: &Run, seconds: &str, workload: &str, mistake: &str, more: &[&str]) -> Output {
    run.remove_runs();
    // Only replicas that disagree use up this time. Correct ones may be slow on a busy machine.
    let settle = if mistake.is_empty() { "10" } else { "1" };
    let (out, node) = (run.out(), node().display().to_string());
    let mut words = vec![
        "maelstrom",
        "test",
        "-w",
        workload,
        "--bin",
        &node,
        "--out",
        &out,
    ];
    if !more.contains(&"--node-count") {
        words.extend(["--node-count", "3"]);
    }
    words.extend(["--time-limit", seconds, "--rate", "150", "--quiet"]);
    words.extend(["--concurrency", "3n", "--seed", "3", "--settle", settle]);
    words.extend(more);
    words.extend(["--", workload]);
    words.extend((!mistake.is_empty()).then_some(mistake));
    let mut output = tribunal(&words);
    // An unoptimised search on a busy machine can exceed the judge's time limit. `check` has none.
    if text_of(&output).contains("judging took longer") {
        output = tribunal(&["check", run.latest("maelstrom").to_str().unwrap()]);
    }
    assert_eq!(processes_of(run), [""; 0]);
    output
}

#[track_caller]
fn test(workload: &str, mistake: &str, more: &[&str], expected: Expected<'_>) -> Outcome {
    let run = Run::new();
    let attempt = |seconds| test_for(&run, seconds, workload, mistake, more);
    let output = expected.check(run.folder(), ["2", "6", "20"], attempt);
    let verdict = std::fs::read(run.latest("maelstrom").join("verdict.json")).unwrap_or_default();
    let verdict: Json = serde_json::from_slice(&verdict).unwrap_or_default();
    let checkers = verdict["verdicts"].as_array().cloned().unwrap_or_default();
    let anomalies = checkers
        .iter()
        .flat_map(|one| one["anomalies"].as_array().into_iter().flatten());
    Outcome {
        text: text_of(&output),
        anomalies: anomalies
            .filter_map(|anomaly| Some(anomaly["name"].as_str()?.to_owned()))
            .collect(),
        run,
    }
}

/// The correct node passes, and each mistake is caught by one of its anomalies.
fn judge(workload: &str, more: &[&str], mistakes: &[(&str, &[&str])]) {
    test(workload, "", more, PASS);
    for (mistake, anomalies) in mistakes {
        let wrong = test(workload, mistake, more, VIOLATION);
        let is_found = anomalies.iter().any(|name| wrong.anomalies.contains(*name));
        assert!(is_found, "{mistake}: {:?}: {}", wrong.anomalies, wrong.text);
    }
}

#[test]
#[ignore = "slow"]
fn an_echo_is_what_was_said() {
    judge("echo", &[], &[("shouts", &["wrong-echo"])]);
}

#[test]
#[ignore = "slow"]
fn identifiers_are_unique_and_large_ones_differ_to_the_last_digit() {
    let wrong: &[&str] = &["duplicate-id"];
    judge("unique-ids", &[], &[("no-node", wrong), ("rounds", wrong)]);
    // Nodes that say nothing to each other: parted, they are as right as before.
    judge("unique-ids", &["--nemesis", "partition"], &[]);
}

#[test]
#[ignore = "long: one more workload of Maelstrom"]
fn what_is_broadcast_reaches_everybody_and_nothing_else_does() {
    let lost: &[&str] = &[
        "lost-element",
        "diverged",
        "lost-update-after-settling",
        "never-read",
    ];
    judge(
        "broadcast",
        &["--topology", "line"],
        &[
            ("keeps-to-itself", lost),
            ("forgets", lost),
            ("invents", &["unexpected-element"]),
        ],
    );
}

#[test]
#[ignore = "slow"]
fn what_is_told_only_once_does_not_survive_a_partition() {
    let lost: &[&str] = &["lost-element", "diverged", "lost-update-after-settling"];
    judge(
        "broadcast",
        &[
            "--nemesis",
            "partition",
            "--latency",
            "5",
            "--latency-dist",
            "exponential",
        ],
        &[("tells-once", lost)],
    );
}

#[test]
#[ignore = "slow"]
fn sets_only_grow() {
    judge(
        "g-set",
        &["--latency", "3", "--latency-dist", "uniform"],
        &[("forgets", &["lost-element", "lost-update-after-settling"])],
    );
}

#[test]
#[ignore = "long: one more workload of Maelstrom"]
fn counters_count_each_addition_once() {
    let wrong: &[&str] = &[
        "unexplained-value",
        "lost-update-after-settling",
        "diverged",
    ];
    judge(
        "g-counter",
        &[],
        &[("adds-twice", wrong), ("keeps-to-itself", wrong)],
    );
    judge("pn-counter", &[], &[("only-up", wrong)]);
}

#[test]
#[ignore = "slow"]
fn one_node_alone_passes_or_is_found_wrong() {
    let alone = &["--node-count", "1"];
    let lost: &[&str] = &["lost-element", "lost-update-after-settling"];
    judge("broadcast", alone, &[("forgets", lost)]);
    judge("g-set", alone, &[]);
    let wrong: &[&str] = &["unexplained-value", "lost-update-after-settling"];
    judge("g-counter", alone, &[("adds-twice", wrong)]);
    judge("pn-counter", alone, &[("only-up", wrong)]);
}

#[test]
#[ignore = "slow"]
fn what_is_eventual_may_go_back_until_all_is_settled() {
    for workload in ["broadcast", "g-counter"] {
        test(workload, "lags", &[], PASS);
    }
}

#[test]
#[ignore = "slow"]
fn answers_that_are_refused_are_told_with_one_of_them() {
    let parts = ["× bad-answer: got [\"append\",", "as the answer to [\"r\","];
    test("txn-list-append", "misnames", &[], exit(3, &parts));
}

#[test]
fn keys_are_linearizable() {
    let wrong: &[&str] = &["not-linearizable", "stale-read"];
    judge(
        "lin-kv",
        &["--latency", "2"],
        &[("reads-cache", wrong), ("always-swaps", wrong)],
    );
}

#[test]
fn transactions_on_lists_are_strictly_serializable() {
    let wrong: &[&str] = &[
        "lost-update",
        "incompatible-order",
        "G-single",
        "G-single-realtime",
        "G0",
        "lost-append",
    ];
    judge(
        "txn-list-append",
        &["--latency", "2"],
        &[("blind-writes", wrong), ("local", wrong)],
    );
}

#[test]
#[ignore = "long: one more workload of Maelstrom"]
fn transactions_on_registers_are_strictly_serializable() {
    let wrong: &[&str] = &[
        "lost-update",
        "G-single",
        "G-single-realtime",
        "G2-item",
        "not-strict-serializable",
    ];
    judge(
        "txn-rw-register",
        &["--latency", "2"],
        &[("blind-writes", wrong), ("local", wrong)],
    );
}

#[test]
#[ignore = "long: one more workload of Maelstrom"]
fn logs_lose_nothing_and_keep_their_order() {
    judge(
        "kafka",
        &[],
        &[
            ("drops", &["lost-message"]),
            ("one-offset", &["inconsistent-offset"]),
            ("reversed", &["unordered-poll"]),
            ("commits-more", &["phantom-commit"]),
        ],
    );
}

#[test]
#[ignore = "slow"]
fn a_bad_line_is_told_with_its_number_and_what_helps_and_the_node_is_heard_on() {
    let told = test("echo", "bad-lines", &[], PASS);
    let log = told.file("nodes/n0/stdout");
    let lines: Vec<&str> = log.lines().collect();
    assert_eq!(lines.len(), 5, "{log}");
    for (line, number, what) in [
        (lines[0], 2, "not JSON"),
        (lines[1], 3, "a blank line"),
        (lines[2], 4, "unknown field `more`"),
        (lines[3], 5, "unknown destination \"nobody\""),
        (lines[4], 6, "not JSON"),
    ] {
        assert!(
            line.starts_with(&format!("protocol violation: line {number}, ")),
            "{line}"
        );
        assert!(line.contains(what) && line.contains("(hint: "), "{line}");
    }
    let strict = test("echo", "bad-lines", &["--strict-protocol"], VIOLATION);
    assert!(
        strict.anomalies.contains("protocol-violation"),
        "{:?}",
        strict.anomalies
    );
    test("echo", "", &["--strict-protocol"], PASS);
}

#[test]
fn an_answer_that_comes_too_late_is_nobodys() {
    // The run must outlast the late answer.
    let late = test("echo", "late", &[], PASS.after(&["which has disconnected"]));
    let log = late.file("nodes/n0/stdout");
    assert!(log.contains("which has disconnected"), "{log}");
}

#[test]
#[ignore = "slow"]
fn a_node_may_speak_in_the_name_of_a_client() {
    let relayed = test("echo", "relays", &["--strict-protocol"], PASS);
    let messages = relayed.file("messages.jsonl");
    assert!(
        messages.contains("echo Please echo 0 (in the name of another)"),
        "{messages}"
    );
}

#[test]
fn a_node_that_dies_is_told_with_its_status_and_last_words_and_the_run_goes_on() {
    let died = test("echo", "dies", &[], VIOLATION);
    assert!(
        died.anomalies.contains("unexpected-exit"),
        "{:?}",
        died.anomalies
    );
    let history = died.file("history.jsonl");
    assert!(
        history.contains("exit code 3") && history.contains("giving up"),
        "{}",
        died.text
    );
}

#[test]
#[ignore = "slow"]
fn nothing_that_a_node_forks_is_left_behind() {
    let forked = test("echo", "forks", &[], PASS);
    assert_eq!(processes_of(&forked.run), [""; 0]);
}

#[test]
fn a_node_that_never_answers_init_and_a_file_that_is_no_program_are_told() {
    let run = Run::new();
    let suite = run.folder().join("mine.yaml");
    let text = format!(
        "suite: mine\nruns:\n  - workload: echo\n    nodes: 1\n    clients: 1\n    ready: 1500ms\n    \
         target:\n      type: maelstrom\n      options: {{ bin: {:?}, args: [echo, never-ready], speaks: echo }}\n",
        node()
    );
    std::fs::write(&suite, text).unwrap();
    let output = tribunal(&["run", &suite.display().to_string(), "--out", &run.out()]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(70), "{text}");
    assert!(text.contains("has not answered `init` yet"), "{text}");
    let file = run.folder().join("plain");
    std::fs::write(&file, "").unwrap();
    let file = file.display().to_string();
    let output = tribunal(&[
        "maelstrom",
        "test",
        "-w",
        "echo",
        "--bin",
        &file,
        "--out",
        &run.out(),
    ]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(64), "{text}");
    assert!(text.contains("chmod +x"), "{text}");
    assert_eq!(processes_of(&run), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn every_lost_message_is_in_the_journal_with_its_reason() {
    let parted = test("broadcast", "", &["--nemesis", "partition"], PASS);
    let messages = parted.file("messages.jsonl");
    assert!(messages.contains("the link was cut"));
    assert!(parted.file("run.json").contains("\"n0\""));
}

#[test]
fn what_cannot_be_asked_for_is_refused_with_what_can() {
    for (words, expected) in [
        (&["-w", "eko", "--bin", "sh"][..], "txn-list-append"),
        (&["-w", "echo", "--bin", "sh", "--concurrency", "0n"], "2n"),
        (
            &["-w", "echo", "--bin", "sh", "--availability", "2"],
            "total",
        ),
        (&["-w", "echo", "--bin", "sh", "--rate", "0"], "--rate 1"),
        (
            &["-w", "echo", "--bin", "sh", "--nodes", "one,two"],
            "--node-count 2",
        ),
        (
            &["-w", "echo", "--bin", "sh", "--nemesis", "partitoin"],
            "partition",
        ),
        (&["-w", "echo", "--bin", "no-such-program-x"], "PATH"),
        (
            &[
                "-w",
                "txn-rw-register",
                "--bin",
                "sh",
                "--consistency-models",
                "x",
            ],
            "read-committed",
        ),
    ] {
        let run = Run::new();
        let out = run.out();
        let output = tribunal(&[&["maelstrom", "test", "--out", &out], words].concat());
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(64), "{words:?}: {text}");
        assert!(text.contains(expected), "{words:?}: {text}");
    }
}

/// The lines of Maelstrom's own manual and tutorial, and what they come to here.
#[test]
fn every_option_of_maelstrom_is_taken() {
    let run = Run::new();
    let out = run.out();
    for (line, expected) in [
        (
            "-w echo --nodes n1 --log-stderr",
            &["nodes: 1\n", "first_node: 1"][..],
        ),
        ("-w echo --nodes n0,n1", &["nodes: 2\n", "first_node: 0"]),
        ("-w echo -n n1 -n n2 -n n3", &["nodes: 3\n"]),
        (
            "--rate 1 --concurrency 2n --test-count 5",
            &["type: register", "rate: 1.0"],
        ),
        (
            "-w txn-list-append --key-count 7 --max-txn-length 3 --max-writes-per-key 16",
            &["keys: 7", "steps: 3", "writes_per_key: 16"],
        ),
        (
            "-w txn-rw-register --consistency-models PL-2",
            &["level: read-committed"],
        ),
        (
            "-w kafka --key-count 2 --concurrency 4n",
            &["keys: 2", "clients: 20"],
        ),
        (
            "-w broadcast --topology tree --log-net-send --log-net-recv",
            &["neighbours: tree", "log_sent: true", "log_received: true"],
        ),
        (
            "-w unique-ids --availability total --nemesis partition --nemesis-interval 3",
            &["ok_rate:", "partition"],
        ),
        (
            "-w broadcast --latency 100 --latency-dist exponential --time-limit 20 first second",
            &["distribution: exponential", "- second"],
        ),
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let before = [
            "maelstrom",
            "test",
            "--bin",
            "sh",
            "--out",
            &out,
            "--dry-run",
        ];
        let output = tribunal(&[&before[..], &words].concat());
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(0), "{line}: {text}");
        for part in expected {
            assert!(text.contains(part), "{line}: no {part}: {text}");
        }
    }
}
