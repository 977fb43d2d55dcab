//! The last phase of a run: reads every object with an acknowledged write, at every node.
//!
//! Thread `t` must use node `t % nodes`. The reads are not limited by the run's rate. A read is
//! retried until the time limit if no node has answered it, or if the answer lacks an acknowledged
//! write. The phase ends as soon as one object exceeds the time limit, because that already
//! determines the run's verdict. The checkers `read-back` and `durability` judge the result.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tribunal_checkers::run::read_back::{ReadAttempt, ReadBackGoal, WriteLedger};
use tribunal_results::Nanos;

use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal};

/// Not a limit: every object is read. Kept for compatibility.
pub const OBJECTS_MAX: usize = 10_000;
/// How many registers are read before the workload may overwrite them.
const RECENT_REGISTERS: usize = 16;
/// The pause before the first retry. It doubles up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE: Nanos = 50_000_000;
const RETRY_PAUSE_MAX: Nanos = 800_000_000;
/// The maximum number of attempts to read an object at one node, if another node has already
/// returned that object.
const OPTIONAL_ATTEMPTS: u32 = 2;
/// A failed read that takes this long counts as slow. After [`SLOW_FAILURES_MAX`] slow failures in
/// a row, the node is skipped for objects that other nodes have returned.
const SLOW_FAILURE: Nanos = 250_000_000;
const SLOW_FAILURES_MAX: u32 = 4;

/// Observes all operations of a run, to determine which objects must be read back at the end of the
/// run.
#[derive(Debug)]
pub struct ReadBackTracker {
    ledger: WriteLedger,
    /// Numbers the operations, so that the ledger knows which writes came last.
    completions: u64,
    is_final: bool,
    /// The (object, node) pairs that need no read-back, because the workload's own final reads
    /// already satisfied the [`ReadBackGoal`].
    complete: BTreeSet<(usize, usize)>,
}

impl ReadBackTracker {
    /// A tracker that has seen no operation.
    pub fn new(goal: ReadBackGoal) -> Self {
        Self {
            ledger: WriteLedger::new(goal),
            completions: 0,
            is_final: false,
            complete: BTreeSet::new(),
        }
    }

    /// Records that all faults are healed. If the workload successfully reads an object after this
    /// point, the read-back need not repeat that read.
    pub const fn begin_final_phase(&mut self) {
        self.is_final = true;
    }

    /// Retries a busy lock until it is granted, or the time limit has passed.
    #[doc(hidden)]
    pub const fn wait_for_grants(&mut self) {
        self.ledger.needs_grants = true;
    }

    /// Records an operation that completed at the node with this index.
    pub fn observe(&mut self, node: usize, completion: &Completion<'_>) {
        let (operation, outcome) = (completion.operation, completion.outcome);
        self.completions += 1;
        if self
            .ledger
            .record(self.completions, completion.process, operation, outcome)
        {
            // A new write may make earlier reads outdated.
            self.complete.clear();
        } else if self.is_final {
            for (object, attempt) in self.ledger.assess(operation, outcome) {
                if attempt == ReadAttempt::Complete {
                    self.complete.insert((object, node));
                } else {
                    self.complete.remove(&(object, node));
                }
            }
        }
    }

    /// Like [`into_reads`](Self::into_reads), but only for the registers that were written last.
    pub fn into_recent_reads(self, node_count: usize, limit: Nanos) -> ReadBackGenerator {
        let objects = self.ledger.objects().iter().zip(0..);
        let mut registers: Vec<_> = objects.filter(|(object, _)| object.is_register()).collect();
        registers.sort_unstable_by_key(|(register, _)| register.last_write());
        let recent = registers.iter().rev().take(RECENT_REGISTERS);
        let recent: VecDeque<_> = recent.map(|(_, index)| DueRead::new(*index)).collect();
        let mut reads = self.into_reads(node_count, limit);
        reads
            .queues
            .iter_mut()
            .for_each(|queue| queue.fresh.clone_from(&recent));
        reads
    }

    /// Returns a generator of the reads that are still needed, in a cluster of `node_count` nodes.
    /// Each node must have a client thread. Reads of an object may fail or be stale for up to
    /// `limit` nanoseconds.
    pub fn into_reads(self, node_count: usize, limit: Nanos) -> ReadBackGenerator {
        let node_count = node_count.max(1);
        let mut queues: Vec<NodeQueue> = (0..node_count).map(|_| NodeQueue::default()).collect();
        let objects = self.ledger.objects();
        let answered: BTreeSet<usize> = self.complete.iter().map(|entry| entry.0).collect();
        for (object, written) in objects.iter().enumerate() {
            for (node, queue) in queues.iter_mut().enumerate() {
                // Check each lock at only one node, because acquiring it there would block the
                // attempts at other nodes.
                let is_due = if written.is_lock() {
                    node == object % node_count && !answered.contains(&object)
                } else {
                    !self.complete.contains(&(object, node))
                };
                queue.fresh.extend(is_due.then_some(DueRead::new(object)));
            }
        }
        ReadBackGenerator {
            ledger: self.ledger,
            queues,
            outstanding: BTreeMap::new(),
            answered,
            failing_since: BTreeMap::new(),
            limit,
            overdue_since: None,
        }
    }
}

/// A read of one object at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DueRead {
    not_before: Nanos,
    object: usize,
    /// If the object is a log: the offset from which the next poll reads.
    offset: u64,
    attempts: u32,
    /// The invocation time of the first read that missed a write.
    stale_since: Option<Nanos>,
}

impl DueRead {
    const fn new(object: usize) -> Self {
        Self {
            not_before: 0,
            object,
            offset: 0,
            attempts: 0,
            stale_since: None,
        }
    }

    fn with_backoff(self, now: Nanos) -> Self {
        // Exponential back-off. The shift is capped so that it cannot overflow.
        let pause = RETRY_PAUSE << self.attempts.min(8);
        Self {
            not_before: now + pause.min(RETRY_PAUSE_MAX),
            attempts: self.attempts + 1,
            ..self
        }
    }
}

#[derive(Debug, Default)]
struct NodeQueue {
    fresh: VecDeque<DueRead>,
    retries: BTreeSet<DueRead>,
    slow_failures: u32,
}

impl NodeQueue {
    /// Returns the next read at this node. Retries that are due go first, so that an unreadable
    /// object is detected without waiting for all other reads to time out.
    fn next_read(&self, now: Nanos) -> Option<DueRead> {
        let retry = self.retries.first();
        let due = retry.filter(|retry| retry.not_before <= now);
        due.or(self.fresh.front()).or(retry).copied()
    }
}

/// The reads of the last phase; see [`ReadBackTracker::into_reads`].
#[derive(Debug)]
pub struct ReadBackGenerator {
    ledger: WriteLedger,
    queues: Vec<NodeQueue>,
    /// The read of each busy thread, and when it was invoked.
    outstanding: BTreeMap<usize, (DueRead, Nanos)>,
    /// The objects that at least one node has returned.
    answered: BTreeSet<usize>,
    /// For each unanswered object, the invocation time of its first failed read.
    failing_since: BTreeMap<usize, Nanos>,
    limit: Nanos,
    overdue_since: Option<Nanos>,
}

impl ReadBackGenerator {
    /// If an object exceeded the time limit, returns when its reads began to fail or be stale.
    pub const fn overdue_since(&self) -> Option<Nanos> {
        self.overdue_since
    }

    /// Whether reads are still due for objects that no node has returned.
    #[doc(hidden)]
    pub fn has_unanswered_reads(&self) -> bool {
        let mut due = self
            .queues
            .iter()
            .flat_map(|queue| queue.fresh.iter().chain(&queue.retries));
        self.overdue_since.is_none() && due.any(|read| !self.answered.contains(&read.object))
    }

    /// Resumes the retries with a longer time limit.
    pub const fn extend_limit(&mut self, by: Nanos) {
        self.limit = self.limit.saturating_add(by);
        self.overdue_since = None;
    }

    /// Whether any object to read back is something other than a lock. The read-back can be
    /// repeated only for such objects, because a lock is checked by acquiring it, and may then
    /// still be held.
    pub fn has_data(&self) -> bool {
        self.ledger.objects().iter().any(|object| !object.is_lock())
    }

    /// Returns a generator that repeats the read-back from the start. Call this only after all
    /// outstanding reads have completed.
    #[must_use]
    pub fn again(self) -> Self {
        let (node_count, limit) = (self.queues.len(), self.limit);
        self.into_tracker().into_reads(node_count, limit)
    }

    /// Ends the reads, to observe further operations.
    pub fn into_tracker(self) -> ReadBackTracker {
        let writes = self
            .ledger
            .objects()
            .iter()
            .map(|object| object.last_write());
        ReadBackTracker {
            completions: writes.max().unwrap_or(0),
            ledger: self.ledger,
            is_final: false,
            complete: BTreeSet::new(),
        }
    }

    /// Starts the same reads over for threads that have moved to other nodes. Reads of objects that
    /// a node has already returned get only a few attempts.
    #[must_use]
    pub fn at_other_nodes(mut self) -> Self {
        let answered = std::mem::take(&mut self.answered);
        Self {
            answered,
            ..self.again()
        }
    }

    /// Stops the read-back if the period from `since` to `until`, during which the reads of an
    /// object failed or were stale, has reached the time limit.
    fn mark_overdue_if_late(&mut self, since: Nanos, until: Nanos) {
        if until.saturating_sub(since) >= self.limit {
            self.overdue_since.get_or_insert(since);
        }
    }

    /// Returns the retry of a failed read, or `None` to give up at this node.
    fn retry_after_failure(
        &mut self,
        read: DueRead,
        invoked: Nanos,
        now: Nanos,
    ) -> Option<DueRead> {
        // Stale and unanswered objects are retried until the limit. If another node has answered,
        // this read is optional and gets only a few attempts.
        if let Some(since) = read.stale_since {
            self.mark_overdue_if_late(since, invoked);
        } else if !self.answered.contains(&read.object) {
            let since = *self.failing_since.entry(read.object).or_insert(invoked);
            self.mark_overdue_if_late(since, now);
        } else if read.attempts + 1 >= OPTIONAL_ATTEMPTS {
            return None;
        }
        Some(read.with_backoff(now))
    }

    /// Counts a node's consecutive reads that failed slowly. After [`SLOW_FAILURES_MAX`] of them,
    /// skips this node for the objects that another node has already returned.
    fn track_slow_failures(&mut self, node: usize, is_slow_failure: bool) {
        let Some(queue) = self.queues.get_mut(node) else {
            return;
        };
        queue.slow_failures = if is_slow_failure {
            queue.slow_failures + 1
        } else {
            0
        };
        if queue.slow_failures >= SLOW_FAILURES_MAX {
            let answered = &self.answered;
            queue.fresh.retain(|read| !answered.contains(&read.object));
        }
    }
}

impl Generator for ReadBackGenerator {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        if self.overdue_since.is_some() {
            return Offer::Exhausted;
        }
        let due = context.free().filter_map(|thread| {
            let queue = self.queues.get(thread % self.queues.len())?;
            Some((thread, queue.next_read(context.time)?))
        });
        let proposal = due.min_by_key(|(_, read)| read.not_before.max(context.time));
        let proposal = proposal.and_then(|(thread, read)| {
            let operation = self.ledger.objects().get(read.object)?.read(read.offset);
            let at = read.not_before.max(context.time);
            let mut proposal = Proposal::new(thread, at, operation);
            // Record in the route whether this read is a retry. `taken` cannot recompute that,
            // because another retry may have become due since this offer.
            proposal.route.push(u32::from(read.not_before > 0));
            Some(proposal)
        });
        match proposal {
            Some(proposal) => Offer::Invoke(proposal),
            None if self.outstanding.is_empty() => Offer::Exhausted,
            None => Offer::Pending,
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        let node = proposal.thread % self.queues.len();
        let read = self.queues.get_mut(node).and_then(|queue| match route {
            [0] => queue.fresh.pop_front(),
            _ => queue.retries.pop_first(),
        });
        let outstanding = read.map(|read| (proposal.thread, (read, context.time)));
        self.outstanding.extend(outstanding);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        _: &[u32],
    ) {
        let Some((read, invoked)) = self.outstanding.remove(&completion.thread) else {
            return;
        };
        let (node, now) = (completion.thread % self.queues.len(), context.time);
        let mut attempts = self.ledger.assess(completion.operation, completion.outcome);
        attempts.retain(|(object, _)| *object == read.object);
        let attempt = attempts
            .first()
            .map_or(ReadAttempt::Failed, |entry| entry.1);
        let has_failed = attempt == ReadAttempt::Failed;
        match attempt {
            ReadAttempt::Complete | ReadAttempt::Lacks(_) => {
                self.answered.insert(read.object);
            }
            ReadAttempt::Partial(_) => {
                self.failing_since.remove(&read.object);
            }
            ReadAttempt::Failed => {}
        }
        self.track_slow_failures(node, has_failed && now - invoked >= SLOW_FAILURE);
        let next_read = match attempt {
            ReadAttempt::Complete => None,
            ReadAttempt::Partial(offset) => Some(DueRead {
                // Keep `not_before` above zero, because `offer` uses that to tell retries from
                // first attempts.
                not_before: now.max(1),
                offset,
                ..DueRead::new(read.object)
            }),
            ReadAttempt::Lacks(_) => {
                let since = read.stale_since.unwrap_or(invoked);
                // Measure the stale period up to this read's invocation, not its completion. Only a
                // read that started after the time limit proves that the object was stale for too
                // long.
                self.mark_overdue_if_late(since, invoked);
                let stale_since = Some(since);
                Some(
                    DueRead {
                        stale_since,
                        ..read
                    }
                    .with_backoff(now),
                )
            }
            ReadAttempt::Failed => self.retry_after_failure(read, invoked, now),
        };
        // A lock is checked at only one node at a time, so retry it at the next node.
        let object = self.ledger.objects().get(read.object);
        let node =
            (node + usize::from(object.is_some_and(|entry| entry.is_lock()))) % self.queues.len();
        if let Some(queue) = self.queues.get_mut(node) {
            queue.retries.extend(next_read);
        }
    }
}
