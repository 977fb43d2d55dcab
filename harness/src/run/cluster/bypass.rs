//! Detects connections that bypass the fabric: no fault reaches them, so the run is a harness
//! error.
//!
//! Only this process (the fabric, and probes) and the commands that it starts ([errands](errand))
//! may connect to a node's own address. A connection from another process of the run bypasses the
//! fabric. Without `/proc` nothing is found, and a connection that is shorter than [`EVERY`] may be
//! missed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::sleep;
use tribunal_targets::command::errand;

use super::{Cluster, procfs};
use crate::program::clock::{RunClock, rest};
use crate::program::lock;

/// The shortest pause between two searches.
const EVERY: Duration = Duration::from_millis(250);

/// Searches for such connections until it is dropped.
pub struct BypassMonitor {
    cluster: Arc<Cluster>,
    found: Arc<Mutex<Option<String>>>,
    task: JoinHandle<()>,
}

impl BypassMonitor {
    pub fn start(cluster: &Arc<Cluster>) -> Self {
        let found: Arc<Mutex<Option<String>>> = Arc::default();
        let (searched, result) = (Arc::clone(cluster), Arc::clone(&found));
        let task = tokio::spawn(async move {
            let (clock, mut pause) = (RunClock::start(), EVERY);
            loop {
                sleep(pause).await;
                let begun = clock.now();
                let found = search(&searched).await;
                pause = rest(EVERY, clock.now() - begun);
                if let Some(what) = found {
                    tracing::error!("{what}");
                    lock(&result).replace(what);
                    return;
                }
            }
        });
        Self {
            cluster: Arc::clone(cluster),
            found,
            task,
        }
    }

    /// Searches once more; describes the first connection that was found.
    pub async fn end(self) -> Option<String> {
        self.task.abort();
        let found = lock(&self.found).take();
        match found {
            Some(found) => Some(found),
            None => search(&self.cluster).await,
        }
    }
}

impl Drop for BypassMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Searches on a thread that may block.
async fn search(cluster: &Arc<Cluster>) -> Option<String> {
    let cluster = Arc::clone(cluster);
    let search = tokio::task::spawn_blocking(move || cluster.bypass());
    search.await.ok().flatten()
}

impl Cluster {
    /// Searches for a process of this run that is connected to a node, but not through the fabric.
    /// Describes it, and what to do. Nodes behind a switch cannot be reached in another way.
    pub fn bypass(&self) -> Option<String> {
        let reachable = self.nodes.iter().filter(|it| !it.place.has_own_network());
        let addresses: Vec<SocketAddr> = reachable.map(|node| node.spec.listen).collect();
        let connections = procfs::connections_to(&addresses);
        let own = procfs::sockets(std::process::id());
        let foreign: Vec<_> = connections
            .into_iter()
            .filter(|(_, inode)| !own.contains(inode))
            .collect();
        if foreign.is_empty() {
            return None;
        }
        let mut others: BTreeSet<u32> = procfs::marked(&self.marker).into_iter().collect();
        for node in &self.nodes {
            let group = node.now.borrow().pid;
            let family = group.map_or_else(BTreeSet::new, |group| node.family(group));
            others.retain(|pid| !family.contains(pid));
            // A node may connect to itself.
            let to_others = foreign.iter().filter(|(to, _)| *to != node.spec.listen);
            if let Some((pid, to)) = connected(&family, to_others) {
                return Some(self.describe(pid, node.id(), to));
            }
        }
        let (name, value) = errand::MARK;
        for errand in procfs::marked(&format!("{name}={value}")) {
            others.remove(&errand);
        }
        let (pid, to) = connected(&others, foreign.iter())?;
        Some(self.describe(pid, "a client", to))
    }

    fn describe(&self, pid: u32, whose: &str, address: SocketAddr) -> String {
        let to = self.nodes.iter().find(|node| node.spec.listen == address);
        format!(
            "process {pid} ({}) of {whose} is connected to {} at {address}, which bypasses the \
             fabric: no network fault reaches it, so this run proves nothing; make nodes use the \
             address that they are given of each peer, or set `fabric: switch`",
            procfs::name(pid),
            to.map_or("a node", |node| node.id()),
        )
    }
}

/// The first process that has one of the connections open, and the address to which it leads.
fn connected<'a>(
    processes: &BTreeSet<u32>,
    connections: impl Iterator<Item = &'a (SocketAddr, u64)> + Clone,
) -> Option<(u32, SocketAddr)> {
    processes.iter().find_map(|&pid| {
        let open = procfs::sockets(pid);
        let hit = connections.clone().find(|(_, inode)| open.contains(inode));
        hit.map(|(to, _)| (pid, *to))
    })
}
