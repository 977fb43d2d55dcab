//! The adapter under test, with a timeout for every request, and servers that fail in known ways;
//! and the tests with answers: nonsense, and those of a running server.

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
use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::AdapterCheckOutcome::{self, Fault, Pass, Warn};
use super::{AdapterCheckResult, AdapterTest, changes, is_unsupported};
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

impl AdapterTest<'_> {
    /// Requests all that the adapter supports from a running server without other clients.
    pub(super) async fn served(&self, server: SocketAddr) -> Result<AdapterCheckOutcome, String> {
        let mut trial = self.start(server).map_err(|e| e.to_string())?;
        ask(&mut trial, None).await?;
        let mut answered = Vec::new();
        for change in changes() {
            let Some(given) = ask(&mut trial, Some(&change)).await? else {
                continue;
            };
            answered.push(change.kind().name());
            // Otherwise the lock would not be free for the next test.
            if let Some(back) = back(&change, &given) {
                let answer = ask(&mut trial, Some(&back)).await?;
                answered.extend(answer.map(|_| back.kind().name()));
            }
            let Some((look, written)) = observation(&change) else {
                continue;
            };
            match ask(&mut trial, Some(&look)).await? {
                Some(seen) if shows(&seen, written) => answered.push(look.kind().name()),
                Some(seen) => {
                    return Err(format!(
                        "after {change} was answered ok, {look} says {seen:?}: nobody else should \
                         have changed it"
                    ));
                }
                None => {}
            }
        }
        Ok(match answered.is_empty() {
            true => Warn("the adapter supports nothing that was tried".into()),
            false => Pass(format!("{}: ok", answered.join(", "))),
        })
    }
}

/// Requests an operation, or opens a connection if there is none. Returns `None` if the adapter
/// does not support the operation. Any answer but `ok` is an error.
async fn ask(
    trial: &mut AdapterUnderTest,
    operation: Option<&Operation>,
) -> Result<Option<Answer>, String> {
    let what = operation.map_or("open", |operation| operation.kind().name());
    let answered = match operation {
        Some(operation) => trial.ask(&AdapterRequest::invoke(operation)).await,
        None => trial.open().await,
    };
    let answer = answered.map_err(|why| match fault(what, &why) {
        Fault(text) | Pass(text) | Warn(text) => text,
    })?;
    let Some(operation) = operation else {
        return match answer.ending {
            AdapterOutcome::Ok => Ok(None),
            _ => Err(format!("open is answered {}", answer.reason())),
        };
    };
    if is_unsupported(&answer) {
        return Ok(None);
    }
    match answer.outcome(operation) {
        Outcome::Ok(answer) => Ok(Some(answer)),
        Outcome::Fail(reason) => Err(format!("{what} is answered fail: {reason}")),
        Outcome::Info(reason) => Err(format!("{what} is answered info: {reason}")),
    }
}

/// The release of a lock that the change has acquired.
fn back(change: &Operation, given: &Answer) -> Option<Operation> {
    let Operation::TryAcquire { lock } = change else {
        return None;
    };
    let token = match given {
        Answer::Grant(grant) => grant.token,
        _ => tribunal_results::LockGrant::NO_TOKEN,
    };
    let lock = lock.clone();
    Some(Operation::Release { lock, token })
}

/// A read that must show the change, and the value to expect.
fn observation(change: &Operation) -> Option<(Operation, &Scalar)> {
    match change {
        Operation::Write { key, value } => Some((Operation::Read { key: key.clone() }, value)),
        Operation::Add { key, value } => Some((Operation::Members { key: key.clone() }, value)),
        _ => None,
    }
}

fn shows(seen: &Answer, written: &Scalar) -> bool {
    match seen {
        Answer::Value(value) => value.as_ref() == Some(written),
        Answer::Values(values) => values.contains(written),
        _ => false,
    }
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
