//! What faults work on: nodes' processes with their clocks and disks, the network, and clients.

pub mod clocks;
pub mod disk;
pub(crate) mod fake;

earlier_names!(field);

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::{MemberChange, Pending, Status};

use crate::fabric::Fabric;
use crate::locked;

/// What faults work on.
#[derive(Clone)]
pub struct FaultContext {
    /// Every node, in order.
    pub nodes: Vec<NodeId>,
    /// Their processes.
    pub processes: Arc<dyn Processes>,
    /// The network between them.
    pub fabric: Arc<Fabric>,
    /// The clients of the run.
    pub clients: Arc<dyn Clients>,
    /// What faults keep doing to nodes until they are healed.
    pub tasks: FaultTasks,
    /// Who leads and who holds locks, when last [looked at](Self::look).
    pub roles: ClusterRoles,
    /// The members at the beginning, if the target can change them.
    pub members: Option<Vec<NodeId>>,
    /// How long a node may take to serve again once it is healed.
    pub recovery: Duration,
}

impl FaultContext {
    /// Returns a copy with the present roles of nodes and clients.
    pub async fn look(&self) -> Self {
        Self {
            roles: ask(self).await,
            ..self.clone()
        }
    }
}

/// A command that has to be run, so that a node is whole again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealDebt {
    /// Identifies the fault that broke it.
    pub token: u64,
    /// The node.
    pub node: NodeId,
    /// The command, in which variables stand for the node.
    pub words: Vec<String>,
}

impl FaultContext {
    /// Notes what has to be healed, before a node is broken.
    ///
    /// # Errors
    /// It cannot be noted: then the node must not be broken.
    pub(crate) fn owe(&self, debt: HealDebt) -> Result<(), String> {
        self.processes.note_debt(&debt, true)?;
        locked(&self.tasks.0).debts.push(debt);
        Ok(())
    }

    /// Heals what a fault broke. Returns what failed, which is still owed.
    pub(crate) async fn pay(&self, token: u64) -> Vec<String> {
        let mut problems = Vec::new();
        let debts = self.tasks.debts().into_iter();
        for debt in debts.filter(|debt| debt.token == token) {
            let HealDebt { node, words, .. } = &debt;
            match self.processes.run_command(node, words).await {
                Ok(_) => {
                    locked(&self.tasks.0).debts.retain(|other| *other != debt);
                    if let Err(why) = self.processes.note_debt(&debt, false) {
                        tracing::warn!("a healed node is still noted as broken: {why}");
                    }
                }
                Err(why) => problems.push(format!(
                    "{node} is broken; heal it by hand: `{}` ({why})",
                    words.join(" ")
                )),
            }
        }
        problems
    }
}

/// What faults can do to the processes of the cluster. Each method returns when its effect has been
/// observed. A start waits for whatever ended the node before.
pub trait Processes: Send + Sync {
    /// The node's state.
    fn state(&self, node: &str) -> NodeState;

    /// Its process id, if it runs.
    fn pid(&self, node: &str) -> Option<u32>;

    /// SIGKILL to its process group and descendants; returns the exit status when it is reaped.
    fn kill<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>>;

    /// SIGTERM, then SIGKILL if it takes too long; returns its exit status in words.
    fn terminate<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>>;

    /// SIGSTOP to its process group and descendants; returns when the kernel shows it.
    fn pause<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>>;

    /// SIGCONT to its process group and descendants, if it is paused; returns when they run.
    fn resume<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>>;

    /// Starts the node if it does not run; returns its process id (the node need not be ready
    /// yet: that is waited for when the run settles).
    fn start<'a>(&'a self, node: &'a str) -> Pending<'a, Result<u32, String>>;

    /// Waits until the node says that it is ready; fails if it ends. The caller limits the time.
    fn ready<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>>;

    /// Asks the node itself for its status; `None` if it is silent. The caller limits the time.
    fn status<'a>(&'a self, node: &'a str) -> Pending<'a, Option<Status>>;

    /// Asks a node, at its own address, to change the members of the system; fails if it refuses,
    /// or if the target does not support that. The caller limits the time.
    fn change_members<'a>(
        &'a self,
        asked: &'a NodeId,
        change: &'a MemberChange,
    ) -> Pending<'a, Result<(), String>>;

    /// Reads the state of the clocks of the node's process.
    fn clock(&self, node: &str) -> Result<clocks::ClockReading, String> {
        Err(format!("cannot read the clock of {node}"))
    }

    /// Skews the clocks of the node from now on; `None` corrects them. Returns what is read back.
    fn skew<'a>(
        &'a self,
        node: &'a str,
        _skew: Option<&'a clocks::Skew>,
    ) -> Pending<'a, Result<clocks::ClockReading, String>> {
        Box::pin(async move { Err(format!("cannot change the clocks of {node}")) })
    }

    /// Whether the node has the new version of the system; `None` if the run has only one.
    fn has_new_version(&self, _node: &str) -> Option<bool> {
        None
    }

    /// The version that the running node tells, if it can be asked.
    fn told_version<'a>(&'a self, _node: &'a str) -> Pending<'a, Option<String>> {
        Box::pin(async { None })
    }

    /// Chooses the version to start from now on. Returns what that version says of itself.
    fn choose_version(&self, node: &str, _is_new: bool) -> Result<String, String> {
        Err(format!("{node} has only one version"))
    }

    /// Runs a command on this machine, in which variables such as `{{node.host}}` stand for the node.
    /// Returns its output.
    fn run_command<'a>(
        &'a self,
        node: &'a str,
        _words: &'a [String],
    ) -> Pending<'a, Result<String, String>> {
        Box::pin(async move { Err(format!("no command can be run for {node}")) })
    }

    /// Notes what has to be healed where it outlives this program, or that it is healed.
    ///
    /// # Errors
    /// It cannot be noted.
    fn note_debt(&self, _debt: &HealDebt, _is_owed: bool) -> Result<(), String> {
        Ok(())
    }

    /// The node's real data directory, below any layer that the node sees.
    fn data(&self, node: &str) -> Result<PathBuf, String> {
        Err(format!("the data directory of {node} is unknown"))
    }

    /// The disk of the node, if its files go through one that can be broken.
    fn disk(&self, node: &str) -> Result<Arc<disk::Disk>, String> {
        Err(format!(
            "{node} was started without the layer for disk faults"
        ))
    }
}

/// The answer or the error of each node.
pub type NodeResults<T> = BTreeMap<NodeId, Result<T, String>>;

/// Runs `work` on all nodes concurrently, and waits for all.
pub async fn on_each<T, F, W>(nodes: &[NodeId], field: &FaultContext, work: F) -> NodeResults<T>
where
    T: Send + 'static,
    F: Fn(Arc<dyn Processes>, NodeId) -> W,
    W: Future<Output = Result<T, String>> + Send + 'static,
{
    let begun = nodes.iter().map(|node| {
        let work = work(Arc::clone(&field.processes), Arc::clone(node));
        (Arc::clone(node), Box::pin(work) as Pending<'static, _>)
    });
    wait_for_each(begun.collect()).await
}

/// Compiled once for each kind of answer, not for each fault.
async fn wait_for_each<T: Send + 'static>(
    begun: Vec<(NodeId, Pending<'static, Result<T, String>>)>,
) -> NodeResults<T> {
    let mut tasks = JoinSet::new();
    let mut answers = BTreeMap::new();
    for (node, work) in begun {
        let panicked = "the nemesis itself panicked here (see the log)";
        answers.insert(Arc::clone(&node), Err(panicked.into()));
        tasks.spawn(async move { (node, work.await) });
    }
    while let Some(ended) = tasks.join_next().await {
        match ended {
            Ok((node, answer)) => drop(answers.insert(node, answer)),
            Err(e) => tracing::error!("acting on a node failed: {e}"),
        }
    }
    answers
}

/// Starts the node if a fault ended it. Returns its process id, if it runs.
///
/// # Errors
/// It cannot be started.
pub async fn revive(processes: &dyn Processes, node: &str) -> Result<Option<u32>, String> {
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
    /// The node that it talks to.
    pub node: Option<NodeId>,
    /// The lock that it holds.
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

/// The clients of a run. A paused one begins nothing, but what it had begun goes on.
pub trait Clients: Send + Sync {
    /// The clients that hold a lock and have not begun to release it.
    fn inside(&self) -> Vec<LockHolder>;

    /// Pauses the next `count` clients that enter a critical section, and returns when all are
    /// paused. `token` identifies them; no other active fault may use it.
    fn hold<'a>(&'a self, token: u64, count: usize) -> Pending<'a, Vec<LockHolder>>;

    /// Pauses no more clients for `token`. Returns those that are paused.
    fn enough(&self, token: u64) -> Vec<LockHolder>;

    /// Resumes the clients paused for `token`. Returns the pauses that ended since the last call.
    fn release(&self, token: u64) -> Vec<ClientPause>;

    /// Resumes all clients, and pauses no more.
    fn release_all(&self);
}

/// Time limit for the status of a node: first a short one; then, if no leader is known, a long one,
/// since some targets start a program to find out.
const ANSWER_WITHIN: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(2)];

/// The roles that nodes and clients reported last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterRoles {
    /// The nodes that claim to lead, perhaps no longer: those with the most followers first.
    pub leaders: Vec<NodeId>,
    /// The nodes that hold a lock, or through which a client does; sorted.
    pub holders: Vec<NodeId>,
    /// The members, according to the first leader that knows them.
    pub members: Option<Vec<NodeId>>,
}

/// Asks every ready node for its status, at its own address, and the clients for their locks. Nodes
/// that do not answer in time have no role.
pub async fn ask(field: &FaultContext) -> ClusterRoles {
    let [soon, late] = ANSWER_WITHIN;
    let (roles, is_complete) = ask_within(field, soon).await;
    if is_complete || !roles.leaders.is_empty() {
        return roles;
    }
    ask_within(field, late).await.0
}

/// Returns the roles, and whether all nodes answered.
async fn ask_within(field: &FaultContext, within: Duration) -> (ClusterRoles, bool) {
    let answers = on_each(&field.nodes, field, |processes, node: NodeId| async move {
        if processes.state(&node) != NodeState::Ready {
            return Ok(None);
        }
        let asked = timeout(within, processes.status(&node)).await;
        asked.map_err(|_| format!("no answer within {within:?}"))
    });
    let answers = answers.await;
    let is_complete = answers.values().all(Result::is_ok);
    let mut followers: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut members: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
    let mut roles = ClusterRoles::default();
    for (node, status) in answers {
        let Ok(Some(status)) = status else { continue };
        if status.is_of_leader(&node) {
            roles.leaders.push(node.clone());
        }
        if status.role == "holder" {
            roles.holders.push(node.clone());
        }
        if let Some(named) = status.members {
            members.insert(node, named);
        }
        if let Some(leader) = status.leader {
            *followers.entry(leader).or_default() += 1;
        }
    }
    let following = |node: &NodeId| followers.get(node).copied().unwrap_or_default();
    roles
        .leaders
        .sort_by_key(|node| std::cmp::Reverse(following(node)));
    roles.members = roles.leaders.iter().find_map(|node| members.remove(node));
    let inside = field.clients.inside();
    roles
        .holders
        .extend(inside.into_iter().filter_map(|held| held.node));
    roles.holders.sort();
    roles.holders.dedup();
    (roles, is_complete)
}

/// Work that faults repeat on nodes until they are healed, one task a node; and what has to be done
/// to heal nodes.
#[derive(Clone, Debug, Default)]
pub struct FaultTasks(Arc<Mutex<OpenWork>>);

#[derive(Debug, Default)]
struct OpenWork {
    tasks: BTreeMap<NodeId, FaultTask>,
    debts: Vec<HealDebt>,
}

/// It ends when `stop` is dropped, and counts how often its work was done.
#[derive(Debug)]
struct FaultTask {
    stop: oneshot::Sender<()>,
    count: JoinHandle<u64>,
}

impl FaultTasks {
    /// Repeats `work` until [`end`](Self::end), or until it fails.
    pub fn repeat<W>(&self, node: &NodeId, work: impl Fn() -> W + Send + 'static)
    where
        W: Future<Output = Result<(), String>> + Send,
    {
        let (stop, mut stopped) = oneshot::channel();
        let count = tokio::spawn(async move {
            let mut count = 0;
            while stopped.try_recv() == Err(TryRecvError::Empty) && work().await.is_ok() {
                count += 1;
            }
            count
        });
        let task = FaultTask { stop, count };
        locked(&self.0).tasks.insert(node.clone(), task);
    }

    /// The commands that have to be run.
    pub fn debts(&self) -> Vec<HealDebt> {
        locked(&self.0).debts.clone()
    }

    /// Ends the node's task after its present round. Returns how often the work was done.
    pub async fn end(&self, node: &NodeId) -> u64 {
        let task = locked(&self.0).tasks.remove(node);
        let Some(FaultTask { stop, count }) = task else {
            return 0;
        };
        drop(stop);
        count.await.unwrap_or_default()
    }
}
