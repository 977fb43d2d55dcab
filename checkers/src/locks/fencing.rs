//! `fencing`: each grant of a lock has a larger token than the previous one, and the guarded
//! resource refuses stale tokens.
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

define_checker! {
    FencingChecker, "fencing";
    about: "fencing tokens increase with each grant, and the guarded resource refuses a token \
            that is older than one it has accepted (Lampson; Kleppmann 2016)",
    anomalies: &["token-not-monotonic", "stale-token-accepted"],
    blind_to: "the order of overlapping grants, and of overlapping writes; grants that no client received",
    check: |record, _| stream::fold(FencingFold::new(&record.assume), &record.history),
    fold: |assume, _| Box::new(FencingFold::new(assume)),
}

struct FencingFold {
    tracker: HoldTracker,
    locks: Vec<LockTokens>,
    findings: Vec<FencingFinding>,
    writes: usize,
}

/// The tokens of one lock seen so far.
#[derive(Default)]
struct LockTokens {
    /// For each token, the index of the first hold that had it, regardless of client.
    first: TokenMap<usize>,
    /// The running maximum of the tokens: entry `i` is the index of the hold with the largest token
    /// among the holds `0..=i`.
    largest: Vec<usize>,
    past: EndedHolds,
    /// Suspected violations. Maps a hold to an earlier, ended hold with a larger token. It is not
    /// yet a violation, because the later hold's lease may have expired before its grant arrived.
    /// It becomes one if a renewal later proves that the client did hold the lock.
    unconfirmed: FxHashMap<usize, usize>,
    /// The token and the call index of the acknowledged write with the largest token.
    written: Option<(u64, usize)>,
    /// Maps each client whose pending write has an outdated token to the acknowledged write that
    /// outdated it. That is the value of `written` at the time when the pending write was invoked.
    open: FxHashMap<u64, (u64, usize)>,
}

struct FencingFinding {
    lock: usize,
    violation: FencingViolation,
}

enum FencingViolation {
    Reused {
        earlier: usize,
        later: usize,
    },
    /// The later hold was requested after the earlier was granted.
    RequestedLater {
        earlier: usize,
        later: usize,
    },
    /// The later hold began after the earlier ended.
    HeldLater {
        earlier: usize,
        later: usize,
    },
    /// A write was accepted after one with a larger token.
    StaleWriteAccepted {
        newer: usize,
        stale: usize,
    },
}

/// Readers may share a token, so only those of exclusive holds must increase.
fn ordered_token(hold: &LockHold) -> Option<u64> {
    hold.token.filter(|_| !hold.is_shared)
}

impl LockTokens {
    fn on_hold_change(
        &mut self,
        lock: &LockHolds,
        change: HoldChange,
        now: HistoryPoint,
        violations: &mut Vec<FencingViolation>,
    ) {
        let past = self
            .past
            .highest_ranked_at(lock, now, ordered_token)
            .map(|(_, hold)| hold);
        self.past.apply_change(lock, change, now);
        match change {
            HoldChange::Began(at) => self.check_new_hold(lock, at, past, violations),
            HoldChange::Extended { hold: at, .. } => {
                let certain = lock.holds.get(at).is_some_and(LockHold::is_certain);
                if let Some(earlier) = certain.then(|| self.unconfirmed.remove(&at)).flatten() {
                    violations.push(FencingViolation::HeldLater { earlier, later: at });
                }
            }
            _ => {}
        }
    }

    fn check_new_hold(
        &mut self,
        lock: &LockHolds,
        hold_index: usize,
        largest_ended_hold: Option<usize>,
        violations: &mut Vec<FencingViolation>,
    ) {
        let Some(hold) = lock.holds.get(hold_index) else {
            return;
        };
        // `None` compares as less than every token.
        let token = |hold_index: usize| lock.holds.get(hold_index).and_then(ordered_token);
        let Some(own) = ordered_token(hold) else {
            self.largest
                .push(self.largest.last().copied().unwrap_or(hold_index));
            return;
        };
        let smaller = |earlier: &usize| Some(own) < token(*earlier);
        // Holds are sorted by completion, so those granted before the request form a prefix.
        let answered = hold.requested.and_then(|requested| {
            let count = lock.holds.partition_point(|other| other.from.1 < requested);
            self.largest.get(count.checked_sub(1)?).copied()
        });
        let largest = self.largest.last().copied();
        let larger = largest.filter(|largest| token(*largest) >= Some(own));
        self.largest.push(larger.unwrap_or(hold_index));
        let (earlier, is_first) = self.first.get_or_insert_default((0, own));
        if is_first {
            *earlier = hold_index;
        }
        let earlier = *earlier;
        // A re-entry may return the same token to the same client. The token counts as reused only
        // if another client gets it, or if the client had definitely released the lock.
        let is_new_grant = |earlier: &LockHold| earlier.process != hold.process || earlier.released;
        if earlier != hold_index && lock.holds.get(earlier).is_some_and(is_new_grant) {
            violations.push(FencingViolation::Reused {
                earlier,
                later: hold_index,
            });
        }
        if let Some(earlier) = answered.filter(smaller) {
            violations.push(FencingViolation::RequestedLater {
                earlier,
                later: hold_index,
            });
        } else if let Some(earlier) = largest_ended_hold.filter(smaller) {
            if hold.is_certain() {
                violations.push(FencingViolation::HeldLater {
                    earlier,
                    later: hold_index,
                });
            } else {
                // The lease may have expired before the grant arrived, so the client is not known
                // to have held the lock. A late answer to a renewal may still prove that it did.
                self.unconfirmed.insert(hold_index, earlier);
            }
        }
    }

    fn check_guarded_write(
        &mut self,
        call: &Call,
        token: u64,
        event: CallEvent,
    ) -> Option<FencingViolation> {
        match event {
            CallEvent::Called(_) => {
                // The resource must reject this write only if a write with a larger token was
                // acknowledged before this one was invoked.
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
                newer.map(|(_, newer)| FencingViolation::StaleWriteAccepted { newer, stale })
            }
        }
    }
}

impl FencingFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            tracker: HoldTracker::new(assume),
            locks: Vec::new(),
            findings: Vec::new(),
            writes: 0,
        }
    }
}

impl HistoryFold for FencingFold {
    fn step(&mut self, history: &History, event: CallEvent) {
        let Some((id, change)) = self.tracker.apply_event(history, event) else {
            return;
        };
        self.locks
            .resize_with(self.tracker.locks.len(), LockTokens::default);
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let (Some(lock), Some(tokens), Some(call)) = (
            self.tracker.locks.get(id),
            self.locks.get_mut(id),
            holds::call_by_index(history, index),
        ) else {
            return;
        };
        let mut violations = Vec::new();
        if let Some(change) = change {
            tokens.on_hold_change(
                lock,
                change,
                holds::event_point(call, event),
                &mut violations,
            );
        } else if let Operation::GuardedWrite { token, .. } = call.operation {
            violations.extend(tokens.check_guarded_write(call, token, event));
            let accepted = matches!(event, CallEvent::Returned(_)) && call.is_ok();
            self.writes += usize::from(accepted);
        }
        let violations = violations.into_iter().map(|violation| FencingFinding {
            lock: id,
            violation,
        });
        self.findings.extend(violations);
    }

    fn contradicted(&self) -> bool {
        !self.findings.is_empty()
    }

    fn verdict(&self, history: &History) -> Verdict {
        let locks = &self.tracker.locks;
        let holds: usize = locks.iter().map(|lock| lock.holds.len()).sum();
        let fenced = |lock: &LockHolds| {
            let tokens = lock.holds.iter().filter(|hold| hold.token.is_some());
            tokens.count()
        };
        let granted: usize = locks.iter().map(fenced).sum();
        // The number of holds of a lock whose token can be compared with an earlier one: all holds
        // with a token, except the first.
        let followed = |lock: &LockHolds| fenced(lock).saturating_sub(1);
        let compared: usize = locks.iter().map(followed).sum();
        let tokenless = holds - granted;
        let verdict = if !self.findings.is_empty() {
            let describe_finding = |finding: &FencingFinding| {
                describe_finding(
                    history,
                    locks.get(finding.lock)?,
                    self.tracker.clocks,
                    &finding.violation,
                )
            };
            let anomalies = holds::describe_listed_findings(self.findings.iter(), describe_finding);
            Verdict::proven(NAME, anomalies, self.findings.len() as u64)
        } else if tokenless > 0 && compared == 0 {
            let text = format!(
                "{holds} without a fencing token: there were no tokens to compare, and without \
                 them a client that is paused beyond its lease can still write to the resource",
                holds = explain::pluralize(tokenless, "hold"),
            );
            Verdict::unknown(NAME, "vacuous", text)
        } else if compared == 0 {
            let text = format!(
                "{holds}, but no two tokens of one lock to compare",
                holds = explain::pluralize(granted, "hold"),
            );
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let holds = explain::pluralize(granted, "hold");
            let writes = explain::pluralize(self.writes, "accepted guarded write");
            let mut text = format!("fencing tokens increase across {holds} and {writes}");
            if tokenless > 0 {
                text.push_str(&format!(
                    "; {} had no token",
                    explain::pluralize(tokenless, "hold")
                ));
            }
            Verdict::valid(NAME, text)
        };
        verdict
            .figure("holds", granted)
            .figure("guarded-writes", self.writes)
    }
}

fn describe_finding(
    history: &History,
    lock: &LockHolds,
    clocks: LeaseClockDrift,
    violation: &FencingViolation,
) -> Option<ProvenAnomaly> {
    let (earlier, later, is_requested_later) = match *violation {
        FencingViolation::Reused { earlier, later } => {
            return describe_reused_token(history, lock, earlier, later);
        }
        FencingViolation::StaleWriteAccepted { newer, stale } => {
            let (newer, stale) = (
                holds::call_by_index(history, newer)?,
                holds::call_by_index(history, stale)?,
            );
            return describe_stale_token(lock, newer, stale);
        }
        FencingViolation::RequestedLater { earlier, later } => (earlier, later, true),
        FencingViolation::HeldLater { earlier, later } => (earlier, later, false),
    };
    let (earlier, later) = (lock.holds.get(earlier)?, lock.holds.get(later)?);
    let sentence = format!(
        "lock {name} was granted to p{later_client} with token {later_token} at {later_time}, \
         after p{earlier_client} had been granted token {earlier_token} at {earlier_time}",
        name = lock.name,
        later_client = later.process,
        later_token = later.token?,
        later_time = explain::format_seconds(later.from.0),
        earlier_client = earlier.process,
        earlier_token = earlier.token?,
        earlier_time = explain::format_seconds(earlier.from.0),
    );
    let first = holds::call_by_index(history, earlier.grant)?;
    let second = holds::call_by_index(history, later.grant)?;
    let order = match is_requested_later {
        true => Fact::new(FactKind::RealTime, [first, second]),
        false => {
            let support = later.supporting_calls(history, clocks, later.from, later.from.0);
            Fact::new(FactKind::Granted, [first, second]).with(support)
        }
    };
    let proof = holds::token_order_proof(order, second, first);
    token_anomaly(history, lock, sentence, [earlier, later], proof)
}

/// Describes a token that was granted twice: to two clients, or to one that had released it.
fn describe_reused_token(
    history: &History,
    lock: &LockHolds,
    earlier: usize,
    later: usize,
) -> Option<ProvenAnomaly> {
    let (first, second) = (lock.holds.get(earlier)?, lock.holds.get(later)?);
    let sentence = format!(
        "token {token} of lock {name} was granted twice: to p{first_client} at {first_time} and to \
         p{second_client} at {second_time}",
        token = second.token?,
        name = lock.name,
        first_client = first.process,
        first_time = explain::format_seconds(first.from.0),
        second_client = second.process,
        second_time = explain::format_seconds(second.from.0),
    );
    let grants = [first, second].map(|hold| holds::call_by_index(history, hold.grant));
    let repeated = Fact::new(FactKind::Repeated, grants.into_iter().flatten());
    let proof = Proof::impossible(repeated);
    token_anomaly(history, lock, sentence, [first, second], proof)
}

/// Builds the anomaly for two holds with wrong fencing tokens. Its calls include the request of the
/// later hold, if there is one, because the later grant cannot have preceded that request.
fn token_anomaly(
    history: &History,
    lock: &LockHolds,
    sentence: String,
    [earlier, later]: [&LockHold; 2],
    proof: Proof,
) -> Option<ProvenAnomaly> {
    let places = [Some(earlier.grant), Some(later.grant), later.request];
    let calls = places.into_iter().flatten();
    let calls = calls.filter_map(|at| holds::call_by_index(history, at));
    let rests_on = proof.facts.iter().flat_map(|fact| &fact.calls);
    let rests_on = rests_on.filter_map(|event| history.call_at(*event));
    let calls: Vec<&Call> = calls.chain(rests_on).collect();
    let finding = ProvenFinding::new(&lock.name, sentence, calls, proof);
    Some(finding.into_anomaly("token-not-monotonic"))
}

fn describe_stale_token(lock: &LockHolds, newer: &Call, stale: &Call) -> Option<ProvenAnomaly> {
    let token = |call: &Call| match call.operation {
        Operation::GuardedWrite { token, .. } => Some(token),
        _ => None,
    };
    let sentence = format!(
        "{resource} accepted p{stale_client}'s guarded write with token {stale_token} at \
         {stale_time}{at_node}, although p{newer_client}'s write with the larger token \
         {newer_token} was accepted at {newer_time}",
        resource = lock.name,
        stale_client = stale.process,
        stale_token = token(stale)?,
        stale_time = explain::format_seconds(explain::end_time(stale)),
        at_node = explain::node_suffix(stale),
        newer_client = newer.process,
        newer_token = token(newer)?,
        newer_time = explain::format_seconds(explain::end_time(newer)),
    );
    let order = Fact::new(FactKind::RealTime, [newer, stale]);
    let proof = holds::token_order_proof(order, stale, newer);
    let finding = ProvenFinding::new(&lock.name, sentence, [newer, stale], proof);
    Some(finding.into_anomaly("stale-token-accepted"))
}
