//! Breadth-first search for a linearization. It processes the events in order, and keeps every
//! search state (*configuration*) that is possible after each event.

use super::LinearizationProgress::{self, Decided, Ended, Until};
use super::configuration::{Antichain, Configuration};
use super::pending::PendingOperations;
use super::transitions::TransitionCache;
use super::{LinearizationSearchOutcome, LinearizationStrategy, Model, OperationEvent, TimedStep};
use crate::checker::Budget;

/// The number of comparisons between configurations that are charged as one step of the search
/// budget.
pub(super) const COMPARISONS_PER_STEP: u64 = 16;

/// The approximate (*narrowed*) search merges configurations only if there are more than this many.
const MERGE_MIN: usize = 32;

/// Whether the search is exact, or merges configurations (the *narrowed* search).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigurationPruning {
    /// Keeps all configurations, so the result is exact.
    All,
    /// Over-approximates: replaces each group of comparable configurations by a single one that
    /// allows every continuation of the group. That configuration may be unreachable in a real
    /// execution, so this search can prove that a history is not linearizable, but not that it is.
    Merged,
}

/// A breadth-first search of a whole history, which linearizes each operation only when its return
/// forces it (just-in-time linearization).
pub(super) struct BreadthFirstStrategy<'o> {
    timeline: &'o [OperationEvent],
    next: usize,
    bits: Vec<u128>,
    pending: PendingOperations<'o>,
    budget: Budget,
    pruning: ConfigurationPruning,
    steps: u64,
    peak: u64,
    /// All configurations that are possible before the next event.
    current: Vec<Configuration>,
    /// The partial work on the return event at which the budget ran out. It is resumed when the
    /// search is given more steps.
    unfinished: UnfinishedReturn,
}

/// The working state for processing one return event, which finds all configurations in which the
/// returning operation took effect.
#[derive(Default)]
struct UnfinishedReturn {
    /// Configurations in which the returning operation took effect.
    next: Antichain,
    /// The configurations that were reached, but in which the returning operation has not taken
    /// effect yet.
    seen: Antichain,
    /// Members of `seen` that have not been expanded yet.
    work: ConfigurationQueue,
    comparisons: u64,
    /// The number of search steps that have already been charged for `comparisons`.
    charged_steps: u64,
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
        let state = pending.transitions.initial_state();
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

    /// Makes the operation at `index` pending. Returns false if too many operations are pending.
    fn process_call(&mut self, index: usize) -> bool {
        let Some(bit) = self.bits.get_mut(index) else {
            return true;
        };
        let Some(operation) = self.pending.register_call(index) else {
            return false;
        };
        *bit = operation.bit;
        // A read-only operation leaves the state unchanged, so applying it immediately does not
        // rule out any linearization.
        if operation.class.observes && operation.bit != 0 {
            for config in &mut self.current {
                self.pending.apply_observer(config, &operation);
            }
        }
        true
    }

    /// Keeps only the configurations in which the returning operation at `index` took effect. Other
    /// pending operations are applied before it if necessary; the rest wait for their own returns.
    ///
    /// Returns false if the budget runs out. Calling it again with a larger budget resumes.
    fn process_return(&mut self, index: usize) -> bool {
        let bit = self.bits.get(index).copied().unwrap_or_default();
        // Fast path: there is one configuration, and the operation already took effect in it.
        if let [config] = self.current.as_mut_slice()
            && config.has_applied(bit)
        {
            config.clear_bit(bit);
        } else if !self.linearize_returning(bit) {
            return false;
        }
        self.pending.remove(bit);
        // Free the recorded orders and model states that no surviving configuration refers to.
        let pasts = self.current.iter_mut().map(|c| &mut c.past);
        self.pending.log.collect_garbage(pasts);
        let states = self.current.iter_mut().map(|c| &mut c.state);
        self.pending.transitions.collect_garbage(states);
        self.peak = self.peak.max(self.current.len() as u64);
        self.steps += self.current.len() as u64;
        true
    }

    /// Replaces the current configurations by their successors in which the operation with this bit
    /// took effect. Returns false if the budget runs out.
    fn linearize_returning(&mut self, bit: u128) -> bool {
        // When resuming after the budget ran out, `current` is empty, and `unfinished` holds the
        // remaining work.
        let mut search = std::mem::take(&mut self.unfinished);
        for config in self.current.drain(..) {
            if config.has_applied(bit) {
                search.next.insert(config.without_bit(bit));
            } else if search.seen.insert(config.clone()) {
                search.work.push(config);
            }
        }
        let is_complete = self.expand_configurations(&mut search, bit);
        if is_complete {
            self.current.extend(search.next.drain());
            drop(search.seen.drain());
            (search.comparisons, search.charged_steps) = (0, 0);
            self.merge_configurations();
        }
        self.unfinished = search;
        is_complete
    }

    /// Expands queued configurations until the operation with this bit has taken effect on every
    /// branch. Returns false if the budget runs out.
    fn expand_configurations(&mut self, search: &mut UnfinishedReturn, bit: u128) -> bool {
        let mut successors = Vec::new();
        while let Some(config) = search.work.pop() {
            // Skip a configuration that was removed from `seen` while it was queued, because a
            // newer configuration allows all of its continuations.
            if !search.seen.contains(&config) {
                continue;
            }
            self.pending.collect_successors(&config, &mut successors);
            // Charge an upper bound on the work of finding the successors. Each pending
            // state-changing operation is tried once, and then once per successor to see whether it
            // makes that successor redundant.
            search.comparisons += (self.pending.mutator_count() * (1 + successors.len())) as u64;
            for successor in successors.drain(..) {
                self.steps += 1;
                if successor.has_applied(bit) {
                    // The returning operation took effect, so this branch is complete. Keep the
                    // successor, unless its last step was an indeterminate operation that only
                    // prepares for a later state change. That operation can just as well be applied
                    // after this return.
                    if !successor.awaits_mutator {
                        search.next.insert(successor.without_bit(bit));
                    }
                } else if search.seen.insert(successor.clone()) {
                    search.work.push(successor);
                }
            }
            self.charge_comparisons(search);
            // Double the estimate, because growing vectors and maps allocate more than they use.
            let bytes = 2 * (search.seen.memory_bytes() + search.next.memory_bytes())
                + self.pending.memory_bytes();
            if self.steps > self.budget.steps || bytes > self.budget.bytes {
                return false;
            }
        }
        self.charge_comparisons(search);
        true
    }

    /// Converts the comparisons made since the last call into search steps, and adds them to the
    /// total.
    fn charge_comparisons(&mut self, search: &mut UnfinishedReturn) {
        let compared = search.comparisons + search.seen.comparisons() + search.next.comparisons();
        let compared = compared / COMPARISONS_PER_STEP;
        self.steps += compared - std::mem::replace(&mut search.charged_steps, compared);
        self.peak = self
            .peak
            .max((search.seen.len() + search.next.len()) as u64);
    }

    /// Merges comparable configurations into one, if this is the over-approximating search and
    /// there are more than [`MERGE_MIN`] configurations.
    fn merge_configurations(&mut self) {
        if self.pruning == ConfigurationPruning::All || self.current.len() <= MERGE_MIN {
            return;
        }
        // Merging over-approximates: the result allows every continuation of its group. So if no
        // configuration survives a later return, the exact search would have none either.
        self.current.sort_by_key(Configuration::group_key);
        let groups = self.current.chunk_by(|a, b| a.group_key() == b.group_key());
        let merged = groups.filter_map(|group| {
            group
                .iter()
                .cloned()
                .reduce(Configuration::merge_optimistically)
        });
        self.current = merged.collect();
    }
}

/// Configurations to expand. Those that used the fewest indeterminate operations come first, since
/// they tend to dominate the others.
#[derive(Default)]
struct ConfigurationQueue {
    by_indeterminate_count: Vec<Vec<Configuration>>,
    lowest: usize,
}

impl ConfigurationQueue {
    fn push(&mut self, config: Configuration) {
        let total = config.used.total();
        if self.by_indeterminate_count.len() <= total {
            self.by_indeterminate_count.resize_with(total + 1, Vec::new);
        }
        self.lowest = self.lowest.min(total);
        if let Some(level) = self.by_indeterminate_count.get_mut(total) {
            level.push(config);
        }
    }

    fn pop(&mut self) -> Option<Configuration> {
        loop {
            let level = self.by_indeterminate_count.get_mut(self.lowest)?;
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
        while let Some(&(event, is_return, index)) = self.timeline.get(self.next) {
            // Only the exact search can report that a prefix of the history is linearizable. The
            // search that merges configurations also accepts some prefixes that are not.
            let until = if is_exact { event } else { 0 };
            match is_return {
                false if self.process_call(index) => {}
                false if is_exact => return Decided(LinearizationSearchOutcome::TooWide(event)),
                false => return Ended(until),
                true if self.process_return(index) => {
                    // No configuration survived, so no order explains the history up to this return.
                    if self.current.is_empty() {
                        return Decided(LinearizationSearchOutcome::Stuck(index));
                    }
                }
                // A search that ran out of steps can resume; one that ran out of memory cannot.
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
        self.pending
            .log
            .linearization_at(self.current.first()?.past)
    }
}

/// The base number of steps that the exact search may take before the over-approximating search is
/// tried. The limit also grows with the number of operations.
const QUICK_STEPS: u64 = 500_000;
const QUICK_STEPS_PER_OPERATION: u64 = 40;

/// Runs the exact breadth-first search, and interrupts it once to try the *narrowed* search, which
/// merges configurations. The narrowed search is much faster, but it can only prove that a history
/// is not linearizable.
pub(super) struct NarrowingStrategy<'o> {
    exact: BreadthFirstStrategy<'o>,
    merged: BreadthFirstStrategy<'o>,
    phase: NarrowingPhase,
    /// The number of steps after which the exact search is interrupted for the over-approximating
    /// search.
    exact_steps_max: u64,
    /// The exact search proved the history linearizable up to this event.
    until: u64,
}

#[derive(Clone, Copy)]
enum NarrowingPhase {
    Exact,
    Merged,
    ExactAgain,
}

impl<'o> NarrowingStrategy<'o> {
    pub(super) fn new<M: Model>(
        model: &'o M,
        ops: &'o [TimedStep<M::Step>],
        timeline: &'o [OperationEvent],
        budget: Budget,
    ) -> Self {
        let new_search = |pruning| BreadthFirstStrategy::new(model, ops, timeline, budget, pruning);
        Self {
            exact: new_search(ConfigurationPruning::All),
            merged: new_search(ConfigurationPruning::Merged),
            phase: NarrowingPhase::Exact,
            exact_steps_max: QUICK_STEPS + QUICK_STEPS_PER_OPERATION * ops.len() as u64,
            until: 0,
        }
    }
}

impl LinearizationStrategy for NarrowingStrategy<'_> {
    fn run(&mut self, steps: u64) -> LinearizationProgress {
        loop {
            // Both searches share one budget, so each gets what the other has not spent.
            let progress = match self.phase {
                NarrowingPhase::Exact => self.exact.run(steps.min(self.exact_steps_max)),
                NarrowingPhase::Merged => self.merged.run(steps.saturating_sub(self.exact.steps())),
                NarrowingPhase::ExactAgain => {
                    self.exact.run(steps.saturating_sub(self.merged.steps()))
                }
            };
            if let (
                NarrowingPhase::Exact | NarrowingPhase::ExactAgain,
                Until(event) | Ended(event),
            ) = (self.phase, progress)
            {
                self.until = event;
            }
            self.phase = match (self.phase, progress) {
                (_, Decided(_)) | (NarrowingPhase::ExactAgain, _) => {
                    return progress;
                }
                (_, Until(_)) if self.steps() > steps => {
                    return Until(self.until);
                }
                (NarrowingPhase::Exact, _) => NarrowingPhase::Merged,
                (NarrowingPhase::Merged, _) => NarrowingPhase::ExactAgain,
            };
        }
    }

    fn steps(&self) -> u64 {
        self.exact.steps() + self.merged.steps()
    }

    fn peak(&self) -> u64 {
        self.exact.peak().max(self.merged.peak())
    }

    fn order(&self) -> Option<Vec<usize>> {
        self.exact.order()
    }
}
