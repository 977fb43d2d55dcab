//! A contradiction, cut down to the transactions that it needs, and told.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::{Anomaly, Call, Scalar};

use super::problem::{INITIAL, Transactions, ValueRead};
use super::search::{OrderQuestion, Ordering, order};
use super::{RequiredOrder, StrongIsolation, StrongIsolationLevel};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::{self, name};
use crate::graph::{Edge, Graph};
use crate::history::normal::TransactionHistory;
use crate::transactions::dependencies::{self, DependencySet};
use crate::transactions::registers::lost_update;
use crate::transactions::sentences::{self, ToldStep};

/// Memory for the order of a part of the transactions.
const BYTES_MAX: u64 = 1 << 28;
/// How many smaller sets of transactions are tried.
const TRIED_MAX: usize = 2_000;

/// Every two transactions that read and replaced the same version, if it was written only once.
pub(super) fn lost_updates(txns: &TransactionHistory<'_>, problem: &Transactions) -> Vec<Anomaly> {
    // A row that was deleted twice may have been inserted twice.
    if txns.is_of_tables() {
        return Vec::new();
    }
    let call = |txn: u32| problem.members[txn as usize].call;
    let found = replaced_twice(problem).into_iter();
    let anomaly = |(key, one, other)| lost_update(txns, key, (call(one), call(other)));
    found.filter_map(anomaly).collect()
}

/// The register and the two transactions of each lost update.
fn replaced_twice(problem: &Transactions) -> Vec<(u32, u32, u32)> {
    let mut written: FxHashMap<(u32, u32), u32> = FxHashMap::default();
    for write in &problem.writes {
        *written.entry((write.key, write.value)).or_default() += 1;
    }
    let mut first: FxHashMap<(u32, u32), u32> = FxHashMap::default();
    let mut found = Vec::new();
    let is_certain = |read: &&ValueRead| problem.members[read.txn as usize].is_certain;
    for read in problem.reads.iter().filter(is_certain) {
        let mut own = problem.writes[problem.writes_of(read.txn)].iter();
        let version = (read.key, read.value);
        let writers = written.get(&version).copied().unwrap_or(0);
        let is_one = writers + u32::from(read.value == INITIAL) == 1;
        if is_one && own.any(|write| write.key == read.key) {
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
    /// Who contradicts whom among these transactions; `None` if that cannot be told.
    pub(super) fn contradiction(
        self,
        problem: &Transactions,
        txns: &[u32],
        steps: &mut u64,
    ) -> Option<Vec<u32>> {
        let question = OrderQuestion {
            isolation: self.isolation,
            order: self.order,
            bytes_max: BYTES_MAX,
        };
        match order(&problem.only(txns), question, steps) {
            Ordering::Impossible(support) => {
                Some(support.iter().map(|at| txns[*at as usize]).collect())
            }
            _ => None,
        }
    }

    /// The fewest transactions that contradict each other, as far as leaving some out gets.
    fn minimal(self, problem: &Transactions, support: &[u32], steps: &mut u64) -> Vec<u32> {
        let mut left = support.to_vec();
        let mut tried = 0;
        let mut size = left.len().div_ceil(2).max(1);
        loop {
            let (mut at, before) = (0, left.len());
            while at < left.len() && tried < TRIED_MAX && *steps > 0 {
                tried += 1;
                let mut fewer = left.clone();
                fewer.drain(at..(at + size).min(left.len()));
                match self.contradiction(problem, &fewer, steps) {
                    Some(support) => left = support,
                    None => at += size,
                }
            }
            // One may be needed only because of another that is left out by now.
            let is_minimal = size == 1 && left.len() == before;
            if is_minimal || tried >= TRIED_MAX || *steps == 0 {
                return left;
            }
            size = (size.min(left.len())).div_ceil(2).max(1);
        }
    }
}

/// The contradiction among transactions of which these speak in it.
pub(super) fn anomaly(
    level: StrongIsolationLevel,
    txns: &TransactionHistory<'_>,
    problem: &Transactions,
    support: &[u32],
    steps: &mut u64,
) -> Anomaly {
    let minimal = level.minimal(problem, support, steps);
    // The weakest order that they contradict already.
    let orders = [
        RequiredOrder::Any,
        RequiredOrder::Session,
        RequiredOrder::RealTime,
    ];
    let weaker = orders.into_iter().find_map(|order| {
        let weaker = StrongIsolationLevel { order, ..level };
        let found = order == level.order
            || (order < level.order && weaker.contradiction(problem, &minimal, steps).is_some());
        found.then_some(weaker)
    });
    let level = weaker.unwrap_or(level);
    let minimal = level.minimal(problem, &minimal, steps);
    let mut part = problem.only(&minimal);
    // Who found nothing may have come before all writers, or after one that left nothing.
    let emptied = part.writes.iter().filter(|write| write.value == INITIAL);
    let emptied: FxHashSet<u32> = emptied.map(|write| write.key).collect();
    let is_clear = |read: &ValueRead| read.value != INITIAL || !emptied.contains(&read.key);
    part.reads.retain(is_clear);
    PolygraphWitness { level, txns, part }.tell()
}

struct PolygraphWitness<'t, 'a> {
    level: StrongIsolationLevel,
    txns: &'t TransactionHistory<'a>,
    part: Transactions,
}

impl<'a> PolygraphWitness<'_, 'a> {
    fn tell(&self) -> Anomaly {
        if let Some(update) = lost_updates(self.txns, &self.part).pop() {
            return update;
        }
        let calls: Vec<&Call> = (0..self.part.members.len() as u32)
            .filter_map(|txn| self.call(txn))
            .collect();
        let mut links = self.certain();
        let suffix = match self.level.order {
            RequiredOrder::Any => "",
            RequiredOrder::Session => "-process",
            RequiredOrder::RealTime => "-realtime",
        };
        let told = self
            .cycle(&links)
            .and_then(|(_, cycle)| self.told(&links, &cycle));
        let (kind, facts) = match (self.cycle(&links), self.level.isolation) {
            // Those of registers are derived again, with better words.
            (Some((kind, cycle)), _) if self.txns.is_of_tables() => {
                let steps = cycle.iter().map(|step| self.because(&links, *step));
                (kind, steps.collect())
            }
            (Some((kind, _)), _) => (kind, Vec::new()),
            (_, StrongIsolation::Serializable) => ("not-serializable", self.cases(&mut links)),
            (_, StrongIsolation::Snapshot) => ("not-snapshot-isolated", self.cases(&mut links)),
        };
        let names: Vec<String> = calls.iter().map(|call| name(call)).collect();
        let what = match self.level.isolation {
            StrongIsolation::Serializable => "serial order",
            StrongIsolation::Snapshot => "order of snapshots",
        };
        let count = explain::count(calls.len(), "transaction");
        let plain = || format!("no {what} explains {count}: {}", names.join(", "));
        let finding = AnomalyFinding {
            name: &format!("{kind}{suffix}"),
            sentence: told.unwrap_or_else(plain),
            calls,
            remarks: facts,
        };
        finding.about(None)
    }

    /// A cycle in words.
    fn told(&self, links: &[RegisterDependency], cycle: &[Edge<DependencySet>]) -> Option<String> {
        let place = |txn: u32| Some(self.part.members.get(txn as usize)?.call);
        let step = |edge: &Edge<DependencySet>| {
            let key = Self::about(links, *edge).filter(|key| *key != u32::MAX);
            let edge = Edge::new(place(edge.from)?, place(edge.to)?, edge.why);
            Some(ToldStep { edge, key })
        };
        let steps: Vec<ToldStep> = cycle.iter().map(step).collect::<Option<_>>()?;
        sentences::cycle(self.txns, &steps)
    }

    fn call(&self, txn: u32) -> Option<&'a Call> {
        self.txns.call(self.part.members.get(txn as usize)?.call)
    }

    fn name(&self, txn: u32) -> String {
        self.call(txn).map(name).unwrap_or_default()
    }

    /// What comes before what in any order, each with the register it is about.
    fn certain(&self) -> Vec<RegisterDependency> {
        let mut links = self.orders();
        for read in &self.part.reads {
            let writers = self.writers(read.key).filter(|it| it.1 == read.value);
            let writers: Vec<u32> = writers
                .map(|it| it.0)
                .filter(|it| *it != read.txn)
                .collect();
            if let [writer] = writers.as_slice() {
                let why = DependencySet::WR;
                links.push(RegisterDependency::new(*writer, read.txn, why, read.key));
            }
            if read.value == INITIAL {
                for (writer, _) in self.writers(read.key).filter(|it| it.0 != read.txn) {
                    let why = DependencySet::RW;
                    links.push(RegisterDependency::new(read.txn, writer, why, read.key));
                }
            }
        }
        self.follow(&mut links);
        links
    }

    /// The transactions that wrote a register, each with its value.
    fn writers(&self, key: u32) -> impl Iterator<Item = (u32, u32)> + Clone + '_ {
        let writes = self
            .part
            .writes
            .iter()
            .filter(move |write| write.key == key);
        writes.map(|write| (write.txn, write.value))
    }

    /// The order of sessions or of real time.
    fn orders(&self) -> Vec<RegisterDependency> {
        let mut links = Vec::new();
        let numbered = || (0_u32..).zip(&self.part.members);
        for (one, first) in numbered() {
            for (other, second) in numbered().filter(|(other, _)| *other > one) {
                let why = match self.level.order {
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
                links.push(RegisterDependency::new(one, other, why, u32::MAX));
            }
        }
        links
    }

    /// Adds that a transaction replaced the version of another.
    fn replace(&self, old: u32, new: u32, key: u32, links: &mut Vec<RegisterDependency>) {
        let mut add = |from, why| {
            let link = RegisterDependency::new(from, new, why, key);
            if from != new && !links.contains(&link) {
                links.push(link);
            }
        };
        add(old, DependencySet::WW);
        let of = |txn: u32| self.writers(key).find(|it| it.0 == txn).map(|it| it.1);
        let is_one = self.writers(key).filter(|it| Some(it.1) == of(old)).count() == 1;
        let reads = self.part.reads.iter();
        for read in reads.filter(|read| read.key == key && Some(read.value) == of(old) && is_one) {
            add(read.txn, DependencySet::RW);
        }
    }

    /// The writer whose version a transaction read and replaced; itself if it did not read one.
    fn replaced(&self, txn: u32, key: u32) -> Option<u32> {
        let mut reads = self.part.reads.iter();
        let read = reads.find(|read| (read.txn, read.key) == (txn, key))?;
        let mut writers = self
            .writers(key)
            .filter(|it| it.1 == read.value && it.0 != txn);
        let writer = writers.next().filter(|_| writers.next().is_none());
        writer.map(|it| it.0)
    }

    /// The first and the last version around one that replaced each other directly.
    fn chain(&self, txn: u32, key: u32) -> (u32, u32) {
        let (mut first, mut last) = (txn, txn);
        for _ in 0..self.part.members.len() {
            first = self.replaced(first, key).unwrap_or(first);
            let mut next = self.writers(key).map(|it| it.0);
            last = next
                .find(|it| self.replaced(*it, key) == Some(last))
                .unwrap_or(last);
        }
        (first, last)
    }

    /// Adds the order of versions that follows from what is before what otherwise.
    fn follow(&self, links: &mut Vec<RegisterDependency>) {
        let is_first = |txn: u32, key: u32| {
            let mut reads = self.part.reads.iter();
            reads.any(|it| (it.txn, it.key, it.value) == (txn, key, INITIAL))
        };
        loop {
            let before = links.len();
            for (one, other, key) in self.pairs() {
                for (old, new) in [(one, other), (other, one)] {
                    let (older, newer) = (self.chain(old, key), self.chain(new, key));
                    let count = self.part.members.len() as u32;
                    if older == newer {
                        if self.replaced(new, key) == Some(old) {
                            self.replace(old, new, key, links);
                        }
                    } else if is_first(older.0, key)
                        || (!is_first(newer.0, key) && depends(count, links, old, new))
                    {
                        self.replace(older.1, newer.0, key, links);
                    }
                }
            }
            if links.len() == before {
                return;
            }
        }
    }

    fn pairs(&self) -> Vec<(u32, u32, u32)> {
        let mut pairs = Vec::new();
        for (at, one) in self.part.writes.iter().enumerate() {
            let others = self.part.writes[at + 1..]
                .iter()
                .filter(|it| it.key == one.key);
            pairs.extend(others.map(|other| (one.txn, other.txn, one.key)));
        }
        pairs
    }

    /// A cycle that this level forbids, with Adya's name for it.
    fn cycle(
        &self,
        links: &[RegisterDependency],
    ) -> Option<(&'static str, Vec<Edge<DependencySet>>)> {
        let txns = self.part.members.len() as u32;
        let graph = dependencies::graph(txns, links.iter().map(|link| link.edge).collect());
        let found = dependencies::search(&graph, txns, u64::MAX);
        found.cycles.into_iter().find_map(|cycle| {
            let plain = cycle.name.trim_end_matches("-process");
            let plain = plain.trim_end_matches("-realtime");
            let kinds = ["G0", "G1c", "G-single", "G-nonadjacent", "G2-item"];
            let kind = kinds.into_iter().find(|kind| *kind == plain)?;
            let allowed = self.level.isolation == StrongIsolation::Snapshot && kind == "G2-item";
            let kind = match kind {
                "G2-item" if self.txns.is_of_tables() => "G2",
                kind => kind,
            };
            (!allowed).then_some((kind, cycle.steps))
        })
    }

    /// The register because of which one comes before another, if it is one.
    fn about(
        links: &[RegisterDependency],
        Edge { from, to, why }: Edge<DependencySet>,
    ) -> Option<u32> {
        let mut links = links.iter();
        let link = links
            .find(|link| (link.edge.from, link.edge.to) == (from, to) && link.edge.why.meets(why));
        link.map(|link| link.key)
    }

    /// Why one comes before another, in a sentence.
    fn because(&self, links: &[RegisterDependency], step: Edge<DependencySet>) -> String {
        let Edge { from, to, why } = step;
        let (one, other) = (self.name(from), self.name(to));
        let about = Self::about(links, step);
        if let Some((class, row)) = about.and_then(|key| self.txns.row(key)) {
            let because = if why.meets(DependencySet::WR) {
                "the second found"
            } else if why.meets(DependencySet::RW) {
                "the first did not see the change by the second of"
            } else {
                "the second changed, after the first,"
            };
            return format!("{one} must precede {other}: {because} row {row} of class {class}.");
        }
        let key = about.and_then(|key| self.txns.key(key));
        let key = key.map(Scalar::to_string).unwrap_or_default();
        let because = if why.meets(DependencySet::WR) {
            format!("the second read what the first wrote to {key}")
        } else if why.meets(DependencySet::RW) {
            format!("the second overwrote the version of {key} that the first read")
        } else if why.meets(DependencySet::WW) {
            format!("the second overwrote what the first wrote to {key}")
        } else if why.meets(DependencySet::PROCESS) {
            "their client called them in this order".to_owned()
        } else {
            "the first returned before the second was invoked".to_owned()
        };
        format!("{one} must precede {other}: {because}.")
    }

    /// Why neither order of some writes works out.
    fn cases(&self, links: &mut Vec<RegisterDependency>) -> Vec<String> {
        let mut facts = Vec::new();
        loop {
            let mut fresh = false;
            for (one, other, key) in self.pairs() {
                let with = |(old, new): (u32, u32)| {
                    let mut more = links.clone();
                    self.replace(old, new, key, &mut more);
                    more
                };
                let ways = [(one, other), (other, one)];
                if ways.iter().any(|way| with(*way).len() == links.len()) {
                    continue;
                }
                let refuted = ways.into_iter().find_map(|way| {
                    let more = with(way);
                    let (_, cycle) = self.cycle(&more)?;
                    let steps = cycle.iter().map(|step| self.because(&more, *step));
                    Some((way, steps.collect::<Vec<String>>().join(" ")))
                });
                let Some(((old, new), why)) = refuted else {
                    continue;
                };
                let of = self
                    .txns
                    .key(key)
                    .map(Scalar::to_string)
                    .unwrap_or_default();
                facts.push(format!(
                    "{} cannot have written {of} before {}, since that would close a cycle: {why}",
                    self.name(old),
                    self.name(new),
                ));
                self.replace(new, old, key, links);
                fresh = true;
                if let Some((_, cycle)) = self.cycle(links) {
                    facts.push("In the opposite order:".to_owned());
                    facts.extend(cycle.iter().map(|step| self.because(links, *step)));
                    return facts;
                }
            }
            if !fresh {
                facts.push("Every order of the remaining writes contradicts some read.".to_owned());
                return facts;
            }
        }
    }
}

/// That a transaction comes before another, because of a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RegisterDependency {
    edge: Edge<DependencySet>,
    key: u32,
}

impl RegisterDependency {
    const fn new(from: u32, to: u32, why: DependencySet, key: u32) -> Self {
        let edge = Edge::new(from, to, why);
        Self { edge, key }
    }
}

/// Whether a transaction comes before another by what the second could see.
fn depends(txns: u32, links: &[RegisterDependency], from: u32, to: u32) -> bool {
    let seen = links
        .iter()
        .filter(|link| !link.edge.why.meets(DependencySet::RW));
    let graph = Graph::new(txns, seen.map(|link| link.edge));
    graph.path(from, to, |_| true).is_some()
}
