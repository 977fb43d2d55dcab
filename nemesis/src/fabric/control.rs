//! Opens the links of a cluster, sets their rules, and closes them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribunal_results::NodeId;
use tribunal_results::history::request::ObservedRequest;
use tribunal_targets::Router;
use tribunal_targets::node::service::network::layout::NodeLayout;
use tribunal_targets::target::clock::RunClock;

use super::isolation::PortOwner;
use super::links::fate::CorruptionContext;
use super::links::link::{Counters, Link, LinkSetup};
use super::links::rule::LinkRule;
use super::links::tap::{LinkTap, TapSetup};
use super::links::timer::Timer;
use super::proxy::gate::{Gate, NodeGates};
use super::proxy::listener::{ProxyListener, ProxyRoute, SocketOwners, wait_for_stop};
use super::{FabricKind, RequestObserver, switch};
use crate::lock_mutex;
use crate::points::Site;
use crate::rng::stream;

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

/// The owner name under which [`Fabric::set`] stores its rules. Each owner has at most one rule per
/// link.
const DEFAULT_OWNER: &str = "";

/// How long to wait for aborted connections. One that takes longer is still connecting to its node,
/// and notices the abort before it forwards anything.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type DirectedLink = (NodeId, NodeId);

/// Options of a fabric.
#[derive(Clone, Debug, Default)]
pub struct FabricOptions {
    /// Permanent rules, keyed by the link's (sender, receiver). The rules of faults are combined
    /// with them.
    pub base: BTreeMap<(NodeId, NodeId), LinkRule>,
    /// An optional observer of the messages that nodes send to each other.
    pub listener: Option<TapSetup>,
    /// Whether nodes and clients use the line-based wire protocol, which per-message rules need.
    pub is_framed: bool,
    /// Identifies the connecting node when several links share a listening address.
    pub owners: Option<Arc<dyn SocketOwners>>,
}

#[derive(Debug)]
pub(super) struct LinkFactory {
    options: FabricOptions,
    seed: u64,
    corruption_context: Arc<CorruptionContext>,
    timer: Arc<Timer>,
}

fn link_rng(seed: u64, from: &NodeId, to: &NodeId) -> Pcg64Mcg {
    stream(seed, &["link", from, to])
}

impl LinkFactory {
    pub(super) fn new(
        options: FabricOptions,
        mut nodes: Vec<NodeId>,
        seed: u64,
    ) -> std::io::Result<Self> {
        // Equivocation derives each receiver's corrupted value from the receiver's index in this
        // list, so the order must be stable.
        nodes.sort();
        nodes.dedup();
        Ok(Self {
            options,
            seed,
            corruption_context: Arc::new(CorruptionContext {
                seed: seed.into(),
                nodes,
            }),
            timer: Timer::start()?,
        })
    }

    pub(super) fn create_link(&self, from: &NodeId, to: &NodeId) -> Link {
        let pair = (Arc::clone(from), Arc::clone(to));
        let listener = self.options.listener.as_ref();
        let tapped = listener.and_then(|TapSetup { tap, nodes }| {
            let is_observed = nodes.contains(from) && nodes.contains(to);
            is_observed.then(|| LinkTap {
                tap: Arc::clone(tap),
                from: Arc::clone(from),
                to: Arc::clone(to),
            })
        });
        Link::new(LinkSetup {
            to: Arc::clone(to),
            base: self.options.base.get(&pair).copied().unwrap_or_default(),
            tapped,
            is_framed: self.options.is_framed,
            corruption_context: Arc::clone(&self.corruption_context),
            rng: link_rng(self.seed, from, to),
            timer: Arc::clone(&self.timer),
        })
    }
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FabricTraffic {
    Connections,
    /// Individual messages, which the fabric's user transports itself. Connection-level rules do
    /// not apply.
    Lines,
}

/// All links of a cluster. Dropping the fabric closes them; [`Fabric::close`] also waits until they
/// are closed.
#[derive(Debug)]
pub struct Fabric {
    pub(super) addresses: BTreeMap<DirectedLink, SocketAddr>,
    pub(super) links: BTreeMap<DirectedLink, Arc<Link>>,
    pub(super) is_framed: bool,
    pub(super) traffic: FabricTraffic,
    pub(super) services: Vec<NodeId>,
    pub(super) stop: watch::Sender<bool>,
    pub(super) servers: Mutex<Vec<JoinHandle<()>>>,
    pub(super) gates: BTreeMap<NodeId, Arc<NodeGates>>,
    /// The packet switch, if the fabric uses one. If it is `None`, the fabric uses no network
    /// namespaces.
    pub(super) switch: Option<switch::Switch>,
    pub(crate) requests: Arc<RequestObserver>,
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
            .map(|spec| (spec.to.clone(), Arc::new(NodeGates::new(spec.dial))))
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
                    to: spec.dial,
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
            servers.push(tokio::spawn(
                Arc::new(proxy).accept_connections(listener, stop.subscribe()),
            ));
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
        let endpoints = || nodes.iter().chain([clients_name]);
        let pairs = endpoints().flat_map(|from| endpoints().map(move |to| (from, to)));
        let links: BTreeMap<DirectedLink, Arc<Link>> = pairs
            .filter(|(from, to)| from != to)
            .map(|(from, to)| {
                let link = Arc::new(factory.create_link(from, to));
                ((Arc::clone(from), Arc::clone(to)), link)
            })
            .collect();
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
            requests,
        }))
    }

    /// From now on, proxies refuse connections while their node does not listen. All links to a node
    /// must dial one loopback address. Call this once, on the runtime of the proxies.
    pub fn follow_listeners(&self) {
        for gates in self.gates.values() {
            let (following, mut stop) = (Arc::clone(gates).follow(), self.stop.subscribe());
            lock_mutex(&self.servers).push(tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = wait_for_stop(&mut stop) => {}
                    () = following => {}
                }
            }));
        }
    }

    /// Makes the proxies of a node that may have started or stopped listening follow it at once.
    pub fn probe_listener(&self, node: &str) {
        if let Some(gates) = self.gates.get(node) {
            gates.probe();
        }
    }

    /// Resets the connections of those `links` on which `owner` has a rule, and discards their
    /// undelivered bytes.
    pub(crate) async fn abort_connections(&self, owner: &str, links: &[DirectedLink]) {
        let links = links.iter().filter_map(|pair| self.links.get(pair));
        let owned = Vec::from_iter(links.filter(|link| link.has_rule_of(owner)));
        self.abort(&owned).await;
    }

    /// Discards what faults hold back of a node's output. Without power, its kernel cannot resend it.
    pub(crate) async fn discard_undelivered(&self, node: &str) {
        let impaired = Vec::from_iter(self.links.iter().filter_map(|((from, _), link)| {
            (**from == *node && !link.current_rule().is_transparent()).then_some(link)
        }));
        self.abort(&impaired).await;
    }

    async fn abort(&self, links: &[&Arc<Link>]) {
        let aborts = Vec::from_iter(links.iter().map(|link| link.abort_connections()));
        self.notify_switch();
        let confirmed = async {
            for abort in &aborts {
                abort.closed().await;
            }
        };
        let _ = tokio::time::timeout(ABORT_TIMEOUT, confirmed).await;
    }

    /// Restarts the random streams of all links from a new seed.
    pub fn reseed(&self, seed: u64) {
        for ((from, to), link) in &self.links {
            link.reseed(seed, link_rng(seed, from, to));
        }
    }

    /// Whether proxies or a switch carry the traffic.
    pub const fn kind(&self) -> FabricKind {
        match self.switch {
            None => FabricKind::Proxy,
            Some(_) => FabricKind::Switch,
        }
    }

    /// Returns the addresses and the network namespace of a node, if the fabric is a switch.
    pub fn home(&self, node: &str) -> Option<&switch::NodeNetwork> {
        self.switch.as_ref()?.networks.get(node)
    }

    /// Whether a proxy had to complete a handshake on a link that was cut.
    pub fn has_connected_across_cut(&self) -> bool {
        self.gates.values().any(|it| it.has_accepted_across_cut())
    }

    /// Notifies the switch, if there is one, that rules have changed.
    fn notify_switch(&self) {
        if let Some(switch) = &self.switch {
            switch.notify_rule_change();
        }
    }

    fn apply_rule_change(&self, from: &str, to: &str) {
        let ends = [from, to].into_iter().filter_map(|end| self.gates.get(end));
        ends.for_each(|gates| gates.apply_rules());
        self.notify_switch();
    }

    /// Sets the rule of the link from `from` to `to`, replacing the previous rule. The rule applies
    /// immediately, also to existing connections. Returns `false` if the link does not exist.
    pub fn set(&self, from: &str, to: &str, rule: LinkRule) -> bool {
        self.impose(DEFAULT_OWNER, from, to, rule)
    }

    /// Like [`set`](Self::set), but stores the rule under the name `owner`, such as a fault's name.
    /// The rules of different owners are combined. Returns `false` if the link does not exist, or
    /// if the rule acts on connections while the fabric handles only individual messages.
    pub fn impose(&self, owner: &str, from: &str, to: &str, rule: LinkRule) -> bool {
        if self.traffic == FabricTraffic::Lines && rule.requires_connections() {
            return false;
        }
        let is_link = self
            .find_link(from, to)
            .map(|link| link.set_rule(owner, rule))
            .is_some();
        self.apply_rule_change(from, to);
        is_link
    }

    /// From now on, the link delays nothing by more than the time that has passed.
    pub(crate) fn begin_delay_ramp(&self, from: &str, to: &str) {
        if let Some(link) = self.find_link(from, to) {
            link.begin_delay_ramp();
        }
    }

    /// Clears the rule that [`set`](Self::set) installed. Bytes that the rule held back are then
    /// delivered.
    pub fn clear(&self, from: &str, to: &str) {
        self.clear_of(DEFAULT_OWNER, from, to);
    }

    /// Clears the rule that `owner` installed on the link with [`impose`](Self::impose).
    pub fn clear_of(&self, owner: &str, from: &str, to: &str) {
        if let Some(link) = self.find_link(from, to) {
            link.clear_rule(owner);
        }
        self.apply_rule_change(from, to);
    }

    /// Cuts off one client from all nodes, or with `None` connects it again.
    pub fn isolate_client(&self, client: Option<Arc<dyn PortOwner>>) {
        self.requests.isolation.0.send_replace(client);
        self.notify_switch();
    }

    /// Clears every rule.
    pub fn clear_all(&self) {
        for link in self.links.values() {
            link.clear_all_rules();
        }
        self.requests.overtaker.stop();
        self.gates.values().for_each(|gates| gates.apply_rules());
        self.notify_switch();
    }

    /// The link's counters since the fabric was opened; zeros if the link does not exist.
    pub fn counters(&self, from: &str, to: &str) -> Counters {
        self.find_link(from, to)
            .map(|link| link.counters())
            .unwrap_or_default()
    }

    /// Returns how much the link's counters have increased since [`set`](Self::set) was last
    /// called. This also works after the rule is cleared.
    pub fn since_set(&self, from: &str, to: &str) -> Counters {
        self.since_imposed(DEFAULT_OWNER, from, to)
    }

    /// Returns how much the link's counters have increased since `owner` set its rule. This also
    /// works after the rule is cleared.
    pub fn since_imposed(&self, owner: &str, from: &str, to: &str) -> Counters {
        self.find_link(from, to)
            .map(|link| link.counters_since_set(owner))
            .unwrap_or_default()
    }

    /// The names of auxiliary services: the link endpoints that are neither nodes nor clients.
    pub fn services(&self) -> &[NodeId] {
        &self.services
    }

    /// Whether the fabric carries connections, so that requests and replies can be seen.
    pub(crate) fn has_connections(&self) -> bool {
        self.traffic == FabricTraffic::Connections
    }

    /// Sets the function that masks secrets in URLs and keys, before requests are named.
    pub fn set_secret_mask(&self, mask: fn(&str) -> String) {
        self.requests.set_mask(mask);
    }

    /// Starts to log requests, with their times on this clock.
    pub fn start_request_log(&self, clock: RunClock) {
        self.requests.start_log(clock);
    }

    /// Takes the logged requests, and the number of older ones that were dropped.
    pub fn take_request_log(&self) -> (Vec<ObservedRequest>, u64) {
        self.requests.take_log()
    }

    /// Whether per-message rules are supported.
    pub const fn is_framed(&self) -> bool {
        self.is_framed
    }

    /// Stops listening, drops every connection, and waits until they are closed. Idempotent.
    pub async fn close(&self) {
        self.stop.send_replace(true);
        let servers = std::mem::take(&mut *lock_mutex(&self.servers));
        for server in servers {
            if let Err(e) = server.await {
                tracing::error!("a proxy task of the fabric failed: {e}");
            }
        }
        if let Some(switch) = &self.switch {
            switch.close().await;
        }
    }

    fn find_link(&self, from: &str, to: &str) -> Option<&Arc<Link>> {
        self.links.get(&(NodeId::from(from), NodeId::from(to)))
    }
}

impl Router for Fabric {
    fn address(&self, from: &str, to: &str) -> Option<SocketAddr> {
        let pair = (NodeId::from(from), NodeId::from(to));
        self.addresses.get(&pair).copied()
    }
}
