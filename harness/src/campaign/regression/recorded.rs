//! Shrinks and saves the failure of a run that no search is working on.

use std::path::PathBuf;
use std::time::Duration;

use super::failure::Measurement;
use super::save::{FailureSaver, time_for_shrinking};
use super::store::FailureStore;
use crate::campaign::engine::{Jobs, RunOutput, TrialEngine};
use crate::campaign::problem::Problem;
use crate::campaign::replay::ReplayCase;
use crate::campaign::shrink::{self, ShrinkOptions, ShrinkOutcome};

/// Each call saves another of the run's problems.
pub(crate) fn choose_problem(case: &ReplayCase, store: Option<&FailureStore>) -> Problem {
    let (run, verdict, directory) = (
        case.info.clone(),
        case.verdict.clone(),
        case.dir.path().into(),
    );
    let problems = Problem::of_run(
        &RunOutput {
            run,
            verdict,
            directory,
        },
        |_, _| true,
    );
    let saved = store
        .and_then(|store| store.load().ok())
        .unwrap_or_default();
    let is_saved = |problem: &Problem| {
        let mut gates = saved.iter().filter(|(_, it)| it.measured.can_prove_fix());
        gates.any(|(_, it)| it.run == problem.plan && it.symptoms == problem.symptoms)
    };
    problems
        .into_iter()
        .min_by_key(is_saved)
        .unwrap_or_default()
}

/// Both steps share `time`. `on_shrunk` is called between them.
pub(crate) async fn shrink_and_save(
    case: &ReplayCase,
    options: (ShrinkOptions, PathBuf),
    saver: Option<(&FailureSaver<'_>, Jobs)>,
    (engine, time): (TrialEngine<'_>, Duration),
    on_shrunk: impl Fn(&ShrinkOutcome),
) -> (
    anyhow::Result<ShrinkOutcome>,
    Option<anyhow::Result<Measurement>>,
) {
    let whole = engine.within(time);
    let Some((saver, jobs)) = saver else {
        let shrunk = shrink::shrink(case, options, whole).await;
        return (shrunk.inspect(on_shrunk), None);
    };
    // If this fails, so does the next write, which says why.
    let _saved = saver.save_recorded(engine.with_jobs(jobs));
    let limit = time_for_shrinking(time, case);
    let shrunk = shrink::shrink(case, options, engine.within(limit))
        .await
        .inspect(on_shrunk);
    let measured = saver
        .improve(shrunk.as_ref().ok(), whole.with_jobs(jobs))
        .await;
    (shrunk, Some(measured))
}
