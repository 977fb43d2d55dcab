//! What a search prints.

use std::time::Duration;

use tribunal_results::ResultClass;
use tribunal_results::report::text::{counted, small_percent, visible};

use super::SearchArgs;
use crate::campaign::engine::{Jobs, TrialOutcome};
use crate::campaign::search::{
    BehaviourCoverage, CorpusCounts, SearchEvent, SearchOptions, SearchReport, SearchSummary,
    SearchTrial,
};
use crate::campaign::shrink::minutes;
use crate::cli::{output, regression, shrink};

/// Maximum number of new behaviours that are printed per run.
const PRINTED_BEHAVIOURS_MAX: usize = 2;

pub(super) fn print_header(args: &SearchArgs, options: &SearchOptions, jobs: Jobs) {
    let (faint, runs) = (output::FAINT, counted(options.plans.len() as u64, "run"));
    say!(
        "{faint}searching {runs} of {} for {}, {}{} at a time{faint:#}",
        args.suite,
        args.lasts,
        jobs.count(),
        if jobs.is_adaptive { " or more" } else { "" }
    );
}

pub(super) fn print_corpus(
    CorpusCounts {
        loaded,
        stored,
        damaged,
        outdated,
    }: CorpusCounts,
) {
    say!(
        "corpus: {} read, {stored} added; skipped {damaged} damaged and {outdated} outdated",
        counted(loaded, "file")
    );
}

pub(super) fn print_result(report: &SearchReport<'_>, coverage: &BehaviourCoverage) {
    let (class, summary) = (report.class, report.summary);
    if class == ResultClass::Violation {
        return print_problems(summary);
    }
    print_summary(summary, coverage);
    output::print_gaps(&report.gaps);
    if class != ResultClass::Interrupted && (class != ResultClass::Pass || summary.known > 0) {
        let (style, name) = (output::style_for_class(class), class.name().to_uppercase());
        say!("{style}{name}{style:#}  {}", visible(&report.reason));
    }
}

pub(in crate::cli) fn print_problems(summary: &SearchSummary) {
    let (bad, faint) = (output::BAD, output::FAINT);
    for (number, problem) in (1..).zip(&summary.problems.0) {
        let (triggers, runs) = (
            problem.describe_triggers(),
            counted(problem.failure_count, "run"),
        );
        say!(
            "{bad}problem {number}{bad:#}  {}, in {runs} of {}",
            visible(&triggers),
            problem.plan
        );
        say!("  {}", visible(&problem.example));
        for (label, path) in [
            ("run", problem.runs.first()),
            ("saved as", problem.saved_as.as_ref()),
        ] {
            path.inspect(|path| {
                output::print_field(label, output::relative_to_cwd(path).display())
            });
        }
        for (index, entry) in problem.known_issue_entries().lines().enumerate() {
            if index == 0 {
                say!(
                    "  {faint}to accept it, fill this in under `issues:` in known-issues.yaml:{faint:#}"
                );
            }
            say!("  {faint}{}{faint:#}", visible(entry));
        }
    }
}

/// Writes the files of `--junit` and `--summary`.
pub(super) fn write_copies(args: &SearchArgs, report: &SearchReport<'_>) -> anyhow::Result<()> {
    args.junit
        .iter()
        .try_for_each(|file| output::write_file(file, &report.to_junit()?))?;
    args.summary
        .iter()
        .try_for_each(|file| output::write_file(file, &report.to_markdown()?))
}

pub(super) fn print_event(args: &SearchArgs, event: SearchEvent<'_>) {
    match event {
        SearchEvent::Trial(trial, coverage, elapsed) => print_trial(trial, coverage, elapsed),
        SearchEvent::DecisiveRun(run) => {
            output::print_run(&run.clone().into(), output::OutputDetail::Brief)
        }
        SearchEvent::NewProblem(problem) => {
            say!("      new problem: {}", visible(&problem.example))
        }
        SearchEvent::Shrunk(case, outcome) => shrink::print_outcome(case, outcome),
        SearchEvent::Saved(file, measured, run) => regression::print_saved(file, measured, run),
        // If this fails, the last write says why.
        SearchEvent::InterimReport(report) => drop(write_copies(args, report)),
        SearchEvent::Warning(error) => note!("warning: {error:#}"),
    }
}

fn print_trial(trial: &SearchTrial, coverage: &BehaviourCoverage, elapsed: Duration) {
    let tickets = trial
        .run
        .as_ref()
        .map(|it| it.verdict.known.join(", "))
        .unwrap_or_default();
    let (style, label) = match &trial.outcome {
        _ if !tickets.is_empty() => (
            output::UNSURE,
            format!("known issue {}:", visible(&tickets)),
        ),
        TrialOutcome::Found(anomaly, _) => (output::BAD, format!("FOUND {anomaly}")),
        TrialOutcome::Other(_) => (output::BAD, "VIOLATION".to_owned()),
        TrialOutcome::Nothing => (output::GOOD, "pass".to_owned()),
        TrialOutcome::Undecided(reason) => {
            (output::UNSURE, format!("undecided ({}):", visible(reason)))
        }
        TrialOutcome::Broken(reason) => {
            (output::UNSURE, format!("no verdict ({}):", visible(reason)))
        }
    };
    let (faint, runs) = (output::FAINT, coverage.runs());
    say!(
        "{runs:>5} {style}{label}{style:#} {}  {faint}{}, seed {}, {}{faint:#}",
        trial.faults,
        trial.name,
        trial.seed,
        minutes(elapsed)
    );
    if let (TrialOutcome::Undecided(_), Some(run)) = (&trial.outcome, &trial.run) {
        say!("      {faint}kept in {}{faint:#}", run.directory.display());
    }
    // Do not list the new behaviours of the first run, in which every behaviour is new.
    if trial.new.is_empty() || runs <= 1 {
        return;
    }
    let mut new: Vec<String> = trial
        .new
        .iter()
        .take(PRINTED_BEHAVIOURS_MAX)
        .map(|behaviour| visible(behaviour).into_owned())
        .collect();
    let rest = trial.new.len() - new.len();
    new.extend((rest > 0).then(|| format!("{rest} more")));
    let (behaviours, more) = (coverage.behaviours(), new_behaviour_probability(coverage));
    say!("      {faint}new: {}{faint:#}", new.join("; "));
    say!(
        "      {faint}{behaviours} behaviours so far; {more} chance of a new one per run{faint:#}"
    );
}

/// The probability that the next run shows a new behaviour. A few runs without one do not make that
/// impossible, so it is at least that of Laplace's rule of succession.
fn new_behaviour_probability(coverage: &BehaviourCoverage) -> String {
    small_percent(coverage.more().max(1.0 / (coverage.runs() + 2) as f64))
}

fn print_summary(summary: &SearchSummary, coverage: &BehaviourCoverage) {
    let decided = summary.passed + summary.known;
    say!(
        "no {}violation in {}, which showed {} behaviours; the next run would show a new one with a \
         probability of about {}",
        if summary.known > 0 { "new " } else { "" },
        counted(decided, "run"),
        coverage.behaviours(),
        new_behaviour_probability(coverage)
    );
    if let Some(phases) = summary.describe_phases() {
        say!("  time of the runs: {phases}");
    }
    for line in coverage.points.describe() {
        say!("  {}", visible(&line));
    }
    let undecided = coverage.runs().saturating_sub(decided);
    if undecided > 0 {
        say!(
            "  not counted: {} without a verdict",
            counted(undecided, "run")
        );
    }
}
