//! Step 7: writes the verdict of a run and its reports. `harness/src/record/mod.rs` has the files.

use tribunal_results::run::RunInfo;
use tribunal_results::{ResultClass, RunVerdict};

use super::context::execution::Execution;
use super::context::recorded::RecordedRun;
use super::context::{directory, requests};
use crate::record;

/// Completes `run.json` and `verdict`, and writes them with the reports.
pub(super) fn write_report(
    execution: &mut Execution<'_>,
    verdict: &mut RunVerdict,
    recorded: RecordedRun,
) {
    execution.status.phase("writing the report");
    let Execution {
        plan,
        dir,
        info,
        phases,
        ..
    } = execution;
    info.machine.extend(recorded.machine_facts);
    requests::store_log(dir, verdict, recorded.requests);
    // Only the recording's error is stored. One from judging is not, since judging can be repeated.
    info.error = recorded.ending.error;
    directory::use_display_names(plan, info, verdict);
    info.class = verdict.class;
    if verdict.class == ResultClass::Violation {
        crate::program::abort::set_abort_exit_code(verdict.class.exit_code());
    }
    let has_expected_anomaly = !plan.expect.is_empty() && verdict.class == ResultClass::Pass;
    let finding = plan.finding.as_ref().filter(|_| has_expected_anomaly);
    info.finding = finding.map(|published| published.says_of(directory::tested_product(info)));
    phases.write_to_info(info);
    if let Err(error) = record::write_all(dir, info, verdict, plan) {
        report_write_error(&error, info, verdict);
    }
}

/// Adds the error to the run's earlier one, and makes any result but a violation a harness error.
fn report_write_error(error: &anyhow::Error, info: &mut RunInfo, verdict: &mut RunVerdict) {
    tracing::error!("{error:#}");
    let mut text = format!("{error:#}; free some space and run again");
    if let Some(earlier_error) = &info.error {
        text = format!("{earlier_error}; {text}");
    }
    // A violation counts even if its report cannot be written.
    if verdict.class != ResultClass::Violation {
        verdict.class = ResultClass::HarnessError;
        verdict.reason = "harness-error".into();
        verdict.claim.clone_from(&text);
        info.class = verdict.class;
    }
    info.error = Some(text);
}
