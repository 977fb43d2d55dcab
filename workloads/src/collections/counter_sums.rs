//! Knows the sums that counters must reach, and reads eventual counters again until they do.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tribunal_results::{Answer, Nanos, Operation, Outcome, Scalar};

use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal};

/// In the main phase, one in this many reads goes to the counter that has lagged longest.
const REREAD_PERIOD: u64 = 8;

/// The pause between two reads of a counter that has not caught up.
const READ_PAUSE: Nanos = 500_000_000;

/// How many consecutive reads of a counter must include all acknowledged increments before the
/// counter is considered up to date.
const MATCHING_READS_NEEDED: u32 = 2;

/// The range of values that a counter may have. It is a range because an indeterminate increment
/// may or may not have taken effect.
#[derive(Clone, Copy, Debug, Default)]
struct SumRange {
    min: i128,
    max: i128,
}

/// The range of possible values of each counter in a run. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub(super) struct CounterSums(Arc<Mutex<BTreeMap<Scalar, SumRange>>>);

impl CounterSums {
    fn record_increment(&self, completion: &Completion<'_>) {
        let Operation::Increment { key, by } = completion.operation else {
            return;
        };
        let by = i128::from(*by);
        // An indeterminate increment widens the range; an acknowledged one shifts it.
        let (min, max) = match completion.outcome {
            Outcome::Ok(_) => (by, by),
            Outcome::Info(_) => (by.min(0), by.max(0)),
            Outcome::Fail(_) => return,
        };
        let mut sums = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sum = sums.entry(key.clone()).or_default();
        sum.min += min;
        sum.max += max;
    }

    /// Whether a read returned a sum in the possible range.
    fn is_possible_read(&self, completion: &Completion<'_>) -> bool {
        let (Operation::Count { key }, Outcome::Ok(Answer::Value(Some(Scalar::Int(count))))) =
            (completion.operation, completion.outcome)
        else {
            return false;
        };
        let sums = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sum = sums.get(key).copied().unwrap_or_default();
        (sum.min..=sum.max).contains(&i128::from(*count))
    }
}

/// Wraps a generator, and adds the increments that it completes to the expected sums of the counters.
pub(super) struct WithSums<G> {
    pub(super) child: G,
    pub(super) sums: CounterSums,
}

impl<G: Generator> Generator for WithSums<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        self.child.offer(context)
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
        self.sums.record_increment(completion);
        self.child.completed(context, completion, route);
    }
}

/// Repeats the read of a counter until several consecutive reads show all acknowledged increments.
/// One read is not enough: a counter that is still changing may pass through the right sum.
pub(super) struct UntilSummedUp<G> {
    child: G,
    sums: CounterSums,
    /// The number of consecutive reads that returned a value within the range that the increments
    /// allow.
    matching_reads: u32,
    not_before: Nanos,
}

impl<G: Generator> UntilSummedUp<G> {
    pub(super) const fn new(child: G, sums: CounterSums) -> Self {
        Self {
            child,
            sums,
            matching_reads: 0,
            not_before: 0,
        }
    }
}

impl<G: Generator> Generator for UntilSummedUp<G> {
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
        self.matching_reads = match self.sums.is_possible_read(completion) {
            true => self.matching_reads + 1,
            false => 0,
        };
        self.not_before = context.time + READ_PAUSE;
        self.child.completed(context, completion, route);
    }
}

/// Redirects some reads to the counter that has lagged longest. The workload soon moves on to other
/// counters, so a worker with a backlog would otherwise look like one that has stopped.
pub(super) struct RereadLagging<G> {
    child: G,
    sums: CounterSums,
    /// The counters whose last read lacked increments, the oldest first.
    lagging: Vec<Scalar>,
    reads: u64,
}

impl<G> RereadLagging<G> {
    pub(super) const fn new(child: G, sums: CounterSums) -> Self {
        Self {
            child,
            sums,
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
            if self.sums.is_possible_read(completion) {
                self.lagging.retain(|lagging| lagging != key);
            } else if !self.lagging.contains(key) {
                self.lagging.push(key.clone());
            }
        }
        self.child.completed(context, completion, route);
    }
}
