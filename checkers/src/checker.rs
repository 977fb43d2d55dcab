//! The [`Checker`] trait and its resource [`Budget`].

use std::time::Duration;

use tribunal_results::{Assumptions, RunRecord, Verdict};

use crate::history::stream::HistoryFold;

/// Resource limits for a search. A checker that exhausts them returns *unknown*, and reports how
/// much it had verified. Work that is proportional to the history size is not counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// The maximum number of elementary search steps, such as configurations explored.
    pub steps: u64,
    /// The maximum memory for the checker's own data structures, in bytes.
    pub bytes: u64,
}

impl Default for Budget {
    /// Enough for any run of the built-in suites: about ten seconds and 1 GiB.
    fn default() -> Self {
        Self {
            steps: 50_000_000,
            bytes: 1 << 30,
        }
    }
}

#[doc(hidden)]
impl Budget {
    /// A budget with enough steps for a search that runs for about `time`. It is never smaller than
    /// the default budget.
    #[must_use]
    pub fn lasting(time: Duration) -> Self {
        /// Approximate search speed.
        const STEPS_PER_MILLISECOND: u128 = 5_000;
        let steps = u64::try_from(time.as_millis() * STEPS_PER_MILLISECOND).unwrap_or(u64::MAX);
        let default = Self::default();
        Self {
            steps: steps.max(default.steps),
            ..default
        }
    }
}

/// Checks one property of a record. Call it through [`judge`](crate::judge::judge), which verifies
/// its findings.
pub trait Checker: Send + Sync {
    /// The name of the checker, as it appears in suites and verdicts.
    fn name(&self) -> &'static str;

    /// A one-line description of the property, with a reference.
    fn about(&self) -> &'static str;

    /// The names of the anomalies that the checker can find.
    fn anomalies(&self) -> &'static [&'static str];

    /// A one-line description of the violations that the checker cannot detect.
    fn blind_to(&self) -> &'static str;

    /// Checks the record. Never panics and never exceeds the budget. If there is nothing to check
    /// (no reads, no acknowledged operations), the verdict is unknown, with code `vacuous`.
    fn check(&self, record: &RunRecord, budget: Budget) -> Verdict;

    /// Starts an incremental check of a run in progress; `None` if the checker needs the whole
    /// record.
    #[doc(hidden)]
    fn fold(&self, assume: &Assumptions, budget: Budget) -> Option<Box<dyn HistoryFold>> {
        let _ = (assume, budget);
        None
    }
}

/// Defines a type that implements [`Checker`]. The argument `check` is the function that judges a
/// finished record. The argument `fold` starts an incremental check of a run in progress.
macro_rules! define_checker {
    (
        $checker:ident, $name:literal;
        about: $about:literal,
        anomalies: $anomalies:expr,
        blind_to: $blind_to:literal,
        check: $check:expr,
        $(fold: $fold:expr,)?
    ) => {
        #[doc = $about]
        pub struct $checker;

        const NAME: &str = $name;

        impl $crate::checker::Checker for $checker {
            fn name(&self) -> &'static str {
                NAME
            }

            fn about(&self) -> &'static str {
                $about
            }

            fn anomalies(&self) -> &'static [&'static str] {
                $anomalies
            }

            fn blind_to(&self) -> &'static str {
                $blind_to
            }

            fn check(
                &self,
                record: &tribunal_results::RunRecord,
                budget: $crate::checker::Budget,
            ) -> tribunal_results::Verdict {
                let check: $crate::checker::RecordCheck = $check;
                check(record, budget)
            }

            $(
                fn fold(
                    &self,
                    assume: &tribunal_results::Assumptions,
                    budget: $crate::checker::Budget,
                ) -> Option<Box<dyn $crate::history::stream::HistoryFold>> {
                    let fold: $crate::checker::FoldStart = $fold;
                    Some(fold(assume, budget))
                }
            )?
        }
    };
}

pub(crate) use define_checker;

pub(crate) type RecordCheck = fn(&RunRecord, Budget) -> Verdict;

/// Starts an incremental check of a run in progress.
pub(crate) type FoldStart = fn(&Assumptions, Budget) -> Box<dyn HistoryFold>;

/// A checker that is defined by data instead of its own type: its name and descriptions, and the
/// rule that it checks.
#[derive(Debug)]
pub(crate) struct CheckerEntry<R: 'static> {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) blind_to: &'static str,
    /// The names of the anomalies that the checker can find, with the easiest to understand first.
    pub(crate) anomalies: &'static [&'static str],
    pub(crate) rule: R,
}

/// The checking logic that several [`CheckerEntry`] checkers share. Each entry supplies its own
/// parameters as a value of this type.
pub(crate) trait CheckerRule: Send + Sync + Sized {
    /// Checks a record against the rule of `entry`.
    fn judge(entry: &CheckerEntry<Self>, record: &RunRecord, budget: Budget) -> Verdict;
}

impl<R: CheckerRule> Checker for CheckerEntry<R> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn anomalies(&self) -> &'static [&'static str] {
        self.anomalies
    }

    fn blind_to(&self) -> &'static str {
        self.blind_to
    }

    fn check(&self, record: &RunRecord, budget: Budget) -> Verdict {
        R::judge(self, record, budget)
    }
}
