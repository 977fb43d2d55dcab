//! Step 4: injects and heals faults, while step 3 drives the clients.
//!
//! [`spawn_nemesis`] starts the step. `conduct` in `nemesis/src/schedule` chooses and times the faults.
//!
//! | module | what it does |
//! |---|---|
//! | `node_monitors` | follows the status and logs of nodes for the nemesis; pauses them at the first anomaly |
//! | [`critical_sections`] | tracks which clients hold a lock, so that faults can strike them |

pub mod critical_sections;
pub(super) mod node_monitors;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tribunal_nemesis::context::{ClusterRoles, FaultTasks};
use tribunal_nemesis::schedule::StepTriggers;
use tribunal_nemesis::{FaultContext, schedule};
use tribunal_results::FaultEvent;

use self::critical_sections::CriticalSections;
use super::context::environment::ActiveRun;
use super::step2_start::resources::RunningSystem;
use crate::suite::plan::Plan;
use crate::suite::seed;

/// Injects and heals faults until `finished` becomes true.
pub(super) fn spawn_nemesis(
    plan: &Plan,
    fault_context: &FaultContext,
    reports: &mpsc::Sender<FaultEvent>,
    triggers: Arc<StepTriggers>,
    finished: watch::Receiver<bool>,
) -> JoinHandle<()> {
    let (plan, seed) = (plan.nemesis.clone(), seed::stream(plan.seed, "nemesis"));
    let (fault_context, reports) = (fault_context.clone(), reports.clone());
    tokio::spawn(async move {
        schedule::conduct(&plan, &fault_context, seed, &reports, triggers, finished).await;
    })
}

/// Builds the context for faults, with the cluster's current members.
pub(super) async fn build_fault_context(
    system: &RunningSystem<'_>,
    plan: &Plan,
    sections: &Arc<CriticalSections>,
) -> FaultContext {
    let context = FaultContext {
        nodes: system.cluster.ids().to_vec(),
        processes: Arc::clone(&system.cluster) as _,
        fabric: Arc::clone(&system.fabric),
        clients: Arc::<CriticalSections>::clone(sections),
        tasks: FaultTasks::default(),
        roles: ClusterRoles::default(),
        members: None,
        recovery: plan.recovery.0,
    };
    let observed = context.with_current_roles().await;
    FaultContext {
        members: observed.roles.members.clone(),
        ..observed
    }
}

/// Injects the plan's crash faults while a node first creates its files, except in containers.
pub(super) async fn strike_first_start(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    context: &FaultContext,
) {
    /// Each fault may strike for a quarter of the plan's time, but at most for `BUDGET_MAX`.
    const BUDGET_DIVISOR: u32 = 4;
    const BUDGET_MAX: Duration = Duration::from_secs(15);
    // Repeating the first start empties the node's directory. That of a container must not be
    // emptied, since it also holds the mount points.
    if !system.target.images().is_empty() {
        return;
    }
    let plan = run.plan;
    // After each strike the node starts anew, so it gets at least the time for a first start.
    let context = FaultContext {
        recovery: plan.ready.0.max(plan.recovery.0),
        ..context.clone()
    };
    let seed = seed::stream(plan.seed, "nemesis");
    let budget_per_fault = (plan.time.0 / BUDGET_DIVISOR).min(BUDGET_MAX);
    schedule::strike_first_start(
        &plan.nemesis,
        &context,
        seed,
        budget_per_fault,
        &system.fault_reports,
        run.context.stop.clone(),
    )
    .await;
}
