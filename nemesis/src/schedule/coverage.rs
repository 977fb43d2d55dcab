//! What a plan demands of the coverage of its aimed faults.

use std::time::Duration;

use tribunal_results::history::points::coverage_label;

use super::fault_plan::FaultPlan;
use super::plan::NemesisPlan;
use super::step::StepAction;

/// The option `coverage` of one aimed fault.
#[derive(Clone, Debug)]
pub struct CoverageGoal {
    pub fault: String,
    /// See [`coverage_label`].
    pub label: String,
    pub is_required: bool,
    /// The workload goes on until the points are covered, or it has lasted this long.
    pub within: Option<Duration>,
}

impl NemesisPlan {
    /// `None` unless the fault is aimed, and its option is valid.
    pub fn coverage_goal(&self, entry: &FaultPlan) -> Option<CoverageGoal> {
        self.fault(&entry.fault)?.as_aimed()?;
        let (options, is_at_requests) = (entry.coverage()?, entry.is_crash_at_requests());
        Some(CoverageGoal {
            fault: entry.fault.clone(),
            label: coverage_label(&entry.fault, is_at_requests.then_some("requests")),
            is_required: options.required,
            within: options.within.map(|within| within.0),
        })
    }

    /// The goals of all aimed faults. A step strikes only once, so it never extends the workload.
    pub fn coverage_goals(&self) -> Vec<CoverageGoal> {
        let random = self
            .faults
            .iter()
            .filter_map(|entry| self.coverage_goal(entry));
        let scheduled = self.schedule.iter().filter_map(|step| match &step.act {
            StepAction::Drawn(entry) => Some(CoverageGoal {
                within: None,
                ..self.coverage_goal(entry)?
            }),
            StepAction::Given { .. } => None,
        });
        random.chain(scheduled).collect()
    }
}
