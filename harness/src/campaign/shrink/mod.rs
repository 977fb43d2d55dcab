//! Reduces a failing run to a small suite that still shows the same anomaly.
//!
//! Timing varies, so each candidate plan runs several times, and is kept if it reproduces the
//! anomaly often enough. The steps are:
//!
//! 1. Try the failover before the anomaly (`incident`), and the one or two faults that the record points to (`suspects`).
//! 2. If none suffices, replay all faults, and remove them by delta debugging.
//! 3. Confirm the smallest plan by further trials. If that fails, fall back to a larger one.
//! 4. Reset varied settings, drop uses of the client, shorten the faults, reduce nodes, clients and operations, and confirm again.
//!
//! `reduce` builds smaller plans, `focus` more intense ones, `candidates` lists them for steps 2 and 4, and `race` runs several of them at once.

mod candidates;
pub(super) mod focus;
mod incident;
mod race;
mod reduce;
mod suspects;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use tribunal_nemesis::schedule::ScheduleStep;
use tribunal_results::report::text::counted;
use tribunal_results::statistics::proof::MeasuredRate;

use self::reduce::Ddmin;
use super::engine::{Jobs, TrialEngine};
use super::replay::ReplayCase;
use super::scenario::Scenario;
use crate::program::suspension::ActiveClock;
use crate::suite;
use crate::suite::plan::{CLIENT_USES, Plan, SettingSource};

pub(super) use self::race::{Candidate, Race, Threshold};
pub(super) use self::reduce::{start_time, without_dangling_steps};
pub(super) use self::suspects::steps_in_roles;

/// The default name of the resulting suite, in the run directory.
pub(crate) const SNAPSHOT_FILE: &str = "shrunk.yaml";
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(12 * 60);
/// The fault-free time before each fault is shortened to at most this.
const GAP: Duration = Duration::from_millis(300);
/// The best of many candidates is partly lucky, so it must fail this many times as often as the kept plan.
const RUNNER_UP_LEAD: f64 = 1.5;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ShrinkOptions {
    /// Maximum number of trials per candidate plan.
    pub(crate) trials: u64,
    /// Number of trials that confirm the final plan.
    pub(crate) confirm: u64,
    /// Minimum fraction of a candidate plan's trials that must show the anomaly.
    pub(crate) at_least: f64,
    /// Whether only faults and settings are removed, in a system that may have further bugs. Trials then go on after
    /// other anomalies, and no plan is confirmed.
    pub(crate) is_triage: bool,
}

impl ShrinkOptions {
    pub(crate) const DEFAULT: Self = Self {
        trials: 5,
        confirm: 10,
        at_least: 0.8,
        is_triage: false,
    };
    pub(super) const TRIAGE: Self = Self {
        trials: 2,
        confirm: 0,
        at_least: 0.5,
        is_triage: true,
    };
}

#[derive(Clone, Debug)]
pub(crate) struct ShrinkOutcome {
    pub plan: Plan,
    /// The plan's reproduction rate during confirmation, or its earlier rate if time ran out.
    pub rate: MeasuredRate,
    pub trials: u64,
    pub took: Duration,
    /// Whether every reduction was tried.
    pub is_minimal: bool,
    /// A candidate that was not kept, although it failed much more often per second.
    pub runner_up: Option<Plan>,
    /// The suite with the plan; `None` if it has kept an earlier result.
    pub file: Option<PathBuf>,
}

impl ShrinkOutcome {
    /// The uses of the client that are left, in words, unless time ran out before all were tried.
    pub(crate) fn list_needed_uses(&self) -> Vec<String> {
        let mut uses = self.plan.describe_client_uses();
        uses.retain(|_| {
            self.is_minimal || self.plan.workload.source(CLIENT_USES) == SettingSource::Drawn
        });
        uses
    }

    pub(crate) fn describe_rate(&self) -> String {
        match self.plan.deterministic {
            _ if self.rate.trials == 0 => "the recorded run".into(),
            Some(_) if self.rate.hits > 0 => "every run with this seed in the same machine".into(),
            _ => format_rate(self.rate),
        }
    }
}

/// Trials mostly wait, so several can share a processor, unless each is an emulated machine.
pub(crate) fn default_jobs(given: Option<NonZeroUsize>, case: &ReplayCase) -> Jobs {
    Jobs::adaptive(given, 1 + usize::from(case.plan.deterministic.is_none()))
}

/// Shrinks a run until it is minimal or the engine stops. Writes each confirmed plan to `file`, so that a
/// kill does not lose it. Fails if no trial has a verdict, or the recorded faults do not reproduce the anomaly.
pub(crate) async fn shrink(
    case: &ReplayCase,
    (options, file): (ShrinkOptions, PathBuf),
    engine: TrialEngine<'_>,
) -> anyhow::Result<ShrinkOutcome> {
    engine.report_step(format!(
        "shrinking {}; Ctrl-C keeps the best suite so far",
        case.dir.path().display(),
    ));
    // In the deterministic machine a failing seed always fails, so one failing trial is enough.
    let (min_share, confirmations) = match case.plan.deterministic {
        Some(_) => (0.0, 1),
        None => (options.at_least, options.confirm),
    };
    let mut state = ShrinkState {
        case,
        options,
        file,
        engine,
        clock: ActiveClock::start(),
        trials: 0,
        min_share,
        confirmations,
        recorded: MeasuredRate::of(0, 0),
        kept: Vec::new(),
        runner_up: None,
        is_cut_short: false,
    };
    if !state.try_suspects().await? {
        state.replay_recorded().await?;
        state.remove_faults().await;
        state.confirm_smallest().await;
    }
    state
        .reduce(candidates::plans_with_fewer_settings, state.threshold())
        .await;
    state
        .reduce(candidates::plans_with_fewer_uses, state.threshold())
        .await;
    if !options.is_triage {
        state.reduce_details().await;
        state.confirm_smallest().await;
    }
    state.write_outcome()
}

#[derive(Clone, Debug)]
struct ReproducingPlan {
    plan: Plan,
    rate: MeasuredRate,
    is_confirmed: bool,
}

struct ShrinkState<'a> {
    case: &'a ReplayCase,
    options: ShrinkOptions,
    file: PathBuf,
    engine: TrialEngine<'a>,
    clock: ActiveClock,
    trials: u64,
    /// The fraction of trials in which a candidate plan must reproduce the anomaly. It is never
    /// higher than the fraction measured for the recorded faults.
    min_share: f64,
    /// How many trials confirm a plan.
    confirmations: u64,
    recorded: MeasuredRate,
    /// The plans that reproduced the anomaly, from the largest to the smallest.
    kept: Vec<ReproducingPlan>,
    /// The candidate with the most failures per second, with that number.
    runner_up: Option<(f64, Plan)>,
    /// Whether a candidate was left undecided for lack of time.
    is_cut_short: bool,
}

impl ShrinkState<'_> {
    fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.clock.now())
    }

    /// The time left for trying candidates. Reserves up to a third of the limit for confirming one.
    fn time_to_try(&self) -> Duration {
        let (left, elapsed) = (self.engine.time_left(), self.elapsed());
        let per_trial = elapsed.checked_div(u32::try_from(self.trials).unwrap_or(u32::MAX));
        let confirmation = per_trial
            .unwrap_or_default()
            .saturating_mul(u32::try_from(self.confirmations).unwrap_or(u32::MAX));
        left.saturating_sub(confirmation.min(left.saturating_add(elapsed) / 3))
    }

    fn threshold(&self) -> Threshold {
        Threshold::of(self.options.trials, self.min_share)
    }

    /// Failures per second. The extra trial keeps a single lucky one from winning.
    fn measure_frequency(&self, plan: &Plan, hits: u64, trials: u64) -> f64 {
        hits as f64 / (trials + 1) as f64 / self.case.run_time(plan).as_secs_f64()
    }

    fn smallest_plan(&self) -> Plan {
        (self.kept.last()).map_or_else(|| self.case.again(), |kept| kept.plan.clone())
    }

    /// Runs trials, and reports each decision with one of `words`: for a plan that holds, or not.
    async fn race(
        &mut self,
        candidates: &mut [Candidate],
        (threshold, limit): (Threshold, Duration),
        words: [&str; 2],
    ) {
        let total = |all: &[Candidate]| all.iter().map(|it| it.tally.total()).sum::<u64>();
        let report = |candidate: &Candidate| {
            let (took, MeasuredRate { hits, trials, .. }) =
                (minutes(self.elapsed()), candidate.tally.rate());
            let end = match &candidate.tally.doubt {
                Some(reason) if trials == 0 => format!("no anomaly and no pass: {}", reason),
                _ => words[usize::from(candidate.holds != Some(true))].to_owned(),
            };
            let line = format!("{took:>5}  {}: {hits} of {trials}  {end}", candidate.label);
            self.engine.report_detail(line.trim_end());
        };
        for candidate in candidates.iter_mut() {
            // A trial may fail early, but not before its nodes have started and reacted.
            let waits = self.case.load_time(&candidate.plan) - candidate.plan.time.0;
            candidate.time_min =
                (Duration::from_nanos(self.case.load_start) + waits).min(self.case.trial_time());
        }
        let (recorded, left) = (
            self.case.executed.steps.len(),
            self.smallest_plan().nemesis.schedule.len(),
        );
        self.engine.report_phase(match recorded {
            0 => "shrinking the load".to_owned(),
            _ => format!("shrinking: {recorded} → {left} faults"),
        });
        let before = total(candidates);
        let mut race = Race {
            candidates,
            threshold,
            sought: &self.case.sought,
            fails_fast: !self.options.is_triage,
            on_decided: &report,
            running: Vec::new(),
        };
        self.engine.within(limit).run(&mut race).await;
        self.trials += total(candidates) - before;
        for Candidate { tally, plan, .. } in candidates.iter() {
            let frequency = self.measure_frequency(plan, tally.found, tally.total());
            if frequency > self.runner_up.as_ref().map_or(0.0, |it| it.0) {
                self.runner_up = Some((frequency, plan.clone()));
            }
        }
        let has = |holds| candidates.iter().any(|it| it.holds == holds);
        self.is_cut_short |= has(None) && !has(Some(true));
    }

    /// Keeps the first candidate that reproduces the anomaly often enough, and removes it from the
    /// list. Returns whether there was one.
    async fn keep_one(&mut self, candidates: &mut Vec<Candidate>, threshold: Threshold) -> bool {
        let rule = (threshold, self.time_to_try());
        self.race(candidates, rule, ["kept", "not kept"]).await;
        let Some(index) = candidates.iter().position(|it| it.holds == Some(true)) else {
            return false;
        };
        let Candidate { plan, tally, .. } = candidates.remove(index);
        let (rate, is_confirmed) = (tally.rate(), self.options.is_triage);
        self.kept.push(ReproducingPlan {
            plan,
            rate,
            is_confirmed,
        });
        true
    }

    /// Returns whether one of the plans that the record suggests is kept.
    async fn try_suspects(&mut self) -> anyhow::Result<bool> {
        let mut candidates = suspects::guess_candidates(self.case)?;
        let after_faultless = usize::from(!candidates.is_empty());
        candidates.splice(
            after_faultless..after_faultless,
            incident::list_candidates(self.case)?,
        );
        while self.kept.is_empty() && self.keep_one(&mut candidates, self.threshold()).await {
            self.confirm_smallest().await;
        }
        Ok(!self.kept.is_empty())
    }

    /// Replays the recorded faults to measure their reproduction rate.
    async fn replay_recorded(&mut self) -> anyhow::Result<()> {
        let (trials, faults) = (
            self.options.trials,
            counted(self.case.executed.steps.len() as u64, "fault"),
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
            .await;
        let [
            Candidate {
                plan, tally, holds, ..
            },
        ] = recorded;
        let rate = tally.rate();
        if let (0, Some(reason)) = (rate.trials, &tally.doubt) {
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
            .min(rate.hits as f64 / tally.total().max(1) as f64);
        self.recorded = rate;
        // There is nothing larger to fall back to, so this plan needs no confirmation.
        self.kept.push(ReproducingPlan {
            plan,
            rate,
            is_confirmed: true,
        });
        Ok(())
    }

    async fn remove_faults(&mut self) {
        let mut candidates = candidates::shorter_schedules(self.case);
        self.keep_one(&mut candidates, self.threshold()).await;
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
            match self.keep_one(&mut candidate, self.threshold()).await {
                true => ddmin.accept_subset(),
                false => ddmin.reject_subset(),
            }
        }
    }

    /// Small reductions are not worth a less reliable suite, so
    /// a candidate may not miss more often than the plan that it replaces.
    async fn reduce_details(&mut self) {
        let is_reliable = self
            .kept
            .last()
            .is_some_and(|it| it.rate.hits == it.rate.trials)
            && self.min_share > 0.0;
        let mut threshold = self.threshold();
        threshold.misses_max *= u64::from(!is_reliable);
        self.reduce(candidates::smaller_plans, threshold).await;
    }

    /// Keeps one reduction after another, until none holds.
    async fn reduce(&mut self, list_candidates: fn(&Plan) -> Vec<Candidate>, threshold: Threshold) {
        let mut rejected: Vec<String> = Vec::new();
        loop {
            let mut candidates = list_candidates(&self.smallest_plan());
            candidates.retain(|it| !rejected.contains(&it.label));
            if !self.keep_one(&mut candidates, threshold).await {
                return;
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
    async fn confirm_smallest(&mut self) {
        while let Some(smallest) = self.kept.pop_if(|it| !it.is_confirmed) {
            let fault_count = smallest.plan.nemesis.schedule.len();
            let label = format!("confirming {}", counted(fault_count as u64, "fault"));
            let mut candidate = [Candidate::new(label, smallest.plan.clone())];
            let rule = (
                Threshold::of(self.confirmations, self.min_share),
                Duration::MAX,
            );
            self.race(&mut candidate, rule, ["confirmed", "not confirmed"])
                .await;
            let [
                Candidate {
                    plan, tally, holds, ..
                },
            ] = candidate;
            let rate = tally.rate();
            // Without time to confirm it, a plan is still better than a confirmed one with more causes.
            let is_best = !self
                .kept
                .iter()
                .any(|it| it.is_confirmed && count_causes(&it.plan) <= count_causes(&plan));
            match holds {
                Some(true) => {
                    self.kept.push(ReproducingPlan {
                        plan,
                        rate,
                        is_confirmed: true,
                    });
                    // If this fails, the last write says why.
                    let _written = self.write_outcome();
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
    }

    fn write_outcome(&self) -> anyhow::Result<ShrinkOutcome> {
        let (case, rate) = (
            self.case,
            self.kept.last().map_or(self.recorded, |it| it.rate),
        );
        let frequency = self.measure_frequency(&self.smallest_plan(), rate.hits, rate.trials);
        let runner_up = self
            .runner_up
            .clone()
            .filter(|it| it.0 > RUNNER_UP_LEAD * frequency);
        let outcome = ShrinkOutcome {
            plan: self.smallest_plan(),
            rate,
            trials: self.trials,
            took: self.elapsed(),
            is_minimal: !self.is_cut_short,
            runner_up: runner_up.map(|(_, plan)| plan),
            // An earlier result is worth more than a suite that has not shown the anomaly.
            file: Some(self.file.clone()).filter(|file| rate.hits > 0 || !file.exists()),
        };
        let Some(file) = &outcome.file else {
            return Ok(outcome);
        };
        let whole = match self.recorded.trials {
            0 => String::new(),
            _ => format!("; with the recorded faults: {}", format_rate(self.recorded)),
        };
        let yaml = suite::plan_to_yaml(&outcome.plan).context("cannot write the plan as YAML")?;
        let text = format!(
            "# Made from {} by `tribunal shrink`: {} faults → {}, {} → {}.\n\
             # Shows {} in {}{whole}.\n\
             # This is a snapshot. To test a fix, use the failure that is saved beside the suite.\n{yaml}",
            case.dir.path().display(),
            case.executed.steps.len(),
            outcome.plan.nemesis.schedule.len(),
            case.plan.time,
            outcome.plan.time,
            case.sought,
            outcome.describe_rate(),
        );
        std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))?;
        Ok(outcome)
    }
}

/// The faults, varied settings and uses of the client, which the result names as what the bug needs.
fn count_causes(plan: &Plan) -> usize {
    plan.nemesis.schedule.len()
        + Scenario::of(plan).settings.len()
        + plan.client_uses().words().count()
}

/// Returns the plan with only these steps, at most `GAP` apart.
fn with_compact_steps(plan: &Plan, steps: &[ScheduleStep]) -> Plan {
    reduce::with_steps(plan, steps, GAP)
}

/// Formats a duration as minutes and seconds, such as `3:07`.
pub(crate) fn minutes(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{}:{:02}", seconds / 60, seconds % 60)
}

pub(crate) fn format_rate(
    MeasuredRate {
        hits,
        trials,
        low,
        high,
    }: MeasuredRate,
) -> String {
    let [share, low, high] = [hits as f64 / trials as f64, low, high].map(|it| 100.0 * it);
    match trials {
        0 => "no trial".into(),
        _ => {
            format!("{hits} of {trials} trials ({share:.0} %, 95 % interval {low:.0}–{high:.0} %)")
        }
    }
}
