//! Every link of a cluster: opened, ruled and closed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use rand_pcg::Pcg64Mcg;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribunal_results::NodeId;
use tribunal_targets::Router;

use super::links::fate::CorruptionContext;
use super::links::link::{Counters, Link, LinkSetup};
use super::links::rule::LinkRule;
use super::links::tap::{LinkTap, TapSetup};
use super::links::timer::Timer;
use super::proxy::listener::{ProxyListener, ProxyRoute, SocketOwners};
use super::{FabricKind, switch};
use crate::{chance, locked};

/// A directed connection path that gets a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkSpec {
    /// Who dials: a node, or `clients`.
    pub from: NodeId,
    /// Who is dialled.
    pub to: NodeId,
    /// Where the proxy listens; port 0 lets the kernel choose. Links to the same node may share an
    /// address, if [`FabricOptions::owners`] tells who dials it.
    pub listen: SocketAddr,
    /// Where `to` itself listens.
    pub dial: SocketAddr,
}

/// The owner of rules that are set without one.
const NOBODY: &str = "";

pub(super) type DirectedLink = (NodeId, NodeId);

/// Options of a fabric.
#[derive(Clone, Debug, Default)]
pub struct FabricOptions {
    /// Rules of directed pairs that always hold, whatever faults add.
    pub base: BTreeMap<(NodeId, NodeId), LinkRule>,
    /// Observes the lines between nodes, if set.
    pub listener: Option<TapSetup>,
    /// Whether nodes and clients send lines of the wire protocol, whose messages rules can hit.
    pub is_framed: bool,
    /// Identifies who dials an address that several links share.
    pub owners: Option<Arc<dyn SocketOwners>>,
}

#[derive(Debug)]
pub(super) struct LinkFactory {
    options: FabricOptions,
    seed: u64,
    receivers: Arc<CorruptionContext>,
    timer: Arc<Timer>,
}

fn chance_of(seed: u64, from: &NodeId, to: &NodeId) -> Pcg64Mcg {
    chance::stream(seed, &["link", from, to])
}

impl LinkFactory {
    pub(super) fn new(
        options: FabricOptions,
        mut nodes: Vec<NodeId>,
        seed: u64,
    ) -> std::io::Result<Self> {
        nodes.sort();
        nodes.dedup();
        Ok(Self {
            options,
            seed,
            receivers: Arc::new(CorruptionContext {
                seed: seed.into(),
                nodes,
            }),
            timer: Timer::start()?,
        })
    }

    pub(super) fn link(&self, from: &NodeId, to: &NodeId) -> Link {
        let pair = (Arc::clone(from), Arc::clone(to));
        let listener = self.options.listener.as_ref();
        let tapped = listener.and_then(|TapSetup { tap, nodes }| {
            let both = nodes.contains(from) && nodes.contains(to);
            both.then(|| LinkTap {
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
            receivers: Arc::clone(&self.receivers),
            chance: chance_of(self.seed, from, to),
            timer: Arc::clone(&self.timer),
        })
    }
}

fn by_address(specs: Vec<LinkSpec>) -> Vec<Vec<LinkSpec>> {
    let mut all: Vec<Vec<LinkSpec>> = Vec::new();
    for spec in specs {
        let same = |shared: &&mut Vec<LinkSpec>| {
            let first = shared.first();
            spec.listen.port() != 0 && first.is_some_and(|first| first.listen == spec.listen)
        };
        match all.iter_mut().find(same) {
            Some(shared) => shared.push(spec),
            None => all.push(vec![spec]),
        }
    }
    all
}

/// Listens on the address that these links share.
async fn listen(shared: &[LinkSpec], options: &FabricOptions) -> std::io::Result<TcpListener> {
    let Some(LinkSpec {
        from, to, listen, ..
    }) = shared.first()
    else {
        return Err(std::io::ErrorKind::InvalidInput.into());
    };
    let why = |e: std::io::Error| {
        std::io::Error::new(
            e.kind(),
            format!("the fabric can't listen on {listen} for the link {from}→{to}: {e}"),
        )
    };
    if shared.len() > 1 && options.owners.is_none() {
        let several = "several links share it, and nothing identifies the caller";
        return Err(why(std::io::Error::new(
            std::io::ErrorKind::InvalidInput,
            several,
        )));
    }
    TcpListener::bind(listen).await.map_err(why)
}

/// The network of a node behind a switch.
#[derive(Clone, Debug)]
pub struct NodeNetwork {
    /// Where the node listens, and other nodes reach it.
    pub listen: SocketAddr,
    /// Where the controller reaches it regardless of rules.
    pub probe: SocketAddr,
    /// The node's network namespace.
    pub namespace: Arc<switch::NetworkNamespace>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FabricTraffic {
    Connections,
    /// Single lines: nothing can be done to a connection.
    Lines,
}

/// Every link of a cluster. Dropping it closes it; [`Fabric::close`] also waits for that.
#[derive(Debug)]
pub struct Fabric {
    pub(super) addresses: BTreeMap<DirectedLink, SocketAddr>,
    pub(super) links: BTreeMap<DirectedLink, Arc<Link>>,
    pub(super) is_framed: bool,
    pub(super) carries: FabricTraffic,
    pub(super) services: Vec<NodeId>,
    pub(super) stop: watch::Sender<bool>,
    pub(super) servers: Mutex<Vec<JoinHandle<()>>>,
    /// Set if packets are switched; otherwise proxies carry bytes.
    pub(super) switch: Option<switch::Switch>,
}

impl Fabric {
    /// Listens for every link. `seed` seeds the jitter, one stream per directed pair.
    ///
    /// # Errors
    /// If an address can't be listened on, or is shared although nothing identifies the caller; the error
    /// names link and address.
    pub async fn open(specs: Vec<LinkSpec>, seed: u64) -> std::io::Result<Arc<Self>> {
        Self::open_as(FabricOptions::default(), specs, seed).await
    }

    /// Like [`open`](Self::open), with options.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub async fn open_as(
        options: FabricOptions,
        specs: Vec<LinkSpec>,
        seed: u64,
    ) -> std::io::Result<Arc<Self>> {
        let nodes = specs.iter().map(|spec| Arc::clone(&spec.to)).collect();
        let maker = LinkFactory::new(options, nodes, seed)?;
        let mut addresses = BTreeMap::new();
        let mut links = BTreeMap::new();
        let mut servers = Vec::new();
        let stop = watch::Sender::new(false);
        for shared in by_address(specs) {
            let listener = listen(&shared, &maker.options).await?;
            let mut door = ProxyListener {
                dials: Vec::new(),
                owners: maker.options.owners.clone(),
            };
            for spec in shared {
                let mut link = |from: &NodeId, to: &NodeId| {
                    let link = links
                        .entry((Arc::clone(from), Arc::clone(to)))
                        .or_insert_with(|| Arc::new(maker.link(from, to)));
                    Arc::clone(link)
                };
                let dial = Arc::new(ProxyRoute {
                    to: spec.dial,
                    forth: link(&spec.from, &spec.to),
                    back: link(&spec.to, &spec.from),
                });
                door.dials.push((Arc::clone(&spec.from), dial));
                let pair = (spec.from, spec.to);
                addresses.entry(pair).or_insert(listener.local_addr()?);
            }
            servers.push(tokio::spawn(
                Arc::new(door).serve(listener, stop.subscribe()),
            ));
        }
        Ok(Arc::new(Self {
            addresses,
            links,
            is_framed: maker.options.is_framed,
            carries: FabricTraffic::Connections,
            services: Vec::new(),
            stop,
            servers: Mutex::new(servers),
            switch: None,
        }))
    }

    /// Puts a switch between nodes in network namespaces of their own. `clients` is the name of the
    /// controller's end of links. Lines cannot be observed: a switch carries packets.
    ///
    /// # Errors
    /// If the machine does not allow it; the error says what to do.
    pub fn open_switch(
        private: switch::PrivateNetwork,
        options: &FabricOptions,
        nodes: &[NodeId],
        clients: &NodeId,
        seed: u64,
    ) -> std::io::Result<Arc<Self>> {
        let maker = LinkFactory::new(options.clone(), nodes.to_vec(), seed)?;
        let ends = || nodes.iter().chain([clients]);
        let pairs = ends().flat_map(|from| ends().map(move |to| (from, to)));
        let links: BTreeMap<DirectedLink, Arc<Link>> = pairs
            .filter(|(from, to)| from != to)
            .map(|(from, to)| {
                let link = Arc::new(maker.link(from, to));
                ((Arc::clone(from), Arc::clone(to)), link)
            })
            .collect();
        let switch = switch::Switch::start(private, nodes, |from, to| {
            let name = |end: Option<&NodeId>| Arc::clone(end.unwrap_or(clients));
            links.get(&(name(from), name(to))).cloned()
        })?;
        let address = |(from, to): &DirectedLink| {
            let home = switch.homes.get(to)?;
            Some(((Arc::clone(from), Arc::clone(to)), home.listen))
        };
        Ok(Arc::new(Self {
            addresses: links.keys().filter_map(address).collect(),
            links,
            // Packets are not read as lines.
            is_framed: false,
            carries: FabricTraffic::Connections,
            services: Vec::new(),
            stop: watch::Sender::new(false),
            servers: Mutex::default(),
            switch: Some(switch),
        }))
    }

    /// Restarts the random streams of all links from a new seed.
    pub fn reseed(&self, seed: u64) {
        for ((from, to), link) in &self.links {
            link.reseed(seed, chance_of(seed, from, to));
        }
    }

    /// Whether proxies or a switch carry the traffic.
    pub const fn kind(&self) -> FabricKind {
        match self.switch {
            None => FabricKind::Proxy,
            Some(_) => FabricKind::Switch,
        }
    }

    /// The network of a node, if the fabric is a switch.
    pub fn home(&self, node: &str) -> Option<&NodeNetwork> {
        self.switch.as_ref()?.homes.get(node)
    }

    /// Tells a switch that rules have changed.
    fn changed(&self) {
        if let Some(switch) = &self.switch {
            switch.wake();
        }
    }

    /// Puts a rule in force at once, also on existing connections, in place of the one before.
    /// Returns whether there is such a link (dialled by either side).
    pub fn set(&self, from: &str, to: &str, rule: LinkRule) -> bool {
        self.impose(NOBODY, from, to, rule)
    }

    /// Like [`set`](Self::set), for a named owner: rules of different owners hold together. Also
    /// returns `false` for a rule about connections if the fabric carries single lines.
    pub fn impose(&self, by: &str, from: &str, to: &str, rule: LinkRule) -> bool {
        if self.carries == FabricTraffic::Lines && rule.is_about_connections() {
            return false;
        }
        let is_link = self.link(from, to).map(|link| link.set(by, rule)).is_some();
        self.changed();
        is_link
    }

    /// Clears the rule of [`set`](Self::set); bytes that it held back flow.
    pub fn clear(&self, from: &str, to: &str) {
        self.clear_of(NOBODY, from, to);
    }

    /// Clears the rule of one owner.
    pub fn clear_of(&self, by: &str, from: &str, to: &str) {
        if let Some(link) = self.link(from, to) {
            link.clear(by);
        }
        self.changed();
    }

    /// The former name of [`clear_of`](Self::clear_of).
    #[doc(hidden)]
    pub fn lift(&self, by: &str, from: &str, to: &str) {
        self.clear_of(by, from, to);
    }

    /// Clears every rule.
    pub fn clear_all(&self) {
        for link in self.links.values() {
            link.clear_all();
        }
        self.changed();
    }

    /// What the link did since the fabric was opened; zeros if there is no such link.
    pub fn counters(&self, from: &str, to: &str) -> Counters {
        self.link(from, to)
            .map(|link| link.counters())
            .unwrap_or_default()
    }

    /// What the link did since [`set`](Self::set), even after the rule was cleared.
    pub fn since_set(&self, from: &str, to: &str) -> Counters {
        self.since_imposed(NOBODY, from, to)
    }

    /// What the link did since the owner's rule was set, even after it was cleared.
    pub fn since_imposed(&self, by: &str, from: &str, to: &str) -> Counters {
        self.link(from, to)
            .map(|link| link.since_set(by))
            .unwrap_or_default()
    }

    /// Participants other than nodes and clients.
    pub fn services(&self) -> &[NodeId] {
        &self.services
    }

    /// Whether rules can be about single messages.
    pub const fn is_framed(&self) -> bool {
        self.is_framed
    }

    /// Stops listening and drops every connection; returns when that is done. Idempotent.
    pub async fn close(&self) {
        self.stop.send_replace(true);
        let servers = std::mem::take(&mut *locked(&self.servers));
        for server in servers {
            if let Err(e) = server.await {
                tracing::error!("a link of the fabric failed: {e}");
            }
        }
        if let Some(switch) = &self.switch {
            switch.close().await;
        }
    }

    fn link(&self, from: &str, to: &str) -> Option<&Arc<Link>> {
        self.links.get(&(NodeId::from(from), NodeId::from(to)))
    }
}

impl Router for Fabric {
    fn address(&self, from: &str, to: &str) -> Option<SocketAddr> {
        let pair = (NodeId::from(from), NodeId::from(to));
        self.addresses.get(&pair).copied()
    }
}
