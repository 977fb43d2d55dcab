//! Inspects the side channels of a cluster, and keeps what it has found. All methods read `/proc`, and block.
//!
//! *Side channels* are the sockets and pipes through which nodes could bypass the fabric. A run with
//! faults of links inspects them from the start of its nodes, and whenever a new one appears. Their
//! existence counts, not their use, and so does a process or a table that cannot be read.
//! `harness/src/run/network/rules.rs` acts on the ports among them.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;
use std::sync::Arc;

use tribunal_nemesis::Processes as _;
use tribunal_nemesis::fabric::Fabric;
use tribunal_results::NodeId;

use super::Cluster;
use super::channels::{ChannelFindings, NodeProcesses, OpenChannels, Suspicion};
use super::socket_tables::{self, OWN_NETWORK, in_network};
use super::traffic::{
    ConnectionEnds, InetTables, PortInspection, count_failed_connections, list_ends,
};
use super::{socket_tables::UnixRole, unix_sockets::UnixInspector};
use crate::suite::plan::Plan;

pub(super) struct ChannelInspector {
    cluster: Arc<Cluster>,
    fabric: Arc<Fabric>,
    peers: Vec<NodeId>,
    built_in: BTreeSet<NodeId>,
    inherited: OpenChannels,
    processes: NodeProcesses,
    unix: UnixInspector,
    /// The sockets that could receive from anyone, at the last call of `has_new_receiver`.
    receivers: HashSet<u64>,
    /// The connections on each link from a node that has completed, when it had just done so.
    final_counts: BTreeMap<(NodeId, NodeId), u64>,
    /// The connections that are older than the current period without probes.
    earlier: Option<ConnectionEnds>,
    /// The failed connections on the switch before the load of a baseline.
    startup_failures: Option<u64>,
    pub(super) findings: ChannelFindings,
}

impl ChannelInspector {
    /// Must be called before the nodes start. `None` if no two of them could talk.
    pub(super) fn new(cluster: &Arc<Cluster>, plan: &Plan) -> Option<Self> {
        let peers = plan.list_peers();
        let fabric = cluster.context.fabric.clone().filter(|_| peers.len() > 1)?;
        Some(Self {
            unix: UnixInspector::new(peers.clone(), &fabric),
            cluster: Arc::clone(cluster),
            fabric,
            built_in: peers
                .iter()
                .filter(|it| plan.shape().group_of(it).is_ready_made)
                .cloned()
                .collect(),
            peers,
            inherited: OpenChannels::of_controller(),
            processes: Vec::new(),
            receivers: HashSet::new(),
            final_counts: BTreeMap::new(),
            earlier: None,
            startup_failures: None,
            findings: ChannelFindings::default(),
        })
    }

    pub(super) fn has_shared_network(&self) -> bool {
        self.fabric.has_shared_network()
    }

    /// Whether anyone has opened a listener or a datagram socket since the last call. This costs far less
    /// than an inspection, which also reports the tables that cannot be read.
    pub(super) fn has_new_receiver(&mut self) -> bool {
        let mut receivers = HashSet::new();
        if self.has_shared_network() {
            let network = Path::new(OWN_NETWORK);
            let tables = [
                socket_tables::read_listeners(network),
                socket_tables::read_udp(network),
            ];
            receivers.extend(tables.iter().flatten().flatten().map(|it| it.inode));
        }
        for socket in self.unix.read_sockets().iter().flatten() {
            receivers.extend((socket.role != UnixRole::Connection).then_some(socket.inode));
        }
        let has_new = !receivers.is_subset(&self.receivers);
        self.receivers = receivers;
        has_new
    }

    pub(super) fn inspect(&mut self) {
        self.processes = self.cluster.node_processes();
        self.processes.retain(|(node, _)| self.peers.contains(node));
        self.inspect_with(true, None);
    }

    /// Leaves out pipes, and the processes that are newer than the last inspection.
    pub(super) fn inspect_quickly(&mut self) {
        self.inspect_with(false, None);
    }

    /// With `earlier`, also reports the connections that were opened and closed since then.
    fn inspect_with(&mut self, lists_pipes: bool, earlier: Option<&ConnectionEnds>) {
        let update = |open: &mut OpenChannels| open.update(&self.processes, &self.inherited);
        let mut open = OpenChannels {
            lists_pipes,
            ..OpenChannels::default()
        };
        update(&mut open);
        open.lists_pipes = false;
        if self.has_shared_network() {
            let tables = InetTables::read(earlier.is_some());
            // A short connection may have an owner only before, or only after its row is read.
            update(&mut open);
            match &tables {
                Ok(tables) => PortInspection {
                    cluster: &self.cluster,
                    fabric: &self.fabric,
                    tables,
                    open: &open,
                    built_in: &self.built_in,
                }
                .run(earlier, &mut self.findings),
                Err(error) => {
                    let text = format!("the ports of the nodes cannot be listed ({error})");
                    self.findings.add_port(Suspicion::Medium, text);
                }
            }
            for (_, text) in &open.hidden {
                self.findings.add_port(Suspicion::Low, text.clone());
            }
        }
        self.unix.inspect(&mut open, update, &mut self.findings);
    }

    /// Finds a link that is still in use although its node has completed, as when a set-up step has
    /// passed on the addresses that it was given.
    pub(super) fn inspect_inherited_links(&mut self) {
        if !self.has_shared_network() {
            return;
        }
        let (cluster, counts) = (&self.cluster, &mut self.final_counts);
        counts.retain(|(from, _), _| cluster.has_completed(from));
        for from in cluster.ids().iter().filter(|it| cluster.has_completed(it)) {
            for to in cluster.ids() {
                let opened = self.fabric.counters(from, to).opened;
                // The last connection of the node itself may be counted after its exit.
                if opened > 1 + *counts.entry((from.clone(), to.clone())).or_insert(opened) {
                    let text = format!(
                        "{to} is reached at the address of a proxy that {from} has passed on"
                    );
                    self.findings.bypass.get_or_insert(text);
                }
            }
        }
    }

    /// From now on, even the shortest connection without a proxy is found, but not who has opened it.
    pub(super) fn watch_closed_connections(&mut self) {
        self.earlier = InetTables::read(true).ok().map(|it| list_ends(&it.tcp));
    }

    fn count_failed_connections(&self) -> u64 {
        let homes = self.peers.iter().filter_map(|node| self.fabric.home(node));
        homes
            .flat_map(|home| in_network(home, count_failed_connections))
            .sum()
    }

    pub(super) fn begin_baseline(&mut self) {
        self.watch_closed_connections();
        self.startup_failures = Some(self.count_failed_connections());
        // An attempt on the switch shows whether the nodes need what they reach only at their start.
        self.findings.reaches_host = false;
    }

    /// Adds what shows only at the end of a recording.
    pub(super) fn finish(&mut self) {
        if let Some(earlier) = self.earlier.take() {
            self.inspect_with(false, Some(&earlier));
        }
        let is_peer = |node: &NodeId| self.peers.contains(node);
        let links = self.fabric.used_links();
        let has_traffic =
            (links.iter()).any(|it| it.from != it.to && is_peer(&it.from) && is_peer(&it.to));
        // Peers that talk also fail to connect while one of them starts, or has a fault.
        let excused = if has_traffic {
            self.startup_failures
        } else {
            Some(0)
        };
        if let Some(excused) = excused.filter(|_| !self.has_shared_network()) {
            self.findings.reaches_host = self.count_failed_connections() > excused;
        }
        self.findings.has_peer_traffic = has_traffic;
    }
}
