//! The checker `watch` against a plain definition of each promise.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};
use tribunal_checkers::{Budget, find, verify};
use tribunal_results::{Answer, Operation, Outcome, RunRecord, Validity};

use crate::random::{Lcg, Timed, history};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Got {
    Event(u64),
    Progress(u64),
}

/// Writes at the positions 1 to `keys.len()`, and one subscription that begins after `earlier` of them.
#[derive(Debug)]
struct Case {
    keys: Vec<u64>,
    earlier: u64,
    after: Option<u64>,
    delivery: &'static str,
    is_per_key: bool,
    got: Vec<Got>,
    is_overdue: bool,
}

impl Case {
    fn draw(random: &mut Lcg) -> Self {
        let count = 1 + random.below(6);
        let (earlier, start) = (random.below(count + 1), random.below(count + 2));
        let after = (random.below(3) > 0).then_some(start);
        let mut got: Vec<Got> = (after.unwrap_or(earlier) + 1..=count)
            .map(Got::Event)
            .collect();
        for _ in 0..random.below(3) {
            let (at, position) = (
                random.below(got.len() as u64 + 1) as usize,
                1 + random.below(count),
            );
            match random.below(4) {
                0 => got.insert(at, Got::Event(position)),
                1 => got.insert(at, Got::Progress(position)),
                2 if at + 1 < got.len() => got.swap(at, at + 1),
                _ if at < got.len() => drop(got.remove(at)),
                _ => {}
            }
        }
        Self {
            keys: (0..count).map(|_| random.below(2)).collect(),
            earlier,
            after,
            delivery: ["exactly-once", "at-least-once", "latest"][random.below(3) as usize],
            is_per_key: random.below(2) == 0,
            got,
            is_overdue: random.below(2) == 0,
        }
    }

    fn key(&self, position: u64) -> u64 {
        self.keys[position as usize - 1]
    }

    fn keeps_promise(&self) -> bool {
        let (is_exact, is_latest) = (self.delivery == "exactly-once", self.delivery == "latest");
        let owed = || self.after.unwrap_or(self.earlier) + 1..=self.keys.len() as u64;
        let is_ordered = |p: u64, q: u64| !self.is_per_key || self.key(p) == self.key(q);
        let is_step_allowed = |(i, now): (usize, &Got)| {
            let before = &self.got[..i];
            let has = |p: u64| before.contains(&Got::Event(p));
            match *now {
                Got::Event(p) if is_exact && (has(p) || Some(p) <= self.after) => false,
                Got::Event(p)
                    if self.delivery == "at-least-once" && (has(p) || !owed().contains(&p)) =>
                {
                    true
                }
                Got::Event(p) => {
                    before
                        .iter()
                        .all(|it| !matches!(*it, Got::Event(q) if q > p && is_ordered(p, q)))
                        && (is_latest || owed().all(|q| q >= p || !is_ordered(p, q) || has(q)))
                }
                Got::Progress(p) => {
                    let goes_back = Some(p) < self.after
                        || before
                            .iter()
                            .any(|(Got::Event(q) | Got::Progress(q))| *q > p);
                    !(is_exact && goes_back) && (is_latest || owed().all(|q| q > p || has(q)))
                }
            }
        };
        let is_last_of_key = |p: u64| owed().all(|q| q <= p || self.key(q) != self.key(p));
        let has_caught_up =
            owed().all(|p| self.got.contains(&Got::Event(p)) || (is_latest && !is_last_of_key(p)));
        self.got.iter().enumerate().all(is_step_allowed) && (has_caught_up || !self.is_overdue)
    }

    /// Every third write is a delete.
    fn calls(&self) -> Vec<(u64, &'static str, Json, Json)> {
        let write = |p: u64| match p % 3 {
            0 => (
                0,
                "delete",
                json!({ "key": self.key(p).to_string() }),
                json!(p),
            ),
            _ => (
                0,
                "put",
                json!({ "key": self.key(p).to_string(), "value": p }),
                json!(p),
            ),
        };
        let notice = |got: &Got| match *got {
            Got::Event(p) => {
                json!({ "position": p, "key": self.key(p).to_string(), "value": p, "deleted": p % 3 == 0 })
            }
            Got::Progress(p) => json!({ "progress": p }),
        };
        let order = if self.is_per_key { "per-key" } else { "global" };
        let subscription = json!({ "subscriber": 0, "after": self.after, "delivery": self.delivery, "order": order });
        let mut calls: Vec<_> = (1..=self.keys.len() as u64).map(write).collect();
        calls.insert(
            self.earlier as usize,
            (1, "subscribe", subscription, Json::Null),
        );
        let batches = self
            .got
            .chunks(2)
            .map(|batch| batch.iter().map(notice).collect());
        calls.extend(batches.map(|batch| (1, "receive", json!({ "subscriber": 0 }), batch)));
        calls.push((
            1,
            "receive",
            json!({ "subscriber": 0, "overdue": self.is_overdue }),
            json!([]),
        ));
        calls
    }
}

fn record_of(calls: Vec<(u64, &str, Json, Json)>) -> RunRecord {
    let timed = calls
        .into_iter()
        .zip(0..)
        .map(|((process, name, mut value, answer), i)| {
            value["feed"] = "feed".into();
            Timed {
                process,
                call: 2 * i,
                ret: 2 * i + 1,
                operation: Operation::Custom {
                    name: name.into(),
                    value,
                },
                outcome: Outcome::Ok(Answer::Custom(answer)),
            }
        });
    RunRecord::from(history(&Vec::from_iter(timed)))
}

/// The names of the anomalies, each of which the verifier must confirm.
fn anomalies(record: &RunRecord) -> BTreeSet<String> {
    let verdict = find("watch").unwrap().check(record, Budget::default());
    assert_eq!(
        verdict.validity == Validity::Invalid,
        !verdict.anomalies.is_empty()
    );
    for anomaly in &verdict.anomalies {
        assert_eq!(verify::check(record, anomaly, None), Ok(()), "{anomaly:#?}");
    }
    verdict
        .anomalies
        .into_iter()
        .map(|listed| listed.anomaly.name)
        .collect()
}

#[test]
#[ignore = "slow"]
fn exactly_the_subscriptions_that_break_their_promise_are_invalid() {
    let (mut names, mut valid) = (BTreeSet::new(), 0);
    for seed in 0..20_000 {
        let case = Case::draw(&mut Lcg::new(seed));
        let found = anomalies(&record_of(case.calls()));
        assert_eq!(
            found.is_empty(),
            case.keeps_promise(),
            "{case:?}: {found:?}"
        );
        valid += usize::from(found.is_empty());
        names.extend(found);
    }
    assert!(names.len() == 7 && valid > 5_000, "{names:?} {valid}");
}

#[test]
fn a_put_without_a_position_is_missed_between_two_others() {
    for (after, received, expected) in [
        (json!(0), [1, 3], true),
        (json!(null), [1, 3], true),
        (json!(0), [1, 2], false),
    ] {
        let subscription = json!({ "subscriber": 0, "after": after, "delivery": "exactly-once", "order": "global" });
        let mut calls = vec![(1, "subscribe", subscription, Json::Null)];
        calls.extend(
            (1..=3).map(|value| (0, "put", json!({ "key": "k", "value": value }), Json::Null)),
        );
        let events = received
            .iter()
            .zip(1..)
            .map(|(value, position)| json!({ "position": position, "value": value }));
        calls.push((1, "receive", json!({ "subscriber": 0 }), events.collect()));
        assert_eq!(
            anomalies(&record_of(calls)).contains("missing-event"),
            expected
        );
    }
}

#[test]
fn a_later_write_needs_a_higher_position() {
    let put = |value: u64, position: u64| {
        (
            0,
            "put",
            json!({ "key": "k", "value": value }),
            json!(position),
        )
    };
    assert!(anomalies(&record_of(vec![put(1, 5), put(2, 4)])).contains("inconsistent-position"));
}
