//! Replays a recorded run with the same faults, and counts how often it fails in the same way.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use tribunal_nemesis::schedule::{NemesisPlan, ScheduleStep, StepStart};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::gap_tally::GapTally;
use tribunal_results::{Anomaly, History, Nanos, RunVerdict};

use super::engine::{
    Flow, TrialEngine, TrialOutcome, TrialRequest, TrialResult, TrialTally, trial_seed,
};
use super::executed::{ExecutedSchedule, list_reactions};
use super::symptom::Symptom;
use crate::record;
use crate::suite::{self, plan::Plan};

/// The workload of a replay lasts at least this long after the start of its last fault.
const LAST_FAULT_MARGIN: Duration = Duration::from_millis(10);

/// If a replay shows one of these anomalies, it has reproduced the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SoughtAnomalies(BTreeSet<String>);

impl SoughtAnomalies {
    /// Returns the symptoms in `verdict`. If the plan's `expect` list names one of its anomalies,
    /// returns that list instead.
    pub(crate) fn of(plan: &Plan, verdict: &RunVerdict) -> Self {
        if verdict
            .anomalies()
            .any(|anomaly| plan.expect.contains(&anomaly.name))
        {
            return Self(plan.expect.iter().cloned().collect());
        }
        Self(
            Symptom::list(verdict)
                .map(|(symptom, _)| symptom.anomaly)
                .collect(),
        )
    }

    /// Finds the earliest matching anomaly. An empty set matches every anomaly.
    pub(crate) fn find<'a>(&self, verdict: &'a RunVerdict) -> Option<&'a Anomaly> {
        Symptom::list(verdict)
            .filter(|(symptom, anomaly)| {
                self.0.is_empty() || self.0.iter().any(|it| symptom.matches(it, anomaly))
            })
            .map(|(_, anomaly)| anomaly)
            .min_by_key(|anomaly| anomaly.span.1)
    }

    pub(crate) fn classify(&self, result: &TrialResult) -> TrialOutcome {
        TrialOutcome::of(result, |verdict| self.find(verdict))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl std::fmt::Display for SoughtAnomalies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            return f.write_str("any anomaly");
        }
        let names: Vec<&str> = self.0.iter().map(String::as_str).collect();
        f.write_str(&names.join(" or "))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ReplayCase {
    pub dir: RunDir,
    pub plan: Plan,
    pub info: RunInfo,
    pub sought: SoughtAnomalies,
    pub(crate) executed: ExecutedSchedule,
    pub(crate) verdict: RunVerdict,
    /// When the nemesis started.
    pub(super) load_start: Nanos,
    /// How long a step with `until` has waited on average.
    pub(super) reaction: Duration,
}

impl ReplayCase {
    /// Reads a recorded run. `plan` must be the plan stored in `dir`.
    pub(crate) fn read(dir: RunDir, plan: Plan) -> anyhow::Result<Self> {
        let (info, verdict) = record::read(&dir).context("this run has no verdict")?;
        let journal = record::history(&dir.history())?;
        let load_start = workload_start(&journal.history, &info);
        let reactions = list_reactions(&plan.nemesis.schedule, &journal.history);
        Ok(Self {
            reaction: reactions.iter().map(|it| it.1).sum::<Duration>()
                / reactions.len().max(1) as u32,
            executed: ExecutedSchedule::read(&journal.history, &plan.nemesis, load_start),
            sought: SoughtAnomalies::of(&plan, &verdict),
            dir,
            plan,
            info,
            verdict,
            load_start,
        })
    }

    /// Reads a run that has just ended.
    pub(super) fn open(run: &Path) -> anyhow::Result<Self> {
        let dir = RunDir::at(run);
        let plan = suite::load_recorded_to_run(&dir.plan())?;
        Self::read(dir, plan.context("this run has no plan")?)
    }

    /// Looks for only these of the run's symptoms.
    pub(crate) fn seek(&mut self, symptoms: &BTreeSet<Symptom>) {
        self.sought = SoughtAnomalies(symptoms.iter().map(|it| it.anomaly.clone()).collect());
    }

    pub(crate) fn first_anomaly(&self) -> Option<&Anomaly> {
        self.sought.find(&self.verdict)
    }

    /// See [`Anomaly::shown_at`].
    pub(crate) fn shown_at(&self, anomaly: &Anomaly) -> Nanos {
        let journal = record::history(&self.dir.history());
        journal.map_or(anomaly.span.1, |journal| anomaly.shown_at(&journal.history))
    }

    /// Whether all calls of the anomaly are known to have ended within this many events of the history.
    pub(crate) fn has_anomaly_within(&self, events: u64) -> bool {
        let (Some(anomaly), Ok(journal)) =
            (self.first_anomaly(), record::history(&self.dir.history()))
        else {
            return false;
        };
        let has_ended = |invocation: &u64| {
            let call = journal.history.call_at(*invocation);
            call.and_then(|call| call.completed)
                .is_some_and(|end| end.index < events)
        };
        !anomaly.calls.is_empty() && anomaly.calls.iter().all(has_ended)
    }

    /// When the anomaly ended, measured from the start of the nemesis. A line of a log has no time.
    pub(super) fn found_at(&self) -> Option<Duration> {
        let end = self.first_anomaly()?.span.1;
        (end > 0).then(|| Duration::from_nanos(end.saturating_sub(self.load_start)))
    }

    /// How long the load of a similar plan lasts, including its waits for the system.
    pub(super) fn load_time(&self, plan: &Plan) -> Duration {
        let waits = plan
            .nemesis
            .schedule
            .iter()
            .filter(|it| it.has_until())
            .count();
        plan.time.0 + self.reaction * waits as u32
    }

    /// How long a whole trial of a similar plan takes.
    pub(super) fn run_time(&self, plan: &Plan) -> Duration {
        Duration::from_nanos(self.load_start) + self.load_time(plan)
    }

    /// How long a trial takes to show the anomaly, including the start of its nodes.
    pub(super) fn trial_time(&self) -> Duration {
        Duration::from_nanos(self.load_start)
            + self.found_at().unwrap_or(self.load_time(&self.plan))
    }

    /// The plan with the recorded faults as its schedule, instead of random faults.
    pub(crate) fn again(&self) -> Plan {
        let mut plan = self.plan.clone();
        // A trial seeks only anomalies.
        plan.gates.clear();
        plan.nemesis = NemesisPlan {
            schedule: self.executed.steps.clone(),
            ..NemesisPlan::default()
        };
        if self.executed.steps.iter().any(|step| step.has_events()) {
            // Such a step has no recorded time, which would keep it within the budget.
            plan.nemesis.budget = self.plan.nemesis.budget;
        }
        let has_stops = (self.plan.nemesis.schedule.iter()).any(ScheduleStep::stops_schedule);
        // Random faults go on while a run waits for evidence, and failed work is retried after its time.
        let has_late_faults = !self.plan.nemesis.faults.is_empty() || plan.has_operator_work();
        if has_stops || has_late_faults || plan.nemesis.can_fall_behind() {
            // The recorded run may itself have lasted longer than its time.
            for step in &self.executed.steps {
                if let StepStart::At(at) = step.start {
                    let hold = step.hold.0 * u32::from(step.has_until());
                    plan.time.0 = plan.time.0.max(at.0 + hold + LAST_FAULT_MARGIN);
                }
            }
        }
        // The plan's forks refer to instants of the recorded history, which are meaningless in the
        // new history of a replay.
        if let Some(machine) = &mut plan.deterministic {
            machine.forks.clear();
        }
        plan
    }

    /// Runs the suite `file`, which holds [`again`](Self::again). `on_trial` also gets the number of trials
    /// so far, and the reason why a pass says little, if there is one.
    pub(crate) async fn replay(
        &self,
        (file, trials, until_fail): (&Path, u64, bool),
        engine: TrialEngine<'_>,
        mut on_trial: impl FnMut(u64, (&TrialOutcome, &TrialResult), Option<String>),
    ) -> ReplayTotals {
        let (plan, mut totals) = (self.again(), ReplayTotals::default());
        let requests = (0..trials).map(|number| {
            let seed = Some(trial_seed(&plan, number)).filter(|seed| *seed != plan.seed);
            let request = TrialRequest::of_suite(file).with(["--fail-fast"]);
            request.with(seed.map(|seed| format!("--seed={seed}")))
        });
        let count = |result: TrialResult| {
            let outcome = self.sought.classify(&result);
            totals.tally.add(&outcome);
            match &result {
                Ok(run) => totals.gaps.add_run(&run.run, &run.verdict),
                Err(reason) => totals.gaps.add_missing_verdict(reason, false),
            }
            let passed = result.iter().find(|_| outcome == TrialOutcome::Nothing);
            let doubt = passed.and_then(|run| {
                record::history(&RunDir::at(&run.directory).history())
                    .and_then(|journal| self.describe_missed_faults(&journal.history))
                    .unwrap_or_else(|error| Some(format!("its faults are unknown: {error:#}")))
            });
            totals.incomplete += u64::from(doubt.is_some());
            on_trial(totals.tally.total(), (&outcome, &result), doubt);
            match until_fail && totals.tally.found > 0 {
                true => Flow::Cancel,
                false => Flow::Continue,
            }
        };
        engine.run_each(requests, count).await;
        totals
    }

    /// Says why a trial with this history, which has passed, says little.
    fn describe_missed_faults(&self, trial: &History) -> anyhow::Result<Option<String>> {
        if let Some(fault) = self.executed.find_partly_recorded() {
            return Ok(Some(format!(
                "the run ended during `{fault}`, and its record lacks some of that fault's choices"
            )));
        }
        let steps = &self.executed.steps;
        let mut missed = self.executed.count_missed_in(trial);
        if steps.iter().any(ScheduleStep::has_until) {
            let recorded = record::history(&self.dir.history())?.history;
            let wanted = list_reactions(&self.plan.nemesis.schedule, &recorded).len();
            missed = missed.max(wanted.saturating_sub(list_reactions(steps, trial).len()));
        }
        let total = steps.len();
        Ok((missed > 0)
            .then(|| format!("{missed} of the {total} faults could not be repeated in full")))
    }
}

#[derive(Default)]
pub(crate) struct ReplayTotals {
    pub(crate) tally: TrialTally,
    /// The trials that passed, but may not have repeated all faults.
    incomplete: u64,
    gaps: GapTally,
}

impl ReplayTotals {
    pub(crate) fn open_gaps(&self, plan: &str) -> Vec<Gap> {
        let (mut gaps, incomplete) = (self.gaps.open_gaps(plan, &[]), self.incomplete);
        // A replay repeats the recorded points, and seeks no others.
        gaps.retain(|gap| gap.kind != GapKind::UncoveredPoints);
        if self.tally.rate().trials == 0 && !gaps.iter().any(|gap| gap.is_required) {
            gaps.push(Gap::new(GapKind::InsufficientEvidence, "no trial passed").required());
        }
        if incomplete > 0 {
            let text = format!("{incomplete} of the trials passed without repeating every fault");
            let remedy = "lower --jobs; if the system has changed or the record is incomplete, replay the failure that `shrink` has saved";
            let gap = Gap::new(GapKind::UnusedFault, text).with_remedy(remedy);
            gaps.push(gap.required_if(incomplete == self.tally.passed));
        }
        gaps
    }
}

/// Returns when the nemesis started: with the first operation after the workload's preparation.
fn workload_start(history: &History, info: &RunInfo) -> Nanos {
    let first = history.calls().iter().map(|call| call.invoked.time).min();
    let preparation = info.phases.iter().find(|(name, _)| name == "preparation");
    let preparation = preparation.map_or(0, |(_, millis)| (millis * 1e6) as Nanos);
    first.unwrap_or(0).saturating_add(preparation)
}

#[cfg(test)]
mod tests;
