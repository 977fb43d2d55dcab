//! Counts the event fields that a reader ignores, so that the user can be warned.

use std::collections::BTreeMap;
use std::fmt::Display;

/// The maximum number of distinct field names that get their own counter, which bounds memory use.
const NAMES_MAX: usize = 1_000;
const LISTED_MAX: usize = 20;

/// Counts the fields of events that were ignored while reading a file. For each field name, it
/// stores the number of events with that field, and the position of the first such event.
#[derive(Debug, Default)]
pub(crate) struct IgnoredFields(BTreeMap<String, (u64, String)>);

impl IgnoredFields {
    pub(crate) fn count_field(&mut self, name: &str, position: impl Display) {
        entry_or_overflow(&mut self.0, name, || (0, position.to_string())).0 += 1;
    }

    pub(crate) fn warning_notes(&self) -> impl Iterator<Item = String> {
        let listed = self
            .0
            .iter()
            .take(LISTED_MAX)
            .map(|(name, (count, first_position))| {
                let events = if *count == 1 { "event" } else { "events" };
                format!("ignored field {name} ({count} {events}, first at {first_position})")
            });
        let more = self.0.len().saturating_sub(LISTED_MAX);
        listed.chain((more > 0).then(|| format!("ignored {more} other fields")))
    }
}

/// Returns the entry of `counts` for `name`, and inserts `default()` if it is missing. Once the map
/// has [`NAMES_MAX`] entries, all new names share the entry `other`.
pub(crate) fn entry_or_overflow<'m, T>(
    counts: &'m mut BTreeMap<String, T>,
    name: &str,
    default: impl FnOnce() -> T,
) -> &'m mut T {
    let has_room = counts.len() < NAMES_MAX || counts.contains_key(name);
    let name = if has_room { name } else { "other" };
    counts.entry(name.to_owned()).or_insert_with(default)
}
