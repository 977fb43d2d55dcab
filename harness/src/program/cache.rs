//! The cache directory of the user, for kernels, images and snapshots.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use nix::errno::Errno;
use nix::unistd::{Whence, lseek};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

/// The prefix of entries that are not complete yet.
const NEW: &str = "new-";
/// The number of random characters at the end of their names.
const RANDOM_LENGTH: usize = 6;
/// Advice if the cache cannot be written.
const ADVICE: &str = "free some space, or name another cache with TRIBUNAL_CACHE";

/// A directory in the cache, which is created if it is missing.
pub(crate) fn directory(name: &str) -> anyhow::Result<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let cache = set("TRIBUNAL_CACHE").map(PathBuf::from).or_else(|| {
        let home = || Some(PathBuf::from(set("HOME")?).join(".cache"));
        Some(
            set("XDG_CACHE_HOME")
                .map_or_else(home, |cache| Some(cache.into()))?
                .join("tribunal"),
        )
    });
    let cache = cache.context("there is no home directory: name a cache with TRIBUNAL_CACHE")?;
    let directory = std::path::absolute(cache)?.join(name);
    fs::create_dir_all(&directory)
        .with_context(|| format!("cannot make {}: {ADVICE}", directory.display()))?;
    Ok(directory)
}

/// A new entry of the cache, which one process at a time can create.
#[derive(Debug)]
pub(crate) struct CacheAddition {
    /// Removed unless it is kept.
    new: TempDir,
    _lock: FileLock,
}

/// Exclusive access to a name in the cache. The file is removed with this value.
#[derive(Debug)]
struct FileLock {
    path: PathBuf,
    _file: File,
}

impl FileLock {
    fn wait_for(path: PathBuf) -> io::Result<Self> {
        loop {
            let file = File::create(&path)?;
            file.lock()?;
            // The previous owner may have removed the file, and another one created it again.
            let number = file.metadata()?.ino();
            if fs::metadata(&path).is_ok_and(|now| now.ino() == number) {
                return Ok(Self { path, _file: file });
            }
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        let _gone = fs::remove_file(&self.path);
    }
}

impl CacheAddition {
    /// Waits until nobody else creates this entry. Removes incomplete ones of killed processes.
    pub(crate) fn begin(directory: &Path, name: &str) -> anyhow::Result<Self> {
        let lock_of = |name: &str| directory.join(format!("{name}.lock"));
        let begin = || -> io::Result<Self> {
            let lock = FileLock::wait_for(lock_of(name))?;
            for entry in fs::read_dir(directory)?.flatten() {
                let begun = entry.file_name().to_string_lossy().into_owned();
                let Some(begun) = begun.strip_prefix(NEW) else {
                    continue;
                };
                // The cache may be a directory in which the user has files, too.
                let parts = begun.rsplit_once('.');
                let Some((other, _)) = parts.filter(|(other, random)| {
                    random.len() == RANDOM_LENGTH && lock_of(other).exists()
                }) else {
                    continue;
                };
                let is_made = File::open(lock_of(other)).is_ok_and(|its| its.try_lock().is_err());
                if other == name || !is_made {
                    fs::remove_dir_all(entry.path())?;
                }
            }
            let prefix = format!("{NEW}{name}.");
            let new = tempfile::Builder::new()
                .prefix(&prefix)
                .rand_bytes(RANDOM_LENGTH)
                // The memory of a snapshot has the secrets of its plan.
                .permissions(fs::Permissions::from_mode(0o700))
                .tempdir_in(directory)?;
            Ok(Self { new, _lock: lock })
        };
        begin().with_context(|| format!("cannot write to {}: {ADVICE}", directory.display()))
    }

    pub(crate) fn path(&self) -> &Path {
        self.new.path()
    }

    /// Checks the free disk space.
    pub(crate) fn needs(&self, bytes: u64) -> anyhow::Result<()> {
        let disk = nix::sys::statvfs::statvfs(self.path())?;
        let free = disk.blocks_available() * disk.fragment_size();
        let (free, bytes, path) = (free >> 20, bytes >> 20, self.path().display());
        ensure!(
            free >= bytes,
            "{path} needs {bytes} MiB, and {free} are free: {ADVICE}"
        );
        Ok(())
    }

    /// Moves the entry to its final place.
    pub(crate) fn keep(self, directory: &Path) -> anyhow::Result<()> {
        fs::rename(self.path(), directory)
            .with_context(|| format!("cannot make {}: {ADVICE}", directory.display()))
    }
}

/// Copies only the data of a sparse file, so that its holes stay holes.
pub(crate) fn copy_filled(from: &Path, to: &Path) -> io::Result<()> {
    let (mut from, mut to) = (File::open(from)?, File::create(to)?);
    let length = from.metadata()?.len();
    to.set_len(length)?;
    let mut end = 0;
    loop {
        let start = match lseek(&from, end, Whence::SeekData) {
            // Only a hole is left.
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
pub(crate) fn hash(text: &[u8]) -> String {
    hex(&Sha256::digest(text))
}

pub(crate) fn hash_file(path: &Path) -> io::Result<String> {
    let (mut file, mut digest) = (File::open(path)?, Sha256::new());
    let mut chunk = vec![0; 1 << 16];
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(hex(&digest.finalize())),
            read => digest.update(&chunk[..read]),
        }
    }
}

fn hex(bytes: &[u8]) -> String {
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
        CacheAddition::begin(cache.path(), "name").unwrap();
        assert_eq!(
            names.map(|name| cache.path().join(name).exists()),
            [false, true, true]
        );
    }

    #[test]
    fn one_at_a_time_makes_an_addition_and_no_lock_is_left() {
        let folder = tempfile::tempdir().unwrap();
        let (now, made) = (AtomicUsize::new(0), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..50 {
                        let addition = CacheAddition::begin(folder.path(), "name").unwrap();
                        assert_eq!(now.fetch_add(1, Ordering::SeqCst), 0);
                        assert!(addition.path().exists());
                        made.fetch_add(1, Ordering::SeqCst);
                        now.fetch_sub(1, Ordering::SeqCst);
                    }
                });
            }
        });
        assert_eq!(made.into_inner(), 200);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
