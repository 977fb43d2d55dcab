//! What can be concluded from a record without final reads: that of a baseline, or of a run that was
//! frozen, interrupted or killed.

use std::path::PathBuf;

use anyhow::Context as _;
use tribunal_checkers::custom::RULES;
use tribunal_results::Verdict;
use tribunal_results::run::RunDir;

/// These checkers take the last answers for the final state, which such a run does not wait for.
const FINAL_STATE_CHECKERS: [&str; 8] = [
    RULES,
    "convergence",
    "durability",
    "jobs",
    "set",
    "set-full",
    "total-queue",
    "at-least-once",
];

/// How the names of those of their anomalies begin that no later read can refute.
const CERTAIN_ANOMALIES: [&str; 4] = [
    "duplicate-",
    "unexpected-",
    "stale-element",
    "replica-went-back",
];

pub(crate) fn marker_file(dir: &RunDir) -> PathBuf {
    dir.path().join("unsettled")
}

pub(crate) fn mark(dir: &RunDir) -> anyhow::Result<()> {
    std::fs::write(marker_file(dir), "").context("cannot mark the record as unsettled")
}

pub(crate) fn unmark(dir: &RunDir) -> anyhow::Result<()> {
    std::fs::remove_file(marker_file(dir)).context("cannot mark the record as settled")
}

/// Removes the anomalies that waiting might have cured. If that leaves none, the verdict is unknown.
pub(super) fn retain_certain(verdict: &mut Verdict) {
    if verdict.anomalies.is_empty() || !FINAL_STATE_CHECKERS.contains(&&*verdict.checker) {
        return;
    }
    let is_certain = |name: &str| {
        CERTAIN_ANOMALIES
            .iter()
            .any(|start| name.starts_with(start))
    };
    let (certain, withdrawn): (Vec<_>, Vec<_>) =
        (verdict.anomalies.iter().cloned()).partition(|anomaly| is_certain(&anomaly.name));
    if certain.is_empty() {
        let text = format!(
            "the run ended before its final reads, which might have refuted this: {}",
            verdict.summary
        );
        *verdict = Verdict::unknown(&verdict.checker, "unsettled", text);
    } else if !withdrawn.is_empty() {
        let total = verdict
            .anomalies_total
            .saturating_sub(withdrawn.len() as u64);
        verdict.set_anomalies(certain, total);
        if let Some(names) = &mut verdict.all_names {
            names.retain(|name| is_certain(name));
        }
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::{Anomaly, Validity};

    use super::*;

    #[test]
    fn only_anomalies_that_no_later_read_could_refute_remain() {
        let judge = |checker: &str, names: &[&str]| {
            let anomalies = names.iter().map(|name| Anomaly {
                name: (*name).into(),
                sentence: (*name).into(),
                ..Anomaly::default()
            });
            let mut verdict = Verdict::invalid(checker, anomalies.collect(), names.len() as u64);
            retain_certain(&mut verdict);
            verdict
        };
        assert_eq!(judge("set", &["lost-element"]).validity, Validity::Unknown);
        let mixed = judge("set", &["lost-element", "duplicate-element"]);
        assert_eq!(
            (&*mixed.summary, mixed.anomalies_total),
            ("duplicate-element", 1)
        );
        assert_eq!(judge("linearizable", &["lost-element"]).anomalies_total, 1);
    }
}
