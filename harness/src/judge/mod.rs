//! Judges a run by its record on disk.
//!
//! The checkers run in a child process with limits of time and memory, so that none of them can
//! take the run down. The child prints each verdict as soon as it has it: those that are finished
//! count even if the limits stop the rest.
//!
//! | module | what it does |
//! |---|---|
//! | [`child`] | the judging process, and the controller's side of it |
//! | `conclude` | derives the result of the run from the verdicts |
//! | `logs` | reads the logs of nodes for the checkers |
//! | [`streaming`] | checks a history while it is written |

// Parts of the command line: tests in Rust use `tribunal::Test`.
#![doc(hidden)]

pub mod child;
mod conclude;
mod logs;
pub mod streaming;

pub use self::child::{Judgement, MEMORY_VARIABLE, checkers_of, in_child};
pub(crate) use self::conclude::NOTHING_WRONG;
pub use self::conclude::{ExecutionOutcome, FrozenRun, conclude};
pub use self::streaming::{LiveCheckProcess, follow};
pub use crate::suite::catalogue::ALWAYS;

earlier_names!(judge);
