//! Finds what only an operator's action excuses, although the suite does not say that it may lose anything.

use std::collections::BTreeSet;

use tribunal_results::history::fault::ActionImpact;
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::text::join;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::is_liveness_checker;
use tribunal_results::{RunRecord, Verdict};

/// The first reason why this verdict is no pass.
fn find_problem(verdict: &Verdict) -> Option<String> {
    let anomaly = verdict
        .anomalies
        .first()
        .map(|anomaly| anomaly.sentence.clone());
    let mut gaps = verdict.all_gaps().into_iter();
    anomaly.or_else(|| gaps.find(|gap| gap.is_required).map(|gap| gap.text))
}

/// Adds a required gap to a verdict that would be no pass if all undeclared actions were routine.
pub(super) fn question_actions(
    record: &RunRecord,
    verdict: Verdict,
    judge: impl Fn(&RunRecord) -> Verdict,
) -> Verdict {
    let may_be_excused =
        record.assume.may_lose_ms.is_some() || HeldUntil::of(&record.history) == HeldUntil::Session;
    if !may_be_excused || is_liveness_checker(&verdict.checker) || find_problem(&verdict).is_some()
    {
        return verdict;
    }
    let faults = record.history.fault_spans();
    let actions = faults.iter().filter_map(|fault| fault.action.as_ref());
    let undeclared = actions.filter(|action| action.impact.is_none());
    let labels = BTreeSet::from_iter(undeclared.map(|action| &action.label));
    if labels.is_empty() {
        return verdict;
    }
    let strict = RunRecord {
        history: record.history.with_default_impact(ActionImpact::Routine),
        ..record.clone()
    };
    let gap = find_problem(&judge(&strict)).map(|problem| {
        let text = format!("only {} excuses this: {problem}", join(labels, " or "));
        let remedy = "give the action `impact: routine` if it must end no session and lose no update, or else \
                      `impact: destructive`";
        Gap::new(GapKind::InsufficientEvidence, text).with_subject("undeclared action").with_remedy(remedy).required()
    });
    verdict.with_gaps(gap)
}
