//! The periods in which the controller did not run, as after Ctrl-Z.
//!
//! The links and disks of the nodes stop with it, but their timers do not. So a correct node may give up, and
//! what it does then is undecided. A wrong answer stays a violation.

use std::ops::RangeInclusive;

use super::times::{SESSION_MIN, STALL_EXIT_DELAY};
use crate::{Call, History, MachineStall, Nanos};

/// The reason code of a verdict that a stall has left undecided.
pub const MACHINE_STALLED: &str = "machine-stood-still";

#[derive(Clone, Debug, Default)]
pub struct Suspensions(Vec<(Nanos, Nanos)>);

impl Suspensions {
    pub fn of(history: &History) -> Self {
        let stalls = history.standstills().iter();
        let long =
            stalls.filter(|(_, it)| it.what == MachineStall::PROCESSOR && it.lasted >= SESSION_MIN);
        Self(
            long.map(|(end, it)| (end.saturating_sub(it.lasted), *end))
                .collect(),
        )
    }

    /// Whether a call was pending during a suspension, or within `grace` after one.
    pub fn overlaps(&self, call: &Call, grace: Nanos) -> bool {
        let completed = call.completed.map_or(Nanos::MAX, |it| it.time);
        self.0
            .iter()
            .any(|(from, to)| *from <= completed && call.invoked.time <= to.saturating_add(grace))
    }

    /// The times at which an exit or a fatal message may be a reaction to a suspension.
    pub fn reaction_periods(&self) -> impl Iterator<Item = RangeInclusive<Nanos>> {
        let delay_max = STALL_EXIT_DELAY.as_nanos() as Nanos;
        self.0
            .iter()
            .map(move |(from, to)| *from..=to.saturating_add(delay_max.min(to - from)))
    }

    /// Says why a symptom is undecided.
    pub fn explain(symptom: &str) -> String {
        format!(
            "Tribunal was suspended, or this machine stalled or was busy, which also stops the nodes' links and \
             disks; repeat the run. Symptom: {symptom}"
        )
    }
}
