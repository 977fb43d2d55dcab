//! The transactions of a history as columns of small numbers, for all checkers of transactions.
//!
//! They share these rules:
//!
//! - A single read, write or append is a transaction with one step. A compare-and-set reads the
//!   expected value and then writes; if it failed, only its write is kept.
//! - The reads of a transaction that did not succeed have no result ([`MicroOpKind::UnknownRead`]).
//! - A *failed* transaction is kept for its writes, since a read of these is an aborted read
//!   ([`ReadOrigin::Failed`]). This includes failed compare-and-sets, although the checkers ignore
//!   what such a failure reveals about the register's value.
//! - An *indeterminate* transaction never returns ([`OPEN`]). It took effect if another one read a
//!   value that only it wrote ([`TransactionHistory::took_effect`]). Otherwise it is left out of
//!   all orders, since it may not have happened.
//! - The initial content of objects ([`Call::BEFORE`]) is not a transaction. A read that returns
//!   exactly that content counts as a read of an empty object. A read that lacks some of it counts
//!   as a read of a value that was never written ([`super::origins`]).
//! - Keys and values are numbered over the whole history, in the order of their first step.

mod tables;

use tribunal_results::{
    Answer, Call, History, MicroOp, Operation, OperationKind, Outcome, ReadObservation, Scalar,
};

use super::origins::{
    AdjustedObservation, InitialObjects, NOTHING, ObservationAdjuster, ReadMeaning, ReadOrigin,
    ReadOrigins,
};
use super::{MicroOpKind, NumberedMicroOp, OPEN};
use crate::history::intern::ScalarInterner;
pub(crate) use tables::count_table_reads;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionOutcome {
    Ok,
    Failed,
    Unknown,
}

/// All transactions of a history, in the order of invocation, with steps numbered consecutively.
#[derive(Debug)]
pub(crate) struct TransactionHistory<'a> {
    history: &'a History,
    places: Vec<u32>,
    processes: Vec<u32>,
    calls: Vec<u32>,
    rets: Vec<u32>,
    outcomes: Vec<TransactionOutcome>,
    happened: Vec<bool>,
    read_meaning: ReadMeaning,
    /// The index of each transaction's first step, followed by the total number of steps.
    starts: Vec<u32>,
    steps: Vec<MicroOpKind>,
    step_keys: Vec<u32>,
    step_values: Vec<u32>,
    /// The concatenated elements of all lists that were read.
    pub(crate) listed: Vec<u32>,
    list_starts: Vec<u32>,
    keys: Vec<&'a Scalar>,
    /// Maps each key that encodes a table row to the row's class, which is the predicate by which
    /// selects find the row. The list is empty if the history has ordinary keys instead of table
    /// rows.
    classes: Vec<&'a Scalar>,
    values: Vec<&'a Scalar>,
    origins: ReadOrigins,
    initial: InitialObjects,
}

impl<'a> TransactionHistory<'a> {
    pub(crate) fn from_history(history: &'a History) -> Self {
        Self::from_operations(history, |_| true)
    }

    /// Converts the operations that satisfy `wanted`, and ignores all others.
    pub(crate) fn from_operations(
        history: &'a History,
        wanted: impl Fn(&Operation) -> bool,
    ) -> Self {
        let steps = history.calls().iter().map(|call| match &call.operation {
            Operation::Txn { micros } => micros.len(),
            _ => 1,
        });
        let steps = steps.sum();
        let mut builder = TransactionHistoryBuilder {
            txns: Self::with_capacity(history, steps),
            keys: ScalarInterner::with_expected_len(steps),
            values: ScalarInterner::with_expected_len(steps),
        };
        let numbered = (0_u32..).zip(history.calls());
        for (place, call) in numbered.filter(|(_, call)| wanted(&call.operation)) {
            builder.add_call(place, call);
        }
        let mut txns = builder.txns;
        if !txns.initial.is_empty() {
            txns.remove_initial_contents();
        }
        txns.resolve_origins();
        txns
    }

    fn with_capacity(history: &'a History, step_count: usize) -> Self {
        let calls = history.calls().len();
        let column = || Vec::with_capacity(calls);
        Self {
            history,
            places: column(),
            processes: column(),
            calls: column(),
            rets: column(),
            outcomes: Vec::with_capacity(calls),
            happened: Vec::new(),
            read_meaning: ReadMeaning::Final,
            starts: vec![0],
            steps: Vec::with_capacity(step_count),
            step_keys: Vec::with_capacity(step_count),
            step_values: Vec::with_capacity(step_count),
            listed: Vec::new(),
            list_starts: vec![0],
            keys: Vec::new(),
            classes: Vec::new(),
            values: Vec::new(),
            origins: ReadOrigins::default(),
            initial: InitialObjects::default(),
        }
    }

    /// Removes the initial contents from all reads, so that checkers can assume empty objects.
    fn remove_initial_contents(&mut self) {
        // First find the initial values that a transaction also wrote. A read of such a value may
        // have seen either source, so it cannot be rewritten to an empty read.
        let outcomes = &self.outcomes;
        let txns = self.starts.windows(2).zip(outcomes);
        let unfailed = txns.filter(|(_, end)| **end != TransactionOutcome::Failed);
        let unfailed =
            unfailed.flat_map(|(range, _)| range.iter().take(1).zip(range.iter().skip(1)));
        for (from, to) in unfailed {
            for at in *from as usize..*to as usize {
                if let (Some(MicroOpKind::Wrote | MicroOpKind::Appended), Some(key), Some(value)) = (
                    self.steps.get(at),
                    self.step_keys.get(at),
                    self.step_values.get(at),
                ) {
                    self.initial.record_write(*key, *value);
                }
            }
        }
        // Allocate a value number that no step writes.
        let unwritten = self.values.len() as u32;
        self.values.push(&NOTHING);
        let adjuster = ObservationAdjuster {
            initial: &self.initial,
            unwritten,
            listed: std::mem::take(&mut self.listed),
            list_starts: std::mem::replace(&mut self.list_starts, vec![0]),
        };
        let steps = self.steps.iter_mut().zip(&self.step_keys);
        for ((kind, key), value) in steps.zip(&mut self.step_values) {
            match adjuster.adjust_read(*kind, *key, *value) {
                AdjustedObservation::Same => {}
                AdjustedObservation::Nothing => *kind = MicroOpKind::SawNothing,
                AdjustedObservation::Unwritten => (*kind, *value) = (MicroOpKind::Saw, unwritten),
                AdjustedObservation::List(elements) => {
                    self.listed.extend(elements);
                    *kind = MicroOpKind::SawList;
                    *value = self.list_starts.len() as u32 - 1;
                    self.list_starts.push(self.listed.len() as u32);
                }
            }
        }
    }

    /// Finds the sources of all values, and the indeterminate transactions that took effect.
    fn resolve_origins(&mut self) {
        let mut origins = ReadOrigins::new(self.steps.len(), self.values.len(), self.keys.len());
        // If an initial value is written again, a read of it has two possible sources.
        for (key, value) in self.initial.rewritten_values() {
            origins.record_write(value, (key, OPEN), (OPEN, false));
        }
        for txn in 0..self.len() {
            let failed = self.outcome(txn) == TransactionOutcome::Failed;
            for (at, step) in self.numbered_steps(txn) {
                if let Some(value) = step.written_value() {
                    // A dirty read of a value that was written again may have seen the failed write.
                    let is_ambiguous = self.allows_dirty_reads()
                        && self
                            .unique_writer(step.key, value)
                            .is_some_and(|(other, _)| {
                                self.outcome(other) != TransactionOutcome::Failed
                            });
                    origins.record_write(value, (step.key, at), (txn, failed && !is_ambiguous));
                }
            }
        }
        self.origins = origins;
        self.happened = self
            .outcomes
            .iter()
            .map(|end| *end == TransactionOutcome::Ok)
            .collect();
        if self.allows_dirty_reads() || !self.outcomes.contains(&TransactionOutcome::Unknown) {
            return;
        }
        // An indeterminate transaction took effect if a committed one read a value that only it
        // wrote.
        let mut observed_writers = Vec::new();
        for txn in (0..self.len()).filter(|txn| self.outcome(*txn) == TransactionOutcome::Ok) {
            for step in self.steps(txn) {
                let register_value = step.observed_value().flatten();
                let values = register_value
                    .into_iter()
                    .chain(self.list_elements(step).iter().copied());
                observed_writers.extend(
                    values
                        .filter_map(|value| self.read_origin(txn, step.key, Some(value)).writer()),
                );
            }
        }
        for txn in observed_writers {
            if self.outcome(txn) == TransactionOutcome::Unknown
                && let Some(happened) = self.happened.get_mut(txn as usize)
            {
                *happened = true;
            }
        }
    }

    /// The same history for a level at which reads show this much.
    pub(crate) fn with_read_meaning(mut self, meaning: ReadMeaning) -> Self {
        self.read_meaning = meaning;
        if self.allows_dirty_reads() {
            self.resolve_origins();
        }
        self
    }

    pub(crate) const fn read_meaning(&self) -> ReadMeaning {
        self.read_meaning
    }

    pub(crate) fn allows_dirty_reads(&self) -> bool {
        self.read_meaning == ReadMeaning::Dirty
    }

    /// Whether a list, as `txn` read it before its own appends, ends in the middle of another transaction's.
    /// Appends are then applied in place, so its own have their final positions.
    pub(crate) fn ends_within_writer(&self, txn: u32, key: u32, elements: &[u32]) -> bool {
        let origin = self.read_origin(txn, key, elements.last().copied());
        matches!(origin, ReadOrigin::Intermediate(_))
    }

    /// The element that the writer of `element` appended to the list just before it, unless the
    /// writer is unknown or has failed.
    pub(crate) fn previous_append(&self, key: u32, element: u32) -> Option<u32> {
        let (writer, at) = self.unique_writer(key, element)?;
        let earlier = self
            .numbered_steps(writer)
            .take_while(|(step, _)| *step < at);
        let (_, previous) = earlier
            .filter(|(_, step)| (step.did, step.key) == (MicroOpKind::Appended, key))
            .last()?;
        (self.outcome(writer) != TransactionOutcome::Failed).then_some(previous.value)
    }

    pub(crate) const fn len(&self) -> u32 {
        self.places.len() as u32
    }

    /// The total number of steps.
    pub(crate) const fn step_count(&self) -> usize {
        self.steps.len()
    }

    /// The number of elements in all lists that were read.
    pub(crate) const fn list_element_count(&self) -> usize {
        self.listed.len()
    }

    pub(crate) fn call(&self, txn: u32) -> Option<&'a Call> {
        let place = *self.places.get(txn as usize)?;
        self.history.calls().get(place as usize)
    }

    pub(crate) fn process(&self, txn: u32) -> u32 {
        self.processes.get(txn as usize).copied().unwrap_or(0)
    }

    /// The event indices of a transaction's invocation and completion; the latter may be [`OPEN`].
    pub(crate) fn event_interval(&self, txn: u32) -> (u32, u32) {
        let at = |column: &[u32]| column.get(txn as usize).copied().unwrap_or(OPEN);
        (at(&self.calls), at(&self.rets))
    }

    pub(crate) fn outcome(&self, txn: u32) -> TransactionOutcome {
        self.outcomes
            .get(txn as usize)
            .copied()
            .unwrap_or(TransactionOutcome::Unknown)
    }

    /// Whether a transaction definitely took effect: it succeeded, or another one read its write.
    pub(crate) fn took_effect(&self, txn: u32) -> bool {
        self.happened.get(txn as usize).copied().unwrap_or(false)
    }

    fn step_range(&self, txn: u32) -> std::ops::Range<usize> {
        let at = |place: usize| self.starts.get(place).map_or(0, |start| *start as usize);
        at(txn as usize)..at(txn as usize + 1)
    }

    pub(crate) fn steps(
        &self,
        txn: u32,
    ) -> impl DoubleEndedIterator<Item = NumberedMicroOp> + Clone + '_ {
        self.step_range(txn).filter_map(|at| self.step(at as u32))
    }

    /// The steps of a transaction, each with its index among all steps of the history.
    pub(crate) fn numbered_steps(
        &self,
        txn: u32,
    ) -> impl Iterator<Item = (u32, NumberedMicroOp)> + Clone + '_ {
        let numbers = self.step_range(txn).map(|at| at as u32);
        numbers.filter_map(|at| Some((at, self.step(at)?)))
    }

    #[inline]
    pub(crate) fn step(&self, step_index: u32) -> Option<NumberedMicroOp> {
        Some(NumberedMicroOp {
            did: *self.steps.get(step_index as usize)?,
            key: *self.step_keys.get(step_index as usize)?,
            value: *self.step_values.get(step_index as usize)?,
        })
    }

    /// The list that the step read; empty if it read none.
    pub(crate) fn list_elements(&self, step: NumberedMicroOp) -> &[u32] {
        if step.did != MicroOpKind::SawList {
            return &[];
        }
        let at = |place: u32| self.list_starts.get(place as usize).copied();
        match (at(step.value), at(step.value + 1)) {
            (Some(from), Some(to)) => self.listed.get(from as usize..to as usize),
            _ => None,
        }
        .unwrap_or_default()
    }

    pub(crate) fn key(&self, key: u32) -> Option<&'a Scalar> {
        self.keys.get(key as usize).copied()
    }

    pub(crate) const fn key_count(&self) -> u32 {
        self.keys.len() as u32
    }

    pub(crate) fn value(&self, value: u32) -> Option<&'a Scalar> {
        self.values.get(value as usize).copied()
    }

    /// The value that the register with this key number held before the history began, if any.
    pub(crate) fn initial_value(&self, key: u32) -> Option<&'a Scalar> {
        self.value(self.initial.register_value(key)?)
    }

    /// Whether a value is the initial value of a register and was also written to it.
    pub(crate) fn is_rewritten_initial(&self, key: u32, value: u32) -> bool {
        self.initial.rewritten_register_value(key) == Some(value)
    }

    /// Converts the step at `step_index` back to a micro-operation. A read gets back the initial
    /// contents that `remove_initial_contents` removed from it.
    pub(crate) fn to_micro_op(&self, step_index: u32) -> Option<MicroOp> {
        let step = self.step(step_index)?;
        let key = self.key(step.key)?.clone();
        let value = || self.value(step.value).cloned();
        let lookup = |value: &u32| self.value(*value).cloned();
        Some(match step.did {
            MicroOpKind::Wrote => MicroOp::Write {
                key,
                value: value()?,
            },
            MicroOpKind::Appended => MicroOp::Append {
                key,
                value: value()?,
            },
            MicroOpKind::Saw => MicroOp::Read {
                key,
                seen: ReadObservation::Value(value()?),
            },
            MicroOpKind::SawNothing | MicroOpKind::UnknownRead => {
                let first = self
                    .initial_value(step.key)
                    .filter(|_| step.did != MicroOpKind::UnknownRead);
                let seen = first.map_or(ReadObservation::Nothing, |first| {
                    ReadObservation::Value(first.clone())
                });
                MicroOp::Read { key, seen }
            }
            MicroOpKind::SawList => {
                let first = self.initial.list_elements(step.key).iter();
                let elements = first.chain(self.list_elements(step));
                let seen = ReadObservation::List(elements.filter_map(lookup).collect());
                MicroOp::Read { key, seen }
            }
        })
    }

    pub(crate) fn read_origin(&self, reader: u32, key: u32, seen: Option<u32>) -> ReadOrigin {
        self.origins.read_origin(reader, key, seen)
    }

    /// Returns the numbers of the transaction and the step that wrote `value` to `key`, if exactly
    /// one may have. A failed transaction is returned only if no other one wrote the value.
    pub(crate) fn unique_writer(&self, key: u32, value: u32) -> Option<(u32, u32)> {
        self.origins.unique_writer(key, value)
    }

    /// A key and a value that may have been written to that key more than once.
    pub(crate) fn first_duplicate_write(&self) -> Option<(&'a Scalar, &'a Scalar)> {
        let (key, value) = self.origins.first_duplicate()?;
        Some((self.key(key)?, self.value(value)?))
    }
}

const fn transaction_outcome(call: &Call) -> TransactionOutcome {
    match &call.outcome {
        Outcome::Ok(_) => TransactionOutcome::Ok,
        Outcome::Fail(_) => TransactionOutcome::Failed,
        Outcome::Info(_) => TransactionOutcome::Unknown,
    }
}

struct TransactionHistoryBuilder<'a> {
    txns: TransactionHistory<'a>,
    keys: ScalarInterner,
    values: ScalarInterner,
}

impl<'a> TransactionHistoryBuilder<'a> {
    /// Records the initial content of an object.
    fn add_initial_content(&mut self, call: &'a Call) {
        if let Operation::Write { key, value } | Operation::Append { key, value } = &call.operation
        {
            let is_list = call.operation.kind() == OperationKind::Append;
            let (key, value) = (self.intern_key(key), self.intern_value(value));
            self.txns.initial.add_initial_value(key, value, is_list);
        }
    }

    fn add_call(&mut self, call_index: u32, call: &'a Call) {
        if call.process == Call::BEFORE {
            return self.add_initial_content(call);
        }
        let outcome = transaction_outcome(call);
        match (&call.operation, &call.outcome) {
            (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => {
                micros
                    .iter()
                    .for_each(|micro| self.push_micro_op(micro, true));
            }
            (Operation::Txn { micros }, _) => {
                micros
                    .iter()
                    .for_each(|micro| self.push_micro_op(micro, false));
            }
            (Operation::Append { key, value }, _) => {
                self.push_step(MicroOpKind::Appended, key, Some(value))
            }
            (Operation::Write { key, value }, _) => {
                self.push_step(MicroOpKind::Wrote, key, Some(value))
            }
            (Operation::Read { key }, Outcome::Ok(Answer::Value(seen))) => {
                let kind = seen
                    .as_ref()
                    .map_or(MicroOpKind::SawNothing, |_| MicroOpKind::Saw);
                self.push_step(kind, key, seen.as_ref());
            }
            (Operation::Elements { key }, Outcome::Ok(Answer::Values(seen))) => {
                self.push_list_read(key, seen);
            }
            (Operation::Cas { key, from, to }, _) => {
                if outcome != TransactionOutcome::Failed {
                    self.push_step(MicroOpKind::Saw, key, Some(from));
                }
                self.push_step(MicroOpKind::Wrote, key, Some(to));
            }
            _ => return,
        }
        self.finish_transaction(call_index, call, outcome);
    }

    /// Records a call whose steps have all been added.
    fn finish_transaction(&mut self, call_index: u32, call: &Call, outcome: TransactionOutcome) {
        let txns = &mut self.txns;
        txns.places.push(call_index);
        txns.processes.push(call.process as u32);
        txns.calls.push(call.invoked.index as u32);
        txns.rets
            .push(call.returned().map_or(OPEN, |ret| ret as u32));
        txns.outcomes.push(outcome);
        txns.starts.push(txns.steps.len() as u32);
    }

    fn push_micro_op(&mut self, micro: &'a MicroOp, has_result: bool) {
        match micro {
            MicroOp::Write { key, value } => self.push_step(MicroOpKind::Wrote, key, Some(value)),
            MicroOp::Append { key, value } => {
                self.push_step(MicroOpKind::Appended, key, Some(value))
            }
            MicroOp::Read { key, .. } if !has_result => {
                self.push_step(MicroOpKind::UnknownRead, key, None)
            }
            MicroOp::Read { key, seen } => match seen {
                ReadObservation::Nothing => self.push_step(MicroOpKind::SawNothing, key, None),
                ReadObservation::Value(value) => self.push_step(MicroOpKind::Saw, key, Some(value)),
                ReadObservation::List(elements) => self.push_list_read(key, elements),
            },
        }
    }

    fn push_list_read(&mut self, key: &'a Scalar, elements: &'a [Scalar]) {
        for element in elements {
            let number = self.intern_value(element);
            self.txns.listed.push(number);
        }
        let list = self.txns.list_starts.len() as u32 - 1;
        self.txns.list_starts.push(self.txns.listed.len() as u32);
        self.push_step(MicroOpKind::SawList, key, None);
        if let Some(value) = self.txns.step_values.last_mut() {
            *value = list;
        }
    }

    fn intern_key(&mut self, key: &'a Scalar) -> u32 {
        let number = self.keys.intern(key);
        if number == self.txns.keys.len() as u32 {
            self.txns.keys.push(key);
        }
        number
    }

    fn push_step(&mut self, kind: MicroOpKind, key: &'a Scalar, value: Option<&'a Scalar>) {
        let number = self.intern_key(key);
        let value = value.map_or(0, |value| self.intern_value(value));
        self.txns.steps.push(kind);
        self.txns.step_keys.push(number);
        self.txns.step_values.push(value);
    }

    fn intern_value(&mut self, value: &'a Scalar) -> u32 {
        let number = self.values.intern(value);
        if number == self.txns.values.len() as u32 {
            self.txns.values.push(value);
        }
        number
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::{
        Answer, History, MicroOp, Operation, Outcome, ReadObservation, Reason, Scalar,
    };

    use super::{MicroOpKind, OPEN, TransactionHistory, TransactionOutcome};
    use crate::history::normal::ReadOrigin;
    use crate::history::sequential_calls;

    /// Sequential calls, each by its own client.
    fn history(calls: Vec<(Operation, Outcome)>) -> History {
        let of_client = |(client, (operation, outcome))| (client, operation, outcome);
        sequential_calls(1, (0..).zip(calls).map(of_client))
    }

    fn scalar(n: i64) -> Scalar {
        Scalar::Int(n)
    }

    fn read(seen: ReadObservation) -> MicroOp {
        let key = scalar(0);
        MicroOp::Read { key, seen }
    }

    fn append(value: i64) -> MicroOp {
        let (key, value) = (scalar(0), scalar(value));
        MicroOp::Append { key, value }
    }

    fn txn(micros: &[MicroOp], is_known: bool) -> (Operation, Outcome) {
        let outcome = if is_known {
            Outcome::Ok(Answer::Txn(micros.to_vec()))
        } else {
            Outcome::Info(Reason::new("timeout", ""))
        };
        let micros = micros.iter().map(MicroOp::asked).collect();
        (Operation::Txn { micros }, outcome)
    }

    #[test]
    fn an_indeterminate_transaction_took_effect_only_if_it_was_observed() {
        let seen = ReadObservation::List(vec![scalar(7)]);
        let calls = vec![
            txn(&[append(7), read(ReadObservation::Nothing)], false),
            txn(&[append(8)], false),
            txn(&[read(seen.clone())], true),
        ];
        let history = history(calls);
        let txns = TransactionHistory::from_history(&history);
        let first: Vec<MicroOpKind> = txns.steps(0).map(|step| step.did).collect();
        assert_eq!(first, [MicroOpKind::Appended, MicroOpKind::UnknownRead]);
        assert_eq!(
            (txns.outcome(0), txns.event_interval(0)),
            (TransactionOutcome::Unknown, (0, OPEN))
        );
        let happened: Vec<bool> = (0..3).map(|at| txns.took_effect(at)).collect();
        assert_eq!(happened, [true, false, true]);
        assert_eq!(txns.to_micro_op(3), Some(read(seen)));
    }

    #[test]
    fn a_single_operation_is_a_transaction_of_one_step() {
        let key = scalar(0);
        let refused = Outcome::Fail(Reason::new("precondition-failed", ""));
        let cas = |from, to| Operation::Cas {
            key: scalar(0),
            from: scalar(from),
            to: scalar(to),
        };
        let value = scalar(1);
        let write = Operation::Write { key, value };
        let history = history(vec![
            (write, Outcome::Ok(Answer::Done)),
            (cas(1, 2), Outcome::Ok(Answer::Done)),
            (cas(1, 3), refused),
        ]);
        let txns = TransactionHistory::from_history(&history);
        let steps = |txn| {
            txns.steps(txn)
                .map(|step| step.did)
                .collect::<Vec<MicroOpKind>>()
        };
        assert_eq!(steps(0), [MicroOpKind::Wrote]);
        assert_eq!(steps(1), [MicroOpKind::Saw, MicroOpKind::Wrote]);
        assert_eq!(steps(2), [MicroOpKind::Wrote]);
        let origin = |step| {
            txns.step(step)
                .map(|step| txns.read_origin(9, step.key, Some(step.value)))
        };
        assert_eq!(origin(1), Some(ReadOrigin::Final(0)));
        assert_eq!(origin(3), Some(ReadOrigin::Failed(2)));
    }
}
