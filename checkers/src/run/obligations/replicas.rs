//! No member stays at one position while another is ahead.

use std::collections::BTreeMap;

use tribunal_results::history::replica::ReplicaRound;
use tribunal_results::history::times::{DEADLINE_MARGIN, DEFAULT_RECOVERY};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Nanos, NodeId};

use super::obligation::Obligations;
use super::outage::{Outage, Subject};
use super::periods::{QuietPeriod, Stalls};
use crate::findings::explain::format_seconds;

/// Whether the members have reached the positions that others had when the wait began.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum ReplicaCatchUp {
    #[default]
    Unsampled,
    Behind(NodeId),
    Silent(NodeId),
    Complete,
}

#[derive(Debug, Default)]
pub(super) struct Replicas {
    limit: Nanos,
    has_rounds: bool,
    /// The start of the first round after the load.
    pub(super) final_since: Option<Nanos>,
    /// The lowest position of each replica since the wait began. Others need not reach one that it lost.
    floors: BTreeMap<NodeId, u64>,
    pub(super) catch_up: ReplicaCatchUp,
    /// The position of each member that is behind, and since when it has been behind there.
    lags: BTreeMap<NodeId, (u64, Nanos)>,
    stuck: BTreeMap<NodeId, Outage>,
    is_overdue: bool,
    /// The longest time for which a member made no progress, with the symptom.
    longest_lag: Option<(Nanos, String)>,
}

impl Replicas {
    pub(super) fn new(limit: Nanos) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    /// The longest stall that was within a generous limit, but beyond the default one.
    pub(super) fn find_hazard(&self) -> Option<Gap> {
        let (lasted, symptom) = self.longest_lag.as_ref().filter(|it| it.0 < self.limit)?;
        let lasted = format_seconds(*lasted);
        let text = format!("a replica made no progress for {lasted} without a fault: {symptom}");
        let gap = Gap::new(GapKind::Hazard, text).with_subject("stuck replica");
        Some(gap.with_remedy("a shorter `recovery` makes this a violation"))
    }

    /// Since when the run has been waiting for replicas to catch up; `None` if it need not wait.
    pub(super) fn awaited_since(
        &self,
        period: Option<&QuietPeriod>,
        stalls: &Stalls,
        now: Nanos,
    ) -> Option<Nanos> {
        let since = self.final_since.or(period
            .filter(|period| period.follows_fault())
            .map(|period| period.start))?;
        let is_waiting = match &self.catch_up {
            _ if !self.has_rounds || self.is_overdue => false,
            ReplicaCatchUp::Complete => false,
            ReplicaCatchUp::Behind(_) => true,
            ReplicaCatchUp::Unsampled | ReplicaCatchUp::Silent(_) => {
                stalls.running_time((since, now)) < self.limit.saturating_add(DEADLINE_MARGIN)
            }
        };
        is_waiting.then_some(since)
    }
}

impl Obligations for Replicas {
    fn list_open_outages(&self, _: &QuietPeriod) -> Vec<(Nanos, String)> {
        let describe = |(node, (position, since)): (&NodeId, &(u64, Nanos))| {
            (
                *since,
                format!("{node} has been stuck at position {position}"),
            )
        };
        self.lags.iter().map(describe).collect()
    }

    fn observe_replicas(
        &mut self,
        round: &ReplicaRound,
        period: Option<&QuietPeriod>,
        stalls: &Stalls,
    ) {
        self.has_rounds = true;
        if round.is_final && self.final_since.is_none() {
            (self.final_since, self.catch_up) = (Some(round.from), ReplicaCatchUp::Unsampled);
            self.floors.clear();
        }
        let Some(period) = period.filter(|period| period.start <= round.from) else {
            self.catch_up = ReplicaCatchUp::Unsampled;
            return;
        };
        let earlier_lags = std::mem::take(&mut self.lags);
        let (mut behind, mut silent) = (None, None);
        for group in round.members_by_group() {
            let (mut positions, mut goal) = (Vec::new(), 0_u64);
            for (node, report) in group {
                let Some(applied) = report.and_then(|report| report.applied) else {
                    silent = Some(ReplicaCatchUp::Silent(node.clone()));
                    continue;
                };
                let floor = self.floors.entry(node.clone()).or_insert(applied);
                *floor = applied.min(*floor);
                goal = goal.max(*floor);
                positions.push((applied, node));
            }
            let Some((highest, ahead)) = positions.iter().copied().max() else {
                continue;
            };
            for (applied, node) in positions
                .into_iter()
                .filter(|(applied, _)| *applied < highest)
            {
                if applied < goal {
                    behind = Some(ReplicaCatchUp::Behind(node.clone()));
                }
                let lag = earlier_lags
                    .get(node)
                    .filter(|(position, _)| *position == applied);
                let span = (lag.map_or(round.to, |(_, since)| *since), round.from);
                self.lags.insert(node.clone(), (applied, span.0));
                let lasted = stalls.running_time(span);
                if lag.is_none() || lasted < self.limit.min(DEFAULT_RECOVERY) {
                    continue;
                }
                let symptom =
                    format!("{ahead} reached position {highest}, but {node} stayed at {applied}");
                self.longest_lag = self.longest_lag.take().max(Some((lasted, symptom.clone())));
                if lasted >= self.limit {
                    self.is_overdue |= lasted >= self.limit.saturating_add(DEADLINE_MARGIN);
                    self.stuck.insert(
                        node.clone(),
                        Outage::new(Subject::Replica, symptom, span, self.limit, period),
                    );
                }
            }
        }
        if self.catch_up != ReplicaCatchUp::Complete {
            self.catch_up = behind.or(silent).unwrap_or(ReplicaCatchUp::Complete);
        }
    }

    fn end_period(&mut self, _: &QuietPeriod) -> Vec<Outage> {
        self.lags.clear();
        self.floors.clear();
        // What happens after the last round does not undo its result.
        if self.final_since.is_none() {
            self.catch_up = ReplicaCatchUp::Unsampled;
        }
        std::mem::take(&mut self.stuck).into_values().collect()
    }
}
