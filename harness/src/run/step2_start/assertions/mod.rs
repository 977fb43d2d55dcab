//! Collects the assertion records of nodes and clients, and timestamps them as they are read.
//!
//! Each time a node or client process starts, it gets its own [file](assertion_files), whose path
//! is passed in its environment. The Antithesis SDKs report each failed assertion only once, so a
//! lost or damaged record must prevent the run from passing.
//!
//! | module | what it does |
//! |---|---|
//! | `tail` | follows a file that may be truncated and overwritten |
//! | `writers` | counts the writers of each file, which may truncate it unseen |
//! | `scanner` | splits its bytes into JSON objects |
//! | `parse` | interprets the objects, and classifies damaged ones |
//! | `store` | selects what is kept, and counts the rest |
//! | `stop_faults` | serves `ANTITHESIS_STOP_FAULTS` |
//!
//! A file is read every 5 ms, or every 50 ms before its first record and with more than 64 files. A
//! record can vanish unnoticed only if it is erased within one interval, through the descriptor that
//! wrote it or by `truncate(2)`, or if a test command leaves its file empty.
//!
//! Several records on a line, a missing final newline, `NaN`, `Infinity` and invalid UTF-8 are
//! accepted. A field over 16 KiB keeps its first KiB. Beyond 1 MiB of events, or 8 MiB of distinct
//! passing assertions, the rest is only counted, but violations are still found.

mod parse;
mod scanner;
pub(in crate::run) mod stop_faults;
mod store;
mod tail;
mod writers;

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::AbortHandle;
use tribunal_results::assertion::OUTPUT_VARIABLE;
use tribunal_results::run::RunDir;
use tribunal_results::{Nanos, NodeId};
use tribunal_targets::target::assertion_files;

use self::scanner::Segment;
use self::store::{RecordOrigin, RecordStore};
use self::tail::FileTail;
use crate::program::clock::RunClock;
use crate::program::lock;
use crate::record::ASSERTIONS;

/// The longest pause between polls of the assertion files. It bounds the error in the timestamp of
/// a violation.
const SLOW_POLL: Duration = Duration::from_millis(50);
/// The pause between polls once an SDK has written anything. It is short, because a record must be
/// read before a child process truncates the file.
const FAST_POLL: Duration = Duration::from_millis(5);
/// The maximum number of assertion files for which fast polling is used. With more files it would
/// use too much CPU time.
const FAST_FILES_MAX: usize = 64;

/// Polls all assertion files in the background until it is finished.
#[derive(Debug)]
pub(in crate::run) struct AssertionCollector {
    sources: Arc<Mutex<Vec<AssertionSource>>>,
    writers: Arc<Mutex<Option<writers::WriterCounts>>>,
    clock: RunClock,
    task: AbortHandle,
}

/// The assertion files of one node, or those of all clients together.
#[derive(Debug, Default)]
struct AssertionSource {
    dir: PathBuf,
    /// The files by their number.
    files: BTreeMap<u32, FileTail>,
    store: RecordStore,
    write_error: Option<io::Error>,
}

impl AssertionCollector {
    pub(in crate::run) fn start(dir: &RunDir, nodes: &[NodeId], clock: RunClock) -> Self {
        let nodes = nodes.iter().map(|id| dir.node(id));
        let sources = nodes.chain([dir.clients()]).map(AssertionSource::new);
        let (polled_writers, writers) = {
            let folders = sources
                .clone()
                .map(|it| it.dir.join(assertion_files::FOLDER));
            let writers = Arc::new(Mutex::new(writers::WriterCounts::watch(folders).ok()));
            (Arc::clone(&writers), writers)
        };
        let sources = Arc::new(Mutex::new(sources.collect::<Vec<_>>()));
        let polled = Arc::clone(&sources);
        let task = tokio::spawn(async move {
            loop {
                if let Some(writers) = &mut *lock(&polled_writers) {
                    writers.read_events();
                }
                let pause = poll_all(&mut lock(&polled), clock.now());
                tokio::time::sleep(pause).await;
            }
        });
        Self {
            sources,
            writers,
            clock,
            task: task.abort_handle(),
        }
    }

    /// Collects the last records and removes the SDKs' files. Returns the harness errors.
    pub(in crate::run) fn finish(self) -> Vec<String> {
        self.task.abort();
        let count_writers = |file: &Path| {
            let mut writers = lock(&self.writers);
            writers.as_mut()?.read_events();
            writers.as_ref()?.count(file)
        };
        let mut errors = Vec::new();
        for source in lock(&self.sources).iter_mut() {
            if let Err(error) = source.finish(self.clock.now(), count_writers) {
                let path = source.dir.join(ASSERTIONS);
                errors.push(format!("cannot write {}: {error}", path.display()));
            }
        }
        errors
    }
}

/// Polls every source, and returns the pause before the next poll.
fn poll_all(sources: &mut [AssertionSource], now: Nanos) -> Duration {
    sources.iter_mut().for_each(|source| source.poll_files(now));
    let files = || sources.iter().flat_map(|source| source.files.values());
    if files().count() <= FAST_FILES_MAX && files().any(FileTail::has_output) {
        FAST_POLL
    } else {
        SLOW_POLL
    }
}

impl AssertionSource {
    fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            ..Self::default()
        }
    }

    /// Reads new records from all files. Read errors are ignored: `finish` reads everything again
    /// and reports them.
    fn poll_files(&mut self, now: Nanos) {
        for number in assertion_files::numbers(&self.dir).unwrap_or_default() {
            let _retried = self.read_file(number, now, false);
        }
        self.write_pending_lines();
    }

    fn read_file(&mut self, start_number: u32, time: Nanos, is_final_read: bool) -> io::Result<()> {
        let path = assertion_files::path(&self.dir, start_number);
        let (file, store) = (self.files.entry(start_number).or_default(), &mut self.store);
        let high_water = file.max_offset_read();
        let mut sink = |offset: u64, segment: Segment| {
            let origin = RecordOrigin {
                time,
                start: start_number,
                offset,
                is_reread: offset <= high_water,
            };
            for record in parse::parse_segment(&segment) {
                store.add_record(record, origin);
            }
        };
        if is_final_read {
            file.read_to_end(&path, &mut sink)
        } else {
            file.read_new_data(&path, &mut sink)
        }
    }

    fn write_pending_lines(&mut self) {
        let lines = std::mem::take(&mut self.store.pending);
        if lines.is_empty() {
            return;
        }
        let path = self.dir.join(ASSERTIONS);
        let file = OpenOptions::new().create(true).append(true).open(path);
        if let Err(error) = file.and_then(|mut file| file.write_all(&lines)) {
            self.write_error.get_or_insert(error);
        }
    }

    fn finish(
        &mut self,
        now: Nanos,
        count_writers: impl Fn(&Path) -> Option<i64>,
    ) -> io::Result<()> {
        self.drain_files(now);
        let total = |count: fn(&FileTail) -> u64| self.files.values().map(count).sum::<u64>();
        let (lost, rewrites) = (total(|file| file.lost_bytes), total(|file| file.rewrites));
        let may_be_shared = self.files.iter().any(|(number, file)| {
            count_writers(&assertion_files::path(&self.dir, *number))
                .map_or(file.has_output(), |count| count > 1 + file.own_writes)
        });
        if lost > 0 {
            let text = format!("truncated its assertion file, so {lost} unread bytes were lost");
            self.store.add_problem(now, text);
        } else if rewrites > 0 {
            // A record that is written and erased between two polls leaves no trace.
            let text = format!(
                "truncated or overwrote its assertion file ({rewrites} ×), which may have erased a \
                 failure; unset ANTITHESIS_SDK_LOCAL_OUTPUT for child processes that load an SDK"
            );
            self.store.add_problem(now, text);
        } else if may_be_shared {
            let text = "may have reopened its assertion file, which erases unread records unless it appends";
            self.store.add_omission(now, text.to_owned());
        }
        if assertion_files::is_redirected(&self.dir) {
            let text = format!("had no assertions checked, since the suite sets {OUTPUT_VARIABLE}");
            self.store.add_omission(now, text);
        }
        self.store.add_summary(now);
        self.write_pending_lines();
        if let Some(error) = self.write_error.take() {
            return Err(error);
        }
        let folder = self.dir.join(assertion_files::FOLDER);
        if let Err(error) = std::fs::remove_dir_all(&folder)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot remove {}: {error}", folder.display());
        }
        // Clients without a process have nothing else there.
        let _not_empty = std::fs::remove_dir(&self.dir);
        Ok(())
    }

    /// Reads every file to its end, and records a problem if any is unreadable.
    fn drain_files(&mut self, now: Nanos) {
        let mut errors = Vec::new();
        let mut numbers = assertion_files::numbers(&self.dir).unwrap_or_else(|error| {
            errors.push(error);
            Vec::new()
        });
        // A test command's file is removed if it stayed empty. Every file that had output must
        // still exist, so include it even if it is no longer listed.
        let written = self.files.iter().filter(|(_, file)| file.has_output());
        numbers.extend(written.map(|(number, _)| *number));
        numbers.sort_unstable();
        numbers.dedup();
        for number in numbers {
            errors.extend(self.read_file(number, now, true).err());
        }
        if let Some(first) = errors.first() {
            let text = format!("has unreadable assertion files ({}): {first}", errors.len());
            self.store.add_problem(now, text);
        }
    }
}

#[cfg(test)]
mod tests;
