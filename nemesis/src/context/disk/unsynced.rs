//! An undo log for writes since each file's last sync.
//!
//! For each changed file it keeps the synced length, and the old content of each page (4 KiB)
//! within that length that was overwritten or truncated.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use serde::Serialize;

const PAGE: u64 = 4096;
/// Maximum size of the undo log, in pages (64 MiB). A file whose change exceeds this limit is
/// treated as synced.
const PAGES_MAX: usize = 16 << 10;

/// The effect of a simulated power failure on one file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LostWrites {
    /// Length before the failure, in bytes.
    pub length_before: u64,
    /// Restored length, in bytes.
    pub length: u64,
    /// Number of restored pages.
    pub pages: usize,
}

#[derive(Debug)]
struct UnsyncedFile {
    /// The file's length at its last sync, in bytes.
    length: u64,
    /// The synced content of each changed page, by page index. The file's last page may be partial.
    pages: BTreeMap<u64, Vec<u8>>,
}

/// The undo logs of all files with unsynced changes, by inode number.
#[derive(Debug, Default)]
pub struct UnsyncedFiles {
    files: HashMap<u64, UnsyncedFile>,
    pages: usize,
}

impl UnsyncedFiles {
    /// Registers a newly created file. Until it is synced, a power failure leaves it empty.
    pub fn made(&mut self, inode: u64) {
        self.synced(inode);
        let pages = BTreeMap::new();
        self.files.insert(inode, UnsyncedFile { length: 0, pages });
    }

    /// Saves the old content of bytes `from..to`. Call it before they are overwritten or truncated.
    ///
    /// # Errors
    /// Fails if the old content cannot be read.
    pub fn changing(&mut self, inode: u64, file: &File, from: u64, to: u64) -> io::Result<()> {
        let changed = match self.files.entry(inode) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(UnsyncedFile {
                length: file.metadata()?.len(),
                pages: BTreeMap::new(),
            }),
        };
        // Bytes beyond the synced length need no copy: restoring the length removes them.
        let end = to.min(changed.length);
        if from >= end {
            return Ok(());
        }
        for page in from / PAGE..end.div_ceil(PAGE) {
            // Only the first copy of a page holds its synced content.
            if changed.pages.contains_key(&page) {
                continue;
            }
            let mut old = vec![0; PAGE.min(changed.length - page * PAGE) as usize];
            file.read_exact_at(&mut old, page * PAGE)?;
            changed.pages.insert(page, old);
            self.pages += 1;
        }
        // Treating the file as synced is safe: a real disk may also persist writes before an fsync.
        if self.pages > PAGES_MAX {
            self.synced(inode);
        }
        Ok(())
    }

    /// Drops the undo log of a file that was synced or removed.
    pub fn synced(&mut self, inode: u64) {
        if let Some(changed) = self.files.remove(&inode) {
            self.pages -= changed.pages.len();
        }
    }

    /// Marks all files as synced.
    pub fn clear(&mut self) {
        self.files.clear();
        self.pages = 0;
    }

    /// Undoes all unsynced changes, and returns what each file lost. `open` opens a file by its
    /// inode number.
    ///
    /// # Errors
    /// Fails if a file cannot be restored.
    pub fn lose(
        &mut self,
        open: impl Fn(u64) -> io::Result<Option<File>>,
    ) -> io::Result<Vec<(u64, LostWrites)>> {
        let mut losses = Vec::new();
        self.pages = 0;
        for (id, changed) in std::mem::take(&mut self.files) {
            let Some(file) = open(id)? else { continue };
            let length_before = file.metadata()?.len();
            // Restoring the length drops appended data; the saved pages restore the rest.
            file.set_len(changed.length)?;
            for (page, old) in &changed.pages {
                file.write_all_at(old, page * PAGE)?;
            }
            file.sync_all()?;
            let (length, pages) = (changed.length, changed.pages.len());
            let lost = LostWrites {
                length_before,
                length,
                pages,
            };
            losses.push((id, lost));
        }
        Ok(losses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reopened(file: &File) -> impl Fn(u64) -> io::Result<Option<File>> {
        move |_| file.try_clone().map(Some)
    }

    fn content(file: &File) -> Vec<u8> {
        let mut bytes = vec![0; file.metadata().unwrap().len() as usize];
        file.read_exact_at(&mut bytes, 0).unwrap();
        bytes
    }

    #[test]
    fn a_file_is_restored_to_its_synced_content_after_any_change() {
        let file = tempfile::tempfile().unwrap();
        let old: Vec<u8> = (0..10_000_u32).map(|n| n as u8).collect();
        file.write_all_at(&old, 0).unwrap();
        let mut unsynced = UnsyncedFiles::default();
        for (at, bytes) in [(4_000, 200), (9_990, 5_000), (20_000, 1), (0, 1)] {
            unsynced.changing(1, &file, at, at + bytes).unwrap();
            file.write_all_at(&vec![b'x'; bytes as usize], at).unwrap();
        }
        unsynced.changing(1, &file, 50, u64::MAX).unwrap();
        file.set_len(50).unwrap();
        unsynced.changing(1, &file, 5_000, 5_001).unwrap();
        file.write_all_at(b"y", 5_000).unwrap();
        let lost = unsynced.lose(reopened(&file)).unwrap();
        assert_eq!(content(&file), old);
        let expected = LostWrites {
            length_before: 5_001,
            length: 10_000,
            pages: 3,
        };
        assert_eq!(lost, [(1, expected)]);
        assert!(unsynced.lose(reopened(&file)).unwrap().is_empty());
    }

    #[test]
    fn synced_data_survives_and_a_never_synced_file_becomes_empty() {
        let file = tempfile::tempfile().unwrap();
        let mut unsynced = UnsyncedFiles::default();
        unsynced.made(1);
        unsynced.changing(1, &file, 0, 4).unwrap();
        file.write_all_at(b"kept", 0).unwrap();
        unsynced.synced(1);
        unsynced.changing(1, &file, 4, 8).unwrap();
        file.write_all_at(b"lost", 4).unwrap();
        unsynced.lose(reopened(&file)).unwrap();
        assert_eq!(content(&file), b"kept");
        unsynced.made(2);
        unsynced.lose(reopened(&file)).unwrap();
        assert_eq!(content(&file), b"");
    }
}
