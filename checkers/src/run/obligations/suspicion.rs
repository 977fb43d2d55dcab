//! Names the outage whose deadline a run is waiting for.

use tribunal_results::Nanos;

use super::tracker::ProgressTracker;

/// An outage without a fault, which has not yet reached its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspicion {
    /// Such as "`write` has failed".
    pub symptom: String,
    pub lasted: Nanos,
    pub left: Nanos,
}

impl ProgressTracker {
    pub(super) fn find_suspicion(&self, now: Nanos) -> Option<Suspicion> {
        let starting = self.disruptions.starting_nodes().into_iter();
        let starting = starting.map(|(node, since)| (since, format!("{node} has not been ready")));
        let outages = (self.period.iter())
            .flat_map(|period| (self.owed.iter()).flat_map(|kind| kind.list_open_outages(period)));
        let (since, symptom) = starting.chain(outages).min_by_key(|it| it.0)?;
        let lasted = self.stalls.running_time((since, now));
        let left = self.policy.limit.checked_sub(lasted)?;
        self.policy.demands_progress.then_some(Suspicion {
            symptom,
            lasted,
            left,
        })
    }
}
