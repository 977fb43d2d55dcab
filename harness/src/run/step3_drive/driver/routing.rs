//! Chooses the node of each operation.
//!
//! If only the primary serves an operation, clients *follow* it. One client stays behind at each node, so
//! that a new primary is found, and a deposed one is still asked. If that leaves no client to
//! follow, all do so for half of the time, so that their updates can race.
//!
//! A client *visits* another node than its own to send a probe there, or to look for a leader that has
//! moved. After such a search, it stays for as long as its operations are answered. It also visits while
//! its own node is absent, and some clients visit the spare while that runs.

use std::collections::BTreeMap;

use tribunal_results::history::timeline::is_served;
use tribunal_results::{NodeId, Operation, Outcome};

use super::primaries::Primaries;

/// How many operations a client that follows only part of the time invokes in each turn.
const TURN_LENGTH: u64 = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Whereabouts {
    /// How many operations of the workload the client has invoked.
    pub(super) invoked: u64,
    pub(super) visit: Option<NodeId>,
    pub(super) stays: bool,
    /// The index of the node to which it has followed the primary.
    primary: Option<usize>,
    /// The last turn in which the primary did not serve it.
    failed_turn: u64,
    /// Whether its last call was not served.
    was_refused: bool,
    /// A subscription would end with its connection.
    has_subscribed: bool,
}

#[derive(Debug)]
pub(in crate::run) struct Routing {
    nodes: Vec<NodeId>,
    /// Its index follows those of `nodes`.
    pub(in crate::run) spare: Option<NodeId>,
    /// After how many operations a client moves to the next node, if ever.
    moves_after: Option<u64>,
    pub(super) clients: Vec<Whereabouts>,
    primaries: Primaries,
    /// The custom operations that go to other nodes than the clients' own. Each node has the index by
    /// which its sessions are opened.
    pub(in crate::run) routes: BTreeMap<String, Vec<(usize, NodeId)>>,
    /// The custom operations that name their node, each with the argument that does.
    pub(in crate::run) node_arguments: BTreeMap<String, String>,
}

impl Routing {
    pub(super) fn new(count: usize, nodes: Vec<NodeId>, moves_after: Option<u64>) -> Self {
        Self {
            nodes,
            spare: None,
            moves_after,
            clients: vec![Whereabouts::default(); count],
            primaries: Primaries::default(),
            routes: BTreeMap::new(),
            node_arguments: BTreeMap::new(),
        }
    }

    /// The index of the thread's own node, or of the primary that it follows.
    pub(super) fn home(&self, thread: usize) -> usize {
        let primary = self.clients.get(thread).and_then(|client| client.primary);
        primary.unwrap_or_else(|| self.assigned_node(thread))
    }

    fn assigned_node(&self, thread: usize) -> usize {
        let invoked = self.clients.get(thread).map_or(0, |client| client.invoked);
        tribunal_workloads::node_of(thread, invoked, self.moves_after, self.nodes.len())
    }

    /// Whether the suite says where this operation goes.
    pub(super) fn has_fixed_node(&self, operation: &Operation) -> bool {
        self.route_of(operation).is_some() || self.find_named_node(operation).is_some()
    }

    pub(super) fn record_outcome(
        &mut self,
        thread: usize,
        call: (&Operation, &Outcome),
        has_had_fault: bool,
    ) {
        if !self.has_fixed_node(call.0) {
            let (node, _) = self.destination(thread, call.0);
            if node < self.nodes.len() {
                self.primaries.record(node, call, has_had_fault);
            }
        }
        if let Some(client) = self.clients.get_mut(thread) {
            client.was_refused = !is_served(call.1);
            if client.primary.is_some() && client.was_refused {
                client.failed_turn = client.invoked / TURN_LENGTH;
            }
            client.has_subscribed |= call.0.name() == "subscribe";
        }
    }

    /// Moves a thread that holds no lock to a node that serves its next operation. Returns whether it must
    /// become a new process.
    pub(super) fn follow_primary(&mut self, thread: usize, operation: &Operation) -> bool {
        let (own, current) = (self.assigned_node(thread), self.home(thread));
        let takes_turns = (2..=self.nodes.len()).contains(&self.clients.len());
        let can_move = (takes_turns || thread >= self.nodes.len())
            && !self.has_fixed_node(operation)
            && !continues_session(operation);
        let client = self.clients.get_mut(thread);
        let Some(client) = client.filter(|client| can_move && !client.has_subscribed) else {
            return false;
        };
        let turn = client.invoked / TURN_LENGTH;
        let stays = takes_turns && (turn.is_multiple_of(2) || turn == client.failed_turn);
        let node = if stays {
            own
        } else {
            self.primaries.choose(operation, own, current)
        };
        client.primary = (node != own).then_some(node);
        node != current && self.moves_after.is_none()
    }

    /// Returns the thread to its own node. Returns whether it must become a new process.
    pub(super) fn stop_following(&mut self, thread: usize) -> bool {
        let client = self.clients.get_mut(thread);
        let Some(client) = client.filter(|client| !client.has_subscribed) else {
            return false;
        };
        client.was_refused = false;
        client.primary.take().is_some() && self.moves_after.is_none()
    }

    /// The primary, if the thread's own node has refused a final read. A follower would refuse each retry.
    pub(super) fn find_primary_for_retry(
        &self,
        thread: usize,
        operation: &Operation,
    ) -> Option<NodeId> {
        let client = self.clients.get(thread)?;
        let can_move = operation.is_read_only() && !self.has_fixed_node(operation);
        let home = self.home(thread);
        let primary = self.primaries.choose(operation, home, home);
        let is_due = can_move && client.was_refused && !client.has_subscribed && primary != home;
        self.nodes.get(primary).filter(|_| is_due).cloned()
    }

    /// The node that the thread visits because members have changed, if any. One that `is_bound` to its
    /// session moves only if its node is absent.
    pub(super) fn find_substitute(
        &self,
        (thread, operation): (usize, &Operation),
        is_bound: bool,
        is_absent: impl Fn(&NodeId) -> bool,
    ) -> Option<NodeId> {
        let client = self
            .clients
            .get(thread)
            .filter(|_| !self.has_fixed_node(operation))?;
        let (home, count) = (self.home(thread), self.nodes.len());
        let spare = self.spare.as_ref().filter(|it| !is_absent(it));
        let is_homeless = is_absent(self.nodes.get(home)?);
        if is_bound || client.has_subscribed || continues_session(operation) {
            let visit = client.visit.as_ref().filter(|it| !is_absent(it));
            return visit
                .filter(|it| is_homeless || Some(*it) == spare)
                .cloned();
        }
        // The spare gets its share of the clients. Without one to give away, a client takes turns.
        let share = self.clients.len().div_ceil(count + 1);
        let is_due = self.clients.len() > count || (client.invoked / TURN_LENGTH) % 2 == 1;
        if is_homeless {
            let others = self.nodes.iter().cycle().skip(home).take(count);
            return spare
                .into_iter()
                .chain(others)
                .find(|it| !is_absent(it))
                .cloned();
        }
        spare
            .filter(|_| is_due && thread + share >= self.clients.len())
            .cloned()
    }

    /// Whether the thread can use this node without beginning a visit.
    pub(super) fn is_at(&self, thread: usize, node: &NodeId) -> bool {
        let mut routed = self
            .routes
            .values()
            .filter_map(|route| route.get(thread.checked_rem(route.len())?));
        match self
            .clients
            .get(thread)
            .and_then(|client| client.visit.as_ref())
        {
            Some(visited) => visited == node,
            None => {
                self.nodes.get(self.home(thread)) == Some(node)
                    || routed.any(|(_, routed)| routed == node)
            }
        }
    }

    /// Sends the thread's next operation to `node`, or else to its own. Returns whether the thread must
    /// become a new process, because session guarantees may hold only at one node.
    pub(super) fn direct(
        &mut self,
        thread: usize,
        operation: &Operation,
        node: Option<NodeId>,
    ) -> bool {
        let visit =
            node.filter(|node| Some(node) != self.usual_destination(thread, operation).1.as_ref());
        let has_moved = self
            .clients
            .get_mut(thread)
            .is_some_and(|client| std::mem::replace(&mut client.visit, visit) != client.visit);
        has_moved && self.moves_after.is_none()
    }

    /// The index and the name of the node that receives an operation.
    pub(super) fn destination(
        &self,
        thread: usize,
        operation: &Operation,
    ) -> (usize, Option<NodeId>) {
        let node = self
            .find_named_node(operation)
            .or_else(|| self.clients.get(thread)?.visit.clone());
        let found =
            node.and_then(|node| Some((self.find_node_index(operation, &node)?, Some(node))));
        found.unwrap_or_else(|| self.usual_destination(thread, operation))
    }

    fn usual_destination(&self, thread: usize, operation: &Operation) -> (usize, Option<NodeId>) {
        match self
            .route_of(operation)
            .and_then(|route| route.get(thread.checked_rem(route.len())?))
        {
            Some((index, node)) => (*index, Some(node.clone())),
            None => (
                self.home(thread),
                self.nodes.get(self.home(thread)).cloned(),
            ),
        }
    }

    /// The node that the operation's argument `$node` names.
    fn find_named_node(&self, operation: &Operation) -> Option<NodeId> {
        let Operation::Custom { name, value } = operation else {
            return None;
        };
        Some(value.get(self.node_arguments.get(name)?)?.as_str()?.into())
    }

    fn route_of(&self, operation: &Operation) -> Option<&Vec<(usize, NodeId)>> {
        match operation {
            Operation::Custom { name, .. } => self.routes.get(name),
            _ => None,
        }
    }

    fn find_node_index(&self, operation: &Operation, node: &NodeId) -> Option<usize> {
        match self.route_of(operation) {
            Some(route) => Some(route.iter().find(|(_, routed)| routed == node)?.0),
            None => self
                .nodes
                .iter()
                .chain(&self.spare)
                .position(|other| other == node),
        }
    }
}

/// Whether the operation refers to a ticket or a grant, which may belong to the client's connection.
const fn continues_session(operation: &Operation) -> bool {
    use Operation::{Acquire, GuardedWrite, Release, ReleasePermits, Renew};
    matches!(
        operation,
        Acquire {
            ticket: Some(_),
            ..
        } | Renew { .. }
            | Release { .. }
            | ReleasePermits { .. }
            | GuardedWrite { .. }
    )
}

#[cfg(test)]
mod tests {
    use tribunal_results::{Answer, Reason};

    use super::*;

    #[test]
    fn a_final_read_tries_its_own_node_once_and_then_the_primary() {
        let read = Operation::Read { key: "k".into() };
        let (served, refused) = (
            Outcome::Ok(Answer::Value(None)),
            Outcome::Fail(Reason::new("status-421", "")),
        );
        let mut routing = Routing::new(2, vec!["n1".into(), "n2".into()], None);
        for _ in 0..20 {
            routing.record_outcome(0, (&read, &served), false);
            routing.record_outcome(1, (&read, &refused), false);
        }
        routing.stop_following(1);
        assert_eq!(routing.find_primary_for_retry(1, &read), None);
        routing.record_outcome(1, (&read, &refused), false);
        assert_eq!(routing.find_primary_for_retry(1, &read), Some("n1".into()));
        let acquire = Operation::TryAcquire { lock: "k".into() };
        assert_eq!(routing.find_primary_for_retry(1, &acquire), None);
    }
}
