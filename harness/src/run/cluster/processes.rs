//! All nodes of a run: starts them, stops them, and lets faults act on them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tribunal_nemesis::disk::Disk;
use tribunal_nemesis::fabric::switch::NodeNetwork;
use tribunal_nemesis::field::HealDebt;
use tribunal_nemesis::skew::{ClockReading, Skew};
use tribunal_nemesis::{FaultRequirement, Pending, Processes};
use tribunal_results::run::RunDir;
use tribunal_results::{NodeEvent, NodeId, NodeState};
use tribunal_targets::command::errand;
use tribunal_targets::command::template::TemplateVariables;
use tribunal_targets::{MemberChange, NodeSpec, Status, System};

use super::addresses::AddressBlock;
use super::error::ClusterError;
use super::guard::GuardProcess;
use super::logs::NodeLogFiles;
use super::node::{ClusterContext, ClusterNode};
use super::ownership::{MARKER, run_id};
use super::process_status::TerminationCause;
use super::procfs;
use super::spawn::{ClockSetup, NodeLocation, Spawner};
use crate::program::clock::nanos;
use crate::record;
use crate::run::debts;

/// How long a target may take to reset a node, which removes the data of earlier runs.
const RESET_WITHIN: Duration = Duration::from_secs(60);
/// How long a command of the suite may take to break or heal a node.
const COMMAND_WITHIN: Duration = Duration::from_secs(60);
const STRAGGLERS_WITHIN: Duration = Duration::from_secs(3);

pub struct ClusterSetup<'a> {
    pub target: System,
    pub specs: Vec<NodeSpec>,
    /// The run directory, for logs and data.
    pub dir: &'a RunDir,
    /// The addresses of the run, reserved until the cluster is dropped.
    pub block: Arc<AddressBlock>,
    /// The networks of nodes that have their own.
    pub homes: BTreeMap<NodeId, NodeNetwork>,
    /// The `tribunal` binary: the guard, and the nodes of targets that ship in it.
    pub program: PathBuf,
    /// Whether reference nodes stamp their messages with logical clocks.
    pub stamps: bool,
    /// How long a node may take to become ready, if others start only then.
    pub ready: Duration,
    /// What faults need nodes to be started with.
    pub needs: Vec<FaultRequirement>,
    /// Whether nodes write what their assertions say.
    pub asserts: bool,
    /// Two versions of the system, the old one first: how to start it, and what it says of itself.
    pub versions: Option<[(String, String); 2]>,
    /// Receives every change of a node's state. Unbounded, since none may wait or be lost.
    pub events: mpsc::UnboundedSender<NodeEvent>,
}

pub struct Cluster {
    pub(super) nodes: Vec<Arc<ClusterNode>>,
    ids: Vec<NodeId>,
    shared: Arc<ClusterContext>,
    pub(super) marker: String,
    _block: Arc<AddressBlock>,
}

impl Cluster {
    /// Starts the guard and then every node. They need not be ready yet.
    ///
    /// # Errors
    /// If the guard or any node cannot be started. Nodes that were started are stopped again.
    pub async fn start(setup: ClusterSetup<'_>) -> Result<Arc<Self>, ClusterError> {
        let run = run_id(&setup.block, setup.dir.path());
        let marker = format!("{MARKER}={run}");
        let prepare = |cause| ClusterError::Prepare {
            path: setup.dir.path().to_owned(),
            cause,
        };
        let spawner = Spawner::start().map_err(prepare)?;
        let lock = setup.block.share().map_err(prepare)?;
        setup.target.mark(MARKER, &run);
        let clients = std::path::absolute(record::clients(setup.dir)).map_err(prepare)?;
        setup.target.keep_client_files(&clients, setup.asserts);
        let shared = Arc::new(ClusterContext {
            target: setup.target,
            stamps: setup.stamps,
            asserts: setup.asserts,
            needs: setup.needs,
            versions: setup.versions,
            guard: GuardProcess::spawn(&setup.program, &marker, lock).await?,
            program: setup.program,
            run,
            block: setup.block.lock(),
            events: setup.events,
        });
        let disks = match shared.needs.contains(&FaultRequirement::Disk) {
            true => can_break_disks(&shared.program).await,
            false => Err("it was started with a disk that can't be broken".into()),
        };
        let mut nodes = Vec::new();
        for mut spec in setup.specs {
            spec.data = std::path::absolute(&spec.data).map_err(prepare)?;
            let dir = std::path::absolute(setup.dir.node(&spec.id)).map_err(prepare)?;
            std::fs::create_dir_all(&dir).map_err(prepare)?;
            let disk = disks
                .clone()
                .map(|()| Arc::new(Disk::new(spec.data.clone())));
            let place = match setup.homes.get(&spec.id) {
                Some(home) => NodeLocation::in_own_network(home).map_err(prepare)?,
                None => NodeLocation::on_loopback(&spawner, spec.listen),
            };
            let node = ClusterNode::new(
                spec,
                place,
                disk,
                NodeLogFiles::within(&dir),
                Arc::clone(&shared),
            );
            nodes.push(Arc::new(node));
        }
        let cluster = Self {
            ids: nodes.iter().map(|node| node.id().clone()).collect(),
            nodes,
            shared,
            marker,
            _block: setup.block,
        };
        if let Err(error) = cluster.start_nodes(setup.ready).await {
            cluster.stop().await;
            return Err(error);
        }
        Ok(Arc::new(cluster))
    }

    /// Removes the data of earlier runs, and starts every node when those that it needs are ready.
    async fn start_nodes(&self, ready: Duration) -> Result<(), ClusterError> {
        for node in &self.nodes {
            let reset = timeout(RESET_WITHIN, self.shared.target.reset(&node.spec)).await;
            let reset = reset.unwrap_or_else(|late| Err(late.into()));
            reset.map_err(|cause| ClusterError::Reset {
                node: node.id().clone(),
                cause,
            })?;
        }
        let mut known: Vec<&NodeId> = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            let target = &self.shared.target;
            let before = self.ids.iter().take(at).filter(|id| !known.contains(id));
            let needed = before.filter(|other| target.starts_after(node.id(), other));
            let needed: Vec<&NodeId> = needed.collect();
            let all: Vec<NodeId> = needed.iter().copied().cloned().collect();
            self.wait_ready(&all, ready).await?;
            known.extend(needed);
            node.start().await?;
        }
        Ok(())
    }

    pub fn ids(&self) -> &[NodeId] {
        &self.ids
    }

    /// The address for status probes, which no network fault reaches.
    pub fn address(&self, node: &str) -> Option<SocketAddr> {
        self.find(node).ok().map(|node| node.place.probe)
    }

    /// Waits until each node answers *now*, itself, that it is ready. Fails if a node dies.
    ///
    /// # Errors
    /// The first node that died or cannot become ready, or all nodes that are not ready in time.
    pub async fn wait_ready(&self, nodes: &[NodeId], within: Duration) -> Result<(), ClusterError> {
        let mut waiting = BTreeSet::new();
        let mut tasks = JoinSet::new();
        for id in nodes {
            let node = Arc::clone(self.find(id).map_err(ClusterError::UnknownNode)?);
            waiting.insert(id.clone());
            tasks.spawn(async move { node.confirm_ready().await.map(|()| node.id().clone()) });
        }
        let all = async {
            while let Some(done) = tasks.join_next().await {
                let id = done.map_err(|panic| ClusterError::Probe(panic.to_string()))??;
                waiting.remove(&id);
            }
            Ok(())
        };
        match timeout(within, all).await {
            Ok(result) => result,
            Err(_) => Err(ClusterError::NotReady {
                within,
                nodes: self
                    .nodes
                    .iter()
                    .filter(|node| waiting.contains(node.id()))
                    .map(|node| node.unready())
                    .collect(),
            }),
        }
    }

    /// Records that a running node was not ready within `had`, though everything was healed.
    pub fn mark_unresponsive(&self, node: &str, had: Duration) {
        let Ok(node) = self.find(node) else { return };
        let pid = node.now.borrow().pid;
        if let Some(pid) = pid {
            node.change(pid, |now| {
                now.state = NodeState::Unresponsive;
                now.had = Some(nanos(had));
            });
        }
    }

    /// Stops every node (SIGTERM, then SIGKILL), kills what they left behind, and ends the guard.
    /// Nothing can be started afterwards. Returns what went wrong; nothing if it is called again.
    pub async fn stop(&self) -> Vec<String> {
        let mut tasks = JoinSet::new();
        for node in &self.nodes {
            let node = Arc::clone(node);
            tasks.spawn(async move { node.close().await });
        }
        let mut problems = Vec::new();
        for closed in tasks.join_all().await {
            problems.extend(closed.err());
        }
        self.shared.target.close().await;
        problems.extend(self.kill_stragglers().await);
        for node in &self.nodes {
            if node.place.listener().is_some() {
                let (id, at, by) = (node.id(), node.place.listen, node.place.listener_name());
                problems.push(format!("{id} has ended, but {at} is held by {by}"));
            }
        }
        problems.extend(self.shared.guard.shut_down().await);
        problems
    }

    /// Kills the processes that still carry the run's marker, and names them.
    async fn kill_stragglers(&self) -> Vec<String> {
        let mut found = BTreeSet::new();
        let none_left = async {
            loop {
                let left = procfs::marked(&self.marker);
                if left.is_empty() {
                    return;
                }
                for pid in left {
                    found.insert((pid, procfs::name(pid)));
                    procfs::kill_one(pid);
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        let in_time = timeout(STRAGGLERS_WITHIN, none_left).await.is_ok();
        let end = if in_time {
            "it was killed"
        } else {
            "it survived SIGKILL"
        };
        let words = |(pid, name)| format!("a node left process {pid} ({name}) behind: {end}");
        found.into_iter().map(words).collect()
    }

    /// A command for a node. `{{node.host}}` is what the suite calls its machine.
    fn filled(&self, node: &str, words: &[String]) -> Result<Vec<String>, String> {
        let spec = &self.known(node)?.spec;
        let at = self.shared.target.runs_at(&spec.id);
        let fill = |word: &String| {
            let mut word = word.clone();
            if let Some((host, port)) = at.as_deref().and_then(|at| at.rsplit_once(':')) {
                word = word.replace("{{node.addr}}", &format!("{host}:{port}"));
                word = word
                    .replace("{{node.host}}", host)
                    .replace("{{node.port}}", port);
            }
            TemplateVariables::of(spec).fill(&word)
        };
        words.iter().map(fill).collect()
    }

    fn find(&self, node: &str) -> Result<&Arc<ClusterNode>, String> {
        let found = self.nodes.iter().find(|each| &**each.id() == node);
        found.ok_or_else(|| node.to_owned())
    }

    /// As [`find`](Self::find), with the error that faults report.
    fn known(&self, node: &str) -> Result<&Arc<ClusterNode>, String> {
        self.find(node)
            .map_err(|name| ClusterError::UnknownNode(name).to_string())
    }
}

/// The last resort, if the cluster was not stopped.
impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &self.nodes {
            if let Some(group) = node.now.borrow().pid {
                procfs::kill_group(group);
            }
        }
        self.shared.guard.abandon();
    }
}

impl Processes for Cluster {
    fn state(&self, node: &str) -> NodeState {
        self.find(node)
            .map_or(NodeState::Stopped, |node| node.now.borrow().state)
    }

    fn pid(&self, node: &str) -> Option<u32> {
        self.find(node).ok().and_then(|node| node.now.borrow().pid)
    }

    fn kill<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>> {
        Box::pin(async move { self.known(node)?.end(TerminationCause::Kill).await })
    }

    fn terminate<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>> {
        Box::pin(async move { self.known(node)?.end(TerminationCause::Terminate).await })
    }

    fn pause<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move { self.known(node)?.pause().await })
    }

    fn resume<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move { self.known(node)?.resume().await })
    }

    fn start<'a>(&'a self, node: &'a str) -> Pending<'a, Result<u32, String>> {
        Box::pin(async move {
            let node = self.known(node)?;
            node.start().await.map_err(|error| error.to_string())
        })
    }

    fn ready<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move {
            let ready = self.known(node)?.confirm_ready();
            ready.await.map_err(|error| error.to_string())
        })
    }

    fn status<'a>(&'a self, node: &'a str) -> Pending<'a, Option<Status>> {
        Box::pin(async move { self.find(node).ok()?.ask().await.ok() })
    }

    fn change_members<'a>(
        &'a self,
        asked: &'a NodeId,
        change: &'a MemberChange,
    ) -> Pending<'a, Result<(), String>> {
        Box::pin(async move {
            let address = self.known(asked)?.place.probe;
            let asking = self.shared.target.change_members((asked, address), change);
            let cannot = || "the target cannot change its members while it runs".to_owned();
            asking.ok_or_else(cannot)?.await.map_err(|e| e.to_string())
        })
    }

    fn clock(&self, node: &str) -> Result<ClockReading, String> {
        self.known(node)?.clock()
    }

    fn skew<'a>(
        &'a self,
        node: &'a str,
        skew: Option<&'a Skew>,
    ) -> Pending<'a, Result<ClockReading, String>> {
        Box::pin(async move { self.known(node)?.skew(skew).await })
    }

    fn told_version<'a>(&'a self, node: &'a str) -> Pending<'a, Option<String>> {
        Box::pin(async move {
            let node = self.find(node).ok()?;
            let target = &self.shared.target;
            target.told_version(node.id(), node.place.probe).await
        })
    }

    fn has_new_version(&self, node: &str) -> Option<bool> {
        let node = self.find(node).ok()?;
        node.version()?;
        Some(node.is_new.load(Ordering::Relaxed))
    }

    fn choose_version(&self, node: &str, is_new: bool) -> Result<String, String> {
        let node = self.known(node)?;
        node.is_new.store(is_new, Ordering::Relaxed);
        let version = node.version().map(|(_, says)| says.clone());
        version.ok_or_else(|| format!("{} has only one version", node.id()))
    }

    fn run_command<'a>(
        &'a self,
        node: &'a str,
        words: &'a [String],
    ) -> Pending<'a, Result<String, String>> {
        Box::pin(async move {
            let words = self.filled(node, words)?;
            // What it starts may outlive the run.
            let done = timeout(COMMAND_WITHIN, errand::run(&words, &[])).await;
            let late = |_| format!("`{}` takes longer than {COMMAND_WITHIN:?}", words.join(" "));
            done.map_err(late)?.map_err(|e| e.to_string())
        })
    }

    fn note_debt(&self, debt: &HealDebt, is_owed: bool) -> Result<(), String> {
        debts::note(debt, self.filled(&debt.node, &debt.words)?, is_owed)
    }

    fn data(&self, node: &str) -> Result<PathBuf, String> {
        Ok(self.known(node)?.spec.data.clone())
    }

    fn disk(&self, node: &str) -> Result<Arc<Disk>, String> {
        self.known(node)?.disk.clone()
    }
}

/// Tries whether disk faults work on this machine, by running `program` once.
///
/// # Errors
/// Why they do not.
#[cfg(target_os = "linux")]
pub async fn can_break_disks(program: &Path) -> Result<(), String> {
    super::mount::probe(program).await
}

/// Disk faults work on Linux only.
///
/// # Errors
/// Always.
#[cfg(not(target_os = "linux"))]
pub async fn can_break_disks(_: &Path) -> Result<(), String> {
    Err("disks can be broken on Linux only".into())
}

/// Tries whether clock faults work on this machine, by running `program` once.
///
/// # Errors
/// Why they do not.
pub async fn can_move_clocks(program: &Path) -> Result<(), String> {
    let spawner = Spawner::start().map_err(|e| e.to_string())?;
    let mut command = tokio::process::Command::new(program);
    command.arg("--version").stdout(std::process::Stdio::null());
    let clocks = ClockSetup::Movable(Some(Skew::default()));
    let (mut child, control) = spawner
        .spawn(command, clocks)
        .await
        .map_err(|e| e.to_string())?;
    let ended = child.wait().await.map_err(|e| e.to_string())?;
    control?;
    match ended.success() {
        true => Ok(()),
        false => Err(format!(
            "a process whose clocks can be moved ended with {ended}"
        )),
    }
}
