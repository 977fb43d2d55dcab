//! The periods in which the controller did not run, as after Ctrl-Z or while the machine slept.
//!
//! The links and disks of the nodes stop with it, but their timers do not. So a correct node may give up, and
//! what it does then is undecided. A wrong answer stays a violation.

use std::ops::RangeInclusive;

use super::times::{SESSION_MIN, STALL_EXIT_DELAY};
use crate::{Call, History, MachineStall, Nanos, NodeState};

/// The reason code of a verdict that a stall has left undecided.
pub const MACHINE_STALLED: &str = "machine-stood-still";

#[derive(Clone, Debug, Default)]
pub struct Suspensions {
    periods: Vec<(Nanos, Nanos)>,
    /// When a node first exited in reaction to one. Any later crash may follow from the loss of that node.
    first_exit: Option<Nanos>,
}

impl Suspensions {
    pub fn of(history: &History) -> Self {
        let stalls = history.standstills().iter();
        let long =
            stalls.filter(|(_, it)| it.what == MachineStall::PROCESSOR && it.lasted >= SESSION_MIN);
        let periods = long
            .map(|(end, it)| (end.saturating_sub(it.lasted), *end))
            .collect();
        let mut suspensions = Self {
            periods,
            first_exit: None,
        };
        let exits = history
            .node_events()
            .iter()
            .filter(|(_, it)| it.state == NodeState::Died);
        suspensions.first_exit = exits
            .map(|(time, _)| *time)
            .find(|time| suspensions.may_explain(*time));
        suspensions
    }

    /// Whether a time is in one of the [reaction periods](Self::reaction_periods).
    pub fn may_explain(&self, time: Nanos) -> bool {
        self.reaction_periods().any(|it| it.contains(&time))
    }

    /// Whether a call was pending during a suspension, or within `grace` after one.
    pub fn overlaps(&self, call: &Call, grace: Nanos) -> bool {
        let completed = call.completed.map_or(Nanos::MAX, |it| it.time);
        self.intersects(call.invoked.time.saturating_sub(grace), completed)
    }

    /// Whether a part of a suspension lies between two times.
    pub fn intersects(&self, start: Nanos, end: Nanos) -> bool {
        (self.periods.iter()).any(|(from, to)| *from <= end && start <= *to)
    }

    /// The times at which an exit or a fatal message may be a reaction to a suspension.
    pub fn reaction_periods(&self) -> impl Iterator<Item = RangeInclusive<Nanos>> {
        let delay_max = STALL_EXIT_DELAY.as_nanos() as Nanos;
        self.periods
            .iter()
            .map(move |(from, to)| *from..=to.saturating_add(delay_max.min(to - from)))
            .chain(self.first_exit.map(|time| time..=Nanos::MAX))
    }

    /// Says why a symptom is undecided.
    pub fn explain(symptom: &str) -> String {
        format!(
            "Tribunal was suspended, or this machine stalled or was busy, which also stops the nodes' links and \
             disks; repeat the run. Symptom: {symptom}"
        )
    }
}
