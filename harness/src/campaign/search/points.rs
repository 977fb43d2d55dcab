//! Adds up the coverage of aimed faults over the runs of a search.

use std::collections::BTreeMap;

use tribunal_results::History;
use tribunal_results::history::points::{CoverageTracker, FaultCoverage, PointCoverage};
use tribunal_results::report::text::counted;
use tribunal_results::verdict::gap::{Gap, GapKind};

use super::tally::PointCount;
use crate::campaign::scenario::remove_coverage_options;
use crate::suite::plan::Plan;

/// The number of points that are kept for one fault of one plan.
const POINTS_MAX: usize = 2000;

/// The known points of each plan, by its name.
#[derive(Clone, Debug, Default)]
pub(crate) struct SearchPoints(BTreeMap<String, FaultCoverage>);

impl SearchPoints {
    /// Adds the points of a run. Returns those that have advanced, for the corpus.
    pub(super) fn add_run(&mut self, plan_name: &str, history: &History) -> FaultCoverage {
        self.add(plan_name, CoverageTracker::from_history(history).faults)
    }

    /// Adds points, and returns those that have advanced.
    pub(super) fn add(&mut self, plan_name: &str, mut faults: FaultCoverage) -> FaultCoverage {
        let of_plan = self.0.entry(plan_name.to_owned()).or_default();
        for (label, points) in &mut faults {
            let known = of_plan.entry(label.clone()).or_default();
            points.retain(|point, change| {
                let before = known.get(point).cloned();
                if before.is_none() && known.len() >= POINTS_MAX {
                    return false;
                }
                let total = known.entry(point.clone()).or_default();
                total.merge(change);
                let was_settled = before.as_ref().is_some_and(|before| {
                    before.has_enough_strikes() && before.is_ambiguous == total.is_ambiguous
                });
                let is_settled = was_settled && total.has_enough_strikes();
                !is_settled && before.as_ref() != Some(&*total)
            });
        }
        faults.retain(|_, points| !points.is_empty());
        faults
    }

    /// How many recurring points of the fault with this label are not covered; 0 before its first run.
    pub(super) fn uncovered_count(&self, plan_name: &str, label: &str) -> usize {
        let known = self
            .0
            .get(plan_name)
            .and_then(|faults| faults.get(label))
            .into_iter();
        known.flatten().filter(|(_, point)| point.is_due()).count()
    }

    /// Makes a run try the uncovered points first. It then lasts only its `time`, and need not cover all
    /// points by itself. A forked run stays as it is, since it must repeat its parent.
    pub(super) fn prime(&self, plan: &mut Plan) {
        if plan
            .deterministic
            .as_ref()
            .is_some_and(|machine| !machine.forks.is_empty())
        {
            return;
        }
        let nemesis = &mut plan.nemesis;
        remove_coverage_options(nemesis);
        let goals = Vec::from_iter(
            nemesis
                .faults
                .iter()
                .map(|entry| nemesis.coverage_goal(entry)),
        );
        for (entry, goal) in nemesis.faults.iter_mut().zip(goals) {
            let goal = goal.filter(|goal| self.uncovered_count(&plan.name, &goal.label) > 0);
            if let Some(points) = goal.and_then(|goal| self.0.get(&plan.name)?.get(&goal.label)) {
                entry.set_earlier_points(points.iter().filter(|(_, point)| point.strikes > 0));
            }
        }
    }

    /// Names a random fault whose coverage the plan requires, if the runs together have not reached it.
    pub(crate) fn describe_missing_coverage(&self, plan: &Plan) -> Option<String> {
        let is_covered = |label: &str| {
            let points = self.0.get(&plan.name).and_then(|faults| faults.get(label));
            points.is_some_and(|points| {
                points.len() < POINTS_MAX && !points.values().any(PointCoverage::is_missing)
            })
        };
        let entries = plan.nemesis.faults.iter();
        let mut goals = entries.filter_map(|entry| plan.nemesis.coverage_goal(entry));
        let missed = goals.find(|goal| goal.is_required && !is_covered(&goal.label))?;
        Some(format!(
            "{}: {} lacks the required coverage; {}",
            plan.name,
            missed.label,
            self.remedy(&plan.name)
        ))
    }

    /// The gap for the points of a plan that no run has covered.
    pub(super) fn find_gap(&self, plan_name: &str) -> Option<Gap> {
        let mut uncovered = self.0.get(plan_name)?.iter().flat_map(|(fault, points)| {
            let uncovered = points.iter().filter(|(_, point)| !point.is_covered());
            uncovered.map(move |(name, _)| (fault, name))
        });
        let (fault, name) = uncovered.next()?;
        let count = counted(1 + uncovered.count() as u64, "point");
        let text = format!("{count} not covered, such as {fault} at `{name}`");
        Some(Gap::new(GapKind::UncoveredPoints, text).with_remedy(self.remedy(plan_name)))
    }

    fn remedy(&self, plan_name: &str) -> &'static str {
        let mut points = self
            .0
            .get(plan_name)
            .into_iter()
            .flat_map(BTreeMap::values)
            .flatten();
        if points.any(|(_, point)| point.is_ambiguous) {
            "some calls cannot be told apart; for the others, raise `--for`"
        } else {
            "raise `--for`"
        }
    }

    pub(super) fn count_at(&self, seconds: u64) -> PointCount {
        let points = self
            .0
            .values()
            .flat_map(BTreeMap::values)
            .flat_map(BTreeMap::values);
        PointCount {
            seconds,
            covered: points.clone().filter(|point| point.is_covered()).count(),
            known: points.count(),
        }
    }

    /// One line for each aimed fault of each plan.
    pub(crate) fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (plan, faults) in &self.0 {
            for (label, points) in faults {
                let covered = points.values().filter(|point| point.is_covered()).count();
                lines.push(format!(
                    "{plan}, {label}: {covered} of {} points covered",
                    points.len()
                ));
            }
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn run_that_strikes(struck: &str) -> FaultCoverage {
        let point =
            |name: &str| json!({ "is_recurring": true, "strikes": u32::from(name == struck) });
        serde_json::from_value(json!({ "crash-point": { "a": point("a"), "b": point("b") } }))
            .unwrap()
    }

    #[test]
    fn required_coverage_is_missing_until_the_runs_reach_it_together() {
        let (mut points, mut plan) = (SearchPoints::default(), Plan::default());
        let faults = json!([{ "type": "power-failure" }, { "type": "crash-point", "coverage": { "required": true } }]);
        plan.nemesis.faults = serde_json::from_value(faults).unwrap();
        for point in ["a", "b"] {
            assert!(points.describe_missing_coverage(&plan).is_some());
            points.add(&plan.name, run_that_strikes(point));
        }
        assert_eq!(points.describe_missing_coverage(&plan), None);
    }

    #[test]
    fn an_ambiguous_point_is_a_gap_but_attracts_no_runs() {
        let mut points = SearchPoints::default();
        let point = json!({ "is_recurring": true, "strikes": 9, "is_ambiguous": true });
        points.add(
            "p",
            serde_json::from_value(json!({ "lose-reply": { "a": point } })).unwrap(),
        );
        assert!(points.find_gap("p").is_some());
        assert_eq!(points.uncovered_count("p", "lose-reply"), 0);
    }

    #[test]
    fn runs_add_up_and_prime_the_next() {
        let (mut points, mut plan) = (SearchPoints::default(), Plan::default());
        let faults =
            json!([{ "type": "crash-point", "coverage": { "within": "60s" } }, { "type": "kill" }]);
        plan.nemesis.faults = serde_json::from_value(faults).unwrap();
        assert!(!points.add(&plan.name, run_that_strikes("a")).is_empty());
        assert!(points.add(&plan.name, run_that_strikes("a")).is_empty());
        assert_eq!(points.uncovered_count(&plan.name, "crash-point"), 1);
        points.prime(&mut plan);
        let expected = json!({ "earlier": [["a", { "is_recurring": true, "strikes": 2 }]] });
        assert_eq!(plan.nemesis.faults[0].options["coverage"], expected);
        assert_eq!(tribunal_nemesis::schedule::check(&plan.nemesis), Ok(()));
        points.add(&plan.name, run_that_strikes("b"));
        assert_eq!(points.uncovered_count(&plan.name, "crash-point"), 0);
    }
}
