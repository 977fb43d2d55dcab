//! The first turn of each fault.
//!
//! Most faults get one round at the node that serves, and so share a run. The others get runs of random
//! faults.

use std::time::Duration;

use tribunal_nemesis::profile::{FaultClass, FaultPriority, FaultScope};
use tribunal_nemesis::schedule::{EventRole, FaultPlan, StepEvent, SystemState};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::FaultType::{
    self, Kill, LoseUnsynced, Partition, Pause, Reset,
};

use super::generator::{KINDS_MAX, ScenarioGenerator};
use super::kinds::FaultKind;
use super::space::{CALM_TIME, ScenarioSpace};
use crate::campaign::scenario::Scenario;
use crate::suite::reactions::{
    BRIEF_HOLD, SERVICE_TIME, aim_at_server, in_millis, step, when_serving,
};

/// A crash comes before a reset, whose damage it might cure.
const PLAIN_FAULTS: [FaultType; 5] = [Pause, Partition, Kill, LoseUnsynced, Reset];

/// The order of first turns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// The link of the clients, if they are the user's only code.
    OnlyOwnCode,
    /// No other fault stands in for a listed one, a pause of lock holders, or split replies.
    Irreplaceable,
    Likely,
    Unlikely,
    /// Its run takes as long as those of several other faults.
    Costly,
    /// It has had a run, but has points left.
    Unfinished,
}

impl ScenarioSpace<'_> {
    /// `None` if the kind has had its turn.
    fn rank_first_turn(&self, kind: &FaultKind) -> Option<Urgency> {
        kind.is_overdue(self.is_replicated()).then_some(())?;
        let is_outage_of_clients = kind.class == FaultClass::Outage && kind.is_on_client_link();
        Some(if !kind.needs_turn() {
            Urgency::Unfinished
        } else if is_outage_of_clients && self.original.has_only_ready_made_servers() {
            Urgency::OnlyOwnCode
        } else if kind.is_listed || kind.class == FaultClass::ClientPause || kind.splits_replies() {
            Urgency::Irreplaceable
        } else if kind.scope == FaultScope::Messages {
            Urgency::Costly
        } else if kind.priority > FaultPriority::Low {
            Urgency::Likely
        } else {
            Urgency::Unlikely
        })
    }
}

impl ScenarioGenerator<'_> {
    /// `None` once every fault has had its turn.
    pub(super) fn draw_first_turns(&mut self) -> Option<Scenario> {
        if self
            .space
            .kinds
            .iter()
            .all(|kind| !kind.is_overdue(self.space.is_replicated()))
        {
            self.space.admit_faults_inside_servers();
        }
        let urgency = |kind: &FaultKind| self.space.rank_first_turn(kind);
        let first = self.space.kinds.iter().filter_map(urgency).min()?;
        if first > Urgency::OnlyOwnCode
            && self.space.may_schedule()
            && let Some(scenario) = self.draw_first_rounds(first)
        {
            return Some(scenario);
        }
        let due = self.space.kinds.iter();
        let due = due.filter(|kind| self.space.rank_first_turn(kind) == Some(first));
        if due
            .clone()
            .all(|kind| kind.scope == FaultScope::Messages && !kind.is_listed)
        {
            return self
                .draw_overtaking()
                .or_else(|| Some(self.draw_sequential(|kind| kind.scope == FaultScope::Messages)));
        }
        let due = due.filter(|kind| kind.is_listed || kind.scope != FaultScope::Messages);
        let due = Vec::from_iter(due.map(FaultKind::identity));
        Some(self.draw_sequential(|kind| due.contains(&kind.identity())))
    }

    /// `None` unless a listed fault, a plain one, or another still needs its round. `urgency` is that of the
    /// most urgent fault of all.
    fn draw_first_rounds(&mut self, urgency: Urgency) -> Option<Scenario> {
        let mut at = self.space.first_round_time();
        let mut steps = Vec::new();
        let mut rounds = Vec::from_iter(self.list_listed_rounds().chain(self.list_plain_rounds()));
        let mut others = self.list_other_rounds();
        others.sort_by_key(|(urgency, _)| *urgency);
        // They go before the faults that need a run each, since one run tries several.
        if rounds.is_empty() && urgency >= Urgency::Likely {
            rounds.extend(
                others
                    .into_iter()
                    .map(|(_, fault)| (fault, SERVICE_TIME / 2)),
            );
        }
        let end = self.space.fixed_time().map_or(Duration::MAX, |it| it.0);
        for (fault, hold) in rounds.into_iter().take(KINDS_MAX) {
            if at + hold > end && !steps.is_empty() {
                break;
            }
            steps.push(step(fault, at, hold));
            at += hold + CALM_TIME;
        }
        self.complete_rounds(steps, at, self.moderate_rate())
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

    /// The faults of `auto` that need their turn, and for which one round at a server will do.
    fn list_other_rounds(&self) -> Vec<(Urgency, FaultPlan)> {
        let space = &self.space;
        let nodes = [space.main_replicas(), space.nodes.clone()].concat();
        let kinds = space
            .kinds
            .iter()
            .filter(|kind| kind.is_combinable() && !kind.changes_members());
        let rounds = kinds.filter_map(|kind| {
            let urgency = space
                .rank_first_turn(kind)
                .filter(|urgency| *urgency >= Urgency::Likely)?;
            let fault = FaultType::of(&kind.name);
            let at_server = (nodes.iter()).find_map(|node| {
                let choice = space
                    .find_fault(fault, node)
                    .filter(|choice| !choice.is_exclusive)?;
                Some(aim_at_server(&choice.entry, group_name(node)))
            });
            let on_client_link = kind.choices.first().filter(|_| kind.is_on_client_link());
            Some((
                urgency,
                at_server.or(on_client_link.map(|choice| when_serving(choice.entry.clone())))?,
            ))
        });
        rounds.collect()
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
