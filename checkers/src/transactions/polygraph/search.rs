//! Searches for an order of transactions on registers, by constraint propagation and backjumping.
//!
//! If a transaction read from `w`, every other writer of the register comes before `w` or after the
//! reader: a choice between two edges of a *polygraph* (Papadimitriou, *The serializability of
//! concurrent database updates*, 1979). The known edges force nearly all choices, since clients
//! keep reading from each other. A heuristic decides the remaining choices, starting with those
//! that it is most confident about. On a conflict, the search undoes the last decision that the
//! conflict depends on (conflict-directed backjumping: Prosser, *Hybrid algorithms for the
//! constraint satisfaction problem*, 1993). A conflict that depends on no decision proves that no
//! valid order exists.

use std::collections::BTreeSet;

mod conflicts;
mod rules;
mod suggestions;

use super::chains::{build_base_order, sort_topologically};
use super::closure::{Closure, EdgeId};
use super::problem::{INITIAL, RequiredOrder, StrongIsolation, Transactions, ValueWrite};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum OrderOutcome {
    /// The transactions can run in this order. Under snapshot isolation, each transaction occurs
    /// twice, at its start and at its commit.
    Possible(Vec<u32>),
    /// No valid order exists. These transactions suffice to show the contradiction.
    Impossible(Vec<u32>),
    /// The budget ran out.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
enum EdgeReason {
    /// The edge is part of the session or real-time order that the isolation level requires.
    Order,
    /// The edge is required by the read with this index. It leads from the read's writer to the
    /// reader. If the read saw the initial state, it leads from the reader to a writer of the
    /// register instead.
    Source(u32),
    /// The edge is forced: one of two edges must hold, and the other one would close a cycle. The
    /// field is the index of that [`Choice`].
    Choice(u32),
    /// The search guessed the edge at this decision level.
    Decided(u32),
    /// The edge is forced, because guessing the alternative edge led to a conflict. The field is
    /// the index in `learnt` of the decisions and transactions that caused the conflict.
    Learnt(u32),
}

#[derive(Clone, Copy, Debug)]
struct Edge {
    from: u32,
    to: u32,
    reason: EdgeReason,
}

/// A constraint that at least one of two edges must be in the graph.
#[derive(Clone, Copy, Debug)]
struct Choice {
    options: [(u32, u32); 2],
    /// The index of the read that gave rise to this constraint. It is [`INITIAL`] if the constraint
    /// instead orders two writers of one register under snapshot isolation.
    read: u32,
    is_settled: bool,
    is_listed: bool,
}

/// The transactions that may have written the value of a read.
#[derive(Clone, Debug, Default)]
struct ReadSources {
    candidates: Vec<u32>,
    remaining: usize,
    is_excluded: Vec<bool>,
    settled: Option<u32>,
    /// If the search guessed which writer the read saw, the decision level of that guess.
    decided: Option<u32>,
    is_listed: bool,
    /// The candidate writers that have been ruled out. Each entry also holds the reason, and the
    /// number of edges in the graph at that moment, so that its explanation uses only older edges.
    excluded: Vec<(u32, Exclusion, EdgeId)>,
}

impl ReadSources {
    fn is_candidate(&self, source: u32) -> bool {
        let at = self
            .candidates
            .iter()
            .position(|candidate| *candidate == source);
        at.is_some_and(|at| !self.is_excluded[at])
    }
}

/// The reason why a read cannot have seen a certain writer's value.
#[derive(Clone, Copy, Debug)]
enum Exclusion {
    /// The writer comes after the reader.
    Later,
    /// The transaction with this number overwrote the writer's value before the read.
    Replaced(u32),
    Learnt(u32),
}

/// An entry of the undo log.
#[derive(Clone, Copy, Debug)]
enum Change {
    Settled(u32),
    /// A candidate writer was ruled out for a read. Holds the index of the read and the index of
    /// the candidate.
    Excluded(u32, u32),
    Source(u32),
    Committed(u32),
}

#[derive(Clone, Copy, Debug)]
enum Decision {
    /// Guesses which of the two edges of a [`Choice`] holds. The fields are the index of the choice
    /// and the index of the edge.
    Option(u32, usize),
    /// Guesses which writer a read saw. The fields are the index of the read and the writing
    /// transaction.
    Source(u32, u32),
}

/// One level of the decision stack. It holds the guess that the search made, and the length of each
/// undo log just before that guess. Backjumping truncates the logs to these lengths.
struct Level {
    decision: Decision,
    closure: usize,
    edges: usize,
    choices: usize,
    changes: usize,
    learnt: usize,
}

/// What a conflict or a learnt fact depends on: a set of guesses, identified by their decision
/// levels, and a set of transactions.
#[derive(Clone, Debug, Default)]
struct Justification {
    levels: BTreeSet<u32>,
    txns: BTreeSet<u32>,
}

/// A contradiction that the search ran into: a cycle, a choice whose options are both impossible,
/// or a read without any possible writer.
#[derive(Clone, Debug, Default)]
struct Conflict {
    justification: Justification,
    /// The facts behind the conflict that have not been analyzed yet. Conflict analysis traces each
    /// fact back to guesses and transactions, and adds those to `justification`.
    premises: Vec<Premise>,
    /// The read that cannot be explained, if any.
    read: Option<u32>,
}

/// A fact that a conflict depends on.
#[derive(Clone, Copy, Debug)]
enum Premise {
    /// There is a path from the first node to the second that uses only edges with ids below the
    /// given one.
    Path(u32, u32, EdgeId),
    /// The search has determined which writer the read with this index saw.
    Source(u32),
    /// This transaction took effect.
    Committed(u32),
}

/// The parameters of a search for an order: the isolation level to satisfy, and the memory limit in
/// bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct OrderQuery {
    pub(super) isolation: StrongIsolation,
    pub(super) order: RequiredOrder,
    pub(super) bytes_max: u64,
}

/// The maximum number of restarts after conflicts.
const RESTARTS_MAX: usize = 64;

struct Search<'p> {
    txns: &'p Transactions,
    isolation: StrongIsolation,
    closure: Closure,
    edges: Vec<Edge>,
    /// Edges that have not been added to the transitive closure yet. They are collected here
    /// because adding many edges at once is cheaper.
    new_edges: Vec<EdgeId>,
    leaving: Vec<Vec<EdgeId>>,
    /// The chain of each node, and its position in that chain.
    places: Vec<(u32, u32)>,
    /// The writes of each register, as transaction and value, grouped by chain and in chain order.
    writers: Vec<Vec<Vec<(u32, u32)>>>,
    reads_of: Vec<Vec<u32>>,
    sources: Vec<ReadSources>,
    is_committed: Vec<bool>,
    /// Maps each indeterminate transaction to the read that saw one of its writes, and so proves
    /// that it committed.
    commit_witness: Vec<u32>,
    choices: Vec<Choice>,
    /// The indices of the two-edge constraints ([`Choice`]) for which the search may still have to
    /// pick an edge.
    open_choices: Vec<u32>,
    /// The indices of the reads for which the search may still have to determine the writer.
    open_reads: Vec<u32>,
    levels: Vec<Level>,
    changes: Vec<Change>,
    learnt: Vec<Justification>,
    /// The most recent batch of decisions that the heuristic proposed.
    suggested: Vec<Decision>,
    /// Reads that caused a conflict and a restart, latest first. The search chooses their writers
    /// before those of other reads.
    priority_reads: Vec<u32>,
}

/// Searches for an order of the transactions that satisfies `query`. `steps` is the remaining
/// budget, and is reduced by the work done.
pub(super) fn find_order(txns: &Transactions, query: OrderQuery, steps: &mut u64) -> OrderOutcome {
    let isolation = query.isolation;
    let base = build_base_order(txns, query.order, isolation);
    let nodes = base.after.len();
    if Closure::required_bytes(nodes, base.chains.len()) > query.bytes_max {
        return OrderOutcome::Unknown;
    }
    let mut search = Search::new(txns, isolation, &base.chains, nodes);
    let result = search
        .add_initial_constraints(&base.after, steps)
        .and_then(|()| search.solve(steps));
    match result {
        Ok(true) => search.verified_order(query.order),
        Ok(false) => OrderOutcome::Unknown,
        Err(conflict) => {
            let justification = search.analyze_conflict(conflict);
            OrderOutcome::Impossible(justification.txns.into_iter().collect())
        }
    }
}

impl Conflict {
    fn for_read(read: u32, premises: Vec<Premise>) -> Self {
        Self {
            premises,
            read: Some(read).filter(|read| *read != INITIAL),
            ..Self::default()
        }
    }
}

impl<'p> Search<'p> {
    fn new(
        txns: &'p Transactions,
        isolation: StrongIsolation,
        chains: &[Vec<u32>],
        nodes: usize,
    ) -> Self {
        let mut places = vec![(0, 0); nodes];
        for (chain, nodes) in (0..).zip(chains) {
            for (position, node) in (0..).zip(nodes) {
                places[*node as usize] = (chain, position);
            }
        }
        let keys = txns.keys as usize;
        let position = |txn: u32| places[isolation.commit_node(txn) as usize];
        let mut by_place: Vec<_> = txns.writes.iter().collect();
        by_place.sort_by_key(|write| (write.key, position(write.txn)));
        let mut writers = vec![Vec::new(); keys];
        let chain = |write: &ValueWrite| (write.key, position(write.txn).0);
        for of_chain in by_place.chunk_by(|one, next| chain(one) == chain(next)) {
            let writes = of_chain.iter().map(|write| (write.txn, write.value));
            writers[of_chain[0].key as usize].push(writes.collect::<Vec<_>>());
        }
        let mut reads_of = vec![Vec::new(); keys];
        for (at, read) in (0..).zip(&txns.reads) {
            reads_of[read.key as usize].push(at);
        }
        Self {
            txns,
            isolation,
            closure: Closure::new(&places, chains),
            places,
            edges: Vec::new(),
            new_edges: Vec::new(),
            leaving: vec![Vec::new(); nodes],
            writers,
            reads_of,
            sources: Vec::new(),
            is_committed: txns
                .members
                .iter()
                .map(|member| member.is_certain)
                .collect(),
            commit_witness: vec![INITIAL; txns.members.len()],
            choices: Vec::new(),
            open_choices: Vec::new(),
            open_reads: Vec::new(),
            levels: Vec::new(),
            changes: Vec::new(),
            learnt: Vec::new(),
            suggested: Vec::new(),
            priority_reads: Vec::new(),
        }
    }

    fn add_initial_constraints(
        &mut self,
        after: &[Vec<u32>],
        steps: &mut u64,
    ) -> Result<(), Conflict> {
        for (from, targets) in (0..).zip(after) {
            for &to in targets {
                self.push_edge(from, to, EdgeReason::Order);
            }
        }
        self.find_candidate_sources();
        // If only one transaction can have written a read's value, the write-read edge is certain.
        // Add all such edges in one batch.
        for read in 0..self.txns.reads.len() as u32 {
            let sources = &self.sources[read as usize];
            if let (1, Some(&source)) = (sources.candidates.len(), sources.candidates.first())
                && source != INITIAL
                && self.is_committed[self.txns.reads[read as usize].txn as usize]
            {
                let from = self.isolation.commit_node(source);
                let to = self
                    .isolation
                    .start_node(self.txns.reads[read as usize].txn);
                self.push_edge(from, to, EdgeReason::Source(read));
            }
        }
        *steps = steps.saturating_sub(self.edges.len() as u64);
        self.rebuild_closure()?;
        for read in 0..self.txns.reads.len() as u32 {
            let txn = self.txns.reads[read as usize].txn;
            // The reads of an indeterminate transaction count only once it is known to have
            // committed.
            if self.txns.members[txn as usize].is_certain {
                self.activate_read(read)?;
            }
        }
        if self.isolation == StrongIsolation::Snapshot {
            for write in 0..self.txns.writes.len() {
                self.add_write_conflict_choices(write);
            }
        }
        Ok(())
    }

    /// Adds the ordering constraints that follow from a read. If several transactions may have
    /// written its value, queues the read until its writer is determined.
    fn activate_read(&mut self, read: u32) -> Result<(), Conflict> {
        match self.sources[read as usize].candidates.as_slice() {
            [] => Err(Conflict::for_read(read, vec![Premise::Source(read)])),
            [source] => self.settle_source(read, *source),
            _ => {
                self.enqueue_read(read);
                Ok(())
            }
        }
    }

    fn find_candidate_sources(&mut self) {
        let mut writers: Vec<(u32, u32, u32)> = self
            .txns
            .writes
            .iter()
            .map(|write| (write.key, write.value, write.txn))
            .collect();
        writers.sort_unstable();
        for read in &self.txns.reads {
            let wanted = (read.key, read.value);
            let from = writers.partition_point(|write| (write.0, write.1) < wanted);
            let same = writers[from..].iter().take_while(|w| (w.0, w.1) == wanted);
            let mut candidates: Vec<u32> = same.map(|write| write.2).collect();
            candidates.retain(|writer| *writer != read.txn);
            // A read of the initial value may have seen the initial state, as well as any write of
            // that same value.
            if read.value == INITIAL {
                candidates.push(INITIAL);
            }
            self.sources.push(ReadSources {
                remaining: candidates.len(),
                is_excluded: vec![false; candidates.len()],
                candidates,
                ..ReadSources::default()
            });
        }
    }

    fn push_edge(&mut self, from: u32, to: u32, reason: EdgeReason) {
        self.leaving[from as usize].push(self.edges.len() as EdgeId);
        self.edges.push(Edge { from, to, reason });
    }

    fn add_edge(&mut self, (from, to): (u32, u32), reason: EdgeReason) -> Result<(), Conflict> {
        // Skip an edge that already follows by transitivity. It would only make explanations longer.
        if self.closure.precedes(from, to) {
            return Ok(());
        }
        let edge_id = self.edges.len() as EdgeId;
        self.push_edge(from, to, reason);
        if from == to || self.closure.precedes(to, from) {
            let conflict = self.conflict_from_edge(edge_id);
            // The edge closes a cycle. It was pushed only to build the conflict, so remove it again.
            self.edges.pop();
            self.leaving[from as usize].pop();
            return Err(conflict);
        }
        // Before the search makes its first guess, edges are never undone. So they can be added to
        // the transitive closure later, in one batch.
        match self.levels.is_empty() {
            true => self.new_edges.push(edge_id),
            false => self.closure.add_edge(from, to),
        }
        Ok(())
    }

    fn conflict_from_edge(&self, edge_id: EdgeId) -> Conflict {
        let mut conflict = Conflict::default();
        self.explain_edge(edge_id, &mut conflict.premises, &mut conflict.justification);
        let Edge { from, to, .. } = self.edges[edge_id as usize];
        conflict.premises.push(Premise::Path(to, from, edge_id));
        conflict
    }

    /// Adds the batched edges to the closure.
    fn flush_edges(&mut self) -> Result<(), Conflict> {
        /// With more new edges than this, rebuilding the transitive closure is cheaper than adding
        /// the edges one by one.
        const FEW: usize = 32;
        if self.new_edges.len() > FEW {
            return self.rebuild_closure();
        }
        for edge_id in std::mem::take(&mut self.new_edges) {
            let Edge { from, to, .. } = self.edges[edge_id as usize];
            if self.closure.precedes(to, from) {
                return Err(self.conflict_from_edge(edge_id));
            }
            if !self.closure.precedes(from, to) {
                self.closure.add_edge(from, to);
            }
        }
        Ok(())
    }

    fn rebuild_closure(&mut self) -> Result<(), Conflict> {
        self.new_edges.clear();
        let after = self.successor_lists();
        let order = sort_topologically(&after);
        if order.len() < after.len() {
            return Err(self.conflict_from_cycle(&after, &order));
        }
        self.closure.add_all_edges(&order, &after);
        Ok(())
    }

    fn successor_lists(&self) -> Vec<Vec<u32>> {
        let to = |edges: &Vec<EdgeId>| edges.iter().map(|at| self.edges[*at as usize].to).collect();
        self.leaving.iter().map(to).collect()
    }

    /// Alternates between propagating forced edges and guessing, until every constraint is
    /// satisfied. Returns `Ok(false)` if the budget runs out first, and the conflict if no valid
    /// order exists.
    fn solve(&mut self, steps: &mut u64) -> Result<bool, Conflict> {
        loop {
            match self.propagate(steps) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(conflict) => {
                    self.backjump(conflict)?;
                    continue;
                }
            }
            self.suggest_decisions();
            *steps = steps.saturating_sub(self.txns.members.len() as u64);
            // If there is nothing left to guess, the search is done: the graph is acyclic, and any
            // topological order of it is a solution.
            if self.suggested.is_empty() {
                return Ok(true);
            }
            // Decisions are made in batches, since the heuristic needs `Closure::heights`, which is
            // expensive.
            for decision in std::mem::take(&mut self.suggested) {
                if let Err(conflict) = self.apply_decision(decision) {
                    self.backjump(conflict)?;
                    break;
                }
            }
        }
    }

    fn apply_decision(&mut self, decision: Decision) -> Result<(), Conflict> {
        self.flush_edges()?;
        let level = self.levels.len() as u32;
        let mark = Level {
            decision,
            closure: self.closure.checkpoint(),
            edges: self.edges.len(),
            choices: self.choices.len(),
            changes: self.changes.len(),
            learnt: self.learnt.len(),
        };
        match decision {
            Decision::Option(number, option) => {
                let Choice { options, .. } = self.choices[number as usize];
                let is_implied = |option: &(u32, u32)| self.closure.precedes(option.0, option.1);
                let (from, to) = options[option];
                // Skip this guess if earlier guesses of the same batch already imply one of the two
                // edges, or rule out the guessed one. Propagation will then resolve the constraint.
                if options.iter().any(is_implied) || self.closure.precedes(to, from) {
                    return Ok(());
                }
                self.levels.push(mark);
                self.mark_settled(number);
                self.add_edge((from, to), EdgeReason::Decided(level))
            }
            Decision::Source(read, source) => {
                let reader = self.txns.reads[read as usize];
                let start = self.isolation.start_node(reader.txn);
                let sources = &self.sources[read as usize];
                let position = sources
                    .candidates
                    .iter()
                    .position(|candidate| *candidate == source);
                let Some(at) =
                    position.filter(|at| sources.settled.is_none() && !sources.is_excluded[*at])
                else {
                    return Ok(());
                };
                if source != INITIAL
                    && self
                        .closure
                        .precedes(start, self.isolation.commit_node(source))
                {
                    return self.exclude_source(read, at, Exclusion::Later);
                }
                self.levels.push(mark);
                self.sources[read as usize].decided = Some(level);
                self.settle_source(read, source)
            }
        }
    }

    /// Returns the order that the search found, or `Unknown` if it fails verification.
    fn verified_order(&self, required: RequiredOrder) -> OrderOutcome {
        let order = sort_topologically(&self.successor_lists()).into_iter();
        let txns = order.map(|node| self.isolation.txn_of_node(node));
        let txns: Vec<u32> = txns
            .filter(|txn| self.is_committed[*txn as usize])
            .collect();
        // An invalid order is a bug of the search, and must not become a pass.
        match super::problem::verify_order(self.txns, self.isolation, required, &txns) {
            true => OrderOutcome::Possible(txns),
            false => OrderOutcome::Unknown,
        }
    }
}
