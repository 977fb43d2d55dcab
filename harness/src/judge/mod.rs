//! Judges a run by its record on disk.
//!
//! The checkers run in a child process with time and memory limits, so that no checker can crash
//! the controller. The child prints each verdict at once, so finished verdicts count even if a
//! limit stops the remaining checkers.
//!
//! | module | what it does |
//! |---|---|
//! | [`child`] | the judging process, and the controller's side of it |
//! | `conclude` | derives the result of the run from the verdicts |
//! | `file_checks` | checks assertions, replicas and exits during a run |
//! | `file_growth` | waits until a history grows |
//! | `logs` | reads the logs of nodes for the checkers |
//! | `pass` | says what a pass has shown |
//! | `plan_gaps` | finds what the plan asked for, and the run did not do |
//! | `programs` | runs a user's model and rules |
//! | `replicas` | selects the checkers of replicas, and reads their input |
//! | [`streaming`] | checks a history while it is written |
//! | `unsettled` | limits the verdicts on a run without final reads |

pub mod child;
mod conclude;
mod file_checks;
mod file_growth;
mod logs;
pub(crate) mod pass;
pub(crate) mod plan_gaps;
pub(crate) mod programs;
mod replicas;
pub mod streaming;
pub(crate) mod unsettled;

pub use self::child::{Judgement, MEMORY_VARIABLE, checkers_of, in_child};
pub(crate) use self::conclude::FAULT_AUDIT;
pub use self::conclude::{ExecutionOutcome, FrozenRun, conclude};
pub use self::streaming::{LiveCheckProcess, follow};
pub use crate::suite::catalogue::ALWAYS;
pub use tribunal_results::verdict::diagnosis::Diagnosis;
