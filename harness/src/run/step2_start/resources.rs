//! The resources of a run: record, network and nodes. After a failure, only those that were set up
//! are released.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tribunal_nemesis::fabric::{Fabric, LinkWaits};
use tribunal_results::history::holds::{HeldUntil, SessionGrace};
use tribunal_results::history::journal::JournalHeader;
use tribunal_results::run::RunDir;
use tribunal_results::verdict::gap::Gap;
use tribunal_results::{EventBody, FaultEvent, NodeEvent, NodeId, Process};
use tribunal_targets::System;
use tribunal_targets::node::service::lifecycle::StartCondition;

use super::setup_check::{SetupCheck, SetupFailure};
use crate::cluster::{Adapters, BypassMonitor, ChannelFindings, ClusterError, Nodes};
use crate::program::clock::{RunClock, nanos};
use crate::run::context::environment::{
    ActiveRun, Deployment, DeploymentFindings, Startup, Teardown,
};
use crate::run::node_names;
use crate::run::recorder::Recorder;
use crate::run::recorder::stalls::StallMonitor;
use crate::suite::plan::{Plan, all_node_names};
use crate::suite::system_profile::is_peer_link;

const FAULT_QUEUE_MAX: usize = 1024;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum timeout of one round of readiness probes. It is long enough for any ready node to
/// respond.
const ROUND_MIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(in crate::run) struct RunResources {
    logs_requests: bool,
    recording: Option<Recording>,
    stalls: Option<StallMonitor>,
    deployment: Option<Box<dyn Deployment>>,
    setup_check: Option<Arc<SetupCheck>>,
    has_started: bool,
}

/// What a recording has shown of the set-up, before its teardown.
#[derive(Default)]
pub(in crate::run) struct SetupFindings {
    pub(in crate::run) has_started: bool,
    pub(in crate::run) failure: Option<SetupFailure>,
    /// Why the start-up was given up in favour of the switch.
    pub(in crate::run) abandoned: Option<String>,
    pub(in crate::run) channels: ChannelFindings,
    pub(in crate::run) gaps: Vec<Gap>,
    /// What may explain it if the system has not worked.
    pub(in crate::run) hints: Vec<String>,
    pub(in crate::run) are_links_idle: bool,
    pub(in crate::run) has_connected_across_cut: bool,
    pub(in crate::run) waits: Vec<LinkWaits>,
    /// The fabric, if it is open and logs requests.
    pub(in crate::run) logging_fabric: Option<Arc<Fabric>>,
}

/// A system whose nodes are ready.
pub(in crate::run) struct RunningSystem<'a> {
    pub(in crate::run) target: Arc<dyn System>,
    pub(in crate::run) recorder: &'a Arc<Recorder>,
    pub(in crate::run) stalls: &'a StallMonitor,
    pub(in crate::run) fabric: Arc<Fabric>,
    pub(in crate::run) cluster: Arc<dyn Nodes>,
    pub(in crate::run) adapters: Arc<dyn Adapters>,
    pub(in crate::run) bypass: Option<&'a BypassMonitor>,
    pub(in crate::run) setup_check: Option<Arc<SetupCheck>>,
    /// Where the nemesis reports faults. The record cannot end before all clones are dropped.
    pub(in crate::run) fault_reports: mpsc::Sender<FaultEvent>,
}

impl RunResources {
    pub(in crate::run) fn new(logs_requests: bool) -> Self {
        Self {
            logs_requests,
            ..Self::default()
        }
    }

    pub(in crate::run) fn has_lost_history(&self) -> bool {
        self.recording
            .as_ref()
            .is_some_and(|recording| recording.recorder.is_lost())
    }

    /// Opens the record and the network, and starts the nodes. Returns `None` if the user stops the
    /// run, or the start-up is abandoned.
    pub(in crate::run) async fn start(
        &mut self,
        run: ActiveRun<'_>,
    ) -> anyhow::Result<Option<RunningSystem<'_>>> {
        let ActiveRun {
            plan, dir, status, ..
        } = run;
        let target = plan.configured_system()?;
        let ids: Vec<NodeId> = node_names(plan).into_iter().map(Into::into).collect();
        let (recording, reports) = Recording::create(plan, dir)?;
        let recorder = &self.recording.insert(recording).recorder;
        let stalls = self.stalls.insert(StallMonitor::watch(recorder));
        status.watch(recorder, plan);
        status.phase(&describe_startup(&*target, &ids));
        let startup = Startup {
            target: target.clone(),
            clock: *recorder.clock(),
            events: reports.nodes,
            stalls,
            logs_requests: self.logs_requests,
        };
        let deployment = self.deployment.insert(run.environment.new_deployment());
        let started = run
            .phases
            .measure("startup", deployment.start(run, startup))
            .await?;
        self.has_started = started.is_some();
        self.setup_check = SetupCheck::for_plan(plan).map(Arc::new);
        Ok(started.map(|deployed| RunningSystem {
            target,
            recorder,
            stalls,
            fabric: deployed.fabric,
            cluster: deployed.nodes,
            adapters: deployed.adapters,
            bypass: deployed.bypass,
            setup_check: self.setup_check.clone(),
            fault_reports: reports.faults,
        }))
    }

    /// Collects, before the teardown, what shows whether the system and its network have worked.
    pub(in crate::run) async fn inspect_setup(&self, plan: &Plan) -> SetupFindings {
        let DeploymentFindings {
            fabric,
            abandoned,
            channels,
            gaps,
            hints,
        } = match &self.deployment {
            Some(deployment) => deployment.inspect().await,
            None => DeploymentFindings::default(),
        };
        SetupFindings {
            has_started: self.has_started,
            failure: self.setup_check.as_ref().and_then(|check| check.failure()),
            are_links_idle: plan.breaks_peer_links()
                && !fabric.as_deref().is_some_and(has_peer_traffic),
            has_connected_across_cut: fabric
                .as_deref()
                .is_some_and(Fabric::has_connected_across_cut),
            waits: (fabric.as_ref().zip(self.recording.as_ref()))
                .map(|(fabric, recording)| fabric.list_waits(recording.recorder.clock().now()))
                .unwrap_or_default(),
            logging_fabric: fabric.filter(|_| self.logs_requests),
            abandoned,
            channels,
            gaps,
            hints,
        }
    }

    /// Releases everything in reverse order.
    pub(in crate::run) async fn release(self, dir: &RunDir) -> Teardown {
        drop(self.stalls);
        let mut teardown = match self.deployment {
            Some(deployment) => deployment.stop(dir).await,
            None => Teardown::default(),
        };
        if let Some(recording) = self.recording {
            teardown.errors.extend(recording.finish().await);
        }
        teardown
    }
}

impl RunningSystem<'_> {
    /// Whether it has failed its calls since the start, without any fault.
    pub(in crate::run) fn is_failing(&self) -> bool {
        self.setup_check
            .as_ref()
            .is_some_and(|check| check.is_failing())
    }

    /// The address at which the controller asks each node for its status.
    pub(in crate::run) fn status_addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        let address = |node: &NodeId| Some((node.clone(), self.cluster.address(node)?));
        self.cluster.ids().iter().filter_map(address).collect()
    }
}

fn has_peer_traffic(fabric: &Fabric) -> bool {
    fabric.used_links().iter().any(is_peer_link)
}

/// Names the phase in which nodes start, with the waits that a Compose file asks for.
fn describe_startup(target: &dyn System, nodes: &[NodeId]) -> String {
    let mut waits = Vec::new();
    for node in nodes {
        let lifecycle = &target.service(node).lifecycle;
        if lifecycle.is_awaited(StartCondition::Completed) {
            waits.push(format!("{node} to complete"));
        } else if lifecycle.is_awaited(StartCondition::Healthy)
            && let Some(check) = lifecycle.health_check()
        {
            let delay = check.next_interval(Duration::ZERO);
            waits.push(format!(
                "{node} to be healthy (first check after {delay:?})"
            ));
        }
    }
    if waits.is_empty() {
        return "starting nodes".into();
    }
    format!("starting nodes; waiting for {}", waits.join(", "))
}

/// The history, and the task that records the events of nodes and faults.
pub(in crate::run) struct Recording {
    recorder: Arc<Recorder>,
    reports: JoinHandle<()>,
}

/// Where nodes and faults report events. The record cannot end before these are dropped.
pub(in crate::run) struct EventSenders {
    nodes: mpsc::UnboundedSender<NodeEvent>,
    faults: mpsc::Sender<FaultEvent>,
}

impl Recording {
    /// Creates the history file, and spawns the task that writes the events of nodes and faults to it.
    /// Also returns the senders for those events.
    pub(in crate::run) fn create(
        plan: &Plan,
        dir: &RunDir,
    ) -> anyhow::Result<(Self, EventSenders)> {
        let origin = jiff::Timestamp::now()
            .strftime("%Y-%m-%dT%H:%M:%S%.6fZ")
            .to_string();
        let mut header = JournalHeader::new(Some(origin), all_node_names(plan));
        header.assume = plan.assume();
        let recorder = Recorder::create(&dir.history(), &header, RunClock::start())
            .map_err(|e| anyhow::anyhow!("cannot create the history: {e}"))?;
        let recorder = Arc::new(recorder);
        // The nodes' queue is unbounded, because they send while holding a lock and cannot wait. It stays
        // short anyway: they share a thread with `record_events`, and send only a few events at a time.
        let (nodes, node_events) = mpsc::unbounded_channel();
        let (faults, fault_events) = mpsc::channel(FAULT_QUEUE_MAX);
        let reports = tokio::spawn(record_events(
            Arc::clone(&recorder),
            node_events,
            fault_events,
            describe_lock_terms(plan),
        ));
        Ok((Self { recorder, reports }, EventSenders { nodes, faults }))
    }

    pub(in crate::run) async fn finish(self) -> Vec<String> {
        let mut problems = Vec::new();
        match tokio::time::timeout(DRAIN_TIMEOUT, self.reports).await {
            Ok(Ok(())) => {}
            Ok(Err(e)) => problems.push(format!("cannot record events: {e}")),
            Err(_) => {
                problems.push("timed out waiting for the last events of nodes and faults".into())
            }
        }
        problems.extend(self.recorder.close().err());
        problems
    }
}

/// How long a lock is held, in the form that the checkers read. `None` if a lease decides that.
fn describe_lock_terms(plan: &Plan) -> Option<String> {
    let held_until = plan.held_until();
    match held_until {
        HeldUntil::Lease => None,
        HeldUntil::Session => {
            let grace = SessionGrace(nanos(plan.recovery.0));
            Some(format!("{held_until}\n{grace}"))
        }
        _ => Some(held_until.to_string()),
    }
}

/// Records the events of nodes and faults until all senders are dropped. The first event of a node
/// also carries `lock_terms` to the checkers.
async fn record_events(
    recorder: Arc<Recorder>,
    mut node_events: mpsc::UnboundedReceiver<NodeEvent>,
    mut fault_events: mpsc::Receiver<FaultEvent>,
    mut lock_terms: Option<String>,
) {
    loop {
        let mut body = tokio::select! {
            biased;
            Some(event) = node_events.recv() => EventBody::Node(event),
            Some(event) = fault_events.recv() => EventBody::Fault(event),
            else => return,
        };
        if let EventBody::Node(event) = &mut body
            && let Some(terms) = lock_terms.take()
        {
            event.detail = format!("{terms}\n{}", event.detail).trim_end().to_owned();
        }
        recorder.record(Process::Nemesis, None, body);
    }
}

/// Waits until all nodes are ready after the last heal, and until Compose services that were
/// restarted stay up. Time in which this machine stalled does not count.
pub(in crate::run) async fn wait_recovered(
    cluster: &dyn Nodes,
    stalls: &StallMonitor,
    recovery: Duration,
) -> Result<(), ClusterError> {
    cluster.begin_settling();
    let within = cluster.recovery_limit(recovery);
    wait_ready(cluster, stalls, within).await?;
    let within = within.saturating_add(cluster.longest_probation());
    let since = stalls.now();
    let left = || stalls.left(since, within);
    wait_in_rounds(within, left, |within| cluster.wait_stable(within)).await
}

/// Waits until all nodes are ready. Time in which this machine stalled does not count.
pub(in crate::run) async fn wait_ready(
    cluster: &dyn Nodes,
    stalls: &StallMonitor,
    within: Duration,
) -> Result<(), ClusterError> {
    let since = stalls.now();
    let left = || stalls.left(since, within);
    let wait = |within| cluster.wait_all_ready(within);
    wait_in_rounds(within, left, wait).await
}

/// Repeats `wait` until it succeeds or `time_left` returns zero. Stalls of this machine extend the
/// time that is left. A timeout error reports `allowed`, the limit from the suite.
async fn wait_in_rounds<W: Future<Output = Result<(), ClusterError>>>(
    allowed: Duration,
    time_left: impl Fn() -> Duration,
    wait: impl Fn(Duration) -> W,
) -> Result<(), ClusterError> {
    let mut within = allowed;
    loop {
        let nodes = match wait(within).await {
            Err(ClusterError::NotReady { nodes, .. }) => nodes,
            result => return result,
        };
        let time_left = time_left();
        if time_left.is_zero() {
            return Err(ClusterError::NotReady {
                within: allowed,
                nodes,
            });
        }
        within = time_left.max(ROUND_MIN);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn the_last_round_is_long_enough_for_an_answer() {
        let left = RefCell::new(vec![Duration::ZERO, Duration::from_millis(7)]);
        let rounds = RefCell::new(Vec::new());
        let wait = |within| {
            rounds.borrow_mut().push(within);
            let nodes = Vec::new();
            async move { Err(ClusterError::NotReady { within, nodes }) }
        };
        let next = || left.borrow_mut().pop().unwrap_or_default();
        let result = wait_in_rounds(Duration::from_secs(60), next, wait).await;
        let allowed = Duration::from_secs(60);
        assert!(matches!(result, Err(ClusterError::NotReady { within, .. }) if within == allowed));
        assert_eq!(*rounds.borrow(), [Duration::from_secs(60), ROUND_MIN]);
    }
}
