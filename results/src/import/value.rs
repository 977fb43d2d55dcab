//! Interprets the parts of an imported event: keys, values, lists, reasons.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::edn::{EdnForm, EdnValue, OrderedFloat};
use crate::operation::scalar::DOCUMENT_MARK;
use crate::{MicroOp, ReadObservation, Reason, Scalar};

/// Splits `[key value]`. `None` if the value has no key, since the file has one object only.
pub(super) fn keyed(value: &EdnValue) -> Result<Option<(&EdnValue, &EdnValue)>, String> {
    match value {
        EdnValue::Tagged(tag, _) if !is_tuple(tag) => Ok(None),
        EdnValue::Vector(_) | EdnValue::List(_) | EdnValue::Tagged(..) => pair(value)
            .map(Some)
            .ok_or_else(|| "a list that is not [key value]".into()),
        _ => Ok(None),
    }
}

/// Splits a vector or list of two elements, or a tagged tuple (`#jepsen.independent/tuple [k v]`).
pub(super) fn pair(value: &EdnValue) -> Option<(&EdnValue, &EdnValue)> {
    match value {
        EdnValue::Vector(forms) | EdnValue::List(forms) => match forms.as_slice() {
            [EdnForm { value: a, .. }, EdnForm { value: b, .. }] => Some((a, b)),
            _ => None,
        },
        EdnValue::Tagged(..) => tuple(value),
        _ => None,
    }
}

/// Splits a pair that is tagged as a tuple.
pub(super) fn tuple(value: &EdnValue) -> Option<(&EdnValue, &EdnValue)> {
    match value {
        EdnValue::Tagged(tag, form) if is_tuple(tag) => pair(&form.value),
        _ => None,
    }
}

fn is_tuple(tag: &str) -> bool {
    let end = tag.as_bytes().last_chunk::<5>();
    end.is_some_and(|end| end.eq_ignore_ascii_case(b"tuple"))
}

/// Joins a key and a value to a tagged tuple.
pub(crate) fn with_key(key: EdnValue, value: EdnValue) -> EdnValue {
    let pair = EdnValue::Vector([key, value].map(EdnForm::nowhere).into());
    EdnValue::Tagged("tuple".into(), Box::new(EdnForm::nowhere(pair)))
}

/// Parses a key or a value. A keyword keeps its colon, a text like one gets quotes, and
/// anything but an integer or a text becomes a document.
pub(super) fn scalar(value: &EdnValue) -> Result<Scalar, String> {
    Ok(match value {
        EdnValue::Int(n) => Scalar::Int(*n),
        EdnValue::Keyword(name) => format!(":{name}").into(),
        EdnValue::Text(text) if text.starts_with([':', '"', DOCUMENT_MARK]) => {
            format!("\"{text}\"").into()
        }
        EdnValue::Text(text) => text.as_str().into(),
        EdnValue::Nil => {
            return Err(
                "nil, which only a register can hold: it says that nothing is there".into(),
            );
        }
        value => Scalar::from_json(&to_json(value)),
    })
}

/// Like [`scalar`], for the content of a register, which may be nil.
pub(super) fn register_value(value: &EdnValue) -> Scalar {
    scalar(value).unwrap_or_else(|_| Scalar::null())
}

/// Converts a value so that different values stay different. Lists, vectors and sets all become
/// arrays, since clients convert between them. What JSON lacks becomes `{"#kind": …}`.
pub(super) fn to_json(value: &EdnValue) -> Json {
    match value {
        EdnValue::Nil => Json::Null,
        EdnValue::Bool(flag) => Json::from(*flag),
        EdnValue::Int(_) | EdnValue::Keyword(_) | EdnValue::Text(_) => {
            register_value(value).to_json()
        }
        EdnValue::Exact(number) => {
            let digits = number.strip_suffix('N').unwrap_or(number);
            // `1.50M` equals `1.5M`.
            let decimal = digits
                .strip_suffix('M')
                .filter(|it| it.contains('.') && !it.contains(['e', 'E']));
            let decimal =
                decimal.map(|it| format!("{}M", it.trim_end_matches('0').trim_end_matches('.')));
            let digits = decimal.as_deref().unwrap_or(digits);
            let unsigned = digits.parse::<u64>();
            unsigned.map_or_else(|_| json!({ "#number": digits }), Json::from)
        }
        EdnValue::Float(OrderedFloat(n)) if n.abs() < i64::MAX as f64 => Json::from(*n),
        EdnValue::Float(OrderedFloat(n)) => json!({ "#float": format!("{n:e}") }),
        EdnValue::Char(character) => json!({ "#char": character }),
        EdnValue::Symbol(name) => json!({ "#symbol": name }),
        EdnValue::Tagged(tag, form) => json!({ format!("#{tag}"): to_json(&form.value) }),
        EdnValue::Vector(forms) | EdnValue::List(forms) => {
            forms.iter().map(|form| to_json(&form.value)).collect()
        }
        EdnValue::Set(values) => values.iter().map(to_json).collect(),
        EdnValue::Map(fields) => {
            let name = |key: &EdnValue| match to_json(key) {
                Json::String(name) if !name.starts_with('#') => name,
                other => format!("#{other}"),
            };
            let fields = fields.iter();
            Json::Object(
                fields
                    .map(|(key, form)| (name(key), to_json(&form.value)))
                    .collect(),
            )
        }
    }
}

/// The original text of a value, if it was a text: the inverse of [`scalar`].
pub(super) fn text_of(scalar: &Scalar) -> Option<&str> {
    match scalar {
        Scalar::Text(text) if text.starts_with('"') => text
            .strip_prefix('"')
            .and_then(|text| text.strip_suffix('"')),
        Scalar::Text(text) if !text.starts_with([':', DOCUMENT_MARK]) => Some(text),
        _ => None,
    }
}

const fn kind_of(value: &EdnValue) -> &'static str {
    match value {
        EdnValue::Nil => "nil",
        EdnValue::Text(_) => "a text",
        EdnValue::Keyword(_) => "a keyword",
        EdnValue::Bool(_) => "a boolean",
        EdnValue::Float(_) => "a float",
        EdnValue::Exact(_) => "a number of another kind",
        EdnValue::Char(_) => "a character",
        EdnValue::Symbol(_) => "a symbol",
        EdnValue::Map(_) => "a map",
        EdnValue::Set(_) => "a set",
        _ => "a list",
    }
}

pub(super) fn integer(value: &EdnValue) -> Result<i64, String> {
    match value {
        EdnValue::Int(n) => Ok(*n),
        other => Err(format!("{}, not an integer of 64 bits", kind_of(other))),
    }
}

/// The elements of a vector, a list or a set; `None` of anything else.
pub(super) fn elements(value: &EdnValue) -> Option<Vec<&EdnValue>> {
    match value {
        EdnValue::Vector(forms) | EdnValue::List(forms) => {
            Some(forms.iter().map(|f| &f.value).collect())
        }
        EdnValue::Set(values) => Some(values.iter().collect()),
        _ => None,
    }
}

/// The field of a map whose name is a keyword, or a text in JSON.
pub(super) fn field<'a>(map: &'a BTreeMap<EdnValue, EdnForm>, name: &str) -> Option<&'a EdnValue> {
    map.get(&EdnValue::Keyword(name.to_owned()))
        .or_else(|| map.get(&EdnValue::Text(name.into())))
        .map(|form| &form.value)
}

/// Parses a bank's account: a name in a map is a text, even if transfers have an integer.
pub(super) fn account(name: &EdnValue) -> Result<Scalar, String> {
    match name {
        EdnValue::Text(text) => match text.parse::<i64>() {
            Ok(n) if n.to_string() == *text => Ok(Scalar::Int(n)),
            _ => scalar(name),
        },
        _ => scalar(name),
    }
}

/// Whether a value is a list such as `[[:r 1 nil] [:append 2 3]]`, or with `:read` and `:write`.
pub(super) fn is_micros(value: &EdnValue) -> bool {
    let named = |step: &EdnValue| match step {
        EdnValue::Vector(parts) | EdnValue::List(parts) => match parts.as_slice() {
            [name, _] | [name, _, _] => {
                matches!(
                    step_name(&name.value),
                    Some("r" | "read" | "w" | "write" | "append")
                )
            }
            _ => false,
        },
        _ => false,
    };
    match value {
        EdnValue::Vector(steps) | EdnValue::List(steps) => {
            !steps.is_empty() && steps.iter().all(|step| named(&step.value))
        }
        _ => false,
    }
}

fn step_name(value: &EdnValue) -> Option<&str> {
    super::entry::name_of(value)
}

pub(super) fn micros(value: &EdnValue) -> Result<Vec<MicroOp>, String> {
    let steps = match value {
        EdnValue::Nil => Vec::new(),
        value => elements(value).ok_or("the value of a txn must be a list of steps")?,
    };
    steps.into_iter().map(micro).collect()
}

fn micro(step: &EdnValue) -> Result<MicroOp, String> {
    let parts = match step {
        EdnValue::Vector(parts) | EdnValue::List(parts) => parts.as_slice(),
        _ => &[],
    };
    let (name, key, value) = match parts {
        [name, key] => (&name.value, &key.value, &EdnValue::Nil),
        [name, key, value] => (&name.value, &key.value, &value.value),
        _ => return Err("a step of a txn must be [:r key value], [:w …] or [:append …]".into()),
    };
    let key = scalar(key).map_err(|e| format!("a step on {e}"))?;
    match step_name(name) {
        Some("r" | "read") => {
            let seen = seen(value)?;
            Ok(MicroOp::Read { key, seen })
        }
        Some("append") => {
            let value = scalar(value).map_err(|e| format!("a step with {e}"))?;
            Ok(MicroOp::Append { key, value })
        }
        Some("w" | "write") => {
            let value = register_value(value);
            Ok(MicroOp::Write { key, value })
        }
        _ => Err("a step of a txn that is neither :r, :w nor :append".into()),
    }
}

fn seen(value: &EdnValue) -> Result<ReadObservation, String> {
    Ok(match value {
        EdnValue::Nil => ReadObservation::Nothing,
        EdnValue::Vector(_) | EdnValue::List(_) => ReadObservation::List(scalars(value)?),
        value => {
            ReadObservation::Value(scalar(value).map_err(|e| format!("a step that read {e}"))?)
        }
    })
}

pub(super) fn scalars(value: &EdnValue) -> Result<Vec<Scalar>, String> {
    let (EdnValue::Vector(forms) | EdnValue::List(forms)) = value else {
        let elements = elements(value).ok_or("not a list")?;
        return Ok(elements.into_iter().map(register_value).collect());
    };
    Ok(forms
        .iter()
        .map(|form| register_value(&form.value))
        .collect())
}

/// Checkers take a refusal with this code as an observation of the object.
const OBSERVED: &str = "precondition-failed";

/// The reason of a failed or unknown outcome: its error, or a keyword for the value.
///
/// In other tools, a failure says only that there was no effect, and nothing about the state of the
/// object. So the reason never has the code [`OBSERVED`].
pub(crate) fn reason(error: &EdnValue, value: &EdnValue, otherwise: &str) -> Reason {
    let parts: Vec<&EdnValue> = match (error, value) {
        (EdnValue::Nil, EdnValue::Keyword(_)) => vec![value],
        (EdnValue::List(forms) | EdnValue::Vector(forms), _) => {
            forms.iter().map(|f| &f.value).collect()
        }
        _ => vec![error],
    };
    without_observation(parts_of_reason(&parts, otherwise))
}

pub(crate) fn without_observation(reason: Reason) -> Reason {
    match reason.code == OBSERVED {
        true => Reason::new("failed", reason.text),
        false => reason,
    }
}

fn parts_of_reason(parts: &[&EdnValue], otherwise: &str) -> Reason {
    let code = parts.iter().find_map(|part| code_of(part));
    let texts = parts.iter().filter_map(|part| match part {
        // Jepsen's text logs print the texts in an error without quotes.
        EdnValue::Text(text) | EdnValue::Symbol(text) if code_of(part).is_none() => {
            Some(text.as_str())
        }
        _ => None,
    });
    Reason::new(
        code.unwrap_or(otherwise),
        texts.collect::<Vec<_>>().join(" "),
    )
}

/// The code in a keyword, or in a text of JSON that looks like one.
fn code_of(part: &EdnValue) -> Option<&str> {
    match part {
        EdnValue::Keyword(code) => Some(code),
        EdnValue::Text(text) => text.strip_prefix(':').filter(|code| is_word(code)),
        _ => None,
    }
}

/// Whether every EDN parser accepts this text as the name of a keyword.
pub(crate) fn is_word(text: &str) -> bool {
    let part = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphabetic())
            && part
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.*+!?".contains(c))
    };
    match text.split_once('/') {
        Some((space, name)) => part(space) && part(name),
        None => part(text),
    }
}
