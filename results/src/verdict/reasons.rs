//! The stable codes of all reasons in verdicts.
//!
//! The `reason` of a run is one of [`REASONS`], or the name of an anomaly, which the checkers define.
//! Codes are never reused; new ones may be added.

/// A code with its meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReasonCode {
    /// The code in `verdict.json`.
    pub code: &'static str,
    /// The kind of result that it explains.
    pub of: ReasonScope,
    /// The meaning in one sentence.
    pub meaning: &'static str,
}

/// The kind of result that a reason code explains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReasonScope {
    /// The code explains the result of a whole run, and never appears in a single checker's verdict.
    Run,
    /// A checker's result is *unknown*, and the run is therefore classed as inconclusive.
    Inconclusive,
    /// A checker's result is *unknown* for lack of evidence, and the run is therefore classed as
    /// insufficient.
    Insufficient,
}

const fn reason_code(code: &'static str, scope: ReasonScope, meaning: &'static str) -> ReasonCode {
    ReasonCode {
        code,
        of: scope,
        meaning,
    }
}

/// The reason code for a run whose recorded evidence was partly truncated, skipped or unparsable.
pub const LOST_EVIDENCE: &str = "lost-evidence";

/// All reason codes, except those for insufficient evidence ([`TOO_LITTLE`]) and the names of
/// anomalies.
#[rustfmt::skip]
pub static REASONS: [ReasonCode; 31] = [
    reason_code("valid", ReasonScope::Run, "No checker found a violation, and there is enough evidence."),
    reason_code("expected-anomaly", ReasonScope::Run, "An expected anomaly was found."),
    reason_code("expected-anomaly-missing", ReasonScope::Run, "An expected anomaly was not found."),
    reason_code("gate-missed", ReasonScope::Run, "A metric violates a threshold that the suite sets."),
    reason_code("gate-not-measured", ReasonScope::Run, "A metric with a threshold in the suite could not be measured."),
    reason_code("harness-error", ReasonScope::Run, "The run failed: Tribunal had an error, or the system was never ready. See the verdict's `claim` for details."),
    reason_code("fault-audit", ReasonScope::Run, "The traffic contradicts a fault: a killed or paused node answered, or a cut link delivered data. No checker ran."),
    reason_code("interrupted", ReasonScope::Run, "The run was stopped early. No violation had been found by then."),
    reason_code("unknown", ReasonScope::Run, "A checker could not decide, and gave no reason."),
    reason_code("self-check", ReasonScope::Inconclusive, "A checker found a violation that the verifier did not confirm. Please report this as a bug."),
    reason_code("budget", ReasonScope::Inconclusive, "A checker exhausted its budget of steps or memory."),
    reason_code("budget-time", ReasonScope::Inconclusive, "The checkers ran out of time. Raise the limit with `judge: time`."),
    reason_code("budget-memory", ReasonScope::Inconclusive, "The checkers ran out of memory. Raise the limit with `judge: memory_mib`."),
    reason_code("not-judged", ReasonScope::Inconclusive, "The process that runs the checkers exited before this checker gave a verdict."),
    reason_code("too-wide", ReasonScope::Inconclusive, "Too many operations were concurrent for the checker to search."),
    reason_code("too-large", ReasonScope::Inconclusive, "The history is larger than the checker supports. The reason's text states the limit."),
    reason_code("ambiguous", ReasonScope::Inconclusive, "It is not clear which write a read returned."),
    reason_code("not-unique", ReasonScope::Inconclusive, "A value was written more than once, so it is not clear which write a read returned."),
    reason_code("mixed", ReasonScope::Inconclusive, "One key was used with operations of different data types."),
    reason_code("unsupported", ReasonScope::Inconclusive, "The history contains operations or answers that the checker does not support."),
    reason_code("late-update", ReasonScope::Inconclusive, "Replicas differ, but indeterminate updates that took effect late may explain this."),
    reason_code("undrained", ReasonScope::Inconclusive, "A queue was not emptied at the end, so missing elements may still be in it."),
    reason_code("unsettled", ReasonScope::Inconclusive, "The record ends before its final reads, or before the replicas could converge."),
    reason_code("malformed-journal", ReasonScope::Inconclusive, "The message journal is inconsistent."),
    reason_code("never-served", ReasonScope::Inconclusive, "A node exited before it was ever ready. It may have been started with wrong arguments."),
    reason_code("disk-full", ReasonScope::Inconclusive, "A node exited because the disk of this machine was full."),
    reason_code("untranslated-deadlines", ReasonScope::Inconclusive, "A node under a clock fault may have waited in a way that Tribunal cannot adapt to its clocks, such as io_uring."),
    reason_code("machine-stood-still", ReasonScope::Inconclusive, "This machine stalled, or Tribunal was suspended, which may explain a late recovery, an error or an exit."),
    reason_code("not-answering", ReasonScope::Inconclusive, "At the end of the run, a node was down, or operations were no longer acknowledged. The system may not have recovered."),
    reason_code("partial", ReasonScope::Inconclusive, "Operations of an imported history were skipped, and may have changed values that other operations read."),
    reason_code(LOST_EVIDENCE, ReasonScope::Inconclusive, "Part of the record was lost or unparsable, and could hide a violation."),
];

/// The reason codes for a run that has too little evidence to pass.
pub static TOO_LITTLE: [ReasonCode; 2] = [
    reason_code(
        "vacuous",
        ReasonScope::Insufficient,
        "There was nothing for the checker to judge.",
    ),
    reason_code(
        "insufficient",
        ReasonScope::Insufficient,
        "There is less evidence than the plan requires.",
    ),
];

/// All codes except the names of anomalies.
pub fn all() -> impl Iterator<Item = &'static ReasonCode> {
    REASONS.iter().chain(&TOO_LITTLE)
}

/// Finds a reason by its code.
pub fn find(code: &str) -> Option<&'static ReasonCode> {
    all().find(|reason| reason.code == code)
}
