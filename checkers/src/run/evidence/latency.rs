//! The latency of operations, and the fraction of operations that were answered while no fault was
//! active.

use tribunal_results::verdict::{AnswerCounts, LatencySummary};
use tribunal_results::{Call, History, Nanos};

use super::availability::is_served;

/// The latency of the successful operations; `None` if there were none.
pub(super) fn summarize_latency(history: &History) -> Option<LatencySummary> {
    let ok = history.calls().iter().filter(|call| call.is_ok());
    let latencies = ok.filter_map(|call| Some(call.completed?.time - call.invoked.time));
    let mut latencies: Vec<Nanos> = latencies.collect();
    latencies.sort_unstable();
    Some(LatencySummary {
        median: quantile(&latencies, 1, 2)?,
        p99: quantile(&latencies, 99, 100)?,
    })
}

/// The nearest-rank quantile `numerator / denominator` of sorted values; `None` if there are none.
pub(super) fn quantile(sorted: &[Nanos], numerator: usize, denominator: usize) -> Option<Nanos> {
    let rank = (sorted.len() * numerator).div_ceil(denominator);
    sorted.get(rank.checked_sub(1)?).copied()
}

/// Counts the operations that overlapped no fault, and how many of them were answered.
pub(super) fn count_undisturbed_operations<'a>(
    history: &'a History,
    overlaps_fault: impl Fn(&&'a Call) -> bool,
) -> Option<AnswerCounts> {
    let undisturbed = history.calls().iter().filter(|call| !overlaps_fault(call));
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
        assert_eq!(quantile(&sorted, 1, 2), Some(100));
        assert_eq!(quantile(&sorted, 99, 100), Some(198));
        assert_eq!(quantile(&[7], 99, 100), Some(7));
        assert_eq!(quantile(&[], 99, 100), None);
    }
}
