//! Explains a set-up that does not work, and decides whether the proxies may be the cause.

use std::sync::Arc;
use std::time::Duration;

use tribunal_nemesis::schedule::ProgressSource;
use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::counted;
use tribunal_results::text::{clip, join};

use super::context::ActiveRun;
use super::drive::{SetupCheck, SetupFailure};
use super::node_names;
use super::recorded::{RecordedRun, SetupStage};
use super::requests::ObservedRequests;
use crate::cluster::{find_address_conflict, last_log_lines};
use crate::judge::ExecutionOutcome;
use crate::program::secrets::mask_secrets;
use crate::suite::plan::Plan;

/// Half of a long run may pass until the system serves, up to this limit.
const WARM_UP_MAX: Duration = Duration::from_secs(60);
const QUOTED_LINES: usize = 5;
const QUOTED_CHARS_MAX: usize = 240;

/// The check for a system that the suite itself sets up. A test command has its own checker.
pub(super) fn build_setup_check(plan: &Plan) -> Option<SetupCheck> {
    let is_checked = ["command", "compose", "embedded", "running"].contains(&&*plan.target.target)
        && plan.deterministic.is_none()
        && plan.workload.workload != "test-template";
    let warm_up = (plan.time.0 / 2).min(WARM_UP_MAX);
    let limit = warm_up
        .max(plan.recovery.0)
        .max(plan.timeout.0.saturating_mul(2));
    is_checked.then(|| SetupCheck::new(limit))
}

/// Makes random faults wait until the system works, and then for its obligations.
#[derive(Debug)]
pub(super) struct WorkingSystem {
    pub(super) setup_check: Option<Arc<SetupCheck>>,
    pub(super) obligations: Arc<dyn ProgressSource>,
}

impl ProgressSource for WorkingSystem {
    fn delays_next_fault(&self, waited: Duration) -> bool {
        self.setup_check.as_ref().is_some_and(|it| it.is_failing())
            || self.obligations.delays_next_fault(waited)
    }

    fn has_due_points(&self, label: &str) -> bool {
        self.obligations.has_due_points(label)
    }
}

/// What a recording has shown of the set-up, before its teardown.
#[derive(Default)]
pub(super) struct SetupFindings {
    pub(super) has_started: bool,
    pub(super) failure: Option<SetupFailure>,
    /// The traffic that no proxy has carried.
    pub(super) unproxied: Option<String>,
}

fn describe_failure(run: ActiveRun<'_>, failure: &SetupFailure) -> String {
    let (subject, noun) = match failure.has_served {
        true => ("accepts no write", "write"),
        false => ("serves no call", "call"),
    };
    let (call, tenths) = (&failure.example, failure.duration.as_millis() as u64 / 100);
    let quote = |text: &str| clip(text, QUOTED_CHARS_MAX).into_owned();
    let node = call.node.clone().unwrap_or_default();
    let mut text = format!(
        "the system {subject}, so no fault was injected: {} failed in {}\n    request:  {} at {node}\n    response: {}",
        counted(failure.failures, noun),
        HumanDuration::millis(100 * tenths),
        quote(&call.operation.to_string()),
        quote(&join(call.reason.to_string().split_whitespace(), " ")),
    );
    let log = last_log_lines(&run.dir.node(&node));
    let lines = Vec::from_iter(log.lines());
    if !lines.is_empty() {
        text += &format!("\n    the last output of {node}:");
    }
    for line in &lines[lines.len().saturating_sub(QUOTED_LINES)..] {
        text += &format!("\n        {}", quote(line));
    }
    if failure.may_be_starting {
        text += "\n    if the cluster only needs longer to form, raise `recovery`";
    }
    mask_secrets(&text)
}

/// Must be called after the teardown, when the logs are complete and their secrets masked.
pub(super) fn diagnose(
    run: ActiveRun<'_>,
    findings: SetupFindings,
    (mut ending, requests): (ExecutionOutcome, ObservedRequests),
) -> RecordedRun {
    let (nodes, failure) = (node_names(run.plan), findings.failure.as_ref());
    let stage = match failure {
        _ if !findings.has_started => SetupStage::NotStarted,
        Some(_) => SetupStage::Started,
        None => SetupStage::Working,
    };
    ending.broken_setup = failure.map(|failure| describe_failure(run, failure));
    let conflict = nodes.iter().find_map(|node| {
        find_address_conflict(&run.dir.node(node))?;
        Some(format!("{node} finds an address in use"))
    });
    let symptom = match failure {
        _ if nodes.len() == 1 => None,
        _ if !findings.has_started => Some("the nodes did not start with proxies"),
        Some(failure) if failure.may_be_starting => Some("the cluster did not serve with proxies"),
        _ => None,
    };
    RecordedRun {
        ending,
        stage,
        network_doubt: findings.unproxied.or(conflict).or(symptom.map(Into::into)),
        profile: None,
        requests,
    }
}
