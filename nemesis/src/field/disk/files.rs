//! The content of files: reading, changing and syncing it, and what a power failure takes from it.

use std::collections::{BTreeMap, HashSet};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fuser::{FileHandle, INodeNo, OpenAccMode, OpenFlags};
use rustix::fs::{FallocateFlags, SeekFrom};
use rustix::io::Errno;

use super::session::{OpenFile, PassThrough};
use super::tree::InodeTable;
use super::unsynced::{LostWrites, UnsyncedFiles};
use super::{Disk, DiskCall};
use crate::locked;

#[derive(Debug, Default)]
pub(super) struct DiskContent {
    pub(super) tree: InodeTable,
    pub(super) unsynced: UnsyncedFiles,
    /// Files whose content in the kernel's cache may be outdated.
    stale: HashSet<u64>,
}

impl DiskContent {
    /// Restores every file to its last synced content.
    pub(super) fn lose(&mut self, root: &Path) -> io::Result<BTreeMap<PathBuf, LostWrites>> {
        let (unsynced, tree) = (&mut self.unsynced, &self.tree);
        let lost = unsynced.lose(|number| {
            let Some(path) = tree.path(number) else {
                return Ok(None);
            };
            match writable(&root.join(path)) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
                Err(e) => Err(e),
                Ok(file) => Ok(tree.is(number, &file.metadata()?).then_some(file)),
            }
        })?;
        let named = |(number, lost)| Some((tree.path(number)?, lost));
        Ok(lost.into_iter().filter_map(named).collect())
    }

    pub(super) fn forget(&mut self, number: u64) {
        if self.tree.forget(number) {
            self.unsynced.synced(number);
            self.stale.remove(&number);
        }
    }
}

/// Opens a file for writing, even if its mode forbids that.
fn writable(path: &Path) -> io::Result<File> {
    let open = || OpenOptions::new().write(true).open(path);
    match open() {
        Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {
            let mode = path.symlink_metadata()?.permissions().mode();
            let set = |mode| std::fs::set_permissions(path, PermissionsExt::from_mode(mode));
            set(mode | 0o200)?;
            let opened = open();
            set(mode)?;
            opened
        }
        opened => opened,
    }
}

impl Disk {
    /// Notes that a file was changed from outside, for the next process that opens it.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn changed_outside(&self, path: &Path) -> io::Result<()> {
        let metadata = path.metadata()?;
        let content = &mut *locked(&self.content);
        content.stale.insert(content.tree.number(&metadata));
        Ok(())
    }

    /// Returns the error that the rules demand for a call, if any.
    pub(super) fn allowed(&self, call: DiskCall, takes_space: bool) -> io::Result<()> {
        let (fails, full) = {
            let rules = locked(&self.rules);
            (rules.failing.contains(&call), rules.full)
        };
        if fails {
            self.count(|tally| tally.failed += 1);
            return Err(Errno::IO.into());
        }
        if full && takes_space {
            self.count(|tally| tally.refused += 1);
            return Err(Errno::NOSPC.into());
        }
        Ok(())
    }

    /// Marks all files as synced, as `sync` does. Returns how long to delay the answer.
    ///
    /// # Errors
    /// The rules make fsync fail.
    pub fn sync_all(&self) -> io::Result<Option<Duration>> {
        self.allowed(DiskCall::Fsync, false)?;
        Ok(self.sync(UnsyncedFiles::clear))
    }

    /// Applies `synced` to the unsynced files. Returns how long to delay the answer.
    pub(super) fn sync(&self, synced: impl FnOnce(&mut UnsyncedFiles)) -> Option<Duration> {
        synced(&mut locked(&self.content).unsynced);
        let late = locked(&self.rules).fsync_takes;
        let mut tally = locked(&self.tally);
        tally.fsyncs += 1;
        tally.slowed += u64::from(late.is_some());
        // Successive delays cover the range evenly (golden ratio).
        let share = (tally.slowed as f64 * 0.618_033_988_75).fract();
        late.map(|late| late.at(share))
    }
}

impl PassThrough {
    /// Opens a file, if possible also to read old content. Also returns whether the kernel may keep
    /// its cache of the file, through which processes share memory.
    pub(super) fn open(&self, number: INodeNo, flags: OpenFlags) -> io::Result<(FileHandle, bool)> {
        let path = self.real(number)?;
        let writes = flags.acc_mode() != OpenAccMode::O_RDONLY;
        let open = |reads| OpenOptions::new().read(reads).write(writes).open(&path);
        let file = match open(true) {
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied && writes => open(false)?,
            opened => opened?,
        };
        let reads_fail = locked(&self.disk.rules).failing.contains(&DiskCall::Read);
        let is_stale = locked(&self.disk.content).stale.remove(&number.0);
        let handle = locked(&self.session).opened(number.0, file);
        Ok((handle, !is_stale && !reads_fail))
    }

    pub(super) fn read(&self, handle: FileHandle, at: u64, size: u32) -> io::Result<Vec<u8>> {
        self.disk.allowed(DiskCall::Read, false)?;
        let file = self.open_file(handle)?.file;
        let mut bytes = vec![0; size as usize];
        let mut filled = 0;
        while filled < bytes.len() {
            match file.read_at(&mut bytes[filled..], at + filled as u64)? {
                0 => break,
                some => filled += some,
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    pub(super) fn write(
        &self,
        handle: FileHandle,
        at: u64,
        data: &[u8],
        disarm: bool,
    ) -> io::Result<()> {
        self.disk.allowed(DiskCall::Write, true)?;
        let OpenFile { number, file } = self.open_file(handle)?;
        let end = at.saturating_add(data.len() as u64);
        locked(&self.disk.content)
            .unsynced
            .changing(number, &file, at, end)?;
        file.write_all_at(data, at)?;
        if disarm {
            self.disarm(&file)?;
        }
        self.disk.count(|tally| tally.writes += 1);
        Ok(())
    }

    /// Returns how long to delay the answer.
    pub(super) fn sync(&self, handle: FileHandle) -> io::Result<Option<Duration>> {
        self.disk.allowed(DiskCall::Fsync, false)?;
        let OpenFile { number, file } = self.open_file(handle)?;
        file.sync_data()?;
        Ok(self.disk.sync(|unsynced| unsynced.synced(number)))
    }

    /// Allocates or frees space of a file (`fallocate`).
    pub(super) fn allocate(
        &self,
        handle: FileHandle,
        at: u64,
        length: u64,
        mode: i32,
    ) -> io::Result<()> {
        let mode = FallocateFlags::from_bits_retain(mode.cast_unsigned());
        let empties = mode.intersects(FallocateFlags::PUNCH_HOLE | FallocateFlags::ZERO_RANGE);
        self.disk
            .allowed(DiskCall::Write, !mode.contains(FallocateFlags::PUNCH_HOLE))?;
        let OpenFile { number, file } = self.open_file(handle)?;
        let changed = if empties { at } else { u64::MAX };
        locked(&self.disk.content).unsynced.changing(
            number,
            &file,
            changed,
            at.saturating_add(length),
        )?;
        Ok(rustix::fs::fallocate(&file, mode, at, length)?)
    }

    /// Where the next data, or the next hole, begins.
    pub(super) fn seek(&self, handle: FileHandle, at: i64, whence: i32) -> io::Result<u64> {
        let at = u64::try_from(at).map_err(|_| Errno::NXIO)?;
        let to = match whence {
            nix::libc::SEEK_DATA => SeekFrom::Data(at),
            nix::libc::SEEK_HOLE => SeekFrom::Hole(at),
            _ => return Err(Errno::INVAL.into()),
        };
        Ok(rustix::fs::seek(&self.open_file(handle)?.file, to)?)
    }
}
