//! What the commit order must contain at each level, beyond the order of sessions and of reads
//! from writes (Møldrup & Pavlogiannis, *AWDIT: An Optimal Weak Database Isolation Tester*, 2025).
//!
//! Each level has one axiom (Biswas & Enea, *On the Complexity of Checking Transactional
//! Consistency*, 2019): if a transaction reads a register from `T1` although `T2`, which wrote it
//! too, comes before it in the level's sense, then `T2` was committed before `T1`. It is enough to
//! add some of these pairs, such that the rest follow; then the level holds exactly if all of it
//! has no cycle.

use super::sessions::{NONE, SessionTransactions};
use crate::checker::Budget;
use crate::graph::{JaggedArray, SessionClocks};

/// Numbers that are compared at the cost of one step of a search.
const COMPARISONS_PER_STEP: u64 = 16;

/// `from` was committed before `to`, because of what `by` read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CommitPair {
    pub(crate) from: u32,
    /// [`NONE`] for the initial state, which is before everything: a contradiction.
    pub(crate) to: u32,
    pub(crate) by: u32,
}

#[derive(Debug, Default)]
pub(crate) struct CommitOrderPairs {
    pub(crate) pairs: Vec<CommitPair>,
    comparisons: u64,
    /// Whether the budget ran out, so that pairs may be missing.
    pub(crate) exhausted: bool,
}

impl CommitOrderPairs {
    fn add(&mut self, from: u32, to: u32, by: u32) {
        let pair = CommitPair { from, to, by };
        if from != to && self.pairs.last() != Some(&pair) {
            self.pairs.push(pair);
        }
    }

    /// What it cost, in steps of a search.
    pub(crate) const fn steps(&self) -> u64 {
        self.comparisons / COMPARISONS_PER_STEP
    }

    /// Whether no more may be spent, with so many bytes besides the pairs.
    fn exceeds(&mut self, budget: Budget, bytes: usize) -> bool {
        let bytes = bytes + self.pairs.len() * size_of::<CommitPair>();
        self.exhausted = self.steps() > budget.steps || bytes as u64 > budget.bytes;
        self.exhausted
    }
}

/// Of the transaction that is looked at, for each register the writers of its next reads.
#[derive(Clone, Copy)]
struct NextWriters {
    by: u32,
    writers: [u32; 2],
}

/// *Monotonic atomic view*: who reads from `T2` and afterwards a register from `T1` that `T2` wrote
/// too, has seen that `T2` came first. Time O(n^1.5).
pub(crate) fn monotonic(
    sessions: &SessionTransactions<'_, '_>,
    budget: Budget,
) -> CommitOrderPairs {
    let mut found = CommitOrderPairs::default();
    let fresh = NextWriters {
        by: NONE,
        writers: [NONE; 2],
    };
    let mut next = vec![fresh; sessions.txns.keys() as usize];
    // Of each writer, the last reader that was looked at, and the first of its reads from it.
    let mut first: Vec<(u32, u32)> = vec![(NONE, 0); sessions.txns.len() as usize];
    let mut met: Vec<u32> = Vec::new();
    for by in 0..sessions.len() {
        let reads = sessions.reads.row(by);
        for (at, read) in (0..).zip(reads) {
            if let Some(first) = first.get_mut(read.from as usize)
                && first.0 != by
            {
                *first = (by, at);
            }
        }
        met.clear();
        for (at, read) in (0..reads.len() as u32).zip(reads).rev() {
            if first.get(read.from as usize) == Some(&(by, at)) {
                let writes = sessions.writes.row(read.from);
                let both = if writes.len() <= met.len() {
                    writes
                } else {
                    met.as_slice()
                };
                found.comparisons += both.len() as u64;
                for &key in both {
                    let next = next.get(key as usize).filter(|next| next.by == by);
                    let Some(&NextWriters { writers, .. }) = next else {
                        continue;
                    };
                    if !std::ptr::eq(both, writes) && !sessions.wrote(read.from, key) {
                        continue;
                    }
                    let [one, other] = writers;
                    if one != read.from {
                        found.add(read.from, one, by);
                    } else if other != read.from {
                        found.add(read.from, other, by);
                    }
                }
            }
            let Some(next) = next.get_mut(read.key as usize) else {
                continue;
            };
            if next.by != by {
                met.push(read.key);
                *next = NextWriters {
                    by,
                    writers: [read.from; 2],
                };
            } else if next.writers[0] != read.from {
                next.writers = [read.from, next.writers[0]];
            }
        }
        if found.exceeds(budget, 0) {
            break;
        }
    }
    found
}

/// *Read atomic*: who reads from `T2` sees all that it wrote. Time O(n^1.5).
pub(crate) fn atomic(sessions: &SessionTransactions<'_, '_>, budget: Budget) -> CommitOrderPairs {
    let mut found = CommitOrderPairs::default();
    // Of each register, the transaction that is looked at and whom it read it from.
    let mut from = vec![(NONE, NONE); sessions.txns.keys() as usize];
    let mut read_from: Vec<u32> = Vec::new();
    for by in 0..sessions.len() {
        read_from.clear();
        for read in sessions.reads.row(by) {
            if let Some(from) = from.get_mut(read.key as usize) {
                *from = (by, read.from);
            }
            if read.from != NONE {
                read_from.push(read.from);
            }
        }
        read_from.sort_unstable();
        read_from.dedup();
        for &writer in &read_from {
            fractured(sessions, &from, by, writer, &mut found);
        }
        if found.exceeds(budget, 0) {
            break;
        }
    }
    found
}

/// Registers that `writer` wrote and `by` read from others.
fn fractured(
    sessions: &SessionTransactions<'_, '_>,
    from: &[(u32, u32)],
    by: u32,
    writer: u32,
    found: &mut CommitOrderPairs,
) {
    let (reads, writes) = (sessions.reads.row(by), sessions.writes.row(writer));
    if writes.len() <= reads.len() {
        found.comparisons += writes.len() as u64;
        for &key in writes {
            let from = from.get(key as usize).filter(|from| from.0 == by);
            if let Some(&(_, other)) = from {
                found.add(writer, other, by);
            }
        }
    } else {
        found.comparisons += reads.len() as u64;
        for read in reads {
            if read.from != writer && sessions.wrote(writer, read.key) {
                found.add(writer, read.from, by);
            }
        }
    }
}

/// The writers of a register in one session, in its order.
#[derive(Clone, Copy)]
struct SessionWriters {
    session: u32,
    /// Where they are among all writers by register.
    from: u32,
    to: u32,
}

impl SessionWriters {
    /// The last writer whose position in the session is above `low` and at most `high`.
    fn last_between(&self, writers: &[(u32, u32)], low: u32, high: u32) -> Option<u32> {
        let own = writers.get(self.from as usize..self.to as usize)?;
        let end = own.partition_point(|(position, _)| *position <= high);
        let &(position, writer) = own.get(end.checked_sub(1)?)?;
        (position > low).then_some(writer)
    }
}

/// *Transactional causal consistency*: who comes after `T2` in any way sees what it wrote or
/// something later. `order` is a topological one of sessions and reads. Time O(n k) for k sessions.
pub(crate) fn causal(
    sessions: &SessionTransactions<'_, '_>,
    order: &[u32],
    budget: Budget,
) -> CommitOrderPairs {
    let mut found = CommitOrderPairs::default();
    let (writers, groups) = by_register(sessions);
    let width = sessions.sessions.len() as usize;
    let mut clocks = SessionClocks::new(sessions.len() as usize, width, 0);
    let mut now = vec![0_u32; width];
    let before = |txn| {
        sessions
            .before(txn)
            .into_iter()
            .chain(sources(sessions, txn))
    };
    // Of each transaction, how many after it were not looked at: until then its clock is needed.
    let mut awaited = vec![0_u32; sessions.len() as usize];
    for txn in (0..sessions.len()).flat_map(before) {
        if let Some(count) = awaited.get_mut(txn as usize) {
            *count += 1;
        }
    }
    for &by in order {
        let reads = sessions.reads.row(by);
        now.fill(0);
        for txn in before(by) {
            clocks.join(txn, &mut now);
        }
        for read in reads {
            let then = clocks.of(read.from);
            let groups = groups.row(read.key);
            found.comparisons += groups.len() as u64;
            for group in groups {
                let at = group.session as usize;
                let high = now.get(at).copied().unwrap_or(0);
                // What came before the writer is before it anyway.
                let low = then.get(at).copied().unwrap_or(0);
                if high <= low {
                    continue;
                }
                if let Some(writer) = group.last_between(&writers, low, high) {
                    found.add(writer, read.from, by);
                }
            }
        }
        for txn in before(by) {
            if let Some(count) = awaited.get_mut(txn as usize) {
                *count = count.saturating_sub(1);
                if *count == 0 {
                    clocks.forget(txn);
                }
            }
        }
        if let Some((session, place)) = sessions.at(by)
            && awaited.get(by as usize).is_some_and(|count| *count > 0)
        {
            if let Some(own) = now.get_mut(session as usize) {
                *own = place;
            }
            clocks.keep(by, &now);
        }
        found.comparisons += now.len() as u64;
        if found.exceeds(budget, clocks.bytes()) {
            break;
        }
    }
    found
}

/// The transactions that it read from, as often as it did.
pub(crate) fn sources<'s>(
    sessions: &'s SessionTransactions<'_, '_>,
    txn: u32,
) -> impl Iterator<Item = u32> + Clone + 's {
    let reads = sessions.reads.row(txn).iter().map(|read| read.from);
    reads.filter(|from| *from != NONE)
}

/// All writers by register, each as its place in its session and its number, and where each begins.
fn by_register(
    sessions: &SessionTransactions<'_, '_>,
) -> (Vec<(u32, u32)>, JaggedArray<SessionWriters>) {
    let written = sessions.sessions.items().iter().flat_map(|txn| {
        let keys = sessions.writes.row(*txn).iter();
        keys.map(move |key| (*key, *txn))
    });
    let by_key = JaggedArray::sorted(sessions.txns.keys(), written);
    let mut groups: JaggedArray<SessionWriters> = JaggedArray::new();
    let mut from = 0;
    for key in 0..by_key.len() {
        let of = |txn: &u32| sessions.session.get(*txn as usize);
        for group in by_key.row(key).chunk_by(|a, b| of(a) == of(b)) {
            let to = from + group.len() as u32;
            let session = group.first().and_then(of).copied().unwrap_or(NONE);
            groups.push(SessionWriters { session, from, to });
            from = to;
        }
        groups.end_row();
    }
    let place = |txn: &u32| sessions.place.get(*txn as usize).copied();
    let placed = |txn: &u32| (place(txn).unwrap_or(0), *txn);
    (by_key.items().iter().map(placed).collect(), groups)
}
