//! `mutual-exclusion`: no two clients certainly hold the same lock at the same time.
//!
//! Leases are measured by the clock of the history, shortened by the allowed drift
//! ([`Assumptions::clock_drift_ppm`]). Sometimes the system acknowledges a call after the caller's
//! lease has certainly expired. The time between the expiry and that call does not count as held.
//! Whether the system may acknowledge such a call is left to the checker `leases`. Shared holds may overlap
//! each other.

use rustc_hash::FxHashSet;
use tribunal_results::history::holds::HeldUntil;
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

define_checker! {
    MutualExclusionChecker, "mutual-exclusion";
    about: "no two clients certainly hold a lock at the same time, and only its holder releases it \
        (Dijkstra 1965; leases: Gray & Cheriton 1989)",
    anomalies: &["double-hold", "foreign-release"],
    blind_to: "overlaps shorter than the response latency or the allowed clock drift; grants that no \
               client received; grants that arrive after their lease may have ended, which are a gap; \
               a client that holds a lock twice, if grants have no tokens; a release \
               by a non-holder that causes no double hold, if grants have no tokens",
    check: |record, _| super::coverage::add_lock_gaps(stream::fold(MutualExclusionFold::new(&record.assume), &record.history), record),
    fold: |assume, _| Box::new(MutualExclusionFold::new(assume)),
}

struct MutualExclusionFold {
    tracker: HoldTracker,
    live: Vec<LongestHolds>,
    overlaps: bool,
    /// Releases that should have been refused. Each has the index of the lock, the index of the
    /// release in the history, and whether the client had ever held the lock with that token.
    foreign: Vec<(usize, usize, bool)>,
}

/// The indices of the exclusive and of the shared hold of a lock that are known to last the longest.
#[derive(Clone, Copy, Default)]
struct LongestHolds([Option<usize>; 2]);

impl LongestHolds {
    fn iter(self) -> impl Iterator<Item = usize> {
        self.0.into_iter().flatten()
    }

    fn add(&mut self, lock: &LockHolds, index: usize) {
        let until = |at: usize| lock.holds.get(at).map(holds::LockHold::certain_until);
        if let Some(hold) = lock.holds.get(index).filter(|it| it.is_certain()) {
            let longest = &mut self.0[usize::from(hold.is_shared)];
            if longest.and_then(until) < until(index) {
                *longest = Some(index);
            }
        }
    }
}

struct OverlappingHolds<'b> {
    lock: &'b LockHolds,
    first: usize,
    second: usize,
}

impl MutualExclusionFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            tracker: HoldTracker::new(assume),
            live: Vec::new(),
            overlaps: false,
            foreign: Vec::new(),
        }
    }

    /// Whether the hold that `change` began or extended overlaps another hold. Normally it only has
    /// to be compared with `live`, the holds that end last. But a late answer to a renewal extends
    /// a hold over a past period, in which it may overlap any other hold.
    fn has_overlap(&self, lock: &LockHolds, live: LongestHolds, change: HoldChange) -> bool {
        let others = match change {
            HoldChange::Began(_) => 0..0,
            HoldChange::Extended { hold, before } => match lock.holds.get(hold) {
                // Before this renewal, the hold had no instant at which it was certainly held, so
                // it has not been compared with any other hold yet.
                Some(extended) if before <= extended.from => 0..lock.holds.len(),
                Some(_) => lock.holds_beginning_in(before, (u64::MAX, 0)),
                None => 0..0,
            },
            HoldChange::ReleaseInvoked(_) | HoldChange::ReleaseCompleted(_) => return false,
        };
        let (HoldChange::Began(at) | HoldChange::Extended { hold: at, .. }) = change else {
            return false;
        };
        let overlap = |other: usize| other != at && lock.first_overlap(other, at).is_some();
        live.iter().chain(others).any(overlap)
    }

    fn foreign_release_anomaly(
        &self,
        history: &History,
        (lock, index, had_held): (usize, usize, bool),
    ) -> Option<ProvenAnomaly> {
        let lock = self.tracker.locks.get(lock)?;
        let release = holds::call_by_index(history, index)?;
        describe_foreign_release(history, lock, release, had_held)
    }
}

impl HistoryFold for MutualExclusionFold {
    fn step(&mut self, history: &History, event: CallEvent) {
        let Some((id, change)) = self.tracker.apply_event(history, event) else {
            return;
        };
        self.live
            .resize(self.tracker.locks.len(), LongestHolds::default());
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        match change {
            Some(HoldChange::ReleaseCompleted(ReleaseOutcome::NeverGranted)) => {
                self.foreign.push((id, index, false))
            }
            Some(HoldChange::ReleaseCompleted(ReleaseOutcome::Excess)) => {
                self.foreign.push((id, index, true))
            }
            Some(change @ (HoldChange::Began(at) | HoldChange::Extended { hold: at, .. })) => {
                let Some((lock, live)) = self.tracker.locks.get(id).zip(self.live.get(id)) else {
                    return;
                };
                self.overlaps = self.overlaps || self.has_overlap(lock, *live, change);
                if let Some(live) = self.live.get_mut(id) {
                    live.add(lock, at);
                }
            }
            _ => {}
        }
    }

    fn contradicted(&self) -> bool {
        self.overlaps || !self.foreign.is_empty()
    }

    /// Reports overlapping holds of one lock, and foreign releases (by a client that did not hold
    /// it).
    fn verdict(&self, history: &History) -> Verdict {
        let locks = &self.tracker.locks;
        let overlaps: Vec<OverlappingHolds<'_>> =
            locks.iter().flat_map(find_double_holds).collect();
        let anomaly_count = overlaps.len() + self.foreign.len();
        let mut anomalies = holds::describe_listed_findings(overlaps.iter(), |overlap| {
            describe_double_hold(history, &self.tracker, overlap)
        });
        anomalies.extend(holds::describe_listed_findings(
            self.foreign.iter(),
            |foreign| self.foreign_release_anomaly(history, *foreign),
        ));
        anomalies.sort_by_key(|anomaly| {
            let (_, end) = anomaly.span;
            (end, anomaly.calls.clone())
        });
        // Without an anomaly, the verdict is unknown unless some lock had at least two holders.
        let mut certain_hold_count = 0;
        let mut most_holders = 0;
        for lock in locks {
            let certain_holds = || lock.holds.iter().filter(|hold| hold.is_certain());
            let holders: FxHashSet<u64> = certain_holds().map(|hold| hold.process).collect();
            certain_hold_count += certain_holds().count();
            most_holders = most_holders.max(holders.len());
        }
        let mut verdict = build_verdict(
            anomalies,
            anomaly_count,
            locks.len(),
            certain_hold_count,
            most_holders,
        );
        verdict.held = hold_times(history, &overlaps);
        verdict
    }
}

/// The interval of each hold in the listed overlaps, for drawing in reports.
fn hold_times(history: &History, pairs: &[OverlappingHolds<'_>]) -> HoldTimes {
    let listed = pairs.iter().take(ANOMALIES_LISTED_MAX);
    let holds = listed.flat_map(|pair| [pair.first, pair.second].map(|at| pair.lock.holds.get(at)));
    let held = holds.flatten().filter_map(|hold| {
        let grant = holds::call_by_index(history, hold.grant)?;
        Some((grant.event(), (hold.from.0, hold.certain_until().0)))
    });
    held.collect()
}

fn build_verdict(
    anomalies: Vec<ProvenAnomaly>,
    anomaly_count: usize,
    locks: usize,
    holds: usize,
    holders: usize,
) -> Verdict {
    let verdict = if !anomalies.is_empty() {
        Verdict::proven(NAME, anomalies, anomaly_count as u64)
    } else if holders < 2 {
        let text = format!(
            "{holds}, but no lock was held by more than {clients}: there was no other client to \
             exclude",
            holds = explain::pluralize(holds, "certain hold"),
            clients = explain::pluralize(holders, "client"),
        );
        Verdict::unknown(NAME, "vacuous", text)
    } else {
        let holds = explain::pluralize(holds, "certain hold");
        let locks = explain::pluralize(locks, "lock");
        Verdict::valid(NAME, format!("{holds} of {locks}, no two at the same time"))
    };
    verdict
        .figure("locks", locks)
        .figure("holds-certain", holds)
        .figure("holders", holders)
}

/// Finds the holds that began while an earlier hold still lasted. Each is paired with the
/// overlapping earlier hold that ends last.
fn find_double_holds(lock: &LockHolds) -> Vec<OverlappingHolds<'_>> {
    let lapsed: FxHashSet<usize> = lock.lapses.iter().map(|lapse| lapse.hold).collect();
    let mut pairs = Vec::new();
    // Sweep over the holds in order of their starts. Among earlier holds whose lease never lapsed,
    // only those that end last have to be compared: a hold that overlaps any of them also
    // overlaps one of those.
    let mut longest = LongestHolds::default();
    let mut with_lapse: Vec<usize> = Vec::new();
    let until = |at: usize| lock.holds.get(at).map(holds::LockHold::certain_until);
    for (second, hold) in lock.holds.iter().enumerate() {
        if !hold.is_certain() {
            continue;
        }
        with_lapse.retain(|at| until(*at) > Some(hold.from));
        // A hold whose lease lapsed has gaps, so it does not cover the holds that end before it.
        // Compare with each such hold individually.
        let mut others = longest.iter().chain(with_lapse.iter().copied());
        if let Some(first) = others.find(|first| lock.first_overlap(*first, second).is_some()) {
            pairs.push(OverlappingHolds {
                lock,
                first,
                second,
            });
        }
        if lapsed.contains(&second) {
            with_lapse.push(second);
        } else {
            longest.add(lock, second);
        }
    }
    pairs
}

fn describe_double_hold(
    history: &History,
    tracker: &HoldTracker,
    pair: &OverlappingHolds<'_>,
) -> Option<ProvenAnomaly> {
    let lock = pair.lock;
    let (first, second) = (lock.holds.get(pair.first)?, lock.holds.get(pair.second)?);
    let at = lock.first_overlap(pair.first, pair.second)?;
    let until = first.certain_until().min(second.certain_until());
    let name = &lock.name;
    let subject = if first.process == second.process {
        format!("p{} held lock {name} twice", first.process)
    } else {
        let role =
            |hold: &holds::LockHold| match (hold.is_shared, first.is_shared || second.is_shared) {
                (true, _) => format!("reader p{}", hold.process),
                (false, true) => format!("writer p{}", hold.process),
                (false, false) => format!("p{}", hold.process),
            };
        format!("{} and {} both held lock {name}", role(first), role(second))
    };
    let (from, to) = (
        explain::format_seconds(at.0),
        explain::format_seconds(until.0),
    );
    let period = if until.0 == Nanos::MAX {
        format!("from {from} on")
    } else if from == to {
        let length = explain::to_milliseconds(until.0.saturating_sub(at.0));
        format!("at {from} for {length} ms")
    } else {
        format!("from {from} to {to}")
    };
    let sentence = match (first.token, second.token) {
        (Some(one), Some(two)) => format!("{subject} {period}, with tokens {one} and {two}"),
        _ => format!("{subject} {period}"),
    };
    let (mut calls, mut held) = (Vec::new(), Vec::new());
    for hold in [first, second] {
        let grant = holds::call_by_index(history, hold.grant)?;
        let support = hold.supporting_calls(history, tracker.clocks, at, at.0);
        calls.push(grant);
        calls.extend(support.iter().copied());
        held.push((grant, support));
    }
    let remarks =
        holds::explain_overlap(history, &Vec::from_iter(held.iter().map(|it| it.0)), at.0);
    let mut finding = ProvenFinding::new(name, sentence, calls, holds::overlap_proof(held, at.0));
    let granted = holds::call_by_index(history, first.grant).and_then(holds::token_and_lease);
    finding.remarks.extend(remarks);
    if granted.is_some_and(|(_, lease_ms)| lease_ms == LockGrant::UNLIMITED)
        && HeldUntil::of(history) == HeldUntil::Lease
    {
        let advice =
            "If this lock has a lease, the response that grants it must include `lease_ms`.";
        finding.remarks.push(advice.into());
    }
    Some(finding.into_anomaly("double-hold"))
}

/// Describes a release that was acknowledged although the client held nothing: it was never granted
/// the token, or had already released it as often as it had acquired it.
fn describe_foreign_release(
    history: &History,
    lock: &LockHolds,
    release: &Call,
    had_held: bool,
) -> Option<ProvenAnomaly> {
    let Operation::Release { token, .. } = release.operation else {
        return None;
    };
    let granted = |hold: &&holds::LockHold| {
        let before = hold.from < holds::completion_point(release);
        hold.token == Some(token) && before && (!had_held || hold.process == release.process)
    };
    let owner = lock.holds.iter().find(granted);
    let owner = owner.and_then(|hold| holds::call_by_index(history, hold.grant));
    let reason = match owner {
        _ if had_held => "which it had already released".to_owned(),
        Some(owner) => format!("which had been granted to p{}", owner.process),
        None => "which no client is known to have been granted".to_owned(),
    };
    let sentence = format!(
        "p{process} released lock {name} with token {token} at {time}{at_node}, {reason}",
        process = release.process,
        name = lock.name,
        time = explain::format_seconds(explain::end_time(release)),
        at_node = explain::node_suffix(release),
    );
    let calls = owner.into_iter().chain([release]);
    let proof = holds::excess_release_proof(history, release).map(|proof| proof.with(owner));
    let finding = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(finding.into_anomaly("foreign-release"))
}
