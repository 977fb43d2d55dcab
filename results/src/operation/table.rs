//! The steps of a transaction on a table whose rows are found by a condition.
//!
//! Each row has a class, and `select` returns all rows of a class. In JSON: `["insert", class, row]`,
//! `["delete", class, row]`, `["select", class, rows]`.

use std::fmt;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Scalar;
use crate::operation::micro::{TransactionStep, separated};

/// A step of a transaction on a table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each step says what its fields are")]
pub enum TableStep {
    /// Insert `row`, which belongs to `class`.
    Insert { class: Scalar, row: Scalar },
    /// Delete `row` of `class`. Without it, nothing happens.
    Delete { class: Scalar, row: Scalar },
    /// Find all rows of `class`.
    Select {
        class: Scalar,
        /// In any order; `None` in an invocation.
        rows: Option<Vec<Scalar>>,
    },
}

impl TableStep {
    /// The class whose rows the step reads or changes.
    pub const fn class(&self) -> &Scalar {
        match self {
            Self::Insert { class, .. }
            | Self::Delete { class, .. }
            | Self::Select { class, .. } => class,
        }
    }

    /// The step as it is invoked: a `select` has no result.
    #[must_use]
    pub fn asked(&self) -> Self {
        match self {
            Self::Select { class, .. } => Self::Select {
                class: class.clone(),
                rows: None,
            },
            other => other.clone(),
        }
    }
}

impl TransactionStep for TableStep {
    fn answers(&self, asked: &Self) -> bool {
        match (self, asked) {
            (Self::Select { class, .. }, Self::Select { class: of, rows }) => {
                class == of && rows.is_none()
            }
            _ => self == asked,
        }
    }

    fn arguments(&self) -> [Option<&Scalar>; 2] {
        match self {
            Self::Insert { class, row } | Self::Delete { class, row } => [Some(class), Some(row)],
            Self::Select { class, .. } => [Some(class), None],
        }
    }
}

impl Serialize for TableStep {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Insert { class, row } => ("insert", class, row).serialize(serializer),
            Self::Delete { class, row } => ("delete", class, row).serialize(serializer),
            Self::Select { class, rows } => ("select", class, rows).serialize(serializer),
        }
    }
}

/// What a step inserts, deletes or has found.
#[derive(Deserialize)]
#[serde(untagged)]
enum StepRows {
    Unknown(()),
    // Before `One`, since a list is also a scalar.
    All(Vec<Scalar>),
    One(Scalar),
}

impl<'de> Deserialize<'de> for TableStep {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (name, class, rows): (String, Scalar, StepRows) =
            Deserialize::deserialize(deserializer)?;
        match (name.as_str(), rows) {
            ("insert", StepRows::One(row)) => Ok(Self::Insert { class, row }),
            ("delete", StepRows::One(row)) => Ok(Self::Delete { class, row }),
            ("select", StepRows::Unknown(())) => Ok(Self::Select { class, rows: None }),
            ("select", StepRows::All(rows)) => Ok(Self::Select {
                class,
                rows: Some(rows),
            }),
            ("insert" | "delete", _) => Err(Error::custom(format!(
                "{name:?} needs one row: an integer of 64 bits or a text"
            ))),
            ("select", _) => Err(Error::custom("\"select\" returns a list of rows")),
            _ => Err(Error::custom(format!(
                "unknown step {name:?}; there are \"insert\", \"delete\" and \"select\""
            ))),
        }
    }
}

impl fmt::Display for TableStep {
    /// Writes the step for people: `insert 17 (class a)`, `select class a → [17, 19]`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Insert { class, row } => write!(f, "insert {row} (class {class})"),
            Self::Delete { class, row } => write!(f, "delete {row} (class {class})"),
            Self::Select { class, rows: None } => write!(f, "select class {class}"),
            Self::Select {
                class,
                rows: Some(rows),
            } => {
                write!(f, "select class {class} → [")?;
                separated(f, rows)?;
                f.write_str("]")
            }
        }
    }
}
