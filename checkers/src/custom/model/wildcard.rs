//! Distinguishes the model's wildcard from data that has the same text.
//!
//! The model copies data into the results that it expects. So it gets such data under an alias, and
//! the oracle verifies that the alias changes nothing else in its answers.

use serde_json::Value as Json;

/// Matches any value.
pub(super) const ANY: &str = "<any>";
/// It has the length of [`ANY`], and sorts next to it.
const ALIAS: &str = "<any\u{7f}";

pub(super) fn is_wildcard(expected: &Json) -> bool {
    expected.as_str() == Some(ANY)
}

pub(super) fn has_alias(text: &str) -> bool {
    text.contains(ALIAS)
}

pub(super) fn escape_data(value: Json) -> Json {
    rename_string(value, ANY, ALIAS)
}

pub(super) fn unescape_data(value: Json) -> Json {
    rename_string(value, ALIAS, ANY)
}

pub(super) fn unescape_message(text: &str) -> String {
    text.replace(ALIAS, ANY)
}

fn rename_string(value: Json, from: &str, to: &str) -> Json {
    let rename = |text: String| if text == from { to.to_owned() } else { text };
    let rename_within = |value: Json| rename_string(value, from, to);
    match value {
        Json::String(text) => rename(text).into(),
        Json::Array(items) => items.into_iter().map(rename_within).collect(),
        Json::Object(fields) => fields
            .into_iter()
            .map(|(key, value)| (rename(key), rename_within(value)))
            .collect(),
        other => other,
    }
}
