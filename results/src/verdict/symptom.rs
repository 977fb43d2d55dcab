//! What tells anomalies of one name apart, so that nobody has to parse their sentences.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{ANOMALIES_LISTED_MAX, Anomaly, Verdict};
use crate::NodeId;

/// For each name, the details of the anomalies with that name, in their order.
pub(super) type SymptomsByName = BTreeMap<String, Vec<Option<SymptomDetail>>>;

/// A check that depends on what a system offers, and that was made.
//
// Files store it as a pair, in the order of these fields.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct OptionalCheck {
    /// The name of the operation whose results were checked.
    pub operation: String,
    /// What was checked, such as `completeness`.
    pub property: String,
}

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
        /// Its error and the place of that, as in the anomaly's sentence. Empty if these are unknown.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        message: String,
    },
    /// A node has logged a crash.
    LoggedCrash {
        /// Its name.
        node: NodeId,
        /// Its error and the place of that, as in the anomaly's sentence. Empty if these are unknown.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        message: String,
    },
    /// A node has violated an assertion.
    Assertion {
        /// Its name.
        node: NodeId,
    },
    /// A write that was never acknowledged, but was seen, has vanished in a power failure.
    VanishedWrite,
}

impl SymptomDetail {
    /// The node at which the anomaly occurred, if it has one.
    pub const fn node(&self) -> Option<&NodeId> {
        match self {
            Self::Exit { node, .. } | Self::LoggedCrash { node, .. } | Self::Assertion { node } => {
                Some(node)
            }
            Self::Rejection { .. } | Self::Mismatch { .. } | Self::VanishedWrite => None,
        }
    }
}

#[doc(hidden)]
impl Verdict {
    /// Like [`invalid`](Self::invalid), for anomalies that may have details.
    pub fn with_symptoms(
        checker: &str,
        anomalies: Vec<(Anomaly, Option<SymptomDetail>)>,
        total: u64,
    ) -> Self {
        let mut symptoms = SymptomsByName::new();
        let mut bare_anomalies = Vec::new();
        for (anomaly, symptom) in anomalies {
            let same_name_symptoms = symptoms.entry(anomaly.name.clone()).or_default();
            if same_name_symptoms.len() < ANOMALIES_LISTED_MAX {
                same_name_symptoms.push(symptom);
            }
            bare_anomalies.push(anomaly);
        }
        // `invalid` reorders and truncates the anomalies, so their symptoms are assigned by name.
        let mut verdict = Self::invalid(checker, bare_anomalies, total);
        verdict.assign_symptoms(symptoms);
        verdict
    }

    /// Gives each listed anomaly the next symptom of its name. The rest belong to unlisted anomalies.
    pub(super) fn assign_symptoms(&mut self, mut symptoms: SymptomsByName) {
        for anomaly in &mut self.anomalies {
            anomaly.symptom = take_first(&mut symptoms, &anomaly.name).flatten();
        }
        self.unlisted_symptoms = Some(symptoms);
    }

    /// Replaces the details of all listed anomalies.
    pub fn set_symptom_of_all(&mut self, symptom: &SymptomDetail) {
        for anomaly in &mut self.anomalies {
            anomaly.symptom = Some(symptom.clone());
        }
        self.unlisted_symptoms = Some(SymptomsByName::new());
    }

    /// Whether the checker recorded the details of its anomalies. Earlier releases recorded none.
    pub const fn has_symptoms(&self) -> bool {
        self.unlisted_symptoms.is_some()
    }
}

/// Removes the first entry from the list for the anomalies named `name`.
pub(super) fn take_first<T>(lists: &mut BTreeMap<String, Vec<T>>, name: &str) -> Option<T> {
    let list = lists.get_mut(name).filter(|list| !list.is_empty())?;
    Some(list.remove(0))
}
