//! Fake node processes and clients. They are used in tests, and to check before a run that its
//! faults are possible.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use tribunal_results::{NodeId, NodeState};
use tribunal_targets::{MemberChange, Pending, Status};

#[cfg(test)]
pub(crate) use self::tests::{NOWHERE, fake_context, fake_context_with, node_names};
use super::{ClientPause, Clients, LockHolder, Processes};
use crate::lock_mutex;

/// The first fake process id. It is above Linux's maximum, so it never names a real process.
const FIRST_PID: u32 = 1 << 30;

#[derive(Debug)]
struct FakeProcess {
    state: NodeState,
    pid: Option<u32>,
}

#[derive(Debug)]
pub(crate) struct FakeProcesses {
    processes: Mutex<BTreeMap<String, FakeProcess>>,
    next_pid: Mutex<u32>,
    /// A log of all calls, such as `kill n1`.
    calls: Mutex<Vec<String>>,
    /// Nodes on which killing fails.
    pub(crate) immortal: Vec<String>,
    /// How long nodes take to report their status.
    pub(crate) answers_after: Duration,
    /// How long [`Processes::ready`] takes.
    pub(crate) ready_after: Duration,
    /// Whether nodes are ready as soon as they are started.
    pub(crate) is_quick: bool,
    /// Statuses by node; other nodes do not answer.
    pub(crate) statuses: Mutex<BTreeMap<String, Status>>,
    /// If set, every membership change returns this result without changing the members.
    pub(crate) members_answer: Mutex<Option<Result<(), String>>>,
    /// The parent of the nodes' data directories.
    pub(crate) data: Option<PathBuf>,
    pub(crate) upgraded: Mutex<BTreeSet<String>>,
    /// The names of executables for which `run_command` fails. If the list contains `upgrade`,
    /// nodes keep reporting their old version.
    pub(crate) failing_commands: Mutex<Vec<String>>,
    pub(crate) command_output: Mutex<String>,
}

impl FakeProcesses {
    pub(crate) fn new(nodes: &[NodeId]) -> Self {
        let fake = Self {
            processes: Mutex::default(),
            next_pid: Mutex::new(FIRST_PID),
            calls: Mutex::default(),
            immortal: Vec::new(),
            answers_after: Duration::ZERO,
            ready_after: Duration::ZERO,
            is_quick: false,
            statuses: Mutex::default(),
            members_answer: Mutex::default(),
            data: None,
            upgraded: Mutex::default(),
            failing_commands: Mutex::default(),
            command_output: Mutex::default(),
        };
        for node in nodes {
            fake.set_state(node, NodeState::Ready, Some(fake.allocate_pid()));
        }
        fake
    }

    pub(crate) fn set_state(&self, node: &str, state: NodeState, pid: Option<u32>) {
        let mut processes = lock_mutex(&self.processes);
        processes.insert(node.to_owned(), FakeProcess { state, pid });
    }

    #[cfg(test)]
    pub(crate) fn calls(&self) -> Vec<String> {
        lock_mutex(&self.calls).clone()
    }

    fn allocate_pid(&self) -> u32 {
        let mut next = lock_mutex(&self.next_pid);
        *next += 1;
        *next
    }

    fn record_call(&self, action: &str, node: &str) {
        lock_mutex(&self.calls).push(format!("{action} {node}"));
    }

    fn stop_process(&self, action: &str, node: &str) -> Result<String, String> {
        self.record_call(action, node);
        if self.immortal.iter().any(|immortal| immortal == node) {
            return Err("the process does not exit".into());
        }
        self.set_state(node, NodeState::Killed, None);
        Ok(format!("ended by {action}"))
    }
}

impl Processes for FakeProcesses {
    fn has_new_version(&self, node: &str) -> Option<bool> {
        Some(lock_mutex(&self.upgraded).contains(node))
    }

    fn told_version<'a>(&'a self, node: &'a str) -> Pending<'a, Option<String>> {
        let is_stuck = lock_mutex(&self.failing_commands)
            .iter()
            .any(|program| program == "upgrade");
        let is_new = !is_stuck && lock_mutex(&self.upgraded).contains(node);
        Box::pin(async move { Some(if is_new { "2" } else { "1" }.to_owned()) })
    }

    fn choose_version(&self, node: &str, is_new: bool) -> Result<String, String> {
        self.record_call(if is_new { "upgrade" } else { "downgrade" }, node);
        let mut upgraded = lock_mutex(&self.upgraded);
        match is_new {
            true => upgraded.insert(node.to_owned()),
            false => upgraded.remove(node),
        };
        Ok(if is_new { "v2" } else { "v1" }.to_owned())
    }

    fn run_command<'a>(
        &'a self,
        node: &'a str,
        command: &'a [String],
    ) -> Pending<'a, Result<String, String>> {
        let program = command.first().cloned().unwrap_or_default();
        self.record_call(&format!("run {program}"), node);
        let fails = lock_mutex(&self.failing_commands).contains(&program);
        Box::pin(async move {
            if fails {
                Err("the command failed".into())
            } else {
                Ok(lock_mutex(&self.command_output).clone())
            }
        })
    }

    fn state(&self, node: &str) -> NodeState {
        let processes = lock_mutex(&self.processes);
        processes
            .get(node)
            .map_or(NodeState::Stopped, |row| row.state)
    }

    fn pid(&self, node: &str) -> Option<u32> {
        lock_mutex(&self.processes).get(node)?.pid
    }

    fn kill<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>> {
        Box::pin(async move { self.stop_process("kill", node) })
    }

    fn terminate<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>> {
        Box::pin(async move { self.stop_process("terminate", node) })
    }

    fn pause<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move {
            self.record_call("pause", node);
            self.set_state(node, NodeState::Paused, self.pid(node));
            Ok(())
        })
    }

    fn resume<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move {
            if self.state(node) == NodeState::Paused {
                self.record_call("resume", node);
                self.set_state(node, NodeState::Ready, self.pid(node));
            }
            Ok(())
        })
    }

    fn start<'a>(&'a self, node: &'a str) -> Pending<'a, Result<u32, String>> {
        Box::pin(async move {
            if let Some(pid) = self.pid(node) {
                return Ok(pid);
            }
            self.record_call("start", node);
            let pid = self.allocate_pid();
            let state = if self.is_quick {
                NodeState::Ready
            } else {
                NodeState::Starting
            };
            self.set_state(node, state, Some(pid));
            Ok(pid)
        })
    }

    fn ready<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move {
            tokio::time::sleep(self.ready_after).await;
            self.record_call("ready", node);
            self.set_state(node, NodeState::Ready, self.pid(node));
            Ok(())
        })
    }

    fn status<'a>(&'a self, node: &'a str) -> Pending<'a, Option<Status>> {
        Box::pin(async move {
            if !self.answers_after.is_zero() {
                tokio::time::sleep(self.answers_after).await;
            }
            lock_mutex(&self.statuses).get(node).cloned()
        })
    }

    fn data(&self, node: &str) -> Result<PathBuf, String> {
        let root = self
            .data
            .as_ref()
            .ok_or("fake nodes have no data directory")?;
        Ok(root.join(node))
    }

    fn change_members<'a>(
        &'a self,
        leader: &'a NodeId,
        change: &'a MemberChange,
    ) -> Pending<'a, Result<(), String>> {
        Box::pin(async move {
            if let Some(answer) = lock_mutex(&self.members_answer).clone() {
                return answer;
            }
            let mut statuses = lock_mutex(&self.statuses);
            let status = statuses
                .get_mut(&**leader)
                .ok_or("the node does not respond")?;
            let members = status
                .members
                .as_mut()
                .ok_or("the node reports no members")?;
            match change {
                MemberChange::Add(node) => {
                    self.record_call("add", node);
                    members.push(node.clone());
                }
                MemberChange::Remove(node) => {
                    self.record_call("remove", node);
                    members.retain(|member| member != node);
                }
            }
            members.sort();
            Ok(())
        })
    }
}

/// Fake clients that are always inside their critical section, so they can be paused immediately.
#[derive(Debug, Default)]
pub(crate) struct FakeClients {
    pub(crate) inside: Mutex<Vec<LockHolder>>,
    held: Mutex<Vec<(u64, LockHolder)>>,
}

impl FakeClients {
    pub(crate) fn paused_clients(&self) -> Vec<LockHolder> {
        let held = lock_mutex(&self.held);
        held.iter().map(|(_, inside)| inside.clone()).collect()
    }
}

impl Clients for FakeClients {
    fn inside(&self) -> Vec<LockHolder> {
        lock_mutex(&self.inside).clone()
    }

    fn hold<'a>(&'a self, token: u64, count: usize) -> Pending<'a, Vec<LockHolder>> {
        Box::pin(async move {
            let mut entering = self.inside();
            entering.truncate(count);
            let held = entering.iter().map(|inside| (token, inside.clone()));
            lock_mutex(&self.held).extend(held);
            if entering.len() < count {
                std::future::pending::<()>().await;
            }
            entering
        })
    }

    fn enough(&self, _: u64) -> Vec<LockHolder> {
        self.paused_clients()
    }

    fn release(&self, token: u64) -> Vec<ClientPause> {
        let mut held = lock_mutex(&self.held);
        let released = held.extract_if(.., |(by, _)| *by == token);
        released
            .map(|(_, inside)| ClientPause {
                inside,
                held_ms: 7,
                kept_from: Some("release".into()),
                kept_ms: 5,
            })
            .collect()
    }

    fn release_all(&self) {
        lock_mutex(&self.held).clear();
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, SocketAddr};
    use std::sync::Arc;

    use super::*;
    use crate::context::{ClusterRoles, FaultContext, FaultTasks};
    use crate::fabric::{Fabric, FabricOptions, LinkSpec};

    pub(crate) const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

    /// `n` running nodes `n1`…, with a real fabric between them; nothing listens behind it.
    pub(crate) async fn fake_context(n: usize) -> (FaultContext, Arc<FakeProcesses>) {
        fake_context_with(n, NOWHERE, |_| ()).await
    }

    pub(crate) fn node_names(n: usize) -> Vec<NodeId> {
        (1..=n).map(|i| NodeId::from(format!("n{i}"))).collect()
    }

    /// Like [`fake_context`], but `change` adjusts the processes, and every link leads to `dial`.
    pub(crate) async fn fake_context_with(
        n: usize,
        dial: SocketAddr,
        change: impl FnOnce(&mut FakeProcesses),
    ) -> (FaultContext, Arc<FakeProcesses>) {
        let nodes = node_names(n);
        let mut fake = FakeProcesses::new(&nodes);
        change(&mut fake);
        let fake = Arc::new(fake);
        let pairs = nodes
            .iter()
            .flat_map(|a| nodes.iter().map(move |b| (a.clone(), b.clone())))
            .filter(|(a, b)| a != b);
        let links = pairs.map(|(from, to)| LinkSpec {
            from,
            to,
            listen: ([127, 0, 0, 1], 0).into(),
            dial,
        });
        let options = FabricOptions {
            is_framed: true,
            ..FabricOptions::default()
        };
        let opening = Fabric::open(options, links.collect(), 1);
        let fabric = opening.await.unwrap();
        let context = FaultContext {
            nodes,
            processes: fake.clone(),
            fabric,
            clients: Arc::new(FakeClients::default()),
            tasks: FaultTasks::default(),
            roles: ClusterRoles::default(),
            members: None,
            recovery: Duration::from_secs(10),
        };
        (context, fake)
    }
}
