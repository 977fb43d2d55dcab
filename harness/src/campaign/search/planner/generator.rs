//! Draws scenarios.
//!
//! One mix of all faults hides bugs: faults suppress the load that races need, and one fault cures
//! what another broke. So each run has only a few kinds of faults, and a load and a shape of its own
//! (Groce et al., "Swarm Testing", ISSTA 2012).

use std::time::Duration;

use serde_json::{Map, Value as Json, json};
use tribunal_nemesis::faults::network::Direction;
use tribunal_nemesis::profile::{FaultClass, FaultPriority, FaultScope};
use tribunal_nemesis::schedule::{DisruptionBudget, NemesisPlan, ScheduleStep};
use tribunal_results::options::DurationRange;

use super::aim::{Intensity, Victim};
use super::kinds::{FaultChoice, FaultKind, SWEEP_RUNS};
use super::rounds::Theme;
use super::sampler::Sampler;
use super::schedule::ScheduleGenerator;
use super::space::{ScenarioSpace, duration};
use crate::campaign::scenario::{Load, Scenario};
use crate::campaign::shrink::start_time;
use crate::suite::plan::Setting;
use crate::suite::reactions::SERVICE_TIME;
use crate::suite::{AIMED_HOLD, AIMED_QUIET};

/// The usual durations of runs, in seconds. Many short runs try more combinations than a few long ones.
pub(super) const TIME: (f64, f64) = (4.0, 12.0);
/// The time between random faults, in seconds.
const QUIET: (f64, f64) = (0.05, 1.0);
/// The duration of a run whose faults have many places or moments to try, in seconds.
pub(super) const LONG_TIME: f64 = 9.0;
/// The most kinds of faults that strike one after another in a run.
pub(super) const KINDS_MAX: usize = 5;
/// The highest rate of a run whose events must be prompt, in operations per second.
const LIGHT_RATE: f64 = 200.0;
/// The length of a run with overtaking, in injections. The first three only learn.
const OVERTAKING_STEPS: f64 = 12.0;
/// How many horizons a run of rounds lasts at least. A fault holds for up to one horizon, so it then takes
/// at most half of the run.
const HORIZONS_PER_RUN: f64 = 2.0;
/// The same for catch-ups, in each of which a node is absent for at least half a horizon, and then struck again.
const HORIZONS_PER_CATCH_UP_RUN: f64 = 4.0;
/// How many failovers a run should have. It must stay short, since a failure is repeated many times to prove its fix.
pub(super) const FAILOVERS_PER_RUN: u32 = 3;
/// Each failover lets a lease run out, so a run of failovers lasts at least this many leases.
const LEASES_PER_RUN: f64 = 6.0;

pub(super) struct ScenarioGenerator<'a> {
    pub(super) space: ScenarioSpace<'a>,
    pub(super) sampler: Sampler,
    /// What is left of the search's time, in seconds.
    pub(super) time_left: f64,
    /// The most operations per second that any run has completed.
    pub(super) throughput: f64,
    /// How many runs have tested the uses of the client.
    pub(super) client_runs: usize,
}

impl<'a> ScenarioGenerator<'a> {
    /// Draws a time in seconds that is beyond the system's lease or its timeouts. The system does not
    /// report the latter, but they are rarely much longer than the one of its clients.
    fn draw_horizon(&mut self) -> f64 {
        let timeout = self.space.original.timeout.0.as_secs_f64();
        let lease = self.space.lease.map_or(0.0, |lease| lease.as_secs_f64());
        // A lock that reports no lease may still be broken when it looks stale.
        let may_hide_lease = self.space.original.takes_locks() && lease == 0.0;
        let horizon = self.sampler.pick(
            "horizon",
            [
                (self.space.usual_horizon().as_secs_f64(), 6.0),
                (6.0 * timeout, 12.0 * f64::from(may_hide_lease)),
                (10.0 * timeout, 1.0),
                (2.0 * lease, 6.0 * f64::from(lease > 0.0)),
            ],
        );
        horizon.min(self.limit_time(f64::MAX) / 2.0).max(0.1)
    }

    pub(super) fn limit_time(&self, time: f64) -> f64 {
        self.space
            .fixed_time()
            .map_or(time.min(self.time_left.max(TIME.0)).round(), |fixed| {
                fixed.0.as_secs_f64()
            })
    }

    /// Draws the duration of a run that needs at least `min` seconds besides its restarts.
    pub(super) fn draw_time(&mut self, min: f64) -> f64 {
        let time = self.sampler.log_uniform("time", TIME).max(min);
        let start = self.space.startup + self.space.warm_up;
        // Starting should take at most a quarter of a run.
        self.limit_time((time + self.space.startup + start).max(3.0 * start))
    }

    /// A run that saturates the system takes the processors of several others, and finds most bugs no sooner.
    pub(super) fn moderate_rate(&self) -> f64 {
        let (min, _) = self.space.rate_range();
        if self.space.is_slow() {
            return min;
        }
        (self.throughput / 3.0)
            .min(self.space.original.rate)
            .max(min)
    }

    pub(super) fn light_rate(&self) -> f64 {
        self.moderate_rate().min(LIGHT_RATE)
    }

    /// Completes rounds that end at `end` to a scenario, whose clients then have time to observe their effects.
    /// `None` if there are no steps.
    pub(super) fn complete_rounds(
        &self,
        steps: Vec<ScheduleStep>,
        end: Duration,
        rate: f64,
    ) -> Option<Scenario> {
        let time = self.limit_time((end + SERVICE_TIME / 2).as_secs_f64());
        (!steps.is_empty()).then(|| self.with_suite_workload(steps, rate, time))
    }

    /// Completes a scenario with a load and a shape.
    pub(super) fn draw_workload(&mut self, nemesis: NemesisPlan, time: f64) -> Scenario {
        let moderate = self.moderate_rate();
        let (space, sampler) = (&self.space, &mut self.sampler);
        let mut load = Load {
            time: duration(time),
            ..Load::of(space.original)
        };
        if sampler.one_in("other clients", 2) {
            let (min, max) = space.client_range();
            load.clients = sampler.log_uniform("clients", (min as f64, max as f64 + 1.0)) as usize;
        }
        // A node without peers is cheap, and needs work to reach points such as a compaction.
        let max = space.rate_range().1;
        load.rate = if !space.is_slow()
            && sampler.one_in("high rate", if space.is_replicated() { 4 } else { 2 })
        {
            sampler.log_uniform("high", (space.original.rate, max))
        } else {
            sampler.log_uniform("moderate", (moderate / 2.0, moderate))
        };
        let load = space.limit_load(load);
        let mut shape = Map::new();
        for (index, mut alternatives) in space.variations(load).into_iter().enumerate() {
            alternatives.push(Json::Null);
            if let Some(Json::Object(options)) =
                sampler.one_of(&format!("shape {index}"), &alternatives)
            {
                shape.extend(options.clone());
            }
        }
        if sampler.one_in("bursts", 8) {
            let [busy, idle] = ["busy", "idle"]
                .map(|topic| duration(sampler.log_uniform(topic, (time / 30.0, time / 3.0))));
            shape.insert("bursts".into(), json!({ "busy": busy, "idle": idle }));
        }
        self.draw_client_uses(&nemesis, &mut shape);
        Scenario {
            load: Some(load),
            shape,
            nemesis,
            ..Scenario::default()
        }
    }

    pub(super) fn without_random_faults(&self) -> NemesisPlan {
        NemesisPlan {
            faults: Vec::new(),
            ..self.space.original.nemesis.clone()
        }
    }

    /// A short, high load, for the races that need no fault.
    pub(super) fn stress(&self) -> Scenario {
        let load = Load {
            clients: 3 * self.space.original.clients,
            rate: self.space.rate_range().1,
            time: duration(TIME.0 - 1.0 + self.space.warm_up),
            timeout: self.space.original.timeout,
        };
        Scenario {
            load: Some(load),
            nemesis: self.without_random_faults(),
            ..Scenario::default()
        }
    }

    /// Draws rounds of faults that do not wait for each other, and a workload that suits their theme.
    pub(super) fn draw_rounds(&mut self, theme: Theme) -> Scenario {
        // The horizon is a time in seconds within which the system's timers should expire.
        let horizon = self.draw_horizon();
        let planned_time = self.draw_time(self.min_time_for(theme, horizon));
        let confined_space = self.draw_confined_space();
        let exact = match theme {
            Theme::Strikes | Theme::Slowdowns => {
                let range = ..duration(planned_time / 3.0).0;
                (self.space).draw_near_timeout(false, range, &mut self.sampler)
            }
            Theme::CatchUps | Theme::Failovers | Theme::Retries => None,
        };
        let mut schedule = ScheduleGenerator {
            exact,
            ..self.schedule(planned_time, horizon)
        };
        if let Some(space) = &confined_space {
            schedule.space = space;
        }
        let steps = schedule.draw(theme);
        // Drawing the steps may have changed the length of the schedule.
        let time = (schedule.start + schedule.time).as_secs_f64();
        match theme {
            // Under the suite's full rate, the other nodes get far ahead of the absent one.
            Theme::CatchUps => self.with_suite_workload(steps, self.space.original.rate, time),
            Theme::Retries => self.with_suite_workload(steps, self.moderate_rate(), time),
            Theme::Failovers => self.with_failover_workload(steps, time),
            Theme::Strikes | Theme::Slowdowns => {
                let mut nemesis = self.without_random_faults();
                if theme == Theme::Strikes && !self.space.original.origin.is_auto {
                    // A suite that lists its own faults does not claim to survive the loss of a quorum.
                    nemesis.budget = DisruptionBudget::Minority;
                }
                self.complete_schedule(nemesis, steps, time, horizon)
            }
        }
    }

    /// The shortest run, in seconds, in which rounds of this theme let the system's timers expire. `horizon` is
    /// the assumed length of those timers, also in seconds.
    fn min_time_for(&self, theme: Theme, horizon: f64) -> f64 {
        let may_depose_leader = self.space.has_leader && self.space.may_strike_anywhere();
        let time_for_terms = match self.space.failovers.slowest_reaction() {
            Some(failover) if may_depose_leader => (FAILOVERS_PER_RUN * failover).as_secs_f64(),
            _ => 0.0,
        };
        let lease = self.space.lease.unwrap_or_default().as_secs_f64();
        match theme {
            Theme::Strikes => (HORIZONS_PER_RUN * horizon)
                .max(LONG_TIME)
                .max(time_for_terms),
            Theme::Failovers => time_for_terms.max(LEASES_PER_RUN * lease),
            Theme::CatchUps => HORIZONS_PER_CATCH_UP_RUN * horizon,
            Theme::Retries | Theme::Slowdowns => HORIZONS_PER_RUN * horizon,
        }
    }

    /// If some groups depend on others, every other run confines its faults to one of the dependent groups.
    fn draw_confined_space(&mut self) -> Option<ScenarioSpace<'a>> {
        let groups = self.space.dependent_groups();
        let group = self.sampler.one_of("group", &groups)?;
        let is_confined = self.sampler.one_in("confined", 2);
        is_confined.then(|| self.space.confined_to(group))
    }

    /// Builds a scenario of `time` seconds from `steps` and a drawn workload. If the workload has options for
    /// that, some clients renew their leases at the next leader, and some at the deposed one.
    fn with_failover_workload(&mut self, steps: Vec<ScheduleStep>, time: f64) -> Scenario {
        let mut nemesis = self.without_random_faults();
        nemesis.schedule.extend(steps);
        let mut scenario = self.draw_workload(nemesis, time);
        if let Some(load) = scenario.load
            && let Some(Json::Object(options)) = self.space.failover_options(load)
        {
            scenario.shape = options;
        }
        scenario
    }

    /// Completes steps to a scenario with the suite's own clients and workload options.
    pub(super) fn with_suite_workload(
        &self,
        steps: Vec<ScheduleStep>,
        rate: f64,
        time: f64,
    ) -> Scenario {
        let mut nemesis = self.without_random_faults();
        nemesis.schedule.extend(steps);
        let load = Load {
            rate,
            time: duration(time),
            ..Load::of(self.space.original)
        };
        Scenario {
            load: Some(load),
            nemesis,
            ..Scenario::default()
        }
    }

    /// Completes steps to a scenario, in which the nodes may afterwards have to show what they have stored.
    fn complete_schedule(
        &mut self,
        mut nemesis: NemesisPlan,
        mut steps: Vec<ScheduleStep>,
        mut time: f64,
        horizon: f64,
    ) -> Scenario {
        // A restart also cures some stalls, so most runs end without one.
        if self.space.may_strike_anywhere()
            && self.space.fixed_time().is_none()
            && self.sampler.one_in("inspection", 3)
        {
            let (inspection, extra) = self.schedule(time, horizon).draw_inspection();
            steps.extend(inspection);
            time += extra.as_secs_f64().ceil();
        }
        steps.sort_by_key(start_time);
        nemesis.schedule.extend(steps);
        self.draw_workload(nemesis, time)
    }

    /// Draws a long run in which messages overtake each other. It learns their kinds as it goes, and a light
    /// load leaves the processors to several such runs.
    pub(super) fn draw_overtaking(&mut self) -> Option<Scenario> {
        // A shorter run would end before it has learned the kinds of messages.
        let index = (self.space.find_overtaking()).filter(|_| self.time_left >= TIME.1)?;
        let failover = self.space.failovers.lower_quartile().unwrap_or_default();
        let length = (4.0 * failover).max(TIME.0 / 2.0);
        let time = self.draw_time(OVERTAKING_STEPS * length);
        let horizon = self.draw_horizon();
        let kind = &mut self.space.kinds[index];
        kind.run_count += 1;
        let entries = Vec::from_iter(kind.choices.iter().map(|choice| choice.entry.clone()));
        let schedule = self.schedule(time, horizon);
        let steps = schedule.repeat_without_pause(&entries, duration(length).0);
        Some(self.with_suite_workload(steps, self.moderate_rate() / 4.0, time))
    }

    fn schedule(&mut self, time: f64, horizon: f64) -> ScheduleGenerator<'_> {
        // Most runs fit in as many terms as they can. The others may outlast longer timers.
        let failover = self
            .space
            .failovers
            .median()
            .filter(|_| !self.sampler.one_in("slow terms", 4));
        let start = Duration::from_millis((1000.0 * self.space.warm_up.min(time / 2.0)) as u64);
        ScheduleGenerator {
            failover: duration(failover.unwrap_or(horizon / 4.0)).0,
            timeout: duration(failover.unwrap_or(f64::MAX))
                .min(self.space.original.timeout)
                .0
                .min(
                    self.space
                        .timeouts
                        .shortest_of_nodes()
                        .unwrap_or(Duration::MAX),
                ),
            exact: None,
            space: &self.space,
            sampler: &mut self.sampler,
            start,
            time: duration(time).0.saturating_sub(start),
            horizon: duration(failover.map_or(horizon, |time| (8.0 * time).min(horizon))).0,
        }
    }

    /// Draws random faults, after each of which the system must recover.
    pub(super) fn draw_sequential(&mut self, is_allowed: impl Fn(&FaultKind) -> bool) -> Scenario {
        let indices = self.draw_kinds(is_allowed);
        let (mut nemesis, longest) = self.draw_random_faults(&indices);
        let kinds = Vec::from_iter(indices.iter().map(|index| &self.space.kinds[*index]));
        let has_many_places = kinds
            .iter()
            .any(|kind| kind.is_aimed() || kind.choices.len() > 1);
        // A cluster gets few such runs, and under a light load each would reach hardly any point.
        let needs_writes = kinds.iter().any(|kind| {
            (self.space.is_slow() && kind.is_aimed())
                || (self.space.is_replicated()
                    && kind.crashes_at_file_calls()
                    && kind.run_count <= SWEEP_RUNS)
        });
        // Slow links keep work in flight when a fault strikes. But if they began before a slow first election
        // has ended, the other faults would no longer wait for it.
        let may_lag = self.space.is_replicated()
            && !self.space.is_slow()
            && self.space.may_combine_faults()
            && kinds.iter().all(|kind| {
                kind.class != FaultClass::Slowdown
                    && !matches!(kind.scope, FaultScope::Messages | FaultScope::Cluster)
                    && kind.choices.iter().all(|choice| !choice.is_exclusive)
            });
        let holds_calls = kinds
            .iter()
            .any(|kind| kind.is_aimed() && kind.class == FaultClass::Slowdown);
        // A library that mishandles a split reply does so at once.
        let time = if matches!(kinds[..], [kind] if kind.splits_replies()) {
            self.limit_time(TIME.0.max(2.0 * longest) + self.space.warm_up)
        } else {
            self.draw_time(
                ((2.0 + 2.0 * f64::from(holds_calls)) * longest)
                    .max(f64::from(has_many_places) * LONG_TIME),
            )
        };
        if may_lag && self.sampler.one_in("lag", 2) {
            nemesis
                .schedule
                .extend(self.schedule(time, longest).draw_lag());
        }
        let mut scenario = self.draw_workload(nemesis, time);
        if let Some(load) = scenario.load.as_mut().filter(|_| needs_writes) {
            load.rate = self.space.original.rate / if self.space.is_slow() { 2.0 } else { 1.0 };
            scenario.shape.clear();
        }
        if let Some(load) = scenario.load.as_mut().filter(|_| holds_calls) {
            // A held call must return. After a timeout, any effect of it would be allowed.
            load.timeout.0 += duration(longest).0;
        }
        scenario
    }

    /// Returns the indices of the kinds of one run.
    pub(super) fn draw_kinds(&mut self, is_allowed: impl Fn(&FaultKind) -> bool) -> Vec<usize> {
        let is_replicated = self.space.is_replicated();
        let (kinds, mut chosen) = (&mut self.space.kinds, Vec::new());
        let mut count = 1;
        while chosen.len() < count {
            let weight = |(index, kind): (usize, &FaultKind)| {
                // An aimed fault would try far fewer points in a mix. A listed one must prove to work alone.
                let is_solitary = kind.is_aimed()
                    || kind.strikes_holder()
                    || (kind.splits_replies() && kind.run_count == 0)
                    || (kind.is_listed && kind.run_count == 0);
                let weight = match (chosen.is_empty(), kind.class) {
                    (false, _) if is_solitary || chosen.contains(&index) => 0.0,
                    (false, _) => 1.0 / f64::from(1 + kind.run_count),
                    // Slowdowns matter most beside other faults.
                    (true, FaultClass::Slowdown) if !is_solitary => {
                        kind.weight(is_replicated).min(1.0)
                    }
                    (true, _) => kind.weight(is_replicated),
                };
                (f64::from(is_allowed(kind)) * weight, is_solitary)
            };
            let (weights, solitary): (Vec<f64>, Vec<bool>) =
                kinds.iter().enumerate().map(weight).unzip();
            let Some(index) = self.sampler.pick_index(
                if chosen.is_empty() {
                    "first kind"
                } else {
                    "further kind"
                },
                &weights,
            ) else {
                break;
            };
            if chosen.is_empty() && !solitary[index] {
                count = if kinds[index].priority < FaultPriority::High || kinds[index].needs_turn()
                {
                    KINDS_MAX
                } else {
                    1 + usize::from(kinds[index].run_count > 0)
                };
            }
            kinds[index].run_count += 1;
            chosen.push(index);
        }
        chosen
    }

    /// Draws a time near a timeout for the delays or outages of the kind at this index, or else `None`.
    fn draw_exact_time(&mut self, index: usize) -> Option<Duration> {
        let kind = &self.space.kinds[index];
        matches!(kind.class, FaultClass::Slowdown | FaultClass::Outage).then_some(())?;
        // Without peers, the only links are those of clients.
        let is_of_clients = self.space.nodes.len() == 1 || kind.is_on_client_link();
        let range = ..duration(self.limit_time(f64::MAX) / 6.0).0;
        (self.space).draw_near_timeout(is_of_clients, range, &mut self.sampler)
    }

    /// Draws victims, parameters and pace. Also returns how many seconds a fault may last.
    pub(super) fn draw_random_faults(&mut self, indices: &[usize]) -> (NemesisPlan, f64) {
        let (horizon, mut nemesis) = (self.draw_horizon(), self.without_random_faults());
        let exact = indices
            .first()
            .and_then(|index| self.draw_exact_time(*index));
        let (space, sampler) = (&self.space, &mut self.sampler);
        let kinds = Vec::from_iter(indices.iter().map(|index| &space.kinds[*index]));
        let Some(first) = kinds.first() else {
            return (nemesis, 0.0);
        };
        // An outage matters when a timer expires. Other faults matter more the more often they strike.
        let is_outage = first.class == FaultClass::Outage && !first.is_aimed();
        let has_lease = space.original.takes_locks() && first.class != FaultClass::Crash;
        let is_long =
            first.run_count % if is_outage || has_lease { 2 } else { 4 } == u32::from(is_outage);
        let timeout = space.original.timeout.0.as_secs_f64().min(horizon);
        let longest = if space.is_pace_fixed(Setting::Hold) {
            nemesis.hold.to.0.as_secs_f64()
        } else if let Some(exact) = exact {
            // A delay must last for several round trips.
            exact.as_secs_f64() * if is_outage { 1.0 } else { 3.0 }
        } else if is_long {
            horizon
        } else {
            sampler.draw_seconds("hold", (timeout / 8.0, timeout / 2.0))
        };
        for choice in kinds.iter().flat_map(|kind| &kind.choices) {
            for victim in &draw_victims(choice, first, space, sampler) {
                nemesis.faults.push(choice.draw(
                    victim,
                    Direction::Random,
                    Intensity {
                        latency: longest / 4.0,
                        timeout: longest,
                        exact,
                    },
                    sampler,
                ));
            }
        }
        nemesis.faults.dedup();
        let mut hold = build_range(longest);
        if exact.is_some() {
            hold.from = hold.to;
        }
        let (quiet, hold) = if first.is_aimed() {
            (AIMED_QUIET, draw_aimed_hold(first, horizon, space, sampler))
        } else {
            (build_range(sampler.draw_seconds("quiet", QUIET)), hold)
        };
        if !space.is_pace_fixed(Setting::Quiet) {
            nemesis.quiet = quiet;
        }
        if !space.is_pace_fixed(Setting::Hold) {
            nemesis.hold = hold;
        }
        if space.may_combine_faults() {
            (nemesis.interval, nemesis.probability) = (None, 1.0);
        }
        (nemesis, longest)
    }
}

fn build_range(longest_seconds: f64) -> DurationRange {
    DurationRange {
        from: duration(longest_seconds / 3.0),
        to: duration(longest_seconds),
    }
}

fn draw_aimed_hold(
    kind: &FaultKind,
    horizon: f64,
    space: &ScenarioSpace<'_>,
    sampler: &mut Sampler,
) -> DurationRange {
    // Peers take over a node's unfinished work only if it stays away.
    let stays_down =
        kind.class == FaultClass::Crash && space.is_replicated() && sampler.one_in("failover", 3);
    if stays_down {
        build_range(horizon)
    } else {
        AIMED_HOLD
    }
}

/// The victims of the entries of one random fault, in a run whose main kind is `first`.
fn draw_victims(
    choice: &FaultChoice,
    first: &FaultKind,
    space: &ScenarioSpace<'_>,
    sampler: &mut Sampler,
) -> Vec<Victim> {
    let (mut victims, is_aimed) = (vec![Victim::Any], first.is_aimed());
    if is_aimed && space.is_slow() {
        // Each failover costs the time of many other points, so every other run spares the leader.
        let spares_leader = first.class == FaultClass::Crash
            && first.run_count % 2 == 1
            && space.has_leader
            && space.may_lose_majority();
        return if spares_leader {
            vec![Victim::Followers]
        } else {
            victims
        };
    }
    victims.extend(space.has_leader.then_some(Victim::Leader));
    let may_crash_many = choice.profile.class == FaultClass::Crash
        && choice.victims.len() > 1
        && space.may_lose_majority();
    if !may_crash_many || (is_aimed && !sampler.one_in("all nodes", 3)) {
        return victims;
    }
    if !choice.is_exclusive {
        victims.push(Victim::All);
    } else if let Some(node) = sampler.one_of("crashed group", &choice.victims) {
        // The nodes that a group needs in order to start stay up.
        victims.push(Victim::Nodes(
            [vec![node.clone()], space.peers_of(node)].concat(),
        ));
    }
    victims
}
