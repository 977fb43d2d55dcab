//! The outcomes of operations.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::Scalar;
use crate::operation::micro::{MicroOp, separated};
use crate::operation::table::TableStep;

earlier_names!(operation::outcome);

/// A grant of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LockGrant {
    /// The fencing token, which increases with each grant; [`LockGrant::NO_TOKEN`] if the lock has none.
    pub token: u64,
    /// The rest of the lease at the time of the answer, in milliseconds.
    pub lease_ms: u64,
}

impl LockGrant {
    /// The lease of a lock that is held until it is released.
    pub const UNLIMITED: u64 = u64::MAX;
    /// Stands for the token of a lock without tokens, which identifies a holder by its client.
    pub const NO_TOKEN: u64 = u64::MAX;

    /// The fencing token, if the lock has them.
    pub const fn fencing(&self) -> Option<u64> {
        match self.token {
            Self::NO_TOKEN => None,
            token => Some(token),
        }
    }
}

/// A row of a table that grows by one value at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TableRow {
    /// One more than the largest value before.
    pub value: i64,
    /// The time of the insertion by the database, in a unit of its own.
    pub timestamp: u64,
}

/// The answer to an operation that took effect.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// Success, without a value.
    Done,
    /// A value; `None` if the key was absent.
    Value(Option<Scalar>),
    /// The place in a lock's queue.
    Ticket(u64),
    /// The client holds the lock.
    Grant(LockGrant),
    /// Whether an element is in a set, or was there before.
    Flag(bool),
    /// All elements of a list, a set or a queue.
    Values(Vec<Scalar>),
    /// The accounts with their balances; `None` for an absent account.
    Balances(Vec<(Scalar, Option<i64>)>),
    /// The row that was inserted.
    Row(TableRow),
    /// The rows of a table.
    Rows(Vec<TableRow>),
    /// The steps of a transaction, with the results of its reads.
    Txn(Vec<MicroOp>),
    /// The steps of a transaction on a table, with the rows that it found.
    TableTxn(Vec<TableStep>),
    /// The answer to a custom operation, any JSON.
    Custom(Json),
}

/// Why an operation failed, or why nobody knows.
#[derive(
    Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct Reason {
    /// A short, stable word to group by: `timeout`, `refused`, `precondition-failed`, …
    pub code: String,
    /// The same in a sentence, for people. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
}

impl Reason {
    /// A reason with a code and a sentence.
    pub fn new(code: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            text: text.into(),
        }
    }

    /// The reason of a completion without one.
    pub(crate) fn unspecified() -> Self {
        Self::new("unspecified", "")
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.text.as_str() {
            text if text.is_empty() || *text == *self.code => f.write_str(&self.code),
            text => write!(f, "{}: {text}", self.code),
        }
    }
}

/// The outcome of an operation. Only the target's client decides it, once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// It took effect between its invocation and its completion.
    Ok(Answer),
    /// It had no effect, and will never have one.
    Fail(Reason),
    /// Unknown: it may have taken effect, may take effect later, or never.
    Info(Reason),
}

impl Outcome {
    /// Why it failed or is unknown.
    pub const fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Ok(_) => None,
            Self::Fail(reason) | Self::Info(reason) => Some(reason),
        }
    }
}

impl fmt::Display for Outcome {
    /// `→ 5`, `failed (refused)`, `unknown (timeout)`; empty if it succeeded without a value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok(answer) => match answer.to_string().as_str() {
                "" => Ok(()),
                answer => write!(f, "→ {answer}"),
            },
            Self::Fail(reason) => write!(f, "failed ({})", reason.code),
            Self::Info(reason) => write!(f, "unknown ({})", reason.code),
        }
    }
}

impl fmt::Display for TableRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.value, self.timestamp)
    }
}

impl fmt::Display for Answer {
    /// Writes the answer as in `read k1 → 5`, without the arrow. Empty for [`Answer::Done`].
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => Ok(()),
            Self::Value(Some(value)) => write!(f, "{value}"),
            Self::Value(None) => f.write_str("nothing"),
            Self::Ticket(ticket) => write!(f, "ticket {ticket}"),
            Self::Grant(g) => match (g.fencing(), g.lease_ms) {
                (None, LockGrant::UNLIMITED) => f.write_str("granted"),
                (None, lease) => write!(f, "lease {lease} ms"),
                (Some(token), LockGrant::UNLIMITED) => write!(f, "token {token}"),
                (Some(token), lease) => write!(f, "token {token}, lease {lease} ms"),
            },
            Self::Flag(yes) => f.write_str(if *yes { "yes" } else { "no" }),
            Self::Values(values) => {
                f.write_str("[")?;
                separated(f, values)?;
                f.write_str("]")
            }
            Self::Balances(accounts) => {
                f.write_str("{")?;
                for (at, (account, balance)) in accounts.iter().enumerate() {
                    let comma = if at == 0 { "" } else { ", " };
                    match balance {
                        Some(balance) => write!(f, "{comma}{account}: {balance}")?,
                        None => write!(f, "{comma}{account}: nothing")?,
                    }
                }
                f.write_str("}")
            }
            Self::Row(row) => write!(f, "{row}"),
            Self::Rows(rows) => {
                f.write_str("[")?;
                separated(f, rows)?;
                f.write_str("]")
            }
            Self::Txn(micros) => {
                f.write_str("{")?;
                separated(f, micros)?;
                f.write_str("}")
            }
            Self::TableTxn(steps) => {
                f.write_str("{")?;
                separated(f, steps)?;
                f.write_str("}")
            }
            Self::Custom(value) => match super::log::describe_answer(value) {
                Some(description) => f.write_str(&description),
                None => write!(f, "{value}"),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_written_with_what_it_has() {
        for (token, lease_ms, written) in [
            (7, 1500, "token 7, lease 1500 ms"),
            (7, LockGrant::UNLIMITED, "token 7"),
            (LockGrant::NO_TOKEN, 1500, "lease 1500 ms"),
            (LockGrant::NO_TOKEN, LockGrant::UNLIMITED, "granted"),
        ] {
            let grant = Answer::Grant(LockGrant { token, lease_ms });
            assert_eq!(grant.to_string(), written);
        }
    }
}
