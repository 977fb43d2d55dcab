//! The sizes and times that the variations of workloads derive from a run.

use std::time::Duration;

use tribunal_results::options::DurationRange;

use crate::workload::VariationContext;

impl VariationContext {
    /// The fewest operations per key with which all keys can be read at all nodes in about 2 s.
    pub(crate) fn short_key_life(&self) -> u64 {
        (self.run.time_limit / 2_000_000_000 * self.run.nodes as u64).clamp(8, 10_000)
    }

    /// Idle times after which a key can still be used within the run.
    pub(crate) const fn idle_times(&self) -> DurationRange {
        let millis = self.run.time_limit / 1_000_000;
        DurationRange::millis(millis / 5, millis * 4 / 5)
    }

    /// Whether the system has a lease, and the run lasts at least `count` of them.
    pub(crate) fn has_time_for_leases(&self, count: u32) -> bool {
        self.lease
            .is_some_and(|lease| lease <= Duration::from_nanos(self.run.time_limit) / count)
    }
}
