//! The verdict on a saved failure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tribunal_results::options::HumanDuration;
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::active_faults::ActiveFaults;
use tribunal_results::{ResultClass, RunVerdict};

use super::engine::RunOutput;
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
    /// For *fixed*, another violation that a trial with longer faults showed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) new_problem: Option<String>,
    /// For *still fails*, says that the failure has become rarer, and that its file has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) new_rate: Option<String>,
    /// The seed in the file.
    #[serde(default)]
    pub(crate) seed: u64,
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
    /// The average time of this many trials; `None` if they took none.
    pub(super) fn mean_time(&self, trials: u64) -> Option<HumanDuration> {
        let millis = self.duration_ms.checked_div(trials)?;
        (millis > 0).then_some(HumanDuration::millis(millis))
    }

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
    /// A verdict without trials.
    pub(crate) fn new(file: PathBuf, seed: u64, status: FixStatus, explanation: String) -> Self {
        Self {
            file,
            status,
            explanation,
            run: None,
            tickets: Vec::new(),
            proof: None,
            new_problem: None,
            new_rate: None,
            seed,
            totals: TrialTotals::default(),
        }
    }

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
            FixStatus::Fixed if self.new_problem.is_some() => ResultClass::Violation,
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

    /// The explanation, with what else the trials have shown.
    pub(crate) fn explain(&self) -> String {
        match (&self.new_problem, &self.new_rate) {
            (Some(problem), _) => format!("but there is a new problem {problem}"),
            (_, Some(rate)) => format!("{}; {rate}", self.explanation),
            (None, None) => self.explanation.clone(),
        }
    }

    pub(crate) fn describe(&self) -> String {
        format!("{}: {}: {}", self.name(), self.label(), self.explain())
    }

    /// The trial that shows the reason; an empty run if there is none.
    pub(crate) fn read_run(&self) -> RunOutput {
        let (run, verdict) = read_run_or_default(self.run.as_ref());
        let directory = self.run.clone().unwrap_or_default();
        RunOutput {
            run,
            verdict,
            directory,
        }
    }

    /// Its test case in JUnit and Markdown.
    pub(crate) fn to_result(&self, suite: &str) -> (RunInfo, RunVerdict) {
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
            seed: self.seed,
            suite: suite.into(),
            workload: "saved failures".into(),
            reproduce: tribunal_results::run::replay_saved_failure(&self.file),
            ..info
        };
        let verdict = RunVerdict {
            class: if self.tickets.is_empty() {
                self.class()
            } else {
                ResultClass::Violation
            },
            reason: self.label().into(),
            claim: format!("{}: {}", self.label(), self.explain()),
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
