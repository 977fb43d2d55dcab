//! Checks linearizability while a history is still growing.
//!
//! An object with newly completed calls is judged again: immediately if it has few calls, otherwise
//! once a second. For a register, only the latest calls are judged again ([`GrowingObject`]). Other
//! objects are judged less often as they grow, so that the work stays proportional to the length of
//! the history. Pending calls count as indeterminate, so later events cannot resolve a violation.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::{
    Answer, Assumptions, Call, EventStamp, History, Nanos, Operation, OperationKind, Outcome,
    Scalar, Verdict,
};

use super::{LinearizabilityCheck, check, thread_count};
use crate::checker::Budget;
use crate::history::normal::{OPEN, ObjectHistory, ObjectKind};
use crate::history::stream::{CallEvent, HistoryFold};
use crate::linearizability::exact::register::{RegisterStep, has_unique_writes};
use crate::linearizability::models::{CallGroup, CallGroupKind, group_calls};

/// Limits how many calls may be rechecked per call that completed since the last check, which keeps
/// the total work linear in the length of the history. The first number applies within a second of
/// the last check, and the second number applies after that.
const RECHECKS_PER_COMPLETION: [usize; 2] = [4, 128];
const SECOND: Nanos = 1_000_000_000;
/// The base number of search steps for one check of an object; [`STEPS_PER_CALL`] is added for each
/// call. An object that needs more steps is judged only when the history is complete.
const STEPS: u64 = 20_000;
const STEPS_PER_CALL: u64 = 40;
/// Objects with at most this many calls are judged in full after every event, and never split into
/// a verified and a recent part.
const SMALL_MAX: usize = 64;
const SPLITS_TRIED_MAX: usize = 8;
/// When a register's calls are split, this many unread indeterminate writes stay among the recent
/// calls, since a later read may still return their values.
const UNREAD_WRITES_KEPT: usize = 32;

pub(super) struct LinearizableFold {
    assume: Assumptions,
    budget: Budget,
    /// Maps each key to the state of its incremental check, or to `None` if the key is judged only
    /// when the history is complete.
    keys: FxHashMap<Scalar, Option<GrowingObject>>,
    /// Keys with calls that completed since they were last judged.
    changed: FxHashSet<Scalar>,
    /// Whether the history has transactions, which makes it necessary to judge all keys together.
    has_transactions: bool,
    /// Whether all judging is deferred until the history is complete.
    is_deferred: bool,
    seen_calls: usize,
    /// The history indices of the calls that have not completed.
    pending: Vec<u32>,
    /// The number of calls that completed since objects were last judged.
    newly_completed: usize,
    last_judged_at: Nanos,
    /// The index of the last event seen.
    last_event: Option<u64>,
    contradicted: bool,
}

impl LinearizableFold {
    pub(super) fn new(assume: &Assumptions, budget: Budget) -> Self {
        Self {
            assume: assume.clone(),
            budget,
            keys: FxHashMap::default(),
            changed: FxHashSet::default(),
            has_transactions: false,
            is_deferred: false,
            seen_calls: 0,
            pending: Vec::new(),
            newly_completed: 0,
            last_judged_at: 0,
            last_event: None,
            contradicted: false,
        }
    }

    fn record_changes(&mut self, calls: &[Call]) {
        let new = calls.get(self.seen_calls..).unwrap_or_default();
        for (place, call) in (self.seen_calls as u32..).zip(new) {
            self.has_transactions |= call.operation.kind() == OperationKind::Txn;
            if let Some(key) = accessed_key(call) {
                if !self.keys.contains_key(key) {
                    self.keys
                        .insert(key.clone(), Some(GrowingObject::default()));
                }
                let object = self.keys.get_mut(key).and_then(Option::as_mut);
                object.into_iter().for_each(|object| object.push(place));
            }
            self.pending.push(place);
        }
        self.seen_calls = calls.len();
        let (keys, changed, newly_completed) =
            (&mut self.keys, &mut self.changed, &mut self.newly_completed);
        self.pending.retain(|place| {
            let call = calls.get(*place as usize);
            let Some(call) = call.filter(|call| call.completed.is_some()) else {
                return true;
            };
            *newly_completed += 1;
            let Some(key) = accessed_key(call) else {
                return false;
            };
            if let Some(Some(object)) = keys.get_mut(key).filter(|_| call.is_fail()) {
                object.revalidate_split_for(*place);
            }
            if !changed.contains(key) {
                changed.insert(key.clone());
            }
            false
        });
    }

    fn is_recheck_due(&self, now: Nanos) -> bool {
        let object = |key| self.keys.get(key)?.as_ref();
        let size = match self.has_transactions {
            true => self.seen_calls,
            false => self
                .changed
                .iter()
                .filter_map(object)
                .map(GrowingObject::recheck_cost)
                .sum(),
        };
        let [soon, later] = RECHECKS_PER_COMPLETION;
        let calls_per_completion = if now < self.last_judged_at + SECOND {
            soon
        } else {
            later
        };
        size <= SMALL_MAX.max(self.newly_completed * calls_per_completion)
    }

    fn recheck_changed_keys(&mut self, history: &History) {
        let calls = history.calls();
        let changed = std::mem::take(&mut self.changed);
        // Transactions can join keys at any time, so regroup the whole history.
        if self.has_transactions {
            let objects = group_calls(history, 1);
            let results = objects.iter().map(|object| self.is_violated(object));
            let results: Vec<Option<bool>> = results.collect();
            self.contradicted = results.contains(&Some(true));
            self.is_deferred = results.contains(&None);
            return;
        }
        for key in changed {
            // The object is taken out of the map. If the check is undecided, it is not put back, so
            // it is judged only when the history is complete.
            let Some(mut object) = self.keys.get_mut(&key).and_then(Option::take) else {
                continue;
            };
            if let Some(violated) =
                object.check_for_violation(&key, calls, |part| self.is_violated(part))
            {
                self.contradicted |= violated;
                self.keys.insert(key, Some(object));
            }
        }
    }

    /// Returns `Some(true)` if an object is not linearizable, `Some(false)` if it is, and `None` if
    /// deciding that takes too many steps.
    fn is_violated(&self, object: &CallGroup<'_>) -> Option<bool> {
        if !self.assume.owned && has_possible_lease_expiry(object) {
            return Some(false);
        }
        let steps = STEPS + STEPS_PER_CALL * object.len() as u64;
        let budget = Budget {
            steps: steps.min(self.budget.steps),
            ..self.budget
        };
        let mut checker = LinearizabilityCheck::new(&self.assume, budget, 0);
        checker.judge_object(object);
        let violated = !checker.tally.anomalies.is_empty();
        (violated || checker.tally.stopped.is_empty()).then_some(violated)
    }
}

/// The key that a call accesses, unless it is a transaction.
fn accessed_key(call: &Call) -> Option<&Scalar> {
    ObjectKind::of(call.operation.kind()).and_then(|_| call.operation.key())
}

/// Whether a pending acquire may turn out to have a lease, whose expiry could resolve a violation.
fn has_possible_lease_expiry(group: &CallGroup<'_>) -> bool {
    let is_leased = |call: &&Call| matches!(&call.outcome, Outcome::Ok(Answer::Grant(_)));
    let is_pending = |call: &&Call| {
        call.operation.kind() == OperationKind::AcquirePermits && call.completed.is_none()
    };
    group.shape == CallGroupKind::Plain(ObjectKind::Semaphore)
        && group.calls().iter().any(is_pending)
        && group.calls().iter().any(is_leased)
}

impl HistoryFold for LinearizableFold {
    fn step(&mut self, history: &History, _: CallEvent) {
        let Some(end) = history
            .end()
            .filter(|end| self.last_event != Some(end.index))
        else {
            return;
        };
        self.last_event = Some(end.index);
        if self.contradicted || self.is_deferred {
            return;
        }
        self.record_changes(history.calls());
        if self.newly_completed > 0 && self.is_recheck_due(end.time) {
            self.recheck_changed_keys(history);
            (self.newly_completed, self.last_judged_at) = (0, end.time);
        }
    }

    fn contradicted(&self) -> bool {
        self.contradicted
    }

    fn verdict(&self, history: &History) -> Verdict {
        check(history, &self.assume, self.budget, thread_count(history))
    }
}

/// The history indices of the calls on one key, and which of them must be judged again.
///
/// The calls on a register can often be *split* in two parts: the first has a linearization that
/// ends with some value, the second has one that begins with this value, and no call of the second
/// returned before a call of the first was invoked. Then the two linearizations concatenate. From
/// then on only the second part is judged, with that value as its initial state.
///
/// If the second part has no linearization, the register may still have one, with another value at
/// the split point. So a violation is reported only after all calls were judged.
#[derive(Default)]
struct GrowingObject {
    all_calls: Vec<u32>,
    /// The calls after the split point, or all calls if they have not been split.
    recent: Vec<u32>,
    /// The register's value at the split point, from which the recent calls start.
    start: Option<Scalar>,
    /// The number of recent calls when an attempt to split them last failed; 0 after a success.
    failed_split_at: usize,
}

impl GrowingObject {
    fn push(&mut self, history_index: u32) {
        self.all_calls.push(history_index);
        self.recent.push(history_index);
    }

    /// Estimates the cost of checking this object again, as a number of calls. If its calls were
    /// split, [`SMALL_MAX`] is added, so that the object never counts as small enough to be checked
    /// after every event.
    fn recheck_cost(&self) -> usize {
        self.recent.len() + self.start.as_ref().map_or(0, |_| SMALL_MAX)
    }

    /// Discards the split if `failed_call` belongs to the already verified part, whose
    /// linearization may have assumed that the call took effect.
    fn revalidate_split_for(&mut self, failed_call: u32) {
        if self.recent.binary_search(&failed_call).is_err() {
            self.discard_split();
        }
    }

    fn discard_split(&mut self) {
        self.recent.clone_from(&self.all_calls);
        self.start = None;
    }

    /// Returns whether the object is not linearizable, according to `is_violated`; `None` if that
    /// is undecided. If it is linearizable, tries to move the split point forward.
    fn check_for_violation(
        &mut self,
        key: &Scalar,
        calls: &[Call],
        is_violated: impl Fn(&CallGroup<'_>) -> Option<bool>,
    ) -> Option<bool> {
        let is_linearizable = |part: &[Call]| {
            let places = (0..part.len() as u32).collect();
            is_violated(&CallGroup::new(vec![key], places, part)) == Some(false)
        };
        // Judge the recent calls alone first. If they are linearizable, so is the register;
        // otherwise all calls must be judged.
        if self.start.is_some() {
            let recent =
                add_boundary_calls(key, self.start.as_ref(), self.recent_calls(calls), None);
            if is_linearizable(&recent) {
                self.try_split(key, calls, is_linearizable);
                return Some(false);
            }
            self.discard_split();
        }
        let violated = is_violated(&CallGroup::new(vec![key], self.all_calls.clone(), calls));
        if violated == Some(false) {
            self.try_split(key, calls, is_linearizable);
        }
        violated
    }

    fn recent_calls<'a>(&self, calls: &'a [Call]) -> impl Iterator<Item = &'a Call> {
        let call = |place: &u32| calls.get(*place as usize);
        self.recent.iter().filter_map(call)
    }

    /// Tries to split the recent calls of a register near their middle. If both parts are
    /// linearizable, only the second part remains to be judged in later checks.
    fn try_split(
        &mut self,
        key: &Scalar,
        calls: &[Call],
        is_linearizable: impl Fn(&[Call]) -> bool,
    ) {
        // After a failed attempt, wait for 50 % more calls, so that retries cost linear time.
        if self.recent.len() <= SMALL_MAX.max(self.failed_split_at + self.failed_split_at / 2) {
            return;
        }
        self.failed_split_at = self.recent.len();
        let recent: Vec<Call> = self.recent_calls(calls).cloned().collect();
        let object = CallGroup::new(vec![key], (0..recent.len() as u32).collect(), &recent);
        if object.shape != CallGroupKind::Plain(ObjectKind::Register) {
            return;
        }
        let Some(columns) = object.to_columns() else {
            return;
        };
        let zones = value_zones(&columns);
        for nth in 0..SPLITS_TRIED_MAX {
            let at = columns.len() / 2 + nth / 2;
            // Try each split point twice, with the unread indeterminate writes in the second part
            // and then in the first. The first part may need them to explain a failed
            // compare-and-set.
            let kept = if nth % 2 == 0 { UNREAD_WRITES_KEPT } else { 0 };
            let Some((value, before)) = propose_split(&columns, &zones, &recent, at, kept) else {
                continue;
            };
            let part_of = |first: bool| {
                let calls = recent.iter().zip(&before);
                calls.filter_map(move |(call, before)| (*before == first).then_some(call))
            };
            // The split point is only a guess. It is sound to use if the first part can end with
            // `value`, and the second part can start with it.
            if is_linearizable(&add_boundary_calls(
                key,
                self.start.as_ref(),
                part_of(true),
                Some(&value),
            )) && is_linearizable(&add_boundary_calls(key, Some(&value), part_of(false), None))
            {
                let mut before = before.iter();
                self.recent.retain(|_| before.next() == Some(&false));
                (self.start, self.failed_split_at) = (Some(value), 0);
                return;
            }
        }
    }
}

/// Maps each operation to two times: the first return and the last call among all operations that
/// left the register with the same value. If some value was written twice, maps each operation to
/// its own return and call instead.
fn value_zones(columns: &ObjectHistory) -> Vec<(u32, u32)> {
    let own_zones = columns.rows().map(|row| (row.ret, row.call));
    if !has_unique_writes(columns) {
        return own_zones.collect();
    }
    let mut by_value = vec![(OPEN, 0); columns.numbers()];
    let values = columns
        .rows()
        .map(|row| RegisterStep::from_operation(&row).map(RegisterStep::value_after));
    let values: Vec<usize> = values.map(|id| id.unwrap_or_default() as usize).collect();
    for ((first_ret, last_call), value) in own_zones.zip(&values) {
        if let Some(zone) = by_value.get_mut(*value) {
            *zone = (zone.0.min(first_ret), zone.1.max(last_call));
        }
    }
    let zone = |value: &usize| by_value.get(*value).copied();
    values
        .iter()
        .map(|id| zone(id).unwrap_or((OPEN, 0)))
        .collect()
}

/// Proposes to split the calls at the point where the register stopped holding the value of
/// operation `op_index`. Returns that value, and a flag for each call that is true if the call
/// belongs to the first part. Returns `None` if the split contradicts real time.
///
/// Of the indeterminate writes whose values were not read, the last `writes_to_keep` go into the
/// second part.
fn propose_split(
    columns: &ObjectHistory,
    zones: &[(u32, u32)],
    calls: &[Call],
    op_index: usize,
    mut writes_to_keep: usize,
) -> Option<(Scalar, Vec<bool>)> {
    let value = calls
        .get(columns.row(op_index)?.place as usize)
        .and_then(final_value)?;
    let (_, end) = *zones.get(op_index)?;
    // Put all operations on one value into the same part. Calls whose value no completed operation
    // saw are assigned by their completion time.
    let mut by_value = vec![None; calls.len()];
    let seen = columns.rows().zip(zones).filter(|(_, zone)| zone.0 != OPEN);
    for (row, (first_ret, last_call)) in seen {
        *by_value.get_mut(row.place as usize)? = Some(*first_ret < end || *last_call == end);
    }
    let mut by_time = |call: &Call| {
        let has_ended = call
            .completed
            .is_some_and(|stamp| stamp.index < u64::from(end));
        let is_indeterminate = call.is_info() && call.operation.kind().mutates();
        let is_kept = has_ended && is_indeterminate && writes_to_keep > 0;
        writes_to_keep -= usize::from(is_kept);
        has_ended && !is_kept
    };
    let last_first = calls.iter().zip(by_value).rev();
    let mut before: Vec<bool> = last_first
        .map(|(call, before)| before.unwrap_or_else(|| by_time(call)))
        .collect();
    before.reverse();
    // No call of the second part may have returned before a call of the first was invoked.
    let with_side = || calls.iter().zip(&before);
    let called = with_side().filter(|(_, before)| **before);
    let last_called = called.map(|(call, _)| call.invoked.index).max()?;
    let mut returned = with_side().filter(|(_, before)| !**before);
    returned
        .all(|(call, _)| call.returned().is_none_or(|ret| ret > last_called))
        .then_some((value, before))
}

/// The value that a call left in the register, if that is certain.
fn final_value(call: &Call) -> Option<Scalar> {
    match (&call.operation, &call.outcome) {
        (Operation::Read { .. }, Outcome::Ok(Answer::Value(value))) => value.clone(),
        (Operation::Write { value, .. } | Operation::Cas { to: value, .. }, Outcome::Ok(_)) => {
            Some(value.clone())
        }
        _ => None,
    }
}

/// Adds a write of `start` before the calls, and a read of `end` after them.
fn add_boundary_calls<'a>(
    key: &Scalar,
    start: Option<&Scalar>,
    calls: impl Iterator<Item = &'a Call>,
    end: Option<&Scalar>,
) -> Vec<Call> {
    let synthetic_call = |at: u64, operation, answer| Call {
        process: Call::BEFORE,
        node: None,
        operation,
        invoked: EventStamp { index: at, time: 0 },
        completed: Some(EventStamp {
            index: at + 1,
            time: 0,
        }),
        outcome: Outcome::Ok(answer),
        moved: 2,
    };
    let write = |value: &Scalar| {
        let (key, value) = (key.clone(), value.clone());
        synthetic_call(0, Operation::Write { key, value }, Answer::Done)
    };
    let mut result: Vec<Call> = start.map(write).into_iter().collect();
    let mut last_index = 1;
    result.extend(calls.cloned().map(|mut call| {
        // Shift all event indices by two, to make room for the call and return of the added write.
        let stamps = [Some(&mut call.invoked), call.completed.as_mut()];
        for stamp in stamps.into_iter().flatten() {
            stamp.index += 2;
            last_index = last_index.max(stamp.index);
        }
        call.moved += 2;
        call
    }));
    result.extend(end.map(|value| {
        let key = key.clone();
        let answer = Answer::Value(Some(value.clone()));
        synthetic_call(last_index + 1, Operation::Read { key }, answer)
    }));
    result
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tribunal_results::{Assumptions, Reason};

    use super::super::LinearizabilityCheck;
    use super::*;
    use crate::checker::Budget;

    /// Call number `at` of a history in which three calls are concurrent at any time.
    fn call(at: u64, operation: Operation, outcome: Outcome) -> Call {
        let stamp = |index| EventStamp { index, time: 0 };
        Call {
            process: at % 3,
            node: None,
            operation,
            invoked: stamp(3 * at),
            completed: Some(stamp(3 * at + 7)),
            outcome,
            moved: 0,
        }
    }

    /// A write, a read of it, and sometimes a failed compare-and-set or an indeterminate write.
    fn valid_call(at: u64) -> Call {
        let (key, value) = (Scalar::from("k"), |at: u64| Scalar::from(at as i64));
        let write = Operation::Write {
            key: key.clone(),
            value: value(at),
        };
        match at % 10 {
            7 => {
                let (from, to) = (value(at - 5), value(at));
                let refused = Reason::new("precondition-failed", "");
                call(at, Operation::Cas { key, from, to }, Outcome::Fail(refused))
            }
            9 => call(at, write, Outcome::Info(Reason::new("timeout", ""))),
            even if even % 2 == 0 => call(at, write, Outcome::Ok(Answer::Done)),
            _ => {
                let seen = Answer::Value(Some(value(at - 1)));
                call(at, Operation::Read { key }, Outcome::Ok(seen))
            }
        }
    }

    #[test]
    fn judging_a_register_while_it_grows_takes_time_in_proportion_to_its_calls() {
        const CALLS: u64 = 6_000;
        let (key, assume) = (Scalar::from("k"), Assumptions::default());
        let judged_calls = Cell::new(0);
        let is_violated = |object: &CallGroup<'_>| {
            judged_calls.set(judged_calls.get() + object.len());
            let mut checker = LinearizabilityCheck::new(&assume, Budget::default(), 0);
            checker.judge_object(object);
            Some(!checker.tally.anomalies.is_empty())
        };
        let (mut calls, mut object) = (Vec::new(), GrowingObject::default());
        for at in 0..CALLS {
            calls.push(valid_call(at));
            object.push(at as u32);
            if at % 50 == 49 {
                assert_eq!(
                    object.check_for_violation(&key, &calls, is_violated),
                    Some(false),
                    "{at}"
                );
            }
        }
        assert!(
            judged_calls.get() < 20 * CALLS as usize,
            "{}",
            judged_calls.get()
        );
        let read = Operation::Read { key: key.clone() };
        let stale = Outcome::Ok(Answer::Value(Some(Scalar::from(40_i64))));
        calls.push(call(CALLS, read, stale));
        object.push(CALLS as u32);
        assert_eq!(
            object.check_for_violation(&key, &calls, is_violated),
            Some(true)
        );
    }
}
