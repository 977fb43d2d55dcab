//! Reduces a failing run to a small suite that still shows the same anomaly.
//!
//! Timing varies, so each candidate plan runs several times, and is kept if it reproduces the
//! anomaly often enough. The steps are:
//!
//! 1. Try the one or two faults that the record points to (`suspects`).
//! 2. If none suffices, replay all faults, and remove them by delta debugging.
//! 3. Confirm the smallest plan by further trials. If that fails, fall back to a larger one.
//! 4. Shorten the faults, reduce nodes, clients and operations, and confirm again.
//!
//! `reduce` builds smaller plans, `candidates` lists them for steps 2 and 4, and `trials` runs several of them at once.

mod candidates;
mod reduce;
mod suspects;
mod trials;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use tempfile::TempDir;
use tokio::sync::watch;
use tribunal_nemesis::schedule::ScheduleStep;
use tribunal_results::report::text::{counted, visible};
use tribunal_results::statistics::proof::MeasuredRate;

use self::reduce::Ddmin;
use self::trials::{Candidate, Threshold, TrialRunner};
use super::replay::ReplayCase;
use crate::cluster::CleanupGuard;
use crate::program::clock::RunClock;
use crate::suite;
use crate::suite::plan::Plan;

pub(super) use self::reduce::start_time;

/// The fault-free time before each fault is shortened to at most this.
const GAP: Duration = Duration::from_millis(300);

#[derive(Clone, Debug)]
pub struct ShrinkOptions {
    /// Maximum number of trials per candidate plan.
    pub trials: u64,
    /// Number of trials that confirm the final plan.
    pub confirm: u64,
    /// Minimum fraction of a candidate plan's trials that must show the anomaly.
    pub at_least: f64,
    /// Overall time limit. Trials that are still running then are killed.
    pub within: Duration,
    /// Maximum number of trials at once. Fewer run if nodes are starved of CPU.
    pub jobs: usize,
    /// The trials run in a temporary folder within this one.
    pub out: PathBuf,
    /// Whether only faults are removed, in a system that may have further bugs. Trials then go on after
    /// other anomalies, and no plan is confirmed.
    pub is_triage: bool,
}

#[derive(Clone, Debug)]
pub struct ShrinkOutcome {
    pub plan: Plan,
    /// The plan's reproduction rate during confirmation, or its earlier rate if time ran out.
    pub rate: MeasuredRate,
    /// The fraction of trials that reproduced the anomaly with all recorded faults. It has no
    /// trials if a small plan was found without measuring that.
    pub whole: MeasuredRate,
    pub trials: u64,
    pub took: Duration,
    /// Whether every reduction was tried.
    pub is_minimal: bool,
}

/// Shrinks a run until it is minimal, time runs out or `stop` turns true. `on_progress` receives
/// lines of text. Fails if no trial has a verdict, or the recorded faults do not reproduce the
/// anomaly.
pub async fn shrink(
    case: &ReplayCase,
    options: &ShrinkOptions,
    stop: watch::Receiver<bool>,
    on_progress: impl FnMut(String),
) -> anyhow::Result<ShrinkOutcome> {
    shrink_and_save(case, options, stop, on_progress, &|_| {}).await
}

/// Like [`shrink`]. Passes each confirmed plan to `save`, so that a kill does not lose it.
pub(crate) async fn shrink_and_save(
    case: &ReplayCase,
    options: &ShrinkOptions,
    stop: watch::Receiver<bool>,
    on_progress: impl FnMut(String),
    save: &(dyn Fn(&ShrinkOutcome) + Sync),
) -> anyhow::Result<ShrinkOutcome> {
    let (guard, folder) = create_guarded_folder(&options.out).await?;
    let is_deterministic = case.plan.deterministic.is_some();
    let mut state = ShrinkState {
        case,
        options,
        runner: TrialRunner {
            folder: folder.path(),
            sought: &case.sought,
            stop,
            jobs: options.jobs,
            trials: 0,
            fails_fast: !options.is_triage,
        },
        clock: RunClock::start(),
        on_progress,
        save,
        // In the deterministic machine a failing seed always fails, so one failing trial is enough.
        min_share: if is_deterministic {
            0.0
        } else {
            options.at_least
        },
        confirmations: if is_deterministic { 1 } else { options.confirm },
        recorded: MeasuredRate::of(0, 0),
        kept: Vec::new(),
        is_cut_short: false,
    };
    if !state.try_suspects().await? {
        state.replay_recorded().await?;
        state.remove_faults().await?;
        state.confirm_smallest().await?;
    }
    if !options.is_triage {
        state.reduce_details().await?;
        state.confirm_smallest().await?;
    }
    let outcome = state.outcome();
    if let Some(problem) = guard.end().await {
        tracing::warn!("{problem}");
    }
    Ok(outcome)
}

/// A temporary folder for trials. The guard removes it even if this process is killed.
pub(super) async fn create_guarded_folder(
    parent: &Path,
) -> anyhow::Result<(CleanupGuard, TempDir)> {
    let guard = CleanupGuard::start().await?;
    let folder = tempfile::tempdir_in(parent)
        .with_context(|| format!("cannot create a directory in {}", parent.display()))?;
    guard.remove(folder.path());
    Ok((guard, folder))
}

#[derive(Clone, Debug)]
struct ReproducingPlan {
    plan: Plan,
    rate: MeasuredRate,
    is_confirmed: bool,
}

struct ShrinkState<'a, T> {
    case: &'a ReplayCase,
    options: &'a ShrinkOptions,
    runner: TrialRunner<'a>,
    clock: RunClock,
    on_progress: T,
    save: &'a (dyn Fn(&ShrinkOutcome) + Sync),
    /// The fraction of trials in which a candidate plan must reproduce the anomaly. It is never
    /// higher than the fraction measured for the recorded faults.
    min_share: f64,
    /// How many trials confirm a plan.
    confirmations: u64,
    recorded: MeasuredRate,
    /// The plans that reproduced the anomaly, from the largest to the smallest.
    kept: Vec<ReproducingPlan>,
    /// Whether a candidate was left undecided for lack of time.
    is_cut_short: bool,
}

impl<T: FnMut(String)> ShrinkState<'_, T> {
    fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.clock.now())
    }

    /// The time left for trying candidates. Reserves up to a third of the limit for confirming one.
    fn time_to_try(&self) -> Duration {
        let (within, elapsed) = (self.options.within, self.elapsed());
        let per_trial = elapsed.checked_div(u32::try_from(self.runner.trials).unwrap_or(u32::MAX));
        let confirmation = per_trial
            .unwrap_or_default()
            .saturating_mul(u32::try_from(self.confirmations).unwrap_or(u32::MAX));
        within
            .saturating_sub(confirmation.min(within / 3))
            .saturating_sub(elapsed)
    }

    fn threshold(&self) -> Threshold {
        Threshold::of(self.options.trials, self.min_share)
    }

    fn smallest_plan(&self) -> Plan {
        (self.kept.last()).map_or_else(|| self.case.again(), |kept| kept.plan.clone())
    }

    /// Runs trials, and reports each decision with one of `words`: for a plan that holds, or not.
    async fn race(
        &mut self,
        candidates: &mut [Candidate],
        rule: (Threshold, Duration),
        words: [&str; 2],
    ) -> anyhow::Result<()> {
        let (clock, on_progress) = (self.clock, &mut self.on_progress);
        let report = |candidate: &Candidate| {
            let (took, MeasuredRate { hits, trials, .. }) =
                (minutes(Duration::from_nanos(clock.now())), candidate.rate);
            let end = match &candidate.last_error {
                Some(reason) if trials == 0 => format!("no verdict: {}", visible(reason)),
                _ => words[usize::from(candidate.holds != Some(true))].to_owned(),
            };
            let line = format!(
                "{took:>5}  {}: {hits} of {trials}  {end}",
                visible(&candidate.label)
            );
            on_progress(line.trim_end().to_owned());
        };
        if !rule.1.is_zero() && !*self.runner.stop.borrow() {
            self.runner.race(candidates, rule, report).await?;
        }
        let has = |holds| candidates.iter().any(|it| it.holds == holds);
        self.is_cut_short |= has(None) && !has(Some(true));
        Ok(())
    }

    /// Keeps the first candidate that reproduces the anomaly often enough, and removes it from the
    /// list. Returns whether there was one.
    async fn keep_one(
        &mut self,
        candidates: &mut Vec<Candidate>,
        threshold: Threshold,
    ) -> anyhow::Result<bool> {
        self.race(
            candidates,
            (threshold, self.time_to_try()),
            ["kept", "not kept"],
        )
        .await?;
        let Some(index) = candidates.iter().position(|it| it.holds == Some(true)) else {
            return Ok(false);
        };
        let Candidate { plan, rate, .. } = candidates.remove(index);
        self.kept.push(ReproducingPlan {
            plan,
            rate,
            is_confirmed: self.options.is_triage,
        });
        Ok(true)
    }

    /// Returns whether one of the plans that the record suggests is kept.
    async fn try_suspects(&mut self) -> anyhow::Result<bool> {
        let mut candidates = suspects::guess_candidates(self.case)?;
        while self.kept.is_empty() && self.keep_one(&mut candidates, self.threshold()).await? {
            self.confirm_smallest().await?;
        }
        Ok(!self.kept.is_empty())
    }

    /// Replays the recorded faults to measure their reproduction rate.
    async fn replay_recorded(&mut self) -> anyhow::Result<()> {
        let (trials, faults) = (
            self.options.trials,
            counted(self.case.executed.len() as u64, "fault"),
        );
        let mut recorded = [Candidate::new(
            format!("recorded schedule, {faults}"),
            self.case.again(),
        )];
        let threshold = Threshold {
            misses_max: trials,
            ..self.threshold()
        };
        self.race(&mut recorded, (threshold, self.time_to_try()), ["", ""])
            .await?;
        let [
            Candidate {
                plan,
                rate,
                last_error,
                holds,
                ..
            },
        ] = recorded;
        if let (0, Some(reason)) = (rate.trials, last_error) {
            anyhow::bail!("no trial had a verdict: {reason}");
        }
        if rate.hits == 0 && holds.is_some() {
            anyhow::bail!(
                "{} did not recur in {} replays of the recorded faults; run `tribunal replay` \
                 with more trials, or use a seed that fails more often",
                self.case.sought,
                rate.trials
            );
        }
        self.min_share = self
            .min_share
            .min(rate.hits as f64 / rate.trials.max(1) as f64);
        self.recorded = rate;
        // There is nothing larger to fall back to, so this plan needs no confirmation.
        self.kept.push(ReproducingPlan {
            plan,
            rate,
            is_confirmed: true,
        });
        Ok(())
    }

    async fn remove_faults(&mut self) -> anyhow::Result<()> {
        let mut candidates = candidates::shorter_schedules(self.case);
        self.keep_one(&mut candidates, self.threshold()).await?;
        // Each accepted subset becomes the smallest plan so far, so stopping early loses nothing.
        let base = self.smallest_plan();
        let mut ddmin = Ddmin::new(base.nemesis.schedule.clone());
        while let Some(fewer) = ddmin.next_subset().filter(|_| !self.is_cut_short) {
            let names: Vec<&str> = fewer.iter().map(|step| step.act.fault()).collect();
            let label = format!(
                "{}: {}",
                counted(fewer.len() as u64, "fault"),
                names.join(", ")
            );
            let mut candidate = vec![Candidate::new(label, with_compact_steps(&base, &fewer))];
            match self.keep_one(&mut candidate, self.threshold()).await? {
                true => ddmin.accept_subset(),
                false => ddmin.reject_subset(),
            }
        }
        Ok(())
    }

    /// Applies small reductions for as long as one holds. They are not worth a less reliable suite, so
    /// a candidate may not miss more often than the plan that it replaces.
    async fn reduce_details(&mut self) -> anyhow::Result<()> {
        let mut rejected: Vec<String> = Vec::new();
        let is_reliable = self
            .kept
            .last()
            .is_some_and(|it| it.rate.hits == it.rate.trials)
            && self.min_share > 0.0;
        let threshold = self.threshold();
        let misses_max = if is_reliable { 0 } else { threshold.misses_max };
        loop {
            let mut candidates = candidates::smaller_plans(&self.smallest_plan());
            candidates.retain(|it| !rejected.contains(&it.label));
            if !self
                .keep_one(
                    &mut candidates,
                    Threshold {
                        misses_max,
                        ..threshold
                    },
                )
                .await?
            {
                return Ok(());
            }
            rejected.extend(
                candidates
                    .into_iter()
                    .filter(|it| it.holds.is_some())
                    .map(|it| it.label),
            );
        }
    }

    /// Confirms the smallest plan with fresh trials, since it may have been kept by luck. Drops plans
    /// until one is confirmed.
    async fn confirm_smallest(&mut self) -> anyhow::Result<()> {
        while let Some(smallest) = self.kept.pop_if(|it| !it.is_confirmed) {
            let fault_count = smallest.plan.nemesis.schedule.len();
            let label = format!("confirming {}", counted(fault_count as u64, "fault"));
            let mut candidate = [Candidate::new(label, smallest.plan.clone())];
            let rule = (
                Threshold::of(self.confirmations, self.min_share),
                self.options.within.saturating_sub(self.elapsed()),
            );
            self.race(&mut candidate, rule, ["confirmed", "not confirmed"])
                .await?;
            let [
                Candidate {
                    plan, rate, holds, ..
                },
            ] = candidate;
            // Without time to confirm it, a plan is still better than a confirmed one with more faults.
            let is_best = !self
                .kept
                .iter()
                .any(|it| it.is_confirmed && it.plan.nemesis.schedule.len() <= fault_count);
            match holds {
                Some(true) => {
                    self.kept.push(ReproducingPlan {
                        plan,
                        rate,
                        is_confirmed: true,
                    });
                    (self.save)(&self.outcome());
                }
                None if is_best => {
                    let rate = MeasuredRate::of(
                        rate.hits + smallest.rate.hits,
                        rate.trials + smallest.rate.trials,
                    );
                    self.kept.push(ReproducingPlan { rate, ..smallest });
                    break;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn outcome(&self) -> ShrinkOutcome {
        ShrinkOutcome {
            plan: self.smallest_plan(),
            rate: self.kept.last().map_or(self.recorded, |it| it.rate),
            whole: self.recorded,
            trials: self.runner.trials,
            took: self.elapsed(),
            is_minimal: !self.is_cut_short,
        }
    }
}

/// Returns the plan with only these steps, at most `GAP` apart.
fn with_compact_steps(plan: &Plan, steps: &[ScheduleStep]) -> Plan {
    reduce::with_steps(plan, steps, GAP)
}

/// Formats a duration as minutes and seconds, such as `3:07`.
pub fn minutes(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

/// Writes a plan as a suite of one run.
pub fn write(file: &Path, plan: &Plan) -> anyhow::Result<()> {
    let yaml = suite::plan_to_yaml(plan).context("cannot serialize the plan as YAML")?;
    std::fs::write(file, yaml).with_context(|| format!("cannot write {}", file.display()))
}
