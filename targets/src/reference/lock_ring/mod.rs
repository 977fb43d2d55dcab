//! Locks on a ring: one token circulates, and only the node that has it may grant locks.
//!
//! The token ring of Le Lann ("Distributed systems: towards a formal approach", IFIP 1977). Each
//! node passes the token to the next one in the list of nodes, and the last to the first. While a
//! node has the token, it grants each lock once to the head of its own queue. When all locks are
//! released, or their leases have expired, it passes the token on; if no client waited, after a
//! short pause. So there is no order between clients of different nodes, but every client gets its
//! turn.
//!
//! The token contains a counter of all grants, which provides the fencing tokens, and the number of
//! its hop. It is sent again until the next node has acknowledged this hop, and each hop is
//! accepted only once. So messages may be lost, duplicated and reordered, and there is still only
//! one token.
//!
//! | message | meaning |
//! |---|---|
//! | `token {hop, fence}` | the receiver has the token from this hop on |
//! | `token_ok {hop}` | the token has arrived |
//!
//! A node logs each receipt and hand-over of the token, and its clients' holds, before it sends any
//! message about them. So a node that crashes with the token still has it after a restart, with a
//! full lease for those holds. Until then the ring is blocked, as it is while the next node is down
//! or partitioned: the ring is live only if every node comes back. Creating a new token after a
//! timeout would be unsafe, since a slow node may still have the old one. That is the planted bug.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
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
    ClaimedLock, LOCKS_MAX, LeaseOptions, LockAction, LockRules, LockServiceRequest, LockTable,
    RequestOrigin,
};
use crate::reference::target::CRASHES_AND_LOST_MESSAGES;

/// The `lock-ring` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "lock-ring",
    about: "locks granted by whichever node holds the token that circulates on a ring",
    claims: "mutual exclusion, monotonic tokens; available while all nodes are up",
    operations: &[Request, Acquire, Renew, Release],
    survives: CRASHES_AND_LOST_MESSAGES,
    shape: TopologyShape::Ring,
    bugs: &[PlantedBug {
        name: "two-tokens",
        about: "the first node creates a second token after half a lease without the token",
        workload: "fenced-mutex",
        faults: &[],
        anomalies: &["double-hold", "token-not-monotonic"],
    }],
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
        let (lease, two_tokens) = (self.0.lease(), spec.bug.is_some());
        let node = LockRingNode::new(&spec.id, &spec.nodes, lease, two_tokens);
        Ok(Box::new(node))
    }
}

/// The ids of the node's own timers. The timers of locks have smaller ids.
const IDLE_TIMER: u64 = LOCKS_MAX as u64;
const RESEND_TIMER: u64 = IDLE_TIMER + 1;
const SUSPECT_TIMER: u64 = IDLE_TIMER + 2;
/// How long the token stays at a node where no client waits.
const IDLE_DELAY: Nanos = 3 * MILLISECOND;
/// How long to wait for the next node's acknowledgement before the token is sent again.
const RESEND_DELAY: Nanos = 40 * MILLISECOND;
/// The log is compacted each time the ring token has been passed between nodes this many times.
const HOPS_PER_COMPACTION: u64 = 5_000;
/// For the planted bug: how much the hop number of a regenerated token exceeds the last hop number
/// that this node knows.
const HOPS_AHEAD: u64 = 1_000;

/// A log record. The queue is not logged, so a restart drops it and its tickets.
#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum LockRingLogRecord {
    Claim {
        lock: Scalar,
        claim: Option<ClaimedLock>,
    },
    /// The token arrived at this node, or was passed on.
    Token(RingToken),
    /// The number of starts, which keeps ticket numbers unique across restarts.
    Started { starts: u64 },
}

/// This node's view of the token.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct RingToken {
    /// The token's hop number (how often it has been passed between nodes) when it last arrived at
    /// or left this node.
    hop: u64,
    /// The highest fencing token granted so far.
    fence: u64,
    place: TokenLocation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum TokenLocation {
    /// This node has never had the token.
    Unseen,
    Here,
    /// The token was passed on to the next node, which may not have received it yet.
    Passed,
}

#[derive(Debug)]
struct LockRingNode {
    nodes: Vec<NodeId>,
    number: usize,
    two_tokens: bool,
    locks: LockTable,
    /// Locks that clients of this node hold or wait for.
    active_locks: BTreeSet<Scalar>,
    heartbeat: Heartbeat,
    token: RingToken,
    acknowledged: bool,
    /// Locks that were granted since the token arrived.
    granted_locks: BTreeSet<Scalar>,
    /// When the token last arrived or left.
    last_moved: Nanos,
    starts: u64,
    next_ticket: u64,
}

impl LockRingNode {
    fn new(id: &NodeId, nodes: &[NodeId], lease: Nanos, two_tokens: bool) -> Self {
        let rules = LockRules {
            lease,
            auto_grant: false,
            bug: None,
        };
        Self {
            nodes: nodes.to_vec(),
            number: nodes.iter().position(|node| node == id).unwrap_or_default(),
            two_tokens,
            locks: LockTable::new(rules, |lock, claim, out| {
                let lock = lock.clone();
                out.persist(&LockRingLogRecord::Claim { lock, claim });
            }),
            active_locks: BTreeSet::new(),
            heartbeat: Heartbeat::among(id, nodes),
            token: RingToken {
                hop: 0,
                fence: 0,
                place: TokenLocation::Unseen,
            },
            acknowledged: false,
            granted_locks: BTreeSet::new(),
            last_moved: 0,
            starts: 0,
            next_ticket: 0,
        }
    }

    /// The next node in the ring; `None` if this node is alone.
    fn successor(&self) -> Option<&NodeId> {
        let index = (self.number + 1) % self.nodes.len().max(1);
        self.nodes.get(index).filter(|_| index != self.number)
    }

    fn has_token(&self) -> bool {
        self.token.place == TokenLocation::Here
    }

    fn start_node(&mut self, now: Nanos, out: &mut Outbox) {
        out.persist(&LockRingLogRecord::Started {
            starts: self.starts + 1,
        });
        self.next_ticket = self.starts << 40;
        // The first node creates the token, on its first start only.
        if self.token.place == TokenLocation::Unseen && self.number == 0 {
            self.set_token_location(TokenLocation::Here, now, out);
        }
        self.locks.restart_leases(now, out);
        self.active_locks.extend(self.locks.names.iter().cloned());
        out.timer(now.saturating_add(RESEND_DELAY), RESEND_TIMER);
        if self.two_tokens && self.number == 0 {
            out.timer(now.saturating_add(RESEND_DELAY), SUSPECT_TIMER);
        }
        self.grant_or_pass_token(now, out);
    }

    /// Records and logs the token's new location.
    fn set_token_location(&mut self, place: TokenLocation, now: Nanos, out: &mut Outbox) {
        self.token.place = place;
        self.acknowledged = false;
        self.granted_locks.clear();
        self.last_moved = now;
        // The hop number grows by the ring size per lap, so this condition holds at each node for
        // about one lap in every `HOPS_PER_COMPACTION` hops.
        match self.token.hop % HOPS_PER_COMPACTION < self.nodes.len() as u64 {
            true => self.compact_log(out),
            false => out.persist(&LockRingLogRecord::Token(self.token)),
        }
        if place == TokenLocation::Here {
            out.timer(now.saturating_add(IDLE_DELAY), IDLE_TIMER);
        }
    }

    fn compact_log(&self, out: &mut Outbox) {
        let claims = self.locks.names.iter().filter_map(|lock| {
            let claim = Some(self.locks.get(lock)?.claimed_hold()?);
            let lock = lock.clone();
            Some(LockRingLogRecord::Claim { lock, claim })
        });
        let header = [
            LockRingLogRecord::Started {
                starts: self.starts + 1,
            },
            LockRingLogRecord::Token(self.token),
        ];
        out.compact(header.into_iter().chain(claims));
    }

    fn handle_client(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let (lock, action) = LockServiceRequest::parse_basic_action(body)?;
        let origin = RequestOrigin::new(src.clone(), None, body);
        if action == LockAction::Request {
            self.next_ticket += 1;
        }
        let ticket = self.next_ticket;
        let answer = self
            .locks
            .execute_action(&lock, action, ticket, &origin, now, out)?;
        self.active_locks.insert(lock);
        self.grant_or_pass_token(now, out);
        if let Some(answer) = answer {
            origin.send_reply(answer, out);
        }
        Ok(())
    }

    fn handle_peer(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        match body.kind() {
            "token" => {
                let (hop, fence): (u64, u64) = (body.field("hop")?, body.field("fence")?);
                // Accept each hop only once, or a retransmission would create a second token.
                // Duplicates are still acknowledged, since the first acknowledgement may be lost.
                if hop > self.token.hop {
                    self.token.hop = hop;
                    self.token.fence = self.token.fence.max(fence);
                    self.set_token_location(TokenLocation::Here, now, out);
                }
                out.send(src, MessageBody::new("token_ok").with("hop", hop));
                self.grant_or_pass_token(now, out);
            }
            "token_ok" if body.field::<u64>("hop")? == self.token.hop => {
                self.acknowledged = true;
            }
            _ => {}
        }
        Ok(())
    }

    /// Grants waiting locks if this node has the token, and passes the token on once all are
    /// released.
    fn grant_or_pass_token(&mut self, now: Nanos, out: &mut Outbox) {
        // Mutual exclusion: only the node with the token grants locks, and it keeps the token until
        // they are all free again.
        if !self.has_token() {
            return;
        }
        for lock in self.active_locks.clone() {
            let (free, head) = self.locks.update_lock(&lock, now, out, |state| {
                (
                    state.current_token().is_none(),
                    state.queued_tickets().next(),
                )
            });
            match head {
                _ if !free => {}
                None => drop(self.active_locks.remove(&lock)),
                // Grant each lock at most once per visit of the token, so that this node cannot
                // starve the other nodes.
                Some(ticket) if !self.granted_locks.contains(&lock) => {
                    self.token.fence = self.token.fence.saturating_add(1);
                    let fence = self.token.fence;
                    self.locks
                        .update_lock(&lock, now, out, |state| state.admit_ticket(ticket, fence));
                    self.granted_locks.insert(lock);
                }
                Some(_) => {}
            }
        }
        let is_idle_over = now >= self.last_moved.saturating_add(IDLE_DELAY);
        if self.can_pass_token() && (is_idle_over || !self.granted_locks.is_empty()) {
            self.pass_token(now, out);
        }
    }

    /// Whether the token may move on, which requires that no local client holds a lock.
    fn can_pass_token(&self) -> bool {
        !self
            .active_locks
            .iter()
            .any(|lock| self.locks.is_held(lock))
    }

    fn pass_token(&mut self, now: Nanos, out: &mut Outbox) {
        if self.successor().is_none() {
            self.granted_locks.clear();
            self.last_moved = now;
            return out.timer(now.saturating_add(IDLE_DELAY), IDLE_TIMER);
        }
        // The hand-over is durable before the token leaves, so this node cannot restart believing
        // that it still has the token.
        self.token.hop = self.token.hop.saturating_add(1);
        self.set_token_location(TokenLocation::Passed, now, out);
        self.send_token(out);
    }

    fn send_token(&self, out: &mut Outbox) {
        if let Some(successor) = self.successor() {
            let body = MessageBody::new("token")
                .with("hop", self.token.hop)
                .with("fence", self.token.fence);
            out.send(successor, body);
        }
    }

    /// Planted bug: creates a new token after a timeout, although the old one may still exist.
    fn regenerate_token(&mut self, now: Nanos, out: &mut Outbox) {
        out.timer(now.saturating_add(RESEND_DELAY), SUSPECT_TIMER);
        let silence = now.saturating_sub(self.last_moved);
        if !self.has_token() && silence > self.locks.rules.lease / 2 {
            self.token.hop = self.token.hop.saturating_add(HOPS_AHEAD);
            self.set_token_location(TokenLocation::Here, now, out);
            self.grant_or_pass_token(now, out);
        }
    }
}

impl Machine for LockRingNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        match serde_json::from_slice(record)? {
            LockRingLogRecord::Claim { lock, claim } => {
                let fence = claim.as_ref().map_or(0, |claim| claim.token);
                self.token.fence = self.token.fence.max(fence);
                self.locks.restore_hold(&lock, claim);
            }
            LockRingLogRecord::Token(token) => {
                let fence = self.token.fence.max(token.fence);
                self.token = RingToken { fence, ..token };
            }
            LockRingLogRecord::Started { starts } => self.starts = starts,
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        self.heartbeat.step(&input, now, out);
        match input {
            Input::Start => self.start_node(now, out),
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Timer(IDLE_TIMER) => self.grant_or_pass_token(now, out),
            Input::Timer(RESEND_TIMER) => {
                out.timer(now.saturating_add(RESEND_DELAY), RESEND_TIMER);
                let due = now >= self.last_moved.saturating_add(RESEND_DELAY);
                if self.token.place == TokenLocation::Passed && !self.acknowledged && due {
                    self.send_token(out);
                }
            }
            Input::Timer(SUSPECT_TIMER) => self.regenerate_token(now, out),
            Input::Timer(HEARTBEAT_TIMER) | Input::Link { .. } => {}
            Input::Timer(timer) => {
                self.locks.handle_timer(timer, now, out);
                self.grant_or_pass_token(now, out);
            }
        }
    }

    fn status(&self, now: Nanos) -> Status {
        let alive = self.heartbeat.alive(now) + 1;
        let (count, hop) = (self.nodes.len(), self.token.hop);
        let role = if self.has_token() { "holder" } else { "peer" };
        let detail = format!("{alive} of {count} nodes are reachable; token hop {hop}");
        Status::new(alive == count, role, detail)
    }
}
