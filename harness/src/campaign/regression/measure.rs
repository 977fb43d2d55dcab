//! Measures what the trials of a scenario show while the bug is there.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use tribunal_results::History;
use tribunal_results::run::RunDir;

use super::achievements::Achievements;
use super::conditions::list_fault_gaps;
use super::failure::SavedFailure;
use super::points::{hash_point, serving_points};
use super::promise::{list_exercised, list_required_assertions};
use crate::campaign::engine::{
    Flow, RunOutput, TrialEngine, TrialOutcome, TrialRequest, TrialResult, TrialTally,
};
use crate::campaign::executed::{Repetition, list_reactions, list_repetitions};
use crate::campaign::fix_verdict::TrialTotals;
use crate::record;
use crate::suite::plan::Plan;

const MEASURED_TRIALS_MAX: u64 = 48;

pub(super) struct MeasuredScenario {
    pub(super) failure: SavedFailure,
    /// The plan of its trials.
    pub(super) plan: Plan,
    tally: TrialTally,
    totals: TrialTotals,
    /// The operations of all anomalies.
    operations: BTreeSet<String>,
    /// What each trial that failed has exercised, with the operation to which it belongs.
    exercised: BTreeMap<String, String>,
    /// Those of each trial that failed.
    achievements: Vec<Achievements>,
}

impl MeasuredScenario {
    pub(super) fn new(failure: SavedFailure, plan: Plan) -> Self {
        let (tally, totals, operations, exercised, achievements) = Default::default();
        Self {
            failure,
            plan,
            tally,
            totals,
            operations,
            exercised,
            achievements,
        }
    }

    /// Whether many trials have no verdict, as when an unimportant operation never succeeds.
    pub(super) const fn is_wasteful(&self) -> bool {
        3 * self.tally.undecided >= self.tally.total()
    }

    pub(super) fn is_worth_measuring(&self) -> bool {
        self.tally.total() < MEASURED_TRIALS_MAX && self.failure.measured.is_worth_refining()
    }

    /// Runs one trial for each job. None ends at its anomaly, since its work is the standard for later ones.
    /// Returns whether all have ended in time; the slower ones may be those that pass.
    pub(super) async fn measure_batch(&mut self, engine: TrialEngine<'_>) -> bool {
        // A trial with the number 0 would have the seed that is known to fail.
        let (plan, jobs, first) = (
            self.plan.clone(),
            engine.job_count(),
            self.tally.total() + 1,
        );
        let requests = (first..)
            .take(jobs)
            .map(|it| TrialRequest::of_plan(&plan, it).disposable());
        let add = |result: TrialResult| {
            let read = |run: RunOutput| match record::history(&RunDir::at(&run.directory).history())
            {
                Ok(journal) => (Ok(run), journal.history),
                Err(error) => (Err(format!("{error:#}")), History::default()),
            };
            let (result, history) =
                result.map_or_else(|reason| (Err(reason), History::default()), read);
            let outcome = TrialOutcome::of(&result, |it| self.failure.find_anomalies(it).pop());
            self.tally.add(&outcome);
            if let Ok(run) = &result {
                self.add_run(run, &history);
                if let TrialOutcome::Found(..) = outcome {
                    self.add_failed_run(run, &history);
                }
            }
            Flow::Continue
        };
        engine.run_each_in_time(requests, add).await;
        // An overload lowers the number, but the trials of earlier batches still count.
        if first == 1 {
            self.failure.measured.jobs = engine.job_count();
        }
        !engine.is_stopped() && self.tally.total() + 1 >= first + jobs as u64
    }

    fn add_run(&mut self, run: &RunOutput, history: &History) {
        let (rate, assertions) = (
            self.tally.rate(),
            list_required_assertions(&self.failure, run),
        );
        let measured = &mut self.failure.measured;
        (measured.failures, measured.trials) = (rate.hits, rate.trials);
        self.totals.add(&run.run, &run.verdict);
        measured.trial_time = self.totals.mean_time(self.tally.total());
        measured.assertions.extend(assertions);
        if !self.failure.fallback.is_empty() {
            measured
                .points
                .extend(serving_points(history).into_iter().map(hash_point));
        }
    }

    fn add_failed_run(&mut self, run: &RunOutput, history: &History) {
        let anomalies = self.failure.find_anomalies(&run.verdict).into_iter();
        let calls = anomalies
            .flat_map(|it| &it.calls)
            .filter_map(|event| history.call_at(*event));
        self.operations
            .extend(calls.map(|call| call.operation.name().to_owned()));
        let gaps = list_fault_gaps(&self.plan, &run.verdict);
        self.failure.conditions.gaps.extend(gaps.into_keys());
        let (evidence, exercised) = (&run.verdict.evidence, list_exercised(run, history));
        let measured = &mut self.failure.measured;
        let reactions =
            NonZeroUsize::new(list_reactions(&self.plan.nemesis.schedule, history).len());
        (self.achievements).push(Achievements::of_trial(&run.verdict, history));
        let Achievements { kinds, failovers } = Achievements::common_to(&self.achievements);
        (measured.achieved, measured.failovers) = (Some(kinds), failovers);
        if measured.failures == 1 {
            measured.reactions = reactions;
            measured.operations = evidence.total.ok;
            measured.faults = evidence.faults_bitten.keys().cloned().collect();
            self.exercised = exercised.clone();
        }
        measured.reactions = measured.reactions.min(reactions);
        measured.operations = measured.operations.min(evidence.total.ok);
        measured
            .faults
            .retain(|fault| evidence.faults_bitten.contains_key(fault));
        self.exercised
            .retain(|name, _| exercised.contains_key(name));
        let involved = self
            .exercised
            .iter()
            .filter(|(_, of)| self.operations.contains(*of));
        measured.involved = Some(involved.map(|(name, _)| name.clone()).collect());
        let mut missed = 0;
        for repetition in list_repetitions(&self.plan.nemesis.schedule, history) {
            match repetition {
                Repetition::Full => {}
                Repetition::Short(failure) => {
                    measured.step_failures.insert(failure);
                }
                Repetition::Missed => missed += 1,
            }
        }
        measured.missed_steps = measured.missed_steps.max(NonZeroUsize::new(missed));
    }
}
