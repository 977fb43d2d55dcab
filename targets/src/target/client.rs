//! One connection of one client to one node.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use serde_json::Value as Json;
use tokio::io::{AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::operation::doubt::Doubt;
use tribunal_results::{Answer, NodeId, Operation, Outcome, Reason};

use crate::node::Status;
use crate::node::wire::error::outcome_of;
use crate::node::wire::{ErrorCode, MessageBody};

/// A boxed future: the result of asynchronous methods in object-safe traits.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The parameters with which a client opens a connection.
#[derive(Clone, Debug)]
pub struct ClientSpec {
    /// The logical process that the client acts for. Nodes know it by this number (`c7`).
    pub process: u64,
    /// The node to connect to.
    pub node: NodeId,
    /// The address at which the client reaches that node.
    pub address: SocketAddr,
    /// Every node in order, this one included, with the address at which clients reach it. For
    /// clients that choose a node themselves, or contact several at once.
    pub nodes: Arc<[(NodeId, SocketAddr)]>,
    /// The timeout of each operation, and of opening the connection.
    pub timeout: Duration,
}

/// One connection of one client to one node.
///
/// The client alone decides the outcome of each operation: `Fail` only if the operation certainly
/// had no effect and never will. Once bytes have been sent, every error that the protocol does not
/// define as definite is `Info`.
pub trait Client: Send {
    /// Sends an operation and waits for the answer. The caller applies the timeout: dropping the
    /// future closes the connection, and the outcome is then indeterminate.
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome>;

    /// Like [`invoke`](Self::invoke), for a call that may wait or be cancelled. Notes in `usage` whether it was.
    #[doc(hidden)]
    fn invoke_as<'a>(
        &'a mut self,
        operation: &'a Operation,
        _usage: &'a mut CallUsage,
    ) -> Pending<'a, Outcome> {
        self.invoke(operation)
    }

    /// The parts of the last answer whose meaning the suite does not state.
    #[doc(hidden)]
    fn take_doubts(&mut self) -> Vec<Doubt> {
        Vec::new()
    }

    /// Hands the new connection over to a client that outlives its process.
    #[doc(hidden)]
    fn keep(&mut self, _is_shared: bool) -> Option<Arc<dyn KeptClient>> {
        None
    }

    /// Called on each new connection. Continues the worker's login, or performs one.
    #[doc(hidden)]
    fn log_in(&mut self, _login: super::login::SharedLogin) -> Pending<'_, Result<(), Reason>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Opaque session state that the node returned, such as a vector clock. The session passes it
    /// to its next connection.
    fn context(&self) -> Option<&Json> {
        None
    }

    /// Continues with the context of an earlier connection of the same session.
    fn resume(&mut self, _context: Json) {}

    /// The timeout of this operation, if it differs from the default.
    #[doc(hidden)]
    fn time_for(&self, _operation: &Operation) -> Option<Duration> {
        None
    }

    /// Adds what only the client knows to the reason of an operation that timed out.
    #[doc(hidden)]
    fn explain_timeout(&self, reason: Reason) -> Reason {
        reason
    }

    /// The id of the process that holds the connection, unless that is this one.
    #[doc(hidden)]
    fn pid(&self) -> Option<u32> {
        None
    }

    /// Closes a connection that would stay open for a while after the client is dropped.
    #[doc(hidden)]
    fn close(&mut self) -> Pending<'_, ()> {
        Box::pin(async {})
    }

    /// Whether the connection can carry another operation. It cannot after a failure or a missing
    /// answer, nor after the node has closed it.
    fn is_usable(&mut self) -> bool {
        true
    }
}

/// A client library's object, which is used again after errors. Dropping it closes it.
pub trait KeptClient: Send + Sync {
    /// The access of one process. Dropping that during a call closes a client that is not shared.
    fn attach(self: Arc<Self>, process: u64) -> Box<dyn Client>;

    /// Whether its connections have ended.
    fn is_closed(&self) -> bool;

    /// Whether further processes may attach.
    fn is_usable(&self) -> bool {
        !self.is_closed()
    }
}

/// Polls the status of one node.
pub trait Probe: Send {
    /// Requests the status. The caller applies the timeout, and may call this again after dropping
    /// the future.
    fn status(&mut self) -> Pending<'_, io::Result<Status>>;
}

/// The outcome of an indeterminate operation: `Info` if it mutates, and `Fail` for a read, which
/// has no effect either way.
pub fn unknown(operation: &Operation, reason: Reason) -> Outcome {
    if operation.kind().mutates() {
        Outcome::Info(reason)
    } else {
        Outcome::Fail(reason)
    }
}

/// Converts an error reply of the wire protocol to the outcome of `operation`. If a read gets the
/// error that the key does not exist, the read succeeds with no value.
pub(crate) fn error_reply_to_outcome(operation: &Operation, answer: &MessageBody) -> Outcome {
    let is_absent = answer.field::<u64>("code") == Ok(ErrorCode::KeyDoesNotExist.number());
    match (operation, outcome_of(answer)) {
        (Operation::Read { .. }, _) if is_absent => Outcome::Ok(Answer::Value(None)),
        (_, Outcome::Info(reason)) => unknown(operation, reason),
        (_, outcome) => outcome,
    }
}

/// Why a request was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request definitely had no effect: it was not sent, or the system rejected it.
    Refused(Reason),
    /// The request may have had an effect.
    Unknown(Reason),
}

impl Failure {
    /// Returns the reason, whether the failure is definite or not.
    pub fn reason(self) -> Reason {
        match self {
            Self::Refused(reason) | Self::Unknown(reason) => reason,
        }
    }

    /// The code of the reason.
    pub fn code(&self) -> &str {
        match self {
            Self::Refused(reason) | Self::Unknown(reason) => &reason.code,
        }
    }

    /// A definite failure: no part of the request was sent.
    pub fn not_sent(reason: impl ToString) -> Self {
        Self::Refused(Reason::new("not-sent", reason.to_string()))
    }

    /// An indeterminate failure: the connection was lost before the response arrived.
    pub fn lost(reason: impl ToString) -> Self {
        Self::Unknown(Reason::new("connection-lost", reason.to_string()))
    }

    /// An indeterminate failure: the response is invalid, or does not match the request.
    pub fn bad_answer(description: impl ToString) -> Self {
        Self::Unknown(Reason::new("bad-answer", description.to_string()))
    }

    /// A definite failure: the client does not support this operation.
    pub fn unsupported(operation: &Operation) -> Self {
        let text = format!("this client does not support {operation}");
        Self::Refused(Reason::new("not-supported", text))
    }

    /// Converts the failure to the outcome of `operation`: `Fail` if it is definite, otherwise as
    /// for [`unknown`].
    pub fn outcome(self, operation: &Operation) -> Outcome {
        match self {
            Self::Refused(reason) => Outcome::Fail(reason),
            Self::Unknown(reason) => unknown(operation, reason),
        }
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        Self::other(failure.reason().text)
    }
}

/// Writes a request to `stream`. If the first write fails, nothing was sent, so the failure is
/// definite. A later failure is indeterminate, since part of the request may have arrived.
pub(crate) async fn write_request(
    stream: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
) -> Result<(), Failure> {
    let sent = stream.write(bytes).await.map_err(Failure::not_sent)?;
    let rest = bytes.get(sent..).unwrap_or_default();
    stream.write_all(rest).await.map_err(Failure::lost)
}

/// Checks for a byte to read without blocking. Returns pending if there is none, and 0 at
/// end-of-file.
pub(crate) fn peek_readable(stream: &TcpStream) -> Poll<io::Result<usize>> {
    let mut context = Context::from_waker(Waker::noop());
    stream.poll_peek(&mut context, &mut ReadBuf::new(&mut [0]))
}
