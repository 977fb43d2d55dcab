//! Measures how reliably the checkers find planted bugs, or published anomalies of a suite; and
//! how often they report something about the same systems without them.
//!
//! Each trial ends at its first violation, if a checker can follow the run.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;
use tribunal_results::proof::{ControlResult, Detection, MeasuredRate, UnexpectedTrial};
use tribunal_results::run::RunDir;
use tribunal_results::{Nanos, ResultClass, journal};
use tribunal_targets::Target;

use super::pool::{self, PoolControl, RunOutput, run_tribunal};
use crate::suite::plan::{Plan, PublishedAnomaly};

#[derive(Clone, Debug)]
pub struct ProveOptions {
    /// Each with the name or file of its suite.
    pub plans: Vec<(String, Plan)>,
    /// Each plan is tested with the seeds from 1 to this.
    pub seeds: u64,
    /// Whether to stop testing a bug after the first seed that finds it.
    pub until_found: bool,
    /// Whether to test the targets without their bugs, too.
    pub controls: bool,
    pub jobs: usize,
    /// An anomaly that is complete later in its run does not count as found.
    pub within: Duration,
    pub out: PathBuf,
}

#[derive(Clone, Debug)]
pub enum ProofOutcome {
    Detection(Detection),
    Control(ControlResult),
}

/// Runs all trials, and reports each bug and control, with how many of how many trials are done.
pub async fn prove(
    ask: &ProveOptions,
    stop: &watch::Receiver<bool>,
    mut tell: impl FnMut(ProofOutcome, usize, usize),
) {
    let subjects = subjects(ask);
    let total = subjects.len();
    // With `until_found` a trial depends on the one before, so all seeds of a plan are one job.
    let at_once = if ask.until_found { ask.seeds } else { 1 };
    let trials = subjects.iter().enumerate().flat_map(|(place, subject)| {
        (1..=ask.seeds).step_by(at_once as usize).map(move |first| {
            let seeds = first..first + at_once;
            let trials = seeds.map(|seed| (seed, subject.trial(ask, seed)));
            let row = try_row(
                trials.collect(),
                subject.options(),
                ask.within,
                stop.clone(),
            );
            async move { (place, row.await) }
        })
    });
    let mut waiting: Vec<Vec<CompletedTrial>> = vec![Vec::new(); total];
    let mut done = 0;
    let told = |joined: Result<(usize, Vec<CompletedTrial>), String>| {
        let Ok((place, row)) = joined else {
            return PoolControl::Begin;
        };
        let Some(of_subject) = waiting.get_mut(place) else {
            return PoolControl::Begin;
        };
        of_subject.extend(row);
        if ask.until_found || of_subject.len() as u64 == ask.seeds {
            of_subject.sort_by_key(|(seed, ..)| *seed);
            done += 1;
            if let Some(subject) = subjects.get(place) {
                tell(count(subject, ask, of_subject), done, total);
            }
        }
        PoolControl::Begin
    };
    pool::run(trials, ask.jobs, stop, told).await;
}

type CompletedTrial = (u64, Trial, TrialOutcome);

/// Runs trials one after the other, until one finds the expected anomaly.
async fn try_row(
    trials: Vec<(u64, Trial)>,
    options: Vec<String>,
    within: Duration,
    stop: watch::Receiver<bool>,
) -> Vec<CompletedTrial> {
    let mut tried = Vec::new();
    for (seed, trial) in trials {
        let came = trial.run_with(&options, stop.clone()).await;
        let over = came.is_found(within) || *stop.borrow();
        tried.push((seed, trial, came));
        if over {
            break;
        }
    }
    tried
}

/// A plan that is tested as it is, or without its bug.
#[derive(Clone, Debug)]
struct TrialSubject {
    suite: String,
    plan: Plan,
    control: bool,
}

impl TrialSubject {
    /// The options of its trials, besides those of a [`Trial`].
    fn options(&self) -> Vec<String> {
        let how = match self.plan.deterministic.is_some() {
            true => "--deterministic",
            false => "--fail-fast",
        };
        [how.to_owned()].into_iter().chain(self.binary()).collect()
    }

    /// The option that selects another version of the system.
    fn binary(&self) -> Option<String> {
        let name = &self.plan.target.target;
        let option = self.plan.parts.target(name)?.binary()?;
        let path = self.plan.target.options.get(option)?.as_str()?;
        let new = self
            .plan
            .versions
            .as_ref()
            .map(|all| format!(",{}", all.new));
        Some(format!("--binary={name}={path}{}", new.unwrap_or_default()))
    }

    fn trial(&self, ask: &ProveOptions, seed: u64) -> Trial {
        Trial {
            suite: self.suite.clone(),
            run: self.plan.name.clone(),
            seed,
            without_bug: self.control && self.plan.target.bug.is_some(),
            out: ask.out.clone(),
        }
    }
}

pub fn has_something_to_find(plan: &Plan) -> bool {
    plan.target.bug.is_some() || (plan.finding.is_some() && !plan.expect.is_empty())
}

/// All plans that expect an anomaly, then the controls: one for plans with the same target.
fn subjects(ask: &ProveOptions) -> Vec<TrialSubject> {
    let of = |(suite, plan): &(String, Plan), control| TrialSubject {
        suite: suite.clone(),
        plan: plan.clone(),
        control,
    };
    let looked_for = ask
        .plans
        .iter()
        .filter(|(_, plan)| has_something_to_find(plan));
    let bugs: Vec<TrialSubject> = looked_for.map(|plan| of(plan, false)).collect();
    let mut seen = Vec::new();
    let mut controls = Vec::new();
    let quiet = |plan: &Plan| plan.target.bug.is_some() || plan.expect.is_empty();
    for named in ask
        .plans
        .iter()
        .filter(|(_, plan)| ask.controls && quiet(plan))
    {
        let mut bare = named.1.clone();
        (bare.target.bug, bare.name, bare.seed) = (None, String::new(), 0);
        bare.expect.clear();
        if !seen.contains(&bare) {
            seen.push(bare);
            controls.push(of(named, true));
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

/// How a trial ended, given what it was expected to find.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrialOutcome {
    Found {
        anomaly: String,
        /// When the anomaly was complete, since the run began.
        at: Nanos,
        /// Operations that had completed by then.
        operations: u64,
    },
    Nothing,
    /// An unexpected violation, with its claim.
    Other(String),
    /// Inconclusive, or too little happened.
    Undecided(String),
    /// There is no verdict, for this reason.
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
        self.run_with(&["--fail-fast".to_owned()], stop).await
    }

    async fn run_with(&self, options: &[String], stop: watch::Receiver<bool>) -> TrialOutcome {
        let args = self.arguments().into_iter().map(OsString::from);
        let args = args.chain(options.iter().map(OsString::from));
        match run_tribunal(args, &self.out, Some(stop)).await {
            Ok(told) => {
                if told.verdict.class == ResultClass::Pass {
                    forget_data(&told.directory);
                }
                trial_outcome(&told)
            }
            Err(why) => TrialOutcome::Broken(why),
        }
    }
}

/// Removes the data of the nodes, which can be gigabytes. Output, history and report stay.
fn forget_data(directory: &Path) {
    let nodes = std::fs::read_dir(RunDir::at(directory).nodes());
    for node in nodes.into_iter().flatten().flatten() {
        let _kept = std::fs::remove_dir_all(node.path().join("data"));
    }
}

pub(crate) fn trial_outcome(told: &RunOutput) -> TrialOutcome {
    let verdict = &told.verdict;
    match (verdict.class, &*verdict.reason) {
        (ResultClass::Pass, "expected-anomaly") => expected_anomaly(told),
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

/// Finds the expected anomaly that was complete first.
fn expected_anomaly(told: &RunOutput) -> TrialOutcome {
    let expected = told
        .verdict
        .anomalies()
        .filter(|a| told.verdict.expected.contains(&a.name));
    let Some(first) = expected.min_by_key(|anomaly| anomaly.span.1) else {
        return TrialOutcome::Broken(format!(
            "the verdict of {} does not name the expected anomaly",
            told.run.plan
        ));
    };
    TrialOutcome::Found {
        anomaly: first.name.clone(),
        at: first.span.1,
        operations: ended_by(&told.directory, first.span.1),
    }
}

fn ended_by(directory: &Path, time: Nanos) -> u64 {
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

fn count(
    subject: &TrialSubject,
    ask: &ProveOptions,
    trials: &[(u64, Trial, TrialOutcome)],
) -> ProofOutcome {
    match subject.control {
        true => ProofOutcome::Control(control(subject, trials)),
        false => ProofOutcome::Detection(detection(subject, ask, trials)),
    }
}

fn detection(
    subject: &TrialSubject,
    ask: &ProveOptions,
    trials: &[(u64, Trial, TrialOutcome)],
) -> Detection {
    let (mut times, mut operations) = (Vec::new(), Vec::new());
    let (mut missed, mut broken) = (Vec::new(), Vec::new());
    let mut anomalies: BTreeMap<String, u64> = BTreeMap::new();
    for (seed, trial, came) in trials {
        let miss = |why: String| miss(subject, *seed, trial, why);
        match came {
            TrialOutcome::Found {
                anomaly,
                at,
                operations: ended,
            } if came.is_found(ask.within) => {
                times.push(*at as f64 / 1e9);
                operations.push(*ended);
                *anomalies.entry(anomaly.clone()).or_default() += 1;
            }
            TrialOutcome::Found { anomaly, at, .. } => {
                let seconds = *at as f64 / 1e9;
                missed.push(miss(format!("{anomaly} only after {seconds:.2} s")));
            }
            TrialOutcome::Nothing => missed.push(miss("no checker found a violation".into())),
            TrialOutcome::Other(why) | TrialOutcome::Undecided(why) => {
                missed.push(miss(why.clone()))
            }
            TrialOutcome::Broken(why) => broken.push(miss(why.clone())),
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
        finding: finding.map(|finding| report_sentence(finding, plan)),
        source: finding.and_then(|finding| finding.source.clone()),
        run: plan.name.clone(),
        rate: MeasuredRate::of(hits, hits + missed.len() as u64),
        median_s: times.get(times.len() / 2).copied(),
        slowest_s: times.last().copied(),
        median_operations: operations.get(operations.len() / 2).copied(),
        anomalies,
        missed,
        broken,
    }
}

/// The sentence of a report, with the installed version.
fn report_sentence(finding: &PublishedAnomaly, plan: &Plan) -> String {
    let installed = plan.ask(Target::installed).and_then(|found| found.ok()?);
    finding.says_of(&installed.unwrap_or_else(|| plan.target.target.clone()))
}

fn control(subject: &TrialSubject, trials: &[(u64, Trial, TrialOutcome)]) -> ControlResult {
    let (mut false_alarms, mut broken, mut quiet) = (Vec::new(), Vec::new(), 0);
    for (seed, trial, came) in trials {
        match came {
            TrialOutcome::Nothing => quiet += 1,
            TrialOutcome::Found { anomaly, .. } => {
                false_alarms.push(miss(subject, *seed, trial, anomaly.clone()))
            }
            TrialOutcome::Other(claim) => {
                false_alarms.push(miss(subject, *seed, trial, claim.clone()))
            }
            TrialOutcome::Undecided(why) | TrialOutcome::Broken(why) => {
                broken.push(miss(subject, *seed, trial, why.clone()));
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

fn miss(subject: &TrialSubject, seed: u64, trial: &Trial, why: String) -> UnexpectedTrial {
    let mut words: Vec<String> = trial.arguments();
    let is_exact = subject.plan.deterministic.is_some();
    words.extend(is_exact.then(|| "--deterministic".into()));
    words.extend(subject.binary());
    let words = words.iter().map(|word| tribunal_results::run::quoted(word));
    UnexpectedTrial {
        seed,
        why,
        reproduce: format!("tribunal {}", words.collect::<Vec<_>>().join(" ")),
    }
}

earlier_names!(campaign::prove);
