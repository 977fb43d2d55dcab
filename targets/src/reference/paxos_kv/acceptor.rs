//! The acceptor and learner roles: phases 1b and 2b, following a leader, and catching up.

use std::sync::Arc;

use tribunal_results::NodeId;

use super::log::REACH;
use super::message::{Ballot, PaxosMessage, Slot};
use super::replica::{FollowedLeader, PaxosReplica};
use super::role::PaxosRole;
use crate::node::{Nanos, Outbox};
use crate::reference::replicated::command::{CommandBatch, is_valid_batch};
use crate::reference::replicated::state::{SnapshotRow, StateSnapshot};

impl PaxosReplica {
    /// Phase 1b: promises to accept no lower ballot, and reports all accepted values.
    pub(super) fn on_prepare(
        &mut self,
        src: &NodeId,
        ballot: Ballot,
        from: Slot,
        now: Nanos,
        out: &mut Outbox,
    ) {
        if ballot.proposer() != src || self.reject_if_stale(src, &ballot, out) {
            return;
        }
        // Votes for chosen slots are discarded, so a promise could not report them. The candidate
        // must learn those slots first, or it might propose other values for them.
        if from < self.log.next {
            let chosen = self.log.next;
            return out.send(src, PaxosMessage::Behind { chosen }.into_body());
        }
        self.step_down_if_outranked(&ballot);
        // The promise is durable before the reply leaves. An acceptor that forgot it could accept a
        // lower ballot, and two values could be chosen for one slot.
        self.log.promise_ballot(&ballot, out);
        self.following = None;
        self.reset_election_timer(now);
        let votes = self.log.pending_votes();
        out.send(src, PaxosMessage::Promise { ballot, votes }.into_body());
    }

    /// Phase 2b: accepts a value unless a higher ballot was promised.
    pub(super) fn on_accept(
        &mut self,
        src: &NodeId,
        ballot: &Ballot,
        (slot, batch): (Slot, CommandBatch),
        chosen: Slot,
        now: Nanos,
        out: &mut Outbox,
    ) {
        if ballot.proposer() != src
            || !is_valid_batch(&batch)
            || self.reject_if_stale(src, ballot, out)
        {
            return;
        }
        self.follow_leader(ballot, None, now);
        self.learn_chosen_below(src, ballot, chosen, out);
        if slot < self.log.next {
            // The slot is already chosen, perhaps with a different value than the proposed one.
            // Tell the leader that it is behind, so that it learns the chosen value.
            let chosen = self.log.next;
            return out.send(src, PaxosMessage::Behind { chosen }.into_body());
        }
        // Ignore slots that are too far ahead, so that all votes fit into one promise message.
        if slot < self.log.next.saturating_add(REACH) {
            self.log.accept_value(slot, ballot, &batch, out);
            let ballot = ballot.clone();
            out.send(src, PaxosMessage::Accepted { ballot, slot }.into_body());
        }
    }

    /// Applies the slots below `chosen`, which the leader of `ballot` has announced as chosen.
    pub(super) fn on_chosen(
        &mut self,
        src: &NodeId,
        ballot: &Ballot,
        chosen: Slot,
        out: &mut Outbox,
    ) {
        if ballot.proposer() == src {
            self.learn_chosen_below(src, ballot, chosen, out);
        }
    }

    /// Follows the heartbeat's sender, learns the chosen slots, and acknowledges. Rejects a stale
    /// ballot.
    pub(super) fn on_heartbeat(
        &mut self,
        src: &NodeId,
        ballot: &Ballot,
        chosen: Slot,
        has_majority: bool,
        now: Nanos,
        out: &mut Outbox,
    ) {
        if ballot.proposer() != src || self.reject_if_stale(src, ballot, out) {
            return;
        }
        self.follow_leader(ballot, Some(has_majority), now);
        self.learn_chosen_below(src, ballot, chosen, out);
        let ballot = ballot.clone();
        out.send(src, PaxosMessage::HeartbeatOk { ballot }.into_body());
    }

    /// Sends `src` a `reject` message if `ballot` is lower than the promised ballot. Returns true
    /// if the ballot was rejected.
    fn reject_if_stale(&mut self, src: &NodeId, ballot: &Ballot, out: &mut Outbox) -> bool {
        self.round = self.round.max(ballot.0);
        let promised = &self.log.promised;
        let is_stale = ballot < promised;
        if is_stale {
            let ballot = promised.clone();
            out.send(src, PaxosMessage::Reject { ballot }.into_body());
        }
        is_stale
    }

    /// Gives up a candidacy or leadership whose ballot is lower than `ballot`.
    fn step_down_if_outranked(&mut self, ballot: &Ballot) {
        if self.role.ballot().is_some_and(|current| current < ballot) {
            self.role = PaxosRole::Follower;
            self.queue.clear();
        }
    }

    /// Accepts the proposer of `ballot` as the leader. `followed` is the leader's own report of
    /// whether a majority follows it. If `followed` is `None`, the leader's previous report is
    /// kept.
    fn follow_leader(&mut self, ballot: &Ballot, followed: Option<bool>, now: Nanos) {
        self.step_down_if_outranked(ballot);
        self.reset_election_timer(now);
        let previous = self
            .following
            .take()
            .filter(|leader| leader.ballot == *ballot);
        let followed = followed.unwrap_or(previous.is_some_and(|leader| leader.followed));
        self.following = Some(FollowedLeader {
            ballot: ballot.clone(),
            last_contact: now,
            followed,
        });
    }

    /// Learns that the values which the leader of `ballot` proposed for slots below `chosen` are
    /// chosen, and applies them.
    fn learn_chosen_below(
        &mut self,
        src: &NodeId,
        ballot: &Ballot,
        chosen: Slot,
        out: &mut Outbox,
    ) {
        // A leader proposes one value per slot, so a vote in the same ballot is the chosen value. A
        // vote from another ballot may differ, so that slot must be fetched.
        while self.log.next < chosen
            && self
                .log
                .vote_at(self.log.next)
                .is_some_and(|vote| vote.0 == *ballot)
            && let Some(batch) = self.log.choose_accepted()
        {
            self.apply_batch(&batch, out);
        }
        if self.log.next < chosen {
            self.catch_up_target = Some((chosen, src.clone()));
            if !self.is_member() {
                self.request_missing_slots(out);
            }
        }
    }
}

/// The maximum number of slots in one `learned` message.
const LEARNED_MAX: usize = 8;
/// The maximum number of parts in a snapshot.
const PARTS_MAX: usize = 20_000;

impl PaxosReplica {
    /// Requests missing chosen slots from a node that has them.
    pub(super) fn request_missing_slots(&mut self, out: &mut Outbox) {
        let target = self.catch_up_target.take();
        let Some((chosen, node)) = target.filter(|(chosen, _)| *chosen > self.log.next) else {
            return;
        };
        // A leader must not learn chosen slots from other nodes. When it announces that the slots
        // below some index are chosen, followers assume that the values proposed in its own ballot
        // were chosen.
        if matches!(self.role, PaxosRole::Leader(_)) {
            return;
        }
        let StateSnapshot { slot, parts } = &self.incoming;
        let from = self.log.next;
        let (slot, part) = (*slot, parts.len());
        let message = match slot > from {
            true => PaxosMessage::Fetch { slot, part, from },
            false => PaxosMessage::Learn { from },
        };
        out.send(&node, message.into_body());
        self.catch_up_target = Some((chosen, node));
    }

    /// Starts to catch up with `src`, which knows more chosen slots. A leader resigns first, since
    /// another value may have been chosen for one of its slots.
    pub(super) fn on_behind(&mut self, src: &NodeId, chosen: Slot, now: Nanos, out: &mut Outbox) {
        if chosen <= self.log.next {
            return;
        }
        if matches!(self.role, PaxosRole::Leader(_)) {
            self.resign_leadership(now);
        }
        self.catch_up_target = Some((chosen, src.clone()));
        self.request_missing_slots(out);
    }

    /// Sends `src` the chosen values starting at slot `from`. If those slots were compacted, sends
    /// the first part of the snapshot instead.
    pub(super) fn on_learn(&self, src: &NodeId, from: Slot, out: &mut Outbox) {
        match self.log.chosen_from(from, LEARNED_MAX) {
            Some(batches) if batches.is_empty() => {}
            Some(batches) => out.send(src, PaxosMessage::Learned { from, batches }.into_body()),
            None => self.send_snapshot_part(src, 0, out),
        }
    }

    pub(super) fn on_learned(&mut self, from: Slot, batches: &[CommandBatch], out: &mut Outbox) {
        // Skip the batches that are already chosen here. Ignore a message that would leave a gap.
        let already_chosen = self.log.next.checked_sub(from).map(usize::try_from);
        let Some(Ok(already_chosen)) = already_chosen else {
            return;
        };
        let new = batches.get(already_chosen..).unwrap_or_default();
        if new.is_empty() || matches!(self.role, PaxosRole::Leader(_)) {
            return;
        }
        for batch in new {
            self.log.choose_learned(batch, out);
            self.apply_batch(batch, out);
        }
        self.request_missing_slots(out);
    }

    pub(super) fn on_fetch(
        &self,
        src: &NodeId,
        (slot, part): (Slot, usize),
        from: Slot,
        out: &mut Outbox,
    ) {
        let snapshot = &self.log.snapshot;
        match slot == snapshot.slot && part < snapshot.parts.len() {
            true => self.send_snapshot_part(src, part, out),
            // This node does not have the requested snapshot: it was replaced, or came from another
            // node. Restart the catch-up at slot `from`.
            false => self.on_learn(src, from, out),
        }
    }

    fn send_snapshot_part(&self, dest: &NodeId, part: usize, out: &mut Outbox) {
        let snapshot = &self.log.snapshot;
        if let Some(rows) = snapshot.parts.get(part) {
            let message = PaxosMessage::Snapshot {
                slot: snapshot.slot,
                part,
                last: part + 1 == snapshot.parts.len(),
                rows: rows.to_vec(),
            };
            out.send(dest, message.into_body());
        }
    }

    pub(super) fn on_snapshot(
        &mut self,
        src: &NodeId,
        (slot, part, last): (Slot, usize, bool),
        rows: Vec<SnapshotRow>,
        out: &mut Outbox,
    ) {
        if slot <= self.log.next || part >= PARTS_MAX || matches!(self.role, PaxosRole::Leader(_)) {
            return;
        }
        if slot != self.incoming.slot && part == 0 {
            let parts = Vec::new();
            self.incoming = StateSnapshot { slot, parts };
        }
        // Parts must arrive in order. `request_missing_slots` requests the missing one again.
        if slot != self.incoming.slot || part != self.incoming.parts.len() {
            return;
        }
        self.incoming.parts.push(Arc::new(rows));
        if last {
            let snapshot = std::mem::take(&mut self.incoming);
            self.state = snapshot.to_state();
            self.log.install_snapshot(snapshot, out);
            self.requests.fail_covered_requests(&self.state, out);
        }
        if self.catch_up_target.is_none() {
            self.catch_up_target = Some((slot, src.clone()));
        }
        self.request_missing_slots(out);
    }
}
