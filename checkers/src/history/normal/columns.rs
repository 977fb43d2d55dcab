//! The history of one object as columns of small numbers.

use tribunal_results::{OperationKind, Scalar};

use super::ObjectKind;
use crate::graph::JaggedArray;

/// The return index of an indeterminate operation: later than every event.
pub const OPEN: u32 = u32::MAX;
/// The value number that stands for no value, as returned by a read of an absent register or by a
/// removal from an empty queue or stack.
pub const NONE: u32 = 0;
/// The answer of an operation that returns no result.
pub const DONE: u32 = 0;
/// The encoded answer of an operation that returned `false`.
pub const NO: u32 = 1;
/// The encoded answer of an operation that returned `true`. As the answer to an acquire on a
/// semaphore, it means that the permits were granted with a lease.
pub const YES: u32 = 2;
/// Stands for an amount that a `u32` column cannot hold, because it is negative or too large.
pub const OUTSIDE: u32 = u32::MAX;

/// An operation on an object, with its values replaced by their interned numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectOperation {
    /// The kind of operation.
    pub kind: OperationKind,
    /// The client that invoked the operation.
    pub process: u32,
    /// The interned number of the value that the operation writes, adds, removes or tests for. For
    /// counters and semaphores, this is the amount itself.
    pub argument: u32,
    /// The answer, encoded as a number. Depending on `kind`, it is one of:
    ///
    /// - the interned number of the returned value (for a compare-and-set, the expected value);
    /// - an amount, such as the value of a counter;
    /// - [`DONE`], [`NO`] or [`YES`];
    /// - the number of a stored list of values.
    pub answer: u32,
    /// The event index of its invocation.
    pub call: u32,
    /// The event index of its completion, or [`OPEN`].
    pub ret: u32,
    /// Index of the operation in [`tribunal_results::History::calls`].
    pub place: u32,
}

/// An operation that definitely failed, so that no read may return its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedOperation {
    /// The kind of operation.
    pub kind: OperationKind,
    /// The interned number of the value that the operation tried to write or add; [`NONE`] if it
    /// would not have changed the register.
    pub value: u32,
    /// For a failed compare-and-set, the interned number of the value that it expected and did not
    /// find. [`NONE`] if the operation is not known to have failed because of such a mismatch.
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
    /// Creates an empty history.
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

    /// Builds a history from rows, which must not refer to lists.
    pub(crate) fn from_rows(family: ObjectKind, rows: &[ObjectOperation]) -> Self {
        let mut columns = Self::new(family);
        for row in rows {
            columns.push(*row);
        }
        columns
    }

    pub(super) fn reserve(&mut self, additional_rows: usize) {
        self.kinds.reserve_exact(additional_rows);
        for column in self.numeric_columns() {
            column.reserve_exact(additional_rows);
        }
    }

    const fn numeric_columns(&mut self) -> [&mut Vec<u32>; 6] {
        [
            &mut self.processes,
            &mut self.arguments,
            &mut self.answers,
            &mut self.calls,
            &mut self.rets,
            &mut self.places,
        ]
    }

    /// Appends an operation, which must have been invoked after all others.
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
            if !returns_list(row.kind) {
                self.largest = self.largest.max(row.answer);
            }
        }
    }

    /// Stores a list and returns its number, which a later operation can use as its answer.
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
    pub fn row(&self, row_index: usize) -> Option<ObjectOperation> {
        Some(ObjectOperation {
            kind: *self.kinds.get(row_index)?,
            process: *self.processes.get(row_index)?,
            argument: *self.arguments.get(row_index)?,
            answer: *self.answers.get(row_index)?,
            call: *self.calls.get(row_index)?,
            ret: *self.rets.get(row_index)?,
            place: *self.places.get(row_index)?,
        })
    }

    /// All operations, in the order of invocation.
    pub fn rows(&self) -> impl Iterator<Item = ObjectOperation> + '_ {
        (0..self.len()).filter_map(|at| self.row(at))
    }

    /// The event index of each operation's invocation.
    pub fn calls(&self) -> &[u32] {
        &self.calls
    }

    /// The event index of each operation's completion.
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

    /// Counts the operations whose answers could reveal a violation. If there are none, checking
    /// this object proves nothing.
    pub fn observations(&self) -> usize {
        let count_observations = |row: ObjectOperation| match row.kind {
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
        self.rows().map(count_observations).sum()
    }

    /// The operations that failed.
    pub fn refused(&self) -> &[FailedOperation] {
        &self.refused
    }

    /// The failed operation that tried to write or add this value.
    pub fn refusal(&self, value: u32) -> Option<FailedOperation> {
        self.refused.iter().find(|r| r.value == value).copied()
    }

    /// An exclusive upper bound on the interned numbers of values, for sizing tables that are
    /// indexed by value.
    pub const fn numbers(&self) -> usize {
        self.largest as usize + 1
    }

    /// Formats the value that has the interned number `value`.
    pub fn show(&self, value: u32) -> String {
        let known = (value as usize).checked_sub(1);
        match known.and_then(|at| self.values.get(at)) {
            Some(value) => value.to_string(),
            None if value == NONE => "nothing".into(),
            None => value.to_string(),
        }
    }

    /// Sets the table of interned values: `values[i]` is the value with the number `i + 1`.
    pub(super) fn set_values(&mut self, values: Vec<Scalar>) {
        self.values = values;
    }

    pub(super) fn retain(&mut self, mut wanted: impl FnMut(ObjectOperation) -> bool) {
        let keep: Vec<bool> = self.rows().map(&mut wanted).collect();
        self.retain_marked_rows(&keep);
    }

    pub(crate) fn remove_rows(&mut self, row_indices: &[usize]) {
        let mut keep = vec![true; self.len()];
        for at in row_indices {
            if let Some(keep) = keep.get_mut(*at) {
                *keep = false;
            }
        }
        self.retain_marked_rows(&keep);
    }

    fn retain_marked_rows(&mut self, keep: &[bool]) {
        if keep.iter().all(|keep| *keep) {
            return;
        }
        retain_marked(&mut self.kinds, keep);
        for column in self.numeric_columns() {
            retain_marked(column, keep);
        }
    }
}

fn retain_marked<T>(column: &mut Vec<T>, keep: &[bool]) {
    let mut keep = keep.iter();
    column.retain(|_| keep.next().is_some_and(|keep| *keep));
}

/// Whether operations of this kind return several values, so that their answer column holds the
/// number of a stored list.
pub(super) const fn returns_list(kind: OperationKind) -> bool {
    matches!(
        kind,
        OperationKind::Elements | OperationKind::Members | OperationKind::Drain
    )
}

/// The threshold for sorting completions by counting sort, which needs one slot per event index. It
/// is used if the object's history spans at most this many event indices per operation.
const COUNTING_SORT_SPAN_MAX: usize = 16;

/// The call or the return of an operation, by its index in an [`ObjectHistory`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectEvent {
    /// The operation was invoked.
    Called(usize),
    /// The operation completed.
    Returned(usize),
}

impl ObjectHistory {
    /// All invocations and completions in event order. An invocation comes before a completion with
    /// the same event index, so that such operations count as concurrent. Indeterminate operations
    /// have no completion.
    pub fn events(&self) -> impl Iterator<Item = ObjectEvent> + '_ {
        let returned = self.completion_order();
        let (mut call, mut ret) = (0, 0);
        std::iter::from_fn(move || {
            let next_return = returned.get(ret).map(|at| *at as usize);
            let next_return_index = next_return.and_then(|at| self.rets().get(at)).copied();
            match (self.calls().get(call), next_return) {
                (Some(at), _) if next_return_index.is_none_or(|next_return| *at <= next_return) => {
                    call += 1;
                    Some(ObjectEvent::Called(call - 1))
                }
                (_, Some(next_return)) => {
                    ret += 1;
                    Some(ObjectEvent::Returned(next_return))
                }
                _ => None,
            }
        })
    }

    /// The indices of the completed operations, in order of completion.
    fn completion_order(&self) -> Vec<u32> {
        let completed = (0_u32..).zip(&self.rets).filter(|(_, ret)| **ret != OPEN);
        let first = self.calls.first().copied().unwrap_or_default();
        let last = completed.clone().map(|(_, ret)| *ret).max();
        let span = last.map_or(0, |last| last.saturating_sub(first) + 1);
        if span as usize > COUNTING_SORT_SPAN_MAX * self.rets.len() {
            let mut order: Vec<u32> = completed.map(|(at, _)| at).collect();
            order.sort_by_key(|at| self.rets.get(*at as usize));
            return order;
        }
        let completed = completed.map(|(at, ret)| (ret.saturating_sub(first), at));
        JaggedArray::from_row_items(span, completed).into_items()
    }

    /// Removes the indeterminate updates on which no answer depends, since they can be assumed not
    /// to have happened. See the [module documentation](super) for the rules.
    pub fn drop_unneeded(&mut self) {
        let can_drop = self.family.has_values() && self.family != ObjectKind::Register;
        if !can_drop || !self.rets().contains(&OPEN) {
            return;
        }
        // Mark every value that a completed operation returned or, in a set, asked about.
        let mut needed = vec![false; self.numbers()];
        for row in self.rows().filter(|row| row.ret != OPEN) {
            let uses_argument = self.family == ObjectKind::Set && !returns_list(row.kind);
            let uses_answer = !uses_argument && !returns_list(row.kind);
            let listed = if returns_list(row.kind) {
                self.list(row.answer)
            } else {
                &[]
            };
            let own = uses_argument.then_some(row.argument).into_iter();
            let seen = uses_answer.then_some(row.answer).into_iter();
            for value in own.chain(seen).chain(listed.iter().copied()) {
                if let Some(needed) = needed.get_mut(value as usize).filter(|_| value != NONE) {
                    *needed = true;
                }
            }
        }
        let has_full_read = self.rows().any(|row| row.kind == OperationKind::Members);
        let is_needed = |value: u32| needed.get(value as usize).is_some_and(|needed| *needed);
        self.retain(|row| match row.kind {
            _ if row.ret != OPEN => true,
            // Keep an indeterminate removal if its element is needed or the whole set was read,
            // since the removal may explain why that read lacks the element.
            OperationKind::Remove => has_full_read || is_needed(row.argument),
            OperationKind::Append
            | OperationKind::Add
            | OperationKind::Enqueue
            | OperationKind::Push => is_needed(row.argument),
            _ => true,
        });
    }
}
