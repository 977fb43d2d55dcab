//! `reentrancy`: a client that re-enters a lock keeps its token, enters the lock no more often than
//! allowed, and releases it no more often than it entered it.
//!
//! A client's depth is the number of its acknowledged entries minus its acknowledged releases. An
//! indeterminate entry may not have happened, and after an indeterminate release the client sends
//! nothing more. `mutual-exclusion` checks that a hold lasts until its last release.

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

define_checker! {
    ReentrancyChecker, "reentrancy";
    about: "a client re-enters its lock with the same token, no more often than allowed, and \
        releases it no more often than it entered it",
    anomalies: &["too-many-entries", "excess-release", "token-changed"],
    blind_to: "re-entries whose response was lost; a system that loses count of a re-entry, as \
               long as no other client requests the lock",
    check: |record, _| stream::fold(ReentrancyFold::new(&record.assume), &record.history),
    fold: |assume, _| Box::new(ReentrancyFold::new(assume)),
}

struct ReentrancyFold {
    tracker: HoldTracker,
    allowed: u64,
    /// The number of re-entries into a held lock.
    reentries: usize,
    max_depth: u64,
    /// The latest hold, by lock and client.
    last: FxHashMap<(usize, u64), usize>,
    findings: Vec<ReentrancyFinding>,
}

struct ReentrancyFinding {
    lock: usize,
    /// The call whose answer contradicts the others.
    call: usize,
    /// The grant that the client's hold began with.
    grant: usize,
    violation: ReentrancyViolation,
}

#[derive(Clone, Copy)]
enum ReentrancyViolation {
    /// The client reached this re-entry depth, which exceeds the limit.
    TooDeep(u64),
    /// The client released the lock more often than it had entered it.
    Excess,
    /// The client already held the lock with this other token.
    TokenChanged(u64),
}

impl ReentrancyFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            tracker: HoldTracker::new(assume),
            allowed: assume.entries.map_or(u64::MAX, u64::from),
            reentries: 0,
            max_depth: 0,
            last: FxHashMap::default(),
            findings: Vec::new(),
        }
    }

    /// Checks the answer to `call` against the client's earlier answers for the same lock. If they
    /// conflict, returns the index of the grant that began the hold, and the violation.
    fn check_hold_change(
        &mut self,
        lock_index: usize,
        call: &Call,
        change: HoldChange,
    ) -> Option<(usize, ReentrancyViolation)> {
        let lock = self.tracker.locks.get(lock_index)?;
        let at = match change {
            HoldChange::Began(at) | HoldChange::Extended { hold: at, .. } => at,
            HoldChange::ReleaseCompleted(ReleaseOutcome::Excess) => {
                let known = lock.latest_hold(call)?;
                return Some((lock.holds.get(known)?.grant, ReentrancyViolation::Excess));
            }
            _ => return None,
        };
        let hold = lock.holds.get(at)?;
        let (Operation::Acquire { .. } | Operation::TryAcquire { .. }) = call.operation else {
            return None;
        };
        let token = hold.token?;
        let depth = lock.reentry_depth(hold.process, token);
        self.reentries += usize::from(depth > 1);
        self.max_depth = self.max_depth.max(depth);
        let before = self.last.insert((lock_index, call.process), at);
        // Report only the entry that first exceeds the limit.
        if depth.checked_sub(1) == Some(self.allowed) {
            return Some((hold.grant, ReentrancyViolation::TooDeep(depth)));
        }
        let held = lock.holds.get(before.filter(|before| *before != at)?)?;
        let is_reentry = matches!(call.operation, Operation::Acquire { ticket: None, .. });
        let before = held.token?;
        let changed =
            is_reentry && before != token && holds::completion_point(call) < held.certain_until();
        changed.then_some((held.grant, ReentrancyViolation::TokenChanged(before)))
    }
}

impl HistoryFold for ReentrancyFold {
    fn step(&mut self, history: &History, event: CallEvent) {
        let Some((lock, Some(change))) = self.tracker.apply_event(history, event) else {
            return;
        };
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let Some(call) = holds::call_by_index(history, index) else {
            return;
        };
        if let Some((grant, violation)) = self.check_hold_change(lock, call, change) {
            self.findings.push(ReentrancyFinding {
                lock,
                call: index,
                grant,
                violation,
            });
        }
    }

    fn contradicted(&self) -> bool {
        !self.findings.is_empty()
    }

    fn verdict(&self, history: &History) -> Verdict {
        let verdict = if !self.findings.is_empty() {
            let describe_finding = |finding: &ReentrancyFinding| {
                let lock = self.tracker.locks.get(finding.lock)?;
                describe_finding(history, lock, self.tracker.clocks, finding, self.allowed)
            };
            let anomalies = holds::describe_listed_findings(self.findings.iter(), describe_finding);
            Verdict::proven(NAME, anomalies, self.findings.len() as u64)
        } else if self.reentries == 0 {
            let text = "no client re-entered a lock that it held";
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let text = format!(
                "held locks were re-entered {reentries} times, with a depth of at most {max_depth}",
                reentries = self.reentries,
                max_depth = self.max_depth,
            );
            Verdict::valid(NAME, text)
        };
        verdict
            .figure("entries-again", self.reentries)
            .figure("depth-max", self.max_depth)
    }
}

fn describe_finding(
    history: &History,
    lock: &LockHolds,
    clocks: LeaseClockDrift,
    finding: &ReentrancyFinding,
    max_depth: u64,
) -> Option<ProvenAnomaly> {
    let call = holds::call_by_index(history, finding.call)?;
    let grant = holds::call_by_index(history, finding.grant)?;
    let (process, name) = (call.process, &lock.name);
    let time = explain::format_seconds(explain::end_time(call));
    let sentence = match finding.violation {
        ReentrancyViolation::TooDeep(depth) => {
            format!("p{process} held lock {name} with a re-entry depth of {depth} at {time}")
        }
        ReentrancyViolation::Excess => {
            format!("p{process} released lock {name} more often than it had entered it, at {time}")
        }
        ReentrancyViolation::TokenChanged(token) => format!(
            "p{process} re-entered lock {name} at {time} and did not get token {token}, with \
             which it held the lock"
        ),
    };
    let (anomaly, between, proof) = match finding.violation {
        ReentrancyViolation::TooDeep(depth) => {
            let limits = (None, Some(max_depth.into()));
            let proof = Proof::beyond(call, Quantity::Entries, depth.into(), limits);
            let entries: Vec<&Call> = acknowledged_calls(history, grant, call, true).collect();
            let proof = proof.map(|proof| proof.with(entries.iter().copied()));
            ("too-many-entries", entries, proof)
        }
        ReentrancyViolation::Excess => {
            let releases: Vec<&Call> = acknowledged_calls(history, grant, call, false).collect();
            (
                "excess-release",
                releases,
                holds::excess_release_proof(history, call),
            )
        }
        ReentrancyViolation::TokenChanged(_) => {
            let held = lock.holds.iter().find(|hold| hold.grant == finding.grant)?;
            let end = holds::completion_point(call);
            let support = held.supporting_calls(history, clocks, end, end.0);
            let proof = Proof::differ([grant, call]).with(support.iter().copied());
            ("token-changed", support, Some(proof))
        }
    };
    let mut calls: Vec<&Call> = [grant].into_iter().chain(between).chain([call]).collect();
    calls.sort_by_key(|call| call.invoked.index);
    calls.dedup_by_key(|call| call.invoked.index);
    Some(ProvenFinding::new(name, sentence, calls, proof).into_anomaly(anomaly))
}

/// The acknowledged calls that the client of `grant` made with the same token before the call
/// `last`. Returns its acquisitions if `wants_entries` is set, and its releases otherwise.
fn acknowledged_calls<'h>(
    history: &'h History,
    grant: &'h Call,
    last: &'h Call,
    wants_entries: bool,
) -> impl Iterator<Item = &'h Call> {
    let token = match &grant.outcome {
        Outcome::Ok(Answer::Grant(grant)) => Some(grant.token),
        _ => None,
    };
    let counts = move |call: &&Call| match (&call.operation, &call.outcome) {
        (
            Operation::Release {
                token: released, ..
            },
            Outcome::Ok(_),
        ) => !wants_entries && Some(*released) == token,
        (
            Operation::Acquire { .. } | Operation::TryAcquire { .. },
            Outcome::Ok(Answer::Grant(grant)),
        ) => wants_entries && Some(grant.token) == token,
        _ => false,
    };
    let until = move |call: &&Call| holds::invocation_point(call) < holds::invocation_point(last);
    let mine =
        |call: &&Call| call.process == last.process && call.operation.key() == last.operation.key();
    let calls = history.calls().iter().take_while(until);
    calls.filter(mine).filter(counts)
}
