//! Limits on what a history records of a system's answers.

use serde_json::Value as Json;
use tribunal_results::text::clip;
use tribunal_results::{Answer, Operation, Outcome, Reason};

use super::client::unknown;

/// `serde_json` reads 127 levels, and histories, verdicts and models wrap a result in further ones.
const RESULT_DEPTH_MAX: usize = 100;

/// The first `length` characters of a text. `…` marks a cut, which never exposes a part of a secret.
pub fn quote_start(text: &str, length: usize) -> String {
    clip(text, length).into_owned()
}

pub(crate) fn too_deep_reason() -> Reason {
    Reason::new(
        "bad-answer",
        format!(
            "the result is nested more than {RESULT_DEPTH_MAX} levels deep; return only a part of it"
        ),
    )
}

/// Discards a result that could not be read back from the history.
pub(super) fn limit_depth(operation: &Operation, outcome: Outcome) -> Outcome {
    let is_deep = |value: &Json| nesting_depth(value) > RESULT_DEPTH_MAX;
    match &outcome {
        Outcome::Ok(Answer::Custom(result)) if is_deep(result) => {
            unknown(operation, too_deep_reason())
        }
        Outcome::Ok(Answer::Value(Some(value))) if is_deep(&value.to_json()) => {
            unknown(operation, too_deep_reason())
        }
        Outcome::Fail(reason) if reason.refusal_answer().as_ref().is_some_and(is_deep) => {
            Outcome::Fail(too_deep_reason())
        }
        _ => outcome,
    }
}

fn nesting_depth(value: &Json) -> usize {
    match value {
        Json::Array(items) => 1 + items.iter().map(nesting_depth).max().unwrap_or(0),
        Json::Object(fields) => 1 + fields.values().map(nesting_depth).max().unwrap_or(0),
        _ => 0,
    }
}
