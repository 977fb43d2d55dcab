//! Interns keys and values as small numbers, in order of first appearance.
//!
//! Most histories use counters as names, so a small integer directly indexes a table. That avoids
//! hashing, and keeps values that are close in time close in memory. Other scalars are hashed.

use std::sync::Arc;

use rustc_hash::FxHashMap;
use tribunal_results::Scalar;

/// Non-negative integers below this limit are always looked up in the table instead of being
/// hashed, even if few scalars are expected.
const TABLE_SLOTS_MIN: usize = 256;
/// The number of table slots per expected scalar.
const SLOTS_PER_SCALAR: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct ScalarInterner {
    /// A lookup table for scalars that are small integers, indexed by the integer. Each slot holds
    /// the scalar's interned number plus one, or 0 if the scalar has not been interned.
    table: Vec<u32>,
    table_limit: usize,
    integers: FxHashMap<i64, u32>,
    texts: FxHashMap<Arc<str>, u32>,
    next: u32,
}

impl ScalarInterner {
    /// Sizes the table for about this many scalars.
    pub(crate) fn with_expected_len(scalar_count: usize) -> Self {
        Self {
            table_limit: scalar_count
                .saturating_mul(SLOTS_PER_SCALAR)
                .max(TABLE_SLOTS_MIN),
            ..Self::default()
        }
    }

    pub(crate) fn get(&self, scalar: &Scalar) -> Option<u32> {
        match scalar {
            Scalar::Int(n) => match self.table_slot(*n) {
                Some(slot) => self.table.get(slot)?.checked_sub(1),
                None => self.integers.get(n).copied(),
            },
            Scalar::Text(text) => self.texts.get(text).copied(),
        }
    }

    /// Returns the number assigned to a scalar. A scalar that was not seen before gets the next
    /// unused number.
    pub(crate) fn intern(&mut self, scalar: &Scalar) -> u32 {
        let next = self.next;
        let number = match scalar {
            Scalar::Int(n) => match self.table_slot(*n) {
                Some(slot) => self.intern_in_table(slot),
                None => *self.integers.entry(*n).or_insert(next),
            },
            Scalar::Text(text) => match self.texts.get(text) {
                Some(number) => *number,
                None => *self.texts.entry(text.clone()).or_insert(next),
            },
        };
        self.next += u32::from(number == next);
        number
    }

    fn table_slot(&self, integer: i64) -> Option<usize> {
        let slot = usize::try_from(integer).ok()?;
        (slot < self.table_limit).then_some(slot)
    }

    fn intern_in_table(&mut self, slot: usize) -> u32 {
        if slot >= self.table.len() {
            let new_len = (slot + 1).next_power_of_two().min(self.table_limit);
            self.table.resize(new_len, 0);
        }
        match self.table.get_mut(slot) {
            Some(entry) => {
                if *entry == 0 {
                    *entry = self.next + 1;
                }
                *entry - 1
            }
            None => self.next,
        }
    }
}

/// A map whose keys are pairs of a client and a number that the client received, such as a fencing
/// token or a ticket.
#[derive(Debug, Default)]
pub(crate) struct TokenMap<T> {
    /// A lookup table for small tokens, indexed by the token. Each slot holds one plus the index of
    /// the first item with that token, or 0 if there is no such item.
    table: Vec<u32>,
    items: Vec<((u64, u64), T)>,
    /// The indices of the items that are not in `table`, because their token is large or its slot
    /// is taken.
    overflow: FxHashMap<(u64, u64), u32>,
}

impl<T: Default> TokenMap<T> {
    pub(crate) fn get(&self, key: (u64, u64)) -> Option<&T> {
        self.items
            .get(self.find_item_index(key)?)
            .map(|(_, item)| item)
    }

    pub(crate) fn get_mut(&mut self, key: (u64, u64)) -> Option<&mut T> {
        let at = self.find_item_index(key)?;
        self.items.get_mut(at).map(|(_, item)| item)
    }

    /// Returns the item, and whether it was created by this call.
    pub(crate) fn get_or_insert_default(&mut self, key: (u64, u64)) -> (&mut T, bool) {
        let existing = self.find_item_index(key);
        let at = existing.unwrap_or(self.items.len());
        if existing.is_none() {
            self.items.push((key, T::default()));
            self.add_to_index(key, at as u32);
        }
        (&mut self.items[at].1, existing.is_none())
    }

    fn find_item_index(&self, key: (u64, u64)) -> Option<usize> {
        let slot = usize::try_from(key.1).ok();
        let tabled = slot.and_then(|slot| self.table.get(slot)?.checked_sub(1));
        let has_key = |at: u32| {
            self.items
                .get(at as usize)
                .is_some_and(|(stored, _)| *stored == key)
        };
        let at = match tabled.filter(|at| has_key(*at)) {
            Some(at) => at,
            // Usually every item is in the table, so a miss needs no hashing.
            None if self.overflow.is_empty() => return None,
            None => *self.overflow.get(&key)?,
        };
        Some(at as usize)
    }

    fn add_to_index(&mut self, key: (u64, u64), item_index: u32) {
        let limit = self
            .items
            .len()
            .saturating_mul(SLOTS_PER_SCALAR)
            .max(TABLE_SLOTS_MIN);
        let slot = usize::try_from(key.1).ok().filter(|slot| *slot < limit);
        if let Some(slot) = slot
            && slot >= self.table.len()
        {
            self.table.resize((slot + 1).next_power_of_two(), 0);
        }
        match slot.and_then(|slot| self.table.get_mut(slot)) {
            Some(entry) if *entry == 0 => *entry = item_index + 1,
            _ => {
                self.overflow.insert(key, item_index);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_are_numbered_in_the_order_of_their_first_mention() {
        let scalars: Vec<Scalar> = vec![
            7.into(),
            "a".into(),
            i64::MAX.into(),
            0.into(),
            (-1).into(),
            "7".into(),
            5_000.into(),
            255.into(),
            256.into(),
        ];
        let mut numbers = ScalarInterner::with_expected_len(2);
        assert!(scalars.iter().all(|scalar| numbers.get(scalar).is_none()));
        for _ in 0..2 {
            for (number, scalar) in (0..).zip(&scalars) {
                assert_eq!(numbers.intern(scalar), number, "{scalar}");
            }
        }
        for (number, scalar) in (0..).zip(&scalars) {
            assert_eq!(numbers.get(scalar), Some(number));
        }
        assert_eq!(numbers.next, 9);
        assert_eq!(numbers.get(&254.into()), None);
        assert_eq!(numbers.get(&"b".into()), None);
    }

    #[test]
    fn items_are_found_by_client_and_token_wherever_they_are_kept() {
        let keys = [
            (1, 0),
            (2, 0),
            (1, 5),
            (1, u64::MAX),
            (3, 255),
            (3, 100_000),
            (3, 5),
        ];
        let mut items: TokenMap<usize> = TokenMap::default();
        for (at, key) in keys.into_iter().enumerate() {
            assert_eq!(items.get(key), None);
            let (item, is_new) = items.get_or_insert_default(key);
            assert!(is_new);
            *item = at;
        }
        for (at, key) in keys.into_iter().enumerate() {
            assert_eq!(items.get(key), Some(&at));
            assert_eq!(items.get_mut(key).copied(), Some(at));
            assert_eq!(items.get_or_insert_default(key), (&mut at.clone(), false));
        }
        assert_eq!(items.get((2, 5)), None);
    }
}
