//! The client for all reference targets: one connection that speaks the wire protocol.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use serde_json::Value as Json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tribunal_results::{NodeId, Operation, Outcome, Reason};

use crate::node::Status;
use crate::node::wire::error::outcome_of;
use crate::node::wire::{LineReader, Message, MessageBody, NextLine, WireError, operation};
use crate::target::{
    Client, ClientSpec, Failure, Pending, Probe, error_outcome, peek, unknown, write_request,
};

earlier_names!(reference::client);

/// The request that asks for an operation. `timeout` is how long the client waits for the answer.
pub fn request(operation: &Operation, timeout: Duration) -> MessageBody {
    let body = operation::request(operation);
    match operation {
        Operation::Acquire {
            ticket: Some(_), ..
        }
        | Operation::AcquirePermits { .. } => body.with("wait_ms", wait_ms(timeout)),
        _ => body,
    }
}

/// The field with a session's context. Nodes use it; clients only return it.
pub const CONTEXT: &str = "context";

/// Adds the last context of the session to a request.
pub fn in_context(request: MessageBody, context: Option<&Json>) -> MessageBody {
    match context {
        Some(context) => request.with(CONTEXT, context.clone()),
        None => request,
    }
}

/// How long an acquire may wait at the node, so that the answer is in time.
fn wait_ms(timeout: Duration) -> Json {
    let wait = timeout.mul_f64(0.6).as_millis();
    Json::from(u64::try_from(wait).unwrap_or(u64::MAX))
}

/// The outcome of an operation, from the answer to its request.
pub fn outcome(operation: &Operation, answer: &MessageBody) -> Outcome {
    if answer.kind() == "error" {
        return error_outcome(operation, answer);
    }
    match operation::answer(operation, answer) {
        Ok(answer) => Outcome::Ok(answer),
        Err(text) => unknown(operation, Reason::new("bad-answer", text)),
    }
}

/// Numbers the requests of all clients of this process, never twice: a late answer must not be
/// taken for that to another request, even on a new connection.
static NEXT_MSG_ID: AtomicU64 = AtomicU64::new(1);

/// Opens a connection as client `c<process>` and greets the node.
///
/// # Errors
/// `refused`, or `no-connection` for anything else. No operation has been sent.
pub async fn open(spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
    let connecting = async {
        let name = format!("c{}", spec.process).into();
        let mut wire = WireConnection::connect(name, spec.node.clone(), spec.address).await?;
        match wire.ask(MessageBody::new("hello")).await?.kind() {
            "hello_ok" => Ok(wire),
            other => Err(io::Error::other(format!(
                "hello was answered with {other:?}"
            ))),
        }
    };
    match connecting.await {
        Ok(wire) => Ok(Box::new(WireClient {
            wire,
            timeout: spec.timeout,
            broken: false,
            context: None,
        })),
        Err(e) => Err(reason_of(&e, spec)),
    }
}

fn reason_of(error: &io::Error, spec: &ClientSpec) -> Reason {
    let code = match error.kind() {
        io::ErrorKind::ConnectionRefused => "refused",
        _ => "no-connection",
    };
    Reason::new(code, format!("{} at {}: {error}", spec.node, spec.address))
}

/// Asks the node at `address` for its status.
///
/// # Errors
/// If there is no connection, or no valid answer.
pub async fn status(address: SocketAddr) -> io::Result<Status> {
    StatusClient::to(address).ask().await
}

/// Asks the node at an address for its status, over one connection as long as it lasts.
pub(crate) struct StatusClient {
    address: SocketAddr,
    /// `None` while an answer is awaited, so that dropping the request closes the connection.
    wire: Option<WireConnection>,
}

impl StatusClient {
    pub(crate) const fn to(address: SocketAddr) -> Self {
        Self {
            address,
            wire: None,
        }
    }

    async fn ask(&mut self) -> io::Result<Status> {
        let kept = self.wire.take();
        let mut wire = match kept.and_then(|mut wire| (!wire.is_closed()).then_some(wire)) {
            Some(wire) => wire,
            None => WireConnection::connect("probe".into(), "".into(), self.address).await?,
        };
        let answer = wire.ask(MessageBody::new("status")).await?;
        self.wire = Some(wire);
        let read = || {
            Ok(Status {
                ready: answer.field("ready")?,
                role: answer.field("role")?,
                leader: answer.field("leader")?,
                detail: answer.field("detail")?,
                members: answer.field("members")?,
            })
        };
        read().map_err(|e: WireError| io::Error::new(io::ErrorKind::InvalidData, e))
    }
}

impl Probe for StatusClient {
    fn status(&mut self) -> Pending<'_, io::Result<Status>> {
        Box::pin(self.ask())
    }
}

/// Sends an administrative request to the node at `address`.
///
/// # Errors
/// There is no connection, or the answer is an error or missing.
pub async fn demand(
    node: &NodeId,
    address: SocketAddr,
    request: MessageBody,
) -> Result<(), Reason> {
    let demanding = async {
        let mut wire = WireConnection::connect("admin".into(), node.clone(), address).await?;
        wire.ask(request).await
    };
    let lost = |e: io::Error| Reason::new("no-answer", format!("{node} at {address}: {e}"));
    let answer = demanding.await.map_err(lost)?;
    match outcome_of(&answer) {
        Outcome::Fail(reason) | Outcome::Info(reason) if answer.kind() == "error" => Err(reason),
        _ => Ok(()),
    }
}

struct WireConnection {
    name: NodeId,
    node: NodeId,
    lines: LineReader<OwnedReadHalf>,
    write: OwnedWriteHalf,
}

impl WireConnection {
    async fn connect(name: NodeId, node: NodeId, address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (read, write) = stream.into_split();
        Ok(Self {
            name,
            node,
            lines: LineReader::new(read),
            write,
        })
    }

    async fn ask(&mut self, body: MessageBody) -> io::Result<MessageBody> {
        let (msg_id, line) = self.compose(body)?;
        self.write.write_all(&line).await?;
        self.answer_to(msg_id).await
    }

    /// Encodes a request, and returns its number and its line.
    fn compose(&self, body: MessageBody) -> io::Result<(u64, Vec<u8>)> {
        let msg_id = NEXT_MSG_ID.fetch_add(1, Ordering::Relaxed);
        let body = body.with("msg_id", msg_id);
        let message = Message::new(self.name.clone(), self.node.clone(), body);
        let line = message.encode().map_err(io::Error::other)?;
        Ok((msg_id, line))
    }

    /// Waits for the answer to the request `msg_id`, and ignores late ones to others.
    async fn answer_to(&mut self, msg_id: u64) -> io::Result<MessageBody> {
        loop {
            let line = match self.lines.next().await? {
                NextLine::Whole(line) => line,
                NextLine::TooLong => return Err(io::Error::other("an answer is too long")),
                NextLine::End => return Err(io::ErrorKind::UnexpectedEof.into()),
            };
            let message = Message::decode(line).map_err(io::Error::other)?;
            if message.body.in_reply_to() == Some(msg_id) {
                return Ok(message.body);
            }
        }
    }

    /// Whether the connection is known to be closed. Does not wait.
    fn is_closed(&mut self) -> bool {
        let next = peek(self.lines.source_mut().as_ref());
        matches!(next, Poll::Ready(Ok(0) | Err(_)))
    }
}

struct WireClient {
    wire: WireConnection,
    timeout: Duration,
    broken: bool,
    context: Option<Json>,
}

impl WireClient {
    async fn perform(&mut self, operation: &Operation) -> Result<Outcome, Failure> {
        let body = request(operation, self.timeout);
        let body = in_context(body, self.context.as_ref());
        let (msg_id, line) = self.wire.compose(body).map_err(Failure::not_sent)?;
        // Until the answer arrives, the connection cannot be used for another operation.
        self.broken = true;
        write_request(&mut self.wire.write, &line).await?;
        let answer = self.wire.answer_to(msg_id).await.map_err(Failure::lost)?;
        self.broken = false;
        if let Some(context) = answer.json(CONTEXT) {
            self.context = Some(context.clone());
        }
        Ok(outcome(operation, &answer))
    }
}

impl Client for WireClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(async move {
            let ended = self.perform(operation).await;
            ended.unwrap_or_else(|failure| failure.outcome(operation))
        })
    }

    fn context(&self) -> Option<&Json> {
        self.context.as_ref()
    }

    fn resume(&mut self, context: Json) {
        self.context = Some(context);
    }

    fn is_usable(&mut self) -> bool {
        !self.broken && !self.wire.is_closed()
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::Answer;

    use super::*;
    use crate::node::wire::ErrorCode;
    use crate::target::example;

    fn acquire() -> Operation {
        example(r#"acquire a {"ticket":3}"#)
    }

    #[test]
    fn an_acquire_waits_at_the_node_for_less_than_at_the_client() {
        let body = request(&acquire(), Duration::from_secs(1));
        assert_eq!(body.field::<u64>("wait_ms").unwrap(), 600);
    }

    #[test]
    fn a_read_of_a_missing_key_is_ok_and_absent() {
        let read = example("read k1");
        let missing = WireError::new(ErrorCode::KeyDoesNotExist, "").body();
        assert_eq!(outcome(&read, &missing), Outcome::Ok(Answer::Value(None)));
        let cas = example("cas k1 [1,2]");
        assert!(
            matches!(outcome(&cas, &missing), Outcome::Fail(r) if r.code == "key-does-not-exist")
        );
    }
}
