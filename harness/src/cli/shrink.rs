//! `tribunal shrink`: reduces a failing run to a small suite, and saves it as a regression test.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use tokio::sync::watch;
use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::counted;

use super::{CliError, CliResult, OutputArgs, exit, output, regression, replay, run, stop};
use crate::campaign::pool::RunOutput;
use crate::campaign::problem::Problem;
use crate::campaign::regression::{FailureStore, TrialPool, read_source};
use crate::campaign::replay::ReplayCase;
use crate::campaign::shrink::{ShrinkOptions, ShrinkOutcome, minutes, shrink_and_save};
use crate::program::clock::RunClock;
use crate::suite;
use crate::suite::plan::Plan;

/// The default name of the output file, in the run directory.
const FILE: &str = "shrunk.yaml";
/// Default numbers of trials per candidate, and for the final suite.
const TRIALS: u64 = 5;
const CONFIRM: u64 = 10;
/// The default minimum fraction of trials that must show the anomaly.
const AT_LEAST: f64 = 0.8;
/// The share of the time limit that is left for measuring the rate of the saved failure.
const MEASURING_SHARE: f64 = 0.3;
const JOBS_PER_PROCESSOR: usize = 4;
const WITHIN: Duration = Duration::from_secs(12 * 60);

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal shrink results/runs/mine/latest
  tribunal shrink results/runs/mine/latest --trials 10 --within 1h

`shrink` first tries the one or two faults nearest to the anomaly, and otherwise removes faults one
by one. Then it tries shorter faults, fewer nodes and a smaller workload. It runs each
candidate several times, and keeps it if the same anomaly still occurs often enough. The smallest
suite is written to the run directory as shrunk.yaml, with its failure rate as a comment. The time
limit and Ctrl-C keep the best result so far.

That suite is a snapshot, with this machine's paths. The file to commit is saved in NAME.failures
beside your suite NAME.yaml; `tribunal replay FILE` says whether its bug is fixed.

With --deterministic, a candidate is kept as soon as one trial fails: the same seed then always fails.
It is given up only after --trials seeds have passed.

Exit codes: 0 a suite was written · 3 the run has no violation · 70 the anomaly did not occur
again, or no trial had a verdict · 130 interrupted (the best suite so far is written).")]
pub(super) struct ShrinkArgs {
    /// Directory of a failed run
    run: PathBuf,
    /// Directory of saved failures [default: NAME.failures beside the suite NAME.yaml]
    #[arg(long, value_name = "DIR")]
    seed_corpus: Option<PathBuf>,
    #[arg(skip)]
    is_triage: bool,
    /// File for the snapshot [default: shrunk.yaml in the run directory]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Maximum number of trials for each candidate
    #[arg(long, default_value_t = TRIALS, value_parser = clap::value_parser!(u64).range(1..=1000))]
    trials: u64,
    /// Number of trials to confirm the final suite
    #[arg(long, default_value_t = CONFIRM, value_parser = clap::value_parser!(u64).range(1..=1000))]
    confirm: u64,
    /// Minimum fraction of trials in which the anomaly must occur
    #[arg(long, visible_alias = "min-rate", default_value_t = AT_LEAST)]
    at_least: f64,
    /// Overall time limit, including the confirmation of the final suite
    #[arg(long, value_parser = HumanDuration::parse, default_value_t = HumanDuration(WITHIN))]
    within: HumanDuration,
    /// Run the trials in the deterministic machine, where a seed that fails once always fails. This
    /// is implied if the run was deterministic
    #[arg(long)]
    deterministic: bool,
    /// Number of parallel trials [default: four per processor, and fewer if nodes are starved]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    #[command(flatten)]
    out: OutputArgs,
}

impl ShrinkArgs {
    /// The defaults of the command line, with a time limit of at most `within`. For triage, a candidate
    /// needs only one failure in two trials.
    pub(super) fn for_search(
        run: PathBuf,
        out: OutputArgs,
        (jobs, within): (Option<NonZeroUsize>, Duration),
        is_triage: bool,
    ) -> Self {
        let (trials, confirm, at_least) = if is_triage {
            (2, 0, 0.5)
        } else {
            (TRIALS, CONFIRM, AT_LEAST)
        };
        Self {
            run,
            seed_corpus: None,
            is_triage,
            to: None,
            trials,
            confirm,
            at_least,
            within: HumanDuration(within.min(WITHIN)),
            deterministic: false,
            // With little time, a few trials that finish are worth more than many that have begun.
            jobs: jobs.or(std::thread::available_parallelism()
                .ok()
                .filter(|_| is_triage)),
            out,
        }
    }
}

pub(super) fn run_shrink(args: &ShrinkArgs) -> CliResult {
    let mut case = replay::read_replay_case(&args.run)?;
    if args.deterministic {
        case.plan.deterministic.get_or_insert_default();
    }
    if case.sought.is_empty() {
        note!("{} has no violation to shrink", case.dir.path().display());
        return Ok(exit::INSUFFICIENT);
    }
    run::ensure_writable(&args.out.out)?;
    let store = find_store(args, &case);
    let (run, verdict) = crate::record::read(&case.dir)?;
    let run = RunOutput {
        run,
        verdict,
        directory: args.run.clone(),
    };
    // Each call saves another of the run's problems.
    let saved = store
        .as_ref()
        .and_then(|store| store.load().ok())
        .unwrap_or_default();
    let is_saved = |problem: &Problem| {
        saved
            .iter()
            .any(|(_, it)| it.run == problem.plan && it.symptoms == problem.symptoms)
    };
    let problems = Problem::of_run(&run, &case.executed, |_, _| true);
    let problem = problems
        .into_iter()
        .min_by_key(is_saved)
        .unwrap_or_default();
    if store.is_some() {
        case.seek(&problem.symptoms);
    }
    let (clock, mut result) = (RunClock::start(), Ok(None));
    let stop_message = "keeping the best result so far (press Ctrl-C again to quit at once)";
    let interrupted = stop::block_on_with_stop(stop_message, async |stop| {
        result = shrink_to_suite(args, &case, store.is_some(), stop).await;
        let is_usage_error = result
            .as_ref()
            .is_err_and(|error| error.code == exit::USAGE);
        if let Some(store) = store
            .as_ref()
            .filter(|_| !*stop.borrow() && !is_usage_error)
        {
            let pool = TrialPool {
                jobs: regression::trial_jobs(args.jobs),
                out: &args.out.out,
                stop,
            };
            let left = args
                .within
                .0
                .saturating_sub(Duration::from_nanos(clock.now()));
            let plans = (result.iter().flatten().next(), &case);
            regression::save_failure((store, &problem), plans, (pool, left)).await;
        }
    })?;
    result.map(|_| {
        if interrupted {
            exit::INTERRUPTED
        } else {
            exit::PASS
        }
    })
}

/// Where the failure is saved. An expected anomaly is none.
fn find_store(args: &ShrinkArgs, case: &ReplayCase) -> Option<FailureStore> {
    let suite = read_source(case.dir.path());
    let store = suite.and_then(|suite| FailureStore::of(&suite, args.seed_corpus.as_deref()));
    if store.is_none() && case.plan.expect.is_empty() {
        note!(
            "the failure will not be saved: the run's suite is built in, unknown, or not on this machine"
        );
    }
    store.filter(|_| case.plan.expect.is_empty())
}

/// Shrinks the run, and writes the suite. Returns its plan, if that has shown the anomaly.
pub(super) async fn shrink_to_suite(
    args: &ShrinkArgs,
    case: &ReplayCase,
    will_be_measured: bool,
    stop: &watch::Receiver<bool>,
) -> Result<Option<Plan>, CliError> {
    let file = args.to.clone();
    let file = file.unwrap_or_else(|| case.dir.path().join(FILE));
    // Check that the output file can be written before running the trials, which take minutes.
    output::check_not_input(&file, &case.dir.plan())?;
    check_writable(&file)?;
    let options = ShrinkOptions {
        trials: args.trials,
        confirm: args.confirm,
        at_least: args.at_least.clamp(0.0, 1.0),
        within: args
            .within
            .0
            .mul_f64(1.0 - f64::from(will_be_measured) * MEASURING_SHARE),
        is_triage: args.is_triage,
        jobs: args
            .jobs
            .map_or_else(|| default_jobs(case), NonZeroUsize::get),
        out: args.out.out.clone(),
    };
    say!(
        "{faint}shrinking {} for up to {}; Ctrl-C keeps the best suite so far{faint:#}",
        case.dir.path().display(),
        HumanDuration(Duration::from_secs(options.within.as_secs().max(1))),
        faint = output::FAINT,
    );
    // If this fails, the final write reports why.
    let save = |shrunk: &ShrinkOutcome| drop(write_suite(&file, case, shrunk));
    let shrunk =
        shrink_and_save(case, &options, stop.clone(), |line| say!("{line}"), &save).await?;
    // An earlier result is worth more than a suite that has not shown the anomaly.
    if shrunk.rate.hits == 0 && file.exists() {
        let trials = counted(shrunk.trials, "trial");
        say!(
            "no suite was confirmed in {trials}; {} was not overwritten",
            file.display()
        );
    } else {
        write_suite(&file, case, &shrunk).map_err(CliError::usage)?;
        print_outcome(case, &shrunk);
        say!("{}", file.display());
    }
    Ok((shrunk.rate.hits > 0).then_some(shrunk.plan))
}

/// Trials mostly wait, so several can share a processor. That does not hold for an emulated machine,
/// and containers and installed systems are often heavy.
fn default_jobs(case: &ReplayCase) -> usize {
    let target = case.plan.target.target.as_str();
    let is_light = ["command", "embedded", "maelstrom"].contains(&target)
        || tribunal_targets::reference::ALL
            .iter()
            .any(|it| it.name() == target);
    match is_light && case.plan.deterministic.is_none() {
        true => JOBS_PER_PROCESSOR * replay::job_count(None),
        false => replay::job_count(None),
    }
}

fn check_writable(file: &Path) -> Result<(), CliError> {
    let folder = file.parent().filter(|folder| *folder != Path::new(""));
    let opened = match file.exists() {
        true => std::fs::File::options().append(true).open(file),
        false => tempfile::tempfile_in(folder.unwrap_or(Path::new("."))),
    };
    let context = || {
        format!(
            "cannot write {}; choose another file with --to",
            file.display()
        )
    };
    opened
        .map(drop)
        .with_context(context)
        .map_err(CliError::usage)
}

fn describe_rate(shrunk: &ShrinkOutcome) -> String {
    match shrunk.plan.deterministic {
        _ if shrunk.rate.trials == 0 => "the recorded run".into(),
        Some(_) if shrunk.rate.hits > 0 => "every run with this seed in the same machine".into(),
        _ => replay::format_rate(shrunk.rate),
    }
}

fn write_suite(file: &Path, case: &ReplayCase, shrunk: &ShrinkOutcome) -> anyhow::Result<()> {
    let (from, to) = (case.executed.len(), shrunk.plan.nemesis.schedule.len());
    let (anomaly, rate) = (&case.sought, describe_rate(shrunk));
    let whole = match shrunk.whole.trials {
        0 => String::new(),
        _ => format!(
            "; with the recorded faults: {}",
            replay::format_rate(shrunk.whole)
        ),
    };
    let yaml = suite::plan_to_yaml(&shrunk.plan).context("cannot write the plan as YAML")?;
    let text = format!(
        "# Made from {} by `tribunal shrink`: {from} faults → {to}, {} → {}.\n\
         # Shows {anomaly} in {rate}{whole}.\n\
         # This is a snapshot. To test a fix, use the failure that is saved beside the suite.\n{yaml}",
        case.dir.path().display(),
        case.plan.time,
        shrunk.plan.time,
    );
    output::write_file(file, &text)
}

fn print_outcome(case: &ReplayCase, shrunk: &ShrinkOutcome) {
    say!(
        "shrunk from {} to {} after {} in {}",
        counted(case.executed.len() as u64, "fault"),
        shrunk.plan.nemesis.schedule.len(),
        counted(shrunk.trials, "trial"),
        minutes(shrunk.took)
    );
    say!("{} occurred in {}", case.sought, describe_rate(shrunk));
    if shrunk.rate.hits == 0 && shrunk.rate.trials > 0 {
        say!("no suite reproduced the anomaly often enough, not even the recorded one");
    }
    if !shrunk.is_minimal {
        say!(
            "not every reduction was tried; `tribunal shrink` with a longer --within may give a smaller suite"
        );
    }
}
