//! One trial: what is run and with which seed, how it ended, and how that counts.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::watch;
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::statistics::MeasuredRate;
use tribunal_results::{Anomaly, Nanos, ResultClass, RunVerdict};

use crate::program::temporary::{PRIVATE, TemporaryName, TemporaryPath};
use crate::run::{RunOutcome, directory};
use crate::suite::plan::Plan;
use crate::suite::seed;

/// The error of a run that got SIGTERM before it had installed its signal handler.
pub(super) const NOT_BEGUN: &str = "the run was stopped during startup";

/// The arguments of one `tribunal run`.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrialRequest {
    /// If present, it is written to a temporary suite, which becomes the first argument.
    pub(crate) plan: Option<Plan>,
    pub(crate) arguments: Vec<OsString>,
    /// Whether the run's directory is deleted when the policy has seen it.
    pub(crate) is_disposable: bool,
    /// The file in which the run keeps its current warning, which the engine shows.
    pub(crate) warning_file: Option<Arc<TemporaryPath>>,
}

impl TrialRequest {
    /// The trial of a plan with this number, from 0.
    pub(crate) fn of_plan(plan: &Plan, number: u64) -> Self {
        let seed = trial_seed(plan, number);
        Self {
            plan: Some(Plan {
                seed,
                ..plan.clone()
            }),
            ..Self::default()
        }
    }

    /// `suite` is a file, or a built-in name.
    pub(crate) fn of_suite(suite: impl AsRef<Path>) -> Self {
        Self::default().with([suite.as_ref()])
    }

    pub(crate) fn with(mut self, arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        self.arguments.extend(arguments.into_iter().map(Into::into));
        self
    }

    /// Shows the run's warnings while it runs. Their file is in this folder.
    pub(crate) fn showing_warnings(mut self, folder: &Path) -> std::io::Result<Self> {
        let (_, file) = TemporaryPath::create_file(folder, TemporaryName::HIDDEN, PRIVATE)?;
        self = self.with(["--warning-file".as_ref(), file.as_os_str()]);
        self.warning_file = Some(file.into());
        Ok(self)
    }

    pub(crate) fn disposable(self) -> Self {
        Self {
            is_disposable: true,
            ..self
        }
    }
}

/// The seed of a plan's trial with this number. Trials of a schedule repeat the same choices, and differ
/// in their timing. Deterministic trials would be identical, and random faults should be drawn anew.
pub(crate) fn trial_seed(plan: &Plan, number: u64) -> u64 {
    let varies = plan.deterministic.is_some() || !plan.nemesis.faults.is_empty();
    plan.seed.wrapping_add(u64::from(varies) * number)
}

/// The seed of a suite's run in this round. The first equals that of a plain `tribunal run`, and the
/// others have 32 bits, so that they are short enough to type.
pub(crate) fn round_seed(plan: &Plan, round: u64) -> u64 {
    match round {
        0 => plan.seed,
        _ => seed::stream(plan.seed, &format!("round {round}")) >> 32,
    }
}

/// The output of `tribunal run --format json` for one run.
#[derive(Clone, Debug, Deserialize)]
pub struct RunOutput {
    pub run: RunInfo,
    pub verdict: RunVerdict,
    pub directory: PathBuf,
}

impl RunOutput {
    pub(crate) fn has_failed_audit(&self) -> bool {
        self.verdict.reason == crate::judge::FAULT_AUDIT
    }

    /// Removes the nodes' data, unless it may explain a violation or why the run could not be done.
    pub(crate) fn remove_needless_data(&self) {
        let class = self.verdict.class;
        if !matches!(class, ResultClass::Violation | ResultClass::HarnessError) {
            crate::record::data::remove_data(&RunDir::at(&self.directory));
        }
    }

    pub(crate) fn remove(&self) {
        // A directory that remains does no harm.
        let _ignored = std::fs::remove_dir_all(&self.directory);
        let suite = self.directory.parent();
        suite.into_iter().for_each(directory::repair_latest_link);
    }
}

impl From<RunOutput> for RunOutcome {
    fn from(output: RunOutput) -> Self {
        Self {
            dir: RunDir::at(output.directory),
            info: output.run,
            verdict: output.verdict,
            frozen: false,
        }
    }
}

/// A run, or the reason why there is none.
pub(crate) type TrialResult = Result<RunOutput, String>;
/// A result, and the temporary folder that belongs to it.
pub(crate) type Execution = (TrialResult, Option<TemporaryPath>);

pub(crate) trait TrialExecutor {
    /// A total that grows whenever the trials are suspended, as by Ctrl-Z.
    fn time_suspended(&self) -> Duration;

    /// How many threads of the trials run or wait for a processor right now, for each processor.
    fn measure_load(&self) -> usize;

    /// The trial ends early when `stop` turns true, and is killed when the future is dropped.
    fn execute(
        &self,
        request: TrialRequest,
        stop: watch::Receiver<bool>,
    ) -> Pin<Box<dyn Future<Output = Execution> + Send>>;
}

pub(crate) fn class_of(result: &TrialResult) -> ResultClass {
    match result {
        Ok(output) => output.verdict.class,
        Err(reason) if reason == NOT_BEGUN => ResultClass::Interrupted,
        Err(_) => ResultClass::HarnessError,
    }
}

/// How a trial ended, relative to the anomaly that is sought.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TrialOutcome {
    /// With the anomaly's name, and its end since the start of the run.
    Found(String, Nanos),
    /// Another violation, with its claim.
    Other(String),
    Nothing,
    /// The run was judged, but has neither an anomaly nor a pass.
    Undecided(String),
    /// The run was not judged, for this reason.
    Broken(String),
}

impl TrialOutcome {
    pub(crate) fn of(result: &TrialResult, find: impl Fn(&RunVerdict) -> Option<&Anomaly>) -> Self {
        let verdict = match result {
            Ok(run) => &run.verdict,
            Err(reason) => return Self::Broken(reason.clone()),
        };
        let claim = verdict.claim.clone();
        // The class of a run with `expect` says whether the anomaly occurred, not whether there was none.
        match (find(verdict), verdict.class) {
            (Some(anomaly), _) => Self::Found(anomaly.name.clone(), anomaly.span.1),
            (_, ResultClass::Pass) => Self::Nothing,
            (_, ResultClass::Violation)
                if verdict.reason == "expected-anomaly-missing" && verdict.headline().is_none() =>
            {
                Self::Nothing
            }
            (_, ResultClass::Violation) => Self::Other(claim),
            (_, class @ (ResultClass::HarnessError | ResultClass::Interrupted)) => {
                Self::Broken(format!("{}: {claim}", class.name()))
            }
            _ => Self::Undecided(claim),
        }
    }

    /// Seeks the earliest anomaly that the run expects, unless it also has unexpected ones.
    pub(crate) fn of_expectation(result: &TrialResult) -> Self {
        Self::of(result, |verdict| {
            let anomalies = verdict.anomalies();
            let expected = anomalies.filter(|it| verdict.expected.contains(&it.name));
            let first = expected.min_by_key(|anomaly| anomaly.span.1);
            first.filter(|_| verdict.class == ResultClass::Pass)
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, schemars::JsonSchema)]
pub(crate) struct TrialTally {
    pub(crate) found: u64,
    pub(crate) other: u64,
    pub(crate) passed: u64,
    /// These say nothing about the anomaly, so they are in no rate.
    pub(crate) undecided: u64,
    /// Why the last of them has no verdict.
    pub(crate) doubt: Option<String>,
}

impl TrialTally {
    pub(crate) fn add(&mut self, outcome: &TrialOutcome) {
        *match outcome {
            TrialOutcome::Found(..) => &mut self.found,
            TrialOutcome::Other(_) => &mut self.other,
            TrialOutcome::Nothing => &mut self.passed,
            TrialOutcome::Undecided(reason) | TrialOutcome::Broken(reason) => {
                self.doubt = Some(reason.clone());
                &mut self.undecided
            }
        } += 1;
    }

    pub(crate) const fn total(&self) -> u64 {
        self.found + self.other + self.passed + self.undecided
    }

    pub(crate) fn rate(&self) -> MeasuredRate {
        MeasuredRate::of(self.found, self.total() - self.undecided)
    }
}
