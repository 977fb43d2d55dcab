//! Error codes of the wire protocol. A *definite* error guarantees that the request has not taken
//! effect and never will.

use tribunal_results::{Outcome, Reason};

use super::MessageBody;

/// The kind of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// The request timed out.
    Timeout,
    /// There is no node of that name.
    NodeNotFound,
    /// The node does not support this type of request.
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

/// For each error code: its number on the wire, its name, and whether it is definite (guarantees
/// that the request had no effect).
const ERROR_CODES: [(ErrorCode, u64, &str, bool); 11] = [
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

#[doc(hidden)]
impl ErrorCode {
    /// The code's number on the wire.
    pub fn number(self) -> u64 {
        let row = ERROR_CODES.iter().find(|row| row.0 == self);
        row.map_or(13, |row| row.1)
    }

    /// The protocol's code with this number, if there is one.
    pub fn from_number(number: u64) -> Option<Self> {
        ERROR_CODES
            .iter()
            .find(|row| row.1 == number)
            .map(|row| row.0)
    }
}

/// An error that a node sends in reply to a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct WireError {
    /// The kind of the error.
    pub code: ErrorCode,
    /// A human-readable description.
    pub text: String,
}

impl WireError {
    /// Creates an error with a code and a description.
    pub fn new(code: ErrorCode, text: impl Into<String>) -> Self {
        Self {
            code,
            text: text.into(),
        }
    }

    /// Creates a definite error for a request with a missing or invalid field.
    pub fn malformed(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::MalformedRequest, text)
    }

    /// Creates a definite error for a request of the unsupported type `kind`.
    pub fn not_supported(kind: &str) -> Self {
        Self::new(
            ErrorCode::NotSupported,
            format!("unsupported request type {kind:?}"),
        )
    }

    /// Creates a definite error for a request whose precondition does not hold.
    pub fn precondition(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::PreconditionFailed, text)
    }

    /// Creates a definite error for a request that cannot be served now.
    pub fn unavailable(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::TemporarilyUnavailable, text)
    }

    /// Converts the error to the body of a reply.
    pub fn body(&self) -> MessageBody {
        MessageBody::new("error")
            .with("code", self.code.number())
            .with("text", self.text.as_str())
    }
}

/// Converts an `error` reply to an outcome: `Fail` if the code is definite, otherwise `Info`.
/// Unknown codes, including all above 1000, are indeterminate.
pub fn outcome_of(body: &MessageBody) -> Outcome {
    let text: String = body.field("text").unwrap_or_default();
    let Ok(number) = body.field::<u64>("code") else {
        return Outcome::Info(Reason::new("unknown-error", text));
    };
    match ERROR_CODES.iter().find(|row| row.1 == number) {
        Some((_, _, name, true)) => Outcome::Fail(Reason::new(*name, text)),
        Some((_, _, name, false)) => Outcome::Info(Reason::new(*name, text)),
        None => Outcome::Info(Reason::new(format!("error-{number}"), text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_round_trip_through_their_numbers() {
        for (code, number, ..) in ERROR_CODES {
            assert_eq!(code.number(), number);
            assert_eq!(ErrorCode::from_number(number), Some(code));
        }
    }

    #[test]
    fn definite_errors_are_fail_and_all_others_info() {
        let outcome = |code: u64| outcome_of(&MessageBody::new("error").with("code", code));
        for definite in [1, 10, 11, 12, 14, 20, 21, 22, 30] {
            assert!(matches!(outcome(definite), Outcome::Fail(_)), "{definite}");
        }
        for unknown in [0, 13, 2, 999, 1000, 4711] {
            assert!(matches!(outcome(unknown), Outcome::Info(_)), "{unknown}");
        }
        assert!(matches!(
            outcome_of(&MessageBody::new("error")),
            Outcome::Info(_)
        ));
    }
}
