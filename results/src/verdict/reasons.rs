//! The stable codes of all reasons in verdicts.
//!
//! The `reason` of a run is one of [`REASONS`], or the name of an anomaly, which the checkers define.
//! Codes are never reused; new ones may be added.

earlier_names!(verdict::reasons);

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
    /// The result of a run. No checker uses the code.
    Run,
    /// A checker's *unknown*, which makes a run inconclusive.
    Inconclusive,
    /// A checker's *unknown*, which makes a run insufficient.
    Insufficient,
}

const fn of(code: &'static str, of: ReasonScope, meaning: &'static str) -> ReasonCode {
    ReasonCode { code, of, meaning }
}

/// The code for evidence that was truncated, skipped or unparsable.
pub const LOST_EVIDENCE: &str = "lost-evidence";

/// All codes except [`TOO_LITTLE`] and the names of anomalies.
#[rustfmt::skip]
pub static REASONS: [ReasonCode; 29] = [
    of("valid", ReasonScope::Run, "No checker found a violation, and there is enough evidence."),
    of("expected-anomaly", ReasonScope::Run, "An expected anomaly was found."),
    of("expected-anomaly-missing", ReasonScope::Run, "An expected anomaly was not found."),
    of("gate-missed", ReasonScope::Run, "A metric misses a threshold of the suite."),
    of("gate-not-measured", ReasonScope::Run, "A metric with a threshold in the suite could not be measured."),
    of("harness-error", ReasonScope::Run, "The run failed: Tribunal had an error, or the system was never ready. The claim has the details."),
    of("interrupted", ReasonScope::Run, "The run was stopped before its end, without a violation until then."),
    of("unknown", ReasonScope::Run, "A checker could not decide, and gave no reason."),
    of("self-check", ReasonScope::Inconclusive, "A violation was found but not confirmed. Please report it."),
    of("budget", ReasonScope::Inconclusive, "A checker exhausted its budget of steps or memory."),
    of("budget-time", ReasonScope::Inconclusive, "The checkers took longer than allowed (`judge: time`)."),
    of("budget-memory", ReasonScope::Inconclusive, "The checkers used more memory than allowed (`judge: memory_mib`)."),
    of("not-judged", ReasonScope::Inconclusive, "The process that runs the checkers ended before this checker gave a verdict."),
    of("too-wide", ReasonScope::Inconclusive, "Too many operations were concurrent for the checker to search."),
    of("too-large", ReasonScope::Inconclusive, "The history is larger than the checker supports. The reason names the limit."),
    of("ambiguous", ReasonScope::Inconclusive, "It is not clear which write a read returned."),
    of("not-unique", ReasonScope::Inconclusive, "A value was written more than once, so it is not clear which write a read returned."),
    of("mixed", ReasonScope::Inconclusive, "One key was used with operations of different data types."),
    of("unsupported", ReasonScope::Inconclusive, "The history contains operations or answers that the checker does not support."),
    of("late-update", ReasonScope::Inconclusive, "Replicas differ, but late updates with an unknown outcome may explain this."),
    of("undrained", ReasonScope::Inconclusive, "A queue was not emptied at the end, so missing elements may still be in it."),
    of("unsettled", ReasonScope::Inconclusive, "The record ends before the replicas could converge."),
    of("malformed-journal", ReasonScope::Inconclusive, "The message journal is inconsistent."),
    of("never-served", ReasonScope::Inconclusive, "A node ended before it was ever ready. It may have been started with wrong arguments."),
    of("disk-full", ReasonScope::Inconclusive, "A node ended because the disk of this machine was full."),
    of("machine-stood-still", ReasonScope::Inconclusive, "This machine stalled while the system recovered."),
    of("not-answering", ReasonScope::Inconclusive, "At the end of the run, a node was down, or no operation was acknowledged any more. So it is not certain that the system was alive."),
    of("partial", ReasonScope::Inconclusive, "Operations of an imported history were skipped, and may have changed what others read."),
    of(LOST_EVIDENCE, ReasonScope::Inconclusive, "Part of the record was lost or unparsable, and could hide a violation."),
];

/// The codes for too little evidence.
pub static TOO_LITTLE: [ReasonCode; 2] = [
    of(
        "vacuous",
        ReasonScope::Insufficient,
        "There was nothing for the checker to judge.",
    ),
    of(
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
