//! The mirrors that exist, and the links between their hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use socket2::Type;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tribunal_results::NodeId;

use super::hosts::Host;
use crate::fabric::links::link::{DirectedLink, Link, Transport};
use crate::fabric::proxy::gate::NodeGates;
use crate::lock_mutex;

/// The mirrors of closed ephemeral ports are removed when the table has doubled, and is at least this large.
const SWEEP_SIZE_MIN: usize = 64;
/// Further problems would only repeat these.
const PROBLEMS_MAX: usize = 4;

/// The local address of a socket, in one address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SocketName {
    pub(super) transport: Transport,
    pub(super) address: SocketAddr,
}

impl SocketName {
    pub(super) fn is_wildcard(self) -> bool {
        self.address.ip().is_unspecified()
    }

    /// Whether a socket with this name gets everything that is sent to `other`.
    pub(super) fn covers(self, other: Self) -> bool {
        self.transport == other.transport
            && self.address.port() == other.address.port()
            && self.address.is_ipv4() == other.address.is_ipv4()
            && (self.is_wildcard() || self.address.ip() == other.address.ip())
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.covers(other) || other.covers(self)
    }
}

impl fmt::Display for SocketName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.transport {
            Transport::Tcp => write!(formatter, "{}", self.address),
            Transport::Udp => write!(formatter, "{} (UDP)", self.address),
        }
    }
}

#[derive(Debug)]
pub(super) struct DatagramSocket {
    pub(super) socket: UdpSocket,
    pub(super) has_received: AtomicBool,
}

#[derive(Debug)]
pub(super) enum Carrier {
    Connections(Arc<NodeGates>),
    Datagrams(Arc<DatagramSocket>),
}

/// A socket on one host that stands for a socket of another host, its owner. Dropping this closes it soon.
#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) name: SocketName,
    pub(super) host: Arc<Host>,
    pub(super) owner: Arc<Host>,
    /// Whether the owner's kernel has chosen the port, so that nobody expects it to return.
    pub(super) is_ephemeral: bool,
    pub(super) carrier: Carrier,
    /// Tells the mirror's tasks to close the socket. They drop their receivers when they have.
    pub(super) retired: watch::Sender<bool>,
}

impl Mirror {
    pub(super) fn was_used(&self) -> bool {
        match &self.carrier {
            Carrier::Connections(gates) => !lock_mutex(&gates.source_ports).is_empty(),
            Carrier::Datagrams(datagrams) => datagrams.has_received.load(Ordering::Relaxed),
        }
    }

    /// Whether the owner still has the port.
    pub(super) fn is_held(&self) -> bool {
        match &self.carrier {
            Carrier::Connections(gates) => {
                gates.probe();
                !gates.is_refusing()
            }
            Carrier::Datagrams(_) => {
                let address = self.name.address;
                let socket = self.owner.address(address).new_socket(Type::DGRAM);
                socket
                    .and_then(|socket| socket.bind(&address.into()))
                    .is_err()
            }
        }
    }

    /// Returns once the address is free. Established connections go on.
    pub(super) async fn close(self) {
        drop(self.carrier);
        self.retired.send_replace(true);
        self.retired.closed().await;
    }
}

#[derive(Debug, Default)]
pub(super) struct MirrorTable {
    by_port: BTreeMap<u16, Vec<Mirror>>,
    ports_after_sweep: usize,
}

impl MirrorTable {
    pub(super) fn all(&self) -> impl Iterator<Item = &Mirror> {
        self.by_port.values().flatten()
    }

    /// The mirrors, on any host, that would be in the way of a socket with this name.
    pub(super) fn overlapping(&self, name: SocketName) -> impl Iterator<Item = &Mirror> {
        let at_port = self.by_port.get(&name.address.port()).into_iter().flatten();
        at_port.filter(move |mirror| mirror.name.overlaps(name))
    }

    /// The mirror on `host` that stands for the socket `name` of `owner`.
    pub(super) fn find(&self, host: &Host, owner: &Host, name: SocketName) -> Option<&Mirror> {
        self.overlapping(name).find(|mirror| {
            mirror.host.name == host.name
                && mirror.owner.name == owner.name
                && mirror.name.covers(name)
        })
    }

    pub(super) fn insert(&mut self, mirror: Mirror) {
        // Some programs open a new socket for each request.
        if self.by_port.len() >= SWEEP_SIZE_MIN.max(2 * self.ports_after_sweep) {
            self.by_port.retain(|port, mirrors| {
                let is_new = *port == mirror.name.address.port();
                mirrors.retain(|old| is_new || !old.is_ephemeral || old.is_held());
                !mirrors.is_empty()
            });
            self.ports_after_sweep = self.by_port.len();
        }
        let port = mirror.name.address.port();
        self.by_port.entry(port).or_default().push(mirror);
    }

    pub(super) fn take(&mut self, port: u16, is_selected: impl Fn(&Mirror) -> bool) -> Vec<Mirror> {
        let mirrors = self.by_port.get_mut(&port).into_iter();
        mirrors
            .flat_map(|mirrors| mirrors.extract_if(.., |mirror| is_selected(mirror)))
            .collect()
    }
}

/// What the mirrors of one fabric share.
#[derive(Debug)]
pub(super) struct SharedMirrors {
    pub(super) table: Mutex<MirrorTable>,
    pub(super) links: BTreeMap<DirectedLink, Arc<Link>>,
    pub(super) stop: watch::Sender<bool>,
    pub(super) tasks: Mutex<JoinSet<()>>,
    pub(super) problems: Mutex<BTreeSet<String>>,
}

impl SharedMirrors {
    /// # Panics
    /// If both are the same host.
    pub(super) fn link(&self, from: &Host, to: &Host) -> Arc<Link> {
        Arc::clone(&self.links[&(NodeId::clone(&from.name), NodeId::clone(&to.name))])
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = lock_mutex(&self.tasks);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }

    /// Notes that the nodes cannot reach each other as they would on one machine.
    pub(super) fn report_problem(&self, problem: String) {
        let mut problems = lock_mutex(&self.problems);
        if problems.len() < PROBLEMS_MAX && problems.insert(problem.clone()) {
            tracing::error!("{problem}");
        }
    }

    pub(super) fn report_collision(
        &self,
        name: SocketName,
        owner: &Host,
        host: &Host,
        error: &std::io::Error,
    ) {
        let (owner, host) = (&owner.name, &host.name);
        self.report_problem(format!(
            "{name} of {owner} cannot be mirrored for {host}: {error}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_covers_only_its_own_family_port_and_transport() {
        let name = |transport, address: &str| SocketName {
            transport,
            address: address.parse().unwrap(),
        };
        let wildcard = name(Transport::Tcp, "0.0.0.0:7");
        for (transport, address, is_covered) in [
            (Transport::Tcp, "127.0.0.2:7", true),
            (Transport::Tcp, "127.0.0.1:8", false),
            (Transport::Tcp, "[::1]:7", false),
            (Transport::Udp, "127.0.0.1:7", false),
        ] {
            let other = name(transport, address);
            assert_eq!(wildcard.covers(other), is_covered, "{other}");
            assert_eq!(other.overlaps(wildcard), is_covered, "{other}");
            assert!(!other.covers(wildcard), "{other}");
        }
    }
}
