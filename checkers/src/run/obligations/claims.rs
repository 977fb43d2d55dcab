//! Who may hold a lock or the permits of a semaphore, and until when.
//!
//! This errs on the side of too many holders, since a claim only ever excuses a denied request.

use tribunal_results::{Nanos, NodeId, Operation};

use super::obligation::CompletedCall;

/// A lock keeps this many unconfirmed claims. Older ones expire earlier, and so explain nothing more.
const UNCONFIRMED_MAX: usize = 64;

#[derive(Debug)]
struct Claim {
    process: u64,
    /// The kept client through which it was made, and which outlives the process.
    client: Option<u64>,
    node: NodeId,
    permits: u32,
    since: Nanos,
    /// The latest time at which its lease can have begun.
    renewed: Nanos,
    /// Whether the grant was acknowledged.
    is_confirmed: bool,
    /// Whether a library may renew its lease.
    is_unbounded: bool,
    is_shared: bool,
    /// Whether the request is still running in its client, and may be granted at any time.
    is_running: bool,
    /// Whether its release was invoked. A later grant then does not show that its lease has expired.
    may_be_released: bool,
}

impl Claim {
    fn new(call: &CompletedCall<'_>, permits: u32) -> Self {
        Self {
            process: call.process,
            client: call.usage.client,
            node: call.node.clone(),
            permits,
            since: call.completed,
            renewed: call.completed,
            is_confirmed: false,
            is_unbounded: false,
            is_shared: call.usage.is_shared,
            is_running: false,
            may_be_released: false,
        }
    }

    /// Whether its process or its client has ended with this call.
    fn is_ended_by(&self, call: &CompletedCall<'_>) -> bool {
        self.process == call.process || (call.usage.is_closed && self.client == call.usage.client)
    }

    const fn end(&self, lease: Nanos) -> Nanos {
        if self.is_unbounded || self.is_running {
            Nanos::MAX
        } else {
            self.renewed.saturating_add(lease)
        }
    }
}

/// The claims on one lock. A `lease` of `Nanos::MAX` means that there is none.
#[derive(Debug, Default)]
pub(super) struct Claims(Vec<Claim>);

impl Claims {
    fn count(&self, is_counted: impl Fn(&Claim) -> bool) -> u32 {
        let claims = self.0.iter().filter(|claim| is_counted(claim));
        claims
            .map(|claim| claim.permits)
            .fold(0, u32::saturating_add)
    }

    /// How many permits may be held at this time.
    pub(super) fn held_at(&self, time: Nanos, lease: Nanos) -> u32 {
        self.count(|claim| claim.end(lease) >= time)
    }

    /// How many permits the caller holds, or cannot expect others to lose.
    pub(super) fn unavailable_to(&self, call: &CompletedCall<'_>, lease: Nanos) -> u32 {
        self.count(|claim| claim.process == call.process || claim.end(lease) == Nanos::MAX)
    }

    pub(super) fn held_by(&self, process: u64) -> u32 {
        self.count(|claim| claim.process == process)
    }

    /// Whether a grant, which left `free` permits, shows that the lease of an undisturbed client has expired.
    pub(super) fn shows_expiry(&self, grant: &CompletedCall<'_>, free: u32, lease: Nanos) -> bool {
        let own = self.count(|claim| {
            claim.process == grant.process && claim.renewed.saturating_add(lease) > grant.completed
        });
        let overdue = self.count(|claim| {
            claim.is_unbounded
                && !claim.may_be_released
                && claim.process != grant.process
                && grant
                    .period
                    .is_some_and(|period| claim.since >= period.start)
                && claim.renewed.saturating_add(lease) <= grant.completed
        });
        !grant.usage.is_shared && overdue > free.saturating_sub(own)
    }

    /// Records that from `time` on, nothing renews the leases of a client, or else of any.
    pub(super) fn stop_renewals(&mut self, process: Option<u64>, time: Nanos) {
        for claim in self.0.iter_mut().filter(|claim| {
            claim.is_unbounded && process.is_none_or(|process| claim.process == process)
        }) {
            (claim.renewed, claim.is_unbounded) = (time, false);
        }
    }

    /// Records that a client has lost its lock. The server may keep it for the rest of the lease.
    pub(super) fn record_loss(&mut self, report: &CompletedCall<'_>, lease: Nanos) {
        if lease == Nanos::MAX {
            self.release(report.process, u32::MAX);
        } else {
            self.stop_renewals(Some(report.process), report.completed);
        }
    }

    /// When the last lease ends.
    pub(super) fn expiry(&self, lease: Nanos) -> Nanos {
        let ends = self.0.iter().map(|claim| claim.end(lease));
        ends.filter(|end| *end < Nanos::MAX).max().unwrap_or(0)
    }

    pub(super) fn add_grant(
        &mut self,
        call: &CompletedCall<'_>,
        permits: u32,
        lease: Nanos,
        is_unbounded: bool,
    ) {
        self.0.retain(|claim| claim.end(lease) >= call.invoked);
        self.0.push(Claim {
            is_confirmed: true,
            is_unbounded,
            ..Claim::new(call, permits)
        });
    }

    /// Drops the claims that the grant of a lock refutes. An indeterminate request may still
    /// be on its way, until it has had `delay_max` without faults.
    pub(super) fn displace(&mut self, grant: &CompletedCall<'_>, delay_max: Nanos) {
        let is_reentry = matches!(grant.operation, Operation::Acquire { ticket: None, .. });
        let quiet_since = grant.period.map_or(Nanos::MAX, |period| period.start);
        self.0.retain(
            |claim| match (claim.process == grant.process, claim.is_confirmed) {
                _ if claim.is_running || (claim.is_shared && grant.usage.is_shared) => true,
                (true, true) => is_reentry,
                (false, true) => claim.since >= grant.invoked,
                (_, false) => {
                    claim.since.max(quiet_since).saturating_add(delay_max) >= grant.invoked
                }
            },
        );
    }

    /// Adds a request that may have been granted, at the latest at `granted_by`.
    pub(super) fn add_unconfirmed(
        &mut self,
        call: &CompletedCall<'_>,
        permits: u32,
        granted_by: Nanos,
    ) {
        let is_unconfirmed = |claim: &Claim| !claim.is_confirmed && !claim.is_running;
        let unconfirmed = || (0..self.0.len()).filter(|index| is_unconfirmed(&self.0[*index]));
        if let Some(oldest) = unconfirmed()
            .next()
            .filter(|_| unconfirmed().count() >= UNCONFIRMED_MAX)
        {
            self.0.remove(oldest);
        }
        // The retries of one ticket are one request.
        self.0
            .retain(|claim| claim.is_confirmed || claim.process != call.process);
        self.0.push(Claim {
            renewed: granted_by.max(call.completed),
            ..Claim::new(call, permits)
        });
    }

    /// Adds a request that its client goes on with, although the run no longer waits for it.
    pub(super) fn add_running(&mut self, call: &CompletedCall<'_>, permits: u32) {
        self.0.push(Claim {
            is_running: true,
            ..Claim::new(call, permits)
        });
    }

    pub(super) fn begin_release(&mut self, process: u64) {
        for claim in self.0.iter_mut().filter(|claim| claim.process == process) {
            claim.may_be_released = true;
        }
    }

    pub(super) fn release(&mut self, process: u64, mut permits: u32) {
        for claim in self
            .0
            .iter_mut()
            .rev()
            .filter(|claim| claim.process == process && claim.is_confirmed)
        {
            let released = permits.min(claim.permits);
            (claim.permits, permits) = (claim.permits - released, permits - released);
        }
        self.0.retain(|claim| claim.permits > 0);
    }

    /// Records that the client of a call is gone. The system then has its time for recovery to end the session.
    pub(super) fn end_session(&mut self, call: &CompletedCall<'_>) {
        self.0.retain(|claim| !claim.is_ended_by(call));
    }

    /// The same, if its locks stay until their leases end.
    pub(super) fn end_client(&mut self, call: &CompletedCall<'_>) {
        for claim in self.0.iter_mut().filter(|claim| claim.is_ended_by(call)) {
            if std::mem::take(&mut claim.is_unbounded) | std::mem::take(&mut claim.is_running) {
                claim.renewed = call.completed;
            }
        }
    }

    pub(super) fn renew(&mut self, process: u64, time: Nanos) {
        for claim in self.0.iter_mut().filter(|claim| claim.process == process) {
            claim.renewed = claim.renewed.max(time);
        }
    }

    /// Adds those claims of `other` that were made since `time`.
    pub(super) fn add_since(&mut self, other: Self, time: Nanos) {
        self.0
            .extend(other.0.into_iter().filter(|claim| claim.since >= time));
    }

    /// Records that the process which held the locks of this node's clients has exited.
    pub(super) fn end_with_node(&mut self, node: &NodeId, time: Nanos, lease: Nanos) {
        self.0
            .retain(|claim| claim.node != *node || lease < Nanos::MAX);
        for claim in self
            .0
            .iter_mut()
            .filter(|claim| claim.node == *node && claim.is_unbounded)
        {
            (claim.renewed, claim.is_unbounded) = (time, false);
        }
    }

    /// Records that the end of each lease since `time` may have been computed with a wrong clock.
    pub(super) fn distrust_leases(&mut self, time: Nanos, lease: Nanos) {
        for claim in &mut self.0 {
            if claim.end(lease) >= time {
                (claim.renewed, claim.is_unbounded) = (Nanos::MAX, false);
            }
        }
    }
}
