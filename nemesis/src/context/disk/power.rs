//! The state that a power failure leaves: unsynced data and directory operations are lost, in whole
//! or in part.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rand::RngExt as _;

use super::directory_log::{RemovedContent, RemovedEntry};
use super::files::DiskContent;
use super::session::proc_fd_path;
use super::torn::DataLoss;
use super::tree::InodeTable;
use super::undo_names::undo_operations;
use super::unsynced::LostWrites;
use super::{Disk, Guarantees, PowerFailure, PowerLosses};
use crate::lock_mutex;
use crate::points::UnsyncedState;
use crate::rng::stream;

impl Disk {
    /// Drops the pages whose write-back has failed. Linux may do that at any time. Doing it between two
    /// processes lets a store that exits after a failed fsync recover from what its disk holds.
    pub(super) fn evict_failed_pages(&self) {
        match lock_mutex(&self.content).evict_failed(&self.served) {
            Ok(losses) => losses.iter().for_each(|loss| tracing::info!("{loss}")),
            Err(error) => tracing::warn!("cannot drop the pages of a failed fsync: {error}"),
        }
    }
}

impl DiskContent {
    /// Drops the pages whose write-back has failed, and describes the losses.
    fn evict_failed(&mut self, root: &Path) -> io::Result<Vec<String>> {
        let evicted = self
            .unsynced
            .evict_failed(|inode| open_named(root, &self.tree, inode))?;
        let describe = |(inode, pages)| {
            let path = self.tree.relative_path(inode).unwrap_or_default();
            format!(
                "{} lost the pages whose fsync had failed ({pages})",
                path.display()
            )
        };
        Ok(evicted.into_iter().map(describe).collect())
    }

    /// Restores every file to its last synced content, and keeps all names. Returns what each file
    /// lost, keyed by the file's path relative to `root`.
    pub(super) fn discard_unsynced(
        &mut self,
        root: &Path,
    ) -> io::Result<BTreeMap<PathBuf, LostWrites>> {
        self.names.clear();
        self.evict_failed(root)?;
        let tree = &self.tree;
        let lost = self.unsynced.lose(|inode| open_named(root, tree, inode))?;
        let with_path = |(inode, lost)| Some((tree.relative_path(inode)?, lost));
        Ok(lost.into_iter().filter_map(with_path).collect())
    }

    pub(super) fn unsynced_state(
        &self,
        root: &Path,
        guarantees: Guarantees,
    ) -> io::Result<UnsyncedState> {
        let mut state = if self.names.can_lose(guarantees) {
            UnsyncedState::Names
        } else {
            UnsyncedState::Nothing
        };
        for (inode, changes) in BTreeMap::from_iter(self.unsynced.logs()) {
            if let Some(file) = open_named(root, &self.tree, *inode)? {
                state = state.max(changes.state(file.metadata()?.len()));
            }
        }
        Ok(state)
    }

    /// Leaves one of the states that a file system can have after a power failure.
    pub(super) fn fail_power(
        &mut self,
        root: &Path,
        failure: PowerFailure,
    ) -> io::Result<PowerLosses> {
        let mut losses = PowerLosses {
            files: self.evict_failed(root)?,
            undone: Vec::new(),
        };
        // Files and names have separate streams, so that a replay draws the same kind of loss even
        // if other files are unsynced.
        let rng = &mut stream(failure.seed, &["data"]);
        let common_loss = match failure.outcome {
            Some(outcome) => Some(DataLoss::from_outcome(outcome, failure.has_zeros)),
            None => rng
                .random_bool(0.6)
                .then(|| DataLoss::draw(failure.has_zeros, rng)),
        };
        for (inode, changes) in self.unsynced.take_all() {
            let Some(file) = open_named(root, &self.tree, inode)? else {
                continue;
            };
            let loss = common_loss.unwrap_or_else(|| DataLoss::draw(failure.has_zeros, rng));
            let path = self.tree.relative_path(inode).unwrap_or_default();
            if let Some(text) = changes.apply_loss(&file, loss, rng)? {
                losses.files.push(format!("{} {text}", path.display()));
            }
        }
        let lost = (self.names).draw_lost(
            failure.guarantees,
            failure.outcome,
            &mut stream(failure.seed, &["names"]),
        );
        for operation in &lost {
            if let Some(RemovedEntry {
                content: RemovedContent::File(file),
                unsynced: Some(changes),
                ..
            }) = &operation.removed
            {
                let loss = common_loss.unwrap_or_else(|| DataLoss::draw(failure.has_zeros, rng));
                let damage = changes.apply_loss(&open_writable(&proc_fd_path(file))?, loss, rng)?;
                losses.files.extend(
                    damage.map(|text| format!("the file that {} removed {text}", operation.text)),
                );
            }
        }
        if !lost.is_empty() {
            let undone = undo_operations(&lost, root, &self.tree);
            // The next process has a new mount, and looks up every name again.
            self.tree.forget_names();
            undone?;
        }
        losses.undone = lost.into_iter().map(|operation| operation.text).collect();
        Ok(losses)
    }
}

/// Opens a file for writing. Returns `None` if it has no name any more.
fn open_named(root: &Path, tree: &InodeTable, inode: u64) -> io::Result<Option<File>> {
    let Some(path) = tree.relative_path(inode) else {
        return Ok(None);
    };
    match open_writable(&root.join(path)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
        // The path may now name another file, which must not be overwritten.
        Ok(file) => Ok(tree
            .matches_identity(inode, &file.metadata()?)
            .then_some(file)),
    }
}

/// Opens a file for writing, even if its mode forbids that.
fn open_writable(path: &Path) -> io::Result<File> {
    let open = || OpenOptions::new().write(true).open(path);
    match open() {
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
            let mode = path.metadata()?.permissions().mode();
            let set = |mode| std::fs::set_permissions(path, PermissionsExt::from_mode(mode));
            set(mode | 0o200)?;
            let opened = open();
            set(mode)?;
            opened
        }
        opened => opened,
    }
}

#[cfg(test)]
#[path = "power_tests.rs"]
mod tests;
