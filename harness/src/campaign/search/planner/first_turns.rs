//! The first round of each listed fault, and of the faults that find most bugs.

use std::time::Duration;

use tribunal_nemesis::profile::{FaultClass, FaultScope};
use tribunal_nemesis::schedule::{EventRole, FaultPlan, StepEvent, SystemState};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::FaultType::{
    self, Kill, LoseUnsynced, Partition, Pause, Reset,
};

use super::generator::ScenarioGenerator;
use super::space::duration;
use crate::campaign::scenario::Scenario;
use crate::suite::reactions::{
    BRIEF_HOLD, SERVICE_TIME, aim_at_server, in_millis, step, when_serving,
};

/// A crash comes before a reset, whose damage it might cure.
const PLAIN_FAULTS: [FaultType; 5] = [Pause, Partition, Kill, LoseUnsynced, Reset];
const ROUNDS_MAX: usize = 5;

impl ScenarioGenerator<'_> {
    /// `None` once all of them are planned.
    pub(super) fn draw_plain_faults(&mut self) -> Option<Scenario> {
        let mut at = duration(self.space.warm_up).0 + SERVICE_TIME / 4;
        let mut steps = Vec::new();
        let rounds = self.list_listed_rounds().chain(self.list_plain_rounds());
        let end = self.space.fixed_time().map_or(Duration::MAX, |it| it.0);
        for (fault, hold) in rounds.take(ROUNDS_MAX) {
            if at + hold > end && !steps.is_empty() {
                break;
            }
            steps.push(step(fault, at, hold));
            at += hold + SERVICE_TIME / 4;
        }
        steps.first()?;
        let time = self.limit_time((at + SERVICE_TIME / 2).as_secs_f64());
        Some(self.with_suite_workload(steps, self.moderate_rate(), time))
    }

    fn list_listed_rounds(&self) -> impl Iterator<Item = (FaultPlan, Duration)> {
        let hold = self.space.original.nemesis.hold.to.0;
        let kinds = self
            .space
            .kinds
            .iter()
            .filter(|it| it.is_listed && !it.is_planned);
        kinds
            .filter(|it| !it.needs_own_run() && it.scope != FaultScope::Cluster && !it.is_action)
            .filter_map(move |it| Some((when_serving(it.choices.first()?.entry.clone()), hold)))
    }

    fn list_plain_rounds(&self) -> impl Iterator<Item = (FaultPlan, Duration)> {
        let space = &self.space;
        let nodes = [space.main_replicas(), space.nodes.clone()].concat();
        PLAIN_FAULTS.into_iter().filter_map(move |fault| {
            let mut kinds = space
                .kinds
                .iter()
                .filter(|it| FaultType::of(&it.name) == fault);
            let kind = kinds.find(|it| !it.is_planned)?;
            let (node, choice) =
                (nodes.iter()).find_map(|node| Some((node, space.find_fault(fault, node)?)))?;
            let mut fault = aim_at_server(&choice.entry, group_name(node));
            if kind.class != FaultClass::Outage || choice.entry.fault_type() == Reset {
                return Some((fault, BRIEF_HOLD));
            }
            if space.has_leader || space.has_primary() {
                let within = Some(in_millis(space.usual_horizon()));
                fault.set_event(
                    EventRole::Until,
                    &StepEvent::reaching(SystemState::FailsOver, within),
                );
            }
            Some((fault, SERVICE_TIME / 2))
        })
    }
}
