//! Breadth-first search: just-in-time linearization with all configurations at once.

use super::LinearizationProgress::{self, Decided, Ended, Until};
use super::configuration::{Antichain, Configuration};
use super::pending::PendingOperations;
use super::transitions::TransitionCache;
use super::{LinearizationSearchOutcome, LinearizationStrategy, Model, OperationEvent, TimedStep};
use crate::checker::Budget;

/// Comparisons that cost as much as one step.
pub(super) const COMPARISONS_PER_STEP: u64 = 16;

/// A narrowed search merges configurations only if there are more than this.
const NARROW_MIN: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigurationPruning {
    /// All of them: the answer is exact.
    All,
    /// One for each group of comparable ones, which dominates them all. Since it may be unreachable
    /// itself, such a search can refute a history, but not confirm it.
    Merged,
}

/// Just-in-time linearization of a whole history.
pub(super) struct BreadthFirstStrategy<'o> {
    timeline: &'o [OperationEvent],
    next: usize,
    bits: Vec<u128>,
    pending: PendingOperations<'o>,
    budget: Budget,
    pruning: ConfigurationPruning,
    steps: u64,
    peak: u64,
    /// All configurations before the next event.
    current: Vec<Configuration>,
    /// The return at which the budget ran out, so that a larger budget continues there.
    unfinished: UnfinishedReturn,
}

/// The search for all configurations in which a returning operation took effect.
#[derive(Default)]
struct UnfinishedReturn {
    /// Configurations in which it took effect.
    next: Antichain,
    /// All other configurations that were reached.
    seen: Antichain,
    /// Members of `seen` that have no successors yet.
    work: ConfigurationQueue,
    looked: u64,
    /// Comparisons that were already counted as steps.
    counted: u64,
}

impl<'o> BreadthFirstStrategy<'o> {
    pub(super) fn new<M: Model>(
        model: &'o M,
        ops: &'o [TimedStep<M::Step>],
        timeline: &'o [OperationEvent],
        budget: Budget,
        pruning: ConfigurationPruning,
    ) -> Self {
        let mut pending = PendingOperations::new(TransitionCache::new(model, ops));
        let state = pending.transitions.initial();
        Self {
            timeline,
            next: 0,
            bits: vec![0; ops.len()],
            pending,
            budget,
            pruning,
            steps: 0,
            peak: 1,
            current: vec![Configuration::initial(state)],
            unfinished: UnfinishedReturn::default(),
        }
    }

    /// Adds a call. Returns false if too many operations are open.
    fn call(&mut self, at: usize) -> bool {
        let Some(bit) = self.bits.get_mut(at) else {
            return true;
        };
        let Some(open) = self.pending.call(at) else {
            return false;
        };
        *bit = open.bit;
        if open.class.observes && open.bit != 0 {
            for config in &mut self.current {
                self.pending.apply_observer(config, &open);
            }
        }
        true
    }

    /// Adds a return: keeps the configurations in which the operation took effect, after others
    /// took effect where necessary. All that is still open can wait for its own return.
    ///
    /// Returns false if the budget runs out. A second call with a larger budget continues.
    fn linearize(&mut self, at: usize) -> bool {
        let bit = self.bits.get(at).copied().unwrap_or_default();
        if let [config] = self.current.as_mut_slice()
            && config.has(bit)
        {
            config.end(bit);
        } else if !self.explore(bit) {
            return false;
        }
        self.pending.close(bit);
        let pasts = self.current.iter_mut().map(|c| &mut c.past);
        self.pending.log.sweep(pasts);
        let states = self.current.iter_mut().map(|c| &mut c.state);
        self.pending.transitions.sweep(states);
        self.peak = self.peak.max(self.current.len() as u64);
        self.steps += self.current.len() as u64;
        true
    }

    /// Lets the operation with this bit take effect in all configurations; false without budget.
    fn explore(&mut self, bit: u128) -> bool {
        let mut search = std::mem::take(&mut self.unfinished);
        for config in self.current.drain(..) {
            if config.has(bit) {
                search.next.insert(config.without(bit));
            } else if search.seen.insert(config.clone()) {
                search.work.push(config);
            }
        }
        let is_complete = self.expand(&mut search, bit);
        if is_complete {
            self.current.extend(search.next.drain());
            drop(search.seen.drain());
            (search.looked, search.counted) = (0, 0);
            self.merge_configurations();
        }
        self.unfinished = search;
        is_complete
    }

    /// Creates successors until the operation took effect in all; false without budget.
    fn expand(&mut self, search: &mut UnfinishedReturn, bit: u128) -> bool {
        let mut reached = Vec::new();
        while let Some(config) = search.work.pop() {
            if !search.seen.has(&config) {
                continue;
            }
            self.pending.successors(&config, &mut reached);
            // Upper bound: each may be tried itself, and as a replacement for each successor.
            search.looked += (self.pending.choices() * (1 + reached.len())) as u64;
            for reached in reached.drain(..) {
                self.steps += 1;
                if reached.has(bit) {
                    // An indeterminate operation that only enables a later one can be applied later.
                    if !reached.awaits_mutator {
                        search.next.insert(reached.without(bit));
                    }
                } else if search.seen.insert(reached.clone()) {
                    search.work.push(reached);
                }
            }
            self.count_comparisons(search);
            let bytes = 2 * (search.seen.bytes() + search.next.bytes()) + self.pending.bytes();
            if self.steps > self.budget.steps || bytes > self.budget.bytes {
                return false;
            }
        }
        self.count_comparisons(search);
        true
    }

    /// Adds to the steps what comparisons cost since the last call.
    fn count_comparisons(&mut self, search: &mut UnfinishedReturn) {
        let compared = search.looked + search.seen.compared() + search.next.compared();
        let compared = compared / COMPARISONS_PER_STEP;
        self.steps += compared - std::mem::replace(&mut search.counted, compared);
        self.peak = self
            .peak
            .max((search.seen.len() + search.next.len()) as u64);
    }

    /// Merges comparable configurations, if the search is narrowed and there are many.
    fn merge_configurations(&mut self) {
        if self.pruning == ConfigurationPruning::All || self.current.len() <= NARROW_MIN {
            return;
        }
        self.current.sort_by_key(Configuration::group);
        let groups = self.current.chunk_by(|a, b| a.group() == b.group());
        let merged = groups.filter_map(|alike| alike.iter().cloned().reduce(Configuration::meet));
        self.current = merged.collect();
    }
}

/// Configurations without successors. Those that used the fewest indeterminate operations come first.
#[derive(Default)]
struct ConfigurationQueue {
    by_use: Vec<Vec<Configuration>>,
    lowest: usize,
}

impl ConfigurationQueue {
    fn push(&mut self, config: Configuration) {
        let total = config.used.total();
        if self.by_use.len() <= total {
            self.by_use.resize_with(total + 1, Vec::new);
        }
        self.lowest = self.lowest.min(total);
        if let Some(level) = self.by_use.get_mut(total) {
            level.push(config);
        }
    }

    fn pop(&mut self) -> Option<Configuration> {
        loop {
            let level = self.by_use.get_mut(self.lowest)?;
            match level.pop() {
                Some(config) => return Some(config),
                None => self.lowest += 1,
            }
        }
    }
}

impl LinearizationStrategy for BreadthFirstStrategy<'_> {
    fn run(&mut self, steps: u64) -> LinearizationProgress {
        self.budget.steps = steps;
        let is_exact = self.pruning == ConfigurationPruning::All;
        while let Some(&(event, returns, at)) = self.timeline.get(self.next) {
            // A narrowed search confirms nothing about the events before.
            let until = if is_exact { event } else { 0 };
            match returns {
                false if self.call(at) => {}
                false if is_exact => return Decided(LinearizationSearchOutcome::TooWide(event)),
                false => return Ended(until),
                true if self.linearize(at) => {
                    if self.current.is_empty() {
                        return Decided(LinearizationSearchOutcome::Stuck(at));
                    }
                }
                true if self.steps > steps => return Until(until),
                true => return Ended(until),
            }
            self.next += 1;
        }
        match is_exact {
            true => Decided(LinearizationSearchOutcome::Linearizable),
            false => Ended(0),
        }
    }

    fn steps(&self) -> u64 {
        self.steps
    }

    fn peak(&self) -> u64 {
        self.peak
    }

    fn order(&self) -> Option<Vec<usize>> {
        self.pending.log.order(self.current.first()?.past)
    }
}

/// Steps of the exact search before the narrowed one begins: a base, and more for each operation.
const QUICK_STEPS: u64 = 500_000;
const QUICK_STEPS_PER_OPERATION: u64 = 40;

/// An exact search, interrupted by a narrowed one that is much faster, but can only refute.
pub(super) struct NarrowingStrategy<'o> {
    all: BreadthFirstStrategy<'o>,
    merged: BreadthFirstStrategy<'o>,
    turn: NarrowingPhase,
    /// Step limit of the exact search before the narrowed one begins.
    quick: u64,
    /// The exact search found all events before this one linearizable.
    until: u64,
}

#[derive(Clone, Copy)]
enum NarrowingPhase {
    All,
    Merged,
    AllAgain,
}

impl<'o> NarrowingStrategy<'o> {
    pub(super) fn new<M: Model>(
        model: &'o M,
        ops: &'o [TimedStep<M::Step>],
        timeline: &'o [OperationEvent],
        budget: Budget,
    ) -> Self {
        let sweep = |breadth| BreadthFirstStrategy::new(model, ops, timeline, budget, breadth);
        Self {
            all: sweep(ConfigurationPruning::All),
            merged: sweep(ConfigurationPruning::Merged),
            turn: NarrowingPhase::All,
            quick: QUICK_STEPS + QUICK_STEPS_PER_OPERATION * ops.len() as u64,
            until: 0,
        }
    }
}

impl LinearizationStrategy for NarrowingStrategy<'_> {
    fn run(&mut self, steps: u64) -> LinearizationProgress {
        loop {
            let reached = match self.turn {
                NarrowingPhase::All => self.all.run(steps.min(self.quick)),
                NarrowingPhase::Merged => self.merged.run(steps.saturating_sub(self.all.steps())),
                NarrowingPhase::AllAgain => self.all.run(steps.saturating_sub(self.merged.steps())),
            };
            if let (NarrowingPhase::All | NarrowingPhase::AllAgain, Until(event) | Ended(event)) =
                (self.turn, reached)
            {
                self.until = event;
            }
            self.turn = match (self.turn, reached) {
                (_, Decided(_)) | (NarrowingPhase::AllAgain, _) => {
                    return reached;
                }
                (_, Until(_)) if self.steps() > steps => {
                    return Until(self.until);
                }
                (NarrowingPhase::All, _) => NarrowingPhase::Merged,
                (NarrowingPhase::Merged, _) => NarrowingPhase::AllAgain,
            };
        }
    }

    fn steps(&self) -> u64 {
        self.all.steps() + self.merged.steps()
    }

    fn peak(&self) -> u64 {
        self.all.peak().max(self.merged.peak())
    }

    fn order(&self) -> Option<Vec<usize>> {
        self.all.order()
    }
}
