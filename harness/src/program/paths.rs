//! Paths that stay valid when a directory tree is moved, and files that are never half written.

use std::fs::File;
use std::io::{self, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::temporary::{PRIVATE, SHARED, TemporaryName, TemporaryPath};

/// Resolves the links in the directory of an existing file, but not the file itself.
pub(crate) fn real_path(file: &Path) -> io::Result<PathBuf> {
    file.metadata()?;
    let folder = file.with_file_name(".").canonicalize()?;
    Ok(folder.join(file.file_name().unwrap_or_default()))
}

/// The path from a folder to a file, which both exist. It begins with `.` or `..`.
pub(crate) fn relative_path(folder: &Path, file: &Path) -> io::Result<PathBuf> {
    let (folder, file) = (folder.canonicalize()?, real_path(file)?);
    let common = folder.iter().zip(&file).take_while(|(a, b)| a == b).count();
    let mut path = match folder.iter().count() - common {
        0 => PathBuf::from("."),
        levels => std::iter::repeat_n("..", levels).collect(),
    };
    path.extend(file.iter().skip(common));
    Ok(path)
}

/// Makes a path relative to the current directory, if it lies below it.
pub(crate) fn relative_to_cwd(path: &Path) -> &Path {
    let here = std::env::current_dir().ok();
    let below = here.and_then(|here| path.strip_prefix(here).ok());
    // The current directory itself would become an empty path.
    let below = below.filter(|below| !below.as_os_str().is_empty());
    below.unwrap_or(path)
}

/// After a kill or on a full disk, the file has its old content or the new one.
pub(crate) fn write_atomically(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let folder = path.with_file_name(".");
    let (mut file, temporary) = TemporaryPath::create_file(&folder, TemporaryName::HIDDEN, SHARED)?;
    file.write_all(content.as_ref())?;
    temporary.rename(path)
}

/// Replaces a file with what `write` produces, and keeps its permissions. The old file does not change,
/// so `write` may read it, and it may be a hard link to a user's file.
pub(crate) fn rewrite_file(
    path: &Path,
    write: impl FnOnce(&mut dyn io::Write) -> io::Result<()>,
) -> io::Result<()> {
    let folder = path.with_file_name(".");
    let (file, copy) = TemporaryPath::create_file(&folder, TemporaryName::HIDDEN, PRIVATE)?;
    let mut output = io::BufWriter::new(&file);
    write(&mut output)?;
    output.flush()?;
    file.set_permissions(path.metadata()?.permissions())?;
    copy.rename(path)
}

/// Frees the disk space of a range, which then reads as zeros. The file keeps its length.
pub(crate) fn punch_hole(file: &File, range: Range<u64>) -> io::Result<()> {
    use nix::fcntl::{FallocateFlags, fallocate};
    let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    let start = range.start.try_into().map_err(io::Error::other)?;
    let length = range.end.saturating_sub(range.start);
    let length = length.try_into().map_err(io::Error::other)?;
    Ok(fallocate(file, mode, start, length)?)
}
