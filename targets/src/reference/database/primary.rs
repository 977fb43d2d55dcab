//! The primary: certifies and orders commits, and tracks the members of the database.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tribunal_results::{NodeId, ReadObservation, Scalar};

use crate::node::wire::{ErrorCode, WireError};
use crate::reference::transaction::TransactionStep;

/// The maximum number of commits. All are kept, for nodes that join late.
const COMMITS_MAX: usize = 1_000_000;
const KEYS_MAX: usize = 1_000_000;
/// The maximum size of one commit, in bytes. A message with several commits also takes no further
/// commits once it reaches this size.
const COMMIT_BYTES_MAX: usize = 256 * 1024;
/// How many transaction outcomes are remembered for each node, to answer retries.
const OUTCOMES_MAX: usize = 10_000;
const BATCH_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct CommitRequest {
    /// The transaction's number at its node.
    pub(super) txn: u64,
    /// Keys to check for conflicts, each with a database version. The commit fails if another
    /// transaction has written the key after that version.
    pub(super) unchanged: Vec<(Scalar, u64)>,
    pub(super) steps: Vec<TransactionStep>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommitOutcome {
    Committed(u64),
    Refused,
}

pub(super) enum CommitDecision {
    /// The transaction needs no new version. Either it committed earlier, as this version, or it is
    /// read-only and this is the newest version.
    Committed(u64),
    /// The transaction commits with these writes, once they are durable.
    Commits(WriteSet),
    /// The transaction is aborted with this error. The flag is true if the abort must be logged,
    /// because a retransmitted request could otherwise commit.
    Refused(WireError, bool),
    /// The transaction completed so long ago that its outcome is no longer known.
    Forgotten,
}

#[derive(Debug, Default)]
pub(super) struct DatabasePrimary {
    pub(super) members: BTreeSet<NodeId>,
    /// For each version: the node and number of its transaction, and its writes.
    commits: Vec<(NodeId, u64, WriteSet)>,
    outcomes: BTreeMap<NodeId, BTreeMap<u64, CommitOutcome>>,
    /// For each node, the transaction number up to which outcomes are no longer remembered.
    forgotten_up_to: BTreeMap<NodeId, u64>,
}

impl DatabasePrimary {
    pub(super) fn new(members: impl Iterator<Item = NodeId>) -> Self {
        Self {
            members: members.collect(),
            ..Self::default()
        }
    }

    /// Decides whether a transaction may commit. Changes no state: the caller records the decision.
    pub(super) fn certify_request(
        &self,
        node: &NodeId,
        request: &CommitRequest,
        store: &VersionedStore,
    ) -> CommitDecision {
        // Requests are retransmitted. Repeating the first decision keeps a transaction from
        // committing twice, or after its client saw an abort.
        let outcome = self.outcomes.get(node).and_then(|e| e.get(&request.txn));
        match outcome {
            Some(CommitOutcome::Committed(version)) => return CommitDecision::Committed(*version),
            Some(CommitOutcome::Refused) => {
                return CommitDecision::Refused(
                    conflict_error("the transaction was already aborted"),
                    false,
                );
            }
            None if self.forgotten_up_to.get(node) >= Some(&request.txn) => {
                return CommitDecision::Forgotten;
            }
            None => {}
        }
        if !self.members.contains(node) {
            let error = WireError::unavailable(format!("{node} is not a database member"));
            return CommitDecision::Refused(error, true);
        }
        // Validation (Kung and Robinson): abort if a key to be checked has been written since the
        // given version. Versions only increase, so a retransmitted request fails as well, and the
        // abort need not be logged.
        let changed = |(key, version): &&(Scalar, u64)| store.last_write_version(key) > *version;
        if let Some((key, _)) = request.unchanged.iter().find(changed) {
            return CommitDecision::Refused(
                conflict_error(&format!("{key} was changed by a concurrent transaction")),
                false,
            );
        }
        if request.steps.is_empty() {
            return CommitDecision::Committed(store.newest);
        }
        match self.compute_write_set(request, store) {
            Ok(writes) => CommitDecision::Commits(writes),
            Err(error) => CommitDecision::Refused(error, true),
        }
    }

    fn compute_write_set(
        &self,
        request: &CommitRequest,
        store: &VersionedStore,
    ) -> Result<WriteSet, WireError> {
        let mut writes: BTreeMap<Scalar, _> = BTreeMap::new();
        // Steps run on the newest values, so appends and transfers never overwrite a concurrent
        // commit.
        for step in &request.steps {
            let value = writes.get(step.key()).cloned();
            let value = value.unwrap_or_else(|| store.value_at(step.key(), store.newest));
            writes.insert(step.key().clone(), step.applied(&value)?);
        }
        let writes = WriteSet(writes.into_iter().collect());
        let full = self.commits.len() >= COMMITS_MAX || store.key_count() >= KEYS_MAX;
        if full || encoded_size(&writes) > COMMIT_BYTES_MAX {
            return Err(WireError::unavailable(
                "the database is full or the transaction is too large",
            ));
        }
        Ok(writes)
    }

    /// Appends a commit, and returns the version that it creates.
    pub(super) fn record_commit(&mut self, node: NodeId, txn: u64, writes: WriteSet) -> u64 {
        self.commits.push((node.clone(), txn, writes));
        let version = self.commits.len() as u64;
        self.record_outcome(node, txn, CommitOutcome::Committed(version));
        version
    }

    pub(super) fn record_refusal(&mut self, node: NodeId, txn: u64) {
        self.record_outcome(node, txn, CommitOutcome::Refused);
    }

    fn record_outcome(&mut self, node: NodeId, txn: u64, outcome: CommitOutcome) {
        let outcomes = self.outcomes.entry(node.clone()).or_default();
        outcomes.insert(txn, outcome);
        if outcomes.len() > OUTCOMES_MAX
            && let Some((oldest, _)) = outcomes.pop_first()
        {
            self.forgotten_up_to.insert(node, oldest);
        }
    }

    /// Lists the decided transactions as `(node, transaction number, writes)`: first the committed
    /// ones in commit order, then the aborted ones, whose writes are `None`.
    pub(super) fn decided_transactions(
        &self,
    ) -> impl Iterator<Item = (NodeId, u64, Option<WriteSet>)> + '_ {
        let committed = self.commits.iter();
        let committed = committed.map(|(node, txn, w)| (node.clone(), *txn, Some(w.clone())));
        let refusals = self.outcomes.iter().flat_map(|(node, outcomes)| {
            let refused = outcomes
                .iter()
                .filter(|(_, o)| **o == CommitOutcome::Refused);
            refused.map(|(txn, _)| (node.clone(), *txn, None))
        });
        committed.chain(refusals)
    }

    /// The commits after `version`, as many as fit into one message.
    pub(super) fn commits_after(&self, version: u64) -> Vec<WriteSet> {
        let from = usize::try_from(version).unwrap_or(usize::MAX);
        let commits = self.commits.iter().skip(from).take(BATCH_MAX);
        let commits = commits.map(|(_, _, writes)| writes);
        let mut total = 0;
        let batch = commits.take_while(|writes| {
            let before = total;
            total += encoded_size(writes);
            before < COMMIT_BYTES_MAX
        });
        batch.cloned().collect()
    }
}

fn encoded_size(writes: &WriteSet) -> usize {
    serde_json::to_vec(writes).map_or(usize::MAX, |text| text.len())
}

fn conflict_error(reason: &str) -> WireError {
    WireError::new(ErrorCode::TxnConflict, reason)
}

/// The values that one commit wrote. The first commit creates version 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct WriteSet(pub(super) Vec<(Scalar, ReadObservation)>);

#[derive(Debug, Default)]
pub(super) struct VersionedStore {
    pub(super) newest: u64,
    /// Each key's values, oldest first, with the version that wrote each.
    keys: BTreeMap<Scalar, Vec<(u64, ReadObservation)>>,
}

impl VersionedStore {
    pub(super) fn value_at(&self, key: &Scalar, version: u64) -> ReadObservation {
        let values = self.keys.get(key).into_iter().flatten();
        let visible = values.rev().find(|(written, _)| *written <= version);
        visible.map(|(_, value)| value.clone()).unwrap_or_default()
    }

    /// The version that wrote a key last; 0 if none did.
    pub(super) fn last_write_version(&self, key: &Scalar) -> u64 {
        let last = self.keys.get(key).and_then(|values| values.last());
        last.map_or(0, |(version, _)| *version)
    }

    pub(super) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Applies the next commit. For each written key, drops the old values that no snapshot at
    /// `oldest_snapshot` or later can read.
    pub(super) fn apply_commit(&mut self, writes: &WriteSet, oldest_snapshot: u64) {
        self.newest += 1;
        for (key, value) in &writes.0 {
            let values = self.keys.entry(key.clone()).or_default();
            values.push((self.newest, value.clone()));
            let oldest_visible = values
                .iter()
                .rposition(|(version, _)| *version <= oldest_snapshot);
            values.drain(..oldest_visible.unwrap_or(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_set(value: i64) -> WriteSet {
        WriteSet(vec![("x".into(), ReadObservation::Value(value.into()))])
    }

    #[test]
    fn versions_are_kept_while_a_snapshot_can_read_them() {
        let mut versions = VersionedStore::default();
        for value in 1..=4 {
            versions.apply_commit(&write_set(value), 2);
        }
        let key = "x".into();
        assert_eq!(versions.value_at(&key, 2), ReadObservation::Value(2.into()));
        assert_eq!(versions.value_at(&key, 3), ReadObservation::Value(3.into()));
        assert_eq!(versions.value_at(&key, 9), ReadObservation::Value(4.into()));
        assert_eq!(
            versions.value_at(&key, 1),
            ReadObservation::Nothing,
            "dropped"
        );
        assert_eq!(
            (versions.last_write_version(&key), versions.key_count()),
            (4, 1)
        );
    }
}
