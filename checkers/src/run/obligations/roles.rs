//! What the rules of recovery need to know about an operation. No rule names a workload, so each applies to
//! every operation unless this file exempts it, with the reason.

use std::fmt;

use tribunal_results::operation::watch::WatchOperation;
use tribunal_results::{MicroOp, Operation, OperationKind, Scalar, TableStep};

/// How an operation relates to a *session*: a ticket, a hold or a subscription, which belongs to one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionRole {
    Unrelated,
    Begins,
    Continues,
}

impl SessionRole {
    pub(super) fn of(operation: &Operation) -> Self {
        use OperationKind::{
            Acquire, AcquirePermits, Custom, GuardedWrite, Release, ReleasePermits, Renew, Request,
            TryAcquire,
        };
        match (operation.kind(), operation.name()) {
            (Request | TryAcquire | AcquirePermits, _) | (Custom, "subscribe") => Self::Begins,
            (Acquire | Renew | GuardedWrite | Release | ReleasePermits, _)
            | (Custom, "receive") => Self::Continues,
            _ => Self::Unrelated,
        }
    }
}

/// Whether the operation must keep its turn in the workload, and its client's connection.
pub(super) fn is_tied_to_session(operation: &Operation) -> bool {
    SessionRole::of(operation) != SessionRole::Unrelated
}

/// Whether any client can make this call.
pub(super) fn is_transferable(operation: &Operation) -> bool {
    SessionRole::of(operation) != SessionRole::Continues
}

/// Whether a correct system may keep such an operation waiting.
pub(super) const fn may_block(kind: OperationKind) -> bool {
    matches!(kind, OperationKind::Acquire | OperationKind::AcquirePermits)
}

/// Whether a correct system may abort many such operations, because they race with others.
pub(super) const fn may_conflict(kind: OperationKind) -> bool {
    kind.is_transaction() || matches!(kind, OperationKind::Transfer)
}

pub(super) const fn is_acquisition(kind: OperationKind) -> bool {
    may_block(kind) || matches!(kind, OperationKind::TryAcquire)
}

/// The name of the operation's kind. Transactions that only read are a kind of their own, because a
/// read-only store still serves them.
pub(super) fn kind_name(operation: &Operation) -> &str {
    match (operation.kind().is_transaction(), operation.is_read_only()) {
        (true, true) => "read-only txn",
        (true, false) => "writing txn",
        (false, _) => operation.name(),
    }
}

/// Whether objects or locks are probed with operations like this one.
pub(super) fn is_probe(operation: &Operation) -> bool {
    operation.is_read_only()
        || is_acquisition(operation.kind())
        || ["request", "poll"].contains(&kind_name(operation))
}

/// An object that must accept updates again after a fault.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum UpdatedObject {
    Key(Scalar),
    Account(Scalar),
}

impl fmt::Display for UpdatedObject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => write!(formatter, "key {key}"),
            Self::Account(account) => write!(formatter, "account {account}"),
        }
    }
}

impl UpdatedObject {
    /// The objects that an operation tries to change, each once.
    pub(super) fn list(operation: &Operation) -> Vec<Self> {
        let mut keys: Vec<Scalar> = match operation {
            // That objects can be read, and locks acquired, are obligations of their own.
            _ if operation.is_read_only() || is_tied_to_session(operation) => Vec::new(),
            // It may fail for ever on a key whose value it does not know. Writes test the same registers.
            Operation::Cas { .. } => Vec::new(),
            Operation::Transfer { from, to, .. } => {
                return vec![Self::Account(from.clone()), Self::Account(to.clone())];
            }
            Operation::Txn { micros } => {
                let writes = micros
                    .iter()
                    .filter(|micro| !matches!(micro, MicroOp::Read { .. }));
                writes.map(|micro| micro.key().clone()).collect()
            }
            Operation::TableTxn { steps } => {
                let writes = steps
                    .iter()
                    .filter(|step| !matches!(step, TableStep::Select { .. }));
                writes.map(|step| step.class().clone()).collect()
            }
            Operation::Custom { name, value } => match WatchOperation::of(operation) {
                Some(WatchOperation::Put { key, .. } | WatchOperation::Delete { key, .. }) => {
                    vec![key.into()]
                }
                _ if name == "send" && value.get("msg").is_some() => {
                    Vec::from_iter(value.get("key").map(Scalar::from_json))
                }
                // A suite's own operation need not apply to every object, such as a deleted one.
                _ => Vec::new(),
            },
            _ => Vec::from_iter(operation.key().cloned()),
        };
        keys.sort_unstable();
        keys.dedup();
        keys.into_iter().map(Self::Key).collect()
    }

    /// A copy of the update that changes this object instead of one of its own. `None` if it changes
    /// this one already, or cannot be changed.
    pub(super) fn retarget(&self, operation: &Operation) -> Option<Operation> {
        let (Self::Key(object) | Self::Account(object)) = self;
        let objects = Self::list(operation);
        let (Self::Key(old) | Self::Account(old)) = objects.last()?;
        if objects.contains(self) {
            return None;
        }
        let mut changed = operation.clone();
        if let Operation::Custom { name, value } = &mut changed
            && name == "send"
        {
            value["key"] = serde_json::json!(object);
            return Some(changed);
        }
        let keys: Vec<&mut Scalar> = match &mut changed {
            Operation::Write { key, .. }
            | Operation::Add { key, .. }
            | Operation::Increment { key, .. }
            | Operation::Enqueue { key, .. }
            // An empty account can still receive money.
            | Operation::Transfer { to: key, .. } => vec![key],
            Operation::Txn { micros } => (micros.iter_mut())
                .map(|micro| match micro {
                    MicroOp::Read { key, .. }
                    | MicroOp::Write { key, .. }
                    | MicroOp::Append { key, .. } => key,
                })
                .collect(),
            Operation::TableTxn { steps } => (steps.iter_mut())
                .filter_map(|step| match step {
                    TableStep::Select { class, .. } | TableStep::Insert { class, .. } => Some(class),
                    // The row exists only in its own class.
                    TableStep::Delete { .. } => None,
                })
                .collect(),
            // A removal needs an element of its own set. Feeds stay in use anyway.
            _ => return None,
        };
        for key in keys.into_iter().filter(|key| *key == old) {
            key.clone_from(object);
        }
        Some(changed)
    }
}
