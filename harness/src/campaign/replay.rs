//! Replays a recorded run with the same faults, and counts how often it fails in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value as Json;
use tribunal_nemesis::Injection;
use tribunal_nemesis::schedule::{NemesisPlan, ScheduleStep, StepAction, StepStart};
use tribunal_results::options::HumanDuration;
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::gap_tally::GapTally;
use tribunal_results::{Anomaly, FaultPhase, History, Nanos, RunVerdict};

use super::engine::{
    Flow, TrialEngine, TrialOutcome, TrialRequest, TrialResult, TrialTally, trial_seed,
};
use super::symptom::Symptom;
use crate::program::clock::nanos;
use crate::record;
use crate::suite::{self, plan::Plan};

/// A fault that was still active when the recorded history ended lasts this much longer in the
/// replay.
const UNHEALED_EXTRA_HOLD: Duration = Duration::from_millis(500);

/// The workload of a replay lasts at least this long after the start of its last fault.
const LAST_FAULT_MARGIN: Duration = Duration::from_millis(10);

/// If a replay shows one of these anomalies, it has reproduced the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SoughtAnomalies(BTreeSet<String>);

impl SoughtAnomalies {
    /// Returns the symptoms in `verdict`. If the plan's `expect` list names one of its anomalies,
    /// returns that list instead.
    pub fn of(plan: &Plan, verdict: &RunVerdict) -> Self {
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
    pub fn find<'a>(&self, verdict: &'a RunVerdict) -> Option<&'a Anomaly> {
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

    pub fn is_empty(&self) -> bool {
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
pub struct ReplayCase {
    pub dir: RunDir,
    pub plan: Plan,
    pub info: RunInfo,
    pub sought: SoughtAnomalies,
    /// The injected faults, as steps that repeat them.
    pub executed: Vec<ScheduleStep>,
    pub(crate) verdict: RunVerdict,
    /// When the nemesis started.
    pub(super) load_start: Nanos,
    /// How long a step with `until` has waited on average.
    pub(super) reaction: Duration,
}

impl ReplayCase {
    /// Reads a recorded run. `plan` must be the plan stored in `dir`.
    pub fn read(dir: RunDir, plan: Plan) -> anyhow::Result<Self> {
        let (info, verdict) = record::read(&dir).context("this run has no verdict")?;
        let journal = record::history(&dir.history())?;
        let load_start = workload_start(&journal.history, &info);
        let reactions = list_reactions(&plan.nemesis.schedule, &journal.history);
        Ok(Self {
            reaction: reactions.iter().map(|it| it.1).sum::<Duration>()
                / reactions.len().max(1) as u32,
            executed: executed_steps(&journal.history, &plan.nemesis, load_start),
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
    pub fn again(&self) -> Plan {
        let mut plan = self.plan.clone();
        // A trial seeks only anomalies.
        plan.gates.clear();
        plan.nemesis = NemesisPlan {
            schedule: self.executed.clone(),
            ..NemesisPlan::default()
        };
        if self.executed.iter().any(|step| step.has_events()) {
            // Such a step has no recorded time, which would keep it within the budget.
            plan.nemesis.budget = self.plan.nemesis.budget;
        }
        let has_stops = (self.plan.nemesis.schedule.iter()).any(ScheduleStep::stops_schedule);
        if has_stops || plan.nemesis.can_fall_behind() {
            // The recorded run may itself have lasted longer than its time.
            for step in &self.executed {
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
            let doubt = passed.and_then(|run| self.describe_missed_faults(&run.directory));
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

    fn describe_missed_faults(&self, trial: &Path) -> Option<String> {
        let (journal, total) = (
            record::history(&RunDir::at(trial).history()),
            self.executed.len(),
        );
        let count = |history: &History| {
            let mut missed = count_missed_steps(&self.executed, history);
            if self.executed.iter().any(ScheduleStep::has_until) {
                let recorded = record::history(&self.dir.history())?.history;
                let wanted = list_reactions(&self.plan.nemesis.schedule, &recorded).len();
                missed = missed
                    .max(wanted.saturating_sub(list_reactions(&self.executed, history).len()));
            }
            Ok(missed)
        };
        match journal.and_then(|it| count(&it.history)) {
            Ok(0) => None,
            Ok(missed) => Some(format!(
                "{missed} of the {total} faults could not be repeated in full"
            )),
            Err(e) => Some(format!("its faults are unknown: {e:#}")),
        }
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
            let remedy = "lower --jobs; if the system has changed, replay the failure that `shrink` has saved";
            let gap = Gap::new(GapKind::UnusedFault, text).with_remedy(remedy);
            gaps.push(gap.required_if(incomplete == self.tally.passed));
        }
        gaps
    }
}

/// Counts the steps that a history does not repeat in full.
pub(super) fn count_missed_steps(steps: &[ScheduleStep], history: &History) -> usize {
    count_missing(steps, &executed_steps(history, &NemesisPlan::default(), 0))
}

/// For each step whose `until` has occurred, its fault and the time until then. A step during which the
/// run was frozen counts, with no time.
pub(super) fn list_reactions(steps: &[ScheduleStep], history: &History) -> Vec<(String, Duration)> {
    let spans = history.fault_spans().into_iter();
    let complete = spans.filter(|it| it.skipped.is_none() && it.shortfall().is_none());
    Vec::from_iter(complete.filter_map(|span| {
        let step = steps.get(span.id as usize).filter(|it| it.has_until())?;
        let length = Duration::from_nanos(span.to.unwrap_or(span.from).saturating_sub(span.from));
        Some((span.fault, length.saturating_sub(step.hold.0)))
    }))
}

fn count_missing(recorded: &[ScheduleStep], repeated: &[ScheduleStep]) -> usize {
    fn fault_and_points(step: &ScheduleStep) -> (&str, Option<(&Json, &Json)>) {
        let StepAction::Given { injection } = &step.act else {
            return (step.act.fault(), None);
        };
        let detail = &injection.detail;
        (
            &injection.fault,
            detail
                .get("points")
                .or(detail.get("point"))
                .map(|it| (it, &detail["retries"])),
        )
    }
    let mut missing: Vec<_> = recorded.iter().map(fault_and_points).collect();
    for fault in repeated.iter().map(fault_and_points) {
        if let Some(index) = missing
            .iter()
            .position(|it| *it == fault || *it == (fault.0, None))
        {
            missing.swap_remove(index);
        }
    }
    missing.len()
}

/// Returns when the nemesis started: with the first operation after the workload's preparation.
fn workload_start(history: &History, info: &RunInfo) -> Nanos {
    let first = history.calls().iter().map(|call| call.invoked.time).min();
    let preparation = info.phases.iter().find(|(name, _)| name == "preparation");
    let preparation = preparation.map_or(0, |(_, millis)| (millis * 1e6) as Nanos);
    first.unwrap_or(0).saturating_add(preparation)
}

#[derive(Default)]
struct RecordedFault {
    inject: Option<Nanos>,
    injected: Option<(Nanos, Injection)>,
    heal: Option<Nanos>,
}

/// Converts the injected faults to schedule steps. Triggered steps keep their triggers. Times are
/// relative to `load_start`, since startup takes longer in some runs.
fn executed_steps(history: &History, plan: &NemesisPlan, load_start: Nanos) -> Vec<ScheduleStep> {
    let mut faults: BTreeMap<u64, RecordedFault> = BTreeMap::new();
    for (time, event) in history.fault_events() {
        let fault = faults.entry(event.id).or_default();
        match event.phase {
            FaultPhase::Inject => fault.inject = Some(time),
            FaultPhase::Injected if event.skipped.is_none() => {
                let injection = serde_json::from_value(event.injection.clone());
                fault.injected = injection.ok().map(|i| (time, without_pids(i)));
            }
            FaultPhase::Heal => fault.heal = Some(time),
            FaultPhase::Injected | FaultPhase::Healed => {}
        }
    }
    let end = history.end().map_or(0, |end| end.time) + UNHEALED_EXTRA_HOLD.as_nanos() as Nanos;
    let has_stops = plan.schedule.iter().any(ScheduleStep::stops_schedule);
    // The clock of the replay is paused during the waits for reactions.
    let mut waited = 0;
    let step = |(id, fault): (u64, RecordedFault)| {
        // Skipped faults have no injection, and yield no step.
        let (injected, injection) = fault.injected?;
        let at = fault.inject?.saturating_sub(load_start + waited);
        let hold = fault.heal.unwrap_or(end).saturating_sub(injected);
        let planned = usize::try_from(id)
            .ok()
            .and_then(|id| plan.schedule.get(id));
        // Its events and their node may differ in a replay, and the fault must follow them.
        if let Some(step) = planned.filter(|step| step.has_events()) {
            let mut step = step.clone();
            // It has waited for the random faults before it, which are steps now.
            if step.stops_schedule()
                && !plan.faults.is_empty()
                && matches!(step.start, StepStart::At(_))
            {
                step.start = StepStart::At(truncate_to_micros(at));
                waited += hold.saturating_sub(nanos(step.hold.0));
            }
            return Some(step);
        }
        let start = match planned.map(|step| &step.start) {
            Some(StepStart::When(trigger)) => StepStart::When(trigger.clone()),
            // Its recorded time includes the waits of other steps.
            Some(start) if has_stops && plan.faults.is_empty() => start.clone(),
            _ => StepStart::At(truncate_to_micros(at)),
        };
        Some(ScheduleStep {
            start,
            hold: truncate_to_micros(hold.max(1000)),
            act: StepAction::Given { injection },
        })
    };
    let mut steps: Vec<(u64, RecordedFault)> = faults.into_iter().collect();
    steps.sort_by_key(|(_, fault)| fault.inject);
    steps.into_iter().filter_map(step).collect()
}

/// Clears the process ids, which are set anew when the fault is injected again.
fn without_pids(mut injection: Injection) -> Injection {
    if let Some(Json::Object(pids)) = injection.detail.get_mut("pids") {
        pids.values_mut().for_each(|pid| *pid = Json::Null);
    }
    injection
}

/// Rounds a time down to microseconds, the resolution of plans.
fn truncate_to_micros(nanos: Nanos) -> HumanDuration {
    HumanDuration(Duration::from_micros(nanos / 1000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use tribunal_results::history::journal;

    const HISTORY: &str = r#"{"format":"tribunal-history","version":1,"nodes":["n1","n2"]}
{"index":0,"time":100000000,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
{"index":1,"time":600000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":1,"phase":"inject"}}
{"index":2,"time":610000000,"process":"nemesis","type":"info","f":"kill","value":{"id":1,"phase":"injected","injection":{"fault":"kill","nodes":["n1"],"links":[],"what":"kill n1","detail":{"pids":{"n1":7}}}}}
{"index":3,"time":700000000,"process":"nemesis","type":"invoke","f":"delay","value":{"id":0,"phase":"inject"}}
{"index":4,"time":700000000,"process":"nemesis","type":"info","f":"delay","value":{"id":0,"phase":"injected","skipped":"no node"}}
{"index":5,"time":910000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":1,"phase":"heal"}}
{"index":6,"time":950000000,"process":"nemesis","type":"invoke","f":"pause","value":{"id":2,"phase":"inject"}}
{"index":7,"time":960000000,"process":"nemesis","type":"info","f":"pause","value":{"id":2,"phase":"injected","injection":{"fault":"pause","nodes":["n2"],"links":[],"what":"pause n2","detail":{}}}}
{"index":8,"time":1160000000,"process":0,"node":"n1","type":"info","f":"read","key":1}
"#;

    fn history() -> History {
        journal::read(HISTORY.as_bytes()).unwrap().history
    }

    #[test]
    fn executed_steps_are_relative_to_the_first_operation_and_omit_skipped_faults() {
        let start = workload_start(&history(), &RunInfo::default());
        let steps = json!(executed_steps(&history(), &NemesisPlan::default(), start));
        assert_eq!(steps.as_array().unwrap().len(), 2, "{steps}");
        assert_eq!(
            (&steps[0]["at"], &steps[0]["hold"]),
            (&json!("500ms"), &json!("300ms"))
        );
        assert_eq!(steps[0]["injection"]["what"], "kill n1");
        // In force until the end, and a little longer.
        assert_eq!(
            (&steps[1]["at"], &steps[1]["hold"]),
            (&json!("850ms"), &json!("700ms"))
        );
    }

    #[test]
    fn the_preparation_is_not_part_of_the_schedule() {
        let info = RunInfo {
            phases: vec![("connect".into(), 7.0), ("preparation".into(), 250.5)],
            ..RunInfo::default()
        };
        assert_eq!(workload_start(&history(), &info), 350_500_000);
    }

    #[test]
    fn a_fault_is_missing_unless_all_its_points_were_struck() {
        let crashes = |sequences: &[&[&str]]| -> Vec<ScheduleStep> {
            let step = |points| {
                let injection =
                    json!({"fault": "crash-point", "nodes": [], "detail": {"points": points}});
                serde_json::from_value(json!({"at": "1s", "injection": injection})).unwrap()
            };
            sequences.iter().map(step).collect()
        };
        let recorded = crashes(&[&["a"], &["a"], &["a", "b"]]);
        assert_eq!(count_missing(&recorded, &recorded), 0);
        assert_eq!(
            count_missing(&recorded, &crashes(&[&["a"], &["a"], &["a"]])),
            1
        );
        assert_eq!(count_missing(&recorded, &crashes(&[&["a"]])), 2);
    }

    #[test]
    fn triggered_steps_keep_their_trigger() {
        let delay = json!({"at": "1s", "hold": "1s", "type": "delay"});
        let kill = json!({"when": {"ok": "read", "count": 9}, "hold": "1s", "type": "kill"});
        let plan = NemesisPlan {
            schedule: serde_json::from_value(json!([delay, kill])).unwrap(),
            ..NemesisPlan::default()
        };
        let steps = json!(executed_steps(&history(), &plan, 0));
        assert_eq!(steps[0]["when"], json!({"ok": "read", "count": 9}));
        assert_eq!(steps[0]["injection"]["nodes"], json!(["n1"]));
    }
}
