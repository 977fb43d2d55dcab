//! The effect of each fault on clients: rate, latency and errors, and the time to recover.

use crate::statistics::percentile;
use crate::{FaultSpan, History, Nanos, Outcome};

/// The shortest and the longest interval that is measured before and after a fault.
const STRETCH: (Nanos, Nanos) = (50_000_000, 1_000_000_000);
/// The interval over which the rate is measured to detect that it has recovered.
const RECOVERY_WINDOW: Nanos = 100_000_000;
const RECOVERY_STEP: Nanos = 10_000_000;
/// How long after the healing the recovery is searched for.
const RECOVERY_MAX: Nanos = 60_000_000_000;
/// The share of the earlier rate that counts as recovered.
const RECOVERY_SHARE: f64 = 0.8;
/// The number of operations before a fault that are needed to measure the recovery.
const OPERATIONS_MIN: usize = 5;
/// The highest number of completions that are examined, for all faults together.
const WORK_MAX: usize = 8_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct IntervalPerformance {
    /// Operations that ended ok, per second.
    pub rate: f64,
    /// The 99th percentile of their latency; `None` if there were none.
    pub p99: Option<Nanos>,
    /// The share of operations that failed or ended unknown, from 0 to 1.
    pub other: f64,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct FaultEffect {
    /// The place of the fault among the spans.
    pub span: usize,
    pub before: IntervalPerformance,
    pub during: IntervalPerformance,
    pub after: IntervalPerformance,
    /// From the healing until the rate is four fifths of the former; `None` if that is unknown.
    pub recovered: Option<Nanos>,
    /// Whether there were enough operations before the fault to measure the recovery.
    pub measured: bool,
}

/// A completion: when, after how long, and whether it was ok.
type CompletionSample = (Nanos, Nanos, bool);

/// The effects of the injected faults, in order; fewer if there are too many operations.
pub(super) fn of(history: &History, spans: &[FaultSpan]) -> Vec<FaultEffect> {
    let end = history.end().map_or(0, |stamp| stamp.time);
    let calls = history.calls().iter();
    let mut ended: Vec<CompletionSample> = calls
        .filter_map(|call| {
            let completed = call.completed?;
            let took = completed.time.saturating_sub(call.invoked.time);
            let ok = matches!(call.outcome, Outcome::Ok(_));
            Some((completed.time, took, ok))
        })
        .collect();
    ended.sort_unstable_by_key(|(time, ..)| *time);
    let ok: Vec<Nanos> = ended.iter().filter(|e| e.2).map(|e| e.0).collect();
    let mut work = WORK_MAX;
    let done = spans
        .iter()
        .enumerate()
        .filter(|(_, s)| s.skipped.is_none());
    done.map_while(|(at, span)| {
        let to = span.to.unwrap_or(end).max(span.from);
        let stretch = (to - span.from).clamp(STRETCH.0, STRETCH.1);
        let windows = [
            (span.from.saturating_sub(stretch), span.from),
            (span.from, to),
            (to, to.saturating_add(stretch).min(end)),
        ];
        let [before, during, after] = windows.map(|(from, to)| within(&ended, from, to));
        work = work.checked_sub(before.len() + during.len() + after.len() + 1)?;
        let widths = windows.map(|(from, to)| to.saturating_sub(from));
        let was = measure_interval(before, widths[0]);
        let measured = before.iter().filter(|e| e.2).count() >= OPERATIONS_MIN && span.to.is_some();
        Some(FaultEffect {
            span: at,
            recovered: measured
                .then(|| recovery_time(&ok, to, end, was.rate))
                .flatten(),
            before: was,
            during: measure_interval(during, widths[1]),
            after: measure_interval(after, widths[2]),
            measured,
        })
    })
    .collect()
}

fn within(ended: &[CompletionSample], from: Nanos, to: Nanos) -> &[CompletionSample] {
    let first = ended.partition_point(|(time, ..)| *time < from);
    let last = ended.partition_point(|(time, ..)| *time < to);
    ended.get(first..last).unwrap_or_default()
}

fn measure_interval(ended: &[CompletionSample], width: Nanos) -> IntervalPerformance {
    let mut took: Vec<Nanos> = ended.iter().filter(|e| e.2).map(|e| e.1).collect();
    if ended.is_empty() || width == 0 {
        return IntervalPerformance::default();
    }
    took.sort_unstable();
    let ok = took.len();
    IntervalPerformance {
        rate: ok as f64 / (width as f64 / 1e9),
        p99: percentile(&took, 99),
        other: (ended.len() - ok) as f64 / ended.len() as f64,
    }
}

/// The time from the healing until the rate has recovered, by the times of `ok` answers.
fn recovery_time(ok: &[Nanos], cure: Nanos, end: Nanos, rate: f64) -> Option<Nanos> {
    let enough = rate * RECOVERY_SHARE * (RECOVERY_WINDOW as f64 / 1e9);
    let until = end.min(cure.saturating_add(RECOVERY_MAX));
    let before = |time: Nanos| ok.partition_point(|at| *at < time);
    let mut from = cure;
    while from.saturating_add(RECOVERY_WINDOW) <= until {
        if (before(from + RECOVERY_WINDOW) - before(from)) as f64 >= enough {
            return Some(from - cure);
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
    fn ended() -> Vec<CompletionSample> {
        let quiet = |ms: &u64| !(100..230).contains(ms);
        (0..500)
            .filter(quiet)
            .map(|ms| (ms * MS, 2 * MS, true))
            .collect()
    }

    #[test]
    fn the_rate_is_back_when_four_fifths_of_it_are() {
        let ended = ended();
        let before = measure_interval(within(&ended, 0, 100 * MS), 100 * MS);
        assert_eq!(
            before,
            IntervalPerformance {
                rate: 1_000.0,
                p99: Some(2 * MS),
                other: 0.0
            }
        );
        let ok: Vec<Nanos> = ended.iter().map(|e| e.0).collect();
        assert_eq!(
            recovery_time(&ok, 200 * MS, 500 * MS, before.rate),
            Some(10 * MS)
        );
        assert_eq!(recovery_time(&ok, 450 * MS, 500 * MS, before.rate), None);
    }

    #[test]
    fn nothing_is_no_rate_and_no_latency() {
        assert_eq!(measure_interval(&[], 100), IntervalPerformance::default());
        assert_eq!(measure_interval(&[(1, 1, false)], 1_000_000_000).other, 1.0);
    }
}
