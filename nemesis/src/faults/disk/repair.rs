//! What follows from damage to bytes that a node has synced.
//!
//! The node may refuse to run. It then stays down, or is replaced if the suite has `members.join`. Until
//! it is repaired or replaced, it is one of the minority whose damage a cluster must survive.

use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value as Json, json};
use tokio::time::sleep;
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault::SelfExit;
use tribunal_results::{NodeId, NodeState};

use crate::context::members::{Damage, Standing};
use crate::context::{FaultContext, WaitLimits};
use crate::fault::Injection;
use crate::faults::aim::{NodeSelector, minority};
use crate::faults::members::replace_broken;
use crate::faults::process::{AffectedNode, choose_running_nodes};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const DRAWS_MAX: usize = 64;

/// Chooses the victims. Unless the selector asks for more, they and the impaired nodes form a minority.
pub(super) fn choose_nodes(
    fault: &str,
    selector: &NodeSelector,
    parameters: Map<String, Json>,
    context: &FaultContext,
    rng: &mut Pcg64Mcg,
) -> Result<Injection, String> {
    let (impaired, voters) = (context.impaired_nodes(), context.voters());
    let impaired = Vec::from_iter(impaired.into_iter().filter(|it| voters.contains(it)));
    let fits = |victims: &[NodeId]| {
        victims.iter().all(|victim| {
            let peers = voters
                .iter()
                .filter(|it| group_name(it) == group_name(victim));
            let harmed = peers
                .clone()
                .filter(|it| victims.contains(it) || impaired.contains(it));
            harmed.count() <= minority(peers.count()).max(1)
        })
    };
    for _ in 0..DRAWS_MAX {
        let injection = choose_running_nodes(fault, selector, parameters.clone(), context, rng)?;
        if impaired.is_empty() || !selector.is_within_minority() || fits(&injection.nodes) {
            return Ok(injection);
        }
    }
    let names = impaired.join(",");
    Err(format!(
        "more than a minority would be damaged, since {names} is not repaired or replaced"
    ))
}

pub(super) fn record(node: &AffectedNode, damage: Damage) {
    let context = &node.context;
    context.with_roster(|it| it.damage.entry(node.name.clone()).or_default().push(damage));
    (context.lifecycle()).allow_exit(&node.name, Some(SelfExit::Refusal));
}

/// An empty node must not take the place of a member that has voted, so an operator replaces it.
pub(super) async fn heal_wiped(node: &AffectedNode) -> Result<Json, String> {
    if can_replace(node) && is_damaged(node) {
        node.context.set_standing(&node.name, Standing::Broken);
        node.context
            .lifecycle()
            .retire(&node.name, SelfExit::Removal)
            .await?;
    }
    heal(node).await
}

/// Restarts the node, and returns the proof of the heal. A damaged node gets time to start and to
/// catch up. If it cannot start, it is removed, and replaced by an empty node if the target can.
pub(super) async fn heal(node: &AffectedNode) -> Result<Json, String> {
    let context = &node.context;
    let revived_pid = node.revive().await?;
    let mut proof = json!({});
    if is_damaged(node) {
        let limits = WaitLimits::with_timeout(context.wait_limit());
        let has_answered = context.wait_for(limits, node.ready()).await.is_ok();
        if !has_answered && node.state() == NodeState::Starting && !context.is_interrupted() {
            context
                .lifecycle()
                .retire(&node.name, SelfExit::Refusal)
                .await?;
        }
        // A node that does not catch up stays damaged, and is reported as stuck.
        let _may_be_stuck = context.wait_for(limits, await_repair(node)).await;
        if can_replace(node) && context.is_absent(&node.name) {
            let (report, goal) = replace_broken(context).await;
            proof = report.to_proof(&goal);
        }
    }
    proof["old_pid"] = json!(node.chosen_pid);
    proof["pid"] = json!(node.pid().or(revived_pid));
    Ok(proof)
}

fn can_replace(node: &AffectedNode) -> bool {
    let shape = node.context.lifecycle().member_shape();
    shape.is_some_and(|it| it.has_join() && it.applies_to(&node.name))
}

fn is_damaged(node: &AffectedNode) -> bool {
    node.context
        .with_roster(|it| it.damage.contains_key(&node.name))
}

/// Waits until a node that runs has what it lost, if it reports its position.
async fn await_repair(node: &AffectedNode) {
    let (context, name) = (&node.context, &node.name);
    let target = context.position_of_peers(name).await;
    while node.state() == NodeState::Ready && context.position(name).await < target {
        sleep(POLL_INTERVAL).await;
    }
    if node.state() != NodeState::Ready {
        return;
    }
    let is_repaired = context.with_roster(|roster| {
        let all = roster.damage.entry(name.clone()).or_default();
        all.retain(|it| *it != Damage::Junk && (*it != Damage::Loss || target.is_none()));
        all.is_empty() && roster.damage.remove(name).is_some()
    });
    if is_repaired && context.standing(name).is_none() {
        context.lifecycle().allow_exit(name, None);
    }
}
