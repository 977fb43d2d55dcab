//! Infers the version order of a list, and the dependencies that it implies.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::{Anomaly, Call};

use super::reads::{ListHistory, ListRead};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::call_name;
use crate::graph::Edge;
use crate::history::normal::{MicroOpKind, ReadOrigin, TransactionHistory};
use crate::transactions::dependencies::DependencySet;
use crate::transactions::registers::describe_lost_update;
use crate::transactions::verdict::{BoundedAnomalies, UNORDERED_EDGES_MAX, VersionOrder};

/// A sentinel for the reading transaction that matches no real transaction. With it, no element is
/// treated as the reader's own append.
const NO_READER: u32 = u32::MAX;

impl<'t> ListHistory<'t> {
    /// Reports the anomalies that are evident from the reads of this list alone, without a search
    /// for dependency cycles.
    pub(super) fn check_reads(
        &mut self,
        txns: &TransactionHistory<'_>,
        anomalies: &mut BoundedAnomalies,
    ) {
        let longest = self.reads.iter().find(|read| read.seen == self.order);
        if let Some(longest) = longest.copied() {
            // Check the elements of the longest read. That also covers every read that is a prefix
            // of it, so only the other reads need a check of their own.
            self.check_elements(txns, &longest, anomalies);
            let mut divergent: Vec<ListRead<'t>> = self.reads.clone();
            divergent.retain(|read| !self.order.starts_with(read.seen));
            for read in &divergent {
                self.check_elements(txns, read, anomalies);
                anomalies.add_with("incompatible-order", || {
                    self.describe_incompatible_order(txns, &longest, read)
                });
                self.is_unordered = true;
            }
        }
        for read in &self.reads {
            anomalies.extend(self.find_intermediate_read(txns, read));
        }
        if !self.is_unordered {
            self.find_lost_updates(txns, anomalies);
        }
    }

    /// Reports elements that are duplicated, out of order, never committed or never appended.
    fn check_elements(
        &mut self,
        txns: &TransactionHistory<'_>,
        read: &ListRead<'t>,
        anomalies: &mut BoundedAnomalies,
    ) {
        let mut seen: FxHashSet<u32> = FxHashSet::default();
        let mut aborted: Option<(u32, &Call)> = None;
        // Describing a finding takes time linear in the length of the list, so keep at most one
        // finding of each kind for this read.
        let mut findings: Vec<(&str, u32, Vec<&Call>)> = Vec::new();
        let mut record = |name, element, others: &[_]| {
            if findings.iter().all(|(known, ..)| *known != name) {
                findings.push((name, element, others.to_vec()));
            }
        };
        for &element in read.seen {
            let origin = txns.read_origin(NO_READER, self.key, Some(element));
            if !seen.insert(element) && origin != ReadOrigin::Ambiguous {
                self.is_unordered = true;
                record("duplicate-elements", element, &[]);
                continue;
            }
            let writer = txns.unique_writer(self.key, element);
            let call = writer.and_then(|writer| txns.call(writer.0));
            // The appends of one transaction must appear in the order in which it made them, without a gap.
            let previous = txns.previous_append(self.key, element);
            if previous.is_some_and(|previous| !seen.contains(&previous)) {
                self.is_unordered = true;
                record("incompatible-order", element, call.as_slice());
            }
            match (origin, call) {
                (ReadOrigin::Unwritten, _) => record("phantom-value", element, &[]),
                (ReadOrigin::Failed(_), _) => {
                    record("G1a", element, call.as_slice());
                    aborted = call.map(|call| (element, call)).or(aborted);
                }
                (_, Some(call)) => {
                    // A committed append on top of an aborted one is a dirty update.
                    if let Some((aborted_element, failed)) = aborted.take() {
                        record("dirty-update", aborted_element, &[failed, call]);
                    }
                }
                _ => {}
            }
        }
        for (name, element, others) in findings {
            anomalies.add_with(name, || {
                self.describe_invalid_read(name, txns, read, element, &others)
            });
        }
    }

    fn describe_invalid_read(
        &self,
        anomaly_name: &str,
        txns: &TransactionHistory<'_>,
        read: &ListRead<'t>,
        element: u32,
        others: &[&Call],
    ) -> Option<Anomaly> {
        let reader = txns.call(read.txn)?;
        let (key, element) = (txns.key(self.key)?, txns.value(element)?);
        let observation = match anomaly_name {
            "duplicate-elements" => format!("{key} with {element} in it twice"),
            "phantom-value" => format!("{element} in {key}, which no transaction appended"),
            "dirty-update" => {
                format!("{key} with elements appended after {element}, which was never committed")
            }
            "incompatible-order" => {
                format!(
                    "{key} with {element}, but not after the element that its writer appended before"
                )
            }
            "G1b" => format!("{key} only up to {element}, which is not its writer's last append"),
            _ => format!("{element} in {key}, appended by a transaction that failed"),
        };
        let finding = AnomalyFinding {
            name: anomaly_name,
            sentence: format!("{} read {observation}", call_name(reader)),
            calls: [&[reader], others].concat(),
            remarks: Vec::new(),
        };
        Some(finding.into_anomaly(Some(key)))
    }

    fn describe_incompatible_order(
        &self,
        txns: &TransactionHistory<'_>,
        longest: &ListRead<'t>,
        read: &ListRead<'t>,
    ) -> Option<Anomaly> {
        let key = txns.key(self.key)?;
        let calls = [longest, read].map(|read| txns.call(read.txn));
        let calls: Vec<&Call> = calls.into_iter().flatten().collect();
        let names: Vec<String> = calls.iter().map(|call| call_name(call)).collect();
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
        Some(finding.into_anomaly(Some(key)))
    }

    /// Reports a read that ends in the middle of another transaction's appends (G1b).
    fn find_intermediate_read(
        &self,
        txns: &TransactionHistory<'_>,
        read: &ListRead<'t>,
    ) -> Option<Anomaly> {
        let last = *read.seen.get(read.before.checked_sub(1)?)?;
        let ReadOrigin::Intermediate(writer) = txns.read_origin(read.txn, self.key, Some(last))
        else {
            return None;
        };
        self.describe_invalid_read("G1b", txns, read, last, txns.call(writer).as_slice())
    }

    /// Reports transactions that read the same version and both appended to it.
    fn find_lost_updates(&self, txns: &TransactionHistory<'_>, anomalies: &mut BoundedAnomalies) {
        let mut first: FxHashMap<usize, u32> = FxHashMap::default();
        for read in &self.reads {
            if self.first_append(txns, read.txn).is_none() {
                continue;
            }
            // Every read is a prefix of the longest one, so two reads of the same length saw the
            // same version.
            let earlier = *first.entry(read.before).or_insert(read.txn);
            if earlier != read.txn {
                anomalies.extend(describe_lost_update(txns, self.key, (earlier, read.txn)));
            }
        }
    }

    /// Returns the transaction that appended each element of the list, in list order. An entry is
    /// `None` unless that transaction is known to have taken effect.
    fn appenders_in_order(&self, txns: &TransactionHistory<'_>) -> Vec<Option<u32>> {
        let node = |element: &u32| txns.unique_writer(self.key, *element).map(|(txn, _)| txn);
        let nodes = self.order.iter().map(node);
        nodes
            .map(|txn| txn.filter(|txn| txns.took_effect(*txn)))
            .collect()
    }

    /// The committed transactions with an append that no read returned. Such appends come after all
    /// appends that were read.
    pub(super) fn unread_appenders(&self, txns: &TransactionHistory<'_>) -> Vec<u32> {
        let read: FxHashSet<u32> = self.order.iter().copied().collect();
        let unread = self
            .appends
            .iter()
            .filter(|(_, value)| !read.contains(value));
        let mut unread: Vec<u32> = unread.map(|append| append.0).collect();
        unread.dedup();
        unread.retain(|txn| txns.took_effect(*txn));
        unread
    }

    /// Adds the dependencies that this list's version order implies to `edges`. Returns false if
    /// some dependencies had to be left out.
    pub(super) fn add_dependencies(
        &self,
        txns: &TransactionHistory<'_>,
        edges: &mut Vec<Edge<DependencySet>>,
    ) -> bool {
        // If the order of the elements is unreliable, add no edges, since they could form false
        // cycles.
        if self.is_unordered {
            return false;
        }
        let mut is_complete = true;
        let nodes = self.appenders_in_order(txns);
        // Version `v` is the list's first `v` elements. `before[v]` is the last committed
        // transaction that appended one of them, and `after[v]` is the first that appended a later
        // element.
        let mut before: Vec<Option<u32>> = vec![None];
        for node in &nodes {
            before.push(node.or(before.last().copied().flatten()));
        }
        let mut after: Vec<Option<u32>> = vec![None];
        for node in nodes.iter().rev() {
            after.push(node.or(after.last().copied().flatten()));
        }
        after.reverse();
        let at = |table: &[Option<u32>], version: usize| table.get(version).copied().flatten();
        for (version, node) in nodes.iter().enumerate() {
            if let (Some(node), Some(earlier)) = (node, at(&before, version)) {
                edges.push(Edge::new(earlier, *node, DependencySet::WW));
            }
        }
        let unread = self.unread_appenders(txns);
        let last = before.last().copied().flatten();
        if let Some(last) = last {
            edges.extend(
                unread
                    .iter()
                    .map(|new| Edge::new(last, *new, DependencySet::WW)),
            );
        }
        // A transaction that read the whole list precedes every append that no read returned. The
        // order of those appends is unknown, so each needs its own edge. That can be many edges, so
        // their number is capped.
        let mut allowed = UNORDERED_EDGES_MAX;
        for read in &self.reads {
            if let Some(writer) = at(&before, read.before) {
                edges.push(Edge::new(writer, read.txn, DependencySet::WR));
            }
            if let Some(next) = at(&after, read.before) {
                edges.push(Edge::new(read.txn, next, DependencySet::RW));
            } else {
                is_complete &= unread.len() <= allowed;
                let new = unread.iter().take(allowed);
                edges.extend(new.map(|new| Edge::new(read.txn, *new, DependencySet::RW)));
                allowed = allowed.saturating_sub(unread.len());
            }
        }
        is_complete
    }

    /// The first element that the transaction appended to this list.
    fn first_append(&self, txns: &TransactionHistory<'_>, txn: u32) -> Option<u32> {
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
        self.add_dependencies(txns, &mut edges);
        edges
    }

    fn witnesses_of(&self, txns: &TransactionHistory<'_>, edge: Edge<DependencySet>) -> Vec<u32> {
        if !edge.reason.intersects(DependencySet::WRITES) {
            return Vec::new();
        }
        let is_of_first = |element: &u32| {
            let writer = txns.unique_writer(self.key, *element);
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
