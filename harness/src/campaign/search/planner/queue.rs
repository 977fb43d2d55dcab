//! The kinds of runs, and the order in which they are due.

use std::collections::VecDeque;
use std::time::Duration;

use tribunal_nemesis::profile::FaultClass;
use tribunal_targets::target::uses::ClientUse;

use super::generator::{ScenarioGenerator, TIME};
use super::kinds::FaultKind;
use super::reactions::ReactionPlanner;
use super::rounds::Theme;
use super::space::ScenarioSpace;
use crate::campaign::scenario::Scenario;
use crate::suite::plan::WorkloadType;

/// Overtaking needs hundreds of tries in many light runs at once, whose timing a heavy run beside them
/// would spoil. So it gets turns of this length to itself, in seconds, with four times as long between them.
const OVERTAKING_TURN: f64 = 120.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunKind {
    Stress,
    /// The next of the rounds that measure the system's timers.
    FixedRound,
    /// The same, for a slow system that has had few failovers.
    SlowFailover,
    /// Random faults of a class that no run has had.
    NewFaults,
    RandomFaults,
    Rounds(Theme),
    Relay,
    BriefPowerFailures,
    StuckDisk,
    CutReplies,
    RestartsUnderLocks,
    LongAbsence,
    Overtaking,
    /// Some uses of the client, without faults.
    ClientUses,
    SlowReplies,
    LateReplies,
    /// Each fault of a lock's holders and waiters, in turn.
    StruckClients,
    ClientLinkOutages,
    IdleFeed,
    /// Changes of members and actions, beside other faults.
    Operators,
}

/// What is due at the start, and whether it is due again afterwards. An entry waits for its precondition.
/// `None` leaves the choice to the weights.
const DUE: [(Option<RunKind>, bool); 26] = [
    (Some(RunKind::Stress), false),
    (Some(RunKind::ClientUses), true),
    (Some(RunKind::SlowReplies), true),
    (Some(RunKind::StruckClients), false),
    (Some(RunKind::LateReplies), false),
    (Some(RunKind::ClientLinkOutages), false),
    (Some(RunKind::IdleFeed), false),
    (Some(RunKind::FixedRound), true),
    (Some(RunKind::Operators), true),
    (Some(RunKind::FixedRound), true),
    (Some(RunKind::Operators), true),
    (Some(RunKind::SlowFailover), true),
    (Some(RunKind::RestartsUnderLocks), false),
    (Some(RunKind::NewFaults), true),
    (Some(RunKind::Relay), true),
    (Some(RunKind::Operators), true),
    (Some(RunKind::Relay), false),
    (Some(RunKind::Rounds(Theme::Failovers)), true),
    (Some(RunKind::CutReplies), false),
    (Some(RunKind::NewFaults), false),
    (Some(RunKind::BriefPowerFailures), false),
    (None, true),
    (Some(RunKind::StuckDisk), false),
    (Some(RunKind::NewFaults), false),
    (None, true),
    // Its load leaves no processor to other runs, so the cheaper ones go first.
    (Some(RunKind::LongAbsence), false),
];

/// The weights of drawn runs: for a single server, for replicas without a leader, and with one. Replicas
/// survive single faults; their bugs lie in unfinished recoveries.
const WEIGHTS: [(RunKind, [f64; 3]); 10] = [
    (RunKind::RandomFaults, [1.0, 1.0, 1.0]),
    (RunKind::Rounds(Theme::Strikes), [0.15, 1.6, 3.0]),
    (RunKind::Rounds(Theme::CatchUps), [0.0, 0.2, 1.3]),
    (RunKind::Rounds(Theme::Retries), [0.0, 0.2, 0.7]),
    (RunKind::Rounds(Theme::Slowdowns), [0.02, 0.2, 0.2]),
    (RunKind::BriefPowerFailures, [0.0, 0.1, 0.5]),
    (RunKind::StuckDisk, [0.01, 0.02, 0.05]),
    (RunKind::LongAbsence, [0.0, 0.01, 0.03]),
    (RunKind::Overtaking, [0.0, 0.06, 0.15]),
    (RunKind::Operators, [0.3, 1.0, 3.0]),
];

/// The kinds that the list of tested faults cannot vouch for, since other runs have faults of the same names.
const REPORTED: [(RunKind, &str); 7] = [
    (RunKind::LateReplies, "replies after a timeout"),
    (RunKind::IdleFeed, "a feed that is idle across a fault"),
    (RunKind::Relay, "a partition that follows the leader"),
    (RunKind::BriefPowerFailures, "brief power failures"),
    (RunKind::StuckDisk, "a stalled disk"),
    (RunKind::CutReplies, "truncated replies"),
    (RunKind::Operators, "an operator's work during faults"),
];

impl RunKind {
    fn applies_to(self, space: &ScenarioSpace<'_>) -> bool {
        let can_combine = |is_slowdown: bool| {
            let mut kinds = space.kinds.iter().filter(|kind| kind.is_combinable());
            space.may_combine_faults()
                && kinds.any(|kind| (kind.class == FaultClass::Slowdown) == is_slowdown)
        };
        let (plan, anywhere) = (space.original, space.may_strike_anywhere());
        let may_wait = plan.may_await_reactions(&space.origin);
        match self {
            Self::Stress => space.origin.is_auto,
            Self::FixedRound | Self::RestartsUnderLocks => may_wait,
            Self::SlowFailover => may_wait && space.is_slow(),
            // A slow system has too few runs to leave the points of aimed faults to chance.
            Self::NewFaults => space.is_slow() || !space.list_overdue_kinds().is_empty(),
            Self::RandomFaults => true,
            Self::Rounds(Theme::Strikes) => {
                can_combine(false) && (space.origin.is_auto || space.nodes.len() > 2)
            }
            Self::Rounds(Theme::Failovers) => {
                anywhere && space.lease.is_some() && (space.has_leader || space.has_primary())
            }
            Self::Rounds(Theme::CatchUps) => anywhere && can_combine(false),
            Self::Rounds(Theme::Retries) => anywhere && space.find_reset().is_some(),
            Self::Rounds(Theme::Slowdowns) => can_combine(true),
            Self::Relay => {
                space.has_leader && space.may_schedule() && space.expect_failover().is_some()
            }
            Self::BriefPowerFailures => anywhere && space.has_files() && !space.is_slow(),
            Self::StuckDisk => space.may_schedule() && space.has_files() && space.has_finished_run,
            Self::CutReplies => {
                space.may_schedule() && plan.shape().client.has_adapter && !plan.takes_locks()
            }
            Self::LongAbsence => {
                may_wait && space.is_replicated() && !plan.takes_locks() && space.has_finished_run
            }
            Self::Overtaking => anywhere && space.find_overtaking().is_some(),
            Self::ClientUses => space.origin.is_auto && !plan.client_uses().is_empty(),
            Self::SlowReplies => space.may_schedule() && plan.client_uses().has(ClientUse::Cancel),
            Self::LateReplies => space.may_schedule() && plan.client_uses().has(ClientUse::Reuse),
            // Otherwise the fixed rounds come first, and strike holders, too.
            Self::StruckClients => {
                may_wait && (plan.has_only_ready_made_servers() || plan.strikes_waiters())
            }
            Self::ClientLinkOutages => space.may_schedule() && plan.has_only_ready_made_servers(),
            Self::IdleFeed => space.may_schedule() && plan.workload.kind() == WorkloadType::Watch,
            Self::Operators => space.has_operator_rounds(),
        }
    }

    /// Falls from 1 as its fault turns out to have no effect, or only a known one.
    fn success(self, space: &ScenarioSpace<'_>) -> f64 {
        match self {
            Self::Rounds(Theme::Retries) => space.find_reset().map_or(0.0, FaultKind::success),
            Self::Overtaking => space
                .find_overtaking()
                .map_or(0.0, |it| space.kinds[it].success().powi(2)),
            _ => 1.0,
        }
    }

    /// Draws the load and the faults; `None` if they do not fit into the time, or the suite excludes them.
    fn draw(
        self,
        generator: &mut ScenarioGenerator<'_>,
        reactions: &mut ReactionPlanner,
    ) -> Option<Scenario> {
        match self {
            _ if !self.applies_to(&generator.space) => None,
            Self::Stress => Some(generator.stress()),
            Self::SlowFailover if !reactions.needs_failovers() => None,
            Self::FixedRound | Self::SlowFailover => {
                let time_left =
                    Duration::try_from_secs_f64(generator.time_left).unwrap_or(Duration::MAX);
                let scenario =
                    reactions.draw(&generator.space, &mut generator.sampler, time_left)?;
                generator.space.count_fixed_round(&scenario);
                Some(scenario)
            }
            Self::NewFaults | Self::RandomFaults => Some(generator.draw_sequential()),
            Self::Rounds(theme) => Some(generator.draw_rounds(theme)),
            Self::Relay => generator.draw_relay(),
            Self::BriefPowerFailures => generator.draw_brief_power_failures(),
            // The stall must outlast a failover.
            Self::StuckDisk if reactions.is_measuring_failover(&generator.space) => None,
            Self::StuckDisk => generator.draw_stuck_disk(),
            Self::RestartsUnderLocks => generator.draw_restarts_under_locks(),
            Self::CutReplies => generator.draw_cut_replies(),
            Self::LongAbsence => generator.draw_long_absence(),
            Self::ClientUses => Some(generator.draw_calm_uses()),
            Self::SlowReplies => generator.draw_slow_replies(),
            Self::LateReplies => generator.draw_late_replies(),
            Self::StruckClients => generator.draw_struck_clients(),
            Self::ClientLinkOutages => generator.draw_client_link_outages(),
            Self::Operators => generator.draw_operator_rounds(),
            Self::IdleFeed => generator.draw_idle_feed(),
            // A shorter run would end before it has learned the kinds of messages.
            Self::Overtaking if generator.time_left < TIME.1 => None,
            Self::Overtaking => Some(generator.draw_overtaking(generator.space.find_overtaking()?)),
        }
    }
}

pub(super) struct RunQueue {
    due: VecDeque<(Option<RunKind>, bool)>,
    pub(super) reactions: ReactionPlanner,
    /// The time that will be left when the next turn of overtaking begins.
    next_turn: Option<f64>,
    /// The entries of [`REPORTED`] without a run.
    untried: Vec<(RunKind, &'static str)>,
}

impl RunQueue {
    pub(super) fn new() -> Self {
        Self {
            due: DUE.into(),
            reactions: ReactionPlanner::default(),
            next_turn: None,
            untried: REPORTED.into(),
        }
    }

    /// Describes the kinds that could have a run now, but have had none.
    pub(super) fn list_missed(&self, generator: &mut ScenarioGenerator<'_>) -> Vec<&'static str> {
        let mut reactions = ReactionPlanner::default();
        let possible = self
            .untried
            .iter()
            .filter(|(kind, _)| kind.draw(generator, &mut reactions).is_some());
        possible.map(|(_, description)| *description).collect()
    }

    fn draw(&mut self, kind: RunKind, generator: &mut ScenarioGenerator<'_>) -> Option<Scenario> {
        let scenario = kind.draw(generator, &mut self.reactions)?;
        self.untried.retain(|it| it.0 != kind);
        Some(scenario)
    }

    /// `None` if the next run is left to chance.
    pub(super) fn draw_due(&mut self, generator: &mut ScenarioGenerator<'_>) -> Option<Scenario> {
        if self.is_overtaking_due(generator)
            && let Some(scenario) = self.draw(RunKind::Overtaking, generator)
        {
            return Some(scenario);
        }
        let (index, scenario) = (0..self.due.len()).find_map(|index| match self.due[index].0 {
            Some(kind) => Some((index, Some(self.draw(kind, generator)?))),
            None => Some((index, None)),
        })?;
        let entry = self.due.remove(index);
        self.due.extend(entry.filter(|(_, recurs)| *recurs));
        scenario
    }

    fn is_overtaking_due(
        &mut self,
        ScenarioGenerator {
            space, time_left, ..
        }: &ScenarioGenerator<'_>,
    ) -> bool {
        let turn = self
            .next_turn
            .get_or_insert(time_left - 0.75 * OVERTAKING_TURN);
        if *time_left < *turn - OVERTAKING_TURN {
            *turn -= 5.0 * OVERTAKING_TURN;
        }
        let is_promising =
            |it: usize| space.kinds[it].has_effect() || space.kinds[it].run_count < 2;
        *time_left <= *turn
            && *turn > OVERTAKING_TURN
            && space.has_leader
            && !space.reacts_slowly()
            && space.find_overtaking().is_some_and(is_promising)
    }

    pub(super) fn draw_weighted(&mut self, generator: &mut ScenarioGenerator<'_>) -> Scenario {
        let space = &generator.space;
        let column = if space.has_leader {
            2
        } else {
            usize::from(space.is_replicated())
        };
        let weights = WEIGHTS.map(|(kind, weights)| {
            (
                kind,
                f64::from(kind.applies_to(space)) * weights[column] * kind.success(space),
            )
        });
        let kind = generator.sampler.pick("kind of run", weights);
        self.draw(kind, generator)
            .unwrap_or_else(|| generator.draw_sequential())
    }
}
