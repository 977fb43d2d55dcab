//! Admission of faults: conflicts, the budget, and nodes that must recover first.
//!
//! Two faults never hold the same node or the same directed link: a later fault ends the earlier one
//! first (a paused node is resumed before it is killed), so that each fault heals only what it broke. A
//! [`DisruptionBudget`] limits how many nodes are out at once: a fault that would exceed it waits until
//! enough nodes are healed, and is refused if it exceeds it alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tribunal_results::NodeId;

use crate::fault::{Fault, Injection};
use crate::faults::aim;
use crate::field::FaultContext;
use crate::locked;

/// How many nodes may be out (down, paused or cut off) at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DisruptionBudget {
    /// Fewer than half: a quorum is left.
    Minority,
    /// One more than a minority: there may be no quorum.
    Majority,
    /// All.
    #[default]
    Any,
}

impl DisruptionBudget {
    /// How many of `n` nodes may be out.
    pub(super) fn nodes(self, n: usize) -> usize {
        match self {
            Self::Minority => aim::minority(n),
            Self::Majority => aim::majority(n),
            Self::Any => n,
        }
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// What a fault holds while it is in force.
#[derive(Clone, Debug)]
pub(super) struct FaultClaim {
    nodes: Vec<NodeId>,
    links: Vec<(NodeId, NodeId)>,
    /// The nodes that cannot serve meanwhile.
    disabled: BTreeSet<NodeId>,
}

impl FaultClaim {
    pub(super) fn of(fault: &dyn Fault, injection: &Injection, field: &FaultContext) -> Self {
        let on_links = !injection.links.is_empty();
        Self {
            nodes: if on_links {
                Vec::new()
            } else {
                injection.nodes.clone()
            },
            links: injection.links.clone(),
            disabled: fault.disables(injection, field).into_iter().collect(),
        }
    }

    fn conflicts(&self, other: &Self) -> bool {
        self.nodes.iter().any(|node| other.nodes.contains(node))
            || self.links.iter().any(|link| other.links.contains(link))
    }
}

#[derive(Clone, Debug)]
struct AdmittedFault {
    id: u64,
    claim: FaultClaim,
    /// Whether it was asked to end early.
    ending: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AdmissionOutcome {
    Admitted,
    /// Another fault had to be healed first. Choose again, and ask again.
    Later,
    /// The budget never allows it; the reason.
    Refused(String),
}

#[derive(Debug)]
pub(super) struct FaultAdmission {
    nodes: usize,
    most: AtomicUsize,
    entries: watch::Sender<Vec<AdmittedFault>>,
}

impl FaultAdmission {
    pub(super) fn new(budget: DisruptionBudget, nodes: usize) -> Self {
        Self {
            nodes,
            most: AtomicUsize::new(budget.nodes(nodes)),
            entries: watch::Sender::new(Vec::new()),
        }
    }

    pub(super) fn limit(&self, budget: DisruptionBudget) {
        self.most.store(budget.nodes(self.nodes), Ordering::Relaxed);
    }

    /// Registers a fault, or waits until something that blocks it has ended.
    pub(super) async fn admit(&self, id: u64, claim: FaultClaim) -> AdmissionOutcome {
        let mut seen = self.entries.subscribe();
        seen.mark_unchanged();
        let mut answer = AdmissionOutcome::Later;
        self.entries.send_if_modified(|entries| {
            let asked = |entries: &[AdmittedFault]| entries.iter().filter(|e| e.ending).count();
            let before = asked(entries);
            answer = self.decide(entries, id, claim);
            // Notify only of changes: otherwise this task would wake itself again and again.
            answer == AdmissionOutcome::Admitted || asked(entries) != before
        });
        if answer == AdmissionOutcome::Later {
            // Cannot fail: `self` owns the sender.
            let _ = seen.changed().await;
        }
        answer
    }

    fn decide(
        &self,
        entries: &mut Vec<AdmittedFault>,
        id: u64,
        claim: FaultClaim,
    ) -> AdmissionOutcome {
        let most = self.most.load(Ordering::Relaxed);
        if claim.disabled.len() > most {
            let names = names(&claim.disabled);
            return AdmissionOutcome::Refused(format!(
                "{names} would be out at once; the budget allows {most}"
            ));
        }
        let mut in_the_way = false;
        for entry in entries
            .iter_mut()
            .filter(|entry| entry.claim.conflicts(&claim))
        {
            entry.ending = true;
            in_the_way = true;
        }
        let mut out = claim.disabled.clone();
        out.extend(entries.iter().flat_map(|e| e.claim.disabled.clone()));
        if in_the_way || out.len() > most {
            return AdmissionOutcome::Later;
        }
        let ending = false;
        entries.push(AdmittedFault { id, claim, ending });
        AdmissionOutcome::Admitted
    }

    /// Returns when the fault is asked to end early.
    pub(super) async fn told_to_end(&self, id: u64) {
        let told = |entries: &Vec<AdmittedFault>| entries.iter().any(|e| e.id == id && e.ending);
        let _ = self.entries.subscribe().wait_for(told).await;
    }

    pub(super) fn leave(&self, id: u64) {
        self.entries
            .send_modify(|entries| entries.retain(|entry| entry.id != id));
    }
}

fn names(nodes: &BTreeSet<NodeId>) -> String {
    let names: Vec<&str> = nodes.iter().map(|node| &**node).collect();
    names.join(",")
}

/// Nodes that were healed and do not serve yet, each with the time until which the mix waits for it. If
/// faults came faster than a system recovers, it would never be seen to recover.
#[derive(Debug, Default)]
pub(super) struct RecoveringNodes(Mutex<BTreeMap<NodeId, Instant>>);

impl RecoveringNodes {
    pub(super) fn add(&self, nodes: &[NodeId], field: &FaultContext) {
        let until = Instant::now() + field.recovery;
        let nodes = nodes.iter().map(|node| (node.clone(), until));
        locked(&self.0).extend(nodes);
    }

    /// Waits until each node serves, has ended, or has used up its time.
    pub(super) async fn done(&self, field: &FaultContext) {
        loop {
            let next = locked(&self.0)
                .first_key_value()
                .map(|(n, at)| (n.clone(), *at));
            let Some((node, until)) = next else { return };
            // The result does not matter here: readiness is judged when the run settles.
            let _ = timeout_at(until, field.processes.ready(&node)).await;
            let mut nodes = locked(&self.0);
            if nodes.get(&node) == Some(&until) {
                nodes.remove(&node);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DisruptionBudget;

    #[test]
    fn a_budget_is_a_number_of_nodes() {
        let of = |budget: DisruptionBudget| [3, 4, 5].map(|n| budget.nodes(n));
        assert_eq!(of(DisruptionBudget::Minority), [1, 1, 2]);
        assert_eq!(of(DisruptionBudget::Majority), [2, 3, 3]);
        assert_eq!(of(DisruptionBudget::Any), [3, 4, 5]);
    }
}
