//! Tests written in Rust: the same runs as those of suites, with your own parts.
//!
//! A [`Test`] is one run: a target under a workload, with faults, and judged by checkers. It can
//! set everything that a run in a suite can, and is checked in the same way before anything starts.
//!
//! ```no_run
//! # fn main() -> anyhow::Result<()> {
//! use std::time::Duration;
//!
//! tribunal::Test::new("paxos-kv", "register")
//!     .nodes(3)
//!     .nemesis(["kill", "partition"])
//!     .time(Duration::from_secs(5))
//!     .run()?
//!     .assert_pass();
//! # Ok(())
//! # }
//! ```
//!
//! Built-in parts are given by name. A [`Target`](tribunal_targets::Target) or a
//! [`Workload`](tribunal_workloads::Workload) of your own is given as an [`own`] value; a
//! [`Checker`](tribunal_checkers::Checker) or a [`Fault`](tribunal_nemesis::Fault) is added to the
//! test. They live until the process ends. Two tests may have different parts of the same name.
//!
//! | module | what it does |
//! |---|---|
//! | `builder` | describes and executes the run |
//! | `outcome` | its result |

mod builder;
mod outcome;

pub use self::builder::{OwnPart, TargetPart, Test, WorkloadPart, own};
pub use self::outcome::TestOutcome;
