//! Reduces a failing run to a small suite that still shows the same anomaly.
//!
//! Timing varies, so each candidate plan runs several times, and is kept if it reproduces the
//! anomaly often enough. The steps are:
//!
//! 1. Shorten the gaps between faults.
//! 2. Remove faults by delta debugging. If one fault type suffices when it is aimed at each node in
//!    turn, start from that schedule instead of the recorded one.
//! 3. Shorten the faults, and reduce nodes, clients and operations.
//! 4. Confirm the smallest plan by further trials. If that fails, fall back to a larger one.
//!
//! `reduce` builds the candidate plans.

mod reduce;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_nemesis::schedule::ScheduleStep;
use tribunal_results::NodeId;
use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::{counted, visible};
use tribunal_results::statistics::proof::MeasuredRate;

use self::reduce::Ddmin;
use super::replay::{ReplayBatch, ReplayCase, ReplayOutcome, SoughtAnomalies};
use crate::cluster::CleanupGuard;
use crate::program::clock::RunClock;
use crate::suite;
use crate::suite::plan::Plan;

pub(super) use self::reduce::{rotate_nodes, start_time};

/// The fault-free time before each fault is shortened to at most this.
const GAP: Duration = Duration::from_millis(300);
/// The longer fault-free gap that is tried if the anomaly does not reproduce with `GAP`.
const LONG_GAP: Duration = Duration::from_millis(1200);
/// Maximum number of fault types that are tried alone.
const SUSPECTS_MAX: usize = 4;
/// Maximum number of plans for which confirmation is attempted, from the smallest up.
const CONFIRMATIONS_MAX: usize = 4;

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
    pub jobs: usize,
    /// The trials run in a temporary folder within this one.
    pub out: PathBuf,
}

#[derive(Clone, Debug)]
pub struct ShrinkOutcome {
    pub plan: Plan,
    /// The plan's reproduction rate during confirmation, or its earlier rate if time ran out.
    pub rate: MeasuredRate,
    /// The fraction of trials that reproduced the anomaly with all recorded faults, before shrinking.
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
    // The guard removes the folder even if this process is killed.
    let guard = CleanupGuard::start().await?;
    let folder =
        tempfile::tempdir_in(&options.out).context("cannot create a temporary directory")?;
    guard.remove(folder.path());
    let mut state = ShrinkState {
        options,
        folder: folder.path(),
        sought: &case.sought,
        stop,
        clock: RunClock::start(),
        on_progress,
        min_share: options.at_least,
        is_deterministic: case.plan.deterministic.is_some(),
        kept: Vec::new(),
        trials: 0,
        is_confirming: false,
    };
    let recorded_rate = state.replay_recorded(case).await?;
    state.shorten_gaps(case).await?;
    state.remove_faults(case).await?;
    state.shorten_faults().await?;
    state.reduce_load().await?;
    let is_minimal = state.has_time_left();
    let shrunk = state.confirm_smallest(recorded_rate, is_minimal).await;
    if let Some(problem) = guard.end().await {
        tracing::warn!("{problem}");
    }
    shrunk
}

#[derive(Clone, Debug)]
struct ReproducingPlan {
    plan: Plan,
    rate: MeasuredRate,
}

struct ShrinkState<'a, T> {
    options: &'a ShrinkOptions,
    /// Holds the suites and runs of the trials.
    folder: &'a Path,
    sought: &'a SoughtAnomalies,
    stop: watch::Receiver<bool>,
    clock: RunClock,
    on_progress: T,
    /// The fraction of trials in which a candidate plan must reproduce the anomaly. It is never
    /// higher than the fraction measured for the unshrunk run.
    min_share: f64,
    /// Whether trials run in the deterministic machine, where a seed that shows the anomaly once
    /// shows it every time.
    is_deterministic: bool,
    /// The plans that reproduced the anomaly, from the recorded run to the smallest.
    kept: Vec<ReproducingPlan>,
    trials: u64,
    is_confirming: bool,
}

struct Measurement {
    rate: MeasuredRate,
    /// The error of the most recent trial that ended without a verdict.
    last_error: Option<String>,
}

impl<T: FnMut(String)> ShrinkState<'_, T> {
    fn has_time_left(&self) -> bool {
        !*self.stop.borrow() && !self.time_left().is_zero()
    }

    /// The time left for trials. Reserves up to half of the limit for confirming the final plan.
    fn time_left(&self) -> Duration {
        let within = self.options.within;
        let confirmation_time = match (self.is_confirming, u32::try_from(self.trials)) {
            (true, _) | (_, Ok(0) | Err(_)) => Duration::ZERO,
            // Estimate the cost of confirming from the mean time of the trials so far.
            (false, Ok(trials)) => (self.elapsed() / trials)
                .saturating_mul(u32::try_from(self.confirmation_trials()).unwrap_or(u32::MAX))
                .min(within / 2),
        };
        within
            .saturating_sub(confirmation_time)
            .saturating_sub(self.elapsed())
    }

    /// How many trials confirm the final plan.
    const fn confirmation_trials(&self) -> u64 {
        if self.is_deterministic {
            1
        } else {
            self.options.confirm
        }
    }

    fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.clock.now())
    }

    fn smallest_plan(&self, case: &ReplayCase) -> Plan {
        self.kept
            .last()
            .map_or_else(|| case.again(), |kept| kept.plan.clone())
    }

    /// Replays the recorded faults to measure their reproduction rate.
    async fn replay_recorded(&mut self, case: &ReplayCase) -> anyhow::Result<MeasuredRate> {
        let mut plan = case.again();
        let is_deterministic = self.is_deterministic;
        let undecided = |rate: MeasuredRate| !is_deterministic || rate.hits == 0;
        let trials = self.options.trials;
        let Measurement { rate, last_error } = self
            .measure_failure_rate(&mut plan, trials, undecided)
            .await?;
        if let (0, Some(reason)) = (rate.trials, last_error) {
            anyhow::bail!("no trial had a verdict: {reason}");
        }
        let faults = counted(plan.nemesis.schedule.len() as u64, "fault");
        self.report_progress(&format!("recorded schedule, {faults}"), rate, "");
        if rate.hits == 0 && rate.trials > 0 && !*self.stop.borrow() {
            anyhow::bail!(
                "{} did not recur in {} replays of the recorded faults; run `tribunal replay` \
                 with more trials, or use a seed that fails more often",
                self.sought,
                rate.trials
            );
        }
        let share = rate.hits as f64 / rate.trials.max(1) as f64;
        self.min_share = match self.is_deterministic {
            // In the deterministic machine a failing seed always fails, so one failing trial is
            // enough.
            true => 0.0,
            false => self.options.at_least.min(share),
        };
        self.kept.push(ReproducingPlan { plan, rate });
        Ok(rate)
    }

    async fn shorten_gaps(&mut self, case: &ReplayCase) -> anyhow::Result<()> {
        for gap in [GAP, LONG_GAP] {
            let plan = reduce::with_steps(&case.again(), &case.executed, gap);
            let label = format!("at most {} ms between faults", gap.as_millis());
            if self.try_plan(&label, plan).await? {
                return Ok(());
            }
        }
        Ok(())
    }

    async fn remove_faults(&mut self, case: &ReplayCase) -> anyhow::Result<()> {
        let base = self.smallest_plan(case);
        let mut steps = base.nemesis.schedule.clone();
        if steps.is_empty() {
            return Ok(());
        }
        if self
            .try_plan("no faults", with_compact_steps(&base, &[]))
            .await?
        {
            return Ok(());
        }
        if let Some(turns) = self.try_single_fault_type(case, &base).await? {
            return self.minimize_steps(&base, turns).await;
        }
        // Faults that began after the anomaly cannot have caused it. `steps` has the same faults as
        // `case.executed`, in the same order but with shorter gaps. So count the early faults in
        // `case.executed`, and keep that many of `steps`.
        let until = case.found_at.unwrap_or(Duration::MAX);
        let count = reduce::steps_before(&case.executed, until).len();
        let early = steps.get(..count).unwrap_or_default().to_vec();
        let label = format!("only the {count} faults before the anomaly");
        let is_smaller = !early.is_empty() && early.len() < steps.len();
        if is_smaller
            && self
                .try_plan(&label, with_compact_steps(&base, &early))
                .await?
        {
            steps = early;
        }
        self.minimize_steps(&base, steps).await
    }

    /// Tries schedules that inject a single fault type into each node in turn: first with the
    /// recorded fault duration, then with twice that. Returns the first schedule that reproduces
    /// the anomaly.
    async fn try_single_fault_type(
        &mut self,
        case: &ReplayCase,
        base: &Plan,
    ) -> anyhow::Result<Option<Vec<ScheduleStep>>> {
        let nodes = crate::run::node_names(base);
        let nodes: Vec<NodeId> = nodes.iter().map(|name| name.as_str().into()).collect();
        let found = case.found_at.unwrap_or(Duration::MAX);
        let suspects = reduce::suspect_steps(&case.executed, found);
        for longer in [1, 2] {
            for mut step in suspects.iter().take(SUSPECTS_MAX).cloned() {
                step.hold = HumanDuration(step.hold.0 * longer);
                let Some(turns) = reduce::rotate_over_nodes(&step, &nodes, GAP) else {
                    continue;
                };
                let end: Duration = turns.iter().map(|turn| turn.hold.0 + GAP).sum();
                // Only try the new schedule if it has fewer steps and takes less time.
                let is_smaller = turns.len() < case.executed.len() && end < case.plan.time.0;
                // Start from the duration of the recorded run, which is then shortened to fit the
                // steps.
                let plan = Plan {
                    time: case.plan.time,
                    ..with_compact_steps(base, &[])
                };
                let (name, ms) = (step.act.fault(), step.hold.0.as_millis());
                let label = format!("only {name}, for {ms} ms each, on each node in turn");
                if is_smaller
                    && self
                        .try_plan(&label, with_compact_steps(&plan, &turns))
                        .await?
                {
                    return Ok(Some(turns));
                }
            }
        }
        Ok(None)
    }

    async fn minimize_steps(
        &mut self,
        base: &Plan,
        steps: Vec<ScheduleStep>,
    ) -> anyhow::Result<()> {
        // Each accepted subset becomes the smallest plan so far, so stopping early loses nothing.
        let mut ddmin = Ddmin::new(steps);
        while let Some(fewer) = ddmin.next_subset().filter(|_| self.has_time_left()) {
            let names: Vec<&str> = fewer.iter().map(|step| step.act.fault()).collect();
            let label = format!(
                "{}: {}",
                counted(fewer.len() as u64, "fault"),
                names.join(", ")
            );
            match self
                .try_plan(&label, with_compact_steps(base, &fewer))
                .await?
            {
                true => ddmin.accept_subset(),
                false => ddmin.reject_subset(),
            }
        }
        Ok(())
    }

    /// Shortens each fault, and removes nodes from it.
    async fn shorten_faults(&mut self) -> anyhow::Result<()> {
        self.reduce_while_reproducing("half the run time", reduce::halve_time)
            .await?;
        let count = self
            .kept
            .last()
            .map_or(0, |k| k.plan.nemesis.schedule.len());
        for step in 0..count {
            self.reduce_while_reproducing("half the fault duration", |plan| {
                let plan = reduce::halve_hold(plan, step)?;
                Some(with_compact_steps(&plan, &plan.nemesis.schedule))
            })
            .await?;
            let mut node = 0;
            while let Some(fewer) =
                self.reduced_smallest_plan(|plan| reduce::without_node(plan, step, node))
            {
                let label = format!("one node fewer in fault {}", step + 1);
                // If the node was removed, the next node now has this index, so do not advance it.
                node += usize::from(!self.try_plan(&label, fewer).await?);
            }
        }
        Ok(())
    }

    async fn reduce_load(&mut self) -> anyhow::Result<()> {
        self.reduce_while_reproducing("two nodes fewer", reduce::remove_two_nodes)
            .await?;
        self.reduce_while_reproducing("half the clients", reduce::halve_clients)
            .await?;
        let kinds = self
            .kept
            .last()
            .map(|k| reduce::without_operation_kinds(&k.plan, is_valid_workload));
        for (share, _) in kinds.unwrap_or_default() {
            let fewer = self.reduced_smallest_plan(|plan| {
                let fewer = reduce::without_operation_kinds(plan, is_valid_workload);
                fewer.into_iter().find(|f| f.0 == share).map(|f| f.1)
            });
            if let Some(fewer) = fewer {
                self.try_plan(&format!("{share} 0"), fewer).await?;
            }
        }
        self.reduce_while_reproducing("half the rate", reduce::halve_rate)
            .await
    }

    async fn reduce_while_reproducing(
        &mut self,
        label: &str,
        reduce: impl Fn(&Plan) -> Option<Plan>,
    ) -> anyhow::Result<()> {
        while let Some(smaller) = self.reduced_smallest_plan(&reduce) {
            if !self.try_plan(label, smaller).await? {
                break;
            }
        }
        Ok(())
    }

    /// Applies `reduce` to the smallest plan so far; `None` if it does not apply or time is up.
    fn reduced_smallest_plan(&self, reduce: impl Fn(&Plan) -> Option<Plan>) -> Option<Plan> {
        let kept = self.kept.last().filter(|_| self.has_time_left())?;
        reduce(&kept.plan)
    }

    /// Runs trials until it is clear whether the plan reproduces often enough, and keeps it if so.
    async fn try_plan(&mut self, label: &str, mut plan: Plan) -> anyhow::Result<bool> {
        if !self.has_time_left() {
            return Ok(false);
        }
        let max_trials = self.options.trials;
        let min_hits = required_reproductions(max_trials, self.min_share);
        // Stop early once enough trials have reproduced the anomaly, or too many have not for the
        // required number to be reached.
        let undecided = |rate: MeasuredRate| {
            rate.hits < min_hits && rate.trials - rate.hits <= max_trials - min_hits
        };
        let Measurement { rate, last_error } = self
            .measure_failure_rate(&mut plan, max_trials, undecided)
            .await?;
        let reproduces = rate.hits >= min_hits;
        if !reproduces && !self.has_time_left() {
            // Time ran out before there were enough trials to decide.
            return Ok(false);
        }
        let end = match last_error {
            _ if reproduces => "kept".to_owned(),
            Some(reason) if rate.trials == 0 => {
                format!("not kept; no verdict: {}", visible(&reason))
            }
            _ => "not kept".to_owned(),
        };
        self.report_progress(label, rate, &end);
        if reproduces {
            self.kept.push(ReproducingPlan { plan, rate });
        }
        Ok(reproduces)
    }

    /// Runs up to `max_trials` trials, for as long as `needs_more_trials` returns true for the rate
    /// so far. Returns the fraction of trials that reproduced the anomaly. For a deterministic
    /// plan, also sets `plan.seed` to a seed that reproduced it.
    async fn measure_failure_rate(
        &mut self,
        plan: &mut Plan,
        max_trials: u64,
        needs_more_trials: impl Fn(MeasuredRate) -> bool,
    ) -> anyhow::Result<Measurement> {
        let folder =
            tempfile::tempdir_in(self.folder).context("cannot create a temporary directory")?;
        let file = folder.path().join("candidate.yaml");
        write(&file, plan)?;
        let batch = ReplayBatch {
            file,
            out: folder.path().join("runs"),
            sought: self.sought.clone(),
            jobs: self.options.jobs,
            forget: true,
        };
        let (mut hits, mut trials, mut last_error) = (0, 0, None);
        let seeds = ReplayCase::trial_seeds(plan, max_trials);
        let on_trial = |seed: Option<u64>, tried: super::replay::ReplayTrial| {
            match tried.shown {
                ReplayOutcome::Same(..) => {
                    hits += 1;
                    plan.seed = seed.unwrap_or(plan.seed);
                }
                ReplayOutcome::Broken(reason) => {
                    // A trial without a verdict is left out of the reproduction rate.
                    last_error = Some(reason);
                    return true;
                }
                ReplayOutcome::Other(_) | ReplayOutcome::Nothing => {}
            }
            trials += 1;
            needs_more_trials(MeasuredRate::of(hits, trials))
        };
        let left = self.time_left();
        let tried = batch.run_with_seeds(seeds, &mut self.stop, on_trial);
        // Running trials are dropped, which kills them.
        let _in_time = tokio::time::timeout(left, tried).await;
        self.trials += trials;
        let rate = MeasuredRate::of(hits, trials);
        Ok(Measurement { rate, last_error })
    }

    fn report_progress(&mut self, label: &str, rate: MeasuredRate, conclusion: &str) {
        let took = minutes(self.elapsed());
        let MeasuredRate { hits, trials, .. } = rate;
        let line = format!("{took:>5}  {label}: {hits} of {trials}  {conclusion}");
        (self.on_progress)(line.trim_end().to_owned());
    }

    /// Confirms the smallest plan. If it reproduces too rarely, tries the next larger ones.
    async fn confirm_smallest(
        mut self,
        whole: MeasuredRate,
        is_minimal: bool,
    ) -> anyhow::Result<ShrinkOutcome> {
        self.is_confirming = true;
        let last: Vec<ReproducingPlan> = self.kept.iter().rev().cloned().collect();
        let mut smallest = last.first().cloned().context("no plan was tested")?;
        let mut tried: Option<MeasuredRate> = None;
        for mut kept in last.into_iter().take(CONFIRMATIONS_MAX) {
            if !self.has_time_left() {
                break;
            }
            // A plan may have been kept by luck, so measure it again with fresh trials.
            let max_trials = self.confirmation_trials();
            let min_hits = required_reproductions(max_trials, self.min_share);
            let possible = |rate: MeasuredRate| rate.trials - rate.hits <= max_trials - min_hits;
            let rate = self
                .measure_failure_rate(&mut kept.plan, max_trials, possible)
                .await?
                .rate;
            if !self.has_time_left() {
                break;
            }
            let holds = rate.hits >= min_hits;
            let share = |rate: MeasuredRate| rate.hits as f64 / rate.trials.max(1) as f64;
            let faults = counted(kept.plan.nemesis.schedule.len() as u64, "fault");
            let end = if holds { "confirmed" } else { "not confirmed" };
            self.report_progress(&format!("confirming {faults}"), rate, end);
            // If no plan is confirmed, return the plan that reproduced the anomaly most often.
            if holds || tried.is_none_or(|nearest| share(rate) > share(nearest)) {
                smallest = ReproducingPlan { rate, ..kept };
                tried = Some(rate);
            }
            if holds {
                break;
            }
        }
        Ok(ShrinkOutcome {
            plan: smallest.plan,
            rate: smallest.rate,
            whole,
            trials: self.trials,
            took: self.elapsed(),
            is_minimal,
        })
    }
}

/// Returns the plan with only these steps, at most `GAP` apart.
fn with_compact_steps(plan: &Plan, steps: &[ScheduleStep]) -> Plan {
    reduce::with_steps(plan, steps, GAP)
}

/// Returns how many of `trials` must reproduce the anomaly to reach the fraction `min_fraction`.
fn required_reproductions(trials: u64, min_fraction: f64) -> u64 {
    (1..=trials)
        // The epsilon absorbs rounding errors in the product.
        .find(|hits| *hits as f64 >= min_fraction * trials as f64 - 1e-9)
        .unwrap_or(trials)
}

/// Formats a duration as minutes and seconds, such as `3:07`.
pub fn minutes(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

/// Whether the workload accepts its options.
fn is_valid_workload(plan: &Plan) -> bool {
    crate::run::program(plan).is_ok()
}

/// Writes a plan as a suite of one run.
pub fn write(file: &Path, plan: &Plan) -> anyhow::Result<()> {
    let yaml = suite::plan_to_yaml(plan).context("cannot serialize the plan as YAML")?;
    std::fs::write(file, yaml).with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::required_reproductions;

    #[test]
    fn a_share_of_trials_is_rounded_up() {
        assert_eq!(
            [
                required_reproductions(5, 0.8),
                required_reproductions(5, 0.81),
                required_reproductions(10, 0.8)
            ],
            [4, 5, 8]
        );
        assert_eq!(
            [
                required_reproductions(3, 0.0),
                required_reproductions(1, 1.0)
            ],
            [1, 1]
        );
    }
}
