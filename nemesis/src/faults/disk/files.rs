//! The files of a node that is down: measures, empties, lengthens and cuts them.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use rand::{Rng, RngExt};
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;
use walkdir::WalkDir;

use crate::chance::stream;
use crate::faults::process::AffectedNode;

/// Limit of the bytes that are added or cut off.
const BYTES_MAX: u64 = 1 << 20;
/// A node with more files is refused.
const FILES_MAX: usize = 10_000;

/// The options of a fault that changes the end of a file.
#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TailOptions {
    /// Upper limit; the number is drawn.
    bytes: u64,
    /// The file, by its path in the node's directory; otherwise the one written last.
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
    pub(crate) fn check(&self) -> Result<(), OptionError> {
        if !(1..=BYTES_MAX).contains(&self.bytes) {
            let message = format!("must be between 1 and {BYTES_MAX}");
            return Err(OptionError::new("bytes", message));
        }
        match &self.file {
            Some(file) if !is_inside(file) => Err(OptionError::new(
                "file",
                "must be a path within the node's directory, such as wal",
            )),
            _ => Ok(()),
        }
    }

    pub(crate) fn draw(&self, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        Map::from_iter([
            ("bytes".to_owned(), json!(rng.random_range(1..=self.bytes))),
            ("file".to_owned(), json!(self.file)),
        ])
    }
}

/// Kills the node and changes the end of the file. `change` returns the lengths.
pub(super) async fn change_tail(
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

fn is_inside(file: &str) -> bool {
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

/// Measures a directory, with everything below it.
///
/// # Errors
/// If it cannot be read, in words.
pub fn content(dir: &Path) -> Result<DirectorySize, String> {
    let files = regular(dir)?;
    Ok(DirectorySize {
        files: files.len() as u64,
        bytes: files.iter().map(|file| file.bytes).sum(),
    })
}

/// Removes everything in a directory, but not itself.
///
/// # Errors
/// What could not be removed.
pub fn empty(dir: &Path) -> Result<(), String> {
    for entry in entries(dir)? {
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

/// Finds the named file in the directory, or the one written last.
///
/// # Errors
/// If there is none.
pub fn chosen(dir: &Path, name: Option<String>) -> Result<PathBuf, String> {
    if let Some(name) = name {
        let path = dir.join(&name);
        let mut below = path.ancestors().take_while(|above| *above != dir);
        if is_inside(&name) && below.any(Path::is_symlink) {
            return Err(format!(
                "{name} is behind a link, which faults do not follow"
            ));
        }
        return if is_inside(&name) && path.is_file() {
            Ok(path)
        } else {
            Err(format!("it has no file {name}"))
        };
    }
    regular(dir)?
        .into_iter()
        .max_by_key(|file| (file.written, file.bytes))
        .map(|file| file.path)
        .ok_or_else(|| "its directory holds no file".into())
}

/// The path of a file relative to the directory, for messages.
pub fn within(dir: &Path, file: &Path) -> String {
    file.strip_prefix(dir).unwrap_or(file).display().to_string()
}

/// Appends random bytes; returns the file's length before and after.
///
/// # Errors
/// The file cannot be changed.
pub fn append(file: &Path, bytes: u64, seed: u64) -> Result<(u64, u64), String> {
    let mut junk = vec![0; usize::try_from(bytes.min(BYTES_MAX)).unwrap_or_default()];
    stream(seed, &["torn"]).fill_bytes(&mut junk);
    changed(file, |_| {
        let mut open = OpenOptions::new().append(true).open(file)?;
        open.write_all(&junk)?;
        open.sync_all()
    })
}

/// Cuts bytes off the end, at most all; returns the file's length before and after.
///
/// # Errors
/// The file is empty, or cannot be changed.
pub fn cut(file: &Path, bytes: u64) -> Result<(u64, u64), String> {
    changed(file, |length| {
        let open = OpenOptions::new().write(true).open(file)?;
        open.set_len(length.saturating_sub(bytes))?;
        open.sync_all()
    })
}

/// Applies a change and returns the file's length before and after it; an error if they are equal.
fn changed(
    file: &Path,
    change: impl FnOnce(u64) -> std::io::Result<()>,
) -> Result<(u64, u64), String> {
    let length = || fs::metadata(file).map(|metadata| metadata.len());
    let lengths = length().and_then(|before| {
        change(before)?;
        Ok((before, length()?))
    });
    match lengths {
        Ok((before, after)) if before == after => {
            Err(format!("{} still has {before} bytes", file.display()))
        }
        Ok(lengths) => Ok(lengths),
        Err(e) => Err(format!("cannot change {}: {e}", file.display())),
    }
}

struct RegularFile {
    path: PathBuf,
    bytes: u64,
    written: Option<SystemTime>,
}

/// The regular files in a directory and below.
fn regular(dir: &Path) -> Result<Vec<RegularFile>, String> {
    let mut files = Vec::new();
    for entry in WalkDir::new(dir).min_depth(1) {
        let entry = entry.map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
        // This does not follow links.
        if let Ok(metadata) = entry.metadata()
            && metadata.is_file()
        {
            files.push(RegularFile {
                path: entry.into_path(),
                bytes: metadata.len(),
                written: metadata.modified().ok(),
            });
        }
        if files.len() > FILES_MAX {
            return Err(format!("it has more than {FILES_MAX} files"));
        }
    }
    Ok(files)
}

fn entries(dir: &Path) -> Result<Vec<fs::DirEntry>, String> {
    fs::read_dir(dir)
        .and_then(Iterator::collect)
        .map_err(|e| format!("cannot read {}: {e}", dir.display()))
}
