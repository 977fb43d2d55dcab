//! An adversary that targets leaders.
//!
//! Bugs in replicated logs show when leaders change quickly and each has entries that the other
//! nodes lack. So the adversary isolates each new leader, at one of these moments:
//!
//! - at once, before all nodes have heard of it;
//! - a little later;
//! - while it replies to a client;
//! - first from some nodes and then from all, so that only a few have its last entries.
//!
//! The previous leader then reconnects. Alternatively, the new leader is paused until another one
//! is elected. Around the same time, other nodes crash, and members are added and removed.
//!
//! To give leaders a stale view, the adversary delays the replies of one node and heals links one
//! at a time. It also isolates the leader just after another node restarts, because state lost in a
//! restart only matters if it is needed soon.

use std::collections::BTreeMap;

use rand::RngExt;
use tribunal_results::{Nanos, NodeId};
use tribunal_targets::node::{MILLISECOND, Outbox};

use super::super::faults::SimulatedFault;
use super::{ScheduledEvent, World};

/// The delay between an election and the attack on the new leader.
const AFTER_ELECTION: (Nanos, Nanos) = (MILLISECOND / 3, 150 * MILLISECOND);
/// The delay before the previous leader, or one of its links, reconnects.
const RECONNECT_DELAY: (Nanos, Nanos) = (MILLISECOND, 100 * MILLISECOND);
/// How long a new leader is paused: usually long enough for another election.
const PAUSE_TIME: (Nanos, Nanos) = (50 * MILLISECOND, 400 * MILLISECOND);
/// Additional latency of one node's messages to a new leader.
const EXTRA_LATENCY: (Nanos, Nanos) = (5 * MILLISECOND, 100 * MILLISECOND);
/// The delay between the restart of a node and the isolation of the leader.
const AFTER_RESTART: (Nanos, Nanos) = (MILLISECOND / 30, 15 * MILLISECOND);
/// The downtime of a node that crashes when another one is elected.
const CRASH_TIME: (Nanos, Nanos) = (MILLISECOND, 200 * MILLISECOND);
/// The upper bound on the number of client replies after which the adversary isolates a new leader.
const REPLIES_MAX: u32 = 11;

#[derive(Default)]
pub(super) struct LeaderAdversary {
    /// The nodes that were leaders after their last step.
    leaders: Vec<usize>,
    /// For each node, the number of replies to clients after which it is isolated.
    replies_left: BTreeMap<usize, u32>,
    /// The node that was isolated last.
    isolated: Option<usize>,
    /// The partitioned links, each with the messages that are held back until the link heals.
    held: BTreeMap<(usize, usize), Vec<ScheduledEvent>>,
}

impl LeaderAdversary {
    /// Holds back a message if its link is partitioned. Otherwise returns the message, for delivery.
    pub(super) fn hold_if_partitioned(
        &mut self,
        from: usize,
        to: usize,
        event: ScheduledEvent,
    ) -> Option<ScheduledEvent> {
        match self.held.get_mut(&(from, to)) {
            Some(held) => {
                held.push(event);
                None
            }
            None => Some(event),
        }
    }
}

impl World<'_> {
    /// Lets the adversary react to the effects of a node's step. Returns whether the caller must
    /// isolate the node after applying them.
    pub(super) fn attack_after_step(&mut self, node: usize, outbox: &Outbox) -> bool {
        if self.is_healed || self.adversary.is_none() {
            return false;
        }
        self.isolate_at_reply_limit(node, outbox);
        // A node only becomes the leader after it has persisted something.
        !outbox.records.is_empty() && self.detect_new_leader(node) && self.attack_leader(node)
    }

    /// After a node restarts, isolates the leader with probability 2/5, to expose state that the
    /// restarted node has lost.
    pub(super) fn attack_after_restart(&mut self, node: usize) {
        let Some(adversary) = self.adversary.as_ref().filter(|_| !self.is_healed) else {
            return;
        };
        let mut leaders = adversary.leaders.iter().copied();
        let leader = leaders.find(|leader| *leader != node && adversary.isolated != Some(*leader));
        if let Some(node) = leader
            && self.rng.random_ratio(2, 5)
        {
            let delay = self.rng.random_range(0..2) * self.random_duration(AFTER_RESTART);
            self.schedule_fault(self.now + delay, SimulatedFault::Disconnect { node });
        }
    }

    /// Whether to skip a fault. Most faults that would leave no majority of nodes available are
    /// skipped, because the cluster could then make no progress.
    pub(super) fn should_skip_fault(&mut self, fault: SimulatedFault) -> bool {
        let (SimulatedFault::Pause { node, .. } | SimulatedFault::Isolate { node, .. }) = fault
        else {
            return false;
        };
        let Some(adversary) = &self.adversary else {
            return false;
        };
        let unavailable = |other: &usize| {
            let node = &self.nodes[*other];
            let runs = node.machine.is_some() && node.paused_until <= self.now;
            !runs || adversary.isolated == Some(*other)
        };
        let unavailable = self.other_nodes(node).filter(unavailable).count();
        unavailable >= ((self.nodes.len() - 1) / 2).max(1) && self.rng.random_ratio(9, 10)
    }

    /// Updates the list of leaders, and returns whether the node has just become one.
    fn detect_new_leader(&mut self, node: usize) -> bool {
        let status = self.node_status(node);
        let is_leader =
            status.is_some_and(|status| status.leader.as_ref() == Some(&self.nodes[node].id));
        let Some(adversary) = &mut self.adversary else {
            return false;
        };
        let was_leader = adversary.leaders.contains(&node);
        adversary
            .leaders
            .retain(|leader| *leader != node || is_leader);
        adversary
            .leaders
            .extend((is_leader && !was_leader).then_some(node));
        is_leader && !was_leader
    }

    /// Schedules an attack on a new leader. Returns whether to isolate it at once.
    fn attack_leader(&mut self, node: usize) -> bool {
        for connection in self.connections.values_mut() {
            connection.extra_latency = 0;
        }
        let other = (node + self.rng.random_range(1..self.nodes.len().max(2))) % self.nodes.len();
        if self.rng.random() {
            self.connection(other, node).extra_latency = self.random_duration(EXTRA_LATENCY);
        }
        if self.crashes && self.rng.random_ratio(1, 5) {
            let (node, down) = (other, self.random_duration(CRASH_TIME));
            self.schedule_fault(self.now, SimulatedFault::Crash { node, down });
        }
        if self.changes_members && self.rng.random_ratio(1, 3) {
            self.schedule_member_change(node);
        }
        if self.rng.random_ratio(1, 5) {
            let at = self.now + self.random_duration(AFTER_ELECTION);
            let until = at + self.random_duration(PAUSE_TIME);
            self.schedule_fault(at, SimulatedFault::Pause { node, until });
            return false;
        }
        match self.rng.random_range(0..15) {
            // Isolate the leader immediately: the messages of this step reach only some nodes, or
            // none.
            0..4 => {
                self.replace_isolated_node(node);
                let cuts_all = self.rng.random_ratio(2, 5);
                for other in self.other_nodes(node) {
                    if cuts_all || self.rng.random() {
                        self.partition_link(node, other);
                    }
                }
                true
            }
            // Isolate the leader after a short delay, and sometimes partition it from a subset of
            // the nodes first.
            4..10 => {
                let mut at = self.now + self.random_duration(AFTER_ELECTION);
                if self.rng.random() {
                    for other in self.other_nodes(node) {
                        if self.rng.random() {
                            self.schedule_fault(at, SimulatedFault::CutLink { node, other });
                        }
                    }
                    at += self.random_duration(AFTER_ELECTION);
                }
                self.schedule_fault(at, SimulatedFault::Disconnect { node });
                false
            }
            // Isolate the leader while it replies to a client: the client gets the reply, but the
            // peers miss the messages that the same step sends.
            10..14 => {
                let first: bool = self.rng.random();
                let replies = if first {
                    1
                } else {
                    self.rng.random_range(2..=REPLIES_MAX)
                };
                if let Some(adversary) = &mut self.adversary {
                    adversary.replies_left.insert(node, replies);
                }
                false
            }
            _ => false,
        }
    }

    /// Asks a new leader to add a node, or to remove one: preferably the previous leader.
    fn schedule_member_change(&mut self, via: usize) {
        let members = self.node_status(via).and_then(|status| status.members);
        let members = members.unwrap_or_default();
        let nodes = 0..self.nodes.len();
        let non_members: Vec<usize> = nodes
            .filter(|n| !members.contains(&self.nodes[*n].id))
            .collect();
        let add = !non_members.is_empty() && self.rng.random();
        let isolated = self
            .adversary
            .as_ref()
            .and_then(|adversary| adversary.isolated);
        let node = match isolated.filter(|isolated| *isolated != via) {
            _ if add => non_members[self.rng.random_range(0..non_members.len())],
            Some(isolated) if self.rng.random_ratio(2, 3) => isolated,
            _ => self.rng.random_range(0..self.nodes.len()),
        };
        let delay = self.rng.random_range(0..2) * self.random_duration(AFTER_ELECTION);
        self.schedule_fault(
            self.now + delay,
            SimulatedFault::ChangeMembers { via, node, add },
        );
    }

    /// Counts the node's successful replies to clients, and isolates the node once it has sent the
    /// number of replies that the adversary chose.
    fn isolate_at_reply_limit(&mut self, node: usize, outbox: &Outbox) {
        let is_client = |dest: &NodeId| self.nodes.iter().all(|node| node.id != *dest);
        let replies = outbox.messages.iter().filter(|(dest, _)| is_client(dest));
        let replies = replies.filter(|(_, body)| body.kind() != "error").count() as u32;
        let Some(adversary) = self.adversary.as_mut().filter(|_| replies > 0) else {
            return;
        };
        match adversary.replies_left.get_mut(&node) {
            Some(left) if *left > replies => *left -= replies,
            Some(_) => {
                adversary.replies_left.remove(&node);
                self.isolate_node(node);
            }
            None => {}
        }
    }

    /// Isolates a node from all other nodes, and reconnects the previously isolated node.
    pub(super) fn isolate_node(&mut self, node: usize) {
        self.replace_isolated_node(node);
        for other in self.other_nodes(node) {
            self.partition_link(node, other);
        }
    }

    /// Marks `node` as the isolated node. The previously isolated node is reconnected, usually
    /// immediately.
    fn replace_isolated_node(&mut self, node: usize) {
        let isolated = self
            .adversary
            .as_mut()
            .and_then(|adversary| adversary.isolated.replace(node));
        if let Some(isolated) = isolated.filter(|isolated| *isolated != node) {
            let delay = match self.rng.random_ratio(7, 10) {
                true => 0,
                false => self.random_duration(RECONNECT_DELAY),
            };
            self.schedule_fault(
                self.now + delay,
                SimulatedFault::Reconnect { node: isolated },
            );
        }
    }

    pub(super) fn partition_link(&mut self, node: usize, other: usize) {
        if let Some(adversary) = &mut self.adversary {
            adversary.held.entry((node, other)).or_default();
            adversary.held.entry((other, node)).or_default();
        }
    }

    /// Schedules the healing of a node's links to the other nodes. Its link to the currently
    /// isolated node usually stays partitioned.
    pub(super) fn reconnect_node(&mut self, node: usize) {
        let excluded = self
            .adversary
            .as_ref()
            .and_then(|adversary| adversary.isolated);
        let excluded = excluded.filter(|_| self.rng.random_ratio(4, 5));
        let one_by_one = self.rng.random_ratio(1, 5);
        for other in self
            .other_nodes(node)
            .filter(|other| excluded != Some(*other))
        {
            let delay = u64::from(one_by_one) * self.random_duration(RECONNECT_DELAY);
            self.schedule_fault(self.now + delay, SimulatedFault::HealLink { node, other });
        }
    }

    pub(super) fn heal_all_links(&mut self) {
        for node in 0..self.nodes.len() {
            for other in 0..node {
                self.heal_link(node, other);
            }
        }
    }

    /// Reconnects two nodes: held messages arrive, and the latency returns to normal.
    pub(super) fn heal_link(&mut self, node: usize, other: usize) {
        for (from, to) in [(node, other), (other, node)] {
            self.connection(from, to).extra_latency = 0;
            let adversary = self.adversary.as_mut();
            let held = adversary.and_then(|adversary| adversary.held.remove(&(from, to)));
            let now = self.now;
            for event in held.unwrap_or_default() {
                let connection = self.connection(from, to);
                connection.last_arrival = now.max(connection.last_arrival) + 1;
                let at = connection.last_arrival;
                self.schedule(at, event);
            }
        }
    }

    /// Samples a log-uniform duration, so that all orders of magnitude are equally likely.
    fn random_duration(&mut self, (from, to): (Nanos, Nanos)) -> Nanos {
        let ratio = to as f64 / from as f64;
        (from as f64 * ratio.powf(self.rng.random())) as Nanos
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::Case;
    use super::*;

    #[test]
    fn a_reconnected_node_rarely_reaches_the_isolated_node() {
        let target = tribunal_targets::find("raft-kv").unwrap();
        let workload = tribunal_workloads::find("register").unwrap();
        let case = Case::new(target, workload);
        let cut_links = |seed: u64| {
            let mut world = World::new(&case, seed, true).unwrap();
            world.isolate_node(0);
            world.isolate_node(1);
            world.run_until(0);
            let held = world.adversary.unwrap().held;
            [(0, 1), (0, 2), (1, 2)].map(|pair| held.contains_key(&pair))
        };
        let schedules: Vec<[bool; 3]> = (0..100).map(cut_links).collect();
        let count = |pair: usize| schedules.iter().filter(|cut_links| cut_links[pair]).count();
        assert!(count(0) > 75, "{} of 100", count(0));
        assert!(count(1) < 60, "{} of 100", count(1));
        assert_eq!(count(2), 100);
    }
}
