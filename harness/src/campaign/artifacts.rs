//! Selects which files of its runs a CI pipeline keeps as artifacts: the summary files of all runs,
//! and the directories of failed runs up to a size limit.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use percent_encoding::percent_encode_byte;
use tribunal_results::ResultClass;
use walkdir::WalkDir;

use crate::campaign::recorded::RecordedRun;
use crate::record;

const SUMMARY_FILES: [&str; 5] = [
    "run.json",
    "verdict.json",
    "plan.yaml",
    "junit.xml",
    "summary.md",
];
/// The file name of a run's HTML report. Reports are kept as long as their total size fits into
/// `REPORTS_BYTES_MAX`, starting with the runs that have the most severe results.
const REPORT: &str = "report.html";
/// Maximum total size of all reports that are kept, in bytes.
const REPORTS_BYTES_MAX: u64 = 100_000_000;
/// The name of the file that lists the runs which were not copied completely.
pub const LEFT_OUT: &str = "left-out.txt";
/// Extensions of the files that commands write next to the run directories.
const TOP_LEVEL_EXTENSIONS: [&str; 5] = ["html", "xml", "md", "json", "yaml"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArtifactSummary {
    /// Total size of the files that were copied from the directories of failed runs, in bytes.
    pub full: u64,
    /// Number of runs whose directory was copied completely.
    pub whole: usize,
    /// Runs that did not pass and were not copied completely, with the reason.
    pub left_out: Vec<String>,
}

/// Copies the summary files of all runs, and the top-level files of `from`. Returns the bytes copied.
pub fn small(from: &Path, to: &Path, runs: &[RecordedRun]) -> anyhow::Result<u64> {
    let mut bytes = 0;
    std::fs::create_dir_all(to).with_context(|| format!("cannot write {}", to.display()))?;
    for file in list_files(from, 0)? {
        let extension = file.path.extension().unwrap_or_default().to_string_lossy();
        if TOP_LEVEL_EXTENSIONS.contains(&extension.as_ref()) {
            bytes += copy_artifact(from, to, &file)?;
        }
    }
    let mut report_budget = REPORTS_BYTES_MAX;
    // The runs with the most severe results come first, so that their reports are copied before the
    // size limit is reached.
    for run in sorted_by_severity(runs) {
        for (_, path) in record::assertion_files(&run.dir) {
            bytes += copy_artifact(from, to, &ArtifactFile::from_path(path)?)?;
        }
        for file in list_files(run.dir.path(), 0)? {
            let name = file.path.file_name().unwrap_or_default().to_string_lossy();
            let report = name == REPORT && file.bytes <= report_budget;
            if report || SUMMARY_FILES.contains(&name.as_ref()) {
                report_budget -= if report { file.bytes } else { 0 };
                bytes += copy_artifact(from, to, &file)?;
            }
        }
    }
    Ok(bytes)
}

/// Copies the directories of runs that did not pass, the most severe first, up to a total of
/// `budget` bytes. The first run that does not fit is copied in part, starting with its smallest
/// files.
pub fn full(
    from: &Path,
    to: &Path,
    runs: &[RecordedRun],
    budget: u64,
) -> anyhow::Result<ArtifactSummary> {
    let mut summary = ArtifactSummary::default();
    let mut truncated = false;
    for run in sorted_by_severity(runs).filter(|run| run.class() != ResultClass::Pass) {
        let mut files = list_files(run.dir.path(), usize::MAX)?;
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let fits = summary.full + bytes <= budget;
        let shown = relative_path(from, run.dir.path());
        let label = format!(
            "{} ({bytes} bytes, {})",
            shown.display(),
            run.class().name()
        );
        if fits {
            summary.whole += 1;
        } else if truncated {
            // Only one run is copied in part. Later runs are copied completely or not at all.
            summary.left_out.push(format!("{label}: left out"));
            continue;
        } else {
            // Smallest first, so that the remaining budget holds as many files as possible.
            truncated = true;
            files.sort_by_key(|file| file.bytes);
        }
        let mut missing = Vec::new();
        for file in &files {
            match summary.full + file.bytes <= budget {
                true => summary.full += copy_artifact(from, to, file)?,
                false => missing.push(
                    relative_path(run.dir.path(), &file.path)
                        .display()
                        .to_string(),
                ),
            }
        }
        if !missing.is_empty() {
            let missing = missing.join(", ");
            summary.left_out.push(format!("{label}: without {missing}"));
        }
    }
    if !summary.left_out.is_empty() {
        std::fs::create_dir_all(to).with_context(|| format!("cannot write {}", to.display()))?;
        let lines = summary.left_out.join("\n");
        let text =
            format!("These runs are incomplete because of the limit of {budget} bytes:\n{lines}\n");
        let file = to.join(LEFT_OUT);
        std::fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(summary)
}

/// Checks that `to` is outside of `from`. Otherwise the copies would be found as further runs.
pub fn apart(from: &Path, to: &Path) -> anyhow::Result<()> {
    let absolute =
        std::path::absolute(to).with_context(|| format!("cannot resolve {}", to.display()))?;
    // `to` may not exist yet, so resolve the symbolic links of its longest existing prefix.
    let real = absolute.ancestors().find_map(|ancestor| {
        let rest = absolute.strip_prefix(ancestor).ok()?;
        Some(ancestor.canonicalize().ok()?.join(rest))
    });
    ensure!(
        !real.unwrap_or(absolute).starts_with(from),
        "{} is inside {}; choose a directory outside of it",
        to.display(),
        from.display()
    );
    Ok(())
}

/// Orders runs by their result class, the most severe first.
fn sorted_by_severity(runs: &[RecordedRun]) -> impl Iterator<Item = &RecordedRun> {
    let of_class = |class| runs.iter().filter(move |run| run.class() == class);
    ResultClass::BY_WEIGHT.into_iter().flat_map(of_class)
}

struct ArtifactFile {
    path: PathBuf,
    bytes: u64,
}

impl ArtifactFile {
    fn from_path(path: PathBuf) -> anyhow::Result<Self> {
        let metadata = path.metadata();
        let metadata = metadata.with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Self {
            path,
            bytes: metadata.len(),
        })
    }
}

/// Lists the files of a directory in sorted order, up to `depth`. Skips links and special files.
fn list_files(folder: &Path, depth: usize) -> anyhow::Result<Vec<ArtifactFile>> {
    let walk = WalkDir::new(folder)
        .min_depth(1)
        .max_depth(depth.saturating_add(1))
        .sort_by_key(|entry| (entry.file_type().is_dir(), entry.file_name().to_owned()));
    let mut files = Vec::new();
    for entry in walk {
        let entry = entry.with_context(|| format!("cannot read {}", folder.display()))?;
        if entry.file_type().is_file() {
            files.push(ArtifactFile::from_path(entry.into_path())?);
        }
    }
    Ok(files)
}

/// Returns `path` relative to `from`, or unchanged if it is not below `from`.
fn relative_path<'a>(from: &Path, path: &'a Path) -> &'a Path {
    path.strip_prefix(from).unwrap_or(path)
}

/// Percent-encodes the names for which GitHub would refuse the whole artifact. Names with a `%` are
/// encoded as well, so that no two files get the same one.
fn uploadable_path(path: &Path) -> PathBuf {
    /// The limit of common file systems, in bytes.
    const NAME_MAX: usize = 255;
    const REFUSED: &[u8] = b"\":<>|*?\\\r\n%";
    let encode = |name: &OsStr| -> OsString {
        let bytes = name.as_bytes();
        if name.to_str().is_some() && !bytes.iter().any(|it| REFUSED.contains(it)) {
            return name.into();
        }
        let mut encoded = String::new();
        for &byte in bytes {
            if byte.is_ascii() && !REFUSED.contains(&byte) {
                encoded.push(byte.into());
            } else {
                encoded += percent_encode_byte(byte);
            }
        }
        if encoded.len() > NAME_MAX {
            let hash = format!("-{:016x}", const_fnv1a_hash::fnv1a_hash_str_64(&encoded));
            encoded.replace_range(NAME_MAX - hash.len().., &hash);
        }
        encoded.into()
    };
    path.iter().map(encode).collect()
}

/// Copies a file below `from` to the same relative path below `to`. Returns the bytes copied.
fn copy_artifact(from: &Path, to: &Path, file: &ArtifactFile) -> anyhow::Result<u64> {
    let target = to.join(uploadable_path(relative_path(from, &file.path)));
    let context = || format!("cannot write {}", target.display());
    if let Some(folder) = target.parent() {
        std::fs::create_dir_all(folder).with_context(context)?;
    }
    std::fs::copy(&file.path, &target).with_context(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_an_upload_refuses_are_encoded_and_stay_distinct() {
        let encode = |path: &[u8]| uploadable_path(Path::new(OsStr::from_bytes(path)));
        for (path, expected) in [
            ("n1/größe 1.log".as_bytes(), "n1/größe 1.log"),
            (b"a:1/b:2", "a%3A1/b%3A2"),
            (b"a%3A1", "a%253A1"),
            (b"\"<>|*?\\\r\n\xff", "%22%3C%3E%7C%2A%3F%5C%0D%0A%FF"),
        ] {
            assert_eq!(encode(path), Path::new(expected));
        }
        let [long, longer] = [200, 201].map(|length| encode(&vec![b':'; length]));
        assert!(long != longer && longer.as_os_str().len() == 255);
    }
}
