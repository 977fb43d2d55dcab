//! Faults that change the cluster's membership at run time. Healing restores the initial members.

mod change;

use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault::{ABANDONED, SelfExit};
use tribunal_results::history::operator::RESTORATION;
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::Pending;

pub(crate) use self::change::{ChangeReport, change_to};
use super::aim::NodeSelector;
use crate::context::members::Standing;
use crate::context::{FaultContext, query_roles};
use crate::fault::{
    HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault, Requirement,
    build_chooser,
};
use crate::profile::{FaultClass, FaultPriority, FaultProfile, FaultScope, FaultTolerance};

const DROPPED_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A fault that changes the cluster's membership.
#[derive(Clone, Copy, Debug)]
pub struct MemberFault {
    /// See [`RegisteredFault::name`].
    pub name: &'static str,
    /// See [`RegisteredFault::about`].
    pub about: &'static str,
    /// See [`RegisteredFault::colour`].
    pub colour: &'static str,
    /// Whether it adds nodes.
    pub adds: bool,
    /// Whether it removes nodes.
    pub removes: bool,
}

/// The fault `add-node`.
pub static ADD_NODE: MemberFault = MemberFault {
    name: "add-node",
    about: "adds a node to the cluster; heals by removing it",
    colour: "#6fb38f",
    adds: true,
    removes: false,
};

/// The fault `remove-node`.
pub static REMOVE_NODE: MemberFault = MemberFault {
    name: "remove-node",
    about: "removes a node from the cluster; heals by adding it again",
    colour: "#5f9ea0",
    adds: false,
    removes: true,
};

/// The fault `replace-node`.
pub static REPLACE_NODE: MemberFault = MemberFault {
    name: "replace-node",
    about: "replaces a cluster member with a node that is not a member; heals by swapping them back",
    colour: "#86a7d6",
    adds: true,
    removes: true,
};

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// The nodes to add or remove; for a replacement, those to remove.
    #[schemars(extend("default" = Options::default().nodes.keyword()))]
    nodes: NodeSelector,
    /// Whether a node is stopped before its removal. Only a target with `members` stops nodes.
    down: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: NodeSelector::One,
            down: false,
        }
    }
}

impl MemberFault {
    fn choose_injection(
        &self,
        Options {
            nodes: selector,
            down,
        }: &Options,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        let mut injection = Injection {
            fault: self.name.to_owned(),
            nodes: Vec::new(),
            links: Vec::new(),
            what: self.name.to_owned(),
            detail: Json::Null,
        };
        // If the members are unknown, `inject` skips the fault and reports that.
        let Some(before) = initial_members(context).or(context.roles.members.clone()) else {
            return Ok(injection);
        };
        let after = self.choose_members(selector, &before, context, rng);
        let after = after.ok_or_else(|| selector.no_eligible_node(context))?;
        let only_in = |one: &[NodeId], other: &[NodeId]| {
            Vec::from_iter(one.iter().filter(|it| !other.contains(it)).cloned()).join(",")
        };
        injection.what = match (only_in(&after, &before), only_in(&before, &after)) {
            (added, removed) if removed.is_empty() => format!("add {added}"),
            (added, removed) if added.is_empty() => format!("remove {removed}"),
            (added, removed) => format!("{added} replaces {removed}"),
        };
        let is_changed = |node: &&NodeId| before.contains(node) != after.contains(node);
        injection.nodes = context.nodes.iter().filter(is_changed).cloned().collect();
        injection.detail = json!(MemberFaultDetail {
            before,
            after,
            down: *down
        });
        Ok(injection)
    }

    /// Chooses the list of members that the cluster will have during the fault. Returns `None` if
    /// no node can be added or removed.
    fn choose_members(
        &self,
        selector: &NodeSelector,
        current_members: &[NodeId],
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Option<Vec<NodeId>> {
        let is_member = |node: &&NodeId| current_members.contains(node);
        let group = group_name(current_members.first()?);
        let peers = context.nodes.iter().filter(|it| group_name(it) == group);
        let (members, spares): (Vec<_>, Vec<_>) = peers.partition(is_member);
        let cloned = |nodes: Vec<&NodeId>| nodes.into_iter().cloned().collect::<Vec<_>>();
        let (members, spares) = (cloned(members), cloned(spares));
        let mut removed = if self.removes {
            selector.choose(context, &members, rng)
        } else {
            Vec::new()
        };
        let mut added = match (self.adds, self.removes) {
            // There is one spare, which selectors ignore while it is stopped.
            (true, false) if context.has_join() => spares,
            (true, false) => selector.choose(context, &spares, rng),
            (true, true) => crate::faults::aim::shuffled(&spares, rng),
            (false, _) => Vec::new(),
        };
        if self.adds && self.removes {
            // A replacement keeps the size of the cluster.
            let pairs = removed.len().min(added.len());
            removed.truncate(pairs);
            added.truncate(pairs);
        } else {
            // A single voter cannot add a node that has yet to start.
            removed.truncate(
                members
                    .len()
                    .saturating_sub(1 + usize::from(context.has_join())),
            );
        }
        let stays = |node: &&NodeId| {
            added.contains(node) || (current_members.contains(node) && !removed.contains(node))
        };
        let after: Vec<NodeId> = context.nodes.iter().filter(stays).cloned().collect();
        (after != members).then_some(after)
    }
}

/// The members before and during the fault. This is stored in [`Injection::detail`] if the members
/// were known when the fault was chosen.
#[derive(Serialize, Deserialize)]
struct MemberFaultDetail {
    before: Vec<NodeId>,
    after: Vec<NodeId>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    down: bool,
}

/// The members that healing restores, if a change has fixed them, or the suite has.
fn initial_members(context: &FaultContext) -> Option<Vec<NodeId>> {
    context
        .with_roster(|it| it.initial.clone())
        .or_else(|| context.founders())
}

/// The initial members, if a change or a damaged node has left others, or a node down.
fn find_unrestored_members(context: &FaultContext) -> Option<Vec<NodeId>> {
    let initial = initial_members(context)?;
    let current = context.current_members().unwrap_or_default();
    let (is_changed, is_final) = context.with_roster(|it| (it.goal.is_some(), it.is_final));
    let is_missing = |node: &NodeId| !current.contains(node) && !context.is_unchanged(node);
    let differs =
        current.iter().any(|node| !initial.contains(node)) || initial.iter().any(is_missing);
    let is_unfinished = |node: &NodeId| match context.lifecycle().absence(node) {
        Some(SelfExit::Refusal) => context.has_join(),
        Some(_) => true,
        None => !matches!(context.standing(node), None | Some(Standing::Leaving)),
    };
    (!is_final && ((is_changed && differs) || initial.iter().any(is_unfinished))).then_some(initial)
}

/// An injection of [`REPLACE_NODE`] that restores the initial members, if that is needed.
pub(crate) fn plan_restoration(context: &FaultContext) -> Option<Injection> {
    find_unrestored_members(context).map(build_restoration)
}

/// Waits while the system may take back the members that it has dropped by itself. If it does not, returns
/// an injection of [`REPLACE_NODE`] that adds them again.
pub(crate) async fn await_dropped_members(context: &FaultContext) -> Option<Injection> {
    let founders = context.founders()?;
    loop {
        let members = query_roles(context).await.members?;
        // A list with other names says nothing about the founders.
        let is_known =
            !members.is_empty() && members.iter().all(|node| context.nodes.contains(node));
        let is_dropped = |node: &&NodeId| !members.contains(node) && context.is_unchanged(node);
        let runs = |node: &&NodeId| {
            matches!(
                context.processes.state(node),
                NodeState::Starting | NodeState::Ready
            )
        };
        let node = founders
            .iter()
            .filter(is_dropped)
            .find(runs)
            .filter(|_| is_known)?;
        if context.is_return_overdue(node) {
            let goal = context.with_roster(|roster| roster.goal.clone());
            return Some(build_restoration(goal.unwrap_or(founders)));
        }
        tokio::time::sleep(DROPPED_POLL_INTERVAL).await;
    }
}

fn build_restoration(members: Vec<NodeId>) -> Injection {
    Injection {
        fault: REPLACE_NODE.name.into(),
        nodes: Vec::new(),
        links: Vec::new(),
        what: format!("restore the members {}", members.join(",")),
        detail: json!(MemberFaultDetail {
            before: members.clone(),
            after: members,
            down: false
        }),
    }
}

/// Restores the initial members, if that is needed.
pub(crate) async fn restore(context: &FaultContext) -> Result<(), String> {
    if context.with_roster(|it| it.goal.is_some()) {
        query_roles(context).await;
    }
    context.end_stale_excuses();
    match find_unrestored_members(context) {
        Some(members) => change(context, &members).await.map(drop),
        None => Ok(()),
    }
}

/// Replaces the members that cannot run with their data by empty nodes of the same names.
pub(crate) async fn replace_broken(context: &FaultContext) -> (ChangeReport, Vec<NodeId>) {
    let goal = context.with_roster(|it| it.goal.clone());
    let goal = goal.or_else(|| context.founders()).unwrap_or_default();
    (change_to(context, &goal, false).await, goal)
}

impl RegisteredFault for MemberFault {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn profile(&self) -> FaultProfile {
        let reason = "the target does not declare that it tolerates membership changes";
        FaultProfile::new(
            FaultClass::Outage,
            FaultScope::Cluster,
            FaultTolerance::Declared(reason),
        )
        .with_priority(FaultPriority::Medium)
    }

    fn colour(&self) -> &'static str {
        self.colour
    }

    fn requires(&self) -> Option<Requirement> {
        Some(Requirement::Members)
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Options>())
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        let fault = *self;
        build_chooser(decode(options), move |options, context, rng| {
            fault.choose_injection(options, context, rng)
        })
    }

    /// Members change one at a time, so one node is out: the joiner, or else the one that leaves.
    fn disables(&self, injection: &Injection, _: &FaultContext) -> Vec<NodeId> {
        let before = injection
            .decode_detail()
            .map(|it: MemberFaultDetail| it.before);
        let mut nodes = injection.nodes.clone();
        nodes.sort_by_key(|node| before.as_ref().is_ok_and(|it| it.contains(node)));
        nodes.truncate(1);
        nodes
    }

    /// Each step of a change has a limit of its own.
    fn time_limit(&self, _: &Injection, _: &FaultContext) -> Duration {
        Duration::MAX
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            let Ok(MemberFaultDetail {
                before,
                after,
                down,
            }) = injection.decode_detail()
            else {
                return InjectionOutcome::Skipped(
                    "the members are unknown: there is no leader, or the target cannot change its \
                     members while it runs"
                        .into(),
                );
            };
            context.with_roster(|it| it.initial = it.initial.take().or(Some(before.clone())));
            let report = change_to(context, &after, down).await;
            let mut proof = report.to_proof(&after);
            proof["before"] = json!(before);
            if before == after {
                proof[RESTORATION] = true.into();
            }
            if report.error.is_some() {
                // Even a request that has failed may have acted.
                proof[ABANDONED] = true.into();
            }
            InjectionOutcome::Installed(proof)
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let detail = injection.decode_detail::<MemberFaultDetail>().ok();
            let Some(MemberFaultDetail { before, down, .. }) =
                detail.filter(|it| it.before != it.after)
            else {
                return HealOutcome::default();
            };
            let report = change_to(context, &before, down).await;
            HealOutcome {
                bit: !report.steps.is_empty(),
                proof: report.to_proof(&before),
            }
        })
    }
}

/// Changes the membership to `goal`, adding before removing, and waits until a leader confirms it.
/// Returns a description of each step.
///
/// # Errors
/// Fails if the change was refused or not confirmed in time. It may still take effect later.
pub async fn change(context: &FaultContext, goal: &[NodeId]) -> Result<Vec<String>, String> {
    context.with_roster(|it| it.initial = it.initial.take().or(context.members.clone()));
    let ChangeReport { steps, error, .. } = change_to(context, goal, false).await;
    error.map_or(Ok(steps), Err)
}

#[cfg(test)]
mod tests;
