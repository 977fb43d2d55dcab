//! Verifies facts about quantities that are too large or too small, by recounting them over the
//! whole history.

use std::collections::BTreeSet;

use rustc_hash::FxHashSet;
use tribunal_results::verdict::proof::{Fact, FactKind, Quantity};
use tribunal_results::{
    Answer, Call, EventStamp, Operation, OperationKind, Outcome, Scalar, TableRow,
};

use super::accesses::{Access, CallAccesses, list_accesses};
use super::answers::{
    counter_value, custom_answer, increment_amount, inserted_row, returned_balances, returned_rows,
};
use super::effect_deadline;
use super::facts::FactCheck;
use super::index::IndexedObject;

/// An optional lower and upper bound.
pub(super) type PossibleRange = (Option<i128>, Option<i128>);

fn total_balance(call: &Call) -> Option<i128> {
    let held = returned_balances(call)?
        .iter()
        .filter_map(|(_, balance)| *balance);
    Some(held.map(i128::from).sum())
}

impl FactCheck<'_> {
    /// Whether the fact's quantity is correct and lies outside the possible range.
    pub(super) fn is_out_of_range(&self, fact: &Fact, call: &Call, others: &[&Call]) -> bool {
        let [Scalar::Int(shown), Scalar::Int(limit)] = fact.values.as_slice() else {
            return false;
        };
        let (shown, limit) = (i128::from(*shown), i128::from(*limit));
        let Some((amount, (least, most))) = self.recompute_quantity(fact, call, others) else {
            return false;
        };
        // A fact stores an `i64`, so larger amounts are clamped.
        let is_shown = |actual: i128| actual.clamp(i64::MIN.into(), i64::MAX.into()) == shown;
        is_shown(amount)
            && match fact.fact {
                FactKind::TooMuch => shown > limit && most.is_some_and(|most| most <= limit),
                _ => shown < limit && least.is_some_and(|least| least >= limit),
            }
    }

    /// Recomputes the quantity of a fact, and its possible range.
    fn recompute_quantity(
        &self,
        fact: &Fact,
        call: &Call,
        others: &[&Call],
    ) -> Option<(i128, PossibleRange)> {
        let assume = &self.record.assume;
        if fact.quantity == Some(Quantity::Reported) {
            return reported_amount(fact, call);
        }
        let object = self.fact_object(fact, &[&[call], others].concat())?;
        match fact.quantity? {
            Quantity::Count => {
                let (mut least, mut most) = (0, 0);
                for other in object.calls_before(effect_deadline(call)) {
                    let by = increment_amount(other).unwrap_or_default();
                    let is_sure = other.is_ok() && effect_deadline(other) < call.invoked.index;
                    least += if is_sure || by < 0 { by } else { 0 };
                    most += if is_sure || by > 0 { by } else { 0 };
                }
                Some((counter_value(call)?.into(), (Some(least), Some(most))))
            }
            Quantity::Total => {
                let expected = match others {
                    [other] => total_balance(other)?,
                    _ => assume.bank_total?.into(),
                };
                Some((total_balance(call)?, (Some(expected), Some(expected))))
            }
            Quantity::Balance => {
                let balances = returned_balances(call)?.iter();
                let lowest = balances.filter_map(|(_, balance)| *balance).min()?;
                Some((lowest.into(), (Some(0), None)))
            }
            Quantity::Rows => count_unexplained_rows(object, call),
            Quantity::LostElements => count_lost_elements(object, call, others),
            Quantity::Age => {
                let read = list_accesses(call).into_iter().next()?;
                let Access::Read(key, Some(value)) = read else {
                    return None;
                };
                let written = match self.possible_writers(key, value).as_slice() {
                    [write] if write.is_ok() => write.completed?,
                    _ => return None,
                };
                let age = call.invoked.time.checked_sub(written.time)?;
                // The rate of the slowest allowed clock, in millionths of real time.
                let rate = 1_000_000 - u128::from(assume.clock_drift_ppm.min(1_000_000));
                let allowed = assume.staleness_ms?;
                let is_over = u128::from(age) * rate > u128::from(allowed) * 1_000_000_000_000;
                let most = is_over.then_some(i128::from(allowed));
                Some((age.div_ceil(1_000_000).into(), (None, most)))
            }
            Quantity::Staleness => {
                let age = self
                    .staleness_nanos(object, call, others)?
                    .div_ceil(1_000_000);
                Some((age.into(), (None, Some(assume.staleness_ms?.into()))))
            }
            Quantity::Permits | Quantity::Releases | Quantity::Entries | Quantity::FreePermits => {
                self.permit_amount_and_limit(fact, object, call, others)
            }
            Quantity::Reported => None,
        }
    }

    /// For how many nanoseconds the answer of `read` had been outdated; `None` if the calls do not
    /// show that it was. `others` holds, in this order: the update that the read missed, a call
    /// that shows that this update took effect, and, for a register, a call that shows that the
    /// returned value is older.
    fn staleness_nanos(
        &self,
        object: &IndexedObject<'_>,
        read: &Call,
        others: &[&Call],
    ) -> Option<u64> {
        let [missed, effect, old @ ..] = others else {
            return None;
        };
        let key = read.operation.key()?;
        let wrote = CallAccesses::new(missed).last_write(key)?;
        let has = |call: &Call, value: &Scalar| {
            let accesses = CallAccesses::new(call);
            let shows = accesses
                .reads_of_key(key)
                .any(|read| read.returned.contains(value));
            call.is_ok() && (shows || accesses.last_write(key) == Some(value))
        };
        let is_shown =
            std::ptr::eq(*missed, *effect) || self.possible_writers(key, wrote).len() == 1;
        let is_register = matches!(read.operation, Operation::Read { .. });
        let accesses = CallAccesses::new(read);
        let seen = accesses.reads_of_key(key).next()?.returned;
        let may_be_removed = |value: &Scalar| {
            let mut changes = object.calls_changing(value).iter();
            changes.any(|call| call.operation.kind() == OperationKind::Remove && !call.is_fail())
        };
        if !has(effect, wrote) || seen.contains(wrote) || std::ptr::eq(*effect, read) {
            return None;
        }
        let from = match (is_register, seen) {
            // The missed write must be provably newer than the returned value.
            (true, []) => is_shown.then_some(read.invoked),
            (true, [value, ..]) => {
                let old = old.first().filter(|old| !std::ptr::eq(**old, read))?;
                let is_before = has(old, value) && old.completed? < missed.invoked;
                let is_known =
                    is_shown && is_before && self.possible_writers(key, value).len() == 1;
                is_known.then_some(read.invoked)
            }
            // A read of a set or list took effect after the invocation of every add that it returns.
            (false, seen) => {
                let shown: FxHashSet<&Scalar> = seen.iter().collect();
                let shown = shown.into_iter().filter(|value| !may_be_removed(value));
                let invocations = shown
                    .filter_map(|value| Some(self.possible_writers(key, value).first()?.invoked));
                (!may_be_removed(wrote)).then(|| invocations.fold(read.invoked, EventStamp::max))
            }
        }?;
        from.time.checked_sub(effect.completed?.time)
    }
}

/// Counts the rows that `read` returned whose values no acknowledged insert explains. Also returns
/// the range that a correct system allows for this count: at most one row per indeterminate insert
/// that was invoked before the read completed.
fn count_unexplained_rows(
    object: &IndexedObject<'_>,
    read: &Call,
) -> Option<(i128, PossibleRange)> {
    let known = object.calls.iter().filter_map(|call| inserted_row(call));
    let known: BTreeSet<i64> = known.map(|row| row.value).collect();
    let unexplained =
        |row: &&TableRow| Some(&row.value) > known.first() && !known.contains(&row.value);
    let unexplained = returned_rows(read)?.iter().filter(unexplained).count() as i128;
    let unknown = object
        .calls_before(effect_deadline(read))
        .iter()
        .filter(|call| matches!(call.operation, Operation::Advance { .. }) && call.is_info());
    let most = Some(unknown.count() as i128);
    Some((unexplained, (None, most.filter(|_| !known.is_empty()))))
}

/// Counts the elements that were enqueued before the call `empty` saw the queue empty, and that
/// were never dequeued. Also returns the range that a correct system allows for this count: at most
/// one element per indeterminate dequeue that was invoked by then.
fn count_lost_elements(
    object: &IndexedObject<'_>,
    empty: &Call,
    enqueues: &[&Call],
) -> Option<(i128, PossibleRange)> {
    let is_empty = match (&empty.operation, &empty.outcome) {
        (Operation::Dequeue { .. }, Outcome::Ok(answer)) => *answer == Answer::Value(None),
        (Operation::Drain { .. }, outcome) => matches!(outcome, Outcome::Ok(_)),
        _ => false,
    };
    let enqueued_value = |call: &Call| match &call.operation {
        Operation::Enqueue { value, .. } if call.is_ok() => Some(value.clone()),
        _ => None,
    };
    let before = object.calls_before(effect_deadline(empty));
    let unknown = |kind: OperationKind| {
        let calls = before.iter().filter(move |call| call.is_info());
        calls
            .filter(move |call| call.operation.kind() == kind)
            .count()
    };
    let is_lost = |enqueue: &&Call| {
        let Some(value) = enqueued_value(enqueue) else {
            return false;
        };
        let entries = enqueues
            .iter()
            .filter(|call| enqueued_value(call).as_ref() == Some(&value));
        let (mut enqueued, mut dequeued) = (0, 0);
        for call in object.calls_changing(&value) {
            let seen = CallAccesses::new(call);
            let seen = seen.reads.iter().flat_map(|read| read.returned);
            dequeued += seen.filter(|seen| **seen == value).count();
            let is_before = effect_deadline(call) < empty.invoked.index;
            enqueued += usize::from(is_before && enqueued_value(call).is_some());
        }
        effect_deadline(enqueue) < empty.invoked.index && enqueued >= dequeued + entries.count()
    };
    // An indeterminate drain may have removed any number of elements.
    let is_known = is_empty && unknown(OperationKind::Drain) == 0 && enqueues.iter().all(is_lost);
    let dequeues = unknown(OperationKind::Dequeue) as i128;
    is_known.then_some((enqueues.len() as i128, (None, Some(dequeues))))
}

/// Returns the amount and the limit that a fact states, after checking that the node really
/// reported both numbers in its answer to `call`. A number counts as reported if it is the value of
/// a field, or the number of distinct entries in a list.
fn reported_amount(fact: &Fact, call: &Call) -> Option<(i128, PossibleRange)> {
    let fields = custom_answer(call)?.as_object()?.values();
    let numbers: BTreeSet<i128> = fields
        .filter_map(|field| match field.as_array() {
            Some(entries) => {
                let distinct: BTreeSet<String> = entries.iter().map(ToString::to_string).collect();
                Some(distinct.len() as i128)
            }
            None => field
                .as_u64()
                .map(|number| i128::from(number).min(i64::MAX.into())),
        })
        .collect();
    let mut values = fact.values.iter().map(|value| match value {
        Scalar::Int(value) => numbers.get(&i128::from(*value)).copied(),
        Scalar::Text(_) => None,
    });
    let (shown, limit) = (values.next()??, values.next()??);
    Some((shown, (Some(limit), Some(limit))))
}
