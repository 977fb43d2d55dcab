//! Detects connections that bypass the fabric (the proxies that inject network faults). Network
//! faults cannot affect such a connection, so a run that has one ends as a harness error.
//!
//! Only this process (the fabric and probes) and the short commands that it runs may connect to a
//! node's own address. A connection from any other process of the run bypasses the fabric.
//! Detection needs `/proc`, and may miss connections shorter than [`SEARCH_INTERVAL`].

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::sleep;
use tribunal_targets::custom::command::short_command;

use super::{Cluster, procfs};
use crate::program::clock::{RunClock, rest};
use crate::program::lock;

/// The shortest pause between two searches for connections that bypass the fabric.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);

/// Searches periodically for connections that bypass the fabric, until the monitor is dropped.
pub struct BypassMonitor {
    cluster: Arc<Cluster>,
    finding: Arc<Mutex<Option<String>>>,
    task: JoinHandle<()>,
}

impl BypassMonitor {
    pub fn start(cluster: &Arc<Cluster>) -> Self {
        let finding: Arc<Mutex<Option<String>>> = Arc::default();
        let (watched, result) = (Arc::clone(cluster), Arc::clone(&finding));
        let task = tokio::spawn(async move {
            let (clock, mut pause) = (RunClock::start(), SEARCH_INTERVAL);
            loop {
                sleep(pause).await;
                let started_at = clock.now();
                let finding = find_bypass(&watched).await;
                pause = rest(SEARCH_INTERVAL, clock.now() - started_at);
                if let Some(description) = finding {
                    tracing::error!("{description}");
                    lock(&result).replace(description);
                    return;
                }
            }
        });
        Self {
            cluster: Arc::clone(cluster),
            finding,
            task,
        }
    }

    /// Searches one last time, and describes the first bypassing connection, if any.
    pub async fn end(self) -> Option<String> {
        self.task.abort();
        let finding = lock(&self.finding).take();
        match finding {
            Some(finding) => Some(finding),
            None => find_bypass(&self.cluster).await,
        }
    }
}

impl Drop for BypassMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Runs [`Cluster::bypass`] on a blocking thread, since it reads `/proc`.
async fn find_bypass(cluster: &Arc<Cluster>) -> Option<String> {
    let cluster = Arc::clone(cluster);
    let search = tokio::task::spawn_blocking(move || cluster.bypass());
    search.await.ok().flatten()
}

impl Cluster {
    /// Finds a process of this run that is connected to a node directly, and describes the problem
    /// and its fix. Nodes behind a switch cannot be bypassed.
    pub fn bypass(&self) -> Option<String> {
        let reachable = self
            .nodes
            .iter()
            .filter(|candidate| !candidate.location.has_own_network());
        let addresses: Vec<SocketAddr> = reachable.map(|node| node.spec.listen).collect();
        let connections = procfs::connections_to(&addresses);
        let own = procfs::socket_inodes(std::process::id());
        let foreign: Vec<_> = connections
            .into_iter()
            .filter(|(_, inode)| !own.contains(inode))
            .collect();
        if foreign.is_empty() {
            return None;
        }
        let mut others: BTreeSet<u32> = procfs::processes_with_env(&self.marker)
            .into_iter()
            .collect();
        for node in &self.nodes {
            let group = node.status.borrow().pid;
            let family = group.map_or_else(BTreeSet::new, |group| node.process_tree(group));
            others.retain(|pid| !family.contains(pid));
            // A node may connect to itself.
            let to_others = foreign.iter().filter(|(to, _)| *to != node.spec.listen);
            if let Some((pid, to)) = find_connected_process(&family, to_others) {
                return Some(self.describe_bypass(pid, node.id(), to));
            }
        }
        // The remaining processes are clients, except for the commands that the harness runs itself.
        let (name, value) = short_command::MARK;
        for command in procfs::processes_with_env(&format!("{name}={value}")) {
            others.remove(&command);
        }
        let (pid, to) = find_connected_process(&others, foreign.iter())?;
        Some(self.describe_bypass(pid, "a client", to))
    }

    fn describe_bypass(&self, pid: u32, owner: &str, address: SocketAddr) -> String {
        let to = self.nodes.iter().find(|node| node.spec.listen == address);
        format!(
            "process {pid} ({}) of {owner} is connected to {} at {address}, which bypasses the \
             fabric: network faults cannot affect this connection, so the run proves nothing; make \
             nodes use the peer addresses that they are given, or set `fabric: switch`",
            procfs::process_name(pid),
            to.map_or("a node", |node| node.id()),
        )
    }
}

/// The first process that holds one of the connections, with the connection's remote address.
fn find_connected_process<'a>(
    processes: &BTreeSet<u32>,
    connections: impl Iterator<Item = &'a (SocketAddr, u64)> + Clone,
) -> Option<(u32, SocketAddr)> {
    processes.iter().find_map(|&pid| {
        let open = procfs::socket_inodes(pid);
        let hit = connections.clone().find(|(_, inode)| open.contains(inode));
        hit.map(|(to, _)| (pid, *to))
    })
}
