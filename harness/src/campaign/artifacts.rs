//! Selects which files of its runs a CI pipeline keeps as artifacts: the summary files of all runs,
//! and the records of failed runs up to a size limit.
//!
//! Artifacts are often public. So a file that may contain a secret is left out, unless the user asks for it.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use percent_encoding::percent_encode_byte;
use tribunal_results::ResultClass;
use tribunal_results::record::LogGap;
use tribunal_results::report::text::counted;
use tribunal_results::run::RunDir;
use walkdir::WalkDir;

use crate::campaign::recorded::{self, DEPTH_MAX, RecordedRun};
use crate::campaign::search;
use crate::campaign::shard::ShardManifest;
use crate::record;
use crate::record::data::{self, REPLAYS, RunFileKind};
use crate::record::seal::is_unmasked;

const SUMMARY_FILES: [&str; 5] = [
    "run.json",
    "verdict.json",
    "plan.yaml",
    "junit.xml",
    "summary.md",
];
/// Maximum total size of all reports that are kept, in bytes. The most severe results come first.
const REPORTS_BYTES_MAX: u64 = 100_000_000;
/// The name of the file that lists what the full artifact lacks.
pub(crate) const LEFT_OUT: &str = "left-out.txt";
/// Extensions of the files that commands write next to the run directories.
const RESULT_EXTENSIONS: [&str; 5] = ["html", "xml", "md", "json", "yaml"];

/// What the full artifact may contain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ArtifactOptions {
    pub(crate) budget_bytes: u64,
    pub(crate) has_data: bool,
    pub(crate) has_core_dumps: bool,
}

/// Why a file of a failed run is not in the full artifact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Omission {
    Data,
    CoreDump,
    Unmasked,
    Unreadable,
    OverBudget,
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Data => "data of nodes, which may contain secrets; --with-data adds it",
            Self::CoreDump => {
                "core dumps, which contain the whole environment; --with-core-dumps adds them"
            }
            Self::Unmasked => "logs that were not masked, and results that quote them; the run is active or was killed",
            Self::Unreadable => "files and folders that cannot be read",
            Self::OverBudget => "files that exceed --artifact-budget",
        })
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ArtifactSummary {
    /// Total size of the files that were copied, in bytes.
    pub(crate) bytes: u64,
    /// The number of runs that fit into the budget.
    pub(crate) runs: u64,
    /// For each reason, the number of files that were left out.
    pub(crate) omissions: BTreeMap<Omission, u64>,
}

/// Copies the summary files of all runs, and the results of searches and shards. Returns the bytes copied.
pub(crate) fn copy_small(from: &Path, to: &Path, runs: &[RecordedRun]) -> anyhow::Result<u64> {
    std::fs::create_dir_all(to).with_context(|| format!("cannot write {}", to.display()))?;
    let mut files = list_result_files(from)?;
    let mut report_budget = REPORTS_BYTES_MAX;
    for RecordedRun { dir, .. } in sorted_by_severity(runs) {
        let mut own = Vec::from(SUMMARY_FILES.map(|name| dir.path().join(name)));
        own.extend(
            record::assertion_files(dir)
                .into_iter()
                .map(|(_, file)| file),
        );
        let report_bytes = dir.report().metadata().map_or(0, |report| report.len());
        if report_bytes <= report_budget {
            report_budget -= report_bytes;
            own.push(dir.report());
        }
        own.retain(|file| RunFileKind::of(dir, file) == RunFileKind::Record || !is_unmasked(dir));
        files.append(&mut own);
    }
    files.retain(|file| file.symlink_metadata().is_ok_and(|file| file.is_file()));
    files.iter().map(|file| copy_artifact(from, to, file)).sum()
}

/// The files beside the runs: any result directly in `from`, and those of searches and shards below it.
fn list_result_files(from: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let walk = WalkDir::new(from).max_depth(DEPTH_MAX + 1).into_iter();
    let mut files = Vec::new();
    for entry in walk.filter_entry(|entry| !RunDir::at(entry.path()).info().is_file()) {
        let entry = entry.with_context(|| format!("cannot read {}", from.display()))?;
        let (path, folder) = (entry.path(), entry.path().with_file_name(""));
        let extension = path.extension().unwrap_or_default().to_string_lossy();
        let is_in_output_directory = entry.depth() == 1
            || folder.ends_with(search::FOLDER)
            || folder.join(search::FOLDER).is_dir();
        if ShardManifest::is_file(path)
            || (is_in_output_directory && RESULT_EXTENSIONS.contains(&extension.as_ref()))
        {
            files.push(entry.into_path());
        }
    }
    Ok(files)
}

/// Copies the records of runs that did not pass, the most severe first, up to the budget. The first
/// run that does not fit is copied in part.
pub(crate) fn copy_full(
    from: &Path,
    to: &Path,
    runs: &[RecordedRun],
    options: ArtifactOptions,
) -> anyhow::Result<ArtifactSummary> {
    let (mut summary, mut notes) = (ArtifactSummary::default(), String::new());
    let mut has_partial_run = false;
    for run in sorted_by_severity(runs).filter(|run| run.class() != ResultClass::Pass) {
        let mut files = list_run_files(&run.dir, options);
        let room = options.budget_bytes - summary.bytes;
        let wanted = files.iter().filter(|file| file.omission.is_none());
        let fits = wanted.map(|file| file.bytes).sum::<u64>() <= room;
        // Only one run is copied in part. Later runs are copied completely or not at all.
        let is_copied = fits || !has_partial_run;
        has_partial_run |= !fits;
        if fits {
            summary.runs += 1;
        }
        omit_over_budget(&mut files, is_copied.then_some(room));
        for file in &files {
            match file.omission {
                None => summary.bytes += copy_run_file(from, to, file)?,
                Some(omission) => {
                    *summary.omissions.entry(omission).or_default() += 1;
                    if is_copied && file.kind == RunFileKind::Output {
                        write_placeholder(from, to, file, omission)?;
                    }
                }
            }
        }
        notes += &describe_omissions(from, run, &files);
    }
    if !notes.is_empty() {
        let file = create_target(from, to, &from.join(LEFT_OUT))?;
        std::fs::write(&file, notes).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(summary)
}

struct RunFile {
    path: PathBuf,
    bytes: u64,
    kind: RunFileKind,
    omission: Option<Omission>,
}

/// The files of a run and of its replays. Links and special files are skipped.
fn list_run_files(dir: &RunDir, options: ArtifactOptions) -> Vec<RunFile> {
    let replays = dir.path().join(REPLAYS);
    let walk = WalkDir::new(dir.path()).sort_by_file_name().into_iter();
    let mut files = Vec::new();
    for entry in walk.filter_entry(|entry| entry.path() != replays) {
        match entry {
            Ok(entry) if entry.file_type().is_file() => {
                let kind = RunFileKind::of(dir, entry.path());
                files.push(RunFile {
                    bytes: entry.metadata().map_or(0, |metadata| metadata.len()),
                    omission: find_omission(dir, entry.path(), kind, options),
                    path: entry.into_path(),
                    kind,
                });
            }
            Ok(_) => {}
            Err(error) => files.push(RunFile {
                path: error.path().unwrap_or(dir.path()).to_owned(),
                bytes: 0,
                kind: RunFileKind::Data,
                omission: Some(Omission::Unreadable),
            }),
        }
    }
    if !replays.is_symlink() {
        let replays = recorded::find_readable(&[replays]).unwrap_or_default().runs;
        files.extend(
            replays
                .iter()
                .flat_map(|run| list_run_files(&run.dir, options)),
        );
    }
    files
}

fn find_omission(
    dir: &RunDir,
    file: &Path,
    kind: RunFileKind,
    options: ArtifactOptions,
) -> Option<Omission> {
    match (data::is_memory_dump(file), kind) {
        (Ok(true), _) => (!options.has_core_dumps).then_some(Omission::CoreDump),
        (_, RunFileKind::Data) if !options.has_data => Some(Omission::Data),
        (Err(_), _) => Some(Omission::Unreadable),
        (_, RunFileKind::Output | RunFileKind::Result) if is_unmasked(dir) => {
            Some(Omission::Unmasked)
        }
        _ => None,
    }
}

/// Omits the files that do not fit into `room` bytes, or all of them if there is no room.
fn omit_over_budget(files: &mut [RunFile], mut room: Option<u64>) {
    // The record comes before the data, and then the budget should hold as many files as possible.
    files.sort_by_key(|file| (file.kind == RunFileKind::Data, file.bytes));
    for file in files.iter_mut().filter(|file| file.omission.is_none()) {
        match room.and_then(|room| room.checked_sub(file.bytes)) {
            Some(rest) => room = Some(rest),
            None => file.omission = Some(Omission::OverBudget),
        }
    }
}

fn copy_run_file(from: &Path, to: &Path, file: &RunFile) -> anyhow::Result<u64> {
    copy_artifact(from, to, &file.path)?;
    if file.kind == RunFileKind::Data {
        // A copy fills the holes of a sparse file.
        let _stays_filled = data::free_trailing_zeros(&create_target(from, to, &file.path)?);
    }
    // The file of an active run may have grown since it was counted.
    Ok(file.bytes)
}

/// Stands in for a log, so that `tribunal check` does not take the run for one without crashes.
fn write_placeholder(
    from: &Path,
    to: &Path,
    file: &RunFile,
    omission: Omission,
) -> anyhow::Result<()> {
    let target = create_target(from, to, &file.path)?;
    // The small artifact may be in the same directory, and has the assertions.
    if target.exists() {
        return Ok(());
    }
    let gap = LogGap::Unchecked(format!(
        "{} is missing, since the artifact leaves out {omission}",
        file.path.file_name().unwrap_or_default().display()
    ));
    std::fs::write(&target, format!("{gap}\n"))
        .with_context(|| format!("cannot write {}", target.display()))
}

/// The lines of `left-out.txt` for one run; empty if it lacks nothing.
fn describe_omissions(from: &Path, run: &RecordedRun, files: &[RunFile]) -> String {
    let mut groups = BTreeMap::<Omission, Vec<&RunFile>>::new();
    for file in files {
        if let Some(omission) = file.omission {
            groups.entry(omission).or_default().push(file);
        }
    }
    if groups.is_empty() {
        return String::new();
    }
    let shown = relative_path(from, run.dir.path()).display();
    let mut text = format!("{shown} ({}) lacks\n", run.class().name());
    for (omission, files) in groups {
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let count = counted(files.len() as u64, "file");
        text += &format!("  {omission} ({count}, {bytes} bytes)\n");
        // Even the name of a data file may be a secret.
        for file in files.iter().filter(|file| file.kind != RunFileKind::Data) {
            text += &format!(
                "    {}\n",
                relative_path(run.dir.path(), &file.path).display()
            );
        }
    }
    text
}

/// Checks that `to` is outside of `from`. Otherwise the copies would be found as further runs.
pub(crate) fn ensure_apart(from: &Path, to: &Path) -> anyhow::Result<()> {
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

/// The path below `to` that corresponds to a file below `from`. Creates its folder.
fn create_target(from: &Path, to: &Path, file: &Path) -> anyhow::Result<PathBuf> {
    let target = to.join(uploadable_path(relative_path(from, file)));
    let folder = target.parent().unwrap_or(to);
    std::fs::create_dir_all(folder)
        .with_context(|| format!("cannot write {}", folder.display()))?;
    Ok(target)
}

/// Returns the bytes copied.
fn copy_artifact(from: &Path, to: &Path, file: &Path) -> anyhow::Result<u64> {
    let target = create_target(from, to, file)?;
    std::fs::copy(file, &target)
        .with_context(|| format!("cannot copy {} to {}", file.display(), target.display()))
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
