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
/// The longest part of an error that is quoted inside a sentence.
const HEADLINE_CHARS_MAX: usize = 120;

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
    let failure = findings.failure.as_ref();
    ending.broken_setup = failure.map(|failure| describe_failure(run, failure));
    add_link_findings(&mut ending, &findings);
    let startup_error = ending.error.as_mut().filter(|_| !findings.has_started);
    if let Some(text) = startup_error.or(ending.broken_setup.as_mut()) {
        text.extend(
            findings
                .hints
                .iter()
                .map(|hint| format!("\n{}", mask_secrets(hint))),
        );
    }
    let network_doubt = find_network_doubt(run, &findings, ending.error.as_deref());
    RecordedRun {
        ending,
        stage: reached_stage(&findings),
        network_doubt,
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

fn reached_stage(findings: &SetupFindings) -> SetupStage {
    if findings.abandoned.is_some() {
        SetupStage::Abandoned
    } else if !findings.has_started {
        SetupStage::NotStarted
    } else if findings.failure.is_some() {
        SetupStage::Started
    } else {
        SetupStage::Working
    }
}

/// Notes the traffic between nodes, and the files, that faults could not reach.
fn add_link_findings(ending: &mut ExecutionOutcome, findings: &SetupFindings) {
    ending.are_links_idle = findings.are_links_idle;
    for mut gap in findings.gaps.iter().cloned() {
        gap.text = mask_secrets(&gap.text);
        ending.link_gaps.push(gap);
    }
    if findings.has_connected_across_cut {
        ending.link_gaps.push(shared_listener_gap());
    }
    let Some(channel) = &findings.channels.local else {
        return;
    };
    let carries_peer_traffic = match channel.suspicion {
        Suspicion::High => true,
        Suspicion::Medium => findings.are_links_idle,
        Suspicion::Low => false,
    };
    let description = mask_secrets(&channel.description);
    if carries_peer_traffic {
        ending.local_endpoint = Some(description);
    } else {
        let is_required = false;
        ending
            .link_gaps
            .push(local_traffic_gap(&description, is_required));
    }
}

/// The first reason to suspect that the system does not work with proxies.
fn find_network_doubt(
    run: ActiveRun<'_>,
    findings: &SetupFindings,
    error: Option<&str>,
) -> Option<String> {
    if let Some(reason) = findings
        .abandoned
        .as_ref()
        .or(findings.channels.bypass.as_ref())
    {
        return Some(reason.clone());
    }
    let nodes = node_names(run.plan);
    for node in &nodes {
        if find_address_conflict(&run.dir.node(node)).is_some() {
            return Some(format!("{node} finds an address in use"));
        }
    }
    // A single node has no peers that proxies could keep it from reaching.
    if nodes.len() == 1 {
        return None;
    }
    if !findings.has_started
        && let Some(error) = error
    {
        let first_clause = error.split([';', '\n']).next().unwrap_or_default();
        let headline = clip(first_clause, HEADLINE_CHARS_MAX);
        return Some(format!("the nodes did not start with proxies ({headline})"));
    }
    let failure = findings.failure.as_ref()?;
    failure
        .may_be_starting
        .then(|| "the cluster did not serve with proxies".into())
}
