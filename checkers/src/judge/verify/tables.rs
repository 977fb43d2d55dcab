//! Transactions on tables: all orders of a few.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::verdict::proof::Proof;
use tribunal_results::{
    Answer, Call, MicroOp, Operation, Outcome, ReadObservation, Scalar, TableStep,
};

use super::serial::{CALLS_MAX, RegisterValues, impossible};
use super::{AnomalyClaim, PreservedOrder, VerificationError, ensure};

/// What serializable transactions show never, and snapshots may.
const OF_SERIAL_ORDERS: [&str; 3] = ["G2-item", "G2", "not-serializable"];

type TableRow<'a> = (&'a Scalar, &'a Scalar);

pub(super) fn is_of_tables(call: &Call) -> bool {
    matches!(call.operation, Operation::TableTxn { .. })
}

fn steps(call: &Call) -> &[TableStep] {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_)) => &[],
        (Operation::TableTxn { .. }, Outcome::Ok(Answer::TableTxn(steps)))
        | (Operation::TableTxn { steps }, _) => steps,
        _ => &[],
    }
}

/// The rows that a call was to change, and whether it was to leave them there.
fn changed(call: &Call) -> BTreeMap<TableRow<'_>, bool> {
    let steps = match &call.operation {
        Operation::TableTxn { steps } => steps.as_slice(),
        _ => &[],
    };
    let changed = steps.iter().filter_map(|step| match step {
        TableStep::Insert { class, row } => Some(((class, row), true)),
        TableStep::Delete { class, row } => Some(((class, row), false)),
        TableStep::Select { .. } => None,
    });
    changed.collect()
}

/// The rows that a call found.
fn found(call: &Call) -> impl Iterator<Item = TableRow<'_>> {
    let selects = steps(call).iter().filter_map(|step| match step {
        TableStep::Select {
            class,
            rows: Some(rows),
        } => Some((class, rows)),
        _ => None,
    });
    selects.flat_map(|(class, rows)| rows.iter().map(move |row| (class, row)))
}

/// Derives that no order of the transactions explains what they found.
///
/// # Errors
/// There is one, or there are too many to try.
pub(super) fn contradiction(
    claim: &AnomalyClaim<'_>,
    kind: &str,
    kept: PreservedOrder,
) -> Result<Proof, VerificationError> {
    claim.at_most(CALLS_MAX)?;
    let has_writer = claim.calls.len() > 1 || !["G1a", "G1b"].contains(&kind);
    ensure(has_writer, "who inserted the row is not named")?;
    // What calls that are not named may have left.
    let others = claim.history().calls().iter();
    let others = others.filter(|call| !call.is_fail() && !claim.names(call));
    let others = others.flat_map(changed);
    let others: BTreeSet<(TableRow<'_>, bool)> = others.collect();
    let calls = || claim.calls.iter().copied();
    let rows: BTreeSet<TableRow<'_>> = calls()
        .flat_map(|call| changed(call).into_keys().chain(found(call)))
        .collect();
    let txns = calls().filter(|call| !call.is_fail());
    let txns = txns.map(|call| (call, as_registers(call, &rows, &others)));
    let empty: RegisterValues = rows.iter().map(|row| (register(*row), 0.into())).collect();
    let is_serial = OF_SERIAL_ORDERS.contains(&kind);
    impossible(txns.collect(), empty, kept, is_serial)
}

/// The name of a register that is 1 while the row is there, and 0 otherwise.
fn register((class, row): TableRow<'_>) -> Scalar {
    format!("{class:?} {row:?}").into()
}

/// The steps of a call as reads and writes of rows, without reads of what others may have left. Of those
/// it is known only that a call finds a row as it found or left it before.
fn as_registers(
    call: &Call,
    rows: &BTreeSet<TableRow<'_>>,
    others: &BTreeSet<(TableRow<'_>, bool)>,
) -> Vec<MicroOp> {
    let mut micros = Vec::new();
    let mut known: BTreeMap<TableRow<'_>, bool> = BTreeMap::new();
    for step in steps(call) {
        let class = step.class();
        match step {
            TableStep::Insert { row, .. } | TableStep::Delete { row, .. } => {
                let is_there = matches!(step, TableStep::Insert { .. });
                known.insert((class, row), is_there);
                micros.push(MicroOp::Write {
                    key: register((class, row)),
                    value: i64::from(is_there).into(),
                });
            }
            TableStep::Select { rows: None, .. } => {}
            TableStep::Select {
                rows: Some(found), ..
            } => {
                for row in rows.iter().filter(|row| row.0 == class) {
                    let is_there = found.contains(row.1);
                    if *known.entry(*row).or_insert(is_there) != is_there {
                        micros.push(impossible_read(*row));
                    } else if !others.contains(&(*row, is_there)) {
                        micros.push(MicroOp::Read {
                            key: register(*row),
                            seen: ReadObservation::Value(i64::from(is_there).into()),
                        });
                    }
                }
            }
        }
    }
    micros
}

/// A read that no order explains: no register holds a list.
fn impossible_read(row: TableRow<'_>) -> MicroOp {
    MicroOp::Read {
        key: register(row),
        seen: ReadObservation::List(Vec::new()),
    }
}
