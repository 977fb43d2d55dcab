//! Counts the grants and renewals that arrived after their lease may have ended.
//!
//! A lease may begin with the invocation, so such an answer proves no hold, and the checkers leave
//! it out. Even an overlap is no violation: the first lease may have ended while its answer was
//! under way. But that takes a long delay, so a run does not pass if no fault explains one.

use rustc_hash::FxHashMap;
use tribunal_results::history::timeline::Disturbances;
use tribunal_results::history::times::GRANT_DELAY_MIN;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Call, Nanos, Operation, OperationKind, RunRecord, Scalar};

use super::holds::{LeaseClockDrift, call_by_index, token_and_lease};
use crate::findings::explain::{end_time, format_seconds, pluralize};
use crate::history::stream::{CallEvent, moments};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GrantKind {
    Lock,
    Permits,
}

/// A client's latest lease of one lock or semaphore.
struct Lease {
    token: Option<u64>,
    earliest_end: Nanos,
    /// Its late answers. A timely renewal proves the hold, which is then judged from its start.
    late_answers: usize,
    is_shared: bool,
}

/// A hold as its client sees it.
struct ApparentHold<'a> {
    call: &'a Call,
    permits: u64,
    until: Nanos,
    is_late: bool,
    is_shared: bool,
}

struct LateGrants<'a> {
    record: &'a RunRecord,
    clocks: LeaseClockDrift,
    disturbances: Disturbances,
    limit: u64,
    leases: FxHashMap<(&'a Scalar, u64), Lease>,
    holds: FxHashMap<&'a Scalar, Vec<ApparentHold<'a>>>,
    count: usize,
    overlaps: usize,
    first_overlap: Option<(&'a Scalar, Nanos)>,
    has_unexplained_overlap: bool,
}

pub(super) fn find_late_grants(record: &RunRecord, kind: GrantKind) -> Option<Gap> {
    use OperationKind::{Acquire, AcquirePermits, Release, ReleasePermits, Renew, TryAcquire};
    let (history, clocks) = (&record.history, LeaseClockDrift::new(&record.assume));
    let is_late = |call: &Call| {
        token_and_lease(call)
            .is_some_and(|(_, ms)| clocks.earliest_expiry(call.invoked.time, ms) <= end_time(call))
    };
    if !history.calls().iter().any(is_late) {
        return None;
    }
    let mut late = LateGrants {
        record,
        clocks,
        disturbances: Disturbances::of(history),
        limit: match kind {
            GrantKind::Lock => 1,
            GrantKind::Permits => record.assume.permits.into(),
        },
        leases: FxHashMap::default(),
        holds: FxHashMap::default(),
        count: 0,
        overlaps: 0,
        first_overlap: None,
        has_unexplained_overlap: false,
    };
    for event in moments(history) {
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let call = call_by_index(history, index);
        let Some((call, key)) = call.zip(call.and_then(|call| call.operation.key())) else {
            continue;
        };
        match (event, kind, call.operation.kind()) {
            (CallEvent::Called(_), GrantKind::Lock, Release)
            | (CallEvent::Called(_), GrantKind::Permits, ReleasePermits) => late.release(call, key),
            (CallEvent::Returned(_), GrantKind::Lock, Acquire | TryAcquire | Renew)
            | (CallEvent::Returned(_), GrantKind::Permits, AcquirePermits) => late.grant(call, key),
            _ => {}
        }
    }
    late.into_gap()
}

impl<'a> LateGrants<'a> {
    /// Even a partial release ends the apparent hold, so that no overlap is invented.
    fn release(&mut self, call: &Call, key: &'a Scalar) {
        let is_owned = self.record.assume.owned;
        let holds = self.holds.entry(key).or_default();
        holds.retain(|hold| is_owned && hold.call.process != call.process);
    }

    fn grant(&mut self, call: &'a Call, key: &'a Scalar) {
        let Some((token, lease_ms)) = token_and_lease(call) else {
            return;
        };
        let (extends, permits) = match call.operation {
            Operation::AcquirePermits { permits, .. } => (false, permits.into()),
            Operation::Renew { .. } => (true, 1),
            // A re-entry has the token of the hold.
            _ => (token.is_some(), 1),
        };
        let earlier = self.leases.remove(&(key, call.process));
        let earlier = earlier.filter(|lease| extends && lease.token == token);
        let is_shared =
            (earlier.as_ref()).map_or(self.record.history.usage(call).is_shared, |it| it.is_shared);
        let (earlier_end, late_answers) =
            earlier.map_or((0, 0), |lease| (lease.earliest_end, lease.late_answers));
        let end = self.clocks.earliest_expiry(call.invoked.time, lease_ms);
        let (earliest_end, now) = (end.max(earlier_end), end_time(call));
        let is_late = earliest_end <= now;
        let (late_answers, until) = if is_late {
            self.count += 1;
            let lease = lease_ms.saturating_mul(1_000_000);
            let rest = lease.saturating_sub((lease / 2).max(GRANT_DELAY_MIN));
            (late_answers + 1, now.saturating_add(rest))
        } else {
            self.count -= late_answers;
            (0, earliest_end)
        };
        let lease = Lease {
            token,
            earliest_end,
            late_answers,
            is_shared,
        };
        self.leases.insert((key, call.process), lease);
        let hold = ApparentHold {
            call,
            permits,
            until,
            is_late,
            is_shared,
        };
        self.add_hold(key, hold, now);
    }

    fn add_hold(&mut self, key: &'a Scalar, hold: ApparentHold<'a>, now: Nanos) {
        let holds = self.holds.entry(key).or_default();
        holds.retain(|other| other.until > now && other.call.process != hold.call.process);
        if hold.until <= now {
            return;
        }
        holds.push(hold);
        let permits: u64 = holds.iter().map(|hold| hold.permits).sum();
        let is_reader = |hold: &ApparentHold| hold.is_shared;
        if permits <= self.limit
            || !holds.iter().any(|hold| hold.is_late)
            || holds.iter().all(is_reader)
        {
            return;
        }
        self.overlaps += 1;
        self.first_overlap.get_or_insert((key, now));
        let invocations = holds.iter().map(|hold| hold.call.invoked.time);
        let from = invocations.min().unwrap_or(now);
        let is_reached =
            |hold: &ApparentHold| self.disturbances.reaches(hold.call.process, (from, now), 0);
        self.has_unexplained_overlap |=
            !holds.iter().any(is_reached) && self.record.history.stood_still(from, now) == 0;
    }

    fn into_gap(self) -> Option<Gap> {
        let mut text = match self.count {
            0 => return None,
            1 => "1 late grant or renewal was not judged".to_owned(),
            count => format!("{count} late grants or renewals were not judged"),
        };
        text += ", since the lease may have ended before the answer arrived";
        if let Some((key, time)) = self.first_overlap {
            let (overlaps, time) = (
                pluralize(self.overlaps, "possible overlap"),
                format_seconds(time),
            );
            text += &format!("; that leaves {overlaps}, the first on {key} at {time}");
        }
        let gap = Gap::new(GapKind::Unchecked, text)
            .with_subject("late-grants")
            .with_remedy("make the lease longer than a client waits for it, or renew it");
        // Only the record of a run is known to list every fault.
        Some(gap.required_if(self.record.is_run && self.has_unexplained_overlap))
    }
}
