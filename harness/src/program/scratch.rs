//! Temporary directories outside of runs.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use nix::unistd::Uid;
use tempfile::TempDir;

const PREFIX: &str = "tribunal-";
/// This file in each directory is locked while the directory is in use.
const LOCK: &str = "in-use";
const FILES: &str = "files";

/// A directory that is removed when this is dropped. If the process is killed before, the next
/// process that makes such a directory removes it.
#[derive(Debug)]
pub(crate) struct ScratchDirectory {
    folder: TempDir,
    path: PathBuf,
    _lock: File,
}

impl ScratchDirectory {
    pub(crate) fn new(purpose: &str) -> io::Result<Self> {
        Self::new_in(&std::env::temp_dir(), purpose)
    }

    fn new_in(place: &Path, purpose: &str) -> io::Result<Self> {
        sweep(place);
        loop {
            let prefix = format!("{PREFIX}{purpose}-");
            // The work of an emulated machine may have secrets.
            let private = fs::Permissions::from_mode(0o700);
            let mut builder = tempfile::Builder::new();
            let folder = builder
                .prefix(&prefix)
                .permissions(private)
                .tempdir_in(place)?;
            let lock = File::create(folder.path().join(LOCK))?;
            lock.lock()?;
            let path = folder.path().join(FILES);
            // Another process may have removed the directory before it was locked.
            match fs::create_dir(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                made => {
                    return made.map(|()| Self {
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

    /// Leaves the directory to the user.
    pub(crate) fn keep(self) {
        let _kept = fs::remove_file(self.folder.path().join(LOCK));
        let _path = self.folder.keep();
    }
}

/// Removes the directories of killed processes of this user.
fn sweep(place: &Path) {
    for entry in fs::read_dir(place).into_iter().flatten().flatten() {
        let is_scratch = entry.file_name().to_string_lossy().starts_with(PREFIX);
        let owner = entry.metadata().map(|it| it.uid());
        if is_scratch
            && has_only_own_entries(&entry.path())
            && owner.is_ok_and(|owner| owner == Uid::effective().as_raw())
            && let Ok(lock) = File::open(entry.path().join(LOCK))
            && lock.try_lock().is_ok()
        {
            let _gone = fs::remove_dir_all(entry.path());
        }
    }
}

/// A directory of the user may have a similar name.
fn has_only_own_entries(folder: &Path) -> bool {
    let is_own = |entry: fs::DirEntry| entry.file_name() == LOCK || entry.file_name() == FILES;
    fs::read_dir(folder).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_killed_process_left_is_removed_and_nothing_else() {
        let place = tempfile::tempdir().unwrap();
        let begin = || ScratchDirectory::new_in(place.path(), "test").unwrap();
        let left = |name: &str| {
            let folder = place.path().join(name);
            fs::create_dir(&folder).unwrap();
            fs::write(folder.join(LOCK), "").unwrap();
            folder
        };
        let (used, kept) = (begin(), begin());
        let logs = kept.path().to_owned();
        kept.keep();
        let (killed, other) = (left("tribunal-test-1"), left("other"));
        let notes = left("tribunal-mine").join("notes");
        fs::write(&notes, "").unwrap();
        let last = begin();
        assert!(!killed.exists() && notes.exists());
        assert!(
            [&other, &logs, used.path(), last.path()]
                .iter()
                .all(|it| it.exists())
        );
        drop((used, last));
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 3);
    }
}
