//! The points to which a change may have moved a bug, and how often trials have struck them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;
use tribunal_results::History;
use tribunal_results::history::points::{CoverageTracker, PointCoverage};
use tribunal_results::report::text::counted;

use super::failure::SavedFailure;

/// The coverage of points, by their fault's label and their name.
type Coverage = BTreeMap<(String, String), PointCoverage>;

/// Stands for the name of a point in a saved failure, which must stay small.
pub(super) fn hash_point(name: &str) -> u32 {
    const_fnv1a_hash::fnv1a_hash_str_32(name)
}

fn items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

/// The points that nodes reached while they served. The others occur only during a recovery.
pub(super) fn serving_points(history: &History) -> BTreeSet<&str> {
    let mut points = BTreeSet::new();
    for (_, event) in history.fault_events() {
        let coverage = &event.proof["coverage"];
        let changed = items(&coverage["changes"]).map(|change| &change[0]);
        let serving = changed.filter(|point| !items(&coverage["startup"]).any(|it| it == *point));
        points.extend(
            serving
                .chain(items(&coverage["before_first_trap"]))
                .filter_map(Json::as_str),
        );
    }
    points
}

/// Strikes each of a set of points as often as the recorded point must be struck.
pub(super) struct PointSweep<'a> {
    failure: &'a SavedFailure,
    /// The points that did not occur with the bug; `None` for all, if a recorded one is gone.
    new: Option<BTreeSet<String>>,
    wanted: Coverage,
    /// The other points that occurred.
    ignored: Coverage,
    /// The strikes at wanted points that were not yet covered.
    pub(super) useful_strikes: u64,
}

impl<'a> PointSweep<'a> {
    pub(super) const fn new(failure: &'a SavedFailure, new: Option<BTreeSet<String>>) -> Self {
        Self {
            failure,
            new,
            wanted: Coverage::new(),
            ignored: Coverage::new(),
            useful_strikes: 0,
        }
    }

    fn is_covered(&self, point: &PointCoverage) -> bool {
        point.has_enough_strikes()
            && u64::from(point.strikes) >= self.failure.measured.trials_wanted()
    }

    pub(super) fn find_untried(&self) -> Option<&str> {
        let mut points = self.wanted.iter();
        points
            .find(|(_, point)| !self.is_covered(point))
            .map(|((_, name), _)| name.as_str())
    }

    /// The points that need no further strike.
    pub(super) fn list_finished(&self) -> Vec<(&(String, String), &PointCoverage)> {
        let covered = self
            .wanted
            .iter()
            .filter(|(_, point)| self.is_covered(point));
        covered.chain(&self.ignored).collect()
    }

    /// Returns the mean number of useful strikes so far; `None` if no wanted point has recurred.
    pub(super) fn add_trial(&mut self, history: &History) -> Option<f64> {
        let serving = serving_points(history);
        for (label, points) in CoverageTracker::from_history(history).faults {
            for (name, point) in points {
                let is_relevant = match &self.new {
                    Some(new) => new.contains(&name),
                    None => serving.contains(name.as_str()) || self.failure.strikes_startup(),
                };
                let is_recorded = self.new.is_none() && self.failure.strikes_at(&name);
                let key = (label.clone(), name);
                if (point.is_recurring && is_relevant)
                    || is_recorded
                    || self.wanted.contains_key(&key)
                {
                    if !self.wanted.get(&key).is_some_and(|it| self.is_covered(it)) {
                        self.useful_strikes += u64::from(point.strikes);
                    }
                    self.ignored.remove(&key);
                    self.wanted.entry(key).or_default().merge(&point);
                } else {
                    self.ignored.entry(key).or_default().merge(&point);
                }
            }
        }
        let needed = self.failure.measured.trials_wanted();
        let strikes = self
            .wanted
            .values()
            .map(|point| needed.min(point.strikes.into()));
        (!self.wanted.is_empty()).then(|| strikes.sum::<u64>() as f64 / self.wanted.len() as f64)
    }

    /// Whether the recorded points have had their trials.
    pub(super) const fn is_supplementary(&self) -> bool {
        self.new.is_some()
    }

    pub(super) fn describe(&self) -> String {
        let count = self.wanted.len() as u64;
        let (struck, left_out) = match &self.new {
            Some(new) => (
                format!("also at {}", counted(count, "new point")),
                new.len().saturating_sub(self.wanted.len()),
            ),
            None => (
                format!(
                    "at each of the {} that replace the recorded ones",
                    counted(count, "point")
                ),
                self.ignored.len(),
            ),
        };
        match left_out {
            0 => struck,
            _ => format!(
                "{struck}, but not at {left_out} more that did not recur while the nodes served"
            ),
        }
    }
}
