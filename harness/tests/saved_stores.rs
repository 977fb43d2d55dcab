//! Histories as Jepsen and Maelstrom save them, with values of every kind.

use std::fmt::Write as _;
use std::fs;

use crate::common::{text_of, tribunal};

/// The events of sequential calls. Each line is `process f invoked → answered`, perhaps with
/// `; fields`. A line `pause` lasts ten seconds.
fn history(calls: &str) -> String {
    let (mut text, mut time) = (String::new(), 0_u64);
    for line in calls.lines().map(str::trim).filter(|it| !it.is_empty()) {
        if line == "pause" {
            time += 10_000_000_000;
            continue;
        }
        let (call, fields) = line.split_once(';').unwrap_or((line, ""));
        let (process, call) = call.split_once(' ').unwrap();
        let (f, values) = call.split_once(' ').unwrap();
        let (invoked, answered) = values.split_once('→').unwrap_or((values, values));
        let (kind, answered) = match answered.trim() {
            "timeout" => ("info", invoked),
            _ => ("ok", answered),
        };
        for (kind, value) in [("invoke", invoked), (kind, answered)] {
            time += 1_000_000;
            let event = format!(":type :{kind} :process {process} :f :{f} :value {value}");
            writeln!(text, "{{{event} :time {time} {fields}}}").unwrap();
        }
    }
    text
}

/// Checks a directory with these files. Returns the exit code and the output.
fn check(directory: &str, files: &[(&str, &str)]) -> (i32, String) {
    let folder = tempfile::tempdir().unwrap();
    let run = folder.path().join(directory).join("20260105T090000.000Z");
    fs::create_dir_all(&run).unwrap();
    for (name, text) in files {
        fs::write(run.join(name), text).unwrap();
    }
    let output = tribunal(&["check", run.to_str().unwrap()]);
    (output.status.code().unwrap(), text_of(&output))
}

#[track_caller]
fn assert_result((code, text): (i32, String), expected: i32, words: &str) {
    assert!(code == expected && text.contains(words), "{code}: {text}");
}

#[track_caller]
fn assert_edn(calls: &str, expected: i32, words: &str) {
    let result = check("test", &[("history.edn", &history(calls))]);
    assert_result(result, expected, words);
}

fn log(options: &str) -> String {
    format!(
        "2026-01-05 09:00:00,000{{GMT}}\tINFO\t[jepsen test runner] jepsen.core: Command line:\n\
         lein run test {options}\n#object[maelstrom.db$db 0x1]\n"
    )
}

#[test]
fn only_the_final_reads_of_maelstroms_counters_count() {
    let counter = |last: &str| {
        format!(
            "0 add 3\n1 read nil → 0\npause\n0 read nil → 3; :final? true\n1 read nil → {last}; :final? true"
        )
    };
    assert_edn(&counter("3"), 0, "Maelstrom's workload");
    assert_edn(&counter("0"), 1, "did not converge");
    assert_edn("0 add 3\n1 read nil → 0; :final? true", 1, "convergence");
    // The read before the pause does not take the place of the final one.
    assert_edn(&counter("timeout"), 0, "convergence");

    // The same marks in another suite of Jepsen excuse no stale read.
    let files = [
        ("history.edn", &*history(&counter("3"))),
        (
            "jepsen.log",
            "INFO jepsen.core: Running test:\n{:name \"etcd\"}",
        ),
    ];
    assert_result(check("etcd", &files), 1, "linearizable");
}

#[test]
fn a_store_without_marks_or_times_is_recognised_by_its_directory() {
    let text = |last: &str| {
        format!(
            "0\t:invoke\t:add\t1\n0\t:ok\t:add\t1\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\t[]\n\
             0\t:invoke\t:read\tnil\n0\t:ok\t:read\t[1]\n1\t:invoke\t:read\tnil\n1\t:ok\t:read\t{last}\n"
        )
    };
    assert_result(check("g-set", &[("history.txt", &text("[1]"))]), 0, "g-set");
    assert_result(check("g-set", &[("history.txt", &text("[]"))]), 1, "lost");
    assert_result(
        check("other", &[("history.txt", &text("[1]"))]),
        1,
        "linearizable",
    );
}

#[test]
fn transactions_are_judged_at_the_level_of_the_command_line() {
    let stale = history("0 txn [[:w 1 1]]\n1 txn [[:r 1 nil]]\n1 txn [[:r 1 nil]] → [[:r 1 1]]");
    let at = |options: &str| {
        let log = log(&format!("-w txn-rw-register --bin x {options}"));
        check("renamed", &[("history.edn", &stale), ("jepsen.log", &log)])
    };
    assert_result(
        at("--consistency-models read-committed"),
        0,
        "at read-committed",
    );
    assert_result(
        at("--consistency-models=PL-2,PL-SS"),
        1,
        "at strict-serializable",
    );
    assert_result(
        at("-- --consistency-models read-committed"),
        1,
        "at strict-serializable",
    );
    assert_result(
        at("--consistency-models serializable,strong-snapshot-isolation"),
        64,
        "neither implies the other",
    );
    assert_result(
        at("--consistency-models read-committed,serialisable"),
        64,
        "unknown consistency model \"serialisable\"",
    );
}

#[test]
fn a_lost_update_violates_the_models_that_forbid_it() {
    let lost = history(
        "0 txn [[:r 1 nil] [:w 1 1]]\n1 txn [[:r 1 nil] [:w 1 2]]\n1 txn [[:r 1 nil]] → [[:r 1 2]]",
    );
    for (model, code) in [
        ("read-atomic", 0),
        ("cursor-stability", 1),
        ("update-atomic", 1),
        ("cursor-stability,update-atomic", 1),
        ("parallel-snapshot-isolation", 1),
    ] {
        let log = log(&format!(
            "-w txn-rw-register --bin x --consistency-models {model}"
        ));
        let output = check("renamed", &[("history.edn", &lost), ("jepsen.log", &log)]);
        let strictest = model.rsplit(',').next().unwrap();
        assert_result(output, code, &format!("at {strictest}"));
    }
}

#[test]
fn an_answer_of_the_wrong_type_does_not_change_the_workload() {
    let list = history("0 write [0 1]\n0 write [0 2]\n0 read [0 nil] → [0 [1 2]]");
    assert_result(check("lin-kv", &[("history.edn", &list)]), 1, "lin-kv");
    let sum = history("0 add 1\n0 add 2\n0 read nil → 3");
    assert_result(
        check("g-set", &[("history.edn", &sum)]),
        64,
        "must be a set",
    );
}

#[test]
fn a_poll_of_kafka_continues_where_the_last_one_ended() {
    let sent: String = (0..3)
        .map(|n| format!("0 send [[:send \"a\" {n}]] → [[:send \"a\" [{n} {n}]]]\n"))
        .collect();
    let polls = |between: &str| {
        format!(
            "{sent}1 assign [\"a\"]\n1 poll [[:poll]] → [[:poll {{\"a\" [[0 0]]}}]]\n{between}\n\
             1 poll [[:poll]] → [[:poll {{\"a\" [[2 2]]}}]]"
        )
    };
    assert_edn(&polls(""), 1, "skips message 1 at offset 1");
    assert_edn(&polls("1 assign [\"a\" \"b\"]"), 1, "skips message 1");
    // Another consumer has committed offset 1 meanwhile.
    let other = "1 assign [\"b\"]\n2 assign [\"a\"]\n2 poll [[:poll]] → [[:poll {\"a\" [[1 1]]}]]\n1 assign [\"a\"]";
    assert_edn(&polls(other), 0, "none lost");
    assert_edn(
        &polls("1 assign [\"b\"]\n1 assign [\"a\"]"),
        2,
        "never polled",
    );
}

#[test]
fn kafka_messages_that_nobody_polled_and_skipped_transactions_prevent_a_pass() {
    let sent = "0 send [[:send 1 7]] → [[:send 1 [0 7]]]\n0 send [[:send 1 8]] → [[:send 1 [1 8]]]";
    let poll = "1 poll [[:poll]] → [[:poll {1 [[1 8]]}]]";
    assert_edn(&format!("{sent}\n1 assign [1]\n{poll}"), 2, "never polled");
    assert_edn(
        &format!("{sent}\n1 assign [1]; :seek-to-beginning? true\n{poll}"),
        1,
        "lost-message",
    );
    let mixed = "1 txn [[:poll] [:send 1 9]] → [[:poll {1 [[0 7]]}] [:send 1 [2 9]]]";
    assert_edn(&format!("{sent}\n{mixed}\n{poll}"), 2, "1 × txn");
}

#[test]
fn the_log_of_an_interrupted_run_has_no_final_reads() {
    let events =
        "0 :invoke :broadcast 1\n0 :ok :broadcast 1\n1 :invoke :read nil\n1 :ok :read []\n";
    let begun = format!("{}{events}", log("-w broadcast"));
    assert_result(check("run", &[("jepsen.log", &begun)]), 2, "convergence");
    let complete = format!("{begun}INFO jepsen.core: Run complete, writing\n");
    assert_result(check("run", &[("jepsen.log", &complete)]), 1, "lost");
}

#[test]
fn a_counter_that_does_not_exist_yet_is_zero() {
    let calls = "0 read [7 nil]\n0 add [7 3]\n0 read [7 nil] → [7 3]";
    assert_edn(calls, 0, "within their bounds");
    assert_edn(&format!("{calls}\n0 read [7 nil]"), 1, "counter");
}

#[test]
fn an_echo_is_compared_with_its_request() {
    assert_edn(
        "0 echo \"a\" → {:type \"echo_ok\" :echo \"a\"}",
        0,
        "1 echo",
    );
    assert_edn(
        "0 echo \"a\" → {:type \"echo_ok\" :echo \"b\"}",
        1,
        "wrong-echo",
    );
    assert_edn("0 echo \"a\" → {:type \"echo_ok\"}", 1, "wrong-echo");
}

/// Values that differ from each other, although some look alike.
const VALUES: [&str; 18] = [
    "1",
    "\"1\"",
    "1.0",
    "1.5",
    "true",
    "\"true\"",
    ":true",
    "nil",
    "\"null\"",
    "[1 2 3]",
    "\"[1,2,3]\"",
    "{:a 1}",
    "{\"a\" 1}",
    "{1 1}",
    "{\"1\" 1}",
    "18446744073709551615N",
    "36893488147419103232N",
    "36893488147419103233N",
];

#[test]
#[ignore = "slow"]
fn a_register_holds_any_value_and_tells_it_from_every_other() {
    let folder = tempfile::tempdir().unwrap();
    let mut files = Vec::new();
    for (w, written) in VALUES.iter().enumerate() {
        for (r, read) in VALUES.iter().enumerate() {
            let calls = format!("0 write {read}\n0 write {written}\n1 read nil → {read}");
            let file = folder.path().join(format!("{w}-{r}.edn"));
            fs::write(&file, history(&calls)).unwrap();
            files.push((file.display().to_string(), w == r));
        }
    }
    let names = files.iter().map(|(name, _)| name.as_str());
    let text = text_of(&tribunal(
        &["check"].into_iter().chain(names).collect::<Vec<_>>(),
    ));
    for (name, is_valid) in &files {
        let line = text
            .lines()
            .find(|line| line.contains(name))
            .unwrap_or_default();
        let word = if *is_valid { "valid " } else { "invalid " };
        assert!(line.starts_with(word), "{name}: {line}");
    }
}

#[test]
fn nil_is_the_absent_register_in_a_compare_and_set() {
    assert_edn("0 read nil\n0 cas [nil 8]\n1 read nil → 8", 0, "valid");
    assert_edn(
        "0 cas [nil 8]\n1 cas [8 nil]\n0 read nil\n1 cas [nil 9]",
        0,
        "valid",
    );
    assert_edn("0 cas [nil 8]\n1 cas [nil 9]", 1, "from nothing to 9");
    assert_edn("0 cas [nil 8]\n1 read nil", 1, "invalid");
}

#[test]
fn transactions_write_lists_to_registers() {
    let write = "0 txn [[:w :x [1 2]]]\n";
    assert_edn(
        &format!("{write}1 txn [[:r :x nil]] → [[:r :x [1 2]]]"),
        0,
        "rw-register",
    );
    assert_edn(
        &format!("{write}1 txn [[:r :x nil]] → [[:r :x [2 1]]]"),
        1,
        "rw-register",
    );
}

#[test]
fn pairs_are_identifiers_but_never_guessed_to_be_values() {
    assert_edn(
        "0 generate nil → [\"n1\" 1]\n0 generate nil → [\"n2\" 1]",
        0,
        "valid",
    );
    assert_edn(
        "0 generate nil → [\"n1\" 1]\n0 generate nil → [\"n1\" 1]",
        1,
        "[\"n1\",1]",
    );
    assert_edn("0 write [1 2]\n0 read nil → [1 2]", 64, ":key");
    assert_edn(
        "0 write [1 2]; :key :x\n0 read nil → [1 2]; :key :x",
        0,
        "valid",
    );
}

#[test]
fn events_may_be_vectors() {
    let events = "[0 :invoke :write 1]\n[0 :ok :write 1]\n[:nemesis :info :start nil]\n[1 :invoke :read nil]\n[1 :ok :read 2]";
    for text in [events.to_owned(), format!("[{events}]")] {
        assert_result(check("test", &[("history.edn", &text)]), 1, "linearizable");
    }
}

#[test]
fn errors_and_other_messages_of_text_logs_are_no_events_but_damaged_events_are_refused() {
    let begun = "0\t:invoke\t:write\t1\n0\t:info\t:write\t1\tindeterminate: jepsen.util$timeout {:a\n 1 :b\n :type :info}\n";
    let read = "1\t:invoke\t:read\tnil\n1\t:ok\t:read\t1\n";
    let text = |text: &str| check("test", &[("history.txt", text)]);
    assert_result(text(&format!("{begun}{read}")), 0, "not events: 2");
    assert_result(text(&format!("{begun}{read}1\t:inv")), 64, "line 7");

    let logged = |line: &str| {
        format!("2026-01-05 09:00:01,000{{GMT}}\tINFO\t[jepsen worker 1] jepsen.print: {line}\n")
    };
    let lines = [
        "Waiting for 5 nodes",
        "0\t:invoke\t:write\t1",
        "0\t:ok\t:write\t1",
        "1\t:invoke\t:read\tnil",
        "1\t:ok\t:read\tnil",
    ];
    let log = lines.map(logged).join(" :nemesis\n");
    assert_result(check("test", &[("jepsen.log", &log)]), 1, "linearizable");
}

#[test]
fn our_own_format_takes_documents_and_other_fields_but_no_misspelled_ones() {
    let with = |answer: &str| {
        let text = format!(
            r#"{{"format":"tribunal-history","version":2}}
{{"index":0,"time":1,"process":0,"type":"invoke","f":"cas","key":"k","value":[null,{{"a":1,"b":[2]}}],"trace":"x"}}
{{"index":1,"time":2,"process":0,"type":"ok","f":"cas","key":"k"}}
{{"index":2,"time":3,"process":0,"type":"invoke","f":"read","key":"k"}}
{{"index":3,"time":4,"process":0,"type":"ok","f":"read","key":"k",{answer}}}
"#
        );
        check("test", &[("history.jsonl", &text)])
    };
    assert_result(
        with(r#""value":{"b":[2],"a":1}"#),
        0,
        "field trace (1 event, first at line 2)",
    );
    assert_result(with(r#""value":{"a":1}"#), 1, r#"{"a":1}"#);
    assert_result(
        with(r#""vaule":{"a":1,"b":[2]}"#),
        64,
        "did you mean `value`",
    );
    assert_result(
        with(r#""value":36893488147419103233"#),
        64,
        "write it as a string",
    );
}

#[test]
fn an_initial_zero_is_suggested_although_zero_is_also_written() {
    assert_edn(
        "0 read nil → 0\n0 write 2\n0 write 0\n0 read nil → 0",
        1,
        "--assume initial=0",
    );
    let (code, text) = check(
        "test",
        &[(
            "history.edn",
            &history("0 write 0\n0 write 2\n0 read nil → 0"),
        )],
    );
    assert!(code == 1 && !text.contains("--assume"), "{text}");
}
