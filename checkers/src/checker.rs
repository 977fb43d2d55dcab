//! What a checker is, and what it may spend.

use std::time::Duration;

use tribunal_results::{Assumptions, RunRecord, Verdict};

use crate::history::stream::HistoryFold;

/// What a checker may spend on a search. Exhausted, it says *unknown*, and what it verified until
/// then. Work that only grows with the history is not counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Elementary steps, such as configurations explored.
    pub steps: u64,
    /// Bytes of memory for its own structures.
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

impl Budget {
    /// The budget for searches that last about so long, but never less than the default.
    #[must_use]
    pub fn lasting(time: Duration) -> Self {
        /// Steps in a millisecond.
        const PACE: u128 = 5_000;
        let steps = u64::try_from(time.as_millis() * PACE).unwrap_or(u64::MAX);
        let usual = Self::default();
        Self {
            steps: steps.max(usual.steps),
            ..usual
        }
    }
}

/// Judges one property of a record. What users see comes from [`judge`](crate::judge::judge).
pub trait Checker: Send + Sync {
    /// Its name in suites and verdicts.
    fn name(&self) -> &'static str;

    /// What it checks, in one line, with its source.
    fn about(&self) -> &'static str;

    /// The names of the anomalies that it can find.
    fn anomalies(&self) -> &'static [&'static str];

    /// What it cannot find, in one line.
    fn blind_to(&self) -> &'static str;

    /// Judges the record. Never panics, never searches beyond the budget; where nothing can be said
    /// (nothing read, nothing acknowledged) the verdict is unknown, with code `vacuous`.
    fn check(&self, record: &RunRecord, budget: Budget) -> Verdict;

    /// The same as a fold, to judge a run that is still on; `None` if it needs the whole record.
    fn fold(&self, assume: &Assumptions, budget: Budget) -> Option<Box<dyn HistoryFold>> {
        let _ = (assume, budget);
        None
    }
}

/// Defines a checker. `check` judges a finished record, `fold` a run in progress.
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

/// Begins to judge a run that is still on.
pub(crate) type FoldStart = fn(&Assumptions, Budget) -> Box<dyn HistoryFold>;

/// A checker as a row of a table: its words, and the rule by which it judges.
#[derive(Debug)]
pub(crate) struct CheckerEntry<R: 'static> {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) blind_to: &'static str,
    /// The names of the anomalies that it can find, the clearest first.
    pub(crate) anomalies: &'static [&'static str],
    pub(crate) rule: R,
}

/// By what the checkers of a table judge.
pub(crate) trait CheckerRule: Send + Sync + Sized {
    fn judge(row: &CheckerEntry<Self>, record: &RunRecord, budget: Budget) -> Verdict;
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
