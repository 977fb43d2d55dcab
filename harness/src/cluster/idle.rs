//! Detects that a service has finished its setup, if no probe can tell.
//!
//! A worker and a database that is still initializing both do not listen at the ports of their
//! images. The database is busy, though, while the worker waits for work.

use std::time::Duration;

use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use tokio::time::Instant;
use tribunal_targets::node::service::lifecycle::IDLE_PERIODS_MAX;

use super::procfs;

/// How often the processes are sampled in one idle period.
const SAMPLES_PER_PERIOD: u32 = 4;
/// A service is busy if it uses more than one clock tick (10 ms) of CPU time per this much time.
const TIME_PER_TICK: Duration = Duration::from_millis(100);

pub(super) struct IdleDetector {
    pid: u32,
    period: Duration,
    deadline: Instant,
    busy_at: Instant,
    sampled_at: Instant,
    /// The CPU time of the processes at the last sample, in clock ticks.
    ticks: u64,
}

impl IdleDetector {
    pub(super) fn new(pid: u32, period: Duration) -> Self {
        let now = Instant::now();
        Self {
            pid,
            period,
            deadline: now + period * IDLE_PERIODS_MAX,
            busy_at: now,
            sampled_at: now,
            ticks: 0,
        }
    }

    /// Samples the processes if that is due. Returns whether they have been idle for the period, or
    /// busy for so long that this must be their normal work.
    pub(super) fn poll(&mut self) -> bool {
        let now = Instant::now();
        let elapsed = now - self.sampled_at;
        if elapsed < self.period / SAMPLES_PER_PERIOD {
            return false;
        }
        let (mut ticks, mut is_active) = (0, false);
        for pid in procfs::node_members(self.pid) {
            if let Ok(stat) = Stat::from_file(format!("/proc/{pid}/stat")) {
                ticks += stat.utime + stat.stime + (stat.cutime + stat.cstime).unsigned_abs();
                // A process that waits for a CPU or the disk uses no CPU time, but is not idle.
                is_active |= matches!(stat.state, 'R' | 'D');
            }
        }
        let allowed = elapsed.as_millis().div_ceil(TIME_PER_TICK.as_millis());
        if is_active || u128::from(ticks.abs_diff(self.ticks)) > allowed {
            self.busy_at = now;
        }
        (self.ticks, self.sampled_at) = (ticks, now);
        now - self.busy_at >= self.period || now >= self.deadline
    }
}
