//! Records when the clients involved in an anomaly held a lock or permits, so that reports can draw
//! these periods.
//!
//! This data is stored in the verdict's `figures` map. Verdicts written by earlier releases do not
//! contain it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Verdict;
use crate::Nanos;

/// The key in a verdict's `figures` under which its [`HoldTimes`] are stored.
pub const FIGURE: &str = "held";

/// The start and end time of each period for which a client held a lock or permits, keyed by the
/// index of the acquiring call's `invoke` event.
pub type HoldTimes = BTreeMap<u64, (Nanos, Nanos)>;

/// The key in a verdict's `figures` under which its [`PermitUsage`] is stored.
pub const PERMITS: &str = "permits-held";

/// How many permits of a semaphore were held over time, shortly before and after each grant that
/// exceeded the limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermitUsage {
    /// The number of permits that the semaphore has.
    pub limit: u64,
    /// Maps each grant that exceeded the limit to the number of held permits over time. The key is
    /// the index of the grant's `invoke` event. Each element is the time of a change and the new
    /// number.
    pub steps: BTreeMap<u64, Vec<(Nanos, u64)>>,
}

impl Verdict {
    /// Stores in the verdict when clients held locks or permits. Does nothing if `held` is empty.
    #[must_use]
    pub fn with_held(self, held: &HoldTimes) -> Self {
        match held.is_empty() {
            true => self,
            false => self.figure(FIGURE, serde_json::json!(held)),
        }
    }

    /// The periods for which clients held locks or permits, as stored by
    /// [`with_held`](Self::with_held).
    pub fn held(&self) -> HoldTimes {
        let stored = self.figures.get(FIGURE).cloned();
        let stored = stored.and_then(|stored| serde_json::from_value(stored).ok());
        stored.unwrap_or_default()
    }

    /// Stores in the verdict how many permits were held over time, unless there is nothing to store.
    #[must_use]
    pub fn with_permits(self, permits: &PermitUsage) -> Self {
        match permits.steps.is_empty() {
            true => self,
            false => self.figure(PERMITS, serde_json::json!(permits)),
        }
    }

    /// How many permits were held over time, as stored by [`with_permits`](Self::with_permits).
    pub fn permits(&self) -> PermitUsage {
        let stored = self.figures.get(PERMITS);
        let stored = stored.and_then(|stored| PermitUsage::deserialize(stored).ok());
        stored.unwrap_or_default()
    }
}
