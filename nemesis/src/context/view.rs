//! A node's private view of the user's project: an overlay that keeps the node's changes in its data directory.
//!
//! Seen from the controller, the data directory holds only what the node has written, so the faults that
//! damage files need not know of views. The disk layer instead serves the files as the node sees them.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use walkdir::os::unix::FileTypeExt as _;
use walkdir::{FileType, WalkDir};

/// The directory, in a node's data directory, with its changes of the project.
pub const PROJECT_CHANGES: &str = "project";
/// The directory, in a node's data directory, that it sees as `/tmp`.
pub const PRIVATE_TMP: &str = "tmp";

/// A view, which lasts for the whole run.
#[derive(Debug)]
pub struct ProjectView {
    project: PathBuf,
    data: PathBuf,
    /// The data directory in the mount namespace in which the overlay covers [`PROJECT_CHANGES`].
    merged: File,
    is_partly_emptied: AtomicBool,
}

impl ProjectView {
    /// `merged` is the directory `data`, opened where the overlay is mounted.
    pub const fn new(project: PathBuf, data: PathBuf, merged: File) -> Self {
        Self {
            project,
            data,
            merged,
            is_partly_emptied: AtomicBool::new(false),
        }
    }

    /// The user's directory.
    pub fn project(&self) -> &Path {
        &self.project
    }

    /// Where the controller finds a file that the node has written at `path`.
    pub fn stored_path(&self, path: &Path) -> PathBuf {
        if path.starts_with(&self.data) {
            return path.to_owned();
        }
        match (path.strip_prefix(&self.project), path.strip_prefix("/tmp")) {
            (Ok(rest), _) => self.data.join(PROJECT_CHANGES).join(rest),
            (_, Ok(rest)) => self.data.join(PRIVATE_TMP).join(rest),
            _ => path.to_owned(),
        }
    }

    /// The data directory, with the whole project in place of the changes.
    pub(crate) fn merged_root(&self) -> PathBuf {
        format!("/proc/self/fd/{}/.", self.merged.as_raw_fd()).into()
    }

    /// The node's changes, relative to the project, with the content of a directory before the directory.
    fn list_changes(&self) -> io::Result<Vec<(PathBuf, FileType)>> {
        let root = self.data.join(PROJECT_CHANGES);
        let mut changes = Vec::new();
        let entries = WalkDir::new(&root).min_depth(1).contents_first(true);
        for entry in entries.sort_by_file_name() {
            let entry = match entry.map_err(io::Error::from) {
                // The node may be running.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entry => entry?,
            };
            let path = entry.path().strip_prefix(&root).unwrap_or(entry.path());
            changes.push((path.to_owned(), entry.file_type()));
        }
        Ok(changes)
    }

    /// The files of the project that the node has opened for writing, replaced or removed. Usually an
    /// earlier cluster has left them.
    ///
    /// # Errors
    /// The node's files cannot be listed.
    pub fn list_old_data(&self) -> io::Result<Vec<PathBuf>> {
        let changes = self.list_changes()?.into_iter().map(|change| change.0);
        Ok(changes
            .filter(|path| has_data(&self.project.join(path)))
            .collect())
    }

    /// Removes all files that the node has written. Old data that it has changed stays hidden from then on.
    /// The node must not be running.
    ///
    /// # Errors
    /// A file cannot be removed, or the node might find more old data. Then nothing is removed.
    pub fn empty(&self) -> Result<(), String> {
        let describe = |error: io::Error| format!("cannot empty {}: {error}", self.data.display());
        let merged = self.merged_root().join(PROJECT_CHANGES);
        if let Some(directory) = self.find_mixed_directory(&merged).map_err(describe)? {
            return Err(format!(
                "the node cannot be emptied, since {} holds old data and other files; delete the old data",
                self.project.join(directory).display()
            ));
        }
        let has_old_files = self
            .list_old_data()
            .map_err(describe)?
            .iter()
            .any(|path| path.iter().count() == 1);
        self.is_partly_emptied
            .fetch_or(has_old_files, Ordering::Relaxed);
        self.remove_written_files(&merged).map_err(describe)
    }

    /// Whether emptying has hidden old files at the top of the project. The node may then have found only
    /// the rest of an old state, or missed a configuration that it rewrites.
    pub fn is_partly_emptied(&self) -> bool {
        self.is_partly_emptied.load(Ordering::Relaxed)
    }

    /// A directory of the project with old data, and with files that the node has left as they are. Nothing
    /// tells whether these are its snapshots or its configuration.
    fn find_mixed_directory(&self, merged: &Path) -> io::Result<Option<PathBuf>> {
        let changes = self.data.join(PROJECT_CHANGES);
        let old_data = self.list_old_data()?;
        let tops = old_data.iter().filter_map(|path| path.iter().next());
        let mut tops = Vec::from_iter(tops.filter(|top| merged.join(top).is_dir()));
        tops.dedup();
        for top in tops {
            for entry in WalkDir::new(merged.join(top)) {
                let entry = entry?;
                let path = entry.path().strip_prefix(merged).unwrap_or(entry.path());
                if has_data(entry.path()) && !changes.join(path).exists() {
                    return Ok(Some(top.into()));
                }
            }
        }
        Ok(None)
    }

    fn remove_written_files(&self, merged: &Path) -> io::Result<()> {
        for (path, kind) in self.list_changes()? {
            // The overlay marks a removed file by a character device.
            if !kind.is_dir() && !kind.is_char_device() {
                fs::remove_file(merged.join(path))?;
            } else if kind.is_dir() && !self.project.join(&path).is_dir() {
                fs::remove_dir(merged.join(path))?;
            }
        }
        for entry in fs::read_dir(&self.data)? {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                fs::remove_file(entry.path())?;
            } else if entry.file_name() != PROJECT_CHANGES {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }
}

fn has_data(path: &Path) -> bool {
    path.symlink_metadata()
        .is_ok_and(|file| file.is_file() && file.len() > 0)
}
