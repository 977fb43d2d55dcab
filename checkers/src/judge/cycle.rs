//! Extracts the dependency cycle of a proof, for drawing in reports.

use tribunal_results::verdict::cycle::{Cycle, DependencyEdge, Kind};
use tribunal_results::verdict::proof::{Contradiction, Fact, FactKind, ProvenAnomaly};
use tribunal_results::{Call, Operation, RunRecord, Scalar};

use crate::graph::{Edge, Graph};
use crate::judge::verify::CallAccesses;

/// Extracts the dependency cycle from an anomaly's proof. Returns `None` if the proof is not a
/// cycle of transactions.
pub(super) fn cycle_for_report(record: &RunRecord, proven: &ProvenAnomaly) -> Option<Cycle> {
    let proof = proven.proof.as_ref()?;
    let call = |event: u64| record.history.call_at(event);
    let mut calls = proven.calls.iter().filter_map(|event| call(*event));
    let has_transactions = calls.any(|call| matches!(call.operation, Operation::Txn { .. }));
    if proof.contradiction != Contradiction::Cycle || !has_transactions {
        return None;
    }
    let node = |event: u64| proven.calls.iter().position(|call| *call == event);
    let edges = proof.facts.iter().enumerate().map(|(at, fact)| {
        let [from, to, ..] = fact.calls[..] else {
            return None;
        };
        Some(Edge::new(node(from)? as u32, node(to)? as u32, at))
    });
    let edges: Vec<Edge<usize>> = edges.collect::<Option<_>>()?;
    // The last fact closes the cycle.
    let last = *edges.last()?;
    let graph = Graph::new(proven.calls.len() as u32, edges.iter().copied());
    let mut steps = graph.shortest_path(last.to, last.from, |_| true)?;
    steps.push(last);
    // Start the drawing at the call that was invoked first.
    let first = steps.iter().enumerate().min_by_key(|(_, step)| step.from)?;
    let first = first.0;
    steps.rotate_left(first);
    let node_call = |node: u32| call(*proven.calls.get(node as usize)?);
    let edge = |step: Edge<usize>| {
        let fact = proof.facts.get(step.reason)?;
        to_dependency_edge(fact, node_call(step.from)?, node_call(step.to)?)
    };
    let edges = steps.into_iter().map(edge).collect::<Option<_>>()?;
    Some(Cycle::of(proven, edges))
}

/// Converts a fact to a dependency edge between two transactions, if it is one.
fn to_dependency_edge(fact: &Fact, from: &Call, to: &Call) -> Option<DependencyEdge> {
    let accesses = CallAccesses::new(from);
    let is_writer = fact
        .key
        .as_ref()
        .is_some_and(|key| accesses.last_write(key).is_some());
    let kind = match fact.fact {
        FactKind::SameClient => Kind::Process,
        FactKind::RealTime => Kind::Realtime,
        FactKind::ReadFrom => Kind::Wr,
        // If the reader also wrote the key, the edge is drawn as a write dependency.
        FactKind::Missed if !is_writer => Kind::Rw,
        FactKind::Missed | FactKind::Replaced | FactKind::Overwritten => Kind::Ww,
        _ => return None,
    };
    let old_value = |key: &Scalar| match kind {
        Kind::Rw => accesses.reads_of_key(key).next()?.seen.last().cloned(),
        _ => accesses.last_write(key).cloned(),
    };
    let values = fact.values.iter().cloned().map(Some);
    Some(DependencyEdge {
        from: from.event(),
        to: to.event(),
        kind,
        key: fact.key.clone(),
        values: match (&fact.key, fact.values.len()) {
            (Some(key), 1) if kind != Kind::Wr => {
                [old_value(key)].into_iter().chain(values).collect()
            }
            _ => values.collect(),
        },
    })
}
