//! Knows the updates that eventual counters and sets must show, and reads them again until they do.
//! The elements of an eventual set are called jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tribunal_results::{Answer, Nanos, Operation, Outcome, Scalar};

use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal};

/// In the main phase, one in this many reads goes to the counter that has lagged longest.
const REREAD_PERIOD: u64 = 8;

/// The pause between two reads of an object that has not caught up.
const READ_PAUSE: Nanos = 500_000_000;

/// How many consecutive reads of an object must include all acknowledged updates before the
/// object is considered up to date.
const MATCHING_READS_NEEDED: u32 = 2;

/// Clients slow down at this many outstanding jobs, which a typical worker finishes within seconds.
const BACKLOG_MAX: usize = 50;
/// The pause between submissions then. They never stop: the outstanding jobs may all be lost, and only
/// later jobs distinguish that from a stall.
const THROTTLED_ADD_PAUSE: Nanos = 200_000_000;
/// The pause between reads then, which would otherwise take over the whole rate.
const THROTTLED_READ_PAUSE: Nanos = 10_000_000;

/// The range of values that a counter may have. It is a range because an indeterminate increment
/// may or may not have taken effect.
#[derive(Clone, Copy, Debug, Default)]
struct SumRange {
    min: i128,
    max: i128,
}

#[derive(Debug, Default)]
struct Updates {
    sums: BTreeMap<Scalar, SumRange>,
    /// The jobs that were accepted or seen, for each set that got a submission.
    jobs: BTreeMap<Scalar, BTreeSet<Scalar>>,
    /// The accepted jobs that no read has shown yet. No entry is empty.
    outstanding: BTreeMap<Scalar, BTreeSet<Scalar>>,
}

/// The updates that each object must show in the end. Clones share the same data.
#[derive(Clone, Debug)]
pub(super) struct UpdateLedger {
    updates: Arc<Mutex<Updates>>,
    /// If false, sets are ignored.
    has_jobs: bool,
}

impl UpdateLedger {
    pub(super) fn new(has_jobs: bool) -> Self {
        Self {
            updates: Arc::default(),
            has_jobs,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Updates> {
        self.updates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, completion: &Completion<'_>) {
        let mut updates = self.lock();
        let is_ok = matches!(completion.outcome, Outcome::Ok(_));
        match (completion.operation, completion.outcome) {
            (Operation::Increment { key, by }, Outcome::Ok(_) | Outcome::Info(_)) => {
                let by = i128::from(*by);
                // An indeterminate increment widens the range; an acknowledged one shifts it.
                let (min, max) = if is_ok {
                    (by, by)
                } else {
                    (by.min(0), by.max(0))
                };
                let sum = updates.sums.entry(key.clone()).or_default();
                sum.min += min;
                sum.max += max;
            }
            (Operation::Add { key, value }, _) if self.has_jobs => {
                let jobs = updates.jobs.entry(key.clone()).or_default();
                if is_ok && jobs.insert(value.clone()) {
                    updates
                        .outstanding
                        .entry(key.clone())
                        .or_default()
                        .insert(value.clone());
                }
            }
            (Operation::Members { key }, Outcome::Ok(Answer::Values(listed))) => {
                if let Some(jobs) = updates.jobs.get_mut(key) {
                    jobs.extend(listed.iter().cloned());
                }
                if let Some(jobs) = updates.outstanding.get_mut(key) {
                    for job in listed {
                        jobs.remove(job);
                    }
                    if jobs.is_empty() {
                        updates.outstanding.remove(key);
                    }
                }
            }
            _ => {}
        }
    }

    /// Whether a read returned a sum in the possible range, or all jobs.
    fn is_possible_read(&self, completion: &Completion<'_>) -> bool {
        match (completion.operation, completion.outcome) {
            (Operation::Count { key }, Outcome::Ok(Answer::Value(Some(Scalar::Int(count))))) => {
                let sum = self.lock().sums.get(key).copied().unwrap_or_default();
                (sum.min..=sum.max).contains(&i128::from(*count))
            }
            (Operation::Members { key }, Outcome::Ok(Answer::Values(listed))) => {
                let listed: BTreeSet<Scalar> = listed.iter().cloned().collect();
                self.lock()
                    .jobs
                    .get(key)
                    .is_none_or(|jobs| jobs.is_subset(&listed))
            }
            _ => false,
        }
    }

    /// Whether the operation reads a set that got no submission. Throttling leaves many of them.
    fn is_unused_set(&self, operation: &Operation) -> bool {
        matches!(operation, Operation::Members { key } if !self.lock().jobs.contains_key(key))
    }

    fn has_full_backlog(&self) -> bool {
        self.lock()
            .outstanding
            .values()
            .map(BTreeSet::len)
            .sum::<usize>()
            >= BACKLOG_MAX
    }

    /// Takes turns among the sets with outstanding jobs.
    fn lagging_set(&self, turn: u64) -> Option<Scalar> {
        let updates = self.lock();
        let index = turn.checked_rem(updates.outstanding.len() as u64)?;
        updates
            .outstanding
            .keys()
            .nth(usize::try_from(index).ok()?)
            .cloned()
    }
}

/// Records a generator's completions in the ledger, and slows it down while many jobs are outstanding.
pub(super) struct WithLedger<G> {
    child: G,
    ledger: UpdateLedger,
    throttled_until: Nanos,
}

impl<G> WithLedger<G> {
    pub(super) const fn new(child: G, ledger: UpdateLedger) -> Self {
        Self {
            child,
            ledger,
            throttled_until: 0,
        }
    }
}

impl<G: Generator> Generator for WithLedger<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let offer = self.child.offer(context);
        if self.ledger.has_full_backlog() {
            offer.delayed_until(self.throttled_until)
        } else {
            offer
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        let pause = match proposal.operation {
            Operation::Add { .. } => THROTTLED_ADD_PAUSE,
            _ => THROTTLED_READ_PAUSE,
        };
        self.throttled_until = context.time + pause;
        self.child.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.ledger.record(completion);
        self.child.completed(context, completion, route);
    }
}

/// Repeats the read of an object until several consecutive reads show all acknowledged updates.
/// One read is not enough: a counter that is still changing may pass through the right sum.
pub(super) struct UntilCaughtUp<G> {
    child: G,
    ledger: UpdateLedger,
    /// The number of consecutive reads that showed all updates.
    matching_reads: u32,
    not_before: Nanos,
    /// For how long after the first read no read counts as matching.
    wait_min: Nanos,
    first_read: Option<Nanos>,
}

impl<G: Generator> UntilCaughtUp<G> {
    pub(super) const fn new(child: G, ledger: UpdateLedger, wait_min: Nanos) -> Self {
        Self {
            child,
            ledger,
            matching_reads: 0,
            not_before: 0,
            wait_min,
            first_read: None,
        }
    }
}

impl<G: Generator> Generator for UntilCaughtUp<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        if self.matching_reads >= MATCHING_READS_NEEDED {
            return Offer::Exhausted;
        }
        self.child.offer(context).delayed_until(self.not_before)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.child.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        let waited = context.time - *self.first_read.get_or_insert(context.time);
        self.matching_reads = if self.ledger.is_unused_set(completion.operation) {
            MATCHING_READS_NEEDED
        } else if waited >= self.wait_min && self.ledger.is_possible_read(completion) {
            self.matching_reads + 1
        } else {
            0
        };
        self.not_before = context.time + READ_PAUSE;
        self.child.completed(context, completion, route);
    }
}

/// Redirects some reads to the counter that has lagged longest. The workload soon moves on to other
/// counters, so a worker with a backlog would otherwise look like one that has stopped.
///
/// All reads of sets go to those with outstanding jobs, because the throttle depends on their answers.
pub(super) struct RereadLagging<G> {
    child: G,
    ledger: UpdateLedger,
    /// The counters whose last read lacked increments, the oldest first.
    lagging: Vec<Scalar>,
    reads: u64,
}

impl<G> RereadLagging<G> {
    pub(super) const fn new(child: G, ledger: UpdateLedger) -> Self {
        Self {
            child,
            ledger,
            lagging: Vec::new(),
            reads: 0,
        }
    }
}

impl<G: Generator> Generator for RereadLagging<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let mut offer = self.child.offer(context);
        if let (Offer::Invoke(proposal), Some(key)) = (&mut offer, self.lagging.first())
            && self.reads.is_multiple_of(REREAD_PERIOD)
        {
            proposal.operation = Operation::Count { key: key.clone() };
        }
        if let (Offer::Invoke(proposal), Some(key)) =
            (&mut offer, self.ledger.lagging_set(self.reads))
        {
            proposal.operation = Operation::Members { key };
        }
        offer
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.reads += 1;
        self.child.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        if let (Operation::Count { key }, Outcome::Ok(_)) =
            (completion.operation, completion.outcome)
        {
            if self.ledger.is_possible_read(completion) {
                self.lagging.retain(|lagging| lagging != key);
            } else if !self.lagging.contains(key) {
                self.lagging.push(key.clone());
            }
        }
        self.child.completed(context, completion, route);
    }
}
