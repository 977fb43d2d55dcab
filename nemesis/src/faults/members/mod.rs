//! Faults that change the members of the system while it runs, one at a time. A leader must confirm
//! each change before the next.

earlier_names!(faults::members);

use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep, timeout};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, decode};
use tribunal_targets::{MemberChange, Pending};

use super::aim::NodeSelector;
use crate::fault::{
    Fault, HealOutcome, Injection, InjectionChooser, InjectionOutcome, Requirement, chooser,
};
use crate::field::{FaultContext, ask};

const CHANGED_WITHIN: Duration = Duration::from_secs(5);
/// Time limit for one request to change members.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// The shortest and the longest pause between two questions to the leader. Within these limits it
/// is as long as the last answer took, so that a slow system has time for its clients, too.
const LOOK_AFTER: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(100)];
/// A change is given up after this number of refusals in a row.
const REFUSALS_MAX: usize = 10;

/// A fault that changes the members of the system.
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
    about: "adds a node to the members; heals by removing it",
    colour: "#6fb38f",
    adds: true,
    removes: false,
};

/// The fault `remove-node`. The node keeps running.
pub static REMOVE_NODE: MemberFault = MemberFault {
    name: "remove-node",
    about: "removes a node from the members; heals by adding it again",
    colour: "#5f9ea0",
    adds: false,
    removes: true,
};

/// The fault `replace-node`.
pub static REPLACE_NODE: MemberFault = MemberFault {
    name: "replace-node",
    about: "replaces a member by another node; heals by changing back",
    colour: "#86a7d6",
    adds: true,
    removes: true,
};

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// The nodes to add or remove; for a replacement, those to remove.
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
    fn choose(
        &self,
        aim: &NodeSelector,
        field: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        let mut injection = Injection {
            fault: self.name.to_owned(),
            nodes: Vec::new(),
            links: Vec::new(),
            what: self.name.to_owned(),
            detail: Json::Null,
        };
        // If the members are unknown, injecting says so.
        let Some(before) = &field.roles.members else {
            return Ok(injection);
        };
        let after = self.after(aim, before, field, rng);
        let after = after.ok_or_else(|| aim.no_eligible_node(field))?;
        let moves = |node: &&NodeId| before.contains(node) != after.contains(node);
        injection.nodes = field.nodes.iter().filter(moves).cloned().collect();
        injection.what = format!("{} {}", self.name, injection.nodes.join(","));
        let before = before.clone();
        injection.detail = json!(MemberFaultDetail { before, after });
        Ok(injection)
    }

    /// The members during the fault; `None` if it can change nothing.
    fn after(
        &self,
        aim: &NodeSelector,
        before: &[NodeId],
        field: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Option<Vec<NodeId>> {
        let is_member = |node: &&NodeId| before.contains(node);
        let (members, spares): (Vec<_>, Vec<_>) = field.nodes.iter().partition(is_member);
        let own = |nodes: Vec<&NodeId>| nodes.into_iter().cloned().collect::<Vec<_>>();
        let (members, spares) = (own(members), own(spares));
        let mut out = if self.removes {
            aim.choose(field, &members, rng)
        } else {
            Vec::new()
        };
        let mut into = match (self.adds, self.removes) {
            (true, false) => aim.choose(field, &spares, rng),
            (true, true) => crate::faults::aim::shuffled(&spares, rng),
            (false, _) => Vec::new(),
        };
        if self.adds && self.removes {
            let pairs = out.len().min(into.len());
            out.truncate(pairs);
            into.truncate(pairs);
        } else {
            // At least one member must stay.
            out.truncate(members.len().saturating_sub(1));
        }
        let stays =
            |node: &&NodeId| into.contains(node) || (before.contains(node) && !out.contains(node));
        let after: Vec<NodeId> = field.nodes.iter().filter(stays).cloned().collect();
        (after != members).then_some(after)
    }
}

/// Kept in [`Injection::detail`], unless the members were unknown.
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

    fn colour(&self) -> &'static str {
        self.colour
    }

    fn requires(&self) -> Option<Requirement> {
        Some(Requirement::Members)
    }

    fn configured(&self, options: &Json) -> Option<Result<InjectionChooser, OptionError>> {
        let fault = *self;
        chooser(decode(options), move |Options { nodes }, field, rng| {
            fault.choose(nodes, field, rng)
        })
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        field: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            let Ok(MemberFaultDetail { before, after }) = injection.chosen() else {
                return InjectionOutcome::Skipped(
                    "the members are unknown: there is no leader, or the target cannot change its \
                     members while it runs"
                        .into(),
                );
            };
            match change(field, &after).await {
                Ok(steps) => InjectionOutcome::Installed(json!({
                    "before": before,
                    "steps": steps,
                    "confirmed": after,
                })),
                Err(why) => InjectionOutcome::Skipped(why),
            }
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        field: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let Ok(MemberFaultDetail { before, .. }) = injection.chosen() else {
                return HealOutcome::default();
            };
            match change(field, &before).await {
                Ok(steps) => HealOutcome {
                    bit: !steps.is_empty(),
                    proof: json!({ "steps": steps, "confirmed": before }),
                },
                // `heal_all` tries again at the end, when everything else is healed.
                Err(problem) => HealOutcome {
                    bit: true,
                    proof: json!({ "problem": problem, "pending": before }),
                },
            }
        })
    }
}

/// Makes `goal` the members, adding before removing, and waits until a leader confirms it. Returns
/// a description of each step; none if nothing had to change.
///
/// # Errors
/// The change was refused, or not confirmed in time. It may still happen.
pub async fn change(field: &FaultContext, goal: &[NodeId]) -> Result<Vec<String>, String> {
    let mut steps = Vec::new();
    let mut last = String::from("no leader says who the members are");
    let changing = timeout(
        CHANGED_WITHIN,
        step_until(field, goal, &mut steps, &mut last),
    )
    .await;
    match changing {
        Ok(true) => Ok(steps),
        Ok(false) => Err(format!("refused: {last}")),
        Err(_) => Err(format!("not confirmed in {CHANGED_WITHIN:?}: {last}")),
    }
}

/// Returns whether the members became `goal`; otherwise the change was refused.
async fn step_until(
    field: &FaultContext,
    goal: &[NodeId],
    steps: &mut Vec<String>,
    last: &mut String,
) -> bool {
    let mut refusals = 0;
    while refusals < REFUSALS_MAX {
        let asked = Instant::now();
        let roles = ask(field).await;
        let pause = asked.elapsed().clamp(LOOK_AFTER[0], LOOK_AFTER[1]);
        let (Some(leader), Some(members)) = (roles.leaders.first(), &roles.members) else {
            sleep(pause).await;
            continue;
        };
        let Some(change) = next_change(members, goal) else {
            return true;
        };
        let words = match &change {
            MemberChange::Add(node) => format!("add {node}"),
            MemberChange::Remove(node) => format!("remove {node}"),
        };
        let asked = field.processes.change_members(leader, &change);
        match timeout(ANSWER_WITHIN, asked).await {
            Ok(Ok(())) => refusals = 0,
            Ok(Err(why)) => {
                refusals += 1;
                *last = format!("{words}: {why}");
            }
            Err(_) => *last = format!("{words}: {leader} does not answer"),
        }
        if steps.last() != Some(&words) {
            steps.push(words);
        }
        sleep(pause).await;
    }
    false
}

fn next_change(members: &[NodeId], goal: &[NodeId]) -> Option<MemberChange> {
    let missing = goal.iter().find(|node| !members.contains(node));
    let excess = || members.iter().find(|node| !goal.contains(node));
    match missing {
        Some(node) => Some(MemberChange::Add(node.clone())),
        None => excess().map(|node| MemberChange::Remove(node.clone())),
    }
}

#[cfg(test)]
mod tests;
