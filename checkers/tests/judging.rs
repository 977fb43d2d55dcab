//! What is told of a verdict: after a second opinion, and with what was there at first.

use crate::files::{cases, record};
use crate::random::{Timed, history, only};
use tribunal_checkers::{Budget, Checker, find, judge};
use tribunal_results::{
    Anomaly, Answer, Call, History, InitialContent, InitialState, MicroOp, Operation, Outcome,
    ReadObservation, RunRecord, Scalar, Validity, Verdict,
};

/// A checker that accuses calls whatever they did.
struct Liar {
    claims: Vec<(&'static str, Vec<u64>)>,
}

impl Checker for Liar {
    fn name(&self) -> &'static str {
        "liar"
    }

    fn about(&self) -> &'static str {
        "claims what it is told to"
    }

    fn anomalies(&self) -> &'static [&'static str] {
        &["stale-read", "sour-milk"]
    }

    fn blind_to(&self) -> &'static str {
        "the truth"
    }

    fn check(&self, _: &RunRecord, _: Budget) -> Verdict {
        let anomaly = |(name, calls): &(&str, Vec<u64>)| Anomaly {
            name: (*name).to_owned(),
            sentence: format!("there is a {name}"),
            key: None,
            calls: calls.clone(),
            facts: Vec::new(),
            span: (0, 0),
        };
        let anomalies: Vec<Anomaly> = self.claims.iter().map(anomaly).collect();
        let total = anomalies.len() as u64;
        Verdict::invalid(self.name(), anomalies, total)
    }
}

/// A write of 1, one of 2, a read of the latter and a read of the former: each after the other.
fn stale() -> RunRecord {
    let key = || Scalar::from("x");
    let write = |value: i64| {
        let (key, value) = (key(), value.into());
        (Operation::Write { key, value }, Answer::Done)
    };
    let read = |value: i64| {
        (
            Operation::Read { key: key() },
            Answer::Value(Some(value.into())),
        )
    };
    let ops = (0..).zip([write(1), write(2), read(2), read(1)]);
    let ops = ops.map(|(at, (operation, answer))| Timed {
        process: at,
        call: 2 * at,
        ret: 2 * at + 1,
        operation,
        outcome: Outcome::Ok(answer),
    });
    RunRecord::from(history(&ops.collect::<Vec<_>>()))
}

#[test]
fn nobody_is_accused_of_what_a_second_check_refutes() {
    let (right, wrong) = (vec![0, 2, 6], vec![2, 4]);
    let told = |claims: &[(&'static str, &Vec<u64>)]| {
        let claims = claims.iter().map(|(name, calls)| (*name, (*calls).clone()));
        let liar = Liar {
            claims: claims.collect(),
        };
        judge(&liar, &stale(), Budget::default())
    };
    let verdict = told(&[("stale-read", &wrong)]);
    assert_eq!(verdict.validity, Validity::Unknown, "{verdict:#?}");
    assert_eq!(verdict.unknown.expect("a reason").code, "self-check");
    assert!(verdict.anomalies.is_empty());
    assert!(verdict.summary.contains("there is a stale-read"));
    assert!(
        verdict
            .summary
            .contains("there is an order of the listed calls")
    );
    assert!(verdict.figures.contains_key("unconfirmed"));

    let verdict = told(&[("stale-read", &wrong), ("stale-read", &right)]);
    assert_eq!(verdict.validity, Validity::Invalid, "{verdict:#?}");
    assert_eq!((verdict.anomalies.len(), verdict.anomalies_total), (1, 1));
    assert_eq!(verdict.anomalies[0].calls, right);
    assert!(verdict.figures.contains_key("unconfirmed"));

    // What only this checker knows is told as it says.
    let verdict = told(&[("sour-milk", &wrong)]);
    assert_eq!(verdict.validity, Validity::Invalid, "{verdict:#?}");
    assert!(verdict.anomalies[0].is_unconfirmed());
    assert!(!told(&[("stale-read", &right)]).anomalies[0].is_unconfirmed());

    // A direct observation is neither refuted nor labelled, whatever its name.
    let verdict = told(&[("stale-read", &Vec::new())]);
    assert_eq!(verdict.validity, Validity::Invalid, "{verdict:#?}");
    assert!(!verdict.anomalies[0].is_unconfirmed());
}

#[test]
fn a_refuted_anomaly_is_not_reported_with_initial_values() {
    let mut record = stale();
    record.assume.initial = Some(InitialState::All(InitialContent::Value(0.into())));
    for (calls, expected) in [
        (vec![2, 4], Validity::Unknown),
        (vec![0, 2, 6], Validity::Invalid),
    ] {
        let claims = vec![("stale-read", calls)];
        let verdict = judge(&Liar { claims }, &record, Budget::default());
        assert_eq!(verdict.validity, expected, "{verdict:#?}");
    }
}

/// Checkers that go by what registers or lists held.
const OF_VALUES: [&str; 21] = [
    "linearizable",
    "sequential",
    "causal-memory",
    "causal-convergence",
    "causal",
    "pram",
    "read-your-writes",
    "monotonic-reads",
    "monotonic-writes",
    "writes-follow-reads",
    "list-append",
    "rw-register",
    "transactional-causal",
    "read-atomic",
    "read-committed",
    "strict-serializable",
    "strong-session-serializable",
    "serializable",
    "strong-snapshot-isolation",
    "strong-session-snapshot-isolation",
    "snapshot-isolation",
];

/// The same history of objects that held something where these held nothing.
fn begun(whole: &History) -> (History, InitialState) {
    let first = || Scalar::from("first");
    let appends = |call: &Call| match &call.operation {
        Operation::Append { .. } => true,
        Operation::Txn { micros } => micros.iter().any(|m| matches!(m, MicroOp::Append { .. })),
        _ => false,
    };
    let of_lists = whole.calls().iter().any(appends);
    let mut ops = only(&whole.calls().iter().collect::<Vec<_>>());
    for op in &mut ops {
        match &mut op.outcome {
            Outcome::Ok(Answer::Value(seen @ None))
                if matches!(op.operation, Operation::Read { .. }) =>
            {
                *seen = Some(first());
            }
            Outcome::Ok(Answer::Values(seen))
                if matches!(op.operation, Operation::Elements { .. }) =>
            {
                seen.insert(0, first());
            }
            Outcome::Ok(Answer::Txn(micros)) => {
                for micro in micros {
                    match micro {
                        MicroOp::Read { seen, .. } if *seen == ReadObservation::Nothing => {
                            *seen = match of_lists {
                                true => ReadObservation::List(vec![first()]),
                                false => ReadObservation::Value(first()),
                            }
                        }
                        MicroOp::Read {
                            seen: ReadObservation::List(list),
                            ..
                        } => list.insert(0, first()),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    let held = match of_lists {
        true => InitialContent::Elements(vec![first()]),
        false => InitialContent::Value(first()),
    };
    (history(&ops), InitialState::All(held))
}

#[test]
fn what_was_there_at_first_changes_no_verdict() {
    let (mut compared, mut wrong) = (0, Vec::new());
    for case in cases()
        .iter()
        .filter(|c| OF_VALUES.contains(&c.checker.as_str()))
    {
        let checker = find(&case.checker).expect("a checker");
        let before = record(case);
        let usual = judge(checker, &before, Budget::default());
        let code = |verdict: &Verdict| verdict.unknown.as_ref().map(|reason| reason.code.clone());
        // The times of leases are not kept here. A read of what was there says something more.
        if code(&usual).as_deref() == Some("vacuous") || case.name.contains("lease") {
            continue;
        }
        let (history, initial) = begun(&before.history);
        let mut assuming = RunRecord {
            history,
            ..before.clone()
        };
        assuming.assume.initial = Some(initial);
        let verdict = judge(checker, &assuming, Budget::default());
        compared += 1;
        if (verdict.validity, code(&verdict)) != (usual.validity, code(&usual)) {
            wrong.push(format!(
                "{}/{}: {:?}, not {:?}: {}",
                case.checker, case.name, verdict.validity, usual.validity, verdict.summary
            ));
        }
        if verdict
            .anomalies
            .iter()
            .any(|anomaly| anomaly.is_unconfirmed())
        {
            wrong.push(format!("{}/{}: {verdict:?}", case.checker, case.name));
        }
        for index in verdict.anomalies.iter().flat_map(|anomaly| &anomaly.calls) {
            assert!(assuming.history.call_at(*index).is_some(), "{}", case.name);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(compared > 100, "{compared}");
}

/// Figures that name events.
const OF_EVENTS: [&str; 9] = [
    "cycles",
    "errors",
    "first-error",
    "forks",
    "held",
    "order",
    "permits-held",
    "refuted-orders",
    "worst-read",
];

#[test]
fn events_have_the_same_names_whatever_was_put_before_them() {
    let (mut named, mut wrong) = (0, Vec::new());
    let elsewhere = (0..3).map(|value: i64| Operation::Write {
        key: "elsewhere".into(),
        value: value.into(),
    });
    let elsewhere: Vec<Operation> = elsewhere.collect();
    for case in &cases() {
        let checker = find(&case.checker).expect("a checker");
        let record = record(case);
        let mut later = record.clone();
        later.history = record.history.preceded_by(elsewhere.clone());
        let [was, is] = [record, later].map(|record| {
            let verdict = judge(checker, &record, Budget::default());
            let figures = OF_EVENTS.map(|name| verdict.figures.get(name).cloned());
            (verdict.anomalies, figures)
        });
        named += was.0.len();
        if was != is {
            wrong.push(format!("{}/{}: {was:#?} {is:#?}", case.checker, case.name));
        }
    }
    assert!(wrong.is_empty(), "{} {}", wrong.len(), wrong.join("\n"));
    assert!(named > 100, "{named}");
}

#[test]
fn a_value_that_nobody_wrote_is_explained_if_it_was_there_at_first() {
    let mut record = stale();
    let calls: Vec<&Call> = record.history.calls().iter().skip(1).take(1).collect();
    let mut ops = only(&calls);
    ops.push(Timed {
        process: 7,
        call: 0,
        ret: 1,
        operation: Operation::Read { key: "x".into() },
        outcome: Outcome::Ok(Answer::Value(Some(0.into()))),
    });
    record.history = history(&ops);
    let linearizable = find("linearizable").expect("a checker");
    let verdict = judge(linearizable, &record, Budget::default());
    assert_eq!(verdict.validity, Validity::Invalid);
    let facts = verdict.anomalies[0].facts.join(" ");
    assert!(facts.contains("--assume initial=0"), "{facts}");

    record.assume.initial = Some(InitialState::All(InitialContent::Value(0.into())));
    let verdict = judge(linearizable, &record, Budget::default());
    assert_eq!(verdict.validity, Validity::Valid, "{verdict:#?}");
    for checker in ["bank", "cache", "monotonic"] {
        let checker = find(checker).expect("a checker");
        let verdict = judge(checker, &record, Budget::default());
        assert_eq!(verdict.unknown.expect("a reason").code, "unsupported");
    }
}
