//! Saves failures and tries them again, for `run`, `search`, `shrink` and `replay`.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use tribunal_results::report::text::{counted, visible};
use tribunal_results::run::RunDir;

use super::{CliError, output, select};
use crate::campaign::fix_verdict::{FixStatus, FixVerdict};
use crate::campaign::problem::Problem;
use crate::campaign::regression::{
    FailureStore, SavedFailure, TRIALS_MAX, TrialPool, verify_fix, write_source,
};
use crate::campaign::replay::ReplayCase;
use crate::program::clock::RunClock;
use crate::suite::known::KnownIssue;
use crate::suite::plan::Plan;
use crate::suite::{PlanOrigin, SuiteError};

/// A saved failure with the plan of its trials; `None` if the suite no longer has its run.
pub(super) type Regression = (PathBuf, SavedFailure, Option<Plan>);

/// An error at a line of a file has a format of its own.
pub(super) fn to_usage_error(error: anyhow::Error) -> CliError {
    error
        .downcast::<SuiteError>()
        .map_or_else(CliError::usage, CliError::from)
}

/// Trials mostly wait. More than a few at once would exceed the number that is needed.
pub(super) fn trial_jobs(given: Option<NonZeroUsize>) -> usize {
    let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    given.map_or(2 * processors.min(4), NonZeroUsize::get)
}

/// Loads the suite's plan that has this name, or had it.
pub(super) fn load_current_plan(
    suite: &str,
    name: &str,
) -> Result<Option<(Plan, PlanOrigin)>, CliError> {
    let plans = select::load_matching_plans(suite, &[], false)?;
    // A default name changes with the faults, which a saved failure does not use.
    let is_alone = plans.len() == 1;
    let is_renamed = |plan: &Plan| {
        is_alone
            && name.starts_with(&format!(
                "{}-{}",
                plan.target.target, plan.workload.workload
            ))
    };
    let mut plans = plans.into_iter().map(|(_, it)| (it.plan, it.origin));
    Ok(plans.find(|(plan, _)| plan.name == name || is_renamed(plan)))
}

/// The saved failures of the `selected` plans, and those that belong to no plan of the suite.
pub(super) fn load_regressions(
    store: Option<&FailureStore>,
    selected: &[(&Plan, &PlanOrigin)],
) -> Result<Vec<Regression>, CliError> {
    let Some(store) = store else {
        return Ok(Vec::new());
    };
    if let Some(folder) = store.find_orphans().first() {
        return Err(CliError::usage(anyhow!(
            "no suite has the name of {}, so its failures would never be tried; rename it after its suite, or delete it",
            folder.display()
        )));
    }
    let mut regressions = Vec::new();
    for (file, failure) in store.load().map_err(to_usage_error)? {
        let find = |name: &str| selected.iter().find(|(plan, _)| plan.name == name);
        let mut current = find(&failure.run);
        if current.is_none()
            && let Some((plan, _)) = load_current_plan(&store.suite, &failure.run)?
        {
            current = find(&plan.name);
            if current.is_none() {
                continue;
            }
        }
        let plan = current.map(|(plan, origin)| failure.to_plan(plan, origin));
        regressions.push((file, failure, plan));
    }
    Ok(regressions)
}

/// Decides on each failure, and prints the verdicts. With `is_json`, they go to standard error, and a
/// trial that fails is printed like any run.
pub(super) async fn verify_all(
    (suite, regressions): (&str, Vec<Regression>),
    (pool, known): (TrialPool<'_>, &[KnownIssue]),
    is_json: bool,
) -> Vec<FixVerdict> {
    let (mut verdicts, faint) = (Vec::new(), output::FAINT);
    for (file, failure, plan) in regressions {
        note!("{faint}trying {}{faint:#}", file.display());
        let (verdict, failed) = match plan {
            Some(plan) => {
                // The system may not allow more copies of itself than it had then.
                let pool = TrialPool {
                    jobs: failure.measured.jobs.clamp(1, pool.jobs),
                    ..pool
                };
                verify_fix((&file, &failure), plan, (pool, known), |line| {
                    note!("  {faint}{}{faint:#}", visible(&line))
                })
                .await
            }
            None => {
                let explanation = format!(
                    "the suite has no run {:?}; correct `run` in the file, or delete it",
                    failure.run
                );
                (
                    FixVerdict {
                        file,
                        status: FixStatus::Undecided,
                        explanation,
                        run: None,
                        tickets: Vec::new(),
                    },
                    None,
                )
            }
        };
        verdict.run.iter().for_each(|run| write_source(run, suite));
        if is_json {
            note!("{}", format_verdict(&verdict));
            let _printed = failed.map(|run| output::print_json(&run.into()));
        } else {
            say!("{}", format_verdict(&verdict));
        }
        verdicts.push(verdict);
    }
    verdicts
}

fn format_verdict(verdict: &FixVerdict) -> String {
    let (style, label) = (
        output::style_for_class(verdict.class()),
        verdict.label().to_uppercase(),
    );
    let mut lines = vec![format!(
        "{style}{label}{style:#} {}  {}",
        visible(&verdict.name()),
        visible(&verdict.explanation)
    )];
    lines.extend(
        verdict
            .tickets
            .iter()
            .map(|ticket| format!("  known issue {}", visible(ticket))),
    );
    lines.extend(verdict.run.iter().map(|run| {
        format!(
            "  report     {}",
            output::relative_to_cwd(&RunDir::at(run).report()).display()
        )
    }));
    lines.join("\n")
}

/// Saves the `shrunk` plan, or else the `recorded` one, if it fails often enough. Prints the result.
pub(super) async fn save_failure(
    (store, problem): (&FailureStore, &Problem),
    (shrunk, case): (Option<&Plan>, &ReplayCase),
    trials: (TrialPool<'_>, Duration),
) -> Option<PathBuf> {
    // A run that failed before its first fault does not need the random faults of its plan.
    let without_faults = case.executed.is_empty().then(|| case.again());
    let plans = (shrunk.or(without_faults.as_ref()), &case.plan);
    let saved = measure_and_save((store, problem), plans, trials).await;
    saved
        .inspect_err(|error| note!("the failure was not saved: {error:#}"))
        .ok()
}

async fn measure_and_save(
    (store, problem): (&FailureStore, &Problem),
    (shrunk, recorded): (Option<&Plan>, &Plan),
    (pool, limit): (TrialPool<'_>, Duration),
) -> anyhow::Result<PathBuf> {
    let current = load_current_plan(&store.suite, &recorded.name)
        .ok()
        .flatten();
    let (current, origin) = current
        .with_context(|| format!("cannot load the run {} of {}", recorded.name, store.suite))?;
    let (clock, mut rate) = (RunClock::start(), String::new());
    for plan in shrunk.into_iter().chain([recorded]) {
        let (mut failure, faint) = (SavedFailure::new(problem, plan, recorded), output::FAINT);
        let (plan, left) = (
            failure.to_plan(&current, &origin),
            limit.saturating_sub(Duration::from_nanos(clock.now())),
        );
        if left.is_zero() && !rate.is_empty() {
            break;
        }
        say!("{faint}measuring the failure rate{faint:#}");
        pool.measure(&mut failure, &plan, left).await;
        ensure!(!*pool.stop.borrow(), "its measurement was interrupted");
        rate = format!(
            "{} of {}",
            failure.measured.failures,
            counted(failure.measured.trials, "trial")
        );
        if let needed @ ..=TRIALS_MAX = failure.measured.trials_needed() {
            let file = store.save(&failure)?;
            let file: &Path = output::relative_to_cwd(&file);
            say!(
                "saved {}\n  commit it: it failed in {rate}, and a fix must pass {needed}",
                file.display()
            );
            return Ok(file.to_owned());
        }
    }
    bail!(
        "it recurred in {rate}, which does not suffice to verify a fix; give `tribunal shrink` more time, or another run"
    )
}
