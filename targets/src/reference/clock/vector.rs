//! Vector clocks: Fidge, "Timestamps in message-passing systems that preserve the partial
//! ordering" (1988); Mattern, "Virtual time and global states of distributed systems" (1989).
//!
//! The clock has one counter per node: the number of that node's events that are known. An event
//! happened before another if and only if its clock is smaller. When the counters track the updates
//! that a replica has applied, the clock is called a version vector.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tribunal_results::NodeId;

/// A counter for each node; 0 for nodes that are not listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VectorClock(BTreeMap<NodeId, u64>);

impl VectorClock {
    /// Creates a clock with all counters at zero.
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// The number of known events of `node`.
    pub fn get(&self, node: &NodeId) -> u64 {
        self.0.get(node).copied().unwrap_or(0)
    }

    /// The non-zero counters, ordered by node.
    pub fn entries(&self) -> impl Iterator<Item = (&NodeId, u64)> {
        self.0.iter().map(|(node, count)| (node, *count))
    }

    /// Increments the counter of `node` for a new event, and returns the new count.
    pub fn tick(&mut self, node: &NodeId) -> u64 {
        let next = self.get(node).saturating_add(1);
        self.raise(node, next);
        next
    }

    /// Raises the counter of `node` to at least `count`.
    pub fn raise(&mut self, node: &NodeId, count: u64) {
        if count > self.get(node) {
            self.0.insert(node.clone(), count);
        }
    }

    /// Merges another clock: the least upper bound of both.
    pub fn merge(&mut self, other: &Self) {
        for (node, count) in other.entries() {
            self.raise(node, count);
        }
    }

    /// Whether every counter is at least as large as in `other`.
    pub fn covers(&self, other: &Self) -> bool {
        other.entries().all(|(node, count)| self.get(node) >= count)
    }

    /// Removes all nodes except those that `keep` selects.
    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| keep(node));
    }
}

impl PartialOrd for VectorClock {
    /// The happened-before order. `None` means that the clocks are concurrent.
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        match (other.covers(self), self.covers(other)) {
            (true, true) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Less),
            (false, true) => Some(Ordering::Greater),
            (false, false) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        name.into()
    }

    #[test]
    fn clocks_order_causal_events_but_not_concurrent_ones() {
        let (a, b) = (node("a"), node("b"));
        let mut at_a = VectorClock::new();
        let mut at_b = VectorClock::new();
        assert_eq!(at_a.partial_cmp(&at_b), Some(Ordering::Equal));
        assert_eq!(at_a.tick(&a), 1);
        assert_eq!(at_b.tick(&b), 1);
        assert_eq!(at_a.partial_cmp(&at_b), None);
        // A message from a to b.
        let sent = at_a.clone();
        at_b.merge(&sent);
        assert_eq!(at_b.tick(&b), 2);
        assert!(sent < at_b);
        assert_eq!(at_a.tick(&a), 2);
        assert_eq!(at_a.partial_cmp(&at_b), None);
    }

    #[test]
    fn merging_is_commutative_associative_and_idempotent() {
        let clock_of = |counts: [u64; 3]| {
            let mut clock = VectorClock::new();
            for (name, count) in ["a", "b", "c"].into_iter().zip(counts) {
                clock.raise(&node(name), count);
            }
            clock
        };
        let join = |x: &VectorClock, y: &VectorClock| {
            let mut both = x.clone();
            both.merge(y);
            both
        };
        let (x, y, z) = (
            clock_of([1, 0, 5]),
            clock_of([2, 3, 0]),
            clock_of([0, 4, 4]),
        );
        assert_eq!(join(&x, &y), join(&y, &x));
        assert_eq!(join(&join(&x, &y), &z), join(&x, &join(&y, &z)));
        assert_eq!(join(&x, &x), x);
        assert_eq!(join(&x, &y), clock_of([2, 3, 5]));
    }

    #[test]
    fn a_zero_counter_equals_a_missing_entry() {
        let mut zero = VectorClock::new();
        zero.raise(&node("a"), 0);
        assert_eq!(zero, VectorClock::new());
        assert_eq!(zero.get(&node("b")), 0);
    }

    #[test]
    fn a_clock_serializes_as_an_object_of_counts() {
        let mut clock = VectorClock::new();
        clock.tick(&node("n1"));
        let text = serde_json::to_string(&clock).unwrap();
        assert_eq!(text, r#"{"n1":1}"#);
        assert_eq!(serde_json::from_str::<VectorClock>(&text).unwrap(), clock);
    }
}
