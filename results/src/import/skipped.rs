//! Counts what an import ignores, to tell the user.

use std::collections::BTreeMap;

use super::entry::{FLAGS, ImportedEvent};
use crate::history::ignored::{IgnoredFields, counted};

const UNKNOWN_LISTED_MAX: usize = 5;

/// What of the file is ignored, counted for the notes.
#[derive(Debug, Default)]
pub(super) struct SkippedInput {
    unknown: BTreeMap<String, u64>,
    fields: IgnoredFields,
    /// Events of the nemesis and of other processes that are no clients.
    pub(super) non_clients: u64,
}

impl SkippedInput {
    pub(super) fn unknown(&mut self, f: &str, count: u64) {
        *counted(&mut self.unknown, f, || 0) += count;
    }

    pub(super) fn fields(&mut self, entry: &ImportedEvent) {
        for name in entry
            .others
            .iter()
            .filter(|name| !FLAGS.contains(&name.as_str()))
        {
            self.fields.add(name, entry.at);
        }
    }

    /// Whether operations of clients were ignored.
    pub(super) fn is_partial(&self) -> bool {
        !self.unknown.is_empty()
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes: Vec<String> = self.unknown_note().into_iter().collect();
        notes.extend(self.fields.notes());
        if self.non_clients > 0 {
            notes.push(format!(
                "left out events of the nemesis and other non-clients: {}",
                self.non_clients
            ));
        }
        notes
    }

    fn unknown_note(&self) -> Option<String> {
        let count: u64 = self.unknown.values().sum();
        let listed = self.unknown.iter().take(UNKNOWN_LISTED_MAX);
        let name = |f: &str| {
            if f.is_empty() {
                "no :f".to_owned()
            } else {
                f.to_owned()
            }
        };
        let listed: Vec<String> = listed
            .map(|(f, count)| format!("{count} × {}", name(f)))
            .collect();
        let more = self.unknown.len().saturating_sub(listed.len());
        let more = if more > 0 {
            format!(" and {more} other kinds")
        } else {
            String::new()
        };
        (count > 0).then(|| {
            format!(
                "left out as operations that are not known: {count} ({}{more}); if they change \
                 what others read, the verdict does not hold",
                listed.join(", ")
            )
        })
    }
}
