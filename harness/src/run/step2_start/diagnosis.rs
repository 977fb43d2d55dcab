//! Explains a set-up that does not work, and decides whether the proxies may be the cause.

use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::counted;
use tribunal_results::text::{clip, join};

use super::resources::SetupFindings;
use super::setup_check::SetupFailure;
use crate::cluster::{Suspicion, find_address_conflict, last_log_lines};
use crate::judge::ExecutionOutcome;
use crate::judge::plan_gaps::{local_traffic_gap, shared_listener_gap};
use crate::program::secrets::mask_secrets;
use crate::run::context::environment::ActiveRun;
use crate::run::context::recorded::{RecordedRun, SetupStage};
use crate::run::context::requests::ObservedRequests;
use crate::run::node_names;

const QUOTED_LINES: usize = 5;
const QUOTED_CHARS_MAX: usize = 240;

fn describe_failure(run: ActiveRun<'_>, failure: &SetupFailure) -> String {
    let partial = format!("serves no `{}`", failure.example.operation.name());
    let (subject, noun) = match failure.has_served {
        _ if failure.is_partial => (partial.as_str(), "call"),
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

/// Builds the outcome of a recording. Must be called after the teardown,
/// when the logs are complete and their secrets masked.
pub(in crate::run) fn diagnose(
    run: ActiveRun<'_>,
    findings: SetupFindings,
    mut ending: ExecutionOutcome,
    requests: ObservedRequests,
) -> RecordedRun {
    let (nodes, failure) = (node_names(run.plan), findings.failure.as_ref());
    let stage = match failure {
        _ if findings.abandoned.is_some() => SetupStage::Abandoned,
        _ if !findings.has_started => SetupStage::NotStarted,
        Some(_) => SetupStage::Started,
        None => SetupStage::Working,
    };
    ending.broken_setup = failure.map(|failure| describe_failure(run, failure));
    ending.are_links_idle = findings.are_links_idle;
    ending
        .link_gaps
        .extend(findings.has_connected_across_cut.then(shared_listener_gap));
    if let Some(channel) = &findings.channels.local {
        let text = mask_secrets(&channel.description);
        match (channel.suspicion, findings.are_links_idle) {
            (Suspicion::High, _) | (Suspicion::Medium, true) => ending.local_endpoint = Some(text),
            _ => ending.link_gaps.push(local_traffic_gap(&text, false)),
        }
    }
    let conflict = nodes.iter().find_map(|node| {
        find_address_conflict(&run.dir.node(node))?;
        Some(format!("{node} finds an address in use"))
    });
    let symptom = match (failure, &ending.error) {
        _ if nodes.len() == 1 => None,
        (_, Some(error)) if !findings.has_started => {
            let headline = error.split([';', '\n']).next().unwrap_or_default();
            let headline = clip(headline, QUOTED_CHARS_MAX / 2);
            Some(format!("the nodes did not start with proxies ({headline})"))
        }
        (Some(failure), _) if failure.may_be_starting => {
            Some("the cluster did not serve with proxies".into())
        }
        _ => None,
    };
    RecordedRun {
        ending,
        stage,
        network_doubt: (findings.abandoned.or(findings.channels.bypass.clone()))
            .or(conflict)
            .or(symptom),
        channels: findings.channels,
        requests,
        failed_operation: failure.map(|failure| failure.example.operation.name().to_owned()),
        exchanges: run
            .exchanges
            .map(|log| log.take_exchanges())
            .unwrap_or_default(),
        ..RecordedRun::default()
    }
}
