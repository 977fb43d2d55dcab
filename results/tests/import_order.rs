//! Imports whose order, times, log prefixes or drains could be misread.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tribunal_results::{Call, import};

use crate::import::{read, refusal, shown};

/// Logs each `(process, start, end)` as two adjacent events.
fn log_calls(calls: &[(u64, i64, i64)]) -> String {
    let pairs = calls.iter().map(|(process, start, end)| {
        format!(
            "{{:process {process} :type :invoke :f :read :time {start}}}\n\
             {{:process {process} :type :ok :f :read :time {end}}}"
        )
    });
    pairs.collect::<Vec<_>>().join("\n")
}

fn precedes(a: &Call, b: &Call) -> bool {
    a.returned().is_some_and(|end| end < b.invoked.index)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn calls_that_were_logged_late_follow_their_times(
        steps in vec((0..4_usize, 0..4_i64, 0..4_i64), 1..12),
    ) {
        // The first call of the file is the last by time.
        let mut logged = vec![(9, 100, 101)];
        let mut clocks = [0_i64; 4];
        for (process, pause, duration) in steps {
            let start = clocks[process] + pause;
            clocks[process] = start + duration;
            logged.push((process as u64, start, start + duration));
        }
        let handovers: Vec<_> = logged.iter().enumerate()
            .filter(|(at, b)| logged[..*at].iter().any(|a| a.0 == b.0 && a.2 == b.1))
            .map(|(_, call)| *call)
            .collect();
        let is_coarse = handovers.iter().any(|a| handovers.iter().any(|b| a.0 != b.0 && a.1 == b.1));
        let result = import::read(log_calls(&logged).as_bytes(), None, None);
        prop_assert_eq!(result.is_err(), is_coarse);
        if let Ok(imported) = result {
            let mut calls = imported.history.calls().to_vec();
            calls.sort_by_key(|call| call.process);
            logged.sort_by_key(|call| call.0);
            prop_assert_eq!(calls.len(), logged.len());
            for (i, a) in logged.iter().enumerate() {
                prop_assert_eq!(calls[i].invoked.time, a.1.unsigned_abs());
                for (j, b) in logged.iter().enumerate() {
                    let expected = if a.0 == b.0 { i < j } else { a.2 < b.1 };
                    prop_assert_eq!(precedes(&calls[i], &calls[j]), expected);
                }
            }
        }
    }
}

#[test]
fn the_order_stays_unless_times_contradict_a_precedence() {
    let tied = read("jepsen-edn", &log_calls(&[(0, 1, 2), (1, 2, 3)])).history;
    assert!(precedes(&tied.calls()[0], &tied.calls()[1]));
    let set_back = read("jepsen-edn", &log_calls(&[(0, 1, 2), (1, 5, 4), (0, 6, 7)])).history;
    assert!(precedes(&set_back.calls()[1], &set_back.calls()[2]));
    let text = "{:process 0 :type :invoke :f :read :time 2}
                {:process 1 :type :invoke :f :read :time 1}";
    assert_eq!(
        read("jepsen-edn", text).notes,
        ["times that ran backwards and were set to the previous time: 1"]
    );
}

#[test]
fn times_that_give_no_order_are_rejected() {
    for (calls, cause) in [
        ([(0, 5, 6), (0, 3, 4)], "p0 runs backwards, from 6 to 3"),
        ([(0, 5, -1), (1, 3, -1)], "line 2, column 1 has no time"),
        ([(0, 5, 5), (1, 3, 3)], "completions repeat the times"),
    ] {
        let error = refusal("jepsen-edn", &log_calls(&calls));
        assert!(
            error.starts_with("line 3") && error.contains(cause),
            "{error}"
        );
    }
}

#[test]
fn completions_without_invocations_follow_their_times() {
    let text = r#"{"process":0,"type":"ok","f":"write","value":1,"time":9}
                  {"process":1,"type":"ok","f":"write","value":2,"time":2}
                  {"process":1,"type":"ok","f":"write","value":3,"time":4}"#;
    let history = read("jepsen-json", text).history;
    assert!(!precedes(&history.calls()[0], &history.calls()[2]));
}

#[test]
fn fences_move_with_their_calls() {
    let first = "{:process 0 :type :invoke :f :acquire :time 1}
                 {:process 0 :type :ok :f :acquire :value {:fence 7} :time 2}";
    let second = "{:process 1 :type :invoke :f :acquire :time 3}
                  {:process 1 :type :ok :f :acquire :value {:fence 8} :time 4}";
    let [sorted, late] = [[first, second], [second, first]].map(|calls| {
        read("jepsen-edn", &calls.join("\n"))
            .lock_history()
            .unwrap()
    });
    assert_eq!(sorted.history, late.history);
}

#[test]
fn events_are_read_after_any_log_prefix() {
    for prefix in [
        "2030-01-01 10:00:01,000{GMT}\tINFO\t[jepsen worker 0] jepsen.util: [ 1000 ]",
        "INFO jepsen.util - [1000]",
        "INFO jepsen.util - 1000",
        "INFO jepsen.print: [node a] 10:00:01.5",
        "[2030-01-01 10:00:01] [INFO] jepsen.print:",
        "10:00:01.000 [worker 0] INFO j.util -",
        "2030-01-01T10:00:01Z",
        "[ 1.5 ]",
    ] {
        let text = format!(
            "{prefix} 0 :invoke :write 1\n{prefix} :nemesis :info :start nil\n\
             INFO jepsen.core - waiting for: 0 :invoke :write 1\n{prefix} 0 :ok :write 1"
        );
        let imported = import::read(text.as_bytes(), None, None).expect(prefix);
        assert_eq!(
            shown(&imported),
            ["p0 write register = 1 -> ok"],
            "{prefix}"
        );
    }
}

#[test]
fn times_in_logs_are_not_ignored() {
    let late = "[5] 0 :invoke :read\n[6] 0 :ok :read\n[3] 1 :invoke :read\n[4] 1 :ok :read";
    assert_eq!(read("porcupine", late).history.calls()[0].process, 1);
    let log = |start: &str, end: &str| format!("{start} 0 :invoke :read\n{end} 0 :ok :read");
    read("porcupine", &log("10:00:05,002", "10:00:05,001"));
    read("porcupine", &log("23:59:59", "00:00:01"));
    let [summer, winter] = ["02:59:59 INFO jepsen.util -", "02:00:00 INFO jepsen.util -"];
    read("porcupine", &log(summer, winter));
    let error = refusal("porcupine", &log("10:00:05,000", "10:00:03,000"));
    assert!(error.starts_with("line 2: the timestamps"), "{error}");
}

#[test]
fn logs_without_readable_events_are_rejected() {
    for (text, cause) in [
        ("INFO jepsen.core - starting", "no events"),
        ("INFO jepsen.util - [ 1 ] 0 :okay :read", "the second word"),
    ] {
        let error = refusal("porcupine", text);
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_drain_with_a_status_is_empty_only_after_its_dequeues() {
    for (argument, dequeue, status, outcome) in [
        ("nil", ":exhausted", ":exhausted", "ok []"),
        ("nil", "nil", "\"empty\"", "ok []"),
        ("[7 nil]", "[7 :empty]", "[7 :exhausted]", "ok []"),
        ("nil", ":timeout", ":exhausted", "info unknown"),
        ("nil", ":exhausted", ":timeout", "info unknown"),
        ("nil", ":exhausted", "3", "info unknown"),
    ] {
        let text = format!(
            "0 :invoke :drain {argument}\n0 :invoke :dequeue {argument}\n\
             0 :fail :dequeue {dequeue}\n0 :ok :drain {status}\n0 :invoke :drain {argument}"
        );
        let calls = shown(&read("porcupine", &text));
        assert!(calls[0].ends_with(outcome), "{text}: {calls:?}");
    }
    for others in ["", "1 :invoke :dequeue nil\n1 :ok :dequeue 2\n"] {
        let text = format!("0 :invoke :drain nil\n{others}0 :ok :drain :exhausted");
        assert!(read("porcupine", &text).history.calls()[0].is_info());
    }
    let pair = read("porcupine", "0 :invoke :drain [7 nil]\n0 :ok :drain [7 8]");
    assert!(shown(&pair)[0].ends_with("ok [7, 8]"));
}

#[test]
fn a_drain_may_log_dequeues_under_its_own_process() {
    let start = "0 :invoke :drain nil\n0 :invoke :dequeue nil\n0 :ok :dequeue 5\n0 :ok :drain";
    let calls = shown(&read("porcupine", &format!("{start} :exhausted")));
    assert!(calls[0].ends_with("ok []"), "{calls:?}");
    assert!(calls[1].starts_with("p1 dequeue"), "{calls:?}");
    let error = refusal("porcupine", &format!("{start} [5]"));
    assert!(error.contains("must end with a status"), "{error}");
}

#[test]
fn a_drain_may_log_only_the_completions_of_its_dequeues() {
    let start = "0 :invoke :drain nil\n0 :ok :dequeue 1\n0 :invoke :drain nil\n0 :ok :dequeue 2\n";
    let calls = shown(&read(
        "porcupine",
        &format!("{start}0 :ok :drain :exhausted"),
    ));
    assert!(
        calls.len() == 1 && calls[0].ends_with("ok [1, 2]"),
        "{calls:?}"
    );
    let error = refusal("porcupine", &format!("{start}0 :fail :drain :exhausted"));
    assert!(error.contains("must end as :ok"), "{error}");
    assert!(read("porcupine", start).partial);
}

#[test]
fn an_indeterminate_call_may_repeat_the_time_of_its_invocation() {
    let text = "{:process 0 :type :invoke :f :write :value 1 :time 10}
                {:process 1 :type :invoke :f :read :value nil :time 20}
                {:process 1 :type :ok :f :read :value 1 :time 30}
                {:process 0 :type :info :f :write :value 1 :time 10}";
    assert_eq!(read("jepsen-edn", text).history.calls().len(), 2);
}
