//! Verifies orders of calls on objects of any data type. It either checks one given order of many
//! calls, or searches all orders of the few calls of an anomaly.

mod effect;
mod orders;

use std::collections::BTreeSet;

use tribunal_results::{Assumptions, Call, Operation, Outcome, Scalar};

use super::index::touched_keys;
use super::{AnomalyClaim, PreservedOrder, VerificationError, exhaustive_proof, refute_unless};
use effect::{ReplayState, call_effects, lease_expiry, mentioned_values};
use tribunal_results::verdict::proof::{FactKind, Proof};

/// The maximum number of an anomaly's calls in an exhaustive search.
const CALLS_MAX: usize = 64;
/// The maximum number of calls outside the anomaly whose possible effects the exhaustive search
/// considers.
const OTHERS_MAX: usize = 512;
/// When looking up a call, this many positions on each side of the previously found call are
/// scanned before falling back to a binary search.
const SCAN_RADIUS: usize = 8;

/// The completion event of a call with a definite outcome.
fn definite_return_index(call: &Call) -> Option<u64> {
    match (&call.outcome, call.completed) {
        (Outcome::Ok(_) | Outcome::Fail(_), Some(stamp)) => Some(stamp.index),
        _ => None,
    }
}

/// Checks that an order is a linearization of an object's calls: it contains every completed call,
/// respects real time, and explains every answer.
///
/// `order` lists calls by their invocation index. A drain occurs once per element, and once more
/// for finding the queue empty unless it is indeterminate. A grant occurs once more when its lease
/// expires.
///
/// # Errors
/// The first call that does not fit, with the reason.
pub fn object_order<'a>(
    calls: impl Iterator<Item = &'a Call>,
    order: &[u64],
    assume: &Assumptions,
) -> Result<(), String> {
    let mut sorted: Vec<&Call> = calls.collect();
    sorted.sort_unstable_by_key(|call| call.invoked.index);
    // Remove duplicates, since `calls` may yield a call once for each of its effects.
    sorted.dedup_by_key(|call| call.invoked.index);
    // For each call: how many of its effects have been replayed, and how many it has in total. The
    // total is `None` until the call first occurs in `order`.
    let mut done: Vec<(usize, Option<usize>)> = vec![(0, None); sorted.len()];
    let (mut state, mut latest, mut at) = (ReplayState::default(), 0, 0);
    for index in order {
        let refuse = |reason: &str| Err(format!("the call at event {index} {reason}"));
        at = find_call_position(&sorted, *index, at);
        let candidate = sorted.get(at).filter(|call| call.invoked.index == *index);
        let (Some(call), Some((part, times))) = (candidate, done.get_mut(at)) else {
            return refuse("is not in the history");
        };
        let parts = call_effects(call, assume);
        *times = Some(parts.len());
        let expired = || lease_expiry(call, &sorted, assume).filter(|_| *part == 1);
        let (effect, from) = match parts
            .get(*part)
            .map_or_else(expired, |effect| Some((call.invoked.index, effect.clone())))
        {
            Some((from, effect)) => (effect, from),
            // An indeterminate drain may remove any number of elements.
            None => match parts.last() {
                Some(last)
                    if matches!(call.operation, Operation::Drain { .. })
                        && definite_return_index(call).is_none() =>
                {
                    (last.clone(), call.invoked.index)
                }
                _ => return refuse("occurs in the order more often than it can take effect"),
            },
        };
        let expired = *part >= parts.len();
        *part += 1;
        // Real time is respected if no call completed before the latest invocation ordered so far.
        if !expired && definite_return_index(call).is_some_and(|definite_end| definite_end < latest)
        {
            return refuse("is ordered after a call that was invoked after it had returned");
        }
        if !state.apply(&effect, assume) {
            return refuse("contradicts the state of the object");
        }
        latest = latest.max(from);
    }
    let unfinished = |(call, (part, times)): &(&&Call, &(usize, Option<usize>))| {
        definite_return_index(call).is_some()
            && *part < times.unwrap_or_else(|| call_effects(call, assume).len())
    };
    match sorted.iter().zip(&done).find(unfinished) {
        Some((call, _)) => Err(format!(
            "the call at event {} is missing from the order, in whole or in part",
            call.invoked.index
        )),
        None => Ok(()),
    }
}

/// The position in `calls` of the call that was invoked at event `index`, or its insertion point if
/// there is no such call. The search starts around `previous_position`, since the call is usually
/// close to it.
fn find_call_position(calls: &[&Call], index: u64, previous_position: usize) -> usize {
    let first = previous_position.saturating_sub(SCAN_RADIUS);
    let near = calls.iter().skip(first).take(2 * SCAN_RADIUS);
    let candidate = near.map(|call| call.invoked.index).position(|i| i == index);
    candidate.map_or_else(
        || calls.partition_point(|call| call.invoked.index < index),
        |place| first + place,
    )
}

/// Proves that no order of the anomaly's calls explains their results, no matter whether or when
/// other calls on the same objects took effect. Real time is ignored unless `preserved` requires
/// it.
///
/// # Errors
/// If an order exists, or there are too many to try.
pub(super) fn prove_no_object_order(
    claim: &AnomalyClaim<'_>,
    preserved: PreservedOrder,
) -> Result<Proof, VerificationError> {
    claim.ensure_call_limit(CALLS_MAX)?;
    let assume = claim.assume();
    let is_timed = preserved == PreservedOrder::RealTime;
    // If real time is preserved, a call that was invoked after all of the anomaly's calls had
    // completed cannot explain any of their answers.
    let last = claim
        .calls
        .iter()
        .copied()
        .filter_map(definite_return_index)
        .max();
    let last = if is_timed {
        last.unwrap_or(0)
    } else {
        u64::MAX
    };
    let required = claim.calls.iter().copied().chain(claim.initial_calls());
    let values: BTreeSet<&Scalar> = required.flat_map(mentioned_values).collect();
    let candidates = if claim.objects_used_in_txns() || !is_timed {
        connected_calls(claim)
    } else {
        related_calls(claim, values.iter().copied().collect())?
    };
    let mut orders = orders::ObjectOrderSearch::new(assume);
    let mut others = Vec::new();
    for &call in candidates.iter().filter(|call| call.invoked.index < last) {
        if !call.is_recorded() {
            orders.apply_initial_effects(&call_effects(call, assume));
            continue;
        }
        if let Some((from, effect)) = lease_expiry(call, &candidates, assume) {
            orders.add_optional_effect((from, u64::MAX), effect);
        }
        // The order must explain the calls that the anomaly lists. All other calls are optional.
        // That can only make an order easier to find, so a failed search is a sound proof.
        let is_named = claim.contains_call(call);
        if is_named {
            require_call(&mut orders, call, assume, is_timed);
        }
        // An indeterminate drain may have removed more than one element.
        let can_repeat = matches!(call.operation, Operation::Drain { .. }) && call.is_info();
        if can_repeat || !(call.is_fail() || is_named) {
            others.push(call);
        }
    }
    for (interval, effect) in effect::optional_effects(&others, values, assume) {
        orders.add_optional_effect(if is_timed { interval } else { (0, u64::MAX) }, effect);
    }
    if orders.optional_count() > OTHERS_MAX {
        return Err(VerificationError::unable(
            "too many calls outside the anomaly may affect its objects",
        ));
    }
    refute_unless(
        !orders.has_valid_order()?,
        "there is an order of the listed calls that explains all their results",
    )?;
    Ok(exhaustive_proof(FactKind::NoOrder, preserved))
}

/// Adds one of the anomaly's calls to the search. If `respects_real_time` is set, the call must
/// take effect between its invocation and its completion. Otherwise it only has to follow the
/// earlier calls of its client.
fn require_call<'a>(
    search: &mut orders::ObjectOrderSearch<'a>,
    call: &'a Call,
    assume: &Assumptions,
    respects_real_time: bool,
) {
    let due = definite_return_index(call);
    let effects = call_effects(call, assume);
    if respects_real_time {
        search.add_required_call(call.invoked.index, due, effects, None);
    } else {
        search.add_required_call(0, due.map(|_| u64::MAX), effects, Some(call.process));
    }
}

/// The anomaly's calls, and all other calls on their object that may affect these values.
fn related_calls<'a>(
    claim: &AnomalyClaim<'a>,
    mut values: Vec<&'a Scalar>,
) -> Result<Vec<&'a Call>, VerificationError> {
    let object = claim.single_object()?;
    let mut known: BTreeSet<&Scalar> = values.iter().copied().collect();
    let mut related = claim.calls.clone();
    related.extend(object.initial_calls());
    while let Some(value) = values.pop() {
        for &call in object.calls_changing(value) {
            related.push(call);
            // Whether a compare-and-set can write depends on the writers of its expected value.
            if let Operation::Cas { from, .. } = &call.operation
                && known.insert(from)
            {
                values.push(from);
            }
        }
    }
    // Increments, permit operations and indeterminate removals are not indexed by any value, but
    // they may still affect the results of the anomaly's calls.
    let has_unknown_value = |call: &&&Call| match call.operation {
        Operation::Increment { .. } => !call.is_fail(),
        Operation::AcquirePermits { .. } | Operation::ReleasePermits { .. } => true,
        Operation::Dequeue { .. } | Operation::Pop { .. } | Operation::Drain { .. } => {
            call.is_info()
        }
        _ => false,
    };
    let unknown = object.calls.iter().filter(has_unknown_value);
    related.extend(unknown.take(2 * OTHERS_MAX));
    related.sort_unstable_by_key(|call| call.invoked.index);
    related.dedup_by_key(|call| call.invoked.index);
    if related.len() > OTHERS_MAX + CALLS_MAX {
        return Err(VerificationError::unable(
            "too many calls outside the anomaly may affect its objects",
        ));
    }
    Ok(related)
}

/// All calls on the anomaly's objects, and on objects that transactions connect to them.
fn connected_calls<'a>(claim: &AnomalyClaim<'a>) -> Vec<&'a Call> {
    let history = claim.history().calls();
    // Grow the set of keys until no transaction links it to another key.
    let mut keys: BTreeSet<&Scalar> = claim.calls.iter().flat_map(|c| touched_keys(c)).collect();
    loop {
        let before = keys.len();
        for call in history {
            let own = touched_keys(call);
            if own.len() > 1 && own.iter().any(|key| keys.contains(key)) {
                keys.extend(own);
            }
        }
        if keys.len() == before {
            break;
        }
    }
    let near = |call: &&Call| touched_keys(call).iter().any(|key| keys.contains(key));
    history.iter().filter(near).collect()
}
