//! Runs the fixed rounds in turn, and learns from them how long the system takes to react and to recover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use tribunal_nemesis::schedule::{NemesisPlan, REACTION_MAX, ScheduleStep};
use tribunal_results::options::HumanDuration;
use tribunal_results::verdict::outages::Outages;
use tribunal_results::{History, ResultClass, RunVerdict};

use super::aim::Victim;
use super::kinds::FaultChoice;
use super::rounds::{Aim, BRIEF_HOLD, FIXED_ROUNDS, FixedRound, Round, Turn, step};
use super::sampler::Sampler;
use super::space::ScenarioSpace;
use crate::campaign::replay::list_reactions;
use crate::campaign::scenario::{Load, Scenario};
use crate::campaign::shrink::start_time;
use crate::suite::HEADROOM;
use crate::suite::plan::{Plan, client_nodes};
use crate::suite::reactions::{SERVICE, aim_at_server};
use crate::suite::system_profile::group_name;

/// A failure must be repeated many times to prove its fix, so a run should stay short.
const ROUNDS_MAX: u32 = 3;

#[derive(Default)]
pub(super) struct ReactionPlanner {
    /// How many runs each of the [`FIXED_ROUNDS`] has had.
    run_counts: [usize; FIXED_ROUNDS.len()],
    /// How many runs have waited for a first reaction to each fault.
    attempts: BTreeMap<String, u32>,
    /// The rounds whose runs have not ended yet.
    running: Vec<(FixedRound, Vec<ScheduleStep>)>,
    /// The faults from which the system was seen to recover.
    survived: BTreeSet<String>,
    longest_recovery: Duration,
}

impl ReactionPlanner {
    pub(super) fn record_verdict(&mut self, verdict: &RunVerdict) {
        if verdict.headline().is_none() {
            let recovery = Duration::from_nanos(Outages::of(verdict).total().recovery_ns);
            self.longest_recovery = self.longest_recovery.max(recovery);
        }
        if verdict.class == ResultClass::Pass {
            self.survived
                .extend(verdict.evidence.faults_bitten.keys().cloned());
        }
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
        let round = index.map(|index| self.running.swap_remove(index).0);
        let is_plain = matches!(
            round,
            Some((_, Aim::Leader, None, Turn::First | Turn::IfSlow))
        );
        if is_plain {
            for (fault, time) in list_reactions(&plan.nemesis.schedule, history) {
                space.failovers.add_reaction(fault, time);
            }
        }
        if plan.nemesis.schedule.is_empty() || (is_plain && !space.reacts_slowly()) {
            space.failovers.add_run(history);
        }
    }

    /// The least time that a run must allow for a recovery, unless the suite states it. Until the first
    /// rounds have ended, quick recoveries may only mean that no fault has struck hard.
    pub(super) fn recovery_limit(&self, plan: &Plan, space: &ScenarioSpace<'_>) -> Duration {
        let is_open = |(round, count): (&FixedRound, usize)| {
            let has_result = count > self.running.iter().filter(|it| it.0 == *round).count();
            round.3 == Turn::First
                && round.1 != Aim::Dependency
                && !has_result
                && find_victims(round.0, round.1, space, 0).is_some()
        };
        let is_unknown = match space.original.may_await_reactions(&space.origin) {
            true => FIXED_ROUNDS.iter().zip(self.run_counts).any(is_open),
            false => plan.nemesis.kinds().any(|it| !self.survived.contains(it)),
        };
        let seen = self
            .longest_recovery
            .max(space.failovers.slowest_reaction().unwrap_or_default());
        Duration::from_secs((seen * HEADROOM).as_secs()).max(REACTION_MAX * u32::from(is_unknown))
    }

    /// Draws the round with the fewest runs that applies to the system and fits into the time.
    pub(super) fn draw(
        &mut self,
        (space, sampler): (&ScenarioSpace<'_>, &mut Sampler),
        time_left: Duration,
    ) -> Option<Scenario> {
        let mut rows = Vec::from_iter(self.run_counts.into_iter().zip(FIXED_ROUNDS).enumerate());
        rows.retain(|(_, (count, round))| {
            space.reacts_slowly() || (*count == 0 && round.3 != Turn::IfSlow)
        });
        rows.sort_by_key(|(_, (count, _))| *count);
        rows.into_iter()
            .find_map(|(index, (count, round @ (faults, aim, ..)))| {
                let (choice, nodes) = find_victims(faults, aim, space, count)?;
                let mut fault = aim_at_server(&choice.entry, "");
                fault.options["nodes"] = json!(nodes);
                let outage = time_left.clamp(2 * SERVICE, REACTION_MAX) / 2;
                let schedule = match aim {
                    Aim::Leader => {
                        self.build_failovers((round, choice, &nodes), (space, sampler), time_left)?
                    }
                    Aim::Dependency => vec![step(fault, SERVICE, outage)],
                    _ => vec![step(fault, SERVICE, BRIEF_HOLD)],
                };
                self.run_counts[index] += 1;
                self.running.push((round, schedule.clone()));
                build_scenario(round, schedule, space)
            })
    }

    /// A system may never fail over by design, so only one run waits to see that. It gets a second one if
    /// it has reacted to another fault.
    fn begin_attempt(&mut self, round: FixedRound, fault: &str, space: &ScenarioSpace<'_>) -> bool {
        let attempts = self.attempts.entry(fault.to_owned()).or_default();
        let may_wait = *attempts <= u32::from(space.reacts_slowly())
            && (round.2.is_none() && round.3 != Turn::LongCalls)
            && self.running.iter().all(|it| it.0 != round);
        *attempts += u32::from(may_wait);
        may_wait
    }

    /// If no leader is known, each replica is struck in turn, until the others serve.
    fn build_failovers(
        &mut self,
        (round, choice, nodes): (FixedRound, &FaultChoice, &[String]),
        (space, sampler): (&ScenarioSpace<'_>, &mut Sampler),
        time_left: Duration,
    ) -> Option<Vec<ScheduleStep>> {
        let (has_leader, startup) = (
            space.has_leader || space.has_primary(),
            Duration::from_secs_f64(space.startup),
        );
        let count = match space.failovers.reaction_to(&choice.entry.fault) {
            Some(reaction) => {
                let length = 2 * (reaction + SERVICE);
                (time_left.saturating_sub(startup).div_duration_f64(length) as u32).min(ROUNDS_MAX)
            }
            None if !self.begin_attempt(round, &choice.entry.fault, space) => return None,
            None if has_leader => 1,
            None => nodes.len() as u32,
        };
        let within = time_left.checked_div(count)?.clamp(SERVICE, REACTION_MAX);
        let kill = find_victims(&["kill"], Aim::Leader, space, 0).filter(|it| !it.0.is_exclusive);
        // A system that is slow to start may serve before any standby can take over.
        let calm = startup.min(within / 4).max(SERVICE);
        let mut steps = Vec::new();
        for (number, node) in (0..count).zip(nodes.iter().cycle()) {
            let coarse = aim_at_server(
                &choice.entry,
                if has_leader { group_name(node) } else { node },
            );
            let precise = round.2.zip(kill.as_ref()).and_then(|(trigger, (kill, _))| {
                let victim = (Some(&coarse), &Victim::Nodes(nodes.to_vec()));
                let fault = trigger.attach_to((kill.entry.clone(), kill), victim, sampler)?;
                Some((trigger, fault, BRIEF_HOLD))
            });
            let round = Round {
                coarse: Some(coarse),
                patience: Some(within),
                hold: SERVICE,
                precise,
            };
            steps.extend(round.into_steps(calm + (SERVICE + calm) * number));
        }
        Some(steps)
    }
}

fn build_scenario(
    (_, aim, _, turn): FixedRound,
    schedule: Vec<ScheduleStep>,
    space: &ScenarioSpace<'_>,
) -> Option<Scenario> {
    let ends = schedule.iter().map(|it| start_time(it) + it.hold.0);
    let mut load = Load {
        time: HumanDuration(ends.max()? + SERVICE),
        ..Load::of(space.original)
    };
    // A run that waits leaves the processors to others.
    if aim != Aim::All {
        load.rate = space.rate_range().0;
    }
    if turn == Turn::LongCalls {
        load.timeout.0 +=
            Duration::from_secs(2 * (space.failovers.slowest_reaction()? + SERVICE).as_secs());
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

/// An entry of the suite, and the nodes of one group that it may strike. The clients' own group has the
/// first `turn`.
fn find_victims<'a>(
    faults: &[&str],
    aim: Aim,
    space: &'a ScenarioSpace<'_>,
    turn: usize,
) -> Option<(&'a FaultChoice, Vec<String>)> {
    let is_eligible = |node: &str| match aim {
        Aim::Leader => space.is_replica(node),
        Aim::Dependency => space.original.is_dependency(group_name(node)),
        _ => true,
    };
    let served = client_nodes(space.original);
    faults.iter().find_map(|name| {
        let choices = space.kinds.iter().flat_map(|kind| &kind.choices);
        let mut groups = Vec::new();
        for choice in choices.filter(|it| it.entry.fault == *name) {
            let own = choice
                .victims
                .chunk_by(|a, b| group_name(a) == group_name(b));
            groups.extend(
                own.filter(|it| is_eligible(&it[0]))
                    .map(|it| (choice, it.to_vec())),
            );
        }
        groups.sort_by_key(|(_, nodes)| !served.iter().any(|it| **it == nodes[0]));
        Some(groups.swap_remove(turn.checked_rem(groups.len())?))
    })
}
