//! What the other obligations, and the workload, need to know about a request that may be denied.

use tribunal_results::history::times::CLIENT_FAILING_MIN;
use tribunal_results::{Nanos, NodeId, Operation, OperationKind, Outcome};

use super::{Locks, is_error, requested};
use crate::run::obligations::attempt::Attempt;
use crate::run::obligations::obligation::CompletedCall;

const fn is_denial(call: &CompletedCall<'_>) -> bool {
    matches!(
        (call.outcome, call.attempt),
        (Outcome::Fail(_), Attempt::Succeeded)
    )
}

impl Locks {
    /// See [`CompletedCall::is_busy_lock`].
    pub(in crate::run::obligations) fn is_busy(
        &self,
        operation: &Operation,
        outcome: &Outcome,
    ) -> bool {
        let has_deadline = self.lease() < Nanos::MAX
            || (self.policy.locks.end_with_nodes
                && operation.kind() == OperationKind::AcquirePermits);
        let lock = self.find_requested(operation);
        has_deadline && !is_error(outcome) && lock.is_some_and(|lock| lock.failures.is_none())
    }

    /// See [`CompletedCall::is_claimed_lock`].
    pub(in crate::run::obligations) fn is_claimed(&self, call: &CompletedCall<'_>) -> bool {
        is_denial(call)
            && self.find_requested(call.operation).is_some_and(|lock| {
                lock.claims.held_at(call.invoked, self.lease()) >= self.capacity(lock)
            })
    }

    /// See [`CompletedCall::is_needless_denial`].
    pub(in crate::run::obligations) fn is_needless_denial(&self, call: &CompletedCall<'_>) -> bool {
        let (Some(lock), Some((_, permits)), Some(period)) = (
            self.find_requested(call.operation),
            requested(call.operation),
            call.period,
        ) else {
            return false;
        };
        let held = lock.claims.held_at(call.invoked, self.lease());
        // With a lease, a cancelled request has a claim like any other.
        let may_be_leaked = self.lease() == Nanos::MAX && lock.cancellations.suspect.is_some();
        let may_have_rival = lock.outstanding > 1 || self.has_tickets || may_be_leaked;
        // A grant shows that the holders from before the fault are gone.
        let has_new_holder = !lock.is_semaphore && lock.granted >= Some((period.start, 0));
        is_denial(call)
            && !may_have_rival
            && held.saturating_add(permits) <= self.capacity(lock)
            && call.invoked > lock.changed_at
            && (has_new_holder || call.invoked > self.grace_end(period))
    }

    /// Whether the operation asks for a lock whose denials nothing explains.
    pub(in crate::run::obligations) fn has_outage(&self, operation: &Operation) -> bool {
        self.find_requested(operation)
            .is_some_and(|lock| lock.failures.is_some())
    }

    /// A node at which nobody asks for a lock that the others keep denying. It may be the leader, whose own
    /// clients are busy with other locks.
    pub(in crate::run::obligations) fn find_detour(
        &self,
        operation: &Operation,
        now: Nanos,
    ) -> Option<&NodeId> {
        let lock = self.find_requested(operation)?;
        let failures = lock.failures.as_ref().filter(|_| lock.outstanding == 0)?;
        let patience = (self.policy.limit / 4).max(CLIENT_FAILING_MIN);
        failures
            .find_untried(&self.policy.nodes)
            .filter(|_| now.saturating_sub(failures.span.0) >= patience)
    }
}
