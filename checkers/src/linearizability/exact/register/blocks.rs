//! Checks, event by event, a register whose values are each written at most once.
//!
//! Each value is current during one interval. A write, the reads of its value, the compare-and-set
//! that replaces it, the reads of the new value and so on form a *block*, in this order. No other
//! mutator can take effect in between. The register is linearizable if and only if each block
//! respects real time, and the blocks can be ordered.
//!
//! A block must come before another one if one of its operations returned before one of the other
//! was called. So only two times of a block matter: its first return and its last call. If the
//! first return comes earlier, the block is certainly current from there to the last call (a
//! *forward* zone). Otherwise it can be current at any one instant from the last call to the first
//! return (a *backward* zone). The blocks have an order exactly if no two forward zones overlap and
//! no backward zone lies inside a forward one: Gibbons & Korach, *Testing shared memories*, SIAM J.
//! Comput. 26(4), 1997. Compare-and-sets and indeterminate operations are our additions.
//!
//! The monitor needs neither sorting nor a second pass, since events arrive in order: a block's
//! first return never changes, and its last call can only move to the current time. If a block gets
//! a new call after its first return, the block is certainly current from that return until now. So
//! every other block with a returned operation must have its last call before that return. It is
//! enough to check the latest of those calls. Each event takes constant time, except for joining
//! blocks (union-find).

use super::{ABSENT, RegisterStep, ValueId};

const NEVER: u32 = u32::MAX;

/// The union-find node of one register value. A *block* is a chain of values in which each replaced
/// the previous one by a compare-and-set. The fields `first_ret`, `last_call` and `furthest`
/// describe the whole block, and are valid only in the node of its first value.
#[derive(Clone, Copy, Debug)]
struct ValueBlock {
    /// An earlier value of the block; the value itself if it is the first one.
    parent: ValueId,
    /// Distance from `parent` in the order of the block's values.
    offset: u32,
    /// The time of the call that writes the value; 0 if there is none.
    write_call: u32,
    /// The value that the writing compare-and-set expects; [`ABSENT`] for a plain write.
    from: ValueId,
    /// Whether the compare-and-set that writes this value is known to have taken effect.
    linked: bool,
    /// Whether an operation observed the value.
    observed: bool,
    /// Whether a compare-and-set replaced the value.
    replaced: bool,
    first_ret: u32,
    last_call: u32,
    /// The highest position, in the block's order of writes and reads, at which an operation has
    /// already returned.
    furthest: u32,
}

/// Monitors a register whose values are each written at most once. The time of an event is its
/// index plus one.
#[derive(Debug)]
pub(crate) struct RegisterMonitor {
    values: Vec<ValueBlock>,
    /// The two blocks that were most recently extended by a call, each as its first value and the
    /// time of that call. Only blocks in which an operation has returned are considered.
    latest: [(ValueId, u32); 2],
    unique: bool,
    contradicted: bool,
}

impl Default for RegisterMonitor {
    fn default() -> Self {
        Self::with_capacity(0)
    }
}

/// Whether an operation writes or reads a value. In a block, the writer comes before the readers.
#[derive(Clone, Copy)]
enum BlockRole {
    Writer = 0,
    Reader = 1,
}

impl RegisterMonitor {
    /// Memory needed for each value, in bytes.
    pub(crate) const VALUE_BYTES: usize = size_of::<ValueBlock>();

    /// Creates a monitor with room for this many values.
    pub(crate) fn with_capacity(values: usize) -> Self {
        let mut blocks = Self {
            values: Vec::with_capacity(values),
            latest: [(ABSENT, 0); 2],
            unique: true,
            contradicted: false,
        };
        blocks.ensure_entry(ABSENT);
        // The initial value acts like a write that returned before every other event.
        if let Some(absent) = blocks.values.get_mut(ABSENT as usize) {
            (absent.write_call, absent.first_ret) = (1, 0);
        }
        blocks
    }

    /// Whether every value was written at most once so far. If not, the monitor's result is
    /// meaningless.
    pub(crate) const fn has_unique_writes(&self) -> bool {
        self.unique
    }

    pub(crate) const fn has_violation(&self) -> bool {
        self.contradicted
    }

    /// Adds the invocation of a step to the block of its value. `is_certain` says that the
    /// operation definitely takes effect, and must be true for a read.
    pub(crate) fn record_call(&mut self, step: RegisterStep, time: u64, is_certain: bool) {
        let time = time as u32;
        self.ensure_entry(
            step.value_after()
                .max(step.required_value().unwrap_or_default()),
        );
        match step {
            RegisterStep::Read(value) => {
                self.mark_observed(value);
                self.add_call_to_block(value, BlockRole::Reader, time);
            }
            RegisterStep::Write(value) => {
                self.record_write(value, ABSENT, time);
                // An indeterminate write may never take effect, so it is taken into account only
                // once some operation has observed its value.
                if is_certain || self.entry(value).observed {
                    self.add_call_to_block(value, BlockRole::Writer, time);
                }
            }
            RegisterStep::Cas(from, to) => {
                // A compare-and-set that sets the value it expects writes that value a second time,
                // so the writes are no longer unique.
                self.unique &= from != to;
                self.record_write(to, from, time);
                if is_certain || self.entry(to).observed {
                    self.link_to_predecessor(to);
                    self.add_call_to_block(to, BlockRole::Writer, time);
                }
            }
            // This algorithm cannot handle a failed compare-and-set. Clearing `unique` tells the
            // caller to disregard the monitor's result.
            RegisterStep::Not(_) => self.unique = false,
        }
    }

    pub(crate) fn record_return(&mut self, step: RegisterStep, time: u64) {
        let time = time as u32;
        let role = match step {
            RegisterStep::Read(_) | RegisterStep::Not(_) => BlockRole::Reader,
            RegisterStep::Write(_) | RegisterStep::Cas(..) => BlockRole::Writer,
        };
        let (block, position) = self.find_block(step.value_after(), role);
        let entry = self.entry_mut(block);
        // Every block must begin with a plain write. It is a violation if an operation of the block
        // returns before that write has been called.
        let has_initial_write = entry.write_call > 0 && entry.from == ABSENT;
        entry.furthest = entry.furthest.max(position);
        // A block constrains the order of other blocks only once one of its operations has returned.
        if entry.first_ret == NEVER {
            entry.first_ret = time;
            let last_call = entry.last_call;
            self.update_latest_blocks(block, last_call);
        }
        self.contradicted |= !has_initial_write;
    }

    fn ensure_entry(&mut self, value: ValueId) {
        while self.values.len() <= value as usize {
            self.values.push(ValueBlock {
                parent: self.values.len() as ValueId,
                offset: 0,
                write_call: 0,
                from: ABSENT,
                linked: false,
                observed: false,
                replaced: false,
                first_ret: NEVER,
                last_call: 0,
                furthest: 0,
            });
        }
    }

    fn entry(&self, value: ValueId) -> &ValueBlock {
        &self.values[value as usize]
    }

    fn entry_mut(&mut self, value: ValueId) -> &mut ValueBlock {
        &mut self.values[value as usize]
    }

    fn record_write(&mut self, value: ValueId, from: ValueId, time: u32) {
        let entry = self.entry_mut(value);
        let is_repeated = entry.write_call > 0;
        (entry.write_call, entry.from) = (time, from);
        self.unique &= !is_repeated;
    }

    /// Records that the value was observed, which proves that its writer took effect.
    fn mark_observed(&mut self, value: ValueId) {
        let entry = self.entry_mut(value);
        if !std::mem::replace(&mut entry.observed, true) {
            // If the writer was indeterminate, its call was ignored so far, so record it now. This
            // cannot conflict with another block, because no operation on the value has returned
            // yet.
            entry.last_call = entry.last_call.max(entry.write_call);
            self.link_to_predecessor(value);
        }
    }

    /// Records that the compare-and-set that writes `value`, if there is one, took effect, and
    /// merges `value` into the block of the value that it replaced. That replaced value must have
    /// been written too, so the same is done for it, and so on along the chain.
    fn link_to_predecessor(&mut self, value: ValueId) {
        let mut value = value;
        while let &ValueBlock {
            from,
            linked: false,
            ..
        } = self.entry(value)
            && from != ABSENT
        {
            self.entry_mut(value).linked = true;
            let (block, position) = self.find_block(from, BlockRole::Writer);
            // It is a violation if two compare-and-sets replaced one value, or if they form a cycle.
            self.contradicted |= std::mem::replace(&mut self.entry_mut(from).replaced, true);
            if block == value {
                self.contradicted = true;
                return;
            }
            let joined = *self.entry(value);
            let entry = self.entry_mut(value);
            (entry.parent, entry.offset) = (block, position / 2 + 1);
            let entry = self.entry_mut(block);
            // Only the time of the last call needs to be merged. The absorbed block did not start
            // with a plain write, so none of its operations can have returned without a violation.
            entry.last_call = entry.last_call.max(joined.last_call);
            self.entry_mut(from).observed = true;
            value = from;
        }
    }

    /// Returns the first value of the block, and the operation's position in the block.
    fn find_block(&mut self, value: ValueId, role: BlockRole) -> (ValueId, u32) {
        let (mut first, mut distance) = (value, 0);
        while self.entry(first).parent != first {
            distance += self.entry(first).offset;
            first = self.entry(first).parent;
        }
        // Path compression: point every value on the path directly at the first one.
        let (mut current, mut remaining) = (value, distance);
        while self.entry(current).parent != current {
            let entry = self.entry_mut(current);
            let (next, step) = (entry.parent, entry.offset);
            (entry.parent, entry.offset) = (first, remaining);
            remaining -= step;
            current = next;
        }
        // Each value has two positions: its writer, then its readers.
        (first, 2 * distance + role as u32)
    }

    /// Adds the call of an operation that takes effect to its block.
    fn add_call_to_block(&mut self, value: ValueId, role: BlockRole, now: u32) {
        let (block, position) = self.find_block(value, role);
        let entry = self.entry_mut(block);
        // It is a violation if an operation that must come later in the block has already returned
        // before this call.
        let is_out_of_order = entry.furthest > position;
        // Events arrive in order, so this call is the block's latest.
        entry.last_call = now;
        let first_ret = entry.first_ret;
        self.contradicted |= is_out_of_order;
        if first_ret != NEVER {
            // This block's values must be current from its first return until now. So it is a
            // violation if another block, in which an operation has returned, had its last call in
            // that interval.
            let [(latest, first), (_, second)] = self.latest;
            let others = if latest == block { second } else { first };
            self.contradicted |= others > first_ret;
            self.update_latest_blocks(block, now);
        }
    }

    /// Updates `self.latest`, the two blocks whose last calls are the most recent, given that the
    /// last call of `block` was at time `last_call`.
    fn update_latest_blocks(&mut self, block: ValueId, last_call: u32) {
        let [first, second] = &mut self.latest;
        if first.0 == block {
            first.1 = first.1.max(last_call);
        } else if last_call > first.1 {
            *second = std::mem::replace(first, (block, last_call));
        } else if last_call > second.1 {
            *second = (block, last_call);
        }
    }
}
