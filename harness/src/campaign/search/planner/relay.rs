//! A cut that follows the leader. It moves to each new one within its first round trips, which frees
//! the previous victim, so that leaders build on each other's unfinished work.
//!
//! ```text
//! n1  leads ├─── cut ───┤ leads ├─── cut ───┤
//! n2              leads ├─ cut ─┤ leads
//! ```

use std::num::NonZeroU64;
use std::time::Duration;

use rand::RngExt as _;
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::faults::network::Direction;
use tribunal_nemesis::schedule::{
    EventRole, EventSource, FaultPlan, FaultSetting, ScheduleStep, StepEvent, Victims,
};
use tribunal_results::history::endpoint::{group_name, group_of};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::options::HumanDuration;

use super::generator::{ScenarioGenerator, TIME};
use super::sampler::Sampler;
use super::space::{ScenarioSpace, duration};
use crate::campaign::scenario::Scenario;
use crate::suite::reactions::{aim_at_server, in_millis, step, when_serving};

/// Steps that await the same event get it in the order of their starts.
const STEP_SPACING: Duration = Duration::from_millis(5);
/// Long enough for a leader to be cut off before its first message arrives, and short enough for any election.
pub(super) const LAG: (f64, f64) = (0.02, 0.25);

/// When the cut reaches a new leader.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Move {
    /// Before any peer has heard from it.
    AtOnce,
    /// Likewise, and its voters restart.
    WithRestart,
    /// It has acknowledged an operation, but its peers may not know of that commit.
    AfterCommit,
    AfterRoundTrips,
}

/// The moves of a round, after the first leader is cut off.
const ROUNDS: [&[Move]; 5] = [
    &[Move::AfterCommit, Move::AfterCommit],
    // Figure 8 of Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", 2014.
    &[Move::AtOnce, Move::AfterCommit],
    &[Move::WithRestart],
    &[Move::AtOnce, Move::AfterRoundTrips],
    &[Move::AfterRoundTrips, Move::AfterCommit, Move::AtOnce],
];

struct Relay {
    cut: FaultPlan,
    /// `None` if no further node may be down.
    kill: Option<FaultPlan>,
    replica: String,
    failover: Duration,
    /// The delay of each link.
    lag: Duration,
}

impl Relay {
    /// The steps of one round. The schedule is paused until the system serves.
    fn draw_round(&self, moves: &[Move], at: Duration, sampler: &mut Sampler) -> Vec<ScheduleStep> {
        let (group, hold) = (group_name(&self.replica), 3 * self.failover);
        let kill = self
            .kill
            .as_ref()
            .filter(|_| moves.contains(&Move::WithRestart));
        let mut steps = Vec::new();
        for (kind, number) in moves.iter().zip(1..) {
            let mut leads = StepEvent::matching(EventSource::Role, "leader");
            leads.node = group_of(&self.replica).map(str::to_owned);
            leads.within = Some(in_millis(self.failover * (2 + number)));
            leads.after = (*kind == Move::AfterRoundTrips)
                .then(|| in_millis(self.lag.mul_f64(sampler.rng.random_range(1.0..7.0))));
            let mut commits = StepEvent::matching(EventSource::Operation, "*");
            commits.count = NonZeroU64::new(sampler.log_uniform("commits", (1.0, 4.0)) as u64);
            let mut cut = self.cut.clone();
            cut.set_events(
                EventRole::Await,
                &[leads, commits][..1 + usize::from(*kind == Move::AfterCommit)],
            );
            // The last victim returns before a snapshot could replace its log.
            let hold = if number as usize == moves.len() {
                hold / 2
            } else {
                hold
            };
            steps.push(step(cut, at + STEP_SPACING * (4 + number), hold));
        }
        let Some(kill) = kill else {
            steps.insert(0, step(aim_at_server(&self.cut, group), at, hold));
            return steps;
        };
        // A leader that is down sees no new term, and may stand for the same one as its successor.
        let mut restart = kill.aimed_at(&Victims::Nodes(NodeSelector::Of(
            NodeSelector::Followers.into(),
            group.to_owned(),
        )));
        if group.is_empty() {
            restart = kill.aimed_at(&Victims::Nodes(NodeSelector::Followers));
        }
        let mut moved = StepEvent::matching(EventSource::Struck, &self.cut.fault);
        restart.set_event(EventRole::Await, &moved);
        let mut crash = aim_at_server(kill, group);
        moved.within = Some(in_millis(hold));
        crash.set_event(EventRole::Until, &moved);
        // The crash pauses the schedule, so the steps that it waits for must have begun.
        steps.push(step(restart, at + 6 * STEP_SPACING, Duration::ZERO));
        steps.push(step(crash, at + 7 * STEP_SPACING, self.lag));
        steps
    }
}

/// A delay of links that keeps work in flight. A round trip must stay well within the timeouts of the nodes.
pub(super) fn draw_lag(
    failover: Duration,
    space: &ScenarioSpace<'_>,
    sampler: &mut Sampler,
) -> HumanDuration {
    let seconds = failover.as_secs_f64();
    let lag = sampler.draw_seconds("lag of links", (seconds / 12.0, seconds / 7.0));
    let timeout = space.timeouts.shortest_of_nodes().unwrap_or(Duration::MAX);
    duration(lag.clamp(LAG.0, LAG.1).min(timeout.as_secs_f64() / 4.0))
}

impl ScenarioGenerator<'_> {
    pub(super) fn draw_relay(&mut self) -> Option<Scenario> {
        let (space, replicas) = (&self.space, self.space.main_replicas());
        let replica = replicas.first().filter(|_| replicas.len() > 2)?.clone();
        let failover = space
            .expect_failover()
            .filter(|it| 3.0 * it.as_secs_f64() < self.time_left)?;
        let mut cut = space
            .find_fault(FaultType::Partition, &replica)?
            .entry
            .clone();
        cut.set_default(FaultSetting::Connections("reset"));
        let kill = space
            .find_fault(FaultType::Kill, &replica)
            .filter(|_| space.may_strike_anywhere());
        let lag = draw_lag(failover, space, &mut self.sampler);
        let delay = space.find_fault(FaultType::Delay, &replica).map(|it| {
            let mut delay = it
                .entry
                .aimed_at(&Victims::Nodes(NodeSelector::Given(replicas.clone())));
            for setting in [
                FaultSetting::By(lag),
                FaultSetting::Shared(true),
                FaultSetting::Direction(Direction::Both),
            ] {
                delay.set_default(setting);
            }
            delay
        });
        // The delay slows the round trips of each election.
        let failover = failover + 4 * lag.0;
        let relay = Relay {
            cut,
            kill: kill.map(|it| it.entry.clone()),
            replica,
            failover,
            lag: lag.0,
        };

        let time = duration(self.limit_time((14.0 * failover.as_secs_f64()).max(TIME.1))).0;
        let (mut steps, mut at) = (Vec::new(), Duration::from_secs(1));
        let has_room = |at: Duration| at + 3 * failover < time;
        if !has_room(at) {
            return None;
        }
        while has_room(at) {
            let moves = self.sampler.one_of("moves", &ROUNDS)?;
            let length = failover * (2 + moves.len() as u32);
            // Each round renews the delay. If the system gets stuck, it soon ends, and the deadline begins.
            let delay = delay.clone().map(when_serving);
            steps.extend(delay.map(|delay| step(delay, at - STEP_SPACING, 2 * length)));
            steps.extend(relay.draw_round(moves, at, &mut self.sampler));
            at += length;
        }
        // Each waiting client leaves an entry at a leader that is cut off, and hears if that is committed later.
        let mut scenario = self.with_suite_workload(steps, self.light_rate(), time.as_secs_f64());
        let load = scenario.load.as_mut()?;
        load.clients = self.sampler.log_uniform(
            "relay clients",
            (2.0 * load.clients as f64, 6.0 * load.clients as f64),
        ) as usize;
        load.timeout.0 += in_millis(4 * failover).0;
        Some(scenario)
    }
}
