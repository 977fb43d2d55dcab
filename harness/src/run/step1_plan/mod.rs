//! Step 1: completes the plan with the settings that the suite leaves open.
//!
//! They follow from a profile of the system, which `baseline` measures in a short recording without
//! faults. The rules that derive them are in `harness/src/suite/derive.rs`.

pub(super) mod baseline;

use super::context::execution::{Execution, Measuring};
use super::context::recorded::RecordedRun;
use crate::suite::plan::Plan;

pub(super) enum PlanningOutcome {
    /// The plan is complete, and can be recorded.
    Ready,
    /// The system failed while it was measured. That record is judged in place of the run's.
    BaselineFailed(Box<RecordedRun>),
    /// The caller wants only the profile.
    OnlyBaseline,
}

/// Step 1: records a baseline with `record_baseline` if the run needs one, and keeps only its profile.
/// Then fills in the settings that the suite leaves open, and writes the plan again. Ends early if the
/// baseline fails, or is all that was asked for.
pub(super) async fn complete_plan(
    execution: &mut Execution<'_>,
    record_baseline: impl AsyncFnOnce(&mut Execution<'_>, Plan) -> anyhow::Result<RecordedRun>,
) -> anyhow::Result<PlanningOutcome> {
    let baseline_plan = match execution.measuring {
        Measuring::Nothing | Measuring::StoredPlan => return Ok(PlanningOutcome::Ready),
        Measuring::OnlyBaseline => Some(execution.plan.clone()),
        // Skip the baseline if the run would see its writes.
        Measuring::OpenSettings if execution.plan.may_inherit_state() => None,
        Measuring::OpenSettings => execution.plan.baseline_plan(),
    };
    if let Some(baseline_plan) = baseline_plan {
        let mut recorded = record_baseline(execution, baseline_plan).await?;
        let Some(profile) = recorded.profile.take() else {
            return Ok(PlanningOutcome::BaselineFailed(recorded.into()));
        };
        baseline::replace_record(&execution.dir, &profile)?;
        execution.plan.origin.profile = Some(profile);
    }
    if execution.measuring == Measuring::OnlyBaseline {
        return Ok(PlanningOutcome::OnlyBaseline);
    }
    let plan = &mut *execution.plan;
    if let Some(text) = plan.derive_settings() {
        execution.status.remark(&format!("{}: {text}", plan.name));
    }
    plan.allow_for_unknown_timers();
    execution.write_plan()?;
    Ok(PlanningOutcome::Ready)
}
