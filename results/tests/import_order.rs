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
