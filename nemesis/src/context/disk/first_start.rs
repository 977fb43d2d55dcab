//! Tells what a program creates at its first start from what a setup script prepares for it.
//!
//! Setup scripts rarely sync, and a real machine writes their files back long before its first power
//! failure. A store that creates its own files must sync them. A process counts as setup if it is a
//! shell, or if it has exited, or has become or launched another program, by the time the node is ready.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use procfs_core::FromRead as _;
use procfs_core::process::Stat;

use super::Disk;
use crate::lock_mutex;

const SHELLS: [&str; 7] = ["sh", "ash", "bash", "busybox", "dash", "ksh", "zsh"];

/// What a process runs. A fork keeps both fields, and an exec changes at least one.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Program {
    path: PathBuf,
    stack_address: u64,
}

impl Program {
    fn of(pid: u32) -> Option<Self> {
        Some(Self {
            path: std::fs::read_link(format!("/proc/{pid}/exe")).ok()?,
            stack_address: Stat::from_file(format!("/proc/{pid}/stat"))
                .ok()?
                .startstack,
        })
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Writer {
    pid: u32,
    program: Option<Program>,
}

impl Writer {
    fn of(pid: u32) -> Self {
        Self {
            pid,
            program: Program::of(pid),
        }
    }

    fn is_setup(&self) -> bool {
        let Some(program) = self
            .program
            .as_ref()
            .filter(|_| *self == Self::of(self.pid))
        else {
            return true;
        };
        let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.pid))
            .unwrap_or_default();
        let mut children = children
            .split_whitespace()
            .filter_map(|pid| Program::of(pid.parse().ok()?));
        SHELLS.iter().any(|shell| program.path.ends_with(shell))
            || children.any(|child| child != *program)
    }
}

#[derive(Debug, Default)]
pub(super) struct FirstStart {
    /// Whether the directory was empty when it was first mounted.
    was_empty: Option<bool>,
    /// The inodes that each process has changed.
    writers: HashMap<Writer, HashSet<u64>>,
    /// The files that the program wrote, with their versions when it was first ready.
    files: BTreeMap<PathBuf, (u64, SystemTime)>,
    is_over: bool,
    /// Whether all files count as synced, until a call succeeds.
    is_durable: bool,
    is_repeatable: bool,
}

impl Disk {
    pub(super) fn note_mount(&self) {
        let is_empty = || {
            self.root()
                .read_dir()
                .is_ok_and(|mut entries| entries.next().is_none())
        };
        lock_mutex(&self.first_start)
            .was_empty
            .get_or_insert_with(is_empty);
    }

    /// Notes that a process changes a file or a directory, unless the first start is over.
    pub(super) fn note_writer(
        &self,
        process: impl FnOnce() -> u32,
        inodes: impl Iterator<Item = u64>,
    ) {
        let mut first_start = lock_mutex(&self.first_start);
        if !first_start.is_over {
            first_start
                .writers
                .entry(Writer::of(process()))
                .or_default()
                .extend(inodes);
        }
    }

    /// Marks the work of setup scripts as synced. Call it when the node is first ready.
    pub fn end_first_start(&self) {
        let mut first_start = lock_mutex(&self.first_start);
        let (setup, own): (Vec<_>, Vec<_>) = first_start
            .writers
            .drain()
            .partition(|(writer, _)| writer.is_setup());
        first_start.is_over = true;
        first_start.is_repeatable =
            setup.is_empty() && !own.is_empty() && first_start.was_empty == Some(true);
        let inodes = own.iter().flat_map(|(_, inodes)| inodes);
        first_start.files = self.list_versions(inodes.copied());
        if setup.is_empty() {
            return;
        }
        let mut content = lock_mutex(&self.content);
        content.names.clear();
        for inode in content.unsynced.changed_inodes() {
            let has_changed = |(_, inodes): &(Writer, HashSet<u64>)| inodes.contains(&inode);
            if setup.iter().any(has_changed) || !own.iter().any(has_changed) {
                content.unsynced.synced(inode);
            }
        }
    }

    /// As [`Self::end_first_start`], but marks all files as synced. No fault repeats such a start.
    pub fn end_durable_first_start(&self) {
        self.settle();
        let mut first_start = lock_mutex(&self.first_start);
        (first_start.is_over, first_start.is_durable) = (true, true);
    }

    /// Must precede a loss of power. A node may listen before it has written its files.
    pub(super) fn protect_durable_setup(&self) {
        if lock_mutex(&self.first_start).is_durable {
            self.settle();
        }
    }

    /// Counts the unsynced files as those of the first start. A node may listen before it writes them.
    pub fn note_first_success(&self) {
        let inodes = lock_mutex(&self.content).unsynced.changed_inodes();
        let files = self.list_versions(inodes);
        let mut first_start = lock_mutex(&self.first_start);
        first_start.is_durable = false;
        for (path, version) in files {
            first_start.files.entry(path).or_insert(version);
        }
    }

    fn list_versions(
        &self,
        inodes: impl IntoIterator<Item = u64>,
    ) -> BTreeMap<PathBuf, (u64, SystemTime)> {
        let describe = |inode| {
            let path = lock_mutex(&self.content).tree.relative_path(inode)?;
            self.file_version(&path).map(|version| (path, version))
        };
        inodes.into_iter().filter_map(describe).collect()
    }

    /// The files that the program wrote at its first start, and has not changed since.
    pub(crate) fn first_start_files(&self) -> Vec<String> {
        let mut files = lock_mutex(&self.first_start).files.clone();
        files.retain(|path, version| self.file_version(path) == Some(*version));
        files.keys().map(|it| it.display().to_string()).collect()
    }

    /// The length and modification time of a regular file.
    fn file_version(&self, path: &Path) -> Option<(u64, SystemTime)> {
        let file = self.root().join(path).symlink_metadata().ok()?;
        file.is_file()
            .then_some((file.len(), file.modified().ok()?))
    }

    /// Whether the node's program has created all of its files, and so can start again without them.
    pub(crate) fn is_first_start_repeatable(&self) -> bool {
        lock_mutex(&self.first_start).is_repeatable
    }
}
