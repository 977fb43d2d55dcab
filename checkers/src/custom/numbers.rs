//! Compares numbers, and finds those that cannot be compared.
//!
//! An integer beyond 64 bits is rounded to a double when it is parsed, also before it is recorded.
//! Different ones then look equal, which could hide a violation or cause a false one.

use serde_json::{Number, Value as Json};
use tribunal_results::{Call, History};

use super::calls::{Ending, arguments_of};
use super::program::clip;

/// Languages differ in whether they write 1 or 1.0.
pub(super) fn is_same_number(a: &Number, b: &Number) -> bool {
    let (integer, double) = match (a.as_i128(), b.as_i128()) {
        (Some(integer), None) => (integer, b.as_f64()),
        (None, Some(integer)) => (integer, a.as_f64()),
        _ => return a == b,
    };
    // Go and JavaScript write a large double with its shortest digits, padded with zeros.
    double.is_some_and(|double| {
        double.fract() == 0.0 && double as i128 == integer
            || double.to_string() == integer.to_string()
    })
}

/// Describes the first call with a number that may have been rounded.
pub(super) fn describe_rounded_call(calls: &[&Call]) -> Option<String> {
    let call = calls.iter().find(|call| match Ending::of(call) {
        Ending::Ok(result) | Ending::Refused(result) if has_rounded_number(&result) => true,
        _ => has_rounded_number(&arguments_of(&call.operation)),
    })?;
    Some(format!(
        "{} has a number beyond 64 bits, which cannot be compared exactly; use strings for such numbers",
        clip(&call.to_string())
    ))
}

/// Whether a violation names calls, and none of them has a number that may have been rounded.
pub(super) fn names_only_exact_calls(history: &History, ids: &[u64]) -> bool {
    let calls: Vec<&Call> = ids.iter().filter_map(|id| history.call_at(*id)).collect();
    !calls.is_empty() && describe_rounded_call(&calls).is_none()
}

fn has_rounded_number(value: &Json) -> bool {
    let is_too_large = |double: f64| double <= i64::MIN as f64 || double >= u64::MAX as f64;
    match value {
        Json::Array(items) => items.iter().any(has_rounded_number),
        Json::Object(fields) => fields.values().any(has_rounded_number),
        _ => value.is_f64() && value.as_f64().is_some_and(is_too_large),
    }
}

/// Whether a JSON text has an integer that parsing would round.
pub(super) fn has_oversized_integer(text: &str) -> bool {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let mut tokens = text.split(|c: char| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_quoted || !matches!(c, '0'..='9' | '-' | '+' | '.' | 'e' | 'E')
    });
    tokens.any(|token| {
        token.len() > 1
            && !token.contains(['.', 'e', 'E'])
            && token.parse::<i64>().is_err()
            && token.parse::<u64>().is_err()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_integers_outside_of_strings_are_oversized() {
        for (text, expected) in [
            ("[18446744073709551615,-9223372036854775808,true]", false),
            ("[18446744073709551616]", true),
            ("-9223372036854775809", true),
            ("[1e308,0.18446744073709551616]", false),
            (r#""\" 18446744073709551616""#, false),
            (r#"["\\",18446744073709551616]"#, true),
        ] {
            assert_eq!(has_oversized_integer(text), expected, "{text}");
        }
    }
}
