//! The trait [`Model`]: the sequential specification of a data type.

use std::hash::Hash;

use tribunal_results::Call;

/// The sequential specification of a data type: how an object behaves without concurrency.
///
/// Only [`initial`](Self::initial) and [`apply`](Self::apply) are required. The other functions
/// make the search faster; their defaults are safe for every type.
pub trait Model {
    /// The object's state.
    type State: Clone + Eq + Hash;
    /// An operation together with its result.
    type Step: Clone + Eq + Hash;

    /// The state before the first operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after the step, or `None` if the step cannot happen in this state.
    fn apply(&self, state: &Self::State, step: &Self::Step) -> Option<Self::State>;

    /// Whether the step is read-only: it changes *no* state in which it can happen. A write of the
    /// current value is not read-only, because the search may need it later to restore that value.
    fn observes(&self, step: &Self::Step) -> bool {
        let _ = step;
        false
    }

    /// Whether the step, like a write, can happen in every state and always leads to the same one.
    fn overwrites(&self, step: &Self::Step) -> bool {
        let _ = step;
        false
    }

    /// Returns a step that can substitute for `step`: it is possible in every state, and has the
    /// same effect wherever `step` is possible. For a compare-and-set, that is the write of its new
    /// value. Returns `None` if there is no such step.
    fn stronger(&self, step: &Self::Step) -> Option<Self::Step> {
        let _ = step;
        None
    }

    /// Returns a flag for each operation that says whether the search must consider it. The flag of
    /// an indeterminate operation may be false if leaving the operation out cannot make a
    /// linearizable history non-linearizable.
    fn relevant(&self, ops: &[TimedStep<Self::Step>]) -> Vec<bool> {
        vec![true; ops.len()]
    }

    /// Approximate size of a state in bytes.
    fn weight(&self, state: &Self::State) -> usize {
        size_of_val(state)
    }
}

/// An operation and the interval in which it takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedStep<S> {
    /// Time of the invocation, in any unit.
    pub call: u64,
    /// Time of the completion. `None` if the operation is indeterminate: it may take effect at any
    /// later time, or never.
    pub ret: Option<u64>,
    /// The operation together with its result.
    pub step: S,
    /// Whether no completed operation depends on the state that this operation produces.
    pub(crate) unobserved: bool,
}

impl<S> TimedStep<S> {
    /// Creates an operation that was invoked at `call` and completed at `ret`.
    pub const fn new(call: u64, ret: Option<u64>, step: S) -> Self {
        Self {
            call,
            ret,
            step,
            unobserved: false,
        }
    }
}

/// One step that a call performs on an object. A call with several effects, such as a drain, has
/// one `CallStep` for each.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallStep<'a, S> {
    pub(crate) call: &'a Call,
    /// The step and the interval in which the search lets it take effect. That interval may be
    /// wider than the call's.
    pub(crate) op: TimedStep<S>,
}

impl<'a, S> CallStep<'a, S> {
    /// Creates a step for `call`. Its times are the call's event indices multiplied by `scale`,
    /// which leaves room for additional steps between two events.
    pub(crate) fn new(call: &'a Call, step: S, scale: u64) -> Self {
        let scaled = |index: u64| index.saturating_mul(scale);
        let op = TimedStep::new(
            scaled(call.invoked.index),
            call.returned().map(scaled),
            step,
        );
        Self { call, op }
    }

    /// Whether both steps belong to the same call.
    pub(crate) const fn is_same_call(&self, other: &Self) -> bool {
        self.op.call == other.op.call
    }
}

/// Whether `order` is a linearization of `ops`: it contains every completed operation, and none
/// twice, it respects real time, and the model allows each step.
pub(crate) fn is_linearization<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    order: &[usize],
) -> bool {
    let mut unused: Vec<Option<&TimedStep<M::Step>>> = ops.iter().map(Some).collect();
    let (mut state, mut latest_call) = (model.initial(), 0);
    for &index in order {
        let Some(op) = unused.get_mut(index).and_then(Option::take) else {
            return false;
        };
        let Some(next_state) = model.apply(&state, &op.step) else {
            return false;
        };
        // An operation must not follow one that was called after it returned.
        if op.ret.is_some_and(|ret| ret < latest_call) {
            return false;
        }
        latest_call = latest_call.max(op.call);
        state = next_state;
    }
    // Indeterminate operations need not take effect.
    unused.iter().flatten().all(|op| op.ret.is_none())
}
