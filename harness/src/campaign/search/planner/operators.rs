//! Runs that do an operator's work: changes of members and actions, each beside the fault that hurts it most.

use std::time::Duration;

use tribunal_nemesis::faults::aim::{LEADER, NON_MEMBERS, NodeSelector};
use tribunal_nemesis::schedule::{
    DisruptionBudget, EventRole, EventSource, FaultPlan, FaultSetting, ScheduleStep, StepEvent,
    Victims,
};
use tribunal_results::history::fault_type::FaultEffect;
use tribunal_results::history::fault_type::FaultType::{
    self, AddNode, Delay, Kill, Partition, RemoveNode, ReplaceNode,
};

use super::generator::{LONG_TIME, ScenarioGenerator};
use super::relay::{LAG, draw_lag};
use super::space::{CALM_TIME, ChangeStatus, ScenarioSpace, duration};
use crate::campaign::scenario::Scenario;
use crate::suite::reactions::{BRIEF_HOLD, SERVICE_TIME, in_millis, step, when_serving};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OperatorRound {
    /// The leader itself is removed.
    LeaderLeaves,
    /// A node starts empty, and cannot reach the cluster.
    CutOffJoiner,
    /// A node serves clients while it catches up slowly.
    SlowJoiner,
    /// The leader and the spare are cut off, and the leader is asked to change the members.
    LeaderWithSpare,
    /// The leader is cut off in the middle of a change.
    InterruptedChange,
    /// A member misses a change. Then come snapshots, its restart, and failovers.
    OutlastingChange,
    /// Actions, such as a transfer, while a member is cut off.
    ActionsWithoutMember,
}

const ROUNDS: [OperatorRound; 7] = {
    use OperatorRound::*;
    [
        LeaderLeaves,
        CutOffJoiner,
        SlowJoiner,
        LeaderWithSpare,
        InterruptedChange,
        OutlastingChange,
        ActionsWithoutMember,
    ]
};

/// The faults of a round with their holds, and how long it lasts without its changes.
type RoundSteps = (Vec<(FaultPlan, Duration)>, Duration);

impl ScenarioSpace<'_> {
    /// Whether the plan has changes or actions, and leaves their timing to the search.
    pub(super) fn has_operator_rounds(&self) -> bool {
        let has_change = [AddNode, RemoveNode, ReplaceNode]
            .iter()
            .any(|it| self.find_entry(*it).is_some());
        self.may_combine_faults() && (has_change || self.list_actions().next().is_some())
    }

    /// An entry with this fault that may strike any member.
    fn find_entry(&self, fault: FaultType) -> Option<&FaultPlan> {
        let node = self.list_members().into_iter().next()?;
        let choices = self.kinds.iter().flat_map(|it| &it.choices);
        let mut own =
            choices.filter(|it| it.entry.fault_type() == fault && it.victims.contains(&node));
        own.find(|it| !it.is_exclusive).map(|it| &it.entry)
    }

    fn list_actions(&self) -> impl Iterator<Item = &FaultPlan> {
        let kinds = self.kinds.iter().filter(|it| it.is_action);
        kinds.flat_map(|it| &it.choices).map(|it| &it.entry)
    }

    /// Up to three nodes that are members at first. Spares come last.
    fn list_members(&self) -> Vec<String> {
        let shape = self.original.shape().members;
        let mut nodes = match shape {
            Some(shape) => {
                Vec::from_iter(self.nodes.iter().filter(|it| shape.applies_to(it)).cloned())
            }
            None => self.main_replicas(),
        };
        nodes.truncate(3);
        nodes
    }
}

fn nodes(names: &[&str]) -> Victims {
    Victims::Nodes(NodeSelector::Given(
        names.iter().map(|it| (*it).to_owned()).collect(),
    ))
}

fn side(names: &[&str]) -> Victims {
    Victims::Isolated(names.iter().map(|it| (*it).to_owned()).collect())
}

fn at_event(mut fault: FaultPlan, event: &StepEvent) -> FaultPlan {
    fault.set_event(EventRole::Await, event);
    fault
}

fn after(source: EventSource, earlier: &FaultPlan, delay: Duration, fault: FaultPlan) -> FaultPlan {
    let mut event = StepEvent::matching(source, &earlier.fault);
    event.after = (!delay.is_zero()).then(|| in_millis(delay));
    at_event(fault, &event)
}

fn once_struck(earlier: &FaultPlan, fault: FaultPlan) -> FaultPlan {
    after(EventSource::Struck, earlier, Duration::ZERO, fault)
}

impl ScenarioGenerator<'_> {
    /// Draws a run that tries each operator's action (such as a leadership transfer) once, and then fills its
    /// time with random entries of `ROUNDS`. `None` if it would have no steps.
    pub(super) fn draw_operator_rounds(&mut self) -> Option<Scenario> {
        let mut next_start = self.space.first_round_time();
        // The changes themselves stop the clock of the run.
        let end = next_start + duration(LONG_TIME).0;
        let mut steps: Vec<ScheduleStep> = Vec::new();
        // Each action is first tried on a healthy system, to show that it can work.
        for action in self.space.list_actions() {
            steps.push(step(when_serving(action.clone()), next_start, BRIEF_HOLD));
            next_start += CALM_TIME;
        }
        // A round whose faults the plan lacks takes no time, so the number of draws needs a limit, too.
        for _ in 0..ROUNDS.len() {
            let round = *self.sampler.one_of("operator's round", &ROUNDS)?;
            if let Some((faults, length)) = self.draw_operator_round(round) {
                for (fault, hold) in faults {
                    steps.push(step(fault, next_start, hold));
                }
                next_start += length + CALM_TIME;
            }
            // If changes cannot work, each one holds up the run.
            let has_change = |step: &ScheduleStep| {
                FaultType::of(step.act.fault()).has(FaultEffect::ChangesVoters)
            };
            let is_trial =
                self.space.changes != ChangeStatus::Working && steps.iter().any(has_change);
            if next_start >= end || is_trial {
                break;
            }
        }
        // Clients must be free to ask a node that has just started.
        let mut scenario = self.complete_rounds(steps, next_start, self.light_rate())?;
        if !self.space.original.origin.is_auto {
            // A suite that lists its own faults does not claim to survive the loss of a quorum.
            scenario.nemesis.budget = DisruptionBudget::Minority;
        }
        Some(scenario)
    }

    /// One of these changes that the plan has. In half of them, a node is stopped before its removal.
    fn draw_change(&mut self, faults: &[FaultType], may_stop: bool) -> Option<FaultPlan> {
        let entries = Vec::from_iter(faults.iter().filter_map(|it| self.space.find_entry(*it)));
        let mut change = (*self
            .sampler
            .one_of(&format!("change of {faults:?}"), &entries)?)
        .clone();
        if may_stop && self.sampler.one_in("stop before removal", 2) {
            change.set_default(FaultSetting::Down(true));
        }
        Some(change)
    }

    fn draw_delay(&mut self, victims: &Victims) -> Option<FaultPlan> {
        let mut delay = self.space.find_entry(Delay)?.aimed_at(victims);
        let lag = draw_lag(self.space.assume_failover(), &self.space, &mut self.sampler);
        delay.set_default(FaultSetting::By(lag));
        Some(delay)
    }

    fn draw_operator_round(&mut self, round: OperatorRound) -> Option<RoundSteps> {
        // A side that is cut off needs this long to elect a leader, and to serve clients.
        let cut = SERVICE_TIME + 2 * self.space.assume_failover();
        let partition = self.space.find_entry(Partition).cloned();
        let brief = SERVICE_TIME / 4;
        let (companion, hold, change) = match round {
            OperatorRound::LeaderLeaves => {
                let change = self.draw_change(&[RemoveNode, ReplaceNode], false)?;
                return Some((
                    vec![(when_serving(change.aimed_at(&nodes(&[LEADER]))), cut)],
                    cut,
                ));
            }
            OperatorRound::OutlastingChange => {
                return self.draw_outlasting_change(&partition?, cut);
            }
            OperatorRound::ActionsWithoutMember => {
                let members = self.space.list_members();
                let member = self.sampler.one_of("absent member", &members)?;
                let partition = when_serving(partition?.aimed_at(&side(&[member])));
                let actions = self
                    .space
                    .list_actions()
                    .map(|it| (once_struck(&partition, it.clone()), BRIEF_HOLD));
                let steps = Vec::from_iter([(partition.clone(), cut)].into_iter().chain(actions));
                return (steps.len() > 1).then_some((steps, cut));
            }
            OperatorRound::InterruptedChange => {
                return self.draw_interrupted_change(&partition?, cut);
            }
            OperatorRound::CutOffJoiner => (
                partition?.aimed_at(&side(&[NON_MEMBERS])),
                cut,
                &[AddNode, ReplaceNode][..],
            ),
            OperatorRound::SlowJoiner => (
                self.draw_delay(&nodes(&[NON_MEMBERS]))?,
                SERVICE_TIME,
                &[AddNode, ReplaceNode][..],
            ),
            OperatorRound::LeaderWithSpare => (
                partition?.aimed_at(&side(&[LEADER, NON_MEMBERS])),
                cut,
                &[ReplaceNode][..],
            ),
        };
        let mut change = self.draw_change(change, round == OperatorRound::SlowJoiner)?;
        if round == OperatorRound::LeaderWithSpare {
            let follower = NodeSelector::Of(Box::new(NodeSelector::One), "followers".into());
            change = change.aimed_at(&Victims::Nodes(follower));
        }
        let (companion, start) = (when_serving(companion), duration(self.space.startup).0);
        let change = once_struck(&companion, change);
        // The change waits for the end of a cut, and the clock with it.
        Some((
            vec![(companion, hold + start), (change, SERVICE_TIME)],
            SERVICE_TIME + brief,
        ))
    }

    fn draw_interrupted_change(
        &mut self,
        partition: &FaultPlan,
        cut: Duration,
    ) -> Option<RoundSteps> {
        // The delay makes the change last long enough.
        let delay = when_serving(self.draw_delay(&nodes(&[LEADER]))?);
        let change = self.draw_change(&[AddNode, RemoveNode, ReplaceNode], true)?;
        let change = once_struck(&delay, change);
        let range = (LAG.0, 4.0 * LAG.1);
        let moment = duration(self.sampler.draw_seconds("moment in a change", range)).0;
        let partition = partition.aimed_at(&side(&[LEADER]));
        let partition = after(EventSource::Struck, &delay, moment, partition);
        Some((
            vec![
                (delay, SERVICE_TIME),
                (change, SERVICE_TIME / 4),
                (partition, cut),
            ],
            cut,
        ))
    }

    /// A member that still believes in the old members can form a quorum with the removed node.
    fn draw_outlasting_change(
        &mut self,
        partition: &FaultPlan,
        cut: Duration,
    ) -> Option<RoundSteps> {
        let members = self.space.list_members();
        let first = *self
            .sampler
            .one_of("absent member", &Vec::from_iter(0..members.len()))?;
        let (absent, removed) = (&*members[first], &*members[(first + 1) % members.len()]);
        let kill = self.space.find_entry(Kill)?.aimed_at(&nodes(&[absent]));
        let change = self
            .space
            .find_entry(ReplaceNode)?
            .aimed_at(&nodes(&[removed]));
        let catch_up = SERVICE_TIME / 2 + duration(self.space.startup + self.space.warm_up).0;
        let length = cut + 2 * catch_up + SERVICE_TIME / 2 + cut + SERVICE_TIME / 2 + cut / 2;
        let mut steps = vec![
            (when_serving(kill.clone()), cut),
            (once_struck(&kill, change.clone()), length),
        ];
        // Actions that the suite aims nowhere, such as snapshots, run before and after the member returns.
        let actions = Vec::from_iter(
            self.space
                .list_actions()
                .filter(|it| it.victims() == Victims::Any),
        );
        for action in actions {
            steps.push((
                once_struck(&change, action.aimed_at(&nodes(&[LEADER]))),
                BRIEF_HOLD,
            ));
            steps.push((
                after(
                    EventSource::Healed,
                    &kill,
                    catch_up,
                    action.aimed_at(&nodes(&[absent])),
                ),
                BRIEF_HOLD,
            ));
        }
        let (split, failover) = (
            partition.aimed_at(&side(&[absent, removed])),
            partition.aimed_at(&side(&[LEADER])),
        );
        steps.extend([
            (
                after(
                    EventSource::Healed,
                    &kill,
                    catch_up + SERVICE_TIME / 4,
                    kill.clone(),
                ),
                BRIEF_HOLD,
            ),
            (after(EventSource::Healed, &kill, catch_up, split), cut),
            (
                after(EventSource::Healed, partition, SERVICE_TIME / 4, failover),
                cut / 2,
            ),
        ]);
        Some((steps, length))
    }
}
