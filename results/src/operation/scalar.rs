//! Keys and values: integers, texts, and any other JSON value as a *document*.

use std::fmt;
use std::sync::Arc;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Serialize, Serializer};
use serde_json::Value as Json;

/// The prefix that marks a text as a *document*: a serialized JSON value that is neither an integer
/// nor a string. The prefix is a Unicode noncharacter, reserved for internal use. An input string
/// that happens to start with it is itself stored as a document.
pub(crate) const DOCUMENT_MARK: char = '\u{fdd0}';
const NULL_DOCUMENT: &str = "\u{fdd0}null";
/// JSON parsers round integers of at least this magnitude to floating point, so two different
/// integers could compare equal.
const ROUNDED_FROM: f64 = i64::MAX as f64;

/// A key or a value of a data model: an integer or a text, as JSON writes them.
///
/// Integers keep all 64 bits; nothing passes through a floating-point number.
///
/// Checkers only compare and hash values. So any other JSON value, a *document*, is stored as a
/// marked text in canonical form: see [`from_json`](Self::from_json).
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scalar {
    /// A signed integer.
    Int(i64),
    /// A text, shared: cloning is cheap.
    Text(Arc<str>),
}

impl Scalar {
    /// Converts any JSON value. Equal values give equal scalars.
    pub fn from_json(value: &Json) -> Self {
        match (value, value.as_i64()) {
            (_, Some(n)) => Self::Int(n),
            (Json::String(text), _) if !text.starts_with(DOCUMENT_MARK) => text.as_str().into(),
            // `serde_json` keeps the fields of an object sorted.
            _ => format!("{DOCUMENT_MARK}{value}").into(),
        }
    }

    /// The inverse of [`from_json`](Self::from_json).
    pub fn to_json(&self) -> Json {
        match self {
            Self::Int(n) => Json::from(*n),
            Self::Text(text) => {
                let document = self
                    .document()
                    .and_then(|json| serde_json::from_str(json).ok());
                document.unwrap_or_else(|| Json::from(&**text))
            }
        }
    }
}

#[doc(hidden)]
impl Scalar {
    /// The JSON text of a value that is neither a 64-bit integer nor a text.
    pub fn document(&self) -> Option<&str> {
        match self {
            Self::Int(_) => None,
            Self::Text(text) => text.strip_prefix(DOCUMENT_MARK),
        }
    }

    /// The null value. As the argument of a write or a compare-and-set, it stands for a register
    /// that has no value.
    pub fn null() -> Self {
        NULL_DOCUMENT.into()
    }

    /// Whether this is [`null`](Self::null).
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Text(text) if **text == *NULL_DOCUMENT)
    }

    /// Converts between an integer and the string that spells it: returns `"5"` for 5, and 5 for
    /// `"5"`. Returns `None` for any other string.
    pub fn of_other_type(&self) -> Option<Self> {
        match self {
            Self::Int(n) => Some(n.to_string().into()),
            Self::Text(text) => {
                let number: i64 = text.parse().ok()?;
                // `05` and `+5` also parse as 5, so accept only the canonical spelling of the number.
                (number.to_string() == **text).then_some(Self::Int(number))
            }
        }
    }

    /// Describes the value with its type: `the number 5`, `the text "5"`.
    pub fn with_type(&self) -> String {
        match self {
            Self::Int(n) => format!("the number {n}"),
            Self::Text(_) if self.document().is_some() => format!("the value {self}"),
            Self::Text(text) => format!("the text {text:?}"),
        }
    }
}

impl Serialize for Scalar {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Int(n) => serializer.serialize_i64(*n),
            Self::Text(_) if self.document().is_some() => self.to_json().serialize(serializer),
            Self::Text(text) => serializer.serialize_str(text),
        }
    }
}

impl schemars::JsonSchema for Scalar {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Scalar".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({
            "description": "A key or a value: usually an integer of 64 bits or a text, but any JSON value is allowed."
        })
    }
}

/// Converts a parsed JSON value, unless the parser may have rounded an integer in it.
pub(super) fn from_exact_json<E: Error>(value: &Json) -> Result<Scalar, E> {
    fn may_be_rounded(value: &Json) -> bool {
        match value {
            Json::Number(n) => n.is_f64() && n.as_f64().is_some_and(|n| n.abs() >= ROUNDED_FROM),
            Json::Array(elements) => elements.iter().any(may_be_rounded),
            Json::Object(fields) => fields.values().any(may_be_rounded),
            _ => false,
        }
    }
    if may_be_rounded(value) {
        return Err(E::custom(
            "a number beyond 64 bits would lose digits; write it as a string",
        ));
    }
    Ok(Scalar::from_json(value))
}

/// Implemented by hand, since a derived untagged implementation would first copy every value into a
/// buffer.
impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ScalarVisitor;

        impl<'de> Visitor<'de> for ScalarVisitor {
            type Value = Scalar;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON value")
            }

            fn visit_i64<E: Error>(self, n: i64) -> Result<Scalar, E> {
                Ok(Scalar::Int(n))
            }

            fn visit_u64<E: Error>(self, n: u64) -> Result<Scalar, E> {
                Ok(i64::try_from(n).map_or_else(|_| Scalar::from_json(&n.into()), Scalar::Int))
            }

            fn visit_f64<E: Error>(self, n: f64) -> Result<Scalar, E> {
                from_exact_json(&n.into())
            }

            fn visit_bool<E: Error>(self, flag: bool) -> Result<Scalar, E> {
                from_exact_json(&flag.into())
            }

            fn visit_unit<E: Error>(self) -> Result<Scalar, E> {
                Ok(Scalar::null())
            }

            fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Scalar, A::Error> {
                from_exact_json(&Json::deserialize(SeqAccessDeserializer::new(list))?)
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Scalar, A::Error> {
                from_exact_json(&Json::deserialize(MapAccessDeserializer::new(fields))?)
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Scalar, E> {
                if text.starts_with(DOCUMENT_MARK) {
                    return from_exact_json(&text.into());
                }
                Ok(text.into())
            }
        }

        deserializer.deserialize_any(ScalarVisitor)
    }
}

impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Int(n) => write!(f, "{n}"),
            Self::Text(_) if self.is_null() => f.write_str("nothing"),
            Self::Text(text) if text.is_empty() => f.write_str("\"\""),
            Self::Text(text) => f.write_str(self.document().unwrap_or(text)),
        }
    }
}

impl From<i64> for Scalar {
    fn from(n: i64) -> Self {
        Self::Int(n)
    }
}

impl From<&str> for Scalar {
    fn from(s: &str) -> Self {
        Self::Text(s.into())
    }
}

impl From<String> for Scalar {
    fn from(s: String) -> Self {
        Self::Text(s.into())
    }
}
