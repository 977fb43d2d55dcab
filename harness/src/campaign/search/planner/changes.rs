//! Finds out whether changes of members work at all. A change that cannot work holds up its run for minutes, so
//! only one run at a time has changes until one has worked.

use std::time::Duration;

use tribunal_results::History;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::operator::Attempt;

use super::generator::ScenarioGenerator;
use super::kinds::FaultKind;
use super::space::{ChangeStatus, ScenarioSpace};
use crate::suite::plan::Plan;

/// After this many runs in which a change has failed to the end, no further run has one.
const FAILED_RUNS_MAX: u32 = 2;

#[derive(Default)]
pub(super) struct ChangeTrial {
    failed_runs: u32,
    /// The seed of the run that tries them.
    seed: Option<u64>,
    /// The kinds that other runs must do without meanwhile.
    withheld: Vec<FaultKind>,
}

impl ChangeTrial {
    /// Makes this run the trial, if it has changes and none has worked yet.
    pub(super) fn begin(&mut self, plan: &Plan, space: &mut ScenarioSpace<'_>) {
        let is_planned = |kind: &FaultKind| {
            kind.changes_members() && plan.nemesis.kinds().any(|name| name == kind.name)
        };
        if space.changes == ChangeStatus::Unproven && space.kinds.iter().any(is_planned) {
            space.changes = ChangeStatus::OnTrial;
            self.seed = Some(plan.seed);
            self.withheld = space
                .kinds
                .extract_if(.., |kind| kind.changes_members())
                .collect();
        }
    }

    pub(super) fn is_trial(&self, plan: &Plan) -> bool {
        self.seed == Some(plan.seed)
    }

    pub(super) fn record(
        &mut self,
        plan: &Plan,
        history: Option<&History>,
        generator: &mut ScenarioGenerator<'_>,
    ) {
        if self.seed.take_if(|seed| *seed == plan.seed).is_none() {
            return;
        }
        let events = history.into_iter().flat_map(History::fault_events);
        let changes = events.filter(|(_, event)| event.fault_type() != FaultType::Command);
        let attempts = Vec::from_iter(changes.flat_map(|(_, event)| Attempt::list(event)));
        let has_worked = |attempt: &Attempt| {
            let mut others = attempts.iter();
            others.any(|other| other.label == attempt.label && other.error.is_none())
        };
        generator.space.changes = ChangeStatus::Unproven;
        if attempts.iter().all(has_worked) {
            if !attempts.is_empty() {
                generator.space.changes = ChangeStatus::Working;
            }
        } else {
            self.failed_runs += 1;
            // The next run with a change is likely to take as long.
            let length = history.and_then(History::end).map_or(0, |end| end.time);
            let fits_again = Duration::from_nanos(length).as_secs_f64() <= generator.time_left;
            if self.failed_runs == FAILED_RUNS_MAX || !fits_again {
                return;
            }
        }
        generator.space.kinds.append(&mut self.withheld);
    }
}
