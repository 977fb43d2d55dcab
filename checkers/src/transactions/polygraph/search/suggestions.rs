//! The decision heuristic: the search first makes the decisions that are most likely to be right.

use super::{Decision, Search};
use crate::transactions::polygraph::problem::INITIAL;

impl Search<'_> {
    /// Fills `suggested` with the next batch of decisions. They are ranked using the height of each
    /// node: its number of predecessors minus its number of successors.
    pub(super) fn suggest_decisions(&mut self) {
        /// The search makes its guesses in batches. The size of a batch is the number of open
        /// decisions divided by this constant.
        const BATCH_SHARE: usize = 8;
        let heights = self.closure.heights();
        let is_open = |read: &&u32| {
            let txn = self.txns.reads[**read as usize].txn;
            self.is_committed[txn as usize] && self.sources[**read as usize].settled.is_none()
        };
        if let Some(&read) = self.priority_reads.iter().find(is_open) {
            let (_, source) = self.likeliest_source(read, &heights);
            self.suggested = vec![Decision::Source(read, source)];
            return;
        }
        // A node's height (predecessors minus successors) estimates its position in the final
        // order. So of the two edges, prefer the one that points forward by height. The larger the
        // difference between the two edges, the safer the guess.
        let backwardness = |(from, to): (u32, u32)| heights[from as usize] - heights[to as usize];
        let mut ranked: Vec<(i64, Decision)> = Vec::new();
        for &number in &self.open_choices {
            let [one, other] = self.choices[number as usize].options.map(backwardness);
            let option = usize::from(other < one);
            ranked.push(((one - other).abs(), Decision::Option(number, option)));
        }
        // Guess which writers the reads saw only after all choices between two edges are resolved.
        // The estimated positions of the nodes (their heights) are most reliable then.
        if ranked.is_empty() {
            self.suggested = self.sources_by_replay(&heights);
        }
        if ranked.is_empty() && self.suggested.is_empty() {
            for &read in &self.open_reads {
                let (penalty, source) = self.likeliest_source(read, &heights);
                ranked.push((-penalty, Decision::Source(read, source)));
            }
        }
        ranked.sort_by_key(|(clarity, _)| std::cmp::Reverse(*clarity));
        ranked.truncate(ranked.len().div_ceil(BATCH_SHARE));
        self.suggested
            .extend(ranked.into_iter().map(|(_, decision)| decision));
    }

    /// Guesses which writer each unresolved read saw. It simulates the transactions in ascending
    /// order of `heights`, which is a topological order of the known edges. If a read finds its
    /// recorded value in this simulation, the writer of that value is proposed.
    pub(super) fn sources_by_replay(&self, heights: &[i64]) -> Vec<Decision> {
        let mut order: Vec<u32> = (0..heights.len() as u32).collect();
        order.sort_by_key(|node| heights[*node as usize]);
        let is_open = |read: &&u32| self.sources[**read as usize].settled.is_none();
        let mut open_reads: Vec<u32> = self.open_reads.iter().filter(is_open).copied().collect();
        open_reads.sort_unstable();
        let mut held = vec![(INITIAL, INITIAL); self.txns.keys as usize];
        let mut explained = Vec::new();
        for node in order {
            let txn = self.isolation.txn_of_node(node);
            if node == self.isolation.start_node(txn) {
                let from =
                    open_reads.partition_point(|entry| self.txns.reads[*entry as usize].txn < txn);
                for &read in &open_reads[from..] {
                    let value_read = self.txns.reads[read as usize];
                    if value_read.txn != txn {
                        break;
                    }
                    let (source, value) = held[value_read.key as usize];
                    if value == value_read.value && self.sources[read as usize].is_candidate(source)
                    {
                        explained.push(Decision::Source(read, source));
                    }
                }
            }
            if node == self.isolation.commit_node(txn) && self.is_committed[txn as usize] {
                for write in &self.txns.writes[self.txns.write_range(txn)] {
                    held[write.key as usize] = (txn, write.value);
                }
            }
        }
        explained
    }

    /// Guesses which candidate writer a read saw. Returns a penalty that is lower for a likelier
    /// guess, and the writer.
    pub(super) fn likeliest_source(&self, read: u32, heights: &[i64]) -> (i64, u32) {
        let reader = self.txns.reads[read as usize];
        let height = |txn: u32| heights[self.isolation.commit_node(txn) as usize];
        let own = height(reader.txn);
        let sources = &self.sources[read as usize];
        let remaining = sources
            .candidates
            .iter()
            .zip(&sources.is_excluded)
            .filter(|(_, is_excluded)| !**is_excluded);
        let penalty = |source: u32| {
            let from = if source == INITIAL {
                i64::MIN / 4
            } else {
                height(source)
            };
            // A candidate is less likely if writes of other values seem to lie between it and the
            // reader, or if it seems to come after the reader. Positions are estimated by node
            // height.
            let rivals = self.writers[reader.key as usize].iter().flatten();
            let rivals = rivals.filter(|entry| {
                entry.1 != reader.value
                    && entry.0 != reader.txn
                    && self.is_committed[entry.0 as usize]
            });
            let between = rivals.map(|entry| (height(entry.0) - from).min(own - height(entry.0)));
            let between: i64 = between.filter(|by| *by > 0).sum();
            between + 4 * (from - own).max(0)
        };
        let penalties = remaining.map(|(source, _)| (penalty(*source), *source));
        penalties.min().unwrap_or((0, INITIAL))
    }
}
