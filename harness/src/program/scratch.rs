//! Temporary directories outside of runs.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::Uid;

use super::temporary::{TemporaryName, TemporaryPath};

const PREFIX: &str = "tribunal-";
/// This file in each directory is locked while the directory is in use.
const LOCK: &str = "in-use";
const FILES: &str = "files";

/// A private directory that is removed on drop. If even the sweeper is killed first, the next process that
/// creates a scratch directory removes it, since the input of an emulated machine can contain secrets.
#[derive(Debug)]
pub(crate) struct ScratchDirectory {
    folder: TemporaryPath,
    path: PathBuf,
    _lock: File,
}

impl ScratchDirectory {
    pub(crate) fn new(purpose: &str) -> io::Result<Self> {
        Self::new_in(&std::env::temp_dir(), purpose)
    }

    fn new_in(parent: &Path, purpose: &str) -> io::Result<Self> {
        remove_abandoned(parent);
        loop {
            let prefix = format!("{PREFIX}{purpose}-");
            let folder =
                TemporaryPath::create_directory(parent, TemporaryName::starting_with(&prefix))?;
            let lock = File::create(folder.join(LOCK))?;
            lock.lock()?;
            let path = folder.join(FILES);
            // Another process may have removed the directory before it was locked.
            match fs::create_dir(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                created => {
                    return created.map(|()| Self {
                        folder,
                        path,
                        _lock: lock,
                    });
                }
            }
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the directory, and excludes it from later clean-ups.
    pub(crate) fn persist(self) {
        let _ignored = fs::remove_file(self.folder.join(LOCK));
        let _path = self.folder.keep();
    }
}

/// Removes the scratch directories that killed Tribunal processes of this user left behind.
fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_scratch = entry.file_name().to_string_lossy().starts_with(PREFIX);
        let owner = entry.metadata().map(|metadata| metadata.uid());
        if is_scratch
            && has_only_own_entries(&entry.path())
            && owner.is_ok_and(|owner| owner == Uid::effective().as_raw())
            && let Ok(lock) = File::open(entry.path().join(LOCK))
            && lock.try_lock().is_ok()
        {
            let _ignored = fs::remove_dir_all(entry.path());
        }
    }
}

/// Whether a directory contains only the entries that a scratch directory has. This check keeps a
/// user's directory with a similar name from being removed.
fn has_only_own_entries(folder: &Path) -> bool {
    let is_own = |entry: fs::DirEntry| entry.file_name() == LOCK || entry.file_name() == FILES;
    fs::read_dir(folder).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_directories_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let begin = || ScratchDirectory::new_in(parent.path(), "test").unwrap();
        let abandon = |name: &str| {
            let folder = parent.path().join(name);
            fs::create_dir(&folder).unwrap();
            fs::write(folder.join(LOCK), "").unwrap();
            folder
        };
        let (used, kept) = (begin(), begin());
        let logs = kept.path().to_owned();
        kept.persist();
        let (killed, other) = (abandon("tribunal-test-1"), abandon("other"));
        let notes = abandon("tribunal-mine").join("notes");
        fs::write(&notes, "").unwrap();
        let last = begin();
        assert!(!killed.exists() && notes.exists());
        assert!(
            [&other, &logs, used.path(), last.path()]
                .iter()
                .all(|it| it.exists())
        );
        drop((used, last));
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 3);
    }
}
