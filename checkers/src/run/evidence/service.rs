//! Reports for each kind of fault how long writes failed, and whether another node took over.

use std::collections::BTreeSet;

use tribunal_results::history::endpoint::group_of;
use tribunal_results::history::fault_type::FaultEffect;
use tribunal_results::history::holds::HolderStrike;
use tribunal_results::history::timeline::{Timeline, WriteOutage};
use tribunal_results::history::times::{DEFAULT_RECOVERY, OFFER_TIME};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::outages::{NEEDS_ALL_NODES, Outage, Outages};
use tribunal_results::{FaultSpan, History, NodeId, Verdict};

use crate::findings::explain::format_seconds;

fn sum_outages(timeline: &Timeline, history: &History) -> Outages {
    let mut outages = Outages::default();
    for (fault, writes) in timeline.outages() {
        let outage = Outage {
            faults: 1,
            failovers: writes.has_failover.into(),
            unavailable_ns: writes.length,
            recovery_ns: writes.after_heal,
            missed_writes: writes.missed_writes,
            ..Outage::default()
        };
        outages.add(&fault.fault, &outage);
    }
    for fault in timeline.faults.spans() {
        if let Some(outage) = HolderStrike::of(fault).and_then(|it| measure_takeover(&it, history))
        {
            outages.add(&fault.fault, &outage);
        }
    }
    outages
}

fn measure_takeover(strike: &HolderStrike, history: &History) -> Option<Outage> {
    let taken_at = strike.taken_at.filter(|_| !strike.is_waiter)?;
    let claimed = strike
        .find_last_claim(history)
        .map_or(0, |it| it.invoked.time);
    Some(Outage {
        takeover_ns: Some(history.running_time(strike.at, taken_at)),
        overlap_ns: strike
            .notice_due
            .filter(|_| strike.is_asked)
            .map(|_| history.running_time(taken_at, claimed)),
        ..Outage::default()
    })
}

/// The only node that a fault has taken away, if no other fault was active meanwhile.
fn find_lone_victim<'f>(fault: &'f FaultSpan, timeline: &Timeline) -> Option<&'f NodeId> {
    let overlaps = |it: &&FaultSpan| it.from < fault.end() && fault.from < it.end();
    let is_in_each_link =
        |node: &&NodeId| fault.links.iter().all(|(a, b)| a == *node || b == *node);
    match (fault.fault_type(), &fault.nodes[..]) {
        _ if timeline.faults.spans().iter().filter(overlaps).count() > 1 => None,
        (kind, [node]) if kind.has(FaultEffect::KeepsNodesDown) => Some(node),
        (kind, nodes) if kind.has(FaultEffect::CutsLinks) && fault.links.len() > 2 => {
            nodes.iter().find(is_in_each_link)
        }
        _ => None,
    }
}

/// Whether no write succeeded for about as long as the fault was active.
fn has_lasted(fault: &FaultSpan, writes: &WriteOutage) -> bool {
    fault.from + writes.length + OFFER_TIME >= fault.end()
}

/// A hazard if the others of a cluster did not serve for as long as one node was away.
fn find_indispensable_node(timeline: &Timeline, history: &History) -> Option<Gap> {
    let nodes = BTreeSet::from_iter(history.node_events().iter().map(|(_, it)| &it.node));
    let outages = timeline.outages().filter_map(|(fault, writes)| {
        let node = find_lone_victim(fault, timeline)?;
        let peers = nodes.iter().filter(|it| group_of(it) == group_of(node));
        let is_long = writes.length >= DEFAULT_RECOVERY + writes.after_heal;
        (is_long && has_lasted(fault, writes) && peers.count() > 2).then_some((
            writes.length,
            node,
            &fault.fault,
        ))
    });
    let (length, node, fault) = outages.max()?;
    let text = format!(
        "the cluster may need all of its nodes: no write succeeded for {} while only {node} was away ({fault})",
        format_seconds(length)
    );
    let gap = Gap::new(GapKind::Hazard, text).with_subject(NEEDS_ALL_NODES);
    Some(gap.with_remedy("the workload's `liveness: { majority: true }` makes this a violation"))
}

/// Adds the write outages that faults caused, and the first gap that applies: the cluster needs all
/// its nodes, a replaced leader still claims to lead, or no fault caused a failover.
pub(super) fn add_outages(mut verdict: Verdict, history: &History) -> Verdict {
    if history.fault_events().next().is_none() {
        return verdict;
    }
    let timeline = Timeline::of(history);
    let outages = sum_outages(&timeline, history);
    let total = outages.total();
    let mut nodes = history.node_events().iter().map(|(_, event)| &event.node);
    let has_follower = nodes.any(|node| timeline.leaders.is_follower(node));
    let has_served_without_leader = timeline.outages().any(|(fault, writes)| {
        let is_served_during_fault = writes.missed_writes > 0 && !has_lasted(fault, writes);
        writes.has_failover && is_served_during_fault
    });
    verdict.has_served_without_leader = has_served_without_leader;
    let gap = if has_follower
        && !has_served_without_leader
        && let Some(hazard) = find_indispensable_node(&timeline, history)
    {
        Some(hazard)
    } else if total.failovers > 0 {
        find_deposed_leader(&timeline)
    } else if has_follower && total.faults > 0 {
        Some(missing_failover_gap(&total))
    } else {
        None
    };
    verdict.outages = Some(outages);
    verdict.with_gaps(gap)
}

/// A gap if a leader was replaced, but has not stepped down by the end of the run.
fn find_deposed_leader(timeline: &Timeline) -> Option<Gap> {
    let node = timeline.leaders.find_deposed_claimant()?;
    let text = format!(
        "{node} was replaced, but still claimed to lead at the end; it may yet lose writes"
    );
    Some(Gap::new(GapKind::UnprovenObligation, text).with_subject("deposed leader"))
}

/// The gap of a run in which no fault has made another node replace the leader.
fn missing_failover_gap(total: &Outage) -> Gap {
    Gap::new(GapKind::NoFailover, total.describe_missing_failover())
        .with_subject("failover")
        .with_scenario_remedy("a step with `until: { system: fails-over }` waits for one")
}
