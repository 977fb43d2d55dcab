//! `mutual-exclusion`: no two clients certainly hold the same lock at the same time.
//!
//! Leases are measured by the clock of the history, shortened by the allowed drift
//! ([`Assumptions::clock_drift_ppm`]). If a lease had certainly expired and a later call was
//! acknowledged as if the client still held the lock, the time in between does not count as held.
//! `leases` judges whether such a call may be acknowledged.

use rustc_hash::FxHashSet;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::held::HoldTimes;
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::{Assumptions, Call, History, LockGrant, Nanos, Operation, Verdict};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::history::stream;
use crate::history::stream::{CallEvent, HistoryFold};
use crate::locks::holds::{self, HoldChange, HoldTracker, LockHolds, ReleaseOutcome};

earlier_names!(locks::mutual_exclusion);

define_checker! {
    MutualExclusionChecker, "mutual-exclusion";
    about: "no two clients certainly hold a lock at the same time, and only its holder releases it \
        (Dijkstra 1965; leases: Gray & Cheriton 1989)",
    anomalies: &["double-hold", "foreign-release"],
    blind_to: "overlaps shorter than the latency of an answer or the allowed clock drift; grants that \
        no client received; where grants have no tokens, releases by clients that hold nothing, \
        unless another client gets the lock thereby, and one client that holds it twice",
    check: |record, _| stream::fold(MutualExclusionFold::new(&record.assume), &record.history),
    fold: |assume, _| Box::new(MutualExclusionFold::new(assume)),
}

/// How many calls before a double hold are searched for its cause.
const LOOKED_BACK_MAX: usize = 1_000;

struct MutualExclusionFold {
    book: HoldTracker,
    /// For each lock, the certain hold that ends last.
    live: Vec<Option<usize>>,
    overlaps: bool,
    /// Releases that should have been refused: the lock, the call, whether the client had held it.
    foreign: Vec<(usize, usize, bool)>,
}

struct OverlappingHolds<'b> {
    lock: &'b LockHolds,
    first: usize,
    second: usize,
}

impl MutualExclusionFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            book: HoldTracker::new(assume),
            live: Vec::new(),
            overlaps: false,
            foreign: Vec::new(),
        }
    }

    /// Whether a hold that began or became longer overlaps with another: with the latest one, or if
    /// a late answer to a renewal extends a hold in the past, with any.
    fn overlaps(&self, lock: &LockHolds, live: Option<usize>, change: HoldChange) -> bool {
        let others = match change {
            HoldChange::Began(_) => 0..0,
            HoldChange::Kept { hold, before } => match lock.holds.get(hold) {
                Some(kept) if before <= kept.from => 0..lock.holds.len(),
                Some(_) => lock.began(before, (u64::MAX, 0)),
                None => 0..0,
            },
            HoldChange::Left(_) | HoldChange::Answered(_) => return false,
        };
        let (HoldChange::Began(at) | HoldChange::Kept { hold: at, .. }) = change else {
            return false;
        };
        let overlap = |other: usize| other != at && lock.both(other, at).is_some();
        live.is_some_and(overlap) || others.into_iter().any(overlap)
    }

    fn foreign_release_anomaly(
        &self,
        history: &History,
        (lock, place, had): (usize, usize, bool),
    ) -> Option<ProvenAnomaly> {
        let lock = self.book.locks.get(lock)?;
        let release = holds::call(history, place)?;
        foreign_release(history, lock, release, had)
    }
}

impl HistoryFold for MutualExclusionFold {
    fn step(&mut self, history: &History, moment: CallEvent) {
        let Some((id, change)) = self.book.step(history, moment) else {
            return;
        };
        self.live.resize(self.book.locks.len(), None);
        let (CallEvent::Called(place) | CallEvent::Returned(place)) = moment;
        match change {
            Some(HoldChange::Answered(ReleaseOutcome::Unknown)) => {
                self.foreign.push((id, place, false))
            }
            Some(HoldChange::Answered(ReleaseOutcome::Excess)) => {
                self.foreign.push((id, place, true))
            }
            Some(change @ (HoldChange::Began(at) | HoldChange::Kept { hold: at, .. })) => {
                let Some((lock, live)) = self.book.locks.get(id).zip(self.live.get(id)) else {
                    return;
                };
                let overlaps = self.overlaps || self.overlaps(lock, *live, change);
                let until = |at: usize| lock.holds.get(at).map(holds::LockHold::until);
                let certain = lock.holds.get(at).is_some_and(holds::LockHold::is_certain);
                let longer = live.and_then(until) < until(at);
                self.overlaps = overlaps;
                if let Some(live) = self.live.get_mut(id).filter(|_| certain && longer) {
                    *live = Some(at);
                }
            }
            _ => {}
        }
    }

    fn contradicted(&self) -> bool {
        self.overlaps || !self.foreign.is_empty()
    }

    fn verdict(&self, history: &History) -> Verdict {
        let locks = &self.book.locks;
        let pairs: Vec<OverlappingHolds<'_>> = locks.iter().flat_map(double_holds).collect();
        let total = pairs.len() + self.foreign.len();
        let held = held(history, &pairs);
        let mut anomalies = holds::told(pairs.into_iter(), |pair| {
            double_hold(history, &self.book, &pair)
        });
        anomalies.extend(holds::told(self.foreign.iter(), |foreign| {
            self.foreign_release_anomaly(history, *foreign)
        }));
        anomalies.sort_by_key(|anomaly| (anomaly.span.1, anomaly.calls.clone()));
        // A hold can exclude only clients that hold the same lock at another time.
        let (mut certain, mut holders) = (0_usize, 0);
        for lock in locks {
            let holds = || lock.holds.iter().filter(|hold| hold.is_certain());
            let clients: FxHashSet<u64> = holds().map(|hold| hold.process).collect();
            certain += holds().count();
            holders = holders.max(clients.len());
        }
        verdict(anomalies, total, locks.len(), certain, holders).with_held(&held)
    }
}

/// When the locks that were held twice were held, for those that are told.
fn held(history: &History, pairs: &[OverlappingHolds<'_>]) -> HoldTimes {
    let told = pairs.iter().take(ANOMALIES_LISTED_MAX);
    let holds = told.flat_map(|pair| [pair.first, pair.second].map(|at| pair.lock.holds.get(at)));
    let held = holds.flatten().filter_map(|hold| {
        let grant = holds::call(history, hold.grant)?;
        Some((grant.event(), (hold.from.0, hold.until().0)))
    });
    held.collect()
}

fn verdict(
    anomalies: Vec<ProvenAnomaly>,
    total: usize,
    locks: usize,
    holds: usize,
    holders: usize,
) -> Verdict {
    let verdict = if !anomalies.is_empty() {
        Verdict::proven(NAME, anomalies, total as u64)
    } else if holders < 2 {
        let text = format!(
            "{}, but no lock was held by more than {}: there was no other client to exclude",
            explain::count(holds, "certain hold"),
            explain::count(holders, "client")
        );
        Verdict::unknown(NAME, "vacuous", text)
    } else {
        let holds = explain::count(holds, "certain hold");
        let locks = explain::count(locks, "lock");
        Verdict::valid(NAME, format!("{holds} of {locks}, no two at the same time"))
    };
    verdict
        .figure("locks", locks)
        .figure("holds-certain", holds)
        .figure("holders", holders)
}

/// Each hold that began during an earlier one, paired with the one that lasts longest. Holds with a
/// lapse are compared one by one.
fn double_holds(lock: &LockHolds) -> Vec<OverlappingHolds<'_>> {
    let lapsed: FxHashSet<usize> = lock.lapses.iter().map(|lapse| lapse.hold).collect();
    let mut found = Vec::new();
    let mut longest: Option<usize> = None;
    let mut with_lapse: Vec<usize> = Vec::new();
    let until = |at: usize| lock.holds.get(at).map(holds::LockHold::until);
    for (second, hold) in lock.holds.iter().enumerate() {
        if !hold.is_certain() {
            continue;
        }
        with_lapse.retain(|at| until(*at) > Some(hold.from));
        let mut others = longest.into_iter().chain(with_lapse.iter().copied());
        if let Some(first) = others.find(|first| lock.both(*first, second).is_some()) {
            found.push(OverlappingHolds {
                lock,
                first,
                second,
            });
        }
        if lapsed.contains(&second) {
            with_lapse.push(second);
        } else if longest.and_then(until) < Some(hold.until()) {
            longest = Some(second);
        }
    }
    found
}

fn double_hold(
    history: &History,
    book: &HoldTracker,
    pair: &OverlappingHolds<'_>,
) -> Option<ProvenAnomaly> {
    let lock = pair.lock;
    let (first, second) = (lock.holds.get(pair.first)?, lock.holds.get(pair.second)?);
    let at = lock.both(pair.first, pair.second)?;
    let until = first.until().min(second.until());
    let name = &lock.name;
    let who = if first.process == second.process {
        format!("p{} held lock {name} twice", first.process)
    } else {
        format!(
            "p{} and p{} both held lock {name}",
            first.process, second.process
        )
    };
    let (from, to) = (explain::seconds(at.0), explain::seconds(until.0));
    let when = if until.0 == Nanos::MAX {
        format!("from {from} on")
    } else if from == to {
        let length = explain::milliseconds(until.0.saturating_sub(at.0));
        format!("at {from} for {length} ms")
    } else {
        format!("from {from} to {to}")
    };
    let sentence = match (first.token, second.token) {
        (Some(one), Some(two)) => format!("{who} {when}, with tokens {one} and {two}"),
        _ => format!("{who} {when}"),
    };
    let (mut calls, mut held) = (Vec::new(), Vec::new());
    for hold in [first, second] {
        let grant = holds::call(history, hold.grant)?;
        let kept = hold.kept(history, book.clocks, at, at.0);
        calls.push(grant);
        calls.extend(kept.iter().copied());
        held.push((grant, kept));
    }
    let mut found = ProvenFinding::new(name, sentence, calls, holds::overlap_proof(held, at.0));
    let granted = holds::call(history, first.grant).and_then(holds::granted);
    if granted.is_some_and(|(_, lease_ms)| lease_ms == LockGrant::UNLIMITED) {
        let advice = "If this lock expires, the answer that grants it must say `lease_ms`.";
        found.remarks.push(advice.into());
    }
    if let Some(late) = late_release(history, lock, [first, second]) {
        found.remarks.push(format!(
            "{}, when its lease had expired: this may have ended the hold of p{}.",
            explain::acknowledged(late),
            first.process
        ));
    }
    Some(found.into_anomaly("double-hold"))
}

/// Where grants have no tokens: the last release that may have ended the first hold before the
/// second one began. Its client had held the lock until its lease expired.
fn late_release<'h>(
    history: &'h History,
    lock: &LockHolds,
    [first, second]: [&holds::LockHold; 2],
) -> Option<&'h Call> {
    let granted = holds::invoked(holds::call(history, first.grant)?);
    let is_late = |call: &&Call| {
        let own = lock.holds.iter().rev().find(|hold| {
            hold.process == call.process && hold.token.is_none() && hold.from < holds::invoked(call)
        });
        own.is_some_and(|own| own.spent < call.invoked.time)
    };
    let calls = history.calls();
    let until = calls.partition_point(|call| holds::invoked(call) < second.from);
    let before = calls.get(..until)?.iter().rev().take(LOOKED_BACK_MAX);
    let mut releases = before.filter(|call| {
        call.is_ok()
            && matches!(
                call.operation,
                Operation::Release {
                    token: LockGrant::NO_TOKEN,
                    ..
                }
            )
            && call.operation.key() == Some(&lock.name)
            && call.process != first.process
            && holds::ended(call) > granted
    });
    releases.find(is_late)
}

/// A release that was acknowledged although the client held nothing: it was never granted the
/// token, or had released it as often as it had acquired it.
fn foreign_release(
    history: &History,
    lock: &LockHolds,
    release: &Call,
    had: bool,
) -> Option<ProvenAnomaly> {
    let Operation::Release { token, .. } = release.operation else {
        return None;
    };
    let granted = |hold: &&holds::LockHold| {
        let before = hold.from < holds::ended(release);
        hold.token == Some(token) && before && (!had || hold.process == release.process)
    };
    let owner = lock.holds.iter().find(granted);
    let owner = owner.and_then(|hold| holds::call(history, hold.grant));
    let why = match owner {
        _ if had => "which it had already released".to_owned(),
        Some(owner) => format!("which had been granted to p{}", owner.process),
        None => "which no client is known to have been granted".to_owned(),
    };
    let sentence = format!(
        "p{} released lock {} with token {token} at {}{}, {why}",
        release.process,
        lock.name,
        explain::seconds(explain::ended(release)),
        explain::place(release),
    );
    let calls = owner.into_iter().chain([release]);
    let proof = holds::excess_proof(history, release).map(|proof| proof.with(owner));
    let found = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(found.into_anomaly("foreign-release"))
}
