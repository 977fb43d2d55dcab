//! How the nodes of a described system join it, and what their commands know of the members.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tribunal_results::NodeId;
use tribunal_results::history::endpoint::group_of;

use super::lock_mutex;
use crate::node::NodeSpec;

/// The steps by which a node becomes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinOrder {
    /// The suite has no `join`: a node starts with its old data, and is then added.
    WithData,
    /// It is added, and then starts empty.
    AddFirst,
    /// It starts empty, and is then added.
    StartFirst,
    /// It starts empty, and adds itself.
    ByItself,
}

/// What the option `members` says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberShape {
    /// The group whose members change, if the system has groups.
    pub group: Option<String>,
    pub order: JoinOrder,
}

impl MemberShape {
    /// Whether Tribunal stops, empties and rejoins nodes.
    pub fn has_join(&self) -> bool {
        self.order != JoinOrder::WithData
    }

    pub fn applies_to(&self, node: &str) -> bool {
        self.group.as_deref() == group_of(node)
    }

    /// The name of the node that stays stopped until it is added to these nodes.
    pub fn spare(&self, nodes: &[String]) -> Option<String> {
        let number = 1 + nodes.iter().filter(|it| self.applies_to(it)).count();
        self.has_join().then(|| match &self.group {
            Some(group) => format!("{group}.n{number}"),
            None => format!("n{number}"),
        })
    }
}

/// The values of `{{members}}` and of each node's `generation`.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberValues {
    /// `None` until they first change.
    pub(crate) members: Option<Vec<NodeId>>,
    /// The nodes that start with `join`, and how often each was emptied.
    pub(crate) joined: BTreeMap<NodeId, (NodeSpec, u32)>,
}

/// The members of a running system, as the nemesis has changed them.
#[derive(Debug, Default)]
pub struct MemberState(Mutex<MemberValues>);

impl MemberState {
    /// Sets the members, including a node that is about to join.
    pub fn set_members(&self, members: &[NodeId]) {
        lock_mutex(&self.0).members = Some(members.to_vec());
    }

    /// Lets a node that was emptied start with `join` from now on.
    pub fn prepare_join(&self, spec: &NodeSpec) {
        let mut values = lock_mutex(&self.0);
        let entry = values.joined.entry(spec.id.clone());
        entry.or_insert_with(|| (spec.clone(), 0)).1 += 1;
    }

    pub(crate) fn values(&self) -> MemberValues {
        lock_mutex(&self.0).clone()
    }
}
