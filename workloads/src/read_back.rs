//! The last phase of a run: reads every object with an acknowledged write, at every node.
//!
//! Thread `t` must use node `t % nodes`. The reads are not limited by the run's rate. A read is retried
//! until the time limit if no node has answered it, or if the answer lacks an acknowledged write. The
//! phase ends at the first object that exceeds the limit, since that decides the run. The checkers
//! `read-back` and `durability` judge the result.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tribunal_checkers::run::read_back::{ReadAttempt, ReadBackGoal, WriteLedger};
use tribunal_results::Nanos;

use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal};

/// Of more objects than this, an evenly spaced sample is read.
pub const OBJECTS_MAX: usize = 10_000;
/// The pause before the first retry. It doubles up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE: Nanos = 50_000_000;
const RETRY_PAUSE_MAX: Nanos = 800_000_000;
/// How often a node is tried for an object that another node has answered.
const OPTIONAL_ATTEMPTS: u32 = 2;
/// A node whose reads fail this slowly, [`SLOW_FAILURES_MAX`] times in a row, is no longer tried for
/// objects that other nodes have answered: each of them would cost a timeout.
const SLOW_FAILURE: Nanos = 250_000_000;
const SLOW_FAILURES_MAX: u32 = 4;

/// Observes all operations of a run, to learn which reads are due at its end.
#[derive(Debug)]
pub struct ReadBackTracker {
    ledger: WriteLedger,
    is_final: bool,
    /// The objects and nodes of the workload's own final reads that met the goal.
    complete: BTreeSet<(usize, usize)>,
}

impl ReadBackTracker {
    /// A tracker that has seen no operation.
    pub fn new(goal: ReadBackGoal) -> Self {
        Self {
            ledger: WriteLedger::new(goal),
            is_final: false,
            complete: BTreeSet::new(),
        }
    }

    /// Notes that all faults are healed: reads from now on need not be repeated.
    pub const fn begin_final_phase(&mut self) {
        self.is_final = true;
    }

    /// Records an operation that completed at the node with this index.
    pub fn observe(&mut self, node: usize, ended: &Completion<'_>) {
        let (operation, outcome) = (ended.operation, ended.outcome);
        // Only the checkers name writes, so the identifier does not matter here.
        if self.ledger.record(0, ended.process, operation, outcome) {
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

    /// The reads that are still due at `nodes` nodes, each of which has at least one thread. An object
    /// may fail or be stale for `limit` nanoseconds.
    pub fn into_reads(self, nodes: usize, limit: Nanos) -> ReadBackGenerator {
        let nodes = nodes.max(1);
        let mut queues: Vec<NodeQueue> = (0..nodes).map(|_| NodeQueue::default()).collect();
        let objects = self.ledger.objects();
        let answered: BTreeSet<usize> = self.complete.iter().map(|it| it.0).collect();
        let sample_size = objects.len().min(OBJECTS_MAX);
        // Rounding up includes the last object, which was written last.
        let sample = (1..=sample_size).map(|nth| (nth * objects.len()).div_ceil(sample_size) - 1);
        for object in sample {
            let is_lock = objects.get(object).is_some_and(|it| it.is_lock());
            for (node, queue) in queues.iter_mut().enumerate() {
                // Taking a lock at one node would block the others.
                let is_due = if is_lock {
                    node == object % nodes && !answered.contains(&object)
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
    /// Where a poll of a log continues.
    offset: u64,
    attempts: u32,
    /// When the first read whose answer lacked a write was invoked.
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

    fn retry(self, now: Nanos) -> Self {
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
    /// Retries that are due come first. Otherwise an object whose reads time out would reach its time
    /// limit only after every other object had cost a timeout, too.
    fn next(&self, now: Nanos) -> Option<DueRead> {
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
    /// The objects that some node has answered.
    answered: BTreeSet<usize>,
    /// When the first failed read of each other object was invoked.
    failing_since: BTreeMap<usize, Nanos>,
    limit: Nanos,
    overdue_since: Option<Nanos>,
}

impl ReadBackGenerator {
    /// Since when the object that ended this phase has failed or been stale; `None` if none did.
    pub const fn overdue_since(&self) -> Option<Nanos> {
        self.overdue_since
    }

    /// Resumes the retries with a longer time limit.
    pub const fn extend_limit(&mut self, by: Nanos) {
        self.limit = self.limit.saturating_add(by);
        self.overdue_since = None;
    }

    /// Whether any object is not a lock. Locks are probed only once: the probe may still hold them.
    pub fn has_data(&self) -> bool {
        self.ledger.objects().iter().any(|object| !object.is_lock())
    }

    /// The same reads once more, after all of these have ended.
    #[must_use]
    pub fn again(self) -> Self {
        let tracker = ReadBackTracker {
            ledger: self.ledger,
            is_final: true,
            complete: BTreeSet::new(),
        };
        tracker.into_reads(self.queues.len(), self.limit)
    }

    /// The same reads for threads that have moved to other nodes. These need not answer what the
    /// earlier ones have.
    #[must_use]
    pub fn at_other_nodes(mut self) -> Self {
        let answered = std::mem::take(&mut self.answered);
        Self {
            answered,
            ..self.again()
        }
    }

    fn check_limit(&mut self, since: Nanos, until: Nanos) {
        if until.saturating_sub(since) >= self.limit {
            self.overdue_since.get_or_insert(since);
        }
    }

    /// Returns the read that follows a failed one, if any does.
    fn after_failure(&mut self, read: DueRead, invoked: Nanos, now: Nanos) -> Option<DueRead> {
        if let Some(since) = read.stale_since {
            self.check_limit(since, invoked);
        } else if !self.answered.contains(&read.object) {
            let since = *self.failing_since.entry(read.object).or_insert(invoked);
            self.check_limit(since, now);
        } else if read.attempts + 1 >= OPTIONAL_ATTEMPTS {
            return None;
        }
        Some(read.retry(now))
    }

    fn count_slow_failure(&mut self, node: usize, is_slow_failure: bool) {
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
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        if self.overdue_since.is_some() {
            return Offer::Exhausted;
        }
        let due = view.free().filter_map(|thread| {
            let queue = self.queues.get(thread % self.queues.len())?;
            Some((thread, queue.next(view.time)?))
        });
        let proposal = due.min_by_key(|(_, read)| read.not_before.max(view.time));
        let proposal = proposal.and_then(|(thread, read)| {
            let operation = self.ledger.objects().get(read.object)?.read(read.offset);
            let at = read.not_before.max(view.time);
            let mut proposal = Proposal::new(thread, at, operation);
            // A retry may become due between the offer and its acceptance, so the route tells
            // `taken` which queue the read came from.
            proposal.route.push(u32::from(read.not_before > 0));
            Some(proposal)
        });
        match proposal {
            Some(proposal) => Offer::Invoke(proposal),
            None if self.outstanding.is_empty() => Offer::Exhausted,
            None => Offer::Pending,
        }
    }

    fn taken(&mut self, view: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        let node = proposal.thread % self.queues.len();
        let read = self.queues.get_mut(node).and_then(|queue| match route {
            [0] => queue.fresh.pop_front(),
            _ => queue.retries.pop_first(),
        });
        let outstanding = read.map(|read| (proposal.thread, (read, view.time)));
        self.outstanding.extend(outstanding);
    }

    fn completed(&mut self, view: &GeneratorContext<'_>, ended: &Completion<'_>, _: &[u32]) {
        let Some((read, invoked)) = self.outstanding.remove(&ended.thread) else {
            return;
        };
        let (node, now) = (ended.thread % self.queues.len(), view.time);
        let mut attempts = self.ledger.assess(ended.operation, ended.outcome);
        attempts.retain(|(object, _)| *object == read.object);
        let attempt = attempts.first().map_or(ReadAttempt::Failed, |it| it.1);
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
        self.count_slow_failure(node, has_failed && now - invoked >= SLOW_FAILURE);
        let next = match attempt {
            ReadAttempt::Complete => None,
            ReadAttempt::Partial(offset) => Some(DueRead {
                not_before: now.max(1),
                offset,
                ..DueRead::new(read.object)
            }),
            ReadAttempt::Lacks(_) => {
                let since = read.stale_since.unwrap_or(invoked);
                self.check_limit(since, invoked);
                let stale_since = Some(since);
                Some(
                    DueRead {
                        stale_since,
                        ..read
                    }
                    .retry(now),
                )
            }
            ReadAttempt::Failed => self.after_failure(read, invoked, now),
        };
        // A lock has one probe, which moves on to the next node.
        let object = self.ledger.objects().get(read.object);
        let node = (node + usize::from(object.is_some_and(|it| it.is_lock()))) % self.queues.len();
        if let Some(queue) = self.queues.get_mut(node) {
            queue.retries.extend(next);
        }
    }
}
