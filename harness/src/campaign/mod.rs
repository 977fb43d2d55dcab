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
//! | `symptom`, `stored_symptom`, `crash`, `problem` | tell failures apart; group those of a search |
//! | `regression`, `fix_verdict` | saves a failure, and decides whether it is fixed |
//! | `futures` | finds when a deterministic failure became inevitable |
//! | [`recorded`], [`corpus`] | finds recorded runs; keeps failing ones, to run them first |
//! | [`known`], [`triage`] | matches violations with known issues; groups them |
//! | [`baseline`] | saves and compares the metrics of runs |
//! | `artifacts` | selects what a CI pipeline keeps |

pub(crate) mod artifacts;
pub(crate) mod baseline;
pub(crate) mod corpus;
mod crash;
pub(crate) mod engine;
mod executed;
pub(crate) mod fix_verdict;
pub(crate) mod futures;
pub(crate) mod known;
pub(crate) mod problem;
pub(crate) mod prove;
pub(crate) mod recorded;
pub(crate) mod regression;
pub(crate) mod replay;
mod rounds;
mod scenario;
pub(crate) mod search;
pub(crate) mod shard;
pub(crate) mod shrink;
mod stored_symptom;
pub(crate) mod symptom;
pub(crate) mod triage;

pub(crate) use self::known::failed;
pub(crate) use self::rounds::CampaignTotals;
pub(crate) use self::rounds::{CampaignOptions, CampaignRun};
pub(crate) use self::shard::Shard;
