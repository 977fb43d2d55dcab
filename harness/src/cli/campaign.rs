//! `tribunal run` with `--repeat`, `--for`, `--until-fail`, `--claim`, `--jobs` or `--shard`.

use std::time::Duration;

use tribunal_results::ResultClass;
use tribunal_results::report::claim;
use tribunal_results::report::text::{counted, small_percent, visible};
use tribunal_results::verdict::gap::Gap;
use tribunal_results::verdict::gap_tally::tally_runs;

use super::output::{self, Failures, OutputDetail};
use super::run_args::RunArgs;
use super::trials::EngineSettings;
use super::{CliResult, exit, run_result};
use crate::campaign::engine::{Jobs, TrialEngine, class_of};
use crate::campaign::{CampaignOptions, CampaignRun, CampaignTotals, Shard};
use crate::run::RunOutcome;
use crate::suite::known::KnownIssue;

#[derive(Default)]
pub(super) struct SuiteOutcome {
    pub(super) not_run: usize,
    pub(super) stopped: bool,
    pub(super) failed: Option<anyhow::Error>,
    /// The gaps of the command as a whole, such as a bound of `--claim` that was not shown.
    pub(super) gaps: Vec<Gap>,
    /// Result classes that count towards the exit code in addition to those of the runs.
    pub(super) classes: Vec<ResultClass>,
}

pub(super) fn report_empty_shard(shard: Shard) -> CliResult {
    note!("shard {shard} has no runs; use fewer shards");
    Ok(exit::INSUFFICIENT)
}

/// Runs a campaign and prints its results. Appends each run with a verdict to `runs`.
pub(super) fn run_campaign(
    args: &RunArgs,
    options: &CampaignOptions,
    known: &[KnownIssue],
    runs: &mut Vec<RunOutcome>,
) -> anyhow::Result<SuiteOutcome> {
    let settings = EngineSettings {
        is_quiet: args.quiet || args.is_json(),
        on_stop: "healing faults and checking the current runs",
        ..EngineSettings::new(args.out_dir(), Jobs::fixed(args.campaign.jobs, 1))
    };
    let mut printer = CampaignPrinter::new(args, options, settings.jobs.count());
    let mut without_verdict = Vec::new();
    let on_run = |run: CampaignRun, totals: &CampaignTotals| {
        let finished = run.result.clone().ok().map(RunOutcome::from);
        printer.print_run(&run, finished.as_ref(), totals);
        match finished {
            Some(finished) => runs.push(finished),
            None => without_verdict.push(class_of(&run.result)),
        }
    };
    let limit = args.campaign.lasts.map_or(Duration::MAX, |time| time.0);
    let (totals, stopped) = settings.run(async |engine| {
        options
            .run(TrialEngine { known, ..engine }.within(limit), on_run)
            .await
    })?;
    printer.print_summary(&totals, options);
    if !args.is_json() {
        output::print_gaps(&tally_runs(
            runs.iter().map(|run| (&run.info, &run.verdict)),
        ));
    }
    let mut outcome = SuiteOutcome {
        stopped,
        classes: without_verdict,
        ..SuiteOutcome::default()
    };
    if stopped {
        outcome.classes.push(ResultClass::Interrupted);
    }
    // If the runs did not establish the bound on the failure rate given by `--claim`, the command
    // must not pass, even if no run failed.
    if options.claim.is_some_and(|claim| !totals.excludes(claim)) {
        outcome.gaps.push(output::unmet_option("--claim"));
    }
    Ok(outcome)
}

struct CampaignPrinter {
    total: Option<u64>,
    json: bool,
    quiet: bool,
    detail: OutputDetail,
    failures: Failures,
}

impl CampaignPrinter {
    fn new(args: &RunArgs, options: &CampaignOptions, jobs: usize) -> Self {
        let quiet = args.quiet || args.is_json();
        let total = options.total();
        if !quiet {
            let runs = total.map_or("runs".into(), |total| counted(total, "run"));
            let faint = output::FAINT;
            let shard = options.shard;
            let part = match shard == Shard::WHOLE {
                true => String::new(),
                false => format!(", shard {shard}"),
            };
            say!("{faint}{runs}, {jobs} at a time{part}{faint:#}");
        }
        Self {
            total,
            json: args.is_json(),
            quiet: args.quiet,
            detail: args.output_detail(),
            failures: Failures::default(),
        }
    }

    fn print_run(
        &mut self,
        campaign_run: &CampaignRun,
        finished: Option<&RunOutcome>,
        totals: &CampaignTotals,
    ) {
        // Print the details of a failure only for the first run that shows it, unless --verbose is
        // given.
        let earlier_seed = finished.and_then(|run| self.failures.record_run(run));
        let earlier_seed = earlier_seed.filter(|_| self.detail == OutputDetail::Brief);
        match (self.json, finished) {
            (true, Some(run)) => {
                if let Err(e) = output::print_json(run) {
                    note!("error: cannot print a run: {e:#}");
                }
            }
            (true, None) => self.print_status_line(campaign_run, totals, None),
            (false, Some(run)) if run.verdict.class != ResultClass::Pass => {
                self.print_status_line(campaign_run, totals, earlier_seed);
                if earlier_seed.is_none() {
                    run_result::print_run(run, self.detail);
                }
            }
            (false, _) if self.quiet && finished.is_some() => {}
            (false, _) => self.print_status_line(campaign_run, totals, None),
        }
    }

    /// Prints one line about a run. `earlier_seed` is the seed of an earlier run that failed in the
    /// same way.
    fn print_status_line(
        &self,
        run: &CampaignRun,
        totals: &CampaignTotals,
        earlier_seed: Option<u64>,
    ) {
        let (faint, class) = (output::FAINT, class_of(&run.result));
        let style = output::style_for_class(class);
        let of_total = self
            .total
            .map(|total| format!("/{total}"))
            .unwrap_or_default();
        let (done, name) = (totals.total(), class.name().to_uppercase());
        let again = match run.retried {
            0 => String::new(),
            n => format!("  retries after harness errors: {n}"),
        };
        let (label, seed) = (&run.name, run.seed);
        let known = match run.known.as_slice() {
            [] => String::new(),
            tickets => format!("  known: {}", visible(&tickets.join(", "))),
        };
        let earlier_seed = earlier_seed.map_or(String::new(), |seed| {
            format!("  same failure as seed {seed}")
        });
        let line = format!(
            "{done:>5}{of_total} {style}{name}{style:#} {label}  {faint}seed {seed}{earlier_seed}{known}{again}{faint:#}"
        );
        match (&run.result, self.json) {
            (Err(reason), true) => note!("{line}  no verdict: {reason}"),
            (Err(reason), false) => say!("{line}  no verdict: {reason}"),
            (Ok(_), _) => say!("{line}"),
        }
    }

    /// Prints the failure rate, and whether the runs establish the bound given by `--claim`.
    fn print_summary(&self, totals: &CampaignTotals, options: &CampaignOptions) {
        if self.json {
            return;
        }
        print_failure_rate(totals);
        if totals.undecided > 0 {
            let runs = counted(totals.undecided, "run");
            say!("  not counted: {runs} without a verdict");
        }
        if totals.retried > 0 {
            say!("  retries after harness errors: {}", totals.retried);
        }
        if let Some(share) = options.claim {
            print_claim(totals, share);
        }
    }
}

/// Prints the failure rate, without known issues.
pub(super) fn print_failure_rate(totals: &CampaignTotals) {
    say!("{}", claim::of_runs(totals.rate()));
    if totals.known > 0 {
        let runs = counted(totals.known, "more run");
        say!("  {runs} showed known issues only (not counted)");
    }
}

/// Prints and returns whether the runs show that the failure rate is below `max_rate`.
pub(super) fn print_claim(totals: &CampaignTotals, max_rate: f64) -> bool {
    let (claimed, holds) = (small_percent(max_rate), totals.excludes(max_rate));
    let besides = match totals.known {
        0 => "",
        _ => " (known issues not counted)",
    };
    match (holds, totals.failed) {
        (true, _) => {
            say!("the claim holds: fewer than {claimed} of runs fail{besides}");
        }
        (false, 0) => say!(
            "too few runs to confirm a failure rate below {claimed}: {} needed",
            counted(totals.lacks(max_rate), "more passing run")
        ),
        (false, _) => {
            say!("cannot confirm a failure rate below {claimed}: a run failed")
        }
    }
    holds
}
