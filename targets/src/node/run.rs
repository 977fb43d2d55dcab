//! Runs a reference node: gives its machine sockets, timers and a write-ahead log.
//!
//! The event loop makes the records of the machine durable, and only then sends its messages.
//! Everything that becomes ready while the disk is busy shares the next sync (group commit).

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tribunal_results::NodeId;
use tribunal_results::options::OptionError;

use super::machine::{Input, Machine, Nanos, Outbox};
use super::network::{Routes, SocketEvent};
use super::stamp::{self, Stamper};
use super::stderr::note;
use super::wal::Wal;
use super::wire::{ErrorCode, Message, MessageBody, WireError};
use super::{NodeSpec, Status, network};

/// The name of the planted bug that records are not made durable, for targets that list it.
pub const NO_FSYNC: &str = "no-fsync";

/// The most events that may wait for the node; beyond this, sockets are not read.
const INBOX_MAX: usize = 1024;

#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe them")]
pub enum NodeError {
    #[error("no reference target is called {name:?}; there are: {known}")]
    UnknownTarget { name: String, known: String },
    #[error("{0}")]
    Spec(String),
    #[error("option {:?} of {target}: {}", .error.path, .error.message)]
    Option { target: String, error: OptionError },
    #[error("{target} has no planted bug {bug:?}; it has: {known}")]
    UnknownBug {
        target: String,
        bug: String,
        known: String,
    },
    #[error("can't listen on {address}: {source}; is another process using it?")]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },
    #[error("can't use the write-ahead log in {}: {source}", .data.display())]
    Log { data: PathBuf, source: io::Error },
    #[error("record {number} of the write-ahead log in {} is not one of {target}: {source}", .data.display())]
    Record {
        target: String,
        data: PathBuf,
        number: usize,
        source: serde_json::Error,
    },
    #[error("can't wait for SIGTERM: {0}")]
    Signal(io::Error),
}

/// Runs a node of the target called `target` until SIGTERM, with [logical clocks](super::stamp) if
/// it `stamps`. Dropping the future acts like a crash.
///
/// # Errors
/// Why it can't start, or that its log can't be written any more.
pub async fn run(
    target: &str,
    mut machine: Box<dyn Machine>,
    spec: NodeSpec,
    stamps: bool,
) -> Result<(), NodeError> {
    let mut terminate = signal(SignalKind::terminate()).map_err(NodeError::Signal)?;
    let wal = recover(target, &spec, &mut *machine)?;
    let stamper = match stamps {
        true => Some(
            Stamper::open(&spec.id, &spec.nodes, &spec.data).map_err(|source| NodeError::Log {
                data: spec.data.clone(),
                source,
            })?,
        ),
        false => None,
    };
    let listener = TcpListener::bind(spec.listen)
        .await
        .map_err(|source| NodeError::Listen {
            address: spec.listen,
            source,
        })?;
    note(&format!(
        "{} of {target} listens on {}",
        spec.id, spec.listen
    ));

    let (inbox, events) = mpsc::channel(INBOX_MAX);
    let mut sockets = JoinSet::new();
    for (peer, address) in &spec.peers {
        sockets.spawn(network::dial(peer.clone(), *address, inbox.clone()));
    }
    sockets.spawn(network::listen(listener, inbox));

    let event_loop = EventLoop {
        routes: Routes::new(spec.id.clone(), spec.peers.iter().map(|(id, _)| id.clone())),
        id: spec.id,
        machine,
        wal,
        out: Outbox::default(),
        timers: BinaryHeap::new(),
        stamper,
        origin: Instant::now(),
    };
    let stop = async move {
        terminate.recv().await;
        note("stopping as asked by SIGTERM");
    };
    let data = spec.data;
    event_loop
        .run(events, stop)
        .await
        .map_err(|source| NodeError::Log { data, source })
}

/// Opens the log, and restores the machine from its records.
fn recover(target: &str, spec: &NodeSpec, machine: &mut dyn Machine) -> Result<Wal, NodeError> {
    let data = spec.data.clone();
    let (wal, records) = Wal::open(&data).map_err(|source| NodeError::Log {
        data: data.clone(),
        source,
    })?;
    for (number, record) in records.iter().enumerate() {
        machine
            .recover(record)
            .map_err(|source| NodeError::Record {
                target: target.to_owned(),
                data: data.clone(),
                number,
                source,
            })?;
    }
    let wal = match spec.bug.as_deref() {
        Some(NO_FSYNC) => wal.without_sync(),
        _ => wal,
    };
    if !records.is_empty() {
        note(&format!("recovered {} records", records.len()));
    }
    Ok(wal)
}

/// The most inputs that share one sync.
const BATCH_MAX: usize = 256;

pub(super) struct EventLoop {
    pub(super) id: NodeId,
    pub(super) machine: Box<dyn Machine>,
    pub(super) wal: Wal,
    pub(super) routes: Routes,
    /// What the machine asked for since the last sync.
    pub(super) out: Outbox,
    /// Timers that are set, the earliest on top.
    pub(super) timers: BinaryHeap<Reverse<(Nanos, u64)>>,
    pub(super) stamper: Option<Stamper>,
    /// When the machine's clock began.
    pub(super) origin: Instant,
}

impl EventLoop {
    /// Runs until `stop` is ready, or until the log cannot be written.
    pub(super) async fn run(
        mut self,
        mut inbox: mpsc::Receiver<SocketEvent>,
        stop: impl Future<Output = ()>,
    ) -> io::Result<()> {
        tokio::pin!(stop);
        let mut events = Vec::with_capacity(BATCH_MAX);
        self.step(Input::Start);
        loop {
            self = self.flush().await?;
            tokio::select! {
                () = &mut stop => return Ok(()),
                received = inbox.recv_many(&mut events, BATCH_MAX) => if received == 0 {
                    return Ok(());
                },
                () = until(self.next_timer()) => {}
            }
            for event in events.drain(..) {
                self.take(event);
            }
            self.fire_timers();
        }
    }

    fn now(&self) -> Nanos {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn step(&mut self, input: Input) {
        self.machine.wall(wall());
        self.machine.step(input, self.now(), &mut self.out);
    }

    fn next_timer(&self) -> Option<Instant> {
        let Reverse((at, _)) = self.timers.peek()?;
        self.origin.checked_add(Duration::from_nanos(*at))
    }

    fn fire_timers(&mut self) {
        let now = self.now();
        while let Some(&Reverse((at, id))) = self.timers.peek()
            && at <= now
        {
            self.timers.pop();
            self.step(Input::Timer(id));
        }
    }

    fn take(&mut self, event: SocketEvent) {
        match event {
            SocketEvent::Opened { connection, lines } => self.routes.opened(connection, lines),
            SocketEvent::Closed { connection } => self.routes.closed(connection),
            SocketEvent::Message {
                connection,
                message,
            } => self.take_message(connection, message),
            SocketEvent::Link { peer, lines } => {
                let up = lines.is_some();
                note(&format!(
                    "link to {peer} is {}",
                    if up { "up" } else { "down" }
                ));
                self.routes.linked(&peer, lines);
                self.step(Input::Link { peer, up });
            }
        }
    }

    /// Adds logical clocks to a message to a peer, if the run traces messages.
    fn stamped(&mut self, dest: &NodeId, body: MessageBody) -> MessageBody {
        let stamper = self.stamper.as_mut();
        let Some(stamper) = stamper.filter(|_| self.routes.reaches_peer(dest)) else {
            return body;
        };
        match stamper.stamp(body.clone()) {
            Ok(stamped) => stamped,
            Err(error) => {
                self.stop_stamping(&error);
                body
            }
        }
    }

    /// Stops stamping if a clock could not be saved: it might run backwards after a restart.
    fn stop_stamping(&mut self, error: &io::Error) {
        note(&format!("messages are no longer stamped: {error}"));
        self.stamper = None;
    }

    /// Answers requests about the node itself, and passes all others to the machine.
    fn take_message(&mut self, connection: u64, mut message: Message) {
        match message.body.kind() {
            // A probe may know the node's address without its name.
            "status" => {
                let status = status_body(self.machine.status(self.now())).with("wall_ns", wall());
                self.routes.answer(connection, &message, status);
            }
            _ if message.dest != self.id => {
                let error = WireError::new(
                    ErrorCode::NodeNotFound,
                    format!("this is {}, not {:?}", self.id, message.dest),
                );
                self.routes.answer(connection, &message, error.body());
            }
            "hello" => self
                .routes
                .answer(connection, &message, MessageBody::new("hello_ok")),
            _ => {
                self.routes.heard(connection, &message.src);
                let taken = match &mut self.stamper {
                    Some(stamper) => stamper.take(&mut message.body),
                    None => {
                        message.body.remove(stamp::FIELD);
                        Ok(())
                    }
                };
                if let Err(error) = taken {
                    self.stop_stamping(&error);
                }
                self.step(Input::Message(message));
            }
        }
    }

    /// Makes records durable, then sends messages, then sets timers.
    async fn flush(mut self) -> io::Result<Self> {
        let mut out = std::mem::take(&mut self.out);
        if out.compacted.is_some() || !out.records.is_empty() {
            let whole = out.compacted.take();
            let records = std::mem::take(&mut out.records);
            let mut wal = self.wal;
            let committing = move || {
                if let Some(whole) = whole {
                    wal.replace(&whole)?;
                }
                wal.commit(&records).map(|()| wal)
            };
            self.wal = tokio::task::spawn_blocking(committing)
                .await
                .map_err(io::Error::other)??;
        }
        for (dest, body) in out.messages.drain(..) {
            let body = self.stamped(&dest, body);
            self.routes.send(&dest, body);
        }
        self.timers.extend(out.timers.drain(..).map(Reverse));
        self.out = out;
        Ok(self)
    }
}

/// The time of day that this process is told, in nanoseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "a node reads its own clock, as any system does; nothing of it goes into the record"
)]
fn wall() -> Nanos {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX))
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

fn status_body(status: Status) -> MessageBody {
    let body = MessageBody::new("status_ok")
        .with("ready", status.ready)
        .with("role", status.role)
        .with("leader", status.leader.as_deref())
        .with("detail", status.detail);
    match status.members {
        Some(members) => body.with("members", serde_json::json!(members)),
        None => body,
    }
}
