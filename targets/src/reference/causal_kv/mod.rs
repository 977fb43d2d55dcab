//! A causally consistent store of registers: no effect is visible before its cause, and replicas
//! converge.
//!
//! Causal+ consistency after Lloyd, Freedman, Kaminsky and Andersen, "Don't settle for eventual:
//! scalable causal consistency for wide-area storage with COPS" (SOSP 2011). A write carries its
//! dependencies as a vector clock: all that its session had read or written before. Each node
//! numbers its own writes and sends them to all others. A node holds back a write of another node
//! until all its dependencies are visible. Of concurrent writes to one register, the one with the
//! later hybrid logical clock wins on every node.
//!
//! Each answer returns the dependencies of the session as `context`, and each request carries them.
//! So a session may move to another node. That node waits until it has everything that the session
//! has seen, and refuses the request if that takes too long. A session that stays at one node never
//! waits.
//!
//! Simplifications: each node is a full replica, without sharding; dependencies are vectors, not
//! lists of the nearest ones; there are no read-only transactions. Writes are sent again until they
//! are acknowledged, so messages may be lost, duplicated or reordered. If a node never comes back,
//! the others keep the writes that it lacks, and in the end refuse more.
//!
//! | message | fields | meaning |
//! |---|---|---|
//! | `writes` | `writes [{number, after, key, value, at}]` | writes of the sender, in order, each with its dependencies and its clock |
//! | `ack` | `until` | the sender has applied all writes of the receiver up to this number |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::message::HybridTimestamp;
use tribunal_results::options::OptionError;
use tribunal_results::{Answer, NodeId, Operation, OperationKind, Scalar};

use crate::node::wire::{Message, MessageBody, WireError, operation};
use crate::node::{
    Input, MILLISECOND, Machine, Nanos, NodeOptions, NodeSpec, Outbox, ReferenceTarget, Status,
    TopologyShape, configure, deliver,
};
use crate::reference::client::CONTEXT;
use crate::reference::clock::{HybridClock, VectorClock};
use crate::reference::target::{CRASHES_AND_LOST_MESSAGES, planted_bugs};

/// The causally consistent store, as a row of the catalogue.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "causal-kv",
    about: "registers with vector clocks and dependency waiting; the last writer wins",
    claims: "causal consistency, even for sessions that change nodes; replicas converge; a \
             session that stays at one node is always served",
    operations: &[OperationKind::Read, OperationKind::Write],
    survives: CRASHES_AND_LOST_MESSAGES,
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {}

planted_bugs! {
    { workload: "causal",
      anomalies: &["write-co-read", "write-co-init-read", "lost-own-write", "non-monotonic-read"] }
    // Shows if writes of different nodes have different delays.
    IgnoreDependencies {
        name: "ignore-dependencies",
        about: "neither writes nor sessions wait for their dependencies",
        faults: &["delay"],
    }
    LostClock {
        name: "lost-clock",
        about: "after a restart a node reuses the numbers and timestamps of its earlier writes",
        faults: &["kill"],
        anomalies: &[
            "write-co-read",
            "write-co-init-read",
            "lost-own-write",
            "non-monotonic-read",
            "cyclic-conflict",
        ],
    }
}

impl NodeOptions for Options {
    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let (id, peers) = (spec.id.clone(), spec.others());
        Ok(Box::new(CausalKvNode::new(id, peers, Bug::of(spec))))
    }
}

/// The interval at which unacknowledged writes are sent again, and waiting sessions are checked.
const TICK_EVERY: Nanos = 25 * MILLISECOND;
/// How long a session may wait for its dependencies.
const WAIT_MAX: Nanos = 150 * MILLISECOND;
const WAITING_MAX: usize = 10_000;
/// The most writes in one message, and its approximate maximum size in bytes.
const WRITES_PER_MESSAGE: usize = 200;
const BYTES_PER_MESSAGE: usize = 256 << 10;
/// How far writes of one origin may be ahead of the visible ones to be kept.
const AHEAD_MAX: u64 = 1_000;
/// The most own writes that a node keeps for others. Then it refuses more.
const OWN_MAX: usize = 100_000;
const KEYS_MAX: usize = 1_000_000;
const SCALAR_BYTES_MAX: usize = 32 << 10;
/// The log is compacted when it has this many records in addition to four for each write kept.
const LOG_SLACK: usize = 10_000;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum CausalKvLogRecord {
    /// A write became visible.
    Shown { origin: NodeId, write: CausalWrite },
    /// Replaces all earlier records: up to where writes are visible. The registers follow, and the
    /// writes that other nodes may lack.
    Whole { shown: VectorClock },
    /// A write of the node itself that other nodes may lack.
    Kept { write: CausalWrite },
}

/// A request of a session whose dependencies are not visible here yet.
#[derive(Debug)]
struct DeferredRequest {
    client: NodeId,
    msg_id: Option<u64>,
    asked: Operation,
    context: VectorClock,
    until: Nanos,
}

#[derive(Debug, Default)]
struct CausalKvNode {
    id: NodeId,
    peers: Vec<NodeId>,
    bug: Option<Bug>,
    store: CausalStore,
    clock: HybridClock,
    /// The physical time when the node started.
    epoch: Nanos,
    /// Its own writes that some peer has not acknowledged.
    own: BTreeMap<u64, CausalWrite>,
    /// For each peer, the number up to which it has applied them.
    acked: BTreeMap<NodeId, u64>,
    /// Writes of others that are not visible yet.
    held: BTreeMap<NodeId, BTreeMap<u64, CausalWrite>>,
    waiting: Vec<DeferredRequest>,
    records: usize,
}

impl CausalKvNode {
    fn new(id: NodeId, peers: Vec<NodeId>, bug: Option<Bug>) -> Self {
        Self {
            id,
            bug,
            acked: peers.iter().map(|peer| (peer.clone(), 0)).collect(),
            peers,
            ..Self::default()
        }
    }

    /// Whether all of these writes are visible here. The node's own writes always are.
    fn shows(&self, past: &VectorClock) -> bool {
        let shown = &self.store.shown;
        let mut others = past.entries().filter(|(node, _)| **node != self.id);
        self.bug == Some(Bug::IgnoreDependencies) || others.all(|(node, n)| shown.get(node) >= n)
    }

    fn persist(&mut self, record: &CausalKvLogRecord, out: &mut Outbox) {
        self.records += 1;
        out.persist(record);
        let kept = self.store.registers.len() + self.own.len();
        if self.records > kept * 4 + LOG_SLACK {
            let shown = self.store.shown.clone();
            let registers = self.store.registers.values().cloned();
            let registers =
                registers.map(|(origin, write)| CausalKvLogRecord::Shown { origin, write });
            let own = self.own.values().cloned();
            let own = own.map(|write| CausalKvLogRecord::Kept { write });
            let whole = std::iter::once(CausalKvLogRecord::Whole { shown });
            let records: Vec<CausalKvLogRecord> = whole.chain(registers).chain(own).collect();
            self.records = records.len();
            out.compact(records);
        }
    }

    fn serve(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
        let Message { src, body, .. } = message;
        let asked = operation::parse(body)?;
        if !matches!(asked, Operation::Read { .. } | Operation::Write { .. }) {
            return Err(WireError::not_supported(body.kind()));
        }
        operation::check_size(&asked, SCALAR_BYTES_MAX)?;
        let context: Option<VectorClock> = body.field(CONTEXT)?;
        let mut context = context.unwrap_or_default();
        context.retain(|node| *node == self.id || self.peers.contains(node));
        let waiting = DeferredRequest {
            client: src.clone(),
            msg_id: body.msg_id(),
            asked,
            context,
            until: now + WAIT_MAX,
        };
        if self.shows(&waiting.context) {
            self.answer(waiting, now, out);
        } else if self.waiting.len() >= WAITING_MAX {
            return Err(behind());
        } else {
            self.waiting.push(waiting);
        }
        Ok(())
    }

    fn answer(&mut self, waiting: DeferredRequest, now: Nanos, out: &mut Outbox) {
        let mut past = waiting.context;
        let answer = match &waiting.asked {
            Operation::Write { .. } if self.is_full() => {
                Err(WireError::unavailable("too many keys, or writes to send"))
            }
            Operation::Write { key, value } => {
                let number = self.store.shown.get(&self.id).saturating_add(1);
                let write = CausalWrite {
                    number,
                    after: past.clone(),
                    key: key.clone(),
                    value: value.clone(),
                    at: self.clock.tick(self.epoch.saturating_add(now)),
                };
                self.write(write, out);
                past.raise(&self.id, number);
                Ok(Answer::Done)
            }
            other => {
                let version = other.key().and_then(|key| self.store.registers.get(key));
                if let Some((origin, write)) = version {
                    past.merge(&write.after);
                    past.raise(origin, write.number);
                }
                Ok(Answer::Value(version.map(|(_, write)| write.value.clone())))
            }
        };
        let answer = match answer {
            Ok(answer) => operation::reply(&waiting.asked, &answer),
            Err(error) => error.body(),
        };
        let answer = answer.with(CONTEXT, json!(past));
        out.send(&waiting.client, answer.in_reply(waiting.msg_id));
    }

    fn is_full(&self) -> bool {
        self.own.len() >= OWN_MAX || self.store.registers.len() >= KEYS_MAX
    }

    /// Makes a write at this node: it is durable and visible here at once, and sent to all others.
    fn write(&mut self, write: CausalWrite, out: &mut Outbox) {
        for peer in &self.peers {
            out.send(peer, writes(std::slice::from_ref(&write)));
        }
        if !self.peers.is_empty() {
            self.own.insert(write.number, write.clone());
        }
        self.show(&self.id.clone(), write, out);
    }

    fn show(&mut self, origin: &NodeId, write: CausalWrite, out: &mut Outbox) {
        self.clock.observe(write.at, 0);
        self.store.show(origin, &write);
        let origin = origin.clone();
        self.persist(&CausalKvLogRecord::Shown { origin, write }, out);
    }

    fn hear(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
        let Message { src, body, .. } = message;
        match body.kind() {
            "writes" => {
                for write in body.field::<Vec<CausalWrite>>("writes")? {
                    self.hold(src, write);
                }
                self.show_all(now, out);
                let until = self.store.shown.get(src);
                out.send(src, MessageBody::new("ack").with("until", until));
            }
            "ack" => self.acknowledged(src, body.field("until")?),
            _ => {}
        }
        Ok(())
    }

    /// Keeps a write until all its dependencies are visible.
    fn hold(&mut self, origin: &NodeId, mut write: CausalWrite) {
        let shown = self.store.shown.get(origin);
        let ahead = shown.saturating_add(1)..=shown.saturating_add(AHEAD_MAX);
        if ahead.contains(&write.number) {
            let known = |node: &NodeId| *node == self.id || self.peers.contains(node);
            write.after.retain(known);
            let held = self.held.entry(origin.clone()).or_default();
            held.insert(write.number, write);
        }
    }

    /// Applies all held writes whose dependencies are visible, then answers who waited.
    fn show_all(&mut self, now: Nanos, out: &mut Outbox) {
        let mut any = false;
        while let Some((origin, write)) = self.next_held() {
            self.show(&origin, write, out);
            any = true;
        }
        if any {
            let waiting = std::mem::take(&mut self.waiting);
            for one in waiting {
                match self.shows(&one.context) {
                    true => self.answer(one, now, out),
                    false => self.waiting.push(one),
                }
            }
        }
    }

    /// Removes and returns a held write that can be applied now.
    fn next_held(&mut self) -> Option<(NodeId, CausalWrite)> {
        let ready = self.held.iter().find_map(|(origin, held)| {
            let next = self.store.shown.get(origin).saturating_add(1);
            let write = held.get(&next)?;
            self.shows(&write.after).then(|| (origin.clone(), next))
        });
        let (origin, number) = ready?;
        let held = self.held.get_mut(&origin)?;
        let write = held.remove(&number)?;
        Some((origin, write))
    }

    fn acknowledged(&mut self, peer: &NodeId, until: u64) {
        if let Some(acked) = self.acked.get_mut(peer) {
            *acked = until.max(*acked);
        }
        let all = self.acked.values().min().copied().unwrap_or(u64::MAX);
        self.own = self.own.split_off(&all.saturating_add(1));
    }

    fn send_again(&self, peer: &NodeId, out: &mut Outbox) {
        let acked = self.acked.get(peer).copied().unwrap_or(0);
        let mut room = BYTES_PER_MESSAGE;
        let mut batch: Vec<CausalWrite> = Vec::new();
        for write in self.own.range(acked.saturating_add(1)..).map(|own| own.1) {
            let size = serde_json::to_string(write).map_or(0, |text| text.len());
            if room < size || batch.len() >= WRITES_PER_MESSAGE {
                break;
            }
            room -= size;
            batch.push(write.clone());
        }
        if !batch.is_empty() {
            out.send(peer, writes(&batch));
        }
    }

    fn tick(&mut self, now: Nanos, out: &mut Outbox) {
        out.timer(now + TICK_EVERY, 0);
        for peer in &self.peers {
            self.send_again(peer, out);
        }
        let (late, waiting) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|one| one.until <= now);
        self.waiting = waiting;
        let late: Vec<DeferredRequest> = late;
        for one in late {
            out.send(&one.client, behind().body().in_reply(one.msg_id));
        }
    }
}

fn writes(writes: &[CausalWrite]) -> MessageBody {
    MessageBody::new("writes").with("writes", json!(writes))
}

fn behind() -> WireError {
    WireError::unavailable("this node does not have everything yet that the session has seen")
}

impl Machine for CausalKvNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        self.records += 1;
        let (origin, write) = match serde_json::from_slice(record)? {
            CausalKvLogRecord::Whole { shown } => {
                self.store.shown.merge(&shown);
                return Ok(());
            }
            CausalKvLogRecord::Kept { write } => {
                self.own.insert(write.number, write);
                return Ok(());
            }
            CausalKvLogRecord::Shown { origin, write } => (origin, write),
        };
        self.clock.observe(write.at, 0);
        self.store.show(&origin, &write);
        if origin == self.id && !self.peers.is_empty() {
            self.own.insert(write.number, write);
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        match input {
            Input::Start => {
                if self.bug == Some(Bug::LostClock) {
                    self.clock = HybridClock::new();
                    self.store.shown.retain(|node| *node != self.id);
                    self.own.clear();
                }
                self.epoch = self.clock.latest().wall;
                self.tick(now, out);
            }
            Input::Message(message) => {
                let is_peer = self.peers.contains(&message.src);
                deliver(self, &message, is_peer, now, out, [Self::hear, Self::serve]);
            }
            Input::Timer(_) => self.tick(now, out),
            Input::Link { peer, up: true } => self.send_again(&peer, out),
            Input::Link { up: false, .. } => {}
        }
    }

    fn status(&self, _now: Nanos) -> Status {
        let held: usize = self.held.values().map(BTreeMap::len).sum();
        let detail = format!("{held} writes and {} sessions wait", self.waiting.len());
        Status::new(true, "replica", detail)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct CausalWrite {
    /// Its number among the writes of its origin, from 1.
    number: u64,
    /// Its dependencies: all that its session had seen.
    after: VectorClock,
    key: Scalar,
    value: Scalar,
    /// Its place among concurrent writes.
    at: HybridTimestamp,
}

#[derive(Debug, Default)]
struct CausalStore {
    registers: BTreeMap<Scalar, (NodeId, CausalWrite)>,
    /// For each origin, all writes up to this number are visible.
    shown: VectorClock,
}

impl CausalStore {
    /// Applies a write, unless the register has a later one: by clock, then by origin.
    fn show(&mut self, origin: &NodeId, write: &CausalWrite) {
        self.shown.raise(origin, write.number);
        let known = self.registers.get(&write.key);
        if known.is_none_or(|(of, own)| (own.at, of) < (write.at, origin)) {
            let version = (origin.clone(), write.clone());
            self.registers.insert(write.key.clone(), version);
        }
    }
}
