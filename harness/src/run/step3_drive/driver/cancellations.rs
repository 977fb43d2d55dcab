//! Keeps some objects and periods free of cancellations, which would otherwise excuse defects.
//!
//! Later reads show whether most cancelled calls took effect. But a cancelled transfer, increment or dequeue
//! can explain a lost update, and a cancelled request may hold a lock for its whole lease.

use std::collections::BTreeMap;

use tribunal_results::{Answer, Nanos, Operation, Outcome, Scalar};

/// The share of calls that are cancelled.
const CANCEL_SHARE: f64 = 0.2;
/// The same among transfers between two open accounts, which are a quarter of all.
const TRANSFER_SHARE: f64 = 0.5;
/// For how long at most the requests for a protected lock are cancelled, before it gets a rest.
const BURST_MAX: Nanos = 1_000_000_000;
/// How many grants a protected lock gets before each such burst.
const GRANTS_MIN: u32 = 30;

#[derive(Debug)]
struct Object {
    /// How many objects of its kind were used before it.
    rank: usize,
    /// The grants of a lock since its last burst of cancellations, and when that ends.
    grants: u32,
    burst_end: Option<Nanos>,
}

#[derive(Debug, Default)]
pub(super) struct CancellationPlan {
    objects: BTreeMap<Scalar, Object>,
    /// The longest lease of any grant; `Nanos::MAX` for locks without one, and `None` before the first grant.
    lease: Option<Nanos>,
}

impl CancellationPlan {
    fn object(&mut self, key: &Scalar) -> &mut Object {
        let rank = self.objects.len();
        self.objects.entry(key.clone()).or_insert(Object {
            rank,
            grants: 0,
            burst_end: None,
        })
    }

    pub(super) fn end_call(&mut self, operation: &Operation, outcome: &Outcome) {
        if let (
            Operation::TryAcquire { lock: key } | Operation::AcquirePermits { key, .. },
            Outcome::Ok(answer),
        ) = (operation, outcome)
        {
            let lease = match answer {
                Answer::Grant(grant) => grant.lease_ms.saturating_mul(1_000_000),
                _ => Nanos::MAX,
            };
            self.lease = self.lease.max(Some(lease));
            self.object(key).grants += 1;
        }
    }

    /// The probability with which this call is cancelled.
    pub(super) fn find_share(&mut self, operation: &Operation, now: Nanos) -> f64 {
        let is_open = match operation {
            Operation::Transfer { from, to, .. } => {
                let ranks = [from, to].map(|account| self.object(account).rank);
                let is_open = ranks.iter().all(|rank| matches!(rank % 4, 1 | 2));
                return if is_open { TRANSFER_SHARE } else { 0.0 };
            }
            Operation::Increment { key, .. } | Operation::Dequeue { key } => {
                self.object(key).rank % 2 == 1
            }
            Operation::TryAcquire { lock: key } | Operation::AcquirePermits { key, .. } => {
                self.is_lock_open(key, now)
            }
            _ => true,
        };
        if is_open { CANCEL_SHARE } else { 0.0 }
    }

    fn is_lock_open(&mut self, key: &Scalar, now: Nanos) -> bool {
        // Only a grant shows whether a lock has a lease, and so what a request may leave behind.
        let Some(lease) = self.lease else {
            return false;
        };
        let lock = self.object(key);
        if lease == Nanos::MAX || lock.rank % 2 == 1 {
            return true;
        }
        // The claims of a burst last for one lease, and the lock is then left alone for as long again.
        let has_rested =
            (lock.burst_end).is_none_or(|end| end.saturating_add(lease.saturating_mul(2)) <= now);
        if has_rested && lock.grants >= GRANTS_MIN {
            (lock.grants, lock.burst_end) = (0, Some(now + lease.min(BURST_MAX)));
        }
        lock.burst_end > Some(now)
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::LockGrant;

    use super::*;

    const SECOND: Nanos = 1_000_000_000;

    /// For each of two locks, in how many of 10,000 requests, a hundred per second, it is open to cancellations.
    fn count_open_requests(lease_ms: u64) -> [usize; 2] {
        let mut plan = CancellationPlan::default();
        let grant = Outcome::Ok(Answer::Grant(LockGrant { token: 1, lease_ms }));
        ["a", "b"].map(|lock| {
            let request = Operation::TryAcquire { lock: lock.into() };
            let times = (0..10_000).map(|turn| turn * SECOND / 100);
            let open = times.filter(|now| {
                plan.end_call(&request, &grant);
                plan.find_share(&request, *now) > 0.0
            });
            open.count()
        })
    }

    #[test]
    fn every_other_lock_with_a_lease_rests_for_two_leases_after_a_burst() {
        assert_eq!(count_open_requests(14_000), [400, 10_000]);
        assert_eq!(count_open_requests(LockGrant::UNLIMITED), [10_000; 2]);
    }
}
