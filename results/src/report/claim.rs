//! What runs prove about the system, statistically.

use super::text::{count, percent, small_percent};
use crate::statistics::{MeasuredRate, trials_for};
use crate::{ResultClass, RunVerdict};

/// The report suggests how many passing runs are needed to show that the failure rate is below this
/// value.
const TARGET_FAILURE_RATE: f64 = 0.01;

/// Describes what one run proves, and under which assumptions.
pub(super) fn describe_run(verdict: &RunVerdict) -> Option<String> {
    match verdict.class {
        ResultClass::Pass if verdict.expected.is_empty() => Some(describe_pass(verdict)),
        ResultClass::Violation | ResultClass::Pass if verdict.headline().is_some() => {
            Some(describe_violation())
        }
        ResultClass::Inconclusive | ResultClass::Insufficient => {
            Some("This run proves neither that the system is correct nor that it has a bug.".into())
        }
        _ => None,
    }
}

fn describe_pass(verdict: &RunVerdict) -> String {
    let total = verdict.evidence.total;
    let answered = total.ok;
    let bound = MeasuredRate::of(0, answered).below();
    format!(
        "No anomaly in {} operations that took effect. Assuming that operations go wrong \
         independently, the probability per operation is below {} at 95 % confidence. One seed \
         covers few of the possible schedules: {} passing runs with different seeds would show \
         that fewer than {} of all runs fail.",
        count(answered),
        small_percent(bound),
        count(trials_for(TARGET_FAILURE_RATE)),
        percent(TARGET_FAILURE_RATE),
    )
}

/// Describes what several runs prove, given how many of them failed.
pub fn of_runs(failed: MeasuredRate) -> String {
    let MeasuredRate { hits, trials, .. } = failed;
    let runs = format!("{} of {} runs failed", count(hits), count(trials));
    match (hits, trials) {
        (_, 0) => "no run had a verdict, so nothing is proven".into(),
        (0, _) => format!(
            "{runs}: a failure rate below {} at 95 % confidence",
            small_percent(failed.below())
        ),
        _ => format!("{runs}: {}", interval(failed)),
    }
}

/// A measured rate with its interval: `25 % (95 % interval 14–39 %)`.
pub fn interval(rate: MeasuredRate) -> String {
    let bound = |share: f64| small_percent(share).trim_end_matches(" %").to_owned();
    let (low, high) = (bound(rate.low), bound(rate.high));
    format!(
        "{} (95 % interval {low}–{high} %)",
        small_percent(rate.share())
    )
}

fn describe_violation() -> String {
    let rate = MeasuredRate::of(1, 1);
    format!(
        "One anomaly proves a bug: no correct execution gives these results. How often the \
         bug appears is unknown: one failure in one run is consistent with {:.0}–{:.0} % of all \
         runs failing, at 95 % confidence.",
        rate.low * 100.0,
        rate.high * 100.0
    )
}
