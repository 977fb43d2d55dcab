//! Measures how long a system takes to replace its leader, which no run without faults can show.

use tribunal_nemesis::profile::{FaultClass, FaultScope};
use tribunal_results::History;

/// In seconds. A leader that hands over as it exits is replaced sooner than faults can follow each other.
const FAILOVER_MIN: f64 = 0.05;

/// The times from a fault to the first new leader during it, in seconds, sorted.
#[derive(Clone, Default)]
pub(super) struct FailoverTimes(Vec<f64>);

impl FailoverTimes {
    /// The faults of `history` must not overlap, or a failover could have begun before its fault.
    pub(super) fn add_run(&mut self, history: &History) {
        for span in history.fault_spans() {
            let may_depose = tribunal_nemesis::find(&span.fault)
                .map(|fault| fault.profile())
                .is_some_and(|profile| {
                    matches!(profile.class, FaultClass::Crash | FaultClass::Outage)
                        && profile.scope != FaultScope::External
                });
            let during = span.from..span.to.unwrap_or(span.from);
            let election = history
                .leader_events()
                .iter()
                .find(|(time, event)| event.leads && during.contains(time));
            self.0.extend(
                election
                    .filter(|_| may_depose)
                    .map(|(time, _)| (time - span.from) as f64 / 1e9),
            );
        }
        self.0.sort_by(f64::total_cmp);
    }

    /// The slower ones include split votes, and status probes that waited for a paused node.
    pub(super) fn lower_quartile(&self) -> Option<f64> {
        self.0.get(self.0.len() / 4).copied()
    }

    pub(super) fn median(&self) -> Option<f64> {
        self.0
            .get(self.0.len() / 2)
            .map(|time| time.max(FAILOVER_MIN))
    }
}
