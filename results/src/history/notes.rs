//! The optional fields of a call's events: how it used its client, and what its answer may mean instead.
//!
//! Few calls have them, so a [`History`] keeps them beside its calls.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

use super::usage::CallUsage;
use super::{Call, History};
use crate::operation::doubt::Doubt;

/// The field of an event that has its [`CallUsage`].
pub(crate) const USAGE: &str = "usage";
/// The field of a completion that has the [`Doubt`]s about its answer.
pub(crate) const DOUBTS: &str = "doubts";

/// What an event of a call stores beside its operation and outcome.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct CallNotes {
    #[serde(skip_serializing_if = "CallUsage::is_plain")]
    pub usage: CallUsage,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub doubts: Vec<Doubt>,
}

impl From<CallUsage> for CallNotes {
    fn from(usage: CallUsage) -> Self {
        Self {
            usage,
            doubts: Vec::new(),
        }
    }
}

impl CallNotes {
    pub(super) fn is_field(name: &str) -> bool {
        name == USAGE || name == DOUBTS
    }

    pub(super) fn is_empty(&self) -> bool {
        self.usage.is_plain() && self.doubts.is_empty()
    }

    /// Moves the notes out of the fields of an event.
    pub(super) fn take_from(fields: &mut Map<String, Json>) -> Result<Self, String> {
        Ok(Self {
            usage: take_field(fields, USAGE)?,
            doubts: take_field(fields, DOUBTS)?,
        })
    }
}

fn take_field<T: DeserializeOwned + Default>(
    fields: &mut Map<String, Json>,
    name: &str,
) -> Result<T, String> {
    let value = fields.remove(name).map(T::deserialize).transpose();
    let value = value.map_err(|error| format!("invalid `{name}`: {error}"))?;
    Ok(value.unwrap_or_default())
}

#[doc(hidden)]
impl History {
    /// The parts of a call's answer whose meaning the suite does not state.
    pub fn doubts(&self, call: &Call) -> &[Doubt] {
        let found = self.doubts.get(&call.event());
        found
            .filter(|_| call.is_recorded())
            .map_or(&[], Vec::as_slice)
    }

    /// Whether any answer is in doubt.
    pub fn has_doubts(&self) -> bool {
        !self.doubts.is_empty()
    }

    pub fn notes(&self, call: &Call) -> CallNotes {
        CallNotes {
            usage: self.usage(call),
            doubts: self.doubts(call).to_vec(),
        }
    }
}
