//! Reports what stays unjudged because an answer lacks a lease or a token.

use rustc_hash::FxHashMap;
use tribunal_results::history::holds::HoldLimits;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{
    Answer, Call, History, LockGrant, Nanos, OperationKind, Outcome, RunRecord,
};

use super::holds::LeaseClockDrift;
use crate::findings::explain::{end_time, format_seconds, pluralize};
use crate::history::stream::{CallEvent, moments};

/// The latest hold of a lock with a lease.
struct LeasedHold<'h> {
    grant: &'h Call,
    lease_ms: u64,
    /// When it ends if each renewal without a lease means that of the grant.
    renewed_until: Nanos,
}

fn find_grant(call: &Call) -> Option<&Answer> {
    match (call.operation.kind(), &call.outcome) {
        (OperationKind::Acquire | OperationKind::TryAcquire, Outcome::Ok(answer)) => Some(answer),
        _ => None,
    }
}

/// A gap if renewals of a lease did not state the new one. It is required if the verdict depends on that.
pub(super) fn find_bare_renewals(record: &RunRecord) -> Option<Gap> {
    let (history, clocks) = (&record.history, LeaseClockDrift::new(&record.assume));
    let (mut holds, mut limits) = (
        FxHashMap::<_, LeasedHold<'_>>::default(),
        HoldLimits::default(),
    );
    let (mut count, mut takeover) = (0, None);
    for event in moments(history) {
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let (call, has_returned) = (
            history.calls().get(index)?,
            matches!(event, CallEvent::Returned(_)),
        );
        let (lock, kind) = (call.operation.key(), call.operation.kind());
        if let Some(hold) = holds
            .get_mut(&lock)
            .filter(|it| it.grant.process == call.process)
        {
            if kind == OperationKind::Release {
                holds.remove(&lock);
            } else if kind == OperationKind::Renew
                && has_returned
                && call.outcome == Outcome::Ok(Answer::Done)
            {
                count += 1;
                let end = clocks.earliest_expiry(call.invoked.time, hold.lease_ms);
                hold.renewed_until = end.min(limits.limit(history, hold.grant));
            }
        } else if let Some(&Answer::Grant(LockGrant { lease_ms, .. })) = find_grant(call)
            && has_returned
            && lease_ms != LockGrant::UNLIMITED
            && end_time(call) < clocks.earliest_expiry(call.invoked.time, lease_ms)
        {
            let former = holds.insert(
                lock,
                LeasedHold {
                    grant: call,
                    lease_ms,
                    renewed_until: 0,
                },
            );
            takeover = takeover.or(former
                .filter(|it| end_time(call) < it.renewed_until)
                .map(|it| (it.grant, call)));
        }
    }
    let example = takeover.map_or(String::new(), |(former, grant)| {
        let time = format_seconds(end_time(grant));
        format!(
            "; p{} got the lock of p{} at {time}, within a lease of its renewal",
            grant.process, former.process
        )
    });
    let text = format!(
        "{} stated no lease, and could not be judged{example}",
        pluralize(count, "renewal")
    );
    let remedy = "answer `renew` with `lease_ms`, or give the workload `renews_lease: true`";
    let gap = Gap::new(GapKind::Unchecked, text).with_subject("renewals without a lease");
    (count > 0).then(|| {
        gap.with_remedy(remedy)
            .required_if(record.is_run && takeover.is_some())
    })
}

/// A gap if only some grants had a token.
pub(super) fn find_missing_tokens(history: &History) -> Option<Gap> {
    let grants = history.calls().iter().filter_map(find_grant);
    let total = grants.clone().count();
    let missing = grants
        .filter(|it| !matches!(it, Answer::Grant(grant) if grant.fencing().is_some()))
        .count();
    let text = format!(
        "{missing} of {total} grants had no token, so fencing could not be checked for them"
    );
    (1..total)
        .contains(&missing)
        .then(|| Gap::new(GapKind::Unchecked, text).with_subject("grants without a token"))
}
