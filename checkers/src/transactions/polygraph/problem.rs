//! Builds the input of the search for an order of transactions. Keys and values are replaced by
//! integer ids.

use std::ops::Range;

use rustc_hash::{FxHashMap, FxHashSet};

use crate::history::normal::{GONE, OPEN, ReadOrigin, TransactionHistory, TransactionOutcome};
use crate::transactions::registers::RegisterRead;

/// The value of a register that was never written, or whose value was deleted.
pub(super) const INITIAL: u32 = GONE;

#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    /// The index of this transaction in the [`TransactionHistory`].
    pub(super) call: u32,
    pub(super) session: u32,
    pub(super) invoked: u32,
    /// The time of the completion; `None` if the transaction may take effect at any later time.
    pub(super) ret: Option<u32>,
    /// Whether the transaction is known to have committed. An indeterminate transaction counts as
    /// committed only if some read saw one of its writes.
    pub(super) is_certain: bool,
}

/// A transaction's first read of a register that it had not written itself. The compare-and-set of
/// an indeterminate transaction also counts as a read: if it took effect, it found the expected
/// value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ValueRead {
    pub(super) txn: u32,
    pub(super) key: u32,
    /// The id of the value that was read, or [`INITIAL`] for the register's initial state.
    pub(super) value: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ValueWrite {
    pub(super) txn: u32,
    pub(super) key: u32,
    pub(super) value: u32,
}

/// The transactions that may have taken effect, in the order of invocation.
#[derive(Clone, Debug, Default)]
pub(super) struct Transactions {
    pub(super) members: Vec<Member>,
    /// All reads, sorted by transaction. A transaction has at most one entry per register.
    pub(super) reads: Vec<ValueRead>,
    /// All writes, sorted by transaction. A transaction has at most one entry per register.
    pub(super) writes: Vec<ValueWrite>,
    pub(super) keys: u32,
    /// For each transaction, the indices at which its entries begin in `reads` and in `writes`. A
    /// final entry holds the lengths of both lists.
    starts: Vec<[u32; 2]>,
}

impl Transactions {
    /// Collects all committed transactions, and the indeterminate ones that wrote a value that was
    /// read.
    pub(super) fn new(txns: &TransactionHistory<'_>, reads: &[RegisterRead]) -> Self {
        let is_unknown = |txn: &u32| txns.outcome(*txn) == TransactionOutcome::Unknown;
        let first_read = |txn: u32| {
            let step = txns.steps(txn).next()?;
            Some((step.key, step.observed_value()?.unwrap_or(INITIAL)))
        };
        let expected_by_cas = (0..txns.len()).filter(is_unknown).filter_map(first_read);
        let seen = reads.iter();
        let seen = seen.map(|read| (read.key, read.seen.unwrap_or(INITIAL)));
        let seen: FxHashSet<(u32, u32)> = seen.chain(expected_by_cas).collect();
        let mut problem = Self {
            keys: txns.key_count(),
            ..Self::default()
        };
        let mut places = vec![INITIAL; txns.len() as usize];
        for call in 0..txns.len() {
            let is_certain = txns.outcome(call) == TransactionOutcome::Ok;
            let (txn, from) = (problem.members.len() as u32, problem.writes.len());
            // Only a transaction's last write of each register is visible to others.
            for step in txns.steps(call).rev() {
                if let Some(value) = step.written_value()
                    && problem.writes[from..]
                        .iter()
                        .all(|write| write.key != step.key)
                {
                    let key = step.key;
                    problem.writes.push(ValueWrite { txn, key, value });
                }
            }
            let was_seen = || {
                problem.writes[from..]
                    .iter()
                    .any(|entry| seen.contains(&(entry.key, entry.value)))
            };
            // An indeterminate transaction whose writes nobody saw may have aborted, so omit it.
            let may_matter = is_unknown(&call) && was_seen();
            if !is_certain && !may_matter {
                problem.writes.truncate(from);
                continue;
            }
            if let Some((key, value)) = first_read(call).filter(|_| !is_certain) {
                problem.reads.push(ValueRead { txn, key, value });
            }
            places[call as usize] = txn;
            let (invoked, ret) = txns.event_interval(call);
            problem.members.push(Member {
                call,
                session: txns.process(call),
                invoked,
                ret: (ret != OPEN).then_some(ret),
                is_certain,
            });
        }
        // Reads of aborted, intermediate or unwritten values are reported separately.
        let is_usable = |origin| {
            matches!(
                origin,
                ReadOrigin::Nothing | ReadOrigin::Final(_) | ReadOrigin::Ambiguous
            )
        };
        let usable = reads.iter().filter(|read| is_usable(read.origin));
        problem.reads.extend(usable.map(|read| ValueRead {
            txn: places[read.txn as usize],
            key: read.key,
            value: read.seen.unwrap_or(INITIAL),
        }));
        problem.reads.sort_by_key(|read| read.txn);
        problem.merge_initial_values(txns);
        problem.with_row_starts()
    }

    /// If a write stores a register's initial value again, gives that value the id [`INITIAL`]. A
    /// read of the value may have seen either the initial state or that write.
    fn merge_initial_values(&mut self, txns: &TransactionHistory<'_>) {
        let reads = self
            .reads
            .iter_mut()
            .map(|entry| (entry.key, &mut entry.value));
        let writes = self
            .writes
            .iter_mut()
            .map(|entry| (entry.key, &mut entry.value));
        for (key, value) in reads.chain(writes) {
            if txns.is_rewritten_initial(key, *value) {
                *value = INITIAL;
            }
        }
    }

    /// Computes `starts` from the sorted reads and writes.
    fn with_row_starts(mut self) -> Self {
        let (mut read, mut write) = (0, 0);
        self.starts = (0..=self.members.len() as u32)
            .map(|txn| {
                let reads = self.reads[read..].iter();
                read += reads.take_while(|entry| entry.txn < txn).count();
                let writes = self.writes[write..].iter();
                write += writes.take_while(|entry| entry.txn < txn).count();
                [read as u32, write as u32]
            })
            .collect();
        self
    }

    fn entry_range(&self, txn: u32, starts_column: usize) -> Range<usize> {
        let start = |txn: usize| self.starts[txn][starts_column] as usize;
        start(txn as usize)..start(txn as usize + 1)
    }

    pub(super) fn read_range(&self, txn: u32) -> Range<usize> {
        self.entry_range(txn, 0)
    }

    pub(super) fn write_range(&self, txn: u32) -> Range<usize> {
        self.entry_range(txn, 1)
    }

    /// Returns the subproblem of these transactions. Drops each read whose value an excluded
    /// transaction may have written. This only removes constraints: if the subproblem has no valid
    /// order, neither has the whole problem.
    pub(super) fn restrict_to(&self, txns: &[u32]) -> Self {
        let mut subset = Self {
            members: txns.iter().map(|txn| self.members[*txn as usize]).collect(),
            keys: self.keys,
            ..Self::default()
        };
        let mut is_included = vec![false; self.members.len()];
        for (txn, original) in (0..).zip(txns) {
            is_included[*original as usize] = true;
            let (reads, writes) = (self.read_range(*original), self.write_range(*original));
            (subset.reads).extend(self.reads[reads].iter().map(|it| ValueRead { txn, ..*it }));
            (subset.writes).extend(
                self.writes[writes]
                    .iter()
                    .map(|it| ValueWrite { txn, ..*it }),
            );
        }
        // Keep a read only if all writers of its value are in the subset.
        let mut kept: FxHashSet<_> = subset.reads.iter().map(|it| (it.key, it.value)).collect();
        for write in self
            .writes
            .iter()
            .filter(|it| !is_included[it.txn as usize])
        {
            kept.remove(&(write.key, write.value));
        }
        (subset.reads).retain(|read| kept.contains(&(read.key, read.value)));
        subset.with_row_starts()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StrongIsolation {
    /// Each transaction takes effect at one point in time.
    Serializable,
    /// Each transaction reads at one point and writes at a later one. If two write the same
    /// register, the second starts after the first committed.
    Snapshot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequiredOrder {
    Any,
    /// The order of each client's transactions.
    Session,
    /// A transaction precedes all those that were invoked after it completed.
    RealTime,
}

impl StrongIsolation {
    /// Returns the graph node at which `txn` performs its reads. Under serializability, this is
    /// also its commit node.
    pub(super) const fn start_node(self, txn: u32) -> u32 {
        match self {
            Self::Serializable => txn,
            Self::Snapshot => 2 * txn,
        }
    }

    /// Returns the graph node at which the writes of `txn` take effect.
    pub(super) const fn commit_node(self, txn: u32) -> u32 {
        match self {
            Self::Serializable => txn,
            Self::Snapshot => 2 * txn + 1,
        }
    }

    pub(super) const fn txn_of_node(self, node: u32) -> u32 {
        match self {
            Self::Serializable => node,
            Self::Snapshot => node / 2,
        }
    }
}

/// Whether `order` is a valid execution: it must contain every committed transaction, respect the
/// `required` order, and reproduce every read. Under snapshot isolation, each transaction occurs
/// twice, at its start and at its commit.
pub(super) fn verify_order(
    txns: &Transactions,
    isolation: StrongIsolation,
    required: RequiredOrder,
    order: &[u32],
) -> bool {
    is_complete_and_ordered(txns, isolation, required, order)
        && reproduces_reads(txns, isolation, order)
}

/// Whether every committed transaction runs exactly once, and commits before the start of those
/// that must follow it.
fn is_complete_and_ordered(
    txns: &Transactions,
    isolation: StrongIsolation,
    required: RequiredOrder,
    order: &[u32],
) -> bool {
    let entries_per_txn = 1 + u32::from(isolation == StrongIsolation::Snapshot);
    let mut entries = vec![0; txns.members.len()];
    // Among the transactions that have started: the latest invocation, and the last of each session.
    let mut latest_invocation = 0;
    let mut last_of_session: FxHashMap<u32, u32> = FxHashMap::default();
    for &txn in order {
        let member = txns.members[txn as usize];
        entries[txn as usize] += 1;
        // An indeterminate transaction may take effect at any later time.
        let is_overtaken = match required {
            RequiredOrder::Any => false,
            RequiredOrder::Session => {
                let last = last_of_session.entry(member.session).or_default();
                *last = txn.max(*last);
                member.ret.is_some() && txn < *last
            }
            RequiredOrder::RealTime => member.ret.is_some_and(|ret| ret < latest_invocation),
        };
        if is_overtaken {
            return false;
        }
        latest_invocation = latest_invocation.max(member.invoked);
    }
    let mut members = txns.members.iter().zip(entries);
    members.all(|(member, count)| count == entries_per_txn || (count == 0 && !member.is_certain))
}

/// Runs the transactions in `order`. Between the start and the commit of a transaction, no other
/// may commit a write to a register that it writes.
fn reproduces_reads(txns: &Transactions, isolation: StrongIsolation, order: &[u32]) -> bool {
    let mut values = vec![INITIAL; txns.keys as usize];
    let mut commits = vec![0_u32; txns.keys as usize];
    let mut started: FxHashMap<u32, u32> = FxHashMap::default();
    for (now, &txn) in (1..).zip(order) {
        let since = match isolation {
            StrongIsolation::Serializable => Some(now),
            StrongIsolation::Snapshot => started.remove(&txn),
        };
        let is_start = isolation == StrongIsolation::Serializable || since.is_none();
        let mut reads = txns.reads[txns.read_range(txn)].iter();
        if is_start && !reads.all(|read| values[read.key as usize] == read.value) {
            return false;
        }
        let Some(since) = since else {
            started.insert(txn, now);
            continue;
        };
        for write in &txns.writes[txns.write_range(txn)] {
            let last = std::mem::replace(&mut commits[write.key as usize], now);
            // Enforce first-committer-wins: the order is invalid if another transaction committed a
            // write to this key after this transaction started.
            if last > since {
                return false;
            }
            values[write.key as usize] = write.value;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_accepted_exactly_if_it_respects_every_required_pair() {
        let member = |(session, invoked, ret)| Member {
            call: 0,
            session,
            invoked,
            ret: Some(ret),
            is_certain: true,
        };
        let members = [(0, 0, 2), (1, 1, 3), (0, 4, 5)].map(member).to_vec();
        let txns = Transactions {
            members,
            ..Transactions::default()
        };
        let txns = txns.with_row_starts();
        for (isolation, length) in [
            (StrongIsolation::Serializable, 3),
            (StrongIsolation::Snapshot, 6),
        ] {
            for code in 0..3_u32.pow(length) {
                let order: Vec<u32> = (0..length)
                    .map(|digit| code / 3_u32.pow(digit) % 3)
                    .collect();
                let positions = |txn| (0..).zip(&order).filter(move |entry| *entry.1 == txn);
                let is_complete = (0..3).all(|txn| positions(txn).count() == order.len() / 3);
                let precedes =
                    |&(first, next): &(u32, u32)| positions(first).max() < positions(next).min();
                for (required, pairs) in [
                    (RequiredOrder::Any, &[][..]),
                    (RequiredOrder::Session, &[(0, 2)]),
                    (RequiredOrder::RealTime, &[(0, 2), (1, 2)]),
                ] {
                    assert_eq!(
                        verify_order(&txns, isolation, required, &order),
                        is_complete && pairs.iter().all(precedes),
                        "{required:?}: {order:?}"
                    );
                }
            }
        }
    }
}
