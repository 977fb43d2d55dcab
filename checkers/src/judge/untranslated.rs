//! Leaves anomalies undecided that a clock fault may have caused in a way that no real machine would.
//!
//! If the kernel compares a deadline of a skewed node with the machine's clock, the wait ends far too late,
//! or at once.

use tribunal_results::history::fault::UNTRANSLATED_DEADLINES;
use tribunal_results::{FaultSpan, History, Verdict};

fn find_cause(fault: &FaultSpan) -> Option<&str> {
    let mut proofs = fault.proof.iter();
    proofs.find_map(|proof| proof[UNTRANSLATED_DEADLINES].as_str())
}

/// Makes a verdict unknown if all of its anomalies end after such a fault began, or have no time, like a
/// line in a log. Any other verdict is returned unchanged.
pub(super) fn withdraw_after_untranslated_deadlines(
    history: &History,
    verdict: Verdict,
) -> Verdict {
    let Some(first) = verdict.anomalies.first() else {
        return verdict;
    };
    let faults = history.fault_spans();
    let precedes_all = |fault: &&FaultSpan| {
        (verdict.anomalies.iter())
            .all(|anomaly| anomaly.span.1 == 0 || fault.from <= anomaly.span.1)
    };
    let Some(cause) = faults.iter().filter(precedes_all).find_map(find_cause) else {
        return verdict;
    };
    let reason = format!(
        "a clock fault may have distorted a timed wait, because {cause}; run the test without clock faults \
         on that node. Symptom: {}",
        first.sentence
    );
    Verdict::unknown(&verdict.checker, "untranslated-deadlines", reason)
}
