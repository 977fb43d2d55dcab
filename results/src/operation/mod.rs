//! The operations of clients, and their outcomes.
//!
//! Operations belong to data types, not to workloads. To add one, add a row to `operations!`, its JSON
//! form to `json.rs` and `FORMAT.md`, and the meaning of its replies to `reply.rs`.

pub mod body_pattern;
pub mod body_words;
pub mod client_failure;
pub mod doubt;
pub mod micro;
pub mod outcome;
pub mod reply;
pub mod resource;
pub mod scalar;
pub mod table;
pub mod test_command;
pub mod watch;

mod json;
mod log;

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::Scalar;
use crate::operation::micro::{MicroOp, write_comma_separated};
pub use crate::operation::outcome::{Answer, LockGrant, Outcome, Reason, TableRow};
use crate::operation::table::TableStep;
pub(crate) use json::{EventValue, FastParse};

/// Declares [`OperationKind`], [`Operation`] and their accessors. Each row gives the key field, the
/// arguments, and the name used in suites, histories and reports.
macro_rules! operations {
    (@key) => { None };
    (@key $key:ident) => { Some($key) };
    ($(
        $(#[$doc:meta])*
        $kind:ident($($key:ident)? $(; $($field:ident: $type:ty),+)?) => $name:literal,
    )*) => {
        /// The kind of an operation: the `f` of an event.
        #[derive(
            Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
        )]
        pub enum OperationKind {
            $($(#[$doc])* #[serde(rename = $name)] $kind,)*
        }

        impl OperationKind {
            /// Every kind, in the order in which reports list them.
            pub const ALL: [Self; 32] = [$(Self::$kind),*];

            /// The name in suites, histories and reports.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }

            /// Whether operations of this kind have no argument except their key.
            pub(crate) const fn has_no_arguments(self) -> bool {
                match self {
                    $(Self::$kind => <[&str]>::is_empty(&[$($(stringify!($field)),+)?]),)*
                }
            }
        }

        /// An operation that a client invokes.
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        #[allow(missing_docs, reason = "fields need no docs: each variant's doc describes them")]
        pub enum Operation {
            $($(#[$doc])* $kind { $($key: Scalar,)? $($($field: $type,)+)? },)*
        }

        impl Operation {
            /// The kind of operation.
            pub const fn kind(&self) -> OperationKind {
                match self {
                    $(Self::$kind { .. } => OperationKind::$kind,)*
                }
            }

            /// The key of the object, or a lock's name; `None` for transactions and custom operations.
            pub const fn key(&self) -> Option<&Scalar> {
                match self {
                    $(Self::$kind { $($key,)? .. } => operations!(@key $($key)?),)*
                }
            }
        }
    };
}

operations! {
    /// Read the register `key`. Answer: [`Answer::Value`].
    Read(key) => "read",
    /// Write `value` to the register `key`.
    Write(key; value: Scalar) => "write",
    /// Set the register `key` to `to` if it holds `from`; otherwise fail.
    Cas(key; from: Scalar, to: Scalar) => "cas",
    /// Join the queue of a lock. Answer: [`Answer::Ticket`].
    Request(lock) => "request",
    /// Wait for the lock, using the ticket of an earlier request. Without a ticket, re-enter a lock
    /// that the client already holds. Answer: [`Answer::Grant`].
    Acquire(lock; ticket: Option<u64>) => "acquire",
    /// Take the lock if it is free and has no waiters; otherwise fail at once. Answer:
    /// [`Answer::Grant`], or [`Answer::Done`] if it has neither tokens nor leases.
    TryAcquire(lock) => "try-acquire",
    /// Extend the lease of the grant with this fencing token. [`LockGrant::NO_TOKEN`] means the
    /// client's own grant. Answer: [`Answer::Grant`] with the same token.
    Renew(lock; token: u64) => "renew",
    /// Release the lock. A client that re-entered the lock must release it once for each
    /// acquisition. The token has the same meaning as in `Renew`.
    Release(lock; token: u64) => "release",
    /// Write to a resource that is guarded by the lock of the same name, presenting the writer's
    /// fencing token. The resource must reject a stale token.
    GuardedWrite(key; value: Scalar, token: u64) => "guarded-write",
    /// Append `value` to the list `key`.
    Append(key; value: Scalar) => "append",
    /// Read the list `key`. Answer: [`Answer::Values`], the oldest element first.
    Elements(key) => "elements",
    /// Put `value` into the set `key`. Answer: [`Answer::Done`], or a flag: whether it was new.
    Add(key; value: Scalar) => "add",
    /// Take `value` out of the set `key`. Answer: [`Answer::Done`], or a flag: whether it was there.
    Remove(key; value: Scalar) => "remove",
    /// Ask whether the set `key` has `value`. Answer: [`Answer::Flag`].
    Contains(key; value: Scalar) => "contains",
    /// Read the set `key`. Answer: [`Answer::Values`], in any order.
    Members(key) => "members",
    /// Add `by`, which may be negative, to the counter `key`, which is 0 at first.
    Increment(key; by: i64) => "increment",
    /// Read the counter `key`. Answer: [`Answer::Value`], an integer.
    Count(key) => "count",
    /// Put `value` at the end of the queue `key`.
    Enqueue(key; value: Scalar) => "enqueue",
    /// Take the first element of a queue. Answer: [`Answer::Value`], `None` if it was empty.
    Dequeue(key) => "dequeue",
    /// Take elements out of the queue `key` one by one until it is empty. Answer:
    /// [`Answer::Values`], in the order in which they were taken.
    Drain(key) => "drain",
    /// Put `value` on top of the stack `key`.
    Push(key; value: Scalar) => "push",
    /// Take the top element of the stack `key`. Answer: [`Answer::Value`], `None` if it was empty.
    Pop(key) => "pop",
    /// Acquire permits of a semaphore; a mutex has one. Answer: [`Answer::Grant`], or
    /// [`Answer::Done`] if it has neither tokens nor leases.
    AcquirePermits(key; permits: u32) => "acquire-permits",
    /// Release permits of a semaphore, with the token of their grant if it has one.
    ReleasePermits(key; permits: u32, token: Option<u64>) => "release-permits",
    /// Generate a unique identifier. Answer: [`Answer::Value`], never `None`.
    Generate(key) => "generate",
    /// Move `amount` between two accounts of the bank `key`; fail if funds are insufficient.
    Transfer(key; from: Scalar, to: Scalar, amount: i64) => "transfer",
    /// Read all accounts of the bank `key` at once. Answer: [`Answer::Balances`].
    Balances(key) => "balances",
    /// In one transaction, read the largest value in the table `key` and insert a row with that
    /// value plus one. Answer: [`Answer::Row`], the row as inserted.
    Advance(key) => "advance",
    /// Read the table `key`. Answer: [`Answer::Rows`], in the order of their timestamps.
    Rows(key) => "rows",
    /// A transaction, whose steps take effect atomically and in order. The read steps in `micros`
    /// carry no results; those are in the answer. Answer: [`Answer::Txn`].
    Txn(; micros: Vec<MicroOp>) => "txn",
    /// A transaction that inserts and deletes rows, and selects them by a condition. Answer:
    /// [`Answer::TableTxn`].
    TableTxn(; steps: Vec<TableStep>) => "table-txn",
    /// An operation of a user's own model, with any JSON as argument.
    Custom(; name: String, value: Json) => "custom",
}

impl Operation {
    /// The name of a custom operation, or else that of the operation's kind.
    pub fn name(&self) -> &str {
        match self {
            Self::Custom { name, .. } => name,
            other => other.kind().name(),
        }
    }
}

#[doc(hidden)]
impl Operation {
    /// Creates a custom operation.
    pub fn custom(name: impl Into<String>, value: Json) -> Self {
        let name = name.into();
        Self::Custom { name, value }
    }

    /// Whether the operation, or each of its steps, only reads. False for custom operations.
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::Txn { micros } => micros.iter().all(|m| matches!(m, MicroOp::Read { .. })),
            Self::TableTxn { steps } => steps.iter().all(|s| matches!(s, TableStep::Select { .. })),
            other => !other.kind().mutates(),
        }
    }

    /// Whether the operation, or one of its steps, appends to a list.
    pub fn has_append(&self) -> bool {
        match self {
            Self::Txn { micros } => micros.iter().any(|m| matches!(m, MicroOp::Append { .. })),
            other => other.kind() == OperationKind::Append,
        }
    }
}

impl OperationKind {
    /// Finds a kind by its name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Whether operations of this kind have several steps, which take effect together.
    #[doc(hidden)]
    pub const fn is_transaction(self) -> bool {
        matches!(self, Self::Txn | Self::TableTxn)
    }

    /// Whether an operation of this kind can change the state of its object.
    #[doc(hidden)]
    pub const fn mutates(self) -> bool {
        !matches!(
            self,
            Self::Read
                | Self::Elements
                | Self::Contains
                | Self::Members
                | Self::Count
                | Self::Balances
                | Self::Rows
        )
    }
}

impl fmt::Display for OperationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for Operation {
    /// Formats the operation as `write k1 = 5` or `acquire a (ticket 3)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind();
        match self {
            Self::Write { key, value } => write!(f, "write {key} = {value}"),
            Self::Cas { key, from, to } => write!(f, "cas {key} from {from} to {to}"),
            Self::Acquire {
                lock,
                ticket: Some(t),
            } => write!(f, "acquire {lock} (ticket {t})"),
            Self::Acquire { lock, ticket: None } => write!(f, "acquire {lock} again"),
            Self::Renew { lock, token } | Self::Release { lock, token } => match *token {
                LockGrant::NO_TOKEN => write!(f, "{kind} {lock}"),
                token => write!(f, "{kind} {lock} (token {token})"),
            },
            Self::GuardedWrite { key, value, token } => {
                write!(f, "guarded-write {key} = {value} (token {token})")
            }
            Self::Append { key, value }
            | Self::Contains { key, value }
            | Self::Enqueue { key, value }
            | Self::Push { key, value } => write!(f, "{kind} {key} {value}"),
            Self::Add { key, value } => write!(f, "add {value} to {key}"),
            Self::Remove { key, value } => write!(f, "remove {value} from {key}"),
            Self::Increment { key, by } => write!(f, "increment {key} by {by}"),
            Self::AcquirePermits { key, permits } => write!(f, "acquire {permits} of {key}"),
            Self::ReleasePermits { key, permits, .. } => write!(f, "release {permits} of {key}"),
            Self::Transfer {
                from, to, amount, ..
            } => write!(f, "transfer {amount} from {from} to {to}"),
            Self::Txn { micros } => {
                f.write_str("txn {")?;
                write_comma_separated(f, micros)?;
                f.write_str("}")
            }
            Self::TableTxn { steps } => {
                f.write_str("txn {")?;
                write_comma_separated(f, steps)?;
                f.write_str("}")
            }
            Self::Custom { name, value } => match log::describe_operation(name, value) {
                Some(description) => f.write_str(&description),
                None => match watch::WatchOperation::parse(name, value) {
                    Some(operation) => operation.fmt(f),
                    None => write_custom_call(f, name, value),
                },
            },
            bare => bare.key().map_or(Ok(()), |key| write!(f, "{kind} {key}")),
        }
    }
}

/// Writes a custom operation with named arguments as `pay(h7)` or `hold(seat=3, user=c1)`.
fn write_custom_call(f: &mut fmt::Formatter<'_>, name: &str, value: &Json) -> fmt::Result {
    let Json::Object(arguments) = value else {
        return write!(f, "{name} {value}");
    };
    write!(f, "{name}(")?;
    for (position, (argument, value)) in arguments.iter().enumerate() {
        f.write_str(if position == 0 { "" } else { ", " })?;
        if arguments.len() > 1 {
            write!(f, "{argument}=")?;
        }
        match value {
            Json::String(text) if !text.is_empty() => f.write_str(text)?,
            other => write!(f, "{other}")?,
        }
    }
    f.write_str(")")
}
