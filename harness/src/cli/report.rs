//! `tribunal report`: renders the reports of a run again, merges results, or collects CI artifacts.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use tribunal_results::report::text::counted;
use tribunal_results::run::RunDir;

use super::merge::{MergeArgs, merge_results};
use super::run_result::RunResult;
use super::{CliError, CliResult, check, exit, output};
use crate::campaign::{artifacts, recorded};
use crate::record;
use crate::suite::size::parse_size;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct ReportArgs {
    /// Run directory, such as results/runs/demo/latest
    #[arg(required = true)]
    run: Option<PathBuf>,
    #[command(subcommand)]
    command: Option<ReportCommand>,
}

#[derive(Debug, Subcommand)]
enum ReportCommand {
    /// Merge the results of several directories, such as shards
    Merge(MergeArgs),
    /// Copy the files that a CI pipeline should keep, within a size budget
    Artifacts(ArtifactsArgs),
}

/// Renders the reports again, from the recorded verdict and history.
pub(super) fn run_report(args: &ReportArgs) -> CliResult {
    match &args.command {
        Some(ReportCommand::Merge(args)) => return merge_results(args),
        Some(ReportCommand::Artifacts(args)) => return collect_artifacts(args),
        None => {}
    }
    let Some(run) = &args.run else {
        return Err(usage!("specify a run directory"));
    };
    let dir = RunDir::at(run);
    let plan = check::read_recorded_plan(&dir)?;
    let (info, verdict) = record::read(&dir).map_err(|e| {
        let advice =
            "if the run ended without a verdict, use `tribunal check` to check its history";
        CliError::usage(e.context(advice))
    })?;
    record::write_all(&dir, &info, &verdict, &plan)?;
    let (dir, detail) = (&dir, output::OutputDetail::Full);
    RunResult {
        dir,
        info: &info,
        verdict: &verdict,
        detail,
    }
    .describe_verdict()
    .print();
    say!(
        "report  {}",
        output::relative_to_cwd(&dir.report()).display()
    );
    Ok(exit::PASS)
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal report artifacts results/runs --small keep/small --full keep/full
  tribunal report artifacts results/runs --small keep/small --full keep/full --artifact-budget 2GB

--small always gets the small files of all runs: verdict.json, run.json, plan.yaml, JUnit,
summary, reports (failed runs first, up to 100 MB), and the files beside the run directories.

--full gets the complete directories of runs that did not pass, the most severe first, up to the
budget. Of the first run that does not fit, the smallest files are kept. left-out.txt lists what
is missing. Characters that uploads refuse in file names, such as `:`, are percent-encoded.")]
struct ArtifactsArgs {
    /// Output directory of `tribunal run`
    #[arg(value_name = "DIR")]
    from: PathBuf,
    /// Directory for the small files of all runs
    #[arg(long, value_name = "DIR")]
    small: PathBuf,
    /// Directory for complete runs that did not pass; not created if all passed
    #[arg(long, value_name = "DIR")]
    full: PathBuf,
    /// Maximum total size of complete runs, such as 500MB or 2GiB
    #[arg(long, value_name = "SIZE", default_value = "500MB", value_parser = parse_size)]
    artifact_budget: u64,
}

fn collect_artifacts(args: &ArtifactsArgs) -> CliResult {
    let from = args.from.canonicalize();
    let from = from.with_context(|| format!("cannot read {}", args.from.display()));
    let from = from.map_err(CliError::usage)?;
    for to in [&args.small, &args.full] {
        artifacts::apart(&from, to).map_err(CliError::usage)?;
    }
    let runs = recorded::find(std::slice::from_ref(&from)).map_err(CliError::usage)?;
    let runs = runs.runs;
    let small = artifacts::small(&from, &args.small, &runs)?;
    let summary = artifacts::full(&from, &args.full, &runs, args.artifact_budget)?;
    let megabytes = |bytes: u64| bytes as f64 / 1e6;
    let (count, shown) = (runs.len() as u64, args.small.display());
    say!(
        "small  {:.1} MB of {} in {shown}",
        megabytes(small),
        counted(count, "run")
    );
    let (complete, shown) = (summary.whole as u64, args.full.display());
    match (summary.full, summary.left_out.len()) {
        (0, 0) => say!("full   nothing: every run passed"),
        (bytes, _) => say!(
            "full   {:.1} MB, {} in {shown}",
            megabytes(bytes),
            counted(complete, "whole run")
        ),
    }
    if !summary.left_out.is_empty() {
        let (unsure, missing) = (output::UNSURE, summary.left_out.len());
        say!(
            "{unsure}left out{unsure:#}  files of {}, to stay within the budget; {} lists them",
            counted(missing as u64, "failed run"),
            args.full.join(artifacts::LEFT_OUT).display()
        );
    }
    Ok(exit::PASS)
}
