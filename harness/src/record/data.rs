//! The data of nodes: every file in a run's directory that is not a part of its record.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use nix::errno::Errno;
use nix::unistd::{Whence, lseek};
use tribunal_results::run::RunDir;
use tribunal_targets::custom::maelstrom::WIRE_LOG;
use walkdir::{DirEntry, WalkDir};

use super::logs::{STREAMS, TIMES_EXTENSION, adapter_log};
use crate::program::paths::punch_hole;

/// The folder in a run's directory with the runs that replay it.
pub(crate) const REPLAYS: &str = "replays";
/// The file with the assertion records of one node, or of all clients.
pub(crate) const ASSERTIONS: &str = "assertions.jsonl";
/// The file with the events and log lines around the first anomaly.
pub(super) const ACCOUNT_FILE: &str = "account.json";
/// The file with the output of the deterministic machine's console.
pub(crate) const CONSOLE: &str = "console.log";
/// The files directly in a run's directory that have the output of other programs.
pub(super) const OUTPUT_FILES: [&str; 2] = [CONSOLE, WIRE_LOG];
/// Smaller files are not worth a look for unused space.
const PREALLOCATED_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunFileKind {
    /// Tribunal wrote it, without secrets.
    Record,
    /// The output of a node or client, which is masked when the run ends.
    Output,
    /// Tribunal wrote it, but it may quote that output.
    Result,
    /// Anything else. It may contain secrets.
    Data,
}

impl RunFileKind {
    /// The kind of a file in a run's directory, other than those of its replays. A name that is not
    /// known here counts as data.
    pub(crate) fn of(dir: &RunDir, file: &Path) -> Self {
        let has_name = |names: &[&str]| names.iter().any(|name| file.ends_with(name));
        let has_extension = |wanted: &str| file.extension().is_some_and(|found| found == wanted);
        let folder = file.parent().unwrap_or(file);
        let is_of_node = folder.parent() == Some(&dir.nodes());
        let is_of_clients = folder == dir.clients();
        let is_times = has_extension(TIMES_EXTENSION)
            && STREAMS
                .iter()
                .any(|name| file.with_extension("").ends_with(name));
        let account = dir.path().join(ACCOUNT_FILE);
        let results = [
            dir.verdict(),
            dir.report(),
            dir.junit(),
            dir.summary(),
            account,
        ];
        if results.iter().any(|result| result == file) {
            Self::Result
        } else if folder == dir.path() && has_name(&OUTPUT_FILES) {
            Self::Output
        } else if folder == dir.path()
            || (is_of_node && is_times)
            || file == adapter_log(dir).with_extension(TIMES_EXTENSION)
        {
            Self::Record
        } else if (is_of_node && has_name(&STREAMS))
            || (is_of_clients && has_extension("log"))
            || ((is_of_node || is_of_clients) && has_name(&[ASSERTIONS]))
        {
            Self::Output
        } else {
            Self::Data
        }
    }
}

/// Whether a file is an image of a process's memory, which includes its whole environment: a core dump,
/// whatever its name, or a heap dump of Java.
pub(crate) fn is_memory_dump(path: &Path) -> io::Result<bool> {
    const ELF_TYPE_OFFSET: usize = 16;
    let mut header = Vec::new();
    File::open(path)?
        .take(ELF_TYPE_OFFSET as u64 + 2)
        .read_to_end(&mut header)?;
    let is_core = header.get(ELF_TYPE_OFFSET..) == Some(&nix::libc::ET_CORE.to_ne_bytes());
    Ok((header.starts_with(b"\x7fELF") && is_core) || header.starts_with(b"JAVA PROFILE"))
}

/// The files and folders with data, each folder after its content. Links and mounts are not followed.
fn walk_data(dir: &RunDir) -> impl Iterator<Item = DirEntry> {
    let replays = dir.path().join(REPLAYS);
    let entries = WalkDir::new(dir.path())
        .min_depth(1)
        .same_file_system(true)
        .contents_first(true)
        .into_iter()
        .flatten();
    entries.filter(move |entry| {
        !entry.path().starts_with(&replays)
            && (entry.file_type().is_dir()
                || RunFileKind::of(dir, entry.path()) == RunFileKind::Data)
    })
}

/// Removes the data, which can be gigabytes. The run can still be checked, shown and replayed.
pub(crate) fn remove_data(dir: &RunDir) {
    for entry in walk_data(dir) {
        // A folder with logs is not empty, and stays.
        let _kept = match entry.file_type().is_dir() {
            true => fs::remove_dir(entry.path()),
            false => fs::remove_file(entry.path()),
        };
    }
}

/// Frees the space that nodes have reserved at the ends of their files. The content stays the same.
pub(crate) fn free_preallocated_space(dir: &RunDir) {
    for entry in walk_data(dir).filter(|entry| entry.file_type().is_file()) {
        if let Err(error) = free_trailing_zeros(entry.path()) {
            tracing::debug!("cannot free space in {}: {error}", entry.path().display());
        }
    }
}

/// Makes a file sparse after its content.
pub(crate) fn free_trailing_zeros(path: &Path) -> io::Result<()> {
    let metadata = path.symlink_metadata()?;
    // A file with a second link may be the user's.
    if metadata.blocks() * 512 < PREALLOCATED_BYTES_MIN || metadata.nlink() > 1 {
        return Ok(());
    }
    let file = File::options()
        .read(true)
        .write(true)
        .custom_flags(nix::libc::O_NOFOLLOW)
        .open(path)?;
    let (length, end) = (metadata.len(), find_end_of_content(&file)?);
    if end < length {
        punch_hole(&file, end..length)?;
    }
    // This frees the space that was reserved beyond the end.
    file.set_len(length)?;
    file.set_modified(metadata.modified()?)
}

/// An offset after which the file has only zeros.
fn find_end_of_content(file: &File) -> io::Result<u64> {
    const BLOCK_BYTES: usize = 64 << 10;
    // Space that was reserved but never written counts as a hole, and need not be read.
    let mut written = 0;
    loop {
        match lseek(file, written, Whence::SeekData) {
            Ok(start) => written = lseek(file, start, Whence::SeekHole)?,
            Err(Errno::ENXIO) => break,
            Err(error) => return Err(error.into()),
        }
    }
    let mut end = written.cast_unsigned();
    let (mut block, zeros) = (vec![0; BLOCK_BYTES], vec![0; BLOCK_BYTES]);
    while end > 0 {
        let size = end.min(BLOCK_BYTES as u64) as usize;
        file.read_exact_at(&mut block[..size], end - size as u64)?;
        if block[..size] != zeros[..size] {
            break;
        }
        end -= size as u64;
    }
    Ok(end)
}

#[cfg(test)]
mod tests {
    use nix::fcntl::{FallocateFlags, fallocate};

    use super::*;

    fn create(dir: &RunDir, name: &str) -> File {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        File::create(path).unwrap()
    }

    #[test]
    fn only_the_record_stays_when_the_data_is_removed() {
        let (folder, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let dir = RunDir::at(folder.path());
        let record = [
            "history.jsonl",
            "nodes/n1/stdout",
            "nodes/n1/stderr.times",
            "nodes/n1/assertions.jsonl",
            "clients/a-1-1.log",
            "replays/s/1/nodes/n1/stdout",
        ];
        let data = [
            "nodes/n1/data/stdout",
            "nodes/n1/other.times",
            "nodes/shared/k1",
            "volumes/db/wal",
        ];
        for name in record.iter().chain(&data) {
            create(&dir, name);
        }
        fs::write(outside.path().join("precious"), "").unwrap();
        std::os::unix::fs::symlink(outside.path(), dir.node("n1").join("data/link")).unwrap();
        remove_data(&dir);
        for name in record {
            assert!(dir.path().join(name).exists(), "{name}");
        }
        for name in data.into_iter().chain(["nodes/n1/data", "volumes"]) {
            assert!(!dir.path().join(name).exists(), "{name}");
        }
        assert!(outside.path().join("precious").exists());
    }

    #[test]
    fn reserved_space_is_freed_and_the_content_stays() {
        const SIZE: usize = 4 << 20;
        let folder = tempfile::tempdir().unwrap();
        let dir = RunDir::at(folder.path());
        let names =
            ["reserved", "beyond-the-end", "zeroed"].map(|name| format!("nodes/n1/data/{name}"));
        let [reserved, beyond, zeroed] = names.each_ref().map(|name| create(&dir, name));
        fallocate(&reserved, FallocateFlags::empty(), 0, SIZE as i64).unwrap();
        fallocate(&beyond, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, SIZE as i64).unwrap();
        zeroed.write_all_at(&vec![0; SIZE], 0).unwrap();
        for file in [&reserved, &beyond, &zeroed] {
            file.write_all_at(b"entry", 200_000).unwrap();
        }
        free_preallocated_space(&dir);
        for (name, length) in names.iter().zip([SIZE, 200_005, SIZE]) {
            let path = dir.path().join(name);
            assert!(path.metadata().unwrap().blocks() * 512 < 300_000, "{name}");
            let mut expected = vec![0; length];
            expected[200_000..200_005].copy_from_slice(b"entry");
            assert!(fs::read(path).unwrap() == expected, "{name}");
        }
    }
}
