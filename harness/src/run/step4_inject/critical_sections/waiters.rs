//! Strikes a client that waits for a lock, just before the lock is released.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tribunal_nemesis::FaultContext;
use tribunal_nemesis::context::{Clients as _, HolderAction};
use tribunal_results::history::holds::HolderStrike;
use tribunal_results::history::times::REPORTED_SLEEP_MIN;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{Nanos, Operation, OperationKind};
use tribunal_targets::target::AdapterState;

use super::holder_control::ActiveStrike;
use super::strikes::{StrikeTerms, StruckHolder};
use super::{CriticalSections, lock_name};
use crate::program::clock::nanos;
use crate::program::lock;

/// How long a request may take to join a queue. A holder is paused for twice as long, within its lease.
const QUEUING_TIME: Duration = Duration::from_millis(50);
/// How long a fault looks for a waiter.
const SEARCH_TIME: Duration = Duration::from_secs(10);

/// An outstanding request that may wait.
#[derive(Debug)]
pub(super) struct LockWaiter {
    lock: String,
    pub(super) since: Nanos,
    /// Whether it will still be waiting when the lock is released.
    is_patient: bool,
}

impl CriticalSections {
    /// Called when an operation is invoked.
    pub(in crate::run) fn note_usage(&self, process: u64, operation: &Operation, usage: CallUsage) {
        let mut state = lock(&self.state);
        let is_victim =
            (state.strike.as_ref()).is_some_and(|it| it.holder.record.process == process);
        if operation.kind() == OperationKind::TryAcquire && !is_victim {
            state.readers.remove(&process);
            state.readers.extend(usage.is_shared.then_some(process));
        }
        if usage.wait_ms > 0 {
            let waiter = LockWaiter {
                lock: lock_name(operation),
                since: self.clock.now(),
                is_patient: usage.wait() >= REPORTED_SLEEP_MIN && usage.cancel.is_none(),
            };
            state.waiters.insert(process, waiter);
        }
    }

    /// Pauses one holder after another, until a suitable client waits behind one.
    pub(super) async fn find_and_strike_waiter(
        &self,
        token: u64,
        action: HolderAction,
        context: &FaultContext,
    ) -> Result<HolderStrike, String> {
        let end = Instant::now() + SEARCH_TIME;
        while timeout_at(end, self.hold(token, 1)).await.is_ok() && Instant::now() < end {
            sleep(2 * QUEUING_TIME).await;
            let strike = self.strike_waiter_behind(token, action, context);
            lock(&self.state).end_pauses(self.clock.now(), |owner| owner == token);
            self.notify_change();
            if let Some(strike) = strike? {
                return Ok(strike);
            }
        }
        self.release(token);
        Err(format!(
            "no client waited for a held lock within {SEARCH_TIME:?}"
        ))
    }

    fn strike_waiter_behind(
        &self,
        token: u64,
        action: HolderAction,
        context: &FaultContext,
    ) -> Result<Option<HolderStrike>, String> {
        let (state, at) = (&mut *lock(&self.state), self.clock.now());
        if state.strike.is_some() {
            return Err("another client is being struck".into());
        }
        let holder = state
            .paused
            .iter()
            .find(|it| it.token == token)
            .ok_or("the workload has ended")?;
        let patience = self.find_patience(action, holder.lease, context.recovery)?;
        let victim = state.waiters.iter().find(|(process, it)| {
            it.lock == holder.inside.lock
                && it.is_patient
                && it.since + nanos(QUEUING_TIME) <= at
                && matches!(
                    self.clients.state(**process),
                    Some(AdapterState::Running(_))
                )
        });
        let Some((&process, waiter)) = victim else {
            return Ok(None);
        };
        let record = HolderStrike {
            process,
            lock: waiter.lock.clone(),
            at,
            is_waiter: true,
            ..HolderStrike::default()
        };
        let terms = StrikeTerms {
            action,
            patience,
            overlap_max: None,
        };
        let impairment = self.impair(action, process, &context.fabric)?;
        state.strike = Some(ActiveStrike::new(
            token,
            StruckHolder::new(terms, record.clone()),
            impairment,
        ));
        Ok(Some(record))
    }
}
