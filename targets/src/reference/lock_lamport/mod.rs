//! Locks without a coordinator: every node asks all others, and Lamport timestamps order the
//! requests.
//!
//! The algorithm of Ricart and Agrawala ("An optimal algorithm for mutual exclusion in computer
//! networks", CACM 1981) over the clock of Lamport (1978). A request has a timestamp of the clock's
//! time and the node's number, and is sent to all others. Each node replies at once, unless it
//! holds the lock or has an earlier request of its own: then it defers its reply until it has
//! released the lock. A node holds the lock when it has all replies to its earliest request. A
//! reply means: I have no earlier request, and will never make one, since my clock is later than
//! yours. So the lock is granted in the order of the timestamps, and a timestamp as one number is a
//! valid fencing token: each grant has a higher one.
//!
//! As in the paper, only requests advance the clock; other messages are only merged. There are four
//! differences. A node makes one request for each of its clients, and need not wait for one to end
//! before the next. A node that defers its reply says so (`later`): a client's request is
//! acknowledged when every node has seen it, so that later requests come after it in real time, too
//! (as in Lamport's own algorithm). Unanswered requests are sent again, so messages may be lost,
//! duplicated and reordered. The holder's node ends a hold when its lease expires by its own clock,
//! so that a client that disappeared does not block the lock forever.
//!
//! All messages between nodes contain `lock`, `time` (the timestamp of the request) and `clock`
//! (the sender's clock, which the receiver merges):
//!
//! | message | meaning |
//! |---|---|
//! | `claim` | my request has this time |
//! | `reply` | yours goes first, for all that I know and will do |
//! | `later` | I have seen it; the reply follows |
//!
//! Every grant needs a reply from every node. So one node that is down or partitioned stops all
//! others until it is back; the paper does not solve this, either. It never makes the result wrong:
//! the log of a node contains the holds of its clients, and an upper bound of its clock, from which
//! it continues after a crash. So it never makes a request with an earlier timestamp than one that
//! it replied to.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::OperationKind::{Acquire, Release, Renew, Request};
use tribunal_results::options::OptionError;
use tribunal_results::{NodeId, Scalar};

use crate::node::heartbeat::{HEARTBEAT_TIMER, Heartbeat};
use crate::node::wire::{ErrorCode, Message, MessageBody, WireError};
use crate::node::{
    Input, MILLISECOND, Machine, Nanos, NodeOptions, NodeSpec, Outbox, ReferenceTarget, Status,
    TopologyShape, configure, deliver,
};
use crate::reference::clock::lamport::{LamportClock, LamportTimestamp, TIME_MAX};
use crate::reference::locks::{
    ClaimedLock, LOCKS_MAX, LeaseOptions, LockAction, LockRules, LockServiceRequest, LockTable,
    RequestOrigin, ticket_of,
};
use crate::reference::target::{CRASHES_AND_LOST_MESSAGES, planted_bugs};

/// The lock of Ricart and Agrawala, as a row of the catalogue.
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
    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let (lease, bug) = (self.0.lease(), Bug::of(spec));
        Ok(Box::new(LockLamportNode::new(
            &spec.id,
            &spec.nodes,
            lease,
            bug,
        )))
    }
}

/// The number of the timer for repeated requests. The timers of locks have smaller numbers.
const ASK_TIMER: u64 = LOCKS_MAX as u64;
/// How often peers that have not replied are asked again.
const ASK_EVERY: Nanos = 60 * MILLISECOND;
/// A request that not all peers have seen by then is withdrawn.
const SEEN_WITHIN: Nanos = 400 * MILLISECOND;
/// How many clock values the log reserves at once.
const TIMES_AT_ONCE: u64 = 1_000;

/// A record of the log, without requests: a restart drops them and their tickets.
#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum LockLamportLogRecord {
    /// The current hold of the lock by a client of this node, or none.
    Claim {
        lock: Scalar,
        claim: Option<ClaimedLock>,
    },
    /// The clock stays below this value until the log has a higher one.
    Clock { below: u64 },
}

/// A node: requests locks for its clients, and replies to the other nodes.
#[derive(Debug)]
struct LockLamportNode {
    nodes: Vec<NodeId>,
    peers: Vec<NodeId>,
    number: u64,
    bug: Option<Bug>,
    locks: LockTable,
    claims: BTreeMap<Scalar, LockRequestQueue>,
    heartbeat: Heartbeat,
    clock: LamportClock,
    below: u64,
}

impl LockLamportNode {
    fn new(id: &NodeId, nodes: &[NodeId], lease: Nanos, bug: Option<Bug>) -> Self {
        let peers: Vec<NodeId> = nodes.iter().filter(|node| *node != id).cloned().collect();
        let rules = LockRules {
            lease,
            grants_by_itself: false,
            bug: None,
        };
        Self {
            nodes: nodes.to_vec(),
            number: nodes.iter().position(|node| node == id).unwrap_or_default() as u64,
            bug,
            locks: LockTable::new(rules, |lock, claim, out| {
                let lock = lock.clone();
                out.persist(&LockLamportLogRecord::Claim { lock, claim });
            }),
            claims: BTreeMap::new(),
            heartbeat: Heartbeat::among(id, nodes),
            peers,
            clock: LamportClock::default(),
            below: 0,
        }
    }

    /// The clock advanced. Its new upper bound is durable before anything is sent.
    fn keep_clock(&mut self, out: &mut Outbox) {
        if self.clock.time() >= self.below {
            self.below = self.clock.time().saturating_add(TIMES_AT_ONCE);
            out.persist(&LockLamportLogRecord::Clock { below: self.below });
        }
    }

    fn number_of(&self, time: u64, process: u64) -> Option<u64> {
        LamportTimestamp { time, process }.to_number(self.nodes.len() as u64)
    }

    fn time_of(&self, number: u64) -> u64 {
        number / self.nodes.len().max(1) as u64
    }

    fn send_message(
        &self,
        peer: &NodeId,
        kind: &str,
        lock: &Scalar,
        number: u64,
        out: &mut Outbox,
    ) {
        let body = MessageBody::new(kind)
            .with("lock", json!(lock))
            .with("time", self.time_of(number))
            .with("clock", self.clock.time());
        out.send(peer, body);
    }

    /// Executes a client's request; answers at once unless it has to wait.
    fn serve(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
        let Message { src, body, .. } = message;
        let (lock, action) = LockServiceRequest::of_queued(body)?;
        let origin = RequestOrigin::new(src.clone(), None, body);
        if action == LockAction::Request {
            return self.ask(&lock, &origin, now, out);
        }
        let answer = self.locks.act(&lock, action, 0, &origin, now, out);
        self.advance(&lock, now, out);
        if let Some(answer) = answer? {
            origin.answer(answer, out);
        }
        Ok(())
    }

    /// Makes a request for a client: it is queued here and sent to all peers.
    fn ask(
        &mut self,
        lock: &Scalar,
        origin: &RequestOrigin,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        self.locks.check_room(lock)?;
        let gone = |peer: &&NodeId| !self.heartbeat.is_alive(peer, now);
        if let Some(peer) = self.peers.iter().find(gone) {
            return Err(WireError::new(
                ErrorCode::Abort,
                format!("{peer} does not answer"),
            ));
        }
        let time = self.clock.tick();
        self.keep_clock(out);
        let number = self
            .number_of(time, self.number)
            .ok_or_else(|| WireError::new(ErrorCode::Abort, "the clock has run out"))?;
        let owner = origin.client.clone();
        self.locks
            .change(lock, now, out, |it| it.request(number, owner))?;
        for peer in &self.peers {
            self.send_message(peer, "claim", lock, number, out);
        }
        let claims = self.claims.entry(lock.clone()).or_default();
        let until = now.saturating_add(SEEN_WITHIN);
        claims.ask(number, &self.peers, (origin.clone(), until));
        if let Some(origin) = claims.acknowledged(number) {
            origin.answer(ticket_of(number), out);
        }
        self.advance(lock, now, out);
        Ok(())
    }

    fn hear(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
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
        if time.max(sent) >= TIME_MAX {
            return Ok(());
        }
        if self.bug != Some(Bug::StaleClock) {
            self.clock.observe(sent.max(time));
            self.keep_clock(out);
        }
        let process = self.nodes.iter().position(|node| node == src);
        let process = process.unwrap_or_default();
        let whose = if body.kind() == "claim" {
            process as u64
        } else {
            self.number
        };
        let Some(number) = self.number_of(time, whose) else {
            return Ok(());
        };
        match body.kind() {
            "claim" => self.claimed(src, &lock, number, now, out),
            kind => {
                let claims = self.claims.get_mut(&lock);
                let seen = claims.and_then(|claims| claims.heard(number, src, kind == "reply"));
                if let Some(origin) = seen {
                    origin.answer(ticket_of(number), out);
                }
                self.advance(&lock, now, out);
            }
        }
        Ok(())
    }

    fn claimed(&mut self, src: &NodeId, lock: &Scalar, number: u64, now: Nanos, out: &mut Outbox) {
        // A hold may have expired.
        self.advance(lock, now, out);
        match self.goes_first(lock, number) {
            true => {
                self.claims
                    .entry(lock.clone())
                    .or_default()
                    .defer(number, src);
                self.send_message(src, "later", lock, number, out);
            }
            false => self.send_message(src, "reply", lock, number, out),
        }
    }

    /// Whether this node holds the lock, or has a request earlier than that one.
    fn goes_first(&self, lock: &Scalar, number: u64) -> bool {
        let earlier = |own: u64| match self.bug {
            Some(Bug::NoTiebreak) => self.time_of(own) < self.time_of(number),
            _ => own < number,
        };
        let lock = self.locks.get(lock);
        lock.is_some_and(|it| it.held_under().is_some() || it.tickets().any(earlier))
    }

    /// Updates a lock: ends an expired hold, grants the lock to the earliest request of this node
    /// if that has all replies, and replies to the requests that need not wait any more.
    fn advance(&mut self, lock: &Scalar, now: Nanos, out: &mut Outbox) {
        if self.locks.get(lock).is_none() {
            return;
        }
        let (head, live) = self.locks.change(lock, now, out, |it| {
            let free = it.held_under().is_none();
            let live: Vec<u64> = it.tickets().chain(it.held_under()).collect();
            (live.first().copied().filter(|_| free), live)
        });
        if let Some(claims) = self.claims.get_mut(lock) {
            claims.own.retain(|number, _| live.contains(number));
            if let Some(head) = head.filter(|head| claims.is_due(*head)) {
                self.locks.change(lock, now, out, |it| it.admit(head, head));
            }
        }
        let Some(mut claims) = self.claims.remove(lock) else {
            return;
        };
        for (number, peer) in claims.take_deferred(|number| self.goes_first(lock, number)) {
            self.send_message(&peer, "reply", lock, number, out);
        }
        self.claims.insert(lock.clone(), claims);
    }

    /// Repeats requests to silent peers, and withdraws those that not all have seen.
    fn ask_again(&mut self, now: Nanos, out: &mut Outbox) {
        out.timer(now.saturating_add(ASK_EVERY), ASK_TIMER);
        let mut withdrawn = Vec::new();
        for (lock, claims) in &mut self.claims {
            for (number, origin) in claims.overdue(now) {
                let error = WireError::new(ErrorCode::Abort, "not every node has seen the request");
                origin.answer(error.body(), out);
                withdrawn.push((lock.clone(), number));
            }
        }
        for (lock, number) in withdrawn {
            self.locks.change(&lock, now, out, |it| it.forget(number));
            self.advance(&lock, now, out);
        }
        for (lock, claims) in &self.claims {
            for (number, own) in &claims.own {
                for peer in &own.missing {
                    self.send_message(peer, "claim", lock, *number, out);
                }
            }
        }
    }
}

impl Machine for LockLamportNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        match serde_json::from_slice(record)? {
            LockLamportLogRecord::Claim { lock, claim } => self.locks.recover(&lock, claim),
            LockLamportLogRecord::Clock { below } => {
                self.below = below;
                self.clock = LamportClock::at(below);
            }
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        self.heartbeat.step(&input, now, out);
        match input {
            Input::Start => {
                self.keep_clock(out);
                self.locks.start(now, out);
                out.timer(now.saturating_add(ASK_EVERY), ASK_TIMER);
            }
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                deliver(self, &message, is_peer, now, out, [Self::hear, Self::serve]);
            }
            Input::Timer(ASK_TIMER) => self.ask_again(now, out),
            Input::Timer(HEARTBEAT_TIMER) | Input::Link { .. } => {}
            Input::Timer(timer) => {
                self.locks.timer(timer, now, out);
                if let Some(lock) = self.locks.of_timer(timer).cloned() {
                    self.advance(&lock, now, out);
                }
            }
        }
    }

    fn status(&self, now: Nanos) -> Status {
        let alive = self.heartbeat.alive(now);
        let detail = format!("{alive} of {} peers answer", self.peers.len());
        Status::new(alive == self.peers.len(), "peer", detail)
    }
}

/// The most deferred requests. Further ones are dropped, and their nodes send them again.
const DEFERRED_MAX: usize = 100_000;

#[derive(Clone, Debug)]
struct OwnRequest {
    /// The peers that have not replied yet.
    missing: BTreeSet<NodeId>,
    /// The peers that have not confirmed that they have seen it.
    unseen: BTreeSet<NodeId>,
    /// The client that waits for its ticket, and until when.
    asking: Option<(RequestOrigin, Nanos)>,
}

/// The requests for one lock. A timestamp, as one number, is also ticket and token.
#[derive(Debug, Default)]
struct LockRequestQueue {
    own: BTreeMap<u64, OwnRequest>,
    /// Deferred requests of others, with their nodes.
    deferred: BTreeMap<u64, NodeId>,
}

impl LockRequestQueue {
    /// A new request of the node itself, which every peer has to reply to.
    fn ask(&mut self, number: u64, peers: &[NodeId], asking: (RequestOrigin, Nanos)) {
        let all: BTreeSet<NodeId> = peers.iter().cloned().collect();
        let own = OwnRequest {
            missing: all.clone(),
            unseen: all,
            asking: Some(asking),
        };
        self.own.insert(number, own);
    }

    /// A peer has seen a request, and perhaps replied to it. Returns the client that gets its
    /// ticket now, if all peers have seen the request.
    fn heard(&mut self, number: u64, peer: &NodeId, replied: bool) -> Option<RequestOrigin> {
        let own = self.own.get_mut(&number)?;
        own.unseen.remove(peer);
        if replied {
            own.missing.remove(peer);
        }
        self.acknowledged(number)
    }

    /// The client that gets the ticket of a request that all peers have seen. It is returned once.
    fn acknowledged(&mut self, number: u64) -> Option<RequestOrigin> {
        let own = self.own.get_mut(&number)?;
        let asking = own.asking.take_if(|_| own.unseen.is_empty());
        asking.map(|(origin, _)| origin)
    }

    /// The requests that not all peers have seen in time, with their clients.
    fn overdue(&mut self, now: Nanos) -> Vec<(u64, RequestOrigin)> {
        let mut overdue = Vec::new();
        for (number, own) in &mut self.own {
            if let Some((origin, _)) = own.asking.take_if(|(_, until)| *until <= now) {
                overdue.push((*number, origin));
            }
        }
        overdue
    }

    fn is_due(&self, number: u64) -> bool {
        let own = self.own.get(&number);
        own.is_some_and(|own| own.missing.is_empty())
    }

    fn defer(&mut self, number: u64, peer: &NodeId) {
        if self.deferred.len() < DEFERRED_MAX {
            self.deferred.insert(number, peer.clone());
        }
    }

    /// Removes and returns the deferred requests that need not wait any more.
    fn take_deferred(&mut self, waits: impl Fn(u64) -> bool) -> Vec<(u64, NodeId)> {
        let all = std::mem::take(&mut self.deferred).into_iter();
        let (waiting, free) = all.partition::<BTreeMap<_, _>, _>(|(number, _)| waits(*number));
        self.deferred = waiting;
        free.into_iter().collect()
    }
}
