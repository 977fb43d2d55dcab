//! Drives clients: takes an operation from the generator, records its invocation, passes it to a
//! worker, and records its completion.
//!
//! One scheduler owns the generator; each thread of the workload is a `worker` task with its own
//! session. The scheduler handles completions (`completion`) before new invocations. An operation that is
//! offered for a later time is dropped, and requested again then. At the end, the scheduler waits
//! for all outstanding operations, which the plan's timeout bounds.
//!
//! The probes of obligations go before the operations of the workload (`steering`), and may take a
//! client to another node (`routing`). If only some nodes serve, most clients follow them (`primaries`).
//! If an obligation lacks a kind of operation, the workload is asked for one (`asking`). During faults, extra
//! clients ask the other nodes for what one has acknowledged (`cross_node`).
//!
//! A fault can pause clients inside a critical section ([`CriticalSections`]). Their next
//! operations are held back, and recorded as invoked only when the client resumes, at the latest
//! when the time is up (`paused`).
//!
//! If the client supports it, calls share it, wait for locks, or are cancelled (`usage`).

mod asking;
mod cancellations;
mod completion;
mod cross_node;
mod paused;
mod primaries;
mod routing;
mod steering;
mod turmoil;
mod usage;
mod worker;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tribunal_nemesis::context::Clients as _;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{EventBody, NodeId, Operation, Process, Reason};
use tribunal_workloads::generator::{
    ClientThreads, Completion, Generator, GeneratorContext, Offer, Proposal,
};

use self::asking::Asking;
pub(in crate::run) use self::cross_node::CrossNodeCalls;
use self::routing::Routing;
pub(in crate::run) use self::steering::Steering;
pub(in crate::run) use self::usage::UsagePlan;
use self::usage::{ClientChange, Retries};
pub use self::worker::SessionFactory;
use self::worker::{WorkerReport, WorkerRequest, cannot_start};
use crate::cluster::Nodes;
use crate::program::clock::nanos;
use crate::program::secrets;
use crate::run::recorder::Recorder;
use crate::run::step2_start::setup_check::SetupCheck;
use crate::run::step4_inject::critical_sections::CriticalSections;

const PENDING_WAIT: Duration = Duration::from_millis(5);
/// Where an operation comes from.
#[derive(Default)]
enum Origin {
    #[default]
    Workload,
    Probe,
    /// Asks a paused client whether it has its lock. Its next operation stays held back.
    Question,
    /// A read that takes the place of this write of the workload.
    Replaces(Operation),
}

/// The workload while only probes run.
struct NoLoad;

impl Generator for NoLoad {
    fn offer(&self, _: &GeneratorContext<'_>) -> Offer {
        Offer::Pending
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {}

    fn completed(&mut self, _: &GeneratorContext<'_>, _: &Completion<'_>, _: &[u32]) {}
}

/// The worker of a thread of the workload.
struct Worker {
    requests: mpsc::Sender<WorkerRequest>,
    origin: Origin,
    /// The outstanding operation, with its node and process.
    outstanding: Option<(Proposal, Option<NodeId>, u64)>,
    /// That of the outstanding call, or else of the last one.
    usage: CallUsage,
    /// What happens before its next call.
    client_change: Option<ClientChange>,
}

pub struct ClientDriver {
    threads: ClientThreads,
    pub(in crate::run) routing: Routing,
    asking: Asking,
    cross_node: CrossNodeCalls,
    usage: UsagePlan,
    retries: Retries,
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
    pub(in crate::run) steering: Option<Arc<Steering>>,
    /// While the system has never worked, this decides when the load ends.
    pub(in crate::run) setup_check: Option<Arc<SetupCheck>>,
    /// Whether the main workload runs, whose operations may be redirected, replaced or delayed.
    pub(in crate::run) is_under_load: bool,
    /// Whether each process is judged as one session, which a new login may end.
    pub(in crate::run) has_sessions: bool,
    /// Its durable set-ups last until each node has served a call.
    pub(in crate::run) cluster: Option<Arc<dyn Nodes>>,
    serving_nodes: BTreeSet<NodeId>,
}

/// The number of a workload's clients, how they are used, and the calls that others add to theirs.
#[derive(Default)]
pub(in crate::run) struct ClientMix {
    pub(in crate::run) count: usize,
    pub(in crate::run) usage: UsagePlan,
    pub(in crate::run) cross_node: CrossNodeCalls,
}

impl ClientDriver {
    /// Starts `count` clients in a tokio runtime; thread `t` connects to node `t % nodes`, and moves
    /// to the next node every `moves_after` operations.
    pub fn start(
        count: usize,
        nodes: Vec<NodeId>,
        moves_after: Option<u64>,
        recorder: Arc<Recorder>,
        open: SessionFactory,
        sections: Arc<CriticalSections>,
    ) -> Self {
        Self::start_with_usage(
            ClientMix {
                count,
                ..ClientMix::default()
            },
            nodes,
            moves_after,
            recorder,
            open,
            sections,
        )
    }

    /// Like [`start`](Self::start), but the mix also sets client usage and cross-node calls.
    pub(in crate::run) fn start_with_usage(
        ClientMix {
            count,
            usage,
            cross_node,
        }: ClientMix,
        nodes: Vec<NodeId>,
        moves_after: Option<u64>,
        recorder: Arc<Recorder>,
        open: SessionFactory,
        sections: Arc<CriticalSections>,
    ) -> Self {
        let total = count + cross_node.client_count();
        // Each client has room for one message. A channel needs a capacity even if there is no client.
        let (report, completions) = mpsc::channel(total.max(1));
        let (connect_failures, connecting) = mpsc::channel(count.max(1));
        let mut clients = Self {
            threads: ClientThreads::new(count).among(total),
            routing: Routing::new(count, nodes, moves_after),
            asking: Asking::default(),
            cross_node,
            usage,
            retries: Retries::default(),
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
            steering: None,
            setup_check: None,
            is_under_load: false,
            has_sessions: false,
            cluster: None,
            serving_nodes: BTreeSet::new(),
        };
        for thread in 0..count {
            let requests = clients.spawn_worker(thread, Some(connect_failures.clone()));
            clients.workers.push(Worker {
                requests,
                origin: Origin::Workload,
                outstanding: None,
                usage: CallUsage::default(),
                client_change: None,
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
    pub(in crate::run) async fn run_for_at_least(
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
            let deadline = self.setup_check.as_ref().and_then(|it| it.deadline());
            let end = deadline.unwrap_or_else(|| planned_end.saturating_add(nanos(overtime())));
            is_invoking = is_invoking && !*stop.borrow() && now < end && !self.recorder.is_lost();
            if !is_invoking {
                // Resume all paused clients, since a paused client would otherwise keep the loop
                // waiting forever.
                self.sections.release_all();
                if let Some(steering) = self.steering.as_ref().filter(|_| *stop.borrow()) {
                    steering.halt();
                }
            }
            self.serve_paused_clients(generator).await;
            let next_call = self.send_cross_node_calls(now, is_invoking);
            let (mut offer, mut wake_at) = (Offer::Exhausted, end.min(next_call));
            if is_invoking {
                match self.take_due_probe(now) {
                    Ok(probe) => {
                        self.record_invocation(&probe);
                        self.send_to_worker(probe, generator).await;
                        continue;
                    }
                    Err(due) => wake_at = wake_at.min(due),
                }
                if let Some(proposal) = self.ask(generator, now) {
                    self.invoke_or_hold_back(proposal, generator).await;
                    continue;
                }
                wake_at = wake_at.min(now + asking::ATTEMPT_INTERVAL);
                offer = self.request_offer(generator, now);
            } else if self.has_waiters() && !*stop.borrow() {
                self.release_for_waiters(generator, stop, now).await;
                continue;
            }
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
                    self.wait_for_event(generator, stop, Some(proposal.at.min(wake_at)))
                        .await;
                }
                Offer::Invoke(proposal) if self.is_reserved(&proposal.operation, now) => {
                    self.decline(&proposal, generator, stop, now).await;
                }
                Offer::Invoke(proposal) => self.invoke_or_hold_back(proposal, generator).await,
            }
        }
    }

    /// Invokes only probes, until `time_limit`, which may change meanwhile.
    pub(in crate::run) async fn run_probes(
        &mut self,
        time_limit: impl Fn() -> Duration,
        stop: &mut watch::Receiver<bool>,
    ) {
        self.run_for_at_least(Duration::ZERO, time_limit, &mut NoLoad, stop)
            .await;
    }

    /// Prepares the final operations, which expect each thread at its own node.
    pub(in crate::run) fn end_load(&mut self) {
        self.is_under_load = false;
        self.routing
            .clients
            .iter_mut()
            .for_each(|client| client.stays = false);
        for thread in 0..self.workers.len() {
            if !self.sections.is_inside(self.threads.process(thread)) {
                let has_moved = self.routing.stop_following(thread);
                self.threads.give_back(thread, has_moved);
            }
        }
        if let Some(steering) = &self.steering {
            steering.prober().cancel_round();
        }
    }

    fn generator_context(&self, time: u64) -> GeneratorContext<'_> {
        GeneratorContext {
            time: time.saturating_add(self.asking.lead),
            threads: &self.threads,
            range: 0..self.threads.count(),
        }
    }

    fn load_steering(&self) -> Option<&Steering> {
        self.steering.as_deref().filter(|_| self.is_under_load)
    }

    /// A free thread at this node. If the node has no thread at all, any free one.
    fn find_thread_for(&self, node: &NodeId) -> Option<usize> {
        let is_there = |thread: &usize| self.routing.is_at(*thread, node);
        let is_unattended = !(0..self.workers.len()).any(|thread| is_there(&thread));
        self.threads
            .free_in(0..self.workers.len())
            .find(|thread| is_unattended || is_there(thread))
    }

    /// Assigns the next probe to a thread. If none is due, the error says when to ask again.
    fn take_due_probe(&mut self, now: u64) -> Result<Proposal, u64> {
        let mut prober = self.steering.as_ref().ok_or(u64::MAX)?.prober();
        let probe = prober
            .next_probe(now, |node| self.find_thread_for(node).is_some())
            .ok_or(u64::MAX)?;
        let thread = match probe.process {
            Some(process) => {
                (0..self.workers.len()).find(|thread| self.threads.process(*thread) == process)
            }
            None => self.find_thread_for(&probe.node),
        };
        let thread = thread
            .filter(|_| probe.not_before <= now)
            .ok_or(probe.not_before)?;
        let has_moved = self
            .routing
            .direct(thread, &probe.operation, Some(probe.node.clone()));
        let is_stuck = probe.process.is_none()
            && prober.needs_new_client(self.threads.process(thread), &probe.operation, now);
        let worker = &mut self.workers[thread];
        worker.client_change = worker
            .find_replacement(&prober)
            .filter(|_| probe.process.is_none());
        self.threads.give_back(
            thread,
            has_moved || is_stuck || worker.client_change.is_some(),
        );
        self.threads.take(thread);
        prober.begin_probe(&probe, self.threads.process(thread));
        self.workers[thread].origin = Origin::Probe;
        Ok(Proposal::new(thread, now, probe.operation))
    }

    /// Chooses the node for an operation of the workload: another than usual, if the leader may be there.
    fn route(
        &mut self,
        Proposal {
            thread, operation, ..
        }: &Proposal,
    ) {
        let now = self.recorder.clock().now();
        let has_followed = self.is_under_load
            && !self.sections.is_inside(self.threads.process(*thread))
            && self.routing.follow_primary(*thread, operation);
        let is_bound = self.sections.is_inside(self.threads.process(*thread));
        let steering = self.steering.as_ref().filter(|_| !is_bound);
        let detour = steering.and_then(|steering| {
            steering
                .prober()
                .tracker()
                .find_detour(operation, now)
                .cloned()
        });
        let client = self
            .routing
            .clients
            .get(*thread)
            .filter(|client| client.stays);
        let lifecycle = self.cluster.as_ref().map(|it| it.lifecycle());
        let is_absent = |node: &NodeId| lifecycle.is_some_and(|it| it.absence(node).is_some());
        let retry = (!self.is_under_load && !is_bound)
            .then(|| self.routing.find_primary_for_retry(*thread, operation));
        let node = detour.or_else(|| client?.visit.clone()).or(retry.flatten());
        let node = (node.filter(|it| !is_absent(it))).or_else(|| {
            self.routing
                .find_substitute((*thread, operation), is_bound, is_absent)
        });
        let has_moved = self.routing.direct(*thread, operation, node);
        let process = self.threads.process(*thread);
        let is_stuck = (self.steering.as_ref())
            .is_some_and(|it| it.prober().needs_new_client(process, operation, now));
        let has_changed = self.change_client(*thread, operation, now);
        self.threads.give_back(
            *thread,
            has_moved || has_followed || is_stuck || has_changed,
        );
    }

    async fn invoke_or_hold_back(&mut self, mut offered: Proposal, generator: &mut dyn Generator) {
        if self.set_update_aside(&offered, generator, self.recorder.clock().now()) {
            return;
        }
        let read = self
            .load_steering()
            .and_then(|steering| steering.rewrite(&mut offered.operation));
        let replacement = read.map(|operation| Proposal {
            operation,
            ..offered.clone()
        });
        if let (Some(_), Some(worker)) = (&replacement, self.workers.get_mut(offered.thread)) {
            worker.origin = Origin::Replaces(offered.operation.clone());
        }
        let proposal = replacement.as_ref().unwrap_or(&offered);
        self.route(proposal);
        let process = self.threads.process(proposal.thread);
        let is_held_back = self.sections.keeps(process, &proposal.operation);
        // A held-back operation is recorded when it is really sent, so that the pause does not
        // widen its interval.
        let now = match is_held_back {
            true => self.recorder.clock().now(),
            false => self.record_invocation(proposal),
        };
        generator.taken(&self.generator_context(now), &offered, &offered.route);
        let proposal = replacement.unwrap_or(offered);
        self.threads.take(proposal.thread);
        match is_held_back {
            true => self.held_back.push(proposal),
            false => self.send_to_worker(proposal, generator).await,
        }
    }

    /// Records the invocation, and returns its time.
    fn record_invocation(&mut self, proposal: &Proposal) -> u64 {
        let (process, usage) = (
            self.threads.process(proposal.thread),
            self.draw_usage(proposal),
        );
        self.sections.invoked(process, &proposal.operation);
        self.sections
            .note_usage(process, &proposal.operation, usage);
        let (_, node) = self
            .routing
            .destination(proposal.thread, &proposal.operation);
        let body = EventBody::Invoke(proposal.operation.clone());
        self.recorder
            .record_with_notes(Process::Client(process), node, body, usage.into())
    }

    async fn send_to_worker(&mut self, proposal: Proposal, generator: &mut dyn Generator) {
        let thread = proposal.thread;
        let (process, (node_index, node)) = (
            self.threads.process(thread),
            self.routing.destination(thread, &proposal.operation),
        );
        let Some(worker) = self.workers.get_mut(thread) else {
            return;
        };
        let request = WorkerRequest {
            node: node_index,
            process,
            operation: proposal.operation.clone(),
            usage: worker.usage,
            client_change: worker.client_change.take(),
            steering: self.steering.clone(),
        };
        worker.outstanding = Some((proposal, node, process));
        self.outstanding_count += 1;
        // A worker has one operation at a time, so this does not wait.
        if worker.requests.send(request).await.is_err() {
            let report = WorkerReport {
                usage: worker.usage,
                ..WorkerReport::without_worker(thread)
            };
            self.record_completion(report, generator);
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

    fn spawn_worker(
        &self,
        thread: usize,
        connect_errors: Option<mpsc::Sender<Reason>>,
    ) -> mpsc::Sender<WorkerRequest> {
        let (process, node) = (self.threads.process(thread), self.routing.home(thread));
        let (open, report) = (Arc::clone(&self.open), self.report.clone());
        let sections = Arc::clone(&self.sections);
        worker::spawn_worker(
            (thread, self.usage.group_of(thread)),
            process,
            node,
            open,
            sections,
            report,
            connect_errors,
        )
    }
}
