//! The follower's side of AppendEntries and InstallSnapshot. Section numbers refer to the Raft
//! paper.

use std::sync::Arc;

use tribunal_results::NodeId;

use super::Bug;
use super::log::{LogId, RaftEntry, Term};
use super::node::{RaftMessage, RaftNode};
use super::volatile::IncomingSnapshot;
use crate::node::{Nanos, Outbox};
use crate::reference::replicated::state::{SnapshotRow, StateSnapshot};

impl RaftNode {
    /// Accepts `src` as the leader of `term`. Returns false if that term is stale.
    fn try_follow_leader(
        &mut self,
        src: &NodeId,
        term: Term,
        now: Nanos,
        out: &mut Outbox,
    ) -> bool {
        if term < self.log.term {
            return false;
        }
        if self.leader.as_ref() != Some(src) || term > self.log.term {
            self.step_down(term, now, out);
            self.leader = Some(src.clone());
        }
        self.last_leader_contact = Some(now);
        // With the planted bug `removed-disrupts`, a removed node does not reset its election
        // timer, so it starts elections although there is a leader.
        if self.bug != Some(Bug::RemovedDisrupts) || self.latest_members().contains(&self.id) {
            self.reset_election_timer(now);
        }
        true
    }

    /// Stores the leader's entries if they extend this log (AppendEntries). Replies with the last
    /// matching index, or with the index from which the leader should retry.
    pub(super) fn on_append(
        &mut self,
        src: &NodeId,
        (term, round): (Term, u64),
        (prev, entries, commit): (LogId, Vec<RaftEntry>, u64),
        now: Nanos,
        out: &mut Outbox,
    ) {
        let LogId(prev_term, prev) = prev;
        let (matched, next) = if !self.try_follow_leader(src, term, now, out) {
            // The sender is the leader of an old term. The reply carries the newer term, which
            // makes the sender step down.
            (None, 0)
        } else if self.log.has_matching_entry(prev, prev_term) {
            // The consistency check passed. By the Log Matching Property (5.3), both logs are
            // identical up to `prev`.
            let last = prev + entries.len() as u64;
            self.store_entries(prev + 1, entries, out);
            // Entries after `last` have not been compared and may be stale, so do not commit them.
            self.commit_to(commit.min(last), out);
            (Some(last), last + 1)
        } else if prev > self.log.last_index() {
            // This node's log ends before `prev`. Ask the leader to resend from the end of this log.
            (None, self.log.last_index() + 1)
        } else {
            // The entry at `prev` has a different term than the leader's. Ask the leader to resend
            // from the first entry of that term, which skips the whole conflicting term in one
            // round trip.
            (None, self.log.first_index_of_term(prev))
        };
        let term = self.log.term;
        let answer = RaftMessage::Appended {
            term,
            round,
            matched,
            next,
        };
        out.send(src, answer.into_body());
    }

    /// Stores the leader's entries, starting at index `from`.
    fn store_entries(&mut self, from: u64, mut entries: Vec<RaftEntry>, out: &mut Outbox) {
        // Truncate only at the first conflict (5.3). A delayed message must not remove entries that
        // a later one added, since they may already count towards a commit.
        let mut indexed = (from..).zip(&entries);
        let first_new = indexed
            .position(|(index, RaftEntry(term, _))| !self.log.has_matching_entry(index, *term));
        let truncates = self.bug == Some(Bug::LateTruncate) && !entries.is_empty();
        let first_new = if truncates { Some(0) } else { first_new };
        if let Some(first_new) = first_new {
            let entries = entries.split_off(first_new);
            self.log
                .replace_entries(from + first_new as u64, entries, out);
        }
    }

    /// Stores one part of the leader's snapshot (InstallSnapshot), and installs the snapshot after
    /// its last part.
    pub(super) fn on_snapshot(
        &mut self,
        src: &NodeId,
        (term, round): (Term, u64),
        (last, part, is_last_part): (LogId, usize, bool),
        rows: Vec<SnapshotRow>,
        now: Nanos,
        out: &mut Outbox,
    ) {
        if !self.try_follow_leader(src, term, now, out) {
            let term = self.log.term;
            let answer = RaftMessage::Appended {
                term,
                round,
                matched: None,
                next: 0,
            };
            return out.send(src, answer.into_body());
        }
        // A snapshot that ends at or before the commit index would roll the state back.
        let is_stale = last.1 <= self.commit_index && self.bug != Some(Bug::OldSnapshot);
        if !is_stale {
            if self.incoming.last != last {
                self.incoming = IncomingSnapshot {
                    last,
                    parts: Vec::new(),
                };
            }
            // Parts are accepted in order only. The reply specifies the part that is needed next.
            if part == self.incoming.parts.len() {
                self.incoming.parts.push(Arc::new(rows));
            }
            let parts = self.incoming.parts.len();
            if !(is_last_part && parts == part + 1) {
                let term = self.log.term;
                let answer = RaftMessage::Part {
                    term,
                    round,
                    last,
                    part: parts,
                };
                return out.send(src, answer.into_body());
            }
            self.install_snapshot(last, out);
        }
        let answer = RaftMessage::Appended {
            term: self.log.term,
            round,
            matched: Some(last.1),
            next: last.1 + 1,
        };
        out.send(src, answer.into_body());
    }

    fn install_snapshot(&mut self, last: LogId, out: &mut Outbox) {
        let IncomingSnapshot { parts, .. } = std::mem::take(&mut self.incoming);
        let slot = last.1;
        let keep_suffix = self.bug != Some(Bug::OldSnapshot);
        self.log
            .install_snapshot(StateSnapshot { slot, parts }, last.0, keep_suffix, out);
        self.state = self.log.snapshot.to_state();
        self.commit_index = slot;
        self.requests.fail_covered_requests(&self.state, out);
        self.serve_ready_reads(out);
    }
}
