//! When clients held the lock or the permits of an anomaly, so that reports can draw it.
//!
//! This is stored in figures of the verdict. Verdicts of earlier releases have none.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Verdict;
use crate::Nanos;

earlier_names!(verdict::held);

/// The name of the figure with [`HoldTimes`].
pub const FIGURE: &str = "held";

/// The start and end of each hold, by the index of the acquire's `invoke` event.
pub type HoldTimes = BTreeMap<u64, (Nanos, Nanos)>;

/// The name of the figure with [`PermitUsage`].
pub const PERMITS: &str = "permits-held";

/// The number of permits of a semaphore that were held, around each grant beyond the limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermitUsage {
    /// The number of permits that the semaphore has.
    pub limit: u64,
    /// When the number changed, and to what, by the last acquire's `invoke` event.
    pub steps: BTreeMap<u64, Vec<(Nanos, u64)>>,
}

impl Verdict {
    /// Adds the holds, if there are any.
    #[must_use]
    pub fn with_held(self, held: &HoldTimes) -> Self {
        match held.is_empty() {
            true => self,
            false => self.figure(FIGURE, serde_json::json!(held)),
        }
    }

    /// The stored holds.
    pub fn held(&self) -> HoldTimes {
        let noted = self.figures.get(FIGURE).cloned();
        let noted = noted.and_then(|noted| serde_json::from_value(noted).ok());
        noted.unwrap_or_default()
    }

    /// Adds the numbers of permits, if there are any.
    #[must_use]
    pub fn with_permits(self, permits: &PermitUsage) -> Self {
        match permits.steps.is_empty() {
            true => self,
            false => self.figure(PERMITS, serde_json::json!(permits)),
        }
    }

    /// The stored numbers of permits.
    pub fn permits(&self) -> PermitUsage {
        let noted = self.figures.get(PERMITS);
        let noted = noted.and_then(|noted| PermitUsage::deserialize(noted).ok());
        noted.unwrap_or_default()
    }
}
