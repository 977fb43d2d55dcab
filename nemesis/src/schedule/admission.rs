//! Decides whether a fault may start. This depends on conflicts with active faults, on the limit on
//! unavailable nodes, and on nodes that are still recovering.
//!
//! Two active faults never affect the same node or directed link. If a new fault conflicts with an
//! active one, the active fault is healed first (for example, a paused node is resumed before it is
//! killed). Each fault therefore heals only its own damage. The exceptions are `slow-fsync`, during
//! which a node can crash, a link fault with `shared: true`, and a `command` without `heal`.
//!
//! A [`DisruptionBudget`] limits how many nodes are unavailable at the same time. A fault that
//! would exceed the budget waits until enough nodes are healed. A fault that exceeds the budget
//! even on its own is refused. Only members count, and one that is absent, damaged or still joining
//! is unavailable. A change of members conflicts only with another change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tribunal_results::NodeId;
use tribunal_results::history::endpoint::group_name;
use tribunal_results::text::join;

use crate::context::FaultContext;
use crate::fault::{Injection, InjectionChooser, RegisteredFault, Requirement};
use crate::faults::aim;
use crate::faults::network::SHARED;
use crate::lock_mutex;

/// How many nodes may be unavailable (down, paused or cut off) at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DisruptionBudget {
    /// Fewer than half, so that a quorum remains.
    Minority,
    /// One more than a minority, so that there may be no quorum.
    Majority,
    /// Any number.
    #[default]
    Any,
}

impl DisruptionBudget {
    /// How many of `n` nodes may be unavailable.
    pub(super) fn max_unavailable(self, node_count: usize) -> usize {
        match self {
            Self::Minority => aim::minority(node_count),
            Self::Majority => aim::majority(node_count),
            Self::Any => node_count,
        }
    }

    /// Each group has a quorum of its own. One that is too small for that may still lose one node.
    fn fits_each_group(self, disabled: &BTreeSet<NodeId>, members: &[NodeId]) -> bool {
        disabled.iter().all(|node| {
            let peers = members
                .iter()
                .filter(|it| group_name(it) == group_name(node));
            peers.clone().filter(|it| disabled.contains(*it)).count()
                <= self.max_unavailable(peers.count()).max(1)
        })
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The nodes and links that an active fault reserves, so that no other fault affects them.
#[derive(Clone, Debug)]
pub(super) struct FaultClaim {
    nodes: Vec<NodeId>,
    fault: &'static str,
    /// Whether it reserves its nodes and links only against faults of its own type.
    is_shared: bool,
    links: Vec<(NodeId, NodeId)>,
    /// The nodes that cannot serve requests while the fault is active.
    disabled: BTreeSet<NodeId>,
    /// The nodes to which the budget applies.
    members: Vec<NodeId>,
    /// The nodes that are unavailable without any fault.
    impaired: Vec<NodeId>,
    /// Whether the fault is a change of members.
    changes_members: bool,
}

impl FaultClaim {
    /// Works out which nodes or links an injection reserves, and which nodes it makes unavailable.
    pub(super) fn new(
        fault: &dyn RegisteredFault,
        injection: &Injection,
        context: &FaultContext,
    ) -> Self {
        let context = &context.without_completed_nodes();
        let is_on_links = !injection.links.is_empty();
        let changes_members = fault.requires() == Some(Requirement::Members);
        // A link fault reserves only links, so that a process fault can still strike the nodes at
        // their ends. An action breaks nothing, and a change of members excludes only other such
        // changes.
        let reserves_nodes = !is_on_links && !changes_members && !fault.is_action(injection);
        let is_shared = if is_on_links {
            injection.detail[SHARED] == true
        } else {
            fault.shares_nodes()
        };
        let disabled: BTreeSet<_> = fault.disables(injection, context).into_iter().collect();
        // The budget applies to the voters, and to any other node that a change of members disables.
        let voters = context.voters();
        let mut members = context.nodes.clone();
        members
            .retain(|node| voters.contains(node) || (changes_members && disabled.contains(node)));
        Self {
            nodes: if reserves_nodes {
                injection.nodes.clone()
            } else {
                Vec::new()
            },
            fault: fault.name(),
            is_shared,
            links: injection.links.clone(),
            disabled,
            members,
            impaired: context.impaired_nodes(),
            changes_members,
        }
    }

    /// The members that are unavailable if this fault joins those that disable `others`.
    fn unavailable<'a>(&'a self, others: impl IntoIterator<Item = &'a NodeId>) -> BTreeSet<NodeId> {
        let all = self.disabled.iter().chain(&self.impaired).chain(others);
        all.filter(|it| self.members.contains(it))
            .cloned()
            .collect()
    }

    fn conflicts_with(&self, other: &Self) -> bool {
        let overlaps = self.nodes.iter().any(|node| other.nodes.contains(node))
            || self.links.iter().any(|link| other.links.contains(link));
        let may_overlap = self.fault != other.fault && (self.is_shared || other.is_shared);
        (overlaps && !may_overlap) || (self.changes_members && other.changes_members)
    }
}

#[derive(Clone, Debug)]
struct AdmittedFault {
    id: u64,
    claim: FaultClaim,
    /// Whether a conflicting fault has requested an early heal.
    must_end: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AdmissionOutcome {
    Admitted,
    /// Another fault had to be healed first. Choose the targets again, and retry.
    Retry,
    /// The fault alone would make more nodes unavailable than the budget allows. Holds the error
    /// message.
    Refused(String),
}

#[derive(Debug)]
pub(super) struct FaultAdmission {
    budget: Mutex<DisruptionBudget>,
    entries: watch::Sender<Vec<AdmittedFault>>,
}

impl FaultAdmission {
    pub(super) fn new(budget: DisruptionBudget) -> Self {
        Self {
            budget: Mutex::new(budget),
            entries: watch::Sender::new(Vec::new()),
        }
    }

    pub(super) fn set_budget(&self, budget: DisruptionBudget) {
        *lock_mutex(&self.budget) = budget;
    }

    /// Wraps `choose`, so that it draws again if its victims and the nodes that are already
    /// impaired exceed the disruption budget of a group. If no draw fits, the first one is
    /// returned.
    pub(super) fn spare_quorums(
        &self,
        fault: &'static dyn RegisteredFault,
        choose: &InjectionChooser,
    ) -> InjectionChooser {
        const DRAWS_MAX: usize = 32;
        let budget = *lock_mutex(&self.budget);
        let choose = Arc::clone(choose);
        Arc::new(move |context, rng| {
            let fits_budget = |injection: &Injection| {
                let claim = FaultClaim::new(fault, injection, context);
                let disabled_by_others = [];
                budget.fits_each_group(&claim.unavailable(disabled_by_others), &claim.members)
            };
            let first_draw = choose(context, rng)?;
            // Without groups or impaired nodes, the budget treats all nodes alike, so there is no
            // point in looking for other victims.
            let has_groups = context
                .nodes
                .iter()
                .any(|node| !group_name(node).is_empty());
            let are_nodes_alike = !has_groups && context.impaired_nodes().is_empty();
            if budget.is_default() || are_nodes_alike || fits_budget(&first_draw) {
                return Ok(first_draw);
            }
            let mut further_draws = (0..DRAWS_MAX).filter_map(|_| choose(context, rng).ok());
            Ok(further_draws.find(fits_budget).unwrap_or(first_draw))
        })
    }

    /// Admits the fault if possible. If another fault blocks it, waits for a change and returns
    /// `Retry`.
    pub(super) async fn admit_or_wait(&self, id: u64, claim: FaultClaim) -> AdmissionOutcome {
        // Subscribe before deciding, so that a change right after the decision is not missed.
        let mut changes = self.entries.subscribe();
        changes.mark_unchanged();
        let mut outcome = AdmissionOutcome::Retry;
        self.entries.send_if_modified(|entries| {
            let ending_count =
                |entries: &[AdmittedFault]| entries.iter().filter(|e| e.must_end).count();
            let before = ending_count(entries);
            outcome = self.try_admit(entries, id, claim);
            // Notify subscribers only if `entries` changed. This task is a subscriber too, and
            // would otherwise keep waking itself.
            outcome == AdmissionOutcome::Admitted || ending_count(entries) != before
        });
        if outcome == AdmissionOutcome::Retry {
            // Cannot fail: `self` owns the sender.
            let _ = changes.changed().await;
        }
        outcome
    }

    /// Adds the fault to `entries` if it has no conflicts and stays within the budget. Otherwise
    /// marks any conflicting faults, so that they are healed early.
    fn try_admit(
        &self,
        entries: &mut Vec<AdmittedFault>,
        id: u64,
        claim: FaultClaim,
    ) -> AdmissionOutcome {
        let budget = *lock_mutex(&self.budget);
        let max_disabled = budget.max_unavailable(claim.members.len());
        let is_harmless = !claim.disabled.iter().any(|it| claim.members.contains(it));
        let alone = claim.unavailable([]);
        // A single fault that the suite aims at most of a group is what it asks for.
        let is_excessive = |nodes: &BTreeSet<NodeId>| {
            !is_harmless
                && (nodes.len() > max_disabled
                    || (!nodes.is_subset(&claim.disabled)
                        && !budget.fits_each_group(nodes, &claim.members)))
        };
        if is_excessive(&alone) {
            let names = join(&alone, ",");
            return AdmissionOutcome::Refused(format!(
                "{names} would be unavailable at the same time, but the budget allows at most \
                 {max_disabled} unavailable node(s)"
            ));
        }
        // Ask conflicting faults to heal early. A fault that merely uses up the budget is not
        // interrupted.
        let mut has_conflict = false;
        for entry in entries
            .iter_mut()
            .filter(|entry| entry.claim.conflicts_with(&claim))
        {
            entry.must_end = true;
            has_conflict = true;
        }
        // Count the union: a node that two faults disable is unavailable only once.
        let disabled = claim.unavailable(entries.iter().flat_map(|it| &it.claim.disabled));
        if has_conflict || is_excessive(&disabled) {
            return AdmissionOutcome::Retry;
        }
        let must_end = false;
        entries.push(AdmittedFault {
            id,
            claim,
            must_end,
        });
        AdmissionOutcome::Admitted
    }

    /// Whether the admitted fault `id` exceeds the budget for as long as the healed nodes are not ready.
    pub(super) fn must_await(&self, id: u64, recovering: &RecoveringNodes) -> bool {
        let (budget, entries) = (*lock_mutex(&self.budget), self.entries.borrow());
        let mut disabled =
            BTreeSet::from_iter(entries.iter().flat_map(|it| it.claim.disabled.clone()));
        disabled.extend(lock_mutex(&recovering.0).keys().cloned());
        let mut own = entries
            .iter()
            .filter(|it| it.id == id && !it.claim.disabled.is_empty());
        !budget.is_default() && own.any(|it| !budget.fits_each_group(&disabled, &it.claim.members))
    }

    /// Waits until a conflicting fault requests that this one be healed early.
    pub(super) async fn wait_for_preemption(&self, id: u64) {
        let must_end_now =
            |entries: &Vec<AdmittedFault>| entries.iter().any(|e| e.id == id && e.must_end);
        let _ = self.entries.subscribe().wait_for(must_end_now).await;
    }

    /// Sets the nodes that an admitted change of members disables, once the budget has room for them.
    pub(super) async fn set_disabled(&self, id: u64, nodes: &[NodeId]) {
        let is_free = nodes.is_empty() || lock_mutex(&self.budget).is_default();
        let has_room = |entries: &Vec<AdmittedFault>| {
            is_free
                || entries
                    .iter()
                    .all(|it| it.id == id || it.claim.disabled.is_empty())
        };
        let _ = self.entries.subscribe().wait_for(has_room).await;
        self.entries.send_modify(|entries| {
            for entry in entries.iter_mut().filter(|it| it.id == id) {
                entry.claim.disabled = nodes.iter().cloned().collect();
            }
        });
    }

    pub(super) fn release_claim(&self, id: u64) {
        self.entries
            .send_modify(|entries| entries.retain(|entry| entry.id != id));
    }
}

/// Nodes that have been healed but are not ready yet. The next random fault waits for each of them,
/// up to a deadline. Otherwise faults could follow each other so quickly that the system never has
/// time to recover.
#[derive(Debug, Default)]
pub(super) struct RecoveringNodes(Mutex<BTreeMap<NodeId, Instant>>);

impl RecoveringNodes {
    pub(super) fn track_recovery(&self, nodes: &[NodeId], context: &FaultContext) {
        let until = Instant::now() + context.recovery;
        let nodes = nodes.iter().map(|node| (node.clone(), until));
        lock_mutex(&self.0).extend(nodes);
    }

    /// Waits until each node is ready, has exited, or has passed its deadline.
    pub(super) async fn wait_for_recovery(&self, context: &FaultContext) {
        loop {
            let next = lock_mutex(&self.0)
                .first_key_value()
                .map(|(n, at)| (n.clone(), *at));
            let Some((node, until)) = next else { return };
            // Only a change of members starts an absent node.
            if !context.is_absent(&node) {
                // Ignore the result: the harness checks the readiness of all nodes at the end of the run.
                let _ = timeout_at(until, context.processes.ready(&node)).await;
            }
            let mut nodes = lock_mutex(&self.0);
            // Keep the entry if another heal has extended its deadline meanwhile.
            if nodes.get(&node) == Some(&until) {
                nodes.remove(&node);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::context::fake::fake_context;
    use crate::faults::find;
    use crate::faults::tests::resolve_fault;

    #[tokio::test]
    async fn a_command_without_a_heal_claims_nothing() {
        let (context, _) = fake_context(1).await;
        let claim = |name: &str, options: Json| {
            let injection = resolve_fault(name, &options, &context);
            FaultClaim::new(find(name).unwrap(), &injection, &context)
        };
        let action = claim("command", json!({ "inject": ["transfer"] }));
        let stop = claim("command", json!({ "inject": ["stop"], "heal": ["start"] }));
        let pause = claim("pause", json!({}));
        assert!(stop.conflicts_with(&pause) && stop.disabled.len() == 1);
        assert!(action.disabled.is_empty());
        for other in [&action, &stop, &pause] {
            assert!(!action.conflicts_with(other) && !other.conflicts_with(&action));
        }
    }

    #[tokio::test]
    async fn a_shared_link_fault_conflicts_only_with_its_own_type() {
        let (context, _) = fake_context(3).await;
        let claim = |name: &str, options: Json| {
            let injection = resolve_fault(name, &options, &context);
            FaultClaim::new(find(name).unwrap(), &injection, &context)
        };
        let [shared, plain] =
            [true, false].map(|shared| claim("delay", json!({ "nodes": "all", "shared": shared })));
        let partition = claim("partition", json!({}));
        assert!(plain.conflicts_with(&partition) && plain.conflicts_with(&shared));
        assert!(!shared.conflicts_with(&partition) && !partition.conflicts_with(&shared));
    }

    #[test]
    fn only_members_count_and_an_impaired_one_uses_up_the_minority() {
        let names = |text: &str| Vec::from_iter(text.split_whitespace().map(NodeId::from));
        for (victims, impaired, is_admitted) in [
            ("n1 n2", "", false),
            ("n1 n4 n5", "", true),
            ("n1", "n2", false),
            ("n2", "n2", true),
            ("n1", "n4", true),
            ("n4", "n1 n2", true),
        ] {
            let claim = FaultClaim {
                nodes: names(victims),
                fault: "kill",
                is_shared: false,
                links: Vec::new(),
                disabled: names(victims).into_iter().collect(),
                members: names("n1 n2 n3"),
                impaired: names(impaired),
                changes_members: false,
            };
            let outcome = FaultAdmission::new(DisruptionBudget::Minority).try_admit(
                &mut Vec::new(),
                0,
                claim,
            );
            assert_eq!(
                outcome == AdmissionOutcome::Admitted,
                is_admitted,
                "{victims} beside {impaired}"
            );
        }
    }

    #[tokio::test]
    async fn a_group_keeps_its_quorum_until_a_healed_node_is_ready() {
        let kill = |node: &str| FaultClaim {
            nodes: vec![node.into()],
            fault: "kill",
            is_shared: false,
            links: Vec::new(),
            disabled: [node.into()].into(),
            members: ["db.n1", "db.n2", "db.n3", "web.n1", "web.n2"]
                .map(NodeId::from)
                .into(),
            impaired: Vec::new(),
            changes_members: false,
        };
        for (other, must_wait) in [("db.n2", true), ("web.n1", false)] {
            let admission = FaultAdmission::new(DisruptionBudget::Minority);
            admission.admit_or_wait(0, kill("db.n1")).await;
            let outcome =
                admission.try_admit(&mut admission.entries.borrow().clone(), 1, kill(other));
            assert_eq!(outcome == AdmissionOutcome::Retry, must_wait);
            let recovering = RecoveringNodes(Mutex::new([(other.into(), Instant::now())].into()));
            assert_eq!(admission.must_await(0, &recovering), must_wait);
        }
    }

    #[test]
    fn a_budget_is_a_number_of_nodes() {
        let limits = |budget: DisruptionBudget| [3, 4, 5].map(|n| budget.max_unavailable(n));
        assert_eq!(limits(DisruptionBudget::Minority), [1, 1, 2]);
        assert_eq!(limits(DisruptionBudget::Majority), [2, 3, 3]);
        assert_eq!(limits(DisruptionBudget::Any), [3, 4, 5]);
    }
}
