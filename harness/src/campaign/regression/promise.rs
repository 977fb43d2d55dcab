//! Decides whether a trial has checked the promise that a saved failure broke. A trial passes without
//! it, too, as after a rule was deleted, or in a commit that is older than an assertion.

use std::collections::BTreeSet;

use tribunal_checkers::custom::RULES;
use tribunal_results::assertion::AssertionLine;
use tribunal_results::run::RunDir;

use super::failure::SavedFailure;
use crate::campaign::pool::RunOutput;
use crate::campaign::symptom::Symptom;
use crate::judge::child::ASSERTIONS_CHECKER;
use crate::record;

/// The messages of the failure's assertions that the run has evaluated, and that must be evaluated.
/// A fix may avoid the others, such as one that marks code as unreachable.
pub(super) fn list_required_assertions(
    failure: &SavedFailure,
    run: &RunOutput,
) -> BTreeSet<String> {
    let logs = record::assertion_logs(&RunDir::at(&run.directory));
    let lines = logs.iter().flat_map(|log| &log.lines);
    let assertions = lines.filter_map(|line| AssertionLine::of(line)?.assertion);
    assertions
        .filter(|it| it.hit && it.must_hit)
        .map(|it| it.message)
        .filter(|message| failure.symptoms.iter().any(|it| it.anomaly == *message))
        .collect()
}

/// Says what is missing if the run could not have shown any of the failure's symptoms.
pub(super) fn describe_unchecked(failure: &SavedFailure, run: &RunOutput) -> Option<String> {
    let describe = |Symptom { checker, anomaly }: &Symptom| {
        let mut verdicts = run.verdict.verdicts.iter();
        match verdicts.find(|it| it.checker == *checker) {
            _ if checker == ASSERTIONS_CHECKER => (failure.measured.assertions.contains(anomaly)
                && !list_required_assertions(failure, run).contains(anomaly))
            .then(|| format!("the assertion {anomaly:?} was not evaluated")),
            Some(verdict) if checker == RULES => {
                let names = verdict
                    .figures
                    .get("rule-names")
                    .and_then(|it| it.as_array());
                (!names.is_some_and(|names| names.iter().any(|name| name == anomaly)))
                    .then(|| format!("the rule {anomaly} was not checked"))
            }
            Some(_) => None,
            None => Some(format!("the checker {checker} did not run")),
        }
    };
    let reasons: Option<Vec<String>> = failure.symptoms.iter().map(describe).collect();
    let reason = reasons?.into_iter().next()?;
    Some(format!("{reason}; if that is intended, delete this file"))
}
