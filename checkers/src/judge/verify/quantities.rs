//! Numbers that are too large or too small: each is counted again over the whole history.

use std::collections::BTreeSet;

use rustc_hash::FxHashSet;
use tribunal_results::verdict::proof::{Fact, FactKind, Quantity};
use tribunal_results::{
    Answer, Call, EventStamp, Operation, OperationKind, Outcome, Scalar, TableRow,
};

use super::accesses::{Access, CallAccesses, accesses};
use super::end;
use super::facts::{FactCheck, custom_answer};
use super::index::IndexedObject;

/// What may be, at least and at most.
pub(super) type PossibleRange = (Option<i128>, Option<i128>);

pub(super) fn count(call: &Call) -> Option<i64> {
    match (&call.operation, &call.outcome) {
        (Operation::Count { .. }, Outcome::Ok(Answer::Value(None))) => Some(0),
        (Operation::Count { .. }, Outcome::Ok(Answer::Value(Some(Scalar::Int(count))))) => {
            Some(*count)
        }
        _ => None,
    }
}

/// How much a call adds; `None` if it adds nothing, or failed.
pub(super) fn increment(call: &Call) -> Option<i128> {
    match &call.operation {
        Operation::Increment { by, .. } if !call.is_fail() => Some(i128::from(*by)),
        _ => None,
    }
}

pub(super) fn rows(call: &Call) -> Option<&[TableRow]> {
    match &call.outcome {
        Outcome::Ok(Answer::Rows(rows)) => Some(rows),
        _ => None,
    }
}

pub(super) const fn inserted(call: &Call) -> Option<TableRow> {
    match &call.outcome {
        Outcome::Ok(Answer::Row(row)) => Some(*row),
        _ => None,
    }
}

pub(super) fn balances(call: &Call) -> Option<&[(Scalar, Option<i64>)]> {
    match &call.outcome {
        Outcome::Ok(Answer::Balances(balances)) => Some(balances),
        _ => None,
    }
}

fn total(call: &Call) -> Option<i128> {
    let held = balances(call)?.iter().filter_map(|(_, balance)| *balance);
    Some(held.map(i128::from).sum())
}

impl FactCheck<'_> {
    /// Whether a call shows a number that is not possible.
    pub(super) fn is_beyond(&self, fact: &Fact, call: &Call, others: &[&Call]) -> bool {
        let [Scalar::Int(shown), Scalar::Int(limit)] = fact.values.as_slice() else {
            return false;
        };
        let (shown, limit) = (i128::from(*shown), i128::from(*limit));
        let Some((amount, (least, most))) = self.amount(fact, call, others) else {
            return false;
        };
        // Numbers that do not fit are shown as the nearest that does.
        let is_shown = |is: i128| is.clamp(i64::MIN.into(), i64::MAX.into()) == shown;
        is_shown(amount)
            && match fact.fact {
                FactKind::TooMuch => shown > limit && most.is_some_and(|most| most <= limit),
                _ => shown < limit && least.is_some_and(|least| least >= limit),
            }
    }

    /// What a call shows, and what is possible.
    fn amount(&self, fact: &Fact, call: &Call, others: &[&Call]) -> Option<(i128, PossibleRange)> {
        let assume = &self.record.assume;
        if fact.quantity == Some(Quantity::Reported) {
            return reported(fact, call);
        }
        let object = self.object(fact, &[&[call], others].concat())?;
        match fact.quantity? {
            Quantity::Count => {
                let (mut least, mut most) = (0, 0);
                for other in object.before(end(call)) {
                    let by = increment(other).unwrap_or_default();
                    let is_sure = other.is_ok() && end(other) < call.invoked.index;
                    least += if is_sure || by < 0 { by } else { 0 };
                    most += if is_sure || by > 0 { by } else { 0 };
                }
                Some((count(call)?.into(), (Some(least), Some(most))))
            }
            Quantity::Total => {
                let due = match others {
                    [other] => total(other)?,
                    _ => assume.bank_total?.into(),
                };
                Some((total(call)?, (Some(due), Some(due))))
            }
            Quantity::Balance => {
                let balances = balances(call)?.iter();
                let lowest = balances.filter_map(|(_, balance)| *balance).min()?;
                Some((lowest.into(), (Some(0), None)))
            }
            Quantity::Rows => {
                let known = object.calls.iter().filter_map(|call| inserted(call));
                let known: BTreeSet<i64> = known.map(|row| row.value).collect();
                let strange = |row: &&TableRow| {
                    Some(&row.value) > known.first() && !known.contains(&row.value)
                };
                let strange = rows(call)?.iter().filter(strange).count() as i128;
                let unknown = object.before(end(call)).iter().filter(|call| {
                    matches!(call.operation, Operation::Advance { .. }) && call.is_info()
                });
                let most = Some(unknown.count() as i128);
                Some((strange, (None, most.filter(|_| !known.is_empty()))))
            }
            Quantity::LostElements => lost_elements(object, call, others),
            Quantity::Age => {
                let read = accesses(call).into_iter().next()?;
                let Access::Read(key, Some(value)) = read else {
                    return None;
                };
                let written = match self.writers(key, value).as_slice() {
                    [write] if write.is_ok() => write.completed?,
                    _ => return None,
                };
                let age = call.invoked.time.checked_sub(written.time)?;
                // The slowest clock that may have counted it.
                let rate = 1_000_000 - u128::from(assume.clock_drift_ppm.min(1_000_000));
                let allowed = assume.staleness_ms?;
                let is_over = u128::from(age) * rate > u128::from(allowed) * 1_000_000_000_000;
                let most = Some(i128::from(allowed)).filter(|_| is_over);
                Some((age.div_ceil(1_000_000).into(), (None, most)))
            }
            Quantity::Staleness => {
                let age = self.staleness(object, call, others)?.div_ceil(1_000_000);
                Some((age.into(), (None, Some(assume.staleness_ms?.into()))))
            }
            Quantity::Permits | Quantity::Releases | Quantity::Entries | Quantity::FreePermits => {
                self.amount_held(fact, object, call, others)
            }
            Quantity::Reported => None,
        }
    }

    /// For how long an answer had been outdated: it misses the first of the others, which the second
    /// shows to have taken effect. The third shows that what it returned had been written before.
    fn staleness(&self, object: &IndexedObject<'_>, read: &Call, others: &[&Call]) -> Option<u64> {
        let [missed, effect, old @ ..] = others else {
            return None;
        };
        let key = read.operation.key()?;
        let wrote = CallAccesses::of(missed).wrote(key)?;
        let has = |call: &Call, value: &Scalar| {
            let accesses = CallAccesses::of(call);
            let shows = accesses.reads(key).any(|read| read.whole.contains(value));
            call.is_ok() && (shows || accesses.wrote(key) == Some(value))
        };
        let is_shown = std::ptr::eq(*missed, *effect) || self.writers(key, wrote).len() == 1;
        let is_register = matches!(read.operation, Operation::Read { .. });
        let accesses = CallAccesses::of(read);
        let seen = accesses.reads(key).next()?.whole;
        let is_gone = |value: &Scalar| {
            let mut changes = object.changes(value).iter();
            changes.any(|call| call.operation.kind() == OperationKind::Remove && !call.is_fail())
        };
        if !has(effect, wrote) || seen.contains(wrote) || std::ptr::eq(*effect, read) {
            return None;
        }
        let from = match (is_register, seen) {
            // What came after the value that the read shows had replaced it.
            (true, []) => Some(read.invoked).filter(|_| is_shown),
            (true, [value, ..]) => {
                let old = old.first().filter(|old| !std::ptr::eq(**old, read))?;
                let is_before = has(old, value) && old.completed? < missed.invoked;
                let is_known = is_shown && is_before && self.writers(key, value).len() == 1;
                Some(read.invoked).filter(|_| is_known)
            }
            // A set or a list was read after all that it shows had been asked for.
            (false, seen) => {
                let shown: FxHashSet<&Scalar> = seen.iter().collect();
                let shown = shown.into_iter().filter(|value| !is_gone(value));
                let asked =
                    shown.filter_map(|value| Some(self.writers(key, value).first()?.invoked));
                Some(asked.fold(read.invoked, EventStamp::max)).filter(|_| !is_gone(wrote))
            }
        }?;
        from.time.checked_sub(effect.completed?.time)
    }
}

/// More elements were put into a queue before it was seen empty, and never came out, than dequeues of
/// unknown outcome can have taken by then.
fn lost_elements(
    object: &IndexedObject<'_>,
    empty: &Call,
    enqueues: &[&Call],
) -> Option<(i128, PossibleRange)> {
    let is_empty = match (&empty.operation, &empty.outcome) {
        (Operation::Dequeue { .. }, Outcome::Ok(answer)) => *answer == Answer::Value(None),
        (Operation::Drain { .. }, outcome) => matches!(outcome, Outcome::Ok(_)),
        _ => false,
    };
    let put = |call: &Call| match &call.operation {
        Operation::Enqueue { value, .. } if call.is_ok() => Some(value.clone()),
        _ => None,
    };
    let before = object.before(end(empty));
    let unknown = |kind: OperationKind| {
        let calls = before.iter().filter(move |call| call.is_info());
        calls
            .filter(move |call| call.operation.kind() == kind)
            .count()
    };
    let is_lost = |enqueue: &&Call| {
        let Some(value) = put(enqueue) else {
            return false;
        };
        let all = enqueues
            .iter()
            .filter(|call| put(call).as_ref() == Some(&value));
        let (mut enqueued, mut taken) = (0, 0);
        for call in object.changes(&value) {
            let seen = CallAccesses::of(call);
            let seen = seen.reads.iter().flat_map(|read| read.whole);
            taken += seen.filter(|seen| **seen == value).count();
            let is_before = end(call) < empty.invoked.index;
            enqueued += usize::from(is_before && put(call).is_some());
        }
        end(enqueue) < empty.invoked.index && enqueued >= taken + all.count()
    };
    let is_known = is_empty && unknown(OperationKind::Drain) == 0 && enqueues.iter().all(is_lost);
    let takers = unknown(OperationKind::Dequeue) as i128;
    is_known.then_some((enqueues.len() as i128, (None, Some(takers))))
}

/// What a node said of itself when it was asked to: a number, or how many different things.
fn reported(fact: &Fact, call: &Call) -> Option<(i128, PossibleRange)> {
    let fields = custom_answer(call)?.as_object()?.values();
    let numbers: BTreeSet<i128> = fields
        .filter_map(|field| match field.as_array() {
            Some(all) => {
                let different: BTreeSet<String> = all.iter().map(ToString::to_string).collect();
                Some(different.len() as i128)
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
