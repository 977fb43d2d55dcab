//! Running adapters, and the clients that use them.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tribunal_results::assertion::OUTPUT_VARIABLE;
use tribunal_results::{Operation, Outcome, Reason};

use super::message::{AdapterOutcome, AdapterRequest, AdapterResponse};
use crate::node::wire::{LineReader, NextLine};
use crate::target::assertion_files;
use crate::target::{Client, ClientSpec, Pending, locked, unknown};

/// How much of the standard error is kept, in bytes.
const SAID_MAX: usize = 1024;
/// How long to wait for the rest of the standard error after the adapter has ended.
const LAST_WORDS_WITHIN: Duration = Duration::from_millis(200);

/// The process of an adapter. It is killed with its group when this is dropped.
#[derive(Debug)]
pub struct AdapterProcess {
    child: Mutex<Child>,
    group: Option<Pid>,
}

impl AdapterProcess {
    /// Kills the process and its group.
    pub fn kill(&self) {
        let has_ended = self.has_ended();
        // The number of the group is valid until its leader has been waited for.
        if let Some(group) = self.group.filter(|_| !has_ended) {
            // The group may be gone already.
            let _ = killpg(group, Signal::SIGKILL);
        }
    }

    /// Whether the process has ended. It is then removed from the process table.
    pub fn has_ended(&self) -> bool {
        let mut child = locked(&self.child);
        !matches!(child.try_wait(), Ok(None))
    }
}

impl Drop for AdapterProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// One running adapter, which gets one request at a time.
#[derive(Debug)]
pub struct Adapter {
    life: Arc<AdapterProcess>,
    /// `None` after the adapter was told to end.
    stdin: Option<ChildStdin>,
    lines: LineReader<ChildStdout>,
    said: Arc<Mutex<Vec<u8>>>,
    listening: JoinHandle<()>,
    asked: u64,
    /// An answer is missing, or cannot be assigned to a request.
    is_broken: bool,
}

impl Adapter {
    /// Starts an adapter.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start(words: &[String], env: &[(String, String)]) -> io::Result<Self> {
        let (program, args) = words
            .split_first()
            .ok_or_else(|| io::Error::other("an adapter needs a program"))?;
        let mut child = Command::new(program)
            .args(args)
            .envs(env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|e| io::Error::new(e.kind(), format!("cannot start {program}: {e}")))?;
        let missing = || io::Error::other("a pipe to the adapter is missing");
        let stdin = child.stdin.take().ok_or_else(missing)?;
        let stdout = child.stdout.take().ok_or_else(missing)?;
        let stderr = child.stderr.take().ok_or_else(missing)?;
        let said = Arc::new(Mutex::new(Vec::new()));
        let listening = tokio::spawn(listen(stderr, Arc::clone(&said)));
        let group = child.id().and_then(|id| i32::try_from(id).ok());
        let life = AdapterProcess {
            group: group.map(Pid::from_raw),
            child: Mutex::new(child),
        };
        Ok(Self {
            life: Arc::new(life),
            stdin: Some(stdin),
            lines: LineReader::new(stdout),
            said,
            listening,
            asked: 0,
            is_broken: false,
        })
    }

    /// The process.
    pub fn life(&self) -> &Arc<AdapterProcess> {
        &self.life
    }

    /// Whether the adapter has answered everything, and still runs.
    pub fn is_usable(&self) -> bool {
        !self.is_broken && !self.life.has_ended()
    }

    /// Sends a request, and waits. An adapter whose answer is not awaited is useless.
    ///
    /// # Errors
    /// The adapter has ended, or what it wrote does not answer this request.
    pub async fn ask(&mut self, request: &AdapterRequest) -> Result<AdapterResponse, Reason> {
        let id = self.send(request).await?;
        let answer = self.answer_to(id).await?;
        self.is_broken = false;
        Ok(answer)
    }

    /// Sends all requests at once, and reads the answers in order.
    ///
    /// # Errors
    /// As for [`ask`](Self::ask).
    pub async fn ask_all(&mut self, requests: &[AdapterRequest]) -> Result<(), Reason> {
        let mut ids = Vec::new();
        for request in requests {
            ids.push(self.send(request).await?);
        }
        for id in ids {
            self.answer_to(id).await?;
        }
        self.is_broken = false;
        Ok(())
    }

    /// Writes a request, and returns its number. From then on, an answer is missing.
    async fn send(&mut self, request: &AdapterRequest) -> Result<u64, Reason> {
        self.asked += 1;
        let line = request
            .line(self.asked)
            .map_err(|e| Reason::new("not-sent", e.to_string()))?;
        self.is_broken = true;
        let is_sent = match &mut self.stdin {
            Some(stdin) => stdin.write_all(&line).await.is_ok(),
            None => false,
        };
        match is_sent {
            true => Ok(self.asked),
            false => Err(self.ended().await),
        }
    }

    /// Reads the next answer, which must be to the request `id`.
    async fn answer_to(&mut self, id: u64) -> Result<AdapterResponse, Reason> {
        let answer = self.next().await?;
        if answer.id == id {
            return Ok(answer);
        }
        let text = format!("the adapter answered request {} instead of {id}", answer.id);
        Err(Reason::new("adapter-protocol", text))
    }

    async fn next(&mut self) -> Result<AdapterResponse, Reason> {
        let protocol = |text: String| Reason::new("adapter-protocol", text);
        loop {
            match self.lines.next().await {
                Ok(NextLine::Whole(line)) if is_of_sdk(line) => {}
                Ok(NextLine::Whole(line)) => return AdapterResponse::read(line).map_err(protocol),
                Ok(NextLine::TooLong) => {
                    return Err(protocol("the adapter wrote a line that is too long".into()));
                }
                Ok(NextLine::End) | Err(_) => return Err(self.ended().await),
            }
        }
    }

    /// Closes the adapter's standard input, which tells it to end.
    pub fn hang_up(&mut self) {
        self.stdin = None;
    }

    async fn ended(&mut self) -> Reason {
        // Children of the adapter may keep the pipe open.
        if !self.listening.is_finished() {
            let _all = timeout(LAST_WORDS_WITHIN, &mut self.listening).await;
        }
        let said = locked(&self.said);
        let said = String::from_utf8_lossy(&said);
        let text = match said.trim() {
            "" => "the adapter has ended, without a word on standard error".to_owned(),
            said => format!("the adapter has ended; its last words: {said}"),
        };
        Reason::new("adapter-ended", text)
    }
}

/// Whether the Python SDK for assertions has written this line: it greets on standard output.
fn is_of_sdk(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    line.is_empty() || line.starts_with(b"Assertion output will be sent to: ")
}

/// The pool may still know the process, but no client can use it any more.
impl Drop for Adapter {
    fn drop(&mut self) {
        self.life.kill();
    }
}

/// Keeps the last part of the standard error.
async fn listen(mut stderr: impl AsyncRead + Unpin, said: Arc<Mutex<Vec<u8>>>) {
    let mut chunk = [0; 512];
    while let Ok(count @ 1..) = stderr.read(&mut chunk).await {
        let mut said = locked(&said);
        said.extend(chunk.iter().take(count));
        let over = said.len().saturating_sub(SAID_MAX);
        said.drain(..over);
    }
}

/// How often, and at which interval, to check whether killed adapters have ended.
const LOOKS: usize = 1000;
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// How long a new process may take to start, beyond the timeout: a JVM needs a while.
pub const START_WITHIN: Duration = Duration::from_secs(10);

/// The adapters of one run: started on demand, reused, and all ended with the run.
#[derive(Debug)]
pub struct AdapterPool {
    command: Vec<String>,
    env: Vec<(String, String)>,
    inner: Mutex<AdapterPoolState>,
}

#[derive(Debug, Default)]
struct AdapterPoolState {
    mark: Vec<(String, String)>,
    /// Where assertions inside the adapters write, if they do.
    assertions: Option<PathBuf>,
    /// Adapters that have answered everything, and whose clients are gone.
    idle: Vec<Adapter>,
    alive: Vec<Arc<AdapterProcess>>,
    is_closed: bool,
}

impl AdapterPool {
    /// Creates a pool of adapters that are started by this command.
    pub fn new(command: Vec<String>, env: Vec<(String, String)>) -> Self {
        Self {
            command,
            env,
            inner: Mutex::default(),
        }
    }

    /// Sets variables for the environment of every adapter.
    pub fn mark(&self, mark: &[(String, String)]) {
        locked(&self.inner).mark = mark.to_vec();
    }

    /// Gives each adapter that starts from now on a file for its assertions in this directory.
    pub fn collect_assertions(&self, directory: &Path) {
        locked(&self.inner).assertions = Some(directory.to_owned());
    }

    /// Opens a connection through an idle adapter or a new one.
    ///
    /// # Errors
    /// Why there is no connection. No operation has been sent.
    pub async fn open(self: &Arc<Self>, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
        let idle = locked(&self.inner).idle.pop();
        let closed = match idle {
            Some(idle) => closed(idle, spec.timeout).await,
            None => None,
        };
        let (mut adapter, within) = match closed {
            Some(adapter) => (adapter, spec.timeout),
            None => (self.start()?, spec.timeout + START_WITHIN),
        };
        let answer = timeout(within, adapter.ask(&AdapterRequest::open(spec))).await;
        let answer = answer.unwrap_or_else(|_| {
            let text = format!("the adapter did not open within {within:?}");
            Err(Reason::new("no-connection", text))
        })?;
        if answer.ending != AdapterOutcome::Ok {
            let Reason { code, text } = answer.reason();
            self.give_back(adapter);
            let text = format!("{}: {code} {text}", spec.node);
            return Err(Reason::new("no-connection", text.trim_end()));
        }
        Ok(Box::new(AdapterClient::new(adapter, Arc::clone(self))))
    }

    fn start(&self) -> Result<Adapter, Reason> {
        let failed = |text: String| Reason::new("no-adapter", text);
        let mut inner = locked(&self.inner);
        if inner.is_closed {
            return Err(failed("the run is over".into()));
        }
        inner.alive.retain(|life| !life.has_ended());
        let mut env = [self.env.as_slice(), inner.mark.as_slice()].concat();
        let has_file = env.iter().any(|(name, _)| name == OUTPUT_VARIABLE);
        if let Some(directory) = inner.assertions.as_deref().filter(|_| !has_file) {
            let file = assertion_files::next(directory)
                .map_err(|e| failed(format!("cannot write to {}: {e}", directory.display())))?;
            env.push((OUTPUT_VARIABLE.into(), file.display().to_string()));
        }
        let adapter =
            Adapter::start(&self.command, &env).map_err(|error| failed(error.to_string()))?;
        inner.alive.push(Arc::clone(adapter.life()));
        Ok(adapter)
    }

    /// Takes back the adapter of a client that is gone, or kills it if an answer is missing.
    pub(super) fn give_back(&self, adapter: Adapter) {
        let mut inner = locked(&self.inner);
        if adapter.is_usable() && !inner.is_closed {
            inner.idle.push(adapter);
        }
    }

    /// Ends all adapters, and waits until they have ended. None is started after this.
    pub async fn close(&self) {
        let alive = {
            let mut inner = locked(&self.inner);
            inner.is_closed = true;
            inner.idle.clear();
            std::mem::take(&mut inner.alive)
        };
        alive.iter().for_each(|life| life.kill());
        for _ in 0..LOOKS {
            if alive.iter().all(|life| life.has_ended()) {
                return;
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

/// Closes the connection of the last client; `None` if that fails or takes too long.
async fn closed(mut adapter: Adapter, within: Duration) -> Option<Adapter> {
    let answer = timeout(within, adapter.ask(&AdapterRequest::Close))
        .await
        .ok()?;
    let is_closed = answer.is_ok_and(|answer| answer.ending == AdapterOutcome::Ok);
    is_closed.then_some(adapter)
}

/// A client that uses an adapter. Without an answer in time, the outcome is unknown.
pub(super) struct AdapterClient {
    /// `None` only while this is dropped.
    adapter: Option<Adapter>,
    pool: Arc<AdapterPool>,
    /// The adapter answered `info`, so its connection must not be used again.
    is_lost: bool,
}

impl AdapterClient {
    pub(super) fn new(adapter: Adapter, pool: Arc<AdapterPool>) -> Self {
        Self {
            adapter: Some(adapter),
            pool,
            is_lost: false,
        }
    }

    async fn perform(&mut self, operation: &Operation) -> Outcome {
        let Some(adapter) = &mut self.adapter else {
            return Outcome::Fail(Reason::new("not-sent", "no adapter"));
        };
        match adapter.ask(&AdapterRequest::invoke(operation)).await {
            Ok(answer) => {
                self.is_lost = answer.ending == AdapterOutcome::Info;
                answer.outcome(operation)
            }
            Err(reason) => unknown(operation, reason),
        }
    }
}

impl Client for AdapterClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.perform(operation))
    }

    fn is_usable(&mut self) -> bool {
        !self.is_lost && self.adapter.as_ref().is_some_and(Adapter::is_usable)
    }
}

impl Drop for AdapterClient {
    fn drop(&mut self) {
        if let Some(adapter) = self.adapter.take() {
            self.pool.give_back(adapter);
        }
    }
}
