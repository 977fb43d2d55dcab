//! Specialized algorithms that decide linearizability exactly, in nearly linear time.
//!
//! [`decide`] chooses the algorithm for the operations on one object ([`ObjectHistory`]). It
//! returns `None` if no algorithm applies: a value was added twice, a counter was incremented by
//! more than one, or indeterminate operations leave too many possibilities. Then a search has to
//! decide. Algorithms that make one forward pass over the events ([`LinearizabilityMonitor`]) also
//! work on a history that is still growing.

mod contradiction;
mod counter;
mod elements;
mod growth;
mod owned_semaphore;
mod queue;
pub(crate) mod register;
mod semaphore;
mod stack;

pub use contradiction::{ExactFinding, SentencePart};
pub use counter::CounterMonitor;
pub use elements::SetMonitor;
pub use queue::QueueMonitor;
pub use semaphore::SemaphoreMonitor;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

use tribunal_results::{Assumptions, OperationKind};

use crate::history::normal::{ObjectEvent, ObjectHistory, ObjectKind, ObjectOperation};

/// The result of checking an object with an exact algorithm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExactOutcome {
    /// The operations have a linearization.
    Linearizable,
    /// The operations in this finding have no linearization.
    Contradiction(ExactFinding),
}

/// Decides whether an object is linearizable, without a search. Returns `None` if a search is
/// needed, either to decide the question or to explain a violation.
pub fn decide(object: &ObjectHistory, assume: &Assumptions) -> Option<ExactOutcome> {
    // A removal that returns an element which had not been inserted is always a violation. So look
    // for one even if the exact algorithm cannot decide the history.
    let find_phantom = |insert_kind, remove_kind| {
        let finding = queue::find_phantom(object, insert_kind, remove_kind);
        finding.map(ExactOutcome::Contradiction)
    };
    match object.family {
        ObjectKind::Queue => queue::check_queue(object)
            .or_else(|| find_phantom(OperationKind::Enqueue, OperationKind::Dequeue)),
        ObjectKind::Stack => stack::check_stack(object)
            .or_else(|| find_phantom(OperationKind::Push, OperationKind::Pop)),
        ObjectKind::Counter => counter::check_counter(object),
        ObjectKind::List => growth::check_append_only_list(object),
        ObjectKind::Semaphore if assume.owned => {
            owned_semaphore::check_owned_semaphore(object, assume.permits)
        }
        ObjectKind::Semaphore => semaphore::check_semaphore(object, assume.permits),
        ObjectKind::Set if !object.rows().any(|row| row.kind == OperationKind::Members) => {
            elements::check_set_elements(object)
        }
        ObjectKind::Set => growth::check_grow_only_set(object),
        ObjectKind::Register => register::check_register(object),
    }
}

/// Memory that an exact algorithm needs for one operation, in bytes.
pub(crate) const OPERATION_BYTES: usize = 128;

pub(crate) const fn required_bytes(object: &ObjectHistory) -> u64 {
    match object.family {
        ObjectKind::Register => register::required_bytes(object) as u64,
        _ => (object.len() * OPERATION_BYTES) as u64,
    }
}

fn to_outcome(contradiction: Option<ExactFinding>) -> ExactOutcome {
    contradiction.map_or(ExactOutcome::Linearizable, ExactOutcome::Contradiction)
}

/// A linearizability checker that makes one pass over the calls and returns of an object, in order.
/// It is told the result of each operation already when the operation is called.
pub trait LinearizabilityMonitor {
    /// Reports to the monitor that the operation at `index` was invoked.
    fn called(&mut self, object: &ObjectHistory, index: usize, row: &ObjectOperation);

    /// Reports to the monitor that the operation at `index` completed.
    fn returned(&mut self, object: &ObjectHistory, index: usize, row: &ObjectOperation);

    /// Whether the monitor has reached a result that later events cannot change.
    fn decided(&self) -> bool;
}

/// Feeds the events of an object to a monitor, until the monitor has decided.
fn run_monitor(monitor: &mut impl LinearizabilityMonitor, object: &ObjectHistory) {
    for event in object.events() {
        match event {
            ObjectEvent::Called(index) => {
                if let Some(row) = object.row(index) {
                    monitor.called(object, index, &row);
                }
            }
            ObjectEvent::Returned(index) => {
                if let Some(row) = object.row(index) {
                    monitor.returned(object, index, &row);
                }
            }
        }
        if monitor.decided() {
            return;
        }
    }
}

/// Checks a fixed order of groups of operations against real time.
///
/// The groups must take effect one after the other. That is possible if and only if no operation
/// returned before an operation of an earlier group was called. One pass decides this.
#[derive(Clone, Copy, Debug, Default)]
pub struct GroupPrecedence {
    /// The latest call time in all groups before the current one, and the id of that operation.
    latest: Option<(u32, usize)>,
    /// The latest call time in all groups including the current one, and the id of that operation.
    open: Option<(u32, usize)>,
}

impl GroupPrecedence {
    /// Adds an operation to the current group, given its id and the times of its call and return.
    ///
    /// # Errors
    /// Returns the operation of an earlier group that was called only after this one had returned.
    #[inline]
    pub fn add(&mut self, id: usize, call: u32, ret: u32) -> Result<(), usize> {
        if self.open.is_none_or(|(latest, _)| latest < call) {
            self.open = Some((call, id));
        }
        // It is enough to compare this return with the latest call of all earlier groups.
        match self.latest {
            Some((latest, earlier)) if ret < latest => Err(earlier),
            _ => Ok(()),
        }
    }

    /// Ends the current group. Operations that are added from now on belong to the next group.
    #[inline]
    pub fn next_group(&mut self) {
        self.latest = self.open;
    }
}

/// Pending operations of one kind, ordered by return time. Each normally takes effect when it
/// returns. If some other operation needs the effect sooner, the pending operation that returns
/// first is applied early.
#[derive(Clone, Debug, Default)]
struct PendingByReturn {
    by_return: BinaryHeap<Reverse<(u32, u32)>>,
    /// A bit set of the operations that took effect before they returned.
    applied_early: Vec<u64>,
}

impl PendingByReturn {
    const fn new() -> Self {
        Self {
            by_return: BinaryHeap::new(),
            applied_early: Vec::new(),
        }
    }

    #[inline]
    fn record_call(&mut self, index: usize, ret: u32) {
        self.by_return.push(Reverse((ret, index as u32)));
    }

    /// Applies the operation with the earliest return now. Returns false if none is pending.
    fn apply_earliest(&mut self) -> bool {
        let Some(Reverse((_, index))) = self.by_return.pop() else {
            return false;
        };
        let word = index as usize / 64;
        if self.applied_early.len() <= word {
            self.applied_early.resize(word + 1, 0);
        }
        if let Some(word) = self.applied_early.get_mut(word) {
            *word |= 1 << (index % 64);
        }
        true
    }

    /// Removes a returning operation. Returns true if it takes effect now, and false if it already
    /// did.
    #[inline]
    fn record_return(&mut self, index: usize) -> bool {
        let applied_early = self
            .applied_early
            .get(index / 64)
            .copied()
            .unwrap_or_default();
        if applied_early >> (index % 64) & 1 == 1 {
            return false;
        }
        // Operations with earlier returns were already removed, so this one is at the top of the
        // heap.
        self.by_return.pop();
        true
    }
}
