//! Postpones a schedule while a recorded aimed fault waits for its point, and stops it while a step
//! waits for the system.
//!
//! If a replay is slower than the recorded run, its points occur later. The following steps and the
//! end of the workload are then postponed by as much. Otherwise the steps would pile up, and the run
//! would end before the last ones have struck.
//!
//! The workload also continues while a fault waits for slow nodes, which would otherwise use up the
//! time of the other faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::plan::NemesisPlan;
use super::step::{StepAction, StepStart};
use crate::lock_mutex;

/// How often faults may extend the workload. One that never reaches its goal must not do so forever.
const EXTENSIONS_MAX: usize = 3;
/// An injection extends the workload by the time that it takes beyond this.
const USUAL_INJECTION: Duration = Duration::from_secs(3);

/// The start time and the number of a step.
type TimedStep = (Duration, usize);

impl NemesisPlan {
    /// Whether the schedule repeats an aimed fault at a given time, and can therefore fall behind.
    pub fn can_fall_behind(&self) -> bool {
        self.recorded_strikes().next().is_some()
    }

    fn recorded_strikes(&self) -> impl Iterator<Item = TimedStep> {
        let steps = self.schedule.iter().enumerate();
        steps.filter_map(|(number, step)| match (&step.start, &step.act) {
            (StepStart::At(at), StepAction::Given { injection }) => {
                let aimed = self.fault(&injection.fault)?.as_aimed();
                aimed.map(|_| (at.0, number))
            }
            _ => None,
        })
    }
}

/// The clock of a schedule.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) delay_max: Duration,
    progress: Mutex<Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    started_at: Option<Instant>,
    /// The recorded aimed faults that have not struck yet.
    pending: BTreeSet<TimedStep>,
    /// Those that are striking. Their further points, after a restart, may need a running workload.
    striking: BTreeSet<usize>,
    /// The largest delay so far.
    delay: Duration,
    /// The times that faults have added to the workload. They postpone no step.
    extensions: Vec<Duration>,
    /// For each injection in progress, by its id, when it begins to extend the workload.
    injecting: BTreeMap<u64, Instant>,
    /// The times that finished injections have added.
    slow_injections: Vec<Duration>,
    /// Since when the clock is paused, and for how many steps.
    stopped: Option<(Instant, usize)>,
    earlier_stops: Duration,
}

/// The clock is paused until this is dropped.
pub(super) struct StoppedClock<'a>(&'a Timeline);

impl Drop for StoppedClock<'_> {
    fn drop(&mut self) {
        let mut progress = lock_mutex(&self.0.progress);
        match progress.stopped.take() {
            Some((since, 1)) => progress.earlier_stops += since.elapsed(),
            stopped => progress.stopped = stopped.map(|(since, count)| (since, count - 1)),
        }
    }
}

/// Postpones later steps until its step strikes, and the end of the workload until it is dropped.
pub(super) struct PendingStrike<'a>(&'a Timeline, usize);

impl PendingStrike<'_> {
    pub(super) fn begin_strike(&self) {
        let mut progress = lock_mutex(&self.0.progress);
        progress.update_delay(Instant::now());
        let count = progress.pending.len();
        progress.pending.retain(|(_, number)| *number != self.1);
        if progress.pending.len() < count {
            progress.striking.insert(self.1);
        }
    }
}

impl Drop for PendingStrike<'_> {
    fn drop(&mut self) {
        self.begin_strike();
        lock_mutex(&self.0.progress).striking.remove(&self.1);
    }
}

impl Progress {
    fn stopped_time(&self, now: Instant) -> Duration {
        self.earlier_stops
            + self
                .stopped
                .map_or(Duration::ZERO, |(since, _)| now - since)
    }

    fn extension(&self) -> Duration {
        let current = self.injecting.values().map(Instant::elapsed).max();
        let injections = self
            .slow_injections
            .iter()
            .chain(&current)
            .take(EXTENSIONS_MAX);
        injections.chain(&self.extensions).sum()
    }

    fn update_delay(&mut self, now: Instant) -> Duration {
        if let (Some(started_at), Some((at, _))) = (self.started_at, self.pending.first()) {
            self.delay = self
                .delay
                .max((now - started_at).saturating_sub(*at + self.stopped_time(now)));
        }
        self.delay
    }
}

impl Timeline {
    pub(super) fn start(&self, plan: &NemesisPlan) {
        *lock_mutex(&self.progress) = Progress {
            started_at: Some(Instant::now()),
            pending: plan.recorded_strikes().collect(),
            ..Progress::default()
        };
    }

    /// The guard has no effect unless the step is a recorded aimed fault.
    pub(super) const fn track_step(&self, number: usize) -> PendingStrike<'_> {
        PendingStrike(self, number)
    }

    /// How far the schedule is behind at the time `now`.
    fn delay(&self, now: Instant) -> Duration {
        let mut progress = lock_mutex(&self.progress);
        progress.update_delay(now).min(self.delay_max) + progress.stopped_time(now)
    }

    pub(super) fn stop_clock(&self) -> StoppedClock<'_> {
        let stopped = &mut lock_mutex(&self.progress).stopped;
        stopped.get_or_insert((Instant::now(), 0)).1 += 1;
        StoppedClock(self)
    }

    pub(super) fn stopped_time(&self) -> Duration {
        lock_mutex(&self.progress).stopped_time(Instant::now())
    }

    pub(super) fn begin_injection(&self, id: u64) {
        lock_mutex(&self.progress)
            .injecting
            .insert(id, Instant::now() + USUAL_INJECTION);
    }

    pub(super) fn end_injection(&self, id: u64) {
        let mut progress = lock_mutex(&self.progress);
        let excess = progress.injecting.remove(&id).map(|since| since.elapsed());
        progress
            .slow_injections
            .extend(excess.filter(|time| !time.is_zero()));
    }

    pub(super) fn extend_workload(&self, time: Duration) {
        let extensions = &mut lock_mutex(&self.progress).extensions;
        if !time.is_zero() && extensions.len() < EXTENSIONS_MAX {
            extensions.push(time);
        }
    }

    /// How much longer than planned the workload should last, as far as is known now.
    pub(super) fn overtime(&self) -> Duration {
        let is_striking = !lock_mutex(&self.progress).striking.is_empty();
        let extension = lock_mutex(&self.progress).extension();
        match is_striking {
            true => self
                .delay_max
                .saturating_add(extension + self.stopped_time()),
            false => self.delay(Instant::now()) + extension,
        }
    }

    /// Waits until the schedule has reached the time `at`.
    pub(super) async fn wait_until(&self, at: Duration) {
        let started_at = lock_mutex(&self.progress).started_at;
        let planned = started_at.unwrap_or_else(Instant::now) + at;
        loop {
            let now = Instant::now();
            let due = planned + self.delay(now);
            if due <= now {
                return;
            }
            sleep_until(due).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::sleep;

    use super::*;

    /// Runs steps at 1 s, 2 s and 3 s that wait this many seconds for their points. Returns when they
    /// begin, and the delay at the end.
    async fn run_steps(fault: &str, waits: [u64; 3], delay_max: u64) -> ([u64; 3], u64) {
        let step = |at| json!({"at": at, "injection": {"fault": fault, "nodes": []}});
        let plan = NemesisPlan {
            schedule: serde_json::from_value(json!(["1s", "2s", "3s"].map(step))).unwrap(),
            ..NemesisPlan::default()
        };
        let timeline = Timeline {
            delay_max: Duration::from_secs(delay_max),
            ..Timeline::default()
        };
        timeline.start(&plan);
        let started_at = Instant::now();
        let run = async |number: usize| {
            let pending = timeline.track_step(number);
            timeline
                .wait_until(Duration::from_secs(number as u64 + 1))
                .await;
            let began = started_at.elapsed().as_secs();
            sleep(Duration::from_secs(waits[number])).await;
            pending.begin_strike();
            assert_eq!(
                timeline.overtime() == timeline.delay_max,
                plan.can_fall_behind()
            );
            began
        };
        let began = tokio::join!(run(0), run(1), run(2));
        (began.into(), timeline.overtime().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn late_strikes_postpone_what_follows_up_to_the_limit() {
        assert_eq!(
            run_steps("crash-point", [0, 0, 0], 60).await,
            ([1, 2, 3], 0)
        );
        assert_eq!(
            run_steps("crash-point", [5, 0, 2], 60).await,
            ([1, 7, 8], 7)
        );
        assert_eq!(run_steps("lose-reply", [5, 1, 2], 3).await, ([1, 5, 6], 3));
    }

    #[tokio::test(start_paused = true)]
    async fn other_faults_keep_their_times() {
        assert_eq!(run_steps("kill", [5, 0, 2], 60).await, ([1, 2, 3], 0));
    }
}
