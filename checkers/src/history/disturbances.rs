//! The periods in which a system may lag: while a fault is active, or a node is starting.

use std::collections::BTreeMap;

use tribunal_results::history::timeline::FaultLog;
use tribunal_results::{History, Nanos, NodeState};

/// The start of each period, in order, with the latest end among the periods up to it.
pub(crate) struct Disturbances(Vec<(Nanos, Nanos)>);

impl Disturbances {
    pub(crate) fn new(history: &History) -> Self {
        let mut periods = Vec::from_iter(FaultLog::of(history).periods());
        let mut starting = BTreeMap::new();
        for (time, event) in history.node_events() {
            periods.extend(starting.remove(&event.node).map(|since| (since, *time)));
            if event.state == NodeState::Starting {
                starting.insert(&event.node, *time);
            }
        }
        periods.extend(starting.into_values().map(|since| (since, Nanos::MAX)));
        Self::from_periods(periods)
    }

    pub(crate) fn from_periods(mut periods: Vec<(Nanos, Nanos)>) -> Self {
        periods.sort_unstable();
        let mut latest = 0;
        for (_, end) in &mut periods {
            latest = latest.max(*end);
            *end = latest;
        }
        Self(periods)
    }

    /// When all periods that have begun by `time` are over. That may be later than `time`.
    pub(crate) fn calm_since(&self, time: Nanos) -> Nanos {
        let begun = self.0.partition_point(|(start, _)| *start <= time);
        self.0[..begun].last().map_or(0, |(_, end)| *end)
    }

    pub(crate) fn is_calm(&self, from: Nanos, to: Nanos) -> bool {
        self.calm_since(to) <= from
    }

    /// The length of the longest calm period between two times.
    pub(crate) fn longest_calm(&self, from: Nanos, to: Nanos) -> Nanos {
        let ends = std::iter::once(0).chain(self.0.iter().map(|(_, end)| *end));
        let starts = self.0.iter().map(|(start, _)| *start).chain([to]);
        let lengths = ends
            .zip(starts)
            .map(|(end, start)| start.min(to).saturating_sub(end.max(from)));
        lengths.max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calm_periods_lie_between_overlapping_disturbances() {
        let disturbances = Disturbances::from_periods(vec![(10, 50), (20, 30), (70, 80)]);
        for (from, to, length) in [
            (0, 90, 20),
            (3, 55, 7),
            (15, 45, 0),
            (60, 200, 120),
            (65, 55, 0),
        ] {
            assert_eq!(disturbances.longest_calm(from, to), length);
        }
    }
}
