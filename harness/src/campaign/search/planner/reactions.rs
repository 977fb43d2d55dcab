//! Draws rounds that wait for the system, however long its timers are, and learns these times.
//!
//! ```text
//! it serves → fault → it reacts → another fault, in some rounds → heal → it serves again
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tribunal_nemesis::schedule::{
    AWAIT, FaultPlan, NemesisPlan, REACTION_MAX, ScheduleStep, StepAction, StepStart, UNTIL,
};
use tribunal_results::options::HumanDuration;
use tribunal_results::verdict::outages::Outages;
use tribunal_results::{History, RunVerdict};

use super::kinds::FaultChoice;
use super::space::ScenarioSpace;
use crate::campaign::replay::list_reactions;
use crate::campaign::scenario::{Load, Scenario};
use crate::campaign::shrink::start_time;
use crate::suite::HEADROOM;
use crate::suite::plan::{Plan, client_nodes};
use crate::suite::system_profile::group_name;

/// How long clients use the system after each reaction, and after each heal.
const SERVICE: Duration = Duration::from_secs(2);
/// The hold of a fault that does its damage at once.
const INSTANT: Duration = Duration::from_millis(20);
/// A failure must be repeated many times to prove its fix, so a run should stay short.
const ROUNDS_MAX: u32 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Victim {
    /// Until it is replaced. If no leader is known, each replica in turn, until the others serve.
    Leader,
    /// For an instant, while writes are being acknowledged.
    All,
    /// A group that another one needs, for longer than that is likely to retry.
    Dependency,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    /// Each system gets this round among its first runs. Only a slow one gets the others, since timetables
    /// fit more terms of a fast one into a run.
    Early,
    Plain,
    /// Calls outlast the failover.
    LongCalls,
    /// The new leader is killed once it serves.
    SuccessorDies,
}

/// The first of the faults that the suite allows is used.
type Round = (&'static [&'static str], Victim, Variant);

const ROUNDS: [Round; 7] = [
    (&["partition"], Victim::Leader, Variant::Early),
    (&["lose-unsynced", "kill"], Victim::All, Variant::Early),
    (&["kill", "pause"], Victim::Dependency, Variant::Early),
    (&["kill"], Victim::Leader, Variant::Early),
    (&["partition"], Victim::Leader, Variant::LongCalls),
    (&["pause"], Victim::Leader, Variant::Plain),
    (&["partition"], Victim::Leader, Variant::SuccessorDies),
];

#[derive(Default)]
pub(super) struct ReactionPlanner {
    /// The number of rows of [`ROUNDS`] that have had their turn.
    turns: usize,
    /// The longest reaction to each fault; `None` while the system has not been seen to react to it.
    reactions: BTreeMap<String, Option<Duration>>,
    /// The schedules of the early runs that have not ended yet.
    running: Vec<Vec<ScheduleStep>>,
    longest_recovery: Duration,
}

impl ReactionPlanner {
    pub(super) fn record_verdict(&mut self, plan: &Plan, verdict: &RunVerdict) {
        self.running.retain(|steps| *steps != plan.nemesis.schedule);
        if verdict.headline().is_none() {
            let recovery = Duration::from_nanos(Outages::of(verdict).total().recovery_ns);
            self.longest_recovery = self.longest_recovery.max(recovery);
        }
    }

    pub(super) fn record_history(&mut self, plan: &Plan, history: &History) {
        for (fault, time) in list_reactions(&plan.nemesis.schedule, history) {
            let longest = self.reactions.entry(fault).or_default();
            *longest = Some(time).max(*longest);
        }
    }

    fn longest_reaction(&self) -> Duration {
        self.reactions
            .values()
            .flatten()
            .copied()
            .max()
            .unwrap_or_default()
    }

    /// Whether most faults of timetables end before the system reacts.
    pub(super) fn is_slow(&self, space: &ScenarioSpace<'_>) -> bool {
        self.longest_reaction() > space.usual_horizon()
    }

    /// The least time that a run must allow for a recovery, unless the suite states it. Until the early
    /// rounds have ended, quick recoveries may only mean that no fault has struck hard.
    pub(super) fn recovery_limit(&self) -> Duration {
        let has_early = ROUNDS
            .iter()
            .skip(self.turns)
            .any(|it| it.2 == Variant::Early);
        let is_unknown = has_early || !self.running.is_empty();
        let seen = self.longest_recovery.max(self.longest_reaction());
        Duration::from_secs((seen * HEADROOM).as_secs()).max(REACTION_MAX * u32::from(is_unknown))
    }

    /// Draws the next round that applies to the system and fits into the time, if there is one.
    pub(super) fn draw(
        &mut self,
        space: &ScenarioSpace<'_>,
        time_left: Duration,
    ) -> Option<Scenario> {
        for _ in ROUNDS {
            let round = ROUNDS[self.turns % ROUNDS.len()];
            let is_early = self.turns < ROUNDS.len() && round.2 == Variant::Early;
            if !is_early && !self.is_slow(space) {
                break;
            }
            self.turns += 1;
            if let Some(scenario) = self.build_scenario(round, space, time_left) {
                if is_early && round.1 != Victim::Dependency {
                    self.running.push(scenario.nemesis.schedule.clone());
                }
                return Some(scenario);
            }
        }
        None
    }

    fn build_scenario(
        &mut self,
        round: Round,
        space: &ScenarioSpace<'_>,
        time_left: Duration,
    ) -> Option<Scenario> {
        let (faults, victim, variant) = round;
        let (choice, nodes) = find_victims(faults, victim, space, self.turns / ROUNDS.len())?;
        let mut fault = choice.entry.clone();
        (fault.options["nodes"], fault.options[AWAIT]) =
            (json!(nodes), json!({ "system": "serves" }));
        let schedule = match victim {
            Victim::Leader => self.build_failovers((choice, &nodes), variant, space, time_left)?,
            Victim::All => vec![step(fault, SERVICE, INSTANT)],
            Victim::Dependency => vec![step(
                fault,
                SERVICE,
                time_left.clamp(2 * SERVICE, REACTION_MAX) / 2,
            )],
        };
        let ends = schedule.iter().map(|it| start_time(it) + it.hold.0);
        let mut load = Load {
            time: HumanDuration(ends.max()? + SERVICE),
            ..Load::of(space.original)
        };
        // A run that waits leaves the processors to others.
        if victim != Victim::All {
            load.rate = space.rate_range().0;
        }
        if variant == Variant::LongCalls {
            load.timeout.0 +=
                Duration::from_secs(2 * (self.longest_reaction() + SERVICE).as_secs());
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

    fn build_failovers(
        &mut self,
        (choice, nodes): (&FaultChoice, &[String]),
        variant: Variant,
        space: &ScenarioSpace<'_>,
        time_left: Duration,
    ) -> Option<Vec<ScheduleStep>> {
        let has_leader = space.has_leader || space.has_primary();
        let count = match self.reactions.get(&choice.entry.fault) {
            // A system may never fail over by design, so only one run waits to see that.
            Some(reaction) => {
                (time_left.div_duration_f64(2 * ((*reaction)? + SERVICE)) as u32).min(ROUNDS_MAX)
            }
            None if has_leader => 1,
            None => nodes.len() as u32,
        };
        let within = time_left.checked_div(count)?.clamp(SERVICE, REACTION_MAX);
        let kill = find_victims(&["kill"], Victim::Leader, space, 0)
            .filter(|(kill, _)| variant == Variant::SuccessorDies && !kill.is_exclusive);
        self.reactions
            .entry(choice.entry.fault.clone())
            .or_default();
        // A system that is slow to start may serve before any standby can take over.
        let calm = Duration::from_secs_f64(space.startup)
            .min(within / 4)
            .max(SERVICE);
        let mut steps = Vec::new();
        for (number, node) in (0..count).zip(nodes.iter().cycle()) {
            let (at, group) = (calm + (SERVICE + calm) * number, group_name(node));
            let mut fault = aim_at_server(choice, if has_leader { group } else { node });
            fault.options[UNTIL] = json!({ "system": "fails-over", "within": in_millis(within) });
            steps.push(step(fault, at, SERVICE));
            steps.extend(
                kill.iter()
                    .map(|it| step(aim_at_server(it.0, group), at + SERVICE / 4, INSTANT)),
            );
        }
        Some(steps)
    }
}

const fn in_millis(time: Duration) -> HumanDuration {
    HumanDuration::millis(time.as_millis() as u64)
}

const fn step(fault: FaultPlan, at: Duration, hold: Duration) -> ScheduleStep {
    ScheduleStep {
        start: StepStart::At(in_millis(at)),
        hold: in_millis(hold),
        act: StepAction::Drawn(fault),
    }
}

/// `watched` is a node, a group, or empty for all nodes.
fn aim_at_server(choice: &FaultChoice, watched: &str) -> FaultPlan {
    let mut fault = choice.entry.clone();
    if let Some(options) = fault.options.as_object_mut() {
        options.retain(|name, _| name != "nodes");
    }
    fault.options[AWAIT] = json!({ "system": "serves" });
    if !watched.is_empty() {
        fault.options[AWAIT]["node"] = watched.into();
    }
    fault
}

/// An entry of the suite, and the nodes of one group that it may strike. The clients' own group has the
/// first `turn`.
fn find_victims<'a>(
    faults: &[&str],
    victim: Victim,
    space: &'a ScenarioSpace<'_>,
    turn: usize,
) -> Option<(&'a FaultChoice, Vec<String>)> {
    let is_eligible = |node: &str| match victim {
        Victim::Leader => space.is_replica(node),
        Victim::All => true,
        Victim::Dependency => space.is_needed(group_name(node)),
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
