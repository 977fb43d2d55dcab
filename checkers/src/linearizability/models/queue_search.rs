//! Finds linearizations of queues and stacks whose elements repeat.
//!
//! This is a depth-first search like the general one in `engine`, but it learns more from each dead
//! end. A dead end depends only on the elements that the search examined while exploring it, which
//! are the next ones to be removed. So any configuration with the same next elements fails at the
//! same event, whatever else the queue contains. That matters because a wrong order of two elements
//! shows only when they are removed, after many irrelevant choices.
//!
//! Failures are stored as hashes. A collision could hide a linearization, so this search can
//! confirm a history, but never refutes one.

use std::cmp::Reverse;
use std::collections::VecDeque;

use rustc_hash::{FxHashMap, FxHashSet};
use smallvec::SmallVec;

use super::ElementId;
use crate::checker::Budget;
use crate::linearizability::engine::{
    LinearizationSearchOutcome, LinearizationSearchResult, sorted_events,
};
use crate::linearizability::model::TimedStep;

/// The budget is divided by this number to get the limit of this search. The rest is left for the
/// general search, which must run if this one finds nothing.
const BUDGET_DIVISOR: u64 = 16;
/// Examining this many pending operations counts as one step.
const PENDING_PER_STEP: u64 = 16;
/// The approximate memory for recording one dead end, in bytes.
const FAILURE_BYTES: usize = 96;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RemovalOrder {
    FirstInFirstOut,
    LastInFirstOut,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ElementStep {
    Add(ElementId),
    Remove(ElementId),
    RemoveAny,
    Empty,
}

/// Looks for a linearization. `None` if it finds none within its share of the budget.
pub(super) fn find_linearization(
    order: RemovalOrder,
    ops: &[TimedStep<ElementStep>],
    budget: Budget,
) -> Option<LinearizationSearchResult> {
    let budget = Budget {
        steps: budget.steps / BUDGET_DIVISOR,
        bytes: budget.bytes / BUDGET_DIVISOR,
    };
    let mut search = ElementSearch::new(order, ops, budget)?;
    let linearization = search.search_depth_first()?;
    Some(LinearizationSearchResult {
        finding: LinearizationSearchOutcome::Linearizable,
        steps: search.steps,
        peak: search.failures.len() as u64,
        order: Some(linearization),
    })
}

struct ElementSearch<'o> {
    order: RemovalOrder,
    ops: &'o [TimedStep<ElementStep>],
    /// A bit for each operation, unique among concurrent ones.
    bits: Vec<u128>,
    /// All returns in order: the returning operation, and all operations that are pending then.
    returns: Vec<(usize, Vec<usize>)>,
    /// The elements of the current configuration, in the order in which they were added.
    elements: VecDeque<ElementId>,
    /// Hashes of dead ends. Each covers only the elements that were examined.
    failures: FxHashSet<u64>,
    /// Maps the hash of each search position (a return, and the set of operations applied) to the
    /// numbers of elements that its dead ends depend on, in ascending order. A number that exceeds
    /// the queue's length by one means that the dead end also depends on the queue having no
    /// further element.
    examined: FxHashMap<u64, SmallVec<usize, 2>>,
    budget: Budget,
    steps: u64,
}

/// A configuration on the search path.
struct ElementSearchNode {
    /// The index of the next return event. The operation that returns there has not taken effect yet.
    next: usize,
    /// Bits of the pending operations that took effect.
    applied: u128,
    /// The operations that remain to be tried. They are taken from the end, so the most promising
    /// one is last.
    choices: Vec<usize>,
    /// The operation that is being tried, and what it removed.
    tried: Option<(usize, Option<ElementId>)>,
    /// The number of elements, counted from the next one to be removed, that the failed choices of
    /// this node depend on.
    examined: usize,
}

impl<'o> ElementSearch<'o> {
    /// Prepares a search of `ops`. Returns `None` if too many operations are pending at once.
    fn new(order: RemovalOrder, ops: &'o [TimedStep<ElementStep>], budget: Budget) -> Option<Self> {
        let mut room = budget.bytes / size_of::<usize>() as u64;
        let (mut bits, mut free) = (vec![0; ops.len()], u128::MAX);
        let (mut pending, mut returns) = (Vec::new(), Vec::new());
        for (_, is_return, at) in sorted_events(ops) {
            let bit = bits.get_mut(at)?;
            if is_return {
                room = room.checked_sub(pending.len() as u64)?;
                returns.push((at, pending.clone()));
                pending.retain(|other| *other != at);
                free |= *bit;
            } else if free == 0 {
                return None;
            } else {
                *bit = 1 << free.trailing_zeros();
                free &= !*bit;
                pending.push(at);
            }
        }
        Some(Self {
            order,
            ops,
            bits,
            returns,
            elements: VecDeque::new(),
            failures: FxHashSet::default(),
            examined: FxHashMap::default(),
            budget,
            steps: 0,
        })
    }

    /// Returns the operations in linearization order; `None` if the search finds none within its
    /// budget.
    fn search_depth_first(&mut self) -> Option<Vec<usize>> {
        let mut path: Vec<ElementSearchNode> = Vec::new();
        let mut reached = Some((0, 0));
        while self.steps <= self.budget.steps
            && (self.failures.len() * FAILURE_BYTES) as u64 <= self.budget.bytes
        {
            // Each iteration has two phases. First, it pushes a node if a new configuration was
            // reached, or pops the top node if that has no choices left. Then the node that is now
            // on top undoes its failed choice or tries its next one.
            let mut failed = None;
            if let Some((next, applied)) = reached.take() {
                let (next, applied) = self.skip_applied_returns(next, applied);
                if next == self.returns.len() {
                    let tried = path.iter().filter_map(|node| node.tried);
                    return Some(tried.map(|(op, _)| op).collect());
                }
                failed = self.find_known_failure(hash_position(next, applied));
                if failed.is_none() {
                    path.push(self.new_node(next, applied));
                }
            } else if path.last()?.choices.is_empty() {
                let node = path.pop()?;
                self.record_failure(&node);
                failed = Some(node.examined);
            }
            let node = path.last_mut()?;
            match failed {
                Some(examined) => self.undo_choice(node, examined),
                None => reached = self.try_next_choice(node),
            }
        }
        None
    }

    fn skip_applied_returns(&self, mut next: usize, mut applied: u128) -> (usize, u128) {
        while let Some((op, _)) = self.returns.get(next) {
            let bit = self.operation_bit(*op);
            if applied & bit == 0 {
                break;
            }
            applied &= !bit;
            next += 1;
        }
        (next, applied)
    }

    fn operation_bit(&self, op: usize) -> u128 {
        self.bits.get(op).copied().unwrap_or_default()
    }

    /// Creates a search node whose choices are the operations that can take effect next. They are
    /// tried in the order of their calls, except that indeterminate operations come last. Of
    /// several operations with equal steps, only the one that returns first is tried.
    fn new_node(&mut self, next: usize, applied: u128) -> ElementSearchNode {
        let pending = self
            .returns
            .get(next)
            .map_or(&[][..], |(_, pending)| pending.as_slice());
        self.steps += pending.len() as u64 / PENDING_PER_STEP;
        let unapplied = pending
            .iter()
            .filter(|op| applied & self.operation_bit(**op) == 0);
        let mut choices: Vec<usize> = unapplied.copied().collect();
        let ret = |op: usize| self.ops.get(op).and_then(|op| op.ret).unwrap_or(u64::MAX);
        let step = |op: usize| self.ops.get(op).map(|op| op.step);
        choices.sort_unstable_by_key(|op| (step(*op), ret(*op)));
        // Equal operations are interchangeable, so the one with the earliest deadline suffices.
        choices.dedup_by_key(|op| step(*op));
        choices.sort_unstable_by_key(|op| Reverse((ret(*op) == u64::MAX, *op)));
        ElementSearchNode {
            next,
            applied,
            choices,
            tried: None,
            examined: 0,
        }
    }

    /// Applies the next choice if that is possible. Returns the configuration that it leads to.
    fn try_next_choice(&mut self, node: &mut ElementSearchNode) -> Option<(usize, u128)> {
        let op = node.choices.pop()?;
        let step = self.ops.get(op)?.step;
        let first = self.peek_element(0);
        let removed = match step {
            ElementStep::Add(element) => {
                self.elements.push_back(element);
                None
            }
            _ => {
                // Record that the front element was examined: it determines whether this step
                // succeeds.
                node.examined = node.examined.max(1);
                let is_possible = match step {
                    ElementStep::Remove(element) => first == Some(element),
                    ElementStep::Empty => first.is_none(),
                    ElementStep::Add(_) | ElementStep::RemoveAny => true,
                };
                if !is_possible {
                    return None;
                }
                match self.order {
                    RemovalOrder::FirstInFirstOut => self.elements.pop_front(),
                    RemovalOrder::LastInFirstOut => self.elements.pop_back(),
                }
            }
        };
        self.steps += 1;
        node.tried = Some((op, removed));
        Some((node.next, node.applied | self.operation_bit(op)))
    }

    /// Undoes the operation that this node last tried, because it led to a dead end. That dead end
    /// depends on the first `examined` elements in removal order.
    fn undo_choice(&mut self, node: &mut ElementSearchNode, examined: usize) {
        let Some((op, removed)) = node.tried.take() else {
            return;
        };
        let is_added =
            matches!(self.ops.get(op), Some(op) if matches!(op.step, ElementStep::Add(_)));
        // Convert `examined` to a count of elements in the state before the step. A removal shifts
        // all positions by one. An added element was not part of that state, so it does not count.
        let examined = match (removed, self.order) {
            (Some(element), RemovalOrder::FirstInFirstOut) => {
                self.elements.push_front(element);
                examined + 1
            }
            (Some(element), RemovalOrder::LastInFirstOut) => {
                self.elements.push_back(element);
                examined + 1
            }
            (None, _) if !is_added => examined,
            (None, RemovalOrder::FirstInFirstOut) => {
                self.elements.pop_back();
                examined.min(self.elements.len() + 1)
            }
            (None, RemovalOrder::LastInFirstOut) => {
                self.elements.pop_back();
                examined.saturating_sub(1)
            }
        };
        node.examined = node.examined.max(examined);
    }

    /// The element that would be removed next after `removals` other elements were removed.
    fn peek_element(&self, removals: usize) -> Option<ElementId> {
        let at = match self.order {
            RemovalOrder::FirstInFirstOut => removals,
            RemovalOrder::LastInFirstOut => self.elements.len().checked_sub(removals + 1)?,
        };
        self.elements.get(at).copied()
    }

    /// Mixes the elements at positions `from..to` of the removal order into a hash.
    fn hash_elements(&self, hash: u64, from: usize, to: usize) -> u64 {
        let elements = (from..to).map(|at| self.peek_element(at).map_or(u64::MAX, u64::from));
        elements.fold(hash, mix_hash)
    }

    /// Checks whether the current configuration matches a recorded dead end. If so, returns the
    /// number of elements that the dead end depends on.
    fn find_known_failure(&self, hash: u64) -> Option<usize> {
        let (mut hash, mut hashed) = (hash, 0);
        // The element counts are in ascending order, so each hash can be computed by extending the
        // previous one.
        for &examined in self.examined.get(&hash)? {
            if examined > self.elements.len() + 1 {
                break;
            }
            hash = self.hash_elements(hash, hashed, examined);
            hashed = examined;
            if self.failures.contains(&hash) {
                return Some(examined);
            }
        }
        None
    }

    fn record_failure(&mut self, node: &ElementSearchNode) {
        let hash = hash_position(node.next, node.applied);
        let known = self.examined.entry(hash).or_default();
        if let Err(place) = known.binary_search(&node.examined) {
            known.insert(place, node.examined);
        }
        let hash = self.hash_elements(hash, 0, node.examined);
        self.failures.insert(hash);
    }
}

fn hash_position(next: usize, applied: u128) -> u64 {
    let applied = [applied as u64, (applied >> 64) as u64];
    applied.into_iter().fold(next as u64, mix_hash)
}

/// Mixes a value into a hash, with a step of `MurmurHash3`'s finalizer.
const fn mix_hash(hash: u64, value: u64) -> u64 {
    let mixed = (hash.rotate_left(23) ^ value).wrapping_mul(0xFF51_AFD7_ED55_8CCD);
    let mixed = (mixed ^ mixed >> 33).wrapping_mul(0xC4CE_B9FE_1A85_EC53);
    mixed ^ mixed >> 33
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rounds::{part, rounds};

    /// Generates operations on three distinct elements, of which the given percentages are
    /// indeterminate or have a wrong result.
    fn simulate(
        seed: u64,
        order: RemovalOrder,
        (clients, count): (u64, u64),
        (indeterminate_percent, wrong_percent): (u64, u64),
    ) -> Vec<TimedStep<ElementStep>> {
        let mut drawn = 0;
        let mut random_below = |bound: u64| {
            drawn += 1;
            mix_hash(mix_hash(0, seed), drawn) % bound
        };
        let mut free = vec![0; clients as usize];
        let mut drafts = Vec::new();
        for id in 0..count {
            let client = random_below(clients) as usize;
            let call = free[client] + 1 + random_below(6);
            let instant = call + random_below(8);
            free[client] = instant + 1 + random_below(8);
            let times = [instant, call, free[client]];
            drafts.push(times.map(|time| time * count + id));
        }
        drafts.sort_unstable();
        let (mut elements, mut ops) = (VecDeque::new(), Vec::new());
        for [_, call, ret] in drafts {
            let is_indeterminate = random_below(100) < indeterminate_percent;
            let element = random_below(3) as ElementId;
            let before = elements.clone();
            let step = if random_below(2) == 0 {
                elements.push_back(element);
                ElementStep::Add(element)
            } else {
                match remove(&mut elements, order) {
                    _ if is_indeterminate => ElementStep::RemoveAny,
                    _ if random_below(100) < wrong_percent => ElementStep::Remove(element),
                    Some(removed) => ElementStep::Remove(removed),
                    None => ElementStep::Empty,
                }
            };
            if is_indeterminate && random_below(2) == 0 {
                elements = before;
            }
            ops.push(TimedStep::new(
                call,
                (!is_indeterminate).then_some(ret),
                step,
            ));
        }
        ops.sort_unstable_by_key(|op| op.call);
        ops
    }

    fn remove(elements: &mut VecDeque<ElementId>, order: RemovalOrder) -> Option<ElementId> {
        match order {
            RemovalOrder::FirstInFirstOut => elements.pop_front(),
            RemovalOrder::LastInFirstOut => elements.pop_back(),
        }
    }

    /// Decides by trying every order.
    fn is_linearizable(
        unapplied: &mut Vec<TimedStep<ElementStep>>,
        elements: &VecDeque<ElementId>,
        order: RemovalOrder,
    ) -> bool {
        let Some(due) = unapplied.iter().filter_map(|op| op.ret).min() else {
            return true;
        };
        (0..unapplied.len()).any(|at| {
            let (op, mut after) = (unapplied[at], elements.clone());
            let fits = match op.step {
                ElementStep::Add(element) => {
                    after.push_back(element);
                    true
                }
                ElementStep::Remove(element) => remove(&mut after, order) == Some(element),
                ElementStep::RemoveAny => remove(&mut after, order).is_some(),
                ElementStep::Empty => after.is_empty(),
            };
            if op.call > due || !fits {
                return false;
            }
            unapplied.remove(at);
            let is_possible = is_linearizable(unapplied, &after, order);
            unapplied.insert(at, op);
            is_possible
        })
    }

    const ORDERS: [RemovalOrder; 2] = [RemovalOrder::FirstInFirstOut, RemovalOrder::LastInFirstOut];

    #[test]
    fn a_linearization_is_found_if_there_is_one() {
        for order in ORDERS {
            let mut found = [0, 0];
            for seed in 0..rounds(1_500) {
                let (indeterminate_percent, wrong_percent) = (seed % 3 * 10, seed % 4 * 10);
                let size = (2 + seed % 3, 4 + seed % 5);
                let mut ops = simulate(seed, order, size, (indeterminate_percent, wrong_percent));
                let is_found = find_linearization(order, &ops, Budget::default()).is_some();
                let expected = is_linearizable(&mut ops, &VecDeque::new(), order);
                assert_eq!(is_found, expected, "{order:?} {seed}: {ops:#?}");
                found[usize::from(is_found)] += 1;
            }
            assert!(found.iter().all(|count| *count > part(150)), "{found:?}");
        }
    }

    #[test]
    fn long_histories_of_few_elements_are_confirmed() {
        for (order, count) in ORDERS.into_iter().zip([600, 200]) {
            let ops = simulate(1, order, (8, count), (0, 0));
            let found = find_linearization(order, &ops, Budget::default());
            assert!(found.is_some(), "{order:?}");
        }
    }
}
