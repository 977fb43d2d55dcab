//! The adapter under test, servers that fail in known ways, and the check of garbled reads.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::Value as Json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tribunal_results::{Operation, Reason};

use super::AdapterCheckOutcome::{self, Fault, Pass};
use super::{AdapterCheckResult, AdapterTest, is_unsupported};
use crate::custom::adapter::message::{AdapterOutcome, AdapterRequest, AdapterResponse};
use crate::custom::adapter::process::ADDRESSES_VARIABLE;
use crate::custom::adapter::process::Adapter;
use crate::target::ClientSpec;

/// The extra time that an adapter gets for its first request, in addition to the operation timeout.
/// Some runtimes, such as a JVM, take seconds to start.
const START_WITHIN: Duration = Duration::from_secs(10);
/// How long after the operation timeout has expired the adapter's response is still accepted.
const RESPONSE_GRACE: Duration = Duration::from_millis(1500);
/// How many times to check whether the adapter has exited, at intervals of [`EXIT_POLL_INTERVAL`].
const EXIT_POLLS: usize = 200;
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The reason code for a response that does not arrive in time.
pub(super) const TIMED_OUT: &str = "late";
const LATE_ADVICE: &str =
    "answer every request within timeout_ms, even if the server sends no greeting or response";
const SILENCE_ADVICE: &str =
    "print one line for every request, and flush it (print(…, flush=True) in Python)";

/// The result of a check that got no valid response, with advice on how to fix the adapter.
pub(super) fn no_response_fault(step: &str, reason: &Reason) -> AdapterCheckOutcome {
    let Reason { code, text } = reason;
    Fault(match code.as_str() {
        TIMED_OUT => format!("{step}: no response in time; {text}"),
        "adapter-ended" => format!("{step}: {text}; catch every error, and return info or fail"),
        _ => format!("{step}: {text}; answer each request once, in order, with its own id"),
    })
}

pub(super) fn client_spec(address: SocketAddr, timeout: Duration) -> ClientSpec {
    ClientSpec {
        process: 1,
        node: "n1".into(),
        address,
        nodes: [("n1".into(), address)].into(),
        timeout,
    }
}

pub(super) struct AdapterUnderTest {
    adapter: Adapter,
    command: Vec<String>,
    env: Vec<(String, String)>,
    spec: ClientSpec,
}

impl AdapterUnderTest {
    pub(super) fn start(
        command: &[String],
        env: &[(String, String)],
        address: SocketAddr,
        operation_timeout: Duration,
    ) -> io::Result<Self> {
        Ok(Self {
            adapter: Adapter::start(
                command,
                &[&[(ADDRESSES_VARIABLE.into(), address.to_string())], env].concat(),
                None,
            )?,
            command: command.to_vec(),
            env: env.to_vec(),
            spec: client_spec(address, operation_timeout),
        })
    }

    pub(super) async fn open_connection(&mut self) -> Result<AdapterResponse, Reason> {
        match self.send_open().await {
            Err(reason)
                if reason.code == TIMED_OUT && !self.can_answer().await.unwrap_or(false) =>
            {
                Err(Reason::new(TIMED_OUT, SILENCE_ADVICE))
            }
            result => result,
        }
    }

    /// Whether another instance answers `open` when it has no server to wait for.
    async fn can_answer(&self) -> io::Result<bool> {
        let mut other = Self::start(
            &self.command,
            &self.env,
            unused_address().await?,
            self.spec.timeout,
        )?;
        Ok(!other
            .send_open()
            .await
            .is_err_and(|it| it.code == TIMED_OUT))
    }

    async fn send_open(&mut self) -> Result<AdapterResponse, Reason> {
        let request = AdapterRequest::open(&self.spec);
        self.call_with_timeout(START_WITHIN + self.spec.timeout, &request)
            .await
    }

    pub(super) async fn call(
        &mut self,
        request: &AdapterRequest,
    ) -> Result<AdapterResponse, Reason> {
        self.call_with_timeout(self.spec.timeout + RESPONSE_GRACE, request)
            .await
    }

    async fn call_with_timeout(
        &mut self,
        limit: Duration,
        request: &AdapterRequest,
    ) -> Result<AdapterResponse, Reason> {
        let answer = timeout(limit, self.adapter.call(request)).await;
        answer.unwrap_or_else(|_| Err(Reason::new(TIMED_OUT, LATE_ADVICE)))
    }

    /// Pipelines the requests, and reads the responses in order.
    pub(super) async fn call_all(&mut self, requests: &[AdapterRequest]) -> Result<(), Reason> {
        let limit = self.spec.timeout + RESPONSE_GRACE;
        let answered = timeout(limit, self.adapter.call_all(requests)).await;
        answered.unwrap_or_else(|_| Err(Reason::new(TIMED_OUT, LATE_ADVICE)))
    }

    /// Closes the adapter's standard input, and returns whether the adapter then exits.
    pub(super) async fn exits_after_stdin_closes(mut self) -> bool {
        self.adapter.hang_up();
        for _ in 0..EXIT_POLLS {
            if self.adapter.life().has_ended() {
                return true;
            }
            sleep(EXIT_POLL_INTERVAL).await;
        }
        false
    }
}

/// Bytes that are not a valid response in any protocol.
const NONSENSE: &[u8] = b"\x00\xff?? this is no answer ??\r\n\r\n";
/// A valid HTTP response whose body is not the expected data, like an error page from a proxy.
const UNEXPECTED_TEXT: &[u8] =
    b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 24\r\n\
    Connection: close\r\n\r\n?? this is no answer ??\n";
/// An HTTP response without a body.
const EMPTY: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerBehaviour {
    Silent,
    HangUp,
    /// Answers nonsense, and closes the connection.
    Nonsense,
    /// Answers with the HTTP status 200 and a meaningless text, and closes the connection.
    UnexpectedText,
    /// Answers with the HTTP status 200 and no text, and closes the connection.
    Empty,
}

impl ServerBehaviour {
    pub(super) const fn description(self) -> &'static str {
        match self {
            Self::Silent => "the server never answers",
            Self::HangUp => "the server hangs up after the request has arrived",
            Self::Nonsense => "the server's response is garbage",
            Self::UnexpectedText => "the server responds with status 200 and meaningless text",
            Self::Empty => "the server responds with status 200 and an empty body",
        }
    }

    const fn response_bytes(self) -> Option<&'static [u8]> {
        match self {
            Self::Silent | Self::HangUp => None,
            Self::Nonsense => Some(NONSENSE),
            Self::UnexpectedText => Some(UNEXPECTED_TEXT),
            Self::Empty => Some(EMPTY),
        }
    }
}

/// A server that fails in a known way. It stops when dropped.
pub(super) struct FaultyServer {
    pub(super) address: SocketAddr,
    bytes_received: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl FaultyServer {
    pub(super) async fn start(behaviour: ServerBehaviour) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let bytes_received = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&bytes_received);
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve_connection(stream, behaviour, Arc::clone(&counted)));
            }
        });
        Ok(Self {
            address,
            bytes_received,
            task,
        })
    }

    pub(super) fn bytes_received(&self) -> u64 {
        self.bytes_received.load(Ordering::Relaxed)
    }
}

impl Drop for FaultyServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve_connection(
    mut stream: TcpStream,
    behaviour: ServerBehaviour,
    bytes_received: Arc<AtomicU64>,
) {
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut chunk).await {
        bytes_received.fetch_add(count as u64, Ordering::Relaxed);
        if behaviour == ServerBehaviour::Silent {
            continue;
        }
        if let Some(answer) = behaviour.response_bytes() {
            // Ignore write errors: the client may already have disconnected.
            let _ = stream.write_all(answer).await;
        }
        return;
    }
}

pub(super) async fn unused_address() -> io::Result<SocketAddr> {
    TcpListener::bind("127.0.0.1:0").await?.local_addr()
}

/// Returns an example read for each data type. The check of garbled reads uses the first one that
/// the adapter supports.
fn example_reads() -> Vec<Operation> {
    let key = || "k1".into();
    vec![
        Operation::Read { key: key() },
        Operation::Members { key: key() },
        Operation::Count { key: key() },
        Operation::Elements { key: key() },
        Operation::Balances { key: key() },
    ]
}

impl AdapterTest<'_> {
    /// Reads from servers that answer nonsense. The adapter must not turn the answer into a value:
    /// a read of a value that was never written would be a false violation.
    pub(super) async fn check_garbled_reads(&self) -> AdapterCheckResult {
        for read in example_reads() {
            let mut outcomes = Vec::new();
            for behaviour in [
                ServerBehaviour::Nonsense,
                ServerBehaviour::UnexpectedText,
                ServerBehaviour::Empty,
            ] {
                let answer = self.invoke_on_faulty_server(&read, behaviour).await?;
                if is_unsupported(&answer) {
                    break;
                }
                if let Some(value) = invented_value(&answer, behaviour) {
                    let (kind, situation) = (read.kind(), behaviour.description());
                    return Ok(Fault(format!(
                        "{kind} returned ok with {value} although {situation}: return info if the \
                         response cannot be parsed; a value that was never written causes false violations"
                    )));
                }
                outcomes.push(format!("{:?}", answer.ending).to_lowercase());
            }
            if !outcomes.is_empty() {
                return Ok(Pass(format!("{}: {}", read.kind(), outcomes.join(", "))));
            }
        }
        Ok(Pass("the adapter supports no reads".into()))
    }
}

/// Returns the value that the adapter made up from a garbled server response, or `None` if the
/// adapter behaved correctly. Returning an empty value for an empty response body counts as
/// correct.
fn invented_value(answer: &AdapterResponse, behaviour: ServerBehaviour) -> Option<Json> {
    let value = answer.value.clone().unwrap_or_default();
    let is_empty = match &value {
        Json::Null => true,
        Json::String(text) => text.is_empty(),
        Json::Array(list) => list.is_empty(),
        _ => false,
    };
    let is_correct =
        answer.ending != AdapterOutcome::Ok || (behaviour == ServerBehaviour::Empty && is_empty);
    (!is_correct).then_some(value)
}
