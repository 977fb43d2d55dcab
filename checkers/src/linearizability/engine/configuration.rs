//! The data structures of the linearizability search: its states ([`Configuration`]), sets of
//! states without redundant members ([`Antichain`]), and the orders of operations that led to them
//! ([`LinearizationTree`]).

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::transitions::StepClass;

/// Counts how many indeterminate operations with the same step (one *class*) have taken effect in a
/// configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StepClassUse {
    sort_key: (u32, u32),
    count: u32,
}

/// Returns the sort key of a class of steps. The key keeps each *family* together, which consists
/// of a step such as a write and the weaker steps that it can substitute for, such as
/// compare-and-sets to the same value. The strongest step of a family sorts first.
const fn sort_key(class: StepClass) -> (u32, u32) {
    match class.id == class.family {
        true => (class.family, STRONGEST),
        false => (class.family, class.id + 1),
    }
}

/// The second component of [`sort_key`] for the strongest class of a family, which sorts first.
const STRONGEST: u32 = 0;

/// How many indeterminate operations of each class a configuration used. Sorted by [`sort_key`],
/// without zero counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IndeterminateUse {
    classes: SmallVec<StepClassUse, 4>,
    total: u32,
}

impl IndeterminateUse {
    fn find_class(&self, class: StepClass) -> Result<usize, usize> {
        self.classes
            .binary_search_by_key(&sort_key(class), |used| used.sort_key)
    }

    pub(super) fn use_count(&self, class: StepClass) -> u32 {
        let used = self
            .find_class(class)
            .ok()
            .and_then(|index| self.classes.get(index));
        used.map_or(0, |used| used.count)
    }

    pub(super) fn with_extra_use(mut self, class: StepClass) -> Self {
        self.total += 1;
        match self.find_class(class) {
            Ok(index) => self
                .classes
                .iter_mut()
                .skip(index)
                .take(1)
                .for_each(|used| used.count += 1),
            Err(index) => {
                let (sort_key, count) = (sort_key(class), 1);
                self.classes.insert(index, StepClassUse { sort_key, count });
            }
        }
        self
    }

    pub(super) const fn total(&self) -> usize {
        self.total as usize
    }

    /// Whether `self` has at least as many indeterminate operations left to use as `other`. An
    /// unused write counts in place of a compare-and-set to the same value, and in general an
    /// unused operation counts in place of any weaker one that it can substitute for.
    fn uses_no_more_than(&self, other: &Self) -> bool {
        if self.total > other.total {
            return false;
        }
        // Walk through both sorted lists together. The strongest class of a family comes first, so
        // the number of its unused operations is known before the weaker classes need substitutes.
        let mut others = other.classes.iter().peekable();
        // `substitutes` counts the operations of this family's strongest class that `other` used
        // but `self` did not. Each can replace one operation of a weaker class.
        let (mut family, mut substitutes) = (None, 0);
        self.classes.iter().all(|used| {
            let (own_family, class) = used.sort_key;
            if family != Some(own_family) {
                (family, substitutes) = (Some(own_family), 0);
            }
            let mut other_count = 0;
            while let Some(other) = others.next_if(|other| other.sort_key <= used.sort_key) {
                if other.sort_key == used.sort_key {
                    other_count = other.count;
                } else if other.sort_key == (own_family, STRONGEST) {
                    substitutes = other.count;
                }
            }
            if class == STRONGEST {
                substitutes = other_count;
            }
            // No other class can substitute for the strongest one.
            let needed = match class {
                STRONGEST => used.count,
                _ => used.count.saturating_sub(other_count),
            };
            let is_covered = needed <= substitutes;
            substitutes = substitutes.saturating_sub(needed);
            is_covered
        })
    }

    /// Returns, for each class of steps, the smaller of its use counts in `self` and in `other`.
    fn min_per_class(mut self, other: &Self) -> Self {
        for used in &mut self.classes {
            let other_count = other
                .classes
                .iter()
                .find(|other_use| other_use.sort_key == used.sort_key);
            used.count = used
                .count
                .min(other_count.map_or(0, |other_use| other_use.count));
        }
        self.classes.retain(|used| used.count > 0);
        self.total = self.classes.iter().map(|used| used.count).sum();
        self
    }
}

/// A search state between two events: the model's state, and the operations that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Configuration {
    /// The id of the state in the [`TransitionCache`](super::transitions::TransitionCache).
    pub(super) state: u32,
    /// Whether the last step was an indeterminate operation that no read needed. Such a step is
    /// only useful if the next step is a state-changing operation (a *mutator*) that depends on it.
    pub(super) awaits_mutator: bool,
    /// A bit set of the pending state-changing operations that have already taken effect.
    pub(super) mutated: u128,
    /// A bit set of the pending read-only operations that have already taken effect.
    pub(super) observed: u128,
    /// The indeterminate operations that took effect.
    pub(super) used: IndeterminateUse,
    /// The order in which operations took effect.
    pub(super) past: LinearizationNode,
}

impl Configuration {
    pub(super) fn initial(state: u32) -> Self {
        Self {
            state,
            awaits_mutator: false,
            mutated: 0,
            observed: 0,
            used: IndeterminateUse::default(),
            past: 0,
        }
    }

    pub(super) fn has_applied(&self, bit: u128) -> bool {
        (self.mutated | self.observed) & bit != 0
    }

    pub(super) fn without_bit(mut self, bit: u128) -> Self {
        self.clear_bit(bit);
        self
    }

    pub(super) const fn clear_bit(&mut self, bit: u128) {
        self.mutated &= !bit;
        self.observed &= !bit;
    }

    /// Returns the fields that must be equal for two configurations to be comparable by
    /// [`Self::dominates`].
    pub(super) const fn group_key(&self) -> (u32, bool, u128) {
        (self.state, self.awaits_mutator, self.mutated)
    }

    /// Returns a configuration that allows every continuation of `self` and of `other`, even though
    /// no real execution may reach it. Both must have the same [`Self::group_key`].
    pub(super) fn merge_optimistically(mut self, other: Self) -> Self {
        self.observed |= other.observed;
        self.used = self.used.min_per_class(&other.used);
        self
    }

    /// Whether every sequence of steps that is possible from `other` is also possible from `self`.
    /// Both configurations must have the same group key.
    pub(super) fn dominates(&self, other: &Self) -> bool {
        // It never hurts to have applied more read-only operations, since fewer results remain to
        // be explained. Nor does it hurt to have used fewer indeterminate operations, since more of
        // them remain available.
        self.observed & other.observed == other.observed && self.used.uses_no_more_than(&other.used)
    }
}

/// When an antichain is emptied, it keeps its hash map only if the map's capacity is at most this.
const RETAINED_CAPACITY_MAX: usize = 64;

/// A set of configurations, in insertion order, in which no member *dominates* another, that is,
/// allows all of its continuations.
#[derive(Debug, Default)]
pub(super) struct Antichain {
    configs: Vec<Option<Configuration>>,
    groups: FxHashMap<(u32, bool, u128), SmallVec<usize, 2>>,
    live: usize,
    comparisons: u64,
}

impl Antichain {
    /// Adds a configuration and removes the members that it dominates. If an existing member
    /// dominates the new configuration, adds nothing and returns false.
    pub(super) fn insert(&mut self, config: Configuration) -> bool {
        let configs = &mut self.configs;
        let group = self.groups.entry(config.group_key()).or_default();
        self.comparisons += group.len() as u64;
        let member = |index: &usize| configs.get(*index).and_then(Option::as_ref);
        if group
            .iter()
            .filter_map(member)
            .any(|c| c.dominates(&config))
        {
            return false;
        }
        // Removed members leave holes, so that the indices in `groups` stay valid.
        let live = &mut self.live;
        group.retain(|index| {
            let Some(slot) = configs.get_mut(*index) else {
                return false;
            };
            let is_kept = slot.as_ref().is_some_and(|c| !config.dominates(c));
            if !is_kept && slot.take().is_some() {
                *live -= 1;
            }
            is_kept
        });
        group.push(configs.len());
        configs.push(Some(config));
        *live += 1;
        true
    }

    pub(super) fn contains(&self, config: &Configuration) -> bool {
        let group = self.groups.get(&config.group_key());
        let member = |index: &usize| self.configs.get(*index).and_then(Option::as_ref);
        group.is_some_and(|group| {
            group
                .iter()
                .filter_map(member)
                .any(|c| c.observed == config.observed && c.used == config.used)
        })
    }

    pub(super) const fn len(&self) -> usize {
        self.live
    }

    /// The number of comparisons since the set was last emptied.
    pub(super) const fn comparisons(&self) -> u64 {
        self.comparisons
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let entry = size_of::<Option<Configuration>>()
            + size_of::<((u32, bool, u128), SmallVec<usize, 2>)>();
        (self.configs.len() * entry) as u64
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = Configuration> {
        // Replace a large map instead of clearing it, because clearing takes time proportional to
        // the capacity.
        if self.groups.capacity() > RETAINED_CAPACITY_MAX {
            self.groups = FxHashMap::default();
        }
        self.groups.clear();
        (self.live, self.comparisons) = (0, 0);
        self.configs.drain(..).flatten()
    }
}

/// If more nodes than this survive a garbage collection, the tree stops recording linearizations.
const NODES_MAX: usize = 1 << 21;
/// Garbage collection runs only if the tree has at least this many nodes.
const SWEEP_MIN: usize = 1 << 14;

/// The id of a node in a [`LinearizationTree`]. A node stands for the sequence of operations on the
/// path from the root to it. The root has id 0 and stands for the empty sequence.
pub(super) type LinearizationNode = u32;

/// The linearizations of all configurations, as a tree of parent pointers that shares prefixes.
#[derive(Debug)]
pub(super) struct LinearizationTree {
    /// Stores the parent and the operation index of each node. The first entry is the root.
    nodes: Vec<(LinearizationNode, u32)>,
    sweep_at: usize,
    overflowed: bool,
}

impl LinearizationTree {
    pub(super) fn new() -> Self {
        Self {
            nodes: vec![(0, 0)],
            sweep_at: SWEEP_MIN,
            overflowed: false,
        }
    }

    /// Returns a new node for the linearization `past` followed by the operation `op`.
    pub(super) fn append(&mut self, past: LinearizationNode, op: u32) -> LinearizationNode {
        if self.overflowed {
            return 0;
        }
        let index = self.nodes.len() as LinearizationNode;
        self.nodes.push((past, op));
        index
    }

    /// Collects garbage if the tree is large: keeps the paths to `leaves`, and renumbers them.
    pub(super) fn collect_garbage<'p>(
        &mut self,
        leaves: impl Iterator<Item = &'p mut LinearizationNode>,
    ) {
        if self.nodes.len() < self.sweep_at {
            return;
        }
        let leaves: Vec<&mut LinearizationNode> = leaves.collect();
        // Mark: parents precede their children, so one backward pass reaches all ancestors.
        let mut new_ids = vec![LinearizationNode::MAX; self.nodes.len()];
        let mut mark = |index: LinearizationNode| {
            if let Some(new_id) = new_ids.get_mut(index as usize) {
                *new_id = 0;
            }
        };
        mark(0);
        leaves.iter().for_each(|leaf| mark(**leaf));
        for index in (0..self.nodes.len()).rev() {
            if new_ids.get(index) == Some(&0)
                && let Some(&(parent, _)) = self.nodes.get(index)
                && let Some(new_id) = new_ids.get_mut(parent as usize)
            {
                *new_id = 0;
            }
        }
        // Compact: a parent already has its new id when its child is moved.
        let mut kept = Vec::new();
        for (index, &(parent, op)) in self.nodes.iter().enumerate() {
            let parent = new_ids.get(parent as usize).copied().unwrap_or(0);
            if let Some(new_id) = new_ids.get_mut(index).filter(|new_id| **new_id == 0) {
                *new_id = kept.len() as LinearizationNode;
                kept.push((parent, op));
            }
        }
        for leaf in leaves {
            *leaf = new_ids.get(*leaf as usize).copied().unwrap_or(0);
        }
        self.nodes = kept;
        // Doubling the threshold keeps the amortized cost per node constant.
        self.sweep_at = (2 * self.nodes.len()).max(SWEEP_MIN);
        // The tree is too large, so stop recording linearizations. The search continues, since it
        // can reach a decision without them.
        if self.nodes.len() > NODES_MAX {
            self.overflowed = true;
            self.nodes = vec![(0, 0)];
        }
    }

    /// Returns the operations on the path from the root to `past`; `None` if the tree overflowed.
    pub(super) fn linearization_at(&self, past: LinearizationNode) -> Option<Vec<usize>> {
        if self.overflowed {
            return None;
        }
        let mut order = Vec::new();
        let mut index = past;
        while index != 0 {
            let &(parent, op) = self.nodes.get(index as usize)?;
            order.push(op as usize);
            index = parent;
        }
        order.reverse();
        Some(order)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.nodes.len() * size_of::<(LinearizationNode, u32)>()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(observed: u128, used: IndeterminateUse) -> Configuration {
        Configuration {
            observed,
            used,
            ..Configuration::initial(0)
        }
    }

    fn class(id: u32, family: u32) -> StepClass {
        StepClass {
            id,
            observes: false,
            overwrites: id == family,
            family,
        }
    }

    fn used(classes: &[StepClass]) -> IndeterminateUse {
        let none = IndeterminateUse::default();
        classes
            .iter()
            .fold(none, |used, class| used.with_extra_use(*class))
    }

    #[test]
    fn observing_more_and_using_less_dominates() {
        let class = class(4, 4);
        let once = used(&[class]);
        let mut set = Antichain::default();
        assert!(set.insert(config(0b01, once.clone())));
        assert!(
            !set.insert(config(0b01, used(&[class, class]))),
            "used more"
        );
        assert!(!set.insert(config(0b00, once.clone())), "observed less");
        assert!(set.insert(config(0b10, once.clone())), "incomparable");
        assert_eq!(set.len(), 2);
        assert!(set.contains(&config(0b10, once.clone())));
        assert!(
            set.insert(config(0b11, IndeterminateUse::default())),
            "best of all"
        );
        assert!(!set.contains(&config(0b10, once)));
        assert_eq!(set.drain().count(), 1);
        assert_eq!((set.len(), set.drain().count()), (0, 0));
    }

    #[test]
    fn use_is_compared_class_by_class() {
        let (one, two) = (class(1, 1), class(2, 2));
        assert!(!used(&[one]).uses_no_more_than(&used(&[two])));
        assert!(!used(&[two]).uses_no_more_than(&used(&[one])));
        assert!(used(&[one]).uses_no_more_than(&used(&[one, two])));
        assert_eq!(used(&[two, two]).use_count(two), 2);
        assert_eq!(used(&[two, one, two]).total(), 3);
    }

    #[test]
    fn a_write_that_was_spared_makes_up_for_a_weaker_step() {
        let (write, one, two) = (class(3, 3), class(1, 3), class(2, 3));
        assert!(used(&[one]).uses_no_more_than(&used(&[write])));
        assert!(!used(&[write]).uses_no_more_than(&used(&[one])));
        assert!(!used(&[one]).uses_no_more_than(&used(&[two])));
        assert!(
            !used(&[one, two]).uses_no_more_than(&used(&[write])),
            "two for one"
        );
        assert!(used(&[one, two]).uses_no_more_than(&used(&[write, two])));
        assert!(used(&[one, two]).uses_no_more_than(&used(&[write, write])));
        assert!(!used(&[one, write]).uses_no_more_than(&used(&[write])));
    }

    #[test]
    fn what_is_still_needed_survives_sweeping() {
        let mut log = LinearizationTree::new();
        let trunk = log.append(0, 7);
        let mut branches: Vec<LinearizationNode> = (0..SWEEP_MIN as u32)
            .map(|op| log.append(trunk, op))
            .collect();
        let mut left = log.append(branches[40], 8);
        let mut right = branches.split_off(9)[0];
        let before = log.memory_bytes();
        log.collect_garbage([&mut left, &mut right].into_iter());
        assert!(log.memory_bytes() < before / 100);
        assert_eq!(log.linearization_at(left), Some(vec![7, 40, 8]));
        assert_eq!(log.linearization_at(right), Some(vec![7, 9]));
        let after = log.append(right, 3);
        assert_eq!(log.linearization_at(after), Some(vec![7, 9, 3]));
    }
}
