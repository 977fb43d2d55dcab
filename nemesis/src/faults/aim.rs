//! Which nodes a fault hits.

use std::fmt;

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use tribunal_results::{NodeId, NodeState};

use crate::field::FaultContext;

/// Which nodes to break. In suites: one of the names in `NAMED`, a group such as `store`, one of
/// the names in a group such as `one of store`, or a list of nodes and groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum NodeSelector {
    /// One node.
    One,
    /// The largest minority; at least one node.
    Minority,
    /// The smallest majority.
    Majority,
    /// Every node.
    All,
    /// The node that claims to lead; if several do, the one that most nodes follow.
    Leader,
    /// The nodes that do not claim to lead; empty if no node does.
    Followers,
    /// The nodes that hold a lock, or through which a client holds one.
    Holder,
    /// A random subset. Its size is uniform between one and the largest minority (at least one).
    #[default]
    Random,
    /// The named nodes, and those of the named groups.
    Given(Vec<String>),
    /// The same choice within a group, as if that were the cluster.
    Of(Box<Self>, String),
}

/// The nodes that a name means: one, or those of a group, which are called `store.n1`.
pub(super) fn meant(name: &str, nodes: &[NodeId]) -> Vec<NodeId> {
    those(nodes, |node| {
        let rest = node.strip_prefix(name);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    })
}

/// The largest number of nodes out of `n` that is less than half.
pub fn minority(n: usize) -> usize {
    n.saturating_sub(1) / 2
}

/// The smallest number of nodes out of `n` that is more than half.
pub fn majority(n: usize) -> usize {
    n / 2 + 1
}

static NAMED: [(&str, NodeSelector); 8] = [
    ("one", NodeSelector::One),
    ("minority", NodeSelector::Minority),
    ("majority", NodeSelector::Majority),
    ("all", NodeSelector::All),
    ("leader", NodeSelector::Leader),
    ("followers", NodeSelector::Followers),
    ("holder", NodeSelector::Holder),
    ("random", NodeSelector::Random),
];

impl NodeSelector {
    /// Chooses among `candidates`, in the order of the cluster; empty if none is eligible. Sizes
    /// refer to the whole cluster, roles to the last [look](FaultContext::look).
    pub fn choose(
        &self,
        field: &FaultContext,
        candidates: &[NodeId],
        rng: &mut Pcg64Mcg,
    ) -> Vec<NodeId> {
        if let Self::Of(choice, group) = self {
            let within = FaultContext {
                nodes: meant(group, &field.nodes),
                ..field.clone()
            };
            let candidates = meant(group, candidates);
            return choice.choose(&within, &candidates, rng);
        }
        let roles = &field.roles;
        let n = field.nodes.len();
        let size = match self {
            Self::One => 1,
            Self::Minority => minority(n).max(1),
            Self::Majority => majority(n),
            Self::All => n,
            Self::Random | Self::Of(..) => rng.random_range(1..=minority(n).max(1)),
            Self::Leader => {
                let leader = roles.leaders.iter().find(|node| candidates.contains(node));
                return leader.into_iter().cloned().collect();
            }
            Self::Followers if roles.leaders.is_empty() => return Vec::new(),
            Self::Followers => {
                return those(&field.nodes, |node| {
                    candidates.contains(node) && !roles.leaders.contains(node)
                });
            }
            Self::Holder => {
                return those(&field.nodes, |node| {
                    candidates.contains(node) && roles.holders.contains(node)
                });
            }
            Self::Given(names) => return given(names, candidates),
        };
        let mut chosen = shuffled(candidates, rng);
        chosen.truncate(size);
        those(&field.nodes, |node| chosen.contains(node))
    }

    /// The nodes that it names, by their names or their group; all if it names none.
    pub(super) fn among(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        match self {
            Self::Of(_, group) => meant(group, nodes),
            Self::Given(names) => given(names, nodes),
            _ => nodes.to_vec(),
        }
    }

    /// Explains why no node can be chosen.
    pub fn no_eligible_node(&self, field: &FaultContext) -> String {
        let why = match self {
            Self::Of(_, group) if meant(group, &field.nodes).is_empty() => {
                let nodes = field.nodes.join(", ");
                let choices = NAMED.each_ref().map(|(name, _)| *name).join(", ");
                return format!(
                    "there is no node or group `{group}`; the nodes are {nodes}; or choose {choices}"
                );
            }
            Self::Of(choice, _) => return choice.no_eligible_node(field),
            _ if running(field).is_empty() => "none is running",
            Self::Leader | Self::Followers if field.roles.leaders.is_empty() => {
                "the leader is unknown; a `command` target names it with `leader` or `status`"
            }
            Self::Holder if field.roles.holders.is_empty() => "none holds a lock",
            _ => return "no eligible node".into(),
        };
        format!("no eligible node ({why})")
    }
}

fn given(names: &[String], candidates: &[NodeId]) -> Vec<NodeId> {
    let named: Vec<NodeId> = names
        .iter()
        .flat_map(|name| meant(name, candidates))
        .collect();
    those(candidates, |node| named.contains(node))
}

fn those(nodes: &[NodeId], wanted: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
    nodes.iter().filter(|node| wanted(node)).cloned().collect()
}

/// The nodes that are ready or starting: only these can be broken.
pub fn running(field: &FaultContext) -> Vec<NodeId> {
    let runs = |node: &&NodeId| {
        matches!(
            field.processes.state(node),
            NodeState::Ready | NodeState::Starting
        )
    };
    field.nodes.iter().filter(runs).cloned().collect()
}

/// Returns the nodes in random order.
pub fn shuffled(nodes: &[NodeId], rng: &mut Pcg64Mcg) -> Vec<NodeId> {
    let mut nodes = nodes.to_vec();
    nodes.shuffle(rng);
    nodes
}

impl<'de> Deserialize<'de> for NodeSelector {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_any(NameOrList {
            named: &NAMED,
            from_name: |name| {
                let (choice, group) = name.split_once(" of ").unwrap_or(("random", name));
                let choice = NAMED.iter().find(|(known, _)| *known == choice)?;
                let is_word = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
                let is_name = !group.is_empty() && group.chars().all(is_word);
                is_name.then(|| Self::Of(Box::new(choice.1.clone()), group.to_owned()))
            },
            list: "a group, or a list of node names such as [n1]",
            from_list: |names: Vec<String>| match names.is_empty() {
                true => Err("the list names no node"),
                false => Ok(Self::Given(names)),
            },
        })
    }
}

/// Reads an option that is one of some names, or a list.
pub(super) struct NameOrList<T: 'static, I> {
    pub(super) named: &'static [(&'static str, T)],
    /// Reads other names.
    pub(super) from_name: fn(&str) -> Option<T>,
    /// Describes the list in error messages.
    pub(super) list: &'static str,
    pub(super) from_list: fn(Vec<I>) -> Result<T, &'static str>,
}

impl<'de, T: Clone, I: Deserialize<'de>> Visitor<'de> for NameOrList<T, I> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.named.iter().map(|(name, _)| *name).collect();
        write!(f, "{}, or {}", names.join(", "), self.list)
    }

    fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<T, E> {
        let known = self.named.iter().find(|(known, _)| *known == name);
        known
            .map(|(_, value)| value.clone())
            .or_else(|| (self.from_name)(name))
            .ok_or_else(|| E::invalid_value(serde::de::Unexpected::Str(name), &self))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<T, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        (self.from_list)(items).map_err(A::Error::custom)
    }
}

#[cfg(test)]
#[path = "aim_tests.rs"]
mod tests;
