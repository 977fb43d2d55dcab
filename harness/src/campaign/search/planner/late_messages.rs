//! Runs in which a leader gets confirmations of its reign after it has been replaced.
//!
//! ```text
//! messages to n1   ├──── held or delayed ────┤
//! n1                   ├─ paused or muted ─┤
//! n2                               leads, and acknowledges a write
//! ```

use std::time::Duration;

use rand::RngExt as _;
use tribunal_nemesis::faults::network::Direction;
use tribunal_nemesis::schedule::{
    EventRole, EventSource, FaultPlan, FaultSetting, StepEvent, SystemState,
};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::FaultType::{self, Delay, Partition, Pause};
use tribunal_results::history::times::REACTION_MAX;

use super::generator::{ScenarioGenerator, TIME};
use super::space::CALM_TIME;
use crate::campaign::scenario::Scenario;
use crate::suite::reactions::{SERVICE_TIME, aim_at_event, aim_at_server, in_millis, step};

#[derive(Clone, Copy, PartialEq, Eq)]
enum LateRound {
    /// The delay builds up, so that a leader which checks its quorum stays. Then nobody hears it any more.
    GradualDelay,
    /// The messages arrive after a pause, once the leader has accepted new reads. They may seem to confirm those.
    Pause,
    /// The full delay begins at once, since even a short one may start an election.
    SuddenDelay,
}

const ROUNDS: [LateRound; 3] = [
    LateRound::GradualDelay,
    LateRound::Pause,
    LateRound::SuddenDelay,
];
/// The delay of the messages, relative to the time until the successor's first write. With a shorter one,
/// the leader hears of its successor in time; with a longer one, its connections may time out.
const DELAY: (f64, f64) = (0.75, 1.4);
/// When the second fault follows, relative to an election. A leader that has heard nothing for a whole
/// election may step down.
const LEAD: (f64, f64) = (0.35, 0.65);
/// How long a paused leader stays so after the successor's first write, while reads queue up there.
const QUEUE_TIME: Duration = Duration::from_millis(400);
/// How long it then has to accept those reads, before the held messages arrive.
const WAKE_TIME: Duration = Duration::from_millis(40);

/// The times from the loss of a leader until another one is elected, and until that acknowledges a write.
#[derive(Clone, Copy)]
struct Failover {
    election: Duration,
    first_write: Duration,
}

impl ScenarioGenerator<'_> {
    fn estimate_failover(&self) -> Option<Failover> {
        // Elections after other faults, such as restarts, may be much quicker.
        let after_silence = self.space.failovers.expect_reaction(Partition);
        let seen = after_silence.or(self.space.expect_failover())?;
        let first_write = self.space.failovers.write_outage().unwrap_or(seen);
        Some(Failover {
            // A new leader is seen only at the next poll.
            election: seen.min(first_write),
            first_write,
        })
    }

    pub(super) fn draw_late_messages(&mut self) -> Option<Scenario> {
        let replica = self.space.main_replicas().into_iter().next()?;
        let failover = self.estimate_failover()?;
        let (mut steps, mut at) = (Vec::new(), self.space.first_round_time());
        // The waits for failovers do not count towards the time of a run.
        let length =
            (3 * failover.election + failover.first_write + SERVICE_TIME / 2).as_secs_f64();
        let usual = (1.5 * TIME.1 / length).max(ROUNDS.len() as f64);
        let count = (self.time_left / length).min(usual) as usize;
        let first = self.sampler.rng.random_range(0..ROUNDS.len());
        let rounds = ROUNDS.repeat(count + 1).into_iter().skip(first);
        let rounds = rounds.filter_map(|it| self.draw_late_round(&replica, failover, it));
        for round in rounds.take(count) {
            let longest = round[0].1.max(round[1].1);
            steps.extend(round.map(|(fault, hold)| step(fault, at, hold)));
            // The deposed leader may need as long to rejoin.
            at += longest + failover.election + CALM_TIME;
        }
        self.complete_rounds(steps, at, self.light_rate())
    }

    /// The two faults of a round, each with its hold after the failover. `None` if the suite excludes one.
    fn draw_late_round(
        &mut self,
        replica: &str,
        failover: Failover,
        round: LateRound,
    ) -> Option<[(FaultPlan, Duration); 2]> {
        let Failover {
            election,
            first_write,
        } = failover;
        let mut lead = election.mul_f64(self.sampler.draw_seconds("lead of late messages", LEAD));
        let within = in_millis((4 * election + 2 * first_write + SERVICE_TIME).min(REACTION_MAX));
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
        let [(first, first_hold), (second, second_hold)] = match round {
            // A partition delivers the messages when it ends, which is more exact than any delay.
            LateRound::Pause => {
                let held = find(Partition, Some(Direction::In))?;
                let pause = first_write - election + QUEUE_TIME;
                [(held, pause + WAKE_TIME), (find(Pause, None)?, pause)]
            }
            LateRound::GradualDelay | LateRound::SuddenDelay => {
                let mut delayed = find(Delay, Some(Direction::In))?;
                let mute = find(Partition, Some(Direction::Out))?;
                let wide = first_write.mul_f64(self.sampler.draw_seconds("late messages", DELAY));
                let range = election / 2..3 * first_write;
                let exact = (self.space).draw_near_timeout(false, range, &mut self.sampler);
                let delay = exact.unwrap_or(wide);
                if round == LateRound::GradualDelay {
                    delayed.set_default(FaultSetting::Gradual(true));
                    lead = delay;
                }
                delayed.set_default(FaultSetting::By(in_millis(delay)));
                delayed.set_default(FaultSetting::Shared(true));
                [(delayed, delay), (mute, delay)]
            }
        };
        let mut struck = StepEvent::matching(EventSource::Struck, &first.fault);
        struck.after = Some(in_millis(lead));
        Some([
            (aim_at_server(&first, group_name(replica)), first_hold),
            (aim_at_event(&second, &struck), second_hold),
        ])
    }
}
