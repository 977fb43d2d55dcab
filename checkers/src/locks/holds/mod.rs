//! Which client certainly held a lock, and when.
//!
//! A grant takes effect before its answer arrives, and a release after its invocation. So a client
//! *certainly* holds the lock only from the completion of the acquire that granted it until the
//! invocation of the release that ends it, or until the end of its lease, measured from the
//! invocation that requested it. Only certain holds that overlap are a contradiction.
//!
//! [`HoldTracker`] processes the history event by event. So the verdict on a prefix is the same as if the
//! record ended there. Later events never shorten a certain hold; a late answer to a renewal can
//! extend it.

mod book;
mod clocks;
mod hold;
mod past;

use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::proof::{
    Contradiction, Fact, FactKind, Proof, ProvenAnomaly, Quantity,
};
use tribunal_results::{Answer, Call, History, LockGrant, Nanos, Operation, Outcome, Scalar};

pub(crate) use book::{HoldChange, HoldTracker, LeaseLapse, LockHolds, ReleaseOutcome};
pub(crate) use clocks::LeaseClockDrift;
pub(crate) use hold::LockHold;
pub(crate) use past::EndedHolds;

use crate::history::stream::CallEvent;

/// The time and index of an event. An end of a lease comes before all events of its nanosecond.
pub(crate) type HistoryPoint = (Nanos, u64);

pub(crate) const fn invoked(call: &Call) -> HistoryPoint {
    (call.invoked.time, call.invoked.index)
}

/// When a call ended; when it was invoked if the record ends first.
pub(crate) fn ended(call: &Call) -> HistoryPoint {
    let stamp = call.completed.unwrap_or(call.invoked);
    (stamp.time, stamp.index)
}

pub(crate) fn now(call: &Call, moment: CallEvent) -> HistoryPoint {
    match moment {
        CallEvent::Called(_) => invoked(call),
        CallEvent::Returned(_) => ended(call),
    }
}

/// The token and the lease of the lock that a call was granted or renewed, as far as it has any.
pub(crate) fn granted(call: &Call) -> Option<(Option<u64>, u64)> {
    let entry = matches!(
        call.operation,
        Operation::Acquire { .. } | Operation::TryAcquire { .. }
    );
    match &call.outcome {
        Outcome::Ok(Answer::Grant(grant)) => Some((grant.fencing(), grant.lease_ms)),
        Outcome::Ok(Answer::Done) if entry => Some((None, LockGrant::UNLIMITED)),
        _ => None,
    }
}

pub(crate) fn call(history: &History, place: usize) -> Option<&Call> {
    history.calls().get(place)
}

/// The first anomalies in words. `tell` gets them in the order in which they were found.
pub(crate) fn told<T>(
    found: impl Iterator<Item = T>,
    tell: impl Fn(T) -> Option<ProvenAnomaly>,
) -> Vec<ProvenAnomaly> {
    let told = found.take(ANOMALIES_LISTED_MAX).filter_map(tell);
    let mut anomalies: Vec<ProvenAnomaly> = told.collect();
    anomalies.sort_by_key(|anomaly| (anomaly.span.1, anomaly.calls.clone()));
    anomalies
}

/// That these grants were all held at a time, each with the calls that kept it.
pub(crate) fn overlap_proof<'a>(
    held: impl IntoIterator<Item = (&'a Call, Vec<&'a Call>)>,
    time: Nanos,
) -> Proof {
    let time = Scalar::Int(i64::try_from(time).unwrap_or(i64::MAX));
    let held = held.into_iter().map(|(grant, kept)| {
        let fact = Fact::new(FactKind::Held, [grant]).with(kept);
        fact.values([&time])
    });
    Proof {
        contradiction: Contradiction::Overlap,
        facts: held.collect(),
    }
}

/// That the first has a smaller token, although that order of the two holds.
pub(crate) fn token_order_proof(order: Fact, first: &Call, then: &Call) -> Proof {
    Proof::cycle(vec![order, Fact::new(FactKind::Older, [first, then])])
}

/// That a client gave back more than it had been granted, by all answers up to this one.
pub(crate) fn excess_proof(history: &History, release: &Call) -> Option<Proof> {
    let (mut given, mut taken) = (0, 0);
    let until = |call: &&Call| call.invoked.index <= release.invoked.index;
    let is_own = |call: &&Call| {
        let same = call.process == release.process && call.is_ok();
        same && call.operation.key() == release.operation.key()
    };
    for call in history.calls().iter().take_while(until).filter(is_own) {
        let got = granted(call).and_then(|(token, _)| token);
        match (&call.operation, &release.operation) {
            (Operation::Release { token, .. }, Operation::Release { token: of, .. }) => {
                given += i128::from(token == of);
            }
            (
                Operation::Acquire { .. } | Operation::TryAcquire { .. },
                Operation::Release { token, .. },
            ) => taken += i128::from(got == Some(*token)),
            (
                Operation::ReleasePermits { permits, token, .. },
                Operation::ReleasePermits { token: of, .. },
            ) if token.is_none() || of.is_none() || token == of => given += i128::from(*permits),
            (
                Operation::AcquirePermits { permits, .. },
                Operation::ReleasePermits { token, .. },
            ) if token.is_none() || *token == got => taken += i128::from(*permits),
            _ => {}
        }
    }
    Proof::beyond(release, Quantity::Releases, given, (None, Some(taken)))
}
