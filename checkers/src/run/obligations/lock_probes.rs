//! The calls of a lock's probe. It acquires the lock, invokes each operation of a holder that is still
//! owed, and releases the lock.

use tribunal_results::{Answer, LockGrant, Operation, OperationKind, Outcome, Scalar};

use super::locks::Lock;
use super::obligation::CompletedCall;
use super::tracker::ProgressTracker;

fn is_owed(kind: OperationKind, tracker: &ProgressTracker) -> bool {
    tracker
        .owed
        .operations
        .is_owed(kind.name(), &tracker.stalls)
}

/// Whether another probe would invoke a kind of operation that is owed.
pub(super) fn has_owed_operations(tracker: &ProgressTracker) -> bool {
    use OperationKind::{
        Acquire, GuardedWrite, Release, ReleasePermits, Renew, Request, TryAcquire,
    };
    [
        Request,
        Acquire,
        TryAcquire,
        Renew,
        GuardedWrite,
        Release,
        ReleasePermits,
    ]
    .into_iter()
    .any(|kind| is_owed(kind, tracker))
}

fn has_queue(tracker: &ProgressTracker) -> bool {
    tracker
        .owed
        .operations
        .has_worked(OperationKind::Request.name())
}

pub(super) fn begin_lock_probe(lock: &Lock, tracker: &ProgressTracker) -> Operation {
    let must_queue = has_queue(tracker)
        && (is_owed(OperationKind::Request, tracker) || is_owed(OperationKind::Acquire, tracker));
    // Under contention, every `try-acquire` so far may have been denied.
    let may_try = tracker.owed.locks.can_try || is_owed(OperationKind::TryAcquire, tracker);
    lock.probe(must_queue || !may_try)
}

/// The next call of a client that acquires up to `wanted` permits one by one, and then releases them.
/// `planned` is the stack of its remaining calls.
pub(super) fn continue_lock_probe(
    call: &CompletedCall<'_>,
    planned: &mut Vec<Operation>,
    wanted: u32,
    tracker: &ProgressTracker,
) -> Option<Operation> {
    let grant = match call.outcome {
        Outcome::Ok(Answer::Grant(grant)) => Some(grant),
        _ => None,
    };
    match (call.operation.clone(), call.outcome) {
        // The client is gone.
        (_, Outcome::Info(_)) => return None,
        (Operation::Request { lock }, Outcome::Ok(Answer::Ticket(ticket))) => {
            return Some(Operation::Acquire {
                lock,
                ticket: Some(*ticket),
            });
        }
        (Operation::TryAcquire { lock } | Operation::Acquire { lock, .. }, Outcome::Ok(_)) => {
            let is_reentry = !planned.is_empty();
            let token = grant.map_or(LockGrant::NO_TOKEN, |grant| grant.token);
            planned.push(Operation::Release {
                lock: lock.clone(),
                token,
            });
            if !is_reentry {
                planned.extend(list_holder_operations(lock, token, tracker));
            }
        }
        (Operation::AcquirePermits { key, permits }, Outcome::Ok(_)) => {
            planned.push(Operation::ReleasePermits {
                key,
                permits,
                token: grant.and_then(|grant| grant.fencing()),
            });
            if planned.len() < wanted as usize {
                return Some(call.operation.clone());
            }
        }
        _ => {}
    }
    planned.pop()
}

/// Gives a guarded write an unused value. That is done last, because the probes of other locks write too.
pub(super) fn with_unique_value(mut operation: Operation, tracker: &ProgressTracker) -> Operation {
    if let Operation::GuardedWrite { value, .. } = &mut operation {
        *value = Scalar::Int(tracker.owed.locks.last_written.saturating_add(1));
    }
    operation
}

fn list_holder_operations(lock: Scalar, token: u64, tracker: &ProgressTracker) -> Vec<Operation> {
    let mut operations = vec![Operation::Renew {
        lock: lock.clone(),
        token,
    }];
    if token != LockGrant::NO_TOKEN {
        operations.push(Operation::GuardedWrite {
            key: lock.clone(),
            value: Scalar::null(),
            token,
        });
        // Without a queue, only a re-entry is an `acquire`.
        operations
            .extend((!has_queue(tracker)).then_some(Operation::Acquire { lock, ticket: None }));
    }
    operations.retain(|operation| is_owed(operation.kind(), tracker));
    operations
}
