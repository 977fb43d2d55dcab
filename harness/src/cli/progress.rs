//! Shows the events of trials: in a live block on a terminal, and otherwise as a line for each step.

use std::time::Duration;

use tokio::time::Instant;
use tribunal_results::report::text::{count, counted, visible};

use super::output::FAINT;
use crate::campaign::engine::{TrialEvent, TrialProgress};
use crate::program::suspension::{ActiveClock, active_now};
use crate::program::terminal;

/// Without a terminal each update is a new line in the log, so the interval doubles within these
/// limits. Some CI services end a job after ten silent minutes.
const LOG_INTERVALS: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(300));
const JOBS_SHOWN_MAX: usize = 10;

pub(super) struct TrialDisplay {
    is_quiet: bool,
    is_verbose: bool,
    start: ActiveClock,
    /// When the counts were last logged, from the start.
    logged_at: Duration,
    deadline: Option<Instant>,
    phase: String,
    achieved: String,
    running: Vec<(Duration, String)>,
    /// Of all phases together.
    finished: u64,
    failed: u64,
    known: u64,
}

impl TrialDisplay {
    pub(super) fn new(is_quiet: bool, is_verbose: bool) -> Self {
        Self {
            is_quiet,
            is_verbose,
            start: ActiveClock::start(),
            logged_at: Duration::ZERO,
            deadline: None,
            phase: String::new(),
            achieved: String::new(),
            running: Vec::new(),
            finished: 0,
            failed: 0,
            known: 0,
        }
    }

    pub(super) fn show(&mut self, event: TrialEvent) {
        let is_logged = !self.is_quiet && !terminal::is_stderr_terminal();
        let print = |text: &str| note!("{FAINT}{}{FAINT:#}", visible(text));
        let replace = |old: &mut String, new: String| {
            if is_logged && *old != new {
                print(&new);
            }
            *old = new;
        };
        match event {
            TrialEvent::Detail(_) if !self.is_verbose => {}
            TrialEvent::Step(text) | TrialEvent::Detail(text) => print(&text),
            TrialEvent::Phase(text) => replace(&mut self.phase, text),
            TrialEvent::Achieved(text) => replace(&mut self.achieved, text),
            TrialEvent::Deadline(time) => self.deadline = Some(time),
            TrialEvent::Running(trials) => self.running = trials,
            TrialEvent::Finished {
                has_failed,
                is_known,
            } => {
                self.finished += 1;
                if has_failed {
                    self.failed += 1;
                } else if is_known {
                    self.known += 1;
                }
            }
            TrialEvent::Idle => terminal::set_status_lines(&[]),
            TrialEvent::Progress(_) if self.is_quiet => {}
            TrialEvent::Progress(it) if !is_logged => terminal::set_status_lines(&self.render(it)),
            TrialEvent::Progress(it) => {
                if self.start.elapsed()
                    >= self.logged_at + self.logged_at.clamp(LOG_INTERVALS.0, LOG_INTERVALS.1)
                {
                    self.logged_at = self.start.elapsed();
                    note!("{}", self.describe_counts(it));
                }
            }
        }
    }

    fn render(&mut self, progress: TrialProgress) -> Vec<String> {
        let mut phase = self.phase.clone();
        if let Some(expected) = progress.expected.filter(|_| !phase.is_empty()) {
            phase += &format!(
                ", trial {} of {expected}",
                expected.min(progress.finished + 1)
            );
        }
        let mut lines = vec![phase, self.describe_counts(progress), self.achieved.clone()];
        self.running.sort_unstable_by(|a, b| b.cmp(a));
        let jobs = self.running.iter().take(JOBS_SHOWN_MAX);
        lines.extend(jobs.map(|(age, text)| format!("{:>4} s  {text}", age.as_secs())));
        lines.retain(|it| !it.is_empty());
        lines
    }

    fn describe_counts(&self, progress: TrialProgress) -> String {
        let finished = match progress
            .expected
            .filter(|_| self.phase.is_empty() && self.finished == progress.finished)
        {
            Some(expected) => format!("{} of {}", count(self.finished), counted(expected, "run")),
            None => counted(self.finished, "run"),
        };
        let limit = self
            .deadline
            .map(|it| it.saturating_duration_since(active_now()));
        let bound = if limit.is_some() { "up to" } else { "about" };
        let left = match limit.or(progress.time_left).map(|time| time.as_secs()) {
            Some(0) if limit.is_some() => "; time is up, these are the last".to_owned(),
            None | Some(0) => String::new(),
            Some(seconds @ ..120) => format!(", {bound} {seconds} s left"),
            Some(seconds @ ..7200) => format!(", {bound} {} min left", seconds.div_ceil(60)),
            Some(seconds) => format!(", {bound} {} h left", seconds.div_ceil(3600)),
        };
        let known = match self.known {
            0 => String::new(),
            runs => format!(", {} with a known issue", count(runs)),
        };
        format!(
            "{finished} done, {} failed{known}, {} running{left}",
            count(self.failed),
            progress.running
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_with_known_issues_are_counted_apart() {
        let mut display = TrialDisplay::new(true, false);
        for is_known in [true, false, true] {
            let has_failed = false;
            display.show(TrialEvent::Finished {
                has_failed,
                is_known,
            });
        }
        assert_eq!(
            display.render(TrialProgress::default()),
            ["3 runs done, 0 failed, 2 with a known issue, 0 running"]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_counters_and_the_countdown_span_all_phases() {
        let mut display = TrialDisplay::new(true, false);
        (0..20).for_each(|it| {
            display.show(TrialEvent::Finished {
                has_failed: it == 0,
                is_known: false,
            })
        });
        let mut progress = TrialProgress {
            finished: 20,
            failed: 1,
            running: 4,
            ..TrialProgress::default()
        };
        assert_eq!(
            display.render(progress),
            ["20 runs done, 1 failed, 4 running"]
        );
        (progress.expected, progress.time_left) = (Some(100), Some(Duration::from_secs(200)));
        assert_eq!(
            display.render(progress),
            ["20 of 100 runs done, 1 failed, 4 running, about 4 min left"]
        );

        display.show(TrialEvent::Deadline(
            active_now() + Duration::from_secs(600),
        ));
        display.show(TrialEvent::Phase("shrinking".into()));
        display.show(TrialEvent::Running(vec![(
            Duration::from_secs(3),
            "kill".into(),
        )]));
        (progress.finished, progress.failed, progress.expected) = (2, 0, Some(8));
        assert_eq!(
            display.render(progress),
            [
                "shrinking, trial 3 of 8",
                "20 runs done, 1 failed, 4 running, up to 10 min left",
                "   3 s  kill"
            ]
        );
    }
}
