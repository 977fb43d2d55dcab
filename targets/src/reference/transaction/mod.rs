//! Transactions as lists of single-key steps, for targets that store registers, lists and accounts.
//!
//! A key is empty, or contains the value of a register or a list. Account `a` of bank `b` is stored
//! under the key `b/a`. Until its first transfer, an account has the opening balance configured in
//! [`Bank`]. Every precondition (the expected value of a compare-and-set, a sufficient balance)
//! concerns a single key, so the node that stores that key can evaluate it alone.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_results::OperationKind::{self, Balances, Cas, Read, TableTxn, Transfer, Txn, Write};
use tribunal_results::{Answer, MicroOp, Operation, ReadObservation, Scalar, TableStep};

use crate::node::wire::{ErrorCode, MessageBody, WireError, operation};
pub use crate::target::Bank;

const STEPS_MAX: usize = 1_024;
const LIST_MAX: usize = 10_000;
/// The maximum number of accounts in a bank.
pub const ACCOUNTS_MAX: i64 = 1_000;

/// The operations that [`Statement::parse`] understands.
pub const OPERATIONS: [OperationKind; 7] = [Read, Write, Cas, Transfer, Balances, Txn, TableTxn];

impl Bank {
    fn account_key(self, bank: &Scalar, account: &Scalar) -> Result<Scalar, WireError> {
        match account {
            Scalar::Int(n) if (0..self.accounts).contains(n) => Ok(format!("{bank}/{n}").into()),
            _ => {
                let text = format!("bank {bank} has no account {account}");
                Err(WireError::precondition(text))
            }
        }
    }
}

/// One step of a transaction, which reads or changes a single key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
#[allow(
    missing_docs,
    reason = "variants and fields need no docs: their names are self-explanatory"
)]
pub enum TransactionStep {
    Read {
        key: Scalar,
    },
    Write {
        key: Scalar,
        value: Scalar,
    },
    Append {
        key: Scalar,
        value: Scalar,
    },
    /// Removes an element from a list. Fails if the list does not contain it.
    Remove {
        key: Scalar,
        value: Scalar,
    },
    /// Writes the register if its value is `from`.
    Cas {
        key: Scalar,
        from: Scalar,
        to: Scalar,
    },
    /// Adds to a balance, which must not become negative. A missing key has the balance `opening`.
    Add {
        key: Scalar,
        by: i64,
        opening: i64,
    },
}

impl TransactionStep {
    /// The key that this step reads or changes.
    pub const fn key(&self) -> &Scalar {
        match self {
            Self::Read { key }
            | Self::Write { key, .. }
            | Self::Append { key, .. }
            | Self::Remove { key, .. }
            | Self::Cas { key, .. }
            | Self::Add { key, .. } => key,
        }
    }

    /// Whether this step changes its key.
    pub const fn writes(&self) -> bool {
        !matches!(self, Self::Read { .. })
    }

    /// Whether this step depends on the current value of its key.
    pub const fn reads(&self) -> bool {
        !matches!(self, Self::Write { .. } | Self::Append { .. })
    }

    /// Returns the value of the key after this step, given its `current` value.
    ///
    /// # Errors
    /// A definite error, if the step's precondition does not hold or the key has the wrong type of
    /// value. The transaction then has no effect.
    pub fn applied(&self, current: &ReadObservation) -> Result<ReadObservation, WireError> {
        match (self, current) {
            (Self::Read { .. }, current) => Ok(current.clone()),
            (Self::Write { value, .. }, _) => Ok(ReadObservation::Value(value.clone())),
            (Self::Cas { from, to, .. }, ReadObservation::Value(current)) if current == from => {
                Ok(ReadObservation::Value(to.clone()))
            }
            (Self::Cas { key, from, .. }, current) => Err(WireError::precondition(format!(
                "{key} holds {current}, not {from}"
            ))),
            (Self::Append { value, .. }, ReadObservation::Nothing) => {
                Ok(ReadObservation::List(vec![value.clone()]))
            }
            (Self::Append { value, .. }, ReadObservation::List(list)) if list.len() < LIST_MAX => {
                let appended = std::iter::once(value);
                Ok(ReadObservation::List(
                    list.iter().chain(appended).cloned().collect(),
                ))
            }
            (Self::Remove { value, .. }, ReadObservation::List(list)) if list.contains(value) => {
                let remaining = list.iter().filter(|element| *element != value);
                Ok(ReadObservation::List(remaining.cloned().collect()))
            }
            (Self::Remove { key, value }, _) => Err(WireError::precondition(format!(
                "the list {key} does not contain {value}"
            ))),
            (Self::Append { key, .. }, _) => Err(WireError::precondition(format!(
                "can't append to {key}: it is not a list, or already has {LIST_MAX} elements"
            ))),
            (Self::Add { key, by, opening }, current) => {
                let balance = account_balance(current, *opening);
                let sum = balance.and_then(|balance| balance.checked_add(*by));
                match sum.filter(|sum| *sum >= 0) {
                    Some(sum) => Ok(ReadObservation::Value(sum.into())),
                    None => {
                        let current = balance
                            .map_or_else(|| current.to_string(), |amount| amount.to_string());
                        let text =
                            format!("can't add {by} to the balance of {key}, which is {current}");
                        Err(WireError::precondition(text))
                    }
                }
            }
        }
    }
}

/// The balance of an account with the value `current`: `opening` if it is unset, `None` if it is
/// not a number.
const fn account_balance(current: &ReadObservation, opening: i64) -> Option<i64> {
    match current {
        ReadObservation::Nothing => Some(opening),
        ReadObservation::Value(Scalar::Int(n)) => Some(*n),
        _ => None,
    }
}

/// A client's request, translated into steps.
#[derive(Clone, Debug)]
pub struct Statement {
    operation: Operation,
    bank: Bank,
    /// The steps, in order.
    pub steps: Vec<TransactionStep>,
}

impl Statement {
    /// Parses a request.
    ///
    /// # Errors
    /// A definite error, if the request is not one of [`OPERATIONS`], is malformed, or refers to an
    /// account that does not exist.
    pub fn parse(body: &MessageBody, bank: Bank) -> Result<Self, WireError> {
        let operation = operation::parse(body)?;
        let steps = operation_to_steps(&operation, bank)?;
        if steps.len() > STEPS_MAX {
            let text = format!("a transaction must not exceed {STEPS_MAX} steps");
            return Err(WireError::malformed(text));
        }
        Ok(Self {
            operation,
            bank,
            steps,
        })
    }

    /// Builds the reply to the client. `seen` holds, for each step, the value that its key had
    /// before the step ran.
    pub fn reply(&self, seen: &[ReadObservation]) -> MessageBody {
        let answer = match &self.operation {
            Operation::Read { .. } => match seen.first() {
                Some(ReadObservation::List(_)) => {
                    return WireError::precondition(
                        "the key holds a list; read it in a transaction",
                    )
                    .body();
                }
                Some(ReadObservation::Value(value)) => Answer::Value(Some(value.clone())),
                _ => Answer::Value(None),
            },
            Operation::Txn { micros } => Answer::Txn(fill_read_results(micros, seen)),
            Operation::TableTxn { steps } => Answer::TableTxn(fill_select_results(steps, seen)),
            Operation::Balances { .. } => {
                let opening = self.bank.balance;
                let current = seen.iter().map(|current| account_balance(current, opening));
                Answer::Balances((0..).map(Scalar::Int).zip(current).collect())
            }
            _ => Answer::Done,
        };
        operation::reply(&self.operation, &answer)
    }
}

fn operation_to_steps(
    operation: &Operation,
    bank: Bank,
) -> Result<Vec<TransactionStep>, WireError> {
    let single = |step| Ok(vec![step]);
    match operation.clone() {
        Operation::Read { key } => single(TransactionStep::Read { key }),
        Operation::Write { key, value } => single(TransactionStep::Write { key, value }),
        Operation::Cas { key, from, to } => single(TransactionStep::Cas { key, from, to }),
        Operation::Txn { micros } => Ok(micros.into_iter().map(micro_op_to_step).collect()),
        Operation::TableTxn { steps } => Ok(steps.into_iter().map(table_step_to_step).collect()),
        Operation::Transfer { amount, .. } if amount < 0 => {
            Err(WireError::malformed("the amount must not be negative"))
        }
        Operation::Transfer {
            key,
            from,
            to,
            amount,
        } => {
            let add = |account, by| {
                let (key, opening) = (bank.account_key(&key, account)?, bank.balance);
                Ok(TransactionStep::Add { key, by, opening })
            };
            // The debit fails if the balance is too low, which aborts the credit with it.
            Ok(vec![add(&from, -amount)?, add(&to, amount)?])
        }
        Operation::Balances { key } => {
            let read = |n| {
                let key = bank.account_key(&key, &Scalar::Int(n))?;
                Ok(TransactionStep::Read { key })
            };
            (0..bank.accounts).map(read).collect()
        }
        other => Err(WireError::new(
            ErrorCode::NotSupported,
            format!("operation {} is not supported by this target", other.kind()),
        )),
    }
}

fn micro_op_to_step(micro: MicroOp) -> TransactionStep {
    match micro {
        MicroOp::Read { key, .. } => TransactionStep::Read { key },
        MicroOp::Append { key, value } => TransactionStep::Append { key, value },
        MicroOp::Write { key, value } => TransactionStep::Write { key, value },
    }
}

/// Converts a step of a table transaction (select, insert or delete) to a step on one key. All rows
/// of one class, which is what a select's predicate matches, are stored as a list under one key.
fn table_step_to_step(step: TableStep) -> TransactionStep {
    match step {
        TableStep::Select { class, .. } => TransactionStep::Read { key: class },
        TableStep::Insert { class, row } => TransactionStep::Append {
            key: class,
            value: row,
        },
        TableStep::Delete { class, row } => TransactionStep::Remove {
            key: class,
            value: row,
        },
    }
}

fn fill_select_results(steps: &[TableStep], seen: &[ReadObservation]) -> Vec<TableStep> {
    let answer = |(step, seen): (&TableStep, &ReadObservation)| match (step, seen) {
        (TableStep::Select { class, .. }, seen) => TableStep::Select {
            class: class.clone(),
            rows: Some(match seen {
                ReadObservation::List(rows) => rows.clone(),
                _ => Vec::new(),
            }),
        },
        (other, _) => other.clone(),
    };
    steps.iter().zip(seen).map(answer).collect()
}

fn fill_read_results(micros: &[MicroOp], seen: &[ReadObservation]) -> Vec<MicroOp> {
    let answer = |(micro, seen): (&MicroOp, &ReadObservation)| match micro {
        MicroOp::Read { key, .. } => MicroOp::Read {
            key: key.clone(),
            seen: seen.clone(),
        },
        other => other.clone(),
    };
    micros.iter().zip(seen).map(answer).collect()
}

/// Converts values to JSON, for a field of a message.
pub fn to_json(values: &impl Serialize) -> Json {
    serde_json::json!(values)
}
