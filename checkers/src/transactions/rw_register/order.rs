//! Infers the version order of a register, and the dependencies between transactions that follow
//! from it. Several inference rules are used, which Elle calls *sources*.
//!
//! Not every source is valid in every consistency model. A read followed by a write in one
//! transaction always orders two versions. Process order and real time do so only if the model
//! preserves them. So each source produces its own kinds of edges ([`DependencySet`]), and the name
//! of a cycle says whether it relies on process order or on real time.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::{Anomaly, Call};

use crate::findings::contradiction::AnomalyFinding;
use crate::graph::{Edge, JaggedArray};
use crate::history::normal::{MicroOpKind, ReadOrigin, TransactionHistory, TransactionOutcome};
use crate::transactions::dependencies::DependencySet;
use crate::transactions::registers::{RegisterRead, describe_lost_update, find_invalid_read};
use crate::transactions::verdict::{BoundedAnomalies, UNORDERED_EDGES_MAX, VersionOrder};

/// The writes and reads of one register.
#[derive(Debug)]
pub(super) struct RegisterVersions {
    pub(super) key: u32,
    /// Each write, as its transaction and value, in the order of the micro-operations.
    pub(super) writes: Vec<(u32, u32)>,
    pub(super) reads: Vec<RegisterRead>,
}

pub(super) fn group_by_register(
    txns: &TransactionHistory<'_>,
    reads: &[RegisterRead],
) -> Vec<RegisterVersions> {
    let writes = (0..txns.len()).flat_map(|txn| {
        let writes = txns
            .steps(txn)
            .filter(|step| step.did == MicroOpKind::Wrote);
        writes.map(move |step| (step.key, (txn, step.value)))
    });
    let writes = JaggedArray::from_row_items(txns.key_count(), writes);
    let reads =
        JaggedArray::from_row_items(txns.key_count(), reads.iter().map(|read| (read.key, *read)));
    let register = |key| RegisterVersions {
        key,
        writes: writes.row(key).to_vec(),
        reads: reads.row(key).to_vec(),
    };
    (0..txns.key_count()).map(register).collect()
}

impl RegisterVersions {
    /// Reports the anomalies that are evident from the reads of this register alone, without a
    /// search for dependency cycles.
    pub(super) fn check_reads(
        &self,
        txns: &TransactionHistory<'_>,
        anomalies: &mut BoundedAnomalies,
    ) {
        let mut updates: FxHashMap<Option<u32>, u32> = FxHashMap::default();
        for read in &self.reads {
            anomalies.extend(find_invalid_read(txns, read));
            if !read.writes || matches!(read.origin, ReadOrigin::Ambiguous | ReadOrigin::Unwritten)
            {
                continue;
            }
            // If two transactions read the same version and both overwrote it, one update is lost.
            let earlier = *updates.entry(read.seen).or_insert(read.txn);
            if earlier != read.txn {
                anomalies.extend(describe_lost_update(txns, self.key, (earlier, read.txn)));
            }
        }
    }

    /// The transactions that wrote the register and took effect, each once.
    pub(super) fn committed_writers(&self, txns: &TransactionHistory<'_>) -> Vec<u32> {
        let mut writers: Vec<u32> = self.writes.iter().map(|write| write.0).collect();
        writers.dedup();
        writers.retain(|txn| txns.took_effect(*txn));
        writers
    }
}

/// A rule from which the order of two versions is inferred. Elle calls these rules sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum VersionOrderSource {
    /// The initial state precedes all versions.
    Initial,
    /// A transaction read the old version and then wrote the new one.
    Chain,
    /// A process observed the old version before the new one.
    Sequential,
    /// A transaction observed the old version, and completed before the transaction that observed
    /// the new version was invoked.
    Linearizable,
}

pub(super) const SOURCES: [VersionOrderSource; 4] = [
    VersionOrderSource::Initial,
    VersionOrderSource::Chain,
    VersionOrderSource::Sequential,
    VersionOrderSource::Linearizable,
];

impl VersionOrderSource {
    /// Returns the name of this inference rule, as it appears in the verdict's statistics.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Initial => "initial",
            Self::Chain => "wfr-keys",
            Self::Sequential => "sequential-keys",
            Self::Linearizable => "linearizable-keys",
        }
    }

    /// Returns how edges inferred by this rule are labelled: first the kind for write-write edges,
    /// then the kind for anti-dependencies.
    const fn dependency_kinds(self) -> (DependencySet, DependencySet) {
        match self {
            Self::Initial | Self::Chain => (DependencySet::WW, DependencySet::RW),
            Self::Sequential => (DependencySet::WW_PROCESS, DependencySet::RW_PROCESS),
            Self::Linearizable => (DependencySet::WW_REALTIME, DependencySet::RW_REALTIME),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct VersionSuccession {
    old: Option<u32>,
    /// The transaction that wrote the new version.
    new: u32,
    source: VersionOrderSource,
    /// The transactions that observed the old version and the new one.
    by: (u32, u32),
}

#[derive(Clone, Copy, Debug)]
struct TransactionAccess {
    txn: u32,
    process: u64,
    /// The value that the transaction read before writing the register. The outer `None` means that
    /// it did not read; the inner `None` means that it read the initial state.
    read: Option<Option<u32>>,
    /// The last value that the transaction wrote, if it wrote.
    wrote: Option<u32>,
}

impl TransactionAccess {
    /// The version that the transaction wrote, or else the one that it read.
    fn final_version(&self) -> Option<u32> {
        self.wrote.or(self.read.flatten())
    }
}

/// The dependencies that were inferred from version orders, and how many of them each inference
/// rule contributed.
#[derive(Debug, Default)]
pub(super) struct VersionDependencies {
    pub(super) edges: Vec<Edge<DependencySet>>,
    /// The number of edges that each inference rule contributed, in the order of [`SOURCES`].
    pub(super) counts: [u64; SOURCES.len()],
}

impl VersionDependencies {
    fn add_edge(&mut self, from: u32, to: u32, reason: DependencySet, source: VersionOrderSource) {
        if from != to {
            self.edges.push(Edge::new(from, to, reason));
            if let Some(count) = self.counts.get_mut(source as usize) {
                *count += 1;
            }
        }
    }
}

impl RegisterVersions {
    /// The transactions that accessed the register and took effect, in the order of invocation.
    fn committed_accesses(&self, txns: &TransactionHistory<'_>) -> Vec<TransactionAccess> {
        let mut accesses: FxHashMap<u32, TransactionAccess> = FxHashMap::default();
        let access = |txn: u32| {
            Some(TransactionAccess {
                txn,
                process: txns.call(txn)?.process,
                read: None,
                wrote: None,
            })
        };
        // Record only each transaction's last write, since others cannot see its earlier ones.
        // Ignore a value that was written more than once, because it does not identify a version.
        for &(txn, value) in self.writes.iter().filter(|write| txns.took_effect(write.0)) {
            if let Some(new) = access(txn) {
                let unique = txns.unique_writer(self.key, value).is_some();
                accesses.entry(txn).or_insert(new).wrote = unique.then_some(value);
            }
        }
        for read in &self.reads {
            if let Some(new) = access(read.txn) {
                accesses.entry(read.txn).or_insert(new).read = Some(read.seen);
            }
        }
        let mut accesses: Vec<TransactionAccess> = accesses.into_values().collect();
        accesses.sort_unstable_by_key(|access| access.txn);
        accesses
    }

    /// The transaction that wrote the version, if it took effect.
    fn committed_writer(&self, txns: &TransactionHistory<'_>, value: u32) -> Option<u32> {
        let (writer, _) = txns.unique_writer(self.key, value)?;
        txns.took_effect(writer).then_some(writer)
    }

    /// Applies all inference rules, and returns the pairs of versions in which one is known to
    /// precede the other.
    fn version_successions(
        &self,
        txns: &TransactionHistory<'_>,
        accesses: &[TransactionAccess],
    ) -> Vec<VersionSuccession> {
        let mut successions: Vec<VersionSuccession> = Vec::new();
        // A cycle in the version order is reported separately. Inferring more from such an order
        // would only report the same problem again as dependency cycles.
        if self.find_version_cycle(txns).is_none() {
            successions.extend(self.read_write_successions());
        }
        self.add_sequential_order(txns, accesses, &mut successions);
        self.add_real_time_order(txns, accesses, &mut successions);
        successions
    }

    /// Infers that a version that a transaction read immediately precedes the version that the same
    /// transaction then wrote (Elle's *wfr-keys*).
    fn read_write_successions(&self) -> impl Iterator<Item = VersionSuccession> + '_ {
        let read_write_successions = self.reads.iter().filter(|read| read.writes);
        read_write_successions
            .filter(|read| read.seen.is_some())
            .map(|read| VersionSuccession {
                old: read.seen,
                new: read.txn,
                source: VersionOrderSource::Chain,
                by: (read.txn, read.txn),
            })
    }

    /// Orders versions by assuming that a process never observes an older version than it observed
    /// before (Elle's *sequential-keys*).
    fn add_sequential_order(
        &self,
        txns: &TransactionHistory<'_>,
        accesses: &[TransactionAccess],
        successions: &mut Vec<VersionSuccession>,
    ) {
        let mut last: FxHashMap<u64, TransactionAccess> = FxHashMap::default();
        for access in accesses {
            let Some(before) = last.insert(access.process, *access) else {
                continue;
            };
            // The version that this process observed next is the one that the transaction read. If
            // the transaction wrote without reading, it is the version that it wrote.
            let new = match access.read {
                Some(Some(seen)) if Some(seen) != before.final_version() => {
                    self.committed_writer(txns, seen)
                }
                Some(_) => None,
                None => Some(access.txn),
            };
            if let (Some(old), Some(new)) = (before.final_version(), new) {
                successions.push(VersionSuccession {
                    old: Some(old),
                    new,
                    source: VersionOrderSource::Sequential,
                    by: (before.txn, access.txn),
                });
            }
        }
    }

    /// Orders versions by assuming that once a transaction observed a version and returned, no
    /// transaction that is invoked later observes an older version (Elle's *linearizable-keys*). Of
    /// those later transactions, only the first writer and the first reader to complete are used.
    fn add_real_time_order(
        &self,
        txns: &TransactionHistory<'_>,
        accesses: &[TransactionAccess],
        successions: &mut Vec<VersionSuccession>,
    ) {
        let returned = |txn: u32| txns.call(txn).and_then(Call::returned);
        // Maps each version to the earliest completion of a transaction that read or wrote it, and
        // to that transaction.
        let mut first_seen: FxHashMap<u32, (u64, u32)> = FxHashMap::default();
        for access in accesses {
            let Some(end) = returned(access.txn) else {
                continue;
            };
            for value in access.wrote.into_iter().chain(access.read.flatten()) {
                let first = first_seen.entry(value).or_insert((end, access.txn));
                *first = (*first).min((end, access.txn));
            }
        }
        let writers = accesses.iter().filter(|access| access.wrote.is_some());
        let readers = accesses
            .iter()
            .filter(|access| access.read.flatten().is_some());
        let (writers, readers) = (
            LaterAccesses::new(txns, writers),
            LaterAccesses::new(txns, readers),
        );
        let mut versions: Vec<(u32, (u64, u32))> = first_seen.into_iter().collect();
        versions.sort_unstable_by_key(|(_, first)| *first);
        for (old, (end, first)) in versions {
            let mut add = |new: u32, by: u32| {
                successions.push(VersionSuccession {
                    old: Some(old),
                    new,
                    source: VersionOrderSource::Linearizable,
                    by: (first, by),
                });
            };
            if let Some(writer) = writers.first_completed_after(end) {
                add(writer.txn, writer.txn);
            }
            if let Some(reader) = readers.first_completed_after(end)
                && let Some(seen) = reader.read.flatten().filter(|seen| *seen != old)
                && let Some(new) = self.committed_writer(txns, seen)
            {
                add(new, reader.txn);
            }
        }
    }

    /// Finds a cycle of versions, each of which was read and overwritten by the writer of the next.
    pub(super) fn find_version_cycle(&self, txns: &TransactionHistory<'_>) -> Option<Anomaly> {
        // For each transaction, the writer of the version that it read and overwrote.
        let mut before: FxHashMap<u32, u32> = FxHashMap::default();
        for chain in self.read_write_successions() {
            let writer = chain.old.and_then(|old| self.committed_writer(txns, old));
            before.extend(writer.map(|writer| (chain.new, writer)));
        }
        // Each transaction overwrote at most one version, so it has at most one predecessor.
        // Following the predecessors from each transaction therefore finds every cycle.
        let mut done: FxHashSet<u32> = FxHashSet::default();
        for start in self.read_write_successions().map(|chain| chain.new) {
            let mut path: Vec<u32> = Vec::new();
            let mut at = Some(start);
            while let Some(txn) = at.filter(|txn| done.insert(*txn)) {
                path.push(txn);
                at = before.get(&txn).copied();
            }
            let from = at.and_then(|at| path.iter().position(|txn| *txn == at));
            let Some(cycle) = from.and_then(|from| path.get(from..)) else {
                continue;
            };
            let key = txns.key(self.key)?;
            let finding = AnomalyFinding {
                name: "cyclic-versions",
                sentence: format!(
                    "the versions of {key} form a cycle: each was read and overwritten by the writer of \
                     the next"
                ),
                calls: cycle.iter().filter_map(|txn| txns.call(*txn)).collect(),
                remarks: Vec::new(),
            };
            return Some(finding.into_anomaly(Some(key)));
        }
        None
    }

    /// Adds the dependencies that the reads and the version order imply.
    pub(super) fn add_dependencies(
        &self,
        txns: &TransactionHistory<'_>,
        edges: &mut VersionDependencies,
    ) {
        let accesses = self.committed_accesses(txns);
        let mut readers: FxHashMap<Option<u32>, Vec<u32>> = FxHashMap::default();
        for read in &self.reads {
            readers.entry(read.seen).or_default().push(read.txn);
            if let Some(writer) = read.seen.and_then(|seen| self.committed_writer(txns, seen)) {
                edges
                    .edges
                    .push(Edge::new(writer, read.txn, DependencySet::WR));
            }
        }
        let mut allowed = UNORDERED_EDGES_MAX;
        let mut overwritten = |old: Option<u32>,
                               new: u32,
                               source: VersionOrderSource,
                               edges: &mut VersionDependencies| {
            let readers = readers.get(&old).map_or(&[][..], Vec::as_slice);
            for reader in readers.iter().take(allowed) {
                edges.add_edge(*reader, new, source.dependency_kinds().1, source);
            }
            // Edges from a transaction that read and then overwrote a version do not count toward
            // the limit on edges, since a version normally has only one such successor.
            if source != VersionOrderSource::Chain {
                allowed = allowed.saturating_sub(readers.len());
            }
        };
        // A reader of the initial state precedes every writer.
        for first in self.first_writer_candidates(txns) {
            overwritten(None, first, VersionOrderSource::Initial, edges);
        }
        for succession in self.version_successions(txns, &accesses) {
            let Some(old) = succession.old else {
                continue;
            };
            let writer = self.committed_writer(txns, old);
            if let Some(writer) = writer {
                edges.add_edge(
                    writer,
                    succession.new,
                    succession.source.dependency_kinds().0,
                    succession.source,
                );
                overwritten(Some(old), succession.new, succession.source, edges);
            }
        }
    }

    /// Returns the transactions that may have written the register's first version. These are all
    /// writers except those that first read another transaction's write.
    fn first_writer_candidates(&self, txns: &TransactionHistory<'_>) -> Vec<u32> {
        let chained: FxHashSet<u32> = self
            .read_write_successions()
            .map(|chain| chain.new)
            .collect();
        let mut firsts = self.committed_writers(txns);
        firsts.retain(|txn| !chained.contains(txn));
        firsts
    }

    /// Whether the version order is fully known. That is the case if every writer committed, and
    /// read the register before writing it.
    pub(super) fn has_known_version_order(&self, txns: &TransactionHistory<'_>) -> bool {
        let read: FxHashSet<u32> = self.reads.iter().map(|read| read.txn).collect();
        let writers = self.committed_writers(txns);
        let all_read_first = writers.iter().all(|txn| {
            let mut steps = txns.steps(*txn).filter(|step| step.key == self.key);
            txns.outcome(*txn) == TransactionOutcome::Ok
                && steps
                    .next()
                    .is_some_and(|step| step.did != MicroOpKind::Wrote)
        });
        all_read_first && writers.iter().all(|txn| read.contains(txn))
    }
}

impl VersionOrder for RegisterVersions {
    fn key(&self) -> u32 {
        self.key
    }

    fn dependencies(&self, txns: &TransactionHistory<'_>) -> Vec<Edge<DependencySet>> {
        let mut edges = VersionDependencies::default();
        self.add_dependencies(txns, &mut edges);
        edges.edges
    }

    fn witnesses_of(&self, txns: &TransactionHistory<'_>, edge: Edge<DependencySet>) -> Vec<u32> {
        let Edge { from, to, reason } = edge;
        let wrote = |version: Option<u32>| self.committed_writer(txns, version?);
        let is_cause = |succession: &VersionSuccession| {
            let (ww, rw) = succession.source.dependency_kinds();
            let read = |old| self.reads.iter().any(|r| (r.txn, r.seen) == (from, old));
            let is_of_writer = reason.intersects(ww) && wrote(succession.old) == Some(from);
            succession.new == to
                && (is_of_writer || (reason.intersects(rw) && read(succession.old)))
        };
        let successions = self.version_successions(txns, &self.committed_accesses(txns));
        let found = successions.into_iter().find(is_cause);
        found.map_or_else(Vec::new, |VersionSuccession { old, by, .. }| {
            wrote(old).into_iter().chain([by.0, by.1]).collect()
        })
    }
}

/// An index over the transactions that accessed a register. It finds the transaction that completed
/// first among those that were invoked after a given event.
struct LaterAccesses {
    /// Maps the index of each invocation to the transaction that completed first among those
    /// invoked then or later. Sorted by that index.
    by_call: Vec<(u64, TransactionAccess)>,
}

impl LaterAccesses {
    fn new<'t>(
        txns: &TransactionHistory<'_>,
        accesses: impl DoubleEndedIterator<Item = &'t TransactionAccess>,
    ) -> Self {
        let mut by_call = Vec::new();
        let mut first: Option<(u64, TransactionAccess)> = None;
        // Iterate from the last invocation to the first, and track the earliest completion so far.
        for access in accesses.rev() {
            if let Some(call) = txns.call(access.txn) {
                let end = call.returned().unwrap_or(u64::MAX);
                if first.is_none_or(|first| end <= first.0) {
                    first = Some((end, *access));
                }
                by_call.extend(first.map(|(_, access)| (call.invoked.index, access)));
            }
        }
        by_call.reverse();
        Self { by_call }
    }

    /// The first transaction to complete among those invoked after the event.
    fn first_completed_after(&self, event: u64) -> Option<TransactionAccess> {
        let at = self.by_call.partition_point(|(call, _)| *call < event);
        self.by_call.get(at).map(|(_, first)| *first)
    }
}
