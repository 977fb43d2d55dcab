//! How the clocks of a node differ from the machine's. The stub computes the same in machine code.

use nix::time::{ClockId, clock_gettime};
use tribunal_nemesis::context::clocks::{ClockKind, Skew};

pub(super) const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Clocks with higher or negative numbers belong to processes and devices, and are never skewed.
pub(super) const CLOCK_COUNT: usize = 12;

/// The kind of a clock, by its number in `linux/time.h`.
const fn kind_of(clock: usize) -> Option<ClockKind> {
    match clock {
        // `REALTIME`, `REALTIME_COARSE`, `REALTIME_ALARM` and `TAI`.
        0 | 5 | 8 | 11 => Some(ClockKind::Realtime),
        // `MONOTONIC`, `MONOTONIC_RAW`, `MONOTONIC_COARSE`, `BOOTTIME` and `BOOTTIME_ALARM`.
        1 | 4 | 6 | 7 | 9 => Some(ClockKind::Monotonic),
        _ => None,
    }
}

/// The time of one of the machine's clocks; `None` if the machine lacks it.
pub(super) fn read_machine_clock(clock: usize) -> Option<i128> {
    let now = clock_gettime(ClockId::from_raw(clock as i32)).ok()?;
    Some(i128::from(now.tv_sec()) * NANOS_PER_SECOND + i128::from(now.tv_nsec()))
}

/// The difference between one clock of a node and that of the machine. Times are in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ClockError {
    /// What earlier skews have left.
    pub(super) kept: i64,
    pub(super) offset: i64,
    /// What the clock gains in each second since `origin`.
    pub(super) drift: i64,
    /// When the skew began, by the machine's clock of the same number.
    pub(super) origin: i64,
    /// The offset applies only in every other period of this length; with 0, always.
    pub(super) half_period: i64,
}

impl ClockError {
    pub(super) fn is_zero(&self) -> bool {
        (self.kept, self.offset, self.drift) == (0, 0, 0)
    }

    fn drift_at(&self, time: i128) -> i128 {
        (time - i128::from(self.origin)) * i128::from(self.drift) / NANOS_PER_SECOND
    }

    /// The first time from `time` on at which the offset applies, or at which it does not.
    fn find_phase(&self, time: i128, has_offset: bool) -> Option<i128> {
        let (origin, length) = (i128::from(self.origin), i128::from(self.half_period));
        let Some(phase) = (time - origin).checked_div(length) else {
            return has_offset.then_some(time);
        };
        let is_in_phase = (phase % 2 == 0) == has_offset;
        Some(if is_in_phase {
            time
        } else {
            origin + (phase + 1) * length
        })
    }

    /// What the node reads when the machine's clock shows `time`.
    pub(super) fn read(&self, time: i128) -> i128 {
        let has_offset = self.find_phase(time, true) == Some(time);
        let offset = if has_offset { self.offset } else { 0 };
        time + i128::from(self.kept) + i128::from(offset) + self.drift_at(time)
    }

    /// The machine's time at which the node's clock first reaches `deadline`. A past deadline stays as far
    /// in the past, from where a periodic timer counts its expirations.
    pub(super) fn translate(&self, deadline: i128, now: i128) -> i128 {
        let overdue = self.read(now) - deadline;
        if overdue >= 0 {
            return now - overdue;
        }
        let origin = i128::from(self.origin);
        let speed = (NANOS_PER_SECOND + i128::from(self.drift)).max(1);
        let candidates = [(self.offset, true), (0, false)].map(|(offset, has_offset)| {
            let distance = deadline - origin - i128::from(self.kept) - i128::from(offset);
            let time = origin + (distance * NANOS_PER_SECOND + speed - 1).div_euclid(speed);
            self.find_phase(time.max(now), has_offset)
        });
        candidates.into_iter().flatten().min().unwrap_or(now)
    }

    /// Ends the skew. A monotonic clock must not step back, so it keeps its lead, and what it has drifted.
    fn heal(&mut self, kind: ClockKind, now: i128) {
        let kept = match kind {
            ClockKind::Realtime => 0,
            ClockKind::Monotonic => (self.kept)
                .saturating_add(self.offset.max(0))
                .saturating_add(self.drift_at(now) as i64),
        };
        *self = Self {
            kept,
            ..Self::default()
        };
    }
}

/// The errors of all clocks of a node, by their numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeTime(pub(super) [ClockError; CLOCK_COUNT]);

impl NodeTime {
    pub(super) fn is_right(&self) -> bool {
        self.0.iter().all(ClockError::is_zero)
    }

    /// Ends the active skew now, and begins this one.
    pub(super) fn change(&mut self, skew: Option<&Skew>) {
        for (clock, error) in self.0.iter_mut().enumerate() {
            let Some((kind, now)) = kind_of(clock).zip(read_machine_clock(clock)) else {
                continue;
            };
            error.heal(kind, now);
            if let Some(skew) = skew.filter(|skew| skew.clocks.contains(&kind)) {
                *error = ClockError {
                    kept: error.kept,
                    offset: skew.offset_ns,
                    drift: skew.drift_ppb,
                    origin: now as i64,
                    half_period: skew.half_period_ns.cast_signed(),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};
    use rand_pcg::Pcg64Mcg;

    use super::*;

    fn draw_error(rng: &mut Pcg64Mcg) -> ClockError {
        ClockError {
            kept: rng.random_range(-500..500),
            offset: rng.random_range(-500..500) * rng.random_range(0..2),
            drift: rng.random_range(-900_000_000..3_000_000_000) * rng.random_range(0..2),
            origin: rng.random_range(0..1_000),
            half_period: rng.random_range(1..100) * rng.random_range(0..2),
        }
    }

    #[test]
    fn a_wait_ends_when_the_clock_first_reaches_its_deadline() {
        let rng = &mut Pcg64Mcg::seed_from_u64(1);
        for _ in 0..5_000 {
            let (error, now) = (draw_error(rng), rng.random_range(1_000..2_000));
            let deadline = error.read(now) + rng.random_range(-50..700);
            let end = error.translate(deadline, now).max(now);
            assert!(error.read(end) >= deadline, "{error:?} {now} {deadline}");
            // A drift is rounded to whole nanoseconds.
            let is_late = (now..end).any(|time| error.read(time) > deadline + 1);
            assert!(!is_late, "{error:?} {now} {deadline}");
        }
    }

    #[test]
    fn healing_sets_a_wall_clock_right_and_never_turns_a_monotonic_clock_back() {
        let rng = &mut Pcg64Mcg::seed_from_u64(2);
        for _ in 0..1_000 {
            let (error, now) = (draw_error(rng), rng.random_range(1_000..2_000));
            let (mut wall, mut monotonic) = (error, error);
            wall.heal(ClockKind::Realtime, now);
            monotonic.heal(ClockKind::Monotonic, now);
            assert!(wall.is_zero());
            let step = monotonic.read(now) - error.read(now);
            assert!((0..=error.offset.abs().into()).contains(&step), "{error:?}");
        }
    }
}
