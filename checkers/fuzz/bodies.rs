//! What is fuzzed: plain functions of bytes, which panic where something is wrong.
//!
//! `checkers/tests/fuzz.rs` runs them as ordinary tests, on a corpus and on mutations of it with
//! fixed seeds; the package beside this file runs them under a fuzzer.

use tribunal_checkers::{ALL, Budget, strongest};
use tribunal_results::history::event::{EventBody, HistoryEvent, Process};
use tribunal_results::history::journal::{self, JournalHeader, JournalWriter};
use tribunal_results::operation::OperationKind;
use tribunal_results::{
    Answer, History, LockGrant, MicroOp, Operation, Outcome, ReadObservation, Reason, RunRecord,
    Scalar, TableRow, TableStep, import,
};

/// A function of bytes, with its name.
pub(crate) type Named = (&'static str, fn(&[u8]));

/// Every body.
pub(crate) const BODIES: [Named; 7] = [
    ("jsonl", jsonl),
    ("jepsen-edn", jepsen_edn),
    ("jepsen-json", jepsen_json),
    ("porcupine", porcupine),
    ("dbcop", dbcop),
    ("any-format", any_format),
    ("checkers", checkers),
];

/// Our own histories.
pub(crate) fn jsonl(data: &[u8]) {
    imported("jsonl", data);
}

/// Jepsen's histories as EDN.
pub(crate) fn jepsen_edn(data: &[u8]) {
    imported("jepsen-edn", data);
}

/// Jepsen's histories as JSON.
pub(crate) fn jepsen_json(data: &[u8]) {
    imported("jepsen-json", data);
}

/// Jepsen's text logs.
pub(crate) fn porcupine(data: &[u8]) {
    imported("porcupine", data);
}

/// dbcop's binary histories.
pub(crate) fn dbcop(data: &[u8]) {
    imported("dbcop", data);
}

/// A history of whatever format its bytes tell.
pub(crate) fn any_format(data: &[u8]) {
    if let Ok(imported) = import::read(data, None, None) {
        written(&imported.history);
    }
}

fn imported(format: &str, data: &[u8]) {
    let format = import::find(format);
    assert!(format.is_some());
    match import::read(data, None, format) {
        Ok(imported) => written(&imported.history),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// What is taken as a history can be written as ours, and is read back the same.
fn written(history: &History) {
    if history.fault_events().next().is_some() || !history.node_events().is_empty() {
        return;
    }
    let mut events: Vec<HistoryEvent> = Vec::new();
    for call in history.calls() {
        let process = Process::Client(call.process);
        let mut event = |stamp: tribunal_results::EventStamp, body| {
            events.push(HistoryEvent {
                index: stamp.index,
                time: stamp.time,
                process,
                node: call.node.clone(),
                body,
            });
        };
        event(call.invoked, EventBody::Invoke(call.operation.clone()));
        if let Some(stamp) = call.completed {
            let complete = EventBody::Complete(call.operation.clone(), call.outcome.clone());
            event(stamp, complete);
        }
    }
    events.sort_by_key(|event| event.index);
    // Where events of the file were left out, ours has no gap.
    for (index, event) in events.iter_mut().enumerate() {
        event.index = index as u64;
    }
    let whole = History::from_events(events.clone()).unwrap();
    let mut writer = JournalWriter::new(&JournalHeader::new(None, Vec::new())).unwrap();
    for event in &events {
        writer.append(event).unwrap();
    }
    let bytes = writer.take();
    let again = journal::read(&bytes[..]).unwrap_or_else(|e| panic!("cannot read back: {e}"));
    assert_eq!(again.history, whole);
}

/// Every checker on a history that the bytes describe: no panic, and the same verdict twice.
pub(crate) fn checkers(data: &[u8]) {
    let record = RunRecord::from(decoded(data));
    let budget = Budget {
        steps: 20_000,
        bytes: 16 << 20,
    };
    for checker in ALL {
        let verdict = checker.check(&record, budget);
        let again = checker.check(&record, budget);
        assert_eq!(verdict, again, "{} is of two minds", checker.name());
        assert!(
            verdict
                .anomalies
                .iter()
                .all(|a| checker.anomalies().contains(&a.name.as_str())),
            "{} found what it does not know: {verdict:?}",
            checker.name()
        );
    }
    let models = strongest(&record.history, budget);
    assert_eq!(models, strongest(&record.history, budget));
    written(&record.history);
}

/// Clients at a time.
const CLIENTS: usize = 5;
/// Calls that a history has at most: some checkers search.
const CALLS_MAX: usize = 60;

/// Bytes, one after the other; zeros after the last.
struct Bytes<'a>(std::slice::Iter<'a, u8>);

impl Bytes<'_> {
    fn below(&mut self, n: usize) -> usize {
        usize::from(self.0.next().copied().unwrap_or(0)) % n
    }

    fn scalar(&mut self) -> Scalar {
        match self.below(8) {
            7 => "x".into(),
            n => Scalar::Int(n as i64),
        }
    }

    fn scalars(&mut self) -> Vec<Scalar> {
        (0..self.below(4)).map(|_| self.scalar()).collect()
    }

    fn key(&mut self) -> Scalar {
        Scalar::Int(self.below(2) as i64)
    }

    fn token(&mut self) -> u64 {
        self.below(4) as u64
    }
}

/// A history: each step lets one client invoke something or ends what it has invoked.
pub(crate) fn decoded(data: &[u8]) -> History {
    let mut bytes = Bytes(data.iter());
    // The first byte chooses the kinds: all, or those of one object.
    let family = bytes.below(FAMILIES.len() + 1);
    let kinds = FAMILIES
        .get(family)
        .copied()
        .unwrap_or(&OperationKind::ALL[..]);
    let mut clients: Vec<(u64, Option<Operation>)> =
        (0..CLIENTS as u64).map(|n| (n, None)).collect();
    let mut events = Vec::new();
    while bytes.0.len() > 0 && events.len() < CALLS_MAX * 2 {
        let (number, outstanding) = &mut clients[bytes.below(CLIENTS)];
        let process = Process::Client(*number);
        let body = match outstanding.take() {
            None => {
                let kind = kinds[bytes.below(kinds.len())];
                let operation = operation(kind, &mut bytes);
                *outstanding = Some(operation.clone());
                EventBody::Invoke(operation)
            }
            Some(operation) => {
                let outcome = match bytes.below(8) {
                    0 => Outcome::Info(Reason::new("timeout", "")),
                    1 => Outcome::Fail(Reason::new("refused", "")),
                    _ => Outcome::Ok(answer(&operation, &mut bytes)),
                };
                if matches!(outcome, Outcome::Info(_)) {
                    *number += CLIENTS as u64;
                }
                EventBody::Complete(operation, outcome)
            }
        };
        let index = events.len() as u64;
        events.push(HistoryEvent {
            index,
            time: index * 1_000_000,
            process,
            node: None,
            body,
        });
    }
    History::from_events(events).unwrap()
}

/// Kinds that work on one kind of object.
const FAMILIES: [&[OperationKind]; 10] = [
    &[
        OperationKind::Read,
        OperationKind::Write,
        OperationKind::Cas,
    ],
    &[OperationKind::Txn],
    &[
        OperationKind::Append,
        OperationKind::Elements,
        OperationKind::Txn,
    ],
    &[
        OperationKind::Request,
        OperationKind::Acquire,
        OperationKind::TryAcquire,
        OperationKind::Renew,
        OperationKind::Release,
        OperationKind::GuardedWrite,
    ],
    &[
        OperationKind::Add,
        OperationKind::Remove,
        OperationKind::Contains,
        OperationKind::Members,
    ],
    &[OperationKind::Increment, OperationKind::Count],
    &[
        OperationKind::Enqueue,
        OperationKind::Dequeue,
        OperationKind::Drain,
    ],
    &[OperationKind::Push, OperationKind::Pop],
    &[OperationKind::AcquirePermits, OperationKind::ReleasePermits],
    &[OperationKind::Transfer, OperationKind::Balances],
];

#[rustfmt::skip]
fn operation(kind: OperationKind, bytes: &mut Bytes<'_>) -> Operation {
    let key = bytes.key();
    match kind {
        OperationKind::Read => Operation::Read { key },
        OperationKind::Write => Operation::Write { key, value: bytes.scalar() },
        OperationKind::Cas => Operation::Cas { key, from: bytes.scalar(), to: bytes.scalar() },
        OperationKind::Request => Operation::Request { lock: key },
        OperationKind::Acquire => {
            let ticket = (bytes.below(3) > 0).then(|| bytes.token());
            Operation::Acquire { lock: key, ticket }
        }
        OperationKind::TryAcquire => Operation::TryAcquire { lock: key },
        OperationKind::Renew => Operation::Renew { lock: key, token: bytes.token() },
        OperationKind::Release => Operation::Release { lock: key, token: bytes.token() },
        OperationKind::GuardedWrite => {
            Operation::GuardedWrite { key, value: bytes.scalar(), token: bytes.token() }
        }
        OperationKind::Append => Operation::Append { key, value: bytes.scalar() },
        OperationKind::Elements => Operation::Elements { key },
        OperationKind::Add => Operation::Add { key, value: bytes.scalar() },
        OperationKind::Remove => Operation::Remove { key, value: bytes.scalar() },
        OperationKind::Contains => Operation::Contains { key, value: bytes.scalar() },
        OperationKind::Members => Operation::Members { key },
        OperationKind::Increment => Operation::Increment { key, by: bytes.below(7) as i64 - 3 },
        OperationKind::Count => Operation::Count { key },
        OperationKind::Enqueue => Operation::Enqueue { key, value: bytes.scalar() },
        OperationKind::Dequeue => Operation::Dequeue { key },
        OperationKind::Drain => Operation::Drain { key },
        OperationKind::Push => Operation::Push { key, value: bytes.scalar() },
        OperationKind::Pop => Operation::Pop { key },
        OperationKind::AcquirePermits => {
            Operation::AcquirePermits { key, permits: bytes.below(3) as u32 }
        }
        OperationKind::ReleasePermits => {
            let token = (bytes.below(2) > 0).then(|| bytes.token());
            Operation::ReleasePermits { key, permits: bytes.below(3) as u32, token }
        }
        OperationKind::Generate => Operation::Generate { key },
        OperationKind::Transfer => {
            let amount = bytes.below(5) as i64;
            Operation::Transfer { key, from: bytes.scalar(), to: bytes.scalar(), amount }
        }
        OperationKind::Balances => Operation::Balances { key },
        OperationKind::Advance => Operation::Advance { key },
        OperationKind::Rows => Operation::Rows { key },
        OperationKind::Txn => Operation::Txn { micros: micros(bytes) },
        OperationKind::TableTxn => Operation::TableTxn { steps: table_steps(bytes) },
        OperationKind::Custom => {
            Operation::Custom { name: "mine".into(), value: (bytes.below(3) as u64).into() }
        }
    }
}

fn micros(bytes: &mut Bytes<'_>) -> Vec<MicroOp> {
    let micro = |bytes: &mut Bytes<'_>| {
        let key = Scalar::Int(bytes.below(3) as i64);
        match bytes.below(6) {
            0..3 => MicroOp::Read {
                key,
                seen: ReadObservation::Nothing,
            },
            3 => MicroOp::Append {
                key,
                value: bytes.scalar(),
            },
            _ => MicroOp::Write {
                key,
                value: bytes.scalar(),
            },
        }
    };
    (0..bytes.below(4)).map(|_| micro(bytes)).collect()
}

fn table_steps(bytes: &mut Bytes<'_>) -> Vec<TableStep> {
    let step = |bytes: &mut Bytes<'_>| {
        let class = Scalar::Int(bytes.below(3) as i64);
        match bytes.below(6) {
            0..3 => TableStep::Select { class, rows: None },
            3 => TableStep::Delete {
                class,
                row: bytes.scalar(),
            },
            _ => TableStep::Insert {
                class,
                row: bytes.scalar(),
            },
        }
    };
    (0..bytes.below(4)).map(|_| step(bytes)).collect()
}

fn answer(operation: &Operation, bytes: &mut Bytes<'_>) -> Answer {
    match operation.kind() {
        OperationKind::Read | OperationKind::Dequeue | OperationKind::Pop => {
            Answer::Value((bytes.below(5) > 0).then(|| bytes.scalar()))
        }
        OperationKind::Generate => Answer::Value(Some(bytes.scalar())),
        OperationKind::Count => Answer::Value(Some(Scalar::Int(bytes.below(9) as i64 - 2))),
        OperationKind::Request => Answer::Ticket(bytes.token()),
        OperationKind::Acquire | OperationKind::TryAcquire | OperationKind::Renew => grant(bytes),
        OperationKind::AcquirePermits if bytes.below(2) > 0 => grant(bytes),
        OperationKind::Contains => Answer::Flag(bytes.below(2) > 0),
        OperationKind::Add | OperationKind::Remove if bytes.below(2) > 0 => {
            Answer::Flag(bytes.below(2) > 0)
        }
        OperationKind::Elements | OperationKind::Members | OperationKind::Drain => {
            Answer::Values(bytes.scalars())
        }
        OperationKind::Balances => {
            let names = bytes.scalars();
            let account = |name| {
                (
                    name,
                    (bytes.below(4) > 0).then(|| bytes.below(9) as i64 - 2),
                )
            };
            Answer::Balances(names.into_iter().map(account).collect())
        }
        OperationKind::Advance => Answer::Row(row(bytes)),
        OperationKind::Rows => Answer::Rows((0..bytes.below(4)).map(|_| row(bytes)).collect()),
        OperationKind::Txn => Answer::Txn(answered(operation, bytes)),
        OperationKind::TableTxn => Answer::TableTxn(selected(operation, bytes)),
        OperationKind::Custom => Answer::Custom((bytes.below(3) as u64).into()),
        _ => Answer::Done,
    }
}

fn grant(bytes: &mut Bytes<'_>) -> Answer {
    Answer::Grant(LockGrant {
        token: bytes.token(),
        lease_ms: bytes.below(50) as u64,
    })
}

fn row(bytes: &mut Bytes<'_>) -> TableRow {
    TableRow {
        value: bytes.below(5) as i64,
        timestamp: bytes.token(),
    }
}

fn selected(operation: &Operation, bytes: &mut Bytes<'_>) -> Vec<TableStep> {
    let Operation::TableTxn { steps } = operation else {
        return Vec::new();
    };
    let answer = |step: &TableStep| match step {
        TableStep::Select { class, .. } => TableStep::Select {
            class: class.clone(),
            rows: Some(bytes.scalars()),
        },
        other => other.clone(),
    };
    steps.iter().map(answer).collect()
}

fn answered(operation: &Operation, bytes: &mut Bytes<'_>) -> Vec<MicroOp> {
    let Operation::Txn { micros } = operation else {
        return Vec::new();
    };
    let answer = |micro: &MicroOp| match micro {
        MicroOp::Read { key, .. } => MicroOp::Read {
            key: key.clone(),
            seen: match bytes.below(4) {
                0 => ReadObservation::Nothing,
                1 => ReadObservation::List(bytes.scalars()),
                _ => ReadObservation::Value(bytes.scalar()),
            },
        },
        other => other.clone(),
    };
    micros.iter().map(answer).collect()
}
