//! What fails lately: the tests whose last run found something, and those that were mended.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribunal_results::ResultClass;

use super::list::RunsByTest;
use super::shelf::RunOverview;

/// The most groups that are shown.
const GROUPS_MAX: usize = 12;

/// New ones come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FailureState {
    /// Only the last run failed so.
    New,
    Ongoing,
    /// The last run passed, and the one before failed.
    Resolved,
}

impl FailureState {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Ongoing => "ongoing",
            Self::Resolved => "resolved",
        }
    }
}

/// Tests of a target that fail for the same reason.
#[derive(Debug)]
pub(super) struct FailureGroup {
    pub(super) state: FailureState,
    /// The last run that failed so.
    pub(super) run: Arc<RunOverview>,
    /// How many other tests fail for the same reason.
    pub(super) others: usize,
    /// How many runs in a row failed so.
    pub(super) runs: usize,
}

fn has_failed(run: &RunOverview) -> bool {
    use ResultClass::{HarnessError, Regression, Violation};
    matches!(run.class, Some(Violation | Regression | HarnessError))
}

/// How a test fails, by its runs; the newest comes first. `None` if its last two runs passed.
fn of_test(runs: &[&Arc<RunOverview>]) -> Option<FailureGroup> {
    // Those that were stopped, or found out nothing, say neither.
    let is_told = |run: &&&Arc<RunOverview>| {
        !run.is_on && (has_failed(run) || run.class == Some(ResultClass::Pass))
    };
    let told: Vec<&Arc<RunOverview>> = runs.iter().filter(is_told).copied().collect();
    let last = told.iter().position(|run| has_failed(run))?;
    let run = Arc::clone(told.get(last)?);
    let same = |other: &&&Arc<RunOverview>| {
        has_failed(other) && other.verdict.reason == run.verdict.reason
    };
    let streak = told.iter().skip(last).take_while(same).count();
    let state = match (last, streak) {
        (0, 1) => FailureState::New,
        (0, _) => FailureState::Ongoing,
        (1, _) => FailureState::Resolved,
        _ => return None,
    };
    Some(FailureGroup {
        state,
        run,
        others: 0,
        runs: streak,
    })
}

/// The groups of all tests, new ones first.
pub(super) fn groups(tests: &RunsByTest<'_>) -> Vec<FailureGroup> {
    let mut groups: BTreeMap<(FailureState, String, String), FailureGroup> = BTreeMap::new();
    let mut of_tests: Vec<FailureGroup> = tests.values().filter_map(|runs| of_test(runs)).collect();
    of_tests.sort_by(|a, b| b.run.info.started.cmp(&a.run.info.started));
    for found in of_tests {
        let run = &found.run;
        let key = (found.state, run.target(), run.verdict.reason.clone());
        match groups.get_mut(&key) {
            Some(group) => {
                group.others += 1;
                group.runs = group.runs.max(found.runs);
            }
            None => drop(groups.insert(key, found)),
        }
    }
    let mut groups: Vec<FailureGroup> = groups.into_values().collect();
    groups.sort_by(|a, b| {
        let newest = b.run.info.started.cmp(&a.run.info.started);
        a.state.cmp(&b.state).then(newest)
    });
    groups.truncate(GROUPS_MAX);
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run of a test: `.` passed, `x` and `y` failed for different reasons, `?` was inconclusive.
    fn run(result: char, plan: &str, at: usize) -> Arc<RunOverview> {
        let mut run = RunOverview {
            class: Some(match result {
                '.' => ResultClass::Pass,
                '?' => ResultClass::Inconclusive,
                _ => ResultClass::Violation,
            }),
            ..RunOverview::default()
        };
        run.info.plan = plan.to_owned();
        run.info.started = format!("2026-01-{:02}", 30 - at);
        run.verdict.reason = result.to_string();
        Arc::new(run)
    }

    #[test]
    fn a_failure_is_new_ongoing_or_resolved_by_the_last_runs_of_its_test() {
        for (newest_first, expected) in [
            ("x", Some((FailureState::New, 1))),
            ("x.x", Some((FailureState::New, 1))),
            ("xy", Some((FailureState::New, 1))),
            ("xxx.", Some((FailureState::Ongoing, 3))),
            ("?x?x", Some((FailureState::Ongoing, 2))),
            (".xx", Some((FailureState::Resolved, 2))),
            ("..x", None),
            ("??", None),
            ("", None),
        ] {
            let runs = newest_first.chars().enumerate();
            let runs: Vec<_> = runs.map(|(at, result)| run(result, "p", at)).collect();
            let found = of_test(&runs.iter().collect::<Vec<_>>());
            let found = found.map(|group| (group.state, group.runs));
            assert_eq!(found, expected, "{newest_first}");
        }
    }

    #[test]
    fn tests_that_fail_alike_are_one_group() {
        let tests = [
            ("a", "xx"),
            ("b", "x"),
            ("c", "x."),
            ("d", "y"),
            ("e", ".x"),
            ("f", ".."),
        ];
        let runs = tests.map(|(plan, results)| {
            let results = results.chars().enumerate();
            results
                .map(|(at, result)| run(result, plan, at))
                .collect::<Vec<_>>()
        });
        let by_test = tests.iter().zip(&runs);
        let by_test = by_test.map(|((plan, _), runs)| (("s", *plan), runs.iter().collect()));
        let groups = groups(&by_test.collect());
        let told: Vec<_> = groups.iter().map(|it| (it.state, it.others)).collect();
        assert_eq!(
            told,
            [
                (FailureState::New, 1),
                (FailureState::New, 0),
                (FailureState::Ongoing, 0),
                (FailureState::Resolved, 0)
            ]
        );
    }
}
