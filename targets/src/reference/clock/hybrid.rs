//! Hybrid logical clocks: Kulkarni, Demirbas, Madappa, Avva and Leone, "Logical physical clocks"
//! (OPODIS 2014).
//!
//! A timestamp consists of the largest physical time that the node knows of, and a counter that
//! orders events with the same physical time. An effect has a larger timestamp than its cause, even
//! if the physical clocks differ. The distance between a timestamp and physical time is bounded by
//! the skew between the nodes' physical clocks.

use tribunal_results::Nanos;
use tribunal_results::history::message::HybridTimestamp;

/// The hybrid logical clock of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HybridClock {
    latest: HybridTimestamp,
}

impl HybridClock {
    /// Creates a clock at time zero.
    pub const fn new() -> Self {
        let latest = HybridTimestamp {
            wall: 0,
            logical: 0,
        };
        Self { latest }
    }

    /// The last timestamp that was assigned or observed.
    pub const fn latest(&self) -> HybridTimestamp {
        self.latest
    }

    /// Returns the timestamp for a local event, which is larger than all earlier ones.
    pub fn tick(&mut self, physical: Nanos) -> HybridTimestamp {
        self.advance_past(self.latest, physical)
    }

    /// Returns the timestamp for the receipt of a message, which is larger than `remote` and all
    /// earlier ones.
    pub fn observe(&mut self, remote: HybridTimestamp, physical: Nanos) -> HybridTimestamp {
        self.advance_past(self.latest.max(remote), physical)
    }

    /// Advances to the smallest timestamp that is larger than `last` and not before `physical`.
    fn advance_past(&mut self, last: HybridTimestamp, physical: Nanos) -> HybridTimestamp {
        let fresh = HybridTimestamp {
            wall: physical,
            logical: 0,
        };
        // If the logical counter overflows, carry into the wall time. Only a faulty peer's
        // timestamp can cause such an overflow.
        let next = match last.logical.checked_add(1) {
            Some(logical) => HybridTimestamp { logical, ..last },
            None => HybridTimestamp {
                wall: last.wall.saturating_add(1),
                logical: 0,
            },
        };
        // Use physical time if it is ahead of the last timestamp. If the physical clock has stalled
        // or gone back, increment the logical counter instead.
        self.latest = if physical > last.wall { fresh } else { next };
        self.latest
    }
}

impl Default for HybridClock {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn stamp(wall: u64, logical: u64) -> HybridTimestamp {
        HybridTimestamp { wall, logical }
    }

    #[test]
    fn the_counter_advances_when_physical_time_stalls_or_goes_back() {
        let mut clock = HybridClock::new();
        assert_eq!(clock.tick(10), stamp(10, 0));
        assert_eq!(clock.tick(10), stamp(10, 1));
        assert_eq!(clock.tick(4), stamp(10, 2));
        assert_eq!(clock.tick(11), stamp(11, 0));
    }

    #[test]
    fn an_effect_is_later_than_its_cause_even_on_a_slow_clock() {
        // The example of the paper: physical clocks 10, 0, 0, 0 and messages 0→1→2→3.
        let mut clocks = [(); 4].map(|()| HybridClock::new());
        let mut carried = clocks[0].tick(10);
        for (physical, clock) in (1..).zip(&mut clocks[1..]) {
            let received = clock.observe(carried, physical);
            assert!(received > carried);
            assert_eq!(received.wall, 10);
            carried = clock.tick(physical);
            assert!(carried > received);
        }
        // Once physical time has caught up, the logical counter resets.
        assert_eq!(clocks[3].tick(12), stamp(12, 0));
    }

    #[test]
    fn a_receipt_is_later_than_the_local_and_remote_timestamps() {
        let mut clock = HybridClock::new();
        clock.observe(stamp(20, 5), 1);
        assert_eq!(clock.latest(), stamp(20, 6));
        assert_eq!(clock.observe(stamp(20, 2), 1), stamp(20, 7));
        assert_eq!(clock.observe(stamp(25, 2), 25), stamp(25, 3));
        assert_eq!(clock.observe(stamp(1, 2), 30), stamp(30, 0));
    }

    #[test]
    fn counter_overflow_carries_into_the_wall_time() {
        let mut clock = HybridClock::new();
        let full = stamp(7, u64::MAX);
        assert!(clock.observe(full, 0) > full);
    }
}
