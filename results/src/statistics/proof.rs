//! The results of `tribunal prove`: how reliably planted bugs and published findings are detected,
//! and how often correct systems cause false alarms.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use crate::statistics::MeasuredRate;

/// A trial with an unexpected result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnexpectedTrial {
    /// The seed of the trial.
    pub seed: u64,
    /// What happened instead of the expected result.
    pub why: String,
    /// The command that repeats the trial.
    pub reproduce: String,
}

/// The detection of a planted bug or a published finding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Detection {
    /// The name of the target.
    pub target: String,
    /// The planted bug, or the run that shows a published finding.
    pub bug: String,
    /// The name of the run in the suite that is expected to expose the bug.
    pub run: String,
    /// The statement of a published finding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<String>,
    /// Where the finding was published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The fraction of trials that found the bug within the time limit. Trials without a verdict
    /// are not counted.
    pub rate: MeasuredRate,
    /// The median time, in seconds, from the start of a run until all calls of the anomaly had
    /// happened; `None` if the bug was never found.
    pub median_s: Option<f64>,
    /// The longest time, in seconds, from the start of a run until all calls of the anomaly had
    /// happened.
    pub slowest_s: Option<f64>,
    /// The median number of operations that had completed by the time that all calls of the anomaly
    /// had happened.
    pub median_operations: Option<u64>,
    /// For each anomaly name, the number of trials in which that anomaly revealed the bug.
    pub anomalies: BTreeMap<String, u64>,
    /// Trials in which the bug was not found in time.
    pub missed: Vec<UnexpectedTrial>,
    /// Trials without a verdict.
    pub broken: Vec<UnexpectedTrial>,
}

/// The result of a control run: a target without its bug, under the same load and the same faults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ControlResult {
    /// The name of the target.
    pub target: String,
    /// The name of the run in the suite from which this control run is derived.
    pub run: String,
    /// The fraction of trials that reported a violation although no bug was planted.
    pub alarms: MeasuredRate,
    /// The trials with a false alarm.
    pub false_alarms: Vec<UnexpectedTrial>,
    /// Trials that were neither valid nor a violation.
    pub broken: Vec<UnexpectedTrial>,
}

/// The results of all trials.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct ProofReport {
    pub version: String,
    /// When the first trial began, in UTC, as ISO 8601.
    pub started: String,
    /// The suite whose planted bugs were tried.
    pub suite: String,
    /// The number of trials of each bug.
    pub seeds: u64,
    /// A bug must be found within this time, in seconds.
    pub within_s: f64,
    /// The minimum fraction of its trials in which each bug must be found.
    pub at_least: f64,
    pub took_s: f64,
    pub detections: Vec<Detection>,
    pub controls: Vec<ControlResult>,
}

impl ProofReport {
    /// Whether the bug was found in enough trials.
    pub fn is_found(&self, detection: &Detection) -> bool {
        let MeasuredRate { hits, trials, .. } = detection.rate;
        trials > 0 && hits as f64 >= self.at_least * trials as f64
    }

    /// Whether every bug was found in enough trials, without false alarms.
    pub fn holds(&self) -> bool {
        let has_no_alarms = |control: &ControlResult| control.alarms.hits == 0;
        self.detections.iter().all(|d| self.is_found(d)) && self.controls.iter().all(has_no_alarms)
    }

    /// The number of trials without a verdict.
    pub fn broken(&self) -> usize {
        let detections = self.detections.iter().map(|d| d.broken.len());
        let controls = self.controls.iter().map(|c| c.broken.len());
        detections.chain(controls).sum()
    }
}
