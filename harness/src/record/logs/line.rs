//! A log line as the account of a violation shows it.

use std::cmp::Ordering;
use std::path::PathBuf;

use tribunal_results::Nanos;
use tribunal_results::report::account::{AccountEntry, EntryKind};

use super::clock::LogFile;
use super::pattern::extract_message;

/// Removes the node's own timestamp and process id.
fn without_timestamp(mut text: &str) -> &str {
    while let Some((word, rest)) = text.trim_start().split_once(' ')
        && (word == "UTC"
            || (word.contains(|c: char| c.is_ascii_digit())
                && !word.contains(|c: char| c.is_alphabetic() && !"TZ".contains(c))))
    {
        text = rest;
    }
    text.trim_start()
}

/// A line for the account, with its place in the logs.
pub(super) struct LogLine {
    pub(super) entry: AccountEntry,
    pub(super) place: (PathBuf, usize),
}

impl LogLine {
    pub(super) fn new(file: &LogFile, number: usize, time: Nanos, line: &str) -> Self {
        let message = extract_message(line);
        Self {
            entry: AccountEntry::new(
                time,
                EntryKind::Log,
                Some(&file.node),
                without_timestamp(&message),
            ),
            place: (file.path.clone(), number),
        }
    }

    /// Lines that arrive together have the same time, and keep the order of their file.
    pub(super) fn compare(&self, other: &Self) -> Ordering {
        (self.entry.time, &self.place).cmp(&(other.entry.time, &other.place))
    }
}
