//! Runs the transactions of a node's clients step by step, under the configured isolation level.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::{NodeId, ReadObservation, Scalar};

use super::primary::{CommitRequest, VersionedStore, WriteSet};
use super::{Bug, Options};
use crate::node::wire::{ErrorCode, MessageBody, WireError};
use crate::node::{MILLISECOND, Nanos, Outbox};
use crate::reference::transaction::{Bank, Statement, TransactionStep};

/// The value that a transaction step reads, and the database version at which it was read.
type VersionedObservation = (ReadObservation, u64);

const OPEN_MAX: usize = 1_000;
/// How long to wait before a commit request is sent again.
const RETRY_INTERVAL: Nanos = 60 * MILLISECOND;
const TXN_TIMEOUT: Nanos = 5_000 * MILLISECOND;

#[derive(Debug)]
pub(super) struct LocalTransactions {
    pub(super) versions: VersionedStore,
    open: BTreeMap<u64, OpenTransaction>,
    next: u64,
    rules: IsolationRules,
    step_time: Nanos,
    bank: Bank,
    bug: Option<Bug>,
}

impl LocalTransactions {
    pub(super) fn new(options: &Options, bug: Option<Bug>) -> Self {
        Self {
            versions: VersionedStore::default(),
            open: BTreeMap::new(),
            next: 0,
            rules: options.level.rules(),
            step_time: options.step_ms * MILLISECOND,
            bank: options.bank(),
            bug,
        }
    }

    pub(super) const fn set_next_number(&mut self, txn_number: u64) {
        self.next = txn_number;
    }

    /// Opens a transaction for a client's request, on the newest local version. Returns its number.
    pub(super) fn begin_transaction(
        &mut self,
        client: &NodeId,
        body: &MessageBody,
        can_reach_primary: bool,
        now: Nanos,
    ) -> Result<u64, WireError> {
        let statement = Statement::parse(body, self.bank)?;
        let from = (client.clone(), body.msg_id());
        let open = OpenTransaction::new(from, statement, self.versions.newest, now + TXN_TIMEOUT);
        if self.open.len() >= OPEN_MAX {
            return Err(WireError::unavailable("too many open transactions"));
        }
        if self.needs_certification(&open) && !can_reach_primary {
            return Err(WireError::unavailable("the primary is unreachable"));
        }
        let number = self.next;
        self.next += 1;
        self.open.insert(number, open);
        Ok(number)
    }

    /// Whether the transaction needs the primary to commit.
    fn needs_certification(&self, open: &OpenTransaction) -> bool {
        open.has_writes() || self.rules.certifies_reads
    }

    /// Runs the next step of a transaction. Returns the commit request to send to the primary, if
    /// any.
    pub(super) fn run_next_step(
        &mut self,
        txn_number: u64,
        now: Nanos,
        out: &mut Outbox,
    ) -> Option<CommitRequest> {
        let open = self.open.get(&txn_number)?;
        let step = match open.phase {
            phase if now >= open.deadline => {
                // An abort is definite only before certification. Once the primary has the request
                // it may still commit, so the client gets no reply.
                if matches!(phase, TransactionPhase::Step(_)) {
                    self.abort_transaction(
                        txn_number,
                        &WireError::new(ErrorCode::Abort, "the transaction timed out"),
                        out,
                    );
                }
                self.open.remove(&txn_number);
                return None;
            }
            TransactionPhase::Step(step) => step,
            TransactionPhase::Certifying => return self.start_certification(txn_number, now, out),
            TransactionPhase::Committed(_) => {
                out.timer(now + RETRY_INTERVAL, txn_number);
                return None;
            }
        };
        if let Some(step) = open.statement.steps.get(step).cloned()
            && let Err(error) = self.execute_step(txn_number, &step)
        {
            self.abort_transaction(txn_number, &error, out);
            return None;
        }
        let open = self.open.get_mut(&txn_number)?;
        open.phase = TransactionPhase::Step(step + 1);
        if step + 1 < open.statement.steps.len() {
            out.timer(now + self.step_time, txn_number);
            return None;
        }
        let open = self.open.get(&txn_number)?;
        if self.needs_certification(open) {
            return self.start_certification(txn_number, now, out);
        }
        // Below strict serializability, a read-only transaction commits locally.
        self.reply_and_close(txn_number, out);
        None
    }

    /// Marks a transaction as certifying and sets its retry timer. Returns the request for the
    /// primary.
    fn start_certification(
        &mut self,
        txn_number: u64,
        now: Nanos,
        out: &mut Outbox,
    ) -> Option<CommitRequest> {
        let open = self.open.get_mut(&txn_number)?;
        open.phase = TransactionPhase::Certifying;
        out.timer(now + RETRY_INTERVAL, txn_number);
        Some(open.commit_request(txn_number, self.bug))
    }

    fn execute_step(&mut self, txn_number: u64, step: &TransactionStep) -> Result<(), WireError> {
        let observed = self.observe_key_for_step(txn_number, step)?;
        let (rules, bug) = (self.rules, self.bug);
        if let Some(open) = self.open.get_mut(&txn_number) {
            open.execute_step(step, observed, rules, bug);
        }
        Ok(())
    }

    /// Returns the value of the step's key as transaction `txn_number` sees it under the isolation
    /// level, and the database version that was read. Fails if the step would be a dirty write.
    fn observe_key_for_step(
        &self,
        txn_number: u64,
        step: &TransactionStep,
    ) -> Result<VersionedObservation, WireError> {
        let (key, newest) = (step.key(), self.versions.newest);
        let dirty = self.rules.dirty || self.bug == Some(Bug::DirtyRead);
        let dirty_value = dirty
            .then(|| self.uncommitted_write(txn_number, key))
            .flatten();
        if let Some(observed) = dirty_value {
            // Even read uncommitted forbids dirty writes (Adya's G0).
            if step.writes() && self.rules.dirty {
                let text = format!("{key} has an uncommitted write by another transaction");
                return Err(WireError::new(ErrorCode::TxnConflict, text));
            }
            return Ok(observed);
        }
        let open = self.open.get(&txn_number);
        let snapshot = open.filter(|open| {
            let fractured = self.bug == Some(Bug::FracturedRead) && !open.has_writes();
            self.rules.snapshot && !fractured
        });
        // Snapshot levels read the version at which the transaction began. Weaker levels read the
        // newest version at each step.
        let version = snapshot.map_or(newest, |open| open.snapshot);
        Ok((self.versions.value_at(key, version), version))
    }

    /// Returns an uncommitted value of `key` that a transaction other than `txn_number` has written
    /// at this node, together with the newest database version.
    fn uncommitted_write(&self, txn_number: u64, key: &Scalar) -> Option<VersionedObservation> {
        let mut others = self.open.iter().filter(|(other, _)| **other != txn_number);
        let value = others.find_map(|(_, open)| open.own_writes.get(key))?;
        Some((value.clone(), self.versions.newest))
    }

    pub(super) fn mark_committed(&mut self, txn_number: u64, version: u64, out: &mut Outbox) {
        if let Some(open) = self.open.get_mut(&txn_number)
            && open.phase == TransactionPhase::Certifying
        {
            // Reply only once this replica has the version, so that the client's next transaction
            // here sees its own writes.
            open.phase = TransactionPhase::Committed(version);
            self.acknowledge_commits(out);
        }
    }

    /// Aborts a transaction with a definite error, unless it has already committed.
    pub(super) fn abort_transaction(
        &mut self,
        txn_number: u64,
        error: &WireError,
        out: &mut Outbox,
    ) {
        if let Some(TransactionPhase::Committed(_)) =
            self.open.get(&txn_number).map(|open| open.phase)
        {
            return;
        }
        if let Some(open) = self.open.remove(&txn_number) {
            out.send(&open.client, error.body().in_reply(open.msg_id));
        }
    }

    /// Applies the commits that follow version `after`, skipping duplicates and stopping at a gap.
    /// Returns the newest version.
    pub(super) fn apply_commits(
        &mut self,
        after: u64,
        commits: &[WriteSet],
        out: &mut Outbox,
    ) -> u64 {
        let open = self.open.values();
        let running = open.filter(|o| matches!(o.phase, TransactionPhase::Step(_)));
        // Old versions must be kept while a running transaction's snapshot can read them.
        let oldest = running.map(|open| open.snapshot).min();
        for (offset, writes) in (1..).zip(commits) {
            let version = after.saturating_add(offset);
            if version == self.versions.newest + 1 {
                self.versions
                    .apply_commit(writes, oldest.unwrap_or(version));
            }
        }
        self.acknowledge_commits(out);
        self.versions.newest
    }

    /// Replies to the committed transactions whose version has reached this replica.
    fn acknowledge_commits(&mut self, out: &mut Outbox) {
        let newest = self.versions.newest;
        let is_applied =
            |phase| matches!(phase, TransactionPhase::Committed(version) if version <= newest);
        let due = self.open.iter().filter(|(_, open)| is_applied(open.phase));
        let due: Vec<u64> = due.map(|(txn_number, _)| *txn_number).collect();
        for txn_number in due {
            self.reply_and_close(txn_number, out);
        }
    }

    fn reply_and_close(&mut self, txn_number: u64, out: &mut Outbox) {
        if let Some(open) = self.open.remove(&txn_number) {
            let reply = open.statement.reply(&open.seen);
            out.send(&open.client, reply.in_reply(open.msg_id));
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransactionPhase {
    Step(usize),
    /// The primary has been asked to commit the transaction.
    Certifying,
    /// The transaction committed as this version, which has not reached this node yet.
    Committed(u64),
}

#[derive(Clone, Debug)]
pub(super) struct OpenTransaction {
    pub(super) client: NodeId,
    pub(super) msg_id: Option<u64>,
    pub(super) statement: Statement,
    pub(super) phase: TransactionPhase,
    pub(super) snapshot: u64,
    /// The value that each executed step observed.
    pub(super) seen: Vec<ReadObservation>,
    /// The transaction's uncommitted writes.
    pub(super) own_writes: BTreeMap<Scalar, ReadObservation>,
    /// For each written key, the version at which the transaction first wrote it.
    first_write_versions: BTreeMap<Scalar, u64>,
    /// Keys to check for conflicts at commit, each with a database version. The commit fails if
    /// another transaction has written the key after that version.
    unchanged: BTreeMap<Scalar, u64>,
    pub(super) deadline: Nanos,
}

impl OpenTransaction {
    pub(super) fn new(
        (client, msg_id): (NodeId, Option<u64>),
        statement: Statement,
        snapshot: u64,
        deadline: Nanos,
    ) -> Self {
        Self {
            client,
            msg_id,
            statement,
            phase: TransactionPhase::Step(0),
            snapshot,
            seen: Vec::new(),
            own_writes: BTreeMap::new(),
            first_write_versions: BTreeMap::new(),
            unchanged: BTreeMap::new(),
            deadline,
        }
    }

    pub(super) fn has_writes(&self) -> bool {
        self.statement.steps.iter().any(TransactionStep::writes)
    }

    /// Executes a step, given the key's value and the version at which it was read. If the step's
    /// precondition (such as the expected value of a compare-and-set) does not hold, no error is
    /// reported, since the value may be stale. The primary evaluates the precondition at commit.
    pub(super) fn execute_step(
        &mut self,
        step: &TransactionStep,
        (value, version): (ReadObservation, u64),
        rules: IsolationRules,
        bug: Option<Bug>,
    ) {
        let key = step.key();
        let own_value = self.own_writes.get(key).cloned();
        // A transaction that reads its own write (say, a list it appended to) exposes which version
        // it built on. So the primary must check that key for conflicts at every isolation level.
        let reads_own_write = own_value.is_some() && step.reads();
        let is_checked = match step.writes() {
            true => rules.checks_writes && bug != Some(Bug::LostUpdate),
            false => rules.checks_reads && bug != Some(Bug::WriteSkew),
        };
        let first_write = self.first_write_versions.get(key).copied();
        if is_checked || reads_own_write {
            let base = first_write.unwrap_or(version);
            self.unchanged.entry(key.clone()).or_insert(base);
        }
        let value = own_value.unwrap_or(value);
        if step.writes() {
            self.first_write_versions
                .entry(key.clone())
                .or_insert(version);
            let updated = step.applied(&value).unwrap_or_else(|_| value.clone());
            self.own_writes.insert(key.clone(), updated);
        }
        self.seen.push(value);
    }

    pub(super) fn commit_request(&self, txn: u64, bug: Option<Bug>) -> CommitRequest {
        let steps = self.statement.steps.iter().filter(|step| step.writes());
        // With the planted bug `lost-update`, keys that the transaction writes are not checked for
        // conflicts.
        let is_checked =
            |key: &Scalar| bug != Some(Bug::LostUpdate) || !self.own_writes.contains_key(key);
        let unchanged = self.unchanged.iter().filter(|(key, _)| is_checked(key));
        CommitRequest {
            txn,
            unchanged: unchanged.map(|(key, at)| (key.clone(), *at)).collect(),
            steps: steps.cloned().collect(),
        }
    }
}

/// The isolation levels, from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum DatabaseIsolation {
    ReadUncommitted,
    ReadCommitted,
    ReadAtomic,
    SnapshotIsolation,
    Serializable,
    StrictSerializable,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct IsolationRules {
    /// All reads see the version at which the transaction began, not the newest one.
    pub(super) snapshot: bool,
    /// Reads see uncommitted writes of other transactions at the node.
    pub(super) dirty: bool,
    /// Certification fails if another transaction changed a key that was read. Prevents write skew.
    pub(super) checks_reads: bool,
    /// Certification fails if another transaction changed a key that is written (first committer
    /// wins). Prevents lost updates.
    pub(super) checks_writes: bool,
    /// Read-only transactions are certified too, so that they never return a stale snapshot.
    pub(super) certifies_reads: bool,
}

impl DatabaseIsolation {
    pub(super) fn rules(self) -> IsolationRules {
        IsolationRules {
            snapshot: self >= Self::ReadAtomic,
            dirty: self == Self::ReadUncommitted,
            checks_reads: self >= Self::Serializable,
            // Read uncommitted checks writes too. Otherwise two transactions could each see the
            // other's writes, and those writes would have no order. A lock-based store prevents
            // this with long write locks.
            checks_writes: self >= Self::SnapshotIsolation || self == Self::ReadUncommitted,
            certifies_reads: self == Self::StrictSerializable,
        }
    }
}
