//! `tribunal prove`: measures how reliably planted bugs and published findings are found.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use tribunal_results::options::HumanDuration;
use tribunal_results::statistics::proof::ProofReport;
use tribunal_results::{ResultClass, report};

use super::trials::EngineSettings;
use super::{CliResult, OutputArgs, exit, exit_code_after_writing, output, run, select};
use crate::campaign::engine::{Jobs, processor_count};
use crate::campaign::prove::{ProofOutcome, ProveOptions, has_something_to_find, prove};

/// Width of the first column.
const WIDTH: usize = 34;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal prove                     test every planted bug with 3 seeds
  tribunal prove --seeds 20          test thoroughly: about an hour on two cores
  tribunal prove --only stale-read   test one bug
  tribunal prove my-suite.yaml       test the planted bugs of your own suite
  tribunal prove findings --skip-missing --within 60s --at-least 0.8 --markdown record.md
                                     test the published findings about installed systems

A passing run means little if the checker cannot find the bug. `prove` shows for each planted bug
how often and how fast it is found. It also runs the same targets without bugs, to count false
alarms. The data of the nodes is deleted after each trial with the expected result.

Exit codes: 0 all bugs found, no false alarms · 1 a bug was missed, or a false alarm · 3 no run
selected · 70 a trial had no verdict · 130 interrupted.")]
pub(super) struct ProveArgs {
    /// Suite with planted bugs or published findings: a YAML file, or a built-in suite
    #[arg(default_value = "planted")]
    suite: String,
    /// Test only the runs whose name contains this (* is a wildcard); may be repeated
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// Number of seeds for each bug
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    seeds: u64,
    /// Stop testing a bug after the first seed that finds it; one of --seeds is enough
    #[arg(long, conflicts_with = "at_least")]
    until_found: bool,
    /// Test another version of an installed system (see `tribunal run --help`)
    #[arg(long, value_name = "TARGET=PATH")]
    binary: Vec<String>,
    /// Skip runs whose system is not installed
    #[arg(long)]
    skip_missing: bool,
    /// Skip the controls, which count false alarms
    #[arg(long)]
    bugs_only: bool,
    /// Run the trials in the deterministic machine, where each seed always gives the same result
    #[arg(long)]
    deterministic: bool,
    /// Number of parallel trials [default: one per processor]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Time limit for finding a bug, from the start of its run
    #[arg(long, value_parser = HumanDuration::parse, default_value = "10s")]
    within: HumanDuration,
    /// Minimum fraction of trials in which each bug must be found
    #[arg(long, visible_alias = "min-rate", default_value_t = 0.95)]
    at_least: f64,
    #[command(flatten)]
    out: OutputArgs,
    /// Write the results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results to this file as HTML
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write the results to this file as Markdown tables
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
}

/// Runs `tribunal prove`: checks that planted bugs and findings are detected, without false alarms.
pub(super) fn run_prove(args: &ProveArgs) -> CliResult {
    let mut plans = select::load_matching_plans(&args.suite, &args.only, args.deterministic)?;
    for binary in &args.binary {
        select::apply_binary_option(&mut plans, binary)?;
    }
    // Only the plans with a planted bug matter, except in a suite with findings, where all do.
    let has_findings = plans.iter().any(|(_, plan)| plan.finding.is_some());
    plans.retain(|(_, plan)| {
        let is_relevant = plan.target.bug.is_some() || has_findings;
        is_relevant && (!args.skip_missing || select::check_installed(plan))
    });
    if !plans.iter().any(|(_, plan)| has_something_to_find(plan)) {
        note!(
            "{} contains no run with a planted bug or finding",
            args.suite
        );
        return Ok(exit::INSUFFICIENT);
    }
    run::ensure_writable(&args.out.out)?;
    let options = ProveOptions {
        plans,
        seeds: args.seeds,
        until_found: args.until_found,
        controls: !args.bugs_only,
        within: args.within.0,
    };
    let mut proof = begin_report(args);
    let interrupted = run_trials(args, &options, &mut proof)?;
    say!("{}", report::proof::headline(&proof));
    let written = write_reports(args, &proof);
    // A missed bug or a false alarm determines the exit code, even if the command was interrupted
    // or some trials had no verdict.
    let class = if !proof.holds() {
        ResultClass::Violation
    } else if interrupted {
        ResultClass::Interrupted
    } else if proof.broken() > 0 {
        ResultClass::HarnessError
    } else {
        ResultClass::Pass
    };
    exit_code_after_writing(class, written)
}

/// The report before the first trial.
fn begin_report(args: &ProveArgs) -> ProofReport {
    ProofReport {
        version: crate::run::version(),
        started: jiff::Timestamp::now()
            .strftime("%Y-%m-%dT%H:%M:%SZ")
            .to_string(),
        suite: args.suite.clone(),
        seeds: args.seeds,
        within_s: args.within.0.as_secs_f64(),
        // With --until-found, it is enough that one of the seeds finds the bug.
        at_least: if args.until_found {
            1.0 / args.seeds as f64
        } else {
            args.at_least
        },
        took_s: 0.0,
        detections: Vec::new(),
        controls: Vec::new(),
    }
}

/// Runs all trials, and prints each row when it is known. Returns whether it was interrupted.
fn run_trials(
    args: &ProveArgs,
    options: &ProveOptions,
    proof: &mut ProofReport,
) -> anyhow::Result<bool> {
    let clock = crate::program::suspension::ActiveClock::start();
    let faint = output::FAINT;
    say!(
        "{faint}{:<WIDTH$} {:>9} {:>10} {:>8} {:>8} {:>7}  found as{faint:#}",
        "planted bug or finding",
        "found",
        "95 %",
        "median",
        "slowest",
        "ops",
    );
    let settings = EngineSettings::new(&args.out.out, Jobs::fixed(args.jobs, processor_count()));
    let ((), interrupted) = settings.run(async |engine| {
        prove(options, engine, |outcome, done, total| {
            print_row(proof, &outcome, done, total);
            match outcome {
                ProofOutcome::Detection(detection) => proof.detections.push(detection),
                ProofOutcome::Control(control) => proof.controls.push(control),
            }
        })
        .await;
    })?;
    proof.took_s = clock.now() as f64 / 1e9;
    Ok(interrupted)
}

fn print_row(proof: &ProofReport, outcome: &ProofOutcome, done: usize, total: usize) {
    let faint = output::FAINT;
    let (missed, broken) = match outcome {
        ProofOutcome::Detection(detection) => {
            let row = report::proof::detection_row(proof, detection);
            let style = if proof.is_found(detection) {
                output::GOOD
            } else {
                output::BAD
            };
            say!(
                "{:<WIDTH$} {style}{:>9}{style:#} {:>10} {:>8} {:>8} {:>7}  {} {faint}{done}/{total}{faint:#}",
                format!("{} {}", row.target, row.bug),
                row.rate,
                row.interval,
                row.median,
                row.slowest,
                row.operations,
                row.anomalies,
            );
            (&detection.missed, &detection.broken)
        }
        ProofOutcome::Control(control) => {
            let row = report::proof::control_row(control);
            let style = if control.alarms.hits == 0 {
                output::GOOD
            } else {
                output::BAD
            };
            say!(
                "{:<WIDTH$} {style}{:>9}{style:#} {:>10}  false alarms in {} {faint}{done}/{total}{faint:#}",
                format!("{} (control)", control.target),
                row.rate,
                row.interval,
                row.run,
            );
            (&control.false_alarms, &control.broken)
        }
    };
    for (prefix, misses) in [("", missed), ("no verdict: ", broken)] {
        for miss in misses {
            say!("    seed {}: {prefix}{}", miss.seed, miss.why);
            say!("    {faint}{}{faint:#}", miss.reproduce);
        }
    }
}

fn write_reports(args: &ProveArgs, proof: &ProofReport) -> anyhow::Result<()> {
    if let Some(path) = &args.json {
        output::write_file(path, &serde_json::to_string_pretty(proof)?)?;
    }
    if let Some(path) = &args.markdown {
        output::write_file(path, &report::proof::markdown(proof))?;
    }
    if let Some(path) = &args.html {
        let page = report::proof::render(proof).context("cannot render the page")?;
        output::write_file(path, &page)?;
    }
    Ok(())
}
