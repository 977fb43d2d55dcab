//! A node: a participant for its own keys, and the coordinator of its clients' transactions.

use std::collections::{BTreeMap, BTreeSet};

use const_fnv1a_hash::fnv1a_hash_str_64;
use serde::{Deserialize, Serialize};
use tribunal_results::{NodeId, ReadObservation, Scalar};

use super::Bug;
use super::participant::{CommittedTransactions, Participant, TxnId};
use crate::node::heartbeat::{HEARTBEAT_TIMER, Heartbeat};
use crate::node::wire::{ErrorCode, Message, MessageBody, WireError};
use crate::node::{Input, MILLISECOND, Machine, Nanos, Outbox, Status, deliver};
use crate::reference::transaction::{Bank, Statement, TransactionStep, to_json};

const COORDINATED_MAX: usize = 1_000;
/// How long to wait for an answer before a message is repeated.
const ASK_AGAIN: Nanos = 60 * MILLISECOND;
/// A transaction without all votes by then is aborted.
const PATIENCE: Nanos = 300 * MILLISECOND;
/// How long a participant waits for the decision before it asks.
const DECISION_WAIT: Nanos = 100 * MILLISECOND;
/// The timer for prepared transactions. The timers of coordinated transactions have their numbers.
const DECISION_TIMER: u64 = u64::MAX - 1;
/// The log is compacted after this many records.
const RECORDS_MAX: usize = 20_000;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum TwoPhaseLogRecord {
    /// The number of starts of the node.
    Started { times: u64 },
    /// Participant: it has voted to commit these steps.
    Prepared {
        id: TxnId,
        steps: Vec<TransactionStep>,
    },
    /// Participant: it knows the decision.
    Ended { id: TxnId, commit: bool },
    /// Coordinator: the transaction has committed. These participants must be notified.
    Decided {
        number: u64,
        parts: BTreeSet<NodeId>,
    },
    /// Coordinator: all participants have acknowledged this.
    Forgotten { number: u64 },
    /// In a compacted log: the value of a key.
    Held { key: Scalar, value: ReadObservation },
    /// In a compacted log: the committed transactions.
    Committed {
        coordinator: NodeId,
        numbers: CommittedTransactions,
    },
}

#[derive(Debug, Default)]
pub(super) struct TwoPhaseNode {
    id: NodeId,
    nodes: Vec<NodeId>,
    bank: Bank,
    bug: Option<Bug>,
    heartbeat: Heartbeat,
    starts: u64,
    next: u64,
    records: usize,
    coordinator: TwoPhaseCoordinator,
    participant: Participant,
}

impl TwoPhaseNode {
    pub(super) fn new(id: NodeId, nodes: Vec<NodeId>, bank: Bank, bug: Option<Bug>) -> Self {
        Self {
            heartbeat: Heartbeat::among(&id, &nodes),
            participant: Participant::new(bug == Some(Bug::DirtyRead)),
            id,
            nodes,
            bank,
            bug,
            ..Self::default()
        }
    }

    /// The participant of a key, by the FNV-1a hash of its text.
    pub(super) fn owner(&self, key: &Scalar) -> Option<&NodeId> {
        let hash = fnv1a_hash_str_64(&key.to_string());
        let nodes = self.nodes.len().max(1) as u64;
        self.nodes.get(usize::try_from((hash >> 32) % nodes).ok()?)
    }

    fn is_alive(&self, node: &NodeId, now: Nanos) -> bool {
        *node == self.id || self.heartbeat.is_alive(node, now)
    }

    fn persist(&mut self, record: &TwoPhaseLogRecord, out: &mut Outbox) {
        if self.bug == Some(Bug::NoWal) {
            return;
        }
        self.records += 1;
        out.persist(record);
    }

    fn hear(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
        let Message { src, body, .. } = message;
        let number = || body.field::<u64>("txn");
        let id = || {
            Ok::<TxnId, WireError>(TxnId {
                coordinator: src.clone(),
                number: number()?,
            })
        };
        match body.kind() {
            "prepare" => self.prepare(
                &id()?,
                &body.field::<Vec<TransactionStep>>("steps")?,
                now,
                out,
            ),
            "prepared" => self.voted(number()?, src, body.field("seen")?, out),
            "refused" => {
                let code = ErrorCode::from_number(body.field("code")?).unwrap_or(ErrorCode::Abort);
                let error = WireError::new(code, body.field::<String>("text")?);
                self.abort(number()?, &error, out);
            }
            "commit" => {
                let id = id()?;
                self.end(&id, true, out);
                let done = MessageBody::new("committed").with("txn", id.number);
                out.send(src, done);
            }
            "abort" => self.end(&id()?, false, out),
            "committed" => {
                let number = number()?;
                if self.coordinator.acknowledged(number, src) {
                    self.persist(&TwoPhaseLogRecord::Forgotten { number }, out);
                }
            }
            "inquire" => {
                let decision = match self.coordinator.decision(number()?) {
                    TwoPhaseDecision::Open => return Ok(()),
                    TwoPhaseDecision::Commit => "commit",
                    TwoPhaseDecision::Abort => "abort",
                };
                out.send(src, MessageBody::new(decision).with("txn", number()?));
            }
            _ => {}
        }
        Ok(())
    }

    /// Begins a client's transaction: asks the participants of its keys to prepare.
    fn serve(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> Result<(), WireError> {
        let Message { src, body, .. } = message;
        let statement = Statement::parse(body, self.bank)?;
        let known = self.coordinator.undecided.len() + self.coordinator.committed.len();
        if known >= COORDINATED_MAX {
            return Err(WireError::unavailable("too many transactions"));
        }
        let mut parts: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (place, step) in statement.steps.iter().enumerate() {
            if let Some(owner) = self.owner(step.key()) {
                parts.entry(owner.clone()).or_default().push(place);
            }
        }
        if let Some(down) = parts.keys().find(|node| !self.is_alive(node, now)) {
            return Err(WireError::unavailable(format!("{down} does not answer")));
        }
        let number = self.next;
        self.next += 1;
        let undecided = UndecidedTransaction {
            client: src.clone(),
            msg_id: body.msg_id(),
            statement,
            parts,
            votes: BTreeMap::new(),
            until: now + PATIENCE,
        };
        self.coordinator.undecided.insert(number, undecided);
        self.ask_to_prepare(number, out);
        out.timer(now + ASK_AGAIN, number);
        self.decide(number, out);
        Ok(())
    }

    fn ask_to_prepare(&self, number: u64, out: &mut Outbox) {
        let Some(txn) = self.coordinator.undecided.get(&number) else {
            return;
        };
        for node in txn.silent() {
            let steps = to_json(&txn.part(node));
            let body = MessageBody::new("prepare").with("txn", number);
            out.send(node, body.with("steps", steps));
        }
    }

    /// Participant: votes to commit steps, or refuses.
    fn prepare(&mut self, id: &TxnId, steps: &[TransactionStep], now: Nanos, out: &mut Outbox) {
        let vote = match self.participant.prepare(id, steps, now) {
            Ok((seen, new)) => {
                if new {
                    let (id, steps) = (id.clone(), steps.to_vec());
                    self.persist(&TwoPhaseLogRecord::Prepared { id, steps }, out);
                }
                MessageBody::new("prepared").with("seen", to_json(&seen))
            }
            Err(error) => MessageBody::new("refused")
                .with("code", error.code.number())
                .with("text", error.text),
        };
        out.send(&id.coordinator, vote.with("txn", id.number));
    }

    /// Participant: handles the decision on a transaction.
    fn end(&mut self, id: &TxnId, commit: bool, out: &mut Outbox) {
        if self.participant.end(id, commit) {
            let id = id.clone();
            self.persist(&TwoPhaseLogRecord::Ended { id, commit }, out);
        }
    }

    fn voted(
        &mut self,
        number: u64,
        participant: &NodeId,
        seen: Vec<ReadObservation>,
        out: &mut Outbox,
    ) {
        if let Some(txn) = self.coordinator.undecided.get_mut(&number) {
            txn.vote(participant, seen);
            self.decide(number, out);
        }
    }

    /// Commits when all have voted to commit. After that, no crash can undo it.
    fn decide(&mut self, number: u64, out: &mut Outbox) {
        let Some(txn) = self.coordinator.undecided.get(&number) else {
            return;
        };
        let early = self.bug == Some(Bug::CommitBeforeVotes);
        if txn.silent().any(|node| !early || txn.reads_at(node)) {
            return;
        }
        let Some(txn) = self.coordinator.undecided.remove(&number) else {
            return;
        };
        let mut parts: BTreeSet<NodeId> = txn.parts.keys().cloned().collect();
        if self.bug == Some(Bug::PartialCommit) {
            parts = parts.into_iter().take(1).collect();
        }
        if !parts.is_empty() {
            let record = TwoPhaseLogRecord::Decided {
                number,
                parts: parts.clone(),
            };
            self.persist(&record, out);
            self.coordinator.committed.insert(number, parts);
        }
        out.send(&txn.client, txn.reply());
        self.send_commit(number, out);
    }

    fn send_commit(&self, number: u64, out: &mut Outbox) {
        let waiting = self.coordinator.committed.get(&number);
        for node in waiting.into_iter().flatten() {
            out.send(node, MessageBody::new("commit").with("txn", number));
        }
    }

    /// Aborts a transaction that is not decided yet. It had no effect and never will.
    fn abort(&mut self, number: u64, error: &WireError, out: &mut Outbox) {
        let Some(txn) = self.coordinator.undecided.remove(&number) else {
            return;
        };
        for node in txn.parts.keys() {
            out.send(node, MessageBody::new("abort").with("txn", number));
        }
        out.send(&txn.client, error.body().in_reply(txn.msg_id));
    }

    /// Repeats messages without an answer, or aborts after the timeout.
    fn retry(&mut self, number: u64, now: Nanos, out: &mut Outbox) {
        if let Some(txn) = self.coordinator.undecided.get(&number) {
            if now >= txn.until {
                let error = WireError::new(ErrorCode::Abort, "not all participants answered");
                return self.abort(number, &error, out);
            }
            self.ask_to_prepare(number, out);
        } else if self.coordinator.committed.contains_key(&number) {
            self.send_commit(number, out);
        } else {
            return;
        }
        out.timer(now + ASK_AGAIN, number);
    }

    /// Participant: asks for the decision on old transactions, which is not its own.
    fn ask_for_decisions(&mut self, now: Nanos, out: &mut Outbox) {
        for (id, part) in &mut self.participant.prepared {
            if now >= part.since + DECISION_WAIT {
                part.since = now;
                out.send(
                    &id.coordinator,
                    MessageBody::new("inquire").with("txn", id.number),
                );
            }
        }
        out.timer(now + DECISION_WAIT, DECISION_TIMER);
    }

    /// Continues the transactions from before a restart.
    fn start(&mut self, now: Nanos, out: &mut Outbox) {
        self.starts += 1;
        out.persist(&TwoPhaseLogRecord::Started { times: self.starts });
        self.next = self.starts << 40;
        let numbers: Vec<u64> = self.coordinator.committed.keys().copied().collect();
        for number in numbers {
            out.timer(now, number);
        }
        self.ask_for_decisions(now, out);
    }

    fn compact_log(&mut self, out: &mut Outbox) {
        if self.records < RECORDS_MAX {
            return;
        }
        let participant = &self.participant;
        let started = TwoPhaseLogRecord::Started { times: self.starts };
        let held = participant
            .data
            .iter()
            .map(|(key, value)| TwoPhaseLogRecord::Held {
                key: key.clone(),
                value: value.clone(),
            });
        let committed =
            participant
                .committed
                .iter()
                .map(|(node, numbers)| TwoPhaseLogRecord::Committed {
                    coordinator: node.clone(),
                    numbers: numbers.clone(),
                });
        let prepared = participant
            .prepared
            .iter()
            .map(|(id, part)| TwoPhaseLogRecord::Prepared {
                id: id.clone(),
                steps: part.steps.clone(),
            });
        let decided =
            self.coordinator
                .committed
                .iter()
                .map(|(number, parts)| TwoPhaseLogRecord::Decided {
                    number: *number,
                    parts: parts.clone(),
                });
        let records = std::iter::once(started).chain(held).chain(committed);
        out.compact(records.chain(prepared).chain(decided));
        self.records = 0;
    }
}

impl Machine for TwoPhaseNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        self.records += 1;
        match serde_json::from_slice(record)? {
            TwoPhaseLogRecord::Started { times } => self.starts = times,
            TwoPhaseLogRecord::Prepared { id, steps } => {
                self.participant.add_prepared(id, steps, 0)
            }
            TwoPhaseLogRecord::Ended { id, commit } => drop(self.participant.end(&id, commit)),
            TwoPhaseLogRecord::Decided { number, parts } => {
                self.coordinator.committed.insert(number, parts);
            }
            TwoPhaseLogRecord::Forgotten { number } => {
                drop(self.coordinator.committed.remove(&number))
            }
            TwoPhaseLogRecord::Held { key, value } => {
                drop(self.participant.data.insert(key, value))
            }
            TwoPhaseLogRecord::Committed {
                coordinator,
                numbers,
            } => drop(self.participant.committed.insert(coordinator, numbers)),
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        self.heartbeat.step(&input, now, out);
        match input {
            Input::Start => self.start(now, out),
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                deliver(self, &message, is_peer, now, out, [Self::hear, Self::serve]);
            }
            Input::Timer(DECISION_TIMER) => self.ask_for_decisions(now, out),
            Input::Timer(HEARTBEAT_TIMER) | Input::Link { .. } => {}
            Input::Timer(number) => self.retry(number, now, out),
        }
        while let Some(message) = out.to_itself(&self.id) {
            self.hear(&message, now, out).unwrap_or_default();
        }
        self.compact_log(out);
    }

    fn status(&self, now: Nanos) -> Status {
        let mut others = self.nodes.iter();
        let down = others.find(|node| !self.is_alive(node, now));
        let prepared = self.participant.prepared.len();
        let detail = match down {
            Some(node) => format!("{node} does not answer; {prepared} transactions prepared"),
            None => format!("{prepared} transactions prepared"),
        };
        Status::new(down.is_none(), "participant", detail)
    }
}

#[derive(Clone, Debug)]
pub(super) struct UndecidedTransaction {
    pub(super) client: NodeId,
    pub(super) msg_id: Option<u64>,
    pub(super) statement: Statement,
    /// The participant of each step, by the steps' positions.
    pub(super) parts: BTreeMap<NodeId, Vec<usize>>,
    /// The participants that voted to commit, and what their steps found.
    pub(super) votes: BTreeMap<NodeId, Vec<ReadObservation>>,
    pub(super) until: Nanos,
}

impl UndecidedTransaction {
    pub(super) fn part(&self, participant: &NodeId) -> Vec<TransactionStep> {
        let places = self.parts.get(participant).into_iter().flatten();
        let steps = places.filter_map(|place| self.statement.steps.get(*place));
        steps.cloned().collect()
    }

    pub(super) fn vote(&mut self, participant: &NodeId, seen: Vec<ReadObservation>) {
        let places = self.parts.get(participant).map(Vec::len);
        if places == Some(seen.len()) {
            self.votes.entry(participant.clone()).or_insert(seen);
        }
    }

    pub(super) fn silent(&self) -> impl Iterator<Item = &NodeId> {
        let voted = |node: &&NodeId| !self.votes.contains_key(*node);
        self.parts.keys().filter(voted)
    }

    /// Whether a participant has a step whose result is in the client's answer.
    pub(super) fn reads_at(&self, participant: &NodeId) -> bool {
        let mut steps = self.part(participant).into_iter();
        steps.any(|step| {
            matches!(
                step,
                TransactionStep::Read { .. } | TransactionStep::Cas { .. }
            )
        })
    }

    pub(super) fn reply(&self) -> MessageBody {
        let mut seen = vec![ReadObservation::Nothing; self.statement.steps.len()];
        for (participant, places) in &self.parts {
            let votes = self.votes.get(participant).into_iter().flatten();
            for (place, vote) in places.iter().zip(votes) {
                if let Some(slot) = seen.get_mut(*place) {
                    slot.clone_from(vote);
                }
            }
        }
        self.statement.reply(&seen).in_reply(self.msg_id)
    }
}

/// The state of a coordinator. A transaction that is in neither table is presumed to have aborted.
#[derive(Debug, Default)]
pub(super) struct TwoPhaseCoordinator {
    pub(super) undecided: BTreeMap<u64, UndecidedTransaction>,
    /// Committed transactions, with the participants that have not acknowledged this.
    pub(super) committed: BTreeMap<u64, BTreeSet<NodeId>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TwoPhaseDecision {
    Open,
    Commit,
    Abort,
}

impl TwoPhaseCoordinator {
    pub(super) fn decision(&self, number: u64) -> TwoPhaseDecision {
        if self.committed.contains_key(&number) {
            TwoPhaseDecision::Commit
        } else if self.undecided.contains_key(&number) {
            TwoPhaseDecision::Open
        } else {
            TwoPhaseDecision::Abort
        }
    }

    /// A participant has executed a committed transaction. Returns whether it was the last one.
    pub(super) fn acknowledged(&mut self, number: u64, participant: &NodeId) -> bool {
        let Some(waiting) = self.committed.get_mut(&number) else {
            return false;
        };
        waiting.remove(participant);
        let all = waiting.is_empty();
        if all {
            self.committed.remove(&number);
        }
        all
    }
}
