//! The dependency cycles of transactions in a verdict, by which reports draw an anomaly.
//!
//! They are stored as a figure. Verdicts of earlier releases have none.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::Verdict;
use crate::{Anomaly, Scalar};

earlier_names!(verdict::cycle);

/// The name of the figure: a list of [`Cycle`]s.
pub const FIGURE: &str = "cycles";

/// Transactions of which each must precede the next, and the last must precede the first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cycle {
    /// The name of the anomaly.
    pub name: String,
    /// The calls of the anomaly, which may contain more than the cycle.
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
    /// The version that both accessed, or the old one and the new one; `null` for an absent key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<Option<Scalar>>,
}

/// The reason why a transaction must precede another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// It wrote an earlier version than the other.
    Ww,
    /// It wrote what the other read.
    Wr,
    /// It read a version that the other overwrote.
    Rw,
    /// It ended before the other began.
    Realtime,
    /// The same client called it earlier.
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

    fn is_of(&self, anomaly: &Anomaly) -> bool {
        (&self.name, &self.calls) == (&anomaly.name, &anomaly.calls)
    }

    /// Reduces all indexes of events by `by`; `None` if an edge would get a negative one.
    #[must_use]
    pub fn moved_back(mut self, by: u64) -> Option<Self> {
        self.calls = self
            .calls
            .iter()
            .filter_map(|c| c.checked_sub(by))
            .collect();
        for edge in &mut self.edges {
            edge.from = edge.from.checked_sub(by)?;
            edge.to = edge.to.checked_sub(by)?;
        }
        Some(self)
    }
}

impl Verdict {
    /// Adds the cycles of those anomalies that the verdict lists.
    #[must_use]
    pub fn with_cycles(self, mut cycles: Vec<Cycle>) -> Self {
        cycles.retain(|cycle| self.anomalies.iter().any(|anomaly| cycle.is_of(anomaly)));
        match cycles.is_empty() {
            true => self,
            false => self.figure(FIGURE, serde_json::json!(cycles)),
        }
    }

    /// All stored cycles.
    pub fn cycles(&self) -> Vec<Cycle> {
        let noted = self.figures.get(FIGURE).and_then(Json::as_array);
        let noted = noted.into_iter().flatten();
        noted
            .filter_map(|cycle| Cycle::deserialize(cycle).ok())
            .collect()
    }

    /// The edges of an anomaly's cycle. Empty if it has no stored cycle.
    pub fn cycle(&self, anomaly: &Anomaly) -> Vec<DependencyEdge> {
        let cycle = self.cycles().into_iter().find(|cycle| cycle.is_of(anomaly));
        cycle.map(|cycle| cycle.edges).unwrap_or_default()
    }
}
