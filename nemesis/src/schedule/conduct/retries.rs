//! After the last fault, restores the members, and retries the commands and changes whose last try failed.
//!
//! A failure during other faults proves nothing. One after the recovery is a result.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tribunal_results::FaultEvent;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::operator::{ADDING, Attempt, command_label};

use super::{FaultTiming, InjectionSource, NemesisRunner};
use crate::context::{WAIT_MIN, WaitLimits};
use crate::fault::RegisteredFault;
use crate::faults::members::{REPLACE_NODE, await_dropped_members, plan_restoration};
use crate::lock_mutex;
use crate::rng::stream;
use crate::schedule::plan::NemesisPlan;

/// The first pause before a retry, which doubles. Clients write meanwhile, as a compaction needs.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How to repeat each piece of work that has not worked since its last failure, by its label.
pub(super) struct FailedWork(
    Mutex<BTreeMap<String, (&'static dyn RegisteredFault, InjectionSource)>>,
);

impl FailedWork {
    /// Begins with the plan's random commands and one change of members, since a run may be too short to
    /// reach each.
    pub(super) fn new(plan: &NemesisPlan, seed: u64) -> Self {
        use FaultType::{AddNode, Command, RemoveNode, ReplaceNode};
        let work = plan.faults.iter().filter_map(|entry| {
            let label = match entry.fault_type() {
                Command => command_label(&entry.options),
                AddNode | RemoveNode | ReplaceNode => ADDING.to_owned(),
                _ => return None,
            };
            let (fault, choose) = plan.configure_fault(entry).ok()?;
            let source = InjectionSource::Drawn(choose, stream(seed, &["retry", &label]));
            Some((label, (fault, source)))
        });
        Self(Mutex::new(work.collect()))
    }

    /// Remembers the attempts in `event` that have failed, and forgets those that have worked.
    pub(super) fn record_attempts(
        &self,
        fault: &'static dyn RegisteredFault,
        source: &InjectionSource,
        event: &FaultEvent,
    ) {
        // A recorded injection is not retried, because a replay already has the retries of the
        // original run as steps.
        let can_retry = matches!(source, InjectionSource::Drawn(..));
        let mut failed = lock_mutex(&self.0);
        for Attempt { label, error } in Attempt::list(event) {
            if error.is_none() {
                failed.remove(&label);
            } else if can_retry {
                failed.insert(label, (fault, source.clone()));
            }
        }
    }
}

impl NemesisRunner {
    /// After a fault, adds a member again that the system has dropped, and does not take back.
    pub(super) async fn restore_dropped_members(&self) {
        let limits = WaitLimits {
            timeout: self.context.wait_limit().saturating_mul(2),
            interrupt_grace: Duration::ZERO,
        };
        let waited = self
            .context
            .wait_for(limits, await_dropped_members(&self.context));
        if let Ok(Some(injection)) = waited.await {
            self.run_once(&REPLACE_NODE, InjectionSource::Given(injection))
                .await;
        }
    }

    pub(super) async fn retry_failed_work(&self) {
        self.restore_dropped_members().await;
        if let Some(injection) = plan_restoration(&self.context) {
            self.retry(&REPLACE_NODE, InjectionSource::Given(injection))
                .await;
        }
        let is_restored = plan_restoration(&self.context).is_none();
        let (start, mut pause) = (Instant::now(), RETRY_PAUSE);
        let limit = self.context.recovery.clamp(WAIT_MIN / 5, 2 * WAIT_MIN);
        while is_restored && start.elapsed() + pause < limit && !self.context.is_interrupted() {
            let failed = Vec::from_iter(lock_mutex(&self.failed.0).values().cloned());
            if failed.is_empty() {
                return;
            }
            sleep(pause).await;
            pause *= 2;
            for (fault, source) in failed {
                self.retry(fault, source).await;
            }
        }
        if !is_restored {
            // Another try would only delay the verdict.
            self.context.with_roster(|it| it.is_final = true);
        }
    }

    /// Waits for the system to recover, and then injects the fault once more and heals it at once.
    async fn retry(&self, fault: &'static dyn RegisteredFault, source: InjectionSource) {
        let recovered = async {
            self.recovering.wait_for_recovery(&self.context).await;
            self.triggers.wait_for_progress().await;
        };
        let limits = WaitLimits {
            timeout: self.context.wait_limit(),
            interrupt_grace: Duration::ZERO,
        };
        // A timeout is ignored here, because a system that does not recover gets its own verdict.
        let _ = self.context.wait_for(limits, recovered).await;
        if !self.context.is_interrupted() {
            self.run_once(fault, source).await;
        }
    }

    async fn run_once(&self, fault: &'static dyn RegisteredFault, source: InjectionSource) {
        // The sender must stay alive, because dropping it would stop the fault.
        let (_stop_sender, mut stop) = watch::channel(false);
        let timing = FaultTiming::held_for(Duration::ZERO);
        self.run_fault(fault, source, timing, None, &mut stop).await;
    }
}
