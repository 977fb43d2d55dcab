//! The state of one node: its objects, the updates that produced them, and its version vector.
//!
//! Obsolete (superseded) updates are dropped, so that a node that was disconnected receives only
//! the updates that still affect the state, not the whole history.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tribunal_results::history::message::HybridTimestamp;
use tribunal_results::{NodeId, Scalar};

use crate::reference::clock::VectorClock;

/// Identifies an update: its origin, and its sequence number there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Dot {
    pub(super) origin: NodeId,
    pub(super) number: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "kebab-case")]
pub(super) enum ObjectChange {
    /// A register was written. The latest timestamp wins, and if they are equal, the larger origin.
    Write {
        key: Scalar,
        value: Scalar,
        at: HybridTimestamp,
    },
    /// A counter was changed. `plus` and `minus` are the origin's running totals.
    Increment { key: Scalar, plus: u64, minus: u64 },
    /// An element was added to a set. The update's identifier (its [`Dot`]) serves as the unique
    /// tag of this addition.
    Add { key: Scalar, value: Scalar },
    /// An element was removed from a set. `tags` are the additions that the origin had observed.
    Remove {
        key: Scalar,
        value: Scalar,
        tags: Vec<Dot>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Update {
    #[serde(flatten)]
    pub(super) dot: Dot,
    #[serde(flatten)]
    pub(super) change: ObjectChange,
}

#[derive(Debug)]
struct LwwRegister {
    at: (HybridTimestamp, NodeId),
    value: Scalar,
    dot: Dot,
}

#[derive(Debug)]
struct CounterShare {
    number: u64,
    plus: u64,
    minus: u64,
}

/// An element of an observed-remove set. It is present while at least one of its additions has not
/// been removed.
#[derive(Debug, Default)]
struct OrSetElement {
    added: BTreeSet<Dot>,
    removed: BTreeSet<Dot>,
}

/// The objects of one node: join-semilattices (Shapiro et al., "Conflict-free replicated data
/// types", SSS 2011), whose state does not depend on the order of updates.
#[derive(Debug, Default)]
pub(super) struct CrdtObjects {
    registers: BTreeMap<Scalar, LwwRegister>,
    counters: BTreeMap<Scalar, BTreeMap<NodeId, CounterShare>>,
    sets: BTreeMap<Scalar, BTreeMap<Scalar, OrSetElement>>,
}

impl CrdtObjects {
    pub(super) fn register_value(&self, key: &Scalar) -> Option<&Scalar> {
        self.registers.get(key).map(|register| &register.value)
    }

    pub(super) fn counter_value(&self, key: &Scalar) -> i64 {
        let shares = self.counters.get(key).into_iter();
        let shares = shares.flat_map(BTreeMap::values);
        let sum: i128 = shares
            .map(|share| i128::from(share.plus) - i128::from(share.minus))
            .sum();
        let bounded = sum.clamp(i64::MIN.into(), i64::MAX.into());
        i64::try_from(bounded).unwrap_or_default()
    }

    /// The totals that `node` has added to and subtracted from a counter, as `(plus, minus)`.
    pub(super) fn counter_totals(&self, key: &Scalar, node: &NodeId) -> (u64, u64) {
        let share = self.counters.get(key).and_then(|shares| shares.get(node));
        share.map_or((0, 0), |share| (share.plus, share.minus))
    }

    pub(super) fn set_members(&self, key: &Scalar) -> Vec<Scalar> {
        let elements = self.sets.get(key).into_iter().flatten();
        let present = elements.filter(|(_, element)| !element.added.is_empty());
        present.map(|(value, _)| value.clone()).collect()
    }

    /// The tags of an element's additions that have not been removed. Empty if it is not in the set.
    pub(super) fn live_tags(&self, key: &Scalar, value: &Scalar) -> Vec<Dot> {
        let element = self.sets.get(key).and_then(|set| set.get(value));
        element.map_or_else(Vec::new, |element| element.added.iter().cloned().collect())
    }

    /// Applies an update, and returns the earlier updates that it makes obsolete. Returns `None` if
    /// the update itself is obsolete, so that no node needs it any more.
    pub(super) fn apply_update(&mut self, update: &Update) -> Option<Vec<Dot>> {
        let dot = &update.dot;
        match &update.change {
            ObjectChange::Write { key, value, at } => self.write_register(dot, key, value, *at),
            ObjectChange::Increment { key, plus, minus } => {
                self.update_counter(dot, key, *plus, *minus)
            }
            ObjectChange::Add { key, value } => self.add_element(dot, key, value),
            ObjectChange::Remove { key, value, tags } => self.remove_element(key, value, tags),
        }
    }

    fn write_register(
        &mut self,
        dot: &Dot,
        key: &Scalar,
        value: &Scalar,
        at: HybridTimestamp,
    ) -> Option<Vec<Dot>> {
        let register = LwwRegister {
            at: (at, dot.origin.clone()),
            value: value.clone(),
            dot: dot.clone(),
        };
        // Every replica keeps the maximum of (timestamp, origin), whatever the order of arrival.
        match self.registers.get(key) {
            Some(current) if current.at >= register.at => None,
            _ => {
                let old = self.registers.insert(key.clone(), register);
                Some(old.map(|old| old.dot).into_iter().collect())
            }
        }
    }

    fn update_counter(
        &mut self,
        dot: &Dot,
        key: &Scalar,
        plus: u64,
        minus: u64,
    ) -> Option<Vec<Dot>> {
        let shares = self.counters.entry(key.clone()).or_default();
        let share = CounterShare {
            number: dot.number,
            plus,
            minus,
        };
        // The totals are cumulative, so an origin's latest update supersedes its earlier ones.
        match shares.get(&dot.origin) {
            Some(current) if current.number >= dot.number => None,
            _ => {
                let old = shares.insert(dot.origin.clone(), share);
                let older = |old: CounterShare| Dot {
                    number: old.number,
                    origin: dot.origin.clone(),
                };
                Some(old.map(older).into_iter().collect())
            }
        }
    }

    fn element_entry(&mut self, key: &Scalar, value: &Scalar) -> &mut OrSetElement {
        let set = self.sets.entry(key.clone()).or_default();
        set.entry(value.clone()).or_default()
    }

    fn add_element(&mut self, dot: &Dot, key: &Scalar, value: &Scalar) -> Option<Vec<Dot>> {
        let element = self.element_entry(key, value);
        // A tag that was already removed stays removed, so the order of arrival is irrelevant.
        match element.removed.contains(dot) || !element.added.insert(dot.clone()) {
            true => None,
            false => Some(Vec::new()),
        }
    }

    /// Removes the additions with these tags, and keeps the tags as tombstones, since an addition
    /// may arrive after its removal. Returns the newly removed tags, or `None` if there are none.
    fn remove_element(&mut self, key: &Scalar, value: &Scalar, tags: &[Dot]) -> Option<Vec<Dot>> {
        let element = self.element_entry(key, value);
        let new_tags = tags.iter().filter(|tag| !element.removed.contains(*tag));
        let new_tags: Vec<Dot> = new_tags.cloned().collect();
        for tag in &new_tags {
            element.added.remove(tag);
            element.removed.insert(tag.clone());
        }
        match new_tags.is_empty() {
            // Another node already removed the same tags, so this update adds nothing.
            true => None,
            false => Some(new_tags),
        }
    }
}

/// The maximum number of updates in one gossip message.
const UPDATES_PER_DELTA: usize = 500;
/// The approximate maximum size of one gossip message, in bytes.
const BYTES_PER_DELTA: usize = 256 << 10;

/// The updates that a peer lacks, ordered by origin and sequence number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delta {
    /// The receiver must already have applied all updates up to this vector.
    pub(super) since: VectorClock,
    /// The receiver's version vector after it applies the delta. The delta contains every
    /// non-obsolete update between `since` and this vector.
    pub(super) until: VectorClock,
    pub(super) updates: Vec<Update>,
}

#[derive(Debug, Default)]
pub(super) struct EventualStore {
    pub(super) objects: CrdtObjects,
    /// The version vector: for each origin node, the sequence number up to which all its updates
    /// are applied. Gossip sends it as the digest.
    pub(super) seen: VectorClock,
    /// The updates that are not obsolete, by origin and sequence number.
    live: BTreeMap<NodeId, BTreeMap<u64, ObjectChange>>,
    pub(super) count: usize,
}

impl EventualStore {
    pub(super) fn apply_update(&mut self, update: &Update) {
        // Even an obsolete update advances the version vector, so that it is not requested again.
        self.seen.raise(&update.dot.origin, update.dot.number);
        let Some(obsolete) = self.objects.apply_update(update) else {
            return;
        };
        for dot in obsolete {
            self.drop_obsolete_update(&dot);
        }
        let changes = self.live.entry(update.dot.origin.clone()).or_default();
        let previous = changes.insert(update.dot.number, update.change.clone());
        self.count += usize::from(previous.is_none());
    }

    fn drop_obsolete_update(&mut self, dot: &Dot) {
        let changes = self.live.get_mut(&dot.origin);
        let removed = changes.and_then(|changes| changes.remove(&dot.number));
        self.count -= usize::from(removed.is_some());
    }

    /// The updates that a node with the digest `seen` lacks, as many as fit into one message.
    /// `None` if it is up to date.
    pub(super) fn delta_since(&self, seen: &VectorClock) -> Option<Delta> {
        let mut delta = Delta {
            since: seen.clone(),
            ..Delta::default()
        };
        let mut bytes_left = BYTES_PER_DELTA;
        for (origin, last) in self.seen.entries() {
            let first = seen.get(origin).saturating_add(1);
            if first > last {
                continue;
            }
            let live = self.live.get(origin).into_iter();
            for (number, change) in live.flat_map(|live| live.range(first..=last)) {
                let size = serde_json::to_string(change).map_or(0, |text| text.len());
                if bytes_left < size || delta.updates.len() >= UPDATES_PER_DELTA {
                    // The message is full. `until` covers only the updates included so far, so the
                    // next gossip round sends the rest.
                    return Some(delta);
                }
                bytes_left -= size;
                delta.until.raise(origin, *number);
                let (origin, number) = (origin.clone(), *number);
                delta.updates.push(Update {
                    dot: Dot { origin, number },
                    change: change.clone(),
                });
            }
            delta.until.raise(origin, last);
        }
        (delta.until != VectorClock::new()).then_some(delta)
    }

    /// All updates that are not obsolete.
    pub(super) fn live_updates(&self) -> impl Iterator<Item = Update> {
        self.live.iter().flat_map(|(origin, live)| {
            live.iter().map(|(number, change)| Update {
                dot: Dot {
                    origin: origin.clone(),
                    number: *number,
                },
                change: change.clone(),
            })
        })
    }
}
