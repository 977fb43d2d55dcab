//! Depth-first search of a whole history (Wing & Gong, *Testing and verifying concurrent objects*,
//! 1993).
//!
//! It generates the same configurations as the [breadth-first](super::breadth_first) search, but
//! follows one to the end, and backtracks only if that fails. Lowe (2017) skips configurations that
//! were visited before; we also skip those that a visited one dominates.

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::LinearizationProgress::{self, Decided, Ended, Until};
use super::breadth_first::COMPARISONS_PER_STEP;
use super::configuration::Configuration;
use super::pending::{PendingOperation, PendingOperations};
use super::transitions::TransitionCache;
use super::{LinearizationSearchOutcome, LinearizationStrategy, Model, OperationEvent, TimedStep};
use crate::checker::Budget;

/// The cost of processing one event, measured in comparisons between configurations.
const COMPARISONS_PER_EVENT: u64 = 4;

/// The memory budget is divided by this number to get the limit of the depth-first search. The
/// limit is low because that search rarely revisits the configurations that it stores.
pub(crate) const BYTES_SHARE: u64 = 4;

/// The index of the next event, and a configuration's group key. Only configurations with equal
/// keys can dominate each other.
type DominanceKey = (u32, (u32, bool, u128));

pub(super) struct DepthFirstStrategy<'o> {
    pending: PendingOperations<'o>,
    timeline: &'o [OperationEvent],
    budget: Budget,
    /// All operations called so far, kept for backtracking.
    called: Vec<Option<PendingOperation>>,
    /// The index of the next event. `pending` holds the operations that are pending before it.
    next_event: usize,
    furthest: usize,
    /// Configurations that remain to be explored, each with its next event.
    stack: Vec<(usize, Configuration)>,
    /// The configurations at which the search has already branched. It branches whenever an
    /// operation returns that has not taken effect yet.
    seen: FxHashMap<DominanceKey, SmallVec<Configuration, 1>>,
    /// Number of configurations in `seen`.
    seen_count: usize,
    steps: u64,
    /// The number of comparisons made so far. Several comparisons count as one step of the budget.
    comparisons: u64,
    /// The final configuration, once a linearization is found.
    accepted: Option<Configuration>,
}

impl<'o> DepthFirstStrategy<'o> {
    pub(super) fn new<M: Model>(
        model: &'o M,
        ops: &'o [TimedStep<M::Step>],
        timeline: &'o [OperationEvent],
        budget: Budget,
    ) -> Self {
        let mut pending = PendingOperations::new(TransitionCache::new(model, ops));
        let state = pending.transitions.initial_state();
        Self {
            pending,
            timeline,
            budget,
            called: vec![None; ops.len()],
            next_event: 0,
            furthest: 0,
            stack: vec![(0, Configuration::initial(state))],
            seen: FxHashMap::default(),
            seen_count: 0,
            steps: 0,
            comparisons: 0,
            accepted: None,
        }
    }

    fn backtrack_to(&mut self, to: usize) {
        self.comparisons += (self.next_event - to) as u64 * COMPARISONS_PER_EVENT;
        // Undo the events in reverse: a return makes its operation pending again, a call removes it.
        while self.next_event > to {
            self.next_event -= 1;
            let Some(&(_, is_return, index)) = self.timeline.get(self.next_event) else {
                continue;
            };
            if let Some(operation) = self.called.get(index).copied().flatten() {
                match is_return {
                    true => self.pending.insert(operation),
                    false => self.pending.undo_call(&operation),
                }
            }
        }
    }

    /// Advances a configuration through the events. Returns true at the end of the history. If an
    /// operation returns before it has taken effect, pushes the successors and returns false.
    /// Returns `None` if too many operations are pending.
    fn advance_to_next_branch(&mut self, mut config: Configuration) -> Option<bool> {
        while let Some(&(_, is_return, index)) = self.timeline.get(self.next_event) {
            self.comparisons += COMPARISONS_PER_EVENT;
            self.furthest = self.furthest.max(self.next_event);
            if !is_return {
                let operation = self.make_pending(index)?;
                if operation.class.observes && operation.bit != 0 {
                    self.pending.apply_observer(&mut config, &operation);
                }
            } else if let Some(Some(PendingOperation { bit, .. })) = self.called.get(index) {
                if !config.has_applied(*bit) {
                    self.push_successors(config, *bit);
                    return Some(false);
                }
                // The operation is finished, so its bit can be reused.
                config.clear_bit(*bit);
                self.pending.remove(*bit);
            }
            self.next_event += 1;
        }
        self.accepted = Some(config);
        Some(true)
    }

    fn make_pending(&mut self, index: usize) -> Option<PendingOperation> {
        let called = self.called.get_mut(index)?;
        match called {
            // An operation that is called again after backtracking must get the same bit as before,
            // because stored configurations refer to that bit.
            Some(operation) => self.pending.insert(*operation),
            None => *called = self.pending.register_call(index),
        }
        *called
    }

    /// Pushes the successors of `config` onto the stack, unless an already visited configuration
    /// allows all of its continuations. `bit` identifies the returning operation, and successors in
    /// which that operation took effect are explored first.
    fn push_successors(&mut self, config: Configuration, bit: u128) {
        let seen = self
            .seen
            .entry((self.next_event as u32, config.group_key()))
            .or_default();
        self.comparisons += seen.len() as u64;
        // A visited configuration that dominates this one allows all of its continuations, so
        // exploring this one cannot find anything new.
        if seen.iter().any(|other| other.dominates(&config)) {
            return;
        }
        let before = seen.len();
        seen.retain(|other| !config.dominates(other));
        seen.push(config.clone());
        self.seen_count = self.seen_count + seen.len() - before;
        let mut successors = Vec::new();
        self.pending.collect_successors(&config, &mut successors);
        self.comparisons += (self.pending.mutator_count() * (1 + successors.len())) as u64;
        self.steps += successors.len() as u64;
        // Drop successors that apply the returning operation but end with an indeterminate
        // operation that nothing has needed yet. That operation can just as well be applied later.
        successors.retain(|successor| !successor.awaits_mutator || !successor.has_applied(bit));
        // Try the returning operation itself first: in most valid histories, no other operation has
        // to take effect before it.
        successors.sort_by_key(|successor| !successor.has_applied(bit));
        let entries = successors
            .into_iter()
            .rev()
            .map(|successor| (self.next_event, successor));
        self.stack.extend(entries);
    }

    fn memory_bytes(&self) -> u64 {
        let seen = self.seen_count * size_of::<Configuration>()
            + self.seen.len() * size_of::<DominanceKey>();
        let stack = self.stack.len() * size_of::<(usize, Configuration)>();
        2 * (seen + stack) as u64 + self.pending.memory_bytes()
    }
}

impl LinearizationStrategy for DepthFirstStrategy<'_> {
    fn run(&mut self, steps: u64) -> LinearizationProgress {
        let event = |index: usize| self.timeline.get(index).map_or(0, |(event, ..)| *event);
        while self.steps() <= steps {
            if self.memory_bytes() > self.budget.bytes / BYTES_SHARE {
                return Ended(event(self.furthest));
            }
            let Some((from, config)) = self.stack.pop() else {
                // All branches failed. Report the latest return that any branch reached: no branch
                // could linearize that operation.
                let stuck = self
                    .timeline
                    .get(self.furthest)
                    .map_or(0, |(.., index)| *index);
                return Decided(LinearizationSearchOutcome::Stuck(stuck));
            };
            self.backtrack_to(from);
            match self.advance_to_next_branch(config) {
                Some(false) => {}
                Some(true) => return Decided(LinearizationSearchOutcome::Linearizable),
                None => {
                    return Decided(LinearizationSearchOutcome::TooWide(event(self.next_event)));
                }
            }
            let pasts = self.stack.iter_mut().map(|(_, config)| &mut config.past);
            self.pending.log.collect_garbage(pasts);
        }
        Until(event(self.furthest))
    }

    fn steps(&self) -> u64 {
        self.steps + self.comparisons / COMPARISONS_PER_STEP
    }

    fn peak(&self) -> u64 {
        (self.seen_count + self.stack.len()) as u64
    }

    fn order(&self) -> Option<Vec<usize>> {
        self.pending
            .log
            .linearization_at(self.accepted.as_ref()?.past)
    }
}
