//! Operations on files and paths that targets, faults and the harness share.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Component, Path, PathBuf};

use tribunal_results::text::cut;

/// The user's cache directory, which may not exist yet; `None` without a home directory.
pub fn cache_directory() -> Option<PathBuf> {
    let variable = |name: &str| {
        let value = std::env::var_os(name).filter(|value| !value.is_empty());
        value.map(PathBuf::from)
    };
    variable("TRIBUNAL_CACHE")
        .or_else(|| Some(variable("XDG_CACHE_HOME")?.join("tribunal")))
        .or_else(|| Some(variable("HOME")?.join(".cache/tribunal")))
}

/// Reads a file from `start_offset`, but at most its last `max_bytes`. Secrets are masked.
pub fn read_tail(path: &Path, start_offset: u64, max_bytes: u64) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    let read_max = max_bytes.saturating_add(cut::MARGIN as u64);
    file.seek(SeekFrom::Start(
        start_offset.max(length.saturating_sub(read_max)),
    ))?;
    let mut bytes = Vec::new();
    file.take(read_max).read_to_end(&mut bytes)?;
    Ok(cut::keep_tail(&bytes, max_bytes as usize))
}

/// Removes `.` and `..` from a path, without resolving links.
pub fn normalize_path(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => drop(normalized.pop()),
            part => normalized.push(part),
        }
    }
    normalized
}

/// Gives `path` the mode of `original` and, if this process may, its owner.
pub fn copy_attributes(original: &Metadata, path: &Path) -> io::Result<()> {
    // Without root, all files and processes of a run belong to the same user anyway.
    let _ = lchown(path, Some(original.uid()), Some(original.gid()));
    match original.is_symlink() {
        true => Ok(()),
        false => fs::set_permissions(path, original.permissions()),
    }
}
