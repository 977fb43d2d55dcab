//! Steers clients to the object of a call that `hold-request` delays.
//!
//! A hold shows a race only if other clients change the same object meanwhile, and someone reads it
//! afterwards. The workload does not know which call is held, but sees that later calls overtake it.

use std::collections::{BTreeMap, VecDeque};

/// A call counts as delayed once this many later calls have returned. Its own burst has fewer.
const OVERTAKEN_MIN: u32 = 4;
/// How often clients are steered to one object. Its history must stay short enough to check.
const RACES_PER_OBJECT_MAX: u32 = 4;
/// How many calls may wait for one object. A crash makes all of them indeterminate.
pub(super) const OUTSTANDING_MAX: usize = 4;
const OBJECTS_MAX: usize = 256;
const QUEUED_MAX: usize = 32;

#[derive(Clone, Debug)]
struct OutstandingCall {
    thread: usize,
    object: u64,
    overtaken_count: u32,
    is_raced: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Overtaking {
    /// The indices of the operations that change an object, and of those that read it.
    writes: VecDeque<usize>,
    reads: Vec<usize>,
    /// In the order of their invocations.
    outstanding: Vec<OutstandingCall>,
    race_counts: BTreeMap<u64, u32>,
    /// The objects and operations to invoke next.
    pub(super) queue: VecDeque<(u64, usize)>,
}

impl Overtaking {
    pub(super) fn new(writes: Vec<usize>, reads: Vec<usize>) -> Self {
        Self {
            writes: writes.into(),
            reads,
            ..Self::default()
        }
    }

    pub(super) fn note_invocation(&mut self, thread: usize, object: u64) {
        self.outstanding.push(OutstandingCall {
            thread,
            object,
            overtaken_count: 0,
            is_raced: false,
        });
    }

    /// Forgets a call that was never sent, and returns its object.
    pub(super) fn note_skip(&mut self, thread: usize) -> Option<u64> {
        let index = self
            .outstanding
            .iter()
            .position(|call| call.thread == thread)?;
        Some(self.outstanding.remove(index).object)
    }

    /// Returns the object of the completed call.
    pub(super) fn note_completion(&mut self, thread: usize, is_answered: bool) -> Option<u64> {
        let index = self
            .outstanding
            .iter()
            .position(|call| call.thread == thread)?;
        let completed = self.outstanding.remove(index);
        if !is_answered {
            // An indeterminate call multiplies the orders to check, so its object gets no more races.
            self.race_counts
                .insert(completed.object, RACES_PER_OBJECT_MAX);
            self.queue.retain(|(object, _)| *object != completed.object);
        } else if completed.is_raced {
            // Further writes would hide what the race has left behind.
            self.queue_reads(completed.object);
        }
        for earlier in self.outstanding.iter_mut().take(index) {
            earlier.overtaken_count += u32::from(is_answered);
        }
        self.start_race();
        self.queue.truncate(QUEUED_MAX);
        while self.race_counts.len() > OBJECTS_MAX {
            self.race_counts.pop_first();
        }
        Some(completed.object)
    }

    /// Replaces what is queued for an object by each read.
    pub(super) fn queue_reads(&mut self, object: u64) {
        self.queue.retain(|(queued, _)| *queued != object);
        for read in &self.reads {
            self.queue.push_front((object, *read));
        }
    }

    /// How many more calls the object can take. There is no limit unless requests are held.
    pub(super) fn room_at(&self, object: u64) -> usize {
        if self.writes.is_empty() {
            return usize::MAX;
        }
        let waiting = self.outstanding.iter().filter(|call| call.object == object);
        OUTSTANDING_MAX.saturating_sub(waiting.count())
    }

    pub(super) fn is_in_race(&self, object: u64) -> bool {
        self.outstanding
            .iter()
            .any(|call| call.object == object && call.is_raced)
    }

    /// Queues each write for the object of the oldest call, if that is delayed.
    fn start_race(&mut self) {
        let is_due =
            |call: &&mut OutstandingCall| !call.is_raced && call.overtaken_count >= OVERTAKEN_MIN;
        let Some(oldest) = self.outstanding.first_mut().filter(is_due) else {
            return;
        };
        let count = self.race_counts.entry(oldest.object).or_default();
        if *count == RACES_PER_OBJECT_MAX {
            return;
        }
        (*count, oldest.is_raced) = (*count + 1, true);
        self.queue
            .extend(self.writes.iter().map(|write| (oldest.object, *write)));
        // A hold may be too short for all writes, so each comes first in turn.
        self.writes.rotate_left(self.writes.len().min(1));
    }
}
