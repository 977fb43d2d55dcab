//! The transitive closure of the precedence graph, with incremental updates and backtracking.
//!
//! The nodes are partitioned into *chains*, in which every node precedes the next. A node's
//! predecessors form a prefix of each chain, and its successors form a suffix. So two positions per
//! node and chain describe the whole closure, and no table of nodes by nodes is needed (Jagadish,
//! *A compression technique to materialize transitive closure*, 1990). Each client's transactions
//! form a chain, and there are few clients, so the table is small.
//!
//! With many chains, a bit matrix of nodes by nodes is smaller, and is used instead.

/// The index of an edge, in the order in which edges were added.
pub(super) type EdgeId = u32;

/// A reachability table that can be restored to an earlier state.
#[derive(Debug)]
pub(super) enum Closure {
    Chains(ChainTable),
    Bits(BitTable),
}

impl Closure {
    /// Creates a table without edges between chains. `places` gives each node's chain and position.
    pub(super) fn new(places: &[(u32, u32)], chains: &[Vec<u32>]) -> Self {
        match Self::prefers_bit_matrix(places.len(), chains.len()) {
            true => Self::Bits(BitTable::new(places.len())),
            false => Self::Chains(ChainTable::new(places, chains)),
        }
    }

    const fn prefers_bit_matrix(nodes: usize, chains: usize) -> bool {
        chains > nodes.div_ceil(32)
    }

    /// The memory needed for this number of nodes and chains, in bytes.
    pub(super) const fn required_bytes(nodes: usize, chains: usize) -> u64 {
        let row = match Self::prefers_bit_matrix(nodes, chains) {
            true => nodes.div_ceil(32) as u64,
            false => chains as u64,
        };
        (nodes as u64).saturating_mul(row) * 8
    }

    /// Adds all edges of a graph at once. `order` must be a topological order of it.
    pub(super) fn add_all_edges(&mut self, order: &[u32], after: &[Vec<u32>]) {
        match self {
            Self::Chains(table) => table.add_all_edges(order, after),
            Self::Bits(table) => table.add_all_edges(order, after),
        }
    }

    #[inline]
    pub(super) fn precedes(&self, from: u32, to: u32) -> bool {
        match self {
            Self::Chains(table) => table.precedes(from, to),
            Self::Bits(table) => from != to && has_bit(table.row(&table.after, from), to),
        }
    }

    /// Adds an edge, which must not close a cycle.
    pub(super) fn add_edge(&mut self, from: u32, to: u32) {
        match self {
            Self::Chains(table) => table.add_edge(from, to),
            Self::Bits(table) => table.add_edge(from, to),
        }
    }

    /// Returns a checkpoint for [`Self::roll_back_to`], and starts recording changes.
    pub(super) const fn checkpoint(&mut self) -> usize {
        match self {
            Self::Chains(table) => table.trail.checkpoint(),
            Self::Bits(table) => table.trail.checkpoint(),
        }
    }

    /// Undoes all changes since `checkpoint`. Set `stop_recording` when rolling back to the first
    /// checkpoint, because changes made outside any checkpoint never need to be undone.
    pub(super) fn roll_back_to(&mut self, checkpoint: usize, stop_recording: bool) {
        match self {
            Self::Chains(table) => {
                let tables = [&mut table.before, &mut table.after];
                table.trail.roll_back_to(checkpoint, stop_recording, tables);
            }
            Self::Bits(table) => {
                let tables = [&mut table.before, &mut table.after];
                table.trail.roll_back_to(checkpoint, stop_recording, tables);
            }
        }
    }

    /// Returns the *height* of each node: its number of predecessors minus its number of
    /// successors. Sorting the nodes by height gives a topological order.
    pub(super) fn heights(&self) -> Vec<i64> {
        match self {
            Self::Chains(table) => table.heights(),
            Self::Bits(table) => table.heights(),
        }
    }
}

/// An undo log for the reachability tables. Each entry records which table changed, at which index,
/// and the old value. Nothing is recorded before the first checkpoint.
#[derive(Debug)]
struct Trail<T> {
    is_marked: bool,
    changes: Vec<(bool, u32, T)>,
}

impl<T: Copy> Trail<T> {
    const fn new() -> Self {
        Self {
            is_marked: false,
            changes: Vec::new(),
        }
    }

    fn record_change(&mut self, in_after_table: bool, index: usize, old_value: T) {
        if self.is_marked {
            self.changes.push((in_after_table, index as u32, old_value));
        }
    }

    const fn checkpoint(&mut self) -> usize {
        self.is_marked = true;
        self.changes.len()
    }

    fn roll_back_to(&mut self, checkpoint: usize, stop_recording: bool, tables: [&mut Vec<T>; 2]) {
        for (is_after, at, old) in self.changes.drain(checkpoint..).rev() {
            tables[usize::from(is_after)][at as usize] = old;
        }
        self.is_marked = !stop_recording;
    }
}

/// Reachability stored as two tables, each with one row per node and one column per chain.
#[derive(Debug)]
pub(super) struct ChainTable {
    chains: usize,
    /// For each node, its chain and its position in that chain.
    places: Vec<(u32, u32)>,
    members: Vec<Vec<u32>>,
    /// For each node and chain, the number of that chain's nodes that precede the node. A node
    /// counts as preceding itself.
    before: Vec<u32>,
    /// For each node and chain, the position in that chain of the first node that follows the node.
    /// A node counts as following itself.
    after: Vec<u32>,
    trail: Trail<u32>,
}

impl ChainTable {
    fn new(places: &[(u32, u32)], members: &[Vec<u32>]) -> Self {
        let (nodes, chains) = (places.len(), members.len());
        let mut table = Self {
            chains,
            before: vec![0; nodes * chains],
            after: vec![u32::MAX; nodes * chains],
            places: places.to_vec(),
            members: members.to_vec(),
            trail: Trail::new(),
        };
        for (node, &(chain, place)) in places.iter().enumerate() {
            let own = node * chains + chain as usize;
            table.before[own] = place + 1;
            table.after[own] = place;
        }
        table
    }

    fn add_all_edges(&mut self, order: &[u32], after: &[Vec<u32>]) {
        let chains = self.chains;
        // Compute each node's successors in reverse topological order, and then its predecessors in
        // topological order.
        for &node in order.iter().rev() {
            let row = node as usize * chains;
            for &next in &after[node as usize] {
                let other = next as usize * chains;
                for chain in 0..chains {
                    let place = self.after[other + chain];
                    let own = &mut self.after[row + chain];
                    *own = (*own).min(place);
                }
            }
        }
        for &node in order {
            let row = node as usize * chains;
            for &next in &after[node as usize] {
                let other = next as usize * chains;
                for chain in 0..chains {
                    let count = self.before[row + chain];
                    let own = &mut self.before[other + chain];
                    *own = (*own).max(count);
                }
            }
        }
    }

    #[inline]
    fn precedes(&self, from: u32, to: u32) -> bool {
        // The predecessors of a node form a prefix of each chain.
        let (chain, place) = self.places[from as usize];
        from != to && self.before[to as usize * self.chains + chain as usize] > place
    }

    fn add_edge(&mut self, from: u32, to: u32) {
        let chains = self.chains;
        let (from_row, to_row) = (from as usize * chains, to as usize * chains);
        // Every predecessor of `from` now precedes `to` and its successors. Walk each chain
        // backward. Stop at a node that already precedes `to`, since all earlier nodes do too.
        for chain in 0..chains {
            let mut count = self.before[from_row + chain];
            while let Some(place) = count.checked_sub(1) {
                let node = self.members[chain][place as usize];
                if self.precedes(node, to) {
                    break;
                }
                let row = node as usize * chains;
                for chain in 0..chains {
                    let new = self.after[to_row + chain];
                    let old = self.after[row + chain];
                    if new < old {
                        self.trail.record_change(true, row + chain, old);
                        self.after[row + chain] = new;
                    }
                }
                count = place;
            }
        }
        // Symmetrically, every successor of `to` now follows `from` and its predecessors.
        for chain in 0..chains {
            let mut place = self.after[to_row + chain] as usize;
            while let Some(&node) = self.members[chain].get(place) {
                if self.precedes(from, node) {
                    break;
                }
                let row = node as usize * chains;
                for chain in 0..chains {
                    let new = self.before[from_row + chain];
                    let old = self.before[row + chain];
                    if new > old {
                        self.trail.record_change(false, row + chain, old);
                        self.before[row + chain] = new;
                    }
                }
                place += 1;
            }
        }
    }

    fn heights(&self) -> Vec<i64> {
        let lengths: Vec<i64> = self.members.iter().map(|all| all.len() as i64).collect();
        let rows = self.before.chunks(self.chains.max(1));
        let rows = rows.zip(self.after.chunks(self.chains.max(1)));
        let height = |(before, after): (&[u32], &[u32])| {
            let per_chain = before.iter().zip(after).zip(&lengths);
            per_chain
                .map(|((before, after), length)| {
                    i64::from(*before) - (length - i64::from(*after).min(*length))
                })
                .sum()
        };
        rows.map(height).collect()
    }
}

/// Reachability stored as two bit matrices, each with one row and one column per node.
#[derive(Debug)]
pub(super) struct BitTable {
    words: usize,
    /// The predecessors of each node.
    before: Vec<u64>,
    /// The successors of each node.
    after: Vec<u64>,
    trail: Trail<u64>,
}

fn has_bit(row: &[u64], node: u32) -> bool {
    row[node as usize / 64] >> (node % 64) & 1 == 1
}

/// The nodes that are in `row`, but not in `other`.
fn set_difference(row: &[u64], other: &[u64]) -> Vec<u32> {
    let mut nodes = Vec::new();
    for ((row, other), first) in row.iter().zip(other).zip((0_u32..).step_by(64)) {
        let mut remaining = row & !other;
        while remaining != 0 {
            nodes.push(first + remaining.trailing_zeros());
            remaining &= remaining - 1;
        }
    }
    nodes
}

impl BitTable {
    fn new(nodes: usize) -> Self {
        let words = nodes.div_ceil(64);
        Self {
            words,
            before: vec![0; words * nodes],
            after: vec![0; words * nodes],
            trail: Trail::new(),
        }
    }

    fn row<'t>(&self, table: &'t [u64], node: u32) -> &'t [u64] {
        &table[node as usize * self.words..][..self.words]
    }

    /// Returns a copy of the node's row of `table`, in which the node's own bit is also set.
    fn row_including_node(&self, table: &[u64], node: u32) -> Vec<u64> {
        let mut row = self.row(table, node).to_vec();
        row[node as usize / 64] |= 1 << (node % 64);
        row
    }

    fn add_all_edges(&mut self, order: &[u32], after: &[Vec<u32>]) {
        for &node in order.iter().rev() {
            for &next in &after[node as usize] {
                let reached = self.row_including_node(&self.after, next);
                self.merge_into_row(true, node, &reached);
            }
        }
        for &node in order {
            for &next in &after[node as usize] {
                let reached = self.row_including_node(&self.before, node);
                self.merge_into_row(false, next, &reached);
            }
        }
    }

    fn merge_into_row(&mut self, in_after_table: bool, node: u32, added: &[u64]) {
        let table = match in_after_table {
            true => &mut self.after,
            false => &mut self.before,
        };
        let start = node as usize * self.words;
        let row = table[start..start + self.words].iter_mut();
        for ((word, added), at) in row.zip(added).zip(start..) {
            if added & !*word != 0 {
                self.trail.record_change(in_after_table, at, *word);
                *word |= added;
            }
        }
    }

    fn add_edge(&mut self, from: u32, to: u32) {
        let before = self.row_including_node(&self.before, from);
        let after = self.row_including_node(&self.after, to);
        // Update only the predecessors of `from` that did not yet precede `to`, and the successors
        // of `to` that did not yet follow `from`.
        let earlier = set_difference(&before, self.row(&self.before, to));
        let later = set_difference(&after, self.row(&self.after, from));
        for node in earlier {
            self.merge_into_row(true, node, &after);
        }
        for node in later {
            self.merge_into_row(false, node, &before);
        }
    }

    fn heights(&self) -> Vec<i64> {
        let count = |row: &[u64]| {
            row.iter()
                .map(|word| i64::from(word.count_ones()))
                .sum::<i64>()
        };
        let before = self.before.chunks(self.words.max(1));
        let rows = before.zip(self.after.chunks(self.words.max(1)));
        rows.map(|(before, after)| count(before) - count(after))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a table of either kind with only the edges within the chains, and returns those too.
    fn table(chains: &[Vec<u32>], prefers_bits: bool) -> (Closure, Vec<Vec<u32>>) {
        let mut places = vec![(0, 0); chains.iter().map(Vec::len).sum()];
        for (chain, nodes) in (0..).zip(chains) {
            for (place, node) in (0..).zip(nodes) {
                places[*node as usize] = (chain, place);
            }
        }
        let mut table = match prefers_bits {
            true => Closure::Bits(BitTable::new(places.len())),
            false => Closure::Chains(ChainTable::new(&places, chains)),
        };
        let mut after = vec![Vec::new(); places.len()];
        for pair in chains.iter().flat_map(|chain| chain.windows(2)) {
            after[pair[0] as usize].push(pair[1]);
        }
        table.add_all_edges(&chains.concat(), &after);
        (table, after)
    }

    /// A deterministic random number below 90 (Knuth's MMIX constants).
    fn next_random(state: &mut u64) -> u32 {
        *state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (*state >> 33) as u32 % 90
    }

    #[test]
    fn both_tables_agree_before_and_after_backtracking() {
        let chains: Vec<Vec<u32>> = (0..9).map(|i| (10 * i..10 * i + 10).collect()).collect();
        let all = |table: &Closure| -> Vec<bool> {
            let precedes = |at: u32| table.precedes(at / 90, at % 90);
            (0..8_100).map(precedes).collect()
        };
        for mut state in 0..20 {
            let [(one, mut after), (other, _)] =
                [false, true].map(|prefers_bits| table(&chains, prefers_bits));
            let mut tables = [one, other];
            let mut kept = None;
            for at in 0..100 {
                if at == next_random(&mut state) {
                    kept = Some((tables.each_mut().map(Closure::checkpoint), all(&tables[0])));
                }
                let (one, other) = (next_random(&mut state), next_random(&mut state));
                if one != other && !tables[0].precedes(other, one) {
                    after[one as usize].push(other);
                    if kept.is_none() && at % 3 == 0 {
                        let order = super::super::chains::sort_topologically(&after);
                        tables
                            .iter_mut()
                            .for_each(|table| table.add_all_edges(&order, &after));
                    } else {
                        tables
                            .iter_mut()
                            .for_each(|table| table.add_edge(one, other));
                    }
                    assert!(tables[0].precedes(one, other));
                }
                assert_eq!(all(&tables[0]), all(&tables[1]));
                assert_eq!(tables[0].heights(), tables[1].heights());
            }
            if let Some((marks, known)) = kept {
                for (table, mark) in tables.iter_mut().zip(marks) {
                    table.roll_back_to(mark, true);
                    assert_eq!(all(table), known);
                }
            }
        }
    }
}
