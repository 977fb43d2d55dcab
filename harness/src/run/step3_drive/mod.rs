//! Step 3: connects the clients ([`prepare_load`]), and lets them invoke operations ([`drive_clients`]).
//!
//! | module | what it does |
//! |---|---|
//! | `load` | builds the clients and the generators of a plan |
//! | [`driver`] | invokes operations, and records their completions |
//! | `obligations` | follows whether the system works again after a fault, and makes the next one wait |
//! | `probe` | finds out what an HTTP resource supports |
//! | `bursts` | adds idle periods to the workload |

mod bursts;
pub mod driver;
pub(super) mod load;
pub(super) mod obligations;
mod probe;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tribunal_nemesis::schedule::StepTriggers;
use tribunal_nemesis::{FaultContext, FaultRequirement};
use tribunal_results::OperationKind;
use tribunal_workloads::{SystemFacts, WorkloadGenerators};

use self::bursts::BurstyLoad;
use self::driver::ClientDriver;
use self::load::{
    build_generators, build_preparation, open_clients, system_facts, workload_context,
};
use self::obligations::ObligationMonitor;
use self::probe::probe_resource_support;
use super::context::environment::ActiveRun;
use super::context::unless_stopped;
use super::step2_start::resources::RunningSystem;
use super::step4_inject::critical_sections::CriticalSections;
use super::step4_inject::{build_fault_context, strike_first_start};
use crate::program::clock::RunClock;
use crate::suite::plan::Plan;

/// Connected clients, with the operations that they are about to invoke.
pub(super) struct PreparedLoad {
    pub(super) generators: WorkloadGenerators,
    pub(super) facts: SystemFacts,
    pub(super) clients: ClientDriver,
    pub(super) fault_context: FaultContext,
    pub(super) progress: Arc<ObligationMonitor>,
}

/// Lets disk faults strike the first start of the nodes, builds the workload, connects the clients, and
/// runs the workload's preparation. `None` if no operation of the preparation succeeded.
pub(super) async fn prepare_load(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
) -> anyhow::Result<Option<PreparedLoad>> {
    let ActiveRun { plan, phases, .. } = run;
    let mut stop = run.context.stop.clone();
    let sections = Arc::new(build_critical_sections(plan, system));
    let fault_context = build_fault_context(system, plan, &sections).await;
    fault_context.limit_waits(plan.restart_patience(), stop.clone());
    if plan.nemesis.needs().contains(&FaultRequirement::Disk) {
        let strike = strike_first_start(run, system, &fault_context);
        phases.measure("first start", strike).await;
    }
    let facts = gather_facts(run, system, &fault_context, &mut stop).await?;

    let mut clients = open_clients(run, system, &fault_context, Arc::clone(&sections))?;
    let progress = ObligationMonitor::new(plan, *system.recorder.clock());
    let mut generators = build_generators(plan, &facts)?;
    let monitor = Arc::clone(&progress);
    let needs_load = move || monitor.needs_load();
    generators.main = Box::new(BurstyLoad::new(generators.main, plan, needs_load));
    clients.setup_check.clone_from(&system.setup_check);
    clients.steering = Some(Arc::clone(&progress.steering));
    system
        .recorder
        .set_observers(vec![Arc::clone(&progress) as _, sections]);
    run.status.phase("connecting clients");
    let connected = unless_stopped(&mut stop, clients.connected());
    phases.measure("connect", connected).await.transpose()?;

    if let Some(mut preparation) = build_preparation(plan, &facts)? {
        run.status.phase("preparing the load");
        let prepared = clients.run_for(plan.ready.0, &mut *preparation, &mut stop);
        phases.measure("preparation", prepared).await;
        // If no preparation operation succeeded, the workload would fail too, so skip it. The
        // checkers report why the preparation failed.
        let totals = system.recorder.totals();
        if totals.succeeded() == 0 && totals.completed() > 0 {
            return Ok(None);
        }
    }
    Ok(Some(PreparedLoad {
        generators,
        facts,
        clients,
        fault_context,
        progress,
    }))
}

/// The facts that the workload needs. If it tests a resource, probes which operations that supports.
async fn gather_facts(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    fault_context: &FaultContext,
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<SystemFacts> {
    let mut facts = system_facts(run.plan, &*system.target, run.key_suffix)?;
    if run.plan.tests_resource() {
        let probe = probe_resource_support(run, system, fault_context, &facts.names);
        let supported = run
            .phases
            .measure("probe", unless_stopped(stop, probe))
            .await;
        facts.resource_operations = supported.transpose()?.unwrap_or_default();
    }
    Ok(facts)
}

/// Builds the tracker of the clients that hold a lock, through which faults can pause them.
fn build_critical_sections(plan: &Plan, system: &RunningSystem<'_>) -> CriticalSections {
    let can_renew = workload_context(plan)
        .available
        .contains(&OperationKind::Renew);
    CriticalSections::new(*system.recorder.clock())
        .with_terms(plan.held_until(), can_renew)
        .sparing_shared_adapters(plan.strikes_adapters())
        .with_adapters(Arc::clone(&system.adapters))
}

/// Lets the clients invoke the workload's operations until the plan's time is up. The load lasts longer
/// if the schedule of faults is late, or the run lacks evidence or coverage.
pub(super) async fn drive_clients(
    plan: &Plan,
    load: &mut PreparedLoad,
    triggers: &StepTriggers,
    mut stop: watch::Receiver<bool>,
) {
    let PreparedLoad {
        clients,
        generators,
        progress,
        ..
    } = load;
    let planned_time = plan.time.0;
    let clock = RunClock::start();
    let overtime = || {
        // While a step of the nemesis waits for the system, the schedule is paused. That postpones
        // the planned end, and with it the overtime for evidence and coverage.
        let paused_time = triggers.stopped_time();
        let is_past_end = Duration::from_nanos(clock.now()) >= planned_time + paused_time;
        let for_evidence = if is_past_end {
            progress
                .evidence_overtime()
                .max(progress.step_down_overtime())
        } else {
            Duration::ZERO
        };
        let for_coverage = progress.coverage_time().saturating_sub(planned_time);
        let for_missing_results = for_coverage.max(for_evidence).saturating_add(paused_time);
        let for_late_schedule = triggers.overtime();
        for_late_schedule.max(for_missing_results)
    };
    clients.is_under_load = true;
    clients
        .run_for_at_least(planned_time, overtime, &mut *generators.main, &mut stop)
        .await;
    progress.end_main_phase();
}

/// Keeps the load running for a nemesis that waits for the system, which may need writes to advance.
pub(super) async fn continue_while(
    is_waiting: impl Fn() -> bool,
    load: &mut PreparedLoad,
    mut stop: watch::Receiver<bool>,
) {
    const POLL_INTERVAL: Duration = Duration::from_millis(50);
    let clock = RunClock::start();
    // As long as the nemesis waits, the end of the load stays one interval ahead.
    let overtime = || {
        if is_waiting() {
            Duration::from_nanos(clock.now()) + POLL_INTERVAL
        } else {
            Duration::ZERO
        }
    };
    let generator = &mut *load.generators.main;
    load.clients
        .run_for_at_least(Duration::ZERO, overtime, generator, &mut stop)
        .await;
}
