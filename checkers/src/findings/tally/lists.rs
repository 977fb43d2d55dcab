//! Builds lists of limited length for the statistics (*figures*) of a verdict. A truncated list
//! ends with the number of omitted entries.

use serde_json::{Map, Value as Json, json};
use tribunal_results::{Nanos, Scalar};

/// The maximum number of entries that a list in a verdict's figures shows.
const LISTED_MAX: usize = 32;

/// Returns a JSON array of the first [`LISTED_MAX`] entries. If `total` is larger, the array ends
/// with the number of omitted entries.
pub(crate) fn truncated_json_list(entries: impl IntoIterator<Item = Json>, total: usize) -> Json {
    let mut listed: Vec<Json> = entries.into_iter().take(LISTED_MAX).collect();
    if total > listed.len() {
        listed.push(json!(format!("and {} more", total - listed.len())));
    }
    Json::Array(listed)
}

/// Elements of several objects, listed in order with consecutive integers merged into ranges.
#[derive(Default)]
pub(crate) struct ElementListing<'a> {
    /// The elements, grouped by object. A new group starts whenever the key changes, so one key may
    /// have several groups.
    objects: Vec<ListedElements<'a>>,
    len: usize,
}

struct ListedElements<'a> {
    key: &'a Scalar,
    integers: Vec<i64>,
    texts: Vec<&'a str>,
}

impl<'a> ListedElements<'a> {
    fn add(&mut self, element: &'a Scalar) {
        match element {
            Scalar::Int(n) => self.integers.push(*n),
            Scalar::Text(text) => self.texts.push(element.document().unwrap_or(text)),
        }
    }

    /// Sorts the elements and merges consecutive integers into ranges such as `1..3`. Yields the
    /// text of each entry, and the number of elements that it covers.
    fn sorted_entries(&mut self) -> impl Iterator<Item = (String, usize)> + '_ {
        self.integers.sort_unstable();
        self.texts.sort_unstable();
        let follows = |one: &i64, next: &i64| one.checked_add(1) == Some(*next);
        let runs = self.integers.chunk_by(follows).map(|run| match run {
            [first, .., last] => (format!("{first}..{last}"), run.len()),
            _ => (run.iter().map(i64::to_string).collect(), run.len()),
        });
        runs.chain(self.texts.iter().map(|text| ((*text).to_owned(), 1)))
    }
}

impl<'a> ElementListing<'a> {
    pub(crate) fn add(&mut self, key: &'a Scalar, element: &'a Scalar) {
        self.len += 1;
        if self.objects.last().is_none_or(|object| object.key != key) {
            self.objects.push(ListedElements {
                key,
                integers: Vec::new(),
                texts: Vec::new(),
            });
        }
        if let Some(object) = self.objects.last_mut() {
            object.add(element);
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Renders the elements as a JSON array of strings, each a single element or a range, such as
    /// `["1..3", "7"]`. If there are several objects, each string starts with its object's key.
    pub(crate) fn into_json(mut self) -> Json {
        // Merge the entries of each key.
        self.objects
            .sort_by(|first, other| first.key.cmp(other.key));
        self.objects.dedup_by(|next, kept| {
            let is_same = next.key == kept.key;
            if is_same {
                kept.integers.append(&mut next.integers);
                kept.texts.append(&mut next.texts);
            }
            is_same
        });
        let has_several_objects = self.objects.len() > 1;
        let mut entries = Vec::new();
        let mut listed = 0;
        for object in &mut self.objects {
            let key = object.key;
            let left = LISTED_MAX.saturating_sub(entries.len());
            if left == 0 {
                break;
            }
            for (name, count) in object.sorted_entries().take(left) {
                entries.push(json!(match has_several_objects {
                    true => format!("{key}: {name}"),
                    false => name,
                }));
                listed += count;
            }
        }
        if self.len > listed {
            entries.push(json!(format!("and {} more", self.len - listed)));
        }
        Json::Array(entries)
    }
}

/// Returns the quantiles of `durations` that Jepsen reports (0, 0.5, 0.95, 0.99, 1) as JSON, in
/// milliseconds.
pub(crate) fn quantiles_json(mut durations: Vec<Nanos>) -> Json {
    durations.sort_unstable();
    let quantile = |percent: usize| {
        let last = durations.len().checked_sub(1)?;
        let at = (durations.len() * percent / 100).min(last);
        durations.get(at).map(|nanos| nanos / 1_000_000)
    };
    let named = [
        ("0", 0),
        ("0.5", 50),
        ("0.95", 95),
        ("0.99", 99),
        ("1", 100),
    ];
    let figures = named
        .into_iter()
        .filter_map(|(name, percent)| Some((name.to_owned(), json!(quantile(percent)?))));
    Json::Object(figures.collect::<Map<_, _>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbouring_integers_are_one_entry_and_texts_stand_alone() {
        let key = Scalar::from("s");
        let elements: Vec<Scalar> = vec![3.into(), 1.into(), "a".into(), 2.into(), 7.into()];
        let mut listing = ElementListing::default();
        for element in &elements {
            listing.add(&key, element);
        }
        assert_eq!(listing.into_json(), json!(["1..3", "7", "a"]));
    }

    #[test]
    fn elements_of_several_objects_are_prefixed_with_their_key() {
        let (s, t, one, two) = ("s".into(), "t".into(), 1.into(), 2.into());
        let mut listing = ElementListing::default();
        listing.add(&t, &two);
        listing.add(&s, &one);
        assert_eq!(listing.into_json(), json!(["s: 1", "t: 2"]));
    }

    #[test]
    fn a_long_list_says_how_many_more_there_are() {
        let key = Scalar::from("s");
        let spaced: Vec<Scalar> = (0..100).map(|n| Scalar::Int(2 * n)).collect();
        let mut listing = ElementListing::default();
        for element in &spaced {
            listing.add(&key, element);
        }
        let entries = listing.into_json();
        assert_eq!(entries[LISTED_MAX], json!("and 68 more"));
        assert_eq!(truncated_json_list([json!(1)], 3), json!([1, "and 2 more"]));
    }

    #[test]
    fn quantiles_are_those_of_jepsen_in_milliseconds() {
        let durations = (1..=100).rev().map(|ms| ms * 1_000_000).collect();
        let expected = json!({"0": 1, "0.5": 51, "0.95": 96, "0.99": 100, "1": 100});
        assert_eq!(quantiles_json(durations), expected);
        assert_eq!(quantiles_json(Vec::new()), json!({}));
    }
}
