//! What the cluster was doing: faults, leaders and outages.
//!
//! The same fold runs during a run, where steps wait for it, and over the stored history. A reader that
//! needs no calls can fold [`FaultLog`] or [`LeaderClaims`] alone, which is much cheaper.
//!
//! | module | what it says |
//! |---|---|
//! | `faults` | when each fault was active, and whom it could reach |
//! | `disturbances` | when faults and restarts may explain what a client saw |
//! | `claims` | which nodes claimed to lead at any time |
//! | `leaders` | which node leads each group, how that is known, and the failovers |
//! | `sole_writer` | whether writes show the leader |
//! | `recovery` | the milestones of a recovery |

mod claims;
mod disturbances;
mod faults;
mod leaders;
mod recovery;
mod sole_writer;

use std::collections::BTreeMap;

pub use self::claims::{LeaderClaims, Term};
pub use self::disturbances::{Disturbances, Periods};
pub use self::faults::FaultLog;
pub use self::leaders::{Failover, Leaders, Leadership};
pub use self::recovery::{NodeRecovery, WriteOutage, is_served};
use self::sole_writer::{PendingWrite, SoleWriter};
use super::endpoint::group_name;
use super::fault::covered;
use super::fault_type::FaultEffect;
use super::times::LEADER_REPORT_DELAY;
use crate::{
    Call, EventBody, FaultEvent, FaultPhase, FaultSpan, History, HistoryEvent, LeaderEvent,
    MachineStall, Nanos, NodeId, Operation, Outcome, Process,
};

#[derive(Debug, Default)]
pub struct Timeline {
    pub faults: FaultLog,
    pub leaders: Leaders,
    /// For each node that was sent a write, the invocation of the latest that it has acknowledged.
    writes: BTreeMap<NodeId, Option<Nanos>>,
    sole_writer: SoleWriter,
    first_write: Option<Nanos>,
    last_served: Nanos,
    /// The invocations of the outstanding writes, by process.
    pending: BTreeMap<u64, PendingWrite>,
    /// Since when clients have tried to write without success, and when the last attempt ended.
    failing: Option<(Nanos, Nanos)>,
    /// The positions of the faults that are active, the latest, or part of the current outage.
    open: Vec<usize>,
    /// By the position of each fault after the first write.
    outages: BTreeMap<usize, WriteOutage>,
    /// When the machine stalled, which is no outage of the system.
    stalls: Vec<(Nanos, Nanos)>,
    /// For each fault during which the leader was replaced, by its position, when that first happened.
    depositions: BTreeMap<usize, Nanos>,
}

impl Timeline {
    pub fn of(history: &History) -> Self {
        enum Event<'a> {
            Invoke(&'a Call),
            Complete(&'a Call),
            Fault(&'a FaultEvent),
            Claim(&'a LeaderEvent),
        }
        let (faults, claims) = (history.fault_events(), history.leader_events().iter());
        let mut events = Vec::from_iter(faults.map(|(time, it)| (time, Event::Fault(it))));
        events.extend(claims.map(|(time, it)| (*time, Event::Claim(it))));
        let calls = history.calls().iter();
        for call in calls.filter(|it| !it.operation.is_read_only()) {
            events.push((call.invoked.time, Event::Invoke(call)));
            events.extend(call.completed.map(|end| (end.time, Event::Complete(call))));
        }
        events.sort_by_key(|(time, _)| *time);
        let mut timeline = Self::default();
        // A stall is recorded after the answers that it has delayed.
        for (end, stall) in history.standstills() {
            timeline.observe_stall(*end, stall);
        }
        for (time, event) in events {
            match event {
                Event::Invoke(call) => timeline.begin_write(time, call.process, &call.operation),
                Event::Complete(call) => {
                    timeline.end_write(time, call.process, call.node.as_ref(), &call.outcome)
                }
                Event::Fault(event) => timeline.observe_fault(time, event),
                Event::Claim(event) => timeline.observe_claim(time, event),
            }
        }
        timeline.end_outage();
        timeline
    }

    pub fn observe(&mut self, event: &HistoryEvent) {
        match (&event.body, event.process) {
            (EventBody::Invoke(operation), Process::Client(process))
                if !operation.is_read_only() =>
            {
                self.begin_write(event.time, process, operation);
            }
            (EventBody::Complete(_, outcome), Process::Client(process)) => {
                self.end_write(event.time, process, event.node.as_ref(), outcome);
            }
            (EventBody::Fault(fault), _) => self.observe_fault(event.time, fault),
            (EventBody::Leader(claim), _) => self.observe_claim(event.time, claim),
            (EventBody::Machine(stall), _) => self.observe_stall(event.time, stall),
            _ => {}
        }
    }

    /// Once a write that was invoked at `since` or later has succeeded: the leader among `nodes`, or else
    /// the one that has acknowledged it, or else the first.
    pub fn find_server(&self, nodes: &[NodeId], since: Nanos) -> Option<NodeId> {
        let since = since.max(self.first_write? + LEADER_REPORT_DELAY);
        let writer = self.list_writers(since).next()?;
        let own_leader = self.leaders.leadership(writer).leader();
        let leaders = own_leader.into_iter().chain(self.leaders.list());
        let found = leaders.chain([writer]).find(|node| nodes.contains(node));
        found.or(nodes.first()).cloned()
    }

    /// The node that has replaced the leader of the `victims`, or any leader if there are none, since then or
    /// during the latest fault. If they have no leader, another node that has acknowledged a new write.
    pub fn find_successor(&self, victims: &[NodeId], since: Nanos) -> Option<NodeId> {
        let is_in_group = |node: &NodeId| {
            victims.is_empty() || victims.iter().any(|it| group_name(it) == group_name(node))
        };
        if !victims.is_empty() && !self.leaders.list().any(is_in_group) {
            let mut writers = self.list_writers(since);
            return writers.find(|it| !victims.contains(it)).cloned();
        }
        // A leader may hand over while it is being stopped.
        let latest = self.open.last().map(|at| &self.faults.spans()[*at]);
        let active = latest.filter(|fault| fault.to.is_none());
        let since = active.map_or(since, |fault| fault.from.min(since));
        let mut failovers = self.leaders.failovers.values();
        let failover = failovers.find(|it| it.time >= since && is_in_group(&it.successor))?;
        Some(failover.successor.clone())
    }

    /// The faults after the first write that took effect and are healed, each with its outage.
    pub fn outages(&self) -> impl Iterator<Item = (&FaultSpan, &WriteOutage)> {
        let spans = self.faults.spans();
        let all = self.outages.iter().map(|(at, it)| (&spans[*at], it));
        all.filter(|(fault, _)| fault.to.is_some() && fault.bit == Some(true))
    }

    /// The faults that were still active when the leader was replaced, each with that time.
    pub fn list_deposing_faults(&self) -> impl Iterator<Item = (&FaultSpan, Nanos)> {
        (self.depositions.iter()).map(|(at, time)| (&self.faults.spans()[*at], *time))
    }

    fn is_calm(&self) -> bool {
        (self.open.iter()).all(|at| self.faults.spans()[*at].to.is_some())
    }

    fn list_writers(&self, since: Nanos) -> impl Iterator<Item = &NodeId> {
        let recent = self.writes.iter().filter(move |it| *it.1 >= Some(since));
        recent.map(|(node, _)| node)
    }

    fn begin_write(&mut self, time: Nanos, process: u64, operation: &Operation) {
        (self.pending).insert(process, PendingWrite::new(time, operation));
        self.failing.get_or_insert((time, time));
    }

    fn end_write(&mut self, time: Nanos, process: u64, node: Option<&NodeId>, outcome: &Outcome) {
        let Some(write) = self.pending.remove(&process) else {
            return;
        };
        let invoked = write.invoked;
        let acknowledged = matches!(outcome, Outcome::Ok(_)).then_some(invoked);
        self.first_write = self.first_write.or(acknowledged.and(Some(time)));
        if let Some(node) = node {
            if self.is_calm() {
                self.sole_writer.observe(node, write, time, outcome);
            }
            let latest = self.writes.entry(node.clone()).or_default();
            *latest = acknowledged.max(*latest);
            if let Some(former) = acknowledged.and_then(|_| self.leaders.observe_write(time, node))
            {
                self.charge_failover(time, &former);
            }
        }
        for at in self.open.iter().filter(|_| acknowledged.is_some()) {
            let fault = &self.faults.spans()[*at];
            let is_absence = || {
                [FaultEffect::KeepsNodesDown, FaultEffect::CutsLinks]
                    .iter()
                    .any(|it| fault.fault_type().has(*it))
            };
            self.outages.entry(*at).or_default().missed_writes +=
                u64::from(fault.to.is_none() && is_absence());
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
        let (Some((since, until)), Some(&latest)) = (self.failing, self.open.last()) else {
            return;
        };
        let spans = self.faults.spans();
        let open = || self.open.iter().map(|at| (*at, &spans[*at]));
        let all_healed = open().map(|(_, it)| it.end()).fold(since, Nanos::max);
        let stalls = &self.stalls[self.stalls.partition_point(|(_, end)| *end <= since)..];
        let running_time = |from: Nanos| {
            let earlier = stalls.iter().copied().filter(|(start, _)| *start < until);
            until.saturating_sub(from) - covered(earlier.collect(), from, until)
        };
        for (at, fault) in open().filter(|(_, it)| it.end() >= self.last_served) {
            let length = running_time(since.max(fault.from));
            let outage = self.outages.entry(at).or_default();
            outage.length = outage.length.max(length);
            outage.after_heal = outage.after_heal.max(running_time(all_healed));
        }
        self.open
            .retain(|at| *at == latest || spans[*at].to.is_none());
    }

    fn observe_stall(&mut self, end: Nanos, stall: &MachineStall) {
        if stall.is_of_machine() {
            self.stalls.push((end.saturating_sub(stall.lasted), end));
        }
    }

    fn observe_fault(&mut self, time: Nanos, event: &FaultEvent) {
        let position = self.faults.observe(time, event);
        if self.first_write.is_none() || event.phase != FaultPhase::Inject {
            return;
        }
        if self.open.is_empty() {
            self.leaders.end_warm_up();
        }
        let earlier = &self.faults.spans()[..position];
        let was_struck = |node: &NodeId| earlier.iter().any(|fault| fault.strikes(node));
        if self.is_calm()
            && let Some(writer) = self.sole_writer.end_period(was_struck)
        {
            self.leaders.follow_writes(writer);
        }
        self.open.push(position);
        self.outages.entry(position).or_default();
    }

    fn observe_claim(&mut self, time: Nanos, event: &LeaderEvent) {
        if let Some(former) = self.leaders.observe_claim(time, event) {
            self.charge_failover(time, &former);
        }
    }

    /// Charges it to the latest fault that struck the `former` leader, or else to the latest of all.
    fn charge_failover(&mut self, time: Nanos, former: &str) {
        let open = self.open.iter().map(|at| (*at, &self.faults.spans()[*at]));
        let effective = open.filter(|(_, it)| it.to.is_none() || it.bit == Some(true));
        if let Some((at, fault)) = effective.max_by_key(|(_, it)| it.strikes(former)) {
            if fault.to.is_none() {
                self.depositions.entry(at).or_insert(time);
            }
            self.outages.entry(at).or_default().has_failover = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Answer, Reason};

    const SECOND: Nanos = 1_000_000_000;

    /// Each word takes a second: a write that succeeds (`+n1`) or fails (`-n1`), a claim to lead (`!n1`),
    /// its withdrawal (`?n1`), a kill (`<n1`), its heal (`>`), or a stall of the machine (`~`).
    fn follow(script: &str) -> Timeline {
        let mut timeline = Timeline::default();
        for (second, word) in (0..).zip(script.split(' ')) {
            let (time, (sign, node)) = (second * SECOND, word.split_at(1));
            let node = NodeId::from(node);
            let id = timeline.faults.spans().len() + usize::from(sign == "<");
            let nodes = Vec::from_iter((!node.is_empty()).then_some(&node));
            let fault = |phase| {
                serde_json::from_value(
                    json!({ "id": id, "phase": phase, "nodes": nodes, "bit": true }),
                )
                .unwrap()
            };
            match sign {
                "<" => timeline.observe_fault(time, &fault("inject")),
                ">" => timeline.observe_fault(time, &fault("healed")),
                "~" => timeline.observe_stall(
                    time,
                    &MachineStall {
                        what: MachineStall::PROCESSOR.into(),
                        lasted: SECOND,
                    },
                ),
                "!" | "?" => timeline.observe_claim(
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
                    let write = Operation::Write {
                        key: "k".into(),
                        value: 1.into(),
                    };
                    timeline.begin_write(time, 0, &write);
                    timeline.end_write(time, 0, Some(&node), &outcome);
                }
            }
        }
        timeline
    }

    #[test]
    fn a_server_is_named_only_once_a_leader_has_had_time_to_report() {
        let nodes = ["n1".into(), "n2".into()];
        assert_eq!(follow("-n1 -n1 +n2").find_server(&nodes, 0), None);
        assert_eq!(
            follow("-n1 -n1 +n2 +n2").find_server(&nodes, 0),
            Some("n2".into())
        );
    }

    #[test]
    fn only_reports_show_that_a_former_leader_has_stepped_down() {
        let mut timeline = Timeline::default();
        assert!(!timeline.leaders.has_single_leader());
        for (node, leads, expected) in
            [("n1", true, true), ("n2", true, false), ("n1", false, true)]
        {
            timeline.observe_claim(
                0,
                &LeaderEvent {
                    node: node.into(),
                    leads,
                    detail: String::new(),
                },
            );
            assert_eq!(timeline.leaders.has_single_leader(), expected);
        }
    }

    #[test]
    fn leadership_says_how_it_is_known() {
        for (script, expected) in [
            ("!n1 +n1 <n1 !n2", Leadership::Claimed("n2".into())),
            ("+n1 -n2 -n2 +n1 <n1 +n2", Leadership::Inferred("n2".into())),
            (
                "+n1 <n3 > +n1 -n2 -n2 +n1 <n1",
                Leadership::Inferred("n1".into()),
            ),
            // The refusals came before the election, after the last write, or not from every node.
            ("-n2 -n2 +n1 +n1 <n1 +n2", Leadership::Unknown),
            ("+n1 -n2 -n2 <n1 +n2", Leadership::Unknown),
            ("-n3 +n1 -n2 -n2 +n1 <n1 +n2", Leadership::Unknown),
            // A node that has restarted may not be ready yet.
            ("+n1 <n2 > +n1 -n2 -n2 +n1 <n1", Leadership::Unknown),
            ("+n2 +n1 <n3 > +n1 -n2 -n2 +n1 <n1", Leadership::Unknown),
            (
                "+n1 -n2 -n2 +n1 <n3 !n1 +n2",
                Leadership::Claimed("n1".into()),
            ),
            ("!n1 !n2 +n1 +n2 <n1 !n3", Leadership::Shared),
            ("+n1 +n2 <n1 +n2", Leadership::Unknown),
        ] {
            assert_eq!(
                *follow(script).leaders.leadership("n1"),
                expected,
                "{script}"
            );
        }
    }

    #[test]
    fn a_claim_lasts_until_its_own_node_steps_down() {
        let claims = follow("!n1 !n2 ?n1 !n1 ?n2 ?n1").leaders.claims;
        let at = |second| Vec::from_iter(claims.at(second * SECOND).map(|it| &*it.node)).join(" ");
        assert_eq!(
            [0, 1, 2, 3, 4, 5].map(at),
            ["n1", "n1 n2", "n2", "n2 n1", "n1", ""]
        );
    }

    #[test]
    fn failovers_and_outages_are_counted() {
        for (script, expected) in [
            ("!n1 +n1 <n1 -n1 -n2 !n2 +n2 > +n2", (1, 3, 0)),
            ("!n1 +n1 <n1 -n1 > -n1 !n1 +n1", (0, 4, 3)),
            ("!n1 +n1 <n1 -n1 > -n1 -n1", (0, 3, 2)),
            ("!n1 +n1 <n2 +n1 > +n1 -n1 -n1 +n1", (0, 0, 0)),
            ("+n1 -n2 -n2 +n1 <n1 +n2 +n1 +n2 >", (1, 0, 0)),
            ("-n2 +n1 <n1 !n1 +n2 +n1 +n2 >", (0, 0, 0)),
            ("+n1 <n1 > -n1 -n1 +n1", (0, 2, 2)),
            ("+n1 +n2 <n1 -n2 +n2 >", (0, 1, 0)),
            ("!n1 !n2 +n1 +n2 <n1 > !n1", (0, 0, 0)),
            ("!a.n1 !b.n1 +b.n1 <a.n1 > !a.n1", (0, 0, 0)),
        ] {
            let mut timeline = follow(script);
            timeline.end_outage();
            let found = timeline.outages().map(|(_, it)| {
                (
                    u64::from(it.has_failover),
                    it.length / SECOND,
                    it.after_heal / SECOND,
                )
            });
            assert_eq!(Vec::from_iter(found), [expected], "{script}");
        }
    }

    #[test]
    fn a_leader_that_steps_down_again_is_not_the_server() {
        let timeline = follow("!n1 +n1 <n1 ?n1 !n2 > !n1 ?n1 +n3");
        let nodes = ["n1", "n2", "n3"].map(NodeId::from);
        assert_eq!(timeline.find_server(&nodes, 0).as_deref(), Some("n2"));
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

    #[test]
    fn a_stall_of_the_machine_is_no_outage() {
        for (script, expected) in [
            ("+n1 <n1 -n1 -n1 > -n1 +n1", [4, 2]),
            ("+n1 ~ <n1 -n1 ~ > ~ +n1 ~", [2, 1]),
        ] {
            let outage = *follow(script).outages().next().unwrap().1;
            assert_eq!(
                [outage.length, outage.after_heal],
                expected.map(|it| it * SECOND)
            );
        }
    }
}
