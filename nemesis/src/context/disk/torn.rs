//! Undoes some of a file's unsynced changes, as a power failure does.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use rand::RngExt as _;
use rand_pcg::Pcg64Mcg;
use tribunal_results::history::points::PowerOutcome;

use super::extents::{PAGE, data_extents};
use super::unsynced::UnsyncedFile;
use crate::points::UnsyncedState;
use crate::rng::stream;

/// The unit that a disk writes atomically, in bytes.
const SECTOR: u64 = 512;
/// A torn append consists of at most about this many pieces, which bounds the work.
const PIECES_MAX: u64 = 256;

/// What a power failure does to the unsynced changes of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataLoss {
    Nothing,
    Everything,
    /// A truncation survives, but no write.
    Writes,
    /// The length survives, but no write. Appended data reads as zeros.
    Data,
    /// Some overwritten sectors survive, and a prefix of the appended data.
    Suffix,
    /// Like `Suffix`, but an append that crosses a sector is neither lost nor kept as a whole.
    ProperSuffix,
    /// The length survives, and some sectors.
    Sectors,
    /// Like `Sectors`, but an append loses its last sector, and else keeps its first. Then a record has a
    /// valid header and a wrong body, which chance rarely gives.
    Tail,
}

impl DataLoss {
    pub(super) const fn from_outcome(outcome: PowerOutcome, has_zeros: bool) -> Self {
        match outcome {
            PowerOutcome::Lost => Self::Everything,
            PowerOutcome::Torn if has_zeros => Self::Tail,
            PowerOutcome::Torn => Self::ProperSuffix,
            PowerOutcome::Kept => Self::Nothing,
        }
    }

    pub(super) fn draw(has_zeros: bool, rng: &mut Pcg64Mcg) -> Self {
        match rng.random_range(0..if has_zeros { 10 } else { 7 }) {
            0 => Self::Nothing,
            1..=3 => Self::Everything,
            4 => Self::Writes,
            5 | 6 => Self::Suffix,
            7 => Self::Data,
            _ => Self::Sectors,
        }
    }
}

impl UnsyncedFile {
    /// What the file can lose at its present `length`.
    pub(super) fn state(&self, length: u64) -> UnsyncedState {
        let is_append = self.shortest == self.length && (1..length).contains(&self.length);
        if self.pages.is_empty() && length == self.length && length == self.shortest {
            UnsyncedState::Nothing
        } else if is_append && self.length / SECTOR == (length - 1) / SECTOR {
            UnsyncedState::SmallAppend
        } else {
            UnsyncedState::Data
        }
    }

    /// Undoes some of the changes. Describes what the file lost, if anything.
    pub(super) fn apply_loss(
        &self,
        file: &File,
        loss: DataLoss,
        rng: &mut Pcg64Mcg,
    ) -> io::Result<Option<String>> {
        let length = file.metadata()?.len();
        if loss == DataLoss::Nothing || self.state(length) == UnsyncedState::Nothing {
            return Ok(None);
        }
        if loss == DataLoss::Everything {
            self.restore(file)?;
            return Ok(Some(format!(
                "lost its unsynced changes, and has {} bytes",
                self.length
            )));
        }
        let unit =
            if matches!(loss, DataLoss::Tail | DataLoss::ProperSuffix) || rng.random::<bool>() {
                SECTOR
            } else {
                PAGE
            };
        let kept_length = self.draw_kept_length(loss, length, unit, rng);
        // One sector can have both overwritten and appended bytes, which then share their fate.
        let seed = rng.random();
        let has_grown = length > self.shortest;
        let is_lost = |offset: u64| match loss {
            DataLoss::Tail if has_grown && offset / unit == (length - 1) / unit => true,
            DataLoss::Tail if has_grown && offset / unit == self.shortest / unit => false,
            DataLoss::Suffix | DataLoss::ProperSuffix
                if kept_length > self.shortest && offset / unit == self.shortest / unit =>
            {
                false
            }
            DataLoss::Suffix | DataLoss::ProperSuffix | DataLoss::Sectors | DataLoss::Tail => {
                stream(seed, &[&(offset / unit).to_string()]).random()
            }
            _ => true,
        };
        let reverted = self.revert_overwrites(file, unit, is_lost)?;
        file.set_len(kept_length)?;
        let zeroed = match loss {
            DataLoss::Data | DataLoss::Sectors | DataLoss::Tail => {
                zero_pieces(file, (self.shortest, length), unit, is_lost)?
            }
            _ => 0,
        };
        let damage = [
            (reverted, "overwritten bytes are as before"),
            (
                length.saturating_sub(kept_length),
                "appended bytes are missing",
            ),
            (zeroed, "appended bytes are zeros"),
        ];
        let damage = damage.iter().filter(|(bytes, _)| *bytes > 0);
        let damage: Vec<String> = damage
            .map(|(bytes, text)| format!("{bytes} {text}"))
            .collect();
        Ok((!damage.is_empty()).then(|| {
            format!(
                "is torn, and has {kept_length} bytes: {}",
                damage.join(", ")
            )
        }))
    }

    /// The length that a torn file keeps of its present `length`.
    fn draw_kept_length(&self, loss: DataLoss, length: u64, unit: u64, rng: &mut Pcg64Mcg) -> u64 {
        match loss {
            DataLoss::Data | DataLoss::Sectors | DataLoss::Tail => length,
            DataLoss::Suffix | DataLoss::ProperSuffix if self.has_grown_at_once => {
                if rng.random() {
                    length
                } else {
                    self.shortest
                }
            }
            DataLoss::Suffix => (rng.random_range(self.shortest.min(length)..=length) / unit
                * unit)
                .max(self.shortest),
            DataLoss::ProperSuffix if self.shortest / unit < length.saturating_sub(1) / unit => {
                unit * rng.random_range(self.shortest / unit + 1..=(length - 1) / unit)
            }
            _ => self.shortest,
        }
    }

    /// Gives lost pieces of the overwritten pages their old content. Returns their size in bytes.
    fn revert_overwrites(
        &self,
        file: &File,
        unit: u64,
        is_lost: impl Fn(u64) -> bool,
    ) -> io::Result<u64> {
        let mut reverted = 0;
        for (page, old) in &self.pages {
            // A truncation has removed the old content beyond `shortest`.
            let remaining = self.shortest.saturating_sub(page * PAGE).min(PAGE);
            let old = old.get(..remaining as usize).unwrap_or(old);
            for (piece, i) in old.chunks(unit as usize).zip(0..) {
                if is_lost(page * PAGE + i * unit) {
                    file.write_all_at(piece, page * PAGE + i * unit)?;
                    reverted += piece.len() as u64;
                }
            }
        }
        Ok(reverted)
    }
}

/// Fills lost pieces of the bytes `from..to` with zeros. Returns their size in bytes.
fn zero_pieces(
    file: &File,
    (from, to): (u64, u64),
    unit: u64,
    is_lost: impl Fn(u64) -> bool,
) -> io::Result<u64> {
    let unit = unit * (to.saturating_sub(from) / unit).div_ceil(PIECES_MAX).max(1);
    let (mut start, mut zeroed) = (from, 0);
    while start < to {
        let end = (start + 1).next_multiple_of(unit).min(to);
        if is_lost(start) {
            for Range { start, end } in data_extents(file, start..end) {
                for at in (start..end).step_by(PAGE as usize) {
                    file.write_all_at(&[0; PAGE as usize][..PAGE.min(end - at) as usize], at)?;
                }
                zeroed += end - start;
            }
        }
        start = end;
    }
    Ok(zeroed)
}
