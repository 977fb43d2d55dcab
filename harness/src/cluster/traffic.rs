//! Finds the TCP and UDP sockets of nodes that no proxy serves.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use procfs_core::net::TcpState;
use tribunal_nemesis::fabric::Fabric;
use tribunal_results::NodeId;
use tribunal_targets::Router as _;

use super::channels::{ChannelFindings, NodeProcesses, OpenChannels, Suspicion};
use super::socket_tables::{self, InetSocket, OWN_NETWORK};
use super::{Cluster, procfs};

/// Linux assigns the ports from here on to sockets that ask for none, such as those of name lookups.
const EPHEMERAL_PORTS_FROM: u16 = 32_768;

/// The local and the remote address of both ends of connections.
pub(super) type ConnectionEnds = HashSet<(SocketAddr, SocketAddr)>;

pub(super) fn list_ends<'a>(sockets: impl IntoIterator<Item = &'a InetSocket>) -> ConnectionEnds {
    let ends = |it: &InetSocket| [(it.local, it.remote), (it.remote, it.local)];
    sockets.into_iter().flat_map(ends).collect()
}

/// The sockets of this machine at one moment.
pub(super) struct InetTables {
    pub(super) tcp: Vec<InetSocket>,
    udp: Vec<InetSocket>,
}

impl InetTables {
    pub(super) fn read(includes_closed: bool) -> io::Result<Self> {
        Ok(Self {
            udp: socket_tables::read_udp(Path::new(OWN_NETWORK))?,
            tcp: match includes_closed {
                true => socket_tables::read_all_tcp()?,
                false => socket_tables::read_open_tcp()?,
            },
        })
    }

    /// The end of a connection that closed first stays in the table for a minute, but without an owner.
    /// One that is not accepted yet has none either, and may be a proxy's probe of the listener.
    fn list_closed(&self) -> ConnectionEnds {
        let is_open =
            |it: &InetSocket| matches!(it.state, TcpState::SynRecv | TcpState::Established);
        list_ends(self.tcp.iter().filter(|it| it.inode == 0 && !is_open(it)))
    }
}

type OwnedSocket<'a> = (&'a NodeId, &'a InetSocket);

/// The node whose socket receives what is sent to this address.
fn find_receiver<'a>(sockets: &[OwnedSocket<'a>], address: SocketAddr) -> Option<&'a NodeId> {
    let is_wildcard = |local: SocketAddr| {
        local.ip().is_unspecified() && address.ip().is_loopback() && local.port() == address.port()
    };
    let exact = sockets.iter().find(|(_, it)| it.local == address);
    let found = exact.or_else(|| sockets.iter().find(|(_, it)| is_wildcard(it.local)));
    found.map(|(node, _)| *node)
}

pub(super) struct PortInspection<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) fabric: &'a Fabric,
    pub(super) tables: &'a InetTables,
    pub(super) open: &'a OpenChannels,
    /// The nodes whose further ports are known not to be for peers.
    pub(super) built_in: &'a BTreeSet<NodeId>,
}

impl<'a> PortInspection<'a> {
    fn list_owned(&self, sockets: &'a [InetSocket]) -> impl Iterator<Item = OwnedSocket<'a>> {
        (sockets.iter()).filter_map(|it| Some((self.open.owner(it.inode)?, it)))
    }

    /// With `earlier`, also reports the connections that were opened and closed since then.
    pub(super) fn run(&self, earlier: Option<&ConnectionEnds>, findings: &mut ChannelFindings) {
        let (listeners, connections): (Vec<_>, Vec<_>) =
            (self.list_owned(&self.tables.tcp)).partition(|(_, it)| it.state == TcpState::Listen);
        for &(node, socket) in &listeners {
            let proxied = self.cluster.address(node);
            let is_proxied =
                proxied.is_some_and(|it| find_receiver(&[(node, socket)], it).is_some());
            if !is_proxied && !self.built_in.contains(node) {
                let port = socket.local.port();
                let text = format!("{node} also listens on port {port}, which has no proxy");
                findings.add_port(Suspicion::Low, text);
            }
        }
        self.inspect_connections(&listeners, &connections, findings);
        self.inspect_udp(findings);
        if let Some(earlier) = earlier {
            self.inspect_closed(&listeners, earlier, findings);
        }
    }

    fn inspect_connections(
        &self,
        listeners: &[OwnedSocket<'_>],
        connections: &[OwnedSocket<'_>],
        findings: &mut ChannelFindings,
    ) {
        for &(from, socket) in connections {
            let address = socket.remote;
            // A wildcard listener also accepts at the other addresses of this machine.
            let is_accepted = listeners
                .iter()
                .any(|(node, it)| *node == from && it.local.port() == socket.local.port())
                || self.cluster.address(from) == Some(socket.local);
            if is_accepted || socket.state != TcpState::Established {
                continue;
            }
            let other_end = || {
                let mut ends = connections.iter();
                ends.find(|(_, it)| (it.local, it.remote) == (address, socket.local))
            };
            let to = (self.fabric.proxied_node(address))
                .or_else(|| find_receiver(listeners, address))
                .or_else(|| Some(other_end()?.0));
            match to {
                Some(to) if to == from || self.fabric.address(from, to) == Some(address) => {}
                Some(to) => {
                    let text =
                        format!("{from} connects to {to} at {address}, not through its own proxy");
                    findings.bypass.get_or_insert(text);
                }
                None => findings.reaches_host = true,
            }
        }
    }

    /// The kernel keeps no trace of datagrams, so any socket that could exchange them with a peer counts.
    fn inspect_udp(&self, findings: &mut ChannelFindings) {
        let sockets = Vec::from_iter(self.list_owned(&self.tables.udp));
        for &(node, socket) in &sockets {
            let InetSocket { local, remote, .. } = *socket;
            let is_peer_host = || {
                let mut peers = self.cluster.nodes.iter().filter(|it| it.id() != node);
                peers.any(|it| it.spec.listen.ip() == remote.ip())
            };
            let is_anonymous = local.ip().is_unspecified() && local.port() >= EPHEMERAL_PORTS_FROM;
            let suspicion = match find_receiver(&sockets, remote) {
                _ if self.built_in.contains(node) => continue,
                Some(to) if to == node => continue,
                Some(to) => {
                    let text = format!("{node} connects to {to} at {remote} over UDP");
                    findings.bypass.get_or_insert(text);
                    continue;
                }
                // A connected socket talks only to its server, such as one for names or metrics.
                None if remote.port() != 0 && !is_peer_host() => continue,
                None if is_anonymous => Suspicion::Low,
                None => Suspicion::Medium,
            };
            let text = format!(
                "{node} has UDP port {}, which proxies cannot carry",
                local.port()
            );
            findings.add_port(suspicion, text);
        }
    }

    fn inspect_closed(
        &self,
        listeners: &[OwnedSocket<'_>],
        earlier: &ConnectionEnds,
        findings: &mut ChannelFindings,
    ) {
        for &(client, server) in self.tables.list_closed().difference(earlier) {
            if let Some(node) = find_receiver(listeners, server)
                && !(self.cluster.address(node) == Some(server)
                    && self.fabric.has_dialled_from(client.port(), node))
            {
                let text = format!(
                    "connections reach {node} at port {} without a proxy",
                    server.port()
                );
                findings.add_port(Suspicion::High, text);
            }
        }
    }
}

/// How many connections from this network were refused or had no route.
pub(super) fn count_failed_connections(network: &Path) -> io::Result<u64> {
    let text = std::fs::read_to_string(network.join("snmp"))?;
    // Lines of names and lines of values alternate.
    let rows = text.lines().zip(text.lines().skip(1));
    let counters = rows.flat_map(|(names, values)| names.split(' ').zip(values.split(' ')));
    let failures = counters.filter(|(name, _)| ["AttemptFails", "OutNoRoutes"].contains(name));
    Ok(failures.flat_map(|(_, value)| value.parse::<u64>()).sum())
}

impl Cluster {
    pub(super) fn node_processes(&self) -> NodeProcesses {
        let processes = procfs::ProcessSnapshot::capture();
        let running = self.nodes.iter().filter_map(|node| {
            let group = node.status.borrow().pid?;
            Some((node.id().clone(), processes.node_members(group)))
        });
        running.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_that_waits_to_be_accepted_is_not_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let ends = (client.local_addr().unwrap(), client.peer_addr().unwrap());
        let is_closed = || {
            InetTables::read(true)
                .unwrap()
                .list_closed()
                .contains(&ends)
        };
        assert!(!is_closed());
        client.shutdown(std::net::Shutdown::Both).unwrap();
        assert!(is_closed());
    }
}
