//! Decides whether a trial has checked the promise that a saved failure broke. A trial passes without
//! it, too: after a rule was deleted, in a commit that is older than an assertion, or if the server no longer
//! has an operation.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_checkers::custom::{MODEL, RESOURCE, RULES};
use tribunal_results::History;
use tribunal_results::assertion::AssertionLine;
use tribunal_results::operation::resource::ResourceOperation;
use tribunal_results::run::RunDir;

use super::failure::SavedFailure;
use crate::campaign::engine::RunOutput;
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

/// Lists what a run has exercised: each operation that succeeded, and each optional check of an operation's
/// results. Maps a label, `OPERATION` or `OPERATION (PROPERTY)`, to the name of the operation.
pub(super) fn list_exercised(run: &RunOutput, history: &History) -> BTreeMap<String, String> {
    let successful_calls = history.calls().iter().filter(|call| call.is_ok());
    let operations: BTreeSet<_> = successful_calls.map(|call| call.operation.name()).collect();
    let mut exercised = BTreeMap::new();
    for operation in operations {
        exercised.insert(operation.to_owned(), operation.to_owned());
    }
    for verdict in &run.verdict.verdicts {
        for check in verdict.optional_checks.iter().flatten() {
            let label = format!("{} ({})", check.operation, check.property);
            exercised.insert(label, check.operation.clone());
        }
    }
    exercised
}

/// The operation that a symptom names or implies, for files that do not record their operations.
fn derive_operation(Symptom { checker, anomaly }: &Symptom) -> Option<String> {
    use ResourceOperation::{List, PutIfAbsent, ReadIfChanged, RetryCreate, UpdateIfMatch};
    const OPERATIONS_OF_REASONS: [(&str, ResourceOperation); 6] = [
        ("If-Match", UpdateIfMatch),
        ("If-None-Match", PutIfAbsent),
        ("the resource has been modified", ReadIfChanged),
        ("the same Idempotency-Key", RetryCreate),
        ("the list", List),
        ("one write has created", List),
    ];
    let (_, pattern) = anomaly
        .split_once('[')
        .filter(|_| [MODEL, RESOURCE].contains(&&**checker))?;
    let mut reasons = OPERATIONS_OF_REASONS.iter().filter(|_| checker == RESOURCE);
    match reasons.find(|(start, _)| pattern.starts_with(start)) {
        Some((_, operation)) => Some(operation.to_string()),
        None => Some(pattern.split_once('(')?.0.to_owned()),
    }
}

/// Says what is missing if the run has not exercised what the failure's anomalies involved.
fn describe_unexercised(
    failure: &SavedFailure,
    run: &RunOutput,
    history: &History,
) -> Option<String> {
    let derived = || {
        failure
            .symptoms
            .iter()
            .filter_map(derive_operation)
            .collect()
    };
    let (involved, exercised) = (
        failure.measured.involved.clone(),
        list_exercised(run, history),
    );
    let mut involved = involved.unwrap_or_else(derived).into_iter();
    let missing = involved.find(|it| !exercised.contains_key(it))?;
    Some(format!(
        "the failure involved {missing}, which was not tested or never succeeded"
    ))
}

/// Says what is missing if the run could not have shown any of the failure's symptoms.
pub(super) fn describe_unchecked(
    failure: &SavedFailure,
    run: &RunOutput,
    history: &History,
) -> Option<String> {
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
    let reason = reasons.and_then(|all| all.into_iter().next());
    let reason = reason.or_else(|| describe_unexercised(failure, run, history))?;
    Some(format!("{reason}; if that is intended, delete this file"))
}
