//! Partitions: bytes and connection attempts between parts of the cluster are held back until the
//! fault is healed.
//!
//! Each shape is a deterministic function from an ordering of the nodes to the links to cut.
//! Randomness comes from shuffling the nodes first.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_targets::Pending;

use super::{CLIENTS, DirectedLink, Direction, cut_off, heal_links, install};
use crate::context::FaultContext;
use crate::fabric::LinkRule;
use crate::fault::{
    HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault, build_chooser,
};
use crate::faults::aim::{self, NameOrList, NodeSelector};
use crate::profile::{FaultParameter, FaultPriority, FaultProfile, FaultScope};

/// The fault `partition`.
#[derive(Debug)]
pub struct Partition;

/// Extends a partition to the target's auxiliary services, by putting them on the same side as the
/// clients. The clients' own links stay cut only if `cut_clients` is set.
fn extend_to_services(
    links: &BTreeSet<DirectedLink>,
    cut_clients: bool,
    services: &[NodeId],
) -> BTreeSet<DirectedLink> {
    let is_client = |end: &NodeId| **end == *CLIENTS;
    let mut extended = BTreeSet::new();
    for (from, to) in links {
        for service in services {
            match (is_client(from), is_client(to)) {
                (true, _) => extended.insert((service.clone(), to.clone())),
                (_, true) => extended.insert((from.clone(), service.clone())),
                _ => false,
            };
        }
        if cut_clients || !(is_client(from) || is_client(to)) {
            extended.insert((from.clone(), to.clone()));
        }
    }
    extended
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// How the nodes are divided. `one` isolates one node, and `primaries` each leader. `halves`
    /// and `majority` form two sides. With `majorities-ring`, each node sees a different majority.
    /// With `bridge`, two halves share one node. With `one-way`, one node sends or receives
    /// nothing. `ring-cut` cuts one link. `random` chooses any of these except `ring-cut`. A list
    /// such as `[[n1], [n2, n3]]` names the sides.
    #[schemars(schema_with = "shape_schema", extend("default" = "random"))]
    shape: PartitionShape,
    /// Two nodes or groups: only the links between them are cut.
    between: Option<(String, String)>,
    /// Whether the smaller side is separated from the clients too.
    clients: bool,
    /// Whether the smaller side is also separated from the target's auxiliary services, if there
    /// are any.
    services: bool,
    /// Which direction of the smaller side's traffic is cut.
    direction: Option<Direction>,
    /// What happens to open connections when the partition is healed.
    connections: CutConnections,
}

/// What healing does to the connections across a partition.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum CutConnections {
    /// They deliver the blocked data.
    #[default]
    Keep,
    /// They are reset and lose the blocked data, as if they had timed out.
    Reset,
}

impl Options {
    fn choose_injection(
        &self,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        let clients = self.clients || self.services;
        let cut = match &self.between {
            Some(ends) => Some(cut_between(ends, self.direction, context, rng)?),
            None => self.shape.choose(context, clients, self.direction, rng),
        };
        let mut cut = cut.ok_or_else(|| {
            let selector = match self.shape {
                PartitionShape::Primaries => NodeSelector::Leader,
                _ => NodeSelector::Random,
            };
            selector.no_eligible_node(context)
        })?;
        if self.services {
            cut.links = extend_to_services(&cut.links, self.clients, context.fabric.services());
        }
        let is_affected = |node: &&_| cut.links.iter().any(|(a, b)| a == *node || b == *node);
        let (ending, detail) = match self.connections {
            CutConnections::Keep => ("", Json::Null),
            CutConnections::Reset => (
                ", then reset connections",
                json!({ "connections": "reset" }),
            ),
        };
        Ok(Injection {
            fault: Partition.name().to_owned(),
            nodes: context.nodes.iter().filter(is_affected).cloned().collect(),
            what: format!("partition {}{ending}", cut.what),
            links: cut.links.into_iter().collect(),
            detail,
        })
    }
}

impl RegisteredFault for Partition {
    fn name(&self) -> &'static str {
        "partition"
    }

    fn about(&self) -> &'static str {
        "cuts the links between groups of nodes; healing delivers or drops the blocked traffic"
    }

    fn profile(&self) -> FaultProfile {
        FaultProfile::outage(FaultScope::Cut, "partition")
            .with_priority(FaultPriority::High)
            .with_parameters(&[("connections", FaultParameter::OneOf(&["keep", "reset"]))])
    }

    fn colour(&self) -> &'static str {
        "#d9d24a"
    }

    fn cuts_links(&self) -> bool {
        true
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Options>())
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        build_chooser(decode(options), Options::choose_injection)
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move { install(injection, context, LinkRule::cut()) })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            if injection.detail["connections"] == "reset" {
                context
                    .fabric
                    .abort_connections(&injection.fault, &injection.links)
                    .await;
            }
            heal_links(injection, context, |counters| {
                counters.bytes_held + counters.attempts_while_cut
            })
        })
    }

    fn disables(&self, injection: &Injection, context: &FaultContext) -> Vec<NodeId> {
        cut_off(&injection.links, &context.voters())
    }
}

/// A concrete partition: the links to cut.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionCut {
    /// A short description of the separated nodes.
    pub what: String,
    /// The directed links that are cut.
    pub links: BTreeSet<DirectedLink>,
}

/// A kind of partition. In suites: one of the names below, or groups such as `[[n1], [n2, n3]]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PartitionShape {
    /// `one`: separates a single node from all others.
    One,
    /// `halves`: two sides of (almost) equal size.
    Halves,
    /// `majority`: separates the smallest majority from the remaining nodes.
    Majority,
    /// `majorities-ring`: every node sees a majority, but not the same one.
    MajoritiesRing,
    /// `bridge`: two halves that see each other only through one node.
    Bridge,
    /// `one-way`: one node sends nothing, or receives nothing.
    OneWay,
    /// `primaries`: isolates each node that claims to be the leader. All other nodes stay connected.
    Primaries,
    /// `ring-cut`: arranges the nodes in a ring, and cuts only the link between two neighbours.
    RingCut,
    /// `random`: any of the above except `ring-cut`, which often has little effect.
    #[default]
    Random,
    /// Groups that cannot reach each other. Unlisted nodes form an additional group.
    Groups(Vec<Vec<String>>),
}

static NAMED: [(&str, PartitionShape); 9] = [
    ("one", PartitionShape::One),
    ("halves", PartitionShape::Halves),
    ("majority", PartitionShape::Majority),
    ("majorities-ring", PartitionShape::MajoritiesRing),
    ("bridge", PartitionShape::Bridge),
    ("one-way", PartitionShape::OneWay),
    ("primaries", PartitionShape::Primaries),
    ("ring-cut", PartitionShape::RingCut),
    ("random", PartitionShape::Random),
];

impl PartitionShape {
    /// Chooses the links to cut. Returns `None` if the cluster is too small for this shape, or if
    /// the shape needs a leader and there is none.
    ///
    /// With `cut_clients`, the smaller side is also separated from the clients. `direction` selects
    /// which of the smaller side's traffic is cut. It defaults to both directions, except for
    /// `one-way` and `ring-cut`, where it is random.
    pub fn choose(
        &self,
        context: &FaultContext,
        cut_clients: bool,
        direction: Option<Direction>,
        rng: &mut Pcg64Mcg,
    ) -> Option<PartitionCut> {
        let mut nodes = context.nodes.clone();
        nodes.retain(|node| !context.is_absent(node));
        let (nodes, voters) = (&nodes, context.voters());
        // Make all random choices up front, so that building a shape consumes no randomness.
        let order = aim::shuffled(nodes, rng);
        let outgoing = match direction.unwrap_or_default() {
            Direction::Out => true,
            Direction::In => false,
            Direction::Both | Direction::Random => rng.random_bool(0.5),
        };
        let at = rng.random_range(0..nodes.len().max(1));
        let ring_direction = direction.unwrap_or_default().decide(rng);
        let side_direction = direction.unwrap_or(Direction::Both).decide(rng);
        let part = |groups: &[Vec<NodeId>]| part(groups, cut_clients, side_direction);
        let build = |shape: &Self| {
            let cut = match shape {
                Self::One => part(&lone(&order)),
                Self::Halves => part(&halves(&order)),
                Self::Majority => {
                    let (inside, outside): (Vec<_>, _) =
                        order.iter().cloned().partition(|it| voters.contains(it));
                    let mut sides = majority(&inside);
                    sides[0].extend(outside);
                    part(&sides)
                }
                Self::MajoritiesRing => majorities_ring(&order),
                Self::Bridge => bridge(&order),
                Self::OneWay => one_way(&order, outgoing, cut_clients),
                Self::Primaries => part(&primaries(nodes, &context.roles.leaders)),
                Self::RingCut => ring_cut(nodes, at, ring_direction),
                Self::Groups(groups) => part(&resolve_groups(groups, context)),
                Self::Random => PartitionCut::default(),
            };
            (!cut.links.is_empty()).then_some(cut)
        };
        if *self != Self::Random {
            return build(self);
        }
        // Choose only among the shapes that cut at least one link in this cluster.
        let possible: Vec<PartitionCut> = NAMED
            .iter()
            .filter(|(_, shape)| *shape != Self::RingCut)
            .filter_map(|(_, shape)| build(shape))
            .collect();
        possible.choose(rng).cloned()
    }
}

/// Splits the nodes into two groups: the first node, and all others.
pub fn lone(order: &[NodeId]) -> Vec<Vec<NodeId>> {
    split_nodes(order, 1)
}

/// Splits into two halves, the smaller one first.
pub fn halves(order: &[NodeId]) -> Vec<Vec<NodeId>> {
    split_nodes(order, order.len() / 2)
}

/// Splits into the largest minority and the smallest majority.
pub fn majority(order: &[NodeId]) -> Vec<Vec<NodeId>> {
    split_nodes(
        order,
        order.len() - aim::majority(order.len()).min(order.len()),
    )
}

fn split_nodes(order: &[NodeId], index: usize) -> Vec<Vec<NodeId>> {
    let (left, right) = order.split_at(index.min(order.len()));
    vec![left.to_vec(), right.to_vec()]
}

/// Returns the partition that cuts all links between two endpoints. Each endpoint is a node, a node
/// group or the clients.
///
/// # Errors
/// Fails if an endpoint does not exist.
pub(crate) fn cut_between(
    (first, second): &(String, String),
    direction: Option<Direction>,
    context: &FaultContext,
    rng: &mut Pcg64Mcg,
) -> Result<PartitionCut, String> {
    let end = |name: &String| match aim::resolve_node_or_group(name, &context.nodes) {
        _ if name == CLIENTS => Ok(vec![CLIENTS.into()]),
        unknown if unknown.is_empty() => {
            let nodes = context.nodes.join(", ");
            Err(format!(
                "there is no node or group `{name}`; the nodes are {nodes}"
            ))
        }
        nodes => Ok(nodes),
    };
    let direction = direction.unwrap_or(Direction::Both).decide(rng);
    let (first, mut second) = (end(first)?, end(second)?);
    // Between a node and its own group are its links to the others.
    second.retain(|node| first != std::slice::from_ref(node));
    Ok(part(&[first, second], false, direction))
}

/// Resolves the groups of a suite to nodes. A node joins the first group that lists it. Unlisted
/// nodes form an additional group.
fn resolve_groups(groups: &[Vec<String>], context: &FaultContext) -> Vec<Vec<NodeId>> {
    let mut chosen = vec![Vec::new(); groups.len() + 1];
    for node in &context.nodes {
        let is_named = |name: &String| aim::resolve_name(name, context).contains(node);
        match groups.iter().position(|group| group.iter().any(is_named)) {
            None if context.is_absent(node) => {}
            index => chosen[index.unwrap_or(groups.len())].push(node.clone()),
        }
    }
    chosen.retain(|group| !group.is_empty());
    chosen
}

/// Puts each leader in a group of its own, and all other nodes in one group.
pub fn primaries(nodes: &[NodeId], leaders: &[NodeId]) -> Vec<Vec<NodeId>> {
    if leaders.is_empty() {
        return Vec::new();
    }
    let (leading, others): (Vec<_>, Vec<_>) = nodes
        .iter()
        .cloned()
        .partition(|node| leaders.contains(node));
    let mut groups: Vec<Vec<NodeId>> = leading.into_iter().map(|node| vec![node]).collect();
    groups.push(others);
    groups
}

/// Returns the partition that cuts all links between `groups`. With `cut_clients`, the clients can
/// reach only the largest group.
pub fn separate(groups: &[Vec<NodeId>], cut_clients: bool) -> PartitionCut {
    part(groups, cut_clients, Direction::Both)
}

/// Like [`separate`], but can cut one direction only. `Out` cuts the traffic from each group to the
/// groups after it in `groups`, and `In` cuts the opposite direction.
pub fn part(groups: &[Vec<NodeId>], cut_clients: bool, direction: Direction) -> PartitionCut {
    let sign = match direction {
        Direction::Out => "→",
        Direction::In => "←",
        Direction::Both | Direction::Random => "|",
    };
    let names: Vec<String> = groups
        .iter()
        .filter(|group| !group.is_empty())
        .map(|group| format!("{{{}}}", group.join(",")))
        .collect();
    let mut groups = groups.to_vec();
    if cut_clients && let Some(largest) = groups.iter_mut().max_by_key(|group| group.len()) {
        largest.push(CLIENTS.into());
    }
    let mut links = BTreeSet::new();
    for (i, group) in groups.iter().enumerate() {
        for other in groups.iter().skip(i + 1) {
            if direction != Direction::In {
                links.extend(all_links(group, other));
            }
            if direction != Direction::Out {
                links.extend(all_links(other, group));
            }
        }
    }
    PartitionCut {
        what: names.join(&format!(" {sign} ")),
        links,
    }
}

fn all_links<'a>(from: &'a [NodeId], to: &'a [NodeId]) -> impl Iterator<Item = DirectedLink> + 'a {
    from.iter()
        .flat_map(move |a| to.iter().map(move |b| (a.clone(), b.clone())))
}

/// Splits the nodes into two halves that can reach each other only through a bridge node. The first
/// node of the second half becomes the bridge.
pub fn bridge(order: &[NodeId]) -> PartitionCut {
    // The bridge is in neither group, so none of its links is cut.
    let (left, right) = order.split_at(order.len() / 2);
    let Some((bridge, right)) = right.split_first() else {
        return PartitionCut::default();
    };
    let mut cut = separate(&[left.to_vec(), right.to_vec()], false);
    cut.what = format!("{} through {bridge}", cut.what);
    cut
}

/// Cuts either the outgoing or the incoming links of the first node. With `cut_clients`, this
/// includes the node's link with the clients.
pub fn one_way(order: &[NodeId], outgoing: bool, cut_clients: bool) -> PartitionCut {
    let Some(loner) = order.first() else {
        return PartitionCut::default();
    };
    let (direction, verb) = match outgoing {
        true => (Direction::Out, "sends"),
        false => (Direction::In, "receives"),
    };
    PartitionCut {
        what: format!("one-way: {loner} {verb} nothing"),
        ..part(&lone(order), cut_clients, direction)
    }
}

/// Cuts the link between the node at `index` and its successor in the ring, in the given direction.
pub fn ring_cut(nodes: &[NodeId], index: usize, direction: Direction) -> PartitionCut {
    let ring = || nodes.iter().cycle().skip(index);
    let (Some(node), Some(next)) = (ring().next(), ring().nth(1)) else {
        return PartitionCut::default();
    };
    if node == next {
        return PartitionCut::default();
    }
    let ends = [vec![node.clone()], vec![next.clone()]];
    let mut cut = part(&ends, false, direction);
    cut.what = format!("the ring at {}", cut.what);
    cut
}

/// Leaves each node just enough links to see a majority, so that the nodes see different majorities.
///
/// The remaining links form a Harary graph (F. Harary, "The maximum connectivity of a graph", PNAS
/// 48, 1962) of degree ⌊n/2⌋, the best connected graph with that number of links. For 3 nodes it is
/// a path: its ends see two nodes, its middle sees all.
pub fn majorities_ring(order: &[NodeId]) -> PartitionCut {
    let n = order.len();
    // With ⌊n/2⌋ neighbours plus itself, a node sees the smallest majority.
    let kept = harary_edges(n / 2, n);
    let is_cut = |a: usize, b: usize| a != b && !kept.contains(&(a, b)) && !kept.contains(&(b, a));
    let mut links = BTreeSet::new();
    for (a, from) in order.iter().enumerate() {
        for (b, to) in order.iter().enumerate() {
            if is_cut(a, b) {
                links.insert((from.clone(), to.clone()));
            }
        }
    }
    PartitionCut {
        what: format!("majorities in the ring {}", order.join("–")),
        links,
    }
}

/// The edges of the Harary graph with minimum degree `degree` on `n` vertices, for `degree` < `n`.
fn harary_edges(degree: usize, n: usize) -> BTreeSet<(usize, usize)> {
    let mut edges = BTreeSet::new();
    // Connect each vertex to its `degree / 2` nearest neighbours on either side of the ring.
    for step in 1..=degree / 2 {
        edges.extend((0..n).map(|i| (i, (i + step) % n)));
    }
    if degree % 2 == 1 {
        // For an odd degree, also connect opposite vertices. If `n` is odd too, one vertex must get
        // two of these edges, because the sum of all degrees is always even.
        let opposites = n.div_ceil(2);
        edges.extend((0..opposites).map(|i| (i, (i + n / 2) % n)));
    }
    edges
}

fn shape_schema(generator: &mut SchemaGenerator) -> Schema {
    let names = NAMED.each_ref().map(|(name, _)| *name);
    json_schema!({ "anyOf": [{ "enum": names }, generator.subschema_for::<Vec<Vec<String>>>()] })
}

impl<'de> Deserialize<'de> for PartitionShape {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_any(NameOrList {
            named: &NAMED,
            from_name: |_| None,
            list: "groups such as [[n1], [n2, n3]]",
            from_list: |groups: Vec<Vec<String>>| match groups.is_empty()
                || groups.iter().any(Vec::is_empty)
            {
                true => Err("must list at least one group, with at least one node in each"),
                false => Ok(Self::Groups(groups)),
            },
        })
    }
}

#[cfg(test)]
#[path = "partition_tests.rs"]
mod tests;
