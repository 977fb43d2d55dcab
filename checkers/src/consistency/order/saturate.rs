//! Causal memory and PRAM: each session needs its own order of the operations that it observed.
//!
//! The check handles one session at a time, and adds ordering edges by this rule: if a write A
//! precedes one of the session's reads, and that read returned write B of the same key, then A
//! precedes B. The rule is applied until it yields no new edge. Because the session's reads are
//! totally ordered, no other ordering is forced. So the session is consistent unless the edges form
//! a cycle, or a write precedes a read of the initial value.

use rustc_hash::FxHashSet;

use super::causality::check_causal;
use super::edges::{PrecedenceEdges, PrecedenceGraph, PrecedenceReason};
use super::guarantee::session_reads;
use super::verdict::{BadPatterns, BudgetExhausted, BudgetMeter};
use super::{DifferentiatedHistory, OpId, OperationRole, witness};

/// Finds the violations (*bad patterns*) of causal memory. It first checks weak causal consistency.
/// Then, for each session, it extends causal order by the edges that the session's reads imply.
///
/// # Errors
/// If the budget runs out.
pub(crate) fn check_causal_memory<'a>(
    sessions: &DifferentiatedHistory<'a>,
    meter: &mut BudgetMeter,
) -> Result<BadPatterns<'a>, BudgetExhausted> {
    let mut patterns = check_causal(sessions, meter)?;
    // Causal memory implies CC, whose violations are cheaper to find.
    if patterns.is_empty() {
        let mut edges = PrecedenceEdges::from_causal_order(sessions);
        for session in 0..sessions.sessions.len() {
            saturate_session(sessions, &mut edges, session, meter, &mut patterns)?;
        }
    }
    Ok(patterns)
}

/// Finds the violations (*bad patterns*) of PRAM. For each session, it extends session order by the
/// edges that this session's reads imply. The reads of other sessions add no constraints.
///
/// # Errors
/// If the budget runs out.
pub(crate) fn check_pram<'a>(
    sessions: &DifferentiatedHistory<'a>,
    meter: &mut BudgetMeter,
) -> Result<BadPatterns<'a>, BudgetExhausted> {
    let mut patterns = BadPatterns::default();
    let mut edges = PrecedenceEdges::from_session_order(sessions);
    let base = edges.len();
    for (session, ops) in sessions.sessions.iter().enumerate() {
        for &read in ops {
            if let OperationRole::Read(Some(source)) = sessions.ops[read].role {
                edges.add(source, read, PrecedenceReason::ReadsFrom);
            }
        }
        saturate_session(sessions, &mut edges, session, meter, &mut patterns)?;
        edges.truncate(base);
    }
    Ok(patterns)
}

/// Infers ordering edges from the reads of one session until no new edge follows, and adds the
/// first violation found to `patterns`. Removes the inferred edges from `edges` before it returns.
fn saturate_session<'a>(
    sessions: &DifferentiatedHistory<'a>,
    edges: &mut PrecedenceEdges,
    session: usize,
    meter: &mut BudgetMeter,
    patterns: &mut BadPatterns<'a>,
) -> Result<(), BudgetExhausted> {
    let base = edges.len();
    let reads: Vec<(OpId, Option<OpId>)> = session_reads(sessions, session).collect();
    let mut inferred_pairs: FxHashSet<(OpId, OpId)> = FxHashSet::default();
    let mut has_changed = !reads.is_empty();
    // New edges can put more writes before a read, so repeat until a round infers nothing.
    while has_changed {
        meter.spend_steps(edges.len() + sessions.ops.len())?;
        let order = PrecedenceGraph::new(edges);
        let reach = match order.topological_order() {
            Ok(ops) => first_reached_positions(sessions, &order, session, &ops),
            Err(cycle) => {
                patterns.add(|| {
                    witness::describe_cycle(sessions, &order, &cycle, "cyclic-happens-before")
                });
                break;
            }
        };
        let mut inferred = Vec::new();
        for &(read, source) in &reads {
            let newer = last_preceding_writes(sessions, &reach, read, meter)?;
            // A read of the initial value must not follow any write of its key.
            let Some(source) = source else {
                if let Some(&write) = newer.first() {
                    let path = order
                        .shortest_path(write, read, usize::MAX)
                        .unwrap_or_default();
                    let name = "write-hb-init-read";
                    patterns.add(|| {
                        witness::describe_initial_read(sessions, &order, &path, (write, read), name)
                    });
                    edges.truncate(base);
                    return Ok(());
                }
                continue;
            };
            for newer in newer {
                if newer != source && inferred_pairs.insert((newer, source)) {
                    inferred.push((newer, source, read));
                }
            }
        }
        has_changed = !inferred.is_empty();
        for (newer, source, by) in inferred {
            let path = Vec::new();
            edges.add(newer, source, PrecedenceReason::Inferred { by, path });
        }
    }
    edges.truncate(base);
    Ok(())
}

/// Maps each operation to the position of the first operation of `session` that it precedes in the
/// graph. It then also precedes all later operations of that session. An operation of `session`
/// maps to its own position, and one that precedes nothing in `session` maps to `usize::MAX`.
fn first_reached_positions(
    sessions: &DifferentiatedHistory<'_>,
    order: &PrecedenceGraph<'_>,
    session: usize,
    ops: &[u32],
) -> Vec<usize> {
    let mut reach = vec![usize::MAX; sessions.ops.len()];
    // In reverse topological order, all successors of an operation are done first.
    for op in ops.iter().rev().map(|op| *op as OpId) {
        let own = &sessions.ops[op];
        reach[op] = if own.session == session {
            own.place
        } else {
            let after = order.successors(op).map(|to| reach[to]).min();
            after.unwrap_or(usize::MAX)
        };
    }
    reach
}

/// Returns, for each session, its last write to the key of `read` that precedes `read`. `reach` is
/// the result of [`first_reached_positions`].
fn last_preceding_writes(
    sessions: &DifferentiatedHistory<'_>,
    reach: &[usize],
    read: OpId,
    meter: &mut BudgetMeter,
) -> Result<Vec<OpId>, BudgetExhausted> {
    let read = &sessions.ops[read];
    let lines = sessions.writes_by_session(read.key);
    meter.spend_steps(lines.len())?;
    let last = |line: &super::SessionWrites| {
        // A write precedes everything that later writes of its session precede. So `reach` never
        // decreases along a session's writes, and a binary search is valid.
        let before = |write: &OpId| reach[*write] < read.place;
        let count = line.writes.partition_point(before);
        line.writes.get(count.checked_sub(1)?).copied()
    };
    Ok(lines.iter().filter_map(last).collect())
}
