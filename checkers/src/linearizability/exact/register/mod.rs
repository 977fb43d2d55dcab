//! Decides linearizability for registers whose values are each written at most once.
//!
//! [`RegisterMonitor`] decides whether there is a linearization, but ignores compare-and-sets that
//! failed because the register held another value. If there are any, [`find_order_with_refusals`]
//! must also find a linearization point for each of them.

mod blocks;
mod refusals;

use rustc_hash::FxHashSet;
use tribunal_results::{Call, OperationKind};

use super::ExactOutcome;
use crate::checker::Budget;
use crate::history::normal::{NONE, OPEN, ObjectEvent, ObjectHistory, ObjectOperation};
use crate::linearizability::engine::{LinearizationSearchOutcome, LinearizationSearchResult};
use crate::linearizability::model::{self, TimedStep};
use blocks::RegisterMonitor;

/// An id that identifies a value among all values of one register.
pub(crate) type ValueId = u32;

/// The value of a register that was never written.
pub(crate) const ABSENT: ValueId = NONE;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RegisterStep {
    Read(ValueId),
    Write(ValueId),
    /// A successful compare-and-set: the expected value, and the new one.
    Cas(ValueId, ValueId),
    /// A failed compare-and-set, which shows that the register did not hold this expected value.
    /// [`RegisterMonitor`] does not support this step.
    Not(ValueId),
}

impl RegisterStep {
    /// Converts an operation to a step of the register model. Returns `None` if it is not a
    /// register operation.
    pub(crate) const fn from_operation(row: &ObjectOperation) -> Option<Self> {
        Some(match row.kind {
            OperationKind::Read => Self::Read(row.answer),
            OperationKind::Write => Self::Write(row.argument),
            OperationKind::Cas => Self::Cas(row.answer, row.argument),
            _ => return None,
        })
    }

    /// The value that the register must hold before the step, if it matters.
    pub(crate) const fn required_value(self) -> Option<ValueId> {
        match self {
            Self::Read(value) | Self::Cas(value, _) => Some(value),
            Self::Write(_) | Self::Not(_) => None,
        }
    }

    pub(crate) const fn written_value(self) -> Option<ValueId> {
        match self {
            Self::Write(value) | Self::Cas(_, value) => Some(value),
            Self::Read(_) | Self::Not(_) => None,
        }
    }

    /// Returns the value that the step writes. Returns `None` if the step writes nothing, or is a
    /// compare-and-set whose new value equals its expected value.
    pub(crate) fn introduced_value(self) -> Option<ValueId> {
        self.written_value()
            .filter(|value| self.required_value() != Some(*value))
    }

    /// The value that the register holds after the step; [`ABSENT`] if that is unknown.
    pub(crate) const fn value_after(self) -> ValueId {
        match self {
            Self::Read(value) | Self::Write(value) | Self::Cas(_, value) => value,
            Self::Not(_) => ABSENT,
        }
    }
}

pub(crate) type RegisterCallStep<'a> = model::CallStep<'a, RegisterStep>;

/// Checking this many operations counts as one search step.
const OPERATIONS_PER_STEP: usize = 16;

/// Confirms that a register is linearizable. Returns `None` if a search is needed instead: when a
/// value was written twice, a compare-and-set failed, or there is a violation to explain.
pub(super) fn check_register(register: &ObjectHistory) -> Option<ExactOutcome> {
    (!has_refused_cas(register) && is_linearizable(register)).then_some(ExactOutcome::Linearizable)
}

/// Whether any compare-and-set failed because the register did not hold the expected value.
fn has_refused_cas(register: &ObjectHistory) -> bool {
    register
        .refused()
        .iter()
        .any(|refusal| refusal.other != NONE)
}

pub(crate) fn has_unique_writes(register: &ObjectHistory) -> bool {
    check_prefix(register, OPEN) != RegisterOutcome::Repeated
}

/// Finds a linearization that includes the failed compare-and-sets. This is a heuristic, so `None`
/// does not prove a violation.
pub(crate) fn find_order_with_refusals<'a>(
    register: &ObjectHistory,
    calls: &'a [Call],
) -> Option<Vec<&'a Call>> {
    if !has_refused_cas(register) || !is_linearizable(register) {
        return None;
    }
    refusals::linearize_with_refusals(
        &call_steps(register, calls),
        &refused_calls(register, calls),
    )
}

/// Returns the register's operations that took effect or may have taken effect, in the order of
/// invocation.
pub(crate) fn call_steps<'a>(
    register: &ObjectHistory,
    calls: &'a [Call],
) -> Vec<RegisterCallStep<'a>> {
    let entry = |row: ObjectOperation| {
        let call = calls.get(row.place as usize)?;
        Some(RegisterCallStep::new(
            call,
            RegisterStep::from_operation(&row)?,
            1,
        ))
    };
    register.rows().filter_map(entry).collect()
}

/// Returns the failed compare-and-sets, each with the value that it expected but did not find.
pub(crate) fn refused_calls<'a>(
    register: &ObjectHistory,
    calls: &'a [Call],
) -> Vec<(ValueId, &'a Call)> {
    let refusals = register.refused().iter().filter(|r| r.other != NONE);
    refusals
        .filter_map(|r| Some((r.other, calls.get(r.place as usize)?)))
        .collect()
}

/// The values that the register must hold at some time. A value is needed if a completed operation
/// observed it, or if an indeterminate compare-and-set expects it and writes a needed value.
///
/// Indeterminate operations that write other values can be ignored, since no later operation
/// depends on them. The exception is a history with failed compare-and-sets, where any write may be
/// needed to explain a failure.
pub(crate) fn needed_values<'o>(
    ops: impl Iterator<Item = &'o TimedStep<RegisterStep>> + Clone,
) -> FxHashSet<ValueId> {
    let certain = ops.clone().filter(|op| op.ret.is_some());
    let mut needed: FxHashSet<ValueId> =
        certain.filter_map(|op| op.step.required_value()).collect();
    // Iterate to a fixed point: indeterminate compare-and-sets can form chains.
    loop {
        let before = needed.len();
        for op in ops.clone().filter(|op| op.ret.is_none()) {
            if op
                .step
                .written_value()
                .is_some_and(|value| needed.contains(&value))
            {
                needed.extend(op.step.required_value());
            }
        }
        if needed.len() == before {
            return needed;
        }
    }
}

pub(super) const fn required_bytes(register: &ObjectHistory) -> usize {
    register.numbers() * RegisterMonitor::VALUE_BYTES
}

/// Decides whether a register is linearizable, and if not, finds the first return that has no
/// linearization. Returns `None` if a value was written twice.
pub(crate) fn find_first_violation(
    register: &ObjectHistory,
    budget: Budget,
) -> Option<LinearizationSearchResult> {
    let outcome = check_prefix(register, OPEN);
    if outcome == RegisterOutcome::Repeated {
        return None;
    }
    let cost = (register.len() / OPERATIONS_PER_STEP + 1) as u64;
    let result = |finding, steps| LinearizationSearchResult {
        finding,
        steps,
        peak: 0,
        order: None,
    };
    if cost > budget.steps || required_bytes(register) as u64 > budget.bytes {
        return Some(result(LinearizationSearchOutcome::Exhausted(0), 0));
    }
    let RegisterOutcome::Contradiction(earliest) = outcome else {
        return Some(result(LinearizationSearchOutcome::Linearizable, cost));
    };
    let mut returns: Vec<(u32, usize)> = register.rets().iter().copied().zip(0..).collect();
    returns.retain(|(ret, _)| *ret != OPEN);
    returns.sort_unstable();
    // Find the first return without a linearization by exponential search, starting at `earliest`.
    // The monitor can report a violation before that return, because it knows the result of each
    // operation already at its call.
    let mut from = returns.partition_point(|(ret, _)| *ret < earliest);
    let is_valid_prefix =
        |&(ret, _): &(u32, usize)| check_prefix(register, ret) == RegisterOutcome::Linearizable;
    let (mut width, mut rounds) = (1, 2);
    while returns.get(from + width - 1).is_some_and(is_valid_prefix) {
        from += width;
        width *= 2;
        rounds += 1;
    }
    // Binary search within the last range of the exponential search. This works because every
    // extension of a non-linearizable prefix is non-linearizable.
    let window = returns.get(from..returns.len().min(from + width))?;
    rounds += u64::from(window.len().max(1).ilog2());
    let (_, index) = *window.get(window.partition_point(is_valid_prefix))?;
    Some(result(
        LinearizationSearchOutcome::Stuck(index),
        cost * rounds,
    ))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RegisterOutcome {
    /// The events have a linearization.
    Linearizable,
    /// The events up to this one have no linearization.
    Contradiction(u32),
    /// A value was written twice, so the algorithm does not apply.
    Repeated,
}

/// Whether the register is linearizable; false if a value was written twice.
fn is_linearizable(register: &ObjectHistory) -> bool {
    check_prefix(register, OPEN) == RegisterOutcome::Linearizable
}

/// Checks the events up to `end`. Operations that return later count as indeterminate.
fn check_prefix(register: &ObjectHistory, end: u32) -> RegisterOutcome {
    let mut monitor = RegisterMonitor::with_capacity(register.numbers());
    let mut contradiction = None;
    for event in register.events() {
        let (ObjectEvent::Called(index) | ObjectEvent::Returned(index)) = event;
        let Some((row, step)) = register
            .row(index)
            .and_then(|row| Some((row, RegisterStep::from_operation(&row)?)))
        else {
            return RegisterOutcome::Repeated;
        };
        let is_certain = row.ret != OPEN && row.ret <= end;
        let now = match event {
            ObjectEvent::Called(_) if row.call > end => break,
            ObjectEvent::Called(_) => row.call,
            ObjectEvent::Returned(_) => row.ret,
        };
        match event {
            ObjectEvent::Called(_) if is_certain || step.written_value().is_some() => {
                monitor.record_call(step, u64::from(now) + 1, is_certain);
            }
            ObjectEvent::Returned(_) if is_certain => {
                monitor.record_return(step, u64::from(now) + 1)
            }
            ObjectEvent::Called(_) | ObjectEvent::Returned(_) => {}
        }
        if !monitor.has_unique_writes() {
            return RegisterOutcome::Repeated;
        }
        // Keep going after a violation: if a value is written a second time later, the algorithm
        // does not apply, and the violation may not be real.
        if contradiction.is_none() && monitor.has_violation() {
            contradiction = Some(now);
        }
    }
    contradiction.map_or(
        RegisterOutcome::Linearizable,
        RegisterOutcome::Contradiction,
    )
}
