//! Checks that replicas of lattice types never regress.
//!
//! A set without removals and a counter without decrements only grow. So a read must return at
//! least as much as every read that completed earlier at the same node.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly};
use tribunal_results::{Call, Operation, Scalar};

use super::{
    ReplicaObservation, ReplicatedKind, ReplicatedObject, describe_response, node_name,
    removed_value,
};
use crate::findings::contradiction::ProvenFinding;

/// For each node, reports the first read that lacks an element, or returns a smaller count,
/// compared with an earlier read at that node.
pub(crate) fn find_regressions(object: &ReplicatedObject<'_>) -> Vec<ProvenAnomaly> {
    if !is_grow_only(object) {
        return Vec::new();
    }
    let mut by_node: BTreeMap<&str, Vec<(&Call, &ReplicaObservation<'_>)>> = BTreeMap::new();
    for (call, state) in &object.reads {
        if call.node.is_some() {
            by_node
                .entry(node_name(call))
                .or_default()
                .push((call, state));
        }
    }
    let nodes = by_node.values();
    nodes
        .filter_map(|reads| find_first_regression(object, reads))
        .collect()
}

fn is_grow_only(object: &ReplicatedObject<'_>) -> bool {
    let shrinks = |update: &&&Call| match update.operation {
        Operation::Increment { by, .. } => by < 0,
        _ => removed_value(update).is_some(),
    };
    let mut updates = object.updates.iter().filter(|update| !update.is_fail());
    matches!(object.family, ReplicatedKind::Set | ReplicatedKind::Counter)
        && !updates.any(|u| shrinks(&u))
}

/// Everything that one node's completed reads have returned so far (set elements, or the largest
/// count), each with the first read that returned it.
#[derive(Default)]
struct NodeObservations<'a> {
    elements: FxHashMap<&'a Scalar, &'a Call>,
    count: Option<(i64, &'a Call)>,
}

fn find_first_regression<'a>(
    object: &ReplicatedObject<'a>,
    reads: &[(&'a Call, &ReplicaObservation<'a>)],
) -> Option<ProvenAnomaly> {
    let mut completed = reads.to_vec();
    completed.sort_by_key(|(call, _)| call.returned());
    let mut completed = completed.into_iter().peekable();
    let mut observed = NodeObservations::default();
    for (call, state) in reads {
        // Only reads that completed before this one was invoked constrain it.
        let before = |(other, _): &(&Call, _)| other.returned() < Some(call.invoked.index);
        while let Some((other, state)) = completed.next_if(before) {
            observed.record_read(other, state);
        }
        if let Some((other, missing)) = observed.find_missing_part(state) {
            let (node_name, noun, key) = (node_name(call), object.family.type_name(), object.key);
            let sentence = format!(
                "{node_name} regressed on {noun} {key}: it returned {missing} in \
                 {earlier_response}, but not in {later_response}",
                earlier_response = describe_response(other),
                later_response = describe_response(call),
            );
            let proof = Proof::went_back(other, call, &missing);
            let finding = ProvenFinding::new(key, sentence, [other, *call], proof);
            return Some(finding.into_anomaly("replica-went-back"));
        }
    }
    None
}

impl<'a> NodeObservations<'a> {
    fn record_read(&mut self, call: &'a Call, state: &ReplicaObservation<'a>) {
        for element in state.elements() {
            self.elements.entry(element).or_insert(call);
        }
        if let ReplicaObservation::Count(count) = state
            && self.count.is_none_or(|(most, _)| most < *count)
        {
            self.count = Some((*count, call));
        }
    }

    /// Finds an element or count that this node returned earlier but that `state` lacks. Returns
    /// the earlier read and the missing value.
    fn find_missing_part(&self, state: &ReplicaObservation<'a>) -> Option<(&'a Call, Scalar)> {
        match state {
            ReplicaObservation::Count(count) => {
                let (most, call) = self.count.filter(|(most, _)| most > count)?;
                Some((call, most.into()))
            }
            _ => {
                let elements = state.elements();
                let kept = elements.iter().filter(|e| self.elements.contains_key(*e));
                // Fast path: count the elements of this read that the node has returned before. If
                // that equals the number of all elements that it has ever returned, none is
                // missing, because `elements` has no duplicates.
                if kept.count() == self.elements.len() {
                    return None;
                }
                let lacks = |e: &&&Scalar| elements.binary_search(e).is_err();
                let missing = self.elements.keys().filter(lacks).min()?;
                Some((self.elements.get(missing)?, (*missing).clone()))
            }
        }
    }
}
