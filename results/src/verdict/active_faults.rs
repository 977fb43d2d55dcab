//! The faults that were still active when a run ended, as when it stopped at its first anomaly.
//!
//! The effect of a fault is measured when it is healed. So these are no evidence for a pass, but a
//! report must not say that the run had no faults.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::RunVerdict;
use crate::FaultSpan;

/// What all outputs say about such a fault.
pub const ACTIVE_AT_THE_END: &str = "active at the end";

pub fn is_active_at_the_end(span: &FaultSpan) -> bool {
    span.skipped.is_none() && span.to.is_none() && span.bit.is_none()
}

/// How many faults of each name were active.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveFaults(pub BTreeMap<String, u64>);

impl ActiveFaults {
    pub fn among<'s>(spans: impl IntoIterator<Item = &'s FaultSpan>) -> Self {
        let mut active = Self::default();
        for span in spans {
            if is_active_at_the_end(span) {
                *active.0.entry(span.fault.clone()).or_default() += 1;
            }
        }
        active
    }

    /// The faults that were active when the run ended, from the checker that recorded them; empty if none
    /// did.
    pub fn of(run: &RunVerdict) -> Self {
        run.verdicts
            .iter()
            .map(|verdict| &verdict.active_faults)
            .find(|active| !active.0.is_empty())
            .cloned()
            .unwrap_or_default()
    }

    pub fn into_names(self) -> impl Iterator<Item = String> {
        self.0.into_keys()
    }
}
