//! A model as the search sees it: states and steps are numbers, and transitions are remembered.
//!
//! Only this file knows the types of a model, so the strategies are compiled once for all models.

use super::{Model, TimedStep};
use crate::linearizability::model::ValueInterner;

/// Size of the cache of transitions. A power of two.
const REMEMBERED: usize = 1 << 12;
/// Below this number of states, unused ones are not removed.
const SWEEP_MIN: usize = 1 << 14;
/// The target of a transition that the model does not allow.
const IMPOSSIBLE: u32 = u32::MAX;

/// Equal steps have the same class.
#[derive(Clone, Copy, Debug)]
pub(super) struct StepClass {
    pub(super) id: u32,
    pub(super) observes: bool,
    pub(super) overwrites: bool,
    /// The class of [`Model::stronger`]; its own id if there is none.
    pub(super) family: u32,
}

impl StepClass {
    /// Whether steps of this class can replace those of the other.
    pub(super) const fn covers(&self, other: &Self) -> bool {
        self.id == other.id || self.id == other.family
    }
}

/// A model and its operations, with numbers for states and steps.
trait NumberedModel {
    fn initial(&mut self) -> u32;

    fn operation(&mut self, at: usize) -> Option<TimedStep<StepClass>>;

    /// The state after a step of `class`, or `None` if the model does not allow it.
    fn apply(&mut self, state: u32, class: u32) -> Option<u32>;

    /// Removes all states except `kept`, and renumbers these.
    fn keep_states(&mut self, kept: &mut dyn Iterator<Item = &mut u32>);

    fn state_count(&self) -> usize;

    fn bytes(&self) -> u64;
}

struct InternedModel<'o, M: Model> {
    model: &'o M,
    ops: &'o [TimedStep<M::Step>],
    states: ValueInterner<M::State>,
    steps: ValueInterner<M::Step>,
    bytes: u64,
}

impl<M: Model> InternedModel<'_, M> {
    fn state_id(&mut self, state: &M::State) -> u32 {
        let before = self.states.values.len();
        let id = self.states.id(state);
        if self.states.values.len() > before {
            // Each state is stored twice: in the list and as a key of the map.
            self.bytes += 2 * self.model.weight(state) as u64;
        }
        id
    }
}

impl<M: Model> NumberedModel for InternedModel<'_, M> {
    fn initial(&mut self) -> u32 {
        let state = self.model.initial();
        self.state_id(&state)
    }

    fn operation(&mut self, at: usize) -> Option<TimedStep<StepClass>> {
        let op = self.ops.get(at)?;
        let id = self.steps.id(&op.step);
        let stronger = self.model.stronger(&op.step);
        Some(TimedStep {
            call: op.call,
            ret: op.ret,
            step: StepClass {
                id,
                observes: self.model.observes(&op.step),
                overwrites: self.model.overwrites(&op.step),
                family: stronger.map_or(id, |step| self.steps.id(&step)),
            },
            unobserved: op.unobserved,
        })
    }

    fn apply(&mut self, state: u32, class: u32) -> Option<u32> {
        let from = self.states.values.get(state as usize)?;
        let step = self.steps.values.get(class as usize)?;
        let to = self.model.apply(from, step)?;
        Some(self.state_id(&to))
    }

    fn keep_states(&mut self, kept: &mut dyn Iterator<Item = &mut u32>) {
        let old = std::mem::take(&mut self.states);
        self.bytes = 0;
        for id in kept {
            if let Some(state) = old.values.get(*id as usize) {
                *id = self.state_id(state);
            }
        }
    }

    fn state_count(&self) -> usize {
        self.states.values.len()
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

pub(super) struct TransitionCache<'o> {
    model: Box<dyn NumberedModel + 'o>,
    /// A direct-mapped cache: class + 1, state, and next state, at a hash of class and state.
    /// Allocated with the first transition.
    known: Vec<[u32; 3]>,
    /// Number of states at which unused ones are removed.
    sweep_at: usize,
}

impl<'o> TransitionCache<'o> {
    pub(super) fn new<M: Model>(model: &'o M, ops: &'o [TimedStep<M::Step>]) -> Self {
        Self {
            model: Box::new(InternedModel {
                model,
                ops,
                states: ValueInterner::default(),
                steps: ValueInterner::default(),
                bytes: 0,
            }),
            known: Vec::new(),
            sweep_at: SWEEP_MIN,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.model.bytes()
    }

    /// Removes all states except `kept`, if there are many, and renumbers these.
    pub(super) fn sweep<'c>(&mut self, mut kept: impl Iterator<Item = &'c mut u32>) {
        if self.model.state_count() < self.sweep_at {
            return;
        }
        self.model.keep_states(&mut kept);
        self.known.fill([0; 3]);
        self.sweep_at = (2 * self.model.state_count()).max(SWEEP_MIN);
    }

    pub(super) fn initial(&mut self) -> u32 {
        self.model.initial()
    }

    /// The operation at this place, with the class of its step.
    pub(super) fn operation(&mut self, at: usize) -> Option<TimedStep<StepClass>> {
        self.model.operation(at)
    }

    /// The state after a step of `class`, or `None` if the model does not allow it.
    pub(super) fn apply(&mut self, state: u32, class: u32) -> Option<u32> {
        let mixed = (u64::from(state) << 32 | u64::from(class)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let place = (mixed >> 32) as usize % REMEMBERED;
        if let Some(&[c, s, to]) = self.known.get(place)
            && c == class + 1
            && s == state
        {
            return (to != IMPOSSIBLE).then_some(to);
        }
        self.apply_and_remember(state, class, place)
    }

    #[inline(never)]
    fn apply_and_remember(&mut self, state: u32, class: u32, place: usize) -> Option<u32> {
        let to = self.model.apply(state, class);
        self.known.resize(REMEMBERED, [0; 3]);
        if let Some(known) = self.known.get_mut(place) {
            *known = [class + 1, state, to.unwrap_or(IMPOSSIBLE)];
        }
        to
    }
}
