//! Computes the numbers in unknown results, for a model that calculates with them.
//!
//! A placeholder does not survive a sum. So this search gives an indeterminate call the result of a
//! similar call. If a later result then has other numbers than the model expects, it corrects the
//! guess by the secant method, and replays the calls in between.
//!
//! The model has allowed every step of an order that is found. The search is incomplete, so a
//! failure proves nothing.
//!
//! Zero and numbers with the sign of the known ones are tried, with up to six decimals.

use std::collections::BinaryHeap;

use rustc_hash::FxHashSet;
use serde_json::Value as Json;

use super::oracle::TextId;
use super::pattern::list_numbers;
use super::transitions::{StepFit, Transitions};
use crate::custom::program::ProgramError;
use crate::linearizability::model::TimedStep;

/// How many steps the search may try for each call, and in all.
const TRIALS_PER_CALL: usize = 5_000;
const TRIALS_MAX: usize = 1_000_000;
/// Before it uses an indeterminate call, the search tries other orders of this many calls.
const INDETERMINATE_COST: i64 = 6;
/// How many of the latest indeterminate calls may still take effect.
const INDETERMINATE_MAX: usize = 16;
/// How many results are tried as starting points for one call.
const GUESSES_MAX: usize = 2;
/// For how many steps a guess can be corrected, and how often for one mismatch.
const REPLAYED_MAX: usize = 64;
const CORRECTIONS_MAX: usize = 16;

#[derive(Clone, Copy)]
struct PathStep {
    /// An index of [`NumberSolver::steps`].
    previous: Option<usize>,
    before: TextId,
    class: u32,
    guess: Option<TextId>,
    /// Which of the model's outcomes was taken.
    choice: usize,
}

/// The start of a linearization. The greatest is extended first.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct OrderPrefix {
    score: i64,
    last_step: Option<usize>,
    state: TextId,
    /// How many calls have been invoked.
    invoked: usize,
    /// The invoked calls that are not yet in the order.
    determinate: Vec<usize>,
    indeterminate: Vec<usize>,
    /// Whether the next call is to be an indeterminate one.
    takes_indeterminate: bool,
    /// Distinguishes prefixes with the same state, of which only one may have a correctable guess.
    score_at_guess: i64,
}

impl OrderPrefix {
    /// Adds the calls that no missing call precedes in real time.
    fn admit_calls(&mut self, ops: &[TimedStep<u32>]) {
        while let Some(op) = ops.get(self.invoked) {
            let mut returns = self.determinate.iter().filter_map(|at| ops[*at].ret);
            if returns.any(|end| end < op.call) {
                break;
            }
            match op.ret {
                Some(_) => self.determinate.push(self.invoked),
                None => self.indeterminate.push(self.invoked),
            }
            self.invoked += 1;
        }
        let excess = self.indeterminate.len().saturating_sub(INDETERMINATE_MAX);
        self.indeterminate.drain(..excess);
    }
}

/// Whether results were found with which `ops`, sorted by invocation, are linearizable.
pub(super) fn solve_numbers(
    transitions: &mut Transitions<'_, '_, '_>,
    ops: &[TimedStep<u32>],
) -> Result<bool, ProgramError> {
    let mut start = OrderPrefix {
        state: transitions.oracle.initial_state(),
        ..OrderPrefix::default()
    };
    start.admit_calls(ops);
    let mut solver = NumberSolver {
        transitions,
        steps: Vec::new(),
        trials: 0,
    };
    let (mut queue, mut seen) = (BinaryHeap::from([start]), FxHashSet::default());
    while let Some(prefix) = queue.pop() {
        if prefix.determinate.is_empty() {
            return Ok(true);
        } else if solver.trials > TRIALS_MAX.min(TRIALS_PER_CALL * ops.len())
            || solver.transitions.oracle.is_exhausted()
        {
            break;
        }
        let candidates = if prefix.takes_indeterminate {
            &prefix.indeterminate
        } else {
            let score = prefix.score - INDETERMINATE_COST;
            queue.push(OrderPrefix {
                score,
                score_at_guess: score,
                takes_indeterminate: true,
                ..prefix.clone()
            });
            &prefix.determinate
        };
        for at in candidates {
            for (last_step, state) in solver.extend_prefix(&prefix, ops[*at].step)? {
                let mut next = OrderPrefix {
                    score: prefix.score + 1,
                    last_step,
                    state,
                    takes_indeterminate: false,
                    ..prefix.clone()
                };
                next.determinate.retain(|other| other != at);
                next.indeterminate.retain(|other| other != at);
                next.admit_calls(ops);
                if seen.insert((
                    next.invoked,
                    next.determinate.clone(),
                    state,
                    next.score,
                    next.score_at_guess,
                )) {
                    queue.push(next);
                }
            }
        }
    }
    Ok(false)
}

struct NumberSolver<'t, 'a, 'o, 'p> {
    transitions: &'t mut Transitions<'a, 'o, 'p>,
    /// The steps of all prefixes, as a tree.
    steps: Vec<PathStep>,
    trials: usize,
}

impl NumberSolver<'_, '_, '_, '_> {
    /// The last step and the state for each way in which a call can follow `prefix`.
    fn extend_prefix(
        &mut self,
        prefix: &OrderPrefix,
        class: u32,
    ) -> Result<Vec<(Option<usize>, TextId)>, ProgramError> {
        let (before, mut found) = (prefix.state, Vec::new());
        for guess in self.transitions.list_guesses(before, class)? {
            self.trials += 1;
            let fits = self.transitions.try_step(before, class, guess)?;
            for (choice, mut fit) in fits.into_iter().enumerate() {
                let mut path = vec![PathStep {
                    previous: prefix.last_step,
                    before,
                    class,
                    guess,
                    choice,
                }];
                if matches!(fit, StepFit::Off(_)) {
                    path = self.trace_back(path[0]);
                    fit = self.correct_guesses(&mut path, fit)?;
                }
                if let StepFit::Next(state) = fit {
                    let mut previous = path[0].previous;
                    for step in path {
                        self.steps.push(PathStep { previous, ..step });
                        previous = Some(self.steps.len() - 1);
                    }
                    found.push((previous, state));
                }
            }
            if found.len() >= GUESSES_MAX {
                break;
            }
        }
        Ok(found)
    }

    /// The latest steps up to `last`, in order.
    fn trace_back(&self, last: PathStep) -> Vec<PathStep> {
        let steps = std::iter::successors(Some(last), |step| Some(self.steps[step.previous?]));
        let mut path = Vec::from_iter(steps.take(REPLAYED_MAX));
        path.reverse();
        path
    }

    /// Corrects one guessed number after another, the latest first, until the last step fits.
    fn correct_guesses(
        &mut self,
        path: &mut [PathStep],
        mut fit: StepFit,
    ) -> Result<StepFit, ProgramError> {
        for at in (0..path.len()).rev() {
            let Some(guess) = path[at].guess else {
                continue;
            };
            for (pointer, _) in list_numbers(&self.transitions.oracle.value(guess)) {
                let StepFit::Off(errors) = fit else {
                    return Ok(fit);
                };
                fit = self.correct_number(&mut path[at..], &pointer, errors)?;
            }
        }
        Ok(fit)
    }

    /// Moves a number in the first step's guess towards the value that removes one of the last step's
    /// errors, as far as the model allows.
    fn correct_number(
        &mut self,
        path: &mut [PathStep],
        pointer: &str,
        mut errors: Vec<f64>,
    ) -> Result<StepFit, ProgramError> {
        let mut probes = [1.0, -1.0, 0.01, -0.01].into_iter();
        let mut correction = None;
        for _ in 0..CORRECTIONS_MAX {
            let Some(change) = correction.or_else(|| probes.next()) else {
                break;
            };
            let mut trial = path.to_vec();
            let (fit, change) = match self.shift_guess(&mut trial[0], pointer, change) {
                Some(change) => (self.replay_path(&mut trial)?, change),
                None => (StepFit::Impossible, change),
            };
            match fit {
                StepFit::Impossible => correction = correction.map(|change| change / 2.0),
                StepFit::Next(_) => {
                    path.copy_from_slice(&trial);
                    return Ok(fit);
                }
                StepFit::Off(changed) => {
                    let mut pairs = errors.iter().zip(&changed);
                    let Some((old, new)) = pairs.find(|(old, new)| **old != 0.0 && old != new)
                    else {
                        break;
                    };
                    correction = Some(change * new / (old - new));
                    path.copy_from_slice(&trial);
                    errors = changed;
                }
            }
        }
        Ok(StepFit::Off(errors))
    }

    /// Adds to a number of a guess, and returns the change after rounding. The number must have the
    /// type and the sign of a known result: a negative fee would explain any lost update.
    fn shift_guess(&mut self, step: &mut PathStep, pointer: &str, change: f64) -> Option<f64> {
        let mut result = self.transitions.oracle.value(step.guess?);
        let samples = self.transitions.sample_results(step.class);
        let known = || samples.iter().filter_map(|sample| sample.pointer(pointer));
        let number = result.pointer_mut(pointer)?;
        let old = number.as_f64()?;
        *number = if known().any(Json::is_f64) {
            (((old + change) * 1e6).round() / 1e6).into()
        } else {
            number.as_i64()?.checked_add(change.round() as i64)?.into()
        };
        let new = number.as_f64()?;
        if new != 0.0
            && !known()
                .filter_map(Json::as_f64)
                .any(|other| (other < 0.0) == (new < 0.0))
        {
            return None;
        }
        step.guess = Some(self.transitions.oracle.intern(&result));
        Some(new - old)
    }

    /// Updates the states along a path, and returns how its last step fits.
    fn replay_path(&mut self, path: &mut [PathStep]) -> Result<StepFit, ProgramError> {
        let mut fit = StepFit::Next(path[0].before);
        for step in path {
            let StepFit::Next(state) = fit else {
                return Ok(StepFit::Impossible);
            };
            self.trials += 1;
            step.before = state;
            let fits = self.transitions.try_step(state, step.class, step.guess)?;
            fit = fits
                .into_iter()
                .nth(step.choice)
                .unwrap_or(StepFit::Impossible);
        }
        Ok(fit)
    }
}
