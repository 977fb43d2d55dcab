//! What the sessions of a lock workload share with the faults that strike holders.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tribunal_results::history::holds::HeldUntil;
use tribunal_results::{Answer, LockGrant, Outcome};

use super::lock_mutex;

/// The adapter of one process of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdapterState {
    /// With its process id.
    Running(u32),
    /// Its calls do not time out, since that would kill it.
    CutOff,
    /// No other adapter may continue in its name.
    Killed,
}

#[derive(Debug, Default)]
pub struct LockClients {
    pub held_until: HeldUntil,
    states: Mutex<BTreeMap<u64, AdapterState>>,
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
