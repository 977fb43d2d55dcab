//! What a search prints while it runs.

use std::cell::OnceCell;
use std::time::Duration;

use tribunal_results::report::text::{counted, visible};

use super::SearchArgs;
use crate::campaign::engine::{Jobs, TrialOutcome};
use crate::campaign::search::{
    BehaviourCoverage, CorpusCounts, SearchEvent, SearchReport, SearchTrial,
};
use crate::campaign::shrink::minutes;
use crate::cli::output::{NextStep, OutputDetail};
use crate::cli::run_result::RunResult;
use crate::cli::{output, regression, shrink};

/// Maximum number of new behaviours that are printed per run.
const PRINTED_BEHAVIOURS_MAX: usize = 2;

pub(super) fn print_header(args: &SearchArgs, jobs: Jobs) {
    let faint = output::FAINT;
    say!(
        "{faint}searching {} for {}, {}{} at a time{faint:#}",
        args.suite,
        args.time_limit,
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

/// Writes the files of `--junit` and `--summary`.
pub(super) fn write_copies(args: &SearchArgs, report: &SearchReport<'_>) -> anyhow::Result<()> {
    args.junit
        .iter()
        .try_for_each(|file| output::write_file(file, &report.to_junit()?))?;
    args.summary
        .iter()
        .try_for_each(|file| output::write_file(file, &report.to_markdown()?))
}

pub(super) struct SearchPrinter<'a> {
    args: &'a SearchArgs,
    /// That of the first failure that was saved.
    next_step: OnceCell<NextStep>,
}

impl<'a> SearchPrinter<'a> {
    pub(super) const fn new(args: &'a SearchArgs) -> Self {
        Self {
            args,
            next_step: OnceCell::new(),
        }
    }

    pub(super) fn next_step(&self) -> Option<NextStep> {
        self.next_step.get().cloned()
    }

    pub(super) fn print_event(&self, event: SearchEvent<'_>) {
        match event {
            SearchEvent::Trial(..) | SearchEvent::Shrunk(..) if !self.args.verbose => {}
            SearchEvent::Trial(trial, coverage, elapsed) => print_trial(trial, coverage, elapsed),
            SearchEvent::Shrunk(case, outcome) => shrink::print_outcome(case, outcome),
            SearchEvent::DecisiveRun(run) => {
                let (run, detail) = (
                    run.clone().into(),
                    OutputDetail::from_verbose(self.args.verbose),
                );
                RunResult::of(&run, detail).describe_with_report().print();
                say!();
            }
            SearchEvent::NewProblem(problem) => say!("new problem: {}", visible(&problem.example)),
            SearchEvent::Saved(file, measured, run) => {
                let (block, next_step) = regression::describe_saved(file, measured, Some(run));
                self.next_step.get_or_init(|| next_step);
                block.print();
            }
            // If this fails, the last write says why.
            SearchEvent::InterimReport(report) => drop(write_copies(self.args, report)),
            SearchEvent::Warning(error) => note!("warning: {error:#}"),
        }
    }
}

fn print_trial(trial: &SearchTrial, coverage: &BehaviourCoverage, elapsed: Duration) {
    let tickets = trial
        .run
        .as_ref()
        .map(|it| it.verdict.known.join(", "))
        .unwrap_or_default();
    let first_line = |text: &str| visible(text.lines().next().unwrap_or_default()).into_owned();
    let (style, label) = match &trial.outcome {
        _ if !tickets.is_empty() => (
            output::UNSURE,
            format!("known issue {}:", visible(&tickets)),
        ),
        TrialOutcome::Found(anomaly, _) => (output::BAD, format!("FOUND {anomaly}")),
        TrialOutcome::Other(_) => (output::BAD, "VIOLATION".to_owned()),
        TrialOutcome::Nothing => (output::GOOD, "pass".to_owned()),
        TrialOutcome::Undecided(reason) => (
            output::UNSURE,
            format!("undecided ({}):", first_line(reason)),
        ),
        TrialOutcome::Broken(reason) => (
            output::UNSURE,
            format!("no verdict ({}):", first_line(reason)),
        ),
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
    say!("      {faint}new: {}{faint:#}", new.join("; "));
}
