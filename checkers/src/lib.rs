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
//!
//! # Custom models
//!
//! The checker `linearizable` supports registers, lists, sets, counters, queues, stacks and
//! semaphores. For any other data type, implement [`model::Model`], its sequential specification.
//! This example checks a max-register in a history of `custom` operations:
//!
//! ```
//! use tribunal_checkers::{Budget, model};
//! use tribunal_results::{Answer, Call, Operation, Outcome, Scalar, Validity, journal};
//!
//! #[derive(Clone, PartialEq, Eq, Hash)]
//! enum Step {
//!     Put(i64),
//!     Largest(i64),
//! }
//!
//! struct MaxRegister;
//!
//! impl model::Model for MaxRegister {
//!     type State = i64;
//!     type Step = Step;
//!
//!     fn initial(&self) -> i64 {
//!         0
//!     }
//!
//!     fn apply(&self, state: &i64, step: &Step) -> Option<i64> {
//!         match step {
//!             Step::Put(value) => Some(*state.max(value)),
//!             Step::Largest(seen) => (seen == state).then_some(*state),
//!         }
//!     }
//!
//!     // Optional: marking read-only steps speeds up the search.
//!     fn observes(&self, step: &Step) -> bool {
//!         matches!(step, Step::Largest(_))
//!     }
//! }
//!
//! /// Parses a call into its object and its step.
//! fn read(call: &Call) -> Option<(Scalar, Step)> {
//!     let Operation::Custom { name, value } = &call.operation else {
//!         return None;
//!     };
//!     let step = match (name.as_str(), &call.outcome) {
//!         (_, Outcome::Fail(_)) => return None,
//!         ("put", _) => Step::Put(value.as_i64()?),
//!         ("largest", Outcome::Ok(Answer::Custom(seen))) => Step::Largest(seen.as_i64()?),
//!         _ => return None,
//!     };
//!     Some(("register".into(), step))
//! }
//!
//! let judge = |seen: i64| {
//!     let text = format!(
//!         r#"{{"format":"tribunal-history","version":1}}
//! {{"index":0,"time":1,"process":1,"type":"invoke","f":"custom","value":{{"name":"put","value":7}}}}
//! {{"index":1,"time":2,"process":1,"type":"ok","f":"custom","value":null}}
//! {{"index":2,"time":3,"process":2,"type":"invoke","f":"custom","value":{{"name":"put","value":5}}}}
//! {{"index":3,"time":4,"process":3,"type":"invoke","f":"custom","value":{{"name":"largest","value":null}}}}
//! {{"index":4,"time":5,"process":2,"type":"ok","f":"custom","value":null}}
//! {{"index":5,"time":6,"process":3,"type":"ok","f":"custom","value":{seen}}}
//! "#
//!     );
//!     let history = journal::read(text.as_bytes()).expect("a history").history;
//!     model::judge(&MaxRegister, &history, read, Budget::default())
//! };
//! assert_eq!(judge(7).validity, Validity::Valid);
//!
//! let verdict = judge(5);
//! assert_eq!(verdict.validity, Validity::Invalid);
//! assert_eq!(verdict.anomalies[0].name, "not-linearizable");
//! let calls = &verdict.anomalies[0].calls;
//! assert!(calls.contains(&0) && calls.contains(&3), "7 was put before the read began");
//! ```
//!
//! To check operations that are not part of a history, use [`model::linearize`].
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

/// Linearizability checking against a custom sequential specification.
pub mod model {
    pub use crate::linearizability::custom::{LinearizationOutcome, OPEN_MAX, judge, linearize};
    pub use crate::linearizability::model::{Model, TimedStep};
}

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
        let derived = verify_without_proof(record, anomaly);
        let has_calls = |found: &Anomaly| {
            let mut calls = anomaly.calls.iter();
            found.name == anomaly.name && calls.all(|call| found.calls.contains(call))
        };
        let can_report = |name: &[&str]| name.contains(&anomaly.name.as_str());
        let checkers = ALL
            .iter()
            .filter(|it| derived.is_err() && can_report(it.anomalies()));
        for verdict in checkers.map(|checker| checker.check(record, Budget::default())) {
            let found = verdict.anomalies.iter().zip(&verdict.proofs);
            let mut proofs = found.filter(|(found, proof)| has_calls(found) && proof.is_some());
            if proofs.any(|(_, proof)| check(record, anomaly, proof.as_ref()).is_ok()) {
                return Ok(());
            }
        }
        derived
    }
}
