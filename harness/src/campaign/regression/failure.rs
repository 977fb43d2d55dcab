//! A saved failure: a scenario, its symptoms and its failure rate. The system comes from the suite.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value as Json, json};
use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::schedule::{FaultPlan, NemesisPlan, ScheduleStep, StepAction, Victims};
use tribunal_results::history::points::PointCoverage;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::options::{DurationRange, HumanDuration, OptionError};
use tribunal_results::run::RunInfo;
use tribunal_results::statistics::MeasuredRate;
use tribunal_results::verdict::is_liveness_checker;
use tribunal_results::{Anomaly, RunVerdict};
use tribunal_targets::target::shape::Hosting;

use super::achievements::{Achievement, Achievements, FailoverCounts};
use super::conditions::TestConditions;
use crate::campaign::executed::InjectionFailure;
use crate::campaign::problem::{Problem, TestSetup, Trigger};
use crate::campaign::scenario::{Load, Scenario, remove_coverage_options};
use crate::campaign::symptom::{Symptom, find_crash};
use crate::cluster::NODES_MAX;
use crate::suite::plan::{Plan, PlanOrigin, Setting, node_names};
use crate::suite::{self, AIMED_QUIET};

pub(super) const VERSION: u64 = 1;
/// *Fixed* means that all trials would miss the bug with less than this probability.
const MISS_PROBABILITY: f64 = 0.01;
/// A failure whose trials would take longer than this is too rare for the verdict *fixed*.
const VERIFICATION_TIME_MAX: Duration = Duration::from_secs(600);
/// A slow system gets this many trials all the same.
const TRIALS_GRANTED: u64 = 100;
/// How often a fix is verified, at the least: by its author, and in the pipelines of its review.
const VERIFICATIONS: u64 = 4;

/// What the trials with the bug showed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Measurement {
    pub(crate) failures: u64,
    pub(crate) trials: u64,
    /// How many trials ran at once.
    pub(crate) jobs: usize,
    /// How long a trial took on average. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) trial_time: Option<HumanDuration>,
    /// The fewest successful operations of a trial that failed.
    pub(super) operations: u64,
    /// The faults that took effect in each trial that failed.
    pub(super) faults: BTreeSet<String>,
    /// The most steps of the schedule that a trial which failed has skipped or not finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) missed_steps: Option<std::num::NonZeroUsize>,
    /// The ways in which steps have failed or were abandoned in those trials.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) step_failures: BTreeSet<InjectionFailure>,
    /// The fewest steps whose `until` has occurred in a trial that failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) reactions: Option<std::num::NonZeroUsize>,
    /// What the faults achieved in most trials that failed. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) achieved: Option<BTreeSet<Achievement>>,
    #[serde(default, skip_serializing_if = "FailoverCounts::is_empty")]
    pub(super) failovers: FailoverCounts,
    /// The operations of the anomalies, and the checks of their results. Earlier releases did not record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) involved: Option<BTreeSet<String>>,
    /// The violated assertions that a trial must evaluate.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) assertions: BTreeSet<String>,
    /// The hashes of the points that aimed faults saw.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) points: BTreeSet<u32>,
}

impl Measurement {
    pub(crate) fn rate(&self) -> MeasuredRate {
        MeasuredRate::of(self.failures, self.trials)
    }

    /// How many effective trials must pass, if the bug strikes at the lower bound of its rate.
    pub(crate) fn trials_needed(&self) -> u64 {
        match self.failures {
            0 => u64::MAX,
            _ => (MISS_PROBABILITY.ln() / (1.0 - self.rate().low).ln() + 1.0) as u64,
        }
    }

    /// How many trials fit into the time for a verification, if their time is known.
    fn trials_in_time(&self) -> Option<u64> {
        let rounds = VERIFICATION_TIME_MAX
            .as_millis()
            .checked_div(self.trial_time?.0.as_millis())?;
        Some(
            (rounds as u64)
                .max(1)
                .saturating_mul(self.jobs.max(1) as u64),
        )
    }

    /// A failure that is too rare for *fixed* is still sought for a while.
    pub(super) fn trials_wanted(&self) -> u64 {
        if self.can_prove_fix() {
            return self.trials_needed();
        }
        TRIALS_GRANTED.min(self.trials_in_time().unwrap_or(u64::MAX))
    }

    pub(crate) fn can_prove_fix(&self) -> bool {
        let allowed = TRIALS_GRANTED.max(self.trials_in_time().unwrap_or_default());
        self.failures > 0 && self.trials_needed() <= allowed
    }

    /// How long the needed trials take, if their time is known.
    pub(crate) fn time_needed(&self) -> Option<Duration> {
        let rounds = self.trials_needed().div_ceil(self.jobs.max(1) as u64);
        self.trial_time?.0.checked_mul(u32::try_from(rounds).ok()?)
    }

    pub(crate) fn is_slow_to_verify(&self) -> bool {
        self.time_needed() > Some(VERIFICATION_TIME_MAX)
    }

    /// Whether as many trials again would save more trials of verifications than they cost.
    pub(super) fn is_worth_refining(&self) -> bool {
        let later = Self {
            failures: 2 * self.failures,
            trials: 2 * self.trials,
            ..Self::default()
        };
        let saved = self.trials_needed().saturating_sub(later.trials_needed());
        self.failures == 0 || VERIFICATIONS * saved > self.trials
    }
}

fn parse_node_count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
    let count = Some(usize::deserialize(deserializer)?).filter(|it| (1..=NODES_MAX).contains(it));
    count.ok_or_else(|| serde::de::Error::custom(format!("must be from 1 to {NODES_MAX}")))
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedFailure {
    version: u64,
    /// The name of a built-in suite, or a path from the file's directory.
    pub(super) suite: String,
    pub(crate) run: String,
    pub(crate) symptoms: BTreeSet<Symptom>,
    /// The message of its crash, as a pattern. Earlier releases did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) crash: Option<String>,
    pub(crate) measured: Measurement,
    /// Empty in the files of earlier releases.
    #[serde(default)]
    pub(super) conditions: TestConditions,
    /// How the suite departs from the conditions, as [`compare_with_suite`](Self::compare_with_suite) found.
    #[serde(skip)]
    pub(super) changes: Vec<String>,
    /// Limits the longer faults that a fix must survive. Only users write it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) longest_fault: Option<HumanDuration>,
    pub(crate) seed: u64,
    #[serde(deserialize_with = "parse_node_count")]
    nodes: usize,
    ready: HumanDuration,
    pub(super) recovery: HumanDuration,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    deterministic: bool,
    /// Whether the run used the switch, which its suite need not say.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    switch: bool,
    load: Load,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    workload: Map<String, Json>,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) settings: Map<String, Json>,
    /// The random faults, if no schedule repeats the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nemesis: Option<NemesisPlan>,
    pub(super) schedule: Vec<ScheduleStep>,
    /// The random faults that replace the aimed steps if their points no longer occur.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) fallback: Vec<FaultPlan>,
}

impl SavedFailure {
    /// Builds a failure to save, without secrets and as yet without a measured rate. `plan` is the scenario
    /// that its trials will run, and `recorded` is the plan of the original failing run.
    pub(crate) fn new(problem: &Problem, plan: &Plan, recorded: &Plan) -> Self {
        let mut plan = suite::conceal_secrets(plan.clone());
        let mut recorded = suite::conceal_secrets(recorded.clone());
        remove_coverage_options(&mut plan.nemesis);
        remove_coverage_options(&mut recorded.nemesis);
        let schedule = std::mem::take(&mut plan.nemesis.schedule);
        // These random faults replace the aimed steps if the recorded points no longer occur.
        let mut fallback = Vec::new();
        for entry in schedule
            .iter()
            .filter_map(|step| find_fallback(step, &mut recorded.nemesis))
        {
            if !fallback.contains(&entry) {
                fallback.push(entry);
            }
        }
        Self {
            version: VERSION,
            suite: String::new(),
            run: plan.name.clone(),
            symptoms: problem.symptoms.clone(),
            crash: problem.crash.clone(),
            measured: Measurement::default(),
            conditions: TestConditions::default(),
            changes: Vec::new(),
            longest_fault: None,
            seed: plan.seed,
            nodes: plan.nodes,
            ready: plan.ready,
            recovery: plan.recovery,
            deterministic: plan.deterministic.is_some(),
            switch: plan.fabric == FabricKind::Switch && plan.hosting() == Hosting::Commands,
            load: Load::of(&plan),
            workload: plan.workload.options_to_save(&recorded.workload),
            settings: Scenario::of(&plan).settings,
            nemesis: Some(plan.nemesis).filter(|nemesis| *nemesis != NemesisPlan::default()),
            schedule,
            fallback,
        }
    }

    /// The anomalies of a trial that repeat the failure.
    pub(super) fn find_anomalies<'a>(&self, verdict: &'a RunVerdict) -> Vec<&'a Anomaly> {
        let crashes =
            Symptom::list(verdict).filter_map(|(_, anomaly)| find_crash(verdict, anomaly));
        let patterns = Vec::from_iter(crashes.map(|crash| crash.pattern));
        // The outages beside another crash belong to that, too.
        if (self.crash.as_ref())
            .is_some_and(|saved| !patterns.is_empty() && !patterns.contains(saved))
        {
            return Vec::new();
        }
        let repeats = Symptom::list(verdict).filter(|(found, anomaly)| {
            let mut saved = self.symptoms.iter();
            saved.any(|it| it.checker == found.checker && found.matches(&it.anomaly, anomaly))
        });
        repeats.map(|(_, anomaly)| anomaly).collect()
    }

    /// The problem that it shows, so that a search does not save it again.
    pub(crate) fn to_problem(&self, file: &std::path::Path, current: &Plan) -> Problem {
        let run = RunInfo {
            workload: current.workload.workload.clone(),
            target: current.target.target.clone(),
            bug: current.target.bug.clone(),
            ..RunInfo::default()
        };
        let signatures = self
            .symptoms
            .iter()
            .map(|it| it.to_signature(&run).to_string());
        let random = self.nemesis.iter().flat_map(|nemesis| &nemesis.faults);
        let mut triggers = Trigger::of_steps(&self.schedule, current);
        triggers.extend(random.map(|entry| Trigger::new(&entry.fault, None)));
        Problem {
            plan: self.run.clone(),
            symptoms: self.symptoms.clone(),
            crash: self.crash.clone(),
            signatures: signatures.collect(),
            triggers,
            is_shrunk: self.nemesis.is_none(),
            failure_count: 1,
            saved_as: Some(file.to_owned()),
            setup: Some(TestSetup::from_plan(current)),
            ..Problem::default()
        }
    }

    /// Builds the plan of a trial, by applying the saved scenario to the suite's `current` plan.
    pub(crate) fn to_plan(&self, current: &Plan) -> Result<Plan, OptionError> {
        let mut base = Plan {
            seed: self.seed,
            nodes: self.nodes,
            expect: Vec::new(),
            ..current.clone()
        };
        // A target with groups or services counts its own nodes, whatever `nodes` says.
        base.nodes = node_names(&base).len();
        // A baseline may have raised the recorded limits. They still apply, unless the suite states its own.
        if !current.origin.is_stated(Setting::Ready) {
            base.ready = base.ready.max(self.ready);
        }
        if !current.origin.is_stated(Setting::Recovery) {
            base.recovery = base.recovery.max(self.recovery);
        }
        if self.deterministic {
            base.deterministic.get_or_insert_default();
        }
        if self.switch && base.may_use_switch() {
            base.move_to_switch();
        }
        // A short scenario needs overtime to gather the evidence that the suite demands, but `derive_settings`
        // grants none if the origin says that the suite states its `time`. Clearing the origin also keeps it
        // from deriving anything from the suite's baseline or from `auto`.
        base.origin = PlanOrigin::default();
        base.derive_settings();
        let scenario = Scenario {
            load: Some(Load {
                timeout: self.load.timeout.max(current.timeout),
                ..self.load
            }),
            shape: self.workload.clone(),
            settings: self.settings.clone(),
            nemesis: NemesisPlan {
                schedule: self.schedule.clone(),
                ..self.nemesis.clone().unwrap_or_default()
            },
        };
        let mut plan = scenario.apply_to(&base)?;
        // If the failure is an outage, a trial shows a fix only if it has judged whether the majority serves.
        let is_outage = self
            .symptoms
            .iter()
            .any(|symptom| symptom.anomaly == "not-serving");
        if !is_outage {
            plan.workload.allow_unjudged_majority();
        }
        Ok(plan)
    }

    /// The time limits that the suite now states higher than they were recorded. Empty unless the failure is a
    /// missed deadline, which a higher limit could hide.
    fn list_raised_limits(&self, current: &Plan) -> TestConditions {
        let is_missed_deadline = self
            .symptoms
            .iter()
            .any(|symptom| is_liveness_checker(&symptom.checker));
        let mut raised = TestConditions::default();
        for (setting, limit, recorded) in [
            (Setting::Recovery, current.recovery, self.recovery),
            (Setting::Timeout, current.timeout, self.load.timeout),
        ] {
            if is_missed_deadline && current.origin.is_stated(setting) && limit > recorded {
                raised.set(&setting.key(), json!(limit));
            }
        }
        raised
    }

    /// The conditions of a `trial`, which [`to_plan`](Self::to_plan) has made from the `current` suite.
    pub(super) fn find_conditions(&self, current: &Plan, trial: &Plan) -> TestConditions {
        let mut conditions = TestConditions::from_plan(trial);
        conditions
            .settings
            .extend(self.list_raised_limits(current).settings);
        conditions
    }

    /// Stores in `changes` how the `current` suite and its `trial` differ from the conditions under which the
    /// failure occurred. Any such change rules out the verdict *fixed*.
    pub(crate) fn compare_with_suite(&mut self, current: &Plan, trial: &Plan) {
        let is_from_earlier_release = self.conditions.settings.is_empty();
        self.changes = if is_from_earlier_release {
            self.list_implied_changes(current, trial)
        } else {
            self.conditions
                .list_changes(&self.find_conditions(current, trial))
        };
    }

    /// For the file of an earlier release, which has no conditions: compares the few settings that its
    /// scenario implies.
    fn list_implied_changes(&self, current: &Plan, trial: &Plan) -> Vec<String> {
        let mut recorded = TestConditions::default();
        let mut now = self.list_raised_limits(current);
        recorded.set("nodes", json!(self.nodes));
        now.set("nodes", json!(trial.nodes));
        if self.switch {
            recorded.set("fabric", json!(FabricKind::Switch));
            now.set("fabric", json!(trial.fabric));
        }
        for (name, limit) in [("recovery", self.recovery), ("timeout", self.load.timeout)] {
            let is_raised = now.settings.contains_key(name);
            if is_raised {
                recorded.set(name, json!(limit));
            }
        }
        recorded.list_changes(&now)
    }

    /// What the faults of a trial must achieve.
    pub(super) fn list_achievements(&self) -> Achievements {
        let recorded = self.measured.achieved.clone().map(|kinds| Achievements {
            kinds,
            failovers: self.measured.failovers.clone(),
        });
        recorded.unwrap_or_else(|| Achievements::infer(&self.schedule))
    }

    /// Whether a step begins at this point.
    pub(super) fn strikes_at(&self, point: &str) -> bool {
        self.schedule.iter().any(|step| {
            matches!(&step.act, StepAction::Given { injection }
                if injection.detail["point"] == point || injection.detail["points"][0] == point)
        })
    }

    /// Whether a step strikes a node while it starts, or again during its recovery.
    pub(super) fn strikes_startup(&self) -> bool {
        self.schedule.iter().any(|step| {
            matches!(&step.act, StepAction::Given { injection }
                if !injection.detail["first_start_points"].is_null() || !injection.detail["points"][1].is_null())
        })
    }

    /// Makes the aimed faults of a trial try all points instead of the recorded ones. Those that are
    /// `covered`, by label and name, come last.
    pub(super) fn aim_at_all_points(
        &self,
        plan: &mut Plan,
        covered: &[(&(String, String), &PointCoverage)],
    ) {
        let is_aimed =
            |step: &mut ScheduleStep| self.fallback.iter().any(|it| it.fault == step.act.fault());
        let hold = plan
            .nemesis
            .schedule
            .extract_if(.., is_aimed)
            .map(|step| step.hold)
            .max();
        let hold = hold
            .unwrap_or(HumanDuration(Duration::ZERO))
            .max(HumanDuration::millis(1));
        (plan.nemesis.quiet, plan.nemesis.hold) = (
            AIMED_QUIET,
            DurationRange {
                from: hold,
                to: hold,
            },
        );
        // The limit for a recovery follows the system's speed, and leaves time for several strikes.
        plan.time = plan.time.max(match plan.recovery.0 {
            // The search did not know that speed yet.
            REACTION_MAX => Plan::default().recovery,
            _ => plan.recovery,
        });
        for mut entry in self.fallback.iter().cloned() {
            let label = plan.nemesis.coverage_goal(&entry).map(|goal| goal.label);
            let own = (covered.iter()).filter(|((of, _), _)| Some(of) == label.as_ref());
            entry.set_earlier_points(own.map(|((_, name), point)| (name, point)));
            plan.nemesis.faults.push(entry);
        }
    }
}

/// The random fault that replaces `step` if the point at which it struck no longer occurs: the entry of
/// `recorded` from which it was drawn, aimed at the same nodes. `None` unless the step is a recorded aimed
/// fault.
fn find_fallback(step: &ScheduleStep, recorded: &mut NemesisPlan) -> Option<FaultPlan> {
    let StepAction::Given { injection } = &step.act else {
        return None;
    };
    let fault = recorded
        .fault(&injection.fault)
        .filter(|fault| fault.as_aimed().is_some())?;
    let injected_options = &injection.detail["options"];
    // A plan may list the same fault twice: aimed at file calls, and aimed at requests. `needs` tells these
    // entries apart, since only the former needs a disk.
    let source = recorded.entries_mut().find(|entry| {
        entry.fault == injection.fault
            && fault.needs(&entry.options) == fault.needs(injected_options)
    });
    let options = source.map_or(injected_options, |entry| &entry.options);
    let options = options.as_object().cloned().unwrap_or_default();
    let mut entry = FaultPlan::new(&injection.fault, options.into());
    if fault.profile().strikes_nodes() {
        let nodes = injection.nodes.iter().map(ToString::to_string).collect();
        entry = entry.aimed_at(&Victims::Nodes(NodeSelector::Given(nodes)));
    }
    // The recorded points may have vanished with their files, and a path filter might match no others.
    entry.remove_path_filter();
    Some(entry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_needed_trials_are_the_fewest_that_miss_less_than_once_in_a_hundred() {
        for (failures, trials) in
            (1..30).flat_map(|trials| (1..=trials).map(move |it| (it, trials)))
        {
            let measured = Measurement {
                failures,
                trials,
                ..Measurement::default()
            };
            let miss = |count: u64| (1.0 - measured.rate().low).powi(count as i32);
            let needed = measured.trials_needed();
            assert!(
                miss(needed) < 0.01 && miss(needed - 1) >= 0.01,
                "{measured:?}"
            );
        }
    }
}
