//! Latency and throughput: by kind of operation over the whole run, and over time.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::ReportError;
use super::text::{count, describe_failures, duration};
use crate::statistics::percentile;
use crate::verdict::OutcomeCounts;
use crate::{Call, History, Nanos, Outcome};

/// The number of intervals into which a run is divided.
const BUCKETS: u64 = 120;
/// The largest latency of the histogram: one hour, in nanoseconds.
const LATENCY_MAX: u64 = 3_600_000_000_000;
/// The name of the table row and of the time series that combine all kinds of operations.
pub(super) const ALL: &str = "all";

/// The outcome counts of one kind of operation, and the latencies of those that succeeded.
pub(super) struct KindLatency {
    /// The kind, or [`ALL`].
    pub kind: String,
    /// The numbers of ok, failed and indeterminate operations.
    pub counts: [String; 3],
    /// The 50th, 90th and 99th percentiles and the maximum; empty if no operation succeeded.
    pub quantiles: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct PerformanceSeries {
    width: Nanos,
    /// One series per kind, and one for [`ALL`].
    kinds: BTreeMap<String, KindSeries>,
}

#[derive(Serialize)]
struct KindSeries {
    /// Operations by outcome, including those that never completed.
    ok: Vec<u64>,
    fail: Vec<u64>,
    info: Vec<u64>,
    /// Percentiles of the latency of successful operations, in nanoseconds; 0 if there were none.
    p50: Vec<Nanos>,
    p95: Vec<Nanos>,
    p99: Vec<Nanos>,
}

/// The 50th, 90th and 99th percentiles and the maximum; `None` without latencies.
pub fn latency_quantiles(
    latencies: impl Iterator<Item = Nanos>,
) -> Result<Option<[Nanos; 4]>, ReportError> {
    let mut histogram = Histogram::<u32>::new_with_bounds(1, LATENCY_MAX, 4)?;
    latencies.for_each(|latency| histogram.saturating_record(latency));
    let quantiles = [0.5, 0.9, 0.99, 1.0].map(|quantile| histogram.value_at_quantile(quantile));
    Ok((!histogram.is_empty()).then_some(quantiles))
}

/// The latencies of all operations together, then of each kind that occurs.
pub(super) fn latencies_by_kind(history: &History) -> Result<Vec<KindLatency>, ReportError> {
    let kinds = group_by_kind(history);
    let mut rows = Vec::with_capacity(kinds.len());
    for (kind, calls) in kinds {
        let quantiles = latency_quantiles(calls.iter().filter_map(|call| ok_latency(call)))?;
        let mut counts = OutcomeCounts::default();
        let mut refusals = 0;
        for call in calls {
            count_outcome(&mut counts, call);
            refusals += u64::from(call.outcome.is_refusal());
        }
        let failures = match refusals {
            0 => count(counts.fail),
            _ => describe_failures(counts.fail, refusals),
        };
        rows.push(KindLatency {
            kind,
            counts: [count(counts.ok), failures, count(counts.info)],
            quantiles: quantiles.into_iter().flatten().map(duration).collect(),
        });
    }
    Ok(rows)
}

pub(super) fn series_over_time(history: &History) -> PerformanceSeries {
    let end = history.end().map_or(0, |stamp| stamp.time);
    // Round up, so that the last event falls into the last bucket and the width is never zero.
    let width = end / BUCKETS + 1;
    let kinds = group_by_kind(history).into_iter();
    let kinds = kinds.map(|(kind, calls)| (kind, kind_series(&calls, width)));
    PerformanceSeries {
        width,
        kinds: kinds.collect(),
    }
}

fn kind_series(calls: &[&Call], width: Nanos) -> KindSeries {
    let mut buckets: Vec<Vec<&Call>> = vec![Vec::new(); usize::try_from(BUCKETS).unwrap_or(0)];
    for call in calls {
        let at = call.completed.unwrap_or(call.invoked).time / width;
        if let Some(bucket) = usize::try_from(at).ok().and_then(|at| buckets.get_mut(at)) {
            bucket.push(call);
        }
    }
    let mut series = KindSeries {
        ok: Vec::new(),
        fail: Vec::new(),
        info: Vec::new(),
        p50: Vec::new(),
        p95: Vec::new(),
        p99: Vec::new(),
    };
    for bucket in buckets {
        let mut counts = OutcomeCounts::default();
        bucket
            .iter()
            .for_each(|call| count_outcome(&mut counts, call));
        let mut latencies: Vec<Nanos> = bucket.into_iter().filter_map(ok_latency).collect();
        latencies.sort_unstable();
        series.ok.push(counts.ok);
        series.fail.push(counts.fail);
        series.info.push(counts.info);
        let percentile = |percent| percentile(&latencies, percent).unwrap_or(0);
        series.p50.push(percentile(50));
        series.p95.push(percentile(95));
        series.p99.push(percentile(99));
    }
    series
}

/// Groups the calls by kind of operation, in the order in which reports list the kinds. The first
/// group is [`ALL`], which contains every call.
fn group_by_kind(history: &History) -> Vec<(String, Vec<&Call>)> {
    let calls = history.calls();
    if calls.is_empty() {
        return Vec::new();
    }
    let mut kinds = BTreeMap::new();
    for call in calls {
        let of_kind: &mut Vec<&Call> = kinds.entry(call.operation.kind()).or_default();
        of_kind.push(call);
    }
    let named = kinds
        .into_iter()
        .map(|(kind, calls)| (kind.name().into(), calls));
    std::iter::once((ALL.into(), calls.iter().collect()))
        .chain(named)
        .collect()
}

fn ok_latency(call: &Call) -> Option<Nanos> {
    let completed = call.completed.filter(|_| call.is_ok())?;
    Some(completed.time - call.invoked.time)
}

fn count_outcome(counts: &mut OutcomeCounts, call: &Call) {
    match call.outcome {
        Outcome::Ok(_) => counts.ok += 1,
        Outcome::Fail(_) => counts.fail += 1,
        Outcome::Info(_) => counts.info += 1,
    }
}
