//! Chooses the problem to save of a run that no search is working on.

use super::store::FailureStore;
use crate::campaign::engine::RunOutput;
use crate::campaign::problem::Problem;
use crate::campaign::replay::ReplayCase;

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
        gates.any(|(_, it)| {
            it.run == problem.plan
                && it.symptoms == problem.symptoms
                && problem.may_be_crash(it.crash.as_ref())
        })
    };
    problems
        .into_iter()
        .min_by_key(is_saved)
        .unwrap_or_default()
}
