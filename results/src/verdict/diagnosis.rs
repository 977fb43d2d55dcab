//! What a run has found out about the cause of its result.

use serde::{Deserialize, Serialize};

use super::RunVerdict;

/// The cause of a run's result.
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
    /// The diagnosis of a run, if it has one.
    pub fn of(run: &RunVerdict) -> Option<Self> {
        run.verdicts.first()?.diagnosis
    }

    /// Records the diagnosis in the first verdict of a run, where `verdict.json` has it.
    pub fn add_to(self, run: &mut RunVerdict) {
        if let Some(first) = run.verdicts.first_mut() {
            first.diagnosis = Some(self);
        }
    }
}
