//! `rw-register`: transactions that write registers and read them happen one at a time.
//!
//! Values are unique, so each read names the write that it saw. What came after a version is
//! known where the writer had read that version and where the version is the initial absence;
//! where models respect it, also from the order of each process and from real time (the sources
//! *wfr-keys*, *initial*, *sequential-keys* and *linearizable-keys* of Kingsbury & Alvaro, *Elle*,
//! 2020). If every transaction reads what it writes, all of the order is known, and a valid verdict
//! is a proof (Huang et al., *MTC*, 2025). Otherwise exact checkers decide where nothing was found
//! (`strictly`).

mod order;
mod strictly;

use tribunal_results::{History, RunRecord, Validity, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::history::normal::TransactionHistory;
use crate::transactions::dependencies::with_cycles;
use crate::transactions::registers;
use crate::transactions::verdict::{self, TransactionAnalysis};
use order::{SOURCES, VersionDependencies};

earlier_names!(transactions::rw_register);

define_checker! {
    RwRegisterChecker, "rw-register";
    about: "transactions on registers are strictly serializable (Kingsbury & Alvaro, Elle, 2020)",
    anomalies: &ANOMALIES,
    blind_to: "the order of overlapping writes by transactions that did not read first; values written \
        twice; reads by predicate",
    check: check_record,
}

const STRICTEST: &str = "strict-serializable";
/// The clearest first.
const ANOMALIES: [&str; 27] = with_cycles([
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
    let verdict = infer(history, level, budget);
    match level {
        None | Some(STRICTEST) => strictly::decided(record, verdict, budget),
        // The checker of that level decides.
        Some(_) => verdict,
    }
}

/// What the dependencies that reads show contradict: a level, or strict serializability.
pub(crate) fn infer(history: &History, level: Option<&str>, budget: Budget) -> Verdict {
    let txns = TransactionHistory::of(history);
    let mut found = registers::reads(&txns);
    let registers = order::registers(&txns, &found.reads);
    let mut edges = VersionDependencies::default();
    for register in &registers {
        register.judge(&txns, &mut found.anomalies);
        found.anomalies.extend(register.cyclic_versions(&txns));
        register.edges(&txns, &mut edges);
    }
    let sources: serde_json::Map<String, serde_json::Value> = SOURCES
        .into_iter()
        .zip(edges.counts)
        .map(|(source, count)| (source.name().to_owned(), count.into()))
        .collect();
    let mut all = registers.iter();
    let is_complete = txns.written_twice().is_none() && all.all(|r| r.is_chain(&txns));
    let inferred = TransactionAnalysis {
        checker: NAME,
        anomalies: found.anomalies,
        edges: edges.edges,
        observations: found.observations,
        ambiguous: txns.written_twice(),
        steps: txns.size() as u64,
        level,
    };
    let mut verdict = verdict::judge(&txns, &registers, inferred, budget, &ANOMALIES);
    // Not if the level permits what was found.
    let nothing_found = !verdict.figures.contains_key("anomaly-types");
    if is_complete && nothing_found && verdict.validity == Validity::Valid {
        let happened = (0..txns.len()).filter(|txn| txns.happened(*txn)).count();
        let (count, are) = (
            explain::count(happened, "transaction"),
            explain::are(happened),
        );
        verdict.summary =
            format!("{count} {are} strictly serializable: each read what it overwrote");
        verdict = verdict.figure("models-satisfied", vec![STRICTEST]);
    }
    verdict
        .figure("version-order-sources", sources)
        .figure("version-order-complete", is_complete)
}
