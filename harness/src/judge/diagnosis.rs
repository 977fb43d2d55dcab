//! What a run has found out about the cause of its result.

use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::RunVerdict;

/// The released verdict has no field for a diagnosis, so its first checker keeps it as this figure.
const FIGURE: &str = "diagnosis";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Diagnosis {
    /// A node never became ready, and listens on another address than its own.
    WrongAddress,
    /// The history could not be written.
    LostHistory,
    /// The anomaly also occurs with one client and no fault.
    OneClient,
}

impl Diagnosis {
    pub(crate) fn of(verdict: &RunVerdict) -> Option<Self> {
        Self::deserialize(verdict.verdicts.first()?.figures.get(FIGURE)?).ok()
    }

    pub(crate) fn add_to(self, verdict: &mut RunVerdict) {
        if let Some(first) = verdict.verdicts.first_mut() {
            first.figures.insert(FIGURE.into(), json!(self));
        }
    }
}
