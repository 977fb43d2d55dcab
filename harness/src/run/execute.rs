//! Executes one run, from its plan to its report. [`execute`] lists the steps.

use anyhow::Context as _;
use tribunal_results::RunVerdict;
use tribunal_results::run::{RunDir, RunInfo};

use super::context::{ActiveRun, PhaseTimer, RunContext, RunOutcome};
use super::directory::{self, DiskReserve};
use super::leftovers::LeftoverRegister;
use super::recorded::{RecordedRun, RecordingKind};
use super::report::judge_and_report;
use super::status::StatusDisplay;
use super::steps::record_here;
use super::switch_process::{reconsider_fabric, record_on_switch};
use super::{baseline, deterministic, logging};
use crate::suite::PlanOrigin;
use crate::suite::plan::Plan;

/// Runs a plan:
///
/// 1. **plan**: `create_run_directory` writes the plan into a new run directory, and
///    `record_baseline` measures what the suite leaves open, including the fabric;
/// 2. **start**: `RunResources::start` opens the record and the network, and starts the nodes;
/// 3. **drive**: `prepare_load` connects the clients, and `drive_clients` invokes operations;
/// 4. **inject**: `spawn_nemesis` meanwhile injects and heals faults;
/// 5. **settle**: `heal_and_wait_ready` heals all faults, `continue_until_recovered` waits for
///    operations to succeed, `run_final_operations` and `read_back` show the final state, and
///    `tear_down` stops everything;
/// 6. **judge**: `judge::in_child` runs the checkers on the record, in a child process;
/// 7. **report**: `write_report` writes the verdict and renders the reports.
///
/// `record_here` does steps 2 to 5. A deterministic run does them inside an emulated machine. After
/// step 1, every error becomes part of the result.
///
/// # Errors
/// If the run directory cannot be made or written to.
pub async fn execute(
    plan: &Plan,
    context: &RunContext,
    status: &StatusDisplay,
) -> anyhow::Result<RunOutcome> {
    execute_with(&mut plan.clone(), Measuring::Nothing, context, status).await
}

/// What a run measures before step 2.
pub(crate) enum Measuring {
    Nothing,
    /// The baseline, if the suite leaves open what follows from it.
    OpenSettings(PlanOrigin),
    /// The baseline, with this very plan. Unless that fails, the run then ends without a verdict.
    OnlyBaseline(PlanOrigin),
}

/// Like [`execute`], and sets the derived settings in `plan`. If the system fails while it is measured,
/// that record is judged instead.
pub(crate) async fn execute_with(
    plan: &mut Plan,
    measuring: Measuring,
    context: &RunContext,
    status: &StatusDisplay,
) -> anyhow::Result<RunOutcome> {
    let mut phases = PhaseTimer::start();
    let (dir, mut info) = directory::create_run_directory(plan, context)?;
    let reserve = DiskReserve::new(&dir);
    let leftovers =
        LeftoverRegister::begin(&dir).context("cannot create the run's `leftovers` file")?;
    logging::to_file(&dir.log());

    let output = (&dir, &mut info);
    let recorded = measure_and_record(plan, measuring, output, (context, status), &mut phases);
    let recorded = recorded.await?.map(|it| (it.ending, it.requests));
    drop(reserve);
    let frozen = matches!(&recorded, Some((ending, _)) if ending.frozen.is_some());
    let verdict = match recorded {
        Some(recorded) => {
            let output = (&dir, &mut info);
            judge_and_report(plan, output, recorded, phases, status).await
        }
        None => RunVerdict::default(),
    };
    if let Err(e) = leftovers.end() {
        tracing::warn!("cannot remove the run's `leftovers` file: {e}");
    }
    logging::to_nowhere();
    status.phase("done");
    Ok(RunOutcome {
        dir,
        info,
        verdict,
        frozen,
    })
}

/// Records the baseline, and then the run with the settings that follow from it. Returns the recording
/// to judge, if any.
async fn measure_and_record(
    plan: &mut Plan,
    measuring: Measuring,
    (dir, info): (&RunDir, &mut RunInfo),
    (context, status): (&RunContext, &StatusDisplay),
    phases: &mut PhaseTimer,
) -> anyhow::Result<Option<RecordedRun>> {
    let (baseline, mut origin, has_run) = match measuring {
        Measuring::Nothing => (None, None, true),
        Measuring::OpenSettings(origin) => {
            let baseline = plan.baseline_plan(&origin);
            (
                baseline.filter(|_| !plan.may_inherit_state()),
                Some(origin),
                true,
            )
        }
        Measuring::OnlyBaseline(origin) => (Some(plan.clone()), Some(origin), false),
    };
    let fabric = plan.fabric;
    if let Some((baseline, origin)) = baseline.zip(origin.as_mut()) {
        let run = ActiveRun::new(&baseline, (dir, info), context, status);
        let recording = record_with_any_fabric(run, RecordingKind::Baseline, origin, phases);
        let (mut recorded, uses_switch) = recording.await?;
        if uses_switch {
            plan.move_to_switch(origin);
            *info = directory::rewrite_plan(plan, context, info, dir)?;
        }
        let Some(profile) = recorded.profile.take() else {
            return Ok(Some(recorded));
        };
        baseline::write_profile(dir, &profile)?;
        origin.profile = Some(profile);
    }
    if !has_run {
        return Ok(None);
    }
    if let Some(origin) = &origin {
        if let Some(text) = plan.derive_settings(origin) {
            status.remark(&format!("{}: {text}", plan.name));
        }
        *info = directory::write_plan(plan, context, info.started.clone(), dir)?;
    }
    let initial = info.clone();
    let run = ActiveRun::new(plan, (dir, &initial), context, status);
    Ok(Some(match &origin {
        _ if plan.deterministic.is_some() => RecordedRun {
            ending: deterministic::run_in_machine(run, phases, info).await,
            ..RecordedRun::default()
        },
        _ if plan.fabric != fabric => record_on_switch(run, RecordingKind::Run, phases).await,
        None => record_here(run, RecordingKind::Run, phases).await,
        Some(origin) => {
            let recording = record_with_any_fabric(run, RecordingKind::Run, origin, phases);
            let (recorded, uses_switch) = recording.await?;
            if uses_switch {
                plan.move_to_switch(origin);
                *info = directory::rewrite_plan(plan, context, info, dir)?;
            }
            recorded
        }
    }))
}

/// Records with the plan's fabric, and then on the switch if the suite allows that and the system needs
/// it. Also returns whether it does.
async fn record_with_any_fabric(
    run: ActiveRun<'_>,
    kind: RecordingKind,
    origin: &PlanOrigin,
    phases: &mut PhaseTimer,
) -> anyhow::Result<(RecordedRun, bool)> {
    let recorded = record_here(run, kind, phases).await;
    if !run.plan.may_use_switch(origin) {
        return Ok((recorded, false));
    }
    let mut on_switch = run.plan.clone();
    on_switch.move_to_switch(origin);
    reconsider_fabric(run, (recorded, kind), &on_switch, phases).await
}
