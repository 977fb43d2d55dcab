//! One client's hold of a lock, and the interval in which the client certainly held it.

use tribunal_results::{Call, History, Nanos, Operation};

use super::{HistoryPoint, LeaseClockDrift, completion_point, invocation_point, token_and_lease};

/// One hold of a lock by one client. Calls are identified by their index in the history.
#[derive(Clone, Debug)]
pub(crate) struct LockHold {
    pub(crate) process: u64,
    pub(crate) token: Option<u64>,
    /// Whether it excludes only holds that are not shared.
    pub(crate) is_shared: bool,
    /// The acquire or try-acquire that first returned the token.
    pub(crate) grant: usize,
    /// The call that queued the request for this hold; `None` for a try-acquire, or if the ticket
    /// is unknown.
    pub(crate) request: Option<usize>,
    /// The event index of the request's invocation, which precedes the grant; `None` if unknown.
    pub(crate) requested: Option<u64>,
    /// The event index of the request's acknowledgement.
    pub(crate) acknowledged: Option<u64>,
    /// When the client knew that it held the lock: the completion of `grant`.
    pub(crate) from: HistoryPoint,
    /// The earliest possible end of the last lease.
    pub(crate) leased_until: Nanos,
    /// The latest possible end of the lease, according to the answers so far.
    pub(crate) latest_expiry: Nanos,
    /// The invocation of the first release that may have ended the hold.
    pub(crate) release_invoked: Option<HistoryPoint>,
    /// Whether the hold has definitely ended, because the client has an acknowledged release for
    /// each of its acquisitions, including re-entries.
    pub(crate) released: bool,
}

impl LockHold {
    /// The point until which the client certainly held the lock: the invocation of its release or
    /// the earliest possible end of its lease, whichever comes first.
    pub(crate) fn certain_until(&self) -> HistoryPoint {
        let leased = (self.leased_until, 0);
        self.release_invoked
            .map_or(leased, |release| release.min(leased))
    }

    /// Whether there is at least one instant at which the client certainly held the lock. There is
    /// none if the lease may have expired before the grant arrived.
    pub(crate) fn is_certain(&self) -> bool {
        self.from < self.certain_until()
    }

    /// The call that requested the lock: the request if it is known, otherwise the granting call.
    pub(crate) fn request_call(&self) -> usize {
        self.request.unwrap_or(self.grant)
    }

    /// The calls that prove that the client still held the lock at `at`, with a lease that lasted
    /// beyond `time`. These are one re-entry for each release invoked before `at`, and a renewal if
    /// the original lease ended too early.
    pub(crate) fn supporting_calls<'h>(
        &self,
        history: &'h History,
        clocks: LeaseClockDrift,
        at: HistoryPoint,
        time: Nanos,
    ) -> Vec<&'h Call> {
        let mine = |call: &&'h Call| call.process == self.process;
        let lasts = |call: &&'h Call| {
            token_and_lease(call).is_some_and(|(token, lease_ms)| {
                token == self.token && clocks.earliest_expiry(call.invoked.time, lease_ms) > time
            })
        };
        let calls = history.calls().get(self.grant..).unwrap_or_default();
        let Some((grant, later)) = calls.split_first() else {
            return Vec::new();
        };
        let lock = grant.operation.key();
        let later = || {
            let of_lock = move |call: &&'h Call| call.operation.key() == lock;
            later.iter().filter(mine).filter(of_lock)
        };
        let releases = later().take_while(|call| invocation_point(call) < at);
        let releases = releases.filter(|call| self.is_release(call)).count();
        let entries = later().filter(|call| self.is_reentry(call)).take(releases);
        let mut support: Vec<&Call> = entries.collect();
        if !lasts(&grant) && !support.iter().any(lasts) {
            support.extend(later().find(lasts));
        }
        support
    }

    fn is_release(&self, call: &Call) -> bool {
        matches!(call.operation, Operation::Release { token, .. } if Some(token) == self.token)
    }

    fn is_reentry(&self, call: &Call) -> bool {
        let enters = matches!(
            call.operation,
            Operation::Acquire { .. } | Operation::TryAcquire { .. }
        );
        token_and_lease(call).is_some_and(|(token, _)| token.is_some() && token == self.token)
            && enters
            && completion_point(call) > self.from
    }
}
