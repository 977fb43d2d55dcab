//! Reachability between nodes, as a bit matrix or as vector clocks.

use super::{Graph, set_at};

/// The transitive closure of a graph, with a row of bits for each node.
#[derive(Debug)]
pub(crate) struct Reachability {
    words_per_row: usize,
    bits: Vec<u64>,
}

impl Reachability {
    /// Computes the transitive closure of `graph`, and subtracts the cost from the remaining budget
    /// in `steps`. Returns `None` if the graph has a cycle.
    pub(crate) fn new<E: Copy>(graph: &Graph<E>, steps: &mut u64) -> Option<Self> {
        let order = graph.topological_order();
        if order.len() < graph.node_count() as usize {
            return None;
        }
        let words_per_row = graph.node_count().div_ceil(64) as usize;
        let mut closure = Self {
            words_per_row,
            bits: vec![0; words_per_row * graph.node_count() as usize],
        };
        let mut row = vec![0_u64; words_per_row];
        // In reverse topological order, the rows of a node's successors are already complete.
        for node in order.into_iter().rev() {
            row.fill(0);
            if let Some(word) = row.get_mut(node as usize / 64) {
                *word |= 1 << (node % 64);
            }
            for &(to, _) in graph.out_edges(node) {
                // If the edge's target is already marked as reachable, so are all nodes that it
                // reaches.
                let word = row.get(to as usize / 64).copied().unwrap_or(0);
                if word >> (to % 64) & 1 == 1 {
                    continue;
                }
                *steps = steps.saturating_sub(words_per_row as u64 / 8 + 1);
                for (into, from) in row.iter_mut().zip(closure.reachable_bits(to)) {
                    *into |= from;
                }
            }
            let from = node as usize * words_per_row;
            if let Some(slot) = closure.bits.get_mut(from..from + words_per_row) {
                slot.copy_from_slice(&row);
            }
        }
        Some(closure)
    }

    fn reachable_bits(&self, node: u32) -> &[u64] {
        let from = node as usize * self.words_per_row;
        self.bits
            .get(from..from + self.words_per_row)
            .unwrap_or(&[])
    }

    pub(crate) fn reaches(&self, from: u32, to: u32) -> bool {
        let at = from as usize * self.words_per_row + to as usize / 64;
        self.bits.get(at).copied().unwrap_or(0) >> (to % 64) & 1 == 1
    }
}

/// Marks a node without a clock.
const NONE: u32 = u32::MAX;

/// Represents reachability by vector clocks (Fidge 1988; Mattern 1989). A node's clock has one
/// entry per session, which counts the nodes of that session that precede this node or are this
/// node. This needs little memory if there are few sessions.
#[derive(Debug)]
pub(crate) struct SessionClocks {
    sessions: usize,
    /// The index of each node's clock, or [`NONE`].
    slots: Vec<u32>,
    free_slots: Vec<u32>,
    memory: Vec<u32>,
}

impl SessionClocks {
    /// Creates an empty set of clocks, and reserves memory for `capacity` of them.
    pub(crate) fn new(nodes: usize, sessions: usize, capacity: usize) -> Self {
        Self {
            sessions,
            slots: vec![NONE; nodes],
            free_slots: Vec::new(),
            memory: Vec::with_capacity(capacity * sessions),
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(self.memory.as_slice())
    }

    /// The clock of a node; empty if it has none.
    pub(crate) fn node_clock(&self, node: u32) -> &[u32] {
        let slot = self.slots.get(node as usize).copied().unwrap_or(NONE);
        if slot == NONE {
            return &[];
        }
        let from = slot as usize * self.sessions;
        self.memory.get(from..from + self.sessions).unwrap_or(&[])
    }

    /// Sets `clock` to the element-wise maximum of itself and the clock of `node`.
    pub(crate) fn merge_into(&self, node: u32, clock: &mut [u32]) {
        for (entry, other) in clock.iter_mut().zip(self.node_clock(node)) {
            *entry = (*entry).max(*other);
        }
    }

    pub(crate) fn store_clock(&mut self, node: u32, clock: &[u32]) {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            let slot = self.memory.len() / self.sessions.max(1);
            self.memory.resize(self.memory.len() + self.sessions, 0);
            slot as u32
        });
        let from = slot as usize * self.sessions;
        if let Some(kept) = self.memory.get_mut(from..from + self.sessions) {
            kept.copy_from_slice(clock);
        }
        set_at(&mut self.slots, node, slot);
    }

    /// Removes the clock of a node, so that its memory can be reused.
    pub(crate) fn free_clock(&mut self, node: u32) {
        if let Some(slot) = self.slots.get_mut(node as usize) {
            let slot = std::mem::replace(slot, NONE);
            self.free_slots.extend((slot != NONE).then_some(slot));
        }
    }
}
