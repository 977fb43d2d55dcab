//! The cache directory of the user, for kernels, images and snapshots.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use nix::errno::Errno;
use nix::unistd::{Whence, lseek};
use sha2::{Digest as _, Sha256};
use tribunal_targets::files::cache_directory;

use super::temporary::{TemporaryName, TemporaryPath};

/// The prefix of entries that are not complete yet.
const INCOMPLETE_PREFIX: &str = "new-";
/// The hint in errors about an unwritable cache.
const ADVICE: &str = "free some space, or set TRIBUNAL_CACHE to another directory";

/// Returns the path of a subdirectory of the cache, and creates it if it is missing.
pub(crate) fn ensure_directory(name: &str) -> anyhow::Result<PathBuf> {
    let cache = cache_directory()
        .context("there is no home directory: set TRIBUNAL_CACHE to a cache directory")?;
    let directory = std::path::absolute(cache)?.join(name);
    fs::create_dir_all(&directory)
        .with_context(|| format!("cannot create {}: {ADVICE}", directory.display()))?;
    Ok(directory)
}

/// A cache entry under construction. Only one process at a time can build an entry of one name.
#[derive(Debug)]
pub(crate) struct CacheAddition {
    /// The temporary directory of the entry. It is removed on drop, unless the entry is committed. It is
    /// private, because the memory of a machine snapshot contains the plan's secrets.
    new: TemporaryPath,
    _lock: FileLock,
}

/// Exclusive access to a name in the cache. Dropping it removes the lock file.
#[derive(Debug)]
struct FileLock {
    path: PathBuf,
    _file: File,
}

impl FileLock {
    fn acquire(path: PathBuf) -> io::Result<Self> {
        loop {
            let file = File::create(&path)?;
            file.lock()?;
            // The previous owner may have removed the lock file, and another process may have
            // created a new one. So check that the locked file is still the one at this path.
            let inode = file.metadata()?.ino();
            if fs::metadata(&path).is_ok_and(|current| current.ino() == inode) {
                return Ok(Self { path, _file: file });
            }
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        let _ignored = fs::remove_file(&self.path);
    }
}

impl CacheAddition {
    /// Creates an empty temporary entry, after waiting for the lock on its name. Also removes
    /// incomplete entries that killed processes left.
    pub(crate) fn create(directory: &Path, name: &str) -> anyhow::Result<Self> {
        let lock_path = |name: &str| directory.join(format!("{name}.lock"));
        let begin = || -> io::Result<Self> {
            let lock = FileLock::acquire(lock_path(name))?;
            for entry in fs::read_dir(directory)?.flatten() {
                let file_name = entry.file_name().to_string_lossy().into_owned();
                let Some(file_name) = file_name.strip_prefix(INCOMPLETE_PREFIX) else {
                    continue;
                };
                // The cache directory may also contain the user's own files, so remove only entries
                // whose names match our pattern and that have a lock file.
                let parts = file_name.rsplit_once('.');
                let Some((other, _)) = parts.filter(|(other, random)| {
                    random.len() == TemporaryName::RANDOM_LENGTH && lock_path(other).exists()
                }) else {
                    continue;
                };
                let is_in_progress =
                    File::open(lock_path(other)).is_ok_and(|file| file.try_lock().is_err());
                if other == name || !is_in_progress {
                    fs::remove_dir_all(entry.path())?;
                }
            }
            let prefix = format!("{INCOMPLETE_PREFIX}{name}.");
            let new =
                TemporaryPath::create_directory(directory, TemporaryName::starting_with(&prefix))?;
            Ok(Self { new, _lock: lock })
        };
        begin().with_context(|| format!("cannot write to {}: {ADVICE}", directory.display()))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.new
    }

    /// Fails unless the disk has this many bytes free.
    pub(crate) fn require_space(&self, bytes: u64) -> anyhow::Result<()> {
        let disk = nix::sys::statvfs::statvfs(self.path())?;
        let free = disk.blocks_available() * disk.fragment_size();
        let (free, bytes, path) = (free >> 20, bytes >> 20, self.path().display());
        ensure!(
            free >= bytes,
            "{path} needs {bytes} MiB, but only {free} MiB are free: {ADVICE}"
        );
        Ok(())
    }

    /// Moves the entry to its final place.
    pub(crate) fn commit(self, directory: &Path) -> anyhow::Result<()> {
        fs::rename(self.path(), directory)
            .with_context(|| format!("cannot create {}: {ADVICE}", directory.display()))
    }
}

/// Copies only the data of a sparse file, so that its holes stay holes.
pub(crate) fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    let (mut from, mut to) = (File::open(from)?, File::create(to)?);
    let length = from.metadata()?.len();
    to.set_len(length)?;
    let mut end = 0;
    loop {
        let start = match lseek(&from, end, Whence::SeekData) {
            // The rest of the file is a hole, so there is no more data to copy.
            Err(Errno::ENXIO) => return Ok(()),
            start => start?,
        };
        end = lseek(&from, start, Whence::SeekHole)?;
        from.seek(SeekFrom::Start(start as u64))?;
        to.seek(SeekFrom::Start(start as u64))?;
        io::copy(&mut (&mut from).take((end - start) as u64), &mut to)?;
    }
}

/// The first half of the SHA-256, in hexadecimal, which is enough to distinguish contents.
pub(crate) fn hash_bytes(text: &[u8]) -> String {
    truncated_hex(&Sha256::digest(text))
}

pub(crate) fn hash_file(path: &Path) -> io::Result<String> {
    let (mut file, mut digest) = (File::open(path)?, Sha256::new());
    let mut chunk = vec![0; 1 << 16];
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(truncated_hex(&digest.finalize())),
            read => digest.update(&chunk[..read]),
        }
    }
}

fn truncated_hex(bytes: &[u8]) -> String {
    bytes[..16]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn only_incomplete_entries_of_killed_processes_are_removed() {
        let cache = tempfile::tempdir().unwrap();
        let names = ["new-killed.a1B2c3", "new-images", "new-images.backup"];
        for name in names {
            fs::create_dir(cache.path().join(name)).unwrap();
        }
        fs::write(cache.path().join("killed.lock"), "").unwrap();
        CacheAddition::create(cache.path(), "name").unwrap();
        assert_eq!(
            names.map(|name| cache.path().join(name).exists()),
            [false, true, true]
        );
    }

    #[test]
    fn additions_exclude_each_other_and_leave_no_lock() {
        let folder = tempfile::tempdir().unwrap();
        let (active, created) = (AtomicUsize::new(0), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..50 {
                        let addition = CacheAddition::create(folder.path(), "name").unwrap();
                        assert_eq!(active.fetch_add(1, Ordering::SeqCst), 0);
                        assert!(addition.path().exists());
                        created.fetch_add(1, Ordering::SeqCst);
                        active.fetch_sub(1, Ordering::SeqCst);
                    }
                });
            }
        });
        assert_eq!(created.into_inner(), 200);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
