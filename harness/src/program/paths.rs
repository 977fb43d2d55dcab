//! Paths that stay valid when a directory tree is moved, and files that are never half written.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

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
    let mut file = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(path.with_file_name("."))?;
    file.write_all(content.as_ref())?;
    Ok(file.persist(path).map(drop)?)
}

/// Replaces a file with what `write` produces, and keeps its permissions. The old file does not change,
/// so `write` may read it, and it may be a hard link to a user's file.
pub(crate) fn rewrite_file(
    path: &Path,
    write: impl FnOnce(&mut dyn io::Write) -> io::Result<()>,
) -> io::Result<()> {
    let copy = tempfile::NamedTempFile::new_in(path.with_file_name("."))?;
    let mut output = io::BufWriter::new(copy.as_file());
    write(&mut output)?;
    output.flush()?;
    drop(output);
    copy.as_file()
        .set_permissions(path.metadata()?.permissions())?;
    Ok(copy.persist(path).map(drop)?)
}

/// Frees the disk space of a range, which then reads as zeros. The file keeps its length.
pub(crate) fn punch_hole(file: &File, range: Range<u64>) -> io::Result<()> {
    use nix::fcntl::{FallocateFlags, fallocate};
    let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    let start = range.start.try_into().map_err(io::Error::other)?;
    let length = range.end.saturating_sub(range.start);
    Ok(fallocate(
        file,
        mode,
        start,
        length.try_into().map_err(io::Error::other)?,
    )?)
}
