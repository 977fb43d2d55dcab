//! The record of a run: the operations of clients, their outcomes, and the verdicts.
//!
//! A checker reads the [`Call`]s of the [`History`] in a [`RunRecord`], and returns a [`Verdict`].

// All other crates of Tribunal use these types. This crate opens no socket, reads no clock and draws
// no randomness: times and seeds are plain numbers.
//
// | module | what it holds |
// |---|---|
// | `operation` | the operations of clients (`Operation`) and their outcomes (`Outcome`) |
// | `history` | events, their files, and the calls that they form (`History`) |
// | `record` | the input of a checker |
// | `verdict` | the output of checkers; result classes, exit codes, signatures |
// | `statistics` | confidence intervals of rates and shifts |
// | `run` | `run.json`, and the paths of all files of a run |
// | `import`, `export` | histories in the formats of other tools |
// | `options` | parsing of the options of workloads, targets and faults |
// | `template` | text with `{{name}}` variables |
// | `text` | texts for messages |
// | `schema` | the JSON schemas of the files of a run |
// | `support` | small helpers that the other crates share |
// | `report` | HTML, JUnit and Markdown reports (feature `report`) |

#[doc(hidden)]
pub mod assertion;
#[doc(hidden)]
pub mod export;
#[doc(hidden)]
pub mod history;
#[doc(hidden)]
pub mod import;
#[doc(hidden)]
pub mod operation;
pub mod options;
#[doc(hidden)]
pub mod record;
#[cfg(feature = "report")]
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod schema;
#[doc(hidden)]
pub mod statistics;
#[doc(hidden)]
pub mod support;
#[doc(hidden)]
pub mod template;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod verdict;

pub use history::assumptions::{Assumptions, InitialContent, InitialState};
pub use history::fault::{FaultSpan, NodeState};
pub use history::{Call, EventStamp, History};
pub use operation::micro::{MicroOp, ReadObservation};
pub use operation::outcome::{Answer, LockGrant, Outcome, Reason, TableRow};
pub use operation::scalar::Scalar;
pub use operation::table::TableStep;
pub use operation::{Operation, OperationKind};
pub use record::{NodeLog, RunRecord};
pub use run::RunInfo;
pub use verdict::proof::ProvenAnomaly;
pub use verdict::{Anomaly, Evidence, OutcomeCounts, ResultClass, RunVerdict, Validity, Verdict};
#[doc(hidden)]
pub use {
    history::HistoryError,
    history::event::{EventBody, HistoryEvent, Process},
    history::fault::{FaultEvent, FaultPhase, LeaderEvent, MachineStall, NodeEvent},
    history::message::{MessageEvent, MessageJournal},
    verdict::signature::Signature,
};

/// Name of a node, such as `n1`.
pub type NodeId = std::sync::Arc<str>;

/// Nanoseconds since the run's origin, on one monotonic clock.
pub type Nanos = u64;
