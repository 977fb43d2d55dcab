//! The links of a cluster: sets their rules, and closes them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribunal_results::NodeId;
use tribunal_results::history::request::ObservedRequest;
use tribunal_targets::Router;
use tribunal_targets::target::clock::RunClock;

use super::isolation::PortOwner;
use super::links::fate::CorruptionContext;
use super::links::link::{Counters, DirectedLink, Link, LinkSetup};
use super::links::rule::LinkRule;
use super::links::tap::{LinkTap, TapSetup};
use super::links::timer::Timer;
use super::mirror::MirroredPorts;
use super::proxy::gate::NodeGates;
use super::proxy::listener::{SocketOwners, wait_for_stop};
use super::{FabricKind, RequestObserver, switch};
use crate::lock_mutex;
use crate::rng::stream;

/// The owner name under which [`Fabric::set`] stores its rules. Each owner has at most one rule per
/// link.
const DEFAULT_OWNER: &str = "";

/// How long to wait for aborted connections. One that takes longer is still connecting to its node,
/// and notices the abort before it forwards anything.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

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
    pub(super) options: FabricOptions,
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

    /// Creates a link in each direction between any two of the endpoints.
    pub(super) fn link_all(&self, endpoints: &[NodeId]) -> BTreeMap<DirectedLink, Arc<Link>> {
        let mut links = BTreeMap::new();
        for from in endpoints {
            for to in endpoints.iter().filter(|to| *to != from) {
                let link = Arc::new(self.create_link(from, to));
                links.insert((Arc::clone(from), Arc::clone(to)), link);
            }
        }
        links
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
    /// The packet switch, if the fabric uses one.
    pub(super) switch: Option<switch::Switch>,
    /// The proxies at the nodes' literal ports, if they have such ports.
    pub(super) mirrors: Option<Arc<MirroredPorts>>,
    pub(crate) requests: Arc<RequestObserver>,
}

impl Fabric {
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
        self.gates_of(node).for_each(|gates| gates.probe());
    }

    /// The gates of each address at which the node may listen.
    fn gates_of(&self, node: &str) -> impl Iterator<Item = Arc<NodeGates>> {
        let mirrored = self.mirrors.as_ref().map(|mirrors| mirrors.gates_of(node));
        let mirrored = mirrored.into_iter().flatten();
        self.gates.get(node).cloned().into_iter().chain(mirrored)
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

    /// Returns the addresses and the network namespace of a node, if it has its own.
    pub fn home(&self, node: &str) -> Option<&switch::NodeNetwork> {
        match &self.mirrors {
            Some(mirrors) => mirrors.networks.get(node),
            None => self.switch.as_ref()?.networks.get(node),
        }
    }

    /// Whether the nodes share the network of this process, and so could bypass their proxies.
    pub const fn has_shared_network(&self) -> bool {
        self.switch.is_none() && self.mirrors.is_none()
    }

    /// The proxies at the nodes' literal ports, if they have such ports.
    pub const fn mirrors(&self) -> Option<&Arc<MirroredPorts>> {
        self.mirrors.as_ref()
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
        let ends = [from, to].into_iter().flat_map(|end| self.gates_of(end));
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
        let nodes = BTreeSet::from_iter(self.links.keys().map(|link| &link.1));
        let gates = nodes.into_iter().flat_map(|node| self.gates_of(node));
        gates.for_each(|gates| gates.apply_rules());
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
        if let Some(mirrors) = &self.mirrors {
            mirrors.close().await;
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
