//! `tribunal shrink`: reduces a failing run to a small suite, and saves it as a regression test.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::counted;

use super::trials::EngineSettings;
use super::{CliError, CliResult, OutputArgs, exit, output, regression, replay, run};
use crate::campaign::engine::{Jobs, TrialEngine};
use crate::campaign::regression::{
    FailureSaver, FailureStore, choose_problem, read_source, time_for_shrinking,
};
use crate::campaign::replay::ReplayCase;
use crate::campaign::shrink::{
    self, SNAPSHOT_FILE, ShrinkOptions, ShrinkOutcome, TIME_LIMIT, minutes,
};
use crate::suite::plan::Plan;

const DEFAULT: ShrinkOptions = ShrinkOptions::DEFAULT;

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
    #[arg(long, visible_alias = "failures", value_name = "DIR")]
    seed_corpus: Option<PathBuf>,
    /// File for the snapshot [default: shrunk.yaml in the run directory]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Maximum number of trials for each candidate
    #[arg(long, default_value_t = DEFAULT.trials, value_parser = clap::value_parser!(u64).range(1..=1000))]
    trials: u64,
    /// Number of trials to confirm the final suite
    #[arg(long, default_value_t = DEFAULT.confirm, value_parser = clap::value_parser!(u64).range(1..=1000))]
    confirm: u64,
    /// Minimum fraction of trials in which the anomaly must occur
    #[arg(long, visible_alias = "min-rate", default_value_t = DEFAULT.at_least)]
    at_least: f64,
    /// Overall time limit, including the confirmation of the final suite
    #[arg(long, value_parser = HumanDuration::parse, default_value_t = HumanDuration(TIME_LIMIT))]
    within: HumanDuration,
    /// Run the trials in the deterministic machine, where a seed that fails once always fails. This
    /// is implied if the run was deterministic
    #[arg(long)]
    deterministic: bool,
    /// Number of parallel trials [default: up to four per processor, while processors are idle]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    #[command(flatten)]
    out: OutputArgs,
}

/// Runs `tribunal shrink`: reduces a failing run to a small suite and, if possible, saves a regression test.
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
    let file = args
        .to
        .clone()
        .unwrap_or_else(|| case.dir.path().join(SNAPSHOT_FILE));
    // Check that the output file can be written before running the trials, which take minutes.
    output::check_not_input(&file, &case.dir.plan())?;
    check_writable(&file)?;
    let store = find_store(args, &case);
    let problem = choose_problem(&case, store.as_ref());
    let current_plan;
    let mut saver = None;
    if let Some(store) = &store {
        // A saved failure stands for one problem, so shrinking must keep the symptoms of that one.
        case.seek(&problem.symptoms);
        current_plan = load_plan_for_saving(store, &case.plan.name);
        saver = current_plan.as_ref().map(|current| FailureSaver {
            store,
            problem: &problem,
            case: &case,
            current,
        });
    }
    let settings = EngineSettings {
        is_verbose: true,
        on_stop: "keeping the best result so far",
        ..EngineSettings::new(&args.out.out, shrink::default_jobs(args.jobs, &case))
    };
    let (result, is_interrupted) = settings.run(async |engine| match &saver {
        Some(saver) => shrink_and_save(args, saver, file, engine).await,
        None => shrink_and_print(args, &case, file, engine.within(args.within.0)).await,
    })?;
    result?;
    Ok(if is_interrupted {
        exit::INTERRUPTED
    } else {
        exit::PASS
    })
}

/// Loads the suite's run with this name, or tells the user that the failure cannot be saved without it.
fn load_plan_for_saving(store: &FailureStore, name: &str) -> Option<Plan> {
    let plan = regression::load_current_plan(&store.suite, name)
        .ok()
        .flatten();
    if plan.is_none() {
        note!(
            "the failure will not be saved: cannot load the run {name} of {}",
            store.suite
        );
    }
    plan
}

/// Shrinks the run, writes the smallest suite to `file`, and prints the result.
async fn shrink_and_print(
    args: &ShrinkArgs,
    case: &ReplayCase,
    file: PathBuf,
    engine: TrialEngine<'_>,
) -> anyhow::Result<ShrinkOutcome> {
    let options = ShrinkOptions {
        trials: args.trials,
        confirm: args.confirm,
        at_least: args.at_least.clamp(0.0, 1.0),
        ..DEFAULT
    };
    let outcome = shrink::shrink(case, (options, file), engine).await?;
    print_outcome(case, &outcome);
    Ok(outcome)
}

/// Saves the failure as a regression test, shrinks it into `file`, and spends the remaining time on measuring
/// and improving the saved test. Returns the result of shrinking; an error of saving is only printed.
async fn shrink_and_save(
    args: &ShrinkArgs,
    saver: &FailureSaver<'_>,
    file: PathBuf,
    engine: TrialEngine<'_>,
) -> anyhow::Result<ShrinkOutcome> {
    let HumanDuration(time_limit) = args.within;
    let saving_engine = engine
        .within(time_limit)
        .with_jobs(Jobs::for_gates(args.jobs));
    // An error is ignored here, since `improve` saves again and then reports it.
    let _saved = saver.save_recorded(saving_engine);
    let shrinking_engine = engine.within(time_for_shrinking(time_limit, saver.case));
    let shrunk = shrink_and_print(args, saver.case, file, shrinking_engine).await;
    match saver.improve(shrunk.as_ref().ok(), saving_engine).await {
        Ok(measurement) => {
            let (mut block, mut next_step) =
                regression::describe_saved(&saver.file(), &measurement, None);
            if measurement.trials == 0 {
                let purpose = "before you fix the bug, give the measurement more time";
                next_step = output::NextStep::on_path(purpose, "shrink", saver.case.dir.path())
                    .with_option(
                        "--within",
                        HumanDuration(time_limit.saturating_mul(2).max(TIME_LIMIT)),
                    );
            }
            block.add_next_step(&next_step);
            block.print();
        }
        Err(error) => note!("cannot save the failure: {error:#}"),
    }
    shrunk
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

pub(super) fn print_outcome(case: &ReplayCase, shrunk: &ShrinkOutcome) {
    let Some(file) = &shrunk.file else {
        let trials = counted(shrunk.trials, "trial");
        return say!("no suite was confirmed in {trials}; the earlier one was not overwritten");
    };
    let (before, after) = (
        case.executed.steps.len(),
        shrunk.plan.nemesis.schedule.len(),
    );
    let change = if after > before {
        "repeated the faults, going"
    } else {
        "shrunk"
    };
    say!(
        "{change} from {} to {after} after {} in {}",
        counted(before as u64, "fault"),
        counted(shrunk.trials, "trial"),
        minutes(shrunk.took)
    );
    say!("{} occurred in {}", case.sought, shrunk.describe_rate());
    if let uses @ [_, ..] = &shrunk.list_needed_uses()[..] {
        say!("it needs {}", uses.join(" and "));
    }
    if shrunk.rate.hits == 0 && shrunk.rate.trials > 0 {
        say!("no suite reproduced the anomaly often enough, not even the recorded one");
    }
    if !shrunk.is_minimal {
        say!(
            "not every reduction was tried; `tribunal shrink` with a longer --within may give a smaller suite"
        );
    }
    say!("{}", file.display());
}
