//! `tribunal report`: renders the reports of a run again, merges results, or collects CI artifacts.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use tribunal_results::report::text::counted;
use tribunal_results::run::RunDir;

use super::merge::{MergeArgs, merge_results};
use super::run_result::RunResult;
use super::{CliError, CliResult, check, exit, output};
use crate::campaign::artifacts::{self, ArtifactOptions};
use crate::campaign::recorded;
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
  tribunal report artifacts results/runs --small keep --full keep --with-data --artifact-budget 2GB

--small always gets the small files of all runs: verdict.json, run.json, plan.yaml, JUnit,
summary, reports (failed runs first, up to 100 MB), and the results of searches and shards.

--full gets the records and logs of runs that did not pass, the most severe first, up to the
budget. `report`, `check` and `replay` open them. The nodes' data and core dumps may contain
secrets, so they are left out unless you ask for them. Of the first run that does not fit, the
smallest files are kept. left-out.txt lists what is missing. Characters that uploads refuse in
file names, such as `:`, are percent-encoded.")]
struct ArtifactsArgs {
    /// Output directory of `tribunal run`
    #[arg(value_name = "DIR")]
    from: PathBuf,
    /// Directory for the small files of all runs
    #[arg(long, value_name = "DIR")]
    small: PathBuf,
    /// Directory for the runs that did not pass; may be the same as --small
    #[arg(long, value_name = "DIR")]
    full: PathBuf,
    /// Maximum total size of these runs, such as 500MB or 2GiB
    #[arg(long, value_name = "SIZE", default_value = "500MB", value_parser = parse_size)]
    artifact_budget: u64,
    /// Include the nodes' data, with any secrets in it
    #[arg(long)]
    with_data: bool,
    /// Include core dumps, with every environment variable of this job
    #[arg(long)]
    with_core_dumps: bool,
}

fn collect_artifacts(args: &ArtifactsArgs) -> CliResult {
    let from = args.from.canonicalize();
    let from = from.with_context(|| format!("cannot read {}", args.from.display()));
    let from = from.map_err(CliError::usage)?;
    for to in [&args.small, &args.full] {
        artifacts::ensure_apart(&from, to).map_err(CliError::usage)?;
    }
    // A damaged run is copied, too, so that `report merge` counts it.
    let recorded = recorded::find_readable(std::slice::from_ref(&from));
    let runs = recorded.map_err(CliError::usage)?.runs;
    let options = ArtifactOptions {
        budget_bytes: args.artifact_budget,
        has_data: args.with_data,
        has_core_dumps: args.with_core_dumps,
    };
    let small = artifacts::copy_small(&from, &args.small, &runs)?;
    let full = artifacts::copy_full(&from, &args.full, &runs, options)?;
    let megabytes = |bytes: u64| bytes as f64 / 1e6;
    say!(
        "small  {:.1} MB of {} in {}",
        megabytes(small),
        counted(runs.len() as u64, "run"),
        args.small.display()
    );
    if full.runs == 0 && full.omissions.is_empty() {
        say!("full   nothing: every run passed");
        return Ok(exit::PASS);
    }
    say!(
        "full   {:.1} MB, {} in {}",
        megabytes(full.bytes),
        counted(full.runs, "whole run"),
        args.full.display()
    );
    let unsure = output::UNSURE;
    for (omission, count) in &full.omissions {
        say!(
            "{unsure}left out{unsure:#}  {}: {omission}",
            counted(*count, "file")
        );
    }
    if !full.omissions.is_empty() {
        say!("details  {}", args.full.join(artifacts::LEFT_OUT).display());
    }
    Ok(exit::PASS)
}
