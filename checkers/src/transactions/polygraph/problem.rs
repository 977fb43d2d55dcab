//! Transactions on registers in numbers.

use std::ops::Range;

use rustc_hash::{FxHashMap, FxHashSet};

use crate::history::normal::{GONE, OPEN, ReadOrigin, TransactionHistory, TransactionOutcome};
use crate::transactions::registers::RegisterRead;

/// In place of a value: nothing had been written, or what was there is gone.
pub(super) const INITIAL: u32 = GONE;

#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    /// Its place among the transactions of the history.
    pub(super) call: u32,
    pub(super) session: u32,
    pub(super) invoked: u32,
    /// When it ended; `None` if it may take effect at any later time.
    pub(super) ret: Option<u32>,
    /// Whether it took effect for certain. Of others, only a read can show it.
    pub(super) is_certain: bool,
}

/// The first read of a register by a transaction, before it wrote it. If the transaction may not have
/// taken effect, neither may the read: it is what a compare-and-set must have found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ValueRead {
    pub(super) txn: u32,
    pub(super) key: u32,
    /// The value, or [`INITIAL`].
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
    /// Sorted by transaction; at most one for each transaction and register.
    pub(super) reads: Vec<ValueRead>,
    /// Sorted by transaction; at most one for each transaction and register.
    pub(super) writes: Vec<ValueWrite>,
    pub(super) keys: u32,
    /// Where the reads and the writes of each transaction begin, and at last where all end.
    starts: Vec<[u32; 2]>,
}

impl Transactions {
    /// All that succeeded, and those of unknown end that wrote something that was read.
    pub(super) fn new(txns: &TransactionHistory<'_>, reads: &[RegisterRead]) -> Self {
        let is_unknown = |txn: &u32| txns.ended(*txn) == TransactionOutcome::Unknown;
        let found = |txn: u32| {
            let step = txns.steps(txn).next()?;
            Some((step.key, step.saw()?.unwrap_or(INITIAL)))
        };
        let swaps = (0..txns.len()).filter(is_unknown).filter_map(found);
        let seen = reads.iter();
        let seen = seen.map(|read| (read.key, read.seen.unwrap_or(INITIAL)));
        let seen: FxHashSet<(u32, u32)> = seen.chain(swaps).collect();
        let mut all = Self {
            keys: txns.keys(),
            ..Self::default()
        };
        let mut places = vec![INITIAL; txns.len() as usize];
        for call in 0..txns.len() {
            let is_certain = txns.ended(call) == TransactionOutcome::Ok;
            let (txn, from) = (all.members.len() as u32, all.writes.len());
            for step in txns.steps(call).rev() {
                if let Some(value) = step.brought()
                    && all.writes[from..].iter().all(|write| write.key != step.key)
                {
                    let key = step.key;
                    all.writes.push(ValueWrite { txn, key, value });
                }
            }
            let was_seen = || {
                all.writes[from..]
                    .iter()
                    .any(|it| seen.contains(&(it.key, it.value)))
            };
            let may_matter = is_unknown(&call) && was_seen();
            if !is_certain && !may_matter {
                all.writes.truncate(from);
                continue;
            }
            if let Some((key, value)) = found(call).filter(|_| !is_certain) {
                all.reads.push(ValueRead { txn, key, value });
            }
            places[call as usize] = txn;
            let (invoked, ret) = txns.interval(call);
            all.members.push(Member {
                call,
                session: txns.process(call),
                invoked,
                ret: (ret != OPEN).then_some(ret),
                is_certain,
            });
        }
        let is_usable = |origin| {
            matches!(
                origin,
                ReadOrigin::Nothing | ReadOrigin::Final(_) | ReadOrigin::Several
            )
        };
        let usable = reads.iter().filter(|read| is_usable(read.origin));
        all.reads.extend(usable.map(|read| ValueRead {
            txn: places[read.txn as usize],
            key: read.key,
            value: read.seen.unwrap_or(INITIAL),
        }));
        all.reads.sort_by_key(|read| read.txn);
        all.merge_initial_values(txns);
        all.sorted()
    }

    /// A write of the initial value restores the initial state, so a read of it has both sources.
    fn merge_initial_values(&mut self, txns: &TransactionHistory<'_>) {
        let reads = self.reads.iter_mut().map(|it| (it.key, &mut it.value));
        let writes = self.writes.iter_mut().map(|it| (it.key, &mut it.value));
        for (key, value) in reads.chain(writes) {
            if txns.is_rewritten_initial(key, *value) {
                *value = INITIAL;
            }
        }
    }

    /// The same with the places of each transaction's reads and writes.
    fn sorted(mut self) -> Self {
        let (mut read, mut write) = (0, 0);
        self.starts = (0..=self.members.len() as u32)
            .map(|txn| {
                let reads = self.reads[read..].iter();
                read += reads.take_while(|it| it.txn < txn).count();
                let writes = self.writes[write..].iter();
                write += writes.take_while(|it| it.txn < txn).count();
                [read as u32, write as u32]
            })
            .collect();
        self
    }

    fn range(&self, txn: u32, kind: usize) -> Range<usize> {
        let start = |txn: usize| self.starts[txn][kind] as usize;
        start(txn as usize)..start(txn as usize + 1)
    }

    pub(super) fn reads_of(&self, txn: u32) -> Range<usize> {
        self.range(txn, 0)
    }

    pub(super) fn writes_of(&self, txn: u32) -> Range<usize> {
        self.range(txn, 1)
    }

    /// How many transactions wrote each value to each register.
    fn writers(&self) -> FxHashMap<(u32, u32), u32> {
        let mut writers = FxHashMap::default();
        for write in &self.writes {
            *writers.entry((write.key, write.value)).or_default() += 1;
        }
        writers
    }

    /// Some of the transactions alone, without reads of what others may have written. If these
    /// cannot be put in order, neither can all: the other answers stay explained.
    pub(super) fn only(&self, txns: &[u32]) -> Self {
        let place: FxHashMap<u32, u32> = txns.iter().copied().zip(0..).collect();
        let mut part = Self {
            members: txns.iter().map(|txn| self.members[*txn as usize]).collect(),
            keys: self.keys,
            ..Self::default()
        };
        let writes = self.writes.iter();
        part.writes.extend(writes.filter_map(|write| {
            let txn = *place.get(&write.txn)?;
            Some(ValueWrite { txn, ..*write })
        }));
        let (all, kept) = (self.writers(), part.writers());
        let reads = self.reads.iter();
        part.reads.extend(reads.filter_map(|read| {
            let txn = *place.get(&read.txn)?;
            let written = (read.key, read.value);
            (all.get(&written) == kept.get(&written)).then_some(ValueRead { txn, ..*read })
        }));
        part.sorted()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StrongIsolation {
    /// Each takes effect at one point in time.
    Serializable,
    /// Each reads as of one point and writes at a later one; of two that write the same register
    /// the second starts after the first committed.
    Snapshot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RequiredOrder {
    Any,
    /// That of each client's transactions.
    Session,
    /// What had ended before another was invoked comes before it.
    RealTime,
}

impl StrongIsolation {
    /// The node at which a transaction reads.
    pub(super) const fn start(self, txn: u32) -> u32 {
        match self {
            Self::Serializable => txn,
            Self::Snapshot => 2 * txn,
        }
    }

    /// The node at which a transaction writes.
    pub(super) const fn commit(self, txn: u32) -> u32 {
        match self {
            Self::Serializable => txn,
            Self::Snapshot => 2 * txn + 1,
        }
    }

    pub(super) const fn txn(self, node: u32) -> u32 {
        match self {
            Self::Serializable => node,
            Self::Snapshot => node / 2,
        }
    }
}

/// Whether every transaction that took effect is in this order, and reads there what it had read.
/// Under snapshot isolation each is named at its start and at its commit, and nobody else may write
/// what it writes in between.
pub(super) fn explains(txns: &Transactions, isolation: StrongIsolation, order: &[u32]) -> bool {
    let mut values = vec![INITIAL; txns.keys as usize];
    let mut commits = vec![0_u32; txns.keys as usize];
    let mut started: FxHashMap<u32, u32> = FxHashMap::default();
    let mut missing = txns.members.iter().filter(|it| it.is_certain).count();
    for (now, &txn) in (1..).zip(order) {
        let since = match isolation {
            StrongIsolation::Serializable => Some(now),
            StrongIsolation::Snapshot => started.remove(&txn),
        };
        let is_start = isolation == StrongIsolation::Serializable || since.is_none();
        let mut reads = txns.reads[txns.reads_of(txn)].iter();
        if is_start && !reads.all(|read| values[read.key as usize] == read.value) {
            return false;
        }
        let Some(since) = since else {
            started.insert(txn, now);
            continue;
        };
        missing -= usize::from(txns.members[txn as usize].is_certain);
        for write in &txns.writes[txns.writes_of(txn)] {
            let last = std::mem::replace(&mut commits[write.key as usize], now);
            if last > since {
                return false;
            }
            values[write.key as usize] = write.value;
        }
    }
    missing == 0
}
