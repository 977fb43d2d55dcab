//! A leader: the progress of each node, the commit index, and reads without log entries.

use std::collections::{BTreeMap, VecDeque};

use tribunal_results::{NodeId, Scalar};

use super::Bug;
use super::log::{LogId, RaftEntry, Term};
use super::node::{RaftMessage, RaftNode, RaftRole, ReadConfirmation};
use crate::node::wire::WireError;
use crate::node::{MILLISECOND, Nanos, Outbox};
use crate::reference::replicated::command::{CommandBatch, ReplicatedAction, reconfigures};
use crate::reference::replicated::state::ApplyOutcome;

#[derive(Debug)]
pub(super) struct RaftLeader {
    /// The first entry of its own term.
    pub(super) first: u64,
    followers: BTreeMap<NodeId, FollowerProgress>,
    /// The number of the last round. Who gets a majority's answers still led when it began.
    pub(super) round: u64,
    /// The rounds that a majority has not answered yet, and when they began.
    begun: VecDeque<(u64, Nanos)>,
    /// Until when no other node can be elected, since a majority has promised this.
    pub(super) lease: Nanos,
    /// Reads that wait for a round.
    pub(super) asked: Vec<ReadIndexRequest>,
}

#[derive(Clone, Debug)]
struct FollowerProgress {
    /// The first entry that was not sent yet.
    next: u64,
    /// The last entry that is known to match.
    matched: u64,
    /// The last round that it answered, and when.
    round: u64,
    heard: Nanos,
    /// The snapshot, and its part, that the node needs next.
    part: (LogId, usize),
}

impl RaftLeader {
    pub(super) fn new(peers: &[NodeId], first: u64, now: Nanos) -> Self {
        let follower = FollowerProgress {
            next: first,
            matched: 0,
            round: 0,
            heard: now,
            part: Default::default(),
        };
        Self {
            first,
            followers: peers
                .iter()
                .map(|id| (id.clone(), follower.clone()))
                .collect(),
            round: 0,
            begun: VecDeque::new(),
            lease: 0,
            asked: Vec::new(),
        }
    }
}

impl RaftNode {
    /// The highest value that a majority has reached, if `of` returns the value of each.
    pub(super) fn reached(&self, of: impl Fn(&NodeId) -> u64) -> u64 {
        let members = self.members();
        let mut values: Vec<u64> = match self.bug {
            Some(Bug::LearnerCounts) => self.peers.iter().chain([&self.id]).map(of).collect(),
            _ => members.iter().map(of).collect(),
        };
        values.sort_unstable_by(|a, b| b.cmp(a));
        values.get(members.len() / 2).copied().unwrap_or_default()
    }

    /// Like [`reached`](Self::reached), for a value of followers; `own` is the leader's.
    fn reached_by(&self, own: u64, of: impl Fn(&FollowerProgress) -> u64) -> u64 {
        let RaftRole::Leader(leader) = &self.role else {
            return 0;
        };
        self.reached(|id| leader.followers.get(id).map_or(own, &of))
    }

    /// Whether a majority has answered recently.
    pub(super) fn is_followed(&self, now: Nanos) -> bool {
        if let RaftRole::Leader(leader) = &self.role
            && self.bug == Some(Bug::LongLease)
            && now < leader.lease
        {
            return true;
        }
        self.reached_by(now, |follower| follower.heard) + self.election > now
    }

    pub(super) fn append(&mut self, batch: CommandBatch, out: &mut Outbox) {
        let entry = RaftEntry(self.log.term, batch);
        self.log.replace(self.log.last() + 1, vec![entry], out);
    }

    /// Whether the members may change now: one change at a time, and none before an entry of this
    /// term is committed (Ongaro, 2015). Otherwise the request is dropped; its node repeats it.
    fn may_change_members(&self) -> bool {
        let RaftRole::Leader(leader) = &self.role else {
            return false;
        };
        let open = (self.commit + 1)..=self.log.last();
        let mut open = open.filter_map(|index| self.log.entry(index));
        let is_settled = self.commit >= leader.first || self.bug == Some(Bug::EarlyChange);
        is_settled && !open.any(|RaftEntry(_, batch)| reconfigures(batch))
    }

    /// Appends the waiting commands, and sends them to all nodes.
    pub(super) fn append_waiting(&mut self, now: Nanos, out: &mut Outbox) {
        while let Some(batch) = self.queue.next_batch(&self.state, self.applies_twice()) {
            if !reconfigures(&batch) || self.may_change_members() {
                self.append(batch, out);
            }
        }
        self.advance(now, out);
        self.replicate(now, out);
    }

    /// Begins a round: sends every node the entries that it lacks, or a heartbeat.
    pub(super) fn replicate(&mut self, now: Nanos, out: &mut Outbox) {
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        leader.round += 1;
        leader.begun.push_back((leader.round, now));
        for peer in self.peers.clone() {
            self.send_entries(&peer, out);
        }
        self.confirm(out);
    }

    fn send_entries(&mut self, peer: &NodeId, out: &mut Outbox) {
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        let (term, round, commit) = (self.log.term, leader.round, self.commit);
        let Some(follower) = leader.followers.get_mut(peer) else {
            return;
        };
        let index = follower.next - 1;
        let say = if let Some(of) = self.log.term_at(index) {
            let entries = self.log.after(index);
            follower.next += entries.len() as u64;
            RaftMessage::Append {
                term,
                round,
                prev: LogId(of, index),
                entries,
                commit,
            }
        } else {
            let last = self.log.snapshot_place();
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
        out.send(peer, say.body());
    }

    /// Records a follower's answer; `None` for another term. A higher one ends this.
    fn heard_from(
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
        follower.heard = now;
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
        let end = self.log.last() + 1;
        let Some(follower) = self.heard_from(src, term, round, now, out) else {
            return;
        };
        match matched {
            Some(matched) if matched < end => {
                follower.matched = follower.matched.max(matched);
                follower.next = follower.next.max(matched + 1);
            }
            // The answer may be late: entries that are known to match are not sent again.
            _ => follower.next = next.clamp(follower.matched + 1, end),
        }
        let lacks = follower.next < end;
        self.advance(now, out);
        self.confirm(out);
        if lacks {
            self.send_entries(src, out);
        }
    }

    pub(super) fn on_part(
        &mut self,
        src: &NodeId,
        (term, round): (Term, u64),
        part: (LogId, usize),
        now: Nanos,
        out: &mut Outbox,
    ) {
        if let Some(follower) = self.heard_from(src, term, round, now, out)
            && follower.part.0 == part.0
            && follower.part.1 < part.1
        {
            follower.part = part;
            self.send_entries(src, out);
        }
    }

    /// Commits the entries that a majority has. An entry of an earlier term is never committed by
    /// counting alone, since another leader may still replace it (section 5.4.2 and figure 8 of the
    /// paper).
    pub(super) fn advance(&mut self, now: Nanos, out: &mut Outbox) {
        let index = self.reached_by(self.log.last(), |follower| follower.matched);
        let is_own = self.log.term_at(index) == Some(self.log.term);
        if index <= self.commit || !(is_own || self.bug == Some(Bug::CommitOldTerm)) {
            return;
        }
        self.commit_to(index, out);
        // Followers answer their clients when they learn the commit index.
        self.replicate(now, out);
        if !self.state.members().contains(&self.id) {
            self.step_down(self.log.term, now, out);
        }
    }

    /// Answers the reads that began before a round that a majority has answered.
    fn confirm(&mut self, out: &mut Outbox) {
        let RaftRole::Leader(leader) = &self.role else {
            return;
        };
        let confirmed = self.reached_by(leader.round, |follower| follower.round);
        let lease = self.lease_time();
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        while let Some((round, at)) = leader.begun.front()
            && *round <= confirmed
        {
            leader.lease = at + lease;
            leader.begun.pop_front();
        }
        let ready = leader
            .asked
            .extract_if(.., |asked| asked.round <= confirmed);
        for asked in ready.collect::<Vec<_>>() {
            self.tell_index(&asked.src, asked.number, asked.index, out);
        }
    }
}

const READS_MAX: usize = 10_000;
/// A read without an answer by then is dropped: its client has timed out.
const PATIENCE: Nanos = 5_000 * MILLISECOND;
/// The duration of the planted bug's lease, in election timeouts.
const LEASE_ELECTIONS: u64 = 10;

#[derive(Debug)]
pub(super) struct ReadIndexRequest {
    pub(super) src: NodeId,
    pub(super) number: u64,
    pub(super) index: u64,
    /// The round that must be answered first.
    pub(super) round: u64,
}

#[derive(Debug)]
struct PendingRead {
    client: NodeId,
    msg_id: Option<u64>,
    key: Scalar,
    until: Nanos,
    /// The entry that must be applied first, once the leader has answered.
    index: Option<u64>,
}

/// Linearizable reads without log entries. The leader returns its commit index once a majority has
/// confirmed that it still leads (read index), or at once while its lease lasts. Any node that has
/// applied the entries up to this index may answer.
#[derive(Debug, Default)]
pub(super) struct PendingReads {
    next: u64,
    open: BTreeMap<u64, PendingRead>,
}

impl PendingReads {
    /// Sets the next number, which was never used before a restart.
    pub(super) const fn start(&mut self, life: u64) {
        self.next = life << 40;
    }
}

impl RaftNode {
    pub(super) fn read(
        &mut self,
        (client, msg_id): (&NodeId, Option<u64>),
        key: Scalar,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        if self.reads.open.len() >= READS_MAX {
            return Err(WireError::unavailable("too many reads"));
        }
        let number = self.reads.next;
        self.reads.next += 1;
        let read = PendingRead {
            client: client.clone(),
            msg_id,
            key,
            until: now + PATIENCE,
            index: None,
        };
        self.reads.open.insert(number, read);
        self.ask_index(number, now, out);
        Ok(())
    }

    fn ask_index(&mut self, number: u64, now: Nanos, out: &mut Outbox) {
        match &self.leader {
            _ if matches!(self.role, RaftRole::Leader(_)) => {
                let own = self.id.clone();
                self.on_read(&own, number, now, out);
            }
            Some(leader) => out.send(leader, RaftMessage::Read { number }.body()),
            None => {}
        }
    }

    /// Repeats reads without an answer, and drops those whose clients have timed out.
    pub(super) fn repeat_reads(&mut self, now: Nanos, out: &mut Outbox) {
        self.reads.open.retain(|_, read| now < read.until);
        let open = self.reads.open.iter();
        let waiting = open.filter(|(_, read)| read.index.is_none());
        let waiting: Vec<u64> = waiting.map(|(number, _)| *number).collect();
        for number in waiting {
            self.ask_index(number, now, out);
        }
    }

    /// Handles a node's question for the index of a read. Until an entry of its own term is
    /// committed, a leader may lack entries that its predecessor acknowledged. It does not answer
    /// then, and the node asks again.
    pub(super) fn on_read(&mut self, src: &NodeId, number: u64, now: Nanos, out: &mut Outbox) {
        let RaftRole::Leader(leader) = &mut self.role else {
            return;
        };
        if self.commit < leader.first && self.bug != Some(Bug::EarlyRead) {
            return;
        }
        let index = self.commit;
        let needs_leases = matches!(self.bug, Some(Bug::LongLease | Bug::RemovedDisrupts));
        let leases = self.reading == ReadConfirmation::Lease || needs_leases;
        if leases && now < leader.lease || self.bug == Some(Bug::UnconfirmedRead) {
            return self.tell_index(src, number, index, out);
        }
        let is_known = |asked: &ReadIndexRequest| asked.number == number && asked.src == *src;
        if !leader.asked.iter().any(is_known) {
            leader.asked.push(ReadIndexRequest {
                src: src.clone(),
                number,
                index,
                round: leader.round + 1,
            });
        }
        self.flush_soon(now, out);
    }

    /// How long a majority elects nobody else. Clocks may differ in speed by a tenth.
    pub(super) const fn lease_time(&self) -> Nanos {
        match self.bug {
            Some(Bug::LongLease) => self.election * LEASE_ELECTIONS,
            _ => self.election / 10 * 9,
        }
    }

    pub(super) fn tell_index(&mut self, src: &NodeId, number: u64, index: u64, out: &mut Outbox) {
        match *src == self.id {
            true => self.on_read_at(number, index, out),
            false => out.send(src, RaftMessage::ReadAt { number, index }.body()),
        }
    }

    pub(super) fn on_read_at(&mut self, number: u64, index: u64, out: &mut Outbox) {
        if let Some(read) = self.reads.open.get_mut(&number) {
            read.index = Some(index);
            self.answer_reads(out);
        }
    }

    /// Answers the reads whose entries are applied.
    pub(super) fn answer_reads(&mut self, out: &mut Outbox) {
        let reads = self.reads.open.iter();
        let ready = reads.filter(|(_, read)| read.index.is_some_and(|at| at <= self.commit));
        let ready: Vec<u64> = ready.map(|(number, _)| *number).collect();
        for read in ready
            .iter()
            .filter_map(|number| self.reads.open.remove(number))
        {
            let effect = ApplyOutcome::Value(self.state.value(&read.key).cloned());
            let body = effect.answer(&ReplicatedAction::Read { key: read.key });
            out.send(&read.client, body.in_reply(read.msg_id));
        }
    }
}
