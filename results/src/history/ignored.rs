//! Counts the fields of events that a reader ignores, to tell the user.

use std::collections::BTreeMap;
use std::fmt::Display;

/// The number of names that are counted separately, which limits the memory.
const NAMES_MAX: usize = 1_000;
const LISTED_MAX: usize = 20;

/// For each name, the number of events with that field and the position of the first.
#[derive(Debug, Default)]
pub(crate) struct IgnoredFields(BTreeMap<String, (u64, String)>);

impl IgnoredFields {
    pub(crate) fn add(&mut self, name: &str, position: impl Display) {
        counted(&mut self.0, name, || (0, position.to_string())).0 += 1;
    }

    pub(crate) fn notes(&self) -> impl Iterator<Item = String> {
        let listed = self
            .0
            .iter()
            .take(LISTED_MAX)
            .map(|(name, (count, first))| {
                let events = if *count == 1 { "event" } else { "events" };
                format!("left out: field {name} ({count} {events}, first at {first})")
            });
        let more = self.0.len().saturating_sub(LISTED_MAX);
        listed.chain((more > 0).then(|| format!("left out: {more} other fields")))
    }
}

/// The entry of a name, or of `other` if there are too many names.
pub(crate) fn counted<'m, T>(
    counts: &'m mut BTreeMap<String, T>,
    name: &str,
    first: impl FnOnce() -> T,
) -> &'m mut T {
    let known = counts.len() < NAMES_MAX || counts.contains_key(name);
    let name = if known { name } else { "other" };
    counts.entry(name.to_owned()).or_insert_with(first)
}
