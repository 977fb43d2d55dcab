//! Names of files: finding, creating, renaming and removing them.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fuser::{FileAttr, FileHandle, FileType, INodeNo, Owner};
use rustix::fs::{AtFlags, CWD, Gid, RenameFlags, Uid};

use super::DiskCall;
use super::attributes::attributes;
use super::session::{DirectoryEntry, PassThrough, pinned, through};
use super::tree::DirectoryName;
use crate::locked;

/// The bits of a mode that a change of owner clears.
const SET_ID: u32 = 0o6000;
const SET_GROUP: u32 = 0o2000;

impl PassThrough {
    pub(super) fn entry(
        &self,
        parent: INodeNo,
        name: &OsStr,
    ) -> io::Result<(DirectoryName, PathBuf)> {
        let path = self.real(parent)?.join(name);
        Ok(((parent.0, name.to_owned()), path))
    }

    /// Looks a name up; from now on the kernel refers to the file by its number.
    pub(super) fn found(&self, parent: INodeNo, name: &OsStr) -> io::Result<FileAttr> {
        let (name, path) = self.entry(parent, name)?;
        let metadata = path.symlink_metadata()?;
        Ok(self.known(name, &metadata))
    }

    fn known(&self, name: DirectoryName, metadata: &Metadata) -> FileAttr {
        let number = {
            let tree = &mut locked(&self.disk.content).tree;
            let number = tree.number(metadata);
            tree.named(number, name);
            number
        };
        locked(&self.session).told(attributes(number, metadata))
    }

    /// Creates a file, directory or link by calling `make` with its path.
    pub(super) fn make(
        &self,
        (parent, name): (INodeNo, &OsStr),
        (owner, mode): (Owner, u32),
        make: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<FileAttr> {
        self.disk.allowed(DiskCall::Write, true)?;
        let (_, path) = self.entry(parent, name)?;
        make(&path)?;
        self.give(&pinned(&path)?, parent, (owner, mode))?;
        let made = self.found(parent, name)?;
        if made.kind == FileType::RegularFile {
            locked(&self.disk.content).unsynced.made(made.ino.0);
        }
        Ok(made)
    }

    pub(super) fn create(
        &self,
        (parent, name): (INodeNo, &OsStr),
        (owner, mode): (Owner, u32),
    ) -> io::Result<(FileAttr, FileHandle)> {
        self.disk.allowed(DiskCall::Write, true)?;
        let (name, path) = self.entry(parent, name)?;
        let file = new(&path, mode, |options| options.create_new(true))?;
        let metadata = self.give(&file, parent, (owner, mode))?;
        Ok(self.begun(self.known(name, &metadata), file))
    }

    /// Creates and opens a file without a name (`O_TMPFILE`).
    pub(super) fn create_unnamed(
        &self,
        parent: INodeNo,
        (owner, mode): (Owner, u32),
    ) -> io::Result<(FileAttr, FileHandle)> {
        self.disk.allowed(DiskCall::Write, true)?;
        let unnamed = rustix::fs::OFlags::TMPFILE.bits() as i32;
        let file = new(&self.real(parent)?, mode, |options| {
            options.custom_flags(unnamed)
        })?;
        let metadata = self.give(&file, parent, (owner, mode))?;
        let number = locked(&self.disk.content).tree.number(&metadata);
        let held = Arc::new(file.try_clone()?);
        let mut session = locked(&self.session);
        session.held.insert(number, held);
        let attributes = session.told(attributes(number, &metadata));
        drop(session);
        Ok(self.begun(attributes, file))
    }

    /// Registers a new file as open and unsynced.
    fn begun(&self, made: FileAttr, file: File) -> (FileAttr, FileHandle) {
        locked(&self.disk.content).unsynced.made(made.ino.0);
        (made, locked(&self.session).opened(made.ino.0, file))
    }

    /// Gives a file to the process that created it, with the group that the directory demands.
    fn give(
        &self,
        file: &File,
        parent: INodeNo,
        (owner, mode): (Owner, u32),
    ) -> io::Result<Metadata> {
        let metadata = file.metadata()?;
        if (metadata.uid(), metadata.gid()) == (owner.uid, owner.gid) {
            return Ok(metadata);
        }
        let hands_down = self.metadata(parent, None)?.mode() & SET_GROUP != 0;
        let group = (!hands_down).then(|| Gid::from_raw(owner.gid));
        let user = Some(Uid::from_raw(owner.uid));
        // Without the right to change owners, no node runs as another user, so this does no harm.
        if rustix::fs::chownat(file, "", user, group, AtFlags::EMPTY_PATH).is_ok()
            && metadata.mode() & mode & SET_ID != 0
        {
            let mode = std::fs::Permissions::from_mode(metadata.mode() & 0o7777);
            std::fs::set_permissions(through(file), mode)?;
        }
        file.metadata()
    }

    /// Removes a name by calling `remove` with its path.
    pub(super) fn remove(
        &self,
        parent: INodeNo,
        name: &OsStr,
        remove: fn(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        self.disk.allowed(DiskCall::Write, false)?;
        let (name, path) = self.entry(parent, name)?;
        let last = self.last_of(&name, &path);
        remove(&path)?;
        self.unnamed(&name, last);
        Ok(())
    }

    pub(super) fn link(
        &self,
        number: INodeNo,
        parent: INodeNo,
        name: &OsStr,
    ) -> io::Result<FileAttr> {
        self.disk.allowed(DiskCall::Write, true)?;
        let (_, to) = self.entry(parent, name)?;
        let is_held = locked(&self.session).held.contains_key(&number.0);
        let follow = if is_held {
            AtFlags::SYMLINK_FOLLOW
        } else {
            AtFlags::empty()
        };
        rustix::fs::linkat(CWD, self.real(number)?, CWD, to, follow)?;
        let found = self.found(parent, name)?;
        locked(&self.session).held.remove(&number.0);
        Ok(found)
    }

    /// Renames a file, or exchanges the names of two.
    pub(super) fn rename(
        &self,
        (from, from_path): (DirectoryName, PathBuf),
        (to, to_path): (DirectoryName, PathBuf),
        flags: RenameFlags,
    ) -> io::Result<()> {
        self.disk.allowed(DiskCall::Write, false)?;
        let exchange = flags.contains(RenameFlags::EXCHANGE);
        let last = (!exchange).then(|| self.last_of(&to, &to_path)).flatten();
        rustix::fs::renameat_with(CWD, from_path, CWD, to_path, flags)?;
        let (moved, other) = {
            let tree = &locked(&self.disk.content).tree;
            (tree.at(&from), tree.at(&to))
        };
        // Both names belong to one file: renaming changes nothing.
        if moved == other {
            return Ok(());
        }
        self.unnamed(&to, last);
        let tree = &mut locked(&self.disk.content).tree;
        tree.unnamed(&from);
        if let Some(moved) = moved {
            tree.named(moved, to);
        }
        if let Some(other) = other.filter(|_| exchange) {
            tree.named(other, from);
        }
        Ok(())
    }

    /// The entries of a directory by name, as they are now: none is skipped by removals.
    pub(super) fn entries(
        &self,
        number: INodeNo,
        handle: FileHandle,
        from_start: bool,
    ) -> io::Result<Arc<Vec<DirectoryEntry>>> {
        if !from_start && let Some(list) = locked(&self.session).lists.get(&handle.0) {
            return Ok(Arc::clone(list));
        }
        let list = Arc::new(self.list(number)?);
        let lists = &mut locked(&self.session).lists;
        lists.insert(handle.0, Arc::clone(&list));
        Ok(list)
    }

    fn list(&self, number: INodeNo) -> io::Result<Vec<DirectoryEntry>> {
        let parent = locked(&self.disk.content).tree.parent(number.0);
        let parent = parent.map_or(number, INodeNo);
        let mut entries = vec![
            (number, FileType::Directory, ".".into()),
            (parent, FileType::Directory, "..".into()),
        ];
        let path = self.real(number)?;
        let mut found: Vec<_> = match std::fs::read_dir(path) {
            Ok(found) => found.collect::<io::Result<_>>()?,
            // A removed directory is empty.
            Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(e),
        };
        found.sort_by_key(std::fs::DirEntry::file_name);
        for entry in found {
            let metadata = match entry.metadata() {
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            let name = entry.file_name();
            let kind = FileType::from_std(metadata.file_type()).unwrap_or(FileType::RegularFile);
            let tree = &mut locked(&self.disk.content).tree;
            let child = tree.number(&metadata);
            tree.named(child, (number.0, name.clone()));
            entries.push((INodeNo(child), kind, name));
        }
        Ok(entries)
    }
}

/// Creates a file, opened for reading too: old content is saved before it changes.
fn new(
    path: &Path,
    mode: u32,
    how: impl FnOnce(&mut std::fs::OpenOptions) -> &mut std::fs::OpenOptions,
) -> io::Result<File> {
    let mut options = std::fs::OpenOptions::new();
    how(options.read(true).write(true).mode(mode & 0o7777)).open(path)
}
