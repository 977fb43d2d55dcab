//! Searches for a version order that satisfies a level.
//!
//! The known dependencies leave the order of some pairs of writes open. Both orders of each are
//! tried. A partial order that contradicts the level is abandoned, since adding to it cannot
//! resolve the contradiction.

use super::{KeptOrder, Rule};
use crate::checker::Budget;
use crate::graph::{
    Edge, Graph, JaggedArray, Reachability, RealTimeInterval, positions, real_time, set,
};
use crate::history::normal::OPEN;
use crate::transactions::levels::{NONE, SessionTransactions};

/// With more transactions, only one version order is tried: that of their calls.
const SEARCHED_MAX: u32 = 64;
/// Limit of steps for removing transactions that a contradiction does not need.
const SHRINK_STEPS_MAX: u64 = 5_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Searched {
    Satisfied,
    /// These transactions contradict the level; if they are few, none of them can be left out.
    Violated(Vec<u32>),
    /// There are too many orders to try, or the level is not supported.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dependency {
    /// It wrote an older version.
    Overwritten,
    /// It was read, or it precedes by the order that the level keeps.
    Seen,
}

type Dependencies = Vec<Edge<Dependency>>;

pub(super) struct Search<'s, 'a> {
    sessions: &'s SessionTransactions<'s, 'a>,
    rule: Rule,
    order: KeptOrder,
    /// The writers of each object, in the order of invocation.
    writers: JaggedArray<u32>,
    budget: Budget,
}

impl<'s, 'a> Search<'s, 'a> {
    pub(super) fn new(
        sessions: &'s SessionTransactions<'s, 'a>,
        rule: Rule,
        order: KeptOrder,
        budget: Budget,
    ) -> Self {
        let written = (0..sessions.len()).flat_map(|txn| {
            let keys = sessions.writes.row(txn).iter();
            keys.map(move |key| (*key, txn))
        });
        Self {
            writers: JaggedArray::sorted(sessions.txns.keys(), written),
            sessions,
            rule,
            order,
            budget,
        }
    }

    pub(super) fn decide(&self) -> Searched {
        let members = (0..self.sessions.len()).filter(|txn| self.sessions.txns.happened(*txn));
        let members: Vec<u32> = members.collect();
        let mut steps = self.budget.steps;
        match self.is_satisfied(&members, &mut steps) {
            None => Searched::Unknown,
            Some(true) => Searched::Satisfied,
            Some(false) => Searched::Violated(self.minimal(members, &mut steps)),
        }
    }

    /// Reduces the transactions to few that still contradict the level.
    fn minimal(&self, mut members: Vec<u32>, steps: &mut u64) -> Vec<u32> {
        *steps = (*steps).min(SHRINK_STEPS_MAX);
        let mut size = members.len().div_ceil(2);
        while size > 0 {
            let mut at = 0;
            while at < members.len() {
                let mut fewer = members.clone();
                fewer.drain(at..(at + size).min(members.len()));
                match self.is_satisfied(&fewer, steps) {
                    Some(false) => members = fewer,
                    _ => at += size,
                }
            }
            size /= 2;
        }
        members
    }

    /// Whether these transactions alone satisfy the level; `None` if the budget runs out.
    fn is_satisfied(&self, members: &[u32], steps: &mut u64) -> Option<bool> {
        *steps = steps.saturating_sub(members.len() as u64);
        if *steps == 0 {
            return None;
        }
        let mut is_member = vec![false; self.sessions.len() as usize];
        for txn in members {
            set(&mut is_member, *txn, true);
        }
        let mut nodes = self.sessions.len();
        let known = self.known(members, &is_member, &mut nodes);
        let part = Part {
            search: self,
            members,
            is_member,
            nodes,
        };
        if matches!(self.rule, Rule::Writes | Rule::Committed) {
            let graph = Graph::new(nodes, known.iter().copied());
            return Some(graph.topological().len() == nodes as usize);
        }
        let bytes = u64::from(nodes) * u64::from(nodes) / 8;
        if bytes > self.budget.bytes {
            return None;
        }
        part.complete(known, steps)
    }

    /// The dependencies that hold in every version order.
    fn known(&self, members: &[u32], is_member: &[bool], nodes: &mut u32) -> Dependencies {
        use Dependency::{Overwritten, Seen};
        let sessions = self.sessions;
        let is_in = |txn: u32| is_member.get(txn as usize) == Some(&true);
        let mut known = Vec::new();
        for &txn in members {
            for read in sessions.reads.row(txn).iter().filter(|r| is_in(r.from)) {
                if self.rule != Rule::Writes {
                    known.push(Edge::new(read.from, txn, Seen));
                } else if sessions.wrote(txn, read.key) {
                    known.push(Edge::new(read.from, txn, Overwritten));
                }
            }
        }
        for key in 0..sessions.versions.read.len() {
            let read = sessions.versions.read.row(key);
            let mut last = None;
            for &next in read.iter().filter(|txn| is_in(**txn)) {
                known.extend(last.map(|last| Edge::new(last, next, Overwritten)));
                last = Some(next);
            }
            let writers = self.writers.row(key).iter();
            let unread = writers.filter(|txn| is_in(**txn) && !read.contains(txn));
            if !read.is_empty() {
                let after = |txn: &u32| Some(Edge::new(last?, *txn, Overwritten));
                known.extend(unread.filter_map(after));
            }
        }
        match self.order {
            KeptOrder::None => {}
            KeptOrder::Sessions => {
                for session in 0..sessions.sessions.len() {
                    let row = sessions.sessions.row(session).iter();
                    let row: Vec<u32> = row.copied().filter(|txn| is_in(*txn)).collect();
                    let pairs = row.windows(2).filter_map(|pair| match pair {
                        [one, next] => Some(Edge::new(*one, *next, Seen)),
                        _ => None,
                    });
                    known.extend(pairs);
                }
            }
            KeptOrder::RealTime => {
                let spans = members.iter().map(|&txn| {
                    let (call, ret) = sessions.txns.interval(txn);
                    RealTimeInterval {
                        begin: txn,
                        end: txn,
                        call: call.into(),
                        ret: (ret != OPEN).then_some(ret.into()),
                    }
                });
                real_time(spans, nodes, Seen, &mut known);
            }
        }
        known.retain(|edge| edge.from != edge.to);
        known
    }
}

struct Part<'p, 's, 'a> {
    search: &'p Search<'s, 'a>,
    members: &'p [u32],
    is_member: Vec<bool>,
    /// The number of transactions and barriers of real time.
    nodes: u32,
}

impl Part<'_, '_, '_> {
    fn has(&self, txn: u32) -> bool {
        self.is_member.get(txn as usize) == Some(&true)
    }

    /// Whether a version order satisfies the level. Tries the order of invocation first.
    fn complete(&self, known: Dependencies, steps: &mut u64) -> Option<bool> {
        let graph = Graph::new(self.nodes, known.iter().copied());
        let order = graph.topological_by(u64::from);
        if order.len() < self.nodes as usize {
            return Some(false);
        }
        if self.is_contradicted(&graph, &known, steps) {
            return Some(false);
        }
        let places = positions(&order, self.nodes);
        let mut guessed = known.clone();
        for key in 0..self.search.writers.len() {
            let writers = self.search.writers.row(key).iter().copied();
            let mut writers: Vec<u32> = writers.filter(|txn| self.has(*txn)).collect();
            writers.sort_by_key(|txn| places.get(*txn as usize).copied());
            guessed.extend(writers.windows(2).filter_map(|pair| match pair {
                [one, next] => Some(Edge::new(*one, *next, Dependency::Overwritten)),
                _ => None,
            }));
        }
        let graph = Graph::new(self.nodes, guessed.iter().copied());
        if !self.is_contradicted(&graph, &guessed, steps) {
            return Some(true);
        }
        match self.members.len() as u32 {
            0..=SEARCHED_MAX => self.explore(&mut known.clone(), steps),
            _ => None,
        }
    }

    /// Tries both orders of the next open pair of writes.
    fn explore(&self, ordered: &mut Dependencies, steps: &mut u64) -> Option<bool> {
        if *steps == 0 {
            return None;
        }
        let graph = Graph::new(self.nodes, ordered.iter().copied());
        let Some(reach) = Reachability::new(&graph, steps) else {
            return Some(false);
        };
        if self.is_contradicted(&graph, ordered, steps) {
            return Some(false);
        }
        let Some((one, other)) = self.open_pair(&reach) else {
            return Some(true);
        };
        for (first, second) in [(one, other), (other, one)] {
            ordered.push(Edge::new(first, second, Dependency::Overwritten));
            let found = self.explore(ordered, steps);
            ordered.pop();
            if found != Some(false) {
                return found;
            }
        }
        Some(false)
    }

    /// Two transactions that wrote the same object and have no order yet.
    fn open_pair(&self, reach: &Reachability) -> Option<(u32, u32)> {
        let is_open = |one: u32, other: u32| !reach.has(one, other) && !reach.has(other, one);
        (0..self.search.writers.len()).find_map(|key| {
            let writers = self.search.writers.row(key);
            let mut members = writers.iter().copied().filter(|txn| self.has(*txn));
            members.find_map(|one| {
                let mut others = writers.iter().copied();
                let other = others.find(|other| self.has(*other) && is_open(one, *other))?;
                Some((one, other))
            })
        })
    }

    /// Whether a transaction missed what it must not, or the required order has a cycle.
    fn is_contradicted(
        &self,
        graph: &Graph<Dependency>,
        ordered: &Dependencies,
        steps: &mut u64,
    ) -> bool {
        let Some(reach) = Reachability::new(graph, steps) else {
            return true;
        };
        let sees = self.causes(steps);
        let mut missed: Vec<(u32, u32)> = Vec::new();
        for &reader in self.members {
            let reads = self.search.sessions.reads.row(reader);
            for (nth, read) in reads.iter().enumerate() {
                if read.from != NONE && !self.has(read.from) {
                    continue;
                }
                let writers = self.search.writers.row(read.key).iter().copied();
                let is_newer = |writer: &u32| {
                    self.has(*writer)
                        && *writer != reader
                        && *writer != read.from
                        && (read.from == NONE || reach.has(read.from, *writer))
                };
                for writer in writers.filter(is_newer) {
                    *steps = steps.saturating_sub(1);
                    if self.must_see(reader, nth, writer, (&reach, sees.as_ref())) {
                        return true;
                    }
                    missed.push((reader, writer));
                }
            }
        }
        self.is_cyclic(ordered, &missed, steps)
    }

    /// For [`Rule::Causal`]: which transactions precede which by reads and the order that is kept.
    fn causes(&self, steps: &mut u64) -> Option<Reachability> {
        if self.search.rule != Rule::Causal {
            return None;
        }
        let mut nodes = self.search.sessions.len();
        let known = self.search.known(self.members, &self.is_member, &mut nodes);
        let seen = known.iter().copied();
        let seen = seen.filter(|edge| edge.why == Dependency::Seen);
        Reachability::new(&Graph::new(nodes, seen), steps)
    }

    /// Whether the level forbids `reader` to miss this write in its read number `nth`.
    fn must_see(
        &self,
        reader: u32,
        nth: usize,
        writer: u32,
        (reach, causes): (&Reachability, Option<&Reachability>),
    ) -> bool {
        let sessions = self.search.sessions;
        let reads = sessions.reads.row(reader);
        let earlier = reads.get(..nth).unwrap_or_default();
        let is_replaced = || {
            let key = reads.get(nth).map(|read| read.key);
            key.is_some_and(|key| sessions.wrote(reader, key)) && reach.has(writer, reader)
        };
        let is_read = || reads.iter().any(|read| read.from == writer);
        match self.search.rule {
            Rule::Cursors => is_replaced(),
            Rule::MonotonicAtomicView => earlier.iter().any(|read| read.from == writer),
            Rule::MonotonicView => earlier.iter().any(|read| {
                read.from != NONE && self.has(read.from) && reach.has(writer, read.from)
            }),
            Rule::Atomic => is_read() || self.is_kept(writer, reader),
            Rule::AtomicCursors => is_read() || is_replaced(),
            Rule::Causal => causes.is_some_and(|causes| causes.has(writer, reader)),
            Rule::Consistent => reach.has(writer, reader),
            _ => false,
        }
    }

    /// Whether a transaction precedes another one in the order that the level keeps.
    fn is_kept(&self, first: u32, second: u32) -> bool {
        let sessions = self.search.sessions;
        match self.search.order {
            KeptOrder::None => false,
            KeptOrder::Sessions => sessions.in_session(first, second),
            KeptOrder::RealTime => {
                let (_, end) = sessions.txns.interval(first);
                end != OPEN && end < sessions.txns.interval(second).0
            }
        }
    }

    /// Whether the transactions cannot have points in time, if the level requires them. `missed`
    /// contains each reader with a writer whose version is newer than the one read.
    fn is_cyclic(&self, ordered: &Dependencies, missed: &[(u32, u32)], steps: &mut u64) -> bool {
        let sessions = self.search.sessions;
        let is_update = |txn: &u32| !sessions.writes.row(*txn).is_empty();
        let edges = |seen: &[(u32, u32)]| {
            let seen = seen.iter().map(|(one, next)| Edge::new(*one, *next, ()));
            let ordered = ordered.iter().map(|edge| Edge::new(edge.from, edge.to, ()));
            ordered.chain(seen).collect::<Vec<_>>()
        };
        match self.search.rule {
            Rule::Serial => is_cyclic(self.nodes, &edges(missed)),
            Rule::Updates => {
                let (updates, queries): (Vec<_>, Vec<_>) =
                    missed.iter().partition(|(reader, _)| is_update(reader));
                let graph = Graph::new(self.nodes, edges(&updates).into_iter());
                let Some(order) = Reachability::new(&graph, steps) else {
                    return true;
                };
                queries.iter().any(|(query, writer)| {
                    let mut reads = sessions.reads.row(*query).iter();
                    reads.any(|r| r.from != NONE && self.has(r.from) && order.has(*writer, r.from))
                })
            }
            Rule::Prefix | Rule::Snapshot => {
                // Each transaction starts at one point and commits at a later one.
                let (start, commit) = (|txn| 2 * txn, |txn| 2 * txn + 1);
                let inner = self.members.iter();
                let inner = inner.map(|txn| Edge::new(start(*txn), commit(*txn), ()));
                let ordered = ordered.iter().map(|edge| {
                    let is_prefix = self.search.rule == Rule::Prefix;
                    let to = match edge.why {
                        Dependency::Overwritten if is_prefix => commit(edge.to),
                        _ => start(edge.to),
                    };
                    // A barrier of real time has one point.
                    let is_barrier = |node: u32| node >= sessions.len();
                    let from = if is_barrier(edge.from) {
                        start(edge.from)
                    } else {
                        commit(edge.from)
                    };
                    Edge::new(from, to, ())
                });
                let missed = missed.iter();
                let missed = missed.map(|(one, next)| Edge::new(start(*one), commit(*next), ()));
                let edges: Vec<_> = inner.chain(ordered).chain(missed).collect();
                is_cyclic(2 * self.nodes, &edges)
            }
            _ => false,
        }
    }
}

fn is_cyclic(nodes: u32, edges: &[Edge<()>]) -> bool {
    let graph = Graph::new(nodes, edges.iter().copied());
    graph.topological().len() < nodes as usize
}
