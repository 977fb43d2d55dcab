//! Objects of every type: one order of many calls, and all orders of a few.

mod effect;
mod orders;

use std::collections::BTreeSet;

use tribunal_results::{Assumptions, Call, Operation, Outcome, Scalar};

use super::index::touched;
use super::{AnomalyClaim, PreservedOrder, VerificationError, ensure, exhaustive_proof};
use effect::{ReplayState, effects, lapse, named};
use tribunal_results::verdict::proof::{FactKind, Proof};

/// The most calls of one contradiction that are tried in every order.
const CALLS_MAX: usize = 64;
/// The most other calls that may have had an effect meanwhile.
const OTHERS_MAX: usize = 512;
/// How far from the call before the next one of an order is looked for first.
const NEAR: usize = 8;

/// The end of a call that took effect for certain, or told something for certain.
fn end(call: &Call) -> Option<u64> {
    match (&call.outcome, call.completed) {
        (Outcome::Ok(_) | Outcome::Fail(_), Some(stamp)) => Some(stamp.index),
        _ => None,
    }
}

/// Whether an order explains all answers of an object's calls: each that returned is in it, none
/// after one that was only invoked when it had returned, and each finds what the ones before
/// left. Calls are named by the index of their invocation. A drain is named once for each element
/// that it took and once more when it found nothing; one of unknown end for each element; a grant
/// once more when its lease ran out.
///
/// # Errors
/// The first call that does not fit, and why.
pub fn order<'a>(
    calls: impl Iterator<Item = &'a Call>,
    order: &[u64],
    assume: &Assumptions,
) -> Result<(), String> {
    let mut all: Vec<&Call> = calls.collect();
    all.sort_unstable_by_key(|call| call.invoked.index);
    // A call with several effects may come several times.
    all.dedup_by_key(|call| call.invoked.index);
    // How many effects of each call there were; of how many, once it was met.
    let mut done: Vec<(usize, Option<usize>)> = vec![(0, None); all.len()];
    let (mut state, mut latest, mut at) = (ReplayState::default(), 0, 0);
    for index in order {
        let refuse = |why: &str| Err(format!("the call at event {index} {why}"));
        at = position(&all, *index, at);
        let found = all.get(at).filter(|call| call.invoked.index == *index);
        let (Some(call), Some((part, times))) = (found, done.get_mut(at)) else {
            return refuse("is unknown");
        };
        let parts = effects(call, assume);
        *times = Some(parts.len());
        let lapsed = || lapse(call, &all, assume).filter(|_| *part == 1);
        let (effect, from) = match parts
            .get(*part)
            .map_or_else(lapsed, |effect| Some((call.invoked.index, effect.clone())))
        {
            Some((from, effect)) => (effect, from),
            // One of unknown end may take any number of elements.
            None => match parts.last() {
                Some(last)
                    if matches!(call.operation, Operation::Drain { .. }) && end(call).is_none() =>
                {
                    (last.clone(), call.invoked.index)
                }
                _ => return refuse("had no such effect, or not so often"),
            },
        };
        let lapsed = *part >= parts.len();
        *part += 1;
        if !lapsed && end(call).is_some_and(|end| end < latest) {
            return refuse("had returned before another was invoked that comes before it");
        }
        if !state.takes(&effect, assume) {
            return refuse("does not fit what was there");
        }
        latest = latest.max(from);
    }
    let unfinished = |(call, (part, times)): &(&&Call, &(usize, Option<usize>))| {
        end(call).is_some() && *part < times.unwrap_or_else(|| effects(call, assume).len())
    };
    match all.iter().zip(&done).find(unfinished) {
        Some((call, _)) => Err(format!(
            "the call at event {} is missing, or a part of it",
            call.invoked.index
        )),
        None => Ok(()),
    }
}

/// Where the call that was invoked at an event stands, if it is there; most stand near the one before.
fn position(calls: &[&Call], index: u64, before: usize) -> usize {
    let first = before.saturating_sub(NEAR);
    let near = calls.iter().skip(first).take(2 * NEAR);
    let found = near.map(|call| call.invoked.index).position(|i| i == index);
    found.map_or_else(
        || calls.partition_point(|call| call.invoked.index < index),
        |place| first + place,
    )
}

/// Derives that no order of the calls explains their answers, whenever other calls on the same
/// objects took effect, if at all. If only the order of each client is kept, time does not matter.
///
/// # Errors
/// An order exists, or there are too many to try.
pub(super) fn contradiction(
    claim: &AnomalyClaim<'_>,
    kept: PreservedOrder,
) -> Result<Proof, VerificationError> {
    claim.at_most(CALLS_MAX)?;
    let assume = claim.assume();
    let is_timed = kept == PreservedOrder::RealTime;
    let last = claim.calls.iter().filter_map(|call| end(call)).max();
    let last = if is_timed {
        last.unwrap_or(0)
    } else {
        u64::MAX
    };
    let required = claim.calls.iter().copied().chain(claim.initial_calls());
    let values: BTreeSet<&Scalar> = required.flat_map(named).collect();
    let all = if claim.in_transactions() || !is_timed {
        joined(claim)
    } else {
        related(claim, values.iter().copied().collect())?
    };
    let mut orders = orders::ObjectOrderSearch::new(assume);
    let mut others = Vec::new();
    for &call in all.iter().filter(|call| call.invoked.index < last) {
        if !call.is_recorded() {
            orders.initialize(&effects(call, assume));
            continue;
        }
        if let Some((from, effect)) = lapse(call, &all, assume) {
            orders.optional((from, u64::MAX), effect);
        }
        let is_named = claim.names(call);
        if is_named {
            let due = end(call);
            match is_timed {
                true => orders.call(call.invoked.index, due, effects(call, assume), None),
                false => {
                    let due = due.map(|_| u64::MAX);
                    orders.call(0, due, effects(call, assume), Some(call.process));
                }
            }
        }
        // A drain of unknown outcome may have taken more than once.
        let again = matches!(call.operation, Operation::Drain { .. }) && call.is_info();
        if again || !(call.is_fail() || is_named) {
            others.push(call);
        }
    }
    for (lasted, effect) in effect::possible(&others, values, assume) {
        orders.optional(if is_timed { lasted } else { (0, u64::MAX) }, effect);
    }
    if orders.options() > OTHERS_MAX {
        return Err(VerificationError::unable(
            "too many other calls may have had an effect",
        ));
    }
    ensure(!orders.exists()?, "an order explains these calls")?;
    Ok(exhaustive_proof(FactKind::NoOrder, kept))
}

/// The calls, and all others on their object that may matter to these values.
fn related<'a>(
    claim: &AnomalyClaim<'a>,
    mut values: Vec<&'a Scalar>,
) -> Result<Vec<&'a Call>, VerificationError> {
    let object = claim.only_object()?;
    let mut known: BTreeSet<&Scalar> = values.iter().copied().collect();
    let mut related = claim.calls.clone();
    related.extend(object.initial());
    while let Some(value) = values.pop() {
        for &call in object.changes(value) {
            related.push(call);
            // What it sets depends on what it must find.
            if let Operation::Cas { from, .. } = &call.operation
                && known.insert(from)
            {
                values.push(from);
            }
        }
    }
    let is_blind = |call: &&&Call| match call.operation {
        Operation::Increment { .. } => !call.is_fail(),
        Operation::AcquirePermits { .. } | Operation::ReleasePermits { .. } => true,
        Operation::Dequeue { .. } | Operation::Pop { .. } | Operation::Drain { .. } => {
            call.is_info()
        }
        _ => false,
    };
    let blind = object.calls.iter().filter(is_blind);
    related.extend(blind.take(2 * OTHERS_MAX));
    related.sort_unstable_by_key(|call| call.invoked.index);
    related.dedup_by_key(|call| call.invoked.index);
    if related.len() > OTHERS_MAX + CALLS_MAX {
        return Err(VerificationError::unable(
            "too many other calls may have had an effect",
        ));
    }
    Ok(related)
}

/// All calls on the objects of these, and on those that transactions touch together with them.
fn joined<'a>(claim: &AnomalyClaim<'a>) -> Vec<&'a Call> {
    let history = claim.history().calls();
    let mut keys: BTreeSet<&Scalar> = claim.calls.iter().flat_map(|c| touched(c)).collect();
    loop {
        let before = keys.len();
        for call in history {
            let own = touched(call);
            if own.len() > 1 && own.iter().any(|key| keys.contains(key)) {
                keys.extend(own);
            }
        }
        if keys.len() == before {
            break;
        }
    }
    let near = |call: &&Call| touched(call).iter().any(|key| keys.contains(key));
    history.iter().filter(near).collect()
}
