//! What the faults of a trial have made the system do. A longer timer is a common false fix: the saved
//! faults then end before the system reacts, and the bug stays.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::profile::FaultClass;
use tribunal_nemesis::schedule::{FaultPlan, NemesisPlan, ScheduleStep, StepAction, Victims};
use tribunal_results::history::fault_type::{FaultEffect, FaultType};
use tribunal_results::history::timeline::Timeline;
use tribunal_results::verdict::gap::GapKind;
use tribunal_results::verdict::outages::Outages;
use tribunal_results::{History, RunVerdict};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Achievement {
    /// Another node has replaced the leader while a fault was active.
    Failover,
    /// A fault has kept a client from its lock for longer than the lease.
    ExpiredLease,
}

/// How many faults of each type were active when a leader was replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct FailoverCounts(BTreeMap<String, usize>);

impl FailoverCounts {
    fn count<'a>(faults: impl Iterator<Item = &'a str>) -> Self {
        let mut counts = BTreeMap::<String, usize>::new();
        faults.for_each(|it| *counts.entry(it.to_owned()).or_default() += 1);
        Self(counts)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn get(&self, fault: &str) -> usize {
        self.0.get(fault).copied().unwrap_or_default()
    }
}

/// What the faults of one trial have achieved, or what those of each trial must.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Achievements {
    pub(super) kinds: BTreeSet<Achievement>,
    /// The failure rate holds only if about as many faults depose a leader.
    pub(super) failovers: FailoverCounts,
}

impl Achievements {
    pub(super) fn of_trial(verdict: &RunVerdict, history: &History) -> Self {
        let has_hold = (verdict.evidence.faults_bitten).contains_key(FaultType::Hold.name());
        let is_hold_long = has_hold
            && verdict
                .gaps()
                .iter()
                .all(|it| it.kind != GapKind::ShortHold);
        let has_takeover = Outages::of(verdict).total().takeover_ns.is_some();
        let timeline = Timeline::of(history);
        let deposing = timeline.list_deposing_faults().map(|it| &*it.0.fault);
        Self::new(
            FailoverCounts::count(deposing),
            is_hold_long || has_takeover,
        )
    }

    /// The evident purpose of the steps in a file that does not record it: to silence a leader is to depose
    /// it, and to hold a client is to let its lease expire.
    pub(super) fn infer(steps: &[ScheduleStep]) -> Self {
        use FaultType::{Hold, Partition, Pause};
        let kind = |step: &ScheduleStep| FaultType::of(step.act.fault());
        let silencing = steps
            .iter()
            .filter(|it| matches!(kind(it), Partition | Pause));
        let deposing = silencing
            .filter(|it| names_leader(it))
            .map(|it| it.act.fault());
        let has_hold = steps.iter().any(|it| kind(it) == Hold);
        Self::new(FailoverCounts::count(deposing), has_hold)
    }

    fn new(failovers: FailoverCounts, has_expired_lease: bool) -> Self {
        let found = [
            (!failovers.is_empty()).then_some(Achievement::Failover),
            has_expired_lease.then_some(Achievement::ExpiredLease),
        ];
        let kinds = found.into_iter().flatten().collect();
        Self { kinds, failovers }
    }

    /// What most of the `trials` have achieved. In a few, the successor may have been seen only after the heal.
    pub(super) fn common_to(trials: &[Self]) -> Self {
        let is_usual = |has: &dyn Fn(&Self) -> bool| {
            2 * trials.iter().filter(|it| has(it)).count() > trials.len()
        };
        let mut kinds = BTreeSet::from_iter(trials.iter().flat_map(|it| it.kinds.clone()));
        kinds.retain(|kind| is_usual(&|it| it.kinds.contains(kind)));
        let faults = trials.iter().flat_map(|it| it.failovers.0.keys());
        let faults = faults.filter(|fault| is_usual(&|it| it.failovers.get(fault) > 0));
        let fewest = faults.filter_map(|fault| {
            let counts = trials.iter().filter_map(|it| it.failovers.0.get(fault));
            Some((fault.clone(), *counts.min()?))
        });
        let failovers = FailoverCounts(fewest.collect());
        Self { kinds, failovers }
    }

    /// The first of these that the `trial` lacks.
    pub(super) fn find_missing_in(&self, trial: &Self) -> Option<Achievement> {
        let mut counts = self.failovers.0.iter();
        let has_too_few = counts.any(|(fault, count)| trial.failovers.get(fault) < *count);
        self.kinds.iter().copied().find(|kind| {
            !trial.kinds.contains(kind) || (*kind == Achievement::Failover && has_too_few)
        })
    }

    /// Whether the user has accepted that the fix prevents the failovers.
    pub(super) fn is_failover_waived(&self) -> bool {
        !self.failovers.is_empty() && !self.kinds.contains(&Achievement::Failover)
    }
}

fn names_leader(step: &ScheduleStep) -> bool {
    step.drawn_fault().is_some_and(|it| match it.victims() {
        Victims::Nodes(NodeSelector::Of(selector, _)) => *selector == NodeSelector::Leader,
        Victims::IsolatedLeaders | Victims::Nodes(NodeSelector::Leader) => true,
        _ => false,
    })
}

fn is_aimed_at_leader(step: &ScheduleStep) -> bool {
    let follows_event = |it: FaultPlan| it.victims() == Victims::Any && step.has_await();
    names_leader(step) || step.drawn_fault().is_some_and(follows_event)
}

/// Whether the fault could make the others give up on its victim, if it lasted long enough.
fn can_depose(fault: &FaultPlan) -> bool {
    let class = tribunal_nemesis::find(&fault.fault).map(|it| it.profile().class);
    let kind = fault.fault_type();
    kind.has(FaultEffect::CutsLinks)
        || kind.has(FaultEffect::KeepsNodesDown)
        || class == Some(FaultClass::Slowdown)
}

impl Achievement {
    /// Lets the steps last until the system has reacted. Returns whether any can.
    pub(super) fn await_in(self, nemesis: &mut NemesisPlan) -> bool {
        // Beside these, an unaimed step is unlikely to cause the failover, so its wait would time out.
        let has_likelier_cause =
            !nemesis.faults.is_empty() || nemesis.schedule.iter().any(is_aimed_at_leader);
        let mut can_wait = false;
        for step in &mut nemesis.schedule {
            let is_chosen = !has_likelier_cause || is_aimed_at_leader(step);
            can_wait |= match (self, &mut step.act) {
                (Self::Failover, StepAction::Drawn(fault)) if is_chosen && can_depose(fault) => {
                    fault.await_failover()
                }
                (Self::ExpiredLease, act) => act.outlast_lease(),
                _ => false,
            };
        }
        can_wait
    }

    /// Why a trial without it does not count.
    pub(super) fn describe_absence(self, has_waited: bool) -> String {
        let what = match self {
            Self::Failover => "a failover",
            Self::ExpiredLease => "an expired lease",
        };
        let (now, remedy) = match has_waited {
            true => (
                "now they do not, even after the full wait",
                "a longer timer only hides the bug; ",
            ),
            false => (
                "now they do not",
                "if a timer is longer now, raise `hold` in this file; ",
            ),
        };
        format!(
            "with the bug, the faults led to {what}, but {now}; {remedy}if the fix rules that out in another way, set `achieved: []` under `measured` in this file"
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn with_failovers(faults: &[&str]) -> Achievements {
        Achievements::new(FailoverCounts::count(faults.iter().copied()), false)
    }

    #[test]
    fn a_trial_needs_as_many_failovers_of_each_fault_as_most_failing_trials_had() {
        let (kill, cut) = ("kill", "partition");
        let failing = [&[kill, cut, cut, cut][..], &[kill, cut, cut], &[]];
        let required = Achievements::common_to(&failing.map(with_failovers));
        for (faults, is_enough) in [
            (&[kill, cut, cut][..], true),
            (&[kill, cut], false),
            (&[kill, kill, kill], false),
            (&[], false),
        ] {
            let missing = required.find_missing_in(&with_failovers(faults));
            assert_eq!(missing.is_none(), is_enough, "{faults:?}");
        }
        let rare = [&[cut][..], &[], &[]].map(with_failovers);
        assert_eq!(Achievements::common_to(&rare), Achievements::default());
    }

    #[test]
    fn an_unaimed_step_waits_for_a_failover_only_if_no_other_cause_is_likelier() {
        let delay = json!({ "at": "1s", "hold": "9s", "type": "delay", "nodes": ["n1"] });
        let pause = json!({ "at": "2s", "hold": "1s", "type": "pause", "nodes": "leader" });
        let kill = json!({ "type": "kill" });
        for (plan, expected) in [
            (json!({ "schedule": [delay] }), &[true][..]),
            (json!({ "schedule": [delay, pause] }), &[false, true]),
            (json!({ "schedule": [delay], "faults": [kill] }), &[false]),
            (json!({ "schedule": [pause], "faults": [kill] }), &[true]),
        ] {
            let mut nemesis: NemesisPlan = serde_json::from_value(plan.clone()).unwrap();
            Achievement::Failover.await_in(&mut nemesis);
            let waits = nemesis.schedule.iter().map(ScheduleStep::has_until);
            assert_eq!(Vec::from_iter(waits), expected, "{plan}");
        }
    }

    #[test]
    fn the_purpose_of_a_step_is_inferred_only_if_it_is_evident() {
        use Achievement::{ExpiredLease, Failover};
        for (mut step, expected) in [
            (
                json!({ "type": "pause", "nodes": "leader" }),
                Some(Failover),
            ),
            (
                json!({ "type": "pause", "nodes": "leader of db" }),
                Some(Failover),
            ),
            (
                json!({ "type": "partition", "shape": "primaries" }),
                Some(Failover),
            ),
            (json!({ "type": "hold" }), Some(ExpiredLease)),
            (json!({ "type": "pause", "nodes": ["n1"] }), None),
            // It may test the recovery of the leader itself.
            (json!({ "type": "kill", "nodes": "leader" }), None),
        ] {
            (step["at"], step["hold"]) = ("1s".into(), "1s".into());
            let inferred = Achievements::infer(&[serde_json::from_value(step.clone()).unwrap()]);
            assert_eq!(inferred.kinds.first().copied(), expected, "{step}");
        }
    }
}
