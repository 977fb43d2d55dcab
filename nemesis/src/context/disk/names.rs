//! Directory operations: looking up, creating, renaming and removing files.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fuser::{FileAttr, FileHandle, FileType, INodeNo, Owner};
use rustix::fs::{AtFlags, CWD, Gid, RenameFlags, Uid};

use super::DiskCall;
use super::attributes::file_attributes;
use super::directory_log::{DirectoryOperation, RemovedEntry};
use super::session::{DirectoryEntry, PassThrough, open_path_only, proc_fd_path};
use super::tree::DirectoryName;
use crate::lock_mutex;

/// The set-user-ID and set-group-ID bits of a file mode, which `chown` clears.
const SET_ID: u32 = 0o6000;
const SET_GROUP: u32 = 0o2000;

impl PassThrough {
    /// Returns the inode table's key for a directory entry, and the entry's real path.
    pub(super) fn resolve_entry(
        &self,
        parent: INodeNo,
        name: &OsStr,
    ) -> io::Result<(DirectoryName, PathBuf)> {
        let path = self.real_path(parent)?.join(name);
        Ok(((parent.0, name.to_owned()), path))
    }

    /// Looks up a name. Afterwards the kernel refers to the file by its inode number.
    pub(super) fn lookup_name(&self, parent: INodeNo, name: &OsStr) -> io::Result<FileAttr> {
        let (name, path) = self.resolve_entry(parent, name)?;
        let metadata = path.symlink_metadata()?;
        Ok(self.register_lookup(name, &metadata))
    }

    fn register_lookup(&self, name: DirectoryName, metadata: &Metadata) -> FileAttr {
        let number = lock_mutex(&self.disk.content).tree.register(name, metadata);
        lock_mutex(&self.session).count_lookup(file_attributes(number, metadata))
    }

    /// Creates a file, directory or link by calling `make` with its path.
    pub(super) fn create_entry(
        &self,
        (parent, name): (INodeNo, &OsStr),
        (owner, mode): (Owner, u32),
        make: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<FileAttr> {
        self.disk.fail_if_injected(DiskCall::Write, true)?;
        let (_, path) = self.resolve_entry(parent, name)?;
        make(&path)?;
        self.assign_owner(&open_path_only(&path)?, parent, (owner, mode))?;
        let created = self.lookup_name(parent, name)?;
        if created.kind == FileType::RegularFile {
            lock_mutex(&self.disk.content).unsynced.made(created.ino.0);
        }
        self.log_creation("create", (parent, name), &created);
        Ok(created)
    }

    /// Logs a directory operation, so that a power failure can undo it. `describe` gets the call with its paths.
    fn log_operation(
        &self,
        call: &str,
        names: &[&DirectoryName],
        describe: impl FnOnce(String) -> DirectoryOperation,
    ) {
        let operands: Vec<_> = names
            .iter()
            .map(|(parent, name)| (INodeNo(*parent), Some(&**name)))
            .collect();
        let paths = self.describe_operands(&operands).unwrap_or_default();
        let operation = describe(format!("{call}({})", paths.join(", ")));
        lock_mutex(&self.disk.content).names.push(operation);
    }

    fn log_creation(&self, call: &str, (parent, name): (INodeNo, &OsStr), created: &FileAttr) {
        let (name, is_directory) = (
            (parent.0, name.to_owned()),
            created.kind == FileType::Directory,
        );
        self.log_operation(
            if is_directory { "mkdir" } else { call },
            &[&name],
            |text| DirectoryOperation {
                text,
                inode: created.ino.0,
                is_directory,
                from: None,
                to: Some(name.clone()),
                removed: None,
                exchanged: None,
            },
        );
    }

    /// Saves an entry that is about to be removed.
    fn save_entry(&self, name: &DirectoryName, path: &Path) -> Option<RemovedEntry> {
        let inode = lock_mutex(&self.disk.content).tree.find_inode(name);
        RemovedEntry::save(inode?, path)
    }

    pub(super) fn create_and_open(
        &self,
        (parent, name): (INodeNo, &OsStr),
        (owner, mode): (Owner, u32),
    ) -> io::Result<(FileAttr, FileHandle)> {
        self.disk.fail_if_injected(DiskCall::Write, true)?;
        let (entry, path) = self.resolve_entry(parent, name)?;
        let file = create_file(&path, mode, |options| options.create_new(true))?;
        let metadata = self.assign_owner(&file, parent, (owner, mode))?;
        let created = self.register_lookup(entry, &metadata);
        self.log_creation("create", (parent, name), &created);
        Ok(self.register_new_file(created, file))
    }

    /// Creates and opens a file without a name (`O_TMPFILE`).
    pub(super) fn create_tmpfile(
        &self,
        parent: INodeNo,
        (owner, mode): (Owner, u32),
    ) -> io::Result<(FileAttr, FileHandle)> {
        self.disk.fail_if_injected(DiskCall::Write, true)?;
        let unnamed = rustix::fs::OFlags::TMPFILE.bits() as i32;
        let file = create_file(&self.real_path(parent)?, mode, |options| {
            options.custom_flags(unnamed)
        })?;
        let metadata = self.assign_owner(&file, parent, (owner, mode))?;
        let number = lock_mutex(&self.disk.content)
            .tree
            .get_or_assign_inode(&metadata);
        let held = Arc::new(file.try_clone()?);
        let mut session = lock_mutex(&self.session);
        session.held.insert(number, held);
        let attributes = session.count_lookup(file_attributes(number, &metadata));
        drop(session);
        Ok(self.register_new_file(attributes, file))
    }

    /// Registers a new file as open and unsynced.
    fn register_new_file(&self, created: FileAttr, file: File) -> (FileAttr, FileHandle) {
        lock_mutex(&self.disk.content).unsynced.made(created.ino.0);
        (
            created,
            lock_mutex(&self.session).register_open(created.ino.0, file),
        )
    }

    /// Makes the creating process the owner of a file. A set-group-ID directory determines the group.
    fn assign_owner(
        &self,
        file: &File,
        parent: INodeNo,
        (owner, mode): (Owner, u32),
    ) -> io::Result<Metadata> {
        let metadata = file.metadata()?;
        if (metadata.uid(), metadata.gid()) == (owner.uid, owner.gid) {
            return Ok(metadata);
        }
        let inherits_group = self.read_metadata(parent, None)?.mode() & SET_GROUP != 0;
        let group = (!inherits_group).then(|| Gid::from_raw(owner.gid));
        let user = Some(Uid::from_raw(owner.uid));
        // A failed `chown` is harmless: if this process may not change owners, it cannot have
        // started nodes as another user either.
        if rustix::fs::chownat(file, "", user, group, AtFlags::EMPTY_PATH).is_ok()
            && metadata.mode() & mode & SET_ID != 0
        {
            // `chown` has cleared the set-ID bits, so restore them.
            let mode = std::fs::Permissions::from_mode(metadata.mode() & 0o7777);
            std::fs::set_permissions(proc_fd_path(file), mode)?;
        }
        file.metadata()
    }

    /// Removes a name by calling `remove` with its path.
    pub(super) fn remove_entry(
        &self,
        parent: INodeNo,
        name: &OsStr,
        remove: fn(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        self.disk.fail_if_injected(DiskCall::Write, false)?;
        let (name, path) = self.resolve_entry(parent, name)?;
        // Open the file before its last name is removed, so that a process that still uses the file
        // can continue to do so.
        let orphan = self.pin_if_last_name(&name, &path);
        let removed = self.save_entry(&name, &path);
        remove(&path)?;
        if let Some(removed) = removed {
            let is_directory = removed.metadata.is_dir();
            let call = if is_directory { "rmdir" } else { "unlink" };
            self.log_operation(call, &[&name], |text| DirectoryOperation {
                text,
                inode: removed.inode,
                is_directory,
                from: Some(name.clone()),
                to: None,
                removed: Some(removed),
                exchanged: None,
            });
        }
        self.remove_name(&name, orphan);
        Ok(())
    }

    pub(super) fn create_hard_link(
        &self,
        inode: INodeNo,
        parent: INodeNo,
        name: &OsStr,
    ) -> io::Result<FileAttr> {
        self.disk.fail_if_injected(DiskCall::Write, false)?;
        let (_, to) = self.resolve_entry(parent, name)?;
        let is_held = lock_mutex(&self.session).held.contains_key(&inode.0);
        // An unnamed file is reached through `/proc/self/fd`, a link that must be followed.
        let follow = if is_held {
            AtFlags::SYMLINK_FOLLOW
        } else {
            AtFlags::empty()
        };
        rustix::fs::linkat(CWD, self.real_path(inode)?, CWD, to, follow)?;
        let attributes = self.lookup_name(parent, name)?;
        lock_mutex(&self.session).held.remove(&inode.0);
        self.log_creation("link", (parent, name), &attributes);
        Ok(attributes)
    }

    /// Renames a file, or exchanges the names of two.
    pub(super) fn rename_entry(
        &self,
        (from, from_path): (DirectoryName, PathBuf),
        (to, to_path): (DirectoryName, PathBuf),
        flags: RenameFlags,
    ) -> io::Result<()> {
        self.disk.fail_if_injected(DiskCall::Write, false)?;
        let exchange = flags.contains(RenameFlags::EXCHANGE);
        let orphan = (!exchange)
            .then(|| self.pin_if_last_name(&to, &to_path))
            .flatten();
        let removed = self.save_entry(&to, &to_path).filter(|_| !exchange);
        rustix::fs::renameat_with(CWD, from_path, CWD, &to_path, flags)?;
        let (moved, other) = {
            let tree = &lock_mutex(&self.disk.content).tree;
            (tree.find_inode(&from), tree.find_inode(&to))
        };
        // Both names belong to one file: renaming changes nothing.
        if moved == other {
            return Ok(());
        }
        self.log_operation("rename", &[&from, &to], |text| DirectoryOperation {
            text,
            inode: moved.unwrap_or_default(),
            is_directory: to_path.symlink_metadata().is_ok_and(|it| it.is_dir()),
            from: Some(from.clone()),
            to: Some(to.clone()),
            removed,
            exchanged: other.filter(|_| exchange),
        });
        self.remove_name(&to, orphan);
        let tree = &mut lock_mutex(&self.disk.content).tree;
        tree.remove_name(&from);
        if let Some(moved) = moved {
            tree.add_name(moved, to);
        }
        // With `RENAME_EXCHANGE`, the displaced file takes the source's name.
        if let Some(other) = other.filter(|_| exchange) {
            tree.add_name(other, from);
        }
        Ok(())
    }

    /// Returns a sorted snapshot of a directory's entries. The snapshot is kept for each directory
    /// handle, so that concurrent removals do not make the reader skip entries.
    pub(super) fn directory_snapshot(
        &self,
        inode: INodeNo,
        handle: FileHandle,
        from_start: bool,
    ) -> io::Result<Arc<Vec<DirectoryEntry>>> {
        // A read from offset 0 (also after `rewinddir`) takes a fresh snapshot.
        if !from_start && let Some(list) = lock_mutex(&self.session).lists.get(&handle.0) {
            return Ok(Arc::clone(list));
        }
        let snapshot = Arc::new(self.read_directory(inode)?);
        let lists = &mut lock_mutex(&self.session).lists;
        lists.insert(handle.0, Arc::clone(&snapshot));
        Ok(snapshot)
    }

    fn read_directory(&self, inode: INodeNo) -> io::Result<Vec<DirectoryEntry>> {
        let parent = lock_mutex(&self.disk.content).tree.parent_inode(inode.0);
        let parent = parent.map_or(inode, INodeNo);
        let mut entries = vec![
            (inode, FileType::Directory, ".".into()),
            (parent, FileType::Directory, "..".into()),
        ];
        let path = self.real_path(inode)?;
        let mut children: Vec<_> = match std::fs::read_dir(path) {
            Ok(children) => children.collect::<io::Result<_>>()?,
            // A removed directory is empty.
            Err(e) if e.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(e) => return Err(e),
        };
        children.sort_by_key(std::fs::DirEntry::file_name);
        for entry in children {
            let metadata = match entry.metadata() {
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            let name = entry.file_name();
            let kind = FileType::from_std(metadata.file_type()).unwrap_or(FileType::RegularFile);
            let tree = &mut lock_mutex(&self.disk.content).tree;
            let child = tree.register((inode.0, name.clone()), &metadata);
            entries.push((INodeNo(child), kind, name));
        }
        Ok(entries)
    }
}

/// Creates a file and opens it for writing and reading. Read access is needed to save the old
/// content in the undo log before each change.
fn create_file(
    path: &Path,
    mode: u32,
    configure: impl FnOnce(&mut std::fs::OpenOptions) -> &mut std::fs::OpenOptions,
) -> io::Result<File> {
    let mut options = std::fs::OpenOptions::new();
    configure(options.read(true).write(true).mode(mode)).open(path)
}
