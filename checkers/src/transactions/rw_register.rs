//! `rw-register`: transactions that read and write registers are strictly serializable.
//!
//! Values are unique, so each read identifies the write that it saw. Four rules order the versions
//! of a register (Kingsbury & Alvaro, *Elle*, 2020):
//!
//! - *initial*: the initial state precedes every other version.
//! - *wfr-keys*: a version that a transaction read precedes the version that it then wrote.
//! - *sequential-keys*: versions follow process order, if the consistency model preserves it.
//! - *linearizable-keys*: versions follow real time, if the consistency model preserves it.
//!
//! If every transaction reads what it overwrites, the whole version order is known, so the absence
//! of anomalies proves the history valid (Huang et al., *MTC*, 2025). Otherwise, a history without
//! anomalies is passed on to the exact checkers (module `exact`).

mod exact;
mod order;

use tribunal_results::{RunRecord, Validity, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::history::normal::TransactionHistory;
use crate::transactions::dependencies::with_cycle_names;
use crate::transactions::exact_level::confirm_level;
use crate::transactions::registers;
use crate::transactions::verdict::{self, TransactionAnalysis};
use order::{SOURCES, VersionDependencies};

define_checker! {
    RwRegisterChecker, "rw-register";
    about: "transactions on registers are strictly serializable (Kingsbury & Alvaro, Elle, 2020)",
    anomalies: &ANOMALIES,
    blind_to: "the order of overlapping writes by transactions that did not first read the register. \
        Values that were written twice and predicate reads are not checked",
    check: check_record,
}

const STRICTEST: &str = "strict-serializable";
/// The anomalies in the order in which they are listed, clearest first.
const ANOMALIES: [&str; 27] = with_cycle_names([
    "future-read",
    "not-own-write",
    "not-last-own-write",
    "internal",
    "phantom-value",
    "G1a",
    "G1b",
    "cyclic-versions",
    "lost-update",
    "not-serializable",
    "not-serializable-process",
    "not-serializable-realtime",
]);

fn check_record(record: &RunRecord, budget: Budget) -> Verdict {
    let RunRecord {
        history, assume, ..
    } = record;
    let level = assume.isolation.as_deref();
    if matches!(level, None | Some(STRICTEST))
        && let Some(verdict) = exact::decide_long_history(record, budget)
    {
        return verdict;
    }
    let verdict = judge_rw_register(
        &verdict::transactions_at_level(history, level),
        level,
        budget,
    );
    match level {
        None | Some(STRICTEST) => exact::refine_verdict(record, verdict, budget),
        Some(_) if verdict.figures.contains_key("models-satisfied") => verdict,
        Some(_) => confirm_level(record, verdict, budget),
    }
}

/// Infers dependencies from the reads, and checks them against a level (by default, strict
/// serializability).
pub(crate) fn judge_rw_register(
    txns: &TransactionHistory<'_>,
    level: Option<&str>,
    budget: Budget,
) -> Verdict {
    let mut collected = registers::collect_reads(txns);
    collected.reads.append(&mut collected.unrepeatable);
    let registers = order::group_by_register(txns, &collected.reads);
    let mut edges = VersionDependencies::default();
    for register in &registers {
        register.check_reads(txns, &mut collected.anomalies);
        collected
            .anomalies
            .extend(register.find_version_cycle(txns));
        register.add_dependencies(txns, &mut edges);
    }
    let sources: serde_json::Map<String, serde_json::Value> = SOURCES
        .into_iter()
        .zip(edges.counts)
        .map(|(source, count)| (source.name().to_owned(), count.into()))
        .collect();
    let mut all = registers.iter();
    let is_complete =
        txns.first_duplicate_write().is_none() && all.all(|r| r.has_known_version_order(txns));
    let inferred = TransactionAnalysis {
        checker: NAME,
        anomalies: collected.anomalies,
        edges: edges.edges,
        observations: collected.observations,
        ambiguous: txns.first_duplicate_write(),
        steps: txns.step_count() as u64,
        level,
    };
    let mut verdict = verdict::judge_dependencies(txns, &registers, inferred, budget, &ANOMALIES);
    // Check that no anomaly was found at all. A valid verdict is not enough, since the isolation
    // level may permit some anomalies.
    let nothing_found = !verdict.figures.contains_key("anomaly-types");
    if is_complete && nothing_found && verdict.validity == Validity::Valid {
        let happened = (0..txns.len()).filter(|txn| txns.took_effect(*txn)).count();
        let (count, are) = (
            explain::pluralize(happened, "transaction"),
            explain::is_or_are(happened),
        );
        verdict.summary = format!(
            "{count} {are} strictly serializable: every writer first read the version that it overwrote"
        );
        verdict = verdict.figure("models-satisfied", vec![STRICTEST]);
    }
    verdict
        .figure("version-order-sources", sources)
        .figure("version-order-complete", is_complete)
}
