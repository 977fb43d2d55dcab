//! `tribunal search`: varies the faults of a suite until a run fails. `print` shows its progress, and `result` its end.

mod print;
pub(super) mod result;

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;
use tribunal_results::ResultClass;
use tribunal_results::options::HumanDuration;

use super::known::{self, KnownIssuesArgs};
use super::output::OutputDetail;
use super::regression::{self, Regression};
use super::result_format::ResultFormat;
use super::trials::EngineSettings;
use super::{
    CliError, CliResult, OutputArgs, exit_code_after_writing, github, output, run, select,
};
use crate::campaign::engine::{Jobs, TrialEngine};
use crate::campaign::regression::FailureStore;
use crate::campaign::search::{Ending, SearchCorpus, SearchEvent, SearchOptions, SearchSession};
use crate::campaign::shard::{Shard, ShardManifest};
use crate::program::secrets::mask_secrets;
use crate::suite::seed;

use self::print::SearchPrinter;
pub(super) use self::result::describe_problems;
use self::result::{SearchOutlook, SearchResult};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal search my-suite.yaml            search for 10 minutes, then save and shrink a failure
  tribunal search my-suite.yaml --keep-going
                                           list all distinct problems
  tribunal search hard --only commit-old-term --for 1h
                                           search one run of a built-in suite
  tribunal search my-suite.yaml --deterministic
                                           failures then replay exactly
  tribunal search my-suite.yaml --corpus corpus --shard 2/4
                                           continue earlier searches, as one of four

`run --until-fail` repeats a suite with new seeds. `search` also varies the faults (their victims,
durations and combinations), and what the suite leaves open of the load and the workload. It injects
only faults that the suite lists, and takes down a majority of the nodes only if the suite says so,
or has `nemesis: auto`. Runs that pass are deleted, except one for each gap.

The failures in my-suite.failures are tried first, and new ones are saved there. The reports of the
latest search are search-my-suite.html, .json, .md and .xml in the output directory.

Exit codes: 0 nothing was found · 1 a violation was found · 2 most runs were inconclusive ·
3 something that the suite asks for was not tested · 70 runs had no verdict · 130 interrupted.")]
pub(super) struct SearchArgs {
    /// Suite to search: a YAML file or a built-in suite
    suite: String,
    /// Search only the runs whose name contains this (* is a wildcard); may be repeated
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// Time limit, including shrinking but not the saved failures; current runs may finish after it
    #[arg(long = "for", id = "for", value_name = "TIME", value_parser = HumanDuration::parse, default_value = "10m")]
    time_limit: HumanDuration,
    /// Seed for all choices of the search [default: derived from the suite; with --corpus, a new one]
    #[arg(long)]
    seed: Option<u64>,
    /// Number of parallel runs [default: one per processor, and more while processors are idle]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Run in the deterministic machine, where the same seed gives the same history
    #[arg(long)]
    deterministic: bool,
    /// Start from the behaviours and covered points in this directory, and add new ones to it
    #[arg(long, value_name = "DIR")]
    corpus: Option<PathBuf>,
    /// Be the I-th of N searches, each with its own seeds; `report merge` combines their results
    #[arg(long, value_name = "I/N", default_value_t = Shard::WHOLE)]
    shard: Shard,
    /// Do not shrink or save failures
    #[arg(long)]
    no_shrink: bool,
    /// Search on after a failure, and group the failures into distinct problems
    #[arg(long)]
    keep_going: bool,
    /// Directory of saved failures [default: NAME.failures beside the suite NAME.yaml]
    #[arg(long, visible_alias = "failures", value_name = "DIR")]
    seed_corpus: Option<PathBuf>,
    /// Print each run and each step of shrinking, and every result in full
    #[arg(long, short)]
    verbose: bool,
    /// Format of the result
    #[arg(long, value_enum, default_value_t)]
    format: ResultFormat,
    /// Also write the JUnit XML report to this file
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Also write the Markdown report to this file
    #[arg(long, value_name = "FILE")]
    summary: Option<PathBuf>,
    #[command(flatten)]
    known: KnownIssuesArgs,
    #[command(flatten)]
    out: OutputArgs,
}

/// Loads the plans to search and chooses the seed. Each shard gets its own seed and order of plans.
fn search_options(
    args: &SearchArgs,
    shard: Option<&ShardManifest>,
) -> Result<SearchOptions, CliError> {
    let mut plans = select::load_matching_plans(&args.suite, &args.only, args.deterministic)?;
    // A search that continues from a corpus must not repeat the runs of the one before, so the time
    // changes its default seed.
    let salt = if args.corpus.is_some() {
        jiff::Timestamp::now().as_microsecond().unsigned_abs()
    } else {
        0
    };
    let mut seed = args.seed.unwrap_or_else(|| seed::draw(salt, &args.suite));
    if let Some(ShardManifest {
        index,
        of: shard_count,
        ..
    }) = shard
    {
        seed = seed::draw(seed, &format!("shard {index}"));
        // Each shard begins with other plans, in case the time does not suffice for all.
        // Shards are numbered from 1.
        let first = plans.len() as u64 * (index - 1) / shard_count;
        plans.rotate_left(first as usize);
    }
    let plans = plans.into_iter().map(|(_, plan)| plan).collect();
    Ok(SearchOptions {
        seed,
        time_limit: args.time_limit.0,
        jobs: args.jobs,
        keeps_going: args.keep_going,
        shrinks: !args.no_shrink,
        out: args.out.out.clone(),
        plans,
    })
}

/// Tries the saved failures, and then searches. If one of them still fails, only --keep-going starts the
/// search.
async fn verify_and_search(
    args: &SearchArgs,
    session: &mut SearchSession<'_>,
    options: &SearchOptions,
    corpus: Option<&mut SearchCorpus>,
    regressions: Vec<Regression>,
    engine: TrialEngine<'_>,
) -> anyhow::Result<()> {
    // With --keep-going, the search must know the saved failures as problems, or it would save them again.
    let problems: Vec<_> = regressions
        .iter()
        .map(
            |Regression {
                 file,
                 failure,
                 plan,
             }| {
                let name = &plan.as_ref().ok().filter(|_| args.keep_going)?.name;
                let current = options.plans.iter().find(|current| current.name == *name)?;
                Some(failure.to_problem(file, current))
            },
        )
        .collect();
    let gate_engine = engine.with_jobs(Jobs::for_gates(args.jobs));
    let is_json = false;
    let verdicts = regression::verify_all(
        &args.suite,
        &args.out.out,
        regressions,
        gate_engine,
        is_json,
    )
    .await;
    for (verdict, problem) in verdicts.into_iter().zip(problems) {
        session.summary.add_saved_failure(verdict, problem);
    }
    if engine.is_stopped() || (session.summary.has_violation() && !args.keep_going) {
        say!("the search did not start; --keep-going searches although a saved failure fails");
        return Ok(());
    }
    print::print_header(args, engine.jobs);
    session.run(options, corpus, engine).await
}

/// Runs `tribunal search`: tries the suite's saved failures, searches for new ones, and writes the reports.
pub(super) fn run_search(args: &SearchArgs) -> CliResult {
    args.format.begin();
    for file in args.junit.iter().chain(&args.summary) {
        output::check_not_input(file, args.suite.as_ref())?;
    }
    run::ensure_writable(&args.out.out)?;
    let manifest = ShardManifest::begin(args.shard, &args.suite);
    let store = FailureStore::of(&args.suite, args.seed_corpus.as_deref());
    let printer = SearchPrinter::new(args);
    let on_event = |event: SearchEvent<'_>| printer.print_event(event);
    let mut session = SearchSession::new(&args.suite, &args.out.out, manifest, store, &on_event)?;
    // Replace the reports before loading the suite, so that an earlier result never counts for a search
    // that cannot start.
    let unfinished = session.report(Some(Ending::unfinished()));
    let is_complete = false;
    session
        .write_reports(&unfinished, is_complete)
        .and_then(|()| print::write_copies(args, &unfinished))?;
    let options = search_options(args, session.manifest.as_ref())?;
    // The report lists every plan, even one that gets no run.
    let empty_tallies = options
        .plans
        .iter()
        .map(|plan| (plan.name.clone(), Default::default()));
    session.summary.tally.plans = empty_tallies.collect();
    let known = &known::unexpired_issues(&args.known.load_issues()?);
    let regressions = regression::load_regressions(session.store.as_ref(), &options.plans)?;
    let regressions = args.shard.of(regressions.into_iter()).collect();
    let corpus = args.corpus.as_deref().map(SearchCorpus::open).transpose();
    let mut corpus = corpus.map_err(CliError::usage)?;
    let settings = EngineSettings {
        is_verbose: args.verbose,
        ..EngineSettings::new(&args.out.out, Jobs::adaptive(args.jobs, 1))
    };
    let (result, is_interrupted) = settings.run(async |engine| {
        let engine = TrialEngine { known, ..engine };
        let corpus = corpus.as_mut();
        verify_and_search(args, &mut session, &options, corpus, regressions, engine).await
    })?;
    if let Some(corpus) = corpus {
        print::print_corpus(corpus.counts);
    }
    report_result(args, &session, &options, &printer, result, is_interrupted)
}

/// Writes the final reports, prints the result, and returns the exit code.
fn report_result(
    args: &SearchArgs,
    session: &SearchSession<'_>,
    options: &SearchOptions,
    printer: &SearchPrinter<'_>,
    result: anyhow::Result<()>,
    is_interrupted: bool,
) -> CliResult {
    let early_ending = match &result {
        Err(error) => Some(Ending {
            class: ResultClass::HarnessError,
            reason: mask_secrets(&format!("{error:#}")),
        }),
        Ok(()) => is_interrupted.then(Ending::unfinished),
    };
    let is_complete = early_ending.is_none();
    let report = session.report(early_ending);
    let written = session
        .write_reports(&report, is_complete)
        .and_then(|()| print::write_copies(args, &report))
        .and_then(|()| github::report_search(&report));
    let written = args.format.print_json(&report.to_json()?).and(written);
    if let Err(error) = result {
        // A violation counts even if the harness has failed after it.
        if report.class != ResultClass::Violation {
            return Err(error.into());
        }
        note!("the search ended early: {error:#}");
    }
    let [own_report, _] = &session.reports;
    let overview = SearchResult {
        report: &report,
        outlook: SearchOutlook::new(options, &session.coverage),
        file: format!("{}.html", own_report.display()).into(),
        keeps_going: args.keep_going,
        next_step: printer.next_step(),
        detail: OutputDetail::from_verbose(args.verbose),
    };
    overview.describe().print();
    exit_code_after_writing(report.class, written)
}
