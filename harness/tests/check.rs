//! `tribunal check` on histories that others recorded: verdicts, exit codes, what is said.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::common::{text_of, tribunal};

/// The path of a history in `tests/histories`.
fn history(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/histories");
    folder.join(name).display().to_string()
}

fn stdout_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn histories_of_every_format_get_their_verdict() {
    for (name, format, code, said) in [
        ("valid.jsonl", "jsonl", 0, "valid "),
        ("valid.edn", "jepsen-edn", 0, "valid "),
        ("valid.json", "jepsen-json", 0, "valid "),
        ("valid.log", "porcupine", 0, "valid "),
        ("stale-read.edn", "jepsen-edn", 1, "invalid "),
        ("aborted-read.json", "jepsen-json", 1, "invalid "),
        ("phantom-read.log", "porcupine", 1, "invalid "),
        ("nothing-read.edn", "jepsen-edn", 2, "unknown "),
        (
            "only-nothing-known.edn",
            "jepsen-edn",
            3,
            "no checker applies",
        ),
    ] {
        let told = tribunal(&["check", &history(name)]);
        let text = text_of(&told);
        assert_eq!(told.status.code(), Some(code), "{name}: {text}");
        assert!(text.contains(said), "{name}: {text}");
        let named = tribunal(&["check", &history(name), "--format", format]);
        assert_eq!(text_of(&named), text, "{name}");
    }
}

#[test]
fn anomalies_of_outside_histories_have_their_names() {
    for (name, anomaly) in [
        ("stale-read.edn", "stale-read"),
        ("aborted-read.json", "aborted-read"),
        ("phantom-read.log", "phantom-read"),
    ] {
        let output = tribunal(&["check", &history(name), "--json"]);
        let verdict: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(verdict["anomalies"][0]["name"], anomaly, "{verdict}");
    }
}

#[test]
fn what_two_checkers_find_in_the_same_calls_is_explained_once() {
    let models = ["--model", "linearizable", "--model", "read-your-writes"];
    let stale = history("lost-own-write.jsonl");
    let output = tribunal(&[&["check", &stale], &models[..]].concat());
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert_eq!(text.matches("invalid ").count(), 2, "{text}");
    assert_eq!(
        text.matches("p0's write k = 5 had returned").count(),
        1,
        "{text}"
    );
    let again = "read-your-writes  the same anomaly that linearizable found";
    assert!(text.contains(again), "{text}");
    // For programs, both are whole.
    let output = tribunal(&[&["check", "--json", &stale], &models[..]].concat());
    let verdicts = stdout_of(&output);
    assert_eq!(verdicts.matches("\"anomalies_total\":1").count(), 2);
    assert_eq!(
        verdicts.matches("\"calls\":[0,2],\"facts\"").count(),
        2,
        "{verdicts}"
    );
}

#[test]
fn corrupt_histories_are_refused_with_their_place() {
    for (name, place) in [
        ("corrupt.edn", "line 2, column 2: map key without a value"),
        ("corrupt.json", "line 2, column 25: expected value"),
        ("corrupt.log", "line 2: unexpected end of file, expected ]"),
        ("no-such-file.edn", "cannot open"),
    ] {
        let output = tribunal(&["check", &history(name)]);
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(64), "{text}");
        assert!(text.contains(name) && text.contains(place), "{text}");
    }
}

#[test]
fn a_file_of_no_known_format_is_refused_with_the_formats_that_there_are() {
    let output = tribunal(&["check", &history("../check.rs")]);
    let text = text_of(&output);
    assert_eq!(output.status.code(), Some(64), "{text}");
    assert!(
        text.contains("jsonl, dbcop, plume, awdit, porcupine, jepsen-json, jepsen-edn"),
        "{text}"
    );
    let output = tribunal(&["check", &history("valid.edn"), "--format", "csv"]);
    assert_eq!(output.status.code(), Some(64), "{}", text_of(&output));
}

/// What is wrong, where, and what to do instead.
#[test]
fn whatever_has_no_history_is_refused_with_what_to_give() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let write = |name: &str, text: &str| {
        let file = dir.path().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    };
    std::fs::create_dir(dir.path().join("empty")).unwrap();
    let suite = "runs: [{target: register-store, workload: register}]\n";
    write("notes/a.txt", "hello");
    write("cut/plan.yaml", suite);
    write("suite.yaml", suite);
    write("store/demo/1/history.jsonl", "");
    write("store/demo/2/history.jsonl", "");
    for (name, said) in [
        ("empty", "is empty; specify a run directory"),
        ("notes", "has no history; specify a run directory"),
        ("cut", "the run ended before its first operation"),
        ("store", "store/demo/2"),
        ("suite.yaml", "is a suite, not a history: run it with"),
        ("missing", "there is no such file or directory"),
    ] {
        let output = tribunal(&["check", &path(name)]);
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(64), "{text}");
        assert!(text.contains(&path(name)) && text.contains(said), "{text}");
        assert!(!text.contains("built-in"), "{text}");
        for command in ["check", "report", "replay", "export", "run"] {
            let text = text_of(&tribunal(&[command, &path(name)]));
            assert!(!text.contains("error: error"), "{command} {text}");
        }
    }
}

#[test]
fn several_histories_get_a_verdict_each_and_one_exit_code() {
    let [valid, invalid, corrupt, unknown] = [
        "valid.log",
        "stale-read.edn",
        "corrupt.edn",
        "nothing-read.edn",
    ]
    .map(history);
    for (records, code) in [
        ([&valid, &valid], 0),
        ([&valid, &unknown], 2),
        ([&corrupt, &valid], 64),
        ([&corrupt, &unknown], 64),
        ([&corrupt, &invalid], 1),
        ([&invalid, &valid], 1),
    ] {
        let output = tribunal(&["check", records[0], records[1]]);
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(code), "{text}");
        for record in records {
            assert!(
                text.contains(record.as_str()),
                "{record} is not named: {text}"
            );
        }
    }
    let output = tribunal(&["check", &valid, &invalid, "--json"]);
    let stdout = stdout_of(&output);
    let lines: Vec<serde_json::Value> = stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(lines.len(), 2, "{stdout}");
    assert_eq!(lines[0]["record"], valid);
    assert_eq!(lines[0]["validity"], "valid");
    assert_eq!(lines[1]["record"], invalid);
    assert_eq!(lines[1]["validity"], "invalid");
}

#[test]
fn standard_input_may_be_of_any_format() {
    for (name, code) in [
        ("valid.jsonl", 0),
        ("stale-read.edn", 1),
        ("phantom-read.log", 1),
    ] {
        let mut child = Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .args(["check", "-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let bytes = std::fs::read(history(name)).unwrap();
        child.stdin.take().unwrap().write_all(&bytes).unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!(
            output.status.code(),
            Some(code),
            "{name}: {}",
            text_of(&output)
        );
    }
}

#[test]
fn what_is_left_out_of_a_history_is_said_beside_the_verdict() {
    let output = tribunal(&["check", &history("valid.log")]);
    let notes = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(notes.contains("indeterminate operation: 1\n"), "{notes}");
    assert!(
        notes.contains("skipped lines that are not events: 1\n"),
        "{notes}"
    );
    assert_eq!(stdout_of(&output).lines().count(), 1);
    let output = tribunal(&["check", &history("valid.edn")]);
    assert!(
        text_of(&output).contains("non-clients: 1\n"),
        "{}",
        text_of(&output)
    );
}

#[test]
fn a_history_with_operations_that_are_not_known_gets_no_verdict_unless_asked() {
    let text = r#"
{:type :invoke, :process 0, :f :write, :value 1}
{:type :ok, :process 0, :f :write, :value 1}
{:type :invoke, :process 0, :f :delete, :value nil}
{:type :ok, :process 0, :f :delete, :value nil}
{:type :invoke, :process 0, :f :read, :value nil}
{:type :ok, :process 0, :f :read, :value nil}
"#;
    let (code, said) = judged(text, &[]);
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("--ignore-unknown"), "{said}");
    let (code, said) = judged(text, &["--ignore-unknown"]);
    assert_eq!(code, Some(1), "{said}");
    let (code, said) = judged(text, &["--strongest"]);
    assert_eq!(code, Some(2), "{said}");
    assert!(
        !said.contains("holds ") && !said.contains("violated "),
        "{said}"
    );
}

#[test]
fn a_mutex_of_jepsens_may_be_given_back_by_anybody() {
    let text = r#"
{:type :invoke, :process 0, :f :acquire, :value nil}
{:type :info, :process 0, :f :acquire, :value nil, :error :timeout}
{:type :invoke, :process 5, :f :release, :value nil}
{:type :ok, :process 5, :f :release, :value nil}
{:type :invoke, :process 1, :f :acquire, :value nil}
{:type :ok, :process 1, :f :acquire, :value nil}
{:type :invoke, :process 2, :f :acquire, :value nil}
{:type :fail, :process 2, :f :acquire, :value nil}
{:type :invoke, :process 1, :f :release, :value nil}
{:type :ok, :process 1, :f :release, :value nil}
"#;
    let (_, said) = judged(text, &[]);
    assert!(!said.contains("invalid "), "{said}");
    let (code, said) = judged(text, &["--assume", "owned=true"]);
    assert_eq!(code, Some(1), "{said}");
}

/// Checks sequential lock calls, each written as `process f type [answer]`.
fn assert_lock_verdict(calls: &str, options: &str, code: i32, expected: &str) {
    let events = calls.split("; ").map(|call| {
        let words: Vec<&str> = call.splitn(4, ' ').collect();
        let event = format!(":process {} :f :{} :type", words[0], words[1]);
        let (kind, value) = (words[2], words.get(3).copied().unwrap_or("nil"));
        format!("{{{event} :invoke}}\n{{{event} :{kind} :value {value}}}")
    });
    let options: Vec<&str> = options.split_whitespace().collect();
    let (actual, said) = judged(&events.collect::<Vec<_>>().join("\n"), &options);
    assert_eq!(actual, Some(code), "{calls} {options:?}: {said}");
    assert!(said.contains(expected), "{calls} {options:?}: {said}");
}

#[test]
fn imported_lock_fences_are_checked() {
    let then =
        |answer: &str| format!("0 acquire ok {{:fence 9}}; 0 release ok; 1 acquire ok {answer}");
    for options in ["", "--model fencing"] {
        assert_lock_verdict(&then("{:fence 4}"), options, 1, "token-not-monotonic");
        assert_lock_verdict(&then("{:fence 9}"), options, 1, "token-not-monotonic");
        assert_lock_verdict(&then("{:fence 10}"), options, 0, "valid");
    }
    assert_lock_verdict(&then("{:fence 4}"), "--model linearizable", 0, ":fence");
    assert_lock_verdict(&then("{:fence 0}"), "", 0, "ignored values");
    let changed = "0 acquire ok {:fence 1}; 0 acquire ok {:fence 2}";
    assert_lock_verdict(changed, "", 1, "token-changed");
}

#[test]
fn imported_lock_entries_are_counted() {
    let correct = "0 acquire ok; 0 acquire ok; 0 release ok; 0 release ok; 1 acquire ok";
    assert_lock_verdict(correct, "--model reentrancy", 0, "re-entered");
    assert_lock_verdict(correct, "--assume entries=2", 0, "re-entered");
    assert_lock_verdict(correct, "--assume entries=1", 1, "too-many-entries");
    assert_lock_verdict(correct, "--assume permits=2", 0, "semaphore");
    assert_lock_verdict(correct, "--model fencing", 2, "unknown");
    assert_lock_verdict(correct, "", 1, "--assume entries=N");
    let early = "0 acquire ok; 0 acquire ok; 0 release ok; 1 acquire ok";
    assert_lock_verdict(early, "--assume entries=2", 1, "double-hold");
}

#[test]
fn imported_lock_owners_outlive_their_processes() {
    for middle in [
        "0 acquire info; 5 release ok {:client :a}; 5 release ok {:client :a}",
        "0 acquire info; 5 release info",
        "0 acquire info; 5 release ok; 5 acquire ok {:client :a :fence 1}; 5 release ok; 5 release ok",
        "0 release info; 5 acquire ok {:client :a :fence 1}; 5 release ok; 5 release ok",
    ] {
        let calls = format!(
            "0 acquire ok {{:client :a :fence 1}}; {middle}; 1 acquire ok {{:client :b :fence 2}}"
        );
        assert_lock_verdict(&calls, "--assume entries=2", 0, "no two at the same time");
    }
    let unseen = "0 acquire info; 5 acquire ok {:fence 1}; 5 release ok; 5 acquire ok {:fence 1}; \
                  5 release ok; 5 release ok; 1 acquire ok {:fence 2}";
    assert_lock_verdict(unseen, "", 0, "checked only in part");
    let foreign = "0 acquire ok {:client :a}; 1 release ok {:client :b}";
    assert_lock_verdict(foreign, "", 1, "foreign-release");
}

#[test]
fn an_indeterminate_lock_call_excuses_no_other_client_and_no_certain_entry() {
    let (grant, again) = (
        "1 acquire ok {:client :b :fence 3}",
        "6 acquire ok {:client :b :fence 3}",
    );
    let start = format!("0 acquire info {{:client :a}}; {grant}");
    for (rest, options, expected) in [
        (format!("1 release ok; {grant}"), "", "token-not-monotonic"),
        ("2 release ok {:client :c}".into(), "", "foreign-release"),
        (
            format!("1 acquire info; {again}"),
            "--assume entries=1",
            "invalid",
        ),
        (
            format!("{grant}; 1 acquire info; {again}"),
            "--assume entries=2",
            "invalid",
        ),
    ] {
        assert_lock_verdict(&format!("{start}; {rest}"), options, 1, expected);
    }
}

#[test]
fn a_named_client_releases_only_permits_that_it_may_hold() {
    for (middle, code) in [
        ("1 acquire ok {:client :b}", 0),
        ("1 acquire info {:client :b}", 0),
        ("1 acquire info", 0),
        ("1 acquire ok {:client :b}; 1 release info", 0),
        ("1 acquire fail {:client :b}", 1),
        ("1 acquire info {:client :c}", 1),
        ("1 acquire info; 3 release ok {:client :c}", 1),
        ("1 acquire ok {:client :b}; 1 release ok", 1),
    ] {
        let grant = "0 acquire ok {:client :a}";
        let calls = format!(
            "{grant}; {middle}; 2 release ok {{:client :b}}; 4 acquire ok; 0 release ok; {grant}"
        );
        let expected = if code == 0 {
            "semaphore"
        } else {
            "foreign-release"
        };
        assert_lock_verdict(&calls, "--assume permits=2", code, expected);
    }
    let handed_over =
        "0 acquire ok {:client :a}; 1 release ok {:client :b}; 0 acquire ok; 1 acquire ok";
    assert_lock_verdict(handed_over, "--assume permits=2", 1, "owned=false");
    assert_lock_verdict(
        handed_over,
        "--assume permits=2 --assume owned=false",
        0,
        "semaphore",
    );
}

/// Judges a text from standard input; exit code and all that was printed.
fn judged(text: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let mut child = Command::new(env!("CARGO_BIN_EXE_tribunal"))
        .args(["check", "-"])
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // What is refused by its arguments is never read.
    let _unread = child.stdin.take().unwrap().write_all(text.as_bytes());
    let output = child.wait_with_output().unwrap();
    (output.status.code(), text_of(&output))
}

/// Two transactions that each read what the other writes, too early: write skew.
const WRITE_SKEW: &str = r#"
{"index":0,"type":"invoke","process":0,"f":"txn","value":[["r","x",null],["append","y",1]]}
{"index":1,"type":"invoke","process":1,"f":"txn","value":[["r","y",null],["append","x",1]]}
{"index":2,"type":"ok","process":0,"f":"txn","value":[["r","x",[]],["append","y",1]]}
{"index":3,"type":"ok","process":1,"f":"txn","value":[["r","y",[]],["append","x",1]]}
{"index":4,"type":"invoke","process":0,"f":"txn","value":[["r","x",null],["r","y",null]]}
{"index":5,"type":"ok","process":0,"f":"txn","value":[["r","x",[1]],["r","y",[1]]]}
"#;

#[test]
fn an_isolation_level_decides_which_anomalies_count() {
    for (level, code, said) in [
        ("strict-serializable", 1, "invalid "),
        ("serializable", 1, "invalid "),
        ("repeatable-read", 1, "invalid "),
        (
            "snapshot-isolation",
            0,
            "snapshot-isolation allows all anomalies that were found: G2-item",
        ),
        (
            "strong-session-snapshot-isolation",
            0,
            "allows all anomalies that were found: G2-item",
        ),
        ("causal", 0, "valid "),
        ("read-committed", 0, "valid "),
        ("read-uncommitted", 0, "valid "),
        (
            "chaos",
            64,
            "unknown isolation level `chaos`; the levels are read-uncommitted, ",
        ),
    ] {
        let (is, text) = judged(WRITE_SKEW, &["--isolation", level]);
        assert_eq!(is, Some(code), "{level}: {text}");
        assert!(text.contains(said), "{level}: {text}");
    }
    let (code, text) = judged(WRITE_SKEW, &[]);
    assert_eq!(code, Some(1), "{text}");
}

#[test]
fn levels_forbid_what_their_definitions_do() {
    let txn = |at: u64, process: u64, steps: &str| {
        let (next, asked) = (at + 1, steps);
        format!(
            r#"{{"index":{at},"type":"invoke","process":{process},"f":"txn","value":{asked}}}
{{"index":{next},"type":"ok","process":{process},"f":"txn","value":{steps}}}
"#
        )
    };
    let own_append_to_come = txn(0, 0, r#"[["r","x",[1]],["append","x",1]]"#);
    let own_write_to_come = txn(0, 0, r#"[["r","x",1],["w","x",1]]"#);
    let older_later = [
        txn(0, 0, r#"[["w","x",1]]"#),
        txn(2, 0, r#"[["w","x",2]]"#),
        txn(4, 1, r#"[["r","x",2]]"#),
        txn(6, 1, r#"[["r","x",1]]"#),
    ]
    .concat();
    let half_seen = [
        txn(0, 0, r#"[["append","x",1],["append","y",1]]"#),
        txn(2, 1, r#"[["r","x",[1]],["r","y",[]]]"#),
    ]
    .concat();
    for (text, level, code) in [
        (&own_append_to_come, "PL-1", 1),
        (&own_append_to_come, "read-committed", 1),
        (&own_write_to_come, "read-uncommitted", 1),
        (&older_later, "read-committed", 0),
        (&older_later, "read-atomic", 0),
        (&older_later, "causal", 1),
        (&older_later, "strong-session-serializable", 1),
        (&half_seen, "PL-2", 0),
        (&half_seen, "read-atomic", 1),
        (&half_seen, "PL-2+", 1),
        (&half_seen, "monotonic-atomic-view", 1),
    ] {
        let (is, said) = judged(text, &["--isolation", level]);
        assert_eq!(is, Some(code), "{level}: {said}\n{text}");
    }
    let (code, said) = judged(
        &txn(0, 0, r#"[["append","x",1],["r","x",[1]]]"#),
        &["--strongest"],
    );
    assert!(said.contains("strict-serializable"), "{code:?} {said}");
}

/// A client appends to a list, and another one reads it.
const PLAIN_LIST: &str = r#"{"format":"tribunal-history","version":1}
{"index":0,"time":10,"process":0,"type":"invoke","f":"append","key":"x","value":1}
{"index":1,"time":20,"process":0,"type":"ok","f":"append","key":"x","value":1}
{"index":2,"time":30,"process":1,"type":"invoke","f":"elements","key":"x"}
{"index":3,"time":40,"process":1,"type":"ok","f":"elements","key":"x","value":[1]}
"#;

#[test]
fn a_plain_list_is_decided_with_and_without_a_level() {
    for options in [&[][..], &["--isolation", "serializable"]] {
        let (code, said) = judged(PLAIN_LIST, options);
        assert_eq!(code, Some(0), "{said}");
        assert!(!said.contains("unknown "), "{said}");
    }
}

#[test]
fn limits_of_time_and_memory_are_given_or_refused() {
    let (code, said) = judged(PLAIN_LIST, &["--time", "5m", "--memory", "4GiB"]);
    assert_eq!(code, Some(0), "{said}");
    for (wrong, part) in [
        (["--time", "soon"], "--time"),
        (["--memory", "1MiB"], "must be a size such as 4GiB"),
    ] {
        let (code, said) = judged(PLAIN_LIST, &wrong);
        assert_eq!(code, Some(64), "{said}");
        assert!(said.contains(part), "{said}");
    }
}

#[test]
fn assumptions_are_taken_or_refused_with_their_fields() {
    let text = std::fs::read_to_string(history("valid.edn")).unwrap();
    let (code, said) = judged(
        &text,
        &["--assume", "permits=3", "--assume", "overdraft=true"],
    );
    assert_eq!(code, Some(0), "{said}");
    for (given, part) in [
        ("permit=3", "one of bank_total, "),
        ("permits", "write FIELD=VALUE"),
        ("permits=x", "--assume permits=x: invalid type"),
    ] {
        let (code, said) = judged(&text, &["--assume", given]);
        assert_eq!(code, Some(64), "{said}");
        assert!(said.contains(part), "{said}");
    }
}

#[test]
fn every_model_is_told_to_hold_or_be_violated() {
    let valid = std::fs::read_to_string(history("valid.edn")).unwrap();
    let (code, text) = judged(&valid, &["--strongest"]);
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("holds    linearizable"), "{text}");
    assert!(text.contains("holds    pram"), "{text}");
    let stale = std::fs::read_to_string(history("stale-read.edn")).unwrap();
    let (_, text) = judged(&stale, &["--strongest", "--json"]);
    let line = text.lines().find(|line| line.starts_with('{')).unwrap();
    let report: serde_json::Value = serde_json::from_str(line).unwrap();
    assert_eq!(report["models"][0]["model"], "linearizable", "{report}");
    assert_eq!(report["models"][0]["standing"], "violated", "{report}");
    let transaction = concat!(
        r#"{"format":"tribunal-history","version":1}"#,
        "\n",
        r#"{"index":0,"time":1,"process":1,"type":"invoke","f":"txn","value":[["w","x",1]]}"#,
        "\n",
        r#"{"index":1,"time":2,"process":1,"type":"ok","f":"txn","value":[["w","x",1]]}"#,
        "\n"
    );
    let (_, text) = judged(transaction, &["--strongest"]);
    assert!(text.contains(" strict-serializable "), "{text}");
    assert!(text.contains(" read-committed "), "{text}");
}

#[test]
fn a_user_may_say_what_the_objects_are() {
    let adds = "{:process 0 :type :invoke :f :add :value 1}{:process 0 :type :ok :f :add :value 1}";
    let (code, text) = judged(adds, &["--object", "register"]);
    assert_eq!(code, Some(64), "{text}");
    assert!(
        text.contains("line 1, column 1: an add of a number does not fit"),
        "{text}"
    );
    let (code, text) = judged(adds, &["--object", "teapot"]);
    assert_eq!(code, Some(64), "{text}");
}

#[test]
fn causal_reverse_of_jepsens_is_judged_by_its_name() {
    for (name, code, said) in [
        ("causal-order.edn", 0, "valid "),
        (
            "causal-reverse.edn",
            1,
            "saw 2 but not 1, although the missing write was acknowledged",
        ),
    ] {
        let output = tribunal(&["check", &history(name), "--model", "causal-reverse"]);
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(code), "{name}: {text}");
        assert!(text.contains(said), "{name}: {text}");
    }
}

/// Judges a history with a message journal beside it: a sends 1 to b, which answers with 2.
/// `clocks` are what the four events show.
fn with_messages(clocks: [&str; 4], arguments: &[&str]) -> (Option<i32>, String) {
    let events = [
        r#""type":"send","node":"a","step":0,"message":1"#,
        r#""type":"receive","node":"b","step":0,"message":1"#,
        r#""type":"send","node":"b","step":1,"message":2"#,
        r#""type":"deliver","node":"a","step":1,"message":2"#,
    ];
    let lines = events.iter().zip(clocks);
    let lines = lines.map(|(event, clocks)| format!(r#"{{"time":1,{event}{clocks}}}"#));
    judged_beside(&lines.collect::<Vec<_>>().join("\n"), arguments)
}

fn judged_beside(events: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("sent.jsonl");
    let header = r#"{"format":"tribunal-messages","version":1,"nodes":["a","b"]}"#;
    std::fs::write(&path, format!("{header}\n{events}\n")).unwrap();
    let (history, path) = (history("exchange.jsonl"), path.display().to_string());
    let given = ["check", &history, "--messages", &path];
    let output = tribunal(&[&given, arguments].concat());
    (output.status.code(), text_of(&output))
}

#[test]
fn clocks_of_a_message_journal_are_judged_beside_its_history() {
    let lamport = [1, 2, 3, 4].map(|n| format!(r#","lamport":{n}"#));
    let back = [1, 1, 3, 4].map(|n| format!(r#","lamport":{n}"#));
    let vector = ["[1,0]", "[1,1]", "[1,2]", "[2,2]"].map(|v| format!(r#","vector":{v}"#));
    let unknowing = ["[1,0]", "[0,1]", "[0,2]", "[2,2]"].map(|v| format!(r#","vector":{v}"#));
    let hybrid = |walls: [u64; 4]| walls.map(|w| format!(r#","hybrid":[{w},0],"physical":{w}"#));
    for (checker, clocks, code) in [
        ("lamport-clocks", lamport, 0),
        ("lamport-clocks", back, 1),
        ("vector-clocks", vector, 0),
        ("vector-clocks", unknowing, 1),
        ("hybrid-clocks", hybrid([10, 20, 30, 40]), 0),
        ("hybrid-clocks", hybrid([10, 9, 30, 40]), 1),
    ] {
        let clocks = clocks.each_ref().map(String::as_str);
        let word = if code == 0 { "valid    " } else { "invalid  " };
        let (is, text) = with_messages(clocks, &["--model", checker]);
        assert_eq!(is, Some(code), "{checker}: {text}");
        assert!(text.contains(&format!("{word}{checker}")), "{text}");
        // Without a name, those that the journal is for judge too.
        let (is, text) = with_messages(clocks, &[]);
        assert_eq!(is, Some(code), "{checker}: {text}");
        assert!(text.contains(&format!("{word}{checker}")), "{text}");
        assert!(text.contains("valid    linearizable"), "{text}");
    }
}

#[test]
fn deliveries_of_a_message_journal_are_judged_beside_its_history() {
    let event = |kind: &str, node: &str, step: u8, message: u8| {
        format!(r#"{{"time":1,"type":"{kind}","node":"{node}","step":{step},"message":{message}}}"#)
    };
    let sent = [event("send", "a", 0, 1), event("send", "a", 1, 2)].join("\n");
    for (first, second, code) in [(1, 2, 0), (2, 1, 1)] {
        let delivered = [
            event("deliver", "b", 0, first),
            event("deliver", "b", 1, second),
        ];
        let events = format!("{sent}\n{}", delivered.join("\n"));
        let (is, text) = judged_beside(&events, &["--model", "causal-delivery"]);
        assert_eq!(is, Some(code), "{text}");
    }
}

#[test]
fn a_message_journal_that_is_none_is_refused_with_file_and_line() {
    let (code, text) = judged_beside(r#"{"time":1,"type":"send","node":"c","step":0}"#, &[]);
    assert_eq!(code, Some(64), "{text}");
    assert!(
        text.contains("sent.jsonl is not a message journal: line 2"),
        "{text}"
    );
    assert!(
        text.contains("node c is not listed in the header"),
        "{text}"
    );
    let (valid, missing) = (history("exchange.jsonl"), history("no-such.jsonl"));
    for (arguments, said) in [
        (vec!["--messages", &missing], "no-such.jsonl"),
        (
            vec!["--messages", &missing, &valid],
            "--messages works with one record only",
        ),
        (
            vec!["--messages", &missing, "--isolation", "serializable"],
            "cannot be used with",
        ),
    ] {
        let output = tribunal(&[&["check", &valid], &arguments[..]].concat());
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(64), "{text}");
        assert!(text.contains(said), "{text}");
    }
}

/// A history in EDN of one client, from each operation's name, outcome and value.
fn sequential_history(operations: &[(&str, &str, &str)]) -> String {
    let events = operations.iter().map(|(f, outcome, value)| {
        let argument = if *f == "dequeue" { "nil" } else { value };
        let process = u8::from(*outcome == "info");
        format!(
            "{{:process {process}, :type :invoke, :f :{f}, :value {argument}}}\n\
             {{:process {process}, :type :{outcome}, :f :{f}, :value {value}}}\n"
        )
    });
    events.collect()
}

#[test]
fn a_queue_without_a_drain_says_what_was_not_judged() {
    let start = [
        ("enqueue", "ok", "1"),
        ("enqueue", "ok", "2"),
        ("dequeue", "ok", "1"),
    ];
    let (empty, unknown) = (("dequeue", "ok", "nil"), ("dequeue", "info", "nil"));
    for (end, words) in [
        (vec![], "total-queue was not judged"),
        (vec![("dequeue", "ok", "2"), empty], "none lost"),
        (vec![unknown, empty], "may have taken 1 element"),
    ] {
        let (code, text) = judged(&sequential_history(&[&start, &end[..]].concat()), &[]);
        assert_eq!(code, Some(0), "{text}");
        assert!(text.contains(words), "{text}");
        assert_eq!(text.contains("not judged"), end.is_empty(), "{text}");
    }
}

#[test]
fn a_set_without_a_read_says_what_was_not_judged() {
    let history = sequential_history(&[("add", "ok", "1"), ("add", "ok", "2")]);
    let (_, text) = judged(&history, &["--object", "set"]);
    assert!(text.contains("set-full was not judged"), "{text}");
}

#[test]
fn an_indeterminate_call_frees_only_the_permit_of_its_own_client() {
    for (client, code) in [("a", 0), ("d", 1)] {
        let calls = format!(
            "0 acquire ok {{:client :a}}; 1 acquire ok {{:client :b}}; \
             3 release info {{:client :{client}}}; 2 acquire ok {{:client :c}}; 1 release ok"
        );
        assert_lock_verdict(&calls, "--assume permits=2", code, "semaphore");
    }
}

#[test]
fn an_indeterminate_release_may_be_late_but_needs_a_permit() {
    let (grant, other) = ("0 acquire ok {:client :a}", "1 acquire ok {:client :b}");
    let unknown = "3 release info {:client :a}";
    for (calls, code) in [
        (
            [unknown, grant, grant, other, "0 release ok", "0 release ok"],
            1,
        ),
        ([grant, unknown, "0 release ok", grant, other, other], 0),
    ] {
        assert_lock_verdict(&calls.join("; "), "--assume permits=2", code, "semaphore");
    }
}

#[test]
fn reading_back_an_own_append_does_not_dispute_the_order_of_a_list() {
    let txns = [
        "[:r 7 []] [:append 7 1] [:r 7 [1]]",
        "[:r 7 []] [:append 7 2] [:r 7 [2]]",
        "[:r 7 [1 2]]",
    ];
    let events = txns.iter().zip(0..).flat_map(|(txn, process)| {
        ["invoke", "ok"]
            .map(|kind| format!("{{:process {process} :type :{kind} :f :txn :value [{txn}]}}\n"))
    });
    let history = String::from_iter(events);
    for (level, code) in [("transactional-causal", 0), ("snapshot-isolation", 1)] {
        let (actual, output) = judged(&history, &["--isolation", level]);
        assert_eq!(actual, Some(code), "{output}");
    }
}
