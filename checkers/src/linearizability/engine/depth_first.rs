//! Depth-first search of a whole history (Wing & Gong, *Testing and verifying concurrent objects*,
//! 1993).
//!
//! It creates the same configurations as the [breadth-first](super::breadth_first) search, but
//! follows one to the end, and goes back to the others only if that fails. Lowe (2017) skips
//! configurations that were visited before; we also skip those that a visited one dominates.

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::LinearizationProgress::{self, Decided, Ended, Until};
use super::breadth_first::COMPARISONS_PER_STEP;
use super::configuration::Configuration;
use super::pending::{PendingOperation, PendingOperations};
use super::transitions::TransitionCache;
use super::{LinearizationSearchOutcome, LinearizationStrategy, Model, OperationEvent, TimedStep};
use crate::checker::Budget;

/// Comparisons that cost as much as processing one event.
const COMPARISONS_PER_EVENT: u64 = 4;

/// The search may take this fraction (1/n) of the memory: most of it is never needed.
pub(crate) const BYTES_SHARE: u64 = 4;

/// Only configurations with equal keys are compared: the event and their group.
type DominanceKey = (u32, (u32, bool, u128));

pub(super) struct DepthFirstStrategy<'o> {
    pending: PendingOperations<'o>,
    timeline: &'o [OperationEvent],
    budget: Budget,
    /// All operations called so far, for when the search goes back.
    opened: Vec<Option<PendingOperation>>,
    /// Index of the next event. `pending` holds what is open before it.
    now: usize,
    furthest: usize,
    /// Configurations to follow, each with its next event. The last one comes first.
    waiting: Vec<(usize, Configuration)>,
    /// The configurations visited at returns of operations that had not taken effect.
    seen: FxHashMap<DominanceKey, SmallVec<[Configuration; 1]>>,
    /// Number of configurations in `seen`.
    held: usize,
    steps: u64,
    /// Comparisons, which count as fractions of a step.
    looked: u64,
    /// The last configuration of the linearization.
    found: Option<Configuration>,
}

impl<'o> DepthFirstStrategy<'o> {
    pub(super) fn new<M: Model>(
        model: &'o M,
        ops: &'o [TimedStep<M::Step>],
        timeline: &'o [OperationEvent],
        budget: Budget,
    ) -> Self {
        let mut pending = PendingOperations::new(TransitionCache::new(model, ops));
        let state = pending.transitions.initial();
        Self {
            pending,
            timeline,
            budget,
            opened: vec![None; ops.len()],
            now: 0,
            furthest: 0,
            waiting: vec![(0, Configuration::initial(state))],
            seen: FxHashMap::default(),
            held: 0,
            steps: 0,
            looked: 0,
            found: None,
        }
    }

    fn go_back(&mut self, to: usize) {
        self.looked += (self.now - to) as u64 * COMPARISONS_PER_EVENT;
        while self.now > to {
            self.now -= 1;
            let Some(&(_, returns, at)) = self.timeline.get(self.now) else {
                continue;
            };
            if let Some(open) = self.opened.get(at).copied().flatten() {
                match returns {
                    true => self.pending.open(open),
                    false => self.pending.undo_call(&open),
                }
            }
        }
    }

    /// Follows a configuration to the end of the history, and returns true there. At the return of
    /// an operation that has not taken effect, stores the successors in `waiting`, and returns
    /// false. `None` if too many operations are open.
    fn follow(&mut self, mut config: Configuration) -> Option<bool> {
        while let Some(&(_, returns, at)) = self.timeline.get(self.now) {
            self.looked += COMPARISONS_PER_EVENT;
            self.furthest = self.furthest.max(self.now);
            if !returns {
                let open = self.call(at)?;
                if open.class.observes && open.bit != 0 {
                    self.pending.apply_observer(&mut config, &open);
                }
            } else if let Some(Some(PendingOperation { bit, .. })) = self.opened.get(at) {
                if !config.has(*bit) {
                    self.branch(config, *bit);
                    return Some(false);
                }
                config.end(*bit);
                self.pending.close(*bit);
            }
            self.now += 1;
        }
        self.found = Some(config);
        Some(true)
    }

    fn call(&mut self, at: usize) -> Option<PendingOperation> {
        let opened = self.opened.get_mut(at)?;
        match opened {
            // After going back, it must get the same bit again.
            Some(open) => self.pending.open(*open),
            None => *opened = self.pending.call(at),
        }
        *opened
    }

    /// Stores the successors of a configuration in `waiting`, unless a visited one dominates it.
    /// Those in which the operation with this bit took effect come first.
    fn branch(&mut self, config: Configuration, bit: u128) {
        let seen = self
            .seen
            .entry((self.now as u32, config.group()))
            .or_default();
        self.looked += seen.len() as u64;
        if seen.iter().any(|other| other.dominates(&config)) {
            return;
        }
        let before = seen.len();
        seen.retain(|other| !config.dominates(other));
        seen.push(config.clone());
        self.held = self.held + seen.len() - before;
        let mut reached = Vec::new();
        self.pending.successors(&config, &mut reached);
        self.looked += (self.pending.choices() * (1 + reached.len())) as u64;
        self.steps += reached.len() as u64;
        // An indeterminate operation that only enables a later mutator can be applied later.
        reached.retain(|after| !after.awaits_mutator || !after.has(bit));
        reached.sort_by_key(|after| !after.has(bit));
        let waiting = reached.into_iter().rev().map(|after| (self.now, after));
        self.waiting.extend(waiting);
    }

    fn bytes(&self) -> u64 {
        let seen =
            self.held * size_of::<Configuration>() + self.seen.len() * size_of::<DominanceKey>();
        let waiting = self.waiting.len() * size_of::<(usize, Configuration)>();
        2 * (seen + waiting) as u64 + self.pending.bytes()
    }
}

impl LinearizationStrategy for DepthFirstStrategy<'_> {
    fn run(&mut self, steps: u64) -> LinearizationProgress {
        let event = |at: usize| self.timeline.get(at).map_or(0, |(event, ..)| *event);
        while self.steps() <= steps {
            if self.bytes() > self.budget.bytes / BYTES_SHARE {
                return Ended(event(self.furthest));
            }
            let Some((from, config)) = self.waiting.pop() else {
                let stuck = self.timeline.get(self.furthest).map_or(0, |(.., at)| *at);
                return Decided(LinearizationSearchOutcome::Stuck(stuck));
            };
            self.go_back(from);
            match self.follow(config) {
                Some(false) => {}
                Some(true) => return Decided(LinearizationSearchOutcome::Linearizable),
                None => return Decided(LinearizationSearchOutcome::TooWide(event(self.now))),
            }
            let pasts = self.waiting.iter_mut().map(|(_, config)| &mut config.past);
            self.pending.log.sweep(pasts);
        }
        Until(event(self.furthest))
    }

    fn steps(&self) -> u64 {
        self.steps + self.looked / COMPARISONS_PER_STEP
    }

    fn peak(&self) -> u64 {
        (self.held + self.waiting.len()) as u64
    }

    fn order(&self) -> Option<Vec<usize>> {
        self.pending.log.order(self.found.as_ref()?.past)
    }
}
