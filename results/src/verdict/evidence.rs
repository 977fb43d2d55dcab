//! What a run has exercised, and the minimum that it must reach.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Nanos;

/// Outcomes of one kind of operation.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct OutcomeCounts {
    /// Operations that took effect.
    pub ok: u64,
    /// Operations that definitely had no effect.
    pub fail: u64,
    /// Operations whose outcome is indeterminate.
    pub info: u64,
}

#[doc(hidden)]
impl OutcomeCounts {
    /// The number of all operations.
    pub const fn total(self) -> u64 {
        self.ok + self.fail + self.info
    }
}

/// How thoroughly the run exercised the system. A pass without evidence proves nothing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Evidence {
    /// Outcomes by kind of operation.
    pub operations: BTreeMap<String, OutcomeCounts>,
    /// Outcomes of all operations.
    pub total: OutcomeCounts,
    /// Answers in which a client observed another client's effect, such as a written value or a
    /// released lock.
    pub cross_observations: u64,
    /// The maximum number of concurrent operations.
    pub concurrency_peak: u64,
    /// The number of faults that took effect, by name.
    pub faults_bitten: BTreeMap<String, u64>,
    /// The number of faults that were injected but had no effect, by name.
    pub faults_idle: BTreeMap<String, u64>,
    /// Faults that could not be injected, by name.
    pub faults_skipped: BTreeMap<String, u64>,
    /// The most frequent reason why faults could not be injected, by their name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[doc(hidden)]
    pub skip_reasons: BTreeMap<String, String>,
    /// The fraction of operations that overlapped a fault, from 0 to 1.
    #[doc(hidden)]
    pub overlap: f64,
    /// The number of final reads, made after all faults were healed, that were answered.
    #[doc(hidden)]
    pub final_reads: u64,
    /// The availability during partitions, if there were any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub availability: Option<Availability>,
    /// The availability for operations that overlapped no fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub calm: Option<AnswerCounts>,
    /// The latency of successful operations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[doc(hidden)]
    pub latency: Option<LatencySummary>,
    /// The recovery times of the affected nodes, by fault name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[doc(hidden)]
    pub recoveries: BTreeMap<String, RecoveryTimes>,
    /// How long the machine stalled during the run, in nanoseconds.
    #[serde(default)]
    #[doc(hidden)]
    pub stood_still: Nanos,
    /// An upper bound on how long nodes waited for a CPU that other processes used, in nanoseconds.
    #[serde(default)]
    #[doc(hidden)]
    pub waited_for_processor: Nanos,
}

/// The recovery times after one kind of fault. A recovery time starts when the fault is healed, or
/// when the affected nodes are ready if that is later. It ends at the first answer from one of
/// those nodes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct RecoveryTimes {
    /// The number of faults whose recovery was measured.
    pub measured: u64,
    /// The number of effective faults whose recovery was not measured before the next fault.
    pub unmeasured: u64,
    /// The median, in nanoseconds; 0 if none was measured.
    pub median: u64,
    /// The 99th percentile, in nanoseconds; 0 if none was measured.
    #[serde(default)]
    pub p99: u64,
    /// The maximum, in nanoseconds.
    pub slowest: u64,
}

/// The latency of successful operations.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct LatencySummary {
    /// The median, in nanoseconds.
    pub median: u64,
    /// The 99th percentile, in nanoseconds.
    pub p99: u64,
}

/// The availability on each side of a partition.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct Availability {
    /// The number of partitions that took effect.
    pub partitions: u64,
    /// Operations on the side with a majority of the nodes.
    pub majority: AnswerCounts,
    /// Operations on all other sides.
    pub minority: AnswerCounts,
}

/// How many of the operations invoked in some period were answered.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct AnswerCounts {
    /// The number of operations invoked.
    pub asked: u64,
    /// The number of those that were answered within the period.
    pub answered: u64,
}

impl AnswerCounts {
    /// The fraction of the invoked operations that were answered, from 0 to 1; `None` if none were
    /// invoked.
    pub fn share(&self) -> Option<f64> {
        (self.asked > 0).then(|| self.answered as f64 / self.asked as f64)
    }
}

/// The minimum evidence that a run must provide. With less, its result is *insufficient*.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EvidenceFloor {
    /// Operations that took effect.
    pub ok_operations: u64,
    /// Answers in which a client observed another client's effect.
    pub cross_observations: u64,
    /// Concurrent operations at the peak.
    pub concurrency: u64,
    /// Faults that took effect, for each planned kind of fault.
    pub faults_of_each: u64,
    /// Final operations (reads, or grants if the workload has no reads) that were answered after
    /// the last fault was healed. They show that the system recovered.
    pub final_reads: u64,
}

impl Default for EvidenceFloor {
    /// Requires a small amount of each kind of evidence. Effective faults are required only for the
    /// kinds of faults that the run's plan includes.
    fn default() -> Self {
        Self {
            ok_operations: 50,
            cross_observations: 5,
            concurrency: 2,
            faults_of_each: 1,
            final_reads: 1,
        }
    }
}
