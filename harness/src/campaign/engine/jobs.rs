//! How many trials run at once. Most wait for timers and disks, so several can share a processor.

use std::num::NonZeroUsize;

use procfs_core::{ExplicitSystemInfo, FromReadSI as _, KernelStats};

/// Above the first share of idle time, a run is added. Below the second, nodes would soon wait for a
/// processor, and the next run that ends is not replaced.
const IDLE_TO_ADD: f64 = 0.25;
const IDLE_TO_REMOVE: f64 = 0.1;
const JOBS_PER_PROCESSOR_MAX: usize = 4;

/// The idle and the total time of all processors, in ticks. `None` if this process may use only some of them.
fn read_cpu_ticks(processors: usize) -> Option<(u64, u64)> {
    // Only ratios of ticks are used, so these values do not matter.
    let system = ExplicitSystemInfo {
        boot_time_secs: 0,
        ticks_per_second: 100,
        page_size: 4096,
        is_little_endian: true,
    };
    let stats = KernelStats::from_file("/proc/stat", &system).ok()?;
    let time = &stats.total;
    let others: u64 = [time.iowait, time.irq, time.softirq, time.steal]
        .into_iter()
        .flatten()
        .sum();
    (stats.cpu_time.len() == processors).then_some((
        time.idle,
        time.idle + time.user + time.nice + time.system + others,
    ))
}

pub(crate) fn processor_count() -> usize {
    std::thread::available_parallelism().map_or(1, NonZeroUsize::get)
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Jobs {
    count: usize,
    pub(crate) is_adaptive: bool,
    /// See [`read_cpu_ticks`].
    last_ticks: Option<(u64, u64)>,
}

impl Jobs {
    /// The number that the user has `given`, or else the default.
    pub(crate) fn fixed(given: Option<NonZeroUsize>, default: usize) -> Self {
        Self {
            count: given.map_or(default.max(1), NonZeroUsize::get),
            is_adaptive: false,
            last_ticks: None,
        }
    }

    /// Unless a number is `given`, it starts at `per_processor`, and then follows their idle time.
    pub(crate) fn adaptive(given: Option<NonZeroUsize>, per_processor: usize) -> Self {
        Self {
            is_adaptive: given.is_none(),
            ..Self::fixed(given, per_processor * processor_count())
        }
    }

    /// For the trials of saved failures. More than a few at once would exceed the number that is needed.
    pub(crate) fn for_gates(given: Option<NonZeroUsize>) -> Self {
        Self::fixed(given, 2 * processor_count().min(4))
    }

    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    pub(super) fn adapt(&mut self) {
        let processors = processor_count();
        let now = self
            .is_adaptive
            .then(|| read_cpu_ticks(processors))
            .flatten();
        if let Some((before, after)) = std::mem::replace(&mut self.last_ticks, now).zip(now) {
            let idle = after.0.saturating_sub(before.0) as f64
                / after.1.saturating_sub(before.1).max(1) as f64;
            let wanted =
                self.count + usize::from(idle > IDLE_TO_ADD) - usize::from(idle < IDLE_TO_REMOVE);
            self.count = wanted.clamp(processors, JOBS_PER_PROCESSOR_MAX * processors);
        }
    }
}
