//! Histories with deletes. By definition, one is consistent if each read of an absent key can be given a
//! source, a delete or the initial state, such that the history with unique values is consistent.

use tribunal_checkers::{Budget, find, judge};
use tribunal_results::support::splitmix64;
use tribunal_results::{
    Answer, EventBody, History, HistoryEvent, Operation, Outcome, Process, Reason, RunRecord,
    Scalar, Validity,
};

const MODELS: [&str; 6] = [
    "causal",
    "causal-convergence",
    "read-your-writes",
    "monotonic-reads",
    "monotonic-writes",
    "writes-follow-reads",
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Read,
    Write,
    UnknownWrite,
}

/// Process, action, key and value. The value 0 is a delete, or an absent key.
type Step = (u64, Action, i64, i64);

fn validity(model: &str, steps: &[Step]) -> Validity {
    let mut events = Vec::new();
    for &(process, action, key, value) in steps {
        let (key, seen) = (Scalar::Int(key), (value != 0).then_some(Scalar::Int(value)));
        let value = seen.clone().unwrap_or_else(Scalar::null);
        let (operation, outcome) = match action {
            Action::Read => (Operation::Read { key }, Outcome::Ok(Answer::Value(seen))),
            Action::Write => (Operation::Write { key, value }, Outcome::Ok(Answer::Done)),
            Action::UnknownWrite => (
                Operation::Write { key, value },
                Outcome::Info(Reason::new("timeout", "")),
            ),
        };
        for body in [
            EventBody::Invoke(operation.clone()),
            EventBody::Complete(operation, outcome),
        ] {
            let index = events.len() as u64;
            events.push(HistoryEvent {
                index,
                time: index * 10_000_000_000,
                process: Process::Client(process),
                node: None,
                body,
            });
        }
    }
    let mut record = RunRecord::from(History::from_events(events).unwrap());
    record.is_run = true;
    judge(find(model).unwrap(), &record, Budget::default()).validity
}

fn is_consistent(model: &str, steps: &[Step]) -> bool {
    let mut unique = steps.to_vec();
    for (step, number) in unique.iter_mut().zip(1..) {
        if step.1 != Action::Read && step.3 == 0 {
            step.3 = -number;
        }
    }
    let mut histories = vec![unique.clone()];
    for (i, read) in unique.iter().enumerate().filter(|(_, step)| step.3 == 0) {
        for mut history in histories.clone() {
            for delete in unique.iter().filter(|step| step.3 < 0 && step.2 == read.2) {
                history[i].3 = delete.3;
                histories.push(history.clone());
            }
        }
    }
    histories
        .iter()
        .any(|history| validity(model, history) != Validity::Invalid)
}

#[test]
#[ignore = "slow"]
fn deletes_cause_no_false_violation() {
    let mut state = 1;
    let mut below = |limit: usize| {
        state = splitmix64(state);
        state as usize % limit
    };
    let mut violations = 0;
    for _ in 0..500 {
        let (mut steps, mut processes) = (Vec::<Step>::new(), [0, 1]);
        for value in 1..10 {
            let (process, key) = (&mut processes[below(2)], i64::from(below(4) == 0));
            let values = Vec::from_iter(
                steps
                    .iter()
                    .filter(|step| step.2 == key)
                    .map(|step| step.3)
                    .chain([0]),
            );
            let (action, value) = match below(14) {
                0..4 => (Action::Write, value),
                4..6 => (Action::Write, 0),
                6 => (Action::UnknownWrite, 0),
                _ => (Action::Read, values[below(values.len())]),
            };
            steps.push((*process, action, key, value));
            *process += 2 * u64::from(action == Action::UnknownWrite);
        }
        for model in MODELS
            .into_iter()
            .filter(|model| validity(model, &steps) == Validity::Invalid)
        {
            violations += 1;
            assert!(!is_consistent(model, &steps), "{model}: {steps:?}");
        }
    }
    assert!(violations > 100, "{violations}");
}

#[test]
fn a_deleted_value_must_stay_deleted() {
    use Action::{Read, Write};
    let start = [
        (0, Write, 0, 1),
        (1, Read, 0, 1),
        (0, Write, 0, 0),
        (1, Read, 0, 0),
    ];
    for (model, reader) in [
        ("causal", 0),
        ("read-your-writes", 0),
        ("monotonic-reads", 1),
        ("convergence", 2),
    ] {
        for (value, expected) in [(0, Validity::Valid), (1, Validity::Invalid)] {
            let steps = [&start[..], &[(reader, Read, 0, value)]].concat();
            assert_eq!(validity(model, &steps), expected, "{model}");
        }
    }
}
