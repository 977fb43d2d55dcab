//! Checkers: each takes the record of a run and returns a verdict.
//!
//! A [`Checker`] is a pure function of a [`RunRecord`](tribunal_results::RunRecord) and a
//! [`Budget`]: no I/O, no clock, no randomness, so the same record always gets the same verdict.

// Checkers are grouped by subject: `linearizability`, `consistency` (weaker models of
// registers and replicas), `transactions`, `locks`, `collections`, `clocks`, `run`
// (the run as a whole) and `custom` (models and rules in other languages). They read a history through `history`, search for cycles with `graph`,
// and describe anomalies with `findings`. `judge` runs a checker and verifies its anomalies
// independently, and `causes` adds the faults and other context of a run.
// To add a checker, write one file in its folder, one `pub mod` and one row in
// `ALL`.
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod catalogue;
#[doc(hidden)]
pub mod checker;
#[doc(hidden)]
pub mod clocks;
#[doc(hidden)]
pub mod collections;
#[doc(hidden)]
pub mod consistency;
#[doc(hidden)]
pub mod custom;
#[doc(hidden)]
pub mod history;
#[doc(hidden)]
pub mod linearizability;
#[doc(hidden)]
pub mod locks;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod transactions;

mod causes;
mod findings;
mod graph;
mod judge;
#[cfg(test)]
#[path = "../tests/random/rounds.rs"]
mod rounds;

pub use checker::{Budget, Checker};
#[doc(hidden)]
pub use {
    catalogue::final_reads::judge_without_final_reads,
    catalogue::isolation::IsolationJudge,
    catalogue::strongest::{ModelStatus, ModelVerdict, strongest, strongest_isolation},
    catalogue::{ALL, applicable, checkers_for_calls, find, is_moot, judge_parts, of_messages},
    causes::FaultsAndLeaders,
    history::stream::{CallEvent, HistoryFold},
    judge::{DOUBTED_CALL, confirmed, has_special_values, judge, with_initial},
    run::evidence::gather,
    transactions::dependencies::{
        LevelStance, forbids, level_called, level_implies, levels, other_names, stance, tabled,
    },
};

#[doc(hidden)]
pub mod verify {
    use tribunal_results::{Anomaly, RunRecord};

    pub use crate::judge::verify::*;
    use crate::{ALL, Budget};

    /// Confirms an anomaly that comes without a proof. First tries to derive a proof from its
    /// calls. If that fails, reruns the checkers that can report such an anomaly, and tries their
    /// proofs.
    ///
    /// # Errors
    /// If the calls do not contradict each other, or that cannot be decided.
    pub fn witness(record: &RunRecord, anomaly: &Anomaly) -> Result<(), VerificationError> {
        let Err(error) = check(record, anomaly, None) else {
            return Ok(());
        };
        let is_same_anomaly = |found: &Anomaly| {
            let mut calls = anomaly.calls.iter();
            found.name == anomaly.name && calls.all(|call| found.calls.contains(call))
        };
        let checkers = ALL
            .iter()
            .filter(|checker| checker.anomalies().contains(&anomaly.name.as_str()));
        for checker in checkers {
            let verdict = checker.check(record, Budget::default());
            let matching = verdict
                .anomalies
                .iter()
                .filter(|found| is_same_anomaly(found));
            let mut proofs = matching.filter_map(|found| found.proof.as_ref());
            if proofs.any(|proof| check(record, anomaly, Some(proof)).is_ok()) {
                return Ok(());
            }
        }
        Err(error)
    }
}
