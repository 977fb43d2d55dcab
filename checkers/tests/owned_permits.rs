//! Semaphores whose permits only their holder releases, against every order of their operations.

use std::collections::{BTreeMap, BTreeSet};

use crate::random::{Lcg, Timed, failed, history, part, rounds, unknown};
use tribunal_checkers::history::normal::by_object;
use tribunal_checkers::linearizability::exact::{self, ExactOutcome};
use tribunal_checkers::{Budget, find, judge, verify};
use tribunal_results::{Answer, Assumptions, Operation, Outcome, RunRecord, Validity};

const HISTORIES: u64 = 6_000;

fn operation(acquires: bool, permits: u32) -> Operation {
    let key = "x".into();
    match acquires {
        true => Operation::AcquirePermits { key, permits },
        false => Operation::ReleasePermits {
            key,
            permits,
            token: None,
        },
    }
}

/// How many permits an operation takes; negative if it releases them.
fn taken(operation: &Operation) -> i64 {
    match operation {
        Operation::AcquirePermits { permits, .. } => i64::from(*permits),
        Operation::ReleasePermits { permits, .. } => -i64::from(*permits),
        _ => 0,
    }
}

/// Whether a semaphore can be in the state that these operations lead to.
fn fits<'t>(ops: impl Iterator<Item = &'t Timed>, permits: u32) -> bool {
    let mut held: BTreeMap<u64, i64> = BTreeMap::new();
    for op in ops {
        *held.entry(op.process).or_default() += taken(&op.operation);
    }
    held.values().all(|held| *held >= 0) && held.values().sum::<i64>() <= i64::from(permits)
}

/// Whether some order explains the operations. What is held depends only on which of them took
/// effect.
fn is_linearizable(ops: &[Timed], permits: u32) -> bool {
    let (mut reached, mut visited) = (vec![0_u32], BTreeSet::new());
    while let Some(done) = reached.pop() {
        let left = || (0..ops.len()).filter(|at| done >> at & 1 == 0);
        let due = left().filter(|at| matches!(ops[*at].outcome, Outcome::Ok(_)));
        let Some(due) = due.map(|at| ops[at].ret).min() else {
            return true;
        };
        for at in left().filter(|at| ops[*at].call < due) {
            let next = done | 1 << at;
            let after = (0..ops.len()).filter(|at| next >> at & 1 == 1);
            let is_possible = !matches!(ops[at].outcome, Outcome::Fail(_));
            if is_possible && fits(after.map(|at| &ops[at]), permits) && visited.insert(next) {
                reached.push(next);
            }
        }
    }
    false
}

/// Operations of several clients on a semaphore, some with a wrong answer.
fn generate(rng: &mut Lcg, permits: u32, count: u64) -> Vec<Timed> {
    let clients = 2 + rng.below(3);
    let (lost, spoilt) = (rng.below(3) * 12, rng.below(3) * 15);
    let mut free: Vec<(u64, u64)> = (0..clients).map(|client| (0, client)).collect();
    let mut drafts = Vec::new();
    for id in 0..count {
        let client = rng.below(clients) as usize;
        let (since, process) = free[client];
        let call = since + 1 + rng.below(6);
        let instant = call + rng.below(8);
        let ret = instant + 1 + rng.below(8);
        let outcome = match rng.percent(lost) {
            true => unknown(),
            false => Outcome::Ok(Answer::Done),
        };
        let is_lost = outcome == unknown();
        free[client] = (ret, if is_lost { process + clients } else { process });
        let op = Timed {
            process,
            call: call * 100 + id,
            ret: ret * 100 + id,
            operation: operation(rng.percent(55), 1 + u32::from(rng.percent(20))),
            outcome,
        };
        drafts.push((instant * 100 + id, op));
    }
    drafts.sort_by_key(|(instant, _)| *instant);
    let mut ops: Vec<Timed> = Vec::new();
    let mut effective: Vec<Timed> = Vec::new();
    for (_, mut op) in drafts {
        let has_effect = fits(effective.iter().chain([&op]), permits);
        if has_effect && (op.outcome != unknown() || rng.percent(50)) {
            effective.push(op.clone());
        } else if op.outcome != unknown() && !rng.percent(spoilt) {
            op.outcome = failed();
        }
        ops.push(op);
    }
    ops
}

fn record(ops: &[Timed], permits: u32) -> RunRecord {
    RunRecord {
        history: history(ops),
        assume: Assumptions {
            permits,
            ..Assumptions::default()
        },
        ..RunRecord::default()
    }
}

#[test]
fn semaphores_with_owners_are_decided_as_defined() {
    let mut rng = Lcg::new(12);
    let (mut valid, mut invalid) = (0, 0);
    for round in 0..rounds(HISTORIES) {
        let permits = 1 + (round % 3) as u32;
        let count = 4 + rng.below(9);
        let ops = generate(&mut rng, permits, count);
        let record = record(&ops, permits);
        let Some(object) = by_object(&record.history).into_iter().next() else {
            continue;
        };
        let defined = is_linearizable(&ops, permits);
        let decided = exact::decide(&object, &record.assume);
        let is_valid = decided == Some(ExactOutcome::Linearizable);
        assert!(
            decided.is_some() && is_valid == defined,
            "{decided:?}\n{ops:#?}"
        );
        if let Some(ExactOutcome::Contradiction(found)) = decided {
            let anomaly = found.anomaly(&record.history, object.key.as_ref());
            let derived = verify::witness(&record, &anomaly);
            assert_eq!(derived, Ok(()), "{anomaly:#?}\n{ops:#?}");
        }
        *(if defined { &mut valid } else { &mut invalid }) += 1;
    }
    let enough = part(HISTORIES / 5);
    assert!(valid > enough && invalid > enough, "{valid}, {invalid}");
}

/// The second opinion cannot try the orders of so many calls, and must not object for that.
#[test]
fn a_long_history_is_contradicted_by_its_last_acquire() {
    for turns in [10, 40, 100, 400, 2_000] {
        let turn = |at: u64| Timed {
            process: at / 2 % 3,
            call: 2 * at,
            ret: 2 * at + 1,
            operation: operation(at.is_multiple_of(2), 1),
            outcome: Outcome::Ok(Answer::Done),
        };
        let mut ops: Vec<Timed> = (0..2 * turns + 1).map(turn).collect();
        let checker = find("linearizable").expect("the checker");
        let verdict = |ops: &[Timed]| judge(checker, &record(ops, 1), Budget::default());
        assert_eq!(verdict(&ops).validity, Validity::Valid, "{turns}");
        let other = Timed {
            process: 7,
            ..turn(2 * turns + 2)
        };
        ops.push(other);
        let verdict = verdict(&ops);
        assert_eq!(verdict.validity, Validity::Invalid, "{turns}: {verdict:#?}");
    }
}
