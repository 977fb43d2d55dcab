//! The timers of a node that wait for an absolute deadline. They must be set again when its clocks change.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use nix::libc::c_long;

use super::node_time::{ClockError, NodeTime, read_machine_clock};
use super::timed_call::{Deadline, TimedCall};
use super::tracee::Tracee;
use crate::cluster::procfs::ProcessSnapshot;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimerId {
    pub(super) process: u32,
    /// The system call that sets it.
    pub(super) call: c_long,
    pub(super) number: i32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Timer {
    pub(super) id: TimerId,
    /// The thread that has set it. If another one set it again, that might undo this one's next setting.
    pub(super) thread: Tracee,
    pub(super) call: TimedCall,
    pub(super) clock: usize,
    pub(super) deadline: Deadline,
    /// The deadline by the machine's clock.
    pub(super) expiry: i128,
    /// The error of the clock for which it was set; `None` if that is unknown.
    pub(super) error: Option<ClockError>,
}

impl Timer {
    /// The timer with its first expiry after `now`; `None` if it has none.
    fn advance(mut self, now: i128) -> Option<Self> {
        if self.expiry <= now {
            let period = self.deadline.period()?;
            let passed = ((now - self.expiry) / period + 1) * period;
            self.expiry += passed;
            self.deadline.time += passed;
        }
        Some(self)
    }

    /// Finds a timerfd whose descriptor was closed, among the copies that `dup` and `fork` have made.
    fn find_copy(&self, processes: &ProcessSnapshot) -> Option<Self> {
        let mut family = processes.with_descendants([self.id.process]).into_iter();
        family.find_map(|process| {
            let thread = Tracee(process);
            let mut calls = self.call.list_for_descriptors(thread);
            let call = calls.find(|call| self.expires_with(call, thread) == Some(true))?;
            let id = TimerId {
                process,
                number: call.arguments[0] as i32,
                ..self.id
            };
            Some(Self {
                id,
                thread,
                call,
                ..*self
            })
        })
    }

    /// Whether the timerfd of this call expires at the same time, which is all that `/proc` shows of it.
    fn expires_with(&self, call: &TimedCall, thread: Tracee) -> Option<bool> {
        let before = read_machine_clock(self.clock)?;
        let remaining = call.read_remaining_time(thread)?;
        let after = read_machine_clock(self.clock)?;
        Some((before..=after).contains(&(self.advance(before)?.expiry - remaining)))
    }

    /// The timer as it must be set again; `None` if it is right, or has expired.
    fn adjust(&self, time: &NodeTime) -> Option<Self> {
        let now = read_machine_clock(self.clock)?;
        let next = self.advance(now)?;
        let expiry = time.0[self.clock].translate(next.deadline.time, now);
        let is_stale = self.error != Some(time.0[self.clock]) && expiry != next.expiry;
        (is_stale && self.call.may_be_armed(self.thread)).then_some(Self {
            expiry,
            error: Some(time.0[self.clock]),
            ..next
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct PendingTimers(BTreeMap<TimerId, Timer>);

impl PendingTimers {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn insert(&mut self, timer: Timer) {
        self.0.insert(timer.id, timer);
    }

    /// Records that a timer was set again. If another thread has set it meanwhile, that may have been
    /// undone, and so is repeated.
    pub(super) fn confirm(&mut self, set: &Timer) {
        if let Some(known) = self.0.get_mut(&set.id) {
            match known.thread == set.thread {
                true => *known = *set,
                false => (known.thread, known.expiry, known.error) = (set.thread, i128::MAX, None),
            }
        }
    }

    pub(super) fn remove(&mut self, id: &TimerId) {
        self.0.remove(id);
    }

    /// Forgets the timers that have expired or were deleted.
    pub(super) fn drop_ended(&mut self) {
        let processes = LazyCell::new(ProcessSnapshot::capture);
        for mut timer in std::mem::take(&mut self.0).into_values() {
            if !timer.thread.exists() {
                timer.thread = Tracee(timer.id.process);
            }
            if read_machine_clock(timer.clock)
                .and_then(|now| timer.advance(now))
                .is_none()
            {
                continue;
            }
            if timer.call.find_clock(timer.thread).is_some() {
                self.insert(timer);
            } else if let Some(copy) = timer.find_copy(&processes) {
                self.0.entry(copy.id).or_insert(copy);
            }
        }
    }

    /// The threads that must set a timer again.
    pub(super) fn list_stale_threads(&self, time: &NodeTime) -> Vec<Tracee> {
        let stale = self.0.values().filter_map(|timer| timer.adjust(time));
        stale.map(|timer| timer.thread).collect()
    }

    /// A timer that this thread must set again, with its new expiry.
    pub(super) fn find_stale(&self, thread: Tracee, time: &NodeTime) -> Option<Timer> {
        let own = self.0.values().filter(|timer| timer.thread == thread);
        own.filter_map(|timer| timer.adjust(time)).next()
    }
}
