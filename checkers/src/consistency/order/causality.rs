//! Weak causal consistency (CC) and causal convergence (CCv).
//!
//! *Causal order* is the transitive closure of session order and reads-from. CC requires that no
//! read returns a value that was overwritten in its causal past. CCv also requires a single order
//! of all writes in which each read returns the last write of its causal past.

use super::edges::{PrecedenceEdges, PrecedenceGraph, PrecedenceReason};
use super::verdict::{BadPatterns, BudgetExhausted, BudgetMeter};
use super::witness::{self, KeyedFinding, WitnessBuilder};
use super::{DifferentiatedHistory, OpId, OperationRole};
use crate::findings::explain::{call_with_result, describe_result};
use crate::graph::SessionClocks;

/// The number of vector clock entries whose merge is charged as one step of the budget. The CPU
/// merges several entries at a time.
const CLOCK_ENTRIES_PER_STEP: usize = 8;

/// Finds the bad patterns of weak causal consistency.
///
/// # Errors
/// If the budget runs out.
pub(crate) fn check_causal<'a>(
    sessions: &DifferentiatedHistory<'a>,
    meter: &mut BudgetMeter,
) -> Result<BadPatterns<'a>, BudgetExhausted> {
    find_causal_patterns(
        sessions,
        &PrecedenceEdges::from_causal_order(sessions),
        meter,
    )
    .map(|(patterns, _)| patterns)
}

/// Finds the bad patterns of causal convergence: those of CC, and a cycle in the union of causal
/// order and the order of writes that the reads imply.
///
/// # Errors
/// If the budget runs out.
pub(crate) fn check_causal_convergence<'a>(
    sessions: &DifferentiatedHistory<'a>,
    meter: &mut BudgetMeter,
) -> Result<BadPatterns<'a>, BudgetExhausted> {
    let mut edges = PrecedenceEdges::from_causal_order(sessions);
    let (mut found, past) = find_causal_patterns(sessions, &edges, meter)?;
    // CCv implies CC, so a violation of CC already decides the result.
    let Some(past) = past.filter(|_| found.is_empty()) else {
        return Ok(found);
    };
    // Add the conflict edges of Bouajjani et al. A read returned the write `source`, so every other
    // write of that key in the read's causal past must precede `source`. An edge from the last such
    // write of each session suffices, because session order covers the earlier ones.
    for (read, _, source) in sessions.reads() {
        meter.spend_steps(sessions.writes_by_session(sessions.ops[read].key).len())?;
        let Some(source) = source else { continue };
        for other in past.last_preceding_writes(read) {
            if other != source && !past.precedes(other, source) {
                let path = Vec::new();
                edges.add(other, source, PrecedenceReason::Inferred { by: read, path });
            }
        }
    }
    meter.spend_steps(edges.len())?;
    let order = PrecedenceGraph::new(&edges);
    if let Err(cycle) = order.topological_order() {
        found.add(|| describe_conflict_cycle(sessions, &order, &cycle));
    }
    Ok(found)
}

/// Describes a cycle with conflict edges in a history that satisfies CC. The two writes of such an
/// edge are concurrent: had the returned one preceded the other, the read would violate CC.
fn describe_conflict_cycle<'a>(
    sessions: &DifferentiatedHistory<'a>,
    order: &PrecedenceGraph<'_>,
    cycle: &[usize],
) -> KeyedFinding<'a> {
    let (key, mut finding) = witness::describe_cycle(sessions, order, cycle, "cyclic-conflict");
    let call = |op: OpId| sessions.ops[op].call;
    for edge in cycle.iter().map(|edge| order.edge(*edge)) {
        if let PrecedenceReason::Inferred { by, .. } = edge.reason {
            finding.sentence = format!(
                "no single order of all writes explains the reads: {read_result}, which puts that \
                 value after the concurrent {other_write} (`convergence: false` checks causal \
                 order alone)",
                read_result = describe_result(call(by)),
                other_write = call(edge.from).operation,
            );
        }
    }
    finding.remarks.push(
        "The reads respect causal order. If the store promises no more, use `workload: { type: \
         causal, convergence: false }`, or `tribunal check --model causal`."
            .into(),
    );
    (key, finding)
}

/// A vector clock for each operation, which answers causal-order queries in constant time.
struct CausalPast<'s, 'a> {
    sessions: &'s DifferentiatedHistory<'a>,
    clocks: SessionClocks,
}

impl<'s, 'a> CausalPast<'s, 'a> {
    /// Computes the clocks. `order` must be a topological order of all operations.
    fn new(sessions: &'s DifferentiatedHistory<'a>, order: &[u32]) -> Self {
        let (ops, width) = (sessions.ops.len(), sessions.sessions.len());
        let mut clocks = SessionClocks::new(ops, width, ops);
        let mut clock = vec![0; width];
        for &id in order {
            let op = &sessions.ops[id as usize];
            clock.fill(0);
            // The causal past of an operation is the union of two others: that of the previous
            // operation in its session and, for a read, that of the write whose value it returned.
            if let Some(before) = op.place.checked_sub(1) {
                clocks.merge_into(sessions.sessions[op.session][before] as u32, &mut clock);
            }
            if let OperationRole::Read(Some(source)) = op.role {
                clocks.merge_into(source as u32, &mut clock);
            }
            clock[op.session] = op.place as u32 + 1;
            clocks.store_clock(id, &clock);
        }
        Self { sessions, clocks }
    }

    /// The number of operations of `session` in the causal past of `op`, including `op` itself.
    fn causal_prefix_len(&self, op: OpId, session: usize) -> usize {
        self.clocks.node_clock(op as u32)[session] as usize
    }

    fn precedes(&self, earlier: OpId, later: OpId) -> bool {
        let op = &self.sessions.ops[earlier];
        earlier != later && self.causal_prefix_len(later, op.session) > op.place
    }

    /// Yields, for each session, its last write to the key of `read` that lies in the causal past
    /// of `read`.
    fn last_preceding_writes(&self, read: OpId) -> impl Iterator<Item = OpId> {
        let ops = &self.sessions.ops;
        let lines = self.sessions.writes_by_session(ops[read].key).iter();
        // If this closure is not inlined, the whole check is a third slower.
        lines.filter_map(
            #[inline(always)]
            move |line| {
                let prefix_len = self.causal_prefix_len(read, line.session);
                let before = |write: &OpId| ops[*write].place < prefix_len;
                let count = line.writes.partition_point(before);
                line.writes.get(count.checked_sub(1)?).copied()
            },
        )
    }
}

/// Finds the bad patterns of CC. Also returns the causal past, unless causal order has a cycle.
fn find_causal_patterns<'s, 'a>(
    sessions: &'s DifferentiatedHistory<'a>,
    edges: &PrecedenceEdges,
    meter: &mut BudgetMeter,
) -> Result<(BadPatterns<'a>, Option<CausalPast<'s, 'a>>), BudgetExhausted> {
    let mut patterns = BadPatterns::default();
    let width = sessions.sessions.len();
    // The clocks dominate the memory: one entry per operation and session.
    meter.check_memory((sessions.ops.len() * width * size_of::<u32>()) as u64)?;
    meter.spend_steps(edges.len() * width.div_ceil(CLOCK_ENTRIES_PER_STEP))?;
    let order = PrecedenceGraph::new(edges);
    let past = match order.topological_order() {
        Ok(ops) => CausalPast::new(sessions, &ops),
        Err(cycle) => {
            patterns.add(|| witness::describe_cycle(sessions, &order, &cycle, "cyclic-causality"));
            return Ok((patterns, None));
        }
    };
    for (read, _, source) in sessions.reads() {
        meter.spend_steps(sessions.writes_by_session(sessions.ops[read].key).len())?;
        // Test whether a write overwrote `source`, the write that the read returned. Only the last
        // write of each session is tested: if an earlier one causally follows `source`, so does the
        // last. If the read returned the initial value, every write counts as overwriting it.
        let overwrites = |newer: &OpId| source.is_none_or(|source| past.precedes(source, *newer));
        let newer = past.last_preceding_writes(read).find(overwrites);
        let Some(newer) = newer else { continue };
        meter.spend_steps(edges.len())?;
        patterns.add(|| match source {
            Some(source) => describe_overwritten_read(sessions, &order, (source, newer, read)),
            None => {
                let path = order
                    .shortest_path(newer, read, usize::MAX)
                    .unwrap_or_default();
                let name = "write-co-init-read";
                witness::describe_initial_read(sessions, &order, &path, (newer, read), name)
            }
        });
    }
    Ok((patterns, Some(past)))
}

fn describe_overwritten_read<'a>(
    sessions: &DifferentiatedHistory<'a>,
    order: &PrecedenceGraph<'_>,
    (old, new, read): (OpId, OpId, OpId),
) -> KeyedFinding<'a> {
    let mut witness = WitnessBuilder::new(sessions);
    for (from, to) in [(old, new), (new, read)] {
        if let Some(path) = order.shortest_path(from, to, usize::MAX) {
            witness.add_path(order, &path);
        }
    }
    witness.add_operations(&[old, new, read]);
    let sentence = format!(
        "{read_result}, although {newer_write} precedes that read and had overwritten the value",
        read_result = describe_result(sessions.ops[read].call),
        newer_write = call_with_result(sessions.ops[new].call),
    );
    witness.into_finding("write-co-read", sentence, read)
}
