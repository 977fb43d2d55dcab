//! A Raft node: its state, messages, clients, timers and status.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::NodeId;
use tribunal_results::options::OptionError;

use super::log::{LogId, RaftEntry, RaftLog, Term};
use super::volatile::{IncomingSnapshot, PendingReads, RaftRole};
use super::{Bug, Options};
use crate::node::wire::{MessageBody, WireError};
use crate::node::{Input, MILLISECOND, Machine, Nanos, NodeSpec, Outbox, Status};
use crate::reference::replicated::command::{BATCH_BYTES_MAX, ReplicatedAction, ReplicatedCommand};
use crate::reference::replicated::pending::{CommandQueue, PendingRequests};
use crate::reference::replicated::state::{ReplicatedState, SnapshotRow};
use crate::reference::replicated::{dispatch_message, initial_members, random_timeout};

/// The timer for periodic work.
const TICK: u64 = 0;
/// The id of the timer that flushes the queued commands as one batch. It is set with no delay, so
/// it fires right after the inputs that have already arrived.
const FLUSH: u64 = 1;
/// The number of ticks in the shortest election timeout.
const TICKS_PER_ELECTION: u64 = 5;

/// How a leader confirms that it still leads before it serves a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum ReadConfirmation {
    /// A majority must answer a message that is sent after the request.
    #[default]
    Index,
    /// A majority has answered recently, and will elect no other node for a while.
    Lease,
}

#[derive(Debug, Default)]
pub(super) struct RaftNode {
    pub(super) id: NodeId,
    pub(super) peers: Vec<NodeId>,
    pub(super) election_timeout: Nanos,
    snapshot_interval: u64,
    pub(super) read_mode: ReadConfirmation,
    pub(super) bug: Option<Bug>,
    pub(super) log: RaftLog,
    /// The state machine, with all entries up to `commit_index` applied.
    pub(super) state: ReplicatedState,
    pub(super) commit_index: u64,
    pub(super) role: RaftRole,
    /// The leader of the current term. `None` if the leader is unknown, or is this node itself.
    pub(super) leader: Option<NodeId>,
    pub(super) last_leader_contact: Option<Nanos>,
    /// When to start an election, unless a leader makes contact first.
    election_deadline: Nanos,
    timeout_count: u64,
    last_tick: Nanos,
    pub(super) requests: PendingRequests,
    pub(super) reads: PendingReads,
    /// Commands to append, or to forward to the leader.
    pub(super) queue: CommandQueue,
    is_flush_scheduled: bool,
    pub(super) incoming: IncomingSnapshot,
}

impl RaftNode {
    pub(super) fn new(spec: &NodeSpec, options: &Options) -> Result<Self, OptionError> {
        Ok(Self {
            id: spec.id.clone(),
            peers: spec.others(),
            election_timeout: options.election_ms * MILLISECOND,
            snapshot_interval: options.snapshot_every,
            read_mode: options.reads,
            bug: Bug::from_spec(spec),
            state: ReplicatedState::new(initial_members(options.members.as_ref(), spec)?),
            requests: PendingRequests::new(spec.id.clone()),
            ..Self::default()
        })
    }

    /// The latest membership in the log. A change takes effect when it is appended, not when it
    /// commits.
    pub(super) fn latest_members(&self) -> BTreeSet<NodeId> {
        let mut members = self.state.members().clone();
        for index in self.commit_index + 1..=self.log.last_index() {
            if let Some(RaftEntry(_, batch)) = self.log.entry(index)
                && let [command] = batch.as_slice()
            {
                command.action.apply_member_change(&mut members);
            }
        }
        members
    }

    /// Restarts the election timer with a pseudo-random timeout, which makes split votes unlikely.
    pub(super) fn reset_election_timer(&mut self, now: Nanos) {
        self.timeout_count += 1;
        let (life, count) = (self.log.life, self.timeout_count);
        self.election_deadline = now + random_timeout(&self.id, life, count, self.election_timeout);
    }

    /// Whether this node leads, or has had contact with a leader within the minimum election timeout.
    pub(super) fn has_current_leader(&self, now: Nanos) -> bool {
        let is_recent = |at: Nanos| now < at + self.election_timeout;
        matches!(self.role, RaftRole::Leader(_)) || self.last_leader_contact.is_some_and(is_recent)
    }

    /// Whether the planted bug is enabled that disables deduplication, so that a command is applied
    /// each time it appears in the log.
    pub(super) fn allows_duplicates(&self) -> bool {
        self.bug == Some(Bug::ApplyTwice)
    }

    fn start_node(&mut self, now: Nanos, out: &mut Outbox) {
        if self.bug == Some(Bug::DropJournal) {
            self.log.drop_untrimmed_entries();
        }
        self.log.record_start(out);
        self.requests.init_numbering(self.log.life);
        self.reads.init_numbering(self.log.life);
        self.reset_election_timer(now);
        match self.log.life {
            // On the first start, the cluster has no leader yet, so shorten the election timeout.
            1 => self.election_deadline -= self.election_timeout,
            // A leader's read lease may rely on a reply sent just before the crash, so grant no
            // votes for one election timeout.
            _ => self.last_leader_contact = Some(now),
        }
        out.timer(now + self.election_timeout / TICKS_PER_ELECTION, TICK);
    }

    /// Commits and applies the entries up to `index`, and replies to this node's clients.
    pub(super) fn commit_to(&mut self, index: u64, out: &mut Outbox) {
        while self.commit_index < index
            && let Some(RaftEntry(_, batch)) = self.log.entry(self.commit_index + 1).cloned()
        {
            self.commit_index += 1;
            for command in batch.iter() {
                if let Some(outcome) = self.state.apply_command(command, self.allows_duplicates()) {
                    self.requests.reply_to_client(command, outcome, out);
                }
            }
        }
        self.serve_ready_reads(out);
    }

    fn handle_peer(&mut self, src: &NodeId, message: RaftMessage, now: Nanos, out: &mut Outbox) {
        match message {
            RaftMessage::AskVote { term, pre, last } => {
                self.on_request_vote(src, (term, pre), last, now, out)
            }
            RaftMessage::Vote { term, pre, granted } => {
                self.on_vote(src, (term, pre), granted, now, out)
            }
            RaftMessage::Append {
                term,
                round,
                prev,
                entries,
                commit,
            } => self.on_append(src, (term, round), (prev, entries, commit), now, out),
            RaftMessage::Appended {
                term,
                round,
                matched,
                next,
            } => self.on_appended(src, (term, round), matched, next, now, out),
            RaftMessage::Snapshot {
                term,
                round,
                last,
                part,
                ends,
                rows,
            } => {
                if self.bug == Some(Bug::SnapshotCommits) {
                    self.commit_to(last.1, out);
                }
                self.on_snapshot(src, (term, round), (last, part, ends), rows, now, out);
            }
            RaftMessage::Part {
                term,
                round,
                last,
                part,
            } => self.on_snapshot_ack(src, (term, round), (last, part), now, out),
            RaftMessage::Propose { commands } => self.on_propose(src, commands, now, out),
            RaftMessage::Read { number } => self.on_read_index_request(src, number, now, out),
            RaftMessage::ReadAt { number, index } => self.on_read_index_reply(number, index, out),
        }
    }

    fn handle_client(
        &mut self,
        client: &NodeId,
        body: &MessageBody,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        let is_node = |node: &NodeId| *node == self.id || self.peers.contains(node);
        let action = ReplicatedAction::parse(body, is_node)?;
        // Reject before proposing anything, so that the error is definite.
        if !self.is_ready(now) {
            return Err(WireError::unavailable(
                "this node knows no leader that can serve requests",
            ));
        }
        if let ReplicatedAction::Read { key } = action {
            return self.begin_read((client, body.msg_id()), key, now, out);
        }
        let retry_delay = self.election_timeout / 2;
        let (client, msg_id) = (client.clone(), body.msg_id());
        let command = self
            .requests
            .register_request(client, msg_id, action, now, retry_delay);
        self.queue.push(command?);
        self.schedule_flush(now, out);
        Ok(())
    }

    fn on_propose(
        &mut self,
        src: &NodeId,
        commands: Vec<ReplicatedCommand>,
        now: Nanos,
        out: &mut Outbox,
    ) {
        if matches!(self.role, RaftRole::Leader(_)) {
            let is_valid =
                |c: &ReplicatedCommand| c.origin == *src && c.max_json_size() <= BATCH_BYTES_MAX;
            for command in commands.into_iter().filter(is_valid) {
                self.queue.push(command);
            }
            self.schedule_flush(now, out);
        }
    }

    /// Schedules a flush, so that commands and reads that arrive together share one round.
    pub(super) fn schedule_flush(&mut self, now: Nanos, out: &mut Outbox) {
        if !std::mem::replace(&mut self.is_flush_scheduled, true) {
            out.timer(now, FLUSH);
        }
    }

    /// Appends the queued commands if this node is the leader, or else forwards them to the leader.
    fn flush_commands(&mut self, now: Nanos, out: &mut Outbox) {
        self.is_flush_scheduled = false;
        if matches!(self.role, RaftRole::Leader(_)) {
            return self.append_queued_commands(now, out);
        }
        // Without a leader, drop the queue. The pending requests retry their commands.
        let Some(leader) = self.leader.clone() else {
            return self.queue.clear();
        };
        while let Some(batch) = self.queue.next_batch(&self.state, self.allows_duplicates()) {
            let commands = batch.to_vec();
            out.send(&leader, RaftMessage::Propose { commands }.into_body());
        }
    }

    fn run_periodic_tasks(&mut self, now: Nanos, out: &mut Outbox) {
        // A long gap since the last tick means that this node was paused. The missed heartbeats are
        // then not the leader's fault, so restart the election timer.
        if now.saturating_sub(self.last_tick) > self.election_timeout {
            self.reset_election_timer(now);
        }
        self.last_tick = now;
        match &self.role {
            RaftRole::Leader(_) if self.has_quorum_contact(now) => {
                self.start_replication_round(now, out)
            }
            // A leader that cannot reach a majority steps down, so that clients try elsewhere.
            RaftRole::Leader(_) => self.step_down(self.log.term, now, out),
            _ if now >= self.election_deadline => self.start_pre_vote(now, out),
            RaftRole::Candidate(_) => self.request_votes(out),
            RaftRole::Follower => {}
        }
        // A new leader may have overwritten the entry. Proposing the command again is safe, since
        // the state machine applies it only once.
        for command in self.requests.take_due_retries(now) {
            self.queue.push(command);
            self.schedule_flush(now, out);
        }
        self.retry_reads(now, out);
        out.timer(now + self.election_timeout / TICKS_PER_ELECTION, TICK);
    }

    /// Whether this node knows a leader that can serve requests.
    fn is_ready(&self, now: Nanos) -> bool {
        match &self.role {
            RaftRole::Leader(leader) => {
                let has_committed_in_term =
                    self.commit_index >= leader.first || self.bug == Some(Bug::EarlyRead);
                has_committed_in_term && self.has_quorum_contact(now)
            }
            _ => self.leader.is_some() && self.has_current_leader(now),
        }
    }
}

impl Machine for RaftNode {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        let keeps_vote = self.bug != Some(Bug::ForgetVote);
        if let Some(state) = self.log.replay_record(record, keeps_vote)? {
            self.state = state;
            // The commit index is not logged. A snapshot covers only committed entries, and the
            // leader supplies the rest.
            self.commit_index = self.log.snapshot.slot;
        }
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        match input {
            Input::Start => self.start_node(now, out),
            Input::Message(message) => {
                let is_peer = self.peers.contains(&message.src);
                let (on_peer, on_client) = (Self::handle_peer, Self::handle_client);
                dispatch_message(self, message, is_peer, now, out, on_peer, on_client);
            }
            Input::Timer(TICK) => self.run_periodic_tasks(now, out),
            Input::Timer(_) => self.flush_commands(now, out),
            // Ignore connections coming up or going down, since lost messages are retransmitted
            // anyway.
            Input::Link { .. } => {}
        }
        self.log
            .compact_if_due(&self.state, self.commit_index, self.snapshot_interval, out);
    }

    fn applied_state(&self) -> Option<(u64, u64)> {
        Some((self.commit_index, self.state.values_hash()))
    }

    fn status(&self, now: Nanos) -> Status {
        let (role, leader) = match &self.role {
            RaftRole::Leader(_) => ("leader", Some(self.id.clone())),
            RaftRole::Candidate(_) => ("candidate", None),
            RaftRole::Follower if self.latest_members().contains(&self.id) => {
                ("follower", self.leader.clone())
            }
            RaftRole::Follower => ("learner", self.leader.clone()),
        };
        let members: Vec<NodeId> = self.state.members().iter().cloned().collect();
        Status {
            ready: self.is_ready(now),
            role: role.to_owned(),
            leader,
            detail: format!(
                "{} entries committed, members {}, term {}",
                self.commit_index,
                members.join(","),
                self.log.term
            ),
            members: Some(members),
        }
    }
}

/// A message between nodes. Its `type` on the wire is the variant's name in snake case.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum RaftMessage {
    /// RequestVote. With `pre`, the sender only asks whether it would be elected in that term.
    AskVote { term: Term, pre: bool, last: LogId },
    /// The reply to `AskVote`. A granted vote carries the term of the request.
    Vote {
        term: Term,
        pre: bool,
        granted: bool,
    },
    /// AppendEntries: the entries after `prev`, and the commit index.
    Append {
        term: Term,
        round: u64,
        prev: LogId,
        entries: Vec<RaftEntry>,
        commit: u64,
    },
    /// The reply to `Append`: the last matching index on success, and the index to send next.
    Appended {
        term: Term,
        round: u64,
        matched: Option<u64>,
        next: u64,
    },
    /// InstallSnapshot: one part of a snapshot that covers the entries up to `last`.
    Snapshot {
        term: Term,
        round: u64,
        last: LogId,
        part: usize,
        ends: bool,
        rows: Vec<SnapshotRow>,
    },
    /// The reply to `Snapshot`: the number of the snapshot part that the follower needs next.
    Part {
        term: Term,
        round: u64,
        last: LogId,
        part: usize,
    },
    /// Commands for the leader to append.
    Propose { commands: Vec<ReplicatedCommand> },
    /// Requests a read index for a client of the sender.
    Read { number: u64 },
    /// The reply to `Read`: the read may run once all entries up to `index` are applied.
    ReadAt { number: u64, index: u64 },
}

impl RaftMessage {
    pub(super) fn into_body(self) -> MessageBody {
        MessageBody::from_typed(self)
    }
}
