//! Helps to tell a mistake in the suite from a bug of the system: adds requests and responses to a
//! verdict, and tries whether one client suffices for its anomaly. No result or signature changes.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tribunal_nemesis::schedule::NemesisPlan;
use tribunal_results::options::HumanDuration;
use tribunal_results::run::RunInfo;
use tribunal_results::text::join;
use tribunal_results::verdict::is_liveness_checker;
use tribunal_results::{Anomaly, History, ResultClass, RunVerdict, Verdict};

use super::exchanges::{ExchangeQuoter, has_ambiguous_answers};
use crate::run::context::environment::ActiveRun;
use crate::run::context::execution::{Execution, Measuring};
use crate::run::context::leftovers::LeftoverRegister;
use crate::run::context::recorded::{RecordedRun, RecordingKind};
use crate::run::context::status::StatusDisplay;
use crate::run::context::{RunContext, unless_stopped};
use crate::run::network::Network;
use crate::run::step3_drive::load;
use crate::suite::plan::Plan;
use crate::{judge, record};

const LOAD_TIME: HumanDuration = HumanDuration::millis(1_000);
/// The try is given up after this time, which includes the start of the nodes.
const TIME_LIMIT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct ClientDiagnosis {
    /// Whether the run may take the time to try one client.
    may_try: bool,
    /// Where the suite describes each operation.
    lines: BTreeMap<String, String>,
}

impl ClientDiagnosis {
    pub(super) fn new(execution: &Execution<'_>) -> Self {
        // Trying one client takes time, so stored plans skip it, including the trials of a search. A
        // search tries it only for its baseline.
        let may_try = match execution.measuring {
            Measuring::Nothing | Measuring::StoredPlan => return Self::default(),
            Measuring::OpenSettings => !execution.plan.origin.is_stored_plan,
            Measuring::OnlyBaseline => true,
        };
        let lines = execution.plan.origin.operation_lines.clone();
        Self { may_try, lines }
    }

    pub(super) async fn annotate_verdict(
        &self,
        run: ActiveRun<'_>,
        recorded: &RecordedRun,
        verdict: &mut RunVerdict,
    ) {
        let has_subject = verdict.class != ResultClass::Pass || has_ambiguous_answers(verdict);
        if !has_subject || recorded.exchanges.is_empty() || !run.plan.expect.is_empty() {
            return;
        }
        let Ok(journal) = record::history(&run.dir.history()) else {
            return;
        };
        let quoter = ExchangeQuoter {
            history: &journal.history,
            exchanges: &recorded.exchanges,
            lines: &self.lines,
        };
        quoter.explain_failures(verdict, recorded.failed_operation.as_deref());
        let first = verdict.verdicts.iter().find(|it| !it.anomalies.is_empty());
        let suspect = first.filter(|it| {
            // If no client has ever seen another's update, the suite's read may be wrong.
            let is_blind = verdict.evidence.cross_observations == 0;
            verdict.class == ResultClass::Violation
                && !is_liveness_checker(&it.checker)
                && (is_blind || begins_without_fault(it, &journal.history))
        });
        let mut is_in_claim = false;
        if let Some(found) = suspect {
            let repeated = self
                .try_one_client(run, &found.checker)
                .await
                .unwrap_or_else(|error| {
                    tracing::warn!("cannot try one client: {error:#}");
                    None
                });
            let recurs_alone = repeated.is_some();
            is_in_claim = recurs_alone || found.anomalies[0].candidate_text().lines.is_empty();
            let lines = match repeated {
                Some(lines) => [lines, vec![format!("with all clients: {}", verdict.claim)]],
                None => [
                    vec![verdict.claim.clone()],
                    quoter.quote_anomaly(&found.anomalies[0]),
                ],
            };
            if recurs_alone {
                judge::Diagnosis::OneClient.add_to(verdict);
            }
            if is_in_claim {
                verdict.claim = lines.concat().join("\n    ");
            }
        }
        let anomalies = verdict.verdicts.iter_mut().flat_map(|it| &mut it.anomalies);
        for anomaly in anomalies.skip(usize::from(is_in_claim)) {
            let lines = quoter.quote_anomaly(anomaly);
            anomaly.edit_explanation(|facts| facts.extend(lines));
        }
    }

    /// Runs one client on new nodes. If `checker` finds an anomaly again, returns a headline and its calls.
    async fn try_one_client(
        &self,
        run: ActiveRun<'_>,
        checker: &str,
    ) -> anyhow::Result<Option<Vec<String>>> {
        if !self.may_try || run.context.fail_fast || *run.context.stop.borrow() {
            return Ok(None);
        }
        let Some(mut plan) = plan_for_one_client(run.plan) else {
            return Ok(None);
        };
        // The violation is already certain, so it decides the exit code even if the try is aborted.
        crate::program::abort::set_abort_exit_code(ResultClass::Violation.exit_code());
        run.status.phase("trying one client without faults");
        let is_quiet = true;
        let status = StatusDisplay::new(&plan.name, is_quiet);
        // A run directory of its own lets `doctor --clean` find what a killed controller leaves.
        let execution = Execution::create(
            run.environment,
            &mut plan,
            Measuring::Nothing,
            run.context,
            &status,
        )?;
        self.reproduce_anomaly(&execution, checker).await
    }

    /// Records and judges the run with one client, removes its directory, and describes the first
    /// anomaly that `checker` has found.
    async fn reproduce_anomaly(
        &self,
        execution: &Execution<'_>,
        checker: &str,
    ) -> anyhow::Result<Option<Vec<String>>> {
        let Execution { dir, info, .. } = execution;
        let leftovers = LeftoverRegister::begin(dir)?;
        let single_client_run = execution.active_run(execution.plan);
        let recorded = record_briefly(single_client_run).await;
        let verdicts = if recorded.has_failed() || recorded.ending.interrupted {
            Vec::new()
        } else {
            single_client_run.judge().await.verdicts
        };
        // Read the history before the directory is removed. An error matters only if there is an anomaly.
        let journal = record::history(&dir.history());
        if let Err(error) = leftovers
            .end()
            .and_then(|()| std::fs::remove_dir_all(dir.path()))
        {
            tracing::warn!("cannot remove {}: {error}", dir.path().display());
        }
        let found = verdicts.iter().find(|verdict| verdict.checker == checker);
        let Some(anomaly) = found.and_then(|verdict| verdict.anomalies.first()) else {
            return Ok(None);
        };
        let history = journal?.history;
        // A call that timed out may overlap with later ones, so the calls were not one at a time.
        if has_timeout(&history) {
            return Ok(None);
        }
        let quoter = ExchangeQuoter {
            history: &history,
            exchanges: &recorded.exchanges,
            lines: &self.lines,
        };
        Ok(Some(describe_reproduction(anomaly, &quoter, info)))
    }
}

fn has_timeout(history: &History) -> bool {
    history
        .calls()
        .iter()
        .filter_map(|call| call.outcome.reason())
        .any(|reason| reason.code == "timeout")
}

/// A headline for an anomaly that one client has reproduced, and the calls that show it.
fn describe_reproduction(
    anomaly: &Anomaly,
    quoter: &ExchangeQuoter<'_>,
    info: &RunInfo,
) -> Vec<String> {
    let mut lines = vec![format!(
        "{} occurs even with one client, one call at a time and no fault; \
             either the suite's client or the system is wrong",
        anomaly.name
    )];
    for line in quoter.quote_anomaly(anomaly) {
        lines.push(record::without_key_suffix(info, &line).into_owned());
    }
    let calls = anomaly
        .calls
        .iter()
        .filter_map(|index| quoter.history.call_at(*index));
    let mut nodes: Vec<_> = calls.filter_map(|call| call.node.as_ref()).collect();
    nodes.dedup();
    if nodes.len() > 1 {
        lines.push(format!(
            "the client sent these calls to {}",
            join(nodes, ", then ")
        ));
    }
    lines
}

/// Whether the first anomaly has a call before the first fault. Its other calls may be
/// final reads, which follow all faults.
fn begins_without_fault(verdict: &Verdict, history: &History) -> bool {
    let first_fault = history
        .fault_events()
        .next()
        .map_or(u64::MAX, |(time, _)| time);
    let events = verdict.anomalies.iter().take(1).flat_map(|it| &it.calls);
    let mut ends = events.filter_map(|at| history.call_at(*at)?.completed);
    ends.any(|end| end.time < first_fault)
}

/// `None` if the workload needs several clients, or a second run might see the data of the first.
fn plan_for_one_client(original: &Plan) -> Option<Plan> {
    let mut plan = original.clone();
    plan.clients = 1;
    plan.nemesis = NemesisPlan::default();
    plan.time = plan.time.min(LOAD_TIME);
    plan.workload.prepare_for_one_client();
    plan.use_clients_plainly();
    let starts_afresh = !plan.may_inherit_state() && plan.judge.initial.is_none();
    (starts_afresh && load::program(&plan).is_ok()).then_some(plan)
}

/// Records a run, and stops it after `TIME_LIMIT`, or when the user interrupts it.
async fn record_briefly(run: ActiveRun<'_>) -> RecordedRun {
    let (halt, stop) = watch::channel(false);
    let mut user_stop = run.context.stop.clone();
    let timer = tokio::spawn(async move {
        unless_stopped(&mut user_stop, tokio::time::sleep(TIME_LIMIT)).await;
        halt.send_replace(true);
        // The sender must stay alive for as long as the run has receivers.
        halt.closed().await;
    });
    let context = RunContext {
        stop,
        ..run.context.clone()
    };
    let run = ActiveRun {
        context: &context,
        ..run
    };
    let recorded = Network::in_any_process(run)
        .record(run, RecordingKind::Run)
        .await;
    timer.abort();
    recorded
}
