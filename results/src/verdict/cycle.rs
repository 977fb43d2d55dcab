//! The dependency cycles in a verdict, from which reports draw transactional anomalies.
//!
//! Cycles are stored in the verdict's `figures` map. Verdicts written by earlier releases do not
//! contain them.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::Verdict;
use crate::{Anomaly, Scalar};

/// The key in a verdict's `figures` under which its list of [`Cycle`]s is stored.
pub const FIGURE: &str = "cycles";

/// A dependency cycle: each transaction must precede the next, and the last must precede the first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cycle {
    /// The name of the anomaly.
    pub name: String,
    /// The invocation indexes of the anomaly's calls. These may include calls that are not part of
    /// the cycle.
    pub calls: Vec<u64>,
    /// The edges in order: each begins at the transaction at which the previous one ends.
    pub edges: Vec<DependencyEdge>,
}

/// A dependency: one transaction must precede another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DependencyEdge {
    /// The index of the first transaction's `invoke` event.
    pub from: u64,
    /// The index of the second transaction's `invoke` event.
    pub to: u64,
    /// The reason for the order.
    pub kind: Kind,
    /// The key that both transactions accessed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Scalar>,
    /// The versions of the key that cause the dependency: either the one version that both
    /// transactions accessed, or the old version and the new one. `null` means that the key was
    /// absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<Option<Scalar>>,
}

/// The reason why a transaction must precede another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The first transaction wrote an earlier version than the second.
    Ww,
    /// The second transaction read a version that the first wrote.
    Wr,
    /// The first transaction read a version that the second overwrote.
    Rw,
    /// The first transaction completed before the second was invoked.
    Realtime,
    /// The same client ran the first transaction before the second.
    Process,
}

impl Kind {
    /// The name in reports and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ww => "ww",
            Self::Wr => "wr",
            Self::Rw => "rw",
            Self::Realtime => "realtime",
            Self::Process => "process",
        }
    }
}

impl Cycle {
    /// Creates the cycle of an anomaly.
    pub fn of(anomaly: &Anomaly, edges: Vec<DependencyEdge>) -> Self {
        Self {
            name: anomaly.name.clone(),
            calls: anomaly.calls.clone(),
            edges,
        }
    }

    fn belongs_to(&self, anomaly: &Anomaly) -> bool {
        (&self.name, &self.calls) == (&anomaly.name, &anomaly.calls)
    }

    /// Subtracts `offset` from all event indexes. Returns `None` if the index in an edge would
    /// become negative.
    #[must_use]
    pub fn moved_back(mut self, offset: u64) -> Option<Self> {
        self.calls = self
            .calls
            .iter()
            .filter_map(|c| c.checked_sub(offset))
            .collect();
        for edge in &mut self.edges {
            edge.from = edge.from.checked_sub(offset)?;
            edge.to = edge.to.checked_sub(offset)?;
        }
        Some(self)
    }
}

impl Verdict {
    /// Stores `cycles` in the verdict. Cycles whose anomaly the verdict does not list are dropped.
    #[must_use]
    pub fn with_cycles(self, mut cycles: Vec<Cycle>) -> Self {
        cycles.retain(|cycle| {
            self.anomalies
                .iter()
                .any(|anomaly| cycle.belongs_to(anomaly))
        });
        match cycles.is_empty() {
            true => self,
            false => self.figure(FIGURE, serde_json::json!(cycles)),
        }
    }

    /// All stored cycles.
    pub fn cycles(&self) -> Vec<Cycle> {
        let stored = self.figures.get(FIGURE).and_then(Json::as_array);
        let stored = stored.into_iter().flatten();
        stored
            .filter_map(|cycle| Cycle::deserialize(cycle).ok())
            .collect()
    }

    /// The edges of an anomaly's cycle. Empty if it has no stored cycle.
    pub fn cycle(&self, anomaly: &Anomaly) -> Vec<DependencyEdge> {
        let cycle = self
            .cycles()
            .into_iter()
            .find(|cycle| cycle.belongs_to(anomaly));
        cycle.map(|cycle| cycle.edges).unwrap_or_default()
    }
}
