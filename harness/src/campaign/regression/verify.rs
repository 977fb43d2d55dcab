//! Decides whether the bug of a saved failure is fixed.
//!
//! A trial that passes counts only if it was *effective*: it repeated each fault, and did about as much
//! work as the trials that failed. A change can move a bug to another point. So if there are new
//! points, or a recorded one is gone, further trials strike those that exist now.
//!
//! | module | what it does |
//! |---|---|
//! | `longer_faults` | tries longer faults, once enough trials have passed |
//! | `remeasure` | measures the rate again, if too few trials have failed |
//! | `conclude` | puts the verdict into words |

mod conclude;
mod longer_faults;
mod remeasure;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use tribunal_nemesis::schedule::{ScheduleStep, StepStart};
use tribunal_results::report::text::counted;
use tribunal_results::run::RunDir;
use tribunal_results::{History, ResultClass, RunVerdict};

use self::longer_faults::LongerFaults;
use self::remeasure::remeasure_if_rarer;
use super::achievements::{Achievement, Achievements};
use super::conditions::{FaultGap, list_fault_gaps};
use super::failure::{Measurement, SavedFailure};
use super::points::{PointSweep, hash_point, serving_points};
use super::promise::describe_unchecked;
use crate::campaign::engine::{
    Flow, RunOutput, TrialEngine, TrialPolicy, TrialRequest, TrialResult,
};
use crate::campaign::executed::{Repetition, list_reactions, list_repetitions};
use crate::campaign::fix_verdict::{FixStatus, FixVerdict, TrialTotals};
use crate::campaign::symptom::Symptom;
use crate::record;
use crate::suite::plan::Plan;

/// The verdict is *undecided* once the trials exceed the effective ones by this factor, plus the slack.
/// A sweep needs more trials the more points it has, so it goes on until as many trials as the slack
/// have not advanced it.
const WASTE_FACTOR: f64 = 5.0;
const WASTE_SLACK: f64 = 12.0;
/// A trial with a smaller share of the recorded operations makes the next ones longer.
const WORK_MIN: f64 = 0.75;
/// Trials grow by at most this many times the limit for a recovery, which follows the system's speed.
const LEAD_RECOVERIES_MAX: u32 = 3;
/// The recorded points are given up after at least this many trials without them.
const INCOMPLETE_MIN: f64 = 3.0;

struct Verification<'a> {
    failure: &'a SavedFailure,
    file: &'a Path,
    recorded: Plan,
    engine: TrialEngine<'a>,
    /// The failure's measurement, with the jobs and the time of the trials on this machine.
    measured: Measurement,
    started: u64,
    trials: u64,
    trials_before_sweep: u64,
    /// The number of the last trial that advanced the sweep.
    last_progress: Option<u64>,
    effective: f64,
    /// The effective trials that passed, and the trials that showed the symptom.
    passes: u64,
    failures: u64,
    /// The trials that could not repeat a fault.
    incomplete: u64,
    /// How long the load runs before the scenario, to make up for a slow machine or a slower fix.
    lead_time: Duration,
    /// What a trial has not achieved, so that the faults of the next ones wait for it.
    awaited: BTreeSet<Achievement>,
    /// The trials in which their wait has timed out.
    timed_out_waits: u64,
    /// The points of effective trials that did not occur with the bug.
    new_points: BTreeSet<String>,
    /// `None` while trials strike the recorded points.
    sweep: Option<PointSweep<'a>>,
    /// The gaps of passing trials that limit a fix, by checker or subject.
    shown_gaps: BTreeMap<String, String>,
    /// Why the last ineffective trial did not count.
    doubt: String,
    totals: TrialTotals,
    /// The most telling trial so far.
    witness: Option<(FixStatus, RunOutput)>,
}

struct Trial {
    plan: Plan,
    lead_time: Duration,
    awaited: BTreeSet<Achievement>,
    fails_fast: bool,
}

/// Runs trials of `recorded`, the failure's scenario. Also returns the run that shows a failure.
pub(crate) async fn verify_fix(
    file: &Path,
    failure: &SavedFailure,
    mut recorded: Plan,
    engine: TrialEngine<'_>,
) -> (FixVerdict, Option<RunOutput>) {
    if failure.list_achievements().is_failover_waived() {
        let steps = recorded.nemesis.schedule.iter_mut();
        steps.for_each(ScheduleStep::replace_failover_by_hold);
    }
    // The system may not allow more copies of itself than it had then.
    let engine = engine.with_jobs(engine.jobs.at_most(failure.measured.jobs));
    let mut state = Verification {
        failure,
        file,
        recorded,
        engine,
        measured: Measurement {
            jobs: engine.job_count(),
            ..failure.measured.clone()
        },
        started: 0,
        trials: 0,
        trials_before_sweep: 0,
        last_progress: None,
        effective: 0.0,
        passes: 0,
        failures: 0,
        incomplete: 0,
        lead_time: Duration::ZERO,
        awaited: BTreeSet::new(),
        timed_out_waits: 0,
        new_points: BTreeSet::new(),
        sweep: None,
        shown_gaps: BTreeMap::new(),
        doubt: "the trials were cut short".into(),
        totals: TrialTotals::default(),
        witness: None,
    };
    engine.report_phase("trying a saved failure");
    engine.run(&mut state).await;
    if state.status() == Some(FixStatus::StillFails) {
        engine.report_step(format!(
            "it failed within {}",
            counted(state.trials, "trial")
        ));
    }
    let new_rate = state.remeasure().await;
    let request = |plan: &Plan, number| state.request(plan, state.started + number);
    let mut longer = LongerFaults::new(failure, &state.adapt(state.recorded.clone()), request);
    if state.judge().0 == FixStatus::Fixed && longer.has_trials() {
        engine.report_phase("the saved failure passes; trying it with longer faults");
        engine.run(&mut longer).await;
    }
    state.conclude(longer, new_rate)
}

impl TrialPolicy for Verification<'_> {
    type Tag = Trial;

    fn next_trial(&mut self, _: Duration) -> Option<(Self::Tag, TrialRequest)> {
        let running = self.started - self.trials;
        if let Some((new_points, reason)) = self.find_reason_to_sweep() {
            // The trials that run still belong to the recorded points.
            (running == 0).then(|| self.engine.report_step(reason))?;
            self.sweep = Some(PointSweep::new(self.failure, new_points));
            (self.effective, self.trials_before_sweep) = (0.0, self.trials);
        }
        // Whole batches keep the load of the machine as it was in the measurement.
        let wanted = self
            .measured
            .trials_wanted()
            .next_multiple_of(self.engine.job_count() as u64);
        if !self.is_open() || (self.sweep.is_none() && self.effective as u64 + running >= wanted) {
            return None;
        }
        let trial = Trial {
            plan: self.adapt(self.recorded.clone()),
            lead_time: self.lead_time,
            awaited: self.awaited.clone(),
            fails_fast: self.fails_fast(),
        };
        let request = self.request(&trial.plan, self.started);
        self.started += 1;
        Some((trial, request))
    }

    /// Trials that run must finish. Those that fail may take longer than those that pass, and after a failure,
    /// the others show whether it has become rarer.
    fn record(&mut self, trial: Trial, result: TrialResult) -> Flow {
        self.add_trial(&trial, result);
        if self.is_open() && self.trials.is_multiple_of(self.engine.job_count() as u64) {
            let (effective, wanted) = (self.effective as u64, self.measured.trials_wanted());
            let mut text = format!(
                "{effective} of {wanted} effective trials, in {}",
                counted(self.trials, "trial")
            );
            if effective < self.trials - self.trials_before_sweep {
                let _ = write!(text, ": {}", self.doubt);
            }
            self.engine.report_detail(text);
        }
        Flow::Continue
    }

    fn expected_trials(&self) -> Option<u64> {
        let missing = self
            .measured
            .trials_wanted()
            .saturating_sub(self.effective as u64);
        self.sweep
            .is_none()
            .then_some(self.started.max(self.trials + missing))
    }
}

/// An awaited event does not occur every time, even with the bug. So a trial may miss some repetitions of
/// a step that awaits one. A trial with the bug may have missed many only because the bug ended it.
/// Likewise, a step may fail or be abandoned only in a way in which that has happened with the bug.
fn has_missed_steps(measured: &Measurement, steps: &[ScheduleStep], history: &History) -> bool {
    let awaiting = steps.iter().filter(|it| it.has_await()).count();
    let tolerated = measured.missed_steps.map_or(0, usize::from);
    let repetitions = list_repetitions(steps, history);
    let (mut begun, mut missed) = (Vec::new(), Vec::new());
    for (step, repetition) in steps.iter().zip(repetitions) {
        match repetition {
            Repetition::Full => begun.push(step),
            Repetition::Short(failure) if measured.step_failures.contains(&failure) => {
                begun.push(step);
            }
            Repetition::Short(_) => return true,
            Repetition::Missed => missed.push(step),
        }
    }
    let is_covered =
        |step: &&ScheduleStep| step.has_await() && begun.iter().any(|other| other.act == step.act);
    let waiting = steps.iter().filter(|it| it.has_until()).count();
    let reactions = measured.reactions.map_or(0, usize::from).min(waiting);
    missed.len() > tolerated.min(awaiting / 2)
        || !missed.iter().all(is_covered)
        || list_reactions(steps, history).len() < reactions
}

impl Verification<'_> {
    fn status(&self) -> Option<FixStatus> {
        self.witness.as_ref().map(|(status, _)| *status)
    }

    /// Another anomaly must not end a trial before the symptom can show.
    fn fails_fast(&self) -> bool {
        self.engine.known.is_empty() && self.status() != Some(FixStatus::FailsDifferently)
    }

    fn request(&self, plan: &Plan, number: u64) -> TrialRequest {
        TrialRequest::of_plan(plan, number)
            .with([format!("--trial-of={}", self.file.display())])
            .with(self.fails_fast().then_some("--fail-fast"))
    }

    /// Updates the file if the failure has become rarer, and says so.
    async fn remeasure(&self) -> Option<String> {
        // The rate holds only for the recorded test and points.
        let is_comparable = self.sweep.is_none() && self.failure.changes.is_empty();
        (is_comparable && self.failures > 0).then_some(())?;
        let plan = self.adapt(self.recorded.clone());
        let requests = (self.started..).map(|number| self.request(&plan, number));
        let sample = Measurement {
            failures: self.failures,
            trials: self.failures + self.passes,
            ..self.measured.clone()
        };
        remeasure_if_rarer(self.file, self.failure, sample, requests, self.engine).await
    }

    fn find_untried_point(&self) -> Option<&str> {
        self.sweep.as_ref()?.find_untried()
    }

    /// Says which other points than the recorded ones are due, and why.
    fn find_reason_to_sweep(&self) -> Option<(Option<BTreeSet<String>>, &'static str)> {
        let has_failed = self.status().is_some_and(|it| it != FixStatus::Undecided);
        if self.sweep.is_some()
            || !self.failure.changes.is_empty()
            || self.failure.fallback.is_empty()
            || (has_failed && !self.is_open())
        {
            None
        } else if self.is_sufficient() {
            let reason = "the recorded points pass; trying the points that are new";
            (!self.new_points.is_empty()).then(|| (Some(self.new_points.clone()), reason))
        } else {
            let reason = "a recorded point did not occur; trying the points that exist now";
            (self.incomplete as f64 >= INCOMPLETE_MIN + self.effective).then_some((None, reason))
        }
    }

    /// The plan of the next trials.
    fn adapt(&self, mut plan: Plan) -> Plan {
        plan.time.0 += self.lead_time;
        for step in &mut plan.nemesis.schedule {
            if let StepStart::At(time) = &mut step.start {
                time.0 += self.lead_time;
            }
        }
        for achievement in &self.awaited {
            achievement.await_in(&mut plan.nemesis);
        }
        if let Some(sweep) = &self.sweep {
            self.failure
                .aim_at_all_points(&mut plan, &sweep.list_finished());
        }
        plan
    }

    fn is_sufficient(&self) -> bool {
        self.effective >= self.measured.trials_wanted() as f64
            && self.find_untried_point().is_none()
    }

    fn is_open(&self) -> bool {
        let useful = self.effective.min(self.measured.trials_wanted() as f64);
        let trials_since = |start: u64| (self.trials - start) as f64;
        // After a change of the test, trials can only show that the bug is still there.
        (self.failure.changes.is_empty() || self.trials < self.measured.trials_wanted())
            && self.status() != Some(FixStatus::StillFails)
            && !self.is_sufficient()
            // Each of these takes more than a minute.
            && self.timed_out_waits as f64 <= self.effective
            && (trials_since(self.trials_before_sweep) < WASTE_FACTOR * useful + WASTE_SLACK
                || self
                    .last_progress
                    .is_some_and(|it| trials_since(it) < WASTE_SLACK))
    }

    fn add_trial(&mut self, trial: &Trial, result: TrialResult) {
        self.trials += 1;
        let Ok(run) = result.map_err(|reason| self.doubt = reason) else {
            return;
        };
        self.totals.add(&run.run, &run.verdict);
        self.measured.trial_time = self.totals.mean_time(self.trials);
        let status = if !self.failure.find_anomalies(&run.verdict).is_empty() {
            self.failures += 1;
            FixStatus::StillFails
        } else if run.verdict.class == ResultClass::Violation && run.verdict.known.is_empty() {
            // The verdict cannot be *fixed* any more, so this only bounds the search for the old symptom.
            // A trial that was frozen at the other anomaly had no chance to show it.
            self.effective += f64::from(!trial.fails_fast);
            FixStatus::FailsDifferently
        } else {
            match self.count_pass(trial, &run) {
                Ok(()) => {
                    self.passes += 1;
                    return run.remove();
                }
                Err(reason) => self.doubt = reason,
            }
            FixStatus::Undecided
        };
        // A failure that a known issue excuses must not displace a new one.
        let rank = |status, run: &RunOutput| {
            [
                status != FixStatus::Undecided,
                run.verdict.known.is_empty(),
                status == FixStatus::StillFails || run.has_failed_audit(),
            ]
        };
        let own = rank(status, &run);
        run.remove_needless_data();
        if self
            .witness
            .as_ref()
            .is_some_and(|(status, run)| rank(*status, run) > own)
        {
            run.remove();
        } else if let Some((_, replaced)) = self.witness.replace((status, run)) {
            replaced.remove();
        }
    }

    /// Counts a trial without the symptom, or says why it was not effective.
    fn count_pass(&mut self, trial: &Trial, run: &RunOutput) -> Result<(), String> {
        let Trial {
            plan, lead_time, ..
        } = trial;
        let (verdict, measured) = (&run.verdict, &self.failure.measured);
        if verdict.class == ResultClass::HarnessError {
            return Err(verdict.claim.clone());
        }
        let history = record::history(&RunDir::at(&run.directory).history())
            .map_err(|e| format!("{e:#}"))?
            .history;
        self.check_achievements(trial, &Achievements::of_trial(verdict, &history))?;
        if has_missed_steps(measured, &plan.nemesis.schedule, &history) {
            self.incomplete += 1;
            let reason = verdict.evidence.skip_reasons.values().next();
            return Err(reason
                .map_or("a fault could not be repeated", String::as_str)
                .to_owned());
        }
        // Another known issue may occur, unless it can have cut the checks short. Most checkers report
        // only the first violation of each object.
        let may_hide = |found: &Symptom| {
            !found.is_named_by_user()
                && self
                    .failure
                    .symptoms
                    .iter()
                    .any(|saved| saved.checker == found.checker)
        };
        let is_excused = !verdict.known.is_empty()
            && !verdict.gaps().iter().any(|gap| gap.is_required)
            && !Symptom::list(verdict).any(|(found, _)| may_hide(&found));
        if verdict.class != ResultClass::Pass && !is_excused {
            return Err(verdict.claim.clone());
        }
        if let Some(reason) = describe_unchecked(self.failure, run, &history) {
            return Err(reason);
        }
        if let Some(idle) = measured
            .faults
            .iter()
            .find(|it| !verdict.evidence.faults_bitten.contains_key(*it))
        {
            return Err(format!("{idle} had no effect"));
        }
        self.check_gaps(plan, verdict)?;
        let (done, usual) = (verdict.evidence.total.ok, measured.operations.max(1));
        let work = done.max(1) as f64 / usual as f64;
        if work < WORK_MIN {
            let missing = (plan.time.0.as_secs_f64() * (1.0 / work - 1.0)).ceil();
            let wanted = lead_time.saturating_add(Duration::from_secs(missing as u64));
            self.lead_time = self
                .lead_time
                .max(wanted.min(self.failure.recovery.0.saturating_mul(LEAD_RECOVERIES_MAX)));
            return Err(format!(
                "{done} operations succeeded, but at least {usual} with the bug"
            ));
        }
        self.add_effective_trial(&history);
        if let Some(point) = self.find_untried_point() {
            self.doubt = format!("this point was not struck often enough: {point}");
        }
        Ok(())
    }

    fn check_achievements(&mut self, trial: &Trial, achieved: &Achievements) -> Result<(), String> {
        let Some(missing) = self.failure.list_achievements().find_missing_in(achieved) else {
            return Ok(());
        };
        let has_waited = trial.awaited.contains(&missing);
        self.timed_out_waits += u64::from(has_waited);
        if missing.await_in(&mut trial.plan.nemesis.clone()) {
            self.awaited.insert(missing);
        }
        Err(missing.describe_absence(has_waited))
    }

    /// Fails if a trial has a fault gap that the saved failure did not have, since its pass may then be due to
    /// the gap instead of a fix. Gaps that do not rule out a fix are collected in `shown_gaps` for the report.
    fn check_gaps(&mut self, plan: &Plan, verdict: &RunVerdict) -> Result<(), String> {
        let conditions = &self.failure.conditions;
        for (subject, FaultGap { text, is_skipped }) in list_fault_gaps(plan, verdict) {
            if conditions.gaps.contains(&subject) {
                continue;
            }
            // An older file has no conditions, so it does not say whether the failure occurred despite this gap.
            if conditions.settings.is_empty() && !is_skipped {
                self.shown_gaps.entry(subject).or_insert(text);
                continue;
            }
            return Err(format!(
                "{text}; if that cannot hide the bug, add {subject:?} to `conditions.gaps` in this file"
            ));
        }
        // A checker that finds an anomaly need not report its gaps. So those of the checkers that found the
        // failure may not be new, and are only shown.
        let symptoms = &self.failure.symptoms;
        for checked in &verdict.verdicts {
            let has_found_failure = symptoms
                .iter()
                .any(|symptom| symptom.checker == checked.checker);
            if has_found_failure && let Some(gap) = checked.gaps.first() {
                self.shown_gaps
                    .entry(checked.checker.clone())
                    .or_insert_with(|| gap.text.clone());
            }
        }
        Ok(())
    }

    fn add_effective_trial(&mut self, history: &History) {
        let measured = &self.failure.measured;
        let Some(sweep) = &mut self.sweep else {
            let points = serving_points(history).into_iter();
            for point in points.filter(|it| !measured.points.contains(&hash_point(it))) {
                if !self.failure.strikes_at(point) {
                    self.new_points.insert(point.to_owned());
                }
            }
            self.effective += 1.0;
            return;
        };
        let progress = sweep.useful_strikes;
        self.effective = match sweep.add_trial(history) {
            Some(strikes) => strikes,
            None if sweep.is_supplementary() => self.effective + 1.0,
            None => 0.0,
        };
        if sweep.useful_strikes > progress {
            self.last_progress = Some(self.trials);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tribunal_results::history::journal;

    use super::*;

    const ONE_KILL: &str = r#"{"format":"tribunal-history","version":1,"nodes":["n1"]}
{"index":0,"time":1,"process":"nemesis","type":"invoke","f":"kill","value":{"id":0,"phase":"inject"}}
{"index":1,"time":2,"process":"nemesis","type":"info","f":"kill","value":{"id":0,"phase":"injected","injection":{"fault":"kill","nodes":["n1"],"links":[],"what":"kill n1","detail":{}}}}
"#;

    #[test]
    fn a_step_may_be_abandoned_only_if_that_has_happened_with_the_bug() {
        let abandon = |reason: &str| {
            let proof = json!({ "abandoned": true, "incomplete": reason });
            let fields = format!(r#""phase":"injected","proof":{proof}"#);
            let text = ONE_KILL.replace(r#""phase":"injected""#, &fields);
            journal::read(text.as_bytes()).unwrap().history
        };
        let steps = [serde_json::from_value(json!({ "at": "1s", "type": "kill" })).unwrap()];
        // That another step was missed with the bug excuses nothing.
        let mut measured = Measurement {
            missed_steps: std::num::NonZeroUsize::new(1),
            ..Measurement::default()
        };
        assert!(has_missed_steps(&measured, &steps, &abandon("n1 hung")));

        let [Repetition::Short(failure)] = list_repetitions(&steps, &abandon("n2 hung"))[..] else {
            panic!("the step was abandoned");
        };
        measured.step_failures.insert(failure);
        assert!(!has_missed_steps(&measured, &steps, &abandon("n1 hung")));
        assert!(has_missed_steps(&measured, &steps, &abandon("n1 is gone")));
    }

    #[test]
    fn a_trial_may_miss_only_steps_that_await_events_and_at_most_half_of_them() {
        let history = journal::read(ONE_KILL.as_bytes()).unwrap().history;
        let measured = Measurement {
            missed_steps: std::num::NonZeroUsize::new(9),
            ..Measurement::default()
        };
        let timed = json!({ "at": "1s", "hold": "1s", "type": "kill" });
        let awaiting =
            json!({ "at": "1s", "hold": "1s", "type": "kill", "await": [{ "role": "leader" }] });
        for (step, count, expected) in [
            (&timed, 1, false),
            (&timed, 2, true),
            (&awaiting, 2, false),
            (&awaiting, 3, true),
        ] {
            let steps: Vec<_> = serde_json::from_value(json!(vec![step; count])).unwrap();
            assert_eq!(
                has_missed_steps(&measured, &steps, &history),
                expected,
                "{count} of {step}"
            );
        }
        // Another step with the same fault does not stand in for the one that was missed.
        let mut other = awaiting.clone();
        other["await"][0]["role"] = "follower".into();
        for steps in [json!([awaiting, other]), json!([awaiting, awaiting, timed])] {
            let mut text = ONE_KILL.to_owned();
            if steps[2].is_object() {
                let second = ONE_KILL
                    .split_once('\n')
                    .unwrap()
                    .1
                    .replace("\"id\":0", "\"id\":1");
                text += &second
                    .replace("\"index\":0,\"time\":1", "\"index\":2,\"time\":3")
                    .replace("\"index\":1,\"time\":2", "\"index\":3,\"time\":4");
            }
            let history = journal::read(text.as_bytes()).unwrap().history;
            let steps: Vec<_> = serde_json::from_value(steps).unwrap();
            assert!(has_missed_steps(&measured, &steps, &history), "{steps:?}");
        }
    }
}
