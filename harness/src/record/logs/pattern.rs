//! Reduces log lines to patterns that runs can share, and counts the runs that have each.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use tribunal_results::run::RunDir;
use tribunal_results::text::is_machine_detail;

use super::clock::LogFile;
use super::cut::LogCut;
use crate::program::secrets::mask_secrets;

/// The fields of a JSON log that say what happened, in the order in which they are shown.
const JSON_FIELDS: [&str; 13] = [
    "level",
    "@level",
    "severity",
    "levelname",
    "s",
    "msg",
    "message",
    "@message",
    "event",
    "error",
    "err",
    "exception",
    "fields",
];
/// The most patterns that are kept of a run, or of all runs.
pub(super) const PATTERNS_MAX: usize = 10_000;
/// The most lines of one file that are reduced.
pub(super) const LINES_MAX: usize = 50_000;

/// The text of a line. For a JSON object, that is its level and its message, or else all its values.
pub(super) fn extract_message(line: &str) -> Cow<'_, str> {
    let parsed = line
        .starts_with('{')
        .then(|| serde_json::from_str::<Map<String, Json>>(line));
    let Some(Ok(fields)) = parsed else {
        return line.into();
    };
    let mut values = Vec::from_iter(JSON_FIELDS.iter().filter_map(|name| fields.get(*name)));
    if values.len() < 2 {
        values = fields.values().collect();
    }
    let texts = values.into_iter().map(|it| it.get("message").unwrap_or(it));
    let message =
        Vec::from_iter(texts.map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned)))
            .join(" ");
    // An escape may have hidden a secret when the line was masked.
    if line.contains('\\') {
        mask_secrets(&message).into()
    } else {
        message.into()
    }
}

/// The first words of a line that have no digits. The others are mostly times, ids and names of nodes.
pub(crate) fn reduce_line(line: &str, words_max: usize) -> Option<String> {
    if LogCut::parse(line.as_bytes()).is_some() {
        return None;
    }
    let message = extract_message(line);
    let words = message
        .split_whitespace()
        .filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    Some(Vec::from_iter(words.take(words_max)).join(" "))
        .filter(|it| it.contains(char::is_alphabetic))
}

/// An indented line, as of a stack trace, has no pattern of its own. Neither has a ulimit.
pub(super) fn pattern_of(line: &str) -> Option<String> {
    let pattern = reduce_line(line, 10)
        .filter(|_| !line.starts_with([' ', '\t']) && !is_machine_detail(line))?;
    Some(pattern.chars().take(160).collect())
}

/// The patterns of runs in which nothing went wrong.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct UsualPatterns {
    pub(super) runs: u64,
    /// The number of runs that have each pattern.
    pub(super) counts: BTreeMap<String, u64>,
}

impl UsualPatterns {
    fn file(dir: &RunDir) -> PathBuf {
        dir.path().join("usual-logs.json")
    }

    pub(crate) fn add_run(&mut self, dir: &RunDir, nodes: &[String]) {
        let mut patterns = BTreeSet::new();
        for file in LogFile::list(dir, nodes) {
            file.visit_lines(Some(0..LINES_MAX), |_, line| {
                patterns.extend(pattern_of(line).filter(|_| patterns.len() < PATTERNS_MAX))
            });
        }
        self.runs += 1;
        for pattern in patterns {
            if self.counts.len() < PATTERNS_MAX || self.counts.contains_key(&pattern) {
                *self.counts.entry(pattern).or_default() += 1;
            }
        }
    }

    /// Makes these the patterns with which a run's logs are compared. Returns whether there are any.
    pub(crate) fn store(&self, dir: &RunDir) -> std::io::Result<bool> {
        if !self.counts.is_empty() {
            crate::program::paths::write_atomically(&Self::file(dir), serde_json::to_vec(self)?)?;
        }
        Ok(!self.counts.is_empty())
    }

    pub(super) fn load(dir: &RunDir) -> Self {
        serde_json::from_slice(&std::fs::read(Self::file(dir)).unwrap_or_default())
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_and_text_have_the_same_pattern() {
        for line in [
            "2026-01-01T00:00:00Z warn lost leader n2",
            r#"{"ts":1.5,"msg":"lost leader","level":"warn","peer":"abc"}"#,
            r#"{"level":"warn","fields":{"message":"lost leader 7"}}"#,
            r#"{"a":"warn","b":"lost leader","c":7}"#,
        ] {
            assert_eq!(pattern_of(line).unwrap(), "warn lost leader");
        }
        assert_eq!(["\tat Main.run", "1 2 -"].map(pattern_of), [None, None]);
    }
}
