//! The one loop that runs trials. A [`TrialPolicy`] says which trials to run and when to stop. The
//! [`TrialEngine`] owns the jobs, the time limit and Ctrl-C, and emits [`TrialEvent`]s.
//!
//! The time limit leaves out the time in which the command was suspended. A trial that was suspended has
//! lost a part of its load and its faults, so it is repeated unless it has found an anomaly.
//!
//! Trials that overload the machine starve each other's nodes, and decide nothing. So they are stopped, and
//! begin again with fewer at once.
//!
//! `harness/src/cli/progress.rs` shows the events. Tests of policies use a fake executor in virtual
//! time.
//!
//! | module | what it does |
//! |---|---|
//! | `trial` | what is run and with which seed; how it ended, and how that counts |
//! | `process` | runs each trial in its own process |
//! | `job_control` | stops and continues those processes with this one |
//! | `jobs`, `machine` | how many trials run at once; what the machine has left for them |

#[cfg(test)]
pub(super) mod fake;
mod job_control;
mod jobs;
mod machine;
mod process;
#[cfg(test)]
mod tests;
mod trial;

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};
use tribunal_results::ResultClass;

pub(crate) use self::jobs::{Capacity, Jobs, processor_count};
pub(crate) use self::process::{ProcessExecutor, write_plan};
pub(crate) use self::trial::{
    Execution, RunOutput, TrialExecutor, TrialOutcome, TrialRequest, TrialResult, TrialTally,
    class_of, round_seed, trial_seed,
};
use super::known::{failed, tickets_alone};
use crate::program::suspension::{ActiveClock, active_now};
use crate::suite::known::KnownIssue;

/// How often progress is reported, and the number of jobs adapted.
const TICK: Duration = Duration::from_millis(1500);
/// How long after the time limit a trial may end that its policy can do without.
pub(crate) const LATENESS_MAX: Duration = Duration::from_secs(10);
/// A machine that stalls all the time must not keep a trial from ending.
const REPETITIONS_MAX: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flow {
    Continue,
    /// No trial starts, but those that run may finish.
    Drain,
    /// The trials that run are stopped, too.
    Cancel,
}

pub(crate) trait TrialPolicy {
    /// Identifies a trial for the policy.
    type Tag;

    /// Cancelling trials would bias a rate, since those that fail are shorter or longer than the others.
    const AT_TIME_LIMIT: Flow = Flow::Drain;
    /// Whether trials that the user has interrupted are recorded and kept.
    const KEEPS_INTERRUPTED: bool = false;

    /// Called whenever a job is free. The engine ends if this returns `None` while no trial runs.
    fn next_trial(&mut self, time_left: Duration) -> Option<(Self::Tag, TrialRequest)>;

    /// Gets each trial, except one that was cancelled before it had a verdict.
    fn record(&mut self, tag: Self::Tag, result: TrialResult) -> Flow;

    /// A running trial is cancelled once this is false.
    fn is_wanted(&self, _tag: &Self::Tag) -> bool {
        true
    }

    /// Whether a trial may go on for more than [`LATENESS_MAX`] after the time limit. One that suspects a
    /// violation always does.
    fn may_run_late(&self, _tag: &Self::Tag) -> bool {
        true
    }

    /// Called instead of `record` for a trial that was cancelled before it had a verdict.
    fn record_cancelled(&mut self, _tag: Self::Tag, _is_late: bool) {}

    /// Whether the progress counts a trial as failed.
    fn is_failure(result: &TrialResult) -> bool {
        class_of(result) == ResultClass::Violation
    }

    /// What a trial tries, for the display.
    fn describe(&self, _tag: &Self::Tag) -> Option<String> {
        None
    }

    /// How users can find a trial, which a warning about it says.
    fn name(&self, _tag: &Self::Tag) -> Option<String> {
        None
    }

    /// How many trials it expects to run in all, if that is known.
    fn expected_trials(&self) -> Option<u64> {
        None
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TrialProgress {
    pub(crate) finished: u64,
    /// The finished trials with a violation that is no known issue.
    pub(crate) failed: u64,
    pub(crate) running: u64,
    pub(crate) expected: Option<u64>,
    /// An estimate.
    pub(crate) time_left: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrialPurpose {
    /// It tests the system, and users call it a run.
    Run,
    /// It tries to repeat a failure.
    Repetition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrialEnd {
    Passed,
    Failed,
    /// Known issues excuse its violation.
    Known,
    Undecided,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TrialEvent {
    /// A policy has begun or finished a step.
    Step(String),
    /// One of many intermediate results.
    Detail(String),
    /// The work that the next trials belong to.
    Phase(String, TrialPurpose),
    /// What has been achieved so far.
    Achieved(String),
    /// No trial of the whole command starts after this time of [`active_now`].
    Deadline(Instant),
    /// The age of each running trial, and what it tries.
    Running(Vec<(Duration, String)>),
    Finished(TrialEnd),
    Progress(TrialProgress),
    /// The last trial of a policy has ended.
    Idle,
}

#[derive(Clone, Copy)]
pub(crate) struct TrialEngine<'a> {
    pub(crate) executor: &'a dyn TrialExecutor,
    pub(crate) jobs: Jobs,
    pub(crate) capacity: &'a Capacity,
    /// Turns true when the user interrupts the command.
    pub(crate) stop: &'a watch::Receiver<bool>,
    /// No trial starts after this time of [`active_now`].
    pub(crate) deadline: Option<Instant>,
    /// They are marked in the verdicts of trials.
    pub(crate) known: &'a [KnownIssue],
    pub(crate) on_event: &'a dyn Fn(TrialEvent),
}

struct RunningTrial<T> {
    tag: T,
    request: TrialRequest,
    start: ActiveClock,
    /// The executor's total of suspended time at the start.
    suspended_before: Duration,
    /// How often it was repeated because of a suspension.
    repetitions: u32,
    stop: watch::Sender<bool>,
    /// Present if nothing of the trial is kept, so that it need not end in an orderly way.
    kill: Option<AbortHandle>,
    has_warned: bool,
    /// Whether it showed a warning at the last tick, or at any tick since the time limit. A warning ends
    /// when its deadline has passed, which is before the verdict.
    is_suspicious: bool,
    is_late: bool,
    /// Whether it was stopped because of an overload.
    is_displaced: bool,
}

/// The trials that run, by the ids of their tasks.
struct RunningTrials<T> {
    tasks: JoinSet<Execution>,
    trials: HashMap<Id, RunningTrial<T>>,
    /// Displaced trials that wait for a job.
    postponed: VecDeque<(T, TrialRequest)>,
}

impl<T> RunningTrials<T> {
    fn start(
        &mut self,
        executor: &dyn TrialExecutor,
        tag: T,
        request: TrialRequest,
        repetitions: u32,
    ) {
        let (stop, stopped) = watch::channel(false);
        let task = self.tasks.spawn(executor.execute(request.clone(), stopped));
        let id = task.id();
        let trial = RunningTrial {
            tag,
            start: ActiveClock::start(),
            suspended_before: executor.time_suspended(),
            repetitions,
            stop,
            kill: request.is_disposable.then_some(task),
            request,
            has_warned: false,
            is_suspicious: false,
            is_late: false,
            is_displaced: false,
        };
        self.trials.insert(id, trial);
    }
}

impl<T> RunningTrial<T> {
    fn cancel(&self) {
        self.stop.send_replace(true);
        self.kill.iter().for_each(AbortHandle::abort);
    }
}

impl TrialEngine<'_> {
    /// The engine with a time limit that starts now. An earlier limit still holds.
    pub(crate) fn within(self, limit: Duration) -> Self {
        let deadline = active_now().checked_add(limit.min(self.time_left()));
        Self { deadline, ..self }
    }

    pub(crate) const fn with_jobs(self, jobs: Jobs) -> Self {
        Self { jobs, ..self }
    }

    /// How many trials run at once.
    pub(crate) fn job_count(&self) -> usize {
        self.jobs.count_within(self.capacity)
    }

    pub(crate) fn time_left(&self) -> Duration {
        let until = |deadline: Instant| deadline.saturating_duration_since(active_now());
        self.deadline.map_or(Duration::MAX, until)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Whether no trial would start.
    pub(crate) fn is_over(&self) -> bool {
        self.is_stopped() || self.time_left().is_zero()
    }

    pub(crate) fn report_step(&self, text: impl Into<String>) {
        (self.on_event)(TrialEvent::Step(text.into()));
    }

    pub(crate) fn report_deadline(&self) {
        self.deadline
            .into_iter()
            .for_each(|it| (self.on_event)(TrialEvent::Deadline(it)));
    }

    /// Begins a phase whose trials are runs of the suite.
    pub(crate) fn report_runs(&self, text: impl Into<String>) {
        (self.on_event)(TrialEvent::Phase(text.into(), TrialPurpose::Run));
    }

    /// Begins a phase whose trials repeat a failure.
    pub(crate) fn report_phase(&self, text: impl Into<String>) {
        (self.on_event)(TrialEvent::Phase(text.into(), TrialPurpose::Repetition));
    }

    pub(crate) fn report_detail(&self, text: impl Into<String>) {
        (self.on_event)(TrialEvent::Detail(text.into()));
    }

    /// Returns when no trial runs, and none will start.
    pub(crate) async fn run<P: TrialPolicy>(&self, policy: &mut P) {
        let mut running = RunningTrials {
            tasks: JoinSet::new(),
            trials: HashMap::new(),
            postponed: VecDeque::new(),
        };
        let (mut flow, mut jobs, mut stop) = (Flow::Continue, self.jobs, self.stop.clone());
        let (mut progress, mut busy_time) = (TrialProgress::default(), Duration::ZERO);
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (is_stopped, time_left) = (self.is_stopped(), self.time_left());
            flow = match (is_stopped, time_left.is_zero()) {
                (true, _) => Flow::Cancel,
                (_, true) => flow.max(P::AT_TIME_LIMIT).max(Flow::Drain),
                _ => flow,
            };
            self.cancel_unwanted(&*policy, flow, running.trials.values_mut());
            while flow == Flow::Continue
                && running.trials.len() < jobs.count_within(self.capacity)
                && let Some((tag, request)) =
                    (running.postponed.pop_front()).or_else(|| policy.next_trial(time_left))
            {
                running.start(self.executor, tag, request, 0);
            }
            tokio::select! {
                biased;
                joined = running.tasks.join_next_with_id() => {
                    let Some(joined) = joined else { break };
                    let id = joined.as_ref().map_or_else(JoinError::id, |(id, _)| *id);
                    let Some(trial) = running.trials.remove(&id) else { continue };
                    let execution = joined.map(|(_, execution)| execution);
                    if let Ok((result, _)) = &execution && self.must_repeat(&trial, result) {
                        result.iter().for_each(RunOutput::remove);
                        self.report_step("repeating a run that was suspended");
                        running.start(self.executor, trial.tag, trial.request, trial.repetitions + 1);
                        continue;
                    }
                    if trial.is_displaced && !execution.iter().any(|(result, _)| has_verdict(result)) {
                        execution.iter().flat_map(|(result, _)| result).for_each(RunOutput::remove);
                        running.postponed.push_back((trial.tag, trial.request));
                        continue;
                    }
                    busy_time += trial.start.elapsed();
                    flow = flow.max(self.finish(policy, (trial, execution), &mut progress));
                }
                Ok(_) = stop.wait_for(|is_set| *is_set), if !is_stopped => {}
                () = tokio::time::sleep(time_left), if !time_left.is_zero() => {}
                _ = ticks.tick() => {
                    jobs.adapt(running.trials.len());
                    if flow == Flow::Continue {
                        self.relieve_overload(&mut running.trials);
                    }
                    self.report_running(&*policy, running.trials.values_mut());
                    (progress.running, progress.expected) = (running.trials.len() as u64, policy.expected_trials());
                    progress.time_left = self.estimate_time_left(progress, busy_time);
                    (self.on_event)(TrialEvent::Progress(progress));
                }
            }
        }
        for (tag, _) in running.postponed {
            policy.record_cancelled(tag, false);
        }
        (self.on_event)(TrialEvent::Idle);
    }

    /// Displaces all trials if they have overloaded the machine for a while.
    fn relieve_overload<T>(&self, trials: &mut HashMap<Id, RunningTrial<T>>) {
        let count = trials.len();
        let is_settled = trials.values().all(|trial| !trial.is_displaced);
        if self.jobs.heeds_capacity
            && is_settled
            && count > 1
            && let Some(fewer) = self.capacity.observe(self.executor.measure_load(), count)
        {
            self.report_step(format!(
                "{count} trials at once overload this machine; starting again with {fewer}"
            ));
            for trial in trials.values_mut() {
                trial.is_displaced = !*trial.stop.borrow();
                trial.cancel();
            }
        }
    }

    fn cancel_unwanted<'t, P: TrialPolicy<Tag: 't>>(
        &self,
        policy: &P,
        flow: Flow,
        trials: impl Iterator<Item = &'t mut RunningTrial<P::Tag>>,
    ) {
        let lateness = self
            .deadline
            .map(|deadline| active_now().saturating_duration_since(deadline));
        let is_late = flow != Flow::Cancel && lateness > Some(LATENESS_MAX);
        for trial in trials {
            trial.is_late |= is_late && !trial.is_suspicious && !policy.may_run_late(&trial.tag);
            if flow == Flow::Cancel || trial.is_late || !policy.is_wanted(&trial.tag) {
                trial.cancel();
            }
        }
    }

    fn must_repeat<T>(&self, trial: &RunningTrial<T>, result: &TrialResult) -> bool {
        let has_anomaly = |run: &RunOutput| run.verdict.anomalies().next().is_some();
        self.executor.time_suspended() > trial.suspended_before
            && !result.iter().any(has_anomaly)
            && !*trial.stop.borrow()
            && trial.repetitions < REPETITIONS_MAX
    }

    fn report_running<'t, P: TrialPolicy<Tag: 't>>(
        &self,
        policy: &P,
        trials: impl Iterator<Item = &'t mut RunningTrial<P::Tag>>,
    ) {
        let described = trials.filter_map(|trial| {
            let text = (trial.request.warning_file.as_deref())
                .and_then(|file| std::fs::read_to_string(&**file).ok());
            let warning = text.filter(|it| !it.is_empty());
            trial.is_suspicious = warning.is_some() || (trial.is_suspicious && self.is_over());
            if let Some(warning) = warning.as_ref().filter(|_| !trial.has_warned) {
                let run = policy.name(&trial.tag).map(|name| name + ": ");
                self.report_step(run.unwrap_or_default() + warning);
                trial.has_warned = true;
            }
            Some((
                trial.start.elapsed(),
                warning.or(policy.describe(&trial.tag))?,
            ))
        });
        (self.on_event)(TrialEvent::Running(described.collect()));
    }

    fn finish<P: TrialPolicy>(
        &self,
        policy: &mut P,
        (trial, joined): (RunningTrial<P::Tag>, Result<Execution, JoinError>),
        progress: &mut TrialProgress,
    ) -> Flow {
        // The folder must exist until the policy has read the run.
        let (mut result, _folder) = joined.unwrap_or_else(|error| (Err(error.to_string()), None));
        if let Ok(run) = &mut result {
            run.verdict.known = tickets_alone(self.known, &run.run, &run.verdict);
        }
        let class = class_of(&result);
        if *trial.stop.borrow()
            && !has_verdict(&result)
            && !(P::KEEPS_INTERRUPTED && self.is_stopped())
        {
            result.iter().for_each(RunOutput::remove);
            policy.record_cancelled(trial.tag, trial.is_late);
            return Flow::Continue;
        }
        let end = if result.iter().any(|run| !run.verdict.known.is_empty()) {
            TrialEnd::Known
        } else if P::is_failure(&result) {
            TrialEnd::Failed
        } else if failed(class).is_some() {
            TrialEnd::Passed
        } else {
            TrialEnd::Undecided
        };
        progress.finished += 1;
        progress.failed += u64::from(end == TrialEnd::Failed);
        (self.on_event)(TrialEvent::Finished(end));
        policy.record(trial.tag, result)
    }

    fn estimate_time_left(&self, progress: TrialProgress, busy_time: Duration) -> Option<Duration> {
        let by_count = progress.expected.filter(|_| progress.finished > 0);
        let by_count = by_count.map(|expected| {
            let rounds =
                (expected.saturating_sub(progress.finished)).div_ceil(progress.running.max(1));
            let mean = busy_time.div_f64(progress.finished as f64);
            mean.saturating_mul(u32::try_from(rounds).unwrap_or(u32::MAX))
        });
        let by_time = self.deadline.map(|_| self.time_left());
        by_count.into_iter().chain(by_time).min()
    }

    /// Runs trials that do not depend on each other's results.
    pub(crate) async fn run_each(
        &self,
        requests: impl Iterator<Item = TrialRequest>,
        on_result: impl FnMut(TrialResult) -> Flow,
    ) {
        self.run(&mut FixedTrials::<_, _, false>(requests, on_result))
            .await;
    }

    /// Like [`run_each`](Self::run_each), but the time limit cancels the trials that still run.
    pub(crate) async fn run_each_in_time(
        &self,
        requests: impl Iterator<Item = TrialRequest>,
        on_result: impl FnMut(TrialResult) -> Flow,
    ) {
        self.run(&mut FixedTrials::<_, _, true>(requests, on_result))
            .await;
    }
}

fn has_verdict(result: &TrialResult) -> bool {
    !matches!(
        class_of(result),
        ResultClass::Interrupted | ResultClass::HarnessError
    )
}

struct FixedTrials<I, F, const CANCELS: bool>(I, F);

impl<I: Iterator<Item = TrialRequest>, F: FnMut(TrialResult) -> Flow, const CANCELS: bool>
    TrialPolicy for FixedTrials<I, F, CANCELS>
{
    type Tag = ();
    const AT_TIME_LIMIT: Flow = if CANCELS { Flow::Cancel } else { Flow::Drain };

    fn next_trial(&mut self, _: Duration) -> Option<((), TrialRequest)> {
        Some(((), self.0.next()?))
    }

    fn record(&mut self, (): (), result: TrialResult) -> Flow {
        self.1(result)
    }
}
