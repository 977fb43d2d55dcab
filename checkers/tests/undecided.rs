//! A checker does not pass a history in which undecided items could hide a violation.

use tribunal_checkers::{Budget, IsolationJudge, find, judge};
use tribunal_results::{
    Answer, MicroOp, Operation, Outcome, ReadObservation, RunRecord, Scalar, Validity, Verdict,
};

use crate::files::{cases, record};
use crate::random::{Lcg, Timed, check, rounds, timeline, unknown};

const LEVELS: [&str; 9] = [
    "strict-serializable",
    "serializable",
    "repeatable-read",
    "snapshot-isolation",
    "parallel-snapshot-isolation",
    "read-atomic",
    "monotonic-atomic-view",
    "read-committed",
    "read-uncommitted",
];
const SECOND: u64 = 1_000_000_000;

fn timed(span: (u64, u64), operation: Operation, outcome: Outcome) -> Timed {
    Timed {
        process: span.0,
        call: span.0,
        ret: span.1,
        operation,
        outcome,
    }
}

fn done(at: u64, operation: Operation) -> Timed {
    timed((at, at + 1), operation, Outcome::Ok(Answer::Done))
}

fn add(at: u64, value: i64) -> Timed {
    let (key, value) = ("s".into(), value.into());
    done(at, Operation::Add { key, value })
}

fn members(span: (u64, u64), values: &[i64]) -> Timed {
    let answer = Answer::Values(values.iter().copied().map(Scalar::from).collect());
    let operation = Operation::Members { key: "s".into() };
    timed(span, operation, Outcome::Ok(answer))
}

fn verdict(checker: &str, ops: &[Timed]) -> Verdict {
    check(checker, &RunRecord::from(timeline(ops)))
}

#[test]
fn overlapping_final_reads_pass_only_if_all_are_complete() {
    for seed in 0..rounds(2_000) {
        let mut rng = Lcg::new(seed);
        let mut ops = vec![add(0, 1), add(2, 2), add(4, 3), members((6, 7), &[])];
        let mut is_complete = true;
        for node in 0..3 {
            let seen: Vec<i64> = (1..=3).filter(|_| rng.percent(85)).collect();
            is_complete &= seen.len() == 3;
            let end = 11 * SECOND + 3 * rng.below(100) + node;
            ops.push(members((10 * SECOND + node, end), &seen));
        }
        let verdict = verdict("set-full", &ops);
        let is_valid = verdict.validity == Validity::Valid;
        assert_eq!(is_valid, is_complete, "{seed}: {verdict:#?}");
    }
}

#[test]
fn an_element_that_never_spreads_is_lost() {
    let read = |node: u64, seen| members((10 * SECOND + node, 11 * SECOND + node), seen);
    let ops = [add(0, 1), add(2, 2), read(0, &[1]), read(1, &[2])];
    let verdict = verdict("set-full", &ops);
    assert_eq!(verdict.anomalies[0].name, "lost-element");
    assert_eq!(verdict.figures["undecided-count"], 1);
}

#[test]
fn an_acknowledged_element_must_be_read_back() {
    for checker in ["set", "set-full"] {
        let mut ops = vec![add(0, 1), members((2, 3), &[1]), add(4, 2)];
        assert_eq!(verdict(checker, &ops).validity, Validity::Unknown);
        assert_eq!(verdict(checker, &ops).figures["unread-count"], 1);
        ops.push(members((6, 7), &[1, 2]));
        assert_eq!(verdict(checker, &ops).validity, Validity::Valid);
    }
}

#[test]
fn an_indeterminate_drain_does_not_excuse_missing_elements() {
    let key = || Scalar::from("q");
    let enqueue = |at, value: i64| {
        let (key, value) = (key(), value.into());
        done(at, Operation::Enqueue { key, value })
    };
    let drain = |span, outcome| timed(span, Operation::Drain { key: key() }, outcome);
    let drained = Outcome::Ok(Answer::Values(vec![1.into()]));
    let ops = [
        enqueue(0, 1),
        enqueue(2, 2),
        drain((4, 5), unknown()),
        drain((6, 7), drained),
    ];
    assert_eq!(verdict("total-queue", &ops).validity, Validity::Unknown);
}

#[test]
fn one_counter_that_was_read_does_not_vouch_for_another() {
    let increment = |at, key: &str| {
        let key = key.into();
        done(at, Operation::Increment { key, by: 1 })
    };
    let one = Outcome::Ok(Answer::Value(Some(1.into())));
    let read = timed((2, 3), Operation::Count { key: "a".into() }, one);
    let mut ops = vec![increment(0, "a"), read];
    assert_eq!(verdict("counter", &ops).validity, Validity::Valid);
    ops.push(increment(4, "b"));
    assert_eq!(verdict("counter", &ops).validity, Validity::Unknown);
}

#[test]
fn a_cycle_search_that_runs_out_of_budget_does_not_pass() {
    let cases = cases().into_iter();
    let cases = cases.filter(|case| ["list-append", "rw-register"].contains(&&*case.checker));
    for case in
        cases.filter(|case| case.expected == Validity::Invalid && case.what.starts_with('G'))
    {
        let checker = find(&case.checker).expect("a checker");
        let mut record = record(&case);
        record.assume.isolation = Some("strict-serializable".into());
        let budget = Budget {
            steps: 0,
            ..Budget::default()
        };
        let verdict = checker.check(&record, budget);
        let is_complete = verdict.figures.get("search-complete") != Some(&false.into());
        assert!(
            is_complete || verdict.validity != Validity::Valid,
            "{}",
            case.name
        );
    }
}

#[test]
fn no_budget_turns_a_violation_into_a_pass() {
    for case in cases()
        .iter()
        .filter(|case| case.expected == Validity::Invalid)
    {
        let (checker, record) = (find(&case.checker).expect("a checker"), record(case));
        for budget in small_budgets() {
            let verdict = checker.check(&record, budget);
            assert_ne!(
                verdict.validity,
                Validity::Valid,
                "{}: {budget:?}",
                case.name
            );
        }
    }
}

fn small_budgets() -> impl Iterator<Item = Budget> {
    let full = Budget::default();
    let few_steps = [0, 10, 30, 100, 300].map(|steps| Budget { steps, ..full });
    few_steps.into_iter().chain([Budget { bytes: 0, ..full }])
}

/// Concurrent transactions with blind writes, whose reads return any other transaction's value.
fn blind_transactions(rng: &mut Lcg) -> Vec<Timed> {
    let written: Vec<Vec<i64>> = (0..5)
        .map(|_| (0..3).filter(|_| rng.percent(50)).collect())
        .collect();
    let mut transactions = Vec::new();
    for txn in 0..written.len() {
        let (mut request, mut answer) = (Vec::new(), Vec::new());
        for key in 0..3_i64 {
            let source = rng.below(5) as usize;
            if written[txn].contains(&key) {
                let write = MicroOp::Write {
                    key: key.into(),
                    value: (txn as i64).into(),
                };
                request.push(write.clone());
                answer.push(write);
            } else if written[source].contains(&key) {
                let read = |seen| MicroOp::Read {
                    key: key.into(),
                    seen,
                };
                request.push(read(ReadObservation::Nothing));
                answer.push(read(ReadObservation::Value((source as i64).into())));
            }
        }
        let (span, operation) = (
            (txn as u64, 10 + txn as u64),
            Operation::Txn { micros: request },
        );
        transactions.push(timed(span, operation, Outcome::Ok(Answer::Txn(answer))));
    }
    transactions
}

#[test]
fn rw_register_passes_only_if_the_assumed_level_holds() {
    let checker = find("rw-register").expect("a checker");
    let mut undecided = 0;
    for seed in 0..rounds(300) {
        let mut record = RunRecord::from(timeline(&blind_transactions(&mut Lcg::new(seed))));
        for level in LEVELS {
            record.assume.isolation = None;
            let expected =
                IsolationJudge::new(&record, Budget::default()).verdicts(level)[0].validity;
            record.assume.isolation = Some(level.into());
            let verdict = judge(checker, &record, Budget::default());
            assert_eq!(verdict.validity, expected, "{seed}, {level}: {verdict:#?}");
            for budget in small_budgets() {
                let verdict = checker.check(&record, budget);
                undecided += usize::from(verdict.figures.contains_key("undecided"));
                let is_sound = [expected, Validity::Unknown].contains(&verdict.validity);
                assert!(is_sound, "{seed}, {level}, {budget:?}: {verdict:#?}");
            }
        }
    }
    assert!(undecided > 0);
}

#[test]
fn list_append_passes_only_if_the_assumed_level_holds() {
    let checker = find("list-append").expect("a checker");
    for case in cases().iter().filter(|case| case.checker == "list-append") {
        let mut record = record(case);
        for level in LEVELS {
            record.assume.isolation = None;
            let exact = IsolationJudge::new(&record, Budget::default()).verdicts(level);
            let is_violated = exact
                .iter()
                .any(|verdict| verdict.validity == Validity::Invalid);
            record.assume.isolation = Some(level.into());
            let verdict = judge(checker, &record, Budget::default());
            assert_eq!(
                verdict.validity == Validity::Invalid,
                is_violated,
                "{}, {level}: {verdict:#?}",
                case.name
            );
        }
    }
}
