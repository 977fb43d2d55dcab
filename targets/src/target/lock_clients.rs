//! What the sessions of a lock workload share with the faults that strike holders.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use tribunal_results::history::holds::HeldUntil;
use tribunal_results::{Answer, LockGrant, Operation, Outcome};

use super::lock_mutex;

/// The adapter of one process of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdapterState {
    /// With its process id.
    Running(u32),
    /// It also serves other processes, which a fault must not strike.
    Shared,
    /// Its calls do not time out, since that would kill it.
    CutOff,
    /// No other adapter may continue in its name.
    Killed,
}

#[derive(Debug, Default)]
pub struct LockClients {
    pub held_until: HeldUntil,
    states: Mutex<BTreeMap<u64, AdapterState>>,
    has_victim: AtomicBool,
}

impl LockClients {
    pub fn new(held_until: HeldUntil) -> Self {
        Self {
            held_until,
            ..Self::default()
        }
    }

    pub fn state(&self, process: u64) -> Option<AdapterState> {
        lock_mutex(&self.states).get(&process).copied()
    }

    pub fn set_state(&self, process: u64, state: Option<AdapterState>) {
        match state {
            Some(state) => lock_mutex(&self.states).insert(process, state),
            None => lock_mutex(&self.states).remove(&process),
        };
    }

    /// Whether a fault has struck a holder or a waiter, whose lock may therefore stay taken for long.
    pub fn has_victim(&self) -> bool {
        self.has_victim.load(Ordering::Relaxed)
    }

    pub fn set_has_victim(&self, has_victim: bool) {
        self.has_victim.store(has_victim, Ordering::Relaxed);
    }

    /// Removes a lease that the promise ignores, so that the workload and the checkers agree on that.
    pub(super) fn apply_promise(&self, outcome: Outcome) -> Outcome {
        match outcome {
            Outcome::Ok(Answer::Grant(grant)) if self.held_until.ignores_leases() => {
                let unlimited = |_| {
                    Answer::Grant(LockGrant {
                        lease_ms: LockGrant::UNLIMITED,
                        ..grant
                    })
                };
                Outcome::Ok(grant.fencing().map_or(Answer::Done, unlimited))
            }
            other => other,
        }
    }
}

/// What a renewal means if its answer has no lease.
#[derive(Clone, Copy, Debug)]
pub(super) enum RenewalLease {
    Unknown,
    /// The lease of the client's last grant, in milliseconds. A client holds one lock at a time.
    OfGrant(Option<u64>),
}

impl RenewalLease {
    pub(super) fn complete(&mut self, operation: &Operation, mut outcome: Outcome) -> Outcome {
        if let (Self::OfGrant(known), Outcome::Ok(answer)) = (self, &mut outcome) {
            match (operation, &*answer, *known) {
                (
                    Operation::TryAcquire { .. }
                    | Operation::Acquire {
                        ticket: Some(_), ..
                    },
                    Answer::Grant(grant),
                    _,
                ) => {
                    *known = Some(grant.lease_ms);
                }
                (&Operation::Renew { token, .. }, Answer::Done, Some(lease_ms)) => {
                    *answer = Answer::Grant(LockGrant { token, lease_ms });
                }
                _ => {}
            }
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::example_operation;

    #[test]
    fn a_renewal_gets_the_lease_of_its_grant_only_if_the_suite_says_so() {
        let grant = Outcome::Ok(Answer::Grant(LockGrant {
            token: 7,
            lease_ms: 500,
        }));
        let (renew, bare) = (
            example_operation(r#"renew a {"token":7}"#),
            Outcome::Ok(Answer::Done),
        );
        for (mut meaning, expected) in [
            (RenewalLease::Unknown, &bare),
            (RenewalLease::OfGrant(None), &grant),
        ] {
            meaning.complete(&example_operation("try-acquire a"), grant.clone());
            assert_eq!(meaning.complete(&renew, bare.clone()), *expected);
        }
    }
}
