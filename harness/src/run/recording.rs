//! Records a run or its baseline: steps 2 to 5 of [`execute`](super::execute()).

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tribunal_nemesis::schedule::StepTriggers;
use tribunal_nemesis::{FaultContext, FaultRequirement, schedule};
use tribunal_results::run::RunDir;
use tribunal_results::{FaultEvent, OperationKind};
use tribunal_targets::target::exchanges::ExchangeLog;
use tribunal_workloads::generator::Generator;
use tribunal_workloads::{SystemFacts, WorkloadGenerators};

use super::context::PhaseTimer;
use super::context::environment::ActiveRun;
use super::context::recorded::{RecordedRun, RecordingKind};
use super::context::requests;
use super::context::status::StatusDisplay;
use super::network::switch_trigger::SwitchTrigger;
use super::step1_plan::baseline;
use super::step1_plan::baseline::BaselineObservations;
use super::step2_start::diagnosis::{WorkingSystem, diagnose};
use super::step2_start::resources::{RunResources, RunningSystem, unless_stopped, wait_recovered};
use super::step3_drive::bursts::BurstyLoad;
use super::step3_drive::driver::ClientDriver;
use super::step3_drive::load::{
    build_generators, build_preparation, build_triggers, open_clients, overtime_max, system_facts,
    workload_context,
};
use super::step3_drive::obligations::ObligationMonitor;
use super::step3_drive::probe::probe_resource_support;
use super::step4_inject::critical_sections::CriticalSections;
use super::step4_inject::node_monitors::{self, FailFastMonitor, NodeMonitors};
use super::step5_settle::catch_up::repeat_finals_until_rules_hold;
use super::step5_settle::finale::{
    continue_until_recovered, ok_and_total_counts, read_back, run_final_operations,
};
use super::step5_settle::replicas::ReplicaMonitor;
use crate::cluster::{ClusterError, ProbeFault, UnreadyNode, pending_heals};
use crate::judge::{Diagnosis, ExecutionOutcome, FrozenRun, LiveCheckProcess};
use crate::program::clock::RunClock;
use crate::program::secrets;
use crate::record;
use crate::suite::plan::Plan;
use crate::suite::seed;

/// Records the run or its baseline, in this process. With `may_abandon`, the start-up ends early if the
/// nodes need the switch.
pub(super) async fn record_here(
    run: ActiveRun<'_>,
    kind: RecordingKind,
    may_abandon: bool,
    phases: &mut PhaseTimer,
) -> RecordedRun {
    let trigger = match kind {
        RecordingKind::Baseline => SwitchTrigger::IfStuck,
        // Such a run cannot be repeated, so it would have no way back to a server on this machine.
        RecordingKind::Run if run.plan.may_inherit_state() => SwitchTrigger::IfStuck,
        RecordingKind::Run => SwitchTrigger::BeforeLoad,
    };
    let mut resources = RunResources::new(
        requests::should_log(run.plan),
        may_abandon.then_some(trigger),
    );
    let log = Arc::new(ExchangeLog::default());
    let run = ActiveRun {
        exchanges: run.plan.has_own_client().then_some(&log),
        ..run
    };
    match kind {
        RecordingKind::Baseline => {
            phases
                .measure("baseline", record_baseline(resources, run))
                .await
        }
        RecordingKind::Run => {
            let mut frozen = None;
            let result = start_and_run_load(&mut resources, run, phases, &mut frozen).await;
            finish_recording(resources, run, phases, result, frozen).await
        }
    }
}

pub(super) async fn finish_recording(
    resources: RunResources,
    run: ActiveRun<'_>,
    phases: &mut PhaseTimer,
    result: anyhow::Result<()>,
    frozen: Option<FrozenRun>,
) -> RecordedRun {
    let findings = resources.inspect_setup(run.plan).await;
    let ending = tear_down(resources, run, phases, result, frozen).await;
    let observed = findings
        .logging_fabric
        .as_ref()
        .map(|fabric| fabric.take_request_log());
    diagnose(run, findings, (ending, observed.unwrap_or_default()))
}

/// Runs the workload briefly, on nodes of its own and without faults.
async fn record_baseline(mut resources: RunResources, run: ActiveRun<'_>) -> RecordedRun {
    let (phases, mut observed) = (&mut PhaseTimer::start(), BaselineObservations::default());
    // The nodes are set up for the faults, which may slow them down. But none strikes their first start.
    let mut calm = run.plan.clone();
    calm.nemesis = schedule::NemesisPlan::default();
    calm.use_clients_plainly();
    let result = async {
        if let Some(system) = resources.start(run, phases).await?
            && let Some(mut load) =
                prepare_load(ActiveRun { plan: &calm, ..run }, &system, phases).await?
        {
            run.status.phase("measuring the baseline");
            let generator = &mut *load.generators.main;
            let clients = (&mut load.clients, &*load.progress);
            observed = baseline::drive(run, &system, clients, generator).await;
        }
        Ok(())
    };
    let result = result.await;
    let recorded = finish_recording(resources, run, phases, result, None).await;
    baseline::conclude(run, recorded, observed).await
}

async fn start_and_run_load(
    resources: &mut RunResources,
    run: ActiveRun<'_>,
    phases: &mut PhaseTimer,
    frozen: &mut Option<FrozenRun>,
) -> anyhow::Result<()> {
    let Some(system) = resources.start(run, phases).await? else {
        return Ok(());
    };
    let Some(load) = prepare_load(run, &system, phases).await? else {
        return Ok(());
    };
    let (triggers, progress) = (build_triggers(run.plan), Arc::clone(&load.progress));
    // In the deterministic machine, a further timer would change what stored runs replay.
    let has_display = run.plan.deterministic.is_none();
    tokio::select! {
        biased;
        result = run_load(run, &system, load, triggers, phases, frozen) => result,
        never = progress.show_suspicions(run.status), if has_display => match never {},
    }
}

/// Stops everything that was started, whatever the `result`. The outcome's error lists the error of
/// `result` first, then any from the teardown.
async fn tear_down(
    resources: RunResources,
    run: ActiveRun<'_>,
    phases: &mut PhaseTimer,
    result: anyhow::Result<()>,
    frozen: Option<FrozenRun>,
) -> ExecutionOutcome {
    // Read the stop signal before the teardown. A stop during the teardown does not shorten the
    // run, so it does not count as an interruption.
    let interrupted = *run.context.stop.borrow();
    run.status.phase("stopping nodes");
    let cluster_error = result.as_ref().err().and_then(|it| it.downcast_ref());
    let diagnosis = if cluster_error.is_some_and(ClusterError::is_wrong_address) {
        Some(Diagnosis::WrongAddress)
    } else {
        resources
            .has_lost_history()
            .then_some(Diagnosis::LostHistory)
    };
    let mut problems = phases.measure("teardown", resources.release(run.dir)).await;
    problems.extend(pending_heals::heal_own_faults());
    let error = result.err().map(|e| format!("{e:#}"));
    let causes: Vec<String> = error.into_iter().chain(problems).collect();
    record::seal::seal_output(run.dir);
    record::data::free_preallocated_space(run.dir);
    let error = (!causes.is_empty()).then(|| secrets::mask_secrets(&causes.join("; ")));
    if let Some(error) = &error {
        tracing::error!("{error}");
    }
    ExecutionOutcome {
        error,
        diagnosis,
        interrupted,
        frozen,
        ..ExecutionOutcome::default()
    }
}

/// Connected clients, with the operations that they are about to invoke.
pub(super) struct PreparedLoad {
    generators: WorkloadGenerators,
    facts: SystemFacts,
    clients: ClientDriver,
    fault_context: FaultContext,
    progress: Arc<ObligationMonitor>,
}

/// Connects the clients and runs the workload's preparation. Returns `None` if none of the
/// preparation's operations succeeded.
pub(super) async fn prepare_load(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    phases: &mut PhaseTimer,
) -> anyhow::Result<Option<PreparedLoad>> {
    let (plan, mut stop) = (run.plan, run.context.stop.clone());
    let can_renew = workload_context(plan)
        .available
        .contains(&OperationKind::Renew);
    let sections = Arc::new(
        CriticalSections::new(*system.recorder.clock())
            .with_terms(plan.held_until(), can_renew)
            .sparing_shared_adapters(plan.strikes_adapters())
            .with_adapters(Arc::clone(&system.adapters)),
    );
    let fault_context = system.fault_context(plan, &sections).await;
    fault_context.limit_waits(plan.restart_patience(), stop.clone());
    if plan.nemesis.needs().contains(&FaultRequirement::Disk) {
        phases
            .measure(
                "first start",
                strike_first_start(run, system, &fault_context),
            )
            .await;
    }
    let mut facts = system_facts(plan, &system.target, run.key_suffix)?;
    if plan.tests_resource() {
        let probe = unless_stopped(
            &mut stop,
            probe_resource_support(run, system, &fault_context, &facts.names),
        );
        facts.resource_operations = phases
            .measure("probe", probe)
            .await
            .transpose()?
            .unwrap_or_default();
    }
    let mut clients = open_clients(run, system, &fault_context, Arc::clone(&sections))?;
    let progress = ObligationMonitor::new(plan, *system.recorder.clock());
    let mut generators = build_generators(plan, &facts)?;
    let monitor = Arc::clone(&progress);
    let bursty = BurstyLoad::new(generators.main, plan, move || monitor.needs_load());
    generators.main = Box::new(bursty);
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
        if matches!(ok_and_total_counts(system.recorder), (0, 1..)) {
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

/// Lets the plan's crash faults strike while the node creates its files.
async fn strike_first_start(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    context: &FaultContext,
) {
    /// Each fault gets a quarter of the plan's time for that, up to this limit.
    const BUDGET_MAX: Duration = Duration::from_secs(15);
    let plan = run.plan;
    let context = FaultContext {
        recovery: plan.ready.0.max(plan.recovery.0),
        ..context.clone()
    };
    let settings = (
        seed::stream(plan.seed, "nemesis"),
        (plan.time.0 / 4).min(BUDGET_MAX),
    );
    // The directory of a container also holds its mount points.
    if system.target.images(&plan.target.options).is_empty() {
        schedule::strike_first_start(
            &plan.nemesis,
            &context,
            settings,
            &system.fault_reports,
            run.context.stop.clone(),
        )
        .await;
    }
}

/// Steps 3 to 5: runs the workload under faults, heals them, and runs the final operations. Sets
/// `frozen` and skips step 5 if `--fail-fast` paused the nodes.
pub(super) async fn run_load(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    mut load: PreparedLoad,
    triggers: Arc<StepTriggers>,
    phases: &mut PhaseTimer,
    frozen: &mut Option<FrozenRun>,
) -> anyhow::Result<()> {
    let (plan, dir, status) = (run.plan, run.dir, run.status);
    let (context, clients) = (&load.fault_context, &mut load.clients);
    let mut stop = run.context.stop.clone();
    status.phase("running");
    status.begin(system.recorder);
    let live_check = run.context.fail_fast.then(|| start_live_check(dir, status));
    let monitors = NodeMonitors::start(&triggers, system, context, dir)?;
    let replicas = ReplicaMonitor::start(run, system, &load.progress);
    let live_check = live_check.transpose()?;
    let progress = &load.progress;
    let workload = async {
        let (time_is_up, finished) = watch::channel(false);
        let _recovery_tasks = monitor_recovery(plan, system, progress, &triggers, &time_is_up);
        let nemesis = spawn_nemesis(
            plan,
            context,
            &system.fault_reports,
            Arc::clone(&triggers),
            finished,
        );
        let fail_fast = live_check
            .map(|check| FailFastMonitor::start(check, context, nemesis.abort_handle(), &stop));
        let generator = &mut *load.generators.main;
        let pace = (&*triggers, &**progress);
        *frozen = drive_clients(plan, pace, clients, generator, fail_fast, &stop).await;
        time_is_up.send_replace(true);
        if frozen.is_none() && plan.has_operator_work() {
            continue_while(|| !nemesis.is_finished(), clients, generator, &stop).await;
        }
        match nemesis.await {
            // When `--fail-fast` pauses the nodes, it aborts the nemesis on purpose, so this is not
            // an error.
            Err(e) if e.is_cancelled() && frozen.is_some() => Ok(()),
            result => result.context("the nemesis failed"),
        }
    };
    phases.measure("workload", workload).await?;
    if let Some(frozen) = frozen {
        status.phase("frozen");
        let inspected = node_monitors::await_inspection(frozen, &mut stop);
        phases.measure("frozen", inspected).await;
        return Ok(());
    }
    if system.is_failing() {
        return Ok(());
    }

    settle(run, system, load, (monitors, replicas), phases).await
}

/// Step 5: heals all faults, and shows the final state.
async fn settle(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    mut load: PreparedLoad,
    (monitors, replicas): (NodeMonitors, ReplicaMonitor),
    phases: &mut PhaseTimer,
) -> anyhow::Result<()> {
    let (plan, status, mut stop) = (run.plan, run.status, run.context.stop.clone());
    let (context, clients, progress) = (&load.fault_context, &mut load.clients, &load.progress);
    status.phase("settling");
    let settled = heal_and_wait_ready(plan, system, context, &mut stop);
    let is_ready = phases.measure("settle", settled).await?;
    if is_ready {
        status.phase("waiting for operations to succeed");
        let continued =
            continue_until_recovered(progress, clients, &mut *load.generators.main, &mut stop);
        phases.measure("recovery", continued).await;
    }
    if progress.is_system_dead() {
        return Ok(());
    }
    status.phase("reading the final state");
    let generator = (load.generators.finale, &load.facts);
    let finale = async {
        let since = system.stalls.now();
        run_final_operations(plan, system, progress, clients, generator, &mut stop).await?;
        read_back((run, system), progress, clients, since, &mut stop).await?;
        repeat_finals_until_rules_hold(run, system, clients, &mut stop).await?;
        replicas.finish(&mut stop).await
    };
    phases.measure("finale", finale).await?;
    drop(monitors);
    // A node that is not ready is still being probed.
    if is_ready && let Some(bypass) = system.bypass {
        unless_stopped(&mut stop, bypass.watch_idle_nodes()).await;
    }
    Ok(())
}

/// Makes random faults wait for the system to recover. Dropping the result stops the tasks that
/// enforce the time limits.
fn monitor_recovery(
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
        // Faults usually last until the last call has ended, but now that call waits for their end.
        let (time, time_is_up, monitor) = (
            plan.time.0.saturating_add(overtime_max(plan)),
            time_is_up.clone(),
            Arc::clone(progress),
        );
        let triggers = Arc::clone(triggers);
        tasks.spawn(async move {
            triggers.sleep_on_schedule(time).await;
            monitor.wait_for_evidence().await;
            time_is_up.send_replace(true);
        });
    }
    tasks
}

fn start_live_check(dir: &RunDir, status: &StatusDisplay) -> anyhow::Result<LiveCheckProcess> {
    let process = LiveCheckProcess::start(dir.path());
    let process = process.context("cannot start the live check")?;
    status.follow(process.followed());
    Ok(process)
}

/// Step 3: clients invoke the workload's operations until the plan's time is up. Returns the paused
/// nodes if an anomaly froze the run.
async fn drive_clients(
    plan: &Plan,
    (triggers, progress): (&StepTriggers, &ObligationMonitor),
    clients: &mut ClientDriver,
    generator: &mut dyn Generator,
    fail_fast: Option<FailFastMonitor>,
    stop: &watch::Receiver<bool>,
) -> Option<FrozenRun> {
    let mut halted =
        (fail_fast.as_ref()).map_or_else(|| stop.clone(), FailFastMonitor::halt_signal);
    let clock = RunClock::start();
    let overtime = || {
        let stopped = triggers.stopped_time();
        let is_due = Duration::from_nanos(clock.now()) >= plan.time.0 + stopped;
        let for_evidence = if is_due {
            progress
                .evidence_overtime()
                .max(progress.step_down_overtime())
        } else {
            Duration::ZERO
        };
        let for_coverage = progress.coverage_time().saturating_sub(plan.time.0);
        triggers
            .overtime()
            .max(for_coverage.max(for_evidence).saturating_add(stopped))
    };
    clients.is_under_load = true;
    clients
        .run_for_at_least(plan.time.0, overtime, generator, &mut halted)
        .await;
    progress.end_main_phase();
    drop(halted);
    fail_fast?.finish().await
}

/// Keeps the load running for a nemesis that waits for the system, which may need writes to advance.
async fn continue_while(
    is_waiting: impl Fn() -> bool,
    clients: &mut ClientDriver,
    generator: &mut dyn Generator,
    stop: &watch::Receiver<bool>,
) {
    const POLL_INTERVAL: Duration = Duration::from_millis(50);
    let clock = RunClock::start();
    let overtime = || (Duration::from_nanos(clock.now()) + POLL_INTERVAL) * u32::from(is_waiting());
    clients
        .run_for_at_least(Duration::ZERO, overtime, generator, &mut stop.clone())
        .await;
}

/// Step 4: injects and heals faults until the time is up.
fn spawn_nemesis(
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

/// Step 5: heals everything and waits until every node is ready again. This is the liveness check;
/// if the user stops the run, it is skipped.
///
/// A node that died or does not become ready is recorded as a failure of the system. A node that
/// cannot be started or probed is a harness error. Returns whether all nodes are ready.
async fn heal_and_wait_ready(
    plan: &Plan,
    system: &RunningSystem<'_>,
    fault_context: &FaultContext,
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<bool> {
    let mut problems = schedule::heal_all(fault_context).await;
    for problem in &problems {
        tracing::warn!("while healing: {problem}");
    }
    if !fault_context.tasks.pending_heals().is_empty() {
        anyhow::bail!("not every node could be healed");
    }
    let since = system.stalls.now();
    let ready = wait_recovered(&*system.cluster, system.stalls, plan.recovery.0);
    let Some(Err(e)) = unless_stopped(stop, ready).await else {
        return Ok(true);
    };
    tracing::warn!("after healing: {e}");
    let is_unknown = |node: &UnreadyNode| node.probe_fault == Some(ProbeFault::AnswerTooLong);
    match e {
        ClusterError::NotReady { nodes, .. } if !nodes.iter().all(is_unknown) => {
            let time_allowed = system.stalls.elapsed_since(since);
            for unready in nodes.iter().filter(|node| !is_unknown(node)) {
                system
                    .cluster
                    .mark_unresponsive(&unready.node, time_allowed);
            }
            Ok(false)
        }
        ClusterError::Died { .. } => Ok(false),
        harness_error => {
            problems.push("after healing".into());
            Err(anyhow::Error::new(harness_error).context(problems.join("; ")))
        }
    }
}
