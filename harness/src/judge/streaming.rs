//! Checks a history while it is written.
//!
//! A [`HistoryFollower`] reads the new part of the file and passes it to every checker that works
//! incrementally ([`tribunal_checkers::HistoryFold`]); a [`FileGrowthWatcher`] tells when there is
//! more. An operation is checked once it and all earlier ones have completed, so the longest
//! outstanding operation delays an anomaly.
//!
//! `run --fail-fast` does this in a child process: [`LiveCheckProcess`] is the controller's side,
//! [`follow`] the child's.

use std::fs::File;
use std::io::{Read as _, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;
use tribunal_checkers::stream::CallEventFeed;
use tribunal_checkers::{Budget, Checker, HistoryFold, confirmed};
use tribunal_results::journal::{Journal, JournalReader};
use tribunal_results::run::RunDir;
use tribunal_results::{Assumptions, History, RunRecord, Validity, Verdict};

use super::child::{self, ASSERTIONS_CHECKER, JudgeMessage, checkers_of};
use crate::record;
use crate::suite::plan::Plan;

#[cfg(target_os = "linux")]
pub use self::linux::FileGrowthWatcher;
#[cfg(not(target_os = "linux"))]
pub use self::portable::FileGrowthWatcher;

/// How much is read at a time, in bytes.
const CHUNK_BYTES: usize = 1 << 16;

struct StreamingChecker {
    checker: &'static dyn Checker,
    fold: Box<dyn HistoryFold>,
    feed: CallEventFeed,
    has_reported: bool,
}

pub enum CheckerSelection {
    Named(Vec<&'static dyn Checker>),
    /// Those that apply to the operations in the history.
    Applicable,
}

pub struct HistoryFollower {
    file: File,
    reader: JournalReader,
    choice: CheckerSelection,
    budget: Budget,
    /// How many calls have been examined to find the checkers that apply.
    examined: usize,
    followed: Vec<StreamingChecker>,
    /// Changes the assumptions of the header.
    assume: Box<dyn Fn(Assumptions) -> Assumptions + Send>,
}

impl HistoryFollower {
    /// Follows the history file at `path`, which must exist.
    pub fn open(path: &Path, choice: CheckerSelection, budget: Budget) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        Ok(Self {
            file,
            reader: JournalReader::default(),
            choice,
            budget,
            examined: 0,
            followed: Vec::new(),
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

    /// Reads what was written since the last call. Returns the first verdict of each checker.
    ///
    /// # Errors
    /// If the file cannot be read, or is not a history: then the line and the reason.
    pub fn advance(&mut self) -> anyhow::Result<Vec<Verdict>> {
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut found = Vec::new();
        loop {
            let read = self.file.read(&mut chunk).context("cannot read on")?;
            let bytes = chunk.get(..read).unwrap_or_default();
            if bytes.is_empty() {
                return Ok(found);
            }
            self.reader.take(bytes)?;
            self.start_checkers();
            found.extend(self.fold(false));
        }
    }

    pub const fn history(&self) -> &History {
        self.reader.history()
    }

    pub fn names(&self) -> Vec<&'static str> {
        self.followed.iter().map(|f| f.checker.name()).collect()
    }

    /// Ends the history here, and returns it with the verdicts of checkers that find one now.
    pub fn finish(mut self) -> anyhow::Result<(Journal, Vec<Verdict>)> {
        let found = self.fold(true);
        Ok((self.reader.finish()?, found))
    }

    /// Starts the selected checkers that can follow, each from the beginning of the history.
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
        let chosen = match &mut self.choice {
            CheckerSelection::Named(checkers) => std::mem::take(checkers),
            CheckerSelection::Applicable => {
                let new = calls.get(self.examined..).unwrap_or_default();
                self.examined = calls.len();
                tribunal_checkers::checkers_for_calls(new)
            }
        };
        for checker in chosen {
            let name = checker.name();
            if self.followed.iter().any(|f| f.checker.name() == name) {
                continue;
            }
            if let Some(fold) = checker.fold(&assume, self.budget) {
                self.followed.push(StreamingChecker {
                    checker,
                    fold,
                    feed: CallEventFeed::default(),
                    has_reported: false,
                });
            }
        }
    }

    fn fold(&mut self, whole: bool) -> Vec<Verdict> {
        let history = self.reader.history();
        let header = self.reader.header().map(|header| header.assume.clone());
        let assume = (self.assume)(header.unwrap_or_default());
        let mut found = Vec::new();
        for followed in &mut self.followed {
            while let Some(moment) = followed.feed.next(history, whole) {
                followed.fold.step(history, moment);
            }
            if !followed.has_reported && followed.fold.contradicted() {
                followed.has_reported = true;
                if tribunal_checkers::has_special_values(history) {
                    continue;
                }
                let record = RunRecord {
                    history: history.clone(),
                    assume: assume.clone(),
                    ..RunRecord::default()
                };
                let verdict = confirmed(&record, followed.fold.verdict(history));
                // A verdict that the second opinion refutes is reported at the end.
                found.extend(Some(verdict).filter(|it| it.validity == Validity::Invalid));
            }
        }
        found
    }
}

/// Judges what assertions inside the system say while it runs.
struct AssertionFollower {
    checker: &'static dyn Checker,
    budget: Budget,
    /// How many bytes were judged.
    judged: u64,
}

impl AssertionFollower {
    fn of(plan: &Plan) -> Option<Self> {
        let checker = plan.parts.checker(ASSERTIONS_CHECKER)?;
        plan.assertions.then(|| Self {
            checker,
            budget: child::budget(&plan.judge),
            judged: 0,
        })
    }

    /// The verdict, if an assertion was violated since the last call.
    fn violated(&mut self, dir: &RunDir) -> Option<Verdict> {
        let files = record::assertion_files(dir).into_iter();
        let bytes = files
            .filter_map(|(_, file)| Some(file.metadata().ok()?.len()))
            .sum();
        if std::mem::replace(&mut self.judged, bytes) == bytes {
            return None;
        }
        let record = RunRecord {
            logs: record::assertion_logs(dir),
            ..RunRecord::default()
        };
        let verdict = self.checker.check(&record, self.budget);
        Some(verdict).filter(|it| it.validity == Validity::Invalid)
    }
}

/// Follows the history of a run and prints the first anomaly. Returns then, or when the run ends.
pub async fn follow(dir: &RunDir, plan: &Plan, output: &mut impl Write) -> anyhow::Result<()> {
    let path = dir.history();
    let mut growth = FileGrowthWatcher::of(&path)?;
    let named = checkers_of(plan);
    let checkers = named.iter().filter_map(|name| plan.parts.checker(name));
    let choice = CheckerSelection::Named(checkers.collect());
    let mut follower = HistoryFollower::open(&path, choice, child::budget(&plan.judge))?;
    let mut assertions = AssertionFollower::of(plan);
    let mut reported = 0;
    loop {
        let is_over = dir.verdict().exists();
        let violated = assertions.as_mut().and_then(|it| it.violated(dir));
        let found = follower.advance()?.into_iter().chain(violated).next();
        if let Some(verdict) = found {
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
        let mut command = child::command(&std::env::current_exe()?, dir);
        Ok(Self {
            child: command.arg("--follow").spawn()?,
            followed: Arc::default(),
        })
    }

    /// How many operations were checked. Changes only while one waits for a contradiction.
    pub fn followed(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.followed)
    }

    /// Waits for the first anomaly; for ever if there is none.
    pub async fn contradiction(&mut self) -> Verdict {
        if let Some(verdict) = self.first_contradiction().await {
            return verdict;
        }
        tracing::warn!("the process that follows the run has ended without a finding");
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

/// By inotify(7), which reports a change at once.
#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::os::fd::{AsFd as _, AsRawFd, RawFd};

    use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
    use tokio::io::unix::AsyncFd;

    use super::Path;

    /// Implements the trait by which tokio waits for a descriptor.
    struct InotifyWatches(Inotify);

    impl AsRawFd for InotifyWatches {
        fn as_raw_fd(&self) -> RawFd {
            self.0.as_fd().as_raw_fd()
        }
    }

    /// Reports that a file has grown, or that its directory has a new file.
    pub struct FileGrowthWatcher(AsyncFd<InotifyWatches>);

    impl FileGrowthWatcher {
        /// Begins to watch. Must be called in a tokio runtime.
        pub fn of(path: &Path) -> io::Result<Self> {
            let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
            inotify.add_watch(path, AddWatchFlags::IN_MODIFY)?;
            let folder = match path.parent() {
                Some(folder) if !folder.as_os_str().is_empty() => folder,
                _ => Path::new("."),
            };
            inotify.add_watch(
                folder,
                AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO,
            )?;
            // SAFETY: the descriptor is owned by the watches, always the same, and open for as
            // long as they are, which `AsyncFd` keeps until it has let go of it.
            #[expect(unsafe_code, reason = "tokio wants the descriptor's life vouched for")]
            let watched = unsafe { AsyncFd::register(InotifyWatches(inotify)) };
            Ok(Self(watched?))
        }

        /// Returns when something has changed since the last call.
        pub async fn next(&mut self) -> io::Result<()> {
            loop {
                let mut guard = self.0.readable_mut().await?;
                let read = guard.try_io(|watches| Ok(watches.get_ref().0.read_events()?));
                if let Ok(events) = read {
                    return events.map(drop);
                }
            }
        }
    }
}

/// By polling, on other systems.
#[cfg(not(target_os = "linux"))]
mod portable {
    use std::io;
    use std::time::Duration;

    use super::Path;

    const INTERVAL: Duration = Duration::from_millis(50);

    /// Reports at regular intervals that a file may have grown.
    pub struct FileGrowthWatcher;

    impl FileGrowthWatcher {
        pub fn of(_: &Path) -> io::Result<Self> {
            Ok(Self)
        }

        pub async fn next(&mut self) -> io::Result<()> {
            tokio::time::sleep(INTERVAL).await;
            Ok(())
        }
    }
}
