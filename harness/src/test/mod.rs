//! Tests written in Rust: the same runs as those of suites, with your own parts.
//!
//! | module | what it does |
//! |---|---|
//! | `builder` | describes and executes the run |
//! | `outcome` | its result |

mod builder;
mod outcome;

pub use self::builder::{OwnPart, TargetPart, Test, WorkloadPart, own};
pub use self::outcome::TestOutcome;
