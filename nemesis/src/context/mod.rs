//! The interfaces through which faults act on a run: processes, clocks, disks, views of the
//! user's project, the network and clients.

pub mod clocks;
pub mod disk;
pub(crate) mod fake;
mod holders;
pub(crate) mod members;
pub mod view;
mod wait;

pub use holders::{HolderAction, HolderControl};
pub use members::NodeLifecycle;
pub(crate) use wait::WaitLimits;

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::{MemberChange, Pending, Status};

use crate::fabric::Fabric;
use crate::lock_mutex;

/// Everything in a run that faults can act on.
#[derive(Clone)]
pub struct FaultContext {
    /// Every node, in order.
    pub nodes: Vec<NodeId>,
    /// The nodes' processes.
    pub processes: Arc<dyn Processes>,
    /// The network between the nodes.
    #[doc(hidden)]
    pub fabric: Arc<Fabric>,
    /// The clients of the run.
    #[doc(hidden)]
    pub clients: Arc<dyn Clients>,
    /// Background tasks and pending heals of the active faults.
    #[doc(hidden)]
    pub tasks: FaultTasks,
    /// The leaders and lock holders. This snapshot is refreshed only by
    /// [`with_current_roles`](Self::with_current_roles).
    #[doc(hidden)]
    pub roles: ClusterRoles,
    /// The initial members, if the target supports membership changes.
    #[doc(hidden)]
    pub members: Option<Vec<NodeId>>,
    /// How long a node may take to serve requests again after a fault is healed.
    #[doc(hidden)]
    pub recovery: Duration,
}

#[doc(hidden)]
impl FaultContext {
    /// Returns a copy with freshly queried roles of nodes and clients, and without the nodes that
    /// have completed their work.
    pub async fn with_current_roles(&self) -> Self {
        Self {
            roles: query_roles(self).await,
            ..self.without_completed_nodes()
        }
    }

    /// Lets the disks of all nodes report their calls as points.
    pub(crate) fn observe_file_calls(&self) {
        for node in &self.nodes {
            if let Ok(disk) = self.processes.disk(node) {
                disk.observe(node, &self.tasks.file_points());
            }
        }
    }

    /// From now on, the messages and file calls that have hardly occurred so far count as rare.
    pub(crate) fn end_warm_up(&self) {
        self.fabric.requests.overtaker.observer.end_warm_up();
        self.tasks.file_points().end_warm_up();
    }

    /// Returns a copy without the nodes that have completed their work. Faults do not choose them,
    /// and they do not count towards a majority.
    pub(crate) fn without_completed_nodes(&self) -> Self {
        let mut context = self.clone();
        (context.nodes).retain(|node| !self.processes.has_completed(node));
        context
    }
}

/// A suite with tight limits still leaves its faults this long for each wait.
pub(crate) const WAIT_MIN: Duration = Duration::from_secs(5);

#[doc(hidden)]
impl FaultContext {
    /// Tells faults how long a node may take to start, and when the user interrupts the run.
    pub fn limit_waits(&self, ready: Duration, interrupt: watch::Receiver<bool>) {
        let mut state = lock_mutex(&self.tasks.0);
        (state.ready, state.interrupt) = (ready, Some(interrupt));
    }

    /// How long a fault waits for one step of the system, such as a start or a change of members.
    pub(crate) fn wait_limit(&self) -> Duration {
        let ready = lock_mutex(&self.tasks.0).ready;
        ready.max(self.recovery).max(WAIT_MIN)
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        let state = lock_mutex(&self.tasks.0);
        state.interrupt.as_ref().is_some_and(|it| *it.borrow())
    }
}

/// A pending heal: a command that must still run to repair a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealDebt {
    /// Identifies the injection of the fault that this command heals.
    pub token: u64,
    /// The node that must be healed.
    pub node: NodeId,
    /// The heal command and its arguments. Template variables such as `{{node.host}}` refer to
    /// `node`.
    pub words: Vec<String>,
}

impl FaultContext {
    /// Records the command that will heal a node. Call this before injecting the fault into the node.
    ///
    /// # Errors
    /// Fails if the record cannot be persisted. The caller must then not inject the fault.
    pub(crate) fn add_pending_heal(&self, heal: HealDebt) -> Result<(), String> {
        self.processes.note_debt(&heal, true)?;
        lock_mutex(&self.tasks.0).pending_heals.push(heal);
        Ok(())
    }

    /// Runs the pending heal commands of the injection that `token` identifies. Returns an error
    /// message for each command that failed. Those commands stay pending.
    pub(crate) async fn run_pending_heals(&self, token: u64) -> Vec<String> {
        let mut problems = Vec::new();
        let pending_heals = self.tasks.pending_heals().into_iter();
        for heal in pending_heals.filter(|heal| heal.token == token) {
            let HealDebt { node, words, .. } = &heal;
            match self.processes.run_command(node, words).await {
                Ok(_) => {
                    lock_mutex(&self.tasks.0)
                        .pending_heals
                        .retain(|other| *other != heal);
                    if let Err(reason) = self.processes.note_debt(&heal, false) {
                        tracing::warn!(
                            "cannot remove the pending-heal record of a healed node: {reason}"
                        );
                    }
                }
                Err(reason) => problems.push(format!(
                    "{node} is still broken because its heal command failed ({reason}); \
                     heal it manually with `{}`",
                    words.join(" ")
                )),
            }
        }
        problems
    }
}

/// Controls the node processes of the cluster. Each method returns once its effect has been
/// observed. A start waits for any earlier stop of the node to complete.
pub trait Processes: Send + Sync {
    /// The node's state.
    fn state(&self, node: &str) -> NodeState;

    /// The node's process id, if it is running.
    fn pid(&self, node: &str) -> Option<u32>;

    /// Whether the node is a service that runs once, and has done so.
    #[doc(hidden)]
    fn has_completed(&self, _node: &str) -> bool {
        false
    }

    /// Sends SIGKILL to the node's process group and descendants. Returns the exit status as text,
    /// once the node's process is reaped.
    fn kill<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>>;

    /// Sends SIGTERM, and SIGKILL after a timeout. Returns the exit status as text.
    fn terminate<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>>;

    /// The grace period of the last [`terminate`](Self::terminate), if it ended with SIGKILL.
    #[doc(hidden)]
    fn expired_grace(&self, _node: &str) -> Option<Duration> {
        None
    }

    /// Sends SIGSTOP to the node's process group and descendants. Returns once the kernel reports
    /// the node's process as stopped.
    fn pause<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>>;

    /// Like [`pause`](Self::pause), but records that this is no fault.
    fn freeze<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        self.pause(node)
    }

    /// Sends SIGCONT to a paused node's process group and descendants. Returns once they run.
    fn resume<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>>;

    /// Starts the node unless it is running, and returns its process id. Does not wait until the
    /// node is ready: the harness checks that later, after all faults are healed.
    fn start<'a>(&'a self, node: &'a str) -> Pending<'a, Result<u32, String>>;

    /// Waits until the node reports that it is ready. Fails if it exits. The caller sets the timeout.
    fn ready<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>>;

    /// Queries the node's status directly; `None` if it does not answer. The caller sets the timeout.
    fn status<'a>(&'a self, node: &'a str) -> Pending<'a, Option<Status>>;

    /// Requests a membership change directly from a node. Fails if the node refuses or the target
    /// does not support it. The caller sets the timeout.
    #[doc(hidden)]
    fn change_members<'a>(
        &'a self,
        node: &'a NodeId,
        change: &'a MemberChange,
    ) -> Pending<'a, Result<(), String>>;

    #[doc(hidden)]
    fn lifecycle(&self) -> &dyn NodeLifecycle {
        &()
    }

    /// Reads the state of the clocks of the node's process.
    #[doc(hidden)]
    fn clock(&self, node: &str) -> Result<clocks::ClockReading, String> {
        Err(format!("cannot read the clock of {node}"))
    }

    /// Which processes of the node the last skew reached.
    #[doc(hidden)]
    fn clock_coverage(&self, _node: &str) -> Result<clocks::ClockCoverage, String> {
        Ok(clocks::ClockCoverage::default())
    }

    /// Applies a skew to the node's clocks, or removes the skew if it is `None`. Returns the state
    /// of the clocks, as read back from the process afterwards.
    #[doc(hidden)]
    fn skew<'a>(
        &'a self,
        node: &'a str,
        _skew: Option<&'a clocks::Skew>,
    ) -> Pending<'a, Result<clocks::ClockReading, String>> {
        Box::pin(async move { Err(format!("cannot change the clocks of {node}")) })
    }

    /// Whether the node is set to run the new version of the system under test. Returns `None` if
    /// the run has only one version.
    #[doc(hidden)]
    fn has_new_version(&self, _node: &str) -> Option<bool> {
        None
    }

    /// The version that the running node reports, if the target supports the query.
    #[doc(hidden)]
    fn told_version<'a>(&'a self, _node: &'a str) -> Pending<'a, Option<String>> {
        Box::pin(async { None })
    }

    /// Selects the old or new version of the system for the node's future starts. Returns that
    /// version's description.
    #[doc(hidden)]
    fn choose_version(&self, node: &str, _is_new: bool) -> Result<String, String> {
        Err(format!("{node} has only one version"))
    }

    /// Runs a command on this machine and returns its output. Variables such as `{{node.host}}`
    /// refer to the node.
    #[doc(hidden)]
    fn run_command<'a>(
        &'a self,
        node: &'a str,
        _words: &'a [String],
    ) -> Pending<'a, Result<String, String>> {
        Box::pin(async move { Err(format!("running commands is not supported for {node}")) })
    }

    /// Persists a pending heal command, so that the node can be healed even if this process dies.
    /// If `is_pending` is false, removes the record instead.
    ///
    /// # Errors
    /// Fails if the record cannot be updated.
    #[doc(hidden)]
    fn note_debt(&self, _heal: &HealDebt, _is_pending: bool) -> Result<(), String> {
        Ok(())
    }

    /// The node's real data directory, beneath any disk fault layer.
    fn data(&self, node: &str) -> Result<PathBuf, String> {
        Err(format!("the data directory of {node} is unknown"))
    }

    /// The node's disk, if it was started with the disk fault layer.
    #[doc(hidden)]
    fn disk(&self, node: &str) -> Result<Arc<disk::Disk>, String> {
        Err(format!(
            "{node} was started without the FUSE layer for disk faults"
        ))
    }
}

/// The result of an action on each node.
pub type NodeResults<T> = BTreeMap<NodeId, Result<T, String>>;

/// Runs `work` on all nodes concurrently, and waits for all.
pub async fn on_each<T, F, W>(nodes: &[NodeId], context: &FaultContext, work: F) -> NodeResults<T>
where
    T: Send + 'static,
    F: Fn(Arc<dyn Processes>, NodeId) -> W,
    W: Future<Output = Result<T, String>> + Send + 'static,
{
    let futures = nodes.iter().map(|node| {
        let work = work(Arc::clone(&context.processes), Arc::clone(node));
        (Arc::clone(node), Box::pin(work) as Pending<'static, _>)
    });
    join_node_tasks(futures.collect()).await
}

/// Runs the futures concurrently, and returns each node's result. It is separate from `on_each` so
/// that it is instantiated once per result type, not once per fault.
async fn join_node_tasks<T: Send + 'static>(
    futures: Vec<(NodeId, Pending<'static, Result<T, String>>)>,
) -> NodeResults<T> {
    let mut tasks = JoinSet::new();
    let mut results = BTreeMap::new();
    for (node, work) in futures {
        // A task that panics returns no node name. So every node starts with an error, which the
        // result of its task then overwrites.
        let panicked = "the nemesis panicked while acting on this node; see the log";
        results.insert(Arc::clone(&node), Err(panicked.into()));
        tasks.spawn(async move { (node, work.await) });
    }
    while let Some(joined) = tasks.join_next().await {
        match joined {
            Ok((node, result)) => drop(results.insert(node, result)),
            Err(e) => tracing::error!("a nemesis task for a node failed: {e}"),
        }
    }
    results
}

/// Restarts the node if a fault killed it. Returns its process id, if it is running.
///
/// # Errors
/// Fails if the node cannot be started.
pub async fn revive(processes: &dyn Processes, node: &str) -> Result<Option<u32>, String> {
    // A node that crashed by itself is not restarted, because its crash must be reported.
    if processes.state(node) == NodeState::Killed {
        return processes.start(node).await.map(Some);
    }
    Ok(processes.pid(node))
}

/// A client inside a critical section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    /// The client's process number in the history.
    pub process: u64,
    /// The node that the client is connected to.
    pub node: Option<NodeId>,
    /// The lock that the client holds.
    pub lock: String,
}

/// A pause of a client inside its critical section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientPause {
    /// The client, and the lock that it held.
    #[serde(flatten)]
    pub inside: LockHolder,
    /// Length of the pause, in milliseconds.
    pub held_ms: u64,
    /// The operation that the pause delayed, if the client was about to begin one.
    pub kept_from: Option<String>,
    /// How long that operation was delayed, in milliseconds.
    pub kept_ms: u64,
}

/// Controls the clients of a run. A paused client starts no new operation, but its operations in
/// flight continue.
pub trait Clients: Send + Sync {
    /// The clients that hold a lock and have not begun to release it.
    fn inside(&self) -> Vec<LockHolder>;

    /// Pauses the next `count` clients that enter a critical section, and returns once all of them
    /// are paused. `token` identifies this group of clients, and must be unique among active
    /// faults.
    fn hold<'a>(&'a self, token: u64, count: usize) -> Pending<'a, Vec<LockHolder>>;

    /// Stops pausing further clients for `token`. Returns those that are already paused.
    fn enough(&self, token: u64) -> Vec<LockHolder>;

    /// Resumes the clients that were paused under `token`. Returns a record of each pause that has
    /// ended since the previous call.
    fn release(&self, token: u64) -> Vec<ClientPause>;

    /// Resumes all clients, and pauses no more.
    fn release_all(&self);

    /// The longest lease of the clients that are paused under `token`, and how much of it is left.
    fn lease(&self, _token: u64) -> Option<(Duration, Duration)> {
        None
    }

    /// Resumes the clients under `token` while their successor holds the lock, and keeps the
    /// successor there until others have requested the lock. Returns whether a resumed client sent
    /// its release in that time. The caller must then call [`release`](Self::release).
    fn resume_during_next_hold(&self, _token: u64, _lease: Duration) -> Pending<'_, bool> {
        Box::pin(async { false })
    }

    /// Control over the processes of paused clients.
    fn holders(&self) -> Option<&dyn HolderControl> {
        None
    }

    /// Whether [`resume_during_next_hold`](Self::resume_during_next_hold) ever returned true.
    fn has_released_late(&self) -> bool {
        false
    }
}

/// The short and the long timeout for a status query. The long timeout is tried only if the short
/// one finds no leader. It allows for targets that must run an external command to find the leader.
const STATUS_TIMEOUTS: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(2)];

/// The roles that nodes and clients last reported.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterRoles {
    /// The nodes that claim to be the leader, possibly stale, sorted by descending number of
    /// followers.
    pub leaders: Vec<NodeId>,
    /// The nodes that hold a lock or serve a client that holds one; sorted.
    pub holders: Vec<NodeId>,
    /// The cluster members, as reported by the first node in `leaders` that reports any.
    pub members: Option<Vec<NodeId>>,
}

/// Queries every ready node directly for its status, and the clients for their locks. Nodes that do
/// not answer in time have no role.
pub async fn query_roles(context: &FaultContext) -> ClusterRoles {
    let [short, long] = STATUS_TIMEOUTS;
    let (roles, is_complete) = query_roles_within(context, short).await;
    if is_complete || !roles.leaders.is_empty() {
        return roles;
    }
    query_roles_within(context, long).await.0
}

/// Queries the roles of all nodes, waiting up to `limit` for each node. Returns the roles, and
/// `true` if every query finished in time.
async fn query_roles_within(context: &FaultContext, limit: Duration) -> (ClusterRoles, bool) {
    let results = on_each(
        &context.nodes,
        context,
        |processes, node: NodeId| async move {
            if processes.state(&node) != NodeState::Ready {
                return Ok(None);
            }
            let reply = timeout(limit, processes.status(&node)).await;
            reply.map_err(|_| format!("the status query timed out after {limit:?}"))
        },
    );
    let results = results.await;
    let is_complete = results.values().all(Result::is_ok);
    let mut followers: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut members: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
    let mut roles = ClusterRoles::default();
    for (node, status) in results {
        let Ok(Some(status)) = status else { continue };
        if status.is_of_leader(&node) {
            roles.leaders.push(node.clone());
        }
        if status.role == "holder" {
            roles.holders.push(node.clone());
        }
        if let Some(reported) = status.members {
            members.insert(node, reported);
        }
        if let Some(leader) = status.leader {
            *followers.entry(leader).or_default() += 1;
        }
    }
    // A deposed leader may still claim the role, so rank the claims by their followers.
    let follower_count = |node: &NodeId| followers.get(node).copied().unwrap_or_default();
    roles
        .leaders
        .sort_by_key(|node| std::cmp::Reverse(follower_count(node)));
    roles.members = roles.leaders.iter().find_map(|node| members.remove(node));
    let is_valid =
        |it: &&Vec<NodeId>| !it.is_empty() && it.iter().all(|it| context.nodes.contains(it));
    let (reported, founders) = (roles.members.as_ref().filter(is_valid), context.founders());
    context.with_roster(|roster| {
        roster.current = reported.cloned().or(roster.current.take()).or(founders);
        for member in reported.into_iter().flatten() {
            roster.dropped.remove(member);
        }
    });
    let inside = context.clients.inside();
    roles
        .holders
        .extend(inside.into_iter().filter_map(|held| held.node));
    roles.holders.sort();
    roles.holders.dedup();
    (roles, is_complete)
}

/// The state that faults share: their background tasks (at most one per node), the pending heals,
/// the file calls that they have aimed at, and the limits of their waits.
#[derive(Clone, Debug, Default)]
pub struct FaultTasks(Arc<Mutex<FaultTaskState>>);

#[derive(Debug, Default)]
struct FaultTaskState {
    ready: Duration,
    interrupt: Option<watch::Receiver<bool>>,
    roster: members::Roster,
    /// Held during each change of members.
    member_turn: Arc<tokio::sync::Mutex<()>>,
    tasks: BTreeMap<NodeId, FaultTask>,
    pending_heals: Vec<HealDebt>,
    file_points: Arc<disk::points::FilePoints>,
    hold_points: Arc<disk::holds::HoldPoints>,
}

/// A background task that repeats an action on a node. The task ends when `stop` is dropped, and
/// returns the number of completed repetitions.
#[derive(Debug)]
struct FaultTask {
    stop: oneshot::Sender<()>,
    count: JoinHandle<u64>,
}

impl FaultTasks {
    /// Repeats `work` in a background task until it fails or [`end`](Self::end) is called.
    pub fn repeat<W>(&self, node: &NodeId, work: impl Fn() -> W + Send + 'static)
    where
        W: Future<Output = Result<(), String>> + Send,
    {
        let (stop, mut stopped) = oneshot::channel();
        let count = tokio::spawn(async move {
            let mut count = 0;
            // Check only between rounds: cancelling `work` could leave the node paused.
            while stopped.try_recv() == Err(TryRecvError::Empty) && work().await.is_ok() {
                count += 1;
            }
            count
        });
        let task = FaultTask { stop, count };
        lock_mutex(&self.0).tasks.insert(node.clone(), task);
    }

    pub(crate) fn member_turn(&self) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(&lock_mutex(&self.0).member_turn)
    }

    pub(crate) fn hold_points(&self) -> Arc<disk::holds::HoldPoints> {
        Arc::clone(&lock_mutex(&self.0).hold_points)
    }

    pub(crate) fn file_points(&self) -> Arc<disk::points::FilePoints> {
        Arc::clone(&lock_mutex(&self.0).file_points)
    }

    /// The heal commands that must still run.
    pub fn pending_heals(&self) -> Vec<HealDebt> {
        lock_mutex(&self.0).pending_heals.clone()
    }

    /// Stops the node's background task after its current repetition. Returns the number of
    /// completed repetitions.
    pub async fn end(&self, node: &NodeId) -> u64 {
        let task = lock_mutex(&self.0).tasks.remove(node);
        let Some(FaultTask { stop, count }) = task else {
            return 0;
        };
        drop(stop);
        count.await.unwrap_or_default()
    }
}
