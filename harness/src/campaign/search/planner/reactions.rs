//! Runs the fixed rounds in turn, and learns from them how long the system takes to react.

use std::collections::BTreeMap;
use std::time::Duration;

use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::schedule::{NemesisPlan, ScheduleStep, Victims};
use tribunal_results::History;
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::options::HumanDuration;
use tribunal_targets::custom::command::settings::VariedSettings;

use super::aim::Victim;
use super::failover::FaultAtGroup;
use super::generator::{FAILOVERS_PER_RUN, ScenarioGenerator};
use super::kinds::FaultChoice;
use super::rounds::{Aim, FIXED_ROUNDS, FixedRound, Round, Turn};
use super::sampler::Sampler;
use super::space::ScenarioSpace;
use super::trigger::Trigger;
use crate::campaign::executed::list_reactions;
use crate::campaign::scenario::{Load, Scenario};
use crate::campaign::shrink::start_time;
use crate::suite::plan::Plan;
use crate::suite::reactions::{BRIEF_HOLD, SERVICE_TIME, aim_at_server, step};

/// A fixed round at one group.
struct RoundAtGroup<'a> {
    round: FixedRound,
    key: RoundKey,
    choice: &'a FaultChoice,
    nodes: &'a [String],
    /// Whether a system that is not slow gets it, once.
    is_basic: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct RoundKey {
    /// In [`FIXED_ROUNDS`].
    index: usize,
    strike: FaultAtGroup,
}

impl ScenarioGenerator<'_> {
    pub(super) fn draw_fixed_round(&mut self, reactions: &mut ReactionPlanner) -> Option<Scenario> {
        let time_left = Duration::try_from_secs_f64(self.time_left).unwrap_or(Duration::MAX);
        reactions.draw(&self.space, &mut self.sampler, time_left)
    }
}

/// Whether the system has a leader that a round could strike.
pub(super) fn can_await_failover(space: &ScenarioSpace<'_>) -> bool {
    (space.has_leader || space.has_primary())
        && space.may_await_reactions()
        && (list_rounds(space).iter()).any(|fixed| fixed.round.aim == Aim::Leader)
}

#[derive(Default)]
pub(super) struct ReactionPlanner {
    run_counts: BTreeMap<RoundKey, usize>,
    /// The rounds whose runs have not ended yet.
    running: Vec<(RoundKey, Vec<ScheduleStep>)>,
}

impl ReactionPlanner {
    /// Whether a current run is about to show for the first time how long a silent leader lasts.
    pub(super) fn is_measuring_failover(&self, space: &ScenarioSpace<'_>) -> bool {
        space.expect_failover().is_none()
            && self
                .running
                .iter()
                .any(|(key, _)| key.strike.fault == FaultType::Partition)
    }

    /// Only a fault that has no other beside it shows a timer of the system.
    pub(super) fn record_history(
        &mut self,
        plan: &Plan,
        history: &History,
        space: &mut ScenarioSpace<'_>,
    ) {
        let index = self
            .running
            .iter()
            .position(|it| it.1 == plan.nemesis.schedule);
        let key = index.map(|index| self.running.swap_remove(index).0);
        let plain = key.filter(|it| FIXED_ROUNDS[it.index].is_plain_failover());
        // Of several replicas, only one may have had to be replaced.
        let reaction = list_reactions(&plan.nemesis.schedule, history)
            .into_iter()
            .map(|it| it.1)
            .max();
        let is_plain = plain.is_some();
        if is_plain {
            space.failovers.add_write_outages(history);
        }
        // Without a leader, only the first run strikes them all.
        let has_leader = space.has_leader || space.has_primary();
        if let Some((key, time)) = plain.zip(reaction.filter(|it| !it.is_zero()))
            && (has_leader || space.failovers.reaction_to(&key.strike).is_none())
        {
            space.failovers.add_reaction(key.strike, time);
        }
        if plan.nemesis.schedule.is_empty() || (is_plain && !space.reacts_slowly()) {
            space.failovers.add_run(history);
        }
    }

    /// Draws the round with the fewest runs that applies to the system and fits into the time.
    pub(super) fn draw(
        &mut self,
        space: &ScenarioSpace<'_>,
        sampler: &mut Sampler,
        time_left: Duration,
    ) -> Option<Scenario> {
        let mut rounds = list_rounds(space);
        // The leader is cut off with each value of a varied setting.
        let settings = VariedSettings::of(&space.original.target.options);
        let values = settings
            .labels()
            .map(|(_, it)| it.len())
            .fold(1, usize::max);
        let count_turns = |it: &RoundAtGroup<'_>| {
            let is_cut =
                it.round.is_plain_failover() && it.key.strike.fault == FaultType::Partition;
            self.count_runs(&it.key).0 / if is_cut { values } else { 1 }
        };
        rounds.retain(|it| space.reacts_slowly() || (it.is_basic && count_turns(it) == 0));
        // Only a failover is worth another slow start.
        rounds.retain(|it| it.round.aim == Aim::Leader || self.count_runs(&it.key).0 == 0);
        rounds.sort_by_key(count_turns);
        rounds.into_iter().find_map(|it| {
            let mut fault = aim_at_server(&it.choice.entry, "");
            if it.round.aim != Aim::Holder {
                fault = fault.aimed_at(&Victims::Nodes(NodeSelector::Given(it.nodes.to_vec())));
            }
            let outage = time_left.clamp(2 * SERVICE_TIME, REACTION_MAX) / 2;
            let schedule = match it.round.aim {
                Aim::Leader => self.build_failovers(&it, space, sampler, time_left)?,
                Aim::Dependency => vec![step(fault, SERVICE_TIME, outage)],
                Aim::All => (1..=count_crashes(space, time_left))
                    .map(|number| step(fault.clone(), SERVICE_TIME * number, BRIEF_HOLD))
                    .collect(),
                _ => vec![step(fault, SERVICE_TIME, BRIEF_HOLD)],
            };
            *self.run_counts.entry(it.key.clone()).or_default() += 1;
            self.running.push((it.key, schedule.clone()));
            build_scenario(it.round, schedule, space)
        })
    }

    /// How long a round may wait for a failover. The first is worth more time than the search has.
    fn limit_wait(&self, space: &ScenarioSpace<'_>, available: Duration) -> Duration {
        let is_failover = |key: &RoundKey| FIXED_ROUNDS[key.index].aim == Aim::Leader;
        if can_await_failover(space) && !self.run_counts.keys().any(is_failover) {
            return REACTION_MAX;
        }
        available.clamp(SERVICE_TIME, REACTION_MAX)
    }

    /// How many runs of a round have begun, and how many of them still run.
    fn count_runs(&self, key: &RoundKey) -> (usize, usize) {
        let running = self.running.iter().filter(|it| it.0 == *key).count();
        (
            self.run_counts.get(key).copied().unwrap_or_default(),
            running,
        )
    }

    /// If no leader is known, each replica is struck in turn, until the others serve.
    fn build_failovers(
        &self,
        RoundAtGroup {
            round,
            key,
            choice,
            nodes,
            ..
        }: &RoundAtGroup<'_>,
        space: &ScenarioSpace<'_>,
        sampler: &mut Sampler,
        time_left: Duration,
    ) -> Option<Vec<ScheduleStep>> {
        let (has_leader, startup) = (
            space.has_leader || space.has_primary(),
            Duration::from_secs_f64(space.startup),
        );
        let reaction = space.failovers.reaction_to(&key.strike);
        let count = match reaction {
            Some(reaction) => {
                let length = 2 * (reaction + SERVICE_TIME);
                (time_left.saturating_sub(startup).div_duration_f64(length) as u32)
                    .min(FAILOVERS_PER_RUN)
            }
            // A system may never fail over by design. It gets a second try only if another fault took long.
            None if !round.is_plain_failover() || !matches!(self.count_runs(key), (0 | 1, 0)) => {
                return None;
            }
            None if has_leader => 1,
            None => nodes.len() as u32,
        };
        let count = count.min(count_affordable_rounds(space, time_left));
        let within = self.limit_wait(space, time_left.checked_div(count)?);
        let mut kills = find_victims(&[FaultType::Kill], Aim::Leader, space).into_iter();
        let kill = kills.find(|it| !it.0.is_exclusive && it.1 == *nodes);
        // A system that is slow to start may serve before any standby can take over.
        let first = (2 * startup).min(within / 3).max(SERVICE_TIME);
        // A deposed leader may take as long to notice that, and must rejoin before it can take over.
        let rest = startup.clamp(SERVICE_TIME, first)
            + reaction
                .filter(|_| space.reacts_slowly())
                .unwrap_or_default();
        let mut steps = Vec::new();
        for (number, node) in (0..count).zip(nodes.iter().cycle()) {
            let coarse = aim_at_server(
                &choice.entry,
                if has_leader { group_name(node) } else { node },
            );
            let precise = round
                .trigger
                .zip(kill.as_ref())
                .and_then(|(trigger, (kill, _))| {
                    let victim = Victim::Nodes(nodes.to_vec());
                    let fault =
                        trigger.attach_to(&kill.entry, kill, Some(&coarse), &victim, sampler)?;
                    Some((trigger, fault, BRIEF_HOLD))
                });
            let round = Round {
                coarse: Some(coarse),
                patience: Some(within),
                hold: SERVICE_TIME,
                precise,
            };
            steps.extend(round.into_steps(first + (SERVICE_TIME + rest) * number));
        }
        Some(steps)
    }
}

/// One crash of all nodes may miss the unsynced writes. A cluster that elects a leader quickly gets several.
fn count_crashes(space: &ScenarioSpace<'_>, time_left: Duration) -> u32 {
    if !space.has_leader || space.is_slow() {
        return 1;
    }
    let length = SERVICE_TIME + Duration::from_secs_f64(space.startup + space.warm_up);
    let count = time_left.div_duration_f64(length) as u32;
    count
        .min(count_affordable_rounds(space, time_left))
        .clamp(1, FAILOVERS_PER_RUN)
}

/// After each round, the locks of the clients that timed out stay taken until their sessions end.
fn count_affordable_rounds(space: &ScenarioSpace<'_>, time_left: Duration) -> u32 {
    match space.original.held_until() {
        HeldUntil::Session => (time_left.div_duration_f64(space.original.recovery.0) as u32).max(1),
        _ => u32::MAX,
    }
}

fn build_scenario(
    FixedRound { aim, turn, .. }: FixedRound,
    schedule: Vec<ScheduleStep>,
    space: &ScenarioSpace<'_>,
) -> Option<Scenario> {
    let ends = schedule.iter().map(|it| start_time(it) + it.hold.0);
    let mut load = Load {
        time: HumanDuration(ends.max()? + SERVICE_TIME),
        ..Load::of(space.original)
    };
    // A run that waits leaves the processors to others.
    if aim != Aim::All {
        load.rate = space.rate_range().0;
    }
    if turn == Turn::LongCalls {
        load.timeout.0 +=
            Duration::from_secs(2 * (space.failovers.slowest_reaction()? + SERVICE_TIME).as_secs());
    }
    Some(Scenario {
        load: Some(load),
        nemesis: NemesisPlan {
            faults: Vec::new(),
            schedule,
            ..space.original.nemesis.clone()
        },
        ..Scenario::default()
    })
}

/// The rounds that apply to the system, those of its main group first. Each group of replicas has timers
/// of its own.
fn list_rounds<'a>(space: &'a ScenarioSpace<'_>) -> Vec<RoundAtGroup<'a>> {
    let mut ranked = Vec::new();
    for (index, round) in FIXED_ROUNDS.into_iter().enumerate() {
        let strikes_several = matches!(round.aim, Aim::All | Aim::Dependency)
            || round.trigger == Some(Trigger::Replaced);
        if strikes_several && !space.may_lose_majority() {
            continue;
        }
        for (rank, (choice, nodes)) in find_victims(round.faults, round.aim, space)
            .into_iter()
            .enumerate()
        {
            let strike = FaultAtGroup {
                fault: choice.entry.fault_type(),
                group: group_name(&nodes[0]).to_owned(),
            };
            let is_basic = round.turn != Turn::IfSlow && (rank == 0 || round.is_plain_failover());
            ranked.push((
                rank,
                RoundAtGroup {
                    round,
                    key: RoundKey { index, strike },
                    choice,
                    nodes,
                    is_basic,
                },
            ));
        }
    }
    ranked.sort_by_key(|it| it.0);
    ranked.into_iter().map(|it| it.1).collect()
}

/// The entries of the first of the `faults` that applies, each with the nodes of a group that it may strike.
fn find_victims<'a>(
    faults: &[FaultType],
    aim: Aim,
    space: &'a ScenarioSpace<'_>,
) -> Vec<(&'a FaultChoice, &'a [String])> {
    let is_eligible = |node: &str| match aim {
        Aim::Leader => space.is_replica(node),
        Aim::Dependency => space.original.is_dependency(group_name(node)),
        _ => true,
    };
    let found = faults.iter().find_map(|fault| {
        let choices = space.kinds.iter().flat_map(|kind| &kind.choices);
        let mut groups = Vec::new();
        for choice in choices.filter(|it| it.entry.fault_type() == *fault) {
            let own = choice
                .victims
                .chunk_by(|a, b| group_name(a) == group_name(b));
            groups.extend(own.filter(|it| is_eligible(&it[0])).map(|it| (choice, it)));
        }
        groups.sort_by_key(|(_, nodes)| space.original.rank_for_failover(&nodes[0]));
        if aim == Aim::Holder {
            groups.truncate(1);
        }
        Some(groups).filter(|it| !it.is_empty())
    });
    found.unwrap_or_default()
}
