//! Selects what a CI pipeline keeps of its runs: all summaries, and failed runs up to a size limit.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use tribunal_results::ResultClass;
use walkdir::WalkDir;

use crate::campaign::recorded::RecordedRun;
use crate::record;

const SMALL: [&str; 5] = [
    "run.json",
    "verdict.json",
    "plan.yaml",
    "junit.xml",
    "summary.md",
];
/// Kept of runs that did not pass, and of others while there is room.
const REPORT: &str = "report.html";
/// In bytes.
const REPORTS_BYTES_MAX: u64 = 100_000_000;
/// The file that lists incomplete runs.
pub const LEFT_OUT: &str = "left-out.txt";
/// Extensions of the files that commands wrote beside the runs.
const BESIDE: [&str; 4] = ["xml", "md", "json", "yaml"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArtifactSummary {
    /// Size of the complete runs, in bytes.
    pub full: u64,
    /// Number of complete runs.
    pub whole: usize,
    /// Runs that did not pass and are incomplete, with the reason.
    pub left_out: Vec<String>,
}

/// Copies the small files of all runs, and the files at the top of `from`.
pub fn small(from: &Path, to: &Path, runs: &[RecordedRun]) -> anyhow::Result<u64> {
    let mut bytes = 0;
    std::fs::create_dir_all(to).with_context(|| format!("cannot write {}", to.display()))?;
    for file in files(from, 0)? {
        let ending = file.path.extension().unwrap_or_default().to_string_lossy();
        if BESIDE.contains(&ending.as_ref()) {
            bytes += copy(from, to, &file)?;
        }
    }
    let mut room = REPORTS_BYTES_MAX;
    for run in by_weight(runs) {
        for (_, path) in record::assertion_files(&run.dir) {
            bytes += copy(from, to, &ArtifactFile::of(path)?)?;
        }
        for file in files(run.dir.path(), 0)? {
            let name = file.path.file_name().unwrap_or_default().to_string_lossy();
            let report = name == REPORT && file.bytes <= room;
            if report || SMALL.contains(&name.as_ref()) {
                room -= if report { file.bytes } else { 0 };
                bytes += copy(from, to, &file)?;
            }
        }
    }
    Ok(bytes)
}

/// Copies complete directories of runs that did not pass, the most severe first, up to the budget
/// in bytes; of the first that does not fit, the smallest files.
pub fn full(
    from: &Path,
    to: &Path,
    runs: &[RecordedRun],
    budget: u64,
) -> anyhow::Result<ArtifactSummary> {
    let mut kept = ArtifactSummary::default();
    let mut cut = false;
    for run in by_weight(runs).filter(|run| run.class() != ResultClass::Pass) {
        let mut all = files(run.dir.path(), usize::MAX)?;
        let bytes: u64 = all.iter().map(|file| file.bytes).sum();
        let fits = kept.full + bytes <= budget;
        let shown = relative(from, run.dir.path());
        let why = format!(
            "{} ({bytes} bytes, {})",
            shown.display(),
            run.class().name()
        );
        if fits {
            kept.whole += 1;
        } else if cut {
            kept.left_out.push(format!("{why}: left out"));
            continue;
        } else {
            cut = true;
            all.sort_by_key(|file| file.bytes);
        }
        let mut missing = Vec::new();
        for file in &all {
            match kept.full + file.bytes <= budget {
                true => kept.full += copy(from, to, file)?,
                false => missing.push(relative(run.dir.path(), &file.path).display().to_string()),
            }
        }
        if !missing.is_empty() {
            let missing = missing.join(", ");
            kept.left_out.push(format!("{why}: without {missing}"));
        }
    }
    if !kept.left_out.is_empty() {
        std::fs::create_dir_all(to).with_context(|| format!("cannot write {}", to.display()))?;
        let lines = kept.left_out.join("\n");
        let text = format!("Not whole, as more than {budget} bytes are not kept:\n{lines}\n");
        let file = to.join(LEFT_OUT);
        std::fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(kept)
}

/// Checks that the target is outside of the source: the copies would be found as further runs.
pub fn apart(from: &Path, to: &Path) -> anyhow::Result<()> {
    let absolute =
        std::path::absolute(to).with_context(|| format!("where is {}?", to.display()))?;
    // Without links, as far as the path exists.
    let real = absolute.ancestors().find_map(|above| {
        let rest = absolute.strip_prefix(above).ok()?;
        Some(above.canonicalize().ok()?.join(rest))
    });
    ensure!(
        !real.unwrap_or(absolute).starts_with(from),
        "{} lies within {}; choose a directory outside",
        to.display(),
        from.display()
    );
    Ok(())
}

/// The most severe first.
fn by_weight(runs: &[RecordedRun]) -> impl Iterator<Item = &RecordedRun> {
    let of = |class| runs.iter().filter(move |run| run.class() == class);
    ResultClass::BY_WEIGHT.into_iter().flat_map(of)
}

struct ArtifactFile {
    path: PathBuf,
    bytes: u64,
}

impl ArtifactFile {
    fn of(path: PathBuf) -> anyhow::Result<Self> {
        let about = path.metadata();
        let about = about.with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self {
            path,
            bytes: about.len(),
        })
    }
}

/// The files of a directory, up to `depth`, in order. Links and special files are skipped.
fn files(folder: &Path, depth: usize) -> anyhow::Result<Vec<ArtifactFile>> {
    let walk = WalkDir::new(folder)
        .min_depth(1)
        .max_depth(depth.saturating_add(1))
        .sort_by_key(|entry| (entry.file_type().is_dir(), entry.file_name().to_owned()));
    let mut found = Vec::new();
    for entry in walk {
        let entry = entry.with_context(|| format!("cannot read {}", folder.display()))?;
        if entry.file_type().is_file() {
            found.push(ArtifactFile::of(entry.into_path())?);
        }
    }
    Ok(found)
}

fn relative<'a>(from: &Path, path: &'a Path) -> &'a Path {
    path.strip_prefix(from).unwrap_or(path)
}

fn copy(from: &Path, to: &Path, file: &ArtifactFile) -> anyhow::Result<u64> {
    let target = to.join(relative(from, &file.path));
    let advice = || format!("cannot write {}", target.display());
    if let Some(folder) = target.parent() {
        std::fs::create_dir_all(folder).with_context(advice)?;
    }
    std::fs::copy(&file.path, &target).with_context(advice)
}
