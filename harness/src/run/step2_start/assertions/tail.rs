//! Follows one output file of an SDK, which other processes may truncate and overwrite.
//!
//! Several SDKs truncate the file when they are loaded, and do not open it for appending. A child
//! process therefore starts again at offset 0, while its parent continues at its old offset.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::SystemTime;

use super::scanner::{ObjectScanner, Segment};
use crate::program::paths::punch_hole;

/// The maximum number of bytes that one poll reads, so that a flood of records does not delay the
/// clients.
const READ_MAX: u64 = 256 << 10;
/// A rewrite is detected by comparing this many bytes at each end of the part already read.
const SAMPLE_BYTES: usize = 1 << 10;
/// After this many bytes were read, their disk space is freed.
pub(super) const RELEASE_AFTER: u64 = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct FileTail {
    offset: u64,
    /// The highest offset that was ever read.
    high_water: u64,
    released: u64,
    modified: Option<SystemTime>,
    head: Vec<u8>,
    tail: Vec<u8>,
    has_hole: bool,
    scanner: ObjectScanner,
    /// How often the file was seen truncated or overwritten.
    pub(super) rewrites: u64,
    /// Bytes that were written, and truncated before they were read.
    pub(super) lost_bytes: u64,
    /// How often Tribunal itself has opened the file for writing.
    pub(super) own_writes: i64,
}

/// Receives each segment with the offset of its end.
type SegmentSink<'a> = &'a mut dyn FnMut(u64, Segment);

impl FileTail {
    pub(super) const fn has_output(&self) -> bool {
        self.high_water > 0
    }

    pub(super) const fn max_offset_read(&self) -> u64 {
        self.high_water
    }

    /// Reads a chunk of new data. After a rewrite, segments are delivered again.
    pub(super) fn read_new_data(&mut self, path: &Path, sink: SegmentSink<'_>) -> io::Result<()> {
        let metadata = path.symlink_metadata()?;
        let modified = metadata.modified().ok();
        if metadata.len() == self.offset && modified == self.modified {
            return Ok(());
        }
        let file = open_regular_file(path, false)?;
        self.rewind_if_rewritten(&file, sink)?;
        // Another process may have written into the zero-filled hole that a truncation left, so
        // read the file again from its start.
        if self.has_hole && self.offset < READ_MAX && modified != self.modified {
            self.rewind();
        }
        self.modified = modified;
        self.read_chunk(&file, sink)?;
        self.free_disk_space(path);
        Ok(())
    }

    /// Reads the rest of the file, after the writers have exited.
    pub(super) fn read_to_end(&mut self, path: &Path, sink: SegmentSink<'_>) -> io::Result<()> {
        let file = open_regular_file(path, false)?;
        self.rewind_if_rewritten(&file, sink)?;
        // Comparing only both ends of the file misses changes in the middle. So read the whole file
        // again, unless part of it has been deallocated.
        if self.released == 0 {
            self.rewind();
        }
        let length = file.metadata()?.len();
        while self.offset < length && self.read_chunk(&file, sink)? > 0 {}
        self.flush_segment(sink);
        Ok(())
    }

    fn rewind_if_rewritten(&mut self, file: &File, sink: SegmentSink<'_>) -> io::Result<()> {
        let tail_start = self.offset - self.tail.len() as u64;
        if !has_bytes_at(file, 0, &self.head)? || !has_bytes_at(file, tail_start, &self.tail)? {
            self.rewrites += 1;
            self.released = 0;
            self.flush_segment(sink);
            self.rewind();
        }
        Ok(())
    }

    fn flush_segment(&mut self, sink: SegmentSink<'_>) {
        if let Some(segment) = self.scanner.take_segment() {
            sink(self.offset, segment);
        }
    }

    fn rewind(&mut self) {
        self.offset = 0;
        self.head.clear();
        self.tail.clear();
        self.has_hole = false;
        self.scanner = ObjectScanner::default();
    }

    fn read_chunk(&mut self, file: &File, sink: SegmentSink<'_>) -> io::Result<usize> {
        let unread = file.metadata()?.len().saturating_sub(self.offset);
        let mut bytes = vec![0; unread.min(READ_MAX) as usize];
        let count = file.read_at(&mut bytes, self.offset)?;
        bytes.truncate(count);
        for &byte in &bytes {
            self.offset += 1;
            // A zero byte is a hole left by truncation. Its data is lost unless it was read before.
            if byte == 0 {
                self.has_hole = true;
                self.lost_bytes += u64::from(self.offset > self.high_water);
            }
            if let Some(segment) = self.scanner.push_byte(byte) {
                sink(self.offset, segment);
            }
        }
        self.high_water = self.high_water.max(self.offset);
        let room = SAMPLE_BYTES - self.head.len();
        self.head.extend(bytes.iter().take(room));
        self.tail
            .extend(&bytes[count.saturating_sub(SAMPLE_BYTES)..]);
        self.tail
            .drain(..self.tail.len().saturating_sub(SAMPLE_BYTES));
        Ok(count)
    }

    /// Deallocates the part of the file that was already read, except for the bytes at both ends
    /// that are compared to detect a rewrite. It punches a hole, since truncating would lose
    /// concurrent writes.
    fn free_disk_space(&mut self, path: &Path) {
        if self.offset.saturating_sub(self.released) > RELEASE_AFTER
            && let Ok(file) = open_regular_file(path, true)
        {
            self.own_writes += 1;
            self.released = self.offset;
            let sample = SAMPLE_BYTES as u64;
            if let Err(error) = punch_hole(&file, sample..self.offset - sample) {
                tracing::debug!("cannot free the space of an assertion file: {error}");
            }
        }
    }
}

/// Opens a file without following links or blocking, since the program may have replaced it by a
/// link or a pipe.
fn open_regular_file(path: &Path, is_writable: bool) -> io::Result<File> {
    let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
    let file = File::options()
        .read(true)
        .write(is_writable)
        .custom_flags(flags)
        .open(path)?;
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::other("not a regular file"))
    }
}

fn has_bytes_at(file: &File, offset: u64, expected: &[u8]) -> io::Result<bool> {
    let mut actual = vec![0; expected.len()];
    match file.read_exact_at(&mut actual, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        result => result.map(|()| actual == expected),
    }
}
