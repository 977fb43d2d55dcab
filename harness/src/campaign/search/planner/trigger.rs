//! When the precise fault of a round strikes, and which coarse fault provokes that event.

use serde_json::{Value as Json, json};
use tribunal_nemesis::profile::FaultClass::{self, Crash, Outage};
use tribunal_nemesis::schedule::{AWAIT, FaultPlan};
use tribunal_targets::custom::command::groups::group_of;

use super::aim::Victim;
use super::kinds::FaultChoice;
use super::sampler::Sampler;
use super::space::ScenarioSpace;

/// A step that precedes another by this many seconds strikes first, even on a busy machine.
const LEAD: f64 = 0.08;
/// The last occurrence of an event that is awaited, if it is rare, and if it is not.
const RARE_COUNT_MAX: f64 = 5.0;
const COMMON_COUNT_MAX: f64 = 24.0;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    /// No event: just before the coarse fault. A node that crashes then has unsent work, and comes back
    /// to other peers.
    Clock,
    /// No event: the leader has just been cut off. If it is paused, it wakes up unaware of its successor.
    CutOff,
    /// Early in the round, a node has acknowledged an operation, or is about to change a file.
    Work(&'static str),
    /// The victim of the coarse fault starts again.
    Restart,
    /// It is back, and receives a message or changes a file.
    CatchUp(&'static str),
    /// No event: it has had time to catch up. A restart shows whether it has stored what it received.
    CaughtUp,
    /// A node sends or receives a rare message.
    RareMessage(&'static str),
    /// It writes files after a rare message.
    RareUpdate,
    /// It begins to lead, or then acknowledges an operation.
    NewLeader(bool),
}

/// The victim of a coarse fault.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Aim {
    #[default]
    Anywhere,
    /// For long enough that it is replaced.
    Leader,
    /// For long enough that it falls behind.
    OneNode,
}

impl Trigger {
    pub(super) fn draw(space: &ScenarioSpace<'_>, sampler: &mut Sampler) -> Self {
        // An event may select any node, also while others are down.
        if !space.may_strike_anywhere() {
            return Self::Clock;
        }
        let [files, crashes, leader] =
            [space.has_files(), space.has_crashes(), space.has_leader].map(f64::from);
        sampler.pick(
            "trigger",
            [
                (Self::Clock, 3.0),
                (Self::CutOff, leader),
                (Self::Work("operation"), 1.0),
                (Self::Work("file_call"), files),
                (Self::Restart, crashes),
                (Self::CatchUp("receives"), 1.0 + leader),
                (Self::CatchUp("file_call"), (1.0 + leader) * files),
                (Self::RareMessage("sends"), leader),
                (Self::RareMessage("receives"), leader),
                (Self::RareUpdate, leader * files),
                (Self::NewLeader(false), leader),
                (Self::NewLeader(true), leader),
            ],
        )
    }

    pub(super) fn draw_catch_up(space: &ScenarioSpace<'_>, sampler: &mut Sampler) -> Self {
        let [files, crashes] = [space.has_files(), space.has_crashes()].map(f64::from);
        sampler.pick(
            "catch-up",
            [
                (Self::CatchUp("receives"), 1.0),
                (Self::CatchUp("file_call"), files),
                (Self::CaughtUp, 2.0 * crashes),
            ],
        )
    }

    pub(super) const fn aim(self) -> Aim {
        match self {
            Self::Clock | Self::Work(_) | Self::Restart => Aim::Anywhere,
            Self::CatchUp(_) | Self::CaughtUp => Aim::OneNode,
            Self::CutOff | Self::RareMessage(_) | Self::RareUpdate | Self::NewLeader(_) => {
                Aim::Leader
            }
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

    /// When the precise step begins, if the coarse one lasts from `start` to `end`.
    pub(super) fn start_time(self, (start, end): (f64, f64)) -> f64 {
        match self {
            Self::Clock | Self::Work(_) | Self::Restart => start - LEAD,
            // A whole lead would give a quick leader the time to step down.
            Self::CutOff => start + LEAD / 8.0,
            Self::CatchUp(_) => end,
            // A longer absence takes longer to make up for.
            Self::CaughtUp => end + (end - start) / 8.0,
            Self::RareMessage(_) | Self::RareUpdate | Self::NewLeader(_) => start,
        }
    }

    /// Whether the precise fault strikes by the clock, at a victim that the schedule names.
    pub(super) const fn is_timed(self) -> bool {
        matches!(self, Self::Clock | Self::CutOff | Self::CaughtUp)
    }

    /// Makes `fault` wait for the events, and strike their node. `coarse` is the victim of the coarse fault.
    /// `None` if the fault must not strike that node.
    pub(super) fn attach_to(
        self,
        mut fault: FaultPlan,
        (choice, coarse): (&FaultChoice, &Victim),
        sampler: &mut Sampler,
    ) -> Option<FaultPlan> {
        let mut events = self.draw_events(sampler);
        if let Some(victim) = choice.victims.first() {
            let watched = match coarse {
                Victim::Nodes(nodes) if self.aim() == Aim::OneNode => Some(
                    nodes
                        .iter()
                        .find(|it| choice.victims.contains(it))?
                        .as_str(),
                ),
                _ => group_of(victim),
            };
            if let Some(name) = watched {
                events.first_mut()?["node"] = name.into();
            }
            let options = fault.options.as_object_mut()?;
            options.retain(|name, _| name != "nodes");
        }
        fault.options[AWAIT] = events.into();
        Some(fault)
    }

    fn draw_events(self, sampler: &mut Sampler) -> Vec<Json> {
        let mut nth = |source: &str, pattern: &str| {
            let max = match pattern {
                "rare" => RARE_COUNT_MAX,
                _ => COMMON_COUNT_MAX,
            };
            json!({ source: pattern, "count": sampler.log_uniform(pattern, (1.0, max)) as u32 })
        };
        let leads = json!({ "role": "leader" });
        match self {
            Self::Clock | Self::CutOff | Self::CaughtUp => Vec::new(),
            Self::Work(source) | Self::CatchUp(source) => vec![nth(source, "*")],
            Self::Restart => vec![json!({ "restart": "*" })],
            Self::RareMessage(source) => vec![nth(source, "rare")],
            Self::RareUpdate => vec![nth("receives", "rare"), nth("file_call", "*")],
            Self::NewLeader(false) => vec![leads],
            Self::NewLeader(true) => vec![leads, json!({ "operation": "*" })],
        }
    }
}
