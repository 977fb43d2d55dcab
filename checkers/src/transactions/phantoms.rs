//! `phantoms`: transactions that select rows by a condition happen one at a time.
//!
//! Every row that was inserted into a class is a register of its own, and a `select` reads all of them:
//! the rows that it returned and those that it missed are both edges of the graph (the *predicate
//! dependencies* of Adya, *Weak Consistency*, 1999). So the exact checkers of registers judge them
//! (`super::polygraph`), at the level that the record assumes.

use tribunal_results::{History, OperationKind, RunRecord, Validity, Verdict};

use crate::checker::{Budget, define_checker};
use crate::history::normal::{TransactionHistory, table_reads};
use crate::transactions::dependencies::level_called;
use crate::transactions::levels::WeakIsolationLevel;
use crate::transactions::polygraph::{RequiredOrder, StrongIsolation, StrongIsolationLevel};

define_checker! {
    PhantomsChecker, "phantoms";
    about: "transactions that select rows by a condition are strictly serializable (predicate \
        dependencies of Adya, 1999)",
    anomalies: &ANOMALIES,
    blind_to: "conditions on anything but the class of a row; at repeatable read, rows that a select \
        missed; levels between read committed and snapshot isolation, if snapshot isolation is violated",
    check: check_record,
}

/// The clearest first.
const ANOMALIES: [&str; 13] = [
    "phantom-value",
    "G1a",
    "G1b",
    "not-own-write",
    "phantom",
    "non-repeatable-read",
    "G1c",
    "G-single",
    "G2-item",
    "G2",
    "not-serializable",
    "not-serializable-process",
    "not-serializable-realtime",
];
/// What checkers of registers call some of these.
const SAME: [(&str, &str); 5] = [
    ("thin-air-read", "phantom-value"),
    ("aborted-read", "G1a"),
    ("intermediate-read", "G1b"),
    ("cyclic-causality", "G1c"),
    ("not-last-own-write", "not-own-write"),
];
/// More registers than selects can read within a usual budget of memory.
const READS_MAX: usize = 50_000_000;

fn check_record(record: &RunRecord, budget: Budget) -> Verdict {
    at_level(&record.history, record.assume.isolation.as_deref(), budget)
}

/// Whether transactions on tables are in a history.
pub(crate) fn has_tables(history: &History) -> bool {
    let mut calls = history.calls().iter();
    calls.any(|call| call.operation.kind() == OperationKind::TableTxn)
}

/// Judges transactions on tables at a level; strict serializability if none is given.
pub(crate) fn at_level(history: &History, level: Option<&str>, budget: Budget) -> Verdict {
    let reads = table_reads(history);
    if reads > READS_MAX {
        let text = format!(
            "the selects of this history look for {reads} rows in all, and at most {READS_MAX} can be \
             compared: use more classes with fewer rows"
        );
        return Verdict::unknown(NAME, "too-large", text);
    }
    let level = level.unwrap_or("strict-serializable");
    let Some(level) = level_called(level) else {
        let text = format!("no isolation level is called {level:?}");
        return Verdict::unknown(NAME, "unsupported", text);
    };
    let (order, base) = strength(&level);
    // At repeatable read, selects may miss rows.
    let txns = TransactionHistory::of_tables(history, base != "repeatable-read");
    let judge = |isolation| {
        let level = StrongIsolationLevel { isolation, order };
        level.judge_transactions(NAME, &txns, budget, |_| None)
    };
    let verdict = match base {
        "serializable" | "repeatable-read" => judge(StrongIsolation::Serializable),
        "snapshot-isolation" => judge(StrongIsolation::Snapshot),
        _ => {
            let stronger = judge(StrongIsolation::Snapshot);
            match (base, stronger.validity) {
                (_, Validity::Valid) | ("read-uncommitted", _) => stronger,
                _ => weaker(&txns, base, budget),
            }
        }
    };
    let mut verdict = verdict.figure("level", level.as_str());
    for anomaly in &mut verdict.anomalies {
        let name = match name_of(&anomaly.name) {
            // There, only rows that were found count.
            "G2" if base == "repeatable-read" => "G2-item",
            name => name,
        };
        name.clone_into(&mut anomaly.name);
    }
    verdict
}

/// What an anomaly of registers is called if they are rows.
fn name_of(anomaly: &str) -> &'static str {
    let same = SAME.iter().find(|(other, _)| *other == anomaly);
    let name = same.map_or(anomaly, |(_, name)| name);
    let known = ANOMALIES.into_iter().find(|known| *known == name);
    known.unwrap_or(match name.rsplit_once('-') {
        Some((_, "process")) => "not-serializable-process",
        Some((_, "realtime")) => "not-serializable-realtime",
        _ => "not-serializable",
    })
}

/// The order that a level keeps, and its name without that.
fn strength(level: &str) -> (RequiredOrder, &str) {
    if let Some(base) = level.strip_prefix("strong-session-") {
        (RequiredOrder::Session, base)
    } else if let Some(base) = level.strip_prefix("strong-") {
        (RequiredOrder::RealTime, base)
    } else if let Some(base) = level.strip_prefix("strict-") {
        (RequiredOrder::RealTime, base)
    } else {
        (RequiredOrder::Any, level)
    }
}

/// The verdict at a level below snapshot isolation, which is violated.
fn weaker(txns: &TransactionHistory<'_>, level: &str, budget: Budget) -> Verdict {
    let rule = WeakIsolationLevel::ReadCommitted;
    let mut verdict = rule.judge_transactions(NAME, &ANOMALIES, txns, budget);
    for anomaly in &mut verdict.anomalies {
        let same = SAME.iter().find(|(other, _)| *other == anomaly.name);
        same.iter()
            .for_each(|(_, name)| (*name).clone_into(&mut anomaly.name));
    }
    if level == "read-committed" || verdict.validity != Validity::Valid {
        return verdict;
    }
    let text = format!(
        "snapshot isolation is violated and read committed holds; {level}, which is between them, is \
         not decided for selects by a condition"
    );
    Verdict::unknown(NAME, "unsupported", text)
}
