//! Decides linearizability for sets whose elements are added, removed and queried one at a time, by
//! operations that report whether the element was present.
//!
//! Linearizability is local, so each element is checked separately (Herlihy & Wing 1990). An
//! operation is either a *flip*, which changes whether its element is present, or an *observer*,
//! which does not. The flips are the adds of an absent element and the removes of a present one.
//!
//! An observer takes effect as soon as the state matches its result. A flip takes effect as late as
//! possible, which is when it returns. If a returning operation needs the opposite state, the
//! pending flip that returns first takes effect before it. If no such flip is pending, an
//! indeterminate one is used.

use smallvec::SmallVec;
use tribunal_results::OperationKind;

use super::queue::explain_phantom;
use super::{
    ExactFinding, ExactOutcome, LinearizabilityMonitor, SentencePart, run_monitor, to_outcome,
};
use crate::history::normal::{DONE, OPEN, ObjectHistory, ObjectOperation, YES};

/// Counterexamples with more operations than this are not shrunk.
const SHRINK_MAX: usize = 64;
/// If an element was added or removed more often than this, a counterexample lists only the recent
/// adds and removes.
const FLIPS_MAX: usize = 32;

/// Checks whether each element of a set is linearizable. Returns `None` if an add or remove did not
/// report whether the element was present.
pub(super) fn check_set_elements(object: &ObjectHistory) -> Option<ExactOutcome> {
    let mut monitor = SetMonitor::default();
    run_monitor(&mut monitor, object);
    if monitor.unsupported {
        return None;
    }
    let violation = monitor.violation.and_then(|at| object.row(at));
    Some(to_outcome(
        violation.map(|last| explain_violation(object, &last)),
    ))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ElementEffect {
    /// Whether the operation changes the element's presence, instead of only observing it.
    flips: bool,
    present: bool,
}

impl ElementEffect {
    /// Derives an operation's effect on its element from its result. Returns `None` if the result
    /// does not say whether the element was present.
    const fn from_operation(row: &ObjectOperation) -> Option<Self> {
        let answered_yes = row.answer == YES;
        let is_indeterminate = row.ret == OPEN;
        if row.answer == DONE && !is_indeterminate {
            return None;
        }
        Some(match row.kind {
            OperationKind::Add => Self {
                flips: answered_yes || is_indeterminate,
                present: true,
            },
            OperationKind::Remove => Self {
                flips: answered_yes || is_indeterminate,
                present: false,
            },
            _ => Self {
                flips: false,
                present: answered_yes,
            },
        })
    }

    /// Whether the element must be present before the operation.
    const fn requires_present(self) -> bool {
        self.flips != self.present
    }
}

#[derive(Clone, Copy, Debug)]
struct PendingElementOperation {
    ret: u32,
    at: u32,
    effect: ElementEffect,
}

#[derive(Clone, Debug, Default)]
struct ElementState {
    present: bool,
    pending: SmallVec<PendingElementOperation, 2>,
    /// Indeterminate adds and removes that have not taken effect.
    indeterminate_adds: u32,
    indeterminate_removes: u32,
}

impl ElementState {
    /// Applies every pending read-only operation whose result matches whether the element is
    /// currently present.
    fn apply_observers(&mut self) {
        let present = self.present;
        self.pending
            .retain(|pending| pending.effect.flips || pending.effect.present != present);
    }

    /// Flips the element's presence, using the pending operation that returns first, or else an
    /// indeterminate one. Returns false if no operation can do so.
    fn apply_earliest_flip(&mut self) -> bool {
        let present = !self.present;
        let flips = |pending: &PendingElementOperation| {
            pending.effect
                == ElementEffect {
                    flips: true,
                    present,
                }
        };
        // All pending adds of the element are interchangeable, and so are all removes, so use the
        // one that returns first. Indeterminate ones never return, so they are used last.
        let candidates = self.pending.iter().enumerate();
        let first = candidates
            .filter(|(_, pending)| flips(pending))
            .min_by_key(|(_, pending)| pending.ret);
        if let Some((position, _)) = first {
            self.pending.swap_remove(position);
        } else {
            let available = if present {
                &mut self.indeterminate_adds
            } else {
                &mut self.indeterminate_removes
            };
            if *available == 0 {
                return false;
            }
            *available -= 1;
        }
        self.present = present;
        self.apply_observers();
        true
    }

    /// Applies a returning operation, unless it already took effect. Returns false if it cannot.
    fn apply_returning(&mut self, op_index: u32) -> bool {
        let Some(position) = self
            .pending
            .iter()
            .position(|pending| pending.at == op_index)
        else {
            return true;
        };
        let effect = self.pending.swap_remove(position).effect;
        // If the element's presence is not what this operation requires, a pending add or remove
        // must change it first.
        if effect.requires_present() != self.present && !self.apply_earliest_flip() {
            return false;
        }
        if effect.flips {
            self.present = effect.present;
            self.apply_observers();
        }
        true
    }
}

/// Monitors a set event by event.
#[derive(Clone, Debug, Default)]
pub struct SetMonitor {
    elements: Vec<ElementState>,
    unsupported: bool,
    /// The first operation to return without a linearization.
    violation: Option<usize>,
}

impl LinearizabilityMonitor for SetMonitor {
    #[inline]
    fn called(&mut self, _object: &ObjectHistory, at: usize, row: &ObjectOperation) {
        let Some(effect) = ElementEffect::from_operation(row) else {
            self.unsupported = true;
            return;
        };
        let value = row.argument as usize;
        if self.elements.len() <= value {
            self.elements.resize(value + 1, ElementState::default());
        }
        let Some(element) = self.elements.get_mut(value) else {
            return;
        };
        if row.ret == OPEN {
            // Indeterminate operations have no deadline and no result, so a count is enough.
            element.indeterminate_adds += u32::from(effect.present);
            element.indeterminate_removes += u32::from(!effect.present);
        } else if effect.flips || effect.present != element.present {
            let (ret, at) = (row.ret, at as u32);
            element
                .pending
                .push(PendingElementOperation { ret, at, effect });
        }
    }

    #[inline]
    fn returned(&mut self, _object: &ObjectHistory, at: usize, row: &ObjectOperation) {
        let element = self.elements.get_mut(row.argument as usize);
        if element.is_some_and(|element| !element.apply_returning(at as u32)) {
            self.violation = Some(at);
        }
    }

    fn decided(&self) -> bool {
        self.unsupported || self.violation.is_some()
    }
}

/// Explains a violation using the operations on the element since the last instant at which none of
/// them was pending.
fn explain_violation(object: &ObjectHistory, last: &ObjectOperation) -> ExactFinding {
    let value = last.argument;
    let is_relevant = |row: &ObjectOperation| row.argument == value && row.call < last.ret;
    let rows: Vec<ObjectOperation> = object.rows().filter(is_relevant).collect();
    let requires_present =
        ElementEffect::from_operation(last).is_some_and(ElementEffect::requires_present);
    if requires_present && !rows.iter().any(|row| row.kind == OperationKind::Add) {
        return explain_phantom(object, last.place, value, OperationKind::Add);
    }
    let rows = drop_unneeded_observers(last, ops_since_quiescence(&rows));
    let template = if requires_present {
        "{call_and_result}, although {the_element} was not in the set and no client was adding it"
    } else {
        "{call_and_result}, although {the_element} was in the set and no client was removing it"
    };
    let mut calls: Vec<u32> = rows.iter().map(|row| row.place).collect();
    calls.extend(flip_call_indices(object, last));
    calls.sort_unstable();
    calls.dedup();
    let parts = [
        SentencePart::Whose(last.place),
        SentencePart::Value(object.show(value)),
    ];
    ExactFinding::new("not-linearizable", calls, template, parts)
}

/// The history indices of all operations up to `last` that changed the element's presence; empty if
/// there are too many.
fn flip_call_indices(object: &ObjectHistory, last: &ObjectOperation) -> Vec<u32> {
    let is_flip = |row: &ObjectOperation| {
        ElementEffect::from_operation(row).is_some_and(|effect| effect.flips)
    };
    let is_relevant = |row: &ObjectOperation| row.argument == last.argument && row.call < last.ret;
    let rows = object.rows().filter(|row| is_relevant(row) && is_flip(row));
    let places: Vec<u32> = rows.map(|row| row.place).take(FLIPS_MAX + 1).collect();
    if places.len() > FLIPS_MAX {
        return Vec::new();
    }
    places
}

/// Returns the operations after the last instant at which none was pending. If the element was
/// present at that instant, the result starts with the add that inserted it.
fn ops_since_quiescence(rows: &[ObjectOperation]) -> Vec<ObjectOperation> {
    let (mut latest, mut present) = (0, false);
    let mut adder: Option<ObjectOperation> = None;
    let mut kept = (0, None);
    for (position, row) in rows.iter().enumerate() {
        if latest < row.call {
            kept = (position, adder.filter(|_| present));
        }
        latest = latest.max(row.ret);
        if let Some(effect) =
            ElementEffect::from_operation(row).filter(|effect| effect.flips && row.ret != OPEN)
        {
            // Successful adds and removes must alternate, so each one toggles the element's presence.
            present = !present;
            if effect.present && adder.is_none_or(|adder| adder.ret < row.ret) {
                adder = Some(*row);
            }
        }
    }
    let (from, adder) = kept;
    let rest = rows.get(from..).unwrap_or_default();
    adder.into_iter().chain(rest.iter().copied()).collect()
}

/// Removes read-only operations that the counterexample does not need. Operations that change the
/// element's presence must stay, since the others may depend on their effect.
fn drop_unneeded_observers(
    last: &ObjectOperation,
    mut rows: Vec<ObjectOperation>,
) -> Vec<ObjectOperation> {
    let mut position = 0;
    while rows.len() <= SHRINK_MAX && position < rows.len() {
        let is_observer = |row: &ObjectOperation| {
            ElementEffect::from_operation(row).is_some_and(|effect| !effect.flips)
        };
        let candidate = rows.get(position).filter(|row| is_observer(row));
        if candidate.is_some_and(|row| row.place != last.place) {
            let mut fewer = rows.clone();
            fewer.remove(position);
            let object = ObjectHistory::from_rows(crate::history::normal::ObjectKind::Set, &fewer);
            let mut monitor = SetMonitor::default();
            run_monitor(&mut monitor, &object);
            // Ignore a violation that occurs after `last`: it may be an artifact, since later calls
            // that would explain it are not in `rows`.
            let violation = monitor.violation.and_then(|at| object.row(at));
            if violation.is_some_and(|violation| violation.ret <= last.ret) {
                rows = fewer;
                continue;
            }
        }
        position += 1;
    }
    rows
}
