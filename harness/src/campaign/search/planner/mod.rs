//! Plans the runs of a search. Each is a *scenario*: a load, options of the workload, and faults.
//!
//! | module | what it does |
//! |---|---|
//! | `space`, `kinds`, `failover` | what the suite allows, and what was measured |
//! | `sampler` | balanced random choices |
//! | `generator` | draws scenarios |
//! | `rounds`, `trigger` | the tables of rounds; the events at which their faults strike |
//! | `reactions` | runs the fixed rounds, which measure the system's timers |
//! | `schedule`, `aim` | draws the other rounds; the victims and parameters of their faults |
//! | `fork` | continues a deterministic run in other ways |

mod aim;
mod failover;
mod fork;
mod generator;
mod kinds;
#[cfg(test)]
mod reaction_tests;
mod reactions;
mod rounds;
mod sampler;
mod schedule;
mod space;
#[cfg(test)]
mod tests;
mod trigger;

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use tribunal_nemesis::profile::FaultClass;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::run::RunDir;
use tribunal_results::{History, Nanos, RunVerdict};

use self::generator::{ScenarioGenerator, TIME};
use self::kinds::FaultKind;
use self::reactions::ReactionPlanner;
use self::rounds::Theme;
use self::sampler::Sampler;
use self::space::ScenarioSpace;
use super::behaviour::BehaviourCoverage;
use crate::campaign::scenario::Scenario;
use crate::run::find_writing_groups;
use crate::suite::PlanOrigin;
use crate::suite::plan::Plan;

/// Maximum number of runs that are kept as a basis for forks.
const NOVEL_RUNS_MAX: usize = 100;

/// Overtaking has these seconds of each period of a search to itself, if the search lasts that long. It
/// needs hundreds of tries in many light runs at once, whose timing a heavy run beside them would spoil.
const OVERTAKING_TURN: (Range<u64>, u64) = (90..210, 600);

/// A run that showed new behaviours.
pub(super) struct NovelRun {
    pub(super) plan: Plan,
    /// The times at which they appeared, where known.
    pub(super) moments: Vec<(String, Nanos)>,
}

#[derive(Clone)]
enum Strategy {
    Reaction(Box<Scenario>),
    AsWritten,
    Stress,
    Sequential,
    Rounds(Theme),
    /// With the index of its kind.
    Overtaking(usize),
    Forked,
}

/// Plans the runs of one plan of the suite.
pub(super) struct Planner<'a> {
    generator: ScenarioGenerator<'a>,
    reactions: ReactionPlanner,
    novel_runs: VecDeque<NovelRun>,
    pending_forks: Vec<(Plan, String)>,
    run_count: u32,
    /// How long the whole search lasts.
    duration: Duration,
}

impl<'a> Planner<'a> {
    pub(super) fn new(original: &'a Plan, origin: &'a PlanOrigin, seed: u64) -> Self {
        let generator = ScenarioGenerator {
            space: ScenarioSpace::new(original, origin),
            sampler: Sampler::new(seed),
            time_left: f64::MAX,
            throughput: origin
                .profile
                .as_ref()
                .map_or(original.rate, |profile| profile.rate()),
        };
        Self {
            generator,
            reactions: ReactionPlanner::default(),
            novel_runs: VecDeque::new(),
            pending_forks: Vec::new(),
            run_count: 0,
            duration: Duration::ZERO,
        }
    }

    pub(super) fn add_novel_run(&mut self, run: NovelRun) {
        if run.plan.deterministic.is_none() {
            return;
        }
        // The oldest runs were novel only because nearly every behaviour is new at first.
        if self.novel_runs.len() == NOVEL_RUNS_MAX {
            self.novel_runs.pop_front();
        }
        self.novel_runs.push_back(run);
    }

    /// Learns what the system can serve, and which faults have no effect.
    pub(super) fn record_verdict(&mut self, plan: &Plan, verdict: &RunVerdict) {
        // A run that waits for the system lasts longer than its time.
        if !plan.nemesis.schedule.iter().any(|it| it.stops_schedule()) {
            let rate = verdict.evidence.total.ok as f64 / plan.time.0.as_secs_f64();
            self.generator.throughput = self.generator.throughput.max(rate);
        }
        for kind in &mut self.generator.space.kinds {
            kind.record_effect(verdict);
        }
    }

    /// Learns which nodes write files.
    pub(super) fn record_files(&mut self, plan: &Plan, dir: &RunDir) {
        let groups = find_writing_groups(plan, dir);
        self.generator.space.add_writing_groups(groups);
    }

    /// Learns how long failovers take.
    pub(super) fn record_history(&mut self, plan: &Plan, history: &History) {
        self.reactions
            .record_history(plan, history, &mut self.generator.space);
    }

    /// Steers away from the faults of a problem that the run with this seed has repeated.
    pub(super) fn avoid(&mut self, faults: &[String], seed: u64) {
        for kind in self
            .generator
            .space
            .kinds
            .iter_mut()
            .filter(|kind| faults.contains(&kind.name))
        {
            kind.repeats += 1;
            self.novel_runs.retain(|run| run.plan.seed != seed);
        }
    }

    /// Returns the next run and its description.
    pub(super) fn next_run(
        &mut self,
        coverage: &BehaviourCoverage,
        time_left: Duration,
    ) -> (Plan, String) {
        let original = self.generator.space.original;
        self.duration = self.duration.max(time_left);
        self.generator.time_left = time_left.as_secs_f64();
        for kind in &mut self.generator.space.kinds {
            let label = kind.coverage_label.as_ref();
            kind.uncovered_points = label.map_or(0, |label| {
                coverage.points.uncovered_count(&original.name, label)
            });
        }
        if let Some(fork) = self.pending_forks.pop() {
            return fork;
        }
        let scenario = match self.draw_strategy(time_left) {
            Strategy::Reaction(scenario) => Some(*scenario),
            Strategy::AsWritten => None,
            Strategy::Stress => Some(self.generator.stress()),
            Strategy::Sequential => Some(self.generator.draw_sequential()),
            Strategy::Rounds(theme) => Some(self.generator.draw_rounds(theme)),
            Strategy::Overtaking(index) => Some(self.generator.draw_overtaking(index)),
            Strategy::Forked => {
                self.fork_at_rare_moment(coverage);
                return self.next_run(coverage, time_left);
            }
        };
        let varied = scenario.map(|scenario| self.generator.space.build_plan(scenario));
        let description = varied.as_ref().map_or_else(
            || "the suite's faults, unchanged".to_owned(),
            |plan| Scenario::of(plan).describe(),
        );
        let mut plan = varied.unwrap_or_else(|| original.clone());
        plan.seed = u64::from(self.generator.sampler.rng.random::<u32>());
        if plan.deterministic.is_some() {
            // A fork has other faults, but must have the same plan as the run that it continues.
            plan.evidence.faults_of_each = 0;
        }
        self.allow_for_recovery(&mut plan);
        coverage.points.prime(&mut plan);
        (plan, description)
    }

    /// The index of the kind that overtakes, and its weight relative to all other fresh scenarios.
    fn weigh_overtaking(&self, elapsed: Duration) -> Option<(usize, f64)> {
        let (space, (turn, period)) = (&self.generator.space, OVERTAKING_TURN);
        // A shorter run would end before it has learned the kinds of messages.
        let is_possible = space.may_strike_anywhere() && self.generator.time_left >= TIME.1;
        let index = space.find_overtaking().filter(|_| is_possible)?;
        let has_turn = space.has_leader
            && !space.reacts_slowly()
            && self.duration.as_secs() > turn.end
            && turn.contains(&(elapsed.as_secs() % period));
        let weight = if has_turn { 100.0 } else { 0.02 };
        Some((index, weight * space.kinds[index].success().powi(2)))
    }

    /// Quick recoveries so far do not show that the next fault starts no slower timer.
    fn allow_for_recovery(&self, plan: &mut Plan) {
        let space = &self.generator.space;
        if space.original.may_raise_recovery(&space.origin) && plan.nemesis.kinds().next().is_some()
        {
            plan.allow_recovery(REACTION_MAX);
        }
    }

    /// The strategy of a run that is not left to chance.
    fn find_due_strategy(&mut self, time_left: Duration) -> Option<Strategy> {
        let ScenarioGenerator { space, sampler, .. } = &mut self.generator;
        self.run_count += 1;
        let is_reaction_due = match self.run_count {
            1 if space.origin.is_auto => return Some(Strategy::Stress),
            1 => return Some(Strategy::AsWritten),
            2 => space.is_replicated(),
            count if !space.is_slow() => count % 2 == 1,
            count if self.reactions.needs_failovers() => count % 4 != 0,
            count => count % 4 == 1,
        };
        if is_reaction_due
            && space.original.may_await_reactions(&space.origin)
            && let Some(scenario) = self.reactions.draw(space, sampler, time_left)
        {
            space.count_fixed_round(&scenario);
            return Some(Strategy::Reaction(scenario.into()));
        }
        // Until each class of faults has had a run, every second run has new ones. A slow system has too
        // few runs to leave them, or the points of aimed faults, to chance.
        let has_overdue = !space.list_overdue_kinds().is_empty();
        let is_due = match space.is_slow() {
            true => has_overdue || self.run_count.is_multiple_of(2),
            false => has_overdue && self.run_count.is_multiple_of(2),
        };
        is_due.then_some(Strategy::Sequential)
    }

    fn draw_strategy(&mut self, time_left: Duration) -> Strategy {
        if let Some(strategy) = self.find_due_strategy(time_left) {
            return strategy;
        }
        let (overtake, overtaking) = self
            .weigh_overtaking(self.duration - time_left)
            .unwrap_or_default();
        let ScenarioGenerator { space, sampler, .. } = &mut self.generator;
        let can_combine = |is_slowdown: bool| {
            let mut kinds = space.kinds.iter().filter(|kind| kind.is_combinable());
            f64::from(
                space.may_combine_faults()
                    && kinds.any(|kind| (kind.class == FaultClass::Slowdown) == is_slowdown),
            )
        };
        let has_spare_nodes = space.origin.is_auto || space.nodes.len() > 2;
        // Replicas survive single faults; their bugs lie in unfinished recoveries.
        let (combined, slowed) = match (space.has_leader, space.is_replicated()) {
            (true, _) => (3.5, 0.2),
            (false, true) => (1.6, 0.2),
            (false, false) => (0.15, 0.02),
        };
        let combined = combined * can_combine(false) * f64::from(has_spare_nodes);
        let anywhere = f64::from(space.may_strike_anywhere());
        let [failovers, catch_ups, retries] = match space.has_leader {
            true => [1.0, 1.3, 0.7],
            false => [0.05, 0.2, 0.2],
        }
        .map(|weight| anywhere * weight);
        let failovers = failovers * f64::from(space.lease.is_some());
        let catch_ups = catch_ups * can_combine(false);
        let retries = retries * space.find_reset().map_or(0.0, FaultKind::success);
        let fresh = 1.0 + combined + slowed + catch_ups + retries;
        let has_parents = f64::from(!self.novel_runs.is_empty());
        // A fork repeats the beginning of an earlier run, so only about half of all runs are forks.
        let forks = f64::from(space.original.deterministic.is_some()) / fork::RUNS_PER_FORK as f64;
        sampler.pick(
            "strategy",
            [
                (Strategy::Sequential, 1.0),
                (Strategy::Rounds(Theme::Strikes), combined),
                (Strategy::Rounds(Theme::Failovers), failovers),
                (Strategy::Rounds(Theme::CatchUps), catch_ups),
                (Strategy::Rounds(Theme::Retries), retries),
                (Strategy::Overtaking(overtake), fresh * overtaking),
                (
                    Strategy::Rounds(Theme::Slowdowns),
                    slowed * can_combine(true),
                ),
                (Strategy::Forked, fresh * has_parents * forks),
                (
                    Strategy::AsWritten,
                    fresh * f64::from(!space.origin.is_auto) / 3.0,
                ),
            ],
        )
    }

    /// Forks a run where it showed a behaviour that no other run did.
    fn fork_at_rare_moment(&mut self, coverage: &BehaviourCoverage) {
        let moments = self.novel_runs.iter().flat_map(|run| {
            let rare = run
                .moments
                .iter()
                .filter(|(behaviour, _)| coverage.is_rare(behaviour));
            rare.map(|(_, time)| (&run.plan, *time))
        });
        if let Some((plan, moment)) = moments.choose(&mut self.generator.sampler.rng) {
            self.pending_forks = fork::draw_forks(plan.clone(), moment, &mut self.generator);
        }
    }
}
