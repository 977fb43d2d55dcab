//! The record of a run: the operations of clients, the faults, and the verdicts.
//!
//! All other crates of Tribunal use these types. This crate opens no socket, reads no clock and draws
//! no randomness: times and seeds are plain numbers.
//!
//! | module | what it holds |
//! |---|---|
//! | [`operation`] | the operations of clients ([`Operation`]) and their outcomes ([`Outcome`]) |
//! | [`history`] | events, their files, and the calls that they form ([`History`]) |
//! | [`record`] | the input of a checker |
//! | [`verdict`] | the output of checkers; result classes, exit codes, signatures |
//! | [`statistics`] | confidence intervals of rates and shifts |
//! | [`run`] | `run.json`, and the paths of all files of a run |
//! | [`import`], [`export`] | histories in the formats of other tools |
//! | [`options`] | parsing of the options of workloads, targets and faults |
//! | [`template`] | text with `{{name}}` variables |
//! | [`text`] | texts for messages |
//! | [`schema`] | the JSON schemas of the files of a run |
//! | `support` | small helpers that the other crates share |
//! | `report` | HTML, JUnit and Markdown reports (feature `report`) |

pub mod assertion;
pub mod export;
pub mod history;
pub mod import;
pub mod operation;
pub mod options;
pub mod record;
#[cfg(feature = "report")]
pub mod report;
pub mod run;
pub mod schema;
pub mod statistics;
#[doc(hidden)]
pub mod support;
pub mod template;
pub mod text;
pub mod verdict;

pub use history::assumptions::{Assumptions, InitialContent, InitialState};
pub use history::event::{EventBody, HistoryEvent, Process};
pub use history::fault::{
    FaultEvent, FaultPhase, FaultSpan, LeaderEvent, MachineStall, NodeEvent, NodeState,
};
pub use history::message::{MessageEvent, MessageJournal};
pub use history::{Call, EventStamp, History, HistoryError};
pub use operation::micro::{MicroOp, ReadObservation};
pub use operation::outcome::{Answer, LockGrant, Outcome, Reason, TableRow};
pub use operation::scalar::Scalar;
pub use operation::table::TableStep;
pub use operation::{Operation, OperationKind};
pub use record::{NodeLog, RunRecord};
pub use verdict::signature::Signature;
pub use verdict::{Anomaly, Evidence, ResultClass, RunVerdict, Validity, Verdict};

/// Name of a node, such as `n1`.
pub type NodeId = std::sync::Arc<str>;

/// Nanoseconds since the run's origin, on one monotonic clock.
pub type Nanos = u64;
