//! `leases`: a lease lasts as long as promised. When it has expired and another client was granted
//! the lock, the old holder can neither renew nor release it.
//!
//! A lease begins between the invocation and the answer of the call that grants it. The clock that
//! measures it may run faster or slower by [`Assumptions::clock_drift_ppm`], and one millisecond is
//! allowed for rounding. So a lease has an earliest and a latest end. `mutual-exclusion` uses the
//! same ends and reports leases that were certainly valid at the same time. This checker reports
//! what that one cannot see: a lease that was withdrawn although no other client took the lock, and
//! an expired hold that was honoured again although another one had begun.

use rustc_hash::FxHashMap;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly};
use tribunal_results::{Assumptions, Call, History, LockGrant, Operation, Outcome, Verdict};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::history::stream;
use crate::history::stream::{CallEvent, HistoryFold};
use crate::locks::holds::{self, HoldChange, HoldTracker, LeaseClockDrift, LeaseLapse, LockHolds};

earlier_names!(locks::leases);

define_checker! {
    LeasesChecker, "leases";
    about: "a lease is honoured until it expires, and no longer once another client was granted the \
        lock (Gray & Cheriton 1989)",
    anomalies: &["lease-cut-short", "expired-lease-honoured"],
    blind_to: "leases that are too short or too long by less than the latency of an answer plus the \
        allowed clock drift; expired leases that are honoured while no other client is granted \
        the lock; refusals where grants have no tokens",
    check: |record, _| stream::fold(LeasesFold::new(&record.assume), &record.history),
    fold: |assume, _| Box::new(LeasesFold::new(assume)),
}

/// The error code for "this client does not hold the lock with this token".
const NOT_HELD: &str = "precondition-failed";

struct LeasesFold {
    book: HoldTracker,
    /// For each client of a lock with an outstanding release: the hold that it may end.
    releasing: FxHashMap<(usize, u64), usize>,
    renewed: usize,
    refused: usize,
    /// How many lapses of each lock were checked.
    lapses: Vec<usize>,
    found: Vec<LeaseFinding>,
}

struct LeaseFinding {
    lock: usize,
    why: LeaseViolation,
}

#[derive(Clone, Copy)]
enum LeaseViolation {
    /// A call was refused during a hold.
    Cut { hold: usize, refused: usize },
    /// Another hold began during a lapse.
    Honoured { lapse: usize, other: usize },
}

impl LeasesFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            book: HoldTracker::new(assume),
            releasing: FxHashMap::default(),
            renewed: 0,
            refused: 0,
            lapses: Vec::new(),
            found: Vec::new(),
        }
    }

    /// A release or renewal that was refused because the lock is not held, although it is.
    fn cut(
        &mut self,
        id: usize,
        call: &Call,
        moment: CallEvent,
        change: Option<HoldChange>,
    ) -> Option<LeaseViolation> {
        let lock = self.book.locks.get(id)?;
        let (Operation::Release { token, .. } | Operation::Renew { token, .. }) = call.operation
        else {
            return None;
        };
        if token == LockGrant::NO_TOKEN {
            return None;
        }
        let hold = match (moment, change) {
            (CallEvent::Called(_), Some(HoldChange::Left(at))) => {
                self.releasing.insert((id, call.process), at);
                return None;
            }
            (CallEvent::Called(_), _) => return None,
            (CallEvent::Returned(_), _) => self.releasing.remove(&(id, call.process)),
        };
        let Outcome::Fail(reason) = &call.outcome else {
            return None;
        };
        let at = hold.or_else(|| lock.held(call.process, token))?;
        let lease = lock.holds.get(at)?;
        lease.token.filter(|held| *held == token)?;
        self.refused += 1;
        let now = holds::ended(call);
        // An earlier release may have ended it.
        let asked = lease.left.is_some_and(|left| left < holds::invoked(call));
        let live = !asked && now.0 < lease.leased_until;
        let CallEvent::Returned(refused) = moment else {
            return None;
        };
        (live && reason.code == NOT_HELD).then_some(LeaseViolation::Cut { hold: at, refused })
    }

    /// Holds that began in a lapse: of a new lapse the first one; and one that turned out certain.
    fn honoured(&mut self, id: usize, change: Option<HoldChange>) -> Vec<LeaseViolation> {
        let (Some(lock), Some(seen)) = (self.book.locks.get(id), self.lapses.get_mut(id)) else {
            return Vec::new();
        };
        let certain = |at: &usize| lock.holds.get(*at).is_some_and(holds::LockHold::is_certain);
        let mut found = Vec::new();
        if let Some(HoldChange::Kept { hold, before }) = change
            && lock.holds.get(hold).is_some_and(|kept| before <= kept.from)
        {
            for (lapse, within) in lock.lapses.iter().enumerate().take(*seen) {
                let other = lock
                    .began(within.from, within.to)
                    .find(|other| *other == hold);
                let other = other.filter(|other| *other != within.hold && certain(other));
                found.extend(other.map(|other| LeaseViolation::Honoured { lapse, other }));
            }
        }
        for (lapse, within) in lock.lapses.iter().enumerate().skip(*seen) {
            let mut others = lock.began(within.from, within.to);
            let other = others.find(|other| *other != within.hold && certain(other));
            found.extend(other.map(|other| LeaseViolation::Honoured { lapse, other }));
        }
        *seen = lock.lapses.len();
        found
    }
}

impl HistoryFold for LeasesFold {
    fn step(&mut self, history: &History, moment: CallEvent) {
        let Some((id, change)) = self.book.step(history, moment) else {
            return;
        };
        self.lapses.resize(self.book.locks.len(), 0);
        let (CallEvent::Called(place) | CallEvent::Returned(place)) = moment;
        let Some(call) = holds::call(history, place) else {
            return;
        };
        self.renewed += usize::from(matches!(change, Some(HoldChange::Kept { .. })));
        let mut found = self.honoured(id, change);
        found.extend(self.cut(id, call, moment, change));
        let found = found.into_iter().map(|why| LeaseFinding { lock: id, why });
        self.found.extend(found);
    }

    fn contradicted(&self) -> bool {
        !self.found.is_empty()
    }

    fn verdict(&self, history: &History) -> Verdict {
        let lapsed: usize = self.book.locks.iter().map(|lock| lock.lapses.len()).sum();
        let verdict = if !self.found.is_empty() {
            let tell = |found: &LeaseFinding| {
                let lock = self.book.locks.get(found.lock)?;
                match found.why {
                    LeaseViolation::Cut { hold, refused } => {
                        cut_short(history, lock, self.book.clocks, hold, refused)
                    }
                    LeaseViolation::Honoured { lapse, other } => {
                        honoured(history, lock, self.book.clocks, lapse, other)
                    }
                }
            };
            let anomalies = holds::told(self.found.iter(), tell);
            Verdict::proven(NAME, anomalies, self.found.len() as u64)
        } else if self.renewed + self.refused == 0 {
            let text = "no renewal was accepted, and no renewal or release was refused";
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let text = format!(
                "{} accepted renewals and {} refusals, all consistent with the leases",
                self.renewed, self.refused
            );
            Verdict::valid(NAME, text)
        };
        verdict
            .figure("prolonged", self.renewed)
            .figure("refused", self.refused)
            .figure("lapsed", lapsed)
    }
}

fn cut_short(
    history: &History,
    lock: &LockHolds,
    clocks: LeaseClockDrift,
    hold: usize,
    refused: usize,
) -> Option<ProvenAnomaly> {
    let hold = lock.holds.get(hold)?;
    let (grant, refused) = (
        holds::call(history, hold.grant)?,
        holds::call(history, refused)?,
    );
    let end = explain::seconds(hold.leased_until);
    let sentence = format!(
        "p{}'s lease of lock {} was cut short: its {} was refused at {}{}, but the lease could \
         not expire before {end}",
        hold.process,
        lock.name,
        refused.operation.kind(),
        explain::seconds(explain::ended(refused)),
        explain::place(refused),
    );
    let (at, until) = (holds::invoked(refused), explain::ended(refused));
    let kept = hold.kept(history, clocks, at, until);
    let calls = [grant, refused].into_iter().chain(kept);
    let proof = Proof::differ(calls.clone());
    let found = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(found.into_anomaly("lease-cut-short"))
}

fn honoured(
    history: &History,
    lock: &LockHolds,
    clocks: LeaseClockDrift,
    lapse: usize,
    other: usize,
) -> Option<ProvenAnomaly> {
    let LeaseLapse { hold, from, by, .. } = *lock.lapses.get(lapse)?;
    let (hold, other) = (lock.holds.get(hold)?, lock.holds.get(other)?);
    let (grant, by) = (holds::call(history, hold.grant)?, holds::call(history, by)?);
    let taken = holds::call(history, other.grant)?;
    let sentence = format!(
        "p{}'s {} of lock {} was acknowledged at {}{}, although its lease had expired by {} and \
         p{} held the lock from {}",
        by.process,
        by.operation.kind(),
        lock.name,
        explain::seconds(explain::ended(by)),
        explain::place(by),
        explain::seconds(from.0),
        other.process,
        explain::seconds(other.from.0),
    );
    let kept = other.kept(history, clocks, other.from, other.from.0);
    let calls = [grant, taken, by].into_iter().chain(kept);
    let proof = Proof::differ(calls.clone());
    let found = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(found.into_anomaly("expired-lease-honoured"))
}
