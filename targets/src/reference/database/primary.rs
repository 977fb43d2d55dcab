//! The primary: orders commits, and knows the members of the database.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tribunal_results::{NodeId, ReadObservation, Scalar};

use crate::node::wire::{ErrorCode, WireError};
use crate::reference::transaction::TransactionStep;

/// The most commits. All are kept, for nodes that join late.
const COMMITS_MAX: usize = 1_000_000;
const KEYS_MAX: usize = 1_000_000;
/// The maximum size of one commit, and of a message with several commits without its last one.
const COMMIT_BYTES_MAX: usize = 256 * 1024;
/// How many ended transactions of each node are remembered by number.
const ENDED_MAX: usize = 10_000;
const BATCH_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct CommitRequest {
    /// Its number at the node.
    pub(super) txn: u64,
    /// Keys that other transactions must not have written after these versions.
    pub(super) unchanged: Vec<(Scalar, u64)>,
    pub(super) steps: Vec<TransactionStep>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommitOutcome {
    Committed(u64),
    Refused,
}

pub(super) enum CommitDecision {
    /// It had committed as this version, or is read-only, and this is the newest.
    Committed(u64),
    /// It commits with these writes, once they are durable.
    Commits(WriteSet),
    /// It had no effect and never will. The flag says whether the refusal must be recorded.
    Refused(WireError, bool),
    /// It ended so long ago that the outcome is no longer known.
    Forgotten,
}

#[derive(Debug, Default)]
pub(super) struct DatabasePrimary {
    pub(super) members: BTreeSet<NodeId>,
    /// What each version wrote, and whose transaction it was.
    commits: Vec<(NodeId, u64, WriteSet)>,
    ended: BTreeMap<NodeId, BTreeMap<u64, CommitOutcome>>,
    /// The outcomes of a node's transactions up to this number are forgotten.
    floors: BTreeMap<NodeId, u64>,
}

impl DatabasePrimary {
    pub(super) fn new(members: impl Iterator<Item = NodeId>) -> Self {
        Self {
            members: members.collect(),
            ..Self::default()
        }
    }

    /// Decides on a request, without changing anything.
    pub(super) fn rule(
        &self,
        node: &NodeId,
        request: &CommitRequest,
        now: &VersionedStore,
    ) -> CommitDecision {
        let ended = self.ended.get(node).and_then(|e| e.get(&request.txn));
        match ended {
            Some(CommitOutcome::Committed(version)) => return CommitDecision::Committed(*version),
            Some(CommitOutcome::Refused) => {
                return CommitDecision::Refused(conflict("it was refused before"), false);
            }
            None if self.floors.get(node) >= Some(&request.txn) => {
                return CommitDecision::Forgotten;
            }
            None => {}
        }
        if !self.members.contains(node) {
            let error = WireError::unavailable(format!("{node} does not belong to the database"));
            return CommitDecision::Refused(error, true);
        }
        // Versions only increase: a repeated request would be refused again.
        let changed = |(key, version): &&(Scalar, u64)| now.written(key) > *version;
        if let Some((key, _)) = request.unchanged.iter().find(changed) {
            return CommitDecision::Refused(
                conflict(&format!("{key} was changed meanwhile")),
                false,
            );
        }
        if request.steps.is_empty() {
            return CommitDecision::Committed(now.newest);
        }
        match self.writes(request, now) {
            Ok(writes) => CommitDecision::Commits(writes),
            Err(error) => CommitDecision::Refused(error, true),
        }
    }

    fn writes(&self, request: &CommitRequest, now: &VersionedStore) -> Result<WriteSet, WireError> {
        let mut writes: BTreeMap<Scalar, _> = BTreeMap::new();
        for step in &request.steps {
            let held = writes.get(step.key()).cloned();
            let held = held.unwrap_or_else(|| now.at(step.key(), now.newest));
            writes.insert(step.key().clone(), step.applied(&held)?);
        }
        let writes = WriteSet(writes.into_iter().collect());
        let full = self.commits.len() >= COMMITS_MAX || now.len() >= KEYS_MAX;
        if full || bytes(&writes) > COMMIT_BYTES_MAX {
            return Err(WireError::unavailable(
                "the database, or the transaction, is too large",
            ));
        }
        Ok(writes)
    }

    pub(super) fn committed(&mut self, node: NodeId, txn: u64, writes: WriteSet) -> u64 {
        self.commits.push((node.clone(), txn, writes));
        let version = self.commits.len() as u64;
        self.ended(node, txn, CommitOutcome::Committed(version));
        version
    }

    pub(super) fn refused(&mut self, node: NodeId, txn: u64) {
        self.ended(node, txn, CommitOutcome::Refused);
    }

    fn ended(&mut self, node: NodeId, txn: u64, how: CommitOutcome) {
        let ended = self.ended.entry(node.clone()).or_default();
        ended.insert(txn, how);
        if ended.len() > ENDED_MAX
            && let Some((oldest, _)) = ended.pop_first()
        {
            self.floors.insert(node, oldest);
        }
    }

    /// All committed transactions in order, with what they wrote, then refused ones.
    pub(super) fn log(&self) -> impl Iterator<Item = (NodeId, u64, Option<WriteSet>)> + '_ {
        let committed = self.commits.iter();
        let committed = committed.map(|(node, txn, w)| (node.clone(), *txn, Some(w.clone())));
        let ended = self.ended.iter().flat_map(|(node, ended)| {
            let refused = ended
                .iter()
                .filter(|(_, how)| **how == CommitOutcome::Refused);
            refused.map(|(txn, _)| (node.clone(), *txn, None))
        });
        committed.chain(ended)
    }

    /// The commits that follow a version, as many as go into one message.
    pub(super) fn after(&self, version: u64) -> Vec<WriteSet> {
        let from = usize::try_from(version).unwrap_or(usize::MAX);
        let commits = self.commits.iter().skip(from).take(BATCH_MAX);
        let commits = commits.map(|(_, _, writes)| writes);
        let mut total = 0;
        let fits = commits.take_while(|writes| {
            let before = total;
            total += bytes(writes);
            before < COMMIT_BYTES_MAX
        });
        fits.cloned().collect()
    }
}

fn bytes(writes: &WriteSet) -> usize {
    serde_json::to_vec(writes).map_or(usize::MAX, |text| text.len())
}

fn conflict(why: &str) -> WireError {
    WireError::new(ErrorCode::TxnConflict, why)
}

/// The values that one commit wrote. The first commit creates version 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct WriteSet(pub(super) Vec<(Scalar, ReadObservation)>);

#[derive(Debug, Default)]
pub(super) struct VersionedStore {
    pub(super) newest: u64,
    /// Each key's values, the oldest first, with the version that wrote each.
    keys: BTreeMap<Scalar, Vec<(u64, ReadObservation)>>,
}

impl VersionedStore {
    pub(super) fn at(&self, key: &Scalar, version: u64) -> ReadObservation {
        let values = self.keys.get(key).into_iter().flatten();
        let known = values.rev().find(|(written, _)| *written <= version);
        known.map(|(_, value)| value.clone()).unwrap_or_default()
    }

    /// The version that wrote a key last; 0 if none did.
    pub(super) fn written(&self, key: &Scalar) -> u64 {
        let last = self.keys.get(key).and_then(|values| values.last());
        last.map_or(0, |(version, _)| *version)
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Applies the next commit. Versions that are not visible at `oldest` or later are dropped.
    pub(super) fn apply(&mut self, writes: &WriteSet, oldest: u64) {
        self.newest += 1;
        for (key, value) in &writes.0 {
            let values = self.keys.entry(key.clone()).or_default();
            values.push((self.newest, value.clone()));
            let seen = values.iter().rposition(|(version, _)| *version <= oldest);
            values.drain(..seen.unwrap_or(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrote(value: i64) -> WriteSet {
        WriteSet(vec![("x".into(), ReadObservation::Value(value.into()))])
    }

    #[test]
    fn each_version_is_kept_as_long_as_somebody_may_read_it() {
        let mut versions = VersionedStore::default();
        for value in 1..=4 {
            versions.apply(&wrote(value), 2);
        }
        let key = "x".into();
        assert_eq!(versions.at(&key, 2), ReadObservation::Value(2.into()));
        assert_eq!(versions.at(&key, 3), ReadObservation::Value(3.into()));
        assert_eq!(versions.at(&key, 9), ReadObservation::Value(4.into()));
        assert_eq!(versions.at(&key, 1), ReadObservation::Nothing, "dropped");
        assert_eq!((versions.written(&key), versions.len()), (4, 1));
    }
}
