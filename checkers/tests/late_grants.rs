//! Grants and renewals that arrive after their lease may have ended are a gap.

use serde_json::{Value as Json, json};
use tribunal_results::history::journal;
use tribunal_results::verdict::gap::Gap;
use tribunal_results::{RunRecord, Validity};

use crate::random::{Lcg, check};

/// The process, the operation, and its invocation and completion in milliseconds.
type Step = (u64, &'static str, u64, u64);

const LEASE_MS: u64 = 1_000;
const CHECKERS: [&str; 2] = ["mutual-exclusion", "semaphore"];

/// The steps as a run of a lock or of a semaphore with one permit, followed by two timely holds.
fn record(checker: &str, steps: &[Step]) -> RunRecord {
    let end = steps.iter().map(|step| step.3).max().unwrap() + 2 * LEASE_MS;
    let timely = [
        (8, "acquire"),
        (8, "release"),
        (9, "acquire"),
        (9, "release"),
    ];
    let timely = timely.into_iter().zip((end..).step_by(10));
    let timely = timely.map(|((process, f), at)| (process, f, at, at + 1));
    let mut events = Vec::new();
    for (process, f, invoked, completed) in steps.iter().copied().chain(timely) {
        let answer = match f {
            "release" if checker == "semaphore" => json!({ "permits": 1 }),
            "release" => Json::Null,
            _ if checker == "semaphore" => json!({ "token": process, "lease_ms": LEASE_MS }),
            _ => json!({ "lease_ms": LEASE_MS }),
        };
        let (f, argument) = match (checker, f) {
            ("semaphore", "acquire") => ("acquire-permits", json!({ "permits": 1 })),
            ("semaphore", _) => ("release-permits", json!({ "permits": 1 })),
            (_, "acquire") => ("try-acquire", Json::Null),
            _ => (f, Json::Null),
        };
        for (ms, kind, value) in [(invoked, "invoke", argument), (completed, "ok", answer)] {
            events.push(json!({
                "time": ms * 1_000_000, "process": process, "type": kind, "f": f, "key": "a",
                "value": value,
            }));
        }
    }
    events.sort_by_key(|event| event["time"].as_u64());
    let mut text = r#"{"format":"tribunal-history","version":2}"#.to_owned();
    for (index, mut event) in events.into_iter().enumerate() {
        event["index"] = index.into();
        text += &format!("\n{event}");
    }
    let mut record = RunRecord::from(journal::read(text.as_bytes()).unwrap().history);
    record.is_run = true;
    record
}

fn gap(checker: &str, record: &RunRecord) -> Option<Gap> {
    let mut verdict = check(checker, record);
    assert_eq!(verdict.validity, Validity::Valid, "{verdict:?}");
    verdict.gaps.pop()
}

#[test]
fn overlapping_late_grants_keep_a_run_without_faults_from_passing() {
    for checker in CHECKERS {
        let steps = [(0, "acquire", 0, 3_000), (1, "acquire", 100, 3_010)];
        let mut record = record(checker, &steps);
        for is_run in [true, false] {
            record.is_run = is_run;
            let gap = gap(checker, &record).unwrap();
            assert!(gap.text.starts_with("2 late grants"), "{gap}");
            assert!(gap.text.contains("1 possible overlap"), "{gap}");
            assert_eq!(gap.is_required, is_run);
        }
    }
}

#[test]
fn a_semaphore_with_enough_permits_has_no_overlap() {
    let steps = [(0, "acquire", 0, 3_000), (1, "acquire", 100, 3_010)];
    let mut record = record("semaphore", &steps);
    record.assume.permits = 2;
    assert!(!gap("semaphore", &record).unwrap().is_required);
}

#[test]
fn a_late_renewal_counts_and_a_timely_one_proves_the_hold() {
    let checker = "mutual-exclusion";
    let steps = [(0, "acquire", 0, 10), (0, "renew", 500, 2_000)];
    let late = gap(checker, &record(checker, &steps)).unwrap();
    assert!(late.text.starts_with("1 late grant or renewal"), "{late}");
    let steps = [(0, "acquire", 0, 2_000), (0, "renew", 2_010, 2_020)];
    assert_eq!(gap(checker, &record(checker, &steps)), None);
}

/// Clients wait for their turn at a correct service. Some never release, and answers take up to
/// 400 ms.
#[test]
fn late_grants_of_a_correct_service_are_counted_but_not_required() {
    for seed in 0..300 {
        let mut rng = Lcg::new(seed);
        let (mut steps, mut late, mut free_at) = (Vec::new(), 0, 3_000);
        for process in 10..20 {
            let invoked = free_at - 1 - rng.below(2_000);
            let answered = free_at + rng.below(400);
            steps.push((process, "acquire", invoked, answered));
            // The lease is shortened by a millisecond for rounding.
            late += usize::from(answered - invoked >= LEASE_MS - 1);
            free_at += LEASE_MS;
            if rng.percent(70) {
                let released = answered + 1 + rng.below(400);
                steps.push((process, "release", released, released + 1));
                free_at = released + 2;
            }
        }
        for checker in CHECKERS {
            let mut record = record(checker, &steps);
            record.assume.clock_drift_ppm = 0;
            let gap = gap(checker, &record);
            assert_eq!(gap.is_some(), late > 0, "seed {seed}");
            if let Some(gap) = gap {
                assert!(
                    gap.text.starts_with(&format!("{late} late")),
                    "seed {seed}: {gap}"
                );
                assert!(
                    !gap.text.contains("overlap") && !gap.is_required,
                    "seed {seed}: {gap}"
                );
            }
        }
    }
}
