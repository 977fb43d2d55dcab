//! The entries of one node, with expiry and least-recently-used (LRU) eviction.

use std::collections::BTreeMap;

use tribunal_results::Scalar;

use super::Bug;
use crate::node::Nanos;

/// The size of an entry in bytes, without its key and value.
const OVERHEAD: usize = 16;

#[derive(Debug)]
struct CacheEntry {
    value: Scalar,
    expires: Nanos,
    /// The value of the cache's use counter (a logical clock for LRU order) when this entry was
    /// last accessed.
    last_used: u64,
    /// The value of the use counter when this entry was inserted.
    inserted_at: u64,
}

/// Evidence of whether an eviction followed LRU order: when the evicted entry was last used, and
/// when the least recently used remaining entry was. Both are values of the cache's use counter. A
/// correct eviction has `last_used < oldest_kept`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Eviction {
    pub(super) last_used: u64,
    pub(super) oldest_kept: u64,
}

#[derive(Debug, Default)]
pub(super) struct CacheEntries {
    pub(super) capacity: usize,
    bug: Option<Bug>,
    entries: BTreeMap<Scalar, CacheEntry>,
    /// The keys in eviction order.
    order: BTreeMap<u64, Scalar>,
    /// The running total of entry sizes, in bytes. A planted bug makes it drift from the actual size.
    accounted_bytes: usize,
    use_counter: u64,
    pub(super) last_eviction: Option<Eviction>,
}

pub(super) fn entry_size(key: &Scalar, value: &Scalar) -> usize {
    let bytes = |scalar: &Scalar| match scalar {
        Scalar::Int(_) => 8,
        Scalar::Text(text) => text.len(),
    };
    OVERHEAD + bytes(key) + bytes(value)
}

impl CacheEntries {
    pub(super) fn new(capacity: usize, bug: Option<Bug>) -> Self {
        Self {
            capacity,
            bug,
            ..Self::default()
        }
    }

    /// Returns the value of a key unless it is missing or expired, and marks it as recently used.
    pub(super) fn get(&mut self, key: &Scalar, now: Nanos) -> Option<Scalar> {
        let expired = self.entries.get(key)?.expires <= now;
        if expired && self.bug != Some(Bug::TtlIgnored) {
            self.remove(key);
            return None;
        }
        self.use_counter += 1;
        let use_counter = self.use_counter;
        let is_fifo = self.bug == Some(Bug::FifoEviction);
        let entry = self.entries.get_mut(key)?;
        let previous_use = std::mem::replace(&mut entry.last_used, use_counter);
        if !is_fifo {
            self.order.remove(&previous_use);
            self.order.insert(use_counter, key.clone());
        }
        Some(entry.value.clone())
    }

    /// Stores a value that expires at the time `expires`, and evicts other entries if there is no
    /// room. A value larger than the whole capacity is not stored.
    pub(super) fn put(&mut self, key: &Scalar, value: Scalar, expires: Nanos) {
        let added_bytes = entry_size(key, &value);
        let leaks = self.bug == Some(Bug::SizeLeak) && self.entries.contains_key(key);
        // Remove the old value first: even if the new one does not fit, the old one is stale.
        self.remove(key);
        if added_bytes > self.capacity {
            return;
        }
        self.use_counter += 1;
        let entry = CacheEntry {
            value,
            expires,
            last_used: self.use_counter,
            inserted_at: self.use_counter,
        };
        self.entries.insert(key.clone(), entry);
        self.order.insert(self.use_counter, key.clone());
        // Planted bug: an overwrite subtracts the old size but does not add the new one.
        self.accounted_bytes += if leaks { 0 } else { added_bytes };
        self.evict_to_capacity();
    }

    fn evict_to_capacity(&mut self) {
        while self.accounted_bytes > self.capacity {
            let Some(key) = self.order.first_key_value().map(|first| first.1.clone()) else {
                return;
            };
            let last_used = self.entries.get(&key).map_or(0, |entry| entry.last_used);
            self.remove(&key);
            let oldest_use = self.entries.values().map(|entry| entry.last_used).min();
            self.last_eviction = oldest_use.map(|oldest_kept| Eviction {
                last_used,
                oldest_kept,
            });
        }
    }

    pub(super) fn remove(&mut self, key: &Scalar) {
        if let Some(entry) = self.entries.remove(key) {
            let position = match self.bug {
                Some(Bug::FifoEviction) => entry.inserted_at,
                _ => entry.last_used,
            };
            self.order.remove(&position);
            self.accounted_bytes = self
                .accounted_bytes
                .saturating_sub(entry_size(key, &entry.value));
        }
    }

    /// The actual size of all entries in bytes.
    pub(super) fn actual_bytes(&self) -> usize {
        let entries = self.entries.iter();
        entries
            .map(|(key, entry)| entry_size(key, &entry.value))
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: usize = 3 * (OVERHEAD + 9);

    fn filled_cache(bug: Option<Bug>) -> CacheEntries {
        let mut entries = CacheEntries::new(CAPACITY, bug);
        for key in ["a", "b", "c"] {
            entries.put(&key.into(), 1.into(), 100);
        }
        entries
    }

    fn keys(entries: &CacheEntries) -> Vec<String> {
        entries.entries.keys().map(ToString::to_string).collect()
    }

    #[test]
    fn entries_expire_except_with_the_planted_bug() {
        for (bug, later) in [(None, None), (Some(Bug::TtlIgnored), Some(1.into()))] {
            let mut entries = filled_cache(bug);
            assert_eq!(entries.get(&"a".into(), 99), Some(1.into()));
            assert_eq!(entries.get(&"a".into(), 100), later);
        }
    }

    #[test]
    fn eviction_is_lru_except_with_the_planted_bug() {
        for (bug, kept) in [
            (None, ["a", "c", "d"]),
            (Some(Bug::FifoEviction), ["b", "c", "d"]),
        ] {
            let mut entries = filled_cache(bug);
            entries.get(&"a".into(), 0);
            entries.put(&"d".into(), 1.into(), 100);
            assert_eq!(keys(&entries), kept);
            let last = entries.last_eviction.unwrap();
            assert_eq!(last.last_used < last.oldest_kept, bug.is_none());
        }
    }

    #[test]
    fn capacity_is_exceeded_only_with_the_planted_bug() {
        for (bug, fits) in [(None, true), (Some(Bug::SizeLeak), false)] {
            let mut entries = filled_cache(bug);
            for round in 0..20 {
                let key = ["a", "b", "c", "d", "e"][round % 5];
                entries.put(&key.into(), "x".repeat(round).into(), 100);
                entries.put(&key.into(), "y".repeat(round % 7).into(), 100);
            }
            assert_eq!(
                entries.actual_bytes() <= CAPACITY,
                fits,
                "{bug:?}: {}",
                entries.actual_bytes()
            );
            assert!(bug.is_some() || entries.actual_bytes() == entries.accounted_bytes);
        }
    }

    #[test]
    fn an_oversized_value_is_dropped_along_with_the_old_one() {
        let mut entries = filled_cache(None);
        entries.put(&"a".into(), "x".repeat(CAPACITY).into(), 100);
        assert_eq!(keys(&entries), ["b", "c"]);
    }
}
