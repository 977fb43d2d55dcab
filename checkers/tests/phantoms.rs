//! Selects by a condition, against brute force over all orders of commits and all snapshots.

use std::collections::BTreeMap;

use crate::random::{Lcg, Timed, check, failed, history, rounds, told, unknown};
use crate::serializable::{LEVELS, State, answer, is_possible};
use tribunal_checkers::verify;
use tribunal_results::{Answer, Operation, Outcome, RunRecord, Scalar, TableStep, Validity};

/// Inserts new rows, deletes some that others inserted, and selects classes.
fn random_steps(
    random: &mut Lcg,
    classes: u64,
    rows: &mut Vec<(Scalar, Scalar)>,
) -> Vec<TableStep> {
    let count = 1 + random.below(3);
    let step = |_| {
        let class = Scalar::from(["a", "b"][random.below(classes) as usize]);
        let known = rows.len() as u64;
        match random.below(10) {
            0..5 => TableStep::Select { class, rows: None },
            5..7 if known > 0 => {
                let (class, row) = rows[random.below(known) as usize].clone();
                TableStep::Delete { class, row }
            }
            // Some rows are inserted again.
            7 if known > 0 => {
                let (class, row) = rows[random.below(known) as usize].clone();
                TableStep::Insert { class, row }
            }
            _ => {
                let row = Scalar::Int(rows.len() as i64);
                rows.push((class.clone(), row.clone()));
                TableStep::Insert { class, row }
            }
        }
    };
    (0..count).map(step).collect()
}

/// Transactions that see one of the states so far, or in some selects another one.
fn random_history(random: &mut Lcg) -> Vec<Timed> {
    let (classes, count) = (1 + random.below(2), 2 + random.below(4));
    let (old, mixed, reach) = (random.below(70), random.below(30), 50 + random.below(300));
    let (mut states, mut rows) = (vec![State::new()], Vec::new());
    let mut ops: Vec<Timed> = Vec::new();
    for at in 0..count {
        let steps = random_steps(random, classes, &mut rows);
        let operation = Operation::TableTxn { steps };
        let mut state = states.last().cloned().expect("a state");
        let any = |random: &mut Lcg| states[random.below(states.len() as u64) as usize].clone();
        let seen = match random.percent(old) {
            true => any(random),
            false => state.clone(),
        };
        let mut answered = answer(&mut seen.clone(), &operation);
        if random.percent(mixed)
            && let (Answer::TableTxn(steps), Answer::TableTxn(others)) =
                (&mut answered, answer(&mut any(random), &operation))
        {
            let place = random.below(steps.len() as u64) as usize;
            steps[place] = others[place].clone();
        }
        answer(&mut state, &operation);
        let end = random.below(100);
        if end < 92 || random.percent(30) {
            states.push(state);
        }
        let middle = 1000 + at * 100;
        let call = (middle - random.below(reach)) * 20 + at * 2;
        let ret = (middle + random.below(reach)) * 20 + at * 2 + 1;
        let outcome = match end {
            0..86 => Outcome::Ok(answered),
            86..95 => unknown(),
            _ => failed(),
        };
        ops.push(Timed {
            process: at,
            call,
            ret,
            operation,
            outcome,
        });
    }
    ops
}

#[test]
fn selects_are_judged_as_by_brute_force() {
    let mut counts: BTreeMap<(&str, bool), u64> = BTreeMap::new();
    let mut names: BTreeMap<String, u64> = BTreeMap::new();
    for seed in 0..rounds(8_000) {
        let ops = random_history(&mut Lcg::new(seed));
        let mut record = RunRecord::from(history(&ops));
        for (level, snapshots, kept) in LEVELS {
            record.assume.isolation = Some(level.to_owned());
            let verdict = check("phantoms", &record);
            let known = is_possible(&ops, snapshots, kept);
            let context = || format!("seed {seed}, {level}: {}\n{verdict:#?}", told(&ops));
            *counts.entry((level, known)).or_default() += 1;
            match verdict.validity {
                Validity::Valid => assert!(known, "{}", context()),
                Validity::Invalid => {
                    assert!(!known, "{}", context());
                    for anomaly in &verdict.anomalies {
                        verify::witness(&record, anomaly)
                            .unwrap_or_else(|why| panic!("{why}: {}", context()));
                    }
                    *names.entry(verdict.anomalies[0].name.clone()).or_default() += 1;
                }
                Validity::Unknown => {
                    assert!(known, "{}", context());
                    let code = &verdict.unknown.as_ref().expect("a reason").code;
                    assert_eq!(code, "vacuous", "{}", context());
                }
            }
        }
    }
    assert_eq!(counts.len(), 2 * LEVELS.len(), "{counts:?}");
    assert!(counts.values().all(|count| *count > 0));
    for name in ["phantom", "G-single", "G2", "G1a", "not-serializable"] {
        assert!(names.contains_key(name), "{names:?}");
    }
}

#[test]
fn read_uncommitted_forbids_no_anomaly_of_reads() {
    let at = |name: &str| {
        let path = crate::files::root().join(format!("phantoms/{name}.jsonl"));
        let journal =
            tribunal_results::history::journal::read(&*std::fs::read(path).unwrap()).unwrap();
        let mut record = RunRecord {
            history: journal.history,
            ..RunRecord::default()
        };
        record.assume.isolation = Some("read-uncommitted".into());
        let checker = tribunal_checkers::find("phantoms").unwrap();
        checker
            .check(&record, tribunal_checkers::Budget::default())
            .validity
    };
    assert_eq!(at("G-single-half-of-a-transaction"), Validity::Valid);
    assert_eq!(at("G1a-of-a-failed-insert"), Validity::Unknown);
}

#[test]
fn a_level_does_not_pass_on_the_evidence_of_one_that_allows_more() {
    let path = crate::files::root().join("phantoms/G2-both-missed-the-others-row.jsonl");
    let journal = tribunal_results::history::journal::read(&*std::fs::read(path).unwrap()).unwrap();
    let mut record = RunRecord::from(journal.history);
    for (level, expected) in [
        ("snapshot-isolation", Validity::Valid),
        ("update-serializable", Validity::Unknown),
    ] {
        record.assume.isolation = Some(level.into());
        assert_eq!(check("phantoms", &record).validity, expected, "{level}");
    }
}
