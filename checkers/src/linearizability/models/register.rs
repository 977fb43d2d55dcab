//! The model of a register with read, write and compare-and-set.

mod phantoms;
#[cfg(test)]
pub(crate) mod sample;
mod stale;
mod window;

use rustc_hash::FxHashSet;
use tribunal_results::{Call, OperationKind};

use super::{DataType, ModelledObject};
use crate::checker::Budget;
use crate::findings::contradiction::AnomalyFinding;
use crate::history::normal::{DONE, NONE, OPEN, ObjectHistory, ObjectKind, ObjectOperation};
use crate::linearizability::engine::LinearizationSearchResult;
use crate::linearizability::exact::register::{
    self, ABSENT, RegisterCallStep, RegisterStep, ValueId,
};
use crate::linearizability::model::{Model, TimedStep};

pub(crate) use phantoms::find_phantoms;

/// A register that is absent until it is written.
pub(crate) struct RegisterModel;

impl Model for RegisterModel {
    type State = ValueId;
    type Step = RegisterStep;

    fn initial(&self) -> ValueId {
        ABSENT
    }

    fn apply(&self, state: &ValueId, step: &RegisterStep) -> Option<ValueId> {
        match *step {
            RegisterStep::Write(value) => Some(value),
            RegisterStep::Read(value) => (value == *state).then_some(value),
            RegisterStep::Cas(from, to) => (from == *state).then_some(to),
            RegisterStep::Not(value) => (value != *state).then_some(*state),
        }
    }

    fn observes(&self, step: &RegisterStep) -> bool {
        step.written_value().is_none()
    }

    fn overwrites(&self, step: &RegisterStep) -> bool {
        matches!(step, RegisterStep::Write(_))
    }

    fn stronger(&self, step: &RegisterStep) -> Option<RegisterStep> {
        match *step {
            RegisterStep::Cas(_, to) => Some(RegisterStep::Write(to)),
            RegisterStep::Read(_) | RegisterStep::Write(_) | RegisterStep::Not(_) => None,
        }
    }

    fn relevant(&self, ops: &[TimedStep<RegisterStep>]) -> Vec<bool> {
        // If a compare-and-set failed, any write may be needed to explain why the expected value
        // was gone, even a write that is never read.
        if ops.iter().any(is_refusal) {
            return vec![true; ops.len()];
        }
        let needed = register::needed_values(ops.iter());
        let writes_needed_value = |op: &TimedStep<RegisterStep>| {
            op.step
                .written_value()
                .is_some_and(|written| needed.contains(&written))
        };
        ops.iter()
            .map(|op| op.ret.is_some() || writes_needed_value(op))
            .collect()
    }
}

impl DataType for RegisterModel {
    /// There is no limit: if a value was written several times, a counterexample may need to list
    /// every indeterminate write of it.
    const INDETERMINATE_LISTED_MAX: usize = usize::MAX;

    fn is_evidence(&self, step: &RegisterStep) -> bool {
        !matches!(step, RegisterStep::Write(_) | RegisterStep::Read(ABSENT))
    }

    fn decide_without_search(
        &self,
        ops: &[TimedStep<RegisterStep>],
        budget: Budget,
    ) -> Option<LinearizationSearchResult> {
        let rows: Vec<ObjectOperation> = ops.iter().map(to_row).collect::<Option<_>>()?;
        register::find_first_violation(
            &ObjectHistory::from_rows(ObjectKind::Register, &rows),
            budget,
        )
    }

    fn explain<'a>(
        &self,
        name: &str,
        prefix: &[RegisterCallStep<'a>],
        last: &RegisterCallStep<'a>,
    ) -> Option<AnomalyFinding<'a>> {
        let has_refusals = prefix.iter().any(|entry| is_refusal(&entry.op));
        match has_refusals {
            true => stale::explain_by_window(name, prefix, last),
            false => stale::explain_stale_value(name, prefix, last),
        }
    }
}

const fn is_refusal(op: &TimedStep<RegisterStep>) -> bool {
    matches!(op.step, RegisterStep::Not(_))
}

/// Converts an operation to a row of an [`ObjectHistory`]. Returns `None` for a failed
/// compare-and-set.
fn to_row(op: &TimedStep<RegisterStep>) -> Option<ObjectOperation> {
    let (kind, argument) = match op.step {
        RegisterStep::Read(_) => (OperationKind::Read, NONE),
        RegisterStep::Write(value) => (OperationKind::Write, value),
        RegisterStep::Cas(_, to) => (OperationKind::Cas, to),
        RegisterStep::Not(_) => return None,
    };
    Some(ObjectOperation {
        kind,
        process: 0,
        argument,
        answer: op.step.required_value().unwrap_or(DONE),
        call: op.call as u32,
        ret: op.ret.map_or(OPEN, |ret| ret as u32),
        place: NONE,
    })
}

/// Marks the writes whose values no operation needs.
fn mark_unobserved_writes<'o>(ops: impl Iterator<Item = &'o mut TimedStep<RegisterStep>>) {
    let mut ops: Vec<&mut TimedStep<RegisterStep>> = ops.collect();
    let needed = register::needed_values(ops.iter().map(|op| &**op));
    for op in &mut ops {
        let written = op.step.written_value();
        op.unobserved = written.is_some_and(|value| !needed.contains(&value));
    }
}

/// Builds a register object that omits the failed compare-and-sets.
pub(crate) fn object_without_refusals<'a>(
    columns: &ObjectHistory,
    calls: &'a [Call],
) -> ModelledObject<'a, RegisterModel> {
    let mut entries = register::call_steps(columns, calls);
    mark_unobserved_writes(entries.iter_mut().map(|entry| &mut entry.op));
    object_from_entries(columns, entries)
}

/// Builds a register object that includes its failed compare-and-sets. Returns `None` if none of
/// them constrains the order of operations.
///
/// A failed compare-and-set did *not* find the expected value, so a write that is never read may be
/// needed to replace that value. To keep the search small, all values that no operation expects are
/// treated as one value.
pub(crate) fn object_with_refusals<'a>(
    columns: &ObjectHistory,
    calls: &'a [Call],
) -> Option<ModelledObject<'a, RegisterModel>> {
    let mut entries = register::call_steps(columns, calls);
    let written: FxHashSet<ValueId> = entries
        .iter()
        .filter_map(|e| e.op.step.written_value())
        .collect();
    let mut refused = register::refused_calls(columns, calls);
    // If the expected value was never written, the compare-and-set fails in every order, so it
    // constrains nothing.
    refused.retain(|(value, _)| written.contains(value));
    if refused.is_empty() {
        return None;
    }
    let needed = entries.iter().filter_map(|e| e.op.step.required_value());
    let expected_values: FxHashSet<ValueId> = needed
        .chain(refused.iter().map(|(value, _)| *value))
        .collect();
    // Writes of values that nothing expects all get this placeholder value. That makes them
    // interchangeable, which shrinks the search space.
    let placeholder = columns.numbers() as ValueId;
    for entry in &mut entries {
        match &mut entry.op.step {
            RegisterStep::Write(value) | RegisterStep::Cas(_, value)
                if !expected_values.contains(value) =>
            {
                *value = placeholder
            }
            _ => {}
        }
    }
    let refused = refused.into_iter();
    entries.extend(
        refused.map(|(value, call)| RegisterCallStep::new(call, RegisterStep::Not(value), 1)),
    );
    entries.sort_by_key(|entry| entry.op.call);
    Some(object_from_entries(columns, entries))
}

fn object_from_entries<'a>(
    columns: &ObjectHistory,
    entries: Vec<RegisterCallStep<'a>>,
) -> ModelledObject<'a, RegisterModel> {
    let name = columns.key.as_ref().map(ToString::to_string);
    ModelledObject::new(
        name.unwrap_or_default(),
        columns.key.clone(),
        RegisterModel,
        entries,
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::sample::{random_history, with_repeated_values};
    use super::*;
    use crate::linearizability::engine::LinearizationSearchOutcome;
    use crate::linearizability::engine::search_linearization;
    use crate::linearizability::models::{decide_linearizable, search_relevant_ops};
    use crate::rounds::{part, rounds};

    fn decide_by_blocks(ops: &[TimedStep<RegisterStep>]) -> LinearizationSearchResult {
        let found = RegisterModel.decide_without_search(ops, Budget::default());
        found.expect("unique values")
    }

    fn decide_by_search(ops: &[TimedStep<RegisterStep>]) -> LinearizationSearchResult {
        search_relevant_ops(&RegisterModel, ops, Budget::default(), search_linearization)
    }

    /// Decides by trying every order.
    fn is_linearizable(left: &mut Vec<TimedStep<RegisterStep>>, state: ValueId) -> bool {
        let due = left.iter().filter_map(|op| op.ret).min();
        let Some(due) = due else { return true };
        for at in 0..left.len() {
            let op = left[at];
            if op.call <= due
                && op
                    .step
                    .required_value()
                    .is_none_or(|needed| needed == state)
            {
                left.remove(at);
                let fits = is_linearizable(left, op.step.value_after());
                left.insert(at, op);
                if fits {
                    return true;
                }
            }
        }
        false
    }

    #[test]
    fn blocks_agree_with_trying_every_order() {
        let (mut valid, mut invalid) = (0, 0);
        for seed in 0..rounds(60_000) {
            let ops = random_history(
                seed,
                2 + seed % 7,
                3 + seed % 23,
                [95, 60][seed as usize % 2],
            );
            let found = decide_by_blocks(&ops).finding == LinearizationSearchOutcome::Linearizable;
            let expected = is_linearizable(&mut ops.clone(), ABSENT);
            assert_eq!(found, expected, "seed {seed}: {ops:#?}");
            *(if expected { &mut valid } else { &mut invalid }) += 1;
        }
        assert!(
            valid > part(10_000) && invalid > part(8_000),
            "{valid} valid, {invalid} invalid"
        );
    }

    #[test]
    fn search_agrees_with_trying_every_order_and_shows_one() {
        let (mut valid, mut invalid) = (0, 0);
        for seed in 0..rounds(60_000) {
            let ops = random_history(seed, 3 + seed % 6, 3 + seed % 30, 90);
            let mut ops = with_repeated_values(ops, 2 + seed as ValueId % 3);
            mark_unobserved_writes(ops.iter_mut());
            let found = decide_by_search(&ops);
            let expected = is_linearizable(&mut ops.clone(), ABSENT);
            let valid_found = found.finding == LinearizationSearchOutcome::Linearizable;
            assert_eq!(valid_found, expected, "seed {seed}: {ops:#?}");
            let cheapest = decide_linearizable(
                &RegisterModel,
                &ops,
                Budget::default(),
                search_linearization,
            )
            .finding;
            assert_eq!(cheapest, found.finding, "seed {seed}: {ops:#?}");
            *(if expected { &mut valid } else { &mut invalid }) += 1;
            assert_eq!(found.order.is_some(), expected);
            if let Some(order) = found.order {
                assert!(
                    is_valid_order(&ops, &order),
                    "seed {seed}: {ops:#?} {order:?}"
                );
            }
        }
        assert!(
            valid > part(10_000) && invalid > part(8_000),
            "{valid} valid, {invalid} invalid"
        );
    }

    /// Whether `order` is a linearization: it contains every completed operation, and none twice,
    /// it respects real time, and each operation finds the value that it needs.
    fn is_valid_order(ops: &[TimedStep<RegisterStep>], order: &[usize]) -> bool {
        let all: BTreeSet<usize> = order.iter().copied().collect();
        let complete = (0..ops.len()).all(|at| ops[at].ret.is_none() || all.contains(&at));
        let (mut state, mut latest, mut fits) = (ABSENT, 0, all.len() == order.len());
        for op in order.iter().map(|&at| ops[at]) {
            fits &= op.ret.is_none_or(|ret| ret >= latest);
            fits &= op
                .step
                .required_value()
                .is_none_or(|needed| needed == state);
            latest = latest.max(op.call);
            state = op.step.value_after();
        }
        fits && complete
    }

    #[test]
    fn blocks_and_search_stop_at_the_same_operation() {
        let (mut valid, mut stuck) = (0, BTreeSet::new());
        for seed in 0..rounds(6_000) {
            let mut ops = random_history(
                seed,
                20 + seed % 60,
                3 + seed % 23,
                [0, 1, 4][seed as usize % 3],
            );
            mark_unobserved_writes(ops.iter_mut());
            let blocks = decide_by_blocks(&ops);
            assert_eq!(
                blocks.finding,
                decide_by_search(&ops).finding,
                "seed {seed}: {ops:#?}"
            );
            match blocks.finding {
                LinearizationSearchOutcome::Linearizable => valid += 1,
                finding => drop(stuck.insert(format!("{seed} {finding:?}"))),
            }
        }
        assert!(
            valid > part(1_500) && stuck.len() as u64 > part(1_500),
            "{valid} valid, {} stuck",
            stuck.len()
        );
    }
}
