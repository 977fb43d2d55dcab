//! Symptoms: what is the same about an anomaly each time its bug strikes.
//!
//! The name of an anomaly is often enough. But all failures of a user's model have one name, and so do
//! all exits. These get a pattern of their message, in the syntax of `known-issues.yaml`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tribunal_checkers::custom::{MODEL, RESOURCE};
use tribunal_results::run::RunInfo;
use tribunal_results::{Anomaly, RunVerdict, Signature};

use crate::program::secrets::mask_secrets;

const NAMED_BY_USER: [&str; 2] = ["assertions", "custom-rules"];
/// Separates the calls that a model rejects from its reason.
const REJECTION: &str = "no order allows that: ";
/// The start of a reason that Tribunal words, since the model only gave another result.
const MISMATCH: &str = "the model ";
const PATTERN_WORDS_MAX: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Symptom {
    pub(crate) checker: String,
    /// As in a signature.
    pub(crate) anomaly: String,
}

impl Symptom {
    fn of(checker: &str, anomaly: &Anomaly) -> Self {
        let pattern = match checker {
            MODEL | RESOURCE => model_pattern(&mask_secrets(&anomaly.sentence)),
            "crash-log" => group_pattern(&anomaly.sentence),
            _ => None,
        };
        let anomaly = match (&anomaly.key, pattern) {
            (Some(name), _) if NAMED_BY_USER.contains(&checker) => name.to_string(),
            (_, Some(pattern)) => format!("{}[{pattern}]", anomaly.name),
            _ => anomaly.name.clone(),
        };
        Self {
            checker: checker.to_owned(),
            anomaly,
        }
    }

    /// Each listed anomaly with its symptom, the headline first.
    pub(crate) fn list(verdict: &RunVerdict) -> impl Iterator<Item = (Self, &Anomaly)> {
        verdict.verdicts.iter().flat_map(|verdict| {
            let anomalies = verdict.anomalies.iter();
            anomalies.map(|anomaly| (Self::of(&verdict.checker, anomaly), anomaly))
        })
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
        let is_specific = self.is_user_defined() || self.anomaly.ends_with(']');
        self == other || (self.checker == other.checker && !is_specific)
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

/// A distinct signature for each failure of a model in a run. They all share one general signature.
pub(crate) fn list_model_signatures(run: &RunInfo, verdict: &RunVerdict) -> BTreeSet<Signature> {
    Symptom::list(verdict)
        .filter(|(it, anomaly)| has_model(&it.checker) && it.anomaly != anomaly.name)
        .map(|(it, _)| it.to_signature(run))
        .collect()
}

pub(crate) fn has_model(checker: &str) -> bool {
    [MODEL, RESOURCE].contains(&checker)
}

/// `api.n* exited` for `api.n2 exited unexpectedly`; `None` for a node without a group.
fn group_pattern(sentence: &str) -> Option<String> {
    let mut words = sentence.split(' ');
    let (group, _) = words.next()?.rsplit_once('.')?;
    Some(format!("{group}.n* {}", words.next()?))
}

/// The model's reason, or else the operation whose result is wrong.
fn model_pattern(sentence: &str) -> Option<String> {
    let (calls, reason) = sentence.split_once(REJECTION)?;
    Some(
        match (reason.strip_prefix(MISMATCH), list_operations(calls).pop()) {
            (Some(rest), Some(name)) => format!("{name}(*{MISMATCH}{}", rest.split(' ').next()?),
            (_, name) if !without_values(reason).contains(char::is_alphabetic) => {
                format!("{}(", name?)
            }
            _ => without_values(reason),
        },
    )
}

/// The operations of an anomaly in which a model expects another result; none for other anomalies.
pub(super) fn mismatched_operations(sentence: &str) -> BTreeSet<String> {
    let parts = sentence
        .split_once(REJECTION)
        .filter(|(_, reason)| reason.starts_with(MISMATCH));
    parts
        .into_iter()
        .flat_map(|(calls, _)| list_operations(calls))
        .map(str::to_owned)
        .collect()
}

/// The names before the parentheses that are not within an argument or a result.
fn list_operations(calls: &str) -> Vec<&str> {
    let (mut names, mut depth, mut is_quoted) = (Vec::new(), 0_usize, false);
    for (index, character) in calls.char_indices() {
        match character {
            '"' => is_quoted ^= true,
            '(' if !is_quoted => {
                let word = calls[..index].rsplit(' ').next();
                names.extend(word.filter(|word| depth == 0 && !word.is_empty()));
                depth += 1;
            }
            ')' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    names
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
    fn a_pattern_omits_values_and_matches_its_sentence() {
        for (calls, reason, expected) in [
            ("put(k=1) succeeded", "3 != 4", "put("),
            (
                "pay(s7) and cancel(s7) both succeeded",
                "seat s7 is paid",
                "seat * is paid",
            ),
            (
                "put(k=1) succeeded",
                "etag 'a' 17 is not in [a, b]",
                "etag * is not in",
            ),
            (
                "put(k=f(1)) succeeded and get(k=1) returned \"x(\"",
                "the model expects null",
                "get(*the model expects",
            ),
            (
                "stock() returned 4 after 5 calls of order",
                "the model expects 2",
                "stock(*the model expects",
            ),
        ] {
            let sentence = format!("{calls}, and {REJECTION}{reason}");
            assert_eq!(model_pattern(&sentence).unwrap(), expected);
            assert!(wildmatch::WildMatch::new(&format!("*{expected}*")).matches(&sentence));
        }
        assert_eq!(
            group_pattern("api.n2 exited at 1.5 s").unwrap(),
            "api.n* exited"
        );
        assert_eq!(group_pattern("n2 exited at 1.5 s"), None);
    }
}
