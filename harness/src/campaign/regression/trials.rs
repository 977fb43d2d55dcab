//! Runs the trials of a saved failure, and measures its rate.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use tokio::sync::watch;
use tribunal_results::run::RunDir;

use super::failure::{Measurement, SavedFailure};
use super::points::{hash_point, serving_points};
use super::promise::list_required_assertions;
use crate::campaign::pool::{self, PoolControl, RunOutput, run_tribunal};
use crate::campaign::shrink::{self, create_guarded_folder};
use crate::campaign::symptom::Symptom;
use crate::program::clock::RunClock;
use crate::record;
use crate::run::directory;
use crate::suite::plan::Plan;

/// A measurement ends after this many failures or trials. More failures would save few later trials.
const FAILURES_ENOUGH: u64 = 8;
const MEASURED_TRIALS_MAX: u64 = 48;

#[derive(Clone, Copy)]
pub(crate) struct TrialPool<'a> {
    pub(crate) jobs: usize,
    pub(crate) out: &'a Path,
    pub(crate) stop: &'a watch::Receiver<bool>,
}

impl TrialPool<'_> {
    /// Runs the trials with these numbers at once, until `on_trial` returns false. The caller owns the
    /// directories of the runs that it gets. Their reports refer to `saved_as`, the failure's file.
    pub(super) async fn run(
        &self,
        (plan, saved_as): (&Plan, Option<&Path>),
        numbers: std::ops::Range<u64>,
        mut on_trial: impl FnMut(Result<RunOutput, String>) -> bool,
    ) {
        let (guard, folder) = match create_guarded_folder(self.out).await {
            Ok(created) => created,
            Err(error) => {
                numbers.for_each(|_| _ = on_trial(Err(format!("{error:#}"))));
                return;
            }
        };
        let (end, ending) = watch::channel(false);
        let trials = numbers.map(|number| {
            let (mut plan, out, ending) = (plan.clone(), self.out.to_owned(), ending.clone());
            // Otherwise, these trials would not be independent.
            if plan.deterministic.is_some() || !plan.nemesis.faults.is_empty() {
                plan.seed = plan.seed.wrapping_add(number);
            }
            let file = folder.path().join(format!("trial-{number}.yaml"));
            let source = saved_as.map(|it| OsString::from(format!("--trial-of={}", it.display())));
            async move {
                shrink::write(&file, &plan).map_err(|e| format!("{e:#}"))?;
                let arguments = ["run".into(), file.into()].into_iter().chain(source);
                run_tribunal(arguments, &out, Some(ending)).await
            }
        });
        let on_result = |result: Result<Result<RunOutput, String>, String>| {
            if *ending.borrow() {
                result.iter().flatten().for_each(remove_run);
            } else if !on_trial(result.flatten()) {
                end.send_replace(true);
            }
            PoolControl::Begin
        };
        tokio::select! {
            () = pool::run(trials, self.jobs, &ending, on_result) => {}
            () = pool::pass_on(self.stop.clone(), &end) => {}
        }
        directory::repair_latest_link(&self.out.join(&plan.suite));
        if let Some(problem) = guard.end().await {
            tracing::warn!("{problem}");
        }
    }

    /// Measures the failure's rate. The trials of shrinking cannot serve: they chose the luckiest plan.
    /// No further trials start after `limit`.
    pub(crate) async fn measure(&self, failure: &mut SavedFailure, plan: &Plan, limit: Duration) {
        let (clock, mut measured) = (
            RunClock::start(),
            Measurement {
                jobs: self.jobs,
                ..Measurement::default()
            },
        );
        while measured.failures < FAILURES_ENOUGH
            && measured.trials < MEASURED_TRIALS_MAX
            && !*self.stop.borrow()
        {
            // A trial with the number 0 would have the seed that is known to fail.
            let first = measured.trials + 1;
            let on_trial = |result: Result<RunOutput, String>| {
                measured.trials += 1;
                if let Ok(run) = &result
                    && !failure.fallback.is_empty()
                    && let Ok(journal) = record::history(&RunDir::at(&run.directory).history())
                {
                    measured
                        .points
                        .extend(serving_points(&journal.history).into_iter().map(hash_point));
                }
                if let Ok(run) = &result {
                    measured
                        .assertions
                        .extend(list_required_assertions(failure, run));
                    remove_run(run);
                }
                if let Some(run) = result
                    .ok()
                    .filter(|run| find_symptom(failure, run).is_some())
                {
                    let evidence = run.verdict.evidence;
                    if measured.failures == 0 {
                        measured.operations = evidence.total.ok;
                        measured.faults = evidence.faults_bitten.keys().cloned().collect();
                    }
                    measured.failures += 1;
                    measured.operations = measured.operations.min(evidence.total.ok);
                    measured
                        .faults
                        .retain(|fault| evidence.faults_bitten.contains_key(fault));
                }
                true
            };
            self.run((plan, None), first..first + self.jobs as u64, on_trial)
                .await;
            if Duration::from_nanos(clock.now()) >= limit {
                break;
            }
        }
        failure.measured = measured;
    }
}

/// The message of an anomaly that repeats the failure.
pub(super) fn find_symptom<'a>(failure: &SavedFailure, run: &'a RunOutput) -> Option<&'a str> {
    let (_, anomaly) =
        Symptom::list(&run.verdict).find(|(symptom, _)| failure.symptoms.contains(symptom))?;
    Some(&anomaly.sentence)
}

pub(super) fn remove_run(run: &RunOutput) {
    // A directory that remains does no harm.
    let _ignored = std::fs::remove_dir_all(&run.directory);
}
