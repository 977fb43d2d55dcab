//! Error codes of the wire protocol. After a *definite* one, the request never has an effect.

use tribunal_results::{Outcome, Reason};

use super::MessageBody;

earlier_names!(node::wire::error);

/// The kind of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// Nobody answered in time.
    Timeout,
    /// There is no node of that name.
    NodeNotFound,
    /// The node does not support such a request.
    NotSupported,
    /// The request cannot be served now, and had no effect.
    TemporarilyUnavailable,
    /// The request lacks a field, or one has the wrong type.
    MalformedRequest,
    /// The node failed while it served the request.
    Crash,
    /// The node aborted the request, which had no effect.
    Abort,
    /// The key does not exist.
    KeyDoesNotExist,
    /// The key exists already.
    KeyAlreadyExists,
    /// A condition of the request does not hold.
    PreconditionFailed,
    /// The transaction conflicts with another.
    TxnConflict,
}

/// Each code with its number on the wire, its name, and whether it is definite.
const TABLE: [(ErrorCode, u64, &str, bool); 11] = [
    (ErrorCode::Timeout, 0, "timeout", false),
    (ErrorCode::NodeNotFound, 1, "node-not-found", true),
    (ErrorCode::NotSupported, 10, "not-supported", true),
    (
        ErrorCode::TemporarilyUnavailable,
        11,
        "temporarily-unavailable",
        true,
    ),
    (ErrorCode::MalformedRequest, 12, "malformed-request", true),
    (ErrorCode::Crash, 13, "crash", false),
    (ErrorCode::Abort, 14, "abort", true),
    (ErrorCode::KeyDoesNotExist, 20, "key-does-not-exist", true),
    (ErrorCode::KeyAlreadyExists, 21, "key-already-exists", true),
    (
        ErrorCode::PreconditionFailed,
        22,
        "precondition-failed",
        true,
    ),
    (ErrorCode::TxnConflict, 30, "txn-conflict", true),
];

impl ErrorCode {
    /// Its number on the wire.
    pub fn number(self) -> u64 {
        let row = TABLE.iter().find(|row| row.0 == self);
        row.map_or(13, |row| row.1)
    }

    /// The protocol's code with this number, if there is one.
    pub fn from_number(number: u64) -> Option<Self> {
        TABLE.iter().find(|row| row.1 == number).map(|row| row.0)
    }
}

/// An error in an answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct WireError {
    /// The kind of the error.
    pub code: ErrorCode,
    /// A description for people.
    pub text: String,
}

impl WireError {
    /// An error with a code and a description.
    pub fn new(code: ErrorCode, text: impl Into<String>) -> Self {
        Self {
            code,
            text: text.into(),
        }
    }

    /// The request is malformed.
    pub fn malformed(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::MalformedRequest, text)
    }

    /// The node does not support requests of this type.
    pub fn not_supported(kind: &str) -> Self {
        Self::new(
            ErrorCode::NotSupported,
            format!("no request of type {kind:?}"),
        )
    }

    /// A condition of the request does not hold.
    pub fn precondition(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::PreconditionFailed, text)
    }

    /// The request cannot be served now, and had no effect.
    pub fn unavailable(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::TemporarilyUnavailable, text)
    }

    /// The error as the body of an answer.
    pub fn body(&self) -> MessageBody {
        MessageBody::new("error")
            .with("code", self.code.number())
            .with("text", self.text.as_str())
    }
}

/// The outcome of the operation that an `error` body answers: `Fail` if the code is definite.
/// Unknown codes, among them all above 1000, are not.
pub fn outcome_of(body: &MessageBody) -> Outcome {
    let text: String = body.field("text").unwrap_or_default();
    let Ok(number) = body.field::<u64>("code") else {
        return Outcome::Info(Reason::new("unknown-error", text));
    };
    match TABLE.iter().find(|row| row.1 == number) {
        Some((_, _, name, true)) => Outcome::Fail(Reason::new(*name, text)),
        Some((_, _, name, false)) => Outcome::Info(Reason::new(*name, text)),
        None => Outcome::Info(Reason::new(format!("error-{number}"), text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_one_number_and_comes_back_from_it() {
        for (code, number, ..) in TABLE {
            assert_eq!(code.number(), number);
            assert_eq!(ErrorCode::from_number(number), Some(code));
        }
    }

    #[test]
    fn definite_errors_are_fail_and_all_others_info() {
        let of = |code: u64| outcome_of(&MessageBody::new("error").with("code", code));
        for definite in [1, 10, 11, 12, 14, 20, 21, 22, 30] {
            assert!(matches!(of(definite), Outcome::Fail(_)), "{definite}");
        }
        for unknown in [0, 13, 2, 999, 1000, 4711] {
            assert!(matches!(of(unknown), Outcome::Info(_)), "{unknown}");
        }
        assert!(matches!(
            outcome_of(&MessageBody::new("error")),
            Outcome::Info(_)
        ));
    }
}
