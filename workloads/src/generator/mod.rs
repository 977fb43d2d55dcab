//! Generators: what to ask next, as pure values.
//!
//! # Contract
//! The scheduler asks a generator with [`Generator::offer`], which takes `&self`: an offer that
//! is not taken changes nothing, and is asked for again. So random numbers drawn for an offer must be
//! the same until something is taken; see [`TurnRng`]. Only [`Generator::taken`] (the scheduler invokes
//! the operation) and [`Generator::completed`] (the operation has ended) change the generator. Both
//! carry the proposal's [`GeneratorPath`], by which each combinator finds the child that made it.
//!
//! - A generator that is exhausted stays exhausted, whatever happens.
//! - A generator that waits for a time proposes for that time ([`Proposal::at`]); [`Offer::Pending`]
//!   is for what only a taken or completed operation can change. So a pending generator without
//!   outstanding operations is wrong; [`simulate`] reports it as
//!   [`Stuck`](simulate::SimulationOutcome::Stuck).
//! - Time never runs backwards, and the range of threads given to a generator never changes.
//! - The scheduler reports each taken operation once, and its end once. It may take the latest offer, at
//!   any time from [`Proposal::at`] on. It reports completions before it asks for new offers.
//!
//! # Generators
//! | generator | what it does |
//! |---|---|
//! | [`FromFn`], [`FromFn::list`] | operations from a seeded function, or from a list |
//! | [`Mix`] | a weighted choice for each operation |
//! | [`Any`] | whichever child is soonest |
//! | [`Reserve`] | each child has threads of its own, so that none starves another |
//! | [`EachThread`] | a fresh copy for each thread |
//! | [`PerKey`] | groups of threads, each on one key at a time, keys never used again |
//! | [`Sequence`], [`Sequence::phases`] | one child after another; or with a barrier between |
//! | [`Stagger`] | a total rate |
//! | [`Limit`], [`TimeLimit`] | a limited number of operations; a limited time |
//! | [`StartDelay`] | begins after some time |
//! | [`UntilOk`] | repeats until one succeeds |
//! | [`LazyGenerator`] | created when it is first asked |
//!
//! [`simulate`] runs any of them in virtual time.

mod combine;
mod limits;
mod per_key;
mod random;
pub mod simulate;

pub use combine::{Any, EachThread, Mix, Reserve, Sequence};
pub use limits::{LazyGenerator, Limit, Stagger, StartDelay, TimeLimit, UntilOk};
pub use per_key::{KeyAssignment, PerKey, RecentKeys};
pub use random::{FromFn, Seed, TurnRng};

earlier_names!(generator);

use smallvec::SmallVec;
use tribunal_results::{Nanos, Operation, Outcome};

/// Which child of each combinator made a proposal, the innermost first: combinators `push` when
/// they offer and `split_last` when they are told.
pub type GeneratorPath = SmallVec<[u32; 6]>;

/// The client threads as the scheduler sees them. A thread carries one process at a time; after
/// an unknown outcome it goes on as a new process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientThreads {
    process: Vec<u64>,
    free: Vec<bool>,
    /// For each thread, the value of `takes` when it was last taken; 0 if never.
    last: Vec<u64>,
    takes: u64,
}

impl ClientThreads {
    /// `count` free threads; thread `t` carries process `t`.
    pub fn new(count: usize) -> Self {
        Self {
            process: (0..count as u64).collect(),
            free: vec![true; count],
            last: vec![0; count],
            takes: 0,
        }
    }

    /// How many threads there are.
    pub fn count(&self) -> usize {
        self.free.len()
    }

    /// Whether the thread waits for something to do.
    pub fn is_free(&self, thread: usize) -> bool {
        self.free.get(thread).copied().unwrap_or(false)
    }

    /// The process that a thread carries.
    pub fn process(&self, thread: usize) -> u64 {
        self.process.get(thread).copied().unwrap_or_default()
    }

    /// The free threads among `range`, beginning with the one that was taken the longest ago, so
    /// that work is spread fairly within each range, however ranges take turns.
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

    /// Marks a thread as free again; as a new process if the old one ended unknown.
    pub fn give_back(&mut self, thread: usize, retire: bool) {
        let count = self.free.len() as u64;
        if let (Some(free), Some(process)) =
            (self.free.get_mut(thread), self.process.get_mut(thread))
        {
            *free = true;
            if retire {
                *process += count;
            }
        }
    }
}

/// What a generator may look at.
#[derive(Clone, Debug)]
pub struct GeneratorContext<'a> {
    /// Now, in nanoseconds since the run's origin.
    pub time: Nanos,
    /// All threads.
    pub threads: &'a ClientThreads,
    /// The threads that this generator may use.
    pub range: std::ops::Range<usize>,
}

impl GeneratorContext<'_> {
    /// The free threads that this generator may use, fairly ordered.
    pub fn free(&self) -> impl Iterator<Item = usize> + '_ {
        self.threads.free_in(self.range.clone())
    }

    /// Proposes what `make` makes for a free thread, not before `time`; else pending.
    pub(crate) fn propose(&self, time: Nanos, make: impl FnOnce(usize) -> Operation) -> Offer {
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

    /// Narrows the view to a range of threads.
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
    /// The thread to invoke it; free, and within the view's range.
    pub thread: usize,
    /// Not before this time. The scheduler waits, and asks again if anything happens.
    pub at: Nanos,
    /// What to invoke.
    pub operation: Operation,
    /// The path to the generator that proposed it.
    pub route: GeneratorPath,
}

impl Proposal {
    /// An operation for a thread, proposed by the generator at the root of the route.
    pub fn new(thread: usize, at: Nanos, operation: Operation) -> Self {
        Self {
            thread,
            at,
            operation,
            route: GeneratorPath::new(),
        }
    }

    /// Adds a step to the route: a combinator passes on the proposal of its child number `child`.
    #[must_use]
    pub fn through(mut self, child: usize) -> Self {
        self.route.push(child as u32);
        self
    }
}

/// The child that a route leads to, and the rest of it: the inverse of [`Proposal::through`].
pub fn follow(route: &[u32]) -> Option<(usize, &[u32])> {
    let (child, rest) = route.split_last()?;
    Some((*child as usize, rest))
}

/// A generator's answer to the question for the next operation.
#[derive(Clone, Debug, PartialEq)]
pub enum Offer {
    /// This operation can be next.
    Invoke(Proposal),
    /// Nothing until another operation is taken or completed.
    Pending,
    /// Nothing any more.
    Exhausted,
}

impl Offer {
    /// Delays a proposal until `time`.
    pub(crate) fn not_before(mut self, time: Nanos) -> Self {
        if let Self::Invoke(proposal) = &mut self {
            proposal.at = proposal.at.max(time);
        }
        self
    }
}

/// The end of an operation. Its thread is free, and still carries the same process.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say what they are")]
pub struct Completion<'a> {
    pub thread: usize,
    pub process: u64,
    pub operation: &'a Operation,
    pub outcome: &'a Outcome,
}

/// Decides what to ask next. See the module's description for the contract.
pub trait Generator: Send {
    /// What could be asked next. Changes nothing.
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer;

    /// A proposal of this generator was taken, and is invoked at the view's time. `route` is the
    /// part below this generator. The thread may be marked as busy already.
    fn taken(&mut self, view: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]);

    /// An operation that this generator proposed has ended.
    fn completed(&mut self, view: &GeneratorContext<'_>, ended: &Completion<'_>, route: &[u32]);
}

impl<G: Generator + ?Sized> Generator for Box<G> {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        (**self).offer(view)
    }

    fn taken(&mut self, view: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        (**self).taken(view, proposal, route);
    }

    fn completed(&mut self, view: &GeneratorContext<'_>, ended: &Completion<'_>, route: &[u32]) {
        (**self).completed(view, ended, route);
    }
}
