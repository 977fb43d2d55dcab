//! Lamport's logical clock ("Time, clocks, and the ordering of events in a distributed system",
//! CACM 1978): if one event may have caused another, its time is lower. The converse does not hold.

use serde::{Deserialize, Serialize};

/// The maximum clock value. The cap prevents a huge time in a faulty peer's message from
/// overflowing the clock.
pub const TIME_MAX: u64 = 1 << 53;

/// A counter that increases with every event of its process.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct LamportClock {
    time: u64,
}

impl LamportClock {
    /// Creates a clock at `time`: 0 for a new process, or the time recovered after a crash.
    pub const fn at(time: u64) -> Self {
        Self { time }
    }

    /// The time of the last event.
    pub const fn time(self) -> u64 {
        self.time
    }

    /// Advances the clock for a local event or a send, and returns the new time.
    pub fn tick(&mut self) -> u64 {
        self.time = self.time.saturating_add(1).min(TIME_MAX);
        self.time
    }

    /// Raises the clock to at least the `remote` time, without incrementing it. Later local events
    /// get times above `remote`.
    pub const fn observe(&mut self, remote: u64) {
        let remote = if remote < TIME_MAX { remote } else { TIME_MAX };
        if self.time < remote {
            self.time = remote;
        }
    }

    /// Advances the clock for the receipt of a message stamped `sent`. Returns the new time, which
    /// is later than `sent` and all earlier events.
    pub fn witness(&mut self, sent: u64) -> u64 {
        self.observe(sent);
        self.tick()
    }
}

/// A Lamport time plus a process number, which breaks ties and makes the order total.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LamportTimestamp {
    /// The value of the process's Lamport clock.
    pub time: u64,
    /// The number of the process, from 0.
    pub process: u64,
}

impl LamportTimestamp {
    /// Encodes the timestamp as one integer, preserving the order of timestamps. `processes` is the
    /// total number of processes. Returns `None` on overflow, or if this timestamp's process number
    /// is not below `processes`.
    pub fn to_number(self, processes: u64) -> Option<u64> {
        let base = self.time.checked_mul(processes)?;
        (self.process < processes).then(|| base.checked_add(self.process))?
    }

    /// Decodes a number made by [`to_number`](Self::to_number).
    pub fn from_number(number: u64, processes: u64) -> Option<Self> {
        Some(Self {
            time: number.checked_div(processes)?,
            process: number.checked_rem(processes)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_is_later_than_the_one_before() {
        let mut clock = LamportClock::default();
        assert_eq!((clock.tick(), clock.tick(), clock.time()), (1, 2, 2));
    }

    #[test]
    fn a_receipt_is_later_than_its_send_and_all_earlier_events() {
        let mut clock = LamportClock::at(5);
        assert_eq!(clock.witness(3), 6);
        assert_eq!(clock.witness(9), 10);
        assert_eq!(clock.witness(10), 11);
    }

    #[test]
    fn the_next_tick_is_later_than_an_observed_time() {
        let mut clock = LamportClock::at(5);
        clock.observe(3);
        assert_eq!(clock.time(), 5);
        clock.observe(8);
        assert_eq!((clock.time(), clock.tick()), (8, 9));
    }

    #[test]
    fn a_huge_remote_time_does_not_overflow_the_clock() {
        let mut clock = LamportClock::default();
        assert_eq!(clock.witness(u64::MAX), TIME_MAX);
        assert_eq!(clock.tick(), TIME_MAX);
    }

    /// Causes precede their effects for any pattern of messages, and no two stamps are equal.
    #[test]
    fn timestamps_are_unique_and_respect_causality() {
        const PROCESSES: u64 = 4;
        let mut clocks = [LamportClock::default(); PROCESSES as usize];
        let mut stamps = Vec::new();
        let mut random = 1_u64;
        for _ in 0..2_000 {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let (from, to) = ((random >> 33) % PROCESSES, (random >> 43) % PROCESSES);
            let sent = clocks[from as usize].tick();
            stamps.push((sent, from));
            if from != to {
                let arrived = clocks[to as usize].witness(sent);
                assert!(arrived > sent);
                stamps.push((arrived, to));
            }
        }
        let stamp = |&(time, process): &(u64, u64)| LamportTimestamp { time, process };
        let mut numbers: Vec<u64> = Vec::new();
        for (one, other) in stamps.iter().zip(stamps.iter().skip(1)) {
            let (a, b) = (stamp(one), stamp(other));
            let number = |stamp: LamportTimestamp| stamp.to_number(PROCESSES).unwrap();
            assert_eq!(a.cmp(&b), number(a).cmp(&number(b)));
            assert_eq!(LamportTimestamp::from_number(number(a), PROCESSES), Some(a));
            numbers.push(number(a));
        }
        let count = numbers.len();
        numbers.sort_unstable();
        numbers.dedup();
        assert_eq!(numbers.len(), count);
    }

    #[test]
    fn timestamps_that_cannot_be_encoded_give_none() {
        let stamp = |time, process| LamportTimestamp { time, process };
        assert_eq!(stamp(u64::MAX, 0).to_number(3), None);
        assert_eq!(stamp(1, 3).to_number(3), None);
        assert_eq!(LamportTimestamp::from_number(7, 0), None);
    }
}
