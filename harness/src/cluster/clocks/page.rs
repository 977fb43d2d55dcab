//! The page that a patched process reads its skew from.
//!
//! | offset | word (8 bytes) |
//! |---|---|
//! | 0 | a sequence number, odd while the words below are being changed |
//! | 8 | how many readings were skewed since the skew began |
//! | 16 | the skew of the last of them, in nanoseconds |
//! | 64 + 64 *n* | the five fields of the [`ClockError`] of clock number *n* |
//!
//! The process writes the words at 8 and 16, the controller all others.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use nix::fcntl::{FcntlArg, SealFlag, fcntl};

use super::node_time::{CLOCK_COUNT, ClockError, NodeTime};

pub(super) const PAGE_BYTES: u64 = 4096;
/// The name of the page's file, as `/proc/PID/maps` shows it.
pub(super) const PAGE_NAME: &str = "tribunal-clock";
const WORD: usize = size_of::<u64>();
const ROW_WORDS: usize = 8;

/// The page of one program and its forks. It is a file in memory, so it stays readable after they
/// have exited, changed their user or executed another program.
#[derive(Debug)]
pub(super) struct ClockPage {
    file: File,
    sequence: i64,
}

/// What a page holds.
pub(super) struct PageContents {
    pub(super) time: NodeTime,
    pub(super) moved_readings: u64,
    pub(super) last_moved_by_ns: i64,
}

impl ClockPage {
    pub(super) fn new(file: File) -> io::Result<Self> {
        file.set_len(PAGE_BYTES)?;
        Ok(Self { file, sequence: 0 })
    }

    /// Makes readers wait until [`Self::end_change`]. This is a seqlock: the stub retries while the
    /// sequence number is odd or has changed, so it never sees a partly written skew.
    pub(super) fn begin_change(&mut self) -> io::Result<()> {
        self.sequence |= 1;
        self.write_words(0, &[self.sequence])
    }

    pub(super) fn reset_count(&self) -> io::Result<()> {
        self.write_words(1, &[0; 2])
    }

    pub(super) fn end_change(&mut self, time: &NodeTime) -> io::Result<()> {
        let rows = time.0.map(|error| {
            let ClockError {
                kept,
                offset,
                drift,
                origin,
                half_period,
            } = error;
            [kept, offset, drift, origin, half_period, 0, 0, 0]
        });
        let written = self.write_words(ROW_WORDS, rows.as_flattened());
        self.sequence = (self.sequence | 1).wrapping_add(1);
        self.write_words(0, &[self.sequence]).and(written)
    }

    pub(super) fn read(&self) -> io::Result<PageContents> {
        let mut rows = [[[0; WORD]; ROW_WORDS]; 1 + CLOCK_COUNT];
        self.file
            .read_exact_at(rows.as_flattened_mut().as_flattened_mut(), 0)?;
        let [head, clocks @ ..] = rows.map(|row| row.map(i64::from_le_bytes));
        let errors = clocks.map(
            |[kept, offset, drift, origin, half_period, ..]| ClockError {
                kept,
                offset,
                drift,
                origin,
                half_period,
            },
        );
        Ok(PageContents {
            time: NodeTime(errors),
            moved_readings: head[1].cast_unsigned(),
            last_moved_by_ns: head[2],
        })
    }

    /// Makes the page read-only if no process uses it any more, and returns whether it did. The
    /// kernel refuses this seal while a writable mapping exists, so forks need not be tracked.
    pub(super) fn seal_if_unused(&self) -> bool {
        fcntl(&self.file, FcntlArg::F_ADD_SEALS(SealFlag::F_SEAL_WRITE)).is_ok()
    }

    fn write_words(&self, first_index: usize, words: &[i64]) -> io::Result<()> {
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        self.file.write_all_at(&bytes, (first_index * WORD) as u64)
    }
}

/// Whether a process has no page, or may have none. One that is exiting has no mappings at all.
pub(super) fn lacks_page(process: u32) -> bool {
    match std::fs::read(format!("/proc/{process}/maps")) {
        Ok(maps) => !maps.is_empty() && !String::from_utf8_lossy(&maps).contains(PAGE_NAME),
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    }
}
