//! Verifies anomalies of counters and semaphores by summing amounts over the whole history, without
//! a search.
//!
//! Such an anomaly also depends on calls that it does not list, such as all other increments of the
//! counter. The verifier looks those up in its index of the calls on each object.

use std::collections::BTreeMap;

use tribunal_results::verdict::proof::{Fact, FactKind, Proof, Quantity};
use tribunal_results::{Answer, Call, Operation, OperationKind, Outcome};

use super::answers::{counter_value, increment_amount};
use super::facts::FactCheck;
use super::index::IndexedObject;
use super::{AnomalyClaim, VerificationError, effect_deadline};

/// If an anomaly lists at least this many calls, the checker may have truncated the list, so the
/// listed calls alone need not show the violation.
const TRUNCATED_CALL_COUNT: usize = 40;

/// Proves that a counter or semaphore exceeded its bounds; `None` for calls on other objects.
pub(super) fn prove_amount_violation(
    claim: &AnomalyClaim<'_>,
) -> Option<Result<Proof, VerificationError>> {
    let object = claim.single_object().ok()?;
    match claim.calls.first()?.operation.kind() {
        OperationKind::Increment | OperationKind::Count => {
            Some(prove_count_out_of_bounds(claim, object))
        }
        OperationKind::AcquirePermits | OperationKind::ReleasePermits => {
            Some(prove_permit_excess(claim, object))
        }
        _ => None,
    }
}

/// An amount that was added (or subtracted, if negative) between two events.
#[derive(Clone, Copy)]
struct Amount {
    invoked: u64,
    completed: u64,
    by: i128,
}

impl Amount {
    fn new(call: &Call, by: i128) -> Self {
        Self {
            invoked: call.invoked.index,
            completed: effect_deadline(call),
            by,
        }
    }
}

/// Returns the amounts that `calls` add or subtract, according to `amount_of`. To keep the list
/// short, amounts of the same sign are summed if their calls have the same real-time order relative
/// to every call of the anomaly.
fn merged_call_amounts(
    claim: &AnomalyClaim<'_>,
    calls: &[&Call],
    amount_of: impl Fn(&Call) -> Option<i128>,
) -> Vec<Amount> {
    let events = claim.calls.iter();
    let mut events: Vec<u64> = events
        .flat_map(|c| [c.invoked.index, effect_deadline(c)])
        .collect();
    events.sort_unstable();
    let place = |event: u64| {
        let at = events.partition_point(|named| *named < event);
        (at, events.get(at) == Some(&event))
    };
    let mut merged: BTreeMap<_, Amount> = BTreeMap::new();
    for call in calls {
        if let Some(by) = amount_of(call) {
            let amount = Amount::new(call, by);
            let places = (place(amount.invoked), place(amount.completed), by > 0);
            let same = merged.entry(places).or_insert(Amount { by: 0, ..amount });
            same.by += by;
        }
    }
    merged.into_values().collect()
}

/// Proves that one of the anomaly's counter reads returned more than the sum of all increments that
/// may have taken effect, or less than the sum of those that definitely did.
fn prove_count_out_of_bounds(
    claim: &AnomalyClaim<'_>,
    object: &IndexedObject<'_>,
) -> Result<Proof, VerificationError> {
    let all = merged_call_amounts(claim, &object.calls, increment_amount);
    if all.iter().any(|amount| amount.by < 0) {
        return Err(VerificationError::unable(
            "the verifier does not support counters with decrements",
        ));
    }
    let to_amount = |call: &&Call| Some(Amount::new(call, increment_amount(call)?));
    let named = claim.calls.iter().chain(object.initial_calls());
    let named: Vec<Amount> = named.filter_map(to_amount).collect();
    let counts = || {
        claim
            .calls
            .iter()
            .filter_map(|c| Some((*c, i128::from(counter_value(c)?))))
    };
    let sum = |amounts: &[Amount], within: &dyn Fn(&Amount) -> bool| -> i128 {
        let within = amounts.iter().filter(|amount| within(amount));
        within.map(|amount| amount.by).sum()
    };
    let wrong = counts().find_map(|(read, seen)| {
        // The upper bound must count all increments in the history. The lower bound counts only
        // those that the anomaly lists, so that the anomaly has to contain its own evidence.
        let possible = |it: &Amount| it.invoked < effect_deadline(read);
        let certain = |it: &Amount| it.completed < read.invoked.index;
        let from_start = (sum(&named, &certain), sum(&all, &possible));
        // Each other read of the anomaly gives further bounds: its value, adjusted by the
        // increments between the two reads.
        let since_others = counts().map(|(other, base)| {
            let since = |it: &Amount| possible(it) && it.completed > other.invoked.index;
            let after = |it: &Amount| certain(it) && it.invoked > effect_deadline(other);
            let is_earlier = effect_deadline(other) < read.invoked.index;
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
    wrong.ok_or_else(|| {
        VerificationError::refuted("every counter read in the anomaly is within its bounds")
    })
}

/// Returns the number of permits that a call acquires, as a negative number if it releases them.
/// Returns `None` if the call failed, or if the permits have a lease.
fn unleased_permit_delta(call: &Call) -> Option<i128> {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_) | Outcome::Ok(Answer::Grant(_))) => None,
        (Operation::AcquirePermits { permits, .. }, _) => Some(i128::from(*permits)),
        (Operation::ReleasePermits { permits, .. }, _) => Some(-i128::from(*permits)),
        _ => None,
    }
}

/// Proves that within some time span, more permits were acquired (or released) than the semaphore
/// allows. The spans that are tried start at one of the anomaly's calls or at the start of the
/// history, and end with the anomaly's last acquire (or release).
fn prove_permit_excess(
    claim: &AnomalyClaim<'_>,
    object: &IndexedObject<'_>,
) -> Result<Proof, VerificationError> {
    if claim.assume().owned {
        return prove_owned_permit_excess(claim, object);
    }
    let leased = |call: &&Call| matches!(call.outcome, Outcome::Ok(Answer::Grant(_)));
    if object.calls.iter().any(leased) {
        return Err(VerificationError::unable(
            "the verifier does not support permits with leases",
        ));
    }
    let all = merged_call_amounts(claim, &object.calls, unleased_permit_delta);
    let to_amount = |call: &&Call| Some(Amount::new(call, unleased_permit_delta(call)?));
    let named: Vec<Amount> = claim.calls.iter().filter_map(to_amount).collect();
    let capacity = i128::from(claim.assume().permits);
    let of_kind = |acquires: bool| {
        let certain = claim.calls.iter().filter(|call| call.is_ok());
        let certain = certain.filter_map(to_amount);
        certain.filter(move |amount| (amount.by > 0) == acquires)
    };
    let excessive = |amounts: &[Amount], acquires: bool, until: u64| {
        let mut starts = claim.calls.iter().map(|call| call.invoked.index);
        let from_start = if acquires { capacity } else { 0 };
        net_permits_in_spans(amounts, acquires, &[(0, until)]) > from_start
            || starts
                .any(|since| net_permits_in_spans(amounts, acquires, &[(since, until)]) > capacity)
    };
    let in_one_span = |acquires: bool| {
        // Unless the anomaly's list of calls may be truncated, the listed calls must exceed the
        // limit by themselves.
        of_kind(acquires)
            .map(|it| it.completed)
            .max()
            .is_some_and(|until| {
                excessive(&all, acquires, until)
                    && (claim.calls.len() >= TRUNCATED_CALL_COUNT
                        || excessive(&named, acquires, until))
            })
    };
    let in_several_spans = |acquires: bool| {
        let spans = covered_spans(of_kind(acquires), &all, acquires, capacity);
        // Each span may have a net change of up to `capacity` permits. When counting releases, the
        // first span gets no such allowance, because no permits are held when the history begins.
        let ends = spans.len().saturating_sub(usize::from(!acquires));
        let at_ends = capacity * i128::try_from(ends).unwrap_or(i128::MAX);
        net_permits_in_spans(&all, acquires, &spans) > at_ends
            && net_permits_in_spans(&named, acquires, &spans) > at_ends
    };
    let is_wrong = [true, false]
        .into_iter()
        .any(|t| in_one_span(t) || in_several_spans(t));
    let last = claim.calls.iter().max_by_key(|call| effect_deadline(call));
    if let Some(last) = last.filter(|_| is_wrong) {
        let excess = Fact::beyond(
            last,
            Quantity::Permits,
            capacity + 1,
            (None, Some(capacity)),
        );
        return excess.map(Proof::impossible).ok_or_else(|| {
            VerificationError::unable("the excess permits cannot be expressed as a proof")
        });
    }
    // Only some spans were tried, so finding no excess refutes nothing.
    Err(VerificationError::unable(
        "the verifier found no time span in which too many permits were acquired or released",
    ))
}

/// Proves that clients held too many permits together, or that one released permits that it did not
/// hold.
fn prove_owned_permit_excess(
    claim: &AnomalyClaim<'_>,
    object: &IndexedObject<'_>,
) -> Result<Proof, VerificationError> {
    let check = FactCheck::new(claim.record, claim.index);
    let last = claim
        .calls
        .iter()
        .copied()
        .max_by_key(|call| effect_deadline(call));
    let last = last.ok_or_else(|| VerificationError::unable("the anomaly lists no calls"))?;
    let (quantity, others) = match last.operation.kind() {
        OperationKind::ReleasePermits => (Quantity::Releases, Vec::new()),
        _ => {
            let others = claim.calls.iter().copied();
            let others = others.filter(|call| call.event() != last.event());
            (Quantity::Permits, others.collect())
        }
    };
    let excess = Fact {
        quantity: Some(quantity),
        ..Fact::new(FactKind::TooMuch, [last])
    };
    let (amount, limits) = check
        .permit_amount_and_limit(&excess, object, last, &others)
        .ok_or_else(|| VerificationError::unable("cannot count the permits that were held"))?;
    let proof = Proof::beyond(last, quantity, amount, limits).map(|proof| proof.with(others));
    proof.ok_or_else(|| VerificationError::refuted("the number of permits is within the limit"))
}

/// Returns a lower bound on the net number of permits acquired in `spans`: those definitely
/// acquired within the spans, minus those possibly released during them. If `acquires` is false,
/// returns the same bound for the net number of permits released.
fn net_permits_in_spans(amounts: &[Amount], acquires: bool, spans: &[(u64, u64)]) -> i128 {
    let sign = if acquires { 1 } else { -1 };
    let counts = |it: &&Amount| {
        let mut spans = spans.iter();
        if it.by * sign > 0 {
            spans.any(|(from, until)| it.invoked >= *from && it.completed <= *until)
        } else {
            spans.any(|(from, until)| it.invoked < *until && it.completed > *from)
        }
    };
    let counted = amounts.iter().filter(counts);
    counted.map(|amount| amount.by * sign).sum()
}

/// Returns the ranges of event indices that the anomaly's acquires cover, or its releases if
/// `acquires` is false.
///
/// The caller allows a net change of `capacity` permits per span, so fewer spans give a tighter
/// bound. Two spans are therefore joined if the opposite operations between them (releases between
/// acquires, or vice versa) total fewer than `capacity` permits.
fn covered_spans(
    certain: impl Iterator<Item = Amount>,
    all: &[Amount],
    acquires: bool,
    capacity: i128,
) -> Vec<(u64, u64)> {
    let mut spans: Vec<(u64, u64)> = certain.map(|it| (it.invoked, it.completed)).collect();
    spans.sort_unstable();
    let against = |from: u64, until: u64| -> i128 {
        let against = all.iter().filter(|it| (it.by > 0) != acquires);
        let inside = against.filter(|it| it.invoked >= from && it.completed <= until);
        inside.map(|amount| amount.by.abs()).sum()
    };
    let mut joined: Vec<(u64, u64)> = Vec::new();
    // Start with an empty span at the beginning of the history, where no permits are held and so
    // none can be released.
    if !acquires {
        joined.push((0, 0));
    }
    for (from, until) in spans {
        match joined.last_mut() {
            Some(last) if from <= last.1 || against(last.1, from) < capacity => {
                last.1 = last.1.max(until);
            }
            _ => joined.push((from, until)),
        }
    }
    joined
}
