//! Minimizes and describes a counterexample.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::{Anomaly, Call, Scalar};

use super::problem::{INITIAL, Transactions, ValueRead};
use super::search::{OrderOutcome, OrderQuery, find_order};
use super::{RequiredOrder, StrongIsolation, StrongIsolationLevel};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::{self, call_name};
use crate::findings::minimize::remove_chunks;
use crate::graph::{Edge, Graph};
use crate::history::normal::TransactionHistory;
use crate::transactions::dependencies::{self, DependencySet};
use crate::transactions::registers::describe_lost_update;
use crate::transactions::sentences::{self, CycleStep};

/// The memory limit, in bytes, for each search on a subset of the transactions while a
/// counterexample is minimized.
const BYTES_MAX: u64 = 1 << 28;
/// The maximum number of subsets of transactions that are tested while a counterexample is minimized.
const TRIED_MAX: usize = 2_000;

/// Reports lost updates: pairs of transactions that both read the same version of a register and
/// then overwrote it. Values that were written more than once are skipped.
pub(super) fn find_lost_updates(
    txns: &TransactionHistory<'_>,
    problem: &Transactions,
) -> Vec<Anomaly> {
    // Skip histories of table rows: a row may have been inserted twice, so two deletions of it need
    // not be a lost update.
    if txns.has_table_rows() {
        return Vec::new();
    }
    let call = |txn: u32| problem.members[txn as usize].call;
    let found = find_double_overwrites(txns, problem).into_iter();
    let anomaly = |(key, one, other)| describe_lost_update(txns, key, (call(one), call(other)));
    found.filter_map(anomaly).collect()
}

/// Finds the lost updates. Returns the register and the two transactions of each.
fn find_double_overwrites(
    txns: &TransactionHistory<'_>,
    problem: &Transactions,
) -> Vec<(u32, u32, u32)> {
    let mut written: FxHashMap<(u32, u32), u32> = FxHashMap::default();
    for write in &problem.writes {
        *written.entry((write.key, write.value)).or_default() += 1;
    }
    let mut first: FxHashMap<(u32, u32), u32> = FxHashMap::default();
    let mut found = Vec::new();
    let is_certain = |read: &&ValueRead| problem.members[read.txn as usize].is_certain;
    for read in problem.reads.iter().filter(is_certain) {
        let mut own = problem.writes[problem.write_range(read.txn)].iter();
        let version = (read.key, read.value);
        let writers = written.get(&version).copied().unwrap_or(0);
        // If the value was written more than once, the two transactions may have overwritten
        // different versions, which is not a lost update.
        let is_unique = writers + u32::from(read.value == INITIAL) == 1
            && (read.value == INITIAL || txns.unique_writer(read.key, read.value).is_some());
        if is_unique && own.any(|write| write.key == read.key) {
            match first.get(&version) {
                Some(one) => found.push((read.key, *one, read.txn)),
                None => {
                    first.insert(version, read.txn);
                }
            }
        }
    }
    found
}

impl StrongIsolationLevel {
    /// Searches for an order of only these transactions. Returns the conflicting ones if there is
    /// no order, and `None` if there is one or the budget runs out.
    pub(super) fn refute_subset(
        self,
        problem: &Transactions,
        txns: &[u32],
        steps: &mut u64,
    ) -> Option<Vec<u32>> {
        let query = OrderQuery {
            isolation: self.isolation,
            order: self.order,
            bytes_max: BYTES_MAX,
        };
        match find_order(&problem.restrict_to(txns), query, steps) {
            OrderOutcome::Impossible(support) => {
                Some(support.iter().map(|at| txns[*at as usize]).collect())
            }
            _ => None,
        }
    }

    /// Minimizes a counterexample by removing chunks of decreasing size.
    pub(super) fn minimize_counterexample(
        self,
        problem: &Transactions,
        support: &[u32],
        steps: &mut u64,
    ) -> Vec<u32> {
        let mut kept = support.to_vec();
        let mut tried = 0;
        let mut size = kept.len().div_ceil(2).max(1);
        loop {
            let before = kept.len();
            remove_chunks(&mut kept, size, |fewer| {
                if tried >= TRIED_MAX || *steps == 0 {
                    return None;
                }
                tried += 1;
                self.refute_subset(problem, &fewer, steps)
            });
            // Repeat until a pass removes nothing: one removal can make another possible.
            let is_minimal = size == 1 && kept.len() == before;
            if is_minimal || tried >= TRIED_MAX || *steps == 0 {
                return kept;
            }
            size = (size.min(kept.len())).div_ceil(2).max(1);
        }
    }
}

/// Builds the anomaly for `support`, a set of transactions for which no valid order exists.
pub(super) fn build_anomaly(
    level: StrongIsolationLevel,
    txns: &TransactionHistory<'_>,
    problem: &Transactions,
    support: &[u32],
    steps: &mut u64,
) -> Anomaly {
    // Each subset is taken from these transactions alone, so that its cost does not grow with the history.
    let (problem, support) = (
        &problem.restrict_to(support),
        Vec::from_iter(0..support.len() as u32),
    );
    let minimal = level.minimize_counterexample(problem, &support, steps);
    // Check whether these transactions also conflict without real-time order, or even without
    // session order. The less order the violation needs, the more consistency models it rules out.
    let order_dependencies = [
        RequiredOrder::Any,
        RequiredOrder::Session,
        RequiredOrder::RealTime,
    ];
    let weaker = order_dependencies.into_iter().find_map(|order| {
        let weaker = StrongIsolationLevel { order, ..level };
        let found = order == level.order
            || (order < level.order && weaker.refute_subset(problem, &minimal, steps).is_some());
        found.then_some(weaker)
    });
    let level = weaker.unwrap_or(level);
    let minimal = level.minimize_counterexample(problem, &minimal, steps);
    let mut part = problem.restrict_to(&minimal);
    // If some write stores a register's initial value again, a read of that value may have seen
    // either version. Infer no dependency from such a read.
    let emptied = part.writes.iter().filter(|write| write.value == INITIAL);
    let emptied: FxHashSet<u32> = emptied.map(|write| write.key).collect();
    let is_unambiguous = |read: &ValueRead| read.value != INITIAL || !emptied.contains(&read.key);
    part.reads.retain(is_unambiguous);
    PolygraphWitness { level, txns, part }.to_anomaly()
}

struct PolygraphWitness<'t, 'a> {
    level: StrongIsolationLevel,
    txns: &'t TransactionHistory<'a>,
    part: Transactions,
}

impl<'a> PolygraphWitness<'_, 'a> {
    fn to_anomaly(&self) -> Anomaly {
        if let Some(update) = find_lost_updates(self.txns, &self.part).pop() {
            return update;
        }
        let calls: Vec<&Call> = (0..self.part.members.len() as u32)
            .filter_map(|txn| self.call(txn))
            .collect();
        let mut links = self.certain_dependencies();
        let suffix = match self.level.order {
            RequiredOrder::Any => "",
            RequiredOrder::Session => "-process",
            RequiredOrder::RealTime => "-realtime",
        };
        let cycle_sentence = self
            .find_forbidden_cycle(&links)
            .and_then(|(_, cycle)| self.describe_cycle(&links, &cycle));
        let (kind, facts) = match (self.find_forbidden_cycle(&links), self.level.isolation) {
            // For table rows, explain each edge of the cycle here. For registers, add no
            // explanation, since a clearer one is generated later.
            (Some((kind, cycle)), _) if self.txns.has_table_rows() => {
                let steps = cycle.iter().map(|step| self.explain_step(&links, *step));
                (kind, steps.collect())
            }
            (Some((kind, _)), _) => (kind, Vec::new()),
            (_, StrongIsolation::Serializable) => {
                ("not-serializable", self.explain_by_cases(&mut links))
            }
            (_, StrongIsolation::Snapshot) => {
                ("not-snapshot-isolated", self.explain_by_cases(&mut links))
            }
        };
        let names: Vec<String> = calls.iter().map(|call| call_name(call)).collect();
        let order_kind = match self.level.isolation {
            StrongIsolation::Serializable => "serial order",
            StrongIsolation::Snapshot => "order of snapshots",
        };
        let count = explain::pluralize(calls.len(), "transaction");
        let fallback = || format!("no {order_kind} explains {count}: {}", names.join(", "));
        let finding = AnomalyFinding {
            name: &format!("{kind}{suffix}"),
            sentence: cycle_sentence.unwrap_or_else(fallback),
            calls,
            remarks: facts,
        };
        finding.into_anomaly(None)
    }

    /// Describes a cycle in one sentence.
    fn describe_cycle(
        &self,
        links: &[RegisterDependency],
        cycle: &[Edge<DependencySet>],
    ) -> Option<String> {
        let place = |txn: u32| Some(self.part.members.get(txn as usize)?.call);
        let step = |edge: &Edge<DependencySet>| {
            let key = Self::key_of_edge(links, *edge).filter(|key| *key != u32::MAX);
            let edge = Edge::new(place(edge.from)?, place(edge.to)?, edge.reason);
            Some(CycleStep { edge, key })
        };
        let steps: Vec<CycleStep> = cycle.iter().map(step).collect::<Option<_>>()?;
        sentences::describe_cycle(self.txns, &steps)
    }

    fn call(&self, txn: u32) -> Option<&'a Call> {
        self.txns.call(self.part.members.get(txn as usize)?.call)
    }

    fn transaction_name(&self, txn: u32) -> String {
        self.call(txn).map(call_name).unwrap_or_default()
    }

    /// Returns the dependencies that hold regardless of the version order, each with the register
    /// that causes it.
    fn certain_dependencies(&self) -> Vec<RegisterDependency> {
        let mut links = self.order_dependencies();
        for read in &self.part.reads {
            let writers = self
                .register_writers(read.key)
                .filter(|entry| entry.1 == read.value);
            let writers: Vec<u32> = writers
                .map(|entry| entry.0)
                .filter(|entry| *entry != read.txn)
                .collect();
            if let [writer] = writers.as_slice() {
                let reason = DependencySet::WR;
                links.push(RegisterDependency::new(*writer, read.txn, reason, read.key));
            }
            // A reader of the initial state precedes every writer of the register.
            if read.value == INITIAL {
                for (writer, _) in self
                    .register_writers(read.key)
                    .filter(|entry| entry.0 != read.txn)
                {
                    let reason = DependencySet::RW;
                    links.push(RegisterDependency::new(read.txn, writer, reason, read.key));
                }
            }
        }
        self.infer_version_order(&mut links);
        links
    }

    /// The transactions that wrote a register, each with its value.
    fn register_writers(&self, key: u32) -> impl Iterator<Item = (u32, u32)> + Clone + '_ {
        let writes = self
            .part
            .writes
            .iter()
            .filter(move |write| write.key == key);
        writes.map(|write| (write.txn, write.value))
    }

    /// The edges of the session or real-time order that the isolation level requires.
    fn order_dependencies(&self) -> Vec<RegisterDependency> {
        let mut links = Vec::new();
        let numbered = || (0_u32..).zip(&self.part.members);
        for (one, first) in numbered() {
            for (other, second) in numbered().filter(|(other, _)| *other > one) {
                let reason = match self.level.order {
                    RequiredOrder::Session if first.session == second.session => {
                        DependencySet::PROCESS
                    }
                    RequiredOrder::RealTime
                        if first.ret.is_some_and(|ret| ret < second.invoked) =>
                    {
                        DependencySet::REALTIME
                    }
                    _ => continue,
                };
                links.push(RegisterDependency::new(one, other, reason, u32::MAX));
            }
        }
        links
    }

    /// Adds the dependencies that follow if transaction `new` overwrote the version of `key` that
    /// transaction `old` wrote.
    fn add_overwrite_edges(
        &self,
        old: u32,
        new: u32,
        key: u32,
        links: &mut Vec<RegisterDependency>,
    ) {
        let mut add = |from, reason| {
            let link = RegisterDependency::new(from, new, reason, key);
            if from != new && !links.contains(&link) {
                links.push(link);
            }
        };
        add(old, DependencySet::WW);
        let value_of = |txn: u32| {
            self.register_writers(key)
                .find(|entry| entry.0 == txn)
                .map(|entry| entry.1)
        };
        let is_unique = self
            .register_writers(key)
            .filter(|entry| Some(entry.1) == value_of(old))
            .count()
            == 1;
        let reads = self.part.reads.iter();
        for read in
            reads.filter(|read| read.key == key && Some(read.value) == value_of(old) && is_unique)
        {
            add(read.txn, DependencySet::RW);
        }
    }

    /// Returns the transaction that wrote the version of `key` that `txn` read. Returns `None`
    /// unless exactly one transaction can have written it.
    fn overwritten_writer(&self, txn: u32, key: u32) -> Option<u32> {
        let mut reads = self.part.reads.iter();
        let read = reads.find(|read| (read.txn, read.key) == (txn, key))?;
        let mut writers = self
            .register_writers(key)
            .filter(|entry| entry.1 == read.value && entry.0 != txn);
        let writer = writers.next().filter(|_| writers.next().is_none());
        writer.map(|entry| entry.0)
    }

    /// Returns the first and the last transaction of the read-modify-write chain that contains
    /// `txn`. In such a chain, each transaction read and then overwrote the previous one's version
    /// of `key`.
    fn chain_ends(&self, txn: u32, key: u32) -> (u32, u32) {
        let (mut first, mut last) = (txn, txn);
        for _ in 0..self.part.members.len() {
            first = self.overwritten_writer(first, key).unwrap_or(first);
            let mut next = self.register_writers(key).map(|entry| entry.0);
            last = next
                .find(|entry| self.overwritten_writer(*entry, key) == Some(last))
                .unwrap_or(last);
        }
        (first, last)
    }

    /// Infers the order of writes from the dependencies in `links`, and adds the dependencies that
    /// follow from it. Repeats until nothing new can be inferred.
    fn infer_version_order(&self, links: &mut Vec<RegisterDependency>) {
        let is_first = |txn: u32, key: u32| {
            let mut reads = self.part.reads.iter();
            reads.any(|entry| (entry.txn, entry.key, entry.value) == (txn, key, INITIAL))
        };
        loop {
            let before = links.len();
            for (one, other, key) in self.writer_pairs() {
                for (old, new) in [(one, other), (other, one)] {
                    // Order whole read-modify-write chains at once. In such a chain, each
                    // transaction read and overwrote the previous one's version, so no other write
                    // can come between them.
                    let (older, newer) = (self.chain_ends(old, key), self.chain_ends(new, key));
                    let count = self.part.members.len() as u32;
                    if older == newer {
                        if self.overwritten_writer(new, key) == Some(old) {
                            self.add_overwrite_edges(old, new, key, links);
                        }
                    } else if is_first(older.0, key)
                        || (!is_first(newer.0, key) && has_dependency_path(count, links, old, new))
                    {
                        self.add_overwrite_edges(older.1, newer.0, key, links);
                    }
                }
            }
            if links.len() == before {
                return;
            }
        }
    }

    fn writer_pairs(&self) -> Vec<(u32, u32, u32)> {
        let mut writer_pairs = Vec::new();
        for (at, one) in self.part.writes.iter().enumerate() {
            let others = self.part.writes[at + 1..]
                .iter()
                .filter(|entry| entry.key == one.key);
            writer_pairs.extend(others.map(|other| (one.txn, other.txn, one.key)));
        }
        writer_pairs
    }

    /// Finds a cycle that this level forbids, with Adya's name for it.
    fn find_forbidden_cycle(
        &self,
        links: &[RegisterDependency],
    ) -> Option<(&'static str, Vec<Edge<DependencySet>>)> {
        let txns = self.part.members.len() as u32;
        let graph = dependencies::build_graph(txns, links.iter().map(|link| link.edge).collect());
        let found = dependencies::search_cycles(&graph, txns, u64::MAX);
        found.cycles.into_iter().find_map(|cycle| {
            let base_name = cycle.name.trim_end_matches("-process");
            let base_name = base_name.trim_end_matches("-realtime");
            let kinds = ["G0", "G1c", "G-single", "G-nonadjacent", "G2-item"];
            let kind = kinds.into_iter().find(|kind| *kind == base_name)?;
            // Snapshot isolation allows write skew.
            let allowed = self.level.isolation == StrongIsolation::Snapshot && kind == "G2-item";
            let kind = match kind {
                "G2-item" if self.txns.has_table_rows() => "G2",
                kind => kind,
            };
            (!allowed).then_some((kind, cycle.steps))
        })
    }

    /// The register that causes an edge.
    fn key_of_edge(
        links: &[RegisterDependency],
        Edge { from, to, reason }: Edge<DependencySet>,
    ) -> Option<u32> {
        let mut links = links.iter();
        let link = links.find(|link| {
            (link.edge.from, link.edge.to) == (from, to) && link.edge.reason.intersects(reason)
        });
        link.map(|link| link.key)
    }

    /// Explains in one sentence why the source of an edge precedes its target.
    fn explain_step(&self, links: &[RegisterDependency], step: Edge<DependencySet>) -> String {
        let Edge { from, to, reason } = step;
        let (one, other) = (self.transaction_name(from), self.transaction_name(to));
        let edge_key = Self::key_of_edge(links, step);
        if let Some((class, row)) = edge_key.and_then(|key| self.txns.table_row(key)) {
            let cause = if reason.intersects(DependencySet::WR) {
                "the second found"
            } else if reason.intersects(DependencySet::RW) {
                "the first missed the second's change to"
            } else {
                "the second overwrote the first's change to"
            };
            return format!("{one} must precede {other}: {cause} row {row} of class {class}.");
        }
        let key = edge_key.and_then(|key| self.txns.key(key));
        let key = key.map(Scalar::to_string).unwrap_or_default();
        let cause = if reason.intersects(DependencySet::WR) {
            format!("the second read what the first wrote to {key}")
        } else if reason.intersects(DependencySet::RW) {
            format!("the second overwrote the version of {key} that the first read")
        } else if reason.intersects(DependencySet::WW) {
            format!("the second overwrote what the first wrote to {key}")
        } else if reason.intersects(DependencySet::PROCESS) {
            "the same client invoked them in this order".to_owned()
        } else {
            "the first returned before the second was invoked".to_owned()
        };
        format!("{one} must precede {other}: {cause}.")
    }

    /// Explains a counterexample by case analysis, for when the known dependencies alone form no
    /// cycle. If one order of two writes would close a cycle, the opposite order is forced. This
    /// step repeats until the forced orders form a cycle themselves.
    fn explain_by_cases(&self, links: &mut Vec<RegisterDependency>) -> Vec<String> {
        let mut facts = Vec::new();
        loop {
            let mut made_progress = false;
            for (one, other, key) in self.writer_pairs() {
                let assuming = |(old, new): (u32, u32)| {
                    let mut more = links.clone();
                    self.add_overwrite_edges(old, new, key, &mut more);
                    more
                };
                let orderings = [(one, other), (other, one)];
                if orderings
                    .iter()
                    .any(|ordering| assuming(*ordering).len() == links.len())
                {
                    continue;
                }
                let refuted = orderings.into_iter().find_map(|ordering| {
                    let more = assuming(ordering);
                    let (_, cycle) = self.find_forbidden_cycle(&more)?;
                    let steps = cycle.iter().map(|step| self.explain_step(&more, *step));
                    Some((ordering, steps.collect::<Vec<String>>().join(" ")))
                });
                let Some(((old, new), reason)) = refuted else {
                    continue;
                };
                let key_name = self
                    .txns
                    .key(key)
                    .map(Scalar::to_string)
                    .unwrap_or_default();
                let (one_writer, other_writer) =
                    (self.transaction_name(old), self.transaction_name(new));
                facts.push(format!(
                    "{one_writer} cannot have written {key_name} before {other_writer}, since that would close a cycle: {reason}"
                ));
                self.add_overwrite_edges(new, old, key, links);
                made_progress = true;
                if let Some((_, cycle)) = self.find_forbidden_cycle(links) {
                    facts
                        .push("The opposite order of these writes also closes a cycle:".to_owned());
                    facts.extend(cycle.iter().map(|step| self.explain_step(links, *step)));
                    return facts;
                }
            }
            if !made_progress {
                facts.push("Every order of the remaining writes contradicts some read.".to_owned());
                return facts;
            }
        }
    }
}

/// A dependency, with the register that causes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RegisterDependency {
    edge: Edge<DependencySet>,
    key: u32,
}

impl RegisterDependency {
    const fn new(from: u32, to: u32, reason: DependencySet, key: u32) -> Self {
        let edge = Edge::new(from, to, reason);
        Self { edge, key }
    }
}

/// Whether `to` depends on `from` by a path without anti-dependencies.
fn has_dependency_path(txns: u32, links: &[RegisterDependency], from: u32, to: u32) -> bool {
    let seen = links
        .iter()
        .filter(|link| !link.edge.reason.intersects(DependencySet::RW));
    let graph = Graph::new(txns, seen.map(|link| link.edge));
    graph.shortest_path(from, to, |_| true).is_some()
}
