//! `fifo`: a lock is granted in the order of its requests.
//!
//! If request *A* was acknowledged before request *B* was invoked, *A* is ahead of *B* in the queue
//! and must be granted first, if at all. *B* overtook *A* if *B*'s certain hold ended before *A*'s
//! began. Proof: suppose that *A* was granted first. A hold has no gaps, so *A* held the lock until
//! its certain hold. By mutual exclusion *B* was granted after that, so *B*'s certain hold cannot
//! have ended before. A try-acquire must not bypass the queue either.

use rustc_hash::FxHashMap;
use tribunal_results::verdict::proof::{Fact, FactKind, Proof, ProvenAnomaly};
use tribunal_results::{Assumptions, History, Verdict};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::history::stream;
use crate::history::stream::{CallEvent, HistoryFold};
use crate::locks::holds::{self, EndedHolds, HoldChange, HoldTracker, LockHold, LockHolds};

define_checker! {
    FifoChecker, "fifo";
    about: "a lock is granted in the order of acknowledged requests (first come, first served: \
        Lamport 1974)",
    anomalies: &["overtaking"],
    blind_to: "the order of overlapping requests; requests that were overtaken and never granted",
    check: |record, _| stream::fold(FifoFold::new(&record.assume), &record.history),
    fold: |assume, _| Box::new(FifoFold::new(assume)),
}

struct FifoFold {
    tracker: HoldTracker,
    locks: Vec<LockQueue>,
    findings: Vec<Overtaking>,
}

/// The queue of one lock, as observed so far.
#[derive(Default)]
struct LockQueue {
    past: EndedHolds,
    /// Suspected violations. Maps a hold to the hold that overtook it. It is not yet a violation,
    /// because the overtaken hold's lease may have expired before its grant arrived. It becomes one
    /// if a renewal later proves that the client did hold the lock.
    unconfirmed: FxHashMap<usize, usize>,
}

struct Overtaking {
    lock: usize,
    /// The overtaken hold and the overtaking one, as indices within the lock.
    overtaken: usize,
    by: usize,
}

impl FifoFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            tracker: HoldTracker::new(assume),
            locks: Vec::new(),
            findings: Vec::new(),
        }
    }
}

impl LockQueue {
    /// Detects overtaking: hold B ended before hold A began, although B was requested after A's
    /// request had been acknowledged. Returns the indices of A (overtaken) and B (overtaking).
    fn detect_overtaking(
        &mut self,
        lock: &LockHolds,
        change: HoldChange,
        now: holds::HistoryPoint,
    ) -> Option<(usize, usize)> {
        // Of the holds that have ended, only the one that was requested last matters.
        let last = self
            .past
            .highest_ranked_at(lock, now, |hold| hold.requested);
        self.past.apply_change(lock, change, now);
        match change {
            HoldChange::Began(at) => {
                let hold = lock.holds.get(at)?;
                let acknowledged = hold.acknowledged?;
                let (_, by) = last.filter(|(requested, _)| *requested > acknowledged)?;
                if hold.is_certain() {
                    return Some((at, by));
                }
                self.unconfirmed.insert(at, by);
                None
            }
            HoldChange::Extended { hold: at, .. } if lock.holds.get(at)?.is_certain() => {
                Some((at, self.unconfirmed.remove(&at)?))
            }
            _ => None,
        }
    }
}

impl HistoryFold for FifoFold {
    fn step(&mut self, history: &History, event: CallEvent) {
        let Some((id, Some(change))) = self.tracker.apply_event(history, event) else {
            return;
        };
        self.locks
            .resize_with(self.tracker.locks.len(), LockQueue::default);
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        if let (Some(lock), Some(queue), Some(call)) = (
            self.tracker.locks.get(id),
            self.locks.get_mut(id),
            holds::call_by_index(history, index),
        ) && let Some((overtaken, by)) =
            queue.detect_overtaking(lock, change, holds::event_point(call, event))
        {
            self.findings.push(Overtaking {
                lock: id,
                overtaken,
                by,
            });
        }
    }

    fn contradicted(&self) -> bool {
        !self.findings.is_empty()
    }

    fn verdict(&self, history: &History) -> Verdict {
        let locks = &self.tracker.locks;
        let (mut grants, mut contended) = (0, 0);
        for lock in locks {
            let is_requested = |hold: &&LockHold| hold.is_certain() && hold.requested.is_some();
            let holds: Vec<&LockHold> = lock.holds.iter().filter(is_requested).collect();
            grants += holds.len();
            contended += count_contended(&holds);
        }
        let describe_finding =
            |finding: &Overtaking| describe_overtaking(history, &self.tracker, finding);
        let anomalies = holds::describe_listed_findings(self.findings.iter(), describe_finding);
        build_verdict(anomalies, self.findings.len(), grants, contended)
    }
}

fn build_verdict(
    anomalies: Vec<ProvenAnomaly>,
    anomaly_count: usize,
    grants: usize,
    contended: usize,
) -> Verdict {
    let verdict = if !anomalies.is_empty() {
        Verdict::proven(NAME, anomalies, anomaly_count as u64)
    } else if contended == 0 {
        let text = format!(
            "{grants}, but none was requested while another client waited",
            grants = explain::pluralize(grants, "grant"),
        );
        Verdict::unknown(NAME, "vacuous", text)
    } else {
        let grants = explain::pluralize(grants, "grant");
        Verdict::valid(
            NAME,
            format!("{grants} ({contended} contended), all in request order"),
        )
    };
    verdict
        .figure("grants", grants)
        .figure("contended", contended)
}

/// Counts the contended holds: those whose request was still waiting in the queue when the request
/// of another hold was invoked.
fn count_contended(holds: &[&LockHold]) -> usize {
    let mut requested: Vec<u64> = holds.iter().filter_map(|hold| hold.requested).collect();
    requested.sort_unstable();
    let was_contended = |hold: &&&LockHold| {
        let Some(from) = hold.acknowledged else {
            return false;
        };
        let next = requested.partition_point(|&at| at <= from);
        requested.get(next).is_some_and(|&at| at < hold.from.1)
    };
    holds.iter().filter(was_contended).count()
}

fn describe_overtaking(
    history: &History,
    tracker: &HoldTracker,
    finding: &Overtaking,
) -> Option<ProvenAnomaly> {
    let lock = tracker.locks.get(finding.lock)?;
    let (overtaken, by) = (
        lock.holds.get(finding.overtaken)?,
        lock.holds.get(finding.by)?,
    );
    let request = holds::call_by_index(history, overtaken.request?)?;
    let later_request = holds::call_by_index(history, by.request_call())?;
    let sentence = format!(
        "p{overtaker} overtook p{waiter} in the queue of lock {name}: it sent its request at \
         {requested_at}, after p{waiter}'s request was acknowledged at {acknowledged_at}. Yet it \
         got the lock at {overtaker_granted_at}, before p{waiter} got it at {waiter_granted_at}",
        overtaker = by.process,
        waiter = overtaken.process,
        name = lock.name,
        requested_at = explain::format_seconds(later_request.invoked.time),
        acknowledged_at = explain::format_seconds(explain::end_time(request)),
        overtaker_granted_at = explain::format_seconds(by.from.0),
        waiter_granted_at = explain::format_seconds(overtaken.from.0),
    );
    let support =
        |hold: &LockHold| hold.supporting_calls(history, tracker.clocks, hold.from, hold.from.0);
    let grants = [overtaken, by].map(|hold| holds::call_by_index(history, hold.grant));
    let (first, second) = (grants[0]?, grants[1]?);
    let queued = Fact::new(FactKind::Queued, [first, second, request, later_request]);
    let granted = Fact::new(FactKind::Granted, [second, first]);
    let calls = [request, later_request, first, second].into_iter();
    let calls = calls.chain(support(by)).chain(support(overtaken));
    let proof = Proof::cycle(vec![queued, granted.with(support(overtaken))]);
    let finding = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(finding.into_anomaly("overtaking"))
}
