//! Plans the runs of a search. Each is a *scenario*: a load, options of the workload, and faults.
//!
//! | module | what it does |
//! |---|---|
//! | `space`, `kinds`, `failover` | what the suite allows, and what was measured |
//! | `sampler` | balanced random choices |
//! | `run_kinds`, `queue` | the kinds of runs; which is due |
//! | `generator` | draws scenarios |
//! | `relay`, `single_faults` | a cut that follows the leader; runs with one unusual fault |
//! | `first_turns`, `late_messages` | the first turn of each fault; old confirmations at a deposed leader |
//! | `setting_timeouts` | the timeouts for values of `vary` |
//! | `clients` | runs that test a client library |
//! | `catch_ups` | crashes of a replica that catches up, while others are down |
//! | `operators`, `changes` | runs that change members, and perform actions; whether changes work at all |
//! | `rounds`, `trigger` | the tables of rounds; the events at which their faults strike |
//! | `reactions` | runs the fixed rounds, which measure the system's timers |
//! | `schedule`, `aim` | draws the other rounds; the victims and parameters of their faults |
//! | `fork` | continues a deterministic run in other ways |

mod aim;
mod catch_ups;
mod changes;
mod clients;
mod failover;
mod first_turns;
mod fork;
mod generator;
mod kinds;
mod late_messages;
mod operators;
#[cfg(test)]
mod order_tests;
mod queue;
#[cfg(test)]
mod reaction_tests;
mod reactions;
mod relay;
mod rounds;
mod run_kinds;
mod sampler;
mod schedule;
mod setting_timeouts;
#[cfg(test)]
mod simulation_tests;
mod single_faults;
mod space;
#[cfg(test)]
mod tests;
mod trigger;

pub(super) use self::single_faults::find_lag_gap;

use std::collections::VecDeque;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use tribunal_nemesis::schedule::ScheduleStep;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::run::RunDir;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::outages::Outages;
use tribunal_results::{History, Nanos, RunVerdict};
use tribunal_targets::custom::command::settings::VariedSettings;

use self::changes::ChangeTrial;
use self::generator::ScenarioGenerator;
use self::kinds::FaultKind;
use self::queue::{DrawnRun, RunQueue};
use self::reactions::can_await_failover;
use self::sampler::Sampler;
use self::setting_timeouts::SettingTimeouts;
use self::space::ScenarioSpace;
use super::behaviour::BehaviourCoverage;
use super::settings::MORE_TIME;
use super::timeouts::MeasuredTimeouts;
use crate::campaign::scenario::Scenario;
use crate::run::{find_lease, find_writing_groups};
use crate::suite::HEADROOM;
use crate::suite::plan::Plan;

/// Maximum number of runs that are kept as a basis for forks.
const NOVEL_RUNS_MAX: usize = 100;

/// A run that showed new behaviours.
pub(super) struct NovelRun {
    pub(super) plan: Plan,
    /// The times at which they appeared, where known.
    pub(super) moments: Vec<(String, Nanos)>,
}

/// The kinds of the runs that no row of `run_kinds` draws.
const AS_WRITTEN: &str = "the suite as written";
const FORKED: &str = "a fork of an earlier run";

pub(super) struct PlannedRun {
    pub(super) plan: Plan,
    /// The name of its kind of run.
    pub(super) kind: &'static str,
    pub(super) description: String,
}

enum Strategy {
    Drawn(Box<DrawnRun>),
    AsWritten,
    Forked,
}

/// Plans the runs of one plan of the suite.
pub(super) struct Planner<'a> {
    generator: ScenarioGenerator<'a>,
    queue: RunQueue,
    novel_runs: VecDeque<NovelRun>,
    pending_forks: Vec<(Plan, String)>,
    has_begun: bool,
    longest_recovery: Duration,
    timeouts: SettingTimeouts,
    changes: ChangeTrial,
    /// Whether a finished run has had a failover, or has waited for one.
    has_awaited_failover: bool,
    /// Of the finished runs, with their starts and checks.
    shortest_run: Option<Duration>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(original: &'a Plan, seed: u64) -> Self {
        let generator = ScenarioGenerator {
            space: ScenarioSpace::new(original),
            sampler: Sampler::new(seed),
            time_left: f64::MAX,
            client_runs: 0,
            throughput: original
                .origin
                .profile
                .as_ref()
                .map_or(original.rate, |profile| profile.rate()),
        };
        Self {
            generator,
            queue: RunQueue::new(),
            novel_runs: VecDeque::new(),
            pending_forks: Vec::new(),
            has_begun: false,
            longest_recovery: Duration::ZERO,
            timeouts: SettingTimeouts::default(),
            changes: ChangeTrial::default(),
            has_awaited_failover: false,
            shortest_run: None,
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
        self.generator.space.has_finished_run = true;
        self.has_awaited_failover |= Outages::of(verdict).total().failovers > 0;
        if verdict.headline().is_none() {
            let recovery = Duration::from_nanos(Outages::of(verdict).total().recovery_ns);
            self.longest_recovery = self.longest_recovery.max(recovery);
        }
        // A run that waits for the system lasts longer than its time.
        if !plan.nemesis.schedule.iter().any(|it| it.stops_schedule()) {
            let rate = verdict.evidence.total.ok as f64 / plan.time.0.as_secs_f64();
            self.generator.throughput = self.generator.throughput.max(rate);
        }
        for kind in &mut self.generator.space.kinds {
            kind.record_effect(plan, verdict);
        }
    }

    /// Learns how long a run of this kind has taken, and whether it has shown a new behaviour.
    pub(super) fn record_cost(&mut self, kind: &str, plan: &Plan, time: Duration, is_novel: bool) {
        self.shortest_run = Some(
            self.shortest_run
                .map_or(time, |shortest| shortest.min(time)),
        );
        (self.queue).record_run(kind, time.saturating_sub(plan.time.0), is_novel);
    }

    /// Ends the trial of a change of members, if this run was one. `history` is `None` if it has left none.
    pub(super) fn record_changes(&mut self, plan: &Plan, history: Option<&History>) {
        self.changes.record(plan, history, &mut self.generator);
    }

    /// Whether another run can be expected to end within this time.
    pub(super) fn has_time_for_run(&self, time: Duration) -> bool {
        self.shortest_run.is_none_or(|shortest| shortest <= time)
    }

    /// Whether the result of the search must wait for this run, since it is the first with a failover, with
    /// a change of members, or with a fault that the suite lists.
    pub(super) fn needs_result_of(&self, plan: &Plan) -> bool {
        let is_first_try = |kind: &FaultKind| {
            kind.lacks_result() && plan.nemesis.kinds().any(|name| name == kind.name)
        };
        self.generator.space.kinds.iter().any(is_first_try)
            || self.changes.is_trial(plan)
            || (!self.has_awaited_failover
                && plan.nemesis.schedule.iter().any(ScheduleStep::has_until))
    }

    /// Learns which nodes write files.
    pub(super) fn record_files(&mut self, plan: &Plan, dir: &RunDir) {
        let groups = find_writing_groups(plan, dir);
        self.generator.space.add_writing_groups(groups);
    }

    /// Learns how long failovers, leases and calls take.
    pub(super) fn record_history(&mut self, plan: &Plan, history: &History) {
        let space = &mut self.generator.space;
        space.lease = space.lease.or_else(|| find_lease(history));
        self.timeouts.record(plan, history);
        self.has_awaited_failover |= history.fault_spans().iter().any(|span| {
            let step = plan.nemesis.schedule.get(span.id as usize);
            span.skipped.is_none() && step.is_some_and(ScheduleStep::has_until)
        });
        self.queue
            .reactions
            .record_history(plan, history, &mut self.generator.space);
    }

    pub(super) fn record_timeouts(&mut self, timeouts: &MeasuredTimeouts) {
        self.generator.space.timeouts.merge(timeouts);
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

    pub(super) fn next_run(
        &mut self,
        coverage: &BehaviourCoverage,
        time_left: Duration,
    ) -> PlannedRun {
        let original = self.generator.space.original;

        self.generator.time_left = time_left.as_secs_f64();
        for kind in &mut self.generator.space.kinds {
            let label = kind.coverage_label.as_ref();
            kind.uncovered_points = label.map_or(0, |label| {
                coverage.points.uncovered_count(&original.name, label)
            });
        }
        if let Some((plan, description)) = self.pending_forks.pop() {
            return PlannedRun {
                plan,
                kind: FORKED,
                description,
            };
        }
        let (kind, scenario) = match self.draw_strategy() {
            Strategy::Drawn(run) => (run.kind, Some(run.scenario)),
            Strategy::AsWritten => (AS_WRITTEN, None),
            Strategy::Forked => {
                self.fork_at_rare_moment(coverage);
                return self.next_run(coverage, time_left);
            }
        };
        let varied = scenario.map(|scenario| self.generator.space.build_plan(scenario));
        let is_as_written = varied.is_none();
        let mut plan = varied.unwrap_or_else(|| original.clone());
        self.draw_settings(&mut plan);
        self.generator.space.count_planned_faults(&plan);
        let description = if is_as_written {
            "the suite's faults, unchanged".to_owned()
        } else {
            Scenario::of(&plan).describe()
        };
        plan.seed = u64::from(self.generator.sampler.rng.random::<u32>());
        if plan.deterministic.is_some() {
            // A fork has other faults, but must have the same plan as the run that it continues.
            plan.evidence.faults_of_each = 0;
        }
        self.allow_for_recovery(&mut plan);
        coverage.points.prime(&mut plan);
        self.changes.begin(&plan, &mut self.generator.space);
        PlannedRun {
            plan,
            kind,
            description,
        }
    }

    /// A required gap if a slow cluster has not had the time for a single failover.
    pub(super) fn find_failover_gap(&self) -> Option<Gap> {
        let space = &self.generator.space;
        let is_missed = space.is_slow() && !self.has_awaited_failover && can_await_failover(space);
        is_missed.then(|| {
            Gap::new(GapKind::NoFailover, "no run has waited for a failover")
                .with_remedy(MORE_TIME)
                .required()
        })
    }

    /// A gap for the scenarios that apply to the system, but had no run.
    pub(super) fn into_gap(mut self) -> Option<Gap> {
        self.generator.time_left = f64::MAX;
        let missed = self.queue.list_missed(&mut self.generator);
        (!missed.is_empty()).then(|| {
            let text = format!("scenarios that were not tested: {}", missed.join(", "));
            Gap::new(GapKind::Other, text)
                .with_subject("scenarios")
                .with_remedy(MORE_TIME)
        })
    }

    /// Raises the recovery limit of a plan with faults to a multiple of the slowest recovery or failover so
    /// far, if the suite allows that.
    fn allow_for_recovery(&self, plan: &mut Plan) {
        let space = &self.generator.space;
        if space.original.may_raise_recovery() && plan.nemesis.kinds().next().is_some() {
            let slowest_failover = space.failovers.slowest_reaction().unwrap_or_default();
            let limit = self.longest_recovery.max(slowest_failover) * HEADROOM;
            let whole_seconds = Duration::from_secs(limit.as_secs());
            // Even after quick recoveries, the next fault may start a timer as slow as `REACTION_MAX`.
            plan.allow_recovery(whole_seconds.max(REACTION_MAX));
        }
    }

    /// Decides how the next run is made: as the suite has written it, from a drawn scenario, or as a fork of an
    /// earlier run that showed new behaviour.
    fn draw_strategy(&mut self) -> Strategy {
        let is_auto = self.generator.space.original.origin.is_auto;
        if !is_auto && !self.has_begun {
            return Strategy::AsWritten;
        }
        let sampler = &mut self.generator.sampler;
        // One fork yields `RUNS_PER_FORK` runs, so these odds make about half of all runs forks. More would
        // add little, since each repeats the beginning of an earlier run.
        let fork_odds = 1 + fork::RUNS_PER_FORK as u32;
        if !self.novel_runs.is_empty() && sampler.one_in("fork", fork_odds) {
            Strategy::Forked
        } else if !is_auto && sampler.one_in("as written", 4) {
            // If the suite lists its own faults, one in four of these runs keeps them and its load.
            Strategy::AsWritten
        } else {
            Strategy::Drawn(self.queue.draw(&mut self.generator).into())
        }
    }

    /// The first run has the settings that the user ships.
    fn draw_settings(&mut self, plan: &mut Plan) {
        if !std::mem::replace(&mut self.has_begun, true) {
            return;
        }
        // The runs that only cut off nodes take turns of their own, so that each value meets a failover.
        let is_cut = plan
            .nemesis
            .kinds()
            .map(FaultType::of)
            .eq([FaultType::Partition]);
        let settings = VariedSettings::of(&plan.target.options);
        let drawn = settings.labels().filter_map(|(name, values)| {
            let value = self
                .generator
                .sampler
                .one_of(&format!("vary.{name} {is_cut}"), &values)?;
            (*value != values[0]).then(|| (name.clone(), value.clone()))
        });
        VariedSettings::set_drawn(&mut plan.target.options, &drawn.collect());
        let space = &self.generator.space;
        if space.may_raise_timeout() {
            self.timeouts.apply_to(plan, space.original.timeout.0);
        }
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
