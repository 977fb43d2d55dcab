//! Judges histories by a [`Model`] that a user of this crate defines.
//!
//! [`linearize`] decides whether timed operations are linearizable, and [`judge`] whether a whole
//! [`History`] is. The crate's description has an example.

use rustc_hash::FxHashMap;
use tribunal_results::{Call, History, Scalar, Verdict};

use crate::checker::Budget;
use crate::linearizability::engine::{LinearizationSearchOutcome, WIDTH_MAX, search_linearization};
use crate::linearizability::linearizable::judge_by_model;
use crate::linearizability::model::{CallStep, Model, TimedStep, is_linearization};
use crate::linearizability::models::{self, ModelledObject};

/// The result of [`linearize`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinearizationOutcome {
    /// The operations are linearizable. Holds the input indices of those that take effect, in an
    /// order that explains all results and was verified by executing it on the model. Holds `None`
    /// if the order was too long to record.
    Linearizable(Option<Vec<usize>>),
    /// The operations are not linearizable. This is the index of an operation such that the history
    /// up to its completion already has no linearization.
    Stuck(usize),
    /// The search did not reach a decision.
    Unknown {
        /// The reason why the search did not decide:
        ///
        /// * `budget`: it ran out of steps or memory.
        /// * `too-wide`: more than [`OPEN_MAX`] operations are concurrent.
        /// * `self-check`: it found an order, but executing that order on the model failed. Either
        ///   the model is not a pure function, or the search has a bug.
        code: &'static str,
        /// The operations that completed before this time are linearizable.
        until: u64,
    },
}

/// Decides whether the operations are linearizable under the model: each must take effect at one
/// instant between its invocation and its completion. The result is deterministic.
pub fn linearize<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    budget: Budget,
) -> LinearizationOutcome {
    let result = models::decide_linearizable(&model, ops, budget, search_linearization);
    match result.finding {
        LinearizationSearchOutcome::Linearizable => match result.order {
            // Verify the order by executing it on the model. That check is independent of the
            // search, so a bug in the search's pruning cannot make an invalid history pass.
            Some(order) if !is_linearization(model, ops, &order) => LinearizationOutcome::Unknown {
                code: "self-check",
                until: 0,
            },
            order => LinearizationOutcome::Linearizable(order),
        },
        LinearizationSearchOutcome::Stuck(index) => LinearizationOutcome::Stuck(index),
        LinearizationSearchOutcome::Exhausted(until) => LinearizationOutcome::Unknown {
            code: "budget",
            until,
        },
        LinearizationSearchOutcome::TooWide(until) => LinearizationOutcome::Unknown {
            code: "too-wide",
            until,
        },
    }
}

/// The largest number of concurrent operations that [`linearize`] supports.
pub const OPEN_MAX: u32 = WIDTH_MAX;

/// Judges a history by a model.
///
/// `to_step` maps a call to the object that it accessed and the step that it performed, or to
/// `None` if the call constrains nothing. Indeterminate calls may have taken effect at any time, or
/// never. A failed call had no effect, so `to_step` must return only what it observed, if anything.
///
/// Each object is judged separately. An invalid verdict has a `not-linearizable` anomaly for each
/// object that contradicts the model, with a small set of calls as the counterexample.
pub fn judge<'h, M: Model>(
    model: &M,
    history: &'h History,
    to_step: impl Fn(&'h Call) -> Option<(Scalar, M::Step)>,
    budget: Budget,
) -> Verdict {
    judge_by_model(group_by_object(model, history, to_step), budget)
}

/// Groups the steps of a history by object, in the order of the keys.
fn group_by_object<'m, 'h, M: Model>(
    model: &'m M,
    history: &'h History,
    to_step: impl Fn(&'h Call) -> Option<(Scalar, M::Step)>,
) -> Vec<ModelledObject<'h, &'m M>> {
    let mut indices: FxHashMap<Scalar, usize> = FxHashMap::default();
    let mut objects: Vec<ModelledObject<'h, &'m M>> = Vec::new();
    for call in history.calls() {
        let Some((key, step)) = to_step(call) else {
            continue;
        };
        let index = *indices.entry(key.clone()).or_insert(objects.len());
        if index == objects.len() {
            objects.push(ModelledObject::new(
                key.to_string(),
                Some(key),
                model,
                Vec::new(),
            ));
        }
        if let Some(object) = objects.get_mut(index) {
            object.entries.push(CallStep::new(call, step, 1));
        }
    }
    objects.sort_by(|a, b| a.key.cmp(&b.key));
    objects
}
