//! Facts about locks and permits: what a client held, by its grants, renewals and releases.
//!
//! A grant counts from its answer on, a release from its invocation on, and a lease from its
//! invocation on, by the fastest clock.

use tribunal_results::verdict::proof::{Fact, Proof, Quantity};
use tribunal_results::{Answer, Call, LockGrant, Operation, Outcome, Scalar};

use super::facts::FactCheck;
use super::index::IndexedObject;
use super::quantities::PossibleRange;

/// Time and index of an event.
type Point = (u64, u64);

fn invoked(call: &Call) -> Point {
    (call.invoked.time, call.invoked.index)
}

fn ended(call: &Call) -> Point {
    let stamp = call.completed.unwrap_or(call.invoked);
    (stamp.time, stamp.index)
}

/// The token that a call was granted, or was sent with.
pub(super) const fn token(call: &Call) -> Option<u64> {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Ok(Answer::Grant(grant))) => grant.fencing(),
        (
            Operation::Release { token, .. }
            | Operation::Renew { token, .. }
            | Operation::GuardedWrite { token, .. },
            _,
        ) if *token != LockGrant::NO_TOKEN => Some(*token),
        (Operation::ReleasePermits { token, .. }, _) => *token,
        _ => None,
    }
}

/// How many entries or permits a call asks for; less than none if it gives some back.
fn permits_asked(call: &Call) -> i128 {
    match call.operation {
        Operation::Acquire { .. } | Operation::TryAcquire { .. } => 1,
        Operation::Release { .. } => -1,
        Operation::AcquirePermits { permits, .. } => permits.into(),
        Operation::ReleasePermits { permits, .. } => -i128::from(permits),
        _ => 0,
    }
}

/// Whether the request of a grant was in the queue before another was asked for. `others` are that
/// request, and the other one, or the other grant if it needs no ticket.
pub(super) fn is_queued(passed: &Call, by: &Call, others: &[&Call]) -> bool {
    let [request, asked] = others else {
        return false;
    };
    let is_of = |request: &Call, grant: &Call| {
        let Operation::Acquire { ticket, .. } = grant.operation else {
            return false;
        };
        let is_given =
            matches!(request.outcome, Outcome::Ok(Answer::Ticket(given)) if Some(given) == ticket);
        is_given && request.process == grant.process
    };
    is_of(request, passed)
        && (std::ptr::eq(*asked, by) || is_of(asked, by))
        && request
            .returned()
            .is_some_and(|end| end < asked.invoked.index)
}

impl<'a> FactCheck<'a> {
    /// The earliest end of the lease that a call was granted; of what has no lease, the end of time.
    fn lease_end(&self, call: &Call) -> u64 {
        let lease = match call.outcome {
            Outcome::Ok(Answer::Grant(grant)) => u128::from(grant.lease_ms),
            Outcome::Ok(_) if permits_asked(call) > 0 => return u64::MAX,
            _ => return 0,
        };
        let rate = 1_000_000 - u128::from(self.record.assume.clock_drift_ppm.min(1_000_000));
        let end = u128::from(call.invoked.time) + (lease * rate).saturating_sub(1_000_000);
        u64::try_from(end).unwrap_or(u64::MAX)
    }

    /// Whether a client held what it was granted at a point, with a lease that lasted beyond `time`: it
    /// had entered more often than it had asked for release.
    fn is_holding(&self, grant: &Call, prolonged: &[&Call], at: Point, time: u64) -> bool {
        let Some(object) = grant.operation.key().and_then(|key| self.index.object(key)) else {
            return false;
        };
        let own = token(grant);
        let since = object.since(grant.invoked.index).iter().copied();
        let since = since.take_while(|call| invoked(call) < at);
        let mine = || since.clone().filter(|call| call.process == grant.process);
        let entries =
            || mine().filter(|call| call.is_ok() && permits_asked(call) > 0 && token(call) == own);
        let mut left = 0;
        let is_left = mine()
            .filter(|call| permits_asked(call) < 0)
            .any(|release| {
                // A release without a token may be of anything.
                let is_own = token(release).is_none() || token(release) == own;
                left += if is_own { -permits_asked(release) } else { 0 };
                let before = entries().filter(|entry| ended(entry) < invoked(release));
                let entered: i128 = before.map(permits_asked).sum();
                is_own && (own.is_none() || entered - left < permits_asked(grant))
            });
        let prolongs = |call: &&Call| {
            let renews =
                matches!(call.operation, Operation::Renew { .. }) || permits_asked(call) > 0;
            renews && call.process == grant.process && call.is_ok() && token(call) == own
        };
        let mut leases = prolonged.iter().copied().filter(prolongs).chain([grant]);
        grant.is_ok()
            && permits_asked(grant) > 0
            && ended(grant) <= at
            && !is_left
            && leases.any(|call| self.lease_end(call) > time)
    }

    /// Whether a lock was granted to one call and then to another, which held it when it returned.
    pub(super) fn is_granted(
        &self,
        fact: &Fact,
        (first, then): (&Call, &Call),
        prolonged: &[&Call],
    ) -> bool {
        let at = ended(then);
        self.object(fact, &[first, then]).is_some()
            && first.is_ok()
            && permits_asked(first) > 0
            && ended(first) < at
            && self.is_holding(then, prolonged, at, at.0)
    }

    /// Whether a client held what it was granted at the time that the fact tells.
    pub(super) fn is_held(&self, fact: &Fact, calls: &[&Call]) -> bool {
        let ([Scalar::Int(time)], [grant, prolonged @ ..]) = (fact.values.as_slice(), calls) else {
            return false;
        };
        let Ok(time) = u64::try_from(*time) else {
            return false;
        };
        // Of events of that time, only those after the grant are later.
        let at = ended(grant).max((time, 0));
        self.object(fact, calls).is_some()
            && at.0 == time
            && self.is_holding(grant, prolonged, at, time)
    }

    /// Whether grants that were held at one time are more than there are.
    pub(super) fn is_too_much(&self, proof: &Proof) -> bool {
        let moments = proof.facts.iter().map(|fact| (&fact.key, &fact.values));
        let is_one = moments
            .clone()
            .all(|moment| Some(moment) == moments.clone().next());
        let grants = proof.facts.iter().filter_map(|fact| fact.calls.first());
        let grants = grants.filter_map(|event| self.record.history.call_at(*event));
        let mut held: Vec<&Call> = grants.collect();
        // Who enters its lock once more does not hold it twice, unless it had left it.
        let is_again = |one: &Call, other: &Call| {
            let is_lock = !matches!(one.operation, Operation::AcquirePermits { .. });
            let same = (one.process, token(one)) == (other.process, token(other));
            one.event() == other.event() || (is_lock && same && !self.has_left(one, other))
        };
        held.sort_by_key(|call| call.event());
        held.dedup_by(|next, one| is_again(one, next));
        let most = match held.first().map(|call| &call.operation) {
            Some(Operation::AcquirePermits { .. }) => self.record.assume.permits.into(),
            _ => 1,
        };
        is_one && held.into_iter().map(permits_asked).sum::<i128>() > most
    }

    /// Whether a client asked for release between two grants as often as it had entered.
    fn has_left(&self, one: &Call, two: &Call) -> bool {
        let object = one.operation.key().and_then(|key| self.index.object(key));
        let since = object.map_or(&[][..], |object| object.since(one.invoked.index));
        let between = since
            .iter()
            .take_while(|call| call.invoked.index < two.invoked.index);
        let own = between.filter(|call| call.process == one.process && token(call) == token(one));
        let (mut entered, mut left) = (0, 0);
        for call in own {
            let by = permits_asked(call);
            entered += if call.is_ok() { by.max(0) } else { 0 };
            left += (-by).max(0);
        }
        entered > 0 && left >= entered
    }

    /// Whether two grants have one token, and not because a client entered a lock that it held.
    pub(super) fn is_token_repeated(&self, one: &Call, other: &Call) -> bool {
        let same = token(one).is_some() && token(one) == token(other);
        let are_grants = [one, other]
            .iter()
            .all(|call| call.is_ok() && permits_asked(call) > 0);
        let is_new = one.process != other.process || self.has_left(one, other);
        same && are_grants && is_new && !std::ptr::eq(one, other)
    }

    /// Whether a lock's answers cannot be true together: a client got another token on entering
    /// again, was told that it does not hold what it held, or held it around another's hold.
    pub(super) fn differ_on_lock(&self, calls: &[&Call]) -> bool {
        let [grant, other, more @ ..] = calls else {
            return false;
        };
        let (own, at) = (token(grant), ended(other));
        let is_own = other.process == grant.process;
        let asked = (other.invoked.time, other.invoked.index);
        match (&other.operation, &other.outcome) {
            (Operation::Release { .. } | Operation::Renew { .. }, Outcome::Fail(reason)) => {
                reason.code == "precondition-failed"
                    && is_own
                    && own.is_some()
                    && token(other) == own
                    && self.is_holding(grant, more, asked, at.0)
            }
            (Operation::Acquire { ticket: None, .. }, Outcome::Ok(_))
                if is_own && token(other).is_some_and(|token| Some(token) != own) =>
            {
                ended(grant) < asked && self.is_holding(grant, more, at, at.0)
            }
            _ => {
                let [by, prolonged @ ..] = more else {
                    return false;
                };
                let renews = own.is_some() || matches!(by.operation, Operation::Renew { .. });
                let is_honoured = by.process == grant.process && by.is_ok() && token(by) == own;
                grant.is_ok()
                    && permits_asked(grant) > 0
                    && is_honoured
                    && renews
                    && invoked(by) > at
                    && (!is_own || token(other) != own)
                    && ended(grant) < at
                    && self.is_holding(other, prolonged, at, at.0)
            }
        }
    }

    /// What a client held, had given back, or could have got, and the most that is possible.
    pub(super) fn amount_held(
        &self,
        fact: &Fact,
        object: &IndexedObject<'a>,
        call: &Call,
        others: &[&Call],
    ) -> Option<(i128, PossibleRange)> {
        let assume = &self.record.assume;
        let own = token(call);
        let until = object.before(call.invoked.index + 1).iter();
        let mine = until.filter(|other| other.process == call.process && other.is_ok());
        // Without a token, nobody knows of which grant permits are given back.
        let is_of = |other: &Call| {
            let is_permit = matches!(call.operation, Operation::ReleasePermits { .. });
            token(other) == own || (is_permit && (own.is_none() || token(other).is_none()))
        };
        let (mut taken, mut given) = (0, 0);
        for by in mine
            .filter(|other| is_of(other))
            .map(|call| permits_asked(call))
        {
            taken += by.max(0);
            given += (-by).max(0);
        }
        let (amount, most) = match fact.quantity? {
            Quantity::Releases if call.is_ok() && permits_asked(call) < 0 => (given, taken),
            Quantity::Entries if call.is_ok() => (taken - given, assume.entries?.into()),
            Quantity::Permits => {
                let grants = [&[call], others].concat();
                let most = i128::from(assume.permits);
                (self.permits_held(object, &grants).min(most + 1), most)
            }
            Quantity::FreePermits => (self.free_permits(object, call)?, permits_asked(call) - 1),
            _ => return None,
        };
        Some((amount, (None, Some(most))))
    }

    /// The permits that clients held for certain when the last of these grants was answered.
    fn permits_held(&self, object: &IndexedObject<'a>, grants: &[&Call]) -> i128 {
        let owned = self.record.assume.owned;
        let pool = |call: &Call| (call.process * u64::from(owned), token(call));
        let at = grants
            .iter()
            .map(|call| ended(call))
            .max()
            .unwrap_or_default();
        let live =
            |call: &&Call| call.is_ok() && permits_asked(call) > 0 && self.lease_end(call) > at.0;
        let mut live: Vec<&Call> = grants.iter().copied().filter(live).collect();
        live.sort_by_key(|call| (pool(call), call.event()));
        live.dedup_by_key(|call| call.event());
        let pools = live.chunk_by(|one, next| pool(one) == pool(next));
        let left = |taken: &[&Call]| {
            let Some(first) = taken.first() else {
                return 0;
            };
            // An owner gives back before it takes again.
            let since = if owned { first.invoked.index } else { 0 };
            let asked = object.since(since).iter().filter(|call| {
                let (owner, own) = pool(call);
                let is_late = call.returned().is_none_or(|end| end > first.invoked.index);
                let is_of = own.is_none() || own == token(first);
                permits_asked(call) < 0 && owner == pool(first).0 && is_of && is_late
            });
            let asked = asked.map(|call| (invoked(call), permits_asked(call)));
            let taken = taken.iter().map(|call| (ended(call), permits_asked(call)));
            let mut changes: Vec<(Point, i128)> = taken
                .chain(asked)
                .filter(|(point, _)| *point <= at)
                .collect();
            changes.sort_unstable();
            // Who gives back more than it has gives back what it has; of others nobody knows when.
            let least = if owned { 0 } else { i128::MIN };
            changes
                .iter()
                .fold(0, |left: i128, (_, by)| (left + by).max(least))
                .max(0)
        };
        pools.map(left).sum()
    }

    /// How many permits all requests before a refused one left free while it was certainly waiting.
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
        let from = call.completed?.time.checked_sub(wait)?;
        let to = call.invoked.time.checked_add(wait)?;
        if reason.code != "temporarily-unavailable" || from < call.invoked.time || to <= from {
            return None;
        }
        let is_over = |call: &Call| call.completed.is_some_and(|stamp| stamp.time < to);
        let before = object.calls.iter().filter(|other| {
            permits_asked(other) > 0 && other.invoked.time <= from && !std::ptr::eq(**other, call)
        });
        let is_taken = |other: &&&Call| {
            let of = |call: &&&Call| call.process == other.process && token(call) == token(other);
            let given = |call: &&&Call| permits_asked(call) > 0 || (call.is_ok() && is_over(call));
            let own = object.calls.iter().filter(of).filter(given);
            match token(other) {
                _ if other.is_fail() => !is_over(other),
                Some(_) => own.map(|call| permits_asked(call)).sum::<i128>() > 0,
                None => true,
            }
        };
        let taken: i128 = before
            .filter(is_taken)
            .map(|call| permits_asked(call))
            .sum();
        Some(i128::from(assume.permits) - taken)
    }
}
