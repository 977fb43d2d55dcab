//! Starts a switch: a network namespace for each node, and the thread that carries packets between them.
//! If the machine does not permit that, a [`Refusal`] suggests a fix.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::{io, thread};

use tribunal_results::NodeId;
use tribunal_targets::node::service::network::NAME_SERVER;
use tribunal_targets::node::service::network::layout::{NodeAddress, NodeLayout};
use tribunal_targets::target::namespace::NetworkNamespace;

use super::client_filter::ClientFilter;
use super::device::{CONTAINER_INTERFACE, INTERFACE, LoopbackSender, Tun, has_route_to};
use super::engine::{NameServers, SwitchEngine};
use super::names::NameServer;
use super::namespaces::{NodeNetwork, PrivateNetwork, create_network, enter_private_network};
use super::refusal::{Refusal, SwitchSetupStep};
use super::routing::RoutingTable;
use super::streams::StreamTable;
use super::subnet::{NODES_MAX, PORT, Subnet};
use crate::fabric::links::link::Link;
use crate::fabric::requests::RequestObserver;
use crate::lock_mutex;

/// The netmask of a route to a single address.
const HOST_MASK: Ipv4Addr = Ipv4Addr::BROADCAST;

/// A running switch. Dropping it stops its thread.
#[derive(Debug)]
pub(in crate::fabric) struct Switch {
    pub(in crate::fabric) networks: BTreeMap<NodeId, NodeNetwork>,
    /// Writing to this socket wakes the switch thread, and closing the socket stops that thread.
    waker: Mutex<Option<UnixStream>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Switch {
    /// Creates the nodes' networks and starts the switch thread. `link` returns the link from one
    /// endpoint to another. `layouts` has one entry for each node.
    pub(in crate::fabric) fn start(
        _: PrivateNetwork,
        (nodes, layouts): (&[NodeId], &[NodeLayout]),
        clients_name: &NodeId,
        requests: &Arc<RequestObserver>,
        link: impl Fn(&NodeId, &NodeId) -> Option<Arc<Link>>,
    ) -> io::Result<Self> {
        if nodes.len() > NODES_MAX {
            let message = format!(
                "a switch supports at most {NODES_MAX} nodes, but the run has {}",
                nodes.len()
            );
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        let subnet = Subnet::allocate_apart_from(layouts).ok_or_else(|| {
            io::Error::other("the nodes' addresses leave no subnet for the switch")
        })?;
        // Port 0 belongs to the controller and its clients, and the next ports to the nodes that
        // have their own namespace.
        let owners = nodes.iter().zip(layouts);
        let owners: Vec<_> = owners.filter(|(_, it)| it.owner.is_none()).collect();
        let mut tuns = vec![open_controller_port(subnet, &owners)?];
        let mut networks = BTreeMap::new();
        let mut name_servers = NameServers::new();
        // Only Compose services share namespaces, and their zones have no switch addresses. So in a
        // zone that has them, the node with index `i` is at port `i + 1`.
        let resolve = |address| match address {
            NodeAddress::Network(address) => address,
            NodeAddress::Switch(index) => subnet.port_address(index + 1),
        };
        for (port, (node, layout)) in (1..).zip(&owners) {
            let (namespace, tun, sender) =
                create_node_network(subnet, port, layout).map_err(io::Error::other)?;
            tuns.push(tun);
            if let Some((zone, sender)) = layout.zone.as_ref().zip(sender) {
                name_servers.insert(port, (NameServer::new(zone, resolve), sender));
            }
            let network = NodeNetwork {
                listen: (subnet.listen_address(port, layout), PORT).into(),
                probe: (subnet.probe_address(port), PORT).into(),
                namespace: Arc::new(namespace),
            };
            networks.insert(Arc::clone(node), network);
        }
        for (node, layout) in nodes.iter().zip(layouts) {
            let shared = layout.owner.and_then(|it| networks.get(nodes.get(it)?));
            if let Some(network) = shared.cloned() {
                networks.insert(Arc::clone(node), network);
            }
        }
        let mut names = vec![clients_name.clone()];
        names.extend(owners.iter().map(|(node, _)| Arc::clone(node)));
        let streams = StreamTable::new(Arc::clone(requests), names.clone());
        let routes = RoutingTable::new(subnet, owners.iter().map(|it| it.1.clone()).collect());
        let link = |from: usize, to: usize| link(names.get(from)?, names.get(to)?);
        let filter = ClientFilter::new(requests.isolation.0.subscribe());
        let engine = SwitchEngine::new(routes, name_servers, (streams, filter), tuns, link);
        let (waker, wake) = UnixStream::pair()?;
        waker.set_nonblocking(true)?;
        wake.set_nonblocking(true)?;
        let thread = thread::Builder::new()
            .name("switch".into())
            .spawn(move || engine.run_event_loop(&wake))?;
        Ok(Self {
            networks,
            waker: Mutex::new(Some(waker)),
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Notifies the thread that rules have changed.
    pub(in crate::fabric) fn notify_rule_change(&self) {
        let waker = lock_mutex(&self.waker);
        if let Some(Err(e)) = waker.as_ref().map(|mut waker| waker.write(&[1]))
            // If the socket's buffer is full, a wake-up is already pending.
            && e.kind() != ErrorKind::WouldBlock
        {
            tracing::error!("cannot notify the switch thread of a rule change: {e}");
        }
    }

    /// Stops the thread and waits for it. Idempotent.
    pub(in crate::fabric) async fn close(&self) {
        drop(lock_mutex(&self.waker).take());
        let thread = lock_mutex(&self.thread).take();
        if let Some(thread) = thread {
            let joined = tokio::task::spawn_blocking(|| thread.join()).await;
            if !matches!(joined, Ok(Ok(()))) {
                tracing::error!("the switch thread panicked");
            }
        }
    }
}

/// Creates the controller's TUN device, with a route to every address of the nodes. Clients need
/// them all, because a node may redirect them to any address that it has.
fn open_controller_port(subnet: Subnet, nodes: &[(&NodeId, &NodeLayout)]) -> io::Result<Tun> {
    let tun = Tun::open(INTERFACE, subnet.port_address(0), Subnet::netmask());
    let tun = tun.map_err(io::Error::other)?;
    let addresses = nodes.iter().flat_map(|(_, layout)| &layout.addresses);
    for address in addresses.map(|it| it.addr()) {
        // A second route would send the clients of one run to the nodes of another.
        if has_route_to(address)? {
            let message = format!("another run in this process uses the address {address}");
            return Err(io::Error::new(ErrorKind::AddrInUse, message));
        }
        tun.add_route(address, HOST_MASK)?;
    }
    Ok(tun)
}

/// Creates the TUN device of a node in this thread's namespace, with its addresses and routes.
fn open_node_port(
    subnet: Subnet,
    port: usize,
    layout: &NodeLayout,
) -> Result<(Tun, Option<LoopbackSender>), Refusal> {
    let first = layout.addresses.first();
    let netmask = first.map_or(Subnet::netmask(), |address| address.netmask());
    let address = subnet.listen_address(port, layout);
    if layout.zone.is_none() {
        return Ok((Tun::open(INTERFACE, address, netmask)?, None));
    }
    let tun = Tun::open(CONTAINER_INTERFACE, address, netmask)?;
    let set_up = || {
        for (number, address) in layout.addresses.iter().enumerate().skip(1) {
            tun.add_address(number, address.addr(), address.netmask())?;
        }
        // Programs find their own address by the default route. It ends at the switch, which rejects
        // every address outside the run.
        tun.add_route(Ipv4Addr::UNSPECIFIED, Ipv4Addr::UNSPECIFIED)?;
        // Without policy rules, Linux (since 4.1) searches its local and main tables as one, so this
        // route wins over the shorter prefix 127.0.0.0/8.
        tun.add_route(NAME_SERVER, HOST_MASK)?;
        LoopbackSender::open()
    };
    let sender = set_up().map_err(SwitchSetupStep::SetUpInterface.error_mapper())?;
    Ok((tun, Some(sender)))
}

/// Creates the network namespace and the TUN device of a node.
fn create_node_network(
    subnet: Subnet,
    port: usize,
    layout: &NodeLayout,
) -> Result<(NetworkNamespace, Tun, Option<LoopbackSender>), Refusal> {
    let (namespace, (tun, sender)) = create_network(|| open_node_port(subnet, port, layout))?;
    Ok((namespace, tun, sender))
}

/// Like [`enter_private_network`], for a process that will start switches.
///
/// # Errors
/// Fails if the machine does not permit namespaces or TUN devices. Both are tested here.
pub fn enter() -> Result<PrivateNetwork, Refusal> {
    let private = enter_private_network()?;
    // Create a throwaway node network, so that a missing permission shows up now.
    create_node_network(Subnet::allocate(), 1, &NodeLayout::default())?;
    Ok(private)
}
