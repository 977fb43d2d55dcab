//! Searches for a failing run: each run learns from the earlier ones.
//!
//! Its progress is measured in *behaviours*: how operations ended, how the
//! leader changed, what nodes logged, and which assertions held.
//! The `planner` draws a scenario for each run, often near one of the `timeouts` that earlier runs have shown.
//! The `session` saves and shrinks what is found. The `summary` decides the result, and the `report` shows it, with the counts of the `tally`,
//! the `run_list`, the `plan_gaps` and the `survival` of faults. `json`, `cases` and `shard_file` are its forms for programs.

mod assertions;
mod baseline;
mod behaviour;
mod cases;
mod corpus;
mod json;
#[cfg(test)]
mod known_issue_tests;
#[cfg(test)]
mod lateness_tests;
mod learn;
mod plan_gaps;
mod planner;
mod points;
mod report;
mod run_list;
mod session;
mod settings;
mod shard_file;
mod summary;
mod survival;
mod tally;
mod timeouts;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use tribunal_results::run::RunDir;

use self::planner::{PlannedRun, Planner};
use self::tally::SearchTally;
use super::engine::{
    Flow, LATENESS_MAX, RunOutput, TrialOutcome, TrialPolicy, TrialRequest, TrialResult, write_plan,
};
use crate::campaign::scenario::Scenario;
use crate::program::secrets::mask_secrets;
use crate::program::suspension::ActiveClock;
use crate::program::temporary::{PRIVATE, TemporaryName, TemporaryPath};
use crate::record::logs::UsualPatterns;
use crate::suite::plan::Plan;
use crate::suite::seed;

pub(crate) use self::behaviour::BehaviourCoverage;
pub(crate) use self::corpus::{CorpusCounts, SearchCorpus};
pub(crate) use self::json::SearchJson;
pub(crate) use self::report::{GapSections, SearchReport};
pub(crate) use self::session::{Ending, SearchEvent, SearchSession};
pub(crate) use self::shard_file::SearchShard;
pub(crate) use self::summary::SearchSummary;

/// The subdirectory of the output directory that holds the reports of all searches, and the suites of their runs.
pub(super) const FOLDER: &str = "searches";
/// After this many runs in a row without a verdict, the search fails.
const CONSECUTIVE_ERRORS_MAX: u64 = 3;

#[derive(Clone, Debug)]
pub(crate) struct SearchOptions {
    /// The plans, which are run in turn.
    pub plans: Vec<Plan>,
    /// No run starts after this time has elapsed.
    pub time_limit: Duration,
    /// Whether the search goes on after a failure. Runs then do not end at their first anomaly.
    pub(crate) keeps_going: bool,
    /// Whether failures are shrunk and saved.
    pub(crate) shrinks: bool,
    /// The number of parallel trials that the user has asked for.
    pub(crate) jobs: Option<std::num::NonZeroUsize>,
    pub seed: u64,
    pub out: PathBuf,
}

struct SearchCandidate {
    plan: Plan,
    /// The index of the suite's plan that it varies.
    plan_index: usize,
    kind: &'static str,
    description: String,
    /// The suite of this run. It is kept only if the run fails.
    file: TemporaryPath,
}

#[derive(Clone, Debug)]
pub(crate) struct SearchTrial {
    pub(crate) name: String,
    pub(crate) seed: u64,
    /// A description of how the run's faults were chosen.
    pub(crate) faults: String,
    /// The values of `vary` that are not the first ones.
    settings: serde_json::Map<String, serde_json::Value>,
    /// Whether the suite has faults, but this run has none. Its pass alone then proves too little.
    omits_faults: bool,
    /// The name of the run's only fault, if the suite itself lists it.
    listed_fault: Option<String>,
    /// Whether each of its faults had to take effect, as in a run of the unchanged suite without a known issue.
    has_fault_minimum: bool,
    pub(crate) outcome: TrialOutcome,
    /// Behaviours that no earlier run showed.
    pub(crate) new: Vec<String>,
    pub(crate) run: Option<RunOutput>,
}

impl SearchTrial {
    fn new(plan: &Plan, faults: String, result: TrialResult) -> Self {
        let is_known = result.iter().any(|run| !run.verdict.known.is_empty());
        Self {
            name: plan.name.clone(),
            seed: plan.seed,
            faults,
            settings: Scenario::of(plan).settings,
            omits_faults: false,
            listed_fault: find_only_listed_fault(plan),
            has_fault_minimum: demands_each_fault(plan) && !is_known,
            // The search goes on after known issues, to find new ones.
            outcome: if is_known {
                TrialOutcome::Nothing
            } else {
                TrialOutcome::of_expectation(&result)
            },
            new: Vec::new(),
            run: result.ok(),
        }
    }

    const fn has_violation(&self) -> bool {
        matches!(
            self.outcome,
            TrialOutcome::Found(..) | TrialOutcome::Other(_)
        )
    }
}

/// What follows from a trial.
#[derive(Default)]
struct TrialResponse {
    /// Whether the other runs are asked to stop.
    should_pause: bool,
    /// Whether its failure is known from enough runs, so that this one is deleted.
    is_redundant: bool,
    /// Whether it has passed, but is kept to show a gap.
    is_example: bool,
    avoided_faults: Vec<String>,
}

struct SearchState<'a> {
    clock: ActiveClock,
    tally: SearchTally,
    options: &'a SearchOptions,
    started: usize,
    turn: usize,
    /// One for each plan.
    planners: Vec<Planner<'a>>,
    coverage: BehaviourCoverage,
    /// The log patterns of each plan's passing runs.
    usual_patterns: Vec<UsualPatterns>,
    consecutive_errors: u64,
    /// Whether a run has shown a known issue. Runs that ended at it would hardly reach their faults.
    has_known_issue: bool,
    /// The indexes of the plans that have had a run which suffices for a pass.
    decided_plans: BTreeSet<usize>,
    /// Whether no further run fits into the time that is left.
    is_out_of_time: bool,
    /// Why the search cannot go on.
    error: Option<anyhow::Error>,
    corpus: Option<&'a mut SearchCorpus>,
}

/// Searches until the callback asks for a pause.
struct SearchPolicy<'a, 'b, F>(&'a mut SearchState<'b>, F);

impl<F: FnMut(&SearchTrial, &BehaviourCoverage) -> TrialResponse> TrialPolicy
    for SearchPolicy<'_, '_, F>
{
    type Tag = SearchCandidate;

    fn next_trial(&mut self, time_left: Duration) -> Option<(Self::Tag, TrialRequest)> {
        let Self(search @ SearchState { error: None, .. }, _) = self else {
            return None;
        };
        let plan_index = search.choose_plan(time_left)?;
        let candidate = search.next_candidate(plan_index, time_left);
        let candidate = candidate.map_err(|error| search.error = Some(error)).ok()?;
        let fail_fast =
            (!search.options.keeps_going && !search.has_known_issue).then_some("--fail-fast");
        let request = TrialRequest::of_suite(&*candidate.file).with(fail_fast);
        let request = request.showing_warnings(&search.options.out.join(FOLDER));
        let request = request.map_err(|error| search.error = Some(error.into()));
        Some((candidate, request.ok()?))
    }

    fn describe(&self, candidate: &Self::Tag) -> Option<String> {
        Some(candidate.description.clone())
    }

    fn name(&self, candidate: &Self::Tag) -> Option<String> {
        let SearchCandidate {
            plan, description, ..
        } = candidate;
        Some(format!("{}, seed {} ({description})", plan.name, plan.seed))
    }

    fn may_run_late(&self, candidate: &Self::Tag) -> bool {
        // The deterministic machine shows no suspicions.
        candidate.plan.deterministic.is_some()
            || !self.0.decided_plans.contains(&candidate.plan_index)
            || self.0.planners[candidate.plan_index].needs_result_of(&candidate.plan)
    }

    fn record_cancelled(&mut self, candidate: Self::Tag, is_late: bool) {
        self.0.tally.stopped_runs += u64::from(is_late);
        self.0.planners[candidate.plan_index].record_changes(&candidate.plan, None);
    }

    /// A run that misses a planted bug has the class of a violation, but has found nothing.
    fn is_failure(result: &TrialResult) -> bool {
        matches!(
            TrialOutcome::of_expectation(result),
            TrialOutcome::Found(..) | TrialOutcome::Other(_)
        )
    }

    /// Learns from a finished run, passes it to the callback, and deletes what is no longer needed of it.
    /// Cancels the other runs if the callback asks for a pause, or the search has failed.
    fn record(&mut self, candidate: Self::Tag, result: TrialResult) -> Flow {
        let Self(search, on_trial) = self;
        let trial = search.learn_from(&candidate, result);
        // If the run has left no history, another must try.
        search.planners[candidate.plan_index].record_changes(&candidate.plan, None);
        if plan_gaps::is_decisive(&trial, search.options) {
            search.decided_plans.insert(candidate.plan_index);
        }
        // The report of a violation names the run's temporary suite file, so that file must stay.
        let kept_suite = trial.has_violation().then(|| candidate.file.keep());
        let response = on_trial(&trial, &search.coverage);
        search.planners[candidate.plan_index].avoid(&response.avoided_faults, trial.seed);
        if response.is_redundant {
            trial.run.iter().for_each(RunOutput::remove);
            let _may_remain = kept_suite.map(std::fs::remove_file);
        } else if trial.outcome == TrialOutcome::Nothing && !response.is_example {
            trial
                .run
                .iter()
                .for_each(|run| search.remove_passed_run(&run.directory));
        }
        if !trial.has_violation() {
            trial.run.iter().for_each(RunOutput::remove_needless_data);
        }
        search.count_errors(&trial);
        if search.error.is_some() || response.should_pause {
            Flow::Cancel
        } else {
            Flow::Continue
        }
    }
}

fn has_faults(plan: &Plan) -> bool {
    plan.nemesis.kinds().next().is_some()
}

/// Returns the index of the plan whose turn it is. One without faults skips most of its turns, if another
/// runs the same test with faults.
fn take_turn(plans: &[Plan], turn: &mut usize) -> usize {
    const FAULT_FREE_INTERVAL: usize = 8;
    loop {
        let (round, index) = (*turn / plans.len(), *turn % plans.len());
        *turn += 1;
        let plan = &plans[index];
        let is_same_test =
            |it: &Plan| it.target == plan.target && it.workload.kind() == plan.workload.kind();
        let is_covered =
            !has_faults(plan) && plans.iter().any(|it| has_faults(it) && is_same_test(it));
        if !is_covered || round.is_multiple_of(FAULT_FREE_INTERVAL) {
            return index;
        }
    }
}

fn demands_each_fault(plan: &Plan) -> bool {
    has_faults(plan) && !plan.nemesis.has_auto_faults() && plan.evidence.faults_of_each > 0
}

fn find_only_listed_fault(plan: &Plan) -> Option<String> {
    let (faults, name) = (&plan.nemesis.faults, plan.nemesis.faults.first()?.label());
    let is_alone = faults
        .iter()
        .all(|fault| !fault.is_from_auto() && fault.label() == name);
    (is_alone && plan.nemesis.schedule.is_empty()).then(|| name.to_owned())
}

fn write_suite(out: &Path, plan: &Plan) -> anyhow::Result<TemporaryPath> {
    let (folder, prefix) = (out.join(FOLDER), format!("{}-", plan.seed));
    let name = TemporaryName {
        prefix: &prefix,
        suffix: ".yaml",
    };
    let (_, file) = TemporaryPath::create_file(&folder, name, PRIVATE)
        .with_context(|| format!("cannot write to {}", folder.display()))?;
    write_plan(&file, plan)?;
    Ok(file)
}

impl<'a> SearchState<'a> {
    /// The state before the first run. Each plan gets a planner with its own stream of random numbers.
    fn new(options: &'a SearchOptions, corpus: Option<&'a mut SearchCorpus>) -> Self {
        let planner = |plan: &'a Plan| Planner::new(plan, seed::stream(options.seed, &plan.name));
        Self {
            planners: options.plans.iter().map(planner).collect(),
            options,
            started: 0,
            turn: 0,
            clock: ActiveClock::start(),
            tally: SearchTally::default(),
            coverage: BehaviourCoverage::default(),
            usual_patterns: vec![UsualPatterns::default(); options.plans.len()],
            consecutive_errors: 0,
            has_known_issue: false,
            decided_plans: BTreeSet::new(),
            is_out_of_time: false,
            error: None,
            corpus,
        }
    }

    /// Counts the runs in a row that had no verdict. Sets `error` after too many, or after a failed audit.
    fn count_errors(&mut self, trial: &SearchTrial) {
        let TrialOutcome::Broken(reason) = &trial.outcome else {
            self.consecutive_errors = 0;
            return;
        };
        if trial.run.iter().any(RunOutput::has_failed_audit) {
            // A fault did not do what the record says. The audit can miss that, so all runs are in doubt.
            self.error = Some(anyhow!("{reason}"));
        } else if self.consecutive_errors + 1 >= CONSECUTIVE_ERRORS_MAX {
            self.error = Some(anyhow!(
                "{CONSECUTIVE_ERRORS_MAX} runs in a row had no verdict; last error: {reason}"
            ));
        } else {
            self.consecutive_errors += 1;
        }
    }

    /// The index of the next plan that has no result yet, or whose run would not end long after the limit.
    fn choose_plan(&mut self, time_left: Duration) -> Option<usize> {
        let plans = &self.options.plans;
        let turns = (0..plans.len()).map(|_| take_turn(plans, &mut self.turn));
        let index = turns.into_iter().find(|index| {
            !self.decided_plans.contains(index)
                || self.planners[*index]
                    .has_time_for_run(time_left.saturating_add(LATENESS_MAX / 2))
        });
        self.is_out_of_time = index.is_none();
        index
    }

    fn next_candidate(
        &mut self,
        plan_index: usize,
        time_left: Duration,
    ) -> anyhow::Result<SearchCandidate> {
        self.read_corpus()?;
        self.started += 1;
        let PlannedRun {
            plan,
            kind,
            description,
        } = self.planners[plan_index].next_run(&self.coverage, time_left);
        let file = write_suite(&self.options.out, &plan)?;
        Ok(SearchCandidate {
            plan,
            plan_index,
            kind,
            description: mask_secrets(&description),
            file,
        })
    }

    /// Updates the coverage with a finished run.
    fn learn_from(&mut self, candidate: &SearchCandidate, result: TrialResult) -> SearchTrial {
        let (plan, plan_index) = (&candidate.plan, candidate.plan_index);
        let mut trial = SearchTrial::new(plan, candidate.description.clone(), result);
        trial.omits_faults = !has_faults(plan) && has_faults(&self.options.plans[plan_index]);
        let Some(run @ RunOutput { directory, .. }) = &trial.run else {
            return trial;
        };
        self.has_known_issue |= !run.verdict.known.is_empty();
        self.planners[plan_index].record_verdict(plan, &run.verdict);
        self.planners[plan_index].record_files(plan, &RunDir::at(directory));
        if let Err(e) = self.compare_logs(run, plan, plan_index) {
            tracing::warn!(
                "cannot compare the logs of run {}: {e:#}",
                directory.display()
            );
        }
        match self.record_behaviours(run, candidate) {
            Ok(new) => trial.new = new,
            // Only warn: the run's verdict is valid even if its behaviours cannot be read.
            Err(e) => tracing::warn!(
                "cannot read the behaviours of run {}: {e:#}",
                directory.display()
            ),
        }
        trial
    }

    fn remove_passed_run(&mut self, directory: &Path) {
        // A directory that cannot be removed is no reason to stop.
        let _kept = self.coverage.repeats.remove_unless_unusual(directory);
        let suite = directory.parent();
        suite
            .into_iter()
            .for_each(crate::run::directory::repair_latest_link);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_without_faults_gets_few_turns_unless_it_is_the_only_test_of_its_workload() {
        let plans = [
            ("set", "[]"),
            ("set", "[{ type: kill }]"),
            ("register", "[]"),
        ]
        .map(|(workload, faults)| {
            let text =
                format!("{{ workload: {{ type: {workload} }}, nemesis: {{ faults: {faults} }} }}");
            Plan::from_yaml(&text)
        });
        let (mut turn, mut counts) = (0, [0; 3]);
        (0..34).for_each(|_| counts[take_turn(&plans, &mut turn)] += 1);
        assert_eq!(counts, [2, 16, 16]);
    }
}
