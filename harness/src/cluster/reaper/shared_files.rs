//! Removes the POSIX shared memory that the descendants of a reaper leave in `/dev/shm`.
//!
//! The kernel does not record who created a file. It counts as ours if, just after its creation, a
//! descendant has mapped it for writing, and no other process has mapped or opened it.

use std::collections::BTreeMap;
use std::os::unix::fs::{DirEntryExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use crate::cluster::procfs::{self, ProcessSnapshot};

/// For how many samples a new file may wait to be mapped.
const SAMPLES_MAX: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    /// With the number of samples so far.
    Unknown(u8),
    Descendant,
    Other,
}

/// The owner of each file, by its path and inode. Dropping this removes those that are ours.
#[derive(Debug)]
pub(super) struct OwnedFiles(BTreeMap<(PathBuf, u64), Owner>);

impl OwnedFiles {
    pub(super) fn new() -> Self {
        Self(list_files().map(|file| (file, Owner::Other)).collect())
    }

    pub(super) fn claim_new(&mut self) {
        let descendants =
            std::cell::LazyCell::new(|| ProcessSnapshot::capture().descendants(std::process::id()));
        let decide = |path: &Path, samples: u8| {
            if !descendants
                .iter()
                .any(|pid| has_mapped(*pid, path, " rw-s "))
            {
                return if samples < SAMPLES_MAX {
                    Owner::Unknown(samples + 1)
                } else {
                    Owner::Other
                };
            }
            let is_shared = list_users(path).any(|pid| {
                !procfs::descends_from(pid, std::process::id()) && procfs::is_alive(pid)
            });
            if is_shared {
                Owner::Other
            } else {
                Owner::Descendant
            }
        };
        let files = list_files().map(|file| {
            let owner = match self.0.get(&file).copied().unwrap_or(Owner::Unknown(0)) {
                Owner::Unknown(samples) => decide(&file.0, samples),
                known => known,
            };
            (file, owner)
        });
        self.0 = files.collect();
    }

    pub(super) fn has_any(&self) -> bool {
        self.0.values().any(|it| *it == Owner::Descendant)
    }
}

impl Drop for OwnedFiles {
    fn drop(&mut self) {
        for ((path, inode), _) in self.0.iter().filter(|(_, it)| **it == Owner::Descendant) {
            if path.symlink_metadata().is_ok_and(|it| it.ino() == *inode)
                && list_users(path).next().is_none()
            {
                let _may_be_gone = std::fs::remove_file(path);
            }
        }
    }
}

fn list_files() -> impl Iterator<Item = (PathBuf, u64)> {
    let entries = std::fs::read_dir("/dev/shm")
        .into_iter()
        .flatten()
        .flatten();
    entries.map(|it| (it.path(), it.ino()))
}

fn has_mapped(pid: u32, path: &Path, permissions: &str) -> bool {
    let maps = std::fs::read(format!("/proc/{pid}/maps")).unwrap_or_default();
    let name = format!(" {}", path.display());
    String::from_utf8_lossy(&maps)
        .lines()
        .any(|line| line.ends_with(&name) && line.contains(permissions))
}

fn list_users(path: &Path) -> impl Iterator<Item = u32> {
    procfs::numeric_entries("/proc").filter(move |pid| {
        let mut descriptors = std::fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten()
            .flatten();
        has_mapped(*pid, path, "")
            || descriptors.any(|it| it.path().read_link().is_ok_and(|it| it == path))
    })
}
