//! Starts and stops all nodes of a run, and exposes them to faults.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tribunal_nemesis::context::clocks::{ClockCoverage, ClockReading, Skew};
use tribunal_nemesis::context::disk::Disk;
use tribunal_nemesis::context::{HealDebt, NodeLifecycle};
use tribunal_nemesis::fabric::Fabric;
use tribunal_nemesis::fabric::switch::NodeNetwork;
use tribunal_nemesis::{FaultRequirement, Pending, Processes};
use tribunal_results::history::fault::FROZEN;
use tribunal_results::run::RunDir;
use tribunal_results::{NodeEvent, NodeId, NodeState};
use tribunal_targets::custom::command::template::TemplateVariables;
use tribunal_targets::target::membership::MemberShape;
use tribunal_targets::target::no_proxy::ProxyExemption;
use tribunal_targets::target::shape::Hosting;
use tribunal_targets::target::short_command::{ShortCommand, within};
use tribunal_targets::{MemberChange, NodeSpec, Status, System};

use super::addresses::AddressBlock;
use super::clocks::ClockControl;
use super::error::ClusterError;
use super::guard::GuardProcess;
use super::held_calls::CallHandlers;
use super::logs::NodeLogFiles;
use super::node::{ClusterContext, ClusterNode, ClusterPhase};
use super::ownership::{RUN_VARIABLE, new_run_id};
use super::pending_heals::{self, COMMAND_TIMEOUT};
use super::process_status::TerminationCause;
use super::procfs;
use super::spawn::{NodeLocation, Spawner};
use super::view::NodeView;
use crate::program::clock::nanos;
use crate::program::lock;

const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(3);

pub struct ClusterSetup<'a> {
    pub target: Arc<dyn System>,
    pub specs: Vec<NodeSpec>,
    /// The run directory, for logs and data.
    pub dir: &'a RunDir,
    /// The addresses of the run, reserved until the cluster is dropped.
    pub block: Arc<AddressBlock>,
    /// The network namespace of each node that runs in its own namespace.
    pub homes: BTreeMap<NodeId, NodeNetwork>,
    /// The path of the `tribunal` binary. It runs the guard process, and the nodes of built-in
    /// targets.
    pub program: PathBuf,
    /// Whether reference nodes stamp their messages with logical clocks.
    pub stamps: bool,
    /// How long to wait for a node to become ready when other nodes depend on it to start.
    pub ready: Duration,
    /// The features that the run's faults need, which are set up when nodes start.
    pub needs: Vec<FaultRequirement>,
    /// Whether nodes write assertion records.
    pub asserts: bool,
    /// Two versions of the system, the old one first. Each is a pair of the value that is passed to
    /// the launch command and the version name that the system reports.
    pub versions: Option<[(String, String); 2]>,
    /// Receives every change of a node's state. Sending must neither block nor drop an event, so the
    /// channel has no capacity. It stays short only if the receiver runs on the thread of the cluster.
    pub events: mpsc::UnboundedSender<NodeEvent>,
}

pub struct Cluster {
    pub(super) nodes: Vec<Arc<ClusterNode>>,
    ids: Vec<NodeId>,
    pub(super) context: Arc<ClusterContext>,
    pub(super) marker: String,
    _block: Arc<AddressBlock>,
    _no_proxy: ProxyExemption,
}

impl Cluster {
    /// Starts the guard process and then every node. The nodes need not be ready yet.
    ///
    /// # Errors
    /// If the guard or any node cannot be started. Nodes that were started are stopped again.
    pub async fn start(setup: ClusterSetup<'_>) -> Result<Arc<Self>, ClusterError> {
        let ready = setup.ready;
        let no_limit = Duration::MAX;
        let cluster = Self::prepare(setup, None, no_limit).await?;
        let no_interruption = std::future::pending();
        if let Err(error) = cluster.start_nodes(ready, no_interruption, no_limit).await {
            cluster.stop().await;
            return Err(error);
        }
        Ok(cluster)
    }

    /// Sets up the cluster without starting a node, and starts the guard process, which cleans up if
    /// the controller dies. `patience` limits how long a fault waits for a node to exit.
    pub(crate) async fn prepare(
        setup: ClusterSetup<'_>,
        fabric: Option<Arc<Fabric>>,
        patience: Duration,
    ) -> Result<Arc<Self>, ClusterError> {
        let run = new_run_id(&setup.block, setup.dir.path());
        let marker = format!("{RUN_VARIABLE}={run}");
        let to_error = |cause| ClusterError::Prepare {
            path: setup.dir.path().to_owned(),
            cause,
        };
        let spawner = Spawner::start().map_err(to_error)?;
        // The guard gets its own copy of the lock, so the addresses stay reserved while it lives.
        let address_lock = setup.block.duplicate_lock().map_err(to_error)?;
        configure_target(&setup, &run).map_err(to_error)?;
        let storage = plan_storage(&setup).map_err(to_error)?;
        let guard = GuardProcess::spawn(&setup.program, &marker, address_lock).await?;
        guard.seal_after_death(setup.dir).map_err(to_error)?;
        let context = Arc::new(ClusterContext {
            storage,
            shares_directory: setup.target.hosting().shares_directory(setup.specs.len()),
            shared_mount: super::mount::SharedMount::default(),
            phase: watch::Sender::new(ClusterPhase::Running),
            members: find_member_shape(&setup),
            target: setup.target,
            patience: setup.ready.min(patience),
            stamps: setup.stamps,
            asserts: setup.asserts,
            needs: setup.needs,
            versions: setup.versions,
            guard,
            exited: Default::default(),
            program: setup.program,
            run,
            block: setup.block.lock(),
            events: setup.events,
            fabric,
        });
        let nodes = create_nodes(setup.specs, &setup.homes, setup.dir, &spawner, &context)
            .await
            .map_err(to_error)?;
        Ok(Arc::new(Self {
            _no_proxy: exempt_from_proxy(&nodes),
            ids: nodes.iter().map(|node| node.id().clone()).collect(),
            nodes,
            context,
            marker,
            _block: setup.block,
        }))
    }

    /// Whether the status of a node can name a role. For a user's program without `status` or
    /// `leader`, a status query would only repeat its readiness probe, which may be expensive.
    pub(crate) fn has_roles(&self, node: &str) -> bool {
        self.find_node(node).is_ok_and(|node| {
            let target = &self.context.target;
            let is_probed = node.settings.is_compose || target.hosting() == Hosting::Commands;
            !is_probed || target.names_leader()
        })
    }

    pub fn ids(&self) -> &[NodeId] {
        &self.ids
    }

    /// The address at which the controller probes a node's status. Network faults do not affect
    /// this address.
    pub fn address(&self, node: &str) -> Option<SocketAddr> {
        self.find_node(node).ok().map(|node| node.location.probe)
    }

    /// Records that a node that is running or about to restart was not ready in time, although all
    /// faults were healed.
    pub fn mark_unresponsive(&self, node: &str, time_allowed: Duration) {
        let Ok(node) = self.find_node(node) else {
            return;
        };
        node.status.send_if_modified(|status| {
            let is_expected = status.pid.is_some() || status.will_restart;
            if !is_expected || status.state == NodeState::Unresponsive {
                return false;
            }
            status.detail = node.describe_delay(status);
            status.exit.clear();
            status.state = NodeState::Unresponsive;
            status.time_allowed = Some(nanos(time_allowed));
            node.report_state(status, status.pid);
            true
        });
    }

    /// Stops every node (SIGTERM, then SIGKILL), kills stragglers, and dismisses the guard. No node
    /// can be started afterwards. Returns the errors; a second call returns none.
    pub async fn stop(&self) -> Vec<String> {
        self.context.phase.send_replace(ClusterPhase::Closed);
        let mut problems = self.stop_nodes().await;
        self.context.target.close().await;
        let exited = std::mem::take(&mut *lock(&self.context.exited));

        for process in exited {
            // A reaper that hangs is reported as a straggler.
            let _ = timeout(STRAGGLER_TIMEOUT, process.dismiss_reaper()).await;
        }
        problems.extend(self.kill_stragglers().await);
        for node in &self.nodes {
            if node.location.listener_inode().is_some() {
                let (id, address, holder) = (
                    node.id(),
                    node.location.listen,
                    node.location.describe_listener(),
                );
                problems.push(format!(
                    "{id} has exited, but its address {address} is held by {holder}"
                ));
            }
        }
        problems.extend(self.context.guard.dismiss().await);
        problems
    }

    /// Kills the processes that still have the run's marker in their environment. Returns an error
    /// message for each such process.
    async fn kill_stragglers(&self) -> Vec<String> {
        let mut stragglers = BTreeSet::new();
        let none_left = async {
            loop {
                let remaining = procfs::processes_with_env(&self.marker);
                if remaining.is_empty() {
                    return;
                }
                for pid in remaining {
                    stragglers.insert((pid, procfs::process_name(pid)));
                    procfs::kill_process(pid);
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        let in_time = timeout(STRAGGLER_TIMEOUT, none_left).await.is_ok();
        let outcome = if in_time {
            "it was killed"
        } else {
            "it survived SIGKILL"
        };
        let describe = |(pid, name)| {
            format!("a command of the run left process {pid} ({name}) behind: {outcome}")
        };
        stragglers.into_iter().map(describe).collect()
    }

    /// Expands the variables in a command for a node. For an external node, `{{node.host}}` is the
    /// host that the suite names.
    fn expand_command(&self, node: &str, arguments: &[String]) -> Result<Vec<String>, String> {
        let spec = &self.require_node(node)?.spec;
        let address = self.context.target.runs_at(&spec.id);
        let fill = |word: &String| {
            let mut word = word.clone();
            if let Some((host, port)) = address
                .as_deref()
                .and_then(|address| address.rsplit_once(':'))
            {
                word = word.replace("{{node.addr}}", &format!("{host}:{port}"));
                word = word
                    .replace("{{node.host}}", host)
                    .replace("{{node.port}}", port);
            }
            TemplateVariables::of(spec).fill(&word)
        };
        arguments.iter().map(fill).collect()
    }

    /// Looks up a node by name. The error is the unknown name.
    pub(super) fn find_node(&self, node: &str) -> Result<&Arc<ClusterNode>, String> {
        let found = self
            .nodes
            .iter()
            .find(|candidate| &**candidate.id() == node);
        found.ok_or_else(|| node.to_owned())
    }

    /// Looks up a node by name, with an error message that a fault can report.
    pub(super) fn require_node(&self, node: &str) -> Result<&Arc<ClusterNode>, String> {
        self.find_node(node)
            .map_err(|name| ClusterError::UnknownNode(name).to_string())
    }
}

/// Tells the target how to mark the processes that it starts, and where clients keep their files.
fn configure_target(setup: &ClusterSetup<'_>, run_id: &str) -> std::io::Result<()> {
    setup.target.mark(RUN_VARIABLE, run_id);
    let clients_dir = std::path::absolute(setup.dir.clients())?;
    setup.target.keep_client_files(&clients_dir, setup.asserts);
    Ok(())
}

/// How the members of the system change. All nodes have the same options, so the first one decides.
fn find_member_shape(setup: &ClusterSetup<'_>) -> Option<MemberShape> {
    let options = &setup.specs.first()?.options;
    setup.target.target().system_shape(options).members
}

/// Creates each node with its directory, but does not start it.
async fn create_nodes(
    specs: Vec<NodeSpec>,
    networks: &BTreeMap<NodeId, NodeNetwork>,
    run_dir: &RunDir,
    spawner: &Spawner,
    context: &Arc<ClusterContext>,
) -> std::io::Result<Vec<Arc<ClusterNode>>> {
    let disk_support = check_disk_support(context).await;
    let mut nodes: Vec<Arc<ClusterNode>> = Vec::new();
    for mut spec in specs {
        spec.data = std::path::absolute(&spec.data)?;
        let node_dir = std::path::absolute(run_dir.node(&spec.id))?;
        std::fs::create_dir_all(&node_dir)?;
        let view = NodeView::for_node(&*context.target, &mut spec, run_dir.path())?;
        let disk = if context.shares_directory
            && let Some(first) = nodes.first()
        {
            spec.data.clone_from(&first.spec.data);
            first.disk.clone()
        } else {
            let disk = match &view {
                Some(view) => Disk::with_view(spec.data.clone(), &view.files),
                None => Disk::new(spec.data.clone()),
            };
            disk_support.clone().map(|()| Arc::new(disk))
        };
        let location = match networks.get(&spec.id) {
            Some(network) => NodeLocation::in_own_network(network)?,
            None => NodeLocation::on_loopback(spawner, spec.listen),
        };
        let logs = NodeLogFiles::in_directory(&node_dir);
        if context.is_spare(&spec) {
            // The spare may never start. Create its logs now, or they would count as lost evidence.
            logs.open_for_append()?;
        }
        let node = ClusterNode::new(spec, location, disk, view, logs, Arc::clone(context));
        nodes.push(Arc::new(node));
    }
    Ok(nodes)
}

fn exempt_from_proxy(nodes: &[Arc<ClusterNode>]) -> ProxyExemption {
    let addresses = nodes
        .iter()
        .flat_map(|it| [it.location.listen, it.location.probe]);
    ProxyExemption::new(BTreeSet::from_iter(addresses.map(|it| it.ip())))
}

/// Collects the mounts of the run's containers. Containers need their own network namespaces, so a run
/// without those has no mounts.
fn plan_storage(setup: &ClusterSetup<'_>) -> std::io::Result<super::container::RunStorage> {
    let specs: &[NodeSpec] = if setup.homes.is_empty() {
        &[]
    } else {
        &setup.specs
    };
    // Nodes start with the old version.
    let version = setup
        .versions
        .as_ref()
        .map(|[(old_version, _reported_name), _new]| old_version.as_str());
    super::container::RunStorage::new(setup.dir.path(), &*setup.target, specs, version)
}

async fn check_disk_support(context: &ClusterContext) -> Result<(), String> {
    match context.needs.contains(&FaultRequirement::Disk) {
        true => can_break_disks(&context.program).await,
        false => Err("the node was started without support for disk faults".into()),
    }
}

/// Kills all nodes, in case the cluster was not stopped.
impl Drop for Cluster {
    fn drop(&mut self) {
        self.context.phase.send_replace(ClusterPhase::Closed);
        for node in &self.nodes {
            if let Some(group) = node.status.borrow().pid {
                procfs::kill_group(group);
            }
        }
        self.context.guard.close_pipe();
    }
}

impl Processes for Cluster {
    fn state(&self, node: &str) -> NodeState {
        self.find_node(node)
            .map_or(NodeState::Stopped, |node| node.status.borrow().state)
    }

    fn pid(&self, node: &str) -> Option<u32> {
        self.find_node(node)
            .ok()
            .and_then(|node| node.status.borrow().pid)
    }

    fn has_completed(&self, node: &str) -> bool {
        self.find_node(node).is_ok_and(|node| {
            let status = node.status.borrow();
            status.past.is_job && status.state == NodeState::Stopped && !status.will_restart
        })
    }

    fn kill<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>> {
        Box::pin(async move {
            self.require_node(node)?
                .terminate(TerminationCause::Kill)
                .await
        })
    }

    fn terminate<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>> {
        Box::pin(async move {
            self.require_node(node)?
                .terminate(TerminationCause::Terminate)
                .await
        })
    }

    fn expired_grace(&self, node: &str) -> Option<Duration> {
        self.find_node(node)
            .ok()?
            .status
            .borrow()
            .past
            .expired_grace
    }

    fn pause<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move { self.require_node(node)?.pause("").await })
    }

    fn freeze<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move { self.require_node(node)?.pause(FROZEN).await })
    }

    fn resume<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move { self.require_node(node)?.resume().await })
    }

    fn start<'a>(&'a self, node: &'a str) -> Pending<'a, Result<u32, String>> {
        Box::pin(async move {
            let node = self.require_node(node)?;
            node.start().await.map_err(|error| error.to_string())
        })
    }

    fn ready<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move {
            let ready = self.require_node(node)?.confirm_ready();
            ready.await.map_err(|error| error.to_string())
        })
    }

    fn status<'a>(&'a self, node: &'a str) -> Pending<'a, Option<Status>> {
        Box::pin(async move {
            let found = self.find_node(node).ok().filter(|_| self.has_roles(node))?;
            found.query_status().await.ok()
        })
    }

    fn change_members<'a>(
        &'a self,
        via: &'a NodeId,
        change: &'a MemberChange,
    ) -> Pending<'a, Result<(), String>> {
        Box::pin(async move {
            let address = self.require_node(via)?.location.probe;
            let request = self.context.target.change_members(via, address, change);
            let unsupported = || "the target cannot change its members while it runs".to_owned();
            request
                .ok_or_else(unsupported)?
                .await
                .map_err(|e| e.to_string())
        })
    }

    fn lifecycle(&self) -> &dyn NodeLifecycle {
        self
    }

    fn clock(&self, node: &str) -> Result<ClockReading, String> {
        self.require_node(node)?.clocks.clone()?.read()
    }

    fn clock_coverage(&self, node: &str) -> Result<ClockCoverage, String> {
        self.require_node(node)?.clocks.clone()?.coverage()
    }

    fn skew<'a>(
        &'a self,
        node: &'a str,
        skew: Option<&'a Skew>,
    ) -> Pending<'a, Result<ClockReading, String>> {
        Box::pin(async move { self.require_node(node)?.set_clock_skew(skew).await })
    }

    fn told_version<'a>(&'a self, node: &'a str) -> Pending<'a, Option<String>> {
        Box::pin(async move {
            let node = self.find_node(node).ok()?;
            let target = &self.context.target;
            target.told_version(node.id(), node.location.probe).await
        })
    }

    fn has_new_version(&self, node: &str) -> Option<bool> {
        let node = self.find_node(node).ok()?;
        node.version()?;
        Some(node.uses_new_version.load(Ordering::Relaxed))
    }

    fn choose_version(&self, node: &str, is_new: bool) -> Result<String, String> {
        let node = self.require_node(node)?;
        node.uses_new_version.store(is_new, Ordering::Relaxed);
        let version = node.version().map(|(_, reported)| reported.clone());
        version.ok_or_else(|| format!("{} has only one version", node.id()))
    }

    fn run_command<'a>(
        &'a self,
        node: &'a str,
        arguments: &'a [String],
    ) -> Pending<'a, Result<String, String>> {
        Box::pin(async move {
            let arguments = self.expand_command(node, arguments)?;
            // The command does not get the run's marker, so processes that it starts may outlive
            // the run.
            let view = self
                .find_node(node)
                .ok()
                .and_then(|node| node.command_view());
            let command =
                ShortCommand::new(&arguments, &[]).and_then(|command| command.in_view(view));
            let command = command.map_err(|e| e.to_string())?;
            let result = within(COMMAND_TIMEOUT, self.context.perform(command)).await;
            (result.map_err(|e| e.to_string())?).map_err(|e| e.to_string())
        })
    }

    fn note_debt(&self, debt: &HealDebt, is_pending: bool) -> Result<(), String> {
        // Outside of the run's networks and views, the command might reach the user's own cluster or files.
        if self.context.mirrors().is_some() || self.nodes.iter().any(|node| node.view.is_some()) {
            return Ok(());
        }
        pending_heals::update_record(
            debt,
            self.expand_command(&debt.node, &debt.words)?,
            is_pending,
        )
    }

    fn data(&self, node: &str) -> Result<PathBuf, String> {
        Ok(self.require_node(node)?.spec.data.clone())
    }

    fn disk(&self, node: &str) -> Result<Arc<Disk>, String> {
        self.require_node(node)?.disk.clone()
    }
}

/// Tests whether disk faults work on this machine, by running `program` once.
///
/// # Errors
/// The reason why they do not work.
pub async fn can_break_disks(program: &Path) -> Result<(), String> {
    super::held_calls::check_fuse_support(program).await
}

/// Tests whether clock faults work on this machine, by running `program` once.
///
/// # Errors
/// The reason why they do not work.
pub async fn can_move_clocks(program: &Path) -> Result<(), String> {
    let spawner = Spawner::start().map_err(|e| e.to_string())?;
    let mut command = tokio::process::Command::new(program);
    command.arg("--version").stdout(std::process::Stdio::null());
    let clocks = ClockControl::new()?;
    let handlers = CallHandlers {
        clocks: Some(clocks.clone()),
        ..CallHandlers::default()
    };
    handlers.apply_to(&mut command).map_err(|e| e.to_string())?;
    let started = spawner.spawn(command, None, Some(&clocks)).await;
    let mut child =
        started.map_err(|e| format!("cannot start a process under a seccomp filter: {e}"))?;
    let exit_status = child.wait().await.map_err(|e| e.to_string())?;
    clocks.read()?;
    match exit_status.success() {
        true => Ok(()),
        false => Err(format!(
            "the test process for clock faults exited with {exit_status}"
        )),
    }
}
