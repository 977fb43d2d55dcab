//! What assertions inside the system say, in the format of the SDKs of Antithesis.
//!
//! Nodes write it to files, which a run collects into `assertions.jsonl` in the directory of each node,
//! with the time of each line. `FORMAT.md` describes these files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::Nanos;

/// The environment variable that names the file to which an SDK writes.
pub const OUTPUT_VARIABLE: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";
/// The field of a collected line that says what was left out, if that cannot hide a violation.
pub const OMISSION: &str = "omission";
/// How every collected line begins.
const BEGINNING: &str = r#"{"time":"#;

/// One line that a process wrote.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssertionLine {
    /// When it was seen, in nanoseconds since the run's origin.
    pub time: Nanos,
    /// The how-manieth start of the node wrote it, from 1.
    pub start: u32,
    /// An assertion that was evaluated, or exists.
    #[serde(rename = "antithesis_assert", skip_serializing_if = "Option::is_none")]
    pub assertion: Option<Assertion>,
    /// What was lost or unparsable, if that could hide a violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Everything else, such as `antithesis_setup`.
    #[serde(flatten)]
    pub others: BTreeMap<String, Json>,
}

/// An assertion in the source of the system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assertion {
    /// What identifies it.
    pub id: String,
    /// What it says.
    pub message: String,
    /// `always`, `sometimes` or `reachability`.
    pub assert_type: String,
    /// Whether it must be evaluated at least once.
    pub must_hit: bool,
    /// Whether it was evaluated; otherwise the line only says that it exists.
    pub hit: bool,
    /// Whether it was true.
    pub condition: bool,
    /// Where it is.
    pub location: SourceLocation,
    /// What the system says about it.
    pub details: Json,
}

/// A place in the source of the system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the SDKs name these fields")]
pub struct SourceLocation {
    pub file: String,
    pub function: String,
    pub begin_line: i64,
}

impl AssertionLine {
    /// Reads a collected line; `None` if it is something else, such as a line of a log.
    pub fn of(line: &str) -> Option<Self> {
        // Structured logs may begin with a time, too.
        let time = line.strip_prefix(BEGINNING)?;
        let rest = time.trim_start_matches(|c: char| c.is_ascii_digit());
        rest.strip_prefix(r#","start":"#)?;
        serde_json::from_str(line).ok()
    }

    /// What the collector left out, if this line reports that.
    pub fn omission(&self) -> Option<&str> {
        self.others.get(OMISSION)?.as_str()
    }
}

impl Assertion {
    /// Whether this evaluation is a mistake of the system.
    pub fn is_violated(&self) -> bool {
        self.hit
            && match self.assert_type.as_str() {
                "always" => !self.condition,
                "reachability" => !self.must_hit,
                _ => false,
            }
    }

    /// Whether this evaluation is what the assertion asks for.
    fn is_met(&self) -> bool {
        self.hit && !self.is_violated() && (self.condition || self.assert_type != "sometimes")
    }
}

/// What became of all assertions of a system, over many runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssertionTally {
    by_id: BTreeMap<String, AssertionRecord>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct AssertionRecord {
    message: String,
    must_hit: bool,
    is_met: bool,
    is_violated: bool,
}

impl AssertionTally {
    /// Adds what one line says.
    pub fn add(&mut self, line: &AssertionLine) {
        let Some(assertion) = &line.assertion else {
            return;
        };
        let record = self.by_id.entry(assertion.id.clone()).or_default();
        record.message.clone_from(&assertion.message);
        record.must_hit |= assertion.must_hit;
        record.is_met |= assertion.is_met();
        record.is_violated |= assertion.is_violated();
    }

    /// How many assertions there are.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// How many were never violated, and met if they must be.
    pub fn held(&self) -> usize {
        let all = self.by_id.values();
        all.filter(|it| !it.is_violated && (it.is_met || !it.must_hit))
            .count()
    }

    /// What those say that were violated.
    pub fn violated(&self) -> Vec<&str> {
        let all = self.by_id.values().filter(|it| it.is_violated);
        all.map(|it| it.message.as_str()).collect()
    }

    /// What those say that should have been met in some run, and were not: `sometimes` never true, lines
    /// never reached, `always` never evaluated.
    pub fn never_met(&self) -> Vec<&str> {
        let all = self.by_id.values();
        let missing = all.filter(|it| it.must_hit && !it.is_met && !it.is_violated);
        missing.map(|it| it.message.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(kind: &str, must_hit: bool, hit: bool, condition: bool) -> AssertionLine {
        let text = format!(
            r#"{{"time":5,"start":1,"antithesis_assert":{{"id":"{kind}{must_hit}","message":"m","assert_type":"{kind}","must_hit":{must_hit},"hit":{hit},"condition":{condition},"display_type":"x","location":{{"class":""}}}}}}"#
        );
        AssertionLine::of(&text).unwrap()
    }

    #[test]
    fn each_kind_of_assertion_holds_as_its_sdk_says() {
        // Kind, whether it must be hit; and after being listed, false or true: violated, held.
        for (kind, must_hit, expected) in [
            (
                "always",
                true,
                [(false, false), (true, false), (false, true)],
            ),
            (
                "always",
                false,
                [(false, true), (true, false), (false, true)],
            ),
            (
                "sometimes",
                true,
                [(false, false), (false, false), (false, true)],
            ),
            (
                "reachability",
                true,
                [(false, false), (false, true), (false, true)],
            ),
            (
                "reachability",
                false,
                [(false, true), (true, false), (true, false)],
            ),
        ] {
            let found = [(false, false), (true, false), (true, true)].map(|(hit, condition)| {
                let line = line(kind, must_hit, hit, condition);
                let mut tally = AssertionTally::default();
                tally.add(&line);
                (line.assertion.unwrap().is_violated(), tally.held() == 1)
            });
            assert_eq!(found, expected, "{kind} {must_hit}");
        }
    }

    #[test]
    fn runs_count_together() {
        let mut tally = AssertionTally::default();
        tally.add(&line("sometimes", true, true, false));
        assert_eq!(tally.never_met(), ["m"]);
        tally.add(&line("sometimes", true, true, true));
        tally.add(&line("sometimes", true, true, false));
        assert_eq!(
            (tally.never_met().len(), tally.held(), tally.len()),
            (0, 1, 1)
        );
    }
}
