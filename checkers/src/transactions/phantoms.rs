//! `phantoms`: transactions that select rows by a predicate are strictly serializable.
//!
//! Each row belongs to a *class*, and a `select` returns the rows of one class. Every row that was
//! ever inserted is treated as a register, and a `select` as a read of all registers of its class.
//! So both the rows that it returned and those that it missed become edges of the graph (the
//! *predicate dependencies* of Adya, *Weak Consistency*, 1999). The exact checkers of registers
//! (`super::polygraph`) then judge them, at the level that the record assumes.

use tribunal_results::{History, OperationKind, RunRecord, Validity, Verdict};

use crate::checker::{Budget, define_checker};
use crate::history::normal::{TransactionHistory, count_table_reads};
use crate::transactions::dependencies::{level_called, tabled};
use crate::transactions::levels::WeakIsolationLevel;
use crate::transactions::polygraph::{RequiredOrder, StrongIsolation, StrongIsolationLevel};

define_checker! {
    PhantomsChecker, "phantoms";
    about: "transactions that select rows by a condition are strictly serializable (predicate \
        dependencies of Adya, 1999)",
    anomalies: &ANOMALIES,
    blind_to: "conditions on anything other than a row's class. At repeatable read, rows that a select \
        missed are ignored. If snapshot isolation is violated, the levels between read committed and \
        snapshot isolation cannot be decided",
    check: check_record,
}

/// The anomalies in the order in which they are listed, clearest first.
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
/// Maps the anomaly names that the register checkers report to the names that this checker uses for
/// the same anomalies.
const REGISTER_NAMES: [(&str, &str); 5] = [
    ("thin-air-read", "phantom-value"),
    ("aborted-read", "G1a"),
    ("intermediate-read", "G1b"),
    ("cyclic-causality", "G1c"),
    ("not-last-own-write", "not-own-write"),
];
/// Each select is expanded into one register read per row of its class. This limit on the total
/// number of those reads keeps the memory within a typical budget.
const READS_MAX: usize = 50_000_000;

fn check_record(record: &RunRecord, budget: Budget) -> Verdict {
    judge_tables_at_level(&record.history, record.assume.isolation.as_deref(), budget)
}

/// Whether the history has transactions on tables.
pub(crate) fn has_tables(history: &History) -> bool {
    let mut calls = history.calls().iter();
    calls.any(|call| call.operation.kind() == OperationKind::TableTxn)
}

/// Judges transactions on tables at a level; strict serializability if none is given.
pub(crate) fn judge_tables_at_level(
    history: &History,
    level: Option<&str>,
    budget: Budget,
) -> Verdict {
    let reads = count_table_reads(history);
    if reads > READS_MAX {
        let text = format!(
            "the selects in this history cover {reads} rows in total, but the limit is {READS_MAX}; \
             use more classes with fewer rows each"
        );
        return Verdict::unknown(NAME, "too-large", text);
    }
    let level = level.unwrap_or("strict-serializable");
    let Some(level) = level_called(level) else {
        let text = format!("unknown isolation level {level:?}");
        return Verdict::unknown(NAME, "unsupported", text);
    };
    let (order, base) = split_level(tabled(&level));
    // Repeatable read allows phantoms, so at that level the rows that a select missed add no
    // dependencies.
    let txns = TransactionHistory::from_tables(history, base != "repeatable-read");
    let judge = |isolation| {
        let level = StrongIsolationLevel { isolation, order };
        level.judge_transactions(NAME, &txns, budget, |_| None)
    };
    let verdict = match base {
        "serializable" | "repeatable-read" => judge(StrongIsolation::Serializable),
        "snapshot-isolation" => judge(StrongIsolation::Snapshot),
        _ => {
            // If a stronger level holds, so does the one that was requested.
            let stronger = judge(match base {
                "update-serializable" => StrongIsolation::Serializable,
                _ => StrongIsolation::Snapshot,
            });
            match stronger.validity {
                Validity::Valid => stronger,
                _ => judge_weak_level(&txns, &level, budget),
            }
        }
    };
    let mut verdict = verdict.figure("level", level.as_str());
    for anomaly in &mut verdict.anomalies {
        let name = match row_anomaly_name(&anomaly.name) {
            // At repeatable read, the rows that a select missed are ignored. So the cycle has no
            // predicate anti-dependency, and is a G2-item.
            "G2" if base == "repeatable-read" => "G2-item",
            name => name,
        };
        name.clone_into(&mut anomaly.name);
    }
    verdict
}

/// Translates the name of an anomaly on registers to its name for rows.
fn row_anomaly_name(anomaly: &str) -> &'static str {
    let same = REGISTER_NAMES.iter().find(|(other, _)| *other == anomaly);
    let name = same.map_or(anomaly, |(_, name)| name);
    let known = ANOMALIES.into_iter().find(|known| *known == name);
    known.unwrap_or(match name.rsplit_once('-') {
        Some((_, "process")) => "not-serializable-process",
        Some((_, "realtime")) => "not-serializable-realtime",
        _ => "not-serializable",
    })
}

/// Splits an isolation level's name into the order that the level requires (none, session or
/// real-time), and the name of its base level.
fn split_level(level: &str) -> (RequiredOrder, &str) {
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

/// Judges a history at a `level` without an exact checker, when no stronger level was shown to hold.
fn judge_weak_level(txns: &TransactionHistory<'_>, level: &str, budget: Budget) -> Verdict {
    let rule = WeakIsolationLevel::ReadCommitted;
    let mut verdict = rule.judge_transactions(NAME, &ANOMALIES, txns, budget);
    for anomaly in &mut verdict.anomalies {
        let same = REGISTER_NAMES
            .iter()
            .find(|(other, _)| *other == anomaly.name);
        same.iter()
            .for_each(|(_, name)| (*name).clone_into(&mut anomaly.name));
    }
    if level.ends_with("read-uncommitted") && verdict.validity == Validity::Invalid {
        let text = format!(
            "cannot decide {level} for predicate reads: read committed is violated, but {level} may allow its anomalies"
        );
        return Verdict::unknown(NAME, "unsupported", text);
    }
    if matches!(level, "read-uncommitted" | "read-committed") || verdict.validity != Validity::Valid
    {
        return verdict;
    }
    let text = format!(
        "cannot decide {level} for predicate reads: read committed holds, but no level that implies {level} was shown to"
    );
    Verdict::unknown(NAME, "unsupported", text)
}
