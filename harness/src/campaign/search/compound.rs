//! Draws schedules in which faults meet before the system has recovered, which random faults never do.
//!
//! ```text
//! reordering  ├─────────────────────────────────────────────┤
//! delay       ├─────────────┤                ├──────────────┤
//! slow-fsync                ├────────────────┤
//! partition      ├─┤ ├──┤                             ├─────┤
//! kill                           ├─────┤          ├───┤
//! transfer     ├┤ ├┤  ├┤ ├┤├┤  ├┤ ├┤   ├┤ ├┤ ├┤  ├┤├┤  ├┤ ├┤
//! load     ─────────────────────────────────────────────────┤
//! ```
//!
//! In each *episode*, a fault that widens the windows of races begins, and others strike inside it.
//! It lasts while the system recovers from them. A milder one may slow all nodes throughout.
//! A run has only a few kinds of faults, but each episode draws its own victims, intensities and times.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_pcg::Pcg64Mcg;
use serde_json::json;
use tribunal_nemesis::schedule::{FaultPlan, STEPS_MAX, ScheduleStep, StepAction, StepStart};
use tribunal_results::options::HumanDuration;

use super::faults::{describe_fault, draw_victims, has_leader, is_degrading, log_uniform};
use crate::campaign::selectors::{aimed_at_leader, with_node_selector};
use crate::campaign::shrink::start_time;
use crate::suite::plan::Plan;

/// The length of an episode, in seconds. The range covers the usual election timeouts.
const EPISODE: (f64, f64) = (0.3, 3.0);
/// The mean time between two occurrences of an action, in seconds. Several must fit into one term.
const ACTION_PERIOD: (f64, f64) = (0.1, 0.5);
/// The longest delay of a message or sync, in seconds.
const LATENCY: (f64, f64) = (0.02, 0.6);
/// The same for a fault that lasts throughout, and must therefore let elections succeed.
const BACKGROUND_LATENCY: (f64, f64) = (0.01, 0.1);
/// In kilobytes per second.
const BANDWIDTH: (f64, f64) = (2.0, 50.0);
/// The load runs for this many seconds first, so that the checkers learn what works without faults.
const WARM_UP: f64 = 0.5;
/// The share of the load's time after which the episodes end, unless they end with the load. Actions
/// can then bring out the damage, such as that of a node which fails only when it leads.
const EARLY_END: f64 = 0.8;

/// How often all faults of an episode meet at the leader. Otherwise, each draws its own victims.
const LEADER_PROBABILITY: f64 = 0.6;

/// Which side of the exchange between a leader and its followers is slow.
struct SlowSide {
    nodes: &'static str,
    /// The direction of the leader's links that is slow, and the one that a partition cuts. Cutting
    /// the slow direction would hide its late messages.
    direction: &'static str,
    cut: &'static str,
}

const SLOW_SIDES: [SlowSide; 2] = [
    SlowSide {
        nodes: "followers",
        direction: "in",
        cut: "out",
    },
    SlowSide {
        nodes: "leader",
        direction: "out",
        cut: "in",
    },
];

impl SlowSide {
    /// `None` if the fault cannot be aimed, or the suite has chosen its options.
    fn aim(&self, fault: &FaultPlan) -> Option<FaultPlan> {
        let at_leader =
            |direction| aimed_at_leader(&with_node_selector(fault, ("direction", direction))?);
        if !fault.is_from_auto() {
            None
        } else if is_degrading(&fault.fault) {
            at_leader(self.direction).or_else(|| with_node_selector(fault, ("nodes", self.nodes)))
        } else {
            at_leader(self.cut).or_else(|| aimed_at_leader(fault))
        }
    }
}

/// The faults of one run.
pub(super) struct CompoundFaults {
    /// Faults under which nodes keep working.
    pub(super) degrading: Vec<FaultPlan>,
    /// Another such fault, which lasts throughout.
    pub(super) background: Option<FaultPlan>,
    pub(super) disruptive: Vec<FaultPlan>,
    pub(super) actions: Vec<FaultPlan>,
}

impl CompoundFaults {
    pub(super) fn describe(&self) -> String {
        let list = |faults: &Vec<FaultPlan>| {
            let mut names = Vec::from_iter(faults.iter().map(describe_fault));
            names.sort();
            names.dedup();
            (!names.is_empty()).then(|| names.join(", "))
        };
        let inner = [&self.disruptive[..], &self.actions].concat();
        let outer = [&self.degrading, self.background.as_slice()].concat();
        Vec::from_iter([&inner, &outer].into_iter().filter_map(list)).join(" during ")
    }

    /// Draws as many steps as the plan has room for.
    pub(super) fn draw_steps(&self, plan: &Plan, rng: &mut Pcg64Mcg) -> Vec<ScheduleStep> {
        let (time, mut steps) = (plan.time.0.as_secs_f64(), Vec::new());
        let ends_early = !self.actions.is_empty() && rng.random();
        let mut end = if ends_early { EARLY_END * time } else { time };
        if let Some(fault) = &self.background {
            let at_all = with_node_selector(fault, ("nodes", "all"));
            let fault = draw_intensity(at_all.as_ref().unwrap_or(fault), BACKGROUND_LATENCY, rng);
            steps.push(step(fault, (WARM_UP, end)));
        }
        // Episodes are drawn backwards. The last one has no time for recovery.
        let mut recovery_share = 0.0;
        while end > WARM_UP + EPISODE.0 {
            let length = log_uniform(EPISODE, rng).min(end - WARM_UP);
            let times = [end - length, end - recovery_share * length, end];
            steps.extend(self.draw_episode(plan, times, rng));
            (end, recovery_share) = (end - length, rng.random_range(0.0..0.4));
        }
        for action in &self.actions {
            let (mut start, period) = (WARM_UP, log_uniform(ACTION_PERIOD, rng));
            while start < time {
                steps.push(step(action.clone(), (start, start)));
                start += period * rng.random_range(0.5..1.5);
            }
        }
        steps.sort_by_key(start_time);
        steps.truncate(STEPS_MAX.saturating_sub(plan.nemesis.schedule.len()));
        steps
    }

    fn draw_episode(
        &self,
        plan: &Plan,
        [start, last_heal, end]: [f64; 3],
        rng: &mut Pcg64Mcg,
    ) -> Vec<ScheduleStep> {
        let is_at_leader = has_leader(plan) && rng.random_bool(LEADER_PROBABILITY);
        let side = SLOW_SIDES.choose(rng).filter(|_| is_at_leader);
        let draw_step = |fault: &FaultPlan, span, rng: &mut Pcg64Mcg| {
            let aimed = side.and_then(|side| side.aim(fault));
            let aimed = aimed.unwrap_or_else(|| draw_victims(fault, plan, rng));
            step(draw_intensity(&aimed, LATENCY, rng), span)
        };
        let count = rng.random_range(1..=2);
        let outer = Vec::from_iter(self.degrading.sample(rng, count));
        let mut steps = Vec::from_iter(
            outer
                .iter()
                .map(|fault| draw_step(fault, (start, end), rng)),
        );
        // The first part of the episode is left for queues to build up. Strikes may overlap.
        let count = rng.random_range(1..=3);
        let slot = (last_heal - start) * rng.random_range(0.4..0.8) / f64::from(count);
        for number in 0..count {
            let until = last_heal - slot * f64::from(number);
            let span = (until - slot * rng.random_range(0.4..1.25), until);
            steps.extend(
                self.disruptive
                    .choose(rng)
                    .map(|fault| draw_step(fault, span, rng)),
            );
        }
        steps
    }
}

fn step(fault: FaultPlan, (start, end): (f64, f64)) -> ScheduleStep {
    ScheduleStep {
        start: StepStart::At(duration(start)),
        hold: duration(end - start),
        act: StepAction::Drawn(fault),
    }
}

/// Draws the options of a fault that `auto` chose. Which delays matter depends on the system's timeouts.
fn draw_intensity(fault: &FaultPlan, latency: (f64, f64), rng: &mut Pcg64Mcg) -> FaultPlan {
    let latency = log_uniform(latency, rng);
    let range = |share: f64| {
        json!(format!(
            "{}..{}",
            duration(share * latency),
            duration(latency)
        ))
    };
    let probability = (
        "probability",
        json!(f64::from(rng.random_range(1..=5)) / 10.0),
    );
    let shared = ("shared", json!(true));
    let options = match fault.fault.as_str() {
        _ if !fault.is_from_auto() => Vec::new(),
        "delay" => vec![shared, ("by", range(0.0))],
        "slow-fsync" => vec![("by", range(0.5))],
        "stall" => vec![shared, probability, ("time", json!(duration(latency)))],
        "reordering" | "duplication" => vec![shared, probability, ("by", json!(duration(latency)))],
        "omission" => vec![shared, probability],
        "throttle" => {
            let rate = format!("{:.0}kB/s", log_uniform(BANDWIDTH, rng));
            vec![shared, ("rate", json!(rate))]
        }
        "partition" if rng.random() => vec![("connections", json!("reset"))],
        _ => Vec::new(),
    };
    let mut fault = fault.clone();
    for (name, value) in options {
        fault.options[name] = value;
    }
    fault
}

fn duration(seconds: f64) -> HumanDuration {
    HumanDuration::millis(((1000.0 * seconds) as u64).max(1))
}
