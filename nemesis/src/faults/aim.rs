//! Selects the nodes that a fault targets.

use std::fmt;

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Value as Json, json};
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::custom::command::groups::group_of;

use crate::context::FaultContext;

/// The role that lists of nodes may name for the current leader.
pub const LEADER: &str = "leader";
/// The role that lists of nodes may name for the spares and the removed nodes.
pub const NON_MEMBERS: &str = "non-members";

/// Selects the nodes into which a fault is injected. A suite specifies a selector such as `leader`,
/// a node group such as `store`, a selector within a group such as `one of store`, or a list of
/// nodes and groups. A selector's name keeps its meaning even if a group has that name; such a group
/// is written `all of leader` or `[leader]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[schemars(schema_with = "selector_schema", title = "node selector", description = SELECTOR_HELP)]
pub enum NodeSelector {
    /// One node.
    One,
    /// The largest minority; at least one node.
    Minority,
    /// The smallest majority.
    Majority,
    /// Every node.
    All,
    /// The node that claims to be the leader. If several do, the one with the most followers.
    Leader,
    /// The nodes that do not claim to be the leader. Empty if there is no leader.
    Followers,
    /// The nodes that hold a lock or serve a client that holds one.
    Holder,
    /// A random subset of the nodes. Its size is uniformly distributed from one to the size of the
    /// largest minority, and is always at least one.
    #[default]
    Random,
    /// The named nodes, and those of the named groups.
    Given(Vec<String>),
    /// Applies a selector within a group, as if the group were the whole cluster.
    Of(Box<Self>, String),
}

/// Resolves a node name or a group name. The nodes of the group `store` are named like `store.n1`.
pub(super) fn resolve_node_or_group(name: &str, nodes: &[NodeId]) -> Vec<NodeId> {
    filter_nodes(nodes, |node| {
        // A group's name may contain dots: `api.v2.n1` is not in the group `api`.
        **node == *name || group_of(node) == Some(name)
    })
}

/// Like [`resolve_node_or_group`], but a name that no node or group has may be a role.
pub(super) fn resolve_name(name: &str, context: &FaultContext) -> Vec<NodeId> {
    let (named, voters) = (
        resolve_node_or_group(name, &context.nodes),
        context.voters(),
    );
    let leader = context.roles.leaders.iter().find(|it| voters.contains(it));
    match name {
        _ if !named.is_empty() => named,
        LEADER => leader.into_iter().cloned().collect(),
        NON_MEMBERS => filter_nodes(&context.nodes, |node| !voters.contains(node)),
        _ => named,
    }
}

/// The largest number of nodes out of `n` that is less than half.
pub fn minority(node_count: usize) -> usize {
    node_count.saturating_sub(1) / 2
}

/// The smallest number of nodes out of `n` that is more than half.
pub fn majority(node_count: usize) -> usize {
    node_count / 2 + 1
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

const SELECTOR_HELP: &str = "Selects nodes when a fault is injected: `one`, `minority` (the largest), \
    `majority` (the smallest), `all`, `random` (from one node up to a minority), `leader`, \
    `followers`, or `holder` (the nodes through which a lock is held). `one of store` selects within \
    the group `store`, `one of followers` among the followers, and `store` alone means `random of store`. A list such as `[n1, store]` \
    selects all of these nodes and groups; it may also name `leader` and `non-members`.";

fn selector_schema(_: &mut SchemaGenerator) -> Schema {
    let names = NAMED.each_ref().map(|(name, _)| *name);
    let in_group = format!("^(({}) of )?[A-Za-z0-9_.-]+$", names.join("|"));
    json_schema!({ "anyOf": [
        { "enum": names },
        { "type": "string", "pattern": in_group },
        { "type": "array", "minItems": 1, "items": { "type": "string" } },
    ] })
}

impl NodeSelector {
    /// The selector's name in suites, unless it refers to particular nodes or groups.
    pub(super) fn keyword(&self) -> Option<&'static str> {
        NAMED
            .iter()
            .find_map(|(name, selector)| (selector == self).then_some(*name))
    }

    /// The selector in `one of followers`, unless a group has that name.
    fn among_followers(&self, nodes: &[NodeId]) -> Option<&Self> {
        let Self::Of(selector, group) = self else {
            return None;
        };
        (Self::Followers.keyword() == Some(group) && resolve_node_or_group(group, nodes).is_empty())
            .then_some(selector)
    }

    /// Whether it promises at most a minority, without saying which nodes.
    pub(super) fn is_within_minority(&self) -> bool {
        match self {
            Self::Of(selector, _) => selector.is_within_minority(),
            _ => matches!(
                self,
                Self::One | Self::Minority | Self::Random | Self::Leader
            ),
        }
    }

    /// Its shortest form in a suite.
    pub(crate) fn to_json(&self) -> Json {
        let is_keyword = |name: &str| NAMED.iter().any(|(it, _)| *it == name);
        match self {
            Self::Given(names) => json!(names),
            Self::Of(it, group) if **it == Self::Random && !is_keyword(group) => json!(group),
            Self::Of(it, group) => json!(it.keyword().map(|name| format!("{name} of {group}"))),
            named => json!(named.keyword()),
        }
    }

    /// Chooses nodes among `candidates`, and returns them in cluster order. The result is empty if
    /// no candidate is eligible. Sizes such as `majority` are computed from the whole cluster, and
    /// roles such as `leader` are taken from [`FaultContext::roles`].
    pub fn choose(
        &self,
        context: &FaultContext,
        candidates: &[NodeId],
        rng: &mut Pcg64Mcg,
    ) -> Vec<NodeId> {
        if let Some(selector) = self.among_followers(&context.nodes) {
            return selector.choose(
                context,
                &Self::Followers.choose(context, candidates, rng),
                rng,
            );
        }
        if let Self::Of(selector, group) = self {
            let group_context = FaultContext {
                nodes: resolve_node_or_group(group, &context.nodes),
                ..context.clone()
            };
            let candidates = resolve_node_or_group(group, candidates);
            return selector.choose(&group_context, &candidates, rng);
        }
        let roles = &context.roles;
        let voters = context.voters();
        let n = voters.len();
        if let Self::Given(names) = self {
            let named = Vec::from_iter(names.iter().flat_map(|it| resolve_name(it, context)));
            return filter_nodes(candidates, |node| named.contains(node));
        }
        let counts_votes = matches!(self, Self::Minority | Self::Majority | Self::Followers);
        let candidates = &filter_nodes(candidates, |node| {
            !context.is_absent(node) && (!counts_votes || voters.contains(node))
        });
        let size = match self {
            Self::One => 1,
            Self::Minority => minority(n).max(1),
            Self::Majority => majority(n),
            Self::All | Self::Given(_) => candidates.len(),
            Self::Random | Self::Of(..) => rng.random_range(1..=minority(n).max(1)),
            Self::Leader => {
                // `leaders` is sorted by number of followers, so the first match is the best.
                let leader = roles.leaders.iter().find(|node| candidates.contains(node));
                return leader.into_iter().cloned().collect();
            }
            Self::Followers if roles.leaders.is_empty() => return Vec::new(),
            Self::Followers => {
                return filter_nodes(&context.nodes, |node| {
                    candidates.contains(node) && !roles.leaders.contains(node)
                });
            }
            Self::Holder => {
                return filter_nodes(&context.nodes, |node| {
                    candidates.contains(node) && roles.holders.contains(node)
                });
            }
        };
        // If there are fewer candidates than `size`, all of them are chosen.
        let mut chosen = shuffled(candidates, rng);
        chosen.truncate(size);
        filter_nodes(&context.nodes, |node| chosen.contains(node))
    }

    /// If the selector lists nodes by name or group, returns only those of `nodes` that it lists.
    /// For any other selector, returns all of `nodes`.
    pub(super) fn retain_candidates(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        match self {
            Self::Of(_, group) if self.among_followers(nodes).is_none() => {
                resolve_node_or_group(group, nodes)
            }
            Self::Given(names)
                if !names
                    .iter()
                    .any(|it| [LEADER, NON_MEMBERS].contains(&&**it)) =>
            {
                resolve_names(names, nodes)
            }
            _ => nodes.to_vec(),
        }
    }

    /// Explains why no node can be chosen.
    pub fn no_eligible_node(&self, context: &FaultContext) -> String {
        let reason = match self {
            _ if self.among_followers(&context.nodes).is_some() => {
                return Self::Followers.no_eligible_node(context);
            }
            Self::Of(_, group) if resolve_node_or_group(group, &context.nodes).is_empty() => {
                let nodes = context.nodes.join(", ");
                let choices = NAMED.each_ref().map(|(name, _)| *name).join(", ");
                return format!(
                    "there is no node or group `{group}`; expected a node ({nodes}) or a selector ({choices})"
                );
            }
            Self::Of(selector, _) => return selector.no_eligible_node(context),
            _ if running(context).is_empty() => "no node is running",
            Self::Leader | Self::Followers if context.roles.leaders.is_empty() => {
                "the leader is unknown: no node reports that role"
            }
            Self::Holder if context.roles.holders.is_empty() => "no node holds a lock",
            _ => return "no eligible node".into(),
        };
        format!("no eligible node ({reason})")
    }
}

fn resolve_names(names: &[String], candidates: &[NodeId]) -> Vec<NodeId> {
    let named: Vec<NodeId> = names
        .iter()
        .flat_map(|name| resolve_node_or_group(name, candidates))
        .collect();
    filter_nodes(candidates, |node| named.contains(node))
}

fn filter_nodes(nodes: &[NodeId], predicate: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
    nodes
        .iter()
        .filter(|node| predicate(node))
        .cloned()
        .collect()
}

/// Returns the nodes that are ready or starting. Faults can be injected only into these nodes.
pub fn running(context: &FaultContext) -> Vec<NodeId> {
    let is_running = |node: &&NodeId| {
        matches!(
            context.processes.state(node),
            NodeState::Ready | NodeState::Starting
        )
    };
    context.nodes.iter().filter(is_running).cloned().collect()
}

/// Returns a context without the groups of which no node has written to its disk, since disk faults
/// cannot affect those. `None` if no running node would be left. Whole groups are kept, so that the
/// choice among replicas does not depend on which of them wrote first.
pub(super) fn restrict_to_writing_groups(context: &FaultContext) -> Option<FaultContext> {
    let has_written = |node: &&NodeId| {
        let disk = context.processes.disk(node);
        disk.is_ok_and(|disk| disk.tally().writes > 0)
    };
    let writers = context.nodes.iter().filter(has_written);
    let groups: Vec<Option<&str>> = writers.map(|node| group_of(node)).collect();
    let restricted = FaultContext {
        nodes: filter_nodes(&context.nodes, |node| groups.contains(&group_of(node))),
        ..context.clone()
    };
    (!running(&restricted).is_empty()).then_some(restricted)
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
                // A bare group name means `random of GROUP`.
                let (selector, group) = name.split_once(" of ").unwrap_or(("random", name));
                let selector = NAMED.iter().find(|(known, _)| *known == selector)?;
                let is_word = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
                let is_name = !group.is_empty() && group.chars().all(is_word);
                is_name.then(|| Self::Of(Box::new(selector.1.clone()), group.to_owned()))
            },
            list: "a group, or a list of node names such as [n1]",
            from_list: |names: Vec<String>| match names.is_empty() {
                true => Err("the list must contain at least one node"),
                false => Ok(Self::Given(names)),
            },
        })
    }
}

/// A serde visitor for an option whose value is either a name (a string) or a list.
pub(super) struct NameOrList<T: 'static, I> {
    pub(super) named: &'static [(&'static str, T)],
    /// Parses names that are not in `named`.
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
