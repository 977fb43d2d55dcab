//! How many trials run at once. Most wait for timers and disks, so several can share a processor.

use std::cell::Cell;
use std::num::NonZeroUsize;

use super::machine::MachineSample;

/// Above the first share of idle time, a run is added. Below the second, nodes would soon wait for a
/// processor, and the next run that ends is not replaced.
const IDLE_TO_ADD: f64 = 0.25;
const IDLE_TO_REMOVE: f64 = 0.1;
const JOBS_PER_PROCESSOR_MAX: usize = 5;
/// With this many runnable threads for each processor, nodes wait so long that their timers expire.
const OVERLOAD: usize = 8;
/// Nodes that start together cause a short overload, which does no harm.
const OVERLOADED_SAMPLES_MAX: u32 = 4;

pub(crate) fn processor_count() -> usize {
    std::thread::available_parallelism().map_or(1, NonZeroUsize::get)
}

/// What a command has learned about how many trials of its system the machine can carry.
#[derive(Debug, Default)]
pub(crate) struct Capacity {
    jobs_max: Cell<Option<usize>>,
    overloaded_samples: Cell<u32>,
}

impl Capacity {
    /// Takes a sample of the load of several `running` trials. After a lasting overload, halves their
    /// number, and returns it.
    pub(super) fn observe(&self, load: usize, running: usize) -> Option<usize> {
        let samples = self.overloaded_samples.take() + 1;
        if load < OVERLOAD {
            return None;
        }
        if samples < OVERLOADED_SAMPLES_MAX {
            self.overloaded_samples.set(samples);
            return None;
        }
        self.jobs_max.set(Some(running / 2));
        self.jobs_max.get()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Jobs {
    count: usize,
    pub(crate) is_adaptive: bool,
    /// Whether an overload lowers the number. That is so if by default several trials share a processor.
    pub(super) heeds_capacity: bool,
    last_sample: Option<MachineSample>,
    /// The most free memory so far, and the most that a trial has recently taken of it.
    memory: (u64, u64),
}

impl Jobs {
    /// The number that the user has `given`, or else the default.
    pub(crate) fn fixed(given: Option<NonZeroUsize>, default: usize) -> Self {
        Self {
            count: given.map_or(default.max(1), NonZeroUsize::get),
            is_adaptive: false,
            heeds_capacity: false,
            last_sample: None,
            memory: (0, 0),
        }
    }

    /// Unless a number is `given`, it starts at `per_processor`, and then follows their idle time.
    pub(crate) fn adaptive(given: Option<NonZeroUsize>, per_processor: usize) -> Self {
        Self {
            is_adaptive: given.is_none(),
            heeds_capacity: given.is_none() && per_processor > 1,
            ..Self::fixed(given, per_processor * processor_count())
        }
    }

    /// For the trials of saved failures. More than a few at once would exceed the number that is needed.
    pub(crate) fn for_gates(given: Option<NonZeroUsize>) -> Self {
        Self {
            heeds_capacity: given.is_none(),
            ..Self::fixed(given, 2 * processor_count().min(4))
        }
    }

    pub(crate) fn at_most(self, count: usize) -> Self {
        Self {
            count: self.count.min(count).max(1),
            is_adaptive: false,
            ..self
        }
    }

    pub(super) fn count_within(&self, capacity: &Capacity) -> usize {
        let limit = capacity.jobs_max.get().filter(|_| self.heeds_capacity);
        self.count.min(limit.unwrap_or(usize::MAX))
    }

    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    pub(super) fn adapt(&mut self, running: usize) {
        let Some(now) = self.is_adaptive.then(MachineSample::take).flatten() else {
            return;
        };
        let memory_limit = self.fit_into_memory(running, now.free_memory);
        if let Some(before) = self.last_sample.replace(now) {
            let processors = processor_count();
            let idle = now.idle_processors(&before) / processors as f64;
            let wanted = match idle > IDLE_TO_ADD {
                true => self.count + 1,
                false => self.count - usize::from(idle < IDLE_TO_REMOVE),
            };
            self.count = wanted
                .clamp(processors, JOBS_PER_PROCESSOR_MAX * processors)
                .min(memory_limit);
        }
    }

    /// How many trials fit. Those that have only begun will still grow, so they get half of the memory.
    fn fit_into_memory(&mut self, running: usize, free: u64) -> usize {
        let (total, each) = &mut self.memory;
        *total = free.max(*total);
        *each = ((*total - free) / running.max(1) as u64).max(*each - *each / 50);
        (*total / 2 / (*each).max(1)).max(1) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trials_that_have_only_begun_count_with_the_memory_of_earlier_ones() {
        let mut jobs = Jobs::adaptive(None, 1);
        assert!(jobs.fit_into_memory(2, 8000) > 100);
        assert_eq!(jobs.fit_into_memory(2, 6000), 4);
        assert_eq!(jobs.fit_into_memory(4, 5900), 4);
        assert_eq!(jobs.fit_into_memory(1, 100), 1);
    }
}
