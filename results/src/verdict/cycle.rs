//! The dependency cycles in a verdict, from which reports draw transactional anomalies.

use serde::{Deserialize, Serialize};

use super::Verdict;
use crate::{Anomaly, Scalar};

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
}

#[doc(hidden)]
impl Verdict {
    /// The edges of an anomaly's cycle. Empty if it has none.
    pub fn cycle(&self, anomaly: &Anomaly) -> &[DependencyEdge] {
        let cycle = self.cycles.iter().find(|cycle| cycle.belongs_to(anomaly));
        cycle.map_or(&[], |cycle| &cycle.edges)
    }
}
