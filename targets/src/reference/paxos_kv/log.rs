//! The durable state of a replica: its promise, accepted and chosen values, and a snapshot.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::message::{AcceptedValue, Ballot, Slot};
use crate::node::Outbox;
use crate::reference::replicated::command::CommandBatch;
use crate::reference::replicated::state::{ReplicatedState, SnapshotRow, StateSnapshot};

/// The maximum number of slots that a leader may have in flight.
pub(super) const WINDOW: Slot = 8;
/// An acceptor ignores proposals that are this many slots or more past its first unchosen slot. The
/// limit bounds the size of a `promise` message.
pub(super) const REACH: Slot = 2 * WINDOW;
/// How many slots before the snapshot are kept, for replicas that are slightly behind.
const RETAINED_SLOTS: Slot = 4 * WINDOW;

#[derive(Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "kebab-case")]
enum PaxosLogRecord {
    /// The node started. `life` is its incarnation number: how many times it has started so far.
    Started { life: u64 },
    /// The acceptor promised to accept no lower ballot.
    Promised { ballot: Ballot },
    /// The acceptor accepted `batch` for `slot`. The record also implies that every slot below
    /// `chosen` was chosen, with the value that this acceptor had accepted for it.
    Accepted {
        slot: Slot,
        ballot: Ballot,
        batch: CommandBatch,
        chosen: Slot,
    },
    /// The replica learned the chosen value of `slot` from another node. The record also implies
    /// that all earlier slots were chosen, with the values logged for them.
    Chosen { slot: Slot, batch: CommandBatch },
    /// One part of a snapshot of the state that results from applying all slots below `slot`.
    Snapshot {
        slot: Slot,
        last: bool,
        rows: Arc<Vec<SnapshotRow>>,
    },
}

/// The effect of a log record on the state of a restarting replica.
#[derive(Debug)]
pub(super) enum RecoveryStep {
    Nothing,
    Batches(Vec<CommandBatch>),
    State(ReplicatedState),
}

#[derive(Debug, Default)]
pub(super) struct PaxosLog {
    /// The node's incarnation number: how many times it has started, including the current start.
    pub(super) life: u64,
    /// The highest ballot promised. Lower ballots are rejected.
    pub(super) promised: Ballot,
    /// The first slot not known to be chosen.
    pub(super) next: Slot,
    /// The accepted ballot and value of each slot that is not yet known to be chosen.
    accepted: BTreeMap<Slot, (Ballot, CommandBatch)>,
    /// The chosen values of the most recent slots, in order. The last one belongs to slot `next - 1`.
    chosen: VecDeque<CommandBatch>,
    pub(super) snapshot: StateSnapshot,
    /// The snapshot parts read so far during recovery.
    parts: Vec<Arc<Vec<SnapshotRow>>>,
}

impl PaxosLog {
    pub(super) fn record_start(&mut self, out: &mut Outbox) {
        self.life += 1;
        out.persist(&PaxosLogRecord::Started { life: self.life });
    }

    pub(super) fn promise_ballot(&mut self, ballot: &Ballot, out: &mut Outbox) {
        if *ballot > self.promised {
            self.promised = ballot.clone();
            let ballot = ballot.clone();
            out.persist(&PaxosLogRecord::Promised { ballot });
        }
    }

    pub(super) fn pending_votes(&self) -> Vec<AcceptedValue> {
        let votes = self.accepted.iter();
        votes
            .map(|(slot, (ballot, batch))| (*slot, ballot.clone(), Arc::clone(batch)))
            .collect()
    }

    pub(super) fn vote_at(&self, slot: Slot) -> Option<&(Ballot, CommandBatch)> {
        self.accepted.get(&slot)
    }

    /// Logs and records a vote for `batch` in `slot`. The caller must have checked the ballot and
    /// the slot.
    pub(super) fn accept_value(
        &mut self,
        slot: Slot,
        ballot: &Ballot,
        batch: &CommandBatch,
        out: &mut Outbox,
    ) {
        // A retransmission: a ballot has only one value per slot, and it is logged already.
        if self.vote_at(slot).is_some_and(|vote| vote.0 == *ballot) {
            return;
        }
        out.persist(&PaxosLogRecord::Accepted {
            slot,
            ballot: ballot.clone(),
            batch: Arc::clone(batch),
            chosen: self.next,
        });
        self.record_vote(slot, ballot, batch);
    }

    fn record_vote(&mut self, slot: Slot, ballot: &Ballot, batch: &CommandBatch) {
        // Accepting implies a promise, so a lower ballot can never overwrite this vote.
        self.promised = ballot.clone().max(self.promised.clone());
        let vote = (ballot.clone(), Arc::clone(batch));
        self.accepted.insert(slot, vote);
    }

    /// Marks the next slot as chosen with the locally accepted value, and returns that value.
    /// Returns `None` if there is no vote for the slot.
    pub(super) fn choose_accepted(&mut self) -> Option<CommandBatch> {
        // No record is needed: the vote is logged, and the choice can be learned again.
        let (_, batch) = self.accepted.remove(&self.next)?;
        self.push_chosen(&batch);
        Some(batch)
    }

    /// Marks the next slot as chosen, with a value that other nodes reported.
    pub(super) fn choose_learned(&mut self, batch: &CommandBatch, out: &mut Outbox) {
        out.persist(&PaxosLogRecord::Chosen {
            slot: self.next,
            batch: Arc::clone(batch),
        });
        // Drop the local vote for this slot, if any: it may be for a value other than the chosen one.
        self.accepted.remove(&self.next);
        self.push_chosen(batch);
    }

    fn push_chosen(&mut self, batch: &CommandBatch) {
        self.chosen.push_back(Arc::clone(batch));
        self.next = self.next.saturating_add(1);
    }

    /// Returns up to `max_count` chosen values, starting at `slot`. Returns `None` if that slot has
    /// been compacted away.
    pub(super) fn chosen_from(&self, slot: Slot, max_count: usize) -> Option<Vec<CommandBatch>> {
        let first = self.next.saturating_sub(self.chosen.len() as Slot);
        let skipped = usize::try_from(slot.checked_sub(first)?).ok()?;
        Some(
            self.chosen
                .iter()
                .skip(skipped)
                .take(max_count)
                .cloned()
                .collect(),
        )
    }

    /// Replaces the log's prefix with a snapshot if `interval` slots were chosen since the last one.
    pub(super) fn compact_if_due(
        &mut self,
        state: &ReplicatedState,
        interval: Slot,
        out: &mut Outbox,
    ) {
        if self.next < self.snapshot.slot.saturating_add(interval) {
            return;
        }
        self.snapshot = StateSnapshot::from_state(state, self.next);
        while self.chosen.len() as Slot > RETAINED_SLOTS {
            self.chosen.pop_front();
        }
        self.rewrite_log(out);
    }

    pub(super) fn install_snapshot(&mut self, snapshot: StateSnapshot, out: &mut Outbox) {
        self.reset_to_snapshot(snapshot);
        self.rewrite_log(out);
    }

    fn reset_to_snapshot(&mut self, snapshot: StateSnapshot) {
        self.next = snapshot.slot;
        self.chosen.clear();
        // Votes for later slots must stay: they may be part of the majority that chose a value.
        self.accepted = self.accepted.split_off(&self.next);
        self.snapshot = snapshot;
    }

    /// Rewrites the log so that it holds only the promise, the snapshot, and the votes for slots
    /// that are not chosen yet. The snapshot must cover all chosen slots.
    fn rewrite_log(&self, out: &mut Outbox) {
        let StateSnapshot { slot, parts } = &self.snapshot;
        let last = parts.len().saturating_sub(1);
        let started = PaxosLogRecord::Started { life: self.life };
        let ballot = self.promised.clone();
        let snapshot = parts
            .iter()
            .enumerate()
            .map(|(part, rows)| PaxosLogRecord::Snapshot {
                slot: *slot,
                last: part == last,
                rows: Arc::clone(rows),
            });
        let accepted = self.accepted.iter();
        let accepted = accepted.map(|(slot, (ballot, batch))| PaxosLogRecord::Accepted {
            slot: *slot,
            ballot: ballot.clone(),
            batch: Arc::clone(batch),
            chosen: self.next,
        });
        let head = [started, PaxosLogRecord::Promised { ballot }];
        out.compact(head.into_iter().chain(snapshot).chain(accepted));
    }

    /// Replays one log record, and returns its effect on the replicated state. `forget_promises` is
    /// a planted bug that skips promises and votes.
    pub(super) fn replay_record(
        &mut self,
        record: &[u8],
        forget_promises: bool,
    ) -> serde_json::Result<RecoveryStep> {
        match serde_json::from_slice(record)? {
            PaxosLogRecord::Promised { .. } | PaxosLogRecord::Accepted { .. }
                if forget_promises => {}
            PaxosLogRecord::Started { life } => self.life = life,
            PaxosLogRecord::Promised { ballot } => {
                self.promised = ballot.max(self.promised.clone())
            }
            PaxosLogRecord::Accepted {
                slot,
                ballot,
                batch,
                chosen,
            } => {
                // This record implies that the slots below `chosen` were chosen. Mark them as
                // chosen, in slot order.
                let batches = self.choose_accepted_below(chosen);
                if slot >= self.next {
                    self.record_vote(slot, &ballot, &batch);
                }
                return Ok(RecoveryStep::Batches(batches));
            }
            PaxosLogRecord::Chosen { slot, batch } => {
                let mut batches = self.choose_accepted_below(slot);
                if slot == self.next {
                    self.accepted.remove(&slot);
                    self.push_chosen(&batch);
                    batches.push(batch);
                }
                return Ok(RecoveryStep::Batches(batches));
            }
            PaxosLogRecord::Snapshot { slot, last, rows } => {
                // A snapshot takes effect only with its last part.
                self.parts.push(rows);
                if last {
                    let parts = std::mem::take(&mut self.parts);
                    self.reset_to_snapshot(StateSnapshot { slot, parts });
                    return Ok(RecoveryStep::State(self.snapshot.to_state()));
                }
            }
        }
        Ok(RecoveryStep::Nothing)
    }

    fn choose_accepted_below(&mut self, slot: Slot) -> Vec<CommandBatch> {
        let mut batches = Vec::new();
        while self.next < slot
            && let Some(batch) = self.choose_accepted()
        {
            batches.push(batch);
        }
        batches
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference::replicated::command::ReplicatedAction;

    fn ballot(round: u64) -> Ballot {
        Ballot(round, "n1".into())
    }

    fn batch(number: u64) -> CommandBatch {
        let write = ReplicatedAction::Write {
            key: "k".into(),
            value: 1.into(),
        };
        Arc::new(vec![("n1".into(), number, 0, write).into()])
    }

    /// A log with its persisted records and the resulting state.
    struct LoggedReplica {
        log: PaxosLog,
        state: ReplicatedState,
        records: Vec<Vec<u8>>,
    }

    impl LoggedReplica {
        fn new() -> Self {
            let (log, state) = (PaxosLog::default(), ReplicatedState::new(["n1".into()]));
            let records = Vec::new();
            Self {
                log,
                state,
                records,
            }
        }

        fn apply(&mut self, batches: &[CommandBatch]) {
            for command in batches.iter().flat_map(|batch| batch.iter()) {
                self.state.apply_command(command, false);
            }
        }

        fn store(&mut self, out: Outbox) {
            if let Some(compacted) = out.compacted {
                self.records = compacted;
            }
            self.records.extend(out.records);
        }

        /// What a restarted node recovers from the records.
        fn recover_copy(&self) -> Self {
            let mut restarted = Self::new();
            for record in &self.records {
                match restarted.log.replay_record(record, false).unwrap() {
                    RecoveryStep::Nothing => {}
                    RecoveryStep::Batches(batches) => restarted.apply(&batches),
                    RecoveryStep::State(state) => restarted.state = state,
                }
            }
            restarted
        }

        /// A restarted node has made the same promise, and accepted the same values. It may know
        /// fewer chosen slots, but has accepted their values.
        fn check_recovery(&self) {
            let mut restarted = self.recover_copy();
            assert_eq!(restarted.log.promised, self.log.promised);
            assert_eq!(restarted.log.life, self.log.life);
            assert!(restarted.log.next <= self.log.next);
            while restarted.log.next < self.log.next {
                let batch = restarted.log.choose_accepted().expect("it was accepted");
                restarted.apply(&[batch]);
            }
            assert_eq!(restarted.log.pending_votes(), self.log.pending_votes());
            assert_eq!(restarted.state, self.state);
        }
    }

    #[test]
    fn recovery_restores_promises_votes_and_state_at_every_step() {
        let mut replica = LoggedReplica::new();
        for step in 0..200_u64 {
            let mut out = Outbox::default();
            let next = replica.log.next;
            let (ballot, batch) = (ballot(step), batch(step));
            match step % 10 {
                0 => replica.log.record_start(&mut out),
                1 => replica.log.promise_ballot(&ballot, &mut out),
                2 | 4 => replica.log.accept_value(next, &ballot, &batch, &mut out),
                // Finally, another leader's value in a slot that already has a vote.
                3 | 5 => replica
                    .log
                    .accept_value(next + 1, &ballot, &batch, &mut out),
                6 | 7 => {
                    let chosen = replica.log.choose_accepted().unwrap();
                    replica.apply(&[chosen]);
                }
                8 => {
                    replica.log.choose_learned(&batch, &mut out);
                    replica.apply(&[batch]);
                }
                _ => {}
            }
            replica.log.compact_if_due(&replica.state, 13, &mut out);
            replica.store(out);
            replica.check_recovery();
        }
        assert!(replica.log.snapshot.slot > 40);
        assert!(replica.records.len() < 60, "{}", replica.records.len());
    }

    #[test]
    fn a_multi_part_snapshot_is_recovered_completely() {
        let mut replica = LoggedReplica::new();
        let text = "x".repeat(1_000);
        for key in 0..100 {
            let act = ReplicatedAction::Write {
                key: key.into(),
                value: text.as_str().into(),
            };
            let mut out = Outbox::default();
            let slot = replica.log.next;
            let batch = Arc::new(vec![("n1".into(), key.unsigned_abs(), 0, act).into()]);
            replica.log.accept_value(slot, &ballot(1), &batch, &mut out);
            replica.log.choose_accepted().unwrap();
            replica.apply(&[batch]);
            replica.log.compact_if_due(&replica.state, 100, &mut out);
            replica.store(out);
        }
        assert!(replica.log.snapshot.parts.len() > 5);
        assert_eq!(replica.log.snapshot.to_state(), replica.state);
        replica.check_recovery();
        assert_eq!(replica.recover_copy().log.next, 100);
        assert_eq!(replica.log.chosen_from(0, 9), None, "too long ago");
        assert_eq!(replica.log.chosen_from(98, 9).unwrap().len(), 2);
    }
}
