//! Configurations of a search, sets of them without dominated ones, and the orders that led there.

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::transitions::StepClass;

/// How often indeterminate operations of one class were used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StepClassUse {
    key: (u32, u32),
    count: u32,
}

/// Sorts classes by family, and the strongest class of each family first.
const fn key(class: StepClass) -> (u32, u32) {
    match class.id == class.family {
        true => (class.family, STRONGEST),
        false => (class.family, class.id + 1),
    }
}

/// Replaces the id of the strongest class of a family.
const STRONGEST: u32 = 0;

/// How many indeterminate operations a configuration used, by class: without zeros, sorted by [`key`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct IndeterminateUse {
    classes: SmallVec<[StepClassUse; 4]>,
    total: u32,
}

impl Clone for IndeterminateUse {
    /// Copies all classes at once, which is faster than the derived function.
    fn clone(&self) -> Self {
        Self {
            classes: SmallVec::from_slice(&self.classes),
            total: self.total,
        }
    }
}

impl IndeterminateUse {
    fn place(&self, class: StepClass) -> Result<usize, usize> {
        self.classes
            .binary_search_by_key(&key(class), |used| used.key)
    }

    pub(super) fn of(&self, class: StepClass) -> u32 {
        let used = self.place(class).ok().and_then(|at| self.classes.get(at));
        used.map_or(0, |used| used.count)
    }

    pub(super) fn with(mut self, class: StepClass) -> Self {
        self.total += 1;
        match self.place(class) {
            Ok(at) => self
                .classes
                .iter_mut()
                .skip(at)
                .take(1)
                .for_each(|used| used.count += 1),
            Err(at) => {
                let (key, count) = (key(class), 1);
                self.classes.insert(at, StepClassUse { key, count });
            }
        }
        self
    }

    pub(super) const fn total(&self) -> usize {
        self.total as usize
    }

    /// Whether at least as much is left as with `other`: no class was used more often, unless an
    /// operation of the family's strongest class, which `other` used, is left in return.
    fn uses_no_more_than(&self, other: &Self) -> bool {
        if self.total > other.total {
            return false;
        }
        let mut others = other.classes.iter().peekable();
        // Operations of this family's strongest class that `other` used and that are left here.
        // Each makes up for one of a weaker class.
        let (mut family, mut spared) = (None, 0);
        self.classes.iter().all(|used| {
            let (own, class) = used.key;
            if family != Some(own) {
                (family, spared) = (Some(own), 0);
            }
            let mut theirs = 0;
            while let Some(other) = others.next_if(|other| other.key <= used.key) {
                if other.key == used.key {
                    theirs = other.count;
                } else if other.key == (own, STRONGEST) {
                    spared = other.count;
                }
            }
            if class == STRONGEST {
                spared = theirs;
            }
            let more = match class {
                STRONGEST => used.count,
                _ => used.count.saturating_sub(theirs),
            };
            let enough = more <= spared;
            spared = spared.saturating_sub(more);
            enough
        })
    }

    /// Takes the smaller count of each class.
    fn meet(mut self, other: &Self) -> Self {
        for used in &mut self.classes {
            let theirs = other.classes.iter().find(|it| it.key == used.key);
            used.count = used.count.min(theirs.map_or(0, |it| it.count));
        }
        self.classes.retain(|used| used.count > 0);
        self.total = self.classes.iter().map(|used| used.count).sum();
        self
    }
}

/// A possible situation between two events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Configuration {
    /// The state's number in the [`TransitionCache`](super::pending::TransitionCache).
    pub(super) state: u32,
    /// Whether a mutator must come next, for which an indeterminate operation was just applied.
    pub(super) awaits_mutator: bool,
    /// Bits of the open mutators that took effect.
    pub(super) mutated: u128,
    /// Bits of the open observers that took effect.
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

    pub(super) fn has(&self, bit: u128) -> bool {
        (self.mutated | self.observed) & bit != 0
    }

    pub(super) fn without(mut self, bit: u128) -> Self {
        self.end(bit);
        self
    }

    pub(super) const fn end(&mut self, bit: u128) {
        self.mutated &= !bit;
        self.observed &= !bit;
    }

    /// Only configurations of the same group can be compared.
    pub(super) const fn group(&self) -> (u32, bool, u128) {
        (self.state, self.awaits_mutator, self.mutated)
    }

    /// Returns a configuration that dominates both, of one group. It may be unreachable.
    pub(super) fn meet(mut self, other: Self) -> Self {
        self.observed |= other.observed;
        self.used = self.used.meet(&other.used);
        self
    }

    /// Whether every continuation of `other` is possible here, too. Both must be of one group.
    pub(super) fn dominates(&self, other: &Self) -> bool {
        self.observed & other.observed == other.observed && self.used.uses_no_more_than(&other.used)
    }
}

/// Up to this capacity, an emptied set keeps its map.
const ROOM_KEPT: usize = 64;

/// Configurations of which none dominates another, in the order of insertion.
#[derive(Debug, Default)]
pub(super) struct Antichain {
    configs: Vec<Option<Configuration>>,
    groups: FxHashMap<(u32, bool, u128), SmallVec<[usize; 2]>>,
    live: usize,
    compared: u64,
}

impl Antichain {
    /// Adds a configuration and removes those that it dominates. Returns false if it is dominated.
    pub(super) fn insert(&mut self, config: Configuration) -> bool {
        let configs = &mut self.configs;
        let group = self.groups.entry(config.group()).or_default();
        self.compared += group.len() as u64;
        let member = |at: &usize| configs.get(*at).and_then(Option::as_ref);
        if group
            .iter()
            .filter_map(member)
            .any(|c| c.dominates(&config))
        {
            return false;
        }
        let live = &mut self.live;
        group.retain(|at| {
            let Some(slot) = configs.get_mut(*at) else {
                return false;
            };
            let stays = slot.as_ref().is_some_and(|c| !config.dominates(c));
            if !stays && slot.take().is_some() {
                *live -= 1;
            }
            stays
        });
        group.push(configs.len());
        configs.push(Some(config));
        *live += 1;
        true
    }

    pub(super) fn has(&self, config: &Configuration) -> bool {
        let group = self.groups.get(&config.group());
        let member = |at: &usize| self.configs.get(*at).and_then(Option::as_ref);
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

    /// Comparisons since the set was last emptied.
    pub(super) const fn compared(&self) -> u64 {
        self.compared
    }

    pub(super) fn bytes(&self) -> u64 {
        let entry = size_of::<Option<Configuration>>()
            + size_of::<((u32, bool, u128), SmallVec<[usize; 2]>)>();
        (self.configs.len() * entry) as u64
    }

    pub(super) fn drain(&mut self) -> impl Iterator<Item = Configuration> {
        // Clearing a map takes time proportional to its capacity.
        if self.groups.capacity() > ROOM_KEPT {
            self.groups = FxHashMap::default();
        }
        self.groups.clear();
        (self.live, self.compared) = (0, 0);
        self.configs.drain(..).flatten()
    }
}

/// With more nodes than this, orders are no longer recorded.
const NODES_MAX: usize = 1 << 21;
/// Below this number of nodes, unused ones are not removed.
const SWEEP_MIN: usize = 1 << 14;

/// A node of a [`LinearizationTree`]: the order from the root to here; 0 is the empty order.
pub(super) type LinearizationNode = u32;

/// The linearizations of all configurations, as a tree in which every node knows its parent.
#[derive(Debug)]
pub(super) struct LinearizationTree {
    /// Parent and operation of each node. The first is the root.
    nodes: Vec<(LinearizationNode, u32)>,
    sweep_at: usize,
    full: bool,
}

impl LinearizationTree {
    pub(super) fn new() -> Self {
        Self {
            nodes: vec![(0, 0)],
            sweep_at: SWEEP_MIN,
            full: false,
        }
    }

    pub(super) fn append(&mut self, past: LinearizationNode, op: u32) -> LinearizationNode {
        if self.full {
            return 0;
        }
        let at = self.nodes.len() as LinearizationNode;
        self.nodes.push((past, op));
        at
    }

    /// Removes the nodes that no order in `pasts` needs, if there are many. Parents precede their
    /// children, so one pass from the end marks what is needed, and one from the front moves it.
    pub(super) fn sweep<'p>(&mut self, pasts: impl Iterator<Item = &'p mut LinearizationNode>) {
        if self.nodes.len() < self.sweep_at {
            return;
        }
        let pasts: Vec<&mut LinearizationNode> = pasts.collect();
        let mut places = vec![LinearizationNode::MAX; self.nodes.len()];
        let mut keep = |at: LinearizationNode| {
            if let Some(place) = places.get_mut(at as usize) {
                *place = 0;
            }
        };
        keep(0);
        pasts.iter().for_each(|past| keep(**past));
        for at in (0..self.nodes.len()).rev() {
            if places.get(at) == Some(&0)
                && let Some(&(parent, _)) = self.nodes.get(at)
                && let Some(place) = places.get_mut(parent as usize)
            {
                *place = 0;
            }
        }
        let mut kept = Vec::new();
        for (at, &(parent, op)) in self.nodes.iter().enumerate() {
            let parent = places.get(parent as usize).copied().unwrap_or(0);
            if let Some(place) = places.get_mut(at).filter(|place| **place == 0) {
                *place = kept.len() as LinearizationNode;
                kept.push((parent, op));
            }
        }
        for past in pasts {
            *past = places.get(*past as usize).copied().unwrap_or(0);
        }
        self.nodes = kept;
        self.sweep_at = (2 * self.nodes.len()).max(SWEEP_MIN);
        if self.nodes.len() > NODES_MAX {
            self.full = true;
            self.nodes = vec![(0, 0)];
        }
    }

    /// The operations of an order, first to last. `None` if there were too many to record.
    pub(super) fn order(&self, past: LinearizationNode) -> Option<Vec<usize>> {
        if self.full {
            return None;
        }
        let mut order = Vec::new();
        let mut at = past;
        while at != 0 {
            let &(parent, op) = self.nodes.get(at as usize)?;
            order.push(op as usize);
            at = parent;
        }
        order.reverse();
        Some(order)
    }

    pub(super) fn bytes(&self) -> u64 {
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
        classes.iter().fold(none, |used, class| used.with(*class))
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
        assert!(set.has(&config(0b10, once.clone())));
        assert!(
            set.insert(config(0b11, IndeterminateUse::default())),
            "best of all"
        );
        assert!(!set.has(&config(0b10, once)));
        assert_eq!(set.drain().count(), 1);
        assert_eq!((set.len(), set.drain().count()), (0, 0));
    }

    #[test]
    fn use_is_compared_class_by_class() {
        let (one, two) = (class(1, 1), class(2, 2));
        assert!(!used(&[one]).uses_no_more_than(&used(&[two])));
        assert!(!used(&[two]).uses_no_more_than(&used(&[one])));
        assert!(used(&[one]).uses_no_more_than(&used(&[one, two])));
        assert_eq!(used(&[two, two]).of(two), 2);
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
        let before = log.bytes();
        log.sweep([&mut left, &mut right].into_iter());
        assert!(log.bytes() < before / 100);
        assert_eq!(log.order(left), Some(vec![7, 40, 8]));
        assert_eq!(log.order(right), Some(vec![7, 9]));
        let after = log.append(right, 3);
        assert_eq!(log.order(after), Some(vec![7, 9, 3]));
    }
}
