//! What the faults of a trial have made the system do. A longer timer is a common false fix: the saved
//! faults then end before the system reacts, and the bug stays.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::profile::FaultClass;
use tribunal_nemesis::schedule::{FaultPlan, ScheduleStep, StepAction, Victims};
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

fn is_aimed_at_leader(step: &ScheduleStep) -> bool {
    step.drawn_fault().is_some_and(|it| match it.victims() {
        Victims::IsolatedLeaders | Victims::Nodes(NodeSelector::Leader) => true,
        victims => victims == Victims::Any && step.has_await(),
    })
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
    pub(super) fn list(verdict: &RunVerdict, history: &History) -> BTreeSet<Self> {
        let is_hold_long = verdict
            .evidence
            .faults_bitten
            .contains_key(FaultType::Hold.name())
            && verdict
                .gaps()
                .iter()
                .all(|it| it.kind != GapKind::ShortHold);
        let has_takeover = Outages::of(verdict).total().takeover_ns.is_some();
        let found = [
            (
                Self::Failover,
                Timeline::of(history)
                    .list_deposing_faults()
                    .next()
                    .is_some(),
            ),
            (Self::ExpiredLease, is_hold_long || has_takeover),
        ];
        found.into_iter().filter(|it| it.1).map(|it| it.0).collect()
    }

    /// The evident purpose of the steps in a file that does not record it: to silence a leader is to depose it.
    pub(super) fn infer(steps: &[ScheduleStep]) -> BTreeSet<Self> {
        let is_deposing = |step: &ScheduleStep| {
            let kind = FaultType::of(step.act.fault());
            is_aimed_at_leader(step)
                && !step.has_await()
                && matches!(kind, FaultType::Partition | FaultType::Pause)
        };
        BTreeSet::from_iter(steps.iter().any(is_deposing).then_some(Self::Failover))
    }

    /// Lets the steps last until the system has reacted. Returns whether any can.
    pub(super) fn await_in(self, steps: &mut [ScheduleStep]) -> bool {
        let has_aimed = steps.iter().any(is_aimed_at_leader);
        let mut can_wait = false;
        for step in steps {
            let is_chosen = !has_aimed || is_aimed_at_leader(step);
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
            true => ("they have waited for one in vain", ""),
            false => (
                "now they do not",
                "if a timer is longer now, raise `hold` in this file; ",
            ),
        };
        format!(
            "with the bug, the faults led to {what}, but {now}; {remedy}if the fix rules that out, add `achieved: []` to `measured` in this file"
        )
    }
}
