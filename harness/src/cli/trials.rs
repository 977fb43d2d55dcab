//! Starts the trial engine for a command, and shows its events.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use tribunal_results::Nanos;
use tribunal_results::report::text::{count, visible};

use super::{output, stop};
use crate::campaign::engine::{Jobs, ProcessExecutor, TrialEngine, TrialEvent, TrialProgress};
use crate::program::clock::{RunClock, nanos};
use crate::program::terminal;

/// Without a terminal each update is a new line in the log, so the interval doubles within these limits.
/// Some CI services end a job after ten silent minutes.
const LOG_INTERVALS: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(300));

pub(super) struct EngineSettings<'a> {
    /// An existing directory for the runs.
    pub(super) out: &'a Path,
    pub(super) jobs: Jobs,
    /// Whether progress is hidden.
    pub(super) is_quiet: bool,
    /// Whether the intermediate results of steps are shown.
    pub(super) is_verbose: bool,
    /// What happens at the first Ctrl-C.
    pub(super) on_stop: &'static str,
}

impl<'a> EngineSettings<'a> {
    pub(super) const fn new(out: &'a Path, jobs: Jobs) -> Self {
        Self {
            out,
            jobs,
            is_quiet: false,
            is_verbose: false,
            on_stop: "cancelling the trials",
        }
    }

    /// Also returns whether the user has interrupted the work.
    pub(super) fn run<T>(
        self,
        work: impl AsyncFnOnce(TrialEngine<'_>) -> T,
    ) -> anyhow::Result<(T, bool)> {
        let (clock, last_line) = (RunClock::start(), Cell::<Nanos>::new(0));
        let on_event = |event| match event {
            TrialEvent::Detail(_) if !self.is_verbose => {}
            TrialEvent::Step(text) | TrialEvent::Detail(text) => {
                note!("{}{}{:#}", output::FAINT, visible(&text), output::FAINT)
            }
            TrialEvent::Idle => terminal::set_status_line(None),
            TrialEvent::Progress(_) if self.is_quiet => {}
            TrialEvent::Progress(it) if terminal::is_stderr_terminal() => {
                terminal::set_status_line(Some(describe_progress(it)));
            }
            TrialEvent::Progress(it) if clock.now() >= next_log_time(last_line.get()) => {
                last_line.set(clock.now());
                note!("{}", describe_progress(it));
            }
            TrialEvent::Progress(_) => {}
        };
        stop::new_runtime()?.block_on(async {
            let on_stop = self.on_stop;
            let stop = stop::watch_stop_signals_with(move || {
                note!("stopping: {on_stop} (press Ctrl-C again to quit at once)");
            });
            let stop = &stop.context("cannot listen for signals")?;
            let executor = ProcessExecutor::start(self.out).await?;
            let (jobs, on_event) = (self.jobs, &on_event);
            let engine = TrialEngine {
                executor: &executor,
                jobs,
                stop,
                deadline: None,
                known: &[],
                on_event,
            };
            let result = work(engine).await;
            executor.end().await;
            Ok((result, *stop.borrow()))
        })
    }
}

fn next_log_time(last: Nanos) -> Nanos {
    last + last.clamp(nanos(LOG_INTERVALS.0), nanos(LOG_INTERVALS.1))
}

fn describe_progress(progress: TrialProgress) -> String {
    let [finished, failed, running] =
        [progress.finished, progress.failed, progress.running].map(count);
    let total = progress
        .expected
        .map_or_else(String::new, |it| format!(" of {}", count(it)));
    let left = match progress.time_left.map(|time| time.as_secs()) {
        None | Some(0) => String::new(),
        Some(seconds @ ..120) => format!(", about {seconds} s left"),
        Some(seconds @ ..7200) => format!(", about {} min left", seconds.div_ceil(60)),
        Some(seconds) => format!(", about {} h left", seconds.div_ceil(3600)),
    };
    let is_one = progress.expected.unwrap_or(progress.finished) == 1;
    let runs = if is_one { "run" } else { "runs" };
    format!("{finished}{total} {runs} done, {failed} failed, {running} running{left}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_shows_finished_runs_and_remaining_time() {
        let mut progress = TrialProgress {
            finished: 20,
            failed: 1,
            running: 4,
            ..TrialProgress::default()
        };
        assert_eq!(
            describe_progress(progress),
            "20 runs done, 1 failed, 4 running"
        );
        (progress.expected, progress.time_left) = (Some(100), Some(Duration::from_secs(200)));
        assert_eq!(
            describe_progress(progress),
            "20 of 100 runs done, 1 failed, 4 running, about 4 min left"
        );
    }
}
