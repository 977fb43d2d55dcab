//! Maps the inode numbers that the kernel sees to file names on disk.
//!
//! A file keeps its inode number for as long as it exists, even if it is renamed or the node
//! restarts.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::SystemTime;

use fuser::INodeNo;

/// Maximum directory depth.
const DEPTH_MAX: usize = 4096;

/// Identifies a real file. The creation time distinguishes files that reuse an inode number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct FileIdentity {
    device: u64,
    inode: u64,
    created: Option<SystemTime>,
}

impl FileIdentity {
    fn from_metadata(metadata: &Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            created: metadata.created().ok(),
        }
    }
}

/// A directory entry: the inode number of the directory, and the entry's name.
pub(super) type DirectoryName = (u64, OsString);

#[derive(Debug)]
struct TrackedFile {
    identity: FileIdentity,
    names: Vec<DirectoryName>,
}

#[derive(Debug, Default)]
pub(super) struct InodeTable {
    nodes: HashMap<u64, TrackedFile>,
    numbers: HashMap<FileIdentity, u64>,
    names: HashMap<DirectoryName, u64>,
    last_number: u64,
    /// An overlay gives a file a new identity when it is first changed. There, a known name decides.
    is_on_overlay: bool,
}

impl InodeTable {
    pub(super) fn on_overlay() -> Self {
        Self {
            is_on_overlay: true,
            ..Self::default()
        }
    }

    /// The path of a file relative to the root; `None` if it has no name.
    pub(super) fn relative_path(&self, inode: u64) -> Option<PathBuf> {
        Self::path_by(inode, |inode| self.first_name(inode))
    }

    /// One of a file's names. With several hard links, any name leads to the file.
    pub(super) fn first_name(&self, inode: u64) -> Option<&DirectoryName> {
        self.nodes.get(&inode)?.names.first()
    }

    /// The path of a file relative to the root, given the name of each file.
    pub(super) fn path_by<'a>(
        inode: u64,
        name_of: impl Fn(u64) -> Option<&'a DirectoryName>,
    ) -> Option<PathBuf> {
        let (mut names, mut current) = (Vec::new(), inode);
        while current != INodeNo::ROOT.0 {
            let (parent, name) = name_of(current)?;
            names.push(name);
            current = *parent;
            if names.len() > DEPTH_MAX {
                return None;
            }
        }
        Some(names.into_iter().rev().collect())
    }

    /// Returns the inode number of the file with this name, if known.
    pub(super) fn find_inode(&self, name: &DirectoryName) -> Option<u64> {
        self.names.get(name).copied()
    }

    pub(super) fn parent_inode(&self, inode: u64) -> Option<u64> {
        Some(self.first_name(inode)?.0)
    }

    pub(super) fn ancestors(&self, inode: u64) -> impl Iterator<Item = u64> {
        std::iter::successors(self.parent_inode(inode), |it| self.parent_inode(*it)).take(DEPTH_MAX)
    }

    pub(super) fn has_other_names(&self, inode: u64) -> bool {
        self.nodes
            .get(&inode)
            .is_some_and(|node| node.names.len() > 1)
    }

    /// Returns the inode number of a file. Assigns a new one if the file is not in the table yet.
    pub(super) fn get_or_assign_inode(&mut self, metadata: &Metadata) -> u64 {
        let identity = FileIdentity::from_metadata(metadata);
        if let Some(number) = self.numbers.get(&identity) {
            return *number;
        }
        // Numbers are never reused, and start above the one that FUSE reserves for the root.
        self.last_number = self.last_number.max(INodeNo::ROOT.0) + 1;
        self.numbers.insert(identity, self.last_number);
        let names = Vec::new();
        self.nodes
            .insert(self.last_number, TrackedFile { identity, names });
        self.last_number
    }

    /// Returns the inode number of the file that was found under a name, and notes that name.
    pub(super) fn register(&mut self, name: DirectoryName, metadata: &Metadata) -> u64 {
        if let Some(known) = self.find_inode(&name) {
            self.follow_copy(known, metadata);
        }
        let number = self.get_or_assign_inode(metadata);
        self.add_name(number, name);
        number
    }

    /// Notes the identity that a file has now, if an overlay may have copied it.
    pub(super) fn follow_copy(&mut self, inode: u64, metadata: &Metadata) {
        if let Some(file) = self.nodes.get_mut(&inode).filter(|_| self.is_on_overlay) {
            self.numbers.remove(&file.identity);
            file.identity = FileIdentity::from_metadata(metadata);
            self.numbers.insert(file.identity, inode);
        }
    }

    /// Whether `metadata` belongs to the file with this inode number.
    pub(super) fn matches_identity(&self, inode: u64, metadata: &Metadata) -> bool {
        self.numbers.get(&FileIdentity::from_metadata(metadata)) == Some(&inode)
    }

    /// Assigns a name to a file, and removes that name from any other file.
    pub(super) fn add_name(&mut self, inode: u64, name: DirectoryName) {
        if self.names.get(&name) == Some(&inode) {
            return;
        }
        if let Some(before) = self.remove_name(&name) {
            self.forget_if_unlinked(before);
        }
        if let Some(node) = self.nodes.get_mut(&inode) {
            node.names.push(name.clone());
            self.names.insert(name, inode);
        }
    }

    /// Removes a directory entry. Returns the inode number of the file that it referred to.
    pub(super) fn remove_name(&mut self, name: &DirectoryName) -> Option<u64> {
        let number = self.names.remove(name)?;
        if let Some(node) = self.nodes.get_mut(&number) {
            node.names.retain(|other| other != name);
        }
        Some(number)
    }

    /// Forgets all names, after they were changed outside of the layer. Files keep their numbers.
    pub(super) fn forget_names(&mut self) {
        self.names.clear();
        self.nodes.values_mut().for_each(|node| node.names.clear());
    }

    /// Removes a file from the table if it has no name left. Returns whether it was removed.
    pub(super) fn forget_if_unlinked(&mut self, inode: u64) -> bool {
        if self
            .nodes
            .get(&inode)
            .is_none_or(|node| !node.names.is_empty())
        {
            return false;
        }
        if let Some(node) = self.nodes.remove(&inode) {
            self.numbers.remove(&node.identity);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOP: u64 = INodeNo::ROOT.0;

    fn name(parent: u64, name: &str) -> DirectoryName {
        (parent, name.into())
    }

    #[test]
    fn a_file_keeps_its_number_when_it_or_a_directory_above_it_gets_another_name() {
        let real_path = tempfile::tempdir().unwrap();
        std::fs::write(real_path.path().join("x"), "").unwrap();
        let directory = real_path.path().metadata().unwrap();
        let file = real_path.path().join("x").metadata().unwrap();
        let mut tree = InodeTable::default();
        assert_eq!(tree.relative_path(TOP), Some(PathBuf::new()));
        let dir = tree.get_or_assign_inode(&directory);
        tree.add_name(dir, name(TOP, "a"));
        let x = tree.get_or_assign_inode(&file);
        tree.add_name(x, name(dir, "x"));
        assert_eq!(tree.relative_path(x), Some("a/x".into()));
        tree.remove_name(&name(TOP, "a"));
        tree.add_name(dir, name(TOP, "b"));
        assert_eq!(tree.relative_path(x), Some("b/x".into()));
        tree.add_name(x, name(TOP, "y"));
        assert!(tree.has_other_names(x));
        assert_eq!(tree.remove_name(&name(dir, "x")), Some(x));
        assert_eq!(tree.relative_path(x), Some("y".into()));
        assert!(!tree.forget_if_unlinked(x));
        tree.remove_name(&name(TOP, "y"));
        assert_eq!(
            (tree.relative_path(x), tree.get_or_assign_inode(&file)),
            (None, x)
        );
        assert!(tree.forget_if_unlinked(x));
        assert_ne!(tree.get_or_assign_inode(&file), x);
    }
}
