//! The calls and the time that an anomaly covers, for its drawings and for the timeline.

use super::RunReport;
use super::holds::AnomalyHolds;
use crate::{Anomaly, Call, Nanos, Verdict};

/// The most calls of an anomaly that are drawn.
pub(super) const CALLS_MAX: usize = 40;

/// The start and end of an anomaly. For a lock, this is the period in which several clients held it.
pub(super) fn anomaly_span(
    report: &RunReport<'_>,
    verdict: &Verdict,
    anomaly: &Anomaly,
) -> (Nanos, Nanos) {
    let anomaly_holds = AnomalyHolds::new(verdict, &anomaly_calls(report, anomaly));
    anomaly_holds
        .violation_span()
        .unwrap_or_else(|| (anomaly.span.0, anomaly.shown_at(report.history)))
}

pub(super) fn anomaly_calls<'a>(report: &RunReport<'a>, anomaly: &Anomaly) -> Vec<&'a Call> {
    let mut calls: Vec<&Call> = anomaly
        .calls
        .iter()
        .take(CALLS_MAX)
        .filter_map(|&index| report.history.call_at(index))
        .collect();
    calls.sort_by_key(|call| call.invoked);
    calls.dedup_by_key(|call| call.invoked.index);
    calls
}
