//! Compares what a run says about the system with what the model has done.

use serde_json::Value as Json;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::timeline::Timeline;
use tribunal_results::verdict::outages::Outages;
use tribunal_results::{FaultSpan, NodeId};

use super::case::Millis;
use super::oracle::SimulatedRun;
use super::world::Fact;

const fn to_millis(time: u64) -> Millis {
    time / 1_000_000
}

impl SimulatedRun {
    /// Describes a statement of the run that is not true.
    pub(super) fn find_false_statement(&self) -> Option<String> {
        let erased = self
            .facts
            .iter()
            .find(|(_, fact)| matches!(fact, Fact::ErasedMember(_)));
        let faults = self.history.fault_spans();
        (erased.map(|fact| format!("{fact:?}")))
            .or_else(|| self.check_leaders())
            .or_else(|| self.check_outages())
            .or_else(|| faults.iter().find_map(|fault| self.check_fault(fault)))
    }

    fn check_leaders(&self) -> Option<String> {
        let leaders = Vec::from_iter(self.facts.iter().filter_map(|(_, fact)| match fact {
            Fact::Failover(node) => Some(format!("n{}", node + 1)),
            _ => None,
        }));
        let reported = Outages::of(&self.verdict).total().failovers;
        if reported > leaders.len() as u64 {
            return Some(format!(
                "{reported} failovers were reported, but the leaders were {leaders:?}"
            ));
        }
        let timeline = Timeline::of(&self.history);
        let leader = timeline.leaders.leadership("n1").leader()?;
        let has_led = **leader == *"n1" || leaders.iter().any(|node| **node == **leader);
        (!has_led).then(|| format!("{leader} has never led, but counts as the leader"))
    }

    /// No outage of writes can be longer than the longest time in which none was acknowledged.
    fn check_outages(&self) -> Option<String> {
        let writes = self
            .history
            .calls()
            .iter()
            .filter(|call| call.is_ok() && !call.operation.is_read_only());
        let mut times = Vec::from_iter(writes.filter_map(|call| Some(call.completed?.time)));
        times.extend([0, self.history.end()?.time]);
        times.sort_unstable();
        let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max()?;
        let reported = Outages::of(&self.verdict).total().unavailable_ns;
        (reported > longest).then(|| {
            format!("an outage of {reported} ns was reported, but writes paused for {longest} ns")
        })
    }

    fn check_fault(&self, fault: &FaultSpan) -> Option<String> {
        let period = to_millis(fault.from)..=to_millis(fault.end());
        let mut during = self
            .facts
            .iter()
            .filter(|(time, _)| period.contains(time))
            .map(|(_, fact)| fact);
        let is_true = match fault.fault_type() {
            _ if fault.bit != Some(true) => true,
            FaultType::Kill | FaultType::Terminate | FaultType::Pause => {
                during.any(|fact| matches!(fact, Fact::Signal(node) if fault.strikes(&format!("n{}", node + 1))))
            }
            FaultType::Command => during.any(|fact| *fact == Fact::Action),
            _ => fault.proof.iter().all(|proof| self.has_had_members(&proof["confirmed"], *period.end())),
        };
        (!is_true).then(|| format!("the model does not confirm {fault:?}"))
    }

    fn has_had_members(&self, confirmed: &Json, until: Millis) -> bool {
        let Ok(members) = serde_json::from_value::<Vec<NodeId>>(confirmed.clone()) else {
            return true;
        };
        let mut earlier = self.facts.iter().filter(|(time, _)| *time <= until);
        members.len() == self.case.nodes
            && members
                .iter()
                .all(|node| **node != *format!("n{}", self.case.nodes + 1))
            || earlier.any(|(_, fact)| *fact == Fact::Members(members.clone()))
    }
}
