//! Interprets the segments of an SDK's output, and decides whether a damaged segment could hide a
//! failed assertion.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Map, Value as Json};
use tribunal_results::assertion::{Assertion, SourceLocation};
use tribunal_results::text::non_null_text;
use tribunal_targets::target::quote_start;

use super::scanner::{ASSERT, Segment};

const ASSERT_START: &str = "{\"antithesis_assert\"";
/// Substrings that identify a fragment of an assertion.
const ASSERTION_MARKS: [&str; 4] = [ASSERT, "assert_type", "must_hit", "\"condition\""];
const QUOTED_MAX: usize = 120;

#[derive(Debug, PartialEq)]
pub(super) enum SdkRecord {
    Assertion(Box<Assertion>),
    /// Any other object: an event, guidance, the SDK's version.
    Event(Map<String, Json>),
    /// Unparsable text that could be a failed assertion. Holds the beginning of the text.
    Suspect(String),
    /// Unparsable text that cannot be a failed assertion.
    Noise,
}

pub(super) fn parse_segment(segment: &Segment) -> Vec<SdkRecord> {
    let text = String::from_utf8_lossy(&segment.bytes);
    if let Some(record) = parse_object(&text) {
        return vec![record];
    }
    // A complete assertion may follow a partly written record on the same line.
    let starts = text.match_indices(ASSERT_START).map(|(index, _)| index);
    let mut bounds: Vec<usize> = [0].into_iter().chain(starts).chain([text.len()]).collect();
    bounds.dedup();
    let pieces = bounds.windows(2).map(|pair| &text[pair[0]..pair[1]]);
    let mut records: Vec<SdkRecord> = pieces
        .map(|piece| parse_object(piece).unwrap_or_else(|| classify_fragment(piece)))
        .collect();
    if segment.omits_assertion {
        records.push(suspect_record(&text));
    }
    records
}

fn parse_object(text: &str) -> Option<SdkRecord> {
    let text = quote_non_finite(text);
    let outer: BTreeMap<String, &RawValue> = serde_json::from_str(&text).ok()?;
    let Some(body) = outer.get(ASSERT) else {
        // The tail of an assertion whose beginning was overwritten.
        let is_remnant = outer.contains_key("assert_type") && outer.contains_key("must_hit");
        return (!is_remnant).then(|| SdkRecord::Event(parse_values(outer)));
    };
    let fields = parse_values(serde_json::from_str(body.get()).ok()?);
    parse_assertion(&fields).map(|assertion| SdkRecord::Assertion(Box::new(assertion)))
}

/// Parses the values of an object. Values that `serde_json` rejects, such as `1e999` and lone
/// surrogates, become strings.
fn parse_values(fields: BTreeMap<String, &RawValue>) -> Map<String, Json> {
    let parse =
        |raw: &RawValue| serde_json::from_str(raw.get()).unwrap_or_else(|_| Json::from(raw.get()));
    let fields = fields.into_iter();
    fields.map(|(name, raw)| (name, parse(raw))).collect()
}

/// Returns `None` if the fields do not determine whether the assertion held.
fn parse_assertion(fields: &Map<String, Json>) -> Option<Assertion> {
    let flag = |name: &str| fields.get(name).map(is_truthy);
    let text = |name: &str| fields.get(name).and_then(non_null_text);
    let assert_type = text("assert_type").unwrap_or_default();
    let hit = flag("hit").unwrap_or(true);
    let is_decidable = match assert_type.as_str() {
        "always" => flag("condition").is_some(),
        "reachability" => flag("must_hit").is_some(),
        other => other == "sometimes",
    };
    let (id, message) = (text("id"), text("message"));
    let location = |name: &str| fields.get("location")?.get(name);
    (is_decidable || !hit).then(|| Assertion {
        id: id.clone().or_else(|| message.clone()).unwrap_or_default(),
        message: message.or(id).unwrap_or_default(),
        assert_type,
        must_hit: flag("must_hit").unwrap_or(false),
        hit,
        condition: flag("condition").unwrap_or(false),
        location: SourceLocation {
            file: location("file").and_then(non_null_text).unwrap_or_default(),
            function: location("function")
                .and_then(non_null_text)
                .unwrap_or_default(),
            begin_line: location("begin_line").and_then(Json::as_i64).unwrap_or(0),
        },
        details: fields.get("details").cloned().unwrap_or_default(),
    })
}

/// Whether a value counts as true by Python's rules, since the Python SDK accepts any value as a
/// condition. The string `"false"`, which shell scripts write, is false too.
fn is_truthy(value: &Json) -> bool {
    match value {
        Json::Null => false,
        Json::Bool(flag) => *flag,
        Json::Number(number) => number.as_f64() != Some(0.0),
        Json::String(text) => !text.is_empty() && text != "false",
        Json::Array(elements) => !elements.is_empty(),
        Json::Object(fields) => !fields.is_empty(),
    }
}

/// Quotes the non-finite numbers of Python and C++, which are not JSON.
fn quote_non_finite(text: &str) -> String {
    const WORDS: [&str; 7] = ["-Infinity", "Infinity", "NaN", "-inf", "inf", "-nan", "nan"];
    let mut quoted = String::with_capacity(text.len());
    let (mut rest, mut in_string, mut is_escaped) = (text, false, false);
    while let Some(next) = rest.chars().next() {
        let may_be_word = !in_string && matches!(next, '-' | 'I' | 'N' | 'i' | 'n');
        if may_be_word && let Some(word) = WORDS.iter().find(|word| rest.starts_with(**word)) {
            quoted.extend(["\"", *word, "\""]);
            rest = &rest[word.len()..];
            continue;
        }
        in_string ^= next == '"' && !is_escaped;
        is_escaped = in_string && !is_escaped && next == '\\';
        quoted.push(next);
        rest = &rest[next.len_utf8()..];
    }
    quoted
}

fn classify_fragment(text: &str) -> SdkRecord {
    let compact: String = text.split_whitespace().collect();
    let could_be_violation = match compact.strip_prefix(ASSERT_START) {
        Some(fields) => !is_known_to_hold(fields),
        None => {
            let is_head = !compact.is_empty() && ASSERT_START.starts_with(&compact);
            let is_tail = !compact.starts_with('{') && compact.ends_with('}');
            is_head || is_tail || ASSERTION_MARKS.iter().any(|mark| compact.contains(mark))
        }
    };
    if could_be_violation {
        suspect_record(text)
    } else {
        SdkRecord::Noise
    }
}

/// Whether the surviving first fields of a partly written assertion prove that it was not violated.
fn is_known_to_hold(fields: &str) -> bool {
    // Repeated fields mean that the output of two threads is interleaved.
    let is_mixed = ASSERTION_MARKS
        .iter()
        .any(|mark| fields.matches(mark).count() > 1);
    // Look only at the text before `details`, since that object may have fields with the same names.
    let head = fields.split("\"details\"").next().unwrap_or_default();
    let has = |field: &str| head.contains(field);
    !is_mixed
        && !fields.contains(ASSERT)
        && (has("\"hit\":false")
            || has("\"assert_type\":\"sometimes\"")
            || (has("\"assert_type\":\"always\"") && has("\"condition\":true")))
}

fn suspect_record(text: &str) -> SdkRecord {
    SdkRecord::Suspect(quote_start(text.trim(), QUOTED_MAX))
}
