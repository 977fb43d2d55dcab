//! A node: the primary in some views, a backup in all others.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::{Answer, NodeId, Operation, Scalar};

use super::Bug;
use crate::node::wire::{Message, MessageBody, WireError, operation};
use crate::node::{HandlerResult, Input, MILLISECOND, Machine, Nanos, Outbox, Status, deliver};

/// The interval at which nodes check the primary, and the primary sends heartbeats.
const TICK_INTERVAL: Nanos = 20 * MILLISECOND;
/// The maximum number of forwarded writes that await a reply.
const FORWARDED_MAX: usize = 10_000;
/// The maximum number of registers. It is small, since the whole state must fit into one message.
const KEYS_MAX: usize = 2_000;
const SCALAR_BYTES_MAX: usize = 200;
/// The log is compacted after this many records have been appended to it.
const RECORDS_MAX: usize = 20_000;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum PrimaryBackupLogRecord {
    Started,
    Done {
        entry: ViewWrite,
    },
    /// The replica's whole state, which replaces all earlier records. Written when the node starts
    /// a view, adopts the state of another node, or compacts its log.
    Replaced {
        starts: u64,
        state: ReplicaSnapshot,
    },
}

#[derive(Debug, Default)]
pub(super) struct PrimaryBackupNode {
    id: NodeId,
    nodes: Vec<NodeId>,
    bug: Option<Bug>,
    /// How long the primary must be silent before the first backup in line takes over. The second
    /// backup waits twice as long, and so on.
    failover_timeout: Nanos,
    replica: PrimaryBackupReplica,
    /// Whether this backup is waiting for the primary's state.
    needs_sync: bool,
    /// The backups that must still confirm the view before this primary accepts writes.
    unconfirmed: BTreeSet<NodeId>,
    /// The number of heartbeat rounds sent so far. A backup's reply confirms the view only if it
    /// answers a round later than `unconfirmed_since`.
    round: u64,
    unconfirmed_since: u64,
    /// When the last message from the primary arrived.
    last_contact: Nanos,
    /// When this node last handled any input.
    last_step: Nanos,
    starts: u64,
    forwarded: BTreeMap<u64, (NodeId, Option<u64>)>,
    next: u64,
    log_length: usize,
}

impl PrimaryBackupNode {
    pub(super) fn new(
        id: NodeId,
        nodes: Vec<NodeId>,
        failover_timeout: Nanos,
        bug: Option<Bug>,
    ) -> Self {
        Self {
            id,
            nodes,
            bug,
            failover_timeout,
            ..Self::default()
        }
    }

    fn primary_for_view(&self, view: u64) -> Option<&NodeId> {
        let count = self.nodes.len().max(1) as u64;
        usize::try_from(view % count)
            .ok()
            .and_then(|i| self.nodes.get(i))
    }

    fn primary(&self) -> Option<&NodeId> {
        self.primary_for_view(self.replica.view)
    }

    fn is_primary(&self) -> bool {
        self.primary() == Some(&self.id)
    }

    fn peers(&self) -> impl Iterator<Item = &NodeId> {
        self.nodes.iter().filter(|node| **node != self.id)
    }

    /// The first view after `after` in which this node is the primary.
    fn next_own_view(&self, after: u64) -> u64 {
        let views = (1..=self.nodes.len() as u64).map(|offset| after.saturating_add(offset));
        let mut own_views = views.filter(|view| self.primary_for_view(*view) == Some(&self.id));
        own_views.next().unwrap_or(after)
    }

    fn persist_and_compact(&mut self, record: &PrimaryBackupLogRecord, out: &mut Outbox) {
        out.persist(record);
        self.log_length += 1;
        if self.log_length > RECORDS_MAX {
            self.persist_snapshot(out);
        }
    }

    fn persist_snapshot(&mut self, out: &mut Outbox) {
        self.log_length = 1;
        let (starts, state) = (self.starts, self.replica.to_snapshot());
        out.compact([PrimaryBackupLogRecord::Replaced { starts, state }]);
    }

    fn handle_client(&mut self, message: &Message, _: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let operation = operation::parse(body)?;
        operation::check_size(&operation, SCALAR_BYTES_MAX)?;
        let answer = match operation.clone() {
            // Reads are local, so a backup may return a stale value.
            Operation::Read { key } => Answer::Value(self.replica.get(&key).cloned()),
            Operation::Write { key, value } if self.is_primary() => {
                self.check_writable(&key)?;
                let (by, number) = (self.id.clone(), 0);
                self.apply_and_replicate(key, value, (&by, number), out);
                // Asynchronous replication: the client gets its reply before any backup has
                // acknowledged, so a failover can lose this write.
                Answer::Done
            }
            Operation::Write { key, value } => {
                let forwarded = (src.clone(), body.msg_id());
                return self.forward_write(&key, &value, forwarded, out);
            }
            other => return Err(WireError::not_supported(other.kind().name())),
        };
        out.send(
            src,
            operation::reply(&operation, &answer).in_reply(body.msg_id()),
        );
        Ok(())
    }

    fn check_writable(&self, key: &Scalar) -> Result<(), WireError> {
        if !self.is_primary() || !self.unconfirmed.is_empty() {
            return Err(WireError::unavailable(
                "this node is not confirmed as the primary",
            ));
        }
        if self.replica.key_count() >= KEYS_MAX && self.replica.get(key).is_none() {
            return Err(WireError::unavailable(
                "the store has reached its maximum number of keys",
            ));
        }
        Ok(())
    }

    fn forward_write(
        &mut self,
        key: &Scalar,
        value: &Scalar,
        client: (NodeId, Option<u64>),
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        let Some(primary) = self.primary().cloned() else {
            return Err(WireError::unavailable(
                "there is no primary to forward the write to",
            ));
        };
        self.next += 1;
        let body = MessageBody::new("forward").with("number", self.next);
        out.send(
            &primary,
            body.with("key", json!(key)).with("value", json!(value)),
        );
        self.forwarded.insert(self.next, client);
        if self.forwarded.len() > FORWARDED_MAX {
            // Too many forwarded writes are pending, so forget the oldest. Its client timed out
            // long ago.
            self.forwarded.pop_first();
        }
        Ok(())
    }

    /// Applies a write as the primary, and sends it to the backups.
    fn apply_and_replicate(
        &mut self,
        key: Scalar,
        value: Scalar,
        origin: (&NodeId, u64),
        out: &mut Outbox,
    ) {
        let entry = ViewWrite {
            view: self.replica.view,
            seq: self.replica.seq.saturating_add(1),
            key,
            value,
        };
        let body = MessageBody::new("entry").with("entry", json!(entry));
        let body = body.with("by", &**origin.0).with("number", origin.1);
        for backup in self.peers() {
            out.send(backup, body.clone());
        }
        self.replica.apply_if_next(&entry);
        self.persist_and_compact(&PrimaryBackupLogRecord::Done { entry }, out);
    }

    fn handle_peer(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        match body.kind() {
            "beat" => {
                let (view, seq) = (body.field("view")?, body.field("seq")?);
                self.handle_heartbeat(src, view, seq, body.field("round")?, now, out);
            }
            "beat_ok" => {
                let (view, round): (u64, u64) = (body.field("view")?, body.field("round")?);
                // Count only replies to heartbeats sent after confirmation became necessary. A
                // backup that answered an earlier heartbeat may have moved to a newer view since.
                if view == self.replica.view && round > self.unconfirmed_since {
                    self.unconfirmed.remove(src);
                }
            }
            "forward" => {
                let number: u64 = body.field("number")?;
                let (key, value) = (body.field("key")?, body.field("value")?);
                match self.check_writable(&key) {
                    Ok(()) => self.apply_and_replicate(key, value, (src, number), out),
                    Err(_) => out.send(src, MessageBody::new("refused").with("number", number)),
                }
            }
            "refused" => self.relay_write_refusal(body.field("number")?, out),
            "entry" => self.apply_replicated_write(src, body, now, out)?,
            "sync" if self.is_primary() => out.send(src, self.state_message()),
            "state" => self.adopt_state(src, body.field("state")?, now, out),
            _ => {}
        }
        Ok(())
    }

    fn state_message(&self) -> MessageBody {
        MessageBody::new("state").with("state", json!(self.replica.to_snapshot()))
    }

    fn handle_heartbeat(
        &mut self,
        src: &NodeId,
        view: u64,
        seq: u64,
        round: u64,
        now: Nanos,
        out: &mut Outbox,
    ) {
        if self.primary_for_view(view) != Some(src) || src == &self.id {
            return;
        }
        if view < self.replica.view {
            // The heartbeat is from an old view: its sender does not know yet that it was replaced
            // as the primary.
            if self.is_primary() {
                out.send(src, self.heartbeat_message());
            }
            return;
        }
        if view > self.replica.view {
            // This node has been replaced as the primary, or has missed a view change.
            let is_back = self.is_primary() && self.unconfirmed.contains(src);
            if self.bug == Some(Bug::Resurrect) && is_back {
                return self.take_over_as_primary(view, out);
            }
            self.replica.view = view;
            self.unconfirmed.clear();
            self.needs_sync = true;
        }
        self.last_contact = now;
        // The heartbeat reveals writes that this backup has missed.
        self.needs_sync |= seq > self.replica.seq;
        if self.needs_sync {
            out.send(src, MessageBody::new("sync"));
        }
        let answer = MessageBody::new("beat_ok")
            .with("view", view)
            .with("round", round);
        out.send(src, answer);
    }

    /// Makes this node the primary, keeping its current state. The new view is the first one after
    /// `view` whose primary is this node.
    ///
    /// The node accepts writes only once the other nodes have confirmed the view, so two nodes
    /// cannot take over at the same time. It does not wait for the unresponsive old primary. That
    /// is safe: when the old primary resumes, it also needs a confirmation before it accepts writes.
    fn take_over_as_primary(&mut self, view: u64, out: &mut Outbox) {
        let old_primary = self.primary_for_view(view).cloned();
        self.replica.view = self.next_own_view(view);
        self.needs_sync = false;
        self.require_view_confirmation();
        self.unconfirmed
            .retain(|node| Some(node) != old_primary.as_ref());
        self.persist_snapshot(out);
        for backup in self.peers() {
            out.send(backup, self.heartbeat_message());
            out.send(backup, self.state_message());
        }
    }

    fn heartbeat_message(&self) -> MessageBody {
        MessageBody::new("beat")
            .with("view", self.replica.view)
            .with("seq", self.replica.seq)
            .with("round", self.round)
    }

    fn apply_replicated_write(
        &mut self,
        src: &NodeId,
        body: &MessageBody,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        let entry: ViewWrite = body.field("entry")?;
        let (by, number): (NodeId, u64) = (body.field("by")?, body.field("number")?);
        if self.primary() != Some(src) || entry.view != self.replica.view {
            return Ok(());
        }
        self.last_contact = now;
        // Writes must be applied in sequence. If this backup has missed one, it needs the primary's
        // whole state.
        if self.needs_sync || !self.replica.apply_if_next(&entry) {
            if entry.seq > self.replica.seq {
                self.needs_sync = true;
            }
            return Ok(());
        }
        self.persist_and_compact(&PrimaryBackupLogRecord::Done { entry }, out);
        // Reply only after applying the write here, so that the client can read its own write.
        if by == self.id
            && let Some((client, msg_id)) = self.forwarded.remove(&number)
        {
            out.send(&client, MessageBody::new("write_ok").in_reply(msg_id));
        }
        Ok(())
    }

    fn relay_write_refusal(&mut self, number: u64, out: &mut Outbox) {
        if let Some((client, msg_id)) = self.forwarded.remove(&number) {
            let error = WireError::unavailable("the primary refused the write");
            out.send(&client, error.body().in_reply(msg_id));
        }
    }

    /// Replaces this replica's state with the one that `src` sent as the primary of `state.view`.
    /// The state is ignored if it is from an older view, or if it is no newer than the local state
    /// and this node has not asked for it.
    fn adopt_state(&mut self, src: &NodeId, state: ReplicaSnapshot, now: Nanos, out: &mut Outbox) {
        let is_newer = (state.view, state.seq) > (self.replica.view, self.replica.seq);
        if self.primary_for_view(state.view) != Some(src)
            || state.view < self.replica.view
            || !(self.needs_sync || is_newer)
            || src == &self.id
        {
            return;
        }
        self.last_contact = now;
        self.needs_sync = false;
        self.unconfirmed.clear();
        // Writes that the new primary never received are lost here.
        self.replica.restore_snapshot(state);
        self.persist_snapshot(out);
    }

    /// Detects that this node was paused. A backup then restarts its failover timeout, and a
    /// primary must have its view confirmed again.
    fn detect_pause(&mut self, now: Nanos) {
        if now.saturating_sub(self.last_step) > self.pause_threshold() {
            self.last_contact = now;
            if self.is_primary() {
                self.require_view_confirmation();
            }
        }
        self.last_step = now;
    }

    /// Returns the longest gap between two inputs that is not taken as a pause of this node. After
    /// a pause, the node's view may be stale. The threshold is shorter than the failover timeout by
    /// more than a heartbeat interval plus network latency, so a primary notices every pause that
    /// could have caused a failover.
    const fn pause_threshold(&self) -> Nanos {
        self.failover_timeout / 5 * 2
    }

    fn require_view_confirmation(&mut self) {
        self.unconfirmed = self.peers().cloned().collect();
        self.unconfirmed_since = self.round;
    }

    fn heartbeat_or_take_over(&mut self, now: Nanos, out: &mut Outbox) {
        out.timer(now + TICK_INTERVAL, 0);
        if self.is_primary() {
            self.round += 1;
            for backup in self.peers() {
                out.send(backup, self.heartbeat_message());
            }
        } else if now.saturating_sub(self.last_contact)
            > self.failover_timeout.saturating_mul(self.failover_rank())
        {
            // A timeout cannot distinguish a dead primary from a slow or partitioned one. In the
            // latter case there are now two primaries (split brain).
            self.take_over_as_primary(self.replica.view, out);
        }
    }

    /// This node's position in the line of succession: 1 for the node right after the primary.
    fn failover_rank(&self) -> u64 {
        self.next_own_view(self.replica.view) - self.replica.view
    }
}

impl Machine for PrimaryBackupNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        self.log_length += 1;
        match serde_json::from_slice(record)? {
            PrimaryBackupLogRecord::Started => self.starts += 1,
            PrimaryBackupLogRecord::Done { entry } => {
                self.replica.view = entry.view;
                self.replica.apply_if_next(&entry);
            }
            PrimaryBackupLogRecord::Replaced { starts, state } => {
                self.starts = starts;
                self.replica.restore_snapshot(state);
            }
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        if !matches!(input, Input::Start) {
            self.detect_pause(now);
        }
        match input {
            Input::Start => {
                self.starts += 1;
                // Keep the numbers of forwarded writes unique across restarts. Otherwise the reply
                // to an old write could be mistaken for the reply to a new one.
                self.next = self.starts << 40;
                self.persist_and_compact(&PrimaryBackupLogRecord::Started, out);
                (self.last_contact, self.last_step) = (now, now);
                self.require_view_confirmation();
                self.heartbeat_or_take_over(now, out);
            }
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Timer(_) => self.heartbeat_or_take_over(now, out),
            Input::Link { .. } => {}
        }
    }

    fn status(&self, now: Nanos) -> Status {
        let is_primary = self.is_primary();
        let is_silent = now.saturating_sub(self.last_contact) > self.failover_timeout;
        Status {
            ready: match is_primary {
                true => self.unconfirmed.is_empty(),
                false => !is_silent && !self.needs_sync,
            },
            role: if is_primary { "primary" } else { "backup" }.to_owned(),
            leader: self.primary().cloned(),
            detail: format!("view {}, {} writes", self.replica.view, self.replica.seq),
            ..Status::default()
        }
    }
}

/// A write, numbered by the primary of its view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ViewWrite {
    pub(super) view: u64,
    pub(super) seq: u64,
    pub(super) key: Scalar,
    pub(super) value: Scalar,
}

/// The serialized form of a replica: all registers after `seq` writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReplicaSnapshot {
    pub(super) view: u64,
    pub(super) seq: u64,
    registers: Vec<(Scalar, Scalar)>,
}

#[derive(Debug, Default)]
pub(super) struct PrimaryBackupReplica {
    /// The highest known view.
    pub(super) view: u64,
    /// The sequence number of the last applied write.
    pub(super) seq: u64,
    registers: BTreeMap<Scalar, Scalar>,
}

impl PrimaryBackupReplica {
    pub(super) fn get(&self, key: &Scalar) -> Option<&Scalar> {
        self.registers.get(key)
    }

    pub(super) fn key_count(&self) -> usize {
        self.registers.len()
    }

    /// Applies a write if it is the next in sequence for the current view. Returns whether it did.
    pub(super) fn apply_if_next(&mut self, entry: &ViewWrite) -> bool {
        let is_next = entry.view == self.view && Some(entry.seq) == self.seq.checked_add(1);
        if is_next {
            self.seq = entry.seq;
            self.registers
                .insert(entry.key.clone(), entry.value.clone());
        }
        is_next
    }

    pub(super) fn restore_snapshot(&mut self, state: ReplicaSnapshot) {
        self.view = state.view;
        self.seq = state.seq;
        self.registers = state.registers.into_iter().collect();
    }

    pub(super) fn to_snapshot(&self) -> ReplicaSnapshot {
        let registers = self.registers.iter();
        ReplicaSnapshot {
            view: self.view,
            seq: self.seq,
            registers: registers.map(|(k, v)| (k.clone(), v.clone())).collect(),
        }
    }
}
