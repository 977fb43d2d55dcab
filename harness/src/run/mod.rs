//! One run, from its plan to its report.
//!
//! Begin with `execute`, which lists the seven steps. Steps 2 to 5 are one *recording*, and `recording`
//! puts them together. A run may need several recordings: a baseline, or a second try on another network.
//!
//! | module | what it does |
//! |---|---|
//! | `step1_plan` | measures the system in a baseline, and derives what the suite leaves open |
//! | `step2_start` | opens the record and the network, and starts the nodes |
//! | `step3_drive` | connects the clients, and invokes operations |
//! | `step4_inject` | meanwhile injects and heals faults |
//! | `step5_settle` | heals all faults, waits for the recovery, reads the final state, and stops everything |
//! | `step6_judge` | runs the checkers on the record |
//! | `step7_report` | writes the verdict and the reports |
//! | `network` | chooses where a recording takes place: with proxies, on the switch, or in the deterministic machine |
//! | `context` | what the steps share: the state of the run, its directory, display and log |
//! | [`recorder`] | timestamps events, and writes the history |
//! | `simulation` | tests all of this in virtual time, against a model |
//!
//! `Execution` is the state of a run, and each recording sees it through an `ActiveRun`. Step 2 produces
//! a `RunningSystem`, step 3 a `PreparedLoad`, and step 5 a `RecordedRun`, which step 6 judges.

mod context;
mod execute;
mod network;
pub mod recorder;
mod recording;
#[cfg(test)]
pub(crate) mod simulation;
mod step1_plan;
mod step2_start;
mod step3_drive;
mod step4_inject;
mod step5_settle;
mod step6_judge;
mod step7_report;

pub use self::context::directory::version;
pub(crate) use self::context::directory::{self, use_display_names};
pub(crate) use self::context::execution::Measuring;
pub(crate) use self::context::recorded::RecordingKind;
pub use self::context::{ControllerRuntimes, RunContext, RunOutcome, leftovers, logging, status};
pub use self::execute::execute;
pub(crate) use self::execute::execute_with;
pub(crate) use self::network::child::{ChildRecording, enter_network_for_mirrors};
pub(crate) use self::network::deterministic::{self, guest};
pub(crate) use self::step1_plan::baseline::{find_lease, find_writing_groups, profile_file};
pub(crate) use self::step2_start::local::LocalMachine;
pub use self::step3_drive::driver as drive;
pub use self::step3_drive::load::program;
pub(crate) use self::step3_drive::load::workload_context;
pub use self::step4_inject::critical_sections;
pub use crate::judge::ExecutionOutcome;
pub use crate::suite::plan::node_names;
