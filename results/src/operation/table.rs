//! The steps of a transaction on a table whose rows are found by a condition.
//!
//! Each row has a class, and `select` returns all rows of a class. In JSON: `["insert", class, row]`,
//! `["delete", class, row]`, `["select", class, rows]`.

use std::fmt;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Scalar;
use crate::operation::micro::{TransactionStep, write_comma_separated};

/// A step of a transaction on a table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    missing_docs,
    reason = "fields need no docs: each variant's doc describes them"
)]
pub enum TableStep {
    /// Insert `row`, which belongs to `class`.
    Insert { class: Scalar, row: Scalar },
    /// Delete `row` of `class`. Does nothing if the row does not exist.
    Delete { class: Scalar, row: Scalar },
    /// Find all rows of `class`.
    Select {
        class: Scalar,
        /// The rows that were found, in any order; `None` in an invocation.
        rows: Option<Vec<Scalar>>,
    },
}

#[doc(hidden)]
impl TableStep {
    /// The class whose rows the step reads or changes.
    pub const fn class(&self) -> &Scalar {
        match self {
            Self::Insert { class, .. }
            | Self::Delete { class, .. }
            | Self::Select { class, .. } => class,
        }
    }

    /// Returns the step as it appears in an invocation, that is, without the result if it is a
    /// `select`.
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
    fn matches_invocation(&self, invoked: &Self) -> bool {
        match (self, invoked) {
            (
                Self::Select { class, .. },
                Self::Select {
                    class: invoked_class,
                    rows,
                },
            ) => class == invoked_class && rows.is_none(),
            _ => self == invoked,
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

/// The row that a step inserts or deletes, or the rows that it selected.
#[derive(Deserialize)]
#[serde(untagged)]
enum StepRows {
    Unknown(()),
    // Must precede `One`, since a list also deserializes as a scalar.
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
                "{name:?} needs one row: a 64-bit integer or a string"
            ))),
            ("select", _) => Err(Error::custom(
                "the result of \"select\" must be a list of rows",
            )),
            _ => Err(Error::custom(format!(
                "unknown step {name:?}; expected \"insert\", \"delete\" or \"select\""
            ))),
        }
    }
}

impl fmt::Display for TableStep {
    /// Formats the step as `insert 17 (class a)` or `select class a → [17, 19]`.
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
                write_comma_separated(f, rows)?;
                f.write_str("]")
            }
        }
    }
}
