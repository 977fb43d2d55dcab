//! The transactions of a history as columns of small numbers, for all checkers of transactions.
//!
//! They share these rules:
//!
//! - A single read, write or append is a transaction with one step. A compare-and-set reads the
//!   expected value, and then writes; of a refused one, only the write counts.
//! - Other reads count only if the transaction succeeded, or else are [`MicroOpKind::Asked`].
//! - A *failed* transaction is kept for its writes, since a read of these is an aborted read
//!   ([`ReadOrigin::Failed`]). This includes refused compare-and-sets. What they prove about the
//!   register's value is not used.
//! - An *indeterminate* transaction never returns ([`OPEN`]). It took effect if another one read a
//!   value that it alone wrote ([`TransactionHistory::happened`]). Otherwise it may not have, and
//!   is left out of orders.
//! - The initial content of objects ([`Call::BEFORE`]) is no transaction: reading it is reading
//!   nothing, and reading less is reading a value that nobody wrote ([`super::origins`]).
//! - Keys and values are numbered over the whole history, in the order of their first step.

mod tables;

use tribunal_results::{
    Answer, Call, History, MicroOp, Operation, OperationKind, Outcome, ReadObservation, Scalar,
};

use super::OPEN;
use super::origins::{
    AdjustedObservation, InitialObjects, NOTHING, ObservationAdjuster, ReadOrigin, ReadOrigins,
};
use crate::history::intern::ScalarInterner;
pub(crate) use tables::table_reads;

/// In place of the value that a step wrote: it left nothing there.
pub(crate) const GONE: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MicroOpKind {
    Wrote,
    Appended,
    Saw,
    SawNothing,
    SawList,
    /// A read whose result is unknown.
    Asked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NumberedMicroOp {
    pub(crate) did: MicroOpKind,
    pub(crate) key: u32,
    /// The number of the value or of the list; 0 if there is none.
    pub(crate) value: u32,
}

impl NumberedMicroOp {
    /// The value that the step wrote or appended; [`GONE`] if it left nothing.
    pub(crate) fn brought(self) -> Option<u32> {
        matches!(self.did, MicroOpKind::Wrote | MicroOpKind::Appended).then_some(self.value)
    }

    /// What a register holds after the step, if that wrote it.
    pub(crate) fn left(self) -> Option<Option<u32>> {
        let value = self.brought()?;
        Some((value != GONE).then_some(value))
    }

    /// What the step read from a register, `Some(None)` if it found nothing; `None` if it read none.
    pub(crate) fn saw(self) -> Option<Option<u32>> {
        match self.did {
            MicroOpKind::Saw => Some(Some(self.value)),
            MicroOpKind::SawNothing => Some(None),
            _ => None,
        }
    }
}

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
    ends: Vec<TransactionOutcome>,
    happened: Vec<bool>,
    /// The number of each transaction's first step, and at the end the number of all steps.
    starts: Vec<u32>,
    steps: Vec<MicroOpKind>,
    step_keys: Vec<u32>,
    step_values: Vec<u32>,
    /// The elements of all lists that were read, one list after the other.
    pub(crate) listed: Vec<u32>,
    list_starts: Vec<u32>,
    keys: Vec<&'a Scalar>,
    /// Of each key, the class of the row that it stands for; empty if keys are registers or lists.
    classes: Vec<&'a Scalar>,
    values: Vec<&'a Scalar>,
    origins: ReadOrigins,
    firsts: InitialObjects,
}

impl<'a> TransactionHistory<'a> {
    pub(crate) fn of(history: &'a History) -> Self {
        Self::of_those(history, |_| true)
    }

    /// Treats the wanted operations of a history as transactions, and ignores all others.
    pub(crate) fn of_those(history: &'a History, wanted: impl Fn(&Operation) -> bool) -> Self {
        let steps = history.calls().iter().map(|call| match &call.operation {
            Operation::Txn { micros } => micros.len(),
            _ => 1,
        });
        let steps = steps.sum();
        let mut builder = TransactionHistoryBuilder {
            all: Self::none(history, steps),
            keys: ScalarInterner::expecting(steps),
            values: ScalarInterner::expecting(steps),
        };
        let numbered = (0_u32..).zip(history.calls());
        for (place, call) in numbered.filter(|(_, call)| wanted(&call.operation)) {
            builder.add(place, call);
        }
        let mut all = builder.all;
        if !all.firsts.is_empty() {
            all.begin();
        }
        all.trace();
        all
    }

    fn none(history: &'a History, steps: usize) -> Self {
        let calls = history.calls().len();
        let column = || Vec::with_capacity(calls);
        Self {
            history,
            places: column(),
            processes: column(),
            calls: column(),
            rets: column(),
            ends: Vec::with_capacity(calls),
            happened: Vec::new(),
            starts: vec![0],
            steps: Vec::with_capacity(steps),
            step_keys: Vec::with_capacity(steps),
            step_values: Vec::with_capacity(steps),
            listed: Vec::new(),
            list_starts: vec![0],
            keys: Vec::new(),
            classes: Vec::new(),
            values: Vec::new(),
            origins: ReadOrigins::default(),
            firsts: InitialObjects::default(),
        }
    }

    /// Removes the initial contents from all reads, so that objects are empty at the beginning.
    fn begin(&mut self) {
        let ends = &self.ends;
        let txns = self.starts.windows(2).zip(ends);
        let kept = txns.filter(|(_, end)| **end != TransactionOutcome::Failed);
        let kept = kept.flat_map(|(range, _)| range.iter().take(1).zip(range.iter().skip(1)));
        for (from, to) in kept {
            for at in *from as usize..*to as usize {
                if let (Some(MicroOpKind::Wrote | MicroOpKind::Appended), Some(key), Some(value)) = (
                    self.steps.get(at),
                    self.step_keys.get(at),
                    self.step_values.get(at),
                ) {
                    self.firsts.written(*key, *value);
                }
            }
        }
        let nobodys = self.values.len() as u32;
        self.values.push(&NOTHING);
        let before = ObservationAdjuster {
            firsts: &self.firsts,
            nobodys,
            listed: std::mem::take(&mut self.listed),
            list_starts: std::mem::replace(&mut self.list_starts, vec![0]),
        };
        let steps = self.steps.iter_mut().zip(&self.step_keys);
        for ((did, key), value) in steps.zip(&mut self.step_values) {
            match before.seen(*did, *key, *value) {
                AdjustedObservation::Same => {}
                AdjustedObservation::Nothing => *did = MicroOpKind::SawNothing,
                AdjustedObservation::Nobodys => (*did, *value) = (MicroOpKind::Saw, nobodys),
                AdjustedObservation::List(elements) => {
                    self.listed.extend(elements);
                    *did = MicroOpKind::SawList;
                    *value = self.list_starts.len() as u32 - 1;
                    self.list_starts.push(self.listed.len() as u32);
                }
            }
        }
    }

    /// Finds the sources of all values, and the indeterminate transactions that took effect.
    fn trace(&mut self) {
        let mut origins = ReadOrigins::new(self.steps.len(), self.values.len(), self.keys.len());
        // If an initial value is written again, a read of it has two possible sources.
        for (key, value) in self.firsts.again() {
            origins.add(value, (key, OPEN), (OPEN, false));
        }
        for txn in 0..self.len() {
            let failed = self.ended(txn) == TransactionOutcome::Failed;
            for (at, step) in self.numbered(txn) {
                if let Some(value) = step.brought() {
                    let step = (step.key, at);
                    origins.add(value, step, (txn, failed));
                }
            }
        }
        self.origins = origins;
        self.happened = self
            .ends
            .iter()
            .map(|end| *end == TransactionOutcome::Ok)
            .collect();
        if !self.ends.contains(&TransactionOutcome::Unknown) {
            return;
        }
        let mut seen = Vec::new();
        for txn in (0..self.len()).filter(|txn| self.ended(*txn) == TransactionOutcome::Ok) {
            for step in self.steps(txn) {
                let one = step.saw().flatten();
                let all = one.into_iter().chain(self.elements(step).iter().copied());
                seen.extend(
                    all.filter_map(|value| self.origin(txn, step.key, Some(value)).writer()),
                );
            }
        }
        for txn in seen {
            if self.ended(txn) == TransactionOutcome::Unknown
                && let Some(happened) = self.happened.get_mut(txn as usize)
            {
                *happened = true;
            }
        }
    }

    pub(crate) const fn len(&self) -> u32 {
        self.places.len() as u32
    }

    /// The number of all steps.
    pub(crate) const fn size(&self) -> usize {
        self.steps.len()
    }

    /// The number of elements in all lists that were read.
    pub(crate) const fn listed(&self) -> usize {
        self.listed.len()
    }

    pub(crate) fn call(&self, txn: u32) -> Option<&'a Call> {
        let place = *self.places.get(txn as usize)?;
        self.history.calls().get(place as usize)
    }

    pub(crate) fn process(&self, txn: u32) -> u32 {
        self.processes.get(txn as usize).copied().unwrap_or(0)
    }

    /// The indexes of the events of its call and its return, or [`OPEN`].
    pub(crate) fn interval(&self, txn: u32) -> (u32, u32) {
        let at = |column: &[u32]| column.get(txn as usize).copied().unwrap_or(OPEN);
        (at(&self.calls), at(&self.rets))
    }

    pub(crate) fn ended(&self, txn: u32) -> TransactionOutcome {
        self.ends
            .get(txn as usize)
            .copied()
            .unwrap_or(TransactionOutcome::Unknown)
    }

    /// Whether it certainly took effect: it succeeded, or another transaction read what it wrote.
    pub(crate) fn happened(&self, txn: u32) -> bool {
        self.happened.get(txn as usize).copied().unwrap_or(false)
    }

    fn range(&self, txn: u32) -> std::ops::Range<usize> {
        let at = |place: usize| self.starts.get(place).map_or(0, |start| *start as usize);
        at(txn as usize)..at(txn as usize + 1)
    }

    pub(crate) fn steps(
        &self,
        txn: u32,
    ) -> impl DoubleEndedIterator<Item = NumberedMicroOp> + Clone + '_ {
        self.range(txn).filter_map(|at| self.step(at as u32))
    }

    pub(crate) fn numbered(
        &self,
        txn: u32,
    ) -> impl Iterator<Item = (u32, NumberedMicroOp)> + Clone + '_ {
        let numbers = self.range(txn).map(|at| at as u32);
        numbers.filter_map(|at| Some((at, self.step(at)?)))
    }

    #[inline]
    pub(crate) fn step(&self, at: u32) -> Option<NumberedMicroOp> {
        Some(NumberedMicroOp {
            did: *self.steps.get(at as usize)?,
            key: *self.step_keys.get(at as usize)?,
            value: *self.step_values.get(at as usize)?,
        })
    }

    /// The list that the step read; empty if it read none.
    pub(crate) fn elements(&self, step: NumberedMicroOp) -> &[u32] {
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

    pub(crate) const fn keys(&self) -> u32 {
        self.keys.len() as u32
    }

    pub(crate) fn value(&self, value: u32) -> Option<&'a Scalar> {
        self.values.get(value as usize).copied()
    }

    /// The initial value of a register.
    pub(crate) fn first(&self, key: u32) -> Option<&'a Scalar> {
        self.value(self.firsts.register(key)?)
    }

    /// Whether a value is the initial one of a register, and was also written to it.
    pub(crate) fn is_rewritten_initial(&self, key: u32, value: u32) -> bool {
        self.firsts.rewritten_register(key) == Some(value)
    }

    pub(crate) fn micro(&self, at: u32) -> Option<MicroOp> {
        let step = self.step(at)?;
        let key = self.key(step.key)?.clone();
        let value = || self.value(step.value).cloned();
        let named = |value: &u32| self.value(*value).cloned();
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
            MicroOpKind::SawNothing | MicroOpKind::Asked => {
                let first = self
                    .first(step.key)
                    .filter(|_| step.did != MicroOpKind::Asked);
                let seen = first.map_or(ReadObservation::Nothing, |first| {
                    ReadObservation::Value(first.clone())
                });
                MicroOp::Read { key, seen }
            }
            MicroOpKind::SawList => {
                let first = self.firsts.list(step.key).iter();
                let all = first.chain(self.elements(step));
                let seen = ReadObservation::List(all.filter_map(named).collect());
                MicroOp::Read { key, seen }
            }
        })
    }

    pub(crate) fn origin(&self, reader: u32, key: u32, seen: Option<u32>) -> ReadOrigin {
        self.origins.of(reader, key, seen)
    }

    /// The only transaction and step that may have written the value to the key; a failed one if
    /// there is no other.
    pub(crate) fn writer(&self, key: u32, value: u32) -> Option<(u32, u32)> {
        self.origins.writer(key, value)
    }

    /// A key and a value that may have been written to it more than once.
    pub(crate) fn written_twice(&self) -> Option<(&'a Scalar, &'a Scalar)> {
        let (key, value) = self.origins.twice()?;
        Some((self.key(key)?, self.value(value)?))
    }
}

const fn outcome_of(call: &Call) -> TransactionOutcome {
    match &call.outcome {
        Outcome::Ok(_) => TransactionOutcome::Ok,
        Outcome::Fail(_) => TransactionOutcome::Failed,
        Outcome::Info(_) => TransactionOutcome::Unknown,
    }
}

struct TransactionHistoryBuilder<'a> {
    all: TransactionHistory<'a>,
    keys: ScalarInterner,
    values: ScalarInterner,
}

impl<'a> TransactionHistoryBuilder<'a> {
    /// Records the initial content of an object.
    fn begin(&mut self, call: &'a Call) {
        if let Operation::Write { key, value } | Operation::Append { key, value } = &call.operation
        {
            let is_list = call.operation.kind() == OperationKind::Append;
            let (key, value) = (self.key(key), self.value(value));
            self.all.firsts.add(key, value, is_list);
        }
    }

    fn add(&mut self, place: u32, call: &'a Call) {
        if call.process == Call::BEFORE {
            return self.begin(call);
        }
        let ended = outcome_of(call);
        match (&call.operation, &call.outcome) {
            (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => {
                micros.iter().for_each(|micro| self.micro(micro, true));
            }
            (Operation::Txn { micros }, _) => {
                micros.iter().for_each(|micro| self.micro(micro, false));
            }
            (Operation::Append { key, value }, _) => {
                self.step(MicroOpKind::Appended, key, Some(value))
            }
            (Operation::Write { key, value }, _) => self.step(MicroOpKind::Wrote, key, Some(value)),
            (Operation::Read { key }, Outcome::Ok(Answer::Value(seen))) => {
                let did = seen
                    .as_ref()
                    .map_or(MicroOpKind::SawNothing, |_| MicroOpKind::Saw);
                self.step(did, key, seen.as_ref());
            }
            (Operation::Elements { key }, Outcome::Ok(Answer::Values(seen))) => {
                self.read_list(key, seen);
            }
            (Operation::Cas { key, from, to }, _) => {
                if ended != TransactionOutcome::Failed {
                    self.step(MicroOpKind::Saw, key, Some(from));
                }
                self.step(MicroOpKind::Wrote, key, Some(to));
            }
            _ => return,
        }
        self.end(place, call, ended);
    }

    /// Ends the steps of a call.
    fn end(&mut self, place: u32, call: &Call, ended: TransactionOutcome) {
        let all = &mut self.all;
        all.places.push(place);
        all.processes.push(call.process as u32);
        all.calls.push(call.invoked.index as u32);
        all.rets
            .push(call.returned().map_or(OPEN, |ret| ret as u32));
        all.ends.push(ended);
        all.starts.push(all.steps.len() as u32);
    }

    fn micro(&mut self, micro: &'a MicroOp, is_known: bool) {
        match micro {
            MicroOp::Write { key, value } => self.step(MicroOpKind::Wrote, key, Some(value)),
            MicroOp::Append { key, value } => self.step(MicroOpKind::Appended, key, Some(value)),
            MicroOp::Read { key, .. } if !is_known => self.step(MicroOpKind::Asked, key, None),
            MicroOp::Read { key, seen } => match seen {
                ReadObservation::Nothing => self.step(MicroOpKind::SawNothing, key, None),
                ReadObservation::Value(value) => self.step(MicroOpKind::Saw, key, Some(value)),
                ReadObservation::List(elements) => self.read_list(key, elements),
            },
        }
    }

    fn read_list(&mut self, key: &'a Scalar, elements: &'a [Scalar]) {
        for element in elements {
            let number = self.value(element);
            self.all.listed.push(number);
        }
        let list = self.all.list_starts.len() as u32 - 1;
        self.all.list_starts.push(self.all.listed.len() as u32);
        self.step(MicroOpKind::SawList, key, None);
        if let Some(value) = self.all.step_values.last_mut() {
            *value = list;
        }
    }

    fn key(&mut self, key: &'a Scalar) -> u32 {
        let number = self.keys.number(key);
        if number == self.all.keys.len() as u32 {
            self.all.keys.push(key);
        }
        number
    }

    fn step(&mut self, did: MicroOpKind, key: &'a Scalar, value: Option<&'a Scalar>) {
        let number = self.key(key);
        let value = value.map_or(0, |value| self.value(value));
        self.all.steps.push(did);
        self.all.step_keys.push(number);
        self.all.step_values.push(value);
    }

    fn value(&mut self, value: &'a Scalar) -> u32 {
        let number = self.values.number(value);
        if number == self.all.values.len() as u32 {
            self.all.values.push(value);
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
    fn of_an_unknown_end_counts_what_others_saw() {
        let seen = ReadObservation::List(vec![scalar(7)]);
        let calls = vec![
            txn(&[append(7), read(ReadObservation::Nothing)], false),
            txn(&[append(8)], false),
            txn(&[read(seen.clone())], true),
        ];
        let history = history(calls);
        let txns = TransactionHistory::of(&history);
        let first: Vec<MicroOpKind> = txns.steps(0).map(|step| step.did).collect();
        assert_eq!(first, [MicroOpKind::Appended, MicroOpKind::Asked]);
        assert_eq!(
            (txns.ended(0), txns.interval(0)),
            (TransactionOutcome::Unknown, (0, OPEN))
        );
        let happened: Vec<bool> = (0..3).map(|at| txns.happened(at)).collect();
        assert_eq!(happened, [true, false, true]);
        assert_eq!(txns.micro(3), Some(read(seen)));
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
        let txns = TransactionHistory::of(&history);
        let steps = |txn| {
            txns.steps(txn)
                .map(|step| step.did)
                .collect::<Vec<MicroOpKind>>()
        };
        assert_eq!(steps(0), [MicroOpKind::Wrote]);
        assert_eq!(steps(1), [MicroOpKind::Saw, MicroOpKind::Wrote]);
        assert_eq!(steps(2), [MicroOpKind::Wrote]);
        let of = |step| {
            txns.step(step)
                .map(|step| txns.origin(9, step.key, Some(step.value)))
        };
        assert_eq!(of(1), Some(ReadOrigin::Final(0)));
        assert_eq!(of(3), Some(ReadOrigin::Failed(2)));
    }
}
