//! Finds recorded runs in directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{ResultClass, RunVerdict};

use crate::campaign::shard::ShardManifest;
use crate::judge::show;

/// Subdirectories that are searched, at most.
const DEPTH_MAX: usize = 6;

#[derive(Clone, Debug)]
pub struct RecordedRun {
    pub dir: RunDir,
    pub info: RunInfo,
    /// `None` if the run was cut off.
    pub verdict: Option<RunVerdict>,
}

impl RecordedRun {
    /// A run without a verdict was interrupted.
    pub fn class(&self) -> ResultClass {
        let verdict = self.verdict.as_ref();
        verdict.map_or(ResultClass::Interrupted, |verdict| verdict.class)
    }
}

#[derive(Clone, Debug, Default)]
pub struct RecordedRuns {
    /// In the order of their directories.
    pub runs: Vec<RecordedRun>,
    pub parts: Vec<ShardManifest>,
}

/// Searches directories for runs. Links are not followed, and each run counts once.
pub fn find(folders: &[PathBuf]) -> anyhow::Result<RecordedRuns> {
    let mut seen = BTreeSet::new();
    let mut found = RecordedRuns::default();
    for folder in folders {
        let folder = folder
            .canonicalize()
            .with_context(|| format!("cannot read {}", folder.display()))?;
        search_folder(&folder, DEPTH_MAX, &mut seen, &mut found)?;
    }
    Ok(found)
}

fn search_folder(
    folder: &Path,
    depth: usize,
    seen: &mut BTreeSet<PathBuf>,
    found: &mut RecordedRuns,
) -> anyhow::Result<()> {
    if !seen.insert(folder.to_owned()) {
        return Ok(());
    }
    let dir = RunDir::at(folder);
    if dir.info().is_file() {
        let info = show::read_json(&dir.info())?;
        let verdict = match dir.verdict().is_file() {
            true => Some(show::read_json(&dir.verdict())?),
            false => None,
        };
        found.runs.push(RecordedRun { dir, info, verdict });
        return Ok(());
    }
    let mut inner = Vec::new();
    let advice = || format!("cannot read {}", folder.display());
    for entry in std::fs::read_dir(folder).with_context(advice)? {
        let entry = entry.with_context(advice)?;
        let kind = entry.file_type().with_context(advice)?;
        let path = entry.path();
        if kind.is_dir() && depth > 0 {
            inner.push(path);
        } else if kind.is_file() && ShardManifest::is_file(&path) {
            found.parts.push(show::read_json(&path)?);
        }
    }
    inner.sort();
    inner
        .iter()
        .try_for_each(|path| search_folder(path, depth - 1, seen, found))
}
