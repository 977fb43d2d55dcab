//! Symptoms: what is the same about an anomaly each time its bug strikes.
//!
//! The name of an anomaly is often enough. But all failures of a user's model have one name, and so do
//! all exits. Their checkers return a [`SymptomDetail`], which becomes a pattern in the syntax of
//! `known-issues.yaml`. Users commit these patterns, so their wording must never change.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tribunal_checkers::custom::{MODEL, RESOURCE};
use tribunal_results::run::RunInfo;
use tribunal_results::text::{LOGGED_ERROR, join};
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::verdict::symptom::SymptomDetail;
use tribunal_results::{Anomaly, RunVerdict, Signature, Verdict};
use tribunal_targets::custom::command::groups::group_of;
use wildmatch::WildMatch;

use super::crash::Crash;
use super::stored_symptom::read_detail;
use crate::program::secrets::mask_secrets;

const NAMED_BY_USER: [&str; 2] = ["assertions", "custom-rules"];
/// It replaces the name of the anomaly, which depends on the operation that noticed the loss.
const VANISHED_WRITE: &str = "unacknowledged-write[lost in a power failure]";
const PATTERN_WORDS_MAX: usize = 12;

#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
pub(crate) struct Symptom {
    pub(crate) checker: String,
    /// As in a signature.
    pub(crate) anomaly: String,
}

impl Symptom {
    /// Identifies an anomaly by its checker and a label: the name that the user gave to the assertion or rule,
    /// or else the anomaly's name, with a pattern of its details in brackets if it has any.
    pub(super) fn of(verdict: &Verdict, anomaly: &ProvenAnomaly) -> Self {
        let checker = verdict.checker.clone();
        let label = if NAMED_BY_USER.contains(&checker.as_str())
            && let Some(name_from_user) = &anomaly.key
        {
            name_from_user.to_string()
        } else if anomaly.symptom == Some(SymptomDetail::VanishedWrite) {
            VANISHED_WRITE.to_owned()
        } else if let Some(pattern) = read_detail(verdict, anomaly).and_then(to_pattern) {
            format!("{}[{pattern}]", anomaly.name)
        } else {
            anomaly.name.clone()
        };
        Self {
            checker,
            anomaly: label,
        }
    }

    /// Each listed anomaly with its symptom, the headline first.
    pub(crate) fn list(verdict: &RunVerdict) -> impl Iterator<Item = (Self, &Anomaly)> {
        verdict.verdicts.iter().flat_map(|verdict| {
            let anomalies = verdict.anomalies.iter();
            anomalies.map(|listed| (Self::of(verdict, listed), &listed.anomaly))
        })
    }

    /// Whether the text `stored` describes `anomaly`, whose symptom this is. Users may also write a pattern
    /// of its message.
    pub(super) fn matches(&self, stored: &str, anomaly: &Anomaly) -> bool {
        let parts = stored
            .strip_suffix(']')
            .and_then(|text| text.split_once('['));
        let is_in_message = |(name, pattern)| {
            let pattern = WildMatch::new(&format!("*{pattern}*"));
            // A pattern may span the lines that were adjacent before errors were quoted.
            let lines = anomaly
                .sentence
                .split('\n')
                .filter(|it| !it.starts_with(LOGGED_ERROR));
            name == anomaly.name
                && (pattern.matches(&anomaly.sentence) || pattern.matches(&join(lines, "\n")))
        };
        // A vanished write is another bug than a loss with the same name.
        let has_name = stored == anomaly.name && self.anomaly != VANISHED_WRITE;
        stored == self.anomaly || has_name || parts.is_some_and(is_in_message)
    }

    /// Whether it breaks one of the user's own promises, which have no connection with each other.
    pub(crate) fn is_user_defined(&self) -> bool {
        self.checker == MODEL || self.is_named_by_user()
    }

    pub(super) fn is_named_by_user(&self) -> bool {
        NAMED_BY_USER.contains(&self.checker.as_str())
    }

    /// Whether both break the same promise. One lost write can show as several anomalies of a checker.
    pub(crate) fn is_related_to(&self, other: &Self) -> bool {
        let is_specific = self.is_user_defined()
            || self.anomaly.ends_with(']')
            || other.anomaly == VANISHED_WRITE;
        self == other || (self.checker == other.checker && !is_specific)
    }

    /// The signature for a new known issue. That of a crash also has its message, so that it hides no other.
    pub(super) fn to_narrow_signature(&self, run: &RunInfo, crash: Option<&Crash>) -> Signature {
        let mut signature = self.to_signature(run);
        if let Some(Crash { pattern, .. }) = crash.filter(|crash| !crash.pattern.is_empty()) {
            signature.anomaly = match self.anomaly.strip_suffix(']') {
                Some(with_group) => format!("{with_group}*{pattern}]"),
                None => format!("{}[{pattern}]", self.anomaly),
            };
        }
        signature
    }

    pub(crate) fn to_signature(&self, run: &RunInfo) -> Signature {
        Signature {
            checker: self.checker.clone(),
            anomaly: self.anomaly.clone(),
            workload: run.workload.clone(),
            target: run.target.clone(),
            bug: run.bug.clone(),
        }
    }
}

/// The signatures that say more than a run's general ones, such as which rule of a model is broken, or with which
/// message a node has crashed.
pub(crate) fn list_narrow_signatures(run: &RunInfo, verdict: &RunVerdict) -> BTreeSet<Signature> {
    let narrow = Symptom::list(verdict).filter_map(|(symptom, anomaly)| {
        let crash = find_crash(verdict, anomaly);
        let is_narrow = match &crash {
            Some(crash) => !crash.pattern.is_empty(),
            None => symptom.anomaly != anomaly.name && !symptom.is_named_by_user(),
        };
        is_narrow.then(|| symptom.to_narrow_signature(run, crash.as_ref()))
    });
    narrow.collect()
}

pub(crate) fn has_model(checker: &str) -> bool {
    [MODEL, RESOURCE].contains(&checker)
}

/// `None` for a node without a group, and for a symptom that has a name of its own.
fn to_pattern(detail: SymptomDetail) -> Option<String> {
    Some(match detail {
        SymptomDetail::Exit { node, .. } => format!("{}.n* exited", group_of(&node)?),
        SymptomDetail::LoggedCrash { node, .. } => format!("{}.n* logged", group_of(&node)?),
        SymptomDetail::Assertion { .. } | SymptomDetail::VanishedWrite => return None,
        SymptomDetail::Mismatch { operation, .. } => format!("{operation}(*the model expects"),
        SymptomDetail::Rejection { operation, reason } => {
            let words = without_values(&mask_secrets(&reason));
            match words.contains(char::is_alphabetic) {
                true => words,
                false => format!("{operation}("),
            }
        }
    })
}

fn find_detail(run: &RunVerdict, anomaly: &Anomaly) -> Option<SymptomDetail> {
    run.verdicts.iter().find_map(|verdict| {
        let mut listed = verdict.anomalies.iter();
        read_detail(verdict, listed.find(|proven| proven.anomaly == *anomaly)?)
    })
}

pub(super) fn find_crash(run: &RunVerdict, anomaly: &Anomaly) -> Option<Crash> {
    Crash::from_detail(find_detail(run, anomaly)?)
}

/// The operations of an anomaly in which a model expects another result; none for other anomalies.
pub(super) fn mismatched_operations(run: &RunVerdict, anomaly: &Anomaly) -> BTreeSet<String> {
    match find_detail(run, anomaly) {
        Some(SymptomDetail::Mismatch { operations, .. }) => operations,
        _ => BTreeSet::new(),
    }
}

/// Replaces all but plain words by wildcards, and drops everything from the first collection on.
fn without_values(text: &str) -> String {
    let is_plain = |word: &&str| {
        word.chars()
            .all(|c| c.is_alphabetic() || "-_,:;.".contains(c))
    };
    let words = text
        .split(' ')
        .take_while(|word| !word.contains(['[', '{']));
    let words = words.map(|word| Some(word).filter(is_plain).unwrap_or("*"));
    let mut words = Vec::from_iter(words.take(PATTERN_WORDS_MAX));
    words.dedup_by(|a, b| [*a, *b] == ["*"; 2]);
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_error_does_not_split_a_committed_pattern() {
        let anomaly = Anomaly {
            name: "exit".into(),
            sentence: format!("code 1\n{LOGGED_ERROR}bad log\nbye"),
            ..Anomaly::default()
        };
        let symptom = Symptom {
            checker: "crash-log".into(),
            anomaly: "exit".into(),
        };
        assert!(symptom.matches("exit[code 1?bye]", &anomaly));
        assert!(symptom.matches("exit[bad log]", &anomaly));
    }

    #[test]
    fn a_vanished_write_is_not_the_loss_whose_name_it_has() {
        let anomaly = Anomaly {
            name: "stale-read".into(),
            ..Anomaly::default()
        };
        let [loss, vanished] = [None, Some(SymptomDetail::VanishedWrite)].map(|detail| {
            let verdict =
                Verdict::with_symptoms("linearizable", vec![(anomaly.clone(), detail)], 1);
            Symptom::of(&verdict, &verdict.anomalies[0])
        });
        for (one, other) in [(&loss, &vanished), (&vanished, &loss)] {
            assert!(one.matches(&one.anomaly, &anomaly));
            assert!(!one.matches(&other.anomaly, &anomaly) && !one.is_related_to(other));
        }
    }

    #[test]
    fn committed_patterns_match_their_details_whatever_the_message_says() {
        let rejection = |reason: &str| SymptomDetail::Rejection {
            operation: "put".into(),
            reason: reason.into(),
        };
        let mismatch = SymptomDetail::Mismatch {
            operation: "get".into(),
            operations: BTreeSet::new(),
        };
        for (detail, stored) in [
            (rejection("3 != 4"), "a[put(]"),
            (rejection("seat s7 is paid"), "a[seat * is paid]"),
            (
                rejection("etag 'a' 17 is not in [a, b]"),
                "a[etag * is not in]",
            ),
            (mismatch, "a[get(*the model expects]"),
            (
                SymptomDetail::Exit {
                    node: "api.n2".into(),
                    message: "panic: a".into(),
                },
                "a[api.n* exited]",
            ),
            (
                SymptomDetail::LoggedCrash {
                    node: "api.n2".into(),
                    message: "panic: a".into(),
                },
                "a[api.n* logged]",
            ),
            (
                SymptomDetail::Exit {
                    node: "n2".into(),
                    message: "panic: a".into(),
                },
                "a",
            ),
        ] {
            let anomaly = Anomaly {
                name: "a".into(),
                sentence: "reworded".into(),
                ..Anomaly::default()
            };
            let verdict =
                Verdict::with_symptoms("checker", vec![(anomaly.clone(), Some(detail))], 1);
            let symptom = Symptom::of(&verdict, &verdict.anomalies[0]);
            assert_eq!(symptom.anomaly, stored);
            for (text, expected) in [
                (stored, true),
                ("a", true),
                ("a[re*ed]", true),
                ("a[other]", false),
            ] {
                assert_eq!(symptom.matches(text, &anomaly), expected, "{text}");
            }
        }
    }
}
