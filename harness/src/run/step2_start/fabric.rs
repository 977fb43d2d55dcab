//! The network between the nodes and clients of a run: their addresses, and the links between them.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::Context as _;
use tokio::sync::mpsc;
use tribunal_nemesis::fabric::mirror::{MirrorLayout, MirroredNode};
use tribunal_nemesis::fabric::switch::NodeNetwork;
use tribunal_nemesis::fabric::{Fabric, FabricKind, FabricOptions, LinkSpec, TapSetup};
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::run::RunDir;
use tribunal_results::{NodeEvent, NodeId};
use tribunal_targets::{NodeSpec, Router, System};

use super::messages::{FabricJournal, LineJournal};
use crate::cluster::{AddressBlock, ClusterSetup, ProcfsSocketOwners};
use crate::program::clock::RunClock;
use crate::run::context::environment::ActiveRun;
use crate::suite::plan::{Plan, node_names};
use crate::suite::seed;

pub(super) struct RunNetwork {
    pub(super) fabric: Arc<Fabric>,
    block: Arc<AddressBlock>,
    messages: Option<MessageLog>,
}

enum MessageLog {
    /// Nodes log their messages, and the fabric adds the delivery times.
    Nodes(Arc<FabricJournal>),
    /// The controller routes the messages, and so observes all of them.
    Controller(Arc<LineJournal>),
}

impl RunNetwork {
    /// Reserves addresses, and opens the fabric: a router if the controller routes the target's
    /// messages, and otherwise a proxy for every link, mirrors of literal ports, or a switch.
    pub(super) async fn open(
        run: ActiveRun<'_>,
        target: &dyn System,
        nodes: &[NodeId],
        clock: RunClock,
    ) -> anyhow::Result<Self> {
        let plan = run.plan;
        let block =
            Arc::new(AddressBlock::reserve(None).context("cannot reserve loopback addresses")?);
        let services = routed_services(plan);
        let messages = plan
            .messages
            .then(|| MessageLog::create(services, run.dir, nodes, clock))
            .transpose()?;
        let seed = seed::stream(plan.seed, "links");
        let one_address = advertises_one_address(plan);
        let fabric_options = FabricOptions {
            // If all links to a node share one address, the socket's owner tells who has connected.
            owners: one_address
                .then(|| Arc::new(ProcfsSocketOwners::of(&block, CLIENTS.into())) as _),
            base: plan.topology.rules(nodes, services.unwrap_or_default()),
            listener: messages.as_ref().map(|log| log.tap_setup(nodes, services)),
            // Reference nodes speak the wire protocol, and so do their clients.
            is_framed: plan.has_reference_target(),
        };
        let fabric = if services.is_some() {
            let addresses = listen_addresses(nodes, &block);
            Fabric::open_lines(
                fabric_options,
                &endpoints(nodes, services),
                &addresses,
                seed,
            )
        } else {
            match plan.fabric {
                FabricKind::Proxy if plan.shape().has_literal_ports => {
                    let private = run.context.private.clone().map_err(anyhow::Error::msg)?;
                    let layout = mirror_layout(plan, target, nodes, &block);
                    let _entered = run.context.fabric.enter();
                    Fabric::open_mirrored(private, fabric_options, layout, seed)
                }
                FabricKind::Proxy => {
                    let links = link_specs(nodes, &block, one_address);
                    let opening = Fabric::open(fabric_options, links, seed);
                    let task = async { opening.await.inspect(|fabric| fabric.follow_listeners()) };
                    // The proxies run on the fabric's own runtime, so they must be opened there.
                    run.context.fabric.spawn(task).await?
                }
                FabricKind::Switch => {
                    let private = run.context.private.clone().map_err(anyhow::Error::msg)?;
                    let layouts = target.network_layouts(nodes).map_err(anyhow::Error::msg)?;
                    let clients = CLIENTS.into();
                    Fabric::open_switch(private, &fabric_options, nodes, &layouts, &clients, seed)
                }
            }
        };
        Ok(Self {
            fabric: fabric.context("cannot open the network fabric")?,
            block,
            messages,
        })
    }

    /// What the cluster needs to start `nodes` on this network, and to report them to `events`.
    pub(super) fn cluster_setup<'a>(
        &self,
        target: Arc<dyn System>,
        plan: &Plan,
        dir: &'a RunDir,
        nodes: &[NodeId],
        events: mpsc::UnboundedSender<NodeEvent>,
    ) -> anyhow::Result<ClusterSetup<'a>> {
        let (block, fabric) = (&self.block, &self.fabric);
        let home = |node: &NodeId| Some((node.clone(), fabric.home(node)?.clone()));
        let homes: BTreeMap<NodeId, NodeNetwork> = nodes.iter().filter_map(home).collect();
        Ok(ClusterSetup {
            target,
            specs: node_specs(plan, dir, nodes, block, fabric)?,
            dir,
            block: Arc::clone(block),
            homes,
            program: plan.parts.program()?,
            stamps: plan.messages,
            asserts: plan.assertions,
            ready: plan.ready.0,
            needs: plan.nemesis.needs(),
            versions: plan.reported_versions()?,
            events,
        })
    }

    /// Closes the network and writes the message journal. Returns the error, if any.
    pub(super) async fn close(self, dir: &RunDir) -> Option<String> {
        self.fabric.close().await;
        let written = match self.messages? {
            MessageLog::Nodes(journal) => journal.write(dir),
            MessageLog::Controller(journal) => journal.finish(),
        };
        let error = written.err()?;
        Some(format!("cannot write the message journal: {error}"))
    }
}

impl MessageLog {
    fn create(
        services: Option<&[&str]>,
        dir: &RunDir,
        nodes: &[NodeId],
        clock: RunClock,
    ) -> anyhow::Result<Self> {
        if services.is_none() {
            return Ok(Self::Nodes(Arc::new(FabricJournal::new(nodes, clock))));
        }
        let journal = LineJournal::create(&dir.messages(), &endpoints(nodes, services), clock);
        let journal = journal.context("cannot create the message journal")?;
        Ok(Self::Controller(Arc::new(journal)))
    }

    fn tap_setup(&self, nodes: &[NodeId], services: Option<&[&str]>) -> TapSetup {
        match self {
            Self::Nodes(journal) => TapSetup {
                tap: Arc::clone(journal) as _,
                nodes: nodes.to_vec(),
            },
            Self::Controller(journal) => TapSetup {
                tap: Arc::clone(journal) as _,
                nodes: endpoints(nodes, services),
            },
        }
    }
}

/// The services besides nodes and clients, if the controller routes the target's messages.
fn routed_services(plan: &Plan) -> Option<&'static [&'static str]> {
    plan.find_target()?.facts().carries_lines
}

/// All endpoints of the network: the nodes, the services and the clients, in this order.
fn endpoints(nodes: &[NodeId], services: Option<&[&str]>) -> Vec<NodeId> {
    let services = services.into_iter().flatten().copied().map(NodeId::from);
    let others = services.chain([CLIENTS.into()]);
    nodes.iter().cloned().chain(others).collect()
}

/// The address at which each node listens. The block counts nodes from 1.
fn listen_addresses(nodes: &[NodeId], block: &AddressBlock) -> Vec<(NodeId, SocketAddr)> {
    nodes
        .iter()
        .enumerate()
        .map(|(index, node)| (node.clone(), block.node(index + 1)))
        .collect()
}

/// A node without a client port, such as a ready-made server, listens at its address in the block.
fn mirror_layout(
    plan: &Plan,
    target: &dyn System,
    nodes: &[NodeId],
    block: &AddressBlock,
) -> MirrorLayout {
    let mut layout = MirrorLayout::default();
    for (id, assigned) in listen_addresses(nodes, block) {
        let literal = target
            .client_port(&id)
            .map(|port| (Ipv4Addr::LOCALHOST, port).into());
        let listen = literal.unwrap_or(assigned);
        layout.nodes.push(MirroredNode { id, listen });
    }
    layout.expected_ports.extend(target.mentioned_ports());
    // The baseline also shows the ports that stand in configuration files.
    for link in plan
        .origin
        .profile
        .iter()
        .flat_map(|profile| &profile.links)
    {
        layout
            .expected_ports
            .extend(link.ports.iter().map(|port| port.number));
    }
    layout
}

fn advertises_one_address(plan: &Plan) -> bool {
    plan.system()
        .is_some_and(|system| system.advertises_one_address())
}

/// Returns every directed link between nodes, and from the clients to each node. Usually each link
/// has its own listening address. If nodes advertise one address, all links to a node share it.
fn link_specs(nodes: &[NodeId], block: &AddressBlock, one_address: bool) -> Vec<LinkSpec> {
    let mut links = Vec::new();
    for (j, to) in nodes.iter().enumerate().map(|(j, to)| (j + 1, to)) {
        let mut link = |from: NodeId, listen: SocketAddr| {
            links.push(LinkSpec {
                from,
                to: to.clone(),
                listen,
                dial: block.node(j),
            });
        };
        link(CLIENTS.into(), block.link(0, j));
        if one_address {
            link(CLIENTS.into(), advertised_address(block, j));
        }
        for (i, from) in nodes.iter().enumerate().map(|(i, from)| (i + 1, from)) {
            if one_address {
                link(from.clone(), advertised_address(block, j));
            } else if i != j {
                link(from.clone(), block.link(i, j));
            }
        }
    }
    links
}

/// The address that node `j` advertises if all its peers must use the same one. It is the proxy
/// address of the link from the node to itself.
fn advertised_address(block: &AddressBlock, j: usize) -> SocketAddr {
    block.link(j, j)
}

fn node_specs(
    plan: &Plan,
    dir: &RunDir,
    nodes: &[NodeId],
    block: &AddressBlock,
    fabric: &Fabric,
) -> anyhow::Result<Vec<NodeSpec>> {
    let one_address = advertises_one_address(plan);
    let spec = |(i, id): (usize, &NodeId)| {
        let peers = nodes.iter().filter(|peer| *peer != id).map(|peer| {
            let address = fabric
                .address(id, peer)
                .ok_or_else(|| anyhow::anyhow!("the fabric has no link {id} → {peer}"))?;
            Ok((peer.clone(), address))
        });
        let (listen, reachable_at) = match fabric.home(id) {
            Some(home) => (home.listen, home.listen),
            None => (block.node(i + 1), advertised_address(block, i + 1)),
        };
        Ok(NodeSpec {
            id: id.clone(),
            listen,
            advertised: one_address.then_some(reachable_at),
            peers: peers.collect::<anyhow::Result<_>>()?,
            nodes: node_names(plan).into_iter().map(Into::into).collect(),
            data: dir.node(id).join("data"),
            bug: plan.target.bug.clone(),
            options: plan.target.options.clone(),
        })
    };
    nodes.iter().enumerate().map(spec).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn addresses(one_address: bool) -> BTreeSet<(String, SocketAddr)> {
        let nodes: Vec<NodeId> = ["n1", "n2", "n3"].map(NodeId::from).into();
        let block = AddressBlock::reserve(None).unwrap();
        let own: Vec<_> = (1..=3).map(|i| block.node(i)).collect();
        let links = link_specs(&nodes, &block, one_address);
        let peer_links = links.into_iter().filter(|link| &*link.from != CLIENTS);
        peer_links
            .map(|link| {
                assert!(!own.contains(&link.listen), "{link:?}");
                (link.to.to_string(), link.listen)
            })
            .collect()
    }

    #[test]
    fn links_share_an_address_only_if_the_node_advertises_one() {
        assert_eq!(addresses(false).len(), 6);
        assert_eq!(addresses(true).len(), 3);
    }
}
