//! Locks that a client's library reports as lost, as when its session has expired.

pub use tribunal_results::history::holds::LOCK_LOST;
use tribunal_results::history::holds::is_loss;
use tribunal_results::{Anomaly, Call, History, Operation, OperationKind, Outcome};

/// Whether the call asks for a new hold, unlike a re-entry.
const fn is_first_entry(call: &Call) -> bool {
    matches!(
        call.operation,
        Operation::TryAcquire { .. }
            | Operation::Acquire {
                ticket: Some(_),
                ..
            }
            | Operation::AcquirePermits { .. }
    )
}

/// Whether a holder in this anomaly of a growing history may yet report that it had lost its lock.
pub fn may_report_loss(history: &History, anomaly: &Anomaly) -> bool {
    let calls = history.calls();
    let ends_hold = |call: &Call| {
        let is_release = matches!(
            call.operation.kind(),
            OperationKind::Release | OperationKind::ReleasePermits
        );
        // A release may be partial, so only the next request shows that the hold is over.
        is_first_entry(call)
            || (is_release && is_loss(&call.outcome))
            || (call.completed.is_some() && matches!(call.outcome, Outcome::Info(_)))
    };
    calls.iter().enumerate().any(|(index, grant)| {
        is_first_entry(grant)
            && anomaly.calls.contains(&grant.event())
            && !calls
                .iter()
                .skip(index + 1)
                .any(|call| call.process == grant.process && ends_hold(call))
    })
}
