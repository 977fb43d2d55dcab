//! A node: the primary in some views, a backup in all others.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::{Answer, NodeId, Operation, Scalar};

use super::Bug;
use crate::node::wire::{Message, MessageBody, WireError, operation};
use crate::node::{Input, MILLISECOND, Machine, Nanos, Outbox, Status, deliver};

/// The interval at which nodes check the primary, and the primary sends heartbeats.
const TICK_EVERY: Nanos = 20 * MILLISECOND;
/// The most forwarded writes without an answer.
const FORWARDED_MAX: usize = 10_000;
/// Limits of the registers: the whole state must fit into one message.
const KEYS_MAX: usize = 2_000;
const SCALAR_BYTES_MAX: usize = 200;
/// The log is compacted after this many records.
const RECORDS_MAX: usize = 20_000;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum PrimaryBackupLogRecord {
    Started,
    Done {
        entry: ViewWrite,
    },
    /// The node started a view, or adopted the state of another node.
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
    /// After this silence, the next node takes over; after twice this, the one after it.
    silence: Nanos,
    replica: PrimaryBackupReplica,
    /// Whether it still waits for the state of the view's primary.
    behind: bool,
    /// The backups that must confirm a primary before it accepts writes.
    unconfirmed: BTreeSet<NodeId>,
    /// How many heartbeats a primary has sent. An answer to an older one proves nothing.
    round: u64,
    unconfirmed_since: u64,
    /// When the last message of the primary arrived, and when the node's timer last fired.
    heard: Nanos,
    woken: Nanos,
    starts: u64,
    forwarded: BTreeMap<u64, (NodeId, Option<u64>)>,
    next: u64,
    records: usize,
}

impl PrimaryBackupNode {
    pub(super) fn new(id: NodeId, nodes: Vec<NodeId>, silence: Nanos, bug: Option<Bug>) -> Self {
        Self {
            id,
            nodes,
            bug,
            silence,
            ..Self::default()
        }
    }

    fn primary_of(&self, view: u64) -> Option<&NodeId> {
        let count = self.nodes.len().max(1) as u64;
        usize::try_from(view % count)
            .ok()
            .and_then(|i| self.nodes.get(i))
    }

    fn primary(&self) -> Option<&NodeId> {
        self.primary_of(self.replica.view)
    }

    fn is_primary(&self) -> bool {
        self.primary() == Some(&self.id)
    }

    fn others(&self) -> impl Iterator<Item = &NodeId> {
        self.nodes.iter().filter(|node| **node != self.id)
    }

    /// The next view after `view` in which this node is the primary.
    fn own_view(&self, after: u64) -> u64 {
        let views = (1..=self.nodes.len() as u64).map(|more| after.saturating_add(more));
        let mut own = views.filter(|view| self.primary_of(*view) == Some(&self.id));
        own.next().unwrap_or(after)
    }

    fn persist(&mut self, record: &PrimaryBackupLogRecord, out: &mut Outbox) {
        out.persist(record);
        self.records += 1;
        if self.records > RECORDS_MAX {
            self.persist_whole(out);
        }
    }

    fn persist_whole(&mut self, out: &mut Outbox) {
        self.records = 1;
        let (starts, state) = (self.starts, self.replica.state());
        out.compact([PrimaryBackupLogRecord::Replaced { starts, state }]);
    }

    fn serve(&mut self, message: &Message, _now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
        let Message { src, body, .. } = message;
        let asked = operation::parse(body)?;
        operation::check_size(&asked, SCALAR_BYTES_MAX)?;
        let answer = match asked.clone() {
            Operation::Read { key } => Answer::Value(self.replica.get(&key).cloned()),
            Operation::Write { key, value } if self.is_primary() => {
                self.check_writable(&key)?;
                let (by, number) = (self.id.clone(), 0);
                self.write(key, value, (&by, number), out);
                Answer::Done
            }
            Operation::Write { key, value } => {
                let forwarded = (src.clone(), body.msg_id());
                return self.forward(&key, &value, forwarded, out);
            }
            other => return Err(WireError::not_supported(other.kind().name())),
        };
        out.send(
            src,
            operation::reply(&asked, &answer).in_reply(body.msg_id()),
        );
        Ok(())
    }

    fn check_writable(&self, key: &Scalar) -> Result<(), WireError> {
        if !self.is_primary() || !self.unconfirmed.is_empty() {
            return Err(WireError::unavailable("it is not sure who the primary is"));
        }
        if self.replica.len() >= KEYS_MAX && self.replica.get(key).is_none() {
            return Err(WireError::unavailable("there are too many registers"));
        }
        Ok(())
    }

    fn forward(
        &mut self,
        key: &Scalar,
        value: &Scalar,
        client: (NodeId, Option<u64>),
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        let Some(primary) = self.primary().cloned() else {
            return Err(WireError::unavailable("there is no primary"));
        };
        self.next += 1;
        let body = MessageBody::new("forward").with("number", self.next);
        out.send(
            &primary,
            body.with("key", json!(key)).with("value", json!(value)),
        );
        self.forwarded.insert(self.next, client);
        if self.forwarded.len() > FORWARDED_MAX {
            // Its client has timed out long ago.
            self.forwarded.pop_first();
        }
        Ok(())
    }

    /// Applies a write as the primary, and sends it to the backups.
    fn write(&mut self, key: Scalar, value: Scalar, asked: (&NodeId, u64), out: &mut Outbox) {
        let entry = ViewWrite {
            view: self.replica.view,
            seq: self.replica.seq.saturating_add(1),
            key,
            value,
        };
        let body = MessageBody::new("entry").with("entry", json!(entry));
        let body = body.with("by", &**asked.0).with("number", asked.1);
        for backup in self.others() {
            out.send(backup, body.clone());
        }
        self.replica.apply(&entry);
        self.persist(&PrimaryBackupLogRecord::Done { entry }, out);
    }

    fn hear(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
        let Message { src, body, .. } = message;
        match body.kind() {
            "beat" => {
                let (view, seq) = (body.field("view")?, body.field("seq")?);
                self.beat(src, view, seq, body.field("round")?, now, out);
            }
            "beat_ok" => {
                let (view, round): (u64, u64) = (body.field("view")?, body.field("round")?);
                if view == self.replica.view && round > self.unconfirmed_since {
                    self.unconfirmed.remove(src);
                }
            }
            "forward" => {
                let number: u64 = body.field("number")?;
                let (key, value) = (body.field("key")?, body.field("value")?);
                match self.check_writable(&key) {
                    Ok(()) => self.write(key, value, (src, number), out),
                    Err(_) => out.send(src, MessageBody::new("refused").with("number", number)),
                }
            }
            "refused" => self.refused(body.field("number")?, out),
            "entry" => self.entry(src, body, now, out)?,
            "sync" if self.is_primary() => out.send(src, self.whole()),
            "state" => self.adopt(src, body.field("state")?, now, out),
            _ => {}
        }
        Ok(())
    }

    fn whole(&self) -> MessageBody {
        MessageBody::new("state").with("state", json!(self.replica.state()))
    }

    fn beat(
        &mut self,
        src: &NodeId,
        view: u64,
        seq: u64,
        round: u64,
        now: Nanos,
        out: &mut Outbox,
    ) {
        if self.primary_of(view) != Some(src) || src == &self.id {
            return;
        }
        if view < self.replica.view {
            // The sender does not know yet that it was replaced.
            if self.is_primary() {
                out.send(src, self.own_beat());
            }
            return;
        }
        if view > self.replica.view {
            // The sender was replaced, and has just come back.
            let is_back = self.is_primary() && self.unconfirmed.contains(src);
            if self.bug == Some(Bug::Resurrect) && is_back {
                return self.take_over(view, out);
            }
            self.replica.view = view;
            self.unconfirmed.clear();
            self.behind = true;
        }
        self.heard = now;
        self.behind |= seq > self.replica.seq;
        if self.behind {
            out.send(src, MessageBody::new("sync"));
        }
        let answer = MessageBody::new("beat_ok")
            .with("view", view)
            .with("round", round);
        out.send(src, answer);
    }

    /// Becomes the primary of its next view after `view`, with its current state. It accepts writes
    /// when all other nodes agree, so that two nodes cannot take over at the same time. The silent
    /// primary is not asked: it will check its role when it continues.
    fn take_over(&mut self, view: u64, out: &mut Outbox) {
        let silent = self.primary_of(view).cloned();
        self.replica.view = self.own_view(view);
        self.behind = false;
        self.confirm_primary();
        self.unconfirmed
            .retain(|node| Some(node) != silent.as_ref());
        self.persist_whole(out);
        for backup in self.others() {
            out.send(backup, self.own_beat());
            out.send(backup, self.whole());
        }
    }

    fn own_beat(&self) -> MessageBody {
        MessageBody::new("beat")
            .with("view", self.replica.view)
            .with("seq", self.replica.seq)
            .with("round", self.round)
    }

    fn entry(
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
        self.heard = now;
        if self.behind || !self.replica.apply(&entry) {
            if entry.seq > self.replica.seq {
                self.behind = true;
            }
            return Ok(());
        }
        self.persist(&PrimaryBackupLogRecord::Done { entry }, out);
        if by == self.id
            && let Some((client, msg_id)) = self.forwarded.remove(&number)
        {
            out.send(&client, MessageBody::new("write_ok").in_reply(msg_id));
        }
        Ok(())
    }

    fn refused(&mut self, number: u64, out: &mut Outbox) {
        if let Some((client, msg_id)) = self.forwarded.remove(&number) {
            let error = WireError::unavailable("the primary refused");
            out.send(&client, error.body().in_reply(msg_id));
        }
    }

    /// Adopts the state of the view's primary, unless it is older than its own.
    fn adopt(&mut self, src: &NodeId, state: ReplicaSnapshot, now: Nanos, out: &mut Outbox) {
        let newer = (state.view, state.seq) > (self.replica.view, self.replica.seq);
        if self.primary_of(state.view) != Some(src)
            || state.view < self.replica.view
            || !(self.behind || newer)
            || src == &self.id
        {
            return;
        }
        self.heard = now;
        self.behind = false;
        self.unconfirmed.clear();
        self.replica.replace(state);
        self.persist_whole(out);
    }

    /// Detects that the node was paused, and knows neither peers nor primary.
    fn wake(&mut self, now: Nanos) {
        if now.saturating_sub(self.woken) > self.pause_min() {
            self.heard = now;
            if self.is_primary() {
                self.confirm_primary();
            }
        }
        self.woken = now;
    }

    /// If the timer did not fire for this long, the node was paused, and its knowledge may be old.
    /// This is shorter than the timeout for a takeover, by more than a heartbeat and its latency.
    const fn pause_min(&self) -> Nanos {
        self.silence / 5 * 2
    }

    fn confirm_primary(&mut self) {
        self.unconfirmed = self.others().cloned().collect();
        self.unconfirmed_since = self.round;
    }

    fn tick(&mut self, now: Nanos, out: &mut Outbox) {
        out.timer(now + TICK_EVERY, 0);
        if self.is_primary() {
            self.round += 1;
            for backup in self.others() {
                out.send(backup, self.own_beat());
            }
        } else if now.saturating_sub(self.heard) > self.silence.saturating_mul(self.distance()) {
            self.take_over(self.replica.view, out);
        }
    }

    /// The distance to the primary in the order of nodes: 1 for the next one.
    fn distance(&self) -> u64 {
        self.own_view(self.replica.view) - self.replica.view
    }
}

impl Machine for PrimaryBackupNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        self.records += 1;
        match serde_json::from_slice(record)? {
            PrimaryBackupLogRecord::Started => self.starts += 1,
            PrimaryBackupLogRecord::Done { entry } => {
                self.replica.view = entry.view;
                self.replica.apply(&entry);
            }
            PrimaryBackupLogRecord::Replaced { starts, state } => {
                self.starts = starts;
                self.replica.replace(state);
            }
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        if !matches!(input, Input::Start) {
            self.wake(now);
        }
        match input {
            Input::Start => {
                self.starts += 1;
                self.next = self.starts << 40;
                self.persist(&PrimaryBackupLogRecord::Started, out);
                (self.heard, self.woken) = (now, now);
                self.confirm_primary();
                self.tick(now, out);
            }
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                deliver(self, &message, is_peer, now, out, [Self::hear, Self::serve]);
            }
            Input::Timer(_) => self.tick(now, out),
            Input::Link { .. } => {}
        }
    }

    fn status(&self, now: Nanos) -> Status {
        let is_primary = self.is_primary();
        let silent = now.saturating_sub(self.heard) > self.silence;
        Status {
            ready: match is_primary {
                true => self.unconfirmed.is_empty(),
                false => !silent && !self.behind,
            },
            role: if is_primary { "primary" } else { "backup" }.to_owned(),
            leader: self.primary().cloned(),
            detail: format!("view {}, {} writes", self.replica.view, self.replica.seq),
            ..Status::default()
        }
    }
}

/// One write in the order of a view's primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ViewWrite {
    pub(super) view: u64,
    pub(super) seq: u64,
    pub(super) key: Scalar,
    pub(super) value: Scalar,
}

/// All registers after a number of writes in a view, as a list, for JSON.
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
    /// The number of its writes, in the order of the views' primaries.
    pub(super) seq: u64,
    registers: BTreeMap<Scalar, Scalar>,
}

impl PrimaryBackupReplica {
    pub(super) fn get(&self, key: &Scalar) -> Option<&Scalar> {
        self.registers.get(key)
    }

    pub(super) fn len(&self) -> usize {
        self.registers.len()
    }

    /// Applies a write if it is the next one of its view; returns whether it was.
    pub(super) fn apply(&mut self, entry: &ViewWrite) -> bool {
        let is_next = entry.view == self.view && Some(entry.seq) == self.seq.checked_add(1);
        if is_next {
            self.seq = entry.seq;
            self.registers
                .insert(entry.key.clone(), entry.value.clone());
        }
        is_next
    }

    pub(super) fn replace(&mut self, state: ReplicaSnapshot) {
        self.view = state.view;
        self.seq = state.seq;
        self.registers = state.registers.into_iter().collect();
    }

    pub(super) fn state(&self) -> ReplicaSnapshot {
        let registers = self.registers.iter();
        ReplicaSnapshot {
            view: self.view,
            seq: self.seq,
            registers: registers.map(|(k, v)| (k.clone(), v.clone())).collect(),
        }
    }
}
