//! Propagates constraints. Each constraint (a *choice*) requires one of two edges, so if one edge
//! would close a cycle, the other is forced.

use super::{Change, Choice, Conflict, EdgeReason, Exclusion, Premise, Search};
use crate::transactions::polygraph::closure::EdgeId;
use crate::transactions::polygraph::problem::{INITIAL, StrongIsolation};

impl Search<'_> {
    /// Records that `read` saw the write of transaction `source`. Every other writer of the
    /// register must then precede that transaction or follow the reader.
    pub(super) fn settle_source(&mut self, read: u32, source: u32) -> Result<(), Conflict> {
        self.sources[read as usize].settled = Some(source);
        self.changes.push(Change::Source(read));
        let reader = self.txns.reads[read as usize];
        let start = self.isolation.start_node(reader.txn);
        if source != INITIAL {
            self.add_edge(
                (self.isolation.commit_node(source), start),
                EdgeReason::Source(read),
            )?;
            // A read from an indeterminate transaction implies that it committed.
            if !self.is_committed[source as usize] {
                self.mark_committed(source, read)?;
            }
        }
        for chain in 0..self.writers[reader.key as usize].len() {
            let writes = &self.writers[reader.key as usize][chain];
            // Only writers that are not yet known to precede the source or to follow the reader
            // need a constraint. Each chain is totally ordered, so within a chain these writers
            // form a contiguous range.
            let isolation = self.isolation;
            let is_before = |writer: u32| {
                source != INITIAL
                    && self
                        .closure
                        .precedes(isolation.commit_node(writer), isolation.start_node(source))
            };
            let is_after =
                |writer: u32| self.closure.precedes(start, isolation.commit_node(writer));
            let from = writes.partition_point(|(writer, _)| is_before(*writer));
            let to = writes.partition_point(|(writer, _)| !is_after(*writer));
            // Skip writers of the same value. Even if one of them came between the source and the
            // reader, the read would still return that value.
            let rivals: Vec<u32> = writes
                .get(from..to)
                .unwrap_or_default()
                .iter()
                .filter(|(writer, value)| {
                    *value != reader.value && self.is_committed[*writer as usize]
                })
                .map(|(writer, _)| *writer)
                .collect();
            for rival in rivals {
                self.constrain_rival_writer(read, source, rival)?;
            }
        }
        Ok(())
    }

    /// Requires that `rival`, a transaction that wrote another value to the register, either
    /// precedes the writer that the read saw (`source`) or follows the reader.
    pub(super) fn constrain_rival_writer(
        &mut self,
        read: u32,
        source: u32,
        rival: u32,
    ) -> Result<(), Conflict> {
        let reader = self.txns.reads[read as usize].txn;
        if rival == source || rival == reader {
            return Ok(());
        }
        let after = (
            self.isolation.start_node(reader),
            self.isolation.commit_node(rival),
        );
        // The rival cannot precede the initial state, so it must follow the reader.
        if source == INITIAL {
            return self.add_edge(after, EdgeReason::Source(read));
        }
        let before = (
            self.isolation.commit_node(rival),
            self.isolation.start_node(source),
        );
        self.add_choice([before, after], read);
        Ok(())
    }

    pub(super) fn add_choice(&mut self, options: [(u32, u32); 2], read: u32) {
        self.open_choices.push(self.choices.len() as u32);
        self.choices.push(Choice {
            options,
            read,
            is_settled: false,
            is_listed: true,
        });
    }

    /// Enforces the rule of snapshot isolation that of two writers of a register, one must commit
    /// before the other starts. Adds this constraint between `write` and each other write of its
    /// register whose order is still unknown.
    pub(super) fn add_write_conflict_choices(&mut self, write: usize) {
        let own = self.txns.writes[write];
        if !self.is_committed[own.txn as usize] {
            return;
        }
        let (start, commit) = (
            self.isolation.start_node(own.txn),
            self.isolation.commit_node(own.txn),
        );
        let chain_of = |txn: u32| self.places[self.isolation.commit_node(txn) as usize].0;
        let chains = &self.writers[own.key as usize];
        // Look only at chains with a higher number, so that each pair of writes is handled only once.
        let later = chains.partition_point(|writes| chain_of(writes[0].0) <= chain_of(own.txn));
        for chain in later..chains.len() {
            let writes = &self.writers[own.key as usize][chain];
            let isolation = self.isolation;
            let from = writes.partition_point(|entry| {
                self.closure.precedes(isolation.commit_node(entry.0), start)
            });
            let to = writes.partition_point(|entry| {
                !self.closure.precedes(commit, isolation.start_node(entry.0))
            });
            let rivals = writes.get(from..to).unwrap_or_default().iter();
            let rivals = rivals.filter(|entry| self.is_committed[entry.0 as usize]);
            let rivals: Vec<u32> = rivals.map(|entry| entry.0).collect();
            for rival in rivals {
                let first = (commit, isolation.start_node(rival));
                let second = (isolation.commit_node(rival), start);
                self.add_choice([first, second], INITIAL);
            }
        }
    }

    /// Marks an indeterminate transaction as committed, because the read with index `witness_read`
    /// saw one of its writes.
    pub(super) fn mark_committed(&mut self, txn: u32, witness_read: u32) -> Result<(), Conflict> {
        self.is_committed[txn as usize] = true;
        self.commit_witness[txn as usize] = witness_read;
        self.changes.push(Change::Committed(txn));
        // Add the constraints that were skipped while the transaction might have aborted.
        for write in self.txns.write_range(txn).map(|at| self.txns.writes[at]) {
            for at in 0..self.reads_of[write.key as usize].len() {
                let read = self.reads_of[write.key as usize][at];
                let is_rival = self.txns.reads[read as usize].value != write.value;
                if let Some(source) = self.sources[read as usize].settled.filter(|_| is_rival) {
                    self.constrain_rival_writer(read, source, txn)?;
                }
            }
            if self.isolation == StrongIsolation::Snapshot {
                let others: Vec<u32> = self.writers[write.key as usize]
                    .iter()
                    .flatten()
                    .map(|entry| entry.0)
                    .filter(|entry| *entry != txn && self.is_committed[*entry as usize])
                    .collect();
                for other in others {
                    let points = |txn| {
                        (
                            self.isolation.start_node(txn),
                            self.isolation.commit_node(txn),
                        )
                    };
                    let (one, two) = (points(txn), points(other));
                    self.add_choice([(one.1, two.0), (two.1, one.0)], INITIAL);
                }
            }
        }
        let reads = self.txns.read_range(txn);
        reads
            .into_iter()
            .try_for_each(|read| self.activate_read(read as u32))
    }

    pub(super) fn enqueue_read(&mut self, read: u32) {
        let sources = &mut self.sources[read as usize];
        if !std::mem::replace(&mut sources.is_listed, true) {
            self.open_reads.push(read);
        }
    }

    /// Propagates forced edges to a fixed point. Returns false if the budget ran out.
    pub(super) fn propagate(&mut self, steps: &mut u64) -> Result<bool, Conflict> {
        let mut has_new_edges = true;
        while has_new_edges {
            *steps =
                steps.saturating_sub((self.open_choices.len() + self.open_reads.len()) as u64 + 1);
            if *steps == 0 {
                return Ok(false);
            }
            self.flush_edges()?;
            let edges = self.edges.len();
            let mut at = 0;
            while let Some(&choice) = self.open_choices.get(at) {
                if self.propagate_choice(choice)? {
                    self.choices[choice as usize].is_listed = false;
                    self.open_choices.swap_remove(at);
                } else {
                    at += 1;
                }
            }
            // Ruling out candidate writers of reads is expensive. So once the search has made a
            // guess, postpone that until no constraint between two edges is open.
            if !self.levels.is_empty() && !self.open_choices.is_empty() {
                has_new_edges = self.edges.len() > edges;
                continue;
            }
            let mut at = 0;
            while let Some(&read) = self.open_reads.get(at) {
                let is_committed = self.is_committed[self.txns.reads[read as usize].txn as usize];
                if is_committed && self.sources[read as usize].settled.is_none() {
                    self.exclude_impossible_sources(read)?;
                }
                let sources = &mut self.sources[read as usize];
                if sources.settled.is_some() || !is_committed {
                    sources.is_listed = false;
                    self.open_reads.swap_remove(at);
                } else {
                    at += 1;
                }
            }
            has_new_edges = self.edges.len() > edges;
        }
        Ok(true)
    }

    /// Tries to resolve a constraint that requires one of two edges. It is resolved if one edge
    /// already holds, or if one edge is impossible, in which case the other is added. Returns
    /// whether it was resolved.
    pub(super) fn propagate_choice(&mut self, choice_index: u32) -> Result<bool, Conflict> {
        let Choice {
            options,
            read,
            is_settled,
            ..
        } = self.choices[choice_index as usize];
        let is_implied = |option: &(u32, u32)| self.closure.precedes(option.0, option.1);
        if is_settled || options.iter().any(is_implied) {
            self.mark_settled(choice_index);
            return Ok(true);
        }
        // An edge is impossible if the opposite order is already known.
        let is_possible = |(from, to): (u32, u32)| !self.closure.precedes(to, from);
        let forced = match options.map(is_possible) {
            [true, true] => return Ok(false),
            [true, false] => options[0],
            [false, true] => options[1],
            [false, false] => {
                let limit = self.edges.len() as EdgeId;
                let mut premises = Vec::new();
                self.add_choice_premises(read, options, &mut premises);
                premises.extend(options.map(|(from, to)| Premise::Path(to, from, limit)));
                return Err(Conflict::for_read(read, premises));
            }
        };
        self.mark_settled(choice_index);
        self.add_edge(forced, EdgeReason::Choice(choice_index))?;
        Ok(true)
    }

    pub(super) fn mark_settled(&mut self, choice: u32) {
        if !std::mem::replace(&mut self.choices[choice as usize].is_settled, true) {
            self.changes.push(Change::Settled(choice));
        }
    }

    /// Rules out candidate writers that the read cannot have seen: those that follow the reader,
    /// and those whose value was overwritten before the read.
    pub(super) fn exclude_impossible_sources(&mut self, read: u32) -> Result<(), Conflict> {
        let reader = self.txns.reads[read as usize];
        let start = self.isolation.start_node(reader.txn);
        // In each chain, find the last transaction that precedes the reader and wrote a different
        // value to the register.
        let isolation = self.isolation;
        let chains = self.writers[reader.key as usize].iter();
        let latest = chains.filter_map(|writes| {
            let before =
                |entry: &(u32, u32)| self.closure.precedes(isolation.commit_node(entry.0), start);
            let mut known = writes[..writes.partition_point(before)].iter().rev();
            let is_rival = |entry: &&(u32, u32)| {
                entry.1 != reader.value
                    && entry.0 != reader.txn
                    && self.is_committed[entry.0 as usize]
            };
            known.find(is_rival).map(|entry| entry.0)
        });
        let latest: Vec<u32> = latest.collect();
        for at in 0..self.sources[read as usize].candidates.len() {
            let sources = &self.sources[read as usize];
            if sources.is_excluded[at] {
                continue;
            }
            let source = sources.candidates[at];
            // The read cannot have seen the candidate if a write of another value lies between the
            // candidate and the reader.
            let replaced = |by: &&u32| {
                source == INITIAL
                    || self
                        .closure
                        .precedes(isolation.commit_node(source), isolation.start_node(**by))
            };
            let is_later =
                source != INITIAL && self.closure.precedes(start, isolation.commit_node(source));
            let exclusion = match latest.iter().find(replaced) {
                _ if is_later => Exclusion::Later,
                Some(by) => Exclusion::Replaced(*by),
                None => continue,
            };
            self.exclude_source(read, at, exclusion)?;
            if self.sources[read as usize].settled.is_some() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Rules out that `read` saw its candidate writer at index `at`. If only one candidate remains,
    /// the read must have seen that writer. If none remains, returns a conflict.
    pub(super) fn exclude_source(
        &mut self,
        read: u32,
        at: usize,
        exclusion: Exclusion,
    ) -> Result<(), Conflict> {
        let limit = self.edges.len() as EdgeId;
        let sources = &mut self.sources[read as usize];
        sources.is_excluded[at] = true;
        sources.remaining -= 1;
        sources
            .excluded
            .push((sources.candidates[at], exclusion, limit));
        self.changes.push(Change::Excluded(read, at as u32));
        match sources.remaining {
            0 => Err(Conflict::for_read(read, vec![Premise::Source(read)])),
            1 => {
                let left = sources
                    .is_excluded
                    .iter()
                    .position(|is_excluded| !is_excluded);
                let source = left.map_or(INITIAL, |at| sources.candidates[at]);
                self.settle_source(read, source)
            }
            _ => Ok(()),
        }
    }
}
