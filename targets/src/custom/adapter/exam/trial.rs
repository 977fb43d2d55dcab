//! The adapter under test, with a timeout for every request, and servers that fail in known ways;
//! and the test of reads that are answered with nonsense.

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
use crate::custom::adapter::process::Adapter;
use crate::target::ClientSpec;

/// How long an adapter may take to start, beyond the timeout: a JVM needs a while.
const START_WITHIN: Duration = Duration::from_secs(10);
/// How long after the timeout an answer is still accepted.
const SLACK: Duration = Duration::from_millis(1500);
/// How often, and at which interval, to check whether the adapter has ended.
const LOOKS: usize = 200;
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The code of the reason if an answer does not come in time.
pub(super) const LATE: &str = "late";

/// The result if there is no valid answer, with how to correct the adapter.
pub(super) fn fault(what: &str, why: &Reason) -> AdapterCheckOutcome {
    let Reason { code, text } = why;
    Fault(match code.as_str() {
        LATE => format!(
            "{what}: no answer in time; answer every request with a line, and flush it (print(…, \
             flush=True) in Python)"
        ),
        "adapter-ended" => format!("{what}: {text}; catch every error, and answer info or fail"),
        _ => format!("{what}: {text}; answer each request once, in order, with its own id"),
    })
}

pub(super) struct AdapterUnderTest {
    adapter: Adapter,
    spec: ClientSpec,
}

impl AdapterUnderTest {
    pub(super) fn start(
        command: &[String],
        mark: &[(String, String)],
        address: SocketAddr,
        patience: Duration,
    ) -> io::Result<Self> {
        Ok(Self {
            adapter: Adapter::start(command, mark)?,
            spec: ClientSpec {
                process: 1,
                node: "n1".into(),
                address,
                nodes: [].into(),
                timeout: patience,
            },
        })
    }

    pub(super) async fn open(&mut self) -> Result<AdapterResponse, Reason> {
        let request = AdapterRequest::open(&self.spec);
        self.within(START_WITHIN + self.spec.timeout, &request)
            .await
    }

    pub(super) async fn ask(
        &mut self,
        request: &AdapterRequest,
    ) -> Result<AdapterResponse, Reason> {
        self.within(self.spec.timeout + SLACK, request).await
    }

    async fn within(
        &mut self,
        time: Duration,
        request: &AdapterRequest,
    ) -> Result<AdapterResponse, Reason> {
        let answer = timeout(time, self.adapter.ask(request)).await;
        answer.unwrap_or_else(|_| Err(Reason::new(LATE, "")))
    }

    /// Sends all requests at once, and reads the answers in order.
    pub(super) async fn ask_all(&mut self, requests: &[AdapterRequest]) -> Result<(), Reason> {
        let time = self.spec.timeout + SLACK;
        let answered = timeout(time, self.adapter.ask_all(requests)).await;
        answered.unwrap_or_else(|_| Err(Reason::new(LATE, "")))
    }

    /// Closes the adapter's standard input, and returns whether the adapter then ends.
    pub(super) async fn hang_up(mut self) -> bool {
        self.adapter.hang_up();
        for _ in 0..LOOKS {
            if self.adapter.life().has_ended() {
                return true;
            }
            sleep(LOOK_EVERY).await;
        }
        false
    }
}

/// This is not an answer in any protocol.
const NONSENSE: &[u8] = b"\x00\xff?? this is no answer ??\r\n\r\n";
/// An HTTP response with an unexpected text, as proxies send.
const STRANGE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 24\r\n\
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
    Strange,
    /// Answers with the HTTP status 200 and no text, and closes the connection.
    Empty,
}

impl ServerBehaviour {
    pub(super) const fn words(self) -> &'static str {
        match self {
            Self::Silent => "the server never answers",
            Self::HangUp => "the server hangs up after the request has arrived",
            Self::Nonsense => "the server's answer is nonsense",
            Self::Strange => "the server's answer, with status 200, is a text that means nothing",
            Self::Empty => "the server's answer, with status 200, is empty",
        }
    }

    const fn answer(self) -> Option<&'static [u8]> {
        match self {
            Self::Silent | Self::HangUp => None,
            Self::Nonsense => Some(NONSENSE),
            Self::Strange => Some(STRANGE),
            Self::Empty => Some(EMPTY),
        }
    }
}

/// A server, which ends when this is dropped.
pub(super) struct FaultyServer {
    pub(super) address: SocketAddr,
    heard: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

impl FaultyServer {
    pub(super) async fn start(manner: ServerBehaviour) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let heard = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&heard);
        let task = tokio::spawn(async move {
            let mut open = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                open.spawn(serve(stream, manner, Arc::clone(&counted)));
            }
        });
        Ok(Self {
            address,
            heard,
            task,
        })
    }

    /// How many bytes were received.
    pub(super) fn heard(&self) -> u64 {
        self.heard.load(Ordering::Relaxed)
    }
}

impl Drop for FaultyServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(mut stream: TcpStream, manner: ServerBehaviour, heard: Arc<AtomicU64>) {
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut chunk).await {
        heard.fetch_add(count as u64, Ordering::Relaxed);
        if manner == ServerBehaviour::Silent {
            continue;
        }
        if let Some(answer) = manner.answer() {
            // The client may have gone.
            let _ = stream.write_all(answer).await;
        }
        return;
    }
}

pub(super) async fn unused_address() -> io::Result<SocketAddr> {
    TcpListener::bind("127.0.0.1:0").await?.local_addr()
}

/// One read for each kind of adapter. The first one that the adapter supports is used.
fn reads() -> Vec<Operation> {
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
    /// Requests a read from servers that answer nonsense. The adapter must not turn the answer into
    /// a value: a read of a value that was never written would accuse a correct system.
    pub(super) async fn misread(&self) -> AdapterCheckResult {
        for read in reads() {
            let mut endings = Vec::new();
            for manner in [
                ServerBehaviour::Nonsense,
                ServerBehaviour::Strange,
                ServerBehaviour::Empty,
            ] {
                let answer = self.asked(&read, manner).await?;
                if is_unsupported(&answer) {
                    break;
                }
                if let Some(made) = made_up(&answer, manner) {
                    let (kind, what) = (read.kind(), manner.words());
                    return Ok(Fault(format!(
                        "{kind} is answered ok with {made} although {what}: answer info to what \
                         cannot be read as a value; one that nobody wrote makes false violations"
                    )));
                }
                endings.push(format!("{:?}", answer.ending).to_lowercase());
            }
            if !endings.is_empty() {
                return Ok(Pass(format!("{}: {}", read.kind(), endings.join(", "))));
            }
        }
        Ok(Pass("it knows no reads".into()))
    }
}

/// The value that the adapter made of nonsense, if it did, and not an empty answer.
fn made_up(answer: &AdapterResponse, manner: ServerBehaviour) -> Option<Json> {
    let value = answer.value.clone().unwrap_or_default();
    let is_nothing = match &value {
        Json::Null => true,
        Json::String(text) => text.is_empty(),
        Json::Array(list) => list.is_empty(),
        _ => false,
    };
    let is_right =
        answer.ending != AdapterOutcome::Ok || (manner == ServerBehaviour::Empty && is_nothing);
    (!is_right).then_some(value)
}
