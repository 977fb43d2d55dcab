//! Verifies facts about locks and permits from each client's grants, renewals and releases.
//!
//! To avoid false violations, the verifier assumes the shortest possible hold. A hold begins when
//! its grant completes, and ends when its release is invoked. A lease is measured from the
//! invocation of its grant, on the fastest clock that the assumptions allow. Its other ends have one
//! definition, which the checkers use too: `tribunal_results::history::holds`.

use tribunal_results::verdict::proof::{Fact, Proof, Quantity};
use tribunal_results::{Answer, Call, Operation, Outcome, Scalar};

use super::answers::fencing_token;
use super::facts::FactCheck;
use super::index::IndexedObject;
use super::quantities::PossibleRange;

/// Time and index of an event.
type EventPoint = (u64, u64);

fn invocation_point(call: &Call) -> EventPoint {
    (call.invoked.time, call.invoked.index)
}

fn completion_point(call: &Call) -> EventPoint {
    let stamp = call.completed.unwrap_or(call.invoked);
    (stamp.time, stamp.index)
}

/// The number of lock entries or permits that a call acquires; negative if it releases them.
fn permit_delta(call: &Call) -> i128 {
    match call.operation {
        Operation::Acquire { .. } | Operation::TryAcquire { .. } => 1,
        Operation::Release { .. } => -1,
        Operation::AcquirePermits { permits, .. } => permits.into(),
        Operation::ReleasePermits { permits, .. } => -i128::from(permits),
        _ => 0,
    }
}

impl<'a> FactCheck<'a> {
    fn hold_limit(&self, grant: &Call) -> u64 {
        self.hold_limits
            .borrow_mut()
            .limit(&self.record.history, grant)
    }

    /// The earliest time at which the lease that a call was granted can expire; `u64::MAX` if the
    /// grant has no lease.
    fn earliest_lease_end(&self, call: &Call) -> u64 {
        let lease = match call.outcome {
            Outcome::Ok(Answer::Grant(grant)) => u128::from(grant.lease_ms),
            Outcome::Ok(_) if permit_delta(call) > 0 => return u64::MAX,
            _ => return 0,
        };
        // Compute the shortest real duration of the lease in nanoseconds: assume the fastest
        // allowed clock, and subtract one millisecond for rounding.
        let rate = 1_000_000 - u128::from(self.record.assume.clock_drift_ppm.min(1_000_000));
        let end = u128::from(call.invoked.time) + (lease * rate).saturating_sub(1_000_000);
        u64::try_from(end).unwrap_or(u64::MAX)
    }

    /// Whether the client of `grant` definitely still held the lock at the point `at`. By then, it
    /// must have acquired the lock more often than it had invoked a release. In addition, the lease
    /// of the grant, or of one of `renewals`, must last beyond `time`.
    fn was_still_holding(
        &self,
        grant: &Call,
        renewals: &[&Call],
        at: EventPoint,
        time: u64,
    ) -> bool {
        let Some(object) = grant.operation.key().and_then(|key| self.index.object(key)) else {
            return false;
        };
        let own = fencing_token(grant);
        let since = object.calls_since(grant.invoked.index).iter().copied();
        let since = since.take_while(|call| invocation_point(call) < at);
        let own_calls = || since.clone().filter(|call| call.process == grant.process);
        let entries = || {
            own_calls()
                .filter(|call| call.is_ok() && permit_delta(call) > 0 && fencing_token(call) == own)
        };
        let mut released = 0;
        let is_released = own_calls()
            .filter(|call| permit_delta(call) < 0)
            .any(|release| {
                // A release without a token may apply to any grant.
                let is_own = fencing_token(release).is_none() || fencing_token(release) == own;
                released += if is_own { -permit_delta(release) } else { 0 };
                let before =
                    entries().filter(|entry| completion_point(entry) < invocation_point(release));
                let entered: i128 = before.map(permit_delta).sum();
                is_own && (own.is_none() || entered - released < permit_delta(grant))
            });
        let is_renewal = |call: &&Call| {
            let renews =
                matches!(call.operation, Operation::Renew { .. }) || permit_delta(call) > 0;
            renews && call.process == grant.process && call.is_ok() && fencing_token(call) == own
        };
        // A proof may list arbitrary calls as renewals, so count only valid ones.
        let mut leases = renewals.iter().copied().filter(is_renewal).chain([grant]);
        grant.is_ok()
            && permit_delta(grant) > 0
            && completion_point(grant) <= at
            && !is_released
            && self.hold_limit(grant) > time
            && leases.any(|call| self.earliest_lease_end(call) > time)
    }

    /// Whether the lock was granted to `first` before it was granted to `second`. That is certain
    /// if `first` completed earlier, and the client of `second` still held the lock when `second`
    /// completed.
    pub(super) fn was_granted_before(
        &self,
        fact: &Fact,
        (first, second): (&Call, &Call),
        renewals: &[&Call],
    ) -> bool {
        let at = completion_point(second);
        self.fact_object(fact, &[first, second]).is_some()
            && first.is_ok()
            && permit_delta(first) > 0
            && completion_point(first) < at
            && self.was_still_holding(second, renewals, at, at.0)
    }

    /// Whether a client held its grant at the time that the fact states.
    pub(super) fn is_held_fact_true(&self, fact: &Fact, calls: &[&Call]) -> bool {
        let ([Scalar::Int(time)], [grant, renewals @ ..]) = (fact.values.as_slice(), calls) else {
            return false;
        };
        let Ok(time) = u64::try_from(*time) else {
            return false;
        };
        // Several events may have the timestamp `time`. If the grant completed at that time, use
        // its completion event, so that earlier events with the same timestamp do not count as
        // coming after the grant.
        let at = completion_point(grant).max((time, 0));
        self.fact_object(fact, calls).is_some()
            && at.0 == time
            && self.was_still_holding(grant, renewals, at, time)
    }

    /// Whether the grants that were held at one instant exceed the capacity.
    pub(super) fn exceeds_capacity(&self, proof: &Proof) -> bool {
        let moments = proof.facts.iter().map(|fact| (&fact.key, &fact.values));
        let is_same_instant = moments
            .clone()
            .all(|moment| Some(moment) == moments.clone().next());
        let grants = proof.facts.iter().filter_map(|fact| fact.calls.first());
        let grants = grants.filter_map(|event| self.record.history.call_at(*event));
        let mut held: Vec<&Call> = grants.collect();
        // Two grants to the same client count as one hold if the second is a re-entry. They count
        // as two if the client had released the lock between them.
        let is_reentry = |first: &Call, other: &Call| {
            let is_lock = !matches!(first.operation, Operation::AcquirePermits { .. });
            let same =
                (first.process, fencing_token(first)) == (other.process, fencing_token(other));
            first.event() == other.event()
                || (is_lock && same && !self.has_released_between(first, other))
        };
        held.sort_by_key(|call| call.event());
        held.dedup_by(|next, first| is_reentry(first, next));
        let most = match held.first().map(|call| &call.operation) {
            Some(Operation::AcquirePermits { .. }) => self.record.assume.permits.into(),
            _ => 1,
        };
        let has_writer = held
            .iter()
            .any(|it| !self.record.history.usage(it).is_shared);
        is_same_instant && has_writer && held.into_iter().map(permit_delta).sum::<i128>() > most
    }

    /// Whether, between the grants `first` and `second`, their client invoked enough releases to
    /// give up the lock completely.
    fn has_released_between(&self, first: &Call, second: &Call) -> bool {
        let object = first.operation.key().and_then(|key| self.index.object(key));
        let since = object.map_or(&[][..], |object| object.calls_since(first.invoked.index));
        let between = since
            .iter()
            .take_while(|call| call.invoked.index < second.invoked.index);
        let own = between.filter(|call| {
            call.process == first.process && fencing_token(call) == fencing_token(first)
        });
        let (mut entered, mut released) = (0, 0);
        for call in own {
            let by = permit_delta(call);
            entered += if call.is_ok() { by.max(0) } else { 0 };
            released += (-by).max(0);
        }
        entered > 0 && released >= entered
    }

    /// Whether two grants have the same fencing token although the second is not a re-entry into a
    /// lock that the client still held.
    pub(super) fn is_token_repeated(&self, first: &Call, other: &Call) -> bool {
        let same = fencing_token(first).is_some() && fencing_token(first) == fencing_token(other);
        let are_grants = [first, other]
            .iter()
            .all(|call| call.is_ok() && permit_delta(call) > 0);
        let is_new = first.process != other.process || self.has_released_between(first, other);
        same && are_grants && is_new && !std::ptr::eq(first, other)
    }

    /// Whether the answers to these calls on a lock contradict each other. That is the case if a
    /// holder's release or renewal was refused, if a re-entry got a new token, or if a client's
    /// release or renewal was accepted after another client had held the lock.
    pub(super) fn are_lock_answers_contradictory(&self, calls: &[&Call]) -> bool {
        let [grant, other, more @ ..] = calls else {
            return false;
        };
        let (own, at) = (fencing_token(grant), completion_point(other));
        let is_own = other.process == grant.process;
        let invocation = (other.invoked.time, other.invoked.index);
        match (&other.operation, &other.outcome) {
            (Operation::Release { .. } | Operation::Renew { .. }, Outcome::Fail(reason)) => {
                reason.code == "precondition-failed"
                    && is_own
                    && own.is_some()
                    && fencing_token(other) == own
                    && self.was_still_holding(grant, more, invocation, at.0)
            }
            (Operation::Acquire { ticket: None, .. }, Outcome::Ok(_))
                if is_own && fencing_token(other).is_some_and(|token| Some(token) != own) =>
            {
                completion_point(grant) < invocation
                    && self.was_still_holding(grant, more, at, at.0)
            }
            _ => {
                let [by, renewals @ ..] = more else {
                    return false;
                };
                let renews = own.is_some() || matches!(by.operation, Operation::Renew { .. });
                let is_honoured =
                    by.process == grant.process && by.is_ok() && fencing_token(by) == own;
                grant.is_ok()
                    && permit_delta(grant) > 0
                    && is_honoured
                    && renews
                    && invocation_point(by) > at
                    && (!is_own || fencing_token(other) != own)
                    && completion_point(grant) < at
                    && self.was_still_holding(other, renewals, at, at.0)
            }
        }
    }

    /// Recomputes the quantity of a fact about locks or permits: the number of releases,
    /// re-entries, held permits or free permits. Returns that number and the range that a correct
    /// system allows.
    pub(super) fn permit_amount_and_limit(
        &self,
        fact: &Fact,
        object: &IndexedObject<'a>,
        call: &Call,
        others: &[&Call],
    ) -> Option<(i128, PossibleRange)> {
        let assume = &self.record.assume;
        let own = fencing_token(call);
        let until = object.calls_before(call.invoked.index + 1).iter();
        let own_calls = until.filter(|other| other.process == call.process && other.is_ok());
        // A release of permits without a token may belong to any grant.
        let is_same_grant = |other: &Call| {
            let is_permit = matches!(call.operation, Operation::ReleasePermits { .. });
            fencing_token(other) == own
                || (is_permit && (own.is_none() || fencing_token(other).is_none()))
        };
        let (mut acquired, mut released) = (0, 0);
        for by in own_calls
            .filter(|other| is_same_grant(other))
            .map(|call| permit_delta(call))
        {
            acquired += by.max(0);
            released += (-by).max(0);
        }
        let (amount, limit) = match fact.quantity? {
            Quantity::Releases if call.is_ok() && permit_delta(call) < 0 => (released, acquired),
            Quantity::Entries if call.is_ok() => (acquired - released, assume.entries?.into()),
            Quantity::Permits => {
                let grants = [&[call], others].concat();
                let limit = i128::from(assume.permits);
                (self.permits_held(object, &grants).min(limit + 1), limit)
            }
            Quantity::FreePermits => (self.free_permits(object, call)?, permit_delta(call) - 1),
            _ => return None,
        };
        Some((amount, (None, Some(limit))))
    }

    /// The permits that clients definitely held when the last of these grants completed.
    fn permits_held(&self, object: &IndexedObject<'a>, grants: &[&Call]) -> i128 {
        let owned = self.record.assume.owned;
        // If any client may release permits, it does not matter which client acquired them, so
        // calls are grouped by token alone.
        let pool = |call: &Call| (call.process * u64::from(owned), fencing_token(call));
        let at = grants
            .iter()
            .map(|call| completion_point(call))
            .max()
            .unwrap_or_default();
        let live = |call: &&Call| {
            call.is_ok()
                && permit_delta(call) > 0
                && self.earliest_lease_end(call).min(self.hold_limit(call)) > at.0
        };
        let mut live: Vec<&Call> = grants.iter().copied().filter(live).collect();
        live.sort_by_key(|call| (pool(call), call.event()));
        live.dedup_by_key(|call| call.event());
        let pools = live.chunk_by(|one, next| pool(one) == pool(next));
        let remaining = |acquired: &[&Call]| {
            let Some(first) = acquired.first() else {
                return 0;
            };
            // If permits have owners, ignore the releases that an owner invoked before the first of
            // its grants in `grants`, because they released earlier grants.
            let since = if owned { first.invoked.index } else { 0 };
            let releases = object.calls_since(since).iter().filter(|call| {
                let (owner, own) = pool(call);
                let is_late = call.returned().is_none_or(|end| end > first.invoked.index);
                let is_of = own.is_none() || own == fencing_token(first);
                permit_delta(call) < 0 && owner == pool(first).0 && is_of && is_late
            });
            let releases = releases.map(|call| (invocation_point(call), permit_delta(call)));
            let acquired = acquired
                .iter()
                .map(|call| (completion_point(call), permit_delta(call)));
            let mut changes: Vec<(EventPoint, i128)> = acquired
                .chain(releases)
                .filter(|(point, _)| *point <= at)
                .collect();
            changes.sort_unstable();
            // An owner cannot release more permits than it holds, so its count stops at zero. If
            // any client may release permits, a release may take effect after a later grant, so the
            // count may become negative.
            let least = if owned { 0 } else { i128::MIN };
            changes
                .iter()
                .fold(0, |remaining: i128, (_, by)| (remaining + by).max(least))
                .max(0)
        };
        pools.map(remaining).sum()
    }

    /// Returns how many permits were free while the request `call`, which timed out, was definitely
    /// waiting. To get a lower bound, it assumes that all earlier requests had been granted.
    fn free_permits(&self, object: &IndexedObject<'a>, call: &Call) -> Option<i128> {
        let assume = &self.record.assume;
        let Outcome::Fail(reason) = &call.outcome else {
            return None;
        };
        let rate = u64::from(1_000_000 - assume.clock_drift_ppm.min(1_000_000));
        let wait = assume
            .wait_ms?
            .saturating_mul(rate)
            .saturating_sub(1_000_000);
        // Compute the interval in which the request was certainly waiting. It waited for the
        // duration `wait` somewhere between its invocation and its completion, and every such
        // period includes the interval from `from` to `to`.
        let from = call.completed?.time.checked_sub(wait)?;
        let to = call.invoked.time.checked_add(wait)?;
        if reason.code != "temporarily-unavailable" || from < call.invoked.time || to <= from {
            return None;
        }
        let is_over = |call: &Call| call.completed.is_some_and(|stamp| stamp.time < to);
        let before = object.calls.iter().filter(|other| {
            permit_delta(other) > 0 && other.invoked.time <= from && !std::ptr::eq(**other, call)
        });
        let may_be_held = |other: &&&Call| {
            let is_same_grant = |call: &&&Call| {
                call.process == other.process && fencing_token(call) == fencing_token(other)
            };
            let has_effect =
                |call: &&&Call| permit_delta(call) > 0 || (call.is_ok() && is_over(call));
            let own = object.calls.iter().filter(is_same_grant).filter(has_effect);
            match fencing_token(other) {
                _ if other.is_fail() => !is_over(other),
                Some(_) => own.map(|call| permit_delta(call)).sum::<i128>() > 0,
                None => true,
            }
        };
        let acquired: i128 = before
            .filter(may_be_held)
            .map(|call| permit_delta(call))
            .sum();
        Some(i128::from(assume.permits) - acquired)
    }
}
