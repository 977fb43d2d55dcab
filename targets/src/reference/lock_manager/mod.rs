//! A lock service: the first node coordinates, and the others relay requests to it.
//!
//! Requests join a first-in-first-out queue, and get a ticket that identifies their place in it. A
//! grant has a fencing token and a lease, and the holder may re-enter the lock. Lock holders,
//! tokens and the writes to guarded resources survive a crash of the coordinator. The queue does
//! not, so tickets issued before the crash are rejected.
//!
//! The module `locks` has the locks themselves, their planted bugs, the requests and the relays.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tribunal_results::OperationKind::{Acquire, GuardedWrite, Release, Renew, Request, TryAcquire};
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{NodeId, Scalar};

use crate::node::wire::{MessageBody, WireError};
use crate::node::{
    Input, Machine, Nanos, NodeOptions, NodeSpec, Outbox, ReferenceTarget, Status, TopologyShape,
    configure,
};
use crate::reference::locks::{
    Bug, ClaimedLock, LOCKS_MAX, LeaseOptions, LockAction, LockRules, LockServiceRequest,
    LockTable, RelayNode, RequestOrigin, extract_request,
};
use crate::reference::target::{CRASHES, faults};

/// The `lock-manager` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "lock-manager",
    about: "locks granted by a coordinator, with a FIFO queue, leases and fencing tokens",
    claims: "mutual exclusion, FIFO grants, monotonic tokens; available while the first node is up",
    operations: &[Request, Acquire, TryAcquire, Renew, Release, GuardedWrite],
    survives: faults!(CRASHES, &["hold", "clock-jump", "clock-strobe"]),
    shape: TopologyShape::Star,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

#[derive(Deserialize)]
struct Options(LeaseOptions);

impl NodeOptions for Options {
    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<LeaseOptions>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let rules = LockRules {
            lease: self.0.lease(),
            auto_grant: true,
            bug: Bug::from_spec(spec),
        };
        let (id, nodes) = (spec.id.clone(), spec.nodes.clone());
        Ok(match RelayNode::from_spec(spec) {
            Some(relay) => Box::new(relay),
            None => Box::new(LockCoordinator::new(id, nodes, rules)),
        })
    }
}

/// How many ticket numbers are reserved with one log record, so that not every ticket needs a log
/// write.
const TICKET_RESERVATION: u64 = 1_000;

/// A log record. The queue is not logged, and neither are grants that their client has not been
/// told about, since no client relies on them. A restart drops both, and their tickets are then
/// rejected.
#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum LockManagerLogRecord {
    Claim {
        lock: Scalar,
        claim: Option<ClaimedLock>,
    },
    /// The resource has accepted a write with this token.
    Accepted { key: Scalar, token: u64 },
    /// Ticket numbers below this may have been used.
    Tickets { below: u64 },
}

#[derive(Debug)]
pub(super) struct LockCoordinator {
    id: NodeId,
    nodes: Vec<NodeId>,
    locks: LockTable,
    /// The highest token that each guarded resource has accepted.
    accepted: BTreeMap<Scalar, u64>,
    next_ticket: u64,
    ticket_limit: u64,
}

impl LockCoordinator {
    pub(super) fn new(id: NodeId, nodes: Vec<NodeId>, rules: LockRules) -> Self {
        Self {
            id,
            nodes,
            locks: LockTable::new(rules, |lock, claim, out| {
                let lock = lock.clone();
                out.persist(&LockManagerLogRecord::Claim { lock, claim });
            }),
            accepted: BTreeMap::new(),
            next_ticket: 1,
            ticket_limit: 1,
        }
    }

    fn serve_request(
        &mut self,
        origin: &RequestOrigin,
        body: &MessageBody,
        now: Nanos,
        out: &mut Outbox,
    ) {
        let answer = LockServiceRequest::parse(body).and_then(|request| match request {
            LockServiceRequest::Lock(name, action) => {
                let ticket = match action {
                    LockAction::Request => self.allocate_ticket(out),
                    _ => 0,
                };
                self.locks
                    .execute_action(&name, action, ticket, origin, now, out)
            }
            LockServiceRequest::GuardedWrite { key, token } => {
                self.handle_guarded_write(key, token, out).map(Some)
            }
        });
        match answer {
            Ok(Some(body)) => origin.send_reply(body, out),
            Ok(None) => {}
            Err(error) => origin.send_reply(error.body(), out),
        }
    }

    /// Allocates a ticket number. Numbers never repeat, even after a crash, so an old ticket cannot
    /// be mistaken for a new one.
    fn allocate_ticket(&mut self, out: &mut Outbox) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        // Reserve a block of numbers, so that most tickets need no log write.
        if ticket >= self.ticket_limit {
            self.ticket_limit = ticket + TICKET_RESERVATION;
            out.persist(&LockManagerLogRecord::Tickets {
                below: self.ticket_limit,
            });
        }
        ticket
    }

    /// Handles a write to the guarded resource `key`, and returns the reply. Rejects the write if
    /// the resource has already accepted a higher fencing token.
    fn handle_guarded_write(
        &mut self,
        key: Scalar,
        token: u64,
        out: &mut Outbox,
    ) -> Result<MessageBody, WireError> {
        // Fencing: a client whose lease expired may still believe that it holds the lock. The
        // resource rejects it once a later holder, with a higher token, has written.
        let highest = self.accepted.get(&key).copied();
        if highest.is_some_and(|highest| token < highest) {
            return Err(WireError::precondition(format!("token {token} is stale")));
        }
        if highest.is_none() && self.accepted.len() >= LOCKS_MAX {
            return Err(WireError::unavailable(format!(
                "too many guarded resources (max {LOCKS_MAX})"
            )));
        }
        if highest != Some(token) {
            self.accepted.insert(key.clone(), token);
            out.persist(&LockManagerLogRecord::Accepted { key, token });
        }
        Ok(MessageBody::new("guarded_write_ok"))
    }
}

impl Machine for LockCoordinator {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        match serde_json::from_slice(record)? {
            LockManagerLogRecord::Claim { lock, claim } => self.locks.restore_hold(&lock, claim),
            LockManagerLogRecord::Accepted { key, token } => {
                self.accepted.insert(key, token);
            }
            LockManagerLogRecord::Tickets { below } => {
                self.next_ticket = below;
                self.ticket_limit = below;
            }
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        match input {
            Input::Start => self.locks.restart_leases(now, out),
            Input::Message(message) => {
                if let Some((origin, body)) = extract_request(message, &self.nodes, out) {
                    self.serve_request(&origin, &body, now, out);
                }
            }
            Input::Timer(timer) => self.locks.handle_timer(timer, now, out),
            Input::Link { .. } => {}
        }
    }

    fn status(&self, _now: Nanos) -> Status {
        Status {
            leader: Some(self.id.clone()),
            ..Status::new(
                true,
                "coordinator",
                format!("{} locks", self.locks.names.len()),
            )
        }
    }
}
