//! One node: starts its process, and waits for its end. `signals` ends, pauses and continues it.
//!
//! The node's [`ProcessStatus`] lives in a watch channel. Each change of state is reported while
//! that is locked, so events are in the order of the changes. A task per process waits for its end.
//! Whatever starts, ends or pauses the process holds the lock `turn`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{sleep, timeout};
use tribunal_nemesis::disk::{Disk, DiskCounters};
use tribunal_nemesis::skew::{ClockReading, Skew};
use tribunal_nemesis::{FaultRequirement, Pending};
use tribunal_results::assertion::OUTPUT_VARIABLE;
use tribunal_results::{NodeEvent, NodeId, NodeState};
use tribunal_targets::command::PID_FILE;
use tribunal_targets::target::assertion_files;
use tribunal_targets::{Container, ContainerMount, Launch, NodeSpec, StopMethod, System};

#[cfg(target_os = "linux")]
use super::container::ContainerEntry;
use super::error::ClusterError;
use super::guard::GuardProcess;
use super::logs::{LogStart, NodeLogFiles};
use super::ownership::{MARKER, node_mark};
use super::process_status::{ProcessStatus, exit_words, state_after_exit};
use super::spawn::{self, ClockSetup, NodeLocation, SpawnedProcess, Spawner};
use super::vdso::ClockControl;
use crate::program::lock;

/// How long the address and files of a node that has ended may stay in use.
const FREE_WITHIN: Duration = Duration::from_secs(1);
/// How often `/proc` is checked for the effect of a signal.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(2);

pub(super) struct ClusterContext {
    pub(super) target: System,
    pub(super) stamps: bool,
    pub(super) asserts: bool,
    pub(super) needs: Vec<FaultRequirement>,
    pub(super) versions: Option<[(String, String); 2]>,
    pub(super) program: PathBuf,
    pub(super) run: String,
    /// The address that reserves those of the run.
    pub(super) block: std::net::SocketAddr,
    pub(super) guard: GuardProcess,
    pub(super) events: mpsc::UnboundedSender<NodeEvent>,
}

pub(super) struct ClusterNode {
    pub(super) spec: NodeSpec,
    pub(super) place: NodeLocation,
    pub(super) logs: NodeLogFiles,
    pub(super) shared: Arc<ClusterContext>,
    /// Locked by whatever starts, ends or pauses the process. False if it must stay down.
    pub(super) turn: Mutex<bool>,
    pub(super) now: watch::Sender<ProcessStatus>,
    /// Whether it starts differently with another version.
    has_versions: bool,
    /// Whether it starts with the new version, if there are two.
    pub(super) is_new: AtomicBool,
    clocks: std::sync::Mutex<NodeClocks>,
    /// Other process groups that are paused with the node's own. The guard watches them.
    pub(super) paused_groups: std::sync::Mutex<BTreeSet<u32>>,
    /// The layer over its files, or why there is none.
    pub(super) disk: Result<Arc<Disk>, String>,
    /// The thread whose container runs, if it runs in one.
    pub(super) container: std::sync::Mutex<Option<Spawner>>,
}

struct NodeClocks {
    /// The skew of this process and later ones.
    skew: Option<Skew>,
    /// Controls the clocks of the last process; or why it cannot.
    control: Result<Arc<ClockControl>, String>,
}

impl ClusterNode {
    pub(super) fn new(
        spec: NodeSpec,
        place: NodeLocation,
        disk: Result<Arc<Disk>, String>,
        logs: NodeLogFiles,
        shared: Arc<ClusterContext>,
    ) -> Self {
        let has_versions = shared.versions.as_ref().is_some_and(|[(old, _), _]| {
            let start = |version: &str| shared.target.launch_as(&spec, version);
            start(old) != start(&format!("{old}-other"))
        });
        Self {
            spec,
            has_versions,
            place,
            logs,
            disk,
            shared,
            turn: Mutex::new(true),
            now: watch::Sender::new(ProcessStatus::new(NodeState::Stopped, None)),
            is_new: AtomicBool::new(false),
            clocks: std::sync::Mutex::new(NodeClocks {
                skew: None,
                control: Err("it never ran".into()),
            }),
            paused_groups: std::sync::Mutex::default(),
            container: std::sync::Mutex::default(),
        }
    }

    pub(super) fn id(&self) -> &NodeId {
        &self.spec.id
    }

    /// The version with which it starts, and what that says of itself; `None` if there is only one.
    pub(super) fn version(&self) -> Option<&(String, String)> {
        let versions = self.shared.versions.as_ref();
        let versions = versions.filter(|_| self.has_versions)?;
        versions.get(usize::from(self.is_new.load(Ordering::Relaxed)))
    }

    /// Its process id, or why there is none.
    pub(super) fn pid(&self) -> Result<u32, String> {
        let now = self.now.borrow();
        now.pid
            .ok_or_else(|| format!("{} does not run ({:?})", self.id(), now.state))
    }

    /// Changes the status of process `pid`, unless that has ended, and reports a new state.
    pub(super) fn change(&self, pid: u32, change: impl FnOnce(&mut ProcessStatus)) {
        self.now.send_if_modified(|now| {
            if now.pid != Some(pid) {
                return false;
            }
            let before = now.state;
            change(now);
            if now.state != before {
                self.report(now, pid);
            }
            true
        });
    }

    /// Events after the end of the record are lost on purpose.
    fn report(&self, now: &ProcessStatus, pid: u32) {
        let _ = self.shared.events.send(NodeEvent {
            node: self.id().clone(),
            state: now.state,
            pid: Some(pid),
            detail: now.describe(),
            had: now.had.filter(|_| now.state == NodeState::Unresponsive),
        });
    }

    /// Starts the node if it does not run, and returns its process id.
    pub(super) async fn start(self: &Arc<Self>) -> Result<u32, ClusterError> {
        let turn = self.turn.lock().await;
        if !*turn {
            return Err(ClusterError::ShuttingDown(self.id().clone()));
        }
        if let Ok(pid) = self.pid() {
            return Ok(pid);
        }
        self.await_free_address().await?;
        let disk_before = self.disk_counters();
        let ((child, clocks), log_start, stop) = self.spawn().await?;
        lock(&self.clocks).control = clocks.map(Arc::new);
        let Some(pid) = child.id() else {
            return Err(ClusterError::NotRunning {
                node: self.id().clone(),
                state: NodeState::Died,
            });
        };
        self.shared.guard.watch(pid);
        self.now.send_modify(|now| {
            *now = ProcessStatus::new(NodeState::Starting, Some(pid));
            now.stop = stop;
            now.began = log_start;
            now.version = self.version().map(|(_, says)| says.clone());
            self.report(now, pid);
        });
        tokio::spawn(Arc::clone(self).reap(child, pid, disk_before));
        tokio::spawn(Arc::clone(self).watch_readiness(pid));
        Ok(pid)
    }

    async fn spawn(&self) -> Result<(SpawnedProcess, LogStart, StopMethod), ClusterError> {
        let target = &self.shared.target;
        let mut launch = match self.version() {
            Some((version, _)) => target.launch_as(&self.spec, version),
            None => target.launch(&self.spec),
        };
        if self.shared.stamps && launch.program.is_none() {
            launch.args.push("--stamp".into());
        }
        let sets = |(name, _): &(String, String)| name == OUTPUT_VARIABLE;
        if self.shared.asserts && launch.program.is_some() && !launch.env.iter().any(sets) {
            self.prepare_assertions(&mut launch)
                .map_err(|cause| ClusterError::Prepare {
                    path: self.dir(),
                    cause,
                })?;
        }
        let (name, mark) = node_mark(self.shared.block, self.id());
        let marks = [(MARKER, self.shared.run.as_str()), (name, mark.as_str())];
        let prepare = |cause| ClusterError::Prepare {
            path: self.spec.data.clone(),
            cause,
        };
        let program = spawn::program(&launch, &self.shared.program).map_err(prepare)?;
        let (mut command, log_start) =
            spawn::command(&launch, &program, &self.spec, &self.logs, marks).map_err(prepare)?;
        #[cfg(target_os = "linux")]
        if let Ok(disk) = &self.disk {
            // The last process may still have files open.
            disk.idle(FREE_WITHIN).await;
            super::mount::lay_over(&mut command, disk).map_err(prepare)?;
        }
        let node = self.id().clone();
        let clocks = match self.shared.needs.contains(&FaultRequirement::Clocks) {
            true => ClockSetup::Movable(lock(&self.clocks).skew.clone()),
            false => ClockSetup::Own,
        };
        let spawner = match &launch.container {
            Some(container) => self
                .contain(&mut command, container)
                .await
                .map_err(prepare)?,
            None => self.place.spawner.clone(),
        };
        match spawner.spawn(command, clocks).await {
            Ok(started) => {
                if let (Some(_), Some(pid)) = (&launch.container, started.0.id()) {
                    let file = self.spec.data.with_file_name(PID_FILE);
                    std::fs::write(file, pid.to_string()).map_err(prepare)?;
                }
                Ok((started, log_start, launch.stop))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(ClusterError::file_not_found(node, program))
            }
            Err(cause) => Err(ClusterError::Spawn {
                node,
                program,
                cause,
            }),
        }
    }

    /// Has a command run in a container, and returns the thread that can start it.
    #[cfg(target_os = "linux")]
    async fn contain(&self, command: &mut Command, container: &Container) -> io::Result<Spawner> {
        let (container, dir) = (container.clone(), self.dir());
        // An image may have to be unpacked first.
        let prepared =
            tokio::task::spawn_blocking(move || ContainerEntry::prepare(&container, &dir));
        let entry = prepared
            .await?
            .map_err(|e| io::Error::other(format!("{e:#}")))?;
        entry.apply_to(command);
        let spawner = self.place.spawner_of_container()?;
        *lock(&self.container) = Some(spawner.clone());
        Ok(spawner)
    }

    #[cfg(not(target_os = "linux"))]
    async fn contain(&self, _: &mut Command, _: &Container) -> io::Result<Spawner> {
        Err(io::Error::other("only Linux has containers"))
    }

    /// Names the file to which assertions inside the process write.
    fn prepare_assertions(&self, launch: &mut Launch) -> io::Result<()> {
        let mut file = assertion_files::next(&self.dir())?;
        if let Some(container) = &mut launch.container {
            container.mounts.push(ContainerMount {
                source: self.dir().join(assertion_files::FOLDER),
                path: assertion_files::IN_CONTAINER.into(),
                ..ContainerMount::default()
            });
            file = assertion_files::in_container(&file);
        }
        let file = file.display().to_string();
        launch.env.push((OUTPUT_VARIABLE.into(), file));
        Ok(())
    }

    /// Its directory, with logs and data.
    pub(super) fn dir(&self) -> PathBuf {
        self.spec
            .data
            .parent()
            .map(Path::to_owned)
            .unwrap_or_default()
    }

    pub(super) fn clock(&self) -> Result<ClockReading, String> {
        let control = lock(&self.clocks).control.clone();
        control?.read()
    }

    /// Skews its clocks, or corrects them (`None`), in this process and later ones.
    pub(super) async fn skew(&self, skew: Option<&Skew>) -> Result<ClockReading, String> {
        let _turn = self.turn.lock().await;
        let control = {
            let mut clocks = lock(&self.clocks);
            clocks.skew = skew.cloned();
            clocks.control.clone()
        };
        self.pid()?;
        control?.set(skew)
    }

    /// Looks the address up: a trial socket could itself be in the node's way.
    async fn await_free_address(&self) -> Result<(), ClusterError> {
        let free = async {
            while self.place.listener().is_some() {
                sleep(LOOK_EVERY).await;
            }
        };
        if timeout(FREE_WITHIN, free).await.is_ok() {
            return Ok(());
        }
        Err(ClusterError::AddressTaken {
            node: self.id().clone(),
            address: self.spec.listen,
            by: self.place.listener_name(),
        })
    }

    /// Waits for the process to end, kills the rest of its group, and reports how it ended.
    async fn reap(self: Arc<Self>, mut child: Child, pid: u32, disk_before: DiskCounters) {
        let status = child.wait().await;
        self.kill_rest(pid).await;
        self.shared.guard.forget(pid);
        // Paused processes do not notice the end of their parent.
        let paused = std::mem::take(&mut *lock(&self.paused_groups));
        for group in paused {
            self.kill_rest(group).await;
            self.shared.guard.forget(group);
        }
        self.change(pid, |now| {
            now.pid = None;
            now.ready = false;
            match status {
                Ok(status) => {
                    now.state = state_after_exit(now.asked, &now.stop, status);
                    if now.state == NodeState::Died && self.disk_failed_since(disk_before) {
                        now.state = NodeState::Killed;
                        now.returns = now.asked.is_none() && self.is_disk_healthy();
                    }
                    now.exit = exit_words(status);
                }
                Err(error) => {
                    now.state = NodeState::Died;
                    now.exit = format!("its exit status is unknown: {error}");
                }
            }
            now.detail = match now.state {
                NodeState::Died => self.logs.last_lines(now.began),
                _ => String::new(),
            };
        });
        if self.now.borrow().returns {
            self.restart().await;
        }
    }

    /// Starts the node after a disk fault ended it, which had been healed before.
    fn restart(self: Arc<Self>) -> Pending<'static, ()> {
        Box::pin(async move {
            if let Err(error) = self.start().await {
                tracing::warn!("{} ended after its disk was healed: {error}", self.id());
                self.now.send_modify(|now| now.returns = false);
            }
        })
    }

    fn disk_counters(&self) -> DiskCounters {
        self.disk
            .as_ref()
            .map_or_else(|_| DiskCounters::default(), |disk| disk.tally())
    }

    /// Whether a disk fault has hit the node since, so that it was right to stop.
    fn disk_failed_since(&self, before: DiskCounters) -> bool {
        let now = self.disk_counters();
        now.refused > before.refused || now.failed > before.failed
    }

    fn is_disk_healthy(&self) -> bool {
        let rules = self.disk.as_ref().map(|disk| disk.rules());
        rules.is_ok_and(|rules| !rules.full && rules.failing.is_empty())
    }
}
