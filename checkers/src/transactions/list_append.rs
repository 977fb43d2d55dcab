//! `list-append`: transactions that append to lists and read them happen one at a time.
//!
//! A list that only grows tells the order of its versions, so every dependency between
//! transactions is known and a contradiction is a cycle (Kingsbury & Alvaro, *Elle*, 2020).

mod order;
mod reads;

use tribunal_results::{History, Verdict};

use crate::checker::{Budget, define_checker};
use crate::history::normal::TransactionHistory;
use crate::transactions::dependencies::with_cycles;
use crate::transactions::verdict::{self, TransactionAnalysis};

earlier_names!(transactions::list_append);

define_checker! {
    ListAppendChecker, "list-append";
    about: "transactions on lists are strictly serializable (Kingsbury & Alvaro, Elle, 2020; Adya 1999)",
    anomalies: &ANOMALIES,
    blind_to: "the order of elements that no read returned; elements that were appended twice; reads by \
        predicate",
    check: |record, budget| infer(&record.history, record.assume.isolation.as_deref(), budget),
}

/// The clearest first.
const ANOMALIES: [&str; 25] = with_cycles([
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

/// What the dependencies that reads show contradict: a level, or strict serializability.
pub(crate) fn infer(history: &History, level: Option<&str>, budget: Budget) -> Verdict {
    let txns = TransactionHistory::of(history);
    let work = (txns.size() + txns.listed()) as u64;
    let mut lists = reads::lists(&txns);
    let mut anomalies = std::mem::take(&mut lists.anomalies);
    let mut edges = Vec::new();
    let mut is_complete = txns.written_twice().is_none();
    for list in &mut lists.lists {
        list.judge(&txns, &mut anomalies);
        is_complete &= list.edges(&txns, &mut edges);
    }
    let inferred = TransactionAnalysis {
        checker: NAME,
        anomalies,
        edges,
        observations: lists.observations,
        ambiguous: txns.written_twice(),
        steps: work,
        level,
    };
    let verdict = verdict::judge(&txns, &lists.lists, inferred, budget, &ANOMALIES);
    verdict.figure("version-order-complete", is_complete)
}
