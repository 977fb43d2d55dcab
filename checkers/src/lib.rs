//! Checkers: each takes the record of a run and returns a verdict.
//!
//! A [`Checker`] is a pure function of a [`RunRecord`](tribunal_results::RunRecord) and a
//! [`Budget`]: no I/O, no clock, no randomness, so the same record always gets the same verdict.
//!
//! Checkers are grouped by subject: [`linearizability`], [`consistency`] (weaker models of
//! registers and replicas), [`transactions`], [`locks`], [`collections`], [`clocks`], [`run`]
//! (the run as a whole) and [`custom`] (models and rules in other languages). They read a history through [`history`], search for cycles with `graph`,
//! and describe anomalies with `findings`. [`judge`] runs a checker and verifies its anomalies
//! independently, and `causes` adds the faults and other context of a run.
//! To add a checker, write one file in its folder, one `pub mod` and one row in
//! [`ALL`].
#![forbid(unsafe_code)]

pub mod catalogue;
pub mod checker;
pub mod clocks;
pub mod collections;
pub mod consistency;
pub mod custom;
pub mod history;
pub mod linearizability;
pub mod locks;
pub mod run;
pub mod transactions;

mod causes;
mod findings;
mod graph;
mod judge;
#[cfg(test)]
#[path = "../tests/random/rounds.rs"]
mod rounds;

#[doc(hidden)]
pub use catalogue::final_reads::judge_without_final_reads;
pub use catalogue::isolation::IsolationJudge;
pub use catalogue::strongest::{ModelStatus, ModelVerdict, strongest, strongest_isolation};
pub use catalogue::{ALL, applicable, checkers_for_calls, find, is_moot, judge_parts, of_messages};
pub use causes::FaultsAndLeaders;
pub use checker::{Budget, Checker};
pub use history::stream::{CallEvent, HistoryFold};
pub use judge::{confirmed, has_special_values, judge, with_initial};
pub use run::evidence::gather;
pub use transactions::dependencies::{
    LevelStance, forbids, level_called, level_implies, levels, other_names, stance, tabled,
};

#[doc(hidden)]
pub mod verify {
    use tribunal_results::{Anomaly, RunRecord};

    pub use crate::judge::verify::*;
    use crate::{ALL, Budget};

    /// Confirms an anomaly whose proof is not available. If it cannot be derived from its calls,
    /// the proof of a checker that finds the same anomaly is used.
    ///
    /// # Errors
    /// If the calls do not contradict each other, or that cannot be decided.
    pub fn witness(record: &RunRecord, anomaly: &Anomaly) -> Result<(), VerificationError> {
        let derived = check(record, anomaly, None);
        let has_calls = |found: &Anomaly| {
            let mut calls = anomaly.calls.iter();
            found.name == anomaly.name && calls.all(|call| found.calls.contains(call))
        };
        let can_report = |name: &[&str]| name.contains(&anomaly.name.as_str());
        let checkers = ALL
            .iter()
            .filter(|checker| derived.is_err() && can_report(checker.anomalies()));
        for verdict in checkers.map(|checker| checker.check(record, Budget::default())) {
            let same = verdict.anomalies.iter().filter(|found| has_calls(found));
            let mut proofs = same.filter_map(|found| found.proof.as_ref());
            if proofs.any(|proof| check(record, anomaly, Some(proof)).is_ok()) {
                return Ok(());
            }
        }
        derived
    }
}
