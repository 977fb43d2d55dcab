//! `--known-issues`: tracked violations are reported, but do not fail a command.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tribunal_results::report::text::{small_percent, visible};
use tribunal_results::run::RunInfo;
use tribunal_results::{ResultClass, RunVerdict, Signature};

use super::{CliError, output};
use crate::campaign::known::{self, KnownIssueStatus, KnownIssueSummary};
use crate::campaign::symptom::has_model;
use crate::suite::known::{KnownIssue, nearest, read};

/// Maximum number of new violations that are listed.
const LISTED_MAX: usize = 20;

#[derive(Debug, Clone, Default, Args)]
pub(super) struct KnownIssuesArgs {
    /// File of known issues: these violations are reported, but do not fail the command
    /// [default: known-issues.yaml beside .tribunal.yaml, if it exists]
    #[arg(long, value_name = "FILE")]
    known_issues: Option<PathBuf>,
}

impl KnownIssuesArgs {
    pub(super) fn load_issues(&self) -> Result<Vec<KnownIssue>, CliError> {
        let here = std::env::current_dir().context("cannot determine the current directory")?;
        let Some(file) = self.known_issues.clone().or_else(|| nearest(&here)) else {
            return Ok(Vec::new());
        };
        read(&file).map_err(CliError::from)
    }
}

fn today() -> jiff::civil::Date {
    let now = jiff::Timestamp::now().to_zoned_datetime(jiff::tz::TimeZone::UTC);
    now.date()
}

pub(super) fn unexpired_issues(issues: &[KnownIssue]) -> Vec<KnownIssue> {
    known::unexpired(issues, today())
}

/// Marks known violations, and prints each issue that occurred (to standard error if `is_json`).
pub(super) fn mark_known_violations(
    issues: &[KnownIssue],
    infos: &[&RunInfo],
    verdicts: &mut [&mut RunVerdict],
    is_json: bool,
) {
    let pairs: Vec<(&RunInfo, &RunVerdict)> = infos
        .iter()
        .zip(verdicts.iter())
        .map(|(info, verdict)| (*info, &**verdict))
        .collect();
    let standings = known::standings(issues, &pairs, today());
    let mut lines: Vec<String> = standings.iter().filter_map(describe_issue).collect();
    lines.extend(describe_new_violations(&standings, &pairs));
    // Collect the tickets first, since `pairs` borrows the verdicts that are changed below.
    let tickets: Vec<Vec<String>> = pairs
        .iter()
        .map(|(info, verdict)| known::tickets(&standings, info, verdict))
        .collect();
    for (verdict, tickets) in verdicts.iter_mut().zip(tickets) {
        verdict.known = tickets;
    }
    for line in lines {
        match is_json {
            true => note!("{line}"),
            false => say!("{line}"),
        }
    }
}

fn describe_issue(summary: &KnownIssueSummary<'_>) -> Option<String> {
    let KnownIssueSummary { issue, rate, state } = summary;
    let style = match state {
        KnownIssueStatus::Unseen => return None,
        KnownIssueStatus::Known => output::UNSURE,
        KnownIssueStatus::Expired | KnownIssueStatus::Risen => output::BAD,
    };
    let consequence = match (state, issue.max_rate) {
        (KnownIssueStatus::Expired, _) => {
            format!("it expired on {}, so it fails the command", issue.expires)
        }
        (KnownIssueStatus::Risen, Some(max_rate)) => format!(
            "more than {} of runs show it, which exceeds its `max_rate`, so it fails the command",
            small_percent(max_rate)
        ),
        _ if has_model(&issue.signature.checker) && !issue.signature.anomaly.ends_with(']') => {
            format!(
                "known until {}. This entry excuses every failure of the model; to excuse only one, \
             use the `symptom` that a run prints as the signature",
                issue.expires
            )
        }
        _ => format!("known until {}", issue.expires),
    };
    let (low, high) = (small_percent(rate.low), small_percent(rate.high));
    let (ticket, owner) = (visible(&issue.ticket), visible(&issue.owner));
    Some(format!(
        "{style}known issue{style:#} {ticket} ({owner}): {} in {} of {} runs (95 % interval {low} to \
         {high}); {consequence}",
        issue.signature, rate.hits, rate.trials
    ))
}

/// Describes new violations in runs that also show a known issue.
fn describe_new_violations(
    summaries: &[KnownIssueSummary<'_>],
    runs: &[(&RunInfo, &RunVerdict)],
) -> Vec<String> {
    let issue_for =
        |wanted: &Signature| summaries.iter().find(|one| one.issue.signature == *wanted);
    let issues = Vec::from_iter(summaries.iter().map(|summary| summary.issue));
    let describe_run = |(info, verdict): &(&RunInfo, &RunVerdict)| {
        let signatures = known::narrow_signatures(&issues, info, verdict);
        let has_known = signatures
            .iter()
            .any(|signature| issue_for(signature).is_some());
        let new = signatures
            .iter()
            .filter(|signature| issue_for(signature).is_none());
        let mut lines: Vec<String> = new
            .map(|new| format!("not a known issue, in {} @ {}: {new}", info.plan, info.seed))
            .collect();
        let is_unexplained =
            known::tickets(summaries, info, verdict).is_empty() && lines.is_empty();
        let all_accepted = signatures
            .iter()
            .all(|one| issue_for(one).is_some_and(|one| one.state == KnownIssueStatus::Known));
        // All listed anomalies are known issues, yet the run got no ticket. So its verdict must
        // have omitted further anomalies, which may be new.
        if is_unexplained && all_accepted && has_known {
            lines.push(format!(
                "not a known issue, in {} @ {}: only some violations are listed, so others may be new",
                info.plan, info.seed
            ));
        }
        lines.into_iter().filter(move |_| has_known)
    };
    runs.iter()
        .flat_map(describe_run)
        .take(LISTED_MAX)
        .collect()
}

/// The classes of runs after [`mark_known_violations`]: known violations count as a pass.
pub(super) fn effective_classes<'a>(
    verdicts: impl IntoIterator<Item = &'a RunVerdict>,
) -> Vec<ResultClass> {
    verdicts.into_iter().map(known::counted).collect()
}
