//! Executes one run, from its plan to its report. [`execute_with`] lists the steps.

use anyhow::Context as _;
use tribunal_results::RunVerdict;

use super::context::directory::{self, DiskReserve};
use super::context::environment::Environment;
use super::context::execution::{Execution, Measuring};
use super::context::leftovers::LeftoverRegister;
use super::context::status::StatusDisplay;
use super::context::{RunContext, RunOutcome, logging};
use super::step1_plan::{self, PlanningOutcome};
use super::step2_start::local::LocalMachine;
use super::{network, step6_judge, step7_report};
use crate::suite::plan::Plan;

/// Runs a plan on this machine, without first measuring a baseline or deriving settings from it.
///
/// # Errors
/// If the run directory cannot be made or written to. Every other error becomes part of the result.
pub async fn execute(
    plan: &Plan,
    context: &RunContext,
    status: &StatusDisplay,
) -> anyhow::Result<RunOutcome> {
    let mut plan = plan.clone();
    execute_with(
        &LocalMachine,
        &mut plan,
        Measuring::Nothing,
        context,
        status,
    )
    .await
}

/// Takes a plan through the seven steps of a run. Afterwards, `plan` has the derived settings.
pub(crate) async fn execute_with(
    environment: &dyn Environment,
    plan: &mut Plan,
    measuring: Measuring,
    context: &RunContext,
    status: &StatusDisplay,
) -> anyhow::Result<RunOutcome> {
    let mut execution = Execution::create(environment, plan, measuring, context, status)?;
    let report_space = DiskReserve::new(&execution.dir);
    let leftovers = LeftoverRegister::begin(&execution.dir)
        .context("cannot create the run's `leftovers` file")?;
    logging::to_file(&execution.dir.log());

    // Step 1: plan.
    let planned = step1_plan::complete_plan(&mut execution, network::record_baseline).await?;

    // Steps 2 to 5: start, drive, inject, settle. `network` chooses where `recording` runs them.
    let recorded = match planned {
        PlanningOutcome::Ready => Some(network::record_run(&mut execution).await?),
        PlanningOutcome::BaselineFailed(baseline) => Some(*baseline),
        PlanningOutcome::OnlyBaseline => None,
    };
    // Free the reserved space, so that the reports fit even if the run has filled the disk.
    drop(report_space);

    let mut verdict = RunVerdict::default();
    let mut frozen = false;
    if let Some(mut recorded) = recorded {
        frozen = recorded.ending.frozen.is_some();

        // Step 6: judge.
        verdict = step6_judge::judge_record(&execution, &mut recorded).await;

        // Step 7: report.
        step7_report::write_report(&mut execution, &mut verdict, recorded);
        directory::link_latest(&execution.dir);
    }

    if let Err(error) = leftovers.end() {
        tracing::warn!("cannot remove the run's `leftovers` file: {error}");
    }
    logging::to_nowhere();
    status.phase("done");
    Ok(RunOutcome {
        dir: execution.dir,
        info: execution.info,
        verdict,
        frozen,
    })
}
