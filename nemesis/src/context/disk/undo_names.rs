//! Undoes directory operations on the real files.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, RenameFlags, XattrFlags, getxattr, linkat, listxattr, renameat_with, setxattr,
};
use tribunal_targets::files::copy_attributes;

use super::directory_log::{DirectoryOperation, RemovedContent, RemovedEntry};
use super::session::proc_fd_path;
use super::tree::{DirectoryName, InodeTable};

impl RemovedEntry {
    /// Saves the entry at `path`. Call it before the entry is removed.
    pub(super) fn save(inode: u64, path: &Path) -> Option<Self> {
        let metadata = path.symlink_metadata().ok()?;
        let content = match metadata.file_type() {
            kind if kind.is_dir() => Some(RemovedContent::Directory),
            kind if kind.is_file() => File::open(path).ok().map(RemovedContent::File),
            _ => fs::read_link(path).ok().map(RemovedContent::Symlink),
        };
        let content = content.unwrap_or(RemovedContent::Unavailable);
        Some(Self {
            inode,
            metadata,
            content,
            unsynced: None,
        })
    }

    fn restore(&self, path: &Path) -> io::Result<()> {
        if let RemovedContent::File(content) = &self.content
            && content.metadata()?.nlink() > 0
        {
            match linkat(
                CWD,
                proc_fd_path(content),
                CWD,
                path,
                AtFlags::SYMLINK_FOLLOW,
            ) {
                // An overlay still counts the link of a file that it only hides.
                Err(rustix::io::Errno::NOENT) => {}
                linked => return Ok(linked?),
            }
        }
        match &self.content {
            RemovedContent::File(content) => {
                let mut copy = File::create_new(path)?;
                io::copy(&mut &*content, &mut copy)?;
                copy_xattrs(&proc_fd_path(content), path)?;
                copy.set_modified(self.metadata.modified()?)?;
            }
            RemovedContent::Symlink(target) => symlink(target, path)?,
            RemovedContent::Directory => fs::create_dir(path)?,
            RemovedContent::Unavailable => return Ok(()),
        }
        copy_attributes(&self.metadata, path)
    }
}

/// Copies the extended attributes that the node can have set.
fn copy_xattrs(from: &Path, to: &Path) -> io::Result<()> {
    /// Linux's limit on a value, and on the list of names.
    const BYTES_MAX: usize = 64 << 10;
    let (mut names, mut value) = (vec![0; BYTES_MAX], vec![0; BYTES_MAX]);
    // The file system may not support them.
    let length = listxattr(from, &mut names[..]).unwrap_or(0);
    let names = names[..length].split(|byte| *byte == 0);
    for name in names.filter(|name| !name.is_empty() && !name.starts_with(b"security.")) {
        let name = OsStr::from_bytes(name);
        let length = getxattr(from, name, &mut value[..])?;
        setxattr(to, name, &value[..length], XattrFlags::empty())?;
    }
    Ok(())
}

/// Finds the paths of directories while the operations are undone.
struct DirectoryPaths<'a> {
    root: &'a Path,
    tree: &'a InodeTable,
    /// The names that files have got back so far.
    restored: HashMap<u64, &'a DirectoryName>,
}

impl DirectoryPaths<'_> {
    fn path_of(&self, name: &DirectoryName) -> io::Result<PathBuf> {
        let name_of = |inode| {
            self.restored
                .get(&inode)
                .copied()
                .or_else(|| self.tree.first_name(inode))
        };
        let parent = InodeTable::path_by(name.0, name_of).ok_or(io::ErrorKind::NotFound)?;
        Ok(self.root.join(parent).join(&name.1))
    }
}

/// Undoes operations, which are given oldest first.
pub(super) fn undo_operations(
    operations: &[DirectoryOperation],
    root: &Path,
    tree: &InodeTable,
) -> io::Result<()> {
    let restored = HashMap::new();
    let mut paths = DirectoryPaths {
        root,
        tree,
        restored,
    };
    for operation in operations.iter().rev() {
        undo_operation(operation, &mut paths).map_err(|e| {
            io::Error::new(e.kind(), format!("cannot undo {}: {e}", operation.text))
        })?;
    }
    Ok(())
}

fn undo_operation<'a>(
    operation: &'a DirectoryOperation,
    paths: &mut DirectoryPaths<'a>,
) -> io::Result<()> {
    match (&operation.from, &operation.to) {
        // Under strict POSIX, a lost directory takes its durable entries with it.
        (None, Some(to)) if operation.is_directory => fs::remove_dir_all(paths.path_of(to)?)?,
        (None, Some(to)) => fs::remove_file(paths.path_of(to)?)?,
        (Some(from), Some(to)) => {
            let flags = match operation.exchanged {
                Some(_) => RenameFlags::EXCHANGE,
                None => RenameFlags::empty(),
            };
            renameat_with(CWD, paths.path_of(to)?, CWD, paths.path_of(from)?, flags)?;
            paths.restored.insert(operation.inode, from);
            paths
                .restored
                .extend(operation.exchanged.map(|other| (other, to)));
        }
        (_, None) => {}
    }
    let name = operation.to.as_ref().or(operation.from.as_ref());
    if let Some((removed, name)) = operation.removed.as_ref().zip(name) {
        removed.restore(&paths.path_of(name)?)?;
        paths.restored.insert(removed.inode, name);
    }
    Ok(())
}
