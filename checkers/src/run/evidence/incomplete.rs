//! Reports the faults that did not do all that their description says.

use std::collections::BTreeMap;

use tribunal_results::FaultSpan;
use tribunal_results::history::fault::Shortfall;
use tribunal_results::history::holds::HolderStrike;
use tribunal_results::history::operator::is_restoration;
use tribunal_results::verdict::gap::{Gap, GapKind};

fn name(span: &FaultSpan) -> &str {
    match is_restoration(span) {
        true => "restoring the members",
        false => &span.fault,
    }
}

/// One gap for each type of fault and each outcome, with the first reason.
pub(super) fn find_gaps(spans: &[FaultSpan]) -> Vec<Gap> {
    let mut found = BTreeMap::new();
    for span in spans {
        if let Some(reason) = span.shortfall() {
            let outcome = if span.is_abandoned() {
                Shortfall::Abandoned
            } else if span.has_unused_group() {
                Shortfall::WithoutEffect
            } else {
                Shortfall::Incomplete
            };
            found.entry((name(span), outcome)).or_insert((0, reason)).0 += 1;
        }
    }
    let gaps = found
        .into_iter()
        .map(|((fault, outcome), (count, reason))| {
            let total = spans.iter().filter(|span| name(span) == fault).count();
            let text = format!(
                "{fault} was {} ({count} of {total}): {reason}",
                outcome.name()
            );
            // The fault did its part if the lock of a struck holder stayed blocked.
            let has_blocked_lock = spans
                .iter()
                .filter(|it| it.fault == fault && it.bit == Some(true))
                .filter_map(HolderStrike::of)
                .any(|it| it.taken_at.is_none());
            Gap::new(
                if has_blocked_lock {
                    GapKind::Hazard
                } else {
                    GapKind::UnusedFault
                },
                text,
            )
            .with_subject(outcome.subject(fault))
        });
    gaps.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_shortfall_is_counted() {
        let proofs = [
            json!(null),
            json!({ "incomplete": "a" }),
            json!({ "incomplete": "b" }),
            json!({ "incomplete": "c", "abandoned": true }),
        ];
        let spans = proofs.map(|proof| FaultSpan {
            fault: "restart".into(),
            proof: vec![proof],
            ..FaultSpan::default()
        });
        assert_eq!(
            Vec::from_iter(find_gaps(&spans).into_iter().map(|gap| gap.text)),
            [
                "restart was abandoned (1 of 4): c",
                "restart was incomplete (2 of 4): a"
            ]
        );
    }
}
