//! `known-issues.yaml`: tracked violations that do not fail a command.
//!
//! ```yaml
//! issues:
//!   - signature: linearizable/stale-read/register/my-store
//!     ticket: STORE-417
//!     owner: ann
//!     expires: 2026-12-31
//!     max_rate: 5%          # optional: above this rate, it fails the command again
//! ```

use std::path::{Path as FilePath, PathBuf};

use jiff::civil::Date;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;
use tribunal_results::verdict::gates::MetricUnit;
use tribunal_results::{Signature, options};

use super::document::{expect_mapping, read_yaml_file};
use super::error::{SuiteError, SuiteProblem, SuiteProblems};
use super::locate::ValuePath;
use super::profiles::Profiles;

/// The default name of the file.
pub const FILE: &str = "known-issues.yaml";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KnownIssuesFile {
    /// Null if the last issue was deleted.
    issues: Option<Vec<Json>>,
}

/// A violation that is known and tracked.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownIssue {
    /// Identifies the violation. With `ANOMALY[PATTERN]`, only anomalies whose message contains the
    /// pattern are meant.
    #[serde(deserialize_with = "parse_signature")]
    pub signature: Signature,
    /// The ticket that tracks the fix, such as `STORE-417`.
    #[serde(deserialize_with = "parse_non_empty")]
    pub ticket: String,
    /// The person who is responsible for it.
    #[serde(deserialize_with = "parse_non_empty")]
    pub owner: String,
    /// The last day (in UTC) on which the issue is tolerated. After that day, it fails commands
    /// again.
    #[serde(deserialize_with = "parse_date")]
    pub expires: Date,
    /// The maximum fraction of runs, from 0 to 1, that may show the issue. If more runs show it,
    /// the issue is no longer excused, and the command exits with a failure.
    #[serde(default, deserialize_with = "parse_share")]
    pub max_rate: Option<f64>,
}

/// Finds `known-issues.yaml` next to the nearest `.tribunal.yaml`.
pub fn nearest(directory: &FilePath) -> Option<PathBuf> {
    let profiles = Profiles::nearest(directory)?;
    let file = profiles.with_file_name(FILE);
    file.is_file().then_some(file)
}

/// Reads known issues. An error names the line.
pub fn read(file: &FilePath) -> Result<Vec<KnownIssue>, SuiteError> {
    let advice = "specify an existing UTF-8 text file";
    read_yaml_file(file, "known issues", advice, parse_issues)
}

fn parse_issues(
    root: &Json,
    problems: &mut SuiteProblems,
) -> Result<Vec<KnownIssue>, SuiteProblem> {
    let example = "write `issues: [{signature: …, ticket: …, owner: …, expires: 2026-12-31}]`";
    expect_mapping("the file", root).map_err(|problem| problem.help(example))?;
    let file: KnownIssuesFile =
        options::decode(root).map_err(|e| SuiteProblem::from(e).help(example))?;
    let mut issues: Vec<KnownIssue> = Vec::new();
    for (index, value) in file.issues.iter().flatten().enumerate() {
        let place = ValuePath::default().key("issues").item(index);
        let read = expect_mapping("an issue", value)
            .and_then(|_| options::decode::<KnownIssue>(value).map_err(SuiteProblem::from));
        match read {
            Ok(issue)
                if issues
                    .iter()
                    .any(|other| other.signature == issue.signature) =>
            {
                let title = format!("`{}` is listed twice", issue.signature);
                problems.push(SuiteProblem::new(title).at(place.key("signature")));
            }
            Ok(issue) => issues.push(issue),
            Err(problem) => problems.push(problem.nested_under(&place)),
        }
    }
    Ok(issues)
}

fn parse_non_empty<'de, D: Deserializer<'de>>(d: D) -> Result<String, D::Error> {
    let text = match Json::deserialize(d)? {
        Json::Number(number) => number.to_string(),
        other => String::deserialize(other).map_err(D::Error::custom)?,
    };
    match text.trim().is_empty() {
        true => Err(D::Error::custom("must not be empty")),
        false => Ok(text),
    }
}

fn parse_signature<'de, D: Deserializer<'de>>(d: D) -> Result<Signature, D::Error> {
    parse_non_empty(d)?.parse().map_err(|error| {
        let source = "copy it from the last lines of a run, or from `tribunal triage`";
        D::Error::custom(format!("{error}; {source}"))
    })
}

fn parse_date<'de, D: Deserializer<'de>>(d: D) -> Result<Date, D::Error> {
    let text = parse_non_empty(d)?;
    let wrong = |_| D::Error::custom(format!("must be a date such as 2026-12-31, not {text:?}"));
    text.parse().map_err(wrong)
}

fn parse_share<'de, D: Deserializer<'de>>(d: D) -> Result<Option<f64>, D::Error> {
    let share = MetricUnit::Share.read(&Json::deserialize(d)?);
    share.map(Some).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_may_be_a_number_and_the_list_may_be_empty() {
        let issue = "[{ signature: set/lost-element/set/command, ticket: 417, owner: ann, expires: 2026-12-31 }]";
        for (list, expected) in [(issue, &["417"][..]), ("", &[]), ("[]", &[])] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, format!("issues: {list}\n")).unwrap();
            let issues = read(file.path()).unwrap();
            assert_eq!(Vec::from_iter(issues.iter().map(|it| &it.ticket)), expected);
        }
    }

    const GOOD: &str = "issues:
  - signature: linearizable/stale-read/register/store
    ticket: S-1
    owner: ann
    expires: 2026-12-31
    max_rate: 5%
";

    fn read_text(text: &str) -> Result<Vec<KnownIssue>, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join(FILE);
        std::fs::write(&file, text).unwrap();
        read(&file).map_err(|error| error.render(false))
    }

    #[test]
    fn an_issue_is_read_with_everything_that_it_has() {
        let read = read_text(GOOD).unwrap();
        let [issue] = read.as_slice() else {
            panic!("{read:?}")
        };
        assert_eq!(issue.signature.anomaly, "stale-read");
        assert_eq!(
            (issue.ticket.as_str(), issue.owner.as_str()),
            ("S-1", "ann")
        );
        assert_eq!(issue.expires.to_string(), "2026-12-31");
        assert_eq!(issue.max_rate, Some(0.05));
    }

    #[test]
    fn errors_point_to_their_line() {
        for (right, wrong, line, words) in [
            ("    owner: ann\n", "", 2, "missing key `owner`"),
            ("ann", "' '", 4, "`owner` must not be empty"),
            ("2026-12-31", "soon", 5, "must be a date"),
            ("2026-12-31", "2026-13-31", 5, "must be a date"),
            ("5%", "5", 6, "is not a fraction"),
            ("ticket:", "tickte:", 3, "did you mean `ticket`?"),
            (
                "linearizable/stale-read/register/store",
                "stale-read",
                2,
                "is not a valid signature",
            ),
            ("issues:", "issue:", 1, "did you mean `issues`?"),
        ] {
            let error = read_text(&GOOD.replace(right, wrong)).unwrap_err();
            assert!(error.contains(words), "{wrong}: {error}");
            assert!(
                error.contains(&format!("{FILE}:{line}")),
                "{wrong}: {error}"
            );
        }
        let twice = format!("{GOOD}{}", GOOD.trim_start_matches("issues:\n"));
        assert!(read_text(&twice).unwrap_err().contains("is listed twice"));
    }
}
