//! The proposer role: a replica as a candidate (phase 1) and as the leader (phase 2).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribunal_results::NodeId;

use super::Bug;
use super::log::{REACH, WINDOW};
use super::message::{AcceptedValue, Ballot, PaxosMessage, Slot};
use super::replica::PaxosReplica;
use super::role::{OpenProposal, PaxosCandidate, PaxosLeader, PaxosRole};
use crate::node::{Nanos, Outbox};
use crate::reference::replicated::command::{CommandBatch, has_member_change};

impl PaxosReplica {
    /// Phase 1a: becomes a candidate with a ballot that is higher than any seen so far.
    pub(super) fn start_election(&mut self, now: Nanos, out: &mut Outbox) {
        self.reset_election_timer(now);
        let round = self.round.max(self.log.promised.0).saturating_add(1);
        // The node id makes ballots unique, so no two proposers ever share one.
        let ballot = Ballot(round, self.id.clone());
        if !self.is_member() || ballot <= self.log.promised {
            return;
        }
        self.round = round;
        // Log this node's promise to its own ballot first, so that it never reuses the ballot after
        // a restart.
        self.log.promise_ballot(&ballot, out);
        self.following = None;
        self.role = PaxosRole::Candidate(PaxosCandidate {
            ballot,
            promises: BTreeMap::from([(self.id.clone(), self.log.pending_votes())]),
        });
        self.send_prepare(out);
        self.lead_if_promised(now, out);
    }

    /// Sends `prepare` to the members that have not promised yet. Retries keep the ballot, so a
    /// node that returns from a partition disrupts the others only once.
    pub(super) fn send_prepare(&self, out: &mut Outbox) {
        let PaxosRole::Candidate(candidate) = &self.role else {
            return;
        };
        let prepare = PaxosMessage::Prepare {
            ballot: candidate.ballot.clone(),
            from: self.log.next,
        }
        .into_body();
        let members = self.state.members().iter();
        for member in members.filter(|id| !candidate.promises.contains_key(*id)) {
            out.send(member, prepare.clone());
        }
    }

    pub(super) fn on_promise(
        &mut self,
        src: &NodeId,
        ballot: &Ballot,
        votes: Vec<AcceptedValue>,
        now: Nanos,
        out: &mut Outbox,
    ) {
        if let PaxosRole::Candidate(candidate) = &mut self.role
            && candidate.ballot == *ballot
        {
            candidate.promises.insert(src.clone(), votes);
            self.lead_if_promised(now, out);
        }
    }

    /// Becomes the leader once a majority has promised, and completes the slots that earlier
    /// leaders left open.
    fn lead_if_promised(&mut self, now: Nanos, out: &mut Outbox) {
        let PaxosRole::Candidate(candidate) = &mut self.role else {
            return;
        };
        let members = self.state.members();
        let promised = candidate.promises.keys().filter(|id| members.contains(*id));
        if promised.count() < members.len() / 2 + 1 {
            return;
        }
        let promises = std::mem::take(&mut candidate.promises);
        let first = self.log.next;
        self.role = PaxosRole::Leader(PaxosLeader {
            ballot: candidate.ballot.clone(),
            next: first,
            proposals: BTreeMap::new(),
            last_contact: promises.keys().map(|id| (id.clone(), now)).collect(),
        });
        // The central rule of Paxos (P2c in "Paxos Made Simple"). If a value was chosen, a majority
        // accepted it, and that majority overlaps this one. So for each slot, propose the reported
        // value with the highest ballot.
        let mut highest: BTreeMap<Slot, (Ballot, CommandBatch)> = BTreeMap::new();
        let window = first..first.saturating_add(REACH);
        for (slot, ballot, batch) in promises.into_values().flatten() {
            let best = highest.get(&slot).map(|(b, _)| b);
            if window.contains(&slot) && best.is_none_or(|b| *b < ballot) {
                highest.insert(slot, (ballot, batch));
            }
        }
        let end = highest.last_key_value().map_or(first, |(slot, _)| slot + 1);
        for slot in first..end {
            // Without a reported vote, no value can have been chosen, so a no-op fills the gap.
            let batch = highest.remove(&slot).map(|(_, batch)| batch);
            self.propose_batch(batch.unwrap_or_default(), now, out);
            // Slots after a membership change must be decided by the new members.
            if self.is_changing_members() {
                break;
            }
        }
        self.send_heartbeat(now, out);
        self.flush_commands(now, out);
    }

    /// Phase 2a: proposes a batch for the next slot. The leader's own acceptor accepts it first.
    fn propose_batch(&mut self, batch: CommandBatch, now: Nanos, out: &mut Outbox) {
        let PaxosRole::Leader(leader) = &mut self.role else {
            return;
        };
        let slot = leader.next;
        leader.next += 1;
        let accepted = BTreeSet::from([self.id.clone()]);
        leader.proposals.insert(
            slot,
            OpenProposal {
                accepted,
                sent_at: now,
            },
        );
        self.log.accept_value(slot, &leader.ballot, &batch, out);
        let accept = PaxosMessage::Accept {
            ballot: leader.ballot.clone(),
            slot,
            batch,
            chosen: self.log.next,
        }
        .into_body();
        for member in self.state.members().iter().filter(|id| **id != self.id) {
            out.send(member, accept.clone());
        }
    }

    /// Whether the last proposal is a pending membership change. Nothing may be proposed after it
    /// until it is applied, since the quorums of later slots depend on it.
    fn is_changing_members(&self) -> bool {
        let PaxosRole::Leader(leader) = &self.role else {
            return false;
        };
        let last = self.log.vote_at(leader.next.saturating_sub(1));
        last.is_some_and(|(_, batch)| has_member_change(batch))
    }

    pub(super) fn on_accepted(
        &mut self,
        src: &NodeId,
        ballot: &Ballot,
        slot: Slot,
        now: Nanos,
        out: &mut Outbox,
    ) {
        let PaxosRole::Leader(leader) = &mut self.role else {
            return;
        };
        // Only votes in the current ballot count. An older vote may be for another value.
        if leader.ballot == *ballot
            && let Some(proposal) = leader.proposals.get_mut(&slot)
        {
            proposal.accepted.insert(src.clone());
            self.flush_commands(now, out);
        }
    }

    fn quorum_size(&self) -> usize {
        match self.bug {
            Some(Bug::MinorityCommit) => self.majority_size().saturating_sub(1).max(1),
            _ => self.majority_size(),
        }
    }

    /// Applies, in slot order, the proposals that a quorum has accepted.
    fn apply_accepted_slots(&mut self, now: Nanos, out: &mut Outbox) {
        let quorum = self.quorum_size();
        while let PaxosRole::Leader(leader) = &mut self.role
            && let Some(proposal) = leader.proposals.get(&self.log.next)
            && {
                let members = self.state.members();
                let accepted = proposal.accepted.iter();
                accepted.filter(|id| members.contains(*id)).count() >= quorum
            }
        {
            leader.proposals.remove(&self.log.next);
            let before = self.state.members().clone();
            if let Some(batch) = self.log.choose_accepted() {
                self.apply_batch(&batch, out);
            }
            if *self.state.members() != before {
                return self.restart_with_new_members(now, out);
            }
        }
    }

    /// Runs phase 1 again after a membership change. The old promises may not be a majority of the
    /// new members.
    fn restart_with_new_members(&mut self, now: Nanos, out: &mut Outbox) {
        self.announce_chosen(out);
        self.resign_leadership(now);
        self.start_election(now, out);
    }

    /// Becomes a follower, and gives other nodes a full election timeout to take over.
    pub(super) fn resign_leadership(&mut self, now: Nanos) {
        self.role = PaxosRole::Follower;
        self.following = None;
        self.queue.clear();
        self.reset_election_timer(now);
    }

    fn announce_chosen(&self, out: &mut Outbox) {
        let PaxosRole::Leader(leader) = &self.role else {
            return;
        };
        let chosen = PaxosMessage::Chosen {
            ballot: leader.ballot.clone(),
            chosen: self.log.next,
        };
        let body = chosen.into_body();
        for peer in &self.peers {
            out.send(peer, body.clone());
        }
    }

    /// Applies chosen commands, and proposes queued ones or forwards them to the leader.
    pub(super) fn flush_commands(&mut self, now: Nanos, out: &mut Outbox) {
        let first_unchosen = self.log.next;
        // Each chosen slot makes room for another in-flight proposal, and in a single-member
        // cluster a proposal is chosen immediately. So alternate between applying and proposing
        // until neither makes progress.
        loop {
            let before = self.log.next;
            self.apply_accepted_slots(now, out);
            let proposed = self.propose_queued(now, out);
            if before == self.log.next && !proposed {
                break;
            }
        }
        if self.log.next > first_unchosen {
            self.announce_chosen(out);
        }
        self.forward_to_leader(out);
    }

    /// Proposes queued commands while fewer than the maximum number of slots are in flight. Returns
    /// whether it proposed any.
    fn propose_queued(&mut self, now: Nanos, out: &mut Outbox) -> bool {
        let mut proposed = false;
        while let PaxosRole::Leader(leader) = &self.role
            && leader.next < self.log.next.saturating_add(WINDOW)
            && !self.is_changing_members()
            && let Some(batch) = self.queue.next_batch(&self.state, self.allows_duplicates())
        {
            self.propose_batch(batch, now, out);
            proposed = true;
        }
        proposed
    }

    fn forward_to_leader(&mut self, out: &mut Outbox) {
        if matches!(self.role, PaxosRole::Leader(_)) {
            return;
        }
        let Some(leader) = self.following.as_ref().map(|f| f.ballot.proposer().clone()) else {
            return self.queue.clear();
        };
        while let Some(batch) = self.queue.next_batch(&self.state, self.allows_duplicates()) {
            let commands = batch.to_vec();
            out.send(&leader, PaxosMessage::Propose { commands }.into_body());
        }
    }

    pub(super) fn on_heartbeat_ok(&mut self, src: &NodeId, ballot: &Ballot, now: Nanos) {
        if let PaxosRole::Leader(leader) = &mut self.role
            && leader.ballot == *ballot
        {
            leader.last_contact.insert(src.clone(), now);
            if self.has_quorum_contact(now) {
                self.renew_lease(now);
            }
        }
    }

    pub(super) fn on_reject(&mut self, ballot: &Ballot, now: Nanos) {
        self.round = self.round.max(ballot.0);
        if self.role.ballot().is_some_and(|current| current < ballot) {
            self.resign_leadership(now);
        }
    }

    /// Whether a majority has answered within the election timeout.
    pub(super) fn has_quorum_contact(&self, now: Nanos) -> bool {
        let PaxosRole::Leader(leader) = &self.role else {
            return false;
        };
        if self.bug == Some(Bug::StaleRead) {
            return true;
        }
        let is_alive = |id: &&NodeId| {
            let at = leader.last_contact.get(*id);
            **id == self.id || at.is_some_and(|&at| now.saturating_sub(at) < self.election_timeout)
        };
        self.state.members().iter().filter(is_alive).count() >= self.quorum_size()
    }

    /// Sends a heartbeat, and retransmits unanswered proposals. Resigns if no majority is reachable.
    pub(super) fn maintain_leadership(&mut self, now: Nanos, out: &mut Outbox) {
        // Resign if no majority has answered. In a one-way partition, this leader's heartbeats
        // would otherwise keep the other nodes from electing a leader that can make progress.
        if !self.has_quorum_contact(now) {
            return self.resign_leadership(now);
        }
        self.send_heartbeat(now, out);
        let retry_before = now.saturating_sub(2 * self.tick_interval());
        let PaxosRole::Leader(leader) = &mut self.role else {
            return;
        };
        for (slot, proposal) in &mut leader.proposals {
            if proposal.sent_at > retry_before {
                continue;
            }
            proposal.sent_at = now;
            let Some((_, batch)) = self.log.vote_at(*slot) else {
                continue;
            };
            let accept = PaxosMessage::Accept {
                ballot: leader.ballot.clone(),
                slot: *slot,
                batch: Arc::clone(batch),
                chosen: self.log.next,
            }
            .into_body();
            let members = self.state.members().iter();
            for member in members.filter(|id| !proposal.accepted.contains(*id)) {
                out.send(member, accept.clone());
            }
        }
    }

    fn send_heartbeat(&self, now: Nanos, out: &mut Outbox) {
        let PaxosRole::Leader(leader) = &self.role else {
            return;
        };
        let heartbeat = PaxosMessage::Heartbeat {
            ballot: leader.ballot.clone(),
            chosen: self.log.next,
            followed: self.has_quorum_contact(now),
        };
        let body = heartbeat.into_body();
        for peer in &self.peers {
            out.send(peer, body.clone());
        }
    }
}
