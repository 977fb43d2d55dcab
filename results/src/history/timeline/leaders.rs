//! Which node leads each group, how that is known, and when another took over.

use std::collections::{BTreeMap, BTreeSet};

use super::claims::LeaderClaims;
use crate::history::endpoint::group_name;
use crate::{LeaderEvent, Nanos, NodeId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// This node was the last to claim that role.
    Claimed(NodeId),
    /// This node was the last to acknowledge a write, in a group in which only one does so at a time, and
    /// none reports its role.
    Inferred(NodeId),
    /// Several nodes claimed to lead when the first fault began, as with shards.
    Shared,
    Unknown,
}

impl Leadership {
    pub const fn leader(&self) -> Option<&NodeId> {
        match self {
            Self::Claimed(node) | Self::Inferred(node) => Some(node),
            Self::Shared | Self::Unknown => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover {
    pub time: Nanos,

    pub successor: NodeId,
}

#[derive(Debug, Default)]
pub struct Leaders {
    pub claims: LeaderClaims,
    /// The latest of each group. Two inferred leaders may take turns with every write.
    pub failovers: BTreeMap<String, Failover>,
    groups: BTreeMap<String, Leadership>,
    /// The groups whose claims are ignored, even if their writes show a leader.
    shared: BTreeSet<String>,
}

impl Leaders {
    /// The leadership of this node's group, after the events so far.
    pub fn leadership(&self, node: &str) -> &Leadership {
        self.groups
            .get(group_name(node))
            .unwrap_or(&Leadership::Unknown)
    }

    /// The leaders of all groups.
    pub(super) fn list(&self) -> impl Iterator<Item = &NodeId> {
        self.groups.values().filter_map(Leadership::leader)
    }

    /// Whether another node leads this node's group.
    pub fn is_follower(&self, node: &NodeId) -> bool {
        self.leadership(node).leader().is_some_and(|it| it != node)
    }

    fn claimants(&self) -> BTreeSet<&NodeId> {
        self.claims.at(Nanos::MAX).map(|term| &term.node).collect()
    }

    /// A node that has a successor, but still claims to lead.
    pub fn find_deposed_claimant(&self) -> Option<&NodeId> {
        self.claimants().into_iter().find(|it| self.is_follower(it))
    }

    /// Whether the nodes' own reports show that each former leader has stepped down.
    pub fn has_single_leader(&self) -> bool {
        !self.claimants().is_empty() && self.find_deposed_claimant().is_none()
    }

    /// Finds, at the first fault, the groups that have several leaders.
    pub(super) fn end_warm_up(&mut self) {
        while let Some(rival) = self.find_deposed_claimant() {
            let group = group_name(rival).to_owned();
            self.shared.insert(group.clone());
            self.groups.insert(group, Leadership::Shared);
        }
    }

    /// Lets writes show the leader of this node's group from now on, unless its leader is known.
    pub(super) fn follow_writes(&mut self, writer: NodeId) {
        if self.leadership(&writer).leader().is_none() {
            let group = group_name(&writer).to_owned();
            self.groups.insert(group, Leadership::Inferred(writer));
        }
    }

    /// Returns the leader that was replaced, if any.
    pub(super) fn observe_write(&mut self, time: Nanos, node: &NodeId) -> Option<NodeId> {
        matches!(self.leadership(node), Leadership::Inferred(_))
            .then(|| self.replace(time, Leadership::Inferred(node.clone())))?
    }

    /// Returns the leader that was replaced, if any.
    pub(super) fn observe_claim(&mut self, time: Nanos, event: &LeaderEvent) -> Option<NodeId> {
        self.claims.observe(time, event);
        let (node, group) = (&event.node, group_name(&event.node));
        if self.shared.contains(group) {
            return None;
        }
        if event.leads {
            // This also ends an inference from writes.
            return self.replace(time, Leadership::Claimed(node.clone()));
        }
        if self.leadership(node).leader() == Some(node) {
            // A former leader may restart in that role, and give it up when it learns of its successor.
            let other = self
                .claimants()
                .into_iter()
                .find(|it| group_name(it) == group)?;
            self.groups
                .insert(group.to_owned(), Leadership::Claimed(other.clone()));
        }
        None
    }

    fn replace(&mut self, time: Nanos, leadership: Leadership) -> Option<NodeId> {
        let successor = leadership.leader()?.clone();
        let group = group_name(&successor).to_owned();
        let earlier = self.groups.insert(group.clone(), leadership)?;
        let former = earlier.leader().filter(|it| **it != successor)?;
        self.failovers.insert(group, Failover { time, successor });
        Some(former.clone())
    }
}
