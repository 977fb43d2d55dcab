//! Reports for each kind of fault how long writes failed, and whether another node took over.

use tribunal_results::history::holds::HolderStrike;
use tribunal_results::history::timeline::Timeline;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::outages::{self, Outage, Outages};
use tribunal_results::{History, Verdict};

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

/// Adds the outages, and a gap if no fault has made another node replace the leader.
pub(super) fn add_outages(verdict: Verdict, history: &History) -> Verdict {
    if history.fault_events().next().is_none() {
        return verdict;
    }
    let timeline = Timeline::of(history);
    let (leaders, outages) = (&timeline.leaders, sum_outages(&timeline, history));
    let deposed = leaders
        .find_deposed_claimant()
        .filter(|_| outages.total().failovers > 0)
        .map(|node| {
            let text = format!(
                "{node} was replaced, but still claimed to lead at the end; it may yet lose writes"
            );
            Gap::new(GapKind::UnprovenObligation, text).with_subject("deposed leader")
        });
    let mut nodes = history.node_events().iter().map(|(_, event)| &event.node);
    let has_follower = nodes.any(|node| leaders.is_follower(node));
    let total = outages.total();
    let gap = (has_follower && total.faults > 0 && total.failovers == 0).then(|| {
        let text = total.describe_missing_failover();
        let gap = Gap::new(GapKind::NoFailover, text).with_subject("failover");
        gap.with_scenario_remedy("a step with `until: { system: fails-over }` waits for one")
    });
    verdict
        .figure(outages::FIGURE, serde_json::json!(outages))
        .with_gaps(gap.or(deposed))
}
