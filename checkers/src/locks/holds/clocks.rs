//! The allowed clock drift, shared by all lock checkers.

use tribunal_results::{Assumptions, Nanos};

/// The maximum rounding error of a lease given in whole milliseconds, in nanoseconds.
const LEASE_ROUNDING_NANOS: u128 = 1_000_000;
const NANOS_PER_MS: u128 = 1_000_000;

/// How much the clock that measures a lease may differ from the clock of the history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseClockDrift {
    drift_ppm: u64,
}

impl LeaseClockDrift {
    pub(crate) fn new(assume: &Assumptions) -> Self {
        Self {
            drift_ppm: assume.clock_drift_ppm.into(),
        }
    }

    /// The earliest possible end of a lease: it began no earlier than the invocation, and its clock
    /// may run fast.
    pub(crate) fn earliest_expiry(self, invoked: Nanos, lease_ms: u64) -> Nanos {
        let end = u128::from(invoked) + lease_nanos(lease_ms);
        saturate_to_nanos(end.saturating_sub(self.error_margin_nanos(lease_ms)))
    }

    /// The latest possible end of a lease: it began no later than the completion, and its clock may
    /// run slow.
    pub(crate) fn latest_expiry(self, returned: Nanos, lease_ms: u64) -> Nanos {
        saturate_to_nanos(
            u128::from(returned) + lease_nanos(lease_ms) + self.error_margin_nanos(lease_ms),
        )
    }

    /// By how many nanoseconds the real duration of a lease may differ from `lease_ms`: the clock
    /// drift plus the rounding error. The drift is `lease_ms` times the drift in ppm, because one
    /// ppm of a millisecond is one nanosecond.
    fn error_margin_nanos(self, lease_ms: u64) -> u128 {
        u128::from(lease_ms) * u128::from(self.drift_ppm) + LEASE_ROUNDING_NANOS
    }
}

/// Converts a lease from milliseconds to nanoseconds. The result is a `u128`, because an unlimited
/// lease would overflow a `u64`.
fn lease_nanos(lease_ms: u64) -> u128 {
    u128::from(lease_ms) * NANOS_PER_MS
}

fn saturate_to_nanos(time: u128) -> Nanos {
    Nanos::try_from(time).unwrap_or(Nanos::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_shortened_and_lengthened_by_drift_and_rounding() {
        let clocks = LeaseClockDrift::new(&Assumptions {
            clock_drift_ppm: 1_000,
            ..Assumptions::default()
        });
        let second = 1_000_000_000;
        assert_eq!(clocks.earliest_expiry(second, 2_000), 2_997_000_000);
        assert_eq!(clocks.latest_expiry(second, 2_000), 3_003_000_000);
        assert_eq!(clocks.latest_expiry(second, u64::MAX), u64::MAX);
        assert_eq!(clocks.earliest_expiry(second, u64::MAX), u64::MAX);
    }
}
