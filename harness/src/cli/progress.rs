//! Shows the events of trials: in a live block on a terminal, and otherwise as a line for each step.

use std::time::Duration;

use tokio::time::Instant;
use tribunal_results::report::text::{count, counted, visible};

use super::output::FAINT;
use crate::campaign::engine::{TrialEnd, TrialEvent, TrialProgress, TrialPurpose};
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
    purpose: TrialPurpose,
    /// Of all phases together.
    runs: EndCounts,
    /// Of the repetitions since the last run.
    trials: EndCounts,
}

#[derive(Clone, Copy, Default)]
struct EndCounts {
    finished: u64,
    failed: u64,
    known: u64,
    undecided: u64,
}

impl EndCounts {
    const fn add(&mut self, end: TrialEnd) {
        self.finished += 1;
        match end {
            TrialEnd::Passed => {}
            TrialEnd::Failed => self.failed += 1,
            TrialEnd::Known => self.known += 1,
            TrialEnd::Undecided => self.undecided += 1,
        }
    }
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
            purpose: TrialPurpose::Run,
            runs: EndCounts::default(),
            trials: EndCounts::default(),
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
            TrialEvent::Phase(text, purpose) => {
                replace(&mut self.phase, text);
                self.purpose = purpose;
                if purpose == TrialPurpose::Run {
                    self.trials = EndCounts::default();
                }
            }
            TrialEvent::Achieved(text) => replace(&mut self.achieved, text),
            TrialEvent::Deadline(time) => self.deadline = Some(time),
            TrialEvent::Running(trials) => self.running = trials,
            TrialEvent::Finished(end) => match self.purpose {
                TrialPurpose::Run => self.runs.add(end),
                TrialPurpose::Repetition => self.trials.add(end),
            },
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
        let (counts, noun) = match self.purpose {
            TrialPurpose::Run => (self.runs, "run"),
            TrialPurpose::Repetition => (self.trials, "trial"),
        };
        let finished = match progress
            .expected
            .filter(|_| self.phase.is_empty() && counts.finished == progress.finished)
        {
            Some(expected) => format!("{} of {}", count(counts.finished), counted(expected, noun)),
            None => counted(counts.finished, noun),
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
        let others = [
            (counts.known, "with a known issue"),
            (counts.undecided, "undecided"),
        ];
        let others = others.iter().filter(|(number, _)| *number > 0);
        let others = String::from_iter(
            others.map(|(number, label)| format!(", {} {label}", count(*number))),
        );
        format!(
            "{finished} done, {} failed{others}, {} running{left}",
            count(counts.failed),
            progress.running
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_with_known_issues_or_without_a_verdict_are_counted_apart() {
        let mut display = TrialDisplay::new(true, false);
        for end in [TrialEnd::Known, TrialEnd::Undecided, TrialEnd::Known] {
            display.show(TrialEvent::Finished(end));
        }
        assert_eq!(
            display.render(TrialProgress::default()),
            ["3 runs done, 0 failed, 2 with a known issue, 1 undecided, 0 running"]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn runs_and_the_countdown_span_all_phases_and_trials_are_no_runs() {
        let mut display = TrialDisplay::new(true, false);
        display.show(TrialEvent::Finished(TrialEnd::Failed));
        (1..20).for_each(|_| display.show(TrialEvent::Finished(TrialEnd::Passed)));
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
        display.show(TrialEvent::Phase(
            "shrinking".into(),
            TrialPurpose::Repetition,
        ));
        (0..2).for_each(|_| display.show(TrialEvent::Finished(TrialEnd::Passed)));
        display.show(TrialEvent::Running(vec![(
            Duration::from_secs(3),
            "kill".into(),
        )]));
        (progress.finished, progress.failed, progress.expected) = (2, 0, Some(8));
        assert_eq!(
            display.render(progress),
            [
                "shrinking, trial 3 of 8",
                "2 trials done, 0 failed, 4 running, up to 10 min left",
                "   3 s  kill"
            ]
        );
        display.show(TrialEvent::Phase("searching".into(), TrialPurpose::Run));
        assert!(display.render(progress)[1].starts_with("20 runs done, 1 failed"));
    }
}
