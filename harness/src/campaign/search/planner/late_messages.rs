//! Runs in which a leader gets confirmations of its reign after it has been replaced.
//!
//! ```text
//! messages to n1   ├──── held or delayed ────┤
//! n1                   ├─ paused or muted ─┤
//! n2                               leads, and acknowledges a write
//! ```

use std::time::Duration;

use tribunal_nemesis::faults::network::Direction;
use tribunal_nemesis::schedule::{
    EventRole, EventSource, FaultPlan, FaultSetting, StepEvent, SystemState,
};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::FaultType::{self, Delay, Partition, Pause};
use tribunal_results::history::times::REACTION_MAX;

use super::generator::{ScenarioGenerator, TIME};
use super::space::duration;
use crate::campaign::scenario::Scenario;
use crate::suite::reactions::{SERVICE, aim_at_event, aim_at_server, in_millis, step};

/// In failovers: the delay of the messages, and when the second fault follows. A leader that has heard
/// nothing for a whole failover may step down.
const DELAY: (f64, f64) = (0.5, 2.0);
const LEAD: (f64, f64) = (0.25, 0.7);
/// How long a paused leader stays so after the failover, while reads queue up there.
const QUEUE_TIME: Duration = Duration::from_millis(400);
/// How long it then has to accept those reads, before the held messages arrive.
const WAKE_TIME: Duration = Duration::from_millis(40);
/// Events must be prompt, so the load stays light. In operations per second.
const RATE_MAX: f64 = 200.0;

impl ScenarioGenerator<'_> {
    pub(super) fn draw_late_messages(&mut self) -> Option<Scenario> {
        let replica = self.space.main_replicas().into_iter().next()?;
        let failover = self.space.expect_failover()?;
        let (mut steps, mut at) = (Vec::new(), duration(self.space.warm_up).0 + SERVICE / 4);
        // The waits for failovers do not count towards the time of a run.
        let length = 3.0 * failover.as_secs_f64() + SERVICE.as_secs_f64();
        let count = (self.time_left / length).min((1.5 * TIME.1 / length).max(2.0)) as usize;
        for _ in 0..count {
            let is_paused = self.sampler.one_in("paused leader", 2);
            let round = self.draw_late_round(&replica, failover, is_paused);
            let Some(round) =
                round.or_else(|| self.draw_late_round(&replica, failover, !is_paused))
            else {
                break;
            };
            let longest = round[0].1.max(round[1].1);
            steps.extend(round.map(|(fault, hold)| step(fault, at, hold)));
            at += longest + SERVICE / 4;
        }
        steps.first()?;
        let time = self.limit_time((at + SERVICE / 2).as_secs_f64());
        Some(self.with_suite_workload(steps, self.moderate_rate().min(RATE_MAX), time))
    }

    /// The two faults of a round, each with its hold after the failover.
    fn draw_late_round(
        &mut self,
        replica: &str,
        failover: Duration,
        is_paused: bool,
    ) -> Option<[(FaultPlan, Duration); 2]> {
        let mut draw = |topic, range| failover.mul_f64(self.sampler.log_uniform(topic, range));
        let (lead, delay) = (
            draw("lead of late messages", LEAD),
            draw("late messages", DELAY),
        );
        let within = in_millis((4 * failover + SERVICE).min(REACTION_MAX));
        let find = |fault: FaultType, direction: Option<Direction>| {
            let mut fault = self.space.find_fault(fault, replica)?.entry.clone();
            direction
                .into_iter()
                .for_each(|it| fault.set_default(FaultSetting::Direction(it)));
            fault.set_event(
                EventRole::Until,
                &StepEvent::reaching(SystemState::FailsOver, Some(within)),
            );
            Some(fault)
        };
        // A partition delivers the messages when it ends, which is more exact than any delay.
        let [(first, first_hold), (second, second_hold)] = if is_paused {
            let held = find(Partition, Some(Direction::In))?;
            [
                (held, QUEUE_TIME + WAKE_TIME),
                (find(Pause, None)?, QUEUE_TIME),
            ]
        } else {
            let mut delayed = find(Delay, Some(Direction::In))?;
            delayed.set_default(FaultSetting::By(in_millis(delay)));
            delayed.set_default(FaultSetting::Shared(true));
            [
                (delayed, delay),
                (find(Partition, Some(Direction::Out))?, delay),
            ]
        };
        let mut struck = StepEvent::matching(EventSource::Struck, &first.fault);
        struck.after = Some(in_millis(lead));
        Some([
            (aim_at_server(&first, group_name(replica)), first_hold),
            (aim_at_event(&second, &struck), second_hold),
        ])
    }
}
