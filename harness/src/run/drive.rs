//! Drives clients: takes an operation from the generator, records its invocation, passes it to a
//! worker, and records its completion.
//!
//! One scheduler owns the generator; each thread of the workload is a worker task with its own
//! [`Session`]. The scheduler handles completions before new invocations. An operation that is
//! offered for a later time is dropped, and requested again then. At the end, the scheduler waits
//! for all outstanding operations, which the plan's timeout bounds.
//!
//! A fault can pause clients inside a critical section ([`CriticalSections`]). Their next
//! operations are held back, and recorded as invoked only when the client resumes, at the latest
//! when the time is up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tribunal_nemesis::context::Clients as _;
use tribunal_results::{EventBody, NodeId, Operation, Outcome, Process, Reason};
use tribunal_targets::target::{LoginState, Session};
use tribunal_workloads::generator::{
    ClientThreads, Completion, Generator, GeneratorContext, Offer, Proposal,
};
use tribunal_workloads::read_back::ReadBackTracker;

use crate::program::clock::nanos;
use crate::program::secrets;
use crate::run::critical_sections::CriticalSections;
use crate::run::recorder::Recorder;

const PENDING_WAIT: Duration = Duration::from_millis(5);
/// The reason codes that mean that a client's adapter program is not running.
const ADAPTER_DOWN_CODES: [&str; 2] = ["no-adapter", "adapter-ended"];
/// How many times a client tries to start its adapter, which may exit if its server is not ready yet.
const CONNECT_ATTEMPTS: usize = 3;

/// A thread index and the outcome of that thread's operation. `Err` holds the outcome to record if
/// the worker task has died.
type WorkerReport = (usize, Result<Outcome, Outcome>);

/// The index of the node, the process, and the operation.
type WorkerRequest = (usize, u64, Operation);

/// The worker of a thread of the workload.
struct Worker {
    requests: mpsc::Sender<WorkerRequest>,
    invoked: u64,
    /// The index and the name of the node that gets the current operation instead of the usual one.
    detour: Option<(usize, NodeId)>,
    /// The outstanding operation, with its node and process.
    outstanding: Option<(Proposal, Option<NodeId>, u64)>,
}

/// Opens a session with a node, given by its index, for a process.
pub type SessionFactory = Arc<dyn Fn(usize, u64) -> Session + Send + Sync>;

pub struct ClientDriver {
    threads: ClientThreads,
    nodes: Vec<NodeId>,
    /// After how many operations a client moves to the next node, if ever.
    moves_after: Option<u64>,
    workers: Vec<Worker>,
    /// How many operations are outstanding.
    outstanding_count: usize,
    /// Operations that are held back, since their clients are paused.
    held_back: Vec<Proposal>,
    sections: Arc<CriticalSections>,
    /// Changes when a client is paused or continues.
    pauses: watch::Receiver<u64>,
    completions: mpsc::Receiver<WorkerReport>,
    report: mpsc::Sender<WorkerReport>,
    open: SessionFactory,
    /// Receives the reason from each client that fails to connect. The channel closes once all
    /// clients have tried to connect.
    connecting: mpsc::Receiver<Reason>,
    recorder: Arc<Recorder>,
    /// The index of the node of thread 0.
    first_node: usize,
    /// The custom operations that go to other nodes than the clients' own. Each node has its index for
    /// the [`SessionFactory`].
    pub(super) routes: BTreeMap<String, Vec<(usize, NodeId)>>,
    /// The custom operations that name their node, each with the argument that does.
    pub(super) node_arguments: BTreeMap<String, String>,
    /// Whether an operation that keeps failing is also tried at other nodes, or again on an old key.
    pub(super) allows_detours: bool,
    /// Observes all completions, if the run reads back what it wrote.
    pub(super) tracker: Option<ReadBackTracker>,
}

impl ClientDriver {
    /// Starts `count` clients in a tokio runtime; thread `t` connects to node `t % nodes`.
    pub fn start(
        count: usize,
        nodes: Vec<NodeId>,
        moves_after: Option<u64>,
        recorder: Arc<Recorder>,
        open: SessionFactory,
        sections: Arc<CriticalSections>,
    ) -> Self {
        let (report, completions) = mpsc::channel(count.max(1));
        let (connects, connecting) = mpsc::channel(count.max(1));
        let mut clients = Self {
            threads: ClientThreads::new(count),
            nodes,
            moves_after,
            workers: Vec::with_capacity(count),
            outstanding_count: 0,
            held_back: Vec::new(),
            pauses: sections.changes(),
            sections,
            completions,
            report,
            open,
            connecting,
            recorder,
            first_node: 0,
            routes: BTreeMap::new(),
            node_arguments: BTreeMap::new(),
            allows_detours: true,
            tracker: None,
        };
        for thread in 0..count {
            let requests = clients.spawn_worker(thread, Some(connects.clone()));
            clients.workers.push(Worker {
                requests,
                invoked: 0,
                detour: None,
                outstanding: None,
            });
        }
        clients
    }

    /// Waits until each client has connected or failed, so that slow adapters do not shorten the
    /// load.
    ///
    /// # Errors
    /// If the adapters of all clients fail to start, for example since the file is missing, or if
    /// all logins are rejected.
    pub async fn connected(&mut self) -> anyhow::Result<()> {
        let mut failed = Vec::new();
        while let Some(reason) = self.connecting.recv().await {
            failed.push(reason);
        }
        match failed.first() {
            Some(first)
                if failed.len() == self.workers.len() && failed.iter().all(cannot_start) =>
            {
                anyhow::bail!(
                    "no client could start: {}",
                    secrets::mask_secrets(&first.text)
                )
            }
            _ => Ok(()),
        }
    }

    /// Invokes operations until the generator is exhausted, the time is over, the user stops the
    /// run, or the record cannot be written. Then waits for the outstanding ones.
    pub async fn run_for(
        &mut self,
        time: Duration,
        generator: &mut dyn Generator,
        stop: &mut watch::Receiver<bool>,
    ) {
        self.run_for_at_least(time, || Duration::ZERO, generator, stop)
            .await;
    }

    /// Like [`run_for`](Self::run_for), and then for `overtime`, which may change meanwhile.
    pub(super) async fn run_for_at_least(
        &mut self,
        time: Duration,
        overtime: impl Fn() -> Duration,
        generator: &mut dyn Generator,
        stop: &mut watch::Receiver<bool>,
    ) {
        let planned_end = self.recorder.clock().now().saturating_add(nanos(time));
        let mut is_invoking = true;
        while is_invoking || self.outstanding_count > 0 || !self.held_back.is_empty() {
            // Handle completions first: they free threads, and the generator must see them before
            // it proposes its next operation.
            while let Ok(report) = self.completions.try_recv() {
                self.record_completion(report, generator);
            }
            let now = self.recorder.clock().now();
            let end = planned_end.saturating_add(nanos(overtime()));
            is_invoking = is_invoking && !*stop.borrow() && now < end && !self.recorder.is_lost();
            if !is_invoking {
                // Resume all paused clients, since a paused client would otherwise keep the loop
                // waiting forever.
                self.sections.release_all();
                if let Some(monitor) = self.recorder.progress().filter(|_| *stop.borrow()) {
                    monitor.halt();
                }
            }
            self.invoke_released(generator).await;
            let offer = if is_invoking {
                generator.offer(&self.generator_context(now))
            } else {
                Offer::Exhausted
            };
            match offer {
                Offer::Exhausted => {
                    is_invoking = false;
                    self.wait_for_event(generator, stop, None).await;
                }
                Offer::Pending => {
                    self.wait_for_event(generator, stop, Some(now + nanos(PENDING_WAIT)))
                        .await
                }
                Offer::Invoke(proposal) if proposal.at > now => {
                    self.wait_for_event(generator, stop, Some(proposal.at.min(end)))
                        .await;
                }
                Offer::Invoke(proposal) => self.invoke_or_hold_back(proposal, generator).await,
            }
        }
    }

    /// Binds thread `t` to node `(first + t) % nodes` from now on. Returns the number of nodes that
    /// then have a thread, and the total number of nodes.
    pub(super) fn pin_to_nodes(&mut self, first: usize) -> (usize, usize) {
        (self.moves_after, self.first_node) = (None, first);
        (self.nodes.len().min(self.workers.len()), self.nodes.len())
    }

    /// Moves the clients to the following nodes, if some nodes have no client.
    pub(super) fn move_to_unused_nodes(&mut self) {
        if self.has_unused_nodes() {
            self.first_node += self.workers.len();
            // They become new processes, because session guarantees may hold only at one node.
            (0..self.workers.len()).for_each(|thread| self.threads.give_back(thread, true));
        }
    }

    pub(super) fn has_unused_nodes(&self) -> bool {
        self.workers.len() < self.nodes.len()
    }

    fn generator_context(&self, time: u64) -> GeneratorContext<'_> {
        GeneratorContext {
            time,
            threads: &self.threads,
            range: 0..self.threads.count(),
        }
    }

    /// The index of the node for a thread's next operation.
    fn next_node_index(&self, thread: usize) -> usize {
        let invocation_count = self.workers.get(thread).map_or(0, |worker| worker.invoked);
        tribunal_workloads::node_of(
            self.first_node + thread,
            invocation_count,
            self.moves_after,
            self.nodes.len(),
        )
    }

    fn route_of(&self, operation: &Operation) -> Option<&Vec<(usize, NodeId)>> {
        match operation {
            Operation::Custom { name, .. } => self.routes.get(name),
            _ => None,
        }
    }

    fn find_node_index(&self, operation: &Operation, node: &NodeId) -> Option<usize> {
        match self.route_of(operation) {
            Some(route) => Some(route.iter().find(|(_, routed)| routed == node)?.0),
            None => self.nodes.iter().position(|other| other == node),
        }
    }

    /// The node that the operation's argument `$node` names, with its index.
    fn find_named_node(&self, operation: &Operation) -> Option<(usize, NodeId)> {
        let Operation::Custom { name, value } = operation else {
            return None;
        };
        let node = NodeId::from(value.get(self.node_arguments.get(name)?)?.as_str()?);
        Some((self.find_node_index(operation, &node)?, node))
    }

    /// Another node for the proposed operation, if the leader may have moved there.
    fn find_detour(&self, proposal: &Proposal) -> Option<(usize, NodeId)> {
        let monitor = self.recorder.progress().filter(|_| self.allows_detours)?;
        let node = monitor.find_detour(&proposal.operation)?;
        let index = self.find_node_index(&proposal.operation, &node)?;
        (index != self.destination(proposal).0).then_some((index, node))
    }

    /// The index and the name of the node that receives a proposed operation.
    fn destination(&self, proposal: &Proposal) -> (usize, Option<NodeId>) {
        let detour = self
            .workers
            .get(proposal.thread)
            .and_then(|worker| worker.detour.as_ref());
        let route = self.route_of(&proposal.operation);
        let routed = route.and_then(|nodes| nodes.get(proposal.thread.checked_rem(nodes.len())?));
        let named = self.find_named_node(&proposal.operation);
        if let Some((index, node)) = named.as_ref().or(detour).or(routed) {
            return (*index, Some(node.clone()));
        }
        let index = self.next_node_index(proposal.thread);
        (index, self.nodes.get(index).cloned())
    }

    async fn invoke_or_hold_back(&mut self, mut proposal: Proposal, generator: &mut dyn Generator) {
        if let Some(monitor) = self.recorder.progress().filter(|_| self.allows_detours) {
            monitor.redirect_to_failing_key(&mut proposal.operation);
        }
        if let (Some(detour), Some(worker)) = (
            self.find_detour(&proposal),
            self.workers.get_mut(proposal.thread),
        ) {
            // A detour is a process of its own, because session guarantees may hold only at one node.
            worker.detour = Some(detour);
            self.threads.give_back(proposal.thread, true);
        }
        let process = self.threads.process(proposal.thread);
        let is_held_back = self.sections.keeps(process, &proposal.operation);
        // A held-back operation is recorded when it is really sent, so that the pause does not
        // widen its interval.
        let now = match is_held_back {
            true => self.recorder.clock().now(),
            false => self.record_invocation(&proposal),
        };
        generator.taken(&self.generator_context(now), &proposal, &proposal.route);
        self.threads.take(proposal.thread);
        match is_held_back {
            true => self.held_back.push(proposal),
            false => self.send_to_worker(proposal, generator).await,
        }
    }

    /// Invokes the operations of clients that are no longer paused.
    async fn invoke_released(&mut self, generator: &mut dyn Generator) {
        let (threads, sections) = (&self.threads, &self.sections);
        let is_released = |held: &mut Proposal| !sections.is_stopped(threads.process(held.thread));
        let released: Vec<Proposal> = self.held_back.extract_if(.., is_released).collect();
        for proposal in released {
            self.record_invocation(&proposal);
            self.send_to_worker(proposal, generator).await;
        }
    }

    /// Records the invocation, and returns its time.
    fn record_invocation(&self, proposal: &Proposal) -> u64 {
        let process = self.threads.process(proposal.thread);
        self.sections.invoked(process, &proposal.operation);
        let (_, node) = self.destination(proposal);
        let body = EventBody::Invoke(proposal.operation.clone());
        self.recorder.record(Process::Client(process), node, body)
    }

    async fn send_to_worker(&mut self, proposal: Proposal, generator: &mut dyn Generator) {
        let thread = proposal.thread;
        let (process, (node_index, node)) =
            (self.threads.process(thread), self.destination(&proposal));
        let request = (node_index, process, proposal.operation.clone());
        let Some(worker) = self.workers.get_mut(thread) else {
            return;
        };
        worker.invoked += 1;
        worker.outstanding = Some((proposal, node, process));
        self.outstanding_count += 1;
        // A worker has one operation at a time, so this does not wait.
        if worker.requests.send(request).await.is_err() {
            let outcome = Outcome::Fail(Reason::new("no-worker", "the client's task has exited"));
            self.record_completion((thread, Err(outcome)), generator);
        }
    }

    /// Waits for a completion, the stop signal, a resumed client or the time `until`, whichever
    /// comes first.
    async fn wait_for_event(
        &mut self,
        generator: &mut dyn Generator,
        stop: &mut watch::Receiver<bool>,
        until: Option<u64>,
    ) {
        let deadline = until.map(|at| self.recorder.clock().moment(at).into());
        let stopped = *stop.borrow();
        if self.outstanding_count == 0 && (deadline.is_none() || stopped) {
            return;
        }
        let timer = async {
            match deadline {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            report = self.completions.recv() => {
                if let Some(report) = report {
                    self.record_completion(report, generator);
                }
            }
            _ = stop.changed(), if !stopped => {}
            _ = self.pauses.changed(), if !self.held_back.is_empty() => {}
            () = timer => {}
        }
    }

    fn record_completion(
        &mut self,
        (thread, outcome): WorkerReport,
        generator: &mut dyn Generator,
    ) {
        let worker = self.workers.get_mut(thread);
        let Some((proposal, node, process)) = worker.and_then(|entry| entry.outstanding.take())
        else {
            return;
        };
        let node_index = self
            .nodes
            .iter()
            .position(|entry| Some(entry) == node.as_ref());
        self.outstanding_count -= 1;
        let has_worker = outcome.is_ok();
        let (Ok(outcome) | Err(outcome)) = outcome;
        let operation = &proposal.operation;
        self.sections
            .completed(process, node.as_ref(), operation, &outcome);
        let body = EventBody::Complete(operation.clone(), outcome.clone());
        let now = self.recorder.record(Process::Client(process), node, body);
        // The generator must see the completion under the old process number. Only afterwards does
        // an indeterminate outcome give the thread a new one.
        self.threads.give_back(thread, false);
        let completion = Completion {
            thread,
            process,
            operation,
            outcome: &outcome,
        };
        if let Some(tracker) = &mut self.tracker {
            tracker.observe(node_index.unwrap_or_default(), &completion);
        }
        generator.completed(&self.generator_context(now), &completion, &proposal.route);
        let detour = self
            .workers
            .get_mut(thread)
            .and_then(|worker| worker.detour.take());
        self.threads.give_back(
            thread,
            detour.is_some() || matches!(outcome, Outcome::Info(_)),
        );
        if !has_worker {
            let requests = self.spawn_worker(thread, None);
            if let Some(worker) = self.workers.get_mut(thread) {
                worker.requests = requests;
            }
        }
    }

    /// Starts the worker task of a thread. If `connect_errors` is given, the worker connects
    /// immediately and sends any failure there. Otherwise it connects on its first operation.
    fn spawn_worker(
        &self,
        thread: usize,
        connect_errors: Option<mpsc::Sender<Reason>>,
    ) -> mpsc::Sender<WorkerRequest> {
        let (requests, mut inbox) = mpsc::channel::<WorkerRequest>(1);
        let (mut current_node, process) =
            (self.next_node_index(thread), self.threads.process(thread));
        let open = Arc::clone(&self.open);
        let mut session = open(current_node, process);
        let (report, recorder) = (self.report.clone(), Arc::clone(&self.recorder));
        tokio::spawn(async move {
            if let Some(connect_errors) = connect_errors {
                if let Err(reason) = connect_with_retries(&mut session).await {
                    let _ignored = connect_errors.send(reason).await;
                }
                register_credentials(&mut session);
                drop(connect_errors);
            }
            let mut current = process;
            while let Some((node, process, operation)) = inbox.recv().await {
                if node != current_node {
                    session = session.moved(open(node, process));
                    current_node = node;
                }
                if process != current {
                    session.renumber(process);
                    current = process;
                }
                let mut reply = WorkerReportGuard {
                    thread,
                    report: report.clone(),
                    outcome: None,
                };
                let deadline = recorder
                    .progress()
                    .and_then(|monitor| monitor.deadline_of_call(&operation));
                reply.outcome = Some(session.perform_until(&operation, deadline).await);
                register_credentials(&mut session);
            }
        });
        requests
    }
}

async fn connect_with_retries(session: &mut Session) -> Result<(), Reason> {
    let mut connected = session.try_connect().await;
    for _ in 1..CONNECT_ATTEMPTS {
        if connected.as_ref().is_err_and(cannot_start) {
            connected = session.try_connect().await;
        }
    }
    connected
}

fn cannot_start(reason: &Reason) -> bool {
    ADAPTER_DOWN_CODES.contains(&reason.code.as_ref()) || LoginState::is_rejection(reason)
}

/// Nodes may quote the tokens of a login in their errors and logs.
fn register_credentials(session: &mut Session) {
    for credentials in session.take_new_credentials() {
        secrets::register_secrets(&credentials);
    }
}

/// Sends a worker's outcome to the scheduler when it is dropped, so that the scheduler also hears
/// from a worker that panics.
struct WorkerReportGuard {
    thread: usize,
    report: mpsc::Sender<WorkerReport>,
    outcome: Option<Outcome>,
}

impl Drop for WorkerReportGuard {
    fn drop(&mut self) {
        let outcome = self.outcome.take().ok_or_else(|| {
            Outcome::Info(Reason::new("client-panicked", "the client's code panicked"))
        });
        // The channel has room for one report of each thread, and is closed only after the run.
        let _closed = self.report.try_send((self.thread, outcome));
    }
}
