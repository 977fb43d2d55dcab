//! What tells anomalies of one name apart, so that nobody has to parse their sentences.
//!
//! This data is stored in the verdict's `figures` map. Verdicts written by earlier releases do not
//! contain it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{ANOMALIES_LISTED_MAX, Anomaly, Verdict};
use crate::NodeId;

/// The key under which the details are stored: for each name, a list in the order of its anomalies.
pub const FIGURE: &str = "symptoms";
/// The key under which the [optional checks](Verdict::optional_checks) are stored.
pub const CHECKS: &str = "optional-checks";

/// The part of an anomaly that is the same each time its bug strikes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum SymptomDetail {
    /// A model does not allow an operation.
    Rejection {
        /// The name of the operation.
        operation: String,
        /// In the model's own words.
        reason: String,
    },
    /// A model expects another outcome of an operation.
    Mismatch {
        /// The name of the operation.
        operation: String,
        /// The names of all operations that contradict each other.
        operations: BTreeSet<String>,
    },
    /// A node has exited.
    Exit {
        /// Its name.
        node: NodeId,
    },
    /// A node has logged a crash.
    LoggedCrash {
        /// Its name.
        node: NodeId,
    },
    /// A node has violated an assertion.
    Assertion {
        /// Its name.
        node: NodeId,
    },
}

impl SymptomDetail {
    /// The node at which the anomaly occurred, if it has one.
    pub const fn node(&self) -> Option<&NodeId> {
        match self {
            Self::Exit { node } | Self::LoggedCrash { node } | Self::Assertion { node } => {
                Some(node)
            }
            Self::Rejection { .. } | Self::Mismatch { .. } => None,
        }
    }
}

impl Verdict {
    /// Like [`invalid`](Self::invalid), for anomalies that may have details.
    #[doc(hidden)]
    pub fn with_symptoms(
        checker: &str,
        anomalies: Vec<(Anomaly, Option<SymptomDetail>)>,
        total: u64,
    ) -> Self {
        let (mut listed, mut details) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (anomaly, detail) in anomalies {
            let of_name = details.entry(anomaly.name.clone()).or_default();
            of_name.extend((of_name.len() < ANOMALIES_LISTED_MAX).then_some(detail));
            listed.push(anomaly);
        }
        Self::invalid(checker, listed, total).figure(FIGURE, json!(details))
    }

    /// The detail of a listed anomaly, if it has one.
    #[doc(hidden)]
    pub fn symptom_detail(&self, anomaly: &Anomaly) -> Option<SymptomDetail> {
        self.anomaly_figure(FIGURE, anomaly)
    }

    /// The checks that depend on what a system offers, and that were made: each with its operation.
    #[doc(hidden)]
    pub fn optional_checks(&self) -> Vec<(String, String)> {
        let stored = self.figures.get(CHECKS);
        let checks = stored.and_then(|checks| Vec::deserialize(checks).ok());
        checks.unwrap_or_default()
    }
}
