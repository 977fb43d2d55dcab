//! The rows of the tables about faults.

use super::effects::{FaultEffect, IntervalPerformance};
use super::text::{self, clip, count, duration, instant, percent};
use super::{CELL_MAX, RunReport};
use crate::verdict::active_faults::{ACTIVE_AT_THE_END, is_active_at_the_end};
use crate::{FaultSpan, Nanos};

/// Stands for a figure that was not measured.
const UNMEASURED: &str = "–";

/// Which fault was injected, when, and the evidence that it took effect.
pub(super) struct FaultRow<'a> {
    pub id: u64,
    pub fault: &'a str,
    pub colour: &'a str,
    pub description: String,
    pub from: String,
    /// The time range, for a link to the timeline.
    pub link: String,
    pub lasted: String,
    pub effect: &'static str,
    /// The style of the effect.
    pub class: &'static str,
    pub proof: String,
}

/// Whether a fault took effect: the words, and the name of their style.
pub(super) fn describe_effect(span: &FaultSpan) -> (&'static str, &'static str) {
    match span.bit {
        _ if span.skipped.is_some() => ("skipped", "skipped"),
        _ if is_active_at_the_end(span) => (ACTIVE_AT_THE_END, "unknown"),
        Some(true) => ("took effect", "yes"),
        Some(false) => ("without effect", "no"),
        None => ("effect unknown", "unknown"),
    }
}

pub(super) fn fault_row<'a>(report: &RunReport<'a>, span: &'a FaultSpan) -> FaultRow<'a> {
    let proof = match &span.skipped {
        Some(reason) => reason.clone(),
        None => {
            let proofs: Vec<String> = span.proof.iter().map(text::proof).collect();
            proofs.join(" → healed: ")
        }
    };
    let description = match span.what.as_str() {
        "" => format!("{} {}", span.fault, span.nodes.join(", ")),
        text => text.to_owned(),
    };
    let (effect, class) = describe_effect(span);
    FaultRow {
        id: span.id,
        fault: &span.fault,
        colour: report.fault_colour(&span.fault),
        description: clip(&description, CELL_MAX).into_owned(),
        from: instant(span.from),
        link: format_fault_range(report, span),
        lasted: match span.to {
            Some(to) => duration(to.saturating_sub(span.from)),
            None => "to the end".into(),
        },
        effect,
        class,
        proof: clip(&proof, CELL_MAX).into_owned(),
    }
}

/// A fault that was never healed lasts until the history ends.
pub(super) fn format_fault_range(report: &RunReport<'_>, span: &FaultSpan) -> String {
    let end = report.history.end().map_or(0, |stamp| stamp.time);
    format_timeline_range(span.from, span.to.unwrap_or(end))
}

/// An interval with some time before and after, as `1.200s..1.400s`.
pub(super) fn format_timeline_range(from: Nanos, to: Nanos) -> String {
    let to = to.max(from);
    let margin = ((to - from) / 4).max(10_000_000);
    let seconds = |time: Nanos| {
        let ms = time / 1_000_000;
        format!("{}.{:03}s", ms / 1_000, ms % 1_000)
    };
    format!(
        "{}..{}",
        seconds(from.saturating_sub(margin)),
        seconds(to.saturating_add(margin))
    )
}

/// Rate, latency and errors before, during and after a fault.
pub(super) struct EffectRow<'a> {
    pub fault: String,
    pub colour: &'a str,
    pub link: String,
    /// Successful operations per second.
    pub rates: [String; 3],
    pub p99: [String; 3],
    /// The fraction of operations that failed or are indeterminate.
    pub error_shares: [String; 3],
    /// How long after the heal the earlier rate was back.
    pub rate_restored: String,
}

pub(super) fn effect_row<'a>(
    report: &RunReport<'a>,
    span: &FaultSpan,
    effect: &FaultEffect,
) -> EffectRow<'a> {
    let after = span.to.map(|_| effect.after);
    let intervals = [Some(effect.before), Some(effect.during), after];
    let cells = |format: fn(IntervalPerformance) -> Option<String>| {
        intervals.map(|interval| {
            interval
                .and_then(format)
                .unwrap_or_else(|| UNMEASURED.into())
        })
    };
    EffectRow {
        fault: clip(span.description(), 120).into_owned(),
        colour: report.fault_colour(&span.fault),
        link: format_fault_range(report, span),
        rates: cells(|interval| Some(count(interval.rate.round() as u64))),
        p99: cells(|interval| interval.p99.map(duration)),
        error_shares: cells(|interval| Some(percent(interval.error_share))),
        rate_restored: match (effect.measured, effect.recovered) {
            _ if is_active_at_the_end(span) => ACTIVE_AT_THE_END.into(),
            (false, _) => UNMEASURED.into(),
            (true, None) => "never".into(),
            (true, Some(0)) => "at once".into(),
            (true, Some(after)) => duration(after),
        },
    }
}
