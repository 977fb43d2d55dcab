//! Signatures of failures: two failures with the same signature are the same finding.
//!
//! A signature has the form `checker/anomaly/workload/target`. If the run planted a bug in the
//! target, `/bug` follows. This format must not change, because people copy signatures into
//! `known-issues.yaml`, and other programs compare them as text.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::run::RunInfo;
use crate::{Anomaly, ResultClass, RunVerdict};

/// The reason code of a run that did not find the anomaly that its plan expects.
const MISSING: &str = "expected-anomaly-missing";
/// The checkers of assertions and of a user's rules. Signatures identify their anomalies by the
/// assertion's message or the rule's name, instead of the anomaly's name.
const NAMED_BY_USER: [&str; 2] = ["assertions", "custom-rules"];
/// The placeholder for the checker's name in the signature of a violation that no checker reported.
const NO_CHECKER: &str = "-";

/// The signature of a failure.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Signature {
    /// The checker that found the anomaly.
    pub checker: String,
    /// The name of the anomaly.
    pub anomaly: String,
    /// The workload of the run.
    pub workload: String,
    /// The target of the run.
    pub target: String,
    /// The planted bug, if there is one.
    pub bug: Option<String>,
}

impl Signature {
    /// Returns the distinct signatures of the failures in a run. The list is empty unless the run's
    /// result is a violation.
    pub fn of_run(info: &RunInfo, verdict: &RunVerdict) -> Vec<Self> {
        Self::of(verdict, &info.workload, &info.target, info.bug.as_deref())
    }

    /// Like [`of_run`](Self::of_run), for callers that have only the names of the workload, the
    /// target and the planted bug.
    pub fn of(verdict: &RunVerdict, workload: &str, target: &str, bug: Option<&str>) -> Vec<Self> {
        if verdict.class != ResultClass::Violation {
            return Vec::new();
        }
        let signature = |checker: &str, anomaly: &str| Self {
            checker: checker.into(),
            anomaly: anomaly.into(),
            workload: workload.into(),
            target: target.into(),
            bug: bug.map(str::to_owned),
        };
        let mut signatures = BTreeSet::new();
        for checker_verdict in &verdict.verdicts {
            let checker = checker_verdict.checker.as_str();
            if NAMED_BY_USER.contains(&checker) {
                for anomaly in &checker_verdict.anomalies {
                    signatures.insert(signature(checker, &name_given_by_user(anomaly)));
                }
            } else {
                signatures.extend(checker_verdict.names().map(|name| signature(checker, name)));
            }
        }
        // A run also fails if an expected anomaly was not found. No checker reports that failure,
        // but it needs a signature too.
        if verdict.reason == MISSING {
            signatures.insert(signature(NO_CHECKER, MISSING));
        }
        signatures.into_iter().collect()
    }

    /// Whether this signature describes `anomaly`, assuming that the signature's checker found the
    /// anomaly.
    pub fn is_of(&self, anomaly: &Anomaly) -> bool {
        match NAMED_BY_USER.contains(&self.checker.as_str()) {
            true => self.anomaly == name_given_by_user(anomaly),
            false => self.anomaly == anomaly.name,
        }
    }

    /// Whether a run has the same workload, target and bug, so that it could show this failure.
    pub fn concerns(&self, info: &RunInfo) -> bool {
        self.workload == info.workload && self.target == info.target && self.bug == info.bug
    }
}

/// Returns the message of a violated assertion, or the name of a rule: the anomaly's `key`.
fn name_given_by_user(anomaly: &Anomaly) -> String {
    anomaly
        .key
        .as_ref()
        .map(ToString::to_string)
        .unwrap_or_default()
}

impl fmt::Display for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [&self.checker, &self.anomaly, &self.workload, &self.target];
        for (i, part) in parts.into_iter().chain(&self.bug).enumerate() {
            let slash = if i == 0 { "" } else { "/" };
            // Escape `%` before `/`, and unescape in the opposite order, so that parts round-trip.
            write!(f, "{slash}{}", part.replace('%', "%25").replace('/', "%2F"))?;
        }
        Ok(())
    }
}

impl FromStr for Signature {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts: Vec<String> = text
            .split('/')
            .map(|part| part.replace("%2F", "/").replace("%25", "%"))
            .collect();
        let (required, bug) = match parts.as_slice() {
            [required @ .., bug] if required.len() == 4 => (required, Some(bug.clone())),
            required => (required, None),
        };
        match required {
            [checker, anomaly, workload, target] if parts.iter().all(|part| !part.is_empty()) => {
                Ok(Self {
                    checker: checker.clone(),
                    anomaly: anomaly.clone(),
                    workload: workload.clone(),
                    target: target.clone(),
                    bug,
                })
            }
            _ => Err(format!(
                "{text:?} is not a valid signature; expected checker/anomaly/workload/target, followed \
                 by /bug if a bug is planted"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Verdict;

    fn anomaly(name: &str) -> Anomaly {
        Anomaly {
            name: name.into(),
            sentence: String::new(),
            key: None,
            calls: Vec::new(),
            facts: Vec::new(),
            span: (0, 0),
        }
    }

    fn violation(verdicts: Vec<Verdict>, reason: &str) -> RunVerdict {
        RunVerdict {
            class: ResultClass::Violation,
            reason: reason.into(),
            verdicts,
            ..RunVerdict::default()
        }
    }

    fn texts(verdict: &RunVerdict, bug: Option<&str>) -> Vec<String> {
        let signatures = Signature::of(verdict, "register", "raft-kv", bug);
        signatures.iter().map(Signature::to_string).collect()
    }

    #[test]
    fn each_finding_of_a_violation_has_one_signature() {
        let anomalies = vec![
            anomaly("stale-read"),
            anomaly("stale-read"),
            anomaly("lost"),
        ];
        let verdict = violation(
            vec![Verdict::invalid("linearizable", anomalies, 3)],
            "stale-read",
        );
        assert_eq!(
            texts(&verdict, Some("no-quorum")),
            [
                "linearizable/lost/register/raft-kv/no-quorum",
                "linearizable/stale-read/register/raft-kv/no-quorum"
            ]
        );
        let mut passed = verdict;
        passed.class = ResultClass::Pass;
        assert!(texts(&passed, None).is_empty());
    }

    #[test]
    fn missing_expected_anomaly_has_a_signature() {
        let verdict = violation(vec![Verdict::valid("order", "fine")], MISSING);
        assert_eq!(
            texts(&verdict, None),
            ["-/expected-anomaly-missing/register/raft-kv"]
        );
    }

    #[test]
    fn a_name_beyond_those_that_are_listed_is_not_lost() {
        let mut anomalies = vec![anomaly("stale-read"); 40];
        anomalies.push(anomaly("lost-write"));
        let verdict = violation(
            vec![Verdict::invalid("linearizable", anomalies, 41)],
            "stale-read",
        );
        assert_eq!(texts(&verdict, None).len(), 2);
        assert!(verdict.verdicts[0].names_are_complete());
        let capped = Verdict::invalid("linearizable", vec![anomaly("stale-read")], 2);
        assert!(!capped.names_are_complete());
    }

    #[test]
    fn a_signature_is_the_same_of_every_run_whatever_else_differs() {
        let signatures_of = |sentence: &str, key: i64, call: u64| {
            let mut stale_read = anomaly("stale-read");
            stale_read.sentence = sentence.into();
            stale_read.key = Some(key.into());
            stale_read.calls = vec![call];
            stale_read.span = (call, 2 * call);
            let verdict = Verdict::invalid("linearizable", vec![stale_read], 1);
            texts(&violation(vec![verdict], "stale-read"), None)
        };
        assert_eq!(
            signatures_of("p1 read 3", 1, 7),
            signatures_of("p9 read 5", 2, 4_711)
        );
    }

    #[test]
    fn a_run_of_another_workload_target_or_bug_could_not_have_shown_it() {
        let info = |workload: &str, target: &str, bug: Option<&str>| -> RunInfo {
            serde_json::from_value(serde_json::json!({
                "class": "pass", "suite": "s", "plan": "p", "target": target, "bug": bug,
                "workload": workload, "faults": [], "seed": 1, "nodes": [], "clients": 1,
                "started": "", "command": [], "reproduce": "", "version": "", "machine": {},
                "phases": [],
            }))
            .unwrap()
        };
        let known: Signature = "c/stale-read/register/store/bug".parse().unwrap();
        assert!(known.concerns(&info("register", "store", Some("bug"))));
        assert!(!known.concerns(&info("register", "store", None)));
        assert!(!known.concerns(&info("register", "store", Some("other"))));
        assert!(!known.concerns(&info("register", "other", Some("bug"))));
        assert!(!known.concerns(&info("set", "store", Some("bug"))));
    }

    #[test]
    fn the_text_of_a_signature_is_read_back() {
        for text in ["a/b/c/d", "a/b/c/d/e", "-/b/c/d", "a/b%2Fx/c/d%2525"] {
            let read: Signature = text.parse().unwrap();
            assert_eq!(read.to_string(), text);
        }
        for invalid in [
            "",
            "a/b/c",
            "a/b/c/d/e/f",
            "a//c/d",
            "a/b/c/d/",
            "stale-read",
        ] {
            assert!(invalid.parse::<Signature>().is_err(), "{invalid}");
        }
    }
}
