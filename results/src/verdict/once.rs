//! Merges anomalies that several checkers found in the same calls.
//!
//! Only human-readable output is deduplicated. `verdict.json`, signatures and JUnit keep the
//! anomalies of every checker.

use super::{Anomaly, RunVerdict};

/// A run's verdict in which an anomaly that several checkers found is listed only once.
#[derive(Clone, Debug, PartialEq)]
pub struct DeduplicatedVerdict {
    /// The run's verdict, from which the duplicate anomalies have been removed.
    pub verdict: RunVerdict,
    /// For each remaining anomaly in order, the other checkers that found it.
    pub others: Vec<Vec<CorroboratingChecker>>,
}

/// Another checker that found the same anomaly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorroboratingChecker {
    /// The name of the checker.
    pub checker: String,
    /// That checker's name for the anomaly.
    pub name: String,
}

struct ReportedAnomaly {
    calls: Vec<u64>,
    checker: String,
    others: Vec<CorroboratingChecker>,
}

impl ReportedAnomaly {
    fn was_found_by(&self, checker: &str) -> bool {
        let mut others = self.others.iter();
        self.checker == checker || others.any(|other| other.checker == checker)
    }
}

/// Adds an anomaly to `reported`, and returns `true`. If another checker has already reported the
/// same calls, only notes that `checker` agrees, and returns `false`.
fn report_if_new(reported: &mut Vec<ReportedAnomaly>, checker: &str, anomaly: &Anomaly) -> bool {
    let mut calls = anomaly.calls.clone();
    calls.sort_unstable();
    calls.dedup();
    // Anomalies are compared by their calls, so one without calls is never merged.
    let duplicate = reported.iter_mut().find(|earlier| {
        !calls.is_empty() && earlier.calls == calls && !earlier.was_found_by(checker)
    });
    if let Some(earlier) = duplicate {
        earlier.others.push(CorroboratingChecker {
            checker: checker.to_owned(),
            name: anomaly.name.clone(),
        });
        return false;
    }
    reported.push(ReportedAnomaly {
        calls,
        checker: checker.to_owned(),
        others: Vec::new(),
    });
    true
}

#[doc(hidden)]
impl RunVerdict {
    /// The number of anomalies, listed or not. Checkers that cite a common call see the same incident, so
    /// only the largest of their totals counts.
    pub fn count_anomalies_once(&self) -> u64 {
        let mut groups: Vec<(Vec<u64>, u64)> = Vec::new();
        for verdict in &self.verdicts {
            let mut calls = Vec::from_iter(
                verdict
                    .anomalies
                    .iter()
                    .flat_map(|it| it.calls.iter().copied()),
            );
            calls.sort_unstable();
            match groups
                .iter_mut()
                .find(|it| it.0.iter().any(|call| calls.binary_search(call).is_ok()))
            {
                Some((known, total)) => {
                    known.extend(calls);
                    *total = verdict.anomalies_total.max(*total);
                }
                None => groups.push((calls, verdict.anomalies_total)),
            }
        }
        groups.iter().map(|it| it.1).fold(0, u64::saturating_add)
    }

    /// Returns a copy of the verdict that lists each anomaly once. If several checkers found an anomaly in
    /// the same calls, the first keeps it, and the others are noted as agreeing.
    pub fn once(&self) -> DeduplicatedVerdict {
        let mut verdict = self.clone();
        let mut reported: Vec<ReportedAnomaly> = Vec::new();
        for checker_verdict in &mut verdict.verdicts {
            let listed_count = checker_verdict.anomalies.len();
            checker_verdict
                .anomalies
                .retain(|anomaly| report_if_new(&mut reported, &checker_verdict.checker, anomaly));
            let merged_count = (listed_count - checker_verdict.anomalies.len()) as u64;
            checker_verdict.anomalies_total =
                checker_verdict.anomalies_total.saturating_sub(merged_count);
        }
        DeduplicatedVerdict {
            verdict,
            others: reported.into_iter().map(|earlier| earlier.others).collect(),
        }
    }
}

impl DeduplicatedVerdict {
    /// The other checkers that found the anomaly at `position`, from 0.
    pub fn others(&self, position: usize) -> &[CorroboratingChecker] {
        self.others.get(position).map_or(&[], Vec::as_slice)
    }

    /// If several checkers found the first anomaly, lists them, as in `linearizable,
    /// monotonic-reads (as non-monotonic-read)`. The parentheses give a checker's own name for the
    /// anomaly if it differs.
    pub fn finders(&self) -> Option<String> {
        let others = self.others(0);
        let mut verdicts = self.verdict.verdicts.iter();
        let first = verdicts.find(|verdict| !verdict.anomalies.is_empty())?;
        let name = &first.anomalies.first()?.name;
        let mut text = first.checker.clone();
        for other in others {
            text = format!("{text}, {}", other.checker);
            if other.name != *name {
                text = format!("{text} (as {})", other.name);
            }
        }
        (!others.is_empty()).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::refuted::RefutedOrder;
    use crate::{Anomaly, Verdict};

    fn verdict(checker: &str, anomalies: &[(&str, &[u64])]) -> Verdict {
        let anomaly = |(name, calls): &(&str, &[u64])| Anomaly {
            name: (*name).into(),
            sentence: format!("{checker} says so"),
            key: None,
            calls: calls.to_vec(),
            facts: Vec::new(),
            span: (0, 0),
        };
        Verdict::invalid(checker, anomalies.iter().map(anomaly).collect(), 0)
    }

    fn names(verdict: &Verdict) -> Vec<&str> {
        verdict.anomalies.iter().map(|a| a.name.as_str()).collect()
    }

    #[test]
    fn anomalies_with_the_same_calls_are_merged_across_checkers() {
        let order = |reason: &str| RefutedOrder {
            calls: vec![1],
            why: reason.into(),
        };
        let mut sessions = verdict(
            "monotonic-reads",
            &[("backwards", &[3, 1]), ("other", &[5])],
        );
        sessions.anomalies[0].refuted_orders = vec![order("first")];
        sessions.anomalies[1].refuted_orders = vec![order("second")];
        let run = RunVerdict {
            verdicts: vec![
                verdict(
                    "linearizable",
                    &[("stale-read", &[1, 3]), ("twice", &[1, 3])],
                ),
                sessions,
            ],
            ..RunVerdict::default()
        };
        let once = run.once();
        let [linearizable, sessions] = &once.verdict.verdicts[..] else {
            panic!("a checker is gone");
        };
        assert_eq!(names(linearizable), ["stale-read", "twice"]);
        assert_eq!(names(sessions), ["other"]);
        assert_eq!(sessions.anomalies_total, 1);
        // The stored orders stay with their anomaly.
        assert_eq!(sessions.anomalies[0].refuted_orders, [order("second")]);
        let backwards = CorroboratingChecker {
            checker: "monotonic-reads".into(),
            name: "backwards".into(),
        };
        assert_eq!(once.others, [vec![backwards], vec![], vec![]]);
        let finders = "linearizable, monotonic-reads (as backwards)";
        assert_eq!(once.finders().as_deref(), Some(finders));
    }

    #[test]
    fn contradictions_without_calls_stay_apart() {
        let run = RunVerdict {
            verdicts: vec![verdict("a", &[("x", &[])]), verdict("b", &[("x", &[])])],
            ..RunVerdict::default()
        };
        assert_eq!(run.once().verdict, run);
        assert_eq!(run.once().finders(), None);
        assert!(run.once().others(0).is_empty() && run.once().others(9).is_empty());
    }
}
