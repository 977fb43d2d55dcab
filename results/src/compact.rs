//! Sorts, collections and tasks that compile to little code.
//!
//! The standard library compiles its sort again for each type and closure, about 7 kB each time, and
//! collects a `BTreeMap` or `BTreeSet` by such a sort. Used everywhere, that is a third of the time that
//! an optimised build of the checkers takes. The sorts here share two copies. Inner loops, and lists of
//! plain numbers, keep the standard sorts.

use std::cmp::Ordering;
use std::pin::Pin;

/// Stable sorts that find the order of the places first, and then move the items.
pub trait CompactSort<T> {
    /// Sorts by a number, which is faster than by dynamic comparisons.
    fn sort_by_number(&mut self, number: impl Fn(&T) -> u64);

    /// Sorts like `sort_by`, with a dynamic call for each comparison.
    fn sort_compact_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Sorts like `sort_by_key`, with a dynamic call for each comparison.
    fn sort_compact_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.sort_compact_by(|a, b| key(a).cmp(&key(b)));
    }

    /// Sorts like `sort`, with a dynamic call for each comparison.
    fn sort_compact(&mut self)
    where
        T: Ord,
    {
        self.sort_compact_by(T::cmp);
    }
}

impl<T> CompactSort<T> for [T] {
    fn sort_by_number(&mut self, number: impl Fn(&T) -> u64) {
        let places = places_by_number(self.len(), &|place| number(&self[place]));
        permute(places, &mut |a, b| self.swap(a, b));
    }

    fn sort_compact_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let places = places_by(self.len(), &|a, b| compare(&self[a], &self[b]));
        permute(places, &mut |a, b| self.swap(a, b));
    }
}

/// The places of the items in their new order; none if all stay where they are.
#[inline(never)]
fn places_by_number(count: usize, number: &dyn Fn(usize) -> u64) -> Vec<usize> {
    if (0..count).is_sorted_by_key(number) {
        return Vec::new();
    }
    let mut numbered: Vec<_> = (0..count).map(|place| (number(place), place)).collect();
    numbered.sort_by_key(|(number, _)| *number);
    numbered.into_iter().map(|(_, place)| place).collect()
}

#[inline(never)]
fn places_by(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    if (1..count).all(|place| compare(place - 1, place).is_le()) {
        return Vec::new();
    }
    let mut places: Vec<usize> = (0..count).collect();
    places.sort_by(|a, b| compare(*a, *b));
    places
}

/// Moves the item at `sources[place]` to `place`, along the cycles of the permutation.
#[inline(never)]
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut place = start;
        loop {
            let source = std::mem::replace(&mut sources[place], place);
            if source == start {
                break;
            }
            swap(place, source);
            place = source;
        }
    }
}

/// Collects without a sort.
pub trait CompactCollect: Iterator + Sized {
    /// Like `collect`, but inserts one item after the other.
    fn collect_compact<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CompactCollect for I {}

/// Hides the type of a future. Tokio compiles its tasks four times for each type that is spawned.
pub fn boxed<'a, T>(
    future: impl Future<Output = T> + Send + 'a,
) -> Pin<Box<dyn Future<Output = T> + Send + 'a>> {
    Box::pin(future)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_results_are_those_of_the_standard_library(
            keys in prop::collection::vec(0..20_u64, 0..200)
        ) {
            // The place of each item shows whether equal keys keep their order.
            let items: Vec<(u64, usize)> = keys.into_iter().zip(0..).collect();
            let mut expected = items.clone();
            expected.sort_by_key(|item| item.0);
            let sorts: [fn(&mut [_]); 3] = [
                |items| items.sort_by_number(|item: &(u64, usize)| item.0),
                |items| items.sort_compact_by_key(|item| item.0),
                |items| items.sort_compact(),
            ];
            for sort in sorts {
                let mut sorted = items.clone();
                sort(&mut sorted);
                prop_assert_eq!(&sorted, &expected);
            }
            let map: BTreeMap<_, _> = items.iter().copied().collect_compact();
            prop_assert_eq!(map, BTreeMap::from_iter(items));
        }
    }
}
