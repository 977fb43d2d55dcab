//! Finds the states to which a call leads, by comparing the model's answers with what happened.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use rustc_hash::FxHashMap;
use serde_json::Value as Json;
use smallvec::SmallVec;
use tribunal_results::Call;

use super::guess::{ResultSamples, RevealedValues, guess_predictions};
use super::objects::{ModelObject, is_read_only};
use super::oracle::{Oracle, Prediction, Question, Reply, TextId};
use super::pattern::{self, Bindings};
use super::wildcard::{escape_data, is_wildcard, unescape_message};
use crate::custom::calls::{CustomSpec, Ending, arguments_of};
use crate::custom::program::{ProgramError, clip_to};
use crate::linearizability::model::TimedStep;

/// A state about which nothing is known, so that it allows every step.
pub(super) const ANYTHING: TextId = TextId::MAX;
/// The maximum number of states that guesses may keep open at once.
const GUESSED_STATES_MAX: usize = 64;
/// The maximum number of ways to bind a placeholder that are tried for one impossible step.
const TRIAL_BINDINGS_MAX: usize = 1_000;
/// The maximum number of concurrent calls that are asked about in one batch.
const BATCH_MAX: usize = 16;
/// How many calls, and how many states, are combined to see whether the model can reject anything.
const PROBES_MAX: usize = 32;
/// The maximum length of a state or an expected result in a sentence, in characters.
const QUOTED_MAX: usize = 200;

pub(super) type StateSet = SmallVec<TextId, 2>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchMode {
    /// Allows only what the model allows for real or guessed results.
    Strict,
    /// Allows anything after a guess that may have been incomplete.
    Generous,
    /// Like `Generous`, for a part of the history. An exception makes the step impossible, since the
    /// model may rely on calls that were left out.
    Explaining,
}

/// Calls with the same name, arguments and ending.
struct StepClass<'a> {
    first: &'a Call,
    request: TextId,
    ending: Ending,
    result: Option<TextId>,
    is_read_only: bool,
    /// The classes of the calls that overlap the first one. The search will ask about them next.
    concurrent: Vec<u32>,
    samples: OnceCell<Vec<Json>>,
}

impl StepClass<'_> {
    const fn question(&self, state: TextId) -> Question {
        Question {
            state,
            request: self.request,
            result: self.result,
        }
    }
}

/// Why a step cannot happen in a state.
#[derive(Clone, Debug)]
pub(super) struct Objection {
    pub(super) reason: String,
    /// Whether the step's result is wrong, as opposed to its success or its refusal.
    pub(super) is_about_result: bool,
    /// Whether the model gave this reason, and not only another outcome.
    pub(super) is_stated: bool,
}

/// How one of the model's outcomes fits a call.
pub(super) enum StepFit {
    Next(TextId),
    /// By how much each number of the expected result exceeds the actual one.
    Off(Vec<f64>),
    Impossible,
}

#[derive(Default)]
struct Successors {
    states: StateSet,
    /// Whether a result that was not guessed might lead to other states.
    is_incomplete: bool,
    objection: Option<Objection>,
    /// Whether the model itself found the result impossible.
    is_rejected: bool,
    /// The ways in which the result matches if placeholders get real values.
    revealed: Vec<Bindings>,
    error: Option<ProgramError>,
}

/// The transitions of the user's model, for the calls on one object.
pub(super) struct Transitions<'a, 'o, 'p> {
    pub(super) oracle: &'o mut Oracle<'p>,
    calls: &'a [&'a Call],
    /// A step is an index of this list.
    classes: Vec<StepClass<'a>>,
    samples: &'a ResultSamples<'a>,
    successors: FxHashMap<(TextId, u32), Rc<Successors>>,
    /// The names of the operations whose result was guessed, and whether each returns plain ids.
    pub(super) guessed: BTreeMap<&'a str, bool>,
    /// The operations whose guesses count as complete only because `opaque_ids` was inferred.
    assumed_opaque: BTreeSet<&'a str>,
    revealed: RevealedValues,
    /// Whether a revealed value has added transitions, so that the search must start again.
    pub(super) has_new_guesses: bool,
    /// See [`Self::widen_guesses`].
    has_wide_guesses: bool,
    /// Whether the model seems to calculate with a guessed number.
    pub(super) has_derived_numbers: bool,
    /// Whether [`Self::try_step`] has ruled out a completed call.
    has_rejected_trial: bool,
}

impl<'a, 'o, 'p> Transitions<'a, 'o, 'p> {
    /// Also returns one step for each call of the object.
    pub(super) fn new(
        oracle: &'o mut Oracle<'p>,
        object: &'a ModelObject<'a>,
        samples: &'a ResultSamples<'a>,
        spec: &CustomSpec,
    ) -> (Self, Vec<TimedStep<u32>>) {
        let (classes, ops) = classify_calls(oracle, &object.calls, spec);
        let transitions = Self {
            oracle,
            calls: &object.calls,
            classes,
            samples,
            successors: FxHashMap::default(),
            guessed: BTreeMap::new(),
            assumed_opaque: BTreeSet::new(),
            revealed: RevealedValues::default(),
            has_new_guesses: false,
            has_wide_guesses: false,
            has_derived_numbers: false,
            has_rejected_trial: false,
        };
        (transitions, ops)
    }

    /// From now on, also guesses the values that other calls returned, and the numbers next to them.
    /// A model that only stores an id does not need them, and would get dozens of states for each
    /// indeterminate call. Returns whether a new search may find more.
    pub(super) fn widen_guesses(&mut self) -> bool {
        self.has_wide_guesses = true;
        self.successors.clear();
        self.assumed_opaque.clear();
        !std::mem::take(&mut self.guessed).is_empty() && !self.oracle.is_exhausted()
    }

    /// Whether the model rules out any call of this object in any of its states, or expects a result.
    pub(super) fn can_reject(&mut self) -> Result<bool, ProgramError> {
        let known = &self.successors;
        if self.has_rejected_trial
            || known
                .iter()
                .any(|((_, step), next)| self.is_ruled_out(*step, next))
        {
            return Ok(true);
        }
        let mut states: BTreeSet<TextId> = known.keys().map(|(state, _)| *state).collect();
        states.extend(known.values().flat_map(|next| &next.states));
        let expects_result = |prediction: &Prediction| match prediction {
            Prediction::Ok {
                result: Some(result),
                ..
            } => !is_wildcard(result),
            _ => false,
        };
        for state in states.into_iter().take(PROBES_MAX) {
            for step in 0..self.classes.len().min(PROBES_MAX) as u32 {
                let question = Question {
                    result: None,
                    ..self.class(step).question(state)
                };
                let reply = self.oracle.ask(question, std::iter::empty())?;
                if matches!(&*reply, Reply::Predictions(all) if all.iter().all(expects_result)) {
                    return Ok(true);
                }
                let next = self.find_successors(state, step)?;
                if self.is_ruled_out(step, &next) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn is_ruled_out(&self, step: u32, next: &Successors) -> bool {
        next.objection.is_some() && self.class(step).ending != Ending::Unknown
    }

    /// Whether a step is a read or a refusal, which changes no state of the user's model.
    pub(super) fn is_observer(&self, step: u32) -> bool {
        let class = self.class(step);
        class.is_read_only || matches!(class.ending, Ending::Refused(_))
    }

    /// The names of the operations that have changed a state in any search so far.
    pub(super) fn list_mutating_operations(&self) -> BTreeSet<&'a str> {
        let known = self.successors.iter();
        known
            .filter(|((state, _), next)| next.states.iter().any(|after| after != state))
            .map(|((_, step), _)| self.classes[*step as usize].first.operation.name())
            .collect()
    }

    /// Why a step cannot happen in any of these states.
    pub(super) fn find_objection(&mut self, states: &StateSet, step: u32) -> Option<Objection> {
        let mut known = states.iter().filter(|state| **state != ANYTHING);
        known.find_map(|state| self.find_successors(*state, step).ok()?.objection.clone())
    }

    pub(super) fn describe_states(&self, states: &StateSet) -> String {
        let quote =
            |state: &TextId| clip_to(&unescape_message(self.oracle.text(*state)), QUOTED_MAX);
        match states.as_slice() {
            [] | [ANYTHING] => "unknown".to_owned(),
            [state] => quote(state),
            [state, others @ ..] => format!("{}, or {} more", quote(state), others.len()),
        }
    }

    /// States what the searches so far have assumed without a declaration.
    pub(super) fn describe_assumption(&self) -> Option<String> {
        let names = Vec::from_iter(self.assumed_opaque.iter().copied()).join(" or ");
        (!names.is_empty()).then(|| format!(
            "This assumes `opaque_ids`, which the model does not declare: that an unknown result of \
             {names} has only ids, like the known ones, and that the model only stores and compares \
             them. Otherwise, handle calls without a result in the model (`has_result`)."
        ))
    }

    /// The results of calls that are similar to this step.
    pub(super) fn sample_results(&self, step: u32) -> &[Json] {
        let class = self.class(step);
        class
            .samples
            .get_or_init(|| self.samples.for_call(class.first, self.calls))
    }

    pub(super) fn has_guessed_numbers(&self) -> bool {
        let unknown = self
            .classes
            .iter()
            .filter(|class| class.ending == Ending::Unknown);
        let mut samples = unknown.filter_map(|class| class.samples.get()).flatten();
        samples.any(|sample| !pattern::list_numbers(sample).is_empty())
    }

    /// The guesses for [`Self::try_step`]; only `None` if the model needs none.
    pub(super) fn list_guesses(
        &mut self,
        state: TextId,
        step: u32,
    ) -> Result<Vec<Option<TextId>>, ProgramError> {
        let question = self.class(step).question(state);
        if !matches!(
            *self.oracle.ask(question, std::iter::empty())?,
            Reply::NeedsResult
        ) {
            return Ok(vec![None]);
        }
        let samples = self.sample_results(step).to_vec();
        Ok(samples
            .iter()
            .map(|sample| Some(self.oracle.intern(sample)))
            .collect())
    }

    /// How each of the model's outcomes fits a step, with `guess` in place of a missing result.
    pub(super) fn try_step(
        &mut self,
        state: TextId,
        step: u32,
        guess: Option<TextId>,
    ) -> Result<Vec<StepFit>, ProgramError> {
        let class = &self.classes[step as usize];
        let question = Question {
            result: class.result.or(guess),
            ..class.question(state)
        };
        let Reply::Predictions(all) = &*self.oracle.ask(question, std::iter::empty())? else {
            return Ok(Vec::new());
        };
        // A guessed result must also be one that the model expects.
        let guessed = guess
            .filter(|_| class.ending == Ending::Unknown)
            .map(|guess| Ending::Ok(self.oracle.value(guess)));
        let ending = guessed.as_ref().unwrap_or(&class.ending);
        let fit = |prediction: &Prediction| {
            let next = compare(state, ending, std::slice::from_ref(prediction));
            match (next.states.first(), prediction, ending) {
                (Some(&next), ..) if next == state || !class.is_read_only => StepFit::Next(next),
                (
                    None,
                    Prediction::Ok {
                        result: Some(expected),
                        ..
                    },
                    Ending::Ok(actual),
                )
                | (
                    None,
                    Prediction::Refuse {
                        result: Some(expected),
                        ..
                    },
                    Ending::Refused(actual),
                ) => {
                    let errors =
                        pattern::list_numbers(expected)
                            .into_iter()
                            .map(|(pointer, number)| {
                                Some(number - actual.pointer(&pointer)?.as_f64()?)
                            });
                    errors
                        .collect::<Option<_>>()
                        .map_or(StepFit::Impossible, StepFit::Off)
                }
                _ => StepFit::Impossible,
            }
        };
        let fits = Vec::from_iter(all.iter().map(fit));
        self.has_rejected_trial |= class.ending != Ending::Unknown
            && !fits.iter().any(|fit| matches!(fit, StepFit::Next(_)));
        Ok(fits)
    }

    fn class(&self, step: u32) -> &StepClass<'a> {
        &self.classes[step as usize]
    }

    fn find_successors(
        &mut self,
        state: TextId,
        step: u32,
    ) -> Result<Rc<Successors>, ProgramError> {
        if let Some(known) = self.successors.get(&(state, step)) {
            return Ok(Rc::clone(known));
        }
        let class = &self.classes[step as usize];
        let batch = class.concurrent.iter();
        let batch = batch.map(|other| self.classes[*other as usize].question(state));
        let mut next = match &*self.oracle.ask(class.question(state), batch)? {
            Reply::Predictions(all) => compare(state, &class.ending, all),
            Reply::Error(error) => Successors {
                error: Some(error.clone()),
                ..Successors::default()
            },
            Reply::NeedsResult => self.guess_successors(state, step)?,
        };
        for bindings in &next.revealed {
            if self.revealed.reveal(bindings) {
                let is_known = |step: u32| self.classes[step as usize].ending != Ending::Unknown;
                self.successors.retain(|(_, step), _| is_known(*step));
                self.has_new_guesses = true;
            }
        }
        next.is_incomplete |= self.revealed.is_truncated && !next.revealed.is_empty();
        let class = self.class(step);
        if class.is_read_only && next.states.iter().any(|other| *other != state) {
            let operation = &class.first.operation;
            let text = format!("it changed the state for {operation}, which is read-only");
            next.error = Some(ProgramError(text));
        }
        let next = Rc::new(next);
        self.successors.insert((state, step), Rc::clone(&next));
        Ok(next)
    }

    fn guess_successors(&mut self, state: TextId, step: u32) -> Result<Successors, ProgramError> {
        let class = &self.classes[step as usize];
        let samples = self.sample_results(step).to_vec();
        let revealed = self.revealed.for_step(step, self.oracle.text(state));
        let (question, is_wide) = (class.question(state), self.has_wide_guesses);
        let guesses = guess_predictions(self.oracle, question, &samples, revealed, is_wide)?;
        let mut next = compare(state, &class.ending, &guesses.predictions);
        // A refusal cannot depend on a result, so any guess that the model can read decides it.
        if class.ending == Ending::Unknown || guesses.predictions.is_empty() {
            let name = class.first.operation.name();
            self.has_derived_numbers |= guesses.has_derived_number;
            let entry = self.guessed.entry(name);
            let has_plain_ids =
                *entry.or_insert_with(|| self.samples.returns_plain_ids(name, self.calls));
            let is_opaque = self.oracle.has_opaque_ids() || has_plain_ids && !guesses.may_derive;
            next.is_incomplete = !(guesses.is_complete && is_opaque);
            if !next.is_incomplete && !self.oracle.has_opaque_ids() {
                self.assumed_opaque.insert(name);
            }
        }
        Ok(next)
    }

    /// Whether the model may have judged a step differently if it had known the real results.
    fn may_depend_on_guess(
        &mut self,
        state: TextId,
        step: u32,
        next: &Successors,
    ) -> Result<bool, ProgramError> {
        let is_decided = !next.states.is_empty() || !next.revealed.is_empty();
        if is_decided || !pattern::has_placeholder(self.oracle.text(state)) {
            return Ok(next.is_incomplete);
        }
        if next.is_incomplete || next.is_rejected || next.error.is_some() {
            return Ok(true);
        }
        // The model may have compared a placeholder with a string of this call.
        let (class, state) = (self.class(step), self.oracle.value(state));
        let result = class.result.map(|id| self.oracle.value(id));
        let values = pattern::list_strings(&[
            arguments_of(&class.first.operation),
            result.unwrap_or_default(),
        ]);
        let mut placeholders = pattern::list_strings(std::slice::from_ref(&state));
        placeholders.retain(|text| text.as_str().is_some_and(pattern::has_placeholder));
        if placeholders.len() * values.len() > TRIAL_BINDINGS_MAX {
            return Ok(true);
        }
        for placeholder in &placeholders {
            for value in &values {
                let bound =
                    pattern::substitute(&state, &vec![(placeholder.clone(), value.clone())]);
                let bound = self.oracle.intern(&bound);
                if !self.find_successors(bound, step)?.states.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The states after a step; none if it is impossible.
    pub(super) fn apply(
        &mut self,
        states: &StateSet,
        step: u32,
        mode: SearchMode,
    ) -> Result<StateSet, ProgramError> {
        let mut all = StateSet::new();
        for &state in states {
            if state == ANYTHING {
                return Ok(SmallVec::from([ANYTHING]));
            }
            if self.oracle.is_exhausted() {
                break;
            }
            let next = self.find_successors(state, step)?;
            if mode != SearchMode::Strict && self.may_depend_on_guess(state, step, &next)? {
                return Ok(SmallVec::from([ANYTHING]));
            }
            match &next.error {
                // A state with guessed values may be one that the model does not expect.
                Some(_) if mode == SearchMode::Explaining => {}
                Some(_) if mode == SearchMode::Strict && !self.guessed.is_empty() => {}
                Some(error) => return Err(error.clone()),
                None => all.extend(next.states.iter().copied()),
            }
        }
        if mode == SearchMode::Strict && !self.guessed.is_empty() {
            all.truncate(GUESSED_STATES_MAX);
        }
        all.sort_unstable();
        all.dedup();
        Ok(all)
    }
}

/// Groups equal calls, and returns the groups with one step for each call.
fn classify_calls<'a>(
    oracle: &mut Oracle<'_>,
    calls: &[&'a Call],
    spec: &CustomSpec,
) -> (Vec<StepClass<'a>>, Vec<TimedStep<u32>>) {
    let mut ids: FxHashMap<(TextId, Ending), u32> = FxHashMap::default();
    let (mut classes, mut ops) = (Vec::<StepClass<'a>>::new(), Vec::new());
    // The class and the return of each pending call, and whether it is the first of its class.
    let mut pending: Vec<(u32, u64, bool)> = Vec::new();
    for call in calls {
        let name = Json::from(call.operation.name());
        let arguments = escape_data(arguments_of(&call.operation));
        let request = oracle.intern_text(format!(r#""name":{name},"args":{arguments}"#));
        let ending = match Ending::of(call) {
            Ending::Ok(result) => Ending::Ok(escape_data(result)),
            Ending::Refused(answer) => Ending::Refused(escape_data(answer)),
            other => other,
        };
        let id = *ids
            .entry((request, ending.clone()))
            .or_insert(classes.len() as u32);
        let is_first = id as usize == classes.len();
        pending.retain(|(_, end, _)| *end > call.invoked.index);
        for (other, ..) in pending.iter().filter(|(.., is_first)| *is_first) {
            let concurrent = &mut classes[*other as usize].concurrent;
            concurrent.extend((concurrent.len() < BATCH_MAX).then_some(id));
        }
        if is_first {
            classes.push(StepClass {
                first: call,
                samples: OnceCell::new(),
                request,
                result: match &ending {
                    Ending::Ok(result) => Some(oracle.intern(result)),
                    _ => None,
                },
                ending,
                is_read_only: is_read_only(&call.operation, spec),
                concurrent: pending.iter().map(|(id, ..)| *id).take(BATCH_MAX).collect(),
            });
        }
        pending.extend(call.returned().map(|end| (id, end, is_first)));
        ops.push(TimedStep::new(call.invoked.index, call.returned(), id));
    }
    (classes, ops)
}

/// Compares what the model allows in `state` with what happened.
fn compare(state: TextId, ending: &Ending, predictions: &[Prediction]) -> Successors {
    let mut next = Successors::default();
    let mut objections = Vec::new();
    let mut object = |is_about_result: bool, is_stated: bool, reason: String| {
        objections.push(Objection {
            reason: unescape_message(&reason),
            is_about_result,
            is_stated,
        });
    };
    for prediction in predictions {
        let (state, expected, actual) = match (prediction, ending) {
            (Prediction::Ok { state, .. }, Ending::Unknown) => (*state, &None, &Json::Null),
            (Prediction::Ok { state, result }, Ending::Ok(actual)) => (*state, result, actual),
            (Prediction::Refuse { result, .. }, Ending::Refused(actual)) => (state, result, actual),
            (Prediction::Refuse { reason, .. }, _) => {
                object(false, true, reason.clone());
                continue;
            }
            (Prediction::Reject { reason }, Ending::Ok(_)) => {
                next.is_rejected = true;
                object(true, true, reason.clone());
                continue;
            }
            _ => {
                object(false, false, "the model expects it to succeed".into());
                continue;
            }
        };
        let Some(expected) = expected else {
            next.states
                .extend((!next.states.contains(&state)).then_some(state));
            continue;
        };
        let matches = pattern::find_matches(expected, actual);
        if matches.is_empty() {
            let expected = expected.to_string();
            next.is_incomplete |= pattern::may_miss_matches(&expected);
            object(
                true,
                false,
                format!("the model expects {}", clip_to(&expected, QUOTED_MAX)),
            );
        }
        next.is_incomplete |= matches.len() >= pattern::BINDINGS_MAX;
        match matches.iter().any(Vec::is_empty) {
            true => next.states.push(state),
            false => next.revealed.extend(matches),
        }
    }
    // A wrong result is the more specific objection.
    objections.sort_by_key(|objection| !objection.is_about_result);
    next.objection = objections
        .into_iter()
        .next()
        .filter(|_| next.states.is_empty());
    next
}
