//! Follows which node leads, and whether writes succeed. Steps wait for that during a run, and its verdict
//! reports it for each kind of fault.
//!
//! A group's leader is the node that has claimed that role last. Without such claims, it is the node that
//! acknowledges writes, if all others refused theirs before the first fault.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::holds::HolderStrike;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::outages::{self, Outage, Outages};
use tribunal_results::{
    Call, EventBody, FaultEvent, FaultPhase, History, HistoryEvent, LeaderEvent, Nanos, NodeId,
    Outcome, Process, Verdict,
};

use super::availability::is_served;

/// After the first write, the leader may take this long to be known.
const WARM_UP: Nanos = 1_000_000_000;

fn group_of(node: &str) -> &str {
    node.rsplit_once('.').map_or("", |(group, _)| group)
}

/// A fault that is active, the latest, or part of the current outage.
#[derive(Debug)]
struct OpenFault {
    event: FaultEvent,
    from: Nanos,
    healed: Option<Nanos>,
    outage: Outage,
}

#[derive(Debug, Default)]
pub struct ServiceTracker {
    /// By group.
    leaders: BTreeMap<String, NodeId>,
    /// The nodes that claim to lead.
    claimants: BTreeSet<NodeId>,
    /// The groups that had several when the first fault began, as with shards. They have no leader.
    leaderless: BTreeSet<String>,
    /// For each group, when its leader was last replaced, and by which node.
    successors: BTreeMap<String, (Nanos, NodeId)>,
    is_leader_inferred: bool,
    /// For each node that was sent a write, the invocation of the latest that it has acknowledged.
    writes: BTreeMap<NodeId, Option<Nanos>>,
    first_write: Option<Nanos>,
    last_served: Nanos,
    /// The invocations of the outstanding writes, by process.
    pending: BTreeMap<u64, Nanos>,
    /// Since when clients have tried to write without success, and when the last attempt ended.
    failing: Option<(Nanos, Nanos)>,
    faults: Vec<OpenFault>,
    outages: Outages,
}

impl ServiceTracker {
    pub fn observe(&mut self, event: &HistoryEvent) {
        match (&event.body, event.process) {
            (EventBody::Invoke(operation), Process::Client(process))
                if !operation.is_read_only() =>
            {
                self.begin_write(event.time, process);
            }
            (EventBody::Complete(_, outcome), Process::Client(process)) => {
                self.end_write(event.time, process, event.node.as_ref(), outcome);
            }
            (EventBody::Fault(fault), _) => self.observe_fault(event.time, fault),
            (EventBody::Leader(claim), _) => self.observe_claim(event.time, claim),
            _ => {}
        }
    }

    /// Once a write that was invoked at `since` or later has succeeded: the leader among `nodes`, or else
    /// the one that has acknowledged it, or else the first.
    pub fn find_server(&self, nodes: &[NodeId], since: Nanos) -> Option<NodeId> {
        let writer = self
            .list_writers(since.max(self.first_write? + WARM_UP))
            .next()?;
        let own_leader = self.leaders.get(group_of(writer));
        let leaders = own_leader.into_iter().chain(self.leaders.values());
        let found = leaders.chain([writer]).find(|node| nodes.contains(node));
        found.or(nodes.first()).cloned()
    }

    /// The node that has replaced the leader of the `victims`, or any leader if there are none, since then or
    /// during the latest fault. If they have no leader, another node that has acknowledged a new write.
    pub fn find_successor(&self, victims: &[NodeId], since: Nanos) -> Option<NodeId> {
        let is_struck =
            |group: &String| victims.is_empty() || victims.iter().any(|it| group_of(it) == group);
        if !victims.is_empty() && !self.leaders.keys().any(is_struck) {
            return self
                .list_writers(since)
                .find(|it| !victims.contains(it))
                .cloned();
        }
        // A leader may hand over while it is being stopped.
        let active = self.faults.last().filter(|it| it.healed.is_none());
        let since = active.map_or(since, |fault| fault.from.min(since));
        let mut successors = self.successors.iter();
        let (_, (_, node)) =
            successors.find(|(group, (time, _))| is_struck(group) && *time >= since)?;
        Some(node.clone())
    }

    /// A node that has a successor, but still claims to lead.
    fn find_deposed_claimant(&self) -> Option<&NodeId> {
        let is_deposed = |node: &&NodeId| {
            self.leaders
                .get(group_of(node))
                .is_some_and(|it| it != *node)
        };
        self.claimants.iter().find(is_deposed)
    }

    /// Whether the nodes' own reports show that each former leader has stepped down.
    pub fn has_single_leader(&self) -> bool {
        !self.claimants.is_empty() && self.find_deposed_claimant().is_none()
    }

    fn list_writers(&self, since: Nanos) -> impl Iterator<Item = &NodeId> {
        let recent = self.writes.iter().filter(move |it| *it.1 >= Some(since));
        recent.map(|(node, _)| node)
    }

    fn begin_write(&mut self, time: Nanos, process: u64) {
        self.pending.insert(process, time);
        self.failing.get_or_insert((time, time));
    }

    fn end_write(&mut self, time: Nanos, process: u64, node: Option<&NodeId>, outcome: &Outcome) {
        let Some(invoked) = self.pending.remove(&process) else {
            return;
        };
        let acknowledged = matches!(outcome, Outcome::Ok(_)).then_some(invoked);
        self.first_write = self.first_write.or(acknowledged.and(Some(time)));
        if let Some(node) = node {
            let latest = self.writes.entry(node.clone()).or_default();
            *latest = acknowledged.max(*latest);
            if self.is_leader_inferred && acknowledged.is_some() {
                self.set_leader(time, node);
            }
        }
        self.failing = self.failing.map(|(since, _)| (since, time));
        if is_served(outcome) {
            self.end_outage();
            self.last_served = time;
            self.failing = (!self.pending.is_empty()).then_some((time, time));
        }
    }

    /// Charges the current outage to each fault that has been active since the last write was served.
    fn end_outage(&mut self) {
        let (Some((since, until)), Some(last)) = (self.failing, self.faults.len().checked_sub(1))
        else {
            return;
        };
        let end_of = |fault: &OpenFault| fault.healed.unwrap_or(Nanos::MAX);
        let all_healed = self.faults.iter().map(end_of).fold(since, Nanos::max);
        for fault in self
            .faults
            .iter_mut()
            .filter(|it| end_of(it) >= self.last_served)
        {
            let (length, outage) = (
                until.saturating_sub(since.max(fault.from)),
                &mut fault.outage,
            );
            outage.unavailable_ns = outage.unavailable_ns.max(length);
            outage.recovery_ns = outage.recovery_ns.max(until.saturating_sub(all_healed));
        }
        self.close_faults(last);
    }

    /// Counts the healed ones among the first `count` faults.
    fn close_faults(&mut self, count: usize) {
        let healed = self.faults.extract_if(..count, |it| it.healed.is_some());
        for fault in healed.filter(|it| it.outage.faults > 0) {
            self.outages.add(&fault.event.fault, &fault.outage);
        }
    }

    fn observe_fault(&mut self, time: Nanos, event: &FaultEvent) {
        if self.first_write.is_none() {
            return;
        }
        if event.phase == FaultPhase::Inject {
            if self.faults.is_empty() {
                self.end_warm_up();
            }
            self.faults.push(OpenFault {
                event: event.clone(),
                from: time,
                healed: None,
                outage: Outage::default(),
            });
        } else if let Some(fault) = self.faults.iter_mut().rfind(|it| it.event.id == event.id)
            && event.phase == FaultPhase::Healed
            && fault.healed.is_none()
        {
            fault.healed = Some(time);
            fault.outage.faults = u64::from(event.bit == Some(true));
        }
    }

    fn end_warm_up(&mut self) {
        let rivals =
            (self.claimants.iter()).filter(|it| self.leaders.get(group_of(it)) != Some(it));
        self.leaderless = rivals.map(|it| group_of(it).to_owned()).collect();
        self.leaders
            .retain(|group, _| !self.leaderless.contains(group));
        let writers = Vec::from_iter(self.list_writers(0).cloned());
        if let [writer] = &writers[..]
            && self.writes.len() > 1
            && !self.leaders.contains_key(group_of(writer))
        {
            self.leaders
                .insert(group_of(writer).to_owned(), writer.clone());
            self.is_leader_inferred = true;
        }
    }

    fn observe_claim(&mut self, time: Nanos, LeaderEvent { node, leads, .. }: &LeaderEvent) {
        let group = group_of(node);
        if self.leaderless.contains(group) {
            return;
        }
        self.claimants.remove(node);
        if *leads {
            self.claimants.insert(node.clone());
            self.set_leader(time, node);
        } else if let Some(leader) = self.leaders.get_mut(group).filter(|it| *it == node)
            && let Some(other) = self.claimants.iter().find(|it| group_of(it) == group)
        {
            // A former leader may restart in that role, and give it up when it learns of its successor.
            leader.clone_from(other);
        }
    }

    /// A fault counts at most one failover, since two nodes may serve in turns after it.
    fn set_leader(&mut self, time: Nanos, node: &NodeId) {
        let former = self.leaders.insert(group_of(node).to_owned(), node.clone());
        let Some(former) = former.filter(|it| it != node) else {
            return;
        };
        let strikes_former = |FaultEvent { nodes, links, .. }: &FaultEvent| {
            nodes.contains(&former) || links.iter().any(|it| it.0 == former || it.1 == former)
        };
        let effective =
            (self.faults.iter_mut()).filter(|it| it.healed.is_none() || it.outage.faults > 0);
        if let Some(fault) = effective.max_by_key(|it| strikes_former(&it.event)) {
            fault.outage.failovers = 1;
        }
        self.successors
            .insert(group_of(node).to_owned(), (time, node.clone()));
    }

    fn from_history(history: &History) -> Self {
        enum Event<'a> {
            Invoke(&'a Call),
            Complete(&'a Call),
            Fault(&'a FaultEvent),
            Claim(&'a LeaderEvent),
        }
        let mut events =
            Vec::from_iter(history.fault_events().map(|it| (it.0, Event::Fault(it.1))));
        events.extend(
            history
                .leader_events()
                .iter()
                .map(|it| (it.0, Event::Claim(&it.1))),
        );
        for call in history
            .calls()
            .iter()
            .filter(|it| !it.operation.is_read_only())
        {
            events.push((call.invoked.time, Event::Invoke(call)));
            events.extend(call.completed.map(|end| (end.time, Event::Complete(call))));
        }
        events.sort_by_key(|(time, _)| *time);
        let mut tracker = Self::default();
        for (time, event) in events {
            match event {
                Event::Invoke(call) => tracker.begin_write(time, call.process),
                Event::Complete(call) => {
                    tracker.end_write(time, call.process, call.node.as_ref(), &call.outcome)
                }
                Event::Fault(event) => tracker.observe_fault(time, event),
                Event::Claim(event) => tracker.observe_claim(time, event),
            }
        }
        tracker.end_outage();
        tracker.close_faults(tracker.faults.len());
        for fault in history.fault_spans() {
            if let Some(outage) =
                HolderStrike::of(&fault).and_then(|it| measure_takeover(&it, history))
            {
                tracker.outages.add(&fault.fault, &outage);
            }
        }
        tracker
    }
}

fn measure_takeover(strike: &HolderStrike, history: &History) -> Option<Outage> {
    let taken_at = strike.taken_at?;
    let claimed = strike
        .find_last_claim(history)
        .map_or(0, |it| it.invoked.time);
    Some(Outage {
        takeover_ns: Some(taken_at.saturating_sub(strike.at)),
        overlap_ns: strike
            .notice_due
            .filter(|_| strike.is_asked)
            .map(|_| claimed.saturating_sub(taken_at)),
        ..Outage::default()
    })
}

/// Adds the outages, and a gap if no fault has made another node replace the leader.
pub(super) fn add_outages(verdict: Verdict, history: &History) -> Verdict {
    if history.fault_events().next().is_none() {
        return verdict;
    }
    let tracker = ServiceTracker::from_history(history);
    let (leaders, outages) = (&tracker.leaders, &tracker.outages);
    let deposed = tracker
        .find_deposed_claimant()
        .filter(|_| outages.total().failovers > 0)
        .map(|node| {
            let text = format!(
                "{node} was replaced, but still claimed to lead at the end; it may yet lose writes"
            );
            Gap::new(GapKind::UnprovenObligation, text).with_subject("deposed leader")
        });
    let mut nodes = history.node_events().iter().map(|(_, event)| &event.node);
    let has_follower = nodes.any(|node| leaders.get(group_of(node)).is_some_and(|it| it != node));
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

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tribunal_results::{Answer, Reason};

    use super::*;

    const SECOND: Nanos = 1_000_000_000;

    /// Each word takes a second: a write that succeeds (`+n1`) or fails (`-n1`), a claim to lead (`!n1`),
    /// its withdrawal (`?n1`), a kill (`<n1`), or its heal (`>`).
    fn follow(script: &str) -> ServiceTracker {
        let mut tracker = ServiceTracker::default();
        for (second, word) in (0..).zip(script.split(' ')) {
            let (time, (sign, node)) = (second * SECOND, word.split_at(1));
            let node = NodeId::from(node);
            let fault = |phase| {
                serde_json::from_value(
                    json!({ "id": 0, "phase": phase, "nodes": [node], "bit": true }),
                )
                .unwrap()
            };
            match sign {
                "<" => tracker.observe_fault(time, &fault("inject")),
                ">" => tracker.observe_fault(time, &fault("healed")),
                "!" | "?" => tracker.observe_claim(
                    time,
                    &LeaderEvent {
                        node,
                        leads: sign == "!",
                        detail: String::new(),
                    },
                ),
                _ => {
                    let outcome = match sign {
                        "+" => Outcome::Ok(Answer::Done),
                        _ => Outcome::Fail(Reason::new("no-leader", "")),
                    };
                    tracker.begin_write(time, 0);
                    tracker.end_write(time, 0, Some(&node), &outcome);
                }
            }
        }
        tracker
    }

    #[test]
    fn only_reports_show_that_a_former_leader_has_stepped_down() {
        let mut tracker = ServiceTracker::default();
        assert!(!tracker.has_single_leader());
        for (node, leads, expected) in
            [("n1", true, true), ("n2", true, false), ("n1", false, true)]
        {
            tracker.observe_claim(
                0,
                &LeaderEvent {
                    node: node.into(),
                    leads,
                    detail: String::new(),
                },
            );
            assert_eq!(tracker.has_single_leader(), expected);
        }
    }

    #[test]
    fn failovers_and_outages_are_counted() {
        for (script, expected) in [
            ("!n1 +n1 <n1 -n1 -n2 !n2 +n2 > +n2", (1, 3, 0)),
            ("!n1 +n1 <n1 -n1 > -n1 !n1 +n1", (0, 4, 3)),
            ("!n1 +n1 <n1 -n1 > -n1 -n1", (0, 3, 2)),
            ("!n1 +n1 <n2 +n1 > +n1 -n1 -n1 +n1", (0, 0, 0)),
            ("-n2 +n1 <n1 +n2 +n1 +n2 >", (1, 0, 0)),
            ("+n1 <n1 > -n1 -n1 +n1", (0, 2, 2)),
            ("+n1 +n2 <n1 -n2 +n2 >", (0, 1, 0)),
            ("!n1 !n2 +n1 +n2 <n1 > !n1", (0, 0, 0)),
            ("!a.n1 !b.n1 +b.n1 <a.n1 > !a.n1", (0, 0, 0)),
        ] {
            let mut tracker = follow(script);
            tracker.end_outage();
            tracker.close_faults(1);
            let it = tracker.outages.total();
            let found = (
                it.failovers,
                it.unavailable_ns / SECOND,
                it.recovery_ns / SECOND,
            );
            assert_eq!((it.faults, found), (1, expected), "{script}");
        }
    }

    #[test]
    fn a_leader_that_steps_down_again_is_not_the_server() {
        let tracker = follow("!n1 +n1 <n1 ?n1 !n2 > !n1 ?n1 +n3");
        let nodes = ["n1", "n2", "n3"].map(NodeId::from);
        assert_eq!(tracker.find_server(&nodes, 0).as_deref(), Some("n2"));
    }

    #[test]
    fn a_leader_is_succeeded_only_by_a_new_leader() {
        for (script, expected) in [
            ("!n1 +n2 <n1 +n2", None),
            ("!n1 +n2 <n1 !n3", Some("n3")),
            ("+n1 -n2 <n1 +n1 -n2", None),
            ("+n1 -n2 <n1 +n2", Some("n2")),
            ("!n2 +n2 <n1 +n2", None),
            ("+n1 +n2 <n1 +n1", None),
            ("+n1 +n2 <n1 +n2", Some("n2")),
        ] {
            let found = follow(script).find_successor(&["n1".into()], 2 * SECOND);
            assert_eq!(found.as_deref(), expected, "{script}");
        }
    }
}
