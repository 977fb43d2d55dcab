//! The FUSE file system, with one method for each kernel request.
//!
//! Requests are handled one at a time. The page cache stays enabled so that files can be
//! memory-mapped, but the kernel still passes each write to this layer immediately. Unimplemented
//! requests return `ENOSYS`, after which the kernel handles them itself.

use std::ffi::OsStr;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyLseek, ReplyOpen,
    ReplyStatfs, ReplyWrite, ReplyXattr, Request, SecurityContext, SetAttr, Whence, WriteFlags,
    XattrFlags,
};
use rustix::fs::CWD;

use super::attributes::{AttributeChanges, file_attributes};
use super::directory_log::SyncScope;
use super::points::FileCall;
use super::session::PassThrough;
use super::syncs::SyncRequest;
use super::system_calls::FileAccess;
use crate::lock_mutex;

const GENERATION: Generation = Generation(0);

fn permission_bits(mode: Mode) -> u32 {
    mode.bits().into()
}

const fn system_file_type(kind: FileType) -> rustix::fs::FileType {
    use rustix::fs::FileType as System;
    match kind {
        FileType::NamedPipe => System::Fifo,
        FileType::CharDevice => System::CharacterDevice,
        FileType::BlockDevice => System::BlockDevice,
        FileType::Directory => System::Directory,
        FileType::RegularFile => System::RegularFile,
        FileType::Symlink => System::Symlink,
        FileType::Socket => System::Socket,
    }
}

fn reply_empty(result: io::Result<()>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(e) => reply.error(Errno::from(e)),
    }
}

fn reply_xattr(value: io::Result<(usize, Vec<u8>)>, size: u32, reply: ReplyXattr) {
    match value {
        Ok((length, _)) if size == 0 => reply.size(length as u32),
        Ok((_, value)) => reply.data(&value),
        Err(e) => reply.error(Errno::from(e)),
    }
}

impl PassThrough {
    fn reply_entry(&self, result: io::Result<FileAttr>, reply: ReplyEntry) {
        match result {
            Ok(attributes) => reply.entry(&self.disk.watches.cache_time(), &attributes, GENERATION),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn reply_attr(&self, result: io::Result<FileAttr>, reply: ReplyAttr) {
        match result {
            Ok(attributes) => reply.attr(&self.disk.watches.cache_time(), &attributes),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn reply_created(
        &self,
        (thread, flags): (u32, i32),
        result: io::Result<(FileAttr, FileHandle)>,
        reply: ReplyCreate,
    ) {
        match result {
            Ok((attributes, handle)) => {
                self.note_opener(thread, handle, flags);
                reply.created(
                    &self.disk.watches.cache_time(),
                    &attributes,
                    GENERATION,
                    handle,
                    FopenFlags::empty(),
                );
            }
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn sync_and_reply(
        &self,
        (thread, handle): (u32, FileHandle),
        scope: SyncScope,
        sync: SyncRequest,
        reply: ReplyEmpty,
    ) {
        self.report_access(thread, INodeNo(scope.inode()), FileAccess::Use);
        match self.perform_sync(thread, scope, || self.begin_sync(handle, &sync)) {
            // Reply from a task, so that a slow fsync does not block other requests.
            Ok(Some(delay)) => {
                let synced = self.disk.sync_after(sync, delay);
                self.runtime
                    .spawn(async move { reply_empty(synced.await, reply) });
            }
            result => reply_empty(result.map(drop), reply),
        }
    }
}

impl Filesystem for PassThrough {
    /// Tells the kernel that this file system clears the set-user-ID bit itself. That saves one
    /// request before each write.
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Older kernels lack this capability, and keep sending the extra request.
        let _ = config.add_capabilities(InitFlags::FUSE_HANDLE_KILLPRIV_V2);
        // With this capability, a short direct write fails with `EIO`, and its parts lose their order.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let found = self.lookup_name(parent, name);
        let kind = found.as_ref().ok().map(|attributes| attributes.kind);
        self.report_access(request.pid(), parent, FileAccess::Lookup(name, kind));
        self.reply_entry(found, reply);
    }

    fn forget(&self, _: &Request, ino: INodeNo, nlookup: u64) {
        self.release_lookups(ino.0, nlookup);
    }

    fn getattr(&self, request: &Request, ino: INodeNo, fh: Option<FileHandle>, reply: ReplyAttr) {
        let metadata = self.read_metadata(ino, fh);
        // The kernel checks the permissions of each directory in a path.
        if metadata.as_ref().is_ok_and(|metadata| !metadata.is_dir()) {
            self.report_access(request.pid(), ino, FileAccess::Use);
        }
        self.reply_attr(
            metadata.map(|metadata| file_attributes(ino.0, &metadata)),
            reply,
        );
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        attributes: SetAttr,
        fh: Option<FileHandle>,
        kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        self.report_access(request.pid(), ino, FileAccess::Use);
        let changes = AttributeChanges {
            mode: attributes.mode.map(permission_bits),
            uid: attributes.uid,
            gid: attributes.gid,
            length: attributes.size,
            accessed: attributes.atime,
            modified: attributes.mtime,
            clears_set_id: kill_suid_gid,
        };
        let change = || self.set_attributes(ino, fh, &changes);
        let changed = match changes.length {
            Some(_) => self.perform(request.pid(), (FileCall::Truncate, &[(ino, None)]), change),
            None => change(),
        };
        self.reply_attr(changed, reply);
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        let target = self
            .open_path_handle(ino)
            .and_then(|link| Ok(rustix::fs::readlinkat(link, "", Vec::new())?));
        match target {
            Ok(target) => reply.data(target.as_bytes()),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _umask: Mode,
        rdev: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let (kind, mode) = (system_file_type(kind), permission_bits(mode));
        let make = |path: &Path| {
            let mode = rustix::fs::Mode::from_raw_mode(mode);
            Ok(rustix::fs::mknodat(CWD, path, kind, mode, rdev.into())?)
        };
        let call = (FileCall::Create, &[(parent, Some(name))][..]);
        let create = || self.create_entry((parent, name), (owner, mode), make);
        self.reply_entry(self.perform(request.pid(), call, create), reply);
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mode = permission_bits(mode);
        let make = |path: &Path| std::fs::DirBuilder::new().mode(mode).create(path);
        let call = (FileCall::Mkdir, &[(parent, Some(name))][..]);
        let create = || self.create_entry((parent, name), (owner, mode), make);
        self.reply_entry(self.perform(request.pid(), call, create), reply);
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let call = (FileCall::Unlink, &[(parent, Some(name))][..]);
        let remove = || self.remove_entry(parent, name, |path| std::fs::remove_file(path));
        reply_empty(self.perform(request.pid(), call, remove), reply);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let call = (FileCall::Rmdir, &[(parent, Some(name))][..]);
        let remove = || self.remove_entry(parent, name, |path| std::fs::remove_dir(path));
        reply_empty(self.perform(request.pid(), call, remove), reply);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let make = |path: &Path| std::os::unix::fs::symlink(target, path);
        let call = (FileCall::Symlink, &[(parent, Some(name))][..]);
        let create = || self.create_entry((parent, name), (owner, 0), make);
        self.reply_entry(self.perform(request.pid(), call, create), reply);
    }

    fn rename(
        &self,
        request: &Request,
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
        let rename = || match (
            self.resolve_entry(parent, name),
            self.resolve_entry(newparent, newname),
        ) {
            (Ok(from), Ok(to)) => self.rename_entry(from, to, flags),
            (Err(e), _) | (_, Err(e)) => Err(e),
        };
        let names = [(parent, Some(name)), (newparent, Some(newname))];
        reply_empty(
            self.perform(request.pid(), (FileCall::Rename, &names), rename),
            reply,
        );
    }

    fn link(
        &self,
        request: &Request,
        ino: INodeNo,
        newparent: INodeNo,
        newname: &OsStr,
        reply: ReplyEntry,
    ) {
        let call = (FileCall::Link, &[(newparent, Some(newname))][..]);
        let link = || self.create_hard_link(ino, newparent, newname);
        self.reply_entry(self.perform(request.pid(), call, link), reply);
    }

    fn open(&self, request: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let opened = self.open_inode(ino, flags);
        match opened.inspect(|(handle, _)| self.note_opener(request.pid(), *handle, flags.0)) {
            Ok((handle, true)) => reply.opened(handle, FopenFlags::FOPEN_KEEP_CACHE),
            Ok((handle, false)) => reply.opened(handle, FopenFlags::empty()),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let call = (FileCall::Create, &[(parent, Some(name))][..]);
        let create = || self.create_and_open((parent, name), (owner, permission_bits(mode)));
        let created = self.perform(request.pid(), call, create);
        self.reply_created((request.pid(), flags.0), created, reply);
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: Mode,
        _umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let created = self.create_tmpfile(parent, (owner, permission_bits(mode)));
        self.reply_created((request.pid(), flags.0), created, reply);
    }

    fn read(
        &self,
        request: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.report_access(request.pid(), ino, FileAccess::Use);
        match self.read_range(fh, offset, size) {
            Ok(bytes) => reply.data(&bytes),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn write(
        &self,
        request: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let write = || self.write_range(fh, offset, data, write_flags);
        // Pages of a memory-mapped file were changed earlier, and survive a crash of the process.
        let written = if write_flags.contains(WriteFlags::FUSE_WRITE_CACHE) {
            write()
        } else {
            self.report_access(request.pid(), ino, FileAccess::Use);
            // `O_SYNC` includes the bit of `O_DSYNC`.
            let is_synchronous = flags.0 & nix::libc::O_DSYNC != 0;
            let bytes = offset..offset.saturating_add(data.len() as u64);
            self.perform_write(request.pid(), (ino, fh), (bytes, is_synchronous), write)
        };
        match written {
            Ok(count) => reply.written(count as u32),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    /// Costs a request for each `close`, so only a shared disk supports it.
    fn flush(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        _: LockOwner,
        reply: ReplyEmpty,
    ) {
        if !self.disk.is_shared() {
            return reply.error(Errno::ENOSYS);
        }
        self.report_access(request.pid(), ino, FileAccess::Close);
        reply.ok();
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
        let mut session = lock_mutex(&self.session);
        session.open.remove(&fh.0);
        session.mappable.remove(&fh.0);
        session.unreported_errors.remove(&fh.0);
        reply.ok();
    }

    fn fsync(
        &self,
        request: &Request,
        ino: INodeNo,
        fh: FileHandle,
        datasync: bool,
        reply: ReplyEmpty,
    ) {
        let scope = match datasync {
            true => SyncScope::FileData(ino.0),
            false => SyncScope::File(ino.0),
        };
        match self.file_sync_request(request.pid(), fh, scope) {
            Ok(sync) => self.sync_and_reply((request.pid(), fh), scope, sync, reply),
            Err(e) => reply.error(Errno::from(e)),
        }
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(lock_mutex(&self.session).next_handle(), FopenFlags::empty());
    }

    fn readdir(
        &self,
        request: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        self.report_access(request.pid(), ino, FileAccess::Use);
        let entries = match self.directory_snapshot(ino, fh, offset == 0) {
            Ok(entries) => entries,
            Err(e) => return reply.error(Errno::from(e)),
        };
        // Each entry carries the offset of its successor. `add` returns true when the reply is
        // full.
        for ((number, kind, name), next) in entries.iter().zip(1..).skip(offset as usize) {
            if reply.add(*number, next, *kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(&self, _: &Request, _: INodeNo, fh: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        lock_mutex(&self.session).lists.remove(&fh.0);
        reply.ok();
    }

    fn fsyncdir(
        &self,
        request: &Request,
        ino: INodeNo,
        fh: FileHandle,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let scope = SyncScope::Directory(ino.0);
        self.sync_and_reply(
            (request.pid(), fh),
            scope,
            SyncRequest::Directory(scope),
            reply,
        );
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        // A full disk must also look full to programs that check the free space.
        let full = self.disk.rules().full;
        match rustix::fs::statvfs(self.disk.root()) {
            Ok(stats) => reply.statfs(
                stats.f_blocks,
                if full { 0 } else { stats.f_bfree },
                if full { 0 } else { stats.f_bavail },
                stats.f_files,
                stats.f_ffree,
                u32::try_from(stats.f_bsize).unwrap_or(4096),
                u32::try_from(stats.f_namemax).unwrap_or(255),
                u32::try_from(stats.f_frsize).unwrap_or(4096),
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
        flags: XattrFlags,
        _position: u32,
        _kill_sgid: bool,
        reply: ReplyEmpty,
    ) {
        reply_empty(self.set_xattr(ino, name, value, flags.bits()), reply);
    }

    fn getxattr(&self, _: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        reply_xattr(self.get_or_list_xattr(ino, Some(name), size), size, reply);
    }

    fn listxattr(&self, _: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        reply_xattr(self.get_or_list_xattr(ino, None, size), size, reply);
    }

    fn removexattr(&self, _: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.remove_xattr(ino, name), reply);
    }

    fn fallocate(
        &self,
        request: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        self.report_access(request.pid(), ino, FileAccess::Use);
        let call = (FileCall::Fallocate, &[(ino, None)][..]);
        let allocate = || self.allocate_range(fh, offset, length, mode.bits());
        reply_empty(self.perform(request.pid(), call, allocate), reply);
    }

    fn lseek(
        &self,
        _: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        whence: Whence,
        reply: ReplyLseek,
    ) {
        match self.seek_data_or_hole(fh, offset, whence) {
            Ok(position) => reply.offset(position),
            Err(e) => reply.error(Errno::from(e)),
        }
    }
}
