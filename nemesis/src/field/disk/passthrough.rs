//! The FUSE file system: one method for each call of the kernel.
//!
//! Calls are handled one after the other. The kernel's cache stays on, so that files can be mapped
//! into memory; writes still arrive at once. Calls that are missing here answer `ENOSYS`, after
//! which the kernel handles them by itself.

use std::ffi::OsStr;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use fuser::{
    BsdFileFlags, Errno, FileAttr, FileHandle, Filesystem, FopenFlags, Generation, INodeNo,
    InitFlags, KernelConfig, LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate,
    ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyLseek, ReplyOpen, ReplyStatfs,
    ReplyWrite, ReplyXattr, Request, TimeOrNow, WriteFlags,
};
use rustix::fs::{CWD, FileType, Mode};

use super::DiskCall;
use super::attributes::{AttributeChanges, attributes};
use super::session::PassThrough;
use crate::locked;

/// How long the kernel may cache attributes: all changes go through it.
const TTL: Duration = Duration::from_secs(1);
const GENERATION: Generation = Generation(0);

fn entry(found: io::Result<FileAttr>, reply: ReplyEntry) {
    match found {
        Ok(attributes) => reply.entry(&TTL, &attributes, GENERATION),
        Err(e) => reply.error(Errno::from(e)),
    }
}

fn attr(found: io::Result<FileAttr>, reply: ReplyAttr) {
    match found {
        Ok(attributes) => reply.attr(&TTL, &attributes),
        Err(e) => reply.error(Errno::from(e)),
    }
}

fn created(created: io::Result<(FileAttr, FileHandle)>, reply: ReplyCreate) {
    match created {
        Ok((attributes, handle)) => {
            reply.created(&TTL, &attributes, GENERATION, handle, FopenFlags::empty());
        }
        Err(e) => reply.error(Errno::from(e)),
    }
}

fn done(done: io::Result<()>, reply: ReplyEmpty) {
    match done {
        Ok(()) => reply.ok(),
        Err(e) => reply.error(Errno::from(e)),
    }
}

fn extended(value: io::Result<(usize, Vec<u8>)>, room: u32, reply: ReplyXattr) {
    match value {
        Ok((length, _)) if room == 0 => reply.size(length as u32),
        Ok((_, value)) => reply.data(&value),
        Err(e) => reply.error(Errno::from(e)),
    }
}

impl Filesystem for PassThrough {
    /// Takes over clearing the set-user-ID bit, which would cost a call before each write.
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Older kernels do not know this, and ask.
        let _ = config.add_capabilities(InitFlags::FUSE_HANDLE_KILLPRIV_V2);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        entry(self.found(parent, name), reply);
    }

    fn forget(&self, _: &Request, ino: INodeNo, nlookup: u64) {
        self.forgotten(ino.0, nlookup);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, fh: Option<FileHandle>, reply: ReplyAttr) {
        let metadata = self.metadata(ino, fh);
        attr(metadata.map(|it| attributes(ino.0, &it)), reply);
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        size: Option<u64>,
        atime: Option<TimeOrNow>,
        mtime: Option<TimeOrNow>,
        _ctime: Option<SystemTime>,
        fh: Option<FileHandle>,
        _crtime: Option<SystemTime>,
        _chgtime: Option<SystemTime>,
        _bkuptime: Option<SystemTime>,
        _flags: Option<BsdFileFlags>,
        kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let wanted = AttributeChanges {
            mode,
            uid,
            gid,
            length: size,
            accessed: atime,
            modified: mtime,
            disarm: kill_suid_gid,
        };
        attr(self.set_attributes(ino, fh, &wanted), reply);
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        let target = self
            .file(ino)
            .and_then(|link| Ok(rustix::fs::readlinkat(link, "", Vec::new())?));
        match target {
            Ok(target) => reply.data(target.as_bytes()),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _umask: u32,
        rdev: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let kind = FileType::from_raw_mode(mode);
        let make = |path: &Path| {
            let mode = Mode::from_raw_mode(mode);
            Ok(rustix::fs::mknodat(CWD, path, kind, mode, rdev.into())?)
        };
        entry(self.make((parent, name), (owner, mode), make), reply);
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _umask: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let make = |path: &Path| std::fs::DirBuilder::new().mode(mode).create(path);
        entry(self.make((parent, name), (owner, mode), make), reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        done(
            self.remove(parent, name, |path| std::fs::remove_file(path)),
            reply,
        );
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        done(
            self.remove(parent, name, |path| std::fs::remove_dir(path)),
            reply,
        );
    }

    fn symlink(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let make = |path: &Path| std::os::unix::fs::symlink(target, path);
        entry(self.make((parent, name), (owner, 0), make), reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _owner: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if flags.contains(RenameFlags::RENAME_WHITEOUT) {
            return reply.error(Errno::EINVAL);
        }
        let flags = rustix::fs::RenameFlags::from_bits_retain(flags.bits());
        let renamed = match (self.entry(parent, name), self.entry(newparent, newname)) {
            (Ok(from), Ok(to)) => self.rename(from, to, flags),
            (Err(e), _) | (_, Err(e)) => Err(e),
        };
        done(renamed, reply);
    }

    fn link(
        &self,
        _: &Request,
        ino: INodeNo,
        newparent: INodeNo,
        newname: &OsStr,
        reply: ReplyEntry,
    ) {
        entry(self.link(ino, newparent, newname), reply);
    }

    fn open(&self, _: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        match self.open(ino, flags) {
            Ok((handle, true)) => reply.opened(handle, FopenFlags::FOPEN_KEEP_CACHE),
            Ok((handle, false)) => reply.opened(handle, FopenFlags::empty()),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _umask: u32,
        _flags: i32,
        _kill_suid_gid: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        created(self.create((parent, name), (owner, mode)), reply);
    }

    fn tmpfile(
        &self,
        _: &Request,
        parent: INodeNo,
        mode: u32,
        _umask: u32,
        _flags: i32,
        _kill_suid_gid: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        created(self.create_unnamed(parent, (owner, mode)), reply);
    }

    fn read(
        &self,
        _: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        match self.read(fh, offset, size) {
            Ok(bytes) => reply.data(&bytes),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn write(
        &self,
        _: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let disarm = write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID);
        match self.write(fh, offset, data, disarm) {
            Ok(()) => reply.written(data.len() as u32),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn release(
        &self,
        _: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        locked(&self.session).open.remove(&fh.0);
        reply.ok();
    }

    fn fsync(&self, _: &Request, _: INodeNo, fh: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        match self.sync(fh) {
            Ok(None) => reply.ok(),
            Ok(Some(late)) => drop(self.runtime.spawn(async move {
                tokio::time::sleep(late).await;
                reply.ok();
            })),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(locked(&self.session).handle(), FopenFlags::empty());
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let entries = match self.entries(ino, fh, offset == 0) {
            Ok(entries) => entries,
            Err(e) => return reply.error(Errno::from(e)),
        };
        for ((number, kind, name), next) in entries.iter().zip(1..).skip(offset as usize) {
            if reply.add(*number, next, *kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(&self, _: &Request, _: INodeNo, fh: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        locked(&self.session).lists.remove(&fh.0);
        reply.ok();
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        done(self.disk.allowed(DiskCall::Fsync, false), reply);
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let full = self.disk.rules().full;
        match rustix::fs::statvfs(self.disk.root()) {
            Ok(it) => reply.statfs(
                it.f_blocks,
                if full { 0 } else { it.f_bfree },
                if full { 0 } else { it.f_bavail },
                it.f_files,
                it.f_ffree,
                u32::try_from(it.f_bsize).unwrap_or(4096),
                u32::try_from(it.f_namemax).unwrap_or(255),
                u32::try_from(it.f_frsize).unwrap_or(4096),
            ),
            Err(e) => reply.error(Errno::from(io::Error::from(e))),
        }
    }

    fn setxattr(
        &self,
        _: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: i32,
        _position: u32,
        reply: ReplyEmpty,
    ) {
        done(self.set_extended(ino, name, value, flags), reply);
    }

    fn getxattr(&self, _: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        extended(self.extended(ino, Some(name), size), size, reply);
    }

    fn listxattr(&self, _: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        extended(self.extended(ino, None, size), size, reply);
    }

    fn removexattr(&self, _: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        done(self.remove_extended(ino, name), reply);
    }

    fn fallocate(
        &self,
        _: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        done(self.allocate(fh, offset, length, mode), reply);
    }

    fn lseek(
        &self,
        _: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: i64,
        whence: i32,
        reply: ReplyLseek,
    ) {
        match self.seek(fh, offset, whence) {
            Ok(found) => reply.offset(found.cast_signed()),
            Err(e) => reply.error(Errno::from(e)),
        }
    }
}
