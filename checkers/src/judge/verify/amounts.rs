//! Counters and semaphores without order: amounts are added up again over the whole history.
//!
//! Such calls contradict each other because of how many others there were, which are looked up, not
//! named.

use std::collections::BTreeMap;

use tribunal_results::verdict::proof::{Fact, FactKind, Proof, Quantity};
use tribunal_results::{Answer, Call, Operation, OperationKind, Outcome};

use super::facts::FactCheck;
use super::index::IndexedObject;
use super::quantities::{count, increment};
use super::{AnomalyClaim, VerificationError, end};

/// If a contradiction names this many calls, it may need others that it does not name.
const NAMED_MAX: usize = 40;

/// Derives a contradiction between calls on one counter or semaphore; `None` of others.
pub(super) fn contradiction(claim: &AnomalyClaim<'_>) -> Option<Result<Proof, VerificationError>> {
    let object = claim.only_object().ok()?;
    match claim.calls.first()?.operation.kind() {
        OperationKind::Increment | OperationKind::Count => Some(counted(claim, object)),
        OperationKind::AcquirePermits | OperationKind::ReleasePermits => Some(held(claim, object)),
        _ => None,
    }
}

/// How much was added (or taken, if negative) between two events.
#[derive(Clone, Copy)]
struct Amount {
    called: u64,
    ended: u64,
    by: i128,
}

impl Amount {
    fn of(call: &Call, by: i128) -> Self {
        Self {
            called: call.invoked.index,
            ended: end(call),
            by,
        }
    }
}

/// The amounts of all calls on an object. Those that lie between the same events of the named
/// calls count as one, since they are compared with no others.
fn amounts(
    claim: &AnomalyClaim<'_>,
    all: &[&Call],
    by: impl Fn(&Call) -> Option<i128>,
) -> Vec<Amount> {
    let events = claim.calls.iter();
    let mut events: Vec<u64> = events.flat_map(|c| [c.invoked.index, end(c)]).collect();
    events.sort_unstable();
    let place = |event: u64| {
        let at = events.partition_point(|named| *named < event);
        (at, events.get(at) == Some(&event))
    };
    let mut merged: BTreeMap<_, Amount> = BTreeMap::new();
    for call in all {
        if let Some(by) = by(call) {
            let amount = Amount::of(call, by);
            let places = (place(amount.called), place(amount.ended), by > 0);
            let same = merged.entry(places).or_insert(Amount { by: 0, ..amount });
            same.by += by;
        }
    }
    merged.into_values().collect()
}

/// A count that is higher than was possible, or lower than was certain.
fn counted(
    claim: &AnomalyClaim<'_>,
    object: &IndexedObject<'_>,
) -> Result<Proof, VerificationError> {
    let all = amounts(claim, &object.calls, increment);
    if all.iter().any(|amount| amount.by < 0) {
        return Err(VerificationError::unable(
            "a counter that falls is not counted again",
        ));
    }
    let added = |call: &&Call| Some(Amount::of(call, increment(call)?));
    let named = claim.calls.iter().chain(object.initial());
    let named: Vec<Amount> = named.filter_map(added).collect();
    let counts = || {
        claim
            .calls
            .iter()
            .filter_map(|c| Some((*c, i128::from(count(c)?))))
    };
    let sum = |of: &[Amount], within: &dyn Fn(&Amount) -> bool| -> i128 {
        let within = of.iter().filter(|amount| within(amount));
        within.map(|amount| amount.by).sum()
    };
    let wrong = counts().find_map(|(read, seen)| {
        let possible = |it: &Amount| it.called < end(read);
        let certain = |it: &Amount| it.ended < read.invoked.index;
        let from_start = (sum(&named, &certain), sum(&all, &possible));
        // What another read returned limits this one, too.
        let since_others = counts().map(|(other, base)| {
            let since = |it: &Amount| possible(it) && it.ended > other.invoked.index;
            let after = |it: &Amount| certain(it) && it.called > end(other);
            let is_earlier = end(other) < read.invoked.index;
            let least = if is_earlier {
                base + sum(&named, &after)
            } else {
                0
            };
            (Some(other), (least, base + sum(&all, &since)))
        });
        let limits = [(None, from_start)].into_iter().chain(since_others);
        let beyond = |(other, (least, most))| {
            let limits = (Some(least), Some(most));
            Some(Fact::beyond(read, Quantity::Count, seen, limits)?.and(other))
        };
        limits.filter_map(beyond).next().map(Proof::impossible)
    });
    wrong.ok_or_else(|| VerificationError::refuted("every named count was possible"))
}

/// How many permits a call takes, or gives back if negative; `None` if it has a lease.
fn permits(call: &Call) -> Option<i128> {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_) | Outcome::Ok(Answer::Grant(_))) => None,
        (Operation::AcquirePermits { permits, .. }, _) => Some(i128::from(*permits)),
        (Operation::ReleasePermits { permits, .. }, _) => Some(-i128::from(*permits)),
        _ => None,
    }
}

/// A span in which more permits were taken, or given back, than was possible. It begins with a
/// named call or with the history, and ends with the last named call of that kind.
fn held(claim: &AnomalyClaim<'_>, object: &IndexedObject<'_>) -> Result<Proof, VerificationError> {
    if claim.assume().owned {
        return held_by_owners(claim, object);
    }
    let leased = |call: &&Call| matches!(call.outcome, Outcome::Ok(Answer::Grant(_)));
    if object.calls.iter().any(leased) {
        return Err(VerificationError::unable(
            "permits with leases are not counted again",
        ));
    }
    let all = amounts(claim, &object.calls, permits);
    let moved = |call: &&Call| Some(Amount::of(call, permits(call)?));
    let named: Vec<Amount> = claim.calls.iter().filter_map(moved).collect();
    let most = i128::from(claim.assume().permits);
    let of_kind = |takes: bool| {
        let certain = claim.calls.iter().filter(|call| call.is_ok());
        let certain = certain.filter_map(moved);
        certain.filter(move |amount| (amount.by > 0) == takes)
    };
    let excessive = |of: &[Amount], takes: bool, until: u64| {
        let mut starts = claim.calls.iter().map(|call| call.invoked.index);
        let from_start = if takes { most } else { 0 };
        surplus(of, takes, &[(0, until)]) > from_start
            || starts.any(|since| surplus(of, takes, &[(since, until)]) > most)
    };
    let in_one = |takes: bool| {
        // A few calls must be too many by themselves; of many, only some are named.
        of_kind(takes)
            .map(|it| it.ended)
            .max()
            .is_some_and(|until| {
                excessive(&all, takes, until)
                    && (claim.calls.len() >= NAMED_MAX || excessive(&named, takes, until))
            })
    };
    let in_several = |takes: bool| {
        let spans = spans(of_kind(takes), &all, takes, most);
        // Nobody holds a permit at the beginning.
        let ends = spans.len().saturating_sub(usize::from(!takes));
        let at_ends = most * i128::try_from(ends).unwrap_or(i128::MAX);
        surplus(&all, takes, &spans) > at_ends && surplus(&named, takes, &spans) > at_ends
    };
    let is_wrong = [true, false]
        .into_iter()
        .any(|t| in_one(t) || in_several(t));
    let last = claim.calls.iter().max_by_key(|call| end(call));
    if let Some(last) = last.filter(|_| is_wrong) {
        let excess = Fact::beyond(last, Quantity::Permits, most + 1, (None, Some(most)));
        return excess
            .map(Proof::impossible)
            .ok_or_else(|| VerificationError::unable("the excess cannot be stated"));
    }
    Err(VerificationError::unable(
        "no named span has too many permits",
    ))
}

/// Permits that clients held together, or that one gave back without holding them.
fn held_by_owners(
    claim: &AnomalyClaim<'_>,
    object: &IndexedObject<'_>,
) -> Result<Proof, VerificationError> {
    let check = FactCheck::new(claim.record, claim.index);
    let last = claim.calls.iter().copied().max_by_key(|call| end(call));
    let last = last.ok_or_else(|| VerificationError::unable("no call is named"))?;
    let (quantity, others) = match last.operation.kind() {
        OperationKind::ReleasePermits => (Quantity::Releases, Vec::new()),
        _ => {
            let others = claim.calls.iter().copied();
            let others = others.filter(|call| call.event() != last.event());
            (Quantity::Permits, others.collect())
        }
    };
    let asked = Fact {
        quantity: Some(quantity),
        ..Fact::new(FactKind::TooMuch, [last])
    };
    let (amount, limits) = check
        .amount_held(&asked, object, last, &others)
        .ok_or_else(|| VerificationError::unable("the permits cannot be counted"))?;
    let proof = Proof::beyond(last, quantity, amount, limits).map(|proof| proof.with(others));
    proof.ok_or_else(|| VerificationError::refuted("no permit is too many"))
}

/// How many more permits were certainly taken (or given back) within one of these spans than were
/// possibly given back (or taken) during any of them.
fn surplus(amounts: &[Amount], takes: bool, spans: &[(u64, u64)]) -> i128 {
    let sign = if takes { 1 } else { -1 };
    let counts = |it: &&Amount| {
        let mut spans = spans.iter();
        if it.by * sign > 0 {
            spans.any(|(from, until)| it.called >= *from && it.ended <= *until)
        } else {
            spans.any(|(from, until)| it.called < *until && it.ended > *from)
        }
    };
    let counted = amounts.iter().filter(counts);
    counted.map(|amount| amount.by * sign).sum()
}

/// The spans that the named calls of a kind certainly fill. Two of them are joined if fewer
/// permits moved the other way in between than may be held at the end of a span.
fn spans(
    certain: impl Iterator<Item = Amount>,
    all: &[Amount],
    takes: bool,
    most: i128,
) -> Vec<(u64, u64)> {
    let mut spans: Vec<(u64, u64)> = certain.map(|it| (it.called, it.ended)).collect();
    spans.sort_unstable();
    let against = |from: u64, until: u64| -> i128 {
        let against = all.iter().filter(|it| (it.by > 0) != takes);
        let inside = against.filter(|it| it.called >= from && it.ended <= until);
        inside.map(|amount| amount.by.abs()).sum()
    };
    let mut joined: Vec<(u64, u64)> = Vec::new();
    // Nobody holds a permit at the beginning, so none can be given back.
    if !takes {
        joined.push((0, 0));
    }
    for (from, until) in spans {
        match joined.last_mut() {
            Some(last) if from <= last.1 || against(last.1, from) < most => {
                last.1 = last.1.max(until);
            }
            _ => joined.push((from, until)),
        }
    }
    joined
}
