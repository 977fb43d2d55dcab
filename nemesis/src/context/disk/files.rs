//! File content: reading and writing it, and the space that it takes.

use std::collections::{HashMap, HashSet};
use std::fs::{File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use fuser::{FileHandle, INodeNo, OpenAccMode, OpenFlags, Whence, WriteFlags};
use rangemap::RangeSet;
use rustix::fs::{FallocateFlags, SeekFrom};
use rustix::io::Errno;

use super::directory_log::DirectoryLog;
use super::extents::{PAGE, data_extents, pages_of, read_up_to};
use super::session::{OpenFile, PassThrough};
use super::tree::InodeTable;
use super::unsynced::UnsyncedFiles;
use super::{Disk, DiskCall};
use crate::lock_mutex;

#[derive(Debug, Default)]
pub(super) struct DiskContent {
    pub(super) tree: InodeTable,
    pub(super) unsynced: UnsyncedFiles,
    pub(super) names: DirectoryLog,
    /// The inode numbers of files whose content in the kernel's page cache may be outdated.
    stale: HashSet<u64>,
    /// The blocks that `fallocate` has reserved in each file. They look like holes until they are written.
    preallocated: HashMap<u64, RangeSet<u64>>,
}

impl DiskContent {
    pub(super) fn on_overlay() -> Self {
        Self {
            tree: InodeTable::on_overlay(),
            ..Self::default()
        }
    }

    pub(super) fn mark_all_synced(&mut self) {
        self.unsynced.clear();
        self.names.clear();
    }

    /// Saves the content of bytes that are about to be cut off or zeroed.
    pub(super) fn prepare_erasure(
        &mut self,
        inode: u64,
        file: &File,
        bytes: Range<u64>,
    ) -> io::Result<()> {
        self.names.persist_removal(inode);
        self.unsynced.erasing(inode, file, bytes)
    }

    /// Frees the preallocated blocks that lie wholly in `bytes`.
    pub(super) fn deallocate(&mut self, inode: u64, bytes: &Range<u64>) {
        let blocks = bytes.start.div_ceil(PAGE)..bytes.end / PAGE;
        if let Some(preallocated) = self
            .preallocated
            .get_mut(&inode)
            .filter(|_| !blocks.is_empty())
        {
            preallocated.remove(blocks);
        }
    }

    /// How many of `bytes`, from their start, lie in blocks that the file already has.
    fn allocated_prefix(&self, inode: u64, file: &File, bytes: &Range<u64>) -> u64 {
        let mut block = bytes.start / PAGE;
        while block * PAGE < bytes.end {
            let preallocated = self
                .preallocated
                .get(&inode)
                .and_then(|blocks| blocks.get(&block))
                .cloned();
            let written = || {
                Some(pages_of(
                    &data_extents(file, block * PAGE..bytes.end).next()?,
                ))
            };
            match preallocated.or_else(written) {
                Some(blocks) if blocks.contains(&block) => block = blocks.end,
                _ => break,
            }
        }
        (block * PAGE).min(bytes.end).saturating_sub(bytes.start)
    }

    /// Removes all state that is kept for a file, if the file has no directory entry left.
    pub(super) fn forget_if_unlinked(&mut self, inode: u64) {
        if self.tree.forget_if_unlinked(inode) {
            self.unsynced.synced(inode);
            self.stale.remove(&inode);
            self.preallocated.remove(&inode);
        }
    }
}

impl Disk {
    /// Records that a file was changed directly, bypassing FUSE. The next open of the file then
    /// drops the kernel's cached content.
    ///
    /// # Errors
    /// Fails if the file's metadata cannot be read.
    pub fn changed_outside(&self, path: &Path) -> io::Result<()> {
        let served = path
            .strip_prefix(&self.root)
            .map(|path| self.served.join(path));
        let metadata = served.as_deref().unwrap_or(path).metadata()?;
        let content = &mut *lock_mutex(&self.content);
        content
            .stale
            .insert(content.tree.get_or_assign_inode(&metadata));
        Ok(())
    }

    /// Returns `EIO` or `ENOSPC` if a disk rule makes this call fail, and counts the failure.
    pub(super) fn fail_if_injected(&self, call: DiskCall, takes_space: bool) -> io::Result<()> {
        let (fails, full) = {
            let rules = lock_mutex(&self.rules);
            (rules.failing.contains(&call), rules.full)
        };
        if fails {
            self.update_counters(|tally| tally.failed += 1);
            return Err(Errno::IO.into());
        }
        if full && takes_space {
            self.update_counters(|tally| tally.refused += 1);
            return Err(Errno::NOSPC.into());
        }
        Ok(())
    }
}

impl PassThrough {
    /// Opens a file, with read access if possible so that overwritten content can be saved in the
    /// undo log. Returns the handle, and whether the kernel may keep its cached pages of the file.
    /// Keeping them matters because shared memory mappings depend on that cache.
    pub(super) fn open_inode(
        &self,
        inode: INodeNo,
        flags: OpenFlags,
    ) -> io::Result<(FileHandle, bool)> {
        let path = self.real_path(inode)?;
        let writes = flags.acc_mode() != OpenAccMode::O_RDONLY;
        let open = |reads| OpenOptions::new().read(reads).write(writes).open(&path);
        let file = match open(true) {
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied && writes => open(false)?,
            opened => opened?,
        };
        if writes {
            let metadata = file.metadata()?;
            lock_mutex(&self.disk.content)
                .tree
                .follow_copy(inode.0, &metadata);
        }
        // Reads from the page cache never reach this layer. While reads must fail, the kernel
        // therefore has to drop its cached pages.
        let reads_fail = lock_mutex(&self.disk.rules)
            .failing
            .contains(&DiskCall::Read);
        let is_stale = lock_mutex(&self.disk.content).stale.remove(&inode.0);
        let handle = lock_mutex(&self.session).register_open(inode.0, file);
        Ok((handle, !is_stale && !reads_fail))
    }

    pub(super) fn read_range(
        &self,
        handle: FileHandle,
        offset: u64,
        size: u32,
    ) -> io::Result<Vec<u8>> {
        let OpenFile { number, file } = self.file_for_handle(handle)?;
        let reads_fail = lock_mutex(&self.disk.rules)
            .failing
            .contains(&DiskCall::Read);
        if reads_fail && !self.is_project_file(number) {
            self.disk.fail_if_injected(DiskCall::Read, false)?;
        }
        read_up_to(&file, offset, size as usize)
    }

    /// Whether a file is in the user's project and unchanged. It may be the node's code or
    /// configuration, whose failure no system is expected to survive.
    fn is_project_file(&self, inode: u64) -> bool {
        let path = lock_mutex(&self.disk.content).tree.relative_path(inode);
        path.is_some_and(|path| {
            !self.disk.root.join(&path).exists() && self.disk.served.join(path).exists()
        })
    }

    /// Writes `data`, or on a full disk as much of it as needs no new block. Returns how much that is.
    pub(super) fn write_range(
        &self,
        handle: FileHandle,
        offset: u64,
        mut data: &[u8],
        flags: WriteFlags,
    ) -> io::Result<usize> {
        let OpenFile { number, file } = self.file_for_handle(handle)?;
        let (rules, is_write_back) = (
            self.disk.rules(),
            flags.contains(WriteFlags::FUSE_WRITE_CACHE),
        );
        let bytes = offset..offset.saturating_add(data.len() as u64);
        // A mapped page gets its block when it is first changed, so its write-back needs no space.
        if rules.full && !is_write_back {
            let room = lock_mutex(&self.disk.content).allocated_prefix(number, &file, &bytes);
            if !self.is_mapped(handle, &(offset + room..bytes.end)) {
                let is_short = (1..data.len() as u64).contains(&room);
                self.disk
                    .update_counters(|tally| tally.refused += u64::from(is_short));
                data = &data[..room as usize];
            }
        }
        let is_failing = rules.failing.contains(&DiskCall::Write)
            && (is_write_back || !self.is_mapped(handle, &bytes));
        if is_failing || data.is_empty() {
            self.disk
                .fail_if_injected(DiskCall::Write, data.is_empty())?;
        }
        // The lock keeps a delayed sync from coming between the copy and the write.
        let mut content = lock_mutex(&self.disk.content);
        content.names.persist_removal(number);
        content.unsynced.changing(
            number,
            &file,
            offset,
            offset.saturating_add(data.len() as u64),
        )?;
        file.write_all_at(data, offset)?;
        drop(content);
        if flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID) {
            self.clear_set_id(&file)?;
        }
        self.disk.update_counters(|tally| tally.writes += 1);
        Ok(data.len())
    }

    /// Allocates or frees space of a file (`fallocate`).
    pub(super) fn allocate_range(
        &self,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
    ) -> io::Result<()> {
        let mode = FallocateFlags::from_bits_retain(mode.cast_unsigned());
        let erases = mode.intersects(FallocateFlags::PUNCH_HOLE | FallocateFlags::ZERO_RANGE);
        let frees = mode.contains(FallocateFlags::PUNCH_HOLE);
        let (OpenFile { number, file }, bytes) = (
            self.file_for_handle(handle)?,
            offset..offset.saturating_add(length),
        );
        let mut content = lock_mutex(&self.disk.content);
        self.disk.fail_if_injected(
            DiskCall::Write,
            !frees && content.allocated_prefix(number, &file, &bytes) < length,
        )?;
        // With an empty range, the undo log records only the file's synced length.
        content.prepare_erasure(number, &file, if erases { bytes.clone() } else { 0..0 })?;
        content.unsynced.resized(number, u64::MAX);
        rustix::fs::fallocate(&file, mode, offset, length)?;
        if frees {
            content.deallocate(number, &bytes);
        } else {
            // The range is not empty, or `fallocate` would have failed.
            content
                .preallocated
                .entry(number)
                .or_default()
                .insert(pages_of(&bytes));
        }
        Ok(())
    }

    /// Finds the next data or hole (`SEEK_DATA`, `SEEK_HOLE`).
    pub(super) fn seek_data_or_hole(
        &self,
        handle: FileHandle,
        offset: u64,
        whence: Whence,
    ) -> io::Result<u64> {
        let to = match whence {
            Whence::Data => SeekFrom::Data(offset),
            Whence::Hole => SeekFrom::Hole(offset),
        };
        Ok(rustix::fs::seek(&self.file_for_handle(handle)?.file, to)?)
    }
}
