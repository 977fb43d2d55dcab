//! Counts the input that an import skips, so that the user can be warned.

use std::collections::BTreeMap;

use super::event::{FLAGS, ImportedEvent};
use crate::history::ignored::{IgnoredFields, entry_or_overflow};

const UNKNOWN_LISTED_MAX: usize = 5;

/// Counts of the skipped parts of a file.
#[derive(Debug, Default)]
pub(super) struct SkippedInput {
    unknown: BTreeMap<String, u64>,
    fields: IgnoredFields,
    /// The number of events of the nemesis and of other processes that are not clients.
    pub(super) non_clients: u64,
}

impl SkippedInput {
    pub(super) fn count_unknown_ops(&mut self, f: &str, count: u64) {
        *entry_or_overflow(&mut self.unknown, f, || 0) += count;
    }

    pub(super) fn count_ignored_fields(&mut self, event: &ImportedEvent) {
        for name in event
            .others
            .iter()
            .filter(|name| !FLAGS.contains(&name.as_str()))
        {
            self.fields.count_field(name, event.at);
        }
    }

    /// Whether operations of clients were ignored.
    pub(super) fn has_unknown_ops(&self) -> bool {
        !self.unknown.is_empty()
    }

    pub(super) fn warning_notes(&self) -> Vec<String> {
        let mut notes: Vec<String> = self.unknown_ops_note().into_iter().collect();
        notes.extend(self.fields.warning_notes());
        if self.non_clients > 0 {
            notes.push(format!(
                "skipped events of the nemesis and other non-clients: {}",
                self.non_clients
            ));
        }
        notes
    }

    fn unknown_ops_note(&self) -> Option<String> {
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
                "skipped unknown operations: {count} ({}{more}); the verdict is unreliable if \
                 they changed values that other operations read",
                listed.join(", ")
            )
        })
    }
}
