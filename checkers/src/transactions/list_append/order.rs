//! The order of a list's versions, and what it says about transactions.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::{Anomaly, Call};

use super::reads::{ListHistory, ListRead};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::name;
use crate::graph::Edge;
use crate::history::normal::{MicroOpKind, ReadOrigin, TransactionHistory};
use crate::transactions::dependencies::DependencySet;
use crate::transactions::registers::lost_update;
use crate::transactions::verdict::{BoundedAnomalies, UNORDERED_EDGES_MAX, VersionOrder};

/// In place of a reader: none that wrote anything itself.
const NOBODY: u32 = u32::MAX;

impl<'t> ListHistory<'t> {
    /// Tells what no order of transactions explains in the reads of this list alone.
    pub(super) fn judge(
        &mut self,
        txns: &TransactionHistory<'_>,
        anomalies: &mut BoundedAnomalies,
    ) {
        let longest = self.reads.iter().find(|read| read.seen == self.order);
        if let Some(longest) = longest.copied() {
            self.elements(txns, &longest, anomalies);
            let mut strays: Vec<ListRead<'t>> = self.reads.clone();
            strays.retain(|read| !self.order.starts_with(read.seen));
            for read in &strays {
                self.elements(txns, read, anomalies);
                anomalies.add_with("incompatible-order", || {
                    self.incompatible(txns, &longest, read)
                });
                self.broken = true;
            }
        }
        for read in &self.reads {
            anomalies.extend(self.intermediate(txns, read));
        }
        if !self.broken {
            self.lost_updates(txns, anomalies);
        }
    }

    /// Elements that are there twice, or were never committed or never appended.
    fn elements(
        &mut self,
        txns: &TransactionHistory<'_>,
        read: &ListRead<'t>,
        anomalies: &mut BoundedAnomalies,
    ) {
        let mut met: FxHashSet<u32> = FxHashSet::default();
        let mut aborted: Option<(u32, &Call)> = None;
        let mut last: Option<(u32, u32)> = None;
        // Describing a finding takes time linear in the list, so a read has one of each kind.
        let mut findings: Vec<(&str, u32, Vec<&Call>)> = Vec::new();
        let mut note = |name, element, others: &[_]| {
            if findings.iter().all(|(known, ..)| *known != name) {
                findings.push((name, element, others.to_vec()));
            }
        };
        for &element in read.seen {
            let origin = txns.origin(NOBODY, self.key, Some(element));
            if !met.insert(element) && origin != ReadOrigin::Several {
                self.broken = true;
                note("duplicate-elements", element, &[]);
                continue;
            }
            let writer = txns.writer(self.key, element);
            let call = writer.and_then(|writer| txns.call(writer.0));
            if writer.is_some_and(|(txn, step)| last.is_some_and(|l| l.0 == txn && l.1 > step)) {
                self.broken = true;
                note("incompatible-order", element, call.as_slice());
            }
            last = writer;
            match (origin, call) {
                (ReadOrigin::Nobody, _) => note("phantom-value", element, &[]),
                (ReadOrigin::Failed(_), _) => {
                    note("G1a", element, call.as_slice());
                    aborted = call.map(|call| (element, call)).or(aborted);
                }
                (_, Some(call)) => {
                    if let Some((under, failed)) = aborted.take() {
                        note("dirty-update", under, &[failed, call]);
                    }
                }
                _ => {}
            }
        }
        for (name, element, others) in findings {
            anomalies.add_with(name, || self.tell(name, txns, read, element, &others));
        }
    }

    fn tell(
        &self,
        anomaly_name: &str,
        txns: &TransactionHistory<'_>,
        read: &ListRead<'t>,
        element: u32,
        others: &[&Call],
    ) -> Option<Anomaly> {
        let reader = txns.call(read.txn)?;
        let (key, element) = (txns.key(self.key)?, txns.value(element)?);
        let what = match anomaly_name {
            "duplicate-elements" => format!("{key} with {element} in it twice"),
            "phantom-value" => format!("{element} in {key}, which nobody appended"),
            "dirty-update" => {
                format!("{key} with elements appended after {element}, which was never committed")
            }
            "incompatible-order" => {
                format!("{key} with {element} after what its transaction appended later")
            }
            "G1b" => format!("{key} only up to {element}, in the middle of a transaction"),
            _ => format!("{element} in {key}, of a transaction that failed"),
        };
        let finding = AnomalyFinding {
            name: anomaly_name,
            sentence: format!("{} read {what}", name(reader)),
            calls: [&[reader], others].concat(),
            remarks: Vec::new(),
        };
        Some(finding.about(Some(key)))
    }

    fn incompatible(
        &self,
        txns: &TransactionHistory<'_>,
        longest: &ListRead<'t>,
        read: &ListRead<'t>,
    ) -> Option<Anomaly> {
        let key = txns.key(self.key)?;
        let calls = [longest, read].map(|read| txns.call(read.txn));
        let calls: Vec<&Call> = calls.into_iter().flatten().collect();
        let names: Vec<String> = calls.iter().map(|call| name(call)).collect();
        let mut pairs = longest.seen.iter().zip(read.seen);
        let fork = pairs
            .find(|(one, other)| one != other)
            .and_then(|(one, other)| {
                let (one, other) = (txns.value(*one)?, txns.value(*other)?);
                Some(format!(
                    ": the first has {one} where the second has {other}"
                ))
            });
        let (names, fork) = (names.join(" and "), fork.unwrap_or_default());
        let finding = AnomalyFinding {
            name: "incompatible-order",
            sentence: format!("{names} read {key} in different orders{fork}"),
            calls,
            remarks: Vec::new(),
        };
        Some(finding.about(Some(key)))
    }

    /// A read that ends in the middle of another transaction's appends.
    fn intermediate(&self, txns: &TransactionHistory<'_>, read: &ListRead<'t>) -> Option<Anomaly> {
        let last = *read.seen.get(read.before.checked_sub(1)?)?;
        let ReadOrigin::Middle(writer) = txns.origin(read.txn, self.key, Some(last)) else {
            return None;
        };
        self.tell("G1b", txns, read, last, txns.call(writer).as_slice())
    }

    /// Transactions that read the same version and both appended to it.
    fn lost_updates(&self, txns: &TransactionHistory<'_>, anomalies: &mut BoundedAnomalies) {
        let mut first: FxHashMap<usize, u32> = FxHashMap::default();
        for read in &self.reads {
            if self.appended(txns, read.txn).is_none() {
                continue;
            }
            let earlier = *first.entry(read.before).or_insert(read.txn);
            if earlier != read.txn {
                anomalies.extend(lost_update(txns, self.key, (earlier, read.txn)));
            }
        }
    }

    /// Of each element in the order, the transaction that appended it, if it took effect.
    fn nodes(&self, txns: &TransactionHistory<'_>) -> Vec<Option<u32>> {
        let node = |element: &u32| txns.writer(self.key, *element).map(|(txn, _)| txn);
        let nodes = self.order.iter().map(node);
        nodes
            .map(|txn| txn.filter(|txn| txns.happened(*txn)))
            .collect()
    }

    /// Appends that took effect and that no read returned: they come after all that was read.
    fn unread(&self, txns: &TransactionHistory<'_>) -> Vec<u32> {
        let read: FxHashSet<u32> = self.order.iter().copied().collect();
        let unread = self
            .appends
            .iter()
            .filter(|(_, value)| !read.contains(value));
        let mut unread: Vec<u32> = unread.map(|append| append.0).collect();
        unread.dedup();
        unread.retain(|txn| txns.happened(*txn));
        unread
    }

    /// Adds the dependencies that the order of versions gives; whether those are all.
    pub(super) fn edges(
        &self,
        txns: &TransactionHistory<'_>,
        edges: &mut Vec<Edge<DependencySet>>,
    ) -> bool {
        if self.broken {
            return false;
        }
        let mut is_whole = true;
        let nodes = self.nodes(txns);
        // Of each version, the last transaction up to it and the next after it.
        let mut before: Vec<Option<u32>> = vec![None];
        for node in &nodes {
            before.push(node.or(before.last().copied().flatten()));
        }
        let mut after: Vec<Option<u32>> = vec![None];
        for node in nodes.iter().rev() {
            after.push(node.or(after.last().copied().flatten()));
        }
        after.reverse();
        let at = |of: &[Option<u32>], version: usize| of.get(version).copied().flatten();
        for (version, node) in nodes.iter().enumerate() {
            if let (Some(node), Some(earlier)) = (node, at(&before, version)) {
                edges.push(Edge::new(earlier, *node, DependencySet::WW));
            }
        }
        let unread = self.unread(txns);
        let last = before.last().copied().flatten();
        if let Some(last) = last {
            edges.extend(
                unread
                    .iter()
                    .map(|new| Edge::new(last, *new, DependencySet::WW)),
            );
        }
        let mut allowed = UNORDERED_EDGES_MAX;
        for read in &self.reads {
            if let Some(writer) = at(&before, read.before) {
                edges.push(Edge::new(writer, read.txn, DependencySet::WR));
            }
            if let Some(next) = at(&after, read.before) {
                edges.push(Edge::new(read.txn, next, DependencySet::RW));
            } else {
                is_whole &= unread.len() <= allowed;
                let new = unread.iter().take(allowed);
                edges.extend(new.map(|new| Edge::new(read.txn, *new, DependencySet::RW)));
                allowed = allowed.saturating_sub(unread.len());
            }
        }
        is_whole
    }

    /// What the transaction appended first.
    fn appended(&self, txns: &TransactionHistory<'_>, txn: u32) -> Option<u32> {
        let mut steps = txns.steps(txn);
        let append = steps.find(|step| (step.did, step.key) == (MicroOpKind::Appended, self.key));
        append.map(|append| append.value)
    }
}

impl VersionOrder for ListHistory<'_> {
    fn key(&self) -> u32 {
        self.key
    }

    fn dependencies(&self, txns: &TransactionHistory<'_>) -> Vec<Edge<DependencySet>> {
        let mut edges = Vec::new();
        self.edges(txns, &mut edges);
        edges
    }

    fn shown_by(&self, txns: &TransactionHistory<'_>, edge: Edge<DependencySet>) -> Vec<u32> {
        if !edge.why.meets(DependencySet::WRITES) {
            return Vec::new();
        }
        let is_of_first = |element: &u32| {
            let writer = txns.writer(self.key, *element);
            writer.is_some_and(|(writer, _)| writer == edge.from)
        };
        let Some(at) = self.order.iter().rposition(is_of_first) else {
            return Vec::new();
        };
        let own = self
            .reads
            .iter()
            .find(|read| read.txn == edge.from || (read.txn == edge.to && read.seen.len() > at));
        let longest = || self.reads.iter().find(|read| read.seen == self.order);
        own.or_else(longest)
            .map(|read| read.txn)
            .into_iter()
            .collect()
    }
}
