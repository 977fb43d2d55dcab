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
use std::os::unix::fs::FileExt;
use std::sync::Mutex;

use nix::time::{ClockId, clock_gettime};
use tribunal_nemesis::context::clocks::{ClockKind, ClockReading, Skew};

use crate::program::lock;

const WORDS: usize = 8;
const WORD: usize = size_of::<u64>();
/// Clocks that show the time of day (`linux/time.h`): `REALTIME`, `REALTIME_COARSE` and `TAI`.
const REALTIME: u64 = 1 << 0 | 1 << 5 | 1 << 11;
/// Steady clocks: `MONOTONIC`, `MONOTONIC_RAW`, `MONOTONIC_COARSE` and `BOOTTIME`.
const MONOTONIC: u64 = 1 << 1 | 1 << 4 | 1 << 6 | 1 << 7;

/// Controls the clocks of one process, until that process exits or calls `exec` again.
#[derive(Debug)]
pub(crate) struct ClockControl {
    pid: u32,
    /// The process's memory. After another exec, it cannot be read any more.
    memory: File,
    page: u64,
    /// Locked while the page is written.
    writing: Mutex<()>,
}

impl ClockControl {
    pub(super) fn new(pid: u32, memory: File, page: u64) -> Self {
        Self {
            pid,
            memory,
            page,
            writing: Mutex::default(),
        }
    }

    /// Sets the skew, or removes it if `None`. Returns the state that is read back from the process.
    pub(crate) fn set(&self, skew: Option<&Skew>) -> Result<ClockReading, String> {
        let _writing = lock(&self.writing);
        let [sequence, ..] = self.read_words()?;
        // A seqlock: the stub retries while the sequence number is odd or has changed, so it never
        // sees a partly written skew.
        let odd = sequence | 1;
        self.write_words(0, &[odd])?;
        match skew {
            // The counts of skewed readings start again at 0.
            Some(skew) => self.write_words(
                1,
                &[&encode_skew(skew, monotonic_now()?)[..], &[0; 2]].concat(),
            )?,
            None => self.write_words(1, &[0; 5])?,
        }
        self.write_words(0, &[odd.wrapping_add(1)])?;
        self.read()
    }

    pub(crate) fn read(&self) -> Result<ClockReading, String> {
        let words = self.read_words()?;
        Ok(ClockReading {
            pid: self.pid,
            skew: decode_skew(&words),
            moved_readings: words[6],
            last_moved_by_ns: words[7].cast_signed(),
        })
    }

    fn read_words(&self) -> Result<[u64; WORDS], String> {
        let mut bytes = [0; WORDS * WORD];
        let read = self.memory.read_exact_at(&mut bytes, self.page);
        read.map_err(|e| self.access_error(&e))?;
        let (words, _) = bytes.as_chunks::<WORD>();
        let mut numbers = words.iter().map(|word| u64::from_le_bytes(*word));
        Ok(std::array::from_fn(|_| numbers.next().unwrap_or(0)))
    }

    fn write_words(&self, first_index: u64, words: &[u64]) -> Result<(), String> {
        let bytes: Vec<u8> = words
            .iter()
            .flat_map(|first_index| first_index.to_le_bytes())
            .collect();
        let address = self.page + first_index * WORD as u64;
        self.memory
            .write_all_at(&bytes, address)
            .map_err(|e| self.access_error(&e))
    }

    fn access_error(&self, error: &std::io::Error) -> String {
        format!(
            "cannot access the memory of process {} ({error}): it has exited, or has executed another program",
            self.pid
        )
    }
}

fn encode_skew(skew: &Skew, now: u64) -> [u64; 5] {
    let bits = skew.clocks.iter().fold(0, |bits, clock| {
        bits | match clock {
            ClockKind::Realtime => REALTIME,
            ClockKind::Monotonic => MONOTONIC,
        }
    });
    let [offset, drift] = [skew.offset_ns, skew.drift_ppb].map(i64::cast_unsigned);
    [bits, offset, drift, now, skew.half_period_ns]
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
