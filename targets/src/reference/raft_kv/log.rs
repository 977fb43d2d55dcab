//! The durable state of a node: its term and vote, its entries, and a snapshot.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tribunal_results::NodeId;

use crate::node::Outbox;
use crate::reference::replicated::command::CommandBatch;
use crate::reference::replicated::state::{ReplicatedState, SnapshotRow, StateSnapshot};

pub(super) type Term = u64;

/// The term and index of an entry. Comparing the last ids of two logs shows which is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LogId(pub(super) Term, pub(super) u64);

/// An entry: the term in which it was appended, and its commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RaftEntry(pub(super) Term, pub(super) CommandBatch);

/// The maximum number of entries in one message.
const ENTRIES_MAX: usize = 8;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum RaftLogRecord {
    /// The node started. `life` is its incarnation number: how many times it has started so far.
    Started { life: u64 },
    /// The current term, and the vote cast in it, if any.
    Voted { term: Term, vote: Option<NodeId> },
    /// These entries replace all entries at index `from` and later.
    Entries { from: u64, entries: Vec<RaftEntry> },
    /// One part of a snapshot of the state that results from applying all entries up to `last`.
    Snapshot {
        last: LogId,
        ends: bool,
        rows: Arc<Vec<SnapshotRow>>,
    },
}

#[derive(Debug, Default)]
pub(super) struct RaftLog {
    /// The node's incarnation number: how many times it has started, including the current start.
    pub(super) life: u64,
    pub(super) term: Term,
    pub(super) vote: Option<NodeId>,
    /// The last entry that compaction removed. `entries` starts right after it.
    last_compacted: LogId,
    entries: VecDeque<RaftEntry>,
    /// The state after the entries up to `snapshot.slot`.
    pub(super) snapshot: StateSnapshot,
    snapshot_term: Term,
    /// The commit index at which the file is rewritten without the entries that the snapshot covers.
    trim_at: Option<u64>,
    /// The snapshot parts read so far during recovery.
    parts: Vec<Arc<Vec<SnapshotRow>>>,
}

impl RaftLog {
    pub(super) fn record_start(&mut self, out: &mut Outbox) {
        self.life += 1;
        out.persist(&RaftLogRecord::Started { life: self.life });
    }

    /// Sets and logs the current term and the vote in it.
    pub(super) fn set_term_and_vote(&mut self, term: Term, vote: Option<NodeId>, out: &mut Outbox) {
        (self.term, self.vote) = (term, vote.clone());
        out.persist(&RaftLogRecord::Voted { term, vote });
    }

    pub(super) fn last_index(&self) -> u64 {
        self.last_compacted.1 + self.entries.len() as u64
    }

    pub(super) fn last_id(&self) -> LogId {
        LogId(
            self.term_at(self.last_index()).unwrap_or_default(),
            self.last_index(),
        )
    }

    /// The offset in `entries` of the log index `index`; `None` if that entry was compacted.
    fn entry_offset(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.last_compacted.1 + 1)?).ok()
    }

    pub(super) fn entry(&self, index: u64) -> Option<&RaftEntry> {
        self.entries.get(self.entry_offset(index)?)
    }

    /// The term of the entry at an index; `None` if there is no such entry, or it was removed.
    pub(super) fn term_at(&self, index: u64) -> Option<Term> {
        match index == self.last_compacted.1 {
            true => Some(self.last_compacted.0),
            false => self.entry(index).map(|entry| entry.0),
        }
    }

    /// Whether the entry at `index` has this term. Compacted entries always match: they are
    /// committed, so every leader has them.
    pub(super) fn has_matching_entry(&self, index: u64, term: Term) -> bool {
        index <= self.last_compacted.1 || self.term_at(index) == Some(term)
    }

    /// The index of the first entry with the same term as the entry at `index`.
    pub(super) fn first_index_of_term(&self, index: u64) -> u64 {
        let term = self.term_at(index);
        let mut first = index;
        while first > self.last_compacted.1 + 1 && self.term_at(first - 1) == term {
            first -= 1;
        }
        first
    }

    /// The next entries to send after `index`. They all have the same term.
    pub(super) fn entries_after(&self, index: u64) -> Vec<RaftEntry> {
        let from = self.entry_offset(index + 1).unwrap_or_default();
        let term = self.term_at(index + 1);
        let entries = self.entries.iter().skip(from);
        let entries = entries.take_while(|entry| Some(entry.0) == term);
        entries.take(ENTRIES_MAX).cloned().collect()
    }

    /// Replaces all entries at index `from` and later with `entries`, and logs the change.
    pub(super) fn replace_entries(&mut self, from: u64, entries: Vec<RaftEntry>, out: &mut Outbox) {
        self.overwrite_in_memory(from, &entries);
        out.persist(&RaftLogRecord::Entries { from, entries });
    }

    fn overwrite_in_memory(&mut self, from: u64, entries: &[RaftEntry]) {
        // The log must not have gaps.
        if from > self.last_index() + 1 {
            return;
        }
        // Skip the entries that are already compacted.
        let compacted = (self.last_compacted.1 + 1).saturating_sub(from);
        let retained = self.entry_offset(from).unwrap_or_default();
        self.entries.truncate(retained);
        let new = entries
            .iter()
            .skip(usize::try_from(compacted).unwrap_or(usize::MAX));
        self.entries.extend(new.cloned());
    }

    /// Takes a snapshot once `interval` entries have been committed since the last snapshot. The
    /// newest `interval / 2` entries that the snapshot covers stay in memory, for followers that
    /// are slightly behind. The log file is trimmed only after another `interval / 2` entries are
    /// committed.
    pub(super) fn compact_if_due(
        &mut self,
        state: &ReplicatedState,
        commit: u64,
        interval: u64,
        out: &mut Outbox,
    ) {
        if commit >= self.snapshot.slot + interval {
            self.snapshot_term = self.term_at(commit).unwrap_or_default();
            self.snapshot = StateSnapshot::from_state(state, commit);
            for record in self.snapshot_records() {
                out.persist(&record);
            }
            self.trim_at = Some(commit + interval / 2);
            while self.last_compacted.1 + interval / 2 < commit
                && let Some(RaftEntry(term, _)) = self.entries.pop_front()
            {
                self.last_compacted = LogId(term, self.last_compacted.1 + 1);
            }
        }
        if self.trim_at.is_some_and(|at| commit >= at) {
            self.rewrite_log(out);
        }
    }

    fn snapshot_records(&self) -> Vec<RaftLogRecord> {
        let StateSnapshot { slot, parts } = &self.snapshot;
        let last = parts.len().saturating_sub(1);
        let record = |(part, rows): (usize, &Arc<Vec<SnapshotRow>>)| RaftLogRecord::Snapshot {
            last: LogId(self.snapshot_term, *slot),
            ends: part == last,
            rows: Arc::clone(rows),
        };
        parts.iter().enumerate().map(record).collect()
    }

    fn rewrite_log(&mut self, out: &mut Outbox) {
        self.trim_at = None;
        // The term and the vote must survive the rewrite, or the node could vote twice.
        let (life, term, vote) = (self.life, self.term, self.vote.clone());
        let mut records = vec![
            RaftLogRecord::Started { life },
            RaftLogRecord::Voted { term, vote },
        ];
        records.extend(self.snapshot_records());
        let from = self.snapshot.slot + 1;
        let suffix = self.entries.iter();
        let suffix = suffix.skip(self.entry_offset(from).unwrap_or_default());
        let entries = suffix.cloned().collect();
        records.push(RaftLogRecord::Entries { from, entries });
        out.compact(records);
    }

    /// Replaces the log's prefix with a snapshot from the leader. `term` is the term of the
    /// snapshot's last entry. `keep_suffix` is false only for a planted bug, which drops the
    /// entries after the snapshot even if they match the leader's.
    pub(super) fn install_snapshot(
        &mut self,
        snapshot: StateSnapshot,
        term: Term,
        keep_suffix: bool,
        out: &mut Outbox,
    ) {
        self.reset_to_snapshot(snapshot, term, keep_suffix);
        self.rewrite_log(out);
    }

    fn reset_to_snapshot(&mut self, snapshot: StateSnapshot, term: Term, keep_suffix: bool) {
        let index = snapshot.slot;
        let covered = self.entry_offset(index + 1).unwrap_or_default();
        // If the log has the snapshot's last entry, the entries after it may be valid and are kept.
        // Otherwise the whole log is discarded (section 7 of the paper).
        match keep_suffix && self.term_at(index) == Some(term) {
            true => drop(self.entries.drain(..covered.min(self.entries.len()))),
            false => self.entries.clear(),
        }
        self.last_compacted = LogId(term, index);
        (self.snapshot, self.snapshot_term) = (snapshot, term);
    }

    pub(super) const fn snapshot_id(&self) -> LogId {
        LogId(self.snapshot_term, self.snapshot.slot)
    }

    /// Planted bug: drops all log entries if the log file still contains entries that the snapshot
    /// covers.
    pub(super) fn drop_untrimmed_entries(&mut self) {
        if self.trim_at.is_some() {
            self.entries.clear();
        }
    }

    /// Replays one log record during recovery. Returns the replicated state if the record completes
    /// a snapshot. `keeps_vote` is false only for the planted bug that forgets the node's vote.
    pub(super) fn replay_record(
        &mut self,
        record: &[u8],
        keeps_vote: bool,
    ) -> serde_json::Result<Option<ReplicatedState>> {
        match serde_json::from_slice(record)? {
            RaftLogRecord::Started { life } => self.life = life,
            RaftLogRecord::Voted { term, vote } => {
                (self.term, self.vote) = (term, vote.filter(|_| keeps_vote));
            }
            RaftLogRecord::Entries { from, entries } => self.overwrite_in_memory(from, &entries),
            RaftLogRecord::Snapshot { last, ends, rows } => {
                // A snapshot takes effect only with its last part.
                self.parts.push(rows);
                if ends {
                    let parts = std::mem::take(&mut self.parts);
                    let slot = last.1;
                    self.trim_at = (!self.entries.is_empty()).then_some(slot);
                    self.reset_to_snapshot(StateSnapshot { slot, parts }, last.0, true);
                    return Ok(Some(self.snapshot.to_state()));
                }
            }
        }
        Ok(None)
    }
}
