//! The coverage of aimed faults: which of their points were struck, and the result observed.
//!
//! The evidence of each heal lists, under `coverage.changes`, what the fault has learned and tried since
//! its previous heal. [`CoverageTracker`] adds that up, both during a run and afterwards.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::fault_type::FaultEffect;
use crate::{EventBody, FaultEvent, FaultPhase, History, HistoryEvent, Nanos, Outcome, Process};

/// A point is covered after this many strikes, even if an outcome is missing. It may have had unsynced
/// data only once, from another thread.
const STRIKES_MAX: u32 = 8;

/// What a power failure does to unsynced changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PowerOutcome {
    Lost,
    /// Names survive, and only a part of the data.
    Torn,
    Kept,
}

/// What is known about one point of one fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PointCoverage {
    /// Whether the point has occurred twice in a run, so that waiting for it makes sense.
    pub is_recurring: bool,
    pub strikes: u32,
    /// Whether the point stands for calls or requests that cannot be told apart. It is never covered.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_ambiguous: bool,
    /// The outcomes that differ at this point, and those that were tried.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub possible: BTreeSet<PowerOutcome>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub tried: BTreeSet<PowerOutcome>,
}

impl PointCoverage {
    pub fn merge(&mut self, other: &Self) {
        self.is_recurring |= other.is_recurring;
        self.is_ambiguous |= other.is_ambiguous;
        self.strikes = self.strikes.saturating_add(other.strikes);
        self.possible.extend(&other.possible);
        self.tried.extend(&other.tried);
    }

    pub fn is_covered(&self) -> bool {
        self.has_enough_strikes() && !self.is_ambiguous
    }

    pub fn has_enough_strikes(&self) -> bool {
        self.strikes >= STRIKES_MAX || (self.strikes > 0 && self.possible.is_subset(&self.tried))
    }

    /// Whether full coverage still needs this point.
    pub fn is_missing(&self) -> bool {
        self.is_recurring && !self.is_covered()
    }

    /// Whether further strikes at this point can advance the coverage.
    pub fn is_due(&self) -> bool {
        self.is_recurring && !self.has_enough_strikes()
    }
}

/// The points of each fault, by [`coverage_label`] and by their names.
pub type FaultCoverage = BTreeMap<String, BTreeMap<String, PointCoverage>>;

/// Names the points of a fault. `crash-point` has a second set, `at` requests.
pub fn coverage_label(fault: &str, at: Option<&str>) -> String {
    at.map_or_else(|| fault.to_owned(), |at| format!("{fault} at {at}"))
}

/// The figure of the checker `evidence` that counts the missing points. It is absent if that is unknown.
pub fn uncovered_figure(label: &str) -> String {
    format!("uncovered-{}", label.replace(' ', "-"))
}

#[derive(Debug)]
struct UnobservedStrike {
    healed_at: Nanos,
    label: String,
    point: String,
    change: PointCoverage,
}

/// Follows a history. A strike counts once an operation that began after its heal has succeeded, before
/// the next fault.
#[derive(Debug, Default)]
pub struct CoverageTracker {
    pub faults: FaultCoverage,
    /// The names of the faults that have had a turn, even a skipped one.
    pub attempted: BTreeSet<String>,
    unobserved: Vec<UnobservedStrike>,
    /// The invocation times of the outstanding calls that can observe a strike.
    calls: BTreeMap<u64, Nanos>,
}

impl CoverageTracker {
    pub fn from_history(history: &History) -> Self {
        let mut tracker = Self::default();
        if history
            .fault_events()
            .all(|(_, event)| event.proof.get("coverage").is_none())
        {
            return tracker;
        }
        let calls = history.calls().iter().filter(|call| call.is_ok());
        let mut successes: Vec<(Nanos, Nanos)> = calls
            .filter_map(|call| Some((call.completed.as_ref()?.time, call.invoked.time)))
            .collect();
        successes.sort_unstable();
        let mut successes = successes.into_iter().peekable();
        for (time, event) in history.fault_events() {
            while let Some((_, invoked)) = successes.next_if(|(completed, _)| *completed < time) {
                tracker.observe_success(invoked);
            }
            tracker.observe_fault(time, event);
        }
        successes.for_each(|(_, invoked)| tracker.observe_success(invoked));
        tracker
    }

    pub fn observe(&mut self, event: &HistoryEvent) {
        match (&event.body, event.process) {
            (EventBody::Invoke(_), Process::Client(process)) if self.has_unobserved_strike() => {
                self.calls.insert(process, event.time);
            }
            (EventBody::Complete(_, outcome), Process::Client(process)) => {
                if let (Some(invoked), Outcome::Ok(_)) = (self.calls.remove(&process), outcome) {
                    self.observe_success(invoked);
                }
            }
            (EventBody::Fault(fault), _) => self.observe_fault(event.time, fault),
            _ => {}
        }
    }

    fn observe_success(&mut self, invoked: Nanos) {
        for strike in self
            .unobserved
            .extract_if(.., |strike| strike.healed_at <= invoked)
        {
            let points = self.faults.entry(strike.label).or_default();
            points
                .entry(strike.point)
                .or_default()
                .merge(&strike.change);
        }
    }

    fn observe_fault(&mut self, time: Nanos, event: &FaultEvent) {
        // A held call destroys no evidence of the previous fault.
        if event.phase == FaultPhase::Inject && !event.fault_type().has(FaultEffect::HoldsCalls) {
            self.unobserved.clear();
        }
        if event.phase != FaultPhase::Healed {
            return;
        }
        self.attempted.insert(event.fault.clone());
        let coverage = &event.proof["coverage"];
        let label = coverage_label(&event.fault, coverage["at"].as_str());
        let changes = Vec::<(String, PointCoverage)>::deserialize(&coverage["changes"]);
        for (point, change) in changes.unwrap_or_default() {
            let points = self.faults.entry(label.clone()).or_default();
            let known = points.entry(point.clone()).or_default();
            known.is_recurring |= change.is_recurring;
            known.possible.extend(&change.possible);
            if change.strikes > 0 && event.bit == Some(true) {
                self.unobserved.push(UnobservedStrike {
                    healed_at: time,
                    label: label.clone(),
                    point,
                    change,
                });
            }
        }
    }

    pub fn has_unobserved_strike(&self) -> bool {
        !self.unobserved.is_empty()
    }

    pub fn has_due_points(&self, label: &str) -> bool {
        let points = self.faults.get(label);
        points.is_some_and(|points| points.values().any(PointCoverage::is_due))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn strike(tracker: &mut CoverageTracker, time: Nanos, outcome: &str) {
        let change = json!({ "is_recurring": true, "strikes": 1, "possible": ["lost", "kept"], "tried": [outcome] });
        for phase in [FaultPhase::Inject, FaultPhase::Healed] {
            let event = FaultEvent {
                fault: "power-failure".into(),
                phase,
                bit: Some(true),
                proof: json!({ "coverage": { "changes": [["fsync(log)", change]] } }),
                ..FaultEvent::default()
            };
            tracker.observe_fault(time, &event);
        }
    }

    #[test]
    fn each_outcome_must_be_observed_before_the_next_fault() {
        let mut tracker = CoverageTracker::default();
        strike(&mut tracker, 10, "lost");
        tracker.observe_success(9);
        strike(&mut tracker, 20, "kept");
        tracker.observe_success(21);
        assert!(tracker.has_due_points("power-failure"));
        strike(&mut tracker, 30, "lost");
        assert!(tracker.has_due_points("power-failure"));
        tracker.observe_success(31);
        assert!(!tracker.has_due_points("power-failure"));
    }
}
