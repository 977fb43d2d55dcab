//! The network between the nodes and clients of a run: their addresses, and the links between them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use tokio::sync::mpsc;
use tribunal_nemesis::fabric::switch::NodeNetwork;
use tribunal_nemesis::fabric::{Fabric, FabricKind, LinkSpec, Nature, TapSetup};
use tribunal_results::run::RunDir;
use tribunal_results::{NodeEvent, NodeId};
use tribunal_targets::{NodeSpec, Router, System, Target};

use super::cluster::{AddressBlock, ClusterSetup, ProcfsSocketOwners};
use super::context::ActiveRun;
use super::messages::{FabricJournal, LineJournal};
use crate::program::clock::RunClock;
use crate::suite::plan::Plan;
use crate::suite::seed;

pub(super) const CLIENTS: &str = "clients";

pub(super) struct RunNetwork {
    pub(super) fabric: Arc<Fabric>,
    block: Arc<AddressBlock>,
    messages: Option<MessageLog>,
}

enum MessageLog {
    /// Nodes keep files of them; the fabric adds when each arrived.
    Nodes(Arc<FabricJournal>),
    /// The controller carries the lines, and sees everything itself.
    Controller(Arc<LineJournal>),
}

impl RunNetwork {
    /// Reserves addresses, and opens a proxy for every link between them, or a switch.
    pub(super) async fn open(
        run: ActiveRun<'_>,
        nodes: &[NodeId],
        clock: RunClock,
    ) -> anyhow::Result<Self> {
        let plan = run.plan;
        let block =
            Arc::new(AddressBlock::reserve(None).context("cannot reserve loopback addresses")?);
        let services = carried_services(plan);
        let messages = plan
            .messages
            .then(|| MessageLog::begin(services, run.dir, nodes, clock))
            .transpose()?;
        let seed = seed::stream(plan.seed, "links");
        let one_address = has_one_address(plan);
        let nature = Nature {
            owners: one_address
                .then(|| Arc::new(ProcfsSocketOwners::of(&block, CLIENTS.into())) as _),
            base: plan.topology.rules(nodes, services.unwrap_or_default()),
            listener: messages.as_ref().map(|log| log.tap(nodes, services)),
            // Reference nodes speak the wire protocol, and so do their clients.
            is_framed: plan
                .ask(|target, _| target.reference().is_some())
                .unwrap_or(false),
        };
        let fabric = match plan.fabric {
            _ if services.is_some() => {
                let listens = |(i, id): (usize, &NodeId)| (id.clone(), block.node(i + 1));
                let addresses: Vec<_> = nodes.iter().enumerate().map(listens).collect();
                Fabric::open_lines(nature, &endpoints(nodes, services), &addresses, seed)
            }
            FabricKind::Proxy => {
                let opening = Fabric::open_as(nature, links(nodes, &block, one_address), seed);
                run.context.fabric.spawn(opening).await?
            }
            FabricKind::Switch => {
                let private = run.context.private.clone().map_err(anyhow::Error::msg)?;
                Fabric::open_switch(private, &nature, nodes, &CLIENTS.into(), seed)
            }
        };
        Ok(Self {
            fabric: fabric.context("cannot open the network fabric")?,
            block,
            messages,
        })
    }

    pub(super) fn cluster_setup<'a>(
        &self,
        target: System,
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
            versions: plan.versions_told()?,
            events,
        })
    }

    /// Closes the network and writes the message journal; returns what went wrong.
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
    fn begin(
        services: Option<&[&str]>,
        dir: &RunDir,
        nodes: &[NodeId],
        clock: RunClock,
    ) -> anyhow::Result<Self> {
        if services.is_none() {
            return Ok(Self::Nodes(Arc::new(FabricJournal::new(nodes, clock))));
        }
        let journal = LineJournal::create(&dir.messages(), &endpoints(nodes, services), clock);
        let journal = journal.context("cannot begin the message journal")?;
        Ok(Self::Controller(Arc::new(journal)))
    }

    fn tap(&self, nodes: &[NodeId], services: Option<&[&str]>) -> TapSetup {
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

/// The services besides nodes and clients, if the target has the controller carry their lines.
fn carried_services(plan: &Plan) -> Option<&'static [&'static str]> {
    plan.ask(|target, _| target.carries_lines())?
}

/// Everything that has links: nodes, services and clients, in this order.
fn endpoints(nodes: &[NodeId], services: Option<&[&str]>) -> Vec<NodeId> {
    let services = services.into_iter().flatten().copied().map(NodeId::from);
    let others = services.chain([CLIENTS.into()]);
    nodes.iter().cloned().chain(others).collect()
}

fn has_one_address(plan: &Plan) -> bool {
    plan.ask(Target::advertises_one_address).unwrap_or(false)
}

/// Returns every directed link between nodes, and from the clients to each node. Usually each has a
/// listening address of its own; if nodes advertise one address, all links to it begin there.
fn links(nodes: &[NodeId], block: &AddressBlock, one_address: bool) -> Vec<LinkSpec> {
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
            link(CLIENTS.into(), advertised(block, j));
        }
        for (i, from) in nodes.iter().enumerate().map(|(i, from)| (i + 1, from)) {
            if one_address {
                link(from.clone(), advertised(block, j));
            } else if i != j {
                link(from.clone(), block.link(i, j));
            }
        }
    }
    links
}

/// The one address that node `j` advertises: that of the link from the node to itself.
fn advertised(block: &AddressBlock, j: usize) -> SocketAddr {
    block.link(j, j)
}

fn node_specs(
    plan: &Plan,
    dir: &RunDir,
    nodes: &[NodeId],
    block: &AddressBlock,
    fabric: &Fabric,
) -> anyhow::Result<Vec<NodeSpec>> {
    let one_address = has_one_address(plan);
    let spec = |(i, id): (usize, &NodeId)| {
        let peers = nodes.iter().filter(|peer| *peer != id).map(|peer| {
            let address = fabric
                .address(id, peer)
                .ok_or_else(|| anyhow::anyhow!("the fabric has no link {id} → {peer}"))?;
            Ok((peer.clone(), address))
        });
        let (listen, reached) = match fabric.home(id) {
            Some(home) => (home.listen, home.listen),
            None => (block.node(i + 1), advertised(block, i + 1)),
        };
        Ok(NodeSpec {
            id: id.clone(),
            listen,
            advertised: one_address.then_some(reached),
            peers: peers.collect::<anyhow::Result<_>>()?,
            nodes: nodes.to_vec(),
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
        let links = links(&nodes, &block, one_address);
        let told = links.into_iter().filter(|link| &*link.from != CLIENTS);
        told.map(|link| {
            assert!(!own.contains(&link.listen), "{link:?}");
            (link.to.to_string(), link.listen)
        })
        .collect()
    }

    #[test]
    fn all_dial_a_node_at_one_address_only_if_it_advertises_one() {
        assert_eq!(addresses(false).len(), 6);
        assert_eq!(addresses(true).len(), 3);
    }
}
