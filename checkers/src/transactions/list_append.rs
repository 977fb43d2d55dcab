//! `list-append`: transactions that append to lists and read them are strictly serializable.
//!
//! Reads of an append-only list reveal its version order. So the dependencies between transactions
//! are known, and an anomaly is a cycle (Kingsbury & Alvaro, *Elle*, 2020).

mod order;
mod reads;

use tribunal_results::{RunRecord, Verdict};

use self::reads::ListHistory;
use crate::checker::{Budget, define_checker};
use crate::history::normal::TransactionHistory;
use crate::transactions::dependencies::{LevelStance, inferred_stance, with_cycle_names};
use crate::transactions::exact_level::confirm_level;
use crate::transactions::verdict::{self, TransactionAnalysis};

define_checker! {
    ListAppendChecker, "list-append";
    about: "transactions on lists are strictly serializable (Kingsbury & Alvaro, Elle, 2020; Adya 1999)",
    anomalies: &ANOMALIES,
    blind_to: "elements that were appended twice; predicate reads",
    check: check_record,
}

/// The anomalies in the order in which they are listed, clearest first.
const ANOMALIES: [&str; 25] = with_cycle_names([
    "future-read",
    "not-own-write",
    "internal",
    "duplicate-elements",
    "phantom-value",
    "dirty-update",
    "G1a",
    "incompatible-order",
    "G1b",
    "lost-update",
]);

fn check_record(record: &RunRecord, budget: Budget) -> Verdict {
    let level = record.assume.isolation.as_deref();
    let txns = verdict::transactions_at_level(&record.history, level);
    let inferred = judge_list_append(&txns, level, budget);
    drop(txns);
    // Some levels forbid only certain instances of an anomaly, as read atomic does with G-single.
    let may_be_forbidden = |anomaly: &String| {
        level.map(|level| inferred_stance(level, anomaly)) == Some(LevelStance::Depends)
    };
    if verdict::lists_all_anomalies(&inferred, level)
        && !verdict::anomaly_types(&inferred)
            .iter()
            .any(may_be_forbidden)
    {
        return inferred;
    }
    confirm_level(record, inferred, budget)
}

/// Infers dependencies from the reads, and checks them against a level (by default, strict
/// serializability).
pub(crate) fn judge_list_append(
    txns: &TransactionHistory<'_>,
    level: Option<&str>,
    budget: Budget,
) -> Verdict {
    let work = (txns.step_count() + txns.list_element_count()) as u64;
    let mut lists = reads::collect_lists(txns);
    let mut anomalies = std::mem::take(&mut lists.anomalies);
    let mut edges = Vec::new();
    let mut is_complete = txns.first_duplicate_write().is_none();
    for list in &mut lists.lists {
        list.check_reads(txns, &mut anomalies);
        is_complete &= list.add_dependencies(txns, &mut edges);
    }
    let inferred = TransactionAnalysis {
        checker: NAME,
        anomalies,
        edges,
        observations: lists.observations,
        ambiguous: txns.first_duplicate_write(),
        steps: work,
        level,
    };
    let verdict = verdict::judge_dependencies(txns, &lists.lists, inferred, budget, &ANOMALIES);
    let verdict = verdict.figure("version-order-complete", is_complete);
    // Without an anomaly, the order of unread appends does not matter.
    let has_several_unread = |list: &ListHistory<'_>| list.unread_appenders(txns).len() > 1;
    if !verdict::anomaly_types(&verdict).is_empty() && lists.lists.iter().any(has_several_unread) {
        return verdict.figure(verdict::UNORDERED_APPENDS, true);
    }
    verdict
}
