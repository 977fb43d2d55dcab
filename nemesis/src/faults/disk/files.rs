//! Measures, deletes, extends and truncates the files of a node that is down.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use rand::{Rng, RngExt};
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;
use walkdir::{Metadata, WalkDir};

use crate::context::view::PRIVATE_TMP;

use super::written::written_end;
use crate::faults::process::AffectedNode;
use crate::rng::stream;

/// Maximum number of bytes to append or remove.
const BYTES_MAX: u64 = 1 << 20;
/// The maximum number of files in a node's directory. The fault is skipped on a node with more files.
const FILES_MAX: usize = 10_000;

/// The directory, in a node's data directory, with its copies of the host's files.
pub const HOST_COPIES: &str = ".binds";

/// The options of a fault that changes the end of a file.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TailOptions {
    /// The maximum number of bytes to append or remove. The actual number is random.
    bytes: u64,
    /// The file's path in the node's directory. Defaults to the most recently written file.
    file: Option<String>,
}

impl Default for TailOptions {
    fn default() -> Self {
        Self {
            bytes: 64,
            file: None,
        }
    }
}

impl TailOptions {
    pub(crate) fn validate(&self) -> Result<(), OptionError> {
        if !(1..=BYTES_MAX).contains(&self.bytes) {
            let message = format!("must be between 1 and {BYTES_MAX}");
            return Err(OptionError::new("bytes", message));
        }
        match &self.file {
            Some(file) if !is_plain_relative_path(file) => Err(OptionError::new(
                "file",
                "must be a path within the node's directory, such as wal",
            )),
            _ => Ok(()),
        }
    }

    pub(crate) fn draw_detail(&self, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        Map::from_iter([
            ("bytes".to_owned(), json!(rng.random_range(1..=self.bytes))),
            ("file".to_owned(), json!(self.file)),
        ])
    }
}

/// Kills the node, and lets `change` modify the end of one of its files. `change` returns the
/// file's length before and after. Returns the evidence.
pub(super) async fn kill_and_change_tail(
    node: &AffectedNode,
    change: impl FnOnce(&Path) -> Result<(u64, u64), String>,
) -> Result<Json, String> {
    let data = node.data()?;
    let pid = node.pid();
    let status = node.kill_to_damage().await?;
    let file = chosen(&data, node.drawn("file")?)?;
    let (before, after) = change(&file)?;
    Ok(json!({
        "pid": pid,
        "status": status,
        "file": within(&data, &file),
        "bytes_before": before,
        "bytes_after": after,
    }))
}

fn is_plain_relative_path(file: &str) -> bool {
    let is_name = |part| matches!(part, Component::Normal(_));
    !file.is_empty() && Path::new(file).components().all(is_name)
}

/// Number and size of the files below a directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DirectorySize {
    /// Number of regular files.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
}

/// Counts the regular files in a directory and its subdirectories, and sums their sizes.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn content(dir: &Path) -> Result<DirectorySize, String> {
    let files = list_regular_files(dir)?;
    Ok(DirectorySize {
        files: files.len() as u64,
        bytes: files.iter().map(|file| file.bytes).sum(),
    })
}

/// Removes everything in a directory, but keeps the directory.
///
/// # Errors
/// Fails if an entry cannot be listed or removed. The error includes its path.
pub fn empty(dir: &Path) -> Result<(), String> {
    for entry in list_entries(dir)? {
        let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
        let path = entry.path();
        let removed = if is_dir {
            fs::remove_dir_all(&path)
        } else {
            fs::remove_file(&path)
        };
        removed.map_err(|e| format!("cannot remove {}: {e}", path.display()))?;
    }
    Ok(())
}

/// Finds the named file in the directory or, without a name, the most recently written one.
///
/// # Errors
/// Fails if there is no such file, or if its path contains a symbolic link.
pub fn chosen(dir: &Path, name: Option<String>) -> Result<PathBuf, String> {
    if let Some(name) = name {
        let path = dir.join(&name);
        // A symbolic link in any component of the path could lead out of the run's directory.
        let mut ancestors = path.ancestors().take_while(|ancestor| *ancestor != dir);
        if is_plain_relative_path(&name) && ancestors.any(Path::is_symlink) {
            return Err(format!(
                "the path {name} contains a symbolic link; faults do not follow links"
            ));
        }
        return if is_plain_relative_path(&name) && path.is_file() {
            Ok(path)
        } else {
            Err(format!("there is no file {name} in the node's directory"))
        };
    }
    list_regular_files(dir)?
        .into_iter()
        .filter(|file| written_end(&file.path).is_ok_and(|(end, _)| end > 0))
        .max_by_key(|file| (file.modified, file.bytes))
        .map(|file| file.path)
        .ok_or_else(|| "the node's directory has no files with data".into())
}

/// The path of a file relative to the directory, for messages.
pub fn within(dir: &Path, file: &Path) -> String {
    file.strip_prefix(dir).unwrap_or(file).display().to_string()
}

/// Appends random bytes; returns the file's length before and after.
///
/// # Errors
/// Fails if the file cannot be changed.
pub fn append(file: &Path, bytes: u64, seed: u64) -> Result<(u64, u64), String> {
    let junk = draw_junk(bytes, seed);
    change_file_length(file, |_| {
        let mut handle = OpenOptions::new().append(true).open(file)?;
        handle.write_all(&junk)?;
        handle.sync_all()
    })
}

/// Writes random bytes at `offset`.
pub(super) fn overwrite(file: &Path, offset: u64, bytes: u64, seed: u64) -> Result<(), String> {
    let written = OpenOptions::new()
        .write(true)
        .open(file)
        .and_then(|handle| {
            handle.write_all_at(&draw_junk(bytes, seed), offset)?;
            handle.sync_all()
        });
    written.map_err(|e| format!("cannot change {}: {e}", file.display()))
}

fn draw_junk(bytes: u64, seed: u64) -> Vec<u8> {
    let mut junk = vec![0; usize::try_from(bytes.min(BYTES_MAX)).unwrap_or_default()];
    stream(seed, &["torn"]).fill_bytes(&mut junk);
    junk
}

/// Truncates a file by up to `bytes` bytes. Returns the file's length before and after.
///
/// # Errors
/// Fails if the file is empty or cannot be changed.
pub fn cut(file: &Path, bytes: u64) -> Result<(u64, u64), String> {
    change_file_length(file, |length| {
        let handle = OpenOptions::new().write(true).open(file)?;
        handle.set_len(length.saturating_sub(bytes))?;
        handle.sync_all()
    })
}

/// Applies a change and returns the file's length before and after it. Fails if the length is
/// unchanged.
fn change_file_length(
    file: &Path,
    change: impl FnOnce(u64) -> std::io::Result<()>,
) -> Result<(u64, u64), String> {
    let length = || fs::metadata(file).map(|metadata| metadata.len());
    let lengths = length().and_then(|before| {
        change(before)?;
        Ok((before, length()?))
    });
    match lengths {
        Ok((before, after)) if before == after => Err(format!(
            "{} was not changed: it still has {before} bytes",
            file.display()
        )),
        Ok(lengths) => Ok(lengths),
        Err(e) => Err(format!("cannot change {}: {e}", file.display())),
    }
}

/// Whether a file is a copy from the host that the node has not written. It may be the node's code
/// or configuration, whose damage no system is expected to survive. Copies keep their modification
/// time, so they are older than the directory that was made for them.
pub(super) fn is_unchanged_copy(dir: &Path, file: &Path, metadata: &Metadata) -> bool {
    let copies = dir.join(HOST_COPIES);
    let copied = || copies.symlink_metadata().and_then(|it| it.modified()).ok();
    file.starts_with(&copies) && metadata.modified().ok() < copied()
}

/// Whether the JVM or `go run` has put the file in the node's private `/tmp`. It holds no data of the node.
fn is_runtime_file(dir: &Path, file: &Path) -> bool {
    let path = file
        .strip_prefix(dir.join(PRIVATE_TMP))
        .ok()
        .and_then(Path::to_str);
    path.is_some_and(|path| path.starts_with("hsperfdata_") || path.starts_with("go-build"))
}

struct RegularFile {
    path: PathBuf,
    bytes: u64,
    modified: Option<SystemTime>,
}

/// Lists the regular files in a directory, recursively.
fn list_regular_files(dir: &Path) -> Result<Vec<RegularFile>, String> {
    let mut files = Vec::new();
    for entry in WalkDir::new(dir).min_depth(1) {
        let entry = entry.map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
        // `metadata` does not follow symbolic links here.
        if let Ok(metadata) = entry.metadata()
            && metadata.is_file()
            && !is_unchanged_copy(dir, entry.path(), &metadata)
            && !is_runtime_file(dir, entry.path())
        {
            files.push(RegularFile {
                path: entry.into_path(),
                bytes: metadata.len(),
                modified: metadata.modified().ok(),
            });
        }
        if files.len() > FILES_MAX {
            return Err(format!(
                "the node has more than {FILES_MAX} files, which is too many for this fault"
            ));
        }
    }
    Ok(files)
}

fn list_entries(dir: &Path) -> Result<Vec<fs::DirEntry>, String> {
    fs::read_dir(dir)
        .and_then(Iterator::collect)
        .map_err(|e| format!("cannot read {}: {e}", dir.display()))
}
