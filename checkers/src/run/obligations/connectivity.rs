//! Finds the *connected majority*: the replicas that the active faults leave able to serve.
//!
//! This errs on the side of finding none, since a majority is blamed if it does not serve.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::endpoint::group_of;
use tribunal_results::history::fault::{INCOMPLETE, SelfExit};
use tribunal_results::history::fault_type::FaultEffect::{
    ChangesVoters, CutsLinks, KeepsNodesDown, LosesData,
};
use tribunal_results::history::operator::KnownMembers;
use tribunal_results::{FaultEvent, FaultPhase, NodeEvent, NodeId, NodeState};

/// The state of nodes and links, after the events so far.
#[derive(Debug)]
pub(super) struct Connectivity {
    nodes: BTreeMap<NodeId, NodeState>,
    /// The last event of each fault that is not healed.
    faults: BTreeMap<u64, FaultEvent>,
    has_lasting_damage: bool,
    /// The members when the last fault began, if they were known.
    members: Option<Vec<NodeId>>,
    /// Whether some nodes may be no members, so that a majority is unknown without that list.
    needs_members: bool,
}

fn is_injected(fault: &FaultEvent) -> bool {
    fault.phase == FaultPhase::Injected && fault.skipped.is_none()
}

impl Connectivity {
    pub(super) fn new(replicas: &[NodeId], needs_members: bool) -> Self {
        let nodes = replicas.iter().map(|node| (node.clone(), NodeState::Ready));
        Self {
            nodes: nodes.collect(),
            faults: BTreeMap::new(),
            has_lasting_damage: false,
            members: None,
            needs_members,
        }
    }

    pub(super) fn observe_fault(&mut self, event: &FaultEvent) {
        if let Some(known) = KnownMembers::of(event) {
            self.members = Some(known.members);
        }
        // A skipped fault may have been injected halfway, unless it had nothing to inject.
        let is_empty = event.nodes.is_empty() && event.links.is_empty() && event.what.is_empty();
        if event.phase == FaultPhase::Healed {
            self.has_lasting_damage |= event.fault_type().has(ChangesVoters)
                && !is_empty
                && (event.fault_type().has(LosesData) || !event.proof[INCOMPLETE].is_null());
            self.faults.remove(&event.id);
        } else if !is_empty || is_injected(event) || self.faults.contains_key(&event.id) {
            self.faults.insert(event.id, event.clone());
        }
    }

    pub(super) fn observe_node(&mut self, event: &NodeEvent) {
        if SelfExit::of(event) == Some(SelfExit::Completion) {
            // A job that has done its work is no replica.
            self.nodes.remove(&event.node);
        } else if let Some(state) = self.nodes.get_mut(&event.node) {
            *state = event.state;
        }
    }

    /// Whether the events so far show the injection of this fault, and the nodes that it stopped.
    pub(super) fn has_observed(&self, id: u64) -> bool {
        self.faults.get(&id).is_some_and(|fault| {
            let is_stopping = fault.fault_type().has(KeepsNodesDown);
            is_injected(fault) && !(is_stopping && fault.nodes.iter().any(|it| self.is_ready(it)))
        })
    }

    fn is_ready(&self, node: &NodeId) -> bool {
        self.nodes.get(node) == Some(&NodeState::Ready)
    }

    /// The ready nodes that reach each other and the clients, if they are more than half of each
    /// group, and no other node can send to them.
    ///
    /// A node that can still send is neither down nor cut off. As a leader it may keep its followers,
    /// and as a candidate it may depose every leader. Not every correct protocol survives that.
    pub(super) fn find_majority(&self) -> Option<BTreeSet<NodeId>> {
        let is_understood = |fault: &FaultEvent| {
            is_injected(fault)
                && (fault.fault_type().has(CutsLinks) || fault.fault_type().has(KeepsNodesDown))
        };
        if self.has_lasting_damage
            || (self.needs_members && self.members.is_none())
            || self.faults.is_empty()
            || !self.faults.values().all(is_understood)
        {
            return None;
        }
        let partitions = self
            .faults
            .values()
            .filter(|it| it.fault_type().has(CutsLinks));
        let cut: BTreeSet<_> = partitions
            .flat_map(|fault| &fault.links)
            .map(|(from, to)| (from, to))
            .collect();
        let senders_to = |to: &NodeId| -> BTreeSet<NodeId> {
            let nodes = self.nodes.iter();
            nodes
                .filter(|(_, state)| !matches!(state, NodeState::Killed | NodeState::Paused))
                .filter(|(from, _)| !cut.contains(&(*from, to)))
                .map(|(from, _)| from.clone())
                .collect()
        };
        self.nodes.keys().map(senders_to).find(|side| {
            // Clients and auxiliary services are the ends of links that are not nodes.
            let is_needed = |end: &NodeId| side.contains(end) || !self.nodes.contains_key(end);
            self.is_proper_majority(side)
                && !cut
                    .iter()
                    .any(|(from, to)| is_needed(from) && is_needed(to))
                && (side.iter()).all(|node| self.is_ready(node) && senders_to(node) == *side)
        })
    }

    fn voters(&self) -> impl Iterator<Item = &NodeId> {
        let members = self.members.as_deref().unwrap_or_default();
        self.nodes.keys().filter(move |node| {
            members.contains(node) || members.iter().all(|it| group_of(it) != group_of(node))
        })
    }

    /// Whether these are more than half of the members of each group, but not all of them.
    fn is_proper_majority(&self, side: &BTreeSet<NodeId>) -> bool {
        let mut margins: BTreeMap<Option<&str>, i64> = BTreeMap::new();
        for node in self.voters() {
            *margins.entry(group_of(node)).or_default() += if side.contains(node) { 1 } else { -1 };
        }
        self.voters().any(|it| !side.contains(it)) && margins.values().all(|margin| *margin > 0)
    }
}
