//! An eventually consistent store that always answers: registers, counters and sets, replicated on
//! every node by gossip.
//!
//! Anti-entropy after Demers et al., "Epidemic algorithms for replicated database maintenance"
//! (PODC 1987), push and pull: a node sends a digest of its updates to each peer in turn. The two
//! then exchange the updates that the other lacks. The digest is a version vector: each origin
//! numbers its updates, and a node applies them without gaps. So messages may be lost, duplicated
//! or reordered: missing updates are requested again. The objects are those of Shapiro, Preguiça,
//! Baquero and Zawirski, "Conflict-free replicated data types" (SSS 2011): last-writer-wins
//! registers, by hybrid logical clock; counters that increase and decrease; observed-remove sets,
//! which are grow-only sets as long as no element is removed. Every node answers from its own
//! replica, durably, and never waits for others.
//!
//! Simplifications: peers take turns instead of being chosen at random; removals are remembered
//! forever; a timestamp in the future, from a wrong clock, is accepted like any other. In tests
//! without a time of day, the physical clock is monotonic, and continues after a restart from the
//! latest timestamp that the node knows.
//!
//! The store guarantees no ordering: reads may miss updates that were acknowledged by another node.
//! Of two concurrent writes to one register, one is lost, which the `convergence` checker allows.
//! Counters and sets lose no updates.
//!
//! | message | fields | meaning |
//! |---|---|---|
//! | `digest` | `seen`, `asks`, `clock` | the sender has all updates of each origin up to these numbers; whether it wants the receiver's digest if that lacks updates |
//! | `updates` | `delta {since, until, updates}`, `clock` | all relevant updates after `since`, up to `until` |
//!
//! | module | contents |
//! |---|---|
//! | `store` | updates, the objects that they change, and the updates that another node lacks |

mod store;

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::OperationKind::{
    Add, Contains, Count, Generate, Increment, Members, Read, Remove, Write,
};
use tribunal_results::history::message::HybridTimestamp;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{Answer, NodeId, Operation, Scalar};

use self::store::{Delta, Dot, EventualStore, ObjectChange, Update};
use crate::node::wire::{Message, MessageBody, WireError, operation};
use crate::node::{
    HandlerResult, Input, MILLISECOND, Machine, Nanos, NodeOptions, NodeSpec, Outbox,
    ReferenceTarget, Status, TopologyShape, configure, deliver,
};
use crate::reference::clock::{HybridClock, VectorClock};
use crate::reference::target::{CRASHES_AND_LOST_MESSAGES, faults, planted_bugs};

/// The `eventual-kv` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "eventual-kv",
    about: "CRDT registers, counters and sets, replicated by gossip",
    claims: "always available; replicas converge once updates stop; no acknowledged addition or \
             increment is lost; identifiers are unique",
    operations: &[
        Read, Write, Add, Remove, Contains, Members, Increment, Count, Generate,
    ],
    survives: faults!(
        CRASHES_AND_LOST_MESSAGES,
        &["clock-jump", "clock-drift", "clock-strobe"]
    ),
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Options {}

planted_bugs! {
    { workload: "convergence", anomalies: &["diverged"] }
    KeepMine {
        name: "keep-mine",
        about: "a merge adds missing registers but never updates existing ones",
    }
    NoGossipAfterHeal {
        name: "no-gossip-after-heal",
        about: "a node never gossips again with a peer that was silent or disconnected",
        faults: &["kill"],
        anomalies: &["diverged", "lost-update-after-settling"],
    }
}

impl NodeOptions for Options {
    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let (id, peers) = (spec.id.clone(), spec.others());
        let node = EventualKvNode::new(id, peers, Bug::from_spec(spec));
        Ok(Box::new(node))
    }
}

const GOSSIP_TIMER: u64 = 0;
/// How often a node sends its digest to one of its peers, each in turn.
const GOSSIP_INTERVAL: Nanos = 20 * MILLISECOND;
/// A peer that has been silent for this long counts as unreachable until its next message.
const PEER_TIMEOUT: Nanos = 350 * MILLISECOND;
/// The maximum number of live (not yet superseded) updates that a node stores. Beyond it, client
/// updates are rejected.
const UPDATES_MAX: usize = 1_000_000;
const SCALAR_BYTES_MAX: usize = 32 << 10;
/// The maximum number of additions of one set element that have not been removed. A removal lists
/// the tags of all these additions, so the limit bounds its size.
const TAGS_MAX: usize = 500;
/// The log is compacted when it has more than `4 * live updates + LOG_SLACK` records.
const LOG_SLACK: usize = 10_000;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum EventualKvLogRecord {
    /// The node started. Generated identifiers contain the number of starts.
    Started,
    /// An update made by this node. A compacted log also uses this record for every update that is
    /// not yet superseded, whichever node made it.
    Made { update: Update },
    /// Updates from a peer.
    Learnt { delta: Delta },
    /// The first record of a compacted log: the number of starts and the version vector. The live
    /// updates follow.
    Whole { starts: u64, seen: VectorClock },
}

/// A node: answers its clients from its own state, and gossips.
#[derive(Debug, Default)]
struct EventualKvNode {
    id: NodeId,
    peers: Vec<NodeId>,
    bug: Option<Bug>,
    store: EventualStore,
    clock: HybridClock,
    /// The physical time when the node started. It is added to the monotonic clock, which restarts
    /// at 0 with each process.
    epoch: Nanos,
    /// The wall-clock time, if known.
    wall: Option<Nanos>,
    starts: u64,
    generated: u64,
    /// The number of gossip rounds so far.
    rounds: u64,
    last_contact: BTreeMap<NodeId, Nanos>,
    /// Peers that never get gossip again. Only the planted bug uses this.
    abandoned: BTreeSet<NodeId>,
    records: usize,
}

impl EventualKvNode {
    fn new(id: NodeId, peers: Vec<NodeId>, bug: Option<Bug>) -> Self {
        Self {
            id,
            peers,
            bug,
            ..Self::default()
        }
    }

    /// The wall-clock time, or the monotonic clock if that is unknown.
    fn physical_time(&self, now: Nanos) -> Nanos {
        self.wall.unwrap_or(self.epoch.saturating_add(now))
    }

    /// Logs a record, and compacts the log if most of its records are obsolete.
    fn persist_and_compact(&mut self, record: &EventualKvLogRecord, out: &mut Outbox) {
        self.records += 1;
        out.persist(record);
        if self.records > self.store.count * 4 + LOG_SLACK {
            let header = EventualKvLogRecord::Whole {
                starts: self.starts,
                seen: self.store.seen.clone(),
            };
            let updates = self.store.live_updates();
            let updates_made = updates.map(|update| EventualKvLogRecord::Made { update });
            let records: Vec<EventualKvLogRecord> =
                std::iter::once(header).chain(updates_made).collect();
            self.records = records.len();
            out.compact(records);
        }
    }

    fn handle_client(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let answer = self.execute_operation(&operation::parse(body)?, now, out)?;
        out.send(src, answer.in_reply(body.msg_id()));
        Ok(())
    }

    fn execute_operation(
        &mut self,
        operation: &Operation,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<MessageBody, WireError> {
        let objects = &self.store.objects;
        let answer = match operation {
            Operation::Read { key } => Answer::Value(objects.register_value(key).cloned()),
            Operation::Count { key } => {
                Answer::Value(Some(Scalar::Int(objects.counter_value(key))))
            }
            Operation::Members { key } => Answer::Values(objects.set_members(key)),
            Operation::Contains { key, value } => {
                Answer::Flag(!objects.live_tags(key, value).is_empty())
            }
            Operation::Generate { .. } => self.generate_id(),
            _ => match self.operation_to_change(operation, now)? {
                // Nothing to remove.
                ObjectChange::Remove { tags, .. } if tags.is_empty() => Answer::Flag(false),
                change => self.apply_local_change(change, out),
            },
        };
        Ok(operation::reply(operation, &answer))
    }

    /// Generates an identifier that is unique across nodes and restarts.
    fn generate_id(&mut self) -> Answer {
        self.generated += 1;
        let id = format!("{}-{}-{}", self.id, self.starts, self.generated);
        Answer::Value(Some(id.into()))
    }

    fn operation_to_change(
        &mut self,
        operation: &Operation,
        now: Nanos,
    ) -> Result<ObjectChange, WireError> {
        operation::check_size(operation, SCALAR_BYTES_MAX)?;
        if self.store.count >= UPDATES_MAX {
            return Err(WireError::unavailable("the store is full"));
        }
        let objects = &self.store.objects;
        Ok(match operation.clone() {
            Operation::Write { key, value } => ObjectChange::Write {
                key,
                value,
                at: self.clock.tick(self.physical_time(now)),
            },
            Operation::Increment { key, by } => {
                // PN-counter: each node publishes its own totals, which only grow. Applying the
                // update twice is therefore harmless.
                let (plus, minus) = objects.counter_totals(&key, &self.id);
                let overflow = || WireError::precondition("the counter would overflow");
                let (added, subtracted) = match by < 0 {
                    true => (0, by.unsigned_abs()),
                    false => (by.unsigned_abs(), 0),
                };
                ObjectChange::Increment {
                    key,
                    plus: plus.checked_add(added).ok_or_else(overflow)?,
                    minus: minus.checked_add(subtracted).ok_or_else(overflow)?,
                }
            }
            Operation::Add { key, value } => {
                if objects.live_tags(&key, &value).len() >= TAGS_MAX {
                    let text = "the element was added too many times; remove it first";
                    return Err(WireError::unavailable(text));
                }
                ObjectChange::Add { key, value }
            }
            // Observed-remove set: remove only the additions seen here, so a concurrent add wins.
            Operation::Remove { key, value } => ObjectChange::Remove {
                tags: objects.live_tags(&key, &value),
                key,
                value,
            },
            other => return Err(WireError::not_supported(other.kind().name())),
        })
    }

    /// Applies and logs a client's change as this node's next update. Returns the client's result.
    fn apply_local_change(&mut self, change: ObjectChange, out: &mut Outbox) -> Answer {
        let is_removal = matches!(change, ObjectChange::Remove { .. });
        let number = self.store.seen.get(&self.id).saturating_add(1);
        let origin = self.id.clone();
        let update = Update {
            dot: Dot { origin, number },
            change,
        };
        self.store.apply_update(&update);
        self.persist_and_compact(&EventualKvLogRecord::Made { update }, out);
        match is_removal {
            true => Answer::Flag(true),
            false => Answer::Done,
        }
    }

    fn handle_peer(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        if self.abandon_if_silent(src, now) {
            return Ok(());
        }
        self.last_contact.insert(src.clone(), now);
        if let Some(stamp) = body.field::<Option<HybridTimestamp>>("clock")? {
            let physical_time = self.physical_time(now);
            self.clock.observe(stamp, physical_time);
        }
        match body.kind() {
            "digest" => {
                let mut seen: VectorClock = body.field("seen")?;
                seen.retain(|node| self.is_member(node));
                // Push what the peer lacks.
                if let Some(delta) = self.store.delta_since(&seen) {
                    let body = MessageBody::new("updates").with("delta", json!(delta));
                    out.send(src, self.with_clock_field(body));
                }
                // If the peer has updates that this node lacks, pull them by replying with this
                // node's digest. That reply requests no digest in return, which ends the exchange.
                if body.field("asks")? && !self.store.seen.covers(&seen) {
                    self.send_digest(src, false, out);
                }
            }
            "updates" => self.handle_delta(body.field("delta")?, out),
            _ => {}
        }
        Ok(())
    }

    fn is_member(&self, node: &NodeId) -> bool {
        *node == self.id || self.peers.contains(node)
    }

    /// Applies updates from a peer, if no earlier ones are missing.
    fn handle_delta(&mut self, mut delta: Delta, out: &mut Outbox) {
        // Keep only the parts of the delta that originate at peers: this node already has all of
        // its own updates.
        let is_peer = |node: &NodeId| self.peers.contains(node);
        delta.until.retain(is_peer);
        delta.updates.retain(|update| is_peer(&update.dot.origin));
        let seen = &self.store.seen;
        delta.since.retain(is_peer);
        // Drop a delta that would leave a gap, or that has nothing new. After a gap, the version
        // vector would claim updates that never arrived.
        if !seen.covers(&delta.since) || seen.covers(&delta.until) {
            return;
        }
        if self.bug == Some(Bug::KeepMine) {
            delta.updates.retain(|update| match &update.change {
                ObjectChange::Write { key, .. } => self.store.objects.register_value(key).is_none(),
                _ => true,
            });
        }
        self.apply_delta(&delta);
        self.persist_and_compact(&EventualKvLogRecord::Learnt { delta }, out);
    }

    fn apply_delta(&mut self, delta: &Delta) {
        for update in &delta.updates {
            self.apply_update(update);
        }
        // Obsolete updates are never sent, so advance the version vector past them.
        self.store.seen.merge(&delta.until);
    }

    fn apply_update(&mut self, update: &Update) {
        // A later local write must win over every write that this node has seen.
        if let ObjectChange::Write { at, .. } = &update.change {
            self.clock.observe(*at, 0);
        }
        self.store.apply_update(update);
    }

    fn with_clock_field(&mut self, body: MessageBody) -> MessageBody {
        body.with("clock", json!(self.clock.latest()))
    }

    /// Sends the version vector to a peer. With `wants_reply`, a peer that lacks updates replies
    /// with its own version vector.
    fn send_digest(&mut self, peer: &NodeId, wants_reply: bool, out: &mut Outbox) {
        let body = MessageBody::new("digest")
            .with("seen", json!(self.store.seen))
            .with("asks", wants_reply);
        let body = self.with_clock_field(body);
        out.send(peer, body);
    }

    /// Sends a digest to the peer whose turn it is.
    fn gossip_with_next_peer(&mut self, now: Nanos, out: &mut Outbox) {
        out.timer(now + GOSSIP_INTERVAL, GOSSIP_TIMER);
        self.rounds += 1;
        let turn = self.rounds % self.peers.len().max(1) as u64;
        let peer = usize::try_from(turn).ok().and_then(|i| self.peers.get(i));
        if let Some(peer) = peer.cloned()
            && !self.abandon_if_silent(&peer, now)
        {
            self.send_digest(&peer, true, out);
        }
    }

    fn is_alive(&self, peer: &NodeId, now: Nanos) -> bool {
        let last_contact = self.last_contact.get(peer);
        last_contact.is_some_and(|at| now.saturating_sub(*at) < PEER_TIMEOUT)
    }

    /// Returns whether this node has stopped gossiping with `peer`. With the planted bug, a peer
    /// that has gone silent is abandoned permanently. Without the bug, no peer is ever abandoned.
    fn abandon_if_silent(&mut self, peer: &NodeId, now: Nanos) -> bool {
        if self.bug == Some(Bug::NoGossipAfterHeal) {
            let lost = self.last_contact.contains_key(peer) && !self.is_alive(peer, now);
            if lost {
                self.abandoned.insert(peer.clone());
            }
            return self.abandoned.contains(peer);
        }
        false
    }

    fn handle_link_change(&mut self, peer: &NodeId, up: bool, out: &mut Outbox) {
        if self.bug == Some(Bug::NoGossipAfterHeal) && !up && self.last_contact.contains_key(peer) {
            self.abandoned.insert(peer.clone());
        }
        if up && self.peers.contains(peer) && !self.abandoned.contains(peer) {
            self.send_digest(peer, true, out);
        }
    }
}

impl Machine for EventualKvNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        self.records += 1;
        match serde_json::from_slice(record)? {
            EventualKvLogRecord::Started => self.starts += 1,
            EventualKvLogRecord::Made { update } => self.apply_update(&update),
            EventualKvLogRecord::Learnt { delta } => self.apply_delta(&delta),
            EventualKvLogRecord::Whole { starts, seen } => {
                self.starts = starts;
                self.store.seen.merge(&seen);
            }
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        match input {
            Input::Start => {
                self.epoch = self.clock.latest().wall;
                self.starts += 1;
                self.persist_and_compact(&EventualKvLogRecord::Started, out);
                self.gossip_with_next_peer(now, out);
            }
            Input::Message(message) => {
                let is_peer = self.peers.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Timer(_) => self.gossip_with_next_peer(now, out),
            Input::Link { peer, up } => self.handle_link_change(&peer, up, out),
        }
    }

    fn wall(&mut self, wall: Nanos) {
        self.wall = Some(wall);
    }

    fn status(&self, now: Nanos) -> Status {
        let alive = self.peers.iter().filter(|peer| self.is_alive(peer, now));
        let detail = format!(
            "{} of {} peers are reachable",
            alive.count(),
            self.peers.len()
        );
        Status::new(true, "replica", detail)
    }
}
