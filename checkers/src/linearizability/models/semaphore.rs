//! The semaphore model. A mutex is a semaphore with one permit.
//!
//! If owners matter, only the process that holds permits can release them; otherwise every process
//! can.
//!
//! Permits with a lease may expire once the lease is over according to the history's timestamps,
//! allowing for the assumed clock drift. The expiry is modelled as an additional indeterminate
//! operation. That operation may also free permits that the same owner acquired later, so the model
//! can miss a violation, but never reports a false one.
//!
//! An owner may not notice that its lease expired, so releasing expired permits succeeds and has no
//! effect.

use std::collections::BTreeMap;

use tribunal_results::{Answer, Assumptions, Call, EventStamp, Nanos, Operation, Outcome};

use super::{CallGroup, DataType, ModelledObject};
use crate::linearizability::model::{CallStep, Model, TimedStep};

/// A semaphore operation. Its fields are the owner (0 if owners do not matter) and the number of
/// permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SemaphoreStep {
    Acquire(u64, u32),
    /// The permits were granted, but their lease had expired when the call returned.
    AcquireExpired(u64, u32),
    Release(u64, u32),
    /// The lease of these permits expired: those that the owner has not released are free again.
    Expire(u64, u32),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct OwnerPermits {
    held: u32,
    /// Permits that expired before the owner released them.
    expired: u32,
}

pub(crate) struct SemaphoreModel {
    permits: u32,
    /// Whether enough permits were acquired that the history could reveal a violation: see
    /// [`CallGroup::is_contended`].
    contended: bool,
}

impl Model for SemaphoreModel {
    type State = BTreeMap<u64, OwnerPermits>;
    type Step = SemaphoreStep;

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn apply(&self, state: &Self::State, step: &SemaphoreStep) -> Option<Self::State> {
        let mut after = state.clone();
        match *step {
            SemaphoreStep::Acquire(owner, permits)
            | SemaphoreStep::AcquireExpired(owner, permits) => {
                // Even if the lease had expired by the time the acquire returned, enough permits
                // must have been free when it was granted.
                let held: u64 = state.values().map(|account| u64::from(account.held)).sum();
                if held + u64::from(permits) > u64::from(self.permits) {
                    return None;
                }
                let account = after.entry(owner).or_default();
                match step {
                    SemaphoreStep::AcquireExpired(..) => {
                        account.expired = account.expired.saturating_add(permits)
                    }
                    _ => account.held += permits,
                }
            }
            SemaphoreStep::Release(owner, permits) => {
                let account = after.get_mut(&owner)?;
                // Count a release against held permits first and expired ones second, since that
                // frees the most permits.
                let held = account.held.min(permits);
                account.held -= held;
                account.expired = account.expired.checked_sub(permits - held)?;
                // Remove owners without permits, so that equivalent states compare equal.
                if *account == OwnerPermits::default() {
                    after.remove(&owner);
                }
            }
            SemaphoreStep::Expire(owner, permits) => {
                if let Some(account) = after.get_mut(&owner) {
                    let expired = account.held.min(permits);
                    account.held -= expired;
                    account.expired = account.expired.saturating_add(expired);
                }
            }
        }
        Some(after)
    }

    fn weight(&self, state: &Self::State) -> usize {
        size_of_val(state) + 40 * state.len()
    }
}

impl DataType for SemaphoreModel {
    fn is_evidence(&self, step: &SemaphoreStep) -> bool {
        self.contended
            && matches!(
                step,
                SemaphoreStep::Acquire(..) | SemaphoreStep::AcquireExpired(..)
            )
    }
}

fn to_semaphore_step(call: &Call, assume: &Assumptions) -> Option<SemaphoreStep> {
    let owner = if assume.owned { call.process } else { 0 };
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_)) => None,
        (Operation::AcquirePermits { permits, .. }, _) if *permits > 0 => {
            match earliest_lease_end(call, assume).zip(call.completed) {
                Some((expires_at, completion)) if expires_at <= completion.time => {
                    Some(SemaphoreStep::AcquireExpired(owner, *permits))
                }
                _ => Some(SemaphoreStep::Acquire(owner, *permits)),
            }
        }
        (Operation::ReleasePermits { permits, .. }, _) if *permits > 0 => {
            Some(SemaphoreStep::Release(owner, *permits))
        }
        _ => None,
    }
}

pub(crate) fn build_semaphore_object<'a>(
    group: &CallGroup<'a>,
    assume: &Assumptions,
) -> ModelledObject<'a, SemaphoreModel> {
    let mut entries = Vec::new();
    let calls = group.calls();
    let stamps = sorted_event_stamps(&calls);
    for call in calls {
        let Some(step) = to_semaphore_step(call, assume) else {
            continue;
        };
        entries.push(CallStep::new(call, step, SCALE));
        entries.extend(expiry_step(&stamps, call, step, assume));
    }
    let model = SemaphoreModel {
        permits: assume.permits,
        contended: group.is_contended(assume),
    };
    ModelledObject {
        scale: SCALE,
        ..ModelledObject::new(group.display_name(), group.key(), model, entries)
    }
}

/// The number of time units per event. The extra unit just before each event is the instant at
/// which leases can expire.
const SCALE: u64 = 2;

/// Returns the indeterminate step in which the permits of this call expire. It can take effect from
/// just before the first event after the end of the lease.
fn expiry_step<'a>(
    stamps: &[EventStamp],
    call: &'a Call,
    step: SemaphoreStep,
    assume: &Assumptions,
) -> Option<CallStep<'a, SemaphoreStep>> {
    let SemaphoreStep::Acquire(owner, permits) = step else {
        return None;
    };
    let expires_at = earliest_lease_end(call, assume)?;
    let from = stamps.get(stamps.partition_point(|stamp| stamp.time < expires_at))?;
    Some(CallStep {
        call,
        op: TimedStep::new(
            from.index.saturating_mul(SCALE).saturating_sub(1),
            None,
            SemaphoreStep::Expire(owner, permits),
        ),
    })
}

/// The earliest time, by the clock of the record, at which the lease of a grant may be over.
fn earliest_lease_end(call: &Call, assume: &Assumptions) -> Option<Nanos> {
    let Outcome::Ok(Answer::Grant(grant)) = &call.outcome else {
        return None;
    };
    // The lease cannot start before the invocation. Shorten it by the drift and by 1 ms, so that it
    // is never assumed to last longer than it did.
    let nanos = u128::from(grant.lease_ms) * 1_000_000;
    let rate_ppm = 1_000_000 - u128::from(assume.clock_drift_ppm.min(1_000_000));
    let lease = u64::try_from(nanos * rate_ppm / 1_000_000).unwrap_or(u64::MAX);
    let margin = lease.saturating_sub(1_000_000);
    Some(call.invoked.time.saturating_add(margin))
}

fn sorted_event_stamps(calls: &[&Call]) -> Vec<EventStamp> {
    let mut stamps: Vec<EventStamp> = calls
        .iter()
        .flat_map(|call| [Some(call.invoked), call.completed])
        .flatten()
        .collect();
    stamps.sort_unstable();
    stamps
}
