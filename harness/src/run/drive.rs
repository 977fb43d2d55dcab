//! Drives clients: takes an operation from the generator, records its invocation, has a worker
//! invoke it, and records how it ended.
//!
//! One scheduler owns the generator; each thread of the workload is a worker task with its own
//! [`Session`]. The scheduler handles completions before new invocations. If the generator offers
//! an operation for later, it is dropped and offered again. At the end, the scheduler waits for all
//! outstanding operations, which the plan's timeout bounds.
//!
//! A fault can pause clients inside a critical section ([`CriticalSections`]). Their next
//! operations are held back, and recorded as invoked only when the client continues, at the latest
//! when the time is over.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tribunal_nemesis::client::Clients as _;
use tribunal_results::{EventBody, NodeId, Operation, Outcome, Process, Reason};
use tribunal_targets::client::Session;
use tribunal_workloads::generator::{
    ClientThreads, Completion, Generator, GeneratorContext, Offer, Proposal,
};
use tribunal_workloads::read_back::ReadBackTracker;

use crate::program::clock::nanos;
use crate::run::critical_sections::CriticalSections;
use crate::run::recorder::Recorder;

const PENDING_WAIT: Duration = Duration::from_millis(5);
/// The reason codes of clients whose adapter program does not run.
const ADAPTER_GONE: [&str; 2] = ["no-adapter", "adapter-ended"];
/// How often a client starts its adapter: it may have ended because its server was not ready yet.
const CONNECT_ATTEMPTS: usize = 3;

/// The thread, and the outcome of its operation: an error if the worker has ended.
type WorkerReport = (usize, Result<Outcome, Outcome>);

/// The index of the node, the process, and the operation.
type WorkerRequest = (usize, u64, Operation);

/// The worker of a thread of the workload.
struct Worker {
    requests: mpsc::Sender<WorkerRequest>,
    invoked: u64,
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
    busy: usize,
    /// Operations that are held back, since their clients are paused.
    held_back: Vec<Proposal>,
    sections: Arc<CriticalSections>,
    /// Changes when a client is paused or continues.
    pauses: watch::Receiver<u64>,
    done: mpsc::Receiver<WorkerReport>,
    report: mpsc::Sender<WorkerReport>,
    open: SessionFactory,
    /// The reasons of clients that failed to connect. Closed once all clients have tried.
    connecting: mpsc::Receiver<Reason>,
    recorder: Arc<Recorder>,
    /// The index of the node of thread 0.
    first_node: usize,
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
        let (report, done) = mpsc::channel(count.max(1));
        let (connects, connecting) = mpsc::channel(count.max(1));
        let mut clients = Self {
            threads: ClientThreads::new(count),
            nodes,
            moves_after,
            workers: Vec::with_capacity(count),
            busy: 0,
            held_back: Vec::new(),
            pauses: sections.changes(),
            sections,
            done,
            report,
            open,
            connecting,
            recorder,
            first_node: 0,
            tracker: None,
        };
        for thread in 0..count {
            let requests = clients.spawn(thread, Some(connects.clone()));
            clients.workers.push(Worker {
                requests,
                invoked: 0,
                outstanding: None,
            });
        }
        clients
    }

    /// Waits until each client has connected, or failed to: slow adapters take no time from the load.
    ///
    /// # Errors
    /// If the adapters of all clients fail to start, for example since the file is missing.
    pub async fn connected(&mut self) -> anyhow::Result<()> {
        let mut failed = Vec::new();
        while let Some(reason) = self.connecting.recv().await {
            failed.push(reason);
        }
        match failed.first() {
            Some(why) if failed.len() == self.workers.len() && failed.iter().all(is_gone) => {
                anyhow::bail!("no client could begin: {}", why.text)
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
        let end = self.recorder.clock().now().saturating_add(nanos(time));
        let mut open = true;
        while open || self.busy > 0 || !self.held_back.is_empty() {
            while let Ok(done) = self.done.try_recv() {
                self.complete(done, generator);
            }
            let now = self.recorder.clock().now();
            open = open && !*stop.borrow() && now < end && !self.recorder.is_lost();
            if !open {
                self.sections.release_all();
            }
            self.invoke_released(generator).await;
            let offer = if open {
                generator.offer(&self.view(now))
            } else {
                Offer::Exhausted
            };
            match offer {
                Offer::Exhausted => {
                    open = false;
                    self.wait(generator, stop, None).await;
                }
                Offer::Pending => {
                    self.wait(generator, stop, Some(now + nanos(PENDING_WAIT)))
                        .await
                }
                Offer::Invoke(proposal) if proposal.at > now => {
                    self.wait(generator, stop, Some(proposal.at.min(end))).await;
                }
                Offer::Invoke(proposal) => self.invoke(proposal, generator).await,
            }
        }
    }

    /// Binds thread `t` to node `(first + t) % nodes` from now on. Returns how many nodes then have a
    /// thread, and how many there are.
    pub(super) fn pin_to_nodes(&mut self, first: usize) -> (usize, usize) {
        (self.moves_after, self.first_node) = (None, first);
        (self.nodes.len().min(self.workers.len()), self.nodes.len())
    }

    fn view(&self, time: u64) -> GeneratorContext<'_> {
        GeneratorContext {
            time,
            threads: &self.threads,
            range: 0..self.threads.count(),
        }
    }

    /// The index of the node for a thread's next operation.
    fn node_of(&self, thread: usize) -> usize {
        let nth = self.workers.get(thread).map_or(0, |worker| worker.invoked);
        tribunal_workloads::node_of(
            self.first_node + thread,
            nth,
            self.moves_after,
            self.nodes.len(),
        )
    }

    async fn invoke(&mut self, proposal: Proposal, generator: &mut dyn Generator) {
        let process = self.threads.process(proposal.thread);
        let is_held_back = self.sections.keeps(process, &proposal.operation);
        let now = match is_held_back {
            true => self.recorder.clock().now(),
            false => self.record(&proposal),
        };
        generator.taken(&self.view(now), &proposal, &proposal.route);
        self.threads.take(proposal.thread);
        match is_held_back {
            true => self.held_back.push(proposal),
            false => self.send_to_worker(proposal, generator).await,
        }
    }

    /// Invokes the operations of clients that are no longer paused.
    async fn invoke_released(&mut self, generator: &mut dyn Generator) {
        let (threads, sections) = (&self.threads, &self.sections);
        let is_released = |it: &mut Proposal| !sections.is_stopped(threads.process(it.thread));
        let released: Vec<Proposal> = self.held_back.extract_if(.., is_released).collect();
        for proposal in released {
            self.record(&proposal);
            self.send_to_worker(proposal, generator).await;
        }
    }

    /// Records the invocation, and returns its time.
    fn record(&self, proposal: &Proposal) -> u64 {
        let process = self.threads.process(proposal.thread);
        self.sections.begun(process, &proposal.operation);
        let node = self.nodes.get(self.node_of(proposal.thread)).cloned();
        let body = EventBody::Invoke(proposal.operation.clone());
        self.recorder.record(Process::Client(process), node, body)
    }

    async fn send_to_worker(&mut self, proposal: Proposal, generator: &mut dyn Generator) {
        let thread = proposal.thread;
        let (process, at) = (self.threads.process(thread), self.node_of(thread));
        let request = (at, process, proposal.operation.clone());
        let Some(worker) = self.workers.get_mut(thread) else {
            return;
        };
        worker.invoked += 1;
        worker.outstanding = Some((proposal, self.nodes.get(at).cloned(), process));
        self.busy += 1;
        // A worker has one operation at a time, so this does not wait.
        if worker.requests.send(request).await.is_err() {
            let outcome = Outcome::Fail(Reason::new("no-worker", "the client's task is gone"));
            self.complete((thread, Err(outcome)), generator);
        }
    }

    /// Waits for a completion, the stop signal or a time, whichever is first.
    async fn wait(
        &mut self,
        generator: &mut dyn Generator,
        stop: &mut watch::Receiver<bool>,
        until: Option<u64>,
    ) {
        let deadline = until.map(|at| self.recorder.clock().moment(at).into());
        let stopped = *stop.borrow();
        if self.busy == 0 && (deadline.is_none() || stopped) {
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
            done = self.done.recv() => {
                if let Some(done) = done {
                    self.complete(done, generator);
                }
            }
            _ = stop.changed(), if !stopped => {}
            _ = self.pauses.changed(), if !self.held_back.is_empty() => {}
            () = timer => {}
        }
    }

    fn complete(&mut self, (thread, outcome): WorkerReport, generator: &mut dyn Generator) {
        let worker = self.workers.get_mut(thread);
        let Some((proposal, node, process)) = worker.and_then(|it| it.outstanding.take()) else {
            return;
        };
        let node_index = self.nodes.iter().position(|it| Some(it) == node.as_ref());
        self.busy -= 1;
        let has_worker = outcome.is_ok();
        let (Ok(outcome) | Err(outcome)) = outcome;
        let operation = &proposal.operation;
        self.sections
            .completed(process, node.as_ref(), operation, &outcome);
        let body = EventBody::Complete(operation.clone(), outcome.clone());
        let now = self.recorder.record(Process::Client(process), node, body);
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
        generator.completed(&self.view(now), &completion, &proposal.route);
        self.threads
            .give_back(thread, matches!(outcome, Outcome::Info(_)));
        if !has_worker {
            let requests = self.spawn(thread, None);
            if let Some(worker) = self.workers.get_mut(thread) {
                worker.requests = requests;
            }
        }
    }

    /// Starts a worker. With `connects` it connects at once, otherwise for its first operation.
    fn spawn(
        &self,
        thread: usize,
        connects: Option<mpsc::Sender<Reason>>,
    ) -> mpsc::Sender<WorkerRequest> {
        let (requests, mut inbox) = mpsc::channel::<WorkerRequest>(1);
        let (mut at, process) = (self.node_of(thread), self.threads.process(thread));
        let open = Arc::clone(&self.open);
        let mut session = open(at, process);
        let report = self.report.clone();
        tokio::spawn(async move {
            if let Some(connects) = connects {
                if let Err(reason) = connect(&mut session).await {
                    let _nobody_waits = connects.send(reason).await;
                }
                drop(connects);
            }
            let mut current = process;
            while let Some((node, process, operation)) = inbox.recv().await {
                if node != at {
                    session = session.moved(open(node, process));
                    at = node;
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
                reply.outcome = Some(session.perform(&operation).await);
            }
        });
        requests
    }
}

async fn connect(session: &mut Session) -> Result<(), Reason> {
    let mut connected = session.try_connect().await;
    for _ in 1..CONNECT_ATTEMPTS {
        if connected.as_ref().is_err_and(is_gone) {
            connected = session.try_connect().await;
        }
    }
    connected
}

fn is_gone(reason: &Reason) -> bool {
    ADAPTER_GONE.contains(&reason.code.as_ref())
}

/// Sends the report when it is dropped, so that a worker that panics reports, too.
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
