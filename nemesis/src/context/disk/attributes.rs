//! File attributes: owners, permissions, times and extended attributes.

use std::ffi::OsStr;
use std::fs::{Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::{Duration, SystemTime};

use fuser::{FileAttr, FileHandle, FileType, INodeNo, TimeOrNow};
use rustix::fs::{AtFlags, CWD, Gid, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, Uid, XattrFlags};

use super::DiskCall;
use super::session::{PassThrough, proc_fd_path};
use crate::lock_mutex;

/// The set-user-ID bit.
const SET_USER: u32 = 0o4000;
/// The set-group-ID bit and the group-execute bit. Set-group-ID grants rights only if both are set.
const SET_GROUP: u32 = 0o2010;

pub(super) struct AttributeChanges {
    pub(super) mode: Option<u32>,
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
    pub(super) length: Option<u64>,
    pub(super) accessed: Option<TimeOrNow>,
    pub(super) modified: Option<TimeOrNow>,
    /// Whether to clear the set-user-ID and set-group-ID bits.
    pub(super) clears_set_id: bool,
}

impl PassThrough {
    pub(super) fn read_metadata(
        &self,
        inode: INodeNo,
        handle: Option<FileHandle>,
    ) -> io::Result<Metadata> {
        if let Some(handle) = handle {
            return self.file_for_handle(handle)?.file.metadata();
        }
        if let Some(held) = lock_mutex(&self.session).held.get(&inode.0) {
            return held.metadata();
        }
        self.real_path(inode)?.symlink_metadata()
    }

    pub(super) fn set_attributes(
        &self,
        inode: INodeNo,
        handle: Option<FileHandle>,
        changes: &AttributeChanges,
    ) -> io::Result<FileAttr> {
        if let Some(length) = changes.length {
            self.set_length(inode, handle, length)?;
        }
        let file = self.open_path_handle(inode)?;
        let is_touched = changes.mode.is_none()
            && changes.length.is_none()
            && changes.accessed.is_none()
            && changes.modified.is_none();
        // A request that changes no attribute comes from `chown(-1, -1)`, which must still update
        // the ctime.
        if changes.uid.is_some() || changes.gid.is_some() || is_touched {
            let (user, group) = (
                changes.uid.map(Uid::from_raw),
                changes.gid.map(Gid::from_raw),
            );
            rustix::fs::chownat(&file, "", user, group, AtFlags::EMPTY_PATH)?;
        }
        let path = proc_fd_path(&file);
        if let Some(mode) = changes.mode {
            std::fs::set_permissions(&path, Permissions::from_mode(mode))?;
        }
        if changes.accessed.is_some() || changes.modified.is_some() {
            let times = Timestamps {
                last_access: to_timespec(changes.accessed),
                last_modification: to_timespec(changes.modified),
            };
            rustix::fs::utimensat(CWD, &path, &times, AtFlags::empty())?;
        }
        if changes.clears_set_id {
            self.clear_set_id(&file)?;
        }
        Ok(file_attributes(inode.0, &file.metadata()?))
    }

    fn set_length(
        &self,
        inode: INodeNo,
        handle: Option<FileHandle>,
        length: u64,
    ) -> io::Result<()> {
        let file = match handle {
            Some(handle) => self.file_for_handle(handle)?.file,
            None => OpenOptions::new()
                .read(true)
                .write(true)
                .open(self.real_path(inode)?)?
                .into(),
        };
        // A longer file only has a hole more, which takes no space.
        self.disk.fail_if_injected(DiskCall::Write, false)?;
        // Save the part that a truncation cuts off, so that a power failure can restore it.
        let mut content = lock_mutex(&self.disk.content);
        let is_growing = length > file.metadata()?.len();
        let cut = if is_growing { 0..0 } else { length..u64::MAX };
        content.deallocate(inode.0, &cut);
        content.prepare_erasure(inode.0, &file, cut)?;
        content.unsynced.resized(inode.0, length);
        file.set_len(length)
    }

    /// Clears the set-user-ID and set-group-ID bits, as the kernel does when a file changes.
    pub(super) fn clear_set_id(&self, file: &std::fs::File) -> io::Result<()> {
        let mode = file.metadata()?.mode();
        let group = if mode & SET_GROUP == SET_GROUP {
            0o2000
        } else {
            0
        };
        let set_id_bits = mode & (SET_USER | group);
        if set_id_bits == 0 {
            return Ok(());
        }
        std::fs::set_permissions(
            proc_fd_path(file),
            Permissions::from_mode(mode & 0o7777 & !set_id_bits),
        )
    }

    pub(super) fn set_xattr(
        &self,
        inode: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: i32,
    ) -> io::Result<()> {
        self.disk.fail_if_injected(DiskCall::Write, true)?;
        let flags = XattrFlags::from_bits_retain(flags.cast_unsigned());
        Ok(rustix::fs::setxattr(
            proc_fd_path(&*self.open_path_handle(inode)?),
            name,
            value,
            flags,
        )?)
    }

    /// Reads an extended attribute, or lists all attribute names if `name` is `None`. Returns the
    /// result's length and its bytes. A `size` of 0 asks for the length only, so no bytes are
    /// returned.
    pub(super) fn get_or_list_xattr(
        &self,
        inode: INodeNo,
        name: Option<&OsStr>,
        size: u32,
    ) -> io::Result<(usize, Vec<u8>)> {
        let file = self.open_path_handle(inode)?;
        let (path, mut value) = (proc_fd_path(&file), vec![0; size as usize]);
        let length = match name {
            Some(name) if size == 0 => rustix::fs::getxattr_query(path, name)?,
            Some(name) => rustix::fs::getxattr(path, name, &mut value[..])?,
            None if size == 0 => rustix::fs::listxattr_query(path)?,
            None => rustix::fs::listxattr(path, &mut value[..])?,
        };
        value.truncate(length);
        Ok((length, value))
    }

    pub(super) fn remove_xattr(&self, inode: INodeNo, name: &OsStr) -> io::Result<()> {
        self.disk.fail_if_injected(DiskCall::Write, false)?;
        Ok(rustix::fs::removexattr(
            proc_fd_path(&*self.open_path_handle(inode)?),
            name,
        )?)
    }
}

fn to_timespec(time: Option<TimeOrNow>) -> Timespec {
    let special = |tv_nsec| Timespec { tv_sec: 0, tv_nsec };
    match time {
        None => special(UTIME_OMIT),
        Some(TimeOrNow::Now) => special(UTIME_NOW),
        Some(TimeOrNow::SpecificTime(time)) => match time.duration_since(SystemTime::UNIX_EPOCH) {
            Ok(after) => Timespec {
                tv_sec: after.as_secs().cast_signed(),
                tv_nsec: after.subsec_nanos().into(),
            },
            Err(before) => {
                let before = before.duration();
                // `tv_nsec` must not be negative, so round the seconds down and count up from there.
                let borrow = u32::from(before.subsec_nanos() > 0);
                Timespec {
                    tv_sec: -(before.as_secs() + u64::from(borrow)).cast_signed(),
                    tv_nsec: (borrow * 1_000_000_000 - before.subsec_nanos()).into(),
                }
            }
        },
    }
}

fn to_system_time(seconds: i64, nanos: i64) -> SystemTime {
    let seconds_part = Duration::from_secs(seconds.unsigned_abs());
    let seconds_part = if seconds < 0 {
        SystemTime::UNIX_EPOCH - seconds_part
    } else {
        SystemTime::UNIX_EPOCH + seconds_part
    };
    seconds_part + Duration::from_nanos(nanos.unsigned_abs())
}

pub(super) fn file_attributes(inode: u64, metadata: &Metadata) -> FileAttr {
    FileAttr {
        ino: INodeNo(inode),
        size: metadata.len(),
        blocks: metadata.blocks(),
        atime: to_system_time(metadata.atime(), metadata.atime_nsec()),
        mtime: to_system_time(metadata.mtime(), metadata.mtime_nsec()),
        ctime: to_system_time(metadata.ctime(), metadata.ctime_nsec()),
        crtime: SystemTime::UNIX_EPOCH,
        kind: FileType::from_std(metadata.file_type()).unwrap_or(FileType::RegularFile),
        perm: (metadata.mode() & 0o7777) as u16,
        nlink: u32::try_from(metadata.nlink()).unwrap_or(u32::MAX),
        uid: metadata.uid(),
        gid: metadata.gid(),
        rdev: u32::try_from(metadata.rdev()).unwrap_or(0),
        blksize: u32::try_from(metadata.blksize()).unwrap_or(4096),
        flags: 0,
    }
}
