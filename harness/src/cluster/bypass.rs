//! Detects connections that bypass the fabric (the proxies that inject network faults). Network
//! faults cannot affect such a connection, so a run that has one ends as a harness error.
//!
//! Only this process (the fabric and probes) and the short commands that it runs may connect to a
//! node's own address. If the run has faults of links, nodes must also reach each other by their own
//! links alone, which `inspector` checks.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tribunal_targets::target::short_command;

use super::channels::ChannelFindings;
use super::inspector::ChannelInspector;
use super::spawn::SPAWNER_NAME;
use super::{Cluster, procfs};
use crate::program::lock;
use crate::suite::plan::Plan;

/// The shortest pause between two searches for connections that bypass the fabric.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);
/// A search reads all sockets of the machine, including those of other runs. So that it takes only
/// a small share of a processor, the pause grows with its duration.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The pauses between checks for new sockets are shorter, since a socket may exist only during one fault.
const CHECK_PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
const CHECK_PAUSE_FACTOR: u32 = 30;
/// The shortest pause during a close look at a baseline.
const CLOSE_SEARCH_INTERVAL: Duration = Duration::from_millis(20);
/// Every run with faults of links pays for this, so it covers only frequent connections such as heartbeats.
const IDLE_WATCH: Duration = Duration::from_millis(300);

/// The state of the searches of one run.
struct BypassSearch {
    cluster: Arc<Cluster>,
    inspector: Option<Mutex<ChannelInspector>>,
    has_link_faults: bool,
    /// The first result of [`Cluster::bypass`].
    finding: Mutex<Option<String>>,
}

/// Searches periodically for connections that bypass the fabric, until the monitor is dropped.
pub struct BypassMonitor {
    search: Arc<BypassSearch>,
    tasks: Mutex<JoinSet<()>>,
}

impl BypassMonitor {
    /// With a plan, also inspects the side channels of its nodes, which must not have started yet.
    pub(crate) fn new(cluster: &Arc<Cluster>, plan: Option<&Plan>) -> Self {
        let search = BypassSearch {
            cluster: Arc::clone(cluster),
            inspector: plan
                .and_then(|it| ChannelInspector::new(cluster, it))
                .map(Mutex::new),
            has_link_faults: plan.is_some_and(Plan::breaks_peer_links),
            finding: Mutex::default(),
        };
        Self {
            search: Arc::new(search),
            tasks: Mutex::default(),
        }
    }

    pub(crate) fn start_searches(&self) {
        let search = Arc::clone(&self.search);
        lock(&self.tasks).spawn(async move {
            let mut pause = SEARCH_INTERVAL;
            while lock(&search.finding).is_none() {
                sleep(pause).await;
                let started_at = Instant::now();
                search.search_everything().await;
                pause = (PAUSE_FACTOR * started_at.elapsed()).clamp(SEARCH_INTERVAL, PAUSE_MAX);
            }
        });
        let search = Arc::clone(&self.search);
        lock(&self.tasks).spawn(async move {
            let check = |inspector: &mut ChannelInspector| {
                let started_at = Instant::now();
                if inspector.has_new_receiver() {
                    inspector.inspect();
                }
                started_at.elapsed()
            };
            while let Some(cost) = search.inspect_links(check).await {
                sleep((CHECK_PAUSE_FACTOR * cost).clamp(CHECK_PAUSES[0], CHECK_PAUSES[1])).await;
            }
        });
    }

    /// Inspects the nodes now, and says why they should use the switch, if they should and can.
    pub(crate) async fn find_reason_for_switch(&self) -> Option<String> {
        let find = |inspector: &mut ChannelInspector| {
            inspector.inspect();
            let findings = &inspector.findings;
            findings
                .reason_for_switch()
                .filter(|_| !findings.reaches_host)
                .cloned()
        };
        self.search.with_inspector(find).await?
    }

    /// Counts all later connections that reach a node without a proxy. So the controller must not probe the
    /// nodes any more.
    pub(crate) async fn begin_baseline(&self) {
        (self.search.inspect_links(ChannelInspector::begin_baseline)).await;
    }

    /// Looks for short connections without a proxy that the nodes began to open only after the baseline.
    /// The controller must not probe the nodes any more.
    pub(crate) async fn watch_idle_nodes(&self) {
        let watch = |it: &mut ChannelInspector| {
            it.has_shared_network()
                .then(|| it.watch_closed_connections())
        };
        if self.search.inspect_links(watch).await.flatten().is_some() {
            sleep(IDLE_WATCH).await;
        }
    }

    /// Searches the links between nodes far more often, so as to see short connections. Never returns.
    pub(crate) async fn search_closely(&self) {
        let inspect = ChannelInspector::inspect_quickly;
        self.search.inspect_links(ChannelInspector::inspect).await;
        while self.search.inspect_links(inspect).await.is_some() {
            sleep(CLOSE_SEARCH_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// Counts the connections of the set-up steps that have completed, so that later ones are noticed. On a
    /// busy machine, the next periodic search may come only after the load.
    pub(crate) async fn count_setup_connections(&self) {
        (self
            .search
            .inspect_links(ChannelInspector::inspect_inherited_links))
        .await;
    }

    /// Searches now, and returns all findings so far.
    pub(crate) async fn collect_findings(&self) -> ChannelFindings {
        self.search.search_everything().await;
        let finish = |inspector: &mut ChannelInspector| {
            inspector.finish();
            inspector.findings.clone()
        };
        let mut findings = self.search.inspect_links(finish).await.unwrap_or_default();
        findings.bypass = lock(&self.search.finding).clone().or(findings.bypass);
        findings
    }

    /// Searches one last time, and describes the problem and its fix, if there is one.
    pub async fn end(self) -> Option<String> {
        let findings = self.collect_findings().await;
        (findings.local_bypass.or(findings.bypass)).map(|finding| explain_bypass(&finding))
    }
}

pub(crate) fn explain_bypass(finding: &str) -> String {
    format!(
        "{finding}: network faults cannot affect this traffic, so the run proves nothing; nodes must \
         use the peer addresses that they are given, or with `fabric: switch` any port of those hosts"
    )
}

impl BypassSearch {
    /// Runs `work` on a blocking thread, since it reads `/proc`.
    async fn with_inspector<T: Send + 'static>(
        self: &Arc<Self>,
        work: fn(&mut ChannelInspector) -> T,
    ) -> Option<T> {
        let search = Arc::clone(self);
        let work = move || Some(work(&mut lock(search.inspector.as_ref()?)));
        tokio::task::spawn_blocking(work)
            .await
            .unwrap_or_else(|error| {
                lock(&self.finding).get_or_insert(format!("cannot inspect the nodes ({error})"));
                None
            })
    }

    /// Side channels affect the verdict only if the run has faults of links.
    async fn inspect_links<T: Send + 'static>(
        self: &Arc<Self>,
        work: fn(&mut ChannelInspector) -> T,
    ) -> Option<T> {
        self.has_link_faults
            .then(|| self.with_inspector(work))?
            .await
    }

    async fn search_everything(self: &Arc<Self>) {
        let cluster = Arc::clone(&self.cluster);
        if let Ok(Some(finding)) = tokio::task::spawn_blocking(move || cluster.bypass()).await {
            lock(&self.finding).get_or_insert(finding);
        }
        let inspect = |inspector: &mut ChannelInspector| {
            inspector.inspect();
            inspector.inspect_inherited_links();
        };
        self.inspect_links(inspect).await;
    }
}

impl Cluster {
    /// Finds a process of this run that is connected to a node directly, and describes that
    /// connection. Nodes with their own networks cannot be bypassed.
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
            let family = group.map_or_else(BTreeSet::new, procfs::node_members);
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
    // A child that is still starting has copies of the proxies' own connections.
    let mut started = processes
        .iter()
        .filter(|pid| procfs::process_name(**pid) != SPAWNER_NAME);
    started.find_map(|&pid| {
        let open = procfs::socket_inodes(pid);
        let hit = connections.clone().find(|(_, inode)| open.contains(inode));
        hit.map(|(to, _)| (pid, *to))
    })
}
