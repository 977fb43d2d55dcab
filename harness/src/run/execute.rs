//! One run, from its plan to its report: [`execute`] lists the steps above what does them.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tribunal_nemesis::fabric::Fabric;
use tribunal_nemesis::schedule::{NemesisChange, StepTriggers};
use tribunal_nemesis::{FaultContext, schedule};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{FaultEvent, ResultClass, RunVerdict};
use tribunal_workloads::generator::Generator;

use super::cluster::ClusterError;
use super::context::{ActiveRun, PhaseTimer, RunContext, RunHooks, RunOutcome};
use super::critical_sections::CriticalSections;
use super::directory::{self, DiskReserve};
use super::drive::ClientDriver;
use super::finale::{completed, finale};
use super::leftovers::LeftoverRegister;
use super::load::{facts, generators_for, open_clients, preparation_for};
use super::monitor::{self, FailFastMonitor, NodeMonitors};
use super::stage::{RunningSystem, Stage, unless_stopped, wait_ready};
use super::status::StatusDisplay;
use super::{debts, deterministic, logging, redact};
use crate::judge::{self, ExecutionOutcome, FrozenRun, LiveCheckProcess};
use crate::program::secrets;
use crate::record;
use crate::suite::plan::Plan;
use crate::suite::seed;

/// Runs a plan:
///
/// 1. **plan**: `directory::create` writes what will be run into a new run directory;
/// 2. **start**: `Stage::start` begins the record, opens the network and starts the nodes;
/// 3. **drive**: `drive` has clients invoke the operations of the workload;
/// 4. **inject**: `inject` meanwhile injects and heals faults;
/// 5. **settle**: `settle` heals everything and waits for the nodes, `finale` invokes the final
///    operations and reads back what was written, and `Stage::take_down` stops everything;
/// 6. **judge**: `judge::in_child` runs the checkers on the record, in a child process;
/// 7. **report**: `report` writes the verdict and draws the reports.
///
/// `record_run` does steps 2 to 5; for a deterministic run, it does so inside an emulated
/// machine. After step 1, whatever goes wrong is part of the result.
///
/// # Errors
/// If the run directory cannot be made or written to.
pub async fn execute(
    plan: &Plan,
    context: &RunContext,
    status: &StatusDisplay,
) -> anyhow::Result<RunOutcome> {
    let mut phases = PhaseTimer::start();
    let (dir, mut info) = directory::create(plan, context)?;
    let reserve = DiskReserve::take(&dir);
    let leftovers = LeftoverRegister::begin(&dir).context("cannot begin the list of leftovers")?;
    logging::to_file(&dir.log());

    let key_suffix = info.machine.get(record::KEY_SUFFIX).cloned();
    let run = ActiveRun {
        key_suffix: key_suffix.as_deref(),
        plan,
        dir: &dir,
        context,
        status,
    };
    let ending = match plan.deterministic.is_some() {
        true => deterministic::run(run, &mut phases, &mut info).await,
        false => record_run(run, &mut phases, &()).await,
    };
    drop(reserve);

    status.phase("judging");
    let judgement = phases.during("judge", judge::in_child(&dir, plan)).await;
    let mut verdict = judge::conclude(plan, &judgement, &ending);

    status.phase("writing the report");
    // An error of judging is not kept in `run.json`: the record can be judged again.
    info.error.clone_from(&ending.error);
    report(plan, &dir, &mut info, &mut verdict, phases);
    directory::link_latest(&dir);
    if let Err(e) = leftovers.end() {
        tracing::warn!("cannot remove the list of leftovers: {e}");
    }
    logging::to_nowhere();
    status.phase("done");
    Ok(RunOutcome {
        dir,
        info,
        verdict,
        frozen: ending.frozen.is_some(),
    })
}

/// Steps 2 to 5: runs a plan against real processes and records it in `dir`. Whatever goes wrong,
/// everything that was started is taken down again, and the first cause comes first in the error.
pub(super) async fn record_run(
    run: ActiveRun<'_>,
    phases: &mut PhaseTimer,
    hooks: &dyn RunHooks,
) -> ExecutionOutcome {
    let mut stage = Stage::default();
    let played = play(&mut stage, run, phases, hooks).await;
    let frozen = stage.frozen.take();
    // A stop that comes later cuts nothing off.
    let interrupted = *run.context.stop.borrow();
    run.status.phase("stopping nodes");
    let mut problems = phases.during("teardown", stage.take_down(run.dir)).await;
    problems.extend(debts::heal_own());
    let error = played.err().map(|e| format!("{e:#}"));
    let causes: Vec<String> = error.into_iter().chain(problems).collect();
    redact::output_files(run.dir);
    let error = (!causes.is_empty()).then(|| secrets::mask(&causes.join("; ")));
    if let Some(error) = &error {
        tracing::error!("{error}");
    }
    ExecutionOutcome {
        error,
        interrupted,
        frozen,
    }
}

async fn play(
    stage: &mut Stage,
    run: ActiveRun<'_>,
    phases: &mut PhaseTimer,
    hooks: &dyn RunHooks,
) -> anyhow::Result<()> {
    let ActiveRun { dir, status, .. } = run;
    let mut stop = run.context.stop.clone();
    let Some(system) = stage.start(run, phases).await? else {
        return Ok(());
    };
    let next = next_plan(hooks, status, system.fabric)?;
    let plan = next.as_ref().unwrap_or(run.plan);
    let sections = Arc::new(CriticalSections::new(*system.recorder.clock()));
    let field = system.fault_context(plan, &sections).await;
    let mut clients = open_clients(plan, &system, &field, sections)?;
    let facts = facts(plan, &system.target, run.key_suffix)?;
    let mut generators = generators_for(plan, &facts)?;
    let connected = unless_stopped(&mut stop, clients.connected());
    phases.during("connect", connected).await.transpose()?;

    if let Some(mut preparation) = preparation_for(plan, &facts)? {
        status.phase("preparing the load");
        let prepared = clients.run_for(plan.ready.0, &mut *preparation, &mut stop);
        phases.during("preparation", prepared).await;
        // Failures of the load would only be its consequence. The checkers report the cause.
        if matches!(completed(system.recorder), (0, 1..)) {
            return Ok(());
        }
    }

    status.phase("running");
    status.begin(system.recorder);
    let live_check = run.context.fail_fast.then(|| check_live(dir, status));
    let triggers = step_triggers(plan, system.fabric, hooks);
    let _monitors = NodeMonitors::start(&triggers, &system, &field, dir)?;
    let live_check = live_check.transpose()?;
    let workload = async {
        let (time_is_up, finished) = watch::channel(false);
        let nemesis = inject(plan, &field, &system.fault_reports, triggers, finished);
        let fail_fast = live_check
            .map(|check| FailFastMonitor::start(check, &field, nemesis.abort_handle(), &stop));
        let frozen = drive(plan, &mut clients, &mut *generators.main, fail_fast, &stop).await;
        time_is_up.send_replace(true);
        match nemesis.await {
            Err(e) if e.is_cancelled() && frozen.is_some() => (frozen, Ok(())),
            ended => (frozen, ended.context("the nemesis failed")),
        }
    };
    let (frozen, ended) = phases.during("workload", workload).await;
    if let Some(frozen) = frozen {
        let frozen = &*stage.frozen.insert(frozen);
        ended?;
        status.phase("frozen");
        let inspected = monitor::await_inspection(frozen, &mut stop);
        phases.during("frozen", inspected).await;
        return Ok(());
    }
    ended?;

    status.phase("settling");
    let settled = settle(plan, &system, &field, &mut stop);
    if !phases.during("settle", settled).await? {
        // A cluster with a missing node owes no answers.
        clients.tracker = None;
    }
    let generator = (generators.finale, &facts);
    let finale = finale(plan, &system, &mut clients, generator, &mut stop);
    phases.during("finale", finale).await
}

/// Asks the host for another plan, which the run goes on with.
fn next_plan(
    hooks: &dyn RunHooks,
    status: &StatusDisplay,
    fabric: &Fabric,
) -> anyhow::Result<Option<Plan>> {
    let next = hooks.ready()?;
    if let Some(plan) = &next {
        status.turn_to(plan);
        fabric.reseed(seed::stream(plan.seed, "links"));
    }
    Ok(next)
}

fn check_live(dir: &RunDir, status: &StatusDisplay) -> anyhow::Result<LiveCheckProcess> {
    let process = LiveCheckProcess::start(dir.path());
    let process = process.context("cannot start the process that follows the run")?;
    status.follow(process.followed());
    Ok(process)
}

/// What the steps of the nemesis wait for. The host can change the seeds here.
fn step_triggers(plan: &Plan, fabric: &Arc<Fabric>, hooks: &dyn RunHooks) -> Arc<StepTriggers> {
    let triggers = Arc::new(StepTriggers::of(&plan.nemesis));
    let (nemesis, links) = (Arc::downgrade(&triggers), Arc::downgrade(fabric));
    hooks.on_reseed(Box::new(move |change| {
        if let Some(triggers) = nemesis.upgrade() {
            triggers.change(NemesisChange {
                seed: seed::stream(change.seed, "nemesis"),
                ..change.clone()
            });
        }
        if let Some(fabric) = links.upgrade() {
            fabric.reseed(seed::stream(change.seed, "links"));
        }
    }));
    triggers
}

/// Step 3: clients invoke the operations of the workload until the plan's time is over. Returns the
/// state of the nodes if an anomaly paused them.
async fn drive(
    plan: &Plan,
    clients: &mut ClientDriver,
    generator: &mut dyn Generator,
    fail_fast: Option<FailFastMonitor>,
    stop: &watch::Receiver<bool>,
) -> Option<FrozenRun> {
    let Some(fail_fast) = fail_fast else {
        clients
            .run_for(plan.time.0, generator, &mut stop.clone())
            .await;
        return None;
    };
    let mut halted = fail_fast.halted();
    clients.run_for(plan.time.0, generator, &mut halted).await;
    drop(halted);
    fail_fast.end().await
}

/// Step 4: injects and heals faults until the time is up.
fn inject(
    plan: &Plan,
    field: &FaultContext,
    reports: &mpsc::Sender<FaultEvent>,
    triggers: Arc<StepTriggers>,
    finished: watch::Receiver<bool>,
) -> JoinHandle<()> {
    let (plan, seed) = (plan.nemesis.clone(), seed::stream(plan.seed, "nemesis"));
    let (field, reports) = (field.clone(), reports.clone());
    tokio::spawn(async move {
        schedule::conduct(&plan, &field, seed, &reports, triggers, finished).await;
    })
}

/// Step 5: heals everything and waits until every node is ready again. This is the liveness check;
/// if the user stops the run, it is skipped.
///
/// A node that died or does not become ready is a failure of the system, and recorded; one that
/// cannot be started or asked is a harness error. Returns whether no node is missing.
async fn settle(
    plan: &Plan,
    system: &RunningSystem<'_>,
    field: &FaultContext,
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<bool> {
    let mut problems = schedule::heal_all(field).await;
    for problem in &problems {
        tracing::warn!("while healing: {problem}");
    }
    if !field.tasks.debts().is_empty() {
        anyhow::bail!("not every node could be healed");
    }
    let since = system.stalls.now();
    let ready = wait_ready(system.cluster, system.stalls, plan.recovery.0);
    let Some(Err(e)) = unless_stopped(stop, ready).await else {
        return Ok(true);
    };
    tracing::warn!("after healing: {e}");
    match e {
        ClusterError::NotReady { nodes, .. } => {
            let had = system.stalls.had(since);
            for unready in nodes {
                system.cluster.mark_unresponsive(&unready.node, had);
            }
            Ok(false)
        }
        ClusterError::Died { .. } => Ok(false),
        ours => {
            problems.push("after healing".into());
            Err(anyhow::Error::new(ours).context(problems.join("; ")))
        }
    }
}

/// Step 7: completes `info` and `verdict`, and writes all that is drawn from the record.
fn report(
    plan: &Plan,
    dir: &RunDir,
    info: &mut RunInfo,
    verdict: &mut RunVerdict,
    phases: PhaseTimer,
) {
    directory::use_display_names(info, verdict);
    info.class = verdict.class;
    if verdict.class == ResultClass::Violation {
        crate::program::abort::set_abort_code(verdict.class.exit_code());
    }
    let is_finding = !plan.expect.is_empty() && verdict.class == ResultClass::Pass;
    let finding = plan.finding.as_ref().filter(|_| is_finding);
    info.finding = finding.map(|it| it.says_of(directory::tested(info)));
    phases.finish(info, plan.time.0);
    let Err(error) = record::write_all(dir, info, verdict, plan) else {
        return;
    };
    tracing::error!("{error:#}");
    let text = format!("{error:#}; free some space and run again");
    let text = match info.error.take() {
        Some(cause) => format!("{cause}; {text}"),
        None => text,
    };
    // A violation counts even if it cannot be written down.
    if verdict.class != ResultClass::Violation {
        verdict.class = ResultClass::HarnessError;
        verdict.reason = "harness-error".into();
        verdict.claim.clone_from(&text);
        info.class = verdict.class;
    }
    info.error = Some(text);
}
