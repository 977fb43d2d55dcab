//! Adapter processes, and the clients that use them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value as Json;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{ChildStdin, ChildStdout};
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};
use tribunal_results::assertion::OUTPUT_VARIABLE;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::operation::client_failure::ClientFailure;
use tribunal_results::{Operation, Outcome, Reason};

pub use super::child::AdapterProcess;
use super::child::{ADAPTER_LOG, OwnedProcess, StderrTail};
use super::go;
use super::kept::KeptAdapter;
use super::message::{
    AdapterOutcome, AdapterRequest, AdapterResponse, Request, Response, TOO_LONG, is_sdk_greeting,
};
use super::multiplexer::Multiplexer;
use crate::node::wire::{LineReader, NextLine};
use crate::target::assertion_files;
use crate::target::exchanges::{note_request, note_response};
use crate::target::uses::ClientUses;
use crate::target::{Client, ClientSpec, KeptClient, Pending, lock_mutex, unknown};

/// One running adapter, which gets one request at a time.
#[derive(Debug)]
pub struct Adapter {
    life: OwnedProcess,
    /// `None` once closed, which asks the adapter to exit.
    stdin: Option<ChildStdin>,
    lines: LineReader<ChildStdout>,
    stderr: StderrTail,
    last_id: u64,
    /// Whether the adapter must not be reused, because a response is still outstanding or did not
    /// match its request.
    is_broken: bool,
}

impl Adapter {
    /// Starts an adapter. Its standard error is appended to the file `log`.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn start(
        argv: &[String],
        env: &[(String, String)],
        log: Option<PathBuf>,
    ) -> io::Result<Self> {
        let (life, (stdin, stdout), stderr) = AdapterProcess::spawn(argv, env, log)?;
        Ok(Self {
            life: OwnedProcess(Arc::new(life)),
            stdin: Some(stdin),
            lines: LineReader::new(stdout),
            stderr,
            last_id: 0,
            is_broken: false,
        })
    }

    /// Returns a handle to the adapter's operating-system process, which can kill the process or
    /// check whether it has exited.
    pub fn life(&self) -> &Arc<AdapterProcess> {
        &self.life.0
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
        Ok(self.exchange(&request.clone().into()).await?.plain)
    }

    pub(super) async fn exchange(&mut self, request: &Request<'_>) -> Result<Response, Reason> {
        let id = self.write_request(request).await?;
        let response = self.read_response_to(id).await?;
        self.is_broken = false;
        Ok(response)
    }

    /// Sends `open`, and waits for the response. A new adapter may first take `start_limit` to read
    /// the request. That delay is its own, and is never blamed on the node.
    async fn open(
        &mut self,
        request: &Request<'_>,
        limit: Duration,
        start_limit: Duration,
    ) -> Result<AdapterResponse, Reason> {
        let id = self.write_request(request).await?;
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
        Ok(response.plain)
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
            ids.push(self.write_request(&request.clone().into()).await?);
        }
        for id in ids {
            self.read_response_to(id).await?;
        }
        self.is_broken = false;
        Ok(())
    }

    /// Writes a request and returns its id.
    async fn write_request(&mut self, request: &Request<'_>) -> Result<u64, Reason> {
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
            false => Err(self.stderr.describe_exit().await),
        }
    }

    /// Reads the next response. Fails unless it belongs to the request `id`.
    async fn read_response_to(&mut self, id: u64) -> Result<Response, Reason> {
        let response = self.read_response().await?;
        if response.plain.id == id {
            return Ok(response);
        }
        let text = format!(
            "the adapter answered request {} instead of {id}",
            response.plain.id
        );
        Err(Reason::new("adapter-protocol", text))
    }

    async fn read_response(&mut self) -> Result<Response, Reason> {
        let protocol = |text: String| Reason::new("adapter-protocol", text);
        loop {
            match self.lines.next().await {
                Ok(NextLine::Whole(line)) if is_sdk_greeting(line) => {}
                Ok(NextLine::Whole(line)) => {
                    note_response(&[line]);
                    return Response::read(line).map_err(protocol);
                }
                Ok(NextLine::TooLong) => return Err(protocol(TOO_LONG.into())),
                Ok(NextLine::End) | Err(_) => return Err(self.stderr.describe_exit().await),
            }
        }
    }

    /// Closes the adapter's standard input, which asks it to exit.
    pub fn hang_up(&mut self) {
        self.stdin = None;
    }

    /// Lets the client that it has opened serve several processes.
    pub(super) fn into_kept(self, is_shared: bool) -> Option<KeptAdapter> {
        let requests = Multiplexer::start((self.stdin?, self.lines), self.last_id, None);
        Some(KeptAdapter::new(
            self.life,
            requests,
            self.stderr,
            is_shared,
        ))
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
    /// The command that starts the built adapter, or why it cannot be built.
    built: OnceCell<Result<Vec<String>, String>>,
    env: Vec<(String, String)>,
    supports: ClientUses,
    state: Mutex<AdapterPoolState>,
}

#[derive(Debug, Default)]
struct AdapterPoolState {
    mark: Vec<(String, String)>,
    /// The directory for the adapters' assertion files, if they are collected.
    assertions: Option<PathBuf>,
    log: Option<PathBuf>,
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
            built: OnceCell::new(),
            env,
            supports: ClientUses::default(),
            state: Mutex::default(),
        }
    }

    /// Sets the uses that each adapter must confirm.
    pub(crate) fn supporting(self, supports: ClientUses) -> Self {
        Self { supports, ..self }
    }

    /// Sets environment variables for every adapter started from now on. They mark the adapter
    /// processes as belonging to this run.
    pub fn mark(&self, marker_env: &[(String, String)]) {
        lock_mutex(&self.state).mark = marker_env.to_vec();
    }

    /// Keeps the standard error of the adapters that start from now on in this directory.
    pub(crate) fn keep_log(&self, directory: &Path) {
        lock_mutex(&self.state).log = Some(directory.join(ADAPTER_LOG));
    }

    /// Gives each adapter that starts from now on a file for its assertions in this directory.
    pub fn collect_assertions(&self, directory: &Path) {
        lock_mutex(&self.state).assertions = Some(directory.to_owned());
    }

    /// An upper bound on the time that [`open`](Self::open) takes to succeed or to explain its failure.
    pub(crate) fn opens_within(timeout: Duration) -> Duration {
        3 * timeout + go::BUILD_WITHIN + FIRST_READ_WITHIN + START_WITHIN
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
                self.start_adapter(self.built_command().await?, spec)?,
                spec.timeout + START_WITHIN,
                FIRST_READ_WITHIN,
            ),
        };
        let request = Request::open(spec, &self.supports);
        let response = adapter.open(&request, limit, start_limit).await?;
        if response.ending != AdapterOutcome::Ok {
            let Reason { code, text } = response.reason();
            self.return_to_pool(adapter);
            let text = format!("{}: {code} {text}", spec.node);
            return Err(Reason::new("no-connection", text.trim_end()));
        }
        let confirmed = self.supports.check_confirmed(response.value.as_ref());
        confirmed.map_err(|text| Reason::new("no-adapter", text))?;
        Ok(Box::new(AdapterClient::new(adapter, Arc::clone(self))))
    }

    async fn built_command(&self) -> Result<&[String], Reason> {
        let build = || async {
            let mark = lock_mutex(&self.state).mark.clone();
            let built = go::build_if_needed(&self.command, &self.env, &mark).await;
            built.map_err(|error| error.to_string())
        };
        let built = self.built.get_or_init(build).await.as_deref();
        built.map_err(|text| Reason::new("no-adapter", text.clone()))
    }

    fn start_adapter(&self, command: &[String], spec: &ClientSpec) -> Result<Adapter, Reason> {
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
        let adapter = Adapter::start(command, &env, state.log.clone())
            .map_err(|error| failed(error.to_string()))?;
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
        alive.iter().for_each(|process| process.dismiss());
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
    /// The adapter that serves this client. It is `None` after `keep` or a failed `close`, and during `drop`.
    adapter: Option<Adapter>,
    pool: Arc<AdapterPool>,
    /// The adapter answered `info`, so its connection must not be used again.
    is_lost: bool,
    session: Option<Json>,
}

impl AdapterClient {
    pub(super) fn new(adapter: Adapter, pool: Arc<AdapterPool>) -> Self {
        Self {
            adapter: Some(adapter),
            pool,
            is_lost: false,
            session: None,
        }
    }

    async fn execute_operation(&mut self, operation: &Operation, usage: &mut CallUsage) -> Outcome {
        let Some(adapter) = &mut self.adapter else {
            return Outcome::Fail(Reason::new(
                "not-sent",
                "the client has already released its adapter",
            ));
        };
        let request = Request::invoke(operation, usage, self.session.as_ref());
        match adapter.exchange(&request).await {
            Ok(response) => {
                self.is_lost = response.plain.ending == AdapterOutcome::Info;
                response.into_outcome(operation, usage, &mut self.session)
            }
            // The adapter may have sent the operation before it died or broke the protocol.
            Err(reason) => unknown(operation, reason),
        }
    }
}

impl Client for AdapterClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(async { (self.execute_operation(operation, &mut CallUsage::default())).await })
    }

    fn invoke_as<'a>(
        &'a mut self,
        operation: &'a Operation,
        usage: &'a mut CallUsage,
    ) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation, usage))
    }

    fn keep(&mut self, is_shared: bool) -> Option<Arc<dyn KeptClient>> {
        Some(Arc::new(self.adapter.take()?.into_kept(is_shared)?))
    }

    fn context(&self) -> Option<&Json> {
        self.session.as_ref()
    }

    fn resume(&mut self, context: Json) {
        self.session = Some(context);
    }

    fn pid(&self) -> Option<u32> {
        self.adapter.as_ref()?.life.pid()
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
