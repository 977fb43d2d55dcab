//! A participant: the keys of one node, their locks, and prepared transactions.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tribunal_results::{NodeId, ReadObservation, Scalar};

use crate::node::Nanos;
use crate::node::wire::{ErrorCode, WireError};
use crate::reference::transaction::TransactionStep;

const PREPARED_MAX: usize = 10_000;
const KEYS_MAX: usize = 1_000_000;
/// How many committed transaction numbers are remembered per coordinator, to detect delayed
/// `prepare` messages.
const COMMITTED_MAX: usize = 1_000;

/// Identifies a transaction by its coordinator and its number there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct TxnId {
    pub(super) coordinator: NodeId,
    pub(super) number: u64,
}

#[derive(Clone, Debug)]
pub(super) struct PreparedTransaction {
    pub(super) steps: Vec<TransactionStep>,
    /// When the transaction was prepared, or when its coordinator was last asked for the decision.
    pub(super) since: Nanos,
}

/// The lock of a key: one writer, or any number of readers.
#[derive(Clone, Debug, Default)]
struct KeyLock {
    writer: Option<TxnId>,
    readers: BTreeSet<TxnId>,
}

/// The transactions of one coordinator that have committed here. They are remembered so that a
/// delayed `prepare` message does not execute them again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CommittedTransactions {
    /// Transactions up to this number are no longer remembered individually, and any `prepare` for
    /// them is rejected.
    floor: u64,
    numbers: BTreeSet<u64>,
}

impl CommittedTransactions {
    fn contains(&self, txn_number: u64) -> bool {
        txn_number <= self.floor || self.numbers.contains(&txn_number)
    }

    fn mark_committed(&mut self, txn_number: u64) {
        self.numbers.insert(txn_number);
        if self.numbers.len() > COMMITTED_MAX {
            self.floor = self.numbers.pop_first().unwrap_or(self.floor);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Participant {
    pub(super) data: BTreeMap<Scalar, ReadObservation>,
    pub(super) prepared: BTreeMap<TxnId, PreparedTransaction>,
    pub(super) committed: BTreeMap<NodeId, CommittedTransactions>,
    locks: BTreeMap<Scalar, KeyLock>,
    /// Planted bug: reads ignore locks and see prepared writes.
    dirty_reads: bool,
}

impl Participant {
    pub(super) fn new(dirty_reads: bool) -> Self {
        Self {
            dirty_reads,
            ..Self::default()
        }
    }

    /// Locks a transaction's keys and runs its steps without applying them. Returns the value that
    /// each step observed, and whether the transaction is new. Locks are held until
    /// [`commit_or_abort`](Self::commit_or_abort). After an error, the transaction must abort.
    pub(super) fn prepare_transaction(
        &mut self,
        id: &TxnId,
        steps: &[TransactionStep],
        now: Nanos,
    ) -> Result<(Vec<ReadObservation>, bool), WireError> {
        // A retransmitted `prepare` gets the same vote: the locks have kept the values unchanged.
        if let Some(txn) = self.prepared.get(id) {
            return Ok((self.evaluate_steps(&txn.steps)?.0, false));
        }
        // A delayed `prepare` must not run a committed transaction a second time.
        let committed = self.committed.get(&id.coordinator);
        if committed.is_some_and(|committed| committed.contains(id.number)) {
            return Err(conflict_error("the transaction has already completed"));
        }
        // No-wait locking: vote no instead of waiting, so there are no deadlocks.
        if let Some(step) = steps.iter().find(|step| self.has_lock_conflict(step)) {
            return Err(conflict_error(&format!("{} is locked", step.key())));
        }
        if self.prepared.len() >= PREPARED_MAX || self.data.len() >= KEYS_MAX {
            return Err(conflict_error(
                "the limit on keys or on in-doubt transactions is reached",
            ));
        }
        let (seen, _) = self.evaluate_steps(steps)?;
        self.lock_and_mark_prepared(id.clone(), steps.to_vec(), now);
        Ok((seen, true))
    }

    pub(super) fn lock_and_mark_prepared(
        &mut self,
        id: TxnId,
        steps: Vec<TransactionStep>,
        now: Nanos,
    ) {
        for step in &steps {
            let dirty = self.dirty_reads && !step.writes();
            let lock = self.locks.entry(step.key().clone()).or_default();
            match step.writes() {
                true => lock.writer = Some(id.clone()),
                false if dirty => {}
                false => drop(lock.readers.insert(id.clone())),
            }
        }
        self.prepared
            .insert(id, PreparedTransaction { steps, since: now });
    }

    /// Commits or aborts a transaction. Returns whether it was prepared here.
    pub(super) fn commit_or_abort(&mut self, id: &TxnId, commit: bool) -> bool {
        let Some(txn) = self.prepared.remove(id) else {
            return false;
        };
        if commit {
            // The steps succeeded under the same locks before, so none fails now.
            if let Ok((_, changed)) = self.evaluate_steps(&txn.steps) {
                self.data.extend(changed);
            }
            let committed = self.committed.entry(id.coordinator.clone());
            committed.or_default().mark_committed(id.number);
        }
        // Strict two-phase locking: locks are released only after the decision.
        for step in &txn.steps {
            self.unlock_key(step.key(), id);
        }
        true
    }

    fn unlock_key(&mut self, key: &Scalar, id: &TxnId) {
        let Some(lock) = self.locks.get_mut(key) else {
            return;
        };
        lock.readers.remove(id);
        lock.writer.take_if(|writer| writer == id);
        if lock.readers.is_empty() && lock.writer.is_none() {
            self.locks.remove(key);
        }
    }

    fn has_lock_conflict(&self, step: &TransactionStep) -> bool {
        let Some(lock) = self.locks.get(step.key()) else {
            return false;
        };
        match step.writes() {
            true => lock.writer.is_some() || !lock.readers.is_empty(),
            false if self.dirty_reads => false,
            false => lock.writer.is_some(),
        }
    }

    /// Runs steps without changing the store. Returns the value that each observed, and the new
    /// values of written keys.
    fn evaluate_steps(
        &self,
        steps: &[TransactionStep],
    ) -> Result<(Vec<ReadObservation>, BTreeMap<Scalar, ReadObservation>), WireError> {
        let mut changed: BTreeMap<Scalar, ReadObservation> = BTreeMap::new();
        let mut seen = Vec::with_capacity(steps.len());
        for step in steps {
            let value = match changed.get(step.key()) {
                Some(value) => value.clone(),
                None => self.current_value(step),
            };
            if step.writes() {
                changed.insert(step.key().clone(), step.applied(&value)?);
            }
            seen.push(value);
        }
        Ok((seen, changed))
    }

    fn current_value(&self, step: &TransactionStep) -> ReadObservation {
        let mut value = self.data.get(step.key()).cloned().unwrap_or_default();
        if !step.writes() && self.dirty_reads {
            let writer = self.locks.get(step.key()).and_then(|l| l.writer.as_ref());
            let txn = writer.and_then(|writer| self.prepared.get(writer));
            let steps = txn.into_iter().flat_map(|txn| &txn.steps);
            for other in steps.filter(|other| other.key() == step.key()) {
                value = other.applied(&value).unwrap_or(value);
            }
        }
        value
    }
}

fn conflict_error(reason: &str) -> WireError {
    WireError::new(ErrorCode::TxnConflict, reason)
}
