//! The verifier on random histories with initial and repeated values: it refutes no anomaly that a
//! checker finds, and confirms none in a correct history.

use std::collections::BTreeMap;

use tribunal_checkers::{Budget, find, judge, verify, with_initial};
use tribunal_results::{
    Anomaly, Answer, InitialContent, InitialState, MicroOp, Operation, Outcome, ReadObservation,
    RunRecord, Scalar,
};

use crate::collision::{Data, SUBJECTS, history_of};
use crate::random::{Lcg, Timed, failed, history, rounds, unknown};

const LEVELS: [&str; 9] = [
    "strict-serializable",
    "strong-session-serializable",
    "serializable",
    "strong-snapshot-isolation",
    "snapshot-isolation",
    "transactional-causal",
    "read-atomic",
    "monotonic-atomic-view",
    "read-committed",
];
const MODELS: [&str; 9] = [
    "sequential",
    "causal-memory",
    "causal-convergence",
    "causal",
    "pram",
    "read-your-writes",
    "monotonic-reads",
    "monotonic-writes",
    "writes-follow-reads",
];

/// The kind of a random history of transactions.
#[derive(Clone, Copy, Debug)]
struct TransactionMix {
    has_lists: bool,
    has_initial: bool,
    repeats_values: bool,
    /// The percentage of reads that return an old state, and a fifth of it of failed transactions.
    faulty: u64,
}

/// For each key, all values that were written to it.
type Versions = BTreeMap<Scalar, Vec<Scalar>>;

fn perform(rng: &mut Lcg, mix: TransactionMix, versions: &mut Versions) -> MicroOp {
    let key = Scalar::Int(rng.below(2) as i64);
    let initial = mix.has_initial.then_some(Scalar::Int(0));
    let values = versions.entry(key.clone());
    let values = values.or_insert_with(|| initial.into_iter().collect());
    if rng.percent(50) {
        let lag = rng.below(3) as usize * usize::from(rng.percent(mix.faulty));
        let seen = match &values[..values.len().saturating_sub(lag)] {
            [] => ReadObservation::Nothing,
            all if mix.has_lists => ReadObservation::List(all.to_vec()),
            [.., last] => ReadObservation::Value(last.clone()),
        };
        return MicroOp::Read { key, seen };
    }
    let (repeated, fresh) = (rng.below(3) as i64, values.len() as i64 + 1);
    let value = Scalar::Int(if mix.repeats_values { repeated } else { fresh });
    values.push(value.clone());
    if mix.has_lists {
        MicroOp::Append { key, value }
    } else {
        MicroOp::Write { key, value }
    }
}

fn transactions(rng: &mut Lcg, mix: TransactionMix) -> RunRecord {
    let mut versions = Versions::new();
    let mut ops = Vec::new();
    for at in 0..3 + rng.below(4) {
        let steps = 1 + rng.below(4);
        let done: Vec<MicroOp> = (0..steps)
            .map(|_| perform(rng, mix, &mut versions))
            .collect();
        let mut micros = done.clone();
        for micro in &mut micros {
            if let MicroOp::Read { seen, .. } = micro {
                *seen = ReadObservation::Nothing;
            }
        }
        let (process, outcome) = if !rng.percent(mix.faulty / 5) {
            (rng.below(3), Outcome::Ok(Answer::Txn(done)))
        } else if rng.percent(50) {
            (rng.below(3), failed())
        } else {
            (3 + at, unknown())
        };
        ops.push(Timed {
            process,
            call: 2 * at,
            ret: 2 * at + 1,
            operation: Operation::Txn { micros },
            outcome,
        });
    }
    let mut record = RunRecord::from(history(&ops));
    let content = if mix.has_lists {
        InitialContent::Elements(vec![0.into()])
    } else {
        InitialContent::Value(0.into())
    };
    record.assume.initial = mix.has_initial.then_some(InitialState::All(content));
    record
}

/// Describes each anomaly of these checkers that the verifier refutes.
fn refutations(record: &RunRecord, checkers: &[&str], seed: u64) -> Vec<String> {
    let describe = |name: &&str| {
        let verdict = judge(find(name).expect("a checker"), record, Budget::default());
        let refuted = verdict.figures.get("unconfirmed")?;
        let calls = record.history.calls().iter();
        let calls = calls.map(|call| {
            let (event, end) = (call.event(), call.returned());
            let (process, operation, outcome) = (call.process, &call.operation, &call.outcome);
            format!("  {event}-{end:?} p{process} {operation} {outcome:?}\n")
        });
        let (initial, calls) = (&record.assume.initial, calls.collect::<String>());
        Some(format!(
            "{name}, seed {seed}, {initial:?}: {refuted}\n{calls}"
        ))
    };
    checkers.iter().filter_map(describe).collect()
}

#[test]
#[ignore = "slow"]
fn no_anomaly_of_transactions_is_refuted() {
    let mut refuted = Vec::new();
    for seed in 0..rounds(6_000) {
        let mut rng = Lcg::new(seed);
        let mix = TransactionMix {
            has_lists: rng.percent(30),
            has_initial: rng.percent(60),
            repeats_values: rng.percent(50),
            faulty: 15 + rng.below(40),
        };
        let record = transactions(&mut rng, mix);
        let own = if mix.has_lists {
            "list-append"
        } else {
            "rw-register"
        };
        refuted.extend(refutations(&record, &[own, "linearizable"], seed));
        refuted.extend(refutations(&record, &LEVELS, seed));
    }
    assert!(refuted.is_empty(), "{}", refuted.concat());
}

#[test]
#[ignore = "slow"]
fn no_anomaly_of_objects_with_initial_content_is_refuted() {
    let mut refuted = Vec::new();
    for (subject, seed) in SUBJECTS
        .into_iter()
        .flat_map(|it| (0..rounds(600)).map(move |seed| (it, seed)))
    {
        let mut rng = Lcg::new(seed);
        let mut record = RunRecord::from(history(&history_of(&mut rng, subject)));
        let value = Scalar::Int(rng.below(4) as i64);
        let elements = InitialContent::Elements(vec![value.clone()]);
        let (content, checkers): (_, &[&str]) = match subject.data {
            Data::Permits => continue,
            Data::Queue | Data::Drained | Data::Stack => (elements, &["total-queue"]),
            Data::Set | Data::SetRead | Data::GrowSet => {
                (elements, &["set", "set-full", "causal-reverse"])
            }
            Data::List => (elements, &MODELS),
            // The checkers of single operations are not meant for keys that transactions write.
            Data::Keys => (InitialContent::Value(value), &[]),
            Data::Ones | Data::Counter => (InitialContent::Value(value), &["counter"]),
            _ => (InitialContent::Value(value), &MODELS),
        };
        record.assume.initial = Some(InitialState::All(content));
        (record.assume.settle_ms, record.assume.staleness_ms) = (0, Some(0));
        refuted.extend(refutations(&record, checkers, seed));
        refuted.extend(refutations(&record, &["linearizable", "long-fork"], seed));
        if !matches!(subject.data, Data::Keys) {
            refuted.extend(refutations(&record, &["convergence", "staleness"], seed));
        }
    }
    assert!(refuted.is_empty(), "{}", refuted.concat());
}

#[test]
fn no_anomaly_is_confirmed_in_a_serial_history() {
    let names = [
        "lost-update",
        "fractured-read",
        "G1b",
        "G-single-realtime",
        "duplicate-elements",
        "phantom-value",
        "internal",
    ];
    for seed in 0..rounds(3_000) {
        let mut rng = Lcg::new(seed);
        let mix = TransactionMix {
            has_lists: rng.percent(40),
            has_initial: rng.percent(70),
            repeats_values: rng.percent(50),
            faulty: 0,
        };
        let record = transactions(&mut rng, mix);
        let calls: Vec<u64> = record
            .history
            .calls()
            .iter()
            .map(|call| call.event())
            .collect();
        let record = with_initial(&record);
        for name in names {
            let anomaly = Anomaly {
                name: name.into(),
                calls: calls.clone(),
                ..Anomaly::default()
            };
            let result = verify::check(&record, &anomaly, None);
            assert!(
                result.is_err(),
                "{name}, seed {seed}: {:?}",
                record.history.calls()
            );
        }
    }
}
