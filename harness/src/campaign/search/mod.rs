//! Searches for a failing run: each run learns from the earlier ones.
//!
//! Its progress is measured in *behaviours*: how operations ended, how the
//! leader changed, what nodes logged, and which assertions held.
//! The `planner` draws a scenario for each run.
//! The `summary` decides the result, and the `report` shows it, with the counts of the `tally`.

mod assertions;
mod baseline;
mod behaviour;
mod corpus;
mod jobs;
mod learn;
mod planner;
mod points;
mod report;
mod summary;
mod tally;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use tempfile::NamedTempFile;
use tokio::sync::watch;
use tribunal_results::run::RunDir;

use self::planner::{Planner, fault_name};
use self::tally::SearchTally;
use super::known::tickets_alone;
use super::pool::{self, PoolControl, RunOutput, run_tribunal};
use super::prove::{TrialOutcome, classify_trial};
use super::shrink;
use crate::program::clock::RunClock;
use crate::run::directory;
use crate::suite::known::KnownIssue;
use crate::suite::plan::Plan;
use crate::suite::{PlanOrigin, seed};

pub use self::behaviour::BehaviourCoverage;
pub(crate) use self::corpus::{CorpusCounts, SearchCorpus};
pub(crate) use self::planner::{Load, Scenario};
pub(crate) use self::points::remove_coverage_options;
pub(crate) use self::report::SearchReport;
pub(crate) use self::summary::{SearchShard, SearchSummary};

/// The subdirectory of the output directory that holds the suites of the current runs.
const FOLDER: &str = "searches";
/// After this many runs in a row without a verdict, the search fails.
const CONSECUTIVE_ERRORS_MAX: u64 = 3;

#[derive(Clone, Debug)]
pub struct SearchOptions {
    /// The plans, which are run in turn.
    pub plans: Vec<Plan>,
    /// The origin of each plan, in the same order.
    pub(crate) origins: Vec<PlanOrigin>,
    /// Time limit of the search. No run starts after it has elapsed.
    pub lasts: Duration,
    pub jobs: usize,
    /// Whether more runs are started while processors are idle.
    pub(crate) adapts_jobs: bool,
    /// Whether a run ends at its first anomaly, which would hide later ones.
    pub(crate) fails_fast: bool,
    pub seed: u64,
    /// Known issues. A violation that matches one of them does not end the search.
    pub known: Vec<KnownIssue>,
    pub out: PathBuf,
}

#[derive(Debug)]
struct SearchCandidate {
    plan: Plan,
    /// The index of the suite's plan that it varies.
    plan_index: usize,
    description: String,
    /// The temporary suite file of this run. It is deleted when this value is dropped, unless the
    /// run failed.
    file: NamedTempFile,
}

#[derive(Clone, Debug)]
pub struct SearchTrial {
    pub name: String,
    pub seed: u64,
    /// A description of how the run's faults were chosen.
    pub faults: String,
    /// Whether the suite has faults, but this run has none. Its pass alone then proves too little.
    pub(crate) omits_faults: bool,
    /// The name of the run's only fault, if the suite itself lists it.
    pub(crate) listed_fault: Option<String>,
    pub came: TrialOutcome,
    /// Behaviours that no earlier run showed.
    pub new: Vec<String>,
    /// The output of the run; `None` if it has no verdict.
    pub told: Option<RunOutput>,
}

impl SearchTrial {
    pub const fn is_found(&self) -> bool {
        matches!(
            self.came,
            TrialOutcome::Found { .. } | TrialOutcome::Other(_)
        )
    }
}

/// What follows from a trial.
#[derive(Default)]
pub(crate) struct TrialResponse {
    /// Whether the other runs are asked to stop.
    pub(crate) should_pause: bool,
    /// Whether its failure is known from enough runs, so that this one is deleted.
    pub(crate) is_redundant: bool,
    pub(crate) avoided_faults: Vec<String>,
}

pub(crate) struct SearchState<'a> {
    clock: RunClock,
    tally: SearchTally,
    options: &'a SearchOptions,
    folder: PathBuf,
    /// Directories that contain runs.
    run_parents: BTreeSet<PathBuf>,
    started: usize,
    /// One for each plan.
    planners: Vec<Planner<'a>>,
    coverage: BehaviourCoverage,
    consecutive_errors: u64,
    corpus: Option<&'a mut SearchCorpus>,
}

impl SearchOptions {
    /// Marks the known issues of a run. The search goes on after them, to find new ones.
    fn classify(&self, output: &mut Result<RunOutput, String>) -> TrialOutcome {
        let output = match output {
            Ok(output) => output,
            Err(reason) => return TrialOutcome::Broken(reason.clone()),
        };
        output.verdict.known = tickets_alone(&self.known, &output.run, &output.verdict);
        if output.verdict.known.is_empty() {
            classify_trial(output)
        } else {
            TrialOutcome::Nothing
        }
    }
}

impl SearchState<'_> {
    fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.clock.now())
    }

    pub(crate) fn is_out_of_time(&self) -> bool {
        self.elapsed() >= self.options.lasts || self.planners.is_empty()
    }

    /// Searches until the time is up, `stop` turns true or `on_trial` asks for a pause. Fails if too many
    /// runs in a row have no verdict.
    pub(crate) async fn run(
        &mut self,
        stop: &watch::Receiver<bool>,
        mut on_trial: impl FnMut(&SearchTrial, &BehaviourCoverage) -> TrialResponse,
    ) -> anyhow::Result<()> {
        let (options, search) = (self.options, RefCell::new(self));
        let mut failed = None;
        let setup_error = RefCell::new(None);
        let (end, ending) = watch::channel(false);
        // The pool pulls a candidate only when a slot is free, so each one benefits from all results
        // so far.
        let runs = std::iter::from_fn(|| {
            let time_left = options.lasts.checked_sub(search.borrow().elapsed())?;
            let next = search.borrow_mut().next_candidate(time_left);
            let next = next.map_err(|e| *setup_error.borrow_mut() = Some(e)).ok()?;
            next.map(|next| {
                run_candidate(
                    next,
                    (options.out.clone(), options.fails_fast),
                    ending.clone(),
                )
            })
        });
        let on_result = |result: Result<(SearchCandidate, Result<RunOutput, String>), String>| {
            // An error here means that the run's task panicked. The panic message has already been
            // printed.
            let Ok((candidate, output)) = result else {
                failed = Some(anyhow!("the task of a run panicked"));
                return PoolControl::End;
            };
            let is_complete =
                |run: &RunOutput| !matches!(classify_trial(run), TrialOutcome::Broken(_));
            let mut search = search.borrow_mut();
            search.run_parents.extend(
                output
                    .iter()
                    .filter_map(|run| run.directory.parent().map(Path::to_owned)),
            );
            if *ending.borrow() && !output.as_ref().is_ok_and(is_complete) {
                // The search itself interrupted this run, so discard it.
                let _removed = output.map(|run| std::fs::remove_dir_all(run.directory));
                return PoolControl::Finish;
            }
            let trial = search.process_run_result(&candidate, output);
            let response = on_trial(&trial, &search.coverage);
            search.apply_response(&response, &trial, candidate);
            if let (TrialOutcome::Broken(reason), CONSECUTIVE_ERRORS_MAX..) =
                (&trial.came, search.consecutive_errors)
            {
                let last = format!(
                    "{CONSECUTIVE_ERRORS_MAX} runs in a row had no verdict; last error: {reason}"
                );
                failed = Some(anyhow!(last));
            }
            if failed.is_some() || response.should_pause {
                end.send_replace(true);
            }
            PoolControl::Begin
        };
        let jobs = watch::Sender::new(options.jobs);
        tokio::select! {
            () = pool::run_with_changing_jobs(runs, jobs.subscribe(), &ending, on_result) => {}
            () = jobs::adapt_jobs(&jobs), if options.adapts_jobs => {}
            () = pool::pass_on(stop.clone(), &end) => {}
        }
        failed.or(setup_error.into_inner()).map_or(Ok(()), Err)
    }

    fn apply_response(
        &mut self,
        response: &TrialResponse,
        trial: &SearchTrial,
        candidate: SearchCandidate,
    ) {
        self.planners[candidate.plan_index].avoid(&response.avoided_faults, trial.seed);
        if response.is_redundant {
            let _removed = trial
                .told
                .as_ref()
                .map(|run| std::fs::remove_dir_all(&run.directory));
        } else if trial.is_found() {
            // Keep the suite of a failing run, so that it can be repeated.
            let _path = candidate.file.keep();
        }
    }

    pub(crate) fn finish(self) -> (BehaviourCoverage, SearchTally) {
        // `remove_dir` only removes an empty folder, so the suite file of a failed run is kept.
        let _stays = std::fs::remove_dir(&self.folder);
        self.run_parents
            .iter()
            .for_each(|parent| directory::repair_latest_link(parent));
        (self.coverage, self.tally)
    }
}

fn has_faults(plan: &Plan) -> bool {
    plan.nemesis.kinds().next().is_some()
}

fn find_only_listed_fault(plan: &Plan) -> Option<String> {
    let (faults, name) = (
        &plan.nemesis.faults,
        fault_name(plan.nemesis.faults.first()?),
    );
    let is_alone = faults
        .iter()
        .all(|fault| !fault.is_from_auto() && fault_name(fault) == name);
    (is_alone && plan.nemesis.schedule.is_empty()).then(|| name.to_owned())
}

async fn run_candidate(
    candidate: SearchCandidate,
    (out, fails_fast): (PathBuf, bool),
    stop: watch::Receiver<bool>,
) -> (SearchCandidate, Result<RunOutput, String>) {
    let file = candidate.file.path();
    if let Err(e) = shrink::write(file, &candidate.plan) {
        return (candidate, Err(format!("{e:#}")));
    }
    let mut args: Vec<OsString> = vec!["run".into(), file.into()];
    args.extend(fails_fast.then(|| "--fail-fast".into()));
    let output = run_tribunal(args, &out, Some(stop)).await;
    (candidate, output)
}

impl<'a> SearchState<'a> {
    /// Starts the clock. The search begins with the runs in `corpus`, and adds to them.
    pub(crate) fn new(
        options: &'a SearchOptions,
        corpus: Option<&'a mut SearchCorpus>,
    ) -> anyhow::Result<Self> {
        let folder = options.out.join(FOLDER);
        std::fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        let plans = options.plans.iter().zip(&options.origins);
        let mut state = Self {
            planners: plans
                .map(|(plan, origin)| {
                    Planner::new(plan, origin, seed::stream(options.seed, &plan.name))
                })
                .collect(),
            options,
            folder,
            run_parents: BTreeSet::new(),
            started: 0,
            clock: RunClock::start(),
            tally: SearchTally::default(),
            coverage: BehaviourCoverage::default(),
            consecutive_errors: 0,
            corpus,
        };
        state.read_corpus()?;
        Ok(state)
    }

    /// The next run; `None` if there are no plans.
    fn next_candidate(&mut self, time_left: Duration) -> anyhow::Result<Option<SearchCandidate>> {
        self.read_corpus()?;
        let plan_index = self.started % self.options.plans.len().max(1);
        let Some(planner) = self.planners.get_mut(plan_index) else {
            return Ok(None);
        };
        self.started += 1;
        let (plan, description) = planner.next_run(&self.coverage, time_left);
        let file = tempfile::Builder::new()
            .prefix(&format!("{}-", plan.seed))
            .suffix(".yaml")
            .tempfile_in(&self.folder)
            .with_context(|| format!("cannot write to {}", self.folder.display()))?;
        Ok(Some(SearchCandidate {
            plan,
            plan_index,
            description,
            file,
        }))
    }

    /// Updates the coverage with a finished run, removes its directory if it passed, and returns
    /// its summary.
    fn process_run_result(
        &mut self,
        candidate: &SearchCandidate,
        mut output: Result<RunOutput, String>,
    ) -> SearchTrial {
        let (plan, plan_index) = (&candidate.plan, candidate.plan_index);
        let mut trial = SearchTrial {
            name: plan.name.clone(),
            seed: plan.seed,
            faults: candidate.description.clone(),
            omits_faults: !has_faults(plan) && has_faults(&self.options.plans[plan_index]),
            listed_fault: find_only_listed_fault(plan),
            came: self.options.classify(&mut output),
            new: Vec::new(),
            told: output.ok(),
        };
        if let Some(output) = &mut trial.told {
            self.planners[plan_index].record_verdict(plan, &output.verdict);
            self.planners[plan_index].record_files(plan, &RunDir::at(&output.directory));
            match self.record_behaviours(&output.directory, plan, plan_index) {
                Ok(new) => trial.new = new,
                // Only warn: the run's verdict is valid even if its behaviours cannot be read.
                Err(e) => tracing::warn!(
                    "cannot read the behaviours of run {}: {e:#}",
                    output.directory.display()
                ),
            }
        }
        self.consecutive_errors = match trial.came {
            TrialOutcome::Broken(_) => self.consecutive_errors + 1,
            _ => 0,
        };
        // A directory that cannot be removed is no reason to stop.
        if let (TrialOutcome::Nothing, Some(output)) = (&trial.came, &trial.told) {
            let repeats = &mut self.coverage.repeats;
            let _kept = repeats.remove_unless_unusual(&output.directory);
        }
        trial
    }
}
