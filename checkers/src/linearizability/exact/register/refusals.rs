//! Extends a linearization of a register with linearization points for its failed compare-and-sets.
//!
//! A compare-and-set fails if the register does not hold the expected value; the code calls this a
//! *refusal*. So it is not enough that the [blocks](super::blocks) can be ordered: each failed
//! compare-and-set needs an instant at which the register held another value.
//!
//! This algorithm tries only one order of the blocks. A block with a forward zone is placed at its
//! first return. A block with a backward zone is placed at its last call, or after the forward zone
//! that contains that call.
//!
//! Each failed compare-and-set then gets the first position that fits. If there is none, the
//! expected value may have been replaced between two blocks by an *unobserved mutator*: an
//! indeterminate write or compare-and-set whose value was never read. If that does not work either,
//! another order of the blocks might, so a search must decide.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::Call;

use super::{ABSENT, RegisterCallStep, ValueId, needed_values};
use crate::graph::{JaggedArray, positions_in_order};

const NEVER: u64 = u64::MAX;

/// Returns a linearization of `entries` that also includes the failed compare-and-sets in
/// `refused`, or `None` if none was found. `entries` must be linearizable, and must write each
/// value at most once.
pub(super) fn linearize_with_refusals<'a>(
    entries: &[RegisterCallStep<'a>],
    refused: &[(ValueId, &'a Call)],
) -> Option<Vec<&'a Call>> {
    let needed = needed_values(entries.iter().map(|entry| &entry.op));
    let is_kept = |entry: &&RegisterCallStep<'_>| {
        let set = entry.op.step.written_value();
        entry.op.ret.is_some() || set.is_some_and(|value| needed.contains(&value))
    };
    let kept: Vec<RegisterCallStep<'a>> = entries.iter().filter(is_kept).copied().collect();
    let sequence = BlockPlacement::new(&kept)?.sort_entries(&kept);
    let unobserved = UnobservedMutators::new(entries, &kept, refused);
    let mut slots = place_refusals(&sequence, refused, unobserved)?
        .into_iter()
        .peekable();
    let mut order = Vec::new();
    for at in 0..=sequence.len() {
        while let Some((_, call)) = slots.next_if(|(slot, _)| *slot == at) {
            order.push(call);
        }
        order.extend(sequence.get(at).map(|entry| entry.call));
    }
    Some(order)
}

/// Maps each register value to its block (a chain of values linked by compare-and-sets) and to its
/// position in that chain.
struct BlockPlacement {
    offsets: Vec<(usize, u32)>,
    /// The times (event index plus one) of each block's first return and last call, indexed by the
    /// block's first value.
    zones: Vec<(u64, u64)>,
}

impl BlockPlacement {
    fn new(entries: &[RegisterCallStep<'_>]) -> Option<Self> {
        let leaves = |entry: &RegisterCallStep<'_>| entry.op.step.value_after();
        let largest = entries.iter().map(leaves).max().unwrap_or_default() as usize;
        let mut expected_by = vec![None; largest + 1];
        for entry in entries {
            if let (Some(to), Some(expected)) = (
                entry.op.step.written_value(),
                entry.op.step.required_value(),
            ) {
                *expected_by.get_mut(to as usize)? = Some(expected as usize);
            }
        }
        let mut offsets: Vec<Option<(usize, u32)>> = vec![None; expected_by.len()];
        // Follow each chain of compare-and-sets back to its plain write. The entries are
        // linearizable, so the chains have no cycles.
        for value in 0..expected_by.len() {
            let (mut chain, mut at) = (Vec::new(), value);
            let (first, mut distance) = loop {
                match (offsets.get(at)?, expected_by.get(at)?) {
                    (Some(offset), _) => break *offset,
                    (None, None) => break (at, 0),
                    (None, Some(before)) => {
                        chain.push(at);
                        at = *before;
                    }
                }
            };
            *offsets.get_mut(at)? = Some((first, distance));
            for value in chain.into_iter().rev() {
                distance += 1;
                *offsets.get_mut(value)? = Some((first, distance));
            }
        }
        let offsets: Vec<_> = offsets.into_iter().collect::<Option<_>>()?;
        let mut zones = vec![(NEVER, 0); offsets.len()];
        *zones.get_mut(ABSENT as usize)? = (0, 0);
        for entry in entries {
            let (first, _) = *offsets.get(leaves(entry) as usize)?;
            let (first_ret, last_call) = zones.get_mut(first)?;
            *first_ret = entry
                .op
                .ret
                .map_or(*first_ret, |ret| (ret + 1).min(*first_ret));
            *last_call = (entry.op.call + 1).max(*last_call);
        }
        Some(Self { offsets, zones })
    }

    /// Sorts the entries by block, and within a block by the order of its values. The writer of a
    /// value comes before its readers.
    fn sort_entries<'e, 'a>(
        &self,
        entries: &'e [RegisterCallStep<'a>],
    ) -> Vec<&'e RegisterCallStep<'a>> {
        let sort_keys = self.sort_keys();
        let mut values: Vec<u32> = (0..sort_keys.len() as u32).collect();
        values.sort_unstable_by_key(|value| sort_keys.get(*value as usize));
        let ranks = positions_in_order(&values, values.len() as u32);
        let group = |entry: &RegisterCallStep<'_>| {
            let rank = ranks.get(entry.op.step.value_after() as usize);
            // Each value has two groups: its writer, then its readers.
            2 * rank.copied().unwrap_or_default()
                + u32::from(entry.op.step.written_value().is_none())
        };
        let grouped = entries.iter().map(|entry| (group(entry), entry));
        JaggedArray::from_row_items(2 * ranks.len() as u32, grouped).into_items()
    }

    /// Returns a sort key for each value, which consists of the time at which its block is placed,
    /// the block's id, and the value's position in the block.
    fn sort_keys(&self) -> Vec<(u64, usize, u32)> {
        let zones = self.zones.iter().copied();
        let mut forward: Vec<(u64, u64)> = zones.filter(|(first, last)| first < last).collect();
        forward.sort_unstable();
        let time_of = |(first_ret, last_call): (u64, u64)| {
            if first_ret < last_call {
                return first_ret;
            }
            let before = forward.partition_point(|(first, _)| *first < last_call);
            // A block cannot take effect while another block's value must be current. If this
            // block's time falls into such an interval (a forward zone), move it to the interval's
            // end.
            let enclosing = before.checked_sub(1).and_then(|at| forward.get(at));
            enclosing.map_or(last_call, |(_, last)| last_call.max(*last))
        };
        let offsets = self.offsets.iter().map(|&(first, distance)| {
            let zone = self.zones.get(first).copied().unwrap_or_default();
            (time_of(zone), first, distance)
        });
        offsets.collect()
    }
}

/// Indeterminate writes and compare-and-sets that no result depends on. Each can be used once to
/// overwrite a value, and so explain why a compare-and-set that expected this value failed.
struct UnobservedMutators<'a> {
    /// Writes, in the order of invocation.
    writes: VecDeque<&'a Call>,
    /// The first compare-and-set that expects each value.
    by_expected_value: FxHashMap<ValueId, &'a Call>,
}

impl<'a> UnobservedMutators<'a> {
    /// Collects the operations that are in `entries` but not in `kept`, that is, those that the
    /// linearization does not need.
    fn new(
        entries: &[RegisterCallStep<'a>],
        kept: &[RegisterCallStep<'a>],
        refused: &[(ValueId, &'a Call)],
    ) -> Self {
        let refused_values: FxHashSet<ValueId> = refused.iter().map(|(value, _)| *value).collect();
        let mut unobserved = Self {
            writes: VecDeque::new(),
            by_expected_value: FxHashMap::default(),
        };
        // `entries` and `kept` are both in the order of invocation, so one pass matches them up.
        let mut kept = kept.iter().peekable();
        for entry in entries {
            let is_kept = kept.next_if(|kept| kept.is_same_call(entry)).is_some();
            // Skip an operation that writes a value which some failed compare-and-set expected.
            // Applying it could mean that this compare-and-set should have succeeded.
            if is_kept || refused_values.contains(&entry.op.step.value_after()) {
                continue;
            }
            match entry.op.step.required_value() {
                None => unobserved.writes.push_back(entry.call),
                Some(value) => drop(
                    unobserved
                        .by_expected_value
                        .entry(value)
                        .or_insert(entry.call),
                ),
            }
        }
        unobserved
    }

    /// Removes and returns an unused indeterminate operation that can overwrite `value`, and that
    /// was invoked before the event with index `deadline`.
    fn take_overwriter(&mut self, value: ValueId, deadline: u64) -> Option<&'a Call> {
        let is_in_time = |call: &&Call| call.invoked.index < deadline;
        if let Some(call) = self
            .by_expected_value
            .get(&value)
            .filter(|call| is_in_time(call))
        {
            return Some(call);
        }
        self.writes.front().filter(|call| is_in_time(call))?;
        self.writes.pop_front()
    }
}

/// A failed compare-and-set, with the position in the linearization before which it takes effect.
struct RefusalSlot<'a> {
    at: usize,
    call: &'a Call,
    /// Whether an indeterminate operation must first overwrite the expected value to explain why
    /// this call failed.
    needs_overwrite: bool,
}

/// Finds a position in `sequence` for each failed compare-and-set, and for each indeterminate write
/// that is needed to explain such a failure. Returns these calls sorted by position, or `None` if
/// one of them fits nowhere.
fn place_refusals<'a>(
    sequence: &[&RegisterCallStep<'a>],
    refused: &[(ValueId, &'a Call)],
    unobserved: UnobservedMutators<'a>,
) -> Option<Vec<(usize, &'a Call)>> {
    let earliest_returns = scan_backward(sequence, NEVER, |entry, ret, _| {
        entry.op.ret.unwrap_or(NEVER).min(ret)
    });
    let mut latest = 0;
    let latest_calls: Vec<u64> = sequence
        .iter()
        .map(|entry| {
            latest = entry.op.call.max(latest);
            latest
        })
        .collect();
    // Maps each position to the next position at which the register holds a different value.
    let next_change = scan_backward(sequence, sequence.len() + 1, |entry, next_change, at| {
        if value_before(sequence, at) == entry.op.step.value_after() {
            next_change
        } else {
            at + 1
        }
    });
    let (mut placed, mut pending, mut lower_bound) = (Vec::new(), BinaryHeap::new(), 0);
    for &(value, call) in refused {
        let (called, ret) = (call.invoked.index, call.returned()?);
        // Failed compare-and-sets must respect real time among themselves too: this one must follow
        // those that returned before its call.
        while let Some(&Reverse((_, slot))) =
            pending.peek().filter(|Reverse((end, _))| *end < called)
        {
            lower_bound = lower_bound.max(slot);
            pending.pop();
        }
        // The failed compare-and-set must follow every operation that returned before its call.
        let mut at = earliest_returns
            .partition_point(|end| *end < called)
            .max(lower_bound);
        if value_before(sequence, at) == value {
            at = next_change.get(at).copied().unwrap_or(sequence.len() + 1);
        }
        // The failed compare-and-set must precede every operation that was called after its return.
        let last = latest_calls.partition_point(|begin| *begin <= ret);
        // If the register holds the expected value at every allowed position, the failure can only
        // be explained by an indeterminate operation that overwrote the value after its last use.
        let needs_overwrite = at > last;
        if needs_overwrite {
            at -= 1;
            let next = sequence
                .get(at)
                .and_then(|entry| entry.op.step.required_value());
            // The overwrite cannot happen inside a block, where the next operation still needs the
            // value.
            if at > last || next == Some(value) {
                return None;
            }
        }
        pending.push(Reverse((ret, at)));
        placed.push(RefusalSlot {
            at,
            call,
            needs_overwrite,
        });
    }
    placed.sort_by_key(|slot| slot.at);
    insert_overwriters(sequence, &earliest_returns, &placed, unobserved)
}

/// Inserts the indeterminate operations that overwrite expected values. At each position, one is
/// inserted before the first failed compare-and-set that needs it. Returns `None` if no suitable
/// operation was invoked early enough.
fn insert_overwriters<'a>(
    sequence: &[&RegisterCallStep<'a>],
    earliest_returns: &[u64],
    placed: &[RefusalSlot<'a>],
    mut unobserved: UnobservedMutators<'a>,
) -> Option<Vec<(usize, &'a Call)>> {
    // Each entry stands for one required overwrite. It holds the event before which the overwrite
    // must be invoked, and the index in `placed` of the failed compare-and-set that needs it.
    let mut deadlines: Vec<(u64, usize)> = Vec::new();
    let mut first = 0;
    for group in placed.chunk_by(|a, b| a.at == b.at) {
        if let Some(at) = group.iter().position(|slot| slot.needs_overwrite) {
            let after = group.iter().skip(at);
            let rets = after.filter_map(|slot| slot.call.returned());
            let next = group
                .first()
                .and_then(|slot| earliest_returns.get(slot.at))
                .copied();
            deadlines.push((rets.chain(next).min().unwrap_or(NEVER), first + at));
        }
        first += group.len();
    }
    // Serve the earliest deadline first, since mutators are assigned in the order of their
    // invocation.
    deadlines.sort_unstable();
    let mut used: FxHashMap<usize, &Call> = FxHashMap::default();
    for (end, at) in deadlines {
        let value = value_before(sequence, placed.get(at)?.at);
        used.insert(at, unobserved.take_overwriter(value, end)?);
    }
    let slots = placed.iter().enumerate().flat_map(|(at, slot)| {
        let overwriter = used.get(&at).copied();
        let calls = overwriter.into_iter().chain([slot.call]);
        calls.map(|call| (slot.at, call))
    });
    Some(slots.collect())
}

/// The value that the register holds before position `at`.
fn value_before(sequence: &[&RegisterCallStep<'_>], at: usize) -> ValueId {
    let before = at.checked_sub(1).and_then(|at| sequence.get(at));
    before.map_or(ABSENT, |entry| entry.op.step.value_after())
}

/// Folds the sequence from its end, and returns the result at each position.
fn scan_backward<T: Copy>(
    sequence: &[&RegisterCallStep<'_>],
    initial: T,
    combine: impl Fn(&RegisterCallStep<'_>, T, usize) -> T,
) -> Vec<T> {
    let mut after = initial;
    let mut results: Vec<T> = (sequence.iter().enumerate().rev())
        .map(|(at, entry)| {
            after = combine(entry, after, at);
            after
        })
        .collect();
    results.reverse();
    results
}
