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
    verdict.anomalies.retain(|anomaly| {
        CERTAIN_ANOMALIES
            .iter()
            .any(|start| anomaly.name.starts_with(start))
    });
    if verdict.anomalies.is_empty() {
        let text = format!(
            "the run ended before its final reads, which might have refuted this: {}",
            verdict.summary
        );
        *verdict = Verdict::unknown(&verdict.checker, "unsettled", text);
    }
}
