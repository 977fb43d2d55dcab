//! Checks a history while it is written.
//!
//! A [`HistoryFollower`] reads the new part of the file and passes it to every checker that works
//! incrementally ([`tribunal_checkers::HistoryFold`]); a [`FileGrowthWatcher`] signals new data. An
//! operation is checked once it and all earlier ones have completed, so a slow operation delays the
//! report of an anomaly. A few other checkers are run again whenever the history has grown.
//!
//! `run --fail-fast` does this in a child process: [`LiveCheckProcess`] is the controller's side,
//! [`follow`] the child's. That also notices violated assertions, diverged replicas and exits of nodes.
//!
//! The follower may need a second to notice a linearizability violation, and longer if
//! all clients use one object for minutes. A register whose values are each written only once is
//! always checked within a second. Logs, watches and transactions are checked again whenever the
//! history has grown by a quarter.

use std::fs::File;
use std::io::{Read as _, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;
use tribunal_checkers::history::stream::CallEventFeed;
use tribunal_checkers::locks::losses::may_report_loss;
use tribunal_checkers::{Budget, Checker, HistoryFold, confirmed};
use tribunal_results::history::journal::{Journal, JournalReader};
use tribunal_results::run::RunDir;
use tribunal_results::{Assumptions, History, RunRecord, Validity, Verdict};

use super::child::{self, JudgeMessage, checkers_of};
use super::file_checks::FileCheck;
use crate::suite::plan::Plan;

pub use super::file_growth::FileGrowthWatcher;

/// The size of one read, in bytes.
const CHUNK_BYTES: usize = 1 << 16;

/// Checkers that need a whole history, but whose violations no later operation can undo. They run
/// whenever the history has grown by a quarter, so their total cost stays linear.
const REPEATED_CHECKERS: [&str; 5] = ["log", "watch", "list-append", "rw-register", "phantoms"];

struct StreamingChecker {
    checker: &'static dyn Checker,
    fold: Box<dyn HistoryFold>,
    feed: CallEventFeed,
    has_reported: bool,
}

pub enum CheckerSelection {
    Named(Vec<&'static dyn Checker>),
    /// All checkers that apply to the kinds of operations in the history.
    Applicable,
}

pub struct HistoryFollower {
    file: File,
    reader: JournalReader,
    selection: CheckerSelection,
    budget: Budget,
    /// How many calls have been examined to find the checkers that apply.
    examined: usize,
    checkers: Vec<StreamingChecker>,
    /// The selected `REPEATED_CHECKERS`, each with whether it has reported a violation.
    repeated: Vec<(&'static dyn Checker, bool)>,
    /// The number of calls at which they run next.
    repeat_at: usize,
    /// Whether clients may report lost locks, which shortens holds that a fold has already judged.
    expects_losses: bool,
    /// Adjusts the assumptions that the history's header states.
    assume: Box<dyn Fn(Assumptions) -> Assumptions + Send>,
}

impl HistoryFollower {
    /// Follows the history file at `path`, which must exist.
    pub fn open(path: &Path, selection: CheckerSelection, budget: Budget) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        Ok(Self {
            file,
            reader: JournalReader::default(),
            selection,
            budget,
            examined: 0,
            checkers: Vec::new(),
            repeated: Vec::new(),
            repeat_at: 0,
            expects_losses: false,
            assume: Box::new(|assumptions| assumptions),
        })
    }

    /// Changes the assumptions that the header of the history states.
    #[must_use]
    pub fn assuming(
        mut self,
        assume: impl Fn(Assumptions) -> Assumptions + Send + 'static,
    ) -> Self {
        self.assume = Box::new(assume);
        self
    }

    /// Checks the data written since the last call. Returns new violations, at most one per checker.
    ///
    /// # Errors
    /// If the file cannot be read or is not a history. The error includes the line number.
    pub fn advance(&mut self) -> anyhow::Result<Vec<Verdict>> {
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut verdicts = Vec::new();
        loop {
            let read = self
                .file
                .read(&mut chunk)
                .context("cannot read the history")?;
            let bytes = chunk.get(..read).unwrap_or_default();
            if bytes.is_empty() {
                verdicts.extend(self.repeat_checkers());
                return Ok(verdicts);
            }
            self.reader.take(bytes)?;
            self.start_checkers();
            verdicts.extend(self.feed_checkers(false));
        }
    }

    pub const fn history(&self) -> &History {
        self.reader.history()
    }

    pub fn names(&self) -> Vec<&'static str> {
        let streaming = self.checkers.iter().map(|entry| entry.checker);
        let repeated = self.repeated.iter().map(|(checker, _)| *checker);
        streaming.chain(repeated).map(Checker::name).collect()
    }

    /// Treats the history as complete. Returns it, with the violations that only show at its end.
    pub fn finish(mut self) -> anyhow::Result<(Journal, Vec<Verdict>)> {
        let verdicts = self.feed_checkers(true);
        Ok((self.reader.finish()?, verdicts))
    }

    /// Starts the selected checkers that work incrementally, each from the start of the history.
    fn start_checkers(&mut self) {
        let Some(header) = self.reader.header() else {
            return;
        };
        let assume = (self.assume)(header.assume.clone());
        // Incremental checkers cannot be given an initial state.
        if assume.initial.is_some() {
            return;
        }
        let calls = self.reader.history().calls();
        let chosen = match &mut self.selection {
            CheckerSelection::Named(checkers) => std::mem::take(checkers),
            CheckerSelection::Applicable => {
                let new = calls.get(self.examined..).unwrap_or_default();
                self.examined = calls.len();
                tribunal_checkers::checkers_for_calls(new)
            }
        };
        for checker in chosen {
            let name = checker.name();
            if self.names().contains(&name) {
                continue;
            }
            let judges_holds = ["mutual-exclusion", "semaphore"].contains(&name);
            if REPEATED_CHECKERS.contains(&name) || (self.expects_losses && judges_holds) {
                self.repeated.push((checker, false));
            } else if let Some(fold) = checker.fold(&assume, self.budget) {
                self.checkers.push(StreamingChecker {
                    checker,
                    fold,
                    feed: CallEventFeed::default(),
                    has_reported: false,
                });
            }
        }
    }

    fn repeat_checkers(&mut self) -> Vec<Verdict> {
        let history = self.reader.history();
        let count = history.calls().len();
        let is_due = count >= self.repeat_at && self.repeated.iter().any(|(_, reported)| !reported);
        if !is_due {
            return Vec::new();
        }
        self.repeat_at = count + count / 4 + 1;
        let header = self.reader.header().map(|header| header.assume.clone());
        let record = RunRecord {
            history: history.clone(),
            assume: (self.assume)(header.unwrap_or_default()),
            ..RunRecord::default()
        };
        let mut verdicts = Vec::new();
        for (checker, has_reported) in self.repeated.iter_mut().filter(|(_, reported)| !reported) {
            let verdict = tribunal_checkers::judge(*checker, &record, self.budget);
            let is_pending = self.expects_losses
                && verdict
                    .anomalies
                    .first()
                    .is_some_and(|anomaly| may_report_loss(history, anomaly));
            *has_reported = verdict.validity == Validity::Invalid && !is_pending;
            verdicts.extend(has_reported.then_some(verdict));
        }
        verdicts
    }

    fn feed_checkers(&mut self, is_complete: bool) -> Vec<Verdict> {
        let history = self.reader.history();
        let header = self.reader.header().map(|header| header.assume.clone());
        let assume = (self.assume)(header.unwrap_or_default());
        let mut verdicts = Vec::new();
        for checkers in &mut self.checkers {
            while let Some(event) = checkers.feed.next(history, is_complete) {
                checkers.fold.step(history, event);
            }
            if !checkers.has_reported && checkers.fold.contradicted() {
                checkers.has_reported = true;
                if tribunal_checkers::has_special_values(history) {
                    continue;
                }
                let record = RunRecord {
                    history: history.clone(),
                    assume: assume.clone(),
                    ..RunRecord::default()
                };
                // A fold takes every answer literally.
                let verdict = if history.has_doubts() {
                    tribunal_checkers::judge(checkers.checker, &record, self.budget)
                } else {
                    confirmed(&record, checkers.fold.verdict(history))
                };
                // Report only anomalies that the verifier confirms. If it refutes one, the final
                // check after the run reports the outcome.
                verdicts.extend(Some(verdict).filter(|it| it.validity == Validity::Invalid));
            }
        }
        verdicts
    }
}

/// Checks the history of a run as it is written, and prints the first anomaly. Returns after that
/// anomaly, or when the run ends.
pub async fn follow(dir: &RunDir, plan: &Plan, output: &mut impl Write) -> anyhow::Result<()> {
    let path = dir.history();
    let mut growth = FileGrowthWatcher::of(&path)?;
    let mut named = checkers_of(plan);
    // Only the final check knows whether such an anomaly comes from keys that the client has merged.
    named.retain(|name| *name != "linearizable" || plan.describe_omitted_key().is_none());
    let checkers = named.iter().filter_map(|name| plan.parts.checker(name));
    // Another symptom of the same bug must not end the run before the expected anomaly shows.
    let can_decide = |checker: &&dyn Checker| {
        let is_findable = |name: &String| checker.anomalies().contains(&name.as_str());
        plan.expect.is_empty() || plan.expect.iter().any(is_findable)
    };
    let selection = CheckerSelection::Named(checkers.filter(can_decide).collect());
    let mut follower = HistoryFollower::open(&path, selection, child::search_budget(&plan.judge))?;
    follower.expects_losses = plan.has_client_library();
    let mut file_checks = FileCheck::list(plan);
    file_checks.retain(|check| can_decide(&check.checker));
    let mut reported = 0;
    loop {
        // Check whether the run is over before reading, so that the last read includes the end of
        // the history.
        let is_over = dir.verdict().exists();
        let anomaly = follower.advance()?.into_iter().next().or_else(|| {
            let mut checks = file_checks.iter_mut();
            checks.find_map(|check| check.poll_violation(dir, plan, follower.history()))
        });
        if let Some(verdict) = anomaly {
            return JudgeMessage::Verdict(Box::new(verdict)).print(output);
        }
        if is_over {
            return Ok(());
        }
        let followed = follower.history().calls().len() as u64;
        if followed > reported {
            reported = followed;
            JudgeMessage::Followed(followed).print(output)?;
        }
        growth.next().await?;
    }
}

/// A child process that checks the history of a run.
pub struct LiveCheckProcess {
    child: Child,
    followed: Arc<AtomicU64>,
}

impl LiveCheckProcess {
    /// Starts the process for a run directory, which must have a history.
    pub fn start(dir: &Path) -> std::io::Result<Self> {
        let mut command = child::judge_command(&std::env::current_exe()?, dir);
        Ok(Self {
            child: command.arg("--follow").spawn()?,
            followed: Arc::default(),
        })
    }

    /// A shared counter of the operations checked so far. It is updated only while a caller is
    /// waiting for an anomaly.
    pub fn followed(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.followed)
    }

    /// Waits for the first anomaly. Never returns if there is none.
    pub async fn contradiction(&mut self) -> Verdict {
        if let Some(verdict) = self.first_contradiction().await {
            return verdict;
        }
        tracing::warn!("the live check exited without finding an anomaly");
        std::future::pending().await
    }

    /// Waits for the first anomaly, or until the run has ended without one.
    pub async fn first_contradiction(&mut self) -> Option<Verdict> {
        if let Some(output) = self.child.stdout.take() {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                match serde_json::from_str(&line) {
                    Ok(JudgeMessage::Verdict(verdict)) => return Some(*verdict),
                    Ok(JudgeMessage::Followed(count)) => {
                        self.followed.store(count, Ordering::Relaxed);
                    }
                    _ => {}
                }
            }
        }
        None
    }
}
