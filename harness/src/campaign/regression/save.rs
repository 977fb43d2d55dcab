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
const MEASURING: &str = "measuring how often the saved failure recurs";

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

    /// Turns a scenario into a failure that can be saved, and the plan of the trials that will measure it.
    fn prepare_scenario(
        &self,
        scenario: &Plan,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<MeasuredScenario> {
        let mut failure = SavedFailure::new(self.problem, scenario, &self.case.plan);
        let trial = failure.to_plan(self.current)?;
        failure.measured.jobs = engine.job_count();
        failure.conditions = failure.find_conditions(self.current, &trial);
        Ok(MeasuredScenario::new(failure, trial))
    }

    /// Saves the failure with its recorded scenario, unless its file exists already. Returns the file's path.
    pub(crate) fn save_recorded(&self, engine: TrialEngine<'_>) -> anyhow::Result<PathBuf> {
        let file = self.file();
        if !file.exists() {
            let most_promising = repetitions::list_recorded(self.case).swap_remove(0);
            let prepared = self.prepare_scenario(&most_promising, engine)?;
            self.store.save(&file, &prepared.failure)?;
        }
        Ok(file)
    }

    /// Measures the recorded scenario until it can prove a fix, unless it seems too rare for that.
    pub(crate) async fn measure_recorded(&self, engine: TrialEngine<'_>) -> anyhow::Result<()> {
        let file = self.save_recorded(engine)?;
        let mut saved = store::parse(&file)?.measured;
        let most_promising = repetitions::list_recorded(self.case).swap_remove(0);
        let mut recorded = self.prepare_scenario(&most_promising, engine)?;
        engine.report_phase(MEASURING);
        while !saved.can_prove_fix()
            && recorded.measure_batch(engine).await
            && recorded.failure.measured.trials_needed() < saved.trials_needed()
        {
            self.store.save(&file, &recorded.failure)?;
            saved = recorded.failure.measured.clone();
        }
        Ok(())
    }

    /// Measures how often the failure recurs, and tries variants of its scenario that may prove a fix sooner.
    /// Saves the best variant after each batch of trials, unless an earlier command has left a better one.
    /// Returns the measurement that the file holds in the end.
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
        let mut has_rewritten_file = false;
        let mut may_add_variants = true;
        let mut variants = vec![self.prepare_scenario(&scenario, engine)?];
        // Each round measures the last variant: the one just added, or else the best, which is sorted last.
        while let Some(variant) = variants.last_mut()
            && variant.is_worth_measuring()
            && self.case.load_time(&variant.plan) < engine.time_left()
        {
            engine.report_phase(MEASURING);
            if !variant.measure_batch(engine).await {
                break;
            }
            let Measurement {
                failures, trials, ..
            } = variant.failure.measured;
            let is_wasteful = variant.is_wasteful();
            engine.report_detail(format!(
                "measuring the failure rate: {failures} of {} of {}",
                counted(trials, "trial"),
                variant.plan.time
            ));

            variants.sort_by_key(|variant| Reverse(self.rank(variant)));
            // A scenario that has never failed must not replace the recorded one. The first rewrite must be
            // no worse than what the file had, and after that the file follows each new measurement.
            if let Some(best) = variants.last()
                && best.failure.measured.failures > 0
                && (has_rewritten_file
                    || best.failure.measured.trials_needed() <= saved.trials_needed())
            {
                self.store.save(&file, &best.failure)?;
                saved = best.failure.measured.clone();
                has_rewritten_file = true;
            }

            // The next variant repeats the scenario within a trial, so that more trials fail. If many
            // trials had no verdict, it also concentrates the load on the operations of the anomaly.
            let concentrated = if is_wasteful {
                self.concentrate(&scenario)
            } else {
                None
            };
            let times =
                repetitions_for(failures, trials).min(self.repetitions_max(&scenario, engine));
            let would_differ = times > 1 || concentrated.is_some();
            may_add_variants = may_add_variants && would_differ && variants.len() < VARIANTS_MAX;
            if may_add_variants {
                scenario = focus::repeat(&concentrated.unwrap_or(scenario), times.max(1));
                variants.push(self.prepare_scenario(&scenario, engine)?);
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

    /// Chooses the scenario to measure: the result of shrinking if that has repeated the failure, or else the
    /// recorded one that first fails again in a race. `None` after an error, or if no time is left.
    async fn choose_scenario(
        &self,
        shrunk: Option<&ShrinkOutcome>,
        engine: TrialEngine<'_>,
    ) -> Option<Plan> {
        if let Some(shrunk) = shrunk {
            // Shrinking names a runner-up only if that fails much more often per second than the
            // smallest plan, so it proves a fix sooner.
            let reproducing = (shrunk.rate.hits > 0).then_some(&shrunk.plan);
            if let Some(plan) = shrunk.runner_up.as_ref().or(reproducing) {
                let (recorded, found_at) = (&self.case.executed.steps, self.case.found_at());
                return Some(repetitions::trim_shrunk(plan, recorded, found_at));
            }
        }
        let mut scenarios = repetitions::list_recorded(self.case);
        let most_promising = scenarios[0].clone();
        let is_too_long_to_race = self.repetitions_max(&most_promising, engine) == 0;
        if is_too_long_to_race {
            return Some(most_promising);
        }
        if let Some(concentrated) = self.concentrate(&most_promising) {
            scenarios.insert(1, concentrated);
        }
        for times in RACE_REPETITIONS {
            // There must be time for one trial in the race, and for one that measures the winner.
            if engine.is_stopped() || engine.time_left() <= 2 * self.case.trial_time() {
                break;
            }
            let repeat = |scenario| {
                let affordable_times = times.min(self.repetitions_max(scenario, engine));
                focus::repeat(scenario, affordable_times.max(1))
            };
            let repeated = scenarios.iter().map(repeat).collect();
            if let Some(winner) = self.race(repeated, engine).await.ok()? {
                return Some(winner);
            }
        }
        // No scenario has failed again, so the measurement gets the most promising one, at full length.
        let times = self.repetitions_max(&most_promising, engine);
        (!engine.is_over()).then(|| focus::repeat(&most_promising, times.max(1)))
    }

    /// Tries the scenarios side by side. Returns the first that fails again, with the seed of its failure.
    async fn race(
        &self,
        mut scenarios: Vec<Plan>,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<Option<Plan>> {
        engine.report_phase(format!(
            "trying to repeat the failure in trials of {}",
            scenarios[0].time
        ));
        let mut candidates = Vec::new();
        for scenario in &scenarios {
            let plan = self.prepare_scenario(scenario, engine)?.plan;
            candidates.push(Candidate::new("", plan));
        }
        let trials_each = engine.job_count().div_ceil(candidates.len()) as u64;
        let mut race = Race {
            // No share of the trials is required, so a single failure wins.
            threshold: Threshold::of(trials_each, 0.0),
            candidates: &mut candidates,
            sought: &self.case.sought,
            fails_fast: engine.known.is_empty(),
            on_decided: &|_| {},
            running: Vec::new(),
        };
        // Leave the time of one trial, so that the measurement of the rate can still begin.
        let race_time = engine.time_left().saturating_sub(self.case.trial_time());
        engine.within(race_time).run(&mut race).await;
        let Some(index) = candidates
            .iter()
            .position(|candidate| candidate.holds == Some(true))
        else {
            return Ok(None);
        };
        let mut winner = scenarios.swap_remove(index);
        winner.seed = candidates[index].plan.seed;
        Ok(Some(winner))
    }
}

/// How often a scenario with this rate must be repeated within a trial. The half failure stands in for
/// a rate that is too low to have shown.
fn repetitions_for(failures: u64, trials: u64) -> u32 {
    let rate = (failures as f64).max(0.5) / trials.max(1) as f64;
    ((1.0 - RATE_WANTED).ln() / (1.0 - rate).ln()).ceil() as u32
}
