//! Saves a failure at once, and improves it while time remains:
//!
//! 1. Unless shrinking has repeated the failure, several scenarios race to do so.
//! 2. The winner is repeated within one trial until most trials fail.
//! 3. Its rate is measured for as long as that saves trials later. The trials of shrinking and of the race
//!    cannot serve for that, since they chose the luckiest scenario.

use std::cmp::Reverse;
use std::path::PathBuf;
use std::time::Duration;

use tribunal_results::report::text::counted;

use super::failure::{Measurement, SavedFailure};
use super::measure::MeasuredScenario;
use super::repetitions;
use super::store::{self, FailureStore};
use crate::campaign::engine::TrialEngine;
use crate::campaign::problem::Problem;
use crate::campaign::replay::ReplayCase;
use crate::campaign::shrink::{Candidate, Race, ShrinkOutcome, Threshold, focus};
use crate::suite::plan::Plan;

/// At this rate, a fix needs about ten trials.
const RATE_WANTED: f64 = 0.75;
/// Repetition makes no trial longer than this.
const TRIAL_TIME_MAX: Duration = Duration::from_secs(60);
/// How often each scenario is repeated in the rounds of the race.
const RACE_REPETITIONS: [u32; 4] = [1, 2, 4, 8];
const VARIANTS_MAX: usize = 3;

/// The part of the time for a failure that shrinking may take. A gate is worth more than a small scenario.
pub(crate) fn time_for_shrinking(time: Duration, case: &ReplayCase) -> Duration {
    let share = time
        .saturating_sub(Duration::from_secs(120))
        .clamp(time.mul_f64(0.4), time.mul_f64(0.7));
    share.min(time.saturating_sub(2 * case.trial_time()))
}

pub(crate) struct FailureSaver<'a> {
    pub(crate) store: &'a FailureStore,
    pub(crate) problem: &'a Problem,
    pub(crate) case: &'a ReplayCase,
    /// The run of the suite.
    pub(crate) current: &'a Plan,
}

impl FailureSaver<'_> {
    /// How often a scenario fits into a trial, of which at least two must fit into the time left.
    fn repetitions_max(&self, plan: &Plan, engine: TrialEngine<'_>) -> u32 {
        let overhead = self
            .case
            .trial_time()
            .saturating_sub(self.case.load_time(plan));
        // Repetitions add little to a trial that mostly waits for a deadline, and spare further such trials.
        let affordable = (engine.time_left() / 3)
            .saturating_sub(overhead)
            .max(overhead / 3);
        TRIAL_TIME_MAX
            .min(affordable)
            .div_duration_f64(self.case.load_time(plan)) as u32
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.store.file_for(self.problem, self.case.dir.path())
    }

    fn unmeasured(
        &self,
        scenario: &Plan,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<MeasuredScenario> {
        let mut failure = SavedFailure::new(self.problem, scenario, &self.case.plan);
        let trial = failure.to_plan(self.current)?;
        failure.measured.jobs = engine.jobs.count();
        failure.conditions = failure.find_conditions(self.current, &trial);
        Ok(MeasuredScenario::new(failure, trial))
    }

    /// Saves the run as it was, unless it has a file already.
    pub(crate) fn save_recorded(&self, engine: TrialEngine<'_>) -> anyhow::Result<PathBuf> {
        let file = self.file();
        if !file.exists() {
            let scenario = repetitions::list_recorded(self.case).swap_remove(0);
            self.store
                .save(&file, &self.unmeasured(&scenario, engine)?.failure)?;
        }
        Ok(file)
    }

    /// Rewrites the file after each batch of trials, unless an earlier command has left a better one.
    /// Returns what the file then says.
    pub(crate) async fn improve(
        &self,
        shrunk: Option<&ShrinkOutcome>,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<Measurement> {
        let file = self.save_recorded(engine)?;
        let mut saved = store::parse(&file)?.measured;
        let Some(mut scenario) = self.choose_scenario(shrunk, engine).await else {
            return Ok(saved);
        };
        let mut needed_max = saved.trials_needed();
        // The last variant is the newest until it is measured, and the best after that.
        let mut tried = vec![self.unmeasured(&scenario, engine)?];
        let mut may_add_variants = true;
        while let Some(latest) = tried
            .last_mut()
            .filter(|variant| variant.is_worth_measuring())
            && self.case.load_time(&latest.plan) < engine.time_left()
        {
            engine.report_phase("measuring how often the saved failure recurs");
            if !latest.measure_batch(engine).await {
                break;
            }
            let Measurement {
                failures, trials, ..
            } = latest.failure.measured;
            let concentrated = latest
                .is_wasteful()
                .then(|| self.concentrate(&scenario))
                .flatten();
            engine.report_detail(format!(
                "measuring the failure rate: {failures} of {} of {}",
                counted(trials, "trial"),
                latest.plan.time
            ));
            tried.sort_by_key(|variant| Reverse(self.rank(variant)));
            // A scenario that has never failed must not replace the recorded one.
            if let Some(best) = tried.last()
                && best.failure.measured.failures > 0
                && best.failure.measured.trials_needed() <= needed_max
            {
                self.store.save(&file, &best.failure)?;
                saved = best.failure.measured.clone();
                // The file is ours now, so every newer measurement replaces it.
                needed_max = u64::MAX;
            }
            let times =
                repetitions_for(failures, trials).min(self.repetitions_max(&scenario, engine));
            may_add_variants &= (times > 1 || concentrated.is_some()) && tried.len() < VARIANTS_MAX;
            if may_add_variants {
                scenario = focus::repeat(&concentrated.unwrap_or(scenario), times.max(1));
                tried.push(self.unmeasured(&scenario, engine)?);
            }
        }
        Ok(saved)
    }

    /// Lower is better: a scenario that can prove a fix, and then the time that this takes.
    fn rank(&self, scenario: &MeasuredScenario) -> (bool, Duration) {
        let measured = &scenario.failure.measured;
        let trials = u32::try_from(measured.trials_needed()).unwrap_or(u32::MAX);
        let time = self.case.run_time(&scenario.plan).saturating_mul(trials);
        (!measured.can_prove_fix(), time)
    }

    fn concentrate(&self, scenario: &Plan) -> Option<Plan> {
        focus::concentrate(scenario, self.current, &focus::list_operations(self.case))
    }

    /// Chooses the scenario to measure: the shrunk one, or else the first of the recorded ones that fails
    /// again in a race. `None` if the failure does not recur.
    async fn choose_scenario(
        &self,
        shrunk: Option<&ShrinkOutcome>,
        engine: TrialEngine<'_>,
    ) -> Option<Plan> {
        if let Some(ShrinkOutcome {
            plan,
            rate,
            runner_up,
            ..
        }) = shrunk
            && let Some(plan) = runner_up.as_ref().or(Some(plan).filter(|_| rate.hits > 0))
        {
            return Some(plan.clone());
        }
        let mut scenarios = repetitions::list_recorded(self.case);
        if self.repetitions_max(&scenarios[0], engine) == 0 {
            return scenarios.into_iter().next();
        }
        scenarios.splice(1..1, self.concentrate(&scenarios[0]));
        for times in RACE_REPETITIONS
            .into_iter()
            .take_while(|_| !engine.is_stopped() && engine.time_left() > 2 * self.case.trial_time())
        {
            let repeat = |scenario| {
                focus::repeat(
                    scenario,
                    times.min(self.repetitions_max(scenario, engine)).max(1),
                )
            };
            let mut repeated: Vec<Plan> = scenarios.iter().map(repeat).collect();
            engine.report_phase(format!(
                "trying to repeat the failure in trials of {}",
                repeated[0].time
            ));
            let mut candidates = Vec::new();
            for scenario in &repeated {
                candidates.push(Candidate::new(
                    "",
                    self.unmeasured(scenario, engine).ok()?.plan,
                ));
            }
            let mut race = Race {
                threshold: Threshold::of(
                    engine.jobs.count().div_ceil(candidates.len()) as u64,
                    0.0,
                ),
                candidates: &mut candidates,
                sought: &self.case.sought,
                fails_fast: engine.known.is_empty(),
                on_decided: &|_| {},
                running: Vec::new(),
            };
            // The trials that measure the rate must still begin.
            engine
                .within(engine.time_left().saturating_sub(self.case.trial_time()))
                .run(&mut race)
                .await;
            if let Some(index) = candidates
                .iter()
                .position(|candidate| candidate.holds == Some(true))
            {
                repeated[index].seed = candidates[index].plan.seed;
                return Some(repeated.swap_remove(index));
            }
        }
        let times = self.repetitions_max(&scenarios[0], engine);
        (!engine.is_over()).then(|| focus::repeat(&scenarios[0], times.max(1)))
    }
}

/// How often a scenario with this rate must be repeated within a trial. The half failure stands in for
/// a rate that is too low to have shown.
fn repetitions_for(failures: u64, trials: u64) -> u32 {
    let rate = (failures as f64).max(0.5) / trials.max(1) as f64;
    ((1.0 - RATE_WANTED).ln() / (1.0 - rate).ln()).ceil() as u32
}
