//! Steps 2 to 5, which together make one *recording*: they leave a history in the run directory.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_nemesis::schedule::StepTriggers;
use tribunal_results::run::RunDir;
use tribunal_targets::target::exchanges::ExchangeLog;

use super::context::environment::ActiveRun;
use super::context::recorded::{RecordedRun, RecordingKind};
use super::context::requests;
use super::context::status::StatusDisplay;
use super::step1_plan::baseline;
use super::step2_start::resources::{RunResources, RunningSystem};
use super::step3_drive::load::build_triggers;
use super::step3_drive::obligations::monitor_recovery;
use super::step3_drive::{PreparedLoad, continue_while, drive_clients, prepare_load};
use super::step4_inject::node_monitors::{FailFastMonitor, NodeMonitors, await_inspection};
use super::step4_inject::spawn_nemesis;
use super::step5_settle::replicas::ReplicaMonitor;
use super::step5_settle::{finish_recording, settle};
use crate::judge::{ExecutionOutcome, FrozenRun, LiveCheckProcess};

/// Records the run or its baseline, in this process.
pub(super) async fn record_here(run: ActiveRun<'_>, kind: RecordingKind) -> RecordedRun {
    let mut resources = RunResources::new(requests::should_log(run.plan));
    let log = Arc::new(ExchangeLog::default());
    let run = ActiveRun {
        exchanges: run.plan.has_own_client().then_some(&log),
        ..run
    };
    match kind {
        RecordingKind::Baseline => {
            let recording = baseline::record(resources, run);
            run.phases.measure("baseline", recording).await
        }
        RecordingKind::Run => {
            let mut ending = ExecutionOutcome::default();
            let result = start_and_run_load(&mut resources, run, &mut ending).await;
            finish_recording(resources, run, result, ending).await
        }
    }
}

/// Starts the system, prepares the load, and calls [`run_load`] while suspected outages are displayed.
/// Returns early, without an error, if the start or the preparation is given up.
async fn start_and_run_load(
    resources: &mut RunResources,
    run: ActiveRun<'_>,
    ending: &mut ExecutionOutcome,
) -> anyhow::Result<()> {
    let Some(system) = resources.start(run).await? else {
        return Ok(());
    };
    let Some(load) = prepare_load(run, &system).await? else {
        return Ok(());
    };
    let triggers = build_triggers(run.plan);
    let progress = Arc::clone(&load.progress);
    let faults = load.fault_context.clone();
    // Showing suspicions needs a timer. In the deterministic machine, that timer would change the
    // order of events, so stored runs would no longer replay.
    let shows_suspicions = run.plan.deterministic.is_none();
    tokio::select! {
        biased;
        result = run_load(run, &system, load, triggers, ending) => result,
        never = progress.show_suspicions(run.status, &faults), if shows_suspicions => match never {},
    }
}

/// Steps 3 to 5: runs the workload under faults, heals them, and runs the final operations. Notes in
/// `ending` how far it came. Skips step 5 if `--fail-fast` paused the nodes.
pub(super) async fn run_load(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    mut load: PreparedLoad,
    triggers: Arc<StepTriggers>,
    ending: &mut ExecutionOutcome,
) -> anyhow::Result<()> {
    let ActiveRun { dir, status, .. } = run;
    status.phase("running");
    status.begin(system.recorder);
    let live_check = run.context.fail_fast.then(|| start_live_check(dir, status));
    let monitors = NodeMonitors::start(&triggers, system, &load.fault_context, dir)?;
    let replicas = ReplicaMonitor::start(run, system, &load.progress);
    let live_check = live_check.transpose()?;
    let workload = drive_and_inject(
        run,
        system,
        &mut load,
        &triggers,
        live_check,
        &mut ending.frozen,
    );
    run.phases.measure("workload", workload).await?;
    if let Some(frozen) = &ending.frozen {
        status.phase("frozen");
        let mut stop = run.context.stop.clone();
        let inspected = await_inspection(frozen, &mut stop);
        run.phases.measure("frozen", inspected).await;
        return Ok(());
    }
    // A system that has failed its calls from the start has nothing to recover from.
    if system.is_failing() {
        return Ok(());
    }
    settle(
        run,
        system,
        load,
        monitors,
        replicas,
        &mut ending.is_settled,
    )
    .await
}

/// Steps 3 and 4, side by side: the nemesis is a task that injects faults until the clients are done.
async fn drive_and_inject(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    load: &mut PreparedLoad,
    triggers: &Arc<StepTriggers>,
    live_check: Option<LiveCheckProcess>,
    frozen: &mut Option<FrozenRun>,
) -> anyhow::Result<()> {
    let plan = run.plan;
    let stop = &run.context.stop;
    let fault_context = &load.fault_context;
    let (time_is_up, finished) = watch::channel(false);
    let _recovery_tasks = monitor_recovery(plan, system, &load.progress, triggers, &time_is_up);
    let reports = &system.fault_reports;
    let nemesis = spawn_nemesis(plan, fault_context, reports, Arc::clone(triggers), finished);
    match live_check {
        Some(check) => {
            let fail_fast =
                FailFastMonitor::start(check, fault_context, nemesis.abort_handle(), stop);
            drive_clients(plan, load, triggers, fail_fast.halt_signal()).await;
            *frozen = fail_fast.finish().await;
        }
        None => drive_clients(plan, load, triggers, stop.clone()).await,
    }
    time_is_up.send_replace(true);
    // A command or a change of members may still be in progress, and may need writes to finish.
    if frozen.is_none() && plan.has_operator_work() {
        continue_while(|| !nemesis.is_finished(), load, stop.clone()).await;
    }
    match nemesis.await {
        // When `--fail-fast` pauses the nodes, it aborts the nemesis on purpose.
        Err(error) if error.is_cancelled() && frozen.is_some() => Ok(()),
        result => result.context("the nemesis failed"),
    }
}

fn start_live_check(dir: &RunDir, status: &StatusDisplay) -> anyhow::Result<LiveCheckProcess> {
    let process = LiveCheckProcess::start(dir.path());
    let process = process.context("cannot start the live check")?;
    status.follow(process.followed());
    Ok(process)
}
