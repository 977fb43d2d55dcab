//! The outcomes of operations.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::Scalar;
use crate::operation::micro::{MicroOp, write_comma_separated};
use crate::operation::table::TableStep;

/// A grant of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LockGrant {
    /// The fencing token, which increases with each grant; [`LockGrant::NO_TOKEN`] if the lock has none.
    pub token: u64,
    /// The remaining lease at the time of the answer, in milliseconds.
    pub lease_ms: u64,
}

impl LockGrant {
    /// The value of `lease_ms` for a lock without a lease, which is held until it is released.
    pub const UNLIMITED: u64 = u64::MAX;
    /// The value of `token` for a lock without fencing tokens. The holder of such a lock is
    /// identified by its client instead.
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
    /// The previous largest value in the table, plus one.
    pub value: i64,
    /// The database's timestamp of the insertion, in the database's own unit.
    pub timestamp: u64,
}

/// The answer to an operation that took effect.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// Success, without a value.
    Done,
    /// A value; `None` if the key was absent.
    Value(Option<Scalar>),
    /// The ticket that identifies the client's position in a lock's wait queue.
    Ticket(u64),
    /// The client holds the lock.
    Grant(LockGrant),
    /// The result of a set operation: whether the element is a member (`contains`), was new
    /// (`add`), or was present (`remove`).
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

/// Why an operation failed or is indeterminate.
#[derive(
    Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct Reason {
    /// A short, stable code by which errors are grouped: `timeout`, `refused`,
    /// `precondition-failed`, …
    pub code: String,
    /// A human-readable description. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
}

impl Reason {
    /// Creates a reason from a code and a description.
    pub fn new(code: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            code: code.into(),
            text: text.into(),
        }
    }
}

#[doc(hidden)]
impl Reason {
    pub(crate) const LOCK_LOST: &str = "lock-lost";

    /// The code of a *refusal*: the application understood a custom operation, and declined it, as
    /// with the HTTP status 409. Unlike other failures, a refusal is a result that a model judges.
    pub const REFUSAL: &str = "refusal";

    /// The code of a call that was awaited beyond its timeout, and still did not return.
    pub const NEVER_RETURNED: &str = "never-returned";

    /// The end of the text of a timeout after which the client's adapter was killed.
    pub const ADAPTER_KILLED: &str = "the adapter was killed";

    /// The code of an update that the state of its object did not allow. Checkers judge that as an observation.
    pub const PRECONDITION_FAILED: &str = "precondition-failed";

    /// The code of a reply that neither confirms nor refuses an update.
    pub const AMBIGUOUS_ANSWER: &str = "ambiguous-answer";

    /// Creates the reason of a [refusal](Self::REFUSAL), with the application's answer.
    pub fn refusal(answer: &Json) -> Self {
        match answer {
            Json::Null => Self::new(Self::REFUSAL, ""),
            answer => Self::new(Self::REFUSAL, answer.to_string()),
        }
    }

    /// The application's answer, if this is the reason of a [refusal](Self::REFUSAL).
    pub fn refusal_answer(&self) -> Option<Json> {
        (self.code == Self::REFUSAL).then(|| match self.text.as_str() {
            "" => Json::Null,
            text => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
        })
    }

    /// The HTTP status of an error. An adapter names it in its own words, as in "HTTP Error 503".
    pub fn http_status(&self) -> Option<u16> {
        let words = [&self.code, &self.text]
            .into_iter()
            .flat_map(|it| it.split(|c: char| !c.is_alphanumeric()));
        let words = Vec::from_iter(words.filter(|it| !it.is_empty()));
        let is_label = |word: &&str| {
            ["status", "statuscode", "http", "httperror"]
                .iter()
                .any(|it| word.eq_ignore_ascii_case(it))
        };
        words.iter().enumerate().find_map(|(at, word)| {
            let status = word.parse().ok().filter(|it| (300..600).contains(it))?;
            words[at.saturating_sub(2)..at]
                .iter()
                .any(is_label)
                .then_some(status)
        })
    }

    /// The placeholder reason for a failed or indeterminate completion that has no `error` field.
    pub(crate) fn unspecified() -> Self {
        Self::new("unspecified", "")
    }

    /// Why a call without a completion is indeterminate.
    pub(crate) fn open() -> Self {
        Self::new("open", "the record ends before its completion")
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

/// The outcome of an operation. The target's client determines it, and it never changes afterwards.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The operation took effect between its invocation and its completion.
    Ok(Answer),
    /// The operation had no effect, and will never have one.
    Fail(Reason),
    /// Indeterminate: it may have taken effect, may take effect later, or never will.
    Info(Reason),
}

impl Outcome {
    /// Whether the application declined the operation: a failure that is a [refusal](Reason::REFUSAL).
    #[doc(hidden)]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Fail(reason) if reason.code == Reason::REFUSAL)
    }

    /// Why the operation failed or is indeterminate.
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
            Self::Fail(reason) if reason.code == Reason::REFUSAL => f.write_str("refused"),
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
            Self::Grant(grant) => match (grant.fencing(), grant.lease_ms) {
                (None, LockGrant::UNLIMITED) => f.write_str("granted"),
                (None, lease) => write!(f, "lease {lease} ms"),
                (Some(token), LockGrant::UNLIMITED) => write!(f, "token {token}"),
                (Some(token), lease) => write!(f, "token {token}, lease {lease} ms"),
            },
            Self::Flag(flag) => f.write_str(if *flag { "yes" } else { "no" }),
            Self::Values(values) => {
                f.write_str("[")?;
                write_comma_separated(f, values)?;
                f.write_str("]")
            }
            Self::Balances(accounts) => {
                f.write_str("{")?;
                for (position, (account, balance)) in accounts.iter().enumerate() {
                    let comma = if position == 0 { "" } else { ", " };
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
                write_comma_separated(f, rows)?;
                f.write_str("]")
            }
            Self::Txn(micros) => {
                f.write_str("{")?;
                write_comma_separated(f, micros)?;
                f.write_str("}")
            }
            Self::TableTxn(steps) => {
                f.write_str("{")?;
                write_comma_separated(f, steps)?;
                f.write_str("}")
            }
            Self::Custom(value) => match super::log::describe_answer(value)
                .or_else(|| super::watch::describe_notices(value))
            {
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
