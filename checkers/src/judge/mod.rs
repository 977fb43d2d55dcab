//! Runs a checker and verifies its findings.
//!
//! Every verdict that users see comes from here. The checker first receives the assumed initial
//! state ([`initial`]). Its anomalies are then derived again by independent code ([`confirmed`]),
//! and annotated with the orders of calls that were ruled out ([`orders`]), with releases by
//! former holders ([`late_release`]), and with writes that may have been repeated ([`repeated_write`]).
//! An age that spans a suspension of the controller is undecided ([`suspended`]), and so is a deadline that
//! nodes missed while they mostly waited for a CPU ([`starved`]), and an anomaly after a clock fault that left
//! deadlines [`untranslated`]. A violation must also hold under the
//! [`second_reading`] of answers whose meaning the suite does not state ([`doubts`]), and a pass must not
//! depend on undeclared [`actions`]. Anomalies that only [`vanished_writes`] cause get a symptom of their own.

mod actions;
mod confirm;
mod cycle;
mod documents;
mod doubts;
mod initial;
mod late_release;
mod orders;
mod repeated_write;
mod second_reading;
mod starved;
mod suspended;
mod types;
mod untranslated;
mod values;
mod vanished_writes;
pub(crate) mod verify;

use tribunal_results::{History, RunRecord, Verdict};

pub use confirm::confirmed;
pub use doubts::DOUBTED_CALL;
pub(crate) use doubts::weigh_doubts;
pub use initial::with_initial;
pub(crate) use starved::withdraw_starved_deadlines;

use self::documents::SpecialRegisters;
use crate::checker::{Budget, Checker};

/// Runs a checker on a record, and verifies each anomaly independently.
pub fn judge(checker: &dyn Checker, record: &RunRecord, budget: Budget) -> Verdict {
    judge_with(checker.name(), record, |record| {
        checker.check(record, budget)
    })
}

/// Whether a history writes nil or lists to registers. Only [`judge`] interprets these correctly,
/// so the findings of an incremental checker on such a history must be ignored.
pub fn has_special_values(history: &History) -> bool {
    !SpecialRegisters::from_history(history).is_empty()
}

/// Like [`judge`], but runs the function `check` instead of a [`Checker`]. `checker` is the name
/// under which the verdict is reported.
pub(crate) fn judge_with(
    checker: &str,
    record: &RunRecord,
    check: impl Fn(&RunRecord) -> Verdict,
) -> Verdict {
    let judge = |record: &RunRecord| judge_literally(checker, record, &check);
    let verdict = weigh_doubts(record, judge(record), judge);
    let verdict = vanished_writes::mark_vanished_writes(record, verdict, judge);
    actions::question_actions(record, verdict, judge)
}

/// Judges the outcomes as the history has them.
fn judge_literally(
    checker: &str,
    record: &RunRecord,
    check: impl Fn(&RunRecord) -> Verdict,
) -> Verdict {
    let check_and_verify = |record: &RunRecord| confirmed(record, check(record));
    let verdict = match &record.assume.initial {
        None if !has_special_values(&record.history) => {
            initial::suggest_initial_state(record, check_and_verify(record), check_and_verify)
        }
        Some(_) if initial::ignores_initial_state(checker) => initial::unsupported_verdict(checker),
        _ => check_and_verify(&with_initial(record)),
    };
    let verdict = suspended::withdraw_suspended_ages(&record.history, verdict);
    let verdict = withdraw_starved_deadlines(record, verdict);
    let verdict = untranslated::withdraw_after_untranslated_deadlines(&record.history, verdict);
    let verdict = late_release::add_late_releases(&record.history, verdict);
    let verdict = orders::add_refuted_orders(&record.history, verdict);
    repeated_write::add_repeated_writes(&record.history, verdict)
}
