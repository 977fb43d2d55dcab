//! Adds to an anomaly of a lock or semaphore the release that may have ended somebody else's hold.
//!
//! The proof does not need this call, and the system may have ignored it. So it is added after the
//! verification, and stays out of the anomaly's sentence.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::{
    Anomaly, Answer, Call, History, LockGrant, Nanos, Operation, Outcome, Verdict,
};

use crate::findings::explain::{describe_ack, describe_invoke, end_time, format_seconds};

/// The anomalies that follow if a hold ends without its holder's knowledge.
const ANOMALIES: [&str; 3] = ["double-hold", "over-grant", "lease-cut-short"];

/// What a client was told about its hold under one token.
#[derive(Default)]
struct KnownHold {
    entries: u64,
    expiry: Option<Nanos>,
}

pub(super) fn add_late_releases(history: &History, mut verdict: Verdict) -> Verdict {
    for anomaly in &mut verdict.anomalies {
        if !ANOMALIES.contains(&anomaly.name.as_str()) {
            continue;
        }
        let Some(window) = find_window(history, anomaly) else {
            continue;
        };
        let Some((release, reason)) = find_late_release(history, anomaly, window) else {
            continue;
        };
        let event = if release.is_ok() {
            describe_ack(release)
        } else {
            format!("{} and got no definite answer", describe_invoke(release))
        };
        let fact = format!("{event}; {reason}, so this may have ended another hold.");
        anomaly.edit_explanation(|facts| facts.insert(0, fact));
        // Reports find the curve of held permits by the call that completes last.
        if anomaly.name != "over-grant" || end_time(release) < window.1 {
            anomaly.calls.push(release.event());
            anomaly.calls.sort_unstable();
            let (from, to) = anomaly.span;
            // Without timestamps, the span counts events.
            if from == window.0 {
                anomaly.span = (from.min(release.invoked.time), to.max(end_time(release)));
            }
        }
    }
    verdict
}

/// The time from the request of the anomaly's first grant to the answer that contradicts it.
fn find_window(history: &History, anomaly: &Anomaly) -> Option<(Nanos, Nanos)> {
    let calls = anomaly.calls.iter().filter_map(|&at| history.call_at(at));
    // The renewals and re-entries in a double hold may come after the second grant.
    let mut holders = FxHashSet::default();
    calls
        .filter(|call| anomaly.name != "double-hold" || holders.insert(holder_of(call)))
        .map(|call| (call.invoked.time, end_time(call)))
        .reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
}

/// The last release in the window by a client without a valid hold, and why it had none.
fn find_late_release<'h>(
    history: &'h History,
    anomaly: &Anomaly,
    (from, to): (Nanos, Nanos),
) -> Option<(&'h Call, String)> {
    let mut holds: FxHashMap<_, KnownHold> = FxHashMap::default();
    let mut last = None;
    let calls = history
        .calls()
        .iter()
        .take_while(|call| call.invoked.time < to);
    for call in calls.filter(|call| !call.is_fail() && call.operation.key() == anomaly.key.as_ref())
    {
        let hold = holds.entry(holder_of(call)).or_default();
        let is_held = match call.operation {
            Operation::Acquire { .. }
            | Operation::TryAcquire { .. }
            | Operation::AcquirePermits { .. } => {
                hold.entries += 1;
                hold.expiry = hold.expiry.max(Some(lease_end(call)));
                continue;
            }
            Operation::Renew { .. } => {
                hold.expiry = hold.expiry.max(Some(lease_end(call)));
                continue;
            }
            Operation::Release { .. } => hold.entries > 0,
            // Permits need not have an owner.
            Operation::ReleasePermits { .. } => true,
            _ => continue,
        };
        hold.entries = hold.entries.saturating_sub(1);
        if end_time(call) <= from || anomaly.calls.contains(&call.event()) {
            continue;
        }
        // A release that was sent in time may still arrive late, so its end counts.
        if !is_held {
            last = Some((call, "the client had no such hold".to_owned()));
        } else if let Some(expiry) = hold.expiry.filter(|expiry| *expiry < end_time(call)) {
            last = Some((
                call,
                format!("its lease had expired by {}", format_seconds(expiry)),
            ));
        }
    }
    last
}

/// The client of a call, and the token that it presented or received.
const fn holder_of(call: &Call) -> (u64, u64) {
    let token = match (&call.operation, &call.outcome) {
        (
            Operation::Release { token, .. }
            | Operation::Renew { token, .. }
            | Operation::ReleasePermits {
                token: Some(token), ..
            },
            _,
        ) => *token,
        (_, Outcome::Ok(Answer::Grant(grant))) => grant.token,
        _ => LockGrant::NO_TOKEN,
    };
    (call.process, token)
}

fn lease_end(call: &Call) -> Nanos {
    match &call.outcome {
        Outcome::Ok(Answer::Grant(grant)) => {
            end_time(call).saturating_add(grant.lease_ms.saturating_mul(1_000_000))
        }
        _ => Nanos::MAX,
    }
}
