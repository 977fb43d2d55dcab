//! Keeps the faults of `auto` away from places where they cannot act: links that nothing uses, and
//! disks without files.

use rand::{RngExt as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::custom::command::groups::group_of;

use crate::context::FaultContext;
use crate::fault::{FaultRequirement, Injection, InjectionChooser, RegisteredFault};
use crate::faults::disk::files;
use crate::faults::network::CLIENTS;

/// How many injections are drawn before a fault counts as unable to act for now.
const DRAWS_MAX: usize = 16;

/// Returns a random generator with which `choose` picks victims that the fault can affect. Tries a
/// copy of `rng` first, and then generators derived from it. `None` if no try succeeds.
pub(super) fn find_effective_stream(
    fault: &dyn RegisteredFault,
    choose: &InjectionChooser,
    context: &FaultContext,
    rng: &Pcg64Mcg,
) -> Option<Pcg64Mcg> {
    let mut candidate = rng.clone();
    for _ in 0..DRAWS_MAX {
        let Ok(injection) = choose(context, &mut candidate.clone()) else {
            // This trial lacks the nodes' current roles. The caller's own draw has them, so it may
            // still succeed, and otherwise reports the reason.
            return Some(candidate);
        };
        if can_act(fault, &injection, context) {
            return Some(candidate);
        }
        candidate = Pcg64Mcg::seed_from_u64(candidate.random());
    }
    None
}

/// Whether an injection can have an effect: a link fault needs a link that may carry traffic, and a
/// disk fault a node that may have files. Any other fault always can.
fn can_act(fault: &dyn RegisteredFault, injection: &Injection, context: &FaultContext) -> bool {
    let Injection { links, nodes, .. } = injection;
    if !links.is_empty() {
        return links.iter().any(|link| may_be_used(link, context));
    }
    let is_disk_fault = fault.needs(&injection.detail["options"]) == Some(FaultRequirement::Disk);
    !is_disk_fault || nodes.iter().any(|node| may_have_files(node, context))
}

/// Whether any link between the same two groups has carried traffic. A link between two followers is
/// idle only until one of them leads.
fn may_be_used((from, to): &(NodeId, NodeId), context: &FaultContext) -> bool {
    let is_alike = |a: &str, b: &str| (a == CLIENTS, group_of(a)) == (b == CLIENTS, group_of(b));
    let is_gone = |node: &NodeId| {
        context.processes.has_completed(node) || context.processes.state(node) == NodeState::Died
    };
    let used = context.fabric.used_links();
    !context.fabric.has_connections()
        || (!is_gone(from)
            && !is_gone(to)
            && used.iter().any(|link| {
                (is_alike(&link.from, from) && is_alike(&link.to, to))
                    || (is_alike(&link.from, to) && is_alike(&link.to, from))
            }))
}

fn may_have_files(node: &str, context: &FaultContext) -> bool {
    // Processes on one directory coordinate through files that come and go.
    let is_shared = context.processes.disk(node).is_ok_and(|it| it.is_shared());
    let content = context
        .processes
        .data(node)
        .map(|data| files::content(&data));
    is_shared || !matches!(content, Ok(Ok(size)) if size.files == 0)
}
