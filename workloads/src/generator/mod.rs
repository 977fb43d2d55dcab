//! Generators decide which operation to invoke next. They are pure values without I/O.
//!
//! # Contract
//! The scheduler calls [`Generator::offer`], which takes `&self`: an offer that is not taken
//! changes nothing, and is requested again later. The random numbers of an offer must therefore
//! stay the same until one is taken; see [`TurnRng`]. Only [`Generator::taken`] (the operation was
//! invoked) and [`Generator::completed`] (it has completed) change the generator. Both receive the
//! proposal's [`GeneratorPath`], by which each combinator finds the child that made it.
//!
//! - An exhausted generator stays exhausted.
//! - A generator that waits for a time makes a proposal for that time ([`Proposal::at`]).
//!   [`Offer::Pending`] means that only an invocation or a completion can unblock it. A pending
//!   generator without outstanding operations is a bug.
//! - Time never runs backwards, and a generator's range of threads never changes.
//! - The scheduler reports each invocation and each completion once. It may take the latest offer
//!   at any time from [`Proposal::at`] on. It reports completions before it requests new offers.
//! - To reach a rare kind of operation, the scheduler may skip offers of a built-in workload. It
//!   reports each as taken and then as failed, and advances the generator's time accordingly.
//!
//! # Generators
//! | generator | what it does |
//! |---|---|
//! | [`FromFn`], [`FromFn::list`] | operations from a seeded function, or from a list |
//! | [`Any`] | the earliest proposal of its children |
//! | [`Reserve`] | separate threads for each child, so that none starves another |
//! | [`EachThread`] | a separate generator for each thread |
//! | [`PerKey`] | groups of threads, each on one key at a time; keys are not reused |
//! | [`Sequence`], [`Sequence::phases`] | one child after another, optionally with a barrier |
//! | [`Stagger`] | limits the total rate |
//! | [`Limit`], [`TimeLimit`] | limits the number of operations, or the time |
//! | [`StartDelay`] | starts after a delay |
//! | [`UntilOk`] | retries until an operation succeeds |
//! | [`LazyGenerator`] | creates its child on the first offer |

// `simulate` runs any of them in virtual time, for tests.

mod combine;
mod limits;
mod per_key;
mod random;
#[doc(hidden)]
pub mod simulate;

pub use combine::{Any, EachThread, Reserve, Sequence};
pub use limits::{LazyGenerator, Limit, Stagger, StartDelay, TimeLimit, UntilOk};
#[doc(hidden)]
pub use per_key::RecentKeys;
pub(crate) use per_key::divide_evenly;
pub use per_key::{KeyAssignment, PerKey};
pub use random::{FromFn, Seed, TurnRng};

use smallvec::SmallVec;
use tribunal_results::{Nanos, Operation, Outcome, Reason};

/// Identifies the generator that made a proposal, within a tree of combinators. It lists the index
/// of the child at each combinator, innermost first. A combinator appends its child's index in
/// `offer`, and removes it again in `taken` and `completed`.
pub type GeneratorPath = SmallVec<u32, 6>;

/// The scheduler's view of the client threads. A thread runs one process at a time, and continues
/// as a new process after an indeterminate outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientThreads {
    process: Vec<u64>,
    free: Vec<bool>,
    /// Records when each thread last started an operation, to find the least recently used thread.
    /// Each entry is the value of the counter `takes` at that moment, or 0 if the thread was never
    /// used.
    last: Vec<u64>,
    takes: u64,
    /// What a new process adds to the number of the last one.
    stride: u64,
}

impl ClientThreads {
    /// How many threads there are.
    pub fn count(&self) -> usize {
        self.free.len()
    }

    /// Whether the thread has no operation in progress.
    pub fn is_free(&self, thread: usize) -> bool {
        self.free.get(thread).copied().unwrap_or(false)
    }

    /// Returns the number of the logical process that the thread currently runs.
    pub fn process(&self, thread: usize) -> u64 {
        self.process.get(thread).copied().unwrap_or_default()
    }
}

#[doc(hidden)]
impl ClientThreads {
    /// Creates `count` free threads. Thread `t` starts as process `t`.
    pub fn new(count: usize) -> Self {
        Self {
            process: (0..count as u64).collect(),
            free: vec![true; count],
            last: vec![0; count],
            takes: 0,
            stride: count as u64,
        }
    }

    /// Leaves process numbers for other clients, of which there are `total` with these threads.
    #[must_use]
    pub const fn among(mut self, total: usize) -> Self {
        self.stride = total as u64;
        self
    }

    /// Returns the free threads in `range`, starting with the least recently used one. This order
    /// spreads operations fairly over the threads of each range.
    pub fn free_in(&self, range: std::ops::Range<usize>) -> impl Iterator<Item = usize> + '_ {
        let range = range.start..range.end.min(self.count());
        let start = range
            .clone()
            .filter(|&thread| self.is_free(thread))
            .min_by_key(|&thread| self.last.get(thread))
            .unwrap_or(range.end);
        (start..range.end)
            .chain(range.start..start)
            .filter(|&thread| self.is_free(thread))
    }

    /// Marks a thread as busy.
    pub fn take(&mut self, thread: usize) {
        if let (Some(free), Some(last)) = (self.free.get_mut(thread), self.last.get_mut(thread)) {
            *free = false;
            self.takes += 1;
            *last = self.takes;
        }
    }

    /// Marks a thread as free. With `retire`, the thread continues under a new process number, as
    /// it must after an indeterminate outcome.
    pub fn give_back(&mut self, thread: usize, retire: bool) {
        if let (Some(free), Some(process)) =
            (self.free.get_mut(thread), self.process.get_mut(thread))
        {
            *free = true;
            if retire {
                // As in Jepsen: adding the thread count keeps process numbers unique across threads.
                *process += self.stride;
            }
        }
    }
}

/// The scheduler's state, as far as a generator may read it.
#[derive(Clone, Debug)]
pub struct GeneratorContext<'a> {
    /// The current time, in nanoseconds since the run's origin.
    pub time: Nanos,
    /// All threads.
    pub threads: &'a ClientThreads,
    /// The threads that this generator may use.
    pub range: std::ops::Range<usize>,
}

impl GeneratorContext<'_> {
    /// The free threads that this generator may use, starting with the least recently used one.
    pub fn free(&self) -> impl Iterator<Item = usize> + '_ {
        self.threads.free_in(self.range.clone())
    }

    /// Proposes the operation `make(thread)` for a free thread, not before `time`. Returns
    /// `Pending` if no thread is free.
    pub(crate) fn propose_on_free_thread(
        &self,
        time: Nanos,
        make: impl FnOnce(usize) -> Operation,
    ) -> Offer {
        match self.free().next() {
            Some(thread) => Offer::Invoke(Proposal::new(thread, time.max(self.time), make(thread))),
            None => Offer::Pending,
        }
    }

    /// Whether every thread that this generator may use is free.
    pub fn all_free(&self) -> bool {
        self.range
            .clone()
            .all(|thread| self.threads.is_free(thread))
    }

    /// Restricts the context to a range of threads.
    pub fn narrowed(&self, range: std::ops::Range<usize>) -> GeneratorContext<'_> {
        let start = range.start.max(self.range.start);
        let end = range.end.min(self.range.end).max(start);
        GeneratorContext {
            time: self.time,
            threads: self.threads,
            range: start..end,
        }
    }
}

/// An operation that could be invoked.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal {
    /// The invoking thread. It must be free and within the context's range.
    pub thread: usize,
    /// The earliest time at which the operation may be invoked. The scheduler waits until then, but
    /// requests a new offer if anything happens meanwhile.
    pub at: Nanos,
    /// The operation to invoke.
    pub operation: Operation,
    /// The path to the generator that proposed it.
    pub route: GeneratorPath,
}

impl Proposal {
    /// Creates a proposal with an empty route.
    pub fn new(thread: usize, at: Nanos, operation: Operation) -> Self {
        Self {
            thread,
            at,
            operation,
            route: GeneratorPath::new(),
        }
    }

    /// Appends the index of the child generator that made this proposal to the proposal's route. A
    /// combinator calls this before it returns the proposal to its parent.
    #[must_use]
    pub fn through(mut self, child: usize) -> Self {
        self.route.push(child as u32);
        self
    }
}

/// Splits a proposal's route into the index of the child generator to forward to, and the remaining
/// route for that child. This is the inverse of [`Proposal::through`].
#[doc(hidden)]
pub fn follow(route: &[u32]) -> Option<(usize, &[u32])> {
    let (child, rest) = route.split_last()?;
    Some((*child as usize, rest))
}

/// The result of [`Generator::offer`].
#[derive(Clone, Debug, PartialEq)]
pub enum Offer {
    /// This operation can be invoked next.
    Invoke(Proposal),
    /// No operation is available until another one is invoked or completes.
    Pending,
    /// The generator has no more operations.
    Exhausted,
}

impl Offer {
    /// Delays a proposal until `time`.
    pub(crate) fn delayed_until(mut self, time: Nanos) -> Self {
        if let Self::Invoke(proposal) = &mut self {
            proposal.at = proposal.at.max(time);
        }
        self
    }
}

/// The completion of an operation. At this point the operation's thread is free again, but has not
/// yet been given a new process number.
#[derive(Clone, Debug)]
#[expect(
    missing_docs,
    reason = "fields need no doc comments: their names are self-explanatory"
)]
pub struct Completion<'a> {
    pub thread: usize,
    pub process: u64,
    pub operation: &'a Operation,
    pub outcome: &'a Outcome,
}

/// The outcome that a generator gets for an offer that was skipped. It is not in the history.
#[doc(hidden)]
pub fn skipped_outcome() -> Outcome {
    Outcome::Fail(Reason::new("not-sent", "another operation took its place"))
}

/// Decides which operation to invoke next. See the module documentation for the contract.
pub trait Generator: Send {
    /// Proposes the next operation, without changing any state.
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer;

    /// Notifies the generator that its proposal was invoked, at the time `context.time`. A
    /// combinator uses `route` to find the child that made the proposal. The proposal's thread may
    /// already be marked as busy.
    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]);

    /// Reports that an operation of this generator has completed.
    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    );
}

impl<G: Generator + ?Sized> Generator for Box<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        (**self).offer(context)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        (**self).taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        (**self).completed(context, completion, route);
    }
}
