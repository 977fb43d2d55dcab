//! A stretch of a register's load in which each write runs alone, and is then read.
//!
//! The loss of a write is invisible if another write overlaps it, or follows before any read. The
//! slower a system is, the more operations overlap, until hardly any loss could be seen. With
//! compare-and-sets, which also show a loss, the stretch begins only then.
//!
//! The stretch has up to 80 writes to the first key, and takes at most a third of the run.

use tribunal_results::{Nanos, Operation, OperationKind, Outcome, Scalar};

use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal};

/// The limits of the stretch, in operations on the key. The first ones race to create it.
const STRETCH: std::ops::Range<u64> = 20..180;
/// The stretch ends if an operation takes this long.
const WAIT_MAX: Nanos = 300_000_000;

pub(super) struct CheckedWrites {
    /// The usual load. Unlike those of the stretch, its proposals have a route.
    load: Box<dyn Generator>,
    key: Scalar,
    /// The first threads write, and the others only read.
    writers: usize,
    /// Counts down from the key's highest value, while the usual load counts up.
    next_value: u64,
    time_max: Nanos,
    first_invocation: Option<Nanos>,
    last_invocation: Nanos,
    invocations: u64,
    /// How many of them overlapped two or more operations.
    crowded: u64,
    has_cas: bool,
    has_begun: bool,
    is_unread: bool,
    /// Whether the last write failed. Faults should meet the usual load.
    is_suspended: bool,
}

impl CheckedWrites {
    pub(super) const fn new(
        load: Box<dyn Generator>,
        key: Scalar,
        writers: usize,
        value_max: u64,
        time_max: Nanos,
        has_cas: bool,
    ) -> Self {
        Self {
            load,
            key,
            writers,
            next_value: value_max,
            time_max,
            first_invocation: None,
            last_invocation: 0,
            invocations: 0,
            crowded: 0,
            has_cas,
            has_begun: false,
            is_unread: false,
            is_suspended: false,
        }
    }

    fn is_active(&self, now: Nanos) -> bool {
        self.has_begun
            && self.invocations < STRETCH.end
            && !self.is_suspended
            && now.saturating_sub(self.first_invocation.unwrap_or(now)) < self.time_max
    }
}

impl Generator for CheckedWrites {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        if !self.is_active(context.time) {
            return self.load.offer(context);
        }
        if !context.all_free() {
            return self
                .load
                .offer(context)
                .delayed_until(self.last_invocation + WAIT_MAX);
        }
        let (key, first) = (self.key.clone(), context.range.start);
        if self.is_unread {
            return context.propose_on_free_thread(context.time, |_| Operation::Read { key });
        }
        let value = Scalar::Int(self.next_value.cast_signed());
        let writers = context.narrowed(first..first + self.writers);
        writers.propose_on_free_thread(context.time, |_| Operation::Write { key, value })
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        if route.is_empty() {
            self.is_unread = !self.is_unread;
            self.next_value -= u64::from(self.is_unread);
        } else {
            if self.is_active(context.time) {
                // An operation is blocked. Waiting for it again and again would throttle the load.
                self.time_max = 0;
            }
            self.load.taken(context, proposal, route);
        }
        self.first_invocation.get_or_insert(context.time);
        self.last_invocation = context.time;
        self.invocations += 1;
        let others = context.range.clone().filter(|it| *it != proposal.thread);
        self.crowded += u64::from(others.filter(|it| !context.threads.is_free(*it)).count() >= 2);
        self.has_begun |= self.invocations >= STRETCH.start
            && (!self.has_cas || 5 * self.crowded >= 2 * self.invocations);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        if completion.operation.kind() == OperationKind::Write {
            self.is_suspended = !matches!(completion.outcome, Outcome::Ok(_));
        }
        if !route.is_empty() {
            self.load.completed(context, completion, route);
        }
    }
}
