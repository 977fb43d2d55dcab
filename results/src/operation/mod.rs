//! The operations of clients, and their outcomes.
//!
//! Operations belong to data types, not to workloads. To add one, add a row to `operations!`, and its
//! JSON form to `form.rs` and `FORMAT.md`.

pub mod micro;
pub mod outcome;
pub mod scalar;
pub mod table;
pub mod test_command;

mod form;
mod log;

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::Scalar;
use crate::operation::micro::{MicroOp, separated};
pub use crate::operation::outcome::{Answer, LockGrant, Outcome, Reason, TableRow};
use crate::operation::table::TableStep;
pub(crate) use form::{EventValue, FastParse};

earlier_names!(operation);

/// Declares all operations: [`OperationKind`], [`Operation`], and what follows from their fields. Each row
/// has the field that names the object, the arguments, and the name in suites, histories and reports.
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
            pub(crate) const fn is_bare(self) -> bool {
                match self {
                    $(Self::$kind => <[&str]>::is_empty(&[$($(stringify!($field)),+)?]),)*
                }
            }
        }

        /// An operation that a client invokes.
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        #[allow(missing_docs, reason = "each operation says what its fields are")]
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
    /// Wait for the lock: with the ticket of a request, for that place in the queue; without one, to enter
    /// a lock again that the client holds. Answer: [`Answer::Grant`].
    Acquire(lock; ticket: Option<u64>) => "acquire",
    /// Take the lock if it is free and nobody waits; fail at once otherwise. Answer:
    /// [`Answer::Grant`], or [`Answer::Done`] if it has neither tokens nor leases.
    TryAcquire(lock) => "try-acquire",
    /// Prolong the lease of the hold with this fencing token; with [`LockGrant::NO_TOKEN`], of what the
    /// client holds. Answer: [`Answer::Grant`] with the same token.
    Renew(lock; token: u64) => "renew",
    /// Give the lock back (once for each time it was entered). The token is that of a renewal.
    Release(lock; token: u64) => "release",
    /// Write to a resource guarded by the lock of the same name, under the token with which the writer
    /// believes to hold it. The resource must refuse a stale token.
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
    /// Take permits of a semaphore (of a mutex: the only one). Answer: [`Answer::Grant`], or
    /// [`Answer::Done`] if it has neither tokens nor leases.
    AcquirePermits(key; permits: u32) => "acquire-permits",
    /// Give permits of a semaphore back, under the token of their grant if it has one.
    ReleasePermits(key; permits: u32, token: Option<u64>) => "release-permits",
    /// Ask for an identifier that nobody else gets. Answer: [`Answer::Value`], never `None`.
    Generate(key) => "generate",
    /// Move `amount` from one account of the bank `key` to another; fail if it is not there.
    Transfer(key; from: Scalar, to: Scalar, amount: i64) => "transfer",
    /// Read all accounts of the bank `key` at once. Answer: [`Answer::Balances`].
    Balances(key) => "balances",
    /// Read the largest value of the table `key` and insert one more, in one transaction.
    /// Answer: [`Answer::Row`], the row as inserted.
    Advance(key) => "advance",
    /// Read the table `key`. Answer: [`Answer::Rows`], in the order of their timestamps.
    Rows(key) => "rows",
    /// A transaction: its steps take effect together or not at all, in their order. Reads have seen
    /// nothing yet. Answer: [`Answer::Txn`].
    Txn(; micros: Vec<MicroOp>) => "txn",
    /// A transaction that inserts and deletes rows, and selects them by a condition. Answer:
    /// [`Answer::TableTxn`].
    TableTxn(; steps: Vec<TableStep>) => "table-txn",
    /// An operation of a user's own model, with any JSON as argument.
    Custom(; name: String, value: Json) => "custom",
}

impl OperationKind {
    /// Finds a kind by its name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Whether operations of this kind have several steps, which take effect together.
    pub const fn is_transaction(self) -> bool {
        matches!(self, Self::Txn | Self::TableTxn)
    }

    /// Whether an operation of this kind can change the state of its object.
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
    /// Writes the operation for people: `write k1 = 5`, `acquire a (ticket 3)`.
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
                separated(f, micros)?;
                f.write_str("}")
            }
            Self::TableTxn { steps } => {
                f.write_str("txn {")?;
                separated(f, steps)?;
                f.write_str("}")
            }
            Self::Custom { name, value } => match log::describe_operation(name, value) {
                Some(description) => f.write_str(&description),
                None => write!(f, "{name} {value}"),
            },
            bare => bare.key().map_or(Ok(()), |key| write!(f, "{kind} {key}")),
        }
    }
}
