//! Fault injection for distributed systems, as tests in Rust.
//!
//! Begin with [`Test`], which runs real processes, or with [`explore`], which runs state machines in
//! virtual time. The guide is `docs/how-to/rust.md`.
//!
//! What these pages show keeps working in later releases. All other items are internal.

// | module | what it does |
// |---|---|
// | `Test` | a test written in Rust, optionally with custom parts |
// | `suite` | YAML in, plans out, with errors that point at the line |
// | `run` | one run from its plan to its report |
// | `cluster` | node processes: addresses, spawning, guarding, readiness |
// | `judge` | verdicts from what is on disk, in a bounded child process |
// | `record` | the files of a run directory, read and written |
// | `campaign` | many runs: repeated, proved, replayed, shrunk, compared |
// | `explore` | runs reference nodes in virtual time, through thousands of schedules |
// | `init` | generates the first files for a test of your own system |
// | `serve` | local web pages for browsing runs (feature `serve`) |
// | `cli` | the command line and its exit codes |
// | `vm` | the emulated machine for deterministic runs |
// | `program` | this program as a process: output, exit code, clock, child processes |

#[macro_use]
mod program;

mod campaign;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod cluster;
pub mod explore;
mod init;
mod isolation;
#[doc(hidden)]
pub mod judge;
mod record;
#[doc(hidden)]
pub mod run;
#[cfg(feature = "serve")]
mod serve;
#[doc(hidden)]
pub mod suite;
mod test;
mod vm;

pub use test::{OwnPart, TargetPart, Test, TestOutcome, WorkloadPart, own};
// Re-exported for writing custom targets, workloads, checkers and faults.
pub use {
    rand_pcg, tribunal_checkers as checkers, tribunal_nemesis as nemesis,
    tribunal_results as results, tribunal_targets as targets, tribunal_workloads as workloads,
};

// For benchmarks and tests.
#[doc(hidden)]
pub use program::clock;
