//! What each kind of fault did to the service: failovers, and the time without writes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::RunVerdict;
use crate::Nanos;

/// The subject of the hazard that a run refutes if it has served writes without its leader.
pub const NEEDS_ALL_NODES: &str = "all nodes";

/// The effects of one or more faults. Each time is the longest that any of them had.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(default)]
pub struct Outage {
    pub faults: u64,
    pub failovers: u64,
    /// How long clients tried to write, but no node served a write.
    pub unavailable_ns: Nanos,
    /// How long that went on after all faults were healed.
    pub recovery_ns: Nanos,
    /// The most writes that were acknowledged while a node was down or cut off.
    pub missed_writes: u64,
    /// How long the lock of a struck holder took to pass to another client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takeover_ns: Option<Nanos>,
    /// How long that holder, which kept running, then still claimed the lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap_ns: Option<Nanos>,
}

impl Outage {
    pub fn describe_missing_failover(&self) -> String {
        let seconds = self.unavailable_ns as f64 / 1e9;
        format!("no fault led to a failover; the longest outage of writes took {seconds:.1} s")
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.faults = self.faults.saturating_add(other.faults);
        self.failovers = self.failovers.saturating_add(other.failovers);
        self.unavailable_ns = self.unavailable_ns.max(other.unavailable_ns);
        self.recovery_ns = self.recovery_ns.max(other.recovery_ns);
        self.missed_writes = self.missed_writes.max(other.missed_writes);
        self.takeover_ns = self.takeover_ns.max(other.takeover_ns);
        self.overlap_ns = self.overlap_ns.max(other.overlap_ns);
    }
}

/// The outages by the name of their fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Outages(BTreeMap<String, Outage>);

impl Outages {
    pub fn of(run: &RunVerdict) -> Self {
        run.verdicts
            .iter()
            .find_map(|verdict| verdict.outages.clone())
            .unwrap_or_default()
    }

    pub fn add(&mut self, fault: &str, outage: &Outage) {
        self.0.entry(fault.to_owned()).or_default().add(outage);
    }

    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|(fault, it)| self.add(fault, it));
    }

    pub fn total(&self) -> Outage {
        let mut total = Outage::default();
        self.0.values().for_each(|it| total.add(it));
        total
    }

    /// The longest outage comes first.
    pub fn ranked(&self) -> Vec<(String, Outage)> {
        let mut rows = Vec::from_iter(self.0.clone());
        rows.sort_by_key(|(_, it)| Reverse(it.unavailable_ns));
        rows
    }
}
