//! The steps of a transaction.
//!
//! Their JSON form is Jepsen's: `["r", key, seen]`, `["append", key, value]`, `["w", key, value]`.

use std::borrow::Cow;
use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Error, IntoDeserializer as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Scalar;

/// What a read in a transaction returned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(untagged)]
pub enum ReadObservation {
    /// In an answer: the key was absent. In an invocation: the result is unknown.
    #[default]
    Nothing,
    /// The value of a register.
    Value(Scalar),
    /// The elements of a list, the oldest first.
    List(Vec<Scalar>),
}

impl ReadObservation {
    /// Converts the observation to the value of a register. A list becomes a JSON document, and
    /// [`Nothing`](Self::Nothing) becomes null.
    pub fn into_value(self) -> Scalar {
        match self {
            Self::Nothing => Scalar::null(),
            Self::Value(value) => value,
            Self::List(elements) => {
                Scalar::from_json(&elements.iter().map(Scalar::to_json).collect())
            }
        }
    }
}

/// A step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    missing_docs,
    reason = "fields need no docs: each variant's doc describes them"
)]
pub enum MicroOp {
    /// Read a register or a list.
    Read {
        key: Scalar,
        /// The result; [`ReadObservation::Nothing`] in an invocation.
        seen: ReadObservation,
    },
    /// Append `value` to the list `key`.
    Append { key: Scalar, value: Scalar },
    /// Write `value` to the register `key`.
    Write { key: Scalar, value: Scalar },
}

impl MicroOp {
    /// The key of the register or list that this step accesses.
    pub const fn key(&self) -> &Scalar {
        match self {
            Self::Read { key, .. } | Self::Append { key, .. } | Self::Write { key, .. } => key,
        }
    }

    /// Returns the step as it appears in an invocation, that is, without the result if it is a read.
    #[must_use]
    #[doc(hidden)]
    pub fn asked(&self) -> Self {
        match self {
            Self::Read { key, .. } => Self::Read {
                key: key.clone(),
                seen: ReadObservation::Nothing,
            },
            other => other.clone(),
        }
    }
}

/// What the steps of all kinds of transactions have in common.
pub(crate) trait TransactionStep: fmt::Display {
    /// Whether this step equals `invoked`, apart from the result of a read.
    fn matches_invocation(&self, invoked: &Self) -> bool;

    /// The step's key and value, without results.
    fn arguments(&self) -> [Option<&Scalar>; 2];
}

impl TransactionStep for MicroOp {
    fn matches_invocation(&self, invoked: &Self) -> bool {
        match (self, invoked) {
            (
                Self::Read { key, .. },
                Self::Read {
                    key: invoked_key,
                    seen,
                },
            ) => key == invoked_key && *seen == ReadObservation::Nothing,
            _ => self == invoked,
        }
    }

    fn arguments(&self) -> [Option<&Scalar>; 2] {
        match self {
            Self::Read { key, .. } => [Some(key), None],
            Self::Append { key, value } | Self::Write { key, value } => [Some(key), Some(value)],
        }
    }
}

/// Describes the first step in which an answer differs from the invoked transaction, if there is one.
pub(crate) fn describe_mismatch<S: TransactionStep>(
    completed: &[S],
    invoked: &[S],
) -> Option<String> {
    const MISMATCH: &str = "the result's steps differ from those of the invoked transaction";
    if completed.len() != invoked.len() {
        let (actual, expected) = (completed.len(), invoked.len());
        return Some(format!("{MISMATCH}: {actual}, not {expected}"));
    }
    let mut pairs = completed.iter().zip(invoked);
    let (step, invoked) = pairs.find(|(step, invoked)| !step.matches_invocation(invoked))?;
    let mut parts = step.arguments().into_iter().zip(invoked.arguments());
    // The number `5` and the string `"5"` are displayed identically, so steps that differ only in
    // such a type need a special message.
    let mistyped = parts.find_map(|(actual, expected)| {
        let (actual, expected) = (actual?, expected?);
        (actual.of_other_type().as_ref() == Some(expected)).then_some((actual, expected))
    });
    Some(match mistyped {
        Some((actual, expected)) => format!(
            "{MISMATCH}: `{step}` has {}, not {}",
            actual.with_type(),
            expected.with_type()
        ),
        None => format!("{MISMATCH}: `{step}`, not `{invoked}`"),
    })
}

/// Implemented by hand, since a derived untagged implementation would first copy every list into a
/// buffer.
impl<'de> Deserialize<'de> for ReadObservation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ObservationVisitor;

        impl<'de> Visitor<'de> for ObservationVisitor {
            type Value = ReadObservation;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON value")
            }

            fn visit_unit<E: Error>(self) -> Result<ReadObservation, E> {
                Ok(ReadObservation::Nothing)
            }

            fn visit_i64<E: Error>(self, n: i64) -> Result<ReadObservation, E> {
                Ok(ReadObservation::Value(Scalar::Int(n)))
            }

            fn visit_u64<E: Error>(self, n: u64) -> Result<ReadObservation, E> {
                Scalar::deserialize(n.into_deserializer()).map(ReadObservation::Value)
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<ReadObservation, E> {
                Scalar::deserialize(text.into_deserializer()).map(ReadObservation::Value)
            }

            fn visit_f64<E: Error>(self, n: f64) -> Result<ReadObservation, E> {
                Scalar::deserialize(n.into_deserializer()).map(ReadObservation::Value)
            }

            fn visit_bool<E: Error>(self, flag: bool) -> Result<ReadObservation, E> {
                Scalar::deserialize(flag.into_deserializer()).map(ReadObservation::Value)
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<ReadObservation, A::Error> {
                Scalar::deserialize(MapAccessDeserializer::new(fields)).map(ReadObservation::Value)
            }

            fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<ReadObservation, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(list)).map(ReadObservation::List)
            }
        }

        deserializer.deserialize_any(ObservationVisitor)
    }
}

impl Serialize for MicroOp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Read { key, seen } => ("r", key, seen).serialize(serializer),
            Self::Append { key, value } => ("append", key, value).serialize(serializer),
            Self::Write { key, value } => ("w", key, value).serialize(serializer),
        }
    }
}

/// The name of a step, borrowed from the text if possible.
#[derive(Deserialize)]
struct MicroOpName<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Deserialize<'de> for MicroOp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (MicroOpName(name), key, seen) = Deserialize::deserialize(deserializer)?;
        match (name.as_ref(), seen) {
            ("r", seen) => Ok(Self::Read { key, seen }),
            ("append", ReadObservation::Nothing) => {
                Err(Error::custom(format!("\"append\" of {key} needs a value")))
            }
            ("append", value) => Ok(Self::Append {
                key,
                value: value.into_value(),
            }),
            ("w", value) => Ok(Self::Write {
                key,
                value: value.into_value(),
            }),
            _ => Err(Error::custom(format!(
                "unknown step {name:?}; expected \"r\", \"append\" or \"w\""
            ))),
        }
    }
}

impl fmt::Display for MicroOp {
    /// Formats the step as `r x → [1, 2]`, `append x 3` or `w y = 4`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read {
                key,
                seen: ReadObservation::Nothing,
            } => write!(f, "r {key}"),
            Self::Read { key, seen } => write!(f, "r {key} → {seen}"),
            Self::Append { key, value } => write!(f, "append {key} {value}"),
            Self::Write { key, value } => write!(f, "w {key} = {value}"),
        }
    }
}

impl fmt::Display for ReadObservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => f.write_str("nothing"),
            Self::Value(value) => write!(f, "{value}"),
            Self::List(values) => {
                f.write_str("[")?;
                write_comma_separated(f, values)?;
                f.write_str("]")
            }
        }
    }
}

pub(crate) fn write_comma_separated(
    f: &mut fmt::Formatter<'_>,
    items: &[impl fmt::Display],
) -> fmt::Result {
    for (position, item) in items.iter().enumerate() {
        let comma = if position == 0 { "" } else { ", " };
        write!(f, "{comma}{item}")?;
    }
    Ok(())
}
