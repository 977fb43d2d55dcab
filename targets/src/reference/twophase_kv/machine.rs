//! A node: a participant for its own keys, and the coordinator of its clients' transactions.

use std::collections::{BTreeMap, BTreeSet};

use const_fnv1a_hash::fnv1a_hash_str_64;
use serde::{Deserialize, Serialize};
use tribunal_results::{NodeId, ReadObservation, Scalar};

use super::Bug;
use super::participant::{CommittedTransactions, Participant, TxnId};
use crate::node::heartbeat::{HEARTBEAT_TIMER, Heartbeat};
use crate::node::wire::{ErrorCode, Message, MessageBody, WireError};
use crate::node::{HandlerResult, Input, MILLISECOND, Machine, Nanos, Outbox, Status, deliver};
use crate::reference::transaction::{Bank, Statement, TransactionStep, to_json};

const COORDINATED_MAX: usize = 1_000;
/// How long to wait for a reply before a message is retransmitted.
const RETRY_INTERVAL: Nanos = 60 * MILLISECOND;
/// The coordinator aborts a transaction that lacks votes after this time.
const VOTE_TIMEOUT: Nanos = 300 * MILLISECOND;
/// How long a prepared participant waits for the commit or abort decision before it asks the
/// coordinator for it.
const DECISION_WAIT: Nanos = 100 * MILLISECOND;
/// The id of the timer that checks for in-doubt transactions. Each transaction that this node
/// coordinates has a timer of its own, whose id is the transaction's number.
const DECISION_TIMER: u64 = u64::MAX - 1;
/// The log is compacted after this many records have been appended to it.
const RECORDS_MAX: usize = 20_000;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum TwoPhaseLogRecord {
    /// The number of starts of the node.
    Started { times: u64 },
    /// As a participant, this node voted to commit these steps.
    Prepared {
        id: TxnId,
        steps: Vec<TransactionStep>,
    },
    /// As a participant, this node learned whether the transaction commits or aborts.
    Ended { id: TxnId, commit: bool },
    /// As the coordinator, this node decided to commit the transaction, and must notify these
    /// participants.
    Decided {
        number: u64,
        parts: BTreeSet<NodeId>,
    },
    /// All participants have acknowledged the commit, so this node, as the coordinator, has
    /// forgotten the transaction.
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

    /// The participant that stores a key, chosen by the FNV-1a hash of its text.
    pub(super) fn key_owner(&self, key: &Scalar) -> Option<&NodeId> {
        let hash = fnv1a_hash_str_64(&key.to_string());
        let nodes = self.nodes.len().max(1) as u64;
        self.nodes.get(usize::try_from((hash >> 32) % nodes).ok()?)
    }

    fn is_alive(&self, node: &NodeId, now: Nanos) -> bool {
        *node == self.id || self.heartbeat.is_alive(node, now)
    }

    fn persist_record(&mut self, record: &TwoPhaseLogRecord, out: &mut Outbox) {
        if self.bug == Some(Bug::NoWal) {
            return;
        }
        self.records += 1;
        out.persist(record);
    }

    fn handle_peer(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let number = || body.field::<u64>("txn");
        let id = || {
            Ok::<TxnId, WireError>(TxnId {
                coordinator: src.clone(),
                number: number()?,
            })
        };
        match body.kind() {
            "prepare" => self.prepare_and_vote(
                &id()?,
                &body.field::<Vec<TransactionStep>>("steps")?,
                now,
                out,
            ),
            "prepared" => self.handle_vote(number()?, src, body.field("seen")?, out),
            "refused" => {
                let code = ErrorCode::from_number(body.field("code")?).unwrap_or(ErrorCode::Abort);
                let error = WireError::new(code, body.field::<String>("text")?);
                // A single no vote aborts the whole transaction.
                self.abort_transaction(number()?, &error, out);
            }
            "commit" => {
                let id = id()?;
                self.apply_decision(&id, true, out);
                // Acknowledge duplicates too, since the first acknowledgement may be lost.
                let done = MessageBody::new("committed").with("txn", id.number);
                out.send(src, done);
            }
            "abort" => self.apply_decision(&id()?, false, out),
            "committed" => {
                // Forget a commit only after every participant has logged it. Once it is forgotten,
                // a participant that asked for the decision would be told that the transaction
                // aborted (presumed abort).
                let number = number()?;
                if self.coordinator.record_ack(number, src) {
                    self.persist_record(&TwoPhaseLogRecord::Forgotten { number }, out);
                }
            }
            "inquire" => {
                let decision = match self.coordinator.decision_for(number()?) {
                    // The coordinator is still collecting votes, so send no reply. The participant
                    // will ask again.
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

    /// Phase 1: begins a client's transaction, and asks the owners of its keys to prepare.
    fn handle_client(&mut self, message: &Message, now: Nanos, out: &mut Outbox) -> HandlerResult {
        let Message { src, body, .. } = message;
        let statement = Statement::parse(body, self.bank)?;
        let open_count = self.coordinator.undecided.len() + self.coordinator.committed.len();
        if open_count >= COORDINATED_MAX {
            return Err(WireError::unavailable("too many open transactions"));
        }
        let mut parts: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, step) in statement.steps.iter().enumerate() {
            if let Some(owner) = self.key_owner(step.key()) {
                parts.entry(owner.clone()).or_default().push(index);
            }
        }
        if let Some(down) = parts.keys().find(|node| !self.is_alive(node, now)) {
            return Err(WireError::unavailable(format!(
                "participant {down} is unreachable"
            )));
        }
        let number = self.next;
        self.next += 1;
        let undecided = UndecidedTransaction {
            client: src.clone(),
            msg_id: body.msg_id(),
            statement,
            parts,
            votes: BTreeMap::new(),
            deadline: now + VOTE_TIMEOUT,
        };
        self.coordinator.undecided.insert(number, undecided);
        self.send_prepare(number, out);
        out.timer(now + RETRY_INTERVAL, number);
        self.try_commit(number, out);
        Ok(())
    }

    fn send_prepare(&self, txn_number: u64, out: &mut Outbox) {
        let Some(txn) = self.coordinator.undecided.get(&txn_number) else {
            return;
        };
        for node in txn.missing_voters() {
            let steps = to_json(&txn.steps_for(node));
            let body = MessageBody::new("prepare").with("txn", txn_number);
            out.send(node, body.with("steps", steps));
        }
    }

    /// As a participant, prepares the steps and sends the coordinator a yes vote, or a no vote if
    /// they cannot be prepared.
    fn prepare_and_vote(
        &mut self,
        id: &TxnId,
        steps: &[TransactionStep],
        now: Nanos,
        out: &mut Outbox,
    ) {
        let vote = match self.participant.prepare_transaction(id, steps, now) {
            Ok((seen, is_new)) => {
                if is_new {
                    // A yes vote gives up the right to abort, so the steps and their locks must
                    // survive a crash. The record is durable before the vote leaves.
                    let (id, steps) = (id.clone(), steps.to_vec());
                    self.persist_record(&TwoPhaseLogRecord::Prepared { id, steps }, out);
                }
                MessageBody::new("prepared").with("seen", to_json(&seen))
            }
            Err(error) => MessageBody::new("refused")
                .with("code", error.code.number())
                .with("text", error.text),
        };
        out.send(&id.coordinator, vote.with("txn", id.number));
    }

    /// Participant: commits or aborts a prepared transaction, and logs the decision.
    fn apply_decision(&mut self, id: &TxnId, commit: bool, out: &mut Outbox) {
        if self.participant.commit_or_abort(id, commit) {
            let id = id.clone();
            self.persist_record(&TwoPhaseLogRecord::Ended { id, commit }, out);
        }
    }

    fn handle_vote(
        &mut self,
        txn_number: u64,
        participant: &NodeId,
        seen: Vec<ReadObservation>,
        out: &mut Outbox,
    ) {
        if let Some(txn) = self.coordinator.undecided.get_mut(&txn_number) {
            txn.record_vote(participant, seen);
            self.try_commit(txn_number, out);
        }
    }

    /// Phase 2: commits once all participants have voted yes.
    fn try_commit(&mut self, number: u64, out: &mut Outbox) {
        let Some(txn) = self.coordinator.undecided.get(&number) else {
            return;
        };
        let commit_early = self.bug == Some(Bug::CommitBeforeVotes);
        if txn
            .missing_voters()
            .any(|node| !commit_early || txn.has_reads_at(node))
        {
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
            // The commit point. This record is durable before the client or any participant learns
            // the decision, so no crash can undo it.
            let record = TwoPhaseLogRecord::Decided {
                number,
                parts: parts.clone(),
            };
            self.persist_record(&record, out);
            self.coordinator.committed.insert(number, parts);
        }
        out.send(&txn.client, txn.client_reply());
        self.send_commit(number, out);
    }

    fn send_commit(&self, txn_number: u64, out: &mut Outbox) {
        let waiting = self.coordinator.committed.get(&txn_number);
        for node in waiting.into_iter().flatten() {
            out.send(node, MessageBody::new("commit").with("txn", txn_number));
        }
    }

    /// Coordinator: aborts an undecided transaction, and notifies its participants and its client.
    fn abort_transaction(&mut self, number: u64, error: &WireError, out: &mut Outbox) {
        let Some(txn) = self.coordinator.undecided.remove(&number) else {
            return;
        };
        // Presumed abort: the abort is neither logged nor retransmitted. A participant that misses
        // this message asks for the decision later, and is told that an unknown transaction
        // aborted.
        for node in txn.parts.keys() {
            out.send(node, MessageBody::new("abort").with("txn", number));
        }
        out.send(&txn.client, error.body().in_reply(txn.msg_id));
    }

    /// Retransmits unanswered messages, or aborts if the votes have timed out.
    fn retry_or_abort(&mut self, number: u64, now: Nanos, out: &mut Outbox) {
        if let Some(txn) = self.coordinator.undecided.get(&number) {
            if now >= txn.deadline {
                let error = WireError::new(
                    ErrorCode::Abort,
                    "timed out waiting for the participants' votes",
                );
                return self.abort_transaction(number, &error, out);
            }
            self.send_prepare(number, out);
        } else if self.coordinator.committed.contains_key(&number) {
            self.send_commit(number, out);
        } else {
            return;
        }
        out.timer(now + RETRY_INTERVAL, number);
    }

    /// Participant: asks the coordinators about transactions that have been in doubt for a while. A
    /// prepared participant must never decide alone, which is why two-phase commit blocks.
    fn inquire_in_doubt(&mut self, now: Nanos, out: &mut Outbox) {
        for (id, txn) in &mut self.participant.prepared {
            if now >= txn.since + DECISION_WAIT {
                txn.since = now;
                out.send(
                    &id.coordinator,
                    MessageBody::new("inquire").with("txn", id.number),
                );
            }
        }
        out.timer(now + DECISION_WAIT, DECISION_TIMER);
    }

    /// Resumes the transactions from before a restart.
    fn start_node(&mut self, now: Nanos, out: &mut Outbox) {
        self.starts += 1;
        out.persist(&TwoPhaseLogRecord::Started { times: self.starts });
        // Transaction numbers must not repeat, or an old vote could count for a new transaction.
        self.next = self.starts << 40;
        // Resend logged commits. Undecided transactions were not logged, and so count as aborted.
        let numbers: Vec<u64> = self.coordinator.committed.keys().copied().collect();
        for number in numbers {
            out.timer(now, number);
        }
        self.inquire_in_doubt(now, out);
    }

    fn compact_log_if_due(&mut self, out: &mut Outbox) {
        if self.records < RECORDS_MAX {
            return;
        }
        let participant = &self.participant;
        let started = TwoPhaseLogRecord::Started { times: self.starts };
        let values = participant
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
            .map(|(id, txn)| TwoPhaseLogRecord::Prepared {
                id: id.clone(),
                steps: txn.steps.clone(),
            });
        let decided =
            self.coordinator
                .committed
                .iter()
                .map(|(number, parts)| TwoPhaseLogRecord::Decided {
                    number: *number,
                    parts: parts.clone(),
                });
        let records = std::iter::once(started).chain(values).chain(committed);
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
                // Take the locks again: the transaction is in doubt until its decision arrives.
                self.participant.lock_and_mark_prepared(id, steps, 0)
            }
            TwoPhaseLogRecord::Ended { id, commit } => {
                self.participant.commit_or_abort(&id, commit);
            }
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
            Input::Start => self.start_node(now, out),
            Input::Message(message) => {
                let is_peer = self.nodes.contains(&message.src);
                let handlers = [Self::handle_peer, Self::handle_client];
                deliver(self, &message, is_peer, now, out, handlers);
            }
            Input::Timer(DECISION_TIMER) => self.inquire_in_doubt(now, out),
            Input::Timer(HEARTBEAT_TIMER) | Input::Link { .. } => {}
            Input::Timer(number) => self.retry_or_abort(number, now, out),
        }
        // The coordinator may be a participant too; deliver those messages without the network.
        while let Some(message) = out.to_itself(&self.id) {
            self.handle_peer(&message, now, out).unwrap_or_default();
        }
        self.compact_log_if_due(out);
    }

    fn status(&self, now: Nanos) -> Status {
        let mut others = self.nodes.iter();
        let down = others.find(|node| !self.is_alive(node, now));
        let prepared = self.participant.prepared.len();
        let detail = match down {
            Some(node) => format!("{node} is unreachable; {prepared} transactions prepared"),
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
    /// For each participant, the indices of the transaction's steps whose keys it stores.
    pub(super) parts: BTreeMap<NodeId, Vec<usize>>,
    /// The participants that voted yes, with the values that their steps observed.
    pub(super) votes: BTreeMap<NodeId, Vec<ReadObservation>>,
    pub(super) deadline: Nanos,
}

impl UndecidedTransaction {
    pub(super) fn steps_for(&self, participant: &NodeId) -> Vec<TransactionStep> {
        let indices = self.parts.get(participant).into_iter().flatten();
        let steps = indices.filter_map(|index| self.statement.steps.get(*index));
        steps.cloned().collect()
    }

    pub(super) fn record_vote(&mut self, participant: &NodeId, seen: Vec<ReadObservation>) {
        let indices = self.parts.get(participant).map(Vec::len);
        if indices == Some(seen.len()) {
            self.votes.entry(participant.clone()).or_insert(seen);
        }
    }

    pub(super) fn missing_voters(&self) -> impl Iterator<Item = &NodeId> {
        let has_not_voted = |node: &&NodeId| !self.votes.contains_key(*node);
        self.parts.keys().filter(has_not_voted)
    }

    /// Whether the participant has a read or compare-and-set step, whose result the client needs.
    pub(super) fn has_reads_at(&self, participant: &NodeId) -> bool {
        let mut steps = self.steps_for(participant).into_iter();
        steps.any(|step| {
            matches!(
                step,
                TransactionStep::Read { .. } | TransactionStep::Cas { .. }
            )
        })
    }

    pub(super) fn client_reply(&self) -> MessageBody {
        let mut seen = vec![ReadObservation::Nothing; self.statement.steps.len()];
        for (participant, indices) in &self.parts {
            let votes = self.votes.get(participant).into_iter().flatten();
            for (index, vote) in indices.iter().zip(votes) {
                if let Some(slot) = seen.get_mut(*index) {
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
    /// Committed transactions, with the participants that have not acknowledged the commit.
    pub(super) committed: BTreeMap<u64, BTreeSet<NodeId>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TwoPhaseDecision {
    Open,
    Commit,
    Abort,
}

impl TwoPhaseCoordinator {
    pub(super) fn decision_for(&self, txn_number: u64) -> TwoPhaseDecision {
        if self.committed.contains_key(&txn_number) {
            TwoPhaseDecision::Commit
        } else if self.undecided.contains_key(&txn_number) {
            TwoPhaseDecision::Open
        } else {
            TwoPhaseDecision::Abort
        }
    }

    /// Records a participant's acknowledgement of a commit. Returns whether it was the last one.
    pub(super) fn record_ack(&mut self, number: u64, participant: &NodeId) -> bool {
        let Some(waiting) = self.committed.get_mut(&number) else {
            return false;
        };
        waiting.remove(participant);
        let is_complete = waiting.is_empty();
        if is_complete {
            self.committed.remove(&number);
        }
        is_complete
    }
}
