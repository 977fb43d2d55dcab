//! Judges the record of a run, and writes its verdict and its reports.

use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{ResultClass, RunVerdict};

use super::context::PhaseTimer;
use super::context::directory;
use super::context::environment::ActiveRun;
use super::context::recorded::RecordedRun;
use super::context::requests;
use super::step6_judge::single_client::ClientDiagnosis;
use crate::judge;
use crate::record;
use crate::suite::plan::Plan;

pub(super) async fn judge_record(
    run: ActiveRun<'_>,
    recorded: &mut RecordedRun,
    diagnosis: ClientDiagnosis,
    phases: &mut PhaseTimer,
) -> RunVerdict {
    let (plan, dir, ending) = (run.plan, run.dir, &mut recorded.ending);
    if let Err(error) =
        record::write_side_channels(dir, ending.local_endpoint.as_deref(), &ending.link_gaps)
    {
        let text = format!("cannot record the traffic between nodes: {error}");
        ending.error.get_or_insert(text);
    }
    run.status.phase("judging");
    let judgement = phases.measure("judge", run.judge()).await;
    let mut verdict = judge::conclude(plan, &judgement, ending);
    diagnosis
        .annotate_verdict(run, recorded, &mut verdict)
        .await;
    verdict
}

/// Completes `info` and `verdict`, and writes them with the reports.
pub(super) fn write_report(
    plan: &Plan,
    dir: &RunDir,
    info: &mut RunInfo,
    verdict: &mut RunVerdict,
    recorded: RecordedRun,
    phases: PhaseTimer,
) {
    requests::store_log(dir, verdict, recorded.requests);
    // A judging error is not stored in `run.json`, since the record can be judged again.
    info.error = recorded.ending.error;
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
