//! The objects with acknowledged writes, and what a final read of each has to show.
//!
//! The generator of final reads and the checkers that judge them share this ledger, so that both
//! agree on which reads are still due.

use std::collections::BTreeMap;
use std::fmt;

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::json;
use tribunal_results::{Answer, MicroOp, Operation, Outcome, ReadObservation, Scalar, TableStep};

use crate::collections::log::LogOperation;

/// The codes of failures that did not come from the system, and so say nothing about a lock.
const UNREACHED: [&str; 4] = ["no-connection", "not-sent", "refused", "no-adapter"];

/// What the final reads have to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadBackGoal {
    /// Every object can be read. The workload's own checkers notice if the answer lacks a write.
    Readable,
    /// Every node that answers also shows the acknowledged writes. This is for consistency models
    /// that allow a read to be arbitrarily stale, and so cannot tell stale data from lost data.
    Visible,
}

/// Identifies a write. The caller of [`WriteLedger::record`] chooses it.
pub type WriteId = u64;

/// What one attempt to read an object showed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAttempt {
    /// The answer meets the goal.
    Complete,
    /// A poll of a log is right so far, and has to be continued at this offset.
    Partial(u64),
    /// The answer lacks this acknowledged write.
    Lacks(WriteId),
    /// There was no answer.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ObjectKind {
    Register,
    Set,
    Counter,
    Bank,
    TransactionalRegister,
    TransactionalList,
    RowClass,
    Log,
    Lock,
    QueuedLock,
    Semaphore,
}

/// An object with at least one acknowledged write.
#[derive(Debug)]
pub struct WrittenObject {
    kind: ObjectKind,
    key: Scalar,
    last_write: WriteId,
}

impl fmt::Display for WrittenObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = match self.kind {
            ObjectKind::Register | ObjectKind::TransactionalRegister => "register",
            ObjectKind::Set => "set",
            ObjectKind::Counter => "counter",
            ObjectKind::Bank => "bank",
            ObjectKind::TransactionalList => "list",
            ObjectKind::RowClass => "class",
            ObjectKind::Log => "log",
            ObjectKind::Lock | ObjectKind::QueuedLock => "lock",
            ObjectKind::Semaphore => "semaphore",
        };
        write!(f, "{noun} {}", self.key)
    }
}

impl WrittenObject {
    /// The object's name.
    pub const fn key(&self) -> &Scalar {
        &self.key
    }

    /// The write that was acknowledged last.
    pub const fn last_write(&self) -> WriteId {
        self.last_write
    }

    /// Whether it is a lock or semaphore. These cannot be read, so they are probed by an acquisition.
    pub const fn is_lock(&self) -> bool {
        matches!(
            self.kind,
            ObjectKind::Lock | ObjectKind::QueuedLock | ObjectKind::Semaphore
        )
    }

    /// The operation that reads it; a log is polled from `offset`.
    pub fn read(&self, offset: u64) -> Operation {
        let key = self.key.clone();
        match self.kind {
            ObjectKind::Register => Operation::Read { key },
            ObjectKind::Set => Operation::Members { key },
            ObjectKind::Counter => Operation::Count { key },
            ObjectKind::Bank => Operation::Balances { key },
            ObjectKind::TransactionalRegister | ObjectKind::TransactionalList => {
                let seen = ReadObservation::Nothing;
                let micros = vec![MicroOp::Read { key, seen }];
                Operation::Txn { micros }
            }
            ObjectKind::RowClass => {
                let (class, rows) = (key, None);
                let steps = vec![TableStep::Select { class, rows }];
                Operation::TableTxn { steps }
            }
            ObjectKind::Log => Operation::Custom {
                name: "poll".into(),
                value: json!({ "offsets": { key.to_string(): offset } }),
            },
            ObjectKind::Lock => Operation::TryAcquire { lock: key },
            ObjectKind::QueuedLock => Operation::Request { lock: key },
            ObjectKind::Semaphore => Operation::AcquirePermits { key, permits: 1 },
        }
    }
}

/// What is known of the final content of an object, whatever the order of concurrent writes.
#[derive(Debug, Default)]
struct ExpectedContent {
    /// The acknowledged elements of a list, or rows of a class.
    elements: BTreeMap<Scalar, WriteId>,
    /// The rows that may have been deleted.
    deleted: FxHashSet<Scalar>,
    /// The acknowledged offsets of a log.
    offsets: BTreeMap<u64, WriteId>,
    /// How often each value may have been written to a register.
    times_written: FxHashMap<Scalar, u32>,
    /// The values of a register that a causally later write replaced, each with that write.
    overwritten: FxHashMap<Scalar, WriteId>,
    /// The value that each process wrote last outside of transactions.
    last_of_process: FxHashMap<u64, Scalar>,
}

impl ExpectedContent {
    fn missing_element(&self, seen: &[Scalar]) -> Option<WriteId> {
        let seen: FxHashSet<&Scalar> = seen.iter().collect();
        let mut elements = self.elements.iter();
        let missing = elements.find(|(it, _)| !seen.contains(it) && !self.deleted.contains(*it));
        missing.map(|(_, write)| *write)
    }

    fn overwriter_of(&self, value: &Scalar) -> Option<WriteId> {
        // A value that was written twice may have come back.
        let is_unique = self.times_written.get(value) == Some(&1);
        self.overwritten.get(value).copied().filter(|_| is_unique)
    }

    fn assess_poll(&self, from: u64, seen: &FxHashSet<u64>) -> ReadAttempt {
        // Messages of indeterminate sends may fill a whole answer.
        let is_before = |due: u64| from < due && seen.iter().max().is_some_and(|last| *last < due);
        let mut due = self.offsets.range(from..).enumerate();
        match due.find(|(_, (offset, _))| !seen.contains(offset)) {
            None => ReadAttempt::Complete,
            Some((0, (offset, write))) if !is_before(*offset) => ReadAttempt::Lacks(*write),
            // A poll may return any number of messages.
            Some((_, (offset, _))) => ReadAttempt::Partial(*offset),
        }
    }
}

/// The objects with acknowledged writes, in the order of their first one.
#[derive(Debug)]
pub struct WriteLedger {
    goal: ReadBackGoal,
    objects: Vec<WrittenObject>,
    indexes: FxHashMap<(ObjectKind, Scalar), usize>,
    /// Empty unless the goal is [`ReadBackGoal::Visible`].
    contents: FxHashMap<Scalar, ExpectedContent>,
}

impl WriteLedger {
    /// An empty ledger.
    pub fn new(goal: ReadBackGoal) -> Self {
        Self {
            goal,
            objects: Vec::new(),
            indexes: FxHashMap::default(),
            contents: FxHashMap::default(),
        }
    }

    /// The objects. Other methods refer to them by their index in this slice.
    pub fn objects(&self) -> &[WrittenObject] {
        &self.objects
    }

    /// Records an operation, in the order of completion. Returns whether it was an attempt to write
    /// data, as opposed to a read or an operation on a lock.
    pub fn record(
        &mut self,
        id: WriteId,
        process: u64,
        operation: &Operation,
        outcome: &Outcome,
    ) -> bool {
        let written = written_objects(operation, outcome);
        let writes_data = !written.is_empty() && lock_of(operation).is_none();
        if matches!(outcome, Outcome::Ok(_)) {
            for (kind, key) in written {
                self.acknowledge(id, kind, key);
            }
        }
        if self.goal == ReadBackGoal::Visible && !matches!(outcome, Outcome::Fail(_)) {
            self.record_content(id, process, operation, outcome);
        }
        writes_data
    }

    fn acknowledge(&mut self, last_write: WriteId, kind: ObjectKind, key: Scalar) {
        let next = self.objects.len();
        let index = *self.indexes.entry((kind, key.clone())).or_insert(next);
        match self.objects.get_mut(index) {
            Some(object) => object.last_write = last_write,
            None => self.objects.push(WrittenObject {
                kind,
                key,
                last_write,
            }),
        }
    }

    fn content(&mut self, key: &Scalar) -> &mut ExpectedContent {
        self.contents.entry(key.clone()).or_default()
    }

    fn record_content(&mut self, id: WriteId, process: u64, op: &Operation, outcome: &Outcome) {
        let is_ok = matches!(outcome, Outcome::Ok(_));
        match (op, outcome) {
            (Operation::Write { key, value } | Operation::Cas { key, to: value, .. }, _) => {
                let content = self.content(key);
                *content.times_written.entry(value.clone()).or_default() += 1;
                if is_ok && let Some(old) = content.last_of_process.insert(process, value.clone()) {
                    content.overwritten.insert(old, id);
                }
            }
            (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => {
                self.record_transaction(Some(id), micros);
            }
            (Operation::Txn { micros }, _) => self.record_transaction(is_ok.then_some(id), micros),
            (Operation::TableTxn { steps }, _) => {
                for step in steps {
                    match step {
                        TableStep::Insert { class, row } if is_ok => {
                            self.content(class).elements.insert(row.clone(), id);
                        }
                        TableStep::Delete { class, row } => {
                            self.content(class).deleted.insert(row.clone());
                        }
                        _ => {}
                    }
                }
            }
            _ => {
                if let Some(LogOperation::Send { key, offset, .. }) =
                    LogOperation::parse(op, outcome)
                {
                    let acknowledged = offset.map(|offset| (offset, id));
                    self.content(&key).offsets.extend(acknowledged);
                }
            }
        }
    }

    /// `committed` is `None` if the outcome is indeterminate.
    fn record_transaction(&mut self, committed: Option<WriteId>, micros: &[MicroOp]) {
        // A write replaces the version that its transaction read or wrote before, at every level
        // that forbids G1c.
        let mut current: FxHashMap<&Scalar, &Scalar> = FxHashMap::default();
        for micro in micros {
            match micro {
                MicroOp::Read {
                    key,
                    seen: ReadObservation::Value(value),
                } => {
                    current.insert(key, value);
                }
                MicroOp::Read { .. } => {}
                MicroOp::Append { key, value } => {
                    let acknowledged = committed.map(|id| (value.clone(), id));
                    self.content(key).elements.extend(acknowledged);
                }
                MicroOp::Write { key, value } => {
                    let content = self.content(key);
                    *content.times_written.entry(value.clone()).or_default() += 1;
                    let replaced = current.insert(key, value).cloned();
                    content.overwritten.extend(replaced.zip(committed));
                }
            }
        }
    }

    /// What an operation showed of each object that it tried to read, by the object's index.
    pub fn assess(&self, operation: &Operation, outcome: &Outcome) -> Vec<(usize, ReadAttempt)> {
        let assess = |(kind, key): (ObjectKind, Scalar)| {
            let index = *self.indexes.get(&(kind, key))?;
            Some((
                index,
                self.attempt(self.objects.get(index)?, operation, outcome),
            ))
        };
        let objects = read_objects(operation).into_iter();
        objects.filter_map(assess).collect()
    }

    fn attempt(&self, object: &WrittenObject, op: &Operation, outcome: &Outcome) -> ReadAttempt {
        let answer = match outcome {
            Outcome::Ok(answer) => answer,
            // A client that is gone may hold a lock for ever: a refusal or a wait proves nothing.
            Outcome::Fail(reason) if object.is_lock() && !UNREACHED.contains(&&*reason.code) => {
                return ReadAttempt::Complete;
            }
            Outcome::Info(reason) if object.is_lock() && reason.code == "timeout" => {
                return ReadAttempt::Complete;
            }
            _ => return ReadAttempt::Failed,
        };
        let Some(content) = self.contents.get(&object.key) else {
            return ReadAttempt::Complete;
        };
        let missing = match (object.kind, answer) {
            (ObjectKind::Register, Answer::Value(None)) => Some(object.last_write),
            (ObjectKind::Register, Answer::Value(Some(value))) => content.overwriter_of(value),
            (_, Answer::Txn(micros)) => micros.iter().find_map(|micro| match micro {
                MicroOp::Read { key, seen } if *key == object.key => match seen {
                    ReadObservation::Nothing => Some(object.last_write),
                    ReadObservation::Value(value) => content.overwriter_of(value),
                    ReadObservation::List(list) => content.missing_element(list),
                },
                _ => None,
            }),
            (_, Answer::TableTxn(steps)) => steps.iter().find_map(|step| match step {
                TableStep::Select { class, rows } if *class == object.key => {
                    content.missing_element(rows.as_deref().unwrap_or_default())
                }
                _ => None,
            }),
            (ObjectKind::Log, _) => return assess_poll(&object.key, content, op, outcome),
            _ => None,
        };
        missing.map_or(ReadAttempt::Complete, ReadAttempt::Lacks)
    }
}

fn assess_poll(
    key: &Scalar,
    content: &ExpectedContent,
    operation: &Operation,
    outcome: &Outcome,
) -> ReadAttempt {
    let Some(LogOperation::Poll(logs)) = LogOperation::parse(operation, outcome) else {
        return ReadAttempt::Failed;
    };
    let messages = logs.iter().filter(|(log, ..)| log == key);
    let messages = messages.flat_map(|(_, _, messages)| messages);
    let from = LogOperation::polled_offsets(operation).remove(key);
    content.assess_poll(from.unwrap_or(0), &messages.map(|it| it.0).collect())
}

fn lock_of(operation: &Operation) -> Option<(ObjectKind, Scalar)> {
    match operation {
        Operation::TryAcquire { lock } => Some((ObjectKind::Lock, lock.clone())),
        Operation::Request { lock } => Some((ObjectKind::QueuedLock, lock.clone())),
        Operation::AcquirePermits { key, .. } => Some((ObjectKind::Semaphore, key.clone())),
        _ => None,
    }
}

fn written_objects(operation: &Operation, outcome: &Outcome) -> Vec<(ObjectKind, Scalar)> {
    let one = |kind, key: &Scalar| vec![(kind, key.clone())];
    match operation {
        Operation::Write { key, .. } | Operation::Cas { key, .. } => one(ObjectKind::Register, key),
        Operation::Add { key, .. } | Operation::Remove { key, .. } => one(ObjectKind::Set, key),
        Operation::Increment { key, .. } => one(ObjectKind::Counter, key),
        Operation::Transfer { key, .. } => one(ObjectKind::Bank, key),
        Operation::Txn { micros } => {
            let writes = micros.iter().filter_map(|micro| match micro {
                MicroOp::Write { key, .. } => {
                    Some((ObjectKind::TransactionalRegister, key.clone()))
                }
                MicroOp::Append { key, .. } => Some((ObjectKind::TransactionalList, key.clone())),
                MicroOp::Read { .. } => None,
            });
            writes.collect()
        }
        Operation::TableTxn { steps } => {
            let writes = steps.iter().filter_map(|step| match step {
                TableStep::Insert { class, .. } | TableStep::Delete { class, .. } => {
                    Some((ObjectKind::RowClass, class.clone()))
                }
                TableStep::Select { .. } => None,
            });
            writes.collect()
        }
        Operation::Custom { name, .. } if name == "send" => {
            match LogOperation::parse(operation, outcome) {
                Some(LogOperation::Send { key, .. }) => vec![(ObjectKind::Log, key)],
                _ => Vec::new(),
            }
        }
        _ => lock_of(operation).into_iter().collect(),
    }
}

/// The objects that an operation may read. A read in a transaction does not tell the kind of its key.
fn read_objects(operation: &Operation) -> Vec<(ObjectKind, Scalar)> {
    let one = |kind, key: &Scalar| vec![(kind, key.clone())];
    match operation {
        Operation::Read { key } => one(ObjectKind::Register, key),
        Operation::Members { key } => one(ObjectKind::Set, key),
        Operation::Count { key } => one(ObjectKind::Counter, key),
        Operation::Balances { key } => one(ObjectKind::Bank, key),
        Operation::Txn { micros } => {
            let keys = micros.iter().filter_map(|micro| match micro {
                MicroOp::Read { key, .. } => Some(key),
                _ => None,
            });
            let kinds = [
                ObjectKind::TransactionalRegister,
                ObjectKind::TransactionalList,
            ];
            keys.flat_map(|key| kinds.map(|kind| (kind, key.clone())))
                .collect()
        }
        Operation::TableTxn { steps } => {
            let selects = steps.iter().filter_map(|step| match step {
                TableStep::Select { class, .. } => Some((ObjectKind::RowClass, class.clone())),
                _ => None,
            });
            selects.collect()
        }
        Operation::Custom { .. } => {
            let keys = LogOperation::polled_offsets(operation).into_keys();
            keys.map(|key| (ObjectKind::Log, key)).collect()
        }
        _ => lock_of(operation).into_iter().collect(),
    }
}
