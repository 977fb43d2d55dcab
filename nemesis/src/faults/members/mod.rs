//! Faults that change the cluster's membership at run time, one node at a time. A leader must
//! confirm each change before the next one starts.

earlier_names!(faults::members);

use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep};
use tribunal_results::NodeId;
use tribunal_results::history::fault::INCOMPLETE;
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_targets::{MemberChange, Pending};

use super::aim::NodeSelector;
use crate::context::{FaultContext, INTERRUPT_GRACE, WAIT_MIN, query_roles};
use crate::fault::{
    Fault, HealOutcome, Injection, InjectionChooser, InjectionOutcome, Requirement, build_chooser,
};
use crate::profile::{FaultClass, FaultPriority, FaultProfile, FaultScope, FaultTolerance};

/// How often a pending request checks that its node still leads.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum and maximum pause between polls of the leader. Within these limits, the pause is as long
/// as the last poll took, so that a slow system still has time for its clients.
const POLL_PAUSE: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(100)];
/// A membership change is abandoned after the leader has rejected this many consecutive requests.
const REFUSALS_MAX: usize = 10;

/// A fault that changes the cluster's membership.
#[derive(Clone, Copy, Debug)]
pub struct MemberFault {
    /// See [`Fault::name`].
    pub name: &'static str,
    /// See [`Fault::about`].
    pub about: &'static str,
    /// See [`Fault::colour`].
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

/// The fault `remove-node`. The removed node's process keeps running.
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
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: NodeSelector::One,
        }
    }
}

impl MemberFault {
    fn choose_injection(
        &self,
        selector: &NodeSelector,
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
        let Some(before) = &context.roles.members else {
            return Ok(injection);
        };
        let after = self.choose_members(selector, before, context, rng);
        let after = after.ok_or_else(|| selector.no_eligible_node(context))?;
        let is_changed = |node: &&NodeId| before.contains(node) != after.contains(node);
        injection.nodes = context.nodes.iter().filter(is_changed).cloned().collect();
        injection.what = format!("{} {}", self.name, injection.nodes.join(","));
        let before = before.clone();
        injection.detail = json!(MemberFaultDetail { before, after });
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
        let (members, spares): (Vec<_>, Vec<_>) = context.nodes.iter().partition(is_member);
        let cloned = |nodes: Vec<&NodeId>| nodes.into_iter().cloned().collect::<Vec<_>>();
        let (members, spares) = (cloned(members), cloned(spares));
        let mut removed = if self.removes {
            selector.choose(context, &members, rng)
        } else {
            Vec::new()
        };
        let mut added = match (self.adds, self.removes) {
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
            // At least one member must stay.
            removed.truncate(members.len().saturating_sub(1));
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
}

impl Fault for MemberFault {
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

    fn configured(&self, options: &Json) -> Option<Result<InjectionChooser, OptionError>> {
        let fault = *self;
        build_chooser(decode(options), move |Options { nodes }, context, rng| {
            fault.choose_injection(nodes, context, rng)
        })
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            let Ok(MemberFaultDetail { before, after }) = injection.decode_detail() else {
                return InjectionOutcome::Skipped(
                    "the members are unknown: there is no leader, or the target cannot change its \
                     members while it runs"
                        .into(),
                );
            };
            context.tasks.note_member_change();
            let mut progress = ChangeProgress::default();
            match converge_in_time(context, &after, &mut progress).await {
                Ok(()) => InjectionOutcome::Installed(json!({
                    "before": before,
                    "steps": progress.steps,
                    "confirmed": after,
                })),
                Err(reason) if progress.may_have_acted => InjectionOutcome::abandoned(&reason),
                Err(reason) => InjectionOutcome::Skipped(reason),
            }
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let Ok(MemberFaultDetail { before, .. }) = injection.decode_detail() else {
                return HealOutcome::default();
            };
            match change(context, &before).await {
                Ok(steps) => HealOutcome {
                    bit: !steps.is_empty(),
                    proof: json!({ "steps": steps, "confirmed": before }),
                },
                // `heal_all` tries again at the end, when everything else is healed.
                Err(problem) => HealOutcome {
                    bit: true,
                    proof: json!({ "problem": problem, INCOMPLETE: problem, "pending": before }),
                },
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
    let mut progress = ChangeProgress::default();
    converge_in_time(context, goal, &mut progress).await?;
    Ok(progress.steps)
}

#[derive(Default)]
struct ChangeProgress {
    steps: Vec<String>,
    /// Whether any request was not refused.
    may_have_acted: bool,
    /// What became of the last request.
    last_result: Option<String>,
}

async fn converge_in_time(
    context: &FaultContext,
    goal: &[NodeId],
    progress: &mut ChangeProgress,
) -> Result<(), String> {
    // If no fault has touched the members, a cluster without a leader must not delay the verdict.
    let limit = if context.tasks.has_changed_members() {
        context.wait_limit()
    } else {
        WAIT_MIN
    };
    let converged = converge_members(context, goal, progress);
    let ending = match context.wait_for((limit, INTERRUPT_GRACE), converged).await {
        Ok(true) => return Ok(()),
        Ok(false) => "was refused".into(),
        Err(ending) => ending,
    };
    let last = progress.last_result.as_deref();
    let last = last.unwrap_or("no leader reported the cluster's members");
    Err(format!("the membership change {ending}: {last}"))
}

async fn wait_for_other_leader(context: &FaultContext, leader: &NodeId) {
    loop {
        sleep(LEADER_POLL_INTERVAL).await;
        let leaders = query_roles(context).await.leaders;
        if leaders.first().is_some_and(|current| current != leader) {
            return;
        }
    }
}

/// Requests membership changes until the members equal `goal`, and then returns `true`. Returns
/// `false` if the leader rejects [`REFUSALS_MAX`] requests in a row.
async fn converge_members(
    context: &FaultContext,
    goal: &[NodeId],
    progress: &mut ChangeProgress,
) -> bool {
    let mut refusals = 0;
    while refusals < REFUSALS_MAX {
        // Derive each step from the leader's current view: the leader may change, and a request
        // that timed out may still have taken effect.
        let poll_start = Instant::now();
        let roles = query_roles(context).await;
        let pause = poll_start.elapsed().clamp(POLL_PAUSE[0], POLL_PAUSE[1]);
        let (Some(leader), Some(members)) = (roles.leaders.first(), &roles.members) else {
            sleep(pause).await;
            continue;
        };
        let Some(change) = next_member_change(members, goal) else {
            return true;
        };
        let step = match &change {
            MemberChange::Add(node) => format!("add {node}"),
            MemberChange::Remove(node) => format!("remove {node}"),
        };
        // The time may run out while the request is pending.
        let had_acted = std::mem::replace(&mut progress.may_have_acted, true);
        progress.last_result = Some(format!("{step}: {leader} did not confirm it"));
        let answer = tokio::select! {
            biased;
            answer = context.processes.change_members(leader, &change) => Some(answer),
            () = wait_for_other_leader(context, leader) => None,
        };
        if let Some(Err(reason)) = answer {
            refusals += 1;
            progress.may_have_acted = had_acted;
            progress.last_result = Some(format!("{step}: {reason}"));
        } else {
            refusals = 0;
        }
        if progress.steps.last() != Some(&step) {
            progress.steps.push(step);
        }
        sleep(pause).await;
    }
    false
}

fn next_member_change(members: &[NodeId], goal: &[NodeId]) -> Option<MemberChange> {
    let missing = goal.iter().find(|node| !members.contains(node));
    let excess = || members.iter().find(|node| !goal.contains(node));
    // Add before removing, so that a replacement never shrinks the cluster.
    match missing {
        Some(node) => Some(MemberChange::Add(node.clone())),
        None => excess().map(|node| MemberChange::Remove(node.clone())),
    }
}

#[cfg(test)]
mod tests;
