//! A causally consistent store of registers: no effect is visible before its cause, and replicas
//! converge.
//!
//! Causal+ consistency after Lloyd, Freedman, Kaminsky and Andersen, "Don't settle for eventual:
//! scalable causal consistency for wide-area storage with COPS" (SOSP 2011). A write carries its
//! dependencies as a vector clock: everything that its session had read or written before. Each
//! node numbers its own writes and sends them to all others. A node buffers a remote write until
//! all its dependencies are visible. Among concurrent writes to a register, the one with the latest
//! hybrid logical clock wins on every node.
//!
//! Each answer returns the dependencies of the session as `context`, and each request carries them.
//! So a session may move to another node. That node waits until it has everything that the session
//! has seen, and refuses the request if that takes too long. A session that stays at one node never
//! waits.
//!
//! Simplifications: each node is a full replica, without sharding; dependencies are vectors, not
//! lists of the nearest ones; there are no read-only transactions. Writes are sent again until they
//! are acknowledged, so messages may be lost, duplicated or reordered. If a node never comes back,
//! the others keep the writes that it lacks, and eventually reject new writes.
//!
//! | message | fields | meaning |
//! |---|---|---|
//! | `writes` | `writes [{number, after, key, value, at}]` | writes of the sender, in order, each with its dependencies and its clock |
//! | `ack` | `until` | the sender has applied all writes of the receiver up to this number |

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::history::message::HybridTimestamp;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{Answer, NodeId, Operation, OperationKind, Scalar};

use crate::node::wire::{Message, MessageBody, WireError, operation};
use crate::node::{
    HandlerResult, Input, MILLISECOND, Machine, Nanos, NodeOptions, NodeSpec, Outbox,
    ReferenceTarget, Status, TopologyShape, configure, deliver,
};
use crate::reference::client::CONTEXT;
use crate::reference::clock::{HybridClock, VectorClock};
use crate::reference::target::{CRASHES_AND_LOST_MESSAGES, planted_bugs};

/// The `causal-kv` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "causal-kv",
    about: "last-writer-wins registers; vector clocks track causal dependencies",
    claims: "causal consistency, even for sessions that change nodes; replicas converge; a \
             session that stays at one node is always served",
    operations: &[OperationKind::Read, OperationKind::Write],
    survives: CRASHES_AND_LOST_MESSAGES,
    shape: TopologyShape::Mesh,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Options {}

planted_bugs! {
    { workload: "causal",
      anomalies: &["write-co-read", "write-co-init-read", "lost-own-write", "non-monotonic-read"] }
    // Only visible if writes from different nodes have different delays.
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
    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let (id, peers) = (spec.id.clone(), spec.others());
        Ok(Box::new(CausalKvNode::new(id, peers, Bug::from_spec(spec))))
    }
}

/// How often unacknowledged writes are retransmitted and waiting requests are checked for timeouts.
const TICK_INTERVAL: Nanos = 25 * MILLISECOND;
/// How long a session may wait for its dependencies.
const WAIT_MAX: Nanos = 150 * MILLISECOND;
const WAITING_MAX: usize = 10_000;
/// The maximum number of writes in one replication message.
const WRITES_PER_MESSAGE: usize = 200;
/// The approximate maximum size of one replication message, in bytes.
const BYTES_PER_MESSAGE: usize = 256 << 10;
/// A remote write is buffered only if its sequence number exceeds that of the latest visible write
/// from the same node by at most this much.
const AHEAD_MAX: u64 = 1_000;
/// The maximum number of unacknowledged local writes. Beyond it, new writes are rejected.
const UNACKED_MAX: usize = 100_000;
const KEYS_MAX: usize = 1_000_000;
const SCALAR_BYTES_MAX: usize = 32 << 10;
/// The log is compacted when it has more than `4 * live writes + LOG_SLACK` records.
const LOG_SLACK: usize = 10_000;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum CausalKvLogRecord {
    /// A write became visible.
    Shown { origin: NodeId, write: CausalWrite },
    /// The first record of a compacted log. `shown` is the vector clock of the writes that are
    /// visible. Records for the registers and for the unacknowledged local writes follow.
    Whole { shown: VectorClock },
    /// A local write that some peer has not acknowledged.
    Kept { write: CausalWrite },
}

/// A request of a session whose dependencies are not visible here yet.
#[derive(Debug)]
struct DeferredRequest {
    client: NodeId,
    msg_id: Option<u64>,
    operation: Operation,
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
    /// Local writes that some peer has not acknowledged, by number.
    unacked: BTreeMap<u64, CausalWrite>,
    /// For each peer, the highest sequence number of a local write that the peer has acknowledged.
    acked: BTreeMap<NodeId, u64>,
    /// Remote writes that wait for their dependencies, by origin and number.
    buffered: BTreeMap<NodeId, BTreeMap<u64, CausalWrite>>,
    waiting: Vec<DeferredRequest>,
    log_length: usize,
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

    /// Whether all writes in `dependencies` are visible at this node. Writes that originated at
    /// this node always count as visible.
    fn has_applied_all(&self, dependencies: &VectorClock) -> bool {
        let visible = &self.store.visible;
        let mut others = dependencies.entries().filter(|(node, _)| **node != self.id);
        self.bug == Some(Bug::IgnoreDependencies) || others.all(|(node, n)| visible.get(node) >= n)
    }

    /// Logs a record, and compacts the log if most of its records are obsolete.
    fn persist_and_compact(&mut self, record: &CausalKvLogRecord, out: &mut Outbox) {
        self.log_length += 1;
        out.persist(record);
        let live_writes = self.store.registers.len() + self.unacked.len();
        if self.log_length > live_writes * 4 + LOG_SLACK {
            let shown = self.store.visible.clone();
            let registers = self.store.registers.values().cloned();
            let registers =
                registers.map(|(origin, write)| CausalKvLogRecord::Shown { origin, write });
            let unacked = self.unacked.values().cloned();
            let unacked = unacked.map(|write| CausalKvLogRecord::Kept { write });
            let header = std::iter::once(CausalKvLogRecord::Whole { shown });
            let records: Vec<CausalKvLogRecord> = header.chain(registers).chain(unacked).collect();
            self.log_length = records.len();
            out.compact(records);
        }
    }

    fn handle_client(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let operation = operation::parse(body)?;
        if !matches!(operation, Operation::Read { .. } | Operation::Write { .. }) {
            return Err(WireError::not_supported(body.kind()));
        }
        operation::check_size(&operation, SCALAR_BYTES_MAX)?;
        let context: Option<VectorClock> = body.field(CONTEXT)?;
        let mut context = context.unwrap_or_default();
        context.retain(|node| *node == self.id || self.peers.contains(node));
        let request = DeferredRequest {
            client: src.clone(),
            msg_id: body.msg_id(),
            operation,
            context,
            until: now + WAIT_MAX,
        };
        // A session that moved here may have seen writes that this node lacks. Serving it now would
        // break read-your-writes and monotonic reads, so it waits.
        if self.has_applied_all(&request.context) {
            self.execute_request(request, now, out);
        } else if self.waiting.len() >= WAITING_MAX {
            return Err(replica_behind_error());
        } else {
            self.waiting.push(request);
        }
        Ok(())
    }

    /// Executes a request whose dependencies are visible, and replies with the session's new context.
    fn execute_request(&mut self, request: DeferredRequest, now: Nanos, out: &mut Outbox) {
        let mut past = request.context;
        let answer = match &request.operation {
            Operation::Write { .. } if self.is_full() => Err(WireError::unavailable(
                "write rejected: the limit on keys or on unreplicated writes is reached",
            )),
            Operation::Write { key, value } => {
                let number = self.store.visible.get(&self.id).saturating_add(1);
                let write = CausalWrite {
                    number,
                    after: past.clone(),
                    key: key.clone(),
                    value: value.clone(),
                    at: self.clock.tick(self.epoch.saturating_add(now)),
                };
                self.commit_write(write, out);
                past.raise(&self.id, number);
                Ok(Answer::Done)
            }
            other => {
                let version = other.key().and_then(|key| self.store.registers.get(key));
                // Reading a value makes the session depend on that write and, transitively, on its
                // dependencies.
                if let Some((origin, write)) = version {
                    past.merge(&write.after);
                    past.raise(origin, write.number);
                }
                Ok(Answer::Value(version.map(|(_, write)| write.value.clone())))
            }
        };
        let answer = match answer {
            Ok(answer) => operation::reply(&request.operation, &answer),
            Err(error) => error.body(),
        };
        let answer = answer.with(CONTEXT, json!(past));
        out.send(&request.client, answer.in_reply(request.msg_id));
    }

    fn is_full(&self) -> bool {
        self.unacked.len() >= UNACKED_MAX || self.store.registers.len() >= KEYS_MAX
    }

    /// Commits a local write: logs it, makes it visible at once, and sends it to all peers.
    fn commit_write(&mut self, write: CausalWrite, out: &mut Outbox) {
        for peer in &self.peers {
            out.send(peer, writes_message(std::slice::from_ref(&write)));
        }
        if !self.peers.is_empty() {
            self.unacked.insert(write.number, write.clone());
        }
        self.apply_write(&self.id.clone(), write, out);
    }

    fn apply_write(&mut self, origin: &NodeId, write: CausalWrite, out: &mut Outbox) {
        // Later local writes must get larger timestamps, so that last-writer-wins never prefers a
        // cause to its effect.
        self.clock.observe(write.at, 0);
        self.store.apply_write(origin, &write);
        let origin = origin.clone();
        self.persist_and_compact(&CausalKvLogRecord::Shown { origin, write }, out);
    }

    fn handle_peer(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        match body.kind() {
            "writes" => {
                for write in body.field::<Vec<CausalWrite>>("writes")? {
                    self.buffer_write(src, write);
                }
                self.apply_ready_writes(now, out);
                // The acknowledgement is cumulative and covers only writes that are applied and
                // logged.
                let until = self.store.visible.get(src);
                out.send(src, MessageBody::new("ack").with("until", until));
            }
            "ack" => self.handle_ack(src, body.field("until")?),
            _ => {}
        }
        Ok(())
    }

    /// Buffers a remote write until its dependencies are visible. Ignores writes that are already
    /// applied.
    fn buffer_write(&mut self, origin: &NodeId, mut write: CausalWrite) {
        let visible = self.store.visible.get(origin);
        let window = visible.saturating_add(1)..=visible.saturating_add(AHEAD_MAX);
        if window.contains(&write.number) {
            let known = |node: &NodeId| *node == self.id || self.peers.contains(node);
            write.after.retain(known);
            let buffered = self.buffered.entry(origin.clone()).or_default();
            buffered.insert(write.number, write);
        }
    }

    /// Applies all buffered writes whose dependencies are visible, then serves the requests that
    /// waited for them.
    fn apply_ready_writes(&mut self, now: Nanos, out: &mut Outbox) {
        let mut has_applied = false;
        while let Some((origin, write)) = self.take_ready_write() {
            self.apply_write(&origin, write, out);
            has_applied = true;
        }
        if has_applied {
            let waiting = std::mem::take(&mut self.waiting);
            for request in waiting {
                match self.has_applied_all(&request.context) {
                    true => self.execute_request(request, now, out),
                    false => self.waiting.push(request),
                }
            }
        }
    }

    /// Removes and returns a buffered write that can be applied now.
    fn take_ready_write(&mut self) -> Option<(NodeId, CausalWrite)> {
        let ready = self.buffered.iter().find_map(|(origin, buffered)| {
            // The causal delivery condition: the write is the next one from its origin, and
            // everything that it depends on is visible.
            let next = self.store.visible.get(origin).saturating_add(1);
            let write = buffered.get(&next)?;
            self.has_applied_all(&write.after)
                .then(|| (origin.clone(), next))
        });
        let (origin, number) = ready?;
        let buffered = self.buffered.get_mut(&origin)?;
        let write = buffered.remove(&number)?;
        Some((origin, write))
    }

    /// Records that `peer` has all local writes up to `until`, and drops those that every peer has.
    fn handle_ack(&mut self, peer: &NodeId, until: u64) {
        if let Some(acked) = self.acked.get_mut(peer) {
            *acked = until.max(*acked);
        }
        let acked_by_all = self.acked.values().min().copied().unwrap_or(u64::MAX);
        self.unacked = self.unacked.split_off(&acked_by_all.saturating_add(1));
    }

    fn resend_unacked_writes(&self, peer: &NodeId, out: &mut Outbox) {
        let acked = self.acked.get(peer).copied().unwrap_or(0);
        let mut bytes_left = BYTES_PER_MESSAGE;
        let mut batch: Vec<CausalWrite> = Vec::new();
        for write in self
            .unacked
            .range(acked.saturating_add(1)..)
            .map(|(_, w)| w)
        {
            let size = serde_json::to_string(write).map_or(0, |text| text.len());
            if bytes_left < size || batch.len() >= WRITES_PER_MESSAGE {
                break;
            }
            bytes_left -= size;
            batch.push(write.clone());
        }
        if !batch.is_empty() {
            out.send(peer, writes_message(&batch));
        }
    }

    /// Resends unacknowledged writes, and rejects the requests that have waited too long.
    fn resend_and_expire(&mut self, now: Nanos, out: &mut Outbox) {
        out.timer(now + TICK_INTERVAL, 0);
        for peer in &self.peers {
            self.resend_unacked_writes(peer, out);
        }
        let (expired, waiting) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|request| request.until <= now);
        self.waiting = waiting;
        let expired: Vec<DeferredRequest> = expired;
        for request in expired {
            out.send(
                &request.client,
                replica_behind_error().body().in_reply(request.msg_id),
            );
        }
    }
}

fn writes_message(writes: &[CausalWrite]) -> MessageBody {
    MessageBody::new("writes").with("writes", json!(writes))
}

fn replica_behind_error() -> WireError {
    WireError::unavailable("this node has not yet received all writes that the session has seen")
}

impl Machine for CausalKvNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        self.log_length += 1;
        let (origin, write) = match serde_json::from_slice(record)? {
            CausalKvLogRecord::Whole { shown } => {
                self.store.visible.merge(&shown);
                return Ok(());
            }
            CausalKvLogRecord::Kept { write } => {
                self.unacked.insert(write.number, write);
                return Ok(());
            }
            CausalKvLogRecord::Shown { origin, write } => (origin, write),
        };
        self.clock.observe(write.at, 0);
        self.store.apply_write(&origin, &write);
        if origin == self.id && !self.peers.is_empty() {
            self.unacked.insert(write.number, write);
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        match input {
            Input::Start => {
                if self.bug == Some(Bug::LostClock) {
                    self.clock = HybridClock::new();
                    self.store.visible.retain(|node| *node != self.id);
                    self.unacked.clear();
                }
                // The monotonic clock restarts at 0, so continue from the latest logged timestamp.
                self.epoch = self.clock.latest().wall;
                self.resend_and_expire(now, out);
            }
            Input::Message(message) => {
                let is_peer = self.peers.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Timer(_) => self.resend_and_expire(now, out),
            Input::Link { peer, up: true } => self.resend_unacked_writes(&peer, out),
            Input::Link { up: false, .. } => {}
        }
    }

    fn status(&self, _now: Nanos) -> Status {
        let buffered: usize = self.buffered.values().map(BTreeMap::len).sum();
        let detail = format!(
            "{buffered} writes and {} sessions await their dependencies",
            self.waiting.len()
        );
        Status::new(true, "replica", detail)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct CausalWrite {
    /// The write's sequence number at its origin, starting at 1.
    number: u64,
    /// The write's causal dependencies: all writes that its session had read or made before it.
    after: VectorClock,
    key: Scalar,
    value: Scalar,
    /// The timestamp that orders concurrent writes.
    at: HybridTimestamp,
}

#[derive(Debug, Default)]
struct CausalStore {
    registers: BTreeMap<Scalar, (NodeId, CausalWrite)>,
    /// For each origin node, the sequence number up to which all of that node's writes are visible
    /// here.
    visible: VectorClock,
}

impl CausalStore {
    /// Applies a write. The last writer wins: by timestamp, with ties broken by origin.
    fn apply_write(&mut self, origin: &NodeId, write: &CausalWrite) {
        self.visible.raise(origin, write.number);
        let known = self.registers.get(&write.key);
        if known.is_none_or(|(current_origin, current)| {
            (current.at, current_origin) < (write.at, origin)
        }) {
            let version = (origin.clone(), write.clone());
            self.registers.insert(write.key.clone(), version);
        }
    }
}
