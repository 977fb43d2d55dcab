//! The session guarantee *writes follow reads*, in O(reads × sessions) edges.
//!
//! A read that follows a session's write must reflect every version of the key that the session had
//! read before that write. Those versions are a prefix of the list of all versions that the session
//! read. One edge per version would be too many, so each prefix is represented by an auxiliary
//! graph node. That node has one edge from the next shorter prefix, and one from the last version
//! in the prefix.

use rustc_hash::{FxHashMap, FxHashSet};

use super::edges::{PrecedenceEdges, PrecedenceReason};
use super::guarantee::{SessionVersionOrder, keep_later_write, session_reads};
use super::verdict::{BadPatterns, BudgetExhausted, BudgetMeter};
use super::{DifferentiatedHistory, OpId};

/// Finds the bad patterns of writes follow reads.
///
/// # Errors
/// If the budget runs out.
pub(crate) fn check_writes_follow_reads<'a>(
    sessions: &DifferentiatedHistory<'a>,
    meter: &mut BudgetMeter,
) -> Result<BadPatterns<'a>, BudgetExhausted> {
    let reads_by_key = ReadsByKey::new(sessions);
    let name = "writes-not-following-reads";
    let mut versions =
        SessionVersionOrder::with_auxiliary_nodes(sessions, name, reads_by_key.nodes);
    versions.order_writes_after_reads();
    reads_by_key.add_prefix_edges(&mut versions.edges);
    let mut linked: LinkedPrefixes = FxHashMap::default();
    for own in 0..sessions.sessions.len() {
        let mut seen = LatestWritesRead::default();
        for (read, source) in session_reads(sessions, own) {
            let key = sessions.ops[read].key;
            meter.spend_steps(reads_by_key.reads_for_key(key).len() + 1)?;
            meter.check_memory(versions.memory_bytes())?;
            for reads in reads_by_key.reads_for_key(key) {
                // This session has seen `latest`, a write of the other session, so the read must
                // reflect all that the other session had read before that write.
                if let Some(&(latest, by)) = seen.any.get(&reads.session) {
                    let trail = [latest, by, read];
                    reads.require_prefix_visible(
                        sessions,
                        &mut versions,
                        &trail,
                        source,
                        &mut linked,
                        meter,
                    )?;
                    if let Some(&(newer, by)) = seen.of_key.get(&(reads.session, key)) {
                        reads.require_overwrite_visible(
                            sessions,
                            &mut versions,
                            (newer, by, read),
                            source,
                        );
                    }
                }
            }
            if let Some(write) = source {
                seen.record_read(sessions, own, write, read);
            }
        }
    }
    versions.into_bad_patterns(meter)
}

/// Records which ordering edges were already added, to avoid duplicates. The key is the `base` node
/// of a [`SessionKeyReads`], and a write. The value is how many of the versions that these reads
/// returned are already ordered before that write.
type LinkedPrefixes = FxHashMap<(usize, OpId), usize>;

/// The latest write of each other session that one session has read, with the read that returned
/// it. It is tracked both across all keys and for each key.
#[derive(Default)]
struct LatestWritesRead {
    any: FxHashMap<usize, (OpId, OpId)>,
    of_key: FxHashMap<(usize, usize), (OpId, OpId)>,
}

impl LatestWritesRead {
    fn record_read(
        &mut self,
        sessions: &DifferentiatedHistory<'_>,
        own_session: usize,
        write: OpId,
        read: OpId,
    ) {
        let op = &sessions.ops[write];
        if op.session != own_session {
            let any = self.any.entry(op.session).or_insert((write, read));
            keep_later_write(sessions, any, write, read);
            let of_key = self.of_key.entry((op.session, op.key));
            keep_later_write(sessions, of_key.or_insert((write, read)), write, read);
        }
    }
}

/// The versions of one key that one session read, in order. Each is stored as a `(read, write)`
/// pair with the first read that returned that write.
#[derive(Default)]
struct SessionKeyReads {
    session: usize,
    firsts: Vec<(OpId, OpId)>,
    /// The position of each write in `firsts`.
    place: FxHashMap<OpId, usize>,
    /// The auxiliary graph node that stands for the first of these reads. The node `base + n`
    /// stands for the first `n + 1` reads.
    base: usize,
}

impl SessionKeyReads {
    /// The number of these reads that precede the session's own `write`.
    fn count_reads_before(&self, sessions: &DifferentiatedHistory<'_>, write: OpId) -> usize {
        let place = sessions.ops[write].place;
        let earlier = |(first, _): &(OpId, OpId)| sessions.ops[*first].place < place;
        self.firsts.partition_point(earlier)
    }

    /// Adds the constraints that writes follow reads puts on one read of another session: all
    /// versions that this session had read before one of its writes must be visible to that read.
    ///
    /// `trail` holds that write, the read by which the other session observed the write, and the
    /// read to constrain. `source` is the write that the constrained read returned.
    fn require_prefix_visible<'a>(
        &self,
        sessions: &DifferentiatedHistory<'a>,
        versions: &mut SessionVersionOrder<'_, 'a>,
        trail: &[OpId; 3],
        source: Option<OpId>,
        linked: &mut LinkedPrefixes,
        meter: &mut BudgetMeter,
    ) -> Result<(), BudgetExhausted> {
        let [latest, by, read] = *trail;
        let before = self.count_reads_before(sessions, latest);
        let path = |at: usize| {
            let (first, write) = self.firsts[at];
            (write, [write, first, latest, by, read])
        };
        let Some(source) = source else {
            if before > 0 {
                let (write, path) = path(0);
                versions.require_visible(write, &path, None);
            }
            return Ok(());
        };
        let until = linked.entry((self.base, source)).or_default();
        let since = std::mem::replace(until, before.max(*until));
        // An earlier read of the same version has already added these edges.
        if before <= since {
            return Ok(());
        }
        // The prefix that is ordered before `source` must not contain `source` itself. Otherwise
        // the edge would form a cycle that is not a violation.
        let own = self.place.get(&source).copied();
        let prefix_len = own.map_or(before, |own| own.min(before));
        if prefix_len > since {
            let path = trail.to_vec();
            let reason = PrecedenceReason::Inferred { by: read, path };
            versions
                .edges
                .add(self.base + prefix_len - 1, source, reason);
        }
        // The versions that were read after `source` cannot use a prefix node, because that prefix
        // would include `source`. They get one edge each.
        let rest = since.max(prefix_len + 1)..before;
        meter.spend_steps(rest.len())?;
        for at in rest {
            let (write, path) = path(at);
            versions.require_visible(write, &path, Some(source));
        }
        Ok(())
    }

    /// If a read returned a version that this session had read and then overwritten, requires the
    /// overwriting version to be visible to that read.
    fn require_overwrite_visible<'a>(
        &self,
        sessions: &DifferentiatedHistory<'a>,
        versions: &mut SessionVersionOrder<'_, 'a>,
        (newer, by, read): (OpId, OpId, OpId),
        source: Option<OpId>,
    ) {
        let Some(place) = source.and_then(|source| self.place.get(&source)) else {
            return;
        };
        let (first, older) = self.firsts[*place];
        if sessions.ops[first].place < sessions.ops[newer].place {
            versions.require_visible(newer, &[older, first, newer, by, read], source);
        }
    }
}

struct ReadsByKey {
    keys: Vec<Vec<SessionKeyReads>>,
    /// The number of auxiliary graph nodes, each of which stands for a prefix of one session's
    /// reads of one key.
    nodes: usize,
}

impl ReadsByKey {
    fn new(sessions: &DifferentiatedHistory<'_>) -> Self {
        let mut keys: Vec<Vec<SessionKeyReads>> = Vec::new();
        keys.resize_with(sessions.lines.len(), Vec::new);
        for session in 0..sessions.sessions.len() {
            let mut known: FxHashSet<OpId> = FxHashSet::default();
            for (read, source) in session_reads(sessions, session) {
                let Some(write) = source.filter(|write| known.insert(*write)) else {
                    continue;
                };
                let readers = &mut keys[sessions.ops[read].key];
                if readers.last().is_none_or(|reads| reads.session != session) {
                    readers.push(SessionKeyReads {
                        session,
                        ..SessionKeyReads::default()
                    });
                }
                if let Some(reads) = readers.last_mut() {
                    reads.place.insert(write, reads.firsts.len());
                    reads.firsts.push((read, write));
                }
            }
        }
        let mut nodes = 0;
        for reads in keys.iter_mut().flatten() {
            reads.base = sessions.ops.len() + nodes;
            nodes += reads.firsts.len();
        }
        Self { keys, nodes }
    }

    fn reads_for_key(&self, key: usize) -> &[SessionKeyReads] {
        self.keys.get(key).map_or(&[], Vec::as_slice)
    }

    /// Adds two edges into each prefix node: one from the last write in that prefix, and one from
    /// the node of the next shorter prefix.
    fn add_prefix_edges(&self, edges: &mut PrecedenceEdges) {
        for reads in self.keys.iter().flatten() {
            for (at, &(first, write)) in reads.firsts.iter().enumerate() {
                let node = reads.base + at;
                edges.add(write, node, PrecedenceReason::Follows(first));
                if at > 0 {
                    edges.add(node - 1, node, PrecedenceReason::Session);
                }
            }
        }
    }
}
