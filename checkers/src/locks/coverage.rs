//! Finds what a history left untested about its locks or semaphores.

use rustc_hash::FxHashMap;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::holds::{
    HeldUntil, HoldLimits, HolderStrike, are_locks_hosted, is_loss,
};
use tribunal_results::history::timeline::Disturbances;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{
    Answer, Call, History, Nanos, NodeState, OperationKind, Outcome, RunRecord, Validity, Verdict,
};

use super::late_grants::{GrantKind, find_late_grants};
use super::omissions::{find_bare_renewals, find_missing_tokens};
use crate::findings::explain::{end_time, format_seconds, pluralize};

pub(super) fn add_lock_gaps(verdict: Verdict, record: &RunRecord) -> Verdict {
    add_gaps(verdict, record, GrantKind::Lock)
}

pub(super) fn add_permit_gaps(verdict: Verdict, record: &RunRecord) -> Verdict {
    add_gaps(verdict, record, GrantKind::Permits)
}

fn add_gaps(verdict: Verdict, record: &RunRecord, kind: GrantKind) -> Verdict {
    match verdict.validity {
        Validity::Invalid => return verdict,
        // Late grants may be the reason why there was nothing to judge.
        Validity::Unknown => return verdict.with_gaps(find_late_grants(record, kind)),
        Validity::Valid => {}
    }
    let gaps = [
        find_late_grants(record, kind),
        find_bare_renewals(record),
        find_missing_tokens(&record.history),
        find_short_holds(record),
        find_idle_restarts(&record.history),
        find_losses(record),
        find_open_sessions(&record.history),
        find_undecided_notice(&record.history).or_else(|| find_untested_notice(&record.history)),
        find_unaware_holder(&record.history),
        find_repeated_takeovers(&record.history),
    ];
    gaps.into_iter().flatten().fold(verdict, Verdict::with_gap)
}

/// A gap if clients reported lost locks. A lock that is granted to everyone causes such reports, too,
/// so a run does not pass if neither a fault nor a lease can explain one.
fn find_losses(record: &RunRecord) -> Option<Gap> {
    let calls = record.history.calls();
    // The repetition of a cancelled release may find that the first attempt has worked.
    let reports_loss =
        |call: &Call| is_loss(&call.outcome) && !record.history.usage(call).is_cancelled;
    let count = calls.iter().filter(|call| reports_loss(call)).count();
    if count == 0 {
        return None;
    }
    let (disturbances, grace) = (
        Disturbances::of_sessions(&record.history),
        record.recovery.unwrap_or(Nanos::MAX),
    );
    let mut last_successes = FxHashMap::default();
    let (mut expiries, mut unexplained) = (FxHashMap::default(), None);
    for call in calls {
        let holder = (call.process, call.operation.key());
        if let Outcome::Ok(Answer::Grant(grant)) = &call.outcome {
            expiries.insert(
                holder,
                call.invoked
                    .time
                    .saturating_add(grant.lease_ms.saturating_mul(1_000_000)),
            );
        }
        if call.is_ok() {
            last_successes.insert(holder, call.invoked.time);
        }
        let is_unexplained = reports_loss(call)
            && !disturbances.reaches(
                call.process,
                (
                    last_successes.get(&holder).copied().unwrap_or(0),
                    end_time(call),
                ),
                grace,
            )
            && expiries
                .get(&holder)
                .is_none_or(|expiry| end_time(call) < *expiry);
        unexplained = unexplained.or(is_unexplained.then_some(call));
    }
    let text = format!(
        "{} reported a lost lock, which others may have held meanwhile{}",
        pluralize(count, "call"),
        unexplained.map_or(String::new(), |it| format!(
            "; no fault could reach p{} at {}",
            it.process,
            format_seconds(end_time(it))
        ))
    );
    Some(Gap::new(GapKind::Unchecked, text).required_if(record.is_run && unexplained.is_some()))
}

/// A gap if holds were not judged, because their sessions may have ended before the grant arrived.
fn find_open_sessions(history: &History) -> Option<Gap> {
    use OperationKind::{Acquire, AcquirePermits, TryAcquire};
    if HeldUntil::of(history) != HeldUntil::Session {
        return None;
    }
    let (mut limits, calls) = (HoldLimits::default(), history.calls().iter());
    let grants = calls.filter(|it| {
        it.is_ok() && matches!(it.operation.kind(), Acquire | TryAcquire | AcquirePermits)
    });
    let (mut total, mut open) = (0, 0);
    for grant in grants {
        (total, open) = (
            total + 1,
            open + usize::from(limits.limit(history, grant) <= end_time(grant)),
        );
    }
    let text = format!(
        "{open} of {total} holds were not judged, since their sessions may have ended first"
    );
    (open > 0).then(|| Gap::new(GapKind::Unchecked, text).required_if(2 * open > total))
}

/// A required gap if a client's lock passed to another twice since the last fault. A long `recovery`
/// excuses each of these holds, but a fault ends a session only once.
fn find_repeated_takeovers(history: &History) -> Option<Gap> {
    if HeldUntil::of(history) != HeldUntil::Session {
        return None;
    }
    let disturbances = Disturbances::of_sessions(history);
    let (mut grants, mut latest, mut losses) = (
        FxHashMap::default(),
        FxHashMap::default(),
        FxHashMap::default(),
    );
    let repeated = history.calls().iter().find(|call| {
        let (kind, lock) = (call.operation.kind(), call.operation.key());
        if call.is_ok() && matches!(kind, OperationKind::Acquire | OperationKind::TryAcquire) {
            grants.insert((call.process, lock), call.invoked.time);
            latest.insert(lock, call.process);
        }
        let calm_since = disturbances
            .last_end(call.process, end_time(call))
            .unwrap_or(0);
        kind == OperationKind::Release
            && grants.remove(&(call.process, lock)) >= Some(calm_since)
            && call.is_fail()
            && !history.usage(call).is_cancelled
            && latest.get(&lock) != Some(&call.process)
            && losses.insert(call.process, calm_since) == Some(calm_since)
    })?;
    let text = format!(
        "p{}'s lock passed to another client twice without a fault in between, last at {}",
        repeated.process,
        format_seconds(repeated.invoked.time)
    );
    let remedy = "set `recovery` just above the session's timeout, so that such holds are judged";
    Some(
        Gap::new(GapKind::Hazard, text)
            .with_subject("repeated takeovers")
            .with_remedy(remedy)
            .required(),
    )
}

/// A gap if a holder that was cut off had no way to learn of its loss before its release.
fn find_unaware_holder(history: &History) -> Option<Gap> {
    let faults = history.fault_spans();
    let overlaps = faults
        .iter()
        .filter_map(HolderStrike::of)
        .filter_map(|strike| {
            let taken_at = strike
                .taken_at
                .filter(|_| !strike.is_asked && strike.notice_due.is_some())?;
            let next = history
                .calls()
                .iter()
                .find(|it| it.process == strike.process && it.invoked.time > strike.at)?;
            Some((next.invoked.time.checked_sub(taken_at)?, strike.process))
        });
    let (time, process) = overlaps
        .max()
        .filter(|_| HeldUntil::of(history) == HeldUntil::Session)?;
    let text = format!(
        "p{process} was cut off, and worked on for {} unaware that another client had its lock",
        format_seconds(time)
    );
    let remedy = "if the library can notice a loss, report it in the operation `renew`";
    Some(
        Gap::new(GapKind::Hazard, text)
            .with_subject("unaware holder")
            .with_remedy(remedy),
    )
}

/// A required gap if a holder never gave up a lock that it had lost, and a stall or another fault postponed
/// its deadline beyond its last claim.
fn find_undecided_notice(history: &History) -> Option<Gap> {
    let faults = history.fault_spans();
    let text = faults.iter().filter_map(HolderStrike::of).find_map(|strike| {
        let claimed = strike.find_last_claim(history)?.invoked.time;
        (claimed > strike.notice_due? && !strike.has_noticed(history)).then_some(format!(
            "p{} still claimed lock {} {} after another client had got it, but a stall of this machine or another fault postponed its deadline",
            strike.process, strike.lock, format_seconds(claimed.saturating_sub(strike.taken_at?)),
        ))
    })?;
    let gap = Gap::new(GapKind::Undecided, text).with_subject("unnoticed loss");
    Some(
        gap.with_remedy("repeat the run on an idle machine")
            .required(),
    )
}

/// A gap if locks end with sessions, but no holder had to notice the loss of its lock.
fn find_untested_notice(history: &History) -> Option<Gap> {
    (HeldUntil::of(history) == HeldUntil::Session
        && !HoldLimits::default().has_tested_notice(history))
    .then(|| {
        let gap = Gap::new(
            GapKind::InsufficientEvidence,
            "no running holder had to notice the loss of its lock",
        );
        gap.with_subject("lost lock")
            .with_scenario_remedy("`partition-holder` tests that, if no other fault overlaps it")
    })
}

/// A gap unless the fault `hold` made a client release a lock that had passed to another.
fn find_short_holds(record: &RunRecord) -> Option<Gap> {
    let faults = record.history.fault_spans();
    let holds = faults
        .iter()
        .filter(|fault| fault.fault_type() == FaultType::Hold);
    let proofs = holds.flat_map(|fault| &fault.proof);
    let lease_ms = proofs
        .clone()
        .filter_map(|proof| proof["lease_ms"].as_u64())
        .max()?;
    let is_any = |field: &str| proofs.clone().any(|proof| proof[field] == true);
    if is_any("expired") {
        let text = "no paused client sent its release while another held the lock";
        return (!is_any("released_late")).then(|| Gap::new(GapKind::Unchecked, text));
    }
    let text = format!("no `hold` outlasted the lease of {lease_ms} ms");
    let gap = Gap::new(GapKind::ShortHold, text).with_scenario_remedy(
        "shorten the lease, or set `time` and the `hold` of the nemesis above it",
    );
    // A suite that gives a duration has got what it asked for.
    let is_required = is_any("outlast_lease") && record.floor.faults_of_each > 0;
    Some(if is_required { gap.required() } else { gap })
}

/// A gap if nodes were restarted, but no client held a lock from before a kill until after the restart.
fn find_idle_restarts(history: &History) -> Option<Gap> {
    let (mut kills, mut restarts) = (FxHashMap::default(), Vec::new());
    for (time, event) in history.node_events() {
        if event.state == NodeState::Killed {
            kills.entry(&event.node).or_insert(*time);
        } else if event.state == NodeState::Ready {
            restarts.extend(kills.remove(&event.node).map(|killed| (killed, *time)));
        }
    }
    if restarts.is_empty()
        || are_locks_hosted(history)
        || HeldUntil::of(history) == HeldUntil::NodeExit
    {
        return None;
    }
    let spans_restart = |(from, to): (Nanos, Nanos)| {
        restarts
            .iter()
            .any(|(killed, ready)| from < *killed && *ready < to)
    };
    (!list_hold_times(history).into_iter().any(spans_restart)).then(|| {
        Gap::new(GapKind::Unchecked, "no lock was held across a restart").with_scenario_remedy(
            "keep nodes down for less than the lease and the workload's `hold`",
        )
    })
}

/// The time from each grant to its client's next release, or to the end of its last renewed lease.
fn list_hold_times(history: &History) -> Vec<(Nanos, Nanos)> {
    use OperationKind::{Acquire, AcquirePermits, Release, ReleasePermits, Renew, TryAcquire};
    let (mut open, mut times) = (FxHashMap::default(), Vec::new());
    for call in history.calls() {
        let (holder, time) = ((call.process, call.operation.key()), call.invoked.time);
        match (call.operation.kind(), &call.outcome) {
            (Acquire | TryAcquire | AcquirePermits | Renew, Outcome::Ok(Answer::Grant(grant))) => {
                let expiry = time.saturating_add(grant.lease_ms.saturating_mul(1_000_000));
                let earlier = open.remove(&holder);
                let renewed =
                    earlier.filter(|(_, expiry)| call.operation.kind() == Renew && time < *expiry);
                open.insert(
                    holder,
                    (renewed.map_or(end_time(call), |(from, _)| from), expiry),
                );
                times.extend(earlier.map(|(from, expiry)| (from, expiry.min(time))));
            }
            (Acquire | TryAcquire | AcquirePermits, Outcome::Ok(_)) => {
                open.insert(holder, (end_time(call), Nanos::MAX));
            }
            (Release | ReleasePermits, _) => {
                times.extend(
                    open.remove(&holder)
                        .map(|(from, expiry)| (from, expiry.min(time))),
                );
            }
            _ => {}
        }
    }
    times.extend(open.into_values());
    times
}
