//! Locks without a coordinator: every node asks all others, and Lamport timestamps order the
//! requests.
//!
//! The algorithm of Ricart and Agrawala ("An optimal algorithm for mutual exclusion in computer
//! networks", CACM 1981) over the clock of Lamport (1978). A request has a timestamp of the clock's
//! time and the node's number, and is sent to all others. Each node replies at once, unless it
//! holds the lock or has an earlier request of its own: then it defers its reply until it has
//! released the lock. A node holds the lock when all peers have replied to its earliest request. A
//! reply promises that the sender has no earlier request and will never make one, since its clock
//! has passed the request's timestamp. So the lock is granted in timestamp order, and the
//! timestamp, encoded as one number, is a valid fencing token: each grant has a higher one.
//!
//! As in the paper, only requests increment the clock; other messages only merge their clock into
//! the receiver's. There are four differences from the paper:
//!
//! - A node makes one request for each of its clients, and may have several outstanding.
//! - A node that defers its reply says so (`later`). A client's request is acknowledged once every
//!   node has seen it, so that requests made later in real time get later timestamps (as in
//!   Lamport's own algorithm).
//! - Unanswered requests are sent again, so messages may be lost, duplicated and reordered.
//! - The holder's node releases the lock when the lease expires by that node's clock, so that a
//!   client that disappeared does not block the lock forever.
//!
//! All messages between nodes contain `lock`, `time` (the timestamp of the request) and `clock`
//! (the sender's clock, which the receiver merges):
//!
//! | message | meaning |
//! |---|---|
//! | `claim` | the sender requests the lock with this timestamp |
//! | `reply` | the request precedes all current and future requests of the sender |
//! | `later` | the sender has seen the request and defers its reply |
//!
//! Every grant needs a reply from every node, so one node that is down or partitioned blocks all
//! others until it is back. The paper has the same limit. Safety does not depend on it: a node logs
//! its clients' holds and an upper bound of its clock, and resumes from that bound after a crash.
//! So it never makes a request that is earlier than one that it has replied to.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::OperationKind::{Acquire, Release, Renew, Request};
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{NodeId, Scalar};

use crate::node::heartbeat::{HEARTBEAT_TIMER, Heartbeat};
use crate::node::wire::{ErrorCode, Message, MessageBody, WireError};
use crate::node::{
    HandlerResult, Input, MILLISECOND, Machine, Nanos, NodeOptions, NodeSpec, Outbox,
    ReferenceTarget, Status, TopologyShape, configure, deliver,
};
use crate::reference::clock::lamport::{LamportClock, LamportTimestamp, TIME_MAX};
use crate::reference::locks::{
    ClaimedLock, LOCKS_MAX, LeaseOptions, LockAction, LockRules, LockServiceRequest, LockTable,
    RequestOrigin, ticket_reply,
};
use crate::reference::target::{CRASHES_AND_LOST_MESSAGES, planted_bugs};

/// The `lock-lamport` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "lock-lamport",
    about: "Ricart-Agrawala locks with Lamport clocks, without a coordinator",
    claims: "mutual exclusion, grants in the order of Lamport timestamps, monotonic tokens; \
             available while all nodes are up",
    operations: &[Request, Acquire, Renew, Release],
    survives: CRASHES_AND_LOST_MESSAGES,
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

planted_bugs! {
    { workload: "lock", anomalies: &["double-hold", "token-not-monotonic"] }
    NoTiebreak {
        name: "no-tiebreak",
        about: "requests with equal timestamps have no order, so neither defers to the other",
        faults: &["delay"],
    }
    StaleClock {
        name: "stale-clock",
        about: "a node's clock does not advance to the timestamps of received messages",
        anomalies: &["double-hold", "overtaking", "token-not-monotonic"],
    }
}

#[derive(Deserialize)]
struct Options(LeaseOptions);

impl NodeOptions for Options {
    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<LeaseOptions>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let (lease, bug) = (self.0.lease(), Bug::from_spec(spec));
        let node = LockLamportNode::new(&spec.id, &spec.nodes, lease, bug);
        Ok(Box::new(node))
    }
}

/// The id of the retransmission timer. The timers of locks have smaller ids.
const RETRY_TIMER: u64 = LOCKS_MAX as u64;
/// How often a request is sent again to peers that have not replied.
const RETRY_INTERVAL: Nanos = 60 * MILLISECOND;
/// A request is withdrawn if some peer has not acknowledged it within this time.
const ACK_TIMEOUT: Nanos = 400 * MILLISECOND;
/// How far ahead of the Lamport clock its logged upper bound is set. The bound is logged only once
/// per this many clock ticks.
const CLOCK_RESERVATION: u64 = 1_000;

/// A log record. Requests are not logged, so a restart drops them and their tickets.
#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum LockLamportLogRecord {
    /// Which client of this node holds `lock`. `claim` is `None` if no client of this node does.
    Claim {
        lock: Scalar,
        claim: Option<ClaimedLock>,
    },
    /// An upper bound on the Lamport clock. The clock stays below this value until a higher bound
    /// is logged.
    Clock { below: u64 },
}

/// A node: requests locks for its clients, and replies to the other nodes.
#[derive(Debug)]
struct LockLamportNode {
    nodes: Vec<NodeId>,
    peers: Vec<NodeId>,
    process: u64,
    bug: Option<Bug>,
    locks: LockTable,
    claims: BTreeMap<Scalar, LockRequestQueue>,
    heartbeat: Heartbeat,
    clock: LamportClock,
    clock_limit: u64,
}

impl LockLamportNode {
    fn new(id: &NodeId, nodes: &[NodeId], lease: Nanos, bug: Option<Bug>) -> Self {
        let peers: Vec<NodeId> = nodes.iter().filter(|node| *node != id).cloned().collect();
        let rules = LockRules {
            lease,
            auto_grant: false,
            bug: None,
        };
        Self {
            nodes: nodes.to_vec(),
            process: nodes.iter().position(|node| node == id).unwrap_or_default() as u64,
            bug,
            locks: LockTable::new(rules, |lock, claim, out| {
                let lock = lock.clone();
                out.persist(&LockLamportLogRecord::Claim { lock, claim });
            }),
            claims: BTreeMap::new(),
            heartbeat: Heartbeat::among(id, nodes),
            peers,
            clock: LamportClock::default(),
            clock_limit: 0,
        }
    }

    /// Logs a new upper bound for the Lamport clock when the clock reaches the current bound. The
    /// bound is durable before any message is sent, so the clock never goes back after a crash.
    fn reserve_clock_range(&mut self, out: &mut Outbox) {
        if self.clock.time() >= self.clock_limit {
            self.clock_limit = self.clock.time().saturating_add(CLOCK_RESERVATION);
            out.persist(&LockLamportLogRecord::Clock {
                below: self.clock_limit,
            });
        }
    }

    fn encode_timestamp(&self, time: u64, process: u64) -> Option<u64> {
        LamportTimestamp { time, process }.to_number(self.nodes.len() as u64)
    }

    fn lamport_time_of(&self, timestamp: u64) -> u64 {
        timestamp / self.nodes.len().max(1) as u64
    }

    fn send_lock_message(
        &self,
        peer: &NodeId,
        kind: &str,
        lock: &Scalar,
        timestamp: u64,
        out: &mut Outbox,
    ) {
        let body = MessageBody::new(kind)
            .with("lock", json!(lock))
            .with("time", self.lamport_time_of(timestamp))
            .with("clock", self.clock.time());
        out.send(peer, body);
    }

    /// Executes a client's lock request, and replies at once unless the client has to wait.
    fn handle_client(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let (lock, action) = LockServiceRequest::parse_basic_action(body)?;
        let origin = RequestOrigin::new(src.clone(), None, body);
        if action == LockAction::Request {
            return self.request_lock(&lock, &origin, now, out);
        }
        let answer = self
            .locks
            .execute_action(&lock, action, 0, &origin, now, out);
        self.advance_lock(&lock, now, out);
        if let Some(answer) = answer? {
            origin.send_reply(answer, out);
        }
        Ok(())
    }

    /// Timestamps a client's request, queues it locally, and sends it to all peers as a `claim`.
    fn request_lock(
        &mut self,
        lock: &Scalar,
        origin: &RequestOrigin,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        self.locks.check_capacity(lock)?;
        // A grant needs every peer, so fail fast if one is suspected to be down.
        let is_down = |peer: &&NodeId| !self.heartbeat.is_alive(peer, now);
        if let Some(peer) = self.peers.iter().find(is_down) {
            return Err(WireError::new(
                ErrorCode::Abort,
                format!("{peer} does not answer"),
            ));
        }
        let time = self.clock.tick();
        self.reserve_clock_range(out);
        let number = self
            .encode_timestamp(time, self.process)
            .ok_or_else(|| WireError::new(ErrorCode::Abort, "the Lamport timestamp overflowed"))?;
        let owner = origin.client.clone();
        self.locks
            .update_lock(lock, now, out, |state| state.enqueue_ticket(number, owner))?;
        for peer in &self.peers {
            self.send_lock_message(peer, "claim", lock, number, out);
        }
        let claims = self.claims.entry(lock.clone()).or_default();
        let until = now.saturating_add(ACK_TIMEOUT);
        claims.add_request(number, &self.peers, (origin.clone(), until));
        if let Some(origin) = claims.take_client_if_acked(number) {
            origin.send_reply(ticket_reply(number), out);
        }
        self.advance_lock(lock, now, out);
        Ok(())
    }

    fn handle_peer(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        match body.kind() {
            "claim" | "reply" | "later" => {}
            _ => return Ok(()),
        }
        let (lock, time, sent): (Scalar, u64, u64) = (
            body.field("lock")?,
            body.field("time")?,
            body.field("clock")?,
        );
        // Ignore a message with a time at or above the clock's maximum. Only a faulty peer sends
        // one, and merging it would leave no later timestamps.
        if time.max(sent) >= TIME_MAX {
            return Ok(());
        }
        // Advance the clock before replying. This backs the reply's promise that every future local
        // request gets a later timestamp.
        if self.bug != Some(Bug::StaleClock) {
            self.clock.observe(sent.max(time));
            self.reserve_clock_range(out);
        }
        let process = self.nodes.iter().position(|node| node == src);
        let process = process.unwrap_or_default();
        // Find the node that made the lock request: the sender for a `claim` message, and this node
        // for a `reply` or `later`.
        let requester = if body.kind() == "claim" {
            process as u64
        } else {
            self.process
        };
        let Some(number) = self.encode_timestamp(time, requester) else {
            return Ok(());
        };
        match body.kind() {
            "claim" => self.reply_or_defer(src, &lock, number, now, out),
            kind => {
                let claims = self.claims.get_mut(&lock);
                let seen =
                    claims.and_then(|claims| claims.record_ack(number, src, kind == "reply"));
                if let Some(origin) = seen {
                    origin.send_reply(ticket_reply(number), out);
                }
                self.advance_lock(&lock, now, out);
            }
        }
        Ok(())
    }

    fn reply_or_defer(
        &mut self,
        src: &NodeId,
        lock: &Scalar,
        timestamp: u64,
        now: Nanos,
        out: &mut Outbox,
    ) {
        // First release the lock if its lease has expired, so that an expired holder does not cause
        // the reply to be deferred.
        self.advance_lock(lock, now, out);
        // The Ricart-Agrawala rule: defer the reply while this node holds the lock or has an
        // earlier request. Of two competing requests, only the earlier gets all replies.
        match self.has_priority(lock, timestamp) {
            true => {
                self.claims
                    .entry(lock.clone())
                    .or_default()
                    .defer_reply(timestamp, src);
                self.send_lock_message(src, "later", lock, timestamp, out);
            }
            false => self.send_lock_message(src, "reply", lock, timestamp, out),
        }
    }

    /// Whether this node holds the lock, or has a request that is earlier than the encoded
    /// `timestamp`.
    fn has_priority(&self, lock: &Scalar, timestamp: u64) -> bool {
        // Equal times are ordered by process number. Without this tie-break, both nodes would reply
        // and both would enter the critical section.
        let earlier = |own: u64| match self.bug {
            Some(Bug::NoTiebreak) => self.lamport_time_of(own) < self.lamport_time_of(timestamp),
            _ => own < timestamp,
        };
        let lock = self.locks.get(lock);
        lock.is_some_and(|state| {
            state.current_token().is_some() || state.queued_tickets().any(earlier)
        })
    }

    /// Updates a lock's state: releases the lock if its lease has expired, grants it to the
    /// earliest local request once all peers have replied to that request, and sends the deferred
    /// replies that are no longer blocked.
    fn advance_lock(&mut self, lock: &Scalar, now: Nanos, out: &mut Outbox) {
        if self.locks.get(lock).is_none() {
            return;
        }
        let (head, live) = self.locks.update_lock(lock, now, out, |state| {
            let free = state.current_token().is_none();
            let live: Vec<u64> = state
                .queued_tickets()
                .chain(state.current_token())
                .collect();
            (live.first().copied().filter(|_| free), live)
        });
        if let Some(claims) = self.claims.get_mut(lock) {
            claims.own.retain(|number, _| live.contains(number));
            // Enter the critical section only with a reply from every peer.
            if let Some(head) = head.filter(|head| claims.has_all_replies(*head)) {
                self.locks
                    .update_lock(lock, now, out, |state| state.admit_ticket(head, head));
            }
        }
        let Some(mut claims) = self.claims.remove(lock) else {
            return;
        };
        // Leaving the critical section, or withdrawing a request, releases the deferred replies.
        for (number, peer) in claims.take_unblocked(|number| self.has_priority(lock, number)) {
            self.send_lock_message(&peer, "reply", lock, number, out);
        }
        self.claims.insert(lock.clone(), claims);
    }

    /// Withdraws requests that were not acknowledged in time, and resends the others to peers that
    /// have not replied.
    fn retry_requests(&mut self, now: Nanos, out: &mut Outbox) {
        out.timer(now.saturating_add(RETRY_INTERVAL), RETRY_TIMER);
        let mut withdrawn = Vec::new();
        for (lock, claims) in &mut self.claims {
            for (number, origin) in claims.take_timed_out_clients(now) {
                let error = WireError::new(
                    ErrorCode::Abort,
                    "timed out waiting for all nodes to acknowledge",
                );
                origin.send_reply(error.body(), out);
                withdrawn.push((lock.clone(), number));
            }
        }
        for (lock, number) in withdrawn {
            self.locks
                .update_lock(&lock, now, out, |state| state.remove_ticket(number));
            self.advance_lock(&lock, now, out);
        }
        for (lock, claims) in &self.claims {
            for (number, own) in &claims.own {
                for peer in &own.awaiting_reply {
                    self.send_lock_message(peer, "claim", lock, *number, out);
                }
            }
        }
    }
}

impl Machine for LockLamportNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        match serde_json::from_slice(record)? {
            LockLamportLogRecord::Claim { lock, claim } => self.locks.restore_hold(&lock, claim),
            LockLamportLogRecord::Clock { below } => {
                self.clock_limit = below;
                // Resume from the logged bound, which is above every time used or seen before.
                self.clock = LamportClock::at(below);
            }
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        self.heartbeat.step(&input, now, out);
        match input {
            Input::Start => {
                self.reserve_clock_range(out);
                self.locks.restart_leases(now, out);
                out.timer(now.saturating_add(RETRY_INTERVAL), RETRY_TIMER);
            }
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Timer(RETRY_TIMER) => self.retry_requests(now, out),
            Input::Timer(HEARTBEAT_TIMER) | Input::Link { .. } => {}
            Input::Timer(timer) => {
                self.locks.handle_timer(timer, now, out);
                if let Some(lock) = self.locks.lock_name_for_timer(timer).cloned() {
                    self.advance_lock(&lock, now, out);
                }
            }
        }
    }

    fn status(&self, now: Nanos) -> Status {
        let alive = self.heartbeat.alive(now);
        let detail = format!("{alive} of {} peers are reachable", self.peers.len());
        Status::new(alive == self.peers.len(), "peer", detail)
    }
}

/// The maximum number of deferred requests. Further ones are dropped; their senders retransmit them.
const DEFERRED_MAX: usize = 100_000;

#[derive(Clone, Debug)]
struct OwnRequest {
    /// The peers that have not replied yet.
    awaiting_reply: BTreeSet<NodeId>,
    /// The peers that have not confirmed that they have seen the request.
    awaiting_ack: BTreeSet<NodeId>,
    /// The client that is waiting for its ticket, and the time at which the request is withdrawn
    /// unless all peers have acknowledged it.
    client: Option<(RequestOrigin, Nanos)>,
}

/// The pending requests for one lock, keyed by their Lamport timestamp encoded as an integer. That
/// integer also serves as the client's ticket and as the fencing token.
#[derive(Debug, Default)]
struct LockRequestQueue {
    own: BTreeMap<u64, OwnRequest>,
    /// Remote requests whose reply is deferred, with their senders.
    deferred: BTreeMap<u64, NodeId>,
}

impl LockRequestQueue {
    /// Adds a local request, to which every peer must reply.
    fn add_request(&mut self, timestamp: u64, peers: &[NodeId], client: (RequestOrigin, Nanos)) {
        let peer_set: BTreeSet<NodeId> = peers.iter().cloned().collect();
        let own = OwnRequest {
            awaiting_reply: peer_set.clone(),
            awaiting_ack: peer_set,
            client: Some(client),
        };
        self.own.insert(timestamp, own);
    }

    /// Records that a peer has seen a request, and whether it replied. Returns the waiting client
    /// once all peers have seen the request.
    fn record_ack(
        &mut self,
        timestamp: u64,
        peer: &NodeId,
        replied: bool,
    ) -> Option<RequestOrigin> {
        let own = self.own.get_mut(&timestamp)?;
        own.awaiting_ack.remove(peer);
        if replied {
            own.awaiting_reply.remove(peer);
        }
        self.take_client_if_acked(timestamp)
    }

    /// Takes the waiting client of a request, if all peers have seen the request.
    fn take_client_if_acked(&mut self, timestamp: u64) -> Option<RequestOrigin> {
        let own = self.own.get_mut(&timestamp)?;
        // The client gets its ticket only once every peer's clock has passed the request. Any
        // request made after that is ordered behind it.
        let client = own.client.take_if(|_| own.awaiting_ack.is_empty());
        client.map(|(origin, _)| origin)
    }

    /// Takes the waiting clients of requests that were not acknowledged in time.
    fn take_timed_out_clients(&mut self, now: Nanos) -> Vec<(u64, RequestOrigin)> {
        let mut expired = Vec::new();
        for (timestamp, own) in &mut self.own {
            if let Some((origin, _)) = own.client.take_if(|(_, until)| *until <= now) {
                expired.push((*timestamp, origin));
            }
        }
        expired
    }

    fn has_all_replies(&self, timestamp: u64) -> bool {
        let own = self.own.get(&timestamp);
        own.is_some_and(|own| own.awaiting_reply.is_empty())
    }

    fn defer_reply(&mut self, timestamp: u64, peer: &NodeId) {
        if self.deferred.len() < DEFERRED_MAX {
            self.deferred.insert(timestamp, peer.clone());
        }
    }

    /// Removes and returns the deferred requests that need not wait any more.
    fn take_unblocked(&mut self, must_wait: impl Fn(u64) -> bool) -> Vec<(u64, NodeId)> {
        let deferred = std::mem::take(&mut self.deferred).into_iter();
        let (waiting, free) =
            deferred.partition::<BTreeMap<_, _>, _>(|(timestamp, _)| must_wait(*timestamp));
        self.deferred = waiting;
        free.into_iter().collect()
    }
}
