//! Runs a recorded run again with the executed faults, and counts how often it fails likewise.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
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
use crate::judge::{child, show};
use crate::suite::plan::Plan;

/// If a fault was still in force at the end of the record, it is held this much longer.
const BEYOND_THE_END: Duration = Duration::from_millis(500);

/// If a replay shows one of these anomalies, it has reproduced the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SoughtAnomalies(BTreeSet<String>);

impl SoughtAnomalies {
    /// The anomalies of a verdict. All that the plan expects count as the same finding.
    pub fn of(plan: &Plan, verdict: &RunVerdict) -> Self {
        let mut names: BTreeSet<String> = verdict.anomalies().map(|a| a.name.clone()).collect();
        if plan.expect.iter().any(|name| names.contains(name)) {
            names = plan.expect.iter().cloned().collect();
        }
        Self(names)
    }

    /// The earliest anomaly with one of these names, or of any name if there are none.
    pub fn find<'a>(&self, verdict: &'a RunVerdict) -> Option<&'a Anomaly> {
        verdict
            .anomalies()
            .filter(|anomaly| self.0.is_empty() || self.0.contains(&anomaly.name))
            .min_by_key(|anomaly| anomaly.span.1)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl std::fmt::Display for SoughtAnomalies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            return f.write_str("anything");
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
    /// When the anomaly was complete, since the first operation.
    pub found_at: Option<Duration>,
}

impl ReplayCase {
    /// `plan` is that of the run directory.
    pub fn read(dir: RunDir, plan: Plan) -> anyhow::Result<Self> {
        let (info, verdict) = show::read(&dir).context("this run has no verdict")?;
        let journal = child::history(&dir.history())?;
        let sought = SoughtAnomalies::of(&plan, &verdict);
        let begun = workload_start(&journal.history);
        let found = sought.find(&verdict);
        Ok(Self {
            executed: executed(&journal.history, &plan.nemesis),
            found_at: found.map(|a| Duration::from_nanos(a.span.1.saturating_sub(begun))),
            dir,
            plan,
            info,
            sought,
        })
    }

    /// The seeds of trials: different ones in the deterministic machine, which repeats each exactly.
    pub(crate) fn seeds(plan: &Plan, trials: u64) -> impl Iterator<Item = Option<u64>> + use<> {
        let first = plan.deterministic.is_some().then_some(plan.seed);
        (0..trials).map(move |trial| Some(first?.wrapping_add(trial)))
    }

    /// The first anomaly of the verdict on disk that is sought.
    pub(crate) fn first_anomaly(&self) -> anyhow::Result<Option<Anomaly>> {
        let (_, verdict) = show::read(&self.dir)?;
        let found = self.sought.find(&verdict);
        Ok(found.cloned())
    }

    /// The plan with the recorded faults as its schedule, so that none is drawn.
    pub fn again(&self) -> Plan {
        let mut plan = self.plan.clone();
        plan.nemesis = NemesisPlan {
            schedule: self.executed.clone(),
            ..NemesisPlan::default()
        };
        // Forks are instants of the recorded history, and mean nothing in another one.
        if let Some(machine) = &mut plan.deterministic {
            machine.forks.clear();
        }
        plan
    }
}

/// When the first operation was invoked. The nemesis starts then, too.
fn workload_start(history: &History) -> Nanos {
    let calls = history.calls().iter();
    calls.map(|call| call.invoked.time).min().unwrap_or(0)
}

#[derive(Default)]
struct RecordedFault {
    inject: Option<Nanos>,
    injected: Option<(Nanos, Injection)>,
    heal: Option<Nanos>,
}

/// The injected faults as steps. Steps that waited for an event wait for it again.
fn executed(history: &History, plan: &NemesisPlan) -> Vec<ScheduleStep> {
    let mut faults: BTreeMap<u64, RecordedFault> = BTreeMap::new();
    for (time, event) in history.fault_events() {
        let moments = faults.entry(event.id).or_default();
        match event.phase {
            FaultPhase::Inject => moments.inject = Some(time),
            FaultPhase::Injected if event.skipped.is_none() => {
                let injection = serde_json::from_value(event.injection.clone());
                moments.injected = injection.ok().map(|i| (time, without_pids(i)));
            }
            FaultPhase::Heal => moments.heal = Some(time),
            FaultPhase::Injected | FaultPhase::Healed => {}
        }
    }
    let begun = workload_start(history);
    let end = history.end().map_or(0, |end| end.time) + BEYOND_THE_END.as_nanos() as Nanos;
    let step = |(id, moments): (u64, RecordedFault)| {
        let (injected, injection) = moments.injected?;
        let at = moments.inject?.saturating_sub(begun);
        let hold = moments.heal.unwrap_or(end).saturating_sub(injected);
        let written = usize::try_from(id)
            .ok()
            .and_then(|id| plan.schedule.get(id));
        let start = match written.map(|step| &step.start) {
            Some(StepStart::When(cue)) => StepStart::When(cue.clone()),
            _ => StepStart::At(micros(at)),
        };
        Some(ScheduleStep {
            start,
            hold: micros(hold.max(1000)),
            act: StepAction::Given { injection },
        })
    };
    let mut steps: Vec<(u64, RecordedFault)> = faults.into_iter().collect();
    steps.sort_by_key(|(_, moments)| moments.inject);
    steps.into_iter().filter_map(step).collect()
}

/// Clears the process ids, which are set anew when the fault is injected again.
fn without_pids(mut injection: Injection) -> Injection {
    if let Some(Json::Object(pids)) = injection.detail.get_mut("pids") {
        pids.values_mut().for_each(|pid| *pid = Json::Null);
    }
    injection
}

/// Plans have a resolution of microseconds.
fn micros(nanos: Nanos) -> HumanDuration {
    HumanDuration(Duration::from_micros(nanos / 1000))
}

#[derive(Clone, Debug, PartialEq)]
pub enum ReplayOutcome {
    /// The anomaly that is sought, and when it was complete, since the run began.
    Same(String, Duration),
    /// The name of another anomaly.
    Other(String),
    Nothing,
    /// There is no verdict, for this reason.
    Broken(String),
}

#[derive(Clone, Debug)]
pub struct ReplayBatch {
    /// A suite with this run only.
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
    /// `None` if there is none, or it was removed.
    pub directory: Option<PathBuf>,
}

impl ReplayBatch {
    /// Runs up to `most` trials, until `tell` returns false or `stop` turns true; kills the others.
    pub async fn run(
        &self,
        most: u64,
        stop: &mut watch::Receiver<bool>,
        mut tell: impl FnMut(ReplayTrial) -> bool,
    ) {
        let seeds = (0..most).map(|_| None);
        self.with_seeds(seeds, stop, |_, tried| tell(tried)).await;
    }

    /// Like [`run`](Self::run), with these seeds; `None` is the seed of the plan.
    pub(crate) async fn with_seeds(
        &self,
        seeds: impl Iterator<Item = Option<u64>>,
        stop: &mut watch::Receiver<bool>,
        mut tell: impl FnMut(Option<u64>, ReplayTrial) -> bool,
    ) {
        let trials = seeds.map(|seed| {
            let trial = self.clone().run_once(seed);
            async move { (seed, trial.await) }
        });
        let mut stopped = stop.clone();
        let told = |tried: Result<(Option<u64>, ReplayTrial), String>| {
            let broken = |why| ReplayTrial {
                shown: ReplayOutcome::Broken(why),
                directory: None,
            };
            let (seed, tried) = tried.unwrap_or_else(|why| (None, broken(why)));
            match tell(seed, tried) {
                true => PoolControl::Begin,
                false => PoolControl::End,
            }
        };
        // Running trials are dropped, which kills them.
        tokio::select! {
            biased;
            Ok(_) = stopped.wait_for(|stopped| *stopped) => {}
            () = pool::run(trials, self.jobs, stop, told) => {}
        }
    }

    async fn run_once(self, seed: Option<u64>) -> ReplayTrial {
        let mut args = vec![
            "run".into(),
            self.file.clone().into_os_string(),
            "--fail-fast".into(),
        ];
        args.extend(seed.map(|seed| format!("--seed={seed}").into()));
        let told = run_tribunal(args, &self.out, None).await;
        let shown = match &told {
            Ok(told) => self.replay_outcome(told),
            Err(why) => ReplayOutcome::Broken(why.clone()),
        };
        let mut directory = told.ok().map(|told| told.directory);
        if self.forget {
            // `shrink` removes the whole folder at its end.
            let _left = directory.take().map(std::fs::remove_dir_all);
        }
        ReplayTrial { shown, directory }
    }

    fn replay_outcome(&self, told: &RunOutput) -> ReplayOutcome {
        let verdict = &told.verdict;
        if let Some(anomaly) = self.sought.find(verdict) {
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
}

/// Paths in earlier releases.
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
    use tribunal_results::journal;

    const HISTORY: &str = r#"{"format":"tribunal-history","version":1,"nodes":["n1","n2"]}
{"index":0,"time":100000000,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
{"index":1,"time":600000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":1,"phase":"inject"}}
{"index":2,"time":610000000,"process":"nemesis","type":"info","f":"kill","value":{"id":1,"phase":"injected","injection":{"fault":"kill","nodes":["n1"],"links":[],"what":"kill n1","detail":{"pids":{"n1":7}}}}}
{"index":3,"time":700000000,"process":"nemesis","type":"invoke","f":"delay","value":{"id":0,"phase":"inject"}}
{"index":4,"time":700000000,"process":"nemesis","type":"info","f":"delay","value":{"id":0,"phase":"injected","skipped":"nobody"}}
{"index":5,"time":910000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":1,"phase":"heal"}}
{"index":6,"time":950000000,"process":"nemesis","type":"invoke","f":"pause","value":{"id":2,"phase":"inject"}}
{"index":7,"time":960000000,"process":"nemesis","type":"info","f":"pause","value":{"id":2,"phase":"injected","injection":{"fault":"pause","nodes":["n2"],"links":[],"what":"pause n2","detail":{}}}}
{"index":8,"time":1160000000,"process":0,"node":"n1","type":"info","f":"read","key":1}
"#;

    fn history() -> History {
        journal::read(HISTORY.as_bytes()).unwrap().history
    }

    #[test]
    fn what_was_executed_counts_from_the_first_operation_without_what_was_skipped() {
        let steps = json!(executed(&history(), &NemesisPlan::default()));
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
    fn what_waited_for_something_waits_for_it_again() {
        let delay = json!({"at": "1s", "hold": "1s", "type": "delay"});
        let kill = json!({"when": {"ok": "read", "count": 9}, "hold": "1s", "type": "kill"});
        let plan = NemesisPlan {
            schedule: serde_json::from_value(json!([delay, kill])).unwrap(),
            ..NemesisPlan::default()
        };
        let steps = json!(executed(&history(), &plan));
        assert_eq!(steps[0]["when"], json!({"ok": "read", "count": 9}));
        assert_eq!(steps[0]["injection"]["nodes"], json!(["n1"]));
    }

    #[test]
    fn trials_in_the_deterministic_machine_have_seeds_of_their_own() {
        let mut plan = Plan {
            seed: 7,
            ..Plan::default()
        };
        let seeds = |plan: &Plan| ReplayCase::seeds(plan, 2).collect::<Vec<_>>();
        assert_eq!(seeds(&plan), [None, None]);
        plan.deterministic.get_or_insert_default();
        assert_eq!(seeds(&plan), [Some(7), Some(8)]);
    }
}
