//! Collects the appends and reads of each list.

use crate::history::normal::{
    MicroOpKind, NumberedMicroOp, ReadMeaning, ReadOrigin, TransactionHistory, TransactionOutcome,
};
use crate::transactions::registers::describe_internal_anomaly;
use crate::transactions::verdict::BoundedAnomalies;

/// Marks a key that has no list.
const NONE: u32 = u32::MAX;

/// A read of a list that does not follow from its transaction's earlier steps.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListRead<'t> {
    pub(super) txn: u32,
    pub(super) seen: &'t [u32],
    /// What the transaction last read of the same version, perhaps with more of its own appends.
    extended: &'t [u32],
    /// The length of the list before the transaction's own appends.
    pub(super) before: usize,
}

#[derive(Debug)]
pub(super) struct ListHistory<'t> {
    pub(super) key: u32,
    /// Each append, as its transaction and element, in the order of the micro-operations.
    pub(super) appends: Vec<(u32, u32)>,
    pub(super) reads: Vec<ListRead<'t>>,
    /// The elements that the longest read returned. They define the list's version order.
    pub(super) order: &'t [u32],
    /// Whether the order is unusable, because reads disagree or an element was appended twice.
    pub(super) is_unordered: bool,
}

struct KnownList<'t> {
    key: u32,
    /// What the transaction last read, without its own appends.
    last: Option<&'t [u32]>,
    /// The transaction's own appends so far.
    own: Vec<u32>,
}

#[derive(Debug)]
pub(super) struct ListHistories<'t, 'a> {
    txns: &'t TransactionHistory<'a>,
    /// For each key, the index of its list, or [`NONE`].
    index_of_key: Vec<u32>,
    pub(super) lists: Vec<ListHistory<'t>>,
    pub(super) anomalies: BoundedAnomalies,
    pub(super) observations: usize,
}

/// Groups appends and reads by list, and reports transactions that contradict themselves.
pub(super) fn collect_lists<'t, 'a>(txns: &'t TransactionHistory<'a>) -> ListHistories<'t, 'a> {
    let mut lists = ListHistories {
        txns,
        index_of_key: vec![NONE; txns.key_count() as usize],
        lists: Vec::new(),
        anomalies: BoundedAnomalies::default(),
        observations: 0,
    };
    for txn in 0..txns.len() {
        for step in txns
            .steps(txn)
            .filter(|step| step.did == MicroOpKind::Appended)
        {
            let is_repeated = txns.unique_writer(step.key, step.value).is_none();
            if let Some(list) = lists.list_mut(step.key) {
                list.appends.push((txn, step.value));
                list.is_unordered |= is_repeated;
            }
        }
    }
    for txn in (0..txns.len()).filter(|txn| txns.outcome(*txn) == TransactionOutcome::Ok) {
        lists.replay_transaction(txn);
    }
    // If the history has appends, a read of a list that was never appended to also counts as an
    // observation, since the read must return an empty list.
    let is_untouched = |list: &&ListHistory<'_>| list.appends.is_empty() && !list.reads.is_empty();
    if lists.lists.iter().any(|list| !list.appends.is_empty()) {
        lists.observations += lists.lists.iter().filter(is_untouched).count();
    }
    for list in &mut lists.lists {
        // Reading back an own append shows its place, unless that contradicts another read, which is
        // then reported as a lost update.
        let mut extended = list.reads.iter().map(|read| read.extended);
        let longest = extended.clone().max_by_key(|seen| seen.len());
        if extended.all(|seen| longest.unwrap_or_default().starts_with(seen)) {
            for read in &mut list.reads {
                read.seen = read.extended;
            }
        }
        let seen = list.reads.iter().map(|read| read.seen);
        list.order = seen.max_by_key(|seen| seen.len()).unwrap_or_default();
    }
    lists
}

impl<'t> ListHistories<'t, '_> {
    fn list_mut(&mut self, key: u32) -> Option<&mut ListHistory<'t>> {
        let at = self.index_of_key.get_mut(key as usize)?;
        if *at == NONE {
            *at = self.lists.len() as u32;
            self.lists.push(ListHistory {
                key,
                appends: Vec::new(),
                reads: Vec::new(),
                order: &[],
                is_unordered: false,
            });
        }
        self.lists.get_mut(*at as usize)
    }

    /// Records each version that a transaction has read, and reports a read that contradicts the
    /// transaction's own earlier reads or appends.
    fn replay_transaction(&mut self, txn: u32) {
        let txns = self.txns;
        let mut known: Vec<KnownList<'t>> = Vec::new();
        let mut is_repeatable = true;
        for (at, step) in txns.numbered_steps(txn) {
            let key = step.key;
            let index = known.iter().position(|known| known.key == key);
            let index = index.unwrap_or_else(|| {
                known.push(KnownList {
                    key,
                    last: None,
                    own: Vec::new(),
                });
                known.len() - 1
            });
            let Some(KnownList { last, own, .. }) = known.get_mut(index) else {
                continue;
            };
            let seen = match step.did {
                MicroOpKind::Appended => {
                    own.push(step.value);
                    continue;
                }
                MicroOpKind::SawNothing | MicroOpKind::SawList => txns.list_elements(step),
                _ => continue,
            };
            // Count the read only if it saw another transaction's append. The transaction's own
            // appends say nothing about isolation.
            self.observations += usize::from(seen.len() > own.len());
            // A read must end with the transaction's own appends, and begin like its previous read.
            let head = seen.strip_suffix(own.as_slice());
            let is_future = self.reads_future_append(txn, (at, step));
            let Some(head) = head.filter(|_| !is_future) else {
                let name = if is_future {
                    "future-read"
                } else {
                    "not-own-write"
                };
                self.anomalies
                    .extend(describe_internal_anomaly(txns, (txn, at), name));
                return;
            };
            let has_duplicate = own.iter().any(|element| head.contains(element));
            let shows_own = txns.read_meaning() == ReadMeaning::Final
                || has_duplicate
                || txns.ends_within_writer(txn, key, head);
            let seen = if shows_own { seen } else { head };
            let previous = last.replace(head);
            if previous == Some(head) {
                if let Some(read) = self.list_mut(key).and_then(|list| list.reads.last_mut()) {
                    read.extended = seen;
                }
                continue;
            }
            // Weak levels allow a read that is not repeatable, so it must be checked like a first one.
            if previous.is_some() && std::mem::take(&mut is_repeatable) {
                self.anomalies
                    .extend(describe_internal_anomaly(txns, (txn, at), "internal"));
            }
            let before = head.len();
            if let Some(list) = self.list_mut(key) {
                list.reads.push(ListRead {
                    txn,
                    seen,
                    extended: seen,
                    before,
                });
            }
        }
    }

    /// Whether a read contains an element that its own transaction appended only later.
    fn reads_future_append(&self, txn: u32, (at, read): (u32, NumberedMicroOp)) -> bool {
        let mut steps = self.txns.numbered_steps(txn);
        steps.any(|(later, step)| {
            let value = Some(step.value);
            later > at
                && (step.did, step.key) == (MicroOpKind::Appended, read.key)
                && self.txns.read_origin(txn, step.key, value) == ReadOrigin::Own
                && self.txns.list_elements(read).contains(&step.value)
        })
    }
}
