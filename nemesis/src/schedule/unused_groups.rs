//! Recognizes a group that nothing else depends on, so that its faults test nothing.

use std::collections::BTreeSet;

use tribunal_results::NodeId;
use tribunal_results::history::endpoint::{group_name, group_of};
use tribunal_results::history::fault::UNUSED_GROUP;
use tribunal_results::history::fault_type::{FaultReach, FaultType};
use tribunal_results::text::join;

use crate::context::FaultContext;
use crate::fault::{HealOutcome, Injection};
use crate::faults::process::add_shortfall;

impl FaultContext {
    /// Whether any other group or any client has talked to the nodes' groups, or these to them. A step that
    /// has only set a group up does not count.
    fn has_outside_traffic(&self, nodes: &[NodeId]) -> bool {
        let is_inside = |end: &NodeId| nodes.iter().any(|node| group_of(node) == group_of(end));
        let links = self.fabric.used_links();
        let mut outside = links
            .iter()
            .filter(|link| is_inside(&link.from) != is_inside(&link.to));
        // Some targets connect their clients without the fabric.
        links.is_empty() || outside.any(|link| !self.processes.has_completed(&link.from))
    }

    /// Whether a fault of nodes strikes only groups that have had no such traffic, and share no socket or
    /// file. Those show only before the injection.
    pub(super) fn strikes_unused_groups(&self, Injection { fault, nodes, .. }: &Injection) -> bool {
        let is_apart = |node: &NodeId| {
            group_of(node).is_some_and(|group| !self.lifecycle().may_share_channel(group))
        };
        FaultType::of(fault).reach() == FaultReach::Nodes
            && !nodes.is_empty()
            && nodes.iter().all(|node| group_of(node).is_some())
            && !self.has_outside_traffic(nodes)
            && nodes.iter().all(is_apart)
    }
}

impl HealOutcome {
    /// Records that the fault had no effect, unless something has begun to use the groups of its nodes.
    pub(super) fn mark_if_unused(&mut self, nodes: &[NodeId], context: &FaultContext) {
        if context.has_outside_traffic(nodes) {
            return;
        }
        let groups = join(
            BTreeSet::from_iter(nodes.iter().map(|node| group_name(node))),
            " and ",
        );
        let text = format!(
            "no client and no other group has talked to {groups}, or was seen to share a socket or a file with it; \
             if they do share a file, name its path in the `command` or `env` of both"
        );
        add_shortfall(&mut self.proof, &text);
        (self.bit, self.proof[UNUSED_GROUP]) = (false, true.into());
    }
}
