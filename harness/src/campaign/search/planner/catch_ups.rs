//! Runs in which a replica is struck while it catches up.
//!
//! In some of them, that replica must then carry the cluster with those that have missed its catch-up:
//!
//! ```text
//! n1  ├── down ──┤ catches up ✕ restarts
//! n2         ├──────── down ────────┤
//! n3                          ├─────── down ───────┤
//! ```

use std::num::NonZeroU64;
use std::time::Duration;

use rand::seq::SliceRandom as _;
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::schedule::{
    EventRole, EventSource, FaultPlan, ScheduleStep, StepEvent, Victims,
};
use tribunal_results::history::fault_type::FaultType::{Kill, LoseUnsynced};

use super::generator::ScenarioGenerator;
use super::rounds::Theme;
use super::space::duration;
use super::trigger::COMMON_COUNT_MAX;
use crate::campaign::scenario::Scenario;
use crate::suite::reactions::{BRIEF_HOLD, SERVICE_TIME, in_millis, step};

/// A catch-up replaces few files, such as those with the vote, the term and the state. Each of these renames gets
/// a round. Another round strikes at any call, since the bug may be that a file is not replaced.
const RENAMES: [Option<u64>; 4] = [Some(1), Some(2), Some(3), None];

fn aim_at(fault: &FaultPlan, nodes: &[String]) -> FaultPlan {
    fault.aimed_at(&Victims::Nodes(NodeSelector::Given(nodes.to_vec())))
}

impl ScenarioGenerator<'_> {
    /// A short search has only one of these runs, so the first has handovers. Then the two forms take turns.
    pub(super) fn draw_catch_ups(&mut self) -> Scenario {
        let has_handovers = self.space.catch_up_runs.is_multiple_of(2);
        let handovers = has_handovers.then(|| self.draw_handovers()).flatten();
        self.space.catch_up_runs += 1;
        handovers.unwrap_or_else(|| self.draw_rounds(Theme::CatchUps))
    }

    /// `None` unless there are three replicas with files, and time for a round.
    fn draw_handovers(&mut self) -> Option<Scenario> {
        let mut replicas = self.space.main_replicas();
        (replicas.len() > 2 && self.space.has_files()).then_some(())?;
        let failover = self.space.assume_failover();
        // A node that returns may first have to elect a leader.
        let wait = duration(self.space.startup).0 + 2 * failover;
        let length = 4 * wait + SERVICE_TIME / 2;
        let mut at = self.space.first_round_time();
        let end = duration(self.limit_time(f64::MAX).min(self.time_left.max(0.0))).0;
        let mut steps = Vec::new();
        for _ in RENAMES {
            if at + length <= end {
                replicas.shuffle(&mut self.sampler.rng);
                steps.extend(self.draw_handover(&replicas, at, wait)?);
                at += length;
            }
        }
        let time = self.limit_time(at.as_secs_f64().ceil());
        (!steps.is_empty()).then(|| self.with_suite_workload(steps, self.moderate_rate(), time))
    }

    /// One round. The first of the `replicas` catches up, and has a bare majority only with the last ones.
    fn draw_handover(
        &mut self,
        replicas: &[String],
        at: Duration,
        wait: Duration,
    ) -> Option<Vec<ScheduleStep>> {
        let (laggard, peers) = replicas.split_at(1);
        let (absent, helpers) = peers.split_at(peers.len() / 2);
        let kill = self.space.find_fault(Kill, &laggard[0])?.entry.clone();
        let power_failure = self.space.find_fault(LoseUnsynced, &laggard[0]);
        // A power failure may undo the rename, so the first run has plain kills.
        let is_varied = self.space.catch_up_runs > 0;
        let mut crash = match power_failure
            .filter(|_| is_varied && self.sampler.one_in("power in a catch-up", 3))
        {
            Some(choice) => choice.entry.aimed_at(&Victims::Any),
            None => kill.aimed_at(&Victims::Any),
        };
        let call = |pattern, count| {
            let mut event = StepEvent::matching(EventSource::FileCall, pattern);
            (event.count, event.within) = (NonZeroU64::new(count), Some(in_millis(wait)));
            event
        };
        let mut events = match *self.sampler.one_of("rename", &RENAMES)? {
            Some(rename) => vec![call("rename", rename), call("*", 1)],
            None => vec![call(
                "*",
                self.sampler.log_uniform("call", (1.0, COMMON_COUNT_MAX)) as u64,
            )],
        };
        events[0].node = Some(laggard[0].clone());
        crash.set_events(EventRole::Await, &events);
        let mut handover = aim_at(&kill, helpers);
        let mut crashed = StepEvent::matching(EventSource::Struck, &crash.fault);
        crashed.within = Some(in_millis(wait));
        handover.set_event(EventRole::Await, &crashed);
        let returns = at + wait;
        Some(vec![
            step(aim_at(&kill, laggard), at, wait),
            step(aim_at(&kill, absent), returns - wait / 8, wait + wait / 8),
            step(crash, returns, BRIEF_HOLD),
            step(handover, returns, 2 * wait),
        ])
    }
}
