//! The verdict on a saved failure.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tribunal_results::run::{RunDir, RunInfo};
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
        let (info, verdict) = read_run_or_default(self.run.as_ref());
        let info = RunInfo {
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
