//! The leader: log replication, commitment, and linearizable reads. Section numbers refer to the
//! Raft paper.

use tribunal_results::{NodeId, Scalar};

use super::Bug;
use super::log::{LogId, RaftEntry, Term};
use super::node::{RaftMessage, RaftNode, ReadConfirmation};
use super::volatile::{FollowerProgress, PendingRead, RaftRole, ReadIndexRequest};
use crate::node::wire::WireError;
use crate::node::{MILLISECOND, Nanos, Outbox};
use crate::reference::replicated::command::{CommandBatch, ReplicatedAction, has_member_change};
use crate::reference::replicated::state::ApplyOutcome;

impl RaftNode {
    /// Returns the highest value `v` such that `value_of(member) >= v` for a majority of the
    /// members. For match indices, for example, this is the highest index stored on a majority.
    pub(super) fn value_reached_by_majority(&self, value_of: impl Fn(&NodeId) -> u64) -> u64 {
        let members = self.latest_members();
        let mut values: Vec<u64> = match self.bug {
            Some(Bug::LearnerCounts) => self.peers.iter().chain([&self.id]).map(value_of).collect(),
            _ => members.iter().map(value_of).collect(),
        };
        // In descending order, a majority has reached at least the value at index n / 2.
        values.sort_unstable_by(|a, b| b.cmp(a));
        values.get(members.len() / 2).copied().unwrap_or_default()
    }

    /// Returns the highest value that a majority of the members has reached, where `value_of` reads
    /// a follower's value from its progress, and `leader_value` is the leader's own. Returns 0 if
    /// this node is not the leader.
    fn majority_progress(
        &self,
        leader_value: u64,
        value_of: impl Fn(&FollowerProgress) -> u64,
    ) -> u64 {
        let RaftRole::Leader(leader) = &self.role else {
            return 0;
        };
        self.value_reached_by_majority(|id| {
            leader.followers.get(id).map_or(leader_value, &value_of)
        })
    }

    /// Whether a majority has answered within the election timeout.
    pub(super) fn has_quorum_contact(&self, now: Nanos) -> bool {
        if let RaftRole::Leader(leader) = &self.role
            && self.bug == Some(Bug::LongLease)
            && now < leader.lease_until
        {
            return true;
        }
        // Find the latest time since which a majority has been heard from, and check that it is
        // less than one election timeout ago.
        self.majority_progress(now, |follower| follower.last_contact) + self.election_timeout > now
    }

    pub(super) fn append_entry(&mut self, batch: CommandBatch, out: &mut Outbox) {
        let entry = RaftEntry(self.log.term, batch);
        self.log
            .replace_entries(self.log.last_index() + 1, vec![entry], out);
    }

    /// Whether a membership change may be appended now. If not, the request is dropped and its
    /// origin retries it.
    fn can_change_members(&self) -> bool {
        let RaftRole::Leader(leader) = &self.role else {
            return false;
        };
        // One change at a time, so that any majorities of the old and the new members overlap. The
        // leader must also have committed an entry of its term, or an uncommitted change from an
        // earlier term could compete with this one (Ongaro, 2015).
        let uncommitted = (self.commit_index + 1)..=self.log.last_index();
        let mut uncommitted = uncommitted.filter_map(|index| self.log.entry(index));
        let has_committed_in_term =
            self.commit_index >= leader.first || self.bug == Some(Bug::EarlyChange);
        has_committed_in_term && !uncommitted.any(|RaftEntry(_, batch)| has_member_change(batch))
    }

    /// Appends the queued commands, and replicates them.
    pub(super) fn append_queued_commands(&mut self, now: Nanos, out: &mut Outbox) {
        while let Some(batch) = self.queue.next_batch(&self.state, self.allows_duplicates()) {
            if !has_member_change(&batch) || self.can_change_members() {
                self.append_entry(batch, out);
            }
        }
        self.advance_commit(now, out);
        self.start_replication_round(now, out);
    }

    /// Starts a round: sends every peer the entries that it lacks, or a heartbeat.
    pub(super) fn start_replication_round(&mut self, now: Nanos, out: &mut Outbox) {
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        leader.round += 1;
        leader.open_rounds.push_back((leader.round, now));
        for peer in self.peers.clone() {
            self.send_entries(&peer, out);
        }
        self.confirm_reads(out);
    }

    fn send_entries(&mut self, peer: &NodeId, out: &mut Outbox) {
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        let (term, round, commit) = (self.log.term, leader.round, self.commit_index);
        let Some(follower) = leader.followers.get_mut(peer) else {
            return;
        };
        let index = follower.next - 1;
        let message = if let Some(prev_term) = self.log.term_at(index) {
            let entries = self.log.entries_after(index);
            // Pipelining: assume that the entries arrive. A rejection moves `next` back.
            follower.next += entries.len() as u64;
            RaftMessage::Append {
                term,
                round,
                prev: LogId(prev_term, index),
                entries,
                commit,
            }
        } else {
            // The entries that the follower needs were compacted, so send the snapshot.
            let last = self.log.snapshot_id();
            if follower.part.0 != last {
                follower.part = (last, 0);
            }
            let (parts, part) = (&self.log.snapshot.parts, follower.part.1);
            RaftMessage::Snapshot {
                term,
                round,
                last,
                part,
                ends: part + 1 >= parts.len(),
                rows: parts.get(part).map_or_else(Vec::new, |rows| rows.to_vec()),
            }
        };
        out.send(peer, message.into_body());
    }

    /// Records a follower's response, and returns its progress. Returns `None` if the response is
    /// from another term; a higher term makes the leader step down.
    fn record_response(
        &mut self,
        src: &NodeId,
        term: Term,
        round: u64,
        now: Nanos,
        out: &mut Outbox,
    ) -> Option<&mut FollowerProgress> {
        if term > self.log.term {
            self.step_down(term, now, out);
        }
        let RaftRole::Leader(leader) = &mut self.role else {
            return None;
        };
        let follower = leader.followers.get_mut(src)?;
        if term < self.log.term {
            return None;
        }
        follower.last_contact = now;
        follower.round = follower.round.max(round);
        Some(follower)
    }

    pub(super) fn on_appended(
        &mut self,
        src: &NodeId,
        (term, round): (Term, u64),
        matched: Option<u64>,
        next: u64,
        now: Nanos,
        out: &mut Outbox,
    ) {
        let end = self.log.last_index() + 1;
        let Some(follower) = self.record_response(src, term, round, now, out) else {
            return;
        };
        match matched {
            Some(matched) if matched < end => {
                follower.matched = follower.matched.max(matched);
                follower.next = follower.next.max(matched + 1);
            }
            // The follower rejected the entries, so move `next` back. The response may be stale, so
            // never go back to entries that are known to match.
            _ => follower.next = next.clamp(follower.matched + 1, end),
        }
        let is_behind = follower.next < end;
        self.advance_commit(now, out);
        self.confirm_reads(out);
        if is_behind {
            self.send_entries(src, out);
        }
    }

    pub(super) fn on_snapshot_ack(
        &mut self,
        src: &NodeId,
        (term, round): (Term, u64),
        part: (LogId, usize),
        now: Nanos,
        out: &mut Outbox,
    ) {
        if let Some(follower) = self.record_response(src, term, round, now, out)
            && follower.part.0 == part.0
            && follower.part.1 < part.1
        {
            follower.part = part;
            self.send_entries(src, out);
        }
    }

    /// Advances the commit index to the highest entry that a majority has stored.
    pub(super) fn advance_commit(&mut self, now: Nanos, out: &mut Outbox) {
        let index = self.majority_progress(self.log.last_index(), |follower| follower.matched);
        // Only an entry of the current term commits by counting replicas. An older entry can still
        // be overwritten even if a majority has it (5.4.2 and figure 8).
        let is_current_term = self.log.term_at(index) == Some(self.log.term);
        if index <= self.commit_index || !(is_current_term || self.bug == Some(Bug::CommitOldTerm))
        {
            return;
        }
        self.commit_to(index, out);
        // Send the new commit index immediately, since followers can answer their clients only once
        // they know it.
        self.start_replication_round(now, out);
        // A leader that removed itself steps down once that change is committed.
        if !self.state.members().contains(&self.id) {
            self.step_down(self.log.term, now, out);
        }
    }

    /// Finds the latest heartbeat round that a majority has answered. Extends the read lease from
    /// that round, and sends a read index for the reads that were waiting for it.
    fn confirm_reads(&mut self, out: &mut Outbox) {
        let RaftRole::Leader(leader) = &self.role else {
            return;
        };
        let confirmed = self.majority_progress(leader.round, |follower| follower.round);
        let lease = self.lease_duration();
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        while let Some((round, at)) = leader.open_rounds.front()
            && *round <= confirmed
        {
            // The lease counts from when the round was sent, which is before any follower restarted
            // its election timer.
            leader.lease_until = at + lease;
            leader.open_rounds.pop_front();
        }
        let ready = leader
            .read_requests
            .extract_if(.., |read| read.round <= confirmed);
        for read in ready.collect::<Vec<_>>() {
            self.send_read_index(&read.src, read.number, read.index, out);
        }
    }
}

const READS_MAX: usize = 10_000;
/// A read that is still unanswered after this time is dropped: its client has timed out.
const READ_TIMEOUT: Nanos = 5_000 * MILLISECOND;
/// The duration of the read lease under the planted bug `long-lease`, as a multiple of the election
/// timeout.
const LEASE_ELECTIONS: u64 = 10;

impl RaftNode {
    pub(super) fn begin_read(
        &mut self,
        (client, msg_id): (&NodeId, Option<u64>),
        key: Scalar,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        if self.reads.open.len() >= READS_MAX {
            return Err(WireError::unavailable("too many pending reads"));
        }
        let number = self.reads.next;
        self.reads.next += 1;
        let read = PendingRead {
            client: client.clone(),
            msg_id,
            key,
            deadline: now + READ_TIMEOUT,
            index: None,
        };
        self.reads.open.insert(number, read);
        self.request_read_index(number, now, out);
        Ok(())
    }

    fn request_read_index(&mut self, read_number: u64, now: Nanos, out: &mut Outbox) {
        match &self.leader {
            _ if matches!(self.role, RaftRole::Leader(_)) => {
                let id = self.id.clone();
                self.on_read_index_request(&id, read_number, now, out);
            }
            Some(leader) => out.send(
                leader,
                RaftMessage::Read {
                    number: read_number,
                }
                .into_body(),
            ),
            None => {}
        }
    }

    /// Retries reads that have no read index yet, and drops those whose clients have timed out.
    pub(super) fn retry_reads(&mut self, now: Nanos, out: &mut Outbox) {
        self.reads.open.retain(|_, read| now < read.deadline);
        let open = self.reads.open.iter();
        let waiting = open.filter(|(_, read)| read.index.is_none());
        let waiting: Vec<u64> = waiting.map(|(number, _)| *number).collect();
        for number in waiting {
            self.request_read_index(number, now, out);
        }
    }

    /// Sends `src` the commit index as its read index, once this node's leadership is confirmed by
    /// a lease or a heartbeat round (section 6.4 of the dissertation).
    pub(super) fn on_read_index_request(
        &mut self,
        src: &NodeId,
        number: u64,
        now: Nanos,
        out: &mut Outbox,
    ) {
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        // Until it commits an entry of its own term, a new leader's commit index may lag behind
        // writes that its predecessor acknowledged. Stay silent; the node will retry.
        if self.commit_index < leader.first && self.bug != Some(Bug::EarlyRead) {
            return;
        }
        let index = self.commit_index;
        let needs_leases = matches!(self.bug, Some(Bug::LongLease | Bug::RemovedDisrupts));
        let uses_lease = self.read_mode == ReadConfirmation::Lease || needs_leases;
        if uses_lease && now < leader.lease_until || self.bug == Some(Bug::UnconfirmedRead) {
            return self.send_read_index(src, number, index, out);
        }
        // This node may have been deposed without knowing it. Confirm its leadership with a
        // heartbeat round that starts after this request arrived.
        let is_known = |read: &ReadIndexRequest| read.number == number && read.src == *src;
        if !leader.read_requests.iter().any(is_known) {
            leader.read_requests.push(ReadIndexRequest {
                src: src.clone(),
                number,
                index,
                round: leader.round + 1,
            });
        }
        self.schedule_flush(now, out);
    }

    /// The duration of a read lease: the minimum election timeout, less a tenth for clock drift.
    pub(super) const fn lease_duration(&self) -> Nanos {
        match self.bug {
            Some(Bug::LongLease) => self.election_timeout * LEASE_ELECTIONS,
            _ => self.election_timeout / 10 * 9,
        }
    }

    pub(super) fn send_read_index(
        &mut self,
        src: &NodeId,
        read_number: u64,
        read_index: u64,
        out: &mut Outbox,
    ) {
        match *src == self.id {
            true => self.on_read_index_reply(read_number, read_index, out),
            false => out.send(
                src,
                RaftMessage::ReadAt {
                    number: read_number,
                    index: read_index,
                }
                .into_body(),
            ),
        }
    }

    pub(super) fn on_read_index_reply(
        &mut self,
        read_number: u64,
        read_index: u64,
        out: &mut Outbox,
    ) {
        if let Some(read) = self.reads.open.get_mut(&read_number) {
            read.index = Some(read_index);
            self.serve_ready_reads(out);
        }
    }

    /// Answers the reads whose read index has been applied.
    pub(super) fn serve_ready_reads(&mut self, out: &mut Outbox) {
        let reads = self.reads.open.iter();
        let ready = reads.filter(|(_, read)| read.index.is_some_and(|at| at <= self.commit_index));
        let ready: Vec<u64> = ready.map(|(number, _)| *number).collect();
        for read in ready
            .iter()
            .filter_map(|number| self.reads.open.remove(number))
        {
            let outcome = ApplyOutcome::Value(self.state.value(&read.key).cloned());
            let body = outcome.into_reply(&ReplicatedAction::Read { key: read.key });
            out.send(&read.client, body.in_reply(read.msg_id));
        }
    }
}
