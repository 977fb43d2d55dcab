//! How often each command and each change of members worked in a run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::operator::Attempt;
use crate::{FaultEvent, Nanos};

/// The attempts with one label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttemptCounts {
    pub ok: u64,
    pub failed: u64,
    /// When the last success was recorded.
    pub last_ok: Option<Nanos>,
    /// `None` if the last attempt succeeded.
    pub last_error: Option<String>,
}

/// The attempts of a run, by label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptTally(pub BTreeMap<String, AttemptCounts>);

impl AttemptTally {
    pub fn of<'e>(events: impl Iterator<Item = (Nanos, &'e FaultEvent)>) -> Self {
        let mut tally = Self::default();
        for (time, event) in events {
            for Attempt { label, error } in Attempt::list(event) {
                let counts = tally.0.entry(label).or_default();
                match error {
                    None => (counts.ok, counts.last_ok) = (counts.ok + 1, Some(time)),
                    Some(_) => counts.failed += 1,
                }
                counts.last_error = error;
            }
        }
        tally
    }
}
