//! Adapts the user's model to the search engine.
//!
//! The engine needs a deterministic model, so its state is the set of states that the user's model
//! may be in (the powerset construction).

use std::cell::RefCell;

use smallvec::SmallVec;

use super::guess::ResultSamples;
use super::objects::ModelObject;
use super::oracle::{Oracle, TextId};
use super::solve::solve_numbers;
use super::transitions::{ANYTHING, SearchMode, StateSet, Transitions};
use crate::checker::Budget;
use crate::custom::calls::CustomSpec;
use crate::custom::program::ProgramError;
use crate::linearizability::engine::{
    LinearizationSearchOutcome, LinearizationSearchResult, search_linearization,
};
use crate::linearizability::model::{Model, TimedStep, is_linearization};

/// The additional budget for computing unknown numbers: about a hundred questions for each call.
const SOLVER_STEPS_PER_CALL: u64 = 12_000;

/// The user's model, for the calls on one object.
pub(super) struct ObjectModel<'a, 'o, 'p> {
    /// One step for each call of the object.
    pub(super) ops: Vec<TimedStep<u32>>,
    initial: TextId,
    mode: SearchMode,
    budget: Budget,
    search_steps: u64,
    /// Whether a search gives up once the model calculates with a guessed number.
    stops_at_arithmetic: bool,
    progress: RefCell<ModelProgress<'a, 'o, 'p>>,
}

/// The part that changes during a search, in which the engine has only a shared reference.
struct ModelProgress<'a, 'o, 'p> {
    transitions: Transitions<'a, 'o, 'p>,
    /// Whether refusals and reads leave the set of states unchanged, which speeds up the search. It
    /// is false once they may narrow a set.
    has_observers: bool,
    /// Whether the current search is abandoned: every step is then impossible, so it ends at once.
    is_abandoned: bool,
    error: Option<ProgramError>,
}

impl<'a, 'o, 'p> ObjectModel<'a, 'o, 'p> {
    pub(super) fn new(
        oracle: &'o mut Oracle<'p>,
        object: &'a ModelObject<'a>,
        samples: &'a ResultSamples<'a>,
        spec: &CustomSpec,
        budget: Budget,
    ) -> Self {
        oracle.begin_object(object.calls.len(), budget);
        let (transitions, ops) = Transitions::new(oracle, object, samples, spec);
        Self {
            ops,
            initial: transitions.oracle.initial_state(),
            mode: SearchMode::Strict,
            budget,
            search_steps: 0,
            stops_at_arithmetic: false,
            progress: RefCell::new(ModelProgress {
                transitions,
                has_observers: true,
                is_abandoned: false,
                error: None,
            }),
        }
    }

    pub(super) fn transitions(&mut self) -> &mut Transitions<'a, 'o, 'p> {
        &mut self.progress.get_mut().transitions
    }

    pub(super) fn into_spent_steps(mut self) -> u64 {
        self.search_steps + self.transitions().oracle.spent_steps()
    }

    /// Limits each further search to this many steps, and their questions together to `total_steps`.
    pub(super) fn limit_steps(&mut self, steps: u64, total_steps: u64) {
        self.transitions().oracle.allow_steps(total_steps);
        self.budget.steps = steps;
    }

    pub(super) fn search(
        &mut self,
        ops: &[TimedStep<u32>],
        mode: SearchMode,
    ) -> Result<LinearizationSearchResult, ProgramError> {
        self.mode = mode;
        loop {
            self.progress.get_mut().is_abandoned = false;
            let mut result = search_linearization(&*self, ops, self.budget);
            self.search_steps += result.steps;
            let progress = self.progress.get_mut();
            if let Some(error) = progress.error.take() {
                return Err(error);
            }
            if progress.transitions.oracle.is_exhausted() {
                let reached = match result.finding {
                    LinearizationSearchOutcome::Stuck(at) => ops.get(at).map_or(0, |op| op.call),
                    _ => 0,
                };
                result.finding = LinearizationSearchOutcome::Exhausted(reached);
                return Ok(result);
            }
            // A search is repeated once if `has_observers` changes, and once for each revealed value.
            if !progress.is_abandoned
                || self.stops_at_arithmetic && progress.transitions.has_derived_numbers
            {
                return Ok(result);
            }
        }
    }

    /// Searches with guessed results, then with computed numbers, then with more guesses. Sums of
    /// guesses multiply the states, so the first search ends when it meets one.
    pub(super) fn search_strictly(&mut self) -> Result<LinearizationSearchResult, ProgramError> {
        let ops = self.ops.clone();
        self.stops_at_arithmetic = true;
        let mut result = self.search(&ops, SearchMode::Strict)?;
        self.stops_at_arithmetic = false;
        let is_cut_short = self.transitions().has_derived_numbers;
        if result.finding == LinearizationSearchOutcome::Linearizable && !is_cut_short {
            return Ok(result);
        } else if self.fits_computed_numbers()? {
            (result.finding, result.order) = (LinearizationSearchOutcome::Linearizable, None);
            return Ok(result);
        } else if is_cut_short {
            result = self.search(&ops, SearchMode::Strict)?;
        }
        if result.finding != LinearizationSearchOutcome::Linearizable
            && self.transitions().widen_guesses()
        {
            result = self.search(&ops, SearchMode::Strict)?;
        }
        Ok(result)
    }

    /// Whether the calls are linearizable with computed numbers in place of guessed ones. This has
    /// a budget of its own, since the guesses may have used up the object's.
    fn fits_computed_numbers(&mut self) -> Result<bool, ProgramError> {
        let transitions = &mut self.progress.get_mut().transitions;
        if !transitions.has_guessed_numbers() {
            return Ok(false);
        }
        let left = self
            .budget
            .steps
            .saturating_sub(transitions.oracle.spent_steps());
        transitions.oracle.allow_steps(
            self.budget
                .steps
                .saturating_add(SOLVER_STEPS_PER_CALL * self.ops.len() as u64),
        );
        let is_solved = solve_numbers(transitions, &self.ops);
        transitions.oracle.allow_steps(left);
        is_solved
    }

    /// Verifies a linearization without the search's pruning. One that was too long to record is
    /// trusted.
    pub(super) fn allows_order(&self, order: Option<&[usize]>) -> bool {
        order.is_none_or(|order| is_linearization(self, &self.ops, order))
    }
}

impl Model for ObjectModel<'_, '_, '_> {
    type State = StateSet;
    type Step = u32;

    fn initial(&self) -> StateSet {
        SmallVec::from([self.initial])
    }

    fn apply(&self, states: &StateSet, step: &u32) -> Option<StateSet> {
        let progress = &mut *self.progress.borrow_mut();
        if progress.is_abandoned {
            return None;
        }
        let next = progress.transitions.apply(states, *step, self.mode);
        let next = next.unwrap_or_else(|error| {
            progress.error = Some(error);
            StateSet::new()
        });
        let is_uncertain =
            next.len() > 1 || next.as_slice() == [ANYTHING] && !states.contains(&ANYTHING);
        let loses_observers = is_uncertain && std::mem::take(&mut progress.has_observers);
        progress.is_abandoned = std::mem::take(&mut progress.transitions.has_new_guesses)
            || loses_observers
            || self.stops_at_arithmetic && progress.transitions.has_derived_numbers
            || progress.error.is_some()
            || progress.transitions.oracle.is_exhausted();
        (!next.is_empty()).then_some(next)
    }

    fn weight(&self, states: &StateSet) -> usize {
        size_of::<StateSet>() + size_of_val(states.as_slice())
    }

    fn observes(&self, step: &u32) -> bool {
        let progress = self.progress.borrow();
        progress.has_observers && progress.transitions.is_observer(*step)
    }
}
