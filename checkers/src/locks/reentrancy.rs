//! `reentrancy`: a client that re-enters a lock keeps its token, enters the lock no more often than
//! allowed, and releases it no more often than it entered it.
//!
//! The depth of a client is the number of its acknowledged entries minus its acknowledged releases.
//! An entry with an unknown outcome may not have happened, and after a release with an unknown
//! outcome the client sends nothing more. `mutual-exclusion` checks that a hold lasts until its
//! last release.

use rustc_hash::FxHashMap;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly, Quantity};
use tribunal_results::{Answer, Assumptions, Call, History, Operation, Outcome, Verdict};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::history::stream;
use crate::history::stream::{CallEvent, HistoryFold};
use crate::locks::holds::{
    self, HoldChange, HoldTracker, LeaseClockDrift, LockHolds, ReleaseOutcome,
};

earlier_names!(locks::reentrancy);

define_checker! {
    ReentrancyChecker, "reentrancy";
    about: "a client re-enters its lock with the same token, no more often than allowed, and \
        releases it no more often than it entered it",
    anomalies: &["too-many-entries", "excess-release", "token-changed"],
    blind_to: "entries whose answer was lost; an entry that is forgotten while no other client wants \
        the lock",
    check: |record, _| stream::fold(ReentrancyFold::new(&record.assume), &record.history),
    fold: |assume, _| Box::new(ReentrancyFold::new(assume)),
}

struct ReentrancyFold {
    book: HoldTracker,
    allowed: u64,
    /// Times a held lock was entered.
    again: usize,
    deepest: u64,
    /// The latest hold of each client, by lock.
    last: FxHashMap<(usize, u64), usize>,
    found: Vec<ReentrancyFinding>,
}

struct ReentrancyFinding {
    lock: usize,
    /// The call whose answer contradicts the others.
    call: usize,
    /// The grant that the client's hold began with.
    grant: usize,
    why: ReentrancyViolation,
}

#[derive(Clone, Copy)]
enum ReentrancyViolation {
    /// The client was in the lock this many times at once.
    Deep(u64),
    /// The client released the lock more often than it had entered it.
    Excess,
    /// It was held with this token.
    Changed(u64),
}

impl ReentrancyFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            book: HoldTracker::new(assume),
            allowed: assume.entries.map_or(u64::MAX, u64::from),
            again: 0,
            deepest: 0,
            last: FxHashMap::default(),
            found: Vec::new(),
        }
    }

    /// The contradiction between this answer and earlier ones, with the grant in question.
    fn judge(
        &mut self,
        id: usize,
        call: &Call,
        change: HoldChange,
    ) -> Option<(usize, ReentrancyViolation)> {
        let lock = self.book.locks.get(id)?;
        let at = match change {
            HoldChange::Began(at) | HoldChange::Kept { hold: at, .. } => at,
            HoldChange::Answered(ReleaseOutcome::Excess) => {
                let known = lock.latest(call)?;
                return Some((lock.holds.get(known)?.grant, ReentrancyViolation::Excess));
            }
            _ => return None,
        };
        let hold = lock.holds.get(at)?;
        let (Operation::Acquire { .. } | Operation::TryAcquire { .. }) = call.operation else {
            return None;
        };
        let token = hold.token?;
        let depth = lock.depth(hold.process, token);
        self.again += usize::from(depth > 1);
        self.deepest = self.deepest.max(depth);
        let before = self.last.insert((id, call.process), at);
        if depth.checked_sub(1) == Some(self.allowed) {
            return Some((hold.grant, ReentrancyViolation::Deep(depth)));
        }
        let held = lock.holds.get(before.filter(|before| *before != at)?)?;
        let again = matches!(call.operation, Operation::Acquire { ticket: None, .. });
        let before = held.token?;
        let changed = again && before != token && holds::ended(call) < held.until();
        changed.then_some((held.grant, ReentrancyViolation::Changed(before)))
    }
}

impl HistoryFold for ReentrancyFold {
    fn step(&mut self, history: &History, moment: CallEvent) {
        let Some((lock, Some(change))) = self.book.step(history, moment) else {
            return;
        };
        let (CallEvent::Called(place) | CallEvent::Returned(place)) = moment;
        let Some(call) = holds::call(history, place) else {
            return;
        };
        if let Some((grant, why)) = self.judge(lock, call, change) {
            self.found.push(ReentrancyFinding {
                lock,
                call: place,
                grant,
                why,
            });
        }
    }

    fn contradicted(&self) -> bool {
        !self.found.is_empty()
    }

    fn verdict(&self, history: &History) -> Verdict {
        let verdict = if !self.found.is_empty() {
            let tell = |found: &ReentrancyFinding| {
                let lock = self.book.locks.get(found.lock)?;
                tell(history, lock, self.book.clocks, found, self.allowed)
            };
            let anomalies = holds::told(self.found.iter(), tell);
            Verdict::proven(NAME, anomalies, self.found.len() as u64)
        } else if self.again == 0 {
            let text = "no client re-entered a lock that it held";
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let text = format!(
                "held locks were re-entered {} times, with a depth of at most {}",
                self.again, self.deepest
            );
            Verdict::valid(NAME, text)
        };
        verdict
            .figure("entries-again", self.again)
            .figure("depth-max", self.deepest)
    }
}

fn tell(
    history: &History,
    lock: &LockHolds,
    clocks: LeaseClockDrift,
    found: &ReentrancyFinding,
    allowed: u64,
) -> Option<ProvenAnomaly> {
    let call = holds::call(history, found.call)?;
    let grant = holds::call(history, found.grant)?;
    let (who, name) = (call.process, &lock.name);
    let when = explain::seconds(explain::ended(call));
    let sentence = match found.why {
        ReentrancyViolation::Deep(depth) => {
            format!("p{who} had entered lock {name} {depth} times at once at {when}")
        }
        ReentrancyViolation::Excess => {
            format!("p{who} released lock {name} more often than it had entered it, at {when}")
        }
        ReentrancyViolation::Changed(token) => format!(
            "p{who} re-entered lock {name} at {when} and got another token than {token}, with \
             which it held the lock"
        ),
    };
    let (anomaly, between, proof) = match found.why {
        ReentrancyViolation::Deep(depth) => {
            let limits = (None, Some(allowed.into()));
            let proof = Proof::beyond(call, Quantity::Entries, depth.into(), limits);
            let entries: Vec<&Call> = answered(history, grant, call, true).collect();
            let proof = proof.map(|proof| proof.with(entries.iter().copied()));
            ("too-many-entries", entries, proof)
        }
        ReentrancyViolation::Excess => {
            let releases: Vec<&Call> = answered(history, grant, call, false).collect();
            (
                "excess-release",
                releases,
                holds::excess_proof(history, call),
            )
        }
        ReentrancyViolation::Changed(_) => {
            let held = lock.holds.iter().find(|hold| hold.grant == found.grant)?;
            let end = holds::ended(call);
            let kept = held.kept(history, clocks, end, end.0);
            let proof = Proof::differ([grant, call]).with(kept.iter().copied());
            ("token-changed", kept, Some(proof))
        }
    };
    let mut calls: Vec<&Call> = [grant].into_iter().chain(between).chain([call]).collect();
    calls.sort_by_key(|call| call.invoked.index);
    calls.dedup_by_key(|call| call.invoked.index);
    Some(ProvenFinding::new(name, sentence, calls, proof).into_anomaly(anomaly))
}

/// The client's acknowledged entries under a token before a call, or its acknowledged releases.
fn answered<'h>(
    history: &'h History,
    grant: &'h Call,
    last: &'h Call,
    entries: bool,
) -> impl Iterator<Item = &'h Call> {
    let token = match &grant.outcome {
        Outcome::Ok(Answer::Grant(grant)) => Some(grant.token),
        _ => None,
    };
    let counts = move |call: &&Call| match (&call.operation, &call.outcome) {
        (Operation::Release { token: given, .. }, Outcome::Ok(_)) => {
            !entries && Some(*given) == token
        }
        (
            Operation::Acquire { .. } | Operation::TryAcquire { .. },
            Outcome::Ok(Answer::Grant(grant)),
        ) => entries && Some(grant.token) == token,
        _ => false,
    };
    let until = move |call: &&Call| holds::invoked(call) < holds::invoked(last);
    let mine =
        |call: &&Call| call.process == last.process && call.operation.key() == last.operation.key();
    let calls = history.calls().iter().take_while(until);
    calls.filter(mine).filter(counts)
}
