//! Presents calls as models and rules see them, and finds what is missing for a pass.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value as Json, json};
use tribunal_results::{Answer, Call, History, Operation, Outcome};

use super::program::clip_to;
use crate::findings::explain::{ERROR_LENGTH_MAX, pluralize};

/// What the suite declares about its operations. The default fits any history.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CustomSpec {
    /// The argument that partitions the history: the model judges each of its values separately.
    pub key: Option<String>,
    /// For each operation that creates an object: a JSON pointer to the key in its result. The
    /// default is the field that has the name of [`key`](Self::key).
    pub key_pointers: BTreeMap<String, String>,
    /// The operations that concern no object, although there is a [`key`](Self::key). The model does
    /// not judge them.
    pub keyless: BTreeSet<String>,
    /// The operations from which reads take the name of their object.
    pub creators: BTreeSet<String>,
    /// The operations that must have succeeded at least once, besides those that were invoked.
    pub declared: BTreeSet<String>,
    /// The operations that never change the state.
    pub read_only: BTreeSet<String>,
    /// The operations that run only after all faults are healed.
    pub finals: BTreeSet<String>,
    /// The final operations that change the state. Rules see every attempt that may have had an effect.
    pub mutating_finals: BTreeSet<String>,
    /// The final operations that should have been answered, but were not.
    pub unanswered: Vec<Operation>,
    /// Whether all requests are known to be valid, so that only the declared operations must succeed.
    pub(super) is_probed: bool,
}

/// How a call ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Ending {
    Ok(Json),
    /// The application declined the request. That had no effect, but says something about the state.
    Refused(Json),
    /// It had no effect, and says nothing about the state.
    Failed,
    Unknown,
}

impl Ending {
    pub(super) fn of(call: &Call) -> Self {
        match &call.outcome {
            Outcome::Ok(Answer::Done) => Self::Ok(Json::Null),
            Outcome::Ok(answer) => {
                Self::Ok(call.operation.answer_value(answer).unwrap_or_default())
            }
            Outcome::Info(_) => Self::Unknown,
            Outcome::Fail(reason) => match reason.refusal_answer() {
                Some(answer) => Self::Refused(answer),
                None if reason.code == "precondition-failed" => Self::Refused(Json::Null),
                None => Self::Failed,
            },
        }
    }
}

/// The arguments of an operation, as an object. An argument without a name is called `value`.
pub(super) fn arguments_of(operation: &Operation) -> Json {
    let value = match operation {
        Operation::Custom { value, .. } => value.clone(),
        Operation::Cas { from, to, .. } => json!({ "from": from, "to": to }),
        other => other.value().unwrap_or_default(),
    };
    let mut arguments = match value {
        Json::Object(_) => value,
        Json::Null => json!({}),
        value => json!({ "value": value }),
    };
    if let Some(key) = operation.key() {
        arguments["key"] = key.to_json();
    }
    arguments
}

/// The custom operations that never succeeded, each with a description of what happened instead.
pub(super) fn find_unsuccessful<'a>(
    history: &'a History,
    spec: &'a CustomSpec,
) -> BTreeMap<&'a str, String> {
    let mut calls: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
    calls.extend(spec.declared.iter().map(|name| (name.as_str(), Vec::new())));
    for call in history.calls() {
        if let Operation::Custom { name, .. } = &call.operation
            && (!spec.is_probed || spec.declared.contains(name))
        {
            calls.entry(name).or_default().push(call);
        }
    }
    calls.retain(|_, calls| !calls.iter().any(|call| call.is_ok()));
    let describe = |name: &str, calls: &[&Call]| match calls.last() {
        None => format!("{name} was never invoked: no earlier call provided its arguments"),
        Some(last) => {
            let reason = last.outcome.reason().map(ToString::to_string);
            format!(
                "{name} never succeeded in {} (last error: {})",
                pluralize(calls.len(), "call"),
                clip_to(&reason.unwrap_or_default(), ERROR_LENGTH_MAX)
            )
        }
    };
    let described = calls
        .iter()
        .map(|(name, calls)| (*name, describe(name, calls)));
    described.collect()
}

/// Describes the final operations that were not answered; `None` if all were.
pub(super) fn describe_unanswered(history: &History, spec: &CustomSpec) -> Option<String> {
    let first = spec.unanswered.first()?;
    let mut attempts = history.calls().iter().rev();
    let attempt = attempts.find(|call| call.operation == *first);
    let reason = attempt.and_then(|call| call.outcome.reason());
    let reason = reason.map_or_else(|| "not invoked".to_owned(), ToString::to_string);
    Some(format!(
        "no answer to {}, such as {first} ({})",
        pluralize(spec.unanswered.len(), "final operation"),
        clip_to(&reason, ERROR_LENGTH_MAX)
    ))
}

/// Describes why the history is too little for a pass; `None` if it is enough.
pub(super) fn describe_insufficiency(history: &History, spec: &CustomSpec) -> Option<String> {
    // Operations that failed come first, since they explain why others were never invoked.
    let mut unsuccessful = Vec::from_iter(find_unsuccessful(history, spec));
    unsuccessful.sort_by_cached_key(|(name, _)| {
        history
            .calls()
            .iter()
            .all(|it| it.operation.name() != *name)
    });
    let mut reasons = Vec::from_iter(unsuccessful.into_iter().map(|(_, text)| text));
    reasons.extend(describe_unanswered(history, spec));
    if !history.calls().iter().any(Call::is_ok) && reasons.is_empty() {
        reasons.push("no operation succeeded".into());
    }
    (!reasons.is_empty()).then(|| reasons.join("; "))
}
