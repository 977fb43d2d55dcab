//! All locks of one node, with their timers. Every grant is persisted before it is sent.

use std::collections::BTreeMap;

use tribunal_results::{NodeId, Scalar};

use super::LockAction;
use super::lock::{ClaimedLock, LockRules, QueuedLock, RequestOrigin};
use crate::node::wire::{MessageBody, WireError};
use crate::node::{MILLISECOND, Nanos, Outbox};

pub(crate) const LOCKS_MAX: usize = 100_000;

/// A callback that logs the current holder of the named lock, or `None` if the lock is free.
type ClaimPersistence = fn(&Scalar, Option<ClaimedLock>, &mut Outbox);

/// The locks of a node. Each lock has one timer, with an id in `0..LOCKS_MAX`.
#[derive(Debug)]
pub(crate) struct LockTable {
    pub(crate) rules: LockRules,
    persist: ClaimPersistence,
    locks: BTreeMap<Scalar, TimedLock>,
    /// The names of all locks, in order of first use.
    pub(crate) names: Vec<Scalar>,
}

#[derive(Debug)]
struct TimedLock {
    lock: QueuedLock,
    /// The id of this lock's timer, which equals the lock's index in [`LockTable::names`].
    timer: u64,
    /// When this lock's timer is due, or `None` if the timer is not set.
    timer_deadline: Option<Nanos>,
}

impl LockTable {
    pub(crate) const fn new(rules: LockRules, persist: ClaimPersistence) -> Self {
        Self {
            rules,
            persist,
            locks: BTreeMap::new(),
            names: Vec::new(),
        }
    }

    pub(crate) fn get(&self, name: &Scalar) -> Option<&QueuedLock> {
        self.locks.get(name).map(|entry| &entry.lock)
    }

    /// Whether the lock is granted to a client, including a grant that the client has not claimed
    /// yet.
    pub(crate) fn is_held(&self, name: &Scalar) -> bool {
        self.get(name)
            .is_some_and(|lock| lock.current_token().is_some())
    }

    pub(crate) fn lock_name_for_timer(&self, timer: u64) -> Option<&Scalar> {
        self.names.get(usize::try_from(timer).ok()?)
    }

    pub(crate) fn restore_hold(&mut self, name: &Scalar, claim: Option<ClaimedLock>) {
        self.get_or_create(name).lock.restore_hold(claim);
    }

    /// Gives existing holds a new full lease after a restart.
    pub(crate) fn restart_leases(&mut self, now: Nanos, out: &mut Outbox) {
        for name in self.names.clone() {
            let rules = self.rules;
            self.get_or_create(&name).lock.restart_leases(now, &rules);
            self.update_lock(&name, now, out, |_| {});
        }
    }

    /// Checks that the lock exists, or that the table has room for it.
    pub(crate) fn check_capacity(&self, name: &Scalar) -> Result<(), WireError> {
        match self.names.len() >= LOCKS_MAX && !self.locks.contains_key(name) {
            true => Err(WireError::unavailable(format!(
                "too many locks (max {LOCKS_MAX})"
            ))),
            false => Ok(()),
        }
    }

    /// Returns the lock with this name, creating it on first use.
    fn get_or_create(&mut self, name: &Scalar) -> &mut TimedLock {
        self.locks.entry(name.clone()).or_insert_with(|| {
            self.names.push(name.clone());
            TimedLock {
                lock: QueuedLock::default(),
                timer: self.names.len() as u64 - 1,
                timer_deadline: None,
            }
        })
    }

    /// Executes a client's request. Returns the reply, or `None` if the request has to wait.
    /// `ticket` is the number of the new ticket, if the request creates one.
    pub(crate) fn execute_action(
        &mut self,
        name: &Scalar,
        action: LockAction,
        ticket: u64,
        origin: &RequestOrigin,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<Option<MessageBody>, WireError> {
        self.check_capacity(name)?;
        let (rules, owner) = (self.rules, &origin.client);
        let granted = |kind: &str, token: u64| Some(grant_reply(kind, token, &rules));
        self.update_lock(name, now, out, |lock| {
            Ok(match action {
                LockAction::Request => {
                    lock.enqueue_ticket(ticket, owner.clone())?;
                    Some(ticket_reply(ticket))
                }
                LockAction::Acquire { ticket, wait } => {
                    let deadline = now.saturating_add(wait);
                    let token =
                        lock.claim_or_wait(ticket, origin.clone(), deadline, now, &rules)?;
                    token.and_then(|token| granted("acquire_ok", token))
                }
                LockAction::Enter => granted("acquire_ok", lock.reenter_hold(owner, now, &rules)?),
                LockAction::TryAcquire => {
                    granted("try_acquire_ok", lock.try_acquire(owner, now, &rules)?)
                }
                LockAction::Renew { token } => {
                    granted("renew_ok", lock.renew_lease(owner, token, now, &rules)?)
                }
                LockAction::Release { token } => {
                    lock.release_hold(owner, token, &rules)?;
                    Some(MessageBody::new("release_ok"))
                }
            })
        })
    }

    pub(crate) fn handle_timer(&mut self, timer: u64, now: Nanos, out: &mut Outbox) {
        let Some(name) = self.lock_name_for_timer(timer).cloned() else {
            return;
        };
        let entry = self.get_or_create(&name);
        if entry.timer_deadline.is_some_and(|due| due <= now) {
            entry.timer_deadline = None;
        }
        self.update_lock(&name, now, out, |_| {});
    }

    /// Runs `apply` on the lock `name` and returns its result. Both before and after `apply`,
    /// handles expired leases and timed-out requests, and grants the lock if it is free. Finally
    /// logs the holder if it changed, and sets the lock's timer.
    pub(crate) fn update_lock<T>(
        &mut self,
        name: &Scalar,
        now: Nanos,
        out: &mut Outbox,
        apply: impl FnOnce(&mut QueuedLock) -> T,
    ) -> T {
        let (rules, persist) = (self.rules, self.persist);
        let entry = self.get_or_create(name);
        let before = entry.lock.claimed_hold();
        entry.expire_and_grant(now, &rules, out);
        let result = apply(&mut entry.lock);
        entry.expire_and_grant(now, &rules, out);
        let claim = entry.lock.claimed_hold();
        // The runtime syncs this record before it sends the replies above, so a client never relies
        // on a hold that a crash could lose.
        if claim != before {
            persist(name, claim, out);
        }
        // Timers cannot be cancelled, so set a new one only for an earlier deadline.
        if let Some(deadline) = entry.lock.next_deadline()
            && entry.timer_deadline.is_none_or(|due| deadline < due)
        {
            entry.timer_deadline = Some(deadline);
            out.timer(deadline, entry.timer);
        }
        result
    }
}

impl TimedLock {
    /// Frees the lock if its lease has expired, rejects the acquire requests that have timed out,
    /// and then grants the lock if it is free.
    fn expire_and_grant(&mut self, now: Nanos, rules: &LockRules, out: &mut Outbox) {
        self.lock.expire_lease(now);
        for origin in self.lock.withdraw_timed_out(now) {
            let error =
                WireError::unavailable("timed out waiting for the lock; the ticket is withdrawn");
            origin.send_reply(error.body(), out);
        }
        if let Some((origin, token)) = self.lock.grant_to_next_ticket(now, rules) {
            origin.send_reply(grant_reply("acquire_ok", token, rules), out);
        }
    }
}

pub(crate) fn ticket_reply(ticket_number: u64) -> MessageBody {
    MessageBody::new("request_ok").with("ticket", ticket_number)
}

fn grant_reply(kind: &str, token: u64, rules: &LockRules) -> MessageBody {
    MessageBody::new(kind)
        .with("token", token)
        .with("lease_ms", rules.lease / MILLISECOND)
}

impl RequestOrigin {
    pub(crate) fn new(client: NodeId, via: Option<NodeId>, body: &MessageBody) -> Self {
        Self {
            client,
            via,
            msg_id: body.msg_id(),
        }
    }

    /// Sends a reply to the client, through the relay that forwarded the request, if any.
    pub(crate) fn send_reply(&self, body: MessageBody, out: &mut Outbox) {
        let body = body.in_reply(self.msg_id);
        match &self.via {
            None => out.send(&self.client, body),
            Some(relay) => out.send(
                relay,
                MessageBody::new("relay_ok")
                    .with("client", &*self.client)
                    .with("body", body),
            ),
        }
    }
}
