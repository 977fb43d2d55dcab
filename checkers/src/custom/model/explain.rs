//! Explains a violation in the user's terms: the few calls that conflict, the model's reason, and
//! its states along the longest valid order.
//!
//! A call belongs to the conflict if the violation needs it to have happened. To find out, recent
//! calls are made indeterminate for as long as no linearization appears. That only removes
//! constraints, so the calls that remain really contradict each other.
//!
//! A read often reveals two conflicting changes before both have returned. So a second explanation
//! is sought among the changes alone, and the simpler one is reported.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json};
use tribunal_results::text::join_with_and;
use tribunal_results::verdict::symptom::SymptomDetail;
use tribunal_results::{Anomaly, Call};

use super::objects::ModelObject;
use super::search::ObjectModel;
use super::transitions::{Objection, SearchMode, StateSet, Transitions};
use crate::custom::calls::Ending;
use crate::custom::program::{ProgramError, clip, clip_to};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::{call_with_result, describe_refusal, pluralize};
use crate::linearizability::engine::LinearizationSearchOutcome::{Linearizable, Stuck};
use crate::linearizability::model::{Model as _, TimedStep};

/// How many of the latest calls are candidates for the conflict.
const CANDIDATES_MAX: usize = 24;
/// The base number of steps of one search, and the number added for each call.
const SEARCH_STEPS: u64 = 5_000;
const SEARCH_STEPS_PER_CALL: u64 = 20;
/// The budgets for finding the longest valid order, and the conflict.
const ORDER_STEPS: u64 = 1_000_000;
const CONFLICT_STEPS: u64 = 200_000;
/// How many steps of the longest valid order are shown.
const STEPS_SHOWN_MAX: usize = 8;
/// The maximum number of calls that the sentence names.
const NAMED_MAX: usize = 4;
const RESULT_LENGTH_MAX: usize = 120;

type DetailedAnomaly = (Anomaly, Option<SymptomDetail>);

/// An anomaly, with the number of reads and refusals among its calls.
pub(super) struct Explanation {
    pub(super) anomaly: Anomaly,
    pub(super) detail: Option<SymptomDetail>,
    observers: usize,
}

impl Explanation {
    /// The simplest has the fewest calls, but at least two, and then the fewest observers.
    pub(super) const fn complexity(&self) -> (bool, usize, usize) {
        let calls = self.anomaly.calls.len();
        (calls < 2, calls, self.observers)
    }
}

/// Explains why the call at index `last` of the object has no linearization point. Unless the
/// anomaly `is_listed`, it names only that call.
pub(super) fn explain_violation(
    model: &mut ObjectModel<'_, '_, '_>,
    object: &ModelObject<'_>,
    last: usize,
    is_listed: bool,
) -> Result<Explanation, ProgramError> {
    let ops = model.ops.clone();
    let (anomaly, last) = explain_steps(model, object, &ops, last, is_listed)?;
    // A suite need not declare its reads.
    let mutating = model.transitions().list_mutating_operations();
    let is_change = |call: &Call| call.is_ok() && mutating.contains(call.operation.name());
    let assess = |(anomaly, detail): DetailedAnomaly| {
        let named = object
            .calls
            .iter()
            .filter(|call| anomaly.calls.contains(&call.event()));
        let observers = named.filter(|call| !is_change(call)).count();
        Explanation {
            anomaly,
            detail,
            observers,
        }
    };
    let first = assess(anomaly);
    // A conflict that begins after the violation has shown is another one, and must not hide it.
    let end = ops[last].ret.unwrap_or(u64::MAX);
    let mut changes = ops;
    for (op, call) in changes.iter_mut().zip(&object.calls) {
        op.ret = op.ret.filter(|_| op.call < end && is_change(call));
    }
    if is_listed && let Some(last) = keep_earliest_conflict(model, &mut changes)? {
        let second = assess(explain_steps(model, object, &changes, last, true)?.0);
        let calls = &second.anomaly.calls;
        if calls.len() > 1
            && *calls != first.anomaly.calls
            && second.complexity() <= first.complexity()
        {
            return Ok(second);
        }
    }
    Ok(first)
}

/// Makes the latest calls indeterminate for as long as a violation remains, since they may only
/// build on a conflict. Returns the call that then has no linearization point, if there is one.
fn keep_earliest_conflict(
    model: &mut ObjectModel<'_, '_, '_>,
    ops: &mut Vec<TimedStep<u32>>,
) -> Result<Option<usize>, ProgramError> {
    model.limit_steps(search_steps(ops), CONFLICT_STEPS);
    let (mut weaker, mut stuck) = (ops.clone(), None);
    for _ in 0..CANDIDATES_MAX {
        let end = weaker.iter().map(|op| op.ret).max().flatten();
        weaker.retain(|op| Some(op.call) < end);
        let Some(latest) = weaker.iter().rposition(|op| op.ret.is_some()) else {
            break;
        };
        let Stuck(at) = model.search(&weaker, SearchMode::Explaining)?.finding else {
            break;
        };
        stuck = Some(at);
        ops.clone_from(&weaker);
        weaker[latest].ret = None;
    }
    Ok(stuck)
}

const fn search_steps(ops: &[TimedStep<u32>]) -> u64 {
    SEARCH_STEPS + SEARCH_STEPS_PER_CALL * ops.len() as u64
}

/// Describes the violation in `ops`, which stand for the object's first calls. Also returns the
/// index of the call at which it first shows.
fn explain_steps(
    model: &mut ObjectModel<'_, '_, '_>,
    object: &ModelObject<'_>,
    ops: &[TimedStep<u32>],
    last: usize,
    is_listed: bool,
) -> Result<(DetailedAnomaly, usize), ProgramError> {
    let steps = search_steps(ops);
    model.limit_steps(ORDER_STEPS + steps, ORDER_STEPS);
    let (mut last, mut order) = (last, None);
    while is_listed && order.is_none() {
        // The search may have noticed the violation later than it first showed.
        let mut ops = truncate_at_return(ops, last);
        ops[last].ret = None;
        let result = model.search(&ops, SearchMode::Explaining)?;
        match result.finding {
            Stuck(earlier) => last = earlier,
            Linearizable => order = Some(result.order.unwrap_or_default()),
            _ => break,
        }
    }
    let trace = order.map(|order| OrderTrace::new(model, &order));
    let final_states = trace.as_ref().map(OrderTrace::final_states);
    let step = model.ops[last].step;
    let objection =
        final_states.and_then(|states| model.transitions().find_objection(states, step));
    model.limit_steps(steps, CONFLICT_STEPS);
    let conflict = match is_listed {
        true => find_conflict(model, ops, last)?,
        false => Vec::new(),
    };
    let is_read = |at: usize| {
        let is_empty = |result: &Json| result.as_object().is_some_and(Map::is_empty);
        trace.as_ref().is_some_and(|trace| trace.is_read(at))
            && !matches!(Ending::of(object.calls[at]), Ending::Ok(result) if is_empty(&result))
    };
    let mut calls: Vec<_> = conflict
        .iter()
        .map(|at| (object.calls[*at], is_read(*at)))
        .collect();
    let has_wrong_result = objection
        .as_ref()
        .is_none_or(|objection| objection.is_about_result);
    calls.push((object.calls[last], has_wrong_result));
    let remarks = trace.map(|trace| {
        trace.describe(
            model.transitions(),
            object,
            &conflict,
            (last, objection.as_ref()),
        )
    });
    let finding = AnomalyFinding {
        name: "not-linearizable",
        sentence: describe_conflict(&calls, objection.as_ref()),
        calls: calls.iter().map(|(call, _)| *call).collect(),
        remarks: remarks.unwrap_or_default(),
    };
    let detail = objection.map(|it| describe_symptom(object.calls[last], &finding.calls, &it));
    Ok(((finding.into_anomaly(object.key.as_ref()), detail), last))
}

fn describe_symptom(last: &Call, calls: &[&Call], objection: &Objection) -> SymptomDetail {
    let name = |call: &Call| call.operation.name().to_owned();
    let (operation, reason) = (name(last), clip(&objection.reason));
    let accepted = calls.iter().copied().filter(|call| call.is_ok());
    let operations = accepted.chain([last]).map(name).collect();
    match objection.is_stated {
        true => SymptomDetail::Rejection { operation, reason },
        false => SymptomDetail::Mismatch {
            operation,
            operations,
        },
    }
}

/// The calls that were invoked before `last` returned. Those still pending become indeterminate.
fn truncate_at_return(ops: &[TimedStep<u32>], last: usize) -> Vec<TimedStep<u32>> {
    let end = ops[last].ret.unwrap_or(u64::MAX);
    let invoked = ops.iter().take_while(|op| op.call < end);
    let cut = |op: &TimedStep<u32>| {
        TimedStep::new(op.call, op.ret.filter(|returned| *returned <= end), op.step)
    };
    invoked.map(cut).collect()
}

/// The recent calls, besides `last`, without whose completion there would be no violation.
fn find_conflict(
    model: &mut ObjectModel<'_, '_, '_>,
    ops: &[TimedStep<u32>],
    last: usize,
) -> Result<Vec<usize>, ProgramError> {
    let mut ops = truncate_at_return(ops, last);
    let completed = (0..ops.len())
        .rev()
        .filter(|at| *at != last && ops[*at].ret.is_some());
    let mut needed: Vec<usize> = completed.take(CANDIDATES_MAX).collect();
    // The oldest calls are tried first, so that the conflict consists of calls close to `last`.
    needed.reverse();
    for size in [CANDIDATES_MAX, 6, 1] {
        for chunk in needed.clone().chunks(size) {
            let mut weaker = ops.clone();
            chunk.iter().for_each(|at| weaker[*at].ret = None);
            if let Stuck(_) = model.search(&weaker, SearchMode::Explaining)?.finding {
                needed.retain(|at| !chunk.contains(at));
                ops = weaker;
            }
        }
    }
    Ok(needed)
}

/// A valid order of calls, with the model's states.
struct OrderTrace {
    initial: StateSet,
    /// The index of each call, the states after it, and whether it changed them.
    steps: Vec<(usize, StateSet, bool)>,
}

impl OrderTrace {
    fn new(model: &ObjectModel<'_, '_, '_>, order: &[usize]) -> Self {
        let mut trace = Self {
            initial: model.initial(),
            steps: Vec::new(),
        };
        for &at in order {
            let before = trace.final_states();
            let after = model.apply(before, &model.ops[at].step).unwrap_or_default();
            let is_change = after != *before;
            trace.steps.push((at, after, is_change));
        }
        trace
    }

    fn final_states(&self) -> &StateSet {
        self.steps
            .last()
            .map_or(&self.initial, |(_, states, _)| states)
    }

    fn is_read(&self, call: usize) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|(at, _, is_change)| *at == call && !is_change)
    }

    /// One line for each of the last steps that changed the state or belong to the conflict.
    fn describe(
        &self,
        transitions: &Transitions<'_, '_, '_>,
        object: &ModelObject<'_>,
        conflict: &[usize],
        (last, objection): (usize, Option<&Objection>),
    ) -> Vec<String> {
        let steps = self.steps.iter();
        let steps: Vec<_> = steps
            .filter(|(at, _, is_change)| *is_change || conflict.contains(at))
            .collect();
        let (earlier, shown) = steps.split_at(steps.len().saturating_sub(STEPS_SHOWN_MAX));
        let start = match earlier.last() {
            None => format!(
                "starts in the state {}",
                transitions.describe_states(&self.initial)
            ),
            Some((_, states, _)) => format!(
                "reaches the state {} after {}",
                transitions.describe_states(states),
                pluralize(earlier.len(), "change")
            ),
        };
        let mut lines = vec![format!("The longest valid order {start}.")];
        lines.extend(shown.iter().map(|(at, states, _)| {
            let (call, states) = (
                call_with_result(object.calls[*at]),
                transitions.describe_states(states),
            );
            format!("After {call}, the state is {states}.")
        }));
        let reason = objection.map_or_else(String::new, |objection| {
            format!(": {}", clip(&objection.reason))
        });
        let call = call_with_result(object.calls[last]);
        lines.push(format!("Then {call} is impossible{reason}."));
        lines
    }
}

/// `pay(h7) and cancel(h7) both succeeded, and no order allows that: …`. The flag of a call says
/// whether its result matters.
fn describe_conflict(calls: &[(&Call, bool)], objection: Option<&Objection>) -> String {
    // An earlier refusal changed nothing. It only shows what the state was, so the facts suffice.
    let (earlier, last) = calls.split_at(calls.len().saturating_sub(1));
    let accepted = earlier.iter().filter(|(call, _)| call.is_ok());
    let calls: Vec<(&Call, bool)> = accepted.chain(last).copied().collect();
    let (others, named) = calls.split_at(match calls.len() {
        ..=NAMED_MAX => 0,
        count => count - 1,
    });
    let (mut succeeded, mut clauses) = (Vec::new(), Vec::new());
    for (call, shows_result) in named {
        let operation = clip(&call.operation.to_string());
        match Ending::of(call) {
            Ending::Ok(result) if *shows_result => {
                let result = clip_to(&result.to_string(), RESULT_LENGTH_MAX);
                clauses.push(format!("{operation} returned {result}"));
            }
            Ending::Refused(answer) => {
                clauses.push(format!("{operation} was {}", describe_refusal(&answer)))
            }
            _ => succeeded.push(operation),
        }
    }
    let verb = match succeeded.len() {
        0 | 1 => "succeeded",
        2 => "both succeeded",
        _ => "all succeeded",
    };
    if !succeeded.is_empty() {
        clauses.insert(0, format!("{} {verb}", join_with_and(&succeeded)));
    }
    let after = match others {
        [] => String::new(),
        _ => format!(" after {}", describe_call_counts(others)),
    };
    let reason = objection.map_or_else(String::new, |objection| {
        format!(": {}", clip(&objection.reason))
    });
    format!(
        "{}{after}, and no order allows that{reason}",
        join_with_and(&clauses)
    )
}

/// `3 calls of order and 1 call of stock`. Of more kinds, most play no part, so they are only counted.
fn describe_call_counts(calls: &[(&Call, bool)]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (call, _) in calls {
        *counts.entry(call.operation.name()).or_default() += 1;
    }
    if counts.len() > 2 {
        return pluralize(calls.len(), "other call");
    }
    let parts: Vec<String> = counts
        .into_iter()
        .map(|(name, count)| format!("{} of {}", pluralize(count, "call"), clip(name)))
        .collect();
    join_with_and(&parts)
}
