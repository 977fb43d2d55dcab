//! Judges the record of a run, and writes its verdict and its reports.

use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{ResultClass, RunVerdict};

use super::context::{ActiveRun, PhaseTimer, RunContext};
use super::directory;
use super::recorded::RecordedRun;
use super::requests;
use super::single_client::ClientDiagnosis;
use super::status::StatusDisplay;
use crate::judge;
use crate::record;
use crate::suite::plan::Plan;

pub(super) async fn judge_and_report(
    plan: &Plan,
    (dir, info): (&RunDir, &mut RunInfo),
    (recorded, diagnosis): (RecordedRun, ClientDiagnosis),
    mut phases: PhaseTimer,
    (context, status): (&RunContext, &StatusDisplay),
) -> RunVerdict {
    status.phase("judging");
    let judgement = phases.measure("judge", judge::in_child(dir, plan)).await;
    let mut verdict = judge::conclude(plan, &judgement, &recorded.ending);
    let run = ActiveRun::new(plan, (dir, &*info), context, status);
    diagnosis
        .annotate_verdict(run, &recorded, &mut verdict)
        .await;

    status.phase("writing the report");
    requests::store_log(dir, &verdict, recorded.requests);
    // A judging error is not stored in `run.json`, since the record can be judged again.
    info.error = recorded.ending.error;
    write_report(plan, dir, info, &mut verdict, phases);
    directory::link_latest(dir);
    verdict
}

/// Completes `info` and `verdict`, and writes them with the reports.
fn write_report(
    plan: &Plan,
    dir: &RunDir,
    info: &mut RunInfo,
    verdict: &mut RunVerdict,
    phases: PhaseTimer,
) {
    directory::use_display_names(plan, info, verdict);
    info.class = verdict.class;
    if verdict.class == ResultClass::Violation {
        crate::program::abort::set_abort_exit_code(verdict.class.exit_code());
    }
    let is_finding = !plan.expect.is_empty() && verdict.class == ResultClass::Pass;
    let finding = plan.finding.as_ref().filter(|_| is_finding);
    info.finding = finding.map(|published| published.says_of(directory::tested_product(info)));
    phases.write_to_info(info);
    let Err(error) = record::write_all(dir, info, verdict, plan) else {
        return;
    };
    tracing::error!("{error:#}");
    let text = format!("{error:#}; free some space and run again");
    let text = match info.error.take() {
        Some(cause) => format!("{cause}; {text}"),
        None => text,
    };
    // A violation counts even if its report cannot be written.
    if verdict.class != ResultClass::Violation {
        verdict.class = ResultClass::HarnessError;
        verdict.reason = "harness-error".into();
        verdict.claim.clone_from(&text);
        info.class = verdict.class;
    }
    info.error = Some(text);
}
