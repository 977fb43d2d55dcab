//! Finds places for refused compare-and-sets in the order of a register's blocks.
//!
//! That the [blocks](super::blocks) can be put in an order is not enough for them: each needs an
//! instant at which the register did not hold the expected value. This algorithm creates one order
//! of the blocks (a forward zone at its first return, a backward one at its last call, or after the
//! forward zone in which that lies), and each refusal gets the first place in it that fits. If
//! there is none, an indeterminate mutator whose value was not read may have replaced the value
//! between two blocks. Otherwise another order of the blocks may have a place: then a search must
//! decide.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::Call;

use super::{ABSENT, RegisterCallStep, ValueId, needed};
use crate::graph::{JaggedArray, positions};

const NEVER: u64 = u64::MAX;

/// Returns the calls in an order with a place for every refusal, or `None` if none was found. The
/// entries must have unique values and a linearization.
pub(super) fn order<'a>(
    entries: &[RegisterCallStep<'a>],
    refused: &[(ValueId, &'a Call)],
) -> Option<Vec<&'a Call>> {
    let needed = needed(entries.iter().map(|entry| &entry.op));
    let is_kept = |entry: &&RegisterCallStep<'_>| {
        let set = entry.op.step.sets();
        entry.op.ret.is_some() || set.is_some_and(|value| needed.contains(&value))
    };
    let kept: Vec<RegisterCallStep<'a>> = entries.iter().filter(is_kept).copied().collect();
    let sequence = BlockPlacement::new(&kept)?.sequence(&kept);
    let spares = SpareMutators::of(entries, &kept, refused);
    let mut slots = slots(&sequence, refused, spares)?.into_iter().peekable();
    let mut order = Vec::new();
    for at in 0..=sequence.len() {
        while let Some((_, call)) = slots.next_if(|(slot, _)| *slot == at) {
            order.push(call);
        }
        order.extend(sequence.get(at).map(|entry| entry.call));
    }
    Some(order)
}

/// The place of each value: the first value of its block, and the distance from that.
struct BlockPlacement {
    stands: Vec<(usize, u32)>,
    /// The first return and the last call of each block, plus one, at the first value of the block.
    zones: Vec<(u64, u64)>,
}

impl BlockPlacement {
    fn new(entries: &[RegisterCallStep<'_>]) -> Option<Self> {
        let leaves = |entry: &RegisterCallStep<'_>| entry.op.step.leaves();
        let largest = entries.iter().map(leaves).max().unwrap_or_default() as usize;
        let mut from = vec![None; largest + 1];
        for entry in entries {
            if let (Some(to), Some(expected)) = (entry.op.step.sets(), entry.op.step.needs()) {
                *from.get_mut(to as usize)? = Some(expected as usize);
            }
        }
        let mut stands: Vec<Option<(usize, u32)>> = vec![None; from.len()];
        for value in 0..from.len() {
            let (mut chain, mut at) = (Vec::new(), value);
            let (first, mut distance) = loop {
                match (stands.get(at)?, from.get(at)?) {
                    (Some(known), _) => break *known,
                    (None, None) => break (at, 0),
                    (None, Some(before)) => {
                        chain.push(at);
                        at = *before;
                    }
                }
            };
            *stands.get_mut(at)? = Some((first, distance));
            for value in chain.into_iter().rev() {
                distance += 1;
                *stands.get_mut(value)? = Some((first, distance));
            }
        }
        let stands: Vec<_> = stands.into_iter().collect::<Option<_>>()?;
        let mut zones = vec![(NEVER, 0); stands.len()];
        *zones.get_mut(ABSENT as usize)? = (0, 0);
        for entry in entries {
            let (first, _) = *stands.get(leaves(entry) as usize)?;
            let (first_ret, last_call) = zones.get_mut(first)?;
            *first_ret = entry
                .op
                .ret
                .map_or(*first_ret, |ret| (ret + 1).min(*first_ret));
            *last_call = (entry.op.call + 1).max(*last_call);
        }
        Some(Self { stands, zones })
    }

    /// Sorts the entries by block, and in it by the order of values, each after its writer.
    fn sequence<'e, 'a>(
        &self,
        entries: &'e [RegisterCallStep<'a>],
    ) -> Vec<&'e RegisterCallStep<'a>> {
        let points = self.points();
        let mut values: Vec<u32> = (0..points.len() as u32).collect();
        values.sort_unstable_by_key(|value| points.get(*value as usize));
        let ranks = positions(&values, values.len() as u32);
        let group = |entry: &RegisterCallStep<'_>| {
            let rank = ranks.get(entry.op.step.leaves() as usize);
            2 * rank.copied().unwrap_or_default() + u32::from(entry.op.step.sets().is_none())
        };
        let grouped = entries.iter().map(|entry| (group(entry), entry));
        JaggedArray::sorted(2 * ranks.len() as u32, grouped).into_items()
    }

    /// The sort key of each value: the time of its block, the block, and the place in it.
    fn points(&self) -> Vec<(u64, usize, u32)> {
        let zones = self.zones.iter().copied();
        let mut forward: Vec<(u64, u64)> = zones.filter(|(first, last)| first < last).collect();
        forward.sort_unstable();
        let point = |(first_ret, last_call): (u64, u64)| {
            if first_ret < last_call {
                return first_ret;
            }
            let before = forward.partition_point(|(first, _)| *first < last_call);
            let around = before.checked_sub(1).and_then(|at| forward.get(at));
            around.map_or(last_call, |(_, last)| last_call.max(*last))
        };
        let stands = self.stands.iter().map(|&(first, distance)| {
            let zone = self.zones.get(first).copied().unwrap_or_default();
            (point(zone), first, distance)
        });
        stands.collect()
    }
}

/// Indeterminate writes and compare-and-sets that no answer depends on. Each can replace one value.
struct SpareMutators<'a> {
    /// Writes, in the order of invocation.
    writes: VecDeque<&'a Call>,
    /// The first compare-and-set that expects each value.
    swaps: FxHashMap<ValueId, &'a Call>,
}

impl<'a> SpareMutators<'a> {
    /// Takes them from the entries that are not in `kept`.
    fn of(
        entries: &[RegisterCallStep<'a>],
        kept: &[RegisterCallStep<'a>],
        refused: &[(ValueId, &'a Call)],
    ) -> Self {
        let asked: FxHashSet<ValueId> = refused.iter().map(|(value, _)| *value).collect();
        let mut spares = Self {
            writes: VecDeque::new(),
            swaps: FxHashMap::default(),
        };
        // Both are in the order of invocation.
        let mut kept = kept.iter().peekable();
        for entry in entries {
            let is_kept = kept.next_if(|kept| kept.is(entry)).is_some();
            if is_kept || asked.contains(&entry.op.step.leaves()) {
                continue;
            }
            match entry.op.step.needs() {
                None => spares.writes.push_back(entry.call),
                Some(value) => drop(spares.swaps.entry(value).or_insert(entry.call)),
            }
        }
        spares
    }

    /// Takes one that was called before the given time and can replace `value`.
    fn take(&mut self, value: ValueId, before: u64) -> Option<&'a Call> {
        let in_time = |call: &&Call| call.invoked.index < before;
        if let Some(call) = self.swaps.get(&value).filter(|call| in_time(call)) {
            return Some(call);
        }
        self.writes.front().filter(|call| in_time(call))?;
        self.writes.pop_front()
    }
}

/// A refusal, and the place in the sequence before which it takes effect.
struct RefusalSlot<'a> {
    at: usize,
    call: &'a Call,
    /// Whether a spare mutator must replace the value first.
    needs_spare: bool,
}

/// The place of each refusal and of each spare mutator, in order; `None` if one has no place.
fn slots<'a>(
    sequence: &[&RegisterCallStep<'a>],
    refused: &[(ValueId, &'a Call)],
    spares: SpareMutators<'a>,
) -> Option<Vec<(usize, &'a Call)>> {
    let ends = from_the_end(sequence, NEVER, |entry, ret, _| {
        entry.op.ret.unwrap_or(NEVER).min(ret)
    });
    let mut latest = 0;
    let begins: Vec<u64> = sequence
        .iter()
        .map(|entry| {
            latest = entry.op.call.max(latest);
            latest
        })
        .collect();
    // For each place, the next one at which the register holds another value.
    let gone = from_the_end(sequence, sequence.len() + 1, |entry, gone, at| {
        if there(sequence, at) == entry.op.step.leaves() {
            gone
        } else {
            at + 1
        }
    });
    let (mut found, mut open, mut floor) = (Vec::new(), BinaryHeap::new(), 0);
    for &(value, call) in refused {
        let (called, ret) = (call.invoked.index, call.returned()?);
        while let Some(&Reverse((_, slot))) = open.peek().filter(|Reverse((end, _))| *end < called)
        {
            floor = floor.max(slot);
            open.pop();
        }
        let mut at = ends.partition_point(|end| *end < called).max(floor);
        if there(sequence, at) == value {
            at = gone.get(at).copied().unwrap_or(sequence.len() + 1);
        }
        let last = begins.partition_point(|begin| *begin <= ret);
        // Between this block and the next one, there may be time for a spare mutator.
        let needs_spare = at > last;
        if needs_spare {
            at -= 1;
            let next = sequence.get(at).and_then(|entry| entry.op.step.needs());
            if at > last || next == Some(value) {
                return None;
            }
        }
        open.push(Reverse((ret, at)));
        found.push(RefusalSlot {
            at,
            call,
            needs_spare,
        });
    }
    found.sort_by_key(|slot| slot.at);
    with_spares(sequence, &ends, &found, spares)
}

/// Adds a spare mutator before the first refusal that needs one at each place, if it was called.
fn with_spares<'a>(
    sequence: &[&RegisterCallStep<'a>],
    ends: &[u64],
    found: &[RefusalSlot<'a>],
    mut spares: SpareMutators<'a>,
) -> Option<Vec<(usize, &'a Call)>> {
    // The deadline of each spare mutator, and the refusal that it precedes.
    let mut due: Vec<(u64, usize)> = Vec::new();
    let mut first = 0;
    for group in found.chunk_by(|a, b| a.at == b.at) {
        if let Some(at) = group.iter().position(|slot| slot.needs_spare) {
            let after = group.iter().skip(at);
            let rets = after.filter_map(|slot| slot.call.returned());
            let next = group.first().and_then(|slot| ends.get(slot.at)).copied();
            due.push((rets.chain(next).min().unwrap_or(NEVER), first + at));
        }
        first += group.len();
    }
    due.sort_unstable();
    let mut used: FxHashMap<usize, &Call> = FxHashMap::default();
    for (end, at) in due {
        let value = there(sequence, found.get(at)?.at);
        used.insert(at, spares.take(value, end)?);
    }
    let slots = found.iter().enumerate().flat_map(|(at, slot)| {
        let spare = used.get(&at).copied();
        let calls = spare.into_iter().chain([slot.call]);
        calls.map(|call| (slot.at, call))
    });
    Some(slots.collect())
}

/// The value that the register holds before place `at`.
fn there(sequence: &[&RegisterCallStep<'_>], at: usize) -> ValueId {
    let before = at.checked_sub(1).and_then(|at| sequence.get(at));
    before.map_or(ABSENT, |entry| entry.op.step.leaves())
}

/// Folds the sequence from its end, and returns the result at each position.
fn from_the_end<T: Copy>(
    sequence: &[&RegisterCallStep<'_>],
    last: T,
    next: impl Fn(&RegisterCallStep<'_>, T, usize) -> T,
) -> Vec<T> {
    let mut after = last;
    let mut all: Vec<T> = (sequence.iter().enumerate().rev())
        .map(|(at, entry)| {
            after = next(entry, after, at);
            after
        })
        .collect();
    all.reverse();
    all
}
