//! Detects connections that bypass the fabric (the proxies that inject network faults). Network
//! faults cannot affect such a connection, so a run that has one ends as a harness error.
//!
//! Only this process (the fabric and probes) and the short commands that it runs may connect to a
//! node's own address. If the run has faults of links, nodes must also reach each other by their own
//! links alone. Detection needs `/proc`, and may miss short connections; `traffic` finds those.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use procfs_core::net::TcpState;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tribunal_nemesis::Processes as _;
use tribunal_nemesis::fabric::{Fabric, FabricKind};
use tribunal_results::NodeId;
use tribunal_targets::Router as _;
use tribunal_targets::custom::command::short_command;

use super::traffic::{LocalEndpoint, NodeProcesses, SocketTable};
use super::{Cluster, procfs};
use crate::program::clock::RunClock;
use crate::program::lock;

/// The shortest pause between two searches for connections that bypass the fabric.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);
/// A search reads all sockets of the machine, including the closed ones of other runs. So that it takes only
/// a small share of a processor, the pause grows with its duration.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The shortest pause during a close look at a baseline.
const CLOSE_SEARCH_INTERVAL: Duration = Duration::from_millis(20);

/// The state of the searches of one run.
struct BypassSearch {
    cluster: Arc<Cluster>,
    /// The fabric, if the run has faults of links.
    faulty_links: Option<Arc<Fabric>>,
    /// The connections on each link from a node that has completed, when it had just done so.
    final_counts: Mutex<BTreeMap<(NodeId, NodeId), u64>>,
    finding: Mutex<Option<String>>,
    /// Whether nodes were seen to talk in a way that the switch cannot carry either.
    is_beyond_switch: AtomicBool,
    /// The most suspicious one so far. A restart of its node would erase the traces of its use.
    endpoint: Mutex<Option<LocalEndpoint>>,
}

/// Searches periodically for connections that bypass the fabric, until the monitor is dropped.
pub struct BypassMonitor {
    search: Arc<BypassSearch>,
    task: JoinHandle<()>,
}

impl BypassMonitor {
    pub fn start(cluster: &Arc<Cluster>) -> Self {
        Self::start_with(cluster, false)
    }

    pub(crate) fn start_with(cluster: &Arc<Cluster>, has_link_faults: bool) -> Self {
        let fabric = cluster.context.fabric.clone();
        let search = Arc::new(BypassSearch {
            cluster: Arc::clone(cluster),
            faulty_links: fabric.filter(|_| has_link_faults),
            final_counts: Mutex::default(),
            finding: Mutex::default(),
            is_beyond_switch: AtomicBool::default(),
            endpoint: Mutex::default(),
        });
        let periodic = Arc::clone(&search);
        let task = tokio::spawn(async move {
            let (clock, mut pause) = (RunClock::start(), SEARCH_INTERVAL);
            while lock(&periodic.finding).is_none() {
                sleep(pause).await;
                let started_at = clock.now();
                periodic.run(BypassSearch::find_any).await;
                let cost = Duration::from_nanos(clock.now() - started_at);
                pause = (PAUSE_FACTOR * cost).clamp(SEARCH_INTERVAL, PAUSE_MAX);
            }
        });
        Self { search, task }
    }

    /// Searches the links between nodes far more often, so as to see short connections. Never returns.
    pub(crate) async fn search_closely(&self) {
        let processes = Arc::new(self.search.cluster.node_processes());
        while self.search.faulty_links.is_some() && lock(&self.search.finding).is_none() {
            let processes = Arc::clone(&processes);
            let find = move |search: &BypassSearch| search.find_between_nodes(&processes);
            self.search.run(find).await;
            sleep(CLOSE_SEARCH_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// Counts the connections of the set-up steps that have completed, so that later ones are noticed. On a
    /// busy machine, the next periodic search may come only after the load.
    pub(crate) async fn count_setup_connections(&self) {
        self.search.run(BypassSearch::find_inherited_link).await;
    }

    /// Searches now, and describes the first bypassing connection so far.
    async fn search(&self) -> Option<String> {
        self.search.run(BypassSearch::find_any).await;
        lock(&self.search.finding).clone()
    }

    /// Like [`search`](Self::search), for a connection that the switch would carry.
    pub(crate) async fn search_for_switch(&self) -> Option<String> {
        let finding = self.search().await;
        finding.filter(|_| !self.search.is_beyond_switch.load(Ordering::Relaxed))
    }

    /// Describes a way other than the network in which replicas may have talked until the last search.
    pub(crate) fn describe_local_endpoint(&self, are_links_idle: bool) -> Option<String> {
        let endpoint = lock(&self.search.endpoint).clone();
        let endpoint = endpoint.filter(|it| it.is_for_peers || are_links_idle);
        #[cfg(target_os = "linux")]
        if endpoint.is_none() && are_links_idle {
            return super::unix_sockets::find_hidden_replica(&self.search.cluster.node_processes());
        }
        endpoint.map(|it| it.description)
    }

    /// Searches one last time, and describes the problem and its fix, if there is one.
    pub async fn end(self) -> Option<String> {
        self.search().await.map(|finding| explain_bypass(&finding))
    }
}

impl Drop for BypassMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(crate) fn explain_bypass(finding: &str) -> String {
    format!(
        "{finding}: network faults cannot affect this traffic, so the run proves nothing; nodes must \
         use the peer addresses that they are given, or with `fabric: switch` any port of those hosts"
    )
}

impl BypassSearch {
    /// Runs `find` on a blocking thread, since it reads `/proc`, and keeps the first finding.
    async fn run(self: &Arc<Self>, find: impl FnOnce(&Self) -> Option<String> + Send + 'static) {
        let search = Arc::clone(self);
        if lock(&self.finding).is_none()
            && let Ok(Some(finding)) = tokio::task::spawn_blocking(move || find(&search)).await
        {
            tracing::error!("{finding}");
            lock(&self.finding).get_or_insert(finding);
        }
    }

    fn find_any(&self) -> Option<String> {
        self.cluster.bypass().or_else(|| {
            self.faulty_links.as_ref()?;
            let processes = self.cluster.node_processes();
            #[cfg(target_os = "linux")]
            {
                let found = super::unix_sockets::find_local_endpoint(&processes);
                let mut endpoint = lock(&self.endpoint);
                *endpoint = found.max(endpoint.take());
            }
            self.find_between_nodes(&processes)
        })
    }

    fn faulty_proxies(&self) -> Option<&Fabric> {
        (self.faulty_links.as_deref()).filter(|it| it.kind() == FabricKind::Proxy)
    }

    /// Finds a connection from one node to another that does not use the link between the two.
    fn find_between_nodes(&self, processes: &NodeProcesses) -> Option<String> {
        #[cfg(target_os = "linux")]
        if let Some(connection) = super::unix_sockets::find_unix_connection(processes) {
            self.is_beyond_switch.store(true, Ordering::Relaxed);
            return Some(connection);
        }
        let fabric = self.faulty_proxies()?;
        let table = SocketTable::capture(processes);
        let listeners = table.listeners();
        let mut open = table
            .sockets
            .iter()
            .filter(|it| it.state == TcpState::Established);
        let found = open.find_map(|socket| {
            let (from, address) = (table.owner(socket.inode)?, socket.remote);
            let to = (listeners.node_at(address)).or_else(|| fabric.proxied_node(address))?;
            (from != to && fabric.address(from, to) != Some(address))
                .then(|| format!("{from} connects to {to} at {address}, not through its own proxy"))
        });
        found.or_else(|| self.find_inherited_link())
    }

    /// Finds a link that is still in use although its node has completed, as when a set-up step has
    /// passed on the addresses that it was given.
    fn find_inherited_link(&self) -> Option<String> {
        let fabric = self.faulty_proxies()?;
        let (nodes, mut counts) = (self.cluster.ids(), lock(&self.final_counts));
        counts.retain(|(from, _), _| self.cluster.has_completed(from));
        let completed = nodes.iter().filter(|node| self.cluster.has_completed(node));
        let mut links = completed.flat_map(|from| nodes.iter().map(move |to| (from, to)));
        let (from, to) = links.find(|(from, to)| {
            let opened = fabric.counters(from, to).opened;
            // The last connection of the node itself may be counted after its exit.
            opened
                > 1 + *counts
                    .entry(((*from).clone(), (*to).clone()))
                    .or_insert(opened)
        })?;
        Some(format!(
            "{to} is reached at the address of a proxy that {from} has passed on"
        ))
    }
}

impl Cluster {
    /// Finds a process of this run that is connected to a node directly, and describes that
    /// connection. Nodes behind a switch cannot be bypassed.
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
        let mut others = procfs::processes_with_env(&self.marker);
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
            "process {pid} ({}) of {owner} is connected to {} at {address}, which bypasses the proxies",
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
