//! Describes bad patterns, and collects the calls that prove them.

use std::collections::BTreeSet;

use tribunal_results::Scalar;

use super::edges::{PrecedenceGraph, PrecedenceReason};
use super::{DifferentiatedHistory, OpId, OperationRole};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::{call_with_result, describe_result};

/// Limits the size of an anomaly: it lists the calls that justify an inferred edge for at most this
/// many edges.
const INFERRED_MAX: usize = 24;

pub(crate) type KeyedFinding<'a> = (Option<Scalar>, AnomalyFinding<'a>);

pub(crate) struct WitnessBuilder<'s, 'a> {
    sessions: &'s DifferentiatedHistory<'a>,
    calls: BTreeSet<OpId>,
    /// The indices of the inferred edges whose justifying calls have already been collected.
    shown: BTreeSet<usize>,
}

impl<'s, 'a> WitnessBuilder<'s, 'a> {
    pub(crate) const fn new(sessions: &'s DifferentiatedHistory<'a>) -> Self {
        Self {
            sessions,
            calls: BTreeSet::new(),
            shown: BTreeSet::new(),
        }
    }

    /// Collects the calls that justify each edge of `path`. For consecutive session-order edges,
    /// only the first and the last operation are collected.
    pub(crate) fn add_path(&mut self, order: &PrecedenceGraph<'_>, path: &[usize]) {
        let is_cross_session = |at: usize| {
            let edge = path.get(at).map(|edge| order.edge(*edge));
            edge.is_none_or(|edge| edge.reason != PrecedenceReason::Session)
        };
        for (at, &number) in path.iter().enumerate() {
            let edge = order.edge(number);
            if at == 0 || is_cross_session(at) || is_cross_session(at - 1) {
                self.calls.insert(edge.from);
            }
            if is_cross_session(at) || is_cross_session(at + 1) {
                self.calls.insert(edge.to);
            }
            match &edge.reason {
                PrecedenceReason::Session | PrecedenceReason::ReadsFrom => {}
                PrecedenceReason::Follows(read) => self.add_operations(&[*read]),
                PrecedenceReason::Inferred { by, path } => {
                    self.add_operations(&[*by]);
                    self.add_operations(path);
                    // Justify the edge by a path over earlier edges only, so that the proof is not
                    // circular.
                    if path.is_empty()
                        && self.shown.len() < INFERRED_MAX
                        && self.shown.insert(number)
                        && let Some(path) = order.shortest_path(edge.from, *by, number)
                    {
                        self.add_path(order, &path);
                    }
                }
            }
        }
    }

    pub(crate) fn add_operations(&mut self, ops: &[OpId]) {
        self.calls.extend(ops);
    }

    /// Builds the finding from the collected calls. Its key is that of the operation `key_op`.
    pub(crate) fn into_finding(
        self,
        name: &'static str,
        sentence: String,
        key_op: OpId,
    ) -> KeyedFinding<'a> {
        let call = |op: &OpId| self.sessions.ops[*op].call;
        let contradiction = AnomalyFinding {
            name,
            sentence,
            calls: self.calls.iter().map(call).collect(),
            remarks: Vec::new(),
        };
        (register_key(self.sessions, key_op), contradiction)
    }
}

pub(crate) fn register_key(sessions: &DifferentiatedHistory<'_>, op: OpId) -> Option<Scalar> {
    use tribunal_results::Operation;
    match &sessions.ops[op].call.operation {
        Operation::Read { key } | Operation::Write { key, .. } => Some(key.clone()),
        _ => None,
    }
}

/// Describes a cycle of ordering edges as an anomaly. If possible, the sentence is about a read in
/// the cycle whose result contradicts the other edges.
pub(crate) fn describe_cycle<'a>(
    sessions: &DifferentiatedHistory<'a>,
    order: &PrecedenceGraph<'_>,
    cycle: &[usize],
    name: &'static str,
) -> KeyedFinding<'a> {
    let mut witness = WitnessBuilder::new(sessions);
    witness.add_path(order, cycle);
    let source = |edge: &usize| order.edge(*edge).from;
    let is_write = |op: &OpId| sessions.ops[*op].role == OperationRole::Write;
    let first = cycle.iter().map(source).find(is_write);
    let about = first.or_else(|| cycle.first().map(source)).unwrap_or(0);
    // Describe the cycle by one of its reads if it has any, because a wrong read is the easiest
    // evidence to understand.
    let seen = cycle.iter().rev().find_map(|edge| {
        let edge = order.edge(*edge);
        match edge.reason {
            PrecedenceReason::Inferred { by, .. } => Some((by, Some(edge.from))),
            PrecedenceReason::ReadsFrom => Some((edge.to, None)),
            _ => None,
        }
    });
    let call = |op: OpId| sessions.ops[op].call;
    let sentence = match seen {
        // The two writes may be concurrent: only the rest of the cycle orders them.
        Some((read, Some(write))) => format!(
            "{read_result}, although {other_write} precedes that read and must be ordered after \
             the write of that value",
            read_result = describe_result(call(read)),
            other_write = call_with_result(call(write)),
        ),
        Some((read, None)) => format!(
            "{read_result}, although the write of that value came after the read",
            read_result = describe_result(call(read)),
        ),
        None => format!(
            "cycle: {operation} would have to precede itself",
            operation = call_with_result(call(about)),
        ),
    };
    witness.into_finding(name, sentence, about)
}

/// Describes a read that returned the initial value although a write of that key precedes it.
/// `path` holds the edges that lead from the write to the read.
pub(crate) fn describe_initial_read<'a>(
    sessions: &DifferentiatedHistory<'a>,
    order: &PrecedenceGraph<'_>,
    path: &[usize],
    (write, read): (OpId, OpId),
    name: &'static str,
) -> KeyedFinding<'a> {
    let mut witness = WitnessBuilder::new(sessions);
    witness.add_path(order, path);
    witness.add_operations(&[write, read]);
    let sentence = missed_write_sentence(sessions, write, read);
    witness.into_finding(name, sentence, read)
}

pub(crate) fn missed_write_sentence(
    sessions: &DifferentiatedHistory<'_>,
    write: OpId,
    read: OpId,
) -> String {
    format!(
        "{read_result}, although {missed_write} precedes that read",
        read_result = describe_result(sessions.ops[read].call),
        missed_write = call_with_result(sessions.ops[write].call),
    )
}
