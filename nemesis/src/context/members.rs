//! Which nodes are members, and which of those cannot serve although no fault is active.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::{DirEntryExt as _, FileExt as _};
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault::SelfExit;
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::Pending;
use tribunal_targets::target::membership::MemberShape;

use super::view::ProjectView;
use super::{FaultContext, WAIT_MIN};
use crate::lock_mutex;

const POSITION_TIMEOUT: Duration = Duration::from_secs(2);
/// A request that has failed can no longer remove a node that has been a member for this long since.
const LATE_REMOVAL_TIME: Duration = Duration::from_secs(2);

/// What an operator does to the nodes of a cluster. The defaults suit nodes that always run.
pub trait NodeLifecycle: Send + Sync {
    /// `None` unless the suite says how members change.
    fn member_shape(&self) -> Option<&MemberShape> {
        None
    }

    /// Why the node is down without having failed, if it is. A start ends that.
    fn absence(&self, _node: &str) -> Option<SelfExit> {
        None
    }

    /// Makes the node's exits absences from now on, or failures again. A signal is always a failure.
    fn allow_exit(&self, _node: &str, _reason: Option<SelfExit>) {}

    /// Kills the node if it runs, and makes it absent. A node that has failed stays failed.
    fn retire<'a>(&'a self, _node: &'a str, _reason: SelfExit) -> Pending<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Empties the directory of an absent node, which then starts with `join`.
    fn prepare_join<'a>(&'a self, _node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Notes that a node has joined, so that it must no longer exit.
    fn end_join(&self, node: &str) {
        self.allow_exit(node, None);
    }

    /// The node's view of the user's project, if it works in one.
    fn project_view(&self, _node: &str) -> Option<&ProjectView> {
        None
    }

    /// The ids of all processes of the node.
    fn list_processes(&self, _node: &str) -> Vec<u32> {
        Vec::new()
    }

    /// Whether this group may reach the others, or the clients, through a socket or a file beside the fabric.
    fn may_share_channel(&self, _group: &str) -> bool {
        true
    }

    /// Sets the members that the commands of nodes name.
    fn set_members(&self, _members: &[NodeId]) {}

    /// How far the node has applied the log, if it says so. The caller sets the timeout.
    fn position<'a>(&'a self, _node: &'a str) -> Pending<'a, Option<u64>> {
        Box::pin(async { None })
    }
}

impl NodeLifecycle for () {}

/// Why a node is no ordinary member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Its removal was requested.
    Leaving,
    /// It was emptied, and no leader has listed it since.
    Emptied,
    /// It has yet to reach the position that the others had, once that is known.
    Joining(Option<u64>),
    /// It cannot run with its data, and must be replaced.
    Broken,
}

/// What a fault did to bytes that a node had synced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    /// It lasts while the file has this wrong byte.
    Byte {
        path: PathBuf,
        /// It finds the file after a rename.
        inode: u64,
        offset: u64,
        value: u8,
    },
    /// It lasts until the node has caught up.
    Loss,
    /// Nothing is lost, but the node may reject its files when it starts.
    Junk,
}

impl Damage {
    fn is_overwritten(&self) -> bool {
        let Self::Byte {
            path,
            inode,
            offset,
            value,
        } = self
        else {
            return false;
        };
        let mut byte = [0];
        let entries = path.parent().and_then(|it| it.read_dir().ok());
        let entry = (entries.into_iter().flatten().flatten()).find(|it| it.ino() == *inode);
        let file = File::open(entry.map_or_else(|| path.clone(), |it| it.path()));
        let read = file.and_then(|it| it.read_exact_at(&mut byte, *offset));
        read.is_err() || byte[0] != *value
    }
}

#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The members that a leader reported last.
    pub(crate) current: Option<Vec<NodeId>>,
    /// The members before the first change; `None` until then.
    pub(crate) initial: Option<Vec<NodeId>>,
    /// The members that the last change aimed at.
    pub(crate) goal: Option<Vec<NodeId>>,
    /// When it reached them, if it did.
    pub(crate) reached_at: Option<Instant>,
    pub(crate) standings: BTreeMap<NodeId, Standing>,
    /// For each node that the system has dropped, since when it has been ready to return.
    pub(crate) dropped: BTreeMap<NodeId, Instant>,
    /// The emptied nodes whose addition a leader has accepted, even if it does not list them.
    pub(crate) accepted: BTreeSet<NodeId>,
    pub(crate) damage: BTreeMap<NodeId, Vec<Damage>>,
    /// Whether a node has joined and caught up, so that the suite's commands are known to work.
    pub(crate) has_joined: bool,
    /// Whether a change has waited for as long as it may. Until a node has joined, later ones then wait only briefly.
    pub(crate) has_timed_out: bool,
    /// What the current change has been waiting for, and since when.
    pub(crate) awaited: Option<(String, Instant)>,
    /// Whether the last try to restore the members was made.
    pub(crate) is_final: bool,
}

impl FaultContext {
    /// Describes a change of members that has not advanced for long, while no node has ever joined.
    #[doc(hidden)]
    pub fn describe_stalled_change(&self) -> Option<String> {
        let (text, since) =
            self.with_roster(|roster| roster.awaited.clone().filter(|_| !roster.has_joined))?;
        let seconds = since.elapsed().as_secs();
        (since.elapsed() > 2 * WAIT_MIN)
            .then(|| format!("a change of members has not advanced for {seconds} s: {text}"))
    }

    pub(crate) fn with_roster<T>(&self, access: impl FnOnce(&mut Roster) -> T) -> T {
        access(&mut lock_mutex(&self.tasks.0).roster)
    }

    pub(crate) fn lifecycle(&self) -> &dyn NodeLifecycle {
        self.processes.lifecycle()
    }

    pub(crate) fn has_join(&self) -> bool {
        self.lifecycle()
            .member_shape()
            .is_some_and(MemberShape::has_join)
    }

    /// With `join`, all nodes of the group but its spare.
    pub(crate) fn founders(&self) -> Option<Vec<NodeId>> {
        let shape = self.lifecycle().member_shape().filter(|it| it.has_join())?;
        let mut nodes =
            Vec::from_iter(self.nodes.iter().filter(|it| shape.applies_to(it)).cloned());
        nodes.pop().map(|_spare| nodes)
    }

    /// The members of the group that changes them, if they are known.
    pub(crate) fn current_members(&self) -> Option<Vec<NodeId>> {
        self.with_roster(|it| it.current.clone())
    }

    /// The nodes that count towards a majority: all but the non-members.
    pub(crate) fn voters(&self) -> Vec<NodeId> {
        let members = self.current_members().unwrap_or_default();
        let is_outside = |node: &NodeId| {
            members
                .first()
                .is_some_and(|it| group_name(it) == group_name(node))
                && !members.contains(node)
        };
        self.nodes
            .iter()
            .filter(|it| !is_outside(it))
            .cloned()
            .collect()
    }

    pub(crate) fn is_absent(&self, node: &str) -> bool {
        self.lifecycle().absence(node).is_some()
    }

    /// Whether the node runs with its own data, and no change of ours has touched it. If such a founder is
    /// no member, the system has dropped it.
    pub(crate) fn is_unchanged(&self, node: &NodeId) -> bool {
        let is_founder = self
            .founders()
            .is_some_and(|founders| founders.contains(node));
        is_founder && !self.is_absent(node) && self.standing(node).is_none()
    }

    /// Notes that a node is dropped, and returns whether the system has had half of `recovery` to take it back.
    pub(crate) fn is_return_overdue(&self, node: &NodeId) -> bool {
        let (now, is_ready) = (
            Instant::now(),
            self.processes.state(node) == NodeState::Ready,
        );
        self.with_roster(|roster| {
            let since = roster
                .dropped
                .remove(node)
                .filter(|_| is_ready)
                .unwrap_or(now);
            roster.dropped.insert(node.clone(), since);
            now - since >= self.recovery / 2
        })
    }

    pub(crate) fn standing(&self, node: &str) -> Option<Standing> {
        self.with_roster(|it| it.standings.get(node).copied())
    }

    pub(crate) fn set_standing(&self, node: &NodeId, standing: Standing) {
        self.with_roster(|it| it.standings.insert(node.clone(), standing));
    }

    /// The nodes whose damage is neither repaired nor replaced.
    pub(crate) fn damaged_nodes(&self) -> Vec<NodeId> {
        let mut damage = self.with_roster(|it| it.damage.clone());
        damage.retain(|node, all| self.is_absent(node) || !all.iter().all(Damage::is_overwritten));
        damage.into_keys().collect()
    }

    /// Makes exits failures again for the nodes whose damage is gone, or whose removal did not happen.
    pub(crate) fn end_stale_excuses(&self) {
        let damaged = self.damaged_nodes();
        let mut cleared = Vec::new();
        self.with_roster(|roster| {
            cleared.extend(roster.damage.keys().cloned());
            roster.damage.retain(|node, _| damaged.contains(node));
            let is_settled = roster
                .reached_at
                .is_some_and(|it| it.elapsed() >= LATE_REMOVAL_TIME);
            let members = roster.current.iter().flatten().filter(|_| is_settled);
            for node in members.filter(|it| !self.is_absent(it)) {
                if roster.standings.get(node) == Some(&Standing::Leaving) {
                    roster.standings.remove(node);
                    cleared.push(node.clone());
                }
            }
        });
        for node in cleared.iter().filter(|it| !damaged.contains(it)) {
            if self.standing(node).is_none() {
                self.lifecycle().allow_exit(node, None);
            }
        }
    }

    /// The nodes that a budget counts as unavailable, whatever faults are active.
    pub(crate) fn impaired_nodes(&self) -> Vec<NodeId> {
        let (mut nodes, damaged) = (self.nodes.clone(), self.damaged_nodes());
        nodes.retain(|node| {
            let is_whole = matches!(self.standing(node), None | Some(Standing::Leaving));
            !is_whole || self.is_absent(node) || damaged.contains(node)
        });
        nodes
    }

    pub(crate) async fn position(&self, node: &str) -> Option<u64> {
        if self.processes.state(node) != NodeState::Ready {
            return None;
        }
        timeout(POSITION_TIMEOUT, self.lifecycle().position(node))
            .await
            .ok()?
    }

    /// The highest position among the other members of the node's group.
    pub(crate) async fn position_of_peers(&self, node: &NodeId) -> Option<u64> {
        let mut highest = None;
        for peer in self.voters() {
            if peer != *node && group_name(&peer) == group_name(node) {
                highest = highest.max(self.position(&peer).await);
            }
        }
        highest
    }
}
