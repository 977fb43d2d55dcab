//! Gives the system the probes and the time that its obligations need to be judged. The obligations
//! themselves are in `checkers/src/run/obligations`, and the driver sends their probes.
//!
//! `harness/src/suite/liveness.rs` collects a run's obligations from the workload and the suite.
//!
//! | module | what it does |
//! |---|---|
//! | `monitor` | follows the history, and makes the next fault wait |
//! | `evidence` | extends a run that lacks evidence |

mod evidence;
mod monitor;

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tribunal_nemesis::schedule::{ProgressSource, StepTriggers, SystemState};
use tribunal_results::NodeId;

pub(in crate::run) use self::monitor::ObligationMonitor;
use super::load::overtime_max;
use crate::run::step2_start::resources::RunningSystem;
use crate::run::step2_start::setup_check::SetupCheck;
use crate::suite::plan::Plan;

/// Makes random faults wait for the system to recover. The returned tasks, which stop when dropped,
/// report nodes that recover late, and may end the faults through `time_is_up`.
pub(in crate::run) fn monitor_recovery(
    plan: &Plan,
    system: &RunningSystem<'_>,
    progress: &Arc<ObligationMonitor>,
    triggers: &Arc<StepTriggers>,
    time_is_up: &watch::Sender<bool>,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let monitor = Arc::clone(progress);
    triggers.await_progress_of(Arc::new(WorkingSystem {
        setup_check: system.setup_check.clone(),
        obligations: Arc::clone(&monitor) as _,
    }));
    tasks.spawn(monitor.report_late_nodes(Arc::clone(&system.cluster), plan.recovery.0));
    if plan.recovery_policy().demands_returns {
        // Faults usually last until the last call has ended. Under this policy, a call is awaited
        // beyond its timeout and may return only once the faults end, so a timer must end them.
        let load_time_max = plan.time.0.saturating_add(overtime_max(plan));
        let time_is_up = time_is_up.clone();
        let monitor = Arc::clone(progress);
        let triggers = Arc::clone(triggers);
        tasks.spawn(async move {
            triggers.sleep_on_schedule(load_time_max).await;
            monitor.wait_for_evidence().await;
            time_is_up.send_replace(true);
        });
    }
    tasks
}

/// Makes random faults wait until the system works, and then for its obligations.
#[derive(Debug)]
struct WorkingSystem {
    setup_check: Option<Arc<SetupCheck>>,
    obligations: Arc<dyn ProgressSource>,
}

impl ProgressSource for WorkingSystem {
    fn delays_next_fault(&self, waited: Duration) -> bool {
        self.setup_check
            .as_ref()
            .is_some_and(|check| check.is_failing())
            || self.obligations.delays_next_fault(waited)
    }

    fn delays_heal(&self, fault: u64, waited: Duration) -> bool {
        self.obligations.delays_heal(fault, waited)
    }

    fn poll_state(
        &self,
        state: SystemState,
        nodes: &[NodeId],
        waited: Duration,
    ) -> Poll<Option<NodeId>> {
        self.obligations.poll_state(state, nodes, waited)
    }

    fn has_open_outage(&self) -> bool {
        self.obligations.has_open_outage()
    }

    fn has_due_points(&self, label: &str) -> bool {
        self.obligations.has_due_points(label)
    }
}
