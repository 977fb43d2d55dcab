//! Redlock: locks by leases on a majority of independent instances, as its author published it
//! (Salvatore Sanfilippo, "Distributed locks with Redis", 2014). It is unsafe, as Martin Kleppmann
//! explained ("How to do distributed locking", 2016).
//!
//! Every node keeps its own leases in memory. To get a lock for a client, a node asks all nodes for
//! a lease of `ttl_ms` under a unique value. It has the lock if a majority grants the lease before
//! it would expire. Otherwise it releases all leases and tries again after a delay that differs
//! from node to node. While the client holds the lock, its node extends the leases at a majority,
//! after each third of their duration.
//!
//! | message | meaning |
//! |---|---|
//! | `lease {lock, value, ttl_ms, round}` | grant or extend a lease |
//! | `lease_ok {lock, value, round, granted}` | whether it is granted |
//! | `unlease {lock, value}` | release the lease |
//!
//! It is safe only while no node is slow or loses its memory, and no clock jumps. A lease expires
//! by the wall clock of the node that granted it, as keys in Redis do. But the client relies on the
//! grant, which promises it the lock for `lease_ms`. If its node is paused or partitioned for
//! longer than `ttl_ms`, the leases expire, another node gets them, and two clients hold the lock.
//! The same happens if a node is killed, since leases are not logged. The values are unique but not
//! ordered, so they cannot serve as fencing tokens, and a resource cannot detect a late write.
//! Increasing tokens would need consensus, which this algorithm avoids. So the target guarantees
//! nothing under any fault.

use std::collections::{BTreeMap, VecDeque};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::OperationKind::{Acquire, Release, Renew, Request};
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{NodeId, Scalar};

use crate::node::heartbeat::{HEARTBEAT_TIMER, Heartbeat};
use crate::node::wire::{Message, MessageBody};
use crate::node::{
    HandlerResult, Input, MILLISECOND, Machine, Nanos, NodeOptions, NodeSpec, Outbox, PlantedBug,
    ReferenceTarget, Status, TopologyShape, configure, deliver,
};
use crate::reference::locks::{
    LOCKS_MAX, LockAction, LockRules, LockServiceRequest, LockTable, RequestOrigin,
};
use crate::reference::target::{DAY_MS, int_in_range};

/// The `lock-quorum` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "lock-quorum",
    about: "Redlock: locks by leases on a majority of independent instances",
    claims: "mutual exclusion only while no node is slow, partitioned or killed",
    operations: &[Request, Acquire, Renew, Release],
    survives: &[],
    shape: TopologyShape::Mesh,
    bugs: &[PlantedBug {
        name: "no-majority",
        about: "a lock is granted with a lease from one instance instead of a majority",
        workload: "mutex",
        faults: &[],
        anomalies: &["double-hold"],
    }],
    configure: configure::<Options>,
    change_members: None,
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct Options {
    /// How long an instance's lease lasts unless it is extended, in milliseconds. Messages must be
    /// much faster than this, so that it can be extended in time.
    #[serde(deserialize_with = "int_in_range::<20, DAY_MS, _, _>")]
    ttl_ms: u64,
    /// The lease promised to a client: how long the client may hold a lock without renewing it, in
    /// milliseconds.
    #[serde(deserialize_with = "int_in_range::<1, DAY_MS, _, _>")]
    lease_ms: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            ttl_ms: 300,
            lease_ms: 1_500,
        }
    }
}

impl NodeOptions for Options {
    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let options = LockQuorumOptions {
            ttl: self.ttl_ms * MILLISECOND,
            lease: self.lease_ms * MILLISECOND,
            no_majority: spec.bug.is_some(),
        };
        let node = LockQuorumNode::new(&spec.id, &spec.nodes, options);
        Ok(Box::new(node))
    }
}

const LEASES_MAX: usize = 100_000;

/// One instance's leases. They are kept only in memory, so a restart loses them.
#[derive(Debug, Default)]
struct LeaseInstance {
    leases: BTreeMap<Scalar, Lease>,
}

#[derive(Debug)]
struct Lease {
    value: u64,
    expires_at: Nanos,
}

impl LeaseInstance {
    /// Grants a lease until `expires_at` if the lock is free or already leased under the same
    /// value. Returns whether the lease was granted.
    fn try_lease(&mut self, lock: &Scalar, value: u64, expires_at: Nanos, now: Nanos) -> bool {
        if self.leases.len() >= LEASES_MAX {
            self.leases.retain(|_, lease| lease.expires_at > now);
        }
        let full = self.leases.len() >= LEASES_MAX;
        let granted = match self.leases.get(lock) {
            Some(lease) => lease.value == value || lease.expires_at <= now,
            None => !full,
        };
        if granted {
            self.leases
                .insert(lock.clone(), Lease { value, expires_at });
        }
        granted
    }

    fn release_lease(&mut self, lock: &Scalar, value: u64) {
        // Compare the value, so that a late release cannot remove another client's lease.
        if self
            .leases
            .get(lock)
            .is_some_and(|lease| lease.value == value)
        {
            self.leases.remove(lock);
        }
    }
}

/// How many of the most recent rounds of lease requests are remembered. Responses to older rounds
/// are ignored.
const ROUNDS_MAX: usize = 4;

#[derive(Clone, Debug)]
struct QuorumAttempt {
    /// The unique value under which the leases are requested. It is also the client's ticket, and
    /// the token returned with the grant.
    value: u64,
    /// When the leases granted by a majority expire; `None` until a majority has granted them.
    valid_until: Option<Nanos>,
    /// The most recent rounds of lease requests, oldest first.
    rounds: VecDeque<QuorumRound>,
}

#[derive(Clone, Debug)]
struct QuorumRound {
    number: u64,
    started_at: Nanos,
    answers: BTreeMap<NodeId, bool>,
}

impl QuorumAttempt {
    const fn new(value: u64) -> Self {
        Self {
            value,
            valid_until: None,
            rounds: VecDeque::new(),
        }
    }

    /// Starts a new round of lease requests, and forgets the oldest round beyond [`ROUNDS_MAX`].
    fn begin_round(&mut self, number: u64, now: Nanos) {
        if self.rounds.len() >= ROUNDS_MAX {
            self.rounds.pop_front();
        }
        self.rounds.push_back(QuorumRound {
            number,
            started_at: now,
            answers: BTreeMap::new(),
        });
    }

    /// Records an instance's response in round `number`, and extends the validity if a quorum has
    /// granted the lease. Returns false if the round is unknown.
    fn record_response(
        &mut self,
        number: u64,
        from: &NodeId,
        granted: bool,
        quorum: usize,
        ttl: Nanos,
    ) -> bool {
        let mut rounds = self.rounds.iter_mut();
        let Some(round) = rounds.find(|round| round.number == number) else {
            return false;
        };
        round.answers.insert(from.clone(), granted);
        if round.count_responses(true) >= quorum {
            // Count validity from the start of the round: no instance can have started its lease
            // earlier than that.
            let until = Some(round.started_at.saturating_add(ttl));
            self.valid_until = self.valid_until.max(until);
        }
        true
    }

    fn latest_round_denials(&self) -> usize {
        self.rounds
            .back()
            .map_or(0, |round| round.count_responses(false))
    }

    fn latest_round_age(&self, now: Nanos) -> Nanos {
        let started_at = self.rounds.back().map_or(0, |round| round.started_at);
        now.saturating_sub(started_at)
    }

    fn has_valid_leases(&self, now: Nanos) -> bool {
        self.valid_until.is_some_and(|until| now < until)
    }
}

impl QuorumRound {
    fn count_responses(&self, granted: bool) -> usize {
        let answers = self.answers.values();
        answers.filter(|answer| **answer == granted).count()
    }
}

/// The id of the periodic timer. The timers of locks have smaller ids.
const TICK_TIMER: u64 = LOCKS_MAX as u64;
const TICK_INTERVAL: Nanos = 5 * MILLISECOND;
/// The back-off after a failed attempt is a pseudo-random multiple of this unit.
const BACKOFF_UNIT: Nanos = 3 * MILLISECOND;
const BACKOFF_UNITS_MAX: u64 = 8;

#[derive(Clone, Copy, Debug)]
struct LockQuorumOptions {
    /// How long an instance's lease lasts.
    ttl: Nanos,
    /// How long a client may rely on its lock.
    lease: Nanos,
    no_majority: bool,
}

/// The only log record: how often the node has started. That count keeps lease values unique across
/// restarts.
#[derive(Serialize, Deserialize)]
struct LockQuorumLogRecord {
    starts: u64,
}

/// A node. It is one Redlock instance, and also acquires leases from all instances for its clients.
#[derive(Debug)]
struct LockQuorumNode {
    id: NodeId,
    nodes: Vec<NodeId>,
    number: u64,
    options: LockQuorumOptions,
    instance: LeaseInstance,
    locks: LockTable,
    attempts: BTreeMap<Scalar, QuorumAttempt>,
    /// For each lock, the earliest time of the next attempt.
    backoffs: BTreeMap<Scalar, Nanos>,
    heartbeat: Heartbeat,
    starts: u64,
    rounds: u64,
    values: u64,
    /// The wall-clock time, if known. The leases that this instance grants expire according to this
    /// clock.
    wall: Option<Nanos>,
}

impl LockQuorumNode {
    fn new(id: &NodeId, nodes: &[NodeId], options: LockQuorumOptions) -> Self {
        let rules = LockRules {
            lease: options.lease,
            auto_grant: false,
            bug: None,
        };
        Self {
            id: id.clone(),
            nodes: nodes.to_vec(),
            number: nodes.iter().position(|node| node == id).unwrap_or_default() as u64,
            options,
            instance: LeaseInstance::default(),
            // Redlock keeps locks only in memory, so the callback that persists a lock's holder
            // does nothing.
            locks: LockTable::new(rules, |_, _, _| {}),
            attempts: BTreeMap::new(),
            backoffs: BTreeMap::new(),
            heartbeat: Heartbeat::among(id, nodes),
            starts: 0,
            rounds: 0,
            values: 0,
            wall: None,
        }
    }

    fn quorum_size(&self) -> usize {
        match self.options.no_majority {
            true => 1,
            false => self.nodes.len() / 2 + 1,
        }
    }

    /// Returns a lease value that is unique across nodes and restarts.
    fn next_lease_value(&mut self) -> u64 {
        self.values += 1;
        let local = (self.starts << 32) | (self.values & 0xffff_ffff);
        local
            .saturating_mul(self.nodes.len() as u64)
            .saturating_add(self.number)
    }

    fn handle_client(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let (lock, action) = LockServiceRequest::parse_basic_action(body)?;
        let origin = RequestOrigin::new(src.clone(), None, body);
        let ticket = match action {
            LockAction::Request => self.next_lease_value(),
            _ => 0,
        };
        let answer = self
            .locks
            .execute_action(&lock, action, ticket, &origin, now, out)?;
        self.advance_lock(&lock, now, out);
        if let Some(answer) = answer {
            origin.send_reply(answer, out);
        }
        Ok(())
    }

    fn handle_peer(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        match body.kind() {
            "lease" => {
                let (lock, value, ttl_ms): (Scalar, u64, u64) = (
                    body.field("lock")?,
                    body.field("value")?,
                    body.field("ttl_ms")?,
                );
                let ttl = ttl_ms
                    .saturating_mul(MILLISECOND)
                    .min(self.options.lease.max(self.options.ttl));
                // Expiry uses the wall clock, so a forward jump frees a lease that is still in use.
                let wall = self.wall.unwrap_or(now);
                let expires_at = wall.saturating_add(ttl);
                let answer = MessageBody::new("lease_ok")
                    .with("round", body.field::<u64>("round")?)
                    .with(
                        "granted",
                        self.instance.try_lease(&lock, value, expires_at, wall),
                    )
                    .with("lock", json!(lock))
                    .with("value", value);
                out.send(src, answer);
            }
            "unlease" => self
                .instance
                .release_lease(&body.field("lock")?, body.field("value")?),
            "lease_ok" => {
                let (lock, round, granted): (Scalar, u64, bool) = (
                    body.field("lock")?,
                    body.field("round")?,
                    body.field("granted")?,
                );
                let (quorum, ttl) = (self.quorum_size(), self.options.ttl);
                if let Some(attempt) = self.attempts.get_mut(&lock)
                    && attempt.record_response(round, src, granted, quorum, ttl)
                {
                    self.advance_lock(&lock, now, out);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Updates a lock's state: releases the lock if it has expired or lost its majority of leases,
    /// requests leases for the next waiting client, and grants the lock once a majority has leased
    /// it.
    fn advance_lock(&mut self, lock: &Scalar, now: Nanos, out: &mut Outbox) {
        let (held, head) = self.locks.update_lock(lock, now, out, |state| {
            (state.current_token(), state.queued_tickets().next())
        });
        // The node tries to hold leases for the current holder, or else for the head of the queue.
        let wanted = held.or(head);
        if let Some(attempt) = self.attempts.get(lock)
            && Some(attempt.value) != wanted
        {
            self.abandon_attempt(lock, out);
        }
        match (self.attempts.get(lock), wanted) {
            (None, None) => {}
            // A client still holds the lock, but this node has lost the leases behind it. The
            // client cannot be notified, and learns of the loss only when its next request is
            // rejected. This is where mutual exclusion can break.
            (None, Some(_)) if held.is_some() => {
                self.locks
                    .update_lock(lock, now, out, |state| state.revoke_hold());
            }
            (None, Some(value)) => {
                let retry_at = self.backoffs.get(lock).copied().unwrap_or(0);
                if now >= retry_at {
                    self.backoffs.remove(lock);
                    self.attempts
                        .insert(lock.clone(), QuorumAttempt::new(value));
                    self.request_leases(lock, now, out);
                }
            }
            // Any two majorities share an instance, and an instance leases a lock to one value at a
            // time. So while the leases last, no other attempt can succeed.
            (Some(attempt), Some(value)) if held.is_none() && attempt.has_valid_leases(now) => {
                self.locks
                    .update_lock(lock, now, out, |state| state.admit_ticket(value, value));
            }
            (Some(_), _) => {}
        }
    }

    /// Requests or extends the leases for a lock's attempt from every instance, starting with the
    /// local one.
    fn request_leases(&mut self, lock: &Scalar, now: Nanos, out: &mut Outbox) {
        let (quorum, ttl) = (self.quorum_size(), self.options.ttl);
        let Some(attempt) = self.attempts.get_mut(lock) else {
            return;
        };
        self.rounds += 1;
        attempt.begin_round(self.rounds, now);
        let wall = self.wall.unwrap_or(now);
        let expires_at = wall.saturating_add(ttl);
        let granted = self
            .instance
            .try_lease(lock, attempt.value, expires_at, wall);
        attempt.record_response(self.rounds, &self.id, granted, quorum, ttl);
        let body = MessageBody::new("lease")
            .with("lock", json!(lock))
            .with("value", attempt.value)
            .with("ttl_ms", ttl / MILLISECOND)
            .with("round", self.rounds);
        for peer in self.nodes.iter().filter(|node| **node != self.id) {
            out.send(peer, body.clone());
        }
        // The local instance's lease alone may be a quorum, as in a single-node cluster. In that
        // case, grant the lock now.
        if !self.locks.is_held(lock)
            && self
                .attempts
                .get(lock)
                .is_some_and(|a| a.has_valid_leases(now))
        {
            self.advance_lock(lock, now, out);
        }
    }

    /// Gives up the attempt to obtain or keep a majority of leases for `lock`, and releases the
    /// leases at all instances.
    fn abandon_attempt(&mut self, lock: &Scalar, out: &mut Outbox) {
        if let Some(attempt) = self.attempts.remove(lock) {
            self.instance.release_lease(lock, attempt.value);
            let body = MessageBody::new("unlease")
                .with("lock", json!(lock))
                .with("value", attempt.value);
            for peer in self.nodes.iter().filter(|node| **node != self.id) {
                out.send(peer, body.clone());
            }
        }
    }

    /// Retries failed attempts, extends the leases of held locks, and drops expired ones.
    fn maintain_leases(&mut self, now: Nanos, out: &mut Outbox) {
        out.timer(now.saturating_add(TICK_INTERVAL), TICK_TIMER);
        let attempts: Vec<Scalar> = self.attempts.keys().cloned().collect();
        for lock in attempts {
            let held = self.locks.is_held(&lock);
            let Some(attempt) = self.attempts.get(&lock) else {
                continue;
            };
            let age = attempt.latest_round_age(now);
            // The attempt has failed if so many instances denied the lease that the rest cannot
            // form a majority.
            let has_failed = attempt.latest_round_denials() > self.nodes.len() - self.quorum_size();
            if held && !attempt.has_valid_leases(now) {
                self.abandon_attempt(&lock, out);
            } else if held && age >= self.options.ttl / 3 {
                self.request_leases(&lock, now, out);
            } else if !held && (has_failed || age >= self.options.ttl / 3) {
                self.abandon_attempt(&lock, out);
                // Competing nodes may each have leased a minority of the instances. Back off for a
                // delay that differs between nodes, so that they do not collide again.
                let units =
                    (self.rounds.wrapping_mul(7) ^ self.number.wrapping_mul(5)) % BACKOFF_UNITS_MAX;
                let until = now.saturating_add(BACKOFF_UNIT * (units + 1));
                self.backoffs.insert(lock.clone(), until);
            }
            self.advance_lock(&lock, now, out);
        }
        let is_over = |until: &Nanos| *until <= now;
        let backoffs = self.backoffs.iter().filter(|(_, until)| is_over(until));
        let backoffs: Vec<Scalar> = backoffs.map(|(lock, _)| lock.clone()).collect();
        for lock in backoffs {
            self.backoffs.remove(&lock);
            self.advance_lock(&lock, now, out);
        }
    }
}

impl Machine for LockQuorumNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        let LockQuorumLogRecord { starts } = serde_json::from_slice(record)?;
        self.starts = starts;
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        self.heartbeat.step(&input, now, out);
        match input {
            Input::Start => {
                out.persist(&LockQuorumLogRecord {
                    starts: self.starts + 1,
                });
                self.maintain_leases(now, out);
            }
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Timer(TICK_TIMER) => self.maintain_leases(now, out),
            Input::Timer(HEARTBEAT_TIMER) | Input::Link { .. } => {}
            Input::Timer(timer) => {
                self.locks.handle_timer(timer, now, out);
                if let Some(lock) = self.locks.lock_name_for_timer(timer).cloned() {
                    self.advance_lock(&lock, now, out);
                }
            }
        }
    }

    fn wall(&mut self, wall: Nanos) {
        self.wall = Some(wall);
    }

    fn status(&self, now: Nanos) -> Status {
        let alive = self.heartbeat.alive(now) + 1;
        let detail = format!("{alive} of {} instances are reachable", self.nodes.len());
        Status::new(alive > self.nodes.len() / 2, "instance", detail)
    }
}
