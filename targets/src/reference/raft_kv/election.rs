//! Leader election: a pre-vote, then RequestVote. Section numbers refer to the Raft paper.

use std::collections::BTreeSet;

use tribunal_results::NodeId;

use super::Bug;
use super::log::{LogId, Term};
use super::node::{RaftMessage, RaftNode};
use super::volatile::{RaftCandidate, RaftLeader, RaftRole};
use crate::node::{Nanos, Outbox};

impl RaftNode {
    /// Starts a pre-vote: this node asks the others whether it would win an election, without
    /// raising its term. A partitioned node therefore cannot depose a working leader when it
    /// returns.
    pub(super) fn start_pre_vote(&mut self, now: Nanos, out: &mut Outbox) {
        self.reset_election_timer(now);
        // Until its removal is committed, a node may be the only one whose log can win an election
        // (section 4.2.2 of the dissertation). Its own vote does not count.
        let is_member =
            self.latest_members().contains(&self.id) || self.state.members().contains(&self.id);
        if !is_member && self.bug != Some(Bug::RemovedDisrupts) {
            return;
        }
        self.leader = None;
        self.role = RaftRole::Candidate(RaftCandidate {
            pre: true,
            votes: BTreeSet::from([self.id.clone()]),
        });
        self.request_votes(out);
        self.advance_if_majority(now, out);
    }

    pub(super) fn request_votes(&self, out: &mut Outbox) {
        let RaftRole::Candidate(RaftCandidate { pre, votes }) = &self.role else {
            return;
        };
        let request = RaftMessage::AskVote {
            term: self.log.term + u64::from(*pre),
            pre: *pre,
            last: self.log.last_id(),
        }
        .into_body();
        for peer in self.peers.iter().filter(|peer| !votes.contains(*peer)) {
            out.send(peer, request.clone());
        }
    }

    /// Acts on a majority of votes: starts the real election after a pre-vote, or else becomes the
    /// leader.
    fn advance_if_majority(&mut self, now: Nanos, out: &mut Outbox) {
        let RaftRole::Candidate(RaftCandidate { pre, votes }) = &self.role else {
            return;
        };
        let pre = *pre;
        // Give each member the value 1 if it voted for this node, and 0 otherwise. A majority has
        // reached 1 only if a majority voted for this node.
        if self.value_reached_by_majority(|id| u64::from(votes.contains(id))) == 0 {
            return;
        }
        if !pre {
            return self.become_leader(now, out);
        }
        // The pre-vote succeeded. Start the real election: a new term, and a vote for itself.
        let own = self.id.clone();
        self.log
            .set_term_and_vote(self.log.term + 1, Some(own.clone()), out);
        self.role = RaftRole::Candidate(RaftCandidate {
            pre: false,
            votes: BTreeSet::from([own]),
        });
        self.request_votes(out);
        self.advance_if_majority(now, out);
    }

    /// Grants or denies a vote or pre-vote (RequestVote). Does not reply while a leader is active.
    pub(super) fn on_request_vote(
        &mut self,
        src: &NodeId,
        (term, pre): (Term, bool),
        last: LogId,
        now: Nanos,
        out: &mut Outbox,
    ) {
        // Ignore candidates while a leader is active (section 4.2.3 of the dissertation). Removed
        // nodes then cannot disrupt the cluster, and read leases stay valid.
        if self.has_current_leader(now) && self.bug != Some(Bug::RemovedDisrupts) {
            return;
        }
        // Election restriction (5.4.1): the candidate's log must be at least as up to date. Every
        // committed entry is on a majority, so the winner has them all.
        let is_up_to_date = last >= self.log.last_id();
        if !pre && term > self.log.term {
            self.step_down(term, now, out);
        }
        // Election safety (5.2): one vote per term, so at most one candidate gets a majority.
        let can_vote = self.log.vote.as_ref().is_none_or(|vote| vote == src);
        let granted = is_up_to_date
            && match pre {
                true => term > self.log.term,
                false => term == self.log.term && can_vote,
            };
        if granted && !pre {
            // The vote is durable before the reply is sent, so this node cannot vote again in the
            // same term after a restart.
            self.log.set_term_and_vote(term, Some(src.clone()), out);
            self.reset_election_timer(now);
        }
        let term = if granted { term } else { self.log.term };
        out.send(src, RaftMessage::Vote { term, pre, granted }.into_body());
    }

    pub(super) fn on_vote(
        &mut self,
        src: &NodeId,
        (term, is_pre_vote): (Term, bool),
        granted: bool,
        now: Nanos,
        out: &mut Outbox,
    ) {
        if !granted {
            if term > self.log.term {
                self.step_down(term, now, out);
            }
            return;
        }
        // Count only votes for the current election, not late ones from an earlier one.
        if let RaftRole::Candidate(RaftCandidate { pre, votes }) = &mut self.role
            && *pre == is_pre_vote
            && term == self.log.term + u64::from(*pre)
        {
            votes.insert(src.clone());
            self.advance_if_majority(now, out);
        }
    }

    /// Becomes the leader, and appends a no-op entry. Only an entry of its own term can be
    /// committed by counting replicas, and that commits all earlier entries too (5.4.2).
    fn become_leader(&mut self, now: Nanos, out: &mut Outbox) {
        let first = self.log.last_index() + 1;
        self.role = RaftRole::Leader(RaftLeader::new(&self.peers, first, now));
        self.append_entry(Default::default(), out);
        self.advance_commit(now, out);
        self.start_replication_round(now, out);
    }

    /// Becomes a follower, and moves to `term` if that is newer.
    pub(super) fn step_down(&mut self, term: Term, now: Nanos, out: &mut Outbox) {
        // Clear this node's vote only when the term advances. Clearing it within a term would allow
        // a second vote.
        if term > self.log.term {
            self.log.set_term_and_vote(term, None, out);
        }
        if !matches!(self.role, RaftRole::Follower) {
            self.reset_election_timer(now);
        }
        self.role = RaftRole::Follower;
        self.leader = None;
        self.queue.clear();
    }
}
