//! Guesses a serial order of the transactions, with one of two heuristics. The first executes the
//! transactions one by one on simulated registers. The second orders the versions of each register
//! by when they were first observed.
//!
//! A guess may be wrong. That is safe, because the caller verifies every guess.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rustc_hash::FxHashMap;

use super::chains;
use super::problem::{INITIAL, Member, RequiredOrder, StrongIsolation, Transactions, ValueRead};
use crate::graph::JaggedArray;

/// Guesses a serial order that respects real time, by executing the transactions one by one on
/// simulated registers. A transaction can run once the registers hold the values that it read, and
/// no other transaction still has to read a version that it overwrites. If several can run, the one
/// that completed first is chosen.
///
/// If no transaction can run, some version was written too early: it cannot be overwritten until
/// its readers have run, and those wait for other transactions. The simulation then backtracks to
/// before that write, and runs the other transactions first.
pub(super) fn order_by_replay(txns: &Transactions, steps: &mut u64) -> Option<Vec<u32>> {
    let mut run = GreedyRun::new(txns);
    // Limit the number of attempts in proportion to the number of transactions. Beyond that limit,
    // the full search is likely to be faster.
    let mut attempts = 100_000 + 64 * txns.members.len() as u64;
    while run.left > 0 {
        attempts = attempts.checked_sub(1)?;
        *steps = steps.checked_sub(1)?;
        if let Some(next) = run.next_runnable() {
            run.run_transaction(next);
            continue;
        }
        // No transaction can run. Record which writer ran too early and which transaction must
        // precede it, so that the next attempt avoids this deadlock.
        let (early, late) = run.find_deadlock_cause()?;
        run.must_follow.entry(early).or_default().push(late);
        run.undo_through(early);
    }
    Some(run.done.into_iter().map(|done| done.txn).collect())
}

/// Guesses a serial order that respects sessions, and orders the versions of each register by when
/// they were first observed. This suits lagging replicas that apply all writes in one order.
pub(super) fn order_by_versions(txns: &Transactions, steps: &mut u64) -> Option<Vec<u32>> {
    *steps = steps.checked_sub((txns.reads.len() + txns.writes.len()) as u64)?;
    let versions = Versions::new(txns);
    let serial = StrongIsolation::Serializable;
    let mut after = chains::build_base_order(txns, RequiredOrder::Session, serial).after;
    let ret = |txn: u32| txns.members[txn as usize].ret.unwrap_or(u32::MAX);
    let known_at = |write: u32| {
        let readers = versions.readers.row(write).iter().map(|txn| ret(*txn));
        readers.fold(ret(txns.writes[write as usize].txn), u32::min)
    };
    let mut sorted: Vec<(u32, u32, u32)> = (0..)
        .zip(&txns.writes)
        .map(|(at, write)| (write.key, known_at(at), at))
        .collect();
    sorted.sort_unstable();
    // The version order is now fixed, so all dependencies are known. Add the write-write edges, the
    // write-read edges, and the anti-dependencies from the readers of each version to the writer of
    // the next.
    for versions_of_key in sorted.chunk_by(|one, next| one.0 == next.0) {
        let mut before = versions.initial_version(versions_of_key[0].0);
        for &(.., write) in versions_of_key {
            let writer = txns.writes[write as usize].txn;
            if let Some(before) = txns.writes.get(before as usize) {
                after[before.txn as usize].push(writer);
            }
            for &reader in versions
                .readers
                .row(before)
                .iter()
                .filter(|other| **other != writer)
            {
                after[reader as usize].push(writer);
            }
            after[writer as usize].extend(versions.readers.row(write));
            before = write;
        }
    }
    let order = chains::sort_topologically(&after);
    (order.len() == after.len()).then_some(order)
}

/// The writer and the readers of each version.
struct Versions {
    /// Maps a register and a value to the index of the write that stored it; [`INITIAL`] if several
    /// writes did.
    writers: FxHashMap<(u32, u32), u32>,
    /// The transactions that read each version. There is one row per write, followed by one row per
    /// register for its initial version.
    readers: JaggedArray<u32>,
    writes: u32,
}

impl Versions {
    fn new(txns: &Transactions) -> Self {
        let mut writers: FxHashMap<(u32, u32), u32> = FxHashMap::default();
        writers.reserve(txns.writes.len());
        for (at, write) in (0..).zip(&txns.writes) {
            let same = writers.entry((write.key, write.value));
            same.and_modify(|only| *only = INITIAL).or_insert(at);
        }
        let initial = txns.writes.len() as u32;
        let known_since = first_overwrite_times(txns, &writers);
        let mut readers: Vec<(u32, u32)> = Vec::with_capacity(txns.reads.len());
        let is_certain = |read: &&ValueRead| txns.members[read.txn as usize].is_certain;
        for read in txns.reads.iter().filter(is_certain) {
            let was_overwritten = |since: &u32| *since < txns.members[read.txn as usize].invoked;
            let place = match read.value {
                INITIAL if !known_since.get(&read.key).is_some_and(was_overwritten) => {
                    Some(initial + read.key)
                }
                value => writers.get(&(read.key, value)).copied(),
            };
            readers.extend(place.filter(|at| *at != INITIAL).map(|at| (at, read.txn)));
        }
        Self {
            writers,
            readers: JaggedArray::from_row_items(initial + txns.keys, readers.iter().copied()),
            writes: initial,
        }
    }

    /// Returns the index of a register's initial version. Initial versions are numbered after the
    /// versions of all writes.
    const fn initial_version(&self, key: u32) -> u32 {
        self.writes + key
    }
}

/// Returns the time at which each register was first overwritten with a value other than its
/// initial one. Covers only registers whose initial value is later written again. A read of the
/// initial value after that time must have seen this later write, and not the initial state.
fn first_overwrite_times(
    txns: &Transactions,
    writers: &FxHashMap<(u32, u32), u32>,
) -> FxHashMap<u32, u32> {
    let mut known: FxHashMap<u32, u32> = FxHashMap::default();
    for write in &txns.writes {
        if write.value != INITIAL && writers.contains_key(&(write.key, INITIAL)) {
            let end = txns.members[write.txn as usize].ret.unwrap_or(u32::MAX);
            let since = known.entry(write.key).or_insert(end);
            *since = end.min(*since);
        }
    }
    known
}

/// A transaction that the simulation has executed, with the positions in the undo logs that are
/// needed to undo it.
struct ExecutedTransaction {
    txn: u32,
    /// The index at which this transaction's entries begin in the undo log of overwritten values.
    replaced: usize,
    /// The index at which this transaction's entries begin in the undo log of reads.
    read: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Event {
    /// The simulation executed the transaction with this number.
    Done(u32),
    /// A register (the first field) was set to a value (the second field).
    Written(u32, u32),
    /// The simulation executed a transaction that read the version with this index.
    Read(u32),
}

/// The reason why a transaction cannot run yet.
struct Obstacle {
    until: Event,
    /// The transaction that must run first; [`INITIAL`] if that is ambiguous.
    first: u32,
    /// If the obstacle is a version that cannot be overwritten until its remaining readers have
    /// run, the transaction that wrote that version.
    early: Option<u32>,
}

/// Executes transactions one by one on simulated registers, to guess a serial order. It chooses the
/// next transaction greedily, and can backtrack.
struct GreedyRun<'p> {
    txns: &'p Transactions,
    /// All transactions, sorted by completion.
    by_completion: Vec<u32>,
    completion_rank: Vec<u32>,
    /// The index in `by_completion` of the first transaction that has not run.
    due: usize,
    /// A min-heap of the transactions that may be able to run next. Each is stored as its index in
    /// `by_completion`.
    ready: BinaryHeap<Reverse<u32>>,
    /// Transactions that cannot run yet, because a transaction that precedes them in real time has
    /// not run.
    not_eligible: BinaryHeap<Reverse<u32>>,
    waiting: FxHashMap<Event, Vec<u32>>,
    versions: Versions,
    /// How many readers of each version have not run yet.
    unread: Vec<u32>,
    /// The value that each register holds, and the write that stored it.
    held: Vec<(u32, u32)>,
    /// Maps a transaction to others that must run before it. Entries are added when the simulation
    /// backtracks from a deadlock.
    must_follow: FxHashMap<u32, Vec<u32>>,
    is_done: Vec<bool>,
    done: Vec<ExecutedTransaction>,
    replaced: Vec<(u32, (u32, u32))>,
    read: Vec<u32>,
    /// The number of committed transactions that have not run yet.
    left: usize,
}

impl<'p> GreedyRun<'p> {
    fn new(txns: &'p Transactions) -> Self {
        let count = txns.members.len() as u32;
        let versions = Versions::new(txns);
        let member = |txn: u32| txns.members[txn as usize];
        let mut by_completion: Vec<u32> = (0..count).collect();
        by_completion.sort_by_key(|txn| (!member(*txn).is_certain, member(*txn).ret));
        let mut completion_rank = vec![0; count as usize];
        for (place, txn) in (0..).zip(&by_completion) {
            completion_rank[*txn as usize] = place;
        }
        Self {
            txns,
            by_completion,
            completion_rank,
            due: 0,
            ready: BinaryHeap::new(),
            not_eligible: (0..count).map(Reverse).collect(),
            waiting: FxHashMap::default(),
            unread: (0..versions.initial_version(txns.keys))
                .map(|write| versions.readers.row(write).len() as u32)
                .collect(),
            held: (0..txns.keys)
                .map(|key| (INITIAL, versions.initial_version(key)))
                .collect(),
            versions,
            must_follow: FxHashMap::default(),
            is_done: vec![false; count as usize],
            done: Vec::with_capacity(count as usize),
            replaced: Vec::new(),
            read: Vec::new(),
            left: txns.members.iter().filter(|other| other.is_certain).count(),
        }
    }

    fn member(&self, txn: u32) -> Member {
        self.txns.members[txn as usize]
    }

    /// Whether real-time order allows `txn` to run next. It does unless a transaction that has not
    /// run yet completed before `txn` was invoked.
    fn is_eligible(&self, txn: u32) -> bool {
        let due = self
            .by_completion
            .get(self.due)
            .and_then(|due| self.member(*due).ret);
        due.is_none_or(|due| self.member(txn).invoked < due)
    }

    /// Returns the transaction to run next: of those that can run, the one that completed first.
    /// Indeterminate transactions are chosen last.
    fn next_runnable(&mut self) -> Option<u32> {
        while let Some(due) = self.by_completion.get(self.due)
            && self.is_done[*due as usize]
        {
            self.due += 1;
        }
        while let Some(&Reverse(txn)) = self.not_eligible.peek()
            && self.is_eligible(txn)
        {
            self.not_eligible.pop();
            self.ready.push(Reverse(self.completion_rank[txn as usize]));
        }
        while let Some(Reverse(place)) = self.ready.pop() {
            let txn = self.by_completion[place as usize];
            if self.is_done[txn as usize] {
                continue;
            }
            if !self.is_eligible(txn) {
                self.not_eligible.push(Reverse(txn));
                continue;
            }
            match self.find_obstacle(txn) {
                None => return Some(txn),
                Some(obstacle) => self.waiting.entry(obstacle.until).or_default().push(txn),
            }
        }
        None
    }

    fn find_obstacle(&self, txn: u32) -> Option<Obstacle> {
        let mut must_follow = self.must_follow.get(&txn).into_iter().flatten().copied();
        if let Some(first) = must_follow.find(|first| !self.is_done[*first as usize]) {
            return Some(Obstacle {
                until: Event::Done(first),
                first,
                early: None,
            });
        }
        let writer = |at: u32| self.txns.writes.get(at as usize).map(|write| write.txn);
        let reads = &self.txns.reads[self.txns.read_range(txn)];
        let is_missing = |read: &&ValueRead| self.held[read.key as usize].0 != read.value;
        if let Some(read) = reads.iter().find(is_missing) {
            let write = self.versions.writers.get(&(read.key, read.value)).copied();
            return Some(Obstacle {
                until: Event::Written(read.key, read.value),
                first: write.and_then(writer).unwrap_or(INITIAL),
                early: None,
            });
        }
        self.txns.writes[self.txns.write_range(txn)]
            .iter()
            .find_map(|write| {
                let current = self.held[write.key as usize].1;
                let own = reads.iter().any(|read| read.key == write.key);
                // A version cannot be overwritten while another transaction still has to read it.
                if self.unread[current as usize] <= u32::from(own) {
                    return None;
                }
                let mut readers = self.versions.readers.row(current).iter().copied();
                let reader = readers.find(|other| *other != txn && !self.is_done[*other as usize]);
                Some(Obstacle {
                    until: Event::Read(current),
                    first: reader.unwrap_or(INITIAL),
                    early: writer(current),
                })
            })
    }

    /// Finds out why no transaction can run, by following the wait-for edges to a cycle. Returns a
    /// writer that ran too early, and a transaction that must run before that writer.
    fn find_deadlock_cause(&self) -> Option<(u32, u32)> {
        let due = self.by_completion.get(self.due).copied()?;
        let mut path: Vec<(u32, Option<u32>)> = Vec::new();
        let mut txn = due;
        while path.iter().all(|(known, _)| *known != txn) {
            let obstacle = self.find_obstacle(txn).filter(|_| self.is_eligible(txn));
            let (next, early) = obstacle.map_or((due, None), |other| (other.first, other.early));
            if next == INITIAL || self.is_done[next as usize] {
                return None;
            }
            path.push((txn, early));
            txn = next;
        }
        let from = path.iter().position(|(known, _)| *known == txn)?;
        let pairs = path[from..]
            .iter()
            .filter_map(|(late, early)| Some(((*early)?, *late)));
        let pairs: Vec<(u32, u32)> = pairs.collect();
        // Of the writers on the wait-for cycle, undo the one that ran last, since the earlier ones
        // may be in the right place.
        let mut recent = self.done.iter().rev();
        recent.find_map(|done| pairs.iter().copied().find(|pair| pair.0 == done.txn))
    }

    fn wake_waiters(&mut self, event: Event) {
        if !self.waiting.is_empty()
            && let Some(txns) = self.waiting.remove(&event)
        {
            let places = txns
                .iter()
                .map(|txn| Reverse(self.completion_rank[*txn as usize]));
            self.ready.extend(places);
        }
    }

    fn run_transaction(&mut self, txn: u32) {
        self.left -= usize::from(self.member(txn).is_certain);
        self.is_done[txn as usize] = true;
        self.done.push(ExecutedTransaction {
            txn,
            replaced: self.replaced.len(),
            read: self.read.len(),
        });
        self.wake_waiters(Event::Done(txn));
        // Only committed transactions are counted in `unread`, the number of readers that a version
        // still waits for. An indeterminate transaction may never run.
        let is_certain = self.member(txn).is_certain;
        let reads = self.txns.reads[self.txns.read_range(txn)].iter();
        for read in reads.filter(|_| is_certain) {
            let place = self.held[read.key as usize].1;
            let unread = &mut self.unread[place as usize];
            if *unread > 0 {
                *unread -= 1;
                self.read.push(place);
                self.wake_waiters(Event::Read(place));
            }
        }
        for at in self.txns.write_range(txn) {
            let write = self.txns.writes[at];
            let held = &mut self.held[write.key as usize];
            self.replaced.push((write.key, *held));
            *held = (write.value, at as u32);
            self.wake_waiters(Event::Written(write.key, write.value));
        }
    }

    /// Undoes `txn` and all transactions that ran after it.
    fn undo_through(&mut self, txn: u32) {
        while let Some(done) = self.done.pop() {
            let place = self.completion_rank[done.txn as usize];
            self.due = self.due.min(place as usize);
            self.ready.push(Reverse(place));
            self.left += usize::from(self.member(done.txn).is_certain);
            self.is_done[done.txn as usize] = false;
            for (key, held) in self.replaced.drain(done.replaced..).rev() {
                self.held[key as usize] = held;
            }
            for place in self.read.drain(done.read..) {
                self.unread[place as usize] += 1;
            }
            if done.txn == txn {
                break;
            }
        }
        // The undo may have unblocked any waiting transaction, so reconsider all of them.
        let waiting = self.waiting.drain().flat_map(|(_, txns)| txns);
        let places = waiting.map(|txn| Reverse(self.completion_rank[txn as usize]));
        self.ready.extend(places);
    }
}
