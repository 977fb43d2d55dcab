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
use tribunal_results::history::replica::ReplicaReport;
use tribunal_results::{NodeId, Operation, Outcome, Reason};

use crate::node::Status;
use crate::node::wire::error::outcome_of;
use crate::node::wire::{LineReader, Message, MessageBody, NextLine, WireError, operation};
use crate::target::{
    Client, ClientSpec, Failure, Pending, Probe, error_reply_to_outcome, peek_readable, unknown,
    write_request,
};

/// Builds the request for an operation. `timeout` is how long the client waits for the reply.
pub fn request(operation: &Operation, timeout: Duration) -> MessageBody {
    let body = operation::request(operation);
    match operation {
        Operation::Acquire {
            ticket: Some(_), ..
        }
        | Operation::AcquirePermits { .. } => body.with("wait_ms", acquire_wait_ms(timeout)),
        _ => body,
    }
}

/// The name of the message field that carries a session's causal context. The context is opaque to
/// clients, which only return it with their next request.
pub const CONTEXT: &str = "context";

/// Adds the session's latest causal context, if it has one, to a request.
pub fn in_context(request: MessageBody, context: Option<&Json>) -> MessageBody {
    match context {
        Some(context) => request.with(CONTEXT, context.clone()),
        None => request,
    }
}

/// Returns how long a lock acquisition may block at the node, in milliseconds: 60% of the client's
/// `timeout`, so that the reply arrives before the client times out.
fn acquire_wait_ms(timeout: Duration) -> Json {
    let wait = timeout.mul_f64(0.6).as_millis();
    Json::from(u64::try_from(wait).unwrap_or(u64::MAX))
}

/// Converts `response`, the node's reply to `operation`, into the outcome of that operation.
pub fn outcome(operation: &Operation, response: &MessageBody) -> Outcome {
    if response.kind() == "error" {
        return error_reply_to_outcome(operation, response);
    }
    match operation::answer(operation, response) {
        Ok(answer) => Outcome::Ok(answer),
        Err(text) => unknown(operation, Reason::new("bad-answer", text)),
    }
}

/// Message ids are unique across all clients of this process, so a late reply is never mistaken for
/// the reply to another request, even on a new connection.
static NEXT_MSG_ID: AtomicU64 = AtomicU64::new(1);

/// Connects as client `c<process>` and exchanges `hello` with the node.
///
/// # Errors
/// Fails with the code `refused` if the connection was refused, and with `no-connection` otherwise.
/// In both cases, no operation has been sent to the node.
pub async fn open(spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
    let connecting = async {
        let name = format!("c{}", spec.process).into();
        let mut wire = WireConnection::connect(name, spec.node.clone(), spec.address).await?;
        match wire
            .send_and_await_reply(MessageBody::new("hello"))
            .await?
            .kind()
        {
            "hello_ok" => Ok(wire),
            other => Err(io::Error::other(format!(
                "expected a `hello_ok` reply to `hello`, got {other:?}"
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
        Err(e) => Err(connect_failure(&e, spec)),
    }
}

fn connect_failure(error: &io::Error, spec: &ClientSpec) -> Reason {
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
    StatusClient::new(address).fetch_status().await
}

/// Asks the node at `address` for its position and hash; `None` if it does not answer.
pub(super) async fn query_replica(address: SocketAddr) -> Option<ReplicaReport> {
    let mut wire = WireConnection::connect("probe".into(), "".into(), address)
        .await
        .ok()?;
    let answer = wire
        .send_and_await_reply(MessageBody::new("status"))
        .await
        .ok()?;
    Some(ReplicaReport::from_status(|name| answer.get(name)).unwrap_or_default())
}

/// Queries a node's status, reusing one connection while it stays open.
pub(crate) struct StatusClient {
    address: SocketAddr,
    /// The open connection, if any. A request takes the connection out of this field while it is in
    /// flight, so that cancelling the request closes the connection.
    wire: Option<WireConnection>,
}

impl StatusClient {
    pub(crate) const fn new(address: SocketAddr) -> Self {
        Self {
            address,
            wire: None,
        }
    }

    async fn fetch_status(&mut self) -> io::Result<Status> {
        let cached = self.wire.take();
        let mut wire = match cached.and_then(|mut wire| (!wire.is_closed()).then_some(wire)) {
            Some(wire) => wire,
            None => WireConnection::connect("probe".into(), "".into(), self.address).await?,
        };
        let answer = wire
            .send_and_await_reply(MessageBody::new("status"))
            .await?;
        self.wire = Some(wire);
        let parse_status = || {
            Ok(Status {
                ready: answer.field("ready")?,
                role: answer.field("role")?,
                leader: answer.field("leader")?,
                detail: answer.field("detail")?,
                members: answer.field("members")?,
            })
        };
        parse_status().map_err(|e: WireError| io::Error::new(io::ErrorKind::InvalidData, e))
    }
}

impl Probe for StatusClient {
    fn status(&mut self) -> Pending<'_, io::Result<Status>> {
        Box::pin(self.fetch_status())
    }
}

/// Sends an administrative request to the node at `address`.
///
/// # Errors
/// The connection failed, the node did not reply, or its reply is an error.
pub async fn send_admin_request(
    node: &NodeId,
    address: SocketAddr,
    request: MessageBody,
) -> Result<(), Reason> {
    let exchange = async {
        let mut wire = WireConnection::connect("admin".into(), node.clone(), address).await?;
        wire.send_and_await_reply(request).await
    };
    let no_answer = |e: io::Error| Reason::new("no-answer", format!("{node} at {address}: {e}"));
    let answer = exchange.await.map_err(no_answer)?;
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

    /// Sends a request, and returns the reply to it. There is no timeout.
    async fn send_and_await_reply(&mut self, body: MessageBody) -> io::Result<MessageBody> {
        let (msg_id, line) = self.encode_request(body)?;
        self.write.write_all(&line).await?;
        self.read_reply(msg_id).await
    }

    /// Encodes a request. Returns the message id assigned to it, and the line of JSON to send.
    fn encode_request(&self, body: MessageBody) -> io::Result<(u64, Vec<u8>)> {
        let msg_id = NEXT_MSG_ID.fetch_add(1, Ordering::Relaxed);
        let body = body.with("msg_id", msg_id);
        let message = Message::new(self.name.clone(), self.node.clone(), body);
        let line = message.encode().map_err(io::Error::other)?;
        Ok((msg_id, line))
    }

    /// Waits for the reply to the request `msg_id`, skipping late replies to earlier requests.
    async fn read_reply(&mut self, msg_id: u64) -> io::Result<MessageBody> {
        loop {
            let line = match self.lines.next().await? {
                NextLine::Whole(line) => line,
                NextLine::TooLong => {
                    return Err(io::Error::other("the reply exceeds the line length limit"));
                }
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
        let next = peek_readable(self.lines.source_mut().as_ref());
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
    async fn try_invoke(&mut self, operation: &Operation) -> Result<Outcome, Failure> {
        let body = request(operation, self.timeout);
        let body = in_context(body, self.context.as_ref());
        let (msg_id, line) = self.wire.encode_request(body).map_err(Failure::not_sent)?;
        // If this future fails or is cancelled before the reply arrives, the connection must not be
        // reused.
        self.broken = true;
        write_request(&mut self.wire.write, &line).await?;
        let answer = self.wire.read_reply(msg_id).await.map_err(Failure::lost)?;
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
            let result = self.try_invoke(operation).await;
            result.unwrap_or_else(|failure| failure.outcome(operation))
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
    use crate::target::example_operation;

    fn acquire() -> Operation {
        example_operation(r#"acquire a {"ticket":3}"#)
    }

    #[test]
    fn an_acquire_times_out_at_the_node_before_the_client() {
        let body = request(&acquire(), Duration::from_secs(1));
        assert_eq!(body.field::<u64>("wait_ms").unwrap(), 600);
    }

    #[test]
    fn a_read_of_a_missing_key_is_ok_and_absent() {
        let read = example_operation("read k1");
        let missing = WireError::new(ErrorCode::KeyDoesNotExist, "").body();
        assert_eq!(outcome(&read, &missing), Outcome::Ok(Answer::Value(None)));
        let cas = example_operation("cas k1 [1,2]");
        assert!(
            matches!(outcome(&cas, &missing), Outcome::Fail(r) if r.code == "key-does-not-exist")
        );
    }
}
