//! Groups recent failures: tests whose last run failed, and tests that were just fixed.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribunal_results::ResultClass;

use super::run_cache::{RunOverview, RunsByTest};

/// Maximum number of groups that are shown.
const GROUPS_MAX: usize = 12;

/// Whether a test's failure is new, ongoing or over. The variants are in display order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FailureState {
    /// The last run failed, and the one before it did not fail for the same reason.
    New,
    Ongoing,
    /// The last run passed, and the one before failed. That proves no fix.
    NotRepeated,
    /// Its saved failure has been proved fixed since the last run that failed.
    Fixed,
}

impl FailureState {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Ongoing => "ongoing",
            Self::NotRepeated => "not repeated",
            Self::Fixed => "fixed",
        }
    }
}

/// Tests of a target that fail for the same reason.
#[derive(Debug)]
pub(super) struct FailureGroup {
    pub(super) state: FailureState,
    /// The latest run that failed for this reason.
    pub(super) run: Arc<RunOverview>,
    /// How many other tests fail for the same reason.
    pub(super) others: usize,
    /// How many runs in a row failed for this reason.
    pub(super) runs: usize,
}

fn has_failed(run: &RunOverview) -> bool {
    use ResultClass::{HarnessError, Regression, Violation};
    matches!(run.class, Some(Violation | Regression | HarnessError))
}

/// Classifies a test's failure from its `runs`, which are sorted newest first.
/// Returns `None` if neither of the last two runs that passed or failed is a failure.
fn classify_test(runs: &[&Arc<RunOverview>]) -> Option<FailureGroup> {
    // Interrupted and inconclusive runs are neither passes nor failures.
    let is_decided = |run: &&&Arc<RunOverview>| {
        !run.is_on && (has_failed(run) || run.class == Some(ResultClass::Pass))
    };
    let decided: Vec<&Arc<RunOverview>> = runs.iter().filter(is_decided).copied().collect();
    let last = decided.iter().position(|run| has_failed(run))?;
    let run = Arc::clone(decided.get(last)?);
    let has_same_reason = |other: &&&Arc<RunOverview>| {
        has_failed(other)
            && other.verdict.reason == run.verdict.reason
            && other.fix.is_some() == run.fix.is_some()
    };
    let streak = decided
        .iter()
        .skip(last)
        .take_while(has_same_reason)
        .count();
    // `last` is the number of passes since the latest failure.
    let state = match (last, streak) {
        (0 | 1, _) if run.fix.is_some() => FailureState::Fixed,
        (0, 1) => FailureState::New,
        (0, _) => FailureState::Ongoing,
        (1, _) => FailureState::NotRepeated,
        _ => return None,
    };
    Some(FailureGroup {
        state,
        run,
        others: 0,
        runs: streak,
    })
}

/// Groups the failing and just-fixed tests by state, target and reason. New failures come first.
pub(super) fn group_failures(tests: &RunsByTest<'_>) -> Vec<FailureGroup> {
    let mut groups: BTreeMap<(FailureState, String, String), FailureGroup> = BTreeMap::new();
    let mut per_test: Vec<FailureGroup> = tests
        .values()
        .filter_map(|runs| classify_test(runs))
        .collect();
    // Newest first, so that each group is represented by its latest run.
    per_test.sort_by(|a, b| b.run.info.started.cmp(&a.run.info.started));
    for failure in per_test {
        let run = &failure.run;
        let key = (failure.state, run.target(), run.verdict.reason.clone());
        match groups.get_mut(&key) {
            Some(group) => {
                group.others += 1;
                group.runs = group.runs.max(failure.runs);
            }
            None => drop(groups.insert(key, failure)),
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
    /// `X` is an `x` that has been fixed.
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
        run.verdict.reason = result.to_ascii_lowercase().to_string();
        run.fix = result.is_uppercase().then(String::new);
        Arc::new(run)
    }

    #[test]
    fn a_failure_is_new_ongoing_or_not_repeated_by_the_last_runs_of_its_test() {
        for (newest_first, expected) in [
            ("x", Some((FailureState::New, 1))),
            ("x.x", Some((FailureState::New, 1))),
            ("xy", Some((FailureState::New, 1))),
            ("xxx.", Some((FailureState::Ongoing, 3))),
            ("?x?x", Some((FailureState::Ongoing, 2))),
            (".xx", Some((FailureState::NotRepeated, 2))),
            ("XX", Some((FailureState::Fixed, 2))),
            (".X", Some((FailureState::Fixed, 1))),
            ("xXX", Some((FailureState::New, 1))),
            ("..x", None),
            ("??", None),
            ("", None),
        ] {
            let runs = newest_first.chars().enumerate();
            let runs: Vec<_> = runs.map(|(at, result)| run(result, "p", at)).collect();
            let failure = classify_test(&runs.iter().collect::<Vec<_>>());
            let failure = failure.map(|group| (group.state, group.runs));
            assert_eq!(failure, expected, "{newest_first}");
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
        let groups = group_failures(&by_test.collect());
        let states: Vec<_> = groups.iter().map(|it| (it.state, it.others)).collect();
        assert_eq!(
            states,
            [
                (FailureState::New, 1),
                (FailureState::New, 0),
                (FailureState::Ongoing, 0),
                (FailureState::NotRepeated, 0)
            ]
        );
    }
}
