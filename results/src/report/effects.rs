//! The effect of each fault on clients: rate, latency and errors, and the time to recover.

use crate::statistics::percentile;
use crate::{FaultSpan, History, Nanos, Outcome};

/// Performance during a fault is compared with an interval before it and an interval after it.
/// These are the minimum and maximum length of those intervals, in nanoseconds.
const MARGIN_RANGE: (Nanos, Nanos) = (50_000_000, 1_000_000_000);
/// The sliding window over which throughput is measured to detect recovery.
const RECOVERY_WINDOW: Nanos = 100_000_000;
const RECOVERY_STEP: Nanos = 10_000_000;
/// How long after healing to search for recovery.
const RECOVERY_MAX: Nanos = 60_000_000_000;
/// The system counts as recovered once its throughput reaches this fraction of the throughput
/// before the fault.
const RECOVERY_SHARE: f64 = 0.8;
/// The minimum number of successful operations before a fault that is needed to measure recovery.
const OPERATIONS_MIN: usize = 5;
/// The maximum number of completions that are examined, over all faults.
const COMPLETIONS_MAX: usize = 8_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct IntervalPerformance {
    /// Successful operations per second.
    pub rate: f64,
    /// The 99th percentile of their latency; `None` if there were none.
    pub p99: Option<Nanos>,
    /// The fraction of operations that failed or are indeterminate, from 0 to 1.
    pub error_share: f64,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct FaultEffect {
    /// The index of the fault in the list of spans.
    pub span: usize,
    pub before: IntervalPerformance,
    pub during: IntervalPerformance,
    pub after: IntervalPerformance,
    /// The time from healing until throughput is back at 80 % of its earlier rate, if known.
    pub recovered: Option<Nanos>,
    /// Whether there were enough operations before the fault to measure the recovery.
    pub measured: bool,
}

/// A completion: its time, its latency, and whether it was ok.
type CompletionSample = (Nanos, Nanos, bool);

/// Measures the effect of each injected fault on clients, in the order of injection. Later faults
/// are omitted once [`COMPLETIONS_MAX`] completions have been examined.
pub(super) fn measure_fault_effects(history: &History, spans: &[FaultSpan]) -> Vec<FaultEffect> {
    let end = history.end().map_or(0, |stamp| stamp.time);
    let calls = history.calls().iter();
    let mut completions: Vec<CompletionSample> = calls
        .filter_map(|call| {
            let completed = call.completed?;
            let latency = completed.time.saturating_sub(call.invoked.time);
            let ok = matches!(call.outcome, Outcome::Ok(_));
            Some((completed.time, latency, ok))
        })
        .collect();
    completions.sort_unstable_by_key(|(time, ..)| *time);
    let ok: Vec<Nanos> = completions
        .iter()
        .filter(|sample| sample.2)
        .map(|sample| sample.0)
        .collect();
    let mut budget = COMPLETIONS_MAX;
    let injected = spans
        .iter()
        .enumerate()
        .filter(|(_, s)| s.skipped.is_none());
    injected
        .map_while(|(index, span)| {
            let to = span.to.unwrap_or(end).max(span.from);
            let margin = (to - span.from).clamp(MARGIN_RANGE.0, MARGIN_RANGE.1);
            let windows = [
                (span.from.saturating_sub(margin), span.from),
                (span.from, to),
                (to, to.saturating_add(margin).min(end)),
            ];
            let [before, during, after] =
                windows.map(|(from, to)| completions_between(&completions, from, to));
            // Overlapping faults scan the same completions again, so bound the total work.
            budget = budget.checked_sub(before.len() + during.len() + after.len() + 1)?;
            let widths = windows.map(|(from, to)| to.saturating_sub(from));
            let baseline = measure_interval(before, widths[0]);
            let measured = before.iter().filter(|sample| sample.2).count() >= OPERATIONS_MIN
                && span.to.is_some();
            Some(FaultEffect {
                span: index,
                recovered: measured
                    .then(|| recovery_time(&ok, to, end, baseline.rate))
                    .flatten(),
                before: baseline,
                during: measure_interval(during, widths[1]),
                after: measure_interval(after, widths[2]),
                measured,
            })
        })
        .collect()
}

fn completions_between(
    completions: &[CompletionSample],
    from: Nanos,
    to: Nanos,
) -> &[CompletionSample] {
    let first = completions.partition_point(|(time, ..)| *time < from);
    let last = completions.partition_point(|(time, ..)| *time < to);
    completions.get(first..last).unwrap_or_default()
}

fn measure_interval(completions: &[CompletionSample], duration: Nanos) -> IntervalPerformance {
    let mut latencies: Vec<Nanos> = completions
        .iter()
        .filter(|sample| sample.2)
        .map(|sample| sample.1)
        .collect();
    if completions.is_empty() || duration == 0 {
        return IntervalPerformance::default();
    }
    latencies.sort_unstable();
    let ok = latencies.len();
    IntervalPerformance {
        rate: ok as f64 / (duration as f64 / 1e9),
        p99: percentile(&latencies, 99),
        error_share: (completions.len() - ok) as f64 / completions.len() as f64,
    }
}

/// Returns the time from `healed_at` until throughput is back near `rate_before` operations per
/// second; `None` if that does not happen soon enough. `ok_times` holds the sorted times of all
/// successful completions.
fn recovery_time(
    ok_times: &[Nanos],
    healed_at: Nanos,
    history_end: Nanos,
    rate_before: f64,
) -> Option<Nanos> {
    let required = rate_before * RECOVERY_SHARE * (RECOVERY_WINDOW as f64 / 1e9);
    let until = history_end.min(healed_at.saturating_add(RECOVERY_MAX));
    let count_before = |time: Nanos| ok_times.partition_point(|ok_time| *ok_time < time);
    let mut from = healed_at;
    // Slide a window forward from the healing until it holds enough successful operations.
    while from.saturating_add(RECOVERY_WINDOW) <= until {
        if (count_before(from + RECOVERY_WINDOW) - count_before(from)) as f64 >= required {
            return Some(from - healed_at);
        }
        from += RECOVERY_STEP;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Nanos = 1_000_000;

    /// One operation each millisecond, none from 100 ms to 230 ms.
    fn sample_completions() -> Vec<CompletionSample> {
        let is_active = |ms: &u64| !(100..230).contains(ms);
        (0..500)
            .filter(is_active)
            .map(|ms| (ms * MS, 2 * MS, true))
            .collect()
    }

    #[test]
    fn recovery_needs_80_percent_of_the_earlier_rate() {
        let completions = sample_completions();
        let before = measure_interval(completions_between(&completions, 0, 100 * MS), 100 * MS);
        assert_eq!(
            before,
            IntervalPerformance {
                rate: 1_000.0,
                p99: Some(2 * MS),
                error_share: 0.0
            }
        );
        let ok: Vec<Nanos> = completions.iter().map(|sample| sample.0).collect();
        assert_eq!(
            recovery_time(&ok, 200 * MS, 500 * MS, before.rate),
            Some(10 * MS)
        );
        assert_eq!(recovery_time(&ok, 450 * MS, 500 * MS, before.rate), None);
    }

    #[test]
    fn empty_interval_has_no_rate_and_no_latency() {
        assert_eq!(measure_interval(&[], 100), IntervalPerformance::default());
        assert_eq!(
            measure_interval(&[(1, 1, false)], 1_000_000_000).error_share,
            1.0
        );
    }
}
