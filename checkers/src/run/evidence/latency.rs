//! The latency of operations, and the fraction of operations that were answered while no fault was
//! active.

use tribunal_results::history::suspensions::Suspensions;
use tribunal_results::history::timeline::is_served;
use tribunal_results::statistics::percentile;
use tribunal_results::verdict::{AnswerCounts, LatencySummary};
use tribunal_results::{Call, History, Nanos};

/// The calls that no suspension of the controller has delayed.
pub(super) fn measurable_calls(history: &History) -> impl Iterator<Item = &Call> {
    let suspensions = Suspensions::of(history);
    history
        .calls()
        .iter()
        .filter(move |call| !suspensions.overlaps(call, 0))
}

/// The latency of the successful operations; `None` if there were none.
pub(super) fn summarize_latency(history: &History) -> Option<LatencySummary> {
    let ok = measurable_calls(history).filter(|call| call.is_ok());
    let latencies = ok.filter_map(|call| Some(call.completed?.time - call.invoked.time));
    let mut latencies: Vec<Nanos> = latencies.collect();
    latencies.sort_unstable();
    Some(LatencySummary {
        median: percentile(&latencies, 50)?,
        p99: percentile(&latencies, 99)?,
    })
}

/// Counts the operations that overlapped no fault, and how many of them were answered.
pub(super) fn count_undisturbed_operations<'a>(
    history: &'a History,
    overlaps_fault: impl Fn(&&'a Call) -> bool,
) -> Option<AnswerCounts> {
    let undisturbed = measurable_calls(history).filter(|call| !overlaps_fault(call));
    let mut counts = AnswerCounts::default();
    for call in undisturbed {
        counts.asked += 1;
        counts.answered += u64::from(is_served(&call.outcome));
    }
    (counts.asked > 0).then_some(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_of_the_nearest_rank() {
        let sorted: Vec<Nanos> = (1..=200).collect();
        assert_eq!(percentile(&sorted, 50), Some(100));
        assert_eq!(percentile(&sorted, 99), Some(198));
        assert_eq!(percentile(&[7], 99), Some(7));
        assert_eq!(percentile::<Nanos>(&[], 99), None);
    }
}
