//! Opens a fabric: with proxies at assigned addresses, with proxies at literal ports, or with a switch.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::sync::watch;
use tribunal_results::NodeId;
use tribunal_targets::node::service::network::layout::NodeLayout;

use super::control::{Fabric, FabricOptions, FabricTraffic, LinkFactory};
use super::mirror::{MirrorLayout, MirroredPorts};
use super::proxy::gate::{Gate, NodeGates};
use super::proxy::listener::{ProxyListener, ProxyRoute};
use super::{RequestObserver, switch};
use crate::points::Site;

/// Describes one proxy: who connects, where the proxy listens, and where it forwards to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkSpec {
    /// The connecting side: a node, or `clients`.
    pub from: NodeId,
    /// The accepting node.
    pub to: NodeId,
    /// The proxy's listening address. With port 0, the kernel chooses a port. Links to the same
    /// node may share an address if [`FabricOptions::owners`] can identify the connecting node.
    pub listen: SocketAddr,
    /// The address on which `to` itself listens.
    pub dial: SocketAddr,
}

/// Groups the links that share a listening address.
fn group_by_address(specs: Vec<LinkSpec>) -> Vec<Vec<LinkSpec>> {
    let mut groups: Vec<Vec<LinkSpec>> = Vec::new();
    for spec in specs {
        let has_same_address = |shared: &&mut Vec<LinkSpec>| {
            let first = shared.first();
            // Port 0 is never shared: the kernel assigns a different port to each bind.
            spec.listen.port() != 0 && first.is_some_and(|first| first.listen == spec.listen)
        };
        match groups.iter_mut().find(has_same_address) {
            Some(shared) => shared.push(spec),
            None => groups.push(vec![spec]),
        }
    }
    groups
}

/// Binds the address that these links share.
fn bind_shared_address(shared: &[LinkSpec], options: &FabricOptions) -> std::io::Result<Arc<Gate>> {
    let Some(LinkSpec {
        from, to, listen, ..
    }) = shared.first()
    else {
        return Err(std::io::ErrorKind::InvalidInput.into());
    };
    let with_context = |e: std::io::Error| {
        std::io::Error::new(
            e.kind(),
            format!("the fabric cannot listen on {listen} for the link {from}→{to}: {e}"),
        )
    };
    if shared.len() > 1 && options.owners.is_none() {
        let message =
            "several links share the address, but the connecting node cannot be identified";
        return Err(with_context(std::io::Error::new(
            std::io::ErrorKind::InvalidInput,
            message,
        )));
    }
    Gate::bind(*listen).map(Arc::new).map_err(with_context)
}

impl Fabric {
    /// Starts a proxy for every link. Links with the same listening address share one listener,
    /// which has a route for each of them. Each directed pair derives its own random stream from
    /// `seed`.
    ///
    /// # Errors
    /// Fails if an address cannot be bound, or is shared without a way to identify the caller. The
    /// error names the link and the address.
    pub async fn open(
        options: FabricOptions,
        specs: Vec<LinkSpec>,
        seed: u64,
    ) -> std::io::Result<Arc<Self>> {
        let nodes = specs.iter().map(|spec| Arc::clone(&spec.to)).collect();
        let factory = LinkFactory::new(options, nodes, seed)?;
        let mut addresses = BTreeMap::new();
        let mut links = BTreeMap::new();
        let mut servers = Vec::new();
        let stop = watch::Sender::new(false);
        let requests: Arc<RequestObserver> = Arc::default();
        let gates: BTreeMap<_, _> = specs
            .iter()
            .map(|spec| (spec.to.clone(), Arc::new(NodeGates::new(spec.dial.into()))))
            .collect();
        for specs_at_address in group_by_address(specs) {
            let listener = bind_shared_address(&specs_at_address, &factory.options)?;
            let mut proxy = ProxyListener {
                routes: Vec::new(),
                owners: factory.options.owners.clone(),
            };
            for spec in specs_at_address {
                // A connection carries bytes in both directions, so it needs both directed links.
                // The same two links also serve the connections that the other node opens.
                let mut get_or_create_link = |from: &NodeId, to: &NodeId| {
                    let link = links
                        .entry((Arc::clone(from), Arc::clone(to)))
                        .or_insert_with(|| Arc::new(factory.create_link(from, to)));
                    Arc::clone(link)
                };
                let route = Arc::new(ProxyRoute {
                    gates: Arc::clone(&gates[&spec.to]),
                    caller_gates: gates.get(&spec.from).cloned(),
                    forward: get_or_create_link(&spec.from, &spec.to),
                    reverse: get_or_create_link(&spec.to, &spec.from),
                    site: Site {
                        from: Some(Arc::clone(&spec.from)),
                        node: Arc::clone(&spec.to),
                    },
                    requests: Arc::clone(&requests),
                });
                proxy.routes.push((Arc::clone(&spec.from), route));
                let pair = (spec.from, spec.to);
                addresses.entry(pair).or_insert(listener.address);
            }
            proxy.register_gate(&listener);
            servers.push(tokio::spawn(Arc::new(proxy).accept_connections(
                listener,
                stop.subscribe(),
                stop.subscribe(),
            )));
        }
        Ok(Arc::new(Self {
            addresses,
            links,
            is_framed: factory.options.is_framed,
            traffic: FabricTraffic::Connections,
            services: Vec::new(),
            stop,
            servers: Mutex::new(servers),
            gates,
            switch: None,
            mirrors: None,
            requests,
        }))
    }

    /// Opens a fabric in which each node has its own network namespace, and a packet switch
    /// connects the nodes. `clients_name` is the name that stands for the clients in links. Messages
    /// cannot be observed with a tap, because a switch sees only packets.
    ///
    /// `layouts` has the addresses and names of each node. Nodes beyond its end get the defaults.
    ///
    /// # Errors
    /// Fails if this machine does not permit a switch. The error suggests a fix.
    pub fn open_switch(
        private_network: switch::PrivateNetwork,
        options: &FabricOptions,
        nodes: &[NodeId],
        layouts: &[NodeLayout],
        clients_name: &NodeId,
        seed: u64,
    ) -> std::io::Result<Arc<Self>> {
        let mut layouts = layouts.to_vec();
        layouts.resize_with(nodes.len(), NodeLayout::default);
        let factory = LinkFactory::new(options.clone(), nodes.to_vec(), seed)?;
        let links = factory.link_all(&[nodes, std::slice::from_ref(clients_name)].concat());
        let requests: Arc<RequestObserver> = Arc::default();
        let find_link =
            |from: &NodeId, to: &NodeId| links.get(&(from.clone(), to.clone())).cloned();
        let switch = switch::Switch::start(
            private_network,
            (nodes, &layouts),
            clients_name,
            &requests,
            find_link,
        )?;
        let layout_of = |node: &NodeId| layouts.get(nodes.iter().position(|other| other == node)?);
        let mut addresses = BTreeMap::new();
        for (from, to) in links.keys() {
            // The clients have no network of their own, so the links to them have no address.
            let Some(network) = switch.networks.get(to) else {
                continue;
            };
            let mut address = network.listen;
            // If both nodes are on a common network, the caller dials the address on that network.
            if let Some(from_layout) = layout_of(from)
                && let Some(to_layout) = layout_of(to)
                && let Some(shared_ip) = from_layout.shared_address(to_layout)
            {
                address.set_ip(shared_ip.into());
            }
            addresses.insert((Arc::clone(from), Arc::clone(to)), address);
        }
        Ok(Arc::new(Self {
            addresses,
            links,
            // The switch does not reassemble packets into lines.
            is_framed: false,
            traffic: FabricTraffic::Connections,
            services: Vec::new(),
            stop: watch::Sender::new(false),
            servers: Mutex::default(),
            gates: BTreeMap::new(),
            switch: Some(switch),
            mirrors: None,
            requests,
        }))
    }

    /// Opens a fabric in which each node has a private loopback network, into which the ports of the
    /// others are mirrored. The clients use the network of this process. Call this on the runtime of
    /// the proxies.
    ///
    /// # Errors
    /// Fails if this machine does not permit namespaces. The error suggests a fix.
    pub fn open_mirrored(
        private_network: switch::PrivateNetwork,
        options: FabricOptions,
        layout: MirrorLayout,
        seed: u64,
    ) -> std::io::Result<Arc<Self>> {
        let nodes = layout.nodes.iter().map(|node| node.id.clone()).collect();
        let factory = LinkFactory::new(options, nodes, seed)?;
        let mut links = factory.link_all(&layout.endpoint_names());
        let requests: Arc<RequestObserver> = Arc::default();
        let mirrors = MirroredPorts::open(private_network, layout, links.clone(), &requests)?;
        // Faults must not see the links of the controller.
        links.retain(|ends, _| !MirroredPorts::is_control_link(&ends.0, &ends.1));
        let addresses = links.keys().filter_map(|ends| {
            let receiver = mirrors.networks.get(&ends.1)?;
            Some((ends.clone(), receiver.listen))
        });
        Ok(Arc::new(Self {
            addresses: addresses.collect(),
            links,
            is_framed: false,
            traffic: FabricTraffic::Connections,
            services: Vec::new(),
            stop: watch::Sender::new(false),
            servers: Mutex::default(),
            gates: BTreeMap::new(),
            switch: None,
            mirrors: Some(mirrors),
            requests,
        }))
    }
}
