//! `tribunal triage`: groups the violations of recorded runs.

use std::path::PathBuf;

use clap::Args;
use tribunal_results::Signature;
use tribunal_results::report::text::{counted, visible};

use super::{CliError, CliResult, exit, output};
use crate::campaign::recorded;
use crate::campaign::triage::{ViolationGroup, groups, issue};
use crate::program::terminal;

/// Maximum number of groups that are printed as text.
const LISTED_MAX: usize = 50;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal triage results/runs
  tribunal triage results/runs --format issue-md > issue.md
  tribunal triage results/runs --only linearizable/stale-read/register/my-store --format json

Violations with the same signature form a group. A signature is checker/anomaly/workload/target,
plus /bug for a planted bug. Nothing is run or checked again.

Exit codes: 0 no violations · 1 violations · 3 no runs.")]
pub(super) struct TriageArgs {
    /// Directories that contain runs (up to six levels deep)
    #[arg(required = true, value_name = "DIR")]
    folders: Vec<PathBuf>,
    /// Show only the group with this signature
    #[arg(long, value_name = "SIGNATURE")]
    only: Option<Signature>,
    /// Output format
    #[arg(long, value_enum, default_value = "human")]
    format: TriageOutputFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum TriageOutputFormat {
    /// Text
    Human,
    /// One JSON object per group and line
    Json,
    /// Markdown for an issue tracker, below 60 kB
    IssueMd,
}

pub(super) fn run_triage(args: &TriageArgs) -> CliResult {
    let recorded = recorded::find(&args.folders).map_err(CliError::usage)?;
    if recorded.runs.is_empty() {
        note!("there are no runs in these directories");
        return Ok(exit::INSUFFICIENT);
    }
    let mut selected = groups(&recorded.runs);
    if let Some(only) = &args.only {
        selected.retain(|group| group.signature == *only);
        if selected.is_empty() {
            note!("no run in these directories has the signature {only}");
            return Ok(exit::INSUFFICIENT);
        }
    }
    match args.format {
        TriageOutputFormat::Human => print_groups(&selected, recorded.runs.len()),
        TriageOutputFormat::Json => {
            for group in &selected {
                say!("{}", group.json());
            }
        }
        TriageOutputFormat::IssueMd => {
            terminal::print_results(format_args!("{}", issue(&selected)))
        }
    }
    match selected.is_empty() {
        true => Ok(exit::PASS),
        false => Ok(exit::VIOLATION),
    }
}

fn print_groups(groups: &[ViolationGroup<'_>], runs: usize) {
    let (bad, faint) = (output::BAD, output::FAINT);
    for group in groups.iter().take(LISTED_MAX) {
        say!("{bad}{}{bad:#}  {}", group.signature, group.how_often());
        say!("  {}", visible(group.sentence()));
        for (symptom, runs) in group.count_symptoms().iter().take(LISTED_MAX) {
            let runs = counted(*runs, "run");
            say!("  {faint}symptom   {faint:#} {}  {runs}", visible(symptom));
        }
        let (first, last) = (group.first_seen(), group.last_seen());
        say!("  {faint}seen      {faint:#} first {first}, last {last}");
        let (after, directory) = (group.how_fast(), group.fastest.dir.path().display());
        say!("  {faint}fastest   {faint:#} after {after}: {directory}");
        let reproduce = visible(&group.fastest.info.reproduce);
        say!("  {faint}reproduce {faint:#} {reproduce}");
    }
    let more = groups.len().saturating_sub(LISTED_MAX);
    if more > 0 {
        say!("and {more} more groups, which are rarer");
    }
    let (runs, groups) = (counted(runs as u64, "run"), groups.len() as u64);
    let groups = counted(groups, "group");
    say!("{runs}, {groups} of violations");
}
