//! Encodes transactions on tables as transactions on registers.
//!
//! Every row belongs to a *class*, the predicate by which selects find it. Each row is encoded as a
//! register that holds [`PRESENT`] or is empty. A `select` is encoded as a read of all registers of
//! its class: the rows that it returned are read as present, and all other rows of that class in
//! the history as empty.

use std::sync::LazyLock;

use rustc_hash::FxHashMap;
use tribunal_results::{Answer, Call, History, Operation, Outcome, Scalar, TableStep};

use crate::history::intern::ScalarInterner;

use super::{MicroOpKind, TransactionHistory, TransactionHistoryBuilder, transaction_outcome};
use crate::history::normal::GONE;

/// The value of a row's register while the row is in the table.
static PRESENT: LazyLock<Scalar> = LazyLock::new(|| "there".into());
/// The value number of [`PRESENT`].
const PRESENT_NUMBER: u32 = 0;

/// Every row that was inserted, deleted or selected.
#[derive(Default)]
struct TableRows<'a> {
    /// For each pair of a class and a row, the key number of the register that encodes the row.
    numbers: FxHashMap<(&'a Scalar, &'a Scalar), u32>,
    classes: FxHashMap<&'a Scalar, Vec<u32>>,
    /// The class and the row of each register.
    rows: Vec<(&'a Scalar, &'a Scalar)>,
}

/// The steps of a table transaction, and whether their results are known.
fn table_steps(call: &Call) -> Option<(&[TableStep], bool)> {
    match (&call.operation, &call.outcome) {
        (Operation::TableTxn { .. }, Outcome::Ok(Answer::TableTxn(steps))) => Some((steps, true)),
        (Operation::TableTxn { steps }, _) => Some((steps, false)),
        _ => None,
    }
}

impl<'a> TableRows<'a> {
    fn new(history: &'a History) -> Self {
        let mut table = Self::default();
        let steps = history.calls().iter().filter_map(table_steps);
        for step in steps.flat_map(|(steps, _)| steps) {
            match step {
                TableStep::Insert { class, row } | TableStep::Delete { class, row } => {
                    table.register_row(class, row);
                }
                TableStep::Select { class, rows } => {
                    rows.iter()
                        .flatten()
                        .for_each(|row| table.register_row(class, row));
                }
            }
        }
        table
    }

    fn register_row(&mut self, class: &'a Scalar, row: &'a Scalar) {
        let next = self.rows.len() as u32;
        let number = *self.numbers.entry((class, row)).or_insert(next);
        if number == next {
            self.rows.push((class, row));
            self.classes.entry(class).or_default().push(number);
        }
    }
}

/// The total number of register reads that the selects of a history expand to.
pub(crate) fn count_table_reads(history: &History) -> usize {
    let rows = TableRows::new(history);
    let steps = history.calls().iter().filter_map(table_steps);
    let steps = steps.flat_map(|(steps, _)| steps);
    let selects = steps.filter(|step| matches!(step, TableStep::Select { rows: Some(_), .. }));
    let of_class = |step: &TableStep| rows.classes.get(step.class()).map_or(0, Vec::len);
    selects.map(of_class).sum()
}

impl<'a> TransactionHistory<'a> {
    /// Encodes the table transactions of a history, and ignores all other operations. With
    /// `reads_absent_rows`, a select also reads the rows of its class that it did not return.
    pub(crate) fn from_tables(history: &'a History, reads_absent_rows: bool) -> Self {
        let rows = TableRows::new(history);
        let mut txns = Self::with_capacity(history, 0);
        txns.keys = rows.rows.iter().map(|(_, row)| *row).collect();
        txns.classes = rows.rows.iter().map(|(class, _)| *class).collect();
        txns.values.push(&PRESENT);
        let mut builder = TransactionHistoryBuilder {
            txns,
            keys: ScalarInterner::default(),
            values: ScalarInterner::default(),
        };
        // `last_select` maps each register to the last select that returned its row. So the current
        // select returned a row exactly if the row's entry is that select. This is cheaper than a
        // set of rows that has to be cleared for each select.
        let mut last_select = vec![0_u32; rows.rows.len()];
        let mut selects = 0;
        for (place, call) in (0_u32..).zip(history.calls()) {
            let Some((steps, is_known)) = table_steps(call) else {
                continue;
            };
            for step in steps {
                let number = |row| rows.numbers.get(&(step.class(), row)).copied();
                match step {
                    TableStep::Insert { row, .. } => {
                        builder.push_row_step(MicroOpKind::Wrote, number(row), PRESENT_NUMBER);
                    }
                    TableStep::Delete { row, .. } => {
                        builder.push_row_step(MicroOpKind::Wrote, number(row), GONE);
                    }
                    TableStep::Select {
                        class,
                        rows: Some(returned),
                    } if is_known => {
                        selects += 1;
                        for number in returned.iter().filter_map(number) {
                            last_select[number as usize] = selects;
                        }
                        for &number in rows.classes.get(class).into_iter().flatten() {
                            let kind = match last_select[number as usize] == selects {
                                true => MicroOpKind::Saw,
                                false if reads_absent_rows => MicroOpKind::SawNothing,
                                false => continue,
                            };
                            builder.push_row_step(kind, Some(number), PRESENT_NUMBER);
                        }
                    }
                    TableStep::Select { .. } => {}
                }
            }
            builder.finish_transaction(place, call, transaction_outcome(call));
        }
        let mut txns = builder.txns;
        txns.resolve_origins();
        txns
    }

    /// The class and the row that a register stands for; `None` for an ordinary register.
    pub(crate) fn table_row(&self, key: u32) -> Option<(&'a Scalar, &'a Scalar)> {
        Some((*self.classes.get(key as usize)?, self.key(key)?))
    }

    /// Whether the registers are rows of tables.
    pub(crate) const fn has_table_rows(&self) -> bool {
        !self.classes.is_empty()
    }
}

impl TransactionHistoryBuilder<'_> {
    fn push_row_step(&mut self, kind: MicroOpKind, key: Option<u32>, value: u32) {
        if let Some(key) = key {
            self.txns.steps.push(kind);
            self.txns.step_keys.push(key);
            self.txns.step_values.push(value);
        }
    }
}
