//! Generators that combine several others.

use std::ops::Range;

use super::{Completion, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng, follow};

/// Finds the child generator that made a proposal, from the proposal's `route` of child indexes.
/// Returns the child's index, the child, and the rest of the route.
fn child_on_route<'a, C>(
    children: &'a mut [C],
    route: &'a [u32],
) -> Option<(usize, &'a mut C, &'a [u32])> {
    let (index, rest) = follow(route)?;
    Some((index, children.get_mut(index)?, rest))
}

/// Offers the earliest proposal of all children. Ties are broken at random.
pub struct Any {
    children: Vec<Box<dyn Generator>>,
    rng: TurnRng,
}

impl Any {
    /// Combines these children.
    pub fn new(seed: Seed, children: Vec<Box<dyn Generator>>) -> Self {
        Self {
            children,
            rng: TurnRng::new(seed),
        }
    }
}

impl Generator for Any {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let mut soonest = SoonestProposal::new(&self.rng);
        for (i, child) in self.children.iter().enumerate() {
            soonest.consider_offer(i, 1, child.offer(context));
        }
        soonest.into_offer()
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.rng.advance();
        if let Some((_, child, rest)) = child_on_route(&mut self.children, route) {
            child.taken(context, proposal, rest);
        }
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        if let Some((_, child, rest)) = child_on_route(&mut self.children, route) {
            child.completed(context, completion, rest);
        }
    }
}

/// Reserves separate threads for each child generator, so that, for example, blocked writes cannot
/// starve reads. The earliest proposal is used. Ties are broken at random, weighted by the
/// children's thread counts. Ends when all children have ended.
pub struct Reserve {
    parts: Vec<(usize, Box<dyn Generator>)>,
    rng: TurnRng,
}

impl Reserve {
    /// Creates the generator from `parts`, which pair a number of threads with a child generator.
    /// Threads are assigned to the parts in order, and `rest` gets the remaining threads.
    pub fn new(
        seed: Seed,
        mut parts: Vec<(usize, Box<dyn Generator>)>,
        rest: Box<dyn Generator>,
    ) -> Self {
        parts.push((usize::MAX, rest));
        Self {
            parts,
            rng: TurnRng::new(seed),
        }
    }

    /// Returns the threads that are reserved for the part with this index.
    fn thread_range(&self, context: &GeneratorContext<'_>, part: usize) -> Range<usize> {
        let start = self.parts.iter().take(part);
        let start = start.fold(context.range.start, |sum, (count, _)| {
            sum.saturating_add(*count)
        });
        let count = self.parts.get(part).map_or(0, |(count, _)| *count);
        start.min(context.range.end)..start.saturating_add(count).min(context.range.end)
    }
}

impl Generator for Reserve {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let mut soonest = SoonestProposal::new(&self.rng);
        for (i, (_, child)) in self.parts.iter().enumerate() {
            let range = self.thread_range(context, i);
            // Skip a child without threads, because it would stay pending forever.
            if !range.is_empty() {
                soonest.consider_offer(i, range.len(), child.offer(&context.narrowed(range)));
            }
        }
        soonest.into_offer()
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.rng.advance();
        let Some((i, rest)) = follow(route) else {
            return;
        };
        let context = context.narrowed(self.thread_range(context, i));
        if let Some((_, child)) = self.parts.get_mut(i) {
            child.taken(&context, proposal, rest);
        }
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        let Some((i, rest)) = follow(route) else {
            return;
        };
        let context = context.narrowed(self.thread_range(context, i));
        if let Some((_, child)) = self.parts.get_mut(i) {
            child.completed(&context, completion, rest);
        }
    }
}

/// Runs its children one after another.
pub struct Sequence {
    children: Vec<Box<dyn Generator>>,
    current: usize,
    barrier: bool,
}

impl Sequence {
    /// Creates a sequence in which each child starts as soon as the previous one is exhausted.
    pub fn new(children: Vec<Box<dyn Generator>>) -> Self {
        Self {
            children,
            current: 0,
            barrier: false,
        }
    }

    /// Like [`new`](Self::new), but each child also waits until all operations of the previous one
    /// have completed.
    pub fn phases(children: Vec<Box<dyn Generator>>) -> Self {
        Self {
            barrier: true,
            ..Self::new(children)
        }
    }
}

impl Generator for Sequence {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        // `offer` takes `&self` and cannot advance `current`, so it must skip exhausted children on
        // every call.
        for (i, child) in self.children.iter().enumerate().skip(self.current) {
            match child.offer(context) {
                Offer::Invoke(proposal) => return Offer::Invoke(proposal.through(i)),
                Offer::Pending => return Offer::Pending,
                Offer::Exhausted => {
                    let last = i + 1 == self.children.len();
                    // Do not start the next phase until all operations of this phase have completed.
                    if self.barrier && !last && !context.all_free() {
                        return Offer::Pending;
                    }
                }
            }
        }
        Offer::Exhausted
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        if let Some((i, child, rest)) = child_on_route(&mut self.children, route) {
            self.current = self.current.max(i);
            child.taken(context, proposal, rest);
        }
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        if let Some((_, child, rest)) = child_on_route(&mut self.children, route) {
            child.completed(context, completion, rest);
        }
    }
}

/// Runs a separate child generator on each thread. If several children propose the same time, the
/// least recently used thread goes first. Ends when all children have ended.
pub struct EachThread {
    children: Vec<Box<dyn Generator>>,
}

impl EachThread {
    /// Creates the children for `count` threads, by calling `make` with each thread's index.
    pub fn new(count: usize, make: impl FnMut(usize) -> Box<dyn Generator>) -> Self {
        Self {
            children: (0..count).map(make).collect(),
        }
    }

    fn offer_for_thread(&self, context: &GeneratorContext<'_>, thread: usize) -> (usize, Offer) {
        let i = thread - context.range.start;
        let offer = self.children.get(i).map_or(Offer::Exhausted, |child| {
            child.offer(&context.narrowed(thread..thread + 1))
        });
        (i, offer)
    }
}

impl Generator for EachThread {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let mut best: Option<Proposal> = None;
        for thread in context.free() {
            let (i, offer) = self.offer_for_thread(context, thread);
            if let Offer::Invoke(proposal) = offer
                && best.as_ref().is_none_or(|best| proposal.at < best.at)
            {
                // Stop at the first proposal that is already due, because no other proposal can
                // start earlier. This is fair, since `free` yields the least recently used thread
                // first.
                let due = proposal.at <= context.time;
                best = Some(proposal.through(i));
                if due {
                    break;
                }
            }
        }
        if let Some(proposal) = best {
            return Offer::Invoke(proposal);
        }
        // This generator is exhausted only if the children of all threads are. That includes busy
        // threads, whose children may propose more operations once the current one completes.
        let is_exhausted = |thread| self.offer_for_thread(context, thread).1 == Offer::Exhausted;
        if context.range.clone().all(is_exhausted) {
            Offer::Exhausted
        } else {
            Offer::Pending
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        if let Some((i, child, rest)) = child_on_route(&mut self.children, route) {
            let thread = context.range.start + i;
            child.taken(&context.narrowed(thread..thread + 1), proposal, rest);
        }
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        if let Some((i, child, rest)) = child_on_route(&mut self.children, route) {
            let thread = context.range.start + i;
            child.completed(&context.narrowed(thread..thread + 1), completion, rest);
        }
    }
}

/// Keeps the earliest of several proposals, and breaks ties at random by weight.
pub(super) struct SoonestProposal<'a> {
    rng: &'a TurnRng,
    best: Option<Proposal>,
    weight: u64,
    seen: u64,
    pending: bool,
}

impl<'a> SoonestProposal<'a> {
    pub(super) fn new(rng: &'a TurnRng) -> Self {
        Self {
            rng,
            best: None,
            weight: 0,
            seen: 0,
            pending: false,
        }
    }

    pub(super) fn consider_offer(&mut self, child: usize, weight: usize, offer: Offer) {
        self.seen += 1;
        match offer {
            Offer::Exhausted => {}
            Offer::Pending => self.pending = true,
            Offer::Invoke(proposal) => {
                if self.should_replace(&proposal, weight as u64) {
                    self.best = Some(proposal.through(child));
                }
            }
        }
    }

    /// Returns the earliest proposal. If there is none, returns `Pending` if any child was pending,
    /// and `Exhausted` otherwise.
    pub(super) fn into_offer(self) -> Offer {
        match self.best {
            Some(proposal) => Offer::Invoke(proposal),
            None if self.pending => Offer::Pending,
            None => Offer::Exhausted,
        }
    }

    /// Whether `proposal` should replace the best proposal so far. An earlier proposal always does.
    /// On a tie, it does with a probability of `weight` divided by the total weight of all tied
    /// proposals (weighted reservoir sampling).
    fn should_replace(&mut self, proposal: &Proposal, weight: u64) -> bool {
        match &self.best {
            Some(best) if best.at < proposal.at => false,
            Some(best) if best.at == proposal.at => {
                self.weight += weight;
                self.weight > 0 && self.rng.number(self.seen) % self.weight < weight
            }
            _ => {
                self.weight = weight;
                true
            }
        }
    }
}
