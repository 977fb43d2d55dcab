//! A replica as a candidate (phase 1) and as the leader (phase 2).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribunal_results::NodeId;

use super::Bug;
use super::log::{REACH, WINDOW};
use super::replica::{AcceptedValue, Ballot, PaxosMessage, PaxosReplica, Slot};
use crate::node::{Nanos, Outbox};
use crate::reference::replicated::command::{CommandBatch, reconfigures};

#[derive(Debug, Default)]
pub(super) enum PaxosRole {
    #[default]
    Follower,
    Candidate(PaxosCandidate),
    Leader(PaxosLeader),
}

impl PaxosRole {
    pub(super) const fn ballot(&self) -> Option<&Ballot> {
        match self {
            Self::Follower => None,
            Self::Candidate(candidate) => Some(&candidate.ballot),
            Self::Leader(leader) => Some(&leader.ballot),
        }
    }
}

/// Phase 1: the nodes that have promised, with the values that they had accepted.
#[derive(Debug)]
pub(super) struct PaxosCandidate {
    ballot: Ballot,
    promises: BTreeMap<NodeId, Vec<AcceptedValue>>,
}

#[derive(Debug)]
pub(super) struct PaxosLeader {
    ballot: Ballot,
    next: Slot,
    /// Proposed slots that are not chosen yet.
    flights: BTreeMap<Slot, OpenProposal>,
    heard: BTreeMap<NodeId, Nanos>,
}

/// A proposal that is not chosen yet: the nodes that have accepted it, and when it was last sent.
#[derive(Debug)]
struct OpenProposal {
    accepted: BTreeSet<NodeId>,
    sent: Nanos,
}

impl PaxosReplica {
    pub(super) fn campaign(&mut self, now: Nanos, out: &mut Outbox) {
        self.wait(now);
        let round = self.round.max(self.log.promised.0).saturating_add(1);
        let ballot = Ballot(round, self.id.clone());
        if !self.is_member() || ballot <= self.log.promised {
            return;
        }
        self.round = round;
        self.log.promise(&ballot, out);
        self.following = None;
        self.role = PaxosRole::Candidate(PaxosCandidate {
            ballot,
            promises: BTreeMap::from([(self.id.clone(), self.log.votes())]),
        });
        self.prepare_again(out);
        self.lead_if_promised(now, out);
    }

    /// Asks the nodes that have not promised yet. The ballot stays the same as long as there is no
    /// higher one, so that a partitioned node disturbs the others only once when it is back.
    pub(super) fn prepare_again(&self, out: &mut Outbox) {
        let PaxosRole::Candidate(candidate) = &self.role else {
            return;
        };
        let prepare = PaxosMessage::Prepare {
            ballot: candidate.ballot.clone(),
            from: self.log.next,
        }
        .body();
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

    /// Becomes the leader when a majority has promised. It first proposes the values that may have
    /// been chosen before, for each slot the one with the highest ballot, and no-ops for the gaps.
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
            flights: BTreeMap::new(),
            heard: promises.keys().map(|id| (id.clone(), now)).collect(),
        });
        let mut highest: BTreeMap<Slot, (Ballot, CommandBatch)> = BTreeMap::new();
        let within = first..first.saturating_add(REACH);
        for (slot, ballot, batch) in promises.into_values().flatten() {
            let known = highest.get(&slot).map(|(of, _)| of);
            if within.contains(&slot) && known.is_none_or(|of| *of < ballot) {
                highest.insert(slot, (ballot, batch));
            }
        }
        let end = highest.last_key_value().map_or(first, |(slot, _)| slot + 1);
        for slot in first..end {
            let batch = highest.remove(&slot).map(|(_, batch)| batch);
            self.propose(batch.unwrap_or_default(), now, out);
            // The new members decide the slots after a change of members.
            if self.changes_members() {
                break;
            }
        }
        self.beat(now, out);
        self.flush(now, out);
    }

    /// Phase 2a, for the next slot. Its own acceptor is the first to accept.
    fn propose(&mut self, batch: CommandBatch, now: Nanos, out: &mut Outbox) {
        let PaxosRole::Leader(leader) = &mut self.role else {
            return;
        };
        let slot = leader.next;
        leader.next += 1;
        let accepted = BTreeSet::from([self.id.clone()]);
        leader.flights.insert(
            slot,
            OpenProposal {
                accepted,
                sent: now,
            },
        );
        self.log.accept(slot, &leader.ballot, &batch, out);
        let accept = PaxosMessage::Accept {
            ballot: leader.ballot.clone(),
            slot,
            batch,
            chosen: self.log.next,
        }
        .body();
        for member in self.state.members().iter().filter(|id| **id != self.id) {
            out.send(member, accept.clone());
        }
    }

    /// Whether the last proposal changes the members. Nothing may be proposed after it until it is
    /// applied, since other nodes may decide then.
    fn changes_members(&self) -> bool {
        let PaxosRole::Leader(leader) = &self.role else {
            return false;
        };
        let last = self.log.vote(leader.next.saturating_sub(1));
        last.is_some_and(|(_, batch)| reconfigures(batch))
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
        if leader.ballot == *ballot
            && let Some(flight) = leader.flights.get_mut(&slot)
        {
            flight.accepted.insert(src.clone());
            self.flush(now, out);
        }
    }

    fn quorum(&self) -> usize {
        match self.bug {
            Some(Bug::MinorityCommit) => self.majority().saturating_sub(1).max(1),
            _ => self.majority(),
        }
    }

    fn choose(&mut self, now: Nanos, out: &mut Outbox) {
        let quorum = self.quorum();
        while let PaxosRole::Leader(leader) = &mut self.role
            && let Some(flight) = leader.flights.get(&self.log.next)
            && {
                let members = self.state.members();
                let accepted = flight.accepted.iter();
                accepted.filter(|id| members.contains(*id)).count() >= quorum
            }
        {
            leader.flights.remove(&self.log.next);
            let before = self.state.members().clone();
            if let Some(batch) = self.log.choose_accepted() {
                self.apply(&batch, out);
            }
            if *self.state.members() != before {
                return self.members_changed(now, out);
            }
        }
    }

    /// The members have changed, so the promises of the former members no longer count.
    fn members_changed(&mut self, now: Nanos, out: &mut Outbox) {
        self.announce(out);
        self.resign(now);
        self.campaign(now, out);
    }

    /// Becomes a follower, and gives other nodes time to lead.
    pub(super) fn resign(&mut self, now: Nanos) {
        self.role = PaxosRole::Follower;
        self.following = None;
        self.queue.clear();
        self.wait(now);
    }

    fn announce(&self, out: &mut Outbox) {
        let PaxosRole::Leader(leader) = &self.role else {
            return;
        };
        let chosen = PaxosMessage::Chosen {
            ballot: leader.ballot.clone(),
            chosen: self.log.next,
        };
        let body = chosen.body();
        for peer in &self.peers {
            out.send(peer, body.clone());
        }
    }

    /// Applies chosen commands, and proposes waiting ones or forwards them to the leader.
    pub(super) fn flush(&mut self, now: Nanos, out: &mut Outbox) {
        let known = self.log.next;
        loop {
            let before = self.log.next;
            self.choose(now, out);
            let proposed = self.propose_waiting(now, out);
            if before == self.log.next && !proposed {
                break;
            }
        }
        if self.log.next > known {
            self.announce(out);
        }
        self.pass_on(out);
    }

    /// Proposes as many slots as allowed; returns whether anything was proposed.
    fn propose_waiting(&mut self, now: Nanos, out: &mut Outbox) -> bool {
        let mut proposed = false;
        while let PaxosRole::Leader(leader) = &self.role
            && leader.next < self.log.next.saturating_add(WINDOW)
            && !self.changes_members()
            && let Some(batch) = self.queue.next_batch(&self.state, self.applies_twice())
        {
            self.propose(batch, now, out);
            proposed = true;
        }
        proposed
    }

    fn pass_on(&mut self, out: &mut Outbox) {
        if matches!(self.role, PaxosRole::Leader(_)) {
            return;
        }
        let Some(leader) = self.following.as_ref().map(|of| of.ballot.node().clone()) else {
            return self.queue.clear();
        };
        while let Some(batch) = self.queue.next_batch(&self.state, self.applies_twice()) {
            let commands = batch.to_vec();
            out.send(&leader, PaxosMessage::Propose { commands }.body());
        }
    }

    pub(super) fn on_heartbeat_ok(&mut self, src: &NodeId, ballot: &Ballot, now: Nanos) {
        if let PaxosRole::Leader(leader) = &mut self.role
            && leader.ballot == *ballot
        {
            leader.heard.insert(src.clone(), now);
            if self.is_followed(now) {
                self.renew_lease(now);
            }
        }
    }

    pub(super) fn on_reject(&mut self, ballot: &Ballot, now: Nanos) {
        self.round = self.round.max(ballot.0);
        if self.role.ballot().is_some_and(|own| own < ballot) {
            self.resign(now);
        }
    }

    /// Whether a majority has answered recently.
    pub(super) fn is_followed(&self, now: Nanos) -> bool {
        let PaxosRole::Leader(leader) = &self.role else {
            return false;
        };
        if self.bug == Some(Bug::StaleRead) {
            return true;
        }
        let alive = |id: &&NodeId| {
            let at = leader.heard.get(*id);
            **id == self.id || at.is_some_and(|&at| now.saturating_sub(at) < self.election)
        };
        self.state.members().iter().filter(alive).count() >= self.quorum()
    }

    /// The tick of a leader: it sends a heartbeat, and repeats unanswered messages. It resigns if a
    /// majority does not answer, since its heartbeats may still reach the others.
    pub(super) fn lead_tick(&mut self, now: Nanos, out: &mut Outbox) {
        if !self.is_followed(now) {
            return self.resign(now);
        }
        self.beat(now, out);
        let again = now.saturating_sub(2 * self.tick_every());
        let PaxosRole::Leader(leader) = &mut self.role else {
            return;
        };
        for (slot, flight) in &mut leader.flights {
            if flight.sent > again {
                continue;
            }
            flight.sent = now;
            let Some((_, batch)) = self.log.vote(*slot) else {
                continue;
            };
            let accept = PaxosMessage::Accept {
                ballot: leader.ballot.clone(),
                slot: *slot,
                batch: Arc::clone(batch),
                chosen: self.log.next,
            }
            .body();
            let members = self.state.members().iter();
            for member in members.filter(|id| !flight.accepted.contains(*id)) {
                out.send(member, accept.clone());
            }
        }
    }

    fn beat(&self, now: Nanos, out: &mut Outbox) {
        let PaxosRole::Leader(leader) = &self.role else {
            return;
        };
        let heartbeat = PaxosMessage::Heartbeat {
            ballot: leader.ballot.clone(),
            chosen: self.log.next,
            followed: self.is_followed(now),
        };
        let body = heartbeat.body();
        for peer in &self.peers {
            out.send(peer, body.clone());
        }
    }
}
