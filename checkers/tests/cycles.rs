//! The edges of cycles of transactions that verdicts note, for reports.

use crate::files::{Case, cases, record};
use tribunal_checkers::{Budget, find, judge, with_initial};
use tribunal_results::verdict::cycle::{DependencyEdge, Kind};
use tribunal_results::{
    Answer, Call, InitialState, MicroOp, Operation, Outcome, ReadObservation, Scalar, Verdict,
};

fn verdict(case: &Case) -> Verdict {
    let checker = find(&case.checker).expect("a checker");
    judge(checker, &record(case), Budget::default())
}

/// Edges as reports name them: `0 -wr x 1-> 1`.
fn told(edges: &[DependencyEdge]) -> Vec<String> {
    let told = edges.iter().map(|edge| {
        let key = edge.key.iter().map(|key| format!(" {key}"));
        let name = |value: &Option<Scalar>| {
            let value = value.as_ref().map(ToString::to_string);
            format!(" {}", value.unwrap_or("nothing".into()))
        };
        let values = edge.values.iter().map(name);
        let why: String = key.chain(values).collect();
        format!("{} -{}{why}-> {}", edge.from, edge.kind.name(), edge.to)
    });
    told.collect()
}

/// The steps of a transaction, with what they saw if that is known; a single read or write is one.
fn steps(call: &Call) -> Vec<MicroOp> {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Ok(Answer::Txn(micros))) => micros.clone(),
        (Operation::Txn { micros }, _) => micros.clone(),
        (Operation::Write { key, value }, _) => vec![MicroOp::Write {
            key: key.clone(),
            value: value.clone(),
        }],
        _ => Vec::new(),
    }
}

fn brought(call: &Call, key: &Scalar, value: &Scalar) -> bool {
    steps(call).iter().any(|step| {
        matches!(step, MicroOp::Write { key: k, value: v } | MicroOp::Append { key: k, value: v }
            if (k, v) == (key, value))
    })
}

fn saw(call: &Call, key: &Scalar, value: Option<&Scalar>) -> bool {
    steps(call).iter().any(|step| match step {
        MicroOp::Read { key: k, seen } if k == key => match seen {
            ReadObservation::Nothing => value.is_none(),
            ReadObservation::Value(seen) => value == Some(seen),
            ReadObservation::List(seen) => {
                value.map_or(seen.is_empty(), |value| seen.contains(value))
            }
        },
        _ => false,
    })
}

/// Whether the two calls did what the edge says of them.
fn holds(edge: &DependencyEdge, from: &Call, to: &Call) -> bool {
    let values: Vec<Option<&Scalar>> = edge.values.iter().map(Option::as_ref).collect();
    match (edge.kind, &edge.key, &values[..]) {
        (Kind::Realtime, None, []) => from.returned().is_some_and(|r| r < to.invoked.index),
        (Kind::Process, None, []) => from.process == to.process && from.invoked < to.invoked,
        (Kind::Wr, Some(key), [Some(value)]) => {
            brought(from, key, value) && saw(to, key, Some(value))
        }
        (Kind::Rw, Some(key), [old, Some(new)]) => saw(from, key, *old) && brought(to, key, new),
        (Kind::Ww, Some(key), [Some(old), Some(new)]) => {
            brought(from, key, old) && brought(to, key, new)
        }
        _ => false,
    }
}

#[test]
fn every_cycle_closes_and_each_edge_is_what_its_transactions_did() {
    let mut closed = 0;
    for case in &cases() {
        let verdict = verdict(case);
        let record = record(case);
        for anomaly in &verdict.anomalies {
            let name = format!("{} of {}: {}", case.checker, case.name, anomaly.name);
            let edges = verdict.cycle(anomaly);
            let is_cycle = anomaly.name.starts_with('G') && !anomaly.name.starts_with("G1a");
            let is_cycle = is_cycle && !anomaly.name.starts_with("G1b");
            let is_cycle = is_cycle || anomaly.name == "cyclic-versions";
            // Cycles through conditions are told in sentences.
            let is_cycle = is_cycle && case.checker != "phantoms";
            assert!(!edges.is_empty() || !is_cycle, "{name} has no edges");
            for (edge, next) in edges.iter().zip(edges.iter().cycle().skip(1)) {
                assert_eq!(edge.to, next.from, "{name}: {:?}", told(edges));
                let call = |index| record.history.call_at(index).expect("a call");
                let (from, to) = (call(edge.from), call(edge.to));
                assert!(holds(edge, from, to), "{name}: {:?}", told(edges));
                assert!(anomaly.calls.contains(&edge.from), "{name}");
            }
            closed += usize::from(!edges.is_empty());
        }
    }
    assert!(closed > 40, "{closed}");
}

#[test]
fn edges_name_the_key_and_the_versions_that_make_them() {
    let cases = cases();
    let edges = |checker: &str, name: &str| {
        let mut all = cases.iter();
        let case = all.find(|case| case.name == name && case.checker == checker);
        let verdict = verdict(case.expect("a case"));
        told(verdict.cycle(&verdict.anomalies[0]))
    };
    let told = |name: &str| edges(name.split('/').next().expect("a checker"), name);
    assert_eq!(
        told("rw-register/G1c-each-read-the-other"),
        ["0 -wr x 1-> 1", "1 -wr y 2-> 0"]
    );
    assert_eq!(
        told("rw-register/cyclic-versions-of-two"),
        ["0 -wr x 1-> 1", "1 -wr x 2-> 0"]
    );
    assert_eq!(
        told("list-append/G-single-read-skew"),
        ["0 -wr x 1-> 1", "1 -rw y nothing 1-> 0"]
    );
}

#[test]
fn a_cycle_is_noted_by_the_events_of_the_history_whatever_was_there_before() {
    let cases = cases();
    let name = "rw-register/G1c-each-read-the-other";
    let is_it = |case: &&Case| case.name == name && case.checker == "rw-register";
    let mut record = record(cases.iter().find(is_it).expect("a case"));
    record.assume.initial = Some(serde_json::from_str::<InitialState>("9").expect("a value"));
    assert!(with_initial(&record).history.calls().len() > record.history.calls().len());
    let checker = find("rw-register").expect("a checker");
    let verdict = judge(checker, &record, Budget::default());
    let edges = verdict.cycle(&verdict.anomalies[0]);
    assert_eq!(told(edges), ["0 -wr x 1-> 1", "1 -wr y 2-> 0"]);
    // A verdict of an earlier release has no such figure.
    let mut old = serde_json::json!(verdict);
    old["figures"]
        .as_object_mut()
        .unwrap()
        .remove("cycles")
        .unwrap();
    let old: Verdict = serde_json::from_value(old).unwrap();
    assert!(old.cycle(&verdict.anomalies[0]).is_empty());
}
