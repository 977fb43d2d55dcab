//! Merges anomalies that several checkers found in the same calls.
//!
//! This is for people. The output for programs (`verdict.json`, signatures, JUnit) keeps the anomalies
//! of every checker.

use super::RunVerdict;

earlier_names!(verdict::once);

/// A verdict without duplicate anomalies.
#[derive(Clone, Debug, PartialEq)]
pub struct DeduplicatedVerdict {
    /// The verdict without anomalies that repeat an earlier one.
    pub verdict: RunVerdict,
    /// For each remaining anomaly in order, the other checkers that found it.
    pub others: Vec<Vec<CorroboratingChecker>>,
}

/// Another checker that found the same anomaly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorroboratingChecker {
    /// The name of the checker.
    pub checker: String,
    /// Its name for the anomaly.
    pub name: String,
}

struct ReportedAnomaly {
    calls: Vec<u64>,
    checker: String,
    others: Vec<CorroboratingChecker>,
}

impl ReportedAnomaly {
    fn is_by(&self, checker: &str) -> bool {
        let mut others = self.others.iter();
        self.checker == checker || others.any(|other| other.checker == checker)
    }
}

impl RunVerdict {
    /// Merges anomalies that different checkers found in the same calls.
    pub fn once(&self) -> DeduplicatedVerdict {
        let mut verdict = self.clone();
        let mut all: Vec<ReportedAnomaly> = Vec::new();
        for of in &mut verdict.verdicts {
            let checker = of.checker.clone();
            let (mut kept, mut orders, mut proofs) = (Vec::new(), Vec::new(), Vec::new());
            let anomalies = std::mem::take(&mut of.anomalies);
            let found = anomalies.len();
            for (place, anomaly) in anomalies.into_iter().enumerate() {
                let mut calls = anomaly.calls.clone();
                calls.sort_unstable();
                calls.dedup();
                let same =
                    |told: &&mut ReportedAnomaly| told.calls == calls && !told.is_by(&checker);
                match all.iter_mut().find(same).filter(|_| !calls.is_empty()) {
                    Some(told) => told.others.push(CorroboratingChecker {
                        checker: checker.clone(),
                        name: anomaly.name,
                    }),
                    None => {
                        all.push(ReportedAnomaly {
                            calls,
                            checker: checker.clone(),
                            others: Vec::new(),
                        });
                        orders.push(of.refuted_orders(place));
                        proofs.push(of.proofs.get(place).cloned().flatten());
                        kept.push(anomaly);
                    }
                }
            }
            let repeated = found - kept.len();
            of.anomalies = kept;
            if repeated > 0 {
                of.proofs = proofs;
            }
            of.anomalies_total = of.anomalies_total.saturating_sub(repeated as u64);
            if repeated > 0 && orders.iter().any(|orders| !orders.is_empty()) {
                *of = of.clone().with_refuted_orders(&orders);
            }
        }
        DeduplicatedVerdict {
            verdict,
            others: all.into_iter().map(|told| told.others).collect(),
        }
    }
}

impl DeduplicatedVerdict {
    /// The other checkers that found the anomaly at this place, from 0.
    pub fn others(&self, place: usize) -> &[CorroboratingChecker] {
        self.others.get(place).map_or(&[], Vec::as_slice)
    }

    /// The checkers that found the first anomaly, if there are several:
    /// `linearizable, monotonic-reads (as non-monotonic-read)`.
    pub fn finders(&self) -> Option<String> {
        let others = self.others(0);
        let mut verdicts = self.verdict.verdicts.iter();
        let first = verdicts.find(|verdict| !verdict.anomalies.is_empty())?;
        let name = &first.anomalies.first()?.name;
        let mut words = first.checker.clone();
        for other in others {
            words = format!("{words}, {}", other.checker);
            if other.name != *name {
                words = format!("{words} (as {})", other.name);
            }
        }
        (!others.is_empty()).then_some(words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::refuted::RefutedOrder;
    use crate::{Anomaly, Verdict};

    fn verdict(checker: &str, found: &[(&str, &[u64])]) -> Verdict {
        let anomaly = |(name, calls): &(&str, &[u64])| Anomaly {
            name: (*name).into(),
            sentence: format!("{checker} says so"),
            key: None,
            calls: calls.to_vec(),
            facts: Vec::new(),
            span: (0, 0),
        };
        Verdict::invalid(checker, found.iter().map(anomaly).collect(), 0)
    }

    fn names(verdict: &Verdict) -> Vec<&str> {
        verdict.anomalies.iter().map(|a| a.name.as_str()).collect()
    }

    #[test]
    fn what_several_checkers_found_in_the_same_calls_is_told_once() {
        let order = |why: &str| RefutedOrder {
            calls: vec![1],
            why: why.into(),
        };
        let sessions = verdict(
            "monotonic-reads",
            &[("backwards", &[3, 1]), ("other", &[5])],
        );
        let run = RunVerdict {
            verdicts: vec![
                verdict(
                    "linearizable",
                    &[("stale-read", &[1, 3]), ("twice", &[1, 3])],
                ),
                sessions.with_refuted_orders(&[vec![order("first")], vec![order("second")]]),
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
        assert_eq!(sessions.refuted_orders(0), [order("second")]);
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
