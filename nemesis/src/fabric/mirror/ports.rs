//! Decides which node owns a port, and opens and closes its mirrors.
//!
//! As on one machine, a port belongs to the node that has it open, and another node's `bind` fails. The
//! exception is a wildcard port that nobody has used, such as one for metrics: if a second node binds it,
//! it becomes private to each.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use socket2::{Protocol, Socket, Type};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tribunal_results::NodeId;
use tribunal_targets::target::namespace::NetworkNamespace;

use super::datagrams;
use super::hosts::{CONTROLLER, EPHEMERAL_PORTS, Host, MirrorLayout};
use super::table::{Carrier, Mirror, SharedMirrors, SocketName};
use crate::fabric::links::link::{DirectedLink, Link, Transport};
use crate::fabric::proxy::gate::{Gate, NodeGates};
use crate::fabric::proxy::listener::{ProxyListener, ProxyRoute, wait_for_stop};
use crate::fabric::requests::RequestObserver;
use crate::fabric::switch::{NodeNetwork, PrivateNetwork};
use crate::lock_mutex;
use crate::points::Site;

/// The mirrors of the ports of all nodes.
#[derive(Debug)]
pub struct MirroredPorts {
    pub(in crate::fabric) networks: BTreeMap<NodeId, NodeNetwork>,
    hosts: Vec<Arc<Host>>,
    control_namespace: Arc<NetworkNamespace>,
    has_ipv6: bool,
    shared: Arc<SharedMirrors>,
    requests: Arc<RequestObserver>,
    runtime: Handle,
    /// Locked during each `bind` or `listen` call of any node.
    claims: Mutex<PortClaims>,
}

#[derive(Debug)]
struct PortClaims {
    /// The ports that no kernel assigns.
    reserved: BTreeSet<u16>,
    /// The addresses at which several nodes listen, and which have no mirrors.
    private: BTreeSet<SocketName>,
    /// The ports on which nodes were seen to listen.
    listening: BTreeSet<u16>,
}

impl MirroredPorts {
    /// `links` connect all endpoints of the layout.
    pub(in crate::fabric) fn open(
        _: PrivateNetwork,
        layout: MirrorLayout,
        links: BTreeMap<DirectedLink, Arc<Link>>,
        requests: &Arc<RequestObserver>,
    ) -> io::Result<Arc<Self>> {
        let hosts = Host::create_all(&layout)?;
        let mut reserved = layout.expected_ports;
        reserved.extend(layout.nodes.iter().map(|node| node.listen.port()));
        reserved.retain(|port| EPHEMERAL_PORTS.contains(port));
        hosts.iter().for_each(|host| host.reserve_ports(&reserved));
        let networks = hosts.iter().filter_map(|host| {
            let network = NodeNetwork {
                listen: host.listen?,
                probe: host.listen?,
                namespace: Arc::clone(&host.namespace),
            };
            Some((host.name.clone(), network))
        });
        let controller = hosts.iter().find(|host| *host.name == *CONTROLLER);
        let controller = controller.ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(Self {
            networks: networks.collect(),
            control_namespace: Arc::clone(&controller.namespace),
            has_ipv6: std::net::UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok(),
            hosts,
            shared: Arc::new(SharedMirrors {
                table: Mutex::default(),
                links,
                stop: watch::Sender::new(false),
                tasks: Mutex::default(),
                problems: Mutex::default(),
            }),
            requests: Arc::clone(requests),
            runtime: Handle::current(),
            claims: Mutex::new(PortClaims {
                reserved,
                private: BTreeSet::new(),
                listening: BTreeSet::new(),
            }),
        }))
    }

    pub(in crate::fabric) fn is_control_link(from: &str, to: &str) -> bool {
        from == CONTROLLER || to == CONTROLLER
    }

    /// The network in which the literal addresses lead to the nodes, past all faults.
    pub fn control_namespace(&self) -> Arc<NetworkNamespace> {
        Arc::clone(&self.control_namespace)
    }

    /// Call this before the node binds `socket` to `address`. Returns whether that is done already, as it
    /// must be to learn which port the kernel assigns. Blocks, and so must be called outside of a runtime.
    ///
    /// # Errors
    /// The socket cannot be inspected.
    pub fn prepare_bind(
        &self,
        node: &str,
        socket: &Socket,
        address: SocketAddr,
    ) -> io::Result<bool> {
        let Some(transport) = transport_of(socket)? else {
            return Ok(false);
        };
        let (owner, claims) = (self.find_host(node)?, &mut *lock_mutex(&self.claims));
        let is_ephemeral = address.port() == 0;
        let mut address = address;
        if is_ephemeral {
            // A TCP socket may yet become a client. If the call is repeated after a signal, the socket is bound.
            let is_bound = local_address(socket)?.port() != 0;
            if transport == Transport::Tcp || (!is_bound && socket.bind(&address.into()).is_err()) {
                return Ok(false);
            }
            address = local_address(socket)?;
        }
        let names = self.list_names(socket, transport, address)?;
        if !is_ephemeral
            && EPHEMERAL_PORTS.contains(&address.port())
            && claims.reserved.insert(address.port())
        {
            self.hosts
                .iter()
                .for_each(|host| host.reserve_ports(&claims.reserved));
        }
        if self.make_room(claims, owner, &names) && transport == Transport::Udp {
            self.open_mirrors(claims, owner, &names);
        }
        Ok(is_ephemeral)
    }

    /// Call this before the node makes `socket` listen. Blocks, and so must be called outside of a runtime.
    ///
    /// # Errors
    /// The socket cannot be inspected.
    pub fn prepare_listen(&self, node: &str, socket: &Socket, backlog: i32) -> io::Result<()> {
        if transport_of(socket)? != Some(Transport::Tcp) {
            return Ok(());
        }
        let (owner, claims) = (self.find_host(node)?, &mut *lock_mutex(&self.claims));
        let list_names = || self.list_names(socket, Transport::Tcp, local_address(socket)?);
        // The node's own call then changes nothing, or fails in the same way.
        if !self.make_room(claims, owner, &list_names()?) || socket.listen(backlog).is_err() {
            return Ok(());
        }
        let port = local_address(socket)?.port();
        claims.listening.insert(port);
        self.check_client_port(owner, port);
        self.open_mirrors(claims, owner, &list_names()?);
        self.gates_of(node).iter().for_each(|gates| gates.probe());
        Ok(())
    }

    /// Notes that the port of a node may lack its mirrors.
    pub fn report_problem(&self, problem: String) {
        self.shared.report_problem(problem);
    }

    /// The reasons why the nodes may not have reached each other as they would on one machine.
    pub fn problems(&self) -> Vec<String> {
        lock_mutex(&self.shared.problems).iter().cloned().collect()
    }

    /// Whether [`prepare_listen`](Self::prepare_listen) has seen a socket at this port.
    pub fn has_seen_listener(&self, port: u16) -> bool {
        lock_mutex(&self.claims).listening.contains(&port)
    }

    /// The ports at which several nodes listen, so that none reaches the others there.
    pub fn private_ports(&self) -> BTreeSet<u16> {
        let private = &lock_mutex(&self.claims).private;
        private.iter().map(|name| name.address.port()).collect()
    }

    pub(in crate::fabric) fn gates_of(&self, node: &str) -> Vec<Arc<NodeGates>> {
        let mut found: Vec<Arc<NodeGates>> = Vec::new();
        for mirror in lock_mutex(&self.shared.table).all() {
            if let Carrier::Connections(gates) = &mirror.carrier
                && *mirror.owner.name == *node
                && !found.iter().any(|other| Arc::ptr_eq(other, gates))
            {
                found.push(Arc::clone(gates));
            }
        }
        found
    }

    pub(in crate::fabric) async fn close(&self) {
        self.shared.stop.send_replace(true);
        let mut tasks = std::mem::take(&mut *lock_mutex(&self.shared.tasks));
        tasks.shutdown().await;
        drop(std::mem::take(&mut *lock_mutex(&self.shared.table)));
    }

    fn find_host(&self, node: &str) -> io::Result<&Arc<Host>> {
        let host = self.hosts.iter().find(|host| *host.name == *node);
        host.ok_or_else(|| io::Error::other(format!("{node} has no network of its own")))
    }

    /// The addresses at which other hosts could reach a socket that is bound to `address`.
    fn list_names(
        &self,
        socket: &Socket,
        transport: Transport,
        address: SocketAddr,
    ) -> io::Result<Vec<SocketName>> {
        let mut hosts = vec![address.ip().to_canonical()];
        if address.ip() == Ipv6Addr::UNSPECIFIED && !socket.only_v6()? {
            hosts.push(Ipv4Addr::UNSPECIFIED.into());
        }
        let is_reachable = |ip: &IpAddr| {
            (ip.is_loopback() || ip.is_unspecified()) && (ip.is_ipv4() || self.has_ipv6)
        };
        let names = hosts.into_iter().filter(is_reachable).map(|ip| SocketName {
            transport,
            address: SocketAddr::new(ip, address.port()),
        });
        Ok(names.collect())
    }

    /// Closes the mirrors of other nodes that must yield to `owner`. Returns false if one remains, which
    /// then makes the node's call fail.
    fn make_room(&self, claims: &mut PortClaims, owner: &Host, names: &[SocketName]) -> bool {
        let mut table = lock_mutex(&self.shared.table);
        let is_rival = |mirror: &Mirror| {
            mirror.owner.name != owner.name && names.iter().any(|name| name.overlaps(mirror.name))
        };
        let rivals = names.iter().flat_map(|name| table.overlapping(*name));
        let rivals = Vec::from_iter(rivals.filter(|mirror| is_rival(mirror)));
        let is_client_port = |mirror: &&Mirror| {
            let listen = mirror.owner.listen;
            listen.is_some_and(|listen| listen.port() == mirror.name.address.port())
        };
        if rivals.iter().any(is_client_port) {
            return false;
        }
        if rivals.iter().any(|mirror| mirror.is_held()) {
            let may_be_private = |mirror: &&Mirror| mirror.name.is_wildcard() && !mirror.was_used();
            if !rivals.iter().all(may_be_private) {
                return false;
            }
            claims
                .private
                .extend(rivals.iter().map(|mirror| mirror.name));
        }
        let port = names.first().map_or(0, |name| name.address.port());
        let yielding = table.take(port, is_rival);
        drop(table);
        self.close_mirrors(yielding);
        true
    }

    fn close_mirrors(&self, mirrors: Vec<Mirror>) {
        for mirror in mirrors {
            self.runtime.block_on(mirror.close());
        }
    }

    fn check_client_port(&self, owner: &Host, port: u16) {
        let has_port = |host: &&Arc<Host>| host.listen == Some((Ipv4Addr::LOCALHOST, port).into());
        if let Some(other) = self.hosts.iter().find(has_port)
            && other.name != owner.name
        {
            let (owner, other) = (&owner.name, &other.name);
            self.report_problem(format!(
                "{owner} listens on port {port}, but `client_ports` gives it to {other}"
            ));
        }
    }

    /// Opens the mirrors that a socket of `owner` still lacks.
    fn open_mirrors(&self, claims: &PortClaims, owner: &Arc<Host>, names: &[SocketName]) {
        let _entered = self.runtime.enter();
        let is_private = |name: &&SocketName| {
            claims
                .private
                .iter()
                .any(|private| private.overlaps(**name))
        };
        for name in names.iter().filter(|name| !is_private(name)) {
            let port = name.address.port();
            let is_ephemeral = EPHEMERAL_PORTS.contains(&port) && !claims.reserved.contains(&port);
            let gates = Arc::new(NodeGates::new(owner.address(name.address)));
            // Clients and the controller dial 127.0.0.1, even if the node takes `localhost` for `::1`.
            let alias = owner
                .listen
                .filter(|listen| listen.port() == port && name.transport == Transport::Tcp);
            let alias = alias.map(|address| SocketName { address, ..*name });
            let alias = alias.filter(|alias| !names.iter().any(|name| name.covers(*alias)));
            for host in self.hosts.iter().filter(|host| host.name != owner.name) {
                let alias = alias.filter(|_| host.listen.is_none());
                for name in [*name].into_iter().chain(alias) {
                    self.ensure_mirror(name, host, owner, || match name.transport {
                        Transport::Tcp => self.open_proxy(name, host, owner, &gates, is_ephemeral),
                        Transport::Udp => {
                            datagrams::open_mirror(&self.shared, name, host, owner, is_ephemeral)
                        }
                    });
                }
            }
            self.follow_listener(gates);
        }
    }

    /// Calls `open` unless the mirror exists, as it does after a restart of its owner.
    fn ensure_mirror(
        &self,
        name: SocketName,
        host: &Host,
        owner: &Host,
        open: impl FnOnce() -> io::Result<Mirror>,
    ) {
        let mut table = lock_mutex(&self.shared.table);
        let is_current = |mirror: &Mirror| mirror.name == name || mirror.is_held();
        if table.find(host, owner, name).is_some_and(is_current) {
            return;
        }
        let is_outdated = |mirror: &Mirror| {
            mirror.host.name == host.name
                && mirror.owner.name == owner.name
                && name.overlaps(mirror.name)
        };
        let outdated = table.take(name.address.port(), is_outdated);
        if !outdated.is_empty() {
            drop(table);
            self.close_mirrors(outdated);
            table = lock_mutex(&self.shared.table);
        }
        match open() {
            Ok(mirror) => table.insert(mirror),
            Err(error) => self.shared.report_collision(name, owner, host, &error),
        }
    }

    /// Makes the mirrors of one listener refuse connections whenever it does, for as long as they exist.
    fn follow_listener(&self, gates: Arc<NodeGates>) {
        let table = lock_mutex(&self.shared.table);
        let is_mirror = |mirror: &&Mirror| matches!(&mirror.carrier, Carrier::Connections(own) if Arc::ptr_eq(own, &gates));
        let Some(mut retired) = table
            .all()
            .find(is_mirror)
            .map(|mirror| mirror.retired.subscribe())
        else {
            return;
        };
        let following = Arc::clone(&gates).follow();
        gates.apply_rules();
        self.shared.spawn(async move {
            tokio::select! {
                biased;
                () = wait_for_stop(&mut retired) => {}
                () = following => {}
            }
        });
    }

    /// Opens a mirror on `host` for the TCP listener of `owner` that `gates` follow.
    fn open_proxy(
        &self,
        name: SocketName,
        host: &Arc<Host>,
        owner: &Arc<Host>,
        gates: &Arc<NodeGates>,
        is_ephemeral: bool,
    ) -> io::Result<Mirror> {
        let gate = Arc::new(Gate::bind_in_network(host.address(name.address))?);
        let route = ProxyRoute {
            forward: self.shared.link(host, owner),
            reverse: self.shared.link(owner, host),
            gates: Arc::clone(gates),
            caller_gates: None,
            site: Site {
                from: Some(host.name.clone()),
                node: owner.name.clone(),
            },
            // Neither faults nor reports see the requests of the controller.
            requests: match &*host.name {
                CONTROLLER => Arc::default(),
                _ => Arc::clone(&self.requests),
            },
        };
        let proxy = Arc::new(ProxyListener {
            routes: vec![(host.name.clone(), Arc::new(route))],
            owners: None,
        });
        proxy.register_gate(&gate);
        let (retired, stop) = (watch::Sender::new(false), self.shared.stop.subscribe());
        (self.shared).spawn(proxy.accept_connections(gate, retired.subscribe(), stop));
        Ok(Mirror {
            name,
            host: Arc::clone(host),
            owner: Arc::clone(owner),
            is_ephemeral,
            carrier: Carrier::Connections(Arc::clone(gates)),
            retired,
        })
    }
}

fn local_address(socket: &Socket) -> io::Result<SocketAddr> {
    let address = socket.local_addr()?.as_socket();
    address.ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

/// `None` for Unix sockets and others, which have no mirrors.
fn transport_of(socket: &Socket) -> io::Result<Option<Transport>> {
    if socket.local_addr()?.as_socket().is_none() {
        return Ok(None);
    }
    Ok(match (socket.r#type()?, socket.protocol()?) {
        // Go listens with Multipath TCP, which accepts plain TCP, too.
        (Type::STREAM, Some(Protocol::TCP | Protocol::MPTCP)) => Some(Transport::Tcp),
        (Type::DGRAM, Some(Protocol::UDP)) => Some(Transport::Udp),
        _ => None,
    })
}
