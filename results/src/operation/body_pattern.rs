//! Patterns for the bodies of responses. Suites state their meaning, and verdicts suggest them.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::Scalar;
use crate::text::{join, unquoted};

/// A condition on the body of a response. A body that is not JSON counts as a string.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum BodyPattern {
    /// The body has this value.
    Is {
        /// A JSON pointer; by default, the whole body.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        at: String,
        /// The value.
        is: Json,
    },
    /// The body has this text.
    Contains {
        /// A JSON pointer; by default, the whole body.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        at: String,
        /// A part of the text.
        contains: String,
    },
    /// The body is JSON, and lacks a field or an item.
    Missing {
        /// A JSON pointer.
        missing: String,
    },
}

impl BodyPattern {
    pub fn pointer(&self) -> &str {
        let (Self::Is { at, .. } | Self::Contains { at, .. } | Self::Missing { missing: at }) =
            self;
        at
    }

    pub const fn pointer_mut(&mut self) -> &mut String {
        let (Self::Is { at, .. } | Self::Contains { at, .. } | Self::Missing { missing: at }) =
            self;
        at
    }

    /// Whether a body fits. `pointer` is the pattern's own, with its variables filled in.
    pub fn matches(&self, body: &Json, pointer: &str) -> bool {
        let found = body.pointer(pointer);
        match self {
            Self::Is { is, .. } => found == Some(is),
            Self::Contains { contains, .. } => {
                found.is_some_and(|value| unquoted(value).contains(contains))
            }
            Self::Missing { .. } => lacks(body, pointer),
        }
    }

    /// The pattern for all keys, if this one has the key as the name of a field.
    #[must_use]
    pub fn for_any_key(mut self, key: Option<&Scalar>) -> Self {
        if let Some(Scalar::Text(key)) = key {
            let key = escape_step(key);
            let steps = self.pointer().split('/');
            let steps = steps.map(|step| if step == key { "{{key}}" } else { step });
            *self.pointer_mut() = join(steps, "/");
        }
        self
    }

    /// Whether the pattern describes a default value, which errors tend to have as well.
    pub fn is_blank(&self) -> bool {
        match self {
            Self::Is { is, .. } => is_blank(is),
            Self::Contains { .. } => false,
            Self::Missing { .. } => true,
        }
    }

    /// The answer in words, such as `false at /ok`.
    pub fn describe(&self) -> String {
        let (value, at) = match self {
            Self::Is { at, is } => (is.to_string(), at),
            Self::Contains { at, contains } => (format!("{contains:?}"), at),
            Self::Missing { missing } => ("nothing".to_owned(), missing),
        };
        if at.is_empty() {
            value
        } else {
            format!("{value} at {at}")
        }
    }
}

impl fmt::Display for BodyPattern {
    /// The pattern as a suite writes it.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |c: char| c.is_alphanumeric() || "/_-".contains(c);
        let pointer = match self.pointer() {
            plain if plain.chars().all(is_plain) => plain.to_owned(),
            other => Json::from(other).to_string(),
        };
        let test = match self {
            Self::Is { is, .. } => format!("is: {is}"),
            Self::Contains { contains, .. } => format!("contains: {}", Json::from(&**contains)),
            Self::Missing { .. } => return write!(formatter, "{{ missing: {pointer} }}"),
        };
        if pointer.is_empty() {
            write!(formatter, "{{ {test} }}")
        } else {
            write!(formatter, "{{ at: {pointer}, {test} }}")
        }
    }
}

/// Whether a value is the default of its type.
pub fn is_blank(value: &Json) -> bool {
    match value {
        Json::Null => true,
        Json::Bool(flag) => !flag,
        Json::Number(_) => *value == 0,
        Json::String(text) => text.trim().is_empty(),
        Json::Array(items) => items.is_empty(),
        Json::Object(fields) => fields.is_empty(),
    }
}

/// Whether a step of a pointer is missing. A text or a number in place of an object does not count, since it
/// may be an error, or a truncated body.
fn lacks(body: &Json, pointer: &str) -> bool {
    let mut value = body;
    for step in pointer.split('/').skip(1) {
        match value.pointer(&format!("/{step}")) {
            Some(inner) => value = inner,
            None => return value.is_object() || value.is_array() || value.is_null(),
        }
    }
    false
}

/// A name as one step of a JSON pointer (RFC 6901).
pub fn escape_step(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}
