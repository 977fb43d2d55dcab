//! Replaces locks that a client may hold for ever, so that the run can go on with new ones.
//!
//! Without a lease, one indeterminate call may block a lock for good. A release in that client's name would
//! not be safe: a correct lock without leases need not check the owner, and might free another client's hold.

use std::collections::BTreeMap;

use tribunal_results::{LockGrant, Nanos, OperationKind, Outcome, Scalar};

use super::round::ReceivedGrant;
use crate::generator::Completion;

/// For how long a lock must be denied without a known holder. The answer to a grant may be on its way.
const DENIAL_TIME: Nanos = 300_000_000;

#[derive(Default)]
struct Suspect {
    is_granted_since: bool,
    denied_since: Option<Nanos>,
}

#[derive(Default)]
pub(super) struct OrphanedLocks {
    /// `None` before the first grant.
    has_lease: Option<bool>,
    suspects: BTreeMap<Scalar, Suspect>,
    /// The first name of each lock that was replaced, by its index, and the number of its replacements.
    replaced: BTreeMap<usize, (Scalar, u32)>,
}

impl OrphanedLocks {
    /// `is_held` says whether a thread knows that it holds the call's lock.
    pub(super) fn observe(
        &mut self,
        call: &Completion<'_>,
        (is_held, now): (bool, Nanos),
        locks: &mut [Scalar],
    ) {
        let (Some(lock), kind) = (call.operation.key(), call.operation.kind()) else {
            return;
        };
        if matches!(
            (kind, call.outcome),
            (_, Outcome::Info(_)) | (OperationKind::Release, Outcome::Fail(_))
        ) {
            self.suspects
                .entry(lock.clone())
                .or_default()
                .is_granted_since = false;
        }
        match (call.outcome, self.suspects.get_mut(lock)) {
            _ if !matches!(kind, OperationKind::Acquire | OperationKind::TryAcquire) => {}
            (Outcome::Ok(answer), suspect) => {
                self.has_lease = self.has_lease.max(Some(
                    ReceivedGrant::from_answer(answer).lease_ms != LockGrant::UNLIMITED,
                ));
                if let Some(suspect) = suspect {
                    *suspect = Suspect {
                        is_granted_since: true,
                        denied_since: None,
                    };
                }
            }
            (Outcome::Fail(reason), Some(suspect))
                if ["no-connection", "not-sent"].contains(&&*reason.code) =>
            {
                suspect.denied_since = None
            }
            (_, Some(suspect)) if !is_held => {
                let is_blocked = now >= *suspect.denied_since.get_or_insert(now) + DENIAL_TIME;
                self.replace(locks, |name, _| is_blocked && name == lock);
            }
            _ => {}
        }
    }

    /// Replaces each lock that may be blocked, for the final probes.
    pub(super) fn replace_suspects(&mut self, locks: &mut [Scalar]) {
        self.replace(locks, |_, it| {
            !it.is_granted_since || it.denied_since.is_some()
        });
    }

    fn replace(&mut self, locks: &mut [Scalar], is_blocked: impl Fn(&Scalar, &Suspect) -> bool) {
        for (index, lock) in locks
            .iter_mut()
            .enumerate()
            .take_while(|_| self.has_lease == Some(false))
        {
            if self
                .suspects
                .get(lock)
                .is_some_and(|it| is_blocked(lock, it))
            {
                let (name, count) = self
                    .replaced
                    .entry(index)
                    .or_insert_with(|| (lock.clone(), 0));
                *count += 1;
                *lock = format!("{name}-{count}").into();
            }
        }
    }
}
