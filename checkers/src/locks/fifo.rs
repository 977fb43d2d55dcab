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

earlier_names!(locks::fifo);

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
    book: HoldTracker,
    locks: Vec<LockQueue>,
    found: Vec<Overtaking>,
}

/// The queue of one lock, as far as it is known.
#[derive(Default)]
struct LockQueue {
    past: EndedHolds,
    /// For each hold that may become certain later: the earlier one, as in [`Overtaking`].
    doubtful: FxHashMap<usize, usize>,
}

struct Overtaking {
    lock: usize,
    /// Holds of that lock.
    passed: usize,
    by: usize,
}

impl FifoFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            book: HoldTracker::new(assume),
            locks: Vec::new(),
            found: Vec::new(),
        }
    }
}

impl LockQueue {
    /// Whether a hold that ended before another one began was requested after the other one's
    /// request had been acknowledged. Returns who overtook, and who was overtaken.
    fn step(
        &mut self,
        lock: &LockHolds,
        change: HoldChange,
        now: holds::HistoryPoint,
    ) -> Option<(usize, usize)> {
        let last = self.past.largest(lock, now, |hold| hold.asked);
        self.past.step(lock, change, now);
        match change {
            HoldChange::Began(at) => {
                let hold = lock.holds.get(at)?;
                let acknowledged = hold.acknowledged?;
                let (_, by) = last.filter(|(asked, _)| *asked > acknowledged)?;
                if hold.is_certain() {
                    return Some((at, by));
                }
                self.doubtful.insert(at, by);
                None
            }
            HoldChange::Kept { hold: at, .. } if lock.holds.get(at)?.is_certain() => {
                Some((at, self.doubtful.remove(&at)?))
            }
            _ => None,
        }
    }
}

impl HistoryFold for FifoFold {
    fn step(&mut self, history: &History, moment: CallEvent) {
        let Some((id, Some(change))) = self.book.step(history, moment) else {
            return;
        };
        self.locks
            .resize_with(self.book.locks.len(), LockQueue::default);
        let (CallEvent::Called(place) | CallEvent::Returned(place)) = moment;
        if let (Some(lock), Some(queue), Some(call)) = (
            self.book.locks.get(id),
            self.locks.get_mut(id),
            holds::call(history, place),
        ) && let Some((passed, by)) = queue.step(lock, change, holds::now(call, moment))
        {
            self.found.push(Overtaking {
                lock: id,
                passed,
                by,
            });
        }
    }

    fn contradicted(&self) -> bool {
        !self.found.is_empty()
    }

    fn verdict(&self, history: &History) -> Verdict {
        let locks = &self.book.locks;
        let (mut grants, mut contended) = (0, 0);
        for lock in locks {
            let asked = |hold: &&LockHold| hold.is_certain() && hold.asked.is_some();
            let holds: Vec<&LockHold> = lock.holds.iter().filter(asked).collect();
            grants += holds.len();
            contended += waited(&holds);
        }
        let tell = |found: &Overtaking| overtaking(history, &self.book, found);
        let anomalies = holds::told(self.found.iter(), tell);
        verdict(anomalies, self.found.len(), grants, contended)
    }
}

fn verdict(
    anomalies: Vec<ProvenAnomaly>,
    total: usize,
    grants: usize,
    contended: usize,
) -> Verdict {
    let verdict = if !anomalies.is_empty() {
        Verdict::proven(NAME, anomalies, total as u64)
    } else if contended == 0 {
        let text = format!(
            "{}, but none was requested while another client waited",
            explain::count(grants, "grant")
        );
        Verdict::unknown(NAME, "vacuous", text)
    } else {
        let grants = explain::count(grants, "grant");
        Verdict::valid(
            NAME,
            format!(
                "{grants}, {contended} of them with other requests behind them, and no overtaking"
            ),
        )
    };
    verdict
        .figure("grants", grants)
        .figure("contended", contended)
}

/// How many holds had an acknowledged request in the queue when another granted one was invoked.
fn waited(holds: &[&LockHold]) -> usize {
    let mut asked: Vec<u64> = holds.iter().filter_map(|hold| hold.asked).collect();
    asked.sort_unstable();
    let waited = |hold: &&&LockHold| {
        let Some(from) = hold.acknowledged else {
            return false;
        };
        let next = asked.partition_point(|&at| at <= from);
        asked.get(next).is_some_and(|&at| at < hold.from.1)
    };
    holds.iter().filter(waited).count()
}

fn overtaking(history: &History, book: &HoldTracker, found: &Overtaking) -> Option<ProvenAnomaly> {
    let lock = book.locks.get(found.lock)?;
    let (passed, by) = (lock.holds.get(found.passed)?, lock.holds.get(found.by)?);
    let request = holds::call(history, passed.request?)?;
    let asked = holds::call(history, by.asked_by())?;
    let sentence = format!(
        "p{} overtook p{} in the queue of lock {}: it sent its request at {}, after p{}'s request \
         was acknowledged at {}, but got the lock at {}, before p{} got it at {}",
        by.process,
        passed.process,
        lock.name,
        explain::seconds(asked.invoked.time),
        passed.process,
        explain::seconds(explain::ended(request)),
        explain::seconds(by.from.0),
        passed.process,
        explain::seconds(passed.from.0),
    );
    let kept = |hold: &LockHold| hold.kept(history, book.clocks, hold.from, hold.from.0);
    let grants = [passed, by].map(|hold| holds::call(history, hold.grant));
    let (first, then) = (grants[0]?, grants[1]?);
    let queued = Fact::new(FactKind::Queued, [first, then, request, asked]);
    let granted = Fact::new(FactKind::Granted, [then, first]);
    let calls = [request, asked, first, then].into_iter();
    let calls = calls.chain(kept(by)).chain(kept(passed));
    let proof = Proof::cycle(vec![queued, granted.with(kept(passed))]);
    let found = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(found.into_anomaly("overtaking"))
}
