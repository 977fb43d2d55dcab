//! Searches all orders of a few transactions on tables, by encoding rows as registers.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::verdict::proof::Proof;
use tribunal_results::{
    Answer, Call, MicroOp, Operation, Outcome, ReadObservation, Scalar, TableStep,
};

use super::serial::{CALLS_MAX, RegisterValues, prove_no_order};
use super::{AnomalyClaim, PreservedOrder, VerificationError, refute_unless};

/// The anomalies that serializability forbids and snapshot isolation may allow.
const SERIALIZABILITY_ANOMALIES: [&str; 3] = ["G2-item", "G2", "not-serializable"];

type TableRow<'a> = (&'a Scalar, &'a Scalar);

pub(super) fn is_table_transaction(call: &Call) -> bool {
    matches!(call.operation, Operation::TableTxn { .. })
}

fn table_steps(call: &Call) -> &[TableStep] {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_)) => &[],
        (Operation::TableTxn { .. }, Outcome::Ok(Answer::TableTxn(steps)))
        | (Operation::TableTxn { steps }, _) => steps,
        _ => &[],
    }
}

/// The rows that a call tried to change, and whether each would be present afterwards.
fn changed_rows(call: &Call) -> BTreeMap<TableRow<'_>, bool> {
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

/// The rows that a call's selects returned.
fn selected_rows(call: &Call) -> impl Iterator<Item = TableRow<'_>> {
    let selects = table_steps(call).iter().filter_map(|step| match step {
        TableStep::Select {
            class,
            rows: Some(rows),
        } => Some((class, rows)),
        _ => None,
    });
    selects.flat_map(|(class, rows)| rows.iter().map(move |row| (class, row)))
}

/// Proves that no order of the transactions explains their selects.
///
/// # Errors
/// If there is such an order, or there are too many to try.
pub(super) fn prove_no_table_order(
    claim: &AnomalyClaim<'_>,
    kind: &str,
    preserved: PreservedOrder,
) -> Result<Proof, VerificationError> {
    claim.ensure_call_limit(CALLS_MAX)?;
    let has_writer = claim.calls.len() > 1 || !["G1a", "G1b"].contains(&kind);
    refute_unless(
        has_writer,
        "the anomaly does not list the transaction that inserted the row",
    )?;
    // The row states that calls outside the anomaly may have produced.
    let others = claim.history().calls().iter();
    let others = others.filter(|call| !call.is_fail() && !claim.contains_call(call));
    let others = others.flat_map(changed_rows);
    let others: BTreeSet<(TableRow<'_>, bool)> = others.collect();
    let calls = || claim.calls.iter().copied();
    let rows: BTreeSet<TableRow<'_>> = calls()
        .flat_map(|call| changed_rows(call).into_keys().chain(selected_rows(call)))
        .collect();
    let txns = calls().filter(|call| !call.is_fail());
    let txns = txns.map(|call| (call, encode_as_register_ops(call, &rows, &others)));
    let empty: RegisterValues = rows.iter().map(|row| (row_key(*row), 0.into())).collect();
    let is_serial = SERIALIZABILITY_ANOMALIES.contains(&kind);
    prove_no_order(txns.collect(), empty, preserved, is_serial)
}

/// The key of a register that is 1 while the row is present, and 0 otherwise.
fn row_key((class, row): TableRow<'_>) -> Scalar {
    format!("{class:?} {row:?}").into()
}

/// Encodes the table steps of a call as reads and writes of one register per row in `rows`.
/// `others` holds the row states (present or absent) that calls outside the anomaly may have
/// produced. A read of such a state is omitted, unless it contradicts the call's own earlier steps.
fn encode_as_register_ops(
    call: &Call,
    rows: &BTreeSet<TableRow<'_>>,
    others: &BTreeSet<(TableRow<'_>, bool)>,
) -> Vec<MicroOp> {
    let mut micros = Vec::new();
    let mut known: BTreeMap<TableRow<'_>, bool> = BTreeMap::new();
    for step in table_steps(call) {
        let class = step.class();
        match step {
            TableStep::Insert { row, .. } | TableStep::Delete { row, .. } => {
                let is_present = matches!(step, TableStep::Insert { .. });
                known.insert((class, row), is_present);
                micros.push(MicroOp::Write {
                    key: row_key((class, row)),
                    value: i64::from(is_present).into(),
                });
            }
            TableStep::Select { rows: None, .. } => {}
            TableStep::Select {
                rows: Some(selected),
                ..
            } => {
                for row in rows.iter().filter(|row| row.0 == class) {
                    let is_present = selected.contains(row.1);
                    if *known.entry(*row).or_insert(is_present) != is_present {
                        micros.push(impossible_read(*row));
                    } else if !others.contains(&(*row, is_present)) {
                        micros.push(MicroOp::Read {
                            key: row_key(*row),
                            seen: ReadObservation::Value(i64::from(is_present).into()),
                        });
                    }
                }
            }
        }
    }
    micros
}

/// Returns a read that no order can explain: it claims that the row's register held a list, which
/// never happens. It is used to encode a transaction whose own steps contradict each other.
fn impossible_read(row: TableRow<'_>) -> MicroOp {
    MicroOp::Read {
        key: row_key(row),
        seen: ReadObservation::List(Vec::new()),
    }
}
