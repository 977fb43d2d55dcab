//! Causal consistency, weak and convergent.
//!
//! *Causal order* is the order of the sessions and of writes before their readers, closed
//! transitively. A read must not return what was overwritten in its causal past (weak: CC); and
//! one order of all writes must explain every read so (convergent: CCv).

use super::edges::{PrecedenceEdges, PrecedenceGraph, PrecedenceReason};
use super::verdict::{BadPatterns, BudgetExhausted, BudgetMeter};
use super::witness::{self, KeyedFinding, WitnessBuilder};
use super::{DifferentiatedHistory, OpId, OperationRole};
use crate::findings::explain::{done, whose};
use crate::graph::SessionClocks;

/// So many sessions of two clocks are compared at once.
const LANES: usize = 8;

/// The bad patterns of weak causal consistency.
///
/// # Errors
/// If the budget runs out.
pub(crate) fn causal<'a>(
    sessions: &DifferentiatedHistory<'a>,
    meter: &mut BudgetMeter,
) -> Result<BadPatterns<'a>, BudgetExhausted> {
    weak(sessions, &PrecedenceEdges::causal(sessions), meter).map(|(found, _)| found)
}

/// The bad patterns of causal convergence: those of the weak form, and a cycle of causal order
/// with the order of writes that reads decided.
///
/// # Errors
/// If the budget runs out.
pub(crate) fn convergent<'a>(
    sessions: &DifferentiatedHistory<'a>,
    meter: &mut BudgetMeter,
) -> Result<BadPatterns<'a>, BudgetExhausted> {
    let mut edges = PrecedenceEdges::causal(sessions);
    let (mut found, past) = weak(sessions, &edges, meter)?;
    let Some(past) = past.filter(|_| found.is_empty()) else {
        return Ok(found);
    };
    for (read, _, source) in sessions.reads() {
        meter.spend(sessions.lines_of(sessions.ops[read].key).len())?;
        let Some(source) = source else { continue };
        for newer in past.last_writes(read) {
            if newer != source && !past.has(newer, source) {
                let path = Vec::new();
                edges.add(newer, source, PrecedenceReason::Inferred { by: read, path });
            }
        }
    }
    meter.spend(edges.len())?;
    let order = PrecedenceGraph::new(&edges);
    if let Err(cycle) = order.topological() {
        found.add(|| witness::cycle(sessions, &order, &cycle, "cyclic-conflict"));
    }
    Ok(found)
}

struct CausalPast<'s, 'a> {
    sessions: &'s DifferentiatedHistory<'a>,
    clocks: SessionClocks,
}

impl<'s, 'a> CausalPast<'s, 'a> {
    /// By a topological order of all operations.
    fn new(sessions: &'s DifferentiatedHistory<'a>, order: &[u32]) -> Self {
        let (ops, width) = (sessions.ops.len(), sessions.sessions.len());
        let mut clocks = SessionClocks::new(ops, width, ops);
        let mut now = vec![0; width];
        for &id in order {
            let op = &sessions.ops[id as usize];
            now.fill(0);
            if let Some(before) = op.place.checked_sub(1) {
                clocks.join(sessions.sessions[op.session][before] as u32, &mut now);
            }
            if let OperationRole::Read(Some(source)) = op.role {
                clocks.join(source as u32, &mut now);
            }
            now[op.session] = op.place as u32 + 1;
            clocks.keep(id, &now);
        }
        Self { sessions, clocks }
    }

    /// How many operations of the session lie behind the operation, itself included.
    fn of_session(&self, op: OpId, session: usize) -> usize {
        self.clocks.of(op as u32)[session] as usize
    }

    fn has(&self, earlier: OpId, later: OpId) -> bool {
        let op = &self.sessions.ops[earlier];
        earlier != later && self.of_session(later, op.session) > op.place
    }

    /// The last write of each session to the read's key that lies behind the read.
    fn last_writes(&self, read: OpId) -> impl Iterator<Item = OpId> {
        let ops = &self.sessions.ops;
        let lines = self.sessions.lines_of(ops[read].key).iter();
        // As a call of its own, this makes the whole check a third slower.
        lines.filter_map(
            #[inline(always)]
            move |line| {
                let behind = self.of_session(read, line.session);
                let before = |write: &OpId| ops[*write].place < behind;
                let count = line.writes.partition_point(before);
                line.writes.get(count.checked_sub(1)?).copied()
            },
        )
    }
}

/// The patterns of the weak form, and the clocks of causal order if it is one.
fn weak<'s, 'a>(
    sessions: &'s DifferentiatedHistory<'a>,
    edges: &PrecedenceEdges,
    meter: &mut BudgetMeter,
) -> Result<(BadPatterns<'a>, Option<CausalPast<'s, 'a>>), BudgetExhausted> {
    let mut found = BadPatterns::default();
    let width = sessions.sessions.len();
    meter.hold((sessions.ops.len() * width * size_of::<u32>()) as u64)?;
    meter.spend(edges.len() * width.div_ceil(LANES))?;
    let order = PrecedenceGraph::new(edges);
    let past = match order.topological() {
        Ok(ops) => CausalPast::new(sessions, &ops),
        Err(cycle) => {
            found.add(|| witness::cycle(sessions, &order, &cycle, "cyclic-causality"));
            return Ok((found, None));
        }
    };
    for (read, _, source) in sessions.reads() {
        meter.spend(sessions.lines_of(sessions.ops[read].key).len())?;
        let overwrites = |newer: &OpId| source.is_none_or(|source| past.has(source, *newer));
        let newer = past.last_writes(read).find(overwrites);
        let Some(newer) = newer else { continue };
        meter.spend(edges.len())?;
        found.add(|| match source {
            Some(source) => overwritten(sessions, &order, (source, newer, read)),
            None => {
                let path = order.path(newer, read, usize::MAX).unwrap_or_default();
                let name = "write-co-init-read";
                witness::nothing(sessions, &order, &path, (newer, read), name)
            }
        });
    }
    Ok((found, Some(past)))
}

fn overwritten<'a>(
    sessions: &DifferentiatedHistory<'a>,
    order: &PrecedenceGraph<'_>,
    (old, new, read): (OpId, OpId, OpId),
) -> KeyedFinding<'a> {
    let mut witness = WitnessBuilder::new(sessions);
    for (from, to) in [(old, new), (new, read)] {
        if let Some(path) = order.path(from, to, usize::MAX) {
            witness.follow(order, &path);
        }
    }
    witness.add(&[old, new, read]);
    let sentence = format!(
        "{}, although {} came before that and had overwritten the value",
        done(sessions.ops[read].call),
        whose(sessions.ops[new].call)
    );
    witness.end("write-co-read", sentence, read)
}
