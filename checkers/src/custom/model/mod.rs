//! `custom-model`: the history is linearizable under a sequential specification that the user wrote.
//!
//! The model says what an operation may do in a state: succeed with a next state and perhaps an
//! expected result, or be refused. This module compares that with what happened. An indeterminate
//! call has no result to compare, so it may take any of the next states, or none.
//!
//! If the model reads the result of an indeterminate call, for example to store an id, the result
//! is guessed (`guess`). A linearization with guessed results is a real one, since the model allows
//! them. A violation counts only if it also holds when such a call may lead to any state, or if
//! the guesses are known to be complete. In between, the verdict is *unknown*.
//!
//! | module | what it does |
//! |---|---|
//! | `explain` | finds the calls that conflict, and the longest valid order |
//! | `guess` | guesses the results of indeterminate calls |
//! | `objects` | partitions the history by key |
//! | `oracle` | asks the model, in batches and with a cache |
//! | `pattern` | compares results with expectations; placeholders for unknown values |
//! | `search` | the model as the search engine sees it |
//! | `solve` | computes the numbers in unknown results from later results |
//! | `transitions` | finds the states to which a call leads |
//! | `wildcard` | distinguishes `"<any>"` from data with the same text |

mod explain;
mod guess;
mod objects;
mod oracle;
mod pattern;
mod search;
mod solve;
mod transitions;
mod wildcard;

use tribunal_results::text::join;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{History, Verdict};

use self::explain::Explanation;
use self::guess::ResultSamples;
use self::objects::{ModelObject, partition};
use self::oracle::Oracle;
use self::search::ObjectModel;
use self::transitions::SearchMode;
use super::MODEL;
use super::calls::{CustomSpec, describe_insufficiency};
use super::numbers::{describe_rounded_call, names_only_exact_calls};
use super::program::{Program, ProgramError, clip};
use crate::checker::Budget;
use crate::findings::explain::{call_with_result, pluralize};
use crate::linearizability::engine::{LinearizationSearchOutcome, WIDTH_MAX};

/// In the first pass, an object gets this fraction of the budget. In each pass, it also gets
/// [`STEPS_PER_CALL`] for each of its calls.
const QUICK_SHARE: u64 = 200;
const STEPS_PER_CALL: u64 = 100;

/// Judges a history by the user's model.
///
/// # Errors
/// If the model fails, or gives different answers to the same question, or if an operation lacks
/// the declared key.
pub fn check_model(
    program: &mut dyn Program,
    history: &History,
    spec: &CustomSpec,
    budget: Budget,
) -> Result<Verdict, ProgramError> {
    let objects = partition(history, spec)?;
    let samples = ResultSamples::new(history);
    let mut oracle = Oracle::start(program, budget)?;
    let mut tally = ModelTally::default();
    // A quick pass comes first, so that a hard object cannot hide a violation in another one.
    let mut hard: Vec<&ModelObject<'_>> = objects.iter().collect();
    for share in [QUICK_SHARE, 1] {
        if !tally.anomalies.is_empty() {
            break;
        }
        tally.undecided.retain(|(code, _)| *code != "budget");
        for object in std::mem::take(&mut hard) {
            let steps = (budget.steps / share).min(budget.steps.saturating_sub(tally.steps));
            let steps = steps + STEPS_PER_CALL * object.calls.len() as u64;
            let mut model = ObjectModel::new(
                &mut oracle,
                object,
                &samples,
                spec,
                Budget { steps, ..budget },
            );
            let (violations, undecided) = (tally.anomalies.len(), tally.undecided.len());
            tally.judge_object(&mut model, object, history)?;
            tally.steps += model.into_spent_steps();
            oracle.finish_object(tally.anomalies.len() > violations)?;
            let reason = tally.undecided.get(undecided);
            hard.extend(reason.filter(|(code, _)| *code == "budget").map(|_| object));
        }
    }
    let operations: usize = objects.iter().map(|object| object.calls.len()).sum();
    let insufficiency = describe_insufficiency(history, spec);
    let verdict = tally.into_verdict(insufficiency, operations, objects.len());
    let left_out = history.calls().len().saturating_sub(operations);
    Ok(mention_keyless(verdict, spec)
        .figure("keys", objects.len())
        .figure("operations", operations)
        .figure("operations-left-out", left_out)
        .figure("questions", oracle.question_count()))
}

/// Names the operations that the model did not see. If one lacks the key by mistake, that can hide a
/// violation, or cause one.
fn mention_keyless(mut verdict: Verdict, spec: &CustomSpec) -> Verdict {
    let names = join(spec.keyless.difference(&spec.finals), ", ");
    let Some(key) = spec.key.as_ref().filter(|_| !names.is_empty()) else {
        return verdict;
    };
    let text = format!("the model did not judge {names} (no argument {key})");
    for anomaly in &mut verdict.anomalies {
        let fact = format!("This assumes that no call of {names} changes an object: {text}.");
        anomaly.edit_explanation(|facts| facts.insert(0, fact));
    }
    verdict.with_gap(Gap::new(GapKind::Unchecked, text))
}

/// Asks a model for its initial state, to see whether it starts.
///
/// # Errors
/// If it gives no valid answer.
pub fn probe_model(program: &mut dyn Program) -> Result<(), ProgramError> {
    Oracle::start(program, Budget::default()).map(drop)
}

/// Describes an object whose call at index `at` fits no guess, but might fit another result.
fn describe_ambiguity(
    model: &mut ObjectModel<'_, '_, '_>,
    object: &ModelObject<'_>,
    at: usize,
) -> String {
    let transitions = model.transitions();
    let guessed = Vec::from_iter(transitions.guessed.keys().copied()).join(" or ");
    let alternative = if transitions.has_guessed_numbers() {
        ", and state expected numbers with `ok(state, result)`, from which unknown ones are computed"
    } else if transitions.oracle.has_opaque_ids() {
        ""
    } else {
        ", or declare `opaque_ids` if it only stores ids"
    };
    format!(
        "{} is a violation unless the unknown result of a call of {guessed} explains it; to decide \
         this, let the model return every possible outcome of {guessed} if `has_result` is false{alternative}",
        clip(&call_with_result(object.calls[at]))
    )
}

#[derive(Default)]
struct ModelTally {
    anomalies: Vec<Explanation>,
    /// The reason code and the explanation for each object without a decision.
    undecided: Vec<(&'static str, String)>,
    /// Whether the model has shown that it can rule out some outcome.
    is_discriminating: bool,
    steps: u64,
}

impl ModelTally {
    fn judge_object(
        &mut self,
        model: &mut ObjectModel<'_, '_, '_>,
        object: &ModelObject<'_>,
        history: &History,
    ) -> Result<(), ProgramError> {
        let Some(text) = describe_rounded_call(&object.calls) else {
            return self.search_object(model, object);
        };
        // Rounding may hide a violation, cause one among its calls, or make the model fail.
        let mut trial = Self::default();
        match (trial.search_object(model, object), trial.anomalies.pop()) {
            (Ok(()), Some(found)) if names_only_exact_calls(history, &found.anomaly.calls) => {
                self.anomalies.push(found)
            }
            _ => {
                let reason = trial.undecided.pop().filter(|(code, _)| *code == "budget");
                self.undecided.push(reason.unwrap_or(("unsupported", text)));
            }
        }
        Ok(())
    }

    fn search_object(
        &mut self,
        model: &mut ObjectModel<'_, '_, '_>,
        object: &ModelObject<'_>,
    ) -> Result<(), ProgramError> {
        use LinearizationSearchOutcome::{Exhausted, Linearizable, Stuck, TooWide};
        let (name, ops) = (object.name(), model.ops.clone());
        let mut result = model.search_strictly()?;
        if let Stuck(at) = result.finding
            && !model.transitions().guessed.is_empty()
        {
            result = model.search(&ops, SearchMode::Generous)?;
            if result.finding == Linearizable {
                let text = describe_ambiguity(model, object, at);
                self.undecided.push(("ambiguous", text));
                return Ok(());
            }
        }
        if let Some(text) = model.transitions().oracle.find_unsupported_value()? {
            self.undecided.push(("unsupported", text));
            return Ok(());
        }
        match result.finding {
            Linearizable if !model.allows_order(result.order.as_deref()) => {
                let text = format!("the order found for {name} failed verification");
                self.undecided.push(("self-check", text));
            }
            Linearizable if !self.is_discriminating => {
                self.is_discriminating = model.transitions().can_reject()?;
            }
            Linearizable => {}
            Stuck(at) => {
                let is_listed = self.anomalies.len() < ANOMALIES_LISTED_MAX;
                // The explanation makes further guesses, on which the verdict does not rest.
                let assumption = model.transitions().describe_assumption();
                let mut found = explain::explain_violation(model, object, at, is_listed)?;
                found.anomaly.facts.extend(assumption);
                self.anomalies.push(found);
            }
            Exhausted(event) => {
                let text = format!(
                    "{name} was verified only up to event {event}; to speed up the search, set `key`, \
                     lower `operations_per_key`, or keep the lists in the model's state sorted"
                );
                let advice = if model.transitions().has_guessed_numbers() {
                    "; unknown results need no guesses if the model returns every possible outcome when `has_result` is false"
                } else {
                    ""
                };
                self.undecided.push(("budget", text + advice));
            }
            TooWide(_) => {
                let text = format!("{name} has more than {WIDTH_MAX} concurrent operations");
                self.undecided.push(("too-wide", text));
            }
        }
        Ok(())
    }

    /// Combines the results of all keys. `insufficiency` says why the history is too small, if it
    /// is.
    fn into_verdict(
        mut self,
        insufficiency: Option<String>,
        operation_count: usize,
        key_count: usize,
    ) -> Verdict {
        let verdict = if !self.anomalies.is_empty() {
            let total = self.anomalies.len();
            // Truncate before sorting, because only the first anomalies were explained in full.
            self.anomalies.truncate(ANOMALIES_LISTED_MAX);
            self.anomalies.sort_by_key(|found| {
                let (_, end) = found.anomaly.span;
                (found.complexity(), end)
            });
            let anomalies = self
                .anomalies
                .into_iter()
                .map(|found| (found.anomaly, found.detail));
            let mut verdict = Verdict::with_symptoms(MODEL, anomalies.collect(), total as u64);
            verdict.all_names = Some(["not-linearizable".to_owned()].into());
            verdict
        } else if let Some(text) = insufficiency {
            Verdict::unknown(MODEL, "insufficient", text)
        } else if let Some((code, text)) = self.undecided.first() {
            let text = match self.undecided.len() {
                1 => text.clone(),
                count => format!("{text} ({count} of {key_count} keys are undecided)"),
            };
            Verdict::unknown(MODEL, code, text)
        } else if !self.is_discriminating {
            let text = "the model allowed every operation in every state that was tried, and \
                        expects no result, so it cannot find a violation";
            Verdict::unknown(MODEL, "vacuous", text)
        } else {
            let operations = pluralize(operation_count, "operation");
            let keys = pluralize(key_count, "key");
            Verdict::valid(MODEL, format!("the model allows {operations} on {keys}"))
        };
        verdict.figure("keys-unknown", self.undecided.len())
    }
}
