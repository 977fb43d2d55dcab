//! `fencing`: each grant of a lock has a larger token than the one before, and the guarded resource
//! refuses smaller tokens.
//!
//! Hold *B* must have a larger token than hold *A* if either rule applies:
//!
//! * **requested later**: *A*'s grant was answered before *B*'s request, or try-acquire, was
//!   invoked. So *A* was granted first. The rule does not apply if the origin of *B*'s ticket is
//!   unknown.
//! * **held later**: *A*'s certain hold ended before *B*'s began. Suppose that *B* was granted
//!   first. A hold has no gaps, so *B* held the lock from its grant until its certain hold. By
//!   mutual exclusion *A* was granted after that, so *A*'s certain hold cannot have ended before.
//!
//! The resource must refuse a write if another one with a larger token had been acknowledged before
//! it was invoked.

use rustc_hash::FxHashMap;
use tribunal_results::verdict::proof::{Fact, FactKind, Proof, ProvenAnomaly};
use tribunal_results::{Assumptions, Call, History, Operation, Verdict};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::history::intern::TokenMap;
use crate::history::stream;
use crate::history::stream::{CallEvent, HistoryFold};
use crate::locks::holds::{
    self, EndedHolds, HistoryPoint, HoldChange, HoldTracker, LeaseClockDrift, LockHold, LockHolds,
};

earlier_names!(locks::fencing);

define_checker! {
    FencingChecker, "fencing";
    about: "fencing tokens increase with each grant, and the guarded resource refuses tokens older \
        than it has seen (Lampson; Kleppmann 2016)",
    anomalies: &["token-not-monotonic", "stale-token-accepted"],
    blind_to: "the order of overlapping grants, and of overlapping writes; grants that no client received",
    check: |record, _| stream::fold(FencingFold::new(&record.assume), &record.history),
    fold: |assume, _| Box::new(FencingFold::new(assume)),
}

struct FencingFold {
    book: HoldTracker,
    locks: Vec<LockTokens>,
    found: Vec<FencingFinding>,
    writes: usize,
}

/// The tokens of one lock, as far as they are known.
#[derive(Default)]
struct LockTokens {
    /// The first hold with each token, of any client.
    first: TokenMap<usize>,
    /// For each hold, the one with the largest token up to it.
    largest: Vec<usize>,
    past: EndedHolds,
    /// For each hold that may become certain later: the earlier hold with the largest token.
    doubtful: FxHashMap<usize, usize>,
    /// The acknowledged write with the largest token: that token and the call.
    written: Option<(u64, usize)>,
    /// For each client with an outstanding write: the same at the write's invocation.
    open: FxHashMap<u64, (u64, usize)>,
}

struct FencingFinding {
    lock: usize,
    why: FencingViolation,
}

enum FencingViolation {
    Reused {
        earlier: usize,
        later: usize,
    },
    /// The later hold was requested after the earlier was granted.
    Asked {
        earlier: usize,
        later: usize,
    },
    /// The later hold began after the earlier ended.
    Held {
        earlier: usize,
        later: usize,
    },
    /// A write was accepted after one with a larger token.
    Accepted {
        newer: usize,
        stale: usize,
    },
}

impl LockTokens {
    fn step(
        &mut self,
        lock: &LockHolds,
        change: HoldChange,
        now: HistoryPoint,
        found: &mut Vec<FencingViolation>,
    ) {
        let past = self
            .past
            .largest(lock, now, |hold| hold.token)
            .map(|(_, hold)| hold);
        self.past.step(lock, change, now);
        match change {
            HoldChange::Began(at) => self.began(lock, at, past, found),
            HoldChange::Kept { hold: at, .. } => {
                let certain = lock.holds.get(at).is_some_and(LockHold::is_certain);
                if let Some(earlier) = certain.then(|| self.doubtful.remove(&at)).flatten() {
                    found.push(FencingViolation::Held { earlier, later: at });
                }
            }
            _ => {}
        }
    }

    fn began(
        &mut self,
        lock: &LockHolds,
        at: usize,
        past: Option<usize>,
        found: &mut Vec<FencingViolation>,
    ) {
        let Some(hold) = lock.holds.get(at) else {
            return;
        };
        // None is less than any.
        let token = |at: usize| lock.holds.get(at).and_then(|hold| hold.token);
        let Some(own) = hold.token else {
            self.largest
                .push(self.largest.last().copied().unwrap_or(at));
            return;
        };
        let smaller = |earlier: &usize| Some(own) < token(*earlier);
        // Holds are sorted by the time of their answers.
        let answered = hold.asked.and_then(|asked| {
            let count = lock.holds.partition_point(|other| other.from.1 < asked);
            self.largest.get(count.checked_sub(1)?).copied()
        });
        let largest = self.largest.last().copied();
        let larger = largest.filter(|largest| token(*largest) >= Some(own));
        self.largest.push(larger.unwrap_or(at));
        let (earlier, is_first) = self.first.entry((0, own));
        if is_first {
            *earlier = at;
        }
        let earlier = *earlier;
        let again = |earlier: &LockHold| earlier.process != hold.process || earlier.released;
        if earlier != at && lock.holds.get(earlier).is_some_and(again) {
            found.push(FencingViolation::Reused { earlier, later: at });
        }
        if let Some(earlier) = answered.filter(smaller) {
            found.push(FencingViolation::Asked { earlier, later: at });
        } else if let Some(earlier) = past.filter(smaller) {
            if hold.is_certain() {
                found.push(FencingViolation::Held { earlier, later: at });
            } else {
                self.doubtful.insert(at, earlier);
            }
        }
    }

    fn write(&mut self, call: &Call, token: u64, moment: CallEvent) -> Option<FencingViolation> {
        match moment {
            CallEvent::Called(_) => {
                if let Some(written) = self.written.filter(|(larger, _)| token < *larger) {
                    self.open.insert(call.process, written);
                }
                None
            }
            CallEvent::Returned(stale) => {
                let newer = self.open.remove(&call.process);
                if !call.is_ok() {
                    return None;
                }
                if self.written.is_none_or(|(larger, _)| larger < token) {
                    self.written = Some((token, stale));
                }
                newer.map(|(_, newer)| FencingViolation::Accepted { newer, stale })
            }
        }
    }
}

impl FencingFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            book: HoldTracker::new(assume),
            locks: Vec::new(),
            found: Vec::new(),
            writes: 0,
        }
    }
}

impl HistoryFold for FencingFold {
    fn step(&mut self, history: &History, moment: CallEvent) {
        let Some((id, change)) = self.book.step(history, moment) else {
            return;
        };
        self.locks
            .resize_with(self.book.locks.len(), LockTokens::default);
        let (CallEvent::Called(place) | CallEvent::Returned(place)) = moment;
        let (Some(lock), Some(seen), Some(call)) = (
            self.book.locks.get(id),
            self.locks.get_mut(id),
            holds::call(history, place),
        ) else {
            return;
        };
        let mut found = Vec::new();
        if let Some(change) = change {
            seen.step(lock, change, holds::now(call, moment), &mut found);
        } else if let Operation::GuardedWrite { token, .. } = call.operation {
            found.extend(seen.write(call, token, moment));
            let accepted = matches!(moment, CallEvent::Returned(_)) && call.is_ok();
            self.writes += usize::from(accepted);
        }
        let found = found
            .into_iter()
            .map(|why| FencingFinding { lock: id, why });
        self.found.extend(found);
    }

    fn contradicted(&self) -> bool {
        !self.found.is_empty()
    }

    fn verdict(&self, history: &History) -> Verdict {
        let locks = &self.book.locks;
        let holds: usize = locks.iter().map(|lock| lock.holds.len()).sum();
        let fenced = |lock: &LockHolds| {
            let tokens = lock.holds.iter().filter(|hold| hold.token.is_some());
            tokens.count()
        };
        let granted: usize = locks.iter().map(fenced).sum();
        // How many holds followed another one of the same lock.
        let followed = |lock: &LockHolds| fenced(lock).saturating_sub(1);
        let compared: usize = locks.iter().map(followed).sum();
        let bare = holds - granted;
        let verdict = if !self.found.is_empty() {
            let tell = |found: &FencingFinding| {
                tell(
                    history,
                    locks.get(found.lock)?,
                    self.book.clocks,
                    &found.why,
                )
            };
            let anomalies = holds::told(self.found.iter(), tell);
            Verdict::proven(NAME, anomalies, self.found.len() as u64)
        } else if bare > 0 && compared == 0 {
            let text = format!(
                "{} without a fencing token: there was nothing to compare, and a client that is \
                 paused beyond its lease can do harm",
                explain::count(bare, "hold")
            );
            Verdict::unknown(NAME, "vacuous", text)
        } else if compared == 0 {
            let text = format!(
                "{}, but no two tokens of one lock to compare",
                explain::count(granted, "hold")
            );
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let holds = explain::count(granted, "hold");
            let writes = explain::count(self.writes, "accepted guarded write");
            let mut text = format!("the tokens of {holds} increase, and so do those of {writes}");
            if bare > 0 {
                text.push_str(&format!("; {} had none", explain::count(bare, "hold")));
            }
            Verdict::valid(NAME, text)
        };
        verdict
            .figure("holds", granted)
            .figure("guarded-writes", self.writes)
    }
}

fn tell(
    history: &History,
    lock: &LockHolds,
    clocks: LeaseClockDrift,
    why: &FencingViolation,
) -> Option<ProvenAnomaly> {
    let (earlier, later, is_asked) = match *why {
        FencingViolation::Reused { earlier, later } => {
            return reused(history, lock, earlier, later);
        }
        FencingViolation::Accepted { newer, stale } => {
            let (newer, stale) = (holds::call(history, newer)?, holds::call(history, stale)?);
            return stale_token(lock, newer, stale);
        }
        FencingViolation::Asked { earlier, later } => (earlier, later, true),
        FencingViolation::Held { earlier, later } => (earlier, later, false),
    };
    let (earlier, later) = (lock.holds.get(earlier)?, lock.holds.get(later)?);
    let sentence = format!(
        "lock {} was granted to p{} with token {} at {}, after p{} had been granted token {} \
         at {}",
        lock.name,
        later.process,
        later.token?,
        explain::seconds(later.from.0),
        earlier.process,
        earlier.token?,
        explain::seconds(earlier.from.0),
    );
    let first = holds::call(history, earlier.grant)?;
    let then = holds::call(history, later.grant)?;
    let order = match is_asked {
        true => Fact::new(FactKind::RealTime, [first, then]),
        false => {
            let kept = later.kept(history, clocks, later.from, later.from.0);
            Fact::new(FactKind::Granted, [first, then]).with(kept)
        }
    };
    let proof = holds::token_order_proof(order, then, first);
    not_monotonic(history, lock, sentence, [earlier, later], proof)
}

/// A token was granted twice: to two clients, or to one that had released it.
fn reused(
    history: &History,
    lock: &LockHolds,
    earlier: usize,
    later: usize,
) -> Option<ProvenAnomaly> {
    let (first, again) = (lock.holds.get(earlier)?, lock.holds.get(later)?);
    let sentence = format!(
        "token {} of lock {} was granted twice: to p{} at {} and to p{} at {}",
        again.token?,
        lock.name,
        first.process,
        explain::seconds(first.from.0),
        again.process,
        explain::seconds(again.from.0),
    );
    let grants = [first, again].map(|hold| holds::call(history, hold.grant));
    let repeated = Fact::new(FactKind::Repeated, grants.into_iter().flatten());
    let proof = Proof::impossible(repeated);
    not_monotonic(history, lock, sentence, [first, again], proof)
}

/// The later hold is shown with its request, if it had one: the grant cannot be earlier.
fn not_monotonic(
    history: &History,
    lock: &LockHolds,
    sentence: String,
    [earlier, later]: [&LockHold; 2],
    proof: Proof,
) -> Option<ProvenAnomaly> {
    let places = [Some(earlier.grant), Some(later.grant), later.request];
    let calls = places.into_iter().flatten();
    let calls = calls.filter_map(|at| holds::call(history, at));
    let rests_on = proof.facts.iter().flat_map(|fact| &fact.calls);
    let rests_on = rests_on.filter_map(|event| history.call_at(*event));
    let calls: Vec<&Call> = calls.chain(rests_on).collect();
    let found = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(found.into_anomaly("token-not-monotonic"))
}

fn stale_token(lock: &LockHolds, newer: &Call, stale: &Call) -> Option<ProvenAnomaly> {
    let token = |call: &Call| match call.operation {
        Operation::GuardedWrite { token, .. } => Some(token),
        _ => None,
    };
    let sentence = format!(
        "{} accepted p{}'s guarded write with token {} at {}{}, although p{}'s with token {} \
         was accepted at {}",
        lock.name,
        stale.process,
        token(stale)?,
        explain::seconds(explain::ended(stale)),
        explain::place(stale),
        newer.process,
        token(newer)?,
        explain::seconds(explain::ended(newer)),
    );
    let order = Fact::new(FactKind::RealTime, [newer, stale]);
    let proof = holds::token_order_proof(order, stale, newer);
    let found = ProvenFinding::new(&lock.name, sentence, [newer, stale], proof);
    Some(found.into_anomaly("stale-token-accepted"))
}
