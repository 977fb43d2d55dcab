//! The verdict on transactions whose dependencies are known.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::{Anomaly, Scalar, Verdict};

use crate::checker::Budget;
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::{self, name};
use crate::graph::{Edge, RealTimeInterval, real_time};
use crate::history::normal::{
    MicroOpKind, NumberedMicroOp, OPEN, TransactionHistory, TransactionOutcome,
};
use crate::transactions::dependencies::{self, Cycle, DependencySet};
use crate::transactions::sentences::{self, ToldStep};

/// The most edges that one key gives for versions whose order nobody saw.
pub(crate) const UNORDERED_EDGES_MAX: usize = 1 << 16;

pub(crate) trait VersionOrder {
    fn key(&self) -> u32;

    fn dependencies(&self, txns: &TransactionHistory<'_>) -> Vec<Edge<DependencySet>>;

    /// Other transactions without whose answers nobody would know of this one of them.
    fn shown_by(&self, txns: &TransactionHistory<'_>, edge: Edge<DependencySet>) -> Vec<u32>;
}

/// The first object that has a dependency.
fn object_of<'o, V: VersionOrder>(
    objects: &'o [V],
    txns: &TransactionHistory<'_>,
    edge: Edge<DependencySet>,
) -> Option<&'o V> {
    let is_same = |other: &Edge<DependencySet>| {
        (other.from, other.to) == (edge.from, edge.to) && other.why.meets(edge.why)
    };
    let mut objects = objects.iter();
    objects.find(|object| {
        let touched = |txn: u32| txns.steps(txn).any(|step| step.key == object.key());
        touched(edge.from) && touched(edge.to) && object.dependencies(txns).iter().any(is_same)
    })
}

/// The transactions that show a dependency, by the first object that has it.
fn shown_by<V: VersionOrder>(
    objects: &[V],
    txns: &TransactionHistory<'_>,
    edge: Edge<DependencySet>,
) -> Vec<u32> {
    let object = object_of(objects, txns, edge);
    object.map_or_else(Vec::new, |object| object.shown_by(txns, edge))
}

pub(crate) struct TransactionAnalysis<'a> {
    pub(crate) checker: &'static str,
    /// Contradictions that need no cycle.
    pub(crate) anomalies: BoundedAnomalies,
    pub(crate) edges: Vec<Edge<DependencySet>>,
    /// Reads that returned something written.
    pub(crate) observations: usize,
    /// Values written more than once, of which nobody knows which write a read saw.
    pub(crate) ambiguous: Option<(&'a Scalar, &'a Scalar)>,
    pub(crate) steps: u64,
    /// The level by which they are judged; strict serializability if none is given.
    pub(crate) level: Option<&'a str>,
}

impl TransactionAnalysis<'_> {
    /// Whether the level permits what has that name. A level that nobody knows permits nothing.
    fn permits(&self, anomaly: &str) -> bool {
        let forbidden = self
            .level
            .and_then(|level| dependencies::forbids(level, anomaly));
        forbidden == Some(false)
    }
}

pub(crate) fn judge<V: VersionOrder>(
    txns: &TransactionHistory<'_>,
    objects: &[V],
    mut inferred: TransactionAnalysis<'_>,
    budget: Budget,
    names: &[&'static str],
) -> Verdict {
    let mut edges = std::mem::take(&mut inferred.edges);
    let nodes = add_orders(txns, &mut edges);
    let graph = dependencies::graph(nodes, edges);
    let steps_max = budget.steps.saturating_sub(inferred.steps);
    let found = dependencies::search(&graph, txns.len(), steps_max);
    let BoundedAnomalies { kept, dropped } = std::mem::take(&mut inferred.anomalies);
    let mut anomalies = kept;
    for cycle in &found.cycles {
        let shown_by = |step: &Edge<DependencySet>| shown_by(objects, txns, *step);
        let others = cycle.steps.iter().flat_map(shown_by).collect();
        let told = |edge: &Edge<DependencySet>| ToldStep {
            edge: *edge,
            key: object_of(objects, txns, *edge).map(VersionOrder::key),
        };
        let told: Vec<ToldStep> = cycle.steps.iter().map(told).collect();
        anomalies.push(cycle_anomaly(txns, cycle, &told, others));
    }
    let rank = |anomaly: &Anomaly| names.iter().position(|name| *name == anomaly.name);
    anomalies.sort_by_key(|a| (rank(a), a.calls.len(), a.span.1, a.calls.first().copied()));
    let types: BTreeSet<String> = anomalies.iter().map(|a| a.name.clone()).collect();
    let left = dependencies::models_left(types.iter().map(String::as_str));
    anomalies.retain(|anomaly| !inferred.permits(&anomaly.name));
    let transactions = happened(txns).count();
    let verdict = if anomalies.is_empty() && found.exhausted {
        // The graph has cycles that were not classified, and the level may forbid one of them.
        exhausted(inferred.checker, transactions)
    } else if anomalies.is_empty() {
        clean(&inferred, transactions)
    } else {
        let total = anomalies.len() as u64 + dropped;
        Verdict::invalid(inferred.checker, anomalies, total)
    };
    let verdict = if types.is_empty() {
        verdict
    } else if inferred.ambiguous.is_some() {
        // What else there is may not have been found.
        verdict
            .figure("anomaly-types", types.into_iter().collect::<Vec<_>>())
            .figure("models-not-ruled-out", left)
            .figure("ambiguous", true)
    } else {
        verdict
            .figure("anomaly-types", types.into_iter().collect::<Vec<_>>())
            .figure("models-not-ruled-out", left)
    };
    verdict
        .figure("transactions", transactions)
        .figure("edges", graph.size())
        .figure("observations", inferred.observations)
        .figure("search-complete", !found.exhausted)
        .figure("steps", inferred.steps + found.steps)
}

fn clean(inferred: &TransactionAnalysis<'_>, transactions: usize) -> Verdict {
    let checker = inferred.checker;
    if inferred.observations == 0 {
        vacuous(checker)
    } else if let Some(twice) = inferred.ambiguous {
        not_unique(checker, twice)
    } else {
        let count = explain::count(transactions, "transaction");
        Verdict::valid(
            checker,
            match inferred.level {
                None | Some("strict-serializable") => {
                    format!("{count}: nothing contradicts strict serializability")
                }
                Some(level) => format!("{count}: nothing that {level} forbids"),
            },
        )
        .figure("level", inferred.level.unwrap_or("strict-serializable"))
    }
}

pub(crate) fn vacuous(checker: &str) -> Verdict {
    let text = "no read returned a written value, so there is nothing to judge";
    Verdict::unknown(checker, "vacuous", text)
}

/// The verdict where a value was written to a key more than once.
pub(crate) fn not_unique(checker: &str, (key, value): (&Scalar, &Scalar)) -> Verdict {
    let text = format!(
        "{value} was written to {key} more than once, so it is unknown which write a read saw"
    );
    Verdict::unknown(checker, "not-unique", text)
}

pub(crate) fn exhausted(checker: &str, transactions: usize) -> Verdict {
    let count = explain::count(transactions, "transaction");
    let text = format!("the budget ran out before {count} could be compared");
    Verdict::unknown(checker, "budget", text)
}

fn happened(txns: &TransactionHistory<'_>) -> impl Iterator<Item = u32> + Clone {
    (0..txns.len()).filter(|txn| txns.happened(*txn))
}

/// Adds the order of each process and of real time; answers how many nodes there are with barriers.
fn add_orders(txns: &TransactionHistory<'_>, edges: &mut Vec<Edge<DependencySet>>) -> u32 {
    let mut last: FxHashMap<u32, u32> = FxHashMap::default();
    for txn in happened(txns) {
        let before = last.insert(txns.process(txn), txn);
        edges.extend(before.map(|before| Edge::new(before, txn, DependencySet::PROCESS)));
    }
    let spans = happened(txns).map(|txn| {
        let (call, ret) = txns.interval(txn);
        RealTimeInterval {
            begin: txn,
            end: txn,
            call: call.into(),
            ret: (ret != OPEN).then_some(ret.into()),
        }
    });
    let mut nodes = txns.len();
    real_time(spans, &mut nodes, DependencySet::REALTIME, edges);
    nodes
}

fn cycle_anomaly(
    txns: &TransactionHistory<'_>,
    cycle: &Cycle,
    told: &[ToldStep],
    others: Vec<u32>,
) -> Anomaly {
    let mut named: Vec<u32> = cycle.steps.iter().map(|step| step.from).collect();
    let names = named.iter().filter_map(|node| txns.call(*node)).map(name);
    let sentence = sentences::cycle(txns, told);
    let sentence = sentence.unwrap_or_else(|| cycle_sentence(&names.collect::<Vec<_>>()));
    named.extend(others);
    named.extend(witnesses(txns, &named));
    let finding = AnomalyFinding {
        name: cycle.name,
        sentence,
        calls: named.iter().filter_map(|node| txns.call(*node)).collect(),
        remarks: Vec::new(),
    };
    finding.about(None)
}

/// A cycle of what is called so: `cycle: a must precede b, which must precede a`.
pub(crate) fn cycle_sentence(names: &[String]) -> String {
    let first = names.first().map_or("", String::as_str);
    let rest = names.iter().skip(1).map(String::as_str);
    let rest: Vec<&str> = rest.chain([first]).collect();
    let rest = rest.join(", which must precede ");
    format!("cycle: {first} must precede {rest}")
}

/// Of each transaction whose end is unknown, one that saw that it took effect.
fn witnesses(txns: &TransactionHistory<'_>, named: &[u32]) -> Vec<u32> {
    let saw = |reader: u32, writer: u32| {
        let mut reads = txns.steps(reader);
        txns.ended(reader) == TransactionOutcome::Ok
            && reads.any(|read| txns.steps(writer).any(|write| shows(txns, read, write)))
    };
    let mut more: Vec<u32> = Vec::new();
    for &writer in named {
        let mut known = named.iter().chain(&more);
        if txns.ended(writer) == TransactionOutcome::Unknown
            && !known.any(|reader| saw(*reader, writer))
        {
            more.extend((0..txns.len()).find(|reader| saw(*reader, writer)));
        }
    }
    more
}

/// Whether a step read what another wrote or appended.
fn shows(txns: &TransactionHistory<'_>, read: NumberedMicroOp, write: NumberedMicroOp) -> bool {
    let value = write.value;
    read.key == write.key
        && match write.did {
            MicroOpKind::Wrote => read.saw() == Some(Some(value)),
            MicroOpKind::Appended => txns.elements(read).contains(&value),
            _ => false,
        }
}

/// How many of one name are kept, to take the clearest of.
const KEPT_MAX: usize = 4 * ANOMALIES_LISTED_MAX;

/// Contradictions: of each name the first are kept, the rest are counted.
#[derive(Debug, Default)]
pub(crate) struct BoundedAnomalies {
    pub(crate) kept: Vec<Anomaly>,
    pub(crate) dropped: u64,
}

impl BoundedAnomalies {
    pub(crate) fn push(&mut self, anomaly: Anomaly) {
        self.add_with(&anomaly.name.clone(), || Some(anomaly));
    }

    /// Counts an anomaly, and describes it only if it is kept.
    pub(crate) fn add_with(&mut self, name: &str, describe: impl FnOnce() -> Option<Anomaly>) {
        let same = self.kept.iter().filter(|kept| kept.name == name);
        if same.count() < KEPT_MAX {
            self.kept.extend(describe());
        } else {
            self.dropped += 1;
        }
    }
}

impl Extend<Anomaly> for BoundedAnomalies {
    fn extend<I: IntoIterator<Item = Anomaly>>(&mut self, anomalies: I) {
        for anomaly in anomalies {
            self.push(anomaly);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BoundedAnomalies, KEPT_MAX};
    use crate::findings::contradiction::AnomalyFinding;

    #[test]
    fn no_name_crowds_out_another() {
        let named = |name| {
            let finding = AnomalyFinding {
                name,
                sentence: String::new(),
                calls: Vec::new(),
                remarks: Vec::new(),
            };
            finding.about(None)
        };
        let mut collected = BoundedAnomalies::default();
        collected.extend((0..KEPT_MAX + 5).map(|_| named("G1a")));
        collected.push(named("G1b"));
        assert_eq!(collected.dropped, 5);
        assert_eq!(collected.kept.len(), KEPT_MAX + 1);
    }
}
