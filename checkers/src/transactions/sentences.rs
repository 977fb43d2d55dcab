//! Describes dependency cycles in words, by stating which writes each transaction saw or missed.

use tribunal_results::Call;

use crate::findings::explain::call_name;
use crate::graph::Edge;
use crate::history::normal::{MicroOpKind, TransactionHistory};
use crate::transactions::dependencies::DependencySet;

/// The maximum number of edges in a cycle that is described edge by edge. For longer cycles, only
/// the names of the transactions are listed.
const STEPS_MAX: usize = 4;

/// An edge of a cycle, and the object that causes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct CycleStep {
    pub(super) edge: Edge<DependencySet>,
    pub(super) key: Option<u32>,
}

/// Describes a cycle in one sentence, which names the transactions and then explains each edge.
/// Returns `None` if the cycle has more than [`STEPS_MAX`] edges.
///
/// For example: `p1's txn at 1 s and p2's txn at 2 s: p1 missed p2's append to x, and p2 missed
/// p1's append to y`.
pub(super) fn describe_cycle(txns: &TransactionHistory<'_>, steps: &[CycleStep]) -> Option<String> {
    if steps.len() > STEPS_MAX {
        return None;
    }
    let call = |txn: u32| txns.call(txn);
    let calls: Vec<&Call> = steps
        .iter()
        .filter_map(|step| call(step.edge.from))
        .collect();
    let names: Vec<String> = calls.iter().map(|call| call_name(call)).collect();
    // Refer to a transaction by its process, such as `p1`. If that process ran several transactions
    // of the cycle, use its position instead, such as "the first".
    let short_name = |txn: u32| {
        let own = call(txn)?;
        let is_only = calls
            .iter()
            .filter(|call| call.process == own.process)
            .count()
            == 1;
        let position = steps.iter().position(|step| step.edge.from == txn)?;
        let ordinals = ["the first", "the second", "the third", "the fourth"];
        Some(match is_only {
            true => format!("p{}", own.process),
            false => (*ordinals.get(position)?).to_owned(),
        })
    };
    let clause = |step: &CycleStep| {
        let Edge { from, to, reason } = step.edge;
        let (one, other) = (short_name(from)?, short_name(to)?);
        if reason.intersects(DependencySet::OF_PROCESS) && step.key.is_none() {
            return Some(format!("{one} came before {other} on the same client"));
        }
        if reason.intersects(DependencySet::OF_REALTIME) && step.key.is_none() {
            return Some(format!("{one} had completed before {other} was invoked"));
        }
        let key = step.key?;
        Some(if reason.intersects(DependencySet::WR) {
            format!("{other} saw {}", describe_change(txns, (from, &one), key)?)
        } else if reason.intersects(DependencySet::RW) {
            format!("{one} missed {}", describe_change(txns, (to, &other), key)?)
        } else {
            let object = object_name(txns, key)?;
            format!("{other} wrote to {object} after {one} did")
        })
    };
    let clauses: Vec<String> = steps.iter().map(clause).collect::<Option<_>>()?;
    let (last, others) = clauses.split_last()?;
    let (transactions, others) = (names.join(" and "), others.join(", "));
    Some(format!("{transactions}: {others}, and {last}"))
}

fn object_name(txns: &TransactionHistory<'_>, key: u32) -> Option<String> {
    Some(match txns.table_row(key) {
        Some((class, row)) => format!("row {row} of class {class}"),
        None => txns.key(key)?.to_string(),
    })
}

/// Describes a transaction's change to an object, such as `p1's append to x`.
fn describe_change(
    txns: &TransactionHistory<'_>,
    (txn, writer): (u32, &str),
    key: u32,
) -> Option<String> {
    let mut steps = txns.steps(txn).rev();
    let last = steps.find(|step| step.key == key && step.value_after_write().is_some())?;
    let object = object_name(txns, key)?;
    Some(
        match (last.did, txns.has_table_rows(), last.value_after_write()?) {
            (_, true, Some(_)) => format!("{writer}'s {object}"),
            (_, true, None) => format!("{writer}'s deletion of {object}"),
            (MicroOpKind::Appended, ..) => format!("{writer}'s append to {object}"),
            _ => format!("{writer}'s write to {object}"),
        },
    )
}
