//! The verdict on a saved failure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::active_faults::ActiveFaults;
use tribunal_results::{ResultClass, RunVerdict};

use crate::program::paths::relative_to_cwd;
use crate::record;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FixStatus {
    StillFails,
    FailsDifferently,
    Fixed,
    Undecided,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub(crate) struct FixVerdict {
    pub(crate) file: PathBuf,
    pub(crate) status: FixStatus,
    pub(crate) explanation: String,
    /// The directory of a trial that shows the reason.
    pub(crate) run: Option<PathBuf>,
    /// The known issues that excuse the failure.
    pub(crate) tickets: Vec<String>,
    /// For *fixed*, the parts of the explanation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proof: Option<FixProof>,
    #[serde(default)]
    pub(crate) totals: TrialTotals,
}

/// The work of all trials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub(crate) struct TrialTotals {
    duration_ms: u64,
    /// The operations with each outcome.
    ok: u64,
    fail: u64,
    info: u64,
    /// How often each fault took effect.
    faults: BTreeMap<String, u64>,
}

impl TrialTotals {
    pub(super) fn add(&mut self, info: &RunInfo, RunVerdict { evidence, .. }: &RunVerdict) {
        self.duration_ms += info.phases.iter().map(|it| it.1 as u64).sum::<u64>();
        self.ok += evidence.total.ok;
        self.fail += evidence.total.fail;
        self.info += evidence.total.info;
        for (fault, count) in &evidence.faults_bitten {
            *self.faults.entry(fault.clone()).or_default() += count;
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub(crate) struct FixProof {
    /// What the trials showed.
    pub(crate) trials: String,
    /// Why they suffice.
    pub(crate) confidence: String,
    /// What they do not show.
    pub(crate) limits: Vec<String>,
}

impl FixProof {
    pub(crate) fn describe(&self) -> String {
        format!(
            "{}; {}; {}",
            self.trials,
            self.confidence,
            self.limits.join("; ")
        )
    }
}

impl FixVerdict {
    pub(crate) const fn label(&self) -> &'static str {
        match self.status {
            FixStatus::StillFails => "still fails",
            FixStatus::FailsDifferently => "fails differently",
            FixStatus::Fixed => "fixed",
            FixStatus::Undecided => "undecided",
        }
    }

    /// What it contributes to the exit code.
    pub(crate) const fn class(&self) -> ResultClass {
        match self.status {
            FixStatus::Undecided => ResultClass::Insufficient,
            FixStatus::StillFails | FixStatus::FailsDifferently if self.tickets.is_empty() => {
                ResultClass::Violation
            }
            _ => ResultClass::Pass,
        }
    }

    pub(crate) fn name(&self) -> String {
        self.file
            .file_name()
            .unwrap_or_default()
            .display()
            .to_string()
    }

    pub(crate) fn describe(&self) -> String {
        format!("{}: {}: {}", self.name(), self.label(), self.explanation)
    }

    /// Its test case in JUnit and Markdown.
    pub(crate) fn to_result(&self, suite: &str) -> (RunInfo, RunVerdict) {
        let file = tribunal_results::run::quoted(&self.file.display().to_string());
        let (info, mut verdict) = read_run_or_default(self.run.as_ref());
        let (totals, counts) = (&self.totals, &mut verdict.evidence.total);
        (counts.ok, counts.fail, counts.info) = (totals.ok, totals.fail, totals.info);
        verdict.evidence.faults_bitten = totals.faults.clone();
        let active = ActiveFaults::of(&verdict).into_names();
        let faults = BTreeSet::from_iter(totals.faults.keys().cloned().chain(active));
        let info = RunInfo {
            faults: Vec::from_iter(faults),
            phases: vec![("trials".into(), totals.duration_ms as f64)],
            plan: self.name(),
            suite: suite.into(),
            workload: "saved failures".into(),
            reproduce: format!("tribunal replay {file}"),
            ..info
        };
        let verdict = RunVerdict {
            class: if self.tickets.is_empty() {
                self.class()
            } else {
                ResultClass::Violation
            },
            reason: self.label().into(),
            claim: format!("{}: {}", self.label(), self.explanation),
            known: self.tickets.clone(),
            ..verdict
        };
        (info, verdict)
    }
}

/// The seed, faults and evidence of the run behind a test case, if that run still exists.
pub(super) fn read_run_or_default(directory: Option<&PathBuf>) -> (RunInfo, RunVerdict) {
    let read = directory.and_then(|it| record::read(&RunDir::at(it)).ok());
    let (mut info, verdict) = read.unwrap_or_default();
    info.directory =
        directory.map_or_else(String::new, |it| relative_to_cwd(it).display().to_string());
    (info, verdict)
}
