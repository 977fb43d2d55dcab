//! What one call says about the health of the system.

use tribunal_results::history::timeline::is_served;
use tribunal_results::{Operation, OperationKind, Outcome, Reason};

use crate::run::error_words::ErrorWords;

/// The codes of failures in the client, which did not send the operation.
const NOT_SENT: [&str; 2] = ["no-adapter", "no-worker"];

#[derive(Clone, Copy, Debug)]
pub(super) enum Attempt<'a> {
    Succeeded,
    /// The system declined the operation because of its data, as when a precondition fails.
    Declined,
    Failed(&'a Reason),
    /// The outcome says nothing about the system.
    Uninformative,
}

impl<'a> Attempt<'a> {
    pub(super) fn of(operation: &Operation, outcome: &'a Outcome) -> Self {
        let Some(reason) = outcome.reason() else {
            return Self::Succeeded;
        };
        let (code, kind) = (reason.code.as_str(), operation.kind());
        let is_outage = is_outage(reason);
        match outcome {
            _ if NOT_SENT.contains(&code) || is_unparsable(reason) || is_throttled(reason) => {
                Self::Uninformative
            }
            // One conflict is normal, but transactions that do nothing else are stuck.
            _ if code == "txn-conflict" => Self::Failed(reason),
            // A client that crashed may hold a lock for ever, and adapters have their own words for
            // "busy". Whether a lock can still be acquired is an obligation of its own.
            Outcome::Fail(_) if is_acquisition(kind) && !is_outage => Self::Succeeded,
            _ if is_served(outcome) => Self::Declined,
            Outcome::Info(_) if may_block(kind) && !is_outage => Self::Uninformative,
            _ => Self::Failed(reason),
        }
    }
}

pub(super) fn is_outage(reason: &Reason) -> bool {
    ["no-connection", "not-sent"].contains(&&*reason.code) || reason.code.starts_with("status-5")
}

/// A correct server may limit the rate of requests for any time (RFC 6585, section 4).
pub(super) fn is_throttled(reason: &Reason) -> bool {
    reason.http_status() == Some(429)
}

/// An adapter may report the timeout of its library in its own words.
pub(super) fn is_timeout(reason: &Reason) -> bool {
    ErrorWords::of(&reason.to_string()).is_timeout()
}

pub(super) fn is_unsent(reason: &Reason) -> bool {
    NOT_SENT.contains(&&*reason.code) || reason.code == "not-supported"
}

pub(super) fn is_unparsable(reason: &Reason) -> bool {
    ["bad-answer", "adapter-protocol", Reason::AMBIGUOUS_ANSWER].contains(&&*reason.code)
}

/// Whether a correct system may keep such an operation waiting.
pub(super) const fn may_block(kind: OperationKind) -> bool {
    matches!(kind, OperationKind::Acquire | OperationKind::AcquirePermits)
}

pub(super) const fn is_acquisition(kind: OperationKind) -> bool {
    may_block(kind) || matches!(kind, OperationKind::TryAcquire)
}

/// The name of the operation's kind. Transactions that only read are a kind of their own, because a
/// read-only store still serves them.
pub(super) fn kind_name(operation: &Operation) -> &str {
    match operation {
        Operation::Custom { name, .. } => name,
        Operation::Txn { .. } | Operation::TableTxn { .. } if operation.is_read_only() => {
            "read-only txn"
        }
        Operation::Txn { .. } | Operation::TableTxn { .. } => "writing txn",
        _ => operation.kind().name(),
    }
}

/// Whether objects or locks are probed with operations like this one.
pub(super) fn is_probe(operation: &Operation) -> bool {
    operation.is_read_only()
        || is_acquisition(operation.kind())
        || ["request", "poll"].contains(&kind_name(operation))
}

/// Whether the operation belongs to a lock or a subscription, and so to its client's connection.
pub(super) fn is_tied_to_session(operation: &Operation) -> bool {
    use OperationKind::{GuardedWrite, Release, ReleasePermits, Renew, Request};
    let kind = operation.kind();
    is_acquisition(kind)
        || matches!(
            kind,
            Request | Renew | Release | ReleasePermits | GuardedWrite
        )
        || ["subscribe", "receive"].contains(&kind_name(operation))
}
