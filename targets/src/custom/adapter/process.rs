//! Adapter processes, and the clients that use them.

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
use tribunal_results::operation::client_failure::ClientFailure;
use tribunal_results::text::cut;
use tribunal_results::{Operation, Outcome, Reason};

use super::message::{AdapterOutcome, AdapterRequest, AdapterResponse};
use crate::node::wire::{LineReader, NextLine};
use crate::target::assertion_files;
use crate::target::exchanges::{note_request, note_response};
use crate::target::reaper::{PendingReaper, Reaper};
use crate::target::{Client, ClientSpec, Pending, lock_mutex, unknown};

/// How many bytes at the end of an adapter's standard error are kept for error messages.
const STDERR_TAIL_MAX: usize = 1024;
/// How long to wait for the rest of the standard error after the adapter has ended.
const STDERR_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);

/// The operating-system process of an adapter. Dropping this value kills the process and its
/// descendants.
#[derive(Debug)]
pub struct AdapterProcess {
    /// The reaper, if there is one, or else the adapter.
    child: Mutex<Child>,
    reaper: Option<Reaper>,
    group: Option<Pid>,
}

impl AdapterProcess {
    /// Kills the process and its group. The reaper then kills its other descendants.
    pub fn kill(&self) {
        let has_ended = self.has_ended();
        // The group id may be reused once its leader has been reaped.
        if let Some(group) = self.group.filter(|_| !has_ended) {
            // The group may be gone already.
            let _ = killpg(group, Signal::SIGKILL);
        }
    }

    /// Whether the process has exited.
    pub fn has_ended(&self) -> bool {
        (self.reaper.as_ref()).map_or_else(|| self.has_child_exited(), Reaper::has_program_ended)
    }

    /// A reaper stays until it is dismissed, if the adapter has left shared memory.
    fn has_child_exited(&self) -> bool {
        let mut child = lock_mutex(&self.child);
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
    /// `None` once closed, which asks the adapter to exit.
    stdin: Option<ChildStdin>,
    lines: LineReader<ChildStdout>,
    stderr_tail: Arc<Mutex<Vec<u8>>>,
    stderr_reader: JoinHandle<()>,
    last_id: u64,
    /// Whether the adapter must not be reused, because a response is still outstanding or did not
    /// match its request.
    is_broken: bool,
}

impl Adapter {
    /// Starts an adapter.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(argv: &[String], env: &[(String, String)]) -> io::Result<Self> {
        let (program, args) = argv
            .split_first()
            .ok_or_else(|| io::Error::other("the adapter's command is empty"))?;
        let mut command = Command::new(program);
        command
            .args(args)
            .envs(crate::target::no_proxy::variables())
            .envs(env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // Start the adapter in its own process group, so that killing the group also kills the
            // adapter's child processes.
            .process_group(0)
            .kill_on_drop(true);
        let reaper = PendingReaper::insert(&mut command)?;
        let mut child = command
            .spawn()
            .map_err(|e| io::Error::new(e.kind(), format!("cannot start {program}: {e}")))?;
        let missing = || io::Error::other("cannot open the adapter's standard streams");
        let stdin = child.stdin.take().ok_or_else(missing)?;
        let stdout = child.stdout.take().ok_or_else(missing)?;
        let stderr = child.stderr.take().ok_or_else(missing)?;
        let stderr_tail = Arc::new(Mutex::new(Vec::new()));
        let stderr_reader = tokio::spawn(collect_stderr_tail(stderr, Arc::clone(&stderr_tail)));
        let reaper = reaper.map(PendingReaper::connect).transpose()?;
        let group = reaper.as_ref().map(Reaper::first_process).or(child.id());
        let life = AdapterProcess {
            group: group.map(|id| Pid::from_raw(id.cast_signed())),
            reaper,
            child: Mutex::new(child),
        };
        Ok(Self {
            life: Arc::new(life),
            stdin: Some(stdin),
            lines: LineReader::new(stdout),
            stderr_tail,
            stderr_reader,
            last_id: 0,
            is_broken: false,
        })
    }

    /// Returns a handle to the adapter's operating-system process, which can kill the process or
    /// check whether it has exited.
    pub fn life(&self) -> &Arc<AdapterProcess> {
        &self.life
    }

    /// Whether the adapter is still running and has no outstanding request.
    pub fn is_usable(&self) -> bool {
        !self.is_broken && !self.life.has_ended()
    }

    /// Sends a request and waits for the response. Cancelling this makes the adapter unusable.
    ///
    /// # Errors
    /// The adapter has exited, or its output is not a response to this request.
    pub async fn call(&mut self, request: &AdapterRequest) -> Result<AdapterResponse, Reason> {
        let id = self.write_request(request).await?;
        let response = self.read_response_to(id).await?;
        self.is_broken = false;
        Ok(response)
    }

    /// Sends `open`, and waits for the response. A new adapter may first take `start_limit` to read
    /// the request. That delay is its own, and is never blamed on the node.
    async fn open(
        &mut self,
        spec: &ClientSpec,
        limit: Duration,
        start_limit: Duration,
    ) -> Result<AdapterResponse, Reason> {
        let id = self.write_request(&AdapterRequest::open(spec)).await?;
        if !start_limit.is_zero()
            && timeout(start_limit, self.wait_until_input_is_read())
                .await
                .is_err()
        {
            let text = format!(
                "the adapter did not start to read its standard input within {start_limit:?}"
            );
            return Err(Reason::new("no-adapter", text));
        }
        let response = timeout(limit, self.read_response_to(id))
            .await
            .unwrap_or_else(|_| {
                let text = format!("the adapter did not respond to `open` within {limit:?}");
                Err(Reason::new(
                    "no-connection",
                    ClientFailure::KilledAdapter.describe(text),
                ))
            })?;
        self.is_broken = false;
        Ok(response)
    }

    async fn wait_until_input_is_read(&self) {
        let unread_bytes = || self.stdin.as_ref().map(rustix::io::ioctl_fionread);
        while matches!(unread_bytes(), Some(Ok(1..))) && !self.life.has_ended() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Pipelines the requests, and checks that the responses arrive in order.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn call_all(&mut self, requests: &[AdapterRequest]) -> Result<(), Reason> {
        let mut ids = Vec::new();
        for request in requests {
            ids.push(self.write_request(request).await?);
        }
        for id in ids {
            self.read_response_to(id).await?;
        }
        self.is_broken = false;
        Ok(())
    }

    /// Writes a request and returns its id.
    async fn write_request(&mut self, request: &AdapterRequest) -> Result<u64, Reason> {
        self.last_id += 1;
        let line = request
            .line(self.last_id)
            .map_err(|e| Reason::new("not-sent", e.to_string()))?;
        note_request(&[line.as_slice()]);
        // Set before the first await, so that a cancelled call leaves the adapter unusable: its
        // late response would be mistaken for that of the next request.
        self.is_broken = true;
        let is_sent = match &mut self.stdin {
            Some(stdin) => stdin.write_all(&line).await.is_ok(),
            None => false,
        };
        match is_sent {
            true => Ok(self.last_id),
            false => Err(self.collect_exit_reason().await),
        }
    }

    /// Reads the next response. Fails unless it belongs to the request `id`.
    async fn read_response_to(&mut self, id: u64) -> Result<AdapterResponse, Reason> {
        let response = self.read_response().await?;
        if response.id == id {
            return Ok(response);
        }
        let text = format!(
            "the adapter answered request {} instead of {id}",
            response.id
        );
        Err(Reason::new("adapter-protocol", text))
    }

    async fn read_response(&mut self) -> Result<AdapterResponse, Reason> {
        let protocol = |text: String| Reason::new("adapter-protocol", text);
        loop {
            match self.lines.next().await {
                Ok(NextLine::Whole(line)) if is_sdk_greeting(line) => {}
                Ok(NextLine::Whole(line)) => {
                    note_response(&[line]);
                    return AdapterResponse::read(line).map_err(protocol);
                }
                Ok(NextLine::TooLong) => {
                    return Err(protocol("the adapter wrote a line that is too long".into()));
                }
                Ok(NextLine::End) | Err(_) => return Err(self.collect_exit_reason().await),
            }
        }
    }

    /// Closes the adapter's standard input, which asks it to exit.
    pub fn hang_up(&mut self) {
        self.stdin = None;
    }

    async fn collect_exit_reason(&mut self) -> Reason {
        // Wait only briefly for the rest of standard error: child processes of the adapter may keep
        // the pipe open.
        if !self.stderr_reader.is_finished() {
            let _all = timeout(STDERR_DRAIN_TIMEOUT, &mut self.stderr_reader).await;
        }
        let stderr_tail = lock_mutex(&self.stderr_tail);
        let stderr_tail = cut::keep_tail(&stderr_tail, STDERR_TAIL_MAX);
        let text = match stderr_tail.trim() {
            "" => "the adapter exited without output on standard error".to_owned(),
            stderr_tail => {
                format!("the adapter exited; its standard error ends with: {stderr_tail}")
            }
        };
        Reason::new("adapter-ended", text)
    }
}

/// Whether the line is blank, or is the greeting that the Python assertion SDK prints on standard
/// output.
fn is_sdk_greeting(line: &[u8]) -> bool {
    let line = line.trim_ascii();
    line.is_empty() || line.starts_with(b"Assertion output will be sent to: ")
}

/// Kills the process explicitly, since the pool may still hold a reference to it.
impl Drop for Adapter {
    fn drop(&mut self) {
        self.life.kill();
    }
}

/// Reads standard error until end-of-file, and keeps enough to mask its last [`STDERR_TAIL_MAX`] bytes.
async fn collect_stderr_tail(mut stderr: impl AsyncRead + Unpin, stderr_tail: Arc<Mutex<Vec<u8>>>) {
    let mut chunk = [0; 512];
    while let Ok(count @ 1..) = stderr.read(&mut chunk).await {
        let mut stderr_tail = lock_mutex(&stderr_tail);
        stderr_tail.extend(chunk.iter().take(count));
        let excess = stderr_tail
            .len()
            .saturating_sub(STDERR_TAIL_MAX + cut::MARGIN);
        stderr_tail.drain(..excess);
    }
}

/// How many times to check whether killed adapters have exited, at intervals of
/// [`POLL_INTERVAL`].
const EXIT_POLLS: usize = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The extra time that a newly started adapter gets to respond to `open`, in addition to the
/// operation timeout. Some runtimes, such as a JVM, take seconds to start.
pub const START_WITHIN: Duration = Duration::from_secs(10);
/// How long a new adapter may take to read its first request, as on a busy machine.
const FIRST_READ_WITHIN: Duration = Duration::from_secs(30);

/// Lists the addresses of all nodes that serve clients. A new field in `open` would break adapters
/// that parse it strictly.
pub(crate) const ADDRESSES_VARIABLE: &str = "TRIBUNAL_ADDRS";

/// The adapters of one run. They are started on demand, reused, and killed when the run ends.
#[derive(Debug)]
pub struct AdapterPool {
    command: Vec<String>,
    env: Vec<(String, String)>,
    state: Mutex<AdapterPoolState>,
}

#[derive(Debug, Default)]
struct AdapterPoolState {
    mark: Vec<(String, String)>,
    /// The directory for the adapters' assertion files, if they are collected.
    assertions: Option<PathBuf>,
    /// Adapters without a client and without an outstanding request.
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
            state: Mutex::default(),
        }
    }

    /// Sets environment variables for every adapter started from now on. They mark the adapter
    /// processes as belonging to this run.
    pub fn mark(&self, marker_env: &[(String, String)]) {
        lock_mutex(&self.state).mark = marker_env.to_vec();
    }

    /// Gives each adapter that starts from now on a file for its assertions in this directory.
    pub fn collect_assertions(&self, directory: &Path) {
        lock_mutex(&self.state).assertions = Some(directory.to_owned());
    }

    /// An upper bound on the time that [`open`](Self::open) takes to succeed or to explain its failure.
    pub(crate) fn opens_within(timeout: Duration) -> Duration {
        3 * timeout + FIRST_READ_WITHIN + START_WITHIN
    }

    /// Opens a connection through an idle adapter or a new one.
    ///
    /// # Errors
    /// No connection could be opened. No operation has been sent.
    pub async fn open(self: &Arc<Self>, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
        let idle = lock_mutex(&self.state).idle.pop();
        // An idle adapter still has the previous client's connection open. If the adapter fails to
        // close that connection, the adapter is killed and a new one is started.
        let reused = match idle {
            Some(idle) => close_connection(idle, spec.timeout).await,
            None => None,
        };
        let (mut adapter, limit, start_limit) = match reused {
            Some(adapter) => (adapter, spec.timeout, Duration::ZERO),
            None => (
                self.start_adapter(spec)?,
                spec.timeout + START_WITHIN,
                FIRST_READ_WITHIN,
            ),
        };
        let response = adapter.open(spec, limit, start_limit).await?;
        if response.ending != AdapterOutcome::Ok {
            let Reason { code, text } = response.reason();
            self.return_to_pool(adapter);
            let text = format!("{}: {code} {text}", spec.node);
            return Err(Reason::new("no-connection", text.trim_end()));
        }
        Ok(Box::new(AdapterClient::new(adapter, Arc::clone(self))))
    }

    fn start_adapter(&self, spec: &ClientSpec) -> Result<Adapter, Reason> {
        let failed = |text: String| Reason::new("no-adapter", text);
        let mut state = lock_mutex(&self.state);
        if state.is_closed {
            return Err(failed(
                "cannot start an adapter after the run has ended".into(),
            ));
        }
        state.alive.retain(|process| !process.has_child_exited());
        let mut env = [self.env.as_slice(), state.mark.as_slice()].concat();
        let addresses = tribunal_results::text::join(spec.nodes.iter().map(|it| it.1), ",");
        env.insert(0, (ADDRESSES_VARIABLE.into(), addresses));
        // If the user's environment already names an assertion file, keep it instead of creating one.
        let has_file = env.iter().any(|(name, _)| name == OUTPUT_VARIABLE);
        if let Some(directory) = state.assertions.as_deref() {
            let unwritable = |e| failed(format!("cannot write to {}: {e}", directory.display()));
            if has_file {
                assertion_files::mark_redirected(directory).map_err(unwritable)?;
            } else {
                let file = assertion_files::next(directory).map_err(unwritable)?;
                env.push((OUTPUT_VARIABLE.into(), file.display().to_string()));
            }
        }
        let adapter =
            Adapter::start(&self.command, &env).map_err(|error| failed(error.to_string()))?;
        state.alive.push(Arc::clone(adapter.life()));
        Ok(adapter)
    }

    /// Returns the adapter of a dropped client to the pool, or kills it if a response is outstanding.
    pub(super) fn return_to_pool(&self, adapter: Adapter) {
        let mut state = lock_mutex(&self.state);
        if adapter.is_usable() && !state.is_closed {
            state.idle.push(adapter);
        }
    }

    /// Kills all adapters and waits until they have exited. No adapter is started after this.
    pub async fn close(&self) {
        let alive = {
            let mut state = lock_mutex(&self.state);
            state.is_closed = true;
            state.idle.clear();
            std::mem::take(&mut state.alive)
        };
        for process in &alive {
            process.kill();
            process.reaper.iter().for_each(Reaper::dismiss);
        }
        for _ in 0..EXIT_POLLS {
            if alive.iter().all(|process| process.has_child_exited()) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Closes the previous client's connection, and returns the adapter for reuse; `None` if that fails
/// or times out.
async fn close_connection(mut adapter: Adapter, limit: Duration) -> Option<Adapter> {
    let response = timeout(limit, adapter.call(&AdapterRequest::Close))
        .await
        .ok()?;
    let is_closed = response.is_ok_and(|response| response.ending == AdapterOutcome::Ok);
    is_closed.then_some(adapter)
}

/// A client that uses an adapter. If no response arrives in time, the outcome is indeterminate.
pub(super) struct AdapterClient {
    /// The adapter that serves this client. It is `None` after a failed `close`, and during `drop`.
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

    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        let Some(adapter) = &mut self.adapter else {
            return Outcome::Fail(Reason::new(
                "not-sent",
                "the client has already released its adapter",
            ));
        };
        match adapter.call(&AdapterRequest::invoke(operation)).await {
            Ok(response) => {
                self.is_lost = response.ending == AdapterOutcome::Info;
                response.outcome(operation)
            }
            // The adapter may have sent the operation before it died or broke the protocol.
            Err(reason) => unknown(operation, reason),
        }
    }
}

impl Client for AdapterClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn pid(&self) -> Option<u32> {
        Some(self.adapter.as_ref()?.life.group?.as_raw().cast_unsigned())
    }

    fn close(&mut self) -> Pending<'_, ()> {
        Box::pin(async {
            if let Some(adapter) = self.adapter.take().filter(Adapter::is_usable) {
                self.adapter = close_connection(adapter, Duration::MAX).await;
            }
        })
    }

    fn explain_timeout(&self, reason: Reason) -> Reason {
        Reason::new(
            reason.code,
            ClientFailure::KilledAdapter.describe(reason.text),
        )
    }

    fn is_usable(&mut self) -> bool {
        !self.is_lost && self.adapter.as_ref().is_some_and(Adapter::is_usable)
    }
}

impl Drop for AdapterClient {
    fn drop(&mut self) {
        if let Some(adapter) = self.adapter.take() {
            self.pool.return_to_pool(adapter);
        }
    }
}
