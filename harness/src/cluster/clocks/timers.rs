//! The timers of a node that wait for an absolute deadline. They must be set again when its clocks change.

use std::collections::BTreeMap;

use nix::libc::c_long;

use super::node_time::{NodeTime, read_machine_clock};
use super::timed_call::{Deadline, TimedCall};
use super::tracee::Tracee;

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
}

impl Timer {
    /// The timer as it must be set again; `None` if it is right, or has expired.
    fn adjust(&self, time: &NodeTime) -> Option<Self> {
        let now = read_machine_clock(self.clock).filter(|now| *now < self.expiry)?;
        let expiry = time.0[self.clock].translate(self.deadline.time, now);
        (expiry != self.expiry && self.call.may_be_armed(self.thread))
            .then_some(Self { expiry, ..*self })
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

    pub(super) fn remove(&mut self, id: &TimerId) {
        self.0.remove(id);
    }

    /// Forgets the timers that have expired or were deleted.
    pub(super) fn drop_ended(&mut self) {
        self.0.retain(|id, timer| {
            if !timer.thread.exists() {
                timer.thread = Tracee(id.process);
            }
            read_machine_clock(timer.clock) < Some(timer.expiry)
                && timer.call.find_clock(timer.thread).is_some()
        });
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
