//! Step 6: runs the checkers on the record, and combines their verdicts.
//!
//! The checkers run in a child process; see `child` and `conclude` in `harness/src/judge`.
//!
//! | module | what it does |
//! |---|---|
//! | `single_client` | tries whether one client suffices for an anomaly |
//! | `exchanges` | quotes the requests and responses of an anomaly |

mod exchanges;
mod single_client;

use tribunal_results::RunVerdict;

use self::single_client::ClientDiagnosis;
use super::context::execution::Execution;
use super::context::recorded::RecordedRun;
use crate::{judge, record};

/// Step 6: stores which traffic link faults could not reach, runs the checkers, and returns their
/// verdict, with example calls that help to explain it.
pub(super) async fn judge_record(
    execution: &Execution<'_>,
    recorded: &mut RecordedRun,
) -> RunVerdict {
    let run = execution.active_run(execution.plan);
    let ending = &mut recorded.ending;
    let local_endpoint = ending.local_endpoint.as_deref();
    if let Err(error) = record::write_side_channels(run.dir, local_endpoint, &ending.link_gaps) {
        let text = format!("cannot record the traffic between nodes: {error}");
        ending.error.get_or_insert(text);
    }
    run.status.phase("judging");
    let judgement = run.phases.measure("judge", run.judge()).await;
    let mut verdict = judge::conclude(run.plan, &judgement, ending);
    let diagnosis = ClientDiagnosis::new(execution);
    diagnosis
        .annotate_verdict(run, recorded, &mut verdict)
        .await;
    verdict
}
