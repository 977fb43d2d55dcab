//! The course of a fault that strikes a lock's holder, as a state machine without I/O or a clock.
//!
//! A frozen holder continues at once, before its library can know of the loss. A holder that is cut off is
//! asked with `renew` whether it has the lock, and continues once it has noticed, or should have.

use std::collections::BTreeSet;
use std::time::Duration;

use tribunal_nemesis::context::HolderAction;
use tribunal_results::history::holds::{HolderStrike, LOCK_LOST, stalled_time};
use tribunal_results::history::times::STALL_RECORDING_DELAY;
use tribunal_results::{MachineStall, Nanos, Operation, Outcome};

use super::{TAKEOVER_WAIT_MAX, TAKEOVER_WAIT_MIN, is_acquisition, lock_name};
use crate::program::clock::nanos;

/// How often a holder that is cut off is asked, which is the resolution of the measured overlap.
const QUESTION_INTERVAL: Duration = Duration::from_millis(100);

/// A strike passes through these in order, and skips those in which it has nothing to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StrikePhase {
    /// Until another client has the lock and, unless the holder is dead, waits before its release.
    AwaitingSuccessor,
    /// Shows whether a holder that is cut off notices the loss without its server.
    Isolated,
    AwaitingHeal,
    /// Shows whether it notices the loss with its server.
    Reconnected,
    /// Until the holder's next call is in the pipe of its adapter. A frozen adapter must find the
    /// call when it wakes, or its library would usually learn of the loss first, and hide a bug.
    Resuming,
    Ended,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct StrikeTerms {
    pub(super) action: HolderAction,
    /// The limit of the waits for a successor, and for the holder to notice.
    pub(super) patience: Duration,
    pub(super) overlap_max: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct StruckHolder {
    terms: StrikeTerms,
    phase: StrikePhase,
    pub(super) record: HolderStrike,
    /// The latest grant of the lock to another client.
    last_grant: Option<(u64, Nanos)>,
    asked_at: Nanos,
    /// Whether the holder has noticed its loss, has ended, or has claimed the lock too late.
    is_decided: bool,
    /// The stalls of the machine since the strike.
    pub(super) stalls: Vec<(Nanos, MachineStall)>,
}

impl StruckHolder {
    pub(super) const fn new(terms: StrikeTerms, record: HolderStrike) -> Self {
        Self {
            terms,
            phase: StrikePhase::AwaitingSuccessor,
            last_grant: None,
            asked_at: record.at,
            is_decided: false,
            stalls: Vec::new(),
            record,
        }
    }

    pub(super) const fn record(&self) -> &HolderStrike {
        &self.record
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.terms.action == HolderAction::Partition
    }

    /// Whether the victim is a waiter, and a request that has waited `since` then may be ahead of it in a
    /// queue. Its grant would not show that the lock gets past the victim.
    pub(super) fn is_behind(&self, since: Option<Nanos>) -> bool {
        self.record.is_waiter && since.is_some_and(|it| it <= self.record.at)
    }

    /// Whether this other process and the victim are both readers, so that its grant shows nothing.
    pub(super) fn shares_with(&self, process: u64, readers: &BTreeSet<u64>) -> bool {
        process != self.record.process
            && readers.contains(&process)
            && readers.contains(&self.record.process)
    }

    /// How long to wait from `now` for the end of `phase`; `None` if there is no such wait now.
    pub(super) fn time_limit(&self, phase: StrikePhase, now: Nanos) -> Option<Duration> {
        let notice_time = match phase {
            _ if phase != self.phase => return None,
            StrikePhase::AwaitingHeal | StrikePhase::Ended => return None,
            StrikePhase::AwaitingSuccessor => return Some(self.terms.patience),
            StrikePhase::Resuming => return Some(TAKEOVER_WAIT_MIN),
            StrikePhase::Isolated => self.terms.overlap_max.unwrap_or_default(),
            StrikePhase::Reconnected => {
                let due = self.record.notice_due?.saturating_add(stalled_time(
                    &self.stalls,
                    self.record.at,
                    now,
                ));
                let left = Duration::from_nanos(due.saturating_sub(now));
                // A holder that is unsure now may claim the lock again when it has reconnected.
                left.max(self.terms.patience * u32::from(self.record.is_asked))
            }
        };
        Some(notice_time.saturating_add(TAKEOVER_WAIT_MAX))
    }

    /// Ends `phase` and all before it. The strike never goes back, so a late timeout is harmless.
    pub(super) fn end_phase(&mut self, phase: StrikePhase) {
        self.phase = self.phase.max(match phase {
            StrikePhase::AwaitingSuccessor => StrikePhase::Isolated,
            StrikePhase::Isolated => StrikePhase::AwaitingHeal,
            StrikePhase::AwaitingHeal => StrikePhase::Reconnected,
            StrikePhase::Reconnected => StrikePhase::Resuming,
            StrikePhase::Resuming | StrikePhase::Ended => StrikePhase::Ended,
        });
        self.advance();
    }

    fn advance(&mut self) {
        let is_silent = self.terms.action == HolderAction::Kill || self.record.is_waiter;
        let is_complete = match self.phase {
            StrikePhase::AwaitingSuccessor if is_silent => self.record.taken_at.is_some(),
            StrikePhase::AwaitingSuccessor => self.record.successor.is_some(),
            StrikePhase::Isolated => self.is_decided || !self.record.is_asked,
            StrikePhase::Reconnected => self.is_decided || self.record.notice_due.is_none(),
            StrikePhase::AwaitingHeal | StrikePhase::Resuming | StrikePhase::Ended => false,
        };
        if is_complete {
            self.end_phase(self.phase);
        }
    }

    /// Makes the client the successor, if it has got the lock last.
    pub(super) fn accept_successor(&mut self, process: u64) -> bool {
        self.record.successor = self.last_grant.filter(|&(owner, _)| owner == process);
        self.advance();
        self.record.successor.is_some()
    }

    /// Whether to ask this client now if it still has its lock.
    pub(super) fn take_question(&mut self, process: u64, now: Nanos) -> bool {
        let is_open =
            self.record.is_asked && !self.is_decided && self.phase < StrikePhase::Resuming;
        let is_due = is_open
            && process == self.record.process
            && now >= self.asked_at + nanos(QUESTION_INTERVAL);
        if is_due {
            self.asked_at = now;
        }
        is_due
    }

    pub(super) fn sent(&mut self, process: u64) {
        if process == self.record.process && self.phase == StrikePhase::Resuming {
            self.end_phase(self.phase);
        }
    }

    pub(super) fn completed(
        &mut self,
        process: u64,
        operation: &Operation,
        outcome: &Outcome,
        now: Nanos,
    ) {
        let record = &mut self.record;
        let is_grant = is_acquisition(operation) && outcome.reason().is_none();
        if process == record.process {
            self.is_decided |= match outcome {
                Outcome::Ok(_) => record.is_overdue(
                    self.asked_at.saturating_sub(STALL_RECORDING_DELAY),
                    &self.stalls,
                ),
                Outcome::Fail(reason) => matches!(&*reason.code, LOCK_LOST | "precondition-failed"),
                Outcome::Info(_) => true,
            };
        } else if is_grant && lock_name(operation) == record.lock {
            self.last_grant = Some((process, now));
            record.taken_at.get_or_insert(now);
            if let Some(overlap) = self.terms.overlap_max.map(nanos) {
                record.notice_due.get_or_insert(now.saturating_add(overlap));
            }
        }
        self.advance();
    }

    pub(super) fn heal(&mut self, now: Nanos) {
        if self.is_cut_off() && self.record.taken_at.is_some() && !self.record.is_waiter {
            let due = now.saturating_add(nanos(self.terms.patience));
            self.record.notice_due.get_or_insert(due);
        }
        self.end_phase(StrikePhase::AwaitingHeal);
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::{Answer, Reason};

    use super::StrikePhase::*;
    use super::*;

    const HOLDER: u64 = 1;
    const SECOND: Nanos = 1_000_000_000;
    const PATIENCE: Duration = Duration::from_secs(6);
    const OK: Outcome = Outcome::Ok(Answer::Done);

    fn strike(action: HolderAction) -> StruckHolder {
        let terms = StrikeTerms {
            action,
            patience: PATIENCE,
            overlap_max: None,
        };
        let record = HolderStrike {
            process: HOLDER,
            lock: "a".into(),
            is_asked: action == HolderAction::Partition,
            ..HolderStrike::default()
        };
        StruckHolder::new(terms, record)
    }

    fn grant(holder: &mut StruckHolder, process: u64, lock: &str, now: Nanos) {
        holder.completed(
            process,
            &Operation::TryAcquire { lock: lock.into() },
            &OK,
            now,
        );
    }

    fn take_over(holder: &mut StruckHolder) {
        grant(holder, 2, "a", SECOND);
        assert!(holder.accept_successor(2));
    }

    /// Asks the holder, which answers a second later.
    fn ask(holder: &mut StruckHolder, now: Nanos, outcome: &Outcome) {
        assert!(holder.take_question(HOLDER, now));
        holder.sent(HOLDER);
        let renewal = Operation::Renew {
            lock: "a".into(),
            token: 1,
        };
        holder.completed(HOLDER, &renewal, outcome, now + SECOND);
    }

    #[test]
    fn a_frozen_holder_wakes_only_after_its_own_call_is_sent() {
        let mut holder = strike(HolderAction::Pause);
        take_over(&mut holder);
        assert_eq!(holder.phase, AwaitingHeal);
        assert!(!holder.take_question(HOLDER, SECOND));
        holder.heal(2 * SECOND);
        holder.sent(3);
        assert_eq!(holder.phase, Resuming);
        holder.sent(HOLDER);
        assert_eq!((holder.phase, holder.record.notice_due), (Ended, None));
    }

    #[test]
    fn a_dead_holder_needs_only_a_grant_of_its_lock() {
        let mut holder = strike(HolderAction::Kill);
        grant(&mut holder, 2, "b", 1);
        assert_eq!(holder.time_limit(AwaitingSuccessor, 1), Some(PATIENCE));
        grant(&mut holder, 2, "a", 2);
        assert_eq!(holder.time_limit(AwaitingSuccessor, 2), None);
    }

    #[test]
    fn the_successor_is_the_client_with_the_latest_grant() {
        let mut holder = strike(HolderAction::Pause);
        grant(&mut holder, 2, "a", 10);
        grant(&mut holder, 3, "a", 20);
        assert!(!holder.accept_successor(2));
        assert_eq!(holder.phase, AwaitingSuccessor);
        assert!(holder.accept_successor(3));
        assert_eq!(holder.record.taken_at, Some(10));
        assert_eq!(holder.record.successor, Some((3, 20)));
    }

    #[test]
    fn a_holder_is_asked_at_intervals_until_it_notices_or_ends() {
        let lost = Outcome::Fail(Reason::new(LOCK_LOST, ""));
        for last in [lost, Outcome::Info(Reason::new("timeout", ""))] {
            let mut holder = strike(HolderAction::Partition);
            take_over(&mut holder);
            ask(
                &mut holder,
                SECOND,
                &Outcome::Fail(Reason::new("unavailable", "")),
            );
            assert!(!holder.take_question(HOLDER, SECOND + 1));
            assert!(!holder.take_question(2, 2 * SECOND));
            assert_eq!(holder.phase, Isolated);
            ask(&mut holder, 2 * SECOND, &last);
            assert!(!holder.take_question(HOLDER, 4 * SECOND));
            holder.heal(4 * SECOND);
            assert_eq!(holder.phase, Resuming);
        }
    }

    #[test]
    fn a_claim_is_late_only_if_its_question_was() {
        let mut holder = strike(HolderAction::Partition);
        take_over(&mut holder);
        holder.heal(3 * SECOND);
        assert_eq!(holder.record.notice_due, Some(9 * SECOND));
        ask(&mut holder, 9 * SECOND, &OK);
        assert_eq!(holder.phase, Reconnected);
        ask(&mut holder, 10 * SECOND, &OK);
        assert_eq!(holder.phase, Resuming);
    }

    #[test]
    fn an_overlap_counts_from_the_first_grant() {
        for (is_asked, notice_time) in [(true, PATIENCE), (false, Duration::from_secs(1))] {
            let mut holder = strike(HolderAction::Partition);
            holder.record.is_asked = is_asked;
            holder.terms.overlap_max = Some(Duration::from_secs(3));
            take_over(&mut holder);
            grant(&mut holder, 3, "a", 2 * SECOND);
            holder.heal(3 * SECOND);
            assert_eq!(holder.record.notice_due, Some(4 * SECOND));
            let limit = holder.time_limit(Reconnected, 3 * SECOND);
            assert_eq!(limit, Some(notice_time + TAKEOVER_WAIT_MAX));
        }
    }

    #[test]
    fn a_holder_that_kept_its_lock_has_nothing_to_notice() {
        let mut holder = strike(HolderAction::Partition);
        holder.end_phase(AwaitingSuccessor);
        holder.heal(SECOND);
        assert_eq!((holder.phase, holder.record.notice_due), (Resuming, None));
    }

    #[test]
    fn an_ended_strike_stays_ended() {
        let mut holder = strike(HolderAction::Partition);
        holder.end_phase(Resuming);
        holder.end_phase(AwaitingSuccessor);
        holder.heal(SECOND);
        assert_eq!(holder.phase, Ended);
        assert!(!holder.take_question(HOLDER, SECOND));
    }
}
