//! Judges histories by a [`Model`] that a user of this crate defines.
//!
//! [`linearize`] decides whether timed operations are linearizable, and [`judge`] whether a whole
//! [`History`] is. The crate's description has an example.

use rustc_hash::FxHashMap;
use tribunal_results::{Call, History, Scalar, Verdict};

use crate::checker::Budget;
use crate::linearizability::engine::{LinearizationSearchOutcome, WIDTH_MAX, search};
use crate::linearizability::linearizable::by_model;
use crate::linearizability::model::{CallStep, Model, TimedStep, replays};
use crate::linearizability::models::{self, ModelledObject};

/// The answer of [`linearize`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinearizationOutcome {
    /// The operations that take effect, as indices into the input, in an order that explains all
    /// answers. It was replayed on the model. `None` if there were too many to record.
    Linearizable(Option<Vec<usize>>),
    /// The operations invoked before the one at this index completed have no linearization.
    Stuck(usize),
    /// Undecided.
    Unknown {
        /// `budget`, `too-wide` (more than [`OPEN_MAX`] operations are open at once), or
        /// `self-check` (the order that was found fails its replay: the model is not a pure
        /// function, or the search is wrong).
        code: &'static str,
        /// The operations that completed before this time are linearizable.
        until: u64,
    },
}

/// Decides whether the operations can have happened one at a time, each between its invocation and
/// its completion, as the model prescribes. Equal input gives the same answer and order.
pub fn linearize<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    budget: Budget,
) -> LinearizationOutcome {
    let searched = models::decide(&model, ops, budget, search);
    match searched.finding {
        LinearizationSearchOutcome::Linearizable => match searched.order {
            Some(order) if !replays(model, ops, &order) => LinearizationOutcome::Unknown {
                code: "self-check",
                until: 0,
            },
            order => LinearizationOutcome::Linearizable(order),
        },
        LinearizationSearchOutcome::Stuck(at) => LinearizationOutcome::Stuck(at),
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

/// The largest number of concurrent operations that [`linearize`] can search.
pub const OPEN_MAX: u32 = WIDTH_MAX;

/// Judges a history by a model.
///
/// `read` returns the object that a call accessed, and the step that it performed there; `None` if
/// the call constrains nothing. Indeterminate calls may have taken effect at any time, or never. A
/// failed call had no effect: for it, `read` returns what the failure observed, if anything.
///
/// Each object is judged separately. An invalid verdict has an anomaly `not-linearizable` for each
/// object that contradicts the model, with the few calls that prove it.
pub fn judge<'h, M: Model>(
    model: &M,
    history: &'h History,
    read: impl Fn(&'h Call) -> Option<(Scalar, M::Step)>,
    budget: Budget,
) -> Verdict {
    by_model(objects(model, history, read), budget)
}

/// Groups the steps of a history by object, in the order of the keys.
fn objects<'m, 'h, M: Model>(
    model: &'m M,
    history: &'h History,
    read: impl Fn(&'h Call) -> Option<(Scalar, M::Step)>,
) -> Vec<ModelledObject<'h, &'m M>> {
    let mut places: FxHashMap<Scalar, usize> = FxHashMap::default();
    let mut objects: Vec<ModelledObject<'h, &'m M>> = Vec::new();
    for call in history.calls() {
        let Some((key, step)) = read(call) else {
            continue;
        };
        let place = *places.entry(key.clone()).or_insert(objects.len());
        if place == objects.len() {
            objects.push(ModelledObject::new(
                key.to_string(),
                Some(key),
                model,
                Vec::new(),
            ));
        }
        if let Some(object) = objects.get_mut(place) {
            object.entries.push(CallStep::new(call, step, 1));
        }
    }
    objects.sort_by(|one, other| one.key.cmp(&other.key));
    objects
}
