//! The sequential models of all data types.
//!
//! Each type has its own file. It implements [`Model`] and [`DataType`], and has a function that
//! builds a [`ModelledObject`] from the calls of a [`CallGroup`].

mod counter;
mod groups;
mod kv;
mod queue;
mod queue_search;
pub(crate) mod register;
mod semaphore;
mod set;
mod shrink;
mod stack;
mod text;

use std::cell::RefCell;

use rustc_hash::FxHashSet;
use tribunal_results::support::ValueInterner;
use tribunal_results::{Assumptions, Scalar};

use crate::checker::Budget;
use crate::findings::contradiction::AnomalyFinding;
use crate::judge::verify;
use crate::linearizability::engine::{
    LinearizationSearchOutcome, LinearizationSearchResult, search_linearization,
};
use crate::linearizability::model::{CallStep, Model, TimedStep};

pub(crate) use counter::build_counter_object;
pub(crate) use groups::{CallGroup, CallGroupKind, group_calls};
pub(crate) use kv::build_kv_object;
pub(crate) use queue::build_queue_object;
pub(crate) use semaphore::build_semaphore_object;
pub(crate) use set::build_set_objects;
pub(crate) use shrink::find_counterexample;
pub(crate) use stack::build_stack_object;
pub(crate) use text::build_text_object;

/// An id that identifies an element or a value within one object.
pub(crate) type ElementId = u32;

/// The id shared by all elements that no operation returned. The search need not distinguish such
/// elements.
const UNSEEN: ElementId = ElementId::MAX;

/// A [`Model`] with the additional hooks that the `linearizable` checker needs.
pub(crate) trait DataType: Model {
    /// The maximum number of indeterminate calls in a counterexample.
    const INDETERMINATE_LISTED_MAX: usize = 24;

    /// Whether the result of this step depends on the state, so that it could contradict the model.
    fn is_evidence(&self, step: &Self::Step) -> bool;

    /// Decides linearizability by an algorithm specific to this type; `None` if the general search
    /// is needed.
    fn decide_without_search(
        &self,
        _ops: &[TimedStep<Self::Step>],
        _budget: Budget,
    ) -> Option<LinearizationSearchResult> {
        None
    }

    /// Explains why `last` contradicts the calls before it, if a rule of this type proves that.
    /// `last` is the first call to return without a linearization, and `name` is the object's name.
    fn explain<'a>(
        &self,
        _name: &str,
        _prefix: &[CallStep<'a, Self::Step>],
        _last: &CallStep<'a, Self::Step>,
    ) -> Option<AnomalyFinding<'a>> {
        None
    }

    /// Verifies a linearization with code that is independent of the model.
    fn replay(
        &self,
        entries: &[CallStep<'_, Self::Step>],
        order: &[usize],
        assume: &Assumptions,
    ) -> Result<(), String> {
        let index = |at: &usize| Some(entries.get(*at)?.call.invoked.index);
        let order: Vec<u64> = order.iter().filter_map(index).collect();
        verify::object_order(entries.iter().map(|entry| entry.call), &order, assume)
    }
}

/// An object with its model and the operations on it.
pub(crate) struct ModelledObject<'a, T: Model> {
    pub(crate) name: String,
    pub(crate) key: Option<Scalar>,
    pub(crate) model: T,
    /// The operations that took effect or may have taken effect, in the order of invocation.
    pub(crate) entries: Vec<CallStep<'a, T::Step>>,
    /// The number of time units per event index: see [`CallStep::new`].
    pub(crate) scale: u64,
}

impl<'a, T: DataType> ModelledObject<'a, T> {
    pub(crate) const fn new(
        name: String,
        key: Option<Scalar>,
        model: T,
        entries: Vec<CallStep<'a, T::Step>>,
    ) -> Self {
        Self {
            name,
            key,
            model,
            entries,
            scale: 1,
        }
    }

    /// The number of results that could contradict the model. If it is 0, the check is vacuous.
    pub(crate) fn observation_count(&self) -> usize {
        let returned = self.entries.iter().filter(|entry| entry.op.ret.is_some());
        returned
            .filter(|entry| self.model.is_evidence(&entry.op.step))
            .count()
    }

    pub(crate) fn check_linearizable(&self, budget: Budget) -> LinearizationSearchResult {
        self.check_with_search(budget, search_linearization)
    }

    /// Decides whether the object is linearizable. Calls `search` only if the data type's own
    /// algorithm does not decide it.
    pub(crate) fn check_with_search(
        &self,
        budget: Budget,
        search: LinearizationSearch<T>,
    ) -> LinearizationSearchResult {
        let mut result =
            decide_linearizable(&self.model, &timed_steps(&self.entries), budget, search);
        match &mut result.finding {
            LinearizationSearchOutcome::Exhausted(event)
            | LinearizationSearchOutcome::TooWide(event) => *event /= self.scale,
            LinearizationSearchOutcome::Linearizable | LinearizationSearchOutcome::Stuck(_) => {}
        }
        result
    }
}

fn timed_steps<S: Clone>(entries: &[CallStep<'_, S>]) -> Vec<TimedStep<S>> {
    entries.iter().map(|entry| entry.op.clone()).collect()
}

type LinearizationSearch<M> =
    fn(&M, &[TimedStep<<M as Model>::Step>], Budget) -> LinearizationSearchResult;

/// Decides whether the operations are linearizable. Calls `search` only if the data type's own
/// algorithm does not decide it.
pub(crate) fn decide_linearizable<T: DataType>(
    model: &T,
    ops: &[TimedStep<T::Step>],
    budget: Budget,
    search: LinearizationSearch<T>,
) -> LinearizationSearchResult {
    let shortcut = model.decide_without_search(ops, budget);
    shortcut.unwrap_or_else(|| search_relevant_ops(model, ops, budget, search))
}

/// Runs `search` on only those operations that [`Model::relevant`] selects. The indices in the
/// result are translated back to indices into `ops`.
pub(super) fn search_relevant_ops<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    budget: Budget,
    search: LinearizationSearch<M>,
) -> LinearizationSearchResult {
    let relevant = model.relevant(ops);
    let indices: Vec<usize> = (0..ops.len())
        .filter(|&at| relevant.get(at).is_none_or(|is_relevant| *is_relevant))
        .collect();
    if indices.len() == ops.len() {
        return search(model, ops, budget);
    }
    let kept: Vec<TimedStep<M::Step>> = indices
        .iter()
        .filter_map(|&at| ops.get(at).cloned())
        .collect();
    let mut result = search(model, &kept, budget);
    let original_index = |at: usize| indices.get(at).copied().unwrap_or_default();
    if let LinearizationSearchOutcome::Stuck(at) = result.finding {
        result.finding = LinearizationSearchOutcome::Stuck(original_index(at));
    }
    result.order = result
        .order
        .map(|order| order.into_iter().map(original_index).collect());
    result
}

/// Returns a flag for each operation that says whether the search must consider it. An
/// indeterminate operation is skipped if no operation on the same element satisfies `is_certain`.
fn relevance_mask_by_element<S>(
    ops: &[TimedStep<S>],
    is_certain: impl Fn(&TimedStep<S>) -> bool,
    element: impl Fn(&S) -> Option<ElementId>,
) -> Vec<bool> {
    let certain = ops.iter().filter(|op| is_certain(op));
    let mut known: FxHashSet<ElementId> = certain.filter_map(|op| element(&op.step)).collect();
    // `UNSEEN` is shared by many different elements, so a completed add of one of them does not
    // make the operations on the others relevant.
    known.remove(&UNSEEN);
    let is_known = |op: &TimedStep<S>| element(&op.step).is_none_or(|id| known.contains(&id));
    ops.iter()
        .map(|op| op.ret.is_some() || is_known(op))
        .collect()
}

type ElementInterner<'a> = ValueInterner<&'a Scalar>;

/// The id of an added value, or [`UNSEEN`] if no operation returned it. All returned values must be
/// interned before this is called.
fn id_or_unseen(numbers: &ElementInterner<'_>, value: &Scalar) -> ElementId {
    numbers.get(&value).unwrap_or(UNSEEN)
}

/// Hash-consed lists: equal lists have equal numbers. A nonempty list is stored as a shorter list
/// and its last element.
#[derive(Default)]
struct ListInterner(RefCell<ValueInterner<(u32, ElementId)>>);

impl ListInterner {
    const EMPTY: u32 = 0;
    /// The approximate memory that interning one more list takes, in bytes.
    const WEIGHT: usize = 24;

    fn append(&self, list: u32, element: ElementId) -> u32 {
        self.0.borrow_mut().intern(&(list, element)) + 1
    }

    /// Splits a list into the id of the list without its last element, and that last element.
    /// Returns `None` if the list is empty.
    fn split_last(&self, list: u32) -> Option<(u32, ElementId)> {
        let at = list.checked_sub(1)?;
        self.0.borrow().values.get(at as usize).copied()
    }

    fn intern(&self, elements: impl Iterator<Item = ElementId>) -> u32 {
        elements.fold(Self::EMPTY, |list, element| self.append(list, element))
    }
}
