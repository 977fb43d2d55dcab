//! Determines which client certainly held a lock, and when.
//!
//! A grant takes effect before its answer arrives, and a release after its invocation. So a client
//! *certainly* holds the lock only from the completion of the acquire that granted it until the
//! invocation of the release that ends it, or until the end of its lease, measured from the
//! invocation that requested it. Only an overlap of certain holds is a violation.
//!
//! [`HoldTracker`] processes the history event by event, so the verdict on a prefix is the same as
//! if the record ended there. Later events never shorten a certain hold, but a late answer to a
//! renewal can extend it. The exceptions are the other ends of a hold, which
//! `tribunal_results::history::holds` defines. Only later events show them, so a check of a growing history
//! may miss an overlap, or see one too early.

mod clocks;
mod ended_holds;
mod hold;
mod remarks;
mod tracker;

use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::proof::{
    Contradiction, Fact, FactKind, Proof, ProvenAnomaly, Quantity,
};
use tribunal_results::{Answer, Call, History, LockGrant, Nanos, Operation, Outcome, Scalar};

pub(crate) use clocks::LeaseClockDrift;
pub(crate) use ended_holds::EndedHolds;
pub(crate) use hold::LockHold;
pub(crate) use remarks::explain_overlap;
pub(crate) use tracker::{HoldChange, HoldTracker, LeaseLapse, LockHolds, ReleaseOutcome};

use crate::history::stream::CallEvent;

/// A point in the history: a time and an event index. The expiry of a lease is not an event, so it
/// gets index 0, which orders it before all events with the same time.
pub(crate) type HistoryPoint = (Nanos, u64);

pub(crate) const fn invocation_point(call: &Call) -> HistoryPoint {
    (call.invoked.time, call.invoked.index)
}

/// The completion of a call, or its invocation if the record ends first.
pub(crate) fn completion_point(call: &Call) -> HistoryPoint {
    let stamp = call.completed.unwrap_or(call.invoked);
    (stamp.time, stamp.index)
}

pub(crate) fn event_point(call: &Call, event: CallEvent) -> HistoryPoint {
    match event {
        CallEvent::Called(_) => invocation_point(call),
        CallEvent::Returned(_) => completion_point(call),
    }
}

/// Returns the fencing token, if there is one, and the lease in milliseconds from the answer to a
/// grant or a renewal.
pub(crate) fn token_and_lease(call: &Call) -> Option<(Option<u64>, u64)> {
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

pub(crate) fn call_by_index(history: &History, index: usize) -> Option<&Call> {
    history.calls().get(index)
}

/// Converts findings to anomalies with `describe`, up to the number that a verdict lists, and sorts
/// the anomalies by their end time.
pub(crate) fn describe_listed_findings<T>(
    findings: impl Iterator<Item = T>,
    describe: impl Fn(T) -> Option<ProvenAnomaly>,
) -> Vec<ProvenAnomaly> {
    let described = findings.take(ANOMALIES_LISTED_MAX).filter_map(describe);
    let mut anomalies: Vec<ProvenAnomaly> = described.collect();
    anomalies.sort_by_key(|anomaly| (anomaly.span.1, anomaly.calls.clone()));
    anomalies
}

/// A proof that several grants were all held at `time`. Each item of `held` is a grant, with the
/// re-entries and renewals that show that it lasted until then.
pub(crate) fn overlap_proof<'a>(
    held: impl IntoIterator<Item = (&'a Call, Vec<&'a Call>)>,
    time: Nanos,
) -> Proof {
    let time = Scalar::Int(i64::try_from(time).unwrap_or(i64::MAX));
    let held = held.into_iter().map(|(grant, support)| {
        let fact = Fact::new(FactKind::Held, [grant]).with(support);
        fact.values([&time])
    });
    Proof {
        contradiction: Contradiction::Overlap,
        facts: held.collect(),
    }
}

/// Builds a proof that tokens decreased: the fact `order` shows that the call `first` came after
/// the call `second`, yet `first` has the smaller token.
pub(crate) fn token_order_proof(order: Fact, first: &Call, second: &Call) -> Proof {
    Proof::cycle(vec![order, Fact::new(FactKind::Older, [first, second])])
}

/// Builds a proof that, with this release, a client had released more than it was ever granted.
pub(crate) fn excess_release_proof(history: &History, release: &Call) -> Option<Proof> {
    let (mut released, mut acquired) = (0, 0);
    let until = |call: &&Call| call.invoked.index <= release.invoked.index;
    let is_own = |call: &&Call| {
        let same = call.process == release.process && call.is_ok();
        same && call.operation.key() == release.operation.key()
    };
    for call in history.calls().iter().take_while(until).filter(is_own) {
        let granted_token = token_and_lease(call).and_then(|(token, _)| token);
        match (&call.operation, &release.operation) {
            (
                Operation::Release { token, .. },
                Operation::Release {
                    token: released_token,
                    ..
                },
            ) => {
                released += i128::from(token == released_token);
            }
            (
                Operation::Acquire { .. } | Operation::TryAcquire { .. },
                Operation::Release { token, .. },
            ) => acquired += i128::from(granted_token == Some(*token)),
            (
                Operation::ReleasePermits { permits, token, .. },
                Operation::ReleasePermits {
                    token: released_token,
                    ..
                },
            ) if token.is_none() || released_token.is_none() || token == released_token => {
                released += i128::from(*permits)
            }
            (
                Operation::AcquirePermits { permits, .. },
                Operation::ReleasePermits { token, .. },
            ) if token.is_none() || *token == granted_token => acquired += i128::from(*permits),
            _ => {}
        }
    }
    Proof::beyond(
        release,
        Quantity::Releases,
        released,
        (None, Some(acquired)),
    )
}
