//! One node: starts its process and waits for the process to exit. The `signals` module terminates,
//! pauses and resumes the process.
//!
//! The node's [`ProcessStatus`] lives in a watch channel. Each state change is reported while the
//! channel is locked, so events are in the order of the changes. One task per process waits for its
//! exit. Code that starts, stops or pauses the process holds the `lifecycle` lock.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::libc::{SIGBUS, SIGILL, SIGSEGV};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{sleep, timeout};
use tribunal_nemesis::FaultRequirement;
use tribunal_nemesis::context::clocks::{ClockReading, Skew};
use tribunal_nemesis::context::disk::{Disk, DiskCounters};
use tribunal_nemesis::fabric::Fabric;
use tribunal_nemesis::fabric::mirror::MirroredPorts;
use tribunal_results::history::fault::{HOLDS_CLIENT_LOCKS, SelfExit, UntrackedExit};
use tribunal_results::{NodeEvent, NodeId, NodeState};
use tribunal_targets::node::service::lifecycle::{Lifecycle, RestartPolicy};
use tribunal_targets::target::membership::MemberShape;
use tribunal_targets::target::namespace::run_in;
use tribunal_targets::target::shape::Hosting;
use tribunal_targets::target::short_command::{CommandView, ShortCommand};
use tribunal_targets::{NodeSpec, System};

use super::clocks::ClockControl;
use super::error::ClusterError;
use super::guard::GuardProcess;
use super::logs::{LogStart, NodeLogFiles};
use super::process_status::ProcessStatus;
use super::spawn::{NodeLocation, NodeProcess, Spawner};
use super::view::NodeView;
use crate::program::lock;

/// How long the address and files of a node may stay in use after it has exited.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a Compose service must run after a fault has restarted it, to count as recovered.
const PROBATION_AFTER_FAULT: Duration = Duration::from_secs(3);
/// How often `/proc` is checked for the effect of a signal.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClusterPhase {
    Running,
    /// All faults are healed.
    Settling,
    /// The cluster is being stopped, so no node is restarted.
    Closed,
}

pub(super) struct ClusterContext {
    pub(super) phase: watch::Sender<ClusterPhase>,
    pub(super) target: Arc<dyn System>,
    pub(super) members: Option<MemberShape>,
    /// How long a fault waits for a node to exit.
    pub(super) patience: Duration,
    pub(super) stamps: bool,
    pub(super) asserts: bool,
    pub(super) needs: Vec<FaultRequirement>,
    pub(super) versions: Option<[(String, String); 2]>,
    pub(super) program: PathBuf,
    pub(super) run: String,
    /// The address that reserves the run's address block.
    pub(super) block: std::net::SocketAddr,
    pub(super) guard: GuardProcess,
    /// Processes that have exited. Their reapers keep any shared memory until the cluster stops.
    pub(super) exited: std::sync::Mutex<Vec<NodeProcess>>,
    /// Whether all nodes use the data directory and the disk of the first.
    pub(super) shares_directory: bool,
    pub(super) shared_mount: super::mount::SharedMount,
    pub(super) storage: super::container::RunStorage,
    pub(super) events: mpsc::UnboundedSender<NodeEvent>,
    pub(super) fabric: Option<Arc<Fabric>>,
}

impl ClusterContext {
    pub(super) fn mirrors(&self) -> Option<&Arc<MirroredPorts>> {
        self.fabric.as_ref()?.mirrors()
    }

    /// Runs a command of the suite so that it reaches the literal addresses of the nodes, past all faults.
    pub(super) async fn perform(&self, command: ShortCommand) -> io::Result<String> {
        let namespace = self.mirrors().map(|mirrors| mirrors.control_namespace());
        run_in(namespace.as_deref(), command.perform()).await
    }

    /// The spare is not among the nodes that start with the run.
    pub(super) fn is_spare(&self, node: &NodeSpec) -> bool {
        self.members.as_ref().is_some_and(MemberShape::has_join) && !node.nodes.contains(&node.id)
    }

    /// Whether the run has two versions, and the node is launched differently for another version.
    fn launch_depends_on_version(&self, node: &NodeSpec) -> bool {
        let Some([(old_version, _reported_name), _new]) = &self.versions else {
            return false;
        };
        let other_version = format!("{old_version}-other");
        self.target.launch_as(node, old_version) != self.target.launch_as(node, &other_version)
    }
}

pub(super) struct ClusterNode {
    pub(super) spec: NodeSpec,
    /// When the node starts, is ready, restarts and stops.
    pub(super) settings: Lifecycle,
    pub(super) serves_clients: bool,
    pub(super) location: NodeLocation,
    pub(super) logs: NodeLogFiles,
    pub(super) context: Arc<ClusterContext>,
    /// Locked while the process is being started, stopped or paused. The value is false if the node
    /// must not be started again.
    pub(super) lifecycle: Mutex<bool>,
    pub(super) status: watch::Sender<ProcessStatus>,
    /// Whether the node's launch command differs between versions.
    has_versions: bool,
    /// Whether the node's next process uses the new version, if there are two.
    pub(super) uses_new_version: AtomicBool,
    /// The node's clocks, or the reason why they cannot be skewed.
    pub(super) clocks: Result<ClockControl, String>,
    /// The layer that injects disk faults into the node's files, or the reason why the node has no
    /// such layer.
    pub(super) disk: Result<Arc<Disk>, String>,
    pub(super) view: Option<Arc<NodeView>>,
    /// The thread that started its container, if it has one. The container dies with the thread.
    pub(super) container: std::sync::Mutex<Option<Spawner>>,
}

impl ClusterNode {
    /// A node that has not been started. `disk` is its layer for disk faults, or why it has none.
    pub(super) fn new(
        spec: NodeSpec,
        location: NodeLocation,
        disk: Result<Arc<Disk>, String>,
        view: Option<Arc<NodeView>>,
        logs: NodeLogFiles,
        context: Arc<ClusterContext>,
    ) -> Self {
        let has_versions = context.launch_depends_on_version(&spec);
        let mut status = ProcessStatus::new(NodeState::Stopped, None);
        if context.is_spare(&spec) {
            // The spare node joins later. Like a removed member, it stays down until a fault starts it.
            status.absence = Some(SelfExit::Removal);
        }
        let clocks = match context.needs.contains(&FaultRequirement::Clocks) {
            true => ClockControl::new(),
            false => Err("the node was started without support for clock faults".into()),
        };
        let may_start = true;
        Self {
            settings: context.target.service(&spec.id).lifecycle.clone(),
            serves_clients: context.target.serves_clients(&spec.id),
            spec,
            has_versions,
            location,
            logs,
            disk,
            view,
            context,
            lifecycle: Mutex::new(may_start),
            status: watch::Sender::new(status),
            uses_new_version: AtomicBool::new(false),
            clocks,
            container: std::sync::Mutex::default(),
        }
    }

    /// The view in which the node's short commands run.
    pub(super) fn command_view(&self) -> Option<Arc<dyn CommandView>> {
        Some(self.view.clone()?)
    }

    pub(super) fn id(&self) -> &NodeId {
        &self.spec.id
    }

    pub(super) fn is_absent(&self) -> bool {
        self.status.borrow().absence.is_some()
    }

    /// The version with which the node's next process starts: the value that is passed to its
    /// launch command, and the version name that the system reports. `None` if the node has only
    /// one version.
    pub(super) fn version(&self) -> Option<&(String, String)> {
        let versions = self.context.versions.as_ref();
        let versions = versions.filter(|_| self.has_versions)?;
        versions.get(usize::from(self.uses_new_version.load(Ordering::Relaxed)))
    }

    /// The node's process id, or an error if it is not running.
    pub(super) fn pid(&self) -> Result<u32, String> {
        let status = self.status.borrow();
        status
            .pid
            .ok_or_else(|| format!("{} is not running ({:?})", self.id(), status.state))
    }

    /// Updates the status, and reports a change of state. Does nothing if process `pid` has exited.
    pub(super) fn update_status(&self, pid: u32, update: impl FnOnce(&mut ProcessStatus)) {
        // Proxies must accept before the node counts as ready, and refuse before it counts as dead.
        if let Some(fabric) = &self.context.fabric {
            fabric.probe_listener(self.id());
        }
        self.status.send_if_modified(|status| {
            if status.pid != Some(pid) {
                return false;
            }
            let before = status.state;
            update(status);
            if status.state != before {
                self.report_state(status, Some(pid));
            }
            true
        });
    }

    /// Tells the fabric whether the node must be silent, which the audit of faults then checks.
    pub(super) fn set_down(&self, is_down: bool) {
        if let Some(fabric) = &self.context.fabric {
            fabric.set_node_down(self.id(), is_down, &self.location.network);
        }
    }

    /// Sends the node's state as an event. The event is dropped if recording has already finished.
    pub(super) fn report_state(&self, status: &ProcessStatus, pid: Option<u32>) {
        let mut detail = status.describe_state();
        if self.context.target.hosting() == Hosting::Embedded && status.state == NodeState::Starting
        {
            detail.extend((!detail.is_empty()).then_some('\n'));
            detail.push_str(HOLDS_CLIENT_LOCKS);
        }
        let _ = self.context.events.send(NodeEvent {
            node: self.id().clone(),
            state: status.state,
            pid,
            detail,
            had: status
                .time_allowed
                .filter(|_| status.state == NodeState::Unresponsive),
        });
    }

    /// Starts the node unless it is running, and returns its process id.
    pub(super) async fn start(self: &Arc<Self>) -> Result<u32, ClusterError> {
        let may_start = self.lifecycle.lock().await;
        if !*may_start {
            return Err(ClusterError::ShuttingDown(self.id().clone()));
        }
        if let Ok(pid) = self.pid() {
            return Ok(pid);
        }
        // Like `docker start`, this gives the restart policy a fresh start.
        self.status.send_modify(|status| {
            status.past.attempts = 0;
            status.past.back_off = Duration::ZERO;
        });
        self.start_locked().await
    }

    /// Starts a process. The caller holds the `lifecycle` lock, and the node is not running.
    pub(super) async fn start_locked(self: &Arc<Self>) -> Result<u32, ClusterError> {
        self.await_free_address().await?;
        let disk_before = self.disk_counters();
        self.set_down(false);
        let (process, log_start, stop) = self.spawn_process().await?;
        let pid = process.pid;
        self.context.guard.watch_group(pid);
        self.status.send_modify(|status| {
            let past = std::mem::take(&mut status.past);
            *status = ProcessStatus::new(NodeState::Starting, Some(pid));
            status.past = past;
            status.past.starts += 1;
            // Many services count as ready at once, and fail only when they open their old data.
            let is_supervised =
                self.settings.is_compose || self.settings.restart != RestartPolicy::Never;
            if is_supervised && status.past.starts > 1 && status.past.attempts == 0 {
                status.past.probation = status.past.probation.max(PROBATION_AFTER_FAULT);
            }
            status.reaper = process.child.id().filter(|child| *child != pid);
            status.stop = stop;
            status.log_start = log_start;
            status.version = self.version().map(|(_, reported)| reported.clone());
            self.report_state(status, Some(pid));
        });
        tokio::spawn(Arc::clone(self).reap_process(process, disk_before));
        tokio::spawn(Arc::clone(self).watch_readiness(pid));
        Ok(pid)
    }

    /// The node's directory, which holds its logs and data.
    pub(super) fn dir(&self) -> PathBuf {
        self.spec
            .data
            .parent()
            .map(Path::to_owned)
            .unwrap_or_default()
    }

    /// Sets the clock skew of the node's current and future processes. `None` removes the skew.
    pub(super) async fn set_clock_skew(&self, skew: Option<&Skew>) -> Result<ClockReading, String> {
        let _guard = self.lifecycle.lock().await;
        let reading = self.clocks.clone()?.set(skew);
        self.pid()?;
        reading
    }

    /// Waits until nothing listens at the node's address. Reads `/proc` instead of trying to bind
    /// the address, because a test socket could itself keep the node from binding.
    async fn await_free_address(&self) -> Result<(), ClusterError> {
        let free = async {
            while self.location.listener_inode().is_some() {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(RELEASE_TIMEOUT, free).await.is_ok() {
            return Ok(());
        }
        Err(ClusterError::AddressTaken {
            node: self.id().clone(),
            address: self.spec.listen,
            by: self.location.describe_listener(),
        })
    }

    /// Waits until all processes of the node are gone, and records the exit status of the first.
    async fn reap_process(self: Arc<Self>, mut process: NodeProcess, disk_before: DiskCounters) {
        let pid = process.pid;
        let (exit_status, log_at_stall) = self.await_exit(&mut process).await;
        self.context.guard.unwatch_group(pid);
        {
            let mut exited = lock(&self.context.exited);
            exited.retain_mut(|earlier| matches!(earlier.child.try_wait(), Ok(None)));
            exited.push(process);
        }
        let mut restart_after = None;
        self.update_status(pid, |status| {
            (status.pid, status.reaper) = (None, None);
            status.ready = false;
            status.detail.clear();
            match exit_status {
                Ok(exit) => self.classify_exit(
                    status,
                    exit,
                    self.disk_failed_since(disk_before),
                    log_at_stall.filter(|since| {
                        self.has_given_up_on_disk(disk_before, exit)
                            && !self.logs.ends_with_mistake(*since)
                    }),
                ),
                Err(error) => {
                    // This is no crash of the system. The audit makes it a harness error.
                    status.state = NodeState::Killed;
                    let error = &error.to_string();
                    status.exit = UntrackedExit { error }.to_string();
                }
            }
            if status.state == NodeState::Died {
                status.past.is_job = false;
                status.detail = self.logs.describe_exit(status.log_start);
            }
            restart_after = status.will_restart.then_some(status.past.starts);
        });
        if let Some(starts) = restart_after {
            self.restart_later(starts).await;
        }
    }

    /// Also returns where the logs ended when the disk first stalled during the life of the process.
    async fn await_exit(
        &self,
        process: &mut NodeProcess,
    ) -> (io::Result<ExitStatus>, Option<LogStart>) {
        let mut exit = pin!(process.wait());
        let Ok(disk) = &self.disk else {
            return (exit.await, None);
        };
        let log_at_stall = tokio::select! {
            biased;
            () = disk.await_stall() => self.logs.current_end(),
            status = &mut exit => return (status, None),
        };
        (exit.await, Some(log_at_stall))
    }

    fn disk_counters(&self) -> DiskCounters {
        self.disk
            .as_ref()
            .map_or_else(|_| DiskCounters::default(), |disk| disk.tally())
    }

    /// Whether a disk fault has made any I/O of the node fail since the counters were `before`.
    /// Such a failure is a legitimate reason for the node to exit.
    fn disk_failed_since(&self, before: DiskCounters) -> bool {
        let current = self.disk_counters();
        current.refused > before.refused || current.failed > before.failed || self.is_on_trial()
    }

    /// A store may exit or abort on purpose if its disk stalls.
    fn has_given_up_on_disk(&self, before: DiskCounters, exit: ExitStatus) -> bool {
        // A shell or an init process reports the signal of its child in its exit code.
        let signal = exit.signal().or(exit.code().map(|code| code - 128));
        !matches!(signal, Some(SIGBUS | SIGILL | SIGSEGV))
            && self
                .disk
                .as_ref()
                .is_ok_and(|disk| disk.has_stalled_since(before))
    }

    fn is_on_trial(&self) -> bool {
        self.disk.as_ref().is_ok_and(|disk| disk.is_on_trial())
    }

    pub(super) fn is_disk_healthy(&self) -> bool {
        let rules = self.disk.as_ref().map(|disk| disk.rules());
        rules.is_ok_and(|rules| !rules.full && rules.failing.is_empty()) && !self.is_on_trial()
    }
}
