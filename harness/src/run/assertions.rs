//! Collects what assertions inside nodes and clients write, with the time at which it was seen.
//!
//! Each start of a program has a [file](assertion_files) of its own, named in its environment. Whatever is
//! wrong with a file is told once, and disturbs nothing else.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Map, Value as Json};
use tokio::task::AbortHandle;
use tribunal_results::run::RunDir;
use tribunal_results::{Nanos, NodeId};
use tribunal_targets::target::assertion_files;

use crate::program::clock::RunClock;
use crate::program::lock;
use crate::record::{self, ASSERTIONS};

/// How often new lines are looked for: the times of violations are that exact.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The most bytes that are kept of a node, or of all clients. SDKs write each assertion a few times only.
const KEPT_MAX: u64 = 1 << 20;
const LINE_MAX: usize = 1 << 16;
/// A file that grows beyond this is emptied, so that it does not fill the disk.
const FILE_MAX: u64 = 1 << 24;

/// Collects until it is ended.
#[derive(Debug)]
pub(super) struct AssertionCollector {
    places: Arc<Mutex<Vec<CollectedPlace>>>,
    clock: RunClock,
    task: AbortHandle,
}

/// A node, or all clients.
#[derive(Debug)]
struct CollectedPlace {
    dir: PathBuf,
    /// How much of each file was read, by its number.
    files: BTreeMap<u32, CollectedFile>,
    kept: u64,
    broken: u64,
    is_cut: bool,
}

#[derive(Debug, Default)]
struct CollectedFile {
    read: u64,
    /// The beginning of a line whose end was not read yet.
    begun: Vec<u8>,
}

impl AssertionCollector {
    pub(super) fn start(dir: &RunDir, nodes: &[NodeId], clock: RunClock) -> Self {
        let place = |dir| CollectedPlace {
            dir,
            files: BTreeMap::new(),
            kept: 0,
            broken: 0,
            is_cut: false,
        };
        let nodes = nodes.iter().map(|id| dir.node(id));
        let places = nodes.chain([record::clients(dir)]).map(place);
        let places = Arc::new(Mutex::new(places.collect::<Vec<_>>()));
        let looked_at = Arc::clone(&places);
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(LOOK_EVERY);
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                look(&looked_at, clock.now());
            }
        });
        Self {
            places,
            clock,
            task: task.abort_handle(),
        }
    }

    /// Collects the last lines, and removes what is not needed any more.
    pub(super) fn end(self) {
        self.task.abort();
        look(&self.places, self.clock.now());
        for place in lock(&self.places).iter_mut() {
            if let Err(e) = place.end(self.clock.now()) {
                tracing::warn!("{}: cannot keep its assertions: {e}", place.dir.display());
            }
        }
    }
}

fn look(places: &Mutex<Vec<CollectedPlace>>, now: Nanos) {
    for place in lock(places).iter_mut() {
        if let Err(e) = place.look(now) {
            tracing::debug!("{}: {e}", place.dir.display());
        }
    }
}

impl CollectedPlace {
    fn look(&mut self, now: Nanos) -> io::Result<()> {
        let Ok(entries) = std::fs::read_dir(self.dir.join(assertion_files::FOLDER)) else {
            return Ok(());
        };
        let mut kept = Vec::new();
        for entry in entries {
            let path = entry?.path();
            let number = path
                .file_stem()
                .and_then(|name| name.to_str()?.parse().ok());
            if let Some(number) = number {
                self.read(&path, number, now, &mut kept)?;
            }
        }
        self.keep(&kept)
    }

    fn read(&mut self, path: &Path, number: u32, now: Nanos, kept: &mut Vec<u8>) -> io::Result<()> {
        let length = std::fs::metadata(path)?.len();
        let state = self.files.entry(number).or_default();
        if length > FILE_MAX {
            OpenOptions::new().write(true).open(path)?.set_len(0)?;
            self.is_cut = true;
        }
        // The SDK may have begun the file again.
        state.read = if length < state.read { 0 } else { state.read };
        if self.is_cut || length == state.read {
            return Ok(());
        }
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(state.read))?;
        let left = KEPT_MAX.saturating_sub(self.kept + kept.len() as u64);
        let count = file.take(left).read_to_end(&mut state.begun)?;
        state.read += count as u64;
        self.is_cut = count as u64 == left;
        let end = memchr::memrchr(b'\n', &state.begun).map_or(0, |last| last + 1);
        let rest = state.begun.split_off(end);
        let lines = std::mem::replace(&mut state.begun, rest);
        for line in lines
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
        {
            match stamped(line, number, now) {
                Some(line) => kept.extend(line),
                None => self.broken += 1,
            }
        }
        Ok(())
    }

    fn keep(&mut self, lines: &[u8]) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        self.kept += lines.len() as u64;
        let path = self.dir.join(ASSERTIONS);
        let mut file = OpenOptions::new().create(true).append(true).open(path)?;
        file.write_all(lines)
    }

    fn end(&mut self, now: Nanos) -> io::Result<()> {
        // The last line may lack its end.
        let begun = self.files.iter().filter(|(_, file)| !file.begun.is_empty());
        let begun = begun.map(|(start, file)| stamped(&file.begun, *start, now));
        let (whole, broken): (Vec<_>, Vec<_>) = begun.partition(Option::is_some);
        self.broken += broken.len() as u64;
        self.keep(&whole.into_iter().flatten().flatten().collect::<Vec<u8>>())?;
        let mut problems = Vec::new();
        if self.broken > 0 {
            problems.push(format!(
                "wrote {} lines to its file of assertions that are no JSON objects",
                self.broken
            ));
        }
        if self.is_cut {
            problems.push("wrote more assertions than are kept; later ones are missing".to_owned());
        }
        for problem in problems {
            let said = serde_json::json!({ "problem": problem }).to_string();
            self.keep(&stamped(said.as_bytes(), 0, now).unwrap_or_default())?;
        }
        match std::fs::remove_dir_all(self.dir.join(assertion_files::FOLDER)) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
            _ => Ok(()),
        }
    }
}

/// The line with the time at which it was seen, and by which start of the node it was written.
fn stamped(line: &[u8], start: u32, now: Nanos) -> Option<Vec<u8>> {
    let said: Map<String, Json> = serde_json::from_slice(line).ok()?;
    if line.len() > LINE_MAX {
        return None;
    }
    // The time comes first: by that the line is known.
    let mut stamped = format!(r#"{{"time":{now},"start":{start}"#).into_bytes();
    for (name, value) in said
        .iter()
        .filter(|(name, _)| *name != "time" && *name != "start")
    {
        stamped.extend(format!(",{}:{value}", Json::from(name.as_str())).bytes());
    }
    stamped.extend(b"}\n");
    Some(stamped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::assertion::AssertionLine;

    #[tokio::test]
    async fn every_start_has_its_file_and_broken_lines_are_counted() {
        let folder = tempfile::tempdir().unwrap();
        let dir = RunDir::at(folder.path());
        let node = dir.node("n1");
        let clock = RunClock::start();
        let collector = AssertionCollector::start(&dir, &["n1".into()], clock);
        let (one, two) = (
            assertion_files::next(&node).unwrap(),
            assertion_files::next(&node).unwrap(),
        );
        let said = r#"{"antithesis_assert":{"id":"a","message":"a","hit":true}}"#;
        std::fs::write(&one, format!("{said}\nno JSON\n[1]\n")).unwrap();
        std::fs::write(&two, format!("{said}\n{{\"cut")).unwrap();
        collector.end();
        let text = std::fs::read_to_string(node.join(ASSERTIONS)).unwrap();
        let lines: Vec<_> = text
            .lines()
            .map(|it| AssertionLine::of(it).unwrap())
            .collect();
        let starts: Vec<u32> = lines.iter().map(|line| line.start).collect();
        assert_eq!(starts, [1, 2, 0], "{text}");
        assert_eq!(lines[0].assertion.as_ref().unwrap().id, "a");
        assert!(
            lines[2].problem.as_ref().unwrap().contains("wrote 3 lines"),
            "{text}"
        );
        assert!(!node.join(assertion_files::FOLDER).exists());
    }

    #[tokio::test]
    async fn endless_files_do_not_fill_the_disk() {
        let folder = tempfile::tempdir().unwrap();
        let dir = RunDir::at(folder.path());
        let file = assertion_files::next(&dir.node("n1")).unwrap();
        let collector = AssertionCollector::start(&dir, &["n1".into()], RunClock::start());
        let line = format!("{{\"event\":\"{}\"}}\n", "x".repeat(1_000));
        std::fs::write(&file, line.repeat(1 + FILE_MAX as usize / line.len())).unwrap();
        look(&collector.places, 1);
        assert_eq!(std::fs::metadata(&file).unwrap().len(), 0);
        collector.end();
        let text = std::fs::read_to_string(dir.node("n1").join(ASSERTIONS)).unwrap();
        assert!(
            text.contains("more assertions than are kept"),
            "{}",
            text.len()
        );
        assert!(text.len() as u64 <= KEPT_MAX + 1_000);
    }
}
