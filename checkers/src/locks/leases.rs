//! `leases`: a lease lasts as long as promised. When it has expired and another client was granted
//! the lock, the old holder can neither renew nor release it.
//!
//! A lease begins between the invocation and the completion of the call that grants it. Its clock
//! may run fast or slow by [`Assumptions::clock_drift_ppm`], and one millisecond is allowed for
//! rounding. So a lease has an earliest and a latest possible end.
//!
//! The checker `mutual-exclusion` reports two leases that were certainly valid at the same time.
//! This checker covers the two remaining cases: the system revoked a lease early although no other
//! client took the lock, or it honoured an expired lease after another client was granted the lock.

use rustc_hash::FxHashMap;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly};
use tribunal_results::{Assumptions, Call, History, LockGrant, Operation, Outcome, Verdict};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::history::stream;
use crate::history::stream::{CallEvent, HistoryFold};
use crate::locks::holds::{self, HoldChange, HoldTracker, LeaseClockDrift, LeaseLapse, LockHolds};

define_checker! {
    LeasesChecker, "leases";
    about: "a lease is honoured until it expires; an expired lease is refused once another client \
            was granted the lock (Gray & Cheriton 1989)",
    anomalies: &["lease-cut-short", "expired-lease-honoured"],
    blind_to: "leases that end too early or too late by less than the response latency plus the \
               allowed clock drift; expired leases that are honoured while no other client is \
               granted the lock; wrongly refused releases and renewals, if the error code is not \
               `precondition-failed`; without tokens, they leave the verdict unknown",
    check: |record, _| stream::fold(LeasesFold::new(&record.assume), &record.history),
    fold: |assume, _| Box::new(LeasesFold::new(assume)),
}

/// The error code for "this client does not hold the lock with this token".
pub(crate) const NOT_HELD: &str = "precondition-failed";

struct LeasesFold {
    tracker: HoldTracker,
    /// Maps a lock and a client with a pending release to the hold that this release may end.
    releasing: FxHashMap<(usize, u64), usize>,
    renewed: usize,
    refused: usize,
    /// The refusals within a lease that has no token.
    unjudged: usize,
    other_failures: usize,
    /// For each lock, how many of its lapses (periods in which an expired lease was still honoured)
    /// have already been checked.
    lapses: Vec<usize>,
    findings: Vec<LeaseFinding>,
}

struct LeaseFinding {
    lock: usize,
    violation: LeaseViolation,
}

#[derive(Clone, Copy)]
enum LeaseViolation {
    /// A release or renewal was refused although the lease of the hold was certainly still valid.
    CutShort { hold: usize, refused: usize },
    /// The system honoured an expired lease, although the hold `other` had begun since the expiry.
    Honoured { lapse: usize, other: usize },
}

impl LeasesFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            tracker: HoldTracker::new(assume),
            releasing: FxHashMap::default(),
            renewed: 0,
            refused: 0,
            unjudged: 0,
            other_failures: 0,
            lapses: Vec::new(),
            findings: Vec::new(),
        }
    }

    /// Detects a release or renewal that was refused as "not held" while the lease was certainly
    /// valid.
    fn find_early_refusal(
        &mut self,
        lock_index: usize,
        call: &Call,
        event: CallEvent,
        change: Option<HoldChange>,
    ) -> Option<LeaseViolation> {
        let lock = self.tracker.locks.get(lock_index)?;
        let (Operation::Release { token, .. } | Operation::Renew { token, .. }) = call.operation
        else {
            return None;
        };
        let hold = match (event, change) {
            (CallEvent::Called(_), Some(HoldChange::ReleaseInvoked(at))) => {
                self.releasing.insert((lock_index, call.process), at);
                return None;
            }
            (CallEvent::Called(_), _) => return None,
            (CallEvent::Returned(_), _) => self.releasing.remove(&(lock_index, call.process)),
        };
        let Outcome::Fail(reason) = &call.outcome else {
            return None;
        };
        // Any other failure, such as a lost connection, says nothing about the lease.
        if reason.code != NOT_HELD {
            self.other_failures += 1;
            return None;
        }
        let at = hold.or_else(|| lock.active_hold(call.process, token))?;
        let lease = lock.holds.get(at)?;
        if lease.token.unwrap_or(LockGrant::NO_TOKEN) != token {
            return None;
        }
        let now = holds::completion_point(call);
        // An earlier release may have ended the hold.
        let may_be_released = lease
            .release_invoked
            .is_some_and(|release_invoked| release_invoked < holds::invocation_point(call));
        // The refusal is wrong only if it completed before the earliest end of the lease.
        let live = !may_be_released && now.0 < lease.leased_until;
        // Without a token, the system may know the holder by a connection that has been replaced.
        if lease.token.is_none() {
            self.unjudged += usize::from(live);
            return None;
        }
        self.refused += 1;
        let CallEvent::Returned(refused) = event else {
            return None;
        };
        live.then_some(LeaseViolation::CutShort { hold: at, refused })
    }

    /// Finds violations in which a client was granted the lock after another client's lease had
    /// expired, and the system later still accepted a call under that expired lease.
    fn find_holds_during_lapses(
        &mut self,
        lock_index: usize,
        change: Option<HoldChange>,
    ) -> Vec<LeaseViolation> {
        let (Some(lock), Some(checked)) = (
            self.tracker.locks.get(lock_index),
            self.lapses.get_mut(lock_index),
        ) else {
            return Vec::new();
        };
        let certain = |at: &usize| lock.holds.get(*at).is_some_and(holds::LockHold::is_certain);
        let mut violations = Vec::new();
        // A renewal has just shown that this hold was really held. It was skipped until now, so
        // compare it with the lapses that were already checked.
        if let Some(HoldChange::Extended { hold, before }) = change
            && lock
                .holds
                .get(hold)
                .is_some_and(|extended| before <= extended.from)
        {
            for (lapse, within) in lock.lapses.iter().enumerate().take(*checked) {
                let other = lock
                    .holds_beginning_in(within.from, within.to)
                    .find(|other| *other == hold);
                let other = other.filter(|other| *other != within.hold && certain(other));
                violations.extend(other.map(|other| LeaseViolation::Honoured { lapse, other }));
            }
        }
        // For each new lapse, report only the first hold that began during it.
        for (lapse, within) in lock.lapses.iter().enumerate().skip(*checked) {
            let mut others = lock.holds_beginning_in(within.from, within.to);
            let other = others.find(|other| *other != within.hold && certain(other));
            violations.extend(other.map(|other| LeaseViolation::Honoured { lapse, other }));
        }
        *checked = lock.lapses.len();
        violations
    }
}

impl HistoryFold for LeasesFold {
    fn step(&mut self, history: &History, event: CallEvent) {
        let Some((id, change)) = self.tracker.apply_event(history, event) else {
            return;
        };
        self.lapses.resize(self.tracker.locks.len(), 0);
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let Some(call) = holds::call_by_index(history, index) else {
            return;
        };
        self.renewed += usize::from(matches!(change, Some(HoldChange::Extended { .. })));
        let mut violations = self.find_holds_during_lapses(id, change);
        violations.extend(self.find_early_refusal(id, call, event, change));
        let violations = violations.into_iter().map(|violation| LeaseFinding {
            lock: id,
            violation,
        });
        self.findings.extend(violations);
    }

    fn contradicted(&self) -> bool {
        !self.findings.is_empty()
    }

    fn verdict(&self, history: &History) -> Verdict {
        let lapsed: usize = self
            .tracker
            .locks
            .iter()
            .map(|lock| lock.lapses.len())
            .sum();
        let verdict = if !self.findings.is_empty() {
            let describe_finding = |finding: &LeaseFinding| {
                let lock = self.tracker.locks.get(finding.lock)?;
                match finding.violation {
                    LeaseViolation::CutShort { hold, refused } => {
                        describe_early_expiry(history, lock, self.tracker.clocks, hold, refused)
                    }
                    LeaseViolation::Honoured { lapse, other } => {
                        describe_honoured_lapse(history, lock, self.tracker.clocks, lapse, other)
                    }
                }
            };
            let anomalies = holds::describe_listed_findings(self.findings.iter(), describe_finding);
            Verdict::proven(NAME, anomalies, self.findings.len() as u64)
        } else if self.unjudged > 0 {
            let text = format!(
                "{} of a holder got `{NOT_HELD}` within its lease, which cannot be judged without tokens",
                explain::pluralize(self.unjudged, "call")
            );
            Verdict::unknown(NAME, "insufficient", text)
        } else if self.renewed + self.refused == 0 {
            let text = "no renewal was accepted, and no renewal or release was refused with \
                        `precondition-failed`";
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let text = format!(
                "{accepted} accepted renewals and {refused} refused renewals or releases, all \
                 consistent with the leases",
                accepted = self.renewed,
                refused = self.refused,
            );
            Verdict::valid(NAME, text)
        };
        verdict
            .figure("prolonged", self.renewed)
            .figure("refused", self.refused)
            .figure("other-failures", self.other_failures)
            .figure("lapsed", lapsed)
    }
}

fn describe_early_expiry(
    history: &History,
    lock: &LockHolds,
    clocks: LeaseClockDrift,
    hold: usize,
    refused: usize,
) -> Option<ProvenAnomaly> {
    let hold = lock.holds.get(hold)?;
    let (grant, refused) = (
        holds::call_by_index(history, hold.grant)?,
        holds::call_by_index(history, refused)?,
    );
    let end = explain::format_seconds(hold.leased_until);
    let sentence = format!(
        "p{process}'s lease of lock {name} was cut short: its {operation} was refused at \
         {time}{at_node}, but the lease could not expire before {end}",
        process = hold.process,
        name = lock.name,
        operation = refused.operation.kind(),
        time = explain::format_seconds(explain::end_time(refused)),
        at_node = explain::node_suffix(refused),
    );
    let (at, until) = (holds::invocation_point(refused), explain::end_time(refused));
    let support = hold.supporting_calls(history, clocks, at, until);
    let calls = [grant, refused].into_iter().chain(support);
    let proof = Proof::differ(calls.clone());
    let finding = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(finding.into_anomaly("lease-cut-short"))
}

fn describe_honoured_lapse(
    history: &History,
    lock: &LockHolds,
    clocks: LeaseClockDrift,
    lapse: usize,
    other: usize,
) -> Option<ProvenAnomaly> {
    let LeaseLapse { hold, from, by, .. } = *lock.lapses.get(lapse)?;
    let (hold, other) = (lock.holds.get(hold)?, lock.holds.get(other)?);
    let (grant, by) = (
        holds::call_by_index(history, hold.grant)?,
        holds::call_by_index(history, by)?,
    );
    let other_grant = holds::call_by_index(history, other.grant)?;
    let sentence = format!(
        "p{process}'s {operation} of lock {name} was acknowledged at {time}{at_node}, although its \
         lease had expired by {expiry} and p{other_client} held the lock from {other_start}",
        process = by.process,
        operation = by.operation.kind(),
        name = lock.name,
        time = explain::format_seconds(explain::end_time(by)),
        at_node = explain::node_suffix(by),
        expiry = explain::format_seconds(from.0),
        other_client = other.process,
        other_start = explain::format_seconds(other.from.0),
    );
    let support = other.supporting_calls(history, clocks, other.from, other.from.0);
    let calls = [grant, other_grant, by].into_iter().chain(support);
    let proof = Proof::differ(calls.clone());
    let finding = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(finding.into_anomaly("expired-lease-honoured"))
}
