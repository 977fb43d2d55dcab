//! Assertions inside the system under test, in the format of the Antithesis SDKs.
//!
//! Nodes write assertions to files. A run collects them, with a timestamp on each line, into
//! `assertions.jsonl` in each node's directory. `FORMAT.md` describes these files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::Nanos;

/// The environment variable with the path of the file to which an SDK writes.
pub const OUTPUT_VARIABLE: &str = "ANTITHESIS_SDK_LOCAL_OUTPUT";
/// The JSON field in which the collector of assertions reports that it dropped output. It is used
/// only for output that cannot have contained a violated assertion.
pub const OMISSION: &str = "omission";
/// The text with which every line of `assertions.jsonl` begins.
const LINE_PREFIX: &str = r#"{"time":"#;

/// One line of SDK output that a node's process wrote, with the time at which it was collected.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssertionLine {
    /// When the collector read the line, in nanoseconds since the run's origin.
    pub time: Nanos,
    /// The incarnation of the node that wrote the line: 1 for the first start, 2 after a restart.
    pub start: u32,
    /// The assertion that this line evaluates or declares.
    #[serde(rename = "antithesis_assert", skip_serializing_if = "Option::is_none")]
    pub assertion: Option<Assertion>,
    /// Describes lost or unparsable output that could hide a violation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// All other fields, such as `antithesis_setup`.
    #[serde(flatten)]
    pub others: BTreeMap<String, Json>,
}

/// An assertion in the source of the system.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assertion {
    /// The unique identifier of the assertion.
    pub id: String,
    /// The description that the developer gave it.
    pub message: String,
    /// `always`, `sometimes` or `reachability`.
    pub assert_type: String,
    /// Whether the system must reach this assertion at least once.
    pub must_hit: bool,
    /// Whether the system evaluated the assertion. If not, the line only declares that the
    /// assertion exists.
    pub hit: bool,
    /// The value of the asserted condition.
    pub condition: bool,
    /// The location of the assertion in the source code.
    pub location: SourceLocation,
    /// Additional data that the system attached.
    pub details: Json,
}

/// A location in the source code of the system under test.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(
    missing_docs,
    reason = "fields need no docs: they are those of the Antithesis SDK format"
)]
pub struct SourceLocation {
    pub file: String,
    pub function: String,
    pub begin_line: i64,
}

impl AssertionLine {
    /// Parses a collected line. Returns `None` for any other line, such as log output.
    pub fn of(line: &str) -> Option<Self> {
        // A structured log line may also begin with a `time` field, so require that the `start`
        // field follows.
        let time = line.strip_prefix(LINE_PREFIX)?;
        let rest = time.trim_start_matches(|c: char| c.is_ascii_digit());
        rest.strip_prefix(r#","start":"#)?;
        serde_json::from_str(line).ok()
    }

    /// The description of the dropped output, if this line reports any.
    pub fn omission(&self) -> Option<&str> {
        self.others.get(OMISSION)?.as_str()
    }
}

impl Assertion {
    /// Whether this evaluation violates the assertion.
    pub fn is_violated(&self) -> bool {
        self.hit
            && match self.assert_type.as_str() {
                "always" => !self.condition,
                // The SDKs encode "this code is unreachable" as a reachability assertion with
                // `must_hit` unset, so reaching it is a violation.
                "reachability" => !self.must_hit,
                _ => false,
            }
    }

    /// Whether this evaluation satisfies the assertion.
    fn is_satisfied(&self) -> bool {
        self.hit && !self.is_violated() && (self.condition || self.assert_type != "sometimes")
    }
}

/// The results of all assertions of a system, accumulated over many runs.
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
    /// Records the assertion in `line`, if it has one.
    pub fn add(&mut self, line: &AssertionLine) {
        let Some(assertion) = &line.assertion else {
            return;
        };
        let record = self.by_id.entry(assertion.id.clone()).or_default();
        record.message.clone_from(&assertion.message);
        record.must_hit |= assertion.must_hit;
        // Results accumulate over all evaluations. An assertion stays met once any evaluation has
        // satisfied it, and stays violated once any evaluation has violated it.
        record.is_met |= assertion.is_satisfied();
        record.is_violated |= assertion.is_violated();
    }

    /// The number of distinct assertions.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether no assertion was recorded.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The number of assertions that held: never violated, and satisfied at least once if required.
    pub fn held(&self) -> usize {
        let records = self.by_id.values();
        records
            .filter(|record| !record.is_violated && (record.is_met || !record.must_hit))
            .count()
    }

    /// The messages of the violated assertions.
    pub fn violated(&self) -> Vec<&str> {
        let records = self.by_id.values().filter(|record| record.is_violated);
        records.map(|record| record.message.as_str()).collect()
    }

    /// The messages of required assertions that no run satisfied: a `sometimes` that was never
    /// true, a line that was never reached, or an `always` that was never evaluated.
    pub fn never_met(&self) -> Vec<&str> {
        let records = self.by_id.values();
        let missing =
            records.filter(|record| record.must_hit && !record.is_met && !record.is_violated);
        missing.map(|record| record.message.as_str()).collect()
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
        // Each row: kind, `must_hit`, and (violated, held) when declared, false and true.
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
            let actual = [(false, false), (true, false), (true, true)].map(|(hit, condition)| {
                let line = line(kind, must_hit, hit, condition);
                let mut tally = AssertionTally::default();
                tally.add(&line);
                (line.assertion.unwrap().is_violated(), tally.held() == 1)
            });
            assert_eq!(actual, expected, "{kind} {must_hit}");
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
