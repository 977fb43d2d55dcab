//! What is said of all models at once never contradicts what they imply, whatever the budget.

use std::collections::BTreeMap;

use crate::random::{Lcg, Timed, failed, history, rounds, unknown};
use tribunal_checkers::{Budget, ModelStatus, ModelVerdict, find, strongest, strongest_isolation};
use tribunal_results::{
    Answer, History, MicroOp, Operation, Outcome, ReadObservation, RunRecord, Scalar, Validity,
};

/// Each model with one that it implies.
const MODELS: [(&str, &str); 10] = [
    ("linearizable", "sequential"),
    ("sequential", "causal-memory"),
    ("sequential", "causal-convergence"),
    ("causal-memory", "causal"),
    ("causal-memory", "pram"),
    ("causal-convergence", "causal"),
    ("causal-convergence", "read-your-writes"),
    ("causal-convergence", "monotonic-reads"),
    ("causal-convergence", "monotonic-writes"),
    ("causal-convergence", "writes-follow-reads"),
];
/// Each level of isolation with one that it implies.
const LEVELS: [(&str, &str); 13] = [
    ("strict-serializable", "strong-session-serializable"),
    ("strict-serializable", "strong-snapshot-isolation"),
    ("strong-session-serializable", "serializable"),
    (
        "strong-session-serializable",
        "strong-session-snapshot-isolation",
    ),
    (
        "strong-snapshot-isolation",
        "strong-session-snapshot-isolation",
    ),
    ("serializable", "snapshot-isolation"),
    ("strong-session-snapshot-isolation", "snapshot-isolation"),
    ("strong-session-snapshot-isolation", "transactional-causal"),
    ("snapshot-isolation", "prefix"),
    ("snapshot-isolation", "parallel-snapshot-isolation"),
    ("transactional-causal", "read-atomic"),
    ("read-atomic", "monotonic-atomic-view"),
    ("monotonic-atomic-view", "read-committed"),
];

/// What a read returns: mostly what is there, else anything ever written, or nothing.
fn seen(rng: &mut Lcg, past: &[Scalar], spoilt: u64) -> Option<Scalar> {
    if rng.percent(spoilt) {
        let at = rng.below(past.len() as u64 + 1) as usize;
        return past.get(at).cloned();
    }
    past.last().cloned()
}

/// A few clients that read and write one or two registers, one operation or transaction each time.
fn generate(rng: &mut Lcg, transactions: bool) -> Vec<Timed> {
    let (clients, keys, spoilt) = (2 + rng.below(2), 1 + rng.below(3), rng.below(70));
    let mut past: BTreeMap<u64, Vec<Scalar>> = BTreeMap::new();
    let mut free: Vec<(u64, u64)> = (0..clients).map(|process| (process, 0)).collect();
    let mut ops = Vec::new();
    for at in 0..3 + rng.below(6) {
        let client = rng.below(clients) as usize;
        let (process, since) = free[client];
        let micros: Vec<MicroOp> = (0..1 + u64::from(transactions) * rng.below(3))
            .map(|step| {
                let number = rng.below(keys);
                let (key, past) = (Scalar::Int(number as i64), past.entry(number).or_default());
                if rng.percent(50) {
                    let seen = seen(rng, past, spoilt);
                    let seen = seen.map_or(ReadObservation::Nothing, ReadObservation::Value);
                    return MicroOp::Read { key, seen };
                }
                let value = Scalar::Int((at * 10 + step + 1) as i64);
                past.push(value.clone());
                MicroOp::Write { key, value }
            })
            .collect();
        let (operation, answer) = match (transactions, micros.first().cloned()) {
            (false, Some(MicroOp::Write { key, value })) => {
                (Operation::Write { key, value }, Answer::Done)
            }
            (false, Some(MicroOp::Read { key, seen })) => {
                let value = match seen {
                    ReadObservation::Value(value) => Some(value),
                    _ => None,
                };
                (Operation::Read { key }, Answer::Value(value))
            }
            _ => (
                Operation::Txn {
                    micros: micros.clone(),
                },
                Answer::Txn(micros),
            ),
        };
        let call = since.max(at * 1_000) + 2 * at + 10 * rng.below(100);
        let ret = call + 1 + 10 * rng.below(300);
        let (outcome, process_after) = match rng.below(100) {
            0..88 => (Outcome::Ok(answer), process),
            88..96 => (unknown(), process + clients),
            _ => (failed(), process),
        };
        free[client] = (process_after, ret + 10);
        ops.push(Timed {
            process,
            call: call * 16 + at,
            ret: ret * 16 + at,
            operation,
            outcome,
        });
    }
    ops
}

type Lattice = fn(&History, Budget) -> Vec<ModelVerdict>;

fn standings(
    lattice: Lattice,
    history: &History,
    budget: Budget,
) -> BTreeMap<&'static str, ModelStatus> {
    let verdicts = lattice(history, budget);
    assert!(verdicts.iter().all(|verdict| !verdict.why.is_empty()));
    verdicts.iter().map(|v| (v.model, v.standing)).collect()
}

/// Tries a lattice on random histories, with budgets that suffice and that do not.
fn contradicts_nothing(lattice: Lattice, implications: &[(&str, &str)], transactions: bool) {
    let mut counts = [0_u64; 3];
    let tried = rounds(2_500);
    for seed in 0..tried {
        let rng = &mut Lcg::new(seed);
        let ops = generate(rng, transactions);
        let history = history(&ops);
        let whole = standings(lattice, &history, Budget::default());
        let steps = rng.below(400);
        let less = standings(
            lattice,
            &history,
            Budget {
                steps,
                bytes: 1 << rng.below(20),
            },
        );
        for standings in [&whole, &less] {
            for (stronger, weaker) in implications {
                let (strong, weak) = (standings[stronger], standings[weaker]);
                let context =
                    || format!("seed {seed}: {stronger} {strong:?} {weaker} {weak:?} {ops:#?}");
                let holds = strong != ModelStatus::Holds || weak == ModelStatus::Holds;
                let is_violated = weak != ModelStatus::Violated || strong == ModelStatus::Violated;
                assert!(holds && is_violated, "{}", context());
            }
        }
        for (model, standing) in &less {
            let known = *standing == ModelStatus::Unknown
                || whole[model] == *standing
                || whole[model] == ModelStatus::Unknown;
            assert!(
                known,
                "seed {seed}, {model}: {standing:?} {:?} {ops:#?}",
                whole[model]
            );
            counts[*standing as usize] += 1;
        }
        // By themselves the checkers agree too.
        let record = RunRecord::from(history);
        let judge = |model: &str| {
            let checker = find(model)?;
            Some(checker.check(&record, Budget::default()).validity)
        };
        for (stronger, weaker) in implications {
            let both = (judge(stronger), judge(weaker));
            let bad = (Some(Validity::Valid), Some(Validity::Invalid));
            assert!(
                both != bad,
                "seed {seed}: {stronger}, but not {weaker}: {ops:#?}"
            );
        }
    }
    assert!(counts.iter().all(|count| *count > tried / 2), "{counts:?}");
}

#[test]
fn what_is_said_of_registers_never_contradicts_what_models_imply() {
    contradicts_nothing(strongest, &MODELS, false);
}

#[test]
#[ignore = "slow"]
fn what_is_said_of_transactions_never_contradicts_what_levels_imply() {
    contradicts_nothing(strongest_isolation, &LEVELS, true);
}

#[test]
fn levels_without_a_checker_are_decided_by_what_was_found() {
    let append = |value: i64| MicroOp::Append {
        key: "x".into(),
        value: value.into(),
    };
    let read = |values: &[i64]| MicroOp::Read {
        key: "x".into(),
        seen: ReadObservation::List(values.iter().map(|value| Scalar::Int(*value)).collect()),
    };
    let txn = |process: u64, micros: Vec<MicroOp>| Timed {
        process,
        call: process * 10,
        ret: process * 10 + 5,
        operation: Operation::Txn {
            micros: micros.clone(),
        },
        outcome: Outcome::Ok(Answer::Txn(micros)),
    };
    // Two that appended had both read the empty list: an update was lost.
    let ops = [
        txn(1, vec![read(&[]), append(1)]),
        txn(2, vec![read(&[]), append(2)]),
        txn(3, vec![read(&[1, 2])]),
    ];
    let standings = standings(strongest_isolation, &history(&ops), Budget::default());
    assert_eq!(
        standings["parallel-snapshot-isolation"],
        ModelStatus::Violated
    );
    assert_eq!(standings["snapshot-isolation"], ModelStatus::Violated);
    assert_eq!(standings["strict-serializable"], ModelStatus::Violated);
    assert_eq!(standings["read-committed"], ModelStatus::Holds);
}
