//! Collects what assertions inside nodes and clients write, with the time at which it was seen.
//!
//! Each start of a program has a [file](assertion_files) of its own, named in its environment. The
//! SDKs write a failure only once, so a record that is lost or damaged must prevent a pass.
//!
//! | module | what it does |
//! |---|---|
//! | `tail` | follows a file that may be truncated and overwritten |
//! | `scanner` | splits its bytes into JSON objects |
//! | `parse` | interprets the objects, and classifies damaged ones |
//! | `store` | selects what is kept, and counts the rest |
//! | `stop_faults` | serves `ANTITHESIS_STOP_FAULTS` |

mod parse;
mod scanner;
pub(super) mod stop_faults;
mod store;
mod tail;

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::AbortHandle;
use tribunal_results::run::RunDir;
use tribunal_results::{Nanos, NodeId};
use tribunal_targets::target::assertion_files;

use self::scanner::Segment;
use self::store::{RecordOrigin, RecordStore};
use self::tail::FileTail;
use crate::program::clock::RunClock;
use crate::program::lock;
use crate::record::{self, ASSERTIONS};

/// The longest pause between polls, and so the precision of the times of violations.
const SLOW_POLL: Duration = Duration::from_millis(50);
/// The pause once an SDK writes: a record must be read before a child process truncates it.
const FAST_POLL: Duration = Duration::from_millis(5);
/// With more files, fast polling would cost too much.
const FAST_FILES_MAX: usize = 64;

/// Collects until it is ended.
#[derive(Debug)]
pub(super) struct AssertionCollector {
    sources: Arc<Mutex<Vec<AssertionSource>>>,
    clock: RunClock,
    task: AbortHandle,
}

/// A node, or all clients.
#[derive(Debug, Default)]
struct AssertionSource {
    dir: PathBuf,
    /// The files by their number.
    files: BTreeMap<u32, FileTail>,
    store: RecordStore,
    write_error: Option<io::Error>,
}

impl AssertionCollector {
    pub(super) fn start(dir: &RunDir, nodes: &[NodeId], clock: RunClock) -> Self {
        let nodes = nodes.iter().map(|id| dir.node(id));
        let sources = nodes
            .chain([record::clients(dir)])
            .map(AssertionSource::new);
        let sources = Arc::new(Mutex::new(sources.collect::<Vec<_>>()));
        let polled = Arc::clone(&sources);
        let task = tokio::spawn(async move {
            loop {
                let pause = poll_all(&mut lock(&polled), clock.now());
                tokio::time::sleep(pause).await;
            }
        });
        Self {
            sources,
            clock,
            task: task.abort_handle(),
        }
    }

    /// Collects the last records and removes the SDKs' files. Returns the harness errors.
    pub(super) fn end(self) -> Vec<String> {
        self.task.abort();
        let mut errors = Vec::new();
        for source in lock(&self.sources).iter_mut() {
            if let Err(error) = source.end(self.clock.now()) {
                let path = source.dir.join(ASSERTIONS);
                errors.push(format!("cannot write {}: {error}", path.display()));
            }
        }
        errors
    }
}

/// Returns the pause before the next poll.
fn poll_all(sources: &mut [AssertionSource], now: Nanos) -> Duration {
    sources.iter_mut().for_each(|source| source.poll(now));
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

    /// Ignores read errors: [`end`](Self::end) reads everything again, and reports them.
    fn poll(&mut self, now: Nanos) {
        for number in assertion_files::numbers(&self.dir).unwrap_or_default() {
            let _retried = self.read(number, now, false);
        }
        self.write();
    }

    fn read(&mut self, start: u32, time: Nanos, is_last: bool) -> io::Result<()> {
        let path = assertion_files::path(&self.dir, start);
        let (file, store) = (self.files.entry(start).or_default(), &mut self.store);
        let high_water = file.high_water();
        let mut sink = |offset: u64, segment: Segment| {
            let origin = RecordOrigin {
                time,
                start,
                offset,
                is_reread: offset <= high_water,
            };
            for record in parse::parse_segment(&segment) {
                store.add(record, origin);
            }
        };
        if is_last {
            file.drain(&path, &mut sink)
        } else {
            file.poll(&path, &mut sink)
        }
    }

    fn write(&mut self) {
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

    fn end(&mut self, now: Nanos) -> io::Result<()> {
        self.drain(now);
        let total = |count: fn(&FileTail) -> u64| self.files.values().map(count).sum::<u64>();
        let (lost, rewrites) = (total(|file| file.lost_bytes), total(|file| file.rewrites));
        if lost > 0 {
            let text = format!("truncated its assertion file before {lost} bytes were read");
            self.store.add_problem(now, text);
        }
        if rewrites > 0 {
            let text = format!("truncated or overwrote its assertion file ({rewrites} ×)");
            self.store.add_omission(now, text);
        }
        self.store.add_summary(now);
        self.write();
        if let Some(error) = self.write_error.take() {
            return Err(error);
        }
        let folder = self.dir.join(assertion_files::FOLDER);
        if let Err(error) = std::fs::remove_dir_all(&folder)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot remove {}: {error}", folder.display());
        }
        Ok(())
    }

    fn drain(&mut self, now: Nanos) {
        let mut errors = Vec::new();
        let mut numbers = assertion_files::numbers(&self.dir).unwrap_or_else(|error| {
            errors.push(error);
            Vec::new()
        });
        // Empty files of test commands are removed; any other file must still exist.
        let written = self.files.iter().filter(|(_, file)| file.has_output());
        numbers.extend(written.map(|(number, _)| *number));
        numbers.sort_unstable();
        numbers.dedup();
        for number in numbers {
            errors.extend(self.read(number, now, true).err());
        }
        if let Some(first) = errors.first() {
            let text = format!("has unreadable assertion files ({}): {first}", errors.len());
            self.store.add_problem(now, text);
        }
    }
}

#[cfg(test)]
mod tests;
