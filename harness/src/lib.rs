//! Fault injection for distributed systems: suite → plans → run → record → report.
//!
//! | module | what it does |
//! |---|---|
//! | [`Test`] | a test written in Rust, with parts of one's own |
//! | [`suite`] | YAML in, plans out, with errors that point at the line |
//! | [`run`] | one run from its plan to its report |
//! | [`judge`] | verdicts from what is on disk, in a bounded child process |
//! | [`record`] | the files of a run directory, read and written |
//! | [`campaign`] | many runs: repeated, proved, replayed, shrunk, compared |
//! | [`explore`] | reference nodes in virtual time, thousands of schedules |
//! | [`init`] | the files that a test of one's own system begins with |
//! | `serve` | pages on loopback that browse runs (feature `serve`) |
//! | [`cli`] | the command line and its exit codes |
//! | `vm` | an emulated computer in which everything repeats |
//! | `program` | this program as a process: output, exit code, clock, child processes |

#[macro_use]
mod compat;

#[macro_use]
mod program;

pub mod campaign;
pub mod cli;
pub mod explore;
pub mod init;
mod isolation;
pub mod judge;
pub mod record;
pub mod run;
#[cfg(feature = "serve")]
pub mod serve;
pub mod suite;
pub mod test;
mod vm;

pub use test::{Test, TestOutcome, own};
// What parts of one's own are made with.
pub use {
    rand_pcg, tribunal_checkers as checkers, tribunal_nemesis as nemesis,
    tribunal_results as results, tribunal_targets as targets, tribunal_workloads as workloads,
};

earlier_names!(crate);
