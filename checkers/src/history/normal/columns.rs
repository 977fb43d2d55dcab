//! The history of one object as columns of small numbers.

use tribunal_results::{OperationKind, Scalar};

use super::ObjectKind;
use crate::graph::JaggedArray;

/// The return of an indeterminate operation: later than all others.
pub const OPEN: u32 = u32::MAX;
/// No value: an absent register, an empty queue or stack.
pub const NONE: u32 = 0;
/// The answer of an operation that returns no result.
pub const DONE: u32 = 0;
/// The answer *no*.
pub const NO: u32 = 1;
/// The answer *yes*.
pub const YES: u32 = 2;
/// An amount that is negative or too large for a column.
pub const OUTSIDE: u32 = u32::MAX;

/// An operation on an object, as numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectOperation {
    /// The kind of operation.
    pub kind: OperationKind,
    /// The client that called the operation.
    pub process: u32,
    /// The number of the value that it writes, adds, removes or asks about; or an amount.
    pub argument: u32,
    /// The number of the value that it returned, or that a compare-and-set expected; an amount;
    /// [`DONE`], [`NO`] or [`YES`]; or the number of a list.
    pub answer: u32,
    /// Index of the event of its call.
    pub call: u32,
    /// Index of the event of its return, or [`OPEN`].
    pub ret: u32,
    /// Index of the operation in [`tribunal_results::History::calls`].
    pub place: u32,
}

/// An operation that definitely failed, so that nobody may read its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedOperation {
    /// The kind of operation.
    pub kind: OperationKind,
    /// The number of its value; [`NONE`] if it would not have changed the register.
    pub value: u32,
    /// The number of the value that the register did not hold, so that the operation was refused;
    /// [`NONE`] if that is not known to be the reason.
    pub other: u32,
    /// Index of the operation in [`tribunal_results::History::calls`].
    pub place: u32,
}

/// The operations on one object, in the order of invocation.
#[derive(Clone, Debug)]
pub struct ObjectHistory {
    /// The data type of the object.
    pub family: ObjectKind,
    /// The key of the object.
    pub key: Option<Scalar>,
    kinds: Vec<OperationKind>,
    processes: Vec<u32>,
    arguments: Vec<u32>,
    answers: Vec<u32>,
    calls: Vec<u32>,
    rets: Vec<u32>,
    places: Vec<u32>,
    listed: Vec<u32>,
    list_ends: Vec<u32>,
    refused: Vec<FailedOperation>,
    values: Vec<Scalar>,
    largest: u32,
}

impl ObjectHistory {
    /// An object without operations.
    pub const fn new(family: ObjectKind) -> Self {
        Self {
            family,
            key: None,
            kinds: Vec::new(),
            processes: Vec::new(),
            arguments: Vec::new(),
            answers: Vec::new(),
            calls: Vec::new(),
            rets: Vec::new(),
            places: Vec::new(),
            listed: Vec::new(),
            list_ends: Vec::new(),
            refused: Vec::new(),
            values: Vec::new(),
            largest: 0,
        }
    }

    /// The operations must not refer to lists.
    pub(crate) fn from_rows(family: ObjectKind, rows: &[ObjectOperation]) -> Self {
        let mut columns = Self::new(family);
        for row in rows {
            columns.push(*row);
        }
        columns
    }

    pub(super) fn reserve(&mut self, more: usize) {
        self.kinds.reserve_exact(more);
        for column in self.numbers_of_rows() {
            column.reserve_exact(more);
        }
    }

    const fn numbers_of_rows(&mut self) -> [&mut Vec<u32>; 6] {
        [
            &mut self.processes,
            &mut self.arguments,
            &mut self.answers,
            &mut self.calls,
            &mut self.rets,
            &mut self.places,
        ]
    }

    /// Adds an operation. It must have been called after all others.
    pub fn push(&mut self, row: ObjectOperation) {
        self.kinds.push(row.kind);
        self.processes.push(row.process);
        self.arguments.push(row.argument);
        self.answers.push(row.answer);
        self.calls.push(row.call);
        self.rets.push(row.ret);
        self.places.push(row.place);
        if self.family.has_values() {
            self.largest = self.largest.max(row.argument);
            if !answers_a_list(row.kind) {
                self.largest = self.largest.max(row.answer);
            }
        }
    }

    /// Adds a list, to which the answer of a later operation can refer by the returned number.
    pub fn push_list(&mut self, values: impl IntoIterator<Item = u32>) -> u32 {
        let start = self.listed.len();
        self.listed.extend(values);
        let new = self.listed.get(start..).unwrap_or_default();
        self.largest = new.iter().copied().fold(self.largest, u32::max);
        self.list_ends.push(self.listed.len() as u32);
        self.list_ends.len() as u32 - 1
    }

    /// Adds an operation that failed.
    pub fn push_refused(&mut self, refused: FailedOperation) {
        self.largest = self.largest.max(refused.value).max(refused.other);
        self.refused.push(refused);
    }

    /// The number of operations.
    pub const fn len(&self) -> usize {
        self.kinds.len()
    }

    /// Whether there are no operations.
    pub const fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }

    /// The operation at this index.
    #[inline]
    pub fn row(&self, at: usize) -> Option<ObjectOperation> {
        Some(ObjectOperation {
            kind: *self.kinds.get(at)?,
            process: *self.processes.get(at)?,
            argument: *self.arguments.get(at)?,
            answer: *self.answers.get(at)?,
            call: *self.calls.get(at)?,
            ret: *self.rets.get(at)?,
            place: *self.places.get(at)?,
        })
    }

    /// All operations, in the order of invocation.
    pub fn rows(&self) -> impl Iterator<Item = ObjectOperation> + '_ {
        (0..self.len()).filter_map(|at| self.row(at))
    }

    /// The indexes of the events of all calls.
    pub fn calls(&self) -> &[u32] {
        &self.calls
    }

    /// The indexes of the events of all returns.
    pub fn rets(&self) -> &[u32] {
        &self.rets
    }

    /// The list with this number; empty if there is none.
    #[inline]
    pub fn list(&self, number: u32) -> &[u32] {
        let at = number as usize;
        let end = self.list_ends.get(at).map_or(0, |end| *end as usize);
        let start = at.checked_sub(1).and_then(|at| self.list_ends.get(at));
        self.listed
            .get(start.map_or(0, |start| *start as usize)..end)
            .unwrap_or_default()
    }

    /// The number of answers that could contradict the rest. Without any, nothing is checked.
    pub fn observations(&self) -> usize {
        let told = |row: ObjectOperation| match row.kind {
            _ if row.ret == OPEN => 0,
            OperationKind::Dequeue | OperationKind::Pop | OperationKind::Read => {
                usize::from(row.answer != NONE)
            }
            OperationKind::Drain => self.list(row.answer).len(),
            OperationKind::Elements => usize::from(!self.list(row.answer).is_empty()),
            OperationKind::Add | OperationKind::Remove => usize::from(row.answer != DONE),
            OperationKind::Cas
            | OperationKind::Contains
            | OperationKind::Members
            | OperationKind::Count
            | OperationKind::AcquirePermits => 1,
            _ => 0,
        };
        self.rows().map(told).sum()
    }

    /// The operations that failed.
    pub fn refused(&self) -> &[FailedOperation] {
        &self.refused
    }

    /// The operation that failed to write or add this value.
    pub fn refusal(&self, value: u32) -> Option<FailedOperation> {
        self.refused.iter().find(|r| r.value == value).copied()
    }

    /// One more than the largest number of a value.
    pub const fn numbers(&self) -> usize {
        self.largest as usize + 1
    }

    /// The value with this number, as text.
    pub fn show(&self, value: u32) -> String {
        let known = (value as usize).checked_sub(1);
        match known.and_then(|at| self.values.get(at)) {
            Some(value) => value.to_string(),
            None if value == NONE => "nothing".into(),
            None => value.to_string(),
        }
    }

    /// Sets the names of the values, beginning with number 1.
    pub(super) fn name_values(&mut self, values: Vec<Scalar>) {
        self.values = values;
    }

    pub(super) fn retain(&mut self, mut wanted: impl FnMut(ObjectOperation) -> bool) {
        let keep: Vec<bool> = self.rows().map(&mut wanted).collect();
        self.keep(&keep);
    }

    pub(crate) fn remove(&mut self, places: &[usize]) {
        let mut keep = vec![true; self.len()];
        for at in places {
            if let Some(keep) = keep.get_mut(*at) {
                *keep = false;
            }
        }
        self.keep(&keep);
    }

    fn keep(&mut self, keep: &[bool]) {
        if keep.iter().all(|keep| *keep) {
            return;
        }
        retain(&mut self.kinds, keep);
        for column in self.numbers_of_rows() {
            retain(column, keep);
        }
    }
}

fn retain<T>(column: &mut Vec<T>, keep: &[bool]) {
    let mut keep = keep.iter();
    column.retain(|_| keep.next().is_some_and(|keep| *keep));
}

/// Whether the answer of such an operation is the number of a list.
pub(super) const fn answers_a_list(kind: OperationKind) -> bool {
    matches!(
        kind,
        OperationKind::Elements | OperationKind::Members | OperationKind::Drain
    )
}

/// Events are sorted by counting if there are at most this many indexes for each operation.
const SPARSE: usize = 16;

/// The call or the return of an operation, by its index in an [`ObjectHistory`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectEvent {
    /// The operation was invoked.
    Called(usize),
    /// The operation ended.
    Returned(usize),
}

impl ObjectHistory {
    /// All calls and returns in order. At equal indexes, calls come first, since intervals are
    /// closed. Indeterminate operations have no return.
    pub fn events(&self) -> impl Iterator<Item = ObjectEvent> + '_ {
        let returned = self.by_return();
        let (mut call, mut ret) = (0, 0);
        std::iter::from_fn(move || {
            let due = returned.get(ret).map(|at| *at as usize);
            let due_at = due.and_then(|at| self.rets().get(at)).copied();
            match (self.calls().get(call), due) {
                (Some(at), _) if due_at.is_none_or(|due| *at <= due) => {
                    call += 1;
                    Some(ObjectEvent::Called(call - 1))
                }
                (_, Some(due)) => {
                    ret += 1;
                    Some(ObjectEvent::Returned(due))
                }
                _ => None,
            }
        })
    }

    /// The completed operations, sorted by their return.
    fn by_return(&self) -> Vec<u32> {
        let ended = (0_u32..).zip(&self.rets).filter(|(_, ret)| **ret != OPEN);
        let first = self.calls.first().copied().unwrap_or_default();
        let last = ended.clone().map(|(_, ret)| *ret).max();
        let span = last.map_or(0, |last| last.saturating_sub(first) + 1);
        if span as usize > SPARSE * self.rets.len() {
            let mut order: Vec<u32> = ended.map(|(at, _)| at).collect();
            order.sort_by_key(|at| self.rets.get(*at as usize));
            return order;
        }
        let ended = ended.map(|(at, ret)| (ret.saturating_sub(first), at));
        JaggedArray::sorted(span, ended).into_items()
    }

    /// Removes indeterminate mutators that no answer depends on: see the [module](super).
    pub fn drop_unneeded(&mut self) {
        let judges = self.family.has_values() && self.family != ObjectKind::Register;
        if !judges || !self.rets().contains(&OPEN) {
            return;
        }
        let mut needed = vec![false; self.numbers()];
        for row in self.rows().filter(|row| row.ret != OPEN) {
            let asked = self.family == ObjectKind::Set && !answers_a_list(row.kind);
            let answered = !asked && !answers_a_list(row.kind);
            let listed = if answers_a_list(row.kind) {
                self.list(row.answer)
            } else {
                &[]
            };
            let own = asked.then_some(row.argument).into_iter();
            let seen = answered.then_some(row.answer).into_iter();
            for value in own.chain(seen).chain(listed.iter().copied()) {
                if let Some(needed) = needed.get_mut(value as usize).filter(|_| value != NONE) {
                    *needed = true;
                }
            }
        }
        let lists = self.rows().any(|row| row.kind == OperationKind::Members);
        let is_needed = |value: u32| needed.get(value as usize).is_some_and(|needed| *needed);
        self.retain(|row| match row.kind {
            _ if row.ret != OPEN => true,
            // Elements that a read of the whole set lacks may have been removed.
            OperationKind::Remove => lists || is_needed(row.argument),
            OperationKind::Append
            | OperationKind::Add
            | OperationKind::Enqueue
            | OperationKind::Push => is_needed(row.argument),
            _ => true,
        });
    }
}
