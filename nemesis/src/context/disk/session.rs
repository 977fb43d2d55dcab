//! The kernel's file handles and lookup counts while a process and its descendants use a disk.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use fuser::{FileAttr, FileHandle, FileType, INodeNo};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tokio::runtime::Handle as Runtime;

use super::Disk;
use super::split_writes::WriteCall;
use super::tree::DirectoryName;
use crate::lock_mutex;

#[derive(Clone, Debug)]
pub(super) struct OpenFile {
    pub(super) number: u64,
    pub(super) file: Arc<File>,
}

/// The processes that are known to have a handle. They differ after a fork.
#[derive(Debug)]
pub(super) struct HandleUsers {
    pub(super) opener: u32,
    pub(super) last_writer: u32,
}

pub(super) type DirectoryEntry = (INodeNo, FileType, OsString);

#[derive(Debug, Default)]
pub(super) struct FuseSession {
    pub(super) open: HashMap<u64, OpenFile>,
    /// The handles that allow a writable shared mapping. A mapping keeps its handle open.
    pub(super) mappable: HashMap<u64, HandleUsers>,
    /// A snapshot of each directory that is being read, by handle.
    pub(super) lists: HashMap<u64, Arc<Vec<DirectoryEntry>>>,
    last_handle: u64,
    /// The handles whose next sync must report that one through another handle has failed.
    pub(super) unreported_errors: HashSet<u64>,
    /// Unlinked files that a process still uses.
    pub(super) held: HashMap<u64, Arc<File>>,
    /// FUSE lookup counts: the kernel may refer to a file while its count is positive.
    lookups: HashMap<u64, u64>,
    /// The process of each thread that has made a call.
    pub(super) processes: HashMap<u32, u32>,
    /// The write call of each thread for which the kernel will send further requests.
    pub(super) writes: HashMap<u32, WriteCall>,
}

impl FuseSession {
    pub(super) fn next_handle(&mut self) -> FileHandle {
        self.last_handle += 1;
        FileHandle(self.last_handle)
    }

    pub(super) fn register_open(&mut self, inode: u64, file: File) -> FileHandle {
        let (handle, file) = (self.next_handle(), Arc::new(file));
        self.open.insert(
            handle.0,
            OpenFile {
                number: inode,
                file,
            },
        );
        handle
    }

    /// Increments the file's FUSE lookup count, and returns `attributes` unchanged.
    pub(super) fn count_lookup(&mut self, attributes: FileAttr) -> FileAttr {
        *self.lookups.entry(attributes.ino.0).or_default() += 1;
        attributes
    }
}

/// The file system that a process sees in place of its directory.
#[derive(Debug)]
pub struct PassThrough {
    pub(super) disk: Arc<Disk>,
    pub(super) session: Mutex<FuseSession>,
    /// The async runtime on which delayed fsync replies are sent.
    pub(super) runtime: Runtime,
}

impl PassThrough {
    /// Creates the file system for a disk.
    pub fn new(disk: Arc<Disk>, runtime: Runtime) -> Self {
        disk.is_killed.send_replace(false);
        disk.note_mount();
        disk.evict_failed_pages();
        Self {
            disk,
            session: Mutex::default(),
            runtime,
        }
    }

    /// Returns a file's real path, or its `/proc/self/fd` path if it is unlinked. Callers must not
    /// follow a symbolic link at that path.
    pub(super) fn real_path(&self, inode: INodeNo) -> io::Result<PathBuf> {
        if let Some(held) = lock_mutex(&self.session).held.get(&inode.0) {
            return Ok(proc_fd_path(held));
        }
        let path = lock_mutex(&self.disk.content).tree.relative_path(inode.0);
        Ok(self.disk.served.join(path.ok_or(Errno::NOENT)?))
    }

    /// Opens a file of any kind with `O_PATH`, which does not open its content.
    pub(super) fn open_path_handle(&self, inode: INodeNo) -> io::Result<Arc<File>> {
        if let Some(held) = lock_mutex(&self.session).held.get(&inode.0) {
            return Ok(Arc::clone(held));
        }
        open_path_only(&self.real_path(inode)?).map(Arc::new)
    }

    pub(super) fn file_for_handle(&self, handle: FileHandle) -> io::Result<OpenFile> {
        let session = lock_mutex(&self.session);
        Ok(session.open.get(&handle.0).cloned().ok_or(Errno::BADF)?)
    }

    /// Opens a file that is about to lose its last name, so that it stays usable after the unlink.
    /// Returns its inode number and descriptor, or `None` if the file has other names or cannot be
    /// opened.
    pub(super) fn pin_if_last_name(
        &self,
        name: &DirectoryName,
        path: &Path,
    ) -> Option<(u64, File)> {
        let number = {
            let tree = &lock_mutex(&self.disk.content).tree;
            tree.find_inode(name)
                .filter(|number| !tree.has_other_names(*number))?
        };
        Some((number, open_path_only(path).ok()?))
    }

    /// Removes a name from the inode table. `pinned` is the result of [`Self::pin_if_last_name`].
    pub(super) fn remove_name(&self, name: &DirectoryName, pinned: Option<(u64, File)>) {
        let mut content = lock_mutex(&self.disk.content);
        content.tree.remove_name(name);
        if let Some((number, file)) = pinned {
            // An unlinked file does not survive a power failure, unless that undoes its removal. The
            // file may have a name that was never looked up, though.
            if file.metadata().is_ok_and(|metadata| metadata.nlink() == 0) {
                let changes = content.unsynced.take(number);
                content.names.keep_unsynced_changes(number, changes);
                content.unsynced.made(number);
            }
            lock_mutex(&self.session)
                .held
                .insert(number, Arc::new(file));
        }
    }

    /// Reduces a file's FUSE lookup count by `count`. If the count reaches zero and the file is
    /// unlinked, drops the file's state.
    pub(super) fn release_lookups(&self, inode: u64, count: u64) {
        let mut session = lock_mutex(&self.session);
        let remaining = session.lookups.get_mut(&inode).map(|lookups| {
            *lookups = lookups.saturating_sub(count);
            *lookups
        });
        if remaining == Some(0) {
            session.lookups.remove(&inode);
            if session.held.remove(&inode).is_some() {
                lock_mutex(&self.disk.content).forget_if_unlinked(inode);
            }
        }
    }
}

impl Drop for PassThrough {
    /// Forgets all unlinked files, because the kernel does not send `forget` when a session ends.
    fn drop(&mut self) {
        let mut content = lock_mutex(&self.disk.content);
        for number in lock_mutex(&self.session).held.keys() {
            content.forget_if_unlinked(*number);
        }
    }
}

/// Returns the `/proc/self/fd` path of an open file, which works even if the file is unlinked.
pub(super) fn proc_fd_path(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Opens a file of any kind with `O_PATH`, without following links.
pub(super) fn open_path_only(path: &Path) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}
