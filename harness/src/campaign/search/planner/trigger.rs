//! When the precise fault of a round strikes.

use std::num::NonZeroU64;
use std::time::Duration;

use tribunal_nemesis::profile::FaultClass::{self, Crash, Outage};
use tribunal_nemesis::schedule::EventSource::{self, FileCall, Operation, Receives};
use tribunal_nemesis::schedule::{EventRole, FaultPlan, RARE, StepEvent, Victims};
use tribunal_targets::custom::command::groups::group_of;

use super::aim::Victim;
use super::kinds::FaultChoice;
use super::sampler::Sampler;
use super::space::ScenarioSpace;
use crate::suite::reactions::{aim_at_event, aim_at_server};

/// A step that precedes another by this much strikes first, even on a busy machine.
const LEAD: Duration = Duration::from_millis(80);
/// The last occurrence of an event that is awaited, if it is rare, and if it is not.
const RARE_COUNT_MAX: f64 = 5.0;
pub(super) const COMMON_COUNT_MAX: f64 = 24.0;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    /// No event: just before the coarse fault. A node that crashes then has unsent work, and comes back
    /// to other peers.
    Clock,
    /// The leader has just been cut off. If it is paused, it wakes up unaware of its successor.
    CutOff,
    /// Early in the round, a node has acknowledged an operation, or is about to change a file.
    Work(EventSource),
    /// The victim of the coarse fault starts again.
    Restart,
    /// It is back, and receives a message or changes a file.
    CatchUp(EventSource),
    /// No event: it has had time to catch up. A restart shows whether it has stored what it received.
    CaughtUp,
    /// A node sends or receives a rare message.
    RareMessage(EventSource),
    /// It writes files after a rare message.
    RareUpdate,
    /// It begins to lead, or then acknowledges an operation.
    NewLeader(bool),
    /// The successor of the leader serves.
    Replaced,
    /// The former leader is back, and has not learned of its successor.
    Returned,
}

impl Trigger {
    pub(super) fn is_possible(self, space: &ScenarioSpace<'_>) -> bool {
        match self {
            Self::Clock => true,
            // An event may select any node, also while others are down.
            _ if !space.may_strike_anywhere() => false,
            Self::Work(FileCall) | Self::CatchUp(FileCall) | Self::RareUpdate => space.has_files(),
            Self::Restart | Self::CaughtUp => space.has_crashes(),
            _ => true,
        }
    }

    /// The classes of the coarse fault and of the precise one.
    pub(super) fn draw_classes(self, sampler: &mut Sampler) -> (FaultClass, FaultClass) {
        match self {
            Self::Restart => (Crash, Outage),
            Self::CutOff => (Outage, Outage),
            Self::Work(_) | Self::CaughtUp => (Outage, Crash),
            _ => (
                sampler.pick("coarse", [(Outage, 4.0), (Crash, 1.0)]),
                sampler.pick("precise", [(Crash, 2.0), (Outage, 1.0)]),
            ),
        }
    }

    /// When the precise step begins. The schedule is paused between `start` and the `hold` of the coarse one.
    pub(super) fn start_time(self, start: Duration, hold: Duration) -> Duration {
        match self {
            Self::Clock | Self::Work(_) | Self::Restart => start.saturating_sub(LEAD),
            Self::Replaced => start + hold / 4,
            Self::CatchUp(_) => start + hold,
            // A longer absence takes longer to make up for.
            Self::CaughtUp => start + hold + hold / 8,
            _ => start,
        }
    }

    /// Whether the precise fault strikes by the clock, at a victim that the schedule names.
    pub(super) const fn is_timed(self) -> bool {
        matches!(self, Self::Clock | Self::CaughtUp)
    }

    /// Makes `fault` wait for the events, and strike their node. `None` if it must not strike that node.
    pub(super) fn attach_to(
        self,
        fault: &FaultPlan,
        choice: &FaultChoice,
        coarse: Option<&FaultPlan>,
        victim: &Victim,
        sampler: &mut Sampler,
    ) -> Option<FaultPlan> {
        let group = choice.victims.first().and_then(|it| group_of(it));
        let named = match victim {
            Victim::Nodes(nodes) => nodes.iter().find(|it| choice.victims.contains(it)),
            _ => None,
        };
        let mut events = match self {
            Self::Replaced => {
                return Some(aim_at_server(fault, group_of(named?).unwrap_or_default()));
            }
            // The leader may belong to a group that this entry must spare.
            Self::CutOff if group.is_some() => return None,
            Self::CutOff => vec![StepEvent::matching(EventSource::Struck, &coarse?.fault)],
            Self::Returned => {
                let heal = StepEvent::matching(EventSource::Healed, &named.and(coarse)?.fault);
                return Some(aim_at_event(fault, &heal));
            }
            _ => self.draw_events(sampler),
        };
        let mut fault = fault.clone();
        // Otherwise the suite has chosen its victims.
        if !choice.victims.is_empty() {
            fault = fault.aimed_at(&Victims::Any);
            events.first_mut()?.node = match self {
                Self::CatchUp(_) => Some(named?.clone()),
                _ => group.map(str::to_owned),
            };
        }
        fault.set_events(EventRole::Await, &events);
        Some(fault)
    }

    fn draw_events(self, sampler: &mut Sampler) -> Vec<StepEvent> {
        let mut nth = |source: EventSource, pattern: &str| {
            let max = match pattern {
                RARE => RARE_COUNT_MAX,
                _ => COMMON_COUNT_MAX,
            };
            let mut event = StepEvent::matching(source, pattern);
            event.count = NonZeroU64::new(sampler.log_uniform(pattern, (1.0, max)) as u64);
            event
        };
        let leads = StepEvent::matching(EventSource::Role, "leader");
        match self {
            Self::Clock | Self::CutOff | Self::CaughtUp | Self::Replaced | Self::Returned => {
                Vec::new()
            }
            Self::Work(source) | Self::CatchUp(source) => vec![nth(source, "*")],
            Self::Restart => vec![StepEvent::matching(EventSource::Restart, "*")],
            Self::RareMessage(source) => vec![nth(source, RARE)],
            Self::RareUpdate => vec![nth(Receives, RARE), nth(FileCall, "*")],
            Self::NewLeader(false) => vec![leads],
            Self::NewLeader(true) => vec![leads, StepEvent::matching(Operation, "*")],
        }
    }
}
