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

/// The most bytes that one poll reads, so that a flood does not delay the clients.
const STEP: u64 = 256 << 10;
/// How many bytes at each end of the part that was read are compared to detect a rewrite.
const SAMPLE: usize = 1 << 10;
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
}

/// Receives each segment with the offset of its end.
type SegmentSink<'a> = &'a mut dyn FnMut(u64, Segment);

impl FileTail {
    pub(super) const fn has_output(&self) -> bool {
        self.high_water > 0
    }

    pub(super) const fn high_water(&self) -> u64 {
        self.high_water
    }

    /// Reads some of what is new. Segments are repeated after a rewrite.
    pub(super) fn poll(&mut self, path: &Path, sink: SegmentSink<'_>) -> io::Result<()> {
        let metadata = path.symlink_metadata()?;
        let modified = metadata.modified().ok();
        if metadata.len() == self.offset && modified == self.modified {
            return Ok(());
        }
        let file = open(path)?;
        self.detect_rewrite(&file, sink)?;
        // Another process may write into the hole.
        if self.has_hole && self.offset < STEP && modified != self.modified {
            self.rewind();
        }
        self.modified = modified;
        self.read_step(&file, sink)?;
        self.release(&file);
        Ok(())
    }

    /// Reads the rest when the writers have ended.
    pub(super) fn drain(&mut self, path: &Path, sink: SegmentSink<'_>) -> io::Result<()> {
        let file = open(path)?;
        self.detect_rewrite(&file, sink)?;
        // The samples miss changes in the middle, so everything that still exists is read again.
        if self.released == 0 {
            self.rewind();
        }
        let length = file.metadata()?.len();
        while self.offset < length && self.read_step(&file, sink)? > 0 {}
        self.flush(sink);
        Ok(())
    }

    fn detect_rewrite(&mut self, file: &File, sink: SegmentSink<'_>) -> io::Result<()> {
        let tail_start = self.offset - self.tail.len() as u64;
        if !has_bytes(file, 0, &self.head)? || !has_bytes(file, tail_start, &self.tail)? {
            self.rewrites += 1;
            self.released = 0;
            self.flush(sink);
            self.rewind();
        }
        Ok(())
    }

    fn flush(&mut self, sink: SegmentSink<'_>) {
        if let Some(segment) = self.scanner.finish() {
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

    fn read_step(&mut self, file: &File, sink: SegmentSink<'_>) -> io::Result<usize> {
        let unread = file.metadata()?.len().saturating_sub(self.offset);
        let mut bytes = vec![0; unread.min(STEP) as usize];
        let count = file.read_at(&mut bytes, self.offset)?;
        bytes.truncate(count);
        for &byte in &bytes {
            self.offset += 1;
            if byte == 0 {
                self.has_hole = true;
                self.lost_bytes += u64::from(self.offset > self.high_water);
            }
            if let Some(segment) = self.scanner.push(byte) {
                sink(self.offset, segment);
            }
        }
        self.high_water = self.high_water.max(self.offset);
        let room = SAMPLE - self.head.len();
        self.head.extend(bytes.iter().take(room));
        self.tail.extend(&bytes[count.saturating_sub(SAMPLE)..]);
        self.tail.drain(..self.tail.len().saturating_sub(SAMPLE));
        Ok(count)
    }

    /// Frees the disk space between the samples. Truncating would lose concurrent writes.
    fn release(&mut self, file: &File) {
        if self.offset.saturating_sub(self.released) > RELEASE_AFTER {
            self.released = self.offset;
            punch_hole(file, SAMPLE as u64, self.offset - 2 * SAMPLE as u64);
        }
    }
}

#[cfg(target_os = "linux")]
fn punch_hole(file: &File, start: u64, length: u64) {
    use nix::fcntl::{FallocateFlags, fallocate};
    let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    if let (Ok(start), Ok(length)) = (start.try_into(), length.try_into())
        && let Err(error) = fallocate(file, mode, start, length)
    {
        tracing::debug!("cannot free the space of an assertion file: {error}");
    }
}

#[cfg(not(target_os = "linux"))]
fn punch_hole(_: &File, _: u64, _: u64) {}

/// The program may have replaced the file by a link or a pipe.
fn open(path: &Path) -> io::Result<File> {
    let flags = nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK;
    let open = |write| {
        File::options()
            .read(true)
            .write(write)
            .custom_flags(flags)
            .open(path)
    };
    // Only freeing space needs write access.
    let file = open(true).or_else(|_| open(false))?;
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::other("not a regular file"))
    }
}

fn has_bytes(file: &File, offset: u64, expected: &[u8]) -> io::Result<bool> {
    let mut found = vec![0; expected.len()];
    match file.read_exact_at(&mut found, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        result => result.map(|()| found == expected),
    }
}
