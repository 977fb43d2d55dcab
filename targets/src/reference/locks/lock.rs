//! One lock with its holder, queue and fencing tokens. It does no I/O and reads no clock.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use tribunal_results::NodeId;

use super::Bug;
use crate::node::Nanos;
use crate::node::wire::WireError;

const QUEUE_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct LockRules {
    /// How long a hold lasts unless it is renewed.
    pub(crate) lease: Nanos,
    /// Whether a free lock is granted to the head of the queue automatically, with a token from the
    /// lock's own counter. Otherwise the grant waits for [`QueuedLock::admit_ticket`].
    pub(crate) auto_grant: bool,
    pub(crate) bug: Option<Bug>,
}

/// The client that sent a request, and the information needed to route the reply back to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestOrigin {
    pub(crate) client: NodeId,
    /// The node that relayed the request, if the client is connected to another one.
    pub(crate) via: Option<NodeId>,
    pub(crate) msg_id: Option<u64>,
}

/// A held lock whose owner has claimed it, meaning that the owner's acquire request was answered
/// with the grant. It must survive a crash, since the owner relies on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimedLock {
    pub(crate) owner: NodeId,
    pub(crate) token: u64,
    /// The re-entrancy count; at least 1.
    pub(crate) entries: u64,
}

#[derive(Clone, Debug)]
struct GrantedLock {
    owner: NodeId,
    /// The ticket with which the owner claims this grant; `None` after a try-acquire or a restart.
    ticket: Option<u64>,
    token: u64,
    /// How many times the owner has acquired the lock without releasing it. It is 0 while the lock
    /// is only reserved for the owner, who has not claimed it with an acquire request yet.
    entries: u64,
    expires_at: Nanos,
}

#[derive(Clone, Debug)]
struct QueueTicket {
    number: u64,
    owner: NodeId,
    /// The acquire request that is blocked on this ticket, if any, and the time at which it times
    /// out.
    waiting: Option<(RequestOrigin, Nanos)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct QueuedLock {
    /// The highest fencing token granted so far.
    token: u64,
    hold: Option<GrantedLock>,
    queue: VecDeque<QueueTicket>,
    /// The ticket that [`QueuedLock::admit_ticket`] has allowed to be granted next, and the fencing
    /// token for that grant.
    admitted: Option<(u64, u64)>,
    /// The number of grants since the node started. Only planted bugs use it.
    grants: u64,
    /// The number of acquire requests that had to wait since the node started. Only planted bugs
    /// use it.
    waits: u64,
}

impl QueuedLock {
    /// Restores the lock's holder from a log record. The lease's expiry time is not logged, so
    /// `restart_leases` must set it afterwards.
    pub(crate) fn restore_hold(&mut self, claim: Option<ClaimedLock>) {
        self.hold = claim.map(|claim| {
            // Fencing tokens must keep increasing across restarts.
            self.token = self.token.max(claim.token);
            GrantedLock {
                owner: claim.owner,
                ticket: None,
                token: claim.token,
                entries: claim.entries,
                expires_at: 0,
            }
        });
    }

    /// Gives the lock's holder a new full lease after a restart. This is safe, because any lease
    /// promised before the crash expires earlier than the new one.
    pub(crate) fn restart_leases(&mut self, now: Nanos, rules: &LockRules) {
        if rules.bug == Some(Bug::ForgetOnRestart) {
            self.hold = None;
        }
        if let Some(hold) = &mut self.hold {
            hold.expires_at = now + rules.lease;
        }
    }

    /// The current holder, if it has been told of its grant. This is the only state of the lock
    /// that must survive a crash.
    pub(crate) fn claimed_hold(&self) -> Option<ClaimedLock> {
        let hold = self.hold.as_ref().filter(|hold| hold.entries > 0)?;
        Some(ClaimedLock {
            owner: hold.owner.clone(),
            token: hold.token,
            entries: hold.entries,
        })
    }

    /// Appends a ticket to the queue. Fails if its owner already holds or waits for the lock, or if
    /// the queue is full.
    pub(crate) fn enqueue_ticket(
        &mut self,
        ticket_number: u64,
        owner: NodeId,
    ) -> Result<(), WireError> {
        if self.hold.as_ref().is_some_and(|hold| hold.owner == owner) {
            return Err(WireError::precondition(format!(
                "{owner} already holds the lock"
            )));
        }
        if self.queue.iter().any(|ticket| ticket.owner == owner) {
            return Err(WireError::precondition(format!(
                "{owner} is already in the queue"
            )));
        }
        if self.queue.len() >= QUEUE_MAX {
            return Err(WireError::unavailable(format!(
                "the queue is full ({QUEUE_MAX} tickets)"
            )));
        }
        self.queue.push_back(QueueTicket {
            number: ticket_number,
            owner,
            waiting: None,
        });
        Ok(())
    }

    /// Handles an acquire request for a ticket. If the lock is already reserved for that ticket,
    /// hands it to the client and returns the fencing token. If the ticket is still queued, returns
    /// `None`, and the request waits until `deadline`.
    pub(crate) fn claim_or_wait(
        &mut self,
        ticket_number: u64,
        origin: RequestOrigin,
        deadline: Nanos,
        now: Nanos,
        rules: &LockRules,
    ) -> Result<Option<u64>, WireError> {
        let is_granted = |hold: &&mut GrantedLock| {
            hold.ticket == Some(ticket_number) && hold.owner == origin.client && hold.entries == 0
        };
        if let Some(hold) = self.hold.as_mut().filter(is_granted) {
            // The lease restarts here, since the client learns of the grant only now.
            hold.entries = 1;
            hold.expires_at = now + rules.lease;
            return Ok(Some(hold.token));
        }
        let is_queued = |ticket: &&mut QueueTicket| {
            ticket.number == ticket_number
                && ticket.owner == origin.client
                && ticket.waiting.is_none()
        };
        match self.queue.iter_mut().find(is_queued) {
            Some(ticket) => ticket.waiting = Some((origin, deadline)),
            None => {
                let text = format!("ticket {ticket_number} is unknown, expired or already used");
                return Err(WireError::precondition(text));
            }
        }
        self.waits += 1;
        if rules.bug == Some(Bug::DoubleGrant) && self.waits.is_multiple_of(3) {
            self.hold = None;
        }
        Ok(None)
    }

    /// Lets the holder acquire the lock again, which also restarts the lease. Returns the hold's
    /// token.
    pub(crate) fn reenter_hold(
        &mut self,
        owner: &NodeId,
        now: Nanos,
        rules: &LockRules,
    ) -> Result<u64, WireError> {
        let hold = self.hold.as_mut();
        let own_hold = hold.filter(|hold| hold.owner == *owner && hold.entries > 0);
        let hold = own_hold
            .ok_or_else(|| WireError::precondition(format!("{owner} does not hold the lock")))?;
        hold.entries += 1;
        hold.expires_at = now + rules.lease;
        Ok(hold.token)
    }

    pub(crate) fn try_acquire(
        &mut self,
        owner: &NodeId,
        now: Nanos,
        rules: &LockRules,
    ) -> Result<u64, WireError> {
        match &self.hold {
            Some(hold) if hold.owner == *owner => {
                let text = format!("{owner} already holds the lock");
                return Err(WireError::precondition(text));
            }
            Some(_) => return Err(WireError::unavailable("the lock is held by another client")),
            // Taking a free lock ahead of the queue would break FIFO order.
            None if !self.queue.is_empty() => {
                return Err(WireError::unavailable(
                    "other clients are waiting for the lock",
                ));
            }
            None => {}
        }
        let token = self.next_token(rules);
        self.hold = Some(GrantedLock {
            owner: owner.clone(),
            ticket: None,
            token,
            entries: 1,
            expires_at: now + rules.lease,
        });
        Ok(token)
    }

    pub(crate) fn renew_lease(
        &mut self,
        owner: &NodeId,
        token: u64,
        now: Nanos,
        rules: &LockRules,
    ) -> Result<u64, WireError> {
        let hold = self.require_own_hold(owner, token)?;
        if rules.bug != Some(Bug::LeaseIgnoresRenewal) {
            hold.expires_at = now + rules.lease;
        }
        Ok(token)
    }

    /// Decrements the holder's re-entrancy count, and frees the lock when the count reaches zero.
    pub(crate) fn release_hold(
        &mut self,
        owner: &NodeId,
        token: u64,
        rules: &LockRules,
    ) -> Result<(), WireError> {
        let hold = match &mut self.hold {
            Some(hold) if rules.bug == Some(Bug::ReleaseByAnyone) => hold,
            _ => self.require_own_hold(owner, token)?,
        };
        hold.entries = hold.entries.saturating_sub(1);
        if hold.entries == 0 || rules.bug == Some(Bug::ReentrantLeak) {
            self.hold = None;
        }
        Ok(())
    }

    fn require_own_hold(
        &mut self,
        owner: &NodeId,
        token: u64,
    ) -> Result<&mut GrantedLock, WireError> {
        // Check the token as well as the owner, so that a delayed request from an earlier hold
        // cannot affect the current one.
        self.hold
            .as_mut()
            .filter(|hold| hold.owner == *owner && hold.token == token && hold.entries > 0)
            .ok_or_else(|| {
                WireError::precondition(format!(
                    "{owner} does not hold the lock with token {token}"
                ))
            })
    }

    /// Ends the hold if its lease has expired. Ending it any earlier would break mutual exclusion.
    pub(crate) fn expire_lease(&mut self, now: Nanos) {
        if self
            .hold
            .as_ref()
            .is_some_and(|hold| hold.expires_at <= now)
        {
            self.hold = None;
        }
    }

    /// Removes the tickets whose acquire has timed out from the queue, and returns their clients.
    pub(crate) fn withdraw_timed_out(&mut self, now: Nanos) -> Vec<RequestOrigin> {
        let mut withdrawn = Vec::new();
        self.queue.retain(|ticket| match &ticket.waiting {
            Some((origin, deadline)) if *deadline <= now => {
                withdrawn.push(origin.clone());
                false
            }
            _ => true,
        });
        withdrawn
    }

    /// Grants the lock to the ticket at the head of the queue, if the lock is free. If an acquire
    /// request is already waiting on that ticket, returns its client and the fencing token, so that
    /// the caller can reply. Otherwise returns `None`.
    pub(crate) fn grant_to_next_ticket(
        &mut self,
        now: Nanos,
        rules: &LockRules,
    ) -> Option<(RequestOrigin, u64)> {
        // Mutual exclusion: grant nothing while the lock is held, or reserved for a ticket.
        if self.hold.is_some() {
            return None;
        }
        let index = match rules.bug {
            Some(Bug::LifoQueue) => self.queue.len().checked_sub(1)?,
            _ => 0,
        };
        let number = self.queue.get(index)?.number;
        // Without `auto_grant`, the target's distributed protocol decides when a ticket may be
        // granted, and chooses its fencing token.
        let token = match self.admitted {
            _ if rules.auto_grant => self.next_token(rules),
            Some((ticket, token)) if ticket == number => token,
            _ => return None,
        };
        self.admitted = None;
        // If no acquire request is waiting on the ticket yet, the lock stays reserved for the
        // ticket's owner for the duration of one lease.
        let next = self.queue.remove(index)?;
        self.token = self.token.max(token);
        self.hold = Some(GrantedLock {
            owner: next.owner,
            ticket: Some(next.number),
            token,
            entries: u64::from(next.waiting.is_some()),
            expires_at: now + rules.lease,
        });
        next.waiting.map(|(origin, _)| (origin, token))
    }

    /// Allows a ticket to be granted with `token` once it is at the head of the queue.
    pub(crate) const fn admit_ticket(&mut self, ticket: u64, token: u64) {
        self.admitted = Some((ticket, token));
    }

    pub(crate) fn queued_tickets(&self) -> impl Iterator<Item = u64> + '_ {
        self.queue.iter().map(|ticket| ticket.number)
    }

    /// The fencing token of the current grant, whether or not its owner has claimed it yet. `None`
    /// if the lock is free.
    pub(crate) fn current_token(&self) -> Option<u64> {
        self.hold.as_ref().map(|hold| hold.token)
    }

    /// Frees the lock by force, even if a client still believes that it holds it.
    pub(crate) fn revoke_hold(&mut self) {
        self.hold = None;
    }

    pub(crate) fn remove_ticket(&mut self, ticket_number: u64) {
        self.queue.retain(|ticket| ticket.number != ticket_number);
    }

    fn next_token(&mut self, rules: &LockRules) -> u64 {
        self.grants += 1;
        if rules.bug != Some(Bug::TokenReuse) || !self.grants.is_multiple_of(3) {
            self.token += 1;
        }
        self.token
    }

    /// The earliest time at which the lease or a waiting acquire expires.
    pub(crate) fn next_deadline(&self) -> Option<Nanos> {
        let queue = self.queue.iter();
        let waits = queue.filter_map(|ticket| ticket.waiting.as_ref());
        let lease = self.hold.iter().map(|hold| hold.expires_at);
        waits.map(|(_, deadline)| *deadline).chain(lease).min()
    }
}
