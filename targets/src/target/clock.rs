//! The one clock of a run. All recorded times are from this clock, so they can be compared.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::time::ClockId;
use tokio::time::Instant;
use tribunal_results::Nanos;

/// Smaller changes in the difference between two clocks come from reading them one after the other.
const SLEEP_MIN: Nanos = 10_000_000;

/// For how long this machine has slept since it booted, as a laptop does. The result never decreases.
pub fn time_asleep() -> Duration {
    static ASLEEP: AtomicU64 = AtomicU64::new(0);
    let read = |clock: ClockId| clock.now().map(Duration::from);
    // In this order, a delay between the two readings can only make the result too small.
    let measured = match (
        read(ClockId::CLOCK_BOOTTIME),
        read(ClockId::CLOCK_MONOTONIC),
    ) {
        (Ok(since_boot), Ok(awake)) => since_boot.saturating_sub(awake).as_nanos() as Nanos,
        _ => 0,
    };
    if measured > ASLEEP.load(Ordering::Relaxed) + SLEEP_MIN {
        ASLEEP.fetch_max(measured, Ordering::Relaxed);
    }
    Duration::from_nanos(ASLEEP.load(Ordering::Relaxed))
}

/// A monotonic clock that counts nanoseconds since it was started. It follows tokio's clock, which tests can
/// pause.
///
/// Unlike that clock, it goes on while the machine sleeps, since leases may expire then. So a sleep is a
/// gap in the history, and is recorded as a stall.
#[derive(Clone, Copy, Debug)]
pub struct RunClock {
    start: Instant,
    asleep_before: Duration,
}

impl RunClock {
    /// Starts a clock at 0.
    pub fn start() -> Self {
        Self {
            start: Instant::now(),
            asleep_before: time_asleep(),
        }
    }

    /// Nanoseconds since the start.
    pub fn now(&self) -> Nanos {
        let elapsed = self.start.elapsed() + self.time_asleep();
        u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
    }

    /// Converts a time on this clock to an `Instant`, for timers.
    pub fn moment(&self, at: Nanos) -> std::time::Instant {
        self.start.into_std() + Duration::from_nanos(at).saturating_sub(self.time_asleep())
    }

    fn time_asleep(&self) -> Duration {
        time_asleep().saturating_sub(self.asleep_before)
    }
}
