//! The fraction of operations that were answered on each side of a partition.
//!
//! A side is a set of nodes that can reach each other in both directions, possibly through other
//! nodes. Operations are counted separately for the majority side and for all remaining nodes,
//! according to the node of their client.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::fault_type::FaultEffect;
use tribunal_results::history::timeline::is_served;
use tribunal_results::history::times::UNANSWERED_AFTER;
use tribunal_results::verdict::Availability;
use tribunal_results::{Call, FaultSpan, History, NodeId};

/// Counts the operations during partitions, and how many were answered; `None` without a partition.
pub(super) fn measure_availability(history: &History, spans: &[FaultSpan]) -> Option<Availability> {
    let partitions: Vec<&FaultSpan> = spans
        .iter()
        .filter(|span| span.fault_type().has(FaultEffect::CutsLinks) && span.bit == Some(true))
        .collect();
    if partitions.is_empty() {
        return None;
    }
    let nodes: BTreeSet<&NodeId> = history
        .calls()
        .iter()
        .filter_map(|c| c.node.as_ref())
        .collect();
    let mut availability = Availability {
        partitions: partitions.len() as u64,
        ..Availability::default()
    };
    for span in partitions {
        let majority = majority_side(&nodes, &span.links);
        for call in super::latency::measurable_calls(history) {
            let (Some(node), Some(answered)) = (&call.node, was_answered_during(call, span)) else {
                continue;
            };
            let side = match majority.contains(node) {
                true => &mut availability.majority,
                false => &mut availability.minority,
            };
            side.asked += 1;
            side.answered += u64::from(answered);
        }
    }
    Some(availability)
}

/// Whether an operation was answered during the partition `span`. `None` if it was invoked outside
/// the partition, or too shortly before the heal to tell.
fn was_answered_during(call: &Call, span: &FaultSpan) -> Option<bool> {
    let healed = span.end();
    let invoked = call.invoked.time;
    if !(span.from..healed).contains(&invoked) {
        return None;
    }
    match &call.completed {
        Some(end) if end.time <= healed => Some(is_served(&call.outcome)),
        _ if healed.saturating_sub(invoked) >= UNANSWERED_AFTER => Some(false),
        _ => None,
    }
}

/// The nodes on the side of a partition that has a majority; empty if no side has one.
/// `blocked_links` are the links that the partition blocks.
fn majority_side(
    nodes: &BTreeSet<&NodeId>,
    blocked_links: &[(NodeId, NodeId)],
) -> BTreeSet<NodeId> {
    let is_blocked = |a: &NodeId, b: &NodeId| {
        let mut blocked_links = blocked_links.iter();
        blocked_links.any(|(from, to)| (from == a && to == b) || (from == b && to == a))
    };
    // Label the connected components.
    let mut side_of: BTreeMap<&NodeId, usize> = BTreeMap::new();
    for (number, node) in nodes.iter().enumerate() {
        let mut reached = vec![*node];
        while let Some(at) = reached.pop() {
            if side_of.contains_key(at) {
                continue;
            }
            side_of.insert(at, number);
            reached.extend(nodes.iter().filter(|next| !is_blocked(at, next)));
        }
    }
    let size = |side: usize| side_of.values().filter(|other| **other == side).count();
    let largest = (0..nodes.len()).find(|side| 2 * size(*side) > nodes.len());
    let members = side_of.iter().filter(|(_, side)| Some(**side) == largest);
    members.map(|(node, _)| NodeId::clone(node)).collect()
}

#[cfg(test)]
mod tests {
    use tribunal_results::Nanos;

    use tribunal_results::Outcome;

    use tribunal_results::{Answer, EventStamp, Operation, Reason};

    use super::*;

    const CUT: Nanos = 1_000_000_000;
    const HEAL: Nanos = 3_000_000_000;

    fn span(links: &[(&str, &str)]) -> FaultSpan {
        FaultSpan {
            fault: "partition".into(),
            from: CUT,
            to: Some(HEAL),
            links: links
                .iter()
                .map(|(a, b)| ((*a).into(), (*b).into()))
                .collect(),
            bit: Some(true),
            ..FaultSpan::default()
        }
    }

    fn call(invoked: Nanos, ended: Option<Nanos>, outcome: Outcome) -> Call {
        let stamp = |time| EventStamp { index: time, time };
        Call {
            process: 0,
            node: Some("n1".into()),
            operation: Operation::Read { key: 1.into() },
            invoked: stamp(invoked),
            completed: ended.map(stamp),
            outcome,
            moved: 0,
        }
    }

    #[test]
    fn a_side_includes_nodes_that_are_reachable_only_through_others() {
        let names = ["n1", "n2", "n3", "n4", "n5"].map(NodeId::from);
        let nodes: BTreeSet<&NodeId> = names.iter().collect();
        let majority_of = |cut: &[(&str, &str)]| {
            let span = span(cut);
            let side = majority_side(&nodes, &span.links);
            side.iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert_eq!(majority_of(&[("n1", "n2")]), "n1 n2 n3 n4 n5");
        let lone = [("n1", "n2"), ("n1", "n3"), ("n4", "n1"), ("n1", "n5")];
        assert_eq!(majority_of(&lone), "n2 n3 n4 n5");
        let halves: Vec<(&str, &str)> = ["n1", "n2"]
            .into_iter()
            .flat_map(|a| ["n3", "n4", "n5"].map(|b| (a, b)))
            .collect();
        assert_eq!(majority_of(&halves), "n3 n4 n5");
    }

    #[test]
    fn only_operations_during_the_partition_count() {
        let span = span(&[]);
        let ok = || Outcome::Ok(Answer::Value(None));
        let fail = |code: &str| Outcome::Fail(Reason::new(code, ""));
        let cases = [
            (call(CUT - 1, Some(CUT), ok()), None),
            (call(CUT, Some(CUT + 5), ok()), Some(true)),
            (
                call(CUT, Some(CUT + 5), fail("precondition-failed")),
                Some(true),
            ),
            (
                call(CUT, Some(CUT + 5), fail("temporarily-unavailable")),
                Some(false),
            ),
            (call(CUT, Some(HEAL + 5), ok()), Some(false)),
            (
                call(CUT, None, Outcome::Info(Reason::new("open", ""))),
                Some(false),
            ),
            (call(HEAL - 5, Some(HEAL + 5), ok()), None),
            (call(HEAL, Some(HEAL + 5), ok()), None),
        ];
        for (call, expected) in cases {
            assert_eq!(was_answered_during(&call, &span), expected, "{call:?}");
        }
    }
}
