//! Analyzes the conflicts of the search, to determine which guesses to undo (backjumping) and which
//! transactions to report as a counterexample.

use std::collections::BTreeSet;

use super::{
    Change, Choice, Conflict, Decision, EdgeReason, Exclusion, Justification, Premise,
    RESTARTS_MAX, Search,
};
use crate::graph::ShortestPaths;
use crate::transactions::polygraph::closure::EdgeId;
use crate::transactions::polygraph::problem::INITIAL;

impl Search<'_> {
    /// Undoes the last decision that a conflict depends on, and asserts its opposite. Fails if the
    /// conflict depends on no decision.
    pub(super) fn backjump(&mut self, mut conflict: Conflict) -> Result<(), Conflict> {
        while !self.levels.is_empty() {
            // The first time that a read causes a conflict, restart the search and choose that
            // read's writer first.
            if let Some(read) = conflict.read
                && !self.priority_reads.contains(&read)
                && self.priority_reads.len() < RESTARTS_MAX
            {
                self.priority_reads.insert(0, read);
                self.undo_to_level(0);
                return Ok(());
            }
            let mut justification = self.analyze_conflict(conflict);
            // Undo the last decision that the conflict depends on, along with all later decisions.
            // The conflict's other decisions then imply the opposite of the undone one.
            let decision = justification
                .levels
                .pop_last()
                .and_then(|last| self.undo_to_level(last as usize));
            let learnt = self.learnt.len() as u32;
            self.learnt.push(justification);
            let result = match decision {
                Some(Decision::Option(number, option)) => {
                    self.mark_settled(number);
                    let other = self.choices[number as usize].options[1 - option];
                    self.add_edge(other, EdgeReason::Learnt(learnt))
                }
                Some(Decision::Source(read, source)) => {
                    let candidates = &self.sources[read as usize].candidates;
                    let at = candidates
                        .iter()
                        .position(|candidate| *candidate == source)
                        .unwrap_or(0);
                    self.exclude_source(read, at, Exclusion::Learnt(learnt))
                }
                None => {
                    let justification = self.learnt.pop().unwrap_or_default();
                    return Err(Conflict {
                        justification,
                        ..Conflict::default()
                    });
                }
            };
            match result {
                Ok(()) => return Ok(()),
                Err(next) => conflict = next,
            }
        }
        Err(conflict)
    }

    /// Restores the state before a decision level, and returns the decision made there.
    fn undo_to_level(&mut self, level: usize) -> Option<Decision> {
        let mark = self.levels.drain(level..).next()?;
        self.closure
            .roll_back_to(mark.closure, self.levels.is_empty());
        for edge in self.edges.drain(mark.edges..).rev() {
            self.leaving[edge.from as usize].pop();
        }
        for change in self.changes.split_off(mark.changes).into_iter().rev() {
            match change {
                Change::Settled(number) => {
                    let choice = &mut self.choices[number as usize];
                    choice.is_settled = false;
                    if !std::mem::replace(&mut choice.is_listed, true) {
                        self.open_choices.push(number);
                    }
                }
                Change::Excluded(read, at) => {
                    let sources = &mut self.sources[read as usize];
                    sources.is_excluded[at as usize] = false;
                    sources.remaining += 1;
                    sources.excluded.pop();
                }
                Change::Source(read) => {
                    let sources = &mut self.sources[read as usize];
                    (sources.settled, sources.decided) = (None, None);
                    self.enqueue_read(read);
                }
                Change::Committed(txn) => self.is_committed[txn as usize] = false,
            }
        }
        // Discard the choices and learnt facts that were added after the decision, since they may
        // depend on it.
        self.choices.truncate(mark.choices);
        self.open_choices
            .retain(|number| (*number as usize) < mark.choices);
        self.learnt.truncate(mark.learnt);
        Some(mark.decision)
    }

    /// Adds to `premises` the facts that gave rise to a constraint between two edges. These are the
    /// writer that `read` saw, and the commits of the transactions at the ends of the edges.
    pub(super) fn add_choice_premises(
        &self,
        read: u32,
        options: [(u32, u32); 2],
        premises: &mut Vec<Premise>,
    ) {
        if read != INITIAL {
            premises.push(Premise::Source(read));
        }
        for node in options.into_iter().flat_map(|(from, to)| [from, to]) {
            premises.push(Premise::Committed(self.isolation.txn_of_node(node)));
        }
    }

    /// Adds the facts that an edge depends on to `premises` and `support`.
    pub(super) fn explain_edge(
        &self,
        edge_id: EdgeId,
        premises: &mut Vec<Premise>,
        support: &mut Justification,
    ) {
        let edge = self.edges[edge_id as usize];
        support
            .txns
            .extend([edge.from, edge.to].map(|node| self.isolation.txn_of_node(node)));
        match edge.reason {
            // Edges of session or real-time order always hold, so they depend on no other fact.
            EdgeReason::Order => {}
            EdgeReason::Source(read) => premises.push(Premise::Source(read)),
            EdgeReason::Choice(number) => {
                let Choice { options, read, .. } = self.choices[number as usize];
                self.add_choice_premises(read, options, premises);
                let others = options
                    .into_iter()
                    .filter(|option| *option != (edge.from, edge.to));
                // This edge was forced, because its alternative would have closed a cycle with an
                // existing path. Explain that path with older edges only, or the explanation would
                // be circular.
                premises.extend(others.map(|(from, to)| Premise::Path(to, from, edge_id)));
            }
            EdgeReason::Decided(level) => {
                support.levels.insert(level);
            }
            EdgeReason::Learnt(number) => {
                let learnt = &self.learnt[number as usize];
                support.levels.extend(&learnt.levels);
                support.txns.extend(&learnt.txns);
            }
        }
    }

    /// Traces a conflict back to the decisions and the transactions that it depends on.
    pub(super) fn analyze_conflict(&self, conflict: Conflict) -> Justification {
        let (mut premises, mut conflict) = (conflict.premises, conflict.justification);
        let mut explained_reads = BTreeSet::new();
        let mut edges = BTreeSet::new();
        let mut paths = ShortestPaths::new(self.leaving.len() as u32);
        while let Some(premise) = premises.pop() {
            match premise {
                Premise::Path(from, to, limit) => {
                    conflict
                        .txns
                        .extend([from, to].map(|node| self.isolation.txn_of_node(node)));
                    for edge in self.find_path(&mut paths, (from, to), limit) {
                        if edges.insert(edge) {
                            self.explain_edge(edge, &mut premises, &mut conflict);
                        }
                    }
                }
                // An indeterminate transaction is known to have committed only because some read
                // saw its write, so the conflict depends on that read.
                Premise::Committed(txn) => {
                    conflict.txns.insert(txn);
                    let by = self.commit_witness[txn as usize];
                    if !self.txns.members[txn as usize].is_certain && by != INITIAL {
                        premises.push(Premise::Source(by));
                    }
                }
                Premise::Source(read) if explained_reads.insert(read) => {
                    self.explain_source(read, &mut premises, &mut conflict);
                }
                Premise::Source(_) => {}
            }
        }
        conflict
    }

    pub(super) fn explain_source(
        &self,
        read: u32,
        premises: &mut Vec<Premise>,
        support: &mut Justification,
    ) {
        let sources = &self.sources[read as usize];
        let reader = self.txns.reads[read as usize].txn;
        premises.push(Premise::Committed(reader));
        support.txns.extend(
            sources
                .candidates
                .iter()
                .filter(|source| **source != INITIAL),
        );
        if let Some(level) = sources.decided {
            support.levels.insert(level);
            return;
        }
        // The read's writer was not guessed, so it was determined by excluding all other candidates.
        let start = self.isolation.start_node(reader);
        for &(source, exclusion, limit) in &sources.excluded {
            match exclusion {
                Exclusion::Later => {
                    let commit = self.isolation.commit_node(source);
                    premises.push(Premise::Path(start, commit, limit));
                }
                Exclusion::Replaced(by) => {
                    premises.push(Premise::Committed(by));
                    let commit = self.isolation.commit_node(by);
                    premises.push(Premise::Path(commit, start, limit));
                    if source != INITIAL {
                        let (from, to) = (
                            self.isolation.commit_node(source),
                            self.isolation.start_node(by),
                        );
                        premises.push(Premise::Path(from, to, limit));
                    }
                }
                Exclusion::Learnt(number) => {
                    let learnt = &self.learnt[number as usize];
                    support.levels.extend(&learnt.levels);
                    support.txns.extend(&learnt.txns);
                }
            }
        }
    }

    /// Finds a path from `from` to `to` that uses only edges with ids below `limit`. It minimizes
    /// the number of edges, where edges of the session or real-time order are not counted.
    fn find_path(
        &self,
        paths: &mut ShortestPaths<EdgeId>,
        (from, to): (u32, u32),
        limit: EdgeId,
    ) -> Vec<EdgeId> {
        if from == to {
            return Vec::new();
        }
        let path = paths.find_shortest_path(from, to, |node| {
            let edges = self.leaving[node as usize].iter().copied();
            let edges = edges.take_while(|edge| *edge < limit);
            let edges = edges.map(|edge| (edge, self.edges[edge as usize]));
            let edges =
                edges.filter(|(_, data)| data.to == to || self.closure.precedes(data.to, to));
            edges.map(|(edge, data)| (data.to, edge, !matches!(data.reason, EdgeReason::Order)))
        });
        path.into_iter().flatten().map(|edge| edge.reason).collect()
    }

    /// Finds a cycle among the nodes that the topological sort could not place in `order`, and
    /// returns it as a conflict.
    pub(super) fn conflict_from_cycle(&self, after: &[Vec<u32>], order: &[u32]) -> Conflict {
        let mut is_unsorted = vec![true; after.len()];
        order
            .iter()
            .for_each(|node| is_unsorted[*node as usize] = false);
        let mut before = vec![INITIAL; after.len()];
        for (from, targets) in (0..).zip(after) {
            for &to in targets.iter().filter(|_| is_unsorted[from as usize]) {
                before[to as usize] = from;
            }
        }
        // Every omitted node has an omitted predecessor, so walking backward must reach a cycle.
        let first = is_unsorted
            .iter()
            .position(|is_unsorted| *is_unsorted)
            .unwrap_or(0) as u32;
        let mut visited = BTreeSet::new();
        let mut at = first;
        while visited.insert(at) && before[at as usize] != INITIAL {
            at = before[at as usize];
        }
        let mut conflict = Conflict::default();
        let (start, mut node) = (at, before[at as usize]);
        let mut edge_to = start;
        loop {
            let mut edges = self.leaving[node as usize].iter();
            if let Some(edge) = edges.find(|edge| self.edges[**edge as usize].to == edge_to) {
                self.explain_edge(*edge, &mut conflict.premises, &mut conflict.justification);
            }
            if node == start {
                break;
            }
            edge_to = node;
            node = before[node as usize];
        }
        conflict
    }
}
