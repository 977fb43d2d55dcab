//! Records when the clients involved in an anomaly held a lock or permits, so that reports can draw
//! these periods.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Nanos;

/// The start and end time of each period for which a client held a lock or permits, keyed by the
/// index of the acquiring call's `invoke` event.
pub type HoldTimes = BTreeMap<u64, (Nanos, Nanos)>;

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
