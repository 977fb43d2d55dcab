//! The clock of a run, and the pauses between polls.

use std::time::Duration;

use tribunal_results::Nanos;
pub use tribunal_targets::target::clock::RunClock;

/// The pause between polls is this many times as long as one poll takes, so that polling uses about
/// 1 % of the time.
const PAUSE_PER_CHECK: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The pause before the next poll, given how long the last poll took. It is at least `min_pause`,
/// and longer if polls are slow, as in an emulated machine.
pub fn rest(min_pause: Duration, poll_time: Nanos) -> Duration {
    let rest = Duration::from_nanos(poll_time).saturating_mul(PAUSE_PER_CHECK);
    rest.clamp(min_pause, PAUSE_MAX.max(min_pause))
}

/// Converts a duration to nanoseconds.
pub fn nanos(duration: Duration) -> Nanos {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_cost_of_a_check_up_to_a_limit() {
        let least = Duration::from_millis(250);
        let after = |millis: u64| rest(least, millis * 1_000_000).as_millis();
        assert_eq!([0, 2, 13, 600].map(after), [250, 250, 1_300, 2_000]);
    }
}
