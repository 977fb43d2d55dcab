//! Measures how long a system takes to replace its leader, which no run without faults can show.

use std::collections::BTreeMap;
use std::time::Duration;

use tribunal_nemesis::profile::{FaultClass, FaultScope};
use tribunal_results::History;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::timeline::{LeaderClaims, Timeline};

/// In seconds. A leader that hands over as it exits is replaced sooner than faults can follow each other.
const FAILOVER_MIN: f64 = 0.05;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FaultAtGroup {
    pub(super) fault: FaultType,
    pub(super) group: String,
}

#[derive(Clone, Default)]
pub(super) struct FailoverTimes {
    /// The times from a short fault to the first new leader during it, in seconds, sorted.
    elections: Vec<f64>,
    /// How long no write was acknowledged in each failover, sorted. A successor may have to wait for a lease.
    write_outages: Vec<Duration>,
    /// The times for which each fault has waited until each group reacted, sorted.
    reactions: BTreeMap<FaultAtGroup, Vec<Duration>>,
}

impl FailoverTimes {
    pub(super) fn add_reaction(&mut self, fault: FaultAtGroup, time: Duration) {
        let times = self.reactions.entry(fault).or_default();
        times.push(time);
        times.sort();
    }

    /// The median, once the system has reacted to this fault.
    pub(super) fn reaction_to(&self, fault: &FaultAtGroup) -> Option<Duration> {
        let times = self.reactions.get(fault)?;
        Some(times[(times.len() - 1) / 2].max(Duration::from_secs_f64(FAILOVER_MIN)))
    }

    /// Kills and silence have different timers.
    pub(super) fn expect_reaction(&self, fault: FaultType) -> Option<Duration> {
        let find = |fault: FaultType| {
            self.reactions
                .keys()
                .filter(|it| it.fault == fault)
                .filter_map(|it| self.reaction_to(it))
                .max()
        };
        find(fault).or_else(|| match fault {
            FaultType::LoseUnsynced => find(FaultType::Kill),
            FaultType::Pause => find(FaultType::Partition),
            _ => None,
        })
    }

    pub(super) fn slowest_reaction(&self) -> Option<Duration> {
        self.reactions
            .keys()
            .filter_map(|it| self.reaction_to(it))
            .max()
    }

    /// The faults of `history` must not overlap, or a failover could have begun before its fault.
    pub(super) fn add_run(&mut self, history: &History) {
        let terms = LeaderClaims::of(history).terms;
        for span in history.fault_spans() {
            let may_depose = tribunal_nemesis::find(&span.fault)
                .map(|fault| fault.profile())
                .is_some_and(|profile| {
                    matches!(profile.class, FaultClass::Crash | FaultClass::Outage)
                        && profile.scope != FaultScope::External
                });
            let during = span.from..span.to.unwrap_or(span.from);
            let election = terms.iter().find(|term| during.contains(&term.from));
            self.elections.extend(
                election
                    .filter(|_| may_depose)
                    .map(|term| (term.from - span.from) as f64 / 1e9),
            );
        }
        self.elections.sort_by(f64::total_cmp);
    }

    /// `history` must have only plain failovers.
    pub(super) fn add_write_outages(&mut self, history: &History) {
        let timeline = Timeline::of(history);
        let outages = timeline.outages().filter(|(_, it)| it.has_failover);
        (self.write_outages).extend(outages.map(|(_, it)| Duration::from_nanos(it.length)));
        self.write_outages.sort();
    }

    /// The lower median. The longer outages include a second election when the old leader returned.
    pub(super) fn write_outage(&self) -> Option<Duration> {
        let middle = self.write_outages.len().checked_sub(1)? / 2;
        Some(self.write_outages[middle])
    }

    /// The slower ones include split votes, and status probes that waited for a paused node.
    pub(super) fn lower_quartile(&self) -> Option<f64> {
        self.elections.get(self.elections.len() / 4).copied()
    }

    pub(super) fn median(&self) -> Option<f64> {
        self.elections
            .get(self.elections.len() / 2)
            .map(|time| time.max(FAILOVER_MIN))
    }
}
