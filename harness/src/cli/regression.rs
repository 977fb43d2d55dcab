//! Loads saved failures, and prints what becomes of them, for `run`, `search`, `shrink` and `replay`.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use tribunal_results::report::text::{counted, visible};
use tribunal_results::run::RunDir;

use super::output::{Block, NextStep, OutputDetail};
use super::{CliError, output, select};
use crate::campaign::engine::TrialEngine;
use crate::campaign::fix_verdict::{FixStatus, FixVerdict};
use crate::campaign::regression::{
    FailureStore, Measurement, SavedFailure, TriedFailure, mark_fixed_runs, verify_fix,
    write_source,
};
use crate::suite::plan::Plan;
use crate::suite::{self, SuiteError};

/// A saved failure that is ready to be tried.
pub(super) struct Regression {
    pub(super) file: PathBuf,
    pub(super) failure: SavedFailure,
    /// The plan of its trials, or the reason why the suite no longer allows any.
    pub(super) plan: Result<Plan, String>,
}

/// An error at a line of a file has a format of its own.
pub(super) fn to_usage_error(error: anyhow::Error) -> CliError {
    error
        .downcast::<SuiteError>()
        .map_or_else(CliError::usage, CliError::from)
}

/// Applies a failure's scenario to the suite's plan, and validates the result like a suite.
pub(super) fn prepare_regression(
    file: PathBuf,
    mut failure: SavedFailure,
    current: Option<&Plan>,
) -> Result<Regression, CliError> {
    let plan = match check_still_applies(&failure, current) {
        Ok(current) => {
            let plan = build_trial_plan(&file, &failure, current)?;
            failure.compare_with_suite(current, &plan);
            Ok(plan)
        }
        // An outdated failure does not end the command. It gets the verdict *undecided*, with this reason.
        Err(reason) => Err(reason),
    };
    Ok(Regression {
        file,
        failure,
        plan,
    })
}

/// Returns the suite's plan, unless the suite has lost the failure's run or one of its settings.
fn check_still_applies<'a>(
    failure: &SavedFailure,
    current: Option<&'a Plan>,
) -> Result<&'a Plan, String> {
    let Some(current) = current else {
        let run = &failure.run;
        return Err(format!(
            "the suite has no run {run:?}; correct `run` in the file, or delete it"
        ));
    };
    if let Some((name, label)) =
        suite::vary::find_unknown_label(&current.target.options, &failure.settings)
    {
        return Err(format!(
            "the suite's `vary` no longer lists {name} = {label}; list it again, or change `settings` in this file, or delete the file if you no longer support that value"
        ));
    }
    Ok(current)
}

/// Fails with a usage error if the scenario in `file` does not give a valid plan.
fn build_trial_plan(file: &Path, failure: &SavedFailure, current: &Plan) -> Result<Plan, CliError> {
    let file = file.display();
    let plan = failure
        .to_plan(current)
        .map_err(|error| usage!("{file}: `workload.{}` {}", error.path, error.message))?;
    suite::check_plan(format!("{file}, applied to its suite"), &plan).map_err(to_usage_error)?;
    tribunal_nemesis::schedule::check(&plan.nemesis)
        .map_err(|error| usage!("{file}: `{}` {}", error.path, error.message))?;
    Ok(plan)
}

/// Loads the suite's plan with this name. Also accepts the suite's only plan if its default name has changed.
pub(super) fn load_current_plan(suite: &str, name: &str) -> Result<Option<Plan>, CliError> {
    let plans = select::load_matching_plans(suite, &[], false)?;
    // A default name begins with the target and the workload, and changes with the faults. A saved failure
    // brings its own faults, so it still belongs to the suite's only run after such a change.
    let has_one_run = plans.len() == 1;
    let is_renamed = |plan: &Plan| {
        let prefix = format!("{}-{}", plan.target.target, plan.workload.workload);
        has_one_run && name.starts_with(&prefix)
    };
    let mut plans = plans.into_iter().map(|(_, plan)| plan);
    Ok(plans.find(|plan| plan.name == name || is_renamed(plan)))
}

/// The saved failures of the `selected` plans, and those that belong to no plan of the suite.
pub(super) fn load_regressions(
    store: Option<&FailureStore>,
    selected: &[Plan],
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
    let find_selected = |name: &str| selected.iter().find(|plan| plan.name == name);
    let mut regressions = Vec::new();
    for (file, failure) in store.load().map_err(to_usage_error)? {
        let mut current = find_selected(&failure.run);
        // The run may have been renamed since the failure was saved.
        if current.is_none()
            && let Some(plan) = load_current_plan(&store.suite, &failure.run)?
        {
            let Some(renamed) = find_selected(&plan.name) else {
                // The suite still has the run, but this command has not selected it.
                continue;
            };
            current = Some(renamed);
        }
        regressions.push(prepare_regression(file, failure, current)?);
    }
    Ok(regressions)
}

/// Runs trials of each saved failure to decide whether it is fixed, and prints and returns the verdicts. With
/// `is_json`, the verdicts go to standard error, and a failing trial goes to standard output as JSON.
pub(super) async fn verify_all(
    suite: &str,
    out: &Path,
    regressions: Vec<Regression>,
    engine: TrialEngine<'_>,
    is_json: bool,
) -> Vec<FixVerdict> {
    let (mut verdicts, mut tried) = (Vec::new(), Vec::new());
    for Regression {
        file,
        failure,
        plan,
    } in regressions
    {
        engine.report_step(format!("trying {}", file.display()));
        let (verdict, failing_run) = match plan {
            Ok(plan) => {
                let (verdict, run) = verify_fix(&file, &failure, plan.clone(), engine).await;
                tried.push(TriedFailure {
                    problem: failure.to_problem(&file, &plan),
                    suite: plan.suite,
                    verdict: verdict.clone(),
                });
                (verdict, run)
            }
            Err(reason) => {
                let verdict = FixVerdict::new(file, failure.seed, FixStatus::Undecided, reason);
                (verdict, None)
            }
        };
        if let Some(run) = &verdict.run {
            write_source(run, suite);
        }
        if is_json {
            let Block(lines) = describe_verdict(&verdict);
            note!("{}", lines.join("\n"));
            if let Some(run) = failing_run {
                let _printed = output::print_json(&run.into());
            }
        } else {
            describe_verdict(&verdict).print();
        }
        verdicts.push(verdict);
    }
    if !tried.is_empty()
        && let Err(error) = mark_fixed_runs(out, &tried)
    {
        tracing::warn!("{error:#}");
    }
    verdicts
}

pub(super) fn describe_verdict(verdict: &FixVerdict) -> Block {
    let (mut block, label) = (Block::default(), (verdict.class(), verdict.label()));
    let headline = verdict
        .proof
        .as_ref()
        .map_or(&verdict.explanation, |proof| &proof.trials);
    block.add_headline(label, &verdict.name(), headline, OutputDetail::Brief);
    if let Some(proof) = &verdict.proof {
        block.add_field("why", &proof.confidence);
        proof
            .limits
            .iter()
            .for_each(|limit| block.add_field("gap", limit));
    }
    if let Some(problem) = &verdict.new_problem {
        block.add_field("new problem", visible(problem));
    }
    if let Some(rate) = &verdict.new_rate {
        block.add_field("rate", visible(rate));
    }
    for ticket in &verdict.tickets {
        block.add_line(format!("  known issue {}", visible(ticket)));
    }
    verdict
        .run
        .iter()
        .for_each(|run| block.add_path("report", &RunDir::at(run).report()));
    block
}

/// What follows the replay of a saved failure.
pub(super) fn next_step(verdict: &FixVerdict, suite: &str) -> Option<NextStep> {
    match verdict.status {
        FixStatus::Fixed if verdict.new_problem.is_none() => Some(NextStep::on_path(
            "keep the file, and search for other failures",
            "search",
            suite.as_ref(),
        )),
        FixStatus::Fixed | FixStatus::FailsDifferently => {
            verdict.run.as_deref().map(NextStep::shrink)
        }
        FixStatus::StillFails | FixStatus::Undecided => None,
    }
}

/// `run` is the failing run, unless `shrink` has had its turn.
pub(super) fn describe_saved(
    file: &Path,
    measured: &Measurement,
    run: Option<&Path>,
) -> (Block, NextStep) {
    let rate = format!(
        "{} of {}",
        measured.failures,
        counted(measured.trials, "trial")
    );
    let mut block = Block::default();
    block.add_line(format!("saved {}", output::relative_to_cwd(file).display()));
    if measured.can_prove_fix() {
        let needed = counted(measured.trials_needed(), "trial");
        let minutes = measured.time_needed().map(|time| time.as_secs() / 60);
        let time = minutes
            .filter(|minutes| *minutes > 1)
            .map(|minutes| format!(", which takes {minutes} min or more"));
        block.add_line(format!(
            "  commit it: it failed in {rate}, and a fix must pass {needed}{}",
            time.unwrap_or_default()
        ));
        if run.is_none() || !measured.is_slow_to_verify() {
            return (
                block,
                NextStep::on_path("fix the bug, and prove the fix", "replay", file),
            );
        }
    } else {
        let reason = match measured.trials {
            0 => "its failure rate was not measured".to_owned(),
            _ => format!("it failed in {rate}"),
        };
        block.add_line(format!(
            "  {reason}, so it can show the bug, but cannot prove a fix yet"
        ));
    }
    let next = match run {
        Some(run) => NextStep::on_path(
            "before you fix the bug, make the failure more frequent",
            "shrink",
            run,
        ),
        None => NextStep::on_path(
            "fix the bug, and check that it does not recur",
            "replay",
            file,
        ),
    };
    (block, next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_whose_fix_takes_long_to_prove_says_so_and_is_shrunk_first() {
        for (trial_time, ending, command) in [
            ("2s", "must pass 15 trials", "tribunal replay saved.yaml"),
            ("30s", "takes 4 min or more", "tribunal replay saved.yaml"),
            ("3m", "takes 24 min or more", "tribunal shrink run"),
        ] {
            let measured = serde_json::from_value(serde_json::json!({
                "failures": 10, "trials": 20, "jobs": 2, "trial_time": trial_time, "operations": 1, "faults": [],
            }));
            let (file, run) = (Path::new("saved.yaml"), Path::new("run"));
            let (mut block, next) = describe_saved(file, &measured.unwrap(), Some(run));
            assert!(block.0[1].ends_with(ending), "{block:?}");
            block.add_next_step(&next);
            assert!(block.0.concat().ends_with(command), "{block:?}");
        }
    }
}
