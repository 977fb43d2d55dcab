//! Commands that execute or evaluate many runs: repeat, prove, search, replay, shrink and compare.
//!
//! | module | what it does |
//! |---|---|
//! | `engine` | the one loop that runs trials; the modules below are its policies |
//! | `rounds`, [`shard`] | repeats a suite, on one machine or several |
//! | [`prove`] | runs every planted bug with several seeds |
//! | `scenario` | the load, options and faults by which a run differs from its suite |
//! | [`search`] | varies faults until a run fails |
//! | `executed` | the faults that a run has begun, as a schedule; which of them a trial has repeated |
//! | [`replay`], [`shrink`] | repeats a recorded run; reduces a failing one |
//! | `symptom`, `stored_symptom`, `problem` | tell failures apart; group those of a search |
//! | `regression`, `fix_verdict` | saves a failure, and decides whether it is fixed |
//! | `futures` | finds when a deterministic failure became inevitable |
//! | [`recorded`], [`corpus`] | finds recorded runs; keeps failing ones, to run them first |
//! | [`known`], [`triage`] | matches violations with known issues; groups them |
//! | [`baseline`] | saves and compares the metrics of runs |
//! | `artifacts` | selects what a CI pipeline keeps |

// Hidden from the documentation, since only the command line uses this module. Tests written in
// Rust use `tribunal::Test`.
#![doc(hidden)]

pub(crate) mod artifacts;
pub mod baseline;
pub mod corpus;
pub(crate) mod engine;
mod executed;
pub(crate) mod fix_verdict;
pub(crate) mod futures;
pub mod known;
pub(crate) mod problem;
pub mod prove;
pub mod recorded;
pub(crate) mod regression;
pub mod replay;
mod rounds;
mod scenario;
pub mod search;
pub mod shard;
pub mod shrink;
mod stored_symptom;
pub(crate) mod symptom;
pub mod triage;

pub use self::known::failed;
pub use self::rounds::CampaignTotals;
pub(crate) use self::rounds::{CampaignOptions, CampaignRun};
pub use self::shard::Shard;
