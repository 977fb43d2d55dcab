//! Replays a recorded run with the same faults, and counts how often it fails in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value as Json;
use tokio::sync::watch;
use tribunal_nemesis::Injection;
use tribunal_nemesis::schedule::{NemesisPlan, ScheduleStep, StepAction, StepStart};
use tribunal_results::options::HumanDuration;
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{Anomaly, FaultPhase, History, Nanos, ResultClass, RunVerdict};

use super::pool::{self, PoolControl, RunOutput, run_tribunal};
use super::symptom::Symptom;
use crate::record;
use crate::suite::plan::Plan;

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
                self.0.is_empty()
                    || self.0.contains(&symptom.anomaly)
                    || self.0.contains(&anomaly.name)
            })
            .map(|(_, anomaly)| anomaly)
            .min_by_key(|anomaly| anomaly.span.1)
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
    /// The end time of the anomaly, measured from the start of the nemesis.
    pub found_at: Option<Duration>,
}

impl ReplayCase {
    /// Reads a recorded run. `plan` must be the plan stored in `dir`.
    pub fn read(dir: RunDir, plan: Plan) -> anyhow::Result<Self> {
        let (info, verdict) = record::read(&dir).context("this run has no verdict")?;
        let journal = record::history(&dir.history())?;
        let sought = SoughtAnomalies::of(&plan, &verdict);
        let load_start = workload_start(&journal.history, &info);
        let anomaly = sought.find(&verdict);
        Ok(Self {
            executed: executed_steps(&journal.history, &plan.nemesis, load_start),
            found_at: anomaly.map(|a| Duration::from_nanos(a.span.1.saturating_sub(load_start))),
            dir,
            plan,
            info,
            sought,
        })
    }

    /// Looks for only these of the run's symptoms.
    pub(crate) fn seek(&mut self, symptoms: &BTreeSet<Symptom>) {
        let end = |case: &Self| {
            case.first_anomaly()
                .ok()
                .flatten()
                .map_or(0, |it| it.span.1)
        };
        let earliest = end(self);
        self.sought = SoughtAnomalies(symptoms.iter().map(|it| it.anomaly.clone()).collect());
        let later = Duration::from_nanos(end(self).saturating_sub(earliest));
        self.found_at = self.found_at.map(|time| time + later);
    }

    /// Returns the seed for each trial; `None` keeps the plan's seed. Trials of a deterministic
    /// plan get distinct seeds, since they would otherwise all be identical.
    pub(crate) fn trial_seeds(
        plan: &Plan,
        trials: u64,
    ) -> impl Iterator<Item = Option<u64>> + use<> {
        let first = plan.deterministic.is_some().then_some(plan.seed);
        (0..trials).map(move |trial| Some(first?.wrapping_add(trial)))
    }

    /// Reads the verdict from disk, and returns its first matching anomaly.
    pub(crate) fn first_anomaly(&self) -> anyhow::Result<Option<Anomaly>> {
        let (_, verdict) = record::read(&self.dir)?;
        let anomaly = self.sought.find(&verdict);
        Ok(anomaly.cloned())
    }

    /// The plan with the recorded faults as its schedule, instead of random faults.
    pub fn again(&self) -> Plan {
        let mut plan = self.plan.clone();
        plan.nemesis = NemesisPlan {
            schedule: self.executed.clone(),
            ..NemesisPlan::default()
        };
        if self.executed.iter().any(|step| !step.awaited().is_null()) {
            // Such a step has no recorded time, which would keep it within the budget.
            plan.nemesis.budget = self.plan.nemesis.budget;
        }
        if plan.nemesis.can_fall_behind() {
            // The recorded run may itself have lasted longer than its time.
            for step in &self.executed {
                if let StepStart::At(at) = step.start {
                    plan.time.0 = plan.time.0.max(at.0 + LAST_FAULT_MARGIN);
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

    /// Counts the recorded faults that a trial did not inject, or that missed one of their points.
    pub(crate) fn count_missed_faults(&self, trial: &Path) -> anyhow::Result<usize> {
        let history = record::history(&RunDir::at(trial).history())?.history;
        Ok(count_missed_steps(&self.executed, &history))
    }
}

/// Counts the steps that a history does not repeat in full.
pub(super) fn count_missed_steps(steps: &[ScheduleStep], history: &History) -> usize {
    count_missing(steps, &executed_steps(history, &NemesisPlan::default(), 0))
}

/// The faults that a run has injected; none if its history cannot be read.
pub(crate) fn read_executed_steps(run: &Path) -> Vec<ScheduleStep> {
    let journal = record::history(&RunDir::at(run).history());
    journal.map_or_else(
        |_| Vec::new(),
        |it| executed_steps(&it.history, &NemesisPlan::default(), 0),
    )
}

fn count_missing(recorded: &[ScheduleStep], repeated: &[ScheduleStep]) -> usize {
    fn fault_and_points(step: &ScheduleStep) -> (&str, Option<&Json>) {
        let StepAction::Given { injection } = &step.act else {
            return (step.act.fault(), None);
        };
        let detail = &injection.detail;
        (
            &injection.fault,
            detail.get("points").or(detail.get("point")),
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
pub(super) fn workload_start(history: &History, info: &RunInfo) -> Nanos {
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
    let step = |(id, fault): (u64, RecordedFault)| {
        // Skipped faults have no injection, and yield no step.
        let (injected, injection) = fault.injected?;
        let at = fault.inject?.saturating_sub(load_start);
        let hold = fault.heal.unwrap_or(end).saturating_sub(injected);
        let planned = usize::try_from(id)
            .ok()
            .and_then(|id| plan.schedule.get(id));
        // Its events and their node may differ in a replay, and the fault must follow them.
        if let Some(step) = planned.filter(|step| !step.awaited().is_null()) {
            return Some(step.clone());
        }
        let start = match planned.map(|step| &step.start) {
            Some(StepStart::When(trigger)) => StepStart::When(trigger.clone()),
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

#[derive(Clone, Debug, PartialEq)]
pub enum ReplayOutcome {
    /// The recorded anomaly occurred again. Holds its name, and its end time since the start of the
    /// run.
    Same(String, Duration),
    /// A different anomaly occurred. Holds its name.
    Other(String),
    Nothing,
    /// There is no verdict, for this reason.
    Broken(String),
}

#[derive(Clone, Debug)]
pub struct ReplayBatch {
    /// The path of a suite file that contains only the run to replay.
    pub file: PathBuf,
    pub out: PathBuf,
    pub sought: SoughtAnomalies,
    pub jobs: usize,
    /// Whether to remove each run directory when its trial ends.
    pub forget: bool,
}

#[derive(Clone, Debug)]
pub struct ReplayTrial {
    pub shown: ReplayOutcome,
    pub(crate) verdict: Option<RunVerdict>,
    /// `None` if the run left no directory, or it was removed.
    pub directory: Option<PathBuf>,
}

impl ReplayBatch {
    /// Runs up to `max_trials` trials, until `on_trial` returns false or `stop` turns true. Kills
    /// the trials that are still running then.
    pub async fn run(
        &self,
        max_trials: u64,
        stop: &mut watch::Receiver<bool>,
        mut on_trial: impl FnMut(ReplayTrial) -> bool,
    ) {
        let seeds = (0..max_trials).map(|_| None);
        self.run_with_seeds(seeds, stop, |_, result| on_trial(result))
            .await;
    }

    /// Like [`run`](Self::run), with these seeds; `None` is the seed of the plan.
    pub(crate) async fn run_with_seeds(
        &self,
        seeds: impl Iterator<Item = Option<u64>>,
        stop: &mut watch::Receiver<bool>,
        mut on_trial: impl FnMut(Option<u64>, ReplayTrial) -> bool,
    ) {
        let trials = seeds.map(|seed| {
            let trial = self.clone().run_once(seed);
            async move { (seed, trial.await) }
        });
        let mut stopped = stop.clone();
        let on_result = |result: Result<(Option<u64>, ReplayTrial), String>| {
            let broken = |reason| ReplayTrial {
                shown: ReplayOutcome::Broken(reason),
                verdict: None,
                directory: None,
            };
            let (seed, result) = result.unwrap_or_else(|reason| (None, broken(reason)));
            match on_trial(seed, result) {
                true => PoolControl::Begin,
                false => PoolControl::End,
            }
        };
        // Running trials are dropped, which kills them.
        tokio::select! {
            biased;
            Ok(_) = stopped.wait_for(|stopped| *stopped) => {}
            () = pool::run(trials, self.jobs, stop, on_result) => {}
        }
    }

    async fn run_once(self, seed: Option<u64>) -> ReplayTrial {
        let mut args = vec![
            "run".into(),
            self.file.clone().into_os_string(),
            "--fail-fast".into(),
        ];
        args.extend(seed.map(|seed| format!("--seed={seed}").into()));
        let output = run_tribunal(args, &self.out, None).await;
        let outcome = match &output {
            Ok(output) => classify_replay(&self.sought, output),
            Err(reason) => ReplayOutcome::Broken(reason.clone()),
        };
        let (verdict, mut directory) = output
            .ok()
            .map(|output| (output.verdict, output.directory))
            .unzip();
        if self.forget {
            // A failure is harmless: `shrink` removes the whole folder when it finishes.
            let _ignored = directory.take().map(std::fs::remove_dir_all);
        }
        ReplayTrial {
            shown: outcome,
            verdict,
            directory,
        }
    }
}

pub(super) fn classify_replay(sought: &SoughtAnomalies, output: &RunOutput) -> ReplayOutcome {
    let verdict = &output.verdict;
    // Check the anomalies rather than the result class, because a run that finds an expected
    // anomaly has the class `Pass`.
    if let Some(anomaly) = sought.find(verdict) {
        let at = Duration::from_nanos(anomaly.span.1);
        return ReplayOutcome::Same(anomaly.name.clone(), at);
    }
    if let Some(other) = verdict.headline() {
        return ReplayOutcome::Other(other.name.clone());
    }
    match verdict.class {
        ResultClass::HarnessError | ResultClass::Interrupted => {
            ReplayOutcome::Broken(verdict.claim.clone())
        }
        _ => ReplayOutcome::Nothing,
    }
}

/// Re-exports that keep the import paths of earlier releases working.
pub mod batch {
    pub use super::{ReplayBatch, ReplayOutcome, ReplayTrial};
}

/// See [`batch`].
pub mod case {
    pub use super::{ReplayCase, SoughtAnomalies};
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

    #[test]
    fn trials_in_the_deterministic_machine_have_seeds_of_their_own() {
        let mut plan = Plan {
            seed: 7,
            ..Plan::default()
        };
        let seeds = |plan: &Plan| ReplayCase::trial_seeds(plan, 2).collect::<Vec<_>>();
        assert_eq!(seeds(&plan), [None, None]);
        plan.deterministic.get_or_insert_default();
        assert_eq!(seeds(&plan), [Some(7), Some(8)]);
    }
}
