//! The page that a patched process reads its skew from.
//!
//! | offset | word (8 bytes) |
//! |---|---|
//! | 0 | a sequence number, odd while the words below are being changed |
//! | 8 | the clocks that are skewed: bit *n* is clock number *n* |
//! | 16 | the offset, in nanoseconds |
//! | 24 | the drift, in nanoseconds a second |
//! | 32 | when the skew began, in nanoseconds of `CLOCK_MONOTONIC` |
//! | 40 | after each half period of this length, the offset is switched on or off; 0: always on |
//! | 48 | how many readings were skewed since the skew began |
//! | 56 | the skew of the last of them, in nanoseconds |
//!
//! The process writes the last two words, the controller all others.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use nix::fcntl::{FcntlArg, SealFlag, fcntl};
use nix::time::{ClockId, clock_gettime};
use tribunal_nemesis::context::clocks::{ClockKind, Skew};

pub(super) const PAGE_BYTES: u64 = 4096;
/// The name of the page's file, as `/proc/PID/maps` shows it.
pub(super) const PAGE_NAME: &str = "tribunal-clock";
const WORDS: usize = 8;
const WORD: usize = size_of::<u64>();
/// Clocks that show the time of day (`linux/time.h`): `REALTIME`, `REALTIME_COARSE` and `TAI`.
const REALTIME: u64 = 1 << 0 | 1 << 5 | 1 << 11;
/// Steady clocks: `MONOTONIC`, `MONOTONIC_RAW`, `MONOTONIC_COARSE` and `BOOTTIME`.
const MONOTONIC: u64 = 1 << 1 | 1 << 4 | 1 << 6 | 1 << 7;

/// The words that describe a skew, from the clocks to the half period.
pub(super) type SkewWords = [u64; 5];

/// The page of one program and its forks. It is a file in memory, so it stays readable after they
/// have exited, changed their user or executed another program.
#[derive(Debug)]
pub(super) struct ClockPage {
    file: File,
    sequence: u64,
}

/// What a page holds.
pub(super) struct PageContents {
    pub(super) skew: Option<Skew>,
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

    /// Writes a skew, whose count of readings starts at 0, or removes the skew and keeps the count.
    pub(super) fn end_change(&mut self, skew: Option<&SkewWords>) -> io::Result<()> {
        let written = match skew {
            Some(words) => self.write_words(1, &[&words[..], &[0; 2]].concat()),
            None => self.write_words(1, &SkewWords::default()),
        };
        self.sequence = (self.sequence | 1).wrapping_add(1);
        self.write_words(0, &[self.sequence]).and(written)
    }

    pub(super) fn read(&self) -> io::Result<PageContents> {
        let mut bytes = [0; WORDS * WORD];
        self.file.read_exact_at(&mut bytes, 0)?;
        let (words, _) = bytes.as_chunks::<WORD>();
        let mut numbers = words.iter().map(|word| u64::from_le_bytes(*word));
        let words: [u64; WORDS] = std::array::from_fn(|_| numbers.next().unwrap_or(0));
        Ok(PageContents {
            skew: decode_skew(&words),
            moved_readings: words[6],
            last_moved_by_ns: words[7].cast_signed(),
        })
    }

    /// Makes the page read-only if no process uses it any more, and returns whether it did. The
    /// kernel refuses this seal while a writable mapping exists, so forks need not be tracked.
    pub(super) fn seal_if_unused(&self) -> bool {
        fcntl(&self.file, FcntlArg::F_ADD_SEALS(SealFlag::F_SEAL_WRITE)).is_ok()
    }

    fn write_words(&self, first_index: u64, words: &[u64]) -> io::Result<()> {
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        self.file.write_all_at(&bytes, first_index * WORD as u64)
    }
}

/// Encodes a skew that begins now.
pub(super) fn encode_skew(skew: &Skew) -> Result<SkewWords, String> {
    let bits = skew.clocks.iter().fold(0, |bits, clock| {
        bits | match clock {
            ClockKind::Realtime => REALTIME,
            ClockKind::Monotonic => MONOTONIC,
        }
    });
    let [offset, drift] = [skew.offset_ns, skew.drift_ppb].map(i64::cast_unsigned);
    Ok([bits, offset, drift, monotonic_now()?, skew.half_period_ns])
}

fn decode_skew(words: &[u64; WORDS]) -> Option<Skew> {
    let clocks = [
        (ClockKind::Realtime, REALTIME),
        (ClockKind::Monotonic, MONOTONIC),
    ];
    let moved = clocks.iter().filter(|(_, bits)| words[1] & bits == *bits);
    let clocks: Vec<ClockKind> = moved.map(|(clock, _)| *clock).collect();
    (!clocks.is_empty()).then(|| Skew {
        clocks,
        offset_ns: words[2].cast_signed(),
        drift_ppb: words[3].cast_signed(),
        half_period_ns: words[5],
    })
}

fn monotonic_now() -> Result<u64, String> {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC)
        .map_err(|e| format!("cannot read the monotonic clock: {e}"))?;
    Ok(now.tv_sec().cast_unsigned() * 1_000_000_000 + now.tv_nsec().cast_unsigned())
}
