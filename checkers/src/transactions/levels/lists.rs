//! Adapts append-only lists to the checkers of registers. A list is treated as a register whose
//! value is its last element. The reads of the list also reveal the order of its versions.

use std::collections::BTreeSet;

use rustc_hash::FxHashSet;

use crate::graph::JaggedArray;
use crate::history::normal::{
    MicroOpKind, NumberedMicroOp, ReadOrigin, TransactionHistory, TransactionOutcome,
};

#[derive(Debug, Default)]
pub(crate) struct AppendOrder {
    /// Pairs of transactions that appended to the same list, the earlier appender first.
    pub(crate) pairs: Vec<(u32, u32)>,
    /// For each list, the transactions whose appends were read, in list order.
    pub(crate) read: JaggedArray<u32>,
    /// The key of a list whose reads disagree on the order of elements, with each other or with a
    /// writer, or contain a duplicate. No order is inferred for such a list.
    pub(crate) disputed: Option<u32>,
}

/// Returns the last element that `read` returned before the reading transaction's own appends, or
/// `None` if there is no such element.
///
/// # Errors
/// Returns the anomaly's name if the read lacks the transaction's own earlier appends, or contains
/// an element that the transaction appended only after the read.
pub(super) fn last_foreign_element(
    txns: &TransactionHistory<'_>,
    txn: u32,
    (at, read): (u32, NumberedMicroOp),
) -> Result<Option<u32>, &'static str> {
    let seen = txns.list_elements(read);
    let appends = txns.numbered_steps(txn);
    let mut appends =
        appends.filter(|(_, step)| (step.did, step.key) == (MicroOpKind::Appended, read.key));
    let own = appends.clone().take_while(|(index, _)| *index < at);
    let own: Vec<u32> = own.map(|(_, step)| step.value).collect();
    let is_future_append = |(index, step): (u32, NumberedMicroOp)| {
        index > at
            && txns.read_origin(txn, read.key, Some(step.value)) == ReadOrigin::Own
            && seen.contains(&step.value)
    };
    if appends.any(is_future_append) {
        return Err("future-read");
    }
    let head = seen.strip_suffix(own.as_slice()).ok_or("not-own-write")?;
    Ok(head.last().copied())
}

/// A list as `read` returned it, without the appends of its own transaction. Those show no order: at weak
/// levels, the appends of others may come before them when it commits. A duplicate is kept.
fn foreign_elements<'t>(
    txns: &'t TransactionHistory<'_>,
    txn: u32,
    read: NumberedMicroOp,
) -> &'t [u32] {
    let seen = txns.list_elements(read);
    let is_foreign = |it: &u32| txns.read_origin(txn, read.key, Some(*it)) != ReadOrigin::Own;
    let count = seen.iter().rposition(is_foreign).map_or(0, |at| at + 1);
    let has_duplicate = (count..seen.len()).any(|at| seen[..at].contains(&seen[at]));
    let shows_own = has_duplicate || txns.ends_within_writer(txn, read.key, &seen[..count]);
    if shows_own { seen } else { &seen[..count] }
}

/// Returns the key and value of each element in the `longest` reads. Adds a list to `disputed` if it has an
/// element twice, or before one that the same writer appended earlier.
fn collect_read_elements(
    txns: &TransactionHistory<'_>,
    longest: &[&[u32]],
    disputed: &mut BTreeSet<u32>,
) -> FxHashSet<(u32, u32)> {
    let mut read = FxHashSet::default();
    for (key, elements) in (0..).zip(longest) {
        for element in *elements {
            let previous = txns.previous_append(key, *element);
            let is_in_order = previous.is_none_or(|previous| read.contains(&(key, previous)));
            if !read.insert((key, *element)) || !is_in_order {
                disputed.insert(key);
            }
        }
    }
    read
}

/// Infers the version order from all reads of lists.
pub(super) fn infer_append_order(txns: &TransactionHistory<'_>) -> AppendOrder {
    let mut result = AppendOrder::default();
    if txns.listed.is_empty() {
        return result;
    }
    let mut longest: Vec<&[u32]> = vec![&[]; txns.key_count() as usize];
    let reads = || {
        let committed = (0..txns.len()).filter(|txn| txns.outcome(*txn) == TransactionOutcome::Ok);
        let steps = committed.flat_map(|txn| txns.steps(txn).map(move |step| (txn, step)));
        steps
            .filter(|(_, step)| step.did == MicroOpKind::SawList)
            .map(|(txn, read)| (read.key, foreign_elements(txns, txn, read)))
    };
    for (key, seen) in reads() {
        let known = longest.get_mut(key as usize);
        if let Some(longest) = known.filter(|it| seen.len() > it.len()) {
            *longest = seen;
        }
    }
    let order = |key: u32| longest.get(key as usize).copied().unwrap_or_default();
    // In an append-only list, every read must be a prefix of the longest one.
    let divergent = reads().filter(|(key, seen)| !order(*key).starts_with(seen));
    let mut disputed: BTreeSet<u32> = divergent.map(|(key, _)| key).collect();
    let read = collect_read_elements(txns, &longest, &mut disputed);
    result.disputed = disputed.first().copied();
    let writer = |key: u32, value: u32| {
        let writer = txns.unique_writer(key, value).map(|(txn, _)| txn);
        writer.filter(|txn| txns.took_effect(*txn))
    };
    // For each list, the transaction that appended the last element that was read.
    let mut last: Vec<Option<u32>> = Vec::with_capacity(longest.len());
    for (key, elements) in (0..).zip(&longest) {
        let mut before = None;
        let elements = if disputed.contains(&key) {
            &[]
        } else {
            *elements
        };
        for element in elements {
            let Some(next) = writer(key, *element) else {
                continue;
            };
            result.pairs.extend(before.map(|before| (before, next)));
            result.read.push(next);
            before = Some(next);
        }
        result.read.end_row();
        last.push(before);
    }
    // An append that no read contains comes after all appends that were read.
    for txn in (0..txns.len()).filter(|txn| txns.took_effect(*txn)) {
        for step in txns
            .steps(txn)
            .filter(|step| step.did == MicroOpKind::Appended)
        {
            let before = last.get(step.key as usize).copied().flatten();
            if !read.contains(&(step.key, step.value)) {
                result.pairs.extend(before.map(|before| (before, txn)));
            }
        }
    }
    result.pairs.retain(|(one, next)| one != next);
    result.pairs.dedup();
    result
}
