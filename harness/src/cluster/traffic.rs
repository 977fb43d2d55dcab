//! Finds the traffic of nodes that no proxy carries, from the kernel's socket tables.
//!
//! A closed connection stays in those tables for a minute, so even short ones are found. Its owner is
//! no longer known then, so the controller must not probe the nodes while a survey runs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;

use procfs_core::net::TcpState;
use tribunal_nemesis::fabric::Fabric;
use tribunal_results::NodeId;

use super::Cluster;
use super::procfs::{self, TcpSocket};

/// Linux assigns the ports from here on to sockets that ask for none, such as those of name lookups.
const EPHEMERAL_PORTS_FROM: u16 = 32_768;

/// What is known about the use of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PortUse {
    Unused,
    /// It may be for peers, clients or monitoring. The use of a UDP port cannot be seen.
    ByAnyone,
    /// Peers can hardly have another way to the node.
    ByPeers,
}

/// A port of a node that no proxy serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnproxiedPort {
    pub(crate) description: String,
    pub(crate) port_use: PortUse,
}

/// The processes of each running node.
pub(super) type NodeProcesses = Vec<(NodeId, BTreeSet<u32>)>;

/// A Unix socket or a named pipe of a replica.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LocalEndpoint {
    /// Whether other replicas probably use it, even if they also use the network.
    pub(super) is_for_peers: bool,
    pub(super) description: String,
}

/// The TCP sockets of this machine at one moment, and which nodes have them open.
pub(super) struct SocketTable {
    pub(super) sockets: Vec<TcpSocket>,
    owners: HashMap<u64, NodeId>,
}

impl SocketTable {
    pub(super) fn capture(processes: &NodeProcesses) -> Self {
        let mut owners = HashMap::new();
        let mut add_owners = || {
            for (node, pids) in processes {
                let inodes = pids.iter().flat_map(|pid| procfs::socket_inodes(*pid));
                owners.extend(inodes.map(|inode| (inode, node.clone())));
            }
        };
        // A short connection may have an owner only before, or only after its row is read.
        add_owners();
        let sockets = procfs::tcp_socket_table();
        add_owners();
        Self { sockets, owners }
    }

    pub(super) fn owner(&self, inode: u64) -> Option<&NodeId> {
        self.owners.get(&inode)
    }

    /// The addresses at which nodes listen.
    pub(super) fn listeners(&self) -> Listeners<'_> {
        let listening = self
            .sockets
            .iter()
            .filter(|it| it.state == TcpState::Listen);
        Listeners(Vec::from_iter(
            listening.filter_map(|it| Some((it.local, self.owner(it.inode)?))),
        ))
    }
}

pub(super) struct Listeners<'a>(Vec<(SocketAddr, &'a NodeId)>);

impl<'a> Listeners<'a> {
    /// The node that accepts connections to this address.
    pub(super) fn node_at(&self, address: SocketAddr) -> Option<&'a NodeId> {
        let accepts = |listener: &SocketAddr| {
            let is_any = listener.ip().is_unspecified() && address.ip().is_loopback();
            *listener == address || (is_any && listener.port() == address.port())
        };
        let mut listeners = self.0.iter();
        listeners.find_map(|(listener, node)| accepts(listener).then_some(*node))
    }
}

/// The state at the start of a survey.
pub(crate) struct TrafficSurvey {
    connections: BTreeSet<(SocketAddr, SocketAddr)>,
    peer_bytes: BTreeMap<NodeId, u64>,
}

impl Cluster {
    pub(super) fn node_processes(&self) -> NodeProcesses {
        let running = self.nodes.iter().filter_map(|node| {
            let group = node.status.borrow().pid?;
            Some((node.id().clone(), node.process_tree(group)))
        });
        running.collect()
    }

    /// The bytes that each node has exchanged with other nodes through the fabric.
    fn count_peer_bytes(&self, fabric: &Fabric) -> BTreeMap<NodeId, u64> {
        let bytes = |a: &NodeId, b: &NodeId| fabric.counters(a, b).bytes_forwarded;
        let of_node = |node: &NodeId| {
            let peers = self.ids().iter().filter(|peer| *peer != node);
            let total = peers.map(|peer| bytes(node, peer) + bytes(peer, node));
            (node.clone(), total.sum())
        };
        self.ids().iter().map(of_node).collect()
    }

    pub(crate) fn begin_survey(&self, fabric: &Fabric) -> TrafficSurvey {
        let sockets = procfs::tcp_socket_table().into_iter();
        TrafficSurvey {
            connections: sockets
                .flat_map(|it| [(it.local, it.remote), (it.remote, it.local)])
                .collect(),
            peer_bytes: self.count_peer_bytes(fabric),
        }
    }

    /// The most telling port without a proxy, and whether a node is connected to a server outside of
    /// the run.
    pub(crate) fn end_survey(
        &self,
        survey: &TrafficSurvey,
        fabric: &Fabric,
    ) -> (Option<UnproxiedPort>, bool) {
        let table = SocketTable::capture(&self.node_processes());
        let (listeners, peer_bytes) = (table.listeners(), self.count_peer_bytes(fabric));
        let reaches_host = table.sockets.iter().any(|it| {
            (it.state == TcpState::Established && table.owner(it.inode).is_some())
                && listeners
                    .node_at(it.local)
                    .or(listeners.node_at(it.remote))
                    .is_none()
                && fabric.proxied_node(it.remote).is_none()
        });
        let port_use = |node: &NodeId| match peer_bytes.get(node) == survey.peer_bytes.get(node) {
            true if !reaches_host => PortUse::ByPeers,
            _ => PortUse::ByAnyone,
        };
        let is_new = |it: &&TcpSocket| !survey.connections.contains(&(it.local, it.remote));
        // Only the end that closed first stays in the table. The owner of an open one is known.
        let closed = table.sockets.iter().filter(|it| it.inode == 0);
        let ends =
            (closed.filter(is_new)).flat_map(|it| [(it.local, it.remote), (it.remote, it.local)]);
        let connections = ends.filter_map(|(client, server)| {
            let (node, port) = (listeners.node_at(server)?, server.port());
            let is_proxied =
                self.address(node) == Some(server) && fabric.has_dialled_from(client.port(), node);
            (!is_proxied).then(|| UnproxiedPort {
                description: format!("connections reach {node} at port {port} without a proxy"),
                port_use: port_use(node),
            })
        });
        // Nodes that gossip every few seconds have not talked yet.
        let unused = listeners.0.iter().filter(|(address, node)| {
            peer_bytes.get(*node) == Some(&0) && self.address(node) != Some(*address)
        });
        let unused = unused.map(|(address, node)| UnproxiedPort {
            description: format!(
                "{node} also listens on port {}, which has no proxy",
                address.port()
            ),
            port_use: PortUse::Unused,
        });
        let found = connections
            .chain(self.find_udp_port_in(&table))
            .chain(unused);
        (found.min_by_key(|it| Reverse(it.port_use)), reaches_host)
    }

    pub(crate) fn find_udp_port(&self) -> Option<UnproxiedPort> {
        self.find_udp_port_in(&SocketTable::capture(&self.node_processes()))
    }

    fn find_udp_port_in(&self, table: &SocketTable) -> Option<UnproxiedPort> {
        let sockets = procfs::udp_listeners().into_iter();
        let sockets =
            Vec::from_iter(sockets.filter_map(|(at, inode)| Some((at, table.owner(inode)?))));
        let is_chosen = |(address, node): &&(SocketAddr, &NodeId)| {
            let is_alike =
                |(at, other): &(SocketAddr, &NodeId)| at.port() == address.port() && other != node;
            address.port() < EPHEMERAL_PORTS_FROM || sockets.iter().any(is_alike)
        };
        let ports = sockets
            .iter()
            .filter(is_chosen)
            .map(|(address, node)| UnproxiedPort {
                description: format!(
                    "{node} listens on UDP port {}, which proxies cannot carry",
                    address.port()
                ),
                port_use: match self.address(node) == Some(*address) {
                    true => PortUse::ByPeers,
                    false => PortUse::ByAnyone,
                },
            });
        ports.min_by_key(|it| Reverse(it.port_use))
    }
}
