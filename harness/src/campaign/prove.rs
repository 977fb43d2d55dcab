//! Measures how reliably the checkers find planted bugs and published anomalies, and how often they
//! raise false alarms on the same systems without the bugs (the *controls*).
//!
//! Each trial stops at its first violation, if a streaming checker is available.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;
use tribunal_results::history::journal;
use tribunal_results::run::RunDir;
use tribunal_results::statistics::proof::{
    ControlResult, Detection, MeasuredRate, UnexpectedTrial,
};
use tribunal_results::{Nanos, ResultClass};
use tribunal_targets::Target;

use super::pool::{self, PoolControl, RunOutput, run_tribunal};
use crate::suite::plan::{Plan, PublishedAnomaly};

#[derive(Clone, Debug)]
pub struct ProveOptions {
    /// Each plan with the name or file of its suite.
    pub plans: Vec<(String, Plan)>,
    /// Each plan is tested with the seeds from 1 to this.
    pub seeds: u64,
    /// Whether to stop testing a bug after the first seed that finds it.
    pub until_found: bool,
    /// Whether to test the targets without their bugs, too.
    pub controls: bool,
    pub jobs: usize,
    /// Time limit for finding an anomaly, measured from the start of its run. An anomaly whose last
    /// operation completes later does not count as found.
    pub within: Duration,
    pub out: PathBuf,
}

#[derive(Clone, Debug)]
pub enum ProofOutcome {
    Detection(Detection),
    Control(ControlResult),
}

/// Runs all trials. Calls `on_outcome` once for each bug and each control (a target without its
/// bug), with its result, the number of results so far, and the total number.
pub async fn prove(
    options: &ProveOptions,
    stop: &watch::Receiver<bool>,
    mut on_outcome: impl FnMut(ProofOutcome, usize, usize),
) {
    let subjects = list_subjects(options);
    let total = subjects.len();
    // With `until_found`, a trial runs only if the previous seed missed the bug. So all seeds of a
    // plan run one after the other, as a single job.
    let seeds_per_job = if options.until_found {
        options.seeds
    } else {
        1
    };
    let trials = subjects.iter().enumerate().flat_map(|(index, subject)| {
        (1..=options.seeds)
            .step_by(seeds_per_job as usize)
            .map(move |first| {
                let seeds = first..first + seeds_per_job;
                let trials = seeds.map(|seed| (seed, subject.trial_for_seed(options, seed)));
                let batch = run_until_found(
                    trials.collect(),
                    subject.extra_arguments(),
                    options.within,
                    stop.clone(),
                );
                async move { (index, batch.await) }
            })
    });
    let mut waiting: Vec<Vec<CompletedTrial>> = vec![Vec::new(); total];
    let mut done = 0;
    let on_result = |joined: Result<(usize, Vec<CompletedTrial>), String>| {
        let Ok((index, batch)) = joined else {
            return PoolControl::Begin;
        };
        let Some(subject_trials) = waiting.get_mut(index) else {
            return PoolControl::Begin;
        };
        subject_trials.extend(batch);
        // Trials finish out of order, so a bug or control is reported only when the trials of all
        // its seeds have finished.
        if options.until_found || subject_trials.len() as u64 == options.seeds {
            subject_trials.sort_by_key(|(seed, ..)| *seed);
            done += 1;
            if let Some(subject) = subjects.get(index) {
                on_outcome(
                    summarize_trials(subject, options, subject_trials),
                    done,
                    total,
                );
            }
        }
        PoolControl::Begin
    };
    pool::run(trials, options.jobs, stop, on_result).await;
}

type CompletedTrial = (u64, Trial, TrialOutcome);

/// Runs trials one after the other, until one finds the expected anomaly.
async fn run_until_found(
    trials: Vec<(u64, Trial)>,
    options: Vec<String>,
    within: Duration,
    stop: watch::Receiver<bool>,
) -> Vec<CompletedTrial> {
    let mut completed = Vec::new();
    for (seed, trial) in trials {
        let outcome = trial.run_with_arguments(&options, stop.clone()).await;
        let is_done = outcome.is_found(within) || *stop.borrow();
        completed.push((seed, trial, outcome));
        if is_done {
            break;
        }
    }
    completed
}

/// A plan under test: either with its planted bug, or without it as a control for false alarms.
#[derive(Clone, Debug)]
struct TrialSubject {
    suite: String,
    plan: Plan,
    control: bool,
}

impl TrialSubject {
    /// The command-line arguments of this subject's trials, besides [`Trial::arguments`].
    fn extra_arguments(&self) -> Vec<String> {
        let mode = match self.plan.deterministic.is_some() {
            true => "--deterministic",
            false => "--fail-fast",
        };
        [mode.to_owned()]
            .into_iter()
            .chain(self.binary_argument())
            .collect()
    }

    /// The `--binary` argument for the plan's version of the system, if the plan specifies one.
    fn binary_argument(&self) -> Option<String> {
        let name = &self.plan.target.target;
        let option = self.plan.parts.target(name)?.binary()?;
        let path = self.plan.target.options.get(option)?.as_str()?;
        let new = self
            .plan
            .versions
            .as_ref()
            .map(|versions| format!(",{}", versions.new));
        Some(format!("--binary={name}={path}{}", new.unwrap_or_default()))
    }

    fn trial_for_seed(&self, options: &ProveOptions, seed: u64) -> Trial {
        Trial {
            suite: self.suite.clone(),
            run: self.plan.name.clone(),
            seed,
            without_bug: self.control && self.plan.target.bug.is_some(),
            out: options.out.clone(),
        }
    }
}

/// Whether the plan has a planted bug, or expects the anomaly of a published finding.
pub fn has_something_to_find(plan: &Plan) -> bool {
    plan.target.bug.is_some() || (plan.finding.is_some() && !plan.expect.is_empty())
}

/// Lists all plans that expect an anomaly, followed by their controls.
fn list_subjects(options: &ProveOptions) -> Vec<TrialSubject> {
    let to_subject = |(suite, plan): &(String, Plan), control| TrialSubject {
        suite: suite.clone(),
        plan: plan.clone(),
        control,
    };
    let with_anomaly = options
        .plans
        .iter()
        .filter(|(_, plan)| has_something_to_find(plan));
    let bugs: Vec<TrialSubject> = with_anomaly.map(|plan| to_subject(plan, false)).collect();
    let mut seen = Vec::new();
    let mut controls = Vec::new();
    let can_be_control = |plan: &Plan| plan.target.bug.is_some() || plan.expect.is_empty();
    for named in options
        .plans
        .iter()
        .filter(|(_, plan)| options.controls && can_be_control(plan))
    {
        // Plans that differ only in bug, name, seed and expectations share one control.
        let mut bare = named.1.clone();
        (bare.target.bug, bare.name, bare.seed) = (None, String::new(), 0);
        bare.expect.clear();
        if !seen.contains(&bare) {
            seen.push(bare);
            controls.push(to_subject(named, true));
        }
    }
    bugs.into_iter().chain(controls).collect()
}

/// One run of a suite, with a seed of its own.
#[derive(Clone, Debug)]
pub struct Trial {
    /// A built-in name or a file.
    pub suite: String,
    pub run: String,
    pub seed: u64,
    pub without_bug: bool,
    pub out: PathBuf,
}

/// The outcome of a trial, relative to the anomaly that it expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrialOutcome {
    Found {
        anomaly: String,
        /// When the last operation of the anomaly completed, measured from the start of the run.
        at: Nanos,
        /// Number of operations that had completed when the anomaly did.
        operations: u64,
    },
    Nothing,
    /// The trial found a violation other than the expected one. Holds the verdict's description of
    /// it.
    Other(String),
    /// The run was inconclusive, or had too little evidence.
    Undecided(String),
    /// The run has no verdict, for this reason.
    Broken(String),
}

impl TrialOutcome {
    pub fn is_found(&self, within: Duration) -> bool {
        matches!(self, Self::Found { at, .. } if u128::from(*at) <= within.as_nanos())
    }
}

impl Trial {
    pub fn arguments(&self) -> Vec<String> {
        let mut args = vec!["run".to_owned(), self.suite.clone()];
        args.extend(["--only".into(), self.run.clone()]);
        args.extend(["--seed".into(), self.seed.to_string()]);
        if self.without_bug {
            args.push("--without-bug".into());
        }
        args
    }

    /// Runs until the first violation. When `stop` turns true, the run is asked to end.
    pub async fn run(&self, stop: watch::Receiver<bool>) -> TrialOutcome {
        self.run_with_arguments(&["--fail-fast".to_owned()], stop)
            .await
    }

    async fn run_with_arguments(
        &self,
        options: &[String],
        stop: watch::Receiver<bool>,
    ) -> TrialOutcome {
        let args = self.arguments().into_iter().map(OsString::from);
        let args = args.chain(options.iter().map(OsString::from));
        match run_tribunal(args, &self.out, Some(stop)).await {
            Ok(output) => {
                // Delete the nodes' data only after the expected outcome; otherwise it is needed
                // for debugging.
                if output.verdict.class == ResultClass::Pass {
                    remove_node_data(&output.directory);
                }
                classify_trial(&output)
            }
            Err(reason) => TrialOutcome::Broken(reason),
        }
    }
}

/// Removes the data of the nodes, which can be gigabytes. Output, history and report stay.
fn remove_node_data(directory: &Path) {
    let nodes = std::fs::read_dir(RunDir::at(directory).nodes());
    for node in nodes.into_iter().flatten().flatten() {
        let _kept = std::fs::remove_dir_all(node.path().join("data"));
    }
}

/// Compares a run's verdict with the anomaly that the run expects.
pub(crate) fn classify_trial(output: &RunOutput) -> TrialOutcome {
    let verdict = &output.verdict;
    match (verdict.class, &*verdict.reason) {
        (ResultClass::Pass, "expected-anomaly") => first_expected_anomaly(output),
        (ResultClass::Pass, _) => TrialOutcome::Nothing,
        (ResultClass::Violation, "expected-anomaly-missing") if verdict.headline().is_none() => {
            TrialOutcome::Nothing
        }
        (ResultClass::Violation, _) => TrialOutcome::Other(verdict.claim.clone()),
        (ResultClass::Insufficient | ResultClass::Inconclusive, _) => {
            TrialOutcome::Undecided(verdict.claim.clone())
        }
        (class, _) => TrialOutcome::Broken(format!("{}: {}", class.name(), verdict.claim)),
    }
}

/// Returns the expected anomaly that completed first.
fn first_expected_anomaly(output: &RunOutput) -> TrialOutcome {
    let expected = output
        .verdict
        .anomalies()
        .filter(|a| output.verdict.expected.contains(&a.name));
    let Some(first) = expected.min_by_key(|anomaly| anomaly.span.1) else {
        return TrialOutcome::Broken(format!(
            "the verdict of {} does not list the expected anomaly",
            output.run.plan
        ));
    };
    TrialOutcome::Found {
        anomaly: first.name.clone(),
        at: first.span.1,
        operations: count_completions_until(&output.directory, first.span.1),
    }
}

fn count_completions_until(directory: &Path, time: Nanos) -> u64 {
    let file = RunDir::at(directory).history();
    let Ok(file) = std::fs::File::open(file) else {
        return 0;
    };
    let Ok(journal) = journal::read(BufReader::new(file)) else {
        return 0;
    };
    let ends = journal.history.calls().iter();
    let ends = ends.filter_map(|call| call.completed.as_ref());
    ends.filter(|end| end.time <= time).count() as u64
}

fn summarize_trials(
    subject: &TrialSubject,
    options: &ProveOptions,
    trials: &[(u64, Trial, TrialOutcome)],
) -> ProofOutcome {
    match subject.control {
        true => ProofOutcome::Control(summarize_control(subject, trials)),
        false => ProofOutcome::Detection(summarize_detection(subject, options, trials)),
    }
}

fn summarize_detection(
    subject: &TrialSubject,
    options: &ProveOptions,
    trials: &[(u64, Trial, TrialOutcome)],
) -> Detection {
    let (mut times, mut operations) = (Vec::new(), Vec::new());
    let (mut missed, mut broken) = (Vec::new(), Vec::new());
    let mut anomalies: BTreeMap<String, u64> = BTreeMap::new();
    for (seed, trial, outcome) in trials {
        let miss = |reason: String| describe_unexpected(subject, *seed, trial, reason);
        match outcome {
            TrialOutcome::Found {
                anomaly,
                at,
                operations: ended,
            } if outcome.is_found(options.within) => {
                times.push(*at as f64 / 1e9);
                operations.push(*ended);
                *anomalies.entry(anomaly.clone()).or_default() += 1;
            }
            // Found too late, which counts as a miss.
            TrialOutcome::Found { anomaly, at, .. } => {
                let seconds = *at as f64 / 1e9;
                missed.push(miss(format!(
                    "{anomaly} found too late, after {seconds:.2} s"
                )));
            }
            TrialOutcome::Nothing => missed.push(miss("no checker found a violation".into())),
            TrialOutcome::Other(reason) | TrialOutcome::Undecided(reason) => {
                missed.push(miss(reason.clone()))
            }
            TrialOutcome::Broken(reason) => broken.push(miss(reason.clone())),
        }
    }
    times.sort_by(f64::total_cmp);
    operations.sort_unstable();
    let hits = times.len() as u64;
    let plan = &subject.plan;
    let finding = plan.finding.as_ref();
    let bug = plan.target.bug.clone();
    Detection {
        target: plan.target.target.clone(),
        bug: bug.unwrap_or_else(|| format!("{}/{}", plan.suite, plan.name)),
        finding: finding.map(|finding| describe_finding(finding, plan)),
        source: finding.and_then(|finding| finding.source.clone()),
        run: plan.name.clone(),
        // Trials without a verdict are left out of the detection rate.
        rate: MeasuredRate::of(hits, hits + missed.len() as u64),
        median_s: times.get(times.len() / 2).copied(),
        slowest_s: times.last().copied(),
        median_operations: operations.get(operations.len() / 2).copied(),
        anomalies,
        missed,
        broken,
    }
}

/// Describes a published anomaly, naming the installed version of the system.
fn describe_finding(finding: &PublishedAnomaly, plan: &Plan) -> String {
    let installed = plan
        .with_target(Target::installed)
        .and_then(|version| version.ok()?);
    finding.says_of(&installed.unwrap_or_else(|| plan.target.target.clone()))
}

fn summarize_control(
    subject: &TrialSubject,
    trials: &[(u64, Trial, TrialOutcome)],
) -> ControlResult {
    let (mut false_alarms, mut broken, mut quiet) = (Vec::new(), Vec::new(), 0);
    for (seed, trial, outcome) in trials {
        match outcome {
            TrialOutcome::Nothing => quiet += 1,
            TrialOutcome::Found { anomaly, .. } => {
                false_alarms.push(describe_unexpected(subject, *seed, trial, anomaly.clone()))
            }
            TrialOutcome::Other(claim) => {
                false_alarms.push(describe_unexpected(subject, *seed, trial, claim.clone()))
            }
            TrialOutcome::Undecided(reason) | TrialOutcome::Broken(reason) => {
                broken.push(describe_unexpected(subject, *seed, trial, reason.clone()));
            }
        }
    }
    let alarms = false_alarms.len() as u64;
    ControlResult {
        target: subject.plan.target.target.clone(),
        run: subject.plan.name.clone(),
        alarms: MeasuredRate::of(alarms, alarms + quiet),
        false_alarms,
        broken,
    }
}

/// Describes a trial with an unexpected outcome, including the command that reproduces it.
fn describe_unexpected(
    subject: &TrialSubject,
    seed: u64,
    trial: &Trial,
    reason: String,
) -> UnexpectedTrial {
    let mut arguments: Vec<String> = trial.arguments();
    let is_exact = subject.plan.deterministic.is_some();
    arguments.extend(is_exact.then(|| "--deterministic".into()));
    arguments.extend(subject.binary_argument());
    let arguments = arguments
        .iter()
        .map(|argument| tribunal_results::run::quoted(argument));
    UnexpectedTrial {
        seed,
        why: reason,
        reproduce: format!("tribunal {}", arguments.collect::<Vec<_>>().join(" ")),
    }
}

earlier_names!(campaign::prove);
