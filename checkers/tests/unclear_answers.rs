//! Answers whose meaning the suite does not state are gaps.

use serde_json::{Value as Json, json};
use tribunal_results::history::journal;
use tribunal_results::{RunRecord, Validity};

use crate::random::check;

/// Each call has its process, its two times in milliseconds, its operation, its argument, its ending, and the
/// answer or the code of its error.
fn record(calls: &str) -> RunRecord {
    let mut events = Vec::new();
    for call in calls.split(';') {
        let words = Vec::from_iter(call.split_whitespace());
        let parse = |at: usize| serde_json::from_str::<Json>(words[at]).unwrap();
        let event = |at: usize, kind: &str| {
            let time = parse(at).as_u64().unwrap() * 1_000_000;
            json!({ "process": parse(0), "time": time, "type": kind, "f": words[3], "key": "a", "value": parse(4) })
        };
        let mut end = event(2, words[5]);
        match words[5..] {
            ["ok", _] => end["value"] = parse(6),
            [_, code] => end["error"] = json!({ "code": code }),
            _ => {}
        }
        events.extend([event(1, "invoke"), end]);
    }
    events.sort_by_key(|event| event["time"].as_u64());
    let mut text = r#"{"format":"tribunal-history","version":2}"#.to_owned();
    for (index, mut event) in events.into_iter().enumerate() {
        event["index"] = index.into();
        text += &format!("\n{event}");
    }
    RunRecord {
        is_run: true,
        ..journal::read(text.as_bytes()).unwrap().history.into()
    }
}

/// Whether the gap with this subject is required; `None` if there is none.
fn find_gap(checker: &str, subject: &str, calls: &str) -> Option<bool> {
    let mut gaps = check(checker, &record(calls)).gaps.into_iter();
    gaps.find(|gap| gap.subject.as_deref() == Some(subject))
        .map(|gap| gap.is_required)
}

#[test]
fn a_plain_refusal_is_a_gap_only_if_the_value_certainly_matched() {
    for (calls, expected) in [
        ("1 20 30 cas [5,6] fail status-409", Some(false)),
        ("1 20 30 cas [5,6] fail mismatch", Some(false)),
        ("1 20 30 cas [5,6] fail refusal", Some(false)),
        ("1 20 30 cas [5,6] fail key-does-not-exist", Some(false)),
        ("1 20 30 cas [5,6] fail txn-conflict", None),
        ("1 20 30 cas [4,6] fail status-409", None),
        ("1 9 30 cas [5,6] fail status-409", None),
        ("1 20 30 cas [5,6] fail status-503", None),
        (
            "1 20 30 cas [5,6] fail standby; 2 40 50 write 7 fail standby",
            None,
        ),
        (
            "1 20 30 cas [5,6] fail status-409; 2 25 50 write 7 ok",
            None,
        ),
        ("1 20 30 cas [5,6] fail status-409; 2 6 7 write 7 ok", None),
        (
            "1 20 30 cas [5,6] fail status-409; 2 1 2 write 7 info timeout",
            None,
        ),
    ] {
        assert_eq!(
            find_gap(
                "stats",
                "refused cas",
                &format!("0 5 10 write 5 ok; {calls}")
            ),
            expected,
            "{calls}"
        );
    }
}

#[test]
fn a_renewal_without_a_lease_prevents_a_pass_if_the_verdict_depends_on_it() {
    let grant = |process: u64, at: u64| {
        format!(r#"{process} {at} {at} try-acquire null ok {{"lease_ms":500}}"#)
    };
    for (calls, next_grant, expected) in [
        ("0 400 401 renew null ok", 600, Some(true)),
        ("0 400 401 renew null ok", 950, Some(false)),
        (
            "0 400 401 renew null ok; 0 550 700 release null ok",
            600,
            Some(false),
        ),
        ("0 400 401 renew null fail status-409", 600, None),
        (r#"0 400 401 renew null ok {"lease_ms":100}"#, 600, None),
    ] {
        let calls = format!("{}; {calls}; {}", grant(0, 1), grant(1, next_grant));
        assert_eq!(
            find_gap("mutual-exclusion", "renewals without a lease", &calls),
            expected,
            "{calls}"
        );
    }
}

#[test]
fn a_refusal_within_a_lease_without_a_token_is_undecided() {
    let grant =
        r#"0 1 2 try-acquire null ok {"lease_ms":500}; 0 3 4 renew null ok {"lease_ms":500}"#;
    for operation in ["release", "renew"] {
        for (at, expected) in [(100, Validity::Unknown), (600, Validity::Valid)] {
            let calls = format!("{grant}; 0 {at} {at} {operation} null fail precondition-failed");
            assert_eq!(
                check("leases", &record(&calls)).validity,
                expected,
                "{calls}"
            );
        }
    }
}

#[test]
fn ambiguous_answers_prevent_a_pass_if_they_outnumber_the_successes() {
    let one = "0 1 2 write 1 ok; 1 3 4 write 2 info ambiguous-answer";
    let two = format!("{one}; 2 5 6 write 3 info ambiguous-answer");
    assert_eq!(
        [one, &two].map(|it| find_gap("stats", "ambiguous answers to write", it)),
        [Some(false), Some(true)]
    );
}

#[test]
fn a_grant_that_lacks_the_usual_token_is_a_gap() {
    for (first, expected) in [(r#"{"token":1}"#, Some(false)), ("null", None)] {
        let calls = format!(
            "0 1 2 try-acquire null ok {first}; 0 3 4 release null ok; 1 5 6 try-acquire null ok"
        );
        assert_eq!(
            find_gap("mutual-exclusion", "grants without a token", &calls),
            expected
        );
    }
}

#[test]
fn the_lease_of_a_permit_counts_without_a_token() {
    let grant = |process: u64, at: u64| {
        format!(r#"{process} {at} {at} acquire-permits {{"permits":1}} ok {{"lease_ms":500}}"#)
    };
    let count = |at| {
        check(
            "semaphore",
            &record(&format!("{}; {}", grant(0, 1), grant(1, at))),
        )
        .anomalies_total
    };
    assert_eq!([count(300), count(600)], [1, 0]);
}

#[test]
fn an_unlisted_404_for_a_written_key_prevents_a_pass() {
    for (write, expected) in [
        ("0 1 2 write 5 ok", Some(true)),
        ("0 1 9 write 5 ok", None),
        ("0 1 2 write 5 info timeout", None),
    ] {
        assert_eq!(
            find_gap(
                "stats",
                "missing objects",
                &format!("{write}; 1 3 4 read null fail status-404")
            ),
            expected
        );
    }
}
