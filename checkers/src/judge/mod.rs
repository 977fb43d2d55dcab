//! The one way from a record to what is told of it.
//!
//! A checker's verdict is the beginning: what objects held before the history began is told to it
//! ([`initial`]), and what it finds is derived again by code that shares nothing with it
//! ([`confirmed`]). Whoever tells people a verdict gets it here, with the orders of calls that were
//! refuted ([`orders`]).

mod confirm;
mod cycle;
mod documents;
mod initial;
mod orders;
mod types;
mod values;
pub(crate) mod verify;

use tribunal_results::{History, RunRecord, Verdict};

pub use confirm::confirmed;
pub use initial::with_initial;

use self::documents::SpecialRegisters;
use crate::checker::{Budget, Checker};

/// What a checker makes of a record, after a second opinion on each contradiction.
pub fn judge(checker: &dyn Checker, record: &RunRecord, budget: Budget) -> Verdict {
    judge_by(checker.name(), record, |record| {
        checker.check(record, budget)
    })
}

/// Whether a history writes nil or lists to registers. Only [`judge`] gives these their meaning, so
/// what an incremental checker finds in it does not count.
pub fn has_special_values(history: &History) -> bool {
    !SpecialRegisters::of(history).is_empty()
}

/// The same as [`judge`] for a part of what a checker does.
pub(crate) fn judge_by(
    checker: &str,
    record: &RunRecord,
    check: impl Fn(&RunRecord) -> Verdict,
) -> Verdict {
    let opinion = |record: &RunRecord| confirmed(record, check(record));
    let verdict = match &record.assume.initial {
        None if !has_special_values(&record.history) => {
            initial::suggest_initial_state(record, opinion(record), opinion)
        }
        Some(_) if initial::is_unheeded(checker) => initial::unsupported(checker),
        _ => opinion(&with_initial(record)),
    };
    orders::noted(&record.history, verdict)
}
