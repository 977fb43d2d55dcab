//! What an anomaly shows of its cause: late releases, diverged replicas, and conflicting changes.

use serde_json::{Value as Json, json};
use tribunal_checkers::custom::CustomSpec;
use tribunal_checkers::{Budget, FaultsAndLeaders, find, judge};
use tribunal_results::{Anomaly, Answer, LockGrant, Operation, Outcome, RunRecord, Scalar};

use crate::custom::{self, answer, ok, refuse, returns};
use crate::random::{Lcg, Timed, failed, rounds, timeline, told, unknown};

const DONE: Outcome = Outcome::Ok(Answer::Done);

/// The times are in milliseconds. Client 0 uses n1, and client 1 uses n2.
fn timed(process: u64, (from, to): (u64, u64), operation: Operation, outcome: Outcome) -> Timed {
    Timed {
        process,
        call: from * 1_000_000,
        ret: to * 1_000_000,
        operation,
        outcome,
    }
}

fn headline(checker: &str, name: &str, ops: &[Timed]) -> Anomaly {
    let mut record = RunRecord::from(timeline(ops));
    record.assume.permits = 1;
    let mut verdict = judge(find(checker).unwrap(), &record, Budget::default());
    FaultsAndLeaders::of(&record.history).annotate(&mut verdict);
    assert_eq!(verdict.summary, verdict.anomalies[0].sentence);
    let anomaly = verdict
        .anomalies
        .into_iter()
        .find(|anomaly| anomaly.name == name)
        .unwrap();
    assert!(!anomaly.is_unconfirmed());
    anomaly.anomaly
}

fn grant(process: u64, time: u64, token: u64) -> Timed {
    let granted = Outcome::Ok(Answer::Grant(LockGrant {
        token,
        lease_ms: 100,
    }));
    timed(
        process,
        (time, time + 5),
        Operation::TryAcquire { lock: "a".into() },
        granted,
    )
}

fn release(process: u64, times: (u64, u64), token: u64, outcome: Outcome) -> Timed {
    timed(
        process,
        times,
        Operation::Release {
            lock: "a".into(),
            token,
        },
        outcome,
    )
}

#[test]
fn a_double_hold_shows_a_late_release_and_no_other() {
    for [a, b, c] in [[1, 2, 3], [LockGrant::NO_TOKEN; 3]] {
        let expired = Some("its lease had expired by 0.115 s");
        let cases = [
            (vec![release(0, (210, 215), a, DONE)], expired),
            (vec![release(0, (50, 215), a, DONE)], expired),
            (vec![release(0, (210, 400), a, unknown())], expired),
            (
                vec![
                    release(0, (20, 25), a, DONE),
                    release(0, (210, 215), a, DONE),
                ],
                Some("no such hold"),
            ),
            (vec![release(0, (210, 215), a, failed())], None),
            (vec![release(0, (150, 155), a, DONE)], None),
            (vec![release(0, (230, 235), a, DONE)], None),
            (
                vec![
                    grant(0, 150, a),
                    release(0, (160, 165), a, DONE),
                    release(0, (190, 210), a, DONE),
                ],
                None,
            ),
        ];
        for (mut ops, reason) in cases {
            ops.extend([grant(0, 10, a), grant(1, 200, b), grant(2, 220, c)]);
            let found = headline("mutual-exclusion", "double-hold", &ops);
            assert_eq!(found.calls.len(), 2 + reason.iter().len(), "{}", told(&ops));
            assert!(
                found.facts[0].contains(reason.unwrap_or("p1 held")),
                "{found:#?}"
            );
        }
    }
}

#[test]
fn a_short_lease_and_excess_permits_show_a_late_release() {
    let mut ops = [
        grant(0, 10, 1),
        grant(1, 200, 2),
        release(0, (210, 215), 1, DONE),
        release(1, (220, 225), 2, failed()),
    ];
    assert_eq!(headline("leases", "lease-cut-short", &ops).calls, [2, 4, 6]);
    ops[3] = grant(2, 220, 3);
    for op in &mut ops {
        let (key, permits) = ("a".into(), 1);
        op.operation = match op.operation {
            Operation::Release { token, .. } => Operation::ReleasePermits {
                key,
                permits,
                token: Some(token),
            },
            _ => Operation::AcquirePermits { key, permits },
        };
    }
    assert_eq!(headline("semaphore", "over-grant", &ops).calls, [2, 4, 6]);
}

/// A stale read at n2, and then reads that each have a client, a time and a value.
fn stale_read_before(reads: &[(u64, u64, i64)]) -> Anomaly {
    let write = |time, value| {
        let (key, value) = ("k".into(), Scalar::Int(value));
        timed(0, (time, time + 1), Operation::Write { key, value }, DONE)
    };
    let mut ops = vec![write(10, 1), write(20, 2)];
    for &(process, time, value) in [(1, 30, 1), (0, 40, 2)].iter().chain(reads) {
        let value = Outcome::Ok(Answer::Value(Some(Scalar::Int(value))));
        ops.push(timed(
            process,
            (time, time + 1),
            Operation::Read { key: "k".into() },
            value,
        ));
    }
    headline("linearizable", "stale-read", &ops)
}

#[test]
fn only_a_lasting_disagreement_is_a_divergence() {
    let plain = stale_read_before(&[]).sentence;
    let found = stale_read_before(&[(0, 3000, 2), (1, 3010, 1)]);
    assert_eq!(found.sentence, format!("replicas diverged on k; {plain}"));
    assert_eq!(
        found.facts[0],
        "Nodes disagreed on k from 0.041 s to their last reads at 3.000 s, after its last update \
         and even without faults: n1 has 2, but n2 has 1."
    );
    let short = [(0, 300, 2), (1, 310, 1), (1, 320, 1)];
    let caught_up = [(0, 3000, 2), (1, 3010, 1), (1, 3020, 2)];
    let sporadic = [(1, 2000, 2), (0, 3000, 2), (1, 3010, 1)];
    let lost_everywhere = [(0, 50, 1), (0, 3000, 1), (1, 3010, 1)];
    for reads in [short, caught_up, sporadic, lost_everywhere] {
        assert!(
            !stale_read_before(&reads).sentence.contains("diverged"),
            "{reads:?}"
        );
    }
}

fn versioned(version: &Json, name: &str, args: &Json, _: Option<&Json>) -> Option<Json> {
    Some(match name {
        "get" => returns(version, version),
        _ if args["from"] == *version => ok(args["to"].clone()),
        _ => refuse("another version"),
    })
}

fn put(from: u64, to: u64) -> (Operation, Outcome) {
    (
        custom::custom("put", json!({ "from": from, "to": to })),
        answer(json!({})),
    )
}

fn get(version: u64) -> (Operation, Outcome) {
    (custom::custom("get", json!({})), answer(json!(version)))
}

#[test]
fn two_writes_of_one_version_are_named_whatever_calls_saw_them_first() {
    for seed in 0..rounds(300) {
        let mut rng = Lcg::new(seed);
        // The second of these takes effect at 100, after other clients have used the first.
        let mut calls = vec![
            ((0, 11 + rng.below(200)), put(0, 1)),
            ((1, 101 + rng.below(100)), put(0, 100)),
        ];
        let mut version = 1;
        for time in (20..200).step_by(20) {
            let call = match rng.below(4) {
                _ if time == 100 => {
                    version = time;
                    continue;
                }
                0 => put(std::mem::replace(&mut version, time), time),
                1 => (put(0, time).0, failed()),
                _ => get(version),
            };
            calls.push(((time, time + 1 + rng.below(30)), call));
        }
        let calls = (0..).zip(calls);
        let ops: Vec<_> = calls
            .map(|(process, (times, call))| timed(process, times, call.0, call.1))
            .collect();
        let found = custom::judge(versioned, &json!(0), &ops, &CustomSpec::default());
        assert_eq!(
            found.anomalies[0].calls,
            [0, 1],
            "{}{}",
            found.summary,
            told(&ops)
        );
        assert!(
            found
                .summary
                .ends_with("both succeeded, and no order allows that: another version")
        );
    }
}

#[test]
fn conflicting_writes_lead_but_do_not_replace_an_earlier_stale_read() {
    let mut ops = custom::sequential(vec![put(0, 1), get(0), put(0, 2), put(0, 1), put(0, 2)]);
    for op in &mut ops {
        if let Operation::Custom { value, .. } = &mut op.operation {
            value["id"] = json!(op.process / 3);
        }
    }
    let mut spec = CustomSpec::default();
    spec.key = Some("id".into());
    let found = custom::judge(versioned, &json!(0), &ops, &spec);
    let calls: Vec<_> = found
        .anomalies
        .into_iter()
        .map(|listed| listed.anomaly.calls)
        .collect();
    assert_eq!(calls, [[6, 8], [0, 2]]);
}
