//! How few operations a contradiction names: histories of one register in which one read is wrong.

use crate::random::{part, rounds};
use crate::simulation::{Mix, simulate};
use tribunal_checkers::linearizability::linearizable::LinearizableChecker;
use tribunal_checkers::verify::{self, VerificationError};
use tribunal_checkers::{Budget, Checker};
use tribunal_results::{
    Anomaly, Answer, Call, EventBody, History, HistoryEvent, Operation, Outcome, RunRecord, Scalar,
};

/// A valid history in which one read was changed: it returns what was written long before, or
/// `wrong`.
fn with_wrong_read(seed: u64, mix: Mix, wrong: Option<i64>) -> Option<RunRecord> {
    let mut events = simulate(seed, mix);
    let middle = events.len() / 2 + seed as usize * 7 % (events.len() / 2);
    let read = |event: &HistoryEvent| {
        matches!(
            event.body,
            EventBody::Complete(Operation::Read { .. }, Outcome::Ok(_))
        )
    };
    let at = middle + events[middle..].iter().position(read)?;
    let older = events[..at / 2]
        .iter()
        .rev()
        .find_map(|event| match &event.body {
            EventBody::Complete(Operation::Write { value, .. }, Outcome::Ok(_)) => {
                Some(value.clone())
            }
            _ => None,
        })?;
    if let EventBody::Complete(_, Outcome::Ok(Answer::Value(seen))) = &mut events[at].body {
        *seen = Some(wrong.map_or(older, Scalar::Int));
    }
    Some(RunRecord::from(
        History::from_events(events).expect("a well-formed history"),
    ))
}

fn mixes(operations: u64) -> impl Iterator<Item = Mix> {
    let kinds = [0, 5, 40]
        .into_iter()
        .flat_map(|values| [(values, 0), (values, 50)]);
    let kinds = kinds.flat_map(|(values, cas)| [(values, cas, 0), (values, cas, 3)]);
    kinds.map(move |(values, cas, unknown)| Mix {
        operations,
        clients: 5,
        keys: 1,
        values,
        reads: 50,
        cas,
        unknown,
    })
}

/// The same anomaly without one of its calls.
fn without(anomaly: &Anomaly, call: u64) -> Anomaly {
    let mut fewer = anomaly.clone();
    fewer.calls.retain(|other| *other != call);
    fewer
}

#[test]
fn hardly_any_call_of_a_contradiction_can_be_left_out() {
    let (mut checked, mut named, mut unneeded) = (0, 0, 0);
    for (mix, seed) in mixes(60).flat_map(|mix| (0..rounds(400)).map(move |seed| (mix, seed))) {
        let never_written = (seed % 4 == 0).then_some(-1);
        let Some(record) = with_wrong_read(seed, mix, never_written) else {
            continue;
        };
        let verdict = LinearizableChecker.check(&record, Budget::default());
        // Stale reads are explained by rules, which name more than they need.
        let found = verdict
            .anomalies
            .iter()
            .filter(|it| it.name != "stale-read");
        for anomaly in found {
            let opinion = verify::witness(&record, anomaly);
            assert_eq!(opinion, Ok(()), "{mix:?}, seed {seed}: {anomaly:#?}");
            for call in &anomaly.calls {
                let opinion = verify::witness(&record, &without(anomaly, *call));
                let is_refuted = matches!(opinion, Err(VerificationError::Refuted(_)));
                if !is_refuted && anomaly.calls.len() > 1 {
                    eprintln!("{mix:?}, seed {seed}: {call} is not needed: {opinion:?}");
                    unneeded += 1;
                }
                named += 1;
            }
            checked += 1;
        }
    }
    assert!(checked > part(400), "{checked}");
    // A few are there because of what others may have written, and the record tells who did.
    assert!(unneeded * 100 < named, "{unneeded} of {named}");
}

/// Whether a call may have left the value there, and not found it there.
fn brings(call: &Call, value: &Scalar) -> bool {
    match &call.operation {
        Operation::Write { value: to, .. } => to == value && !call.is_fail(),
        Operation::Cas { from, to, .. } => to == value && from != value && !call.is_fail(),
        _ => false,
    }
}

#[test]
fn a_stale_read_in_a_long_history_is_explained_by_the_writes_of_its_value_and_little_else() {
    let mut checked = 0;
    for (mix, seed) in mixes(1_000).flat_map(|mix| (0..rounds(30)).map(move |seed| (mix, seed))) {
        let Some(record) = with_wrong_read(seed, mix, None) else {
            continue;
        };
        let verdict = LinearizableChecker.check(&record, Budget::default());
        for anomaly in verdict.anomalies {
            let calls = anomaly.calls.iter();
            let calls = calls.filter_map(|index| record.history.call_at(*index));
            let last = calls.clone().max_by_key(|call| call.returned());
            let Some(Outcome::Ok(Answer::Value(Some(value)))) = last.map(|call| &call.outcome)
            else {
                continue;
            };
            let others = calls.filter(|call| !brings(call, value)).count();
            assert!(others <= 5, "{mix:?}, seed {seed}: {anomaly:#?}");
            checked += 1;
        }
    }
    assert!(checked > part(60), "{checked}");
}
