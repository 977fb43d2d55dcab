//! When a run may wait for a system whose timers Tribunal does not know.

use std::time::Duration;

use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::schedule::{
    DisruptionBudget, EventRole, FaultPlan, ScheduleStep, StepAction, StepEvent, StepStart,
    SystemState, Victims,
};
use tribunal_nemesis::{RegisteredFault, Requirement, faults::find};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::options::HumanDuration;
use tribunal_results::verdict::gap::GapKind;
use tribunal_targets::target::shape::Hosting;

use super::compose::has_dependants;
use super::plan::{Plan, Setting, client_nodes, node_names};
use super::system_profile::SystemProfile;

/// How long clients use the system after a reaction, and after a heal.
pub(crate) const SERVICE_TIME: Duration = Duration::from_secs(2);
/// From one failover to the next, which also waits until the system serves.
const FAILOVER_SPACING: Duration = Duration::from_millis(2_500);
/// The first restart under a lock leaves clients this long to start taking locks.
const FIRST_RESTART_AT: Duration = Duration::from_secs(1);
/// How long a restart is assumed to take if no baseline has measured it.
const ASSUMED_RESTART_TIME: Duration = Duration::from_secs(2);
/// The nominal hold of a fault that strikes the holder of a lock. It really lasts until its effect.
const HOLDER_FAULT_HOLD: Duration = Duration::from_secs(1);
/// Makes [`aim_at_server`] watch every node.
const ALL_NODES: &str = "";

/// The hold of a fault that acts at once. A busy proxy may never notice a shorter one.
pub(crate) const BRIEF_HOLD: Duration = Duration::from_millis(20);

pub(crate) fn in_millis(time: Duration) -> HumanDuration {
    HumanDuration::millis((time.as_millis() as u64).max(1))
}

pub(crate) fn step(fault: FaultPlan, at: Duration, hold: Duration) -> ScheduleStep {
    ScheduleStep {
        start: StepStart::At(in_millis(at)),
        hold: in_millis(hold),
        act: StepAction::Drawn(fault),
    }
}

/// The fault, once the system has recovered from the last one.
pub(crate) fn when_serving(mut fault: FaultPlan) -> FaultPlan {
    fault.set_event(
        EventRole::Await,
        &StepEvent::reaching(SystemState::Serves, None),
    );
    fault
}

/// The fault, aimed at the node that serves among the `watched`: a node, a group, or all if empty.
pub(crate) fn aim_at_server(fault: &FaultPlan, watched: &str) -> FaultPlan {
    let mut event = StepEvent::reaching(SystemState::Serves, None);
    event.node = (!watched.is_empty()).then(|| watched.to_owned());
    aim_at_event(fault, &event)
}

/// The fault, aimed at the node of the event.
pub(crate) fn aim_at_event(fault: &FaultPlan, event: &StepEvent) -> FaultPlan {
    let mut fault = fault.aimed_at(&Victims::Any);
    fault.set_event(EventRole::Await, event);
    fault
}

/// A step that cuts off the serving node among the `watched`, until another takes over or `wait_limit` passes.
fn cut_off_until_failover(
    partition: &FaultPlan,
    watched: &str,
    at: Duration,
    wait_limit: Option<HumanDuration>,
) -> ScheduleStep {
    let mut fault = aim_at_server(partition, watched);
    fault.set_event(
        EventRole::Until,
        &StepEvent::reaching(SystemState::FailsOver, wait_limit),
    );
    step(fault, at, SERVICE_TIME)
}

/// The faults of this type that `auto` has chosen.
fn auto_faults(plan: &Plan, fault_type: FaultType) -> impl Iterator<Item = &FaultPlan> {
    let faults = plan.nemesis.faults.iter();
    faults.filter(move |fault| fault.fault_type() == fault_type && fault.is_from_auto())
}

impl Plan {
    /// Whether the node and others of its group may hold state. Stateless servers in front of a store do not.
    /// `profile` may be newer than the plan's own.
    pub(crate) fn is_replica(&self, node: &str, profile: Option<&SystemProfile>) -> bool {
        let has_state = profile.is_none_or(|profile| {
            profile.writing_groups.is_empty() || profile.writing_groups.contains(group_name(node))
        });
        let is_peer = |other: &String| other != node && group_name(other) == group_name(node);
        self.hosting() != Hosting::Embedded && has_state && node_names(self).iter().any(is_peer)
    }

    /// Orders the groups of nodes: first those that report a leader, and then those that clients use.
    pub(crate) fn rank_for_failover(&self, node: &str) -> impl Ord + use<> {
        (
            !self.shape().group_of(node).reports_roles,
            !client_nodes(self).iter().any(|it| **it == *node),
        )
    }

    /// Whether another group or service depends on this one, other than a step of the set-up.
    pub(crate) fn is_dependency(&self, group: &str) -> bool {
        let mut needs = self
            .shape()
            .groups
            .into_values()
            .filter(|it| !it.is_setup_step)
            .flat_map(|it| it.needs);
        needs.any(|it| it == group) || has_dependants(self, group)
    }

    /// Whether runs and faults may be extended until the system reacts, as with a failover. This is for
    /// systems with timers that Tribunal does not control, and needs `nemesis: auto` and a suite that
    /// states no timing.
    pub(crate) fn may_await_reactions(&self) -> bool {
        let is_third_party = self.hosting() == Hosting::Installed
            && self.deterministic.is_none()
            && self.gates.is_empty();
        let has_had_baseline = self.origin.profile.is_some();
        let has_own_timers = is_third_party || has_had_baseline;
        let is_timing_stated = self.origin.is_stated(Setting::Time)
            || Setting::PACE
                .iter()
                .any(|setting| self.origin.is_stated(*setting))
            || self.nemesis.interval.is_some()
            || !self.nemesis.schedule.is_empty();
        has_own_timers && self.origin.is_auto && !is_timing_stated
    }

    /// Whether Tribunal may raise the limit `recovery`, so that a system with slow timers is not reported
    /// as broken.
    pub(crate) fn may_raise_recovery(&self) -> bool {
        // Errors are excused for the time of `recovery` after a fault. A longer one could cover the whole
        // pause between two faults, and so excuse every error.
        let forbids_errors = self.is_judged_by("errors")
            || self.workload.common.forbid_gaps.contains(&GapKind::Errors);
        let may_be_patient =
            (self.origin.profile.is_some() && !forbids_errors) || self.may_await_reactions();
        let has_faults = self.nemesis.kinds().next().is_some();
        // Rules for background work keep the short limit, since each of their violations waits it out.
        let has_background_rules = self
            .custom_options()
            .is_some_and(|options| options.catch_up_time().is_some());
        may_be_patient
            && has_faults
            && !has_background_rules
            && self.hosting() != Hosting::Embedded
            && !self.origin.is_stated(Setting::Recovery)
    }

    /// Prepares a single run, which cannot learn the system's timers from earlier runs. As far as the suite
    /// allows, raises `recovery`, schedules faults against held locks and a final failover, and extends the
    /// run's time to fit them.
    pub(crate) fn allow_for_unknown_timers(&mut self) {
        if self.may_raise_recovery() {
            self.allow_recovery(REACTION_MAX);
        }
        if self.may_await_reactions() {
            self.schedule_holder_faults();
            let restarts = self.build_restarts_under_locks();
            self.time.0 += restarts.iter().map(|step| step.hold.0).sum::<Duration>();
            self.nemesis.schedule.extend(restarts);
            let failovers = self.build_failovers().unwrap_or_default();
            // The first failover fits into the run's time, and each further one extends it.
            self.time.0 += FAILOVER_SPACING * failovers.len().saturating_sub(1) as u32;
            self.nemesis.schedule.extend(failovers);
        }
    }

    /// Builds the steps that test whether a lock survives a restart of the servers. For each `kill` that
    /// `auto` has chosen, one step pauses a client that holds a lock, and the next runs that kill, on its
    /// whole group if the budget of disruptions allows. Returns no steps for a lock that is tied to a
    /// session, since a restart may rightly end the session.
    pub(crate) fn build_restarts_under_locks(&self) -> Vec<ScheduleStep> {
        let locks_survive_restarts =
            matches!(self.held_until(), HeldUntil::Lease | HeldUntil::Release);
        if !locks_survive_restarts {
            return Vec::new();
        }
        let Some(client_pause) = auto_faults(self, FaultType::Hold).next() else {
            return Vec::new();
        };
        let restart_time = match &self.origin.profile {
            Some(profile) => profile.startup_of(None) + profile.warm_up.0,
            None => ASSUMED_RESTART_TIME,
        };
        // The pause must outlast the restart, so allow twice its time, raised to the next whole second. After
        // that, the other clients need time to try to take the lock.
        let restart_allowance = Duration::from_secs((2 * restart_time).as_secs() + 1);
        let pause_time = restart_allowance + SERVICE_TIME;
        let mut steps = Vec::new();
        let mut at = FIRST_RESTART_AT;
        for kill in auto_faults(self, FaultType::Kill) {
            // The schedule waits at the first step until a client holds a lock. So a brief delay is enough
            // to put the kill inside the pause.
            steps.extend([
                step(aim_at_server(client_pause, ALL_NODES), at, pause_time),
                step(self.widen_to_group(kill), at + BRIEF_HOLD, Duration::ZERO),
            ]);
            at += pause_time;
        }
        steps
    }

    /// Aims a fault at all nodes of its group, if the budget allows that.
    fn widen_to_group(&self, fault: &FaultPlan) -> FaultPlan {
        if self.nemesis.budget != DisruptionBudget::Any {
            return fault.clone();
        }
        let victims = fault.victims();
        let group = victims.group().unwrap_or_default();
        let mut nodes = node_names(self);
        nodes.retain(|node| group_name(node) == group);
        fault.aimed_at(&Victims::Nodes(NodeSelector::Given(nodes)))
    }

    /// For a lock that is tied to a session, moves the faults that strike its holder from the random faults
    /// into the schedule. No other fault tests the end of a session, so these must not be left to chance.
    fn schedule_holder_faults(&mut self) {
        if self.held_until() != HeldUntil::Session {
            return;
        }
        // The faults that wait for their effect are those that strike a holder.
        let holder_faults = self.nemesis.faults.extract_if(.., |entry| {
            entry.is_from_auto()
                && find(&entry.fault).is_some_and(RegisteredFault::waits_for_effect)
        });
        // Clients get time to use the system before each fault.
        let mut at = SERVICE_TIME;
        for fault in holder_faults {
            let aimed = aim_at_server(&fault, ALL_NODES);
            self.nemesis
                .schedule
                .push(step(aimed, at, HOLDER_FAULT_HOLD));
            at += SERVICE_TIME;
        }
    }

    /// The steps at the end of the run that cut off the leader until another node takes over. If no leader
    /// is known, each replica is cut off in turn. Returns `None` if `auto` has chosen no partition, or
    /// there are no replicas.
    fn build_failovers(&self) -> Option<Vec<ScheduleStep>> {
        let partition = auto_faults(self, FaultType::Partition).next()?;
        let profile = self.origin.profile.as_ref();
        let mut nodes = node_names(self);
        if let Some(profile) = profile {
            // Keep only the nodes that may talk to another node.
            nodes = profile.find_talkers(&nodes);
        }
        let replicas = nodes.iter().filter(|node| self.is_replica(node, profile));
        let best_replica = replicas.min_by_key(|node| self.rank_for_failover(node))?;
        let group = group_name(best_replica);
        let has_leader = !self.unmet_requirements().contains(&Requirement::Leader)
            || profile.is_some_and(SystemProfile::has_primary);
        // Leave the time for clients to use the system after the failover, and again after the heal.
        let first_at = self.time.0.saturating_sub(2 * SERVICE_TIME);
        if has_leader {
            return Some(vec![cut_off_until_failover(
                partition, group, first_at, None,
            )]);
        }
        let peers: Vec<&String> = nodes
            .iter()
            .filter(|node| group_name(node) == group)
            .collect();
        // A system that needs all of its nodes never fails over, and lets every wait run out. So the waits
        // together last at most twice `REACTION_MAX`, and none is longer than that limit itself.
        let wait_seconds = 2 * REACTION_MAX.as_secs() / peers.len().max(2) as u64;
        let wait_limit = HumanDuration(Duration::from_secs(wait_seconds));
        let steps = peers.into_iter().enumerate().map(|(turn, peer)| {
            let at = first_at + FAILOVER_SPACING * turn as u32;
            cut_off_until_failover(partition, peer, at, Some(wait_limit))
        });
        Some(steps.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_run_is_patient_and_fails_over_unless_the_suite_states_the_limits() {
        for (target, nodes, stated, expected) in [
            ("etcd", 3, Setting::Rate, (1, 75)),
            ("etcd", 1, Setting::Rate, (0, 75)),
            ("etcd", 3, Setting::Recovery, (1, 10)),
            ("etcd", 3, Setting::Time, (0, 10)),
            ("raft-kv", 3, Setting::Rate, (0, 10)),
        ] {
            let mut plan = Plan::default();
            (plan.target.target, plan.nodes) = (target.into(), nodes);
            plan.nemesis.faults = vec![FaultPlan::from_auto("partition")];
            plan.origin.is_auto = true;
            plan.origin.stated = [stated].into();
            plan.allow_for_unknown_timers();
            assert_eq!(tribunal_nemesis::schedule::check(&plan.nemesis), Ok(()));
            assert_eq!(
                (plan.nemesis.schedule.len(), plan.recovery.0.as_secs()),
                expected,
                "{target} {stated:?}"
            );
        }
    }
}
