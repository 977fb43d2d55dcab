//! Finds recorded runs in directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde::de::DeserializeOwned;
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{ResultClass, RunVerdict};
use walkdir::WalkDir;

use crate::campaign::shard::ShardManifest;
use crate::record;

/// Maximum number of directory levels that are searched for runs.
pub(super) const DEPTH_MAX: usize = 6;

#[derive(Clone, Debug)]
pub(crate) struct RecordedRun {
    pub dir: RunDir,
    pub info: RunInfo,
    /// `None` if the run ended before it was judged.
    pub verdict: Option<RunVerdict>,
}

impl RecordedRun {
    /// The result class. A run without a verdict counts as interrupted.
    pub(crate) fn class(&self) -> ResultClass {
        let verdict = self.verdict.as_ref();
        verdict.map_or(ResultClass::Interrupted, |verdict| verdict.class)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RecordedRuns {
    /// In the order of their directories.
    pub runs: Vec<RecordedRun>,
    pub parts: Vec<ShardManifest>,
    /// Why files of shards or runs could not be read. The other results still count.
    pub unreadable: Vec<String>,
}

impl RecordedRuns {
    pub(crate) fn read_json<T: DeserializeOwned>(&mut self, file: &Path) -> Option<T> {
        let read = record::read_json(file);
        read.map_err(|error| self.unreadable.push(format!("{error:#}")))
            .ok()
    }
}

/// Like `find_readable`, but fails if a file cannot be read.
pub(crate) fn find(folders: &[PathBuf]) -> anyhow::Result<RecordedRuns> {
    let recorded = find_readable(folders)?;
    ensure!(
        recorded.unreadable.is_empty(),
        recorded.unreadable.join("\n")
    );
    Ok(recorded)
}

/// Searches directories for runs. Links are not followed, and each run counts once.
pub(crate) fn find_readable(folders: &[PathBuf]) -> anyhow::Result<RecordedRuns> {
    let mut seen = BTreeSet::new();
    let mut recorded = RecordedRuns::default();
    for folder in folders {
        let folder = folder
            .canonicalize()
            .with_context(|| format!("cannot read {}", folder.display()))?;
        collect_runs_in(&folder, &mut seen, &mut recorded)?;
    }
    Ok(recorded)
}

fn collect_runs_in(
    folder: &Path,
    seen: &mut BTreeSet<PathBuf>,
    recorded: &mut RecordedRuns,
) -> anyhow::Result<()> {
    ensure!(
        folder.is_dir(),
        "cannot read {}: not a directory",
        folder.display()
    );
    let mut shard_folders: Vec<PathBuf> = Vec::new();
    let mut walk = WalkDir::new(folder)
        .sort_by_key(|entry| (entry.file_type().is_dir(), entry.file_name().to_owned()))
        .into_iter();
    while let Some(entry) = walk.next() {
        let entry = entry.with_context(|| format!("cannot read {}", folder.display()))?;
        let path = entry.path();
        if entry.file_type().is_file() && ShardManifest::is_file(path) {
            let manifest = recorded.read_json::<ShardManifest>(path);
            recorded.parts.extend(manifest);
            shard_folders.extend(path.parent().map(Path::to_owned));
        }
        if !entry.file_type().is_dir() {
            continue;
        }
        // A shard that counts as present must have its runs counted, however deep they are.
        if entry.depth() > DEPTH_MAX && !shard_folders.iter().any(|it| path.starts_with(it)) {
            walk.skip_current_dir();
            continue;
        }
        let dir = RunDir::at(path);
        if !seen.insert(path.to_owned()) {
            // This directory was already visited, because the given folders overlap.
            walk.skip_current_dir();
        } else if dir.info().is_file() {
            let info = recorded.read_json(&dir.info()).unwrap_or_default();
            let verdict = Some(dir.verdict()).filter(|file| file.is_file());
            let verdict = verdict.and_then(|file| recorded.read_json(&file));
            // Do not descend into a run, so that the replays inside it are not counted.
            recorded.runs.push(RecordedRun { dir, info, verdict });
            walk.skip_current_dir();
        }
    }
    Ok(())
}
